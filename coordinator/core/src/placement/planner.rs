//! Which worker a shard goes to, and which shards move when a set is scaled.
//!
//! Pure arithmetic over counts: no state is read or written here. Four rules:
//! 1. A pending shard goes to the eligible worker that has the fewest shards of its set, so a set that starts empty ends
//!    balanced within one shard per worker. A device weighs as much as it has workers.
//! 2. A set never opens more workers than its bound.
//! 3. Resident shards stay where they are; only `scale` asks for [`releases`], and gets as few as a balanced end allows. No shard gives up its
//!    state unless there is another worker for it, and a home for all shards of its set.
//! 4. A device gets no shard for which its memory has certainly no room ([`Slot::room`]), and a worker none beyond those that it can own
//!    ([`Slot::most`]); others get it, or it waits. So no shard leaves its worker for one without room, and a worker that is opened under a
//!    bound is one with room for its part, if there is one.
//!
//! Ties are broken by fewer workers of the set in the node, then in the island, fewer shards of other sets on the device for each of its
//! workers, then on the worker, then by id: a small set spreads over nodes first, and every replica decides the same. An island is what
//! NVLinks join: the devices of a node whose GPUs have some between them, or a device alone. Within one a small set stays together, on the
//! device that has fewest other shards: what its actors send to each other then stays in rings of one device instead of passing the agent.

use super::Residence;
use crate::work;
use ringfleet_abi::ShardId;
use ringfleet_control::DeviceReport;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// A worker that may own shards of the set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Slot {
    /// The worker.
    pub worker: Residence,
    /// Shards of other sets that it owns.
    pub others: u32,
    /// Shards of other sets on its device, for each worker of the device, times 65,536.
    pub crowd: u64,
    /// The first device of its island.
    pub island: u16,
    /// How many shards of the set its device has room for besides those that it has, at most; the same for all workers of the device.
    pub room: u32,
    /// How many shards of the set it can own, whatever room its device has.
    pub most: u32,
    /// Whether its node is quarantined: it may keep what it has, and gets no more.
    pub closed: bool,
}

/// The first device of the island of each device: those between whose GPUs there are NVLinks, over whatever others, are one island.
#[must_use]
pub fn islands(devices: &[DeviceReport]) -> Vec<u16> {
    let mut islands: Vec<u16> = (0..devices.len() as u16).collect();
    for (at, device) in devices.iter().enumerate() {
        for link in
            device.gpus.iter().flat_map(|gpu| &gpu.links).filter(|link| link.nvlinks.is_some_and(|links| links > 0))
        {
            let Some(&there) = islands.get(usize::from(link.device)) else { continue };
            let (one, other) = (islands[at].min(there), islands[at].max(there));
            islands.iter_mut().filter(|island| **island == other).for_each(|island| *island = one);
        }
    }
    islands
}

/// How good a worker is for a set that is not there yet ([`Spread::rank`]).
type Rank = (u32, u32, Reverse<u32>, u64);

/// A device of a node.
fn device(worker: &Residence) -> (u32, u16) {
    (worker.node, worker.device)
}

/// The workers of each device, which lie together.
fn by_device(slots: &[Slot]) -> impl Iterator<Item = &[Slot]> {
    slots.chunk_by(|one, other| device(&one.worker) == device(&other.worker))
}

/// Workers that a set occupies, per node and per island, to spread new ones; and per device, to keep them together in an island.
#[derive(Default)]
struct Spread {
    nodes: BTreeMap<u32, u32>,
    islands: BTreeMap<(u32, u16), u32>,
    devices: BTreeMap<(u32, u16), u32>,
    /// [`Slot::island`] and [`Slot::crowd`] of each device.
    of_devices: BTreeMap<(u32, u16), (u16, u64)>,
}

