//! Kafka to `txmon` to all three sinks, and at least once to two of them, while nodes, coordinators, brokers and the connectors are killed.
//!
//! No sweep is sent, so the alerts are those of velocity and structuring, which depend only on one account's own events.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rdkafka::Message;
use ringfleet::local::Kind;
use ringfleet_actors::txmon::account::{Account, AccountAsked, AccountReport, Posted};
use ringfleet_actors::txmon::ledger::Ledger;
use ringfleet_actors::txmon::model::Model;
use ringfleet_actors::txmon::{Rule, serial};
use ringfleet_client::topics::Start;
use ringfleet_env::Env;
use ringfleet_tests::cluster::PATIENCE;
use serde_json::{Value, json};

use crate::broker::{Broker, header};
use crate::outputs::{Webhook, parquet_rows};
use crate::rig::{Process, Rig, manifest, run, set, sink, sink_with, source};

const ALERTS: &str = "txmon.alerts";
const PARTITIONS: i32 = 8;
const BROKERS: usize = 3;
const LEASE_MS: u32 = 1500;
/// The input of a round arrives in so many pieces, and each kill follows a random one of them.
const PIECES: usize = 20;
const PIECE_INTERVAL: Duration = Duration::from_millis(60);
const COLUMNS: [&str; 7] = ["key", "rule", "first_seq", "last_seq", "first_ms", "count", "cents"];

/// The values of [`COLUMNS`].
type Alert = Vec<u64>;

/// Few of the model's accounts raise an alert. With cash just below the limit added, there are some around every kill.
fn ledger() -> Result<Ledger> {
    use ringfleet_actors::txmon::ledger::{Kind, Transaction};
    let mut ledger = Ledger::default();
    for (seq, transaction) in (Model { seed: 40, persons: 1000, days: 28 }).ledger().numbered() {
        let deposit = Transaction {
            kind: Kind::Deposit,
            payer: 0,
            payee: 1 + seq / 5 % 97,
            cents: 950_000,
            label: None,
            ..*transaction
        };
        for next in [Some(*transaction), seq.is_multiple_of(5).then_some(deposit)].into_iter().flatten() {
            ledger.push(next).map_err(|problem| anyhow::anyhow!("{problem:?}"))?;
        }
    }
    Ok(ledger)
}

struct Pipeline {
    rig: Rig,
    broker: Broker,
    webhook: Webhook,
    input: String,
    output: String,
    /// Those that get the alerts at least once.
    live_webhook: Webhook,
    live_output: String,
    manifests: String,
    process: Option<Process>,
    is_disturbed: bool,
}

impl Pipeline {
    async fn start(env: &Env, durability: &str, brokers: usize) -> Result<Self> {
        let sets =
            ["txmon.account", "txmon.case", "txmon.desk"].map(|name| set(name, &format!("durability: {durability}")));
        let sets = sets.concat() + &manifest("Topic", ALERTS, "");
        let rig = Rig::start(env, &sets, |config| {
            (config.coordinators, config.nodes, config.lease_ms) = (3, 3, Some(LEASE_MS));
        });
        let (rig, broker, webhook) = (rig.await?, Broker::apache(env, brokers).await?, Webhook::start()?);
        let (input, output) = (broker.topic("payments", PARTITIONS).await?, broker.topic("alerts", PARTITIONS).await?);
        let (live_webhook, live_output) = (Webhook::start()?, broker.topic("live", PARTITIONS).await?);
        let live = |name, to: String| sink_with(name, ALERTS, &to, "delivery: at_least_once");
        let manifests = [
            live("live-kafka", format!("kafka: {}", broker.spec(&live_output))),
            live("live-hook", format!("webhook: {{url: '{}', batch_max: 10}}", live_webhook.url)),
            source("in", &format!("kafka: {}, set: txmon.account, message: Posted", broker.spec(&input))),
            sink("files", ALERTS, "parquet: {interval: 200ms}"),
            sink("kafka", ALERTS, &format!("kafka: {}", broker.spec(&output))),
            sink("hook", ALERTS, &format!("webhook: {{url: '{}', batch_max: 10}}", webhook.url)),
        ];
        let manifests = manifests.concat();
        let process = rig.connect(&manifests)?;
        // An alert that a sink has missed would make it repeat later ones.
        for name in ["live-kafka", "live-hook"] {
            process.until(name, |it| it["live"]["is_live"] == true).await?;
        }
        Ok(Self {
            process: Some(process),
            rig,
            broker,
            webhook,
            input,
            output,
            live_webhook,
            live_output,
            manifests,
            is_disturbed: false,
        })
    }

