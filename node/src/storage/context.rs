//! What the tasks of one group have in common: retries, problems, metrics and reports to the coordinator.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use ringfleet_abi::backoff::Backoff;
use ringfleet_proto::control::Failure;
use ringfleet_proto::control::durability::{CheckpointRef, GroupEvent, GroupProgress};
use ringfleet_runs::Forms;
use ringfleet_store::{Store, StoreError};
use tokio::sync::{mpsc, oneshot, watch};

use super::scan::Duty;
use super::{Common, GroupMetrics, Outcome};
use crate::membership::Request;

const RETRY_FIRST: Duration = Duration::from_millis(20);
const RETRY_MAX: Duration = Duration::from_secs(2);
/// A request that succeeds on a retry within this time is only counted. S3 fails some in normal operation.
const PROBLEM_AFTER: Duration = Duration::from_secs(1);
const REPORT_RETRY: Duration = Duration::from_millis(100);
/// How long a write waits for the coordinator to say which format it may have.
const FORMAT_WAIT: Duration = Duration::from_millis(100);

/// Where a problem arose. Operators are shown the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    Load,
    Device,
    Journal,
    Topics,
    Upload,
    Keys,
    Scan,
    Cleanup,
}

pub(super) struct Context {
    pub common: Arc<Common>,
    pub group: String,
    /// The group's folder in the store.
    pub prefix: String,
    /// The group's last committed checkpoint.
    pub committed: AtomicU64,
    /// Whether a checkpoint must ask the coordinator which store it goes to.
    pub may_be_moving: AtomicBool,
    /// The checkpoints that were retained when this node last committed one.
    pub retained: watch::Sender<Vec<CheckpointRef>>,
    pub duty: watch::Sender<Duty>,
    pub outbox: super::published::Outbox,
    is_store_checked: AtomicBool,
    problems: watch::Sender<BTreeMap<Source, String>>,
}

/// What a writer of segments has heard of the formats that every reader of its group takes.
#[derive(Default)]
pub(super) struct Formats {
    /// `None` while journal segments are not packed.
    pub forms: Option<Forms>,
    /// The checkpoint after which it has last asked. The answer changes only when another commits.
    asked_after: Option<u64>,
}

impl Formats {
    /// Asks the coordinator if a newer format may be allowed by now. Without an answer the known one is always right.
    pub(super) async fn refresh(&mut self, context: &Context) {
        let committed = context.committed.load(Ordering::Relaxed);
        if self.forms == Some(Forms::Long) || self.asked_after.replace(committed) == Some(committed) {
            return;
        }
        let progress = context.common.env.timeout(FORMAT_WAIT, context.ask(GroupEvent::Poll)).await.ok().flatten();
        match progress.and_then(|progress| progress.details).filter(|details| details.prefix == context.prefix) {
            Some(details) if details.long_runs => self.forms = Some(Forms::Long),
            Some(details) if details.packed_journal => self.forms = Some(Forms::Short),
            _ => {}
        }
    }
}

/// Sends one report. `None` if this incarnation has ended.
pub(crate) async fn report_once(
    requests: &mpsc::Sender<Request>,
    group: &str,
    event: GroupEvent,
) -> Option<Result<GroupProgress, Failure>> {
    let (answer, answered) = oneshot::channel();
    requests.send(Request::Group { group: group.to_owned(), event, answer }).await.ok()?;
    answered.await.ok()
}

impl Context {
    pub(super) fn new(common: Arc<Common>, group: String, prefix: String) -> Self {
        Self {
            common,
            group,
            prefix,
            retained: watch::Sender::default(),
            duty: watch::Sender::default(),
            outbox: watch::Sender::default(),
            committed: AtomicU64::new(0),
            may_be_moving: AtomicBool::new(false),
            is_store_checked: AtomicBool::new(false),
            problems: watch::Sender::default(),
        }
    }

    /// Waits, before this node's first write, until its store has the group's last checkpoint. An old copy of the store has the same
    /// identity, but no recovery would read what is written there.
    pub(super) async fn check_store(&self, prefix: &str, mut attempts: Attempts<'_>) {
        while !self.is_store_checked.load(Ordering::Relaxed) {
            // The first checkpoint is committed only if its manifest's writer sees every part.
            let found = match self.committed.load(Ordering::Relaxed) {
                0 => Ok(()),
                id => self.common.store.without_retries().find(prefix, id).await.map(drop),
            };
            match found {
                Ok(()) => self.is_store_checked.store(true, Ordering::Relaxed),
                Err(error @ StoreError::Missing { .. }) => {
                    attempts.failed(&format!("{error}; this node may use an old copy of the store")).await;
                }
                Err(error) => attempts.failed(&error).await,
            }
        }
    }

