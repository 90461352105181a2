//! The state machine of one node: where its shards are, which messages it accepts, and what it sends (C2, C3, C4, C7, C9).
//!
//! ```text
//!   link --Deliver--> [held?] --> filter --> worker queue --poll_ingress--> device
//!   link <--Answers-- filter <-- runs done <------------- handle_ingress_done
//!   link <--Deliver-- outbound channel <----------------- handle_egress
//!   link <--Replies--------------------------------------/
//!   coordinator --view, lease--> residence --> Device(control)
//! ```
//!
//! **Structure.** [`NodeProto`] holds one value per concern. Migration, durability, topics, scans and flow control keep their state
//! private and never see the node: `dispatch` lends each the parts that it needs. The message path (`deliver`, `egress`, `links`) and
//! the events that concern several parts (`reconcile`, `lost`) are methods of the node.
//!
//! **The shell's loop.** The shell reports events with `handle_*`, in the order in which they happen. It then calls
//! [`NodeProto::poll_ingress`] for each device and [`NodeProto::poll_action`] until nothing is left, and waits until
//! [`NodeProto::poll_timeout`]. Correctness depends on three rules:
//!
//! 1. *Egress before done.* A worker publishes its messages and refusals before it advances `ingress_done`. The shell reads the counter,
//!    takes all egress, and then reports the counter. So a refused message is never acknowledged as handled.
//! 2. *Egress before flushed.* Likewise, the shell reports a `RouteFlushed` only after all egress that was published before it. The node
//!    then has everything that a leaving shard sent (`residence::leaving`).
//! 3. *Controls stay in order*, and the shell asks [`NodeProto::can_read_data`] before it reads a frame from a data lane.
//!
//! **Refusals keep a client's order (C3), by go-back-N.** When a device refuses a client's message n as `busy`, it closes
//! the shard's *gate*. Nothing overtakes n, because:
//!
//! 1. The device refuses every later message of any client to that shard, until a gate marker arrives through the same ingress.
//! 2. When the agent sees the refusal, it withdraws the clients' messages that it has not pushed yet, and refuses new ones.
//! 3. The agent pushes the marker only after the worker is done with everything pushed before. So every message that was in the ring
//!    when the gate closed has been refused, not handled.
//! 4. Messages accepted later lie behind the marker, and the filter has gone back to n - 1, so they begin with n.
//!
//! Messages from actors pass the gate: the device dead-letters them instead of refusing them. Clients are also refused while any node
//! asks for backpressure on their set (`flow`). `shard_full` is no such refusal: it ends its message, which is acknowledged but not logged.
//! Only a producer's record closes the gate that way, and is taken back like a refused message.
//!
//! **Limits.** Controls carry no payload, messages have no timers of their own, and different senders are not ordered. Replies are not
//! retried: a reply whose client does not connect soon (`parked`) is a dead letter, and its ask ends as Unknown at its deadline (C4).

mod acks;
mod backlog;
mod borders;
mod buffers;
mod dead_letters;
mod deliver;
mod dispatch;
mod durability;
mod effects;
mod egress;
mod flow;
mod gatekeeper;
mod key_texts;
mod lease;
mod links;
mod lost;
mod migration;
mod parked;
mod producers;
mod reconcile;
mod replies;
mod residence;
pub mod retypes;
mod scans;
#[cfg(test)]
mod tests;
mod topics;
mod trunks;
mod worker;

use bytes::Bytes;
use ringfleet_abi::{DeadReason, DeviceIndex, Envelope, Incarnation, LostReason, NodeId, SetId, Status, WorkerIndex};
use ringfleet_control::NodeView;
use ringfleet_control::view::Fence;
use ringfleet_proto::limits::{PENDING_WORKER_MAX, SESSION_IDLE_MS};
use ringfleet_proto::now::Now;
use ringfleet_proto::outbound::{Outbound, OutboundConfig};
use ringfleet_proto::peer::{Lane, LinkId, Source};
use ringfleet_proto::wire::key_texts::Request as KeyRequest;
use ringfleet_proto::wire::producers::{Marks, Request as ProducerRequest};
use ringfleet_proto::wire::streams::Request;
use ringfleet_proto::wire::transfer::Transfer;
use ringfleet_proto::wire::{AnswersWriter, Frame, WireError, decode, decode_at};
use ringfleet_runs::{Bundle, Queue};

