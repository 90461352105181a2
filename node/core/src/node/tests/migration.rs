//! Live migration in the test network: a minimal coordinator for it, and the scenarios.

use std::collections::BTreeSet;

use ringfleet_abi::ShardId;
use ringfleet_control::migration::{Location, MigrationEvent, MigrationPhase, MigrationReport, MigrationView};
use ringfleet_control::view::{ShardState, ShardView};
use ringfleet_proto::now::NS_PER_MS;
use ringfleet_proto::wire::PROTOCOL_MAX;
use ringfleet_proto::wire::transfer::PIECES_SINCE;

use super::net::{End, Faults, Net, STEP_NS, Shape};
use super::scenarios::{load, seeds};
use crate::limits::{HOLD_BACKOFF_MS_MAX, MIGRATION_STALL_MS};

/// The coordinator's memory of migrations.
#[derive(Debug, Default)]
pub struct Migrations {
    /// Whether nodes connect with a version that can migrate.
    pub enabled: bool,
    pub version: u16,
    /// Ends that have reported: the migration, and whether it is the source.
    done: BTreeSet<(u64, bool)>,
    pub committed: u64,
    pub aborted: u64,
    pub failures: Vec<String>,
    /// When each report came. An agent sends those of one instant in one request, which takes one log record.
    pub reports: Vec<(u64, MigrationEvent)>,
}

impl Net {
    pub fn with_migrations(seed: u64, faults: Faults) -> Self {
        let mut net = Self::new(seed, Shape { devices: 2, ..Shape::SMALL }, faults);
        (net.migrations.enabled, net.migrations.version) = (true, PROTOCOL_MAX);
        net.nodes
            .iter_mut()
            .flat_map(|node| &mut node.devices)
            .for_each(|device| device.fixed_receivers = seed % 3 != 2);
        net
    }

    pub fn migrate(&mut self, at: usize, node: usize) {
        let ShardView { set, index, state, epoch, node: from, incarnation, device, worker, .. } = self.view.shards[at];
        let source = Location { node: from, incarnation, device, worker };
        let (device, worker) = (self.rng.below(2) as u16, self.rng.below(2) as u16);
        let target = Location { node: node as u32 + 1, incarnation: self.nodes[node].incarnation, device, worker };
        let id = self.view.index + 1;
        let is_moving = self.view.migrations.iter().any(|other| (other.set, other.index) == (set, index));
        if state == ShardState::Resident && !is_moving && self.is_up(target, id) {
            let phase = MigrationPhase::Preparing;
            self.view.migrations.push(MigrationView { id, set, index, epoch, phase, source, target });
            self.view.index = id;
            self.spread_view();
        }
    }

    /// Whether a device has been up since before this view index.
    fn is_up(&self, at: Location, since: u64) -> bool {
        let member = self.view.members.iter().find(|member| member.incarnation == at.incarnation);
        let device = member.map(|member| member.devices[usize::from(at.device)]);
        device.is_some_and(|device| device.up && device.since_index < since)
    }

    fn shard_mut(&mut self, shard: ShardId) -> Option<&mut ShardView> {
        self.view.shards.iter_mut().find(|view| view.shard_id() == shard)
    }

    pub fn migration_reported(&mut self, MigrationReport { id, event }: MigrationReport) {
        let Some(at) = self.view.migrations.iter().position(|migration| migration.id == id) else { return };
        let migration = self.view.migrations[at];
        self.migrations.reports.push((self.now_ns, event.clone()));
        self.view.index += 1;
        match (event, migration.phase) {
            (MigrationEvent::Prepared, MigrationPhase::Preparing) => {
                self.view.migrations[at].phase = MigrationPhase::Transferring;
            }
            (MigrationEvent::Loaded { .. }, MigrationPhase::Transferring) => {
                self.view.migrations[at].phase = MigrationPhase::Committed;
                self.migrations.committed += 1;
                let (Location { node, incarnation, device, worker }, since_index) = (migration.target, self.view.index);
                let shard = self.shard_mut(migration.shard_id()).expect("it is resident");
                let (epoch, moves) = (shard.epoch + 1, shard.moves + 1);
                *shard = ShardView { node, incarnation, device, worker, epoch, moves, since_index, ..*shard };
            }
            (MigrationEvent::Failed { reason, .. }, phase) if !phase.is_decided() => {
                self.view.migrations[at].phase = MigrationPhase::Aborted;
                self.migrations.aborted += 1;
                self.migrations.failures.push(reason);
            }
            (MigrationEvent::SourceDone { .. }, _) => _ = self.migrations.done.insert((id, true)),
            (MigrationEvent::TargetDone { .. }, _) => _ = self.migrations.done.insert((id, false)),
            _ => {}
        }
        self.spread_view();
    }

