//! A reduction among lane actors of which some are on a GPU and some on a CPU.

use anyhow::{Result, ensure};
use ringfleet_proto::control::Keys;
use ringfleet_tests::cluster::TestCluster;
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
        cluster.apply_set(SET, "test.summer", Keys::Dense { count: MEMBERS.into() }, 10, &[]).await?;
        for node in ["n1", "n2"] {
            ensure!(cluster.node(node).await?.shards > 0, "{node} has no member");
        }
        let session = cluster.session().await?;
        contribute(&session, (0..MEMBERS).rev()).await?;
        check_result(&cluster, &session).await?;
        cluster.stop().await
    });
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_a_reduction_on_an_emulated_gpu() {
    emulated::run(1, module_path!(), &["members_on_a_gpu_and_on_a_cpu_get_the_same_bits"]);
}
