//! The observer's look at the logs of coordinators and at their disks, for [`raft_log`](crate::checks::raft_log).

use ringfleet_coordinator::raft::{Group, LogView, Standing};

use crate::checks::Violation;
use crate::checks::raft_log::{Logs, Voters, check_commit, is_quorum};
use crate::cluster::STAFF_MAX;
use crate::digest::Table;
use crate::exec::HostId;
use crate::world::{World, coordinator, name_of};

/// One life of a coordinator as it was looked at last.
#[derive(Default)]
struct Last {
    /// Index and term of its last record.
    end: Option<(u64, u64)>,
    members_of: Option<(u64, u64)>,
    voters: Voters,
}

/// Looks at the logs of one cluster.
#[derive(Default)]
pub(crate) struct LogObserver {
    logs: Logs,
    /// By start.
    last: Table<u64, Last>,
    /// The first record that nobody has taken for committed.
    open: u64,
}

impl LogObserver {
    /// Looks at what a coordinator has appended and committed since the last look.
    pub(crate) fn see(
        &mut self,
        world: &World,
        (host, start): (HostId, u64),
        group: &Group,
        standing: Standing,
    ) -> Result<(), Violation> {
        let (last, log) = (self.last.entry(start).or_default(), group.log());
        let end = log.ids().next_back();
        if end != last.end {
            // All of it where the old end is gone.
            let new = log.ids().rev().take_while(|id| Some(*id) != last.end).count();
            for id in log.ids().rev().take(new) {
                self.logs.record(host, id, &log.record(id.0).unwrap_or_default())?;
            }
            see_order(&mut self.logs, host, &log, new)?;
            last.end = end;
        }
        let mut before = Voters::new();
        if last.members_of != standing.members_of {
            last.members_of = standing.members_of;
            before = std::mem::replace(&mut last.voters, voters(group));
        }
        while Some(self.open) <= standing.committed {
            let index = self.open;
            let Some(record) = log.record(index) else {
                return Err(format!("C1: host {} is the first to commit record {index}, and does not have it", host.0));
            };
            if !is_quorum(&last.voters, |host| world.disk(host).is_some_and(|disk| disk.has_just_synced(&record))) {
                let has_synced = |host| world.disk(host).is_some_and(|disk| disk.has_synced(&record));
                check_commit(index, [&before, &last.voters], has_synced)?;
            }
            self.open += 1;
        }
        Ok(())
    }

    /// Looks at the order of all records of a log; for now and then.
    pub(crate) fn see_whole(&mut self, host: HostId, group: &Group) -> Result<(), Violation> {
        see_order(&mut self.logs, host, &group.log(), usize::MAX)
    }
}

/// What each of the youngest records stands behind.
fn see_order(logs: &mut Logs, host: HostId, log: &LogView<'_>, youngest: usize) -> Result<(), Violation> {
    let pairs = log.ids().rev().skip(1).zip(log.ids().rev());
    pairs.take(youngest).try_for_each(|(before, id)| logs.follows(host, before, id))
}

fn voters(group: &Group) -> Voters {
    let hosts =
        |names: &Vec<String>| (1..=STAFF_MAX).map(coordinator).filter(|host| names.contains(&name_of(*host))).collect();
    group.voters().iter().map(hosts).collect()
}
