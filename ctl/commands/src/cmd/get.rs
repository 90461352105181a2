//! `ringfleet get nodes|devices|coordinators|sets|shards|actors`

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use ringfleet_client::rights;
use ringfleet_proto::control::{
    AdminAnswer, AdminVerb, CoordinatorInfo, NodeInfo, NodeState, SetInfo, SetState, ShardState, ShardView,
};
use serde::Serialize;

use crate::app::{App, Cluster, unexpected};
use crate::cmd::get_devices;
use crate::cmd::migrate::show;
use crate::error::{CtlError, CtlResult};
use crate::out::{self, Table, thousands};
use crate::query::{ShardRow, check_not_guest, coordinators, directory, live_nodes_with_metrics, nodes, sets};

/// Arguments of `get`.
#[derive(Debug, Args)]
pub struct GetArgs {
    /// What to list.
    #[command(subcommand)]
    pub verb: GetVerb,
    /// Print the list again whenever it changes.
    #[arg(short, long, global = true)]
    watch: bool,
}

/// What can be listed.
#[derive(Debug, Subcommand)]
pub enum GetVerb {
    /// Live and recently departed nodes.
    #[command(alias = "node")]
    Nodes,
    /// The devices of live nodes, with their GPUs, NVLinks and capabilities.
    #[command(alias = "device")]
    Devices,
    /// Messages that were not handled, by set and reason, with recent samples.
    #[command(alias = "deadletter")]
    Deadletters {
        /// Only this set, with more samples.
        set: Option<String>,
    },
    /// The coordinators.
    #[command(alias = "coordinator")]
    Coordinators,
    /// The actor sets.
    #[command(alias = "set")]
    Sets,
    /// Actor sets as manifests for `ringfleet apply` or `kubectl apply`.
    #[command(alias = "manifest")]
    Manifests {
        /// Only these sets.
        #[arg(value_name = "SET")]
        sets: Vec<String>,
    },
    /// The shards of one set or of all.
    #[command(alias = "shard")]
    Shards {
        /// Show only this set.
        set: Option<String>,
    },
    /// Resident actor counts, by node and set.
    #[command(alias = "actor")]
    Actors {
        /// Only nodes that hold shards of this set.
        set: Option<String>,
    },
    /// Failed actors, with the source line at which each failed.
    Failed {
        /// Only this set.
        set: Option<String>,
        /// Show at most this many.
        #[arg(long, value_name = "N", default_value_t = 1000)]
        limit: usize,
    },
    /// Migrations in progress and the last 256 finished ones.
    #[command(alias = "migration")]
    Migrations,
}

/// Lists.
pub async fn run(app: &App, args: &GetArgs) -> CtlResult {
    if args.watch {
        return super::watch::run(app, &args.verb).await;
    }
    out::write_text(&render(&app.cluster()?, app.global.output, &args.verb).await?)
}

/// Reads a list and formats it.
pub(crate) async fn render(cluster: &Cluster, format: out::Format, verb: &GetVerb) -> CtlResult<String> {
    match verb {
        GetVerb::Nodes => out::render(format, &nodes(cluster).await?, |nodes| nodes_table(nodes)),
        GetVerb::Devices => {
            out::render(format, &get_devices::devices(cluster).await?, |devices| get_devices::tables(devices))
        }
        GetVerb::Deadletters { set } => super::get_deadletters::render(cluster, format, set.as_deref()).await,
        GetVerb::Coordinators => {
            out::render(format, &coordinators(cluster).await?, |coordinators| coordinators_table(coordinators))
        }
        GetVerb::Sets => out::render(format, &sets(cluster).await?, |sets| sets_table(sets)),
        GetVerb::Manifests { sets } => super::get_manifests::text(cluster, format, sets).await,
        GetVerb::Shards { set } => {
            out::render(format, &shard_rows(cluster, set.as_deref()).await?, |rows| shards_table(rows))
        }
        GetVerb::Failed { set, limit } => super::failed::render(cluster, format, set.as_deref(), *limit).await,
        GetVerb::Migrations => out::render(format, &show::list(cluster).await?, |all| show::table(all)),
        GetVerb::Actors { set } => {
            out::render(format, &actor_rows(cluster, set.as_deref()).await?, |rows| actors_table(rows))
        }
    }
}

