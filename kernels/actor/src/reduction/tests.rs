use std::collections::{BTreeMap, VecDeque};
use std::sync::LazyLock;

use ringfleet_abi::{ActorId, Draws, Envelope, Flags, SessionId, SetId};
use ringfleet_ir::Program;

use super::*;
use crate::AnyBehaviour;
use crate::prelude::*;
use crate::sends::Target;
use crate::testing::{StateSlot, drive, drive_program};

#[reduction]
#[derive(Debug, Default, PartialEq)]
struct Totals {
    #[reduce(sum)]
    sum: f32,
    #[reduce(min)]
    least: i32,
    #[reduce(max)]
    most: [[u16; 2]; 2],
    #[reduce(xor)]
    parity: u32,
    #[reduce(and)]
    all: bool,
    #[reduce(or)]
    any: bool,
}

/// `x * scale + shift`. Composing two is associative and not commutative.
#[reduction(merge = compose)]
#[derive(Debug, Default, PartialEq)]
struct Affine {
    scale: u32,
    shift: u32,
}

#[device_fn]
fn compose(left: &mut Affine, right: &Affine) {
    left.shift = left.shift.wrapping_mul(right.scale).wrapping_add(right.shift);
    left.scale = left.scale.wrapping_mul(right.scale);
}

#[message]
struct Give {
    members: u32,
    totals: Totals,
    affine: Affine,
}

#[message]
struct Trade {
    members: u32,
    rounds: u64,
}

#[message]
struct Coin {
    round: u64,
}

#[message]
struct Restart {
    round: u64,
}

#[actor(name = "test.member")]
#[derive(Debug, Default)]
struct Member {
    totals: Reduction<Totals>,
    chain: Reduction<Affine>,
    step: Barrier,
    total: Totals,
    composed: Affine,
    results: u32,
    members: u32,
    rounds: u64,
    coins: [u32; 2],
}

#[handlers]
impl Member {
    fn on_give(&mut self, m: &Give, ctx: &mut Ctx) {
        self.composed = m.affine;
        self.totals.contribute(m.members, &m.totals, ctx);
        self.chain.contribute(m.members, &self.composed, ctx);
    }

    #[completes(totals)]
    fn summed(&mut self, all: &Totals, _ctx: &mut Ctx) {
        self.total = *all;
        self.results += 1;
    }

    #[completes(chain)]
    fn chained(&mut self, all: &Affine, _ctx: &mut Ctx) {
        self.composed = *all;
    }

    fn on_restart(&mut self, m: &Restart, ctx: &mut Ctx) {
        self.totals.restart(m.round, ctx);
        self.chain.restart(m.round, ctx);
    }

    fn on_trade(&mut self, m: &Trade, ctx: &mut Ctx) {
        self.members = m.members;
        self.rounds = m.rounds;
        self.pay(ctx);
    }

    fn on_coin(&mut self, m: &Coin, ctx: &mut Ctx) {
        self.coins[m.round as usize % 2] += 1;
        self.step.received(m.round, ctx);
    }

    #[completes(step)]
    fn stepped(&mut self, ctx: &mut Ctx) {
        let ended = (self.step.round() - 1) as usize % 2;
        if self.coins[ended] != 3 || self.step.is_waiting() {
            ctx.fail(1)
        }
        self.coins[ended] = 0;
        self.results += 1;
        if self.step.round() < self.rounds {
            self.pay(ctx);
        }
    }

    fn pay(&mut self, ctx: &mut Ctx) {
        for distance in [1, 2, 7] {
            ctx.tell(Member::at((ctx.key() + distance) % self.members as u64), &Coin { round: self.step.round() });
        }
        self.step.sent(3);
        self.step.arrive(self.members, ctx);
    }
}

const CLIENT: u64 = u64::MAX;
static PROGRAM: LazyLock<Program> = LazyLock::new(|| Member::TYPE_DESCRIPTOR.program().expect("a program"));

