//! Durable topics: each message once and at a stable offset, whatever happens to its nodes, its group and its store.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use ringfleet::local::{Kind, LocalConfig};
use ringfleet_actor::Message;
use ringfleet_actors::nexmark::category::{Average, Sold};
use ringfleet_client::topics::{Record, Start, TopicError, TopicSpec};
use ringfleet_client::{Client, Event, KeyType, Session, WhenSlow};
use ringfleet_link::Role;
use ringfleet_proto::control::{ActorSet, Durability};
use ringfleet_tests::bank;
use ringfleet_tests::cluster::{PATIENCE, STEADY_LEASE_MS, TestCluster, with_apps};
use serde_json::{Value, json};

use super::traps::{fail_writes, limitable, objects, until_status_says};
use super::{HOUR_MS, ctl, printed, small};
use crate::support::{BINARY, run};

const TOPIC: &str = "nexmark.q4";
const KEYS: u64 = 20;

/// Declares the topic and the journaled set `sales`, whose actors have text keys and publish a numbered message for each that they get.
fn declare(cluster: &TestCluster, interval_ms: u32, retention: &str) -> Result<String> {
    let (file, head) = (cluster.local.folder().join("topic.yaml"), "apiVersion: ringfleet.io/v1alpha1");
    let set = format!("type: nexmark.category, shards: 4, key_type: text, recovery: {{interval_ms: {interval_ms}}}");
    let manifests = format!(
        "{head}\nkind: ActorSet\nmetadata: {{name: sales}}\nspec: {{{set}, durability: journal}}\n---\n\
         {head}\nkind: Topic\nmetadata: {{name: {TOPIC}}}\nspec: {{retention: {{{retention}}}}}\n"
    );
    std::fs::write(&file, manifests)?;
    printed(cluster, &format!("apply -f {}", file.display()), 0)
}

/// Tells each actor so often, and waits for the acknowledgements.
async fn sell(session: &Session, rounds: u64) -> Result<()> {
    let (set, mut keys) = (session.set("sales").await?, Vec::new());
    for key in 0..KEYS {
        keys.push(session.name_key(set, &format!("shop {key}"), PATIENCE).await?);
    }
    for &key in keys.iter().cycle().take((rounds * KEYS) as usize) {
        session.tell(set, key, Sold::KIND, &1_u64.to_le_bytes()).await?;
    }
    Ok(session.flush().await?)
}

fn checkpoint(cluster: &TestCluster) -> Result<()> {
    printed(cluster, "checkpoint create", 0).map(drop)
}

/// All that the topic has from `start` on.
async fn read(client: &Client, start: Start) -> Result<Vec<Record>, TopicError> {
    let (mut reader, mut all) = (client.read_topic(TOPIC, start, PATIENCE).await?, Vec::new());
    while reader.offset() < reader.info().end {
        all.extend(reader.read(Duration::ZERO).await?);
    }
    Ok(all)
}

/// Reads the topic, which must begin with `before` and have so many rounds of each actor, in order.
async fn audit(cluster: &TestCluster, before: &[Record], rounds: u64) -> Result<Vec<Record>> {
    let (all, mut counts) = (read(&cluster.client, Start::Earliest).await?, BTreeMap::<_, u64>::new());
    ensure!(all.starts_with(before), "C5: an offset has another message than before");
    for (offset, record) in (0..).zip(&all) {
        let count = counts.entry(record.key_text.clone().context("a text")?).or_default();
        *count += 1;
        let number = record.decode::<Average>().context("an average")?.auctions;
        ensure!((record.offset, number, &*record.set) == (offset, *count, "sales"), "C5: {number} in {record:?}");
    }
    ensure!(all.len() as u64 == rounds * KEYS && counts.values().all(|count| *count == rounds), "C5: {counts:?}");
    Ok(all)
}

fn subscribe(cluster: &TestCluster, flags: &str) -> Result<Vec<Value>> {
    let output = ctl(cluster, &format!("-o json subscribe {TOPIC} {flags}"))?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout)?.lines().map(|line| Ok(serde_json::from_str(line)?)).collect()
}

fn segments(cluster: &TestCluster) -> Vec<PathBuf> {
    let mut all = objects(cluster, "topics");
    all.retain(|path| path.parent().is_some_and(|parent| parent.ends_with("segments")));
    all.sort();
    all
}

