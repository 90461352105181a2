//! Retention of a topic whose group is deleted. No checkpoint records its new start, so an object of its own does: `starts/INDEX`.
//!
//! The deleted group's checkpoints still name the expired entries. Whoever verifies or restores one moves its start up to that object.

use ringfleet_proto::control::topics::{Entry, Home, StoredTopic};
use serde::{Deserialize, Serialize};

use super::{VERSION, folder_key, page_key, segment_key};
use crate::frame::{self, Header};
use crate::store::DELETE_BATCH;
use crate::{Store, StoreError};

#[derive(Serialize, Deserialize)]
struct Start {
    /// Absent if every entry has expired.
    first: Option<Entry>,
}

impl Header for Start {
    const KIND: [u8; 4] = *b"RFTB";
    const NEWEST: u32 = VERSION;
}

fn below(home: &Home, name: &str) -> String {
    format!("{}/{name}", folder_key(&home.prefix, home.folder))
}

impl Store {
    /// Deletes the objects before a topic's first entry. Returns the index of that entry, or of the next one if it retains none.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`].
    pub async fn sweep_topic(&self, topic: &StoredTopic) -> Result<u64, StoreError> {
        let (log, first) = (&topic.log, topic.log.first);
        let index = first.map_or(log.entries, |first| first.index);
        let Some(home @ Home { prefix, folder, .. }) = &log.home else { return Ok(index) };
        let start = format!("{}/{index:020}", below(home, "starts"));
        self.put(&start, frame::encode_with(&Start { first }, VERSION, 0, |_| ())).await?;
        let page = page_key(prefix, *folder, first.map_or(log.tail_page(), |first| first.page()));
        let segment = first.map(|first| segment_key(prefix, *folder, first.segment.id));
        for (name, end) in [("segments", segment), ("pages", Some(page)), ("starts", Some(start))] {
            let mut listing = self.listing(&below(home, name), "");
            while let Some(keys) = listing.next().await? {
                let expired = keys.partition_point(|key| end.as_ref().is_none_or(|end| key < end));
                for keys in keys[..expired].chunks(DELETE_BATCH) {
                    self.delete(keys).await?;
                }
                if expired < keys.len() {
                    break;
                }
            }
        }
        Ok(index)
    }

    /// Takes from a checkpoint's topic what has expired since its group was deleted.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn drop_expired(&self, topic: &mut StoredTopic) -> Result<(), StoreError> {
        let (Some(home), Some(own)) = (&topic.log.home, topic.log.first) else { return Ok(()) };
        let Some(key) = self.keys_below(&below(home, "starts")).await?.pop() else { return Ok(()) };
        let (Start { first }, _) = frame::decode(&key, &self.get(&key, None).await?)?;
        if first.is_none_or(|first| first.index > own.index) {
            topic.log.first = first.filter(|first| first.index < topic.log.entries);
        }
        Ok(())
    }
}
