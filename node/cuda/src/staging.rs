//! Staging slots for shards that move between the GPUs of a group (C8). They follow the rings in the memory that peers map.
//!
//! The source's worker copies the records into the same slot of both GPUs (`device/transfer.cuh`). So the target can restore after the source
//! is lost, and the source after the target is lost. A slot begins with a token, which is written last.
//!
//! In an NVSHMEM heap the worker fills only its own GPU's slot and goes on. The host then [`put`]s that to the target.

use ringfleet_abi::control::STAGING_SLOTS;
use ringfleet_abi::{Envelope, SetId, TransferError};
use ringfleet_device::image::staged::Staged;
use ringfleet_device::image::{Image, PendingTimer};
use ringfleet_kernels::Geometry;
use ringfleet_kernels::layout::{MovedTimer, Transfer};

use crate::error::CudaError;
use crate::kernel::Resident;
use crate::memory_map::fabric_parts;
use crate::records::{FIRED, Records};

/// The token's part of a slot.
pub(crate) const HEADER_BYTES: u64 = 128;

/// Room for records in one slot: 4 MiB per worker, and at most 256 MiB.
fn records_bytes_max(geometry: &Geometry) -> u64 {
    u64::from(geometry.workers.min(64)) << 22
}

/// The size of the slots from `first` on. A single GPU has none.
pub(crate) fn bytes_from(geometry: &Geometry, first: u32) -> u64 {
    let slots = if geometry.devices > 1 { u32::from(STAGING_SLOTS).saturating_sub(first) } else { 0 };
    u64::from(slots) * (HEADER_BYTES + records_bytes_max(geometry))
}

/// The part of an order that copies between the records and a slot. `None` if there is no such slot or they do not fit.
pub(crate) fn copy_order(geometry: &Geometry, records: &Records, slot: u32, token: u64) -> Option<Transfer> {
    let (from_end, copy_bytes) = (bytes_from(geometry, slot), records.bytes());
    let token_at = fabric_parts(geometry).bytes - from_end;
    (from_end > 0 && copy_bytes <= records_bytes_max(geometry)).then(|| Transfer {
        copy_bytes,
        records_at: records.offset(0) as u64,
        staged_at: token_at + HEADER_BYTES,
        token_at,
        token,
        ..Transfer::default()
    })
}

/// The other GPU that the worker of a staged capture copies to: none, as its own number, if the host does that.
pub(crate) fn worker_target(gpu: &Resident, peer: u32) -> u32 {
    if gpu.heap.is_some() { gpu.memory.params.device } else { peer }
}

/// Copies the slot that a worker has filled to the same slot of `peer`, unless the worker has.
pub(crate) fn put(gpu: &Resident, peer: u32, filled: &Transfer) -> Result<(), CudaError> {
    let Some(heap) = gpu.heap.as_ref().filter(|_| peer != gpu.memory.params.device) else { return Ok(()) };
    gpu.gpu.make_current()?;
    heap.put(peer, filled.staged_at, filled.staged_at, filled.copy_bytes)?;
    heap.fence()?;
    heap.put(peer, filled.token_at, filled.token_at, size_of_val(&filled.token) as u64)?;
    // The image is handed out next, and may be restored at once.
    heap.quiet()
}

/// The image of a shard that a worker has copied into a slot.
pub(crate) fn image(records: &Records, slot: u32, outcome: &Transfer, mut timers: Vec<MovedTimer>) -> Image {
    timers.sort_unstable_by_key(|timer| (timer.due_ms, timer.number));
    let pending = |timer: &MovedTimer| {
        let kept: Envelope = bytemuck::cast(timer.envelope);
        let message = Envelope { bits: kept.bits & !FIRED, ..kept };
        (PendingTimer::new(message, timer.due_ms.saturating_sub(outcome.now_ms), false), kept.from_key)
    };
    let staged = Staged { token: outcome.token, bytes: outcome.copy_bytes, slot, actors: outcome.actors };
    Image::of_staged(records.schema, staged, &timers.iter().map(pending).collect::<Vec<_>>())
}

/// The order and timers that restore a staged image.
#[derive(Debug)]
pub(crate) struct Restore {
    pub(crate) order: Transfer,
    pub(crate) timers: Vec<MovedTimer>,
    /// The records are a copy of the source's table, so the shard needs one of these places.
    pub(crate) capacity: u32,
}

/// Checks a staged image, and that its records are in this GPU's slot.
pub(crate) fn open(
    gpu: &Resident,
    records: &Records,
    set: SetId,
    image: &Image,
    staged: Staged,
) -> Result<Result<Restore, TransferError>, CudaError> {
    let timers = match image.staged_timers(&records.schema) {
        Ok(timers) if timers.len() > gpu.memory.pool.worker_timers => return Ok(Err(TransferError::NoRoom)),
        Ok(timers) => timers,
        Err(why) => return Ok(Err(why)),
    };
    let mut tables = (2..u32::BITS).map(|bits| Records { capacity: 1 << bits, ..*records });
    let records = &tables.find(|table| table.is_hashed() && table.bytes() == staged.bytes).unwrap_or(*records);
    let order = copy_order(&gpu.geometry, records, staged.slot, staged.token);
    let Some(order) = order.filter(|order| order.copy_bytes == staged.bytes) else {
        return Ok(Err(TransferError::Mismatch));
    };
    let mut token = [0_u64];
    gpu.memory.fabric.read(order.token_at as usize, &mut token, &gpu.copy)?;
    if token != [staged.token] {
        return Ok(Err(TransferError::NoImage));
    }
    let moved = |(timer, from_key): (PendingTimer, u64)| {
        let message = timer.envelope(set);
        let envelope = bytemuck::cast(Envelope { from_key, bits: message.bits | FIRED, ..message });
        MovedTimer { envelope, due_ms: timer.delay_ms.into(), number: 0 }
    };
    let order = Transfer { actors: staged.actors, ..order };
    Ok(Ok(Restore { order, timers: timers.into_iter().map(moved).collect(), capacity: records.capacity as u32 }))
}
