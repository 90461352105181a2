//! The receiving end of trunks: runs that mix the shards of a set, and are acknowledged as a whole (C2, C3, C9, C11).
//!
//! A channel is *attached* by a run that joins, and that has passed every check of `admission`. From then on the trunk's
//! [`Division`] names its worker and counts its rows. A row of any other channel is dropped: its attempt has been refused, and that refusal
//! reaches the sender before the trunk's acknowledgement does.
//!
//! An attached channel counts as outstanding work of its shard. So nothing captures or releases the shard before `detach` has
//! brought its filter up to date. `specs/Trunk.tla` is the model, and `outbound::trunk` the other end.

mod congestion;
mod detach;

use std::collections::VecDeque;

use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_abi::{DeviceIndex, SetId, ShardId, WorkerIndex};
use ringfleet_proto::map::IdMap;
use ringfleet_proto::now::{NS_PER_MS, Now};
use ringfleet_proto::peer::Source;
use ringfleet_proto::wire::{DeliverHeader, Run, RunHeader};
use ringfleet_runs::{Divided, Division, Groups, Sharding, Share};

use self::congestion::CongestionBySource;
use crate::config::NodeConfig;
use crate::durability::Durable;
use crate::effects::Effects;
use crate::flow::FlowControl;
use crate::inbound::{FilterId, Inbound, Notice};
use crate::ledger::Ledger;
use crate::limits::{TRUNK_LAG_MS, TRUNK_PATIENCE_CHANNELS};
use crate::residence::Residence;
use crate::telemetry::TrafficMeter;
use crate::validation::guard_trunk_rows;
use crate::worker_queue::{RunKind, RunOwner};

/// The interval between two checks of the trunks that have unfinished rows.
const CHECK_INTERVAL_NS: u64 = TRUNK_LAG_MS / 2 * NS_PER_MS;

type Worker = (DeviceIndex, WorkerIndex);

/// The number of a run's last row in its trunk.
pub(crate) fn last_row(run: &RunHeader) -> u64 {
    run.first_seq - 1 + u64::from(run.count)
}

/// One channel of a trunk.
#[derive(Clone, Copy, Debug)]
struct Channel {
    shard: u16,
    filter: FilterId,
    resident: u32,
    /// The index of the channel's worker in [`Trunk::workers`] plus one, or 0 if the channel is not attached.
    group: u16,
}

const DETACHED: Channel = Channel { shard: 0, filter: FilterId::NONE, resident: 0, group: 0 };

/// A run that has come in a trunk.
#[derive(Clone, Copy, Debug)]
struct Block {
    /// The number of the block's last row.
    end: u64,
    /// The block's rows that workers have yet to finish.
    waiting: u32,
    received_ns: u64,
    /// When the first of the block's rows were finished.
    finished_ns: Option<u64>,
}

/// The channels of one sender to one set. A trunk exists while one of them is attached.
#[derive(Debug)]
struct Trunk {
    source: u32,
    sender: Source,
    set: SetId,
    /// The group of each shard's channel, and the rows that have come since it was attached.
    division: Division,
    /// The index in `channels` of each shard's channel. Index 0 is never attached.
    channel_of: Vec<u16>,
    channels: Vec<Channel>,
    attached: usize,
    workers: Vec<Worker>,
    /// The blocks from the oldest unfinished one on, which has the number `first_block`.
    blocks: VecDeque<Block>,
    first_block: u32,
    /// The rows of these blocks that are not finished.
    waiting: u64,
    /// The numbers of the last row that has come, and of the last up to which all are finished.
    received: u64,
    handled: u64,
    /// When the oldest block became the oldest, or the last one ended.
    progress_ns: u64,
}

impl Trunk {
    #[inline]
    fn channel_of(&self, shard: u16) -> usize {
        self.channel_of.get(usize::from(shard)).map_or(0, |&channel| channel.into())
    }

    /// The factor by which it waits longer for a slow worker, because detaching its channels would stall the sender for longer.
    fn patience(&self) -> u64 {
        self.attached.div_ceil(TRUNK_PATIENCE_CHANNELS) as u64
    }

