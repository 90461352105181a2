//! How a device's actors come to send directly to a shard that has moved in among them (C3, C7, C9).
//!
//! While the shard lived elsewhere, they sent to it through the agent, and many such messages may be under way when it comes: in rings to
//! the host, in this node's own channel to the shard. A direct route would let younger ones overtake them. Under steady load there are
//! always some, so workers hold for a moment what they send there:
//!
//! ```text
//!   waiting --no flush under way--> Route(hold), RouteCommit(v) --RouteFlushed(v)--> held --all before it handled--> Route(worker), RouteCommit
//!      ^                                    |                                         |
//!      +---- Route(egress), RouteCommit ----+-------- too late, or in the way --------+
//! ```
//!
//! **Order (C3), and nothing is lost (C7).** `RouteFlushed(v)` says that everything that the device sent there before it held anything has been
//! handed over; what is last in the channel then is the mark. When that has been handled, and what the worker had been given, which may be
//! of an earlier generation of the channel, nothing older than what is held is under way. Then the next routes lead to the worker. Workers
//! send on what they hold when they adopt them, before anything newer. Other devices of the node go on sending through the agent, behind the
//! mark: between different senders there is no order. If the hold ends early, what was held goes to egress in its turn. That is right as long as
//! later messages do so, too: a device may end all its holds at once, so none ends between the route to a worker and its commit.
//!
//! **Who may starve whom (C9).** What is held fills spills, and a worker whose spill is full takes no inputs: neither the messages that are waited
//! for, if it is the shard's own, nor the markers of the flush. Then nothing of the channel is handled any more, and after [`HOLD_STILL_MS`]
//! the hold ends. What is handled before the flush does not count, as it does not show that markers get through. While that which is waited for
//! moves, a hold may last, as a full channel takes its time; but workers that are not needed for it, and those that send to them, may stand
//! still meanwhile. So it ends after [`HOLD_MS_MAX`] at the latest, before any of them sheds, and a channel that needs longer is opened by a
//! later hold. That begins after a pause, each time twice as long: a device that has no room for one loses little by trying.
//!
//! **What may not wait for a hold ends it.** A commit waits in a device until the one before is flushed, and with it all that is told later,
//! the end of the hold among it; assignments and removals of sets may wait for a commit. So before any of them is told while a flush is
//! under way, holds end, all at once as [`RouteTarget::Hold`] demands. And a shard that leaves must have nothing held anywhere when its
//! last flush begins (`leaving`), so that flush ends holds, too. They begin anew right afterwards.
//!
//! In a set that is new to the device nobody has sent anything yet: its shards are routed to their workers at once (`residence`).

use ringfleet_abi::backoff::Backoff;
use ringfleet_abi::limits::HOLD_MS_MAX;
use ringfleet_abi::{DeviceIndex, RouteTarget, WorkerIndex};

use super::{DevicePort, NodeProto};
use crate::limits::{HOLD_PAUSE_MS_FIRST, HOLD_PAUSE_MS_MAX, HOLD_STILL_MS};
use crate::now::NS_PER_MS;
use crate::outbound::Mark;

/// Live shards that workers of their own device do not reach directly, by slot of the residence.
#[derive(Debug, Default)]
pub(super) struct Detours {
    /// Messages for these go to egress.
    waiting: Vec<u32>,
    /// Messages for these are held.
    held: Vec<Held>,
    /// The route table by which they are.
    version: u64,
    began_ns: u64,
    /// When it was flushed, or a worker has handled something that is waited for; at first when the holds began.
    moved_ns: u64,
    /// No hold begins before.
    next_ns: u64,
    /// The last pause after a hold that was too late; 0: the last one was not.
    pause_ms: u64,
}

#[derive(Clone, Copy, Debug)]
struct Held {
    slot: u32,
    /// The last message in our channel that is to be handled before that which is held; none before the routes are flushed.
    mark: Option<Mark>,
}

impl Detours {
    /// A shard has come.
    pub(super) fn add(&mut self, slot: u32) {
        self.waiting.push(slot);
    }

