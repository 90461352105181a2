//! The group as the rest of the coordinator sees it.

use super::compaction::{LOG_KEPT_PART, compact};
use super::gate::{Gate, Round};
use super::log::{BATCH_BYTES_MAX, LogEnd, LogStore, LogView, LogViewer};
use super::machine::{Machine, Published};
use super::network::Networks;
use super::progress::CatchUp;
use super::rpc::{Letter, RaftReply, RaftRequest, SnapshotPiece, announcing, decode, encode};
use super::types::{LogId, Snapshot, Types, Vote};
use crate::config::{Peer, Timing};
use crate::store::{Loaded, Store, WeakWriter, Writer};
use crate::transport::Transport;
use bytes::Bytes;
use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::metrics::RaftServerMetrics;
use openraft::{Config, Raft, RaftMetrics, ServerState, SnapshotPolicy};
use ringfleet_control::{CoordinatorInfo, LeaderHint};
use ringfleet_coordinator_core::{Command, Outcome, Rules};
use ringfleet_env::{BoxFuture, Env, Instant, TaskHandle};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;
use tokio::sync::watch;

/// Bytes of one command in the log, so that it travels in one frame. A larger one is refused.
pub const COMMAND_BYTES_MAX: usize = 768 << 10;
/// Bytes of a snapshot. A larger one is not taken.
const SNAPSHOT_BYTES_MAX: u64 = 256 << 20;
/// Between two tries to confirm leadership without a quorum.
const RETRY: Duration = Duration::from_millis(50);

/// How long a stopping leader waits for the others to say that they are there.
const HEIR_ANSWER_LIMIT: Duration = Duration::from_millis(200);
/// How long a stopping leader waits for its heir.
const HAND_OVER_LIMIT: Duration = Duration::from_millis(500);

const _: () = assert!(BATCH_BYTES_MAX < COMMAND_BYTES_MAX);

/// Why the group cannot start.
#[derive(Debug, thiserror::Error)]
pub enum GroupError {
    /// The data cannot be used.
    #[error("{0}")]
    Data(String),
    /// openraft refused to start.
    #[error("starting the raft group: {0}")]
    Start(String),
}

/// Who leads, as far as this coordinator knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The term.
    pub term: u64,
    /// Whether this coordinator leads.
    pub leads: bool,
    /// Who leads.
    pub leader: Option<Peer>,
    /// Why the group has stopped; `None` while it runs.
    pub failure: Option<String>,
}

/// Why a command has no outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProposeError {
    /// Another coordinator leads. Not executed.
    NotLeader,
    /// No quorum in time. Not executed.
    Unavailable,
    /// It may have been executed, now or later.
    Unknown,
    /// The rules in effect have no such command. Not executed.
    UpgradeRequired,
    /// Larger than [`COMMAND_BYTES_MAX`]. Not executed.
    TooLarge {
        /// Its size.
        bytes: usize,
    },
}

/// Why a read cannot be linearizable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadError {
    /// Another coordinator leads.
    NotLeader,
    /// No quorum in time.
    Unavailable,
}

/// Figures for metrics and status.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupStatus {
    /// The term.
    pub term: u64,
    /// Whether this coordinator leads.
    pub leads: bool,
    /// The last record of its log.
    pub last_index: u64,
    /// The last record applied.
    pub applied_index: u64,
    /// The last record covered by a snapshot.
    pub snapshot_index: u64,
    /// The last record purged.
    pub purged_index: u64,
    /// Coordinators that vote.
    pub voters: u32,
}

/// Where a coordinator stands in its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Standing {
    /// The term.
    pub term: u64,
    /// Whether it leads in it.
    pub leads: bool,
    /// The last record of its log that it knows to be committed.
    pub committed: Option<u64>,
    /// Index and term of the record that names the members in effect.
    pub members_of: Option<(u64, u64)>,
}

/// What is received of a snapshot: whose it is, and the bytes so far.
type Incoming = Option<((Vote, Option<LogId>, u64), Vec<u8>)>;

