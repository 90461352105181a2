//! Sets join and leave their group, and a checkpoint becomes a new group. A refused request changes nothing.

use super::Group;
use crate::command::Outcome;
use crate::membership::Member;
use crate::sets::{allows, list};
use crate::state::ClusterState;
use ringfleet_abi::hash::fnv1a64;
use ringfleet_control::durability::{GROUPS_MAX, RecoveryPlan, RestoreRequest, StoreReport, StoredSet};
use ringfleet_control::{ActorSet, Durability, Refusal, RefusalCode};
use std::collections::{BTreeMap, BTreeSet};

/// Journal streams that a restore may replay.
const RESTORED_STREAMS_MAX: usize = 4096;
/// Bytes of a group's folder name, at most: the names of cluster, tenant and group, and a number.
const PREFIX_BYTES_MAX: usize = 224;
/// Stores that a refusal lists.
const STORES_LISTED_MAX: usize = 4;

fn bad<T>(message: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal::new(RefusalCode::BadRequest, message))
}

impl Member {
    pub(crate) fn store(&self) -> Option<&StoreReport> {
        self.placement.profile.store.as_ref()
    }

    pub(crate) fn has_store(&self, store: &StoreReport) -> bool {
        self.store().is_some_and(|own| own.id == store.id) || self.placement.opened_stores.contains(&store.id)
    }
}

fn named(store: Option<&StoreReport>) -> String {
    store.map_or_else(|| "no store".to_owned(), |store| format!("store {} at {}", store.id, store.location))
}

impl ClusterState {
    /// The store of a new set: the one that its group `name` has, which every node that could run the set must share. `None` if it is volatile.
    pub(crate) fn store_for(&self, document: &ActorSet, name: &str) -> Result<Option<StoreReport>, Refusal> {
        let spec = &document.spec;
        if spec.durability == Durability::Volatile {
            return Ok(None);
        }
        let group = self.groups.get(name);
        if group.is_none() && self.groups.len() >= GROUPS_MAX {
            let message = format!(
                "the cluster has reached its limit of {GROUPS_MAX} recovery groups; add the set to one of them"
            );
            return Err(Refusal::new(RefusalCode::LimitExceeded, message));
        }
        let mut stores: BTreeMap<Option<&str>, (Option<&StoreReport>, BTreeSet<&str>)> = BTreeMap::new();
        let mut add = |store, user| {
            let id = Option::map(store, |store: &StoreReport| store.id.as_str());
            stores.entry(id).or_insert((store, BTreeSet::new())).1.insert(user);
        };
        let as_user = format!("group `{name}`");
        group.into_iter().for_each(|group| add(Some(&group.store), as_user.as_str()));
        let nodes = self.alive().filter(|node| allows(&spec.placement, node));
        for node in nodes.filter(|node| node.actor_type(&spec.actor_type).is_some()) {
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
            document.metadata.name
        );
        Err(Refusal::new(RefusalCode::StoreMismatch, message))
    }

    /// Adds a new set to its group, which is created if necessary.
    pub(crate) fn join_group(&mut self, index: u64, set: u16, store: StoreReport) {
        let name = self.sets[&set].placement.policy.recovery.group();
        // Clusters of one name may share a store. Nodes draw their boot numbers at random.
        let boots = self.alive().flat_map(|member| member.boot.to_le_bytes());
        let unique = fnv1a64(&boots.chain(index.to_le_bytes()).collect::<Vec<_>>());
        let prefix = format!("{}-{}-{unique:016x}", self.cluster, name.replace('/', "."));
        let new = || Group { prefix, store, saved: true, ..Group::default() };
        let has_key_texts = self.sets[&set].has_key_texts();
        let has_topics = self.topics.has_any_of(name);
        let group = self.groups.entry(name.to_owned()).or_insert_with(new);
        // Key texts and topics are stored in format 2 from the start, and every owner reads the others' objects.
        group.packed_journal |= has_key_texts || has_topics;
        group.sets.push(set);
        group.placement_changed(index);
    }

