//! The agent's loop: it owns the protocol of one incarnation, feeds it what links, devices, clock and coordinator say, and executes
//! what it wants done.
//!
//! ```text
//!   one turn:  lease, view, link events, frames the protocol has room for
//!              -> NodeProto -> ingress -> pumps -> devices -> pumps -> device events, time
//!              -> NodeProto -> actions, in order -> links, pumps, membership
//! ```
//!
//! Every source of a turn is bounded (`LINK_FRAMES_PER_TURN`, the pump's backlog, the links' channels), so no source starves another, and
//! no link another one ([`Turns`]). The loop lets the connections' own tasks run between two turns. It turns at least every [`TURN_MAX`].

mod borders;
mod migration;
mod packages;
mod redeploy;
mod storage;
mod streams;
mod supplement;

use std::{
    collections::BTreeMap,
    sync::Arc,
    task::{Wake, Waker},
    time::Duration,
};

use bytes::Bytes;
use ringfleet_abi::{DeviceIndex, LostReason, Status, WorkerCounters};
use ringfleet_env::{Env, Instant};
use ringfleet_gpu::{CodeChanges, process::ENDS_WITHIN};
use ringfleet_node_core::{Action, DeviceAccount, Ledger, NodeProto, Turns};
use ringfleet_proto::control::limits::HANDOVER_MS;
use ringfleet_proto::control::migration::MigrationReport;
use ringfleet_proto::control::{Load, NodeView, Released};
use ringfleet_proto::{Lane, LinkId, Now, PeerIdentity};
use ringfleet_runs::Queue;
use tokio::sync::{Notify, mpsc, oneshot};

pub(crate) use self::migration::age_image;
pub(crate) use self::redeploy::convert_image;
use crate::{
    devices::Handle,
    drain::Drain,
    error::NodeError,
    faults::Faults,
    keeper::{Back, Returns},
    links::{Link, LinkEvent, Links},
    membership::{DeviceChange, Membership, Report, Request},
    packages::{Catalog, Packages},
    pump::{DeviceEvent, Next, Pump, STOP_LIMIT},
    shared::{Shared, TURN_OVERDUE},
    spans::Collector,
    storage::Storage,
    tables::Tables,
};

/// The loop turns at least so often.
pub const TURN_MAX: Duration = Duration::from_millis(250);
/// Link events taken in one turn.
const LINK_EVENTS_PER_TURN: usize = 512;
/// Envelopes handed to one device in one turn.
const INGRESS_PER_TURN: usize = 64 << 10;
/// How long the coordinator may take to hear that this node leaves.
const LEAVE_LIMIT: Duration = Duration::from_secs(3);
/// From the stop of the devices to the word that this node leaves.
const HANDOVER: Duration = Duration::from_millis(HANDOVER_MS);
/// How long a lost device's last messages wait for room before those that find none are dead-lettered (C9).
const LAST_WORDS: Duration = Duration::from_secs(1);
/// How much longer than its own limit a device may take to stop: its process may answer nothing.
const STOP_MARGIN: Duration = ENDS_WITHIN.saturating_add(Duration::from_secs(1));
// The loop shows itself between the steps of its end, so none of them may look like death.
const _: () = {
    let overdue_ms = TURN_OVERDUE.as_millis();
    assert!(TURN_MAX.as_millis() < overdue_ms);
    assert!(HANDOVER.as_millis() < overdue_ms && LEAVE_LIMIT.as_millis() < overdue_ms);
};
/// The loop shows itself to the health port at most so often, and once more this long after it has come to rest.
const SHOW_EVERY: Duration = Duration::from_millis(20);

/// Wakes the loop of whoever waits for this.
struct Notifier(Arc<Notify>);

impl Wake for Notifier {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.0.notify_one();
    }
}

/// Why a loop ended.
#[derive(Debug)]
pub enum Ended {
    /// It was asked to.
    Stopped,
    /// The coordinator has declared this incarnation lost: join anew.
    Fenced,
    /// A device is gone that was a part of this process. Everything else of this incarnation has stopped, and the coordinator knows.
    DeviceLost(DeviceIndex),
    /// The node's devices are others than it has joined with: join anew. The coordinator knows that this incarnation is over.
    DevicesChanged,
    /// Something that cannot be mended is broken.
    Failed(NodeError),
}

/// The place of one device.
pub struct Seat {
    /// What coordinators and keeper call it, or its first member.
    known_as: DeviceIndex,
    /// Where each member stands in the configuration: what is shown of it stays its own when another one is left out.
    places: Vec<usize>,
    /// Whether the node goes on without it.
    may_be_lost: bool,
    /// None while it is lost and not back.
    pump: Option<Pump>,
    /// A worker of it was lost.
    failed: bool,
    /// It was lost then; its pump brings the last that it had for anybody.
    lost_at: Option<Instant>,
}

