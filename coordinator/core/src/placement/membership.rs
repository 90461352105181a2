//! Nodes and their incarnations (C2, C10).
//!
//! ```text
//!   Join --> Alive --lease ended--> Lost --Join--> Alive, the same node id, a NEW incarnation
//!              |--------Leave-----> Left --Join--> the same
//!              |--Join, same boot-> the same answer (its reply was lost)
//!              |--Join, other boot-> refused `name_in_use`, until the lease of the first has ended
//!              '--Quarantine-------> Alive, but no shard is placed on it and its lease is not renewed, until it is let go (C6)
//! ```
//! An incarnation is the index of the record that admitted it: unique, growing, never given again, and comparable with
//! the placement index (`NodeView::fence`).

use super::{Context, DeviceState, NodePlacement, Placement, Residence};
use crate::changes::Part;
use crate::limits::GONE_KEPT;
use crate::names::list;
use crate::outcome::{Outcome, bad, refuse};
use crate::rules::Rules;
use crate::validate;
use ringfleet_abi::Incarnation;
use ringfleet_abi::hash::fnv1a64;
use ringfleet_abi::limits::SHARDS_MAX;
use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_control::durability::StoreReport;
use ringfleet_control::limits::{MEMBERS_MAX, MEMBERS_VIEW_BYTES_MAX, SHARDS_TOTAL_MAX};
use ringfleet_control::tables::TypeTables;
use ringfleet_control::{DeviceReport, MemberView, Refusal, RefusalCode, TypeReport};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Index;

record! {
    /// What a member is doing.
    #[derive(Copy)]
    pub enum MemberState {
        /// Its lease lives, as far as the log knows.
        Alive,
        /// Its lease ended.
        Lost,
        /// It left.
        Left,
    }
}

record! {
    /// A node.
    pub struct Member {
        /// Its id; stays with the name.
        pub node: u32,
        /// Its name.
        pub name: String,
        /// Its last incarnation.
        pub incarnation: u64,
        /// The random number of that start.
        pub boot: u128,
        /// What it is doing.
        pub state: MemberState,
        /// The record of its last change.
        pub since_index: u64,
        /// Where nodes and clients reach it.
        pub data_addr: String,
        /// Where it serves health and metrics.
        pub http_addr: String,
        /// How far its clock was off when it was quarantined, ms; `None`: it is not.
        pub quarantine_ms: Option<i64>,
        /// Its devices, as they were when it joined.
        pub devices: Vec<DeviceReport>,
        /// What became of them since, by index.
        pub device_states: Vec<DeviceState>,
        /// Its actor types.
        pub types: Vec<TypeReport>,
        #[serde(default)]
        pub(crate) placement: NodePlacement,
    }
}

impl Member {
    /// Whether its lease lives, as far as the log knows.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        self.state == MemberState::Alive
    }

    /// Bytes that it takes in a view, at most.
    fn view_bytes_max(&self) -> usize {
        MemberView::bytes_max(&self.name, &self.data_addr, &self.http_addr, self.devices.len())
    }

    /// Whether a device is up.
    #[must_use]
    pub fn is_up(&self, device: u16) -> bool {
        self.device_states.get(usize::from(device)).is_some_and(|state| state.up)
    }

    /// The actor type of this name, if the node carries it.
    #[must_use]
    pub fn actor_type(&self, name: &str) -> Option<&TypeReport> {
        self.types.iter().find(|report| report.name == name)
    }

    pub(crate) fn store(&self) -> Option<&StoreReport> {
        self.placement.profile.store.as_ref()
    }

    pub(crate) fn has_store(&self, store: &StoreReport) -> bool {
        self.has_store_id(&store.id)
    }

    /// Whether it was started with the store of this identity, or has opened that since.
    #[must_use]
    pub fn has_store_id(&self, id: &str) -> bool {
        self.store().is_some_and(|own| own.id == id) || self.placement.opened_stores.iter().any(|opened| opened == id)
    }

    /// Whether it implements the features of [`Rules::V4`]. Never under earlier rules.
    #[must_use]
    pub const fn is_upgraded(&self) -> bool {
        self.placement.upgraded
    }

    /// Whether it has announced the features of `rules`, which are [`Rules::V4`] or later.
    #[must_use]
    pub const fn implements(&self, rules: Rules) -> bool {
        self.is_upgraded() && (matches!(rules, Rules::V4) || self.placement.rules >= rules as u16)
    }

    /// Whether [`PlacementCommand::Upgraded`](super::PlacementCommand::Upgraded) would change it.
    #[must_use]
    pub const fn is_upgradable(&self) -> bool {
        self.placement.packed_journal && !self.placement.upgraded
    }

    /// Whether one of its types reads a model.
    #[must_use]
    pub fn reads_model(&self) -> bool {
        self.placement.tables.has_model()
    }

    /// Key texts came with data protocol 5 and store format 2, which is what the node has announced in its join.
    pub(super) fn keeps_key_texts(&self) -> bool {
        self.placement.packed_journal
    }
}

