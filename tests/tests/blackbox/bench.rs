//! `ringfleet bench`, with small loads. The speeds mean nothing here; the counts and the ratios must add up.

use std::process::{Command, Output};

use serde_json::Value;

use crate::support::BINARY;

/// Runs the command, which must leave nothing in its temporary folder.
fn bench(arguments: &str) -> Output {
    let folder = tempfile::tempdir().unwrap();
    let small = "bench cluster --actors 64 --shards 4 --batch 32 --window 16 --in-flight 8 --edges 300 -o json";
    let mut command = Command::new(BINARY);
    let output =
        command.args(small.split(' ').chain(arguments.split(' '))).env("TMPDIR", folder.path()).output().unwrap();
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
    output
}

fn rows(output: &Output) -> Vec<Value> {
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    report["rows"].as_array().unwrap().clone()
}

fn names(rows: &[Value]) -> String {
    rows.iter().map(|row| row["row"].as_str().unwrap()).collect::<Vec<_>>().join(" ")
}

fn assert_ratio(ratio: &Value, of: &Value, to: &Value) {
    let expected = of.as_f64().unwrap() / to.as_f64().unwrap();
    assert!((ratio.as_f64().unwrap() / expected - 1.0).abs() < 1e-9, "{ratio} is not {of} / {to}");
}

/// Every row must pass its check, and have the ratio to its baseline.
fn checked_rows(arguments: &str) -> Vec<Value> {
    let output = bench(arguments);
    let rows = rows(&output);
    assert!(output.status.success() && rows.iter().all(|row| row["check"] == "ok"), "{rows:#?}");
    for row in rows.iter().filter(|row| !row["baseline"].is_null()) {
        let offered = [&Value::Null, &row["offered_per_second"]];
        let is_baseline = |it: &&Value| it["row"] == row["baseline"] && offered.contains(&&it["offered_per_second"]);
        let baseline = rows.iter().find(is_baseline).unwrap();
        let figure = match row["row"].as_str().unwrap() {
            "latency" | "quic-paced" => "p50_us",
            "long" => "bytes_per_second",
            _ => "per_second",
        };
        assert_ratio(&row["ratio"], &row[figure], &baseline[figure]);
    }
    rows
}

#[test]
fn chosen_rows_are_checked_and_compared_with_their_baselines() {
    let rows = checked_rows("--duration 100ms --clients 2 --rate 200 --rows latency,batched-asks,link");
    assert_eq!(names(&rows), "quic link tells batched-asks quic-latency quic-paced latency");
    rows[5..].iter().for_each(|row| assert_eq!([&row["offered_per_second"], &row["count"]], [200, 20]));
}

#[test]
fn the_rows_of_a_journal_set_are_checked() {
    let rows = checked_rows("--duration 100ms --clients 2 --rows producer,journal");
    assert_eq!(names(&rows), "quic tells journal producer");
}

#[test]
#[ignore = "full tier: load"]
fn full_load_every_row_is_measured_by_default() {
    let rows = checked_rows("--duration 100ms --rate 200,1000");
    assert_eq!(
        names(&rows),
        "quic link tells columns journal producer asks batched-asks bank bank-zipf sums sums-zipf sums-combined \
         short long pagerank-serial pagerank pagerank-combined quic-latency quic-paced quic-paced latency latency"
    );
    let counts = |name: &str| rows.iter().filter(|row| row["row"] == name).map(|row| &row["count"]).collect::<Vec<_>>();
    assert_eq!(counts("latency"), [20, 100]);
    assert_eq!(counts("pagerank"), [300 * 20]);
}

#[test]
fn a_start_without_a_gpu_is_measured_and_says_what_needs_one() {
    let output = Command::new(BINARY).args("bench start --devices cpu:1 -o json".split(' ')).output().unwrap();
    let rows = rows(&output);
    assert!(output.status.success() && names(&rows) == "cpu", "{output:?}");
    assert!(rows[0]["first_answer_seconds"].as_f64() > rows[0]["ready_seconds"].as_f64(), "{rows:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("need a GPU"), "{output:?}");
}

#[test]
fn bad_devices_are_refused_before_anything_is_measured() {
    for (arguments, cause) in [
        ("--devices tpu", "`tpu` is not one of"),
        ("--against cpu:0", "not a worker count"),
        ("--link-devices gpu:0", "cannot share a GPU"),
    ] {
        let output = bench(arguments);
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && said.lines().count() == 1 && said.contains(cause), "{output:?}");
    }
}

