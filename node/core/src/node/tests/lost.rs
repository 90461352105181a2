//! Devices that are lost while their node lives: what is told to whom, and when.

use ringfleet_abi::{
    ActorId, Control, DeadReason, DeviceIndex, Envelope, Epoch, Flags, Hlc, Incarnation, LostReason, NodeId,
    RouteTarget, SessionId, SetId, ShardId, ShardIndex, Status, WorkerIndex,
};
use ringfleet_control::durability::{GroupEvent, GroupView};
use ringfleet_control::view::ShardState;
use ringfleet_control::{Durability, NodeView};
use ringfleet_proto::now::{NS_PER_MS, Now};
use ringfleet_proto::peer::{Lane, LinkId, PeerIdentity, Source};
use ringfleet_proto::wire::{
    Answer, AnswersWriter, DeliverHeader, DeliverWriter, Frame, PROTOCOL_MAX, RunHeader, decode,
};
use ringfleet_runs::Queue;

use super::net::{Faults, Net, Shape, shard_of};
use crate::action::Action;
use crate::config::{DeviceConfig, NodeConfig};
use crate::jobs::Job;
use crate::ledger::DeviceAccount;
use crate::node::NodeProto;
use crate::residence::{HANDOVER_NS, LOST_MS_MAX};

const WALL_MS: u64 = 1_700_000_000_000;
const LEASE_MS: u64 = 3_000;
const CLIENT: LinkId = LinkId(1);
const PEER: LinkId = LinkId(2);
const SESSION: SessionId = SessionId(9);
const LOST: DeviceIndex = DeviceIndex(0);
const OTHER: DeviceIndex = DeviceIndex(1);
const HANDOVER_MS: u64 = HANDOVER_NS / NS_PER_MS + 1;

fn at_ms(ms: u64) -> Now {
    Now::new(ms * NS_PER_MS, WALL_MS + ms)
}

fn shard(index: u16) -> ShardId {
    ShardId::new(SetId(1), ShardIndex(index))
}

/// An actor of a shard.
fn actor(shard: ShardId) -> ActorId {
    let key = (0..).find(|key| shard_of(ActorId::new(shard.set, *key)) == shard);
    ActorId::new(shard.set, key.expect("every shard has keys"))
}

fn message(from: ShardId, to: ShardId) -> Envelope {
    let mut envelope = Envelope::new(actor(from), actor(to), 3, Flags::NONE, &[1]).expect("fits");
    envelope.hlc = Hlc::from_wall_ms(WALL_MS).0;
    envelope
}

/// Node 1 has shard 0 of both sets on its first device and shard 1 on its second; node 2 has the others.
struct Rig {
    proto: NodeProto,
    view: NodeView,
    /// The commands that each device has got.
    controls: [Vec<Control>; 2],
    reports: Vec<(DeviceIndex, u32, bool)>,
    released: Vec<ShardId>,
    answers: Vec<Answer>,
}

impl Rig {
    fn new() -> Self {
        Self::in_groups_of(1)
    }

    /// A rig whose devices have so many members each. With 2, the two devices that coordinators see are the members of one.
    fn in_groups_of(members: u16) -> Self {
        Self::with_view(members, |_| ())
    }

    fn with_view(members: u16, edit: impl FnOnce(&mut NodeView)) -> Self {
        let mut view = Net::new(1, Shape { nodes: 2, devices: 2, ..Shape::SMALL }, Faults::NONE).view;
        for shard in &mut view.shards {
            let node = if shard.index < 2 { 1 } else { 2 };
            (shard.node, shard.incarnation, shard.worker) = (node, u64::from(node), 0);
            shard.device = shard.index % 2;
        }
        edit(&mut view);
        let device = DeviceConfig { workers: members, members, ingress_capacity: 64, sets_max: usize::MAX };
        let config =
            NodeConfig::new(NodeId(1), Incarnation(1), vec![device; usize::from(2 / members)], vec!["t".into()]);
        let mut rig = Self {
            proto: NodeProto::new(at_ms(0), config),
            view,
            controls: [vec![], vec![]],
            reports: vec![],
            released: vec![],
            answers: vec![],
        };
        rig.proto.handle_lease(at_ms(0), LEASE_MS * NS_PER_MS, WALL_MS + LEASE_MS);
        rig.proto.handle_view(at_ms(0), &rig.view);
        rig.settle(at_ms(0));
        let peer = PeerIdentity::Node { node: NodeId(2), incarnation: Incarnation(2) };
        rig.proto.link_up(at_ms(0), PEER, peer, PROTOCOL_MAX);
        rig.proto.link_up(at_ms(0), CLIENT, PeerIdentity::Client { session: SESSION }, PROTOCOL_MAX);
        rig
    }

