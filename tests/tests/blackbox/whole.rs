//! A whole export goes back into any set of its type with every bit, and what cannot is refused by name.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use anyhow::{Context as _, Result, ensure};
use ringfleet::local::{Host, LocalConfig};
use ringfleet_abi::{ActorId, Failure};
use ringfleet_actor::event_time::{Alarm, Watermark};
use ringfleet_actor::floats::F16;
use ringfleet_actor::prelude::*;
use ringfleet_actor::{AnyMessage, TypeDescriptor, types};
use ringfleet_client::Session;
use ringfleet_env::Env;
use ringfleet_ir::summaries::Kind;
use ringfleet_tests::cluster::{PATIENCE, TestCluster, short_lease, with_apps};
use serde_json::{Value, json};

use super::operations::ctl;
use super::support::{BINARY, run};

#[summary(sliding = "40ms", buckets = 4, lateness = "20ms")]
pub struct Recent;
#[summary(sliding = "80ms", buckets = 4, lateness = "40ms")]
pub struct Longer;
#[summary(tumbling = "50ms")]
pub struct Period;
#[summary(decay = "30ms")]
pub struct Fading;
#[summary(last = 3)]
pub struct Latest;
#[summary(distinct = 16)]
pub struct Items;
#[summary(quantiles = 100, low = -50, error = 0.2)]
pub struct Spread;
#[summary(top = 3)]
pub struct Heavy;
#[summary(map = 4)]
pub struct ByItem;
#[summary(rolling = "200ms", capacity = 6, buckets = 2)]
pub struct Exact;
#[summary(buckets = "80ms", step = "20ms", keep = "mean, maximum")]
pub struct Lean;

#[plain]
#[derive(Default)]
pub struct Inner {
    pub fading: Fading,
    pub seen: u8,
}

#[plain]
#[repr(u8)]
#[derive(Default)]
pub enum Mode {
    #[default]
    Closed,
    Open = 10,
}

#[message]
pub struct Event {
    pub at_ms: u64,
    pub item: u64,
    pub value: f64,
}

#[message]
pub struct Upgrade {
    pub events: u64,
}

#[actor(name = "every")]
#[derive(Default)]
pub struct Every {
    recent: Recent,
    periods: [Period; 2],
    inner: Inner,
    latest: Latest,
    items: Items,
    spread: Spread,
    heavy: Heavy,
    by_item: ByItem,
    exact: Exact,
    lean: Lean,
    quiet: Alarm,
    alarms: u64,
    key: f64,
    zero: f64,
    half: F16,
    mode: Mode,
    name: BoundedString<6>,
    tail: BoundedVec<u32, 3>,
}

#[handlers]
impl Every {
    fn on_event(&mut self, m: &Event, ctx: &mut Ctx) {
        self.recent.add(m.at_ms, m.value);
        self.periods[(m.item % 2) as usize].add(m.at_ms, m.value);
        self.inner.fading.add(m.at_ms, m.value);
        self.latest.add(m.at_ms, m.value);
        self.items.add(m.item);
        self.spread.add(m.value);
        self.heavy.add(m.item % 7, 2);
        self.by_item.add(m.item % 6, m.value);
        self.exact.add(m.at_ms, m.value);
        self.lean.add(m.at_ms, self.exact.variance(m.at_ms, 150, 0));
        self.quiet.set_latest(m.at_ms + 30);
        self.key = self.recent.variance(m.at_ms);
        self.zero = -0.0;
        self.half = F16::from_f32(m.value as f32);
        self.mode = match self.mode {
            Mode::Closed => Mode::Open,
            Mode::Open => Mode::Closed,
        };
        self.name = "=Zoë".into();
        if self.tail.is_full() {
            self.tail.remove(0);
        }
        self.tail.push(m.at_ms as u32);
        if m.item == 1_000_000 {
            ctx.fail(13);
        }
    }

    fn on_watermark(&mut self, m: &Watermark, _ctx: &mut Ctx) {
        if self.quiet.fires(m.time_ms) {
            self.alarms += 1;
        }
    }
}

