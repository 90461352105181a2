//! A GPU behind [`Device`] (C2, C3, C4, C6, C7, C9), in the process that drives it: for tests and benches. Agents have a device process
//! per GPU (`ringfleet-process`).
//!
//! * Controls change `Tables`; the copies that follow from them are made beside the running kernel by the copy engine, then the
//!   version is announced.
//! * The lease and wall time are told in the kernel's own time (`super::lease`).

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::sync::Arc;

use ringfleet_abi::{Control, Envelope, LAYOUT_HASH, SetId, Status, WorkerCounters, WorkerIndex};
use ringfleet_env::Clock;
use ringfleet_kernels::geometry::COUNTERS_STRIDE;
use ringfleet_kernels::{DeviceType, Geometry};

use super::driver::Gpu;
use super::engine::{CudaEngine, Owner};
use super::error::CudaError;
use super::lease::Lease;
use super::memory_map::Capacity;
use super::port::{self, EgressPort, IngressPort};
use ringfleet_device::device::{CodeChanges, Device, Full};
use ringfleet_device::hot_keys::HotKey;
use ringfleet_device::image::Images;
use ringfleet_device::profile::Profile;
use ringfleet_device::shm::runs::RunPort;
use ringfleet_device::tables::SharedTable;
use ringfleet_runs::{Bundle, Part, Queue};

/// How old copied counters may be before they are copied again.
const COUNTERS_AGE_NS: u64 = 1_000_000;
#[derive(Debug, Default)]
struct Snapshot {
    taken_ns: u64,
    words: Vec<u64>,
}

/// A GPU that runs actors.
#[derive(Debug)]
pub struct CudaDevice {
    engine: CudaEngine,
    ingress: RunPort,
    egress: EgressPort,
    clock: Arc<dyn Clock>,
    lease: Lease,
    stopping: bool,
    stopped: bool,
    lost: bool,
    events: VecDeque<Status>,
    snapshot: RefCell<Snapshot>,
}

