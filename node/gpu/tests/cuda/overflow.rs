//! C9 on a GPU: queues and timers grow within a budget, keep their order, and shed only when it is exhausted.

use std::collections::BTreeMap;

use ringfleet_abi::DeadLetters;

use super::*;

/// Every message has the body `[a, b]`. All sends go to the set [`MAIN`].
const STREAM: &str = r"
static constexpr u32 MAX_SENDS = 8;
struct Pair { u64 a; u64 b; };
struct State { u64 sent; u64 next; u64 errors; u64 padding; };
RF_FN void init(State &state) { state.sent = state.next = state.errors = state.padding = 0; }
RF_FN u32 handle(State &state, const Envelope &message, Ctx<MAX_SENDS> &ctx) {
    const Pair m = body_of<Pair>(message);
    if (message.kind == KIND_Emit) {
        for (u32 k = 0; k < 8; k++) ctx.tell(OWN_TAG, m.a, KIND_Next, Pair{state.sent++, 0});
    } else if (message.kind == KIND_Next) {
        state.errors += m.a != state.next++;
    } else if (message.kind == KIND_Fork) {
        for (u32 k = 0; m.a != 0 && k < 8; k++) ctx.tell(OWN_TAG, mix64(ctx.key() << 32 | state.sent++) % m.b, KIND_Fork, Pair{m.a - 1, m.b});
    } else if (message.kind == KIND_Arm) {
        // The later half is set first.
        for (u64 k = m.b / 2; k < m.b; k++) ctx.after((u32)m.a + 3, KIND_Next, Pair{state.next + k, 0});
        for (u64 k = 0; k < m.b / 2; k++) ctx.after((u32)m.a, KIND_Next, Pair{state.next + k, 0});
    } else if (message.kind == KIND_Asked) {
        ctx.reply(KIND_Next, Pair{state.next, state.errors});
    } else {
        return FAULT_BAD_MESSAGE;
    }
    return FAULT_NONE;
}
";

const MAIN: SetId = SetId(3);
const OTHER: SetId = SetId(2000);
const ACTORS: u64 = 9000;
/// The first key of each of the three shards.
const SHARD: [u64; 3] = [0, 3000, 6000];
const SPILL_SLOTS: u64 = 2048;
/// The pool is eight times the arena.
const POOL_MESSAGES: u64 = (10 << 20) / 64;

pub(super) fn stream(name: &str) -> DeviceType {
    hand_written(name, 32, 8, &["Emit", "Next", "Fork", "Arm", "Asked"], STREAM)
}

fn tell(set: SetId, key: u64, name: &'static str, body: [u64; 2]) -> Envelope {
    message(0, set, key, kind(name), Flags::NONE, bytemuck::bytes_of(&body))
}

fn body(envelope: &Envelope) -> [u64; 2] {
    bytemuck::pod_read_unaligned(envelope.payload())
}

/// A device and what it has reported.
struct Rig {
    device: CudaDevice,
    backlog: BTreeMap<SetId, u64>,
    peak: u64,
    blocked: u32,
    letters: Vec<DeadLetters>,
    flushed: u64,
}

impl Rig {
    /// Three workers with small queues and a small pool.
    fn small() -> Self {
        let small = |geometry| Geometry {
            workers: 3,
            threads: 128,
            batch: 256,
            ring_slots: 128,
            egress_slots: 512,
            spill_slots: SPILL_SLOTS as u32,
            timer_slots: 64,
            ..geometry
        };
        Self::start(small, POOL_MESSAGES * 8, ACTORS)
    }

    fn start(change: impl Fn(Geometry) -> Geometry, arena_bytes: u64, count: u64) -> Self {
        let mut device = start_sized(change, &[stream("main"), ticker()], 1, arena_bytes);
        lease(&mut device, 600_000);
        for (set, name, count) in [(MAIN, "main", count), (OTHER, "other", ACTORS)] {
            let (keys, shards) = (KeySpace::Dense { count }, device.workers());
            deploy_of(&mut device, &[stream(name)], set, name, keys, shards, 0, RestartMode::Stop, |_| ());
        }
        let mut rig = Self { device, backlog: BTreeMap::new(), peak: 0, blocked: 0, letters: Vec::new(), flushed: 0 };
        rig.budget(u64::MAX, 0, false);
        rig
    }

