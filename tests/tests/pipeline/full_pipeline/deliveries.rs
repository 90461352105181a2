//! A Kafka sink that delivers at least once, and sinks without the envelope.

use std::collections::BTreeSet;
use std::ops::Range;

use anyhow::{Context as _, Result, ensure};
use rdkafka::Message;
use rdkafka::admin::{AdminOptions, AlterConfig, NewTopic, ResourceSpecifier, TopicReplication};
use rdkafka::message::{Headers, OwnedMessage};
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
use ringfleet::local::{Kind, LocalConfig};
use ringfleet_client::topics::Start;
use ringfleet_client::{Event, WhenSlow};
use ringfleet_env::Env;
use ringfleet_tests::cluster::PATIENCE;
use serde_json::{Value, json};

use crate::broker::{Broker, header};
use crate::outputs::parquet_rows;
use crate::rig::{Process, Rig, manifest, run, sink_with};

const TOPIC: &str = "nexmark.q4";
const LIVE: &str = "delivery: at_least_once";
const LIMIT: &str = "max.message.bytes";

/// Its set takes a checkpoint only when it is told to.
async fn sales(env: &Env) -> Result<Rig> {
    sales_with(env, |_| {}).await
}

async fn sales_with(env: &Env, change: impl FnOnce(&mut LocalConfig)) -> Result<Rig> {
    let spec = "type: nexmark.category, shards: 2, durability: snapshot, recovery: {interval_ms: 3600000}";
    Rig::start(env, &(manifest("ActorSet", "sales", spec) + &manifest("Topic", TOPIC, "")), change).await
}

/// Publishes averages of category 7 whose `auctions` are these numbers.
fn sell(rig: &Rig, auctions: Range<u64>) -> Result<()> {
    std::fs::write(rig.path("sold.jsonl"), "{\"key\": 7, \"price\": 5}\n".repeat(auctions.count()))?;
    rig.ctl("--deadline 60s load sales Sold sold.jsonl").map(drop)
}

/// Also waits until every sink has passed all of it.
async fn checkpoint(rig: &Rig) -> Result<()> {
    rig.ctl("--deadline 60s checkpoint create")?;
    let is_passed = async || {
        let topic = rig.cluster.client.topic(TOPIC, PATIENCE).await?;
        Ok(topic.subscribers.iter().all(|it| it.offset == topic.end))
    };
    rig.cluster.until("the sinks to commit", is_passed).await
}

async fn start(rig: &Rig, kafka: &str, fields: &str) -> Result<Process> {
    let process = rig.connect(&sink_with("out", TOPIC, &format!("kafka: {kafka}"), fields))?;
    process.until("out", |it| it["state"] == "running" && it["live"]["is_live"] != false).await?;
    Ok(process)
}

fn value(record: &OwnedMessage) -> Value {
    serde_json::from_slice(record.payload().unwrap()).unwrap()
}

fn auctions(records: &[OwnedMessage]) -> Vec<u64> {
    let count = |value: Value| value.get("fields").unwrap_or(&value)["auctions"].as_u64().unwrap();
    records.iter().map(value).map(count).collect()
}

fn without_repeats(numbers: &[u64]) -> Vec<u64> {
    let mut seen = BTreeSet::new();
    numbers.iter().copied().filter(|number| seen.insert(*number)).collect()
}

#[test]
#[ignore = "full tier: pipeline"]
fn kafka_gets_a_message_before_its_checkpoint_and_a_change_of_delivery_leaves_no_gap() {
    run(async |env| {
        let (rig, broker) = (sales(&env).await?, Broker::start(&env).await?);
        let (topic, session) = (broker.topic("averages", 3).await?, rig.cluster.session().await?);
        let (kafka, read) = (broker.spec(&topic), || broker.read(&topic, 3));
        let process = start(&rig, &kafka, "").await?;
        sell(&rig, 1..4)?;
        checkpoint(&rig).await?;
        sell(&rig, 4..6)?;
        drop(process);

        let process = start(&rig, &kafka, LIVE).await?;
        checkpoint(&rig).await?;
        let mut subscription = session.subscribe(TOPIC, WhenSlow::Skip, PATIENCE).await?;
        sell(&rig, 6..9)?;
        process.caught_up("out", 5).await?;
        let (records, Event::Message(published)) = (read()?, subscription.next().await?) else { panic!("a gap") };
        ensure!(auctions(&records) == Vec::from_iter(1..9), "{:?}", auctions(&records));
        let (record, id) = (&records[5], published.event_id());
        ensure!(record.key() == Some(&b"7"[..]) && header(record, "ringfleet.id") == id && value(record)["id"] == id);
        ensure!(record.headers().context("headers")?.count() == 2 && value(record).get("offset").is_none());
        checkpoint(&rig).await?;
        sell(&rig, 9..11)?;
        process.caught_up("out", 7).await?;
        drop(process);

        // The group in Kafka still has the offset of the first process.
        let _process = start(&rig, &kafka, "").await?;
        sell(&rig, 11..13)?;
        checkpoint(&rig).await?;
        let all = auctions(&read()?);
        ensure!(all == Vec::from_iter((1..11).chain(9..13)), "{all:?}");
        Ok(())
    });
}

