//! One read of a shadow, in steps of about 1 MiB. Controls are served in between.

use bytemuck::{Pod, bytes_of};
use ringfleet_abi::{Envelope, ShardId};
use ringfleet_device::image::Image;
use ringfleet_device::image::shadow::is_between;
use ringfleet_kernels::layout::MovedTimer;

use super::plan::Shadow;
use crate::error::CudaError;
use crate::kernel::Resident;
use crate::records::Reader;

/// Timers or messages that one step copies.
const STEP: u32 = 16 << 10;

#[derive(Debug)]
pub(super) enum Read {
    /// Picks a shard's timers from those of its worker.
    Timers {
        shard: ShardId,
        next: u32,
        found: Vec<MovedTimer>,
    },
    Records(Reader),
    Messages {
        worker: usize,
        next: u32,
        found: Vec<u8>,
    },
    Done(Image),
}

impl Read {
    pub(super) fn of(shadow: &Shadow, shard: Option<ShardId>) -> Self {
        match shard {
            None => Self::Messages { worker: 0, next: 0, found: Vec::new() },
            Some(shard) if shadow.shards.contains_key(&shard) => Self::Timers { shard, next: 0, found: Vec::new() },
            Some(_) => Self::Done(Image::default()),
        }
    }

    pub(super) fn step(self, shadow: &Shadow, gpu: &Resident) -> Result<Self, CudaError> {
        Ok(match self {
            Self::Timers { shard, next, mut found } => {
                let (site, records) = shadow.shards[&shard];
                let worker = usize::from(site.worker.0);
                let report = &shadow.reports[worker];
                if next >= report.timers {
                    return Ok(Self::Records(Reader::new(records, found, report.now_ms)));
                }
                let is_of_shard = |timer: &MovedTimer| {
                    let told: Envelope = bytemuck::cast(timer.envelope);
                    told.to_set == shard.set.0 && site.keys.shard_of(site.shards, told.to_key) == Some(shard.index)
                };
                let timers = fetch(gpu, shadow.tasks[worker].timers_at, next, report.timers)?;
                found.extend(timers.into_iter().filter(is_of_shard));
                Self::Timers { shard, next: next + STEP, found }
            }
            Self::Records(mut reader) => match reader.step(gpu)? {
                true => Self::Done(reader.finish()),
                false => Self::Records(reader),
            },
            Self::Messages { worker, next, mut found } => {
                let Some(report) = shadow.reports.get(worker) else { return Ok(Self::Done(found.into())) };
                if next >= report.messages {
                    return Ok(Self::Messages { worker: worker + 1, next: 0, found });
                }
                let slots: Vec<Envelope> = fetch(gpu, shadow.tasks[worker].messages_at, next, report.messages)?;
                let kept = slots.iter().filter(|slot| is_between(&shadow.sets, slot));
                kept.for_each(|slot| found.extend_from_slice(bytes_of(slot)));
                Self::Messages { worker, next: next + STEP, found }
            }
            done @ Self::Done(_) => done,
        })
    }
}

/// One step of an array of `count` items at an offset in the arena.
fn fetch<T: Pod>(gpu: &Resident, offset: u64, next: u32, count: u32) -> Result<Vec<T>, CudaError> {
    let mut items = vec![T::zeroed(); STEP.min(count - next) as usize];
    gpu.memory.arena.read(offset as usize + next as usize * size_of::<T>(), &mut items, &gpu.copy)?;
    Ok(items)
}
