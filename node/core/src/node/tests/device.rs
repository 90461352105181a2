//! A device that handles in order, refuses when it is told to, and sends on.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use ringfleet_abi::answer::STAMP_RETURNED;
use ringfleet_abi::{
    ActorId, Control, DeviceIndex, Envelope, Epoch, Flags, Hlc, KeySpace, RouteTarget, SetId, ShadowStep, ShardId,
    Status, TransferError, Verdict, VerdictBody, WorkerIndex,
};
use ringfleet_proto::durable::ShardImage;
use ringfleet_runs::{Destination, Divider, Sorter};

use super::net::{fields, payload};
use super::rng::Rng;
use super::topics::{TOPIC, stretched, whole};
use crate::action::RestoreTimers;

/// Records which messages were handled where, and checks their order.
#[derive(Debug, Default)]
pub struct Checker {
    /// (sender, target) -> last sequence handled.
    last: HashMap<(u64, u64), u64>,
    /// (sending actor, target) -> the latest residence of the sender of which something was handled.
    epochs: HashMap<(u64, u64), u64>,
    pub handled: u64,
    /// Shards that handled something, each with the start that its state comes from.
    pub lineages: HashSet<(u32, u64)>,
    /// The number of each shard's last start.
    starts: HashMap<u32, u64>,
    pub gaps: u64,
    /// Targets at which there were gaps.
    pub gaps_at: HashSet<ActorId>,
    pub violations: Vec<String>,
}

/// Marks a row of an image as the checker's.
const HANDLED: u64 = 1 << 63;

impl Checker {
    /// Messages whose effect is in the actors' state, if there were no gaps.
    pub fn effects(&self) -> u64 {
        self.last.values().sum()
    }

    fn is_of(target: u64, shard: ShardId) -> bool {
        super::net::shard_of(ActorId::new(SetId((target >> 48) as u16), target & 0xffff_ffff)) == shard
    }

    pub fn handle(&mut self, sender: u64, target: ActorId, seq: u64) {
        self.handled += 1;
        let key = (sender, u64::from(target.set.0) << 48 | target.key);
        if sender >> 63 == 0 {
            // C3 across residences: what an actor sends is not overtaken by what it sends from its next one.
            let actor = sender & (0xff << 32 | 0xf_ffff);
            let epoch = sender >> 20 & 0xfff;
            let latest = self.epochs.entry((actor, key.1)).or_insert(0);
            if epoch < *latest {
                self.violations.push(format!("{target} handled {seq} of {sender:#x} of epoch {epoch} after {latest}"));
            }
            *latest = epoch.max(*latest);
        }
        let last = self.last.entry(key).or_insert(0);
        if seq <= *last {
            self.violations.push(format!("{target} handled {seq} of {sender:#x} after {last}"));
        } else if seq > *last + 1 {
            self.gaps += 1;
            self.gaps_at.insert(target);
        }
        *last = seq.max(*last);
    }
}

/// Whether a sending actor lives in this shard.
fn is_in(sender: u64, shard: ShardId) -> bool {
    super::net::shard_of(ActorId::new(SetId((sender >> 32 & 0xff) as u16), sender & 0xf_ffff)) == shard
}

#[derive(Debug, Default)]
struct Worker {
    ingress: VecDeque<Envelope>,
    taken: u64,
    done: u64,
    /// Messages from the workers of this device, including this worker.
    ring: VecDeque<Envelope>,
    /// Messages taken from it so far.
    ring_taken: u64,
    shards: BTreeMap<u32, Epoch>,
    gates: HashSet<u32>,
    /// Controls not carried out yet.
    controls: VecDeque<Control>,
    /// The time until which the worker is in a slow handler.
    busy_until_ns: u64,
    skip_until: u64,
    /// The end of the last skip that the worker has begun. The agent has taken back all ingress before this position.
    taken_back_until: u64,
}

/// The fault that a damaged device applies to its 100th ingress envelope.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// Forgets it, and says that it is done with it.
    Drop,
    /// Handles it twice.
    Repeat,
    /// Handles it after the one behind it.
    Swap,
}

