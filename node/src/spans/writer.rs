//! Writes the backlog of provenance to the store, and deletes what has expired there.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::try_join_all;
use ringfleet_proto::control::spans::SpanBatch;
use ringfleet_store::{ProvenanceHome, ProvenanceSegment, Store};
use tokio::sync::Notify;

use super::backlog::Segment;
use super::describe::Describer;
use crate::shared::Shared;
use crate::tables::Uploads;

/// The least time between the starts of two rounds of writes. A node that is killed loses what it has recorded since the last one.
const INTERVAL: Duration = Duration::from_millis(50);
const WRITES_AT_ONCE: usize = 8;
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Entries of hours that a writer remembers. Beyond it they are written once more.
const LISTED_MAX: usize = 4096;

/// What the tasks and the calls of one incarnation share.
#[derive(Clone)]
pub(super) struct Keeper {
    pub shared: Arc<Shared>,
    pub agent: Arc<Notify>,
    pub cluster: Arc<str>,
    pub describer: Describer,
    /// It knows the stores and the view.
    pub uploads: Uploads,
}

impl Keeper {
    /// Every store that may have provenance of this cluster.
    pub(super) fn stores(&self) -> Vec<Store> {
        self.uploads.stores.iter().flat_map(|(_, opened)| opened.borrow().clone().into_values()).collect()
    }

    /// Runs for as long as the incarnation.
    pub(super) async fn write(self) {
        let (env, spans) = (&self.shared.env, &self.shared.spans);
        let (mut opened, mut listed) = (spans.opened.subscribe(), BTreeSet::new());
        while opened.wait_for(|opened| *opened > *spans.stored.borrow()).await.is_ok() {
            let began = env.now();
            let (segments, newest) = {
                let backlog = &mut spans.lock().backlog;
                (backlog.seal(), backlog.newest)
            };
            for chunk in segments.chunks(WRITES_AT_ONCE) {
                let bytes = self.store_until_done(chunk, &mut listed).await;
                let mut state = spans.lock();
                state.backlog.forget(chunk.len());
                state.stats.written_bytes += bytes as u64;
                self.wake_collector();
            }
            spans.stored.send_replace(newest);
            self.wake_collector();
            env.sleep_until(began + INTERVAL).await;
        }
    }

    pub(super) fn wake_collector(&self) {
        self.shared.spans.is_stale.store(true, Ordering::Release);
        self.agent.notify_one();
    }

    /// Returns the bytes that were written.
    async fn store_until_done(&self, segments: &[Arc<Segment>], listed: &mut BTreeSet<(String, String)>) -> usize {
        let (keeper, segments) = (self.clone(), segments.to_vec());
        let encode = move || Vec::from_iter(segments.into_iter().filter_map(|it| Some((keeper.encode(&it)?, it))));
        let encoded = self.shared.env.run_blocking(encode).await;
        let mut has_failed = false;
        while let Err(error) = self.store(&encoded, listed).await {
            self.shared.spans.lock().stats.write_errors += 1;
            if !std::mem::replace(&mut has_failed, true) {
                tracing::error!(%error, "cannot store provenance; retrying");
            }
            self.shared.env.sleep(RETRY_AFTER).await;
        }
        encoded.iter().map(|(encoded, _)| encoded.bytes()).sum()
    }

    /// The store that the segment's group has now, which may have moved since. A volatile set shares that of the tables.
    fn store_of(&self, segment: &Segment) -> Result<Store, String> {
        let of_group = || {
            let (name, view) = (&segment.group()?.name, self.uploads.view.borrow().clone()?);
            let group = view.groups.iter().find(|group| group.name == *name)?;
            self.uploads.stores.as_ref()?.1.borrow().get(&group.store).cloned()
        };
        Ok(of_group().map_or_else(|| self.uploads.store(), Ok)?.without_retries())
    }

    async fn store(
        &self,
        segments: &[(ProvenanceSegment, Arc<Segment>)],
        listed: &mut BTreeSet<(String, String)>,
    ) -> Result<(), String> {
        let stores = segments.iter().map(|(_, segment)| self.store_of(segment)).collect::<Result<Vec<_>, _>>()?;
        let (mut writes, mut entries) = (Vec::new(), Vec::new());
        for ((encoded, _), store) in segments.iter().zip(&stores) {
            let entry = (store.id().to_owned(), encoded.hour.clone());
            writes.push(store.write_provenance(encoded, listed.contains(&entry)));
            entries.push(entry);
        }
        try_join_all(writes).await.map_err(|error| error.to_string())?;
        if listed.len() > LISTED_MAX {
            listed.clear();
        }
        listed.extend(entries);
        Ok(())
    }

    fn encode(&self, segment: &Segment) -> Option<ProvenanceSegment> {
        let set = &segment.view.sets.iter().find(|set| set.set_id() == segment.set)?.name;
        let mut batch =
            SpanBatch { keep_ms: segment.keep_ms, records: segment.records.clone(), ..SpanBatch::default() };
        self.describer.describe(&mut batch, &segment.view);
        let home = ProvenanceHome { cluster: &self.cluster, set: &segment.lineage.qualify(set) };
        Some(ProvenanceSegment::new(home, (segment.incarnation, segment.number), &batch))
    }

    /// `keep_ms` has the sets that keep provenance now, by their qualified names.
    pub(super) async fn expire(self, keep_ms: BTreeMap<String, u64>) {
        for store in self.stores() {
            match store.expire_provenance(&self.cluster, &keep_ms, self.shared.env.wall_ms()).await {
                Ok(0) => {}
                Ok(segments) => tracing::info!(segments, "expired provenance deleted"),
                Err(error) => tracing::warn!(%error, "expired provenance was not deleted"),
            }
        }
    }
}
