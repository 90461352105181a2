//! Combiners: what merges, what does not, and the order of what leaves a worker (C3, C6, C7).

use std::collections::BTreeMap;

use ringfleet_abi::hash::mix64;
use ringfleet_abi::{Control, Envelope, Flags, KeySpace, RouteTarget};
use ringfleet_actor::prelude::*;
use ringfleet_actors::bank::{Audit, OPENING_BALANCE, Open, Totals, TotalsAsked};
use ringfleet_actors::sums::{ADDS_PER_STEP, StartSums};
use ringfleet_gpu::CpuDeviceConfig;

use super::actors::{Mark, Note};
use super::rig::{Rig, Set};
use super::{SMALL, messages, types};
use crate::{emulated, every_device};

#[message]
pub struct Narrow {
    #[combine(sum)]
    pub count: u32,
    #[combine(sum)]
    pub sum: i32,
    #[combine(min)]
    pub least: i32,
    #[combine(max)]
    pub most: u32,
    /// The timestamp of the sending invocation.
    #[combine(max)]
    pub sent_at: u64,
    pub group: u64,
}
#[message]
pub struct Wide {
    #[combine(sum)]
    pub sum: i64,
    #[combine(sum)]
    pub unsigned: u64,
    #[combine(min)]
    pub least: u64,
    #[combine(max)]
    pub most: i64,
}
#[message]
pub struct Counts {
    #[combine(sum)]
    pub of: [u32; 3],
}
/// Sends `to` the value four times, and `to + 1` as often.
#[message]
pub struct Emit {
    pub to: u64,
    pub value: i64,
    pub group: u64,
}
/// Sends `to` a message for each step.
#[message]
pub struct Script {
    pub to: u64,
    pub steps: [u64; 3],
}

/// Steps below this send `Counts` with 1 at their index.
const SHORT: u64 = 3;
const LONG: u64 = 4;
const BROADCAST: u64 = 5;
const TIMER: u64 = 6;
const PUBLISH: u64 = 7;
const REPLY: u64 = 8;
const NOTHING: u64 = 9;

const COUNTS: Topic<Counts> = Topic::new("test.counts");

#[actor(name = "test.merger")]
#[derive(Default)]
pub struct Merger {
    counted: u64,
}

#[handlers]
impl Merger {
    fn on_emit(&mut self, m: &Emit, ctx: &mut Ctx) {
        let (value, sent_at) = (m.value, ctx.now().wall_ms() << 16 | ctx.now().counter() as u64);
        let narrow =
            Narrow { count: 1, sum: value as i32, least: value as i32, most: value as u32, sent_at, group: m.group };
        let wide = Wide { sum: value, unsigned: value.unsigned_abs(), least: value as u64, most: value };
        for _ in 0..4 {
            ctx.tell(Merger::at(m.to), &narrow);
            ctx.tell(Merger::at(m.to + 1), &wide);
        }
    }
    fn on_script(&mut self, m: &Script, ctx: &mut Ctx) {
        let one = Counts { of: [1, 0, 0] };
        for step in m.steps {
            match step {
                SHORT => ctx.tell(Merger::at(m.to), &Mark { number: 0 }),
                LONG => ctx.tell(Merger::at(m.to), &Note { number: 0, words: [0; 4] }),
                BROADCAST => ctx.broadcast(Merger::all(), &one),
                TIMER => ctx.after(0, &one),
                PUBLISH => ctx.publish(COUNTS, &one),
                REPLY => ctx.reply(&one),
                NOTHING => {}
                _ => {
                    let mut of = [0; 3];
                    of[step as usize] = 1;
                    ctx.tell(Merger::at(m.to), &Counts { of })
                }
            }
        }
    }
    fn on_counts(&mut self, m: &Counts, ctx: &mut Ctx) {
        self.counted += m.of[0] as u64;
    }
    fn on_narrow(&mut self, _m: &Narrow, ctx: &mut Ctx) {}
    fn on_wide(&mut self, _m: &Wide, ctx: &mut Ctx) {}
    fn on_mark(&mut self, _m: &Mark, ctx: &mut Ctx) {}
    fn on_note(&mut self, _m: &Note, ctx: &mut Ctx) {}
}

/// Keys below this are in the first shard, which sends. The second is routed to the host.
const SENDERS: u64 = 500;

#[test]
#[ignore = "entry point of child processes"]
fn as_a_started_process() {
    every_device::serve_if_started(&types());
}

fn rigs_with(cpu: CpuDeviceConfig) -> impl Iterator<Item = Rig> {
    every_device::start(module_path!(), &types(), cpu).into_iter().map(Rig::new)
}

fn rigs() -> impl Iterator<Item = Rig> {
    rigs_with(CpuDeviceConfig { batch: 100, ..SMALL })
}

