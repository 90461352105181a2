//! The GPU memory that overflow queues and timers grow in (C9). Workers allocate its pages themselves: `kernels/device/pool.cuh`.

use std::sync::Arc;

use ringfleet_abi::DeadReason;
use ringfleet_abi::limits::OVERFLOW_DEFAULT;
use ringfleet_kernels::Geometry;
use ringfleet_kernels::geometry::{POOL_PAGE_BYTES, SETS_PER_DEVICE_MAX};
use ringfleet_kernels::layout::{
    DeadLetterCell, DeviceTimes, KEY_SAMPLES, KeySample, OverflowQueue, Params, PoolHeader, RoundTimes, Timer,
};

use super::driver::{DeviceMemory, Gpu, Stream};
use super::error::CudaError;
use super::spans::SpanMemory;

const POOL_BYTES_MIN: u64 = 4 << 20;
/// 2^30 messages. Ring positions are compared modulo 2^32, so a queue must stay below 2^31.
const POOL_BYTES_MAX: u64 = 64 << 30;
/// Pooled timers of one worker. Bounds its page table and the buffer for capture and restore.
const WORKER_TIMERS_MAX: u32 = 1 << 22;
pub(crate) const PAGE_TIMERS: u32 = POOL_PAGE_BYTES / size_of::<Timer>() as u32;
/// A row for each set slot and one for unknown sets.
pub(crate) const DEAD_LETTER_CELLS: usize = (SETS_PER_DEVICE_MAX as usize + 1) * DeadReason::COUNT;
pub(crate) const SET_IDS: usize = 1 << 16;

/// The pool and the tables that describe its use.
#[derive(Debug)]
pub(crate) struct Pool {
    pub(crate) header: DeviceMemory,
    pub(crate) backlog: DeviceMemory,
    pub(crate) dead_letters: DeviceMemory,
    pub(crate) handled: DeviceMemory,
    pub(crate) key_samples: DeviceMemory,
    pub(crate) times: DeviceMemory,
    pub(crate) spans: SpanMemory,
    /// The most timers that one worker can hold, fixed slots included.
    pub(crate) worker_timers: usize,
    /// The pool's part of the launch parameters.
    pub(crate) params: Params,
    _rest: [DeviceMemory; 4],
}

impl Pool {
    /// Takes a quarter of the memory that is still free, and at most eight times the arena. Call after the other large allocations.
    pub(crate) fn new(gpu: &Arc<Gpu>, geometry: &Geometry, arena_bytes: u64) -> Result<Self, CudaError> {
        let (_, free_bytes) = gpu.memory_bytes()?;
        let bytes = (free_bytes / 4).min(arena_bytes.saturating_mul(8)).clamp(POOL_BYTES_MIN, POOL_BYTES_MAX);
        let pool_pages = (bytes / u64::from(POOL_PAGE_BYTES)) as u32;
        let pool_pages_timers = pool_pages / 2;
        let timer_pages_max = pool_pages_timers.min(WORKER_TIMERS_MAX.div_ceil(PAGE_TIMERS));

        let (device, workers) = (|bytes| DeviceMemory::new(gpu, bytes), geometry.workers as usize);
        let pages = device(bytes as usize)?;
        let links = device(pool_pages as usize * 4)?;
        let queues = device(workers * geometry.spill_rings() as usize * size_of::<OverflowQueue>())?;
        let timer_pages = device(workers * timer_pages_max as usize * 4)?;
        let header = device(size_of::<PoolHeader>() + workers * 8)?;
        let backlog = device(SET_IDS * 4)?;
        let dead_letters = device(DEAD_LETTER_CELLS * size_of::<DeadLetterCell>())?;
        let handled = device(SETS_PER_DEVICE_MAX as usize * 8)?;
        let key_samples = device(workers * KEY_SAMPLES * size_of::<KeySample>())?;
        let times = device(size_of::<DeviceTimes>() + workers * size_of::<RoundTimes>())?;
        let spans = SpanMemory::new(gpu, workers, bytes / 8)?;
        let limits = PoolHeader { message_limit: OVERFLOW_DEFAULT as u32, ..PoolHeader::default() };
        header.write(0, &[limits], &Stream::new(gpu)?)?;
        let params = Params {
            pool: pages.address(),
            pool_header: header.address(),
            pool_links: links.address(),
            overflow_queues: queues.address(),
            backlog: backlog.address(),
            timer_pages: timer_pages.address(),
            dead_letters: dead_letters.address(),
            handled: handled.address(),
            key_samples: key_samples.address(),
            times: times.address(),
            pool_pages,
            pool_pages_usable: pool_pages - pool_pages / 16,
            pool_pages_queued: pool_pages - pool_pages / 8,
            pool_pages_timers,
            timer_pages_max,
            ..spans.params()
        };
        let worker_timers = (geometry.timer_slots + timer_pages_max * PAGE_TIMERS) as usize;
        let rest = [pages, links, queues, timer_pages];
        Ok(Self {
            header,
            backlog,
            dead_letters,
            handled,
            key_samples,
            times,
            spans,
            worker_timers,
            params,
            _rest: rest,
        })
    }
}