#[derive(Debug)]
pub struct Device {
    token: u64,
    workers: Vec<Worker>,
    sets: HashMap<u16, (KeySpace, u16)>,
    routes: HashMap<u32, RouteTarget>,
    next_routes: Vec<(u32, RouteTarget)>,
    /// A route table, and for each worker the end of its ring when that was adopted.
    flushing: Option<(u64, Vec<u64>)>,
    /// Messages for shards whose route is not said yet.
    held: VecDeque<Envelope>,
    egress: VecDeque<Envelope>,
    statuses: VecDeque<Status>,
    lease_ns: u64,
    sequences: HashMap<(u64, u64), u64>,
    /// Running shards, with the device and start that their state comes from, as bits of a sender's name.
    lineages: HashMap<u32, u64>,
    /// The last epoch of each shard that was assigned.
    epochs: HashMap<u32, Epoch>,
    restoring: HashMap<u32, (ShardImage, RestoreTimers)>,
    /// Shards that must get no message.
    closed: HashSet<u32>,
    /// Shards that were restored with timers.
    given_timers: HashSet<u32>,
    /// The time that was taken off the delays of each shard's timers before they last started.
    pub aged_ms: HashMap<u32, u64>,
    pub snapshots: u64,
    /// The ticket of a halt, and whether that is answered.
    halt: Option<(u64, bool)>,
    /// The controls that the pump holds back meanwhile.
    deferred: Vec<Control>,
    included: Vec<SetId>,
    /// The images and the messages of each shadow, by ticket.
    pub shadows: BTreeMap<u64, (BTreeMap<ShardId, ShardImage>, Vec<Envelope>)>,
    is_copy_wanted: bool,
    pub no_room_for_shadow_percent: u64,
    pub images: Vec<(ShardId, ShardImage)>,
    /// The pieces before the last of each capture in pieces. They hold only their numbers.
    pub pieces_per_capture: u64,
    pub pieces: Vec<(ShardId, ShardImage)>,
    /// How many of them each shard has given, and taken.
    pub pieces_given: HashMap<u32, u64>,
    pub pieces_taken: HashMap<u32, u64>,
    pub no_room_percent: u64,
    /// The device's workers do nothing before this time.
    pub hangs_until_ns: u64,
    /// Whether each actor always sends to the same one of a few, so that consecutive messages of a pair are close in time.
    pub fixed_receivers: bool,
    /// Whether actors send long messages.
    pub long: bool,
    /// Whether actors publish once for each message that they handle.
    pub publishes: bool,
    pub sent: u64,
    pub handled: u64,
    pub dead: u64,
    pub refused: u64,
    pub refuse_percent: u64,
    pub slots: u32,
    pub damage: Option<Damage>,
    /// A set whose handlers take so long.
    pub slow: Option<(SetId, u64)>,
    /// Whether it gives no unread messages back.
    pub keeps_backlog: bool,
    returns_rings: bool,
    /// Slots that it has given back.
    pub skipped: u64,
    pub returned: u64,
    now_ns: u64,
    divider: RefCell<Divider>,
}

impl Device {
    pub fn new(token: u64, workers: u16, slots: u32) -> Self {
        Self {
            token,
            workers: (0..workers).map(|_| Worker::default()).collect(),
            sets: HashMap::new(),
            routes: HashMap::new(),
            next_routes: Vec::new(),
            flushing: None,
            held: VecDeque::new(),
            egress: VecDeque::new(),
            statuses: VecDeque::new(),
            lease_ns: 0,
            sequences: HashMap::new(),
            lineages: HashMap::new(),
            epochs: HashMap::new(),
            restoring: HashMap::new(),
            closed: HashSet::new(),
            given_timers: HashSet::new(),
            aged_ms: HashMap::new(),
            snapshots: 0,
            halt: None,
            deferred: Vec::new(),
            included: Vec::new(),
            shadows: BTreeMap::new(),
            is_copy_wanted: false,
            no_room_for_shadow_percent: 0,
            images: Vec::new(),
            pieces_per_capture: 2,
            pieces: Vec::new(),
            pieces_given: HashMap::new(),
            pieces_taken: HashMap::new(),
            no_room_percent: 0,
            hangs_until_ns: 0,
            fixed_receivers: false,
            long: false,
            publishes: false,
            sent: 0,
            handled: 0,
            dead: 0,
            refused: 0,
            refuse_percent: 0,
            slots,
            damage: None,
            slow: None,
            keeps_backlog: false,
            returns_rings: false,
            skipped: 0,
            returned: 0,
            now_ns: 0,
            divider: RefCell::default(),
        }
    }

