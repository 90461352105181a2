//! What every device is to the process that drives it.
//!
//! **Acknowledgement (C3).** A worker keeps one cumulative counter, [`WorkerCounters::ingress_done`]: how many
//! envelopes of its ingress it is finished with, in order. The driver knows in which order it pushed and, by
//! [`Device::ingress_worker`], to which worker, so this one number acknowledges the messages of all sessions.
//!
//! **Verdicts (C4).** A message of a client that was refused, and an ask that will get no reply, is answered by an
//! envelope from [`Device::poll_egress`] with the flags reply and control ([`Envelope::as_verdict`]). It names its
//! message by the position in the worker's ingress. Every verdict on an envelope counted in `ingress_done` is in the
//! egress ring before the counter says so: read the counter first, drain the egress, then acknowledge what the counter
//! said.
//!
//! **The gate (C3).** After refusing a client's message as `busy` a worker refuses every later client
//! message of that shard as `busy`, until it finds the shard's gate marker ([`Envelope::gate_marker`]) in its ingress.
//! Whoever pushes a marker and then the refused messages again, in order, keeps the order of every session. `shard_full` is final,
//! and closes no gate, except for a [producer's record](ringfleet_runs::RECORD). Its verdict then has the record's slots as `fault`.
//!
//! **Long messages.** Positions and counters count slots. The driver pushes the slots of a message in order, with nothing else for that
//! worker between them. The worker waits for all of them, and sends at most one verdict, which names the first.
//!
//! **Runs.** A packed run ([`Device::push_queue`]) takes a position for each of its messages, and the device expands and checks them.
//! [`Device::poll_sorted`] is the same for egress. See `docs/internals/messages.md`.
//!
//! **Sleeping.** A driver with nothing to do sleeps, and the device wakes it, if it can:
//!
//! ```text
//!   driver                                     device
//!   look at everything: nothing                publish egress, ingress_done or a status
//!   watch(waker)                               fence; does the driver sleep? wake it, once
//!   look at everything once more: nothing
//!   sleep, at most until some limit
//! ```
//!
//! A device that [cannot](Device::can_wake), such as a GPU whose memory wakes nobody, is polled: without a pause for a bounded
//! number of looks, then in growing steps. Both are the driver's business; the device only says which.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Waker;

use ringfleet_abi::{Control, Envelope, SetId, Status, WorkerCounters, WorkerIndex};
use ringfleet_runs::{Bundle, Part, Queue};

use crate::hot_keys::HotKey;
use crate::image::Images;
use crate::profile::Profile;
use crate::tables::SharedTable;

/// A queue to the device is full; try again after it has made progress. Nothing was queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the device's control queue is full")]
pub struct Full;

/// How often a device changed the code that runs its actors, see [`Device::code_changes`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CodeChanges {
    /// How often.
    pub count: u64,
    /// How long nothing ran for it, in sum.
    pub standstill_ns: u64,
    /// Whether what runs now was compiled in a hurry, and faster code is being made.
    pub hurried: bool,
    /// Whether linking has failed, so that each new type waits for a build of the whole kernel.
    pub link_fallback: bool,
}

impl CodeChanges {
    /// Adds the times of another device, or of an earlier start. What runs there is not asked.
    pub fn add(&mut self, other: &Self) {
        // What a process wrote, perhaps by a stray write: it must not end the agent.
        self.count = self.count.saturating_add(other.count);
        self.standstill_ns = self.standstill_ns.saturating_add(other.standstill_ns);
    }
}

/// What the captures and restores of a device are doing, see [`Device::take_transfers`]. Ordered by urgency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Transfers {
    /// None is unanswered, or the device needs no polling for them.
    Idle,
    /// Some are unanswered, and no part of an image has moved.
    Waiting,
    /// Part of an image has moved. The next part may be ready at once.
    Moving,
}

/// [`Device::push_queue`], see [`Device::split`].
pub type Ingress<'a> = Box<dyn FnMut(&mut Queue) -> usize + Send + 'a>;
/// [`Device::poll_sorted`], see [`Device::split`].
pub type Egress<'a> = Box<dyn FnMut(&mut [Envelope], &mut Vec<Bundle>) -> usize + Send + 'a>;

/// A device, as its driver sees it. One thread drives it; no method waits.
pub trait Device: Send {
    /// Hands envelopes to the workers that own their shards and returns how many were taken: a prefix. A marker counts
    /// as an envelope. It stops at the first whose worker has a full ingress ring; a driver that keeps fewer envelopes
    /// outstanding per worker than the ring has slots is never stopped.
    fn push_ingress(&mut self, envelopes: &[Envelope]) -> usize;

    /// [`Device::push_ingress`] for a queue, which loses what was taken. Each run goes whole to its
    /// [worker](ringfleet_runs::Run::worker). The default is for test doubles: it expands runs here, and routes each message.
    fn push_queue(&mut self, queue: &mut Queue) -> usize {
        queue.feed(|part| match part {
            Part::Plain(envelopes) => self.push_ingress(envelopes),
            Part::Packed(run, rows) => self.push_ingress(&run.envelopes(rows).collect::<Vec<_>>()),
        })
    }

    /// The worker whose ingress [`Device::push_ingress`] would put this envelope into now. An envelope of a shard that
    /// is not assigned here goes to worker 0, which answers or dead-letters it.
    fn ingress_worker(&self, envelope: &Envelope) -> WorkerIndex;

