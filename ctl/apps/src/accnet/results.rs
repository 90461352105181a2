//! What a run finds, from the states of the actors. Each finding is traced to its entries here.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ringfleet_app_actors::accnet::account::Statement;
use ringfleet_app_actors::accnet::finding::{Evidence, Test};
use ringfleet_app_actors::accnet::trail::{Moved, Pair};

use super::ledger::Ledger;
use crate::driver::feed::difference;

/// An account with so many postings is busy.
pub(super) const BUSY_POSTINGS: u32 = 20;

/// The flows from each credited account to each debited one.
pub(super) type Network = BTreeMap<(u32, u32), Moved>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Finding {
    pub test: Test,
    /// The amount at issue.
    pub cents: i64,
    pub entries: BTreeSet<u32>,
    /// Those of a cycle in order, the two of a pair, or the one that fails Benford's test.
    pub accounts: Vec<u32>,
}

#[derive(Debug)]
pub(super) struct Results {
    pub accounts: Vec<Statement>,
    pub network: Network,
    /// By test, the largest first.
    pub findings: Vec<Finding>,
}

impl Finding {
    pub(super) fn new(test: Test, cents: i64) -> Self {
        Self { test, cents, entries: BTreeSet::new(), accounts: Vec::new() }
    }
}

impl Results {
    pub(super) fn new(ledger: &Ledger, accounts: Vec<Statement>, pairs: &[(u64, Pair)], evidence: &[Evidence]) -> Self {
        let network = Network::from_iter(pairs.iter().map(|(key, it)| (((key >> 32) as u32, *key as u32), it.moved)));
        let mut findings = BTreeMap::<(Test, u64), Finding>::new();
        for Evidence { subject, cents, items, test } in evidence {
            let finding = findings.entry((*test, *subject)).or_insert_with(|| Finding::new(*test, *cents));
            if *test == Test::Cycle {
                let flows = items.iter().map(|flow| ledger.flows[*flow as usize].1);
                (finding.entries, finding.accounts) = flows.map(|flow| (flow.entry, flow.from)).unzip();
            } else {
                finding.entries.extend(items.iter());
            }
        }

        // These two tests need the totals.
        let is_busy = |account: u32| accounts[account as usize].postings >= BUSY_POSTINGS;
        for (&(from, to), moved) in &network {
            if moved.first_entry == moved.last_entry && from != to && is_busy(from) && is_busy(to) {
                let (test, entries) = (Test::RarePair, [moved.first_entry].into());
                let finding = Finding { test, cents: moved.cents, entries, accounts: vec![from, to] };
                findings.insert((test, (u64::from(from) << 32) | u64::from(to)), finding);
            }
        }
        for (number, entry) in (0..).zip(&ledger.entries) {
            for posting in entry.postings.iter().filter(|posting| posting.cents != 0) {
                let (account, cents) = (posting.account, posting.cents.abs());
                if cents / 10_i64.pow(cents.ilog10()) == i64::from(accounts[account as usize].excess_digit) {
                    let new = || Finding { accounts: vec![account], ..Finding::new(Test::Benford, 0) };
                    let finding = findings.entry((Test::Benford, account.into())).or_insert_with(new);
                    finding.cents += cents;
                    finding.entries.insert(number);
                }
            }
        }
        Self::sorted(accounts, network, findings.into_values().collect())
    }

    pub(super) fn sorted(accounts: Vec<Statement>, network: Network, mut findings: Vec<Finding>) -> Self {
        let rank = |finding: &Finding| (finding.test, Reverse(finding.cents.abs()));
        findings.sort_unstable_by(|a, b| rank(a).cmp(&rank(b)).then_with(|| a.cmp(b)));
        Self { accounts, network, findings }
    }

    /// The first difference in words; `None` if there is none.
    pub(super) fn difference(&self, reference: &Self) -> Option<String> {
        difference("account", &self.accounts, &reference.accounts)
            .or_else(|| difference("pair", &self.network, &reference.network))
            .or_else(|| difference("finding", &self.findings, &reference.findings))
    }
}