fn steady(config: &mut LocalConfig) {
    small(config);
    config.lease_ms = None;
}

fn sharing(store: &Path) -> impl Fn(&mut LocalConfig) {
    move |config| {
        steady(config);
        config.node_args = vec!["--store".to_owned(), store.display().to_string()];
    }
}

fn long_lease(config: &mut LocalConfig) {
    small(config);
    config.lease_ms = Some(STEADY_LEASE_MS);
}

#[test]
fn deleting_a_set_commits_its_publishes() {
    run(async |env| {
        let cluster = TestCluster::start(&env, BINARY, with_apps(&["nexmark"], long_lease)).await?;
        declare(&cluster, HOUR_MS, "")?;
        sell(&cluster.session().await?, 3).await?;
        printed(&cluster, "delete sales", 0)?;
        let all = audit(&cluster, &[], 3).await?;

        declare(&cluster, HOUR_MS, "")?;
        audit(&cluster, &all, 3).await?;
        cluster.stop().await
    });
}

#[test]
fn deleting_a_set_by_force_drops_the_publishes_since_its_last_checkpoint() {
    run(async |env| {
        let cluster = TestCluster::start(&env, BINARY, with_apps(&["nexmark"], long_lease)).await?;
        // The leader asks for a checkpoint when it first sees a group, whatever the interval. A periodic checkpoint shows that this is over.
        declare(&cluster, 100, "")?;
        let session = cluster.session().await?;
        for rounds in 1..=2 {
            sell(&session, 1).await?;
            let is_committed = async || Ok(cluster.client.topic(TOPIC, PATIENCE).await?.end == rounds * KEYS);
            cluster.until("a periodic checkpoint", is_committed).await?;
        }
        declare(&cluster, HOUR_MS, "")?;
        checkpoint(&cluster)?;
        let all = audit(&cluster, &[], 2).await?;

        sell(&session, 1).await?;
        printed(&cluster, "delete sales --force", 0)?;
        audit(&cluster, &all, 2).await?;
        cluster.stop().await
    });
}

#[test]
fn a_topic_has_each_message_once_after_a_drained_node_has_left_and_another_was_killed() {
    run(async |env| {
        let mut cluster = TestCluster::start(
            &env,
            BINARY,
            with_apps(&["nexmark"], |config| {
                small(config);
                config.nodes = 3;
            }),
        )
        .await?;
        ensure!(declare(&cluster, HOUR_MS, "")? == format!("topic {TOPIC} created\nsales created\n"));
        let session = cluster.session().await?;
        let mut live = session.subscribe(TOPIC, WhenSlow::Backpressure, PATIENCE).await?;
        sell(&session, 3).await?;
        ensure!(matches!(env.timeout(PATIENCE, live.next()).await??, Event::Message(_)));
        ensure!(cluster.client.topic(TOPIC, PATIENCE).await?.end == 0, "C5: visible before its checkpoint");
        drop(live);

        // No checkpoint comes between the messages of n1 and its end.
        ensure!(cluster.node("n1").await?.shards > 0);
        printed(&cluster, "drain node n1", 0)?;
        cluster.local.kill("n1").await?;
        sell(&session, 2).await?;
        checkpoint(&cluster)?;
        let before = audit(&cluster, &[], 5).await?;

        sell(&session, 4).await?;
        let recovery = bank::last_recovery(&cluster.client).await?;
        let victim = if cluster.node("n2").await?.shards > 0 { "n2" } else { "n3" };
        cluster.local.kill(victim).await?;
        bank::recovered(&cluster, recovery).await?;
        checkpoint(&cluster)?;
        let all = audit(&cluster, &before, 9).await?;

        let first = subscribe(&cluster, "--name report --count 7")?;
        let rest = subscribe(&cluster, "--name report --from earliest --to-end")?;
        let offsets = first.iter().chain(&rest).map(|line| line["offset"].as_u64());
        ensure!(first.len() == 7 && offsets.eq((0..9 * KEYS).map(Some)), "{first:?}");
        let line = (&rest[0]["key"], &rest[0]["message"], &rest[0]["fields"]["price"]);
        ensure!(line == (&json!(all[7].key_text.as_deref()), &json!("Average"), &json!(1)), "{line:?}");

        let mut old = cluster.client.open_subscriber(TOPIC, "report", Start::Earliest, PATIENCE).await?;
        let new = cluster.client.open_subscriber(TOPIC, "report", Start::Earliest, PATIENCE).await?;
        ensure!(new.offset() == 9 * KEYS && matches!(old.commit(0).await, Err(TopicError::Fenced { .. })));
        ensure!(printed(&cluster, &format!("subscribe {TOPIC} --from 181"), 3)?.contains("which is 180"));
        ensure!(printed(&cluster, "subscribe nexmark.q5 --to-end", 3)?.contains("no durable topic"));
        println!("{}{}", printed(&cluster, "topic list", 0)?, printed(&cluster, &format!("topic show {TOPIC}"), 0)?);
        Ok(())
    });
}