/// The words of a node's state.
pub fn node_state(state: NodeState) -> &'static str {
    match state {
        NodeState::Alive => "alive",
        NodeState::Lost => "lost",
        NodeState::Left => "left",
    }
}

/// What a node is doing, in words, with what is wrong with it.
pub fn node_words(node: &NodeInfo) -> String {
    let state = if node.quarantined {
        format!("quarantined (clock {:+} ms)", node.clock_offset_ms)
    } else if node.state == NodeState::Alive && !node.devices_lost.is_empty() {
        let lost: Vec<String> = node.devices_lost.iter().map(u16::to_string).collect();
        format!("alive (lost device {})", lost.join(", "))
    } else {
        node_state(node.state).to_owned()
    };
    state + &show::node_suffix(node)
}

/// The words of a shard's state.
pub fn shard_state(state: ShardState) -> &'static str {
    match state {
        ShardState::Pending => "pending",
        ShardState::Resident => "resident",
        ShardState::Releasing => "releasing",
    }
}

fn nodes_table(nodes: &[NodeInfo]) -> String {
    let mut table = Table::new(&["NAME", "STATE", "ADDRESS", "WORKERS", "SHARDS", "ACTORS", "HANDLED", "LEASE"]);
    for node in nodes {
        let workers: u32 = node.devices.iter().map(|device| u32::from(device.workers)).sum();
        let lease = if node.state == NodeState::Alive { format!("{} ms", node.lease_left_ms) } else { "-".to_owned() };
        table.row([
            node.name.clone(),
            node_words(node),
            node.data_addr.clone(),
            workers.to_string(),
            node.shards.to_string(),
            thousands(node.load.actors),
            thousands(node.load.handled),
            lease,
        ]);
    }
    table.render()
}

/// Coordinators as a table.
pub fn coordinators_table(coordinators: &[CoordinatorInfo]) -> String {
    let mut table = Table::new(&["NAME", "ID", "ADDRESS", "ROLE", "INDEX"]);
    for coordinator in coordinators {
        let role = match (coordinator.leader, coordinator.voter) {
            (true, _) => "leader",
            (false, true) => "follower",
            (false, false) => "learner",
        };
        let index = if coordinator.matched_index == 0 { "-".to_owned() } else { coordinator.matched_index.to_string() };
        table.row([
            coordinator.name.clone(),
            format!("{:x}", coordinator.id),
            coordinator.addr.clone(),
            role.to_owned(),
            index,
        ]);
    }
    table.render()
}

fn sets_table(sets: &[SetInfo]) -> String {
    let mut table =
        Table::new(&["NAME", "TYPE", "STATE", "SHARDS", "IN EFFECT", "PENDING", "WORKERS", "USED", "MOVING"]);
    for info in sets {
        let spec = &info.document.spec;
        let state = match info.state {
            SetState::Active => "active",
            SetState::Deleting => "deleting",
        };
        table.row([
            info.document.metadata.name.clone(),
            spec.actor_type.clone(),
            state.to_owned(),
            spec.shards.to_string(),
            info.in_effect.to_string(),
            info.pending.to_string(),
            spec.workers.map_or_else(|| "all".to_owned(), |workers| workers.to_string()),
            info.workers_used.to_string(),
            info.moving.to_string(),
        ]);
    }
    table.render()
}

async fn shard_rows(cluster: &Cluster, set: Option<&str>) -> CtlResult<Vec<ShardRow>> {
    let directory = directory(cluster).await?;
    let attempt = "listing shards";
    let shards = match cluster.call(attempt, AdminVerb::Shards { set: set.map(str::to_owned) }).await? {
        AdminAnswer::Shards(shards) => shards,
        other => return Err(unexpected(attempt, &other)),
    };
    Ok(shards.iter().map(|shard| ShardRow::of(shard, &directory)).collect())
}

