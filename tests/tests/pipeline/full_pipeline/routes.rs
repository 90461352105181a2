//! Sources whose records become several messages.

use std::collections::BTreeMap;
use std::ops::Range;

use anyhow::{Context as _, Result, ensure};
use rdkafka::Message as _;
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::BaseRecord;
use ringfleet::local::Kind;
use ringfleet_client::ProducerInfo;
use ringfleet_client::event_time::{Coverage, WARM_PRODUCER};
use ringfleet_tests::cluster::{PATIENCE, short_lease};
use serde_json::{Value, json};

use super::source::counters;
use crate::apicurio::Apicurio;
use crate::broker::{Broker, header};
use crate::orders;
use crate::python::serializers;
use crate::rig::{Process, Rig, manifest, run, set, source};

/// A table whose changes go to a topic as Debezium writes them. It has each row's cents, and the changes since the row was inserted.
struct Table<'a> {
    broker: &'a Broker,
    topic: String,
    rows: BTreeMap<u64, (u64, u64)>,
}

impl Table<'_> {
    /// Every seventh change deletes its row. The odd ones have Connect's schema, and those with a `tax` have that column.
    fn change(&mut self, numbers: Range<u64>, tax: Option<u64>) -> Result<()> {
        for number in numbers {
            let id = number * 31 % 40;
            let send = |value: Option<Value>| {
                let wrap = |it: Value| if number % 2 == 1 { json!({"schema": {}, "payload": it}) } else { it };
                let (key, value) = (wrap(json!({"id": id})).to_string(), value.map(|it| wrap(it).to_string()));
                self.broker.send(&self.topic, id as i32 % 2, &key, value.as_deref().map(str::as_bytes))
            };
            if number % 7 == 0 {
                self.rows.remove(&id);
                send(Some(json!({"before": {"id": id}, "after": null, "op": "d"})))?;
                send(None)?;
                continue;
            }
            let row = self.rows.entry(id).or_default();
            let op = if row.1 > 0 { "u" } else { ["r", "c"][usize::from(number >= 40)] };
            *row = (number + tax.unwrap_or(0), row.1 + 1);
            send(Some(json!({"before": null, "after": {"id": id, "cents": number, "tax": tax}, "op": op})))?;
        }
        self.broker.flush()
    }

    async fn is_mirrored(&self, rig: &Rig, process: &Process) -> Result<()> {
        let expected = sorted(self.rows.iter().map(|(id, (cents, changes))| format!("{id},{cents},{changes}")));
        let mut found = Vec::new();
        let is_equal = async || {
            found = exported(rig, "order").unwrap_or_default();
            Ok(found == expected)
        };
        let waited = rig.cluster.until("the mirror", is_equal).await;
        waited.with_context(|| format!("{found:?} instead of {expected:?}\n{}", process.log()))
    }
}

fn sorted(lines: impl Iterator<Item = String>) -> Vec<String> {
    let mut lines = Vec::from_iter(lines);
    lines.sort_unstable();
    lines
}

fn exported(rig: &Rig, set: &str) -> Result<Vec<String>> {
    Ok(sorted(rig.ctl(&format!("export {set} --format csv"))?.lines().skip(1).map(str::to_owned)))
}

/// Uploads a package of [`orders`].
fn put(rig: &Rig, package: &str) -> Result<String> {
    orders::write(&rig.path(""))?;
    rig.ctl(&format!("--deadline 60s actor put {package}"))
}

fn apply(rig: &Rig, manifest: &str) -> Result<String> {
    std::fs::write(rig.path("set.yaml"), manifest)?;
    rig.ctl("--deadline 60s apply -f set.yaml")
}

