//! The input: transactions with their countries and labels, and the rules and models that judge them.

use ringfleet_abi::hash::fnv1a32;
use ringfleet_actors::txmon::DAY_MS;
use ringfleet_actors::txmon::ledger::Transaction;
use ringfleet_actors::txmon::v2::account::Posting;
use ringfleet_actors::txmon::v2::rules::{Rule, Rules};

/// Every rule with its name in labels and reports, in the order of the enum.
pub(super) const RULE_NAMES: [(Rule, &str); 8] = [
    (Rule::Velocity, "velocity"),
    (Rule::Structuring, "structuring"),
    (Rule::RoundTrip, "round_trip"),
    (Rule::Amount, "amount"),
    (Rule::Geography, "geography"),
    (Rule::FanIn, "fan_in"),
    (Rule::FanOut, "fan_out"),
    (Rule::Model, "model"),
];

pub(super) fn name(rule: Rule) -> &'static str {
    RULE_NAMES[rule as usize].1
}

/// The number that stands for a country's name, whatever its case; 0 for no name.
pub(super) fn country(name: &str) -> u32 {
    if name.is_empty() { 0 } else { fnv1a32(name.to_uppercase().as_bytes()).max(1) }
}

/// A row of the ledger. The one at index i has the number i + 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub transaction: Transaction,
    pub country: u32,
    /// The pattern that it is known to be part of. No rule looks at it.
    pub label: Option<Rule>,
}

impl Entry {
    pub(super) fn day(&self) -> u32 {
        (self.transaction.time_ms / DAY_MS) as u32
    }

    pub(super) fn posting(&self, seq: u32) -> Posting {
        let posted = self.transaction.posted(seq);
        let (time_ms, to, cents, kind) = (posted.time_ms, posted.to, posted.cents, posted.kind);
        Posting { time_ms, to, cents, seq, kind, country: self.country }
    }

    /// The account that its label is about.
    pub(super) fn suspect(&self) -> u32 {
        if self.label == Some(Rule::FanIn) { self.transaction.payee } else { self.transaction.account() }
    }
}

/// Rules and a model that are in force together.
#[derive(Clone, Debug)]
pub(super) struct Policy {
    pub rules: Rules,
    /// The imported model; empty for none.
    pub model: Vec<u8>,
    /// The versions of the two tables, once they are known.
    pub versions: (u32, u32),
}

/// The names of the accounts by their numbers. There are none if the file's own numbers are used.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Accounts(pub Vec<String>);

impl Accounts {
    /// As the user's file has it.
    pub(super) fn name(&self, account: u32) -> String {
        self.0.get(account as usize).cloned().unwrap_or_else(|| account.to_string())
    }
}

/// A ledger, and what judges it.
#[derive(Clone, Debug)]
pub(super) struct Scenario {
    pub ledger: Vec<Entry>,
    pub accounts: Accounts,
    /// Before and after the switch.
    pub policies: [Policy; 2],
}

impl Scenario {
    /// How many transactions are posted before the switch.
    pub(super) fn switch_at(&self) -> usize {
        self.ledger.len() / 2
    }
}
