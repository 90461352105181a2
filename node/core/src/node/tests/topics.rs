//! Long messages and subscriptions in the test network.

use std::collections::BTreeMap;

use ringfleet_abi::hash::mix64;
use ringfleet_abi::limits::MESSAGE_BYTES_MAX;
use ringfleet_abi::slots::join;
use ringfleet_abi::{ActorId, DeadReason, DeviceIndex, Envelope, Flags, Incarnation, NodeId, SessionId, SetId};
use ringfleet_control::NodeView;
use ringfleet_proto::peer::Lane;
use ringfleet_proto::subscription::{Gap, GapReason, Item, Merger};
use ringfleet_proto::wire::PROTOCOL_MAX;
use ringfleet_proto::wire::streams::{Response, slots};

use super::device::Device;
use super::net::{End, Faults, Net, fields};
use super::scenarios::{load, seeds};
use crate::config::NodeConfig;
use crate::node::NodeProto;

pub const TOPIC: u32 = 7;

/// The slots of a message. If `long`, its length and further bytes follow from its first.
pub fn stretched(message: Envelope, long: bool) -> Vec<Envelope> {
    let (mut payload, seq) = (message.payload().to_vec(), fields(&message).1);
    if long && seq % 3 == 0 {
        payload.extend((0..mix64(seq) % 493).map(|at| (at ^ seq) as u8));
    }
    message.split(&payload).collect()
}

/// The first slots of messages. Panics unless all are whole and undamaged.
pub fn firsts(slots: &[Envelope]) -> Vec<Envelope> {
    let first = |message: &[Envelope]| {
        let payload = join(message, &mut [0; MESSAGE_BYTES_MAX]).expect("a whole message").to_vec();
        assert_eq!(message.len(), usize::from(message[0].following_slots()) + 1);
        let seq = fields(&message[0]).1;
        assert!(payload.iter().skip(20).zip(0..).all(|(byte, at)| *byte == (at ^ seq) as u8), "C3: a damaged message");
        message[0]
    };
    slots.chunk_by(|_, next| next.is_continuation()).map(first).collect()
}

/// The number of slots. Panics like [`firsts`].
pub fn whole(slots: &[Envelope]) -> u64 {
    firsts(slots);
    slots.len() as u64
}

/// The subscription of client 0.
#[derive(Debug)]
pub struct Reader {
    pub merger: Merger,
    is_reading: bool,
    /// The last number of each publisher.
    last: BTreeMap<u64, u64>,
    received: u64,
    /// Messages missing between two of one publisher.
    holes: u64,
    gaps: Vec<Gap>,
}

impl Net {
    fn with_long_messages(seed: u64, faults: Faults) -> Self {
        let mut net = Self::with_migrations(seed, faults);
        net.long = true;
        net.nodes.iter_mut().flat_map(|node| &mut node.devices).for_each(|device| device.long = true);
        net
    }

    fn subscribed(seed: u64, faults: Faults, skip: bool) -> Self {
        let mut net = Self::with_long_messages(seed, faults);
        net.subscribe(skip);
        net.publish();
        net
    }

    fn publish(&mut self) {
        self.nodes.iter_mut().flat_map(|node| &mut node.devices).for_each(|device| device.publishes = true);
    }

    fn subscribe(&mut self, skip: bool) {
        let mut merger = Merger::new(1, TOPIC, skip);
        merger.handle_directory(&self.view);
        self.reader =
            Some(Reader { merger, is_reading: true, last: BTreeMap::new(), received: 0, holes: 0, gaps: Vec::new() });
        while self.reader().merger.waiting_for().is_some() {
            load(self, 1, if self.nodes[0].devices[0].publishes { 30 } else { 0 });
        }
    }

    fn reader(&mut self) -> &mut Reader {
        self.reader.as_mut().expect("subscribed")
    }

