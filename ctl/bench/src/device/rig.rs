//! A device with one set at a time, driven by the bench.

use std::cell::Cell;
use std::sync::Arc;

use ringfleet_abi::hash::fnv1a32;
use ringfleet_abi::{
    ActorId, Control, Envelope, Epoch, Flags, KeySpace, RestartMode, RouteTarget, SessionId, SetId, ShardId,
    ShardIndex, Status, TransferError, WorkerCounters, WorkerIndex,
};
use ringfleet_actor::{Message, TypeRegistry};
use ringfleet_env::Clock;
use ringfleet_gpu::Device;

/// How long anything that is not measured may take.
const WAIT_NS: u64 = 30_000_000_000;
/// How long a new set may wait for its optimised kernel. One build can take 30 s on a fast host.
const BUILD_NS: u64 = 600_000_000_000;
/// A copy of counters that was asked for is there after this time.
const COPY_NS: u64 = 5_000_000;
/// Shards of the set, at least; every worker has as many.
const SHARDS_MIN: u16 = 64;

/// Why a bench stopped.
#[derive(Debug, thiserror::Error)]
pub enum BenchError {
    /// Something did not come.
    #[error("waited {seconds} s for {what}; {counted}")]
    Late {
        /// What.
        what: String,
        /// What the workers have counted.
        counted: String,
        /// For how long.
        seconds: u64,
    },
    /// The device is gone.
    #[error("the device is lost")]
    Lost,
    /// A shard has no room.
    #[error("the device has no room for {actors} actors")]
    NoRoom {
        /// How many were asked for.
        actors: u64,
    },
    /// The build has no such type.
    #[error("the actor type `{0}` is not linked")]
    NoType(String),
    /// A capture or a restore was refused.
    #[error("a shard was not captured or restored: {0}")]
    Transfer(TransferError),
    /// The device takes no controls.
    #[error("the device's control queue stays full")]
    Full,
}

/// A device and what is deployed on it.
pub struct Rig {
    pub(super) device: Box<dyn Device>,
    pub(super) clock: Arc<dyn Clock>,
    types: TypeRegistry,
    set: SetId,
    pub(super) shards: u16,
    version: u64,
    out: Vec<Envelope>,
    /// One in so many of its messages is traced; 0: none.
    trace_one_in: u32,
    made: Cell<u32>,
    /// Bytes of spans that it has taken, and spans that the workers had no room for.
    pub(crate) spans: (u64, u64),
}

impl Rig {
    /// A rig around a device that has just started; `types` is its table.
    #[must_use]
    pub fn new(mut device: Box<dyn Device>, types: TypeRegistry, clock: Arc<dyn Clock>) -> Self {
        // The bench is the only one who could be fenced.
        let deadline_ns = clock.monotonic_ns() + 24 * 3_600_000_000_000;
        let granted = device.submit(Control::Lease { deadline_ns });
        debug_assert!(granted.is_ok(), "a lease is always taken");
        let shards = SHARDS_MIN.next_multiple_of(device.workers());
        let (out, made) = (vec![Envelope::default(); 4096], Cell::new(0));
        Self { device, clock, types, set: SetId(0), shards, version: 0, out, trace_one_in: 0, made, spans: (0, 0) }
    }

    /// Traces one in so many of its messages, with all that they cause, and takes the spans as a node does.
    #[must_use]
    pub fn tracing_one_in(self, messages: u32) -> Self {
        Self { trace_one_in: messages, ..self }
    }

    /// For measurements, during which no other status is due.
    #[inline]
    pub(super) fn take_spans(&mut self) {
        while let Some(status) = (self.trace_one_in != 0).then(|| self.device.poll_status()).flatten() {
            match status {
                Status::Spans(piece) => self.spans.0 += piece.bytes().len() as u64,
                Status::SpansLost { count } => self.spans.1 += count,
                _ => {}
            }
        }
    }

    /// Nanoseconds of the clock.
    pub(super) fn now_ns(&self) -> u64 {
        self.clock.monotonic_ns()
    }

    /// Drives the device until something is true.
    pub(super) fn until(
        &mut self,
        what: &str,
        limit_ns: u64,
        mut done: impl FnMut(&mut Self) -> bool,
    ) -> Result<(), BenchError> {
        let end_ns = self.now_ns() + limit_ns;
        while !done(self) {
            if self.now_ns() >= end_ns {
                return Err(self.late(what, limit_ns));
            }
            std::hint::spin_loop();
        }
        Ok(())
    }