    /// A shard leaves.
    pub(super) fn remove(&mut self, slot: u32) {
        self.waiting.retain(|&waiting| waiting != slot);
        self.held.retain(|held| held.slot != slot);
    }

    fn len(&self) -> usize {
        self.waiting.len() + self.held.len()
    }
}

impl DevicePort {
    /// Whether it has adopted all that was committed, and nothing else is to be.
    fn is_settled(&self) -> bool {
        self.flushed >= self.version && self.assigning == 0 && !self.routes_changed
    }
}

impl NodeProto {
    /// Shards that live here and to which actors of their own device send through the agent.
    #[must_use]
    pub fn shards_detoured(&self) -> usize {
        self.devices.iter().map(|device| device.detours.len()).sum()
    }

    /// Takes the next step towards direct routes. Called whenever messages were acknowledged, a device has said something, or time has passed.
    pub(super) fn settle_routes(&mut self) {
        if self.shards_detoured() == 0 {
            return;
        }
        for device in (0..self.devices.len() as u16).map(DeviceIndex) {
            self.open_held(device);
            let is_late = self.hold_due_ns(device).is_some_and(|due_ns| due_ns <= self.now.mono_ns);
            // What is held for shards that have just been opened would go to egress, too: their routes are committed first.
            if is_late && !self.devices[usize::from(device.0)].routes_changed {
                self.give_up_holds(device);
            }
            self.begin_holds(device);
        }
        self.commit_routes();
        self.report_applied();
    }

    /// The device has handed over all that it sent before it held anything.
    pub(super) fn holds_flushed(&mut self, device: DeviceIndex, flushed: u64) {
        let detours = &mut self.devices[usize::from(device.0)].detours;
        if detours.version != flushed {
            return;
        }
        detours.moved_ns = self.now.mono_ns;
        let mut held = std::mem::take(&mut detours.held);
        held.iter_mut().for_each(|held| held.mark = self.await_all(held.slot));
        self.devices[usize::from(device.0)].detours.held = held;
    }

    /// A worker has handled something that is waited for.
    pub(super) fn awaited_moved(&mut self, device: DeviceIndex, worker: WorkerIndex) {
        let port = &mut self.devices[usize::from(device.0)];
        if port.flushed < port.detours.version {
            // That was for an earlier hold.
            return;
        }
        port.detours.moved_ns = self.now.mono_ns;
        if !port.workers[usize::from(worker.0)].is_awaited() {
            self.settle_routes();
        }
    }

    /// What is held for a shard waits for all that is under way to it now: what its worker has been given, as messages of a channel that broke
    /// are there still, and our channel, whose last message is the mark.
    fn await_all(&mut self, slot: u32) -> Option<Mark> {
        let resident = self.residents[slot as usize]?;
        self.devices[usize::from(resident.device.0)].workers[usize::from(resident.worker.0)].await_accepted();
        self.outbound.last_of(resident.shard)
    }

    /// Whether something ahead of what is held is still to be handled.
    fn is_behind(&self, held: &Held) -> bool {
        let Some(resident) = self.residents[held.slot as usize] else { return false };
        let queue = &self.devices[usize::from(resident.device.0)].workers[usize::from(resident.worker.0)];
        queue.is_awaited() || held.mark.is_some_and(|mark| self.outbound.is_waiting(&mark))
    }

    /// Routes those to their workers of which nothing is under way through the agent.
    fn open_held(&mut self, device: DeviceIndex) {
        let port = &mut self.devices[usize::from(device.0)];
        if !port.is_settled() || port.detours.held.is_empty() {
            return;
        }
        let mut held = std::mem::take(&mut port.detours.held);
        for held in &mut held {
            // A channel that broke has kept what was certainly not executed, under other numbers.
            if held.mark.is_some_and(|mark| self.outbound.is_renumbered(&mark)) {
                held.mark = self.await_all(held.slot);
            }
        }
        let open: Vec<Held> = held.extract_if(.., |held| !self.is_behind(held)).collect();
        let detours = &mut self.devices[usize::from(device.0)].detours;
        detours.held = held;
        if !open.is_empty() {
            detours.pause_ms = 0;
        }
        for Held { slot, .. } in open {
            if let Some(resident) = &mut self.residents[slot as usize] {
                resident.routed = true;
                let (shard, worker) = (resident.shard, resident.worker);
                self.route(device, shard, RouteTarget::Worker(worker));
            }
        }
    }

