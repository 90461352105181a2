//! Follows a traced message: asks all nodes for its span, then for the spans of what that has sent, and so on.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringfleet_abi::Hlc;
use ringfleet_client::Session;
use ringfleet_control::spans::{CALL_ITEMS_MAX, Cause, Origin, SpanCall, TraceId};
use serde::Serialize;

use super::{How, Inquiry, Span, Traces, name_keys};

/// Spans of one trace. A larger one is cut, and says so.
pub const SPANS_MAX: usize = 10_000;

/// A causal tree, or several if a caller has sent several messages under one `traceparent`.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Trace {
    pub id: String,
    /// Whether it has no gap and no pending timer.
    pub complete: bool,
    /// Each after its parent and before its parent's later children. No span starts before its parent, whatever the clocks say.
    pub spans: Vec<Span>,
    /// What may be missing, and why.
    pub gaps: Vec<String>,
    /// Messages without a span that may yet get one: tells, and timers that are due.
    #[serde(skip)]
    pub under_way: usize,
    /// When the next of its other timers is due, in milliseconds since 1970.
    #[serde(skip)]
    pub timer_ms: Option<u64>,
    /// Whether no node has answered.
    #[serde(skip)]
    pub is_unreachable: bool,
}

/// Spans in the order in which they were found.
#[derive(Default)]
struct Found {
    spans: Vec<Span>,
    parents: Vec<Option<usize>>,
    ids: BTreeSet<u64>,
    /// By the sender and the last timestamp that it sent.
    senders: BTreeMap<(u16, u64, u64), usize>,
    is_cut: bool,
    /// By node: until when it has dropped spans.
    dropped: BTreeMap<String, u64>,
}

impl Found {
    /// Returns what the span has sent.
    fn add(&mut self, mut span: Span) -> Option<Cause> {
        self.is_cut |= self.spans.len() == SPANS_MAX;
        if self.spans.len() == SPANS_MAX || !self.ids.insert(span.id) {
            return None;
        }
        let Cause { set, key, first: sent, .. } = span.caused_by();
        let parent = self.senders.range((set, key, sent)..=(set, key, u64::MAX)).next().map(|(_, at)| *at);
        span.sends.iter_mut().for_each(|sent| sent.spans = Some(0));
        span.depth = Some(0);
        if let Some(parent) = parent.map(|at| &mut self.spans[at]) {
            (span.parent, span.depth) = (Some(format!("{:016x}", parent.id)), parent.depth.map(|depth| depth + 1));
            span.start_unix_us = span.start_unix_us.max(parent.start_unix_us);
            let send = parent.sends.iter_mut().find(|send| send.hlc == sent);
            send.and_then(|send| send.spans.as_mut()).into_iter().for_each(|spans| *spans += 1);
        }
        let cause = span.cause();
        self.senders.extend(cause.map(|cause| ((cause.set, cause.key, cause.last), self.spans.len())));
        self.spans.push(span);
        self.parents.push(parent);
        cause
    }

    /// Depth first, and siblings in the order of their messages.
    fn in_order(self) -> Vec<Span> {
        let mut sorted: Vec<usize> = (0..self.spans.len()).collect();
        sorted.sort_by_key(|&at| (self.parents[at].map(|_| self.spans[at].head.sent), self.spans[at].hlc));
        let mut children = BTreeMap::<Option<usize>, Vec<usize>>::new();
        sorted.into_iter().rev().for_each(|at| children.entry(self.parents[at]).or_default().push(at));
        let mut spans: Vec<_> = self.spans.into_iter().map(Some).collect();
        let (mut stack, mut ordered) = (children.remove(&None).unwrap_or_default(), Vec::new());
        while let Some(at) = stack.pop() {
            ordered.extend(spans[at].take());
            stack.extend(children.remove(&Some(at)).unwrap_or_default());
        }
        ordered
    }
}