impl Seat {
    /// Of a device whose members have these places among those that are configured, and are known to coordinators from this index on.
    /// Without a pump it joins as lost.
    #[must_use]
    pub fn new(known_as: DeviceIndex, places: Vec<usize>, may_be_lost: bool, pump: Option<Pump>) -> Self {
        Self { known_as, places, may_be_lost, pump, failed: false, lost_at: None }
    }
}

/// The loop of one incarnation.
pub struct Agent {
    env: Env,
    proto: NodeProto,
    links: BTreeMap<LinkId, Link>,
    link_events: mpsc::Receiver<LinkEvent>,
    dialler: Links,
    /// Of each device, by index.
    seats: Vec<Seat>,
    returns: Returns,
    membership: Membership,
    notify: Arc<Notify>,
    /// Wakes this loop; what devices have.
    waker: Waker,
    /// When pumps want their turn, at the latest.
    pumps_at: Instant,
    shared: Arc<Shared>,
    view: Option<Arc<NodeView>>,
    types: Catalog,
    packages: Packages,
    storage: Option<Storage>,
    tables: Tables,
    spans: Collector,
    followed: supplement::Followed,
    applied_index: u64,
    released: Vec<Released>,
    shards_failed: Vec<Released>,
    migration_reports: Vec<MigrationReport>,
    /// Losses and returns of devices that have not been handed to the membership.
    changes: Vec<DeviceChange>,
    /// What lost devices of this incarnation have counted.
    gone: WorkerCounters,
    ingress: Queue,
    events: Vec<DeviceEvent>,
    spares: Vec<Vec<u8>>,
    /// Whose data frames are read next.
    turns: Turns,
    /// What the next renewal says.
    load: Load,
    shown_at: Instant,
    /// Something has happened since.
    unshown: bool,
    faults: Faults,
    fenced: bool,
}

/// What an [`Agent`] is made of.
pub struct AgentParts {
    /// Clocks and tasks.
    pub env: Env,
    /// The protocol of this incarnation.
    pub proto: NodeProto,
    /// Where links are dialled.
    pub dialler: Links,
    /// What links say.
    pub link_events: mpsc::Receiver<LinkEvent>,
    /// One per device.
    pub seats: Vec<Seat>,
    /// Takes devices that were lost, and brings them back.
    pub returns: Returns,
    /// Lease, view and requests.
    pub membership: Membership,
    /// Woken by links and pumps.
    pub notify: Arc<Notify>,
    /// Health and metrics.
    pub shared: Arc<Shared>,
}

impl Agent {
    /// A loop that has not turned.
    #[must_use]
    pub fn new(parts: AgentParts) -> Self {
        let AgentParts { env, mut proto, dialler, link_events, seats, returns, membership, notify, shared } = parts;
        let shown_at = env.now();
        for (at, _) in seats.iter().enumerate().filter(|(_, seat)| seat.pump.is_none()) {
            // It has never run in this incarnation: there is nothing to account for.
            proto.device_lost(Now::new(env.monotonic_ns(), env.wall_ms()), device_index(at));
        }
        Self {
            tables: Tables::new(&env, membership.requests.clone(), notify.clone()),
            packages: Packages::new(&env, membership.requests.clone(), notify.clone()),
            spans: Collector::new(shared.clone(), membership.incarnation.0, membership.supplement.clone()),
            followed: supplement::Followed::default(),
            env,
            proto,
            links: BTreeMap::new(),
            link_events,
            dialler,
            seats,
            returns,
            membership,
            waker: Waker::from(Arc::new(Notifier(notify.clone()))),
            pumps_at: Instant::ZERO,
            notify,
            shared,
            view: None,
            types: Catalog::default(),
            storage: None,
            applied_index: 0,
            released: Vec::new(),
            shards_failed: Vec::new(),
            migration_reports: Vec::new(),
            changes: Vec::new(),
            gone: WorkerCounters::default(),
            ingress: Queue::default(),
            events: Vec::new(),
            spares: Vec::new(),
            turns: Turns::default(),
            load: Load::default(),
            shown_at,
            unshown: true,
            faults: Faults::default(),
            fenced: false,
        }
    }

