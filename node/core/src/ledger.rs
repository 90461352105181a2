//! An agent's message counters, and their conservation law (C7).
//!
//! Markers and verdicts are not counted, and a long message counts once for each slot. This equation holds after every step:
//!
//! ```text
//!   client_in + node_in - taken_back + egress_in + timers_captured
//!     = ingress_done + timers_restored + node_out + replies_out + dead_total + lost_total + outbound_now + pending_now
//! ```
//!
//! Take a message from node 1 to node 2. Agent 1 counts it as `egress_in`, then `outbound_now`, then
//! `node_out` once agent 2 has acknowledged it as handled. Agent 2 counts it as `node_in` when it is accepted, `pending_now` until its
//! worker is done with it, `ingress_done` afterwards. Between devices of one node the agent is its own peer and counts both.
//!
//! Messages and timers that travel with a migrating shard are `outbound_now` at its owner; the commit makes them `node_out` and `node_in`.
//!
//! **In a quiescent cluster**, over all workers (`sent`, `handled`, `dead`) and all agents:
//!
//! ```text
//!   sent + client_in + node_in - taken_back = handled + replies_out + node_out + dead(workers) + dead(agents) + lost
//! ```
//!
//! `node_in` and `node_out` cancel unless a channel was lost while the last acknowledgements were in flight. The receiver then
//! counts the message as `node_in` and handled, and its sender as lost. While messages are in flight, the right side also has
//! those: `outbound_now`, `pending_now` of the agents and
//! rings, spills and timers of the devices ([`ringfleet_abi::WorkerCounters::in_flight`]); a message acknowledged late is then
//! counted on both sides, by `node_in` and by `outbound_now`.

use ringfleet_abi::{DeadReason, LostReason};

/// The counters of one agent. Cumulative unless they end in `_now`; units are messages unless they say otherwise.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ledger {
    /// Messages of clients accepted.
    pub client_in: u64,
    /// Messages accepted from nodes, this one's other devices included.
    pub node_in: u64,
    /// Messages taken from the egress rings of devices.
    pub egress_in: u64,
    /// Messages that workers are done with: handled or dead-lettered by the worker.
    pub ingress_done: u64,
    /// Messages that other nodes (or this one's other devices) have acknowledged as handled.
    pub node_out: u64,
    /// Replies handed to the links of clients, and messages published to topics.
    pub replies_out: u64,
    /// Messages dead-lettered by the agent, by reason.
    pub dead: [u64; DeadReason::COUNT],
    /// Messages reported lost, by reason.
    pub lost: [u64; LostReason::COUNT],
    /// Messages that wait to be sent or acknowledged.
    pub outbound_now: u64,
    /// Messages accepted that no worker is done with.
    pub pending_now: u64,
    /// Timers taken from devices in images of migrating shards.
    pub timers_captured: u64,
    /// Timers of such images that run on a device again.
    pub timers_restored: u64,
    /// Verdicts handed to the links of clients. Not messages.
    pub verdicts_out: u64,
    /// Messages accepted and then refused before they were executed: their sender owns them again.
    pub taken_back: u64,
    /// The part of `taken_back` that clients own again.
    pub taken_back_clients: u64,
    /// Answers `Busy`, in answers.
    pub busy_answers: u64,
    /// Answers `Moved`, in answers.
    pub moved_answers: u64,
    /// Answers `ChannelLost`, in answers.
    pub channel_lost_answers: u64,
    /// Messages skipped because they had been accepted before (sent again across a reconnect).
    pub duplicates: u64,
    /// Channels of this agent that broke, in channels.
    pub channels_lost: u64,
    /// Sources that expired, in sources.
    pub sessions_expired: u64,
}

impl Ledger {
    /// Counts messages that were accepted into a worker's queue.
    #[inline]
    pub(crate) fn accept(&mut self, is_from_client: bool, count: u64) {
        *if is_from_client { &mut self.client_in } else { &mut self.node_in } += count;
        self.pending_now += count;
    }

    /// Adds another incarnation's counters.
    pub fn add(&mut self, other: &Ledger) {
        for (sum, value) in self.dead.iter_mut().zip(other.dead).chain(self.lost.iter_mut().zip(other.lost)) {
            *sum += value;
        }
        macro_rules! add {
            ($($field:ident)*) => { $(self.$field += other.$field;)* };
        }
        add!(client_in node_in egress_in ingress_done node_out replies_out outbound_now pending_now verdicts_out taken_back
            taken_back_clients busy_answers moved_answers channel_lost_answers duplicates channels_lost sessions_expired);
        add!(timers_captured timers_restored);
    }

    /// All dead letters of the agent.
    #[must_use]
    pub fn dead_total(&self) -> u64 {
        self.dead.iter().sum()
    }

    /// All messages reported lost.
    #[must_use]
    pub fn lost_total(&self) -> u64 {
        self.lost.iter().sum()
    }

    /// The messages that came into the agent and were not given back.
    #[must_use]
    pub fn arrived(&self) -> u64 {
        self.client_in + self.node_in + self.egress_in + self.timers_captured - self.taken_back
    }

    /// The messages that have left the agent or are still in it. This always equals [`Ledger::arrived`] (C7).
    #[must_use]
    pub fn accounted(&self) -> u64 {
        self.ingress_done
            + self.timers_restored
            + self.node_out
            + self.replies_out
            + self.dead_total()
            + self.lost_total()
            + self.outbound_now
            + self.pending_now
    }
}

/// The messages that the agent has given to one device and taken from it. With the counters of the device's workers,
/// they tell how many were lost with it (C7).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeviceAccount {
    /// Messages that the device's workers have finished: the device's part of [`Ledger::ingress_done`].
    pub ingress_done: u64,
    /// Messages that were taken from the device's egress: its part of [`Ledger::egress_in`].
    pub egress_in: u64,
    /// The device's part of [`Ledger::timers_captured`].
    pub timers_captured: u64,
    /// The device's part of [`Ledger::timers_restored`].
    pub timers_restored: u64,
}

impl DeviceAccount {
    /// Adds another device's counts.
    pub fn add(&mut self, other: &Self) {
        self.ingress_done += other.ingress_done;
        self.egress_in += other.egress_in;
        self.timers_captured += other.timers_captured;
        self.timers_restored += other.timers_restored;
    }
}
