//! What changed between two views (C1): who has the older one is sent this, not the younger one whole.
//!
//! ```text
//!   view of index h + ViewChange{from h to i} == view of index i, to the last field
//! ```
//! Parts are sent as they are at the end, whatever became of them in between. The digest of the younger view comes along: who arrives at
//! another one had a view of another past, as when coordinators were given older data, and fetches the whole view.

use super::durability::GroupView;
use super::migration::{MigrationPhase, MigrationView};
use super::view::{CoordinatorView, MemberView, NodeView, SetView, ShardView};
use ringfleet_abi::hash::mix64;

exported! {
    /// From one view to a younger one.
    #[derive(Default)]
    pub struct ViewChange {
        /// The placement index of the view that it changes.
        pub from_index: u64,
        /// That of the view which it leads to.
        pub index: u64,
        /// [`NodeView::digest`] of the view which it leads to.
        pub digest: u64,
        /// All coordinators, by name, if anything of them changed.
        pub coordinators: Option<Vec<CoordinatorView>>,
        /// Members that are new or changed.
        pub members: Vec<MemberView>,
        /// Ids of members that are gone, ascending.
        pub members_gone: Vec<u32>,
        /// Sets that are new or changed.
        pub sets: Vec<SetView>,
        /// Ids of sets that are gone, ascending.
        pub sets_gone: Vec<u16>,
        /// Shards that are new or changed.
        pub shards: Vec<ShardView>,
        /// Packed ids of shards that are gone, ascending.
        pub shards_gone: Vec<u32>,
        /// All migrations in progress, if any of them changed.
        #[serde(default)]
        pub migrations: Option<Vec<MigrationView>>,
        /// All recovery groups, if any of them changed.
        #[serde(default)]
        pub groups: Option<Vec<GroupView>>,
    }
}

wire! {
    /// What changed in the migrations of a view. It takes the place of [`ViewChange::migrations`], which repeats those that did not.
    #[doc(hidden)]
    #[derive(Default)]
    pub struct MigrationChange {
        /// Those that are new, by id.
        pub started: Vec<MigrationView>,
        /// The ids of those that are in another phase, each with it.
        pub phases: Vec<(u64, MigrationPhase)>,
        /// The ids of those that are gone.
        pub ended: Vec<u64>,
        /// A checksum of the migrations that it leads to. [`NodeView::digest`] does not cover them.
        pub digest: u64,
    }
}

impl MigrationChange {
    /// The change between two lists of migrations, each by id.
    #[must_use]
    pub fn between(old: &[MigrationView], new: &[MigrationView]) -> Self {
        let ended = old.iter().map(|known| known.id).filter(|&id| new.iter().all(|migration| migration.id != id));
        let mut change = Self { ended: ended.collect(), digest: migrations_digest(new), ..Self::default() };
        for migration in new {
            match old.iter().find(|known| known.id == migration.id) {
                None => change.started.push(*migration),
                Some(known) if known.phase != migration.phase => change.phases.push((migration.id, migration.phase)),
                Some(_) => {}
            }
        }
        change
    }

    /// [`NodeView::changed`] for a `change` that came with this in place of its migrations.
    #[must_use]
    pub fn apply(self, view: &NodeView, change: ViewChange) -> Option<NodeView> {
        let mut migrations = view.migrations.clone();
        merge(&mut migrations, self.started, &self.ended, |migration| migration.id);
        for (id, phase) in self.phases {
            migrations.iter_mut().find(|migration| migration.id == id)?.phase = phase;
        }
        if migrations_digest(&migrations) != self.digest {
            return None;
        }
        view.changed(ViewChange { migrations: Some(migrations), ..change })
    }
}

fn migrations_digest(migrations: &[MigrationView]) -> u64 {
    let words = |it: &MigrationView| {
        [it.id, it.shard_id().pack().into(), it.epoch, it.phase as u64, it.source.incarnation, it.target.incarnation]
    };
    migrations.iter().flat_map(words).fold(0, |digest, word| mix64(digest ^ word))
}

impl NodeView {
    /// The view that a change leads to from this one. `None`: it is no change of this one, and the whole view is needed.
    #[must_use]
    pub fn changed(&self, change: ViewChange) -> Option<Self> {
        if change.from_index != self.index {
            return None;
        }
        let mut view = self.clone();
        view.index = change.index;
        view.coordinators = change.coordinators.unwrap_or(view.coordinators);
        view.migrations = change.migrations.unwrap_or(view.migrations);
        view.groups = change.groups.unwrap_or(view.groups);
        merge(&mut view.members, change.members, &change.members_gone, |member| member.node);
        merge(&mut view.sets, change.sets, &change.sets_gone, |set| set.set);
        merge(&mut view.shards, change.shards, &change.shards_gone, |shard| shard.shard_id().pack());
        (view.digest() == change.digest).then_some(view)
    }
}

/// Brings `parts`, ascending by `id`, up to date.
fn merge<T, K: Ord>(parts: &mut Vec<T>, changed: Vec<T>, gone: &[K], id: impl Fn(&T) -> K) {
    if !gone.is_empty() {
        parts.retain(|part| gone.binary_search(&id(part)).is_err());
    }
    for part in changed {
        match parts.binary_search_by_key(&id(&part), &id) {
            Ok(at) => parts[at] = part,
            Err(at) => parts.insert(at, part),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::migration::Location;
    use MigrationPhase::{Committed, Preparing, Transferring};

    fn view(index: u64, migrations: &[(u64, MigrationPhase)]) -> NodeView {
        let at = |node| Location { node, incarnation: node.into(), device: 0, worker: 0 };
        let migration = |&(id, phase)| MigrationView {
            id,
            set: 1,
            index: id as u16,
            epoch: 1,
            phase,
            source: at(1),
            target: at(2),
        };
        let migrations = migrations.iter().map(migration).collect();
        let (coordinators, members, sets, shards, groups) = Default::default();
        NodeView { index, coordinators, members, sets, shards, migrations, groups }
    }

    #[test]
    fn a_delta_of_migrations_names_those_that_started_advanced_or_ended() {
        let old = view(7, &[(1, Committed), (2, Preparing), (3, Preparing), (5, Committed)]);
        let new = view(9, &[(2, Preparing), (3, Transferring), (6, Preparing)]);
        let delta = MigrationChange::between(&old.migrations, &new.migrations);
        assert_eq!(
            (delta.started.len(), &delta.phases[..], &delta.ended[..]),
            (1, &[(3, Transferring)][..], &[1, 5][..])
        );
        let change = ViewChange { from_index: 7, index: 9, digest: new.digest(), ..ViewChange::default() };
        assert_eq!(delta.apply(&old, change), Some(new));
    }
}
