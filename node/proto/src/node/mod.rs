//! Everything that one agent decides (C2, C3, C4, C7, C9): where its shards are, what comes in, what goes out.
//!
//! ```text
//!   link --Deliver--> [held?] --> filter --> worker queue --poll_ingress--> device
//!   link <--Answers-- filter <-- runs done <------------- handle_ingress_done
//!   link <--Deliver-- outbound channel <----------------- handle_egress
//!   link <--Replies--------------------------------------/
//!   coordinator --view, lease--> residence --> Device(control)
//! ```
//!
//! **How the shell calls it.** Any `handle_*` in the order in which things happen; then [`NodeProto::poll_ingress`] for each
//! device and [`NodeProto::poll_action`] until there is nothing left; then it waits until [`NodeProto::poll_timeout`]. Three rules
//! carry correctness:
//!
//! 1. *Egress before done.* Workers publish what they send, and verdicts, before they advance `ingress_done`. The shell reads the
//!    counter first, then takes all of the egress, and then reports the counter. So a message is never acknowledged as handled
//!    before the verdict that says that it was refused has been seen.
//! 2. *Egress before flushed.* In the same way it reports a `RouteFlushed` only after all egress that was published before it: what a
//!    shard that leaves has sent is then here (`leaving`).
//! 3. *Controls in order*, and the shell asks [`NodeProto::can_read_data`] before it takes a frame from a data lane.
//!
//! **Lease (C2).** After its end nothing is accepted, sent or answered; everything is kept, and a renewal goes on where it
//! stopped. Frames carry the end of the lease by the wall clock, so a frame that a paused process sends late is refused by
//! who gets it. Devices have the same deadline on the monotonic clock, which they share with the agent.
//!
//! **A device refuses a client's message (C3).** The device refuses message n of a client for a shard (`busy`, `shard_full`) and,
//! by closing the shard's gate, every later message of any client to it. Why nothing overtakes n: (a) in the device, everything
//! of a client behind n is refused until a gate marker comes through the same ingress; (b) the agent takes back what it has not
//! pushed yet and refuses new messages of clients to the shard from the moment it sees the verdict; (c) the marker is pushed only
//! after the worker is done with everything that was pushed before, so every message that was in the ring when the gate closed
//! has been refused, not handled; (d) what is accepted afterwards lies behind the marker, and filters have gone back to n - 1,
//! so it begins with n. Messages of actors pass the gate; for them the device has dead letters, not refusals.
//!
//! **What a client may flood.** A client's messages are accepted only while no node asks for backpressure on their set (`flow`).
//!
//! Deliberately absent: payloads in controls, per-message timers, ordering between different senders, and any retry of
//! replies: a reply whose client does not connect soon (`parked`) is a dead letter, its ask ends as Unknown at its deadline (C4).

mod deliver;
mod detours;
mod durability;
mod egress;
mod flow;
mod gatekeeper;
mod leaving;
mod links;
mod lost;
mod measurements;
mod migration;
mod parked;
mod requests;
mod residence;
mod scans;
#[cfg(test)]
mod tests;
mod topics;
mod worker;

use std::collections::{BTreeMap, VecDeque};

use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_abi::{
    Control, DeviceIndex, Envelope, Epoch, Incarnation, KeySpace, LostReason, NodeId, RouteTarget, SetId, ShardId,
    ShardIndex, Status, WorkerIndex,
};

use self::detours::Detours;
use self::durability::Durable;
pub use self::flow::FlowReport;
use self::flow::{DeviceFlow, Flow};
use self::leaving::Leaving;
use self::links::{Dial, Link};
pub use self::lost::DeviceAccount;
use self::lost::Member;
use self::migration::Migration;
#[doc(hidden)]
pub use self::migration::{RestoreTimers, ShardImage};
use self::residence::{Placed, Resident};
#[doc(hidden)]
pub use self::scans::ShardRows;
#[doc(hidden)]
pub use self::topics::TopicStats;
use self::worker::WorkerQueue;
use crate::action::Action;
use crate::control::NodeView;
use crate::control::view::{FailureView, Fence};
use crate::inbound::{Inbound, InboundConfig};
use crate::ledger::Ledger;
use crate::limits::{ACK_INTERVAL_NS, FRAME_ANSWERS_MAX, PENDING_WORKER_MAX, SESSION_IDLE_MS, SPARE_FRAMES_MAX};
use crate::map::IdMap;
use crate::now::Now;
use crate::outbound::{Outbound, OutboundConfig};
use crate::peer::{Lane, LinkId, Source};
use crate::table::ShardTable;
use crate::telemetry::TrafficMeter;
use crate::wire::failed_tells::FailedTells;
use crate::wire::streams::Request;
use crate::wire::transfer::Transfer;
use crate::wire::{Answer, AnswersWriter, Frame, WireError, decode, decode_at};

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
    /// Sets that it can know ([`DeviceKind::sets_max`](crate::control::DeviceKind::sets_max)).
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