    /// Takes a set that is being deleted out of its group. The group ends with its last set.
    pub(crate) fn leave_group(&mut self, index: u64, set: u16) {
        if let Some(group) = self.group_of_mut(set) {
            group.sets.retain(|&other| other != set);
            group.base.sets.retain(|&(_, other)| other != set);
            group.placement_changed(index);
        }
        self.groups.retain(|_, group| !group.sets.is_empty());
    }

    pub(crate) fn restore(&mut self, index: u64, request: &RestoreRequest) -> Result<Outcome, Refusal> {
        let name = self.check_restore(request)?;
        let mut next = self.clone();
        let mut sets = next.create_restored(index, &request.sets)?;
        sets.sort_unstable_by_key(|&(_, set)| set);
        let Some(group) = next.groups.get_mut(name) else { panic!("C5: restored sets have their group") };
        if group.store.id != request.store {
            let message = format!(
                "the checkpoint is in store {}, and the nodes use {}; start them with the --store that holds it",
                request.store.escape_debug(),
                named(Some(&group.store))
            );
            return Err(Refusal::new(RefusalCode::StoreMismatch, message));
        }
        let checkpoint = request.checkpoint.clone();
        let cause = format!("restored from {}/{}", checkpoint.prefix, checkpoint.id);
        group.base = RecoveryPlan { checkpoint: Some(checkpoint), sets, streams: request.streams.clone() };
        group.roll_back(index, cause);
        *self = next;
        Ok(Outcome::Requested { index })
    }

    /// Returns the name of the new group.
    fn check_restore<'a>(&self, request: &'a RestoreRequest) -> Result<&'a str, Refusal> {
        let Some(first) = request.sets.first() else { return bad("the checkpoint has no sets") };
        let name = first.policy.recovery.group();
        let (mut ids, mut names) = (BTreeSet::new(), BTreeSet::new());
        for StoredSet { set, document, policy } in &request.sets {
            crate::validate::document(document)?;
            crate::validate::recovery(&document.spec, &policy.recovery)?;
            let (spec, set_name) = (&document.spec, &document.metadata.name);
            if spec.durability == Durability::Volatile || policy.recovery.group() != name {
                return bad(format!("set `{set_name}` is not a durable set of group `{name}`"));
            }
            if !ids.insert(set) || !names.insert(set_name) {
                return bad(format!("the checkpoint lists set `{set_name}` or its id twice"));
            }
            if self.set_named(set_name).is_some() {
                let message = format!("set `{set_name}` exists; delete it first with `ringfleet delete {set_name}`");
                return Err(Refusal::new(RefusalCode::GroupExists, message));
            }
        }
        if self.groups.contains_key(name) {
            let message = format!("recovery group `{name}` exists; delete its sets, or restore with another --group");
            return Err(Refusal::new(RefusalCode::GroupExists, message));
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
        Ok(name)
    }

    /// Creates the sets, each after those that it names as parent or for co-location. Returns their old and new ids.
    fn create_restored(&mut self, index: u64, sets: &[StoredSet]) -> Result<Vec<(u16, u16)>, Refusal> {
        let (mut waiting, mut created) = (Vec::from_iter(sets), Vec::new());
        while !waiting.is_empty() {
            let is_waiting = |name: &String| waiting.iter().any(|other| other.document.metadata.name == *name);
            let is_ready = |stored: &&StoredSet| {
                let parent = stored.document.spec.on_failure.iter().flat_map(|on_failure| &on_failure.parent);
                !parent.chain(&stored.policy.colocate_with).any(is_waiting)
            };
            // In a cycle none is ready, and the first is refused for the set that it lacks.
            let next = waiting.iter().position(is_ready).unwrap_or(0);
            let stored = waiting.remove(next);
            self.apply_set(index, &stored.document, &stored.policy).map_err(|refusal| {
                Refusal::new(refusal.code, format!("set `{}`: {}", stored.document.metadata.name, refusal.message))
            })?;
            created.push((stored.set, self.last_set));
        }
        Ok(created)
    }
}
