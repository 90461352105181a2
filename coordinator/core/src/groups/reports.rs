//! What nodes report about a group, and what they are answered. A report counts only for the current cut or recovery, so repeats are harmless.

use super::sources::History;
use super::{Context, Group, Groups, Upload};
use crate::placement::Placement;
use crate::rules::Rules;
use ringfleet_abi::Incarnation;
use ringfleet_control::durability::{
    CheckpointInfo, CheckpointManifest, CheckpointRef, GroupDetails, GroupEvent, GroupProgress, PartRef, RecoveryPlan,
    StreamRef,
};
use ringfleet_control::topics::StoredTopic;

/// Characters of a node's text that are kept: enough for an object's key and the store's error.
const REASON_CHARS_MAX: usize = 500;

/// The topics of a checkpoint that has been committed, and its time.
type Committed = (Vec<StoredTopic>, u64);

fn shown(reason: &str) -> String {
    reason.chars().map(|c| if c.is_control() { ' ' } else { c }).take(REASON_CHARS_MAX).collect()
}

impl Group {
    /// The manifest of the checkpoint in progress, once every part is stored.
    fn manifest(&self, cluster: &str, name: &str) -> Option<CheckpointManifest> {
        let cut = self.cut.as_ref()?;
        let uploads: Vec<Upload> = cut.uploads.values().copied().collect::<Option<_>>()?;
        let tail = |upload: &Upload| {
            let incarnation = upload.part.incarnation;
            let id = *self.writers.get(&incarnation)?;
            Some(StreamRef { prefix: self.prefix.clone(), id, incarnation, from: upload.segment })
        };
        // The streams stay behind in the old store. The group is closed, so the checkpoint covers them whole.
        let mut streams: Vec<_> = uploads.iter().filter_map(tail).filter(|_| !cut.is_moving).collect();
        streams.sort_by_key(|stream| (stream.id, stream.incarnation));
        let time_ms = uploads.iter().map(|upload| upload.time_ms).min()?;
        Some(CheckpointManifest {
            cluster: cluster.to_owned(),
            group: name.to_owned(),
            prefix: self.prefix.clone(),
            id: self.last_cut,
            time_ms,
            sets: cut.sets.clone(),
            parts: uploads.iter().map(|upload| upload.part).collect(),
            streams,
            tables: cut.tables.clone(),
            packages: cut.packages.clone(),
            topics: self.topics_of(cut, time_ms),
        })
    }

    fn commit(&mut self, index: u64, manifest: CheckpointManifest, digest: u64, keep: usize) {
        let CheckpointManifest { prefix, id, time_ms, sets, parts, streams, tables, .. } = manifest;
        let checkpoint = CheckpointRef { prefix, id, digest, time_ms };
        let sum = |of: fn(&PartRef) -> u64| parts.iter().map(of).fold(0, u64::saturating_add);
        self.checkpoints.push(CheckpointInfo {
            checkpoint: checkpoint.clone(),
            actors: sum(|part| part.actors),
            bytes: sum(|part| part.bytes),
            written_bytes: sum(|part| part.written_bytes),
        });
        self.checkpoints.drain(..self.checkpoints.len().saturating_sub(keep));
        if !tables.is_empty() {
            self.pins.insert(id, tables.into_iter().map(|table| (table.name, table.version.version)).collect());
        }
        self.pins = self.pins.split_off(&self.checkpoints.first().map_or(id, |info| info.checkpoint.id));
        // No stream opens during a cut, so the manifest names all that it does not cover.
        let sets = sets.iter().map(|stored| (stored.set, stored.set)).collect();
        self.base = RecoveryPlan { checkpoint: Some(checkpoint), sets, streams };
        self.saved |= self.closed_since.is_some_and(|since| since <= id);
        self.staged.retain(|(_, segment)| segment.id.stamp >= id);
        self.deleted_topics.clear();
        self.failure = None;
        self.counts.checkpoints += 1;
        self.end_cut(index);
    }

    /// The manifest of the cut in progress is stored. Nothing happens while a part is missing.
    fn complete(&mut self, name: &str, digest: u64, cx: &Context<'_>) -> Option<Committed> {
        let (index, mut manifest) = (cx.index, self.manifest(cx.cluster, name)?);
        let uploads = self.cut.iter().flat_map(|cut| cut.uploads.values().flatten());
        let senders = uploads.filter(|upload| !upload.is_quiet).map(|upload| upload.part.incarnation).collect();
        self.history = (cx.rules >= Rules::V3).then_some(History::new(senders));
        let is_moving = self.cut.as_ref().is_some_and(|cut| cut.is_moving);
        let committed = (std::mem::take(&mut manifest.topics), manifest.time_ms);
        self.commit(index, manifest, digest, self.keep(cx.placement));
        // An older node that has just gone may come back, so it counts while a checkpoint of its time is retained.
        let oldest = self.checkpoints.first().map_or(index, |info| info.checkpoint.id);
        let recent = || cx.placement.members().all().filter(move |it| it.is_alive() || it.since_index > oldest);
        self.packed_journal |= recent().all(|member| member.placement.packed_journal);
        self.long_runs |= cx.rules >= Rules::V5 && recent().all(|member| member.implements(Rules::V5));
        if is_moving {
            self.finish_move(index);
        }
        Some(committed)
    }
}

