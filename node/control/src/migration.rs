//! Live migration between nodes and the coordinator (C8, `specs/Migrate.tla`).
//!
//! ```text
//!   Preparing --Prepared--> Transferring --Loaded--> Committed --SourceDone, TargetDone--> gone from the view
//!       |                        |
//!       '--- Failed, timeout, loss of either end ---> Aborted ---SourceDone, TargetDone--> gone from the view
//! ```
//! The coordinator publishes the phase in the view, and nodes report events. The record that commits a migration also gives the shard
//! to the target at the next epoch. An entry stays in the view until both ends have reported or are lost, so an end that skips views
//! still sees the outcome. Reports may be repeated; stale ones are ignored.

use ringfleet_abi::{SetId, ShardId, ShardIndex};

exported! {
    /// A worker at one end of a migration.
    #[derive(Copy)]
    pub struct Location {
        /// The node.
        pub node: u32,
        /// The node's incarnation.
        pub incarnation: u64,
        /// The device of the node.
        pub device: u16,
        /// The worker of the device.
        pub worker: u16,
    }
}

exported! {
    /// How far a migration has come.
    #[derive(Copy, PartialOrd, Ord)]
    #[serde(rename_all = "lowercase")]
    pub enum MigrationPhase {
        /// The target reserves room. The source still serves the shard.
        Preparing,
        /// The source pauses the shard and sends its image; the target loads it and does not run it.
        Transferring,
        /// The target owns the shard and opens it; the source releases its copy.
        Committed,
        /// The source resumes the shard; the target drops its reservation.
        Aborted,
    }
}

impl MigrationPhase {
    /// Whether the outcome is final.
    #[must_use]
    pub const fn is_decided(self) -> bool {
        matches!(self, Self::Committed | Self::Aborted)
    }
}

exported! {
    /// A migration in progress. A shard has at most one.
    #[derive(Copy)]
    pub struct MigrationView {
        /// Identifies the attempt; never reused.
        pub id: u64,
        /// The shard's set.
        pub set: u16,
        /// The shard's index in the set.
        pub index: u16,
        /// The shard's epoch at the source. A commit gives the target the next one.
        pub epoch: u64,
        /// The current phase.
        pub phase: MigrationPhase,
        /// Where the shard comes from.
        pub source: Location,
        /// Where it goes; may be on the source's node or device.
        pub target: Location,
    }
}

impl MigrationView {
    /// The shard that moves.
    #[must_use]
    pub fn shard_id(&self) -> ShardId {
        ShardId::new(SetId(self.set), ShardIndex(self.index))
    }
}

wire! {
    /// What an end of a migration reports. A duration of 0 was not measured.
    pub enum MigrationEvent {
        /// The target has reserved room.
        Prepared,
        /// The source has the image. Optional: it extends the timeout for a large shard.
        Captured {
            /// Size of the image.
            bytes: u64,
        },
        /// The target has verified and loaded the image. This commits the migration.
        Loaded {
            /// Size of the image.
            bytes: u64,
            /// Actors in it.
            actors: u64,
        },
        /// Either end cannot continue. This aborts a migration that is not committed.
        Failed {
            /// The cause, for operators.
            reason: String,
            /// Whether the target is full.
            no_room: bool,
        },
        /// The source has released or resumed the shard.
        SourceDone {
            /// Time to capture the image.
            capture_us: u64,
            /// Time to send it.
            transfer_us: u64,
            /// From pausing the shard until the source saw the commit, or resumed.
            pause_us: u64,
        },
        /// The target has opened the shard or dropped its reservation.
        TargetDone {
            /// Time to load the image.
            restore_us: u64,
            /// From reporting `Loaded` until the target saw the commit.
            commit_us: u64,
            /// From then until the shard ran.
            activate_us: u64,
        },
    }
}

wire! {
    /// An event of one migration.
    pub struct MigrationReport {
        /// [`MigrationView::id`].
        pub id: u64,
        /// What happened.
        pub event: MigrationEvent,
    }
}

exported! {
    /// Progress of the drain of a node or a device.
    #[derive(Default)]
    pub struct DrainStatus {
        /// Shards that it still owns.
        pub shards: u32,
        /// Migrations in progress that it is an end of.
        pub migrations: u32,
        /// Shards for which there is no target.
        pub stuck: u32,
        /// Which shards are stuck, and why; empty if none are.
        pub reason: String,
    }
}

impl DrainStatus {
    /// Whether everything that can leave has left.
    #[must_use]
    pub const fn is_settled(&self) -> bool {
        self.migrations == 0 && self.shards == self.stuck
    }
}
