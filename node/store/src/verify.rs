//! Reads a whole checkpoint and its journal, and names every object that is missing or corrupt.

use futures_util::StreamExt;
use futures_util::stream::iter;
use ringfleet_proto::control::durability::CheckpointRef;

use crate::{Store, StoreError};

/// Segments that are read at once.
const READS_MAX: usize = 16;

/// What a checkpoint holds, as far as it could be read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verified {
    /// Shards that are intact.
    pub shards: u64,
    /// Actors in them.
    pub actors: u64,
    /// The size of their images and key texts.
    pub bytes: u64,
    /// Client messages in the journal after the checkpoint.
    pub journal_messages: u64,
    /// Empty if everything is intact.
    pub problems: Vec<StoreError>,
}

impl Verified {
    /// Records a damaged object. An unavailable store ends the check, since each further read would wait for its timeout.
    fn note<T>(&mut self, read: Result<T, StoreError>) -> Result<Option<T>, StoreError> {
        match read {
            Ok(value) => return Ok(Some(value)),
            Err(error @ StoreError::Unavailable { .. }) => return Err(error),
            Err(error) if self.problems.contains(&error) => {}
            Err(error) => self.problems.push(error),
        }
        Ok(None)
    }
}

impl Store {
    /// Checks every byte that a recovery from this checkpoint would read. Changes nothing.
    pub async fn verify(&self, checkpoint: &CheckpointRef) -> Verified {
        let mut verified = Verified::default();
        if let Err(error) = self.read_all(checkpoint, &mut verified).await {
            verified.problems.push(error);
        }
        verified
    }

    async fn read_all(&self, checkpoint: &CheckpointRef, verified: &mut Verified) -> Result<(), StoreError> {
        let manifest = self.read_manifest(checkpoint).await?;
        for part in &manifest.parts {
            let Some(reader) = verified.note(self.read_part(&manifest, part).await)? else { continue };
            for shard in reader.shards().collect::<Vec<_>>() {
                if let Some(cut) = verified.note(reader.shard(shard).await)? {
                    verified.shards += 1;
                    verified.actors += u64::from(cut.actors);
                    verified.bytes += (cut.image.len() + cut.key_texts.len()) as u64;
                }
            }
            verified.note(reader.channels().await)?;
        }
        for table in &manifest.tables {
            verified.note(self.read_table(&table.version, |_, _| ()).await)?;
        }
        for stream in self.streams_after(&manifest).await? {
            let Some(end) = verified.note(self.journal_end(&stream).await)? else { continue };
            let mut segments = iter(stream.from..end).map(|at| self.read_segment(&stream, at)).buffered(READS_MAX);
            while let Some(read) = segments.next().await {
                let records = verified.note(read)?.unwrap_or_default();
                let slots = records.iter().flat_map(|record| record.envelopes.iter());
                verified.journal_messages += slots.filter(|slot| !slot.is_continuation()).count() as u64;
            }
        }
        Ok(())
    }
}
