//! Keeps what a type's versions and sets have been through, and which version a rollback returns to.

use super::{Packages, Uploaded, Version, sets_of};
use crate::groups::Groups;
use crate::placement::{Placement, SetRecord};
use crate::rules::Rules;
use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_control::history::{Applied, ConversionReport, History, KeptVersion, SetHistory, TypeHistory};
use ringfleet_control::packages::{StoredPackage, VERSIONS_KEPT};
use ringfleet_control::{Refusal, RefusalCode};
use std::collections::{BTreeMap, BTreeSet};

/// The most bytes of a type's packages that are kept only to convert old checkpoints.
const OLDER_BYTES_MAX: usize = 1 << 20;

record! {
    /// The past of one type. It is empty before rules 5.
    #[derive(Default)]
    pub(super) struct Past {
        /// By version.
        histories: BTreeMap<u32, History>,
        /// The sets that have been through other upgrades than the current version expects.
        sets: BTreeMap<u16, Vec<Applied>>,
        /// The sets whose checkpoint cannot be converted, each with that recovery.
        stuck: BTreeMap<u16, u64>,
        /// The versions that have run and were not rolled back, ending with the current one.
        trail: Vec<u32>,
        /// Versions that are no longer retained, and that a step of a retained one leads to. Oldest first.
        older: Vec<Version>,
    }
}

impl Past {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Whether every node follows histories. Nodes announce that only under rules 5.
pub(super) fn are_followed(placement: &Placement) -> bool {
    let mut alive = placement.members().alive().peekable();
    alive.peek().is_some() && alive.all(|member| member.implements(Rules::V5))
}

impl Uploaded {
    fn number(&self) -> u32 {
        self.current.as_ref().map_or(0, |it| it.version.info.version)
    }

    /// Without a record, only the last put is known to have followed a certain version.
    fn trail(&self) -> Vec<u32> {
        let current = self.number();
        if self.past.trail.last() == Some(&current) {
            return self.past.trail.clone();
        }
        let earlier = || self.versions.iter().map(|it| &it.info).filter(|it| it.version < current);
        let from = self.current.as_ref().and_then(|it| it.succession.as_ref()).map(|it| &it.from);
        let last = earlier().rfind(|it| Some(&it.digest) == from).map_or(current, |it| it.version);
        earlier().map(|it| it.version).filter(|it| *it <= last).chain(Some(current).filter(|it| *it > 0)).collect()
    }

    /// The version that ran before the current one, and was not rolled back.
    pub(super) fn previous(&self) -> Option<u32> {
        if is_on(Mutant::RollbackToRejected) {
            return self.versions.iter().map(|it| it.info.version).rfind(|it| *it < self.number());
        }
        self.trail().into_iter().nth_back(1)
    }

    /// Takes in what the staged version brings. It is about to become current.
    pub(super) fn extend_past(&mut self) {
        let (current, mut trail) = (self.number(), self.trail());
        let Some(staged) = &mut self.staged else { return };
        let next = staged.version.info.version;
        match trail.iter().position(|it| *it == next) {
            Some(at) => trail.truncate(at),
            None => trail.retain(|it| *it != current || next > current),
        }
        trail.push(next);
        trail.drain(..trail.len().saturating_sub(VERSIONS_KEPT + 1));
        self.past.trail = trail;
        if let Some(histories) = staged.description.as_mut().and_then(|it| it.histories.take()) {
            self.past.histories.extend(histories.versions);
            self.past.sets = histories.sets.into_iter().collect();
        }
    }

    /// Of the versions that are no longer retained, keeps the newest of those that conversions lead through.
    pub(super) fn retire(&mut self, expired: Vec<Version>) {
        let Past { histories, older, .. } = &mut self.past;
        let retained = self.versions.iter().filter_map(|it| histories.get(&it.info.version));
        let needed = BTreeSet::from_iter(retained.flat_map(|it| &it.steps).map(|step| step.digest.clone()));
        older.extend(expired);
        older.retain(|it| needed.contains(&it.info.digest));
        while older.iter().map(|it| it.package.0.len()).sum::<usize>() > OLDER_BYTES_MAX {
            older.remove(0);
        }
        histories.retain(|number, _| older.iter().chain(&self.versions).any(|it| it.info.version == *number));
    }

    pub(super) fn forget_deleted_sets(&mut self, name: &str, placement: &Placement) {
        let exists = |set: &u16| sets_of(placement, name).any(|it| it.set == *set);
        self.past.sets.retain(|set, _| exists(set));
        self.past.stuck.retain(|set, _| exists(set));
    }

    /// The sets whose group's recovery waits, because a checkpoint of this type cannot be converted. They have no state to convert.
    pub(super) fn stuck_sets(&self, name: &str, placement: &Placement, groups: &Groups) -> Vec<u16> {
        let has_failed = |set: &&SetRecord| {
            self.past.stuck.get(&set.set).is_some_and(|recovery| groups.recovery_of(set) == Some(*recovery))
        };
        let stuck = BTreeSet::from_iter(sets_of(placement, name).filter(has_failed).filter_map(SetRecord::group));
        sets_of(placement, name)
            .filter(|set| set.group().is_some_and(|it| stuck.contains(it)))
            .map(|it| it.set)
            .collect()
    }

