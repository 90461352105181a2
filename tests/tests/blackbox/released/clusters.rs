//! Whole clusters that a release left behind after SIGKILL: this build opens them, and gives the release's answers.

use std::fs;
use std::net::{Ipv4Addr, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use anyhow::{Context as _, Result, ensure};
use ringfleet::config::{ConfigFile, ContextEntry, CredentialsEntry};
use ringfleet::local::{Host, LocalCluster, LocalConfig};
use ringfleet_env::{Clock, Env, SystemClock};
use ringfleet_tests::cluster::{PATIENCE, TestCluster};
use ringfleet_tests::faults::preload::Library;
use serde_json::{Value, json};

use super::{FIXTURES, unpack};
use crate::support::{BINARY, run};

/// The wall clock of the processes under test.
#[derive(Debug)]
struct Shifted {
    ahead_ms: i64,
}

impl Clock for Shifted {
    fn monotonic_ns(&self) -> u64 {
        SystemClock.monotonic_ns()
    }

    fn wall_ms(&self) -> u64 {
        SystemClock.wall_ms().saturating_add_signed(self.ahead_ms)
    }
}

/// A stored cluster that runs again, a minute after it was killed. At today's date its topics and certificates would have expired.
struct Reopened {
    cluster: TestCluster,
    /// The command that starts a process at that time, with the store's key.
    wrap: Vec<String>,
    /// The addresses that the cluster remembers. It may dial them, and must reach nobody else there.
    _old_ports: Vec<UdpSocket>,
    scratch: tempfile::TempDir,
}

/// Waits for the port, because another run of these tests may hold it.
async fn hold(env: &Env, port: u16) -> Result<UdpSocket> {
    let give_up = env.now() + 2 * PATIENCE;
    loop {
        match UdpSocket::bind((Ipv4Addr::LOCALHOST, port)) {
            Err(_) if env.now() < give_up => env.sleep(std::time::Duration::from_millis(100)).await,
            bound => return bound.with_context(|| format!("binding UDP port {port}")),
        }
    }
}

impl Reopened {
    /// `key` is the store's, if it is encrypted and the archive has no key file.
    async fn start(env: &Env, archive: &str, coordinators: u16, old_ports: &[u16], key: Option<&str>) -> Result<Self> {
        let mut _old_ports = Vec::new();
        for &port in old_ports {
            _old_ports.push(hold(env, port).await?);
        }
        let scratch = tempfile::tempdir()?;
        unpack(archive, scratch.path())?;
        let killed = fs::metadata(scratch.path().join("c1/data/raft.redb"))?.modified()?.duration_since(UNIX_EPOCH)?;
        let ahead_ms = i64::try_from(killed.as_millis())? + 60_000 - env.wall_ms().cast_signed();
        let words = Library::build(scratch.path())?.words("all")?;
        words.set_clock(ahead_ms, 0, 0)?;
        let (keys, mut wrap) = (scratch.path().join("keys"), words.wrap().to_vec());
        if let Some(key) = key {
            fs::write(&keys, key)?;
        }
        wrap.extend(keys.exists().then(|| format!("RINGFLEET_STORE_KEYS={}", keys.display())));
        let configure = |config: &mut LocalConfig| {
            let ip = Ipv4Addr::LOCALHOST.into();
            (config.cluster, config.coordinators, config.nodes) = ("dev".to_owned(), coordinators, 1);
            config.hosts = vec![Host { ip, proxy_ip: ip, wrap: wrap.clone() }; usize::from(coordinators) + 1];
        };
        let env = env.with_clock(Arc::new(Shifted { ahead_ms }));
        let before = |local: &LocalCluster| unpack(archive, local.folder());
        let cluster = TestCluster::start_with(&env, BINARY, configure, before).await?;
        let it = Self { cluster, wrap, _old_ports, scratch };
        it.write_contexts()?;
        Ok(it)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.cluster.local.folder().join(name)
    }

    /// The contexts `operator` and `ann`, each with the identity in the folder of its name.
    fn write_contexts(&self) -> Result<()> {
        let path = PathBuf::from(self.cluster.write_contexts(self.cluster.local.folder())?);
        let mut file = ConfigFile::load(&path)?;
        let (certificate, key) = (self.path("ann/tls.crt"), self.path("ann/tls.key"));
        file.credentials.push(CredentialsEntry { name: "ann".into(), certificate, key });
        file.contexts.push(ContextEntry { name: "ann".into(), cluster: "dev".into(), credentials: "ann".into() });
        file.clusters[0].ca = self.path("operator/ca.crt");
        file.current_context = Some("operator".into());
        Ok(file.save(&path)?)
    }

    fn command(&self, arguments: &str) -> Command {
        let mut command = Command::new(&self.wrap[0]);
        command.args(&self.wrap[1..]).args([BINARY, "--config", "config.yaml", "--deadline", "60s"]);
        command.args(arguments.split(' ')).current_dir(self.cluster.local.folder());
        command.env("RINGFLEET_STORE", self.path("store")).env_remove("RINGFLEET_CONTEXT");
        command
    }

    fn stdout(&self, arguments: &str) -> Result<String> {
        let done = self.command(arguments).output()?;
        ensure!(done.status.success(), "{arguments}: {}", String::from_utf8_lossy(&done.stderr));
        Ok(String::from_utf8(done.stdout)?)
    }

    fn json(&self, arguments: &str) -> Result<Vec<Value>> {
        values(&self.stdout(&format!("-o json {arguments}"))?)
    }

    /// A command must give the released answer. Exports have no order, and the audit logs may have grown.
    fn answers(&self, arguments: &str, mut released: Vec<Value>) -> Result<()> {
        let mut ours = self.json(arguments)?;
        if arguments.contains("audit") {
            ours.truncate(released.len());
        } else if arguments.contains("export") {
            [&mut ours, &mut released].into_iter().for_each(|rows| rows.sort_by_key(|row| row["key"].to_string()));
        }
        // A recovery takes a checkpoint, which changes the versions of a table that checkpoints pin.
        released.iter_mut().filter_map(Value::as_object_mut).for_each(|it| drop(it.remove("pinned")));
        let (ours, released) = (json!(ours), json!(released));
        ensure!(released != json!([]) && extends(&ours, &released), "{arguments} gave\n{ours}\ninstead of\n{released}");
        Ok(())
    }
}

fn values(text: &str) -> Result<Vec<Value>> {
    Ok(serde_json::Deserializer::from_str(text).into_iter().collect::<Result<_, _>>()?)
}

/// Equality, except that objects may have gained members.
fn extends(ours: &Value, released: &Value) -> bool {
    match (ours, released) {
        (Value::Object(ours), Value::Object(released)) => {
            released.iter().all(|(name, value)| ours.get(name).is_some_and(|our| extends(our, value)))
        }
        (Value::Array(ours), Value::Array(released)) => {
            ours.len() == released.len() && ours.iter().zip(released).all(|(our, value)| extends(our, value))
        }
        _ => ours == released,
    }
}

#[test]
fn contrast_a_new_member_is_accepted_and_a_changed_or_missing_value_is_not() {
    let released = json!([{ "a": [1, 2], "b": null }]);
    assert!(extends(&json!([{ "a": [1, 2], "b": null, "c": 3 }]), &released));
    for ours in
        [json!([]), json!([{ "a": [1, 2] }]), json!([{ "a": [1], "b": null }]), json!([{ "a": [1, 3], "b": null }])]
    {
        assert!(!extends(&ours, &released), "{ours}");
    }
}

#[test]
fn the_cluster_of_2b89472_has_its_checkpoints_and_journal() {
    run(async |env| {
        let it = Reopened::start(&env, "2b89472/cluster.tar.gz", 3, &[14206, 14208, 14210, 14212, 14214], None).await?;
        let totals = || (0..500).map(|key| json!({ "key": key, "total": 3 * (key + 1) }));
        it.answers("export dense", totals().collect())?;
        let alice = json!({ "key": ringfleet_abi::hash::fnv1a64(b"alice"), "total": 9 });
        it.answers("export counter", totals().chain([alice]).collect())?;
        it.stdout("checkpoint verify --store store")?;
        it.cluster.stop().await
    });
}

#[test]
fn the_cluster_of_5e14d803_has_its_actors_topic_model_producer_and_tenant() {
    run(async |env| {
        let (ports, key) = ([14306, 14308, 14310, 14312], "01".repeat(32));
        let it = Reopened::start(&env, "5e14d803/cluster.tar.gz", 3, &ports, Some(&key)).await?;
        let expected: Value = serde_json::from_slice(&fs::read(it.scratch.path().join("expected.json"))?)?;
        let list = |name: &str| expected[name].as_array().with_context(|| format!("no {name}"));
        it.stdout("ca issue operator ann --tenant shop")?;
        for (name, export) in [
            ("named", "export named"),
            ("sales", "export sales"),
            ("swarm", "export swarm"),
            ("shop", "--context ann export orders"),
        ] {
            it.answers(export, values(&list(name)?.iter().filter_map(Value::as_str).collect::<String>())?)?;
        }
        let messages: Vec<_> =
            list("topic")?.iter().map(|pair| json!({ "offset": pair[0], "fields": pair[1] })).collect();
        it.stdout("checkpoint create")?;
        it.answers("subscribe nexmark.q4 --from earliest --to-end", messages.clone())?;
        it.answers("subscribe nexmark.q4 --name report --to-end", messages[2..].to_vec())?;
        let score = json!({ "features": vec![0.5; 64], "tag": 1 });
        it.answers(&format!("ask scorer 1 Score {score}"), vec![json!({ "fields": expected["score"] })])?;
        let producers = it.cluster.client.producers("named", PATIENCE).await?;
        let ends: Vec<_> = producers.iter().map(|it| (it.name.as_str(), it.partitions[0].end_position)).collect();
        ensure!(ends == [("march", 300)], "{producers:?}");
        it.stdout("audit verify")?;
        it.stdout("checkpoint verify --store store")?;
        it.cluster.stop().await
    });
}

/// The archive's `till.py` made this cluster. `expected.json` has the replies as Python printed them.
#[test]
fn the_cluster_of_3a53b0fc_has_its_python_type_summaries_producer_and_topic() {
    run(async |env| {
        let it = Reopened::start(&env, "3a53b0fc/cluster.tar.gz", 3, &[14316, 14318, 14320, 14322], None).await?;
        let expected: Value = serde_json::from_slice(&fs::read(it.scratch.path().join("expected.json"))?)?;
        let answers = expected["answers"].as_object().filter(|answers| answers.len() == 20).context("20 answers")?;
        for (key, printed) in answers {
            let fields = fields_of_repr(printed.as_str().context("a text")?)?;
            it.answers(
                &format!(r#"ask till {key} Read {{"at_ms":1767231600000}}"#),
                vec![json!({ "fields": fields })],
            )?;
        }
        it.stdout("checkpoint create")?;
        let messages = expected["topic"].as_array().context("no topic")?.iter();
        let messages = messages.map(|pair| json!({ "offset": pair[0], "fields": pair[1] }));
        it.answers("subscribe large --from earliest --to-end", messages.collect())?;
        let (end_ms, partitions) = (1_767_235_600_000_u64, json!([{ "end_position": 300 }]));
        let warm =
            json!({ "name": "warm", "history_end_ms": end_ms, "watermark_ms": end_ms, "partitions": partitions });
        it.answers("producer list till", vec![json!([warm])])?;
        let till = json!({ "version": 2, "sets": ["till"], "versions": [{ "bytes": 455 }, { "bytes": 18_114 }] });
        it.answers("actor versions till", vec![json!([till])])?;
        it.stdout("checkpoint verify --store store")?;
        it.cluster.stop().await
    });
}

/// The fields of `Seen(hour=1.0, side=<Side.SELL: 2>, is_armed=True, note='a')`, as the CLI prints them.
fn fields_of_repr(printed: &str) -> Result<Value> {
    let fields = printed.strip_prefix("Seen(").and_then(|rest| rest.strip_suffix(')')).context("a `Seen`")?;
    let field = |field: &str| {
        let (name, value) = field.split_once('=').context("a name and a value")?;
        let value = match value {
            // A Python enum that does not start at 0 is stored by position.
            "<Side.BUY: 1>" => json!(0),
            "<Side.SELL: 2>" => json!(1),
            "True" => json!(true),
            _ => serde_json::from_str(&value.replace('\'', "\""))?,
        };
        Ok((name.to_owned(), value))
    };
    Ok(Value::Object(fields.split(", ").map(field).collect::<Result<_>>()?))
}

/// `tests/fixtures/record.sh` made the release's cluster, with three rounds of the work in `tests/release-cluster.sh`.
async fn answers_as_recorded_and_goes_on(it: &Reopened, release: &str) -> Result<()> {
    for recorded in fs::read_to_string(Path::new(FIXTURES).join(release).join("features.txt"))?.split("$ ").skip(1) {
        let (arguments, answer) = recorded.split_once('\n').context("a command and its answer")?;
        it.answers(arguments, values(answer)?)?;
    }
    it.stdout("audit verify")?;
    it.stdout("audit verify --refusals")?;

    // The producer has the file's 150 rows already.
    fs::write(it.path("rows.csv"), fs::read_to_string(it.path("rows.csv"))? + "user-1,100\n")?;
    it.stdout("load named Add rows.csv --producer march")?;
    it.answers("ask named user-1 Read", vec![json!({ "fields": { "total": 103, "adds": 4 } })])?;

    // The replay has published the third sale. The subscriber had read the first, and the sink has files of two.
    it.stdout("checkpoint create")?;
    let sales = [(1, 15), (2, 20)].map(|(offset, price)| json!({ "offset": offset, "fields": { "price": price } }));
    it.answers("subscribe nexmark.q4 --name report --to-end", sales.to_vec())?;
    let files = || -> Result<Vec<(PathBuf, Vec<u8>)>> {
        let mut paths: Vec<_> = fs::read_dir(it.path("store/sinks/archive"))?.flatten().map(|it| it.path()).collect();
        paths.retain(|path| path.extension().is_some_and(|it| it == "parquet"));
        paths.sort();
        paths.into_iter().map(|path| Ok((path.clone(), fs::read(path)?))).collect()
    };
    let before = files()?;
    let _sink =
        tokio::process::Command::from(it.command("connector run -f connector.yaml")).kill_on_drop(true).spawn()?;
    it.cluster.until("the sink's third file", async || Ok(files()?.len() > 2)).await?;
    let (after, second) = (files()?, before[1].0.display().to_string());
    ensure!(after[..2] == before && after[2].0 == Path::new(&second.replace("1.parquet", "2.parquet")));

    // Each retained version of the model can be loaded.
    it.stdout("table rollback txmon.model")?;
    it.stdout("checkpoint verify --store store")?;
    Ok(())
}

#[test]
fn a_cluster_of_5e14d803_with_every_feature_answers_as_it_did_and_goes_on() {
    run(async |env| {
        let it = Reopened::start(&env, "5e14d803/features.tar.gz", 1, &[14401, 14404], None).await?;
        answers_as_recorded_and_goes_on(&it, "5e14d803").await?;
        it.cluster.stop().await
    });
}

/// The shards have the producer's three rounds and their watermarks, so only the fourth of each arrives.
fn meters_go_on(it: &Reopened) -> Result<()> {
    fs::write(it.path("samples.csv"), fs::read_to_string(it.path("samples.csv"))? + "3,40000,7,1\n")?;
    it.stdout("load meter Sample samples.csv --producer feed --time at_ms --keep-open")?;
    it.stdout("actor rollback meter")?;
    let seen = json!({ "version": 101, "watermark_ms": 40_000, "watermarks": 3, "alarms": 3, "hour": 4 });
    it.answers("ask meter 3 Read", vec![json!({ "fields": seen })])
}

#[test]
fn a_cluster_of_3a53b0fc_with_every_feature_answers_as_it_did_and_goes_on() {
    run(async |env| {
        let it = Reopened::start(&env, "3a53b0fc/features.tar.gz", 1, &[14411, 14414], None).await?;
        answers_as_recorded_and_goes_on(&it, "3a53b0fc").await?;
        meters_go_on(&it)?;
        it.cluster.stop().await
    });
}

#[test]
fn a_cluster_of_0e6b4bd0_with_every_feature_answers_as_it_did_and_goes_on() {
    run(async |env| {
        let it = Reopened::start(&env, "0e6b4bd0/features.tar.gz", 1, &[14421, 14424], None).await?;
        answers_as_recorded_and_goes_on(&it, "0e6b4bd0").await?;
        meters_go_on(&it)?;

        // Each round has skipped one payment. The set remembers its `Upgrade`, which would multiply the count again.
        ensure!(it.json("subscribe card.skipped --from earliest --to-end")?.len() == 3);
        it.stdout(&format!("actor put {FIXTURES}/0e6b4bd0/card-2.rfpk"))?;
        it.answers("ask card eu,-1 Read", vec![json!({ "fields": { "events": 103 } })])?;
        it.cluster.stop().await
    });
}
