//! Membership: the node's life with the coordinators, on a thread and a connection of its own, so that load on the message path
//! never looks like death (C2, C10).
//!
//! ```text
//!   join --> renew every lease / RENEWALS_PER_LEASE  --> LeaseGrant   to the agent
//!        \-> watch the view (long poll)              --> NodeView     to the agent
//!        \-> report released shards, look up sessions   <-- asked by the agent
//!   refused as fenced, anywhere --> MembershipEnd::Fenced: the agent forgets everything and joins as a new incarnation
//! ```
//!
//! **Lease (C2).** The end of a lease is computed from the node's own clock when the renewal was *sent*; the leader starts counting
//! when it has received and confirmed it, which is later. A renewal that is tried again is made anew, and counts from when that one
//! was sent. So the node's end is never after the leader's, whatever the network did in between, and a paused process finds its
//! lease over when it wakes: the end is an instant, not a countdown.
//!
//! **Clock (C6).** Every answer to a renewal also measures this node's clock against the leader's; the next renewal says the result. A
//! node whose clock is off is quarantined: its renewals are answered, but not granted, until its clock is right again or its lease
//! has ended.

use std::{sync::Arc, time::Duration};

use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_abi::{DeviceIndex, Incarnation, NodeId, SessionId};
use ringfleet_env::{Env, Instant};
use ringfleet_proto::control::durability::{GroupEvent, GroupProgress};
use ringfleet_proto::control::history::{ConversionReport, TypeHistory};
use ringfleet_proto::control::packages::{PackageBytes, PackageReport};
use ringfleet_proto::control::tables::{TableReport, TableView, TypeTables};
use ringfleet_proto::control::upkeep::{UpkeepAnswer, UpkeepCall};
use ringfleet_proto::control::{
    ClockReading, ClockSample, DrainStatus, Failure, Joined, Load, MigrationReport, NodeAnswer, NodeRequest, NodeView,
    RefusalCode, Released, SessionIdentity, ShardView, Supplement,
};
use tokio::sync::{mpsc, oneshot, watch};

use crate::coordinators::Coordinators;
use crate::shared::Shared;

/// Renewals within the length of one lease: five may be lost before the sixth must arrive.
pub const RENEWALS_PER_LEASE: u32 = 6;
/// The least time from a renewal to an early one, which reports new shards or routes.
const EARLY_RENEWAL_GAP: Duration = Duration::from_millis(50);
/// How long one long poll of the view waits.
const WATCH_WAIT: Duration = Duration::from_secs(10);
/// Added to a long poll before it counts as lost.
const WATCH_MARGIN: Duration = Duration::from_secs(2);
/// How long a report or a look-up waits for its answer before it is tried again.
const REQUEST_DEADLINE: Duration = Duration::from_secs(2);
/// Between two tries of something that failed.
const RETRY_AFTER: Duration = Duration::from_millis(100);
/// Look-ups and reports that may wait for the coordinator. One more waits at the agent.
const REQUESTS_MAX: usize = 1024;
/// Reports that wait while one is being made; each has all shards that were released since the one before.
const REPORTS_MAX: usize = 1024;
/// Waiting reports that are taken at once.
const BATCH_MAX: usize = 256;

/// A lease as the agent needs it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaseGrant {
    /// Its end on the monotonic clock; 0 before the first.
    pub end: Instant,
    /// Its end on the wall clock, for frames to other nodes.
    pub end_wall_ms: u64,
}

/// This node's clock, as it was measured last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockState {
    /// The own clock minus the leader's.
    pub offset_ms: i64,
    /// How wrong that may be; 0: not measured yet.
    pub error_ms: u32,
    /// The own clock minus the cluster's, while this node is quarantined for it.
    pub quarantine_ms: Option<i64>,
}

/// A device's loss or return.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeviceChange {
    /// Which.
    pub device: DeviceIndex,
    /// Its start within this incarnation, from 1: the one that was lost, or the new one.
    pub generation: u32,
    /// Whether it is up.
    pub up: bool,
}

