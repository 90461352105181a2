//! The results for the terminal.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ringfleet_app_actors::procint::OUTSIDE;
use ringfleet_app_actors::procint::case::{Breach, Deviation};
use ringfleet_commands::out::{Table, thousands};

use super::Procint;
use super::log::Log;
use super::model::Model;
use super::results::{Results, activities};
use crate::driver::output::{brief, iso_time};

/// The rows of a table. The files have all.
const ROWS_MAX: usize = 12;
const VARIANTS_MAX: usize = 5;
/// The activities of a variant that are shown.
const ACTIVITIES_MAX: usize = 12;

pub(super) fn breach(breach: Breach) -> &'static str {
    match breach {
        Breach::Unexpected => "unexpected",
        Breach::Late => "late",
        Breach::Overdue => "overdue",
    }
}

/// In the largest unit that fits.
pub(super) fn duration(ms: f64) -> String {
    let units = [(86_400_000.0, "d"), (3_600_000.0, "h"), (60_000.0, "min"), (1_000.0, "s")];
    let unit = units.into_iter().find(|(unit_ms, _)| ms >= *unit_ms);
    unit.map_or_else(|| format!("{ms:.0} ms"), |(unit_ms, name)| format!("{:.1} {name}", ms / unit_ms))
}

fn count(count: usize) -> String {
    thousands(count as u64)
}

pub(super) fn text(procint: &Procint, model: &Model, results: &Results) -> String {
    let (log, cases) = (&procint.log, &results.cases);
    let source = if procint.is_synthetic { "Synthetic purchase orders: " } else { "" };
    let (first, last) = (log.events[0].1.time_ms, log.events[log.events.len() - 1].1.time_ms);
    let open = cases.iter().filter(|case| !model.may_end(case.activity)).count();
    let reworked = cases.iter().filter(|case| case.repeats > 0).count();
    let head = format!(
        "{source}{} events from {} to {}\n{} cases, {} of them open and {} with rework\n",
        count(log.events.len()),
        iso_time(first),
        iso_time(last),
        count(cases.len()),
        count(open),
        count(reworked)
    );
    let basis = match procint.unchecked() {
        0 => String::new(),
        events => format!("The model was learnt from the first {} events, which are not checked.\n", count(events)),
    };
    let parts = [head, nodes(log, results), steps(log, results), variants(log, results), alerts(log, model, results)];
    parts.join("\n") + &basis + "\n"
}

fn nodes(log: &Log, results: &Results) -> String {
    let mut rows = Vec::from_iter(activities(&results.graph));
    rows.sort_by_key(|(_, row)| Reverse(row.events));
    let mut table = Table::new(&["ACTIVITY", "EVENTS", "FIRST", "LATEST", "REPEATS", "REPEATING CASES"]);
    for (activity, row) in rows.iter().take(ROWS_MAX) {
        let counts = [row.events, row.first, row.last, row.repeats, row.repeating_cases].map(|it| thousands(it.into()));
        table.row([brief(log.name(*activity))].into_iter().chain(counts));
    }
    format!("TOP ACTIVITIES of {}\n{}", count(rows.len()), table.render())
}

fn steps(log: &Log, results: &Results) -> String {
    let mut rows = Vec::from_iter(results.graph.range((OUTSIDE + 1, 0)..));
    rows.sort_by_key(|(_, row)| Reverse(row.count));
    let mut table = Table::new(&["FROM", "TO", "COUNT", "MEDIAN", "MEAN", "LONGEST"]);
    for ((from, to), row) in rows.iter().take(ROWS_MAX) {
        let waits = [row.median_ms as f64, row.mean_ms(), row.max_ms as f64].map(duration);
        table.row([brief(log.name(*from)), brief(log.name(*to)), thousands(row.count.into())].into_iter().chain(waits));
    }
    format!("TOP STEPS of {}, with waiting times\n{}", count(rows.len()), table.render())
}

fn variants(log: &Log, results: &Results) -> String {
    let mut table = Table::new(&["CASES", "SHARE", "ACTIVITIES"]);
    for (cases, activities) in results.variants.iter().take(VARIANTS_MAX) {
        let mut names = Vec::from_iter(activities.iter().take(ACTIVITIES_MAX).map(|it| brief(log.name(*it))));
        names.extend((activities.len() > ACTIVITIES_MAX).then(|| "...".to_owned()));
        let share = 100.0 * f64::from(*cases) / results.cases.len() as f64;
        table.row([thousands((*cases).into()), format!("{share:.1}%"), names.join(" > ")]);
    }
    format!("TOP VARIANTS of {}\n{}", count(results.variants.len()), table.render())
}

fn alerts(log: &Log, model: &Model, results: &Results) -> String {
    let mut groups = BTreeMap::<_, Vec<&Deviation>>::new();
    results.alerts.iter().for_each(|it| groups.entry((it.breach, it.from, it.to)).or_default().push(it));
    let mut groups = Vec::from_iter(groups);
    groups.sort_by_key(|(_, alerts)| Reverse(alerts.len()));
    let mut table = Table::new(&["ALERT", "FROM", "TO", "COUNT", "OPEN CASES", "LATEST CASE"]);
    let cases = |alerts: &[&Deviation]| BTreeSet::from_iter(alerts.iter().map(|alert| alert.case as usize));
    for ((kind, from, to), alerts) in groups.iter().take(ROWS_MAX) {
        let name =
            |activity, outside: &str| if activity == OUTSIDE { outside.into() } else { brief(log.name(activity)) };
        let is_open = |case: &usize| results.cases.get(*case).is_some_and(|case| !model.may_end(case.activity));
        let (open, latest) = (cases(alerts).into_iter().filter(is_open).count(), alerts[alerts.len() - 1].case);
        let (from, to, latest) = (name(*from, "(start)"), name(*to, "-"), brief(&log.cases[latest as usize]));
        table.row([breach(*kind).to_owned(), from, to, count(alerts.len()), count(open), latest]);
    }
    let alerted = cases(&Vec::from_iter(&results.alerts)).len();
    format!("TOP ALERTS of {} on {} cases\n{}", count(results.alerts.len()), count(alerted), table.render())
}