use self::acks::Acks;
use self::backlog::Backlog;
#[doc(hidden)]
pub use self::borders::Trespass;
#[doc(hidden)]
pub use self::buffers::RunStats;
use self::buffers::{Buffers, FrameBytes};
use self::dead_letters::DeadLetterLog;
use self::durability::Durable;
use self::effects::Effects;
use self::flow::Flow;
pub use self::flow::FlowReport;
use self::key_texts::Dictionaries;
#[doc(hidden)]
pub use self::key_texts::KeyTextStats;
use self::lease::Lease;
use self::links::Links;
pub use self::lost::DeviceAccount;
use self::migration::Migrations;
#[doc(hidden)]
pub use self::migration::RestoreTimers;
use self::parked::Parked;
#[doc(hidden)]
pub use self::producers::ProducerStats;
use self::producers::Producers;
use self::replies::Replies;
use self::residence::Residence;
use self::scans::Scans;
#[doc(hidden)]
pub use self::scans::ShardRows;
#[doc(hidden)]
pub use self::topics::TopicStats;
use self::topics::Topics;
#[doc(hidden)]
pub use self::trunks::TrunkStats;
use self::trunks::Trunks;
use crate::action::Action;
use crate::inbound::{Inbound, InboundConfig};
use crate::ledger::Ledger;
use crate::telemetry::{Histogram, SetTraffic, TrafficMeter};

/// The link of a node to itself: its own actors' messages for another of its devices.
const SELF_LINK: LinkId = LinkId(u64::MAX);

/// One device as the protocol sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeviceConfig {
    /// How many workers.
    pub workers: u16,
    /// Its parts that may be lost and come back by themselves, each with as many workers: the GPUs of a group. At least 1. To coordinators
    /// each is a device, numbered on through all devices of the node.
    pub members: u16,
    /// Slots of each worker's ingress ring: what may be outstanding per worker.
    pub ingress_capacity: u32,
    /// Sets that it can know ([`DeviceKind::sets_max`](ringfleet_control::DeviceKind::sets_max)).
    pub sets_max: usize,
}

/// What a node is made of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeConfig {
    /// This node.
    pub node: NodeId,
    /// This start of it.
    pub incarnation: Incarnation,
    /// Its devices, by index.
    pub devices: Vec<DeviceConfig>,
    /// Names of the actor types in the devices' type table, by index.
    pub types: Vec<String>,
    /// Actors that one shard may hold.
    pub actors_per_shard: u32,
    /// Bounds of what waits for other nodes.
    pub outbound: OutboundConfig,
    /// Envelopes accepted for one worker and not yet in its ingress ring.
    pub pending_worker_max: usize,
    /// How long a client session may be idle.
    pub session_idle_ms: u64,
}

impl NodeConfig {
    /// A node with these devices and types, and the default bounds.
    #[must_use]
    pub fn new(node: NodeId, incarnation: Incarnation, devices: Vec<DeviceConfig>, types: Vec<String>) -> Self {
        Self {
            node,
            incarnation,
            devices,
            types,
            actors_per_shard: 1 << 16,
            outbound: OutboundConfig::default(),
            pending_worker_max: PENDING_WORKER_MAX,
            session_idle_ms: SESSION_IDLE_MS,
        }
    }
}

/// Why a link must be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    /// Not a frame.
    #[error("malformed frame")]
    Wire(#[from] WireError),
    /// The link is not known, or was closed.
    #[error("a frame on a link that is not up")]
    UnknownLink,
    /// The frame is about another source than the link's (C11).
    #[error("the frame's sender does not match the link's identity")]
    WrongSource,
    /// The frame may not travel on this lane or between these peers.
    #[error("unexpected frame kind on this stream")]
    WrongLane,
    /// The shell went on reading data although it was told not to.
    #[error("too many frames are waiting for the directory or the lease")]
    TooManyHeld,
}

/// The protocol of one agent. See the module's documentation.
#[derive(Debug)]
pub struct NodeProto {
    config: NodeConfig,
    /// The last time that the shell told.
    now: Now,
    lease: Lease,
    effects: Effects,
    residence: Residence,
    /// By type: the bytes of the longest message that it handles.
    longest_messages: Vec<usize>,

