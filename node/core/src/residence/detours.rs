//! Switching a shard from the route through the agent to a direct route, without reordering messages (C3, C7, C9).
//!
//! While a shard lives elsewhere, a device's actors reach it through the agent. When it moves onto that device, many such messages may
//! be in flight: in the rings to the host, and in this node's channel to the shard. Newer messages on a direct route would overtake
//! them. Under steady load the old path is never empty, so the switch is hold-and-drain: workers hold new messages until it is.
//!
//! ```text
//!   waiting --no flush under way--> Route(hold), RouteCommit(v) --RouteFlushed(v)--> held --old path drained--> Route(worker), RouteCommit
//!      ^                                    |                                         |
//!      +---- Route(egress), RouteCommit ----+--------- timeout or preemption ---------+
//! ```
//!
//! **Order (C3) and no loss (C7).**
//!
//! 1. `RouteFlushed(v)` says that the device has handed over everything that it sent to the shard before the hold. The last message in
//!    the channel at that moment is the *mark*.
//! 2. The old path is drained when the mark has been handled, and so has everything in the worker's queue at that moment, which may
//!    come from an earlier generation of the channel. Nothing older than the held messages is in flight then.
//! 3. The next commit routes the shard to its worker. A worker that adopts it sends its held messages before any newer one.
//!
//! The node's other devices keep sending through the agent, behind the mark; different senders are not ordered. If a hold ends early,
//! the held messages go to egress in order. That is correct only if later messages go there too. A device may end all its holds at once,
//! so no hold ends between a route to a worker and its commit.
//!
//! **Starvation (C9).** Held messages fill spill buffers, and a worker with a full spill takes no input: neither the awaited messages,
//! if it owns the shard, nor the flush markers. The channel then makes no progress, and the hold ends after [`HOLD_STALL_MS`]. Progress
//! before the flush does not count, because it does not show that markers get through. While the awaited messages progress, a hold may
//! last longer, as a full channel takes time to drain. But other workers, and those that send to them, may be stalled meanwhile. So a
//! hold ends after [`HOLD_MS_MAX`] at the latest, before any of them sheds load, and a later hold opens the route. Retries use
//! exponential backoff, so a device without room for a hold loses little by trying.
//!
//! **Preemption.** In a device, a commit waits until the previous one is flushed, and every later control waits behind it, including
//! the end of the hold. Assignments and set removals may wait for a commit. So before any of these is sent during a flush, all holds
//! end at once, as [`RouteTarget::Hold`] requires. Nothing may be held for a leaving shard when its last flush begins (`leaving`), so
//! that flush ends holds too. They begin again right afterwards.
//!
//! A set that is new to the device has no messages in flight, so its shards get direct routes at once, unless `new_sets` cannot wait.

use ringfleet_abi::backoff::Backoff;
use ringfleet_abi::limits::HOLD_MS_MAX;
use ringfleet_abi::{DeviceIndex, RouteTarget, WorkerIndex};
use ringfleet_proto::now::{NS_PER_MS, Now};
use ringfleet_proto::outbound::{Mark, Outbound};

use super::{DeviceState, Residence};
use crate::effects::Effects;
use crate::limits::{HOLD_BACKOFF_MS_FIRST, HOLD_BACKOFF_MS_MAX, HOLD_STALL_MS};

/// Live shards that workers of their own device do not reach directly, by slot of the residence.
#[derive(Debug, Default)]
pub(super) struct Detours {
    /// The shards whose messages go to egress.
    waiting: Vec<u32>,
    /// The shards whose messages are held.
    held: Vec<Held>,
    /// The version of the route table that holds them.
    version: u64,
    began_ns: u64,
    /// The last progress of the holds: their start, their flush, or a worker handling an awaited message.
    progress_ns: u64,
    /// The earliest time at which the next hold may begin.
    next_ns: u64,
    /// The last backoff after a hold that timed out; 0 if the last hold succeeded.
    backoff_ms: u64,
}

#[derive(Clone, Copy, Debug)]
struct Held {
    slot: u32,
    /// The last message in this node's channel that must be handled before the held ones; `None` before the routes are flushed.
    mark: Option<Mark>,
}

impl Detours {
    /// Adds a shard that needs a direct route.
    pub(super) fn add(&mut self, slot: u32) {
        self.waiting.push(slot);
    }

    /// Forgets a shard that leaves.
    pub(super) fn remove(&mut self, slot: u32) {
        self.waiting.retain(|&waiting| waiting != slot);
        self.held.retain(|held| held.slot != slot);
    }

