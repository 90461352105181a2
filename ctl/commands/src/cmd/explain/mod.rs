//! `ringfleet explain SET KEY [TIME]`: follows a published message back to its input, through the provenance in the store.

mod prov;

use std::fmt::Write as _;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use clap::Args;
use ringfleet_abi::Hlc;
use ringfleet_client::{Session, rights};
use ringfleet_config::traces::{Actor, Message, Sender, Sent, Span, Traces, name_keys};
use ringfleet_proto::control::MemberView;
use ringfleet_proto::control::spans::{Search, SpanBatch, SpanCall, SpanFailure};
use serde::Serialize;

use crate::actor_types as types;
use crate::app::{App, Cluster};
use crate::cmd::inspect::{ActorArgs, OpenSet};
use crate::cmd::tell::open_session;
use crate::cmd::trace::text;
use crate::error::{CtlError, CtlResult};
use crate::out::{self, escape_controls};

/// Invocations of one explanation. A longer chain, such as that of a repeating timer, is cut.
const STEPS_MAX: usize = 256;
/// Nodes that are asked before a search fails. Each can read the whole store.
const ATTEMPTS_MAX: usize = 3;

/// The arguments of `explain`.
#[derive(Debug, Args)]
pub struct ExplainArgs {
    #[command(flatten)]
    actor: ActorArgs,
    /// The message's `hlc` or its time, as `subscribe` prints them [default: the actor's latest].
    #[arg(value_parser = stamps)]
    time: Option<RangeInclusive<u64>>,
    /// Also search the tenant's deleted sets that had this name.
    #[arg(long)]
    deleted: bool,
    /// Also write it as W3C PROV-O, in Turtle.
    #[arg(long, value_name = "FILE")]
    prov: Option<PathBuf>,
}

/// A timestamp, or all of one millisecond.
fn stamps(text: &str) -> Result<RangeInclusive<u64>, &'static str> {
    if let Ok(hlc) = text.parse() {
        return Ok(hlc..=hlc);
    }
    let (time, counter) = text.split_once('#').map_or((text, None), |(time, counter)| (time, Some(counter)));
    let ms = humantime::parse_rfc3339(time).ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    let counters = counter.map_or(Some((0, u16::MAX)), |it| it.parse().ok().map(|it| (it, it)));
    let (ms, (first, last)) = ms.zip(counters).ok_or("expected an hlc, or a time such as 2026-03-01T12:00:00.250Z")?;
    let start = Hlc::from_wall_ms(ms.as_millis() as u64);
    Ok(start.plus(first.into()).0..=start.plus(last.into()).0)
}

#[derive(Debug, Serialize)]
struct Explanation {
    /// Its fields are the evidence: all that is known of earlier inputs.
    published: Published,
    /// `None` if the chain has a gap.
    input: Option<Input>,
    /// From the input to the publisher.
    steps: Vec<Span>,
    retention_ms: u64,
    gaps: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Published {
    #[serde(flatten)]
    actor: Actor,
    #[serde(flatten)]
    sent: Sent,
    hlc_text: String,
}

#[derive(Debug, Serialize)]
struct Input {
    session: u32,
    /// If its client has traced it.
    trace: Option<String>,
    #[serde(flatten)]
    to: Actor,
    #[serde(flatten)]
    message: Message,
}

struct Searcher<'a> {
    cluster: &'a Cluster,
    attempt: &'a str,
    traces: Traces,
    /// The first one is asked.
    nodes: Vec<MemberView>,
}

impl Searcher<'_> {
    async fn find(&mut self, search: Search) -> CtlResult<SpanBatch> {
        let (call, mut last) = (SpanCall::Find(search), "the cluster has no node".to_owned());
        for _ in 0..self.nodes.len().min(ATTEMPTS_MAX) {
            match self.traces.reader.call(&self.nodes[0], &call, self.cluster.time_left()).await {
                Ok(batch) => return Ok(batch),
                Err(SpanFailure::Refused(reason)) => return Err(CtlError::refused(self.attempt, reason)),
                Err(SpanFailure::Failed(reason)) => last = reason,
            }
            self.nodes.rotate_left(1);
        }
        Err(CtlError::unreachable(self.attempt, last))
    }

    /// Adds the causes of the last step, and returns why that ended before an input.
    async fn follow(&mut self, steps: &mut Vec<Span>) -> CtlResult<Option<String>> {
        while let Some(Span { sender: Sender::Actor(sender), head, message, .. }) = steps.last() {
            let missing = |why: String| Ok(Some(format!("{sender} sent {}, and {why}", message.name)));
            let Some(set) = sender.set.clone() else { return missing("its set is gone or may not be read".to_owned()) };
            if steps.len() == STEPS_MAX {
                return missing(format!("the chain is cut after {STEPS_MAX} invocations"));
            }
            // The sender's set may have been replaced since. Only one invocation has sent a message with this timestamp.
            let (key, first, last) = (head.from_key, head.sent, head.sent);
            let batch = self.find(Search { set, key, first, last, is_publish: false, with_deleted: true }).await?;
            let Some(span) = Span::all(&batch).next() else { return missing(why_missing(batch.keep_ms)) };
            steps.push(span);
        }
        Ok(None)
    }
}

fn retention(ms: u64) -> String {
    humantime::format_duration(Duration::from_millis(ms)).to_string()
}

fn why_missing(keep_ms: u64) -> String {
    match keep_ms {
        0 => "its set keeps no provenance (see spec.provenance)".to_owned(),
        ms => format!("there is no record of it: provenance is kept for {}, from when it was turned on", retention(ms)),
    }
}

