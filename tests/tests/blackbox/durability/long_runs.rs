//! Long messages stay packed on real processes: from columns through trunks and the journal, and out through replies and topics.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use ringfleet::local::Kind;
use ringfleet_client::topics::{Start, TopicSpec};
use ringfleet_client::{Event, Session, WhenSlow};
use ringfleet_proto::control::{ActorSet, Durability, Keys};
use ringfleet_tests::bank;
use ringfleet_tests::cluster::{PATIENCE, STEADY_LEASE_MS, TestCluster};
use ringfleet_tests::scribe::{ARCHIVE, LastNote, NOTES, Note, SCRIBE, Scribe};

use super::traps::objects;
use super::{HOUR_MS, apply, printed, small};
use crate::support::{BINARY, run};

const KEYS: u64 = 1024;
const ROUNDS: u64 = 6;
/// The slots of all notes to one set.
const SLOTS: u64 = KEYS * ROUNDS * 16;

/// Tells every scribe of a set its notes, a round in each call.
async fn write_notes(session: &Session, set: &str, then: u64) -> Result<()> {
    let keys = Vec::from_iter(0..KEYS);
    for round in 1..=ROUNDS {
        let notes: Vec<_> = keys.iter().map(|_| Note::new(round, then)).collect();
        session.tell_columns::<Scribe, _>(set, &keys, &notes).await?;
    }
    session.flush().await?;
    ensure!(session.counters().outstanding() == 0 && session.counters().refused == 0, "{:?}", session.counters());
    Ok(())
}

/// Every scribe of a set has had each note once, whole and in order.
async fn check_notes(session: &Session, set: &str) -> Result<()> {
    let (keys, asks): (Vec<_>, Vec<_>) = (0..KEYS).map(|key| (key, LastNote {})).unzip();
    for reply in session.ask_columns::<Scribe, _>(set, &keys, &asks, PATIENCE).await?.iter() {
        ensure!(reply.map_err(Clone::clone)?.message() == Some(Note::new(ROUNDS, 0)), "{set} lacks a note");
    }
    let mut export = session.export(session.set(set).await?, PATIENCE)?;
    while let Some(batch) = export.next().await? {
        ensure!(batch.iter().all(|row| row.state[16..24] == [0; 8]), "C3: {set} has had a wrong note");
    }
    Ok(())
}

/// The slots that nodes have passed on by reference, from a `link` or a `device`.
async fn slots_in_runs(cluster: &TestCluster, from: &str) -> Result<u64> {
    let pages = cluster.pages().await?;
    let samples = pages.iter().flat_map(|page| page.named("ringfleet_agent_run_messages_total"));
    Ok(samples.filter(|sample| sample.label("from") == Some(from)).map(|sample| sample.value as u64).sum())
}

/// The formats of the store's objects with this mark.
fn formats(cluster: &TestCluster, top: &str, mark: &[u8]) -> BTreeSet<u8> {
    let objects = objects(cluster, top).into_iter().filter_map(|path| std::fs::read(path).ok());
    objects.filter(|object| object.starts_with(mark)).map(|object| object[4]).collect()
}

