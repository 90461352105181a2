//! Residences of shards (C2). The only file that raises an epoch, in `Shards::settle`.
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

use super::{Context, Event, MemberState, Move, Placement};
use crate::changes::{Changes, Part};
use crate::outcome::Outcome;
use crate::rules::Rules;
use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_abi::{Epoch, SetId, ShardId, ShardIndex};
use ringfleet_control::limits::RELEASED_MAX;
use ringfleet_control::{Refusal, RefusalCode, Released, SetState, ShardState};
use std::collections::BTreeMap;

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
    const fn new(index: u64) -> Self {
        Self { state: ShardState::Pending, owner: None, epoch: Epoch::NONE.0, since_index: index, moves: 0 }
    }
}

/// The shards of all sets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Shards {
    /// By packed id.
    pub(super) by_id: BTreeMap<u32, ShardRecord>,
    /// Resident shards whose state went with their node or device.
    pub(super) lost: u64,
}

impl Shards {
    /// By set and index.
    pub(crate) fn all(&self) -> impl Iterator<Item = (ShardId, &ShardRecord)> {
        self.by_id.iter().map(|(&packed, record)| (ShardId::unpack(packed), record))
    }

    /// Those of a set, by index.
    pub(crate) fn of(&self, set: SetId) -> impl Iterator<Item = (ShardId, &ShardRecord)> {
        let first = ShardId::new(set, ShardIndex(0)).pack();
        let last = ShardId::new(set, ShardIndex(u16::MAX)).pack();
        self.by_id.range(first..=last).map(|(&packed, record)| (ShardId::unpack(packed), record))
    }

    pub(crate) fn get(&self, shard: ShardId) -> Option<&ShardRecord> {
        self.by_id.get(&shard.pack())
    }

    pub(crate) const fn lost(&self) -> u64 {
        self.lost
    }

    /// Shards that stay with their owner, as far as is planned.
    pub(crate) fn resident(&self, set: SetId) -> impl Iterator<Item = (ShardId, Residence)> {
        self.of(set)
            .filter(|(_, record)| record.state == ShardState::Resident)
            .filter_map(|(shard, record)| record.owner.map(|owner| (shard, owner)))
    }

    /// Whether a shard of the set has an owner, or has lost one since this incarnation joined.
    pub(super) fn has_run(&self, set: SetId, incarnation: u64) -> bool {
        self.of(set).any(|(_, shard)| shard.owner.is_some() || (shard.epoch > 0 && shard.since_index > incarnation))
    }

    /// Whether the shard still has the residence for which the move was planned.
    pub(super) fn is_at_source(&self, plan: &Move) -> bool {
        self.by_id
            .get(&plan.shard)
            .is_some_and(|shard| shard.state == ShardState::Resident && shard.epoch == plan.epoch)
    }

    pub(super) fn source_of(&self, plan: &Move) -> Residence {
        let Some(owner) = self.by_id.get(&plan.shard).and_then(|shard| shard.owner) else {
            panic!("C8: a move of {}, which has no owner", plan.shard_id());
        };
        owner
    }

    pub(super) fn add(&mut self, index: u64, shard: ShardId, changes: &mut Changes) {
        self.by_id.insert(shard.pack(), ShardRecord::new(index));
        changes.note(index, Part::Shard(shard.pack()));
    }

    /// Gives a pending shard its next residence: the one place where an epoch is raised.
    pub(super) fn settle(&mut self, index: u64, shard: ShardId, owner: Residence, changes: &mut Changes) {
        let Some(record) = self.by_id.get_mut(&shard.pack()) else {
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
        changes.note(index, Part::Shard(shard.pack()));
    }

    /// Asks the owner of a resident shard to flush and release it.
    pub(super) fn release(&mut self, index: u64, shard: ShardId, changes: &mut Changes) {
        if let Some(record) = self.by_id.get_mut(&shard.pack())
            && record.state == ShardState::Resident
        {
            record.state = ShardState::Releasing;
            changes.note(index, Part::Shard(shard.pack()));
        }
    }

    /// Takes the owner away from a shard.
    fn make_pending(&mut self, index: u64, shard: ShardId, changes: &mut Changes) {
        if let Some(record) = self.by_id.get_mut(&shard.pack()) {
            *record = ShardRecord { epoch: record.epoch, ..ShardRecord::new(index) };
        }
        changes.note(index, Part::Shard(shard.pack()));
    }

    /// Removes a shard of a set that is being deleted.
    pub(super) fn remove(&mut self, index: u64, shard: ShardId, changes: &mut Changes) {
        self.by_id.remove(&shard.pack());
        changes.note(index, Part::Shard(shard.pack()));
    }
}

impl Placement {
    /// Asks the owner of a resident shard to release it, for a group that is rolled back.
    pub(crate) fn release_shard(&mut self, index: u64, shard: ShardId, changes: &mut Changes) {
        self.shards.release(index, shard, changes);
    }