/// What is reported, one after the other.
#[derive(Debug)]
enum Told {
    Released(Vec<Released>),
    Device(DeviceChange),
    Migrations(Vec<MigrationReport>),
    Failed(Vec<Released>),
}

/// What the agent asks of the coordinator.
#[derive(Debug)]
pub enum Request {
    /// These shards are flushed and no longer executed. Repeated until it is heard.
    Released(Vec<Released>),
    /// A device was lost, or is back. Repeated until it is heard, after everything reported before it. What the agent must have done
    /// before it says so stands in `ringfleet_proto::control::node`.
    Device(DeviceChange),
    /// Whose is this session? `Err` says that it is not known or belongs to nobody.
    Session {
        /// The session.
        session: SessionId,
        /// Where the answer goes.
        answer: oneshot::Sender<Result<SessionIdentity, Failure>>,
    },
    /// Leave the cluster for good; answered when the coordinator knows or the deadline has passed.
    Leave {
        /// Told when done.
        answer: oneshot::Sender<()>,
    },
    /// Progress of migrations. Repeated until it is heard, after everything reported before it.
    Migrations(Vec<MigrationReport>),
    /// No device could take these shards. Repeated until it is heard.
    ShardsFailed(Vec<Released>),
    /// Move all shards away from this incarnation. Repeat it to follow the progress.
    Drain {
        /// Where the answer goes.
        answer: oneshot::Sender<Result<DrainStatus, Failure>>,
    },
    /// A report about a recovery group. Tried once.
    Group {
        /// Its name.
        group: String,
        /// What has happened.
        event: GroupEvent,
        /// Where the answer goes.
        answer: oneshot::Sender<Result<GroupProgress, Failure>>,
    },
    /// A report on shared tables. Tried once.
    Tables {
        /// What the node holds.
        report: TableReport,
        /// Where the answer goes.
        answer: oneshot::Sender<Result<TableView, Failure>>,
    },
    /// Reports on uploaded types, or asks for a package. Tried once.
    Packages {
        /// How far the node has come.
        reports: Vec<PackageReport>,
        /// The digest of a package.
        wanted: Option<String>,
        /// Where the answer goes.
        answer: oneshot::Sender<Result<Option<PackageBytes>, Failure>>,
    },
    /// Asks for the history of an uploaded type, or reports on a checkpoint of one. Tried once.
    History {
        /// The type's name.
        name: String,
        /// What the node has made of a checkpoint.
        report: Option<ConversionReport>,
        /// Where the answer goes.
        answer: oneshot::Sender<Result<Option<TypeHistory>, Failure>>,
    },
    /// A call about jobs on the store. Tried once.
    Upkeep {
        /// The call.
        call: UpkeepCall,
        /// Where the answer goes.
        answer: oneshot::Sender<Result<UpkeepAnswer, Failure>>,
    },
    /// Report the refusals of access that are due. Those that do not arrive wait for the next report.
    Refusals(Arc<Shared>),
}

/// How a membership ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembershipEnd {
    /// The coordinator has declared this incarnation lost.
    Fenced,
}

/// What the agent says of itself with every renewal.
#[derive(Clone, Copy, Debug, Default)]
pub struct Report {
    /// The placement index through which everything of this node is in effect.
    pub applied_index: u64,
    /// The highest id up to which its workers have routes to all sets.
    pub routed_set: u16,
    /// What it carries.
    pub load: Load,
}

/// The agent's end of a membership.
#[derive(Debug)]
pub struct Membership {
    /// Who the node is.
    pub node: NodeId,
    /// Which start of it.
    pub incarnation: Incarnation,
    /// The lease, as renewed.
    pub lease: watch::Receiver<LeaseGrant>,
    /// The youngest view.
    pub view: watch::Receiver<Option<Arc<NodeView>>>,
    /// The tables to hold, as of that view or later.
    pub tables: watch::Receiver<Arc<TableView>>,
    /// What is known of the cluster besides the view.
    pub supplement: watch::Receiver<Arc<Supplement>>,
    /// Where requests go.
    pub requests: mpsc::Sender<Request>,
    /// What renewals say of this node.
    pub report: watch::Sender<Report>,
    /// The end of it.
    pub end: watch::Receiver<Option<MembershipEnd>>,
    /// The own clock, as measured last.
    pub clock: watch::Receiver<ClockState>,
    /// Ends the membership's tasks when the agent drops it.
    _tasks: Vec<ringfleet_env::TaskHandle>,
}

