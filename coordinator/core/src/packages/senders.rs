//! Whether the sets that send to each other agree on their messages (from [`Rules::V5`] on). See `docs/internals/packages.md`.
//!
//! A node settles the layouts within one type. Between types, a change is refused if a set could misread another's message, or would
//! stop reading it.

use super::{Context, Held, Packages};
use crate::placement::Placement;
use crate::rules::Rules;
use crate::security::Tenants;
use ringfleet_abi::hash::fnv1a32;
use ringfleet_abi::limits::MESSAGE_BYTES_MAX;
use ringfleet_control::layouts::{Inheritance, MessageLayout, Reading, Recipient};
use ringfleet_control::packages::{ChangeOptions, Description};
use ringfleet_control::tenants::{guest_name, local_name, tenant_of};
use ringfleet_control::{Refusal, RefusalCode, SetDefinition, SetState, TypeReport};
use std::collections::BTreeSet;

/// The layouts that a restore may bring along: those of several versions, each with its earlier ones.
const LAYOUTS_MAX: usize = 1024;

/// A build or version of a type.
#[derive(Clone, Copy)]
struct Code<'a> {
    report: &'a TypeReport,
    /// Not known of a linked type, or of a version that was put under earlier rules.
    sends: Option<&'a [(u16, Recipient)]>,
    is_linked: bool,
}

/// A set with its code.
#[derive(Clone, Copy)]
struct Party<'a> {
    set: &'a str,
    code: Code<'a>,
    /// The other tenants that may send to it.
    guests: Option<&'a BTreeSet<String>>,
}

/// The sets, and who may reach them.
#[derive(Clone, Copy)]
pub(crate) struct Network<'a> {
    pub(crate) placement: &'a Placement,
    pub(crate) tenants: &'a Tenants,
}

impl<'a> Network<'a> {
    fn party(self, set: &'a str, code: Code<'a>) -> Party<'a> {
        Party { set, code, guests: self.tenants.guests_of(set, self.placement.sets()) }
    }
}

/// A message that one set may send to another.
struct Flow {
    layout: MessageLayout,
    /// Whether the sender's code names the receiver.
    is_named: bool,
    /// The kinds of the receiver's requests that it answers.
    answers: BTreeSet<u16>,
    reading: Reading,
}

impl<'a> Code<'a> {
    fn of(description: &'a Description) -> Self {
        Self { report: &description.report, sends: description.sends.as_deref(), is_linked: false }
    }

    const fn linked(report: &'a TypeReport) -> Self {
        Self { report, sends: None, is_linked: true }
    }

    fn recipients(self, kind: u16) -> impl Iterator<Item = Recipient> + 'a {
        let known = self.sends.into_iter().flatten().filter(move |(sent, _)| *sent == kind).map(|(_, to)| *to);
        known.chain(self.sends.is_none().then_some(Recipient::AnySet))
    }

    fn handles(self, kind: u16) -> bool {
        self.report.handles.iter().any(|message| message.kind == kind)
    }
}

