//! Decides from the coordinator's answers whether a cluster is healthy.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use futures_util::future::join_all;
use indicatif::HumanBytes;
use ringfleet_client::CallError;
use ringfleet_client::topics::TopicError;
use ringfleet_config::warnings::{self, Unstored};
use ringfleet_proto::control::connectors::{ConnectorReport, ConnectorVerb};
use ringfleet_proto::control::durability::GroupInfo;
use ringfleet_proto::control::topics::TopicInfo;
use ringfleet_proto::control::upkeep::StoreInfo;
use ringfleet_proto::control::{
    AdminAnswer, AdminVerb, ClusterStatus, CoordinatorInfo, NodeInfo, NodeState, SetInfo, SetState,
};
use serde::Serialize;

use crate::app::{Cluster, call_error, unexpected};
use crate::drops::{self, Finding};
use crate::error::{CtlError, CtlResult};
use crate::groups;
use crate::metrics::Metrics;
use crate::query;
use crate::safe_mode::SafeGpu;
use crate::{out, stores};

const EXPIRY_WARNING_S: u64 = 7 * 24 * 3600;
/// For so long after messages have expired unread the cluster is unhealthy, and then there is a warning.
const UNREAD_PROBLEM_S: u64 = 5 * 60;
const UNREAD_WARNING_S: u64 = 7 * 24 * 3600;
/// A node whose actors take this much of their limit gets a warning. The alert uses the same bound.
const ACTOR_MEMORY_HIGH_PERCENT: u64 = 80;
const MORE_MEMORY: &str =
    "add a node, or give the nodes more memory (or a larger --actor-memory-mib, if they have one)";
/// Sets under backpressure whose cause is looked up. Each takes a request.
const WAITING_SETS_MAX: usize = 16;
/// Nodes that are asked why their GPUs are in safe mode, and how long they may take. The others' GPUs are only counted.
const SAFE_MODE_NODES_MAX: usize = 16;
const SAFE_MODE_PATIENCE: Duration = Duration::from_secs(1);

/// The verdict on a cluster.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Health {
    pub healthy: bool,
    /// What makes it unhealthy, causes before their symptoms.
    pub problems: Vec<String>,
    /// What needs attention while the cluster serves normally.
    pub warnings: Vec<String>,
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.problems.first() {
            None => f.write_str("healthy"),
            Some(first) => write!(f, "unhealthy: {first}"),
        }
    }
}

/// What the leading coordinator knows.
pub(crate) struct ClusterState {
    pub status: ClusterStatus,
    pub nodes: Vec<NodeInfo>,
    pub coordinators: Vec<CoordinatorInfo>,
    sets: Vec<SetInfo>,
    pub groups: Vec<GroupInfo>,
    topics: Vec<TopicInfo>,
    stores: Vec<StoreInfo>,
    /// Why clients wait, for the sets that nodes have named.
    waiting: BTreeMap<u16, String>,
    /// The GPUs in safe mode of the nodes that have said why, by incarnation.
    safe_gpus: BTreeMap<u64, Vec<SafeGpu>>,
    pub connectors: Vec<ConnectorReport>,
    /// The sets and sources that drop too much.
    dropping: Vec<Finding>,
    /// The sets whose messages a durable topic does not store.
    unstored: Vec<Unstored>,
    now_s: u64,
}

/// Says what is wrong with a live node, in words that follow its name.
type NodeCheck = fn(&ClusterState, &NodeInfo) -> Option<String>;

