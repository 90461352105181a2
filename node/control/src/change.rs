//! What changed between two views (C1): who has the older one is sent this, not the younger one whole.
//!
//! ```text
//!   view of index h + ViewChange{from h to i} == view of index i, to the last field
//! ```
//! Parts are sent as they are at the end, whatever became of them in between. The digest of the younger view comes along: who arrives at
//! another one had a view of another past, as when coordinators were given older data, and fetches the whole view.

use super::durability::GroupView;
use super::migration::MigrationView;
use super::view::{CoordinatorView, MemberView, NodeView, SetView, ShardView};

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
