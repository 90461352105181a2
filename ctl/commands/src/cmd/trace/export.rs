//! `ringfleet trace export`: follows the spans of all nodes, and posts them to a collector.
//!
//! While the collector fails, nothing more is read. The nodes then drop their oldest spans, which is reported as a gap (C9).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use ringfleet_client::Session;
use ringfleet_config::traces::{Span, Traces, name_keys, reason};
use ringfleet_env::Instant;
use ringfleet_proto::control::spans::SpanCall;
use serde_json::json;

use super::ExportArgs;
use super::lineage::{Lineage, Placed};
use super::otlp::{Collector, Taken, Untaken, request};
use crate::app::App;
use crate::cmd::tell::open_session;
use crate::error::{CtlError, CtlResult};
use crate::{files, out, settings};

const ATTEMPT: &str = "exporting spans";
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// Nodes whose replies are on their way at once.
const CALLS_AT_ONCE: usize = 16;
const REQUEST_SPANS_MAX: usize = 512;
const BACKOFF: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(10));
/// How long the spans that are waiting at a stop may take.
const LAST_POST: Duration = Duration::from_secs(5);

struct Exporter<'a> {
    app: &'a App,
    args: &'a ExportArgs,
    collector: Collector,
    traces: Traces,
    session: Session,
    lineage: Lineage,
    /// By node.
    cursors: BTreeMap<String, u64>,
    failing: BTreeSet<String>,
    exported: u64,
    gaps: u64,
}

pub(super) async fn run(app: &App, args: &ExportArgs) -> CtlResult {
    let (collector, cluster) = (Collector::new(args)?, app.cluster()?);
    let session = open_session(&cluster).await.map_err(|error| error.during(ATTEMPT))?;
    let (traces, (lineage, cursors, failing)) = (Traces::new(&cluster.client), Default::default());
    let mut exporter =
        Exporter { app, args, collector, traces, session, lineage, cursors, failing, exported: 0, gaps: 0 };
    let deadline = if args.once {
        // Nodes may record faster than this reads.
        while exporter.step().await? && app.env.now() < cluster.deadline {}
        app.global.deadline
    } else {
        tracing::info!("exporting spans");
        tokio::select! {
            ended = exporter.follow() => ended?,
            () = settings::asked_to_stop() => {}
        }
        LAST_POST
    };
    let rest = exporter.lineage.take(Instant::FAR_FUTURE);
    app.env
        .timeout(deadline * 2, exporter.post(&rest))
        .await
        .map_err(|late| CtlError::unreachable(ATTEMPT, late))??;
    let summary = json!({ "exported": exporter.exported, "gaps": exporter.gaps });
    out::print(app.global.output, &summary, |_| {
        format!("exported {} with {}\n", files::count(exporter.exported, "span"), files::count(exporter.gaps, "gap"))
    })
}

impl Exporter<'_> {
    async fn follow(&mut self) -> CtlResult {
        while !self.session.has_ended() {
            if !self.step().await? {
                self.app.env.sleep(POLL_INTERVAL).await;
            }
        }
        Err(CtlError::unreachable(ATTEMPT, "the cluster has ended the session"))
    }

    fn gap(&mut self, gap: impl std::fmt::Display) {
        self.gaps += 1;
        tracing::warn!(%gap, "spans are missing from the export");
    }

    /// Reads once from each node, and posts what can be placed. Returns whether a node has more.
    async fn step(&mut self) -> CtlResult<bool> {
        let (directory, mut has_more) = (self.session.directory(), false);
        let is_member = |name: &String| directory.members.iter().any(|node| node.name == *name);
        self.failing.retain(is_member);
        // That of a node which comes back is worth keeping, because it may still have its spans.
        if self.cursors.len() > 4 * directory.members.len() + 64 {
            self.cursors.retain(|name, _| is_member(name));
        }
        for nodes in directory.members.chunks(CALLS_AT_ONCE) {
            let read = async |node: &ringfleet_proto::control::MemberView| {
                let cursor = self.cursors.get(&node.name).copied().unwrap_or(0);
                (node.name.clone(), self.traces.reader.call(node, &SpanCall::Since { cursor }, CALL_TIMEOUT).await)
            };
            let replies = join_all(nodes.iter().map(&read)).await;
            for (node, reply) in replies {
                let batch = match reply {
                    Ok(batch) => batch,
                    Err(failure) => {
                        if self.failing.insert(node) {
                            self.gap(reason(failure));
                        }
                        continue;
                    }
                };
                if batch.missed > 0 {
                    self.gap(format_args!("node {node} has dropped {}", files::count(batch.missed, "span")));
                }
                self.failing.remove(&node);
                self.cursors.insert(node, batch.cursor);
                has_more |= batch.is_cut;
                let mut spans: Vec<_> = Span::all(&batch).collect();
                name_keys(&self.session, &mut spans).await;
                self.lineage.add(self.app.env.now(), spans, batch.contexts);
            }
            let placed = self.lineage.take(self.app.env.now());
            self.post(&placed).await?;
        }
        Ok(has_more)
    }

    async fn post(&mut self, spans: &[Placed]) -> CtlResult {
        let orphans = spans.iter().filter(|placed| placed.is_orphan).count() as u64;
        if orphans > 0 {
            self.gap(format_args!("the parent of {} was not found", files::count(orphans, "span")));
        }
        for spans in spans.chunks(REQUEST_SPANS_MAX) {
            let (body, mut backoff) = (request(spans, self.args.fields).to_string(), BACKOFF.0);
            let give_up_at = self.app.env.now() + self.app.global.deadline;
            loop {
                let Untaken { reason, is_transient, wait } =
                    match self.collector.post(&self.app.env, body.clone()).await {
                        Ok(taken) => break self.count(spans.len() as u64, taken),
                        Err(untaken) => untaken,
                    };
                let wait = wait.max(backoff);
                match (is_transient, self.args.once) {
                    (false, true) => return Err(CtlError::refused(ATTEMPT, reason)),
                    (false, false) => break self.gap(reason),
                    (true, true) if self.app.env.now() + wait >= give_up_at => {
                        return Err(CtlError::unreachable(ATTEMPT, reason));
                    }
                    (true, _) if backoff == BACKOFF.0 => tracing::warn!(reason, ?wait, "cannot post spans; retrying"),
                    (true, _) => {}
                }
                self.app.env.sleep(wait).await;
                backoff = BACKOFF.1.min(backoff * 2);
            }
        }
        Ok(())
    }

    fn count(&mut self, posted: u64, Taken { rejected, message }: Taken) {
        let rejected = rejected.min(posted);
        self.exported += posted - rejected;
        if rejected > 0 {
            let why = if message.is_empty() { "it gives no reason" } else { &message };
            self.gap(format_args!("the collector has rejected {}: {why}", files::count(rejected, "span")));
        } else if !message.is_empty() {
            tracing::warn!(warning = message, "the collector has taken the spans");
        }
    }
}