    fn len(&self) -> usize {
        self.waiting.len() + self.held.len()
    }
}

impl DeviceState {
    /// Whether the device has adopted all committed routes, and no further commit is pending.
    fn is_settled(&self) -> bool {
        self.flushed >= self.version && self.assigning == 0 && !self.routes_changed
    }
}

impl Residence {
    /// Shards that live here and to which actors of their own device send through the agent.
    pub fn shards_detoured(&self) -> usize {
        self.devices.iter().map(|device| device.detours.len()).sum()
    }

    /// Whether the workers of its device reach a shard only through the agent, until all that waits for it now is handled.
    pub fn is_detoured(&self, device: DeviceIndex, slot: u32) -> bool {
        !self.is_returning(device) && self.devices[usize::from(device.0)].detours.waiting.contains(&slot)
    }

    /// Takes the next step towards direct routes. Called whenever messages were acknowledged, a device has said something, or time has passed.
    pub fn settle_routes(&mut self, now: Now, outbound: &Outbound, effects: &mut Effects) {
        if self.shards_detoured() == 0 {
            return;
        }
        for device in (0..self.devices.len() as u16).map(DeviceIndex) {
            self.open_held(device, outbound, effects);
            let is_late = self.hold_due_ns(device, outbound).is_some_and(|due_ns| due_ns <= now.mono_ns);
            // Messages that are held for shards which have just been opened would go to egress too, so those routes are
            // committed first.
            if is_late && !self.devices[usize::from(device.0)].routes_changed {
                self.give_up_holds(device, now, effects);
            }
            self.begin_holds(device, now, effects);
        }
        self.commit_routes(effects);
        self.report_applied(effects);
    }

    /// Sets the marks of a device's holds, once the device has handed over all that it sent before they began.
    pub(super) fn holds_flushed(&mut self, device: DeviceIndex, flushed: u64, now: Now, outbound: &Outbound) {
        let detours = &mut self.devices[usize::from(device.0)].detours;
        if detours.version != flushed {
            return;
        }
        detours.progress_ns = now.mono_ns;
        let mut held = std::mem::take(&mut detours.held);
        held.iter_mut().for_each(|held| held.mark = self.await_all(held.slot, outbound));
        self.devices[usize::from(device.0)].detours.held = held;
    }

    /// Notes that a worker has handled messages that a hold waits for.
    pub fn note_hold_progress(
        &mut self,
        device: DeviceIndex,
        worker: WorkerIndex,
        now: Now,
        outbound: &Outbound,
        effects: &mut Effects,
    ) {
        let port = &mut self.devices[usize::from(device.0)];
        if port.flushed < port.detours.version {
            // The progress was for an earlier hold.
            return;
        }
        port.detours.progress_ns = now.mono_ns;
        if !port.workers[usize::from(worker.0)].is_awaited() {
            self.settle_routes(now, outbound, effects);
        }
    }

    /// Makes a shard's held messages wait for all that are under way to it now. Those are in its worker's queue, which
    /// may still have messages of a broken channel, and in this node's channel, whose last message is returned as the
    /// mark.
    fn await_all(&mut self, slot: u32, outbound: &Outbound) -> Option<Mark> {
        let resident = self.residents[slot as usize]?;
        self.devices[usize::from(resident.device.0)].workers[usize::from(resident.worker.0)].await_accepted();
        outbound.last_of(resident.shard)
    }

    /// Whether a message ahead of the held ones has yet to be handled.
    fn is_behind(&self, held: &Held, outbound: &Outbound) -> bool {
        let Some(resident) = self.residents[held.slot as usize] else { return false };
        let queue = &self.devices[usize::from(resident.device.0)].workers[usize::from(resident.worker.0)];
        queue.is_awaited() || held.mark.is_some_and(|mark| outbound.is_waiting(&mark))
    }