#[test]
#[ignore = "full tier: pipeline"]
fn a_missed_message_is_not_the_last_of_its_key_and_the_repeats_end() {
    run(async |env| {
        let (rig, broker) = (sales(&env).await?, Broker::mock(&env)?);
        let topic = broker.topic("averages", 1).await?;
        sell(&rig, 1..2)?;
        let process = start(&rig, &broker.spec(&topic), LIVE).await?;
        for (number, sent) in [(2, 1), (3, 4)] {
            sell(&rig, number..number + 1)?;
            process.caught_up("out", sent).await?;
            checkpoint(&rig).await?;
        }
        let all = auctions(&broker.read(&topic, 1)?);
        ensure!(all == [2, 1, 2, 3], "{all:?}");
        Ok(())
    });
}

#[test]
#[ignore = "full tier: pipeline"]
fn kafka_lacks_no_durable_message_after_a_kill_of_each_process() {
    run(async |env| {
        let mut broker = Broker::start(&env).await?;
        let mut rig = sales_with(&env, |config| config.lease_ms = Some(5000)).await?;
        let topic = broker.topic("averages", 1).await?;
        let process = start(&rig, &broker.spec(&topic), LIVE).await?;
        sell(&rig, 1..4)?;
        checkpoint(&rig).await?;
        sell(&rig, 4..8)?;
        process.caught_up("out", 7).await?;
        for name in [Kind::Node, Kind::Coordinator].map(|kind| rig.cluster.names(kind).remove(0)) {
            rig.cluster.local.kill(&name).await?;
        }
        rig.cluster.local.start_all()?;
        let recovered = process.until("out", |it| it["live"]["undone"] == 4 && it["live"]["is_live"] == true).await;
        rig.cluster.explain(recovered).await?;

        broker.servers().kill(0);
        sell(&rig, 4..6)?;
        process.until("out", |it| it["reason"].as_str().is_some_and(|it| it.contains("Kafka"))).await?;
        rig.ctl("--deadline 60s checkpoint create")?;
        drop(process);
        sell(&rig, 6..7)?;
        broker.servers().launch(0)?;
        broker.servers().serves(0).await?;
        let _process = start(&rig, &broker.spec(&topic), LIVE).await?;
        checkpoint(&rig).await?;

        let records = broker.read(&topic, 1)?;
        ensure!(auctions(&records).starts_with(&[1, 2, 3, 4, 5, 6, 7, 4, 5]), "{:?}", auctions(&records));
        let ids = Vec::from_iter(records.iter().map(|record| header(record, "ringfleet.id")));
        let durable = rig.cluster.client.read_topic(TOPIC, Start::Earliest, PATIENCE).await?.read(PATIENCE).await?;
        ensure!(durable.len() == 6);
        for record in durable {
            let id = format!("{:x}.{:x}.{:x}", record.origin.set.0, record.key, record.timestamp.0);
            ensure!(ids.contains(&id), "offset {} is missing", record.offset);
        }
        Ok(())
    });
}

#[test]
#[ignore = "full tier: pipeline"]
fn live_messages_that_kafka_has_refused_are_sent_again_before_newer_ones() {
    run(async |env| {
        let (rig, broker) = (sales(&env).await?, Broker::mock(&env)?);
        let topic = broker.topic("averages", 1).await?;
        let process = start(&rig, &broker.spec(&topic), LIVE).await?;
        let refusal = [RDKafkaRespErr::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED];
        for (retries, first) in [(1, 1), (2, 7)] {
            broker.mock.as_ref().unwrap().request_errors(RDKafkaApiKey::Produce, &refusal);
            sell(&rig, first..first + 3)?;
            sell(&rig, first + 3..first + 6)?;
            process.until("out", |it| it["retries"] == retries && it["live"]["sent_live"] == first + 5).await?;
        }
        checkpoint(&rig).await?;
        let all = auctions(&broker.read(&topic, 1)?);
        ensure!(without_repeats(&all) == Vec::from_iter(1..13), "{all:?}");
        Ok(())
    });
}