    /// Executes actions, confirming assignments and routes.
    fn settle(&mut self, now: Now) {
        while let Some(action) = self.proto.poll_action(now) {
            match action {
                Action::Device { device, control } => {
                    self.controls[usize::from(device.0)].push(control);
                    match control {
                        Control::Assign { shard, epoch, worker } => {
                            self.proto.handle_status(now, device, Status::Assigned { shard, epoch, worker });
                        }
                        Control::RouteCommit { version } => {
                            self.proto.handle_status(now, device, Status::RouteFlushed { version });
                        }
                        _ => {}
                    }
                }
                Action::ReportDevice { device, generation, up } => self.reports.push((device, generation, up)),
                Action::ReportReleased { shard, .. } => self.released.push(shard),
                Action::Send { link: CLIENT, lane: Lane::Answers, frame } => {
                    let Ok(Frame::Answers(answers)) = decode(&frame) else { panic!("another frame") };
                    self.answers.extend(answers.iter());
                }
                _ => {}
            }
        }
    }

    fn wait(&mut self, ms: u64) {
        self.proto.handle_timeout(at_ms(ms));
        self.settle(at_ms(ms));
    }

    fn lose(&mut self, ms: u64) -> DeviceAccount {
        let account = self.proto.device_lost(at_ms(ms), LOST);
        self.settle(at_ms(ms));
        account
    }

    fn change(&mut self, ms: u64, change: impl FnOnce(&mut NodeView)) {
        self.view.index += 1;
        change(&mut self.view);
        self.proto.handle_view(at_ms(ms), &self.view.clone());
        self.settle(at_ms(ms));
    }

    /// The client tells an actor of a shard so many things, numbered from `first_seq` on.
    fn tell(&mut self, ms: u64, to: ShardId, epoch: u64, first_seq: u64, count: u32) {
        let mut frame = Vec::new();
        let header =
            DeliverHeader { source: Source::Client(SESSION), lease_end_ms: 0, placement_index: self.view.index };
        let mut writer = DeliverWriter::new(&mut frame, &header);
        let run = RunHeader { shard: to, count, generation: 1, attempt: 1, epoch: Epoch(epoch), first_seq };
        let mut envelope = message(shard(0), to);
        (envelope.from_set, envelope.from_key) = (0, 0);
        writer.run(&run, (&vec![envelope; count as usize], &[]));
        writer.finish();
        self.proto.handle_frame(at_ms(ms), CLIENT, Lane::Data, &frame).expect("a frame");
        self.settle(at_ms(ms));
    }

    /// Node 2 has handled so many messages for its shard 2.
    fn acknowledge(&mut self, ms: u64, through: u64) {
        let mut frame = Vec::new();
        let mut writer = AnswersWriter::new(&mut frame, PROTOCOL_MAX, Source::Node(Incarnation(1)));
        let (accepted_through, handled_through) = (through, through);
        writer.answer(&Answer::Ack { shard: shard(2), generation: 1, accepted_through, handled_through });
        writer.finish();
        self.proto.handle_frame(at_ms(ms), PEER, Lane::Answers, &frame).expect("an answer");
        self.settle(at_ms(ms));
    }
}

