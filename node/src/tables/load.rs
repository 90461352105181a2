//! Reads one version of a table from the store into host memory, off the agent's loop.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use ringfleet_actor::TableDescriptor;
use ringfleet_env::Env;
use ringfleet_gpu::tables::{SharedTable, TableBuffer};
use ringfleet_proto::control::tables::{CHUNK_BYTES, HeldTable};
use ringfleet_store::{Store, StoreError, TableDigest};
use tokio::sync::{Notify, mpsc};

use super::{LOAD_RETRY, Stores};

/// How long a load waits for the node to open a further store.
const FOLLOW_WAIT: Duration = Duration::from_secs(2);

/// A ticket, and its data or why an attempt has failed.
pub(super) type Outcome = (u64, Result<SharedTable, String>);

pub(super) struct Load {
    pub env: Env,
    pub stores: Option<Stores>,
    pub table: HeldTable,
    pub descriptor: TableDescriptor,
    pub outcomes: mpsc::UnboundedSender<Outcome>,
    pub agent: Arc<Notify>,
}

impl Load {
    /// Tries until it succeeds, or the task is dropped.
    pub(super) async fn run(self) {
        let (table, version, mut last) = (self.table.name.as_str(), self.table.version.version, None);
        loop {
            let outcome = self.attempt().await;
            let failure = outcome.as_ref().err().cloned();
            match &failure {
                None => tracing::info!(table, version, bytes = self.table.version.bytes, "table loaded"),
                Some(reason) if failure != last => tracing::error!(table, version, reason, "cannot load a table"),
                Some(_) => {}
            }
            // The agent has ended if nobody listens.
            let _ = self.outcomes.send((self.table.ticket, outcome));
            self.agent.notify_one();
            if failure.is_none() {
                return;
            }
            last = failure;
            self.env.sleep(LOAD_RETRY).await;
        }
    }

    /// The version's own store, unless another has a copy: a group that has moved there may have left a store that is gone.
    async fn store(&self) -> Result<Store, String> {
        let mut opened = self.stores.clone().ok_or("the node has no store (start it with --store)")?;
        loop {
            let stores = opened.borrow_and_update().clone();
            if let Some(store) = self.store_among(stores).await {
                return Ok(store);
            }
            // A node that has just started may not have followed its groups to their store yet.
            if !matches!(self.env.timeout(FOLLOW_WAIT, opened.changed()).await, Ok(Ok(()))) {
                return Err("it is in a store that the node does not use (put it again, or change --store)".to_owned());
            }
        }
    }

    async fn store_among(&self, mut stores: BTreeMap<String, Store>) -> Option<Store> {
        let own = stores.remove(&self.table.version.store);
        if let Some(own) = &own
            && (stores.is_empty() || own.without_retries().has_table(&self.table.version).await == Ok(true))
        {
            return Some(own.clone());
        }
        for store in stores.into_values() {
            if store.without_retries().has_table(&self.table.version).await == Ok(true) {
                return Some(store);
            }
        }
        own
    }

    async fn attempt(&self) -> Result<SharedTable, String> {
        let (version, descriptor) = (&self.table.version, self.descriptor);
        if version.layout_hash != descriptor.layout_hash() {
            return Err("the node's build declares another type for it (give a changed table a new name)".to_owned());
        }
        if let Some(limit) = crate::memory::table_bytes_max(&self.env).filter(|limit| version.bytes > *limit) {
            return Err(format!(
                "its {} bytes are more than the {limit} that the node's memory allows a table",
                version.bytes
            ));
        }
        let store = self.store().await?;
        let buffer = TableBuffer::new(version.bytes).map_err(|error| format!("no memory for it: {error}"))?;
        let mut state = (buffer, TableDigest::default());
        let mut chunks = std::pin::pin!(store.table_chunks(version).enumerate());
        while let Some((chunk, bytes)) = chunks.next().await {
            let bytes = bytes.map_err(explain)?;
            let copy = move || {
                state.0.bytes_mut()[chunk * CHUNK_BYTES as usize..][..bytes.len()].copy_from_slice(&bytes);
                state.1.update(&bytes);
                state
            };
            state = self.env.run_blocking(copy).await;
        }
        let (buffer, digest) = state;
        digest.check(version).map_err(explain)?;
        let number = version.version;
        self.env.run_blocking(move || buffer.finish(&descriptor, number).map_err(|error| error.to_string())).await
    }
}

fn explain(error: StoreError) -> String {
    match error {
        StoreError::Missing { .. } | StoreError::Corrupt { .. } => format!("{error} (put the same data again)"),
        _ => error.to_string(),
    }
}
