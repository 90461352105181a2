//! `ringfleet checkpoint verify [CHECKPOINT]`

use clap::Args;
use indicatif::HumanBytes;
use ringfleet_proto::control::durability::CheckpointRef;
use ringfleet_store::{Location, Store, StoreError, Verified};
use serde::Serialize;

use super::source::{attach, find, newest, store_error};
use crate::app::App;
use crate::error::{CtlError, CtlResult};
use crate::out::{self, Table, thousands};
use crate::{groups, node_store};

const ATTEMPT: &str = "verifying checkpoints";

/// Arguments of `checkpoint verify`.
#[derive(Clone, Debug, Args)]
pub struct VerifyArgs {
    /// FOLDER/ID as `checkpoint list` shows it, or FOLDER for its newest [default: the newest of each group].
    checkpoint: Option<String>,
    /// Read from this store, without asking a coordinator [default: the cluster's store].
    #[arg(long, value_name = "URL", value_parser = node_store::location)]
    store: Option<Location>,
}

#[derive(Serialize)]
struct Row {
    checkpoint: String,
    intact: bool,
    /// Whether all that is wrong is that objects cannot be decrypted with these keys.
    #[serde(skip)]
    needs_key: bool,
    shards: u64,
    actors: u64,
    bytes: u64,
    journal_messages: u64,
    problems: Vec<String>,
}

impl Row {
    fn new(prefix: &str, id: u64, verified: Verified) -> Self {
        let Verified { shards, actors, bytes, journal_messages, problems } = verified;
        let needs_key = problems.iter().all(|it| matches!(it, StoreError::Unavailable { action: "decrypt", .. }));
        let problems: Vec<_> = problems.iter().map(ToString::to_string).collect();
        let (checkpoint, intact) = (format!("{prefix}/{id}"), problems.is_empty());
        Self { checkpoint, intact, needs_key, shards, actors, bytes, journal_messages, problems }
    }

    async fn read(store: &Store, checkpoint: &CheckpointRef) -> Self {
        let mut verified = store.verify(checkpoint).await;
        // A recovery reads no topic, so the store leaves them out. It has reported a manifest that cannot be read.
        for mut topic in store.read_manifest(checkpoint).await.map(|manifest| manifest.topics).unwrap_or_default() {
            verified.problems.extend(store.drop_expired(&mut topic).await.err());
            verified.problems.extend(store.verify_topic(&topic).await.unwrap_or_else(|error| vec![error]));
        }
        Self::new(&checkpoint.prefix, checkpoint.id, verified)
    }
}

pub(super) async fn run(app: &App, args: &VerifyArgs) -> CtlResult {
    let name = args.checkpoint.as_deref();
    let rows = match &args.store {
        Some(location) => in_store(&attach(&app.env, location).await?, name).await?,
        None => of_cluster(app, name).await?,
    };
    if rows.is_empty() {
        return Err(CtlError::failed(ATTEMPT, "found none; `ringfleet checkpoint list` shows what there is"));
    }
    out::print(app.global.output, &rows, |rows| {
        let mut table = Table::new(&["CHECKPOINT", "RESULT", "SHARDS", "ACTORS", "SIZE", "JOURNALED"]);
        for row in rows {
            table.row([
                row.checkpoint.clone(),
                match (row.intact, row.needs_key) {
                    (true, _) => "intact",
                    (false, true) => "needs key",
                    (false, false) => "corrupt",
                }
                .to_owned(),
                thousands(row.shards),
                thousands(row.actors),
                HumanBytes(row.bytes).to_string(),
                thousands(row.journal_messages),
            ]);
        }
        table.render()
    })?;
    let problems: Vec<_> = rows.iter().flat_map(|row| &row.problems).collect();
    let Some((last, others)) = problems.split_last() else { return Ok(()) };
    others.iter().for_each(out::say);
    Err(CtlError::failed(ATTEMPT, last))
}

async fn in_store(store: &Store, name: Option<&str>) -> CtlResult<Vec<Row>> {
    if let Some(name) = name {
        let (checkpoint, _) = find(store, &format!("verifying {name}"), name).await?;
        return Ok(vec![Row::read(store, &checkpoint).await]);
    }
    let all = store.list().await.map_err(|error| store_error(ATTEMPT, &error))?;
    let mut rows = Vec::new();
    for (prefix, id) in newest(&all) {
        rows.push(match store.find(prefix, id).await {
            Ok((checkpoint, _)) => Row::read(store, &checkpoint).await,
            Err(error) => Row::new(prefix, id, Verified { problems: vec![error], ..Verified::default() }),
        });
    }
    Ok(rows)
}

/// Checks against the checksums that the coordinators have committed, so a missing or replaced manifest is found too.
async fn of_cluster(app: &App, name: Option<&str>) -> CtlResult<Vec<Row>> {
    let mut rows = Vec::new();
    for group in groups::list(&app.cluster()?).await? {
        let is_named = |checkpoint: &&CheckpointRef| {
            let names = [group.name.clone(), group.prefix.clone(), format!("{}/{}", group.prefix, checkpoint.id)];
            name.is_none_or(|name| names.iter().any(|known| known == name))
        };
        let Some(checkpoint) = group.checkpoints.iter().map(|info| &info.checkpoint).rfind(is_named) else { continue };
        let elsewhere = |cause: &dyn std::fmt::Display| {
            CtlError::failed(ATTEMPT, format!("{cause}; if the store has another path on this machine, use --store"))
        };
        let location = node_store::location(&group.store.location).map_err(|cause| elsewhere(&cause))?;
        let store = attach(&app.env, &location).await.map_err(|error| elsewhere(&error))?;
        if store.id() != group.store.id {
            return Err(elsewhere(&format_args!("{location} is not the store of group {}", group.name)));
        }
        rows.push(Row::read(&store, checkpoint).await);
    }
    Ok(rows)
}