#[test]
#[ignore = "full tier: load"]
fn full_load_rows_are_repeated_on_other_devices() {
    let output = bench("--duration 100ms --rows long --devices process:cpu:2 --against cpu:1");
    let rows = rows(&output);
    assert!(output.status.success(), "{rows:#?}");
    assert_eq!(names(&rows), "short short long long");
    assert_eq!([&rows[2]["devices"], &rows[3]["devices"]], ["process:cpu:2", "cpu:1"]);
    assert_ratio(&rows[2]["against_ratio"], &rows[2]["bytes_per_second"], &rows[3]["bytes_per_second"]);
}

#[test]
#[ignore = "full tier: load"]
fn full_load_a_row_that_fails_has_no_figures_and_does_not_stop_the_next() {
    let output = bench("--duration 1s --rows latency --rate 10000000,100 --timeout 3s");
    let rows = rows(&output);
    assert_eq!(output.status.code(), Some(1));
    assert!(rows[1]["check"].as_str().unwrap().contains("too many") && rows[1]["p50_us"].is_null(), "{rows:#?}");
    assert!(rows[2]["check"] == "ok" && rows[2]["count"] == 100, "{rows:#?}");
}

/// The rows of a small `bench features`, whose cards pay for 15 hours each.
fn features(arguments: &[&str]) -> Vec<Value> {
    let small = "bench features --events 3000 --keys 16 --shards 4 --trees 4 --batch 256 -o json";
    let output = Command::new(BINARY).args(small.split(' ')).args(arguments).output().unwrap();
    let rows = rows(&output);
    assert!(output.status.success() && rows.iter().all(|row| row["check"] == "ok"), "{rows:#?}");
    rows
}

#[test]
fn features_are_checked_and_each_stage_has_its_cpu_time_and_its_limit() {
    let rows = features(&["--devices", "cpu:1", "--clients", "2", "--depth", "8"]);
    let (row, stages) = (&rows[0], &rows[0]["stage_cpu_ns_per_event"]);
    assert_ratio(&row["per_second"], &3000.into(), &row["seconds"]);
    for stage in ["link", "loop", "pump", "journal", "output", "checkpoint", "reader"] {
        assert!(stages[stage].as_f64() > Some(0.0), "{stage}: {row:#}");
    }
    // These are counted in hundredths of a second, which so small a load may not reach.
    assert!(["client", "handler", "other"].iter().all(|stage| stages[stage].is_f64()), "{row:#}");

    let share = |stage: &str| row["serial_stages"][stage]["busy_share"].as_f64();
    for stage in ["producer", "loop", "journal", "pump", "output", "reader"] {
        let load = &row["serial_stages"][stage];
        assert!(share(stage) > Some(0.0) && share(stage) <= share(row["busiest_stage"].as_str().unwrap()), "{row:#}");
        assert_ratio(&load["saturates_per_second"], &row["per_second"], &load["busy_share"]);
    }
}

#[test]
fn features_are_checked_on_several_nodes() {
    let rows = features(&["--devices", "cpu:1", "--nodes", "2"]);
    assert!(rows[0]["serial_stages"]["journal"]["busy_share"].as_f64() > Some(0.0), "{rows:#?}");
}

#[test]
#[ignore = "full tier: load"]
fn full_load_features_are_repeated_on_other_devices_and_from_a_named_executable() {
    let rows = features(&["--devices", "process:cpu:2", "--against", "cpu:1", "--executable", BINARY]);
    assert_eq!([&rows[0]["devices"], &rows[1]["devices"]], ["process:cpu:2", "cpu:1"]);
    assert_ratio(&rows[1]["against_ratio"], &rows[0]["per_second"], &rows[1]["per_second"]);
}
