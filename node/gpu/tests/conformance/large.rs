//! A large state, which a GPU changes in place: every device leaves the same bytes, also after a fault under each policy (C5, C7).

use std::collections::BTreeMap;

use ringfleet_abi::hash::mix64;
use ringfleet_abi::{KeySpace, RestartMode};
use ringfleet_actor::prelude::*;

use super::rig::{Rig, Set};
use super::rigs;
use super::skip::await_optimised;
use crate::emulated::{self, CHECKED, SAFE_MODE, STAYS_LINKED};

const CELLS: usize = 100;
const BLANK: u64 = 7;

/// Changes two cells, and between them divides. With `by` = 2 the actor stops afterwards.
#[message]
pub struct Post {
    pub number: u64,
    pub by: u64,
}

#[actor(name = "test.sheet", width = lane, max_sends = 1)]
pub struct Sheet {
    digest: u64,
    cells: [u64; 100],
}

impl Default for Sheet {
    fn default() -> Self {
        Self { digest: BLANK, cells: [BLANK; CELLS] }
    }
}

#[handlers]
impl Sheet {
    fn on_post(&mut self, m: &Post, ctx: &mut Ctx) {
        let at = (m.number % 100) as usize;
        let drawn = ctx.random();
        self.cells[at] = self.cells[at].wrapping_mul(31).wrapping_add(m.number ^ drawn);
        self.digest = self.digest.wrapping_add(self.cells[at] / m.by);
        self.cells[99 - at] = self.digest;
        if m.by == 2 {
            ctx.stop();
        }
    }
}

type States = BTreeMap<u64, Vec<u64>>;

/// The only message of the first key of a lap faults. The second key is hot, and the others last for all laps.
fn post_lap(rig: &mut Rig, set: Set, lap: u64) -> States {
    let (lone, hot) = (1_000 + lap, 2_000 + lap);
    let mut slots = set.tell(lone, &Post { number: 5, by: 0 });
    for at in 0..1_500 {
        let number = mix64(lap << 32 | at);
        let key = if at % 8 == 0 { hot } else { (number >> 32) % 200 };
        let by = [0, 2].get((number >> 16) as usize % 50).copied().unwrap_or(1);
        slots.extend(set.tell(key, &Post { number, by }));
    }
    rig.push_until(&slots, "the posts", |total| total.in_flight() == 0);

    let mut states = States::new();
    for index in 0..set.shards {
        let contents = rig.snapshot(set.shard(index)).read().expect("whole");
        let words =
            |state: &[u8]| Vec::from_iter(state.chunks(8).take(1 + CELLS).map(bytemuck::pod_read_unaligned::<u64>));
        states.extend(contents.actors().map(|(actor, state)| (actor.key, words(state))));
    }
    states
}

#[test]
fn a_fault_leaves_the_same_state_on_every_device() {
    // How many words the fault of a new actor leaves changed. A skipped message activates none.
    let policies =
        [(RestartMode::Stop, Some(1)), (RestartMode::Restart, Some(0)), (RestartMode::Skip { topic: 1 }, None)];
    for (restart, changed) in policies {
        let mut reference = None;
        for mut rig in rigs() {
            rig.restart = restart;
            let set = rig.deploy("test.sheet", KeySpace::Hashed, 2, u32::MAX);
            // A GPU has a linked kernel at first.
            let first = post_lap(&mut rig, set, 0);
            await_optimised(&mut rig);
            let second = post_lap(&mut rig, set, 1);
            rig.reload(set);
            let laps = [first, second, post_lap(&mut rig, set, 2)];
            for (states, lone) in laps.iter().zip(1_000..) {
                let found = states.get(&lone).map(|words| words.iter().filter(|word| **word != BLANK).count());
                assert_eq!(found, changed, "{restart:?}");
            }
            assert!(*reference.get_or_insert_with(|| laps.clone()) == laps, "{restart:?}");
        }
    }
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_large_states_in_place_and_in_safe_mode() {
    for variables in [&[CHECKED][..], &[SAFE_MODE, (STAYS_LINKED, "1")]] {
        emulated::run_with(1, 4, variables, module_path!(), &["a_fault_leaves_the_same_state_on_every_device"]);
    }
}
