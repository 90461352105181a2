//! A reduction among lane actors of which some are on a GPU and some on a CPU.

use anyhow::{Result, ensure};
use ringfleet::app::Cluster;
use ringfleet::cmd::{apply::apply_with_policy, migrate::move_shard::move_shard};
use ringfleet_proto::control::{ActorSet, Destination, Keys, PlacementPolicy, RebalanceMode};
use ringfleet_tests::cluster::{PATIENCE, TestCluster};
use ringfleet_tests::summer::{MEMBERS, SET, check_result, contribute};

use crate::{binary, emulated, run};

#[test]
#[ignore = "needs a GPU"]
fn members_on_a_gpu_and_on_a_cpu_get_the_same_bits() {
    run(async |env| -> Result<()> {
        let cluster = TestCluster::start(&env, binary(), |config| {
            (config.coordinators, config.nodes) = (1, 2);
            config.devices = vec!["gpu:0".to_owned(), "cpu:4".to_owned()];
        })
        .await?;
        let operator = || Cluster { client: cluster.client.clone(), env: env.clone(), deadline: env.now() + PATIENCE };
        let (mut set, mut policy) = (ActorSet::new(SET, "test.summer"), PlacementPolicy::default());
        (set.spec.keys, set.spec.shards) = (Keys::Dense { count: MEMBERS.into() }, 10);
        policy.rebalance = RebalanceMode::Manual;
        apply_with_policy(&operator(), set, policy, "the test", true).await?;
        ensure!(cluster.node("n1").await?.shards == 10, "placement prefers the GPU");
        let session = cluster.session().await?;
        contribute(&session, (20..MEMBERS).rev()).await?;
        // Every other shard takes its part of the open round to the CPU.
        for index in (1..10).step_by(2) {
            let to = Destination { node: "n2".to_owned(), device: None, worker: None };
            move_shard(&operator(), SET, index, to, Some(PATIENCE)).await?;
        }
        contribute(&session, 0..20).await?;
        check_result(&cluster, &session).await?;
        cluster.stop().await
    });
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_a_reduction_on_an_emulated_gpu() {
    emulated::run(1, module_path!(), &["members_on_a_gpu_and_on_a_cpu_get_the_same_bits"]);
}