    // The message path.
    links: Links,
    inbound: Inbound,
    trunks: Trunks,
    acks: Acks,
    outbound: Outbound,
    replies: Replies,
    parked: Parked,
    flow: Flow,
    buffers: Buffers,
    backlog: Backlog,

    // Protocols that borrow a context (`dispatch`).
    migrations: Migrations,
    durable: Durable,
    topics: Topics,
    /// Sets whose clients wait for a queue outside the protocol.
    held_back: Vec<SetId>,
    scans: Scans,
    dictionaries: Dictionaries,
    producers: Producers,

    // Counters.
    ledger: Ledger,
    dead_letters: DeadLetterLog,
    traffic: TrafficMeter,
}

impl NodeProto {
    /// A node without a view and without a lease: nothing is accepted or sent yet.
    #[must_use]
    pub fn new(now: Now, config: NodeConfig) -> Self {
        let source = Source::Node(config.incarnation);
        let mut outbound = Outbound::new(source, config.outbound).without_events();
        outbound.peer_up(now, config.incarnation, ringfleet_proto::wire::PROTOCOL_MAX);
        let inbound =
            Inbound::new(InboundConfig { session_idle_ms: config.session_idle_ms, ..InboundConfig::default() });
        Self {
            now,
            lease: Lease::default(),
            effects: Effects::default(),
            residence: Residence::new(&config),
            links: Links::default(),
            inbound,
            trunks: Trunks::default(),
            acks: Acks::default(),
            outbound,
            replies: Replies::default(),
            parked: Parked::default(),
            longest_messages: Vec::new(),
            flow: Flow::new(&config),
            buffers: Buffers::default(),
            backlog: Backlog::default(),
            migrations: Migrations::default(),
            durable: Durable::default(),
            topics: Topics::default(),
            held_back: Vec::new(),
            scans: Scans::default(),
            dictionaries: Dictionaries::default(),
            producers: Producers::default(),
            ledger: Ledger::default(),
            dead_letters: DeadLetterLog::default(),
            traffic: TrafficMeter::default(),
            config,
        }
    }

    // ---- coordinator and devices ----

    /// A view has come from the coordinator. One that is not younger than the last is ignored.
    pub fn handle_view(&mut self, now: Now, view: &NodeView) {
        if view.index <= self.residence.view_index() || self.lease.is_revoked() {
            return;
        }
        self.residence.set_view_index(view.index);
        tracing::trace!(target: "fence", incarnation = self.config.incarnation.0, index = view.index, "saw");
        if view.fence(self.config.incarnation) == Fence::Fenced {
            self.lease.revoke();
            self.effects.push(Action::Fenced);
            return;
        }
        self.links.see_members(view);
        self.see_borders(view);
        self.outbound.handle_view(now, view);
        self.topics.handle_view(now.mono_ns, view, self.config.incarnation.0);
        self.detach_sources(|source| matches!(source, Source::Node(node) if view.fence(node) == Fence::Fenced));
        self.trunks.mark_stale();
        self.inbound.forget_nodes(|incarnation| view.fence(incarnation) == Fence::Fenced);
        self.dictionaries.handle_view(view, self.config.incarnation.0);
        self.producers.handle_view(view, self.config.incarnation.0);
        self.see_groups(now, view);
        self.migrations.handle_view(now, view, self.config.incarnation.0, &mut self.ledger);
        self.backlog.handle_view(now, view);
        self.place(view);
        self.report_left();
        self.meet_members(now, view);
        self.release_held(now);
    }

    /// A device has said something.
    pub fn handle_status(&mut self, now: Now, device: DeviceIndex, status: Status) {
        self.now = now;
        let is_taken = self.flow.handle_status(device, status, &mut self.dead_letters)
            || self.with_durable(|durable, cx| durable.handle_status(device, status, cx))
            || self.with_migrations(|migrations, cx| migrations.handle_status(device, status, cx));
        if !is_taken {
            self.placement_status(device, status);
        }
    }

