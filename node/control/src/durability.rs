//! Checkpoints and recovery between nodes, operators and the coordinator (C5). See `docs/internals/durability.md`.
//!
//! Checkpoints, journal streams and recoveries are numbered by the index of the log record that began them.

use super::document::ActorSet;
use super::placement::PlacementPolicy;
use super::tables::StoredTable;
use super::topics::{Entry, Folder, Segment, StoredTopic};
use super::view::NodeView;

/// The recovery group of a durable set that names none.
pub const GROUP_DEFAULT: &str = "default";
/// The default of [`RecoveryPolicy::interval_ms`].
pub const INTERVAL_MS_DEFAULT: u32 = 10_000;
/// The shortest checkpoint interval.
pub const INTERVAL_MS_MIN: u32 = 100;
/// The default of [`RecoveryPolicy::keep`].
pub const KEEP_DEFAULT: u16 = 3;
/// The most checkpoints that a group retains.
pub const KEEP_MAX: u16 = 1_000;
/// The most recovery groups in a cluster.
pub const GROUPS_MAX: usize = 32;

exported! {
    /// How a durable set is checkpointed. A group uses the shortest interval and the longest retention of its sets.
    #[derive(Default)]
    #[serde(default, deny_unknown_fields)]
    pub struct RecoveryPolicy {
        /// The recovery group. Fixed.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub group: Option<String>,
        /// The time between checkpoints.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub interval_ms: Option<u32>,
        /// How many checkpoints are retained.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub keep: Option<u16>,
    }
}

impl RecoveryPolicy {
    /// Whether nothing is set.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// The name of the group.
    #[must_use]
    pub fn group(&self) -> &str {
        self.group.as_deref().unwrap_or(GROUP_DEFAULT)
    }
}

exported! {
    /// The store that a node uses.
    #[derive(Default)]
    pub struct StoreReport {
        /// The identity that is written in the store. Nodes share a store if they read the same one.
        pub id: String,
        /// Its URL, without credentials.
        pub location: String,
    }
}

exported! {
    /// Names a checkpoint's manifest in the store.
    pub struct CheckpointRef {
        /// The group's folder in the store, unique across clusters.
        pub prefix: String,
        /// The checkpoint.
        pub id: u64,
        /// The manifest's checksum.
        pub digest: u64,
        /// Unix time of the earliest cut on any node.
        pub time_ms: u64,
    }
}

exported! {
    /// The tail of one writer's journal: segments numbered without gaps.
    pub struct StreamRef {
        /// The group's folder in the store.
        pub prefix: String,
        /// The record that opened the stream.
        pub id: u64,
        /// The only writer.
        pub incarnation: u64,
        /// The first segment that the checkpoint does not cover. A stream starts at 0.
        pub from: u64,
    }
}

wire! {
    /// One node's part of a checkpoint.
    #[derive(Copy, Default)]
    pub struct PartRef {
        /// The node.
        pub incarnation: u64,
        /// The checksum of the part's index object.
        pub digest: u64,
        /// Actors in it.
        pub actors: u64,
        /// The size of its state.
        pub bytes: u64,
        /// What was written for it; less for a delta.
        pub written_bytes: u64,
    }
}

exported! {
    /// A set as a checkpoint records it.
    pub struct StoredSet {
        /// Its id in the cluster that wrote the checkpoint.
        pub set: u16,
        /// Its document.
        pub document: ActorSet,
        /// Its placement policy.
        pub policy: PlacementPolicy,
    }
}

wire! {
    /// Everything needed to restore a checkpoint without its coordinators.
    pub struct CheckpointManifest {
        /// The cluster that wrote it.
        pub cluster: String,
        /// The recovery group.
        pub group: String,
        /// The group's folder in the store.
        pub prefix: String,
        /// The checkpoint.
        pub id: u64,
        /// Unix time of the earliest cut on any node.
        pub time_ms: u64,
        /// The sets, by id.
        pub sets: Vec<StoredSet>,
        /// Every shard is in exactly one part.
        pub parts: Vec<PartRef>,
        /// Streams that were open at the cut. Those with an id above the checkpoint's follow it whole; it covers all others.
        pub streams: Vec<StreamRef>,
        /// The versions of the tables that its sets read when the cut began.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub tables: Vec<StoredTable>,
        /// The uploaded types of its sets.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub packages: Vec<super::packages::StoredPackage>,
        /// The group's durable topics.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub topics: Vec<StoredTopic>,
    }
}

