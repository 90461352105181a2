//! The demonstrations of `graph` on a graph of twelve vertices and of `txmon` on a ledger of thirty transactions: a cluster of real processes prints
//! these tables and nothing else. That of `nexmark`, against SQLite. And a cluster whose start is interrupted.

#[path = "../../node/gpu/tests/common/emulated.rs"]
#[allow(clippy::expect_used, reason = "a test fails by panicking")]
mod emulated;
#[path = "demo/report.rs"]
mod report;

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use ringfleet::local::{LocalCluster, LocalConfig, Signal};
use ringfleet_actors::nexmark::events::{Auction, Bid, Event, Person};
use ringfleet_actors::nexmark::generator::Generator;
use ringfleet_actors::nexmark::results::Results;
use ringfleet_env::Env;

const BINARY: &str = env!("CARGO_BIN_EXE_ringfleet");

/// What is printed before the conservation sum, which counts questions as well and so depends on time.
const GRAPH: &str = include_str!("golden/small-graph.txt");
const LEDGER: &str = include_str!("golden/small-ledger.txt");

/// Runs a demonstration, which must print the tables and say `ok` to the checks.
fn demonstrate(arguments: &str, expected: &str, checks: &[&str]) {
    let home = tempfile::tempdir().expect("a folder");
    let output = Command::new(BINARY)
        .args(arguments.split(' '))
        .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden"))
        .env_clear()
        .env("HOME", home.path())
        .stdin(Stdio::null())
        .output()
        .expect("the binary starts");
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{stderr}");
    let explained = stderr.contains("devices: n1 on cpu:2")
        && (stderr.contains("no GPU is used: ") || stderr.contains("is not used: "));
    assert!(explained || stderr.contains("devices: n1 on gpu:"), "{stderr}");
    assert_eq!(stderr.contains("for real speed, use `cargo run --release"), cfg!(debug_assertions), "{stderr}");
    let (tables, sum) = stdout.split_once("MESSAGE ACCOUNTING, all nodes\n").expect("the sum is last");
    assert_eq!(tables, expected, "{stdout}");
    check_accounting(sum, &stderr, !arguments.contains("--volatile"));
    for check in checks.iter().chain(&["shards migrated with their state", "every message is accounted for"]) {
        assert!(stderr.lines().any(|line| line.starts_with("  ok ") && line.contains(check)), "{check}: {stderr}");
    }
}

/// The terms of the report add up, none is negative, nothing is lost, and the conclusion repeats the counts.
fn check_accounting(report: &str, stderr: &str, has_crash: bool) {
    let (mut terms, mut balance, mut side) = (BTreeMap::new(), 0, 1);
    for line in report.lines().take_while(|line| line.starts_with([' ', '+', '='])) {
        let (text, name) = line[2..].trim_start().split_once("  ").expect("a count and its name");
        let count: u32 = text.replace(',', "").parse().expect("a count that is not negative");
        side = if line.starts_with('=') { -1 } else { side };
        balance += side * i64::from(count);
        terms.insert(name, text);
    }
    assert!(balance == 0 && terms["handled"] != "0", "{report}");
    assert_eq!([terms["in flight"], terms["dead-lettered"], terms["lost"]], ["0"; 3], "{report}");
    let between = |text: &str, start: &str, end: &str| Some(text.split_once(start)?.1.split_once(end)?.0.to_owned());
    let acknowledged = between(report, "No acknowledged message was lost: ", " of ").expect(report);
    assert!(acknowledged != "0" && report.contains(&format!(" of {acknowledged} were acknowledged")), "{report}");

    assert_eq!(stderr.contains("killing node "), has_crash, "{stderr}");
    if has_crash {
        let replayed = between(stderr, ", and replayed ", " messages").expect(stderr);
        assert!(report.contains(&format!("the checkpoint and {replayed} journaled messages")), "{report}");
        let discarded = between(report, "the rollback discarded ", " messages");
        assert_eq!(discarded.as_deref().unwrap_or("0"), terms["discarded by the rollback"], "{report}");
    } else {
        assert_eq!(terms["sent"], terms["handled"], "{report}");
    }
}