impl Spread {
    fn of<'a>(slots: &[Slot], workers: impl Iterator<Item = &'a Residence>) -> Self {
        let of_device = |slots: &[Slot]| (device(&slots[0].worker), (slots[0].island, slots[0].crowd));
        let mut spread = Self { of_devices: by_device(slots).map(of_device).collect(), ..Self::default() };
        workers.for_each(|worker| spread.open(worker));
        spread
    }

    /// The island of a worker, and the crowd on its device. A device that takes no shards is an island of its own.
    fn surroundings(&self, worker: &Residence) -> ((u32, u16), u64) {
        let (island, crowd) = self.of_devices.get(&device(worker)).copied().unwrap_or((worker.device, 0));
        ((worker.node, island), crowd)
    }

    fn open(&mut self, worker: &Residence) {
        *self.nodes.entry(worker.node).or_default() += 1;
        *self.islands.entry(self.surroundings(worker).0).or_default() += 1;
        *self.devices.entry(device(worker)).or_default() += 1;
    }

    /// Smaller is better: few workers of the set in the node and in the island, many in the device, few shards of other sets there.
    fn rank(&self, worker: &Residence) -> Rank {
        work::examine(1);
        let of = |counts: &BTreeMap<(u32, u16), u32>, place| counts.get(&place).copied().unwrap_or(0);
        let in_device = of(&self.devices, device(worker));
        let in_node = self.nodes.get(&worker.node).copied().unwrap_or(0);
        let (island, crowd) = self.surroundings(worker);
        (in_node, of(&self.islands, island), Reverse(in_device), crowd)
    }
}

/// A worker and what decides, among those of its device, which one is opened next: the least.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Choice {
    /// Shards of the set that it may keep.
    owned: Reverse<u32>,
    others: u32,
    worker: Residence,
    /// Shards of the set that it may have in the end.
    most: u32,
}

/// What a device has for a set: room for shards, and workers without any, of which the last is opened next.
struct Device {
    room: u32,
    rank: Rank,
    unopened: Vec<Choice>,
}

/// A device's next worker, behind what decides between devices: the least is opened.
type Candidate = ((Reverse<u32>, Reverse<u32>), Rank, Choice);

impl Device {
    fn candidate(&self, first: First, part: u32) -> Option<Candidate> {
        work::examine(1);
        let choice = *self.unopened.last().filter(|_| self.room > 0)?;
        let room = Reverse(self.room.min(choice.most).min(part));
        let order = if first == First::Room { (room, choice.owned) } else { (choice.owned, room) };
        Some((order, self.rank, choice))
    }
}

/// Which workers are opened first: those that own most shards of the set, or those that have room for their part.
#[derive(Clone, Copy, PartialEq, Eq)]
enum First {
    Owners,
    Room,
}

/// Devices whose workers are opened one after the other. Workers of one device differ only in what they own: it is enough to look at the best
/// of each, however many there are.
struct Devices {
    spread: Spread,
    /// By node and index.
    devices: BTreeMap<(u32, u16), Device>,
    /// The best candidate of each node. Opening a worker changes only that of its own node.
    best: BTreeSet<Candidate>,
    /// What `best` was computed for.
    best_for: Option<(First, u32)>,
}

impl Devices {
    fn of(slots: &[Slot], choices: &[Choice], resident: &BTreeMap<Residence, u32>) -> Self {
        let spread = Spread::of(slots, resident.keys());
        let mut devices = BTreeMap::new();
        let mut choices = choices.iter();
        for slots in by_device(slots) {
            let choices = choices.by_ref().take(slots.len());
            let is_unopened = |choice: &&Choice| choice.most > 0 && !resident.contains_key(&choice.worker);
            let mut unopened: Vec<Choice> = choices.filter(is_unopened).copied().collect();
            unopened.sort_unstable_by_key(|&choice| Reverse(choice));
            let (worker, room) = (&slots[0].worker, slots[0].room);
            let before = devices.insert(device(worker), Device { room, rank: spread.rank(worker), unopened });
            assert!(before.is_none(), "C10: workers of one device lie together");
        }
        Self { spread, devices, best: BTreeSet::new(), best_for: None }
    }

