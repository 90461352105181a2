//! Why a device may not take shards of a set, and what an operator can do about it.

use super::{Member, Members, Planning, Residence, SetRecord, TargetFailure};
use crate::rules::Rules;
use ringfleet_abi::SetId;
use ringfleet_abi::control::{GPU_SETS_MAX, GPU_WORKER_SHARDS_MAX};
use ringfleet_control::{CordonMode, DeviceChoice, DeviceKind, RefusalCode, ShardState};

/// Failed migrations in a row after which a device is excluded for a set, until the leader allows a retry.
const FAILURES_MAX: u32 = 3;
/// The reason that is stored when a device declines a shard that was placed on it. Any other reason is that of a failed move.
pub(super) const DECLINED: &str = "it is out of memory or cannot run the actor type";

/// What keeps a shard from a device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle<'a> {
    Down,
    NotListed,
    Reserved,
    WrongKind,
    Stopping,
    Cordoned(CordonMode),
    OtherCode,
    OtherStore,
    /// It cannot read segments of this format.
    OldJournal(u32),
    NoKeyTexts,
    NoTable {
        name: &'a str,
        failure: Option<&'a str>,
    },
    OtherLoads {
        node: &'a str,
    },
    /// The node has not loaded the set's uploaded type.
    NoPackage {
        failure: Option<&'a str>,
    },
    TooManySets,
    Quarantined,
    Held {
        losses: u32,
    },
    Failed(&'a str),
    CannotMigrate,
    NoMemory {
        needed: u64,
        free: u64,
    },
    WorkersFull,
}

impl Obstacle<'_> {
    /// Whether shards that are there must leave.
    pub(crate) const fn evicts(self) -> bool {
        matches!(
            self,
            Self::NotListed | Self::Reserved | Self::WrongKind | Self::Stopping | Self::Cordoned(CordonMode::Drain)
        )
    }

    /// Whether a migration on its way there is aborted. Another shard's failure is no reason to, nor is a hold.
    pub(crate) const fn aborts(self) -> bool {
        !matches!(self, Self::Failed(_) | Self::Held { .. })
    }

    pub(crate) const fn code(self) -> RefusalCode {
        match self {
            Self::Down
            | Self::Stopping
            | Self::Cordoned(_)
            | Self::Quarantined
            | Self::Held { .. }
            | Self::NoTable { .. }
            | Self::OtherLoads { .. }
            | Self::NoPackage { .. }
            | Self::Failed(_) => RefusalCode::TargetClosed,
            Self::NotListed
            | Self::Reserved
            | Self::WrongKind
            | Self::OtherCode
            | Self::OtherStore
            | Self::OldJournal(_)
            | Self::NoKeyTexts
            | Self::CannotMigrate => RefusalCode::TargetIncompatible,
            Self::TooManySets | Self::NoMemory { .. } | Self::WorkersFull => RefusalCode::TargetFull,
        }
    }

    /// The reason, with its remedy in parentheses.
    pub(crate) fn explain(self, member: &Member, device: u16) -> String {
        let node = &member.name;
        match self {
            Self::Down => format!("{node}/{device} is down (see the node's log)"),
            Self::NotListed => format!("{node} is not in the set's placement.nodes (add it to the manifest)"),
            Self::Reserved => {
                format!("{node} is not among the nodes of the set's tenant (see `ringfleet tenant list`)")
            }
            Self::WrongKind => format!("{node}/{device} is the wrong kind of device (change placement.device)"),
            Self::Stopping => format!("{node} is stopping (wait until it has restarted)"),
            Self::Cordoned(_) => {
                let whole = member.placement.cordons.iter().any(|cordon| cordon.device.is_none());
                let name = if whole { node.clone() } else { format!("{node}/{device}") };
                format!("{name} is cordoned (run `ringfleet uncordon {name}`)")
            }
            Self::OtherCode => {
                format!("{node} has no compatible build of the actor type (`ringfleet describe set` says why)")
            }
            Self::OtherStore => match member.store() {
                Some(store) => {
                    format!("{node} uses another store, at {} (start it with the group's --store)", store.location)
                }
                None => format!("{node} has no store or cannot reach it (see the node's log)"),
            },
            Self::OldJournal(format) => {
                format!("{node} cannot read the group's journal of format {format} (upgrade it)")
            }
            Self::NoKeyTexts => format!("{node} cannot keep the texts of keys (upgrade it)"),
            Self::NoTable { name, failure: Some(reason) } => format!("{node} cannot load table {name}: {reason}"),
            Self::NoTable { name, failure: None } => format!("{node} is loading table {name} (wait)"),
            Self::OtherLoads { node } => format!("{node} is loading the set's tables (wait)"),
            Self::NoPackage { failure: Some(reason) } => format!("{node} cannot load the set's type: {reason}"),
            Self::NoPackage { failure: None } => format!("{node} is loading the set's type (wait)"),
            Self::TooManySets => {
                format!("the GPUs of {node} hold only the {GPU_SETS_MAX} oldest sets (upgrade it and the coordinators)")
            }
            Self::Quarantined => format!("{node} is quarantined (correct its clock)"),
            Self::Held { losses } => {
                format!(
                    "{node} was lost {losses} times in a row and must prove stable (`ringfleet uncordon {node}` skips that)"
                )
            }
            Self::Failed(reason) => {
                format!("{node}/{device} failed to take a shard: {reason} (`ringfleet uncordon {node}` retries now)")
            }
            Self::CannotMigrate => format!("{node} does not support live migration (upgrade it)"),
            Self::NoMemory { needed, free } => format!(
                "{node}/{device} has {} KiB free and a shard needs {} KiB (move shards off it, or give it more memory)",
                free >> 10,
                needed.div_ceil(1 << 10)
            ),
            Self::WorkersFull => format!(
                "a worker of {node}/{device} holds at most {GPU_WORKER_SHARDS_MAX} shards of {GPU_SETS_MAX} sets (move shards off it)"
            ),
        }
    }
}

