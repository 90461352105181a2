//! The border between tenants on a node (C11). See `docs/internals/tenants.md`.
//!
//! Devices keep handlers from sending to other tenants' actors. The agent checks all that passes a client's link: messages, reads,
//! replies and subscriptions. What is barred gets the answer for a set that does not exist.

use std::collections::BTreeMap;

use ringfleet_abi::hash::fnv1a32;
use ringfleet_abi::{Border, Envelope, SetId};
use ringfleet_control::NodeView;
use ringfleet_control::document::TENANT_DEFAULT;
use ringfleet_control::tenants::{BorderView, Scope, guest_name};
use ringfleet_proto::peer::LinkId;

use super::NodeProto;

/// Refusals that wait for the shell. Further ones are not reported.
const TRESPASSES_MAX: usize = 64;

/// What the client of a link may reach.
#[derive(Clone, Debug, Default)]
pub(super) struct Visitor {
    scope: Scope,
    /// The number of its tenant.
    pub tenant: u16,
}

impl Visitor {
    pub fn may_subscribe(&self, tag: u32) -> bool {
        !self.scope.is_limited() || self.scope.topics.iter().any(|topic| fnv1a32(topic.as_bytes()) == tag)
    }
}

/// A client has tried to reach a set that is not its to reach.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trespass {
    /// The client's link.
    pub link: LinkId,
    /// `tell` or `read`.
    pub action: &'static str,
    /// The set's full name.
    pub set: String,
}

#[derive(Debug)]
struct Known {
    name: String,
    border: Border,
}

#[derive(Debug, Default)]
pub(super) struct Borders {
    /// The number of each tenant but `default`.
    numbers: BTreeMap<String, u16>,
    /// By id. A deleted set stays, because what it has sent may still come. Ids are never reused.
    sets: Vec<Option<Known>>,
    views: BTreeMap<u16, BorderView>,
    trespasses: Vec<Trespass>,
}

/// A cluster creates fewer tenants in its life than there are numbers.
fn number(numbers: &mut BTreeMap<String, u16>, tenant: &str) -> u16 {
    if tenant == TENANT_DEFAULT {
        return 0;
    }
    let next = numbers.len() as u16 + 1;
    *numbers.entry(tenant.to_owned()).or_insert(next)
}

impl Borders {
    pub fn visitor(&mut self, scope: Scope) -> Visitor {
        Visitor { tenant: number(&mut self.numbers, &scope.tenant), scope }
    }

    /// Whether this node has met another tenant than `default`.
    #[inline]
    pub fn is_shared(&self) -> bool {
        !self.numbers.is_empty()
    }

    #[inline]
    fn known(&self, set: SetId) -> Option<&Known> {
        self.sets.get(usize::from(set.0))?.as_ref()
    }

    /// The number of the tenant of a set that has run here.
    #[inline]
    pub fn tenant_of(&self, set: SetId) -> u16 {
        self.known(set).map_or(0, |known| known.border.tenant)
    }

    /// Whether a client may see a set's states and keys.
    #[inline]
    pub fn may_read(&self, visitor: &Visitor, set: SetId) -> bool {
        self.known(set).is_some_and(|known| {
            known.border.tenant == visitor.tenant
                && (!visitor.scope.is_limited() || visitor.scope.may_read(&known.name))
        })
    }

    #[inline]
    fn is_guest(&self, visitor: &Visitor, set: SetId) -> bool {
        !visitor.scope.is_limited() && self.known(set).is_some_and(|it| it.border.guests.contains(&visitor.tenant))
    }

    #[inline]
    fn may_send(&self, visitor: &Visitor, set: SetId) -> bool {
        self.may_read(visitor, set) || self.is_guest(visitor, set)
    }

    /// Whether a client may get a reply, whose address a handler may have made up. Only workers and the agent make verdicts.
    #[inline]
    pub fn may_hear(&self, visitor: &Visitor, reply: &Envelope) -> bool {
        let from = SetId(reply.from_set);
        self.tenant_of(from) == visitor.tenant || reply.is_control() || self.is_guest(visitor, from)
    }
}

impl NodeProto {
    /// The sets that are granted or bounded. Call it before any view that is as new.
    #[doc(hidden)]
    pub fn handle_borders(&mut self, views: &[BorderView]) {
        self.links.borders.views = views.iter().map(|view| (view.set, view.clone())).collect();
    }

    /// The refusals since the last call, for the audit log.
    #[doc(hidden)]
    pub fn take_trespasses(&mut self) -> Vec<Trespass> {
        std::mem::take(&mut self.links.borders.trespasses)
    }

    /// Before devices hear of the view's sets.
    pub(super) fn see_borders(&mut self, view: &NodeView) {
        let Borders { numbers, sets, views, .. } = &mut self.links.borders;
        for set in &view.sets {
            let mut border = Border { tenant: number(numbers, &set.tenant), ..Border::DEFAULT };
            if let Some(BorderView { guests, actors_per_shard, .. }) = views.get(&set.set) {
                border.guests.iter_mut().zip(guests).for_each(|(place, guest)| *place = number(numbers, guest));
                border.guest_tag = fnv1a32(guest_name(&set.name).as_bytes());
                border.actors_per_shard = actors_per_shard.unwrap_or(u32::MAX);
            }
            let at = usize::from(set.set);
            sets.resize_with(sets.len().max(at + 1), || None);
            sets[at].get_or_insert_with(|| Known { name: set.name.clone(), border }).border = border;
            self.residence.set_border(set.set_id(), border, &mut self.effects);
        }
    }

    /// C11: whether the client of a link may see a set's states, keys and producers. A refusal is reported.
    pub(super) fn may_read(&mut self, link: LinkId, set: SetId) -> bool {
        self.admits(link, set, "read", Borders::may_read)
    }

    pub(super) fn is_guest(&self, link: LinkId, set: SetId) -> bool {
        self.links.get(link).is_some_and(|link| self.links.borders.is_guest(&link.visitor, set))
    }

    /// C11: whether it may send to the set, which is its own or granted to it. A refusal is reported.
    #[inline]
    pub(super) fn may_send(&mut self, link: LinkId, set: SetId) -> bool {
        self.admits(link, set, "tell", Borders::may_send)
    }

    #[inline]
    fn admits(
        &mut self,
        link: LinkId,
        set: SetId,
        action: &'static str,
        may: impl Fn(&Borders, &Visitor, SetId) -> bool,
    ) -> bool {
        if self.links.get(link).is_some_and(|it| may(&self.links.borders, &it.visitor, set)) {
            return true;
        }
        let borders = &mut self.links.borders;
        if let Some(known) = borders.known(set).filter(|_| borders.trespasses.len() < TRESPASSES_MAX) {
            let set = known.name.clone();
            borders.trespasses.push(Trespass { link, action, set });
        }
        false
    }
}
