//! C8 migration: an actor's state continues from one handling to the next, wherever it runs. It may start again only as often as the log
//! has started its shard empty. Its timers fire once each and in order.

use super::Violation;
use super::c2_residence::Shard;
use crate::digest::Table;

/// What an actor's state says after a handling.
#[derive(Clone, Copy, Debug, Default)]
pub struct State {
    /// Stream messages handled.
    pub handled: u64,
    /// Timers that fired out of turn.
    pub timer_errors: u64,
}

#[derive(Debug, Default)]
struct History {
    epoch: u64,
    origin: u64,
    empty_starts: u64,
}

/// What was seen.
#[derive(Debug, Default)]
pub struct Continuity {
    shards: Table<Shard, History>,
    /// The last count of each actor, and how often it has started.
    actors: Table<(Shard, u64), (u64, u64)>,
}

impl Continuity {
    /// The log has a shard at this epoch after so many moves. Returns how many of the moves are new.
    pub fn place(&mut self, shard: Shard, epoch: u64, moves: u32) -> u64 {
        let (history, origin) = (self.shards.entry(shard).or_default(), epoch - u64::from(moves));
        if epoch <= history.epoch {
            return 0;
        }
        history.empty_starts += u64::from(std::mem::replace(&mut history.origin, origin) != origin);
        epoch - std::mem::replace(&mut history.epoch, epoch).max(origin)
    }

    /// An actor has handled a stream message.
    ///
    /// # Errors
    /// What broke.
    pub fn handle(&mut self, shard: Shard, key: u64, state: State) -> Result<(), Violation> {
        let (last, starts) = self.actors.entry((shard, key)).or_default();
        *starts += u64::from(state.handled == 1);
        let allowed = self.shards.get(&shard).map_or(0, |history| history.empty_starts);
        let continues = if state.handled == 1 { *starts <= allowed } else { state.handled == *last + 1 };
        if !continues || state.timer_errors > 0 {
            return Err(format!(
                "C8: actor {key} of shard {shard:?} had handled {last} messages and now has {state:?}"
            ));
        }
        *last = state.handled;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_may_restart_after_a_failover_and_not_after_a_move() {
        let after = |moves, handled, timer_errors| {
            let mut check = Continuity::default();
            check.place((1, 0), 1, 0);
            (1..=3).try_for_each(|handled| check.handle((1, 0), 7, State { handled, timer_errors: 0 })).unwrap();
            assert_eq!(check.place((1, 0), 2, moves), u64::from(moves));
            check.handle((1, 0), 7, State { handled, timer_errors }).is_ok()
        };
        assert!(after(1, 4, 0) && after(0, 1, 0));
        assert!(!after(1, 1, 0) && !after(1, 3, 0) && !after(1, 4, 1));
    }
}