macro_rules! card {
    ($module:ident { $window:ident $(, $more:ident)? } $($upgrade:tt)*) => {
        mod $module {
            use super::*;

            #[actor(name = "card")]
            #[derive(Default)]
            pub struct Card {
                $($more: u64,)?
                spent: $window,
                shops: Items,
                events: u64,
            }

            #[handlers]
            impl Card {
                fn on_event(&mut self, m: &Event, _ctx: &mut Ctx) {
                    self.spent.add(m.at_ms, m.value);
                    self.shops.add(m.item);
                    self.events += 1;
                }

                $($upgrade)*
            }
        }
    };
}

card!(first { Recent });
card!(longer { Longer, spare });
card!(scaled { Recent } fn on_upgrade(&mut self, old: &Upgrade, _ctx: &mut Ctx) {
    self.events = old.events * 100;
});

const KEYS: u64 = 40;

type States = BTreeMap<u64, (Vec<u8>, Option<Failure>)>;

struct Lab {
    cluster: TestCluster,
    session: Session,
    _store: tempfile::TempDir,
}

impl Lab {
    async fn start(env: &Env, change: impl FnOnce(&mut LocalConfig)) -> Result<Self> {
        let store = tempfile::tempdir()?;
        let node_args = vec!["--store".to_owned(), store.path().display().to_string()];
        let cluster = TestCluster::start(env, BINARY, move |config| {
            (config.coordinators, config.nodes, config.workers, config.node_args) = (1, 2, 1, node_args);
            change(config);
        });
        let cluster = cluster.await?;
        Ok(Self { session: cluster.session().await?, cluster, _store: store })
    }

    async fn says(&self, args: &str, code: i32, text: &str) -> Result<()> {
        let (exit, said) = ctl(&self.cluster, &format!("{args} --deadline 1m")).await?;
        ensure!(exit == code && said.contains(text), "{args}: no {code} and `{text}`, but {exit}: {said}");
        Ok(())
    }

    fn file(&self, name: &str) -> std::path::PathBuf {
        self.cluster.local.folder().join(name)
    }

    async fn put(&self, ty: &'static TypeDescriptor, flags: &str) -> Result<()> {
        let package = ringfleet_actor::package::of(ty).ok().context("the type has a program")?;
        std::fs::write(self.file("type.rfpk"), package.to_bytes())?;
        self.says(format!("actor put type.rfpk {flags}").trim_end(), 0, "").await
    }

    async fn create(&self, set: &str, mut spec: Value) -> Result<()> {
        if spec.get("durability").is_some() {
            spec["recovery"] = json!({ "interval_ms": 3_600_000 });
        }
        let manifest = json!({ "apiVersion": "ringfleet.io/v1alpha1", "kind": "ActorSet", "metadata": { "name": set }, "spec": spec });
        std::fs::write(self.file("set.json"), manifest.to_string())?;
        self.says("apply -f set.json", 0, "").await
    }

    async fn feed(&self, set: &str, steps: std::ops::Range<u64>) -> Result<()> {
        let set = self.session.set(set).await?;
        for step in steps {
            let value = if step % 31 == 0 { f64::NAN } else { (step * 104_729 % 1801) as f64 / 10.0 - 60.0 };
            let event = Event { at_ms: step / 20 + step * 7919 % 25, item: step * 31 % 97, value };
            self.session.tell(set, step % KEYS, Event::DESCRIPTOR.kind, &event.with_payload(<[u8]>::to_vec)).await?;
        }
        Ok(self.session.flush().await?)
    }

    async fn states(&self, set: &str) -> Result<States> {
        let (mut export, mut states) = (self.session.export(self.session.set(set).await?, PATIENCE)?, States::new());
        while let Some(batch) = export.next().await? {
            states.extend(batch.iter().map(|row| (row.key, (row.state.to_vec(), row.failure))));
        }
        Ok(states)
    }

    /// Gives actors states that no handler would make, and that no export has checked.
    async fn scramble(&self, set: &str, keys: std::ops::Range<u64>) -> Result<()> {
        let set = self.session.set(set).await?;
        let ty = self.session.actor_type(set, PATIENCE).await?;
        for key in keys {
            let byte = |at: u32| {
                if key % 5 == 0 { 0xFF } else { ringfleet_abi::hash::mix64((key << 32) + u64::from(at)) as u8 }
            };
            let mut state = vec![0; ty.state_bytes as usize];
            for field in ringfleet_proto::control::RecordLayout::of_state(&ty).fields {
                field.bytes().for_each(|at| state[at] = byte(at as u32));
            }
            self.session.import(ActorId::new(set, key), (ty.layout_hash, &state), None).await?;
        }
        self.session.flush().await?;
        ensure!(self.session.poll_failed().is_none());
        Ok(())
    }
}

