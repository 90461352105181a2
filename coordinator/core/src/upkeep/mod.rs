//! What the cluster has in its stores besides its groups, from [`Rules::V4`](crate::Rules) on. See `docs/internals/store.md`.
//!
//! | module | job |
//! |---|---|
//! | `jobs` | what nodes are to do, and what they report |
//! | `status` | what needs which store |

mod jobs;
mod status;

use crate::changes::Changes;
use crate::groups::Groups;
use crate::placement::Placement;
use crate::tables::Tables;
use crate::topics::Topics;
use ringfleet_abi::hash::fnv1a64;
use ringfleet_control::backup::{Ancestry, Import, folder_tag};
use ringfleet_control::durability::StoreReport;
use ringfleet_control::topics::Home;
use ringfleet_control::upkeep::TransferFailure;
use std::collections::BTreeMap;

/// Stores, transfers and ancestors that are remembered. One more drops the oldest.
const REMEMBERED_MAX: usize = 64;
/// The same for folders. The restore of a forgotten one needs the operator's decision.
const FOLDERS_MAX: usize = 4096;

record! {
    /// A store that has had a group.
    struct KnownStore {
        store: StoreReport,
        /// Where the last group that has moved away went.
        moved_to: Option<StoreReport>,
        /// Whether a transfer of all that it has was begun since it last had a group.
        is_emptied: bool,
    }
}

impl KnownStore {
    /// The store that the cluster has left this one for.
    fn successor(&self, groups: &Groups) -> Option<&StoreReport> {
        self.moved_to.as_ref().filter(|_| !groups.has_store(&self.store.id))
    }
}

record! {
    /// A transfer that has yet to succeed.
    struct Pending {
        id: u64,
        from: StoreReport,
        to: StoreReport,
        /// If other groups stay in the old store, the sets of the one that has moved. Only their provenance is copied then.
        sets: Option<Vec<String>>,
        failure: Option<TransferFailure>,
    }
}

record! {
    /// The cluster's stores and ancestry.
    #[derive(Default)]
    pub(crate) struct Upkeep {
        /// Tells this cluster from others in a store. 0 before its first group.
        id: u64,
        /// The last record that changed `ancestry` or `homes`.
        revision: u64,
        ancestry: Ancestry,
        /// Folders of other clusters whose backups were imported in part, or not at all, by the operator's decision.
        decided: Vec<u64>,
        /// By folder, the identity of each group's store.
        homes: BTreeMap<String, String>,
        stores: Vec<KnownStore>,
        last_transfer: u64,
        transfers: Vec<Pending>,
        /// For each topic without a group, the entry before which its objects are deleted.
        swept: Vec<(Home, u64)>,
    }
}

/// What upkeep borrows to apply the record at `index`.
pub(crate) struct Context<'a> {
    pub(crate) index: u64,
    pub(crate) changes: &'a mut Changes,
    pub(crate) placement: &'a Placement,
    pub(crate) groups: &'a Groups,
    /// A transfer changes where versions and topics are.
    pub(crate) tables: &'a mut Tables,
    pub(crate) topics: &'a mut Topics,
}

/// The parts of the state that a query reads.
#[derive(Clone, Copy)]
pub(crate) struct Parts<'a> {
    pub(crate) cluster: &'a str,
    pub(crate) placement: &'a Placement,
    pub(crate) groups: &'a Groups,
    pub(crate) tables: &'a Tables,
    pub(crate) topics: &'a Topics,
}

fn keep_last<T>(list: &mut Vec<T>, most: usize) {
    list.drain(..list.len().saturating_sub(most));
}

/// Whether the store has something that a transfer takes along.
fn has_leftovers(store: &str, groups: &Groups, tables: &Tables, topics: &Topics) -> bool {
    tables.versions().any(|(_, version, _)| version.store == store)
        || topics.orphan_homes(groups).any(|home| home.store == store)
}

impl Upkeep {
    pub(crate) fn is_unused(&self) -> bool {
        *self == Self::default()
    }

    /// Whether a restore from this folder needs no import.
    pub(crate) fn knows(&self, prefix: &str) -> bool {
        let tag = folder_tag(prefix);
        self.homes.contains_key(prefix) || self.ancestry.folders.contains(&tag) || self.decided.contains(&tag)
    }

