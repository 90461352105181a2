//! Collects the dead-letter counts and samples of `kernels/device/dead_letters.cuh` (C7).

use std::mem::offset_of;

use ringfleet_abi::{DeadLetters, DeadReason, Envelope, SetId, Status};
use ringfleet_kernels::layout::DeadLetterCell;

use super::error::CudaError;
use super::kernel::Resident;
use super::pool::DEAD_LETTER_CELLS;
use super::tables::Tables;

const REPORT_INTERVAL_NS: u64 = 50_000_000;
/// How long after its last `overloaded` dead letter a device counts as shedding.
const SHEDDING_NS: u64 = 10_000_000_000;

#[derive(Debug, Default)]
pub(crate) struct DeadLetterReader {
    /// The count of each cell, as last reported.
    reported: Vec<u64>,
    /// The event counter at the last two reads. It is not ordered with the cells, so each change causes two reads.
    events: [u32; 2],
    read_ns: u64,
    overloaded_ns: Option<u64>,
}

impl DeadLetterReader {
    pub(crate) fn is_shedding(&self, now_ns: u64) -> bool {
        self.overloaded_ns.is_some_and(|at| now_ns.saturating_sub(at) < SHEDDING_NS)
    }

    /// Returns the dead letters since the last report. `events` is the pool header's counter.
    pub(crate) fn read(
        &mut self,
        gpu: &Resident,
        tables: &Tables,
        events: u32,
        now_ns: u64,
    ) -> Result<Vec<Status>, CudaError> {
        let mut reports = Vec::new();
        if self.events == [events; 2] || now_ns.saturating_sub(self.read_ns) < REPORT_INTERVAL_NS {
            return Ok(reports);
        }
        (self.events, self.read_ns) = ([self.events[1], events], now_ns);
        self.reported.resize(DEAD_LETTER_CELLS, 0);
        let mut cells = vec![DeadLetterCell::default(); DEAD_LETTER_CELLS];
        gpu.memory.pool.dead_letters.read(0, &mut cells, &gpu.copy)?;
        for (index, cell) in cells.iter().enumerate() {
            let count = cell.count.wrapping_sub(std::mem::replace(&mut self.reported[index], cell.count));
            let reason = DeadReason::from_code((index % DeadReason::COUNT) as u16);
            let Some(reason) = reason.filter(|_| count != 0) else { continue };
            if reason == DeadReason::Overloaded {
                self.overloaded_ns = Some(now_ns);
            }
            let sample = if cell.complete != 0 { take_sample(gpu, index)? } else { Envelope::default() };
            let letters = DeadLetters::of(&sample, reason, count);
            let set = tables.set_slots().find(|(_, slot)| *slot == index / DeadReason::COUNT);
            let set = set.map_or(letters.set, |(set, _)| set);
            if set != SetId::NONE {
                reports.push(Status::DeadLetters(DeadLetters { set, ..letters }));
            }
        }
        Ok(reports)
    }
}

/// Reads a complete sample and lets workers write the next. The copy that showed `complete` may have torn the sample, so it is read again.
fn take_sample(gpu: &Resident, index: usize) -> Result<Envelope, CudaError> {
    let (cells, at) = (&gpu.memory.pool.dead_letters, index * size_of::<DeadLetterCell>());
    let mut sample = [Envelope::default()];
    cells.read(at + offset_of!(DeadLetterCell, sample), &mut sample, &gpu.copy)?;
    cells.write(at + offset_of!(DeadLetterCell, claimed), &[0_u64], &gpu.copy)?;
    Ok(sample[0])
}