/// Members whose channels each keep their order, and take turns at random. In a network of three, every message also runs in the
/// interpreter.
struct Network {
    states: Vec<StateSlot>,
    channels: BTreeMap<(u64, u64), VecDeque<Vec<Envelope>>>,
    draws: Draws,
    faults: Vec<(u64, Fault)>,
}

impl Network {
    fn new(actors: u32, seed: u32) -> Self {
        let states = vec![StateSlot::new(Member::TYPE_DESCRIPTOR); actors as usize];
        Self { states, channels: BTreeMap::new(), draws: Draws::new(seed), faults: Vec::new() }
    }

    fn tell(&mut self, key: u32, message: &impl AnyMessage) {
        let slots = message.to_slots(ActorId::client(SessionId(1), 0), ActorId::new(SetId(1), 0), Flags::NONE);
        self.post(CLIENT, key.into(), &slots.collect::<Vec<_>>());
    }

    fn post(&mut self, from: u64, to_key: u64, slots: &[Envelope]) {
        let slots = slots.iter().map(|slot| Envelope { to_key, to_set: 1, ..*slot }).collect();
        self.channels.entry((from, to_key)).or_default().push_back(slots);
    }

    fn run(&mut self) {
        while let Some(turn) = self.draws.random_below(0, self.channels.len() as u64) {
            let (&(from, to), queue) = self.channels.iter_mut().nth(turn as usize).expect("a channel");
            let slots = queue.pop_front().expect("a message");
            if queue.is_empty() {
                self.channels.remove(&(from, to));
            }
            let is_interpreted = self.states.len() == 3;
            let state = &mut self.states[to as usize];
            let mut twin = state.clone();
            let effects = drive(Member::TYPE_DESCRIPTOR, state.bytes_mut(), &slots);
            if is_interpreted {
                assert_eq!(drive_program(&PROGRAM, twin.bytes_mut(), &slots).expect("verified"), effects);
                assert_eq!(state.bytes(), twin.bytes());
            }
            assert_eq!(effects.refused, 0);
            self.faults.extend(effects.failed.map(|(_, fault)| (to, fault)));
            assert!(effects.sends.iter().all(|(target, _)| *target == Target::Tag(Member::at(0).set_tag())));
            let mut sent = effects.sends.iter().map(|(_, slot)| *slot);
            while let Some(first) = sent.next() {
                let rest = sent.by_ref().take(first.following_slots().into());
                let slots: Vec<_> = std::iter::once(first).chain(rest).collect();
                let keys =
                    if first.is_broadcast() { 0..self.states.len() as u64 } else { first.to_key..first.to_key + 1 };
                keys.for_each(|key| self.post(to, key, &slots));
            }
        }
    }

    fn give(&mut self, keys: impl IntoIterator<Item = u32>, members: u32) {
        keys.into_iter().for_each(|key| self.tell(key, &gift(key, members)));
        self.run();
    }

    fn results(&self) -> Vec<u32> {
        self.states.iter().map(|state| state.read::<Member>().results).collect()
    }
}

/// Sums of these depend on their order.
fn gift(key: u32, members: u32) -> Give {
    let sum = (key as f32 + 0.1) * [1e7, 1.0, -1e7][key as usize % 3];
    let (least, most) = (5 - key as i32, [[key as u16, 1], [2, 900 - key as u16]]);
    let totals = Totals { sum, least, most, parity: key * key, all: key != 9, any: key == 9 };
    Give { members, totals, affine: Affine { scale: 2 * key + 3, shift: key } }
}

#[test]
fn every_member_gets_the_fold_in_key_order_whatever_the_order_of_arrival() {
    for members in (1..=23).chain([86]) {
        let gifts: Vec<_> = (0..members).map(|key| gift(key, members)).collect();
        let last = members - 1;
        let total = Totals {
            sum: fold(&gifts.iter().map(|it| it.totals).collect::<Vec<_>>()).expect("no overflow").sum,
            least: 5 - last as i32,
            most: [[last as u16, 1], [2, 900]],
            parity: (0..members).fold(0, |all, key| all ^ (key * key)),
            all: last < 9,
            any: last >= 9,
        };
        let mut composed = Affine { scale: 1, shift: 0 };
        gifts.iter().for_each(|it| compose(&mut composed, &it.affine).run().expect("wraps"));
        // The last actor is no member.
        let mut network = Network::new(members + 1, members);
        for round in 1..=2 {
            network.give(0..members, members);
            assert_eq!(network.faults, []);
            assert_eq!(network.results(), [vec![round; members as usize], vec![0]].concat());
            for state in &network.states[..members as usize] {
                let member: Member = state.read();
                assert_eq!((&member.total, &member.composed), (&total, &composed), "{members} members");
            }
        }
    }
}