impl Inquiry<'_> {
    async fn follow(&mut self, mut causes: Vec<Cause>, may_read: &(dyn Fn(&str) -> bool + Sync)) -> Found {
        let mut found = Found::default();
        while !causes.is_empty()
            && found.spans.len() < SPANS_MAX
            && !self.nodes.is_empty()
            && !self.time_left().is_zero()
        {
            let next = causes.drain(..causes.len().min(CALL_ITEMS_MAX)).collect();
            for batch in self.call(&SpanCall::Caused(next)).await {
                found.is_cut |= batch.is_cut;
                found.dropped.insert(batch.node.clone(), batch.dropped_until);
                let readable = Span::all(&batch).filter(|span| span.actor.set.as_deref().is_some_and(may_read));
                causes.extend(readable.filter_map(|span| found.add(span)));
            }
        }
        found.is_cut |= !causes.is_empty() && !self.nodes.is_empty();
        found
    }
}

impl Traces {
    /// What the nodes have of a trace now. It is not followed into sets of which `may_read` says no.
    pub async fn read(
        &self,
        session: &Session,
        id: TraceId,
        may_read: &(dyn Fn(&str) -> bool + Sync),
        timeout: Duration,
    ) -> Trace {
        let (mut inquiry, mut origins) = (self.inquiry(session, timeout), BTreeSet::from_iter(id.origin()));
        if origins.is_empty() {
            let batches = inquiry.call(&SpanCall::Contexts(id)).await;
            origins.extend(batches.iter().flat_map(|batch| &batch.contexts).map(|context| context.origin));
        }
        let mut found = inquiry.follow(origins.into_iter().map(Origin::cause).collect(), may_read).await;
        let (is_cut, dropped) = (found.is_cut, std::mem::take(&mut found.dropped));
        let mut trace = Trace { id: id.to_string(), spans: found.in_order(), ..Trace::default() };
        (trace.is_unreachable, trace.gaps) = (inquiry.nodes.is_empty(), inquiry.gaps);
        if is_cut {
            trace
                .gaps
                .push(format!("the trace is cut after {} spans, for its size or at the timeout", trace.spans.len()));
        } else {
            trace.note_missing(self.reader.client().env().wall_ms(), &dropped, may_read);
        }
        trace.complete = trace.gaps.is_empty() && trace.timer_ms.is_none();
        name_keys(session, &mut trace.spans).await;
        trace
    }
}

impl Trace {
    /// Whether it has a broadcast, of whose spans nobody knows the number.
    pub fn has_broadcast(&self) -> bool {
        self.spans.iter().flat_map(|span| &span.sends).any(|sent| sent.how == How::Broadcast)
    }

    fn note_missing(&mut self, now_ms: u64, dropped: &BTreeMap<String, u64>, may_read: &dyn Fn(&str) -> bool) {
        let mut withheld = 0;
        for sent in self.spans.iter().flat_map(|span| &span.sends).filter(|sent| sent.spans == Some(0)) {
            let Some(to) = &sent.to else { continue };
            let due_ms = Hlc(sent.hlc).wall_ms() + u64::from(sent.delay_ms.unwrap_or(0));
            match sent.how {
                _ if !to.set.as_deref().is_some_and(may_read) => withheld += 1,
                How::Timer if due_ms > now_ms => {
                    self.timer_ms = Some(self.timer_ms.map_or(due_ms, |ms| ms.min(due_ms)))
                }
                How::Broadcast => {}
                _ => self.under_way += 1,
            }
        }
        if withheld > 0 {
            self.gaps.push(format!("messages to sets that do not exist or may not be read: {withheld}"));
        }
        if self.under_way > 0 {
            self.gaps
                .push(format!("messages without a span, which are under way or were not recorded: {}", self.under_way));
        }
        if self.under_way > 0 || self.has_broadcast() {
            let began = self.spans.iter().map(|span| span.hlc).min().unwrap_or(0);
            let nodes = dropped.iter().filter(|(_, until)| **until >= began);
            self.gaps.extend(
                nodes.map(|(node, _)| format!("node {node} has started or dropped spans since the trace began")),
            );
        }
    }
}