#[test]
fn every_kind_of_summary_goes_through_every_format_into_other_sets_and_continues_alike() {
    run(async |env| -> Result<()> {
        let lab = Lab::start(&env, |_| {}).await?;
        lab.put(types![Every][0], "").await?;
        lab.create("old", json!({ "type": "every", "shards": 4 })).await?;
        let ty = lab.session.actor_type(lab.session.set("old").await?, PATIENCE).await?;
        for name in Kind::ALL.map(|kind| kind.definition().name) {
            ensure!(ty.state.iter().any(|field| field.name.contains(&format!(".{name}_"))), "the state has no {name}");
        }
        lab.feed("old", 0..1500).await?;
        lab.says(r#"tell old 3 Event {"at_ms":70,"item":1000000,"value":1}"#, 1, "").await?;
        // Every bit pattern of a float, and lengths and enums that are out of range.
        lab.scramble("old", 100..110).await?;
        let before = lab.states("old").await?;
        ensure!(before.len() == 50 && before[&3].1.is_some());

        let sets = [
            ("a", "all.csv", json!({ "shards": 1 })),
            ("b", "all.tsv.zst", json!({ "shards": 7, "durability": "snapshot" })),
            ("c", "all.jsonl.gz", json!({ "shards": 64, "durability": "journal" })),
            ("d", "all.parquet", json!({ "shards": 3, "keys": { "dense": { "count": 200 } } })),
        ];
        for (set, file, spec) in &sets {
            let mut spec = spec.clone();
            spec["type"] = "every".into();
            lab.create(set, spec).await?;
            lab.says(&format!("export old {file} --whole"), 0, "has no timers").await?;
            lab.says(&format!("import old {file} --dry-run"), 0, "checked 50 actors").await?;
            let imported = format!("imported 50 actors into {set}, including 1 failed actor");
            lab.says(&format!("import {set} {file}"), 0, &imported).await?;
            ensure!(lab.states(set).await? == before, "{file}");
        }
        for set in ["old", "a", "b", "c", "d"] {
            lab.says(&format!(r#"broadcast {set} Watermark {{"time_ms":120}}"#), 0, "").await?;
            lab.feed(set, 1500..2500).await?;
        }
        let after = lab.states("old").await?;
        ensure!(after[&0] != before[&0]);
        for (set, ..) in sets {
            ensure!(lab.states(set).await? == after, "{set}");
        }
        lab.cluster.stop().await
    });
}

#[test]
fn what_a_file_lacks_or_has_in_another_form_is_refused_by_name_until_the_user_consents() {
    run(async |env| -> Result<()> {
        let lab = Lab::start(&env, |_| {}).await?;
        lab.put(types![first::Card][0], "").await?;
        for set in ["old", "plain", "new", "empty"] {
            lab.create(set, json!({ "type": "card", "shards": 2 })).await?;
        }
        lab.feed("old", 0..400).await?;
        lab.says("export old whole.csv --whole", 0, "exported 40 actors").await?;
        lab.says("export old plain.csv", 0, "of spent, shops the file has only the results").await?;
        let field = async |set: &str, name: &str| -> Result<Value> {
            let said = ctl(&lab.cluster, &format!("export {set} -o json")).await?.1;
            let row = said.lines().find(|line| line.starts_with(r#"{"key":7,"#)).context("actor 7")?;
            Ok(serde_json::from_str::<Value>(row)?[name].take())
        };

        lab.says("import plain plain.csv", 2, "only the results of `spent`, `shops`").await?;
        lab.says("import plain plain.csv --without shops", 2, "with --without spent").await?;
        lab.says("import plain plain.csv --without spent,shops", 0, "which actors had failed").await?;
        ensure!(field("plain", "events").await? == 10 && field("plain", "spent.count").await? == 0);
        lab.says("import plain whole.csv", 3, "set plain has actors; --replace").await?;
        lab.says("import plain whole.csv --replace --context client", 3, "needs the role operator").await?;
        lab.says("import plain whole.csv --replace", 0, "imported 40 actors").await?;
        ensure!(lab.states("plain").await? == lab.states("old").await?);
        for file in ["none.csv", "none.jsonl", "none.parquet"] {
            lab.says(&format!("export empty {file} --whole"), 0, "exported 0 actors").await?;
            lab.says(&format!("import empty {file}"), 0, "imported 0 actors").await?;
        }

        let text = std::fs::read_to_string(lab.file("whole.csv"))?;
        let last = text.lines().next_back().context("a row")?;
        let cut = format!("{}\n", &text[..text.len() - 9]);
        let other = text.replace("sliding_6_10_4", "sliding_6_20_4");
        for (edited, code, said) in [
            (cut, 2, "row 40: its state does not match its checksum"),
            (other, 2, "row 1: its state does not match its checksum"),
            (format!("{text}{last}\n"), 1, "40 actors for 41 rows: keys repeat"),
        ] {
            std::fs::write(lab.file("edited.csv"), edited)?;
            lab.says("import plain edited.csv --replace", code, said).await?;
        }
        lab.create("counter", json!({ "type": "counter", "shards": 1 })).await?;
        lab.says("import counter whole.csv", 2, "it is of actor type `card`; nothing was sent").await?;

        // The layout stays, so only the history tells the values apart.
        lab.put(types![scaled::Card][0], "").await?;
        lab.says("import new whole.csv", 2, "still owes the `Upgrade` of version 2, which sets `events`").await?;
        lab.says("import new plain.csv --without spent,shops", 2, "does not say whether it has been through").await?;
        lab.says("export old scaled.csv --whole --context client", 0, "exported 40 actors").await?;
        lab.says("import new scaled.csv", 0, "imported 40 actors").await?;
        ensure!(field("new", "events").await? == 1000);
        lab.says("import new whole.csv --replace --cross-upgrade", 0, "imported 40 actors").await?;
        ensure!(field("new", "events").await? == 10);

        let shops = field("old", "shops.estimate").await?;
        lab.put(types![longer::Card][0], "--allow-drop").await?;
        let differences =
            "`spare` is not in the file; `spent` is sliding_6_10_4 in the file and sliding_6_20_4 in the set";
        lab.says("import empty scaled.csv", 2, differences).await?;
        ensure!(lab.states("empty").await?.is_empty());
        lab.says("import empty scaled.csv --without spare,spent", 0, "imported 40 actors").await?;
        ensure!(field("empty", "events").await? == 1000 && field("empty", "spent.count").await? == 0);
        ensure!(field("empty", "shops.estimate").await? == shops && shops.as_f64() > Some(1.0));
        lab.cluster.stop().await
    });
}

#[test]
fn imports_outlive_a_node_and_no_state_harms_a_worker() {
    run(async |env| -> Result<()> {
        let mut lab = Lab::start(&env, short_lease).await?;
        lab.put(types![Every][0], "").await?;
        for (set, durability) in [("journal", "journal"), ("snapshot", "snapshot")] {
            lab.create(set, json!({ "type": "every", "shards": 4, "durability": durability })).await?;
        }
        lab.scramble("journal", 0..20).await?;
        lab.says("export journal all.parquet --whole", 0, "exported 20 actors").await?;
        lab.says("import snapshot all.parquet", 0, "imported 20 actors").await?;
        // No checkpoint follows these, so the journal replays them.
        lab.scramble("journal", 20..KEYS).await?;
        let before = (lab.states("journal").await?, lab.states("snapshot").await?);
        lab.cluster.local.kill("n2").await?;
        lab.cluster.until("the recovery", async || Ok(lab.session.poll_recovered().is_some())).await?;
        ensure!((lab.states("journal").await?, lab.states("snapshot").await?) == before);

        lab.feed("journal", 0..2000).await?;
        lab.says("export journal all.csv", 0, "exported 40 actors").await?;
        ensure!(lab.session.poll_recovered().is_none() && lab.session.counters().lost == 0);
        lab.cluster.stop().await
    });
}

#[test]
fn text_keys_and_wide_states_come_back_and_a_client_may_not_import() {
    run(async |env| -> Result<()> {
        let lab = Lab::start(&env, with_apps(&["wavesim"], |_| {})).await?;
        lab.create("names", json!({ "type": "counter", "shards": 4, "key_type": "text", "durability": "journal" }))
            .await?;
        std::fs::write(
            lab.file("adds.jsonl"),
            ["NULL", "007", "7", "=1+1", " a,\"b "]
                .map(|key| json!({ "key": key, "amount": key.len() }).to_string() + "\n")
                .concat(),
        )?;
        lab.says("load names Add adds.jsonl --key-form text --producer feed", 0, "loaded 5 rows").await?;
        let shown = async |set: &str| -> Result<Vec<String>> {
            let said = ctl(&lab.cluster, &format!("export {set} -o json")).await?.1;
            let mut rows = Vec::from_iter(said.lines().filter(|line| line.starts_with('{')).map(str::to_owned));
            rows.sort();
            Ok(rows)
        };
        lab.create("tiles", json!({ "type": "wavesim.tile", "shards": 2, "keys": { "dense": { "count": 4 } } }))
            .await?;
        lab.scramble("tiles", 0..3).await?;
        let tiles = lab.states("tiles").await?;
        ensure!(tiles[&1].0.len() > 1 << 16, "one column does not hold it");
        for format in ["csv", "jsonl", "parquet"] {
            let (names, wide) = (format!("names-{format}"), format!("tiles-{format}"));
            lab.create(&names, json!({ "type": "counter", "shards": 2, "key_type": "text" })).await?;
            lab.says(&format!("export names names.{format} --whole"), 0, "the positions of `feed`").await?;
            lab.says(&format!("import {names} names.{format}"), 0, "imported 5 actors").await?;
            ensure!(shown(&names).await? == shown("names").await?, "{format}");
            lab.create(&wide, json!({ "type": "wavesim.tile", "shards": 1, "keys": { "dense": { "count": 3 } } }))
                .await?;
            lab.says(&format!("export tiles tiles.{format} --whole"), 0, "exported 3 actors").await?;
            lab.says(&format!("import {wide} tiles.{format}"), 0, "imported 3 actors").await?;
            ensure!(lab.states(&wide).await? == tiles, "{format}");
        }

        // The nodes refuse it too, and not only the command.
        let context = lab.cluster.local.context(ringfleet_link::Role::Client);
        let session = ringfleet_config::connect::client(&env, &context)?.session(PATIENCE).await?;
        let set = session.set("names-csv").await?;
        let layout_hash = session.actor_type(set, PATIENCE).await?.layout_hash;
        session.import(ActorId::new(set, 1), (layout_hash, &[1; 16]), None).await?;
        session.flush().await?;
        ensure!(session.counters().refused == 3 && lab.states("names-csv").await?.len() == 5);
        lab.cluster.stop().await
    });
}

#[test]
fn an_import_changes_nothing_if_one_node_of_the_set_has_an_older_protocol() {
    run(async |env| -> Result<()> {
        let lab = Lab::start(&env, |config| {
            let ip = Ipv4Addr::LOCALHOST.into();
            let host =
                |wrap: &[&str]| Host { ip, proxy_ip: ip, wrap: wrap.iter().map(|&word| word.to_owned()).collect() };
            config.hosts = vec![host(&[]), host(&[]), host(&["sh", "-c", r#"exec "$@" --protocol-newest 7"#, "sh"])];
        });
        let lab = lab.await?;
        let rows = String::from_iter((0..KEYS).map(|key| format!("{key},5,1\n")));
        std::fs::write(lab.file("all.csv"), format!("key,total,adds\n{rows}"))?;
        for (set, nodes) in [("both", json!(["n1", "n2"])), ("new", json!(["n1"]))] {
            lab.create(set, json!({ "type": "counter", "shards": 4, "placement": { "nodes": nodes } })).await?;
        }
        lab.says("import both all.csv", 3, "a node below data protocol 8").await?;
        ensure!(lab.states("both").await?.is_empty());
        lab.says("import new all.csv", 0, "imported 40 actors").await?;
        lab.cluster.stop().await
    });
}
