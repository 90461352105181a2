//! Finds checkpoints in a store by the names that users give.

use std::collections::{BTreeMap, BTreeSet};

use ringfleet_env::Env;
use ringfleet_proto::control::document::TENANT_DEFAULT;
use ringfleet_proto::control::durability::{CheckpointManifest, CheckpointRef};
use ringfleet_store::{Location, Store, StoreError};

use crate::app::{App, Cluster};
use crate::error::{CtlError, CtlResult};
use crate::{groups, node_store};

pub(crate) fn store_error(attempt: &str, error: &StoreError) -> CtlError {
    match error {
        // Waiting brings no key.
        StoreError::Unavailable { action: "decrypt" | "encrypt", .. } => CtlError::failed(attempt, error),
        StoreError::Unavailable { .. } => CtlError::unreachable(attempt, error),
        _ => CtlError::failed(attempt, error),
    }
}

/// Opens a store for reading.
pub(crate) async fn attach(env: &Env, location: &Location) -> CtlResult<Store> {
    let attached = async { Store::attach(env, location.backend()?).await };
    attached.await.map_err(|error| store_error(&format!("opening the store {location}"), &error))
}

/// A tenant knows only its own groups, and would take those of the others for deleted.
pub(crate) fn require_all_groups(cluster: &Cluster, attempt: &str) -> CtlResult {
    if cluster.client.tenant() == TENANT_DEFAULT {
        return Ok(());
    }
    Err(CtlError::refused(attempt, "the store holds all tenants' data, so this is for the cluster's administrators"))
}

/// Opens the one store of the cluster's groups for reading.
pub(crate) async fn store_of_groups(app: &App, cluster: &Cluster, attempt: &str) -> CtlResult<Store> {
    require_all_groups(cluster, attempt)?;
    let stores: BTreeSet<_> =
        groups::list(cluster).await?.into_iter().map(|group| (group.store.id, group.store.location)).collect();
    let Some((id, location)) = stores.first().filter(|_| stores.len() == 1) else {
        return Err(CtlError::usage(attempt, "the cluster's groups use no store, or several; name one with --store"));
    };
    let elsewhere = |cause: &dyn std::fmt::Display| {
        CtlError::failed(attempt, format!("{cause}; if the store has another path on this machine, use --store"))
    };
    let location = node_store::location(location).map_err(|cause| elsewhere(&cause))?;
    let store = attach(&app.env, &location).await.map_err(|error| elsewhere(&error))?;
    if store.id() == id { Ok(store) } else { Err(elsewhere(&format_args!("{location} is not the cluster's store"))) }
}

/// The newest checkpoint of each folder, by folder.
pub(super) fn newest(all: &[(String, u64)]) -> BTreeMap<&str, u64> {
    let mut newest = BTreeMap::new();
    for (prefix, id) in all {
        newest.entry(prefix.as_str()).and_modify(|known: &mut u64| *known = (*known).max(*id)).or_insert(*id);
    }
    newest
}

/// The checkpoint that `FOLDER/ID` names, or the newest in `FOLDER`.
fn select<'a>(all: &'a [(String, u64)], name: &str) -> Result<(&'a str, u64), String> {
    let name = name.trim_end_matches('/');
    let (folder, id) = name.split_once('/').map_or((name, None), |(folder, id)| (folder, Some(id)));
    let held = || all.iter().filter(|(prefix, _)| prefix == folder);
    let wanted = held().filter(|(_, held)| id.is_none_or(|id| id.parse() == Ok(*held))).max();
    wanted.map(|(prefix, id)| (prefix.as_str(), *id)).ok_or_else(|| match held().max() {
        Some((_, last)) => format!("the folder has no such checkpoint; its newest is {folder}/{last}"),
        None => "the store has no such checkpoint; `ringfleet checkpoint list --store URL` lists them".to_owned(),
    })
}

pub(super) async fn find(store: &Store, attempt: &str, name: &str) -> CtlResult<(CheckpointRef, CheckpointManifest)> {
    let all = store.list().await.map_err(|error| store_error(attempt, &error))?;
    let (prefix, id) = select(&all, name).map_err(|cause| CtlError::failed(attempt, cause))?;
    store.find(prefix, id).await.map_err(|error| store_error(attempt, &error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_stands_for_its_newest_checkpoint() {
        let all = [("a", 9), ("a", 10), ("ab", 30)].map(|(prefix, id)| (prefix.to_owned(), id));
        assert_eq!(["a", "a/", "a/9"].map(|name| select(&all, name)), [Ok(("a", 10)), Ok(("a", 10)), Ok(("a", 9))]);
        for missing in ["a/30", "a/x", "a/9/1"] {
            assert!(select(&all, missing).is_err_and(|cause| cause.ends_with("its newest is a/10")), "{missing}");
        }
        assert!(select(&all, "b").is_err() && select(&all, "").is_err());
        assert_eq!(Vec::from_iter(newest(&all)), [("a", 10), ("ab", 30)]);
    }
}