impl CudaDevice {
    /// Compiles the types, launches the kernel and waits for its first sign of life. It is fenced until the first lease. `types` is the
    /// table that [`Control::AddSet`] indexes.
    ///
    /// # Errors
    /// Whatever is missing or does not fit.
    pub fn start(
        gpu: Arc<Gpu>,
        geometry: Geometry,
        types: &[DeviceType],
        capacity: &Capacity,
        cache: &Path,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, CudaError> {
        Self::start_with(gpu, geometry, types, types.len(), capacity, cache, clock)
    }

    /// As [`CudaDevice::start`], with the code of the first `loaded` types: that of others is compiled when a set of theirs comes, whose
    /// shards are assigned when the kernel has it.
    ///
    /// # Errors
    /// Whatever is missing or does not fit.
    pub fn start_with(
        gpu: Arc<Gpu>,
        geometry: Geometry,
        types: &[DeviceType],
        loaded: usize,
        capacity: &Capacity,
        cache: &Path,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, CudaError> {
        let engine = CudaEngine::start(gpu, geometry, types, capacity, cache, clock, Owner::Driver { loaded })?;
        Ok(Self::of_engine(engine, capacity))
    }

    /// Drives an engine that was started with this capacity and shares no memory with an agent.
    pub(crate) fn of_engine(engine: CudaEngine, capacity: &Capacity) -> Self {
        let (geometry, workers, clock) = (engine.resident.geometry, engine.workers(), engine.clock.clone());
        let slots = IngressPort::new(&geometry, capacity.host_ingress_slots);
        // SAFETY: the engine owns the memory, and lives as long as the port.
        #[allow(unsafe_code)]
        let ingress = unsafe { RunPort::new(slots, engine.resident.memory.host_runs.part()) };
        let mut device = Self {
            engine,
            ingress,
            egress: EgressPort::new(&geometry),
            lease: Lease::new(clock.clone()),
            clock,
            stopping: false,
            stopped: false,
            lost: false,
            events: VecDeque::from([Status::Started { workers, layout_hash: LAYOUT_HASH }]),
            snapshot: RefCell::default(),
        };
        device.lease.tell(&device.engine.resident.memory);
        device
    }

    pub(crate) fn engine(&self) -> &CudaEngine {
        &self.engine
    }

    /// Whether the kernel wrote what cannot be.
    fn is_broken(&self) -> bool {
        self.ingress.slots.is_broken() || self.egress.is_broken()
    }

    fn state_event(&mut self) -> Option<Status> {
        if self.stopping {
            let over = !self.stopped && !matches!(self.engine.has_ended(), Ok(false));
            self.stopped |= over;
            return over.then_some(Status::Stopped);
        }
        if self.is_broken() {
            return (!std::mem::replace(&mut self.lost, true)).then_some(Status::WorkerLost { worker: WorkerIndex(0) });
        }
        self.lease.poll()
    }
}

impl Drop for CudaDevice {
    fn drop(&mut self) {
        // The process may exit next: see `compile::is_compiling`.
        self.engine.code.end_builds();
    }
}

impl Device for CudaDevice {
    fn push_ingress(&mut self, envelopes: &[Envelope]) -> usize {
        let (memory, tables) = (&self.engine.resident.memory, &self.engine.tables);
        let taken = self.ingress.push(memory, Part::Plain(envelopes), |envelope| tables.worker_of(envelope));
        self.ingress.publish(memory);
        taken
    }

    fn push_queue(&mut self, queue: &mut Queue) -> usize {
        let (memory, tables) = (&self.engine.resident.memory, &self.engine.tables);
        let taken = queue.feed(|part| self.ingress.push(memory, part, |envelope| tables.worker_of(envelope)));
        self.ingress.publish(memory);
        taken
    }

    fn poll_sorted(&mut self, envelopes: &mut [Envelope], bundles: &mut Vec<Bundle>) -> usize {
        self.egress.poll_sorted(&self.engine.resident.memory, envelopes, bundles)
    }

    fn ingress_worker(&self, envelope: &Envelope) -> WorkerIndex {
        self.engine.tables.worker_of(envelope)
    }

    fn poll_egress(&mut self, envelopes: &mut [Envelope]) -> usize {
        self.egress.poll(&self.engine.resident.memory, envelopes)
    }

    fn egress_is_behind(&self) -> bool {
        self.is_broken() || self.egress.is_behind()
    }

    fn submit(&mut self, control: Control) -> Result<(), Full> {
        match control {
            Control::Lease { deadline_ns } => self.lease.grant(&self.engine.resident.memory, deadline_ns),
            Control::Pause | Control::Resume => {
                self.lease.pause(&self.engine.resident.memory, control == Control::Pause)
            }
            Control::Stop => {
                self.stopping = true;
                port::set_stop(&self.engine.resident.memory, true);
            }
            _ => self.engine.submit(control)?,
        }
        Ok(())
    }

    fn poll_status(&mut self) -> Option<Status> {
        if let Some(event) =
            self.events.pop_front().or_else(|| self.egress.take_event()).or_else(|| self.engine.poll_spans())
        {
            return Some(event);
        }
        let swap = |engine: &mut CudaEngine| engine.poll_code().and_then(|_| engine.await_pause());
        let has_failed = !self.stopping && (swap(&mut self.engine).is_err() || self.engine.copy_runs().is_err());
        if has_failed || self.engine.advance().is_err() {
            // The context is gone: nothing that was promised will be kept, and nothing runs any more.
            self.stopping = true;
        }
        if let Some(status) = self.engine.poll_tables() {
            return Some(status);
        }
        self.state_event()
    }

    fn counters(&self, worker: WorkerIndex) -> WorkerCounters {
        let words = COUNTERS_STRIDE as usize / 8;
        if worker.0 >= self.workers() {
            return WorkerCounters::default();
        }
        // Read before the other counters: whatever it acknowledges is in the egress ring already.
        let ingress_done = self.ingress.slots.done(&self.engine.resident.memory, worker);
        let mut snapshot = self.snapshot.borrow_mut();
        let now_ns = self.clock.monotonic_ns();
        if snapshot.words.is_empty() || now_ns.saturating_sub(snapshot.taken_ns) > COUNTERS_AGE_NS {
            snapshot.words.resize(self.engine.resident.geometry.workers as usize * words, 0);
            let (counters, copy) = (&self.engine.resident.memory.counters, &self.engine.resident.copy);
            // A context that is gone leaves the last counters standing.
            let _ = counters.read(0, &mut snapshot.words, copy);
            snapshot.taken_ns = now_ns;
        }
        let at = worker.0 as usize * words;
        let page = &snapshot.words[at..at + size_of::<WorkerCounters>() / 8];
        WorkerCounters { ingress_done, ..*bytemuck::from_bytes(bytemuck::cast_slice(page)) }
    }

    fn workers(&self) -> u16 {
        self.engine.workers()
    }

    fn images(&self) -> Images {
        self.engine.transfers.images.clone()
    }

    fn put_table(&mut self, table: u64, data: SharedTable) {
        // The load of a package without device code fails.
        let _ = self.engine.put_table(table, data);
    }

    fn actors_by_set(&self) -> BTreeMap<SetId, u64> {
        // A context that is gone has no actors.
        self.engine.actors_by_set().unwrap_or_default()
    }

    fn handled_by_set(&self) -> BTreeMap<SetId, u64> {
        self.engine.handled_by_set().unwrap_or_default()
    }

    fn hot_keys(&self) -> Vec<HotKey> {
        self.engine.hot_keys()
    }

    fn profile(&self) -> Option<Arc<Profile>> {
        self.engine.profiler.profile().cloned()
    }

    fn code_changes(&self) -> CodeChanges {
        self.engine.code_changes()
    }
}
