//! What trunks promise beyond the other scenarios, every second seed of which has them too.

use ringfleet_abi::{ActorId, SetId};
use ringfleet_proto::now::NS_PER_MS;

use super::net::{End, Faults, Net, STEP_NS, Shape, shard_of};
use super::scenarios::{load, seeds};
use crate::limits::TRUNK_LAG_MS_MAX;
use crate::trunks::TrunkStats;

const ROOMY: Shape = Shape { slots: 256, pending: 4096, ..Shape::SMALL };

fn with_trunks(seed: u64, shape: Shape) -> Net {
    with_trunks_after(seed, shape, |_| {})
}

fn with_trunks_after(seed: u64, shape: Shape, prepare: impl FnOnce(&mut Net)) -> Net {
    let mut net = Net::new(seed, shape, Faults::NONE);
    net.set_trunks(true);
    prepare(&mut net);
    // Channels that meet a shard before it opens stay out for a while.
    load(&mut net, 1_500, 25);
    net
}

/// Steps until every two nodes have a link. Some dials fail even without faults, and the backoff can then take seconds.
fn await_links(net: &mut Net) {
    net.run_until(|net| {
        let wires = Vec::from_iter((0..net.nodes.len()).map(|node| net.wires_of(End::Node(node))));
        (0..wires.len()).all(|one| (0..one).all(|other| wires[one].iter().any(|wire| wires[other].contains(wire))))
    });
}

/// The sum of all nodes' trunk counters since the last call.
fn stats(net: &mut Net) -> TrunkStats {
    net.nodes.iter_mut().map(|node| node.proto.take_run_stats().trunks).fold(TrunkStats::default(), |sum, it| {
        let (messages, detached) = (sum.messages + it.messages, sum.detached + it.detached);
        TrunkStats { messages, detached, channels: sum.channels + it.channels }
    })
}

fn wait(net: &mut Net, ms: u64) {
    (0..ms * NS_PER_MS / STEP_NS).for_each(|_| net.step());
}

#[test]
fn in_steady_state_messages_travel_in_trunks_and_an_idle_trunk_ends() {
    for seed in seeds(2) {
        let mut net = with_trunks_after(seed, Shape { session_idle_ms: 400, ..ROOMY }, await_links);
        let retries = |net: &Net| net.clients.iter().map(|client| client.busy).sum::<u64>();
        let retried = retries(&net);
        let arrived = |net: &Net| net.sum(|ledger| ledger.client_in + ledger.node_in);
        let (_, before) = (stats(&mut net), arrived(&net));
        load(&mut net, 1_000, 50);
        let (busy, all) = (stats(&mut net), arrived(&net) - before);
        assert!(all > 5_000 && busy.messages * 10 > all * 9 && busy.detached == 0, "seed {seed}: {busy:?} of {all}");
        wait(&mut net, 300);
        assert_eq!(stats(&mut net).channels, 0, "seed {seed}");
        assert!(net.clients.iter().all(|it| it.outbound.channels_in_trunks() == 0), "seed {seed}");
        assert_eq!(retries(&net), retried, "seed {seed}");
        net.assert_conserved();
        assert_eq!((net.lost(), net.checker.gaps), (0, 0), "seed {seed}");
    }
}

#[test]
fn in_steady_state_only_the_readers_of_links_divide_rows_among_workers() {
    let has_divided = |net: &mut Net| net.nodes.iter_mut().fold(false, |any, it| it.proto.trunks.has_divided() | any);
    for seed in seeds(2) {
        // Only the first runs of a trunk come undivided. They must be long enough to have rows for several workers.
        let mut net = with_trunks_after(seed, ROOMY, |net| {
            await_links(net);
            load(net, 200, 100);
        });
        assert!(has_divided(&mut net), "seed {seed}: a reader has no table at first");
        stats(&mut net);
        load(&mut net, 1_000, 50);
        assert!(stats(&mut net).messages > 5_000 && !has_divided(&mut net), "seed {seed}");
    }
}

#[test]
fn a_hung_device_does_not_delay_the_acknowledgements_of_another() {
    for seed in seeds(3) {
        let mut net = with_trunks(seed, Shape { nodes: 1, clients: 1, devices: 2, ..ROOMY });
        net.settle();
        let (_, before) = (stats(&mut net), net.clients[0].handled);
        net.nodes[0].devices[0].hangs_until_ns = net.now_ns + 2_000 * NS_PER_MS;
        let mut running = 0;
        for actor in (0..200).map(|key| ActorId::new(SetId(1), key)) {
            assert!(net.tell_to(0, actor, 0, false));
            running += u64::from(net.view.shards.iter().any(|it| it.shard_id() == shard_of(actor) && it.device == 1));
        }
        wait(&mut net, TRUNK_LAG_MS_MAX + 50);
        assert_eq!((stats(&mut net).messages, net.clients[0].handled - before), (200, running), "seed {seed}");
        net.settle();
        net.assert_conserved();
        assert_eq!((net.clients[0].handled - before, net.lost(), net.checker.gaps), (200, 0, 0), "seed {seed}");
    }
}

#[test]
fn devices_that_are_about_equally_late_stay_in_the_trunk() {
    for seed in seeds(3) {
        let mut net = with_trunks(seed, Shape { nodes: 1, clients: 1, devices: 2, ..ROOMY });
        net.settle();
        let (_, before) = (stats(&mut net), net.clients[0].handled);
        for (device, lags) in net.nodes[0].devices.iter_mut().zip([4, 6]) {
            device.hangs_until_ns = net.now_ns + lags * TRUNK_LAG_MS_MAX * NS_PER_MS;
        }
        (0..200).for_each(|key| assert!(net.tell_to(0, ActorId::new(SetId(1), key), 0, false)));
        net.settle();
        let seen = stats(&mut net);
        assert_eq!((seen.messages, seen.detached, net.clients[0].handled - before), (200, 0, 200), "seed {seed}");
    }
}

#[test]
fn a_migration_detaches_only_the_channels_of_its_shard() {
    for seed in seeds(3) {
        let mut net = with_trunks(seed, ROOMY);
        // The channels to a node's only shard join no trunk.
        let has_company = |node| net.view.shards.iter().filter(|it| it.node == node).count() > 1;
        let shard = *net.view.shards.iter().find(|it| has_company(it.node)).unwrap();
        let before = stats(&mut net);
        net.begin_move(shard.shard_id(), shard.node as usize % 3, 0);
        load(&mut net, 1_000, 50);
        let senders = (net.clients.len() + net.nodes.len() - 1) as u64;
        let detached = stats(&mut net).detached;
        assert!(before.channels > 4 * senders && (1..=2 * senders).contains(&detached), "seed {seed}: {detached}");
        net.settle();
        net.assert_conserved();
    }
}