    /// The lease lasts until then, on both clocks (C2). The first one makes the node begin.
    pub fn handle_lease(&mut self, now: Now, end_mono_ns: u64, end_wall_ms: u64) {
        if self.is_fenced(now) {
            self.outbound.restart_relief(now);
        }
        self.lease.renew(end_mono_ns, end_wall_ms);
        let incarnation = self.config.incarnation.0;
        tracing::trace!(target: "fence", incarnation, end_ns = end_mono_ns, lease_end_ms = end_wall_ms, "held");
        for device in 0..self.config.devices.len() as u16 {
            self.residence.submit(DeviceIndex(device), self.lease.control(), &mut self.effects);
        }
        self.release_held(now);
    }

    /// The sets whose idle actors are removed, each with its time in milliseconds. It may name sets that the view does not have yet.
    pub fn handle_expiring(&mut self, sets: &[(u16, u64)]) {
        self.residence.set_expiring(sets, &mut self.effects);
    }

    /// From now on the handlers of a set see the table with this ticket in this slot. The devices must have been told to load it.
    pub fn bind_table(&mut self, set: SetId, slot: u16, table: u64) {
        self.residence.bind_table(set, slot, table, &mut self.effects);
    }

    /// Repeats the bindings of a device that has been told again to load a table.
    pub fn bind_tables_again(&mut self, device: DeviceIndex) {
        self.residence.tell_tables(device, None, &mut self.effects);
    }

    /// Sets the memory up to which the hashed shards of each CPU device grow. Call before the first view.
    pub fn set_actor_memory(&mut self, bytes: u64) {
        self.residence.set_actor_memory(bytes);
    }

    /// Whether nothing may be accepted or sent now (C2).
    #[must_use]
    pub fn is_fenced(&self, now: Now) -> bool {
        self.lease.is_over(now)
    }

    /// The placement index of the view in use, and the one through which everything is in effect here.
    #[must_use]
    pub fn indices(&self) -> (u64, u64) {
        (self.residence.view_index(), self.residence.applied_index())
    }

    /// Envelopes have come out of a device. They must not be many more than [`NodeProto::can_take_egress`] allowed.
    pub fn handle_egress(&mut self, now: Now, device: DeviceIndex, envelopes: &[Envelope]) {
        self.now = now;
        self.outbound.set_now(now);
        self.egress_batch(device, envelopes);
        self.regulate();
    }

    /// The same for messages that a device has sorted and packed.
    pub fn handle_bundle(&mut self, now: Now, device: DeviceIndex, bundle: Bundle) {
        self.now = now;
        self.outbound.set_now(now);
        self.egress_bundle(device, bundle);
        self.regulate();
        self.bound_buffers();
    }

    /// How many envelopes may be taken from the egress of all devices now.
    #[must_use]
    pub fn can_take_egress(&self, now: Now) -> usize {
        if self.is_fenced(now) || self.durable.is_full() { 0 } else { self.outbound.can_take_egress(now) }
    }

    /// A worker is done with so many ingress envelopes since it began. Whatever it published to egress before must have been
    /// handed over first.
    pub fn handle_ingress_done(&mut self, now: Now, device: DeviceIndex, worker: WorkerIndex, done_total: u64) {
        self.now = now;
        let queue = self.residence.queue_mut(device, worker);
        let has_moved = queue.is_awaited() && queue.done_total() < done_total;
        queue.set_done(now.mono_ns, done_total);
        queue.timer.finished(now.mono_ns, done_total);
        self.finish_done(device, worker);
        self.finish_skip(device, worker);
        if has_moved {
            self.residence.awaited_moved(device, worker, now, &self.outbound, &mut self.effects);
        }
    }

    /// Appends up to `room` envelopes for the ingress of `device`, in order for each worker and never more than its ring takes;
    /// they count as pushed. The last message may exceed `room`: none is cut. Returns how many.
    pub fn poll_ingress(&mut self, device: DeviceIndex, into: &mut Queue, room: usize) -> usize {
        self.residence.poll_ingress(self.now, device, into, room)
    }

    /// Whether a client's ask was accepted since the last call, so that a reply is worth polling for.
    pub fn take_asked(&mut self) -> bool {
        self.traffic.take_asked()
    }

    // ---- frames ----

    /// A frame has come. Ask [`NodeProto::can_read_data`] before reading one from a data lane.
    ///
    /// # Errors
    /// [`ProtocolError`]: the link is down for the protocol now, and an [`Action::Close`] follows.
    pub fn handle_frame(&mut self, now: Now, link: LinkId, lane: Lane, frame: &[u8]) -> Result<(), ProtocolError> {
        self.handle_bytes(now, link, lane, FrameBytes::borrowed(frame))
    }