/// The other ends of the channels of [`Membership`].
struct Channels {
    lease: watch::Sender<LeaseGrant>,
    view: watch::Sender<Option<Arc<NodeView>>>,
    tables: watch::Sender<Arc<TableView>>,
    supplement: watch::Sender<Arc<Supplement>>,
    report: watch::Receiver<Report>,
    end: watch::Sender<Option<MembershipEnd>>,
    clock: watch::Sender<ClockState>,
}

impl Membership {
    /// Starts renewing, watching and reporting for a member that has joined. Runs on the caller's executor.
    #[must_use]
    pub fn start(env: &Env, coordinators: Coordinators, joined: Joined) -> Self {
        Self::start_for(env, coordinators, joined, None, &[])
    }

    /// As [`Membership::start`], but the lease is renewed only while the loop of `agent` runs, and the types read `tables`.
    pub(crate) fn start_for(
        env: &Env,
        coordinators: Coordinators,
        joined: Joined,
        agent: Option<Arc<Shared>>,
        tables: &[TypeTables],
    ) -> Self {
        let declared = tables.to_vec();
        let (tables_tx, tables) = watch::channel(Arc::default());
        let (supplement_tx, supplement) = watch::channel(Arc::default());
        let (lease_tx, lease) = watch::channel(LeaseGrant::default());
        let (view_tx, view) = watch::channel(None);
        let (report, report_rx) = watch::channel(Report::default());
        let (end_tx, end) = watch::channel(None);
        let (clock_tx, clock) = watch::channel(ClockState::default());
        let (requests, requests_rx) = mpsc::channel(REQUESTS_MAX);
        let channels = Arc::new(Channels {
            lease: lease_tx,
            view: view_tx,
            tables: tables_tx,
            supplement: supplement_tx,
            report: report_rx,
            end: end_tx,
            clock: clock_tx,
        });
        // Look-ups and reports have a connection of their own: a hundred clients at the door do not keep a renewal waiting.
        let apart = coordinators.apart();
        let member = Member { env: env.clone(), coordinators, joined, channels };
        let asking = Member { coordinators: apart, ..member.clone() };
        let (reports, reports_rx) = mpsc::channel(REPORTS_MAX);
        let tasks = vec![
            env.spawn("renew", member.clone().renew(agent, requests.clone())).abort_on_drop(),
            env.spawn("watch-view", member.watch(declared)).abort_on_drop(),
            env.spawn("report-released", asking.clone().report(reports_rx)).abort_on_drop(),
            env.spawn("node-requests", asking.serve(requests_rx, reports)).abort_on_drop(),
        ];
        Self {
            node: NodeId(joined.node),
            incarnation: Incarnation(joined.incarnation),
            lease,
            view,
            tables,
            supplement,
            requests,
            report,
            end,
            clock,
            _tasks: tasks,
        }
    }
}

#[derive(Clone)]
struct Member {
    env: Env,
    coordinators: Coordinators,
    joined: Joined,
    channels: Arc<Channels>,
}

impl Member {
    /// A stuck agent serves nothing, so its lease must lapse and let its shards fail over.
    async fn wait_while_stuck(&self, agent: &Shared) {
        let Some(cause) = agent.not_live() else { return };
        tracing::error!(cause, "the agent is stuck; its lease is not renewed");
        while agent.not_live().is_some() {
            self.env.sleep(RETRY_AFTER).await;
        }
        tracing::warn!("the agent is running again");
    }

