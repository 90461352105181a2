//! What a run finds, and how two runs are compared.

use std::collections::{BTreeMap, BTreeSet};

use ringfleet_actors::txmon::account::AccountReport;
use ringfleet_actors::txmon::v2::case::RuleAlert;
use ringfleet_actors::txmon::v2::rules::Rule;

/// An alert with its account. Rows sort by their last transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct AlertRow {
    pub last_seq: u32,
    pub first_seq: u32,
    pub account: u32,
    pub rule: Rule,
    pub count: u16,
    pub cents: u64,
    pub score_bits: u32,
    /// Of the rules and the model.
    pub versions: (u32, u32),
}

impl AlertRow {
    pub(super) fn of(account: u32, alert: &RuleAlert) -> Self {
        let RuleAlert { cents, first_seq, last_seq, rules_version, model_version, score, count, rule } = *alert;
        let (score_bits, versions) = (score.to_bits(), (rules_version, model_version));
        Self { last_seq, first_seq, account, rule, count, cents, score_bits, versions }
    }
}

#[derive(Debug, Default)]
pub(super) struct Results {
    /// Sorted.
    pub alerts: Vec<AlertRow>,
    pub accounts: BTreeMap<u32, AccountReport>,
}

impl Results {
    /// The first difference in words; `None` if there is none.
    pub(super) fn difference(&self, other: &Self) -> Option<String> {
        let (ours, theirs) = (&self.alerts, &other.alerts);
        if let Some(at) = (0..ours.len().max(theirs.len())).find(|&at| ours.get(at) != theirs.get(at)) {
            let counts = format!("{} alerts and {}", ours.len(), theirs.len());
            return Some(format!("{counts}; the first difference: {:?} is not {:?}", ours.get(at), theirs.get(at)));
        }
        let accounts: BTreeSet<&u32> = self.accounts.keys().chain(other.accounts.keys()).collect();
        accounts.into_iter().find_map(|account| {
            let (ours, theirs) = (self.accounts.get(account), other.accounts.get(account));
            (ours != theirs).then(|| format!("account {account}: {ours:?} is not {theirs:?}"))
        })
    }
}
