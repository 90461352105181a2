//! Tells an operator what depends on the thing that a command changes: running connectors before the change, and the wiring after it.

use ringfleet_config::warnings::{self, Changed};
use ringfleet_proto::control::connectors::{ConnectorReport, ConnectorVerb};

use crate::app::Cluster;
use crate::out::{self, escape_controls};

pub(crate) fn warn(warning: &str) {
    out::say(format_args!("warning: {}", escape_controls(warning)));
}

/// Warns of each running connector for which `consequence` has one. Coordinators of earlier releases know no connectors.
pub(crate) async fn warn_of_connectors(cluster: &Cluster, consequence: impl Fn(&ConnectorReport) -> Option<String>) {
    let reports = cluster.client.connectors(ConnectorVerb::List, cluster.time_left() / 2).await.unwrap_or_default();
    for report in reports.iter().filter(|it| warnings::is_running(it)) {
        consequence(report).inspect(|it| warn(&format!("connector {} is running, and {it}", report.name)));
    }
}

/// Warns of the mistakes that a change has made in the wiring of sets and topics.
pub(crate) async fn warn_after(cluster: &Cluster, changed: Changed<'_>) {
    warnings::after(&cluster.client, changed, cluster.time_left()).await.iter().for_each(|warning| warn(warning));
}
