//! Brings a topic to a new home: after a restore, in a group that replaces a deleted one, and in another store.
//!
//! A copy skips the objects that are there, so one that outlasts its checkpoint continues in the next.

use futures_util::future::join_all;
use ringfleet_proto::control::topics::{Entry, Home, PAGE_ENTRIES, StoredTopic, TopicObject};

use super::{REQUESTS_MAX, key};
use crate::{Store, StoreError, frame, keys};

/// What became of one object.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Copied {
    Done,
    /// Its store works and does not have it.
    Missing,
    StoreLost,
}

impl Store {
    /// Copies a checkpoint's topic into this store. `origin` is the store of [`StoredTopic::origin`] if this node has it, and `staging`
    /// the one that the checkpoint's own segments were written to.
    ///
    /// Returns the oldest entry from which on the log can be read here. That is its first, unless another store is lost or a page is.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`] if a later attempt may succeed. [`StoreError::Corrupt`] until that object is repaired or deleted: the
    /// read may have been at fault, and then the copy must not cost its messages.
    pub async fn copy_topic(
        &self,
        topic: &StoredTopic,
        origin: Option<&Store>,
        staging: &Store,
    ) -> Result<Option<Entry>, StoreError> {
        let (Some(home), Some(first)) = (&topic.log.home, topic.log.first) else { return Ok(None) };
        let (old, mut oldest) = ((origin, topic.origin.as_ref().unwrap_or(home)), None);
        for page in (first.page()..topic.log.entries.div_ceil(PAGE_ENTRIES)).rev() {
            if topic.log.page(page).is_none() && self.copy(old, home, TopicObject::Page(page)).await? != Copied::Done {
                return Ok(oldest);
            }
            let entries = self.entries(topic, home, page).await?;
            let retained = &entries[entries.partition_point(|entry| entry.index < first.index)..];
            for entries in retained.rchunks(REQUESTS_MAX) {
                let copies = entries.iter().map(|entry| {
                    let from = if entry.index < topic.committed { old } else { (Some(staging), home) };
                    self.copy(from, home, TopicObject::Segment(entry.segment))
                });
                let copies = join_all(copies).await;
                for (entry, copied) in entries.iter().zip(copies).rev() {
                    // A reader can skip one missing segment, so it does not cost the older ones.
                    if copied? == Copied::StoreLost {
                        return Ok(oldest);
                    }
                    oldest = Some(*entry);
                }
            }
        }
        Ok(oldest)
    }

    async fn copy(
        &self,
        (source, from): (Option<&Store>, &Home),
        to: &Home,
        object: TopicObject,
    ) -> Result<Copied, StoreError> {
        match self.get(&key(to, object), Some(0..1)).await {
            Err(StoreError::Missing { .. }) => {}
            found => return found.map(|_| Copied::Done),
        }
        let Some(source) = source else { return Ok(Copied::StoreLost) };
        let error = match source.get(&key(from, object), None).await {
            Ok(bytes) if frame::checksum(&bytes[..bytes.len().saturating_sub(8)]) != frame::digest(&bytes) => {
                return Err(StoreError::corrupt(&key(from, object), "its checksum does not match"));
            }
            Ok(bytes) => return self.put(&key(to, object), bytes).await.map(|()| Copied::Done),
            Err(error) => error,
        };
        if source.id() != self.id() && source.without_retries().get(keys::IDENTITY, None).await.is_err() {
            return Ok(Copied::StoreLost);
        }
        if matches!(error, StoreError::Missing { .. }) { Ok(Copied::Missing) } else { Err(error) }
    }
}
