//! The check of a kernel without the probe: tokens hop between all workers and collect a digest of their way (`kernels/device/tokens.cuh`).

use std::time::Duration;

use ringfleet_abi::hash::mix64;
use ringfleet_abi::{
    ActorId, Control, Envelope, Epoch, Flags, KeySpace, RestartMode, RouteTarget, SessionId, SetId, ShardId,
    ShardIndex, Status, WorkerIndex,
};
use ringfleet_device::Device;
use ringfleet_env::Clock;
use ringfleet_selftest::{Limits, Verdict};

const SET: SetId = SetId(1);
const SESSION: SessionId = SessionId(1);
/// Enough for rounds of a whole block, and for several tokens at one key.
const TOKENS_PER_WORKER: u64 = 64;
const HOPS: u64 = 15;
const LEASE_NS: u64 = 3_600_000_000_000;
const PAUSE: Duration = Duration::from_micros(100);
/// The most that one look counts: a process that was itself stopped has not waited.
const LOOK_MAX: Duration = Duration::from_millis(250);

/// A verdict other than `Passed`, and its reason.
pub(super) type Abort = (Verdict, String);

/// A device under the check, and how long it has been without progress.
struct Run<'a> {
    device: &'a mut dyn Device,
    clock: &'a dyn Clock,
    stall: Duration,
    statuses: Vec<Status>,
    returned: Vec<Envelope>,
}

impl Run<'_> {
    fn until(&mut self, what: &str, mut done: impl FnMut(&mut Self) -> bool) -> Result<(), Abort> {
        let (mut stalled, mut slots) = (Duration::ZERO, [Envelope::default(); 256]);
        while !done(self) {
            let began = self.clock.now();
            self.statuses.extend(std::iter::from_fn(|| self.device.poll_status()));
            if self.statuses.iter().any(|status| matches!(status, Status::WorkerLost { .. } | Status::Stopped)) {
                return Err((Verdict::DeviceLost, format!("lost while waiting for {what}")));
            }
            if let Some(status) = self.statuses.iter().find(|status| matches!(status, Status::AssignFailed { .. })) {
                return Err((Verdict::Error, format!("the device answered {status:?}")));
            }
            let taken = self.device.poll_egress(&mut slots);
            self.returned.extend(&slots[..taken]);
            if taken == 0 {
                std::thread::park_timeout(PAUSE);
            }
            stalled = if taken == 0 { stalled + (self.clock.now() - began).min(LOOK_MAX) } else { Duration::ZERO };
            if stalled > self.stall {
                return Err((Verdict::Hung, format!("no progress for {:?} while waiting for {what}", self.stall)));
            }
        }
        Ok(())
    }

    fn submit(&mut self, control: Control) -> Result<(), Abort> {
        self.until("room for a control", |run| run.device.submit(control).is_ok())
    }

    /// Gives each worker one shard of a set of this type.
    fn deploy(&mut self, type_index: u16, keys: u64) -> Result<(), Abort> {
        let (set, shards, keys) = (SET, self.device.workers(), KeySpace::Dense { count: keys });
        let (type_index, restart) = (Some(type_index), RestartMode::Stop);
        self.submit(Control::Lease { deadline_ns: self.clock.monotonic_ns() + LEASE_NS })?;
        self.submit(Control::AddSet { set, tag: 1, type_index, keys, shards, actors_per_shard: u32::MAX, restart })?;
        let homes = || (0..shards).map(|index| (ShardId::new(set, ShardIndex(index)), WorkerIndex(index)));
        homes().try_for_each(|(shard, worker)| self.submit(Control::Assign { shard, epoch: Epoch(1), worker }))?;
        let is_assigned = |status: &&Status| matches!(status, Status::Assigned { .. });
        self.until("the assignment of shards", |run| {
            run.statuses.iter().filter(is_assigned).count() == usize::from(shards)
        })?;
        for (shard, worker) in homes() {
            self.submit(Control::Route { shard, target: RouteTarget::Worker(worker) })?;
        }
        self.submit(Control::RouteCommit { version: 1 })?;
        self.until("the routes", |run| run.statuses.contains(&Status::RouteFlushed { version: 1 }))
    }
}

/// Who gets the token back that starts at this key.
fn asker(key: u64) -> ActorId {
    ActorId::client(SESSION, key as u32 + 1)
}

/// The last key of the token that starts at `key`, and its digest there.
fn end_of_way(key: u64, keys: u64) -> (u64, u64) {
    (0..HOPS).fold((key, mix64(key + key)), |(_, digest), _| {
        let next = ((u128::from(digest) * u128::from(keys)) >> 64) as u64;
        (next, mix64(digest.wrapping_add(next)))
    })
}

/// Starts a token at each key of a set of `type_index`, which the kernel lacks. Returns the number of messages if all come back right.
pub(super) fn run(device: &mut dyn Device, type_index: u16, limits: Limits, clock: &dyn Clock) -> Result<u64, Abort> {
    let keys = TOKENS_PER_WORKER * u64::from(device.workers());
    let mut run = Run { device, clock, stall: limits.stall, statuses: Vec::new(), returned: Vec::new() };
    run.deploy(type_index, keys)?;
    let token = |key| {
        let (from, words) = (ActorId::client(SESSION, 0), [key, HOPS, asker(key).key]);
        Envelope::new(from, ActorId::new(SET, key), 1, Flags::NONE, bytemuck::cast_slice(&words))
            .expect("three words fit a slot")
    };
    let tokens: Vec<Envelope> = (0..keys).map(token).collect();
    let mut left = &tokens[..];
    run.until("the tokens", |run| {
        left = &left[run.device.push_ingress(left)..];
        run.returned.len() >= tokens.len()
    })?;
    run.returned.sort_by_key(|slot| slot.to_key);
    for (key, slot) in (0..).zip(&run.returned) {
        let (last, digest) = end_of_way(key, keys);
        let is_right = slot.payload.starts_with(&digest.to_le_bytes()) && slot.from() == ActorId::new(SET, last);
        if !is_right || slot.to() != asker(key) {
            let reason = format!("token {key} should come from key {last} with digest {digest:#x}, and is {slot:?}");
            return Err((Verdict::WrongResult, reason));
        }
    }
    Ok(keys * (HOPS + 1))
}
