//! Long messages, topics, broadcasts, deferred replies, inspection and restarts between real processes.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::process::Stdio;

use anyhow::{Context as _, Result, bail, ensure};
use ringfleet::app::Cluster;
use ringfleet::cmd::migrate::move_shard::move_shard;
use ringfleet_actor::Plain;
use ringfleet_client::{
    Ask, AskError, Client, ClientConfig, Event, GapReason, RefusedReason, Session, StreamError, Tell, TryTellError,
    TypedSubscription, WhenSlow,
};
use ringfleet_proto::control::{ActorSet, Destination, Durability, Keys, PlacementPolicy, RebalanceMode};
use ringfleet_tests::cluster::{PATIENCE, TestCluster, short_lease};
use ringfleet_tests::scribe::{ARCHIVE, AwaitMark, LastNote, Mark, NOTES, Note, SCRIBE, Scribe, Spill, spill_location};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tower_service::Service;

use super::operations::{command, ctl, smallest};
use super::support::{BINARY, run};

const KEYS: u64 = 16;
const SHARDS: u16 = 4;

/// Its deadline starts now, so it serves one command.
fn operator(cluster: &TestCluster) -> Cluster {
    Cluster { client: cluster.client.clone(), env: cluster.env.clone(), deadline: cluster.env.now() + PATIENCE }
}

/// Applies sets of scribes that move only when told to.
async fn apply(cluster: &TestCluster, names: &[&str]) -> Result<()> {
    for name in names {
        let (mut set, mut policy) = (ActorSet::new(name, SCRIBE), PlacementPolicy::default());
        (set.spec.keys, set.spec.shards, policy.rebalance) = (Keys::Hashed, SHARDS, RebalanceMode::Manual);
        ringfleet::cmd::apply::apply_with_policy(&operator(cluster), set, policy, "the test", true).await?;
    }
    Ok(())
}

/// Moves a shard to a node, unless it is there.
async fn move_to(cluster: &TestCluster, set: &str, index: u16, node: &str) -> Result<()> {
    let operator = &operator(cluster);
    let directory = operator.client.directory(PATIENCE).await?;
    let mut rows = directory.shards.iter().map(|shard| ringfleet::cmd::get::ShardRow::of(shard, &directory));
    if !rows.any(|row| (row.set.as_str(), row.index, row.node.as_deref()) == (set, index, Some(node))) {
        move_shard(operator, set, index, Destination { node: node.into(), device: None, worker: None }, Some(PATIENCE))
            .await?;
    }
    Ok(())
}

/// Every scribe of a set: notes, marks and errors.
async fn exported(session: &Session, set: &str) -> Result<BTreeMap<u64, [u64; 3]>> {
    let (mut export, mut all) = (session.export(session.set(set).await?, PATIENCE)?, BTreeMap::new());
    while let Some(batch) = export.next().await? {
        for row in batch.iter() {
            let scribe = Scribe::from_bytes(&row.state[..size_of::<Scribe>()]).context("a scribe")?;
            ensure!(all.insert(row.key, [scribe.notes, scribe.marks, scribe.wrong]).is_none(), "{} twice", row.key);
        }
    }
    Ok(all)
}

/// Checks that the next note of some key follows its last one, with a later timestamp.
async fn read_note(notes: &mut TypedSubscription<Note>, last: &mut BTreeMap<u64, (u64, u64)>) -> Result<()> {
    let published = match notes.next().await? {
        Event::Message(published) => published,
        Event::Gap(gap) => bail!("{gap}"),
    };
    let (seq, hlc) = last.insert(published.key, (published.message.seq, published.timestamp.0)).unwrap_or_default();
    ensure!(
        published.message == Note::new(seq + 1, 3) && published.timestamp.0 > hlc,
        "C3: after {seq}: {published:?}"
    );
    Ok(())
}

