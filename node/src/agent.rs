//! The agent's loop: it gives the protocol of one incarnation the events of links, devices, clock and coordinator, and executes the
//! protocol's actions.
//!
//! ```text
//!   one turn:  lease, view, link events, frames the protocol has room for
//!              -> NodeProto -> ingress -> pumps -> devices -> pumps -> device events, time
//!              -> NodeProto -> actions, in order -> links, pumps, membership
//! ```
//!
//! Every source of a turn is bounded (`LINK_FRAMES_PER_TURN`, the pump's backlog, the links' channels), so no source starves another.
//! The loop lets the connections' own tasks run between two turns. It turns at least every [`TURN_MAX`].
//!
//! | Module | Owns |
//! |---|---|
//! | `connections` | The open links |
//! | `devices` | The pumps, and the supervision of their devices |
//! | `reports` | The reports that wait to go to the coordinator |
//! | `snapshots` | The snapshots for metrics and health |

mod connections;
mod devices;
mod migration;
mod packages;
mod redeploy;
mod reports;
mod snapshots;
mod storage;
mod streams;
mod supplement;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use ringfleet_abi::DeviceIndex;
use ringfleet_env::{Env, Instant};
use ringfleet_gpu::process::ENDS_WITHIN;
use ringfleet_node_core::{Action, NodeProto};
use ringfleet_proto::Now;
use ringfleet_proto::control::NodeView;
use ringfleet_proto::control::limits::HANDOVER_MS;
use tokio::sync::{Notify, mpsc, oneshot};

use self::connections::Connections;
pub use self::devices::DeviceSlot;
use self::devices::{Devices, Listeners, Origin};
pub(crate) use self::migration::age_image;
pub(crate) use self::redeploy::convert_image;
use self::reports::Reports;
use self::snapshots::{Snapshots, Sources};
use crate::drain::Drain;
use crate::error::NodeError;
use crate::links::{LinkEvent, Links};
use crate::membership::{DeviceChange, Membership, Request};
use crate::packages::{Catalog, Packages};
use crate::pump::{Pump, STOP_LIMIT};
use crate::restarter::Returns;
use crate::shared::{Shared, TURN_OVERDUE};
use crate::spans::Collector;
use crate::storage::Storage;
use crate::tables::Tables;

/// The loop turns at least so often.
pub const TURN_MAX: Duration = Duration::from_millis(250);
/// How long the coordinator may take to hear that this node leaves.
const LEAVE_LIMIT: Duration = Duration::from_secs(3);
/// The commit wait between the stop of the devices and the report that this node leaves (C6).
const HANDOVER: Duration = Duration::from_millis(HANDOVER_MS);
/// How much longer than its own limit a device may take to stop: its process may answer nothing.
const STOP_MARGIN: Duration = ENDS_WITHIN.saturating_add(Duration::from_secs(1));
// The loop updates its heartbeat between the steps of its shutdown, so no step may take long enough to fail the liveness check.
const _: () = {
    let overdue_ms = TURN_OVERDUE.as_millis();
    assert!(TURN_MAX.as_millis() < overdue_ms);
    assert!(HANDOVER.as_millis() < overdue_ms && LEAVE_LIMIT.as_millis() < overdue_ms);
};

/// Why a loop ended.
#[derive(Debug)]
pub enum Ended {
    /// The node was asked to stop.
    Stopped,
    /// The coordinator has declared this incarnation lost: join anew.
    Fenced,
    /// A device is gone that was a part of this process. Everything else of this incarnation has stopped, and the coordinator knows.
    DeviceLost(DeviceIndex),
    /// The node's devices differ from those that it joined with: join anew. The coordinator knows that this incarnation is over.
    DevicesChanged,
    /// An error that the node cannot recover from.
    Failed(NodeError),
}

/// The loop of one incarnation.
pub struct Agent {
    env: Env,
    proto: NodeProto,
    connections: Connections,
    devices: Devices,
    membership: Membership,
    notify: Arc<Notify>,
    shared: Arc<Shared>,
    view: Option<Arc<NodeView>>,
    types: Catalog,
    packages: Packages,
    storage: Option<Storage>,
    tables: Tables,
    spans: Collector,
    followed: supplement::Followed,
    reports: Reports,
    snapshots: Snapshots,
    fenced: bool,
}

