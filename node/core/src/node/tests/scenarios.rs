//! Scenarios: what goes wrong, and what must be true afterwards.

use ringfleet_abi::{ActorId, Epoch, SetId};
use ringfleet_proto::now::NS_PER_MS;

use super::device::Damage;
use super::net::{End, Faults, Net, STEP_NS, Shape, shard_of};
use crate::limits::HELD_FRAMES_MAX;

pub fn seeds(few: u64) -> impl Iterator<Item = u64> {
    let many = std::env::var("RINGFLEET_SEEDS").ok().and_then(|text| text.parse().ok());
    ringfleet_seed::seeds(many.unwrap_or(few))
}

/// Clients tell as fast as they may for so many steps.
pub fn load(net: &mut Net, steps: u64, percent: u64) {
    for _ in 0..steps {
        for client in 0..net.clients.len() {
            for _ in 0..6 {
                if net.rng.percent(percent) {
                    let ask = net.rng.percent(20);
                    let hops = net.rng.below(4) as u32;
                    net.tell(client, hops, ask);
                }
            }
        }
        net.step();
    }
}

#[test]
fn without_faults_everything_is_handled_once_in_order() {
    for seed in seeds(5) {
        let mut net = Net::new(seed, Shape::SMALL, Faults::NONE);
        load(&mut net, 2_000, 50);
        net.settle();
        net.assert_conserved();
        assert_eq!((net.lost(), net.checker.gaps), (0, 0), "seed {seed}");
        let asks: u64 = net.clients.iter().map(|client| client.asks).sum();
        assert_eq!(net.clients.iter().map(|client| client.replies).sum::<u64>(), asks, "seed {seed}");
        assert!(net.checker.handled > 5_000, "seed {seed}: {} handled", net.checker.handled);
    }
}

#[test]
fn no_message_is_lost_reordered_or_duplicated_when_links_break() {
    let mut duplicates = 0;
    for seed in seeds(10) {
        let mut net = Net::new(seed, Shape::SMALL, Faults { cut_once_in: 60, ..Faults::NONE });
        load(&mut net, 3_000, 50);
        net.settle();
        net.assert_conserved();
        assert_eq!((net.lost(), net.checker.gaps), (0, 0), "seed {seed}");
        duplicates += net.sum(|ledger| ledger.duplicates);
        assert!(net.cuts > 10, "seed {seed}");
    }
    assert!(duplicates > 0, "the filter had something to do");
}

#[test]
fn no_message_is_lost_reordered_or_duplicated_when_devices_refuse() {
    for seed in seeds(10) {
        let mut net = Net::new(seed, Shape::SMALL, Faults { cut_once_in: 200, refuse_percent: 2, ..Faults::NONE });
        load(&mut net, 3_000, 50);
        net.settle();
        net.assert_conserved();
        assert_eq!((net.lost(), net.checker.gaps), (0, 0), "seed {seed}");
        assert!(net.sum(|ledger| ledger.taken_back) > 0, "seed {seed}: a device has refused");
    }
}

#[test]
#[ignore = "full tier: load"]
fn full_load_devices_that_are_lost_and_come_back_cost_their_peers_nothing() {
    let mut lost = 0;
    for seed in seeds(20) {
        let shape = Shape { devices: 2, ..Shape::SMALL };
        let others =
            if seed % 2 == 0 { Faults::NONE } else { Faults { cut_once_in: 200, refuse_percent: 1, ..Faults::NONE } };
        let mut net = Net::new(seed, shape, Faults { lose_once_in: 2_000, ..others });
        load(&mut net, 15_000, 20);
        net.settle();
        net.assert_conserved();
        assert!(net.devices_lost > 1, "seed {seed}");
        assert!(net.nodes.iter().all(|node| node.alive), "seed {seed}: no incarnation was given up");
        lost += net.lost();
        let stayed = |target: &ActorId| {
            net.view.shards.iter().any(|view| view.shard_id() == shard_of(*target) && view.epoch == 1)
        };
        let hurt: Vec<&ActorId> = net.checker.gaps_at.iter().filter(|target| stayed(target)).collect();
        assert!(hurt.is_empty(), "seed {seed}: {hurt:?} missed something though their devices were never lost");
    }
    assert!(lost > 0, "what was on lost devices is reported");
}

#[test]
fn messages_taken_back_by_their_client_are_never_handled() {
    for seed in seeds(10) {
        let faults = Faults { cut_once_in: 200, refuse_percent: 2, give_up_percent: 30, ..Faults::NONE };
        let mut net = Net::new(seed, Shape::SMALL, faults);
        load(&mut net, 3_000, 50);
        net.settle();
        net.assert_conserved();
        let taken_back: u64 = net.clients.iter().map(|client| client.taken_back).sum();
        let told: u64 = net.clients.iter().map(|client| client.handled).sum();
        assert!(taken_back > 0, "seed {seed}");
        // Every message of a client is handled by a worker exactly if the client was told so.
        let from_clients = net.sum(|ledger| ledger.client_in - ledger.taken_back);
        assert_eq!(from_clients, told, "seed {seed}");
        assert!(net.checker.gaps <= taken_back, "seed {seed}");
    }
}