fn route(rig: &mut Rig, set: Set, target: RouteTarget) {
    rig.submit(Control::Route { shard: set.shard(1), target });
    rig.commit_routes();
}

fn deploy(rig: &mut Rig) -> Set {
    let set = rig.deploy("test.merger", KeySpace::Dense { count: 2 * SENDERS }, 2, SENDERS as u32);
    route(rig, set, RouteTarget::Egress);
    set
}

/// Sum, unsigned sum, minimum and maximum, by target and group.
#[derive(Debug, Default, PartialEq, Eq)]
struct Folded(BTreeMap<(u64, u64), [i128; 4]>);

impl Folded {
    fn add(&mut self, key: (u64, u64), [a, b, least, most]: [i128; 4]) {
        let all = self.0.entry(key).or_insert([0, 0, least, most]);
        *all = [all[0] + a, all[1] + b, all[2].min(least), all[3].max(most)];
    }
}

#[test]
fn merged_messages_carry_every_value_and_the_latest_timestamp_and_never_overflow() {
    const EXTREMES: [i64; 6] = [i64::MAX, i64::MIN, i32::MAX as i64, i32::MIN as i64, (1 << 20) - 1, (1 << 52) - 1];
    let emit = |number: u64| {
        let bits = mix64(number);
        // Each extreme has its own targets, and repeats until its sum overflows.
        let class = (number / 2 % 12) as usize;
        let small = (bits as i64 >> 44) << (bits % 2 * 24);
        let (value, group) = EXTREMES.get(class).map_or((small, u64::from(bits >> 8 & 15 == 0)), |value| (*value, 0));
        Emit { to: SENDERS + 2 * class as u64, value, group }
    };
    let (emits, mut expected) = (2_000, Folded::default());
    for Emit { to, value, group } in (0..emits).flat_map(|number| [emit(number); 4]) {
        expected.add((to, group), [(value as i32).into(), 1, (value as i32).into(), (value as u32).into()]);
        expected.add((to + 1, 0), [value.into(), value.unsigned_abs().into(), (value as u64).into(), value.into()]);
    }
    for mut rig in rigs() {
        let set = deploy(&mut rig);
        // Some senders get many more messages than others, so their timestamps are ahead.
        let slots: Vec<_> = (0..emits).flat_map(|it| set.tell(it % SENDERS * (it % 3 % 2), &emit(it))).collect();
        let (first, second) = slots.split_at(slots.len() - 100);
        let mut out = rig.run(first, first.len() as u64);
        // What waits for a route merges, too.
        route(&mut rig, set, RouteTarget::Hold);
        rig.push(second);
        rig.counts("held messages", |total| total.handled == emits);
        route(&mut rig, set, RouteTarget::Egress);
        out.extend(rig.run(&[], 0));

        let mut folded = Folded::default();
        for slot in &out {
            if let Some(it) = Narrow::from_envelope(slot) {
                assert!(slot.hlc > it.sent_at, "C6");
                folded.add((slot.to_key, it.group), [it.sum.into(), it.count.into(), it.least.into(), it.most.into()]);
            } else {
                let it = Wide::from_envelope(slot).expect("one of the two");
                folded.add((slot.to_key, 0), [it.sum.into(), it.unsigned.into(), it.least.into(), it.most.into()]);
            }
        }
        assert_eq!(folded, expected);
        let total = rig.device.total();
        assert_eq!((total.sent, total.merged + out.len() as u64), (8 * emits, 8 * emits), "C7");
        assert!(total.merged > emits, "{total:?}");
    }
}

/// Each sender sends count 0, another message, and count 1; senders of count 2 keep entries open. So at any point of what leaves, count 0 is
/// at least the number of other messages, and count 1 at most that.
#[test]
fn a_merged_message_neither_overtakes_nor_is_overtaken_by_another_of_its_sender() {
    for mut rig in rigs() {
        let set = deploy(&mut rig);
        for (between, one_invocation) in [SHORT, LONG, BROADCAST].into_iter().flat_map(|it| [(it, true), (it, false)]) {
            let script = |key, steps| set.tell(key, &Script { to: SENDERS, steps });
            let of_sender = |key: u64| match (key % 2, one_invocation) {
                (0, _) => script(key, [2; 3]),
                (_, true) => script(key, [0, between, 1]),
                _ => [0, between, 1].map(|step| script(key, [step, NOTHING, NOTHING])).concat(),
            };
            let (slots, before) = ((0..60).flat_map(of_sender).collect::<Vec<_>>(), rig.device.total());
            // A broadcast also reaches the 60 senders, and counts once for their shard.
            let copies = if between == BROADCAST { 30 * 61 } else { 0 };
            let out = rig.run(&slots, slots.len() as u64 + copies);
            let (mut counts, mut others) = ([0; 3], 0);
            for message in messages(&out) {
                match Counts::from_slots(message).filter(|_| !message[0].is_broadcast()) {
                    Some(Counts { of }) => counts = [0, 1, 2].map(|at| counts[at] + of[at]),
                    None => others += 1,
                }
                assert!(counts[0] >= others && others >= counts[1], "C3: {counts:?} and {others} of step {between}");
            }
            assert_eq!((counts, others), ([30, 30, 90], 30));
            assert!(rig.device.total().merged > before.merged);
        }
    }
}

