//! A journaled set on GPUs survives the loss of a device process (C5).

use std::time::Duration;

use anyhow::{Context as _, Result};
use ringfleet_proto::control::{AdminVerb, Durability};
use ringfleet_tests::bank::{self, Bank};
use ringfleet_tests::cluster::{PATIENCE, TestCluster, short_lease};

use crate::support::run;
use crate::{binary, emulated};

/// Runs a part of a test. One that fails or hangs shows the cluster's counts and logs.
pub(crate) async fn part<T>(cluster: &TestCluster, what: &str, work: impl Future<Output = Result<T>>) -> Result<T> {
    println!("{what}");
    let limit = Duration::from_secs(emulated::sized(30, 300));
    let outcome = cluster.env.timeout(limit, work).await.with_context(|| format!("{what} took over {limit:?}"));
    cluster.explain(outcome.unwrap_or_else(Err)).await
}

#[test]
#[ignore = "needs a GPU"]
fn a_killed_device_process_loses_no_acknowledged_deposit() {
    run(async |env| {
        let mut cluster = TestCluster::start(&env, binary(), |config| {
            short_lease(config);
            (config.coordinators, config.nodes, config.devices) = (1, 1, vec!["gpu:0".to_owned()]);
        })
        .await?;
        let opening = Bank::open_for_recoveries(&cluster, bank::manifest(Durability::Journal, 500));
        let bank = part(&cluster, "opening the bank", opening).await?;
        // Only once: a second failure within a minute would mark the only device as suspect.
        let kill = async {
            bank.served(10).await;
            let (before, checkpoint) = (bank::last_recovery(&cluster.client).await?, env.wall_ms());
            let is_taken = async || {
                let last = bank::group(&cluster.client).await?.checkpoints.pop();
                Ok(last.is_some_and(|last| last.checkpoint.time_ms > checkpoint))
            };
            cluster.until("a checkpoint under load", is_taken).await?;
            bank.served(4).await;
            crate::kill(&cluster, 0)?;
            let cause = bank::recovered(&cluster, before).await?.recovery.map(|recovery| recovery.cause);
            anyhow::ensure!(cause.as_deref() == Some("device n1/0 was lost"), "{cause:?}");
            Ok(())
        };
        part(&cluster, "killing the device process under load", bank.during(kill)).await?;
        println!("{} deposits", part(&cluster, "the audit", bank.audit()).await?);

        // A CPU device loads what the GPU wrote.
        let before = bank::last_recovery(&cluster.client).await?;
        cluster.client.call(AdminVerb::Checkpoint { group: "default".into() }, PATIENCE).await?;
        cluster.local.kill("n1").await?;
        let other = cluster.local.add_node("cpu", None)?;
        cluster.local.start_and_wait(&other, env.now() + PATIENCE).await?;
        part(&cluster, "the recovery on a CPU", bank::recovered(&cluster, before)).await?;
        part(&cluster, "the audit on a CPU", bank.audit()).await?;
        cluster.stop().await
    });
}

#[test]
#[ignore = "full tier: durability"]
fn full_durability_on_an_emulated_gpu() {
    emulated::run(1, module_path!(), &["a_killed_device_process_loses_no_acknowledged_deposit"]);
}

#[test]
#[ignore = "needs a GPU"]
fn a_full_shard_executes_nothing_behind_a_refused_record() {
    run(async |env| {
        let cluster = TestCluster::start(&env, binary(), |config| {
            (config.coordinators, config.nodes, config.devices) = (1, 1, vec!["gpu:0".to_owned()]);
        })
        .await?;
        part(&cluster, "producing", crate::full_shards::check(&cluster)).await?;
        cluster.stop().await
    });
}

#[test]
#[ignore = "full tier: durability"]
fn full_durability_producers_meet_a_full_shard_on_an_emulated_gpu() {
    emulated::run(1, module_path!(), &["a_full_shard_executes_nothing_behind_a_refused_record"]);
}
