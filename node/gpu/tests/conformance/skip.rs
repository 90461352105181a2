//! A set that skips: a message that faults leaves its actor as it was, sends nothing, and is published (C6, C7).

use std::collections::BTreeMap;
use std::sync::Arc;

use ringfleet_abi::control::TYPE_SLOT;
use ringfleet_abi::hash::{fnv1a32, mix64};
use ringfleet_abi::{
    ActorId, Control, DeadReason, Envelope, Failure, Hlc, KeySpace, RestartMode, SetId, Status, Verdict, skipped, slots,
};
use ringfleet_actor::loaded::{Loaded, interpret};
use ringfleet_actor::prelude::*;
use ringfleet_actor::{AnyBehaviour, Fault, package};
use ringfleet_env::{Clock, SystemClock};
use ringfleet_gpu::tables::SharedTable;
use ringfleet_gpu::{CpuDevice, CpuDeviceConfig};

use super::actors::{Blob, DIGESTS, Mark, Note};
use super::rig::{Rig, Set};
use super::{messages, rigs_with};
use crate::emulated;

const TOPIC: u32 = 77;
/// The faults of the values 1 to 7 of [`Entry::fault`].
const FAULTS: [Fault; 7] = [
    Fault::Overflow,
    Fault::DivideByZero,
    Fault::OutOfBounds,
    Fault::OutOfFuel,
    Fault::TooManySends,
    Fault::DelayTooLong,
    Fault::User(300),
];

#[message]
pub struct Entry {
    pub number: u64,
    pub fault: u64,
}

/// Sets a timer that faults, and a later one that does not.
#[message]
pub struct Arm {}

#[message]
pub struct Crash {}

/// Its kernel has no long messages.
#[actor(name = "test.till", width = lane, max_sends = 3)]
#[derive(Default)]
pub struct Till {
    digest: u64,
    cells: [u64; 3],
}

#[handlers]
impl Till {
    fn on_entry(&mut self, m: &Entry, ctx: &mut Ctx) {
        let drawn = ctx.random();
        self.digest = self.digest.wrapping_mul(31).wrapping_add(m.number ^ drawn);
        ctx.publish(DIGESTS, &Mark { number: self.digest });
        if m.fault != 0 {
            ctx.tell(Till::at(m.number), &Entry { number: 1, fault: 0 });
            ctx.after(0, &Entry { number: 2, fault: 0 });
        }
        if m.fault == 1 {
            self.cells[0] -= m.fault;
        } else if m.fault == 2 {
            self.digest /= m.fault - 2;
        } else if m.fault == 3 {
            self.cells[m.fault as usize] = 1;
        } else if m.fault == 4 {
            while self.cells[0] < m.fault {
                self.cells[1] += 1;
            }
        } else if m.fault == 5 {
            ctx.reply(&Mark { number: 3 });
        } else if m.fault == 6 {
            ctx.after(4_000_000_000, &Crash {});
        } else if m.fault == 7 {
            ctx.stop();
            ctx.fail(300);
        }
    }
    fn on_arm(&mut self, _m: &Arm, ctx: &mut Ctx) {
        ctx.after(1, &Crash {});
        ctx.after(20, &Mark { number: 5 });
    }
    fn on_crash(&mut self, _m: &Crash, ctx: &mut Ctx) {
        self.digest = 1000;
        ctx.fail(1);
    }
    fn on_mark(&mut self, m: &Mark, _ctx: &mut Ctx) {
        self.digest += m.number;
    }
}

#[actor(name = "test.archive", width = lane, max_sends = 1)]
#[derive(Default)]
pub struct Archive {
    sum: u64,
}

pub const NOTE_LINE: u32 = line!() + 6;

#[handlers]
impl Archive {
    fn on_note(&mut self, m: &Note, _ctx: &mut Ctx) {
        self.sum += m.number;
        self.sum /= m.words[0];
    }
    fn on_blob(&mut self, m: &Blob, _ctx: &mut Ctx) {
        self.sum += m.words[1];
        self.sum /= m.words[0];
    }
}

/// A GPU has a linked kernel at first.
fn deploy(rig: &mut Rig, name: &str, keys: KeySpace) -> Set {
    rig.restart = RestartMode::Skip { topic: TOPIC };
    rig.deploy(name, keys, 2, u32::MAX)
}

fn threads() -> Rig {
    let device = CpuDevice::start(&CpuDeviceConfig::DEFAULT, &super::types(), Arc::new(SystemClock));
    Rig::new(Box::new(device.expect("a device")))
}

