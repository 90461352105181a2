//! The paths that messages take.

use ringfleet_abi::hash::mix64;
use ringfleet_abi::{Envelope, Flags, WorkerIndex};
use ringfleet_probes::clerk::{Scatter, Tick};
use ringfleet_probes::courier::{Announce, Collect, Letter, Note};
use ringfleet_probes::relay::{Add, Divide, Hop, Mark, Read, Stream};
use ringfleet_runs::{Guard, Queue, Run, ShardKeys};

use super::Lap;
use crate::outcome::Step;
use crate::rig::Rig;
use crate::set::Set;

/// A GPU worker's fixed spill (`Geometry::spill_slots`). Further messages lie in the page pool.
const SPILL_SLOTS: u64 = 131_072;
/// More timers than a GPU worker's fixed slots (`Geometry::timer_slots`).
const PARKED_TIMERS: u64 = 17_000;
/// Short timers that an actor has at once. A GPU's workers share the timer budget evenly, so one of many holds only a small part.
const PENDING_TIMERS: u64 = 16;
/// Longer than any path.
pub(super) const PARKED_MS: u32 = 24 * 3_600_000;

pub(super) fn plain(rig: &mut Rig<'_>, lap: Lap<'_>) -> Step<u64> {
    let (set, keys) = (lap.sets[0], lap.sets[0].count());
    // The fault resets its actor, so nothing else is in flight.
    let mut slots = Vec::new();
    set.ask(&mut slots, 0, &Divide { by: 0 });
    rig.run(slots)?;

    let mut slots = lap.hops(set, keys / 4 * lap.scale, keys);
    for key in 0..keys {
        set.tell(&mut slots, key, &Stream { seed: lap.bits(key), to: (key + keys / 2 + 1) % keys, left: 2 });
    }
    rig.run(slots)?;

    let mut slots = Vec::new();
    (0..keys).for_each(|key| set.ask(&mut slots, key, &Read {}));
    rig.run(slots)?;
    let device = rig.device();
    Ok((0..device.workers()).map(|worker| device.counters(WorkerIndex(worker)).handled).min().unwrap_or(0))
}

/// A chain of hops between pseudo-random actors.
pub(super) fn hop(set: Set, slots: &mut Vec<Envelope>, key: u64, seed: u64, steps: u32) {
    set.tell(slots, key, &Hop { seed, keys: set.count() as u32, ttl: steps - 1 });
}

/// Sends each shard `N` runs in each round, for which `add` makes the messages of one key from some bits. Returns the slots that have left packed.
fn send_runs<const N: usize>(
    rig: &mut Rig<'_>,
    lap: Lap<'_>,
    add: impl Fn(&mut [Vec<Envelope>; N], u64, u64),
) -> Step<u64> {
    let (set, mut queue) = (lap.sets[0], Queue::default());
    let keys = set.count() / u64::from(set.shards);
    for (round, shard) in (0..lap.scale).flat_map(|round| set.all_shards().map(move |shard| (round, shard))) {
        let (mut runs, first) = ([const { Vec::new() }; N], u64::from(shard.index.0) * keys);
        (first..first + keys).for_each(|key| add(&mut runs, key, lap.bits(round << 20 | key)));
        for slots in runs {
            let keys = ShardKeys::new(set.keys, set.shards, shard.index);
            queue.push_run(Run::of(&slots).guarded(Guard { shard, keys, flags: Flags::ASK, is_client: true }));
        }
    }
    rig.push_queue(queue)?;
    rig.settle_with(0)?;
    rig.commit()?;
    Ok(rig.packed)
}

pub(super) fn runs(rig: &mut Rig<'_>, lap: Lap<'_>) -> Step<u64> {
    let set = lap.sets[0];
    send_runs(rig, lap, |[marks, reads], key, value| {
        set.tell(marks, key, &Mark { value });
        set.ask(reads, key, &Read {});
    })
}

/// Runs of 40 and of 512 bytes come in. Every reply has 512 bytes, and depends on all of them.
pub(super) fn long_runs(rig: &mut Rig<'_>, lap: Lap<'_>) -> Step<u64> {
    let set = lap.sets[0];
    send_runs(rig, lap, |[notes, letters, collects], key, seed| {
        let word = |at: usize| mix64(seed ^ at as u64);
        set.tell(notes, key, &Note { words: std::array::from_fn(word) });
        set.tell(letters, key, &Letter { words: std::array::from_fn(word) });
        set.ask(collects, key, &Collect {});
    })
}

