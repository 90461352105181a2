//! Detaching channels from their trunks, so that one shard or worker holds up no other (C3, C8, C9).
//!
//! The channel's filter gets the count of its rows, and those that wait for a worker become runs of their own. After that the node is as
//! it would be had they never been in a trunk.
//!
//! | Cause | Detached |
//! |---|---|
//! | A shard pauses or leaves, or its member is lost | Its channels |
//! | A cut, a recovery, backpressure, a late frame or a timestamp that is ahead | The whole trunk |
//! | A worker is full or crowded for long, refuses a client, is to skip its ingress, or keeps the acknowledgement back | The channels to that worker |
//! | A run of the channel itself comes | That channel |
//! | The link ends, or the trunk is idle | The whole trunk |

use std::collections::{BTreeMap, BTreeSet};

use ringfleet_abi::{DeviceIndex, WorkerIndex};
use ringfleet_proto::now::{NS_PER_MS, Now};
use ringfleet_proto::peer::Source;
use ringfleet_proto::wire::Runs;

use super::{LOOK_NS, Port, Trunk, TrunkHandler, Worker};
use crate::inbound::Notice;
use crate::limits::{TRUNK_IDLE_MS, TRUNK_LAG_MS, TRUNK_LAG_MS_MAX, TRUNK_LAG_ROWS};
use crate::residence::{Resident, State};
use crate::worker_queue::{Owner, What};

/// The ports to detach, by trunk.
type Ports = BTreeMap<u32, Vec<usize>>;

impl Trunk {
    fn attached_ports(&self, select: impl Fn(&Port) -> bool) -> Vec<usize> {
        (0..self.ports.len()).filter(|&at| self.ports[at].group > 0 && select(&self.ports[at])).collect()
    }

    /// Whether finished rows have waited too long for their acknowledgement.
    ///
    /// That takes at least as long as they waited for their own worker. Workers with equally long queues do not hold each other up.
    fn lags(&self, now: Now) -> bool {
        let since = |ns: u64| now.mono_ns.saturating_sub(ns);
        let held = (self.came - self.handled).saturating_sub(self.waiting);
        let is_stuck = held >= TRUNK_LAG_ROWS && since(self.moved_ns) >= TRUNK_LAG_MS * NS_PER_MS;
        let least_ns = if is_stuck { 0 } else { TRUNK_LAG_MS_MAX * NS_PER_MS };
        self.blocks.iter().take_while(|block| since(block.came_ns) >= least_ns).any(|block| {
            block.finished_ns.is_some_and(|at| since(at) >= least_ns.max(at.saturating_sub(block.came_ns)))
        })
    }
}

