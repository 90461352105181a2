//! Does the leader's jobs on the store: security backups, transfers after a move, and the retention of topics without a group.
//! See `docs/internals/store.md`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ringfleet_env::TaskHandle;
use ringfleet_proto::control::Failure;
use ringfleet_proto::control::topics::StoredTopic;
use ringfleet_proto::control::upkeep::{Job, JobId, Transfer, TransferFailure, UpkeepAnswer, UpkeepCall, UpkeepReport};
use ringfleet_store::{Store, StoreError};
use tokio::sync::{mpsc, oneshot};

use super::{Common, moves, tables};
use crate::membership::Request;

/// How long one call waits for a job.
const WAIT_MS: u32 = 10_000;
const RETRY_AFTER: Duration = Duration::from_millis(250);
/// Coordinators of an earlier release refuse the call, and are asked again after so long.
const REFUSED_PAUSE: Duration = Duration::from_secs(5);
/// How long after a move nodes may still be writing provenance to the old store.
const SETTLE: Duration = Duration::from_secs(1);
/// The last copy of provenance looks at records that are this much older than the transfer. A node's backlog may be old.
const RECENT_MS: u64 = 3_600_000;

/// Runs until it is cancelled. A job that is given again while it runs is done once more afterwards.
pub(super) async fn run(common: Arc<Common>) {
    let mut workers: BTreeMap<JobId, (mpsc::Sender<Job>, TaskHandle)> = BTreeMap::new();
    loop {
        let job = match call(&common, UpkeepCall::Next { wait_ms: WAIT_MS }).await {
            None => return,
            Some(Ok(UpkeepAnswer::Job(job))) => *job,
            Some(Ok(_)) => continue,
            Some(Err(failure)) => {
                common
                    .env
                    .sleep(if matches!(failure, Failure::Refused(_)) { REFUSED_PAUSE } else { RETRY_AFTER })
                    .await;
                continue;
            }
        };
        workers.retain(|_, (jobs, _)| !jobs.is_closed());
        let (jobs, _) = workers.entry(job.id()).or_insert_with(|| {
            let (jobs, receiver) = mpsc::channel(1);
            (jobs, common.env.spawn("upkeep-job", work(common.clone(), receiver)).abort_on_drop())
        });
        // If this one is dropped, the leader hands it out again.
        let _ = jobs.try_send(job);
    }
}

/// `None` if this incarnation has ended.
async fn call(common: &Common, call: UpkeepCall) -> Option<Result<UpkeepAnswer, Failure>> {
    let (answer, answered) = oneshot::channel();
    common.requests.send(Request::Upkeep { call, answer }).await.ok()?;
    answered.await.ok()
}

async fn ask(common: &Common, request: UpkeepCall) -> Result<UpkeepAnswer, StoreError> {
    let answer = call(common, request).await.ok_or_else(|| "the node is leaving".to_owned());
    answer.and_then(|answer| answer.map_err(|failure| failure.to_string())).map_err(StoreError::Unusable)
}

/// Does the jobs of one name in turn. A transfer's name is not used again, so its worker ends with its success.
async fn work(common: Arc<Common>, mut jobs: mpsc::Receiver<Job>) {
    let mut last = None;
    while let Some(job) = jobs.recv().await {
        let outcome = match &job {
            Job::Backup { store } => back_up(&common, store).await,
            Job::Retention { store, topics } => expire(&common, store, topics).await,
            Job::Transfer(transfer) => carry(&common, transfer).await,
        };
        let (job, problem) = (job.id(), outcome.err().map(|error| error.to_string()));
        if let Some(reason) = problem.as_ref().filter(|_| problem != last) {
            tracing::warn!(job = job.kind(), reason, "a job on the store has failed");
        }
        last.clone_from(&problem);
        let is_over = problem.is_none() && matches!(job, JobId::Transfer(_));
        // `Saved` has ended a backup.
        if problem.is_some() || !matches!(job, JobId::Backup(_)) {
            call(&common, UpkeepCall::Ended { job, problem }).await;
        }
        if is_over {
            return;
        }
    }
}

fn opened(common: &Common, id: &str) -> Result<Store, StoreError> {
    common.opened(id).ok_or_else(|| StoreError::Unusable("the node has not opened the store".to_owned()))
}