/// Shards as a table.
pub fn shards_table(rows: &[ShardRow]) -> String {
    let mut table = Table::new(&["SET", "SHARD", "STATE", "EPOCH", "NODE", "DEVICE", "WORKER"]);
    let or_dash = |number: Option<u16>| number.map_or_else(|| "-".to_owned(), |number| number.to_string());
    for row in rows {
        table.row([
            row.set.clone(),
            row.index.to_string(),
            shard_state(row.state).to_owned(),
            row.epoch.to_string(),
            row.node.clone().unwrap_or_else(|| "-".to_owned()),
            or_dash(row.device),
            or_dash(row.worker),
        ]);
    }
    table.render()
}

/// Actors in memory of one set on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct ActorRow {
    node: String,
    set: String,
    /// Shards of the set there.
    shards: u32,
    /// Actors of the set in memory there. `None`: the node does not answer in time, or its devices do not count them by set.
    actors: Option<u64>,
}

/// The name of the gauge of resident actors, with the label `set`.
const ACTORS_GAUGE: &str = "ringfleet_set_actors";

async fn actor_rows(cluster: &Cluster, set: Option<&str>) -> CtlResult<Vec<ActorRow>> {
    let directory = directory(cluster).await?;
    if let Some(name) = set
        && directory.sets.iter().all(|known| known.name != name)
    {
        return Err(CtlError::refused("listing actors", rights::no_set(&cluster.client, name)));
    }
    set.map_or(Ok(()), |name| check_not_guest(cluster, "listing actors", name))?;
    let mut rows = Vec::new();
    // The pages are open; who may not list nodes is not shown the way to them (the row `actors` of the table of roles).
    for (member, metrics) in live_nodes_with_metrics(cluster).await? {
        let mut sets: BTreeMap<String, (u32, Option<u64>)> = BTreeMap::new();
        let here = |shard: &&ShardView| shard.owner().is_some_and(|(node, ..)| node.0 == member.node);
        for shard in directory.shards.iter().filter(here) {
            sets.entry(ShardRow::of(shard, &directory).set).or_default().0 += 1;
        }
        for sample in metrics.iter().flat_map(|metrics| metrics.named(ACTORS_GAUGE)) {
            // A set that has just left, or comes just now, has no shard here.
            if let Some((_, actors)) = sample.label("set").and_then(|name| sets.get_mut(name)) {
                *actors = Some(sample.value as u64);
            }
        }
        for (name, (shards, actors)) in sets {
            if set.is_none_or(|wanted| wanted == name) && check_not_guest(cluster, "", &name).is_ok() {
                rows.push(ActorRow { node: member.name.clone(), set: name, shards, actors });
            }
        }
    }
    Ok(rows)
}

fn actors_table(rows: &[ActorRow]) -> String {
    let mut table = Table::new(&["NODE", "SET", "SHARDS", "ACTORS"]);
    for row in rows {
        let actors = row.actors.map_or_else(|| "-".to_owned(), thousands);
        table.row([row.node.clone(), row.set.clone(), row.shards.to_string(), actors]);
    }
    table.render()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quarantined_node_is_shown_with_its_clock() {
        let node = NodeInfo {
            node: 1,
            name: "n1".to_owned(),
            incarnation: 7,
            state: NodeState::Alive,
            data_addr: "10.0.0.1:7001".to_owned(),
            http_addr: "10.0.0.1:7002".to_owned(),
            devices: Vec::new(),
            devices_lost: vec![1, 2],
            types: Vec::new(),
            shards: 3,
            applied_index: 9,
            lease_left_ms: 1200,
            clock_offset_ms: 312,
            clock_error_ms: 2,
            quarantined: true,
            load: ringfleet_proto::control::Load::default(),
            cordons: Vec::new(),
            stopping: false,
        };
        let expected = "\
NAME  STATE                         ADDRESS        WORKERS  SHARDS  ACTORS  HANDLED  LEASE
n1    quarantined (clock +312 ms)   10.0.0.1:7001  0        3       0       0        1200 ms
";
        let words = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        assert_eq!(words(&nodes_table(std::slice::from_ref(&node))), words(expected));
        let free = NodeInfo { quarantined: false, ..node };
        assert_eq!(node_words(&free), "alive (lost device 1, 2)");
        assert_eq!(node_words(&NodeInfo { devices_lost: Vec::new(), ..free }), "alive");
    }
}
