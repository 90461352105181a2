//! Recovery groups: durable sets that are checkpointed and rolled back together (C5). See `docs/internals/durability.md`.
//!
//! | module | job |
//! |---|---|
//! | `requests` | sets join a group; a checkpoint is restored |
//! | `reports` | what nodes report, and the answers |
//! | `sweep` | what follows from a record: new epochs, journal streams, the next cut |
//! | `deletion` | a set's final checkpoint before it is deleted |
//! | `evacuation` | drains a node that cannot write its journal |
//! | `moves` | a group moves to another store |
//! | `published` | the segments of durable topics that await a checkpoint |
//! | `sources` | whose parts and streams a recovering node needs |
//! | `status` | what operators are told, and the invariants |
//! | `scheduler` | the leader's timers; not part of the log |

mod deletion;
mod evacuation;
mod moves;
mod published;
mod reports;
mod requests;
mod scheduler;
mod sources;
mod status;
mod sweep;

pub(crate) use requests::in_creation_order;
pub use scheduler::Scheduler;
pub use status::{GroupCounts, Shutdown};

use crate::changes::Changes;
use crate::names::list_beside;
use crate::outcome::Outcome;
use crate::placement::{GroupConstraints, Placement, SetRecord, ShardRecord};
use crate::rules::Rules;
use ringfleet_abi::{SetId, ShardId};
use ringfleet_control::durability::{
    CheckpointInfo, GroupEvent, GroupView, INTERVAL_MS_DEFAULT, KEEP_DEFAULT, PartRef, Recovery, RecoveryPlan,
    RestoreRequest, StoreReport, StoredSet, StreamRef,
};
use ringfleet_control::tables::StoredTable;
use ringfleet_control::topics::{Folder, Segment, StoredTopic};
use ringfleet_control::{Durability, Refusal, RefusalCode};
use std::collections::{BTreeMap, BTreeSet};

/// Segments that no checkpoint has committed, each after its topic's folder.
type Staged = BTreeSet<(Folder, Segment)>;

record! {
    /// A record of the log that concerns a recovery group.
    #[allow(missing_docs, reason = "the fields are those of the requests")]
    pub enum GroupCommand {
        /// A node reports.
        Reported { incarnation: u64, group: String, event: GroupEvent },
        /// An operator asks for a checkpoint.
        Checkpoint { group: String },
        /// An operator restores a checkpoint.
        Restore(Box<RestoreRequest>),
        /// The leader asks for the checkpoint that follows the cut `after`.
        Due { group: String, after: u64 },
        /// The leader abandons a checkpoint that takes too long.
        TimedOut { group: String, checkpoint: u64 },
        /// The leader gives up migrating the shards of a node that is drained and cannot write its journal.
        Evacuate { group: String, incarnation: u64 },
        /// An operator moves a group to another store.
        Move { group: String, to: StoreReport },
        /// An operator deletes a set, after a final checkpoint if it is durable.
        Delete { set: String },
    }
}

impl GroupCommand {
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Reported { .. } => "group_reported",
            Self::Checkpoint { .. } => "checkpoint",
            Self::Restore(_) => "restore",
            Self::Due { .. } => "checkpoint_due",
            Self::TimedOut { .. } => "checkpoint_timed_out",
            Self::Evacuate { .. } => "evacuate",
            Self::Move { .. } => "move_group",
            Self::Delete { .. } => "commit_and_delete_set",
        }
    }
}

record! {
    /// One node's stored part of a checkpoint in progress.
    #[derive(Copy)]
    struct Upload {
        part: PartRef,
        time_ms: u64,
        segment: u64,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_quiet: bool,
    }
}

record! {
    /// A checkpoint in progress.
    pub(crate) struct Cut {
        /// The sets as they were when it began, so that every node is given the same manifest.
        sets: Vec<StoredSet>,
        /// By incarnation: an entry for each owner.
        uploads: BTreeMap<u64, Option<Upload>>,
        /// Whether it goes to the store that the group moves to.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_moving: bool,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub(crate) tables: Vec<StoredTable>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub(crate) packages: Vec<ringfleet_control::packages::StoredPackage>,
        /// The durable topics as they were when it began.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub(crate) topics: Vec<StoredTopic>,
        /// Their segments that were written to the store that the group moves to.
        #[serde(default, skip_serializing_if = "Staged::is_empty")]
        moved: Staged,
    }
}

