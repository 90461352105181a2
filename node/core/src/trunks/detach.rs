//! Detaching channels from their trunks, so that one shard or worker holds up no other (C3, C8, C9).
//!
//! The channel's filter gets the count of its rows, and those that wait for a worker become runs of their own. After that the node is as
//! it would be had they never been in a trunk.
//!
//! | Cause | Detached |
//! |---|---|
//! | A shard pauses or leaves, or its member is lost | Its channels |
//! | A cut, a recovery, backpressure, a late frame or a timestamp that is ahead | The whole trunk |
//! | A worker is full or congested for long, refuses a client, is to skip its ingress, or keeps the acknowledgement back | The channels to that worker |
//! | A run of the channel itself comes | That channel |
//! | The link ends, or the trunk is idle | The whole trunk |

use std::collections::{BTreeMap, BTreeSet};

use ringfleet_abi::{DeviceIndex, WorkerIndex};
use ringfleet_proto::now::{NS_PER_MS, Now};
use ringfleet_proto::peer::Source;
use ringfleet_proto::wire::Runs;

use super::{CHECK_INTERVAL_NS, Channel, Trunk, TrunkHandler, Worker};
use crate::inbound::Notice;
use crate::limits::{TRUNK_IDLE_MS, TRUNK_LAG_MS, TRUNK_LAG_MS_MAX, TRUNK_LAG_ROWS};
use crate::residence::{Resident, State};
use crate::worker_queue::{RunKind, RunOwner};

/// The indices of the channels to detach, by trunk.
type ChannelsByTrunk = BTreeMap<u32, Vec<usize>>;

impl Trunk {
    fn attached_channels(&self, select: impl Fn(&Channel) -> bool) -> Vec<usize> {
        (0..self.channels.len()).filter(|&at| self.channels[at].group > 0 && select(&self.channels[at])).collect()
    }

    /// Whether finished rows have waited too long for their acknowledgement.
    ///
    /// They must have waited at least as long as they did for their own worker, so that workers with equally long
    /// queues do not count as holding each other up.
    fn lags(&self, now: Now) -> bool {
        let since = |ns: u64| now.mono_ns.saturating_sub(ns);
        let held = (self.received - self.handled).saturating_sub(self.waiting);
        let is_stuck = held >= TRUNK_LAG_ROWS && since(self.progress_ns) >= self.patience() * TRUNK_LAG_MS * NS_PER_MS;
        let least_ns = if is_stuck { 0 } else { TRUNK_LAG_MS_MAX * NS_PER_MS };
        self.blocks.iter().take_while(|block| since(block.received_ns) >= least_ns).any(|block| {
            block.finished_ns.is_some_and(|at| since(at) >= least_ns.max(at.saturating_sub(block.received_ns)))
        })
    }
}

