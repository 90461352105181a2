//! Kafka into a set.

use std::sync::Arc;

use anyhow::{Result, ensure};
use arrow_array::{ArrayRef, Int64Array, RecordBatch, StringArray};
use arrow_ipc::writer::StreamWriter;
use rdkafka::consumer::Consumer;
use rdkafka::{Message, Offset};
use ringfleet_env::Env;
use ringfleet_tests::cluster::PATIENCE;

use crate::broker::{Broker, header, list};
use crate::rig::{Rig, run, set, source};

const ONE: Option<&[u8]> = Some(crate::broker::ONE);

pub async fn counters(env: &Env) -> Result<Rig> {
    Rig::start(env, &set("counter", "durability: journal"), |_| {}).await
}

pub fn into_counter(broker: &Broker, topic: &str, more: &str) -> String {
    source("in", &format!("kafka: {}, set: counter, message: Add, {more}", broker.spec(topic)))
}

#[test]
#[ignore = "full tier: pipeline"]
fn each_record_counts_once_and_a_bad_one_stops_the_source_or_goes_to_the_dead_letter_topic() {
    run(async |env| {
        let (rig, broker) =
            (Rig::start(&env, &set("counter", "durability: journal"), |_| {}).await?, Broker::start(&env).await?);
        let (topic, dead) = (broker.topic("adds", 2).await?, broker.topic("dead", 1).await?);
        for value in [ONE, None, ONE, Some(br#"{"amount": "many"}"#), ONE, Some(b"\xff")] {
            broker.send(&topic, 1, "7", value)?;
        }
        broker.flush()?;
        let log = rig.connect(&into_counter(&broker, &topic, ""))?.exits(1).await?;
        ensure!(log.contains(&format!("offset 3 of Kafka topic {topic}, partition 1: member `amount`")), "{log}");
        ensure!(rig.counted(&[7]).await? == (2, 2));
        let shown = rig.ctl("connector status")?;
        ensure!(log.contains("many") && shown.contains("reading offset 3") && !shown.contains("many"), "{shown}");

        let manifest = into_counter(&broker, &topic, &format!("dead_letter_topic: {dead}"));
        let first = rig.connect(&manifest)?;
        ensure!(first.caught_up("in", 1).await?["dead_letters"] == 2);
        let letters = broker.read(&dead, 1)?;
        ensure!(Vec::from_iter(letters.iter().map(|it| header(it, "ringfleet.source.offset"))) == ["3", "5"]);
        ensure!(header(&letters[1], "ringfleet.error").contains("not UTF-8"));
        ensure!((letters[1].key(), letters[1].payload()) == (Some(&b"7"[..]), Some(&b"\xff"[..])));
        let group = broker.consumer(&topic, &[])?;
        let committed =
            || group.committed_offsets(list(&topic, 2, Offset::Invalid)?, PATIENCE).map_err(anyhow::Error::from);
        rig.cluster
            .until("the group's offset", async || Ok(committed()?.elements()[1].offset() == Offset::Offset(6)))
            .await?;
        let metrics = first.page("/metrics").await?;
        ensure!(metrics.contains("ringfleet_connector_lag{connector=\"in\",partition=\"1\"} 0\n"), "{metrics}");

        let is_listed =
            async || Ok(rig.ctl("connector status --check").is_ok_and(|table| table.contains("set:counter  running")));
        rig.cluster.until("the connector's report", is_listed).await?;

        let second = rig.connect(&manifest)?;
        let log = first.exits(1).await?;
        ensure!(log.contains("error: running connector in: sending to the cluster"), "{log}");
        (0..100).try_for_each(|number| broker.send(&topic, number % 2, "7", ONE))?;
        broker.flush()?;
        second.caught_up("in", 100).await?;
        ensure!(rig.counted(&[7]).await? == (103, 103) && broker.read(&dead, 1)?.len() == 2);
        second.terminate().await.map(drop)
    });
}

fn arrow(users: &[&str], cents: &[i64]) -> Result<Vec<u8>> {
    let users: ArrayRef = Arc::new(StringArray::from(users.to_vec()));
    let batch = RecordBatch::try_from_iter([("user", users), ("cents", Arc::new(Int64Array::from(cents.to_vec())))])?;
    let mut writer = StreamWriter::try_new(Vec::new(), &batch.schema())?;
    writer.write(&batch)?;
    Ok(writer.into_inner()?)
}

#[test]
#[ignore = "full tier: pipeline"]
fn arrow_rows_reach_text_keys_and_latest_counts_only_at_the_first_start() {
    run(async |env| {
        let rig = Rig::start(&env, &set("counter", "durability: snapshot, key_type: text"), |_| {}).await?;
        let broker = Broker::start(&env).await?;
        let topic = broker.topic("batches", 2).await?;
        broker.send(&topic, 0, "", Some(&arrow(&["old"], &[1])?))?;
        broker.flush()?;
        let manifest =
            into_counter(&broker, &topic, "format: arrow, key: {field: user}, columns: {amount: cents}, start: latest");
        let process = rig.connect(&manifest)?;
        process.caught_up("in", 0).await?;
        drop(process);

        broker.send(&topic, 0, "", Some(&arrow(&["ann", "bø", "ann"], &[10, 20, 30])?))?;
        broker.send(&topic, 1, "", Some(&arrow(&["bø"; 10_000], &[1; 10_000])?))?;
        broker.flush()?;
        rig.connect(&manifest)?.caught_up("in", 10_003).await?;
        let export = rig.ctl("export counter --format csv")?;
        let mut rows = Vec::from_iter(export.lines().skip(1));
        rows.sort_unstable();
        ensure!(rows == ["ann,40,2", "bø,10020,10001"], "{export}");
        Ok(())
    });
}

#[test]
#[ignore = "full tier: pipeline"]
fn records_that_expired_unread_stop_the_source_unless_it_may_skip_them() {
    run(async |env| {
        let (rig, broker) =
            (Rig::start(&env, &set("counter", "durability: journal"), |_| {}).await?, Broker::mock(&env)?);
        let topic = broker.topic("short", 1).await?;
        rig.connect(&into_counter(&broker, &topic, "start: latest"))?.caught_up("in", 0).await?;
        // More than the mock keeps, even compressed.
        for _ in 0..24 {
            let noise: String = (0..25_000).map(|_| format!("{:016x}", env.random_u64())).collect();
            broker.send(&topic, 0, "7", Some(format!(r#"{{"amount": 1, "noise": "{noise}"}}"#).as_bytes()))?;
        }
        broker.flush()?;
        let kept = broker.read(&topic, 1)?.len() as u64;
        let log = rig.connect(&into_counter(&broker, &topic, ""))?.exits(1).await?;
        ensure!(log.contains(&format!("Kafka has deleted offsets 0 to {} unread", 23 - kept)), "{log}");
        let status = rig.connect(&into_counter(&broker, &topic, "when_expired: skip"))?.caught_up("in", kept).await?;
        ensure!(status["skipped"] == 24 - kept && rig.counted(&[7]).await?.1 == kept, "{status}");
        Ok(())
    });
}

#[test]
#[ignore = "full tier: pipeline"]
fn a_source_waits_at_a_full_shard_and_goes_on_when_the_limit_is_raised() {
    run(async |env| {
        let counters = |max_actors: u32| set("counter", &format!("durability: journal, max_actors: {max_actors}"));
        let (rig, broker) = (Rig::start(&env, &counters(150), |_| {}).await?, Broker::start(&env).await?);
        let (topic, dead) = (broker.topic("adds", 2).await?, broker.topic("dead", 1).await?);
        (0..600).try_for_each(|key| broker.send(&topic, key % 2, &key.to_string(), ONE))?;
        broker.flush()?;
        let process = rig.connect(&into_counter(&broker, &topic, &format!("dead_letter_topic: {dead}")))?;
        let waiting = process.reports("in", "retrying", "raise its spec.max_actors").await?;
        ensure!(waiting["delivered"].as_u64() <= Some(150) && waiting["lag"].as_u64() >= Some(450), "{waiting}");
        std::fs::write(rig.path("sets.yaml"), counters(4000))?;
        rig.ctl("--deadline 60s apply -f sets.yaml")?;
        ensure!(process.caught_up("in", 600).await?["dead_letters"] == 0);
        ensure!(rig.counted(&Vec::from_iter(0..600)).await? == (600, 600));
        process.terminate().await.map(drop)
    });
}