    fn budget(&mut self, messages: u64, timers: u64, pause_timers: bool) {
        self.device.submit(Control::Budget { messages, timers, pause_timers }).expect("always taken");
        // Workers have read the budget when they have flushed a commit behind it.
        self.route(&[]);
    }

    fn route(&mut self, routes: &[(u16, RouteTarget)]) {
        for &(index, target) in routes {
            self.device.submit(Control::Route { shard: ShardId::new(MAIN, ShardIndex(index)), target }).expect("room");
        }
        let version = self.flushed.max(OTHER.0.into()) + 1;
        self.device.submit(Control::RouteCommit { version }).expect("no commit is under way");
        self.until("the flush", |rig, _| rig.flushed == version);
    }

    fn queued(&self) -> u64 {
        self.backlog.values().sum()
    }

    fn until(&mut self, what: &str, done: impl Fn(&Self, &WorkerCounters) -> bool) -> WorkerCounters {
        let began = Instant::now();
        loop {
            while let Some(status) = self.device.poll_status() {
                match status {
                    Status::Backlog { set, messages, .. } => _ = self.backlog.insert(set, messages),
                    Status::Blocked { .. } => self.blocked += 1,
                    Status::DeadLetters(letters) => self.letters.push(letters),
                    Status::RouteFlushed { version } => self.flushed = version,
                    _ => {}
                }
            }
            self.peak = self.peak.max(self.queued());
            let total = self.device.total();
            if done(self, &total) {
                return total;
            }
            assert!(began.elapsed() < wait(), "waiting for {what}: {:?} {total:?}", self.backlog);
            std::thread::yield_now();
        }
    }

    fn push(&mut self, envelopes: impl Iterator<Item = Envelope>) {
        push_all(&mut self.device, &envelopes.collect::<Vec<_>>());
    }

    /// Waits until so many messages were handled and nothing is left.
    fn finish(&mut self, handled: u64) -> WorkerCounters {
        self.until("the last message", |rig, total| {
            (total.handled, total.in_flight(), total.resting(), rig.queued()) == (handled, 0, 0, 0)
        })
    }

    /// Asserts that each actor has received so many numbers, in order.
    fn check_received(&mut self, keys: &[u64], count: u64) {
        for keys in keys.chunks(1000) {
            self.push(keys.iter().map(|key| message(1, MAIN, *key, kind("Asked"), Flags::ASK, &[])));
            for answer in egress(&mut self.device, keys.len()) {
                assert_eq!(body(&answer), [count, 0], "C3: received, and out of order, at {}", answer.from_key);
            }
        }
    }
}

fn tree_size(depth: u32) -> u64 {
    (8_u64.pow(depth + 1) - 1) / 7
}

#[test]
#[ignore = "needs a GPU"]
fn fork_trees_larger_than_all_fixed_queues_complete_and_return_their_pages() {
    let mut rig = Rig::small();
    // Together they need the pool several times over.
    for trees in 1..=4 {
        rig.push(SHARD.into_iter().map(|key| tell(MAIN, key, "Fork", [5, ACTORS])));
        assert_eq!(rig.finish(trees * 3 * tree_size(5)).dead_total(), 0);
    }
    assert!(rig.peak > 0, "nothing overflowed");
}

