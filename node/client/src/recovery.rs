//! Tells a session's user that a recovery group went back to a checkpoint (C5).

use std::collections::{BTreeMap, VecDeque};

use ringfleet_proto::control::Directory;

/// Reports that wait to be read. Beyond it the oldest are dropped.
const REPORTS_MAX: usize = 64;

/// A recovery group has returned to its last checkpoint and serves again.
///
/// Its `journal` sets have lost no acknowledged message. Its `snapshot` sets have lost what clients sent them after the checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Recovered {
    /// The group.
    pub group: String,
    /// The names of its sets.
    pub sets: Vec<String>,
    /// The cause of the recovery.
    pub cause: String,
    /// The checkpoint. `None` if the group had none, and so had acknowledged nothing.
    pub checkpoint: Option<u64>,
    /// Unix time of the checkpoint, in milliseconds.
    pub checkpoint_time_ms: Option<u64>,
    /// Client messages replayed from the journal.
    pub replayed: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Recoveries {
    /// The last finished recovery of each group, by its prefix; `None` before the first directory.
    seen: Option<BTreeMap<String, u64>>,
    pub(crate) reports: VecDeque<Recovered>,
}

impl Recoveries {
    /// Reports the recoveries that have finished since the last directory.
    pub(crate) fn see(&mut self, directory: &Directory) {
        let is_first = self.seen.is_none();
        let seen = self.seen.get_or_insert_default();
        seen.retain(|prefix, _| directory.groups.iter().any(|group| group.prefix == *prefix));
        for group in directory.groups.iter().filter(|group| group.plan.is_none()) {
            let Some(recovery) = &group.recovery else { continue };
            if seen.insert(group.prefix.clone(), recovery.id) == Some(recovery.id) || is_first {
                continue;
            }
            let sets = directory.sets.iter().filter(|set| group.sets.contains(&set.set));
            let report = Recovered {
                group: group.name.clone(),
                sets: sets.map(|set| set.name.clone()).collect(),
                cause: recovery.cause.clone(),
                checkpoint: recovery.checkpoint.as_ref().map(|checkpoint| checkpoint.id),
                checkpoint_time_ms: recovery.checkpoint.as_ref().map(|checkpoint| checkpoint.time_ms),
                replayed: recovery.replayed,
            };
            tracing::warn!(
                group = report.group,
                report.checkpoint,
                report.cause,
                "a group recovered from a checkpoint"
            );
            if self.reports.len() == REPORTS_MAX {
                self.reports.pop_front();
            }
            self.reports.push_back(report);
        }
    }
}

#[cfg(test)]
mod tests {
    use ringfleet_proto::control::durability::{CheckpointRef, GroupView, Recovery, RecoveryPlan};

    use super::*;

    fn directory(id: u64, is_finished: bool) -> Directory {
        let checkpoint = Some(CheckpointRef { prefix: "p".into(), id: id - 1, digest: 0, time_ms: id * 1000 });
        let recovery = Some(Recovery { id, cause: "node lost".into(), checkpoint, finished_ms: None, replayed: 3 });
        let plan = (!is_finished).then(RecoveryPlan::default);
        let groups = vec![GroupView { name: "g".into(), prefix: "p".into(), recovery, plan, ..GroupView::default() }];
        let (coordinators, members, sets, shards, migrations) = Default::default();
        Directory { index: id, coordinators, members, sets, shards, migrations, groups }
    }

    #[test]
    fn each_recovery_that_finishes_during_the_session_is_reported_once() {
        let mut recoveries = Recoveries::default();
        for (id, is_finished) in [(5, true), (5, true), (7, false), (8, false), (8, true), (8, true), (11, true)] {
            recoveries.see(&directory(id, is_finished));
        }
        let reports: Vec<_> = recoveries.reports.iter().map(|it| (it.checkpoint, it.checkpoint_time_ms)).collect();
        assert_eq!(reports, [(Some(7), Some(8000)), (Some(10), Some(11_000))]);
    }
}