    async fn renew(self, agent: Option<Arc<Shared>>, requests: mpsc::Sender<Request>) {
        let lease = Duration::from_millis(u64::from(self.joined.lease_ms));
        let period = lease / RENEWALS_PER_LEASE;
        let (mut measured, mut number, mut usual) = (None, 0, Duration::ZERO);
        // A leader confirms that it leads before it looks for the session, whether or not that exists.
        let probe = NodeRequest::LookupSession {
            incarnation: self.joined.incarnation,
            session: 0,
            deadline_ms: millis(REQUEST_DEADLINE),
        };
        loop {
            if let Some(agent) = &agent {
                self.wait_while_stuck(agent).await;
            }
            let (mut sent, mut sent_wall_ms, mut report) = (self.env.now(), 0, Report::default());
            let make = || {
                sent = self.env.now();
                sent_wall_ms = self.env.wall_ms();
                let incarnation = self.joined.incarnation;
                tracing::trace!(target: "fence", incarnation, sent_ns = sent.as_ns(), "renewed");
                report = *self.channels.report.borrow();
                NodeRequest::Renew {
                    incarnation: self.joined.incarnation,
                    applied_index: report.applied_index,
                    routed_set: report.routed_set,
                    clock: measured,
                    load: report.load,
                    have_credentials: agent.as_ref().map_or(0, |agent| agent.gate.version()),
                    deadline_ms: millis(lease),
                }
            };
            let outcome = self.coordinators.renew(make, &probe, usual, lease).await;
            let answered = self.env.now();
            usual = answered.saturating_since(sent);
            let mut measure = |reading: ClockReading, quarantine_ms| {
                number += 1;
                let sample = measure(number, reading, sent_wall_ms, answered.saturating_since(sent));
                measured = Some(sample);
                self.show_clock(sample, quarantine_ms);
            };
            // Before the lease, which wakes the agent.
            if let Ok(answer) = &outcome {
                self.update_supplement(answer);
            }
            match outcome {
                Ok(NodeAnswer::Granted(granted)) => {
                    let length = Duration::from_millis(u64::from(granted.lease_ms));
                    let end_wall_ms = sent_wall_ms + u64::from(granted.lease_ms);
                    let mut grant = LeaseGrant { end: sent + length, end_wall_ms };
                    if is_on(Mutant::LeaseFromAnswer) {
                        let end_wall_ms = self.env.wall_ms() + u64::from(granted.lease_ms);
                        grant = LeaseGrant { end: self.env.now() + length, end_wall_ms };
                    }
                    measure(granted.clock, None);
                    // Also before the lease.
                    if let Some(agent) = &agent {
                        agent.gate.renewed(granted.credentials);
                        if !agent.gate.refusals().is_idle() {
                            // If there is no room, the next renewal tries again.
                            let _ = requests.try_send(Request::Refusals(agent.clone()));
                        }
                    }
                    // An answer to an older renewal never takes back what a younger one gave.
                    self.channels.lease.send_if_modified(|lease| {
                        let later = grant.end > lease.end;
                        if later {
                            *lease = grant;
                        }
                        later
                    });
                    let news = self.await_news(report, sent + EARLY_RENEWAL_GAP);
                    let _ = self.env.timeout_at(sent + period, news).await;
                }
                Ok(NodeAnswer::Quarantined { offset_ms, clock }) => {
                    measure(clock, Some(offset_ms));
                    self.env.sleep_until(sent + period).await;
                }
                Ok(other) => {
                    tracing::warn!(?other, "unexpected answer to a renewal");
                    self.env.sleep(RETRY_AFTER).await;
                }
                Err(failure) => {
                    if self.fenced(&failure) {
                        return;
                    }
                    tracing::debug!(%failure, "lease not renewed");
                    self.env.sleep(RETRY_AFTER).await;
                }
            }
        }
    }

    /// Returns, no sooner than `earliest`, once a set is routed or shards run that `reported` lacked. `apply` waits for the renewal that
    /// says so.
    async fn await_news(&self, reported: Report, earliest: Instant) {
        let (mut reports, mut seen_index) = (self.channels.report.clone(), reported.applied_index);
        loop {
            let is_later = |it: &Report| it.applied_index > seen_index || it.routed_set > reported.routed_set;
            let report = reports.wait_for(is_later).await.map(|it| *it).ok();
            let Some(report) = report else { return std::future::pending().await };
            let is_new = |shard: &ShardView| {
                shard.incarnation == self.joined.incarnation
                    && (seen_index + 1..=report.applied_index).contains(&shard.since_index)
            };
            let view = self.channels.view.borrow().clone();
            if report.routed_set > reported.routed_set || view.is_some_and(|view| view.shards.iter().any(is_new)) {
                return self.env.sleep_until(earliest).await;
            }
            seen_index = report.applied_index;
        }
    }

