//! The README's two commands share one build. The manifest of this package says how.

use std::collections::BTreeSet;
use std::process::Command;

/// Each crate that a selection of packages compiles, with its features. A crate that the host needs too may appear twice.
fn crates(selection: &str) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--offline", "--prefix", "none", "--format", "{p} [{f}]"])
        .args(selection.split(' '))
        .env("CARGO_RESOLVER_FEATURE_UNIFICATION", "selected")
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
        .output()
        .expect("cargo starts");
    assert!(output.status.success(), "cargo tree: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

/// The crates of the `ringfleet` command that the fast tier compiles with other features than `selection` does.
fn compiled_twice(selection: &str) -> Vec<String> {
    let package = |line: &str| line.split(" [").next().unwrap_or_default().to_owned();
    let command: BTreeSet<_> = crates("--edges normal,build -p ringfleet").iter().map(|line| package(line)).collect();
    assert!(command.len() > 100, "{command:?}");
    let (selected, tested) = (crates(selection), crates("--edges normal,build,dev --workspace"));
    selected.difference(&tested).filter(|line| command.contains(&package(line))).cloned().collect()
}

#[test]
fn the_tests_reuse_every_crate_that_cargo_run_has_compiled() {
    let twice = compiled_twice("--edges normal,build");
    assert!(twice.is_empty(), "the tests give these crates more features; ask for those in Cargo.toml: {twice:#?}");
}

#[test]
fn contrast_the_command_alone_has_other_features() {
    assert!(compiled_twice("--edges normal,build -p ringfleet").iter().any(|line| line.starts_with("tokio ")));
}
