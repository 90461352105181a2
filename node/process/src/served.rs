//! A GPU in a device process: the kernel reads and writes the memory that the agent maps, so this side only carries controls to tables and
//! copies counters (C2, C7).

use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;

use ringfleet_abi::{Control, Status, WorkerCounters, WorkerIndex};
use ringfleet_actor::TypeDescriptor;
use ringfleet_actor::loaded::{Loaded, interpret};
use ringfleet_env::Clock;
use ringfleet_kernels::geometry::COUNTERS_STRIDE;
use ringfleet_kernels::{DeviceType, Geometry};

use crate::carrier::Words;
use crate::engine::Engine;
use crate::failure::{Cause, Failure};
use crate::handshake::{Facts, Kind, PeerAnswer};
use crate::shared::SharedMap;
use crate::watchdog;
use ringfleet_cuda::driver::Gpu;
use ringfleet_cuda::engine::{Changed, CudaEngine, Host, Owner};
use ringfleet_cuda::error::CudaError;
use ringfleet_cuda::look::nvlinks_to;
use ringfleet_cuda::memory_map::Capacity;
use ringfleet_cuda::start::StartKernel;
use ringfleet_cuda::types::device_type;
use ringfleet_device::device::Full;
use ringfleet_device::image::Images;
use ringfleet_device::profile::{HostPhase, Profile};
use ringfleet_device::shm;
use ringfleet_device::tables::SharedTable;

/// The device code of an actor type, made from the text of its handlers; `None` if it cannot be (a type without macros).
#[must_use]
pub fn device_code(ty: &TypeDescriptor) -> Option<DeviceType> {
    device_type(ty).ok()
}

/// What this GPU is.
pub(crate) fn facts(gpu: &Gpu) -> Result<Facts, CudaError> {
    let (memory_bytes, memory_free_bytes) = gpu.memory_bytes()?;
    let peers = gpu.peers()?;
    Ok(Facts {
        kind: Kind::Gpu,
        name: gpu.name.clone(),
        uuid: gpu.uuid.clone(),
        cores: gpu.multiprocessors,
        capability: gpu.capability,
        driver_version: gpu.driver_version,
        memory_bytes,
        memory_free_bytes,
        nvlinks: nvlinks_to(&gpu.uuid, &peers),
        peers,
        capabilities: gpu.capabilities()?,
    })
}

/// A kernel behind shared memory.
#[derive(Debug)]
pub(crate) struct GpuEngine {
    engine: CudaEngine,
    map: Arc<SharedMap>,
    /// Index of each type of the registry in this build of device code.
    built: Vec<Option<u16>>,
    words: Vec<u64>,
    /// The profile that is in the shared memory.
    shown: Arc<Profile>,
    stopping: bool,
    stopped: bool,
    failed: Option<Failure>,
    said: Option<String>,
    answer: Option<PeerAnswer>,
}

impl GpuEngine {
    /// `connect` is called when there is memory, before anything runs.
    pub(crate) fn start(
        gpu: Arc<Gpu>,
        geometry: Geometry,
        types: &[&'static TypeDescriptor],
        capacity: &Capacity,
        cache: &Path,
        clock: Arc<dyn Clock>,
        host: Host<'_>,
    ) -> Result<Self, CudaError> {
        let map = host.map.clone();
        let mut code = Vec::new();
        let mut built = Vec::new();
        for ty in types {
            let text = device_code(ty);
            built.push(text.is_some().then_some(code.len() as u16));
            code.extend(text);
        }
        shm::progress::set_only_reports(&*map, watchdog::only_reports()?);
        let mut engine = CudaEngine::start(gpu, geometry, &code, capacity, cache, clock, Owner::Process(host))?;
        let said = engine.check_puts()?;
        let words = vec![0; usize::from(engine.workers()) * (COUNTERS_STRIDE as usize / 8)];
        Ok(Self {
            engine,
            map,
            built,
            words,
            shown: Arc::default(),
            stopping: false,
            stopped: false,
            failed: None,
            said,
            answer: None,
        })
    }

    /// The sizes that the kernel of this GPU has in a group of so many devices, if they are those of the shared memory. The smallest GPU
    /// of a group decides how many workers each has.
    pub(crate) fn geometry(gpu: &Gpu, devices: u32, map: &SharedMap) -> Option<Geometry> {
        let own = Geometry::for_group(gpu.multiprocessors, devices);
        let shape = map.shape();
        let geometry = Geometry { workers: u32::from(shape.workers), ..own };
        let fits = if devices > 1 { geometry.workers <= own.workers } else { geometry.workers == own.workers };
        let fits = fits && shape.ingress_slots == geometry.ingress_slots && shape.egress_slots == geometry.egress_slots;
        (fits && geometry.check().is_ok() && devices == geometry.devices).then_some(geometry)
    }

    /// How it got its first kernel.
    pub(crate) fn start_kernel(&self) -> Option<StartKernel> {
        self.engine.start_kernel
    }

    /// Code that has been made, changed tables, and transfers.
    fn bring_in(&mut self) {
        if self.stopping {
            return;
        }
        match self.engine.poll_code() {
            Ok(None) => {}
            Ok(Some(error)) => self.note_change(Ok(Some(Changed::Swapped(Err(error))))),
            Err(error) => self.note(Err(error)),
        }
        if self.is_pausing() {
            // Most pauses begin and end within one round, so the stamp at its end comes too late.
            shm::progress::begin_long_control_step(&*self.map);
        }
        let changed = self.engine.poll_pause();
        self.note_change(changed);
        if !self.is_pausing() {
            let advanced = self.engine.advance();
            self.note(advanced);
        }
    }

    fn note_change(&mut self, changed: Result<Option<Changed>, CudaError>) {
        match changed {
            Ok(None) => {}
            Ok(Some(Changed::Swapped(Ok(said)))) => self.said = Some(said),
            Ok(Some(Changed::Swapped(Err(error)))) => self.said = Some(format!("the running kernel stays: {error}")),
            Ok(Some(Changed::Closed { given })) => self.answer = Some(PeerAnswer::Closed { given }),
            Ok(Some(Changed::Opened(_, Ok(())))) => self.answer = Some(PeerAnswer::Opened),
            Ok(Some(Changed::Opened(peer, Err(error)))) => {
                self.answer = Some(PeerAnswer::NotOpened { peer, why: error.to_string() });
            }
            Err(error) => self.note(Err(error)),
        }
    }

    fn note(&mut self, outcome: Result<(), CudaError>) {
        if let Err(error) = outcome {
            self.failed.get_or_insert(error.into());
        }
    }
}

impl Engine for GpuEngine {
    fn submit(&mut self, control: Control) -> Result<(), Full> {
        let control = match control {
            // The agent counts in its registry; the kernel in the types that there is code for.
            Control::AddSet { set, tag, type_index, keys, shards, actors_per_shard, restart } => {
                let type_index = type_index.and_then(|index| *self.built.get(usize::from(index))?);
                Control::AddSet { set, tag, type_index, keys, shards, actors_per_shard, restart }
            }
            other => other,
        };
        self.engine.submit(control)
    }

