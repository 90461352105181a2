//! The leader's part of checkpointing: it says when a checkpoint is due, abandons one that takes too long, and ends a drain that is stuck.
//!
//! Time is an argument, in nanoseconds of one monotonic clock. Nothing here is stored. A new leader asks for a checkpoint at once, so
//! that frequent elections cannot postpone it.

use super::{GroupCommand, Groups};
use crate::placement::Planning;
use crate::rules::Rules;
use std::collections::BTreeMap;

/// The least time between a failure and the next attempt.
const RETRY_NS: u64 = 1_000_000_000;
/// A group serves for as long as its last checkpoint took, up to this: the longest that a node pauses for one.
const MIN_GAP_NS_MAX: u64 = 10 * RETRY_NS;
/// How long a checkpoint may take. Nodes report their own timeouts long before.
const CUT_TIMEOUT_NS: u64 = 600 * RETRY_NS;
/// How long a drained node with a problem may give away no shard before it is evacuated.
const EVACUATE_AFTER_NS: u64 = 5 * RETRY_NS;

/// When the leader first saw a group's last cut, and when it last saw it in progress.
#[derive(Clone, Copy, Debug)]
struct Seen {
    cut: u64,
    began_ns: u64,
    running_ns: u64,
}

/// Decides what the leader proposes.
#[derive(Debug, Default)]
pub struct Scheduler {
    groups: BTreeMap<String, Seen>,
    /// By group: the incarnation that may be evacuated with its number of shards, and since when.
    evacuees: BTreeMap<String, ((u64, u32), u64)>,
}

impl Scheduler {
    /// [`Self::next`] for these parts of the state.
    pub(crate) fn propose(
        &mut self,
        groups: &Groups,
        planning: Planning<'_>,
        rules: Rules,
        now_ns: u64,
    ) -> Vec<GroupCommand> {
        self.groups.retain(|name, _| groups.by_name.contains_key(name));
        let mut commands = Vec::new();
        let mut evacuees = std::mem::take(&mut self.evacuees);
        for (name, group) in &groups.by_name {
            if let Some(evacuee) = group.evacuee(planning, rules) {
                let known = evacuees.remove(name).filter(|(known, _)| *known == evacuee);
                let since_ns = known.map_or(now_ns, |(_, since_ns)| since_ns);
                self.evacuees.insert(name.clone(), (evacuee, since_ns));
                if now_ns.saturating_sub(since_ns) >= EVACUATE_AFTER_NS {
                    commands.push(GroupCommand::Evacuate { group: name.clone(), incarnation: evacuee.0 });
                }
            }
            let is_first_look = !self.groups.contains_key(name);
            let fresh = Seen { cut: group.last_cut, began_ns: now_ns, running_ns: now_ns };
            let seen = self.groups.entry(name.clone()).or_insert(fresh);
            if seen.cut != group.last_cut {
                *seen = fresh;
            }
            let age_ns = now_ns.saturating_sub(seen.began_ns);
            if group.cut.is_some() {
                seen.running_ns = now_ns;
                if age_ns >= CUT_TIMEOUT_NS {
                    commands.push(GroupCommand::TimedOut { group: name.clone(), checkpoint: group.last_cut });
                }
                continue;
            }
            // Without this gap, checkpoints that take longer than the interval would keep the group paused for ever.
            let gap_ns = now_ns.saturating_sub(seen.running_ns);
            let is_due = gap_ns >= seen.running_ns.saturating_sub(seen.began_ns).min(MIN_GAP_NS_MAX)
                && match group.failure {
                    Some(_) => gap_ns >= RETRY_NS,
                    None => age_ns >= u64::from(group.interval_ms(planning.placement())) * 1_000_000,
                };
            if (is_due || is_first_look) && !group.cut_wanted {
                commands.push(GroupCommand::Due { group: name.clone(), after: group.last_cut });
            }
        }
        commands
    }
}
