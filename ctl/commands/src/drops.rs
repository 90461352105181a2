//! Finds the sets and sources that drop over a tenth of their input.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use ringfleet_config::warnings::is_running;
use ringfleet_proto::control::connectors::ConnectorReport;
use ringfleet_proto::control::drops::{Drops, MINUTE_MS};
use ringfleet_proto::control::{NodeInfo, NodeState, SetInfo};

use crate::app::Cluster;
use crate::metrics::Metrics;
use crate::out::{escape_controls, thousands};
use crate::{groups, query};

/// How long a node may take to give its metrics.
const PAGE_PATIENCE: Duration = Duration::from_secs(2);

/// One set or source.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Finding {
    /// Whether it has lasted for a minute. Until then it is a warning.
    pub is_problem: bool,
    pub text: String,
}

/// A node judges only its own shards. So once any node reports a set, the metrics of all decide.
pub(crate) async fn of_sets(cluster: &Cluster, nodes: &[NodeInfo], sets: &[SetInfo]) -> Vec<Finding> {
    let alive = || nodes.iter().filter(|node| node.state == NodeState::Alive);
    if alive().all(|node| node.load.conditions.dropping_for_s.is_none()) {
        return Vec::new();
    }
    let patience = PAGE_PATIENCE.min(cluster.time_left() / 2);
    let pages =
        alive().map(|node| async move { (node, query::page(cluster, node.into(), "/metrics", patience).await) });
    let (mut sums, mut unread) = (BTreeMap::new(), Vec::new());
    for (node, page) in join_all(pages).await {
        match page {
            Ok(page) => add_page(&mut sums, &Metrics::parse(&page)),
            Err(_) => unread.extend(of_conditions(node, sets)),
        }
    }
    sums.iter().filter_map(|(name, drops)| of_set(name, *drops)).chain(unread).collect()
}

fn add_page(sums: &mut BTreeMap<String, Drops>, page: &Metrics) {
    for sample in page.named("ringfleet_set_recent_messages") {
        let (mut drops, count) = (Drops::default(), sample.value as u64);
        (drops.total, drops.dropped) = (count, if sample.label("outcome") == Some("dropped") { count } else { 0 });
        sums.entry(sample.label("set").unwrap_or_default().to_owned()).or_default().add(drops);
    }
    for sample in page.named("ringfleet_set_dropping_seconds").filter(|sample| sample.value > 0.0) {
        let sum = sums.entry(sample.label("set").unwrap_or_default().to_owned()).or_default();
        sum.for_ms = sum.for_ms.max(Some((sample.value * 1e3) as u64));
    }
}

fn extent(drops: Drops) -> String {
    let (time, dropped, total) = (groups::span(drops.for_ms.unwrap_or(0)), drops.dropped, drops.total);
    format!("for {time}, lately {} of {}", thousands(dropped), thousands(total))
}

fn of_set(name: &str, drops: Drops) -> Option<Finding> {
    let (name, extent) = (escape_controls(name), extent(drops));
    let text =
        format!("set {name} has dropped over a tenth of its messages {extent}; see `ringfleet get deadletters {name}`");
    drops.is_notable().then(|| Finding { is_problem: drops.is_lasting(), text })
}

/// What a node whose metrics are out of reach has told the coordinators.
fn of_conditions(node: &NodeInfo, sets: &[SetInfo]) -> Option<Finding> {
    let conditions = node.load.conditions;
    let name = &sets.iter().find(|set| Some(set.set) == conditions.dropping_set)?.document.metadata.name;
    let for_ms = u64::from(conditions.dropping_for_s?) * 1000;
    let (node, time) = (&node.name, groups::span(for_ms));
    let text = format!("set {name} has dropped over a tenth of its messages on node {node} for {time}");
    Some(Finding { is_problem: for_ms >= MINUTE_MS, text })
}

/// The user has the rows that a source diverts, so those are only ever a warning.
pub(crate) fn of_source(report: &ConnectorReport) -> Option<Finding> {
    if !is_running(report) {
        return None;
    }
    let (verb, drops, is_problem) = match report.drops.filter(Drops::is_notable) {
        Some(drops) => ("dropped", drops, drops.is_lasting()),
        None => ("diverted", report.diversions.filter(Drops::is_notable)?, false),
    };
    let (name, extent) = (escape_controls(&report.name), extent(drops));
    let text =
        format!("connector {name} has {verb} over a tenth of its rows {extent}; see `ringfleet connector status`");
    Some(Finding { is_problem, text })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_is_judged_by_the_sum_of_its_nodes() {
        let page = |handled, dropped, seconds| {
            Metrics::parse(&format!(
                "ringfleet_set_recent_messages{{outcome=\"handled\",set=\"bank\"}} {handled}\n\
                 ringfleet_set_recent_messages{{outcome=\"dropped\",set=\"bank\"}} {dropped}\n\
                 ringfleet_set_dropping_seconds{{set=\"bank\"}} {seconds}\n"
            ))
        };
        let verdict = |pages: &[Metrics]| {
            let mut sums = BTreeMap::new();
            pages.iter().for_each(|page| add_page(&mut sums, page));
            of_set("bank", sums["bank"]).map(|finding| finding.is_problem)
        };
        assert_eq!(verdict(&[page(50, 50, 61), page(100, 0, 0)]), Some(true));
        assert_eq!(verdict(&[page(50, 50, 59), page(100, 0, 0)]), Some(false));
        assert_eq!(verdict(&[page(50, 50, 61), page(400, 0, 0)]), None);
    }

    #[test]
    fn a_running_source_is_a_problem_for_what_it_drops_and_a_warning_for_what_it_diverts() {
        let (mut report, mut drops) = (ConnectorReport::default(), Drops::default());
        (drops.total, drops.dropped, drops.for_ms) = (950, 850, Some(MINUTE_MS));
        let verdict = |report: &ConnectorReport| of_source(report).map(|finding| finding.is_problem);
        assert_eq!(verdict(&report), None);
        report.diversions = Some(drops);
        assert_eq!(verdict(&report), Some(false));
        report.drops = Some(drops);
        assert_eq!(verdict(&report), Some(true));
        report.state = "stopped".to_owned();
        assert_eq!(verdict(&report), None);
    }
}