#[test]
fn messages_accepted_for_a_lost_device_are_never_acknowledged() {
    let mut rig = Rig::new();
    rig.tell(1, shard(0), 1, 1, 5);
    rig.tell(1, shard(1), 1, 1, 5);
    let mut ingress = Queue::default();
    for device in [LOST, OTHER] {
        assert_eq!(rig.proto.poll_ingress(device, &mut ingress, 100), 5);
    }
    rig.proto.handle_ingress_done(at_ms(2), LOST, WorkerIndex(0), 2);
    assert_eq!(rig.lose(3), DeviceAccount { ingress_done: 2, egress_in: 0, ..DeviceAccount::default() });
    rig.answers.clear();
    rig.tell(4, shard(0), 1, 6, 1);
    rig.tell(4, shard(1), 1, 6, 1);
    rig.wait(5);
    let handled = |of: ShardId| {
        let through = |answer: &Answer| match *answer {
            Answer::Ack { shard, handled_through, .. } if shard == of => Some(handled_through),
            _ => None,
        };
        rig.answers.iter().filter_map(through).max()
    };
    assert!(handled(shard(0)).is_none_or(|through| through == 2), "C4: {:?}", rig.answers);
    let moved = |answer: &Answer| matches!(answer, Answer::Moved { shard: of, at: 6, .. } if *of == shard(0));
    assert!(rig.answers.iter().any(moved), "{:?}", rig.answers);
    let ledger = rig.proto.ledger();
    assert_eq!((ledger.lost[LostReason::ShardRestarted as usize], ledger.pending_now), (3, 6), "{ledger:?}");
    assert_eq!(ledger.arrived(), ledger.accounted(), "C7");
    // The next residence is on the other device of the same node: the old numbering is over there.
    rig.change(6, |view| (view.shards[0].epoch, view.shards[0].device) = (2, 1));
    rig.answers.clear();
    rig.tell(7, shard(0), 2, 6, 1);
    rig.wait(8);
    let lost = |answer: &Answer| matches!(answer, Answer::ChannelLost { shard: of, .. } if *of == shard(0));
    assert!(rig.answers.iter().any(lost), "C3: {:?}", rig.answers);
}

#[test]
fn a_device_loss_is_reported_after_its_messages_are_handled_and_the_commit_wait_has_passed() {
    let mut rig = Rig::new();
    rig.proto.handle_egress(at_ms(1), LOST, &[message(shard(0), shard(2))]);
    rig.proto.handle_egress(at_ms(1), OTHER, &[message(shard(1), shard(2))]);
    rig.settle(at_ms(1));
    rig.lose(2);
    rig.wait(2 + HANDOVER_MS);
    assert_eq!(rig.reports, [], "C3: the successor's messages could overtake this one");
    rig.acknowledge(600, 1);
    assert_eq!(rig.reports, [(LOST, 1, false)], "the second message is another device's");
    assert_eq!((rig.proto.ledger().lost_total(), rig.proto.ledger().outbound_now), (0, 1));

    let mut rig = Rig::new();
    rig.lose(2);
    rig.wait(HANDOVER_MS);
    assert_eq!(rig.reports, [], "C6: the successor's clock may be behind");
    assert!(rig.proto.poll_timeout().is_some_and(|due_ns| due_ns <= (2 + HANDOVER_MS) * NS_PER_MS));
    rig.wait(2 + HANDOVER_MS);
    assert_eq!(rig.reports, [(LOST, 1, false)]);
}

#[test]
fn a_silent_receiver_delays_a_loss_report_until_the_lease_of_the_frames_in_flight_has_ended() {
    let mut rig = Rig::new();
    rig.proto.handle_egress(at_ms(1), LOST, &[message(shard(0), shard(2)), message(shard(0), shard(0))]);
    rig.proto.handle_egress(at_ms(1), OTHER, &[message(shard(1), shard(2))]);
    rig.settle(at_ms(1));
    rig.lose(2);
    assert_eq!(rig.proto.ledger().lost_total(), 1, "nobody would take what it sent to itself");
    rig.wait(1 + LOST_MS_MAX);
    assert_eq!(rig.proto.ledger().lost_total(), 1);
    rig.wait(2 + LOST_MS_MAX);
    assert_eq!(rig.proto.ledger().lost_total(), 3, "C9: of this channel whatever may have been executed");
    rig.wait(LEASE_MS + HANDOVER_MS - 2);
    assert_eq!(rig.reports, [], "C3: a frame that is under way may still be taken");
    rig.wait(LEASE_MS + HANDOVER_MS);
    assert_eq!(rig.reports, [(LOST, 1, false)]);
}