    /// Turns until stopped, fenced or failed. Stops the devices at the end.
    pub async fn run(mut self, mut stop: oneshot::Receiver<()>) -> Ended {
        let env = self.env.clone();
        let mut timer = env.timer(env.now());
        let mut timer_at = Instant::ZERO;
        let ended = loop {
            // First: whoever has been declared lost does nothing more.
            if self.membership.end.borrow().is_some() {
                break Ended::Fenced;
            }
            let mut progress = self.turn();
            if self.fenced {
                break Ended::Fenced;
            }
            match self.tend_devices() {
                Ok(tended) => progress |= tended,
                Err(ended) => break ended,
            }
            self.unshown |= progress;
            self.show();
            if progress {
                // Whoever drops the other end stops the agent, too.
                if !matches!(stop.try_recv(), Err(oneshot::error::TryRecvError::Empty)) {
                    break Ended::Stopped;
                }
                tokio::task::yield_now().await;
                continue;
            }
            // A timer that is due earlier costs one turn more; setting it with every wait would cost more.
            let until = self.wake_at();
            if timer_at > until || timer_at <= env.now() {
                timer_at = until;
                timer.as_mut().reset(until);
            }
            tokio::select! {
                biased;
                _ = &mut stop => break Ended::Stopped,
                () = self.notify.notified() => {}
                // `changed` counts as having looked; the turn looks again.
                Ok(()) = self.membership.lease.changed() => self.membership.lease.mark_changed(),
                Ok(()) = self.membership.view.changed() => self.membership.view.mark_changed(),
                Ok(()) = self.membership.end.changed() => {}
                Ok(()) = self.membership.clock.changed() => {}
                () = timer.as_mut() => timer_at = Instant::ZERO,
            }
        };
        if matches!(ended, Ended::Stopped) {
            self.serve_last_publishes().await;
        }
        self.finish(ended).await
    }

    /// What drains this incarnation while the loop runs.
    pub(crate) fn drain(&self) -> Drain {
        Drain::new(&self.env, &self.membership)
    }

    fn pumps(&self) -> impl Iterator<Item = &Pump> {
        self.seats.iter().filter_map(|seat| seat.pump.as_ref())
    }

    fn wake_at(&self) -> Instant {
        let mut latest = self.pumps_at.min(self.env.now() + TURN_MAX);
        if self.unshown {
            latest = latest.min(self.shown_at + SHOW_EVERY);
        }
        self.proto.poll_timeout().map_or(latest, |ns| latest.min(Instant::from_ns(ns)))
    }

    fn now(&self) -> Now {
        Now::new(self.env.monotonic_ns(), self.env.wall_ms())
    }

    /// One turn; says whether anything happened.
    fn turn(&mut self) -> bool {
        let now = self.now();
        self.shared.turned(now.mono_ns);
        let mut progress = self.take_membership(now);
        progress |= self.take_store_results();
        self.spans.turn(now, self.seats.iter().filter_map(|seat| seat.pump.as_ref()), &mut self.proto);
        progress |= self.take_link_events(now);
        progress |= self.take_frames(now);
        progress |= self.feed_devices();
        progress |= self.turn_pumps();
        progress |= self.take_device_events(now);
        if self.proto.poll_timeout().is_some_and(|at| at <= now.mono_ns) {
            self.proto.handle_timeout(now);
            progress = true;
        }
        progress |= self.act(now);
        // Each needs the protocol without a waiting action.
        if self.turn_packages() {
            self.act(now);
            progress = true;
        }
        progress |= self.tables.turn(self.seats.iter().filter_map(|seat| seat.pump.as_ref()), &mut self.proto);
        // The actions may have made room for egress that the pumps will not announce again.
        progress || (self.proto.can_take_egress(now) > 0 && self.pumps().any(Pump::has_events))
    }

    fn take_membership(&mut self, now: Now) -> bool {
        let mut progress = false;
        if self.membership.lease.has_changed().unwrap_or(false) {
            let lease = *self.membership.lease.borrow_and_update();
            // First, so that no device runs with rules that are older than its lease.
            self.follow_expiry();
            self.proto.handle_lease(now, lease.end.as_ns(), lease.end_wall_ms);
            self.shared.update(|snapshot| snapshot.lease_end = lease.end);
            progress = true;
        }
        if self.membership.view.has_changed().unwrap_or(false) {
            let view = self.membership.view.borrow_and_update().clone();
            if let Some(view) = &view {
                tracing::debug!(index = view.index, members = view.members.len(), "view");
                let tables = self.membership.tables.borrow().clone();
                let supplement = self.membership.supplement.borrow().clone();
                self.packages.follow(&supplement.packages, view, &mut self.proto);
                self.tables.follow(tables, view, &mut self.proto);
                self.follow_supplement();
                self.pace_migrations();
                self.spans.follow(view, self.seats.iter().filter_map(|seat| seat.pump.as_ref()));
                self.proto.handle_view(now, view);
                self.storage.iter_mut().for_each(|storage| storage.follow(view));
                let incarnation = self.membership.incarnation.0;
                let owned = view.shards.iter().filter(|shard| shard.incarnation == incarnation).count() as u64;
                self.shared.update(|snapshot| {
                    snapshot.view_index = view.index;
                    snapshot.shards_owned = owned;
                });
            }
            self.view = view;
            progress = true;
        }
        progress
    }

