//! Live migration to, from and between GPUs (C8).

use ringfleet_tests::moves::move_under_load;

use crate::support::run;
use crate::{binary, emulated};

#[test]
#[ignore = "needs a GPU"]
fn a_thousand_moves_between_a_gpu_node_and_a_cpu_node_lose_nothing() {
    run(async |env| move_under_load(&env, binary(), &["gpu:0", "cpu:2"], 1000).await);
}

#[test]
#[ignore = "needs two GPUs"]
fn moves_within_a_group_lose_nothing() {
    run(async |env| move_under_load(&env, binary(), &["gpu:0,1"], emulated::sized(1000, 40)).await);
}

#[test]
#[ignore = "full tier: migration"]
fn full_migration_on_one_emulated_gpu() {
    emulated::run(1, module_path!(), &["a_thousand_moves_between_a_gpu_node_and_a_cpu_node_lose_nothing"]);
}

#[test]
#[ignore = "full tier: migration"]
fn full_migration_on_two_emulated_gpus() {
    emulated::run(2, module_path!(), &["moves_within_a_group_lose_nothing"]);
}
