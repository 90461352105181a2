//! The layouts that programs outside the cluster may have compiled in (from [`Rules::V5`] on).
//!
//! New sets need no earlier layouts for their own messages. But a program finds them under the old names, also one that starts later, and
//! nodes see only the kind and the size of what it sends. So a type remembers what it has served, even after its deletion.

use super::{Context, Uploaded, sets_of};
use crate::rules::Rules;
use ringfleet_control::layouts::{EARLIER_LAYOUTS_MAX, MessageLayout, Recipient};
use ringfleet_control::packages::Description;

record! {
    /// What the sets of a type have exchanged with clients.
    #[derive(Default)]
    pub(super) struct Served {
        /// Oldest first.
        layouts: Vec<MessageLayout>,
        /// The ticket of the last version that has had a set.
        ticket: u64,
    }
}

impl Served {
    pub(super) const fn is_empty(&self) -> bool {
        self.layouts.is_empty() && self.ticket == 0
    }

    /// Forgets those that a version takes the place of, so that one consent is enough.
    pub(super) fn give_way_to(&mut self, version: &Description) {
        let new = of_clients(version);
        self.layouts.retain(|old| new.iter().all(|it| !old.is_mistaken_for(it)));
    }
}

/// The layouts that a version takes from clients, or sends to them.
fn of_clients(Description { report, sends, .. }: &Description) -> Vec<MessageLayout> {
    let reaches_clients = |to| matches!(to, Recipient::SenderOf(_) | Recipient::AnySender | Recipient::Topic);
    let is_sent = |kind| sends.as_ref().is_none_or(|all| all.iter().any(|it| it.0 == kind && reaches_clients(it.1)));
    report.layouts().into_iter().filter(|it| it.is_read || is_sent(it.kind())).collect()
}

impl Uploaded {
    pub(super) fn note_served(&mut self, name: &str, cx: &Context<'_>) {
        let is_new = |ticket| cx.rules >= Rules::V5 && ticket != self.served.ticket;
        let current =
            self.current.as_ref().filter(|it| is_new(it.ticket) && sets_of(cx.placement, name).next().is_some());
        let Some((ticket, description)) = current.and_then(|it| Some((it.ticket, it.description.as_ref()?))) else {
            return;
        };
        let (new, Served { layouts, .. }) = (of_clients(description), &mut self.served);
        layouts.retain(|old| new.iter().all(|it| !it.is_same(old)));
        layouts.drain(..layouts.len().saturating_sub(EARLIER_LAYOUTS_MAX));
        layouts.extend(new);
        self.served.ticket = ticket;
    }

    /// Why a program could misread the staged version, or be misread by it.
    pub(super) fn misfit_of_programs(&self, staged: &Description, cx: &Context<'_>) -> Option<String> {
        self.switch.as_ref().filter(|it| cx.has_had_programs && !it.options.allow_misread)?;
        of_clients(staged).iter().find_map(|new| {
            let old = self.served.layouts.iter().rfind(|old| old.is_mistaken_for(new))?;
            Some(format!(
                "message {old} becomes {new} and keeps its size, and a Rust program or a client of an earlier release has used this \
                 cluster; if that has the old fields compiled in, their bytes would be misread; give the message another name, or \
                 rebuild such programs and confirm with --allow-misread"
            ))
        })
    }
}