#[test]
#[ignore = "needs a GPU"]
fn at_its_budget_a_gpu_waits_and_sheds_only_the_set_that_it_is_told() {
    const EMITS: u64 = 1000;
    let mut rig = Rig::small();
    rig.route(&[(2, RouteTarget::Egress)]);
    rig.budget(5001, 0, false);
    rig.push((0..EMITS).flat_map(|_| [MAIN, OTHER].map(|set| tell(set, 0, "Emit", [SHARD[2], 0]))));
    let total = rig.until("two reports of blocking", |rig, _| rig.blocked >= 2 && rig.queued() == 5001);
    assert!(total.handled < 2 * EMITS && total.spill_now <= 5001 + SPILL_SLOTS, "{total:?}");
    assert_eq!((total.dead_total(), total.refused), (0, 0), "time alone drops nothing");

    let shed = rig.backlog[&OTHER].div_ceil(2);
    rig.device.submit(Control::Shed { set: OTHER }).expect("always taken");
    rig.until("the dead letters", |rig, _| rig.letters.iter().map(|letters| letters.count).sum::<u64>() == shed);
    let first = rig.letters[0];
    assert_eq!((first.set, first.reason, first.kind), (OTHER, DeadReason::Overloaded, kind("Next")));

    let all = egress(&mut rig.device, (16 * EMITS - shed) as usize);
    let numbers = |set: SetId| all.iter().filter(move |e| e.from_set == set.0).map(|e| body(e)[0]);
    assert!(numbers(MAIN).eq(0..8 * EMITS), "C3: the other set is complete and in order");
    assert!(numbers(OTHER).is_sorted_by(|a, b| a < b), "C3: what is left keeps its order");
    assert_eq!(rig.finish(2 * EMITS).dead_total(), shed);
    rig.until("the acknowledgement", |_, total| total.ingress_done == 2 * EMITS);
    assert_eq!(rig.device.handled_by_set(), [(MAIN, EMITS), (OTHER, EMITS)].into());
}

fn hold_and_release(meanwhile: impl FnOnce(&mut Rig)) {
    const EMITS: u64 = 600;
    let mut rig = Rig::small();
    let emits = || (0..EMITS).flat_map(|_| [1, 2].map(|key| tell(MAIN, key, "Emit", [SHARD[key as usize], 0])));
    rig.route(&[(1, RouteTarget::Hold), (2, RouteTarget::Hold)]);
    rig.push(emits());
    rig.until("the overflow", |rig, total| total.spill_now == 16 * EMITS && rig.queued() > SPILL_SLOTS);
    meanwhile(&mut rig);
    for index in [1, 2] {
        rig.push(emits());
        rig.route(&[(index, RouteTarget::Worker(WorkerIndex(index)))]);
    }
    assert_eq!(rig.finish(3 * 2 * 9 * EMITS).dead_total(), 0);
    rig.check_received(&SHARD[1..], 3 * 8 * EMITS);
}

#[test]
#[ignore = "needs a GPU"]
fn held_messages_overflow_and_are_released_in_order() {
    hold_and_release(|_| ());
}

#[test]
#[ignore = "needs a GPU"]
fn overflow_survives_a_change_of_the_kernel() {
    hold_and_release(|rig| {
        let (types, keys) = ([stream("main"), ticker()], KeySpace::Dense { count: 1 });
        deploy_of(&mut rig.device, &types, SetId(9), "ticker", keys, 1, 0, RestartMode::Stop, |_| ());
        assert!(rig.device.code_changes().count > 0);
    });
}

#[test]
#[ignore = "needs a GPU"]
fn an_endless_multiplier_is_shed_when_the_pool_is_full_and_another_set_goes_on() {
    let mut rig = Rig::small();
    rig.push([tell(MAIN, 0, "Fork", [u64::MAX, ACTORS])].into_iter());
    rig.until("shedding", |rig, _| !rig.letters.is_empty());
    assert!((POOL_MESSAGES * 3 / 4..POOL_MESSAGES).contains(&rig.peak), "shed at {} messages", rig.peak);
    rig.push(SHARD.into_iter().map(|key| message(1, OTHER, key, kind("Asked"), Flags::ASK, &[])));
    rig.until("the answers", |_, total| total.egress_out == 3);
    assert!(rig.letters.iter().all(|letters| (letters.set, letters.reason) == (MAIN, DeadReason::Overloaded)));
}

