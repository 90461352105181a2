//! Sets join their group, and a checkpoint becomes a new group. A refused request changes nothing.

use super::{Context, Group, Groups};
use crate::names::list;
use crate::outcome::{bad, refuse};
use crate::placement::{Members, Sets};
use crate::rules::Rules;
use crate::validate;
use ringfleet_abi::hash::fnv1a64;
use ringfleet_control::durability::{GROUPS_MAX, RecoveryPlan, RestoreRequest, StoreReport, StoredSet};
use ringfleet_control::{Refusal, RefusalCode, SetDefinition};
use std::collections::{BTreeMap, BTreeSet};

/// Journal streams that a restore may replay.
const RESTORED_STREAMS_MAX: usize = 4096;
/// Bytes of a group's folder name, at most: the names of cluster, tenant and group, and a number.
const PREFIX_BYTES_MAX: usize = 224;
/// Stores that a refusal lists.
const STORES_LISTED_MAX: usize = 4;

fn named(store: Option<&StoreReport>) -> String {
    store.map_or_else(|| "no store".to_owned(), |store| format!("store {} at {}", store.id, store.location))
}

impl Groups {
    /// The store of a new set: the one that its group has, which every node that could run the set must share. `None` if it is volatile.
    pub(crate) fn store_for(
        &self,
        definition: &SetDefinition,
        members: &Members,
    ) -> Result<Option<StoreReport>, Refusal> {
        let Some(name) = definition.group() else { return Ok(None) };
        let group = self.by_name.get(name);
        if group.is_none() && self.by_name.len() >= GROUPS_MAX {
            let message = format!(
                "the cluster has reached its limit of {GROUPS_MAX} recovery groups; add the set to one of them"
            );
            return refuse(RefusalCode::LimitExceeded, message);
        }
        let mut stores: BTreeMap<Option<&str>, (Option<&StoreReport>, BTreeSet<&str>)> = BTreeMap::new();
        let mut add = |store, user| {
            let id = Option::map(store, |store: &StoreReport| store.id.as_str());
            stores.entry(id).or_insert((store, BTreeSet::new())).1.insert(user);
        };
        let as_user = format!("group `{name}`");
        group.into_iter().for_each(|group| add(Some(&group.store), as_user.as_str()));
        let nodes = members.alive().filter(|node| definition.allows(&node.name));
        for node in nodes.filter(|node| node.actor_type(&definition.actor_type).is_some()) {
            let followed = group.map(|group| &group.store).filter(|store| node.has_store(store));
            add(followed.or(node.store()), node.name.as_str());
        }
        let why = match Vec::from_iter(stores.into_values()).as_slice() {
            [(Some(store), _)] => return Ok(Some((*store).clone())),
            [] => "none of them is running".to_owned(),
            stores => {
                let users =
                    |(store, users): &(_, BTreeSet<&str>)| format!("{}: {}", list(users.clone()), named(*store));
                stores.iter().take(STORES_LISTED_MAX).map(users).collect::<Vec<_>>().join("; ")
            }
        };
        let message = format!(
            "the nodes of the durable set `{}` must share one store ({why}); start them with the same --store, or name those that do in spec.placement.nodes",
            definition.name
        );
        refuse(RefusalCode::StoreMismatch, message)
    }

    /// Adds a new set to its group, which is created if necessary.
    pub(crate) fn join(&mut self, set: u16, store: StoreReport, has_topics: bool, cx: &mut Context<'_>) {
        let record = &cx.placement.sets()[set];
        let name = record.definition.recovery.group();
        // Clusters of one name may share a store.
        let unique = fnv1a64(&cx.placement.members().boots().chain(cx.index.to_le_bytes()).collect::<Vec<_>>());
        let prefix = format!("{}-{}-{unique:016x}", cx.cluster, name.replace('/', "."));
        let long_runs = cx.rules >= Rules::V5 && cx.placement.members().all().all(|it| it.implements(Rules::V5));
        let new = || Group { prefix, store, saved: true, packed_journal: long_runs, long_runs, ..Group::default() };
        let group = self.by_name.entry(name.to_owned()).or_insert_with(new);
        // Key texts and topics are stored in format 2 from the start, and every owner reads the others' objects.
        group.packed_journal |= record.has_key_texts() || has_topics;
        group.sets.push(set);
        group.placement_changed(cx.index);
    }