/// One coordinator's part of the group.
pub struct Group {
    pub(super) env: Env,
    pub(super) raft: Raft<Types, Machine>,
    metrics: WatchReceiverOf<Types, RaftMetrics<Types>>,
    published: Arc<Published>,
    log: LogViewer,
    pub(super) writer: WeakWriter,
    pub(super) catch_up: Mutex<CatchUp>,
    /// Why this coordinator must stop, if the leader found its log rolled back.
    pub(crate) rolled_back: OnceLock<String>,
    /// The newest rules that it agrees to, if its operator has limited them.
    pub(super) rules_held: OnceLock<Rules>,
    gate: Arc<Gate>,
    pub(super) transport: Arc<dyn Transport>,
    /// This coordinator.
    pub(super) own: Peer,
    /// The coordinators that it was started with, itself included.
    pub(super) started_with: Vec<Peer>,
    /// When a leader was heard last, or a quorum confirmed that this coordinator leads.
    pub(super) heard_ns: AtomicU64,
    /// When a candidate last asked for this coordinator's vote.
    pub(super) asked_for_vote_ns: AtomicU64,
    /// When a quorum last confirmed that this coordinator leads.
    confirmed_ns: AtomicU64,
    /// Why it is not in the group yet; empty: it is.
    pub(super) waiting: Mutex<String>,
    leadership: watch::Receiver<Leadership>,
    incoming: Mutex<Incoming>,
    proposals: AtomicU64,
    pub(crate) commit_duration: prometheus::Histogram,
    writer_task: Mutex<Option<TaskHandle>>,
    /// Behind a lock only because a handle is not `Sync`.
    _tasks: Mutex<[TaskHandle; 3]>,
}

impl std::fmt::Debug for Group {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Group({})", self.raft.node_id())
    }
}

fn raft_config(cluster: &str, timing: Timing) -> Result<Arc<Config>, GroupError> {
    let config = Config {
        cluster_name: cluster.to_owned(),
        heartbeat_interval: timing.heartbeat_ms,
        // Who has just answered a record or a confirmation needs no heartbeat.
        heartbeat_min_interval: Some(timing.heartbeat_ms.min(timing.election_ms_min / 4)),
        election_timeout_min: timing.election_ms_min,
        election_timeout_max: timing.election_ms_max,
        install_snapshot_timeout: 30_000,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(timing.snapshot_every),
        // `compact` purges instead.
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: timing.snapshot_every + timing.snapshot_every / LOG_KEPT_PART,
        max_payload_entries: 64,
        api_channel_size: Some(1024),
        notification_channel_size: Some(4096),
        backoff: Some("50ms 100ms 200ms ...500ms".to_owned()),
        enable_pre_vote: Some(true),
        enable_leader_restore: Some(false),
        ..Config::default()
    };
    config.validate().map(Arc::new).map_err(|e| GroupError::Start(e.to_string()))
}