    /// Lets workers hold what they send to shards that wait for a direct route.
    fn begin_holds(&mut self, device: DeviceIndex) {
        let now_ns = self.now.mono_ns;
        let port = &mut self.devices[usize::from(device.0)];
        let Detours { waiting, held, next_ns, .. } = &port.detours;
        if !port.is_settled() || waiting.is_empty() || !held.is_empty() || now_ns < *next_ns {
            return;
        }
        let waiting = std::mem::take(&mut port.detours.waiting);
        port.detours.held = waiting.iter().map(|&slot| Held { slot, mark: None }).collect();
        port.detours.version = port.version + 1;
        (port.detours.began_ns, port.detours.moved_ns) = (now_ns, now_ns);
        self.route_all(device, &waiting, RouteTarget::Hold);
    }

    /// Workers send to egress what they hold, whatever else the device waits for. A commit must follow.
    pub(super) fn end_holds(&mut self, device: DeviceIndex) {
        let port = &mut self.devices[usize::from(device.0)];
        if port.detours.held.is_empty() {
            return;
        }
        let ended: Vec<u32> = std::mem::take(&mut port.detours.held).iter().map(|held| held.slot).collect();
        port.detours.waiting.extend(&ended);
        port.urgent = true;
        self.route_all(device, &ended, RouteTarget::Egress);
    }

    fn give_up_holds(&mut self, device: DeviceIndex) {
        self.end_holds(device);
        let detours = &mut self.devices[usize::from(device.0)].detours;
        detours.pause_ms = Backoff::new(HOLD_PAUSE_MS_FIRST, HOLD_PAUSE_MS_MAX).after(detours.pause_ms);
        detours.next_ns = self.now.mono_ns + detours.pause_ms * NS_PER_MS;
    }

    fn route_all(&mut self, device: DeviceIndex, slots: &[u32], target: RouteTarget) {
        for &slot in slots {
            if let Some(resident) = self.residents[slot as usize] {
                self.route(device, resident.shard, target);
            }
        }
    }

    /// When the holds of a device are too late: nothing that they wait for has been handled for long, or they have lasted for too long.
    fn hold_due_ns(&self, device: DeviceIndex) -> Option<u64> {
        let detours = &self.devices[usize::from(device.0)].detours;
        // Without a mark it is the flush that is waited for, and what is handled meanwhile says nothing of it.
        let marks = detours.held.iter().filter_map(|held| held.mark).filter(|mark| self.outbound.is_waiting(mark));
        let handled_ns = marks.filter_map(|mark| self.outbound.waits_since_ns(mark.shard()));
        let moved_ns = handled_ns.fold(detours.moved_ns, u64::max);
        let due_ns = (moved_ns + HOLD_STILL_MS * NS_PER_MS).min(detours.began_ns + HOLD_MS_MAX * NS_PER_MS);
        (!detours.held.is_empty()).then_some(due_ns)
    }

    /// When [`NodeProto::settle_routes`] has something to do by the clock alone.
    pub(super) fn detours_due_ns(&self) -> Option<u64> {
        let pause_ns = |port: &DevicePort| {
            // Another event may have advanced the clock past the end of the pause before the timeout is polled.
            let can_begin = port.is_settled() && port.detours.held.is_empty();
            let waits = !port.detours.waiting.is_empty() && (can_begin || port.detours.next_ns > self.now.mono_ns);
            waits.then_some(port.detours.next_ns)
        };
        let holds = (0..self.devices.len() as u16).filter_map(|at| self.hold_due_ns(DeviceIndex(at)));
        holds.chain(self.devices.iter().filter_map(pause_ns)).min()
    }
}