record! {
    /// What waits while an uploaded type of a group is switched.
    #[derive(Copy, Default, PartialOrd, Ord)]
    pub(crate) enum Hold {
        #[default]
        Clients,
        ClientsAndCuts,
    }
}

record! {
    /// A recovery group.
    #[derive(Default)]
    pub(crate) struct Group {
        prefix: String,
        store: StoreReport,
        sets: Vec<u16>,
        /// What a recovery would start from now. Every stream is listed here from the record that opens it.
        base: RecoveryPlan,
        /// The open stream of each incarnation.
        writers: BTreeMap<u64, u64>,
        checkpoints: Vec<CheckpointInfo>,
        /// The record that began the last cut, and the one that ended it.
        last_cut: u64,
        cut_ended: u64,
        cut: Option<Cut>,
        /// Another cut begins as soon as it can.
        cut_wanted: bool,
        /// Why the last cut failed, until one commits.
        failure: Option<String>,
        recovery: Option<Recovery>,
        /// During a recovery: when each incarnation finished.
        recovered: Option<BTreeMap<u64, u64>>,
        /// Owners that wait for a final checkpoint.
        stopping: BTreeSet<u64>,
        /// The record since which no set has accepted client messages.
        closed_since: Option<u64>,
        /// Whether a rollback would lose nothing that a client was told of.
        saved: bool,
        /// By incarnation.
        problems: BTreeMap<u64, String>,
        counts: GroupCounts,
        /// Absent until a checkpoint commits under rules 3.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        history: Option<sources::History>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        moving_to: Option<StoreReport>,
        /// The identities of the stores that it has left.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        former_stores: Vec<String>,
        /// Whether its journal may have segments of format 2, so that only their readers may get its shards.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        packed_journal: bool,
        /// Likewise for format 3, also of its topics, from rules 5 on.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        long_runs: bool,
        /// By retained checkpoint, the names and versions of its tables.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        pins: BTreeMap<u64, Vec<(String, u32)>>,
        /// The segments of its durable topics since the last checkpoint.
        #[serde(default, skip_serializing_if = "Staged::is_empty")]
        staged: Staged,
        /// The tags of its topics that were deleted since the last checkpoint, from rules 4 on.
        #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
        deleted_topics: BTreeSet<u32>,
        /// The sets that are deleted after their final checkpoint, each with the record that closed it.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        deleting: BTreeMap<u16, u64>,
        /// How many checkpoints it retains beyond `keep`, from a deletion until the next periodic checkpoint.
        #[serde(default, skip_serializing_if = "crate::rules::is_zero")]
        spared: u16,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        hold: Option<Hold>,
    }
}

impl Group {
    pub(crate) const fn store(&self) -> &StoreReport {
        &self.store
    }

    pub(crate) const fn is_recovering(&self) -> bool {
        self.recovered.is_some()
    }

    pub(crate) const fn is_cutting(&self) -> bool {
        self.cut.is_some()
    }