#[test]
#[ignore = "full tier: pipeline"]
fn the_manuals_source_mirrors_a_table_through_kills_and_stops_at_a_truncation() {
    run(async |env| {
        let broker = Broker::start(&env).await?;
        let mut rig = Rig::start(&env, &set("counter", "durability: journal"), short_lease).await?;
        put(&rig, "order-first.rfpk")?;
        apply(&rig, &set("order", "durability: snapshot"))?;
        let page = include_str!("../../../../docs/develop/connectors.md");
        let example = page.split("```").filter_map(|it| it.strip_prefix("yaml\n")).find(|it| it.contains("routes:"));
        let example = example.context("the manual's example")?.replace("localhost:9092", &broker.address);
        let mut table = Table { broker: &broker, topic: "shop.public.orders".to_owned(), rows: BTreeMap::new() };
        broker.topic_named(&table.topic, 2).await?;
        let mut process = rig.connect(&example)?;
        for round in 0..4 {
            let handled = process.status("orders").await?["delivered"].as_u64();
            table.change(round * 1000..round * 1000 + 900, None)?;
            process.until("orders", |it| it["delivered"].as_u64() > handled).await?;
            if round % 2 == 0 {
                drop(process);
                process = rig.connect(&example)?;
            } else {
                let node = rig.cluster.names(Kind::Node).remove(0);
                rig.cluster.local.kill(&node).await?;
                rig.cluster.local.start_all()?;
            }
            table.change(round * 1000 + 900..round * 1000 + 950, None)?;
            table.is_mirrored(&rig, &process).await?;
        }
        // A tenth and more is dropped, but on purpose.
        let status = process.until("orders", |it| it["state"] == "running" && it["lag"] == 0).await?;
        ensure!(status["counts"]["dropped"]["filtered"].as_u64() > Some(100) && status["reason"].is_null(), "{status}");
        table.is_mirrored(&rig, &process).await?;
        broker.send(&table.topic, 0, "", Some(br#"{"before": null, "after": null, "op": "t"}"#))?;
        broker.flush()?;
        let log = process.exits(1).await?;
        ensure!(log.contains("no route takes the record: `op` is `t`"), "{log}");
        Ok(())
    });
}

#[test]
#[ignore = "full tier: pipeline"]
fn a_tenants_routes_follow_a_deployment_and_a_restore() {
    run(async |env| {
        let (mut rig, broker) = (counters(&env).await?, Broker::start(&env).await?);
        put(&rig, "order-first.rfpk")?;
        let shop = rig.add_tenant("shop")?;
        rig.act_for(Some("shop"));
        let spec = "type: order, shards: 4, durability: snapshot, recovery: {interval_ms: 3600000, keep: 20}";
        apply(&rig, &manifest("ActorSet", "order", spec))?;
        let mut table = Table { broker: &broker, topic: broker.topic("orders", 2).await?, rows: BTreeMap::new() };
        let routes = "[{when: {field: op, is: d}, message: Delete}, {when: {has: after}, message: Put, within: after}, \
                      {drop: true}]";
        let fields =
            format!("kafka: {}, set: order, key: {{record: json}}, routes: {routes}", broker.spec(&table.topic));
        let process = rig.connect(&source("in", &fields))?;
        table.change(0..100, None)?;
        table.is_mirrored(&rig, &process).await?;
        let is_listed = async || Ok(rig.ctl("connector status")?.contains("set:order (Delete, Put)"));
        rig.cluster.until("its report", is_listed).await?;

        rig.act_for(None);
        ensure!(!rig.ctl("connector status")?.contains("set:order"));
        let refused = put(&rig, "order-lasting.rfpk --allow-tenants shop").err().map(|it| it.to_string());
        ensure!(refused.as_ref().is_some_and(|it| it.contains("source `in` sends `Delete`")), "{refused:?}");
        put(&rig, "order-taxed.rfpk --allow-tenants shop")?;
        process.until("in", |it| it["state"] == "running" && it["retries"].as_u64() > Some(0)).await?;
        rig.act_for(Some("shop"));
        table.change(100..120, Some(5000))?;
        table.is_mirrored(&rig, &process).await?;

        rig.ctl("--deadline 60s checkpoint create")?;
        let group = shop.directory(PATIENCE).await?.groups.remove(0);
        table.change(120..150, Some(7000))?;
        table.is_mirrored(&rig, &process).await?;
        rig.ctl("--deadline 60s checkpoint create")?;
        rig.ctl("--deadline 60s delete order")?;
        process.until("in", |it| it["state"] == "retrying").await?;
        rig.act_for(None);
        let (prefix, store) = (group.prefix, rig.path("store"));
        rig.ctl(&format!(
            "--deadline 60s checkpoint restore {prefix}/{} --store {}",
            group.committed,
            store.display()
        ))?;
        rig.act_for(Some("shop"));
        table.is_mirrored(&rig, &process).await
    });
}

#[test]
#[ignore = "full tier: pipeline"]
fn routes_with_their_own_keys_and_times_share_a_watermark_and_each_follows_its_history() {
    run(async |env| {
        let (rig, broker) = (counters(&env).await?, Broker::start(&env).await?);
        put(&rig, "tab.rfpk")?;
        apply(&rig, &set("tab", "durability: journal"))?;
        // The history has one payment, and no closing.
        let until_ms = env.wall_ms() / 1000 * 1000 - 60_000;
        let mut warm = rig.cluster.client.producer("tab", WARM_PRODUCER, PATIENCE).await?;
        let (mut note, mut coverage) = (warm.note(PATIENCE).await?, Coverage::new(until_ms));
        coverage.push(Coverage::id_of("Paid"), until_ms - 1000);
        let words = (0..).zip(coverage.into_words(note.room())).collect();
        note.write_with(ProducerInfo::note_of_messages(["Paid"]), words).await?;
        warm.send_watermark(None, until_ms).await?;
        warm.end_history(until_ms).await?;

        let (topic, aside) = (broker.topic("events", 1).await?, broker.topic("aside", 1).await?);
        let events: [(&[&str], i64); 9] = [
            (&["closed"], -1),
            (&["paid"], -1),
            (&["viewed", "paid"], 1),
            (&["closed"], 2),
            (&["paid"], 1),
            (&["viewed"], 9),
            (&["paid"], 3),
            (&["closed"], 2),
            (&[], 9),
        ];
        for (kinds, second) in events {
            let time_ms = until_ms as i64 + second * 1000;
            let add = |all: OwnedHeaders, kind: &&str| all.insert(Header { key: "ce_type", value: Some(*kind) });
            let value = json!({"payer": 1, "at_ms": time_ms}).to_string();
            let record = BaseRecord::to(&topic).key(&b"2"[..]).headers(kinds.iter().fold(OwnedHeaders::new(), add));
            let is_closing = kinds == ["closed"];
            broker.send_record(if is_closing {
                record.timestamp(time_ms)
            } else {
                record.payload(value.as_bytes())
            })?;
        }
        broker.flush()?;
        let fields = format!(
            "kafka: {}, set: tab, dead_letter_topic: {aside}, event_time: {{field: at_ms, late_topic: {aside}}}, routes: [\
             {{when: {{header: ce_type, is: viewed}}, drop: true}}, \
             {{when: {{header: ce_type, is: paid}}, message: Paid, key: {{field: payer}}}}, \
             {{when: {{tombstone: true}}, message: Closed, timestamp: closed_s, time: closed_s}}]",
            broker.spec(&topic)
        );
        let process = rig.connect(&source("in", &fields))?;
        let counts = json!({
            "read": 9, "handled": 3, "loaded_earlier": 1, "pending": 0,
            "diverted": {"late": 3, "no_route": 1}, "dropped": {"filtered": 1},
        });
        process.until("in", |it| it["counts"] == counts && it["watermark_ms"] == until_ms + 3000).await?;
        let (tabs, last_ms) = (exported(&rig, "tab")?, until_ms + 3000);
        ensure!(tabs == [format!("1,2,{last_ms},{last_ms}"), format!("2,1,{},{last_ms}", last_ms - 1000)], "{tabs:?}");
        let letters = broker.read(&aside, 1)?;
        let shown = |it| format!("{} {}", header(it, "ringfleet.source.offset"), header(it, "ringfleet.message"));
        ensure!(sorted(letters.iter().map(shown)) == ["0 Closed", "4 Paid", "7 Closed", "8 "]);
        let closing = json!({"closed_s": until_ms / 1000 + 2}).to_string();
        ensure!(letters.iter().any(|it| it.payload() == Some(closing.as_bytes())));
        let metrics = process.page("/metrics").await?;
        let line = r#"ringfleet_connector_routed_total{connector="in",message="Paid",route="1"} 4"#;
        ensure!(metrics.lines().any(|shown| shown == line), "{metrics}");
        Ok(())
    });
}

#[test]
#[ignore = "full tier: pipeline"]
fn the_name_of_a_registrys_schema_or_of_its_branch_chooses_the_route() {
    run(async |env| {
        let (rig, broker) = (counters(&env).await?, Broker::start(&env).await?);
        crate::tls::write(&rig.path(""))?;
        let (registry, topic) = (Apicurio::start(&env, &rig.path("")).await?, broker.topic("events", 1).await?);
        let record = |name, field| json!({"type": "record", "name": name, "fields": [{"name": field, "type": "int"}]});
        let union = json!([record("a.Viewed", "page"), record("a.Tipped", "tip")]);
        for (subject, schema, records) in [
            ("a.Paid", record("a.Paid", "amount"), vec![vec![2_u8]]),
            ("a.Viewed", record("a.Viewed", "page"), vec![vec![4]]),
            ("value", union, vec![vec![0, 8], vec![2, 20]]),
        ] {
            std::fs::write(rig.path("schema"), schema.to_string())?;
            let id = serializers(&rig.path(""), &format!("register avro {} {topic}-{subject} schema", registry.url))?;
            let prefix = [&[0][..], &id.trim().parse::<u32>()?.to_be_bytes()].concat();
            records.iter().try_for_each(|it| broker.send(&topic, 0, "7", Some(&[&prefix[..], &it[..]].concat())))?;
        }
        broker.flush()?;
        let fields = format!(
            "kafka: {}, set: counter, format: avro, schema: {{registry: {{url: '{}'}}}}, routes: [\
             {{when: {{schema: a.Paid}}, message: Add}}, {{when: {{schema: Tipped}}, message: Add, columns: {{amount: tip}}}}, \
             {{when: {{schema: Viewed}}, drop: true}}]",
            broker.spec(&topic),
            registry.url
        );
        let status = rig.connect(&source("in", &fields))?.caught_up("in", 2).await?;
        ensure!(
            status["counts"]["dropped"] == json!({"filtered": 2}) && rig.counted(&[7]).await? == (11, 2),
            "{status}"
        );
        Ok(())
    });
}
