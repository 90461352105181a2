//! A running kernel with its tables, whoever is at the other end of its rings: the same process ([`super::CudaDevice`]) or an agent
//! (`ringfleet-process`).

use std::collections::BTreeMap;
use std::mem::offset_of;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ringfleet_abi::{Control, SetId, ShadowStep, Status};
use ringfleet_env::Clock;
use ringfleet_kernels::device_type::{ARENA_BYTES_MAX, RECORD_UNIT_BYTES};
use ringfleet_kernels::geometry::TABLE_LIST_BYTES;
use ringfleet_kernels::layout::{Growth, HostPage, PoolHeader, SetEntry, SetRules, ShardEntry};
use ringfleet_kernels::{DeviceType, Geometry, Variant};

use super::code::{Code, Linking, NotMade, Place, Policy};
use super::driver::Gpu;
use super::error::CudaError;
use super::flow::{Budget, Flow};
use super::kernel::Resident;
use super::memory_map::{Capacity, MemoryMap};
use super::port;
use super::profile::Profiler;
use super::resizer::Resizer;
use super::shadow::{Shadows, is_adopted};
use super::spans::Spans;
use super::start::{self, StartKernel};
use super::tables::{TableWrite, Tables};
use super::transfer::Transfers;
use crate::trial::{self, Checker};
use ringfleet_device::device::{CodeChanges, Full};
use ringfleet_device::hot_keys::HotKey;
use ringfleet_device::profile::HostPhase;
use ringfleet_device::shm::port::word32;
use ringfleet_device::shm::shared::SharedMap;
use ringfleet_device::tables::SharedTable;

mod pause;
mod put_check;

pub use pause::Changed;
use pause::{Change, Pause};

/// How long the kernel may take for its first start and its last stop.
const ANSWER_MS_MAX: u64 = 5_000;

/// What a device process shares with its agent, and how it gets to know the other devices of its group before the launch.
pub struct Host<'a> {
    pub map: &'a Arc<SharedMap>,
    pub connect: &'a mut dyn FnMut(&mut Resident) -> Result<(), CudaError>,
    /// Is told of each better kernel that the device has to do without.
    pub warn: fn(String),
    /// Tries each kernel before it serves.
    pub checker: Box<dyn Checker>,
}