/// Stores that a group remembers having left, and that a node is remembered to have opened.
const STORES_MAX: usize = 64;

pub(crate) fn remember_store(stores: &mut Vec<String>, id: &str) {
    stores.retain(|known| known != id);
    stores.push(id.to_owned());
    stores.drain(..stores.len().saturating_sub(STORES_MAX));
}

/// A join as the rules in effect read it.
pub(crate) struct Join<'a> {
    pub(crate) name: &'a str,
    pub(crate) boot: u128,
    pub(crate) data_addr: &'a str,
    pub(crate) http_addr: &'a str,
    pub(crate) devices: &'a [DeviceReport],
    /// Wide types included.
    pub(crate) types: Vec<TypeReport>,
    pub(crate) store: Option<&'a StoreReport>,
    pub(crate) tables: &'a [TypeTables],
    pub(crate) large_clusters: bool,
    /// Whether it joins under [`Rules::V3`] with data protocol 5.
    pub(crate) is_current: bool,
    /// Whether it also joins under [`Rules::V4`], and implements their features.
    pub(crate) is_upgraded: bool,
    /// The newest rules whose features it implements, if it joins under [`Rules::V5`] or later. Otherwise 0.
    pub(crate) rules: u16,
}

/// The nodes that are alive or remembered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Members {
    pub(super) by_id: BTreeMap<u32, Member>,
    /// No id is given twice.
    pub(super) last_id: u32,
}

impl Index<u32> for Members {
    type Output = Member;

    fn index(&self, node: u32) -> &Member {
        &self.by_id[&node]
    }
}

