//! Brings versions of shared tables into another store: for a checkpoint that goes there, and after a move.

use std::collections::BTreeMap;

use futures_util::stream::iter;
use ringfleet_gpu::tables::SharedTable;
use ringfleet_proto::control::tables::{CHUNK_BYTES, StoredTable, TableVersion};
use ringfleet_store::{Bytes, Store, StoreError};
use tokio::sync::watch;

use super::Common;

/// The versions that the node has in memory, by digest.
pub(crate) type Loaded = watch::Sender<BTreeMap<String, SharedTable>>;

/// Copies a version unless it is there. The node's memory comes first, because the old store may be lost.
pub(super) async fn copy(
    common: &Common,
    version: &TableVersion,
    from: Option<&Store>,
    to: &Store,
) -> Result<(), StoreError> {
    if to.has_table(version).await? {
        return Ok(());
    }
    let loaded = common.loaded_tables.borrow().get(&version.digest).cloned();
    match (loaded, from) {
        (Some(table), _) => {
            let chunk = |number: u64| {
                let bytes = &table.data().bytes()[(number * CHUNK_BYTES) as usize..];
                Ok(Bytes::copy_from_slice(&bytes[..version.chunk_bytes(number) as usize]))
            };
            to.write_table(version, iter((0..version.chunks()).map(chunk))).await
        }
        (None, Some(from)) => to.write_table(version, from.table_chunks(version)).await,
        (None, None) => Err(StoreError::Missing { key: format!("tables/{}", version.folder) }),
    }
}

/// Makes a checkpoint whole in its store. A version that is lost does not fail it: the state in memory would be lost too.
pub(super) async fn bring(common: &Common, store: &Store, tables: &[StoredTable]) -> Result<(), StoreError> {
    for StoredTable { name, version } in tables.iter().filter(|table| table.version.store != store.id()) {
        let from = common.opened(&version.store).map(|from| from.as_source());
        match copy(common, version, from.as_ref(), store).await {
            Err(error @ StoreError::Unavailable { action: "write" | "list" | "encrypt", .. }) => return Err(error),
            Err(error) => tracing::error!(table = name, %error, "the checkpoint's store lacks a table; put it again"),
            Ok(()) => {}
        }
    }
    Ok(())
}
