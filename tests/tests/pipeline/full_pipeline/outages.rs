//! An end that is away or slow holds the connector back, shows in its status, and loses nothing.

use anyhow::ensure;
use ringfleet::local::{Kind, Signal};

use super::sinks::{TOPIC, notebook, publish};
use crate::broker::{Broker, header};
use crate::outputs::Webhook;
use crate::rig::{Rig, run, set, sink, source};

#[test]
#[ignore = "full tier: pipeline"]
fn a_source_waits_for_its_broker_and_for_the_cluster() {
    run(async |env| {
        let mut rig = Rig::start(&env, &set("counter", "durability: journal"), |_| {}).await?;
        let broker = Broker::mock(&env)?;
        let (topic, mock) = (broker.topic("adds", 2).await?, broker.mock.as_ref().unwrap());
        let add = |count| {
            // A producer that was connected during the outage can stay stuck after it.
            let broker = broker.client()?;
            (0..count).try_for_each(|number| broker.send(&topic, number % 2, "7", Some(br#"{"amount": 1}"#)))?;
            broker.flush()
        };
        add(10)?;
        let process =
            rig.connect(&source("in", &format!("kafka: {}, set: counter, message: Add", broker.spec(&topic))))?;
        process.caught_up("in", 10).await?;

        mock.broker_down(1)?;
        process.reports("in", "retrying", "looking up Kafka topic").await?;
        process.reports("in", "retrying", &broker.address).await?;
        ensure!(process.page("/readyz").await.is_err() && process.page("/livez").await.is_ok());
        let table = rig.ctl(&format!("connector status {}", process.address))?;
        ensure!(table.contains("retrying") && table.contains(&broker.address), "{table}");
        ensure!(rig.ctl(&format!("connector status --check {}", process.address)).is_err());
        mock.broker_up(1)?;
        add(10)?;
        process.caught_up("in", 20).await?;

        let node = rig.cluster.names(Kind::Node).remove(0);
        rig.cluster.local.signal(&node, Signal::STOP)?;
        add(1000)?;
        process.reports("in", "backpressure", "waiting for the cluster").await?;
        process.until("in", |it| it["lag"] == 1000).await?;
        rig.cluster.local.signal(&node, Signal::CONT)?;
        process.until("in", |it| it["state"] == "running" && it["lag"] == 0).await?;
        ensure!(rig.counted(&[7]).await? == (1020, 1020));
        Ok(())
    });
}

#[test]
#[ignore = "full tier: pipeline"]
fn a_webhook_that_is_slow_or_refuses_gets_everything_in_order() {
    run(async |env| {
        let (rig, webhook) = (notebook(&env).await?, Webhook::start()?);
        let to = "webhook: {url: {env: URL}, headers: {Authorization: {env: TOKEN}}, batch_max: 7, timeout: 5m}";
        let variables = [("URL", &*format!("{}/horse", webhook.url)), ("TOKEN", "Bearer horse")];
        webhook.answer(None);
        publish(&rig, 0..50).await?;
        let process = rig.connect_with(&sink("out", TOPIC, to), &variables)?;
        process.reports("out", "backpressure", "waiting for the webhook").await?;
        publish(&rig, 50..100).await?;
        process.until("out", |it| it["lag"] == 100 && it["delivered"] == 0).await?;
        ensure!(webhook.inbox().requests == 1);

        for status in [503, 302, 400] {
            webhook.answer(Some(status));
            process
                .reports("out", "retrying", &format!("posting offset 0 to the webhook: it answered {status}"))
                .await?;
        }
        webhook.answer(Some(200));
        process.caught_up("out", 100).await?;
        let log = process.terminate().await?;
        let inbox = webhook.inbox();
        ensure!(inbox.accepted.iter().map(|it| it["fields"]["id"].as_u64()).eq((0..100).map(Some)));
        ensure!(inbox.head.starts_with("POST /hook/horse ") && inbox.head.contains("authorization: Bearer horse"));
        ensure!(!log.contains("horse"), "{log}");
        Ok(())
    });
}

#[test]
#[ignore = "full tier: pipeline"]
fn a_kafka_sink_waits_for_its_broker() {
    run(async |env| {
        let (rig, broker) = (notebook(&env).await?, Broker::mock(&env)?);
        let (topic, mock) = (broker.topic("memos", 1).await?, broker.mock.as_ref().unwrap());
        let process = rig.connect(&sink("out", TOPIC, &format!("kafka: {}", broker.spec(&topic))))?;
        process.caught_up("out", 0).await?;
        mock.broker_down(1)?;
        publish(&rig, 0..20).await?;
        process.reports("out", "retrying", &broker.address).await?;
        process.until("out", |it| it["lag"] == 20).await?;
        mock.broker_up(1)?;
        process.caught_up("out", 20).await?;
        let offsets = Vec::from_iter(broker.read(&topic, 1)?.iter().map(|it| header(it, "ringfleet.offset")));
        ensure!(offsets.ends_with(&Vec::from_iter((0..20).map(|offset| offset.to_string()))), "{offsets:?}");
        Ok(())
    });
}