    fn shard_of(&self, to: ActorId) -> Option<ShardId> {
        let (keys, shards) = self.sets.get(&to.set.0)?;
        Some(ShardId::new(to.set, keys.shard_of(*shards, to.key)?))
    }

    /// Hands egress to the agent. Stretches that can be sorted go as bundles, as a worker's do: by shard or mixed.
    pub fn hand_over(
        &self,
        proto: &mut crate::NodeProto,
        now: ringfleet_proto::Now,
        index: DeviceIndex,
        egress: &[Envelope],
    ) {
        let destination =
            |envelope: &Envelope| match Destination::of(envelope, || Some((self.shard_of(envelope.to())?, 0)))? {
                (Destination::Shard(shard), _) if egress.len() % 2 == 1 => Some((Destination::Set(shard.set), 0)),
                other => Some(other),
            };
        let mut rest = egress;
        while let [first, ..] = rest {
            let is_other = |slot: &Envelope| {
                !slot.is_continuation() && destination(slot).is_some() != destination(first).is_some()
            };
            let stretch;
            (stretch, rest) = rest.split_at(rest.iter().position(is_other).unwrap_or(rest.len()));
            match Sorter::default().sort(stretch.iter(), 2, destination) {
                Some(mut bundle) => {
                    self.divider.borrow_mut().divide_bundle(&mut bundle);
                    proto.handle_bundle(now, index, bundle);
                }
                None => proto.handle_egress(now, index, stretch),
            }
        }
        proto.handle_egress(now, index, &[]);
    }

    pub fn push(&mut self, envelopes: &[Envelope]) {
        whole(envelopes);
        for envelope in envelopes {
            let shard = match envelope.as_gate_marker() {
                Some(shard) => shard,
                None => self.shard_of(envelope.to()).expect("the agent checks the shard"),
            };
            let worker = self
                .workers
                .iter_mut()
                .find(|worker| worker.shards.contains_key(&shard.pack()))
                .unwrap_or_else(|| panic!("C2: ingress for {shard}, which no worker owns"));
            worker.ingress.push_back(*envelope);
            assert!(worker.ingress.len() <= self.slots as usize, "C9: ingress ring overrun");
        }
    }