#[test]
fn shards_that_move_keep_order_and_report_every_loss() {
    for seed in seeds(10) {
        let faults = Faults { cut_once_in: 300, move_once_in: 100, ..Faults::NONE };
        let mut net = Net::new(seed, Shape::SMALL, faults);
        load(&mut net, 4_000, 40);
        net.settle();
        net.assert_conserved();
        assert!(net.moves > 10, "seed {seed}");
        assert!(net.checker.gaps <= net.lost(), "seed {seed}: {} gaps, {} lost", net.checker.gaps, net.lost());
    }
}

/// Some of their messages were always under way through the agent, so it stayed between them for ever.
#[test]
fn a_shard_that_moves_in_among_its_senders_is_reached_directly_within_milliseconds() {
    const WITHIN_MS: u64 = 15;
    for seed in seeds(10) {
        let mut net = Net::new(seed, Shape { slots: 1024, pending: 1024, ..Shape::SMALL }, Faults::NONE);
        let actors = || (0..64).map(|key| ActorId::new(SetId(1), key));
        let lives_at = |net: &Net, actor: &ActorId, node: u32| {
            net.view.shards.iter().any(|view| view.shard_id() == shard_of(*actor) && view.node == node)
        };
        let pair = actors().find(|from| lives_at(&net, from, 1)).zip(actors().find(|to| lives_at(&net, to, 2)));
        let Some((from, to)) = pair else { continue };
        let steady = |net: &mut Net| {
            let wall_ms = net.now().wall_ms;
            net.nodes[0].devices[0].tell(from, Epoch(1), to, 0, wall_ms);
            net.step();
        };
        net.settle();
        (0..500).for_each(|_| steady(&mut net));
        net.begin_move(shard_of(to), 0, 1);
        while !net.nodes[0].devices[0].runs(shard_of(to)) {
            // All of this waits for the shard.
            steady(&mut net);
            (0..20).for_each(|_| net.step());
        }
        (0..WITHIN_MS * NS_PER_MS / STEP_NS).for_each(|_| steady(&mut net));
        assert!(net.nodes[0].devices[0].reaches(shard_of(to)), "seed {seed}");
        assert_eq!(net.nodes[0].proto.shards_detoured(), 0, "seed {seed}");
        (0..500).for_each(|_| steady(&mut net));
        net.settle();
        net.assert_conserved();
        assert_eq!((net.lost(), net.checker.gaps), (0, 0), "seed {seed}");
    }
}

#[test]
fn order_and_conservation_hold_under_all_faults_at_once() {
    for seed in seeds(6) {
        let faults = Faults {
            cut_once_in: 200,
            refuse_percent: 1,
            move_once_in: 150,
            give_up_percent: 20,
            lapse_once_in: 20_000,
            lose_once_in: 4_000,
            delay_max_ns: 8 * NS_PER_MS,
        };
        let shape = Shape { devices: 2, clients: 3, ..Shape::SMALL };
        let mut net = Net::new(seed, shape, faults);
        load(&mut net, 6_000, 30);
        net.settle();
        net.assert_conserved();
        let taken_back: u64 = net.clients.iter().map(|client| client.taken_back).sum();
        assert!(net.checker.gaps <= net.lost() + taken_back, "seed {seed}");
    }
}

#[test]
fn sets_come_and_go_under_load() {
    for seed in seeds(5) {
        let mut net = Net::new(seed, Shape::SMALL, Faults { cut_once_in: 300, move_once_in: 300, ..Faults::NONE });
        load(&mut net, 500, 40);
        net.apply_set(3);
        load(&mut net, 500, 40);
        for key in 0..50 {
            net.tell_to(0, ringfleet_abi::ActorId::new(ringfleet_abi::SetId(3), key), 3, true);
        }
        load(&mut net, 500, 40);
        net.faults.move_once_in = 0;
        load(&mut net, 500, 40);
        net.delete_set(2);
        load(&mut net, 1_000, 40);
        net.settle();
        net.assert_conserved();
        assert_eq!(net.view.sets.len(), 2, "seed {seed}: the set is gone");
        for node in &net.nodes {
            assert_eq!(node.devices[0].sets_known(), [1, 3], "seed {seed}");
        }
    }
}

#[test]
fn a_node_with_several_devices_is_its_own_peer() {
    for seed in seeds(5) {
        let shape = Shape { devices: 2, nodes: 2, ..Shape::SMALL };
        let mut net = Net::new(seed, shape, Faults { cut_once_in: 100, refuse_percent: 1, ..Faults::NONE });
        load(&mut net, 2_000, 50);
        net.settle();
        net.assert_conserved();
        assert_eq!((net.lost(), net.checker.gaps), (0, 0), "seed {seed}");
    }
}

#[test]
fn order_holds_and_losses_are_reported_when_a_node_is_lost() {
    for seed in seeds(10) {
        let mut net = Net::new(seed, Shape::SMALL, Faults { cut_once_in: 400, ..Faults::NONE });
        load(&mut net, 1_000, 40);
        net.kill_and_await_lease(1);
        load(&mut net, 1_500, 40);
        net.settle();
        assert!(net.lost() > 0, "seed {seed}: something was on its way to the dead node");
        assert!(net.clients.iter().all(|client| client.outbound.stats().impossible_answers == 0), "seed {seed}");
    }
}