/// Whether the node's build can run the set's actors.
fn carries_type(set: &SetRecord, member: &Member) -> bool {
    let report = member.actor_type(&set.definition.actor_type);
    report.is_some_and(|report| set.accepts(report))
}

impl<'a> Planning<'a> {
    /// What keeps new shards of the set from a device, room aside. Obstacles that evict are found first.
    pub(super) fn obstacle(&self, set: &SetRecord, member: &'a Member, device: u16) -> Option<Obstacle<'a>> {
        let Some(report) = member.devices.get(usize::from(device)).filter(|_| member.is_up(device)) else {
            return Some(Obstacle::Down);
        };
        let cordons = member.placement.cordons.iter().filter(|cordon| cordon.device.is_none_or(|only| only == device));
        let knows_all_sets = report.kind == DeviceKind::Cpu || member.placement.profile.large_clusters;
        let group = || self.constraints.group(set);
        Some(if !set.allows(member) {
            Obstacle::NotListed
        } else if self.constraints.is_reserved(set, member) {
            Obstacle::Reserved
        } else if let (DeviceChoice::Gpu, DeviceKind::Cpu) | (DeviceChoice::Cpu, DeviceKind::Gpu) =
            (set.definition.device, report.kind)
        {
            Obstacle::WrongKind
        } else if member.placement.stopping {
            Obstacle::Stopping
        } else if let Some(mode) = cordons.map(|cordon| cordon.mode).max() {
            Obstacle::Cordoned(mode)
        } else if !carries_type(set, member) {
            Obstacle::OtherCode
        } else if group().is_some_and(|group| !member.has_store(group.store)) {
            Obstacle::OtherStore
        } else if set.has_key_texts() && !member.keeps_key_texts() {
            Obstacle::NoKeyTexts
        } else if !member.placement.packed_journal && group().is_some_and(|it| it.packed_journal) {
            Obstacle::OldJournal(2)
        } else if !member.implements(Rules::V5) && group().is_some_and(|it| it.long_runs) {
            Obstacle::OldJournal(3)
        } else if !knows_all_sets && self.sets.by_id.range(..set.set).nth(GPU_SETS_MAX as usize - 1).is_some() {
            Obstacle::TooManySets
        } else if member.quarantine_ms.is_some() {
            Obstacle::Quarantined
        } else if let Some(obstacle) = self.placement.type_obstacle(set, member) {
            obstacle
        } else if let Some(obstacle) = self.constraints.tables.obstacle(set, member, self.placement) {
            obstacle
        } else {
            let failure =
                member.placement.failures.iter().find(|failure| (failure.device, failure.set) == (device, set.set));
            match failure.filter(|failure| failure.count >= FAILURES_MAX) {
                Some(failure) => Obstacle::Failed(&failure.reason),
                None => self.hold(set, member)?,
            }
        })
    }

    /// The log indices of the failed moves that exclude a device for a set that has shards without an owner.
    ///
    /// A declined shard does not count. Other nodes need time to join before its node is asked again, as the last resort.
    pub(super) fn failures_that_block_pending_shards(&self) -> impl Iterator<Item = u64> {
        let has_pending = |set| self.shards.of(SetId(set)).any(|(_, shard)| shard.state == ShardState::Pending);
        let failures = self.members.alive().flat_map(|member| &member.placement.failures);
        let excluding = failures.filter(|it| it.count >= FAILURES_MAX && it.reason != DECLINED);
        excluding.filter(move |it| has_pending(it.set)).map(|it| it.index)
    }

    /// Whether shards of the set must leave this worker.
    pub(super) fn evicts(&self, set: &SetRecord, worker: Residence) -> bool {
        self.obstacle(set, &self.members[worker.node], worker.device).is_some_and(Obstacle::evicts)
    }
}

impl Members {
    pub(super) fn can_migrate(&self, worker: Residence) -> bool {
        self[worker.node].placement.profile.can_migrate
    }

    /// Counts a failure of `target` to take a shard. With `exclude`, one is enough to look elsewhere.
    pub(super) fn note_failure(&mut self, index: u64, target: Residence, set: SetId, reason: &str, exclude: bool) {
        let before = self.forget_failures(target, set);
        let count = if exclude { FAILURES_MAX } else { before + 1 };
        if let Some(member) = self.by_id.get_mut(&target.node) {
            let failure = TargetFailure { device: target.device, set: set.0, count, index, reason: reason.to_owned() };
            member.placement.failures.push(failure);
        }
    }

    /// Resets the count of failures, and returns it.
    pub(super) fn forget_failures(&mut self, target: Residence, set: SetId) -> u32 {
        let Some(member) = self.by_id.get_mut(&target.node) else { return 0 };
        let failures = &mut member.placement.failures;
        let found = failures.iter().position(|failure| (failure.device, failure.set) == (target.device, set.0));
        found.map_or(0, |at| failures.remove(at).count)
    }
}