/// Causes come before their symptoms.
const NODE_PROBLEMS: &[NodeCheck] = &[
    |state, node| {
        (node.load.conditions.certificate_expiry_s? < state.now_s).then(|| "has an expired certificate".into())
    },
    |_, node| node.quarantined.then(|| format!("is quarantined: its clock is {:+} ms off", node.clock_offset_ms)),
    |state, node| (node.lease_left_ms < state.status.lease_ms / 3 * 2).then(|| "is not renewing its lease".into()),
    |_, node| Some(format!("has {}", counted(node.load.conditions.devices_suspect, "suspect device")?)),
    |_, node| Some(format!("has lost device {}", node.devices_lost.first()?)),
    |_, node| Some(format!("has {}", counted(node.load.conditions.workers_stalled, "stalled worker")?)),
    |state, node| {
        let set = state.sets.iter().find(|set| Some(set.set) == node.load.conditions.shed_set)?;
        let (name, budget) = (&set.document.metadata.name, HumanBytes(node.load.conditions.queue_budget_bytes));
        Some(format!("dropped messages of set {name} in the last 5 minutes: queue memory ({budget}) ran out"))
    },
    |state, node| {
        let set = state.sets.iter().find(|set| Some(set.set) == node.load.conditions.full_set)?;
        let (name, used) = (&set.document.metadata.name, HumanBytes(node.load.memory_used_bytes));
        if let Some(share) = high_actor_memory(node) {
            return Some(format!(
                "refused new actors of set {name} in the last 5 minutes (shard_full): it uses {share}"
            ));
        }
        Some(format!(
            "refused new actors of set {name} in the last 5 minutes (shard_full): its actors take {used}; see --arena-mib, --actor-memory-mib and --actors-per-shard"
        ))
    },
    |_, node| Some(format!("could not load {}", counted(node.load.shards_failed, "shard")?)),
];

const NODE_WARNINGS: &[NodeCheck] = &[
    |state, node| {
        let count = counted(node.load.conditions.gpus_in_safe_mode?, "GPU")?;
        let gpus = state.safe_gpus.get(&node.incarnation).into_iter().flatten();
        let reasons: Vec<_> = gpus.map(|gpu| format!("{} {gpu}", gpu.name)).collect();
        let why = if reasons.is_empty() { "its log says why".to_owned() } else { reasons.join("; ") };
        Some(format!("has {count} in safe mode: {why}"))
    },
    |_, node| {
        let (losses, name) = (node.load.conditions.held_after_losses?, &node.name);
        Some(format!(
            "was lost {losses} times in a row, and gets no shards until it is stable or `ringfleet uncordon {name}`"
        ))
    },
    |state, node| {
        let set = state.sets.iter().find(|set| Some(set.set) == node.load.conditions.emptied_set)?;
        Some(format!(
            "has restarted shards of the volatile set {} empty within the last hour, because their node or device \
             was gone or their state was discarded",
            set.document.metadata.name
        ))
    },
    |_, node| {
        let text =
            "found objects missing from the store within the last hour; its log names them. Find what deletes them";
        node.load.conditions.objects_vanished.then(|| text.into())
    },
    |_, node| {
        let conditions = node.load.conditions;
        let percent = conditions.queue_bytes.saturating_mul(100).checked_div(conditions.queue_budget_bytes)?;
        (percent >= 50).then(|| format!("uses {percent}% of its queue memory"))
    },
    |_, node| Some(format!("uses {}", high_actor_memory(node).filter(|_| node.load.conditions.full_set.is_none())?)),
    |_, node| node.load.conditions.certificate_reload_failed.then(|| "cannot reload its certificate files".into()),
    |state, node| {
        let left_s = node.load.conditions.certificate_expiry_s?.checked_sub(state.now_s)?;
        (left_s < EXPIRY_WARNING_S).then(|| format!("has a certificate that expires within {} h", left_s / 3600 + 1))
    },
];

impl ClusterState {
    pub(crate) async fn read(cluster: &Cluster) -> CtlResult<Self> {
        let attempt = "reading the status of the cluster";
        let status = match cluster.call(attempt, AdminVerb::Status).await? {
            AdminAnswer::Status(status) => status,
            other => return Err(unexpected(attempt, &other)),
        };
        let (nodes, coordinators, sets, groups, topics, stores) = tokio::try_join!(
            query::nodes(cluster),
            query::coordinators(cluster),
            query::sets(cluster),
            groups::list(cluster),
            topics(cluster),
            stores::list(cluster)
        )?;
        let now_s = cluster.env.wall_ms() / 1000;
        let (waiting, safe_gpus) = (BTreeMap::new(), safe_gpus(cluster, &nodes).await);
        // Only durable sets have sources, and only durable topics have sinks. Coordinators of earlier releases keep no reports.
        let connectors = if groups.is_empty() && topics.is_empty() {
            Vec::new()
        } else {
            cluster.client.connectors(ConnectorVerb::List, cluster.time_left()).await.unwrap_or_default()
        };
        let mut dropping = drops::of_sets(cluster, &nodes, &sets).await;
        dropping.extend(connectors.iter().filter_map(drops::of_source));
        let unstored = warnings::unstored(&cluster.client, &topics, &sets, cluster.time_left()).await;
        let mut state = Self {
            status,
            nodes,
            coordinators,
            sets,
            groups,
            topics,
            stores,
            waiting,
            safe_gpus,
            connectors,
            dropping,
            unstored,
            now_s,
        };
        let mut named: Vec<_> = state.sets.iter().filter_map(|set| Some((state.is_stalled(set.set)?, set))).collect();
        named.sort_by_key(|&(is_stalled, _)| !is_stalled);
        let mut waiting = BTreeMap::new();
        for (_, set) in named.into_iter().take(WAITING_SETS_MAX) {
            let described = cluster.set(attempt, &set.document.metadata.name).await?;
            waiting.extend(described.and_then(|info| info.placement_problem).map(|cause| (set.set, cause)));
        }
        state.waiting = waiting;
        Ok(state)
    }