    /// As [`NodeProto::handle_frame`], but runs refer to the frame itself and not to a copy.
    ///
    /// # Errors
    /// The same.
    pub fn handle_shared_frame(
        &mut self,
        now: Now,
        link: LinkId,
        lane: Lane,
        frame: &Bytes,
    ) -> Result<(), ProtocolError> {
        self.handle_bytes(now, link, lane, FrameBytes::shared(frame))
    }

    fn handle_bytes(&mut self, now: Now, link: LinkId, lane: Lane, frame: FrameBytes<'_>) -> Result<(), ProtocolError> {
        if self.links.get(link).is_none() {
            return Err(ProtocolError::UnknownLink);
        }
        let result = self.take_frame(now, link, lane, frame);
        if result.is_err() {
            self.close(now, link, ringfleet_proto::peer::CloseReason::ProtocolError);
        }
        result
    }

    fn take_frame(&mut self, now: Now, id: LinkId, lane: Lane, frame: FrameBytes<'_>) -> Result<(), ProtocolError> {
        let bytes = frame.bytes;
        let Some(link) = self.links.get(id) else { return Err(ProtocolError::UnknownLink) };
        let peer = link.peer;
        if let Some(transfer) = Transfer::decode(link.version, bytes)? {
            let (Lane::Answers | Lane::Bulk, Source::Node(from)) = (lane, peer.source()) else {
                return Err(ProtocolError::WrongLane);
            };
            self.now = now;
            self.with_migrations(|migrations, cx| migrations.handle_transfer(id, from, transfer, cx));
            return Ok(());
        }
        if let Some(request) = Request::decode(link.version, bytes)? {
            let (Lane::Answers, Source::Client(session)) = (lane, peer.source()) else {
                return Err(ProtocolError::WrongLane);
            };
            self.now = now;
            self.handle_request(id, session, request);
            return Ok(());
        }
        if let Some(request) = KeyRequest::decode(link.version, bytes)? {
            match (lane, request) {
                _ if !peer.source().is_client() => return Err(ProtocolError::WrongLane),
                // It stays in order with the messages around it.
                (Lane::Data, KeyRequest::Name { placement_index, .. }) => {
                    if link.is_holding() || self.must_wait_for(now, placement_index) {
                        return self.hold(now, id, bytes, placement_index);
                    }
                }
                (Lane::Answers, KeyRequest::Lookup { .. }) => {}
                _ => return Err(ProtocolError::WrongLane),
            }
            self.now = now;
            self.handle_key_texts(id, request);
            return Ok(());
        }
        if let Some(request) = ProducerRequest::decode(link.version, bytes)? {
            let (Lane::Answers, Source::Client(session)) = (lane, peer.source()) else {
                return Err(ProtocolError::WrongLane);
            };
            self.now = now;
            self.handle_producer(id, session, request);
            return Ok(());
        }
        if let Some(marks) = Marks::decode(link.version, bytes)? {
            if lane != Lane::Data || !peer.source().is_client() {
                return Err(ProtocolError::WrongLane);
            }
            if link.is_holding() {
                return self.hold(now, id, bytes, 0);
            }
            if let Some(link) = self.links.get_mut(id) {
                link.marks = Some(marks);
            }
            return Ok(());
        }
        match (lane, decode_at(link.version, bytes)?) {
            (Lane::Data, Frame::Deliver(deliver)) => {
                if deliver.header.source != peer.source() {
                    return Err(ProtocolError::WrongSource);
                }
                if link.is_holding() || self.must_hold(now, &deliver) {
                    let index = deliver.header.placement_index;
                    return self.hold(now, id, bytes, index);
                }
                if !self.deliver(now, id, &deliver, frame) {
                    self.refuse_fenced(now, id);
                }
                Ok(())
            }
            (Lane::Answers, Frame::Pressure(frame)) if !peer.source().is_client() => {
                self.flow.heard(id, frame.pressure());
                Ok(())
            }
            (Lane::Answers, Frame::Answers(answers)) => {
                let ringfleet_proto::peer::PeerIdentity::Node { incarnation, .. } = peer else {
                    return Err(ProtocolError::WrongLane);
                };
                if answers.source != self.outbound.source() {
                    return Err(ProtocolError::WrongSource);
                }
                self.outbound.handle_answers(now, incarnation, answers.iter());
                self.report_left();
                Ok(())
            }
            (Lane::Answers, Frame::Goodbye(_)) => {
                self.link_down(now, id);
                Ok(())
            }
            _ => Err(ProtocolError::WrongLane),
        }
    }