    /// Why the last checkpoint has failed, until one commits.
    pub(crate) fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }

    /// The last cut, unless it is in progress.
    pub(crate) fn ended_cut(&self) -> Option<u64> {
        self.cut.is_none().then_some(self.last_cut)
    }

    /// The last checkpoint that was committed; 0: none.
    pub(crate) fn committed(&self) -> u64 {
        self.checkpoints.last().map_or(0, |info| info.checkpoint.id)
    }

    /// Whether a recovery would read this set from a checkpoint.
    pub(crate) fn stores(&self, set: u16) -> bool {
        self.base.sets.iter().any(|&(_, stored)| stored == set)
    }

    /// The versions of a table that the retained checkpoints and the one in progress name.
    fn pinned<'a>(&'a self, table: &'a str) -> impl Iterator<Item = u32> {
        let retained = self.checkpoints.iter().filter_map(|info| self.pins.get(&info.checkpoint.id)).flatten();
        let cut = self.cut.iter().flat_map(|cut| &cut.tables).map(|it| (&it.name, it.version.version));
        let all = retained.map(|(name, version)| (name, *version)).chain(cut);
        all.filter(move |(name, _)| *name == table).map(|(_, version)| version)
    }

    /// The sets that accept client messages. A set needs a checkpoint in this group's folder first: it proves that the nodes share the
    /// store, and without its manifest the journal could not be restored.
    fn open(&self) -> Vec<u16> {
        let is_own = self.base.checkpoint.as_ref().is_some_and(|checkpoint| checkpoint.prefix == self.prefix);
        let serves = is_own
            && !self.is_recovering()
            && self.stopping.is_empty()
            && self.moving_to.is_none()
            && self.hold.is_none();
        self.base.sets.iter().map(|&(_, set)| set).filter(|set| serves && !self.deleting.contains_key(set)).collect()
    }

    fn is_open_stream(&self, stream: &StreamRef) -> bool {
        stream.prefix == self.prefix && self.writers.get(&stream.incarnation) == Some(&stream.id)
    }

    fn end_cut(&mut self, index: u64) -> Option<Cut> {
        let cut = self.cut.take()?;
        self.cut_ended = index;
        Some(cut)
    }

    fn fail_cut(&mut self, index: u64, checkpoint: u64, reason: String) {
        if self.last_cut == checkpoint && self.end_cut(index).is_some() {
            self.failure = Some(reason);
            self.counts.checkpoints_failed += 1;
        }
    }

    /// Abandons a cut whose sets or owners are no longer the group's, and asks for another.
    fn cut_again(&mut self, index: u64) {
        self.end_cut(index);
        self.cut_wanted = true;
    }

    /// Begins a recovery, or begins the current one again. The sweep after this record gives every shard a new epoch.
    fn roll_back(&mut self, index: u64, cause: String) {
        if self.recovery.as_ref().is_some_and(|recovery| recovery.id == index) {
            return;
        }
        self.counts.recoveries += u64::from(!self.is_recovering());
        let checkpoint = self.base.checkpoint.clone();
        self.recovery = Some(Recovery { id: index, cause, checkpoint, finished_ms: None, replayed: 0 });
        self.recovered = Some(BTreeMap::new());
        self.writers.clear();
        self.problems.clear();
        self.staged.clear();
        self.saved = true;
        self.cut_again(index);
    }

    /// Shards came or went without a loss of state. Nodes may rely on a fixed placement within one cut or recovery.
    fn placement_changed(&mut self, index: u64) {
        match self.recovery.as_ref().filter(|_| self.is_recovering()) {
            Some(recovery) => self.roll_back(index, recovery.cause.clone()),
            None => self.cut_again(index),
        }
    }

    fn records<'a>(&'a self, placement: &'a Placement) -> impl Iterator<Item = &'a SetRecord> {
        self.sets.iter().map(|&set| &placement.sets()[set])
    }

    fn shards<'a>(&'a self, placement: &'a Placement) -> impl Iterator<Item = (ShardId, &'a ShardRecord)> {
        self.sets.iter().flat_map(|&set| placement.shards().of(SetId(set)))
    }

    fn has_journal(&self, placement: &Placement) -> bool {
        self.records(placement).any(|set| set.definition.durability == Durability::Journal)
    }

    fn interval_ms(&self, placement: &Placement) -> u32 {
        let of = |set: &SetRecord| set.definition.recovery.interval_ms.unwrap_or(INTERVAL_MS_DEFAULT);
        self.records(placement).map(of).min().unwrap_or(INTERVAL_MS_DEFAULT)
    }

    fn keep(&self, placement: &Placement) -> usize {
        let of = |set: &SetRecord| set.definition.recovery.keep.unwrap_or(KEEP_DEFAULT);
        (self.records(placement).map(of).max().unwrap_or(KEEP_DEFAULT) + self.spared).into()
    }

    fn view(&self, name: &str) -> GroupView {
        GroupView {
            name: name.to_owned(),
            prefix: self.prefix.clone(),
            store: self.store.id.clone(),
            sets: self.sets.clone(),
            open: self.open(),
            cut: self.last_cut,
            cutting: self.cut.is_some(),
            committed: self.committed(),
            writers: self.base.streams.iter().filter(|stream| self.is_open_stream(stream)).cloned().collect(),
            recovery: self.recovery.clone(),
            plan: self.is_recovering().then(|| self.base.clone()),
        }
    }
}

record! {
    /// The recovery groups.
    #[derive(Default)]
    #[serde(transparent)]
    pub(crate) struct Groups {
        by_name: BTreeMap<String, Group>,
    }
}