    /// Whether a stalled subscriber is why a node holds the set's clients back. `None` if no node does.
    fn is_stalled(&self, set: u16) -> Option<bool> {
        let holding = self.live_nodes().map(|node| node.load.conditions).filter(|it| it.waiting_set == Some(set));
        holding.map(|conditions| conditions.stalled_topic.is_some()).max()
    }

    pub(crate) fn live_nodes(&self) -> impl Iterator<Item = &NodeInfo> {
        self.nodes.iter().filter(|node| node.state == NodeState::Alive)
    }

    pub(crate) fn health(&self) -> Health {
        let (mut problems, mut warnings) = (self.check_nodes(NODE_PROBLEMS), self.check_nodes(NODE_WARNINGS));
        let missing_bytes: u64 = self.live_nodes().filter_map(|node| node.load.conditions.recovery_missing_bytes).sum();
        if missing_bytes > 0 {
            let missing = HumanBytes(missing_bytes);
            problems.insert(
                0,
                format!(
                    "a recovery lacks about {missing} of memory for actors, and goes on once it has that; {MORE_MEMORY}"
                ),
            );
        }
        if self.live_nodes().next().is_none() {
            problems.push("no node is alive".to_owned());
        }
        problems.extend(self.sets.iter().filter(|set| set.state == SetState::Active).filter_map(set_problem));
        problems.extend(self.groups.iter().flat_map(|group| groups::problems(group, self.now_s * 1000)));
        for set in &self.sets {
            if let Some(cause) = self.waiting.get(&set.set) {
                // Backpressure that ends as the queues drain is how the cluster is meant to work.
                let list = if self.is_stalled(set.set) == Some(true) { &mut problems } else { &mut warnings };
                list.push(format!("set {}: {}", set.document.metadata.name, cause.replace(char::is_control, " ")));
            }
        }
        problems.extend(self.connectors.iter().filter_map(connector_problem));
        let unstored = self.unstored.iter().map(|it| unstored_finding(it, &self.topics, &self.connectors));
        for Finding { is_problem, text } in Vec::from_iter(unstored).iter().chain(&self.dropping) {
            let list = if *is_problem { &mut problems } else { &mut warnings };
            list.push(text.clone());
        }
        let of_groups: std::collections::BTreeSet<_> = self.groups.iter().flat_map(|group| &group.warnings).collect();
        warnings.extend(of_groups.into_iter().cloned());
        self.check_topics(&mut problems, &mut warnings);
        warnings.extend(self.stores.iter().flat_map(|store| stores::warnings(store, self.now_s * 1000)));
        let silent = self.coordinators.iter().filter(|coordinator| coordinator.unreachable);
        problems
            .extend(silent.map(|coordinator| format!("coordinator {} does not answer the leader", coordinator.name)));
        // Lost nodes stay listed indefinitely, and their shards have failed over.
        let lost = self.nodes.iter().filter(|node| node.state == NodeState::Lost);
        warnings.extend(lost.map(|node| format!("node {} was lost and has not rejoined", node.name)));
        Health { healthy: problems.is_empty(), problems, warnings }
    }

