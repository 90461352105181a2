//! What the client sends, in order: postings, the switch of rules and model, and the asks at the end of each day.

use std::collections::BTreeMap;
use std::ops::Range;

use ringfleet_actors::txmon::ledger::Kind;
use ringfleet_actors::txmon::v2::account::{Chain, InflowAsked, NoAlert, Onward, ReceiptsPending};
use ringfleet_actors::txmon::v2::case::RuleAlert;
use ringfleet_actors::txmon::{DAY_MS, TRACE_WINDOW_MS};
use ringfleet_client::ReplyRef;

use super::ledger::Scenario;

/// A transfer is followed when so many days after its own have ended.
const TRACE_DAYS: u32 = (TRACE_WINDOW_MS / DAY_MS) as u32;

pub(super) enum Step {
    /// Post these entries of the ledger.
    Post(Range<usize>),
    /// Flush, and replace the rules and the model.
    Switch,
    /// Ask until nothing is left, and tell the accounts what was found.
    Close(Close),
}

/// The end of a day: the asks that are left, and the alerts so far, each with its account.
#[derive(Default)]
pub(super) struct Close {
    pub inflows: Vec<(u64, InflowAsked)>,
    pub chains: Vec<(u64, Chain)>,
    pub found: Vec<(u64, RuleAlert)>,
}

impl Close {
    /// Takes the reply to an ask from `inflows`. `None` if it is of another type.
    pub(super) fn inflow_answered(&mut self, (payee, asked): (u64, InflowAsked), reply: ReplyRef<'_>) -> Option<()> {
        if reply.message::<ReceiptsPending>().is_some() {
            self.inflows.push((payee, asked));
        } else if reply.message::<NoAlert>().is_none() {
            self.found.push((payee, reply.message()?));
        }
        Some(())
    }

    /// Takes the reply to an ask from `chains`. `None` if it is of another type.
    pub(super) fn chain_answered(&mut self, (_, chain): (u64, Chain), reply: ReplyRef<'_>) -> Option<()> {
        let Some(Onward { count, to, cents, seq }) = reply.message() else {
            self.found.push((chain.origin.into(), reply.message()?));
            return Some(());
        };
        let longer =
            |at: usize| (to[at].into(), Chain { cents: cents[at], seq: seq[at], hops: chain.hops + 1, ..chain });
        self.chains.extend((0..to.len().min(count as usize)).map(longer));
        Some(())
    }
}

/// The steps. They do not depend on the rules: the accounts decide what matters.
pub(super) fn steps(scenario: &Scenario) -> Vec<Step> {
    let ledger = &scenario.ledger;
    let (mut closes, mut inflows) = (BTreeMap::<u32, Close>::new(), BTreeMap::<(u32, u32), u32>::new());
    for (seq, entry) in (1..).zip(ledger).filter(|(_, entry)| entry.transaction.kind == Kind::Transfer) {
        let t = entry.transaction;
        let (first_ms, origin, cents) = (t.time_ms, t.payer, t.cents);
        let chain = Chain { first_ms, origin, first_cents: cents, first_seq: seq, cents, seq, hops: 1 };
        closes.entry(entry.day() + TRACE_DAYS).or_default().chains.push((t.payee.into(), chain));
        *inflows.entry((entry.day(), t.payee)).or_default() += 1;
    }
    for ((day, payee), transfers) in inflows {
        closes.entry(day).or_default().inflows.push((payee.into(), InflowAsked { day, transfers }));
    }
    let after_its_day = |(day, close)| (ledger.partition_point(|entry| entry.day() <= day), Step::Close(close));
    let mut pauses = vec![(scenario.switch_at(), Step::Switch)];
    pauses.extend(closes.into_iter().map(after_its_day));
    // Stable: the switch comes before a close at the same place.
    pauses.sort_by_key(|(posted, _)| *posted);
    let (mut steps, mut posted) = (Vec::new(), 0);
    for (until, step) in pauses {
        steps.extend([Step::Post(posted..until), step]);
        posted = until;
    }
    steps.push(Step::Post(posted..ledger.len()));
    steps
}
