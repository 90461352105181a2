//! Whether a staged version fits the cluster. A set cannot go back once its states are converted, so this is decided before.

use super::{Context, Held, Network, Packages, Switch, sets_of};
use crate::placement::{Constraints, Planning};
use ringfleet_control::packages::{Description, TypePhase};
use ringfleet_control::tenants::full_name;
use std::collections::BTreeMap;

impl Packages {
    /// The types whose staged versions cannot become current, each with the cause.
    pub(super) fn misfits(&self, cx: &Context<'_>) -> BTreeMap<String, String> {
        let causes = self.by_name.iter().filter_map(|(name, ty)| {
            let (staged, switch) = ty.staged.as_ref().zip(ty.switch.as_ref())?;
            let description = staged.description.as_ref().filter(|_| switch.phase < TypePhase::Switching)?;
            let is_for_sets = staged.succession.is_some() && description.pauses;
            let for_sets = || is_for_sets.then(|| misfit_of_sets(name, description, cx))?;
            let of_messages = || {
                let network = Network { placement: cx.placement, tenants: cx.tenants };
                let of_sets =
                    || (switch.phase == TypePhase::Loading).then(|| self.misfit_of_messages(name, staged, network))?;
                of_sets().or_else(|| ty.misfit_of_programs(description, cx))
            };
            Some((name.clone(), self.rival(name, staged, description).or_else(for_sets).or_else(of_messages)?))
        });
        causes.collect()
    }

    /// Nodes compare a package's tables only with those of current versions. Of two staged ones, the earlier wins.
    fn rival(&self, name: &str, staged: &Held, description: &Description) -> Option<String> {
        self.by_name.iter().filter(|(other, _)| *other != name).find_map(|(other, ty)| {
            let is_committed = ty.switch.as_ref().is_some_and(Switch::is_committed);
            let earlier =
                ty.current.iter().chain(ty.staged.iter().filter(|it| is_committed || it.ticket < staged.ticket));
            let mut theirs = earlier.filter_map(|it| it.description.as_ref()).flat_map(|it| &it.tables);
            theirs.find_map(|theirs| {
                let ours = description.tables.iter().find(|it| it.name == theirs.name)?;
                (ours.layout_hash != theirs.layout_hash).then(|| {
                    format!(
                        "table `{}` holds {} for `{other}`, and {} for `{name}`",
                        ours.name, theirs.shape, ours.shape
                    )
                })
            })
        })
    }
}

fn misfit_of_sets(name: &str, description: &Description, cx: &Context<'_>) -> Option<String> {
    let mut read = BTreeMap::new();
    for set in sets_of(cx.placement, name) {
        for schema in &description.tables {
            let table = full_name(set.tenant(), &schema.name);
            let Some(version) = cx.tables.current(&table) else { continue };
            if version.layout_hash != schema.layout_hash {
                return Some(format!("table `{table}` does not hold {}; delete it first", schema.shape));
            }
            read.insert(table, version.bytes);
        }
    }
    let (groups, tables, tenants) = (cx.groups.constraints(), cx.tables.constraints(), cx.tenants.constraints());
    Planning::new(cx.placement, &Constraints { groups, tables, tenants }).lack_for(name, description, &read)
}
