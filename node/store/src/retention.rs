//! Deletes what no retained checkpoint needs.
//!
//! A delta refers only to its own packs and those of its parent, the previous committed checkpoint. So the oldest retained checkpoint names
//! every older pack that is still needed, and a collection that runs late or twice deletes nothing that a later checkpoint uses.

use std::collections::BTreeSet;

use ringfleet_proto::control::durability::{CheckpointManifest, CheckpointRef, StreamRef};

use crate::listing::StreamHead;
use crate::store::DELETE_BATCH;
use crate::{Store, StoreError, keys};

/// Manifests that a collection works around when it cannot delete them. With more, the store refuses deletions as such.
const UNDELETABLE_MAX: usize = 16;

impl Store {
    /// Applies retention to one group, given its last committed checkpoints, oldest first. Returns the number of objects deleted.
    ///
    /// # Errors
    /// If the oldest checkpoint cannot be read, nothing is deleted: an expired one may be the last that is whole.
    /// Otherwise the first [`StoreError`], after all else was deleted. The next collection tries the rest again.
    ///
    /// # Panics
    /// If they are in another order.
    pub async fn collect(&self, retained: &[CheckpointRef]) -> Result<usize, StoreError> {
        let Some(newest) = retained.last() else { return Ok(0) };
        self.collect_below(&newest.prefix, retained, newest.id).await
    }

    /// As [`Store::collect`], and also deletes what checkpoints have left that were abandoned after the last commit. No checkpoint
    /// below `settled` may be able to commit any more.
    ///
    /// # Errors
    /// As [`Store::collect`].
    ///
    /// # Panics
    /// The same.
    pub async fn collect_below(
        &self,
        prefix: &str,
        retained: &[CheckpointRef],
        settled: u64,
    ) -> Result<usize, StoreError> {
        assert!(
            retained.is_sorted_by_key(|it| it.id),
            "C5: only the oldest retained checkpoint names all that is needed"
        );
        let mut sweep = Sweep::new(self, prefix);
        let (mut oldest, mut needed) = (None, BTreeSet::new());
        if let Some(checkpoint) = retained.first() {
            let manifest = oldest.insert(sweep.store.read_manifest(checkpoint).await?);
            needed = sweep.store.packs_of(manifest).await?;
        }
        let is_expired = |id: u64| id < settled && retained.iter().all(|kept| kept.id != id);
        // A checkpoint that is still listed keeps its data.
        let listed = sweep.manifests(&is_expired).await?;
        for &id in &listed {
            let packs = async { sweep.store.packs_of(&sweep.store.find(prefix, id).await?.1).await };
            match packs.await {
                Ok(packs) => needed.extend(packs),
                Err(error @ StoreError::Unavailable { .. }) => return Err(error),
                Err(_) => {}
            }
        }
        sweep.data(&|id| is_expired(id) && !listed.contains(&id), &needed).await;
        if oldest.is_some() {
            sweep.journal(oldest.as_ref()).await;
        }
        sweep.finish().await
    }

    /// The keys of the packs that a checkpoint refers to.
    pub(crate) async fn packs_of(&self, manifest: &CheckpointManifest) -> Result<BTreeSet<String>, StoreError> {
        let mut packs = BTreeSet::new();
        for part in &manifest.parts {
            packs.extend(self.read_part(manifest, part).await?.packs());
        }
        Ok(packs)
    }

    /// Deletes a group's checkpoints, journal and topics. Returns the number of objects deleted.
    ///
    /// # Errors
    /// The first [`StoreError`]. Once the manifests are gone, all else is deleted in spite of it.
    pub async fn remove_group(&self, prefix: &str) -> Result<usize, StoreError> {
        let mut sweep = Sweep::new(self, prefix);
        if !sweep.manifests(&|_| true).await?.is_empty() {
            return sweep.finish().await;
        }
        sweep.data(&|_| true, &BTreeSet::new()).await;
        sweep.journal(None).await;
        sweep.delete_below(crate::topics::TOPICS, &|_| true).await;
        sweep.finish().await
    }
}

/// Whether a checkpoint has expired.
type IsExpired<'a> = &'a (dyn Fn(u64) -> bool + Sync);

/// One pass over a group's objects. It deletes page by page, and goes on after a failure.
struct Sweep<'a> {
    /// Without retries: waiting for one object would delay all others, and the next collection.
    store: Store,
    prefix: &'a str,
    deleted: usize,
    first_error: Option<StoreError>,
}

impl<'a> Sweep<'a> {
    fn new(store: &Store, prefix: &'a str) -> Self {
        Self { store: store.without_retries(), prefix, deleted: 0, first_error: None }
    }

