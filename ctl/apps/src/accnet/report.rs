//! The results for the terminal.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use ringfleet_app_actors::accnet::account::BENFORD;
use ringfleet_app_actors::accnet::finding::Test;
use ringfleet_commands::out::{Table, escape_controls, thousands};

use super::ledger::Ledger;
use super::results::{Finding, Results};
use crate::driver::output::{brief, date};

/// The rows of a table, and the findings of a test. The files have all.
const ROWS_MAX: usize = 10;
const FINDINGS_MAX: usize = 3;
/// The entries of a finding that are named.
const ENTRIES_MAX: usize = 4;

const TESTS: [Test; 8] = [
    Test::Unbalanced,
    Test::Duplicate,
    Test::Cycle,
    Test::Crowded,
    Test::RarePair,
    Test::Benford,
    Test::Round,
    Test::Weekend,
];

pub(super) fn test_name(test: Test) -> &'static str {
    match test {
        Test::Unbalanced => "unbalanced",
        Test::Duplicate => "duplicate",
        Test::Cycle => "cycle",
        Test::Crowded => "crowded",
        Test::RarePair => "rare_pair",
        Test::Benford => "benford",
        Test::Round => "round",
        Test::Weekend => "weekend",
    }
}

/// `-1,234.50`
pub(super) fn money(cents: i64) -> String {
    let (sign, cents) = (if cents < 0 { "-" } else { "" }, cents.unsigned_abs());
    format!("{sign}{}.{:02}", thousands(cents / 100), cents % 100)
}

/// What a finding is about.
pub(super) fn detail(finding: &Finding, ledger: &Ledger, results: &Results) -> String {
    let mut accounts = Vec::from_iter(finding.accounts.iter().map(|it| ledger.accounts[*it as usize].as_str()));
    match (finding.test, finding.entries.first()) {
        (Test::Benford, _) => {
            let statement = &results.accounts[finding.accounts[0] as usize];
            let digit = statement.excess_digit as usize;
            let expected = BENFORD[digit - 1] * f64::from(statement.postings - statement.digits[0]);
            format!("{}: {} amounts begin with {digit}, not {expected:.0}", accounts[0], statement.digits[digit])
        }
        (Test::Cycle | Test::RarePair, _) => {
            accounts.extend((finding.test == Test::Cycle).then_some(accounts[0]));
            accounts.join(" > ")
        }
        (Test::Crowded, _) => "too frequent for a complete search for cycles".to_owned(),
        (_, first) => first.map(|it| date(ledger.entries[*it as usize].day).to_string()).unwrap_or_default(),
    }
}

fn count(count: usize) -> String {
    thousands(count as u64)
}

pub(super) fn text(ledger: &Ledger, results: &Results, is_synthetic: bool) -> String {
    let (source, entries) = (if is_synthetic { "Synthetic books: " } else { "" }, &ledger.entries);
    let (debits, credits) = results.accounts.iter().fold((0, 0), |sums, it| (sums.0 + it.debits, sums.1 + it.credits));
    let head = format!(
        "{source}{} entries with {} postings from {} to {}\ndebits {}, credits {}, difference {}\n",
        count(entries.len()),
        count(entries.iter().map(|entry| entry.postings.len()).sum()),
        date(entries[0].day),
        date(entries[entries.len() - 1].day),
        money(debits),
        money(credits),
        money(debits - credits)
    );
    [head, accounts(ledger, results), pairs(ledger, results), digits(results), findings(ledger, results)].join("\n")
        + "\n"
}

fn accounts(ledger: &Ledger, results: &Results) -> String {
    let mut rows = Vec::from_iter(ledger.accounts.iter().zip(&results.accounts));
    rows.sort_by_key(|(_, it)| Reverse(it.debits + it.credits));
    let mut table = Table::new(&["ACCOUNT", "POSTINGS", "DEBITS", "CREDITS", "BALANCE"]);
    for (name, it) in rows.iter().take(ROWS_MAX) {
        let sums = [it.debits, it.credits, it.debits - it.credits].map(money);
        table.row([brief(name), thousands(it.postings.into())].into_iter().chain(sums));
    }
    format!("TOP ACCOUNTS of {}\n{}", count(rows.len()), table.render())
}

fn pairs(ledger: &Ledger, results: &Results) -> String {
    let mut rows = Vec::from_iter(&results.network);
    rows.sort_by_key(|(_, moved)| Reverse(moved.cents));
    let mut table = Table::new(&["CREDITED", "DEBITED", "FLOWS", "AMOUNT"]);
    for ((from, to), moved) in rows.iter().take(ROWS_MAX) {
        let [from, to] = [from, to].map(|account| brief(&ledger.accounts[*account as usize]));
        table.row([from, to, thousands(moved.flows.into()), money(moved.cents)]);
    }
    format!("TOP PAIRS of {}\n{}", count(rows.len()), table.render())
}

fn digits(results: &Results) -> String {
    let counts = Vec::from_iter((1..10).map(|digit| results.accounts.iter().map(|it| it.digits[digit]).sum::<u32>()));
    let all = f64::from(counts.iter().sum::<u32>());
    let mut table = Table::new(&["FIRST DIGIT", "1", "2", "3", "4", "5", "6", "7", "8", "9"]);
    let percent = |share: f64| format!("{:.1}%", 100.0 * share);
    table.row(["all postings".to_owned()].into_iter().chain(counts.iter().map(|it| percent(f64::from(*it) / all))));
    table.row(["Benford's law".to_owned()].into_iter().chain(BENFORD.map(percent)));
    table.render()
}

fn findings(ledger: &Ledger, results: &Results) -> String {
    let mut totals = Table::new(&["TEST", "FINDINGS", "ENTRIES"]);
    let mut largest = Table::new(&["FINDING", "TEST", "AMOUNT", "ENTRIES", "DETAIL"]);
    for test in TESTS {
        let own = Vec::from_iter(results.findings.iter().enumerate().filter(|(_, finding)| finding.test == test));
        let entries = BTreeSet::from_iter(own.iter().flat_map(|(_, finding)| &finding.entries));
        totals.row([test_name(test).to_owned(), count(own.len()), count(entries.len())]);
        for (at, finding) in own.into_iter().take(FINDINGS_MAX) {
            let names = finding.entries.iter().map(|entry| brief(&ledger.entries[*entry as usize].name));
            let entries = match finding.entries.len() {
                ..=ENTRIES_MAX => Vec::from_iter(names).join(" "),
                all => format!("({} entries)", count(all)),
            };
            let detail = escape_controls(&detail(finding, ledger, results));
            largest.row([count(at + 1), test_name(test).to_owned(), money(finding.cents), entries, detail]);
        }
    }
    format!("{}\nLARGEST FINDINGS of each test\n{}", totals.render(), largest.render())
}
