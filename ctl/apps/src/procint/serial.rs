//! The reference: the same results from whole traces, without actors or watermarks.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ringfleet_app_actors::procint::OUTSIDE;
use ringfleet_app_actors::procint::case::{Breach, CaseEvent, Deviation};

use super::log::Log;
use super::model::Model;
use super::results::{CaseRow, Graph, Results, StepRow};

/// The events of a case, with their places in the log.
type Trace = Vec<(usize, CaseEvent)>;

fn traces(events: &[(u64, CaseEvent)]) -> BTreeMap<u64, Trace> {
    let mut traces = BTreeMap::<u64, Trace>::new();
    events.iter().enumerate().for_each(|(at, (case, event))| traces.entry(*case).or_default().push((at, *event)));
    traces
}

/// The activity before an event, and the time since then.
fn arrival(trace: &Trace, at: usize) -> (u16, u64) {
    let before = trace[..at].last();
    before.map_or((OUTSIDE, 0), |(_, before)| (before.activity, trace[at].1.time_ms.abs_diff(before.time_ms)))
}

pub(super) fn graph(events: &[(u64, CaseEvent)]) -> Graph {
    // Each wait, and how often its case had had the activity before.
    let mut steps = BTreeMap::<(u16, u16), Vec<(u64, u32)>>::new();
    for trace in traces(events).values() {
        let mut visits = BTreeMap::<u16, u32>::new();
        for (at, (_, event)) in trace.iter().enumerate() {
            let ((from, waited_ms), visits) = (arrival(trace, at), visits.entry(event.activity).or_default());
            steps.entry((from, event.activity)).or_default().push((waited_ms, *visits));
            *visits += 1;
        }
    }
    steps.into_iter().map(|(step, waits)| (step, step_row(waits))).collect()
}

fn step_row(mut waits: Vec<(u64, u32)>) -> StepRow {
    waits.sort_unstable();
    let (min_ms, max_ms) = (waits[0].0, waits[waits.len() - 1].0);
    // The middle of the numbers that have the same four leading bits.
    let percentile = |percent: usize| {
        let exact = waits[(waits.len() * percent).div_ceil(100) - 1].0;
        let width = ((exact + 1).next_power_of_two() / 16).max(1);
        (exact - exact % width + width / 2).clamp(min_ms, max_ms)
    };
    StepRow {
        count: waits.len() as u32,
        repeats: waits.iter().filter(|(_, visits)| *visits >= 1).count() as u32,
        first_repeats: waits.iter().filter(|(_, visits)| *visits == 1).count() as u32,
        total_ms: waits.iter().map(|(ms, _)| u128::from(*ms)).sum(),
        min_ms,
        median_ms: percentile(50),
        p99_ms: percentile(99),
        max_ms,
    }
}

/// The first `unchecked` events of the log come before the model.
pub(super) fn results(log: &Log, model: &Model, unchecked: usize) -> Results {
    let traces = traces(&log.events);
    let activities = |trace: &Trace| Vec::from_iter(trace.iter().map(|(_, event)| event.activity));
    let mut counts = BTreeMap::<Vec<u16>, u32>::new();
    traces.values().for_each(|trace| *counts.entry(activities(trace)).or_default() += 1);
    let mut variants = Vec::from_iter(counts.into_iter().map(|(activities, cases)| (cases, activities)));
    variants.sort_by_key(|(cases, _)| Reverse(*cases));
    let places = BTreeMap::from_iter(variants.iter().enumerate().map(|(at, (_, activities))| (activities, at)));
    let row = |trace: &Trace| {
        let (activities, last) = (activities(trace), trace[trace.len() - 1].1);
        CaseRow {
            first_ms: trace[0].1.time_ms,
            last_ms: last.time_ms,
            events: trace.len() as u32,
            repeats: (trace.len() - BTreeSet::from_iter(&activities).len()) as u32,
            activity: last.activity,
            variant: places[&activities],
        }
    };
    let cases = traces.values().map(row).collect();
    let end_ms = log.events.last().map_or(0, |(_, event)| event.time_ms);
    let alerts = traces.iter().flat_map(|(case, trace)| alerts(*case, trace, model, unchecked, end_ms)).collect();
    Results { graph: graph(&log.events), variants, cases, alerts }
}

fn alerts(case: u64, trace: &Trace, model: &Model, unchecked: usize, end_ms: i64) -> Vec<Deviation> {
    let rest_ms = |from| model.0.range((from, 0)..=(from, u16::MAX)).map(|(_, ms)| *ms).max().unwrap_or(u64::MAX);
    let mut alerts = Vec::new();
    for (at, &(place, CaseEvent { time_ms, activity })) in trace.iter().enumerate() {
        let ((from, waited_ms), event) = (arrival(trace, at), at as u32 + 1);
        let breach = match model.0.get(&(from, activity)) {
            None => Some(Breach::Unexpected),
            Some(&limit_ms) => (limit_ms < waited_ms && waited_ms <= rest_ms(from)).then_some(Breach::Late),
        };
        if let Some(breach) = breach.filter(|_| place >= unchecked) {
            alerts.push(Deviation { time_ms, case, waited_ms, event, from, to: activity, breach });
        }
        let (next_place, next_ms) = trace.get(at + 1).map_or((usize::MAX, end_ms), |(place, it)| (*place, it.time_ms));
        let waited_ms = rest_ms(activity);
        if next_place >= unchecked && next_ms.abs_diff(time_ms) > waited_ms {
            let (time_ms, breach) = (time_ms + waited_ms as i64, Breach::Overdue);
            alerts.push(Deviation { time_ms, case, waited_ms, event, from: activity, to: OUTSIDE, breach });
        }
    }
    alerts
}
