//! `ringfleet checkpoint prune [FOLDER...] [--yes]`

use std::collections::BTreeSet;

use clap::Args;
use ringfleet_proto::control::durability::GroupInfo;
use ringfleet_proto::control::{AdminAnswer, AdminVerb};
use ringfleet_store::{Location, StoreError};
use serde::Serialize;

use super::source::{attach, newest, require_all_groups, store_error, store_of_groups};
use crate::app::{App, unexpected};
use crate::error::{CtlError, CtlResult};
use crate::out::{self, Table, thousands};
use crate::{groups, node_store, stores};

const ATTEMPT: &str = "pruning the store";
/// A folder does not say which of several clusters of one name has written it. So a younger one is pruned only if it is named.
const AGE_MS_MIN: u64 = 24 * 3_600_000;

/// Arguments of `checkpoint prune`.
#[derive(Debug, Args)]
pub struct PruneArgs {
    /// Folders as `checkpoint list --store` shows them [default: all unused ones of clusters with this one's name that
    /// have had no checkpoint for a day].
    #[arg(value_name = "FOLDER")]
    folders: Vec<String>,
    /// The store [default: that of the cluster's groups].
    #[arg(long, value_name = "URL", value_parser = node_store::location)]
    store: Option<Location>,
    /// Delete them for good. Without this they are only listed.
    #[arg(long)]
    yes: bool,
}

#[derive(Serialize)]
struct Row {
    folder: String,
    /// Of its newest checkpoint, if that can be read.
    time_ms: Option<u64>,
    sets: Vec<String>,
    /// Absent without `--yes`.
    objects_deleted: Option<u64>,
}

/// Lists or deletes the folders that no group of the cluster uses.
pub(super) async fn prune(app: &App, args: &PruneArgs) -> CtlResult {
    let mut cluster = app.cluster()?;
    require_all_groups(&cluster, ATTEMPT)?;
    let name = match cluster.call(ATTEMPT, AdminVerb::Status).await? {
        AdminAnswer::Status(status) => status.cluster,
        other => return Err(unexpected(ATTEMPT, &other)),
    };
    let store = match &args.store {
        Some(location) => attach(&app.env, location).await?,
        None => store_of_groups(app, &cluster, ATTEMPT).await?,
    };
    let failed = |error: StoreError| store_error(ATTEMPT, &error);
    let (stored, checkpoints) = (store.folders().await.map_err(failed)?, store.list().await.map_err(failed)?);
    // After the listing, so that a group that is created meanwhile does not count as deleted.
    cluster.deadline = app.env.now() + app.global.deadline;
    let groups = groups::list(&cluster).await?.into_iter();
    // A group of another store has left its folder here, unless it is on its way to this one.
    let (groups, elsewhere): (Vec<_>, Vec<_>) =
        groups.partition(|group| group.store.id == store.id() || !group.serving);
    let mut unused = unused(stored, &groups, &args.folders).map_err(|cause| CtlError::refused(ATTEMPT, cause))?;
    // A topic outlives its group. One that has moved to another store with its group has the same folder there.
    let (topics, stores) = (crate::cmd::topic::all(&cluster).await?, stores::list(&cluster).await?);
    let is_elsewhere = |name: &String, folder: &str| {
        elsewhere.iter().any(|group| group.prefix == folder)
            || stores.iter().any(|other| other.store.id != store.id() && other.topics.contains(name))
    };
    for topic in topics {
        if !is_elsewhere(&topic.spec.name, &topic.folder) && unused.remove(&topic.folder) {
            let reason = format!("topic {} is stored in {}", topic.spec.name, topic.folder);
            if args.folders.contains(&topic.folder) {
                return Err(CtlError::refused(ATTEMPT, format!("{reason}; nothing was deleted")));
            }
            out::say(format_args!("{reason}; delete the topic to prune it"));
        }
    }

    let (newest, mut rows) = (newest(&checkpoints), Vec::new());
    for folder in unused {
        let found = match newest.get(folder.as_str()) {
            Some(&id) => Some(store.find(&folder, id).await),
            None => None,
        };
        let manifest = match found {
            Some(Ok((_, manifest))) => Some(manifest),
            Some(Err(error @ (StoreError::Unavailable { .. } | StoreError::TooNew { .. }))) => {
                return Err(failed(error));
            }
            _ => None,
        };
        // Without a manifest the name is all there is, and cluster `a` cannot tell its folders from those of `a-b`.
        let is_own = manifest.as_ref().is_some_and(|manifest| manifest.cluster == name);
        let time_ms = manifest.as_ref().map(|manifest| manifest.time_ms);
        let age_ms = app.env.wall_ms().saturating_sub(time_ms.unwrap_or(0));
        if is_own && args.folders.is_empty() && age_ms < AGE_MS_MIN {
            out::say(format_args!(
                "{folder} got a checkpoint {} ago, so it may be in use by another cluster named {name}; name it to prune it",
                groups::span(age_ms)
            ));
        } else if is_own || !args.folders.is_empty() {
            let sets = manifest.into_iter().flat_map(|manifest| manifest.sets).map(|set| set.document.metadata.name);
            rows.push(Row { folder, time_ms, sets: sets.collect(), objects_deleted: None });
        } else if manifest.is_none() && folder.starts_with(&format!("{name}-")) {
            out::say(format_args!(
                "{folder} has no readable checkpoint, so its cluster is unknown; name it to prune it"
            ));
        }
    }

    let mut ended = Ok(());
    for row in rows.iter_mut().filter(|_| args.yes) {
        match store.remove_group(&row.folder).await {
            Ok(objects) => row.objects_deleted = Some(objects as u64),
            Err(error) => ended = ended.and(Err(failed(error))),
        }
    }
    print(app, &rows)?;
    if !args.yes && !rows.is_empty() {
        out::say(
            "nothing was deleted; add --yes if no other cluster runs on these folders and you will not restore them",
        );
    }
    ended
}

