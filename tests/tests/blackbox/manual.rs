//! The manual's Rust program prints what the manual says.

use std::process::Command;

use anyhow::{Result, ensure};
use ringfleet_tests::cluster::TestCluster;
use serde_json::json;

use super::keys::apply;
use super::operations::smallest;
use super::support::{BINARY, run};

#[test]
fn the_client_of_the_manual_prints_its_total() {
    let page = include_str!("../../../docs/develop/client.md");
    let (_, program) = include_str!("../../src/bin/manual-client.rs").split_once("\n\n").unwrap();
    assert!(page.contains(&format!("It prints `total 5050`.\n\n```rust,no_run\n{program}```")));
    run(async |env| -> Result<()> {
        let cluster = TestCluster::start(&env, BINARY, smallest).await?;
        apply(&cluster, "counter", "counter", json!({})).await?;
        let mut client = Command::new(env!("CARGO_BIN_EXE_manual-client"));
        client.env("RINGFLEET_CONFIG", cluster.write_contexts(cluster.local.folder())?);
        client.env("RINGFLEET_CONTEXT", "operator");
        let output = env.run_blocking(move || client.output()).await?;
        ensure!(output.status.success() && output.stdout == b"total 5050\n", "{output:?}");
        cluster.stop().await
    });
}