#[derive(Clone, Copy, Debug)]
struct SetEntry {
    tag: u32,
    type_index: Option<u16>,
    keys: KeySpace,
    shards: u16,
    /// What devices have been told of failed actors.
    failures: FailureView,
    /// Whether it is being deleted: its shards will live nowhere.
    deleting: bool,
}

/// One device: its queues and what it has been told.
#[derive(Debug)]
struct DevicePort {
    /// Whether it is here. If not, it was lost as a whole.
    here: bool,
    /// What it was given and has given.
    account: DeviceAccount,
    workers: Vec<WorkerQueue>,
    flow: DeviceFlow,
    routes: ShardTable<RouteTarget>,
    /// Sets whose routes it has not been told yet.
    new_sets: Vec<SetId>,
    /// Assignments under way.
    assigning: u32,
    /// Shards whose set's routes are being adopted.
    opening: u32,
    /// Version of its route table.
    version: u64,
    /// The version of which it has said that it is flushed.
    flushed: u64,
    /// The last version that added a set or paused a shard. No migrated shard starts before it is flushed.
    barrier: u64,
    /// Whether routes were told since the last commit.
    routes_changed: bool,
    /// Whether a shard leaves: the commit does not wait for assignments.
    urgent: bool,
    /// Shards that its workers do not reach directly.
    detours: Detours,
    /// Where the next turn of `poll_ingress` begins.
    turn: usize,
    /// The first slots of a message whose others are in the next batch of egress.
    partial: Vec<Envelope>,
}

impl DevicePort {
    /// Of a device that knows nothing yet.
    fn new(config: &DeviceConfig) -> Self {
        Self {
            here: true,
            account: DeviceAccount::default(),
            workers: (0..config.workers).map(|_| WorkerQueue::new(config.ingress_capacity)).collect(),
            flow: DeviceFlow::default(),
            routes: ShardTable::default(),
            new_sets: Vec::new(),
            assigning: 0,
            opening: 0,
            version: 0,
            flushed: 0,
            barrier: 0,
            routes_changed: false,
            urgent: false,
            detours: Detours::default(),
            turn: 0,
            partial: Vec::new(),
        }
    }

    /// Whether it has been told of a set.
    fn knows(&self, set: SetId) -> bool {
        self.routes.of(ShardId::new(set, ShardIndex(0))).is_some()
    }
}

/// The protocol of one agent. See the module's documentation.
#[derive(Debug)]
pub struct NodeProto {
    config: NodeConfig,
    /// The last time that the shell told.
    now: Now,
    ledger: Ledger,
    pending_now: u64,
    traffic: TrafficMeter,

    // Placement.
    view_index: u64,
    applied_index: u64,
    asked_index: u64,
    live: IdMap<u64, ()>,
    sets: Vec<Option<SetEntry>>,
    placement: ShardTable<Placed>,
    resident_of: ShardTable<u32>,
    residents: Vec<Option<Resident>>,
    residents_free: Vec<u32>,
    /// Shards whose gate for clients is closed.
    gated: Vec<u32>,
    devices: Vec<DevicePort>,
    /// The members of all devices, by the index that coordinators know them by.
    members: Vec<Member>,
    /// Migrations from or to this node, oldest first.
    migrations: Vec<Migration>,
    /// The last epoch given to a device, for each shard that a migration has assigned here.
    device_epochs: IdMap<ShardId, Epoch>,
    durable: Durable,

    // Lease.
    lease_end_ns: u64,
    lease_end_wall_ms: u64,
    fenced_for_ever: bool,

    // Messages.
    flow: Flow,
    inbound: Inbound,
    outbound: Outbound,
    parked: parked::Parked,
    topics: topics::Topics,
    scans: scans::Scans,

