//! From a named producer through actors on a GPU to a durable topic, each record takes effect once (C5).

use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use ringfleet::app::Cluster;
use ringfleet::cmd::apply;
use ringfleet_actors::nexmark::category::{Average, Category, Sold};
use ringfleet_client::Producer;
use ringfleet_client::topics::{Record, Start, TopicSpec};
use ringfleet_link::Role;
use ringfleet_proto::control::{ActorSet, AdminVerb, Durability};
use ringfleet_tests::bank;
use ringfleet_tests::cluster::{PATIENCE, TestCluster, with_apps};

use crate::recovery::part;
use crate::support::run;
use crate::{binary, emulated};

const SET: &str = "sales";
const TOPIC: &str = "nexmark.q4";
const KEYS: u64 = 20;

/// The set takes checkpoints only when asked.
async fn declare(cluster: &TestCluster) -> Result<()> {
    cluster.client.apply_topic(TopicSpec::new(TOPIC), PATIENCE).await?;
    let mut set = ActorSet::new(SET, "nexmark.category").with_policy(Default::default());
    (set.spec.shards, set.spec.durability, set.spec.recovery.interval_ms) = (4, Durability::Journal, Some(3_600_000));
    let context = cluster.local.context(Role::Operator);
    let operator = Cluster::of(&cluster.env, &context, PATIENCE)?;
    let (set, policy) = set.split();
    apply::apply_with_policy(&operator, set, policy, "the test", true).await?;
    Ok(())
}

/// Record `n` sells for `n` in the category `n % KEYS`.
async fn sell(producer: &mut Producer, records: Range<u64>) -> Result<()> {
    let (positions, keys): (Vec<_>, Vec<_>) = records.clone().map(|at| (at, at % KEYS)).unzip();
    let messages: Vec<_> = records.map(|price| Sold { price }).collect();
    producer.send_columns::<Category, _>(0, &positions, &keys, &messages).await?;
    Ok(producer.flush().await?)
}

/// Takes a checkpoint and reads the topic, which must have the running average after each of so many records.
async fn audit(cluster: &TestCluster, records: u64) -> Result<Vec<Record>> {
    cluster.client.call(AdminVerb::Checkpoint { group: "default".into() }, PATIENCE).await?;
    cluster.until("the commit", async || Ok(cluster.client.topic(TOPIC, PATIENCE).await?.end >= records)).await?;
    let (mut reader, mut all) = (cluster.client.read_topic(TOPIC, Start::Earliest, PATIENCE).await?, Vec::new());
    while reader.offset() < reader.info().end {
        all.extend(reader.read(Duration::ZERO).await?);
    }
    let mut counts = [0; KEYS as usize];
    for record in &all {
        let (average, count) = (record.decode::<Average>().context("an average")?, &mut counts[record.key as usize]);
        let expected = (record.key, record.key + *count * KEYS / 2, *count + 1);
        ensure!((average.category, average.price, average.auctions) == expected, "C5: {record:?}, not {expected:?}");
        *count += 1;
    }
    ensure!(counts == [records / KEYS; KEYS as usize], "C5: {records} records have left {counts:?}");
    Ok(all)
}

#[test]
#[ignore = "needs a GPU"]
fn a_killed_device_process_neither_loses_nor_repeats_a_record() {
    run(async |env| {
        let cluster = TestCluster::start(
            &env,
            binary(),
            with_apps(&["nexmark"], |config| {
                (config.coordinators, config.nodes, config.devices) = (1, 1, vec!["gpu:0".to_owned()]);
            }),
        )
        .await?;
        let before_the_kill = async {
            declare(&cluster).await?;
            let mut producer = cluster.client.producer(SET, "feed", PATIENCE).await?;
            sell(&mut producer, 0..1000).await?;
            let committed = audit(&cluster, 1000).await?;
            // Only the journal has these.
            sell(&mut producer, 1000..2000).await?;
            ensure!(cluster.client.topic(TOPIC, PATIENCE).await?.end == 1000, "C5: visible before its checkpoint");
            Ok(committed)
        };
        let committed = part(&cluster, "the first records", before_the_kill).await?;

        let recovery = bank::last_recovery(&cluster.client).await?;
        crate::kill(&cluster, 0)?;
        part(&cluster, "the recovery", bank::recovered(&cluster, recovery)).await?;

        let from_the_beginning = async {
            let mut producer = cluster.client.producer(SET, "feed", PATIENCE).await?;
            sell(&mut producer, 0..3000).await?;
            ensure!(producer.repeats() == 2000, "{} repeats", producer.repeats());
            ensure!(audit(&cluster, 3000).await?.starts_with(&committed), "C5: an offset has another message");
            Ok(())
        };
        part(&cluster, "all records again", from_the_beginning).await?;
        cluster.stop().await
    });
}

#[test]
#[ignore = "full tier: durability"]
fn full_durability_a_pipeline_on_an_emulated_gpu() {
    emulated::run(1, module_path!(), &["a_killed_device_process_neither_loses_nor_repeats_a_record"]);
}