#[test]
fn nothing_is_lost_when_leases_end_and_are_renewed() {
    for seed in seeds(4) {
        let mut net = Net::new(seed, Shape::SMALL, Faults { lapse_once_in: 6_000, cut_once_in: 2_000, ..Faults::NONE });
        load(&mut net, 40_000, 5);
        net.settle();
        net.assert_conserved();
        assert_eq!((net.lost(), net.checker.gaps), (0, 0), "seed {seed}");
    }
}

#[test]
fn a_fenced_node_accepts_and_sends_nothing() {
    let mut net = Net::new(1, Shape::SMALL, Faults::NONE);
    load(&mut net, 500, 50);
    net.nodes.iter_mut().for_each(|node| node.renewing = false);
    // Past the end of every lease.
    load(&mut net, 16_000, 1);
    let before = (net.sum(|ledger| ledger.client_in + ledger.node_in), net.checker.handled);
    load(&mut net, 2_000, 20);
    let after = (net.sum(|ledger| ledger.client_in + ledger.node_in), net.checker.handled);
    assert_eq!(before, after, "C2");
    net.nodes.iter_mut().for_each(|node| node.renewing = true);
    net.settle();
    net.assert_conserved();
    assert_eq!((net.lost(), net.checker.gaps), (0, 0));
}

#[test]
fn a_link_outage_fills_the_channels_and_stops_clients_but_not_devices() {
    let mut shape = Shape::SMALL;
    shape.outbound.channel_max = 600;
    shape.outbound.peer_max = 2_000;
    shape.outbound.total_max = 3_000;
    let mut net = Net::new(3, shape, Faults::NONE);
    load(&mut net, 500, 50);
    for _ in 0..5_000 {
        // Nodes cannot reach node 0; clients can reach everybody.
        for wire in net.wires_of(End::Node(0)) {
            net.cut_between_nodes(wire);
        }
        load(&mut net, 1, 60);
    }
    assert!(net.sum(|ledger| ledger.busy_answers) > 0, "clients were held back");
    net.settle();
    net.assert_conserved();
    assert_eq!((net.lost(), net.sum(|ledger| ledger.dead_total()), net.checker.gaps), (0, 0, 0));
}

#[test]
fn an_idle_session_expires_and_gets_channel_lost_when_it_resumes() {
    let mut net = Net::new(5, Shape { session_idle_ms: 500, ..Shape::SMALL }, Faults::NONE);
    load(&mut net, 1_000, 50);
    net.settle();
    let before = net.clients[0].handled;
    for _ in 0..5_000 {
        net.step();
    }
    assert!(net.sum(|ledger| ledger.sessions_expired) > 0);
    let answers = net.sum(|ledger| ledger.channel_lost_answers);
    load(&mut net, 200, 50);
    net.settle();
    assert!(net.sum(|ledger| ledger.channel_lost_answers) > answers, "never a fresh start");
    assert!(net.clients[0].handled > before, "and goes on under a new generation");
    assert_eq!(net.checker.gaps, 0, "what had not been executed was kept");
}

#[test]
fn the_checker_flags_duplicates_when_the_filter_is_off() {
    let flagged = seeds(10).any(|seed| {
        std::panic::catch_unwind(|| {
            let mut net = Net::new(seed, Shape::SMALL, Faults { cut_once_in: 60, ..Faults::NONE });
            net.nodes.iter_mut().for_each(|node| node.proto.inbound.duplicate_filter_off = true);
            load(&mut net, 3_000, 50);
            net.settle();
        })
        .is_err()
    });
    assert!(flagged, "a run without duplicate filter must not pass");
}

#[test]
fn the_checker_flags_devices_that_drop_repeat_or_swap() {
    for damage in [Damage::Drop, Damage::Repeat, Damage::Swap] {
        let flagged = std::panic::catch_unwind(|| {
            let mut net = Net::new(1, Shape::SMALL, Faults::NONE);
            net.nodes[0].devices[0].damage = Some(damage);
            load(&mut net, 2_000, 60);
            net.settle();
            assert_eq!(net.nodes[0].devices[0].damage, None, "the damage was done");
            net.assert_conserved();
            assert_eq!((net.lost(), net.checker.gaps), (0, 0));
        });
        assert!(flagged.is_err(), "{damage:?} must not pass");
    }
}

#[test]
fn frames_wait_for_the_view_that_their_sender_has_seen() {
    // Node views are late by up to a second while shards move: bounded holding, nothing lost by it.
    for seed in seeds(3) {
        let faults = Faults { move_once_in: 150, delay_max_ns: 40 * NS_PER_MS, ..Faults::NONE };
        let mut net = Net::new(seed, Shape::SMALL, faults);
        load(&mut net, 3_000, 30);
        net.settle();
        net.assert_conserved();
        assert!(net.checker.gaps <= net.lost(), "seed {seed}");
    }
    const { assert!(HELD_FRAMES_MAX > 0) };
}
