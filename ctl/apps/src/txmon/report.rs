//! The results as tables: alerts by rule and version, the latest evidence, and the cases to look at first.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ringfleet_actors::txmon::account::AccountReport;
use ringfleet_actors::txmon::v2::rules::Rule;
use ringfleet_commands::out::{Table, thousands};

use super::ledger::{Accounts, Entry, RULE_NAMES, Scenario, name};
use super::results::{AlertRow, Results};
use crate::driver::output::brief;

/// Cases that are printed.
const TOP: usize = 5;

pub(super) fn text(results: &Results, scenario: &Scenario) -> String {
    let total = |count: fn(&AccountReport) -> u32| thousands(results.accounts.values().map(count).map(u64::from).sum());
    format!(
        "ALERTS BY RULE AND VERSION, switched after transaction {}\n{}\nLATEST ALERT OF EACH RULE\n{}\n{}\n\
         {} accounts, {} payments, {} deposits, all balances together {}\n\n",
        thousands(scenario.switch_at() as u64),
        by_rule(&results.alerts, scenario),
        latest(&results.alerts, &scenario.accounts),
        cases(&results.alerts, &scenario.accounts),
        thousands(results.accounts.len() as u64),
        total(|account| account.paid),
        total(|account| account.deposits),
        money(results.accounts.values().map(|account| account.balance_cents).sum::<i64>().unsigned_abs()),
    )
}

fn money(cents: u64) -> String {
    format!("{}.{:02}", thousands(cents / 100), cents % 100)
}

fn by_rule(alerts: &[AlertRow], scenario: &Scenario) -> String {
    let versions = scenario.policies.each_ref().map(|policy| policy.versions);
    let [before, after] = versions.map(|(rules, model)| format!("RULES {rules} MODEL {model}"));
    let mut table = Table::new(&["RULE", &before, &after, "ACCOUNTS", "NO LABEL", "LABELLED", "FOUND", "RECALL"]);
    let labelled: Vec<&Entry> = scenario.ledger.iter().filter(|entry| entry.label.is_some()).collect();
    let suspects = BTreeSet::from_iter(labelled.iter().map(|entry| entry.suspect()));
    for (rule, name) in RULE_NAMES {
        let raised = alerts.iter().filter(|alert| alert.rule == rule);
        let [before, after] = versions.map(|it| raised.clone().filter(|alert| alert.versions == it).count());
        let alerted = BTreeSet::from_iter(raised.map(|alert| alert.account));
        let known = BTreeSet::from_iter(labelled.iter().filter(|it| it.label == Some(rule)).map(|it| it.suspect()));
        let found = alerted.intersection(&known).count();
        let counts = [before, after, alerted.len(), alerted.difference(&suspects).count(), known.len(), found];
        let recall = (100 * found).checked_div(known.len()).map_or("-".to_owned(), |percent| format!("{percent}%"));
        table.row([name.to_owned()].into_iter().chain(counts.map(|count| thousands(count as u64))).chain([recall]));
    }
    table.render()
}

fn latest(alerts: &[AlertRow], accounts: &Accounts) -> String {
    let mut table = Table::new(&["RULE", "ACCOUNT", "FIRST", "LAST", "COUNT", "AMOUNT", "SCORE", "RULES", "MODEL"]);
    for alert in RULE_NAMES.iter().filter_map(|(rule, _)| alerts.iter().rfind(|alert| alert.rule == *rule)) {
        let score = f32::from_bits(alert.score_bits);
        table.row([
            name(alert.rule).to_owned(),
            brief(&accounts.name(alert.account)),
            alert.first_seq.to_string(),
            alert.last_seq.to_string(),
            alert.count.to_string(),
            money(alert.cents),
            if alert.rule == Rule::Model { format!("{score:.3}") } else { "-".to_owned() },
            alert.versions.0.to_string(),
            alert.versions.1.to_string(),
        ]);
    }
    table.render()
}

/// The accounts that the most rules point at, and among those the ones with the most money.
fn cases(alerts: &[AlertRow], accounts: &Accounts) -> String {
    let mut cases: BTreeMap<u32, (BTreeSet<Rule>, u64, u64)> = BTreeMap::new();
    for alert in alerts {
        let (rules, count, cents) = cases.entry(alert.account).or_default();
        rules.insert(alert.rule);
        (*count, *cents) = (*count + 1, alert.cents.max(*cents));
    }
    let mut cases = Vec::from_iter(cases);
    cases.sort_by_key(|(_, (rules, _, cents))| Reverse((rules.len(), *cents)));
    let mut table = Table::new(&["ACCOUNT", "ALERTS", "LARGEST", "RULES"]);
    for (account, (rules, count, cents)) in cases.iter().take(TOP) {
        let rules: Vec<_> = rules.iter().copied().map(name).collect();
        table.row([brief(&accounts.name(*account)), thousands(*count), money(*cents), rules.join(", ")]);
    }
    format!("TOP CASES of {}\n{}", thousands(cases.len() as u64), table.render())
}