/// Each actor of the first shard streams to one of the second, whose route is held.
pub(super) fn overflow(rig: &mut Rig<'_>, lap: Lap<'_>) -> Step<u64> {
    let (set, senders, mut slots) = (lap.sets[0], lap.sets[0].count() / 2, Vec::new());
    let left = SPILL_SLOTS / senders + 8;
    (0..senders).for_each(|key| set.tell(&mut slots, key, &Stream { seed: lap.bits(key), to: senders + key, left }));
    rig.hold(set.shard(1))?;
    rig.push(slots)?;
    rig.settle_with(senders * left)?;
    let held = rig.counters.spill_now;
    rig.route_home(set.shard(1))?;
    rig.commit()?;
    rig.settle_with(0)?;
    Ok(held.saturating_sub(SPILL_SLOTS))
}

/// Three actors get all messages, in stretches that a warp folds, guesses and replays. Only that warp merges a client's messages on a GPU.
pub(super) fn hot(rig: &mut Rig<'_>, lap: Lap<'_>) -> Step<u64> {
    let (set, keys, mut slots) = (lap.sets[0], lap.sets[0].count(), Vec::new());
    for at in 0..6_000 * lap.scale {
        let bits = lap.bits(at);
        let key = [1, 1, 2, keys - 1][bits as usize % 4];
        match at / 500 % 4 {
            _ if at % 499 == 0 => set.ask(&mut slots, key, &Read {}),
            0 | 1 => set.tell(&mut slots, key, &Add { amount: bits >> 48, peak: bits }),
            2 => set.tell(&mut slots, key, &Hop { seed: bits, keys: keys as u32, ttl: 1 }),
            _ => set.tell(&mut slots, key, &Mark { value: bits }),
        }
    }
    rig.run(slots)?;
    Ok(rig.counters.merged)
}

pub(super) fn long(rig: &mut Rig<'_>, lap: Lap<'_>) -> Step<u64> {
    let (set, keys, mut slots) = (lap.sets[0], lap.sets[0].count(), Vec::new());
    for key in 0..keys {
        let to = (key + keys / 2 + 1) % keys;
        set.tell(&mut slots, key, &Stream { seed: lap.bits(key), to, left: 4 * lap.scale });
    }
    rig.run(slots)?;

    // Every actor is active now, so each gets the broadcast.
    let mut slots = Vec::new();
    set.tell(&mut slots, 0, &Announce { value: lap.bits(0) });
    for key in 0..keys {
        set.tell(&mut slots, key, &Letter { words: std::array::from_fn(|at| lap.bits(key << 8 | at as u64)) });
        set.ask(&mut slots, key, &Collect {});
    }
    rig.run(slots)?;
    Ok(rig.counters.handled.saturating_sub(rig.device().handled_by_set().values().sum()))
}

/// Short timers fire among parked ones, which fill the first worker's fixed slots.
pub(super) fn timers(rig: &mut Rig<'_>, lap: Lap<'_>) -> Step<u64> {
    let (set, keys, mut slots) = (lap.sets[0], lap.sets[0].count(), Vec::new());
    for at in (0..PARKED_TIMERS).filter(|_| lap.number == 0) {
        set.tell(&mut slots, at % (keys / 2), &Tick { value: at, delay_ms: PARKED_MS, left: 1 });
    }
    for round in (0..lap.scale).step_by(PENDING_TIMERS as usize) {
        for at in keys * round..keys * lap.scale.min(round + PENDING_TIMERS) {
            set.tell(&mut slots, at % keys, &Tick { value: lap.bits(at), delay_ms: (at % 3) as u32, left: 2 });
        }
        rig.push(std::mem::take(&mut slots))?;
        rig.settle_with(PARKED_TIMERS)?;
    }
    // No actor sends to another here.
    Ok(rig.counters.handled.saturating_sub(rig.counters.ingress_in))
}

/// The first shard sends to four actors of the second. With several workers, the first one merges only as a sender.
pub(super) fn combiners(rig: &mut Rig<'_>, lap: Lap<'_>) -> Step<u64> {
    let (set, senders, mut slots) = (lap.sets[0], lap.sets[0].count() / 2, Vec::new());
    for at in 0..2 * senders * lap.scale {
        set.tell(&mut slots, at % senders, &Scatter { seed: lap.bits(at), to: senders + at % 4 });
    }
    rig.run(slots)?;
    let worker = rig.home(set.shard(0));
    Ok(rig.device().counters(worker).merged)
}