    /// Coordinators under earlier rules count nothing, so a subscriber that is behind the start shows too.
    fn check_topics(&self, problems: &mut Vec<String>, warnings: &mut Vec<String>) {
        for (topic, subscriber) in self.topics.iter().flat_map(|it| it.subscribers.iter().map(move |one| (it, one))) {
            let behind = topic.start.saturating_sub(subscriber.offset);
            let age_s = (subscriber.expired > 0).then(|| self.now_s.saturating_sub(subscriber.expired_ms / 1000));
            let list = match age_s {
                Some(..UNREAD_PROBLEM_S) => &mut *problems,
                Some(..UNREAD_WARNING_S) => &mut *warnings,
                _ if behind > 0 => &mut *warnings,
                _ => continue,
            };
            let (name, count) = (&topic.spec.name, out::thousands(subscriber.expired.max(behind)));
            let when = age_s.map(|age_s| format!(", the last {} ago", groups::span(age_s * 1000))).unwrap_or_default();
            list.push(format!("topic {name}: {count} messages expired unread by subscriber {}{when}", subscriber.name));
        }
    }

    fn check_nodes(&self, checks: &[NodeCheck]) -> Vec<String> {
        let pairs = checks.iter().flat_map(|check| self.live_nodes().map(move |node| (check, node)));
        pairs.filter_map(|(check, node)| Some(format!("node {} {}", node.name, check(self, node)?))).collect()
    }
}

/// Coordinators of an older release refuse, and have none.
async fn topics(cluster: &Cluster) -> CtlResult<Vec<TopicInfo>> {
    let attempt = "listing topics";
    cluster.client.topics(cluster.time_left()).await.or_else(|error| match error {
        TopicError::Call(CallError::Refused(_)) => Ok(Vec::new()),
        TopicError::Call(error) => Err(call_error(attempt, &error)),
        other => Err(CtlError::failed(attempt, other)),
    })
}