impl Members {
    /// By id.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Member> {
        self.by_id.values()
    }

    /// Those whose lease lives, as far as the log knows, by id.
    pub(crate) fn alive(&self) -> impl Iterator<Item = &Member> {
        self.all().filter(|member| member.is_alive())
    }

    pub(crate) fn get(&self, node: u32) -> Option<&Member> {
        self.by_id.get(&node)
    }

    /// `None` means that the incarnation is fenced (C2).
    pub(crate) fn live(&self, incarnation: Incarnation) -> Option<&Member> {
        self.alive().find(|member| member.incarnation == incarnation.0)
    }

    pub(super) fn live_mut(&mut self, incarnation: u64) -> Option<&mut Member> {
        self.by_id.values_mut().find(|member| member.is_alive() && member.incarnation == incarnation)
    }

    pub(crate) fn named(&self, name: &str) -> Option<&Member> {
        self.all().find(|member| member.name == name)
    }

    /// The node of this name, if it has the device.
    pub(super) fn find(&self, name: &str, device: Option<u16>) -> Result<&Member, Refusal> {
        validate::name("node name", name)?;
        let Some(member) = self.named(name) else {
            let known = list(self.alive().map(|member| member.name.as_str()).collect());
            return Err(Refusal::new(
                RefusalCode::UnknownNode,
                format!("there is no node `{name}`; live nodes: {known}"),
            ));
        };
        match device.filter(|&device| usize::from(device) >= member.devices.len()) {
            Some(device) => bad(format!("node `{name}` has no device {device}; see `ringfleet get devices`")),
            None => Ok(member),
        }
    }

    /// The random numbers of the live nodes' starts, which differ between clusters.
    pub(crate) fn boots(&self) -> impl Iterator<Item = u8> {
        self.alive().flat_map(|member| member.boot.to_le_bytes())
    }

    /// Differs between records and between clusters, also without a live node unless `request_ms` is 0. It fits the numbers of JSON.
    pub(crate) fn unique(&self, index: u64, request_ms: u64) -> u64 {
        let time = request_ms.to_le_bytes().into_iter().filter(|_| request_ms != 0);
        fnv1a64(&Vec::from_iter(time.chain(index.to_le_bytes()).chain(self.boots()))) >> 16
    }

    /// Whether [`Self::check_upgraded`] passes.
    pub(crate) fn are_upgraded(&self, rules: Rules) -> bool {
        rules >= Rules::V4 && self.alive().all(Member::is_upgraded)
    }

    /// The live nodes that have not announced data protocol 5, which they do with the flag `packed_journal` of their join.
    fn outdated(&self) -> Option<String> {
        let old = self.alive().filter(|member| !member.placement.packed_journal);
        let old: BTreeSet<&str> = old.map(|member| member.name.as_str()).collect();
        (!old.is_empty()).then(|| list(old))
    }

    /// Refuses `feature` unless every live node has data protocol 5.
    pub(crate) fn check_current(&self, feature: &str) -> Result<(), Refusal> {
        let Some(old) = self.outdated() else { return Ok(()) };
        let message = format!(
            "{feature} needs every node at data protocol 5, and started after the coordinators were upgraded; waiting for {old}"
        );
        refuse(RefusalCode::UpgradeRequired, message)
    }

    /// Refuses `feature` unless [`Rules::V4`] are in effect, and every live node implements their features.
    pub(crate) fn check_upgraded(&self, feature: &str, rules: Rules) -> Result<(), Refusal> {
        self.check_implemented(feature, Rules::V4, rules)
    }

    /// Refuses `feature` unless the `needed` rules or later ones are in effect, and every live node implements their features.
    pub(crate) fn check_implemented(&self, feature: &str, needed: Rules, in_effect: Rules) -> Result<(), Refusal> {
        if in_effect < needed {
            return Err(Refusal::upgrade_required(feature));
        }
        let old: BTreeSet<&str> = self.alive().filter(|it| !it.implements(needed)).map(|it| it.name.as_str()).collect();
        if old.is_empty() {
            return Ok(());
        }
        refuse(RefusalCode::UpgradeRequired, format!("{feature} needs every node upgraded; waiting for {}", list(old)))
    }

    /// Refuses unless every live node enforces borders and limits.
    pub(crate) fn check_enforced(&self) -> Result<(), Refusal> {
        let Some(old) = self.outdated() else { return Ok(()) };
        let message = format!(
            "every node must be upgraded, and started after the coordinators were, to enforce this; waiting for {old}"
        );
        refuse(RefusalCode::UpgradeRequired, message)
    }

    pub(super) fn is_lost_since(&self, end: Residence, index: u64) -> bool {
        let member = self.live(Incarnation(end.incarnation));
        let device = member.and_then(|member| member.device_states.get(usize::from(end.device)));
        !device.is_some_and(|device| device.up && device.since_index < index)
    }

    /// Returns the id and the incarnation of the new member.
    fn admit(&mut self, index: u64, join: &Join<'_>, rules: Rules) -> Result<(u32, u64), Refusal> {
        let Join { name, boot, data_addr, http_addr, devices, store, .. } = *join;
        // Also for a node that has been here before: whoever is gone does not count.
        if self.alive().count() >= MEMBERS_MAX {
            let message = format!("the cluster has reached its limit of {MEMBERS_MAX} nodes");
            return refuse(RefusalCode::LimitExceeded, message);
        }
        let taken: usize = self.alive().map(Member::view_bytes_max).sum();
        let more = MemberView::bytes_max(name, data_addr, http_addr, devices.len());
        if taken + more > MEMBERS_VIEW_BYTES_MAX {
            let message = format!(
                "the nodes of the cluster take {taken} bytes of a view, at most {MEMBERS_VIEW_BYTES_MAX}; the {more} of node `{name}` do not fit (use fewer devices, or shorter names and addresses)"
            );
            return refuse(RefusalCode::LimitExceeded, message);
        }
        let known = self.named(name);
        let node = known.map_or(self.last_id + 1, |member| member.node);
        let incarnation = match known {
            Some(member) if is_on(Mutant::IncarnationReused) => member.incarnation,
            _ => index,
        };
        let mut placement = known.map(|member| member.placement.after_restart()).unwrap_or_default();
        placement.losses = known.and_then(|member| member.losses_after_restart(rules));
        placement.profile.store = store.cloned();
        placement.profile.large_clusters = join.large_clusters;
        placement.packed_journal = join.is_current;
        placement.upgraded = join.is_upgraded;
        placement.rules = join.rules;
        self.last_id = self.last_id.max(node);
        self.by_id.insert(
            node,
            Member {
                node,
                name: name.to_owned(),
                incarnation,
                boot,
                state: MemberState::Alive,
                since_index: index,
                data_addr: data_addr.to_owned(),
                http_addr: http_addr.to_owned(),
                quarantine_ms: None,
                devices: devices.to_vec(),
                device_states: vec![DeviceState::joined(index); devices.len()],
                types: join.types.clone(),
                placement,
            },
        );
        Ok((node, incarnation))
    }
}