    pub fn submit(&mut self, control: Control) {
        match control {
            Control::Lease { deadline_ns } => self.lease_ns = deadline_ns,
            Control::SkipIngress { .. } | Control::ReturnRings { .. } if self.keeps_backlog => {}
            Control::SkipIngress { worker, until } => self.workers[usize::from(worker.0)].skip_until = until,
            Control::ReturnRings { is_on } => self.returns_rings = is_on,
            Control::Shadow { ticket, step } if self.halt.is_none() || step.is_for_halted() => match step {
                ShadowStep::Halt => (self.halt, self.included) = (Some((ticket, false)), Vec::new()),
                ShadowStep::Include(set) => self.included.push(set),
                ShadowStep::Copy => self.is_copy_wanted = true,
                ShadowStep::Proceed => {
                    (self.halt, self.is_copy_wanted) = (None, false);
                    std::mem::take(&mut self.deferred).into_iter().for_each(|control| self.submit(control));
                }
                // The store of these tests looks at the shadows itself.
                ShadowStep::Read(_) => {}
                ShadowStep::Drop => _ = self.shadows.remove(&ticket),
            },
            Control::Shadow { .. } => self.deferred.push(control),
            _ if self.halt.is_some() => self.deferred.push(control),
            Control::AddSet { set, keys, shards, .. } => {
                self.sets.insert(set.0, (keys, shards));
            }
            Control::RemoveSet { set } => {
                assert!(
                    self.workers
                        .iter()
                        .all(|worker| worker.shards.keys().all(|shard| ShardId::unpack(*shard).set != set)),
                    "a set is removed after its shards"
                );
                self.sets.remove(&set.0);
                self.routes.retain(|shard, _| ShardId::unpack(*shard).set != set);
            }
            Control::Assign { worker, .. } => self.workers[usize::from(worker.0)].controls.push_back(control),
            Control::Release { shard, .. }
            | Control::Capture { shard, .. }
            | Control::Snapshot { shard, .. }
            | Control::CapturePiece { shard, .. }
            | Control::Stage { shard, .. }
            | Control::Restore { shard, .. } => {
                let owner = self.workers.iter_mut().find(|worker| {
                    worker.shards.contains_key(&shard.pack())
                        || worker.controls.iter().any(|c| matches!(c, Control::Assign { shard: s, .. } if *s == shard))
                });
                owner.expect("only resident shards are released").controls.push_back(control);
            }
            Control::Route { shard, target } => {
                if target == RouteTarget::Egress && self.routes.get(&shard.pack()) == Some(&RouteTarget::Hold) {
                    self.end_holds();
                }
                self.next_routes.push((shard.pack(), target));
            }
            Control::RouteCommit { version } => {
                for (shard, target) in std::mem::take(&mut self.next_routes) {
                    if let RouteTarget::Worker(WorkerIndex(worker)) = target {
                        assert!(
                            self.workers[usize::from(worker)].shards.contains_key(&shard),
                            "a shard is routed to a worker only after it was assigned"
                        );
                    }
                    self.routes.insert(shard, target);
                }
                self.release_held();
                let ends = self.workers.iter().map(|worker| worker.ring_taken + worker.ring.len() as u64).collect();
                self.flushing = Some((version, ends));
            }
            Control::Pause | Control::Resume | Control::Stop | Control::Budget { .. } | Control::Shed { .. } => {}
            Control::Configure { .. }
            | Control::Border { .. }
            | Control::Probe { .. }
            | Control::LoadTable { .. }
            | Control::BindTable { .. }
            | Control::DropTable { .. }
            | Control::ActorMemory { .. } => {}
        }
    }

    pub fn restore(&mut self, shard: ShardId, epoch: Epoch, image: ShardImage, timers: RestoreTimers) {
        self.restoring.insert(shard.pack(), (image, timers));
        self.submit(Control::Restore { shard, epoch, digest: 0 });
    }

    /// Notes the time in a row of its own.
    pub fn age_image(image: ShardImage, elapsed_ms: u32) -> ShardImage {
        let row = [u64::from(elapsed_ms), HANDLED, 0];
        ShardImage { bytes: [&image.bytes[..], bytemuck::cast_slice(&row)].concat().into(), ..image }
    }

    pub fn is_closed(&self, shard: ShardId) -> bool {
        self.closed.contains(&shard.pack())
    }

    /// The state of a shard is its lineage and the sequence numbers of its actors. Odd shards claim timers; the first needs several chunks.
    fn capture(&mut self, shard: ShardId, checker: &Checker) -> ShardImage {
        let pieces = self.pieces_given.remove(&shard.pack()).unwrap_or(0);
        let mut rows = vec![[self.lineages[&shard.pack()], pieces, 0]; if shard.index.0 == 0 { 10_000 } else { 1 }];
        rows.extend(self.sequences.extract_if(|(me, _), _| is_in(*me, shard)).map(|((me, to), seq)| [me, to, seq]));
        let handled = checker.last.iter().filter(|((_, target), _)| Checker::is_of(*target, shard));
        rows.extend(handled.map(|(&(sender, target), &seq)| [sender, target | HANDLED, seq]));
        self.closed.insert(shard.pack());
        ShardImage {
            bytes: bytemuck::cast_slice(&rows).to_vec().into(),
            actors: 1,
            timers: u32::from(shard.index.0 % 2),
        }
    }