    /// Whether the next frame may be read from the data lane of this link. Ask again after any `handle_*`.
    #[must_use]
    pub fn can_read_data(&self, now: Now, link: LinkId) -> bool {
        let idle = self.links.get(link).is_none_or(|link| !link.is_holding());
        let is_awaited = || self.links.get(link).is_some_and(|link| self.backlog.awaits(now, link.peer.source()));
        let has_room = || self.residence.has_room(now.mono_ns, self.config.pending_worker_max);
        let has_crowded = || self.links.get(link).is_some_and(|link| self.has_crowded(now, link.peer.source()));
        idle && !self.is_fenced(now) && (has_room() && !has_crowded() || is_awaited())
    }

    // ---- time and effects ----

    /// Time has passed.
    pub fn handle_timeout(&mut self, now: Now) {
        self.now = now;
        self.outbound.handle_timeout(now);
        if !self.is_fenced(now) {
            self.outbound.relieve(now);
            self.regulate();
        }
        self.look_at_trunks(now);
        self.inbound.expire(now.mono_ns);
        self.parked.expire(now, |message| self.dead_letters.record(message, DeadReason::ClientGone, &mut self.ledger));
        self.report_left();
        self.residence.advance_waits(now, &mut self.effects);
        self.settle_routes();
        self.links.dial(now, &mut self.effects);
        self.give_up_held(now);
    }

