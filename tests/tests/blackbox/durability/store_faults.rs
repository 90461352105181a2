//! A store that is slow, absent, full, damaged or another one: clients wait, `status` says why, and nothing false is acknowledged.

use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use ringfleet::local::Kind;
use ringfleet_proto::control::Durability;
use ringfleet_tests::bank::{self, Bank};
use ringfleet_tests::cluster::{PATIENCE, STEADY_LEASE_MS, TestCluster};
use rustix::process::{Pid, Resource, Rlimit, Signal, prlimit};

use super::minio::Minio;
use super::{ctl, host, printed, small, start_nodes, stop_nodes};
use crate::support::{BINARY, run};

/// Checks that a deposit is not acknowledged before `status` names the cause, and that it is once `repair` has run.
async fn waits(cluster: &TestCluster, bank: &Bank, cause: &str, repair: impl FnOnce() -> Result<()>) -> Result<()> {
    let (mut deposit, mut status) = (pin!(bank.deposit(0)), String::new());
    let names_it = async || {
        let output = ctl(cluster, "status --check")?;
        status = String::from_utf8(output.stdout)?;
        Ok(output.status.code() == Some(1) && status.contains(cause))
    };
    let named = tokio::select! {
        biased;
        done = &mut deposit => anyhow::bail!("C5: a deposit ended with {done:?} while the store had this fault: {cause}"),
        named = cluster.until("status to name the cause", names_it) => named,
    };
    named.with_context(|| format!("{cause}, in {status}"))?;
    println!("{status}");
    repair()?;
    deposit.await?;
    bank.audit().await.map(drop)
}

/// Limits the size of the files that the nodes write. At 0 every write fails, as on a full disk.
fn limit_files(cluster: &TestCluster, bytes: Option<u64>) -> Result<()> {
    for node in cluster.local.nodes() {
        let limit = Rlimit { current: bytes, maximum: None };
        prlimit(Some(node.pid.and_then(Pid::from_raw).context("it runs")?), Resource::Fsize, limit)?;
    }
    Ok(())
}

/// An index of the last checkpoint, and its key.
async fn last_index(cluster: &TestCluster, store: &Path) -> Result<(PathBuf, String)> {
    let last = bank::group(&cluster.client).await?.checkpoints.pop().context("a checkpoint")?.checkpoint;
    let files = std::fs::read_dir(store.join(format!("data/{}/{:020}", last.prefix, last.id)))?.flatten();
    let path = files.map(|file| file.path()).find(|path| path.extension().is_some_and(|kind| kind == "index"));
    let path = path.context("an index")?;
    let key = path.strip_prefix(store)?.display().to_string();
    Ok((path, key))
}

#[test]
fn a_store_that_is_absent_full_or_corrupt_holds_clients_back_until_it_is_repaired() {
    run(async |env| {
        let mut cluster = TestCluster::start(&env, BINARY, |config| {
            small(config);
            config.lease_ms = Some(STEADY_LEASE_MS);
            config.hosts = vec![host(&["sh", "-c", "trap '' XFSZ; exec \"$0\" \"$@\""]); 3];
        })
        .await?;
        let bank = Bank::open_for_recoveries(&cluster, bank::manifest(Durability::Journal, 300)).await?;
        let (store, away) = (cluster.local.folder().join("store"), cluster.local.folder().join("away"));
        bank.deposit(0).await?;

        std::fs::rename(&store, &away)?;
        let remount = || {
            // A write that was under way may have created the folder again. A mount would hide it.
            if store.exists() {
                std::fs::remove_dir_all(&store)?;
            }
            Ok(std::fs::rename(&away, &store)?)
        };
        waits(&cluster, &bank, "moved, emptied or unmounted", remount).await?;
        limit_files(&cluster, Some(0))?;
        waits(&cluster, &bank, "File too large", || limit_files(&cluster, None)).await?;

        stop_nodes(&mut cluster).await?;
        let (path, key) = last_index(&cluster, &store).await?;
        let intact = std::fs::read(&path)?;
        let mut damaged = intact.clone();
        damaged[intact.len() / 2] ^= 1;
        std::fs::write(&path, damaged)?;
        let corrupt = format!("object {key} in the store is corrupt");
        let folder = bank::group(&cluster.client).await?.prefix;
        for command in ["verify".to_owned(), format!("restore {folder} --store {}", store.display())] {
            let text = printed(&cluster, &format!("checkpoint {command}"), 1)?;
            ensure!(text.contains(&corrupt), "{text}");
        }
        cluster.local.start_all()?;
        waits(&cluster, &bank, &corrupt, || Ok(std::fs::write(&path, intact)?)).await?;
        start_nodes(&mut cluster).await?;
        cluster.stop().await
    });
}

