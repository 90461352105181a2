//! Nodes are killed while clients deposit: no client sees an error, and no acknowledged deposit is lost or doubled.

use std::time::Duration;

use anyhow::{Context as _, Result};
use ringfleet::local::{Kind, LocalConfig};
use ringfleet_env::Env;
use ringfleet_proto::control::{AdminVerb, Durability};
use ringfleet_seed::Rng;
use ringfleet_tests::bank::{self, Bank};
use ringfleet_tests::cluster::{PATIENCE, TestCluster};

use super::minio::Minio;
use super::{LEASE_MS, start_nodes};
use crate::support::{BINARY, run};

/// Kills between two audits.
const AUDIT_EVERY: u32 = 10;
const INTERVAL_MS: u32 = 300;

/// Kills a random node that has shards.
async fn kill_owner(cluster: &mut TestCluster, rng: &mut Rng) -> Result<()> {
    let directory = cluster.client.directory(PATIENCE).await?;
    let owned =
        directory.shards.iter().filter_map(|shard| directory.members.iter().find(|node| node.node == shard.node));
    let owners: Vec<_> = owned.collect();
    let victim = owners.get(rng.below(owners.len().max(1) as u64) as usize);
    Ok(cluster.local.kill(&victim.context("no node has a shard")?.name).await?)
}

/// One kill at a random moment of the checkpoint interval, often during migrations, and sometimes with more than one victim.
async fn kill_and_recover(cluster: &mut TestCluster, bank: &Bank, rng: &mut Rng, number: u32) -> Result<u64> {
    let env = cluster.env.clone();
    bank.served(4).await;
    cluster.client.call(AdminVerb::Rebalance { set: None, dry_run: false }, PATIENCE).await?;
    env.sleep(Duration::from_millis(rng.below(2 * u64::from(INTERVAL_MS)))).await;
    let before = bank::last_recovery(&cluster.client).await?;
    kill_owner(cluster, rng).await?;
    match number % 8 {
        2 => {
            for name in cluster.names(Kind::Node) {
                cluster.local.kill(&name).await?;
            }
        }
        4 => {
            let has_begun = async || Ok(bank::last_recovery(&cluster.client).await? > before);
            cluster.until("the recovery to begin", has_begun).await?;
            env.sleep(Duration::from_millis(rng.below(600))).await;
            kill_owner(cluster, rng).await?;
        }
        6 => {
            let leader = cluster.leader().await?;
            cluster.local.kill(&leader).await?;
        }
        _ => {}
    }
    start_nodes(cluster).await?;
    Ok(bank::recovered(cluster, before).await?.recovery.map_or(0, |recovery| recovery.replayed))
}

async fn survive(env: &Env, kills: u32, change: impl FnOnce(&mut LocalConfig)) -> Result<()> {
    let mut cluster = TestCluster::start(env, BINARY, |config| {
        (config.workers, config.lease_ms) = (1, Some(LEASE_MS));
        change(config);
    })
    .await?;
    let bank = Bank::open_for_recoveries(&cluster, bank::manifest(Durability::Journal, INTERVAL_MS)).await?;
    let (started, mut replayed, mut rng) = (env.now(), 0, Rng::seeded());
    for first in (1..=kills).step_by(AUDIT_EVERY as usize) {
        let last = kills.min(first + AUDIT_EVERY - 1);
        let faults = async {
            for number in first..=last {
                replayed += kill_and_recover(&mut cluster, &bank, &mut rng, number)
                    .await
                    .with_context(|| format!("kill {number}"))?;
            }
            Ok(())
        };
        let audited = async {
            bank.during(faults).await?;
            bank.audit().await
        }
        .await;
        let deposits = audited.with_context(|| cluster.last_logs())?;
        println!("{last} kills, {deposits} deposits, {replayed} messages replayed, {:.0?}", env.now() - started);
    }
    cluster.stop().await
}

#[test]
fn the_bank_survives_the_loss_of_one_node_and_of_all() {
    run(async |env| survive(&env, 2, |config| config.coordinators = 1).await);
}

#[test]
#[ignore = "full tier: durability"]
fn full_durability_200_kills_with_a_folder() {
    run(async |env| survive(&env, 200, |_| {}).await);
}

#[test]
#[ignore = "full tier: durability"]
fn full_durability_200_kills_with_minio() {
    run(async |env| {
        let minio = Minio::start(&env).await?;
        survive(&env, 200, |config| minio.serve(config)).await
    });
}
