//! Serves operators' uploads of tables, so that they need no access to the store.

use std::sync::Arc;

use bytes::Bytes;
use ringfleet_link::Connection;
use ringfleet_proto::control::NodeView;
use ringfleet_proto::control::document::TENANT_DEFAULT;
use ringfleet_proto::control::tables::{TableReport, TableView, UploadCall, encode_upload_reply};
use ringfleet_store::Store;
use tokio::sync::{mpsc, watch};

use super::{Stores, exchange};
use crate::membership::Request;

/// Only operators' calls reach it, and only the uploads of their own tenant (C11).
#[derive(Clone)]
pub(crate) struct Uploads {
    /// The store that the node was started with, and all that it has opened.
    pub stores: Option<(Store, Stores)>,
    pub view: watch::Receiver<Option<Arc<NodeView>>>,
    pub requests: mpsc::Sender<Request>,
}

impl Uploads {
    /// The reply to an [`UploadCall`].
    pub(crate) async fn reply(&self, caller: &Connection, request: Bytes) -> Bytes {
        encode_upload_reply(self.answer(caller, request).await.as_deref()).into()
    }

    /// The store that a group has moved to, or else the node's own.
    pub(crate) fn store(&self) -> Result<Store, String> {
        let (own, opened) =
            self.stores.as_ref().ok_or("it has no store, which tables need (start the nodes with --store)")?;
        let view = self.view.borrow().clone();
        let groups = view.iter().flat_map(|view| &view.groups).filter(|group| group.store != own.id());
        Ok(groups.filter_map(|group| opened.borrow().get(&group.store).cloned()).next().unwrap_or_else(|| own.clone()))
    }

    fn stores_of_groups(&self) -> Vec<Store> {
        let view = self.view.borrow().clone();
        let is_used = |store: &Store| view.iter().flat_map(|view| &view.groups).any(|group| group.store == store.id());
        self.stores.iter().flat_map(|(_, opened)| opened.borrow().clone().into_values()).filter(is_used).collect()
    }

    async fn exchange(&self, report: TableReport) -> Result<TableView, String> {
        exchange(&self.requests, report).await.ok_or("it is leaving")?.map_err(|failure| failure.to_string())
    }

    /// Returns the identity of the store.
    async fn answer(&self, caller: &Connection, request: Bytes) -> Result<String, String> {
        let (call, data) = UploadCall::decode(&request).ok_or("it does not understand the request")?;
        let store = self.store()?;
        match call {
            UploadCall::Probe => {}
            UploadCall::Chunk { upload, chunk } => {
                let TableView { uploads, upload_tenants, .. } = self.exchange(TableReport::default()).await?;
                let tenant = upload_tenants.iter().find(|(number, _)| *number == upload);
                let is_own =
                    crate::gate::scope_in(caller, tenant.map_or(TENANT_DEFAULT, |(_, tenant)| tenant)).is_some();
                let found = uploads.iter().find(|(number, _)| *number == upload && is_own);
                let (_, version) = found.ok_or("another upload of the table has begun since this one")?;
                if chunk >= version.chunks() || data.len() as u64 != version.chunk_bytes(chunk) {
                    return Err(format!("part {chunk} of {} bytes does not belong to the upload", data.len()));
                }
                store
                    .write_table_chunk(version, chunk, request.slice_ref(data))
                    .await
                    .map_err(|error| error.to_string())?;
            }
            UploadCall::Collect => self.collect(&store).await?,
        }
        Ok(store.id().to_owned())
    }

    /// Deletes the uploads that nothing refers to any more. One that was never published is looked for in `store`.
    async fn collect(&self, store: &Store) -> Result<(), String> {
        let mut report = TableReport::default();
        for (id, folder) in self.exchange(TableReport::default()).await?.garbage {
            let opened = self.stores.as_ref().and_then(|(_, opened)| opened.borrow().get(&id).cloned());
            let Some(store) = opened.or_else(|| id.is_empty().then(|| store.clone())) else { continue };
            // The checkpoints of a group in another store have brought a copy there.
            for other in self.stores_of_groups().iter().filter(|other| other.id() != store.id()) {
                if let Err(error) = other.without_retries().delete_table_upload(&folder).await {
                    tracing::warn!(folder, %error, "the copy of an old version of a table was not deleted");
                }
            }
            match store.delete_table_upload(&folder).await {
                Ok(()) => report.collected.push(folder),
                Err(error) => tracing::warn!(folder, %error, "an old version of a table was not deleted"),
            }
        }
        self.exchange(report).await.map(drop)
    }
}