/// The arguments of [`Agent::new`].
pub struct AgentParts {
    /// Clocks and tasks.
    pub env: Env,
    /// The protocol of this incarnation.
    pub proto: NodeProto,
    /// Dials links to other nodes.
    pub dialler: Links,
    /// The events of all links.
    pub link_events: mpsc::Receiver<LinkEvent>,
    /// The devices, in the order of the protocol's configuration.
    pub devices: Vec<DeviceSlot>,
    /// Takes devices that were lost, and brings them back.
    pub returns: Returns,
    /// Lease, view and requests.
    pub membership: Membership,
    /// Links and pumps wake the loop through this.
    pub notify: Arc<Notify>,
    /// Health and metrics.
    pub shared: Arc<Shared>,
}

impl Agent {
    /// A loop that has not turned.
    #[must_use]
    pub fn new(parts: AgentParts) -> Self {
        let AgentParts { env, mut proto, dialler, link_events, devices, returns, membership, notify, shared } = parts;
        Self {
            tables: Tables::new(&env, membership.requests.clone(), notify.clone()),
            packages: Packages::new(&env, membership.requests.clone(), notify.clone()),
            spans: Collector::new(shared.clone(), membership.incarnation.0, membership.supplement.clone()),
            followed: supplement::Followed::default(),
            snapshots: Snapshots::new(&env, shared.clone()),
            devices: Devices::new(&env, devices, returns, shared.clone(), notify.clone(), &mut proto),
            connections: Connections::new(dialler, link_events),
            env,
            proto,
            membership,
            notify,
            shared,
            view: None,
            types: Catalog::default(),
            storage: None,
            reports: Reports::default(),
            fenced: false,
        }
    }

