//! Packed runs on their way through the host's ring, to a router that expands them (`kernels/device/expand.cuh`).
//!
//! A run takes one slot of the ring, a [`RunSlot`]. Its columns lie in a ring of bytes beside it, each padded to 8 bytes, until the
//! router's head has passed that slot. They are a copy, so no device can change what the journal or another device refers to.
#![allow(unsafe_code)]

use std::collections::VecDeque;
use std::mem::offset_of;
use std::ops::Range;

use ringfleet_abi::envelope::FLAGS_SHIFT;
use ringfleet_abi::{Envelope, SetId, ShardId, ShardIndex, WorkerIndex};
use ringfleet_kernels::layout::{HostPage, RUN_CLIENT, RUN_HASHED, RunSlot};
use ringfleet_runs::{Block, Buffer, Column, Guard, Layout, Part, Run, ShardKeys};

use super::port::{DEST_RUN, IngressPort, word32, word64};
use super::sync::Ordering;
use crate::host_memory::{HostMemory, HostPart};

/// The slots that one [`RunSlot`] stands for. One warp expands them, so a longer run is shared among several.
const EXPANDED_MAX: usize = 1024;
const COLUMN_ALIGN: usize = 8;

fn padded_bytes(layout: Layout, slots: usize) -> usize {
    let rows = slots / layout.stride();
    Column::ALL.iter().map(|&column| (rows * layout.width(column)).next_multiple_of(COLUMN_ALIGN)).sum()
}

/// The host's end of the ring of slots, and of the ring of bytes. Byte positions count from the device's start.
#[derive(Debug)]
pub struct RunPort {
    /// The ring of slots.
    pub slots: IngressPort,
    /// The ring of bytes, a power of two of them.
    area: HostPart,
    tail: u64,
    head: u64,
    /// The position of each run's slot that the router may not have passed, and the end of its bytes.
    unread: VecDeque<(u32, u64)>,
}

impl RunPort {
    /// The end of empty rings.
    ///
    /// # Safety
    /// `area` stays valid while this value is used, and nothing else writes it.
    #[must_use]
    pub unsafe fn new(slots: IngressPort, area: HostPart) -> Self {
        Self { slots, area, tail: 0, head: 0, unread: VecDeque::new() }
    }

    /// Writes what has room of a part, unpublished, and returns how many slots of the part that were.
    #[inline]
    pub fn push<M: HostMemory>(
        &mut self,
        memory: &M,
        part: Part<'_>,
        route: impl Fn(&Envelope) -> WorkerIndex,
    ) -> usize {
        match part {
            Part::Plain(slots) => slots.iter().take_while(|slot| self.slots.push(memory, route(slot), slot)).count(),
            Part::Packed(run, rows) => self.push_run(memory, run.worker(route), run, rows),
        }
    }

    /// The same for these slots of a run.
    pub fn push_run<M: HostMemory>(&mut self, memory: &M, worker: WorkerIndex, run: &Run, rows: Range<usize>) -> usize {
        let guard = run.guard().expect("C11: every run for a device has a guard");
        // Two slots' columns fit at once, wherever the ring wraps.
        let (stride, fitting) = (run.stride(), self.area.bytes() / 4 / run.layout().row_bytes().max(1));
        // Relaxed: it is stored before the device takes its first message.
        let takes_long = || word32(memory, offset_of!(HostPage, long_runs)).load(Ordering::Relaxed) != 0;
        if run.layout().is_long() && !(takes_long() && fitting > 0 && run.is_whole(rows.clone())) {
            return run.envelopes(rows).take_while(|slot| self.slots.push(memory, worker, slot)).count();
        }
        let (fitting, mut next) = (fitting.clamp(1, EXPANDED_MAX / stride) * stride, rows.start);
        while next < rows.end {
            let count = self.slots.room(memory, worker, (rows.end - next).min(fitting)) / stride * stride;
            let bytes = padded_bytes(run.layout(), count);
            let Some(position) = (count > 0).then(|| self.allocate(memory, bytes)).flatten() else { break };
            let mut at = position as usize & (self.area.bytes() - 1);
            for column in Column::ALL.into_iter().filter(|&column| run.layout().width(column) > 0) {
                let column = run.column(column, next..next + count);
                // SAFETY: the area is valid, and the router has given these bytes back.
                unsafe { self.area.copy_in(at, column) };
                at += column.len().next_multiple_of(COLUMN_ALIGN);
            }
            let slot = describe(run, guard, position, count);
            self.unread
                .push_back((self.slots.write_slot(memory, worker, &bytemuck::cast(slot), count, DEST_RUN), self.tail));
            next += count;
        }
        next - rows.start
    }