impl TrunkHandler<'_> {
    fn detach(&mut self, ports: Ports, notice: Notice) {
        ports.into_iter().for_each(|(slot, ports)| self.detach_ports(slot, &ports, notice));
    }

    fn detach_ports(&mut self, slot: u32, leaving: &[usize], notice: Notice) {
        if leaving.is_empty() {
            return;
        }
        let trunk = self.trunks.at_mut(slot);
        // For each port that leaves: the sequence number behind its last row, and how many of its rows wait.
        let mut ends: Vec<Option<(u64, u64)>> = vec![None; trunk.ports.len()];
        for &at in leaving {
            ends[at] = Some((self.inbound.next_seq(trunk.ports[at].filter) + trunk.ports[at].rows, 0));
        }
        let groups: BTreeSet<u16> = leaving.iter().map(|&at| trunk.ports[at].group).collect();
        for group in groups {
            let ((device, worker), sharding) = (trunk.workers[usize::from(group) - 1], trunk.sharding);
            self.residence.queue_mut(device, worker).claim_rows((slot, trunk.waiting), sharding, |block, shard| {
                let at = trunk.port_of(shard);
                let (end, waiting) = ends[at].as_mut()?;
                *waiting += 1;
                trunk.book_out(block, 1);
                let (Port { filter, resident, .. }, client) = (trunk.ports[at], trunk.of.is_client());
                Some(Owner { resident, source: trunk.source, client, filter, first_seq: *end - *waiting })
            });
        }
        for (port, end) in trunk.ports.iter_mut().zip(ends) {
            let Some((_, waiting)) = end else { continue };
            self.inbound.detach(port.filter, port.rows, waiting, notice);
            self.residence.add_outstanding(port.resident, waiting);
            self.residence.settled(port.resident, 1, self.effects);
            (port.group, trunk.attached) = (0, trunk.attached - 1);
        }
        if trunk.advance(self.now.mono_ns) {
            trunk.acknowledge(self.inbound, true);
        }
        if trunk.attached == 0 {
            assert!(trunk.blocks.is_empty(), "C3: a trunk without channels has no rows");
            let key = (trunk.source, trunk.set);
            self.trunks.slots.remove(&key);
            self.trunks.all[slot as usize] = None;
            self.trunks.free.push(slot);
        }
        self.trunks.stats.detached += leaving.len() as u64;
        self.trunks.stats.channels -= leaving.len() as u64;
    }

    pub(super) fn detach_trunk(&mut self, slot: u32, notice: Notice) {
        self.detach_ports(slot, &self.trunks.at(slot).attached_ports(|_| true), notice);
    }

    fn detach_trunks(&mut self, notice: Notice, select: impl Fn(&Self, &Trunk) -> bool) {
        let slots: Vec<u32> = self.trunks.iter().filter(|(_, it)| select(self, it)).map(|(slot, _)| slot).collect();
        slots.into_iter().for_each(|slot| self.detach_trunk(slot, notice));
    }

    pub(super) fn detach_workers(&mut self, notice: Notice, select: impl Fn(&Trunk, Worker) -> bool) {
        let of = |(slot, trunk): (u32, &Trunk)| {
            let chosen: Vec<bool> = trunk.workers.iter().map(|&worker| select(trunk, worker)).collect();
            let is_chosen = |port: &Port| chosen[usize::from(port.group) - 1];
            chosen.contains(&true).then(|| (slot, trunk.attached_ports(is_chosen)))
        };
        self.detach(self.trunks.iter().filter_map(of).collect(), notice);
    }

    /// Detaches the channels to a worker: all, or those of clients.
    pub fn detach_worker(&mut self, device: DeviceIndex, worker: WorkerIndex, is_for_clients: bool) {
        self.detach_workers(Notice::Busy, |trunk, of| {
            of == (device, worker) && (!is_for_clients || trunk.of.is_client())
        });
    }

    /// Detaches the channels to the shards that `select` picks.
    pub fn detach_shards(&mut self, select: impl Fn(&Resident) -> bool) {
        let is_chosen = |port: &Port| self.residence.at(port.resident).is_some_and(|resident| select(&resident));
        let ports = self.trunks.iter().map(|(slot, trunk)| (slot, trunk.attached_ports(is_chosen))).collect();
        self.detach(ports, Notice::Retry);
    }

    /// Ends the trunks of sources whose links have ended.
    pub fn detach_sources(&mut self, select: impl Fn(Source) -> bool) {
        self.detach_trunks(Notice::None, |_, trunk| select(trunk.of));
    }

    /// Detaches the channels of these runs, which have left their trunks.
    #[cold]
    pub fn detach_left(&mut self, source: u32, runs: Runs<'_>) {
        let found: BTreeSet<_> = runs.filter_map(|run| self.trunks.attached(source, run.header.shard)).collect();
        let mut ports = Ports::new();
        found.into_iter().for_each(|(slot, port)| ports.entry(slot).or_default().push(port));
        self.detach(ports, Notice::None);
    }

    /// Detaches what no longer takes messages. No row may be accepted between such a change and this call.
    #[inline]
    pub fn detach_stopped(&mut self) {
        if self.residence.take_stopped() {
            self.detach_shards(|resident| resident.state != State::Live);
        }
        if std::mem::take(&mut self.trunks.is_stale) {
            self.detach_trunks(Notice::Retry, |handler, it| {
                !handler.durable.takes_trunk(it.set, it.of.is_client(), u64::MAX)
            });
        }
    }

    /// Detaches idle trunks, and workers that keep a trunk's acknowledgement back.
    pub fn look_at_lag(&mut self) {
        let now = self.now;
        if self.trunks.look_ns.take_if(|look_ns| *look_ns <= now.mono_ns).is_none() {
            return;
        }
        self.look_at_crowds();
        // A session expires only when its trunks have ended.
        let idle_ns = TRUNK_IDLE_MS.min(self.config.session_idle_ms / 2) * NS_PER_MS;
        let is_idle = |trunk: &Trunk| trunk.blocks.is_empty() && now.mono_ns >= trunk.moved_ns + idle_ns;
        self.detach_trunks(Notice::Retry, |_, trunk| is_idle(trunk));
        let late = |(slot, trunk): (u32, &Trunk)| {
            let oldest = What::Rows { trunk: slot, block: trunk.first_block };
            let has_it = |&(device, worker): &Worker| self.residence.queue(device, worker).has(oldest);
            let is_late: Vec<bool> = trunk.workers.iter().map(has_it).collect();
            (slot, trunk.attached_ports(|port| is_late[usize::from(port.group) - 1]))
        };
        self.detach(self.trunks.iter().filter(|(_, trunk)| trunk.lags(now)).map(late).collect(), Notice::Busy);
        let pauses =
            self.trunks.iter().map(|(_, trunk)| LOOK_NS.max(if trunk.blocks.is_empty() { idle_ns / 8 } else { 0 }));
        let pauses = pauses.chain((!self.trunks.crowds.is_empty()).then_some(LOOK_NS));
        self.trunks.look_ns = pauses.min().map(|pause_ns| now.mono_ns + pause_ns);
    }
}
