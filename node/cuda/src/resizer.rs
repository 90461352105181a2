//! Reads what workers say about their hashed shards' tables, so that [`Tables`] can grow and shrink them.

use ringfleet_abi::ShardId;
use ringfleet_kernels::layout::{Growth, ShardEntry};

use super::error::CudaError;
use super::kernel::Resident;
use super::port;
use super::tables::Tables;

/// How often shards that could not grow are reconsidered.
const RECONSIDER_NS: u64 = 100_000_000;
/// How often sparse tables are looked for.
const SHRINK_NS: u64 = 1_000_000_000;

#[derive(Debug, Default)]
pub(crate) struct Resizer {
    bell: u32,
    /// Whether a request was read and not answered.
    is_any_left: bool,
    reconsider_ns: u64,
    shrink_ns: u64,
}

impl Resizer {
    /// `busy` are in transfers. The caller announces the tables afterwards.
    pub(crate) fn step(
        &mut self,
        gpu: &Resident,
        tables: &mut Tables,
        busy: &[ShardId],
        now_ns: u64,
    ) -> Result<(), CudaError> {
        let (memory, copy) = (&gpu.memory, &gpu.copy);
        // Before offers are settled: a closed shard's looks like a request until its end has been announced.
        let bell = port::growth_bell(memory);
        if std::mem::replace(&mut self.bell, bell) != bell || self.is_any_left {
            let mut requests = vec![Growth::default(); tables.routes_end()];
            memory.growth.read(0, &mut requests, copy)?;
            self.is_any_left = tables.answer_requests(&requests, busy);
        }
        settle_offers(gpu, tables)?;
        if now_ns >= self.reconsider_ns {
            self.reconsider_ns = now_ns + RECONSIDER_NS;
            tables.reconsider();
        }
        if now_ns >= self.shrink_ns {
            self.shrink_ns = now_ns + SHRINK_NS;
            if tables.has_grown() {
                let mut live = vec![0_u32; tables.routes_end()];
                memory.live.read(0, &mut live, copy)?;
                tables.shrink(&live, busy);
            }
        }
        Ok(())
    }
}

/// Finds out which shards have moved into the tables that they were offered.
pub(crate) fn settle_offers(gpu: &Resident, tables: &mut Tables) -> Result<(), CudaError> {
    for (shard, index) in tables.offers_seen(|worker| port::tables_seen(&gpu.memory, worker)) {
        let mut entry = [ShardEntry::default()];
        gpu.memory.shards.read(index as usize * size_of::<ShardEntry>(), &mut entry, &gpu.copy)?;
        tables.settle_offer(shard, &entry[0]);
    }
    Ok(())
}
