//! What a real broker does to partitions: transactions, compaction, retention, growth and missing leaders.

use anyhow::{Result, ensure};
use rdkafka::Offset;
use rdkafka::admin::{AdminOptions, NewPartitions, NewTopic, TopicReplication};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use ringfleet_tests::cluster::PATIENCE;

use super::source::{counters, into_counter};
use crate::broker::{Broker, ONE};
use crate::rig::run;

/// Begins a transaction with so many records.
fn transact(producer: &BaseProducer, topic: &str, partition: i32, count: usize) -> Result<()> {
    producer.begin_transaction()?;
    for _ in 0..count {
        producer.send(BaseRecord::to(topic).partition(partition).key("7").payload(ONE)).map_err(|(error, _)| error)?;
    }
    Ok(producer.flush(PATIENCE)?)
}

async fn expire(broker: &Broker, topic: &str, partition: i32, below: Offset) -> Result<()> {
    let mut list = rdkafka::TopicPartitionList::new();
    list.add_partition_offset(topic, partition, below)?;
    Ok(broker.admin()?.delete_records(&list, &AdminOptions::new()).await?.elements()[0].error()?)
}

#[test]
#[ignore = "full tier: pipeline"]
fn only_committed_records_count_an_open_transaction_shows_and_a_marker_is_no_loss() {
    run(async |env| {
        let (rig, broker) = (counters(&env).await?, Broker::start(&env).await?);
        let (topic, producer) = (broker.topic("adds", 2).await?, broker.transactional("input")?);
        let manifest = into_counter(&broker, &topic, "threads: 1");
        for (count, is_committed) in [(3, true), (50, false), (4, true), (60, false)] {
            transact(&producer, &topic, 1, count)?;
            if is_committed { producer.commit_transaction(PATIENCE) } else { producer.abort_transaction(PATIENCE) }?;
        }
        let process = rig.connect(&manifest)?;
        process.caught_up("in", 7).await?;

        transact(&producer, &topic, 1, 1)?;
        broker.add(&topic, 1, 1000)?;
        let held = process.reports("in", "running", "open transaction holds back partition 1 from offset 121").await?;
        ensure!(held["lag"] == 1001 && held["delivered"] == 7, "{held}");

        // The other partition is never quiet for 100 ms while the marker must be passed.
        let (mut busy, deadline) = (0, env.now() + PATIENCE);
        while !process.page("/metrics").await?.contains("partition=\"1\"} 0\n") {
            ensure!(env.now() < deadline, "the marker is not passed");
            broker.send(&topic, 0, "7", Some(ONE))?;
            busy += 1;
            if busy == 50 {
                producer.commit_transaction(PATIENCE)?;
            }
            env.sleep(PATIENCE / 10_000).await;
        }
        drop(process);
        broker.flush()?;
        expire(&broker, &topic, 1, Offset::End).await?;
        rig.connect(&manifest)?.until("in", |it| it["state"] == "running" && it["lag"] == 0).await?;
        ensure!(rig.counted(&[7]).await?.1 == 1008 + busy);
        Ok(())
    });
}

#[test]
#[ignore = "full tier: pipeline"]
fn a_source_follows_compaction_added_partitions_and_retention() {
    run(async |env| {
        let (rig, broker) = (counters(&env).await?, Broker::start(&env).await?);
        let compacted = NewTopic::new("latest", 1, TopicReplication::Fixed(1)).set("cleanup.policy", "compact,delete");
        broker.create(compacted.set("segment.ms", "1").set("min.cleanable.dirty.ratio", "0")).await?;
        let (topic, manifest) = ("latest", into_counter(&broker, "latest", "when_expired: fail"));
        broker.add(topic, 0, 10)?;
        rig.connect(&manifest)?.caught_up("in", 10).await?;

        // The stored offset itself is compacted away. Only the segment that is written keeps all its records.
        broker.add(topic, 0, 100)?;
        env.sleep(PATIENCE / 1000).await;
        broker.send(topic, 0, "8", Some(ONE))?;
        broker.flush()?;
        rig.cluster.until("the compaction", async || Ok(broker.read(topic, 1)?.len() == 2)).await?;
        let process = rig.connect(&manifest)?;
        process.caught_up("in", 2).await?;

        broker.admin()?.create_partitions(&[NewPartitions::new(topic, 3)], &AdminOptions::new()).await?;
        let later = broker.client()?;
        (0..3).try_for_each(|partition| later.send(topic, partition, &format!("1{partition}"), Some(ONE)))?;
        later.flush()?;
        process.caught_up("in", 5).await?;
        process.terminate().await?;

        (20..25).try_for_each(|key| later.send(topic, 2, &key.to_string(), Some(ONE)))?;
        later.flush()?;
        expire(&broker, topic, 2, Offset::Offset(4)).await?;
        let log = rig.connect(&manifest)?.exits(1).await?;
        ensure!(log.contains("partition 2: Kafka has deleted offsets 1 to 3 unread"), "{log}");
        ensure!(rig.connect(&manifest.replace("fail", "skip"))?.caught_up("in", 2).await?["skipped"] == 3);
        ensure!(rig.counted(&Vec::from_iter(0..30)).await?.1 == 17);
        Ok(())
    });
}

#[test]
#[ignore = "full tier: pipeline"]
fn a_partition_without_a_leader_holds_up_no_other() {
    run(async |env| {
        let (rig, mut broker) = (counters(&env).await?, Broker::apache(&env, 3).await?);
        let alone = NewTopic::new("adds", 3, TopicReplication::Variable(&[&[0], &[1], &[1]]));
        broker.create(alone.set("min.insync.replicas", "1")).await?;
        let (all, some) = (into_counter(&broker, "adds", ""), into_counter(&broker, "adds", "partitions: [0, 1]"));
        (0..3).try_for_each(|partition| broker.add("adds", partition, 10))?;
        let process = rig.connect(&some)?;
        process.caught_up("in", 20).await?;
        broker.servers().kill(1);
        process.reports("in", "retrying", "partition 1 has no leader").await?;
        drop(process);

        // Partition 1 has a position, and partition 2 has none.
        let process = rig.connect(&all)?;
        broker.add("adds", 0, 5)?;
        process.until("in", |it| it["delivered"] == 5).await?;
        process.reports("in", "retrying", "partition 1 and 1 more have no leader").await?;
        broker.servers().launch(1)?;
        broker.servers().serves(1).await?;
        broker.client()?.add("adds", 1, 3)?;
        process.caught_up("in", 18).await?;
        ensure!(rig.counted(&[7]).await?.1 == 38);
        Ok(())
    });
}