impl Party<'_> {
    fn names(self, recipient: Recipient, other: Party<'_>) -> bool {
        let is_tag_of = |name: &str| recipient == Recipient::Set(fnv1a32(name.as_bytes()));
        recipient == Recipient::OwnSet && self.set == other.set
            || self.is_beside(other) && is_tag_of(local_name(other.set))
            || self.reaches(other) && is_tag_of(&guest_name(other.set))
    }

    fn reaches(self, other: Party<'_>) -> bool {
        self.is_beside(other) || other.guests.is_some_and(|guests| guests.contains(tenant_of(self.set)))
    }

    fn is_beside(self, other: Party<'_>) -> bool {
        tenant_of(self.set) == tenant_of(other.set)
    }

    fn may_tell(self, kind: u16, other: Party<'_>) -> bool {
        self.code.recipients(kind).any(|to| self.names(to, other) || to == Recipient::AnySet && self.reaches(other))
    }

    fn flows(self, receiver: Party<'_>) -> Vec<Flow> {
        let (report, mut layouts, mut flows) = (self.code.report, None, Vec::new());
        for message in &report.replies {
            let recipients = || self.code.recipients(message.kind);
            let asked = |to| if let Recipient::SenderOf(request) = to { Some(request) } else { None };
            let asks = |request: &u16| {
                receiver.code.report.replies.iter().any(|it| it.kind == *request) && receiver.may_tell(*request, self)
            };
            let answers = BTreeSet::from_iter(recipients().filter_map(asked).filter(asks));
            let may_answer =
                !answers.is_empty() || self.is_beside(receiver) && recipients().any(|to| to == Recipient::AnySender);
            if may_answer || self.may_tell(message.kind, receiver) {
                let (layout, is_named) = (report.layout_of(message), recipients().any(|to| self.names(to, receiver)));
                let reading = layout.reading(layouts.get_or_insert_with(|| receiver.code.report.layouts()));
                flows.push(Flow { layout, is_named, answers, reading });
            }
        }
        flows
    }

    /// What `receiver` would take one of its messages for.
    fn misreading(self, layout: &MessageLayout, receiver: Party<'_>) -> Option<String> {
        let own = receiver.code.report.layouts().into_iter().find(|it| it.is_read && layout.is_mistaken_for(it))?;
        let (from, to) = (self.set, receiver.set);
        Some(format!(
            "set `{from}` sends {layout}, which set `{to}` would misread as {own}; give one of the two messages another name"
        ))
    }

    /// What goes wrong with its messages to `receiver`. `before` are those two until now, and `is_fresh` says that one of the sets is new.
    fn clash(self, receiver: Party<'_>, before: Option<(Party<'_>, Party<'_>)>, is_fresh: bool) -> Option<String> {
        let earlier = before.map(|(sender, receiver)| sender.flows(receiver)).unwrap_or_default();
        let (from, to, ty) = (self.set, receiver.set, &receiver.code.report.name);
        self.flows(receiver).into_iter().find_map(|Flow { layout, is_named, answers, reading }| {
            let same = earlier.iter().find(|it| it.layout.name == layout.name).map(|it| it.reading);
            // A reply under a new name takes the place of those that the request had.
            let replaced = || earlier.iter().filter(|it| !it.answers.is_disjoint(&answers)).map(|it| it.reading).max();
            let was = same.or_else(replaced);
            // A linked type that handles the message is its likely recipient.
            let is_likely_own = self.code.is_linked && self.code.handles(layout.kind());
            match reading {
                Reading::Wrong if is_fresh || same != Some(Reading::Wrong) => self.misreading(&layout, receiver),
                Reading::Rejected if was == Some(Reading::Right) && !is_likely_own || is_named && (is_fresh || was.is_none()) => {
                    Some(format!(
                        "set `{from}` sends {layout}, which set `{to}` would not handle; `{ty}` must handle a message before it is sent, \
                         and until it no longer is, so deploy the types in that order"
                    ))
                }
                _ => None,
            }
        })
    }

    /// What goes wrong in either direction when it takes the place of `old`.
    fn clash_with(self, other: Party<'_>, old: Option<Party<'_>>, is_fresh: bool) -> Option<String> {
        let sent = self.clash(other, old.map(|old| (old, other)), is_fresh);
        sent.or_else(|| other.clash(self, old.map(|old| (other, old)), is_fresh))
    }
}

impl Packages {
    /// Each uploaded type with the tag of each set that the handlers of its current version name.
    pub(crate) fn named_sets(&self) -> impl Iterator<Item = (&str, u32)> {
        self.by_name.iter().flat_map(|(name, ty)| {
            let sends = ty.current.iter().filter_map(|it| it.description.as_ref()?.sends.as_ref()).flatten();
            sends.filter_map(|(_, to)| if let Recipient::Set(tag) = to { Some((name.as_str(), *tag)) } else { None })
        })
    }

    /// The versions of an uploaded type that run or may be about to, or the builds of a linked one.
    fn codes<'a>(&'a self, name: &str, placement: &'a Placement) -> Vec<Code<'a>> {
        if let Ok(ty) = self.known(name) {
            let is_real = ty.switch.as_ref().is_some_and(|switch| !switch.options.dry_run);
            let held = ty.current.iter().chain(ty.staged.iter().filter(|_| is_real));
            return held.filter_map(|it| it.description.as_ref()).map(Code::of).collect();
        }
        let mut seen = BTreeSet::new();
        let reports = placement.members().alive().filter_map(|member| member.actor_type(name));
        reports.filter(|it| seen.insert(it.code_hash)).map(Code::linked).collect()
    }