/// What the groups borrow to apply the record at `index`.
pub(crate) struct Context<'a> {
    pub(crate) index: u64,
    pub(crate) rules: Rules,
    pub(crate) cluster: &'a str,
    pub(crate) changes: &'a mut Changes,
    /// A rollback releases shards and raises their epochs, and the end of a cut lets migrations go on.
    pub(crate) placement: &'a mut Placement,
}

impl Groups {
    /// Asks for a checkpoint as soon as one can begin.
    pub(crate) fn request_checkpoint(&mut self, index: u64, name: &str) -> Result<Outcome, Refusal> {
        let Some(group) = self.by_name.get_mut(name) else { return Err(self.unknown(name)) };
        group.cut_wanted = true;
        Ok(Outcome::Requested { index })
    }

    /// The same, if the group exists.
    pub(crate) fn want_cut(&mut self, name: &str) {
        if let Some(group) = self.by_name.get_mut(name) {
            group.cut_wanted = true;
        }
    }

    /// Holds these groups, by name, and no others.
    pub(crate) fn hold(&mut self, holds: &BTreeMap<String, Hold>) {
        self.by_name.iter_mut().for_each(|(name, group)| group.hold = holds.get(name).copied());
    }

    /// The leader asks for the checkpoint that follows the cut `after`.
    pub(crate) fn checkpoint_due(&mut self, name: &str, after: u64) {
        if let Some(group) = self.by_name.get_mut(name) {
            group.cut_wanted |= group.last_cut == after;
            if group.deleting.is_empty() && group.last_cut == after {
                group.spared = 0;
            }
        }
    }

    pub(crate) fn checkpoint_timed_out(&mut self, index: u64, name: &str, checkpoint: u64) {
        if let Some(group) = self.by_name.get_mut(name) {
            group.fail_cut(index, checkpoint, "it timed out".to_owned());
        }
    }

    fn unknown(&self, name: &str) -> Refusal {
        let known = list_beside(name, self.by_name.keys().map(String::as_str));
        let name: String = name.escape_debug().take(100).collect();
        Refusal::new(RefusalCode::UnknownGroup, format!("there is no recovery group `{name}`; known groups: {known}"))
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Group> {
        self.by_name.get(name)
    }

    /// The group of an active, durable set.
    pub(crate) fn of(&self, set: &SetRecord) -> Option<&Group> {
        self.by_name.get(set.group()?).filter(|group| group.sets.contains(&set.set))
    }

    fn of_mut(&mut self, set: &SetRecord) -> Option<&mut Group> {
        self.by_name.get_mut(set.group()?).filter(|group| group.sets.contains(&set.set))
    }

    pub(crate) fn is_recovering(&self, set: &SetRecord) -> bool {
        self.of(set).is_some_and(Group::is_recovering)
    }

    /// The recovery of a set's group that is in progress.
    pub(crate) fn recovery_of(&self, set: &SetRecord) -> Option<u64> {
        Some(self.of(set).filter(|group| group.is_recovering())?.recovery.as_ref()?.id)
    }

    /// Begins that recovery again, so that every node reads the checkpoint anew.
    pub(crate) fn recover_again(&mut self, index: u64, set: &SetRecord) {
        self.of_mut(set).into_iter().for_each(|group| group.placement_changed(index));
    }

    /// Whether a set of this set's group has a journal.
    pub(crate) fn has_journal(&self, set: &SetRecord, placement: &Placement) -> bool {
        self.of(set).is_some_and(|group| group.has_journal(placement))
    }

    /// The versions of a table that retained checkpoints, or one in progress, need. Each comes after its group's name.
    pub(crate) fn pins<'a>(&'a self, table: &'a str) -> impl Iterator<Item = (&'a str, u32)> {
        self.by_name
            .iter()
            .flat_map(move |(name, group)| group.pinned(table).map(move |version| (name.as_str(), version)))
    }

    /// By name.
    pub(crate) fn constraints(&self) -> BTreeMap<&str, GroupConstraints<'_>> {
        BTreeMap::from_iter(self.by_name.iter().map(|(name, group)| {
            let &Group { ref sets, ref deleting, ref store, packed_journal, long_runs, .. } = group;
            let is_recovering = group.is_recovering();
            (name.as_str(), GroupConstraints { sets, deleting, store, packed_journal, long_runs, is_recovering })
        }))
    }

    /// By name.
    pub(crate) fn views(&self) -> Vec<GroupView> {
        self.by_name.iter().map(|(name, group)| group.view(name)).collect()
    }
}