impl Placement {
    /// Refuses a node that is invalid, or too old for the sets. `Some` is the answer to a join that is repeated.
    pub(crate) fn check_join(&self, join: &Join<'_>, rules: Rules) -> Result<Option<Outcome>, Refusal> {
        let name = join.name;
        validate::node_report(name, join.data_addr, join.http_addr, join.devices, &join.types, join.is_current)?;
        join.store.map_or(Ok(()), validate::store)?;
        validate::tables(join.tables, rules)?;
        if let Some(member) = self.members.named(name).filter(|member| member.is_alive()) {
            if member.boot == join.boot {
                return Ok(Some(Outcome::Joined { node: member.node, incarnation: member.incarnation }));
            }
            let message =
                format!("a node `{name}` is alive at {}; stop it, or wait until its lease has ended", member.data_addr);
            return refuse(RefusalCode::NameInUse, message);
        }
        if !join.large_clusters && self.is_large() {
            let message = format!("the cluster has more shards than node `{name}` supports; upgrade it");
            return refuse(RefusalCode::LimitExceeded, message);
        }
        if !join.is_current && rules >= Rules::V3 {
            self.check_no_wide_set(name)?;
        }
        if !join.is_upgraded {
            self.check_no_provenance_by_lineage(name)?;
        }
        if join.rules < Rules::V5 as u16 {
            self.check_no_key_columns(name)?;
            self.check_no_skip(name)?;
        }
        Ok(None)
    }

    /// Whether it has more shards, in one set or in all, than nodes of release d847c48 support. Such nodes are not admitted then.
    pub(crate) fn is_large(&self) -> bool {
        self.shards.by_id.len() > SHARDS_TOTAL_MAX || self.sets.all().any(|set| set.definition.shards > SHARDS_MAX)
    }

    /// Makes a member of a node that has passed [`Self::check_join`]. It gets shards from [`Self::gather`] on.
    pub(crate) fn admit(&mut self, join: &Join<'_>, cx: &mut Context<'_>) -> Result<Outcome, Refusal> {
        self.check_build(join.name, &join.types)?;
        let (node, incarnation) = self.members.admit(cx.index, join, cx.rules)?;
        cx.note(Part::Member(node));
        Ok(Outcome::Joined { node, incarnation })
    }

    /// Notes that a clock is off, or right again. Nothing to do if the incarnation is gone.
    pub(crate) fn quarantine(&mut self, incarnation: u64, offset_ms: Option<i64>, cx: &mut Context<'_>) -> Outcome {
        if let Some(member) = self.members.live_mut(incarnation) {
            member.quarantine_ms = offset_ms;
            self.place_pending(cx);
        }
        Outcome::Done
    }

    /// Leaves whatever they owned pending. Returns false if all of them are gone already.
    pub(crate) fn members_gone(&mut self, incarnations: &[u64], state: MemberState, cx: &mut Context<'_>) -> bool {
        let is_going = |member: &&mut Member| member.is_alive() && incarnations.contains(&member.incarnation);
        let mut is_changed = false;
        for member in self.members.by_id.values_mut().filter(is_going) {
            (member.state, member.since_index) = (state, cx.index);
            cx.note(Part::Member(member.node));
            is_changed = true;
        }
        if is_changed {
            self.orphan_shards(|owner| incarnations.contains(&owner.incarnation), cx);
        }
        is_changed
    }

    /// Forgets the nodes that have been gone longest, beyond [`GONE_KEPT`].
    pub(crate) fn forget_gone(&mut self) {
        let mut gone: Vec<(u64, u32)> =
            self.members.all().filter(|m| !m.is_alive()).map(|m| (m.since_index, m.node)).collect();
        gone.sort_unstable();
        let surplus = gone.len().saturating_sub(GONE_KEPT);
        for (_, node) in gone.into_iter().take(surplus) {
            self.members.by_id.remove(&node);
        }
    }

    /// A node has opened the store of a group, and may get that group's shards.
    pub(crate) fn store_opened(&mut self, incarnation: u64, store: &str, cx: &mut Context<'_>) {
        if let Some(member) = self.members.live_mut(incarnation) {
            remember_store(&mut member.placement.opened_stores, store);
            self.capacity_added(cx.index);
            self.place_pending(cx);
        }
    }
}
