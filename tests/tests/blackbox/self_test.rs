//! `ringfleet doctor --self-test` on CPU workers. `node/gpu/tests/self_test.rs` has the GPUs.

use std::process::{Command, Output};

use serde_json::{Value, json};

use crate::support::BINARY;

fn doctor(flags: &str) -> Output {
    let mut command = Command::new(BINARY);
    command.arg("doctor").args(flags.split(' ')).env("RINGFLEET_GPU_TIMING", "off").env("RINGFLEET_SECRET", "hidden");
    command.output().expect("it starts")
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn the_json_report_has_the_machine_the_switches_and_a_verdict_for_each_device_and_path() {
    let output = doctor("--self-test --devices cpu:1+process:cpu:3 --only tables,stealing,plain -o json");
    assert!(output.status.success(), "{}", stderr(&output));
    let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let test = &report["self_test"];
    assert!(report["findings"].is_array() && report["gpus"].is_array(), "{report}");
    assert_eq!((&test["passed"], &test["version"]), (&json!(true), &json!(env!("CARGO_PKG_VERSION"))));
    assert_eq!(test["switches"]["RINGFLEET_GPU_TIMING"], "off");
    assert!(!report.to_string().contains("hidden"));
    let results = test["results"].as_array().expect("a list");
    let seen: Vec<Value> = results.iter().map(|it| json!([it["device"], it["path"], it["verdict"]])).collect();
    let paths = [("plain", "passed"), ("tables", "passed"), ("stealing", "skipped")];
    assert_eq!(seen, ["cpu-0", "cpu-1"].map(|device| paths.map(|(path, it)| json!([device, path, it]))).concat());
    assert!(
        results[0]["evidence"]["count"].as_u64() > Some(0) && results[0]["messages_per_second"].as_f64() > Some(0.0)
    );
}

#[test]
fn a_self_test_fails_if_a_path_misses_its_deadline_or_none_runs() {
    let late = doctor("--self-test --devices cpu:1 --only overflow --path-deadline 1ms");
    assert_eq!(late.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&late.stdout).ends_with("0 passed, 1 failed, 0 skipped\n"), "{late:?}");
    assert!(stderr(&late).contains("failed: cpu-0 overflow"), "{late:?}");

    let none = doctor("--self-test --devices cpu:1 --only swap,group");
    assert!(none.status.code() == Some(1) && stderr(&none).contains("none of the chosen paths"), "{none:?}");
    for (flags, cause) in
        [("--self-test --only plane", "possible values: start, plain"), ("--only plain", "--self-test")]
    {
        let wrong = doctor(flags);
        assert!(wrong.status.code() == Some(2) && stderr(&wrong).contains(cause), "{wrong:?}");
    }
}