    // Links.
    links: IdMap<u64, Link>,
    nodes: IdMap<u64, LinkId>,
    clients: IdMap<u32, LinkId>,
    dials: IdMap<u64, Dial>,
    replying: Vec<LinkId>,
    /// By session, for its next connection.
    failed_tells: BTreeMap<ringfleet_abi::SessionId, FailedTells>,
    held_links: u32,

    // Effects.
    /// Released shards whose release has not been reported; at most one entry per release under way.
    leaving: Vec<Leaving>,
    /// Frames of channels that broke for the loss of a device may still be taken until then: no loss and no release is reported before.
    quiet_ns: u64,
    actions: VecDeque<Action>,
    spare: Vec<Vec<u8>>,
    answers: Vec<Answer>,
    /// When acknowledgements may be sent again.
    ack_next_ns: u64,
    /// Until when those that only say "accepted" wait for ones that say "handled"; 0 if there are none.
    ack_hold_ns: u64,
    ack_flushing: bool,
}

impl NodeProto {
    /// A node without a view and without a lease: nothing is accepted or sent yet.
    #[must_use]
    pub fn new(now: Now, config: NodeConfig) -> Self {
        let devices: Vec<DevicePort> = config.devices.iter().map(DevicePort::new).collect();
        let members = Member::all_of(&config.devices);
        let source = Source::Node(config.incarnation);
        let mut outbound = Outbound::new(source, config.outbound).without_events();
        outbound.peer_up(now, config.incarnation);
        let inbound =
            Inbound::new(InboundConfig { session_idle_ms: config.session_idle_ms, ..InboundConfig::default() });
        Self {
            config,
            now,
            ledger: Ledger::default(),
            pending_now: 0,
            traffic: TrafficMeter::default(),
            view_index: 0,
            applied_index: 0,
            asked_index: 0,
            live: IdMap::default(),
            sets: Vec::new(),
            placement: ShardTable::default(),
            resident_of: ShardTable::default(),
            residents: Vec::new(),
            residents_free: Vec::new(),
            gated: Vec::new(),
            devices,
            members,
            migrations: Vec::new(),
            device_epochs: IdMap::default(),
            durable: Durable::default(),
            lease_end_ns: 0,
            lease_end_wall_ms: 0,
            fenced_for_ever: false,
            flow: Flow::new(),
            inbound,
            outbound,
            parked: parked::Parked::default(),
            topics: topics::Topics::default(),
            scans: scans::Scans::default(),
            links: IdMap::default(),
            nodes: IdMap::default(),
            clients: IdMap::default(),
            dials: IdMap::default(),
            replying: Vec::new(),
            failed_tells: BTreeMap::new(),
            held_links: 0,
            leaving: Vec::new(),
            quiet_ns: 0,
            actions: VecDeque::new(),
            spare: Vec::new(),
            answers: Vec::new(),
            ack_next_ns: 0,
            ack_hold_ns: 0,
            ack_flushing: false,
        }
    }

    // ---- coordinator and devices ----

    /// A view has come from the coordinator. One that is not younger than the last is ignored.
    pub fn handle_view(&mut self, now: Now, view: &NodeView) {
        if view.index <= self.view_index || self.fenced_for_ever {
            return;
        }
        self.view_index = view.index;
        tracing::trace!(target: "fence", incarnation = self.config.incarnation.0, index = view.index, "saw");
        if view.fence(self.config.incarnation) == Fence::Fenced {
            self.fenced_for_ever = true;
            self.actions.push_back(Action::Fenced);
            return;
        }
        self.live = view.members.iter().map(|member| (member.incarnation, ())).collect();
        self.outbound.handle_view(now, view);
        self.topics.handle_view(now.mono_ns, view, self.config.incarnation.0);
        self.inbound.forget_nodes(|incarnation| view.fence(incarnation) == Fence::Fenced);
        self.see_groups(now, view);
        self.see_migrations(now, view);
        self.place(view);
        self.report_left();
        self.meet_members(now, view);
        self.release_held(now);
    }

    /// A device has said something.
    pub fn handle_status(&mut self, now: Now, device: DeviceIndex, status: Status) {
        self.now = now;
        let is_taken = self.flow_status(device, status) || self.paused_status(device, status);
        if !is_taken && !self.migration_status(device, status) {
            self.status(now, device, status);
        }
    }

