//! Read-only requests that several commands make: nodes, coordinators, sets and placement.

use std::time::Duration;

use futures_util::future::join_all;
use ringfleet_client::rights;
use ringfleet_proto::control::document::TENANT_DEFAULT;
use ringfleet_proto::control::{
    AdminAnswer, AdminVerb, CoordinatorInfo, Directory, MemberView, NodeInfo, NodeState, SetInfo, SetView, ShardState,
    ShardView,
};
use serde::Serialize;

use crate::app::{Cluster, call_error, unexpected};
use crate::error::{CtlError, CtlResult};
use crate::http;
use crate::metrics::Metrics;

/// The nodes.
pub async fn nodes(cluster: &Cluster) -> CtlResult<Vec<NodeInfo>> {
    let attempt = "listing nodes";
    match cluster.call(attempt, AdminVerb::Nodes).await? {
        AdminAnswer::Nodes(mut nodes) => {
            nodes.sort_by(|a, b| a.name.cmp(&b.name));
            Ok(nodes)
        }
        other => Err(unexpected(attempt, &other)),
    }
}

/// The coordinators.
pub async fn coordinators(cluster: &Cluster) -> CtlResult<Vec<CoordinatorInfo>> {
    let attempt = "listing coordinators";
    match cluster.call(attempt, AdminVerb::Coordinators).await? {
        AdminAnswer::Coordinators(coordinators) => Ok(coordinators),
        other => Err(unexpected(attempt, &other)),
    }
}

/// The sets.
pub async fn sets(cluster: &Cluster) -> CtlResult<Vec<SetInfo>> {
    let attempt = "listing sets";
    match cluster.call(attempt, AdminVerb::Sets).await? {
        AdminAnswer::Sets(sets) => Ok(sets),
        other => Err(unexpected(attempt, &other)),
    }
}

/// Members, sets and placement.
pub async fn directory(cluster: &Cluster) -> CtlResult<Directory> {
    let attempt = "reading the directory";
    match cluster.call(attempt, AdminVerb::Directory { have_index: 0, wait_ms: 0 }).await? {
        AdminAnswer::Directory(directory) => Ok(directory),
        other => Err(unexpected(attempt, &other)),
    }
}

/// A set that the client's sessions can reach. An administrator's directory also has those of other tenants.
pub(crate) async fn reached_set(cluster: &Cluster, name: &str) -> CtlResult<SetView> {
    let directory = cluster.client.for_tenant(cluster.client.tenant()).directory(cluster.time_left()).await;
    let sets = directory.map_err(|error| call_error("reading the directory", &error))?.sets;
    let missing = || CtlError::refused("finding the set", rights::no_set(&cluster.client, name));
    sets.into_iter().find(|set| set.name == name).ok_or_else(missing)
}

/// Refuses a set of the directory that is only granted. The administrators look at all sets, and are no guests.
pub(crate) fn check_not_guest(cluster: &Cluster, attempt: &str, set: &str) -> CtlResult {
    if cluster.client.tenant() == TENANT_DEFAULT {
        return Ok(());
    }
    rights::check_own(set, "reads").map_err(|reason| CtlError::refused(attempt, reason))
}

/// Where a node is: its name, and its addresses for data and for HTTP.
pub(crate) struct PageSource<'a>(&'a str, &'a str, &'a str);

impl<'a> From<&'a NodeInfo> for PageSource<'a> {
    fn from(node: &'a NodeInfo) -> Self {
        Self(&node.name, &node.data_addr, &node.http_addr)
    }
}

impl<'a> From<&'a MemberView> for PageSource<'a> {
    fn from(node: &'a MemberView) -> Self {
        Self(&node.name, &node.data_addr, &node.http_addr)
    }
}

/// A page of a node's health port. A tenant is not told where that is, and asks the node for its own part.
pub(crate) async fn page(cluster: &Cluster, node: PageSource<'_>, path: &str, timeout: Duration) -> CtlResult<String> {
    let PageSource(name, data_addr, http_addr) = node;
    if !http_addr.is_empty() {
        return http::get(&cluster.env, http_addr, path, timeout).await;
    }
    let page = cluster.client.node_page(name, data_addr, path, timeout).await;
    page.map_err(|cause| CtlError::unreachable(format!("reading {path} of node {name}"), cause))
}

/// How long a node may take to give its metrics.
const PAGE_PATIENCE: Duration = Duration::from_secs(2);

/// The live nodes with their metrics; without, if one does not answer in time: it has devices and shards all the same. All are asked at once.
pub async fn live_nodes_with_metrics(cluster: &Cluster) -> CtlResult<Vec<(NodeInfo, Option<Metrics>)>> {
    let mut members = nodes(cluster).await?;
    members.retain(|member| member.state == NodeState::Alive);
    let patience = cluster.time_left().min(PAGE_PATIENCE);
    let asked = members.into_iter().map(|member| async move {
        let page = page(cluster, (&member).into(), "/metrics", patience).await;
        (member, page.ok().map(|text| Metrics::parse(&text)))
    });
    Ok(join_all(asked).await)
}

/// A shard with names instead of numbers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ShardRow {
    /// The set's name.
    pub set: String,
    /// Its index in the set.
    pub index: u16,
    /// What it is doing.
    pub state: ShardState,
    /// The number of this residence.
    pub epoch: u64,
    /// The owner's name.
    pub node: Option<String>,
    /// The owner's device.
    pub device: Option<u16>,
    /// The owner's worker.
    pub worker: Option<u16>,
}

impl ShardRow {
    /// A shard of a directory.
    pub fn of(shard: &ShardView, directory: &Directory) -> Self {
        let set = directory.sets.iter().find(|set| set.set == shard.set);
        let owner = shard.owner();
        let name = |node: u32| {
            let member = directory.members.iter().find(|member| member.node == node);
            member.map_or_else(|| format!("node {node}"), |member| member.name.clone())
        };
        Self {
            set: set.map_or_else(|| shard.set.to_string(), |set| set.name.clone()),
            index: shard.index,
            state: shard.state,
            epoch: shard.epoch,
            node: owner.map(|(node, ..)| name(node.0)),
            device: owner.map(|(_, device, _)| device.0),
            worker: owner.map(|(.., worker)| worker.0),
        }
    }
}