#[test]
fn a_channel_broken_for_one_lost_device_delays_the_loss_and_release_reports_of_the_others() {
    let mut rig = Rig::new();
    rig.proto.handle_egress(at_ms(1), LOST, &[message(shard(0), shard(2))]);
    rig.proto.handle_egress(at_ms(1), OTHER, &[message(shard(1), shard(2))]);
    rig.settle(at_ms(1));
    rig.lose(2);
    rig.wait(2 + LOST_MS_MAX);
    assert_eq!(rig.proto.ledger().lost_total(), 2, "the second one may have been executed, too");
    rig.proto.device_lost(at_ms(1_100), OTHER);
    rig.wait(LEASE_MS + HANDOVER_MS - 2);
    assert_eq!(rig.reports, [], "C3: the second message may still be taken");
    rig.wait(LEASE_MS + HANDOVER_MS);
    assert_eq!(rig.reports, [(LOST, 1, false), (OTHER, 1, false)]);
}

#[test]
fn a_group_rolls_back_if_its_messages_are_lost_in_a_channel_shared_with_a_volatile_sender() {
    let durable = |index| ShardId::new(SetId(2), ShardIndex(index));
    for group_has_sent in [false, true] {
        let mut rig = Rig::with_view(1, |view| {
            view.sets[1].durability = Durability::Snapshot;
            view.groups.push(GroupView { sets: vec![2], open: vec![2], ..GroupView::default() });
            view.shards.iter_mut().filter(|shard| shard.set == 2).for_each(|shard| shard.device = OTHER.0);
        });
        rig.proto.handle_egress(at_ms(1), LOST, &[message(shard(0), durable(2))]);
        if group_has_sent {
            rig.proto.handle_egress(at_ms(1), OTHER, &[message(durable(1), durable(2))]);
        }
        rig.settle(at_ms(1));
        rig.lose(2);
        rig.wait(2 + LOST_MS_MAX);
        rig.change(3 + LOST_MS_MAX, |view| (view.groups[0].cut, view.groups[0].cutting) = (view.index, true));
        let events: Vec<GroupEvent> = std::iter::from_fn(|| rig.proto.poll_job())
            .filter_map(|job| if let Job::Report { event, .. } = job { Some(event) } else { None })
            .collect();
        if group_has_sent {
            let is_refused =
                matches!(events[..], [GroupEvent::MessagesLost { recovery: 0 }, GroupEvent::Failed { .. }]);
            assert!(is_refused, "C5: no checkpoint may hold a state that lacks the message: {events:?}");
        } else {
            assert_eq!(events, []);
        }
    }
}

#[test]
fn the_handover_timeout_of_a_leaving_shard_restarts_when_its_device_is_lost() {
    let mut rig = Rig::new();
    rig.proto.handle_egress(at_ms(1), LOST, &[message(shard(0), shard(2))]);
    rig.change(2, |view| view.shards[0].state = ShardState::Releasing);
    let (shard, epoch) = (shard(0), Epoch(1));
    rig.proto.handle_status(at_ms(3), LOST, Status::Released { shard, epoch });
    rig.settle(at_ms(3));
    rig.lose(2_000);
    rig.wait(1_999 + LOST_MS_MAX);
    assert_eq!((rig.proto.ledger().lost_total(), &rig.reports[..]), (0, &[][..]), "its receiver is slow, not gone");
    rig.acknowledge(2_000 + LOST_MS_MAX, 1);
    assert_eq!((rig.reports.as_slice(), rig.released.as_slice()), (&[(LOST, 1, false)][..], &[][..]));
}