    /// Opens the best worker for a part of the set, and gives it the first shard. Who has room for less is opened only where nobody has more.
    fn open(&mut self, first: First, part: u32) -> Option<Choice> {
        if self.best_for.replace((first, part)) != Some((first, part)) {
            let all: Vec<_> = self.devices.values().filter_map(|device| device.candidate(first, part)).collect();
            let nodes = all.chunk_by(|(.., one), (.., other)| one.worker.node == other.worker.node);
            self.best = nodes.filter_map(|node| node.iter().min().copied()).collect();
        }
        let (.., choice) = self.best.pop_first()?;
        let worker = choice.worker;
        self.spread.open(&worker);
        self.take_room(&worker);
        self.devices.get_mut(&device(&worker))?.unopened.pop();
        let mut best = None;
        for device in self.devices.range_mut((worker.node, 0)..=(worker.node, u16::MAX)).map(|(_, device)| device) {
            if let Some(choice) = device.unopened.last() {
                device.rank = self.spread.rank(&choice.worker);
            }
            best = best.into_iter().chain(device.candidate(first, part)).min();
        }
        self.best.extend(best);
        Some(choice)
    }

    /// Takes room for one shard where the worker is, if there is some. A room without a bound stays one.
    fn take_room(&mut self, worker: &Residence) -> bool {
        let Some(device) = self.devices.get_mut(&device(worker)).filter(|device| device.room > 0) else { return false };
        device.room -= u32::from(device.room < u32::MAX);
        true
    }
}

/// Where `pending` shards go, one worker each, given the resident shards per worker, and how many more are `coming` that are still being
/// released. Shorter than `pending` only if no worker may take any more. Everybody waits for the record that asks for it (C10), so its time
/// grows with the number of devices, not with that of workers: of those without a shard of the set, `slots` needs only so many of each device
/// as could be opened, those with fewest shards.
#[must_use]
pub fn place(
    slots: &[Slot],
    resident: &BTreeMap<Residence, u32>,
    bound: u32,
    pending: usize,
    coming: usize,
) -> Vec<Residence> {
    fill(slots, resident, (First::Room, &BTreeMap::new()), bound, pending, coming)
}

/// As [`place`], for shards of which some already run on the workers in `movable`: as many as possible stay there.
pub(crate) fn arrange(
    slots: &[Slot],
    fixed: &BTreeMap<Residence, u32>,
    movable: &BTreeMap<Residence, u32>,
    bound: u32,
    shards: usize,
    coming: usize,
) -> Vec<Residence> {
    let staying = fill(slots, fixed, (First::Owners, movable), bound, shards, coming);
    if staying.len() == shards || movable.is_empty() {
        return staying;
    }
    std::cmp::max_by_key(fill(slots, fixed, (First::Room, movable), bound, shards, coming), staying, Vec::len)
}

/// Where shards go if some workers already own shards that they may keep: what they keep is placed there again. For [`place`] nobody does.
fn fill(
    slots: &[Slot],
    resident: &BTreeMap<Residence, u32>,
    (first, owned): (First, &BTreeMap<Residence, u32>),
    bound: u32,
    pending: usize,
    coming: usize,
) -> Vec<Residence> {
    work::examine(slots.len());
    let choice = |slot: &Slot| {
        let owned = owned.get(&slot.worker).copied().unwrap_or(0);
        let most = if slot.closed { owned } else { slot.most.max(owned) };
        Choice { owned: Reverse(owned), others: slot.others, worker: slot.worker, most }
    };
    let choices: Vec<Choice> = slots.iter().map(choice).collect();
    let mut devices = Devices::of(slots, &choices, resident);
    let has = |choice: &Choice| resident.get(&choice.worker).map(|&count| (count, *choice));
    let mut open: BTreeSet<(u32, Choice)> = choices.iter().filter_map(has).collect();
    let mut placed = Vec::with_capacity(pending);
    // Workers without a shard of the set come first, as long as one may be opened.
    let may_open = (bound as usize).saturating_sub(resident.len());
    while placed.len() < pending.min(may_open) {
        let part = (pending + coming - placed.len()).div_ceil(may_open - placed.len());
        let Some(choice) = devices.open(first, u32::try_from(part).unwrap_or(u32::MAX)) else { break };
        open.insert((1, choice));
        placed.push(choice.worker);
    }
    while placed.len() < pending {
        let Some((count, choice)) = open.pop_first() else { break };
        work::examine(1);
        if count < choice.most && devices.take_room(&choice.worker) {
            open.insert((count + 1, choice));
            placed.push(choice.worker);
        }
    }
    placed
}

