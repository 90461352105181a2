//! redb's storage on a file of the environment.

use redb::{BackendError, StorageBackend};
use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_env::DiskFile;

/// A file of [`ringfleet_env::Disk`] as redb wants it. The lock of the folder stands in for redb's own.
#[derive(Debug)]
pub struct FileBackend(pub Box<dyn DiskFile>);

impl StorageBackend for FileBackend {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.len()?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.0.read_at(offset, out)?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.0.set_len(len)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        if is_on(Mutant::SkipSync) {
            return Ok(());
        }
        Ok(self.0.sync()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.0.write_at(offset, data)?)
    }
}