    /// Turns until stopped, fenced or failed. Stops the devices at the end.
    pub async fn run(mut self, mut stop: oneshot::Receiver<()>) -> Ended {
        let env = self.env.clone();
        let mut timer = env.timer(env.now());
        let mut timer_at = Instant::ZERO;
        let ended = loop {
            // This check comes first, because a node that has been declared lost must do nothing more.
            if self.membership.end.borrow().is_some() {
                break Ended::Fenced;
            }
            let progress = match self.work() {
                Ok(progress) => progress,
                Err(ended) => break ended,
            };
            if progress {
                // Dropping the sender stops the agent too.
                if !matches!(stop.try_recv(), Err(oneshot::error::TryRecvError::Empty)) {
                    break Ended::Stopped;
                }
                tokio::task::yield_now().await;
                // The next turn serves every wake-up so far, and most come from the loop's own pumps. One that stayed would cost an idle turn.
                pin!(self.notify.notified()).enable();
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
                // `changed` marks the value as seen, but the turn has yet to read it.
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

    /// All that the loop does between two waits. Returns whether anything happened.
    // `tests/peers/message_cost.py` finds the loop's instructions by this name.
    #[inline(never)]
    fn work(&mut self) -> Result<bool, Ended> {
        let mut progress = self.turn();
        if self.fenced {
            return Err(Ended::Fenced);
        }
        let Self { devices, proto, packages, tables, spans, .. } = self;
        progress |= devices.supervise(&mut Listeners { proto, packages, tables, spans })?;
        self.take_snapshot(progress);
        self.shared.worked_until(self.env.monotonic_ns());
        Ok(progress)
    }

    /// The task that drains this incarnation while the loop runs.
    pub(crate) fn drain(&self) -> Drain {
        Drain::new(&self.env, &self.membership)
    }

    fn wake_at(&self) -> Instant {
        let latest = self.devices.due().min(self.env.now() + TURN_MAX);
        let latest = self.snapshots.due().map_or(latest, |due| latest.min(due));
        self.proto.poll_timeout().map_or(latest, |ns| latest.min(Instant::from_ns(ns)))
    }

    /// Takes one turn. Returns whether anything happened.
    fn turn(&mut self) -> bool {
        let now = read_clocks(&self.env);
        self.shared.turned(now.mono_ns);
        let mut progress = self.take_membership(now);
        progress |= self.take_store_results();
        self.spans.turn(now, self.devices.pumps(), &mut self.proto);
        progress |= self.connections.take_events(now, &mut self.proto);
        progress |= self.connections.take_frames(now, &mut self.proto);
        progress |= self.devices.feed(&mut self.proto);
        progress |= self.devices.turn_pumps();
        for at in 0..self.devices.count() {
            progress |= self.take_device_events(at, self.devices.egress_room(at, now, &self.proto), now);
        }
        if self.proto.poll_timeout().is_some_and(|at| at <= now.mono_ns) {
            self.proto.handle_timeout(now);
            progress = true;
        }
        progress |= self.act(now);
        // Packages and tables each need a protocol that has no action waiting.
        if self.turn_packages() {
            self.act(now);
            progress = true;
        }
        progress |= self.tables.turn(self.devices.pumps(), &mut self.proto);
        // The actions may have made room for egress that the pumps will not announce again.
        progress || (self.proto.can_take_egress(now) > 0 && self.devices.pumps().any(Pump::has_events))
    }

    fn take_membership(&mut self, now: Now) -> bool {
        let mut progress = false;
        if self.membership.lease.has_changed().unwrap_or(false) {
            let lease = *self.membership.lease.borrow_and_update();
            // The rules of expiry go first, so that no device runs with rules that are older than its lease.
            let supplement = self.membership.supplement.borrow().clone();
            self.followed.before_lease(&supplement, &mut self.proto);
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
                let supplement = self.membership.supplement.borrow().clone();
                self.followed.before_view(&supplement, &mut self.proto, self.storage.as_ref());
                self.pace_migrations();
                self.spans.follow(view, self.devices.pumps());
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

    /// Takes the events of one device, and gives each status to the part of the agent that has asked for it.
    fn take_device_events(&mut self, at: usize, egress_room: usize, now: Now) -> bool {
        self.devices.take_events(at, egress_room, now, &mut self.proto, |Origin { pump, members }, status, proto| {
            let device = pump.index();
            let is_taken = self.spans.handle_status(members, status, now, proto)
                || self.packages.handle_status(device, status)
                || self.tables.handle_status(device, status)
                || self.storage.as_mut().is_some_and(|storage| storage.handle_status(device, pump.images(), status))
                || streams::collect_snapshot(proto, pump, status);
            if !is_taken {
                tracing::trace!(%device, ?status, "device");
                self.snapshots.note_fault(status);
                migration::collect_image(proto, pump, status);
                proto.handle_status(now, device, status);
            }
        })
    }

    /// Executes the protocol's actions, in order. Returns whether there were any.
    fn act(&mut self, now: Now) -> bool {
        let mut progress = false;
        while let Some(action) = self.proto.poll_action(now) {
            progress = true;
            match action {
                Action::Send { link, lane, frame } => {
                    self.connections.send(now, link, &mut self.proto, |link| link.send(lane, frame))
                }
                Action::SendRows { link, rows } => {
                    self.connections.send(now, link, &mut self.proto, |link| link.send_rows(rows))
                }
                Action::Connect { node, incarnation, addr } => self.connections.dial(node, incarnation, addr),
                Action::Close { link, reason } => self.connections.close(link, reason.name()),
                Action::Device { device, control } => {
                    // The protocol sends no command to a device that it knows to be lost.
                    self.devices.pump(device).into_iter().for_each(|pump| pump.submit(control));
                }
                Action::Restore { device, shard, epoch, image, timers } => {
                    self.restore(device, shard, epoch, image, timers)
                }
                Action::ReportMigration(report) => self.reports.migration(report),
                // The long poll brings every view as soon as there is one; there is nothing to hurry.
                Action::NeedView { index } => tracing::debug!(index, "a peer has seen a younger view"),
                Action::ReportReleased { shard, epoch } => self.reports.shard_released(shard, epoch),
                Action::ReportDevice { device, generation, up } => {
                    tracing::info!(%device, generation, up, "device reported");
                    self.reports.device_changed(DeviceChange { device, generation, up });
                }
                Action::ReportApplied { index } => {
                    tracing::debug!(index, "view in effect");
                    self.shared.update(|snapshot| snapshot.applied_index = index);
                    self.reports.set_applied_index(index, &self.membership);
                }
                Action::ReportRouted { set } => self.reports.set_routed_set(set.0, &self.membership),
                Action::AssignFailed { device, shard, epoch } => {
                    tracing::error!(%device, %shard, %epoch, "failed to load a shard");
                    self.reports.shard_failed(shard, epoch);
                }
                Action::Fenced => self.fenced = true,
            }
        }
        self.start_store_jobs();
        self.reports.flush(&self.membership);
        self.connections.recycle_frames(&mut self.proto);
        progress
    }

    /// Updates the metrics and the load that the next renewal reports, if that is due.
    fn take_snapshot(&mut self, has_progressed: bool) {
        if has_progressed {
            self.snapshots.mark_stale();
        }
        let Self { proto, devices, connections, membership, types, packages, tables, .. } = self;
        let (view, storage) = (self.view.as_deref(), self.storage.as_ref());
        let mut sources = Sources { proto, devices, connections, membership, view, types, packages, tables, storage };
        if let Some(load) = self.snapshots.take_if_due(&mut sources) {
            self.reports.set_load(load, membership);
        }
    }

    /// Ends links, then devices, and only when nothing of this node executes any more tells the coordinator that it leaves (C2).
    async fn finish(mut self, mut ended: Ended) -> Ended {
        let now = read_clocks(&self.env);
        self.shared.update(|snapshot| snapshot.leaving = true);
        self.shared.turned(now.mono_ns);
        self.connections.close_all(now, &mut self.proto);
        let stuck = self.stop_devices().await;
        let stopped_at = self.env.now();
        self.shared.turned(stopped_at.as_ns());
        if let (Some(index), false) = (stuck, matches!(ended, Ended::Stopped)) {
            ended = Ended::Failed(NodeError::DeviceFailed { index: index.0 });
        }
        self.snapshots.close_accounts(&mut self.proto, &self.devices);
        if matches!(ended, Ended::Stopped) {
            self.spans.finish().await;
        }
        let all_stopped = stuck.is_none();
        for pump in self.devices.take_pumps() {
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
            // Without an answer the lease expires by itself. Leaving only spares the other nodes that wait.
            let _ = self.env.timeout(LEAVE_LIMIT, leave).await;
            self.shared.turned(self.env.monotonic_ns());
        }
        ended
    }

    /// Stops all devices and takes their last output. Returns a device that has not stopped in time, if there is one.
    async fn stop_devices(&mut self) -> Option<DeviceIndex> {
        self.devices.pumps().for_each(Pump::ask_to_stop);
        let limit = self.env.now() + STOP_LIMIT + STOP_MARGIN;
        loop {
            let mut progress = self.devices.turn_pumps();
            let over = self.devices.any_running().is_none();
            let now = read_clocks(&self.env);
            self.shared.turned(now.mono_ns);
            for at in 0..self.devices.count() {
                // No room will become free now, so messages that find none are dead-lettered.
                progress |= self.take_device_events(at, usize::MAX, now);
            }
            if over {
                return None;
            }
            if self.env.now() >= limit {
                let stuck = self.devices.any_running();
                // The device publishes nothing more once its lease has ended, but no other incarnation may begin beside it.
                stuck.inspect(|device| tracing::error!(%device, "timed out waiting for the device to stop"));
                return stuck;
            }
            if !progress {
                // The loop checks again whether it was woken or timed out.
                let next = limit.min(self.devices.due()).min(self.env.now() + TURN_MAX);
                let _ = self.env.timeout_at(next, self.notify.notified()).await;
            }
        }
    }
}

fn read_clocks(env: &Env) -> Now {
    Now::new(env.monotonic_ns(), env.wall_ms())
}

/// The index of the device at this position in the protocol's configuration.
pub(crate) fn device_index(at: usize) -> DeviceIndex {
    DeviceIndex(u16::try_from(at).unwrap_or(u16::MAX))
}
