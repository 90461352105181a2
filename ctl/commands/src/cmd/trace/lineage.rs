//! Finds the trace and the parent of each span, from the spans of all nodes as they come. A span names only its message's sender.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use ringfleet_config::traces::Span;
use ringfleet_env::Instant;
use ringfleet_proto::control::spans::{Cause, Origin, TraceContext, TraceId, TraceParent};

/// How long the first span of a trace waits for a `traceparent`, which reaches another node by another way.
const CONTEXT_WAIT: Duration = Duration::from_secs(2);
/// How long any other waits for its parent. Then it begins a trace of its own.
const PARENT_WAIT: Duration = Duration::from_secs(10);
/// With more waiting, none waits.
const WAITING_MAX: usize = 32 << 10;
/// Senders and contexts that are remembered, each. The oldest are forgotten.
const REMEMBERED_MAX: usize = 256 << 10;

/// A span in its trace.
pub(super) struct Placed {
    pub span: Span,
    pub trace: TraceId,
    pub parent: Option<u64>,
    /// Whether it has a parent that was not found.
    pub is_orphan: bool,
}

/// A map that forgets its oldest entries.
struct Memory<K, V> {
    entries: BTreeMap<K, V>,
    order: VecDeque<K>,
}

impl<K, V> Default for Memory<K, V> {
    fn default() -> Self {
        Self { entries: BTreeMap::new(), order: VecDeque::new() }
    }
}

impl<K: Ord + Clone, V> Memory<K, V> {
    fn insert(&mut self, key: K, value: V) {
        if self.entries.insert(key.clone(), value).is_none() {
            self.order.push_back(key);
        }
        if self.order.len() > REMEMBERED_MAX {
            self.order.pop_front().and_then(|oldest| self.entries.remove(&oldest));
        }
    }
}

#[derive(Default)]
pub(super) struct Lineage {
    /// With the time at which each came.
    waiting: Vec<(Instant, Span)>,
    /// By the sender and its last timestamp: its first, and the span that sent them.
    senders: Memory<(u16, u64, u64), (u64, TraceParent)>,
    contexts: Memory<(Origin, String), TraceParent>,
}

impl Lineage {
    pub(super) fn add(&mut self, now: Instant, spans: Vec<Span>, contexts: Vec<TraceContext>) {
        self.waiting.extend(spans.into_iter().map(|span| (now, span)));
        contexts.into_iter().for_each(|context| self.contexts.insert((context.origin, context.set), context.parent));
    }

    fn parent_of(&self, span: &Span) -> Option<TraceParent> {
        if let Some(origin) = span.origin {
            return self.contexts.entries.get(&(origin, span.actor.set.clone()?)).copied();
        }
        let Cause { set, key, first: sent, .. } = span.caused_by();
        let (_, (first, parent)) = self.senders.entries.range((set, key, sent)..=(set, key, u64::MAX)).next()?;
        (*first <= sent).then_some(*parent)
    }

    /// The spans that need not wait any longer at `now`.
    pub(super) fn take(&mut self, now: Instant) -> Vec<Placed> {
        let (mut waiting, mut placed) = (std::mem::take(&mut self.waiting), Vec::new());
        let is_crowded = waiting.len() > WAITING_MAX;
        // C6: a parent has the lower timestamp.
        waiting.sort_by_key(|(_, span)| span.hlc);
        for (came, span) in waiting {
            let (parent, wait) =
                (self.parent_of(&span), if span.origin.is_some() { CONTEXT_WAIT } else { PARENT_WAIT });
            if parent.is_none() && !is_crowded && now.saturating_since(came) < wait {
                self.waiting.push((came, span));
                continue;
            }
            // No client has session 0.
            let own = span.origin.unwrap_or(Origin { session: 0, stamp: span.id });
            let trace = parent.map_or_else(|| own.trace(), |parent| parent.trace);
            if let Some(Cause { set, key, first, last }) = span.cause() {
                self.senders.insert((set, key, last), (first, TraceParent { trace, span: span.id }));
            }
            let is_orphan = parent.is_none() && span.origin.is_none();
            placed.push(Placed { span, trace, parent: parent.map(|parent| parent.span), is_orphan });
        }
        placed
    }
}