    fn take_link_events(&mut self, now: Now) -> bool {
        let mut taken = 0;
        while taken < LINK_EVENTS_PER_TURN
            && let Ok(event) = self.link_events.try_recv()
        {
            taken += 1;
            match event {
                LinkEvent::Up(link) => {
                    tracing::info!(peer = %link.peer_name, link = %link.id, version = link.version, "link up");
                    self.proto.link_up_in(now, link.id, link.peer, link.version, link.scope.clone());
                    link.role().into_iter().for_each(|role| self.proto.set_link_role(link.id, role));
                    self.links.insert(link.id, *link);
                }
                LinkEvent::Answers(id, frame) => self.handle_frame(now, id, Lane::Answers, &frame),
                LinkEvent::Down(id, why) => {
                    if let Some(link) = self.links.remove(&id) {
                        tracing::info!(peer = %link.peer_name, link = %id, %why, "link down");
                        self.proto.link_down(now, id);
                    }
                }
                LinkEvent::DialFailed(incarnation, why) => {
                    tracing::debug!(%incarnation, %why, "link not made");
                    self.proto.connect_failed(now, incarnation);
                }
            }
        }
        taken > 0
    }

    fn take_frames(&mut self, now: Now) -> bool {
        let mut turns = std::mem::take(&mut self.turns);
        turns.begin(self.links.iter().filter(|(_, link)| !link.data.is_empty()).map(|(&id, _)| id));
        let progress = turns.read(|id| {
            if !self.proto.can_read_data(now, id) {
                return false;
            }
            let Some(Ok(frame)) = self.links.get_mut(&id).map(|link| link.data.try_recv()) else { return false };
            self.handle_frame(now, id, Lane::Data, &frame);
            true
        });
        self.turns = turns;
        progress
    }

    fn handle_frame(&mut self, now: Now, id: LinkId, lane: Lane, frame: &Bytes) {
        if !self.links.contains_key(&id) {
            return;
        }
        if let Err(error) = self.proto.handle_shared_frame(now, id, lane, frame) {
            let peer = self.links.get(&id).map_or("", |link| link.peer_name.as_str());
            tracing::warn!(%peer, link = %id, %error, "link closed");
            self.close(id, &error.to_string());
        }
    }

    fn close(&mut self, id: LinkId, reason: &str) {
        if let Some(link) = self.links.remove(&id) {
            link.close(reason);
        }
    }

    fn take_device_events(&mut self, now: Now) -> bool {
        let mut progress = false;
        for at in 0..self.seats.len() {
            let mut room = self.proto.can_take_egress(now);
            let late = self.seats[at].lost_at.is_some_and(|lost_at| lost_at + LAST_WORDS <= self.env.now());
            if late && !self.proto.is_fenced(now) {
                room = usize::MAX;
            }
            progress |= self.take_events_of(at, room, now);
        }
        progress
    }

    fn take_events_of(&mut self, at: usize, egress_room: usize, now: Now) -> bool {
        let seat = &mut self.seats[at];
        let Some(pump) = &seat.pump else { return false };
        let device = pump.index();
        let members = (seat.known_as, (pump.workers() / seat.places.len() as u16).max(1));
        pump.take_events(egress_room, &mut self.events);
        let progress = !self.events.is_empty();
        for event in self.events.drain(..) {
            match event {
                DeviceEvent::Egress(envelopes) => self.proto.handle_egress(now, device, &envelopes),
                DeviceEvent::Bundle(bundle) => self.proto.handle_bundle(now, device, bundle),
                DeviceEvent::IngressDone { worker, total } => {
                    self.proto.handle_ingress_done(now, device, worker, total);
                }
                DeviceEvent::MemberLost(member) => {
                    tracing::error!(device = seat.known_as.0 + member, "GPU lost; its group continues without it");
                    pump.vacate(member, self.proto.member_lost(now, device, member));
                    self.shared.update(|snapshot| {
                        snapshot.deviceless = !self.proto.has_workers();
                        snapshot.stalled.retain(|(place, _)| seat.places.get(usize::from(member)) != Some(place));
                    });
                }
                DeviceEvent::MemberClosed(closed) => {
                    let known_as = DeviceIndex(seat.known_as.0 + closed.member as u16);
                    tracing::warn!(device = %known_as, dead = closed.dead, "the peers of a lost GPU have closed their rings with it");
                    self.proto.member_closed(now, device, closed.member as u16);
                    self.shared.update(|snapshot| {
                        snapshot.egress_untaken = snapshot.egress_untaken.saturating_add(closed.untaken)
                    });
                    self.returns.lose(known_as, closed.device);
                }
                DeviceEvent::Status(status) if self.spans.handle_status(members, status, now, &mut self.proto) => {}
                DeviceEvent::Status(status) if self.packages.handle_status(device, status) => {}
                DeviceEvent::Status(status) if self.tables.handle_status(device, status) => {}
                DeviceEvent::Status(status)
                    if self.storage.as_mut().is_some_and(|it| it.handle_status(device, pump.images(), status)) => {}
                DeviceEvent::Status(status) if streams::collect_snapshot(&mut self.proto, pump, status) => {}
                DeviceEvent::Status(status) => {
                    tracing::trace!(%device, ?status, "device");
                    if let Status::WorkerLost { worker } = status {
                        tracing::error!(%device, %worker, "a worker has failed");
                        seat.failed = true;
                    }
                    Self::note_stalled(&self.shared, &seat.places, members.1, status);
                    match status {
                        Status::ActorFailed { actor, fault } => self.faults.note(actor, fault),
                        Status::ActorFailedAt { actor, failure } => self.faults.note_site(actor, failure),
                        _ => {}
                    }
                    migration::collect_image(&mut self.proto, pump, status);
                    self.proto.handle_status(now, device, status);
                }
            }
        }
        progress
    }

