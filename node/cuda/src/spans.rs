//! Tells the workers which probes are on, and collects the records of `kernels/device/spans.cuh`.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringfleet_abi::span::WATCHES_MAX;
use ringfleet_abi::{SetId, Status, WorkerIndex};
use ringfleet_device::spans::{Probes, SpanQueue};
use ringfleet_kernels::layout::{Params, SpanTail, WatchedActor};

use super::driver::{DeviceMemory, Gpu};
use super::error::CudaError;
use super::kernel::Resident;
use super::pool::SET_IDS;
use super::tables::Tables;

const POLL_INTERVAL_NS: u64 = 4_000_000;
/// Of a worker's ring. Three quarters of the largest hold a whole batch at 800 bytes a record.
const RING_BYTES: (u64, u64) = (64 << 10, 2 << 20);
const WATCHES_BYTES: usize = WATCHES_MAX * size_of::<WatchedActor>();

/// The rings, their positions and the probes.
#[derive(Debug)]
pub(crate) struct SpanMemory {
    rings: DeviceMemory,
    ring_bytes: usize,
    positions: DeviceMemory,
    probes: DeviceMemory,
}

impl SpanMemory {
    /// The rings take about `bytes` together, within their bounds.
    pub(crate) fn new(gpu: &Arc<Gpu>, workers: usize, bytes: u64) -> Result<Self, CudaError> {
        let ring_bytes = 1 << (bytes / workers as u64).clamp(RING_BYTES.0, RING_BYTES.1).ilog2();
        Ok(Self {
            rings: DeviceMemory::new(gpu, workers * ring_bytes)?,
            ring_bytes,
            positions: DeviceMemory::new(gpu, workers * (size_of::<SpanTail>() + size_of::<u32>()))?,
            probes: DeviceMemory::new(gpu, WATCHES_BYTES + SET_IDS * size_of::<u32>())?,
        })
    }

    /// Its part of the launch parameters.
    pub(crate) fn params(&self) -> Params {
        Params {
            span_rings: self.rings.address(),
            span_ring_bytes: self.ring_bytes as u64,
            span_positions: self.positions.address(),
            probes: self.probes.address(),
            ..Params::default()
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Spans {
    probes: Probes,
    /// The sets whose probes the device does not have yet.
    changed: BTreeSet<SetId>,
    /// By worker, as last read.
    read: Vec<SpanTail>,
    polled_ns: u64,
    pub(crate) queue: SpanQueue,
}

impl Spans {
    pub(crate) fn probe(&mut self, set: SetId, key: Option<u64>, is_on: bool) {
        self.probes.set(set, key, is_on);
        self.changed.insert(set);
    }

    /// The caller announces the tables afterwards. A worker that reads a watch while it changes records another actor, which the node ignores.
    pub(crate) fn write_probes(&mut self, gpu: &Resident, tables: &mut Tables) -> Result<(), CudaError> {
        if self.changed.is_empty() {
            return Ok(());
        }
        let (memory, mut watches) = (&gpu.memory.pool.spans.probes, [WatchedActor::default(); WATCHES_MAX]);
        for (watch, actor) in watches.iter_mut().zip(&self.probes.watched) {
            *watch = WatchedActor { set: actor.set.0.into(), key: actor.key };
        }
        memory.write(0, &watches, &gpu.copy)?;
        for set in std::mem::take(&mut self.changed) {
            let at = WATCHES_BYTES + usize::from(set.0) * size_of::<u32>();
            memory.write(at, &[u32::from(self.probes.of_set(set))], &gpu.copy)?;
        }
        tables.touch();
        Ok(())
    }

    /// Collects if that is due, and the last records have been taken.
    pub(crate) fn step(&mut self, gpu: &Resident, now_ns: u64) -> Result<(), CudaError> {
        if !self.queue.is_empty() || now_ns.saturating_sub(self.polled_ns) < POLL_INTERVAL_NS {
            return Ok(());
        }
        self.polled_ns = now_ns;
        self.collect(gpu)
    }

    /// Puts the answer to a capture or a shadow behind all records so far, and returns the next status.
    pub(crate) fn before(&mut self, gpu: &Resident, answer: Status) -> Option<Status> {
        // A context that is gone fails the next step too.
        let _ = self.collect(gpu);
        self.queue.before(Some(answer))
    }

    fn collect(&mut self, gpu: &Resident) -> Result<(), CudaError> {
        let SpanMemory { rings, ring_bytes, positions, .. } = &gpu.memory.pool.spans;
        let mut tails = vec![SpanTail::default(); gpu.geometry.workers as usize];
        positions.read(0, &mut tails, &gpu.copy)?;
        self.read.resize(tails.len(), SpanTail::default());
        let mut has_read = false;
        for (worker, (tail, read)) in tails.iter().zip(&self.read).enumerate() {
            let bytes = (tail.position.wrapping_sub(read.position) as usize).min(*ring_bytes);
            let (mut records, at) = (vec![0_u8; bytes], read.position as usize % ring_bytes);
            let (first, wrapped) = records.split_at_mut(bytes.min(ring_bytes - at));
            for (part, at) in [(first, at), (wrapped, 0)].into_iter().filter(|(part, _)| !part.is_empty()) {
                rings.read(worker * ring_bytes + at, part, &gpu.copy)?;
            }
            self.queue.push(WorkerIndex(worker as u16), records, tail.lost.wrapping_sub(read.lost).into());
            has_read |= bytes > 0;
        }
        self.read = tails;
        if has_read {
            let heads: Vec<u32> = self.read.iter().map(|tail| tail.position).collect();
            positions.write(size_of_val(&self.read[..]), &heads, &gpu.copy)?;
        }
        Ok(())
    }
}