async fn back_up(common: &Common, id: &str) -> Result<(), StoreError> {
    let store = opened(common, id)?.without_retries();
    let UpkeepAnswer::Backup(backup) = ask(common, UpkeepCall::Backup { store: id.to_owned() }).await? else {
        return Ok(());
    };
    let is_final = backup.moved_to.is_some();
    // A bucket that was emptied after a move stays empty.
    if is_final && !store.is_present().await {
        return Err(StoreError::Unusable("the store that the cluster has left is gone".to_owned()));
    }
    let fetch = |log, last| async move {
        match ask(common, UpkeepCall::Page { log, last }).await? {
            UpkeepAnswer::Page(page) => Ok(page),
            _ => Err(StoreError::Unusable("the coordinator sent no page of the audit log".to_owned())),
        }
    };
    store.write_backup(&backup, fetch).await?;
    ask(common, UpkeepCall::Saved { store: id.to_owned(), version: backup.version, is_final }).await.map(drop)
}

/// Objects are deleted only before a start that the log has, so what this trims is deleted by the next job.
async fn expire(common: &Common, id: &str, topics: &[(StoredTopic, bool)]) -> Result<(), StoreError> {
    let (store, mut outcome) = (opened(common, id)?.without_retries(), Ok(()));
    for (topic, has_garbage) in topics {
        let (Some(home), time_ms) = (&topic.log.home, common.env.wall_ms()) else { continue };
        if let Some(oldest) = topic.log.first {
            let first = store.trim_topic(topic, oldest, time_ms).await;
            if first != Some(oldest) {
                ask(common, UpkeepCall::Report(UpkeepReport::Trimmed { home: home.clone(), first, time_ms })).await?;
            }
        }
        if *has_garbage {
            match store.sweep_topic(topic).await {
                Ok(index) => {
                    _ = ask(common, UpkeepCall::Report(UpkeepReport::Swept { home: home.clone(), index })).await?
                }
                Err(error) => outcome = outcome.and(Err(error)),
            }
        }
    }
    outcome
}

/// Copies all that it can, and reports the first error.
async fn carry(common: &Common, transfer: &Transfer) -> Result<(), StoreError> {
    let (to, time_ms) = (opened(common, &transfer.to)?, common.env.wall_ms());
    let from = match common.opened(&transfer.from.id) {
        Some(store) => Ok(store),
        None => moves::attach(common, &transfer.from).await,
    };
    let from = match from {
        Ok(store) if !store.is_present().await => {
            Err(StoreError::Unusable("it is gone, or does not answer".to_owned()))
        }
        other => other,
    };
    let (mut outcome, mut folders, mut homes) = (from.clone().map(drop), Vec::new(), Vec::new());
    for version in &transfer.tables {
        let copied = tables::copy(common, version, from.as_ref().ok(), &to).await;
        folders.extend(copied.is_ok().then(|| version.folder.clone()));
        outcome = outcome.and(copied);
    }
    for topic in &transfer.topics {
        match to.copy_topic(topic, from.as_ref().ok(), &to).await {
            Ok(first) if first == topic.log.first => homes.extend(topic.origin.clone()),
            Ok(_) => {
                outcome = outcome.and(Err(StoreError::Unusable(format!("topic {} is incomplete", topic.spec.name))))
            }
            Err(error) => outcome = outcome.and(Err(error)),
        }
    }
    if let Ok(from) = &from {
        let (cluster, sets) = (&transfer.cluster, transfer.sets.as_deref());
        outcome = outcome.and(to.copy_provenance(from, cluster, sets, 0).await);
        common.env.sleep(SETTLE).await;
        outcome = outcome.and(to.copy_provenance(from, cluster, sets, time_ms.saturating_sub(RECENT_MS)).await);
    }
    let failure = |error: &StoreError| TransferFailure { time_ms, reason: error.to_string(), is_lost: from.is_err() };
    let failure = outcome.as_ref().err().map(failure);
    let report = UpkeepReport::Transferred { id: transfer.id, tables: folders, topics: homes, failure };
    ask(common, UpkeepCall::Report(report)).await.and(outcome)
}
