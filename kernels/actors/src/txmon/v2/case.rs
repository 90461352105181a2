//! `txmon.v2.case`: the alerts of one account, on the pages that [`places`](crate::txmon::case::places) names.

use ringfleet_actor::prelude::*;

use super::rules::Rule;
use crate::txmon::case::{AlertAsked, PAGE_ALERTS};

/// Every alert. The publisher's key is the account's number.
pub const ALERTS: Topic<RuleAlert> = Topic::new("txmon.v2.alerts");

/// An alert, with its evidence and the versions behind it.
#[message]
#[derive(Debug, Default, PartialEq)]
pub struct RuleAlert {
    /// The sum of the transactions. For a round trip or a change of country, the last one.
    pub cents: u64,
    /// The number of the first transaction.
    pub first_seq: u32,
    /// The number of the last one.
    pub last_seq: u32,
    /// The version of `txmon.rules`; 0: the defaults.
    pub rules_version: u32,
    /// The version of `txmon.model`; 0: none.
    pub model_version: u32,
    /// The model's score; 0 for any other rule.
    pub score: f32,
    /// How many transactions, up to 65,535.
    pub count: u16,
    /// What it is about.
    pub rule: Rule,
}

/// A page of a case.
#[actor(name = "txmon.v2.case", max_sends = 1)]
#[derive(Debug, Default)]
pub struct Case {
    page: [RuleAlert; PAGE_ALERTS as usize],
    kept: u32,
}

#[handlers]
impl Case {
    fn on_rule_alert(&mut self, m: &RuleAlert, ctx: &mut Ctx) {
        self.page[self.kept as usize] = *m;
        self.kept += 1;
    }

    fn on_alert_asked(&mut self, m: &AlertAsked, ctx: &mut Ctx) {
        if m.at >= self.kept {
            ctx.fail(1)
        }
        ctx.reply(&self.page[m.at as usize])
    }
}
