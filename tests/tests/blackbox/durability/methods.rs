//! Both ways to take a checkpoint store the same state, and the metrics say which was taken.

use anyhow::ensure;
use ringfleet::local::Kind;
use ringfleet_tests::bank;
use ringfleet_tests::cluster::TestCluster;

use super::{add_to_counters, apply, counters, printed, small, start_nodes};
use crate::support::{BINARY, run};

#[test]
fn a_checkpoint_by_shadow_and_one_by_drain_survive_the_loss_of_the_node() {
    run(async |env| {
        let survive = async |flags: &[&str], method: &str| {
            let mut cluster = TestCluster::start(&env, BINARY, |config| {
                small(config);
                (config.nodes, config.node_args) = (1, flags.iter().map(|&flag| flag.to_owned()).collect());
            })
            .await?;
            apply(&cluster, &counters())?;
            ensure!(add_to_counters(&cluster).await? == 20);
            printed(&cluster, "checkpoint create", 0)?;
            let pages = cluster.pages().await?;
            let cuts = pages.iter().flat_map(|page| page.named("ringfleet_node_checkpoint_cuts_total"));
            let used: Vec<_> = cuts.filter(|cut| cut.value > 0.0).filter_map(|cut| cut.label("method")).collect();
            // A busy machine may make a cut fall back.
            ensure!(used.contains(&method) && (method == "shadow" || used == ["drain"]), "{used:?}");

            let before = bank::last_recovery(&cluster.client).await?;
            cluster.local.kill(&cluster.names(Kind::Node)[0]).await?;
            start_nodes(&mut cluster).await?;
            bank::recovered(&cluster, before).await?;
            ensure!(add_to_counters(&cluster).await? == 40);
            cluster.stop().await
        };
        let (shadow, drain) = tokio::join!(survive(&[], "shadow"), survive(&["--checkpoint-method", "drain"], "drain"));
        shadow.and(drain)
    });
}
