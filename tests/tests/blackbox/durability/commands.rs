//! `checkpoint create|list|verify|restore`, orderly stops, and what operators and clients are told.

use anyhow::{Context as _, Result, ensure};
use ringfleet::local::{Kind, LocalConfig};
use ringfleet_proto::control::{ActorSet, Durability, Keys};
use ringfleet_tests::bank::{self, Bank};
use ringfleet_tests::cluster::{TestCluster, with_apps};

use super::{HOUR_MS, add_to_counters, apply, counters, printed, small, start_nodes, stop_nodes};
use crate::support::{BINARY, run};

#[test]
fn a_checkpoint_and_its_journal_restore_into_a_fresh_cluster_after_the_loss_of_every_process() {
    run(async |env| {
        let folder = tempfile::tempdir()?;
        let store = folder.path().display().to_string();
        let sharing = |config: &mut LocalConfig| {
            small(config);
            config.node_args = vec!["--store".to_owned(), store.clone()];
        };
        let mut old = TestCluster::start(&env, BINARY, sharing).await?;
        let mut set = bank::manifest(Durability::Journal, HOUR_MS);
        set.spec.placement.nodes = old.names(Kind::Node);
        let mut bank = Bank::open(&old, set).await?;
        for _ in 0..10 {
            bank.deposit(0).await?;
        }
        for _ in 0..4 {
            printed(&old, "checkpoint create", 0)?;
        }
        let listed = |cluster: &TestCluster, flags: &str| -> Result<Vec<serde_json::Value>> {
            Ok(serde_json::from_str(&printed(cluster, &format!("-o json checkpoint list{flags}"), 0)?)?)
        };
        let in_store = format!(" --store {store}");
        let is_collected = async || Ok(listed(&old, &in_store)? == listed(&old, "")?);
        old.until("retention to remove the oldest checkpoints", is_collected).await?;
        ensure!(listed(&old, "")?.len() == 3 && printed(&old, "checkpoint verify", 0)?.contains("intact"));
        for _ in 0..10 {
            bank.deposit(0).await?;
        }
        for name in [old.names(Kind::Coordinator), old.names(Kind::Node)].concat() {
            old.local.kill(&name).await?;
        }

        let new = TestCluster::start(&env, BINARY, |config| {
            sharing(config);
            (config.nodes, config.devices) = (1, vec!["process:cpu:2".to_owned()]);
        })
        .await?;
        // The restored set gets another id than it had.
        new.apply("counter", Keys::Hashed, 1).await?;
        let newest = listed(&new, &in_store)?.pop().context("a checkpoint")?;
        let restore = format!("checkpoint restore {}{in_store}", newest["checkpoint"].as_str().context("its name")?);
        let text = printed(&new, &restore, 0)?;
        println!("{text}");
        ensure!(text.contains("placement.nodes is left out") && !text.contains(" 0 messages to replay"), "{text}");
        bank.reconnect(&new).await?;
        bank.audit().await?;
        bank.deposit(0).await?;
        bank.audit().await?;
        ensure!(printed(&new, &restore, 3)?.contains("set `bank` exists"));
        new.stop().await
    });
}

#[test]
fn a_snapshot_set_keeps_everything_in_an_orderly_stop_and_goes_back_to_its_checkpoint_in_a_crash() {
    run(async |env| {
        let mut cluster = TestCluster::start(
            &env,
            BINARY,
            with_apps(&["flights"], |config| {
                small(config);
                // The sums are exact only with a single rollback.
                config.lease_ms = None;
            }),
        )
        .await?;
        apply(&cluster, &counters())?;
        ensure!(add_to_counters(&cluster).await? == 20);
        stop_nodes(&mut cluster).await?;
        start_nodes(&mut cluster).await?;
        let before = bank::recovered(&cluster, 0).await?.recovery.context("a recovery")?.id;
        ensure!(add_to_counters(&cluster).await? == 40, "C5: an orderly stop lost state");

        printed(&cluster, "checkpoint create default", 0)?;
        let last = bank::group(&cluster.client).await?.checkpoints.pop().context("a checkpoint")?.checkpoint.id;
        let watching = cluster.session().await?;
        ensure!(add_to_counters(&cluster).await? == 60);
        let victim = if cluster.node("n1").await?.shards > 0 { "n1" } else { "n2" };
        cluster.local.kill(victim).await?;
        bank::recovered(&cluster, before).await?;
        ensure!(add_to_counters(&cluster).await? == 60, "C5: not every shard is back at the checkpoint");
        let is_told = async || Ok(watching.poll_recovered().is_some_and(|told| told.checkpoint == Some(last)));
        cluster.until("the client to be told", is_told).await?;
        for command in ["status --check", "describe set counter"] {
            let text = printed(&cluster, command, 0)?;
            println!("{text}");
            let parts =
                ["went back ".to_owned(), format!("to checkpoint {last} of "), format!("(node {victim} was lost)")];
            ensure!(parts.iter().all(|part| text.contains(part)), "{text}");
        }

        let mut sender = ActorSet::new("flights.aircraft", "flights.aircraft");
        (sender.spec.shards, sender.spec.durability) = (1, Durability::Snapshot);
        cluster.apply("flights.carrier", Keys::Hashed, 1).await?;
        let text = apply(&cluster, &sender.with_policy(Default::default()))?;
        let warning = "warning: set `flights.aircraft` of group `default` sends to the volatile set `flights.carrier`";
        ensure!(text.contains(warning), "{text}");
        cluster.stop().await
    });
}