/// Asks only the nodes that report safe mode, so a healthy cluster's status needs no HTTP access.
async fn safe_gpus(cluster: &Cluster, nodes: &[NodeInfo]) -> BTreeMap<u64, Vec<SafeGpu>> {
    let patience = SAFE_MODE_PATIENCE.min(cluster.time_left() / 2);
    let reports = |node: &&NodeInfo| node.state == NodeState::Alive && node.load.conditions.gpus_in_safe_mode.is_some();
    let asked = nodes.iter().filter(reports).take(SAFE_MODE_NODES_MAX).map(|node| async move {
        let page = query::page(cluster, node.into(), "/metrics?detail=device", patience).await.ok()?;
        Some((node.incarnation, SafeGpu::of_node(&Metrics::parse(&page)).collect()))
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// A source that does not run leaves its set without messages, and a sink its destination. One that was stopped in order is meant to.
fn connector_problem(report: &ConnectorReport) -> Option<String> {
    let ConnectorReport { name, state, end, .. } = report;
    let effect = if report.is_source {
        format!("set {end} may lack its messages")
    } else {
        format!("topic {end} may not reach its destination")
    };
    let reason = report.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
    let is_stuck = ["retrying", "failed", "silent"].contains(&state.as_str());
    is_stuck.then(|| out::escape_controls(&format!("connector {name} is in the state {state}, so {effect}{reason}")))
}

/// Messages that a topic does not store are a problem once a sink or a named subscriber expects them.
fn unstored_finding(unstored: &Unstored, topics: &[TopicInfo], connectors: &[ConnectorReport]) -> Finding {
    let has_subscriber = topics.iter().any(|it| it.spec.name == unstored.topic && !it.subscribers.is_empty());
    let has_sink = connectors.iter().any(|it| !it.is_source && it.end == unstored.topic && warnings::is_running(it));
    Finding { is_problem: (has_subscriber || has_sink) && !unstored.may_be_meant, text: unstored.text.clone() }
}

/// How full the node's memory for actors is, with the remedy. `None` unless it is nearly full.
fn high_actor_memory(node: &NodeInfo) -> Option<String> {
    let (used, limit) = node.load.conditions.actor_memory?;
    let is_high = used.saturating_mul(100) >= limit.saturating_mul(ACTOR_MEMORY_HIGH_PERCENT);
    is_high.then(|| format!("{} of its {} for actors; {MORE_MEMORY}", HumanBytes(used), HumanBytes(limit)))
}

fn set_problem(set: &SetInfo) -> Option<String> {
    let (name, shards) = (&set.document.metadata.name, counted(set.pending, "pending shard")?);
    let cause = set.placement_problem.as_deref().unwrap_or("no node can take them");
    Some(format!("set {name} has {shards}: {}", cause.replace(char::is_control, " ")))
}

/// `1 shard`, `2 shards`, or nothing for none.
fn counted(count: u32, noun: &str) -> Option<String> {
    (count > 0).then(|| format!("{count} {noun}{}", if count == 1 { "" } else { "s" }))
}

#[cfg(test)]
mod tests {
    use ringfleet_proto::control::{ActorSet, Load};
    use serde_json::{from_value, json};

    use super::*;

    const NOW_S: u64 = 1_800_000_000;

    fn healthy() -> ClusterState {
        let status = json!({
            "cluster": "blue", "leader": "c1", "term": 1, "last_index": 9, "index": 9, "coordinators": 1,
            "nodes_alive": 2, "nodes_gone": 0, "sets": 1, "shards_pending": 0, "shards_resident": 8,
            "shards_releasing": 0, "shards_in_effect": 8, "shards_failed": 0, "lease_ms": 3000,
        });
        let node = |name: &str| {
            json!({
                "node": 1, "name": name, "incarnation": 3, "state": "alive", "data_addr": "", "http_addr": "",
                "devices": [], "devices_lost": [], "types": [], "shards": 4, "applied_index": 9, "lease_left_ms": 2500,
                "clock_offset_ms": 300, "clock_error_ms": 1, "quarantined": false, "load": Load::default(),
            })
        };
        let set = json!({
            "set": 4, "document": ActorSet::new("bank", "account"), "state": "active", "pending": 0, "resident": 8,
            "releasing": 0, "in_effect": 8, "workers_used": 2, "code_hash": 1, "layout_hash": 1,
        });
        let (status, nodes, sets) = from_value(json!([status, [node("n1"), node("n2")], [set]])).unwrap();
        ClusterState {
            status,
            nodes,
            sets,
            coordinators: Vec::new(),
            groups: Vec::new(),
            topics: Vec::new(),
            stores: Vec::new(),
            waiting: BTreeMap::new(),
            safe_gpus: BTreeMap::new(),
            connectors: Vec::new(),
            dropping: Vec::new(),
            unstored: Vec::new(),
            now_s: NOW_S,
        }
    }

    #[test]
    fn each_deeper_cause_is_named_before_the_symptoms() {
        type Fault = fn(&mut ClusterState);
        let faults: [(Fault, &str); 10] = [
            (|s| s.sets[0].pending = 2, "set bank has 2 pending shards"),
            (|s| s.nodes[0].load.shards_failed = 1, "node n1 could not load 1 shard"),
            (|s| s.nodes[1].load.conditions.shed_set = Some(4), "node n2 dropped messages of set bank"),
            (|s| s.nodes[1].load.conditions.workers_stalled = 3, "node n2 has 3 stalled workers"),
            (|s| s.nodes[0].devices_lost = vec![5], "node n1 has lost device 5"),
            (|s| s.nodes[0].load.conditions.devices_suspect = 1, "node n1 has 1 suspect device"),
            (|s| s.nodes[1].lease_left_ms = 900, "node n2 is not renewing"),
            (|s| s.nodes[1].quarantined = true, "node n2 is quarantined: its clock is +300 ms off"),
            (|s| s.nodes[1].load.conditions.certificate_expiry_s = Some(NOW_S - 1), "node n2 has an expired"),
            (
                |s| s.nodes.iter_mut().for_each(|node| node.load.conditions.recovery_missing_bytes = Some(3 << 20)),
                "a recovery lacks about 6.00 MiB of memory",
            ),
        ];
        let mut state = healthy();
        assert_eq!(state.health().to_string(), "healthy");
        for (count, (fault, cause)) in (1..).zip(faults) {
            fault(&mut state);
            let health = state.health();
            assert!(health.to_string().starts_with(&format!("unhealthy: {cause}")), "{health}");
            assert_eq!((health.healthy, health.problems.len()), (false, count));
        }
    }

    #[test]
    fn a_node_whose_actors_near_their_limit_gets_a_warning_before_it_refuses_any() {
        let mut state = healthy();
        state.nodes[0].load.conditions.actor_memory = Some((79, 100));
        state.nodes[1].load.conditions.actor_memory = Some((80, 100));
        let Health { healthy, warnings, .. } = state.health();
        assert!(
            healthy && warnings.len() == 1 && warnings[0].starts_with("node n2 uses 80 B of its 100 B"),
            "{warnings:?}"
        );
        state.nodes[1].load.conditions.full_set = Some(4);
        let Health { problems, warnings, .. } = state.health();
        assert!(warnings.is_empty() && problems[0].contains("(shard_full): it uses 80 B of its 100 B"), "{problems:?}");
    }

    #[test]
    fn backpressure_is_a_warning_unless_a_stalled_subscriber_causes_it() {
        let mut state = healthy();
        state.waiting.insert(4, "clients wait".to_owned());
        state.nodes[0].load.conditions.waiting_set = Some(4);
        assert!(state.health().healthy && state.health().warnings == ["set bank: clients wait"]);
        state.nodes[0].load.conditions.stalled_topic = Some(7);
        assert_eq!(state.health().to_string(), "unhealthy: set bank: clients wait");
    }

    #[test]
    fn safe_mode_is_a_warning_with_its_reason_if_the_node_gives_it() {
        let mut state = healthy();
        state.nodes[0].load.conditions.gpus_in_safe_mode = Some(1);
        assert_eq!(state.health().warnings, ["node n1 has 1 GPU in safe mode: its log says why"]);
        let page = r#"ringfleet_gpu_safe_mode_info{cause="kernel_fault",device="gpu-1",why="a\nb \"c\""} 1"#;
        state.safe_gpus.insert(3, SafeGpu::of_node(&Metrics::parse(page)).collect());
        let health = state.health();
        assert_eq!(health.warnings, ["node n1 has 1 GPU in safe mode: gpu-1 after a kernel fault: a b \"c\""]);
        assert!(health.healthy);
    }

    #[test]
    fn messages_that_expired_unread_are_a_problem_and_then_a_warning_also_after_their_subscriber_has_gone_on() {
        let (mut state, mut topic) = (healthy(), TopicInfo::default());
        (topic.spec.name, topic.start) = ("alerts".into(), 1200);
        let sink = json!({ "name": "sink", "offset": 1300, "epoch": 1, "expired": 1100, "expired_ms": NOW_S * 1000 });
        topic.subscribers = from_value(json!([sink, { "name": "quick", "offset": 1200, "epoch": 1 }])).unwrap();
        state.topics = vec![topic];
        let expected = "unhealthy: topic alerts: 1,100 messages expired unread by subscriber sink, the last 0.0 s ago";
        assert_eq!(state.health().to_string(), expected);
        let mut after = |seconds, offset| {
            (state.now_s, state.topics[0].subscribers[0].offset) = (NOW_S + seconds, offset);
            (state.health().problems.len(), state.health().warnings.len())
        };
        let seen = [after(UNREAD_PROBLEM_S, 1300), after(UNREAD_WARNING_S, 1300), after(UNREAD_WARNING_S, 100)];
        assert_eq!(seen, [(0, 1), (0, 0), (0, 1)]);
    }

    #[test]
    fn warnings_leave_the_cluster_healthy() {
        let mut state = healthy();
        (state.nodes[1].state, state.nodes[1].lease_left_ms) = (NodeState::Lost, 0);
        let conditions = &mut state.nodes[0].load.conditions;
        (conditions.queue_bytes, conditions.queue_budget_bytes) = (3 << 20, 4 << 20);
        conditions.certificate_expiry_s = Some(NOW_S + 7000);
        conditions.held_after_losses = Some(3);
        let health = state.health();
        let expected = [
            "node n1 was lost 3 times in a row, and gets no shards until it is stable or `ringfleet uncordon n1`",
            "node n1 uses 75% of its queue memory",
            "node n1 has a certificate that expires within 2 h",
            "node n2 was lost and has not rejoined",
        ];
        assert!(health.healthy && health.warnings == expected, "{health:?}");
    }
}