    /// The lease lasts until then, on both clocks (C2). The first one makes the node begin.
    pub fn handle_lease(&mut self, now: Now, end_mono_ns: u64, end_wall_ms: u64) {
        if self.is_fenced(now) {
            self.outbound.restart_relief(now);
        }
        self.lease_end_ns = end_mono_ns;
        self.lease_end_wall_ms = end_wall_ms;
        let incarnation = self.config.incarnation.0;
        tracing::trace!(target: "fence", incarnation, end_ns = end_mono_ns, lease_end_ms = end_wall_ms, "held");
        for device in 0..self.devices.len() as u16 {
            self.tell_lease(DeviceIndex(device));
        }
        self.release_held(now);
    }

    fn tell_lease(&mut self, device: DeviceIndex) {
        let by_wall = is_on(Mutant::LeaseByWallClock);
        let deadline_ns = if by_wall { self.lease_end_wall_ms * crate::now::NS_PER_MS } else { self.lease_end_ns };
        self.submit(device, Control::Lease { deadline_ns });
    }

    /// Whether nothing may be accepted or sent now (C2).
    #[must_use]
    pub fn is_fenced(&self, now: Now) -> bool {
        if is_on(Mutant::LeaseByWallClock) {
            return self.fenced_for_ever || now.wall_ms >= self.lease_end_wall_ms;
        }
        self.fenced_for_ever || now.mono_ns >= self.lease_end_ns && !(is_on(Mutant::NoFence) && self.lease_end_ns > 0)
    }

    /// The placement index of the view in use, and the one through which everything is in effect here.
    #[must_use]
    pub fn indices(&self) -> (u64, u64) {
        (self.view_index, self.applied_index)
    }

    /// Envelopes have come out of a device. They must not be many more than [`NodeProto::can_take_egress`] allowed.
    pub fn handle_egress(&mut self, now: Now, device: DeviceIndex, envelopes: &[Envelope]) {
        self.now = now;
        self.outbound.set_now(now);
        self.egress_batch(device, envelopes);
        self.regulate();
    }

    /// How many envelopes may be taken from the egress of all devices now.
    #[must_use]
    pub fn can_take_egress(&self, now: Now) -> usize {
        if self.is_fenced(now) { 0 } else { self.outbound.can_take_egress(now) }
    }

    /// A worker is done with so many ingress envelopes since it began. Whatever it published to egress before must have been
    /// handed over first.
    pub fn handle_ingress_done(&mut self, now: Now, device: DeviceIndex, worker: WorkerIndex, done_total: u64) {
        self.now = now;
        let queue = &mut self.devices[usize::from(device.0)].workers[usize::from(worker.0)];
        let has_moved = queue.is_awaited() && queue.done_total() < done_total;
        queue.set_done(done_total);
        queue.timer.finished(now.mono_ns, done_total);
        self.finish_done(device, worker);
        if has_moved {
            self.awaited_moved(device, worker);
        }
    }

    /// Appends up to `room` envelopes for the ingress of `device`, in order for each worker and never more than its ring takes;
    /// they count as pushed. The last message may exceed `room`: none is cut. Returns how many.
    pub fn poll_ingress(&mut self, device: DeviceIndex, into: &mut Vec<Envelope>, room: usize) -> usize {
        let port = &mut self.devices[usize::from(device.0)];
        let workers = port.workers.len();
        let mut taken = 0;
        for turn in 0..workers {
            if taken >= room {
                break;
            }
            let at = (port.turn + turn) % workers;
            taken += port.workers[at].take(into, room - taken);
        }
        port.turn = (port.turn + 1) % workers.max(1);
        taken
    }

    // ---- frames ----

    /// A frame has come. Ask [`NodeProto::can_read_data`] before reading one from a data lane.
    ///
    /// # Errors
    /// [`ProtocolError`]: the link is down for the protocol now, and an [`Action::Close`] follows.
    pub fn handle_frame(&mut self, now: Now, link: LinkId, lane: Lane, frame: &[u8]) -> Result<(), ProtocolError> {
        if !self.links.contains_key(&link.0) {
            return Err(ProtocolError::UnknownLink);
        }
        let result = self.take_frame(now, link, lane, frame);
        if result.is_err() {
            self.close(now, link, crate::peer::CloseReason::ProtocolError);
        }
        result
    }

