//! Drives any device as an agent does, and checks the framing of all that comes out.

use std::collections::BTreeMap;

use ringfleet_abi::hash::fnv1a32;
use ringfleet_abi::operation::ActorReport;
use ringfleet_abi::{
    ActorId, Control, Envelope, Epoch, Flags, KeySpace, RestartMode, RouteTarget, SessionId, SetId, ShardId,
    ShardIndex, Status, WorkerCounters, WorkerIndex,
};
use ringfleet_actor::{Message, TypeDescriptor};
use ringfleet_env::{Clock, SystemClock};
use ringfleet_gpu::Device;
use ringfleet_gpu::image::Image;

use crate::common::processes::Deadline;

const EPOCH: Epoch = Epoch(1);

/// A deployed set. Its shards lie on the first and the last worker in turn.
#[derive(Clone, Copy, Debug)]
pub struct Set {
    pub id: SetId,
    pub keys: KeySpace,
    pub shards: u16,
}

fn client(ask: u32) -> ActorId {
    ActorId::client(SessionId(7), ask)
}

impl Set {
    pub fn shard(self, index: u16) -> ShardId {
        ShardId::new(self.id, ShardIndex(index))
    }

    pub fn tell<M: Message>(self, key: u64, message: &M) -> Vec<Envelope> {
        message.to_slots(client(0), ActorId::new(self.id, key), Flags::NONE).collect()
    }

    pub fn tell_each<M: Message>(self, keys: &[u64], message: &M) -> Vec<Envelope> {
        keys.iter().flat_map(|key| self.tell(*key, message)).collect()
    }

    pub fn ask<M: Message>(self, key: u64, number: u32, message: &M) -> Vec<Envelope> {
        message.to_slots(client(number), ActorId::new(self.id, key), Flags::ASK).collect()
    }

    pub fn broadcast<M: Message>(self, message: &M) -> Vec<Envelope> {
        let keys = (0..self.shards).filter_map(|index| self.keys.key_in(self.shards, ShardIndex(index)));
        keys.flat_map(|key| message.to_slots(client(0), ActorId::new(self.id, key), Flags::BROADCAST)).collect()
    }

    pub fn operation(self, key: u64, kind: u16) -> Vec<Envelope> {
        vec![Envelope::new(client(1), ActorId::new(self.id, key), kind, Flags::OPERATION, &[]).expect("empty")]
    }
}

pub struct Rig {
    pub device: Box<dyn Device>,
    pub statuses: Vec<Status>,
    /// Whether egress is taken.
    pub drains: bool,
    pub takes_statuses: bool,
    /// Slots pushed so far.
    pub pushed: u64,
    /// Of the shards that are captured and restored.
    pub epoch: Epoch,
    /// Of the sets that are added.
    pub restart: RestartMode,
    out: Vec<Envelope>,
    version: u64,
    /// The device's.
    types: Vec<&'static TypeDescriptor>,
}

impl Rig {
    pub fn new(device: Box<dyn Device>) -> Self {
        Self::with_types(device, super::types())
    }

    pub fn with_types(device: Box<dyn Device>, types: Vec<&'static TypeDescriptor>) -> Self {
        let (statuses, out, restart) = (Vec::new(), Vec::new(), RestartMode::Stop);
        let mut rig = Self {
            device,
            statuses,
            drains: true,
            takes_statuses: true,
            pushed: 0,
            epoch: EPOCH,
            restart,
            out,
            version: 0,
            types,
        };
        rig.submit(Control::Lease { deadline_ns: SystemClock.monotonic_ns() + 3_600_000_000_000 });
        rig
    }

    /// Adds a set without assigning its shards.
    pub fn add(&mut self, name: &str, keys: KeySpace, shards: u16, actors_per_shard: u32) -> Set {
        let index = self.types.iter().position(|ty| ty.name == name).expect("a type") as u16;
        let (set, tag) = (Set { id: SetId(index + 1), keys, shards }, fnv1a32(name.as_bytes()));
        let (type_index, restart) = (Some(index), self.restart);
        self.submit(Control::AddSet { set: set.id, tag, type_index, keys, shards, actors_per_shard, restart });
        set
    }

    pub fn deploy(&mut self, name: &str, keys: KeySpace, shards: u16, actors_per_shard: u32) -> Set {
        let set = self.add(name, keys, shards, actors_per_shard);
        for index in 0..shards {
            let (shard, worker) = (set.shard(index), WorkerIndex(index % 2 * (self.device.workers() - 1)));
            self.submit(Control::Assign { shard, epoch: EPOCH, worker });
            self.until("an assignment", |rig| rig.statuses.contains(&Status::Assigned { shard, epoch: EPOCH, worker }));
            self.submit(Control::Route { shard, target: RouteTarget::Worker(worker) });
        }
        self.commit_routes();
        set
    }

    /// Adds a set whose shards are nowhere.
    pub fn add_unplaced(&mut self, name: &str, shards: u16) -> SetId {
        let (set, tag, keys, restart) = (SetId(9), fnv1a32(name.as_bytes()), KeySpace::Hashed, RestartMode::Stop);
        self.submit(Control::AddSet { set, tag, type_index: None, keys, shards, actors_per_shard: 1, restart });
        self.commit_routes();
        set
    }

    pub fn until(&mut self, what: &str, mut done: impl FnMut(&mut Self) -> bool) {
        // Shorter than a long message, which therefore spans several polls.
        let (deadline, mut out) = (Deadline::new(), [Envelope::default(); 7]);
        while !done(self) {
            deadline.look_again(what);
            self.statuses.extend(std::iter::from_fn(|| self.takes_statuses.then(|| self.device.poll_status())?));
            while self.drains && self.take_egress(&mut out) {}
        }
    }