    fn process(&self) -> &Process {
        self.process.as_ref().unwrap()
    }

    fn produce(&self, ledger: &Ledger, piece: usize, pieces: usize) -> Result<()> {
        let count = ledger.transactions.len();
        let (from, to) = (count * piece / pieces, count * (piece + 1) / pieces);
        for (at, transaction) in (from..).zip(&ledger.transactions[from..to]) {
            let account = transaction.account();
            let Posted { time_ms, to, cents, seq, kind } = transaction.posted(at as u32 + 1);
            let value = json!({"time_ms": time_ms, "to": to, "cents": cents, "seq": seq, "kind": kind}).to_string();
            self.broker.send(&self.input, account as i32 % PARTITIONS, &account.to_string(), Some(value.as_bytes()))?;
        }
        Ok(())
    }

    /// Kills a node with shards, a coordinator (mostly the leader), a broker and the connectors, each at a random moment of the input.
    async fn round(&mut self, ledger: &Ledger, round: usize, rounds: usize) -> Result<()> {
        let (env, client) = (self.rig.env.clone(), self.rig.cluster.client.clone());
        self.is_disturbed = true;
        let pick = |count: usize| env.random_below(count as u64) as usize;
        let end = client.topic(ALERTS, PATIENCE).await?.end;
        let directory = client.directory(PATIENCE).await?;
        let owner = directory.shards[pick(directory.shards.len())].node;
        let node = directory.members.iter().find(|it| it.node == owner).map(|it| it.name.clone());
        let node = node.unwrap_or_else(|| self.rig.cluster.names(Kind::Node).remove(pick(3)));
        let any = self.rig.cluster.names(Kind::Coordinator).remove(pick(3));
        let coordinator = if pick(2) == 0 { self.rig.cluster.leader().await.unwrap_or(any) } else { any };
        let (moments, broker) = ([(); 4].map(|()| pick(PIECES)), pick(BROKERS));
        for piece in 0..PIECES {
            self.produce(ledger, round * PIECES + piece, rounds * PIECES)?;
            env.sleep(PIECE_INTERVAL.mul_f64(pick(200) as f64 / 100.0)).await;
            for (name, _) in [&node, &coordinator].into_iter().zip(moments).filter(|(_, moment)| *moment == piece) {
                self.rig.cluster.local.kill(name).await?;
            }
            if piece == moments[3] {
                self.broker.servers().kill(broker);
            }
            if piece == moments[2] {
                let mut process = self.process.take().unwrap();
                ensure!(process.child.try_wait()?.is_none(), "the connectors exited by themselves\n{}", process.log());
                drop(process);
                self.process = Some(self.rig.connect(&self.manifests)?);
            }
        }
        self.broker.servers().launch(broker)?;
        self.broker.flush()?;
        self.rig.cluster.local.start_all()?;
        self.broker.servers().serves(broker).await?;
        self.rig.cluster.local.wait_ready(env.now() + PATIENCE).await?;
        // The next kills must meet a pipeline that works, not one that is still down from these.
        let has_moved = async || Ok(client.topic(ALERTS, PATIENCE).await?.end > end);
        self.rig.cluster.until("further alerts", has_moved).await?;
        self.process().until("in", |it| it["state"] == "running").await?;
        // An account fails on a transaction that is repeated or out of order. Later rounds would push the cause out of the logs.
        let failures = self.rig.cluster.dead_lettered("handler_failed").await?;
        if failures > 0 {
            self.check_input(ledger, (round + 1) * ledger.transactions.len() / rounds)?;
        }
        ensure!(
            failures == 0,
            "{failures} accounts have failed, although Kafka has each transaction once and in order"
        );
        Ok(())
    }

    /// Kafka must have the first `count` transactions once and in order. Otherwise wrong results are not the cluster's fault.
    fn check_input(&self, ledger: &Ledger, count: usize) -> Result<()> {
        let mut stored = vec![Vec::new(); PARTITIONS as usize];
        for record in self.broker.read(&self.input, PARTITIONS)? {
            let value: Value = serde_json::from_slice(record.payload().context("a value")?)?;
            stored[record.partition() as usize].push(value["seq"].as_u64().context("a number")?);
        }
        for (partition, stored) in (0..).zip(stored) {
            let numbered = (1..).zip(&ledger.transactions[..count]);
            let own = numbered.filter(|(_, transaction)| transaction.account() as i32 % PARTITIONS == partition);
            let sent = Vec::from_iter(own.map(|(seq, _)| seq));
            let offset = sent.iter().zip(&stored).take_while(|(sent, stored)| sent == stored).count();
            let (sent, stored) = (sent.get(offset), stored.get(offset));
            ensure!(
                sent == stored,
                "the test's input is wrong: record {offset} of partition {partition} is transaction {stored:?}, not {sent:?}"
            );
        }
        Ok(())
    }