#[test]
fn long_messages_publishes_broadcasts_and_exports_survive_migrations_a_join_and_a_drain() {
    run(async |env| -> Result<()> {
        let mut cluster = TestCluster::start(&env, BINARY, |config| {
            short_lease(config);
            (config.coordinators, config.nodes) = (1, 2);
        })
        .await?;
        apply(&cluster, &[SCRIBE, ARCHIVE]).await?;
        let (session, reader) = (cluster.session().await?, cluster.session().await?);
        let mut notes = reader.subscribe_to(NOTES, WhenSlow::Backpressure, PATIENCE).await?;
        let (rounds, read, is_done) = (Cell::new(0), Cell::new(0), Cell::new(false));
        let sending = async {
            while !is_done.get() {
                rounds.set(rounds.get() + 1);
                for key in 0..KEYS {
                    session.tell_to(Scribe::at(key), &Note::new(rounds.get(), 3)).await?;
                }
                session.broadcast_to::<Scribe, _>(SCRIBE, &Mark { notes: rounds.get() }).await?;
                // An export does not wait for earlier tells, and the first round activates the actors.
                if rounds.get() == 1 {
                    session.flush().await?;
                }
                if rounds.get() % 4 == 0 {
                    let note: Note = session.ask_of(Scribe::at(rounds.get() % KEYS), &LastNote {}, PATIENCE).await?;
                    ensure!(note == Note::new(rounds.get(), 0), "{note:?}");
                    let actors = exported(&session, SCRIBE).await?;
                    ensure!(actors.len() as u64 == KEYS, "the export of round {} has only {actors:?}", rounds.get());
                }
            }
            session.flush().await?;
            until(&env, || read.get() == rounds.get() * KEYS).await
        };
        let moving = async {
            let joined = cluster.local.add_node("cpu", None)?;
            cluster.local.start_and_wait(&joined, env.now() + PATIENCE).await?;
            for (turn, node) in [joined.as_str(), "n1", "n2"].into_iter().cycle().take(8).enumerate() {
                let index = turn as u16 % SHARDS;
                tokio::try_join!(move_to(&cluster, SCRIBE, index, node), move_to(&cluster, ARCHIVE, index, node))?;
            }
            // Moves its shards away first, so it leaves no gap.
            cluster.local.stop("n1", PATIENCE).await?;
            is_done.set(true);
            Ok(())
        };
        let (mut last, writing) = (BTreeMap::new(), async { tokio::try_join!(sending, moving) });
        let reading = async {
            loop {
                read_note(&mut notes, &mut last).await?;
                read.set(read.get() + 1);
            }
        };
        tokio::select! {
            done = writing => { done?; }
            failed = reading => return failed,
        }
        let expected = |marks| (0..KEYS).map(|key| (key, [rounds.get(), marks, 0])).collect::<BTreeMap<_, _>>();
        assert_eq!(exported(&session, SCRIBE).await?, expected(rounds.get()));
        cluster.until("the archive", async || Ok(exported(&session, ARCHIVE).await? == expected(0))).await?;
        let counters = session.counters();
        ensure!(
            counters.sent == rounds.get() * (KEYS + u64::from(SHARDS)) + rounds.get() / 4 && counters.refused == 0,
            "{counters:?}"
        );

        // A deferred reply comes from a node that the asker has never talked to.
        let (asker, set) = (cluster.session().await?, session.set(SCRIBE).await?);
        let index = ringfleet_abi::KeySpace::Hashed.shard_of(SHARDS, 0).context("a shard")?.0;
        move_to(&cluster, SCRIBE, index, "n2").await?;
        let releasing = async {
            until(&env, || asker.counters().acked == 1).await?;
            move_to(&cluster, SCRIBE, index, "n3").await?;
            anyhow::Ok(session.broadcast_to::<Scribe, _>(SCRIBE, &Mark { notes: rounds.get() }).await?)
        };
        let (note, released) =
            tokio::join!(asker.ask_of::<_, _, Note>(Scribe::at(0), &AwaitMark {}, PATIENCE), releasing);
        ensure!(
            note? == Note::new(rounds.get(), 0)
                && released.is_ok()
                && session.inspect(set, 0, PATIENCE).await?.is_some()
        );

        ensure!(notes.try_next()?.is_none(), "a drained node left a gap");
        cluster.local.kill("n3").await?;
        let event = env.timeout(PATIENCE, notes.next()).await??;
        ensure!(
            matches!(&event, Event::Gap(gap) if gap.reason == GapReason::NodeLost && gap.node == "n3"),
            "{event:?}"
        );
        cluster.stop().await
    });
}

async fn until(env: &ringfleet_env::Env, is_ready: impl Fn() -> bool) -> Result<()> {
    let deadline = env.now() + PATIENCE;
    while !is_ready() {
        ensure!(env.now() < deadline, "timed out");
        env.sleep(std::time::Duration::from_millis(5)).await;
    }
    Ok(())
}

