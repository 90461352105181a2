//! The reference: the same alerts from one loop over the ledger and a search, without rings, messages or a plan.
//! It shares only the limits and the model's scorer with the actors.

use std::collections::{BTreeMap, BTreeSet};

use ringfleet_abi::model;
use ringfleet_actors::txmon::account::AccountReport;
use ringfleet_actors::txmon::ledger::Kind;
use ringfleet_actors::txmon::v2::account::{DEPOSITS_MAX, HOPS_MAX, PAYERS_MAX};
use ringfleet_actors::txmon::v2::rules::{Rule, Rules};
use ringfleet_actors::txmon::{DAY_MS, REMEMBERED, TRACE_WINDOW_MS};

use super::features::{Habits, Numbered, payees, sum, transfers};
use super::ledger::{Policy, Scenario};
use super::results::{AlertRow, Results};

/// All that one account did.
#[derive(Default)]
struct History {
    report: AccountReport,
    habits: Habits,
    /// The last transaction with a country, and that country.
    located: Option<(Numbered, u32)>,
    /// Deposits that count for structuring and are in no alert.
    near: Vec<Numbered>,
    /// Transfers that were large enough for a round trip.
    large: Vec<Numbered>,
    muted_until_ms: BTreeMap<Rule, u64>,
}

pub(super) fn results(scenario: &Scenario) -> Results {
    let ledger = &scenario.ledger;
    let words = |policy: &Policy| policy.model.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect();
    let models: [Vec<u32>; 2] = scenario.policies.each_ref().map(words);
    let phase = |posted: usize| usize::from(posted >= scenario.switch_at());
    let policy_at = |time_ms| &scenario.policies[phase(ledger.partition_point(|it| it.transaction.time_ms < time_ms))];

    let mut histories: BTreeMap<u32, History> = BTreeMap::new();
    let mut inflows: BTreeMap<(u32, u32), Vec<Numbered>> = BTreeMap::new();
    let mut alerts = Vec::new();
    for (index, entry) in ledger.iter().enumerate() {
        let (now @ (seq, t), policy) = ((index as u32 + 1, entry.transaction), &scenario.policies[phase(index)]);
        let payee = &mut histories.entry(t.payee).or_default().report;
        payee.balance_cents += i64::from(t.cents);
        *(if t.kind == Kind::Deposit { &mut payee.deposits } else { &mut payee.received }) += 1;
        let history = histories.entry(t.account()).or_default();
        let mut found = Vec::from_iter(history.geography(now, entry.country, policy));
        if t.kind == Kind::Deposit {
            found.extend(history.structuring(now, policy));
        } else {
            history.report.balance_cents -= i64::from(t.cents);
            history.report.paid += 1;
        }
        if let Some(features) = history.habits.add(seq, entry) {
            let words = &models[phase(index)];
            found.extend(history.payment(now, (!words.is_empty()).then(|| model::score(words, &features)), policy));
        }
        if t.kind == Kind::Transfer {
            inflows.entry((entry.day(), t.payee)).or_default().push(now);
            history.large.extend((t.cents >= policy.rules.round_trip_cents).then_some(now));
        }
        alerts.extend(found);
    }
    for (&(day, payee), received) in &inflows {
        let end_ms = (u64::from(day) + 1) * DAY_MS;
        let (policy, payers) = (policy_at(end_ms), BTreeSet::from_iter(received.iter().map(|(_, t)| t.payer)));
        let Rules { fan_in_payers, fan_in_cents, .. } = policy.rules;
        if PAYERS_MAX.min(payers.len() as u32) >= fan_in_payers && sum(received) >= fan_in_cents.into() {
            alerts.push(AlertRow { account: payee, ..alert(Rule::FanIn, received, policy) });
        }
        let close_ms = end_ms + TRACE_WINDOW_MS;
        received.iter().for_each(|first| round_trips(*first, close_ms, &histories, policy_at(close_ms), &mut alerts));
    }
    alerts.iter().for_each(|alert| histories.entry(alert.account).or_default().report.alerts += 1);
    alerts.sort_unstable();
    Results { alerts, accounts: histories.into_iter().map(|(account, history)| (account, history.report)).collect() }
}

/// An alert for the account of the first transaction.
fn alert(rule: Rule, evidence: &[Numbered], policy: &Policy) -> AlertRow {
    let ((first_seq, first), (last_seq, last)) = (evidence[0], evidence[evidence.len() - 1]);
    let cents = if matches!(rule, Rule::RoundTrip | Rule::Geography) { last.cents.into() } else { sum(evidence) };
    let (account, count) = (first.account(), evidence.len().try_into().unwrap_or(u16::MAX));
    AlertRow { last_seq, first_seq, account, rule, count, cents, score_bits: 0, versions: policy.versions }
}