    fn take_egress(&mut self, out: &mut [Envelope]) -> bool {
        let taken = self.device.poll_egress(out);
        for slot in &out[..taken] {
            let open = self.out.last().filter(|last| last.following_slots() != 0);
            assert!(open.map_or(!slot.is_continuation(), |last| slot.continues(last)), "{slot:?} follows {open:?}");
            self.out.push(*slot);
        }
        let is_whole = self.out.last().is_none_or(|last| last.following_slots() == 0);
        assert!(is_whole || taken == out.len(), "a pass ended inside a message");
        taken == out.len()
    }

    pub fn submit(&mut self, control: Control) {
        self.until("room for a control", |rig| rig.device.submit(control).is_ok());
    }

    pub fn commit_routes(&mut self) {
        self.version += 1;
        let version = self.version;
        self.submit(Control::RouteCommit { version });
        self.until("a route flush", |rig| rig.statuses.contains(&Status::RouteFlushed { version }));
    }

    pub fn push(&mut self, mut slots: &[Envelope]) {
        self.pushed += slots.len() as u64;
        self.until("room in the ingress", |rig| {
            slots = &slots[rig.device.push_ingress(slots)..];
            slots.is_empty()
        });
    }

    pub fn acknowledged(&self) -> u64 {
        (0..self.device.workers()).map(|worker| self.device.ingress_done(WorkerIndex(worker))).sum()
    }

    /// Waits until the counters say that, and balance (C7).
    pub fn counts(&mut self, what: &str, holds: impl Fn(&WorkerCounters) -> bool) {
        self.until(what, |rig| Some(rig.device.total()).is_some_and(|it| holds(&it) && it.in_flight() == it.resting()));
    }

    /// Pushes, and waits until the counters include these slots and satisfy `holds`. A wait for `ingress_done` alone could end on
    /// an old copy of the other counters, because a device process reports `ingress_done` ahead of them.
    pub fn push_until(&mut self, slots: &[Envelope], what: &str, holds: impl Fn(&WorkerCounters) -> bool) {
        let taken = |total: &WorkerCounters| total.ingress_in + total.refused;
        let wanted =
            taken(&self.device.total()) + slots.iter().filter(|slot| slot.as_gate_marker().is_none()).count() as u64;
        self.push(slots);
        let pushed = self.pushed;
        self.counts(what, |total| holds(total) && total.ingress_done == pushed && taken(total) >= wanted);
    }

    /// Pushes, waits until the counters show so many more handled slots and nothing in flight but timers, and returns what came out.
    pub fn run(&mut self, slots: &[Envelope], handled: u64) -> Vec<Envelope> {
        let handled = self.device.total().handled + handled;
        self.push_until(slots, &format!("{handled} handled slots"), |total| {
            assert!(total.handled <= handled, "{total:?}");
            (total.handled, total.in_flight()) == (handled, total.timers_now.into())
        });
        self.egress()
    }

    /// All that was sent to the host so far.
    pub fn egress(&mut self) -> Vec<Envelope> {
        self.commit_routes();
        self.published()
    }

    /// All that can be polled now.
    pub fn published(&mut self) -> Vec<Envelope> {
        while self.take_egress(&mut [Envelope::default(); 7]) {}
        std::mem::take(&mut self.out)
    }

    /// The state and the report that an operation is answered with.
    pub fn operate(&mut self, set: Set, key: u64, kind: u16) -> (Vec<u64>, ActorReport) {
        let mut parts = self.run(&set.operation(key, kind), 1);
        assert!(parts.iter().all(|it| (it.from(), it.to(), it.kind) == (ActorId::new(set.id, key), client(1), kind)));
        let report = parts.pop().filter(|last| last.flags() == Flags::REPLY).expect("a report");
        assert!(parts.iter().all(|part| part.flags() == Flags::PARTIAL_REPLY));
        let words = parts.iter().flat_map(|part| part.payload().chunks(8)).map(bytemuck::pod_read_unaligned::<u64>);
        (words.collect(), bytemuck::pod_read_unaligned(report.payload()))
    }

    fn image(&mut self, control: Control, shard: ShardId) -> Image {
        self.statuses.clear();
        self.submit(control);
        self.until("an image", |rig| rig.statuses.iter().any(|status| matches!(status, Status::Captured { .. })));
        self.device.images().take(shard).expect("its image")
    }

    pub fn snapshot(&mut self, shard: ShardId) -> Image {
        self.image(Control::Snapshot { shard, epoch: self.epoch }, shard)
    }

    pub fn capture(&mut self, shard: ShardId) -> Image {
        self.image(Control::Capture { shard, epoch: self.epoch }, shard)
    }

    pub fn restore(&mut self, shard: ShardId, image: &Image) {
        self.device.images().put(shard, image.clone());
        self.submit(Control::Restore { shard, epoch: self.epoch, digest: image.digest() });
        self.until("a restore", |rig| rig.statuses.contains(&Status::Restored { shard, epoch: rig.epoch }));
    }

    /// Captures and restores every shard.
    pub fn reload(&mut self, set: Set) {
        for shard in (0..set.shards).map(|index| set.shard(index)) {
            let image = self.capture(shard);
            self.restore(shard, &image);
        }
    }

    /// The first word of every actor's state, from snapshots.
    pub fn digests(&mut self, set: Set) -> BTreeMap<u64, u64> {
        let mut digests = BTreeMap::new();
        for index in 0..set.shards {
            let contents = self.snapshot(set.shard(index)).read().expect("whole");
            digests.extend(
                contents.actors().map(|(actor, state)| (actor.key, bytemuck::pod_read_unaligned::<u64>(&state[..8]))),
            );
        }
        digests
    }
}