impl Group {
    /// Starts this coordinator's part from what was found on disk.
    ///
    /// # Errors
    /// [`GroupError`].
    pub fn start<'a>(
        env: &'a Env,
        cluster: &'a str,
        name: &'a str,
        peers: &'a [Peer],
        timing: Timing,
        (store, loaded): (Store, Loaded),
        transport: Arc<dyn Transport>,
    ) -> BoxFuture<'a, Result<Self, GroupError>> {
        Box::pin(async move {
            let id = store.id();
            let Some(own) = peers.iter().find(|peer| peer.name == name).cloned() else {
                return Err(GroupError::Start(format!("`{name}` is not among its coordinators")));
            };
            let (writer, writer_task) = Writer::start(env, store);
            let log = LogStore::new(&loaded, writer.clone()).map_err(GroupError::Data)?;
            let machine = Machine::new(env, &loaded, writer.clone()).map_err(GroupError::Data)?;
            let (published, viewer, due) = (machine.published(), log.viewer(), machine.snapshot_due());
            let networks = Networks::new(transport.clone());
            let raft = Raft::new(id, raft_config(cluster, timing)?, networks, log, machine)
                .await
                .map_err(|e| GroupError::Start(e.to_string()))?;
            let gate = Arc::new(Gate::default());
            let (announce, leadership) = watch::channel(Leadership::default());
            let tasks = [
                env.spawn("read-gate", gate.clone().run(env.clone(), raft.clone())).abort_on_drop(),
                env.spawn("leadership", follow(raft.clone(), transport.clone(), announce)).abort_on_drop(),
                env.spawn("compaction", compact(raft.clone(), viewer.clone(), due, timing.snapshot_every))
                    .abort_on_drop(),
            ];
            Ok(Self {
                env: env.clone(),
                metrics: raft.metrics(),
                raft,
                published,
                log: viewer,
                writer: writer.downgrade(),
                catch_up: Mutex::default(),
                rolled_back: OnceLock::new(),
                rules_held: OnceLock::new(),
                gate,
                transport,
                own,
                started_with: peers.to_vec(),
                heard_ns: AtomicU64::new(0),
                asked_for_vote_ns: AtomicU64::new(0),
                confirmed_ns: AtomicU64::new(0),
                waiting: Mutex::default(),
                leadership,
                incoming: Mutex::default(),
                proposals: AtomicU64::new(0),
                commit_duration: crate::metrics::commit_duration(),
                writer_task: Mutex::new(Some(writer_task)),
                _tasks: Mutex::new(tasks),
            })
        })
    }

    /// The state and its progress.
    #[must_use]
    pub fn published(&self) -> &Arc<Published> {
        &self.published
    }

    /// Follows who leads.
    #[must_use]
    pub fn watch_leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.clone()
    }

    /// Who leads, as far as this coordinator knows.
    #[must_use]
    pub fn leadership(&self) -> Leadership {
        self.leadership.borrow().clone()
    }

    /// Whom to ask instead.
    #[must_use]
    pub fn hint(&self) -> Option<LeaderHint> {
        let leadership = self.leadership.borrow();
        let leader = leadership.leader.as_ref().filter(|_| !leadership.leads)?;
        Some(LeaderHint { name: leader.name.clone(), addr: leader.addr.clone() })
    }

    /// Waits until it is certain that this coordinator leads at some moment after the call, and that the state has
    /// everything committed before it.
    ///
    /// # Errors
    /// [`ReadError`], by the deadline.
    pub async fn confirm(&self, deadline: Instant) -> Result<(), ReadError> {
        loop {
            match self.env.timeout_at(deadline, self.gate.pass()).await {
                Ok(Round::Confirmed) => {
                    let now_ns = self.env.monotonic_ns();
                    self.heard_ns.store(now_ns, Ordering::Relaxed);
                    self.confirmed_ns.fetch_max(now_ns, Ordering::Relaxed);
                    return Ok(());
                }
                Ok(Round::NotLeader) => return Err(ReadError::NotLeader),
                Ok(Round::NoQuorum) if self.env.now() + RETRY < deadline => self.env.sleep(RETRY).await,
                Ok(Round::NoQuorum) | Err(_) => return Err(ReadError::Unavailable),
            }
        }
    }

    /// When [`Self::confirm`] last succeeded, for whomever. That is the past: nothing may be read or granted by it (C1, C2).
    #[must_use]
    pub fn confirmed_at(&self) -> Instant {
        Instant::from_ns(self.confirmed_ns.load(Ordering::Relaxed))
    }

    /// The end of the log, if this coordinator seems to lead and has applied all of it.
    pub(crate) fn settled_log_end(&self) -> Option<LogEnd> {
        let end = self.log.end(self.id())?;
        (self.published.state().applied_index() == end.index && self.leadership.borrow().leads).then_some(end)
    }

    /// Whether a later record proves what [`Self::confirm`] would have at the time of `end` (C1).
    ///
    /// A coordinator saves another's vote before it takes that one's records. So under an unchanged vote the record is its own, and a
    /// quorum has accepted it since.
    pub(crate) fn has_led_since(&self, end: LogEnd) -> bool {
        // In this order: the vote must still stand after the record was applied.
        let applied_index = self.published.state().applied_index();
        applied_index > end.index && self.log.end(self.id()).is_some_and(|now| now.term == end.term)
    }

    /// Puts a command into the log and waits for its outcome. Leadership is confirmed first, so that without a quorum
    /// nothing enters the log and the answer is certain.
    ///
    /// # Errors
    /// [`ProposeError`], by the deadline.
    pub async fn propose(&self, command: Command, deadline: Instant) -> Result<Outcome, ProposeError> {
        self.confirm(deadline).await.map_err(|e| match e {
            ReadError::NotLeader => ProposeError::NotLeader,
            ReadError::Unavailable => ProposeError::Unavailable,
        })?;
        self.append(command, deadline).await
    }

    /// [`Self::propose`] without a confirmation of its own, so without a quorum the outcome is [`ProposeError::Unknown`].
    ///
    /// Leadership must have been confirmed in this term: a new leader may not have applied the switch of the rules before that.
    pub(crate) async fn append(&self, command: Command, deadline: Instant) -> Result<Outcome, ProposeError> {
        let record = self.record(&command)?;
        self.proposals.fetch_add(1, Ordering::Relaxed);
        // openraft's futures are of 4 KB and more: in a box they do not make those of all requests as large.
        let write = Box::pin(self.raft.client_write(record));
        let proposed_at = self.env.now();
        match self.env.timeout_at(deadline, write).await {
            Ok(Ok(response)) => {
                self.commit_duration.observe((self.env.now() - proposed_at).as_secs_f64());
                Ok(response.data)
            }
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))) => Err(ProposeError::NotLeader),
            // Discarded by a new leader, or the group stopped: it may still have been committed.
            Ok(Err(_)) | Err(_) => Err(ProposeError::Unknown),
        }
    }

    /// The leader's reply to a control request; `None` if none is known or it does not answer.
    pub(crate) async fn call_leader(&self, request: Vec<u8>, limit: Duration) -> Option<Vec<u8>> {
        self.transport.call(&self.leadership().leader?, request, limit).await.ok()
    }

    /// This coordinator's number in the group.
    #[must_use]
    pub fn id(&self) -> u64 {
        *self.raft.node_id()
    }

    /// Answers another coordinator of this cluster, whichever it is: `members.rs` says why. Who does not know this one's number may only
    /// ask who it is.
    pub async fn handle(&self, request: &[u8]) -> Vec<u8> {
        let reply = match decode::<Letter>(request) {
            Ok(Letter { to: 0, request: RaftRequest::Ping }) => Ok(RaftReply::Pong(self.introduction())),
            Ok(Letter { to, request }) if to == self.id() => Box::pin(self.answer(request)).await,
            Ok(_) => Ok(RaftReply::NotMe { id: self.id() }),
            Err(reason) => Err(reason),
        };
        announcing(self.rules_newest(), encode(&reply.unwrap_or_else(RaftReply::Failed)).unwrap_or_default())
    }

    async fn answer(&self, request: RaftRequest) -> Result<RaftReply, String> {
        if let Some(reason) = self.rolled_back.get() {
            return Err(reason.clone());
        }
        match request {
            RaftRequest::RolledBack { index } => Err(self.stop_rolled_back(index).await),
            RaftRequest::Append(request) => {
                self.heard_ns.store(self.env.monotonic_ns(), Ordering::Relaxed);
                let committed = request.leader_commit;
                let response = self.raft.append_entries(request).await.map_err(|e| e.to_string())?;
                if let Some(committed) = committed.filter(|_| response.is_ok()) {
                    self.hear_commit(committed.index);
                }
                Ok(RaftReply::Append(response.into()))
            }
            RaftRequest::Vote(request) => {
                self.asked_for_vote_ns.store(self.env.monotonic_ns(), Ordering::Relaxed);
                let request = request.for_voter(self.metrics.borrow_watched().vote);
                self.raft.vote(request).await.map(RaftReply::Vote).map_err(|e| e.to_string())
            }
            RaftRequest::PreVote(request) => {
                let request = request.for_voter(self.metrics.borrow_watched().vote);
                self.raft.pre_vote(request).await.map(RaftReply::Vote).map_err(|e| e.to_string())
            }
            RaftRequest::TransferLeader(request) => {
                let answer = self.raft.handle_transfer_leader(request).await.map_err(|e| e.to_string())?;
                Ok(RaftReply::TransferLeader(answer))
            }
            RaftRequest::Snapshot(piece) => self.take_piece(piece).await,
            RaftRequest::Ping => Ok(RaftReply::Pong(self.introduction())),
        }
    }

    async fn take_piece(&self, piece: SnapshotPiece) -> Result<RaftReply, String> {
        let (vote, meta) = (piece.vote, piece.meta.clone());
        let Some(data) = self.collect(piece)? else { return Ok(RaftReply::PieceTaken) };
        // openraft panics on a snapshot that it cannot take; what cannot be read is refused before.
        ringfleet_coordinator_core::ClusterState::from_snapshot(&data).map_err(|e| e.to_string())?;
        let snapshot = Snapshot { meta, snapshot: Bytes::from(data) };
        self.raft.install_full_snapshot(vote, snapshot).await.map(RaftReply::Snapshot).map_err(|e| e.to_string())
    }

    /// The whole, when this piece completes it.
    fn collect(&self, piece: SnapshotPiece) -> Result<Option<Vec<u8>>, String> {
        if piece.total_bytes > SNAPSHOT_BYTES_MAX {
            return Err(format!("a snapshot of {} bytes, at most {SNAPSHOT_BYTES_MAX}", piece.total_bytes));
        }
        let mut incoming = self.incoming.lock().unwrap_or_else(PoisonError::into_inner);
        let of = piece.of();
        if piece.offset_bytes == 0 {
            *incoming = Some((of, Vec::new()));
        }
        let Some((current, data)) = incoming.as_mut().filter(|(current, _)| *current == of) else {
            return Err("a snapshot chunk arrived with no transfer in progress".to_owned());
        };
        debug_assert_eq!(*current, of);
        if data.len() as u64 != piece.offset_bytes {
            return Err(format!("a snapshot chunk has offset {}, expected {}", piece.offset_bytes, data.len()));
        }
        data.extend_from_slice(&piece.bytes);
        if (data.len() as u64) < piece.total_bytes {
            return Ok(None);
        }
        Ok(incoming.take().map(|(_, data)| data))
    }

    /// Figures for metrics and status.
    #[must_use]
    pub fn status(&self) -> GroupStatus {
        let metrics = self.metrics.borrow_watched();
        let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
        GroupStatus {
            term: metrics.current_term,
            leads: metrics.state == ServerState::Leader,
            last_index: metrics.last_log_index.unwrap_or(0),
            applied_index: index(metrics.last_applied),
            snapshot_index: index(metrics.snapshot),
            purged_index: index(metrics.purged),
            voters: metrics.membership_config.membership().voter_ids().count() as u32,
        }
    }

    /// Where it stands; cheaper than [`Self::status`].
    #[must_use]
    pub fn standing(&self) -> Standing {
        let metrics = self.metrics.borrow_watched();
        Standing {
            term: metrics.current_term,
            leads: metrics.state == ServerState::Leader,
            committed: metrics.local_committed.map(|id| id.index),
            members_of: metrics.membership_config.log_id().map(|id| (id.index, id.leader_id.term)),
        }
    }

    /// The names of the voters: one list, or two in a joint configuration. A quorum is a majority of each.
    #[must_use]
    pub fn voters(&self) -> Vec<Vec<String>> {
        let metrics = self.metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let name = |id: &u64| Some(membership.get_node(id)?.name.clone());
        membership.get_joint_config().iter().map(|ids| ids.iter().filter_map(name).collect()).collect()
    }

    /// Its log. Not held across an await.
    #[must_use]
    pub fn log(&self) -> LogView<'_> {
        self.log.view()
    }

    /// Commands put into the log by this coordinator.
    #[must_use]
    pub fn proposals(&self) -> u64 {
        self.proposals.load(Ordering::Relaxed)
    }

    /// The coordinators, as the leader knows them.
    #[must_use]
    pub fn coordinators(&self) -> Vec<CoordinatorInfo> {
        let metrics = self.metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let info = |(id, peer): (&u64, &Peer)| {
            let own = (*id == metrics.id).then(|| metrics.last_log_index.unwrap_or(0));
            let matched = metrics.replication.as_ref().and_then(|all| all.get(id).copied().flatten());
            let answered = metrics.heartbeat.as_ref().and_then(|all| all.get(id).copied().flatten());
            let silence = answered.map(|at| openraft::Instant::elapsed(&*at));
            CoordinatorInfo {
                id: *id,
                name: peer.name.clone(),
                addr: peer.addr.clone(),
                leader: metrics.current_leader == Some(*id),
                voter: membership.voter_ids().any(|voter| voter == *id),
                matched_index: own.or(matched.map(|log: LogId| log.index)).unwrap_or(0),
                unreachable: own.is_none() && silence.is_none_or(|silence| silence > crate::standing::UNHEARD_MAX),
            }
        };
        let mut all: Vec<CoordinatorInfo> = membership.nodes().map(info).collect();
        all.sort_by(|a, b| a.name.cmp(&b.name));
        all
    }

    /// Takes a snapshot now, and purges what it covers.
    pub fn snapshot_now(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            // The group has stopped: nothing is left to do.
            let _ = self.raft.trigger().snapshot().await;
        })
    }

    /// Gives leadership to the coordinator that has most of the log, of those that answer, so that a planned stop costs no election
    /// timeout. Does its best, for less than a second.
    pub fn hand_over(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if !self.leadership().leads {
                return;
            }
            let there = self.ask_members(HEIR_ANSWER_LIMIT).await;
            let heir = self.coordinators().into_iter().filter(|info| info.voter && !info.leader);
            let heir = heir.filter(|info| there.iter().any(|(who, _)| who.id == info.id));
            let Some(heir) = heir.max_by_key(|info| info.matched_index).filter(|_| self.leadership().leads) else {
                return;
            };
            let mut leadership = self.watch_leadership();
            if self.raft.trigger().transfer_leader(heir.id).await.is_ok() {
                let gone = leadership.wait_for(|now| !now.leads);
                // Not in time: the others will miss this one as if it had been killed.
                let _ = self.env.timeout(HAND_OVER_LIMIT, gone).await;
            }
        })
    }

    /// Stops the group and closes the file.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Err(e) = self.raft.shutdown().await {
                tracing::warn!(error = %e, "timed out stopping the raft group");
            }
        })
    }

    /// Makes the core panic; for tests.
    #[doc(hidden)]
    pub fn break_core(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            // It cannot answer any more.
            let _ = self.raft.with_raft_state(|_| -> () { panic!("a test breaks the core") }).await;
        })
    }

    /// The task that writes the file; it ends after the group is dropped.
    #[must_use]
    pub fn take_writer(&self) -> Option<TaskHandle> {
        self.writer_task.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// Translates openraft's metrics into [`Leadership`]. It wakes for votes, roles and members, and on a follower for each message of the
/// leader. Subscribers wake only if the leadership has changed. A vote that is still being written says nothing yet.
async fn follow(raft: Raft<Types, Machine>, transport: Arc<dyn Transport>, announce: watch::Sender<Leadership>) {
    let (mut metrics, mut news) = (raft.metrics(), raft.server_metrics());
    let mut members: Vec<Peer> = Vec::new();
    let mut core_ended = false;
    loop {
        // openraft sends the news first and the metrics as a whole right after, while this may run on another thread. Each time that both
        // are read the news are at least as young; where they differ the metrics that agree with them are still to come.
        while !core_ended && !agree(&metrics.borrow_watched(), &news.borrow_watched()) {
            core_ended = metrics.changed().await.is_err();
        }
        let mut now = {
            let metrics = metrics.borrow_watched();
            let membership = metrics.membership_config.membership();
            if !membership.nodes().map(|(_, peer)| peer).eq(&members) {
                members = membership.nodes().map(|(_, peer)| peer.clone()).collect();
                transport.follow(&members);
            }
            let known = |id: u64| membership.get_node(&id).cloned();
            Leadership {
                term: metrics.current_term,
                leads: metrics.state == ServerState::Leader,
                leader: metrics.current_leader.and_then(known),
                failure: metrics.running_state.as_ref().err().map(ToString::to_string),
            }
        };
        if core_ended {
            // Perhaps by a panic, and then it said nothing itself.
            now.leads = false;
            now.failure.get_or_insert_with(|| "its core ended".to_owned());
        }
        announce.send_if_modified(|leadership| {
            let changed = *leadership != now;
            *leadership = now;
            changed
        });
        if core_ended {
            return;
        }
        // Nobody is left to say anything else.
        core_ended = news.changed().await.is_err();
    }
}

/// Whether these are the metrics that were sent with the news.
fn agree(metrics: &RaftMetrics<Types>, news: &RaftServerMetrics<Types>) -> bool {
    let RaftServerMetrics { vote, state, current_leader, membership_config, .. } = news;
    (&metrics.vote, &metrics.state, &metrics.current_leader) == (vote, state, current_leader)
        && metrics.membership_config == *membership_config
}