    /// Aborts migrations that lost an end or their shard, and drops finished ones.
    pub fn tidy_migrations(&mut self) {
        for mut migration in std::mem::take(&mut self.view.migrations) {
            let id = migration.id;
            let ends = [(self.is_up(migration.source, id), true), (self.is_up(migration.target, id), false)];
            let stays = self.shard_mut(migration.shard_id()).is_some_and(|shard| shard.state == ShardState::Resident);
            if !(migration.phase.is_decided() || stays && ends.iter().all(|(up, _)| *up)) {
                migration.phase = MigrationPhase::Aborted;
            }
            if ends.iter().any(|&(up, end)| up && !self.migrations.done.contains(&(id, end))) {
                self.view.migrations.push(migration);
            }
        }
    }

    /// Runs traffic while random shards migrate and, now and then, the coordinator aborts one in whatever step it is.
    pub fn churn(&mut self, steps: u64, abort_percent: u64) {
        for _ in 0..steps / 20 {
            let (shard, node) = (self.rng.below(self.view.shards.len() as u64), self.rng.below(3));
            self.migrate(shard as usize, node as usize);
            if !self.view.migrations.is_empty() && self.rng.percent(abort_percent) {
                let id = self.view.migrations[self.rng.below(self.view.migrations.len() as u64) as usize].id;
                let event = MigrationEvent::Failed { reason: "timeout".into(), no_room: false };
                self.migration_reported(MigrationReport { id, event });
            }
            load(self, 20, 30);
        }
    }

    pub fn assert_settles(&mut self, seed: u64) {
        self.settle();
        (0..500).for_each(|_| self.step());
        let nodes = || self.nodes.iter().filter(|node| node.alive).map(|node| &node.proto);
        let copies: usize = nodes().map(|node| node.resident_shards()).sum();
        assert_eq!(copies, self.view.shards.len(), "seed {seed}: one copy of each shard");
        assert!(nodes().all(|node| node.migrations.is_empty()), "seed {seed}");
    }

    pub fn assert_lossless(&mut self, seed: u64) {
        self.assert_settles(seed);
        self.assert_conserved();
        let dead: u64 = self.nodes.iter().flat_map(|node| &node.devices).map(|device| device.dead).sum();
        let broken = self.sum(|ledger| ledger.channels_lost + ledger.dead_total());
        assert_eq!((self.lost(), self.checker.gaps, dead, broken), (0, 0, 0, 0), "seed {seed}");
        assert_eq!(self.checker.lineages.len(), self.view.shards.len(), "seed {seed}: a shard started empty");
        assert!(self.nodes.iter().all(|node| node.proto.outbound.stats().impossible_answers == 0), "seed {seed}");
    }
}

#[test]
fn migrations_under_load_lose_nothing_and_answer_every_ask() {
    for seed in seeds(3) {
        let mut net = Net::with_migrations(seed, Faults::NONE);
        net.churn(3_000, 0);
        net.assert_lossless(seed);
        assert!(net.migrations.committed > 50 && net.migrations.aborted == 0, "seed {seed}: {:?}", net.migrations);
        assert!(net.clients.iter().all(|client| client.replies == client.asks), "seed {seed}");
    }
}

#[test]
fn all_shards_migrate_at_once_while_they_send_to_each_other() {
    for seed in seeds(6) {
        let mut net = Net::with_migrations(seed, Faults::NONE);
        load(&mut net, 500, 50);
        for node in [0, 0, 1] {
            (0..200).for_each(|_| _ = net.tell(0, 30, false));
            (0..net.view.shards.len()).for_each(|at| net.migrate(at, node));
            load(&mut net, 200, 50);
            net.assert_lossless(seed);
        }
        assert_eq!(net.migrations.committed, 48, "seed {seed}");
        // Opening a direct route backs off after it timed out under load.
        let deadline_ns = net.now_ns + HOLD_BACKOFF_MS_MAX * NS_PER_MS;
        while net.nodes[1].proto.shards_detoured() > 0 && net.now_ns < deadline_ns {
            net.step();
        }
        assert_eq!(net.nodes[1].proto.shards_detoured(), 0, "seed {seed}");
    }
}

#[test]
fn aborts_broken_links_and_full_devices_lose_nothing() {
    for seed in seeds(4) {
        let mut net = Net::with_migrations(seed, Faults { cut_once_in: 40, refuse_percent: 1, ..Faults::NONE });
        net.nodes.iter_mut().flat_map(|node| &mut node.devices).for_each(|device| device.no_room_percent = 10);
        net.churn(5_000, 30);
        net.assert_lossless(seed);
        assert!(net.migrations.committed > 5 && net.migrations.aborted > 5, "seed {seed}: {:?}", net.migrations);
    }
}