    /// Counts rows of a block out, because they are finished or have left the trunk.
    fn complete_rows(&mut self, block: u32, rows: u32) -> &mut Block {
        let block = &mut self.blocks[block.wrapping_sub(self.first_block) as usize];
        block.waiting -= rows;
        self.waiting -= u64::from(rows);
        block
    }

    /// Ends the oldest blocks if they are finished. Returns whether there were any.
    fn advance(&mut self, now_ns: u64) -> bool {
        let before = self.first_block;
        while let Some(block) = self.blocks.pop_front_if(|block| block.waiting == 0) {
            (self.handled, self.first_block, self.progress_ns) = (block.end, self.first_block.wrapping_add(1), now_ns);
        }
        self.first_block != before
    }

    fn acknowledge(&self, inbound: &mut Inbound, is_urgent: bool) {
        let handled = if is_on(Mutant::TrunkAckedEarly) { self.received } else { self.handled };
        inbound.acknowledge_trunk(self.source, self.set, self.received, handled, is_urgent);
    }
}

/// The counters of a node's trunks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TrunkStats {
    /// Messages that were accepted in trunks.
    pub messages: u64,
    /// Channels that were detached.
    pub detached: u64,
    /// Channels that are attached now.
    pub channels: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Trunks {
    all: Vec<Option<Trunk>>,
    free: Vec<u32>,
    /// The slot of each trunk, by the slot of its source and its set.
    slots: IdMap<(u32, SetId), u32>,
    /// Whether a recovery group may have stopped taking messages.
    is_stale: bool,
    check_ns: Option<u64>,
    congested: CongestionBySource,
    /// Scratch space for a run that no reader has divided.
    groups: Groups,
    stats: TrunkStats,
}

impl Trunks {
    #[inline]
    fn find(&self, source: u32, set: SetId) -> Option<u32> {
        if self.slots.is_empty() { None } else { self.slots.get(&(source, set)).copied() }
    }

    #[inline]
    fn at(&self, slot: u32) -> &Trunk {
        self.all[slot as usize].as_ref().expect("C3: a trunk ends only when its channels are detached")
    }

    #[inline]
    fn at_mut(&mut self, slot: u32) -> &mut Trunk {
        self.all[slot as usize].as_mut().expect("C3: a trunk ends only when its channels are detached")
    }

    fn iter(&self) -> impl Iterator<Item = (u32, &Trunk)> {
        (0..).zip(&self.all).filter_map(|(slot, trunk)| Some((slot, trunk.as_ref()?)))
    }

    /// The slot of an attached channel's trunk, and the channel's index in it.
    #[inline]
    pub fn attached(&self, source: u32, shard: ShardId) -> Option<(u32, usize)> {
        let slot = self.find(source, shard.set)?;
        let channel = self.at(slot).channel_of(shard.index.0);
        (self.at(slot).channels[channel].group > 0).then_some((slot, channel))
    }

    /// The slot of the trunk that a run belongs to, if that trunk exists and has not had the run.
    #[inline]
    pub fn expecting(&self, source: u32, run: &RunHeader) -> Option<u32> {
        self.find(source, run.shard.set).filter(|&slot| self.at(slot).received < last_row(run))
    }

    fn open(&mut self, source: u32, sender: Source, set: SetId, sharding: Sharding, now_ns: u64) -> u32 {
        let (workers, blocks) = Default::default();
        let (channel_of, channels) = (vec![0; sharding.shards().into()], vec![DETACHED]);
        let trunk = Trunk {
            source,
            sender,
            set,
            division: Division::new(sharding),
            channel_of,
            channels,
            attached: 0,
            workers,
            blocks,
            first_block: 0,
            waiting: 0,
            received: 0,
            handled: 0,
            progress_ns: now_ns,
        };
        let slot = self.free.pop().unwrap_or_else(|| {
            self.all.push(None);
            self.all.len() as u32 - 1
        });
        self.all[slot as usize] = Some(trunk);
        self.slots.insert((source, set), slot);
        self.schedule_check(now_ns + CHECK_INTERVAL_NS);
        slot
    }