    /// Waits for the end of the input, checks that the sinks agree, and returns their alerts, sorted.
    async fn alerts(&self, ledger: &Ledger) -> Result<Vec<Alert>> {
        self.check_input(ledger, ledger.transactions.len())?;
        let (expected, cluster) = (serial::results(ledger), &self.rig.cluster);
        let (keys, session) =
            (Vec::from_iter(expected.accounts.keys().map(|&it| u64::from(it))), cluster.session().await?);
        let counts = |it: &AccountReport| (it.balance_cents, it.paid, it.received, it.deposits);
        let is_applied = async || {
            let asks = vec![AccountAsked {}; keys.len()];
            let replies = session.ask_columns::<Account, _>("txmon.account", &keys, &asks, PATIENCE).await?;
            let reports = replies.iter().map(|reply| reply.ok()?.message::<AccountReport>().as_ref().map(counts));
            Ok(reports.eq(expected.accounts.values().map(|report| Some(counts(report)))))
        };
        cluster.until("every account to have each transaction once", is_applied).await?;
        let count = expected.alerts.iter().filter(|alert| alert.rule != Rule::RoundTrip).count() as u64;
        let is_delivered = async || {
            let topic = cluster.client.topic(ALERTS, PATIENCE).await?;
            Ok(topic.subscribers.iter().filter(|it| it.offset >= count && it.offset == topic.end).count() == 5)
        };
        cluster.until("the sinks to have every alert", is_delivered).await?;
        self.process().until("in", |it| it["lag"] == 0).await?;

        let rows = parquet_rows(&self.rig.path("store/sinks/files"), &[&["_offset"], &COLUMNS[..]].concat())?;
        let numbers = |row: &Vec<String>| Vec::from_iter(row.iter().map(|text| text.parse::<u64>().unwrap()));
        let (offsets, mut alerts): (Vec<u64>, Vec<Alert>) =
            rows.iter().map(numbers).map(|it| (it[0], it[1..].to_vec())).unzip();
        ensure!(offsets.iter().copied().eq(0..offsets.len() as u64), "the files do not have each offset once");
        let mut records = Vec::new();
        for record in self.broker.read(&self.output, PARTITIONS)? {
            let value: Value = serde_json::from_slice(record.payload().context("a value")?)?;
            ensure!(header(&record, "ringfleet.offset") == value["offset"].to_string());
            records.push(value);
        }
        let repeats = [repeats(&records, &alerts).context("Kafka")?, repeats(&self.webhook.inbox().accepted, &alerts)?];
        ensure!(repeats[0] == 0, "Kafka has {} alerts twice", repeats[0]);
        println!("{} alerts; repeated at the same offset in Kafka and at the webhook: {repeats:?}", alerts.len());
        self.check_live(&alerts).await?;
        alerts.sort();
        Ok(alerts)
    }

    /// Both sinks that deliver at least once must have each of these alerts under the ID that it has in the durable topic.
    async fn check_live(&self, alerts: &[Alert]) -> Result<()> {
        let (mut reader, mut durable) =
            (self.rig.cluster.client.read_topic(ALERTS, Start::Earliest, PATIENCE).await?, Vec::new());
        while durable.len() < alerts.len() {
            let records = reader.read(PATIENCE).await?;
            ensure!(!records.is_empty(), "the topic has fewer alerts than the files");
            durable.extend(records.iter().map(|it| format!("{:x}.{:x}.{:x}", it.origin.set.0, it.key, it.timestamp.0)));
        }
        let records = self.broker.read(&self.live_output, PARTITIONS)?;
        let records = records.iter().map(|record| Ok(serde_json::from_slice(record.payload().context("a value")?)?));
        let posted = self.live_webhook.inbox().accepted.clone();
        for (name, events) in [("Kafka", records.collect::<Result<Vec<Value>>>()?), ("the webhook", posted)] {
            let sent = BTreeSet::from_iter(events.iter().map(|event| (event["id"].as_str().unwrap(), alert_of(event))));
            let missing =
                durable.iter().zip(alerts).find(|(id, alert)| !sent.contains(&(id.as_str(), (*alert).clone())));
            ensure!(missing.is_none(), "{name} lacks {missing:?}");
            let (repeated, undone) = (events.len() - sent.len(), sent.len() - alerts.len());
            println!("at least once to {name}: {repeated} repeated, {undone} undone");
            ensure!(
                self.is_disturbed || repeated + undone == 0,
                "{name} has further alerts, although nothing has failed"
            );
        }
        Ok(())
    }
}