    /// Rolls the new group `name` back to the checkpoint. `sets` are the old and new ids of its sets.
    pub(crate) fn restore(
        &mut self,
        index: u64,
        name: &str,
        request: &RestoreRequest,
        mut sets: Vec<(u16, u16)>,
    ) -> Result<(), Refusal> {
        sets.sort_unstable_by_key(|&(_, set)| set);
        let Some(group) = self.by_name.get_mut(name) else { panic!("C5: restored sets have their group") };
        if group.store.id != request.store {
            let message = format!(
                "the checkpoint is in store {}, and the nodes use {}; start them with the --store that holds it",
                request.store.escape_debug(),
                named(Some(&group.store))
            );
            return refuse(RefusalCode::StoreMismatch, message);
        }
        let checkpoint = request.checkpoint.clone();
        let cause = format!("restored from {}/{}", checkpoint.prefix, checkpoint.id);
        group.base = RecoveryPlan { checkpoint: Some(checkpoint), sets, streams: request.streams.clone() };
        group.roll_back(index, cause);
        Ok(())
    }

    /// Returns the name of the new group.
    pub(crate) fn check_restore(&self, request: &RestoreRequest, sets: &Sets) -> Result<String, Refusal> {
        let Some(first) = request.sets.first() else { return bad("the checkpoint has no sets") };
        let first = SetDefinition::of_stored(first);
        let name = first.recovery.group();
        let (mut ids, mut names) = (BTreeSet::new(), BTreeSet::new());
        for stored in &request.sets {
            let definition = SetDefinition::of_stored(stored);
            validate::definition(Rules::NEWEST, &definition)?;
            validate::recovery(&definition)?;
            let set_name = &definition.name;
            if definition.group() != Some(name) {
                return bad(format!("set `{set_name}` is not a durable set of group `{name}`"));
            }
            if !ids.insert(stored.set) || !names.insert(set_name.clone()) {
                return bad(format!("the checkpoint lists set `{set_name}` or its id twice"));
            }
            if sets.named(set_name).is_some() {
                let message = format!("set `{set_name}` exists; delete it first with `ringfleet delete {set_name}`");
                return refuse(RefusalCode::GroupExists, message);
            }
        }
        if self.by_name.contains_key(name) {
            let message = format!("recovery group `{name}` exists; delete its sets, or restore with another --group");
            return refuse(RefusalCode::GroupExists, message);
        }
        let prefix = &request.checkpoint.prefix;
        let is_plain = prefix.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_'));
        if !is_plain || !prefix.starts_with(char::is_alphanumeric) || prefix.len() > PREFIX_BYTES_MAX {
            return bad("the checkpoint's folder is not one that a cluster writes");
        }
        if request.streams.len() > RESTORED_STREAMS_MAX || request.streams.iter().any(|stream| stream.prefix != *prefix)
        {
            return bad(format!(
                "the journal must be at most {RESTORED_STREAMS_MAX} streams in the checkpoint's folder"
            ));
        }
        Ok(name.to_owned())
    }
}

/// The sets of a checkpoint with their old ids, each after those that it names as parent or for co-location.
pub(crate) fn in_creation_order(sets: &[StoredSet]) -> Vec<(u16, SetDefinition)> {
    let mut waiting = Vec::from_iter(sets.iter().map(|stored| (stored.set, SetDefinition::of_stored(stored))));
    let mut ordered = Vec::new();
    while !waiting.is_empty() {
        let is_waiting = |name: &str| waiting.iter().any(|(_, other)| other.name == name);
        // In a cycle none is ready, and the first is refused for the set that it lacks.
        let next = waiting.iter().position(|(_, set)| !set.references().any(is_waiting)).unwrap_or(0);
        ordered.push(waiting.remove(next));
    }
    ordered
}