#[test]
fn a_small_graph_is_computed_by_a_cluster_and_every_check_holds() {
    let checks = ["every round completed", "bit for bit", "in floating point"];
    demonstrate("demo --app graph --input small-graph.tsv --nodes 2 --coordinators 1", GRAPH, &checks);
}

#[test]
#[ignore = "full tier: load"]
fn full_load_a_small_ledger_is_watched_by_a_cluster_and_every_check_holds() {
    let checks = ["that were published", "match a serial computation"];
    demonstrate("demo --app txmon --input small-ledger.csv --nodes 2 --coordinators 1", LEDGER, &checks);
    demonstrate("demo --app txmon --input small-ledger.csv --nodes 1 --coordinators 1", LEDGER, &checks);
    demonstrate("demo --app txmon --input small-ledger.csv --nodes 2 --coordinators 1 --volatile", LEDGER, &checks);
}

/// Loads JSON rows `[table, value...]` from the first file into SQLite, and prints the rows of the queries in the second.
const SQLITE: &str = r#"
import json, sqlite3, sys
db = sqlite3.connect(":memory:")
db.executescript("""
    CREATE TABLE person (id INTEGER PRIMARY KEY, name, city, state, time_ms);
    CREATE TABLE auction (id INTEGER PRIMARY KEY, seller, category, time_ms, expires_ms);
    CREATE TABLE bid (auction, bidder, price, channel, url, time_ms);
""")
for table, *row in json.load(open(sys.argv[1])):
    db.execute(f"INSERT INTO {table} VALUES ({','.join('?' * len(row))})", row)
for query in open(sys.argv[2]).read().split(";")[:-1]:
    for row in db.execute(query):
        print(*row, sep="|")
"#;

fn nexmark_in_sqlite() -> Results {
    let row = |event| match event {
        Event::Person(Person { id, name, city, state, time_ms, .. }) => {
            serde_json::json!(["person", id, *name, *city, *state, time_ms])
        }
        Event::Auction(Auction { id, seller, category, time_ms, expires_ms, .. }) => {
            serde_json::json!(["auction", id, seller, category, time_ms, expires_ms])
        }
        Event::Bid(Bid { auction, bidder, price, channel, url, time_ms }) => {
            serde_json::json!(["bid", auction, bidder, price, *channel, *url, time_ms])
        }
    };
    let events: serde_json::Value =
        Generator::new(Generator::DEMO_SEED).take(Generator::DEMO_EVENTS).map(row).collect();
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, events.to_string()).expect("written");
    let queries = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/nexmark.sql");
    let output = Command::new("python3").args(["-X", "utf8", "-c", SQLITE]).arg(file.path()).arg(queries).output();
    let output = output.expect("python3 is installed");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let mut results = Results::default();
    for line in String::from_utf8_lossy(&output.stdout).lines() {
        let (query, row) = line.split_once('|').expect("a query and its row");
        results.add(query, row.to_owned());
    }
    results
}

/// The demo prints a checksum of all rows of each query.
#[test]
fn the_nexmark_rows_that_a_cluster_publishes_are_those_of_sqlite() {
    let expected = nexmark_in_sqlite();
    for (query, least) in [("q3", 100), ("q4", 5), ("q5", 54), ("q7", 11), ("q8", 100)] {
        assert!(expected.rows(query).count() >= least, "{query}: {expected}");
    }
    let checks = ["match a serial computation"];
    demonstrate("demo --app nexmark --nodes 2 --coordinators 1", &expected.to_string(), &checks);
}

