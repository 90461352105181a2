//! A test cluster with a leader and nodes that can migrate.

use super::helpers::{Cluster, TYPES, both_types, document, join_body};
use crate::placement::{Balancer, PlacementCommand};
use crate::{CommandBody, Outcome, Rules};
use ringfleet_abi::SetId;
use ringfleet_control::{
    CordonMode, Destination, DeviceReport, Manifest, MigrationEvent, MigrationPhase, MigrationReport, MigrationView,
    NodeProfile,
};

pub const SECOND_NS: u64 = 1_000_000_000;
/// What a GPU reserves for a hashed shard of the test types: 524,290 records of 32 bytes, a head, and 4 MiB of keys.
pub const SHARD_BYTES: u64 = (20 << 20) + 96;
pub const LOADED: MigrationEvent = MigrationEvent::Loaded { bytes: 4096, actors: 100 };
pub const SOURCE_DONE: MigrationEvent = MigrationEvent::SourceDone { capture_us: 1, transfer_us: 2, pause_us: 20 };
pub const TARGET_DONE: MigrationEvent = MigrationEvent::TargetDone { restore_us: 3, commit_us: 4, activate_us: 5 };

pub struct Fleet {
    pub cluster: Cluster,
    pub leader: Balancer,
    pub now_ns: u64,
    /// The most migrations that ran at once.
    pub peak: usize,
}

impl Fleet {
    /// Nodes `n1`, `n2`, ... with these devices.
    pub fn of(nodes: impl IntoIterator<Item = Vec<DeviceReport>>) -> Self {
        let mut fleet = Self { cluster: Cluster::new(), leader: Balancer::default(), now_ns: 0, peak: 0 };
        fleet.cluster.plain(CommandBody::SetRules { rules: Rules::V2 });
        (1..).zip(nodes).for_each(|(node, devices)| fleet.join(node, devices));
        fleet
    }

    pub fn upgraded(mut self) -> Self {
        self.cluster.plain(CommandBody::SetRules { rules: Rules::V3 });
        self
    }

    pub fn join(&mut self, node: u32, reports: Vec<DeviceReport>) {
        let mut body = join_body(&format!("n{node}"), self.cluster.index.into(), &[], both_types());
        if let CommandBody::Join { devices, .. } = &mut body {
            *devices = reports;
        }
        self.cluster.plain(body);
        self.report_profile(node);
        self.cluster.end_gathering();
    }

    pub fn report_profile(&mut self, node: u32) {
        let profile = NodeProfile {
            can_migrate: true,
            large_clusters: true,
            actors_per_shard: 1 << 18,
            ..NodeProfile::default()
        };
        self.run(PlacementCommand::Profile { incarnation: self.incarnation(node), profile });
    }

    pub fn incarnation(&self, node: u32) -> u64 {
        self.cluster.state.placement().members()[node].incarnation
    }

    pub fn lose(&mut self, node: u32) {
        self.cluster.lose(self.incarnation(node));
    }

    pub fn run(&mut self, command: PlacementCommand) -> Outcome {
        self.cluster.plain(CommandBody::Placement(command))
    }

    /// `placement` is the inside of the manifest's map.
    pub fn apply(&mut self, name: &str, shards: u16, placement: &str) -> Outcome {
        let mut manifest: Manifest = document(name, TYPES[0], shards).with_policy(Default::default());
        manifest.spec.placement = serde_yaml_ng::from_str(&format!("{{{placement}}}")).unwrap();
        let (document, policy) = manifest.split();
        self.cluster.plain(CommandBody::ApplySetWithPolicy { document, policy })
    }

    pub fn move_shard(&mut self, set: &str, index: u16, node: u32) -> Outcome {
        let to = Destination { node: format!("n{node}"), device: None, worker: None };
        self.run(PlacementCommand::MoveShard { set: set.into(), index, to })
    }

    pub fn cordon(&mut self, node: u32, mode: Option<CordonMode>) -> Outcome {
        self.run(PlacementCommand::Cordon { node: format!("n{node}"), device: None, mode })
    }

    pub fn report(&mut self, node: u32, id: u64, event: MigrationEvent) {
        self.run(PlacementCommand::Reported {
            incarnation: self.incarnation(node),
            reports: vec![MigrationReport { id, event }],
        });
    }

    /// The ends finish the migration's current phase.
    pub fn advance(&mut self, view: MigrationView) {
        let event = match view.phase {
            MigrationPhase::Preparing => MigrationEvent::Prepared,
            MigrationPhase::Transferring => LOADED,
            MigrationPhase::Committed | MigrationPhase::Aborted => {
                self.report(view.source.node, view.id, SOURCE_DONE);
                TARGET_DONE
            }
        };
        self.report(view.target.node, view.id, event);
    }

    /// Lets the leader propose once; whether it did.
    pub fn lead(&mut self) -> bool {
        self.leader.next(&self.cluster.state, self.now_ns).map(|command| self.run(command)).is_some()
    }

    /// Runs leader and nodes to a standstill, and again `seconds` later. Returns how many migrations finished.
    pub fn settle(&mut self, seconds: u64) -> u64 {
        let before = self.cluster.state.finished_migrations().0;
        for wait in [0, seconds] {
            self.now_ns += wait * SECOND_NS;
            for step in 0.. {
                assert!(step < 2000, "the cluster does not settle: {:?}", self.cluster.log.last());
                let led = self.lead();
                let views = self.cluster.state.migration_views();
                self.peak = self.peak.max(views.len());
                match views.get(step % views.len().max(1)) {
                    Some(&view) => self.advance(view),
                    None if led => {}
                    None => break,
                }
            }
        }
        self.cluster.state.finished_migrations().0 - before
    }

    pub fn set(&self, name: &str) -> SetId {
        SetId(self.cluster.state.set_named(name).unwrap().set)
    }

    /// Shards of the set on each node.
    pub fn spread(&self, name: &str) -> Vec<usize> {
        let on = |node| {
            self.cluster
                .state
                .placement()
                .shards()
                .resident(self.set(name))
                .filter(|(_, owner)| owner.node == node)
                .count()
        };
        self.cluster.state.members().map(|member| on(member.node)).collect()
    }

    /// Whether no shard has started empty a second time.
    pub fn kept_state(&self) -> bool {
        self.cluster.state.shards().all(|(_, shard)| shard.owner.is_some() && shard.epoch == u64::from(shard.moves) + 1)
    }

    pub fn problem(&self, name: &str) -> String {
        let leases = crate::LeaseTable::elected(3000, 0, std::iter::empty());
        let detail = self.cluster.state.set_detail(name, &crate::query::Liveness { leases: &leases, now_ns: 0 });
        detail.unwrap().info.placement_problem.unwrap_or_default()
    }
}