    /// Gives a shard its next epoch on the same worker, for a group that is rolled back.
    pub(crate) fn renew_shard(&mut self, index: u64, shard: ShardId, owner: Residence, changes: &mut Changes) {
        self.shards.make_pending(index, shard, changes);
        self.shards.settle(index, shard, owner, changes);
    }

    /// Commits a migration (C8): the target owns the shard, with its state, from the next epoch on.
    pub(super) fn hand_over(&mut self, plan: &Move, cx: &mut Context<'_>) {
        assert!(self.shards.is_at_source(plan), "C8: shard {} left its source before the commit", plan.shard_id());
        let moves = self.shards.by_id[&plan.shard].moves.saturating_add(1);
        self.vacate(plan.shard_id(), cx);
        self.shards.settle(cx.index, plan.shard_id(), plan.target, cx.changes);
        self.shards.by_id.entry(plan.shard).and_modify(|record| record.moves = moves);
    }

    /// Takes the owner away from a shard; removes the shard if its set is being deleted, and the set with its last shard.
    pub(super) fn vacate(&mut self, shard: ShardId, cx: &mut Context<'_>) {
        let set = self.sets.get(shard.set.0);
        if let (Some(set), Some(owner)) = (set, self.shards.get(shard).and_then(|record| record.owner)) {
            cx.tell_group(set, Event::Vacated { shard, incarnation: owner.incarnation });
        }
        if set.is_some_and(|set| set.state == SetState::Active) {
            return self.shards.make_pending(cx.index, shard, cx.changes);
        }
        self.shards.remove(cx.index, shard, cx.changes);
        if self.shards.of(shard.set).next().is_none() {
            self.sets.emptied(shard.set.0);
            cx.note(Part::Set(shard.set.0));
        }
    }

    /// Vacates everything that a gone incarnation, or a lost device, owned.
    pub(super) fn orphan_shards(&mut self, gone: impl Fn(&Residence) -> bool, cx: &mut Context<'_>) {
        let mut orphans: Vec<ShardId> = self
            .shards
            .all()
            .filter(|(_, record)| record.owner.as_ref().is_some_and(&gone))
            .map(|(shard, _)| shard)
            .collect();
        if is_on(Mutant::OrphanLeftBehind) && orphans.len() > 1 {
            orphans.pop();
        }
        for shard in orphans {
            let ShardRecord { state, owner, .. } = self.shards.by_id[&shard.pack()];
            let recovers = owner.is_some_and(|owner| {
                let (set, member) = (&self.sets[shard.set.0], &self.members[owner.node]);
                let cause = match member.state {
                    MemberState::Alive => format!("device {}/{} was lost", member.name, owner.device),
                    MemberState::Lost => format!("node {} was lost", member.name),
                    MemberState::Left => format!("node {} stopped", member.name),
                };
                cx.tell_group(set, Event::ShardLost { cause })
            });
            self.shards.lost += u64::from(cx.rules >= Rules::V2 && state == ShardState::Resident && !recovers);
            self.vacate(shard, cx);
        }
    }

    /// The owner's word that shards are flushed. What does not match (reported twice, or late) is passed over: the shard
    /// has moved on.
    pub(crate) fn shards_released(
        &mut self,
        incarnation: u64,
        shards: &[Released],
        cx: &mut Context<'_>,
    ) -> Result<Outcome, Refusal> {
        if shards.len() > RELEASED_MAX {
            let message = format!("{} released shards in one report, at most {RELEASED_MAX}", shards.len());
            return Err(Refusal::new(RefusalCode::LimitExceeded, message));
        }
        for released in shards {
            let shard = ShardId::new(SetId(released.set), ShardIndex(released.index));
            let matches = self.shards.by_id.get(&shard.pack()).is_some_and(|record| {
                record.state == ShardState::Releasing
                    && record.epoch == released.epoch
                    && record.owner.is_some_and(|owner| owner.incarnation == incarnation)
                    || is_on(Mutant::ReleaseOfAnotherEpoch) && record.owner.is_some()
            });
            if matches {
                self.vacate(shard, cx);
            }
        }
        self.place_pending(cx);
        Ok(Outcome::Done)
    }
}