    /// The error of a wait that was too long.
    pub(super) fn late(&self, what: &str, limit_ns: u64) -> BenchError {
        let total = self.fresh();
        let counted = format!(
            "{} handled, {} dead-lettered, {} refused, {} in flight",
            total.handled,
            total.dead_total(),
            total.refused,
            total.in_flight()
        );
        BenchError::Late { what: what.to_owned(), counted, seconds: limit_ns / 1_000_000_000 }
    }

    /// The counters of now: a look asks for a new copy and gives the old one.
    pub(super) fn fresh(&self) -> WorkerCounters {
        let (mut total, end_ns) = (self.device.total(), self.now_ns() + COPY_NS);
        while self.now_ns() < end_ns {
            total = self.device.total();
        }
        total
    }

    fn submit(&mut self, control: Control) -> Result<(), BenchError> {
        let end_ns = self.now_ns() + WAIT_NS;
        while self.device.submit(control).is_err() {
            if self.now_ns() >= end_ns {
                return Err(BenchError::Full);
            }
            std::hint::spin_loop();
        }
        Ok(())
    }

    /// Waits for so many statuses of a kind.
    fn await_statuses(
        &mut self,
        what: &str,
        count: u16,
        mut wanted: impl FnMut(&Status) -> bool,
    ) -> Result<(), BenchError> {
        let (mut seen, mut failed) = (0, None);
        self.until(what, WAIT_NS, |rig| {
            while let Some(status) = rig.device.poll_status() {
                match status {
                    Status::WorkerLost { .. } => failed = Some(BenchError::Lost),
                    Status::AssignFailed { .. } => _ = failed.get_or_insert(BenchError::NoRoom { actors: 0 }),
                    Status::TransferFailed { why, .. } => _ = failed.get_or_insert(BenchError::Transfer(why)),
                    _ => seen += u16::from(wanted(&status)),
                }
            }
            seen >= count || failed.is_some()
        })?;
        failed.map_or(Ok(()), Err)
    }

    /// Deploys a set that is named like its type, with so many dense keys, on all workers; gives the counters before any message.
    pub(super) fn deploy(&mut self, name: &str, actors: u64) -> Result<WorkerCounters, BenchError> {
        self.deploy_keys(name, actors, KeySpace::Dense { count: actors })
    }

    /// The same with any keys. Tables of hashed ones are half full at most.
    pub(super) fn deploy_keys(
        &mut self,
        name: &str,
        actors: u64,
        keys: KeySpace,
    ) -> Result<WorkerCounters, BenchError> {
        let (shards, workers) = (u32::from(self.shards), u32::from(self.device.workers()));
        // Neighbouring shards on one worker: as a planner would not, but as a bench of dense keys may.
        self.deploy_placed(name, actors, keys, |shard| (u32::from(shard) * workers / shards) as u16)
    }

    /// The same with the worker of each shard.
    pub(super) fn deploy_placed(
        &mut self,
        name: &str,
        actors: u64,
        keys: KeySpace,
        worker_of: impl Fn(u16) -> u16,
    ) -> Result<WorkerCounters, BenchError> {
        let index = self.types.iter().position(|ty| ty.name == name);
        let type_index = Some(index.ok_or_else(|| BenchError::NoType(name.to_owned()))? as u16);
        self.set = SetId(self.set.0 + 1);
        let (set, shards) = (self.set, self.shards);
        let tag = fnv1a32(name.as_bytes());
        let restart = RestartMode::Stop;
        let each = match keys {
            KeySpace::Dense { .. } => keys.keys_per_shard(shards),
            KeySpace::Hashed => (actors.div_ceil(u64::from(shards)) * 2).next_power_of_two(),
        };
        let actors_per_shard = u32::try_from(each).unwrap_or(u32::MAX);
        self.submit(Control::AddSet { set, tag, type_index, keys, shards, actors_per_shard, restart })?;
        for index in 0..shards {
            let shard = ShardId::new(set, ShardIndex(index));
            let worker = WorkerIndex(worker_of(index));
            self.submit(Control::Assign { shard, epoch: Epoch(1), worker })?;
            self.submit(Control::Route { shard, target: RouteTarget::Worker(worker) })?;
        }
        self.version += 1;
        let version = self.version;
        self.submit(Control::RouteCommit { version })?;
        self.await_statuses("the set", shards + 1, |status| {
            *status == Status::RouteFlushed { version } || matches!(status, Status::Assigned { .. })
        })
        .map_err(|error| match error {
            BenchError::NoRoom { .. } => BenchError::NoRoom { actors },
            other => other,
        })?;
        self.settled_within(BUILD_NS)
    }

