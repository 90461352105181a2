//! No handler runs before its worker has routes to the sets that the sender knew.

use super::*;
use crate::limits::{NEW_SET_FLUSH_MS, NEW_SET_TIMEOUT_MS};

/// The view with copies of set 1 under these ids.
fn view_with(sets: &[u16]) -> NodeView {
    let mut view = NodeView { index: 10 + 10 * sets.len() as u64, ..view() };
    for &set in sets {
        view.sets.push(SetView { set, ..view.sets[0].clone() });
        view.shards.extend(super::view().shards.into_iter().filter(|of| of.set == 1).map(|of| ShardView { set, ..of }));
    }
    view
}

/// The `sets.len()`-th message for set 1 comes from a client that knows these sets, and then the view with them.
fn tell_and_create(rig: &mut Rig, ms: u64, sets: &[u16]) {
    let view = view_with(sets);
    let header = DeliverHeader { placement_index: view.index, ..CLIENT };
    let frame = frame_at(&header, 1, sets.len() as u64, &[message()]);
    rig.proto.handle_frame(at_ms(ms), LINK, Lane::Data, &frame).expect("taken");
    rig.proto.handle_view(at_ms(ms), &view);
}

/// The commands for the device, which answers none of them.
fn controls(rig: &mut Rig, ms: u64) -> Vec<Control> {
    let actions = std::iter::from_fn(|| rig.proto.poll_action(at_ms(ms)));
    actions.filter_map(|it| if let Action::Device { control, .. } = it { Some(control) } else { None }).collect()
}

fn commit(controls: &[Control]) -> Option<u64> {
    controls.iter().find_map(|it| if let Control::RouteCommit { version } = it { Some(*version) } else { None })
}

fn routes(controls: impl IntoIterator<Item = Control>, set: u16) -> Vec<RouteTarget> {
    let route =
        |it| if let Control::Route { shard, target } = it { (shard.set.0 == set).then_some(target) } else { None };
    controls.into_iter().filter_map(route).collect()
}

fn settled_routes(rig: &mut Rig, ms: u64, set: u16) -> Vec<RouteTarget> {
    rig.settle(at_ms(ms));
    let actions = rig.actions.drain(..);
    routes(actions.filter_map(|it| if let Action::Device { control, .. } = it { Some(control) } else { None }), set)
}

fn assign(rig: &mut Rig, ms: u64, set: u16) {
    for index in 0..SHARDS {
        let (shard, worker) = (ShardId::new(SetId(set), ShardIndex(index)), WorkerIndex(index % 2));
        rig.proto.handle_status(at_ms(ms), DEVICE, Status::Assigned { shard, epoch: Epoch(1), worker });
    }
}

/// Lets a message wait until the routes are committed. Returns what the device is told then.
fn press(rig: &mut Rig, ms: u64) -> Vec<Control> {
    controls(rig, ms);
    assert_eq!(rig.ingress(), []);
    rig.proto.handle_timeout(at_ms(ms + NEW_SET_TIMEOUT_MS));
    controls(rig, ms + NEW_SET_TIMEOUT_MS)
}

fn handle_message(rig: &mut Rig, ms: u64) {
    assert_eq!(rig.ingress().len(), 1);
    rig.proto.handle_ingress_done(at_ms(ms), DEVICE, WorkerIndex(shard().index.0 % 2), 1);
}

fn each(target: impl Fn(u16) -> RouteTarget) -> Vec<RouteTarget> {
    (0..SHARDS).map(target).collect()
}

fn direct() -> Vec<RouteTarget> {
    each(|index| RouteTarget::Worker(WorkerIndex(index % 2)))
}

#[test]
fn a_message_waits_for_the_routes_of_a_set_that_its_sender_knew() {
    let mut rig = Rig::new();
    tell_and_create(&mut rig, 1, &[3]);
    assert_eq!((rig.proto.ledger().pending_now, rig.ingress()), (1, vec![]));
    assert_eq!(settled_routes(&mut rig, 2, 3), direct());
    assert_eq!(rig.ingress().len(), 1);
}

#[test]
fn ingress_does_not_wait_for_a_slow_assignment_and_direct_routes_open_afterwards() {
    let mut rig = Rig::new();
    tell_and_create(&mut rig, 1, &[3]);
    assert_eq!((commit(&controls(&mut rig, 1)), rig.ingress()), (None, vec![]));
    let ms = 1 + NEW_SET_TIMEOUT_MS;
    rig.proto.handle_timeout(at_ms(ms - 1));
    assert_eq!((commit(&controls(&mut rig, ms - 1)), rig.proto.poll_timeout()), (None, Some(ms * NS_PER_MS)));
    rig.proto.handle_timeout(at_ms(ms));
    let told = controls(&mut rig, ms);
    let version = commit(&told).expect("a commit");
    assert_eq!((routes(told, 3), rig.ingress()), (each(|_| RouteTarget::Egress), vec![]));
    rig.proto.handle_status(at_ms(ms), DEVICE, Status::RouteFlushed { version });
    handle_message(&mut rig, ms);

    assign(&mut rig, 900, 3);
    assert_eq!(settled_routes(&mut rig, 900, 3), [each(|_| RouteTarget::Hold), direct()].concat(), "C3");
}

