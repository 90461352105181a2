//! Dispatch from the node to migration, durability, topics, scans and flow control.
//!
//! Each of these owns its state and never sees [`NodeProto`]. A `with_*` method lends it a context of the parts that it needs, as
//! openraft's engine does for its handlers. A step that concerns several parts is sequenced here.

use std::borrow::Cow;

use ringfleet_abi::{DeviceIndex, SessionId, ShardId};
use ringfleet_control::NodeView;
use ringfleet_control::durability::StreamRef;
use ringfleet_control::topics::TopicView;
use ringfleet_proto::durable::ShardImage;
use ringfleet_proto::now::Now;
use ringfleet_proto::peer::LinkId;
use ringfleet_proto::wire::streams::{Refusal, Request};

use super::durability::{self, Durable};
use super::migration::{self, Migrations};
use super::replies::Replier;
use super::scans::{self, Scans};
use super::{FlowReport, NodeProto, ShardRows, TopicStats, flow};
use crate::jobs::{GroupStats, Job, StoredShard};

impl NodeProto {
    // ---- migration ----

    pub(super) fn with_migrations<T>(
        &mut self,
        call: impl FnOnce(&mut Migrations, &mut migration::Context<'_>) -> T,
    ) -> T {
        let Self { now, links, durable, residence, inbound, outbound, ledger, dead_letters, effects, .. } = self;
        let mut cx = migration::Context {
            now: *now,
            links,
            durable,
            residence,
            inbound,
            outbound,
            ledger,
            dead_letters,
            dictionaries: &mut self.dictionaries,
            producers: &mut self.producers,
            effects,
        };
        call(&mut self.migrations, &mut cx)
    }

    /// A device answered [`ringfleet_abi::Control::Capture`] with this image.
    #[doc(hidden)]
    pub fn handle_captured(&mut self, device: DeviceIndex, shard: ShardId, image: ShardImage) {
        if let Some(image) = self.with_durable(|durable, cx| durable.handle_captured(device, shard, image, cx)) {
            self.with_migrations(|migrations, cx| migrations.handle_captured(device, shard, image, cx));
        }
    }

    /// A device answered [`ringfleet_abi::Control::CapturePiece`] with a piece that is not the last.
    #[doc(hidden)]
    pub fn handle_captured_piece(&mut self, shard: ShardId, piece: ShardImage) {
        self.with_migrations(|migrations, cx| migrations.handle_captured_piece(shard, piece, cx));
    }

    /// Sets the size of the pieces in which migrating shards are captured.
    #[doc(hidden)]
    pub fn set_migration_piece_bytes(&mut self, bytes: u32) {
        self.migrations.piece_bytes = Some(bytes);
    }

    /// Gives the function that takes so many milliseconds off the delays of an image's timers.
    #[doc(hidden)]
    pub fn set_image_ageing(&mut self, age: fn(ShardImage, u32) -> ShardImage) {
        self.migrations.age_image = Some(age);
    }

    /// From now on, shards leave without rests for the node's other work.
    #[doc(hidden)]
    pub fn hurry_migrations(&mut self) {
        self.migrations.hurry();
    }

    /// Returns whether anything changed.
    pub(super) fn advance_migrations(&mut self) -> bool {
        if self.migrations.is_empty() {
            return false;
        }
        let Some(finished) = self.with_migrations(Migrations::advance) else { return !self.effects.is_empty() };
        finished.into_iter().for_each(|shard| self.reconcile(shard));
        self.residence.remove_sets(&mut self.effects);
        self.residence.commit_routes(&mut self.effects);
        self.settle_routes();
        self.report_left();
        self.residence.report_applied(&mut self.effects);
        true
    }

    // ---- durability ----

    #[inline]
    pub(super) fn with_durable<T>(&mut self, call: impl FnOnce(&mut Durable, &mut durability::Context<'_>) -> T) -> T {
        let Self { now, flow, migrations, residence, inbound, outbound, ledger, effects, .. } = self;
        let mut cx = durability::Context {
            now: *now,
            pending_worker_max: self.config.pending_worker_max,
            flow,
            migrations,
            residence,
            inbound,
            outbound,
            replier: Replier::new(*now, &self.lease, &mut self.replies, &mut self.links, &mut self.traffic),
            ledger,
            dictionaries: &mut self.dictionaries,
            producers: &mut self.producers,
            effects,
        };
        call(&mut self.durable, &mut cx)
    }

    pub(super) fn see_groups(&mut self, now: Now, view: &NodeView) {
        if !self.durable.ignores(view) {
            self.now = now;
            self.with_durable(|durable, cx| durable.handle_view(view, cx));
        }
    }

    /// Returns whether anything changed.
    pub(super) fn advance_groups(&mut self) -> bool {
        if self.durable.advance_published(self.flow.budget(), &self.residence, &self.dictionaries) {
            self.flow.mark_stale();
            return true;
        }
        if !self.durable.begin_round() {
            return false;
        }
        self.with_durable(Durable::report_lost_messages);
        let unwanted = self.durable.unwanted(&self.residence);
        for &shard in &unwanted {
            self.with_durable(|durable, cx| durable.give_up(shard, cx));
            self.reconcile(shard);
        }
        let has_retyped = self.advance_retypes(None);
        let advanced = self.with_durable(Durable::advance);
        let progress = advanced.has_new_phase || has_retyped || !unwanted.is_empty();
        if progress {
            self.trunks.mark_stale();
            self.with_durable(Durable::freeze_channels);
            self.residence.remove_sets(&mut self.effects);
            self.settle_routes();
            self.report_left();
        }
        self.residence.commit_routes(&mut self.effects);
        self.residence.report_applied(&mut self.effects);
        progress || advanced.has_answers || !self.effects.is_empty()
    }

    /// The next thing to do with the store or to tell the coordinator about a group. Poll it after [`NodeProto::poll_action`].
    #[doc(hidden)]
    pub fn poll_job(&mut self) -> Option<Job> {
        self.durable.poll_job()
    }

    /// The store has answered a [`Job::Append`]: the segment is durable and has so many bytes, or the stream is sealed.
    #[doc(hidden)]
    pub fn handle_appended(&mut self, stream: &StreamRef, bytes: Option<u64>) {
        self.with_durable(|durable, cx| durable.handle_appended(stream, bytes, cx));
    }

    /// The durable topics. Call it before any view that is as new.
    #[doc(hidden)]
    pub fn handle_topics(&mut self, topics: &[TopicView]) {
        self.durable.set_topics(topics);
    }

    /// The segments of a group's [`Job::Publish`] up to this number are stored and reported.
    #[doc(hidden)]
    pub fn handle_published(&mut self, prefix: &str, through: u64) {
        self.durable.handle_published(prefix, through);
    }

    /// A set has provenance in a segment up to this one, which is not stored yet. Call it before the status that follows the records.
    #[doc(hidden)]
    pub fn handle_provenance_opened(&mut self, set: ringfleet_abi::SetId, segment: u64) {
        self.durable.handle_provenance_opened(set, segment);
    }

    /// The node's segments of provenance up to this one are stored.
    #[doc(hidden)]
    pub fn handle_provenance_stored(&mut self, through: u64) {
        self.durable.handle_provenance_stored(through);
    }

    /// Sets the least time between the starts of two journal writes of a group.
    #[doc(hidden)]
    pub fn set_journal_interval(&mut self, interval: std::time::Duration) {
        self.durable.set_journal_interval(interval.as_nanos() as u64);
    }

    /// The store has answered a [`Job::Load`]. Shards that it does not have start empty.
    #[doc(hidden)]
    pub fn handle_loaded(&mut self, prefix: &str, id: u64, shards: Vec<StoredShard>) {
        self.with_durable(|durable, cx| durable.handle_loaded(prefix, id, shards, cx));
    }

    /// The group moves to another store with this checkpoint, which must not wait for the journal in the old one.
    #[doc(hidden)]
    pub fn skip_journal(&mut self, prefix: &str, checkpoint: u64) {
        self.durable.skip_journal(prefix, checkpoint);
    }

    /// Gives the state's size for each type of [`super::NodeConfig::types`] whose handlers never set a timer. By default every type may.
    #[doc(hidden)]
    pub fn set_timerless_types(&mut self, state_bytes: Vec<Option<usize>>) {
        self.durable.set_timerless_types(state_bytes);
    }

    /// Gives the bytes of the longest message that each type of [`super::NodeConfig::types`] handles. No device gets a larger bulk message.
    #[doc(hidden)]
    pub fn set_longest_messages(&mut self, bytes: Vec<usize>) {
        self.longest_messages = bytes;
    }

    /// Lets cuts try a [shadow](ringfleet_abi::shadow) first. The shell must then read the shadows that [`Job::Upload`] names.
    #[doc(hidden)]
    pub fn set_shadows(&mut self, are_used: bool) {
        self.durable.set_shadows(are_used);
    }

    /// Asks a device for a shard's image in a shadow, or for its messages. The shell takes the answer. False if the shadow is gone.
    #[doc(hidden)]
    pub fn read_shadow(&mut self, ticket: u64, device: DeviceIndex, shard: Option<ShardId>) -> bool {
        self.with_durable(|durable, cx| durable.read_shadow(ticket, device, shard, cx))
    }

    /// The shell has read all that it wants of a shadow.
    #[doc(hidden)]
    pub fn drop_shadow(&mut self, ticket: u64) {
        self.with_durable(|durable, cx| durable.drop_shadow(ticket, cx));
    }

    /// The state of each group, by name.
    #[doc(hidden)]
    pub fn group_stats(&self) -> impl Iterator<Item = (&str, GroupStats)> {
        self.durable.group_stats()
    }

    // ---- topics and scans ----

    pub(super) fn with_scans<T>(&mut self, call: impl FnOnce(&mut Scans, &mut scans::Context<'_>) -> T) -> T {
        let Self { now, residence, effects, .. } = self;
        call(&mut self.scans, &mut scans::Context { now: *now, residence, effects })
    }

    /// Requests are keyed by the link's own session, so no client can touch another's (C11).
    pub(super) fn handle_request(&mut self, link: LinkId, session: SessionId, request: Request) {
        match request {
            Request::Subscribe { id, topic, skip, from, consumed } => {
                let to = (link, self.links.version_of(link) >= ringfleet_proto::wire::PACKED_SINCE);
                let visitor = self.links.get(link).map(|link| &link.visitor).filter(|it| it.may_subscribe(topic));
                let (topic, from) = (visitor.map(|it| (it.tenant, topic)), from.map(|from| (from, consumed)));
                if !topic.is_some_and(|topic| self.topics.subscribe((session, id), to, topic, skip, from)) {
                    self.effects.refuse_request(link, id, Refusal::TooMany);
                }
            }
            Request::Scan { id, shard, from_key, failed_only } => {
                // C5: until its journal is replayed, a restored shard lacks messages that were acknowledged.
                let may_scan = self.may_read(link, shard.set) && !self.durable.is_recovering(shard.set);
                if !may_scan || !self.scans.start(link, id, shard, from_key, failed_only) {
                    self.effects.refuse_request(link, id, Refusal::Retry);
                }
            }
            Request::Consumed { id, count, idle_view } => {
                if !self.topics.consumed((session, id), count, idle_view) {
                    self.scans.consumed(self.now.mono_ns, link, id, count);
                }
            }
            Request::Cancel { id } => {
                self.topics.cancel((session, id));
                self.scans.cancel(link, id);
            }
        }
    }

    /// Returns whether there may be new actions.
    pub(super) fn advance_topics(&mut self) -> bool {
        let was_congested = !self.topics.congested().is_empty();
        let has_run = self.topics.advance(self.now.mono_ns, self.flow.budget(), &mut self.effects);
        if was_congested == self.topics.congested().is_empty() {
            self.flow.mark_stale();
        }
        has_run
    }

    /// Whether this node has no shards, and a connected subscriber has yet to confirm that it has everything.
    #[doc(hidden)]
    #[must_use]
    pub fn has_unconfirmed_publishes(&self) -> bool {
        self.topics.has_unconfirmed_publishes()
    }

    /// What topics have counted.
    #[doc(hidden)]
    #[must_use]
    pub fn topic_stats(&self) -> TopicStats {
        self.topics.stats()
    }

    /// Whether the device's next image of this shard, or its failure to make one, is for [`NodeProto::handle_snapshot`].
    #[doc(hidden)]
    #[must_use]
    pub fn is_exporting(&self, shard: ShardId) -> bool {
        self.scans.is_exporting(shard, &self.residence)
    }

    /// A device answered [`ringfleet_abi::Control::Snapshot`]. Without rows the client is told to retry.
    #[doc(hidden)]
    pub fn handle_snapshot(&mut self, shard: ShardId, rows: Option<Box<dyn ShardRows>>) {
        // A sweep drops texts, which the messages that their actors have published still need.
        if self.dictionaries.of(shard).is_some() {
            self.durable.flush_published(shard.set, &self.residence, &self.dictionaries);
        }
        self.dictionaries.handle_snapshot(shard, rows.as_deref(), self.now.mono_ns);
        self.with_scans(|scans, cx| scans.handle_snapshot(shard, rows, cx));
    }

    // ---- flow control ----

    /// Evaluates the memory budget, unless the lease is over.
    pub(super) fn regulate(&mut self) {
        if self.is_fenced(self.now) {
            return;
        }
        let Self { now, residence, links, outbound, ledger, dead_letters, effects, .. } = self;
        let mut congested = Cow::Borrowed(self.topics.congested());
        for (&set, slots) in self.durable.congested() {
            *congested.to_mut().entry(set).or_default() += slots;
        }
        for (&set, slots) in self.backlog.returned_by_set() {
            *congested.to_mut().entry(set).or_default() += slots;
        }
        self.held_back.iter().for_each(|set| *congested.to_mut().entry(*set).or_default() += 1);
        let congested = &*congested;
        let mut cx = flow::Context { now: *now, residence, links, congested, outbound, ledger, dead_letters, effects };
        self.flow.hold_timers(self.durable.holds_timers());
        self.flow.regulate(&mut cx);
    }

    /// Makes the clients of these sets wait, until the next call (C9).
    #[doc(hidden)]
    pub fn hold_back(&mut self, sets: Vec<ringfleet_abi::SetId>) {
        if self.held_back != sets {
            self.held_back = sets;
            self.flow.mark_stale();
        }
    }

    /// Sets the memory budget that devices and channels share for queued messages and timers (C9).
    pub fn set_queue_memory(&mut self, bytes: u64) {
        self.flow.set_budget(bytes);
    }

    /// The state of flow control, with the dead letters since the last call.
    #[doc(hidden)]
    pub fn take_flow_report(&mut self) -> FlowReport {
        self.flow.report(self.dead_letters.take())
    }
}
