//! A tenant's webhook sink that delivers at least once. Its set takes a checkpoint only when it is told to.

use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use anyhow::{Context as _, Result, ensure};
use axum::http::StatusCode;
use ringfleet::local::Kind;
use ringfleet_tests::cluster::{PATIENCE, TestCluster};
use ringfleet_tests::sirens::{self, TOPIC};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Child;

use super::sinks::document;
use super::{User, manifest, shared};
use crate::access::says;
use crate::support::run;

/// It keeps every event, also a repeat. A request with over two is too large for it.
#[derive(Default)]
struct Inbox {
    events: Mutex<Vec<Value>>,
    refuses_next: AtomicBool,
}

struct Pager {
    url: String,
    inbox: Arc<Inbox>,
    _server: ringfleet_env::TaskHandle,
}

impl Pager {
    async fn start(cluster: &TestCluster) -> Result<Self> {
        let (listener, inbox) = (tokio::net::TcpListener::bind("127.0.0.1:0").await?, Arc::<Inbox>::default());
        let (url, shared) = (format!("http://{}/", listener.local_addr()?), inbox.clone());
        let take = move |body: String| async move {
            if shared.refuses_next.swap(false, Ordering::Relaxed) {
                return StatusCode::SERVICE_UNAVAILABLE;
            }
            let events = serde_json::from_str::<Vec<Value>>(&body).unwrap();
            if events.len() > 2 {
                return StatusCode::PAYLOAD_TOO_LARGE;
            }
            shared.events.lock().unwrap().extend(events);
            StatusCode::OK
        };
        let router = axum::Router::new().route("/", axum::routing::post(take));
        let server = cluster.env.spawn("webhook", async { axum::serve(listener, router).await.unwrap() });
        Ok(Self { url, inbox, _server: server })
    }

    /// Takes the next events, which must be the alarms with these numbers and no others.
    async fn gets(&self, cluster: &TestCluster, numbers: Range<u64>) -> Result<Vec<Value>> {
        let events = || self.inbox.events.lock().unwrap();
        let are_there = async || Ok(events().len() >= numbers.clone().count());
        cluster.until(&format!("alarms {numbers:?}"), are_there).await.with_context(|| json!(*events()))?;
        let events = std::mem::take(&mut *events());
        let alarm = |event: &Value| {
            let fields = event.get("fields").unwrap_or(event);
            (fields["number"].as_u64(), fields["level"].as_u64())
        };
        let expected = numbers.clone().map(|number| (Some(number), Some(number + 100)));
        ensure!(events.iter().map(alarm).eq(expected), "not {numbers:?}: {}", json!(events));
        Ok(events)
    }
}

struct Sink {
    child: Child,
    address: String,
}

impl Sink {
    async fn until(&self, cluster: &TestCluster, holds: impl Fn(&Value) -> bool) -> Result<Value> {
        let mut status = Value::Null;
        let is_met = async || {
            let page = ringfleet::http::get(&cluster.env, &self.address, "/status", PATIENCE).await?;
            status = serde_json::from_str::<Value>(&page)?[0].take();
            Ok(holds(&status))
        };
        cluster.until("the sink's status", is_met).await.with_context(|| status.clone())?;
        Ok(status)
    }
}