#[test]
#[ignore = "full tier: pipeline"]
fn a_record_that_is_too_large_holds_the_sink_and_a_batch_that_is_too_large_is_split() {
    run(async |env| {
        let (rig, broker) = (sales(&env).await?, Broker::start(&env).await?);
        let (mut manifests, names) = (String::new(), ["live", "once"]);
        for (name, delivery) in names.into_iter().zip([LIVE, ""]) {
            broker.create(NewTopic::new(name, 1, TopicReplication::Fixed(1)).set(LIMIT, "80")).await?;
            manifests += &sink_with(name, TOPIC, &format!("kafka: {}", broker.spec(name)), delivery);
        }
        let process = rig.connect(&manifests)?;
        process.until("live", |it| it["live"]["is_live"] == true).await?;
        sell(&rig, 1..1001)?;
        rig.ctl("--deadline 60s checkpoint create")?;
        for name in names {
            let status = process.reports(name, "retrying", "a record is too large; raise the topic's").await?;
            ensure!(status["delivered"] == 0, "{status}");
        }
        sell(&rig, 1001..2001)?;
        for name in names {
            let raised = AlterConfig::new(ResourceSpecifier::Topic(name)).set(LIMIT, "5000");
            ensure!(broker.admin()?.alter_configs([&raised], &AdminOptions::new()).await?[0].is_ok());
        }
        checkpoint(&rig).await?;
        let (live, once) = (auctions(&broker.read("live", 1)?), auctions(&broker.read("once", 1)?));
        ensure!(without_repeats(&live) == Vec::from_iter(1..2001), "{live:?}");
        ensure!(once == Vec::from_iter(1..2001), "{once:?}");
        Ok(())
    });
}

#[test]
#[ignore = "full tier: pipeline"]
fn a_message_that_is_named_as_a_tombstone_has_a_key_and_no_value() {
    run(async |env| {
        let (rig, broker) = (sales(&env).await?, Broker::mock(&env)?);
        sell(&rig, 1..2)?;
        for (name, fields, has_value) in [
            ("whole", "tombstones: [Other, Average]", false),
            ("plain", "tombstones: [Average], envelope: false", false),
            ("other", "tombstones: [Other]", true),
        ] {
            let topic = broker.topic(name, 1).await?;
            let process = rig.connect(&sink_with(name, TOPIC, &format!("kafka: {}", broker.spec(&topic)), fields))?;
            rig.ctl("--deadline 60s checkpoint create")?;
            process.caught_up(name, 1).await?;
            if fields.contains("Other") {
                let warning = "no actor type publishes `Other` to nexmark.q4; its messages are: Average";
                process.reports(name, "running", warning).await?;
                ensure!(process.log().contains(warning), "{}", process.log());
            }
            let record = broker.read(&topic, 1)?.remove(0);
            ensure!(record.key() == Some(&b"7"[..]) && record.payload().is_some() == has_value, "{record:?}");
        }
        Ok(())
    });
}

#[test]
#[ignore = "full tier: pipeline"]
fn without_the_envelope_a_record_has_the_key_and_the_fields_also_through_a_full_queue() {
    run(async |env| {
        let (rig, broker) = (sales(&env).await?, Broker::start(&env).await?);
        let schema = r#"{"type": "record", "name": "Own", "fields": [{"name": "auctions", "type": "long"}]}"#;
        std::fs::write(rig.path("own.avsc"), schema)?;
        let kinds = [
            ("plain", "envelope: false".to_owned()),
            ("live", format!("envelope: false, {LIVE}")),
            ("avro", format!("envelope: false, {LIVE}, format: avro, schema: {{file: own.avsc}}")),
            ("whole", String::new()),
        ];
        let (mut manifests, mut topics) =
            (sink_with("files", TOPIC, "parquet: {interval: 100ms}", "envelope: false"), Vec::new());
        for (name, fields) in &kinds {
            let topic = broker.topic(name, 3).await?;
            let kafka = broker.spec(&topic).replace('}', ", properties: {queue.buffering.max.messages: '7'}}");
            manifests += &sink_with(name, TOPIC, &format!("kafka: {kafka}"), fields);
            topics.push(topic);
        }
        let process = rig.connect(&manifests)?;
        for name in ["files", "plain", "live", "avro", "whole"] {
            process.until(name, |it| it["state"] == "running" && it["live"]["is_live"] != false).await?;
        }
        sell(&rig, 1..61)?;
        checkpoint(&rig).await?;
        ensure!(!process.log().contains("QueueFull"), "{}", process.log());
        let whole = broker.read(&topics[3], 3)?;
        ensure!(auctions(&whole) == Vec::from_iter(1..61));
        for ((name, _), topic) in kinds.iter().zip(&topics).take(3) {
            let records = broker.read(topic, 3)?;
            ensure!(records.len() == 60, "{name} has {} records\n{}", records.len(), process.log());
            for (auctions, record) in (1..).zip(&records) {
                let is_right = match *name {
                    "avro" => record.payload() == Some(&[2 * auctions][..]),
                    _ => value(record) == json!({ "category": 7, "price": 5, "auctions": auctions }),
                };
                ensure!(is_right && record.headers().is_none_or(|it| it.count() == 0), "{name}: {record:?}");
                ensure!((record.key(), record.partition()) == (whole[0].key(), whole[0].partition()));
            }
        }
        let folder = rig.path("store/sinks/files");
        ensure!(parquet_rows(&folder, &["key", "auctions"])?[59] == ["7", "60"]);
        ensure!(parquet_rows(&folder, &["_offset"]).is_err());
        Ok(())
    });
}
