//! Where the parts of a shadow lie in the arena.
//!
//! ```text
//!   the list of shards, by worker | for each worker: its timers, its messages | each shard's records
//! ```
//!
//! A dense shard is copied as it is. A hashed one is packed into a table with a place for each active actor.

use std::collections::BTreeMap;

use ringfleet_abi::{Envelope, KeySpace, SetId, ShardId};
use ringfleet_device::image::Schema;
use ringfleet_kernels::device_type::RECORD_UNIT_BYTES;
use ringfleet_kernels::layout::{MovedTimer, SHADOW_COPY, SHADOW_TASKS_AT, ShadowReport, ShadowShard, ShadowTask};

use crate::error::CudaError;
use crate::kernel::Resident;
use crate::records::Records;
use crate::tables::{Site, Tables};

const UNIT: u64 = RECORD_UNIT_BYTES as u64;
/// Parts begin at whole cache lines of the loan, in units.
const LINE: u64 = 128 / UNIT;

#[derive(Debug)]
pub(super) struct Shadow {
    pub(super) sets: Vec<SetId>,
    /// Each shard's own site, and its records in the shadow.
    pub(super) shards: BTreeMap<ShardId, (Site, Records)>,
    /// By worker.
    pub(super) tasks: Vec<ShadowTask>,
    /// By worker, once it has copied.
    pub(super) reports: Vec<ShadowReport>,
}

impl Shadow {
    /// Borrows memory for what the halted workers have reported, and writes their tasks. `None` if there is no room.
    pub(super) fn prepare(
        ticket: u64,
        sets: &[SetId],
        halted: &[ShadowReport],
        states: &[(u64, usize)],
        gpu: &Resident,
        tables: &mut Tables,
    ) -> Result<Option<Self>, CudaError> {
        let mut sites: Vec<_> = sets.iter().flat_map(|&set| tables.sites_of(set)).collect();
        sites.sort_by_key(|(_, site)| site.worker.0);
        let mut live = vec![0_u32; tables.routes_end()];
        if sites.iter().any(|(_, site)| site.keys == KeySpace::Hashed) {
            gpu.memory.live.read(0, &mut live, &gpu.copy)?;
        }
        let lay_out = |base| Self::lay_out(base, sets, &sites, &live, halted, states);
        let Some(base) = tables.lend(ticket, lay_out(0).1.max(LINE)) else { return Ok(None) };
        let (shadow, _) = lay_out(base);
        let listed = |(shard, site): &(ShardId, Site)| {
            let records = &shadow.shards[shard].1;
            let table = records.base << 32 | records.capacity as u64;
            ShadowShard { table, index: site.index, is_hashed: records.is_hashed().into() }
        };
        if !sites.is_empty() {
            gpu.memory.arena.write((base * UNIT) as usize, &Vec::from_iter(sites.iter().map(listed)), &gpu.copy)?;
        }
        gpu.memory.shadow.write(SHADOW_TASKS_AT as usize, &shadow.tasks, &gpu.copy)?;
        Ok(Some(shadow))
    }

    /// The shadow that begins at `base`, and its end. `sites` are sorted by worker.
    fn lay_out(
        base: u64,
        sets: &[SetId],
        sites: &[(ShardId, Site)],
        live: &[u32],
        halted: &[ShadowReport],
        states: &[(u64, usize)],
    ) -> (Self, u64) {
        let mut end = base;
        let mut take = |bytes: u64| {
            let at = end;
            end += bytes.div_ceil(UNIT).next_multiple_of(LINE);
            at
        };
        let list_at = take((sites.len() * size_of::<ShadowShard>()) as u64) * UNIT;
        let task = |(worker, report): (usize, &ShadowReport)| {
            let below = |worker: usize| sites.partition_point(|(_, site)| usize::from(site.worker.0) < worker);
            let shards = (below(worker + 1) - below(worker)) as u32;
            ShadowTask {
                shards_at: list_at + (below(worker) * size_of::<ShadowShard>()) as u64,
                timers_at: take(u64::from(report.timers) * size_of::<MovedTimer>() as u64) * UNIT,
                messages_at: take(u64::from(report.messages) * size_of::<Envelope>() as u64) * UNIT,
                shards,
                timers: report.timers,
                messages: report.messages,
                ..ShadowTask::default()
            }
        };
        let tasks = halted.iter().enumerate().map(task).collect();
        let place = |&(shard, site): &(ShardId, Site)| {
            let (layout_hash, state_bytes) = states[usize::from(site.ty)];
            let schema = Schema::new(site.tag, site.keys, site.shards, shard.index, layout_hash, state_bytes);
            let capacity = if site.keys == KeySpace::Hashed { live[site.index as usize].max(1) } else { site.capacity };
            let records = Records { schema, record: site.record, base: 0, capacity: capacity as usize };
            (shard, (site, Records { base: take(records.bytes()), ..records }))
        };
        let shards = sites.iter().map(place).collect();
        (Self { sets: sets.to_vec(), shards, tasks, reports: Vec::new() }, end)
    }

    /// Returns whether every worker has copied all of its task.
    pub(super) fn note_copied(&mut self, reports: Vec<ShadowReport>) -> bool {
        self.reports = reports;
        self.reports.iter().all(|report| report.order == SHADOW_COPY && report.is_done != 0)
    }
}
