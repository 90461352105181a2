//! Listings, page by page. Each page has its own timeout and retries, and offsets skip what the caller does not need.

use std::collections::BTreeSet;

use ringfleet_proto::control::durability::StreamRef;

use crate::{Store, StoreError, keys, topics};

/// The keys below a folder, in order.
pub(crate) struct Listing {
    store: Store,
    folder: String,
    /// Where the next page begins; `None` after the last.
    after: Option<String>,
}

impl Listing {
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<String>>, StoreError> {
        let Some(after) = &self.after else { return Ok(None) };
        let page = self.store.page(&self.folder, after).await?;
        self.after = page.keys.last().filter(|_| !page.is_last).cloned();
        Ok(Some(page.keys))
    }
}

/// A journal stream and its first objects.
pub(crate) struct StreamHead {
    pub stream: StreamRef,
    /// In order, and at least one.
    pub numbers: Vec<u64>,
    /// Whether the stream is known to have no others.
    pub is_whole: bool,
}

impl Store {
    /// Lists the keys below `folder` that sort after `after`.
    pub(crate) fn listing(&self, folder: &str, after: &str) -> Listing {
        Listing { store: self.clone(), folder: folder.to_owned(), after: Some(after.to_owned()) }
    }

    /// A group's streams from `first_id` on, by id. Takes at most one page per stream, however long it is.
    pub(crate) async fn streams(&self, prefix: &str, first_id: u64) -> Result<Vec<StreamHead>, StoreError> {
        let mut listing = self.listing(&format!("{}/{prefix}", keys::JOURNAL), &keys::before_streams(prefix, first_id));
        let mut heads: Vec<StreamHead> = Vec::new();
        while let Some(page) = listing.next().await? {
            let known = heads.len();
            for (stream, number) in page.iter().filter_map(|key| keys::parse_segment(key)) {
                match heads.last_mut() {
                    Some(head) if head.stream == stream => head.numbers.push(number),
                    _ if stream.prefix == prefix => {
                        heads.push(StreamHead { stream, numbers: vec![number], is_whole: true });
                    }
                    _ => {}
                }
            }
            if let (Some(after), Some(head)) = (&mut listing.after, heads[known..].last_mut()) {
                head.is_whole = false;
                *after = keys::segment(&head.stream, u64::MAX).max(after.clone());
            }
        }
        Ok(heads)
    }

    /// The folder of every group that has more in the store than the seals of its journal. Skips the rest of a folder after a page.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`].
    pub async fn folders(&self) -> Result<BTreeSet<String>, StoreError> {
        let mut folders = self.prefixes(keys::MANIFESTS, |key| Some(keys::parse_manifest(key)?.0.to_owned())).await?;
        folders.extend(self.prefixes(keys::DATA, |key| Some(keys::parse_data(key)?.0.to_owned())).await?);
        folders.extend(self.prefixes(topics::TOPICS, |key| Some(topics::parse_prefix(key)?.to_owned())).await?);
        for prefix in self.prefixes(keys::JOURNAL, |key| Some(keys::parse_segment(key)?.0.prefix)).await? {
            if !folders.contains(&prefix) && self.streams(&prefix, 0).await?.iter().any(|head| head.numbers.len() > 1) {
                folders.insert(prefix);
            }
        }
        Ok(folders)
    }

    async fn prefixes(&self, top: &str, of: fn(&str) -> Option<String>) -> Result<BTreeSet<String>, StoreError> {
        let (mut listing, mut prefixes) = (self.listing(top, ""), BTreeSet::new());
        while let Some(page) = listing.next().await? {
            prefixes.extend(page.iter().filter_map(|key| of(key)));
            if let (Some(after), Some(last)) = (&mut listing.after, page.last().and_then(|key| of(key))) {
                // Every name in a group's folder begins with a digit.
                *after = format!("{top}/{last}/a").max(after.clone());
            }
        }
        Ok(prefixes)
    }

    /// The first of some keys below `folder` that does not exist. A listing proves up to a page of them at once.
    pub(crate) async fn first_missing(
        &self,
        folder: &str,
        mut wanted: BTreeSet<String>,
    ) -> Result<Option<String>, StoreError> {
        while let Some(first) = wanted.first().cloned() {
            // Without its last character, a key sorts just before itself.
            let mut after = first.clone();
            after.pop();
            for key in self.page(folder, &after).await?.keys {
                wanted.remove(&key);
            }
            if wanted.contains(&first) {
                return Ok(Some(first));
            }
        }
        Ok(None)
    }
}