    fn take_frame(&mut self, now: Now, id: LinkId, lane: Lane, bytes: &[u8]) -> Result<(), ProtocolError> {
        let Some(link) = self.links.get(&id.0) else { return Err(ProtocolError::UnknownLink) };
        let peer = link.peer;
        if let Some(transfer) = Transfer::decode(link.version, bytes)? {
            let (Lane::Answers, Source::Node(from)) = (lane, peer.source()) else {
                return Err(ProtocolError::WrongLane);
            };
            self.now = now;
            self.handle_transfer(id, from, transfer);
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
        match (lane, decode_at(link.version, bytes)?) {
            (Lane::Data, Frame::Deliver(deliver)) => {
                if deliver.header.source != peer.source() {
                    return Err(ProtocolError::WrongSource);
                }
                if !link.held.is_empty() || self.must_hold(now, &deliver) {
                    let index = deliver.header.placement_index;
                    return self.hold(now, id, bytes, index);
                }
                if !self.deliver(now, id, &deliver) {
                    self.refuse_fenced(now, id);
                }
                Ok(())
            }
            (Lane::Answers, Frame::Pressure(frame)) if !peer.source().is_client() => {
                self.flow.heard(id, frame.pressure());
                Ok(())
            }
            (Lane::Answers, Frame::Answers(answers)) => {
                let crate::peer::PeerIdentity::Node { incarnation, .. } = peer else {
                    return Err(ProtocolError::WrongLane);
                };
                if answers.source != self.outbound.source() {
                    return Err(ProtocolError::WrongSource);
                }
                for answer in answers.iter() {
                    self.outbound.handle_answer(now, incarnation, &answer);
                }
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
        let idle = self.links.get(&link.0).is_none_or(|link| link.held.is_empty());
        idle && !self.is_fenced(now) && self.has_room()
    }

    /// Whether some worker that owns shards is less than a quarter full. Workers at their bound, however many, must not stop the
    /// reading for the others; all of them a quarter full must: then the transport holds the senders back and nobody is told Busy.
    fn has_room(&self) -> bool {
        let workers = self.devices.iter().flat_map(|device| &device.workers);
        let mut owners = workers.filter(|worker| worker.shards > 0).peekable();
        owners.peek().is_none() || owners.any(|worker| worker.pending() * 4 < self.config.pending_worker_max)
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
        self.inbound.expire(now.mono_ns);
        self.expire_parked();
        self.report_left();
        self.settle_routes();
        self.dial(now);
        self.give_up_held(now);
    }

    /// When [`NodeProto::handle_timeout`] has something to do, in monotonic ns.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<u64> {
        // Nothing is sent or answered while the lease is over, so nothing of that is due either.
        let fenced = self.is_fenced(self.now);
        let acks = (self.inbound.has_due() && !fenced).then(|| self.ack_due_ns());
        let relief =
            if fenced { None } else { self.outbound.relief_due_ns().into_iter().chain(self.flow.tick_ns).min() };
        let dials = self.dials.values().filter_map(Dial::due_ns).min();
        let held = if self.held_links == 0 { None } else { self.links.values().filter_map(Link::held_until_ns).min() };
        let (left, detours) = (self.left_due_ns(), self.detours_due_ns());
        let due = [self.outbound.poll_timeout(), relief, self.inbound.next_sweep(), acks, dials, held, left, detours];
        let streams = [self.topics.due_ns, self.scans.due_ns].into_iter().filter(|_| !fenced);
        let due = due.into_iter().chain(streams).chain([self.parked.due_ns()]);
        due.flatten().chain(self.migrations_due_ns()).chain(self.groups_due_ns()).min()
    }

    /// The next thing to do. Nothing is sent while the lease is over.
    pub fn poll_action(&mut self, now: Now) -> Option<Action> {
        self.now = now;
        loop {
            self.regulate();
            if let Some(action) = self.actions.pop_front() {
                return Some(action);
            }
            if self.is_fenced(now) {
                return None;
            }
            if let Some(action) = self.poll_replies() {
                // Acknowledgements ride along: one packet less to send, and one wake-up less for its receiver.
                self.ack_flushing = true;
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
            if self.advance_topics() || self.advance_scans() {
                continue;
            }
            if !self.advance_migrations() && !self.advance_groups() {
                return None;
            }
        }
    }

    /// When the acknowledgements that are due are sent.
    fn ack_due_ns(&self) -> u64 {
        if self.inbound.has_urgent() { self.ack_next_ns } else { self.ack_next_ns.max(self.ack_hold_ns) }
    }

    fn poll_answers(&mut self, now: Now) -> Polled {
        if !self.inbound.has_due() {
            self.ack_flushing = false;
            return Polled::Nothing;
        }
        if self.ack_hold_ns == 0 {
            self.ack_hold_ns = now.mono_ns + ACK_INTERVAL_NS;
        }
        if now.mono_ns < self.ack_due_ns() && !self.ack_flushing {
            return Polled::Nothing;
        }
        self.ack_flushing = true;
        let mut answers = std::mem::take(&mut self.answers);
        answers.clear();
        let to = self.inbound.poll_answers(FRAME_ANSWERS_MAX, &mut answers);
        let polled = match to {
            None => {
                self.ack_flushing = false;
                self.ack_next_ns = now.mono_ns + ACK_INTERVAL_NS;
                self.ack_hold_ns = 0;
                Polled::Nothing
            }
            Some((SELF_LINK, _)) => {
                for answer in &answers {
                    self.outbound.handle_answer(now, self.config.incarnation, answer);
                }
                self.settle_routes();
                self.report_left();
                Polled::Looped
            }
            Some((link, source)) => {
                let (mut frame, version) = (self.spare_frame(), self.version_of(link));
                let mut writer = AnswersWriter::new(&mut frame, version, source);
                answers.iter().for_each(|answer| writer.answer(answer));
                writer.finish();
                Polled::Action(Action::Send { link, lane: Lane::Answers, frame })
            }
        };
        self.answers = answers;
        polled
    }

    fn poll_data(&mut self, now: Now) -> Polled {
        let mut frame = self.spare_frame();
        let Some(peer) = self.outbound.poll_frame(self.lease_end_wall_ms, &mut frame) else {
            self.recycle(frame);
            return Polled::Nothing;
        };
        if peer == self.config.incarnation {
            if let Ok(Frame::Deliver(deliver)) = decode(&frame) {
                self.deliver(now, SELF_LINK, &deliver);
            }
            self.recycle(frame);
            return Polled::Looped;
        }
        match self.nodes.get(&peer.0) {
            Some(&link) => {
                let (incarnation, lease_end_ms) = (self.config.incarnation.0, self.lease_end_wall_ms);
                tracing::trace!(target: "fence", incarnation, lease_end_ms, "published");
                Polled::Action(Action::Send { link, lane: Lane::Data, frame })
            }
            // Cannot happen while `peer_up` and `nodes` change together; the channel sends it again with the next link.
            None => Polled::Looped,
        }
    }

    /// Gives a sent frame's buffer back for reuse.
    pub fn recycle(&mut self, mut frame: Vec<u8>) {
        if self.spare.len() < SPARE_FRAMES_MAX && frame.capacity() > 0 {
            frame.clear();
            self.spare.push(frame);
        }
    }

    fn spare_frame(&mut self) -> Vec<u8> {
        self.spare.pop().unwrap_or_default()
    }

    /// Tells a device something; one that was lost need not know.
    fn submit(&mut self, device: DeviceIndex, control: Control) {
        if self.devices[usize::from(device.0)].here {
            self.actions.push_back(Action::Device { device, control });
        }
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
        ledger.outbound_now = out.queued_now + self.messages_migrating() + self.durable.in_custody();
        ledger.pending_now = self.pending_now;
        ledger.outbound_now += self.parked.len();
        ledger.channels_lost = out.channels_lost;
        ledger.busy_answers = inbound.busy_answers;
        ledger.moved_answers = inbound.moved_answers;
        ledger.channel_lost_answers = inbound.channel_lost_answers;
        ledger.duplicates = inbound.duplicates;
        ledger.sessions_expired = inbound.expired;
        ledger
    }

    /// This incarnation is fenced or ends: reports what it holds as lost. Returns how many messages. Whatever the devices had
    /// published must have been handed over before; nothing is accepted, sent or answered afterwards (C2, C7).
    pub fn abandon(&mut self, reason: LostReason) -> u64 {
        self.fenced_for_ever = true;
        let lost: u64 = (0..self.members.len()).map(|member| self.give_up_pending(member, reason)).sum();
        let lost = lost + self.abandon_parked(reason);
        lost + self.outbound.abandon(reason) + self.abandon_migrations(reason) + self.abandon_groups(reason)
    }

    /// Shards resident here, in any state.
    #[must_use]
    pub fn resident_shards(&self) -> usize {
        self.residents.iter().flatten().count()
    }
}

enum Polled {
    Action(Action),
    /// Something went from this node to itself: look again.
    Looped,
    Nothing,
}