impl User<'_> {
    async fn declares_sirens(&self) -> Result<()> {
        let recovery = json!({ "interval_ms": 3_600_000, "keep": 20 });
        let stored = json!({ "durability": "snapshot", "key_type": "text", "recovery": recovery });
        let volatile = manifest("toys", "siren", json!({ "key_type": "text" }));
        let all = [manifest("sirens", "siren", stored), volatile, document("Topic", TOPIC, &json!({}))];
        self.applies(&all, 0, "created").await
    }

    async fn rings(&self, set: &str, numbers: Range<u64>) -> Result<()> {
        let lines =
            String::from_iter(numbers.map(|number| format!("{}\n", json!({ "key": "hall", "number": number }))));
        fs::write(self.cluster.local.folder().join("rings.jsonl"), lines)?;
        self.says(&format!("load {set} Ring rings.jsonl"), 0, "").await.map(drop)
    }

    /// Also waits until the sink has passed all of it.
    async fn takes_checkpoint(&self) -> Result<()> {
        self.says("checkpoint create", 0, "").await?;
        let client = self.client()?;
        let is_passed = async || {
            let topic = client.topic(TOPIC, PATIENCE).await?;
            Ok(topic.subscribers.iter().all(|it| it.offset == topic.end))
        };
        self.cluster.until("the sink to commit", is_passed).await
    }

    /// Returns once it is running, and follows the live subscription if it is to.
    async fn runs_pager(&self, pager: &Pager, delivery: &str, envelope: bool) -> Result<Sink> {
        let to = json!({ "webhook": { "url": pager.url, "batch_max": 4 } });
        let sink = json!({ "sink": { "topic": TOPIC, "delivery": delivery, "envelope": envelope, "to": to } });
        fs::write(self.cluster.local.folder().join("pager.yaml"), document("Connector", "pager", &sink))?;
        let mut command = self.command("connector run --http 127.0.0.1:0 -f pager.yaml");
        let mut child = command.env("NO_PROXY", "127.0.0.1").stdout(Stdio::piped()).spawn()?;
        let said = BufReader::new(child.stdout.as_mut().context("stdout")?).lines().next_line().await?;
        let address = said.as_deref().and_then(|line| line.split_once("http://")).context("an address")?.1.to_owned();
        let sink = Sink { child, address };
        sink.until(self.cluster, |it| it["state"] == "running" && it["live"]["is_live"] != false).await?;
        Ok(sink)
    }
}

async fn put(cluster: &TestCluster, package: &str) -> Result<()> {
    says(cluster, &format!("actor put {package} --allow-tenants shop --deadline 1m"), 0, "").await.map(drop)
}

async fn shop(cluster: &TestCluster) -> Result<(User<'_>, Pager)> {
    sirens::write(cluster.local.folder())?;
    put(cluster, "siren-first.rfpk").await?;
    let shop = User::operator(cluster, "shop").await?;
    shop.declares_sirens().await?;
    Ok((shop, Pager::start(cluster).await?))
}