    fn note<T>(&mut self, result: Result<T, StoreError>) -> Option<T> {
        result.map_err(|error| _ = self.first_error.get_or_insert(error)).ok()
    }

    async fn finish(mut self) -> Result<usize, StoreError> {
        let removed = self.store.remove_unfinished().await;
        self.note(removed);
        self.first_error.map_or(Ok(self.deleted), Err)
    }

    async fn delete(&mut self, keys: &[String]) {
        for batch in keys.chunks(DELETE_BATCH) {
            let deleted = self.store.delete(batch).await;
            self.deleted += self.note(deleted).map_or(0, |()| batch.len());
        }
    }

    async fn delete_below(&mut self, top: &str, is_garbage: &(dyn Fn(&str) -> bool + Sync)) {
        let mut listing = self.store.listing(&format!("{top}/{}", self.prefix), "");
        loop {
            let page = listing.next().await;
            let Some(mut page) = self.note(page).flatten() else { return };
            page.retain(|key| is_garbage(key));
            self.delete(&page).await;
        }
    }

    /// Deletes expired manifests, and returns the ids of those that stay. This comes first, so that no checkpoint is listed without its data.
    async fn manifests(&mut self, is_expired: IsExpired<'_>) -> Result<Vec<u64>, StoreError> {
        let prefix = self.prefix;
        let expired =
            |key: &str| keys::parse_manifest(key).filter(|&(of, id)| of == prefix && is_expired(id)).map(|it| it.1);
        self.delete_below(keys::MANIFESTS, &|key| expired(key).is_some()).await;
        let Some(error) = &self.first_error else { return Ok(Vec::new()) };
        let (mut listing, mut left) = (self.store.listing(&format!("{}/{prefix}", keys::MANIFESTS), ""), Vec::new());
        while let Some(page) = listing.next().await? {
            left.extend(page.iter().filter_map(|key| expired(key)));
            if left.len() > UNDELETABLE_MAX {
                return Err(error.clone());
            }
        }
        Ok(left)
    }

    async fn data(&mut self, is_expired: IsExpired<'_>, needed: &BTreeSet<String>) {
        let prefix = self.prefix;
        let is_garbage = |key: &str| {
            keys::parse_data(key).is_some_and(|(of, id)| of == prefix && is_expired(id)) && !needed.contains(key)
        };
        self.delete_below(keys::DATA, &is_garbage).await;
    }

    /// Deletes the segments before the oldest retained checkpoint, or all of them.
    async fn journal(&mut self, oldest: Option<&CheckpointManifest>) {
        let heads = self.store.streams(self.prefix, 0).await;
        for head in self.note(heads).unwrap_or_default() {
            let folder = keys::stream(&head.stream);
            let open = oldest.and_then(|oldest| oldest.streams.iter().find(|open| keys::stream(open) == folder));
            let needed_from = open.map(|open| open.from);
            if needed_from.is_some() || oldest.is_none_or(|oldest| head.stream.id < oldest.id) {
                let trimmed = self.stream(head, needed_from).await;
                self.note(trimmed);
            }
        }
    }

    /// Deletes a stream's segments below `needed_from`. If none is needed, it leaves only a seal, which fences a paused writer for good.
    async fn stream(&mut self, head: StreamHead, needed_from: Option<u64>) -> Result<(), StoreError> {
        let StreamHead { stream, mut numbers, mut is_whole } = head;
        let is_lone = numbers.len() == 1;
        while let Some(&last) = numbers.last() {
            let is_final = is_whole || needed_from.is_some_and(|from| from <= last);
            let end = match needed_from {
                // The last object of a page may be the seal, so it waits for the next page.
                _ if !is_final => last,
                Some(from) => from,
                // A lone object after segment 0 is the seal of an earlier collection, or an expired segment that costs little.
                None if is_lone && last > 0 => break,
                None => self.store.seal(&StreamRef { from: last, ..stream.clone() }).await?,
            };
            numbers.retain(|&number| number < end);
            let expired: Vec<_> = numbers.iter().map(|&number| keys::segment(&stream, number)).collect();
            self.delete(&expired).await;
            if is_final {
                break;
            }
            let page = self.store.page(&keys::stream(&stream), &keys::segment(&stream, last)).await?;
            (numbers, is_whole) = (vec![last], page.is_last);
            numbers.extend(page.keys.iter().filter_map(|key| Some(keys::parse_segment(key)?.1)));
            // A page of foreign objects would be listed for ever.
            if numbers.last() <= Some(&last) && !is_whole {
                break;
            }
        }
        Ok(())
    }
}