    /// Tells the agent, and the log when it is news.
    fn show_clock(&self, sample: ClockSample, quarantine_ms: Option<i64>) {
        let state = ClockState { offset_ms: sample.offset_ms, error_ms: sample.error_ms, quarantine_ms };
        let before = self.channels.clock.send_replace(state);
        match (before.quarantine_ms, quarantine_ms) {
            (None, Some(offset_ms)) => {
                tracing::error!(
                    offset_ms,
                    "quarantined for clock skew; the lease is not renewed until the clock is corrected"
                );
            }
            (Some(_), None) => tracing::info!("no longer quarantined: the clock is back in sync"),
            _ => {}
        }
    }

    async fn watch(self, declared: Vec<TypeTables>) {
        let table_types = Vec::from_iter(declared.iter().map(|ty| ty.actor_type.clone()));
        let mut have: Option<Arc<NodeView>> = None;
        loop {
            let have_index = have.as_ref().map_or(0, |view| view.index);
            let asked = self.env.now();
            let request =
                self.channels.supplement.borrow().watch(self.joined.incarnation, have_index, millis(WATCH_WAIT));
            match self.coordinators.long_poll(&request, WATCH_WAIT + WATCH_MARGIN).await {
                Ok(NodeAnswer::View(view)) if view.index > have_index => {
                    have = Some(self.show_view(view, &table_types).await)
                }
                Ok(NodeAnswer::ViewChanged(change)) => {
                    have =
                        self.show_changed(have.and_then(|view| view.changed(change)), have_index, &table_types).await;
                }
                Ok(NodeAnswer::MigrationsChanged { migrations, change }) => {
                    let view = have.and_then(|view| migrations.apply(&view, change));
                    have = self.show_changed(view, have_index, &table_types).await;
                }
                Ok(NodeAnswer::DeclareTables) => {
                    let (incarnation, deadline_ms) = (self.joined.incarnation, millis(REQUEST_DEADLINE));
                    let request = NodeRequest::DeclareTables { incarnation, tables: declared.clone(), deadline_ms };
                    // After a failure the next watch is asked again.
                    if let Err(failure) = self.coordinators.call(&request, REQUEST_DEADLINE).await {
                        tracing::debug!(%failure, "tables not declared");
                    }
                    self.env.sleep_until(asked + RETRY_AFTER).await;
                }
                Ok(answer) if self.update_supplement(&answer) => {}
                // Usually long past; a coordinator that does not wait is not asked all the time.
                Ok(NodeAnswer::View(_) | NodeAnswer::Unchanged { .. }) => {
                    self.env.sleep_until(asked + RETRY_AFTER).await;
                }
                Ok(other) => {
                    tracing::warn!(?other, "unexpected answer to a watch");
                    self.env.sleep(RETRY_AFTER).await;
                }
                Err(failure) => {
                    if self.fenced(&failure) {
                        return;
                    }
                    tracing::debug!(%failure, "view not fetched");
                    self.env.sleep(RETRY_AFTER).await;
                }
            }
        }
    }

    /// Returns whether the answer was news for the supplement.
    fn update_supplement(&self, answer: &NodeAnswer) -> bool {
        self.channels
            .supplement
            .send_if_modified(|known| known.updated(answer).map(|new| *known = Arc::new(new)).is_some())
    }

    /// [`Self::show_view`] for the view that a delta has led to, if it applied to that of `have_index`.
    async fn show_changed(
        &self,
        view: Option<NodeView>,
        have_index: u64,
        table_types: &[String],
    ) -> Option<Arc<NodeView>> {
        if view.is_none() {
            tracing::warn!(have_index, "directory delta does not apply; fetching the full directory");
        }
        Some(self.show_view(view?, table_types).await)
    }