/// The stored folders that no group needs, or those of them that are `named`.
fn unused(mut stored: BTreeSet<String>, groups: &[GroupInfo], named: &[String]) -> Result<BTreeSet<String>, String> {
    let user = |folder: &str| {
        groups.iter().find(|group| {
            // A restored group depends on the other folder until it has a checkpoint of its own.
            let source = group.recovery.as_ref().and_then(|recovery| recovery.checkpoint.as_ref());
            group.prefix == folder
                || group.checkpoints.is_empty() && source.is_some_and(|source| source.prefix == folder)
        })
    };
    for folder in named {
        if let Some(group) = user(folder) {
            return Err(format!("group {} uses {folder}; nothing was deleted", group.name));
        }
        if !stored.contains(folder) {
            return Err(format!("the store has no folder {folder}; nothing was deleted"));
        }
    }
    stored.retain(|folder| user(folder).is_none() && (named.is_empty() || named.contains(folder)));
    Ok(stored)
}

fn print(app: &App, rows: &[Row]) -> CtlResult {
    out::print(app.global.output, &rows, |rows| {
        if rows.is_empty() {
            return "nothing to prune\n".to_owned();
        }
        let mut table = Table::new(&["FOLDER", "AGE", "SETS", "DELETED"]);
        for row in *rows {
            table.row([
                row.folder.clone(),
                row.time_ms.map_or_else(|| "-".to_owned(), |ms| groups::span(app.env.wall_ms().saturating_sub(ms))),
                row.sets.join(","),
                row.objects_deleted
                    .map_or_else(|| "no".to_owned(), |objects| format!("{} objects", thousands(objects))),
            ]);
        }
        table.render()
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_folder_is_kept_while_a_group_runs_on_it_or_is_restored_from_it() {
        let checkpoint = json!({ "prefix": "source", "id": 4, "digest": 0, "time_ms": 0 });
        let mut group: GroupInfo = from_value(json!({
            "name": "g", "prefix": "live", "store": { "id": "", "location": "" }, "sets": [], "interval_ms": 1, "serving": false,
            "checkpoints": [], "problems": [], "warnings": [],
            "recovery": { "id": 9, "cause": "", "checkpoint": checkpoint, "finished_ms": null, "replayed": 0 },
        }))
        .unwrap();
        let pruned = |group: &GroupInfo, named: &[&str]| {
            let named: Vec<_> = named.iter().map(|&folder| folder.to_owned()).collect();
            let stored = ["deleted", "live", "source"].map(str::to_owned).into();
            unused(stored, std::slice::from_ref(group), &named).map(|folders| Vec::from_iter(folders).join(" "))
        };
        assert_eq!(pruned(&group, &[]).unwrap(), "deleted");
        for (folder, cause) in [("live", "group g uses live"), ("source", "group g uses source"), ("x", "no folder x")]
        {
            assert!(pruned(&group, &["deleted", folder]).unwrap_err().contains(cause), "{folder}");
        }
        group.checkpoints =
            from_value(json!([{ "checkpoint": checkpoint, "actors": 0, "bytes": 0, "written_bytes": 0 }])).unwrap();
        assert_eq!([pruned(&group, &[]).unwrap(), pruned(&group, &["source"]).unwrap()], ["deleted source", "source"]);
    }
}