    /// C9: a worker that does not come back from a round makes the node unready until it does.
    /// A group numbers its workers through all members, which have `workers_each`; metrics count them within each member.
    fn note_stalled(shared: &Shared, places: &[usize], workers_each: u16, status: Status) {
        let (Status::WorkerStalled { worker } | Status::WorkerResumed { worker }) = status else { return };
        let Some(&place) = places.get(usize::from(worker.0 / workers_each)) else { return };
        let worker = worker.0 % workers_each;
        if let Status::WorkerStalled { .. } = status {
            tracing::error!(device = place, worker, "worker stalled; its actors are not running");
            shared.update(|snapshot| _ = snapshot.stalled.insert((place, worker)));
        } else {
            tracing::warn!(device = place, worker, "stalled worker resumed");
            shared.update(|snapshot| _ = snapshot.stalled.remove(&(place, worker)));
        }
    }

    fn act(&mut self, now: Now) -> bool {
        let mut progress = false;
        while let Some(action) = self.proto.poll_action(now) {
            progress = true;
            match action {
                Action::Send { link, lane, frame } => {
                    let sent = self.links.get(&link).is_none_or(|link| link.send(lane, frame));
                    if !sent {
                        tracing::warn!(%link, "peer does not read what it is sent");
                        self.close(link, "the peer does not read what it is sent");
                        self.proto.link_down(now, link);
                    }
                }
                Action::Connect { node, incarnation, addr } => self.dialler.dial(node, incarnation, addr),
                Action::Close { link, reason } => self.close(link, reason.name()),
                Action::Device { device, control } => {
                    // The protocol tells a device nothing that it knows to be lost.
                    self.seats[usize::from(device.0)].pump.iter().for_each(|pump| pump.submit(control));
                }
                Action::Restore { device, shard, epoch, image, timers } => {
                    self.restore(device, shard, epoch, image, timers)
                }
                Action::ReportMigration(report) => self.migration_reports.push(report),
                // The long poll brings every view as soon as there is one; there is nothing to hurry.
                Action::NeedView { index } => tracing::debug!(index, "a peer has seen a younger view"),
                Action::ReportReleased { shard, epoch } => {
                    self.released.push(Released { set: shard.set.0, index: shard.index.0, epoch: epoch.0 });
                }
                Action::ReportDevice { device, generation, up } => {
                    tracing::info!(%device, generation, up, "device reported");
                    self.changes.push(DeviceChange { device, generation, up });
                }
                Action::ReportApplied { index } => {
                    tracing::debug!(index, "view in effect");
                    self.applied_index = index;
                    self.shared.update(|snapshot| snapshot.applied_index = index);
                    self.report();
                }
                Action::AssignFailed { device, shard, epoch } => {
                    tracing::error!(%device, %shard, %epoch, "failed to load a shard");
                    self.shards_failed.push(Released { set: shard.set.0, index: shard.index.0, epoch: epoch.0 });
                }
                Action::Fenced => self.fenced = true,
            }
        }
        self.start_store_jobs();
        self.report_migrations();
        self.report_released();
        self.report_devices();
        for link in self.links.values() {
            link.take_spares(&mut self.spares);
        }
        for spare in self.spares.drain(..) {
            self.proto.recycle(spare);
        }
        progress
    }

    fn report_released(&mut self) {
        if self.released.is_empty() {
            return;
        }
        // A full queue: kept, and tried again in the next turn.
        if let Ok(permit) = self.membership.requests.try_reserve() {
            permit.send(Request::Released(std::mem::take(&mut self.released)));
        }
    }

    /// After the releases that were before it.
    fn report_devices(&mut self) {
        while self.released.is_empty()
            && let Some(&change) = self.changes.first()
            && let Ok(permit) = self.membership.requests.try_reserve()
        {
            permit.send(Request::Device(change));
            self.changes.remove(0);
        }
    }