#[test]
fn the_checkpoint_after_a_deletion_of_packs_restores_every_actor() {
    run(async |env| {
        let mut cluster = TestCluster::start(&env, BINARY, small).await?;
        let bank = Bank::open(&cluster, bank::manifest(Durability::Journal, 600_000)).await?;
        bank.deposit(0).await?;
        bank.audit().await?;
        printed(&cluster, "checkpoint create", 0)?;
        let last = bank::group(&cluster.client).await?.checkpoints.pop().context("a checkpoint")?.checkpoint;
        let data = cluster.local.folder().join("store/data").join(&last.prefix);
        for folder in std::fs::read_dir(data)?.flatten() {
            // Retention may be deleting it too.
            let files = std::fs::read_dir(folder.path()).into_iter().flatten().flatten().map(|file| file.path());
            files
                .filter(|path| path.extension().is_some_and(|kind| kind == "pack"))
                .for_each(|path| _ = std::fs::remove_file(path));
        }
        ensure!(printed(&cluster, "checkpoint verify", 1)?.contains(".pack is missing"));

        printed(&cluster, "checkpoint create", 0)?;
        printed(&cluster, "checkpoint verify", 0)?;
        let before = bank::last_recovery(&cluster.client).await?;
        let victim = if cluster.node("n1").await?.shards > 0 { "n1" } else { "n2" };
        cluster.local.kill(victim).await?;
        bank::recovered(&cluster, before).await?;
        bank.audit().await?;
        cluster.stop().await
    });
}

#[test]
#[ignore = "full tier: durability"]
fn full_durability_a_stalled_s3_server_holds_clients_back_until_it_answers() {
    run(async |env| {
        let minio = Minio::start(&env).await?;
        let cluster = TestCluster::start(&env, BINARY, |config| {
            small(config);
            config.lease_ms = None;
            minio.serve(config);
        })
        .await?;
        let bank = Bank::open_for_recoveries(&cluster, bank::manifest(Durability::Journal, 300)).await?;
        bank.deposit(0).await?;
        minio.signal(Signal::STOP)?;
        waits(&cluster, &bank, "the store is slow", || minio.signal(Signal::CONT)).await?;
        cluster.stop().await
    });
}

#[test]
fn a_node_with_an_old_copy_of_the_store_acknowledges_nothing() {
    run(async |env| {
        let folder = tempfile::tempdir()?;
        let (link, copy) = (folder.path().join("store"), folder.path().join("copy"));
        let mut cluster = TestCluster::start(&env, BINARY, |config| {
            small(config);
            config.lease_ms = None;
            config.hosts = vec![host(&[]), host(&[]), host(&["env", &format!("RINGFLEET_STORE={}", link.display())])];
        })
        .await?;
        let store = cluster.local.folder().join("store");
        cluster.local.kill("n2").await?;
        std::fs::remove_dir_all(&link)?;
        ensure!(Command::new("cp").arg("-a").args([&store, &link]).status()?.success());
        cluster
            .until("n2 to be lost", async || Ok(cluster.client.directory(PATIENCE).await?.members.len() == 1))
            .await?;
        let mut set = bank::manifest(Durability::Journal, 600_000);
        set.spec.shards = 1;
        let bank = Bank::open(&cluster, set).await?;
        bank.deposit(0).await?;

        start_nodes(&mut cluster).await?;
        printed(&cluster, "drain node n1", 0)?;
        let share = || {
            std::fs::rename(&link, &copy)?;
            Ok(std::os::unix::fs::symlink(&store, &link)?)
        };
        waits(&cluster, &bank, "an old copy of the store", share).await?;
        cluster.stop().await
    });
}

#[test]
fn nodes_that_do_not_share_a_store_get_no_durable_set() {
    run(async |env| {
        let other = tempfile::tempdir()?;
        let cluster = TestCluster::start(&env, BINARY, |config| {
            small(config);
            (config.nodes, config.lease_ms) = (3, Some(STEADY_LEASE_MS));
            let with = |store: &str| host(&["env", &format!("RINGFLEET_STORE={store}")]);
            config.hosts = vec![host(&[]), host(&[]), with(&other.path().display().to_string()), with("none")];
        })
        .await?;
        let (mut set, file) = (bank::manifest(Durability::Journal, 300), other.path().join("bank.json"));
        std::fs::write(&file, serde_json::to_vec(&set)?)?;
        let refusal = printed(&cluster, &format!("apply -f {}", file.display()), 3)?;
        for part in ["must share one store", "n3: no store", "n2: store ", &format!("at {}", other.path().display())] {
            ensure!(refusal.contains(part), "{part}, in {refusal}");
        }

        set.spec.placement.nodes = cluster.names(Kind::Node)[..1].to_vec();
        Bank::open(&cluster, set).await?;
        let text = printed(&cluster, &format!("apply -f {}", file.display()), 0)?;
        ensure!(text.contains("get none of its shards: n2, n3"), "{text}");
        let refusal = printed(&cluster, "move shard bank/0 --to n2", 3)?;
        ensure!(refusal.contains("n2 uses another store"), "{refusal}");
        cluster.stop().await
    });
}
