//! The receiving end of trunks: runs that mix the shards of a set, and are acknowledged as a whole (C2, C3, C9, C11).
//!
//! A channel is *attached* by a run that joins, and that has passed every check of `deliver`. From then on a row costs a look into a flat
//! table, which counts it and names its worker. A row of any other channel is dropped: its attempt has been refused, and that refusal
//! reaches the sender before the trunk's acknowledgement does.
//!
//! An attached channel counts as outstanding work of its shard. So nothing captures or releases the shard before `detach` has
//! brought its filter up to date. `specs/Trunk.tla` is the model, and `outbound::trunk` the other end.

mod crowding;
mod detach;

use std::collections::VecDeque;

use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_abi::{DeviceIndex, SetId, ShardId, WorkerIndex};
use ringfleet_proto::map::IdMap;
use ringfleet_proto::now::{NS_PER_MS, Now};
use ringfleet_proto::peer::Source;
use ringfleet_proto::wire::{DeliverHeader, Run, RunHeader};
use ringfleet_runs::{Groups, Sharding};

use self::crowding::Crowds;
use crate::config::NodeConfig;
use crate::durability::Durable;
use crate::effects::Effects;
use crate::flow::Flow;
use crate::inbound::{FilterId, Inbound, Notice};
use crate::ledger::Ledger;
use crate::limits::TRUNK_LAG_MS;
use crate::residence::Residence;
use crate::telemetry::TrafficMeter;
use crate::worker_queue::{Owner, What};

/// Between two looks at trunks that have unfinished rows.
const LOOK_NS: u64 = TRUNK_LAG_MS / 2 * NS_PER_MS;

type Worker = (DeviceIndex, WorkerIndex);

/// The number of a run's last row in its trunk.
pub(crate) fn last_row(run: &RunHeader) -> u64 {
    run.first_seq - 1 + u64::from(run.count)
}

/// One channel of a trunk.
#[derive(Clone, Copy, Debug)]
struct Port {
    /// Since it was attached.
    rows: u64,
    filter: FilterId,
    resident: u32,
    /// Its worker's index in [`Trunk::workers`] plus one, or 0 if it is not attached.
    group: u16,
}

const DETACHED: Port = Port { rows: 0, filter: FilterId::NONE, resident: 0, group: 0 };

/// A run that has come.
#[derive(Clone, Copy, Debug)]
struct Block {
    /// The number of its last row.
    end: u64,
    /// Its rows that workers have yet to finish.
    waiting: u32,
    came_ns: u64,
    /// When the first of its rows were finished.
    finished_ns: Option<u64>,
}

/// It exists while a channel is attached.
#[derive(Debug)]
struct Trunk {
    source: u32,
    of: Source,
    set: SetId,
    sharding: Sharding,
    /// By shard: the index of its port. Port 0 is never attached.
    port_of: Vec<u16>,
    ports: Vec<Port>,
    attached: usize,
    workers: Vec<Worker>,
    /// From the oldest unfinished one on, which has the number `first_block`.
    blocks: VecDeque<Block>,
    first_block: u32,
    /// Their rows that are not finished.
    waiting: u64,
    /// The numbers of the last row that has come, and of the last up to which all are finished.
    came: u64,
    handled: u64,
    /// When the oldest block became that, or the last one ended.
    moved_ns: u64,
}

impl Trunk {
    #[inline]
    fn port_of(&self, shard: u16) -> usize {
        self.port_of.get(usize::from(shard)).map_or(0, |&port| port.into())
    }

    /// Counts a row for each of these shards, and replaces them by the groups of their ports. Returns the group if all have the same.
    fn count(&mut self, shards: &mut [u16]) -> Option<u16> {
        let (first, mut differs) = (self.ports[self.port_of(*shards.first()?)].group, 0);
        let (port_of, ports) = (&self.port_of[..], &mut self.ports[..]);
        for shard in shards {
            let port = &mut ports[port_of.get(usize::from(*shard)).map_or(0, |&port| port.into())];
            port.rows += 1;
            *shard = port.group;
            differs |= port.group ^ first;
        }
        (differs == 0).then_some(first)
    }

    /// Rows of a block are finished, or have left the trunk.
    fn book_out(&mut self, block: u32, rows: u32) -> &mut Block {
        let block = &mut self.blocks[block.wrapping_sub(self.first_block) as usize];
        block.waiting -= rows;
        self.waiting -= u64::from(rows);
        block
    }

    /// Ends the oldest blocks if they are finished. Returns whether there were any.
    fn advance(&mut self, now_ns: u64) -> bool {
        let before = self.first_block;
        while let Some(block) = self.blocks.pop_front_if(|block| block.waiting == 0) {
            (self.handled, self.first_block, self.moved_ns) = (block.end, self.first_block.wrapping_add(1), now_ns);
        }
        self.first_block != before
    }

    fn acknowledge(&self, inbound: &mut Inbound, is_urgent: bool) {
        let handled = if is_on(Mutant::TrunkAckedEarly) { self.came } else { self.handled };
        inbound.acknowledge_trunk(self.source, self.set, self.came, handled, is_urgent);
    }
}

