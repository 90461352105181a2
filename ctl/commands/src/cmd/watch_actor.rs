//! `ringfleet watch SET KEY`
//!
//! Every node watches the actor, so the stream follows it through migrations and failovers. Each span has the timestamp that the actor had
//! before it. If that is not where the last span left the actor, something is missing, for whatever reason, and a gap is printed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::time::Duration;

use clap::Args;
use futures_util::future::join_all;
use ringfleet_client::Session;
use ringfleet_config::traces::{Outcome, Span, Traces, name_keys};
use ringfleet_proto::control::MemberView;
use ringfleet_proto::control::spans::{SpanCall, SpanFailure};
use ringfleet_records::Layout;
use serde_json::{Map, Value, json};

use crate::app::App;
use crate::cmd::inspect::{ActorArgs, OpenSet};
use crate::cmd::subscribe::write_value;
use crate::cmd::tell::ask_error;
use crate::cmd::trace::text;
use crate::cmd::watch::reader_is_gone;
use crate::error::{CtlError, CtlResult};
use crate::out::{self, Format, escape_controls};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Well below the time for which a node keeps a watch, so that one node that hangs does not end it on the others.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// The arguments of `watch`.
#[derive(Debug, Args)]
pub struct WatchArgs {
    #[command(flatten)]
    actor: ActorArgs,
    /// Exit after this many messages.
    #[arg(long, value_name = "N")]
    count: Option<u64>,
}

struct Watcher {
    traces: Traces,
    session: Session,
    set: String,
    key: u64,
    format: Format,
    /// By node.
    cursors: BTreeMap<String, u64>,
    failing: BTreeSet<String>,
    /// The actor's timestamp and state, if they are known.
    stamp: Option<u64>,
    state: Option<Value>,
    text: String,
}

/// Prints until it is interrupted, its reader goes away or the count is reached.
pub async fn run(app: &App, args: &WatchArgs) -> CtlResult {
    let (cluster, attempt) = (app.cluster()?, format!("watching {} {}", args.actor.set, args.actor.key));
    let open = OpenSet::open(&cluster, &attempt, &args.actor.set).await?.own(&attempt, "reads")?;
    let key = open.key(&cluster, &attempt, &args.actor).await?;
    let mut watcher = Watcher {
        traces: Traces::new(&cluster.client),
        session: open.session.clone(),
        set: open.set.name.clone(),
        key: key.hash,
        format: app.global.output,
        cursors: BTreeMap::new(),
        failing: BTreeSet::new(),
        stamp: None,
        state: None,
        text: String::new(),
    };
    watcher.poll(&attempt).await?;
    let found = open.session.inspect(open.set.set_id(), key.hash, cluster.time_left()).await;
    let found = found.map_err(|error| ask_error(&attempt, &error))?;
    let layout = Layout::of_state(&open.ty);
    // Larger states are not recorded, and too much for a line.
    let state = found.as_ref().filter(|_| layout.bytes() <= ringfleet_abi::limits::STATE_BYTES_MAX);
    watcher.state = state.and_then(|actor| layout.decode(actor.state.get(..layout.bytes())?).ok());
    watcher.stamp = found.as_ref().map(|actor| actor.timestamp.0);
    let shown = watcher
        .state
        .as_ref()
        .map_or(if found.is_some() { "active" } else { "not active" }.to_owned(), Value::to_string);
    let first = json!({ "watching": { "set": watcher.set, "key": key.to_json(), "active": found.is_some(), "state": watcher.state } });
    watcher.print(first, format!("watching {}/{key}: {}\n", watcher.set, escape_controls(&shown)))?;
    let (seen_until, mut left) = (watcher.stamp.unwrap_or(0), args.count.unwrap_or(u64::MAX));
    loop {
        out::write_text(&std::mem::take(&mut watcher.text))?;
        if left == 0 || reader_is_gone() {
            return Ok(());
        }
        app.env.sleep(POLL_INTERVAL).await;
        for span in watcher.poll(&attempt).await?.iter().filter(|span| span.hlc > seen_until).take(left as usize) {
            watcher.show(span)?;
            left -= 1;
        }
    }
}

