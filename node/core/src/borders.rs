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

use crate::effects::Effects;
use crate::residence::Residence;

/// Refusals that wait for the shell. Further ones are not reported.
const TRESPASSES_MAX: usize = 64;

/// What the client of a link may reach.
#[derive(Clone, Debug, Default)]
pub(crate) struct Visitor {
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
pub(crate) struct Borders {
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

    /// Whether the set belongs to another tenant, which has granted it to the client's.
    #[inline]
    pub fn is_guest(&self, visitor: &Visitor, set: SetId) -> bool {
        !visitor.scope.is_limited() && self.known(set).is_some_and(|it| it.border.guests.contains(&visitor.tenant))
    }

    /// Whether a client may send to a set.
    #[inline]
    pub fn may_send(&self, visitor: &Visitor, set: SetId) -> bool {
        self.may_read(visitor, set) || self.is_guest(visitor, set)
    }

    /// Whether a client may get a reply, whose address a handler may have made up. Only workers and the agent make verdicts.
    #[inline]
    pub fn may_hear(&self, visitor: &Visitor, reply: &Envelope) -> bool {
        let from = SetId(reply.from_set);
        self.tenant_of(from) == visitor.tenant || reply.is_control() || self.is_guest(visitor, from)
    }

    /// Takes the sets that are granted or bounded.
    pub fn set_views(&mut self, views: &[BorderView]) {
        self.views = views.iter().map(|view| (view.set, view.clone())).collect();
    }

    /// Computes the border of each set of a view. Call it before devices hear of those sets.
    pub fn handle_view(&mut self, view: &NodeView, residence: &mut Residence, effects: &mut Effects) {
        let Borders { numbers, sets, views, .. } = self;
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
            residence.set_border(set.set_id(), border, effects);
        }
    }

    /// Notes for the audit log that the client of a link was denied an action on a set.
    #[cold]
    pub fn deny(&mut self, link: LinkId, action: &'static str, set: SetId) {
        if let Some(known) = self.known(set).filter(|_| self.trespasses.len() < TRESPASSES_MAX) {
            let set = known.name.clone();
            self.trespasses.push(Trespass { link, action, set });
        }
    }

    pub fn take_trespasses(&mut self) -> Vec<Trespass> {
        std::mem::take(&mut self.trespasses)
    }
}