/// CPU workers whose set of tills runs this code.
fn uploaded(set: SetId, package: &[u8], code: Arc<Loaded>) -> Rig {
    let (mut rig, restart, slot, table) = (threads(), RestartMode::Skip { topic: TOPIC }, TYPE_SLOT, 1);
    let (tag, keys, actors_per_shard) = (fnv1a32(b"test.till"), KeySpace::Hashed, u32::MAX);
    rig.submit(Control::AddSet { set, tag, type_index: None, keys, shards: 2, actors_per_shard, restart });
    rig.device.put_table(table, SharedTable::of_package(package, code).expect("memory"));
    rig.submit(Control::LoadTable { table });
    rig.submit(Control::BindTable { set, slot, table });
    rig.until("the code", |rig| rig.statuses.contains(&Status::TableBound { set, slot, table }));
    // A set that is known keeps its type.
    deploy(&mut rig, "test.till", keys);
    rig
}

pub(super) fn await_optimised(rig: &mut Rig) {
    if std::env::var_os(emulated::STAYS_LINKED).is_some() {
        return;
    }
    let is_final = |rig: &mut Rig| {
        rig.device.total();
        !rig.device.code_changes().hurried
    };
    for _ in 0..20 {
        let end_ns = SystemClock.monotonic_ns() + 30_000_000_000;
        rig.until("the optimised kernel", |rig| is_final(rig) || SystemClock.monotonic_ns() > end_ns);
    }
    assert!(is_final(rig), "no optimised kernel");
}

/// Pushes, waits for so many more handled and skipped slots, and returns what came out.
fn run(rig: &mut Rig, slots: &[Envelope], handled: u64, skipped: u64) -> Vec<Envelope> {
    let (before, reason) = (rig.device.total(), DeadReason::HandlerFailed as usize);
    rig.push(slots);
    let expected = (rig.pushed, before.handled + handled, before.dead[reason] + skipped, 0);
    rig.counts("the messages", |it| (it.ingress_done, it.handled, it.dead[reason], it.in_flight()) == expected);
    assert_eq!((rig.device.total().failures, rig.device.total().dead_total()), (0, expected.2));
    rig.egress()
}

/// A kind, a failure, a payload and whether that is cut.
type Record = (u16, Failure, Vec<u8>, bool);

/// The records of each actor. Its timestamps rise over all that it publishes.
fn records(out: &[Envelope]) -> BTreeMap<u64, Vec<Record>> {
    let (mut found, mut stamps) = (BTreeMap::<u64, Vec<Record>>::new(), BTreeMap::new());
    for message in messages(out).filter(|message| message[0].as_publish().is_some()) {
        let first = message[0];
        assert!(stamps.insert(first.from_key, first.hlc) < Some(first.hlc), "C6");
        if first.as_publish() == Some(TOPIC) {
            let mut buffer = [0; 512];
            let record = slots::join(message, &mut buffer).and_then(skipped::read);
            let (failure, payload, is_cut) = record.expect("a whole record");
            found.entry(first.from_key).or_default().push((first.kind, failure, payload.to_vec(), is_cut));
        }
    }
    found
}

/// What the handlers have published, by actor.
fn marks(out: &[Envelope]) -> BTreeMap<u64, Vec<Vec<u8>>> {
    let mut found = BTreeMap::<u64, Vec<Vec<u8>>>::new();
    for slot in out.iter().filter(|slot| slot.as_publish() == Some(DIGESTS.tag())) {
        found.entry(slot.from_key).or_default().push(slot.payload().to_vec());
    }
    found
}

/// Key 0 of each lap is hot, key 1 gets only bad entries, and every actor's first entry is bad.
fn entries(lap: u64) -> Vec<(u64, Entry)> {
    let entry = |at: u64| {
        let bits = mix64(lap << 32 | at);
        let key = if at < 12 { at } else { (bits % 24).saturating_sub(12) };
        let is_bad = at < 12 || key == 1 || (bits >> 8).is_multiple_of(8);
        (lap * 100 + key, Entry { number: bits, fault: if is_bad { 1 + at % 7 } else { 0 } })
    };
    (0..600).map(entry).collect()
}