#[test]
fn a_restarted_device_starts_empty_and_takes_shards_once_the_view_has_its_generation() {
    let mut rig = Rig::new();
    rig.lose(2);
    rig.controls = [vec![], vec![]];
    rig.change(3, |view| view.shards[1].state = ShardState::Releasing);
    rig.change(4, |view| view.shards[0].state = ShardState::Releasing);
    assert_eq!(rig.controls[0], [], "nobody is there");
    assert!(rig.released.is_empty(), "C3, C6: its loss says it, and later");
    rig.proto.device_back(at_ms(10), LOST);
    rig.settle(at_ms(10));
    let of = |rig: &Rig, wanted: fn(&Control) -> bool| rig.controls[0].iter().filter(|c| wanted(c)).count();
    assert!(matches!(rig.controls[0][0], Control::Lease { deadline_ns } if deadline_ns == LEASE_MS * NS_PER_MS));
    assert_eq!(of(&rig, |control| matches!(control, Control::AddSet { .. })), 2);
    assert_eq!(of(&rig, |control| matches!(control, Control::Assign { .. })), 0);
    assert_eq!(rig.reports, []);
    rig.wait(2 + HANDOVER_MS);
    assert_eq!(rig.reports, [(LOST, 2, true)], "one word for both");
    // An older record than the report: what it has here is of the lost one.
    rig.change(600, |view| (view.shards[0].epoch, view.shards[0].state) = (2, ShardState::Resident));
    assert_eq!(of(&rig, |control| matches!(control, Control::Assign { .. })), 0, "C2");
    assert!(rig.proto.indices().1 < rig.view.index, "it is not in effect");
    rig.change(601, |view| {
        view.members[0].devices[0].generation = 2;
        view.shards[0].epoch = 3;
    });
    let assigned = |control: &Control| matches!(control, Control::Assign { epoch: Epoch(3), .. });
    assert_eq!(of(&rig, assigned), 1);
    assert_eq!(rig.proto.indices().1, rig.view.index);
    // Lost again: the next generation.
    rig.lose(700);
    rig.wait(700 + HANDOVER_MS);
    assert_eq!(rig.reports.last(), Some(&(LOST, 2, false)));
    rig.proto.device_back(at_ms(1500), LOST);
    rig.settle(at_ms(1500));
    assert_eq!(rig.reports.last(), Some(&(LOST, 3, true)));
}

#[test]
fn a_lost_member_is_reported_after_its_peers_close_their_rings_and_the_peers_keep_their_shards() {
    let (mut rig, group) = (Rig::in_groups_of(2), DeviceIndex(0));
    rig.tell(1, shard(0), 1, 1, 5);
    rig.tell(1, shard(1), 1, 1, 5);
    assert_eq!(rig.proto.poll_ingress(group, &mut Queue::default(), 100), 10);
    rig.proto.handle_ingress_done(at_ms(2), group, WorkerIndex(1), 2);
    rig.controls[0].clear();
    assert_eq!(rig.proto.member_lost(at_ms(3), group, 1), 2);
    rig.proto.handle_ingress_done(at_ms(4), group, WorkerIndex(0), 5);
    rig.wait(1_000);
    let away = |set| Control::Route { shard: ShardId::new(SetId(set), ShardIndex(1)), target: RouteTarget::Egress };
    assert!(matches!(rig.controls[0].pop(), Some(Control::Budget { .. })), "the others share its grant");
    assert_eq!(rig.controls[0], [away(1), away(2), Control::RouteCommit { version: 2 }]);
    let ledger = rig.proto.ledger();
    assert_eq!((ledger.ingress_done, ledger.lost_total(), ledger.pending_now), (7, 3, 0));
    rig.proto.member_closed(at_ms(1_000), group, 1);
    rig.wait(1_000 + HANDOVER_MS - 2);
    assert_eq!(rig.reports, []);
    rig.wait(1_000 + HANDOVER_MS);
    rig.proto.member_back(at_ms(2_000), group, 1);
    rig.change(2_000, |view| {
        view.members[0].devices[1].generation = 2;
        view.shards.iter_mut().filter(|shard| shard.index == 1).for_each(|shard| shard.epoch = 2);
    });
    assert_eq!(rig.reports, [(DeviceIndex(1), 1, false), (DeviceIndex(1), 2, true)]);
    assert!(rig.controls[0].contains(&Control::Assign { shard: shard(1), epoch: Epoch(2), worker: WorkerIndex(1) }));
}

/// Regression: it filled the agent, which then took nothing from any GPU and refused all clients.
#[test]
fn messages_to_a_lost_member_do_not_block_other_egress() {
    let (mut rig, group) = (Rig::in_groups_of(2), DeviceIndex(0));
    rig.proto.member_lost(at_ms(1), group, 1);
    let flood = vec![message(shard(0), shard(1)); rig.proto.config.outbound.channel_max];
    rig.proto.handle_egress(at_ms(2), group, &flood);
    rig.proto.handle_egress(at_ms(2), group, &[message(shard(0), shard(2))]);
    assert!(rig.proto.can_take_egress(at_ms(2)) > 0 && !rig.proto.outbound.is_congested());
    let (ledger, quarter) = (rig.proto.ledger(), flood.len() as u64 / 4);
    assert_eq!((ledger.outbound_now, ledger.dead[DeadReason::DeviceLost as usize]), (quarter + 1, 3 * quarter));
}