    /// Opens the direct routes of the held shards to which no message is under way through the agent.
    fn open_held(&mut self, device: DeviceIndex, outbound: &Outbound, effects: &mut Effects) {
        let port = &mut self.devices[usize::from(device.0)];
        if !port.is_settled() || port.detours.held.is_empty() {
            return;
        }
        let mut held = std::mem::take(&mut port.detours.held);
        for held in &mut held {
            // A channel that broke has kept what was certainly not executed, under other numbers.
            if held.mark.is_some_and(|mark| outbound.is_renumbered(&mark)) {
                held.mark = self.await_all(held.slot, outbound);
            }
        }
        let open: Vec<Held> = held.extract_if(.., |held| !self.is_behind(held, outbound)).collect();
        let detours = &mut self.devices[usize::from(device.0)].detours;
        detours.held = held;
        if !open.is_empty() {
            detours.backoff_ms = 0;
        }
        for Held { slot, .. } in open {
            if let Some(resident) = &mut self.residents[slot as usize] {
                resident.routed = true;
                let (shard, worker) = (resident.shard, resident.worker);
                self.route(device, shard, RouteTarget::Worker(worker), effects);
            }
        }
    }

    /// Lets workers hold their messages to the shards that wait for a direct route.
    fn begin_holds(&mut self, device: DeviceIndex, now: Now, effects: &mut Effects) {
        let now_ns = now.mono_ns;
        let port = &mut self.devices[usize::from(device.0)];
        let Detours { waiting, held, next_ns, .. } = &port.detours;
        if !port.is_settled() || waiting.is_empty() || !held.is_empty() || now_ns < *next_ns {
            return;
        }
        let waiting = std::mem::take(&mut port.detours.waiting);
        port.detours.held = waiting.iter().map(|&slot| Held { slot, mark: None }).collect();
        port.detours.version = port.version + 1;
        (port.detours.began_ns, port.detours.progress_ns) = (now_ns, now_ns);
        self.route_all(device, &waiting, RouteTarget::Hold, effects);
    }

    /// Makes workers send their held messages to egress, whatever else the device waits for. A commit must follow.
    pub(super) fn end_holds(&mut self, device: DeviceIndex, effects: &mut Effects) {
        let port = &mut self.devices[usize::from(device.0)];
        if port.detours.held.is_empty() {
            return;
        }
        let ended: Vec<u32> = std::mem::take(&mut port.detours.held).iter().map(|held| held.slot).collect();
        port.detours.waiting.extend(&ended);
        port.urgent = true;
        self.route_all(device, &ended, RouteTarget::Egress, effects);
    }

    fn give_up_holds(&mut self, device: DeviceIndex, now: Now, effects: &mut Effects) {
        self.end_holds(device, effects);
        let detours = &mut self.devices[usize::from(device.0)].detours;
        detours.backoff_ms = Backoff::new(HOLD_BACKOFF_MS_FIRST, HOLD_BACKOFF_MS_MAX).after(detours.backoff_ms);
        detours.next_ns = now.mono_ns + detours.backoff_ms * NS_PER_MS;
    }

    fn route_all(&mut self, device: DeviceIndex, slots: &[u32], target: RouteTarget, effects: &mut Effects) {
        for &slot in slots {
            if let Some(resident) = self.residents[slot as usize] {
                self.route(device, resident.shard, target, effects);
            }
        }
    }

    /// When the holds of a device are too late: nothing that they wait for has been handled for long, or they have lasted for too long.
    fn hold_due_ns(&self, device: DeviceIndex, outbound: &Outbound) -> Option<u64> {
        let detours = &self.devices[usize::from(device.0)].detours;
        // A hold without a mark waits for the flush, and messages that are handled meanwhile say nothing about the flush.
        let marks = detours.held.iter().filter_map(|held| held.mark).filter(|mark| outbound.is_waiting(mark));
        let handled_ns = marks.filter_map(|mark| outbound.waits_since_ns(mark.shard()));
        let progress_ns = handled_ns.fold(detours.progress_ns, u64::max);
        let due_ns = (progress_ns + HOLD_STALL_MS * NS_PER_MS).min(detours.began_ns + HOLD_MS_MAX * NS_PER_MS);
        (!detours.held.is_empty()).then_some(due_ns)
    }

    /// When [`Residence::settle_routes`] has something to do by the clock alone.
    pub fn detours_due_ns(&self, now: Now, outbound: &Outbound) -> Option<u64> {
        let backoff_end_ns = |port: &DeviceState| {
            // Another event may have advanced the clock past the end of the backoff before the timeout is polled.
            let can_begin = port.is_settled() && port.detours.held.is_empty();
            let waits = !port.detours.waiting.is_empty() && (can_begin || port.detours.next_ns > now.mono_ns);
            waits.then_some(port.detours.next_ns)
        };
        let holds = (0..self.devices.len() as u16).filter_map(|at| self.hold_due_ns(DeviceIndex(at), outbound));
        holds.chain(self.devices.iter().filter_map(backoff_end_ns)).min()
    }
}
