//! An open round of a reduction between real processes, through a checkpoint, a crash and a drain.

use anyhow::Result;
use ringfleet_tests::cluster::TestCluster;
use ringfleet_tests::summer::{MEMBERS, SET, check_result, contribute};
use serde_json::json;

use super::keys::apply;
use super::operations::ctl;
use super::support::{BINARY, run};

#[test]
#[ignore = "full tier: durability"]
fn full_durability_an_open_round_survives_a_crash_and_a_drain() {
    run(async |env| -> Result<()> {
        let store = tempfile::tempdir()?;
        let mut cluster = TestCluster::start(&env, BINARY, |config| {
            (config.coordinators, config.nodes, config.workers, config.lease_ms) = (1, 2, 2, Some(1500));
            config.node_args = vec!["--store".to_owned(), store.path().display().to_string()];
        })
        .await?;
        apply(&cluster, SET, "test.summer", json!({ "durability": "journal", "recovery": { "interval_ms": 100 } }))
            .await?;
        let session = cluster.session().await?;
        // From the highest key down, so that whole subtrees finish, and their parents hold their parts.
        contribute(&session, (30..MEMBERS).rev()).await?;
        cluster.local.kill("n2").await?;
        contribute(&session, (10..30).rev()).await?;
        cluster.local.start("n2")?;
        let is_drained = async || Ok(ctl(&cluster, "drain node n1 --deadline 1m").await?.0 == 0);
        cluster.until("the shards to move", is_drained).await?;
        contribute(&session, 0..10).await?;
        check_result(&cluster, &session).await?;
        cluster.stop().await
    });
}
