//! Counts the copies of a stream, and times a sample of them between two CUDA events. A failure to time a copy never fails the copy.
#![allow(unsafe_code)]

use std::ptr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use ringfleet_device::profile::{Activity, Direction, Profile, Spent};

use super::driver::check;
use super::error::CudaError;
use super::sys;

/// Timed copies between two waits for the stream. Further ones are only counted.
const PENDING_MAX: usize = 4;
/// Events cost some microseconds, so about one copy is timed for so many bytes, and at least one in [`WEIGHT_MAX`].
const BYTES_PER_SAMPLE: usize = 4 << 20;
const WEIGHT_MAX: usize = 64;

#[derive(Debug)]
struct Event(sys::CUevent);

// SAFETY: an event may be used by any thread in which its context is current.
unsafe impl Send for Event {}

impl Event {
    fn new() -> Result<Self, CudaError> {
        let mut event = ptr::null_mut();
        // SAFETY: the pointer is to a local.
        check("cuEventCreate", unsafe { sys::cuEventCreate(&raw mut event, 0) })?;
        Ok(Self(event))
    }

    fn record(&self, stream: sys::CUstream) -> bool {
        // SAFETY: the event lives as long as `self`, and the stream owns the timer.
        unsafe { sys::cuEventRecord(self.0, stream) == sys::SUCCESS }
    }

    fn ns_until(&self, later: &Self) -> Option<u64> {
        let mut ms = 0.0;
        // SAFETY: a pointer to a local, and two live events.
        let result = unsafe { sys::cuEventElapsedTime(&raw mut ms, self.0, later.0) };
        (result == sys::SUCCESS).then_some((f64::from(ms) * 1e6) as u64)
    }
}

impl Drop for Event {
    fn drop(&mut self) {
        // SAFETY: created by `new`, destroyed once.
        let _ = unsafe { sys::cuEventDestroy_v2(self.0) };
    }
}

#[derive(Debug, Default)]
struct State {
    events: Vec<[Event; 2]>,
    /// For the first pairs of events: the copy's direction, and how many copies it stands for.
    pending: Vec<(Direction, u64)>,
    copies: u32,
    totals: Profile,
}

/// The timer of one stream. The stream's context is current in every call.
#[derive(Debug)]
pub(crate) struct CopyTimer(Mutex<State>);

/// Records the end of a copy when it is dropped.
pub(crate) struct TimedCopy<'a> {
    state: MutexGuard<'a, State>,
    stream: sys::CUstream,
    sample: (Direction, u64),
}

impl CopyTimer {
    pub(crate) fn new() -> Result<Self, CudaError> {
        let events = (0..PENDING_MAX).map(|_| Ok([Event::new()?, Event::new()?])).collect::<Result<_, CudaError>>()?;
        Ok(Self(Mutex::new(State { events, ..State::default() })))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Call before a copy is queued, and drop the result right after.
    pub(crate) fn begin(&self, stream: sys::CUstream, direction: Direction, bytes: usize) -> Option<TimedCopy<'_>> {
        let mut state = self.lock();
        state.totals.add(Activity::Copy(direction), Spent { ns: 0, copies: 1, bytes: bytes as u64 });
        state.copies = state.copies.wrapping_add(1);
        let weight = (BYTES_PER_SAMPLE / bytes.max(1)).clamp(1, WEIGHT_MAX) as u32;
        // Multiples of the golden ratio do not keep step with a cycle of different copies.
        let is_picked = state.copies.wrapping_mul(0x9e37_79b9) <= u32::MAX / weight;
        let is_timed = is_picked && state.events.get(state.pending.len())?[0].record(stream);
        is_timed.then(|| TimedCopy { state, stream, sample: (direction, weight.into()) })
    }

    /// Call when the stream has been waited for.
    pub(crate) fn collect(&self) {
        let State { events, pending, totals, .. } = &mut *self.lock();
        for ((direction, weight), [begin, end]) in pending.drain(..).zip(events.iter()) {
            totals.extend(
                begin.ns_until(end).map(|ns| (Activity::Copy(direction), Spent::ns(ns.saturating_mul(weight)))),
            );
        }
    }

    pub(crate) fn totals(&self) -> Profile {
        self.lock().totals.clone()
    }
}

impl Drop for TimedCopy<'_> {
    fn drop(&mut self) {
        if self.state.events[self.state.pending.len()][1].record(self.stream) {
            self.state.pending.push(self.sample);
        }
    }
}