#[test]
fn order_and_conservation_hold_when_devices_are_lost_and_shards_released_during_migrations() {
    for seed in seeds(4) {
        let faults = Faults { cut_once_in: 200, lose_once_in: 2_000, ..Faults::NONE };
        let mut net = Net::with_migrations(seed, faults);
        net.churn(8_000, 10);
        net.assert_settles(seed);
        net.churn(400, 10);
        net.delete_set(2);
        net.churn(400, 10);
        net.assert_settles(seed);
        net.assert_conserved();
    }
}

#[test]
fn a_node_that_dies_during_migrations_leaves_every_shard_running() {
    for seed in seeds(4) {
        let mut net = Net::with_migrations(seed, Faults::NONE);
        net.churn(1_000, 0);
        net.kill_and_await_lease(1);
        net.churn(1_000, 0);
        net.assert_settles(seed);
    }
}

#[test]
fn a_source_that_cannot_reach_its_target_gives_up_and_resumes() {
    let mut net = Net::with_migrations(1, Faults::NONE);
    load(&mut net, 500, 30);
    net.settle();
    let (shard, source) = (net.view.shards[0].shard_id(), net.view.shards[0].node as usize - 1);
    net.migrate(0, (source + 1) % 3);
    while !net.nodes[source].proto.migrations.controls(shard) {
        net.step();
    }
    for _ in 0..(MIGRATION_STALL_MS + 100) * NS_PER_MS / STEP_NS {
        net.wires_of(End::Node(source)).into_iter().for_each(|wire| net.cut_between_nodes(wire));
        net.step();
    }
    assert_eq!(net.migrations.failures, ["no progress for 10 s: the target did not acknowledge the image"]);
    load(&mut net, 500, 30);
    net.assert_lossless(1);
}

#[test]
fn the_time_that_a_captured_shard_waits_for_its_receivers_counts_for_its_timers() {
    const CUT_MS: u64 = 300;
    let aged_ms = |seed| {
        let mut net = Net::with_migrations(seed, Faults::NONE);
        net.nodes.iter_mut().for_each(|node| node.proto.set_image_ageing(super::device::Device::age_image));
        load(&mut net, 300, 30);
        let (shard, source) = (net.view.shards[1].shard_id(), net.view.shards[1].node as usize - 1);
        let target = (source + 1) % 3;
        net.migrate(1, target);
        while !net.nodes[source].devices.iter().any(|device| device.is_closed(shard)) {
            load(&mut net, 1, 100);
        }
        let captured_ns = net.now_ns;
        for _ in 0..CUT_MS * NS_PER_MS / STEP_NS {
            net.wires_of(End::Node(source)).into_iter().for_each(|wire| net.cut_between_nodes(wire));
            net.step();
        }
        loop {
            net.step();
            if let Some(&aged_ms) = net.nodes[target].devices.iter().find_map(|it| it.aged_ms.get(&shard.pack())) {
                assert!(aged_ms <= (net.now_ns - captured_ns) / NS_PER_MS + 1, "seed {seed}: its timers are early");
                return aged_ms;
            }
            assert!(net.now_ns < captured_ns + MIGRATION_STALL_MS * NS_PER_MS, "seed {seed}: it does not arrive");
        }
    };
    // Not every shard has a message in flight when it is captured.
    assert!((1..=30).any(|seed| aged_ms(seed) >= CUT_MS - 10));
}

/// Moves a shard whose capture takes 300 pieces. Returns the most that the target had loaded while the source still captured.
fn pieces_loaded_during_the_capture(version: u16) -> u64 {
    let mut net = Net::with_migrations(1, Faults::NONE);
    net.migrations.version = version;
    net.nodes.iter_mut().flat_map(|node| &mut node.devices).for_each(|device| device.pieces_per_capture = 300);
    load(&mut net, 500, 30);
    net.settle();
    let (source, mut most) = (net.view.shards[0].node as usize - 1, 0);
    net.migrate(0, (source + 1) % 3);
    while net.migrations.committed == 0 {
        net.step();
        let devices = || net.nodes.iter().flat_map(|node| &node.devices);
        if devices().any(|device| !device.pieces_given.is_empty()) {
            most = devices().flat_map(|device| device.pieces_taken.values().copied()).fold(most, u64::max);
        }
    }
    net.assert_lossless(1);
    most
}

#[test]
fn the_target_loads_while_the_source_captures_unless_it_is_too_old_for_pieces() {
    assert!(pieces_loaded_during_the_capture(PIECES_SINCE) > 100);
    assert_eq!(pieces_loaded_during_the_capture(PIECES_SINCE - 1), 0);
}
