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
const DENIALS_MAX: usize = 64;

/// The sets and topics that the client of a link may reach.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClientScope {
    scope: Scope,
    /// The number of the client's tenant.
    pub tenant: u16,
}

impl ClientScope {
    pub fn may_subscribe(&self, tag: u32) -> bool {
        !self.scope.is_limited() || self.scope.topics.iter().any(|topic| fnv1a32(topic.as_bytes()) == tag)
    }
}

/// A client's attempt to reach a set outside its scope.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessDenial {
    /// The client's link.
    pub link: LinkId,
    /// `tell` or `read`.
    pub action: &'static str,
    /// The set's full name.
    pub set: String,
}

#[derive(Debug)]
struct SetBorder {
    name: String,
    border: Border,
}

#[derive(Debug, Default)]
pub(crate) struct Borders {
    /// The number of each tenant but `default`.
    numbers: BTreeMap<String, u16>,
    /// The sets, by id. A deleted set stays, because its messages may still come. Ids are never reused.
    sets: Vec<Option<SetBorder>>,
    views: BTreeMap<u16, BorderView>,
    denials: Vec<AccessDenial>,
}

/// The number of a tenant, which is assigned on first use. A cluster creates fewer tenants in its life than there are numbers.
fn number(numbers: &mut BTreeMap<String, u16>, tenant: &str) -> u16 {
    if tenant == TENANT_DEFAULT {
        return 0;
    }
    let next = numbers.len() as u16 + 1;
    *numbers.entry(tenant.to_owned()).or_insert(next)
}

impl Borders {
    pub fn client_scope(&mut self, scope: Scope) -> ClientScope {
        ClientScope { tenant: number(&mut self.numbers, &scope.tenant), scope }
    }

    /// Whether this node has met another tenant than `default`.
    #[inline]
    pub fn is_shared(&self) -> bool {
        !self.numbers.is_empty()
    }

    #[inline]
    fn known(&self, set: SetId) -> Option<&SetBorder> {
        self.sets.get(usize::from(set.0))?.as_ref()
    }

    /// The number of the tenant of a set that has run here.
    #[inline]
    pub fn tenant_of(&self, set: SetId) -> u16 {
        self.known(set).map_or(0, |known| known.border.tenant)
    }

    /// Whether a client may see a set's states and keys.
    #[inline]
    pub fn may_read(&self, client_scope: &ClientScope, set: SetId) -> bool {
        self.known(set).is_some_and(|known| {
            known.border.tenant == client_scope.tenant
                && (!client_scope.scope.is_limited() || client_scope.scope.may_read(&known.name))
        })
    }

    /// Whether the set belongs to another tenant, which has granted it to the client's.
    #[inline]
    pub fn is_guest(&self, client_scope: &ClientScope, set: SetId) -> bool {
        !client_scope.scope.is_limited()
            && self.known(set).is_some_and(|it| it.border.guests.contains(&client_scope.tenant))
    }

    /// Whether a client may send to a set.
    #[inline]
    pub fn may_send(&self, client_scope: &ClientScope, set: SetId) -> bool {
        self.may_read(client_scope, set) || self.is_guest(client_scope, set)
    }

    /// Whether a client may get a reply, whose address a handler may have made up. Only workers and the agent make verdicts.
    #[inline]
    pub fn may_hear(&self, client_scope: &ClientScope, reply: &Envelope) -> bool {
        let from = SetId(reply.from_set);
        self.tenant_of(from) == client_scope.tenant || reply.is_control() || self.is_guest(client_scope, from)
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
            sets[at].get_or_insert_with(|| SetBorder { name: set.name.clone(), border }).border = border;
            residence.set_border(set.set_id(), border, effects);
        }
    }

    /// Notes for the audit log that the client of a link was denied an action on a set.
    #[cold]
    pub fn deny(&mut self, link: LinkId, action: &'static str, set: SetId) {
        if let Some(known) = self.known(set).filter(|_| self.denials.len() < DENIALS_MAX) {
            let set = known.name.clone();
            self.denials.push(AccessDenial { link, action, set });
        }
    }

    pub fn take_denials(&mut self) -> Vec<AccessDenial> {
        std::mem::take(&mut self.denials)
    }
}