    fn load(&mut self, shard: ShardId, checker: &mut Checker) {
        let (image, timers) = self.restoring.remove(&shard.pack()).expect("an image");
        let taken = self.pieces_taken.remove(&shard.pack()).unwrap_or(0);
        if let Ok(number) = image.bytes[..].try_into().map(u64::from_le_bytes) {
            assert!(number == 0 || number == taken, "C8: piece {number} of {shard} comes after {taken}");
            self.pieces_taken.insert(shard.pack(), number + 1);
            self.closed.insert(shard.pack());
            return;
        }
        let rows: Vec<[u64; 3]> = image.bytes.chunks(24).map(bytemuck::pod_read_unaligned).collect();
        assert_eq!(rows[0][1], taken, "C8: pieces of {shard} are missing");
        self.lineages.insert(shard.pack(), rows[0][0]);
        let of_kind = |kind| rows.iter().filter(move |row| row[2] > 0 && row[1] & HANDLED == kind);
        self.sequences.retain(|(me, _), _| !is_in(*me, shard));
        self.sequences.extend(of_kind(0).map(|&[me, to, seq]| ((me, to), seq)));
        // Only the shard's owner starts timers. If the image is a checkpoint, the actors forget what they handled since.
        if timers != RestoreTimers::Parked {
            checker.last.retain(|(_, target), _| !Checker::is_of(*target, shard));
            checker.last.extend(of_kind(HANDLED).map(|&[sender, target, seq]| ((sender, target ^ HANDLED), seq)));
        }
        if let RestoreTimers::Running { elapsed_ms } = timers {
            let before: u64 = rows[1..].iter().filter(|row| row[1] == HANDLED && row[2] == 0).map(|row| row[0]).sum();
            self.aged_ms.insert(shard.pack(), before + u64::from(elapsed_ms));
        }
        let keeps_rounding = image.timers > 0 && timers == RestoreTimers::Running { elapsed_ms: 0 };
        assert!(!keeps_rounding, "C5, C8: a new timer of {shard} can overtake a restored one with the same delay");
        self.given_timers.extend((image.timers > 0).then_some(shard.pack()));
        if image.timers > 0 && timers == RestoreTimers::Parked {
            self.closed.insert(shard.pack());
        } else {
            self.closed.remove(&shard.pack());
        }
    }

    /// Ends the holds of all shards without waiting for the commit, as GPUs do.
    fn end_holds(&mut self) {
        let held = self.routes.values_mut().filter(|target| **target == RouteTarget::Hold);
        held.for_each(|target| *target = RouteTarget::Egress);
        self.release_held();
    }

    fn release_held(&mut self) {
        for message in std::mem::take(&mut self.held) {
            self.place(message);
        }
    }

    pub fn poll_status(&mut self) -> Option<Status> {
        self.statuses.pop_front()
    }

    /// Counters first, then egress: the order that the shell must keep.
    pub fn done(&self) -> Vec<u64> {
        self.workers.iter().map(|worker| worker.done).collect()
    }

    pub fn take_egress(&mut self, room: usize) -> Vec<Envelope> {
        let count = room.min(self.egress.len());
        self.egress.drain(..count).collect()
    }

    pub fn egress_len(&self) -> usize {
        self.egress.len()
    }

    pub fn sets_known(&self) -> Vec<u16> {
        let mut sets: Vec<u16> = self.sets.keys().copied().collect();
        sets.sort_unstable();
        sets
    }

    /// Messages between its workers.
    pub fn in_rings(&self) -> u64 {
        self.workers.iter().map(|worker| worker.ring.len() as u64).sum::<u64>() + self.held.len() as u64
    }

    /// Whether one of its workers has a shard.
    pub fn runs(&self, shard: ShardId) -> bool {
        self.workers.iter().any(|worker| worker.shards.contains_key(&shard.pack()))
    }

    /// Whether its workers send to a shard without the agent.
    pub fn reaches(&self, shard: ShardId) -> bool {
        matches!(self.routes.get(&shard.pack()), Some(RouteTarget::Worker(_)))
    }

    pub fn in_flight(&self) -> u64 {
        let ingress: usize = self.workers.iter().map(|worker| worker.ingress.len()).sum();
        (ingress + self.egress.len()) as u64 + self.in_rings()
    }

