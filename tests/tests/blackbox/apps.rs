//! The applications with wide actors on the command line. `full_oracles` runs their demos.

use std::process::{Command, Stdio};

use serde_json::Value;

use crate::support::BINARY;

/// The exit code, stdout and stderr.
fn ringfleet(arguments: &str) -> (Option<i32>, String, String) {
    let output = Command::new(BINARY).args(arguments.split(' ')).stdin(Stdio::null()).output().unwrap();
    (output.status.code(), String::from_utf8(output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap())
}

/// The speeds mean nothing here. The benchmarks compare their results with the references themselves.
#[test]
fn the_benchmarks_count_their_work_and_pass_their_checks() {
    let cases = [
        ("wavesim --side 160 --steps 9", vec![8 * 160 * 160]),
        ("audio --streams 9 --blocks 1 --repeats 2", vec![9 * 4, 9 * 8]),
        ("montecarlo --numbers 8192 --streams 8", vec![16_384, 1024, 1024]),
        ("graph --scale 15 --degree 1 --rounds 2", vec![1 << 16, 1 << 16]),
    ];
    for (arguments, expected) in cases {
        let (code, stdout, stderr) = ringfleet(&format!("bench app {arguments} --devices cpu:2 -o json"));
        assert_eq!(code, Some(0), "{stderr}");
        let report: Value = serde_json::from_str(&stdout).unwrap();
        let counts = report["rows"].as_array().unwrap().iter().map(|row| row["count"].as_u64().unwrap());
        assert_eq!(Vec::from_iter(counts), expected);
    }
}

#[test]
fn the_lesson_needs_no_cluster_and_a_flag_of_another_application_is_refused() {
    let (code, stdout, stderr) = ringfleet("demo --app wavesim --teach");
    assert_eq!((code, stdout.matches("exact\n").count(), stderr.as_str()), (Some(0), 4, ""), "{stdout}");
    let (code, _, stderr) = ringfleet("demo --app audio --teach");
    assert!(code == Some(2) && stderr.contains("--teach needs --app wavesim"), "{stderr}");
}
