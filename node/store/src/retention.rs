//! Deletes what no retained checkpoint needs.
//!
//! A delta refers only to its own packs and those of its parent, the previous committed checkpoint. So the oldest retained checkpoint names
//! every older pack that is still needed, and a collection that runs late or twice deletes nothing that a later checkpoint uses.

use std::collections::BTreeSet;

use ringfleet_proto::control::durability::{CheckpointRef, StreamRef};

use crate::{Store, StoreError, keys};

impl Store {
    /// Applies retention to one group, given its last committed checkpoints, oldest first. Returns the number of objects deleted.
    ///
    /// # Errors
    /// [`StoreError`]. If the oldest checkpoint cannot be read, nothing is deleted.
    pub async fn collect(&self, retained: &[CheckpointRef]) -> Result<usize, StoreError> {
        let (Some(oldest), Some(newest)) = (retained.first(), retained.last()) else { return Ok(0) };
        let manifest = self.read_manifest(oldest).await?;
        let mut needed = BTreeSet::new();
        for part in &manifest.parts {
            needed.extend(self.read_part(&manifest, part).await?.packs());
        }
        let is_expired = |id: u64| id < newest.id && retained.iter().all(|kept| kept.id != id);
        let mut deleted = self.delete_checkpoints(&oldest.prefix, is_expired, &needed).await?;

        for (stream, numbers) in self.streams(&oldest.prefix).await? {
            let open = manifest.streams.iter().find(|open| keys::stream(open) == keys::stream(&stream));
            deleted += match open {
                Some(open) => self.delete_segments(&stream, &numbers, open.from).await?,
                None if stream.id < oldest.id => self.delete_stream(stream, &numbers).await?,
                None => 0,
            };
        }
        Ok(deleted)
    }

    /// Deletes a group's checkpoints and journal. Returns the number of objects deleted.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn remove_group(&self, prefix: &str) -> Result<usize, StoreError> {
        let mut deleted = self.delete_checkpoints(prefix, |_| true, &BTreeSet::new()).await?;
        for (stream, numbers) in self.streams(prefix).await? {
            deleted += self.delete_stream(stream, &numbers).await?;
        }
        Ok(deleted)
    }

    async fn delete_checkpoints(
        &self,
        prefix: &str,
        is_expired: impl Fn(u64) -> bool,
        needed: &BTreeSet<String>,
    ) -> Result<usize, StoreError> {
        let expired = |parsed: Option<(&str, u64)>| parsed.is_some_and(|(of, id)| of == prefix && is_expired(id));
        // Manifests first, so that every listed checkpoint is whole.
        let mut manifests = self.keys(&format!("{}/{prefix}", keys::MANIFESTS)).await?;
        manifests.retain(|key| expired(keys::parse_manifest(key)));
        let mut data = self.keys(&format!("{}/{prefix}", keys::DATA)).await?;
        data.retain(|key| expired(keys::parse_data(key)) && !needed.contains(key));
        Ok(self.delete(&manifests).await? + self.delete(&data).await?)
    }

    /// Deletes all of a stream but its seal, which fences a paused writer for good.
    async fn delete_stream(&self, stream: StreamRef, numbers: &[u64]) -> Result<usize, StoreError> {
        let last = numbers.last().copied().unwrap_or(0);
        // A lone object after segment 0 is the seal of an earlier collection, or an expired segment that costs little.
        if numbers.len() == 1 && last > 0 {
            return Ok(0);
        }
        let stream = StreamRef { from: last, ..stream };
        let end = self.seal(&stream).await?;
        self.delete_segments(&stream, numbers, end).await
    }

    async fn delete_segments(&self, stream: &StreamRef, numbers: &[u64], end: u64) -> Result<usize, StoreError> {
        let covered = numbers.iter().filter(|&&number| number < end);
        self.delete(&covered.map(|&number| keys::segment(stream, number)).collect::<Vec<_>>()).await
    }
}
