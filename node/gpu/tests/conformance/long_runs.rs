//! Long messages in packed runs: every device expands and checks them, and a GPU packs them beside short ones (C2, C3, C11).

use std::collections::BTreeMap;

use ringfleet_abi::envelope::FLAGS_SHIFT;
use ringfleet_abi::hash::mix64;
use ringfleet_abi::{DeadReason, Envelope, KeySpace};
use ringfleet_actor::prelude::*;
use ringfleet_gpu::CpuDeviceConfig;
use ringfleet_runs::{Bundle, Queue};

use super::actors::{Blob, Mark};
use super::rig::{Rig, Set};
use super::runs::{keys_of, push, run};
use super::{digest, messages, note, rigs, rigs_with};
use crate::emulated::{self, CHECKED, SAFE_MODE};

/// The shortest long message.
#[message]
pub struct Least {
    pub bytes: [u8; 33],
}

/// Fills its last slot.
#[message]
pub struct Even {
    pub bytes: [u8; 64],
}

/// Its rows begin at every offset within a word.
#[message]
pub struct Odd {
    pub bytes: [u8; 83],
}

/// Replies with the message that it gets.
#[actor(name = "test.mirror", width = lane, max_sends = 1)]
#[derive(Default)]
pub struct Mirror {
    marks: u64,
}

#[handlers]
impl Mirror {
    fn on_mark(&mut self, m: &Mark, ctx: &mut Ctx) {
        self.marks += 1;
        ctx.reply(&Mark { number: m.number });
    }
    fn on_least(&mut self, m: &Least, ctx: &mut Ctx) {
        ctx.reply(&Least { bytes: m.bytes });
    }
    fn on_even(&mut self, m: &Even, ctx: &mut Ctx) {
        ctx.reply(&Even { bytes: m.bytes });
    }
    fn on_odd(&mut self, m: &Odd, ctx: &mut Ctx) {
        ctx.reply(&Odd { bytes: m.bytes });
    }
    fn on_blob(&mut self, m: &Blob, ctx: &mut Ctx) {
        ctx.reply(&Blob { words: m.words });
    }
}

fn bytes<const N: usize>(number: u32) -> [u8; N] {
    std::array::from_fn(|at| mix64(u64::from(number) << 16 | at as u64) as u8)
}

fn ask(set: Set, key: u64, number: u32, size: usize) -> Vec<Envelope> {
    match size {
        8 => set.ask(key, number, &Mark { number: number.into() }),
        33 => set.ask(key, number, &Least { bytes: bytes(number) }),
        64 => set.ask(key, number, &Even { bytes: bytes(number) }),
        83 => set.ask(key, number, &Odd { bytes: bytes(number) }),
        _ => set.ask(key, number, &Blob { words: bytemuck::cast(bytes::<512>(number)) }),
    }
}

/// What the slot of an ask and that of its reply have in common.
fn shared_part(slot: &Envelope, client: u64) -> (u64, u16, u16, [u8; 32]) {
    (client, slot.kind, slot.bits & ((1 << FLAGS_SHIFT) - 1), slot.payload)
}

/// Asks both shards with a run of each size and count, and checks every reply. Returns the slots of short and of long replies that
/// came packed, each beside the number of all such slots.
fn mirror(rig: &mut Rig, set: Set, runs: &[(usize, usize)]) -> [(usize, usize); 2] {
    let (mut queue, mut expected, mut numbers) = (Queue::default(), BTreeMap::<u64, Vec<_>>::new(), 1..);
    let keys = [0, 1].map(|index| keys_of(set, index, 200));
    for (&(size, count), index) in runs.iter().flat_map(|run| [(run, 0), (run, 1)]) {
        let one = |number: u32| ask(set, keys[usize::from(index)][number as usize % 200], number, size);
        let asks: Vec<_> = numbers.by_ref().take(count).flat_map(one).collect();
        asks.iter().for_each(|slot| expected.entry(slot.to_key).or_default().push(shared_part(slot, slot.from_key)));
        queue.push_run(run(set, index, &asks));
    }

    let (total, mut slots, mut counts) = (queue.len(), Vec::new(), [(0, 0); 2]);
    let (mut out, mut bundles) = ([Envelope::default(); 64], Vec::new());
    rig.drains = false;
    rig.until("all replies", |rig| {
        let mut keep = |slot: Envelope, is_packed: bool| {
            let (packed, all) = &mut counts[usize::from(slot.is_continuation() || slot.following_slots() != 0)];
            (*packed, *all) = (*packed + usize::from(is_packed), *all + 1);
            slots.push(slot);
        };
        let mut taken = out.len();
        while taken == out.len() {
            taken = rig.device.poll_sorted(&mut out, &mut bundles);
            for slot in &out[..taken] {
                match Bundle::messages_of(slot).map(|_| bundles.remove(0)) {
                    Some(bundle) => bundle.runs.iter().flat_map(|(_, run)| run.iter()).for_each(|it| keep(it, true)),
                    None => keep(*slot, false),
                }
            }
        }
        rig.device.push_queue(&mut queue);
        slots.len() >= total
    });

    let mut found = BTreeMap::<u64, Vec<_>>::new();
    for message in messages(&slots) {
        assert!(message.windows(2).all(|pair| pair[1].continues(&pair[0])), "{message:?}");
        found.entry(message[0].from_key).or_default().extend(message.iter().map(|slot| shared_part(slot, slot.to_key)));
    }
    assert!(found == expected, "the replies differ from the asks");
    counts
}