impl Groups {
    /// Applies a report that concerns a cut, the journal or a recovery.
    pub(crate) fn reported(
        &mut self,
        incarnation: u64,
        name: &str,
        event: &GroupEvent,
        cx: &Context<'_>,
    ) -> Option<Committed> {
        let (index, member) = (cx.index, cx.placement.members().live(Incarnation(incarnation))?);
        let group = self.by_name.get_mut(name)?;
        let (node, owned) = (member.name.clone(), group.owners(cx.placement).shards.get(&incarnation).copied());
        match *event {
            GroupEvent::Uploaded { checkpoint, is_moved, .. }
                if group.cut.as_ref().is_some_and(|cut| cut.is_moving != is_moved) && owned.is_some() =>
            {
                group.fail_cut(index, checkpoint, format!("{node}: its part went to the wrong store"));
            }
            GroupEvent::Uploaded { checkpoint, part, time_ms, segment, is_quiet, .. }
                if checkpoint == group.last_cut =>
            {
                if let Some(upload) = group.cut.as_mut().and_then(|cut| cut.uploads.get_mut(&incarnation)) {
                    let is_quiet = is_quiet && cx.rules >= Rules::V3;
                    upload.get_or_insert(Upload { part: PartRef { incarnation, ..part }, time_ms, segment, is_quiet });
                }
            }
            GroupEvent::Completed { checkpoint, digest, .. } if checkpoint == group.last_cut && owned.is_some() => {
                return group.complete(name, digest, cx);
            }
            GroupEvent::Failed { checkpoint, ref reason } if owned.is_some() => {
                group.fail_cut(index, checkpoint, format!("{node}: {}", shown(reason)));
            }
            GroupEvent::Recovered { recovery: id, shards, replayed, time_ms } if owned == Some(shards) => {
                if let (Some(recovery), Some(recovered)) = (&mut group.recovery, &mut group.recovered)
                    && recovery.id == id
                    && !recovered.contains_key(&incarnation)
                {
                    recovered.insert(incarnation, time_ms);
                    recovery.replayed = recovery.replayed.saturating_add(replayed);
                }
            }
            GroupEvent::Problem { reason: Some(ref reason) } => drop(group.problems.insert(incarnation, shown(reason))),
            GroupEvent::Problem { reason: None } => drop(group.problems.remove(&incarnation)),
            GroupEvent::Sealed { stream } if group.writers.get(&incarnation) == Some(&stream) => {
                group.roll_back(index, format!("the journal of node {node} was sealed by a reader"));
            }
            GroupEvent::MessagesLost { recovery } if recovery == group.recovery.as_ref().map_or(0, |last| last.id) => {
                group.roll_back(index, format!("node {node} lost messages of the group with a broken channel"));
            }
            // After a failure the leader's backoff applies.
            GroupEvent::JournalLong => group.cut_wanted |= group.cut.is_none() && group.failure.is_none(),
            GroupEvent::Stopping if owned.is_some() => {
                // A cut that began while clients were served cannot be the final one.
                let is_final = group.cut.is_some() && group.closed_since.is_some_and(|since| since <= group.last_cut);
                group.cut_wanted |= group.stopping.insert(incarnation) && !group.saved && !is_final;
            }
            _ => {}
        }
        None
    }

    /// Whether a report may change the state. Nodes poll with some, and those need no record.
    pub(crate) fn is_news(&self, incarnation: u64, name: &str, event: &GroupEvent, placement: &Placement) -> bool {
        let Some(group) = self.by_name.get(name) else { return false };
        match event {
            GroupEvent::Stopping => {
                !group.stopping.contains(&incarnation) && group.owners(placement).shards.contains_key(&incarnation)
            }
            GroupEvent::Problem { reason } => reason.as_deref().map(shown).as_ref() != group.problems.get(&incarnation),
            GroupEvent::JournalLong => !group.cut_wanted && group.cut.is_none() && group.failure.is_none(),
            GroupEvent::Poll => false,
            _ => true,
        }
    }

    /// The answer to a node's report about a group.
    pub(crate) fn progress(
        &self,
        incarnation: u64,
        name: &str,
        event: &GroupEvent,
        cluster: &str,
        placement: &Placement,
    ) -> GroupProgress {
        let Some(group) = self.by_name.get(name) else {
            return GroupProgress { may_stop: true, ..GroupProgress::default() };
        };
        let is_current = matches!(*event, GroupEvent::Uploaded { checkpoint, .. } if checkpoint == group.last_cut);
        let owns = group.owners(placement).shards.contains_key(&incarnation);
        GroupProgress {
            manifest: is_current.then(|| group.manifest(cluster, name)).flatten(),
            retained: group.checkpoints.iter().map(|info| info.checkpoint.clone()).collect(),
            may_stop: !owns || (group.saved && group.stopping.contains(&incarnation)),
            problem: group.list_problems(placement).into_iter().next(),
            details: (*event == GroupEvent::Poll).then(|| {
                let settled_below = group.last_cut + u64::from(group.cut.is_none());
                Box::new(GroupDetails {
                    prefix: group.prefix.clone(),
                    settled_below,
                    sources: group.sources(incarnation, placement),
                    store: group.store.clone(),
                    former_stores: group.former_stores.clone(),
                    moving_to: group.moving_to.clone(),
                    moving_cut: group.cut.as_ref().filter(|cut| cut.is_moving).map(|_| group.last_cut),
                    packed_journal: group.packed_journal,
                    long_runs: group.long_runs,
                })
            }),
        }
    }
}