/// What has passed through a node's trunks.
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
    /// By the slot of the source, and the set.
    slots: IdMap<(u32, SetId), u32>,
    /// Whether a recovery group may have stopped taking messages.
    is_stale: bool,
    look_ns: Option<u64>,
    crowds: Crowds,
    /// The shards or groups of the run at hand, and its rows by group.
    shards: Vec<u16>,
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

    /// The trunk and the port of a channel that is attached.
    #[inline]
    pub fn attached(&self, source: u32, shard: ShardId) -> Option<(u32, usize)> {
        let slot = self.find(source, shard.set)?;
        let port = self.at(slot).port_of(shard.index.0);
        (self.at(slot).ports[port].group > 0).then_some((slot, port))
    }

    /// The slot of the trunk that a run belongs to, if that trunk exists and has not had the run.
    #[inline]
    pub fn expecting(&self, source: u32, run: &RunHeader) -> Option<u32> {
        self.find(source, run.shard.set).filter(|&slot| self.at(slot).came < last_row(run))
    }

    fn open(&mut self, source: u32, of: Source, set: SetId, sharding: Sharding, now_ns: u64) -> u32 {
        let (workers, blocks) = Default::default();
        let (port_of, ports) = (vec![0; sharding.shards().into()], vec![DETACHED]);
        let trunk = Trunk {
            source,
            of,
            set,
            sharding,
            port_of,
            ports,
            attached: 0,
            workers,
            blocks,
            first_block: 0,
            waiting: 0,
            came: 0,
            handled: 0,
            moved_ns: now_ns,
        };
        let slot = self.free.pop().unwrap_or_else(|| {
            self.all.push(None);
            self.all.len() as u32 - 1
        });
        self.all[slot as usize] = Some(trunk);
        self.slots.insert((source, set), slot);
        self.look_at(now_ns + LOOK_NS);
        slot
    }

    fn look_at(&mut self, due_ns: u64) {
        self.look_ns = Some(self.look_ns.map_or(due_ns, |look_ns| look_ns.min(due_ns)));
    }

    /// The counts since the last call.
    pub fn take_stats(&mut self) -> TrunkStats {
        let next = TrunkStats { channels: self.stats.channels, ..TrunkStats::default() };
        std::mem::replace(&mut self.stats, next)
    }

    pub fn mark_stale(&mut self) {
        self.is_stale = true;
    }

    pub fn due_ns(&self) -> Option<u64> {
        self.look_ns
    }

    /// A worker has finished so many rows of a block.
    #[inline]
    pub fn finished(&mut self, slot: u32, block: u32, rows: u32, now: Now, inbound: &mut Inbound) {
        let trunk = self.at_mut(slot);
        trunk.book_out(block, rows).finished_ns.get_or_insert(now.mono_ns);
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

/// What accepting rows needs besides: the bound of a worker's queue, and the counters.
pub(crate) struct RowAccounts<'a> {
    pub flow: &'a Flow,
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
        let port = &mut trunk.port_of[usize::from(shard.index.0)];
        if *port == 0 {
            *port = trunk.ports.len() as u16;
            trunk.ports.push(DETACHED);
        }
        trunk.ports[usize::from(*port)] = Port { rows: 0, filter, resident: slot, group: group as u16 + 1 };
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

    /// Divides the `rows` of a run among the workers of the trunk in `slot`, and detaches the workers that are full afterwards.
    pub fn enqueue_run(&mut self, slot: u32, run: &Run<'_>, rows: ringfleet_runs::Run, accounts: &mut RowAccounts<'_>) {
        let (now, set, end) = (self.now, run.header.shard.set, last_row(&run.header));
        let (mut shards, mut groups) =
            (std::mem::take(&mut self.trunks.shards), std::mem::take(&mut self.trunks.groups));
        let trunk = self.trunks.at_mut(slot);
        if trunk.blocks.is_empty() {
            (trunk.handled, trunk.moved_ns) = (run.header.first_seq - 1, now.mono_ns);
        }
        trunk.came = end;
        trunk.blocks.push_back(Block { end, waiting: 0, came_ns: now.mono_ns, finished_ns: None });
        shards.clear();
        rows.shards(trunk.sharding, &mut shards);
        let (has_asks, mut full) = (trunk.of.is_client() && run.may_ask(), Vec::new());
        if let Some(group) = trunk.count(&mut shards) {
            full.extend(self.queue_rows(slot, group.into(), rows, has_asks, accounts));
        } else {
            groups.divide(shards.iter().map(|&group| group.into()));
            for (group, own) in groups.iter().filter(|(group, _)| *group > 0) {
                full.extend(self.queue_rows(slot, group, rows.select(own), has_asks, accounts));
            }
        }
        (self.trunks.shards, self.trunks.groups) = (shards, groups);
        self.trunks.look_at(now.mono_ns + LOOK_NS);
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
        let (now, of) = (self.now, trunk.of);
        let ((device, worker), set, is_client) =
            (trunk.workers[group.checked_sub(1)?], trunk.set, trunk.of.is_client());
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
        queue.book(What::Rows { trunk: slot, block }, Owner::NONE, count);
        queue.timer.arrived(now.mono_ns, queue.accepted_total());
        let most = queue.pending_max(now.mono_ns, self.config.pending_worker_max);
        let is_full = queue.pending() >= accounts.flow.pending_max(set, most);
        self.note_crowding(of, (device, worker));
        is_full.then_some((device, worker))
    }
}