    pub fn step(&mut self, now_ns: u64, wall_ms: u64, rng: &mut Rng, checker: &mut Checker) {
        if now_ns >= self.lease_ns || now_ns < self.hangs_until_ns {
            return;
        }
        if self.halt.is_some_and(|(_, is_answered)| is_answered || rng.percent(50)) {
            return self.step_halted(rng, checker);
        }
        self.now_ns = now_ns;
        for at in 0..self.workers.len() {
            if now_ns < self.workers[at].busy_until_ns {
                continue;
            }
            while rng.percent(60) {
                let Some(control) = self.workers[at].controls.pop_front() else { break };
                self.carry_out(at, control, rng, checker);
            }
            for _ in 0..rng.below(24) {
                let from_ring = rng.percent(50);
                if now_ns < self.workers[at].busy_until_ns || self.hand_back(at, rng) {
                    break;
                }
                let worker = &mut self.workers[at];
                if from_ring && let Some(envelope) = worker.ring.pop_front() {
                    worker.ring_taken += 1;
                    self.handle(at, envelope, wall_ms, rng, checker);
                } else if self.egress.len() < 256
                    && let Some(envelope) = self.workers[at].ingress.pop_front()
                {
                    let position = self.workers[at].taken;
                    self.workers[at].taken += 1;
                    self.ingress(at, position, envelope, wall_ms, rng, checker);
                    self.workers[at].done += 1;
                }
            }
        }
        let is_past = |ends: &[u64]| self.workers.iter().zip(ends).all(|(worker, end)| worker.ring_taken >= *end);
        if let Some((version, _)) = self.flushing.take_if(|(_, ends)| is_past(ends)) {
            self.statuses.push_back(Status::RouteFlushed { version });
        }
    }

    /// Gives some unread messages back. Returns whether there were any.
    fn hand_back(&mut self, at: usize, rng: &mut Rng) -> bool {
        let (worker, before) = (&mut self.workers[at], self.skipped + self.returned);
        let is_inside = |input: &VecDeque<Envelope>| input.front().is_some_and(Envelope::is_continuation);
        if worker.taken < worker.skip_until && !is_inside(&worker.ingress) {
            self.egress.push_back(Envelope::skipped(WorkerIndex(at as u16), worker.taken));
            worker.taken_back_until = worker.skip_until;
            while (worker.taken < worker.skip_until) && worker.ingress.pop_front().is_some() {
                (worker.taken, worker.done, self.skipped) = (worker.taken + 1, worker.done + 1, self.skipped + 1);
                if !is_inside(&worker.ingress) && rng.percent(5) {
                    break;
                }
            }
        }
        if self.returns_rings && !is_inside(&worker.ring) {
            while let Some(slot) = worker.ring.pop_front() {
                self.egress.push_back(Envelope { hlc: slot.hlc | STAMP_RETURNED, ..slot });
                (worker.ring_taken, self.returned) = (worker.ring_taken + 1, self.returned + 1);
                if !is_inside(&worker.ring) && rng.percent(5) {
                    break;
                }
            }
        }
        self.skipped + self.returned > before
    }

    fn step_halted(&mut self, rng: &mut Rng, checker: &Checker) {
        let Some((ticket, is_answered)) = self.halt else { return };
        if !is_answered {
            self.halt = Some((ticket, true));
            self.statuses.push_back(Status::Shadow { ticket, step: ShadowStep::Halt, is_done: true });
        } else if std::mem::take(&mut self.is_copy_wanted) {
            let is_done = !rng.percent(self.no_room_for_shadow_percent);
            let shadow = is_done.then(|| (ticket, self.copy_included(checker)));
            self.shadows.extend(shadow);
            self.statuses.push_back(Status::Shadow { ticket, step: ShadowStep::Copy, is_done });
        }
    }

    fn copy_included(&mut self, checker: &Checker) -> (BTreeMap<ShardId, ShardImage>, Vec<Envelope>) {
        let waiting = self.workers.iter().flat_map(|worker| &worker.ring).chain(&self.held);
        let messages = waiting.filter(|message| self.included.contains(&SetId(message.to_set))).copied().collect();
        let here = self.workers.iter().flat_map(|worker| worker.shards.keys()).map(|&shard| ShardId::unpack(shard));
        let shards: Vec<_> = here.filter(|shard| self.included.contains(&shard.set)).collect();
        let (sequences, closed) = (self.sequences.clone(), self.closed.clone());
        let images = shards.into_iter().map(|shard| (shard, self.capture(shard, checker))).collect();
        (self.sequences, self.closed) = (sequences, closed);
        (images, messages)
    }