    /// When [`NodeProto::handle_timeout`] has something to do, in monotonic ns.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<u64> {
        let always = [
            self.outbound.poll_timeout(),
            self.inbound.next_sweep(),
            self.trunks.due_ns(),
            self.links.due_ns(),
            self.parked.due_ns(),
            self.residence.left_due_ns(self.now),
            self.residence.waits_due_ns(),
            self.residence.detours_due_ns(self.now, &self.outbound),
        ];
        // Nothing is sent or answered while the lease is over, so nothing of that is due either.
        let under_lease = (!self.is_fenced(self.now)).then(|| {
            [
                self.inbound.has_due().then(|| self.acks.due_ns(&self.inbound)),
                self.outbound.relief_due_ns(),
                self.flow.due_ns(),
                self.topics.due_ns(),
                self.scans.due_ns(),
                self.dictionaries.due_ns(),
                self.migrations.due_ns(),
                self.durable.due_ns(),
                self.backlog.due_ns(),
            ]
        });
        always.into_iter().chain(under_lease.into_iter().flatten()).flatten().min()
    }

    /// The next thing to do. Nothing is sent while the lease is over.
    pub fn poll_action(&mut self, now: Now) -> Option<Action> {
        self.now = now;
        loop {
            self.review_trunks();
            self.regulate();
            if let Some(action) = self.effects.pop() {
                return Some(action);
            }
            if self.is_fenced(now) {
                return None;
            }
            if let Some(action) = self.replies.poll(&mut self.links, &mut self.effects) {
                // Acknowledgements ride along: one packet less to send, and one wake-up less for its receiver.
                self.acks.flush();
                return Some(action);
            }
            match self.poll_answers(now) {
                Polled::Action(action) => return Some(action),
                Polled::Looped => continue,
                Polled::Nothing => {}
            }
            match self.poll_data(now) {
                Polled::Action(action) => return Some(action),
                Polled::Looped => continue,
                Polled::Nothing => {}
            }
            if self.advance_topics() || self.with_scans(Scans::advance) || self.advance_sweeps() {
                continue;
            }
            if !self.advance_migrations() && !self.advance_groups() && !self.advance_backlog() {
                return None;
            }
        }
    }

    fn poll_answers(&mut self, now: Now) -> Polled {
        let Some((link, source, answers)) = self.acks.poll(now, &mut self.inbound) else { return Polled::Nothing };
        if link == SELF_LINK {
            for answer in answers {
                self.outbound.handle_answer(now, self.config.incarnation, answer);
            }
            self.settle_routes();
            self.report_left();
            return Polled::Looped;
        }
        let mut frame = self.effects.spare_frame();
        let mut writer = AnswersWriter::new(&mut frame, self.links.version_of(link), source);
        answers.iter().for_each(|answer| writer.answer(answer));
        writer.finish();
        Polled::Action(Action::Send { link, lane: Lane::Answers, frame })
    }

    fn poll_data(&mut self, now: Now) -> Polled {
        let mut frame = self.effects.spare_frame();
        let Some(peer) = self.outbound.poll_frame(self.lease.end_wall_ms(), &mut frame) else {
            self.effects.recycle(frame);
            return Polled::Nothing;
        };
        if peer == self.config.incarnation {
            if let Ok(Frame::Deliver(deliver)) = decode(&frame) {
                self.deliver(now, SELF_LINK, &deliver, FrameBytes::borrowed(&frame));
            }
            self.effects.recycle(frame);
            return Polled::Looped;
        }
        match self.links.to_node(peer.0) {
            Some(link) => {
                let (incarnation, lease_end_ms) = (self.config.incarnation.0, self.lease.end_wall_ms());
                tracing::trace!(target: "fence", incarnation, lease_end_ms, "published");
                Polled::Action(Action::Send { link, lane: Lane::Data, frame })
            }
            // Cannot happen while `peer_up` and `links` change together; the channel sends it again with the next link.
            None => Polled::Looped,
        }
    }

    /// Gives a sent frame's buffer back for reuse.
    pub fn recycle(&mut self, frame: Vec<u8>) {
        self.effects.recycle(frame);
    }

    // ---- counters ----

    /// What has been counted (C7).
    #[must_use]
    pub fn ledger(&self) -> Ledger {
        let (out, inbound) = (self.outbound.stats(), self.inbound.stats());
        let mut ledger = self.ledger;
        for (sum, lost) in ledger.lost.iter_mut().zip(out.lost) {
            *sum += lost;
        }
        ledger.node_out += out.handled;
        ledger.outbound_now = out.queued_now + self.migrations.in_custody() + self.durable.in_custody();
        ledger.outbound_now += self.parked.len() + self.backlog.returned();
        ledger.channels_lost = out.channels_lost;
        ledger.busy_answers = inbound.busy_answers;
        ledger.moved_answers = inbound.moved_answers;
        ledger.channel_lost_answers = inbound.channel_lost_answers;
        ledger.duplicates = inbound.duplicates;
        ledger.sessions_expired = inbound.expired;
        ledger
    }

    /// Traffic by set id since the last call.
    #[doc(hidden)]
    pub fn take_traffic(&mut self) -> Vec<(u16, SetTraffic)> {
        self.traffic.take(self.now.mono_ns, |set| self.residence.set(SetId(set)).is_some())
    }

    /// For each worker of a device: the depth of its ingress queue, and the delays since the last call.
    #[doc(hidden)]
    pub fn take_queue_delays(&mut self, device: DeviceIndex) -> impl ExactSizeIterator<Item = (u64, Histogram)> {
        let queues = self.residence.queues_mut(device).iter_mut();
        queues.map(|queue| (queue.depth(), std::mem::take(&mut queue.timer.delay)))
    }

    /// This incarnation is fenced or ends: reports what it holds as lost. Returns how many messages. Whatever the devices had
    /// published must have been handed over before; nothing is accepted, sent or answered afterwards (C2, C7).
    pub fn abandon(&mut self, reason: LostReason) -> u64 {
        self.lease.revoke();
        let lost: u64 = (0..self.residence.member_count()).map(|member| self.give_up_pending(member, reason)).sum();
        let held = self.parked.abandon() + self.migrations.abandon(&mut self.ledger) + self.durable.abandon();
        let held = held + self.backlog.lose_returned(|_, _| true);
        self.ledger.lost[reason as usize] += held;
        lost + held + self.outbound.abandon(reason)
    }

    /// Shards resident here, in any state.
    #[must_use]
    pub fn resident_shards(&self) -> usize {
        self.residence.resident_count()
    }
}

enum Polled {
    Action(Action),
    /// Something went from this node to itself: look again.
    Looped,
    Nothing,
}