    /// The position of so many bytes that do not wrap.
    fn allocate<M: HostMemory>(&mut self, memory: &M, bytes: usize) -> Option<u64> {
        let (size, bytes) = (self.area.bytes() as u64, bytes as u64);
        let wraps = (self.tail & (size - 1)) + bytes > size;
        let position = if wraps { self.tail.next_multiple_of(size) } else { self.tail };
        // Also now and then, because runs without columns never fill the ring.
        if position + bytes - self.head > size || self.unread.len().is_multiple_of(256) {
            let head = self.slots.read_head(memory);
            let is_passed = |(slot, _): &mut (u32, u64)| slot.wrapping_sub(head) >= self.slots.unread(head);
            while let Some((_, end)) = self.unread.pop_front_if(is_passed) {
                self.head = end;
            }
        }
        (position + bytes - self.head <= size).then(|| {
            self.tail = position + bytes;
            position
        })
    }

    /// Publishes what was pushed.
    #[inline]
    pub fn publish<M: HostMemory>(&mut self, memory: &M) {
        let shown = word64(memory, offset_of!(HostPage, runs_tail));
        if shown.load(Ordering::Relaxed) != self.tail {
            // Release: pairs with the acquire of whoever drives the copy engine.
            shown.store(self.tail, Ordering::Release);
        }
        self.slots.publish(memory);
    }
}

fn describe(run: &Run, guard: &Guard, position: u64, count: usize) -> RunSlot {
    let (first, span, hashed) = match guard.keys {
        ShardKeys::Range { first, len } => (first, len, 0),
        ShardKeys::Hashed { index, shards } => (index.into(), shards.into(), RUN_HASHED),
    };
    let checks = guard.flags.bits() << FLAGS_SHIFT | hashed | if guard.is_client { RUN_CLIENT } else { 0 };
    let (count, layout, set) = (count as u16, run.layout().bits(), guard.shard.set.0);
    RunSlot { base: bytemuck::cast(run.base), first, span, position, count, layout, checks, set }
}

/// Reads a run back, for a device process that stands in for a router. `None` if the slot is malformed.
///
/// # Safety
/// `area` is valid, and the slot is published and not yet given back.
#[must_use]
pub unsafe fn read(area: HostPart, slot: &Envelope) -> Option<Run> {
    let RunSlot { base, first, span, position, count, layout, checks, set } = bytemuck::cast(*slot);
    let (layout, slots) = (Layout::read(layout, bytemuck::bytes_of(&base))?, usize::from(count));
    let (at, length) = (position as usize & (area.bytes() - 1), padded_bytes(layout, slots));
    // SAFETY: by the caller's promise.
    let padded = (length <= area.bytes() - at).then(|| unsafe { area.copy_out(at, length) })?;
    let (mut bytes, mut at) = (Vec::with_capacity(length), 0);
    for length in Column::ALL.map(|column| slots / layout.stride() * layout.width(column)) {
        bytes.extend_from_slice(&padded[at..at + length]);
        at += length.next_multiple_of(COLUMN_ALIGN);
    }
    let keys = match checks & RUN_HASHED {
        0 => ShardKeys::Range { first, len: span },
        _ => ShardKeys::Hashed { index: first as u16, shards: span as u16 },
    };
    // The slot names a worker, so the shard's index is not needed.
    let (shard, flags) = (ShardId::new(SetId(set), ShardIndex(0)), Envelope { bits: checks, ..*slot }.flags());
    let (guard, buffer) = (Guard { shard, keys, flags, is_client: checks & RUN_CLIENT != 0 }, Buffer::new(bytes));
    let (block, _) = Block::split_columns(buffer.bytes(), bytemuck::cast(base), layout, slots)?;
    Some(Run::new(&buffer, &block, 0..slots).guarded(guard))
}