    fn carry_out(&mut self, at: usize, control: Control, rng: &mut Rng, checker: &mut Checker) {
        match control {
            Control::CapturePiece { shard, .. }
                if *self.pieces_given.entry(shard.pack()).or_default() < self.pieces_per_capture =>
            {
                let number = self.pieces_given[&shard.pack()];
                self.pieces_given.insert(shard.pack(), number + 1);
                self.closed.insert(shard.pack());
                let bytes = number.to_le_bytes().to_vec().into();
                self.pieces.push((shard, ShardImage { bytes, actors: 1, timers: 0 }));
            }
            Control::Capture { shard, .. } | Control::CapturePiece { shard, .. } | Control::Stage { shard, .. } => {
                let image = self.capture(shard, checker);
                self.images.push((shard, image));
            }
            Control::Snapshot { shard, .. } => {
                assert!(!self.given_timers.contains(&shard.pack()), "C5: a snapshot leaves out the timers of {shard}");
                let sequences = self.sequences.clone();
                let image = ShardImage { timers: 0, ..self.capture(shard, checker) };
                self.sequences = sequences;
                self.closed.remove(&shard.pack());
                self.snapshots += 1;
                self.images.push((shard, image));
            }
            Control::Restore { shard, epoch, .. } if rng.percent(self.no_room_percent) => {
                self.pieces_taken.remove(&shard.pack());
                self.statuses.push_back(Status::TransferFailed { shard, epoch, why: TransferError::NoRoom });
            }
            Control::Restore { shard, epoch, .. } => {
                self.load(shard, checker);
                self.statuses.push_back(Status::Restored { shard, epoch });
            }
            Control::Assign { shard, epoch, worker } => {
                assert!(self.epochs.insert(shard.pack(), epoch) < Some(epoch), "C2: a device takes an epoch once");
                let start = checker.starts.entry(shard.pack()).or_default();
                *start = epoch.0.max(*start + 1);
                self.lineages.insert(shard.pack(), self.token << 40 | *start << 20);
                self.closed.remove(&shard.pack());
                self.given_timers.remove(&shard.pack());
                self.workers[at].shards.insert(shard.pack(), epoch);
                self.statuses.push_back(Status::Assigned { shard, epoch, worker });
            }
            Control::Release { shard, epoch } => {
                let of = |envelope: &Envelope| envelope.as_gate_marker().or_else(|| self.shard_of(envelope.to()));
                let worker = &self.workers[at];
                let taken_back = worker.taken_back_until.saturating_sub(worker.taken) as usize;
                let left = worker.ingress.iter().skip(taken_back).any(|envelope| of(envelope) == Some(shard));
                assert!(!left, "C8: {shard} is released with ingress waiting");
                self.workers[at].shards.remove(&shard.pack());
                self.workers[at].gates.remove(&shard.pack());
                self.pieces_taken.remove(&shard.pack());
                self.statuses.push_back(Status::Released { shard, epoch });
            }
            _ => {}
        }
    }