impl Watcher {
    fn print(&mut self, value: Value, lines: String) -> CtlResult {
        match self.format {
            Format::Table => self.text += &lines,
            format => write_value(&mut self.text, format, value)?,
        }
        Ok(())
    }

    fn gap(&mut self, reason: String, missed: Option<u64>) -> CtlResult {
        let line = text::gaps(std::slice::from_ref(&reason));
        self.print(json!({ "gap": { "reason": reason, "missed": missed } }), line)
    }

    /// Renews the watch on every node, and returns their new spans in order.
    async fn poll(&mut self, attempt: &str) -> CtlResult<Vec<Span>> {
        let directory = self.session.directory();
        if self.session.has_ended() {
            return Err(CtlError::unreachable(attempt, "the cluster has ended the session"));
        }
        if directory.sets.iter().all(|set| set.name != self.set) {
            return Err(CtlError::refused(attempt, "the set was deleted"));
        }
        self.cursors.retain(|name, _| directory.members.iter().any(|node| node.name == *name));
        let call = async |node: &MemberView| {
            let call =
                SpanCall::Watch { set: self.set.clone(), key: self.key, cursor: self.cursors.get(&node.name).copied() };
            self.traces.reader.call(node, &call, CALL_TIMEOUT).await
        };
        let (replies, mut spans) = (join_all(directory.members.iter().map(&call)).await, Vec::new());
        let failing = std::mem::take(&mut self.failing);
        for (node, reply) in directory.members.iter().zip(replies) {
            match reply {
                Ok(batch) => {
                    self.cursors.insert(node.name.clone(), batch.cursor);
                    if batch.missed > 0 {
                        self.gap(
                            format!("{} invocations were dropped, because they were not read in time", batch.missed),
                            Some(batch.missed),
                        )?;
                        self.stamp = None;
                    }
                    spans.extend(Span::all(&batch));
                }
                Err(SpanFailure::Refused(reason)) => return Err(CtlError::refused(attempt, reason)),
                Err(SpanFailure::Failed(reason)) => {
                    if !failing.contains(&node.name) {
                        self.gap(reason, None)?;
                    }
                    self.failing.insert(node.name.clone());
                }
            }
        }
        spans.sort_by_key(|span| span.hlc);
        name_keys(&self.session, &mut spans).await;
        Ok(spans)
    }

    fn show(&mut self, span: &Span) -> CtlResult {
        let mut changes = Map::new();
        if span.outcome != Outcome::DeadLetter {
            if self.stamp.is_some_and(|stamp| stamp != span.head.before) {
                self.gap("invocations are missing here, or the actor has begun anew".to_owned(), None)?;
            }
            for (name, now) in span.state.iter().filter_map(Value::as_object).flatten() {
                let before = self.state.as_ref().map(|state| &state[name]);
                if before != Some(now) {
                    changes.insert(name.clone(), json!({ "from": before, "to": now }));
                }
            }
            let goes_on = span.outcome == Outcome::Handled;
            (self.stamp, self.state) = (goes_on.then(|| span.head.last()), span.state.clone().filter(|_| goes_on));
        }
        let (time, message) = (text::stamp(span.hlc), text::message(&span.message));
        let mut lines = format!("{time}  {message} from {}{}\n", span.sender, text::outcome(span));
        for (name, change) in &changes {
            let from = if change["from"].is_null() { String::new() } else { format!("{} -> ", change["from"]) };
            let _ = writeln!(lines, "  {}", escape_controls(&format!("{name}: {from}{}", change["to"])));
        }
        span.sends.iter().for_each(|sent| _ = writeln!(lines, "  -> {sent}: {}", text::message(&sent.message)));
        let mut value = json!(span);
        value["changes"] = changes.into();
        self.print(value, lines)
    }
}
