//! Retention of topics. A checkpoint moves a log's first entry, and objects are deleted once no retained checkpoint has them.

use ringfleet_proto::control::durability::{CheckpointManifest, CheckpointRef};
use ringfleet_proto::control::topics::{Entry, Folder, PAGE_ENTRIES, SegmentId, StoredTopic};

use super::{TOPICS, folder_key, page_key, segment_key};
use crate::store::DELETE_BATCH;
use crate::{Store, StoreError};

/// Pages that one checkpoint reads of a topic. If more have expired, the next checkpoint goes on.
const TRIMMED_PAGES_MAX: usize = 32;

/// The ranges of keys that a group needs no more, given its oldest retained checkpoint.
struct Garbage {
    /// The folders of that checkpoint's topics, each with the keys of its first page and first segment.
    known: Vec<(String, [String; 2])>,
    /// An unknown folder below this is that of a deleted topic. A topic that is declared later has one above.
    later: String,
}

impl Garbage {
    fn new(oldest: &CheckpointManifest) -> Self {
        let prefix = &oldest.prefix;
        let bounds = |topic: &StoredTopic| {
            let (folder, first) = (topic.log.home.as_ref()?.folder, topic.log.first);
            // Segments that no checkpoint has committed yet have at least this name.
            let next = SegmentId { era: topic.era, stamp: oldest.id, ..SegmentId::default() };
            let page = page_key(prefix, folder, first.map_or(topic.log.tail_page(), |first| first.page()));
            let segment = segment_key(prefix, folder, first.map_or(next, |first| first.segment.id));
            Some((folder_key(prefix, folder), [page, segment]))
        };
        let later = folder_key(prefix, Folder { since: oldest.id, tag: 0 });
        Self { known: oldest.topics.iter().filter_map(bounds).collect(), later }
    }

    fn contains(&self, key: &str) -> bool {
        let Some((_, bounds)) = self.known.iter().find(|(folder, _)| key.starts_with(folder)) else {
            return *key < *self.later;
        };
        bounds.iter().any(|bound| parent(key) == parent(bound) && key < bound.as_str())
    }
}

fn parent(key: &str) -> &str {
    key.rsplit_once('/').map_or("", |(parent, _)| parent)
}

impl Store {
    /// The oldest entry that a checkpoint of this time retains, from `first` on. Its own segments always stay, so readers get to see them.
    /// If the store fails, less expires.
    pub async fn trim_topic(&self, topic: &StoredTopic, first: Entry, now_ms: u64) -> Option<Entry> {
        let (spec, log) = (&topic.spec, &topic.log);
        let is_retained = |entry: &Entry| {
            let fits = log.position.saturating_sub(entry.position) <= spec.retention_bytes;
            entry.index >= topic.committed || (fits && now_ms.saturating_sub(entry.time_ms) <= spec.retention_ms)
        };
        let Some(home) = log.home.as_ref().filter(|_| !is_retained(&first)) else { return Some(first) };
        let (store, mut reached, mut has_skipped) = (self.without_retries(), first, false);
        for (read, page) in (first.page()..log.entries.div_ceil(PAGE_ENTRIES)).enumerate() {
            if read >= TRIMMED_PAGES_MAX && reached != first {
                return Some(reached);
            }
            let entries = match store.entries(topic, home, page).await {
                Ok(entries) => entries,
                // It may be readable later, so it goes only when an entry behind it has expired.
                Err(StoreError::Missing { .. } | StoreError::Corrupt { .. }) => {
                    has_skipped = true;
                    continue;
                }
                Err(_) => return Some(reached),
            };
            for entry in entries.into_iter().filter(|entry| entry.index >= first.index) {
                if is_retained(&entry) {
                    return Some(if has_skipped { reached } else { entry });
                }
                (reached, has_skipped) = (entry, false);
            }
        }
        has_skipped.then_some(reached)
    }

    /// Deletes a group's expired segments and pages, those of rolled-back timelines among them, and its deleted topics. Returns the number
    /// of objects deleted.
    ///
    /// # Errors
    /// [`StoreError`]. The next collection tries the rest again.
    pub async fn collect_topics(&self, oldest: &CheckpointRef) -> Result<usize, StoreError> {
        let store = self.without_retries();
        let garbage = Garbage::new(&store.read_manifest(oldest).await?);
        let (folder, mut after, mut deleted) = (format!("{TOPICS}/{}", oldest.prefix), String::new(), 0);
        loop {
            let mut page = store.page(&folder, &after).await?;
            let Some(last) = page.keys.last() else { return Ok(deleted) };
            // What follows a needed object in its folder is needed too, and every name there begins with a digit.
            after = if garbage.contains(last) { last.clone() } else { format!("{}/a", parent(last)).max(last.clone()) };
            page.keys.retain(|key| garbage.contains(key));
            for keys in page.keys.chunks(DELETE_BATCH) {
                store.delete(keys).await?;
            }
            deleted += page.keys.len();
            if page.is_last {
                return Ok(deleted);
            }
        }
    }
}