/// Who runs an engine.
pub enum Owner<'a> {
    /// A device process. The first kernel has none of the types ([`start`]).
    Process(Host<'a>),
    /// Whoever drives it. The first kernel is optimised, and has the first so many types. No kernel is linked or checked.
    Driver { loaded: usize },
    /// The check of a kernel. This kernel has all the types.
    Trial { cubin: &'a [u8] },
}

/// A kernel that runs. Dropping it ends it.
#[derive(Debug)]
pub struct CudaEngine {
    pub resident: Resident,
    pub(crate) tables: Tables,
    pub transfers: Transfers,
    pub profiler: Profiler,
    pub(crate) code: Code,
    flow: Flow,
    resizer: Resizer,
    shadows: Shadows,
    spans: Spans,
    pause: Option<Pause>,
    /// The newest version of the tables that the workers were told of.
    announced: u32,
    /// The position up to which the copy engine has copied runs.
    pub(crate) runs_copied: u64,
    /// How often its code was changed while it ran.
    changes: CodeChanges,
    checker: Option<Box<dyn Checker>>,
    /// How a device process got its first kernel.
    pub start_kernel: Option<StartKernel>,
    pub(crate) clock: Arc<dyn Clock>,
}

impl CudaEngine {
    /// Launches the first kernel and waits for its first sign of life. It does nothing before the first lease. The code of types that it
    /// lacks is made when a set wants it ([`CudaEngine::want`]).
    pub fn start(
        gpu: Arc<Gpu>,
        geometry: Geometry,
        types: &[DeviceType],
        capacity: &Capacity,
        cache: &Path,
        clock: Arc<dyn Clock>,
        owner: Owner<'_>,
    ) -> Result<Self, CudaError> {
        if capacity.arena_bytes > ARENA_BYTES_MAX {
            return Err(CudaError::Arena { what: "the arena", needed: capacity.arena_bytes, left: ARENA_BYTES_MAX });
        }
        // A wrong setting fails the start, and not a later build.
        super::compile::limit()?;
        let units = capacity.arena_bytes / u64::from(RECORD_UNIT_BYTES);
        let is_safe = super::safe_mode::is_on()?;
        let policy = Policy { linking: Linking::Off, optimises: !is_safe, cache: cache.to_owned(), warn: drop };
        let (mut start_kernel, mut checker) = (None, None);
        let (resident, code) = match owner {
            Owner::Driver { loaded } => {
                let resident = Resident::new(gpu, geometry, Variant::default(), &types[..loaded], capacity, cache)?;
                (resident, Code::new(types, loaded, policy))
            }
            Owner::Trial { cubin } => (trial::resident(gpu, geometry, cubin)?, Code::new(types, types.len(), policy)),
            Owner::Process(mut host) => {
                geometry.check()?;
                let geometry = gpu.fitness.fit(geometry)?;
                // Memory first, so that a kernel whose stacks do not fit beside it gives way to a smaller one.
                let memory = MemoryMap::new(&gpu, &geometry, capacity, Some(host.map))?;
                let start = start::load(&gpu, &geometry, cache, &*clock, &mut host)?;
                let mut resident = Resident::of_loaded(gpu, geometry, start.loaded, memory)?;
                (host.connect)(&mut resident)?;
                (start_kernel, checker) = (Some(start.kernel), Some(host.checker));
                (resident, Code::new(types, 0, Policy { linking: start.linking, warn: host.warn, ..policy }))
            }
        };
        // Relaxed: it orders nothing, and the device takes no message before this function returns.
        word32(&resident.memory, offset_of!(HostPage, long_runs)).store((!is_safe).into(), Ordering::Relaxed);
        let records = types.iter().map(|ty| [ty.record(false), ty.record(true)]).collect();
        let mut tables = Tables::new(geometry.workers as u16, records, capacity.shards, units);
        tables.load(code.loaded());
        tables.set_absent(resident.memory.params.absent);
        let transfers = Transfers::new(types);
        let shadows = Shadows::new(types, transfers.images.clone());
        let (flow, resizer, changes) = (Flow::default(), Resizer::default(), CodeChanges::default());
        let mut engine = Self {
            tables,
            transfers,
            profiler: Profiler::new(clock.clone())?,
            code,
            flow,
            resizer,
            shadows,
            spans: Spans::default(),
            pause: None,
            announced: 0,
            runs_copied: 0,
            changes,
            checker,
            start_kernel,
            clock,
            resident,
        };
        engine.announce()?;
        engine.resident.launch()?;
        match engine.await_kernel("start", |engine| port::device_ns(&engine.resident.memory) != 0) {
            Ok(()) => Ok(engine),
            Err(CudaError::Late { .. }) if matches!(engine.stop_kernel(), Err(CudaError::Late { .. })) => {
                // Freeing its memory would block for as long as it runs.
                std::mem::forget(engine);
                Err(CudaError::Hang(format!("the kernel neither started nor stopped within {ANSWER_MS_MAX} ms")))
            }
            Err(error) => Err(error),
        }
    }

    /// Tells the kernel to end, and fails if it still runs after the limit.
    fn stop_kernel(&self) -> Result<(), CudaError> {
        port::set_stop(&self.resident.memory, true);
        self.await_kernel("stop", |engine| !matches!(engine.has_ended(), Ok(false)))
    }

    fn await_kernel(&self, what: &'static str, done: impl Fn(&Self) -> bool) -> Result<(), CudaError> {
        let began = self.clock.monotonic_ns();
        while !done(self) {
            self.resident.run.is_idle()?;
            if self.clock.monotonic_ns().saturating_sub(began) > ANSWER_MS_MAX * 1_000_000 {
                return Err(CudaError::Late { what, millis: ANSWER_MS_MAX });
            }
            std::hint::spin_loop();
        }
        Ok(())
    }

    /// Whether the kernel has the code of a type; if not, it is made, and [`CudaEngine::poll_code`] brings it in.
    fn want(&mut self, ty: u16) -> bool {
        let (in_use, running) = (self.tables.types_in_use(), self.tables.types_running());
        self.code.want(ty, &in_use, &running, &place_of(&self.resident, &*self.clock))
    }

    fn improve(&mut self) {
        let place = place_of(&self.resident, &*self.clock);
        self.changes.hurried = self.code.improve(|| self.tables.types_running(), &place);
    }

    /// See [`ringfleet_device::Device::code_changes`].
    #[must_use]
    pub fn code_changes(&self) -> CodeChanges {
        CodeChanges { link_fallback: self.code.has_linking_failed(), ..self.changes }
    }

    /// See [`ringfleet_device::Device::put_table`].
    ///
    /// # Errors
    /// It is a package whose type has no device code. Its load fails.
    pub fn put_table(&mut self, table: u64, data: SharedTable) -> Result<(), CudaError> {
        match data.code() {
            None => self.tables.put_table(table, data),
            Some(code) if self.tables.takes_package(table) => {
                let ty = super::types::uploaded_device_type(code)?;
                self.tables.put_package(table, code.clone(), [ty.record(false), ty.record(true)]);
                self.transfers.add_type(&ty);
                self.shadows.add_type(&ty);
                self.code.add_type(ty);
            }
            Some(_) => {}
        }
        Ok(())
    }

    /// Whether the next [`CudaEngine::advance`] copies records or part of a shared table.
    pub fn is_copying(&self) -> bool {
        self.transfers.is_copying() || self.tables.is_uploading() || self.shadows.is_busy()
    }

    /// Takes a control that changes tables, or a capture or restore.
    pub fn submit(&mut self, control: Control) -> Result<(), Full> {
        let control = match control {
            Control::AddSet { set, tag, type_index: Some(ty), keys, shards, actors_per_shard, restart }
                if self.tables.has_place() =>
            {
                // What is made meanwhile is waited for by assignments only.
                let type_index = Some(ty).filter(|ty| self.want(*ty));
                Control::AddSet { set, tag, type_index, keys, shards, actors_per_shard, restart }
            }
            Control::Budget { messages, timers, pause_timers } => {
                self.flow.set_budget(Budget { messages, timers, pause_timers });
                return Ok(());
            }
            Control::Shadow { ticket, step } => return self.shadows.submit(ticket, step, &mut self.tables),
            Control::Shed { set } => {
                self.flow.shed(set);
                return Ok(());
            }
            Control::SkipIngress { worker, until } => {
                self.tables.change((worker.0 < self.workers()).then_some(TableWrite::SkipUntil(worker.0, until)));
                return Ok(());
            }
            Control::ReturnRings { is_on } => {
                self.tables.change(Some(TableWrite::ReturnsRings(is_on)));
                return Ok(());
            }
            Control::Probe { set, key, is_on } => {
                self.spans.probe(set, key, is_on);
                return Ok(());
            }
            other => other,
        };
        self.transfers.submit(control, &mut self.tables)
    }

    /// Begins a pause for a kernel with the code that has been made meanwhile, if there is any. [`CudaEngine::poll_pause`] carries it on.
    ///
    /// # Errors
    /// The driver's: nothing runs any more. An error inside `Ok` says whose code could not be made: their sets will not be resident here, and
    /// the old kernel goes on.
    pub fn poll_code(&mut self) -> Result<Option<CudaError>, CudaError> {
        if self.is_pausing() {
            return Ok(None);
        }
        if self.shadows.is_halting() {
            // A swap would lengthen the checkpoint's pause.
            return Ok(None);
        }
        if !is_adopted(&self.resident, self.announced) {
            // A worker cannot stop while it adopts a version, which lasts as long as its held backlog or its copy of a shard needs.
            return Ok(None);
        }
        self.tables.take_unused().into_iter().for_each(|ty| self.code.forget(ty));
        let made = match self.code.take() {
            None => {
                if !self.code.is_awaited() {
                    match self.tables.wanted() {
                        // Also those that came while others were made.
                        Some(ty) if !self.want(ty) => self.tables.give_up(&[ty]),
                        Some(_) => {}
                        None => self.improve(),
                    }
                }
                return Ok(None);
            }
            Some(Err(NotMade { error, given_up })) => {
                self.tables.give_up(&given_up);
                return Ok(error);
            }
            Some(Ok(made)) => made,
        };
        if !self.tables.types_running().iter().all(|ty| made.types.contains(ty)) {
            // A set of a type that was there and not in use has come since: this code has not what runs now. It is made anew.
            return Ok(None);
        }
        self.begin_pause(Change::Swap(made)).map(|()| None)
    }

    /// Carries on with the controls that were taken.
    pub fn advance(&mut self) -> Result<(), CudaError> {
        let phase = self.shadows.is_busy().then(|| self.profiler.begin(HostPhase::Checkpoint));
        self.shadows.step(&self.resident, &mut self.tables)?;
        drop(phase);
        let now_ns = self.clock.monotonic_ns();
        // Also during a halt: a worker may wait for room before it can finish a broadcast.
        self.spans.step(&self.resident, now_ns)?;
        if self.shadows.is_halting() {
            return self.announce();
        }
        self.spans.write_probes(&self.resident, &mut self.tables)?;
        self.flow.step(&self.resident, &mut self.tables, now_ns)?;
        self.profiler.step(&self.resident, now_ns)?;
        self.resizer.step(&self.resident, &mut self.tables, &self.transfers.under_way(), now_ns)?;
        let phase = self.transfers.is_copying().then(|| self.profiler.begin(HostPhase::Transfer));
        self.transfers.step(&self.resident, &mut self.tables, &*self.clock)?;
        drop(phase);
        let (arena, copy) = (&self.resident.memory.arena, &self.resident.copy);
        self.tables.upload_piece(|offset, piece| {
            let _phase = self.profiler.begin(HostPhase::Upload);
            arena.write(offset, piece, copy)
        })?;
        self.announce()
    }

    /// Makes the copies that are due and announces the version that they make.
    fn announce(&mut self) -> Result<(), CudaError> {
        let Some((writes, version)) = self.tables.take_changes() else { return Ok(()) };
        let _phase = self.profiler.begin(HostPhase::Announce);
        let (memory, copy) = (&self.resident.memory, &self.resident.copy);
        for write in writes {
            match write {
                TableWrite::Set(place, entry) => {
                    memory.sets.write(usize::from(place) * size_of::<SetEntry>(), &[entry], copy)?;
                    if entry.shards == 0 {
                        // The next set in this slot counts from 0.
                        memory.pool.handled.write(usize::from(place) * 8, &[0_u64], copy)?;
                    }
                }
                TableWrite::Rules(place, rules) => {
                    memory.set_rules.write(usize::from(place) * size_of::<SetRules>(), &[rules], copy)?;
                }
                TableWrite::TableList(list, tables) => {
                    // `TableEntry` of `device/ctx.cuh`.
                    let arena = memory.params.arena;
                    let entries: Vec<_> = tables
                        .iter()
                        .map(|table| [arena + table.offset, table.rows, table.version.into(), 0])
                        .collect();
                    memory.table_lists.write((list * TABLE_LIST_BYTES) as usize, &entries, copy)?;
                }
                TableWrite::Growth(index, growth) => {
                    memory.growth.write(index as usize * size_of::<Growth>(), &[growth], copy)?;
                }
                TableWrite::Shards(index, entries) => {
                    memory.shards.write(index as usize * size_of::<ShardEntry>(), &entries, copy)?;
                }
                TableWrite::NoActors(first, count) => {
                    memory.live.write(first as usize * 4, &vec![0_u32; count as usize], copy)?;
                }
                TableWrite::Routes(table, routes) => {
                    let (shards, (start, last)) =
                        (memory.params.routes_len as usize, routes.split_at(routes.len() - 1));
                    let base = table as usize * (shards + 1);
                    if !start.is_empty() {
                        memory.routes.write(base * 2, start, copy)?;
                    }
                    memory.routes.write((base + shards) * 2, last, copy)?;
                }
                TableWrite::Tag(place, entry) => memory.tags.write(place * 8, &[entry], copy)?,
                TableWrite::SkipUntil(worker, until) => {
                    memory.pool.header.write(size_of::<PoolHeader>() + usize::from(worker) * 8, &[until], copy)?;
                }
                TableWrite::ReturnsRings(is_on) => {
                    memory.pool.header.write(offset_of!(PoolHeader, returns_rings), &[u32::from(is_on)], copy)?;
                }
            }
        }
        port::set_tables_version(memory, version);
        self.announced = version;
        Ok(())
    }

    /// Actors that are active now, by set.
    pub fn actors_by_set(&self) -> Result<BTreeMap<SetId, u64>, CudaError> {
        let (live, copy) = (&self.resident.memory.live, &self.resident.copy);
        let mut counts = vec![0_u32; self.tables.routes_end()];
        if !counts.is_empty() {
            live.read(0, &mut counts, copy)?;
        }
        Ok(self.tables.actors_by_set(&counts))
    }

    /// Messages handled since each set was added.
    pub fn handled_by_set(&self) -> Result<BTreeMap<SetId, u64>, CudaError> {
        let handled = &self.resident.memory.pool.handled;
        let mut counts = vec![0_u64; handled.bytes() / 8];
        handled.read(0, &mut counts, &self.resident.copy)?;
        Ok(self.tables.set_slots().map(|(set, slot)| (set, counts[slot])).collect())
    }

    /// The actors that got the most messages in the last second.
    #[must_use]
    pub fn hot_keys(&self) -> Vec<HotKey> {
        self.flow.hot_keys.keys()
    }

    /// The next part of the records that have been collected. They are many, and need no [`CudaEngine::advance`] each.
    pub fn poll_spans(&mut self) -> Option<Status> {
        self.spans.queue.pop()
    }

    /// The next thing that the workers have carried out.
    pub fn poll_tables(&mut self) -> Option<Status> {
        if let Some(status) = self.poll_spans() {
            return Some(status);
        }
        match self.shadows.poll_answer().or_else(|| self.transfers.poll_answer()) {
            // Other steps of a shadow lie within the checkpoint's pause.
            Some(answer @ (Status::Captured { .. } | Status::Shadow { step: ShadowStep::Read(_), .. })) => {
                return self.spans.before(&self.resident, answer);
            }
            Some(answer) => return Some(answer),
            None => {}
        }
        if let Some(status) = self.flow.poll_status() {
            return Some(status);
        }
        let memory = &self.resident.memory;
        self.tables.poll(|worker| port::tables_seen(memory, worker), |worker| port::routes_flushed(memory, worker))
    }

    /// Whether the kernel has ended; the driver's words if it has failed.
    pub fn has_ended(&self) -> Result<bool, CudaError> {
        self.resident.run.is_idle()
    }

    pub fn workers(&self) -> u16 {
        self.resident.geometry.workers as u16
    }
}

fn place_of<'a>(resident: &'a Resident, clock: &dyn Clock) -> Place<'a> {
    Place { gpu: &resident.gpu, geometry: &resident.geometry, now_ns: clock.monotonic_ns() }
}

impl Drop for CudaEngine {
    fn drop(&mut self) {
        // Freeing memory waits for the kernel, so it is told to end first.
        let _ = self.stop_kernel();
    }
}