#[test]
#[ignore = "needs a GPU"]
fn every_actor_holds_a_timer_and_the_budget_allows_more() {
    let mut rig = Rig::small();
    let (keys, mut handled, mut received) = ((0..ACTORS).collect::<Vec<_>>(), 0, 0);
    for (each, extra) in [(1, 0), (4, u64::MAX)] {
        rig.budget(u64::MAX, extra, true);
        rig.push((0..ACTORS).map(|key| tell(MAIN, key, "Arm", [key * 7919 % 40, each])));
        let total = rig.until("all timers", |_, total| total.timers_now == each * ACTORS);
        assert_eq!(total.failures, 0);
        rig.budget(u64::MAX, extra, false);
        assert_eq!(rig.finish(handled + (1 + each) * ACTORS).dead_total(), 0);
        (handled, received) = (handled + (2 + each) * ACTORS, received + each);
        rig.check_received(&keys, received);
    }
    // The timers' pages are back in the pool.
    rig.push([tell(MAIN, 0, "Fork", [u64::MAX, ACTORS])].into_iter());
    rig.until("a full pool", |rig, _| rig.blocked > 0);
    assert!(rig.peak > POOL_MESSAGES * 3 / 4, "full at {} messages", rig.peak);
}

#[test]
#[ignore = "needs a GPU"]
fn dead_letters_are_reported_by_set_and_reason_with_a_recent_sample() {
    let mut rig = Rig::small();
    for (key, reports) in [(5, 1), (6, 2)] {
        rig.push([tell(OTHER, key, "Unknown", [7, key])].into_iter());
        rig.until("a report", |rig, _| rig.letters.len() == reports);
        assert_eq!(
            rig.letters[reports - 1],
            DeadLetters::of(&tell(OTHER, key, "Unknown", [7, key]), DeadReason::BadMessage, 1)
        );
    }
    rig.push([tell(OTHER, 0, "Emit", [ACTORS, 0])].into_iter());
    rig.until("eight more", |rig, _| rig.letters.iter().map(|letters| letters.count).sum::<u64>() == 10);
    let third = rig.letters[2];
    assert_eq!((third.set, third.reason, third.key), (MAIN, DeadReason::NoSuchKey, ACTORS));
}

/// Too large for the emulator.
#[test]
#[ignore = "needs a GPU"]
fn a_whole_gpu_completes_a_fork_tree_a_fan_in_and_millions_of_timers() {
    const COUNT: u64 = 10_000_000;
    let mut rig = Rig::start(|geometry| geometry, 2 << 30, COUNT);
    let began = Instant::now();
    rig.push([tell(MAIN, 0, "Fork", [9, COUNT])].into_iter());
    let mut handled = rig.finish(tree_size(9)).handled;
    println!("a tree of {handled} messages took {:?}; {} overflowed at once", began.elapsed(), rig.peak);
    assert!(rig.peak > 0);

    rig.budget(u64::MAX, 0, true);
    rig.push((0..COUNT).map(|n| tell(MAIN, n * 76_339 % COUNT, "Arm", [n % 10, 1])));
    rig.until("all timers", |_, total| total.timers_now == COUNT);
    let began = Instant::now();
    rig.budget(u64::MAX, 0, false);
    handled = rig.finish(handled + 2 * COUNT).handled;
    println!("{COUNT} timers fired in {:?}", began.elapsed());

    rig.push((0..125_000).map(|n| tell(MAIN, n * 80, "Emit", [1, 0])));
    assert_eq!(rig.finish(handled + 1_125_000).dead_total(), 0);
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_queues_and_timers_grow_on_an_emulated_gpu() {
    let tests = [
        "an_endless_multiplier_is_shed_when_the_pool_is_full_and_another_set_goes_on",
        "at_its_budget_a_gpu_waits_and_sheds_only_the_set_that_it_is_told",
        "dead_letters_are_reported_by_set_and_reason_with_a_recent_sample",
        "every_actor_holds_a_timer_and_the_budget_allows_more",
        "fork_trees_larger_than_all_fixed_queues_complete_and_return_their_pages",
        "held_messages_overflow_and_are_released_in_order",
    ];
    emulated::run(1, module_path!(), &tests);
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_overflow_survives_a_change_of_the_kernel() {
    emulated::run(1, module_path!(), &["overflow_survives_a_change_of_the_kernel"]);
}