    fn poll_status(&mut self) -> Option<Status> {
        if let Some(status) = self.engine.poll_spans() {
            return Some(status);
        }
        if self.stopping {
            let over = !self.stopped && !matches!(self.engine.has_ended(), Ok(false));
            self.stopped |= over;
            return over.then_some(Status::Stopped);
        }
        // Also while a control waits for code.
        self.bring_in();
        if self.is_pausing() { None } else { self.engine.poll_tables() }
    }

    fn carry(&mut self, words: Words) -> Result<bool, crate::engine::Unbelievable> {
        self.stopping |= words.stop;
        self.bring_in();
        if self.is_pausing() {
            return Ok(false);
        }
        let copied = if self.stopping { Ok(false) } else { self.engine.copy_runs() };
        let has_copied = copied.map_err(|error| self.note(Err(error))) == Ok(true);
        Ok(has_copied || !self.stopping && self.engine.is_copying())
    }

    fn images(&self) -> Images {
        self.engine.transfers.images.clone()
    }

    fn put_table(&mut self, table: u64, data: SharedTable) {
        if let Err(error) = self.engine.put_table(table, data) {
            self.said = Some(error.to_string());
        }
    }

    /// A GPU needs no code for the host.
    fn load_package(&self, bytes: &[u8]) -> Result<Arc<Loaded>, String> {
        Loaded::new(bytes, interpret)
    }

    fn copy_counters(&mut self) {
        let _phase = self.engine.profiler.begin(HostPhase::Counters);
        let (counters, copy) = (&self.engine.resident.memory.counters, &self.engine.resident.copy);
        let read = counters.read(0, &mut self.words, copy);
        self.note(read);
        let stride = COUNTERS_STRIDE as usize / 8;
        for (worker, words) in self.words.chunks_exact(stride).enumerate() {
            let page: &WorkerCounters =
                bytemuck::from_bytes(bytemuck::cast_slice(&words[..size_of::<WorkerCounters>() / 8]));
            self.map.write_counters(WorkerIndex(worker as u16), page);
        }
        match self.engine.actors_by_set() {
            Ok(actors) => self.map.write_actors(&actors),
            Err(error) => self.note(Err(error)),
        }
        let handled = self.engine.handled_by_set().map(|handled| self.map.write_handled(&handled));
        self.note(handled);
        self.map.write_hot_keys(&self.engine.hot_keys());
        self.map.write_changes(&self.engine.code_changes());
        if let Some(profile) = self.engine.profiler.profile().filter(|profile| !Arc::ptr_eq(profile, &self.shown)) {
            shm::profile::write(&self.map, profile);
            self.shown = profile.clone();
        }
    }

    fn change_peer(&mut self, peer: u32, fabric: Option<(OwnedFd, u64)>) {
        if self.stopping {
            return;
        }
        let changed = match fabric {
            None => self.engine.close_peer(peer),
            Some((file, bytes)) => self.engine.open_peer(peer, file, bytes),
        };
        self.note_change(changed);
    }

    fn take_answer(&mut self) -> Option<PeerAnswer> {
        self.answer.take()
    }

    fn is_pausing(&self) -> bool {
        !self.stopping && self.engine.is_pausing()
    }

    fn said(&mut self) -> Option<String> {
        self.said.take()
    }

    fn fault(&mut self) -> Option<Failure> {
        if self.failed.is_none() && !self.stopped {
            match self.engine.has_ended() {
                Ok(true) if !self.stopping && !self.engine.is_stopping_for_pause() => {
                    // The kernel sees the word as soon as the agent writes it, this loop once a round.
                    self.stopping = Words::read(&*self.map).stop;
                    if !self.stopping {
                        self.failed = Some(Failure::new(Cause::KernelFault, "the kernel exited unexpectedly"));
                    }
                }
                Ok(_) => {}
                Err(error) => self.failed = Some(error.into()),
            }
        }
        self.failed.clone()
    }
}
