//! What needs a key outside the store that was counted: the cluster's other stores, and nodes that still write with it.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfleet_proto::control::NodeState;
use ringfleet_store::{KeyId, Store, StoreError};

use super::super::checkpoint::attach;
use crate::app::{App, Cluster};
use crate::{node_store, query, stores};

/// How long a cluster may take to answer. A store that is named on the command line needs none.
const PATIENCE: Duration = Duration::from_secs(5);

/// All that shares a key file with a store.
#[derive(Debug, Default)]
pub(super) struct Others {
    /// By key, the first other store that has objects under it or writes with it. `None` is plaintext.
    pub needed_in: BTreeMap<Option<KeyId>, String>,
    /// What could not be looked at. No key can be removed then.
    pub unchecked: Option<String>,
}

impl Others {
    pub(super) fn unchecked(what: impl Into<String>) -> Self {
        Self { unchecked: Some(what.into()), ..Self::default() }
    }

    pub(super) async fn survey(app: &App, store: &Store) -> Self {
        let Ok(mut cluster) = app.cluster() else { return Self::unchecked("the cluster's stores") };
        cluster.deadline = app.env.now() + PATIENCE.min(app.global.deadline);
        let all = stores::list(&cluster).await.unwrap_or_default();
        // The context may be that of another cluster.
        if all.iter().all(|info| info.store.id != store.id()) {
            return Self::unchecked("the cluster's stores");
        }
        cluster.deadline = app.env.now() + app.global.deadline;
        let mut others = Self { unchecked: lagging_node(&cluster, store).await, ..Self::default() };
        for info in all.iter().filter(|info| info.store.id != store.id()) {
            let name = stores::name(info);
            match keys_of(app, &info.store.location, &info.store.id).await {
                Some(keys) => keys.into_iter().for_each(|key| _ = others.needed_in.entry(key).or_insert(name.into())),
                // The cluster has left it, and someone has removed it.
                None if stores::needs(info).is_empty() => {}
                None => _ = others.unchecked.get_or_insert(format!("the store at {name}")),
            }
        }
        others
    }
}

/// `None` if this machine cannot read the store.
async fn keys_of(app: &App, location: &str, id: &str) -> Option<Vec<Option<KeyId>>> {
    let location = node_store::location(location).ok().filter(|_| !location.is_empty())?;
    let store = attach(&app.env, &location).await.ok().filter(|store| store.id() == id)?;
    let census = store.census(false, |_| ()).await.ok()?;
    Some(census.objects.into_keys().chain([store.writing_key()]).collect())
}

/// A node that may write an object under an earlier key after the count.
async fn lagging_node(cluster: &Cluster, store: &Store) -> Option<String> {
    let Ok(nodes) = query::nodes(cluster).await else { return Some("the nodes".to_owned()) };
    for node in nodes.iter().filter(|node| node.state == NodeState::Alive) {
        let report: Result<_, StoreError> = store.read_key_report(&node.name, node.incarnation).await;
        if !report.is_ok_and(|report| report.is_none_or(|report| report.writing == store.writing_key())) {
            return Some(format!("node {}, which may still write with it,", node.name));
        }
    }
    None
}