/// The third device is a GPU, or a group.
fn is_gpu(at: usize) -> bool {
    at == 2
}

fn is_safe() -> bool {
    std::env::var(SAFE_MODE.0).is_ok_and(|value| value == SAFE_MODE.1)
}

#[test]
fn long_messages_of_any_size_enter_and_leave_in_runs() {
    // The larger runs take several slots of the host's ring, and the replies wrap around the egress.
    let runs =
        Vec::from_iter([1, 5, 32, 33, 400].into_iter().flat_map(|count| [33, 64, 83, 512].map(|size| (size, count))));
    // Target columns of 2, 4 and 8 bytes.
    for space in [KeySpace::Dense { count: 1_000 }, KeySpace::Dense { count: 140_000 }, KeySpace::Hashed] {
        for (at, mut rig) in rigs_with(CpuDeviceConfig::DEFAULT).enumerate() {
            let set = rig.deploy("test.mirror", space, 2, 70_000);
            let [_, (packed, all)] = mirror(&mut rig, set, &runs);
            let is_right = if is_safe() { packed == 0 } else { packed > all / 2 };
            assert!(!is_gpu(at) || is_right, "{packed} of {all} slots were packed");
        }
    }
}

#[test]
fn a_long_reply_does_not_unpack_its_neighbours() {
    let runs = [(8, 20), (512, 1), (8, 20), (83, 1)].repeat(100);
    for (at, mut rig) in rigs_with(CpuDeviceConfig::DEFAULT).enumerate() {
        let set = rig.deploy("test.mirror", KeySpace::Hashed, 2, 1_000);
        let [(packed, all), _] = mirror(&mut rig, set, &runs);
        assert!(!is_gpu(at) || is_safe() || packed > all / 2, "{packed} of {all} short replies were packed");
    }
}

#[test]
fn a_long_message_that_is_not_for_the_shard_of_its_run_is_one_dead_letter() {
    for space in [KeySpace::Dense { count: 100 }, KeySpace::Hashed] {
        for mut rig in rigs() {
            // Shards 0 and 2 have the same worker.
            let set = rig.deploy("test.scribe", space, 3, 64);
            let [good, far, near] = [0, 1, 2].map(|index| set.tell(keys_of(set, index, 1)[0], &note(4)));
            let changed = |change: fn(Envelope) -> Envelope| Vec::from_iter(good.iter().copied().map(change));
            let other_set = changed(|it| Envelope { to_set: it.to_set + 1, ..it });
            let no_client = changed(|it| Envelope { from_set: it.to_set, ..it });
            let mut queue = Queue::default();
            for forged in [far, near, other_set, no_client] {
                queue.push_run(run(set, 0, &[&good[..], &forged[..], &good[..]].concat()));
            }
            push(&mut rig, queue);
            rig.counts("every slot", |total| (total.ingress_done, total.handled, total.dead_total()) == (24, 16, 8));
            assert_eq!(rig.device.total().dead[DeadReason::NoSuchSet as usize], 8);
            assert_eq!(rig.digests(set), [(good[0].to_key, digest([4, 7].repeat(8)))].into(), "{space:?}");
        }
    }
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_long_runs_enter_and_leave_gpus() {
    let tests = [
        "long_messages_of_any_size_enter_and_leave_in_runs",
        "a_long_reply_does_not_unpack_its_neighbours",
        "a_long_message_that_is_not_for_the_shard_of_its_run_is_one_dead_letter",
    ];
    for (gpus, variable) in [(1, CHECKED), (2, ("RINGFLEET_GPU_RUN_READS", "copy")), (1, SAFE_MODE)] {
        emulated::run_with(gpus, 4, &[variable], module_path!(), &tests);
    }
}
