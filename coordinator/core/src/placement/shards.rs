//! Residences of shards (C2). The only file that raises an epoch, in `ClusterState::settle`.
//!
//! ```text
//!              settle: epoch + 1                    release
//!   Pending ---------------------> Resident ------------------------> Releasing
//!      ^                              |                                   |
//!      |<-- orphan: node or device gone --- orphan: node or device gone --|
//!      |<---- released: the owner's own word, with the epoch -------------'
//!   (a shard of a set that is being deleted is removed instead of becoming pending)
//! ```
//! At most one owner per epoch: an owner is written only by `settle`, only on a pending shard, with an epoch that is one
//! higher than every earlier one of that shard.

use crate::changes::Part;
use crate::command::Outcome;
use crate::placement::Move;
use crate::rules::Rules;
use crate::state::ClusterState;
use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_abi::{Epoch, SetId, ShardId, ShardIndex};
use ringfleet_control::limits::RELEASED_MAX;
use ringfleet_control::node::Released;
use ringfleet_control::{Refusal, RefusalCode, SetState, ShardState};

record! {
    /// The worker that owns a shard.
    #[derive(Copy, PartialOrd, Ord)]
    pub struct Residence {
        /// The node.
        pub node: u32,
        /// The device of the node.
        pub device: u16,
        /// The worker of the device.
        pub worker: u16,
        /// The start of the node.
        pub incarnation: u64,
    }
}

record! {
    /// One shard.
    #[derive(Copy)]
    pub struct ShardRecord {
        /// What it is doing.
        pub state: ShardState,
        /// The owner, unless pending.
        pub owner: Option<Residence>,
        /// The number of this residence, or of the last one; 0: never resident.
        pub epoch: u64,
        /// The record at which this residence, or the lack of it, began.
        pub since_index: u64,
        /// Live migrations since it last started empty.
        #[serde(default)]
        pub moves: u32,
    }
}

impl ShardRecord {
    /// A shard that was never resident.
    pub(crate) const fn new(index: u64) -> Self {
        Self { state: ShardState::Pending, owner: None, epoch: Epoch::NONE.0, since_index: index, moves: 0 }
    }
}

impl ClusterState {
    /// Gives a pending shard its next residence: the one place where an epoch is raised.
    pub(crate) fn settle(&mut self, index: u64, shard: ShardId, owner: Residence) {
        let Some(record) = self.shards.get_mut(&shard.pack()) else {
            panic!("C2: shard {shard} is settled and does not exist");
        };
        assert!(record.state == ShardState::Pending && record.owner.is_none(), "C2: shard {shard} has an owner");
        *record = ShardRecord {
            state: ShardState::Resident,
            owner: Some(owner),
            epoch: if is_on(Mutant::EpochNotRaised) && record.epoch > 0 {
                record.epoch
            } else {
                Epoch(record.epoch).next().0
            },
            since_index: index,
            moves: 0,
        };
        self.note(index, Part::Shard(shard.pack()));
    }

    /// Commits a migration (C8): the target owns the shard, with its state, from the next epoch on.
    pub(crate) fn hand_over(&mut self, index: u64, plan: &Move) {
        assert!(self.is_at_source(plan), "C8: shard {} left its source before the commit", plan.shard_id());
        let moves = self.shards[&plan.shard].moves.saturating_add(1);
        self.vacate(index, plan.shard_id());
        self.settle(index, plan.shard_id(), plan.target);
        self.shards.entry(plan.shard).and_modify(|record| record.moves = moves);
    }

    /// How many resident shards have lost their state with their node or device.
    #[must_use]
    pub const fn shards_lost(&self) -> u64 {
        self.shards_lost
    }

    /// Asks the owner of a resident shard to flush and release it.
    pub(crate) fn release(&mut self, index: u64, shard: ShardId) {
        if let Some(record) = self.shards.get_mut(&shard.pack())
            && record.state == ShardState::Resident
        {
            record.state = ShardState::Releasing;
            self.note(index, Part::Shard(shard.pack()));
        }
    }