    /// Tells the agent of a younger view, after the tables that its sets read.
    async fn show_view(&self, view: NodeView, table_types: &[String]) -> Arc<NodeView> {
        self.coordinators.learn(&view.coordinators);
        let mut tables = TableView::default();
        let supplement = self.channels.supplement.borrow().clone();
        let is_uploaded = |name: &str| supplement.packages.held.iter().any(|it| it.name == name);
        while view.sets.iter().any(|set| table_types.contains(&set.actor_type) || is_uploaded(&set.actor_type)) {
            match self.report_tables(TableReport::default()).await {
                Ok(current) => tables = current,
                // A coordinator that does not know the request has no tables.
                Err(Failure::Refused(refusal))
                    if matches!(refusal.code, RefusalCode::BadRequest | RefusalCode::UpgradeRequired) => {}
                Err(failure) => {
                    self.fenced(&failure);
                    self.env.sleep(RETRY_AFTER).await;
                    continue;
                }
            }
            break;
        }
        self.channels.tables.send_replace(Arc::new(tables));
        let view = Arc::new(view);
        self.channels.view.send_replace(Some(view.clone()));
        view
    }

    async fn serve(self, mut requests: mpsc::Receiver<Request>, reports: mpsc::Sender<Told>) {
        while let Some(request) = requests.recv().await {
            match request {
                Request::Released(shards) => {
                    // The reporter ends when this incarnation is fenced.
                    let _ = reports.send(Told::Released(shards)).await;
                }
                Request::Device(change) => {
                    let _ = reports.send(Told::Device(change)).await;
                }
                Request::Migrations(events) => {
                    let _ = reports.send(Told::Migrations(events)).await;
                }
                Request::ShardsFailed(shards) => {
                    let _ = reports.send(Told::Failed(shards)).await;
                }
                Request::Drain { answer } => {
                    let member = self.clone();
                    let ask = async move {
                        let _ = answer.send(member.drain().await);
                    };
                    self.env.spawn("drain", ask).detach();
                }
                Request::Group { group, event, answer } => {
                    let member = self.clone();
                    let ask = async move {
                        let _ = answer.send(member.report_group(group, event).await);
                    };
                    self.env.spawn("report-group", ask).detach();
                }
                Request::Tables { report, answer } => {
                    let member = self.clone();
                    let ask = async move {
                        let _ = answer.send(member.report_tables(report).await);
                    };
                    self.env.spawn("tables", ask).detach();
                }
                Request::Packages { reports, wanted, answer } => {
                    let member = self.clone();
                    let ask = async move {
                        let _ = answer.send(member.report_packages(reports, wanted).await);
                    };
                    self.env.spawn("packages", ask).detach();
                }
                Request::History { name, report, answer } => {
                    let member = self.clone();
                    let ask = async move {
                        let _ = answer.send(member.history(name, report).await);
                    };
                    self.env.spawn("history", ask).detach();
                }
                Request::Upkeep { call, answer } => {
                    let member = self.clone();
                    let ask = async move {
                        let _ = answer.send(member.upkeep(call).await);
                    };
                    self.env.spawn("upkeep-call", ask).detach();
                }
                Request::Refusals(agent) => self.env.spawn("refusals", self.clone().report_refusals(agent)).detach(),
                Request::Session { session, answer } => {
                    let member = self.clone();
                    // Look-ups do not wait for each other: a client at the door must not wait for a report.
                    self.env
                        .spawn("session-look-up", async move {
                            // Nobody waits any more if the link has gone.
                            let _ = answer.send(member.look_up(session).await);
                        })
                        .detach();
                }
                Request::Leave { answer } => {
                    let request = NodeRequest::Leave {
                        incarnation: self.joined.incarnation,
                        deadline_ms: millis(REQUEST_DEADLINE),
                    };
                    if let Err(failure) = self.coordinators.call(&request, REQUEST_DEADLINE).await {
                        tracing::warn!(%failure, "could not tell the coordinator that the node is leaving; its lease will expire");
                    }
                    let _ = answer.send(());
                }
            }
        }
    }