#[test]
fn an_alarm_leaves_at_once_and_once_and_a_restart_or_another_delivery_leaves_no_gap() {
    run(async |env| {
        let store = tempfile::tempdir()?;
        let cluster = shared(&env, store.path(), 1).await?;
        let ((shop, pager), risk) = (shop(&cluster).await?, User::operator(&cluster, "risk").await?);
        let own = format!("client own --tenant shop --topics {TOPIC} --sets sirens");
        let own = User::new(&cluster, "own", &own).await?;
        risk.declares_sirens().await?;
        shop.rings("sirens", 0..3).await?;
        shop.takes_checkpoint().await?;
        shop.rings("sirens", 3..5).await?;

        let mut sink = own.runs_pager(&pager, "at_least_once", true).await?;
        let stored = pager.gets(&cluster, 0..3).await?;
        risk.rings("sirens", 900..903).await?;
        shop.rings("toys", 800..803).await?;
        pager.inbox.refuses_next.store(true, Ordering::Relaxed);
        shop.rings("sirens", 5..10).await?;
        let live = pager.gets(&cluster, 5..10).await?;
        for event in [&stored[0], &live[0]] {
            ensure!(event["key"] == "hall" && event["set"] == "sirens" && event.get("offset").is_none(), "{event}");
        }
        shop.takes_checkpoint().await?;
        // The missed alarms must not be the last ones of their key.
        ensure!(pager.gets(&cluster, 3..10).await?[2..] == live[..], "a repeat differs from its original");
        let counts = json!({ "is_live": true, "sent_live": 5, "sent_durable": 10, "undone": 0, "gaps": 0 });
        sink.until(&cluster, |it| it["live"] == counts && it["delivered"] == 15 && it["lag"] == 0).await?;
        let metrics = ringfleet::http::get(&env, &sink.address, "/metrics", PATIENCE).await?;
        ensure!(
            metrics.contains(r#"ringfleet_connector_live_sent_total{connector="pager",from="live"} 5"#),
            "{metrics}"
        );
        let is_shown =
            async || Ok(shop.ctl("connector status").await?.1.contains("5 sent live, 10 caught up, 0 undone"));
        cluster.until("the sink's report", is_shown).await?;

        shop.rings("sirens", 10..13).await?;
        let first = pager.gets(&cluster, 10..13).await?;
        sink.child.kill().await?;
        let mut sink = own.runs_pager(&pager, "at_least_once", true).await?;
        shop.takes_checkpoint().await?;
        ensure!(pager.gets(&cluster, 10..13).await? == first, "a repeat differs from its original");

        sink.child.kill().await?;
        shop.rings("sirens", 13..15).await?;
        let mut sink = own.runs_pager(&pager, "exactly_once", true).await?;
        shop.takes_checkpoint().await?;
        ensure!(pager.gets(&cluster, 13..15).await?[0]["offset"] == 13);
        shop.rings("sirens", 15..17).await?;
        sink.child.kill().await?;

        let blind = User::new(&cluster, "blind", &format!("client blind --tenant shop --topics {TOPIC}")).await?;
        let sink = blind.runs_pager(&pager, "at_least_once", false).await?;
        shop.rings("sirens", 17..18).await?;
        sink.until(&cluster, |it| it["reason"].as_str().is_some_and(|it| it.contains("does not reach the set")))
            .await?;
        shop.takes_checkpoint().await?;
        ensure!(pager.gets(&cluster, 15..18).await?[0] == json!({ "number": 15, "level": 115 }));
        cluster.stop().await
    });
}

#[test]
fn an_alarm_has_its_own_fields_through_deployments_and_none_is_missing_after_a_restore() {
    run(async |env| {
        let store = tempfile::tempdir()?;
        let cluster = shared(&env, store.path(), 1).await?;
        let (shop, pager) = shop(&cluster).await?;
        let sink = shop.runs_pager(&pager, "at_least_once", true).await?;
        shop.rings("sirens", 0..3).await?;
        let mut events = pager.gets(&cluster, 0..3).await?;
        put(&cluster, "siren-swapped.rfpk --recreate --allow-misread").await?;
        shop.rings("sirens", 3..6).await?;
        events.extend(pager.gets(&cluster, 3..6).await?);
        put(&cluster, "siren-longer.rfpk").await?;
        shop.rings("sirens", 6..9).await?;
        events.extend(pager.gets(&cluster, 6..9).await?);
        ensure!(events[8]["fields"]["floor"] == 3, "{}", events[8]);
        shop.takes_checkpoint().await?;

        // The restore gives offsets 9 and 10 to other alarms.
        let group = shop.client()?.directory(PATIENCE).await?.groups.remove(0);
        shop.rings("sirens", 9..11).await?;
        events.extend(pager.gets(&cluster, 9..11).await?);
        shop.takes_checkpoint().await?;
        shop.says("delete sirens", 0, "").await?;
        shop.says(&format!("topic delete {TOPIC}"), 0, "").await?;
        sink.until(&cluster, |it| it["state"] == "retrying").await?;
        let restore =
            format!("checkpoint restore {}/{} --store {}", group.prefix, group.committed, store.path().display());
        says(&cluster, &format!("{restore} --deadline 1m"), 0, "").await?;
        sink.until(&cluster, |it| it["state"] == "running" && it["live"]["is_live"] == true).await?;
        shop.rings("sirens", 11..14).await?;
        events.extend(pager.gets(&cluster, 11..14).await?);
        shop.takes_checkpoint().await?;
        pager.gets(&cluster, 0..0).await?;
        ensure!(BTreeSet::from_iter(events.iter().map(|event| event["id"].as_str())).len() == 14);
        cluster.stop().await
    });
}

#[test]
fn a_recovery_undoes_alarms_that_have_left_and_the_next_ones_leave_at_once() {
    run(async |env| {
        let store = tempfile::tempdir()?;
        let mut cluster = shared(&env, store.path(), 1).await?;
        let (user, pager) = shop(&cluster).await?;
        let sink = user.runs_pager(&pager, "at_least_once", true).await?;
        user.rings("sirens", 0..3).await?;
        user.takes_checkpoint().await?;
        user.rings("sirens", 3..7).await?;
        let undone = pager.gets(&cluster, 0..7).await?;

        let (stem, node) = (user.stem, cluster.names(Kind::Node).remove(0));
        cluster.local.kill(&node).await?;
        cluster.local.start_all()?;
        sink.until(&cluster, |it| it["live"]["undone"] == 4 && it["live"]["is_live"] == true).await?;
        let user = User { cluster: &cluster, stem };
        user.rings("sirens", 3..5).await?;
        let again = pager.gets(&cluster, 3..5).await?;
        ensure!(again[0]["id"] != undone[3]["id"] && again[0]["timestamp"].as_u64() > undone[6]["timestamp"].as_u64());
        user.takes_checkpoint().await?;
        pager.gets(&cluster, 0..0).await?;
        cluster.stop().await
    });
}
