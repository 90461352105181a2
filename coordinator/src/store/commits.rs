//! Detects a database that has gone back in time.
//!
//! After a crash, redb takes a corrupt last commit for an unfinished one and silently opens the commit before it. To tell the two apart,
//! every commit increments a counter in the database, and the counter is copied to a second file before the commit is acknowledged. A
//! database whose counter is behind the copy has lost something that was acknowledged.
//!
//! The copy is synced in the background, so a vote or an append still waits for one sync; redb's two-phase commit would need two. A copy
//! that is missing, torn or stale proves nothing and is replaced.

use super::record::{seal, unseal};
use redb::{ReadableTable, TableDefinition, WriteTransaction};
use ringfleet_env::DiskFile;
use std::io;

/// One row: the coordinator's id, and its number of commits.
const COMMITS: TableDefinition<'_, u64, u64> = TableDefinition::new("commits");

/// The id and the counter in the database. `None` before the first counted commit.
pub fn current(transaction: &WriteTransaction) -> Result<Option<(u64, u64)>, redb::Error> {
    Ok(transaction.open_table(COMMITS)?.first()?.map(|(id, count)| (id.value(), count.value())))
}

/// Counts this transaction and returns the new count.
pub fn increment(transaction: &WriteTransaction, id: u64) -> Result<u64, redb::Error> {
    let mut table = transaction.open_table(COMMITS)?;
    let count = table.get(id)?.map_or(0, |count| count.value()) + 1;
    table.insert(id, count)?;
    Ok(count)
}

/// The copy of the counter.
pub struct CounterFile(pub Box<dyn DiskFile>);

impl CounterFile {
    /// A lower bound of the acknowledged commits.
    pub fn read(&self) -> io::Result<u64> {
        let mut record = seal(&[0; size_of::<u64>()]);
        if self.0.len()? >= record.len() as u64 {
            self.0.read_at(0, &mut record)?;
        }
        Ok(unseal(&record).ok().and_then(|count| count.try_into().ok()).map_or(0, u64::from_le_bytes))
    }

    pub fn write(&self, count: u64) -> io::Result<()> {
        self.0.write_at(0, &seal(&count.to_le_bytes()))
    }
}