    fn feed_devices(&mut self) -> bool {
        let (mut progress, is_asked) = (false, self.proto.take_asked());
        for pump in self.seats.iter().filter_map(|seat| seat.pump.as_ref()) {
            let taken = self.proto.poll_ingress(pump.index(), &mut self.ingress, INGRESS_PER_TURN);
            progress |= taken > 0;
            if is_asked && taken > 0 {
                pump.expect_reply();
            }
            pump.push_ingress(&mut self.ingress);
        }
        progress
    }

    /// Lets pumps without a thread of their own carry what there is; afterwards they wake this loop.
    fn turn_pumps(&mut self) -> bool {
        let mut progress = false;
        self.pumps_at = Instant::FAR_FUTURE;
        for pump in self.seats.iter_mut().filter_map(|seat| seat.pump.as_mut()) {
            match pump.turn(&self.waker) {
                Next::Now => progress = true,
                Next::At(at) => self.pumps_at = self.pumps_at.min(at),
                Next::Ended => {}
            }
        }
        progress
    }

    /// The counters of every worker, by the device's place in the configuration.
    fn counters(&self) -> Vec<Vec<WorkerCounters>> {
        let places = self.seats.iter().flat_map(|seat| &seat.places).max().map_or(0, |last| last + 1);
        let mut counters = vec![Vec::new(); places];
        for seat in &self.seats {
            let Some(mut workers) = seat.pump.as_ref().map(Pump::counters) else { continue };
            let each = workers.len() / seat.places.len();
            for place in &seat.places {
                let rest = workers.split_off(each);
                counters[*place] = std::mem::replace(&mut workers, rest);
            }
        }
        counters
    }

    /// Changes of the code of each device, by its place in the configuration.
    fn code_changes(&self) -> BTreeMap<usize, CodeChanges> {
        let mut all = BTreeMap::new();
        for seat in &self.seats {
            let mut changes = seat.pump.iter().flat_map(Pump::code_changes);
            all.extend(seat.places.iter().map(|place| (*place, changes.next().unwrap_or_default())));
        }
        all
    }

    /// Shows the loop's state to the health port and to the next renewal.
    fn show(&mut self) {
        let now = self.env.now();
        if now < self.shown_at + if self.unshown { SHOW_EVERY } else { TURN_MAX } {
            return;
        }
        self.shown_at = now;
        self.unshown = false;
        let ledger = self.proto.ledger();
        let devices = self.counters();
        let code_changes = self.code_changes();
        let mut workers = WorkerCounters::default();
        devices.iter().flatten().for_each(|worker| workers.add(worker));
        let in_flight = u64::try_from(workers.in_flight()).unwrap_or(0);
        workers.add(&self.gone);
        self.load = Load {
            actors: workers.actors_now,
            handled: workers.handled,
            merged: workers.merged,
            in_flight: in_flight + ledger.outbound_now + ledger.pending_now,
            dead_lettered: workers.dead_total() + ledger.dead_total(),
            failures: workers.failures,
            restarts: workers.restarts,
            escalations: workers.escalations,
            memory_used_bytes: workers.actor_bytes_now,
            conditions: crate::conditions::current(&self.shared, self.view.as_deref()),
            shards_failed: self.proto.shards_failed() as u32,
        };
        let shards_failed = self.load.shards_failed.into();
        let shards_detoured = self.proto.shards_detoured() as u64;
        let is_client = |link: &&Link| matches!(link.peer, PeerIdentity::Client { .. });
        let links_client = self.links.values().filter(is_client).count() as u64;
        let links_node = self.links.len() as u64 - links_client;
        let mut link_versions = BTreeMap::new();
        for link in self.links.values() {
            *link_versions.entry((is_client(&link), link.version)).or_default() += 1;
        }
        let mut actors: BTreeMap<String, u64> = BTreeMap::new();
        for (set, count) in self.pumps().flat_map(Pump::actors_by_set) {
            let known = self.view.as_ref().and_then(|view| view.sets.iter().find(|known| known.set == set.0));
            *actors.entry(known.map_or_else(|| set.to_string(), |set| set.name.clone())).or_default() += count;
        }
        self.storage.iter().for_each(|storage| storage.show(&self.proto));
        self.report_trespasses();
        let faults = &mut self.faults;
        self.shared.update(|snapshot| {
            snapshot.ledger = ledger;
            snapshot.topics = self.proto.topic_stats();
            snapshot.packages = self.packages.stats();
            snapshot.tables = self.tables.stats();
            snapshot.producers = crate::metrics::Producers::new(self.proto.producer_stats(), self.view.as_deref());
            snapshot.key_texts = crate::metrics::KeyTexts::new(self.proto.key_text_stats(), self.view.as_deref());
            snapshot.telemetry.collect_runs(&mut self.proto);
            snapshot.shards_failed = shards_failed;
            snapshot.shards_detoured = shards_detoured;
            snapshot.overload.update(&self.env, self.proto.take_flow_report(), self.view.as_deref());
            snapshot.overload.explain(|actor| faults.latest(actor));
            snapshot.telemetry.collect_sets(&mut self.proto, self.view.as_deref());
            for (at, seat) in self.seats.iter().enumerate() {
                snapshot.telemetry.collect_device(&mut self.proto, at, &seat.places, seat.pump.as_ref());
                snapshot.telemetry.collect_profiles(&self.types, &seat.places, seat.pump.as_ref());
            }
            snapshot.telemetry.update_skew(now, &devices);
            snapshot.devices = devices;
            snapshot.actors_by_set = actors;
            snapshot.code_changes = code_changes;
            faults.move_to(&mut snapshot.faults);
            snapshot.links_client = links_client;
            snapshot.links_node = links_node;
            snapshot.link_versions = link_versions;
            snapshot.clock = *self.membership.clock.borrow();
        });
        self.report();
    }