    fn ingress(
        &mut self,
        at: usize,
        position: u64,
        envelope: Envelope,
        wall_ms: u64,
        rng: &mut Rng,
        checker: &mut Checker,
    ) {
        if position >= 100
            && let Some(damage) = self.damage
        {
            match damage {
                Damage::Drop => {
                    self.damage = None;
                    return;
                }
                Damage::Repeat => {
                    self.damage = None;
                    self.handle(at, envelope, wall_ms, rng, checker);
                }
                Damage::Swap => {
                    let same = |next: &Envelope| next.to() == envelope.to() && fields(next).0 == fields(&envelope).0;
                    if let Some(behind) = self.workers[at].ingress.iter().position(same) {
                        self.damage = None;
                        let next = std::mem::replace(&mut self.workers[at].ingress[behind], envelope);
                        return self.handle(at, next, wall_ms, rng, checker);
                    }
                }
            }
        }
        if let Some(shard) = envelope.as_gate_marker() {
            assert!(self.workers[at].gates.remove(&shard.pack()), "a marker opens a closed gate");
            return;
        }
        let shard = self.shard_of(envelope.to()).expect("checked").pack();
        if envelope.from_client() {
            if !envelope.is_continuation() && rng.percent(self.refuse_percent) {
                self.workers[at].gates.insert(shard);
            }
            if self.workers[at].gates.contains(&shard) {
                self.refused += 1;
                let body = VerdictBody { position, fault: 0, worker: at as u16, kind: envelope.kind };
                self.egress.push_back(Envelope::verdict(&envelope, Verdict::Busy, body, Hlc::from_wall_ms(wall_ms)));
                return;
            }
        }
        self.handle(at, envelope, wall_ms, rng, checker);
    }

    fn handle(&mut self, at: usize, envelope: Envelope, wall_ms: u64, rng: &mut Rng, checker: &mut Checker) {
        let to = envelope.to();
        let Some(shard) =
            self.shard_of(to).map(ShardId::pack).filter(|shard| self.workers[at].shards.contains_key(shard))
        else {
            self.dead += 1;
            return;
        };
        assert!(!self.closed.contains(&shard), "C8: {to} gets a message while its shard is paused");
        if envelope.is_continuation() {
            self.handled += 1;
            return;
        }
        if let Some((_, cost_ns)) = self.slow.filter(|(set, _)| *set == to.set) {
            self.workers[at].busy_until_ns = self.now_ns + cost_ns;
        }
        let lineage = self.lineages[&shard];
        if self.publishes {
            self.tell_as(to, lineage, ActorId::topic(TOPIC), 0, wall_ms);
        }
        checker.lineages.insert((shard, lineage));
        let (sender, seq, hops) = fields(&envelope);
        checker.handle(sender, to, seq);
        self.handled += 1;
        if hops > 0 {
            let target = ActorId::new(SetId(1 + rng.below(2) as u16), rng.below(64));
            let target = if self.fixed_receivers { ActorId::new(to.set, (to.key + 1) % 8) } else { target };
            self.tell_as(to, lineage, target, hops - 1, wall_ms);
        }
        if envelope.flags().has(Flags::ASK) {
            let mut reply = Envelope::new(to, envelope.from(), 8, Flags::REPLY, &[]).expect("fits");
            reply.hlc = Hlc::from_wall_ms(wall_ms).0;
            self.sent += 1;
            self.egress.push_back(reply);
        }
    }

    /// An actor tells another something.
    pub fn tell(&mut self, from: ActorId, epoch: Epoch, to: ActorId, hops: u32, wall_ms: u64) {
        self.tell_as(from, self.token << 40 | epoch.0 << 20, to, hops, wall_ms);
    }

    fn tell_as(&mut self, from: ActorId, lineage: u64, to: ActorId, hops: u32, wall_ms: u64) {
        let me = lineage | u64::from(from.set.0) << 32 | from.key;
        let seq = self.sequences.entry((me, u64::from(to.set.0) << 32 | to.key)).or_insert(0);
        *seq += 1;
        let mut message = Envelope::new(from, to, 9, Flags::NONE, &payload(me, *seq, hops)).expect("fits");
        message.hlc = Hlc::from_wall_ms(wall_ms).0;
        for slot in stretched(message, self.long) {
            self.sent += 1;
            if to.set == SetId::CLIENT { self.egress.push_back(slot) } else { self.place(slot) }
        }
    }

    fn place(&mut self, message: Envelope) {
        let target = self.shard_of(message.to()).and_then(|shard| self.routes.get(&shard.pack()).copied());
        match target {
            Some(RouteTarget::Worker(worker)) => self.workers[usize::from(worker.0)].ring.push_back(message),
            Some(RouteTarget::Egress) => self.egress.push_back(message),
            Some(RouteTarget::Hold) => self.held.push_back(message),
            Some(RouteTarget::None) | None => self.dead += 1,
        }
    }
}
