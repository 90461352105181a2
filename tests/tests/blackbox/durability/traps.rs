//! States that a group must get out of by itself or by one command.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use ringfleet::local::{Kind, LocalConfig};
use ringfleet_proto::control::Durability;
use ringfleet_tests::bank::{self, Bank};
use ringfleet_tests::cluster::{PATIENCE, STEADY_LEASE_MS, TestCluster};
use ringfleet_tests::faults::preload::Library;
use rustix::process::{Pid, Resource, Rlimit, prlimit};

use super::{HOUR_MS, apply, ctl, host, printed, small, start_nodes};
use crate::support::{BINARY, run};

/// Two nodes that survive [`fail_writes`].
pub(super) fn limitable(config: &mut LocalConfig) {
    small(config);
    config.lease_ms = None;
    config.hosts = vec![host(&["sh", "-c", "trap '' XFSZ; exec \"$0\" \"$@\""]); 3];
}

/// Makes a node's writes fail, or work again. It can still read and delete.
pub(super) fn fail_writes(cluster: &TestCluster, node: &str, fail: bool) -> Result<()> {
    let pid = cluster.local.process(node)?.pid.and_then(Pid::from_raw).context("it runs")?;
    prlimit(Some(pid), Resource::Fsize, Rlimit { current: fail.then_some(0), maximum: None })?;
    Ok(())
}

pub(super) async fn until_status_says(cluster: &TestCluster, text: &str) -> Result<()> {
    cluster.until(text, async || Ok(String::from_utf8(ctl(cluster, "status")?.stdout)?.contains(text))).await
}

/// The files below a folder of the cluster's store.
pub(super) fn objects(cluster: &TestCluster, top: &str) -> Vec<PathBuf> {
    fn below(path: &Path) -> Vec<PathBuf> {
        match path.read_dir() {
            Ok(entries) => entries.flatten().flat_map(|entry| below(&entry.path())).collect(),
            Err(_) => Vec::from_iter(path.is_file().then(|| path.to_owned())),
        }
    }
    below(&cluster.local.folder().join("store").join(top))
}

#[test]
fn prune_deletes_a_deleted_group_only_when_told_to_and_never_a_running_one() {
    run(async |env| {
        let cluster = TestCluster::start(&env, BINARY, |config| {
            small(config);
            (config.nodes, config.lease_ms) = (1, Some(STEADY_LEASE_MS));
        })
        .await?;
        apply(&cluster, &super::counters())?;
        let deleted = bank::group(&cluster.client).await?.prefix;
        printed(&cluster, "delete counter", 0)?;
        ensure!(printed(&cluster, "checkpoint prune", 2)?.contains("name one with --store"));
        apply(&cluster, &super::counters())?;
        let running = bank::group(&cluster.client).await?.prefix;
        let left = || ["manifests", "data"].map(|top| !objects(&cluster, &format!("{top}/{deleted}")).is_empty());

        let listed = printed(&cluster, "checkpoint prune", 0)?;
        ensure!(listed.contains(&deleted) && !listed.contains(&running), "{listed}");
        ensure!(
            printed(&cluster, &format!("checkpoint prune {deleted} {running} --yes"), 3)?
                .contains("group default uses")
        );
        // So young a folder could be that of a running cluster with the same name.
        ensure!(printed(&cluster, "checkpoint prune --yes", 0)?.contains("name it to prune it"));
        ensure!(left() == [true; 2]);
        println!("{listed}{}", printed(&cluster, &format!("checkpoint prune {deleted} --yes"), 0)?);
        ensure!(left() == [false; 2] && printed(&cluster, "checkpoint prune", 0)? == "nothing to prune\n");
        printed(&cluster, "checkpoint verify", 0)?;
        cluster.stop().await
    });
}

#[test]
#[ignore = "full tier: durability"]
fn full_durability_a_node_that_cannot_write_is_drained_and_no_client_sees_an_error() {
    run(async |env| {
        let cluster = TestCluster::start(&env, BINARY, limitable).await?;
        let bank = Bank::open(&cluster, bank::manifest(Durability::Journal, 1_000)).await?;
        // A replay of the opening would race with the deposits, and reset their accounts.
        printed(&cluster, "checkpoint create", 0)?;
        let fault = async {
            bank.served(4).await;
            fail_writes(&cluster, "n2", true)?;
            until_status_says(&cluster, "ringfleet drain node n2").await?;
            printed(&cluster, "drain node n2 --no-wait", 0)?;
            cluster.until("n2 to be empty", async || Ok(cluster.node("n2").await?.shards == 0)).await?;
            let cause = bank::recovered(&cluster, 0).await?.recovery.context("a recovery")?.cause;
            ensure!(cause == "node n2 was drained and could not write to the store", "{cause}");
            bank.served(4).await;
            Ok(())
        };
        bank.during(fault).await.with_context(|| cluster.last_logs())?;
        bank.audit().await?;
        printed(&cluster, "checkpoint create", 0)?;
        printed(&cluster, "status --check", 0)?;
        cluster.stop().await
    });
}