#[test]
#[ignore = "full tier: durability"]
fn full_durability_retention_frees_the_store_and_a_reader_behind_it_is_told() {
    run(async |env| {
        let cluster = TestCluster::start(&env, BINARY, with_apps(&["nexmark"], steady)).await?;
        declare(&cluster, 100, "")?;
        let (client, session) = (&cluster.client, cluster.session().await?);
        let topic = async || client.topic(TOPIC, PATIENCE).await;
        let mut behind = client.open_subscriber(TOPIC, "behind", Start::Earliest, PATIENCE).await?;
        let mut rounds = 0;
        while objects(&cluster, "topics").len() < segments(&cluster).len() + 3 {
            sell(&session, 1).await?;
            rounds += 1;
            cluster.until("the commit", async || Ok(topic().await?.end == rounds * KEYS)).await?;
        }
        let all = audit(&cluster, &[], rounds).await?;
        for offset in (0..all.len()).step_by(all.len() / 7) {
            ensure!(read(client, Start::Offset(offset as u64)).await? == all[offset..], "from {offset}");
        }

        let (stored, half) = (segments(&cluster).len(), topic().await?.bytes / 2);
        ensure!(declare(&cluster, 100, &format!("size: {half}"))?.contains(&format!("topic {TOPIC} changed")));
        cluster.until("half to be deleted", async || Ok(segments(&cluster).len() <= stored / 2 + 2)).await?;
        let (start, bytes) = topic().await.map(|topic| (topic.start, topic.bytes))?;
        ensure!((half * 9 / 10..=half).contains(&bytes), "{bytes} of {half}");
        ensure!(read(client, Start::Earliest).await? == all[start as usize..]);
        let error = behind.read(Duration::ZERO).await.err().context("an error")?;
        ensure!(matches!(error, TopicError::Expired { offset: 0, start: at } if at == start), "{error}");
        ensure!(printed(&cluster, "topic list", 0)?.contains("expired unread by: behind"));
        let lines = subscribe(&cluster, "--name behind --count 1")?;
        ensure!((&lines[0]["gap"]["missed"], &lines[1]["offset"]) == (&json!(start), &json!(start)), "{lines:?}");

        declare(&cluster, 100, "age: 1s")?;
        cluster.until("all to be deleted", async || Ok(objects(&cluster, "topics").is_empty())).await?;
        ensure!(topic().await.map(|topic| (topic.start, topic.end))? == (rounds * KEYS, rounds * KEYS));

        declare(&cluster, 100, "")?;
        sell(&session, 1).await?;
        let mut reader = client.read_topic(TOPIC, Start::Offset(rounds * KEYS), PATIENCE).await?;
        ensure!(reader.read(PATIENCE).await?[0].offset == rounds * KEYS);
        printed(&cluster, &format!("topic delete {TOPIC}"), 0)?;
        client.apply_topic(TopicSpec::new(TOPIC), PATIENCE).await?;
        reader.seek(0);
        ensure!(matches!(reader.read(Duration::ZERO).await, Err(TopicError::Unknown { .. })));
        cluster.until("the old topic to be deleted", async || Ok(objects(&cluster, "topics").is_empty())).await?;
        cluster.stop().await
    });
}