exported! {
    /// What a group recovers from.
    #[derive(Default)]
    pub struct RecoveryPlan {
        /// The checkpoint; absent before the first one.
        pub checkpoint: Option<CheckpointRef>,
        /// Each set's id in the checkpoint and its id now. Other sets start empty.
        pub sets: Vec<(u16, u16)>,
        /// The journal after the checkpoint.
        pub streams: Vec<StreamRef>,
    }
}

exported! {
    /// A group's return to a checkpoint.
    pub struct Recovery {
        /// Grows with each recovery.
        pub id: u64,
        /// What caused it.
        pub cause: String,
        /// The checkpoint it went back to; absent if the group had none, and so had acknowledged nothing.
        pub checkpoint: Option<CheckpointRef>,
        /// Unix time at which the last node had recovered; absent until then.
        pub finished_ms: Option<u64>,
        /// Client messages replayed from the journal.
        pub replayed: u64,
    }
}

exported! {
    /// A recovery group as nodes and clients see it.
    #[derive(Default)]
    pub struct GroupView {
        /// Its name.
        pub name: String,
        /// Its folder in the store.
        pub prefix: String,
        /// The identity of its store.
        pub store: String,
        /// Its sets.
        pub sets: Vec<u16>,
        /// Those of them that accept client messages now.
        pub open: Vec<u16>,
        /// The last checkpoint that was begun; 0: none.
        pub cut: u64,
        /// Whether that one is still in progress.
        pub cutting: bool,
        /// The last checkpoint that was committed; 0: none.
        pub committed: u64,
        /// The open journal streams, one for each node that owns a shard.
        pub writers: Vec<StreamRef>,
        /// The last recovery.
        pub recovery: Option<Recovery>,
        /// Present while that recovery is in progress.
        pub plan: Option<RecoveryPlan>,
    }
}

impl NodeView {
    /// The recovery group of a set; `None` for a set that is volatile or being deleted.
    #[must_use]
    pub fn group_of(&self, set: u16) -> Option<&GroupView> {
        self.groups.iter().find(|group| group.sets.contains(&set))
    }
}

wire! {
    /// What a node reports about a group. Reports may be repeated; stale ones are ignored.
    #[allow(missing_docs, reason = "each variant describes its fields")]
    pub enum GroupEvent {
        /// Its part of a checkpoint is stored. It was cut at `time_ms` and covers its journal below `segment`.
        /// It `is_quiet` if it has no messages in flight, and `is_moved` if it is in the store that the group moves to.
        Uploaded {
            checkpoint: u64,
            part: PartRef,
            time_ms: u64,
            segment: u64,
            #[serde(default)]
            is_quiet: bool,
            #[serde(default)]
            is_moved: bool,
        },
        /// The manifest is stored. This commits the checkpoint. The topics in `firsts` now begin at that entry, or retain nothing.
        Completed {
            checkpoint: u64,
            digest: u64,
            #[serde(default, skip_serializing_if = "Vec::is_empty")]
            firsts: Vec<(Folder, Option<Entry>)>,
        },
        /// It cannot finish the checkpoint.
        Failed { checkpoint: u64, reason: String },
        /// Its `shards` are loaded and their journal is replayed.
        Recovered { recovery: u64, shards: u32, replayed: u64, time_ms: u64 },
        /// Why it cannot recover or write its journal now; `None` when it can again.
        Problem { reason: Option<String> },
        /// Its journal stream was sealed by a reader.
        Sealed { stream: u64 },
        /// It wants an early checkpoint: its journal is long, or an object of the last checkpoint has vanished.
        JournalLong,
        /// It is about to stop with shards of the group: hold clients back and take a final checkpoint.
        Stopping,
        /// Messages between the group's actors were lost since `recovery`, which is 0 before the first.
        MessagesLost { recovery: u64 },
        /// Nothing has happened; it asks for [`GroupDetails`]. Never logged. Coordinators of release 2b89472 refuse it.
        Poll,
        /// It has opened the store with this identity, which [`GroupDetails`] named.
        Opened { store: String },
        /// It has stored these `segments` of durable topics since `recovery`: in the group's store, or for `moving_cut` in the next one.
        Published { prefix: String, recovery: u64, moving_cut: Option<u64>, segments: Vec<(Folder, Segment)> },
    }
}