#[test]
fn slow_subscribers_get_the_backpressure_or_the_gap_that_they_chose_and_the_sum_holds() {
    run(async |env| -> Result<()> {
        const NOTES_SENT: u64 = 14_000;
        let cluster = TestCluster::start(&env, BINARY, smallest).await?;
        apply(&cluster, &[SCRIBE]).await?;
        let identity = ringfleet_link::Identity::load(&*env.disk(), &cluster.local.folder().join("client"))?;
        let coordinators = cluster.local.context(ringfleet_link::Role::Client).cluster.coordinators;
        let client = Client::new(&env, ClientConfig { window: 4096, ..ClientConfig::new(coordinators, identity) })?;
        let mut session = client.session(PATIENCE).await?;
        let misspelt = session.subscribe("test.nodes", WhenSlow::Skip, PATIENCE).await.err();
        let is_refused =
            matches!(&misspelt, Some(StreamError::UnknownTopic { known, .. }) if known.contains("test.notes"));
        ensure!(is_refused, "a topic that no type publishes gave {misspelt:?}");
        let mut blocking = session.subscribe_to(NOTES, WhenSlow::Backpressure, PATIENCE).await?;
        let mut skipping = session.subscribe(NOTES.name(), WhenSlow::Skip, PATIENCE).await?;
        let (set, big) = (session.set(SCRIBE).await?, [0; 512]);
        let sending = async {
            for seq in 1..=NOTES_SENT {
                session.tell_to(Scribe::at(1), &Note::new(seq, 1)).await?;
            }
            anyhow::Ok(session.flush().await?)
        };
        let reading = async {
            let is_stalled = async || {
                Ok(session.counters().outstanding() == 256 && cluster.metric("ringfleet_set_backpressure").await? == 1)
            };
            cluster.until("backpressure", is_stalled).await?;
            let says = |arguments: &str, code: i32| -> Result<bool> {
                let output = command(&cluster, arguments)?.output()?;
                let text = String::from_utf8(output.stdout)?;
                let is_named =
                    text.contains("topic test.notes that reads nothing") && text.contains(" of client `client`");
                Ok(is_named && output.status.code() == Some(code))
            };
            let is_named = async || Ok(says("status --check", 1)? && says(&format!("describe set {SCRIBE}"), 0)?);
            cluster.until("the subscriber to be named", is_named).await?;
            ensure!(cluster.metric("ringfleet_topic_stalled").await? == 1);
            let tell = Tell { set, key: 1, kind: 1, payload: &big };
            ensure!(
                session.counters().sent < NOTES_SENT && session.try_tell_many(&[tell; 200]) == Err(TryTellError::Busy)
            );
            ensure!(session.try_tell_many(&[tell; 257]) == Err(TryTellError::TooLarge { slots: 4112, window: 4096 }));
            for seq in 1..=NOTES_SENT {
                ensure!(matches!(blocking.next().await?, Event::Message(published) if published.message.seq == seq));
            }
            Ok(())
        };
        env.timeout(PATIENCE, async { tokio::try_join!(sending, reading) }).await??;
        let (mut next, mut missed) = (1_u64, 0_u64);
        while next <= NOTES_SENT {
            match env.timeout(PATIENCE, skipping.next()).await?? {
                Event::Message(published) => {
                    ensure!(published.message[..8] == next.to_le_bytes(), "expected {next}");
                    next += 1;
                }
                Event::Gap(gap) => {
                    let count = gap.missed.filter(|_| gap.reason == GapReason::Lagged).context("a counted gap")?;
                    (next, missed) = (next + count, missed + count);
                }
            }
        }
        let ask = Ask::<_, _, Note>::new(Scribe::at(1), LastNote {}, PATIENCE);
        poll_fn(|cx| Service::<Ask<Scribe, LastNote, Note>>::poll_ready(&mut session, cx)).await?;
        ensure!(session.call(ask).await? == Note::new(NOTES_SENT, 0));
        drop((blocking, skipping));
        cluster
            .until("the subscriptions to end", async || Ok(cluster.metric("ringfleet_topic_subscriptions").await? == 0))
            .await?;
        let sum = cluster.conserved().await?;
        let skipped = cluster.metric("ringfleet_topic_skipped_total").await?;
        ensure!(
            missed > 0 && skipped == i128::from(missed) && sum.lost + sum.dead_lettered == 0,
            "{missed} {skipped} {sum:?}"
        );
        cluster.stop().await
    });
}