    fn schedule_check(&mut self, due_ns: u64) {
        self.check_ns = Some(self.check_ns.map_or(due_ns, |check_ns| check_ns.min(due_ns)));
    }

    /// The counts since the last call.
    pub fn take_stats(&mut self) -> TrunkStats {
        let next = TrunkStats { channels: self.stats.channels, ..TrunkStats::default() };
        std::mem::replace(&mut self.stats, next)
    }

    /// Whether a run for several workers has come undivided since the last call.
    #[cfg(test)]
    pub fn has_divided(&mut self) -> bool {
        std::mem::take(&mut self.groups).iter().next().is_some()
    }

    pub fn mark_stale(&mut self) {
        self.is_stale = true;
    }

    pub fn due_ns(&self) -> Option<u64> {
        self.check_ns
    }

    /// A worker has finished so many rows of a block.
    #[inline]
    pub fn finished(&mut self, slot: u32, block: u32, rows: u32, now: Now, inbound: &mut Inbound) {
        let trunk = self.at_mut(slot);
        trunk.complete_rows(block, rows).finished_ns.get_or_insert(now.mono_ns);
        if trunk.advance(now.mono_ns) {
            trunk.acknowledge(inbound, true);
        }
    }
}

/// The trunks, with the parts of the node that attaching and detaching channels changes.
pub(crate) struct TrunkHandler<'a> {
    pub now: Now,
    pub config: &'a NodeConfig,
    /// A cut, a recovery or a journal keeps a set out of trunks.
    pub durable: &'a Durable,
    pub trunks: &'a mut Trunks,
    pub residence: &'a mut Residence,
    pub inbound: &'a mut Inbound,
    pub effects: &'a mut Effects,
}

/// The further parts that accepting rows needs: the bound of a worker's queue, and the counters.
pub(crate) struct RowAccounts<'a> {
    pub flow: &'a FlowControl,
    pub traffic: &'a mut TrafficMeter,
    pub ledger: &'a mut Ledger,
}