#[test]
fn the_nexmark_benchmark_saves_its_events_and_the_rows_of_sqlite() {
    let home = tempfile::tempdir().expect("a folder");
    let mut bench = Command::new(BINARY);
    bench.args(["bench", "nexmark", "--events", &Generator::DEMO_EVENTS.to_string(), "--save", "saved", "-o", "json"]);
    let output = bench.current_dir(home.path()).env_clear().env("HOME", home.path()).output().expect("it starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let read = |file| std::fs::read_to_string(home.path().join("saved").join(file)).expect("saved");
    let (events, rows) = (read("events.csv"), read("rows.txt"));

    let mut saved = Results::default();
    for (query, row) in rows.lines().map(|line| line.split_once('|').expect("a query and its row")) {
        saved.add(query, row.to_owned());
    }
    assert_eq!(saved.difference(&nexmark_in_sqlite()), None);
    assert_eq!(events.lines().filter(|line| line.split(',').count() == 12).count(), Generator::DEMO_EVENTS);
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(report["rows"], rows.lines().count());
    assert!(report["cpu_seconds"].as_f64().is_some_and(|seconds| seconds > 0.0), "{report}");
}

/// The speeds mean nothing here. The benchmark checks its counts and scores itself.
#[test]
fn every_row_of_the_scoring_benchmark_passes_its_check() {
    let home = tempfile::tempdir().expect("a folder");
    let arguments = "bench score --devices cpu:2 --against cpu:1 --accounts 100 --trees 9 --alert-one-in 10 --clients 2 \
                     --batch 64 --rate 4000 --in-flight 8 --table-mb 1 --duration 100ms --save saved -o json";
    let mut bench = Command::new(BINARY);
    bench.args(arguments.split(' ')).current_dir(home.path()).env_clear().env("HOME", home.path());
    let output = bench.output().expect("it starts");
    assert!(output.status.success(), "{output:?}");
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let rows = report["rows"].as_array().expect("rows");
    assert_eq!(
        Vec::from_iter(rows.iter().filter_map(|row| row["row"].as_str())).join(" "),
        "scorer trees latency trees-inside dense-inside pause-none pause-put pause-switch weights-inside trees"
    );
    assert!(rows.iter().all(|row| row["check"] == "ok"), "{report}");
    let figure = |row: usize, name: &str| rows[row][name].as_f64().unwrap_or_else(|| panic!("{name}: {report}"));
    assert!(figure(1, "alerts") < figure(1, "count") && figure(2, "offered_per_second") == 4000.0, "{report}");
    let ratio = figure(1, "per_second") / figure(9, "per_second");
    assert!((figure(9, "against_ratio") / ratio - 1.0).abs() < 1e-9, "{report}");
    let bytes = |file| std::fs::metadata(home.path().join("saved").join(file)).expect("saved").len();
    assert_eq!([bytes("rows.f32"), bytes("scores.f32")], [1024 * 16 * 4, 1024 * 4]);
}

#[test]
fn a_local_cluster_whose_start_is_interrupted_leaves_no_process_behind() {
    let home = tempfile::tempdir().expect("a folder");
    let folder = home.path().join("dev");
    let story = |env: Env| async move {
        let config = LocalConfig { coordinators: 1, nodes: 0, ..LocalConfig::new(folder.clone(), "dev") };
        LocalCluster::create(&env, &config).expect("made");
        // It waits for a second coordinator, and nobody starts that one.
        let state = folder.join("cluster.yaml");
        let text = std::fs::read_to_string(&state).expect("readable");
        std::fs::write(&state, text.replace("- c1=", "- c2=127.0.0.1:9,c1=")).expect("written");

        let mut up = Command::new(BINARY);
        up.args(["dev", "up", "--dir"]).arg(&folder).env_clear().env("HOME", home.path());
        let up = up.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("it starts");
        let runs = || {
            let mut cluster = LocalCluster::open(&env, &folder).expect("readable").expect("there");
            cluster.is_running("c1").expect("known").then_some(cluster)
        };
        let begun = env.now();
        while runs().is_none() {
            assert!(env.now() - begun < Duration::from_secs(60), "it does not start");
            env.sleep(Duration::from_millis(10)).await;
        }
        let pid = rustix::process::Pid::from_child(&up);
        rustix::process::kill_process(pid, Signal::INT).expect("it runs");
        let output = up.wait_with_output().expect("it ends");
        let left = runs();
        let is_left = left.is_some();
        if let Some(mut cluster) = left {
            cluster.stop_all(Duration::from_secs(10)).await.expect("stopped");
        }
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!is_left && output.status.code() == Some(1) && said.contains("interrupted"), "{is_left}, {output:?}");
    };
    Env::run_tokio(1, story).expect("a runtime");
}