#[test]
fn commands_show_state_and_failures_restart_actors_broadcast_and_subscribe() {
    run(async |env| -> Result<()> {
        let cluster = TestCluster::start(&env, BINARY, smallest).await?;
        apply(&cluster, &[SCRIBE]).await?;
        let session = cluster.session().await?;
        let mut subscribe = tokio::process::Command::from(command(&cluster, "subscribe test.notes --count 1 -o json")?);
        let mut subscriber = subscribe.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn()?;
        let mut said = BufReader::new(subscriber.stderr.take().context("stderr")?).lines();
        ensure!(env.timeout(PATIENCE, said.next_line()).await??.as_deref() == Some("subscribed to test.notes"));
        session.tell_to(Scribe::at(1), &Note::new(1, 1)).await?;
        let line: Value = serde_json::from_slice(&env.timeout(PATIENCE, subscriber.wait_with_output()).await??.stdout)?;
        ensure!(
            [&line["set"], &line["key"], &line["message"], &line["fields"]["words"][61]]
                == [&json!(SCRIBE), &json!(1), &json!("Note"), &json!(62)],
            "{line}"
        );

        let at = spill_location();
        let error = session.ask_of::<_, _, Note>(Scribe::at(2), &Spill {}, PATIENCE).await.err().context("it fails")?;
        ensure!(session.locate(&error, PATIENCE).await.as_ref() == Some(&at), "{error}");
        session.tell_to(Scribe::at(3), &Spill {}).await?;
        session.flush().await?;
        let failed = session.poll_failed().context("a failed tell")?;
        ensure!(
            session.locate_site(session.set(SCRIBE).await?, failed.site, PATIENCE).await.as_ref() == Some(&at),
            "{failed}"
        );
        for (args, code, text) in [
            ("describe actor test.scribe 9", 0, "status: inactive"),
            ("tell test.scribe 4 Spill", 1, format!("handler_failed (overflow) at {at}").as_str()),
            (r#"broadcast test.scribe Mark {"notes":1}"#, 0, "test.scribe handled Mark in 4 shards"),
            ("broadcast test.scribe Nothing", 2, "has no message `Nothing`"),
            ("describe actor test.scribe 1", 0, "notes: 1 marks: 1 wrong: 0"),
            ("tell test.scribe 1 AwaitMark", 0, "handled AwaitMark"),
            ("describe actor test.scribe 9 -o json", 0, r#""status": "inactive""#),
            ("describe actor test.scribe 2", 0, format!("status: failed failure: overflow at {at}").as_str()),
            ("describe actor nothing 2", 3, "no set `nothing`"),
            ("get failed", 0, format!("overflow {at} test.scribe 4").as_str()),
            ("get failed test.scribe --limit 1", 0, "showing 1 of 3 failed actors"),
            ("restart actor test.scribe 2 --context client", 3, "only the operator role may restart actors"),
            ("restart actor test.scribe 1", 3, "the actor has not failed"),
            ("restart actor test.scribe 2", 0, "test.scribe 2 restarted"),
            ("restart failed test.scribe", 0, "test.scribe: 2 restarted"),
            ("get failed -o json", 0, "[]"),
            ("subscribe test.nothing", 3, "test.notes"),
            ("subscribe test.notes --context viewer", 3, "another role"),
        ] {
            let (exit, said) = ctl(&cluster, args).await?;
            ensure!(
                exit == code && said.split_whitespace().collect::<Vec<_>>().join(" ").contains(text),
                "{args}: {exit}: {said}"
            );
        }
        assert_eq!(exported(&session, SCRIBE).await?, [(1, [1, 1, 0]), (2, [0; 3]), (3, [0; 3]), (4, [0; 3])].into());
        cluster.conserved().await?;
        cluster.stop().await
    });
}

#[test]
fn an_export_resumes_on_another_node_without_a_hole_or_a_repeat() {
    run(async |env| -> Result<()> {
        // More frames than a node sends ahead.
        const ACTORS: u64 = 4_000;
        let mut cluster =
            TestCluster::start(&env, BINARY, |config| (config.coordinators, config.nodes) = (1, 2)).await?;
        cluster.apply(SCRIBE, Keys::Hashed, 1).await?;
        let session = cluster.session().await?;
        for key in 0..ACTORS {
            session.tell_to(Scribe::at(key), &Mark { notes: 0 }).await?;
        }
        session.flush().await?;
        let mut export = session.export(session.set(SCRIBE).await?, PATIENCE)?;
        let mut keys: Vec<u64> = export.next().await?.context("a batch")?.iter().map(|row| row.key).collect();
        let owner = if cluster.node("n1").await?.shards > 0 { "n1" } else { "n2" };
        cluster.local.stop(owner, PATIENCE).await?;
        while let Some(batch) = export.next().await? {
            keys.extend(batch.iter().map(|row| row.key));
        }
        ensure!(keys.iter().copied().eq(0..ACTORS), "{} keys", keys.len());
        cluster.stop().await
    });
}

#[test]
fn a_subscriber_is_told_of_a_recovery_before_the_replay_repeats_long_messages() {
    run(async |env| -> Result<()> {
        let mut cluster = TestCluster::start(&env, BINARY, |config| {
            short_lease(config);
            (config.coordinators, config.nodes) = (1, 2);
        })
        .await?;
        let mut set = ActorSet::new(SCRIBE, SCRIBE);
        (set.spec.shards, set.spec.durability) = (SHARDS, Durability::Journal);
        ringfleet::cmd::apply::apply(&operator(&cluster), set, "the test", true).await?;
        let session = cluster.session().await?;
        let mut notes = session.subscribe_to(NOTES, WhenSlow::Backpressure, PATIENCE).await?;
        let round = async |seq: u64| {
            for key in 0..KEYS {
                session.tell_to(Scribe::at(key), &Note::new(seq, 1)).await?;
            }
            session.broadcast_to::<Scribe, _>(SCRIBE, &Mark { notes: seq }).await?;
            anyhow::Ok(session.flush().await?)
        };
        round(1).await?;
        let (exit, said) = ctl(&cluster, "checkpoint create --deadline 60s").await?;
        ensure!(exit == 0, "{said}");
        round(2).await?;
        let victim = if cluster.node("n1").await?.shards > 0 { "n1" } else { "n2" };
        cluster.local.kill(victim).await?;
        cluster.until("the recovery", async || Ok(session.poll_recovered().is_some())).await?;
        round(3).await?;
        let expected: BTreeMap<u64, [u64; 3]> = (0..KEYS).map(|key| (key, [3, 3, 0])).collect();
        assert_eq!(exported(&session, SCRIBE).await?, expected);
        let (mut gaps, mut last) = (Vec::new(), BTreeMap::<u64, u64>::new());
        while last.values().filter(|seq| **seq == 3).count() < KEYS as usize {
            match env.timeout(PATIENCE, notes.next()).await?? {
                Event::Gap(gap) => {
                    gaps.push(gap.reason);
                    if gap.reason == GapReason::Recovered {
                        last.clear();
                    }
                }
                Event::Message(published) => {
                    let seq = published.message.seq;
                    ensure!(last.insert(published.key, seq).is_none_or(|before| seq == before + 1), "{published:?}");
                }
            }
        }
        assert_eq!(gaps, [GapReason::NodeLost, GapReason::Recovered]);
        cluster.stop().await
    });
}

#[test]
fn a_node_with_an_older_protocol_refuses_with_its_version() {
    run(async |env| -> Result<()> {
        let cluster = TestCluster::start(&env, BINARY, |config| {
            smallest(config);
            config.node_args = vec!["--protocol-newest".to_owned(), "3".to_owned()];
        })
        .await?;
        apply(&cluster, &[SCRIBE]).await?;
        let session = cluster.session().await?;
        let set = session.set(SCRIBE).await?;
        let refused = Some(AskError::Refused(RefusedReason::Unsupported { node: "n1".into(), version: 3 }));
        assert_eq!(session.ask_of::<_, _, Note>(Scribe::at(1), &Note::new(1, 0), PATIENCE).await.err(), refused);
        assert_eq!(session.inspect(set, 1, PATIENCE).await.err(), refused);
        let unsupported = Some(StreamError::Unsupported { node: "n1".into(), version: 3 });
        assert_eq!(session.subscribe("test.notes", WhenSlow::Skip, PATIENCE).await.err(), unsupported);
        assert_eq!(session.export(set, PATIENCE)?.next().await.err(), unsupported);
        session.tell_to(Scribe::at(1), &Note::new(1, 0)).await?;
        session.flush().await?;
        ensure!(session.poll_failed().is_some_and(|failed| failed.to_string().contains("speaks data protocol 3")));
        // The handler runs, and its reply does not fit the connection.
        let long = session.ask_of::<_, _, Note>(Scribe::at(1), &LastNote {}, PATIENCE).await;
        ensure!(matches!(long, Err(AskError::Failed { .. })), "{long:?}");
        cluster.conserved().await?;
        cluster.stop().await
    });
}
