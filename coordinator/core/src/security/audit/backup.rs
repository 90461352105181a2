//! The audit logs on their way into a security backup, and out of one.
//!
//! ```text
//!   the lost cluster's entries | resume_log | the entries that this cluster had, chained anew | ...
//! ```

use super::{Audit, Chain};
use crate::outcome::bad;
use ringfleet_control::Refusal;
use ringfleet_control::audit::{AuditEvent, AuditLog, AuditPage, ENTRIES_KEPT, Link};
use ringfleet_control::backup::{BackupLog, Import, PAGE_ENTRIES, RESUME_ACTION};

/// A cluster whose log is older, or has more changes, has a history of its own, which an import must not number anew.
const OWN_AGE_MS_MAX: u64 = 24 * 3_600_000;
const OWN_CHANGES_MAX: usize = 1024;

impl Chain {
    /// The entries up to `last` that share its page.
    fn backup_page(&self, last: u64) -> AuditPage {
        let start = self.entries.partition_point(|entry| entry.link.seq < last - last % PAGE_ENTRIES);
        let end = self.entries.partition_point(|entry| entry.link.seq <= last);
        let entries = self.entries.range(start..end).cloned().collect();
        AuditPage { previous: self.before(start), entries, head: self.before(end) }
    }

    fn has(&self, link: Link) -> bool {
        self.before(self.entries.partition_point(|entry| entry.link.seq <= link.seq)) == link
    }
}

impl Audit {
    pub(crate) fn backup(&self, log: AuditLog) -> BackupLog {
        let chain = self.chain(log);
        let links = || chain.entries.iter().map(|entry| entry.link);
        let ends = links().zip(links().skip(1)).filter(|(it, next)| it.seq / PAGE_ENTRIES != next.seq / PAGE_ENTRIES);
        BackupLog { pages: ends.map(|(last, _)| last).collect(), tail: chain.backup_page(chain.head().seq) }
    }

    pub(crate) fn backup_page(&self, log: AuditLog, last: u64) -> AuditPage {
        self.chain(log).backup_page(last)
    }

    /// The time of the newest change; 0 without one.
    pub(crate) fn last_change_ms(&self) -> u64 {
        self.changes.entries.back().map_or(0, |entry| entry.event.time_ms)
    }

    /// Adds a page to those of an import. One that does not continue them begins another import.
    pub(crate) fn stage(&mut self, log: AuditLog, page: &AuditPage) -> Result<(), Refusal> {
        if !page.is_chained(log) {
            return bad("the entries of the audit log do not match their hashes");
        }
        let chain = &mut self.staged.get_or_insert_default()[log as usize];
        if !chain.has(page.previous) {
            *chain = Chain { base: page.previous, ..Chain::default() };
        } else if chain.has(page.head) {
            return Ok(());
        }
        chain.entries.retain(|entry| entry.link.seq <= page.previous.seq);
        page.entries.iter().for_each(|entry| chain.push(entry.clone()));
        Ok(())
    }

    pub(crate) fn unstage(&mut self) {
        self.staged = None;
    }

    /// Makes this cluster's logs the continuation of those that were staged, or of ones that are lost.
    pub(crate) fn resume(&mut self, import: &Import) -> Result<(), Refusal> {
        let own = &self.changes.entries;
        let earliest_ms = import.last_ms.max(import.time_ms.saturating_sub(OWN_AGE_MS_MAX));
        let is_successor = own.front().is_none_or(|first| first.event.time_ms >= earliest_ms)
            && own.len() <= OWN_CHANGES_MAX
            && own.iter().all(|entry| entry.event.action != RESUME_ACTION);
        let mut staged = self.staged.take().unwrap_or_default();
        let Some(ends) = import.logs else {
            if is_successor {
                AuditLog::ALL.into_iter().for_each(|log| self.continue_from(log, Chain::default(), true, import));
            }
            return Ok(());
        };
        if !is_successor {
            return bad(
                "this cluster has an audit log of its own, which cannot continue the other one's; give --without audit",
            );
        }
        for (log, (base, head)) in AuditLog::ALL.into_iter().zip(ends) {
            let mut chain = std::mem::take(&mut staged[log as usize]);
            // An earlier attempt may have had a newer backup.
            chain.entries.retain(|entry| entry.link.seq <= head.seq);
            if chain.head() != head || (!chain.has(base) && chain.entries.len() < ENTRIES_KEPT) {
                return bad("another import of an audit log has interfered; try again");
            }
            self.continue_from(log, chain, import.may_be_short, import);
        }
        Ok(())
    }

    /// If the old log `may_be_short`, the numbers go on from the time in milliseconds, which no log has reached by counting.
    fn continue_from(&mut self, log: AuditLog, mut chain: Chain, may_be_short: bool, import: &Import) {
        let own = match log {
            AuditLog::Changes => &mut self.changes,
            AuditLog::Refusals => &mut self.refusals,
        };
        let head = chain.head();
        if may_be_short || log == AuditLog::Changes {
            let event = AuditEvent {
                time_ms: import.time_ms,
                action: RESUME_ACTION.to_owned(),
                target: import.folder.clone(),
                detail: format!(r#"{{"after":{},"renumbered":{}}}"#, head.seq, own.entries.len()),
                outcome: "done".to_owned(),
                count: 1,
                ..AuditEvent::default()
            };
            let seq = if may_be_short { head.seq.max(import.time_ms) } else { head.seq };
            chain.push(event.chained(log, Link { seq, ..head }));
        }
        own.entries.drain(..).for_each(|entry| chain.append(log, entry.event));
        *own = chain;
    }
}