    /// The store, repeating each failed request for `limit`. Keep an [`Attempts`] of the same source, which ends the problem that this shows.
    pub(super) fn retrying(self: &Arc<Self>, store: &Store, source: Source, limit: Duration) -> Store {
        let context = self.clone();
        store.with_retries(limit, move |error, elapsed| {
            context.count(|metrics| metrics.errors += 1);
            if elapsed >= PROBLEM_AFTER {
                context.set_problem(source, Some(error.to_string()));
            }
        })
    }

    pub(super) fn count(&self, change: impl FnOnce(&mut GroupMetrics)) {
        self.common.shared.update(|snapshot| change(snapshot.groups.entry(self.group.clone()).or_default()));
    }

    pub(super) fn note_failed(&self, checkpoint: u64, reason: &str) {
        tracing::warn!(group = self.group, checkpoint, reason, "checkpoint failed");
        self.count(|metrics| metrics.checkpoints_failed += 1);
    }

    pub(super) fn note_vanished(&self, object: &str) {
        tracing::error!(group = self.group, object, "an object has vanished from the store; replacing it");
        let now = self.common.env.now();
        self.count(|metrics| (metrics.vanished, metrics.vanished_at) = (metrics.vanished + 1, Some(now)));
    }

    pub(super) fn finish(&self, outcome: Outcome) {
        self.common.finish(outcome);
    }

    /// Repeats a report until a leader answers. `None` if it is refused or this incarnation has ended.
    pub(super) async fn report(&self, event: GroupEvent) -> Option<GroupProgress> {
        loop {
            match report_once(&self.common.requests, &self.group, event.clone()).await? {
                Ok(progress) => return Some(progress),
                Err(Failure::Refused(refusal)) => {
                    tracing::warn!(group = self.group, ?event, %refusal, "a report was refused");
                    return None;
                }
                Err(_) => self.common.env.sleep(REPORT_RETRY).await,
            }
        }
    }

    /// Sends a report once. `None` if it gets no answer.
    pub(super) async fn ask(&self, event: GroupEvent) -> Option<GroupProgress> {
        report_once(&self.common.requests, &self.group, event).await?.ok()
    }

    pub(super) fn cannot_write(&self) -> bool {
        self.problems.borrow().keys().any(|source| matches!(source, Source::Journal | Source::Topics | Source::Upload))
    }

    pub(super) fn set_problem(&self, source: Source, reason: Option<String>) {
        self.problems.send_if_modified(|problems| match reason {
            Some(reason) => problems.insert(source, reason.clone()) != Some(reason),
            None => problems.remove(&source).is_some(),
        });
    }

    /// Keeps the log and the coordinator informed of the group's first problem.
    pub(super) async fn report_problems(self: Arc<Self>) {
        let mut problems = self.problems.subscribe();
        if !problems.borrow().is_empty() {
            problems.mark_changed();
        }
        while problems.changed().await.is_ok() {
            let reason = problems.borrow_and_update().values().next().cloned();
            match &reason {
                Some(reason) => tracing::error!(group = self.group, reason, "durability is impaired"),
                None => tracing::info!(group = self.group, "durability is no longer impaired"),
            }
            self.report(GroupEvent::Problem { reason }).await;
            // Reports are logged by the coordinator, and an error's text may differ each time.
            self.common.env.sleep(REPORT_RETRY).await;
        }
    }
}

/// The attempts at one operation. Its problem is shown until this is dropped.
pub(super) struct Attempts<'a> {
    context: &'a Context,
    source: Source,
    backoff: Duration,
}

impl<'a> Attempts<'a> {
    pub(super) fn new(context: &'a Context, source: Source) -> Self {
        Self { context, source, backoff: Duration::ZERO }
    }

    /// Shows the error and waits before the next attempt.
    pub(super) async fn failed(&mut self, error: &(impl ToString + Sync)) {
        self.context.count(|metrics| metrics.errors += 1);
        self.context.set_problem(self.source, Some(error.to_string()));
        self.backoff = Backoff::new(RETRY_FIRST, RETRY_MAX).after(self.backoff);
        self.context.common.env.sleep(self.backoff).await;
    }
}

impl Drop for Attempts<'_> {
    fn drop(&mut self) {
        self.context.set_problem(self.source, None);
    }
}
