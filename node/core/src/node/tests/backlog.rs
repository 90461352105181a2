//! Moves, checkpoints and deletions beside a slow set whose backlog takes far longer than they may.

use ringfleet_abi::{ActorId, Epoch, SetId, ShardId, ShardIndex};
use ringfleet_control::Durability;
use ringfleet_proto::now::NS_PER_MS;
use ringfleet_proto::wire::PROTOCOL_MAX;
use ringfleet_proto::wire::transfer::UNREAD_SINCE;

use super::device::Device;
use super::durability::HOPS;
use super::net::{Faults, Net, STEP_NS, Shape, shard_of};
use super::scenarios::{load, seeds};

const FAST: SetId = SetId(1);
const SLOW: SetId = SetId(2);
/// Messages that take a worker 50 s.
const BACKLOG: u64 = 250;
const COST_NS: u64 = 200 * NS_PER_MS;

/// An actor of the set's first shard.
fn actor(set: SetId) -> ActorId {
    let actors = (0..64).map(|key| ActorId::new(set, key));
    actors
        .into_iter()
        .find(|&actor| shard_of(actor) == ShardId::new(set, ShardIndex(0)))
        .expect("64 keys fill 8 shards")
}

fn place_of(set: SetId) -> usize {
    usize::from(set.0 - 1) * usize::from(super::net::SHARDS)
}

impl Net {
    /// The first shard of the fast set is on the first worker of node 0, and that of the slow set on the first of `slow_node`.
    fn with_slow_shard(seed: u64, slow_node: usize) -> Self {
        let mut net = Self::new(seed, Shape { devices: 2, slots: 128, pending: 256, ..Shape::SMALL }, Faults::NONE);
        for (set, node) in [(FAST, 0), (SLOW, slow_node)] {
            let shard = &mut net.view.shards[place_of(set)];
            (shard.node, shard.incarnation, shard.device, shard.worker) = (node as u32 + 1, node as u64 + 1, 0, 0);
        }
        net.nodes.iter_mut().for_each(|node| node.views.clear());
        net.clients.iter_mut().for_each(|client| client.views.clear());
        (net.migrations.enabled, net.migrations.version) = (true, PROTOCOL_MAX);
        net.nodes.iter_mut().for_each(|node| node.proto.set_shadows(true));
        net.spread_view();
        net
    }

    fn all_devices(&mut self) -> impl Iterator<Item = &mut Device> {
        self.nodes.iter_mut().flat_map(|node| &mut node.devices)
    }

    fn set_cost(&mut self, cost_ns: Option<u64>) {
        self.all_devices().for_each(|device| device.slow = cost_ns.map(|cost_ns| (SLOW, cost_ns)));
    }

    fn run_for(&mut self, ms: u64) {
        (0..ms * NS_PER_MS / STEP_NS).for_each(|_| self.step());
    }

    /// Client 0 sends the backlog, and client 1 a message for the fast set behind it.
    fn backlog_of_a_client(&mut self, hops: u32) {
        self.run_for(100);
        self.set_cost(Some(COST_NS));
        (0..BACKLOG).for_each(|_| assert!(self.tell_to(0, actor(SLOW), hops, false)));
        self.run_for(20);
        assert!(self.tell_to(1, actor(FAST), hops, true));
        self.run_for(20);
    }

    /// An actor on the first device of node 0 sends it.
    fn backlog_of_an_actor(&mut self, sender: SetId) {
        self.run_for(100);
        self.set_cost(Some(COST_NS));
        let wall_ms = self.now().wall_ms;
        (0..BACKLOG).for_each(|_| self.nodes[0].devices[0].tell(actor(sender), Epoch(1), actor(SLOW), 0, wall_ms));
        self.run_for(20);
    }

    /// Migrates a set's first shard to the first worker of a node, or to its second if it is there. Returns whether that was committed.
    fn move_first_shard(&mut self, set: SetId, node: usize) -> bool {
        self.migrate(place_of(set), node);
        let migration = &mut self.view.migrations[0];
        (migration.target.device, migration.target.worker) =
            (0, (migration.source.node == migration.target.node).into());
        self.nodes.iter_mut().for_each(|node| node.views.clear());
        self.spread_view();
        self.run_until(|net| net.view.migrations.is_empty() || net.migrations.aborted > 0);
        assert!(self.checker.handled < BACKLOG / 2, "most of the backlog still waits");
        self.migrations.aborted == 0
    }

    fn assert_nothing_lost(&mut self, messages: u64) {
        self.set_cost(None);
        self.assert_settles(0);
        self.assert_conserved();
        assert_eq!((self.lost(), self.checker.gaps, self.checker.handled), (0, 0, messages));
    }
}

#[test]
fn a_shard_migrates_past_an_ingress_backlog_and_carries_its_unread_messages() {
    for (set, node) in [(FAST, 1), (SLOW, 1), (SLOW, 0)] {
        let mut net = Net::with_slow_shard(1, 0);
        net.backlog_of_a_client(0);
        net.clients[0].is_away = true;
        assert!(net.move_first_shard(set, node), "{:?}", net.migrations);
        net.set_cost(None);
        net.run_until(|net| net.checker.handled == BACKLOG + 1);
        net.clients[0].is_away = false;
        net.assert_nothing_lost(BACKLOG + 1);
        assert_eq!(net.clients[1].replies, 1);
    }
}

