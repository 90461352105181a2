//! An hour of load, checkpoints, migrations and kills, in which memory, descriptors and the store must stay flat.
//!
//! A process that is killed forgets its leaks, so the first node and the coordinators are spared, and those are watched.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use ringfleet::local::Kind;
use ringfleet_proto::control::{AdminVerb, Durability};
use ringfleet_seed::Rng;
use ringfleet_tests::bank::{self, Bank};
use ringfleet_tests::cluster::{PATIENCE, TestCluster};

use super::{LEASE_MS, printed, start_nodes};
use crate::support::{BINARY, run};

const MINUTES_VARIABLE: &str = "RINGFLEET_SOAK_MINUTES";
const MINUTES_DEFAULT: u64 = 60;
const INTERVAL_MS: u32 = 500;
/// The load between two kills.
const CALM: Duration = Duration::from_secs(4);
/// A series may grow by a tenth and by its slack: allocators and checkpoints move in steps.
const SLACKS: [(&str, u64); 3] = [("resident KiB", 4 << 10), ("descriptors", 4), ("store KiB", 256)];

/// Samples by subject and quantity.
type Series = BTreeMap<(String, &'static str), Vec<u64>>;

/// Objects vanish while this looks.
fn bytes_below(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| bytes_below(&entry.path())).sum(),
        Err(_) => fs::metadata(path).map_or(0, |file| file.len()),
    }
}

fn sample(cluster: &TestCluster, watched: &[String], series: &mut Series) -> Result<()> {
    let mut add =
        |subject: &str, quantity, value| series.entry((subject.to_owned(), quantity)).or_default().push(value);
    for name in watched {
        let pid = cluster.local.process(name)?.pid.with_context(|| format!("{name} has ended"))?;
        let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
        let kib = status.lines().find_map(|line| line.strip_prefix("RssAnon:")?.trim().strip_suffix(" kB"));
        add(name, "resident KiB", kib.with_context(|| format!("{name} has ended"))?.parse()?);
        add(name, "descriptors", fs::read_dir(format!("/proc/{pid}/fd"))?.count() as u64);
    }
    add("cluster", "store KiB", bytes_below(&cluster.local.folder().join("store")) >> 10);
    Ok(())
}

/// The medians of the second and the last quarter. Caches and bounded logs fill in the first.
fn before_and_after(samples: &[u64]) -> (u64, u64) {
    let quarter = samples.len() / 4;
    let median = |start: usize| {
        let mut part = samples[start..][..quarter].to_vec();
        *part.select_nth_unstable(quarter / 2).1
    };
    (median(quarter), median(samples.len() - quarter))
}

fn is_flat(samples: &[u64], slack: u64) -> bool {
    let (before, after) = before_and_after(samples);
    after <= before + before / 10 + slack
}

/// Gives the victim shards, lets the load run, kills it, and waits for the recovery.
async fn round(cluster: &mut TestCluster, bank: &Bank, rng: &mut Rng, victim: &str) -> Result<()> {
    let env = cluster.env.clone();
    // A node that keeps failing would wait minutes for shards.
    printed(cluster, &format!("uncordon {victim}"), 0)?;
    let has_shards = async || {
        cluster.client.call(AdminVerb::Rebalance { set: None, dry_run: false }, PATIENCE).await?;
        let directory = cluster.client.directory(PATIENCE).await?;
        let mut members = directory.members.iter().filter(|member| member.name == victim);
        Ok(members.any(|member| directory.shards.iter().any(|shard| shard.node == member.node)))
    };
    cluster.until("a shard to move to the victim", has_shards).await?;
    bank.served(4).await;
    env.sleep(CALM + Duration::from_millis(rng.below(INTERVAL_MS.into()))).await;
    let before = bank::last_recovery(&cluster.client).await?;
    cluster.local.kill(victim).await?;
    start_nodes(cluster).await?;
    bank::recovered(cluster, before).await.map(drop)
}

#[test]
#[ignore = "full tier: soak"]
fn full_soak_memory_descriptors_and_the_store_stay_flat() {
    run(async |env| {
        let minutes = std::env::var(MINUTES_VARIABLE).map_or(Ok(MINUTES_DEFAULT), |text| text.parse());
        let end = env.now() + Duration::from_secs(60 * minutes.context(MINUTES_VARIABLE)?);
        let mut cluster = TestCluster::start(&env, BINARY, |config| {
            (config.coordinators, config.nodes, config.workers, config.lease_ms) = (3, 3, 1, Some(LEASE_MS));
        })
        .await?;
        let bank = Bank::open_for_recoveries(&cluster, bank::manifest(Durability::Journal, INTERVAL_MS)).await?;
        let mut victims = cluster.names(Kind::Node);
        let watched = [cluster.names(Kind::Coordinator), vec![victims.remove(0)]].concat();
        let (mut series, mut kills, mut deposits) = (Series::new(), 0, 0);
        let mut rng = Rng::seeded();
        while env.now() < end || kills < 8 {
            let audited = async {
                bank.during(round(&mut cluster, &bank, &mut rng, &victims[kills % victims.len()])).await?;
                bank.audit().await
            }
            .await;
            deposits = audited.with_context(|| format!("kill {kills}\n{}", cluster.last_logs()))?;
            kills += 1;
            sample(&cluster, &watched, &mut series)?;
        }
        println!("{kills} kills, {deposits} deposits");
        let mut grown = Vec::new();
        for ((subject, quantity), samples) in &series {
            let (before, after) = before_and_after(samples);
            println!("{subject:>8} {quantity:<12} {before:>8} -> {after}");
            ensure!(before > 0, "{subject} had no {quantity}");
            if !is_flat(samples, BTreeMap::from(SLACKS)[quantity]) {
                grown.push(format!("{quantity} of {subject}: {samples:?}"));
            }
        }
        ensure!(grown.is_empty(), "these grew:\n{}", grown.join("\n"));
        cluster.stop().await
    });
}

#[test]
fn contrast_steady_growth_is_not_flat_but_a_warm_up_and_a_spike_are() {
    assert!(!is_flat(&Vec::from_iter(100..200), 4));
    assert!(is_flat(&Vec::from_iter((0..100).map(|at| if at == 90 { 9000 } else { at.min(20) * 10 })), 0));
}
