//! Hands jobs on the store to nodes, and knows how far each store's security backup is. See `docs/internals/store.md`.
//!
//! Nothing here is stored. Jobs may run twice, so a claim only saves work, and a new leader has every backup written again.

use super::{Caller, Service};
use ringfleet_abi::Incarnation;
use ringfleet_control::audit::{TEXT_BYTES_MAX, clip};
use ringfleet_control::backup::BackupVersion;
use ringfleet_control::limits::WATCH_WAIT_MS_MAX;
use ringfleet_control::upkeep::{BackupState, Job, JobId, StoreInfo, UpkeepAnswer, UpkeepCall};
use ringfleet_control::{Failure, NodeAnswer};
use ringfleet_coordinator_core::state::BackupTarget;
use ringfleet_coordinator_core::{ClusterState, Command, CommandBody};
use ringfleet_env::Instant;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;

/// How often a node's waiting call looks for a job that time or a record has brought.
const TICK: Duration = Duration::from_millis(500);
/// How long a request waits for the backup of its change. A client gives one try 1.5 s.
const BACKUP_WAIT: Duration = Duration::from_millis(500);
/// A backup that is behind for so long is late. No request waits for it then.
const LATE_AFTER: Duration = Duration::from_secs(5);
/// How long the last backup for a store that the cluster has left is tried.
const LEFT_PATIENCE: Duration = Duration::from_secs(60);
/// After so long a backup goes to the next node that asks.
const BACKUP_CLAIM: Duration = Duration::from_secs(1);
/// After so long another job is given to its node again, in case that has missed it. After twice as long, to any node.
const LONG_CLAIM: Duration = Duration::from_secs(15);
/// The pause after a job, and after one that has failed. A backup has none after a success, and the short one after a failure.
const PAUSE: Duration = Duration::from_secs(1);
const FAILURE_PAUSE: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug)]
struct Claim {
    /// Absent during a pause.
    holder: Option<u64>,
    until: Instant,
}

/// What is known of the backup in one store.
#[derive(Debug, Default)]
struct Backed {
    /// The newest version there, and whether that says that the cluster has moved.
    saved: Option<(BackupVersion, bool)>,
    behind_since: Option<Instant>,
    problem: Option<String>,
}

impl Backed {
    fn has(&self, version: BackupVersion, target: &BackupTarget) -> bool {
        self.saved.is_some_and(|(saved, is_final)| is_final == target.is_left && (is_final || saved.covers(version)))
    }
}

#[derive(Debug, Default)]
struct Memory {
    claims: BTreeMap<JobId, Claim>,
    /// By store.
    backups: BTreeMap<String, Backed>,
}

impl Memory {
    fn claim(&mut self, job: JobId, incarnation: u64, now: Instant, state: &ClusterState) -> bool {
        let is_backup = matches!(job, JobId::Backup(_));
        let is_free = self.claims.get(&job).is_none_or(|&Claim { holder, until }| match holder {
            Some(holder) if state.live(Incarnation(holder)).is_none() => true,
            Some(holder) if holder != incarnation && !is_backup => until + LONG_CLAIM <= now,
            _ => until <= now,
        });
        if is_free {
            self.claims.retain(|_, claim| now < claim.until + LONG_CLAIM);
            let until = now + if is_backup { BACKUP_CLAIM } else { LONG_CLAIM };
            self.claims.insert(job, Claim { holder: Some(incarnation), until });
        }
        is_free
    }

    fn job(&mut self, incarnation: u64, (now, now_ms): (Instant, u64), state: &ClusterState) -> Option<Job> {
        let (member, version, targets) =
            (state.live(Incarnation(incarnation))?, state.backup_version(), state.backup_targets());
        self.backups.retain(|store, _| targets.iter().any(|target| target.store == *store));
        for target in targets.into_iter().filter(|target| member.has_store_id(&target.store)) {
            let backed = self.backups.entry(target.store.clone()).or_default();
            // A store that the cluster has left may be gone, so each leader tries it only for a while.
            let since = backed.behind_since.filter(|_| target.is_left && backed.problem.is_some());
            let is_behind = !backed.has(version, &target) && since.is_none_or(|since| now < since + LEFT_PATIENCE);
            if is_behind && self.claim(JobId::Backup(target.store.clone()), incarnation, now, state) {
                return Some(Job::Backup { store: target.store });
            }
        }
        state.upkeep_job(incarnation, now_ms, |job| self.claim(job, incarnation, now, state))
    }

    /// How far a store's backup is with `version`.
    fn backup(
        &mut self,
        target: &BackupTarget,
        version: BackupVersion,
        now: Instant,
        state: &ClusterState,
    ) -> BackupState {
        let backed = self.backups.entry(target.store.clone()).or_default();
        let is_reached = state.alive().any(|member| member.has_store_id(&target.store));
        if backed.has(version, target) {
            return if target.is_left { BackupState::NotKept } else { BackupState::Current };
        }
        let is_late = *backed.behind_since.get_or_insert(now) + LATE_AFTER <= now;
        match backed.problem.clone() {
            // Nobody is warned of a store that the cluster is done with.
            problem if target.is_left && (is_late || problem.is_some()) => BackupState::NotKept,
            _ if !is_reached && !target.is_used => BackupState::NotKept,
            _ if !is_reached => BackupState::Late("no live node has the store".to_owned()),
            Some(problem) => BackupState::Late(problem),
            None if is_late => BackupState::Late("the store is slow, or its nodes need an upgrade".to_owned()),
            None => BackupState::Pending,
        }
    }
}