    /// Returns false for a frame that is not a subscription's.
    pub fn read_published(&mut self, node: Incarnation, frame: &[u8]) -> bool {
        let frame = ringfleet_proto::wire::streams::unpack(PROTOCOL_MAX, frame).expect("well formed");
        let Ok(Some(Response::Published { at, slots, .. })) = Response::decode(PROTOCOL_MAX, &frame) else {
            return false;
        };
        self.reader().merger.handle_published(node, at, slots);
        true
    }

    pub fn run_reader(&mut self) {
        let Some(mut reader) = self.reader.take() else { return };
        for node in self.nodes.iter().map(|node| Incarnation(node.incarnation)) {
            reader.merger.handle_link(node, self.clients[0].outbound.is_up(node));
        }
        // Reads in bursts, so that batches of several nodes and views wait.
        let is_reading = reader.is_reading && reader.merger.waiting_for().is_none() && self.rng.percent(2);
        while is_reading && let Some(item) = reader.merger.poll_item() {
            match item {
                Item::Gap(gap) => reader.gaps.push(gap),
                Item::Messages(bytes) => {
                    for (publisher, seq, _) in firsts(&slots(&bytes).collect::<Vec<_>>()).iter().map(fields) {
                        let last = reader.last.insert(publisher, seq).unwrap_or(seq - 1);
                        assert!(seq > last, "C3: {seq} of {publisher:#x} after {last}");
                        assert!(seq == last + 1 || !reader.gaps.is_empty(), "C3: {seq} after {last}, and no gap");
                        (reader.received, reader.holes) = (reader.received + 1, reader.holes + seq - last - 1);
                    }
                }
            }
        }
        while let Some((node, request)) = reader.merger.poll_request() {
            let node = self.nodes.iter().position(|of| of.incarnation == node.0).expect("a node");
            let (ours, theirs) = (self.wires_of(End::Client(0)), self.wires_of(End::Node(node)));
            if let Some(wire) = ours.into_iter().rfind(|wire| theirs.contains(wire)) {
                self.send(wire, 0, Lane::Answers, request.encode());
            }
        }
        self.reader = Some(reader);
    }

    /// Starts a new incarnation in the place of a dead node.
    fn rejoin(&mut self, at: usize, before: &NodeView) {
        self.view.index += 1;
        let (now, incarnation, node) = (self.now(), self.view.index, &mut self.nodes[at]);
        let config = NodeConfig {
            node: NodeId(at as u32 + 1),
            incarnation: Incarnation(incarnation),
            ..node.proto.config.clone()
        };
        (node.proto, node.incarnation, node.alive) = (NodeProto::new(now, config), incarnation, true);
        node.views.clear();
        node.proto.handle_lease(now, now.mono_ns + 1_000_000_000, now.wall_ms + 1_000);
        for (nth, device) in (0..).zip(&mut node.devices) {
            *device = Device::new(incarnation << 4 | nth, 2, device.slots);
            (device.long, device.publishes) = (true, true);
        }
        self.view.members.push(ringfleet_control::MemberView { incarnation, ..before.members[at].clone() });
        self.spread_view();
    }

    fn published(&self) -> u64 {
        self.nodes.iter().map(|node| node.proto.topic_stats().published).sum()
    }

    /// Lets the subscriber read all that is left. Returns what it received, and what it was told that it missed.
    fn read_all(&mut self) -> (u64, u64) {
        self.reader().is_reading = true;
        self.settle();
        (0..3_000).for_each(|_| self.step());
        (self.reader().received, self.reader().gaps.iter().filter_map(|gap| gap.missed).sum())
    }
}

const ROUGH: Faults = Faults { cut_once_in: 60, refuse_percent: 1, ..Faults::NONE };

fn described(gaps: &[Gap]) -> Vec<(GapReason, Option<u64>, &str)> {
    gaps.iter().map(|gap| (gap.reason, gap.missed, gap.node.as_str())).collect()
}

