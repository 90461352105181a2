//! What operators, nodes and checkpoints are told about uploaded types.

use super::history::are_followed;
use super::{Held, Packages, Uploaded, sets_of};
use crate::groups::Groups;
use crate::placement::Placement;
use crate::rules::Rules;
use ringfleet_control::packages::{
    HeldPackage, PackageBytes, PackageViews, StoredPackage, TypePhase, TypeSwitch, UploadedType,
};
use ringfleet_control::{Refusal, RefusalCode};

impl Packages {
    /// Whether a tenant may see and use the type with this name, which may be a linked one.
    pub(crate) fn is_for(&self, name: &str, tenant: &str) -> bool {
        self.known(name).ok().and_then(|ty| ty.tenant.as_deref()).is_none_or(|only| only == tenant)
    }

    /// A type without a version is listed only if it is asked for.
    pub(crate) fn infos(&self, only: Option<&str>, placement: &Placement, groups: &Groups) -> Vec<UploadedType> {
        let is_listed =
            |(name, ty): &(&String, &Uploaded)| only.map_or(ty.held().next().is_some(), |only| only == *name);
        self.by_name.iter().filter(is_listed).map(|(name, ty)| ty.info(name, placement, groups)).collect()
    }

    pub(super) fn to_hold(&self, rules: Rules) -> Vec<HeldPackage> {
        let of_type = |(name, ty): (&String, &Uploaded)| {
            let converts_since = ty.switch.as_ref().filter(|it| it.phase == TypePhase::Converting).map(|it| it.since);
            let view = |held: &Held, is_current: bool| HeldPackage {
                ticket: held.ticket,
                name: name.clone(),
                version: held.version.info.version,
                digest: held.version.info.digest.clone(),
                succession: held.succession.clone(),
                inheritance: held.inheritance.clone(),
                is_current,
                converts_since: converts_since.filter(|_| !is_current),
                has_history: if is_current { rules >= Rules::V5 } else { held.has_history },
            };
            [ty.current.as_ref().map(|it| view(it, true)), ty.staged.as_ref().map(|it| view(it, false))]
        };
        self.by_name.iter().flat_map(of_type).flatten().collect()
    }

    /// `None` unless they are newer than the version at hand.
    pub(crate) fn views(&self, have: u64) -> Option<PackageViews> {
        (self.told.0 > have).then(|| PackageViews { version: self.told.0, held: self.told.1.clone() })
    }

    /// The package of a version that nodes hold.
    pub(crate) fn with_digest(&self, digest: &str) -> Option<PackageBytes> {
        let mut versions = self.by_name.values().flat_map(|ty| ty.held().map(|it| &it.version).chain(&ty.versions));
        versions.find(|it| it.info.digest == digest).map(|it| it.package.clone())
    }

    pub(crate) fn retained(&self, name: &str, version: u32) -> Result<PackageBytes, Refusal> {
        let found = self.known(name)?.versions.iter().find(|it| it.info.version == version);
        let unknown = || Refusal::new(RefusalCode::BadRequest, format!("actor type `{name}` has no version {version}"));
        found.map(|it| it.package.clone()).ok_or_else(unknown)
    }

    /// The current versions of the types of these sets: what their checkpoint holds.
    pub(crate) fn used_by(&self, sets: &[u16], placement: &Placement) -> Vec<StoredPackage> {
        let used = self.by_name.iter().filter(|(name, _)| sets_of(placement, name).any(|set| sets.contains(&set.set)));
        let stored = used.filter_map(|(name, ty)| {
            let current = ty.current.as_ref()?.version.clone();
            let mut stored = StoredPackage {
                name: name.clone(),
                tenant: ty.tenant.clone(),
                version: current.info,
                package: current.package,
                history: None,
                sets: Vec::new(),
            };
            ty.add_past(&mut stored, sets);
            Some(stored)
        });
        stored.collect()
    }
}

impl Uploaded {
    fn info(&self, name: &str, placement: &Placement, groups: &Groups) -> UploadedType {
        let mut info = UploadedType::default();
        (info.name, info.tenant) = (name.to_owned(), self.tenant.clone());
        (info.finished, info.refused) = (self.finished, self.refused.clone());
        info.has_history = are_followed(placement);
        info.previous = self.previous().filter(|_| info.has_history);
        info.versions = self.versions.iter().map(|it| it.info.clone()).collect();
        info.sets = sets_of(placement, name).map(|set| set.name().to_owned()).collect();
        let upgrades = sets_of(placement, name).map(|set| (set.name().to_owned(), self.upgrades_of(set.set).to_vec()));
        info.upgrades = upgrades.filter(|(_, upgrades)| !upgrades.is_empty()).collect();
        if let Some(current) = &self.current {
            info.version = current.version.info.version;
            let failures = placement.members().alive().filter_map(|it| Some((it, current.failure(it.incarnation)?)));
            info.problems = failures.map(|(member, reason)| format!("node {}: {reason}", member.name)).collect();
        }
        info.switch = self.switch.as_ref().zip(self.target()).map(|(switch, target)| {
            let mut shown = TypeSwitch::default();
            (shown.version, shown.ticket, shown.phase) =
                (target.version.info.version, target.ticket, Some(switch.phase));
            shown.waiting_for = self.awaited(name, placement, groups).into_iter().collect();
            shown
        });
        info
    }
}