/// A migration recalls a shard's messages by their sender, so none may hold a part of another shard's.
#[test]
fn messages_for_the_agent_merge_only_within_their_senders_shard() {
    for mut rig in rigs() {
        // The first worker has the keys from 0 and from 20. The senders of each shard have their own count.
        let set = rig.deploy("test.merger", KeySpace::Dense { count: 40 }, 4, 10);
        let script = |at: u64| set.tell(at / 2 + at % 2 * 20, &Script { to: 10, steps: [at % 2; 3] });
        let slots: Vec<_> = (0..20).flat_map(script).collect();
        for (round, target) in [(1, RouteTarget::Egress), (2, RouteTarget::Hold)] {
            route(&mut rig, set, target);
            rig.push(&slots);
            rig.counts("the scripts", |total| total.handled == 20 * round);
            route(&mut rig, set, RouteTarget::Egress);
            let (out, mut counts) = (rig.run(&[], 0), [0; 2]);
            for slot in &out {
                let (of, shard) = (Counts::from_envelope(slot).expect("counts").of, (slot.from_key / 20) as usize);
                assert_eq!(of[1 - shard], 0, "C3: {target:?}");
                counts[shard] += of[shard];
            }
            assert!(counts == [30, 30] && out.len() < 60, "{counts:?} in {} messages", out.len());
        }
    }
}

#[test]
fn asks_answers_publishes_timers_and_traced_messages_never_merge() {
    for mut rig in rigs() {
        let set = deploy(&mut rig);
        let (script, one) = (|step| Script { to: SENDERS, steps: [step; 3] }, Counts { of: [1, 0, 0] });
        assert_eq!(rig.run(&set.ask(0, 1, &script(REPLY)), 1).len(), 3);
        assert_eq!(rig.run(&set.tell(0, &script(PUBLISH)), 1).len(), 3);
        assert_eq!(rig.run(&set.tell(0, &script(TIMER)), 4), []);
        let asks: Vec<Envelope> = (1..=30).flat_map(|number| set.ask(0, number, &one)).collect();
        assert_eq!(rig.run(&asks, 30).len(), 30, "each ask is told that there is no reply");
        let mut traced = set.tell(0, &script(0));
        traced[0].set_flags(Flags::TRACE);
        assert_eq!(rig.run(&traced, 1).len(), 3);
        assert_eq!(rig.device.total().merged, 0);
        assert!(rig.run(&set.tell(0, &script(0)), 1).len() < 3, "the same without the flag merges");
    }
}

#[test]
fn zipf_sums_are_exact_and_a_combiner_merges_a_large_part_of_them() {
    let (actors, rounds) = (1_000, 6);
    let adds = actors * rounds * ADDS_PER_STEP;
    for mut rig in rigs_with(CpuDeviceConfig::DEFAULT) {
        let set = rig.deploy("sums", KeySpace::Dense { count: actors }, 4, actors as u32);
        for combine in [false, true] {
            rig.run(&set.tell(0, &Open { accounts: actors }), actors);
            // Each actor handles a start and a spawn.
            let goal = rig.device.total().handled + actors * (2 + rounds) + adds;
            rig.push(&set.tell(0, &StartSums::new(actors as u32, actors as u32, rounds as u32, true, combine)));
            rig.counts("the last add", |total| total.handled + total.merged == goal && total.in_flight() == 0);
            rig.run(&set.tell(0, &Audit { accounts: actors }), 2 * actors - 1);
            let totals = Totals::from_slots(&rig.run(&set.ask(0, 1, &TotalsAsked {}), 1)).expect("totals");
            assert_eq!((totals.balance, totals.transfers), (actors as i64 * OPENING_BALANCE, adds));
            let merged = rig.device.total().merged;
            println!("{merged} of {adds} adds merged");
            assert!(if combine { merged > adds / 10 } else { merged == 0 }, "{merged} of {adds}");
        }
    }
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_combiners_on_one_and_two_gpus() {
    let tests = [
        "merged_messages_carry_every_value_and_the_latest_timestamp_and_never_overflow",
        "a_merged_message_neither_overtakes_nor_is_overtaken_by_another_of_its_sender",
        "messages_for_the_agent_merge_only_within_their_senders_shard",
        "asks_answers_publishes_timers_and_traced_messages_never_merge",
        "zipf_sums_are_exact_and_a_combiner_merges_a_large_part_of_them",
    ];
    for gpus in [1, 2] {
        emulated::run(gpus, module_path!(), &tests);
    }
}
