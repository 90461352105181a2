//! An uploaded type that changes while its actors are on a GPU.

use anyhow::{Result, ensure};
use ringfleet_proto::control::Keys;
use ringfleet_tests::cluster::TestCluster;
use ringfleet_tests::tills::KEYS;
use ringfleet_tests::uploads::{change_under_load, put};

use crate::{binary, emulated, run};

#[test]
#[ignore = "needs a GPU"]
fn handlers_and_layout_change_under_load() {
    run(async |env| -> Result<()> {
        let cluster = TestCluster::start(&env, binary(), |config| {
            (config.coordinators, config.nodes) = (1, 1);
            config.devices = vec!["gpu:0".to_owned()];
        })
        .await?;
        ensure!(put(&cluster.client, 1).await? == 1);
        cluster.apply_set("till", "till", Keys::Dense { count: KEYS + 1 }, 4, &[]).await?;
        cluster.explain(change_under_load(&cluster).await).await?;
        cluster.stop().await
    });
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_an_uploaded_type_on_an_emulated_gpu() {
    emulated::run(1, module_path!(), &["handlers_and_layout_change_under_load"]);
}
