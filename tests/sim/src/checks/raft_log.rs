//! Raft's own of its logs (C1).
//!
//! * log matching: an index and a term name one record, behind one of one term, in every log at every time, committed or not. So two logs that
//!   have a record in common are the same up to it;
//! * commit on a durable quorum: when the first coordinator takes a record for committed, a majority of the voters have synced its bytes; of both
//!   lists while members change. The disks are asked, not the code.

use super::Violation;
use crate::digest::Table;
use crate::exec::HostId;

/// One list of voters, or two while members change.
pub type Voters = Vec<Vec<HostId>>;

/// The records of all logs so far.
#[derive(Debug, Default)]
pub struct Logs {
    /// By index and term: the bytes.
    records: Table<(u64, u64), Vec<u8>>,
    /// By index and term: the term of the record before.
    behind: Table<(u64, u64), u64>,
}

impl Logs {
    /// A log has these bytes at an index and a term.
    ///
    /// # Errors
    /// What broke.
    pub fn record(&mut self, host: HostId, (index, term): (u64, u64), bytes: &[u8]) -> Result<(), Violation> {
        if self.records.entry((index, term)).or_insert_with(|| bytes.to_vec()) != bytes {
            return Err(format!("C1: log matching: host {} has another record {index} of term {term}", host.0));
        }
        Ok(())
    }

    /// A log has one record behind another one; of each its index and term.
    ///
    /// # Errors
    /// What broke.
    pub fn follows(&mut self, host: HostId, before: (u64, u64), (index, term): (u64, u64)) -> Result<(), Violation> {
        let known = *self.behind.entry((index, term)).or_insert(before.1);
        if before.0 + 1 != index || before.1 > term || before.1 != known {
            return Err(format!(
                "C1: log matching: host {} has record {index} of term {term} behind record {} of term {}",
                host.0, before.0, before.1
            ));
        }
        Ok(())
    }
}

/// Whether those of whom `counts` holds are a quorum.
pub fn is_quorum(voters: &Voters, counts: impl Fn(HostId) -> bool) -> bool {
    let majority = |list: &Vec<HostId>| list.iter().filter(|host| counts(**host)).nth(list.len() / 2).is_some();
    !voters.is_empty() && voters.iter().all(majority)
}

/// A record was committed in a step before and after which these were the voters.
///
/// # Errors
/// What broke.
pub fn check_commit(index: u64, voters: [&Voters; 2], has_synced: impl Fn(HostId) -> bool) -> Result<(), Violation> {
    if voters.iter().any(|voters| is_quorum(voters, &has_synced)) {
        return Ok(());
    }
    Err(format!("C1: durable quorum: record {index} is committed, and no quorum of {:?} has synced it", voters[1]))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each log is a list of index, term and content.
    fn check(all: &[&[(u64, u64, u8)]]) -> Result<(), Violation> {
        let mut logs = Logs::default();
        all.iter().try_for_each(|log| {
            log.iter().try_for_each(|(index, term, byte)| logs.record(HostId(1), (*index, *term), &[*byte]))?;
            log.windows(2).try_for_each(|two| logs.follows(HostId(1), (two[0].0, two[0].1), (two[1].0, two[1].1)))
        })
    }

    #[test]
    fn logs_may_part_and_do_not_meet_again() {
        let one = &[(1, 1, 10), (2, 1, 20), (3, 3, 30)];
        check(&[one, &[(1, 1, 10), (2, 2, 21)], &[(3, 3, 30), (4, 3, 40)]]).unwrap();
        let damaged: [&[_]; 4] =
            [&[(2, 1, 21)], &[(2, 2, 21), (3, 3, 30)], &[(3, 3, 30), (5, 3, 50)], &[(3, 3, 30), (4, 2, 40)]];
        for other in damaged {
            assert!(check(&[one, other]).unwrap_err().starts_with("C1: log matching"), "{other:?}");
        }
    }

    #[test]
    fn a_commit_without_a_durable_majority_of_each_list_is_flagged() {
        let commit = |lists: &[&[u16]], synced: &[u16]| {
            let voters: Voters = lists.iter().map(|list| list.iter().copied().map(HostId).collect()).collect();
            check_commit(7, [&Voters::new(), &voters], |host| synced.contains(&host.0))
        };
        commit(&[&[1, 2, 3]], &[2, 3]).unwrap();
        commit(&[&[1, 2, 3], &[1, 2, 3, 4]], &[1, 2, 4]).unwrap();
        assert!(commit(&[&[1, 2, 3]], &[1]).unwrap_err().starts_with("C1: durable quorum"));
        assert!(commit(&[&[1, 2, 3]], &[1, 4]).is_err(), "a learner does not count");
        assert!(commit(&[&[1, 2, 3], &[1, 2, 3, 4]], &[1, 2]).is_err());
    }
}