/// The provenance of a set outlasts the set.
async fn key_of(session: &Session, cluster: &Cluster, attempt: &str, args: &ActorArgs) -> CtlResult<u64> {
    if session.directory().sets.iter().all(|set| set.name != args.set) {
        return types::key(args.key_form, "", &args.key);
    }
    let open = OpenSet::find(session.clone(), cluster, attempt, &args.set).await?.own(attempt, "reads")?;
    Ok(open.key(cluster, attempt, args).await?.hash)
}

/// Prints the explanation.
pub async fn run(app: &App, args: &ExplainArgs) -> CtlResult {
    let (cluster, attempt) = (app.cluster()?, format!("explaining a message of {} {}", args.actor.set, args.actor.key));
    let session = open_session(&cluster).await.map_err(|error| error.during(&attempt))?;
    let key = key_of(&session, &cluster, &attempt, &args.actor).await?;
    let traces = Traces::new(&cluster.client);
    let (flushed, unflushed) = traces.call_all(&session, &SpanCall::Flush, cluster.time_left()).await;
    let mut nodes = session.directory().members.clone();
    nodes.sort_by_key(|node| flushed.iter().all(|batch| batch.node != node.name));
    let mut searcher = Searcher { cluster: &cluster, attempt: &attempt, traces, nodes };
    let (first, last) = args.time.clone().unwrap_or(0..=u64::MAX).into_inner();
    let search = Search { set: args.actor.set.clone(), key, first, last, is_publish: true, with_deleted: args.deleted };
    let batch = searcher.find(search.clone()).await?;
    let mut steps: Vec<_> = Span::all(&batch).collect();
    let stamp = ringfleet_abi::span::SpanRecord::parse(&batch.records).and_then(|record| search.found_in(&record));
    let end = searcher.follow(&mut steps).await?;
    name_keys(&session, &mut steps).await;
    let published = steps.first().and_then(|span| {
        let sent = span.sends.iter().find(|sent| Some(sent.hlc) == stamp)?.clone();
        Some(Published { actor: span.actor.clone(), hlc_text: Hlc(sent.hlc).to_string(), sent })
    });
    let Some(published) = published else {
        let is_known = session.directory().sets.iter().any(|set| set.name == args.actor.set);
        let why = if is_known { why_missing(batch.keep_ms) } else { rights::no_set(&cluster.client, &args.actor.set) };
        let is_of_deleted = is_known
            && !args.deleted
            && searcher.find(Search { with_deleted: true, ..search }).await.is_ok_and(|it| !it.records.is_empty());
        let hint = is_of_deleted.then(|| "a deleted set of this name has a record, which --deleted shows".to_owned());
        let causes = Vec::from_iter([why].into_iter().chain(hint).chain(unflushed));
        return Err(CtlError::refused(attempt, causes.join("; ")));
    };
    steps.reverse();
    let input = steps.first().and_then(|span| {
        let Sender::Session(session) = span.sender else { return None };
        Some(Input { session, trace: span.trace.clone(), to: span.actor.clone(), message: span.message.clone() })
    });
    // Another node's provenance matters only if something is missing, or may be later.
    let gaps = unflushed.into_iter().filter(|_| end.is_some() || args.time.is_none()).collect::<Vec<_>>();
    let explanation = Explanation {
        published,
        input,
        steps,
        retention_ms: batch.keep_ms,
        gaps: end.into_iter().chain(gaps).collect(),
    };
    if let Some(path) = &args.prov {
        let written = std::fs::write(path, prov::turtle(&explanation));
        written.map_err(|error| CtlError::failed(format!("writing {}", path.display()), error))?;
    }
    out::print(app.global.output, &explanation, Explanation::text)
}

impl Explanation {
    fn text(&self) -> String {
        let Published { actor, sent, .. } = &self.published;
        let (topic, evidence) =
            (sent.topic.as_deref().unwrap_or_default(), escape_controls(&sent.message.fields.to_string()));
        let mut text = format!("{actor} published {} to {topic} at {}\n", sent.message.name, text::stamp(sent.hlc));
        let _ = writeln!(text, "  evidence  {evidence}\n");
        if let Some(Input { session, trace, message, .. }) = &self.input {
            let trace = trace.as_ref().map(|id| format!(", trace {id}")).unwrap_or_default();
            let _ = writeln!(text, "input from session {session}{trace}\n  message   {}", text::message(message));
        }
        for (number, span) in (1..).zip(&self.steps) {
            let _ =
                writeln!(text, "{number}. {} handled {} at {}", span.actor, span.message.name, text::stamp(span.hlc));
            if number > 1 || self.input.is_none() {
                let _ = writeln!(text, "  message   {}", text::message(&span.message));
            }
            let version = span.version.map(|it| format!(" version {it}")).unwrap_or_default();
            let (name, hash) = (&span.actor_type, span.code_hash);
            let _ = writeln!(text, "  code      {name}{version} {hash:#018x} on {}", text::place(span));
            let tables = Vec::from_iter(span.tables.iter().map(|(name, version)| format!("{name} version {version}")));
            if !tables.is_empty() {
                let _ = writeln!(text, "  tables    {}", tables.join(", "));
            }
        }
        text + &text::gaps(&self.gaps) + &format!("\nkept for {}\n", retention(self.retention_ms))
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_time_is_a_timestamp_a_millisecond_or_a_millisecond_with_a_counter() {
        let first = 1250 << 16;
        assert_eq!(super::stamps("77"), Ok(77..=77));
        assert_eq!(super::stamps("1970-01-01T00:00:01.250Z"), Ok(first..=first + 0xffff));
        assert_eq!(super::stamps("1970-01-01T00:00:01.250Z#3"), Ok(first + 3..=first + 3));
        assert!(["", "-1", "yesterday", "1970-01-01T00:00:01Z#65536"].iter().all(|text| super::stamps(text).is_err()));
    }
}