    /// Whether the switch in progress leaves this set to its recovery.
    pub(super) fn passes_over(&self, set: &SetRecord) -> bool {
        self.target().and_then(|it| it.succession.as_ref()).is_some_and(|it| it.stuck.contains(&set.set))
    }

    /// Gives a checkpoint of these sets their histories.
    pub(super) fn add_past(&self, stored: &mut StoredPackage, sets: &[u16]) {
        stored.history = self.past.histories.get(&self.number()).cloned();
        stored.sets = sets.iter().filter_map(|set| Some((*set, self.past.sets.get(set)?.clone()))).collect();
    }

    fn expected(&self) -> &[Applied] {
        self.past.histories.get(&self.number()).map_or(&[], |it| &it.upgrades)
    }

    /// The upgrades that a set has been through.
    pub(super) fn upgrades_of(&self, set: u16) -> &[Applied] {
        self.past.sets.get(&set).map_or(self.expected(), Vec::as_slice)
    }

    fn is_news(&self, name: &str, report: &ConversionReport, placement: &Placement, groups: &Groups) -> bool {
        let is_of_now = self.current.as_ref().is_some_and(|it| it.ticket == report.ticket)
            && sets_of(placement, name)
                .any(|it| it.set == report.set && groups.recovery_of(it) == Some(report.recovery));
        is_of_now
            && match &report.upgrades {
                Some(upgrades) => self.upgrades_of(report.set) != upgrades,
                None => self.past.stuck.get(&report.set) != Some(&report.recovery),
            }
    }
}

impl Packages {
    /// `None` while a node does not follow histories, except during a switch: newer nodes check with it what older ones would do.
    pub(crate) fn history(&self, name: &str, placement: &Placement, groups: &Groups) -> Option<TypeHistory> {
        let ty = self.by_name.get(name).filter(|ty| are_followed(placement) || ty.staged.is_some())?;
        let kept = |it: &Version| KeptVersion {
            info: it.info.clone(),
            package: it.package.clone(),
            history: ty.past.histories.get(&it.info.version).cloned(),
        };
        let stuck = ty.stuck_sets(name, placement, groups);
        let of_set = |it: &SetRecord| SetHistory {
            set: it.set,
            name: it.name().to_owned(),
            upgrades: ty.past.sets.get(&it.set).cloned(),
            is_stuck: stuck.contains(&it.set) || ty.staged.is_some() && ty.passes_over(it),
        };
        Some(TypeHistory {
            current: ty.number(),
            versions: ty.past.older.iter().chain(&ty.versions).map(kept).collect(),
            sets: sets_of(placement, name).map(of_set).collect(),
            staged: ty.staged.as_ref().zip(ty.switch.as_ref()).map(|(it, switch)| (it.ticket, switch.options.clone())),
        })
    }

    /// Whether a report would change the state.
    pub(crate) fn is_conversion_news(&self, report: &ConversionReport, placement: &Placement, groups: &Groups) -> bool {
        self.by_name.iter().any(|(name, ty)| ty.is_news(name, report, placement, groups))
    }

    pub(crate) fn converted(&mut self, report: &ConversionReport, placement: &Placement, groups: &Groups) {
        for (name, ty) in self.by_name.iter_mut().filter(|(name, ty)| ty.is_news(name, report, placement, groups)) {
            match &report.upgrades {
                Some(upgrades) if upgrades == ty.expected() => drop(ty.past.sets.remove(&report.set)),
                Some(upgrades) => drop(ty.past.sets.insert(report.set, upgrades.clone())),
                None => drop(ty.past.stuck.insert(report.set, report.recovery)),
            }
            // Nodes have planned the switch from what was known of the set before.
            let set = sets_of(placement, name).find(|it| it.set == report.set && !ty.passes_over(it));
            if let Some(set) = set.filter(|_| ty.staged.is_some()) {
                ty.refuse(format!("set `{}` was read from a checkpoint meanwhile; put it again", set.name()));
            }
        }
    }

    /// Refuses a node that would run an `Upgrade` twice or not at all.
    pub(crate) fn check_follows_histories(&self, node: &str, rules: u16) -> Result<(), Refusal> {
        let needs_them = |ty: &Uploaded| {
            ty.staged.as_ref().is_some_and(|it| it.has_history)
                || !ty.past.sets.is_empty()
                || ty.past.histories.values().any(|it| !it.upgrades.is_empty())
        };
        match self.by_name.iter().find(|(_, ty)| rules < Rules::V5 as u16 && needs_them(ty)) {
            Some((name, _)) => Err(Refusal::new(
                RefusalCode::UpgradeRequired,
                format!(
                    "the states of actor type `{name}` have a history, which node {node} cannot follow; upgrade it"
                ),
            )),
            None => Ok(()),
        }
    }
}