    /// The sets from before the record `index` whose messages with the type `name` are checked. Linked types are built together.
    fn others<'a>(&'a self, name: &str, index: u64, network: Network<'a>) -> Vec<Party<'a>> {
        let placement = network.placement;
        // A set that is being recreated comes back without a further check.
        let sets = placement.sets().all().filter(|set| set.state == SetState::Active || set.is_replaced());
        let sets = sets.filter(|set| set.since_index < index);
        let is_checked = |other: &str| other != name && (self.known(name).is_ok() || self.known(other).is_ok());
        let parties = sets.filter(|set| is_checked(&set.definition.actor_type)).flat_map(|set| {
            self.codes(&set.definition.actor_type, placement)
                .into_iter()
                .map(move |code| network.party(set.name(), code))
        });
        parties.collect()
    }

    /// Why a staged version cannot run beside the other sets.
    pub(super) fn misfit_of_messages(&self, name: &str, staged: &Held, network: Network<'_>) -> Option<String> {
        let ty = self.by_name.get(name).filter(|_| staged.inheritance.is_some())?;
        let (old, new) = (Code::of(ty.current.as_ref()?.description.as_ref()?), Code::of(staged.description.as_ref()?));
        let (others, sets) = (self.others(name, u64::MAX, network), || super::sets_of(network.placement, name));
        // Without a succession, the sets are to be created again.
        let drains = staged.succession.as_ref().is_some_and(|it| !it.options.drop_messages);
        sets().find_map(|set| {
            let [was, is] = [old, new].map(|code| network.party(set.name(), code));
            let mut own = sets().filter(|_| drains).flat_map(|from| network.party(from.name(), old).flows(is));
            if let Some(flow) = own.find(|it| it.is_named && it.reading != Reading::Right && old.handles(it.layout.kind())) {
                return Some(format!(
                    "the running version sends {} to set `{}`, and the new one does not handle that; keep the handler for one more \
                     deployment, or drop those in flight with --drop-messages",
                    flow.layout, is.set
                ));
            }
            others.iter().find_map(|other| is.clash_with(*other, Some(was), staged.succession.is_none()))
        })
    }

    /// Refuses a new set that would not agree with the others. Those of the same record come from one checkpoint.
    pub(crate) fn check_messages_of_set(
        &self,
        definition: &SetDefinition,
        (index, rules): (u64, Rules),
        network: Network<'_>,
    ) -> Result<(), Refusal> {
        if rules < Rules::V5 || self.by_name.is_empty() {
            return Ok(());
        }
        let (name, set) = (&definition.actor_type, &definition.name);
        let others = self.others(name, index, network);
        let clash = |code| {
            let own = network.party(set, code);
            others.iter().find_map(|other| {
                let cause = own.clash_with(*other, None, true)?;
                // C11: a tenant's operator learns nothing of another tenant's sets.
                Some(if own.is_beside(*other) {
                    cause
                } else {
                    format!(
                        "set `{set}` and a set of another tenant exchange a message, and their types disagree on it"
                    )
                })
            })
        };
        self.codes(name, network.placement)
            .into_iter()
            .find_map(clash)
            .map_or(Ok(()), |cause| Err(Refusal::new(RefusalCode::BadRequest, cause)))
    }

    /// Refuses a grant under which a set and one of its guest would misread each other.
    pub(crate) fn check_messages_of_guest(
        &self,
        (set, tenant): (&str, &str),
        rules: Rules,
        network: Network<'_>,
    ) -> Result<(), Refusal> {
        let granted = network.placement.sets().named(set).filter(|_| rules >= Rules::V5 && tenant_of(set) != tenant);
        let Some(name) = granted.map(|it| &it.definition.actor_type) else { return Ok(()) };
        let (guests, others) = (BTreeSet::from([tenant.to_owned()]), self.others(name, u64::MAX, network));
        for code in self.codes(name, network.placement) {
            let own = Party { set, code, guests: Some(&guests) };
            for &guest in others.iter().filter(|it| tenant_of(it.set) == tenant) {
                for (from, to) in [(guest, own), (own, guest)] {
                    if let Some(cause) = from.flows(to).iter().find_map(|it| from.misreading(&it.layout, to)) {
                        return Err(Refusal::new(RefusalCode::BadRequest, cause));
                    }
                }
            }
        }
        Ok(())
    }

