//! The audit logs. The entry of a change is appended by the record that makes the change, so neither exists without the other.

mod backup;

use crate::outcome::Outcome;
use ringfleet_control::SetChange;
use ringfleet_control::audit::{
    AuditEntry, AuditEvent, AuditLog, AuditPage, DETAIL_BYTES_MAX, ENTRIES_KEPT, Link, Origin, PAGE_ENTRIES_MAX,
    Refused, TEXT_BYTES_MAX, clip,
};
use std::collections::VecDeque;

/// A controller repeats a refused change until it works. The same refusal gets no second entry for so long.
const REPEAT_MS: u64 = 600_000;
/// How many of the newest entries are searched for it.
const REPEAT_ENTRIES_MAX: usize = 256;

record! {
    #[derive(Default)]
    struct Chain {
        /// What the oldest entry that is kept follows.
        base: Link,
        entries: VecDeque<AuditEntry>,
    }
}

impl Chain {
    fn head(&self) -> Link {
        self.entries.back().map_or(self.base, |entry| entry.link)
    }

    /// What the entry at this position follows.
    fn before(&self, position: usize) -> Link {
        position.checked_sub(1).map_or(self.base, |at| self.entries[at].link)
    }

    fn append(&mut self, log: AuditLog, event: AuditEvent) {
        self.push(event.chained(log, self.head()));
    }

    fn push(&mut self, entry: AuditEntry) {
        self.entries.push_back(entry);
        if self.entries.len() > ENTRIES_KEPT
            && let Some(oldest) = self.entries.pop_front()
        {
            self.base = oldest.link;
        }
    }

    fn has_recently(&self, event: &AuditEvent) -> bool {
        let newest = self.entries.iter().rev().take(REPEAT_ENTRIES_MAX).map(|entry| &entry.event);
        let mut recent = newest.take_while(|earlier| event.time_ms.abs_diff(earlier.time_ms) < REPEAT_MS);
        recent.any(|earlier| AuditEvent { time_ms: event.time_ms, ..earlier.clone() } == *event)
    }
}

record! {
    /// Both logs.
    #[derive(Default)]
    pub(crate) struct Audit {
        changes: Chain,
        refusals: Chain,
        /// The same two of an import that is under way.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        staged: Option<Box<[Chain; 2]>>,
    }
}

impl Audit {
    pub(crate) fn is_empty(&self) -> bool {
        self.changes.entries.is_empty() && self.refusals.entries.is_empty() && self.staged.is_none()
    }

    fn chain(&self, log: AuditLog) -> &Chain {
        match log {
            AuditLog::Changes => &self.changes,
            AuditLog::Refusals => &self.refusals,
        }
    }

    /// The last entry of a log that was dropped, and its newest one.
    pub(crate) fn range(&self, log: AuditLog) -> (Link, Link) {
        let chain = self.chain(log);
        (chain.base, chain.head())
    }

    /// The entries behind the one numbered `after`, or the oldest ones that are kept.
    pub(crate) fn page(&self, log: AuditLog, after: u64) -> AuditPage {
        let chain = self.chain(log);
        let skipped = chain.entries.partition_point(|entry| entry.link.seq <= after);
        let previous = chain.before(skipped);
        let entries = chain.entries.range(skipped..).take(PAGE_ENTRIES_MAX).cloned().collect();
        AuditPage { previous, entries, head: chain.head() }
    }

    /// Records what came of a request. One that found everything as it should be is no change.
    pub(super) fn changed(&mut self, origin: &Origin, outcome: &Outcome, is_started: bool) {
        let (word, reason) = match outcome {
            Outcome::Set { change: SetChange::Unchanged, .. } => return,
            Outcome::Refused(refusal) => ("refused", format!("{}: {}", refusal.code, refusal.message)),
            _ if is_started => ("started", String::new()),
            _ => ("done", String::new()),
        };
        let event = AuditEvent {
            time_ms: origin.time_ms,
            who: origin.by.holder.to_string(),
            key: origin.by.key.clone().unwrap_or_default(),
            via: String::new(),
            action: clip(&origin.action, TEXT_BYTES_MAX),
            target: clip(&origin.target, TEXT_BYTES_MAX),
            detail: clip(&origin.detail, DETAIL_BYTES_MAX),
            outcome: word.to_owned(),
            reason: clip(&reason, TEXT_BYTES_MAX),
            count: 1,
        };
        if reason.is_empty() || !self.changes.has_recently(&event) {
            self.changes.append(AuditLog::Changes, event);
        }
    }

    pub(super) fn denied(&mut self, via: &str, refused: Refused) {
        let Refused { time_ms, who, key, action, target, reason, count } = refused.clipped();
        let (via, detail, outcome) = (via.to_owned(), String::new(), "denied".to_owned());
        let event = AuditEvent { time_ms, who, key, via, action, target, detail, outcome, reason, count };
        self.refusals.append(AuditLog::Refusals, event);
    }
}
