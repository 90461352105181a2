//! Migrations go in batches, and leave a busy node time for its other work.

use std::collections::BTreeSet;

use ringfleet_control::limits::MIGRATION_BATCH_MAX;
use ringfleet_control::migration::MigrationEvent;
use ringfleet_proto::now::NS_PER_MS;

use super::net::{Faults, Net, STEP_NS};
use super::scenarios::{load, seeds};
use crate::limits::{COMMIT_DELAY_MS, COOLDOWN_MS_MAX, MIGRATION_STALL_MS};

const MOVES: usize = 2 * MIGRATION_BATCH_MAX;

impl Net {
    /// A network at rest, with all shards on its first node.
    fn gathered(seed: u64) -> Self {
        let mut net = Self::with_migrations(seed, Faults::NONE);
        load(&mut net, 200, 30);
        (0..net.view.shards.len()).for_each(|at| net.migrate(at, 0));
        net.assert_lossless(seed);
        (0..COOLDOWN_MS_MAX * NS_PER_MS / STEP_NS).for_each(|_| net.step());
        (net.migrations.reports, net.migrations.committed) = (Vec::new(), 0);
        net
    }

    /// A step with so much load, in which nodes get the reports of one instant as one view.
    fn step_in_records(&mut self, percent: u64) {
        for node in &mut self.nodes {
            node.views.drain(..node.views.len().saturating_sub(1));
        }
        load(self, 1, percent);
    }

    fn records_with(&self, is_counted: impl Fn(&MigrationEvent) -> bool) -> usize {
        let counted = self.migrations.reports.iter().filter(|(_, event)| is_counted(event));
        BTreeSet::from_iter(counted.map(|(at_ns, _)| at_ns)).len()
    }

    fn is_paused(&self, at: usize) -> bool {
        self.nodes[0].proto.migrations.controls(self.view.shards[at].shard_id())
    }
}

#[test]
fn shards_pause_a_batch_at_a_time_and_share_their_log_records() {
    for seed in seeds(3) {
        let mut net = Net::gathered(seed);
        // The devices finish their captures at different times.
        net.nodes[0].devices.iter_mut().zip([20, 40]).for_each(|(device, pieces)| device.pieces_per_capture = pieces);
        (0..MOVES).for_each(|at| net.migrate(at, 1));
        while !(0..MOVES).any(|at| net.is_paused(at)) {
            net.step_in_records(0);
        }
        assert_eq!((0..MOVES).filter(|&at| net.is_paused(at)).count(), MIGRATION_BATCH_MAX, "seed {seed}");
        while !net.view.migrations.is_empty() {
            net.step_in_records(0);
        }
        let commits = net.records_with(|event| matches!(event, MigrationEvent::Loaded { .. }));
        assert_eq!((net.migrations.committed, commits), (MOVES as u64, 2), "seed {seed}");
        assert!(net.records_with(|_| true) <= MOVES, "seed {seed}: {:?}", net.migrations);
        net.assert_lossless(seed);
    }
}

#[test]
fn shards_that_are_stuck_hold_up_neither_their_batch_nor_the_next() {
    let mut net = Net::gathered(1);
    let on = |device| Vec::from_iter((0..net.view.shards.len()).filter(|&at| net.view.shards[at].device == device));
    let (stuck, free) = (on(0)[0], on(1));
    assert!(free.len() >= MIGRATION_BATCH_MAX);
    net.nodes[0].devices[0].pieces_per_capture = 1000;
    [stuck].iter().chain(&free).for_each(|&at| net.migrate(at, 1));
    while net.nodes[1].devices.iter().all(|device| device.pieces_taken.values().all(|&pieces| pieces < 5)) {
        net.step_in_records(0);
    }
    net.nodes[0].devices[0].hangs_until_ns = net.now_ns + MIGRATION_STALL_MS * NS_PER_MS / 2;
    (0..10 * COMMIT_DELAY_MS * NS_PER_MS / STEP_NS).for_each(|_| net.step_in_records(0));
    assert_eq!((net.migrations.committed, net.is_paused(stuck)), (free.len() as u64, true));
    net.assert_lossless(1);
}

/// How many messages are handled while one shard after another leaves a busy node.
fn handled_during_moves(is_stopping: bool) -> u64 {
    let mut net = Net::gathered(1);
    if is_stopping {
        net.nodes[0].proto.hurry_migrations();
    }
    let before = net.checker.handled;
    for at in 0..4 {
        net.migrate(at, 1);
        while !net.view.migrations.is_empty() {
            // So many that a rest outlasts the start of the next move.
            (0..24).for_each(|tell| _ = net.tell(tell % 2, 0, false));
            net.step_in_records(100);
        }
    }
    let handled = net.checker.handled - before;
    net.assert_lossless(1);
    handled
}

#[test]
fn a_busy_node_cools_down_between_migrations_unless_it_is_stopping() {
    let [paced, hurried] = [false, true].map(handled_during_moves);
    assert!(paced > hurried * 5 / 4, "{paced} and {hurried}");
}