#[test]
fn long_messages_pass_by_reference_in_trunks_and_an_older_protocol_gets_their_slots() {
    run(async |env| {
        for newest in ["8", "7"] {
            let cluster = TestCluster::start(&env, BINARY, |config| {
                small(config);
                config.lease_ms = Some(STEADY_LEASE_MS);
                config.node_args = vec!["--protocol-newest".to_owned(), newest.to_owned()];
            })
            .await?;
            cluster.apply_set(SCRIBE, SCRIBE, Keys::Hashed, 64, &["n1"]).await?;
            cluster.apply_set(ARCHIVE, SCRIBE, Keys::Hashed, 64, &["n2"]).await?;
            let (session, reader) = (cluster.session().await?, cluster.session().await?);
            let mut notes = reader.subscribe_to(NOTES, WhenSlow::Backpressure, PATIENCE).await?;
            let reading = async {
                let mut last = BTreeMap::<u64, u64>::new();
                for _ in 0..KEYS * ROUNDS {
                    let Event::Message(published) = notes.next().await? else { bail!("a gap") };
                    let seq = last.entry(published.key).or_default();
                    *seq += 1;
                    ensure!(published.message == Note::new(*seq, 3), "C3: {published:?}");
                }
                Ok(())
            };
            env.timeout(PATIENCE, async { tokio::try_join!(write_notes(&session, SCRIBE, 3), reading) }).await??;
            ensure!(cluster.conserved().await?.lost == 0);
            let (from_links, from_devices) =
                (slots_in_runs(&cluster, "link").await?, slots_in_runs(&cluster, "device").await?);
            let in_trunks = cluster.metric("ringfleet_agent_trunk_messages_total").await?;
            ensure!(from_devices > SLOTS, "{from_devices} slots of {} have left the devices in runs", 2 * SLOTS);
            match newest {
                "8" => ensure!(from_links >= 2 * SLOTS && in_trunks > 0, "{from_links} in runs, {in_trunks} in trunks"),
                _ => ensure!((from_links, in_trunks) == (0, 0), "{from_links} in runs, {in_trunks} in trunks"),
            }
            check_notes(&session, SCRIBE).await?;
            check_notes(&session, ARCHIVE).await?;
            cluster.stop().await?;
        }
        Ok(())
    });
}

#[test]
fn long_runs_are_replayed_from_the_journal_and_read_from_a_durable_topic() {
    run(async |env| {
        let mut cluster = TestCluster::start(&env, BINARY, small).await?;
        let coordinator = cluster.local.processes().iter().find(|process| process.kind == Kind::Coordinator);
        let http = coordinator.context("a coordinator")?.http.to_string();
        let has_rules = async || {
            let page = ringfleet::http::get(&env, &http, "/metrics", PATIENCE).await.map_err(anyhow::Error::msg)?;
            Ok(page.lines().any(|line| line == "ringfleet_coordinator_rules_version 5"))
        };
        cluster.until("the newest rules", has_rules).await?;
        let mut set = ActorSet::new(SCRIBE, SCRIBE).with_policy(Default::default());
        (set.spec.shards, set.spec.durability, set.spec.recovery.interval_ms) = (8, Durability::Journal, Some(HOUR_MS));
        apply(&cluster, &set)?;
        cluster.client.declare_topic(TopicSpec::new(NOTES.name()), PATIENCE).await?;
        printed(&cluster, "checkpoint create", 0)?;
        let session = cluster.session().await?;
        write_notes(&session, SCRIBE, 1).await?;
        ensure!(formats(&cluster, "journal", b"RFJS").contains(&3), "the journal has no long runs");
        let files = objects(&cluster, "journal");
        let bytes: u64 = files.iter().filter_map(|path| Some(path.metadata().ok()?.len())).sum();
        ensure!(bytes < KEYS * ROUNDS * (512 + 32), "the journal has {bytes} bytes");

        let before = bank::last_recovery(&cluster.client).await?;
        let node = cluster.names(Kind::Node).pop().context("a node")?;
        cluster.local.kill(&node).await?;
        bank::recovered(&cluster, before).await?;
        check_notes(&session, SCRIBE).await.with_context(|| cluster.last_logs())?;

        printed(&cluster, "checkpoint create", 0)?;
        let mut reader = cluster.client.read_topic(NOTES.name(), Start::Earliest, PATIENCE).await?;
        let mut last = BTreeMap::<u64, u64>::new();
        while reader.offset() < reader.info().end {
            for record in reader.read(Duration::ZERO).await? {
                let seq = last.entry(record.key).or_default();
                *seq += 1;
                ensure!(record.decode() == Some(Note::new(*seq, 1)), "C5: {record:?}");
            }
        }
        ensure!(last.len() as u64 == KEYS && last.values().all(|seq| *seq == ROUNDS), "C5: {last:?}");
        ensure!(formats(&cluster, "topics", b"RFTS") == BTreeSet::from([3]), "a segment has no long runs");
        cluster.stop().await
    });
}