#[test]
fn long_messages_stay_whole_and_in_order_through_refusals_broken_links_and_migrations() {
    for seed in seeds(2) {
        let mut net = Net::with_long_messages(seed, ROUGH);
        net.churn(2_000, 20);
        net.assert_lossless(seed);
        assert!(net.sum(|ledger| ledger.client_in) > 2 * net.clients.iter().map(|client| client.asks).sum::<u64>());
    }
}

#[test]
fn long_messages_are_taken_back_and_reported_lost_whole() {
    for seed in seeds(2) {
        let mut net = Net::with_long_messages(seed, Faults { give_up_percent: 50, move_once_in: 300, ..ROUGH });
        load(&mut net, 1_000, 30);
        net.kill_and_await_lease(1);
        load(&mut net, 500, 30);
        net.settle();
        assert!(net.lost() > 0 && net.clients.iter().any(|client| client.taken_back > 0), "seed {seed}");
    }
}

#[test]
fn a_subscriber_gets_everything_in_each_publishers_order_through_migrations_and_broken_links() {
    for seed in seeds(2) {
        let mut net = Net::subscribed(seed, ROUGH, false);
        net.churn(2_000, 20);
        net.assert_lossless(seed);
        assert_eq!(net.read_all(), (net.published(), 0), "seed {seed}");
        assert!(net.published() > 2_000 && net.reader().gaps.is_empty(), "seed {seed}");
    }
}

#[test]
fn a_subscription_that_begins_during_migrations_has_no_holes() {
    for seed in seeds(3) {
        let mut net = Net::with_long_messages(seed, Faults::NONE);
        net.publish();
        net.churn(400, 0);
        net.subscribe(false);
        let before = net.published();
        net.churn(400, 0);
        let (received, _) = net.read_all();
        assert!(received >= net.published() - before && net.reader().gaps.is_empty(), "seed {seed}");
    }
}

#[test]
fn a_subscriber_gets_a_gap_for_a_lost_node_and_reads_a_new_node_from_its_first_message() {
    // With the last seed, a receiver still has messages of the lost node in its queue.
    for seed in seeds(2).chain([332_521_512]) {
        let mut net = Net::subscribed(seed, Faults::NONE, false);
        let before = net.view.clone();
        net.churn(400, 0);
        net.kill_and_await_lease(2);
        let (received, _) = net.read_all();
        let gaps = std::mem::take(&mut net.reader().gaps);
        assert_eq!(described(&gaps), [(GapReason::NodeLost, None, "n3")], "seed {seed}");
        // The subscriber learns of the new node long after it has begun to publish.
        net.rejoin(2, &before);
        let (published, late_ns) = (net.published(), net.now_ns + 200_000_000);
        net.clients[0].views.iter_mut().for_each(|(due_ns, _)| *due_ns = late_ns);
        net.churn(800, 0);
        assert!(net.nodes[2].proto.topic_stats().published > 0, "seed {seed}");
        assert_eq!(net.read_all(), (received + net.published() - published, 0), "seed {seed}");
        assert_eq!(net.reader().gaps, [], "seed {seed}");
    }
}

#[test]
fn a_subscriber_gets_a_gap_for_a_lost_device() {
    let mut net = Net::subscribed(1, Faults::NONE, false);
    load(&mut net, 300, 30);
    net.lose_device(0, 0);
    net.read_all();
    assert_eq!(described(&net.reader().gaps), [(GapReason::Dropped, None, "n1")]);
}

/// A subscriber that does not read, and a node with 2 MiB of queue memory on which an actor has published `count` messages.
fn stalled(skip: bool, count: u64) -> Net {
    let mut net = Net::subscribed(1, Faults::NONE, skip);
    net.reader().is_reading = false;
    net.nodes[0].proto.set_queue_memory(2 << 20);
    for seq in 1..=count {
        let payload = super::net::payload(5, seq, 0);
        let message = Envelope::new(ActorId::new(SetId(1), 5), ActorId::topic(TOPIC), 9, Flags::NONE, &payload);
        let now = net.now();
        net.nodes[0].proto.handle_egress(now, DeviceIndex(0), &[message.expect("fits")]);
        if seq % 500 == 0 {
            net.step();
            assert!(net.nodes[0].proto.topic_stats().slots <= 24 << 10, "C9: three quarters of the queue memory");
        }
    }
    net
}

