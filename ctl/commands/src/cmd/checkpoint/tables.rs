//! Gives a cluster the versions of shared tables that a checkpoint pins, before that is restored.

use ringfleet_client::Client;
use ringfleet_client::tables::{NewTable, TableError};
use ringfleet_proto::control::durability::CheckpointManifest;
use ringfleet_proto::control::tables::StoredTable;
use ringfleet_store::Store;

use super::source::{find, store_error};
use crate::app::App;
use crate::error::{CtlError, CtlResult};
use crate::out;

/// The journal goes on to the end, so it must not hold input that was sent after a switch had finished.
pub(super) async fn check_journal(store: &Store, attempt: &str, manifest: &CheckpointManifest) -> CtlResult {
    let (newest, last) = find(store, attempt, &manifest.prefix).await?;
    let is_kept = |new: &&StoredTable| {
        manifest.tables.iter().any(|old| (&old.name, &old.version.digest) == (&new.name, &new.version.digest))
    };
    let Some(StoredTable { name, .. }) = last.tables.iter().find(|new| !is_kept(new)) else { return Ok(()) };
    let newest = newest.id;
    let cause = format!(
        "table {name} was switched after it, so its journal would replay under the wrong version; restore checkpoint {newest}, or give \
         --no-journal or --current-tables"
    );
    Err(CtlError::refused(attempt, cause))
}

/// Changes no table unless all can be changed without affecting a running set.
pub(super) async fn restore(
    app: &App,
    client: &Client,
    store: &Store,
    attempt: &str,
    tables: &[StoredTable],
) -> CtlResult {
    let failed = |error: TableError| CtlError::failed(attempt, error);
    let mut wanted = Vec::new();
    for table @ StoredTable { name, version } in tables {
        let now = client.table(name, app.global.deadline).await.map_err(failed)?;
        let current = now.versions.iter().find(|it| it.version == now.version);
        if current
            .is_some_and(|current| (&current.digest, current.layout_hash) == (&version.digest, version.layout_hash))
        {
            continue;
        }
        if !now.sets.is_empty() {
            return Err(CtlError::refused(
                attempt,
                format!(
                    "it needs version {} of table {name}, and {} reads other data; switch the table first, or give --current-tables",
                    version.version,
                    now.sets.join(", ")
                ),
            ));
        }
        wanted.push(table);
    }
    for StoredTable { name, version } in wanted {
        let mut bytes = Vec::new();
        let take = |offset: u64, chunk: &[u8]| {
            bytes.truncate(offset as usize);
            bytes.extend_from_slice(chunk);
        };
        store.read_table(version, take).await.map_err(|error| store_error(attempt, &error))?;
        let put =
            client.put_table(NewTable::stored(name, version, &bytes), app.global.deadline).await.map_err(failed)?;
        out::say(format_args!(
            "table {name}: the checkpoint's version {} is current, as version {}",
            version.version, put.version
        ));
    }
    Ok(())
}