#[test]
#[ignore = "full tier: durability"]
fn full_durability_a_topic_survives_a_restore_the_deletion_of_its_sets_and_a_prune() {
    run(async |env| {
        let folder = tempfile::tempdir()?;
        let store = format!("--store {}", folder.path().display());
        let mut old = TestCluster::start(&env, BINARY, with_apps(&["nexmark"], sharing(folder.path()))).await?;
        declare(&old, HOUR_MS, "")?;
        let session = old.session().await?;
        sell(&session, 3).await?;
        checkpoint(&old)?;
        subscribe(&old, "--name report --count 25")?;
        checkpoint(&old)?;
        let (before, id) = (audit(&old, &[], 3).await?, old.client.topic(TOPIC, PATIENCE).await?.id);
        sell(&session, 2).await?;
        let first = bank::group(&old.client).await?.prefix;
        for name in [old.names(Kind::Coordinator), old.names(Kind::Node)].concat() {
            old.local.kill(&name).await?;
        }

        let new = TestCluster::start(&env, BINARY, with_apps(&["nexmark"], sharing(folder.path()))).await?;
        printed(&new, &format!("checkpoint restore {first} {store}"), 0)?;
        printed(&new, &format!("checkpoint prune {first} --yes"), 0)?;
        let all = audit(&new, &before, 5).await?;
        let topic = new.client.topic(TOPIC, PATIENCE).await?;
        ensure!((topic.id, topic.subscribers[0].offset) == (id, 25), "{topic:?}");
        let resumed = [(0, 50), (0, 70), (topic.timeline, 70), (1, 70)].map(|(line, at)| topic.resume_at(line, at));
        ensure!(resumed == [Some(50), Some(60), Some(70), None], "{resumed:?}");

        let second = bank::group(&new.client).await?.prefix;
        printed(&new, "delete sales", 0)?;
        ensure!(printed(&new, &format!("checkpoint prune {store} --yes"), 0)?.contains("delete the topic to prune"));
        ensure!(printed(&new, &format!("checkpoint prune {second} {store} --yes"), 3)?.contains("nothing was deleted"));
        audit(&new, &all, 5).await?;
        printed(&new, &format!("checkpoint restore {second} {store}"), 0)?;
        sell(&new.session().await?, 1).await?;
        checkpoint(&new)?;
        let all = audit(&new, &all, 6).await?;

        // New actors count from 1 again, and the offsets go on.
        printed(&new, "delete sales", 0)?;
        ensure!(printed(&new, &format!("checkpoint restore {second} {store}"), 3)?.contains("delete it first"));
        declare(&new, HOUR_MS, "")?;
        sell(&new.session().await?, 1).await?;
        checkpoint(&new)?;
        printed(&new, &format!("checkpoint prune {second} --yes"), 0)?;
        let last = read(&new.client, Start::Earliest).await?;
        ensure!(last.starts_with(&all) && last.len() as u64 == 7 * KEYS);
        printed(&new, "checkpoint verify", 0)?;
        new.stop().await
    });
}

#[test]
#[ignore = "full tier: durability"]
fn full_durability_a_topic_moves_with_its_group_and_reports_what_a_lost_store_took() {
    run(async |env| {
        let cluster = TestCluster::start(&env, BINARY, with_apps(&["nexmark"], steady)).await?;
        let [second, third] = ["second", "third"].map(|name| cluster.local.folder().join(name));
        declare(&cluster, HOUR_MS, "")?;
        let session = cluster.session().await?;
        sell(&session, 3).await?;
        checkpoint(&cluster)?;
        let before = audit(&cluster, &[], 3).await?;
        // Enough for segments that are stored and not committed.
        sell(&session, 8_000).await?;
        printed(&cluster, &format!("checkpoint create --move-to {}", second.display()), 0)?;
        std::fs::remove_dir_all(cluster.local.folder().join("store/topics"))?;
        let end = audit(&cluster, &before, 8_003).await?.len() as u64;

        sell(&session, 2).await?;
        std::fs::remove_dir_all(&second)?;
        printed(&cluster, &format!("checkpoint create --move-to {}", third.display()), 0)?;
        let error = read(&cluster.client, Start::Offset(0)).await.err().context("an error")?;
        ensure!(matches!(error, TopicError::Expired { start, .. } if start == end), "{error}");
        ensure!(read(&cluster.client, Start::Earliest).await?.len() as u64 == 2 * KEYS);
        Ok(())
    });
}