    /// Captures a shard of the set and restores it; gives the digest of its image, and the nanoseconds of both.
    pub(super) fn capture_and_restore(&mut self, index: u16) -> Result<(u64, [u64; 2]), BenchError> {
        let (shard, epoch) = (ShardId::new(self.set, ShardIndex(index)), Epoch(1));
        let began_ns = self.now_ns();
        self.submit(Control::Capture { shard, epoch })?;
        let mut digest = 0;
        self.await_statuses("a capture", 1, |status| {
            let Status::Captured { digest: told, .. } = status else { return false };
            digest = *told;
            true
        })?;
        let captured_ns = self.now_ns();
        self.submit(Control::Restore { shard, epoch, digest })?;
        self.await_statuses("a restore", 1, |status| *status == Status::Restored { shard, epoch })?;
        let took_ns = [captured_ns - began_ns, self.now_ns() - captured_ns];
        self.device.images().take(shard);
        Ok((digest, took_ns))
    }

    /// Removes the set, with its memory.
    pub(super) fn withdraw(&mut self) -> Result<(), BenchError> {
        let (set, shards) = (self.set, self.shards);
        for index in 0..shards {
            let shard = ShardId::new(set, ShardIndex(index));
            self.submit(Control::Release { shard, epoch: Epoch(1) })?;
        }
        self.await_statuses("the set's end", shards, |status| matches!(status, Status::Released { .. }))?;
        self.submit(Control::RemoveSet { set })
    }

    /// The counters of a device that does nothing: nothing in flight, and the same for some time. It has its final code then.
    pub(super) fn settled(&mut self) -> Result<WorkerCounters, BenchError> {
        self.settled_within(WAIT_NS)
    }

    fn settled_within(&mut self, limit_ns: u64) -> Result<WorkerCounters, BenchError> {
        let (mut last, mut since_ns) = (self.device.total(), self.now_ns());
        self.until("the device to come to rest", limit_ns, |rig| {
            let now = rig.device.total();
            if now != last {
                (last, since_ns) = (now, rig.now_ns());
            }
            rig.drain();
            // Copies of counters may be some milliseconds old.
            now.in_flight() == 0 && rig.now_ns() - since_ns > 20_000_000 && !rig.device.code_changes().hurried
        })?;
        Ok(last)
    }

    /// As [`Self::settled`], after `count` more messages than `before`. On a busy machine a stale copy of the counters looks like rest.
    pub(super) fn settled_after(&mut self, before: &WorkerCounters, count: u64) -> Result<WorkerCounters, BenchError> {
        let finished = |counters: &WorkerCounters| counters.handled + counters.dead_total();
        self.until("all messages to be counted", WAIT_NS, |rig| {
            rig.drain();
            finished(&rig.device.total()) >= finished(before) + count
        })?;
        self.settled()
    }

    /// An envelope from the bench's session; ask number 0 is a tell.
    pub(super) fn message<M: Message>(&self, key: u64, ask: u32, message: &M) -> Envelope {
        let mut flags = if ask == 0 { Flags::NONE } else { Flags::ASK };
        if self.trace_one_in != 0
            && self.made.replace((self.made.get() + 1) % self.trace_one_in) == self.trace_one_in / 2
        {
            flags = flags.with(Flags::TRACE);
        }
        message.to_envelope(ActorId::client(SessionId(1), ask), ActorId::new(self.set, key), flags)
    }

    /// Takes what the device gives and forgets it; says how many.
    pub(super) fn drain(&mut self) -> usize {
        self.take_spans();
        self.device.poll_egress(&mut self.out)
    }

    /// Stops the device and waits for its end.
    ///
    /// # Errors
    /// If it does not end.
    pub fn stop(mut self) -> Result<(), BenchError> {
        self.submit(Control::Stop)?;
        self.await_statuses("the device's end", 1, |status| *status == Status::Stopped)
    }
}
