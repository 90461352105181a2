//! A program that is only a client compiles no coordinator, no node, no device and no sample.

use std::process::Command;

use crate::text::root;

const SERVER_ONLY: [&str; 5] = ["cudarc", "openraft", "ringfleet-actors", "ringfleet-node", "ringfleet-node-core"];

/// Those of [`SERVER_ONLY`] that building this package compiles.
fn server_crates(package: &str, features: &str) -> Vec<&'static str> {
    let mut tree = Command::new(env!("CARGO"));
    tree.args(["tree", "--offline", "--edges", "normal,build", "--prefix", "none"]);
    tree.args(["--package", package, "--features", features]);
    // Features that other members of the workspace turn on do not count.
    let output =
        tree.env("CARGO_RESOLVER_FEATURE_UNIFICATION", "selected").current_dir(root()).output().expect("cargo starts");
    assert!(output.status.success(), "cargo tree: {}", String::from_utf8_lossy(&output.stderr));
    let lines = String::from_utf8_lossy(&output.stdout);
    SERVER_ONLY.into_iter().filter(|name| lines.lines().any(|line| line.split(' ').next() == Some(name))).collect()
}

#[test]
fn a_client_compiles_neither_openraft_nor_cudarc() {
    for (package, features) in
        [("ringfleet-sdk", ""), ("ringfleet-sdk", "parquet"), ("ringfleet-client", ""), ("ringfleet-web", "")]
    {
        assert_eq!(server_crates(package, features), [""; 0], "{package} with features `{features}`");
    }
}

#[test]
fn contrast_a_node_compiles_both() {
    assert_eq!(server_crates("ringfleet-sdk", "node"), ["cudarc", "openraft", "ringfleet-node", "ringfleet-node-core"]);
}