wire! {
    /// The coordinator's answer to a [`GroupEvent`].
    #[derive(Default)]
    pub struct GroupProgress {
        /// Present when every part is stored: the reporter is to store this.
        pub manifest: Option<CheckpointManifest>,
        /// The retained checkpoints, oldest first.
        pub retained: Vec<CheckpointRef>,
        /// Whether the reporter can stop without losing an acknowledged message.
        pub may_stop: bool,
        /// Why the group cannot take a checkpoint now.
        pub problem: Option<String>,
        /// The answer to [`GroupEvent::Poll`].
        #[serde(default)]
        pub details: Option<Box<GroupDetails>>,
    }
}

wire! {
    /// What a node's tasks on the store need to know beyond the view.
    pub struct GroupDetails {
        /// The group's folder. A group of the same name may have replaced the one that the node asks about.
        pub prefix: String,
        /// Checkpoints below this id are retained, expired or abandoned: none of them can commit any more.
        pub settled_below: u64,
        /// During a recovery, where the node's shards are stored. Absent if that is not known: it must read everything.
        pub sources: Option<Sources>,
        /// The group's store.
        pub store: StoreReport,
        /// The identities of the stores that it has moved away from. A node that was started with one of them follows it.
        pub former_stores: Vec<String>,
        /// The store that it is moving to.
        pub moving_to: Option<StoreReport>,
        /// The checkpoint in progress, if it is to be written there.
        pub moving_cut: Option<u64>,
        /// Whether journal segments may have format 2. Once true, it stays so.
        pub packed_journal: bool,
        /// Whether the segments of its journal and topics may have format 3. Once true, it stays so.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub long_runs: bool,
    }
}

wire! {
    /// Whose objects a recovering node needs. Both lists hold incarnations.
    pub struct Sources {
        /// The recovery that this is valid for.
        pub recovery: u64,
        /// The nodes that have owned one of its shards since the checkpoint's cut. It needs their parts and their streams.
        pub owners: Vec<u64>,
        /// The nodes whose parts have messages in flight, which may be for any shard.
        pub senders: Vec<u64>,
    }
}

exported! {
    /// A committed checkpoint.
    pub struct CheckpointInfo {
        /// Where it is.
        pub checkpoint: CheckpointRef,
        /// Actors in it.
        pub actors: u64,
        /// The size of its state.
        pub bytes: u64,
        /// What was written for it.
        pub written_bytes: u64,
    }
}

exported! {
    /// A recovery group as operators see it.
    pub struct GroupInfo {
        /// Its name.
        pub name: String,
        /// Its folder in the store.
        pub prefix: String,
        /// Its store.
        pub store: StoreReport,
        /// The names of its sets.
        pub sets: Vec<String>,
        /// The time between checkpoints.
        pub interval_ms: u32,
        /// Whether all its sets accept client messages.
        pub serving: bool,
        /// The retained checkpoints, oldest first.
        pub checkpoints: Vec<CheckpointInfo>,
        /// The last recovery.
        pub recovery: Option<Recovery>,
        /// What keeps it from checkpointing, journaling or recovering.
        pub problems: Vec<String>,
        /// Which of its sets exchange messages with sets that do not recover with them, and which nodes it cannot use.
        pub warnings: Vec<String>,
    }
}

exported! {
    /// A request to create a checkpoint's sets, with its state, as a new recovery group.
    pub struct RestoreRequest {
        /// The identity of the store that holds the checkpoint.
        pub store: String,
        /// The checkpoint.
        pub checkpoint: CheckpointRef,
        /// The manifest's sets. Their placement may be changed to fit this cluster.
        pub sets: Vec<StoredSet>,
        /// The journal to replay; empty for the state at the checkpoint.
        pub streams: Vec<StreamRef>,
    }
}
