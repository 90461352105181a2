//! Tells the cluster how the connectors are doing, for the console. No connector waits for it, or fails with it.

use std::time::Duration;

use futures_util::future::join_all;
use ringfleet_client::{CallError, Client};
use ringfleet_proto::control::connectors::{ConnectorVerb, REPORT_INTERVAL_MS};

use crate::manifest::{Connector, Spec};
use crate::monitor::{Monitor, State};
use crate::run::TICK;

const INTERVAL: Duration = Duration::from_millis(REPORT_INTERVAL_MS);
/// After a refusal, as by coordinators of an earlier release.
const REFUSED_INTERVAL: Duration = Duration::from_secs(60);
/// What the last report may add to the exit of a process.
const LAST_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct Reporter<'a> {
    pub client: &'a Client,
    pub connectors: &'a [Connector],
    pub monitors: &'a [Monitor],
}

impl Reporter<'_> {
    /// `end` replaces each one's state and reason. Returns whether all were refused.
    async fn report(&self, end: Option<(&str, Option<&str>)>, timeout: Duration) -> bool {
        let calls = self.connectors.iter().zip(self.monitors).map(|(connector, monitor)| {
            let (mut report, (is_source, name)) = (monitor.status().report(), connector.end());
            (report.is_source, report.end) = (is_source, name.to_owned());
            if let Spec::Source(source) = &connector.spec {
                report.message = Some(source.messages().join(","));
            }
            if let Some((state, reason)) = end {
                (report.state, report.reason) = (state.to_owned(), reason.map(str::to_owned));
            }
            self.client.connectors(ConnectorVerb::Report(Box::new(report)), timeout)
        });
        join_all(calls).await.iter().all(|called| matches!(called, Err(CallError::Refused(_))))
    }

    /// Each one's state, and whether it has caught up. A change of those is reported within a tick.
    fn headlines(&self) -> Vec<(State, bool)> {
        self.monitors.iter().map(Monitor::status).map(|status| (status.state, status.lag == Some(0))).collect()
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(&self) {
        let env = self.client.env();
        loop {
            let reported = self.headlines();
            let is_refused = self.report(None, INTERVAL).await;
            let change = async {
                loop {
                    env.sleep(TICK).await;
                    if !is_refused && self.headlines() != reported {
                        break;
                    }
                }
            };
            let _ = env.timeout(if is_refused { REFUSED_INTERVAL } else { INTERVAL }, change).await;
        }
    }

    /// The process exits, with this error if it has one. Viewers read it, so it must quote no key and no value.
    pub(crate) async fn finish(&self, error: Option<&str>) {
        self.report(Some((if error.is_some() { "failed" } else { "stopped" }, error)), LAST_TIMEOUT).await;
    }
}
