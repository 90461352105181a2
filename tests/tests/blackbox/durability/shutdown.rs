//! All processes stop at once, as when their host shuts down.

use std::time::Duration;

use anyhow::{Result, ensure};
use ringfleet::local::{Kind, Signal};
use ringfleet_tests::cluster::{PATIENCE, STEADY_LEASE_MS, TestCluster};

use super::{add_to_counters, apply, counters, small, start_nodes, stop_nodes};
use crate::support::{BINARY, run};

#[test]
fn a_snapshot_set_keeps_its_state_when_coordinators_and_nodes_are_signalled_together() {
    run(async |env| {
        let mut cluster = TestCluster::start(&env, BINARY, |config| {
            small(config);
            (config.coordinators, config.lease_ms) = (3, Some(STEADY_LEASE_MS));
        })
        .await?;
        apply(&cluster, &counters())?;
        ensure!(add_to_counters(&cluster).await? == 20);
        cluster.signal_coordinators(Signal::TERM)?;
        stop_nodes(&mut cluster).await?;
        let killed = cluster.local.stop_all(PATIENCE).await?;
        ensure!(killed.is_empty(), "had to be killed: {killed:?}");
        start_nodes(&mut cluster).await?;
        ensure!(add_to_counters(&cluster).await? == 40, "C5: an orderly stop lost state\n{}", cluster.last_logs());
        cluster.stop().await
    });
}

#[test]
#[ignore = "full tier: durability"]
fn full_durability_a_node_that_cannot_save_a_snapshot_set_says_so_and_fails() {
    run(async |env| -> Result<()> {
        let mut cluster = TestCluster::start(&env, BINARY, |config| {
            small(config);
            (config.nodes, config.lease_ms) = (1, None);
        })
        .await?;
        apply(&cluster, &counters())?;
        add_to_counters(&cluster).await?;
        for name in cluster.names(Kind::Coordinator) {
            cluster.local.kill(&name).await?;
        }
        stop_nodes(&mut cluster).await?;
        // A command prints this line only together with an exit code other than 0.
        let log = std::fs::read_to_string(&cluster.local.process("n1")?.log)?;
        let error =
            "error: running node n1: no final checkpoint of group default (no coordinator answers): what set counter";
        ensure!(log.contains(error), "{log}");
        Ok(())
    });
}

#[test]
#[ignore = "full tier: durability"]
fn full_durability_a_stopping_node_waits_for_its_coordinators_as_long_as_it_may() {
    run(async |env| {
        let mut cluster = TestCluster::start(&env, BINARY, |config| {
            small(config);
            (config.nodes, config.lease_ms) = (1, Some(60_000));
            config.node_args = vec!["--drain-timeout".to_owned(), "50s".to_owned()];
        })
        .await?;
        apply(&cluster, &counters())?;
        ensure!(add_to_counters(&cluster).await? == 20);
        cluster.signal_coordinators(Signal::STOP)?;
        cluster.local.signal("n1", Signal::TERM)?;
        // Longer than a final checkpoint gets without a drain timeout.
        env.sleep(Duration::from_secs(12)).await;
        cluster.signal_coordinators(Signal::CONT)?;
        cluster.local.stop("n1", PATIENCE).await?;
        start_nodes(&mut cluster).await?;
        ensure!(add_to_counters(&cluster).await? == 40, "C5: an orderly stop lost state\n{}", cluster.last_logs());
        cluster.stop().await
    });
}