#[test]
fn every_fault_is_skipped_and_the_states_are_those_of_a_run_without_it() {
    let mut reference = threads();
    let set = reference.deploy("test.till", KeySpace::Hashed, 2, u32::MAX);
    let slots_of = |entries: &[(u64, Entry)]| Vec::from_iter(entries.iter().flat_map(|(key, it)| set.tell(*key, it)));
    let expected = [0, 1].map(|lap| {
        let good = Vec::from_iter(entries(lap).into_iter().filter(|(_, entry)| entry.fault == 0));
        let out = reference.run(&slots_of(&good), good.len() as u64);
        (marks(&out), reference.digests(set), good.len() as u64)
    });
    let linked = rigs_with(super::SMALL).map(|mut rig| {
        deploy(&mut rig, "test.till", KeySpace::Hashed);
        rig
    });
    let bytes = package::build(Till::TYPE_DESCRIPTOR).expect("a package");
    let codes = [Loaded::new(&bytes, interpret), ringfleet_gpu::load_package(&bytes)];
    for mut rig in linked.chain(codes.map(|code| uploaded(set.id, &bytes, code.expect("it loads")))) {
        for (lap, (sent, digests, good)) in (0..).zip(&expected) {
            let entries = entries(lap);
            let out = run(&mut rig, &slots_of(&entries), *good, entries.len() as u64 - good);
            assert_eq!((&marks(&out), &rig.digests(set)), (sent, digests));
            let total = rig.device.total();
            assert_eq!((total.actors_now, total.activations), (digests.len() as u64, digests.len() as u64));

            let mut found = records(&out);
            for (key, entry) in entries.iter().rev().filter(|(_, entry)| entry.fault != 0) {
                let (kind, failure, payload, is_cut) = found.get_mut(key).and_then(Vec::pop).expect("its record");
                let fault = FAULTS[entry.fault as usize - 1].code();
                assert_eq!((kind, failure.fault, is_cut), (Entry::KIND, fault, false));
                assert!(entry.with_payload(|bytes| bytes == payload));
            }
            assert!(found.values().all(Vec::is_empty), "{found:?}");
            await_optimised(&mut rig);
        }
    }
}

#[test]
fn an_ask_a_timer_a_broadcast_and_an_escalation_are_skipped_too() {
    for mut rig in rigs_with(CpuDeviceConfig::DEFAULT) {
        let set = deploy(&mut rig, "test.till", super::EIGHT);
        let kinds = |out: &[Envelope], key: u64| Vec::from_iter(records(out)[&key].iter().map(|it| (it.0, it.1.fault)));
        let crash = [(Crash::KIND, Fault::User(1).code())];
        // The later timer outlives the fault of the first.
        let out = run(&mut rig, &set.tell(3, &Arm {}), 2, 1);
        assert_eq!(kinds(&out, 3), crash);

        let out = run(&mut rig, &set.ask(3, 9, &Crash {}), 0, 1);
        let verdicts = Vec::from_iter(out.iter().filter_map(Envelope::as_verdict).map(|(it, body)| (it, body.fault)));
        assert_eq!(verdicts, [(Verdict::HandlerFailed, Fault::User(1).code())]);
        assert_eq!(kinds(&out, 3), crash);

        let out = run(&mut rig, &set.broadcast(&Crash {}), 2, 1);
        assert_eq!(kinds(&out, 3), crash);

        let escalation = Envelope::child_failed(ActorId::new(set.id, 3), Hlc(1), false);
        let out = run(&mut rig, &[Envelope { to_set: set.id.0, ..escalation }], 0, 1);
        assert_eq!(kinds(&out, 3), [(0, Fault::ChildFailed.code())]);
        assert_eq!(rig.digests(set), [(3, 5)].into());
    }
}

#[test]
fn a_long_message_is_published_with_its_line_and_cut_after_480_bytes() {
    let blob = |by| Blob { words: std::array::from_fn(|at| if at == 0 { by } else { at as u64 }) };
    let note = Note { number: 4, words: [0, 1, 2, 3] };
    for mut rig in rigs_with(super::SMALL) {
        let set = deploy(&mut rig, "test.archive", super::EIGHT);
        for lap in 1..=2 {
            let slots = [set.tell(1, &blob(1)), set.tell(1, &note), set.tell(1, &blob(0))].concat().repeat(20);
            let found = records(&run(&mut rig, &slots, 20 * 16, 20 * (2 + 16)));
            let failure = |line| Failure { fault: Fault::DivideByZero.code(), site: Failure::site_of(0, line) };
            let whole = (Note::KIND, failure(NOTE_LINE), note.with_payload(<[u8]>::to_vec), false);
            let cut = (Blob::KIND, failure(NOTE_LINE + 4), blob(0).with_payload(|bytes| bytes[..480].to_vec()), true);
            assert_eq!(found[&1], vec![[whole, cut]; 20].concat());
            assert_eq!(rig.digests(set), [(1, 20 * lap)].into());
            await_optimised(&mut rig);
        }
    }
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_linked_and_optimised_kernels_skip() {
    let tests = [
        "every_fault_is_skipped_and_the_states_are_those_of_a_run_without_it",
        "an_ask_a_timer_a_broadcast_and_an_escalation_are_skipped_too",
        "a_long_message_is_published_with_its_line_and_cut_after_480_bytes",
    ];
    emulated::run(1, module_path!(), &tests);
}