#[test]
fn the_wait_for_a_flush_times_out_and_starts_again_for_the_next_set() {
    let mut rig = Rig::new();
    tell_and_create(&mut rig, 1, &[3]);
    assert_eq!(rig.ingress(), []);
    // This process was paused: the device still gets its time.
    rig.proto.handle_timeout(at_ms(500));
    assert!(commit(&controls(&mut rig, 500)).is_some());
    let end_ms = 500 + NEW_SET_FLUSH_MS;
    rig.proto.handle_timeout(at_ms(end_ms - 1));
    rig.settle(at_ms(end_ms - 1));
    assert_eq!((rig.proto.poll_timeout(), rig.ingress()), (Some(end_ms * NS_PER_MS), vec![]));
    rig.proto.handle_timeout(at_ms(end_ms));
    assert_eq!(rig.ingress().len(), 1, "C9");
    assert!(rig.proto.poll_timeout().is_none_or(|due_ns| due_ns > end_ms * NS_PER_MS));

    tell_and_create(&mut rig, 601, &[3, 4]);
    assert_eq!((rig.proto.ledger().pending_now, rig.ingress()), (2, vec![]));
}

#[test]
fn without_traffic_the_routes_wait_for_the_assignments() {
    let mut rig = Rig::new();
    rig.proto.handle_view(at_ms(1), &view_with(&[3]));
    assert_eq!(rig.ingress(), []);
    rig.proto.handle_timeout(at_ms(900));
    assert_eq!(settled_routes(&mut rig, 900, 3), direct());
}

#[test]
fn a_shard_that_is_assigned_before_the_flush_opens_with_it() {
    let mut rig = Rig::new();
    tell_and_create(&mut rig, 1, &[3]);
    let version = commit(&press(&mut rig, 1)).expect("a commit");
    assign(&mut rig, 7, 3);
    assert_eq!(rig.proto.residence.applied_index(), 10, "its handlers have no routes yet");
    rig.proto.handle_status(at_ms(8), DEVICE, Status::RouteFlushed { version });
    handle_message(&mut rig, 8);
    assert_eq!(settled_routes(&mut rig, 8, 3), [each(|_| RouteTarget::Hold), direct()].concat());
    assert_eq!(rig.proto.residence.applied_index(), 20);
}

#[test]
fn the_routes_of_a_new_set_are_committed_even_if_releases_have_sent_them_all() {
    let mut rig = Rig::new();
    let mut next = view_with(&[3]);
    let other = next.shards.iter().position(|of| of.set == 2).expect("a shard");
    next.shards[other].epoch = 2;
    rig.proto.handle_view(at_ms(1), &NodeView { index: 15, shards: next.shards.clone(), ..view() });
    rig.settle(at_ms(1));
    let (shard, epoch) = (next.shards[other].shard_id(), Epoch(1));
    rig.proto.handle_status(at_ms(1), DEVICE, Status::Released { shard, epoch });
    // While that shard is assigned again, the new set comes and moves away.
    rig.proto.handle_view(at_ms(1), &next);
    next.index += 1;
    next.shards.iter_mut().filter(|of| of.set == 3).for_each(|of| (of.node, of.incarnation, of.epoch) = (2, 2, 2));
    rig.proto.handle_view(at_ms(1), &next);
    assert_eq!(routes(controls(&mut rig, 1), 3), each(|_| RouteTarget::Egress));
    rig.proto.handle_frame(at_ms(1), LINK, Lane::Data, &frame(&CLIENT, &[message()])).expect("taken");
    assert!(commit(&press(&mut rig, 1)).is_some());
}

#[test]
fn a_device_that_returns_its_rings_gets_routes_through_the_agent() {
    let mut rig = Rig::new();
    rig.proto.residence.begin_return(DEVICE, &mut rig.proto.effects);
    tell_and_create(&mut rig, 1, &[3]);
    assign(&mut rig, 1, 3);
    let told = press(&mut rig, 1);
    let version = commit(&told).expect("a commit");
    assert_eq!(routes(told, 3), each(|_| RouteTarget::Egress), "C3");
    rig.proto.handle_status(at_ms(7), DEVICE, Status::RouteFlushed { version });
    handle_message(&mut rig, 7);
    assert_eq!(settled_routes(&mut rig, 7, 3), [each(|_| RouteTarget::Hold), direct()].concat());
}