    /// Reports one thing after the other, beside everything else: nobody waits for a report.
    async fn report(self, mut reports: mpsc::Receiver<Told>) {
        let (incarnation, deadline_ms) = (self.joined.incarnation, millis(REQUEST_DEADLINE));
        let mut waiting = Vec::new();
        while reports.recv_many(&mut waiting, BATCH_MAX).await > 0 {
            // Reports that queued up during the last call share one log record.
            waiting.dedup_by(|later, earlier| {
                match (earlier, later) {
                    (Told::Migrations(all), Told::Migrations(more)) => all.append(more),
                    (Told::Failed(all), Told::Failed(more)) => all.append(more),
                    _ => return false,
                }
                true
            });
            let requests_for = |told| -> Vec<NodeRequest> {
                match told {
                    Told::Migrations(reports) => {
                        vec![NodeRequest::ReportMigrations { incarnation, reports, deadline_ms }]
                    }
                    Told::Failed(shards) => shards
                        .chunks(ringfleet_proto::control::limits::RELEASED_MAX)
                        .map(|chunk| NodeRequest::ReportFailed { incarnation, shards: chunk.to_vec(), deadline_ms })
                        .collect(),
                    Told::Released(shards) => shards
                        .chunks(ringfleet_proto::control::limits::RELEASED_MAX)
                        .map(|chunk| NodeRequest::ReportReleased { incarnation, shards: chunk.to_vec(), deadline_ms })
                        .collect(),
                    Told::Device(DeviceChange { device, generation, up }) => {
                        vec![NodeRequest::ReportDevice { incarnation, device: device.0, generation, up, deadline_ms }]
                    }
                }
            };
            for request in waiting.drain(..).flat_map(requests_for) {
                if !self.report_until_heard(&request).await {
                    return;
                }
            }
        }
    }

    /// Repeats it until it is heard; `false` if this incarnation is over.
    async fn report_until_heard(&self, request: &NodeRequest) -> bool {
        while let Err(failure) = self.coordinators.call(request, REQUEST_DEADLINE).await {
            if self.fenced(&failure) {
                return false;
            }
            if let Failure::Refused(refusal) = failure {
                tracing::error!(%refusal, verb = %request.verb(), "a report was refused; not reported again");
                return true;
            }
            tracing::debug!(%failure, verb = %request.verb(), "not reported");
            self.env.sleep(RETRY_AFTER).await;
        }
        true
    }

    async fn drain(&self) -> Result<DrainStatus, Failure> {
        let request =
            NodeRequest::Drain { incarnation: self.joined.incarnation, deadline_ms: millis(REQUEST_DEADLINE) };
        match self.coordinators.call(&request, REQUEST_DEADLINE).await? {
            NodeAnswer::Draining(status) => Ok(status),
            other => Err(Failure::Unknown { message: format!("unexpected answer to a drain: {other:?}") }),
        }
    }

    async fn report_group(&self, group: String, event: GroupEvent) -> Result<GroupProgress, Failure> {
        let (incarnation, deadline_ms) = (self.joined.incarnation, millis(REQUEST_DEADLINE));
        let request = NodeRequest::ReportGroup { incarnation, group, event, deadline_ms };
        match self.coordinators.call(&request, REQUEST_DEADLINE).await? {
            NodeAnswer::Group(progress) => Ok(progress),
            other => Err(Failure::Unknown { message: format!("unexpected answer to a group's report: {other:?}") }),
        }
    }

    async fn report_tables(&self, report: TableReport) -> Result<TableView, Failure> {
        let (incarnation, deadline_ms) = (self.joined.incarnation, millis(REQUEST_DEADLINE));
        match self
            .coordinators
            .call(&NodeRequest::Tables { incarnation, report, deadline_ms }, REQUEST_DEADLINE)
            .await?
        {
            NodeAnswer::Tables(tables) => Ok(tables),
            other => Err(Failure::Unknown { message: format!("unexpected answer to a report on tables: {other:?}") }),
        }
    }

