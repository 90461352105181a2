//! The agent's part of durability: it passes jobs and their results between the protocol and the store's tasks.

use ringfleet_store::Store;

use super::Agent;
use crate::storage::Storage;
use crate::tables::Uploads;
use crate::topic_reads::TopicReads;

impl Agent {
    /// Lets the agent run shards of durable sets. Call it after [`Agent::with_types`].
    pub(crate) fn with_store(mut self, store: Option<Store>) -> Self {
        self.storage = store.map(|store| {
            let member = (self.membership.incarnation.0, self.membership.requests.clone());
            let parts = (self.env.clone(), store, self.types.clone());
            Storage::new(parts, member, self.shared.clone(), self.notify.clone())
        });
        self.tables.set_sources(self.types.clone(), self.storage.as_ref().map(|storage| storage.stores().1));
        self.tables.share_with(self.storage.as_ref().map(Storage::loaded_tables).unwrap_or_default());
        self
    }

    /// The service for uploads of tables while this incarnation lasts.
    pub(crate) fn uploads(&self) -> Uploads {
        let (view, requests) = (self.membership.view.clone(), self.membership.requests.clone());
        Uploads { stores: self.storage.as_ref().map(Storage::stores), view, requests }
    }

    /// The service for reads of durable topics and of spans while this incarnation lasts.
    pub(crate) fn topic_reads(&mut self, cluster: &str) -> TopicReads {
        let stores = self.storage.as_ref().map(|storage| storage.stores().1);
        let spans = self.spans.serve(cluster, self.types.clone(), self.uploads(), self.notify.clone());
        TopicReads::new(self.env.clone(), stores, self.membership.supplement.clone(), spans)
    }

    pub(super) fn take_store_results(&mut self) -> bool {
        self.storage.as_mut().is_some_and(|storage| storage.deliver(&mut self.proto))
    }

    /// A node without a store is given no durable shards, and so has no jobs.
    pub(super) fn start_store_jobs(&mut self) {
        while let Some(job) = self.proto.poll_job() {
            if let (Some(storage), Some(view)) = (&mut self.storage, &self.view) {
                storage.start(job, view);
            }
        }
    }
}
