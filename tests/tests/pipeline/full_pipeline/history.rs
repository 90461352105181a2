//! A source's offsets are those of one topic, as its leaders wrote it.

use anyhow::{Context as _, Result, ensure};
use rdkafka::admin::{AdminOptions, NewTopic, TopicReplication};
use ringfleet_tests::cluster::PATIENCE;
use rustix::process::Signal;

use super::source::{counters, into_counter};
use crate::broker::Broker;
use crate::rig::run;

/// What the error says to set in order to go on.
fn acceptance(log: &str) -> Result<&str> {
    log.rsplit('`').find(|quoted| quoted.starts_with("accept: ")).with_context(|| log.to_owned())
}

#[test]
#[ignore = "full tier: pipeline"]
fn a_topic_that_is_created_again_or_in_another_cluster_is_refused_until_the_operator_decides() {
    run(async |env| {
        let (rig, broker) = (counters(&env).await?, Broker::start(&env).await?);
        let topic = broker.topic("adds", 1).await?;
        let (manifest, name) = (into_counter(&broker, &topic, ""), format!("kafka/in/{topic}"));
        broker.add(&topic, 0, 100)?;
        // As release 5e14d803 leaves it after 40 records: a position, and nothing about its topic.
        let mut released = rig.cluster.client.producer("counter", &name, PATIENCE).await?;
        released.advance(0, (40 << 20) + 1)?;
        released.flush().await?;
        let running = rig.connect(&manifest)?;
        running.caught_up("in", 60).await?;

        broker.admin()?.delete_topics(&[&topic], &AdminOptions::new()).await?;
        broker.create(NewTopic::new(&topic, 1, TopicReplication::Fixed(1))).await?;
        ensure!(running.exits(1).await?.contains("the topic was deleted and created again"));
        broker.client()?.add(&topic, 0, 150)?;
        let log = rig.connect(&manifest)?.exits(1).await?;
        ensure!(log.contains("created again") && log.contains(&format!("producer forget counter {name}")), "{log}");
        ensure!(rig.ctl("connector status")?.contains("failed") && rig.ctl("connector status --check").is_err());
        let log = rig.connect(&into_counter(&broker, &topic, "start: latest"))?.exits(1).await?;
        ensure!(log.contains("set `start: earliest` and run"), "{log}");
        rig.ctl(&format!("producer forget counter {name}"))?;
        rig.connect(&manifest)?.caught_up("in", 150).await?;
        ensure!(rig.counted(&[7]).await?.1 == 210);

        let mirror = Broker::mock(&env)?;
        mirror.create(NewTopic::new(&topic, 1, TopicReplication::Fixed(1))).await?;
        mirror.add(&topic, 0, 170)?;
        let log = rig.connect(&into_counter(&mirror, &topic, ""))?.exits(1).await?;
        ensure!(log.contains("of another cluster"), "{log}");
        rig.connect(&into_counter(&mirror, &topic, acceptance(&log)?))?.caught_up("in", 20).await?;
        let log = rig.connect(&into_counter(&broker, &topic, acceptance(&log)?))?.exits(1).await?;
        ensure!(log.contains("of another cluster") && rig.counted(&[7]).await?.1 == 230, "{log}");
        Ok(())
    });
}

#[test]
#[ignore = "full tier: pipeline"]
fn a_running_source_applies_no_record_of_a_topic_that_replaces_its_own() {
    run(async |env| {
        let (rig, broker) = (counters(&env).await?, Broker::start(&env).await?);
        for round in 1..=4 {
            let topic = broker.topic("adds", 2).await?;
            broker.add(&topic, 0, 1)?;
            let running = rig.connect(&into_counter(&broker, &topic, ""))?;
            running.caught_up("in", 1).await?;
            running.signal(Signal::STOP)?;
            broker.admin()?.delete_topics(&[&topic], &AdminOptions::new()).await?;
            broker.create(NewTopic::new(&topic, 2, TopicReplication::Fixed(1))).await?;
            (0..2).try_for_each(|partition| broker.client()?.add(&topic, partition, 10))?;
            running.signal(Signal::CONT)?;
            running.exits(1).await?;
            ensure!(rig.counted(&[7]).await?.1 == round);
        }
        Ok(())
    });
}

#[test]
#[ignore = "full tier: pipeline"]
fn an_unclean_election_stops_a_source_for_good_whether_it_runs_or_not() {
    run(async |env| {
        let (rig, mut broker) = (counters(&env).await?, Broker::apache(&env, 3).await?);
        let topics = ["running", "stopped"];
        for topic in topics {
            let unclean = NewTopic::new(topic, 1, TopicReplication::Variable(&[&[0, 1]]));
            broker
                .create(unclean.set("unclean.leader.election.enable", "true").set("min.insync.replicas", "1"))
                .await?;
            broker.add(topic, 0, 10)?;
        }
        broker.servers().kill(1);
        topics.iter().try_for_each(|topic| broker.add(topic, 0, 90))?;
        let manifests = topics.map(|topic| into_counter(&broker, topic, ""));
        rig.connect(&manifests[1])?.caught_up("in", 100).await?;
        let running = rig.connect(&manifests[0])?;
        running.caught_up("in", 100).await?;

        broker.servers().kill(0);
        broker.servers().launch(1)?;
        broker.servers().serves(1).await?;
        let later = broker.client()?;
        topics.iter().try_for_each(|topic| later.add(topic, 0, 150))?;
        running.exits(1).await?;
        for manifest in &manifests {
            let log = rig.connect(manifest)?.exits(1).await?;
            ensure!(log.contains("unclean leader election") && log.contains("broker end offset is 10 "), "{log}");
        }
        ensure!(rig.counted(&[7]).await?.1 == 200);
        let log = rig.connect(&manifests[1])?.exits(1).await?;
        rig.connect(&into_counter(&broker, topics[1], acceptance(&log)?))?.caught_up("in", 60).await.map(drop)
    });
}