    async fn report_packages(
        &self,
        reports: Vec<PackageReport>,
        wanted: Option<String>,
    ) -> Result<Option<PackageBytes>, Failure> {
        let (incarnation, deadline_ms) = (self.joined.incarnation, millis(REQUEST_DEADLINE));
        let request = NodeRequest::Packages { incarnation, reports, wanted, deadline_ms };
        match self.coordinators.call(&request, REQUEST_DEADLINE).await? {
            NodeAnswer::Package(package) => Ok(package),
            other => Err(Failure::Unknown { message: format!("unexpected answer about packages: {other:?}") }),
        }
    }

    async fn history(&self, name: String, report: Option<ConversionReport>) -> Result<Option<TypeHistory>, Failure> {
        let (incarnation, deadline_ms) = (self.joined.incarnation, millis(REQUEST_DEADLINE));
        let request = NodeRequest::History { incarnation, name, report, deadline_ms };
        match self.coordinators.call(&request, REQUEST_DEADLINE).await? {
            NodeAnswer::History(history) => Ok(history.map(|it| *it)),
            other => Err(Failure::Unknown { message: format!("unexpected answer about a history: {other:?}") }),
        }
    }

    async fn upkeep(&self, call: UpkeepCall) -> Result<UpkeepAnswer, Failure> {
        let wait = if let UpkeepCall::Next { wait_ms } = call { Some(wait_ms) } else { None };
        let (incarnation, deadline_ms) = (self.joined.incarnation, millis(REQUEST_DEADLINE));
        let request = NodeRequest::Upkeep { incarnation, call, deadline_ms };
        let answer = match wait.map(|ms| Duration::from_millis(ms.into())) {
            Some(wait) => self.coordinators.long_poll(&request, wait + REQUEST_DEADLINE + WATCH_MARGIN).await,
            None => self.coordinators.call(&request, REQUEST_DEADLINE).await,
        };
        match answer? {
            NodeAnswer::Upkeep(answer) => Ok(answer),
            other => Err(Failure::Unknown { message: format!("unexpected answer about upkeep: {other:?}") }),
        }
    }

    async fn report_refusals(self, agent: Arc<Shared>) {
        let refusals = agent.gate.refusals().take(self.env.wall_ms());
        if refusals.is_empty() {
            return;
        }
        let request = NodeRequest::ReportRefusals { refusals: refusals.clone(), deadline_ms: millis(REQUEST_DEADLINE) };
        // Coordinators without an audit log refuse it.
        if !matches!(self.coordinators.call(&request, REQUEST_DEADLINE).await, Ok(_) | Err(Failure::Refused(_))) {
            agent.gate.refusals().put_back(refusals);
        }
    }

    async fn look_up(&self, session: SessionId) -> Result<SessionIdentity, Failure> {
        let request = NodeRequest::LookupSession {
            incarnation: self.joined.incarnation,
            session: session.0,
            deadline_ms: millis(REQUEST_DEADLINE),
        };
        match self.coordinators.call(&request, REQUEST_DEADLINE).await? {
            NodeAnswer::Session(identity) => Ok(identity),
            other => Err(Failure::Unknown { message: format!("unexpected answer to a session look-up: {other:?}") }),
        }
    }

    /// Whether `failure` says that this incarnation is over; tells the agent if so.
    fn fenced(&self, failure: &Failure) -> bool {
        let fenced = matches!(failure, Failure::Refused(refusal) if refusal.code == RefusalCode::Fenced);
        if fenced {
            self.channels.end.send_replace(Some(MembershipEnd::Fenced));
        }
        fenced
    }
}

/// The own clock, which showed `sent_wall_ms` when a question left, against the reading that came `round_trip` later.
pub(crate) fn measure(number: u64, reading: ClockReading, sent_wall_ms: u64, round_trip: Duration) -> ClockSample {
    let round_trip_us = u64::try_from(round_trip.as_micros()).unwrap_or(u64::MAX);
    ClockSample::measure(number, reading, sent_wall_ms, round_trip_us)
}

fn millis(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}
