//! What a run finds, from the states of the actors.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use ringfleet_app_actors::procint::OUTSIDE;
use ringfleet_app_actors::procint::case::{Case, Deviation};
use ringfleet_app_actors::procint::prefix::Prefix;
use ringfleet_app_actors::procint::step::Step;

use crate::driver::feed::difference;

/// The directly-follows graph. A case's first event is a step from [`OUTSIDE`].
pub(super) type Graph = BTreeMap<(u16, u16), StepRow>;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct StepRow {
    pub count: u32,
    pub repeats: u32,
    pub first_repeats: u32,
    pub total_ms: u128,
    pub min_ms: u64,
    pub median_ms: u64,
    pub p99_ms: u64,
    pub max_ms: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct ActivityRow {
    pub events: u32,
    /// The cases that began with it.
    pub first: u32,
    /// The cases whose latest activity it is.
    pub last: u32,
    /// The events that repeat it in their case, and the cases that have such events.
    pub repeats: u32,
    pub repeating_cases: u32,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct CaseRow {
    pub first_ms: i64,
    pub last_ms: i64,
    pub events: u32,
    pub repeats: u32,
    pub activity: u16,
    /// Its place in [`Results::variants`].
    pub variant: usize,
}

#[derive(Debug)]
pub(super) struct Results {
    pub graph: Graph,
    /// The cases and activities of each, the most frequent first.
    pub variants: Vec<(u32, Vec<u16>)>,
    /// In the order of their keys.
    pub cases: Vec<CaseRow>,
    pub alerts: BTreeSet<Deviation>,
}

impl StepRow {
    pub(super) fn mean_ms(&self) -> f64 {
        self.total_ms as f64 / f64::from(self.count)
    }
}

pub(super) fn graph(steps: &[(u64, Step)]) -> Graph {
    let row = |step: &Step| StepRow {
        count: step.count,
        repeats: step.repeats,
        first_repeats: step.first_repeats,
        total_ms: step.total_ms,
        min_ms: step.min_ms,
        median_ms: step.percentile_ms(50),
        p99_ms: step.percentile_ms(99),
        max_ms: step.max_ms,
    };
    steps.iter().map(|(key, step)| (((key >> 16) as u16, *key as u16), row(step))).collect()
}

/// The nodes of a graph, from its edges.
pub(super) fn activities(graph: &Graph) -> BTreeMap<u16, ActivityRow> {
    let mut rows = BTreeMap::<u16, ActivityRow>::new();
    for (&(from, to), step) in graph {
        let row = rows.entry(to).or_default();
        row.events += step.count;
        row.last += step.count;
        row.first += if from == OUTSIDE { step.count } else { 0 };
        row.repeats += step.repeats;
        row.repeating_cases += step.first_repeats;
    }
    for (&(from, _), step) in graph.range((OUTSIDE + 1, 0)..) {
        let row = rows.entry(from).or_default();
        row.last = row.last.saturating_sub(step.count);
    }
    rows
}

impl Results {
    pub(super) fn new(
        cases: &[(u64, Case)],
        steps: &[(u64, Step)],
        prefixes: &[(u64, Prefix)],
        alerts: BTreeSet<Deviation>,
    ) -> Self {
        let tree = HashMap::<u64, &Prefix>::from_iter(prefixes.iter().map(|(key, prefix)| (*key, prefix)));
        let mut gone_on = HashMap::<u64, u32>::new();
        prefixes.iter().for_each(|(_, prefix)| *gone_on.entry(prefix.parent).or_default() += prefix.cases);
        let mut variants = Vec::new();
        for (key, prefix) in prefixes {
            if let stayed @ 1.. = prefix.cases.saturating_sub(gone_on.get(key).copied().unwrap_or(0)) {
                let way_up = std::iter::successors(Some(prefix), |it| tree.get(&it.parent).copied());
                let mut activities = Vec::from_iter(way_up.take(tree.len()).map(|it| it.activity));
                activities.reverse();
                variants.push((Reverse(stayed), activities, *key));
            }
        }
        variants.sort_unstable();
        let places = HashMap::<u64, usize>::from_iter(variants.iter().enumerate().map(|(at, it)| (it.2, at)));
        let row = |case: &Case| CaseRow {
            first_ms: case.first_ms,
            last_ms: case.last_ms,
            events: case.events,
            repeats: case.repeats,
            activity: case.activity,
            variant: places.get(&case.prefix).copied().unwrap_or(variants.len()),
        };
        let cases = cases.iter().map(|(_, case)| row(case)).collect();
        let variants = variants.into_iter().map(|(Reverse(cases), activities, _)| (cases, activities)).collect();
        Self { graph: graph(steps), variants, cases, alerts }
    }

    /// The first difference in words; `None` if there is none.
    pub(super) fn difference(&self, reference: &Self) -> Option<String> {
        difference("step", &self.graph, &reference.graph)
            .or_else(|| difference("variant", &self.variants, &reference.variants))
            .or_else(|| difference("case", &self.cases, &reference.cases))
            .or_else(|| difference("alert", &self.alerts, &reference.alerts))
    }
}