impl TrunkHandler<'_> {
    fn detach(&mut self, channels: ChannelsByTrunk, notice: Notice) {
        channels.into_iter().for_each(|(slot, channels)| self.detach_channels(slot, &channels, notice));
    }

    fn detach_channels(&mut self, slot: u32, leaving: &[usize], notice: Notice) {
        if leaving.is_empty() {
            return;
        }
        let trunk = self.trunks.at_mut(slot);
        // Each channel that leaves gets the sequence number behind its last row, and the count of its rows that wait.
        let mut ends: Vec<Option<(u64, u64)>> = vec![None; trunk.channels.len()];
        for &at in leaving {
            let Channel { filter, shard, .. } = trunk.channels[at];
            ends[at] = Some((self.inbound.next_seq(filter) + trunk.division.entered().take(shard), 0));
        }
        let groups: BTreeSet<u16> = leaving.iter().map(|&at| trunk.channels[at].group).collect();
        for group in groups {
            let ((device, worker), sharding) = (trunk.workers[usize::from(group) - 1], trunk.division.sharding());
            self.residence.queue_mut(device, worker).claim_rows((slot, trunk.waiting), sharding, |block, shard| {
                let at = trunk.channel_of(shard);
                let (end, waiting) = ends[at].as_mut()?;
                *waiting += 1;
                trunk.complete_rows(block, 1);
                let (Channel { filter, resident, .. }, client) = (trunk.channels[at], trunk.sender.is_client());
                Some(RunOwner { resident, source: trunk.source, client, filter, first_seq: *end - *waiting })
            });
        }
        for (channel, end) in trunk.channels.iter_mut().zip(ends) {
            let Some((end, waiting)) = end else { continue };
            let rows = end - self.inbound.next_seq(channel.filter);
            self.inbound.detach(channel.filter, rows, waiting, notice);
            trunk.division.assign(channel.shard, 0);
            self.residence.add_outstanding(channel.resident, waiting);
            self.residence.sub_outstanding(channel.resident, 1, self.effects);
            (channel.group, trunk.attached) = (0, trunk.attached - 1);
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
        self.detach_channels(slot, &self.trunks.at(slot).attached_channels(|_| true), notice);
    }

    fn detach_trunks(&mut self, notice: Notice, select: impl Fn(&Self, &Trunk) -> bool) {
        let slots: Vec<u32> = self.trunks.iter().filter(|(_, it)| select(self, it)).map(|(slot, _)| slot).collect();
        slots.into_iter().for_each(|slot| self.detach_trunk(slot, notice));
    }

    pub(super) fn detach_workers(&mut self, notice: Notice, select: impl Fn(&Trunk, Worker) -> bool) {
        let of = |(slot, trunk): (u32, &Trunk)| {
            let chosen: Vec<bool> = trunk.workers.iter().map(|&worker| select(trunk, worker)).collect();
            let is_chosen = |channel: &Channel| chosen[usize::from(channel.group) - 1];
            chosen.contains(&true).then(|| (slot, trunk.attached_channels(is_chosen)))
        };
        self.detach(self.trunks.iter().filter_map(of).collect(), notice);
    }

    /// Detaches the channels to a worker: all, or those of clients.
    pub fn detach_worker(&mut self, device: DeviceIndex, worker: WorkerIndex, is_for_clients: bool) {
        self.detach_workers(Notice::Busy, |trunk, of| {
            of == (device, worker) && (!is_for_clients || trunk.sender.is_client())
        });
    }

    /// Detaches the channels to the shards that `select` picks.
    pub fn detach_shards(&mut self, select: impl Fn(&Resident) -> bool) {
        let is_chosen =
            |channel: &Channel| self.residence.at(channel.resident).is_some_and(|resident| select(&resident));
        let channels = self.trunks.iter().map(|(slot, trunk)| (slot, trunk.attached_channels(is_chosen))).collect();
        self.detach(channels, Notice::Retry);
    }

    /// Ends the trunks of sources whose links have ended.
    pub fn detach_sources(&mut self, select: impl Fn(Source) -> bool) {
        self.detach_trunks(Notice::None, |_, trunk| select(trunk.sender));
    }

    /// Detaches the channels of these runs, which have left their trunks.
    #[cold]
    pub fn detach_left(&mut self, source: u32, runs: Runs<'_>) {
        let found: BTreeSet<_> = runs.filter_map(|run| self.trunks.attached(source, run.header.shard)).collect();
        let mut channels = ChannelsByTrunk::new();
        found.into_iter().for_each(|(slot, channel)| channels.entry(slot).or_default().push(channel));
        self.detach(channels, Notice::None);
    }

    /// Detaches the shards and sets that no longer take messages. No row may be accepted between such a change and this call.
    #[inline]
    pub fn detach_stopped(&mut self) {
        if self.residence.take_stopped() {
            self.detach_shards(|resident| resident.state != State::Live);
        }
        if std::mem::take(&mut self.trunks.is_stale) {
            self.detach_trunks(Notice::Retry, |handler, it| {
                !handler.durable.takes_trunk(it.set, it.sender.is_client(), u64::MAX)
            });
        }
    }

    /// Detaches idle trunks, and workers that keep a trunk's acknowledgement back.
    pub fn check_lag(&mut self) {
        let now = self.now;
        if self.trunks.check_ns.take_if(|check_ns| *check_ns <= now.mono_ns).is_none() {
            return;
        }
        self.check_congestion();
        // A session expires only when its trunks have ended.
        let idle_ns = TRUNK_IDLE_MS.min(self.config.session_idle_ms / 2) * NS_PER_MS;
        let is_idle = |trunk: &Trunk| trunk.blocks.is_empty() && now.mono_ns >= trunk.progress_ns + idle_ns;
        self.detach_trunks(Notice::Retry, |_, trunk| is_idle(trunk));
        let late = |(slot, trunk): (u32, &Trunk)| {
            let oldest = RunKind::Rows { trunk: slot, block: trunk.first_block };
            let has_it = |&(device, worker): &Worker| self.residence.queue(device, worker).has(oldest);
            let is_late: Vec<bool> = trunk.workers.iter().map(has_it).collect();
            (slot, trunk.attached_channels(|channel| is_late[usize::from(channel.group) - 1]))
        };
        self.detach(self.trunks.iter().filter(|(_, trunk)| trunk.lags(now)).map(late).collect(), Notice::Busy);
        let intervals = self
            .trunks
            .iter()
            .map(|(_, trunk)| CHECK_INTERVAL_NS.max(if trunk.blocks.is_empty() { idle_ns / 8 } else { 0 }));
        let intervals = intervals.chain((!self.trunks.congested.is_empty()).then_some(CHECK_INTERVAL_NS));
        self.trunks.check_ns = intervals.min().map(|interval_ns| now.mono_ns + interval_ns);
    }
}

#[cfg(test)]
mod tests {
    use ringfleet_abi::{KeySpace, SessionId, SetId};
    use ringfleet_runs::Sharding;

    use super::*;
    use crate::trunks::{Block, Trunks};

    #[test]
    fn a_trunk_of_many_channels_waits_longer_for_a_slow_worker() {
        let mut trunks = Trunks::default();
        let slot = trunks.open(0, Source::Client(SessionId(1)), SetId(1), Sharding::new(KeySpace::Hashed, 4096), 0);
        let trunk = trunks.at_mut(slot);
        (trunk.received, trunk.waiting) = (TRUNK_LAG_ROWS + 1, 1);
        trunk.blocks.push_back(Block { end: trunk.received, waiting: 1, received_ns: 0, finished_ns: Some(0) });
        for (channels, ms) in [(1, 20), (1024, 20), (1025, 40), (4096, 80)] {
            trunk.attached = channels;
            let lags = [ms - 1, ms].map(|ms| trunk.lags(Now::new(ms * NS_PER_MS, 0)));
            assert_eq!(lags, [false, true], "{channels} channels");
        }
    }
}