fn alert_of(event: &Value) -> Alert {
    let values = [&event["key"]].into_iter().chain(COLUMNS[1..].iter().map(|name| &event["fields"][name]));
    values.filter_map(Value::as_u64).collect()
}

/// Checks that the events are the alerts, by offset, and counts those that came again.
fn repeats(events: &[Value], alerts: &[Alert]) -> Result<usize> {
    let mut seen = BTreeMap::new();
    for event in events {
        let (offset, alert) = (event["offset"].as_u64().unwrap(), alert_of(event));
        ensure!(alerts.get(offset as usize) == Some(&alert), "the files have another alert at the offset of {event}");
        seen.insert(offset, alert);
    }
    ensure!(seen.len() == alerts.len(), "{} of {} alerts arrived", seen.len(), alerts.len());
    Ok(events.len() - seen.len())
}

async fn survive(env: &Env, durability: &str, rounds: usize) -> Result<()> {
    let ledger = ledger()?;
    let undisturbed = {
        let pipeline = Pipeline::start(env, durability, 1).await?;
        pipeline.produce(&ledger, 0, 1)?;
        pipeline.broker.flush()?;
        let alerts = pipeline.alerts(&ledger).await.with_context(|| pipeline.process().log());
        pipeline.rig.cluster.explain(alerts).await?
    };
    let serial = serial::results(&ledger).alerts.into_iter().filter(|alert| alert.rule != Rule::RoundTrip).map(|it| {
        let (rule, first, last) = (it.rule.index().into(), it.first_seq.into(), it.last_seq.into());
        vec![it.account.into(), rule, first, last, it.first_ms, it.count.into(), it.cents]
    });
    ensure!(undisturbed.iter().cloned().eq(serial), "the undisturbed run differs from the serial program");

    let (mut pipeline, started) = (Pipeline::start(env, durability, BROKERS).await?, env.now());
    let disturbed = async {
        for round in 0..rounds {
            pipeline.round(&ledger, round, rounds).await.with_context(|| format!("round {round}"))?;
            println!("round {round} done after {:.0?}", env.now() - started);
        }
        pipeline.alerts(&ledger).await
    };
    let disturbed = disturbed.await.with_context(|| pipeline.process.as_ref().map(Process::log).unwrap_or_default());
    ensure!(
        pipeline.rig.cluster.explain(disturbed).await? == undisturbed,
        "the alerts differ from the undisturbed run"
    );
    println!("{} transactions, {rounds} kills of each kind", ledger.transactions.len());
    Ok(())
}

#[test]
#[ignore = "full tier: pipeline"]
fn txmon_alerts_once_through_50_kills_of_each_kind() {
    run(async |env| survive(&env, "journal", 50).await);
}

#[test]
#[ignore = "full tier: pipeline"]
fn txmon_without_a_journal_reads_kafka_again_through_10_kills_of_each_kind() {
    run(async |env| survive(&env, "snapshot", 10).await);
}

#[test]
#[ignore = "full tier: pipeline"]
fn contrast_a_transaction_that_kafka_has_twice_is_blamed_on_the_input() {
    run(async |env| {
        let (ledger, pipeline) = (ledger()?, Pipeline::start(&env, "journal", 1).await?);
        let (pieces, count) = (1000, ledger.transactions.len() / 1000);
        for is_repeated in [false, true] {
            pipeline.produce(&ledger, 0, pieces)?;
            pipeline.broker.flush()?;
            assert_eq!(pipeline.check_input(&ledger, count).is_err(), is_repeated);
        }
        let has_failed = async || Ok(pipeline.rig.cluster.dead_lettered("handler_failed").await? > 0);
        pipeline.rig.cluster.until("an account to fail", has_failed).await
    });
}

#[test]
fn contrast_a_missing_or_changed_alert_is_found() {
    let event = |offset, cents| {
        let fields = json!({"rule": 1, "first_seq": 1, "last_seq": 1, "first_ms": 1, "count": 1, "cents": cents});
        json!({"offset": offset, "key": 1, "fields": fields})
    };
    let alerts = [vec![1; 7], vec![1; 7]];
    assert_eq!(repeats(&[event(0, 1), event(1, 1), event(1, 1)], &alerts).unwrap(), 1);
    assert!(repeats(&[event(0, 1), event(0, 1)], &alerts).is_err());
    assert!(repeats(&[event(0, 1), event(1, 2)], &alerts).is_err());
}