    /// Takes the owner away from a shard; removes the shard if its set is being deleted, and the set with its last shard.
    pub(crate) fn vacate(&mut self, index: u64, shard: ShardId) {
        self.remember_owner(shard);
        if self.sets.get(&shard.set.0).is_some_and(|set| set.state == SetState::Active) {
            if let Some(record) = self.shards.get_mut(&shard.pack()) {
                *record =
                    ShardRecord { state: ShardState::Pending, owner: None, since_index: index, moves: 0, ..*record };
            }
            self.note(index, Part::Shard(shard.pack()));
            return;
        }
        self.remove_shard(index, shard);
        if self.shards_of(shard.set).next().is_none() {
            self.sets.remove(&shard.set.0);
            self.note(index, Part::Set(shard.set.0));
        }
    }

    /// Removes a shard of a set that is being deleted.
    pub(crate) fn remove_shard(&mut self, index: u64, shard: ShardId) {
        self.shards.remove(&shard.pack());
        self.note(index, Part::Shard(shard.pack()));
    }

    /// Vacates everything that a gone incarnation, or a lost device, owned.
    pub(crate) fn orphan_shards(&mut self, index: u64, gone: impl Fn(&Residence) -> bool) {
        let mut orphans: Vec<ShardId> = self
            .shards
            .iter()
            .filter(|(_, record)| record.owner.as_ref().is_some_and(&gone))
            .map(|(&packed, _)| ShardId::unpack(packed))
            .collect();
        if is_on(Mutant::OrphanLeftBehind) && orphans.len() > 1 {
            orphans.pop();
        }
        for shard in orphans {
            let ShardRecord { state, owner, .. } = self.shards[&shard.pack()];
            let recovers = owner.is_some_and(|owner| self.recover_shard(index, shard, owner));
            self.shards_lost += u64::from(self.rules() >= Rules::V2 && state == ShardState::Resident && !recovers);
            self.vacate(index, shard);
        }
    }

    /// The owner's word that shards are flushed. What does not match (reported twice, or late) is passed over: the shard
    /// has moved on.
    pub(crate) fn shards_released(
        &mut self,
        index: u64,
        incarnation: u64,
        shards: &[Released],
    ) -> Result<Outcome, Refusal> {
        if shards.len() > RELEASED_MAX {
            let message = format!("{} released shards in one report, at most {RELEASED_MAX}", shards.len());
            return Err(Refusal::new(RefusalCode::LimitExceeded, message));
        }
        for released in shards {
            let shard = ShardId::new(SetId(released.set), ShardIndex(released.index));
            let matches = self.shards.get(&shard.pack()).is_some_and(|record| {
                record.state == ShardState::Releasing
                    && record.epoch == released.epoch
                    && record.owner.is_some_and(|owner| owner.incarnation == incarnation)
                    || is_on(Mutant::ReleaseOfAnotherEpoch) && record.owner.is_some()
            });
            if matches {
                self.vacate(index, shard);
            }
        }
        self.place_pending(index);
        Ok(Outcome::Done)
    }

    /// The shards of a set, by index.
    pub fn shards_of(&self, set: SetId) -> impl Iterator<Item = (ShardId, &ShardRecord)> {
        let first = ShardId::new(set, ShardIndex(0)).pack();
        let last = ShardId::new(set, ShardIndex(u16::MAX)).pack();
        self.shards.range(first..=last).map(|(&packed, record)| (ShardId::unpack(packed), record))
    }

    /// All shards, by set and index.
    pub fn shards(&self) -> impl Iterator<Item = (ShardId, &ShardRecord)> {
        self.shards.iter().map(|(&packed, record)| (ShardId::unpack(packed), record))
    }

    /// One shard.
    #[must_use]
    pub fn shard(&self, shard: ShardId) -> Option<&ShardRecord> {
        self.shards.get(&shard.pack())
    }
}