    /// Tells the next renewal.
    fn report(&self) {
        self.membership.report.send_replace(Report { applied_index: self.applied_index, load: self.load });
    }

    /// Ends links, then devices, and only when nothing of this node executes any more tells the coordinator that it leaves (C2).
    async fn finish(mut self, mut ended: Ended) -> Ended {
        let now = self.now();
        self.shared.update(|snapshot| snapshot.leaving = true);
        self.shared.turned(now.mono_ns);
        for (id, link) in std::mem::take(&mut self.links) {
            link.close("the node is leaving");
            self.proto.link_down(now, id);
        }
        let stuck = self.stop_devices().await;
        let stopped_at = self.env.now();
        self.shared.turned(stopped_at.as_ns());
        if let (Some(index), false) = (stuck, matches!(ended, Ended::Stopped)) {
            ended = Ended::Failed(NodeError::DeviceFailed { index: index.0 });
        }
        self.settle_accounts();
        if matches!(ended, Ended::Stopped) {
            self.spans.finish().await;
        }
        let all_stopped = stuck.is_none();
        for pump in self.seats.drain(..).filter_map(|seat| seat.pump) {
            // Dropping a device waits for the round that its workers are in.
            self.env.run_blocking(move || drop(pump)).await;
            self.shared.turned(self.env.monotonic_ns());
        }
        if matches!(ended, Ended::Stopped | Ended::DeviceLost(_) | Ended::DevicesChanged) && all_stopped {
            // C6: the coordinator places the shards as soon as it knows.
            self.env.sleep_until(stopped_at + HANDOVER).await;
            self.shared.turned(self.env.monotonic_ns());
            let (answer, left) = oneshot::channel();
            let requests = self.membership.requests.clone();
            let leave = async {
                if requests.send(Request::Leave { answer }).await.is_ok() {
                    let _ = left.await;
                }
            };
            // Without an answer the lease ends by itself, which is what leaving spares the others.
            let _ = self.env.timeout(LEAVE_LIMIT, leave).await;
            self.shared.turned(self.env.monotonic_ns());
        }
        ended
    }
}

impl Agent {
    /// Takes leave of devices that were lost, and takes in those that are back. Says whether there were any.
    fn tend_devices(&mut self) -> Result<bool, Ended> {
        let mut progress = false;
        for at in 0..self.seats.len() {
            let seat = &mut self.seats[at];
            let Some(pump) = &mut seat.pump else { continue };
            let over = pump.is_dead();
            if !over && !seat.failed {
                continue;
            }
            if !seat.may_be_lost {
                return Err(Ended::DeviceLost(seat.known_as));
            }
            if seat.lost_at.is_none() {
                tracing::error!(device = %seat.known_as, "device lost; the node continues without it");
                seat.lost_at = Some(self.env.now());
                pump.ask_to_stop();
                progress = true;
            }
            // C3: what it had published is taken first, as from any device.
            if over && !pump.has_events() {
                self.bury(at);
                progress = true;
            }
        }
        while let Ok(back) = self.returns.back.try_recv() {
            progress = true;
            let Back::Here(known_as, started) = back else { return Err(Ended::DevicesChanged) };
            let at = self.seats.partition_point(|seat| seat.known_as.0 <= known_as.0) - 1;
            let (now, device, seat) = (self.now(), device_index(at), &mut self.seats[at]);
            match (started, &seat.pump) {
                (Handle::Whole(started), _) => {
                    let pump = Pump::start(&self.env, device, started, self.notify.clone());
                    seat.pump = Some(pump.map_err(|error| Ended::Failed(NodeError::Thread(error)))?);
                    (seat.failed, seat.lost_at) = (false, None);
                    seat.pump.iter().for_each(|pump| self.packages.device_back(pump));
                    seat.pump.iter().for_each(|pump| self.tables.device_back(pump));
                    seat.pump.iter().for_each(|pump| self.spans.device_back(pump));
                    self.proto.device_back(now, device);
                }
                (Handle::Member(started), Some(pump)) => {
                    let member = known_as.0 - seat.known_as.0;
                    pump.insert(member, started);
                    self.proto.member_back(now, device, member);
                }
                (Handle::Member(_), None) => return Err(Ended::DevicesChanged),
            }
            self.shared.update(|snapshot| snapshot.deviceless = false);
        }
        Ok(progress)
    }