#[test]
#[ignore = "full tier: durability"]
fn full_durability_a_lower_keep_frees_space_while_no_checkpoint_can_commit() {
    run(async |env| {
        let cluster = TestCluster::start(&env, BINARY, limitable).await?;
        let mut set = bank::manifest(Durability::Journal, HOUR_MS);
        let bank = Bank::open(&cluster, set.clone()).await?;
        for _ in 0..2 {
            printed(&cluster, "checkpoint create", 0)?;
        }
        ensure!(objects(&cluster, "manifests").len() == 3);
        let fail_all = |fail| ["n1", "n2"].into_iter().try_for_each(|node| fail_writes(&cluster, node, fail));
        fail_all(true)?;
        let free_space = async {
            until_status_says(&cluster, "File too large").await?;
            set.spec.recovery.keep = Some(1);
            apply(&cluster, &set)?;
            cluster.until("two checkpoints to go", async || Ok(objects(&cluster, "manifests").len() == 1)).await?;
            fail_all(false)
        };
        tokio::try_join!(bank.deposit(0), free_space)?;
        bank.audit().await?;
        printed(&cluster, "checkpoint verify", 0)?;
        cluster.stop().await
    });
}

#[test]
#[ignore = "full tier: durability"]
fn full_durability_a_deleted_journal_or_manifest_is_reported_and_replaced_from_the_live_state() {
    run(async |env| {
        let mut cluster = TestCluster::start(&env, BINARY, |config| {
            small(config);
            config.lease_ms = None;
        })
        .await?;
        let bank = Bank::open(&cluster, bank::manifest(Durability::Journal, HOUR_MS)).await?;
        let newest = async |cluster: &TestCluster| {
            anyhow::Ok(bank::group(&cluster.client).await?.checkpoints.pop().context("a checkpoint")?.checkpoint.id)
        };
        for top in ["journal", "manifests"] {
            bank.deposit(0).await?;
            let damaged = newest(&cluster).await?;
            // Retention may be deleting some too.
            objects(&cluster, top).into_iter().for_each(|path| _ = std::fs::remove_file(path));
            cluster.until("a new checkpoint", async || Ok(newest(&cluster).await? > damaged)).await?;
            until_status_says(&cluster, "found objects missing from the store").await?;
            printed(&cluster, "checkpoint verify", 0)?;
        }
        ensure!(cluster.metric("ringfleet_node_store_vanished_total").await? >= 2);
        cluster.local.kill("n2").await?;
        bank::recovered(&cluster, 0).await?;
        bank.audit().await?;
        cluster.stop().await
    });
}

#[test]
#[ignore = "full tier: durability"]
fn full_durability_state_that_was_stamped_an_hour_ahead_comes_back() {
    run(async |env| {
        let folder = tempfile::tempdir()?;
        let words = Library::build(folder.path())?.words("all")?;
        words.set_clock(HOUR_MS.into(), 0, 0)?;
        let mut cluster = TestCluster::start(&env, BINARY, |config| {
            small(config);
            config.hosts = vec![host(&Vec::from_iter(words.wrap().iter().map(String::as_str))); 3];
        })
        .await?;
        let mut bank = Bank::open(&cluster, bank::manifest(Durability::Journal, HOUR_MS)).await?;
        bank.deposit(0).await?;
        printed(&cluster, "checkpoint create", 0)?;
        bank.deposit(0).await?;
        for name in [cluster.names(Kind::Coordinator), cluster.names(Kind::Node)].concat() {
            cluster.local.kill(&name).await?;
        }
        words.set_clock(0, 0, 0)?;
        start_nodes(&mut cluster).await?;
        bank::recovered(&cluster, 0).await?;
        env.timeout(PATIENCE, bank.reconnect(&cluster)).await??;
        bank.audit().await?;
        ensure!(cluster.dead_lettered("stamp_ahead").await? == 0);
        cluster.stop().await
    });
}

#[test]
#[ignore = "full tier: durability"]
fn full_durability_a_group_moves_to_another_store_under_load_and_after_the_loss_of_its_own() {
    run(async |env| {
        let stores = tempfile::tempdir()?;
        let [second, third] = ["second", "third"].map(|name| stores.path().join(name));
        let mut cluster = TestCluster::start(&env, BINARY, |config| {
            small(config);
            config.lease_ms = None;
        })
        .await?;
        let first = cluster.local.folder().join("store");
        let bank = Bank::open_for_recoveries(&cluster, bank::manifest(Durability::Journal, 1_000)).await?;
        let planned = async {
            bank.served(4).await;
            printed(&cluster, &format!("checkpoint create --move-to {} --no-wait", second.display()), 0)?;
            ensure!(bank::recovered(&cluster, 0).await?.store.location == second.display().to_string());
            bank.served(4).await;
            Ok(())
        };
        bank.during(planned).await.with_context(|| cluster.last_logs())?;
        bank.audit().await?;
        let folder = bank::group(&cluster.client).await?.prefix;
        printed(&cluster, &format!("checkpoint prune {folder} --store {} --yes", first.display()), 0)?;
        ensure!(objects(&cluster, "data").is_empty());

        // Both nodes have executed tells that no store has.
        std::fs::rename(&second, stores.path().join("lost"))?;
        let rescue = async {
            until_status_says(&cluster, "--move-to URL").await?;
            println!("{}", printed(&cluster, &format!("checkpoint create --move-to {}", third.display()), 0)?);
            Ok(())
        };
        tokio::try_join!(bank.tell_deposits(48), rescue).with_context(|| cluster.last_logs())?;
        bank.audit().await?;

        // They restart with the first store as their setting.
        let before = bank::last_recovery(&cluster.client).await?;
        for name in cluster.names(Kind::Node) {
            cluster.local.kill(&name).await?;
        }
        start_nodes(&mut cluster).await?;
        ensure!(bank::recovered(&cluster, before).await?.store.location == third.display().to_string());
        bank.audit().await?;
        cluster.stop().await
    });
}