impl History {
    fn geography(&mut self, now: Numbered, country: u32, policy: &Policy) -> Option<AlertRow> {
        let (before, country_before) = (country != 0).then(|| self.located.replace((now, country)))??;
        let is_soon = before.1.time_ms + u64::from(policy.rules.geography_window_ms) > now.1.time_ms;
        (is_soon && country != country_before).then(|| alert(Rule::Geography, &[before, now], policy))
    }

    fn structuring(&mut self, now: Numbered, policy: &Policy) -> Option<AlertRow> {
        let rules = &policy.rules;
        if !(rules.structuring_from_cents..rules.structuring_below_cents).contains(&now.1.cents) {
            return None;
        }
        self.near.push(now);
        let first = self.near.len().checked_sub(rules.structuring_count.clamp(1, DEPOSITS_MAX) as usize)?;
        let is_soon = self.near[first].1.time_ms + u64::from(rules.structuring_window_ms) > now.1.time_ms;
        is_soon.then(|| alert(Rule::Structuring, &std::mem::take(&mut self.near)[first..], policy))
    }

    /// The alerts of the payment that was just added to the habits.
    fn payment(&mut self, now: Numbered, score: Option<f32>, policy: &Policy) -> Vec<AlertRow> {
        let (rules, t, mut found) = (&policy.rules, now.1, Vec::new());
        let mut unless_muted = |row: AlertRow, mute_ms: u32| {
            let until_ms = self.muted_until_ms.entry(row.rule).or_default();
            if t.time_ms >= *until_ms {
                *until_ms = t.time_ms + u64::from(mute_ms);
                found.push(row);
            }
        };
        let usual_cents = self.habits.earlier_mean_cents().unwrap_or(0) * u64::from(rules.amount_factor);
        if u64::from(t.cents) >= usual_cents.max(rules.amount_cents.into()) {
            unless_muted(alert(Rule::Amount, &[now], policy), 0);
        }
        let paid = self.habits.within(rules.velocity_window_ms.into());
        if paid.len() > rules.velocity_count as usize || sum(paid) > rules.velocity_cents.into() {
            unless_muted(alert(Rule::Velocity, paid, policy), rules.velocity_window_ms);
        }
        let sent = transfers(self.habits.within(rules.fan_out_window_ms.into()));
        let is_wide = payees(&sent) >= rules.fan_out_payees as usize && sum(&sent) >= rules.fan_out_cents.into();
        if is_wide && sent.last() == Some(&now) {
            unless_muted(alert(Rule::FanOut, &sent, policy), rules.fan_out_window_ms);
        }
        if let Some(score) = score.filter(|score| *score >= rules.model_score) {
            let row = AlertRow { score_bits: score.to_bits(), ..alert(Rule::Model, &[now], policy) };
            unless_muted(row, rules.model_mute_ms);
        }
        found
    }
}

/// Follows a transfer through what the accounts remember at `close_ms`.
fn round_trips(
    first: Numbered,
    close_ms: u64,
    histories: &BTreeMap<u32, History>,
    policy: &Policy,
    alerts: &mut Vec<AlertRow>,
) {
    let (rules, start) = (&policy.rules, first.1);
    let until_ms = start.time_ms + TRACE_WINDOW_MS.min(rules.round_trip_window_ms.into());
    let kept_percent = u64::from(100_u32.saturating_sub(rules.round_trip_loss_percent));
    let mut chains = Vec::from_iter((start.cents >= rules.round_trip_cents).then(|| vec![first]));
    while let Some(chain) = chains.pop() {
        if chain.len() >= rules.round_trip_hops.min(HOPS_MAX) as usize {
            continue;
        }
        let (end_seq, end) = chain[chain.len() - 1];
        let large = &histories[&end.payee].large;
        let known = large.partition_point(|(_, t)| t.time_ms < close_ms);
        let next = large[known.saturating_sub(REMEMBERED as usize)..known].iter().filter(|(seq, t)| {
            let is_enough = u64::from(t.cents) * 100 >= u64::from(start.cents) * kept_percent;
            *seq > end_seq && t.time_ms < until_ms && t.cents <= end.cents && is_enough
        });
        let longer = |next: &Numbered| [&chain[..], &[*next]].concat();
        match next.clone().find(|(_, t)| t.payee == start.payer) {
            Some(back) => alerts.push(alert(Rule::RoundTrip, &longer(back), policy)),
            None => chains.extend(next.take(2).map(longer)),
        }
    }
}