    /// Refuses a node that has no adapters while a type needs them, or whose new build of a linked type does not agree with the uploaded ones.
    pub(crate) fn check_messages_of_node(
        &self,
        (node, types): (&str, &[TypeReport]),
        (implemented, rules): (u16, Rules),
        network: Network<'_>,
    ) -> Result<(), Refusal> {
        if rules < Rules::V5 || self.by_name.is_empty() {
            return Ok(());
        }
        let has_earlier = |held: &Held| match &held.description {
            Some(description) => description.report.earlier_layouts().next().is_some(),
            None => held.inheritance.as_ref().is_some_and(|it| !it.binding.is_empty() || !it.optional.is_empty()),
        };
        let is_old = implemented < Rules::V5 as u16;
        if let Some((name, _)) = self.by_name.iter().find(|(_, ty)| is_old && ty.held().any(has_earlier)) {
            let message = format!(
                "the messages of actor type `{name}` have changed, which node {node} cannot follow; upgrade it"
            );
            return Err(Refusal::new(RefusalCode::UpgradeRequired, message));
        }
        let clash = |report: &TypeReport| {
            let running = self.codes(&report.name, network.placement);
            let old = running.first().filter(|_| running.iter().all(|it| it.report.code_hash != report.code_hash))?;
            let others = self.others(&report.name, u64::MAX, network);
            super::sets_of(network.placement, &report.name).find_map(|set| {
                let [was, is] = [*old, Code::linked(report)].map(|code| network.party(set.name(), code));
                others.iter().find_map(|other| is.clash_with(*other, Some(was), false))
            })
        };
        let refusal =
            |cause| Refusal::new(RefusalCode::LayoutChanged, format!("with the build of node {node}, {cause}"));
        types.iter().find_map(clash).map_or(Ok(()), |cause| Err(refusal(cause)))
    }

    /// What the next version of a type takes over. `None` while a node or coordinator has no adapters.
    pub(super) fn inheritance(
        &self,
        name: &str,
        has_sets: bool,
        options: &ChangeOptions,
        cx: &Context<'_>,
    ) -> Result<Option<Inheritance>, Refusal> {
        if options.has_row_defaults {
            cx.placement.members().check_implemented("a default of a table's row", Rules::V5, cx.rules)?;
        }
        if let Err(refusal) =
            cx.placement.members().check_implemented("an earlier layout of a message", Rules::V5, cx.rules)
        {
            return if options.layouts.is_empty() { Ok(None) } else { Err(refusal) };
        }
        if options.layouts.len() > LAYOUTS_MAX
            || options.layouts.iter().any(|it| usize::from(it.bytes) > MESSAGE_BYTES_MAX)
        {
            let message =
                format!("a put takes at most {LAYOUTS_MAX} earlier layouts, of at most {MESSAGE_BYTES_MAX} bytes");
            return Err(Refusal::new(RefusalCode::LimitExceeded, message));
        }
        let running = self.by_name.get(name).and_then(|ty| ty.current.as_ref()?.description.as_ref());
        Ok(Some(Inheritance::of(running.map(|it| &it.report), has_sets, options)))
    }

    /// The sets of the type that is being switched under this ticket, and the messages that they would no longer handle as `next`.
    pub(crate) fn unhandled(
        &self,
        ticket: u64,
        next: &TypeReport,
        placement: &Placement,
    ) -> Option<(Vec<String>, Vec<String>)> {
        let ty = self.by_name.get(&next.name).filter(|ty| ty.staged.as_ref().is_some_and(|it| it.ticket == ticket))?;
        let handled = ty.current.as_ref()?.description.as_ref()?.report.handles.iter();
        let removed =
            handled.filter(|old| next.handles.iter().all(|new| new.name != old.name)).map(|it| it.name.clone());
        Some((super::sets_of(placement, &next.name).map(|set| set.name().to_owned()).collect(), removed.collect()))
    }
}