#[test]
fn a_migration_stalls_if_the_device_does_not_return_its_backlog() {
    let mut net = Net::with_slow_shard(1, 0);
    net.all_devices().for_each(|device| device.keeps_backlog = true);
    net.backlog_of_a_client(0);
    assert!(!net.move_first_shard(SLOW, 1));
    assert_eq!(net.migrations.failures, ["no progress for 10 s: the source's device did not drain its queues"]);
    net.assert_nothing_lost(BACKLOG + 1);
}

#[test]
fn unread_messages_go_back_to_their_client_if_the_target_is_older() {
    let mut net = Net::with_slow_shard(1, 0);
    net.migrations.version = UNREAD_SINCE - 1;
    net.backlog_of_a_client(0);
    net.clients[0].is_away = true;
    assert!(net.move_first_shard(SLOW, 1), "{:?}", net.migrations);
    assert_eq!(net.nodes[1].proto.ledger().client_in, 0, "nothing came with the shard");
    net.clients[0].is_away = false;
    net.assert_nothing_lost(BACKLOG + 1);
}

#[test]
fn a_shard_moves_past_a_backlog_in_the_rings_whoever_sent_it() {
    for (sender, moved) in [(FAST, FAST), (FAST, SLOW), (SLOW, FAST), (SLOW, SLOW)] {
        let mut net = Net::with_slow_shard(2, 0);
        net.backlog_of_an_actor(sender);
        assert!(net.move_first_shard(moved, 1), "{:?}", net.migrations);
        assert!(net.nodes[0].devices[0].returned > 0);
        net.assert_nothing_lost(BACKLOG);
    }
}

#[test]
fn a_migrating_shard_recalls_its_messages_from_a_slow_receiver_on_another_node() {
    for node in [1, 2] {
        let mut net = Net::with_slow_shard(3, 1);
        net.backlog_of_an_actor(FAST);
        assert!(net.move_first_shard(FAST, node), "{:?}", net.migrations);
        net.assert_nothing_lost(BACKLOG);
    }
}

#[test]
fn a_checkpoint_completes_despite_a_backlog_and_a_rollback_handles_that_backlog_once() {
    for no_room_percent in [0, 100] {
        let mut net = Net::with_slow_shard(4, 0).with_group(&[FAST.0, SLOW.0], Durability::Journal);
        net.deny_shadows(no_room_percent);
        net.backlog_of_a_client(HOPS);
        for checkpoints in [2, 3] {
            net.begin_cut();
            net.run_until(|net| net.groups.checkpoints == checkpoints || !net.groups.failures.is_empty());
            net.run_for(500);
        }
        assert_eq!(net.groups.failures, [""; 0]);
        assert!(net.clients[0].handled < BACKLOG / 2 && net.clients[1].replies == 1);
        net.order_rollback();
        net.set_cost(None);
        net.assert_exactly_once(4);
    }
}

#[test]
fn a_set_is_deleted_past_a_backlog() {
    let mut net = Net::with_slow_shard(5, 0);
    net.backlog_of_an_actor(SLOW);
    net.backlog_of_a_client(0);
    net.delete_set(FAST.0);
    net.run_until(|net| net.view.sets.len() == 1);
    assert!(net.checker.handled < BACKLOG / 2);
    net.assert_nothing_lost(2 * BACKLOG + 1);
}

/// Runs `work` while the slow set changes its pace. Returns the slots that devices have skipped and returned.
fn at_changing_pace(net: &mut Net, mut work: impl FnMut(&mut Net)) -> (u64, u64) {
    for cost_ms in [Some(150), Some(40), None, Some(900), Some(300), None] {
        net.set_cost(cost_ms.map(|ms| ms * NS_PER_MS));
        work(net);
        net.run_for(cost_ms.map_or(0, |_| 1_200));
    }
    net.all_devices().fold((0, 0), |(skipped, returned), device| (skipped + device.skipped, returned + device.returned))
}

#[test]
fn migrations_amid_backlogs_keep_order_through_aborts_refusals_and_losses() {
    let (mut skipped, mut returned) = (0, 0);
    for (seed, nth) in seeds(3).zip(0..) {
        let mut net = Net::with_slow_shard(seed, 0);
        net.long = nth % 3 == 1;
        net.all_devices().for_each(|device| (device.long, device.refuse_percent) = (nth % 3 == 1, 2));
        net.backlog_of_an_actor(if nth % 2 == 0 { FAST } else { SLOW });
        net.migrate(place_of(FAST), 1);
        (net.faults.cut_once_in, net.faults.lose_once_in) = (2_000, if nth % 3 == 2 { 8_000 } else { 0 });
        let counts = at_changing_pace(&mut net, |net| {
            load(net, 200, 50);
            net.churn(200, 10);
        });
        (skipped, returned) = (skipped + counts.0, returned + counts.1);
        if net.devices_lost == 0 {
            net.assert_lossless(seed);
        } else {
            net.assert_settles(seed);
        }
    }
    assert!(skipped > 0 && returned > 0, "{skipped} skipped, {returned} returned");
}

#[test]
fn a_journal_amid_backlogs_takes_effect_once_through_cuts_moves_and_a_crash() {
    // With the last seed, the recovery releases a shard while its worker is still skipping the shard's messages.
    for seed in seeds(2).chain([332_521_512]) {
        let mut net = Net::with_slow_shard(seed, 0).with_group(&[FAST.0, SLOW.0], Durability::Journal);
        net.deny_shadows(30);
        net.all_devices().for_each(|device| device.refuse_percent = 1);
        net.backlog_of_a_client(HOPS);
        let (skipped, _) = at_changing_pace(&mut net, |net| net.work(1_000));
        net.kill(1);
        net.assert_exactly_once(seed);
        assert!(skipped > 0, "seed {seed}");
    }
}