#[test]
fn the_order_of_a_float_sum_stays_as_documented() {
    let values = [1e8, 3.0, 3.0, -1e8, 1.0, 1.0, 1.0].map(|sum| Totals { sum, ..Totals::default() });
    let expected = ((1e8_f32 + (3.0 + 3.0)) + (-1e8 + 1.0)) + (1.0 + 1.0);
    assert_eq!(fold(&values).map(|all| all.sum), Ok(expected));
    assert_ne!(values.iter().map(|it| it.sum).sum::<f32>(), expected);
    assert_eq!(fold::<Totals>(&[]), Err(Fault::OutOfBounds));
}

#[test]
fn a_barrier_waits_for_the_messages_of_its_round() {
    for (members, rounds) in [(1, 6), (2, 6), (3, 2), (6, 6), (23, 6)] {
        let mut network = Network::new(members, 7);
        (0..members).for_each(|key| network.tell(key, &Trade { members, rounds }));
        network.run();
        assert_eq!(network.faults, []);
        assert_eq!(network.results(), vec![rounds as u32; members as usize]);
    }
}

#[test]
fn misuse_fails_the_member_and_gives_no_result() {
    let first_fault = |misuse: &dyn Fn(&mut Network)| {
        let mut network = Network::new(4, 1);
        misuse(&mut network);
        network.run();
        assert_eq!(network.results(), [0; 4]);
        network.faults.first().copied()
    };
    assert_eq!(first_fault(&|it| it.give([0, 1, 1], 3)), Some((1, Fault::User(STILL_WAITING))));
    assert_eq!(first_fault(&|it| it.give([3], 3)), Some((3, Fault::User(NOT_A_MEMBER))));
    let differ = |it: &mut Network| {
        it.give([0, 1], 3);
        it.give([2], 4);
    };
    assert_eq!(first_fault(&differ), Some((0, Fault::User(MEMBERS_DIFFER))));
    assert_eq!(first_fault(&|it| it.tell(2, &Coin { round: 1 })), Some((2, Fault::User(MISCOUNTED))));
    let reuse = |it: &mut Network| {
        it.give([1], 3);
        it.tell(1, &Restart { round: 0 });
    };
    assert_eq!(first_fault(&reuse), Some((1, Fault::User(ROUND_REUSED))));
}

#[test]
fn a_member_that_loses_its_state_keeps_the_round_open_until_all_restart() {
    let expected = fold(&(0..12).map(|key| gift(key, 12).totals).collect::<Vec<_>>()).expect("no overflow");
    // The root, an inner member and a leaf.
    for lost in [0, 4, 5] {
        let mut network = Network::new(12, lost);
        network.give(0..12, 12);
        network.states[lost as usize] = StateSlot::new(Member::TYPE_DESCRIPTOR);
        let before = network.results();
        // Values that would show in the result if the abandoned round leaked into the next.
        (0..12).for_each(|key| network.tell(key, &gift(key + 50, 12)));
        network.run();
        assert_eq!(network.results(), before);
        (0..12).for_each(|key| network.tell(key, &Restart { round: 10 }));
        network.give(0..12, 12);
        assert_eq!(network.faults, []);
        assert_eq!(network.results(), before.iter().map(|results| results + 1).collect::<Vec<_>>());
        assert!(network.states.iter().all(|state| state.read::<Member>().total == expected));
    }
}

#[test]
fn a_type_with_a_reduction_is_known_to_broadcast() {
    assert!(Member::TYPE_DESCRIPTOR.may_broadcast());
}