#[test]
#[ignore = "full tier: durability"]
fn full_durability_a_damaged_segment_is_named_and_can_be_skipped_and_only_operators_change_topics() {
    run(async |env| {
        let cluster = TestCluster::start(
            &env,
            BINARY,
            with_apps(&["nexmark"], |config| {
                steady(config);
                config.nodes = 1;
            }),
        )
        .await?;
        declare(&cluster, HOUR_MS, "")?;
        let session = cluster.session().await?;
        for _ in 0..3 {
            sell(&session, 1).await?;
            checkpoint(&cluster)?;
        }
        let as_role = |role| ringfleet::app::Cluster::of(&env, &cluster.local.context(role), PATIENCE);
        let (client, viewer) = (as_role(Role::Client)?.client, as_role(Role::Viewer)?.client);
        let all = read(&client, Start::Earliest).await?;
        ensure!(all.len() as u64 == 3 * KEYS && viewer.topics(PATIENCE).await?.len() == 1);
        let refusals = [
            client.delete_topic(TOPIC, PATIENCE).await.err(),
            client.apply_topic(TopicSpec::new("other"), PATIENCE).await.err(),
            viewer.open_subscriber(TOPIC, "x", Start::Earliest, PATIENCE).await.err(),
        ];
        ensure!(refusals.iter().all(|it| it.as_ref().is_some_and(|it| it.to_string().contains("may not"))));
        let mut peeking = viewer.read_topic(TOPIC, Start::Earliest, Duration::from_secs(1)).await?;
        ensure!(peeking.read(Duration::ZERO).await.is_err(), "C11: a viewer has read messages");

        let damaged = &segments(&cluster)[1];
        std::fs::write(damaged, b"something else")?;
        let name = damaged.file_name().and_then(|name| name.to_str()).context("a name")?;
        ensure!(printed(&cluster, "checkpoint verify", 1)?.contains(name));
        let mut reader = client.read_topic(TOPIC, Start::Earliest, PATIENCE).await?;
        ensure!(reader.read(Duration::ZERO).await? == all[..KEYS as usize]);
        let error = reader.read(Duration::ZERO).await.err().context("an error")?;
        ensure!(matches!(error, TopicError::Damaged { offset: KEYS, next: Some(40), .. }), "{error}");
        ensure!(error.to_string().contains(name));
        reader.seek(40);
        ensure!(reader.read(Duration::ZERO).await? == all[40..]);
        cluster.stop().await
    });
}

#[test]
#[ignore = "full tier: durability"]
fn full_durability_a_store_without_writes_holds_publishers_back_and_loses_nothing() {
    run(async |env| {
        let cluster = TestCluster::start(
            &env,
            BINARY,
            with_apps(&["nexmark"], |config| {
                limitable(config);
                config.node_args = ["--queue-memory-mib", "16"].map(str::to_owned).into();
            }),
        )
        .await?;
        // Without a journal, nothing else would make the client wait.
        let mut set = ActorSet::new("sales", "nexmark.category").with_policy(Default::default());
        (set.spec.shards, set.spec.key_type) = (4, KeyType::Text);
        (set.spec.durability, set.spec.recovery.interval_ms) = (Durability::Snapshot, Some(HOUR_MS));
        cluster.client.apply_topic(TopicSpec::new(TOPIC), PATIENCE).await?;
        super::apply(&cluster, &set)?;
        let session = cluster.session().await?;
        ["n1", "n2"].iter().try_for_each(|node| fail_writes(&cluster, node, true))?;
        let outage = async {
            until_status_says(&cluster, "cannot write topics/").await?;
            let (mut last, mut still) = (0, 0);
            cluster
                .until("the publishers to stop", async || {
                    let now = cluster.metric("ringfleet_topic_published_total").await?;
                    still = if std::mem::replace(&mut last, now) == now { still + 1 } else { 0 };
                    Ok(still == 20)
                })
                .await?;
            let pending = cluster.metric("ringfleet_node_topic_pending_bytes").await?;
            ensure!(last < i128::from(30_000 * KEYS) && (1 << 20..24 << 20).contains(&pending), "{last}, {pending}");
            ["n1", "n2"].iter().try_for_each(|node| fail_writes(&cluster, node, false))
        };
        tokio::try_join!(sell(&session, 30_000), outage)?;
        checkpoint(&cluster)?;
        audit(&cluster, &[], 30_000).await?;
        cluster.stop().await
    });
}
