//! Random schedules and sanitizers find planted bugs.

use std::collections::BTreeSet;

use super::probe::{assert_fails, probe};
use crate::emulated::{CHECKED, SEED};

const PLAIN: (&str, &str) = (CHECKED.0, "plain");
/// Fixed: a bug is found with high probability, not with certainty.
const SEEDS: [&str; 4] = ["1", "2", "3", "4"];

fn run(kernel: &str, has_bug: bool, build: (&str, &str), seed: &str) -> Result<String, String> {
    probe(&["kernel", kernel, if has_bug { "1" } else { "0" }], &[build, (SEED, seed)])
}

/// Under every seed, the kernel's result is wrong with its bug and right without.
#[track_caller]
fn assert_found(kernel: &str, build: (&str, &str)) {
    for seed in SEEDS {
        assert_eq!(run(kernel, true, build, seed).as_deref(), Ok("1"), "{kernel} with its bug, seed {seed}");
        assert_eq!(run(kernel, false, build, seed).as_deref(), Ok("0"), "{kernel} without it, seed {seed}");
    }
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_threads_interleave_between_atomics() {
    assert_found("split_atomic", PLAIN);
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_threads_of_a_checked_build_interleave_between_accesses_to_shared_memory() {
    assert_found("plain_increment", CHECKED);
    assert_eq!(run("plain_increment", true, PLAIN, SEEDS[0]).as_deref(), Ok("0"));
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_warps_run_far_ahead() {
    assert_found("warps_in_step", PLAIN);
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_the_active_mask_is_neither_always_one_lane_nor_always_all() {
    assert_found("lone_lane", PLAIN);
    assert_found("whole_warp", PLAIN);
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_sanitizers_find_what_x86_tolerates() {
    for (kernel, why) in [
        ("misaligned_load", "misaligned address"),
        ("long_shift", "shift out of range"),
        ("index_past_the_end", "index out of bounds"),
    ] {
        assert_fails(run(kernel, true, CHECKED, SEEDS[0]), why);
        assert_eq!(run(kernel, false, CHECKED, SEEDS[0]).as_deref(), Ok("0"), "{kernel}");
        assert_eq!(run(kernel, true, PLAIN, SEEDS[0]).as_deref(), Ok("0"), "{kernel}");
    }
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_a_seed_fixes_the_schedule_of_a_block() {
    let orders = || SEEDS.map(|seed| run("order", false, PLAIN, seed).expect("it runs"));
    assert_eq!(orders(), orders());
    assert_eq!(BTreeSet::from(orders()).len(), SEEDS.len());
    assert_fails(run("order", false, PLAIN, "lucky"), "RINGFLEET_SEED is not a number");
}

/// Runs a workload on the real kernel with one text of one file replaced.
fn run_edited(edit: [&str; 3]) -> Result<(), String> {
    let edit = edit.join("\n");
    let variables = [CHECKED, (SEED, SEEDS[0]), ("RINGFLEET_EMULATED_EDIT", &edit)];
    super::faults::run_workload(&variables)
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_bugs_in_the_real_kernel_are_found() {
    assert_eq!(super::faults::run_workload(&[CHECKED, (SEED, SEEDS[0])]), Ok(()));

    // The entry behind the table is written before it is read, so only the sanitizer notices.
    let found = run_edited(["worker.cuh", "i < BUCKETS; i += THREADS", "i <= BUCKETS; i += THREADS"]);
    assert!(found.as_ref().is_err_and(|why| why.contains("worker.cuh") && why.contains("out of bounds")), "{found:?}");

    // Two threads get the same position of a ring.
    let found = run_edited(["send.cuh", "atomicAdd(&s.out_tail[ring], 1)", "s.out_tail[ring]++"]);
    assert!(found.as_ref().is_err_and(|why| why.contains(super::faults::LOST)), "{found:?}");
}