/// Which resident shards must leave their workers so that all `total` shards can end balanced over at most `bound` workers. As few as
/// possible: the workers that keep shards are those that have most, or, where these have no room for all, those that have room. Without room
/// for all anywhere nobody leaves, but for shards whose workers may not have them any more. `None`: then the set would have more workers than
/// its bound.
#[must_use]
pub fn releases(slots: &[Slot], resident: &[(ShardId, Residence)], bound: u32, total: usize) -> Option<Vec<ShardId>> {
    let allowed: BTreeSet<Residence> = slots.iter().map(|slot| slot.worker).collect();
    let mut owned: BTreeMap<Residence, Vec<ShardId>> = BTreeMap::new();
    let mut leaving = Vec::new();
    for &(shard, worker) in resident {
        if allowed.contains(&worker) {
            owned.entry(worker).or_default().push(shard);
        } else {
            leaving.push(shard);
        }
    }
    let counts = owned.iter().map(|(&worker, shards)| (worker, shards.len() as u32)).collect();
    let mut plans = [First::Owners, First::Room].into_iter();
    match plans.find_map(|first| keep(slots, &counts, first, bound, total)) {
        Some(kept) => {
            for (worker, mut shards) in owned {
                shards.sort_unstable();
                leaving.extend(shards.into_iter().skip(kept.get(&worker).map_or(0, |&count| count as usize)));
            }
        }
        None if leaving.is_empty() && owned.len() > bound as usize => return None,
        None => {}
    }
    leaving.sort_unstable();
    Some(leaving)
}

/// Shards that each worker keeps of those that it owns, if then all others find another worker.
fn keep(
    slots: &[Slot],
    owned: &BTreeMap<Residence, u32>,
    first: First,
    bound: u32,
    total: usize,
) -> Option<BTreeMap<Residence, u32>> {
    let none = BTreeMap::new();
    let mut kept: BTreeMap<Residence, u32> = BTreeMap::new();
    for worker in fill(&moved(slots, owned, &none), &none, (first, owned), bound, total, 0) {
        if kept.get(&worker).copied().unwrap_or(0) < owned.get(&worker).copied().unwrap_or(0) {
            *kept.entry(worker).or_default() += 1;
        }
    }
    let sum = |counts: &BTreeMap<Residence, u32>| counts.values().map(|&count| count as usize).sum::<usize>();
    let leaving = sum(owned) - sum(&kept);
    // Those that wait already are placed at once, the others when they have left: by what is resident then, and not by this plan.
    let mut resident = kept.clone();
    for coming in [leaving, 0] {
        let slots = moved(slots, owned, if coming > 0 { owned } else { &resident });
        let pending = total - sum(&resident) - coming;
        for worker in place(&slots, &resident, bound, pending, coming) {
            if kept.get(&worker) < owned.get(&worker) {
                return None;
            }
            *resident.entry(worker).or_default() += 1;
        }
    }
    (sum(&resident) == total).then_some(kept)
}

/// The workers as they are when other shards of the set are resident than `before`.
fn moved(slots: &[Slot], before: &BTreeMap<Residence, u32>, now: &BTreeMap<Residence, u32>) -> Vec<Slot> {
    let by_device = |counts: &BTreeMap<Residence, u32>| {
        let mut devices: BTreeMap<(u32, u16), u32> = BTreeMap::new();
        counts.iter().for_each(|(worker, count)| *devices.entry(device(worker)).or_default() += count);
        devices
    };
    let (before, now) = (by_device(before), by_device(now));
    let on =
        |devices: &BTreeMap<(u32, u16), u32>, slot: &Slot| devices.get(&device(&slot.worker)).copied().unwrap_or(0);
    let room = |slot: &Slot| match slot.room {
        u32::MAX => u32::MAX,
        room => room.saturating_add(on(&before, slot)).saturating_sub(on(&now, slot)),
    };
    slots.iter().map(|slot| Slot { room: room(slot), ..*slot }).collect()
}