impl TrunkHandler<'_> {
    /// Attaches the channel of a run that joins and has not been refused. If it cannot be, its attempt is refused now.
    pub fn attach(&mut self, source: u32, frame: &DeliverHeader, run: &Run<'_>) {
        let (shard, is_client) = (run.header.shard, frame.source.is_client());
        let found = self.residence.resident(shard).zip(self.residence.set(shard.set)).filter(|((_, resident), _)| {
            self.durable.takes_trunk(shard.set, is_client, frame.placement_index)
                && !self.residence.queue(resident.device, resident.worker).is_skipping()
        });
        let attached = found.and_then(|found| Some((found, self.inbound.attach(source, &run.header)?)));
        let Some((((slot, resident), set), filter)) = attached else {
            return self.inbound.refuse_busy(source, &run.header);
        };
        self.residence.add_outstanding(slot, 1);
        let at = self.trunks.find(source, shard.set).unwrap_or_else(|| {
            self.trunks.open(source, frame.source, shard.set, Sharding::new(set.keys, set.shards), self.now.mono_ns)
        });
        let (trunk, worker) = (self.trunks.at_mut(at), (resident.device, resident.worker));
        let group = trunk.workers.iter().position(|known| *known == worker).unwrap_or_else(|| {
            trunk.workers.push(worker);
            trunk.workers.len() - 1
        });
        let channel = &mut trunk.channel_of[usize::from(shard.index.0)];
        if *channel == 0 {
            *channel = trunk.channels.len() as u16;
            trunk.channels.push(DETACHED);
        }
        trunk.channels[usize::from(*channel)] =
            Channel { shard: shard.index.0, filter, resident: slot, group: group as u16 + 1 };
        trunk.division.assign(shard.index.0, group as u32 + 1);
        trunk.attached += 1;
        self.trunks.stats.channels += 1;
    }

    /// Drops a run of a trunk. All channels of that trunk are detached, so their senders send the rows again.
    pub fn refuse_run(&mut self, source: u32, run: &RunHeader) {
        let (set, end) = (run.shard.set, last_row(run));
        if let Some(slot) = self.trunks.find(source, set) {
            self.detach_trunk(slot, Notice::Busy);
        }
        self.inbound.acknowledge_trunk(source, set, end, end, true);
    }

    /// Gives the workers of the trunk in `slot` their shares of the `rows` of a run, and detaches the workers that are full afterwards.
    pub fn enqueue_run(
        &mut self,
        slot: u32,
        run: &Run<'_>,
        rows: ringfleet_runs::Run,
        ahead: Option<Divided>,
        accounts: &mut RowAccounts<'_>,
    ) {
        let (now, set, end) = (self.now, run.header.shard.set, last_row(&run.header));
        let mut groups = std::mem::take(&mut self.trunks.groups);
        let trunk = self.trunks.at_mut(slot);
        if trunk.blocks.is_empty() {
            (trunk.handled, trunk.progress_ns) = (run.header.first_seq - 1, now.mono_ns);
        }
        trunk.received = end;
        trunk.blocks.push_back(Block { end, waiting: 0, received_ns: now.mono_ns, finished_ns: None });
        let (sender, shares) = (trunk.sender, trunk.division.shares(rows, ahead, &mut groups));
        self.trunks.groups = groups;
        let (has_asks, mut full) = (sender.is_client() && run.may_ask(), Vec::new());
        for Share { group, rows, shards } in shares.into_iter().filter(|share| share.group > 0) {
            self.trunks.at(slot).division.entered().add(shards);
            let rows = guard_trunk_rows(rows, set, sender, run.may_ask());
            full.extend(self.queue_rows(slot, group as usize, rows, has_asks, accounts));
        }
        self.trunks.schedule_check(now.mono_ns + CHECK_INTERVAL_NS);
        self.inbound.accept_rows(run.header.count);
        let trunk = self.trunks.at_mut(slot);
        let has_moved = trunk.advance(now.mono_ns);
        trunk.acknowledge(self.inbound, has_moved);
        if !full.is_empty() {
            self.detach_workers(Notice::Busy, |trunk, worker| trunk.set == set && full.contains(&worker));
        }
    }

    /// Queues rows of a trunk's last block for the worker of their group. Returns that worker if it is full now (C9).
    #[inline]
    fn queue_rows(
        &mut self,
        slot: u32,
        group: usize,
        rows: ringfleet_runs::Run,
        has_asks: bool,
        accounts: &mut RowAccounts<'_>,
    ) -> Option<Worker> {
        let (trunk, count) = (self.trunks.at_mut(slot), rows.len() as u32);
        let (now, sender) = (self.now, trunk.sender);
        let ((device, worker), set, is_client) =
            (trunk.workers[group.checked_sub(1)?], trunk.set, trunk.sender.is_client());
        let block = trunk.first_block.wrapping_add(trunk.blocks.len() as u32 - 1);
        trunk.blocks.back_mut()?.waiting += count;
        trunk.waiting += u64::from(count);
        self.trunks.stats.messages += u64::from(count);
        if has_asks {
            accounts.traffic.asked_run(now.mono_ns, set.0, &rows);
        }
        accounts.traffic.accepted(set.0, is_client, count);
        accounts.ledger.accept(is_client, count.into());
        let queue = self.residence.queue_mut(device, worker);
        queue.push_run(rows.for_worker(worker));
        queue.record_run(RunKind::Rows { trunk: slot, block }, RunOwner::NONE, count);
        queue.timer.arrived(now.mono_ns, queue.accepted_total());
        let most = queue.pending_max(now.mono_ns, self.config.pending_worker_max);
        let is_full = queue.pending() >= accounts.flow.pending_max(set, most);
        self.note_congestion(sender, (device, worker));
        is_full.then_some((device, worker))
    }
}