/// The leader's memory of jobs on the store.
#[derive(Debug, Default)]
pub struct Duties {
    memory: Mutex<Memory>,
    /// Wakes the nodes that wait for a job, and the requests that wait for a backup.
    changed: watch::Sender<()>,
}

impl Duties {
    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn wake(&self) {
        self.changed.send_replace(());
    }
}

impl Service {
    pub(super) async fn upkeep(
        &self,
        caller: &Caller,
        incarnation: u64,
        call: UpkeepCall,
        deadline: Instant,
    ) -> Result<NodeAnswer, Failure> {
        self.confirm(deadline, "upkeep").await?;
        self.own(caller, incarnation)?;
        let state = || self.group.published().state();
        let answer = match call {
            UpkeepCall::Next { wait_ms } => {
                self.next_job(incarnation, wait_ms).await?.map(|job| UpkeepAnswer::Job(Box::new(job)))
            }
            UpkeepCall::Backup { store } => state().backup(&store).map(|it| UpkeepAnswer::Backup(Box::new(it))),
            UpkeepCall::Page { log, last } => Some(UpkeepAnswer::Page(state().backup_page(log, last))),
            UpkeepCall::Saved { store, version, is_final } => {
                self.backup_saved(store, version, is_final);
                None
            }
            UpkeepCall::Report(report) => {
                if state().is_upkeep_news(&report) {
                    self.propose(Command::plain(CommandBody::Upkeep(report)), deadline).await?;
                }
                None
            }
            UpkeepCall::Ended { job, problem } => {
                self.job_ended(caller, job, problem);
                None
            }
        };
        Ok(NodeAnswer::Upkeep(answer.unwrap_or(UpkeepAnswer::Nothing)))
    }

    /// A job that a deposed leader hands out was due once, and so does no harm.
    async fn next_job(&self, incarnation: u64, wait_ms: u32) -> Result<Option<Job>, Failure> {
        let until = self.env.now() + Duration::from_millis(wait_ms.min(WATCH_WAIT_MS_MAX).into());
        let mut changed = self.duties.changed.subscribe();
        while self.group.leadership().leads {
            let now = self.env.now();
            let job = {
                let state = self.group.published().state();
                self.duties.memory().job(incarnation, (now, self.env.wall_ms()), &state)
            };
            if job.is_some() || until <= now {
                return Ok(job);
            }
            let _ = self.env.timeout_at(until.min(now + TICK), changed.changed()).await;
        }
        Err(self.not_leader())
    }

    fn backup_saved(&self, store: String, version: BackupVersion, is_final: bool) {
        let mut memory = self.duties.memory();
        let backed = memory.backups.entry(store.clone()).or_default();
        let saved = backed.saved.filter(|(saved, _)| !version.covers(*saved)).or(Some((version, is_final)));
        *backed = Backed { saved, ..Backed::default() };
        memory.claims.remove(&JobId::Backup(store));
        drop(memory);
        self.duties.wake();
    }

    fn job_ended(&self, caller: &Caller, job: JobId, problem: Option<String>) {
        let mut memory = self.duties.memory();
        let mut pause = PAUSE;
        if let Some(problem) = problem {
            self.metrics.upkeep_failures.with_label_values(&[job.kind()]).inc();
            let problem = clip(&format!("{}: {problem}", caller.name), 2 * TEXT_BYTES_MAX);
            let backed = if let JobId::Backup(store) = &job { memory.backups.get_mut(store) } else { None };
            match backed {
                Some(backed) => {
                    backed.problem = Some(problem.replace(char::is_control, " "));
                    backed.behind_since.get_or_insert(self.env.now());
                }
                None => pause = FAILURE_PAUSE,
            }
        } else if matches!(job, JobId::Backup(_)) {
            return;
        }
        if let Some(claim) = memory.claims.get_mut(&job) {
            *claim = Claim { holder: None, until: self.env.now() + pause };
        }
    }

    /// Waits briefly until the stores have the audit logs as they are now, and with them every change.
    pub(super) async fn await_backups(&self, deadline: Instant) {
        let (now, version) = (self.env.now(), self.group.published().state().backup_version());
        let until = now + BACKUP_WAIT.min(deadline.saturating_since(now) / 2);
        let is_pending = || {
            let state = self.group.published().state();
            let (mut memory, now) = (self.duties.memory(), self.env.now());
            let mut targets = state.backup_targets().into_iter().filter(|target| !target.is_left);
            targets.any(|target| memory.backup(&target, version, now, &state) == BackupState::Pending)
        };
        if is_pending() {
            self.duties.wake();
        }
        let mut changed = self.duties.changed.subscribe();
        while is_pending() && self.env.timeout_at(until, changed.changed()).await.is_ok() {}
    }

    /// The stores, with how far their backups are with the log of changes. The caller has confirmed.
    pub(super) fn stores(&self) -> Vec<StoreInfo> {
        let state = self.group.published().state();
        let (mut infos, version) = (state.store_infos(), BackupVersion { refusals: 0, ..state.backup_version() });
        let mut memory = self.duties.memory();
        for target in state.backup_targets() {
            if let Some(info) = infos.iter_mut().find(|info| info.store.id == target.store) {
                info.backup = memory.backup(&target, version, self.env.now(), &state);
            }
        }
        infos
    }
}
