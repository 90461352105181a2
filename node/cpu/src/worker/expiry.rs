//! Removes actors that have been idle for their set's `expire_after`, a bounded step in each round (C6, C9).
//!
//! An actor's last timestamp says for how long. It moves with the actor, so no migration or restore starts that time again.
//! Expiry never overtakes a timer: it waits for those that fell due in an image, and lags as far as the others do.

use ringfleet_abi::limits::expiry_period_ms;
use ringfleet_abi::{Hlc, SetId, ShardId, ShardIndex};

use super::{Core, NS_PER_MS};

/// Slots that one round looks at.
const STEP_SLOTS: u64 = 4096;

#[derive(Debug)]
pub(super) struct Expiry {
    /// When there is a step to take.
    pub(super) due_ns: u64,
    /// When the timers are due that had fallen due in their image.
    pub(super) overdue_ms: Option<u64>,
    /// The shards that this pass has yet to search, the current one last.
    shards: Vec<ShardId>,
    /// Its next slot.
    next: u64,
}

impl Default for Expiry {
    fn default() -> Self {
        Self { due_ns: u64::MAX, overdue_ms: None, shards: Vec::new(), next: 0 }
    }
}

impl Core {
    pub(super) fn configure(&mut self, set: SetId, expire_after_ms: u64, is_recovering: bool) {
        let Some(entry) = self.sets.get_mut(set.0) else { return };
        (entry.expire_after_ms, entry.is_recovering, entry.expiry_ns) = (expire_after_ms, is_recovering, 0);
        self.expiry.due_ns = 0;
    }

    /// Takes a step if one is due. Returns whether it searched a shard.
    #[inline]
    pub(super) fn expire(&mut self) -> bool {
        if self.now_ns < self.expiry.due_ns {
            return false;
        }
        if self.expiry.shards.is_empty() {
            self.begin_pass();
        }
        let Some(&shard) = self.expiry.shards.last() else { return false };
        let oldest_ms = self.oldest_timer_ms();
        self.expiry.overdue_ms.take_if(|overdue_ms| *overdue_ms < oldest_ms);
        if self.expiry.overdue_ms.is_some() {
            self.expiry.due_ns = self.now_ns + NS_PER_MS;
            return false;
        }
        let next = self.expire_in(shard, (self.now_ns / NS_PER_MS).saturating_sub(oldest_ms));
        self.expiry.next = next.unwrap_or(0);
        if next.is_none() {
            self.expiry.shards.pop();
        }
        true
    }

    /// No timer that has yet to be handled is due before this.
    fn oldest_timer_ms(&self) -> u64 {
        let fired = self.fired.values().filter_map(|timers| timers.iter().flatten().next());
        fired.map(|timer| timer.due_ms).chain(self.timers.next_ms()).min().unwrap_or(u64::MAX)
    }

    /// Lists the shards of the sets that are due. If there are none, says when to look again.
    #[cold]
    fn begin_pass(&mut self) {
        let mut due_ns = u64::MAX;
        for (set, entry) in self.sets.iter_mut().filter(|(_, entry)| entry.expire_after_ms != 0) {
            if entry.expiry_ns <= self.now_ns {
                entry.expiry_ns = self.now_ns + expiry_period_ms(entry.expire_after_ms) * NS_PER_MS;
                let open = entry.local.iter().enumerate().filter(|(_, shard)| shard.is_some());
                self.expiry.shards.extend(open.map(|(at, _)| ShardId::new(set, ShardIndex(at as u16))));
            }
            due_ns = due_ns.min(entry.expiry_ns);
        }
        if self.expiry.shards.is_empty() {
            self.expiry.due_ns = due_ns;
        }
    }

    /// Searches on in a shard, as it would have `lag_ms` ago. Returns the next slot, unless that was the end.
    #[cold]
    fn expire_in(&mut self, id: ShardId, lag_ms: u64) -> Option<u64> {
        let entry = self.sets.get_mut(id.set.0).filter(|entry| entry.expire_after_ms != 0)?;
        let shard = entry.local.get_mut(usize::from(id.index.0))?.as_deref_mut()?;
        let before =
            Hlc::from_wall_ms(Hlc(self.now_hlc).wall_ms().saturating_sub(entry.expire_after_ms).saturating_sub(lag_ms));
        let live = shard.live;
        let next = shard.expire(entry.arena.layout(), self.expiry.next, STEP_SLOTS, before.0);
        let expired = live - shard.live;
        // A broadcast counts its way through the slots.
        if next.is_none() && self.expansions.is_empty() {
            shard.compact(&mut entry.arena);
        }
        entry.count_actors(-i64::from(expired));
        self.out.counters.actors_now -= u64::from(expired);
        self.out.counters.expired += u64::from(expired);
        self.count_memory();
        next
    }
}