    /// Takes messages and verdicts that leave the device, in order per worker, and returns how many. Fewer than there is room for end a pass:
    /// everything that had been published before it began was taken, by whichever worker, unless [`Device::egress_is_behind`]. The next
    /// call begins another one. So a pass ends however much is published meanwhile (C9).
    ///
    /// The slots of a message are adjacent. Only a call that fills the buffer can end inside one, and the next call begins with the rest.
    fn poll_egress(&mut self, envelopes: &mut [Envelope]) -> usize;

    /// [`Device::poll_egress`] that lets workers sort and pack what they send. Each bundle is appended to `bundles`, and its
    /// [marker](Bundle::marker) stands in its place among the envelopes. Order holds per worker and destination.
    ///
    /// A driver that has called this must not call [`Device::poll_egress`] any more.
    fn poll_sorted(&mut self, envelopes: &mut [Envelope], bundles: &mut Vec<Bundle>) -> usize {
        let _ = bundles;
        self.poll_egress(envelopes)
    }

    /// Whether the last [`Device::poll_egress`] left something where it was although there was room: too many events wait for
    /// [`Device::poll_status`], or the device is not believed any more. What was read of `ingress_done` before must not be acknowledged
    /// then (C3, C4): the verdicts on it may be among what was left. Polling again at once does not help; the next round may.
    fn egress_is_behind(&self) -> bool {
        false
    }

    /// Queues a control. Controls are carried out in the order submitted, but for assignments of shards whose type's code is still being made
    /// or whose set's tables are still being bound: what follows them goes on, and `Assigned` says when they have been carried out. A route
    /// commit that leads to such a shard waits. Captures, restores, loads and binds take their time, too: what depends on one is submitted
    /// when it has been answered. The transfers of a worker that is lost are not answered.
    ///
    /// # Errors
    /// [`Full`] if the queue has no room.
    fn submit(&mut self, control: Control) -> Result<(), Full>;

    /// The next event, if there is one. When it is `RouteFlushed`, what was sent to egress before the flush is there to be polled.
    fn poll_status(&mut self) -> Option<Status>;

    /// A copy of a worker's counters. All zero for a worker that the device does not have.
    fn counters(&self, worker: WorkerIndex) -> WorkerCounters;

    /// [`WorkerCounters::ingress_done`] of a worker, without a copy of the rest.
    fn ingress_done(&self, worker: WorkerIndex) -> u64 {
        self.counters(worker).ingress_done
    }

    /// How many workers the device has.
    fn workers(&self) -> u16;

    /// Where [`Control::Capture`] puts the image of a shard, and [`Control::Restore`] looks for one. See [`crate::image`].
    fn images(&self) -> Images {
        Images::default()
    }

    /// Hands over the data that [`Control::LoadTable`] of this ticket loads. The device keeps it until [`Control::DropTable`] at most.
    /// The default is for test doubles.
    fn put_table(&mut self, table: u64, data: SharedTable) {
        let _ = (table, data);
    }

    /// What the transfers have done since the last call. [`Device::poll_status`] moves a large image in parts and reports only the
    /// last, so a driver that polls asks this before it sleeps.
    fn take_transfers(&mut self) -> Transfers {
        Transfers::Idle
    }

    /// [`Device::push_queue`] and [`Device::poll_sorted`] apart, for a thread each; `None` if they cannot be.
    fn split(&mut self) -> Option<(Ingress<'_>, Egress<'_>)> {
        None
    }

    /// Actors resident now, by set; empty for a device that does not count them by set.
    fn actors_by_set(&self) -> BTreeMap<SetId, u64> {
        BTreeMap::new()
    }

    /// Messages handled since the device started, by set; empty for a device that does not count them by set.
    fn handled_by_set(&self) -> BTreeMap<SetId, u64> {
        BTreeMap::new()
    }

    /// The actors that got the most messages in about the last second, hottest first. It needs calls of [`Device::check_workers`].
    #[doc(hidden)]
    fn hot_keys(&self) -> Vec<HotKey> {
        Vec::new()
    }

    /// Where it has spent its time, up to a moment ago; `None` if it cannot say now. It needs calls of [`Device::check_workers`].
    #[doc(hidden)]
    fn profile(&self) -> Option<Arc<Profile>> {
        None
    }

    /// How often the code that runs the actors was changed while they ran, and for how long they stood still for it, since the device started.
    /// Nothing changes where types are part of the program.
    fn code_changes(&self) -> CodeChanges {
        CodeChanges::default()
    }

    /// Looks whether every worker that has something to do comes back from its rounds; what it finds comes as
    /// [`Status::WorkerStalled`] and [`Status::WorkerResumed`]. The driver calls it a few times a second; time in which nobody called
    /// it does not count, so a process that was stopped finds nothing stalled when it goes on.
    fn check_workers(&mut self, now_ns: u64) {
        let _ = now_ns;
    }

    /// Whether [`Device::watch`] does anything. If not, the driver polls.
    fn can_wake(&self) -> bool {
        false
    }

    /// The driver will sleep. From now on the first publication of egress, progress (`ingress_done`) or status wakes it, once,
    /// until it calls again. What was published before the call may not: the driver looks once more after it and sleeps only if
    /// there is nothing. A busy driver never calls this, and a device costs it nothing.
    fn watch(&mut self, waker: &Waker) {
        let _ = waker;
    }

    /// The counters of all workers, added up (C7). Each worker's are of a moment of their own, so the sum balances only where
    /// nothing moves: while messages are handled it may be off either way, even to 0 in flight.
    fn total(&self) -> WorkerCounters {
        let mut total = WorkerCounters::default();
        for worker in 0..self.workers() {
            total.add(&self.counters(WorkerIndex(worker)));
        }
        total
    }
}
