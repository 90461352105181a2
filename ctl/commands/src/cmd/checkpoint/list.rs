//! `ringfleet checkpoint list [--store URL]`

use clap::Args;
use indicatif::HumanBytes;
use ringfleet_proto::control::durability::{CheckpointInfo, CheckpointManifest, GroupInfo, PartRef};
use ringfleet_store::{Location, StoreError};
use serde::Serialize;

use super::source::{attach, store_error};
use crate::app::App;
use crate::error::{CtlError, CtlResult};
use crate::groups;
use crate::out::{self, Table, thousands};

/// Arguments of `checkpoint list`.
#[derive(Clone, Debug, Args)]
pub struct ListArgs {
    /// List what this store holds, of every cluster. Needs no coordinator.
    #[arg(long, value_name = "URL", value_parser = crate::node_store::location)]
    store: Option<Location>,
}

#[derive(Debug, Serialize)]
pub(super) struct Row {
    /// `FOLDER/ID`, as `verify` and `restore` take it.
    checkpoint: String,
    group: String,
    id: u64,
    time_ms: u64,
    sets: Vec<String>,
    actors: u64,
    bytes: u64,
    written_bytes: u64,
}

impl Row {
    pub(super) fn of_group(group: &GroupInfo, info: &CheckpointInfo) -> Self {
        let CheckpointInfo { ref checkpoint, actors, bytes, written_bytes } = *info;
        Self {
            checkpoint: format!("{}/{}", checkpoint.prefix, checkpoint.id),
            group: group.name.clone(),
            id: checkpoint.id,
            time_ms: checkpoint.time_ms,
            sets: group.sets.clone(),
            actors,
            bytes,
            written_bytes,
        }
    }

    fn of_manifest(manifest: CheckpointManifest) -> Self {
        let sum = |of: fn(&PartRef) -> u64| manifest.parts.iter().map(of).fold(0, u64::saturating_add);
        Self {
            checkpoint: format!("{}/{}", manifest.prefix, manifest.id),
            id: manifest.id,
            time_ms: manifest.time_ms,
            actors: sum(|part| part.actors),
            bytes: sum(|part| part.bytes),
            written_bytes: sum(|part| part.written_bytes),
            sets: manifest.sets.into_iter().map(|stored| stored.document.metadata.name).collect(),
            group: manifest.group,
        }
    }
}

pub(super) async fn run(app: &App, args: &ListArgs) -> CtlResult {
    let Some(location) = &args.store else {
        let groups = groups::list(&app.cluster()?).await?;
        let rows = groups.iter().flat_map(|group| group.checkpoints.iter().map(|info| Row::of_group(group, info)));
        return print(app, &rows.collect::<Vec<_>>());
    };
    let attempt = format!("listing the checkpoints in {location}");
    let store = attach(&app.env, location).await?;
    let (mut rows, mut damaged) = (Vec::new(), Vec::new());
    for (prefix, id) in store.list().await.map_err(|error| store_error(&attempt, &error))? {
        match store.find(&prefix, id).await {
            Ok((_, manifest)) => rows.push(Row::of_manifest(manifest)),
            // Retention has removed it since the listing.
            Err(StoreError::Missing { .. }) => {}
            Err(error @ StoreError::Unavailable { .. }) => return Err(store_error(&attempt, &error)),
            Err(error) => damaged.push(error.to_string()),
        }
    }
    print(app, &rows)?;
    if damaged.is_empty() { Ok(()) } else { Err(CtlError::failed(attempt, damaged.join("; "))) }
}

pub(super) fn print(app: &App, rows: &[Row]) -> CtlResult {
    out::print(app.global.output, &rows, |rows| {
        let mut table = Table::new(&["CHECKPOINT", "GROUP", "TIME", "AGE", "ACTORS", "SIZE", "WRITTEN", "SETS"]);
        for row in *rows {
            table.row([
                row.checkpoint.clone(),
                row.group.clone(),
                groups::timestamp(row.time_ms),
                groups::span(app.env.wall_ms().saturating_sub(row.time_ms)),
                thousands(row.actors),
                HumanBytes(row.bytes).to_string(),
                HumanBytes(row.written_bytes).to_string(),
                row.sets.join(","),
            ]);
        }
        table.render()
    })
}