#[test]
fn a_slow_subscriber_gets_the_gap_or_the_backpressure_that_it_chose() {
    for (skip, count, reason) in
        [(true, 20_000, Some(GapReason::Lagged)), (false, 12_000, None), (false, 60_000, Some(GapReason::Dropped))]
    {
        let mut net = stalled(skip, count);
        (0..100).for_each(|_| net.step());
        assert!(net.nodes.iter().all(|node| node.proto.flow.refuses(SetId(1)) != skip), "on every node");
        let (received, missed) = net.read_all();
        assert_eq!((received + missed, missed), (count, net.reader().holes));
        assert_eq!(net.reader().gaps.last().map(|gap| gap.reason), reason);
        assert!(net.nodes.iter().all(|node| !node.proto.flow.refuses(SetId(1))));
    }
}

#[test]
fn a_subscriber_is_reported_as_stalled_after_two_seconds_of_backpressure_without_reading() {
    for skip in [false, true] {
        let mut net = stalled(skip, 12_000);
        let (now, proto) = (net.now(), &mut net.nodes[0].proto);
        for (seconds, is_named) in [(0, false), (2, !skip)] {
            let later = ringfleet_proto::Now::new(now.mono_ns + seconds * 1_000_000_000, now.wall_ms + seconds * 1_000);
            proto.handle_lease(later, u64::MAX >> 1, later.wall_ms + 1_000);
            while proto.poll_action(later).is_some() {}
            let stall = proto.topic_stats().stall.map(|stall| (stall.topic, stall.session, stall.publisher));
            assert_eq!(stall, is_named.then_some((TOPIC, SessionId(1), Some(SetId(1)))));
        }
    }
}

#[test]
fn the_backpressure_of_a_disconnected_subscriber_ends_after_a_grace_period() {
    let mut net = stalled(false, 12_000);
    let link = net.nodes[0].proto.links.to_client(SessionId(1)).expect("connected");
    let now = net.now();
    net.nodes[0].proto.link_down(now, link);
    for (seconds, waits) in [(9, true), (11, false)] {
        let later = ringfleet_proto::Now::new(now.mono_ns + seconds * 1_000_000_000, now.wall_ms + seconds * 1_000);
        let proto = &mut net.nodes[0].proto;
        proto.handle_lease(later, u64::MAX >> 1, later.wall_ms + 1_000);
        while proto.poll_action(later).is_some() {}
        assert_eq!((proto.flow.refuses(SetId(1)), proto.topic_stats().slots > 0), (waits, waits));
    }
}

#[test]
fn a_reply_waits_for_its_client_and_a_fragment_is_a_dead_letter() {
    let mut net = Net::with_long_messages(1, Faults::NONE);
    net.step();
    let reply = |session| {
        let to = ActorId::client(SessionId(session), 1);
        Envelope::new(ActorId::new(SetId(1), 5), to, 9, Flags::REPLY, &[])
            .expect("fits")
            .split(&[1; 100])
            .collect::<Vec<_>>()
    };
    let (now, egress) = (net.now(), [&reply(1)[..3], &reply(1), &reply(1)[1..], &reply(77)].concat());
    egress.chunks(5).for_each(|batch| net.nodes[0].proto.handle_egress(now, DeviceIndex(0), batch));
    net.settle();
    let dead = |reason: DeadReason| net.sum(|ledger| ledger.dead[reason as usize]);
    assert_eq!((net.clients[0].replies, dead(DeadReason::ClientGone), dead(DeadReason::DeviceLost)), (4, 4, 6));
}
