//! Claims the memory for a recovery's shards before their images are read. Reading too many would get the process killed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ringfleet_abi::{KeySpace, ShardId};
use ringfleet_gpu::image::Actor;
use ringfleet_node_core::jobs::{Declined, RoomHistory, RoomStats};
use ringfleet_proto::control::NodeView;

use super::context::Context;
use crate::memory::fitting::{Need, text_bytes};

const POLL: Duration = Duration::from_millis(20);
/// Time for the workers' counters to show that the old shards are gone.
const COUNTERS_LAG: Duration = Duration::from_millis(200);

/// The stored shards, each with its number of actors and the bytes of its key texts.
pub(super) type Sizes = BTreeMap<ShardId, (u32, u64)>;

/// A shard as the view has placed it.
struct Placed {
    shard: ShardId,
    device: u16,
    actor_type: String,
    dense_keys: Option<u64>,
}

/// One recovery's share of the node's memory. Dropping it gives the share back.
pub(super) struct Claim {
    context: Arc<Context>,
    recovery: u64,
    shards: Vec<Placed>,
    history: RoomHistory,
}

impl Claim {
    pub(super) fn new(
        context: &Arc<Context>,
        recovery: u64,
        shards: &[ShardId],
        history: RoomHistory,
        view: &NodeView,
    ) -> Self {
        let placed = |&shard: &ShardId| {
            let at = view.shards.binary_search_by_key(&(shard.set.0, shard.index.0), |it| (it.set, it.index)).ok()?;
            let set = view.sets.iter().find(|set| set.set == shard.set.0)?;
            let keys = KeySpace::from(set.keys);
            let dense_keys = (keys != KeySpace::Hashed).then(|| keys.keys_per_shard(set.shards));
            Some(Placed { shard, device: view.shards[at].device, actor_type: set.actor_type.clone(), dense_keys })
        };
        Self { context: context.clone(), recovery, shards: shards.iter().filter_map(placed).collect(), history }
    }

    fn key(&self) -> (String, u64) {
        (self.context.prefix.clone(), self.recovery)
    }

    /// Claims room for all shards. The error has those that do not fit.
    pub(super) async fn take(&self, sizes: &Sizes) -> Result<(), Declined> {
        let (env, shared) = (&self.context.common.env, &self.context.common.shared);
        let Some(limits) = shared.with(|snapshot| snapshot.actor_budget.limits()) else { return Ok(()) };
        let needs = Vec::from_iter(self.shards.iter().filter_map(|it| self.need(it, sizes, limits.counts_copies)));
        if self.history.outgrown.is_none() && !self.history.is_last_resort && self.try_take(needs.clone()).is_ok() {
            return Ok(());
        }
        // The shards of before the rollback still count.
        self.until(|stats| stats.stopped).await;
        env.sleep(COUNTERS_LAG).await;
        crate::memory::trim(env, shared).await;
        self.try_take(needs)
    }

    /// `None` if no limit applies to the shard.
    fn need(&self, placed: &Placed, sizes: &Sizes, counts_copies: bool) -> Option<Need> {
        let &Placed { shard, device, ref actor_type, dense_keys } = placed;
        let RoomHistory { outgrown, least_bytes, .. } = &self.history;
        let has_outgrown = least_bytes.contains_key(&shard)
            || outgrown.as_ref().is_some_and(|it| it.sets.contains(&(device, shard.set)));
        let (actors, list_bytes) = sizes.get(&shard).copied().unwrap_or_default();
        let state_bytes = self.context.common.types.by_name(actor_type)?.descriptor().state_bytes;
        let bytes = ringfleet_gpu::shard_bytes(state_bytes, dense_keys, actors.into());
        let copy_bytes = if counts_copies { bytes } else { 0 };
        let image_bytes = u64::from(actors) * (size_of::<Actor>() + state_bytes) as u64;
        let need = Need {
            shard,
            device,
            actor_bytes: bytes + copy_bytes,
            overcounted_bytes: copy_bytes.saturating_sub(image_bytes),
            text_bytes: text_bytes(actors, list_bytes),
        };
        (dense_keys.is_none() || counts_copies || has_outgrown).then_some(need)
    }

    fn try_take(&self, needs: Vec<Need>) -> Result<(), Declined> {
        self.context.common.shared.with(|snapshot| snapshot.actor_budget.claim(self.key(), needs, &self.history))
    }

    /// Keeps the claim until the devices have the shards, and count them themselves. The limit that the claim has found stays for
    /// the replay, so this never returns. The end of the recovery cancels it.
    pub(super) async fn hold(&self) {
        let shared = &self.context.common.shared;
        if shared.with(|snapshot| snapshot.actor_budget.claims.contains_key(&self.key())) {
            self.until(|stats| stats.restored).await;
            shared.update(|snapshot| _ = snapshot.actor_budget.claims.remove(&self.key()));
        }
        std::future::pending().await
    }

    /// Waits until this recovery has taken a step. The next recovery cancels the wait.
    async fn until(&self, step: fn(&RoomStats) -> u64) {
        let Context { common, group, .. } = &*self.context;
        while common.shared.with(|snapshot| snapshot.groups.get(group).map(|it| step(&it.room))) != Some(self.recovery)
        {
            common.env.sleep(POLL).await;
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.context.common.shared.update(|snapshot| snapshot.actor_budget.release(&self.key()));
    }
}
