//! The files of `--out`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use ringfleet_app_actors::accnet::finding::Test;
use ringfleet_config::error::CtlResult;

use super::ledger::Ledger;
use super::report::{detail, money, test_name};
use super::results::Results;
use crate::driver::output::{Csv, DOT_STYLE, Folder, Written, date, dot_text};

/// The pairs with the largest amounts, which are drawn.
const DRAWN_MAX: usize = 30;

/// `-1234.50`
fn amount(cents: i64) -> String {
    money(cents).replace(',', "")
}

pub(super) fn postings(ledger: &Ledger, csv: &mut Csv<'_>) -> Written {
    csv.header("entry date account amount")?;
    for entry in &ledger.entries {
        for it in &entry.postings {
            csv.row(&[&entry.name, &date(entry.day), &ledger.accounts[it.account as usize], &amount(it.cents)])?;
        }
    }
    Ok(())
}

pub(super) fn save(ledger: &Ledger, results: &Results, folder: &Folder) -> CtlResult {
    let name = |account: u32| &ledger.accounts[account as usize];
    folder.write_csv("accounts.csv", |csv| {
        let digits = String::from_iter((1..10).map(|digit| format!(" digit_{digit}")));
        csv.header(&format!("account postings debits credits balance chi_square deviation{digits}"))?;
        for (account, it) in (0..).zip(&results.accounts) {
            csv.cells([name(account)]).cells([it.postings]);
            csv.cells([it.debits, it.credits, it.debits - it.credits].map(amount));
            csv.cells([it.chi_square, it.deviation]).cells(&it.digits[1..]).end()?;
        }
        Ok(())
    })?;
    folder.write_csv("network.csv", |csv| {
        csv.header("credited debited flows amount")?;
        for (&(from, to), moved) in &results.network {
            csv.row(&[name(from), name(to), &moved.flows, &amount(moved.cents)])?;
        }
        Ok(())
    })?;
    folder.write_csv("findings.csv", |csv| {
        csv.header("finding test amount entries detail")?;
        for (number, it) in (1..).zip(&results.findings) {
            csv.row(&[
                &number,
                &test_name(it.test),
                &amount(it.cents),
                &it.entries.len(),
                &detail(it, ledger, results),
            ])?;
        }
        Ok(())
    })?;
    folder.write_csv("evidence.csv", |csv| {
        csv.header("finding test entry date line account amount")?;
        for (number, finding) in (1..).zip(&results.findings) {
            for entry in finding.entries.iter().map(|entry| &ledger.entries[*entry as usize]) {
                let (test, date) = (test_name(finding.test), date(entry.day));
                // An entry with many postings may be in as many findings.
                let is_concerned = |account: u32| finding.accounts.is_empty() || finding.accounts.contains(&account);
                for it in entry.postings.iter().filter(|posting| is_concerned(posting.account)) {
                    csv.row(&[&number, &test, &entry.name, &date, &it.line, name(it.account), &amount(it.cents)])?;
                }
            }
        }
        Ok(())
    })?;
    folder.write("network.dot", |file| drawing(ledger, results, file))
}

/// The network for Graphviz.
fn drawing(ledger: &Ledger, results: &Results, file: &mut impl Write) -> Written {
    let (mut cyclic, mut rare) = (BTreeMap::<_, u32>::new(), BTreeSet::new());
    for finding in &results.findings {
        let accounts = finding.accounts.iter().copied();
        match finding.test {
            Test::Cycle => {
                accounts.clone().zip(accounts.cycle().skip(1)).for_each(|it| *cyclic.entry(it).or_default() += 1)
            }
            Test::RarePair => rare.extend(accounts.clone().zip(accounts.skip(1))),
            _ => {}
        }
    }
    let mut pairs = Vec::from_iter(&results.network);
    pairs.sort_by_key(|(_, moved)| Reverse(moved.cents));
    pairs.truncate(DRAWN_MAX);
    let title = format!("The {} largest of {} pairs, from credit to debit.", pairs.len(), results.network.len());
    let legend = "Red: some of its flows are on cycles. Dashed: a rare pair. Yellow: fails Benford's test.";
    writeln!(file, "digraph accounts {{\n{DOT_STYLE}\nrankdir=LR\nlabel=\"{title} {legend}\"")?;
    for account in BTreeSet::from_iter(pairs.iter().flat_map(|((from, to), _)| [*from as usize, *to as usize])) {
        let (name, it) = (dot_text(&ledger.accounts[account]), &results.accounts[account]);
        let style = if it.excess_digit == 0 { "" } else { ", fillcolor=khaki1" };
        writeln!(file, "a{account} [label=\"{name}\\n{}\"{style}]", money(it.debits - it.credits))?;
    }
    for &(pair @ (from, to), moved) in &pairs {
        let width = 1.0 + 3.0 * moved.cents as f64 / pairs[0].1.cents as f64;
        let (cycles, colour) = match cyclic.get(pair) {
            Some(cycles) => (format!("\\ncycles: {cycles}"), ", color=red3, fontcolor=red3"),
            None => (String::new(), ""),
        };
        let style = if rare.contains(pair) { ", style=dashed" } else { "" };
        let label = money(moved.cents) + &cycles;
        writeln!(file, "a{from} -> a{to} [label=\"{label}\", penwidth={width:.1}{colour}{style}]")?;
    }
    Ok(writeln!(file, "}}")?)
}
