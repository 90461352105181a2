//! What nodes are to do, and what they report.

use super::{Context, Parts, Pending, Upkeep, has_leftovers};
use crate::placement::Member;
use ringfleet_control::audit::{TEXT_BYTES_MAX, clip};
use ringfleet_control::topics::{Home, StoredTopic, TopicLog};
use ringfleet_control::upkeep::{Job, JobId, TRANSFER_RETRY_MS, Transfer, TransferFailure, UpkeepReport};
use std::collections::BTreeSet;

impl Upkeep {
    /// A transfer or a round of retention that is due, that the node can do, and that `claim` gives to it.
    pub(crate) fn job(
        &self,
        member: &Member,
        now_ms: u64,
        parts: Parts<'_>,
        mut claim: impl FnMut(JobId) -> bool,
    ) -> Option<Job> {
        let is_due = |it: &&Pending| {
            let is_young = |failure: &TransferFailure| now_ms.saturating_sub(failure.time_ms) < TRANSFER_RETRY_MS;
            member.has_store(&it.to) && it.failure.as_ref().is_none_or(is_young)
        };
        if let Some(pending) = self.transfers.iter().filter(is_due).find(|it| claim(JobId::Transfer(it.id))) {
            return Some(Job::Transfer(pending.transfer(parts)));
        }
        let unswept = |log: &TopicLog, home: &Home| {
            let swept = self.swept.iter().find(|(own, _)| own == home).map_or(0, |(_, index)| *index);
            log.first.map_or(log.entries, |first| first.index) > swept
        };
        let due = parts.topics.orphans(parts.groups).filter_map(|orphan| {
            let may_delete = orphan.owns_objects() && unswept(orphan.log(), orphan.home);
            (may_delete || orphan.has_expired(now_ms)).then_some((orphan, may_delete))
        });
        let due = Vec::from_iter(due);
        let stores = BTreeSet::from_iter(due.iter().map(|(orphan, _)| &orphan.home.store));
        let store = stores.into_iter().find(|id| member.has_store_id(id) && claim(JobId::Retention((*id).clone())))?;
        let topics = due.iter().filter(|(orphan, _)| orphan.home.store == *store);
        Some(Job::Retention { store: store.clone(), topics: topics.map(|(it, flag)| (it.stored(), *flag)).collect() })
    }

    /// Whether a report may change the state. A transfer that fails as before needs no record.
    pub(crate) fn is_news(&self, report: &UpkeepReport) -> bool {
        let UpkeepReport::Transferred { id, tables, topics, failure } = report else { return true };
        let Some(pending) = self.transfers.iter().find(|it| it.id == *id) else { return false };
        let is_lost = |failure: &Option<TransferFailure>| failure.as_ref().map(|it| it.is_lost);
        failure.is_none() || is_lost(failure) != is_lost(&pending.failure) || !tables.is_empty() || !topics.is_empty()
    }

    pub(crate) fn reported(&mut self, report: &UpkeepReport, cx: &mut Context<'_>) {
        match report {
            UpkeepReport::Trimmed { home, first, time_ms } => cx.topics.trim_orphan(home, *first, *time_ms, cx.groups),
            UpkeepReport::Swept { home, index } => {
                self.swept.retain(|(own, _)| own != home);
                self.swept.push((home.clone(), *index));
            }
            UpkeepReport::Transferred { id, tables, topics, failure } => {
                let Some(at) = self.transfers.iter().position(|it| it.id == *id) else { return };
                let pending = &mut self.transfers[at];
                let (from, to) = (&pending.from.id, &pending.to.id);
                cx.tables.relocate(tables, (from, to), cx.index, cx.changes);
                for home in topics.iter().filter(|home| home.store == *from) {
                    cx.topics.relocate_orphan(home, to, cx.groups, (cx.index, &mut *cx.changes));
                }
                let has_more = pending.sets.is_none() && has_leftovers(from, cx.groups, cx.tables, cx.topics);
                pending.failure = failure.as_ref().map(|failure| TransferFailure {
                    time_ms: pending.failure.as_ref().unwrap_or(failure).time_ms,
                    reason: clip(&failure.reason.replace(char::is_control, " "), 2 * TEXT_BYTES_MAX),
                    is_lost: failure.is_lost,
                });
                if failure.is_none() && !has_more {
                    self.transfers.remove(at);
                }
            }
        }
    }
}

impl Pending {
    fn transfer(&self, parts: Parts<'_>) -> Transfer {
        let takes = |store: &str| self.sets.is_none() && store == self.from.id;
        let tables = parts.tables.versions().map(|(_, version, _)| version).filter(|version| takes(&version.store));
        let topics = parts.topics.orphans(parts.groups).filter(|orphan| takes(&orphan.home.store));
        let moved = |mut topic: StoredTopic| {
            topic.origin.clone_from(&topic.log.home);
            topic.log.home.iter_mut().for_each(|home| home.store.clone_from(&self.to.id));
            topic
        };
        Transfer {
            id: self.id,
            cluster: parts.cluster.to_owned(),
            from: self.from.clone(),
            to: self.to.id.clone(),
            sets: self.sets.clone(),
            tables: tables.cloned().collect(),
            topics: topics.map(|orphan| moved(orphan.stored())).collect(),
        }
    }
}