    /// C7: a lost device has given all that it will give. What it held is reported lost, its counters are kept, and the keeper has the rest.
    fn bury(&mut self, at: usize) {
        let seat = &mut self.seats[at];
        let Some(pump) = seat.pump.take() else { return };
        let (device, place) = (seat.known_as, seat.places[0]);
        self.packages.device_lost(pump.index());
        self.tables.device_lost(pump.index());
        let account = self.proto.device_lost(self.now(), pump.index());
        let (counters, changes) = (pump.counters(), pump.code_changes().pop().unwrap_or_default());
        counters.iter().for_each(|worker| self.gone.add(worker));
        self.gone.clear_gauges();
        let ledger = self.proto.ledger();
        let deviceless = !self.proto.has_workers();
        let mut held = 0;
        self.shared.update(|snapshot| {
            let mut devices = vec![Vec::new(); place + 1];
            devices[place] = counters;
            held = snapshot.past.bury_devices(&account, &devices, LostReason::ShardRestarted);
            snapshot.past.code_changes.entry(place).or_default().add(&changes);
            snapshot.ledger = ledger;
            snapshot.of_lost.add(&account);
            snapshot.devices.get_mut(place).into_iter().for_each(Vec::clear);
            snapshot.code_changes.insert(place, CodeChanges::default());
            snapshot.stalled.retain(|(stalled, _)| *stalled != place);
            snapshot.deviceless = deviceless;
        });
        tracing::warn!(%device, held, "messages inside a lost device were lost");
        self.returns.lose(device, pump);
    }

    /// A device whose pump has not ended.
    fn stuck(&mut self) -> Option<DeviceIndex> {
        let mut pumps = self.seats.iter_mut().filter_map(|seat| seat.pump.as_mut());
        pumps.find_map(|pump| (!pump.is_dead()).then(|| pump.index()))
    }

    /// Stops all devices and takes the last that they have for anybody; gives one that does not stop in time.
    async fn stop_devices(&mut self) -> Option<DeviceIndex> {
        self.pumps().for_each(Pump::ask_to_stop);
        let limit = self.env.now() + STOP_LIMIT + STOP_MARGIN;
        loop {
            let mut progress = self.turn_pumps();
            let over = self.stuck().is_none();
            let now = self.now();
            self.shared.turned(now.mono_ns);
            for at in 0..self.seats.len() {
                // There is no room to wait for: what finds none is dead-lettered.
                progress |= self.take_events_of(at, usize::MAX, now);
            }
            if over {
                return None;
            }
            if self.env.now() >= limit {
                let stuck = self.stuck();
                // Its lease ends, and then it publishes nothing more; but no other incarnation may begin beside it.
                stuck.inspect(|device| tracing::error!(%device, "timed out waiting for the device to stop"));
                return stuck;
            }
            if !progress {
                // Woken or not: it looks again.
                let next = limit.min(self.pumps_at).min(self.env.now() + TURN_MAX);
                let _ = self.env.timeout_at(next, self.notify.notified()).await;
            }
        }
    }

    /// C7: what this incarnation held is reported lost, and its counters are kept.
    fn settle_accounts(&mut self) {
        let reported = self.proto.abandon(LostReason::SenderFenced);
        let ledger = self.proto.ledger();
        let (devices, code_changes) = (self.counters(), self.code_changes());
        let mut held = 0;
        self.shared.update(|snapshot| {
            held = snapshot.past.bury(&ledger, &snapshot.of_lost, &devices);
            snapshot.ledger = Ledger::default();
            snapshot.of_lost = DeviceAccount::default();
            snapshot.egress_untaken = 0;
            snapshot.devices = Vec::new();
            snapshot.actors_by_set.clear();
            snapshot.telemetry.reset_devices();
            (snapshot.shards_owned, snapshot.shards_failed, snapshot.shards_detoured) = (0, 0, 0);
            (snapshot.links_node, snapshot.links_client) = (0, 0);
            snapshot.link_versions.clear();
            snapshot.code_changes = code_changes;
            snapshot.bury_changes();
        });
        if reported + held > 0 {
            tracing::warn!(agent = reported, devices = held, "messages are lost with this incarnation");
        }
    }
}

/// The devices of the protocol's configuration, in the order of their indices.
pub(crate) fn device_index(at: usize) -> DeviceIndex {
    DeviceIndex(u16::try_from(at).unwrap_or(u16::MAX))
}
