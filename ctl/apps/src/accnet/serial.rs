//! The reference: the same results from the whole ledger, without actors or hashes.

use std::collections::{BTreeMap, BTreeSet};

use jiff::civil::Weekday;
use ringfleet_app_actors::accnet::account::{AMOUNTS_MIN, BENFORD, CHI_SQUARE_MAX, DEVIATION_MAX, Statement};
use ringfleet_app_actors::accnet::entry::ROUND_CENTS;
use ringfleet_app_actors::accnet::finding::Test;
use ringfleet_app_actors::accnet::trail::{CYCLE_DAYS, Flow, Moved, RECENT};

use super::ledger::Ledger;
use super::results::{BUSY_POSTINGS, Finding, Network, Results};
use crate::driver::output::date;

pub(super) fn results(ledger: &Ledger) -> Results {
    let mut findings = entries(ledger);
    // The entry and the cents of each posting.
    let mut postings = vec![Vec::new(); ledger.accounts.len()];
    for (number, entry) in (0_u32..).zip(&ledger.entries) {
        entry.postings.iter().for_each(|it| postings[it.account as usize].push((number, it.cents)));
    }
    let accounts = Vec::from_iter(postings.iter().map(|postings| statement(postings)));
    for (account, statement) in (0..).zip(&accounts).filter(|(_, statement)| statement.excess_digit != 0) {
        let own =
            postings[account as usize].iter().filter(|(_, cents)| digit(*cents) == statement.excess_digit as usize);
        let (cents, entries) =
            (own.clone().map(|(_, cents)| cents.abs()).sum(), own.map(|(entry, _)| *entry).collect());
        findings.push(Finding { test: Test::Benford, cents, entries, accounts: vec![account] });
    }

    let (mut pairs, mut amounts) = (BTreeMap::<_, Vec<(i64, u32)>>::new(), BTreeMap::<i64, Vec<Flow>>::new());
    for &(cents, flow) in &ledger.flows {
        pairs.entry((flow.from, flow.to)).or_default().push((cents as i64, flow.entry));
        amounts.entry(cents as i64).or_default().extend((flow.from != flow.to).then_some(flow));
    }
    let mut network = Network::new();
    for ((from, to), flows) in pairs {
        let (cents, entries) = (flows.iter().map(|it| it.0).sum(), BTreeSet::from_iter(flows.iter().map(|it| it.1)));
        let (first_entry, last_entry) = (flows[0].1, flows[flows.len() - 1].1);
        network.insert((from, to), Moved { cents, flows: flows.len() as u32, first_entry, last_entry });
        let fewest = postings[from as usize].len().min(postings[to as usize].len());
        if entries.len() == 1 && from != to && fewest >= BUSY_POSTINGS as usize {
            findings.push(Finding { test: Test::RarePair, cents, entries, accounts: vec![from, to] });
        }
    }
    findings.extend(amounts.iter().flat_map(|(cents, flows)| cycles(*cents, flows)));
    Results::sorted(accounts, network, findings)
}

fn entries(ledger: &Ledger) -> Vec<Finding> {
    let (mut findings, mut alike) = (Vec::new(), BTreeMap::<_, Finding>::new());
    for (number, entry) in (0..).zip(&ledger.entries) {
        let mut postings = Vec::from_iter(entry.postings.iter().map(|it| (it.account, it.cents)));
        postings.sort_unstable();
        let sum: i64 = postings.iter().map(|it| it.1).sum();
        let debits: i64 = postings.iter().map(|it| it.1).filter(|cents| *cents > 0).sum();
        let is_weekend = matches!(date(entry.day).weekday(), Weekday::Saturday | Weekday::Sunday);
        let is_round = debits > 0 && debits % ROUND_CENTS == 0;
        let tests =
            [(Test::Unbalanced, sum != 0, sum), (Test::Weekend, is_weekend, debits), (Test::Round, is_round, debits)];
        for (test, _, cents) in tests.into_iter().filter(|(_, fails, _)| *fails) {
            findings.push(Finding { entries: [number].into(), ..Finding::new(test, cents) });
        }
        let twins = alike.entry((entry.day, postings)).or_insert_with(|| Finding::new(Test::Duplicate, debits));
        twins.entries.insert(number);
    }
    findings.extend(alike.into_values().filter(|twins| twins.entries.len() > 1 && twins.cents > 0));
    findings
}

fn digit(cents: i64) -> usize {
    usize::from(cents.unsigned_abs().to_string().as_bytes()[0] - b'0')
}

fn statement(postings: &[(u32, i64)]) -> Statement {
    let mut it = Statement { postings: postings.len() as u32, ..Statement::default() };
    for &(_, cents) in postings {
        *(if cents > 0 { &mut it.debits } else { &mut it.credits }) += cents.abs();
        it.digits[digit(cents)] += 1;
    }
    let amounts: u32 = it.digits[1..].iter().sum();
    if amounts == 0 {
        return it;
    }
    let expected = BENFORD.map(|share| share * f64::from(amounts));
    let excess = |at: usize| f64::from(it.digits[at + 1]) - expected[at];
    let chi_square: f64 = (0..9).map(|at| excess(at) * excess(at) / expected[at]).sum();
    let deviation: f64 = (0..9).map(|at| excess(at).abs() / f64::from(amounts) / 9.0).sum();
    let score = |at: &usize| excess(*at) / (expected[*at] * (1.0 - BENFORD[*at])).sqrt();
    let fails = amounts >= AMOUNTS_MIN && chi_square > CHI_SQUARE_MAX && deviation > DEVIATION_MAX;
    let highest = (0..9).rev().max_by(|a, b| score(a).total_cmp(&score(b))).filter(|_| fails);
    Statement { chi_square, deviation, excess_digit: highest.map_or(0, |at| at as u32 + 1), ..it }
}

/// The findings among the flows of one amount.
fn cycles(cents: i64, flows: &[Flow]) -> Vec<Finding> {
    let (mut findings, mut crowded) = (Vec::new(), Finding::new(Test::Crowded, cents));
    for (at, last) in flows.iter().enumerate() {
        let earlier = &flows[at.saturating_sub(RECENT)..at];
        let earlier = &earlier[earlier.partition_point(|flow| last.day - flow.day > CYCLE_DAYS)..];
        crowded.entries.extend(earlier.first().filter(|_| earlier.len() == RECENT).map(|flow| flow.entry));
        if let Some(way) = way(earlier, last.to, last.from, &mut BTreeSet::new()) {
            let (entries, accounts) = way.iter().chain([last]).map(|flow| (flow.entry, flow.from)).unzip();
            findings.push(Finding { test: Test::Cycle, cents, entries, accounts });
        }
    }
    findings.extend((!crowded.entries.is_empty()).then_some(crowded));
    findings
}

/// Searches depth first, and tries later flows first.
fn way(flows: &[Flow], from: u32, to: u32, tried: &mut BTreeSet<u32>) -> Option<Vec<Flow>> {
    if from == to {
        return Some(Vec::new());
    }
    flows.iter().enumerate().rev().filter(|(_, flow)| flow.from == from).find_map(|(at, flow)| {
        let rest = tried.insert(flow.number).then(|| way(&flows[at + 1..], flow.to, to, tried))??;
        Some([vec![*flow], rest].concat())
    })
}