    /// Only a cluster that has all of another's backup answers for that one's checkpoints.
    pub(crate) fn imported(&mut self, index: u64, import: &Import) {
        let is_whole = import.without.is_empty();
        let folders = if is_whole { &mut self.ancestry.folders } else { &mut self.decided };
        folders.splice(..0, import.ancestry.folders.iter().copied());
        folders.push(folder_tag(&import.folder));
        keep_last(folders, FOLDERS_MAX);
        if is_whole {
            self.ancestry.ancestors.extend(&import.ancestry.ancestors);
            keep_last(&mut self.ancestry.ancestors, REMEMBERED_MAX);
        }
        self.revision = index;
    }

    /// Follows the groups from store to store, and begins the transfers of what they leave behind.
    pub(crate) fn advance(&mut self, cx: &mut Context<'_>) {
        let before = self.homes.len();
        self.homes.retain(|prefix, _| cx.groups.homes().any(|(_, own, _)| own == prefix));
        if self.homes.len() != before {
            self.revision = cx.index;
        }
        for (name, prefix, store) in cx.groups.homes() {
            if self.homes.get(prefix) != Some(&store.id) {
                self.arrived((name, prefix), store, cx);
            }
        }
        for at in 0..self.stores.len() {
            let known = &self.stores[at];
            let Some(to) = known.successor(cx.groups).filter(|to| cx.groups.has_store(&to.id)) else { continue };
            let is_begun = self.transfers.iter().any(|it| it.from.id == known.store.id && it.sets.is_none());
            if !is_begun && (!known.is_emptied || has_leftovers(&known.store.id, cx.groups, cx.tables, cx.topics)) {
                self.begin(known.store.clone(), to.clone(), None);
                self.stores[at].is_emptied = true;
            }
        }
        self.swept.retain(|(home, _)| cx.topics.orphan_homes(cx.groups).any(|own| own == home));
    }

    /// A group is new, or has moved.
    fn arrived(&mut self, (name, prefix): (&str, &str), store: &StoreReport, cx: &Context<'_>) {
        if self.id == 0 {
            let boots = cx.placement.members().boots();
            self.id = fnv1a64(&boots.chain(prefix.bytes()).chain(cx.index.to_le_bytes()).collect::<Vec<_>>()).max(1);
        }
        self.revision = cx.index;
        let known = self.stores.extract_if(.., |known| known.store.id == store.id).next();
        let moved_to = known.and_then(|known| known.moved_to);
        self.stores.push(KnownStore { store: store.clone(), moved_to, is_emptied: false });
        keep_last(&mut self.stores, REMEMBERED_MAX);
        // The group may need what such a transfer would take away.
        self.transfers.retain(|it| it.from.id != store.id || it.sets.is_some());
        let Some(old) = self.homes.insert(prefix.to_owned(), store.id.clone()) else {
            self.ancestry.folders.push(folder_tag(prefix));
            return keep_last(&mut self.ancestry.folders, FOLDERS_MAX);
        };
        let Some(known) = self.stores.iter_mut().find(|known| known.store.id == old) else { return };
        known.moved_to = Some(store.clone());
        if cx.groups.has_store(&old) {
            let sets = cx.placement.sets().all().filter(|set| set.group() == Some(name));
            let from = known.store.clone();
            return self.begin(from, store.clone(), Some(sets.map(|set| set.name().to_owned()).collect()));
        }
        // What was on its way to the old store goes to the new one.
        for known in self.stores.iter_mut().filter(|known| known.moved_to.as_ref().is_some_and(|to| to.id == old)) {
            known.moved_to = (known.store.id != store.id).then(|| store.clone());
        }
        let diverted: Vec<_> = self.transfers.extract_if(.., |it| it.to.id == old).collect();
        for Pending { from, sets, .. } in diverted.into_iter().filter(|it| it.from.id != store.id) {
            self.begin(from, store.clone(), sets);
        }
    }

    fn begin(&mut self, from: StoreReport, to: StoreReport, sets: Option<Vec<String>>) {
        self.last_transfer += 1;
        self.transfers.push(Pending { id: self.last_transfer, from, to, sets, failure: None });
        keep_last(&mut self.transfers, REMEMBERED_MAX);
    }

    /// An operator has asked for a move to this store again.
    pub(crate) fn retry(&mut self, to: &str) {
        let failed: Vec<_> = self.transfers.extract_if(.., |it| it.to.id == to && it.failure.is_some()).collect();
        failed.into_iter().for_each(|Pending { from, to, sets, .. }| self.begin(from, to, sets));
    }
}
