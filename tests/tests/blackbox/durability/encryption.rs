//! A running cluster's store is encrypted, and its key replaced.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use ringfleet::local::{Kind, LocalConfig};
use ringfleet_proto::control::Durability;
use ringfleet_tests::cluster::TestCluster;
use serde_json::Value;

use super::traps::{objects, until_status_says};
use super::{add_to_counters, apply, counters, host, printed, small, start_nodes, stop_nodes};
use crate::support::{BINARY, run};

/// Runs a command with the key file, which must end with `code`. Returns stdout and stderr.
pub(super) fn with_keys(cluster: &TestCluster, keys: &Path, arguments: &str, code: i32) -> Result<String> {
    let mut command = Command::new(BINARY);
    let config = cluster.write_contexts(cluster.local.folder())?;
    command.env("RINGFLEET_STORE_KEYS", keys).args(["--config", &config, "--context", "operator", "--deadline", "60s"]);
    let output = command.args(arguments.split(' ')).output()?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(output.status.code() == Some(code), "{arguments}: {}: {text}", output.status);
    Ok(text)
}

fn add_key(cluster: &TestCluster, keys: &Path, flags: &str) -> Result<String> {
    let added = printed(cluster, &format!("-o json store add-key {}{flags}", keys.display()), 0)?;
    Ok(serde_json::from_str::<Value>(&added)?["key"].as_str().context("a key")?.to_owned())
}

/// Leaves only the line of one key, and returns the file as it was.
fn keep_only(keys: &Path, key: &str) -> Result<String> {
    let text = std::fs::read_to_string(keys)?;
    std::fs::write(keys, text.lines().find(|line| line.ends_with(key)).context("its line")?)?;
    Ok(text)
}

fn plain_objects(cluster: &TestCluster) -> usize {
    let all = ["manifests", "data", "journal"].into_iter().flat_map(|top| objects(cluster, top));
    // A name with `#` is that of a write under way.
    let all = all.filter(|path| !path.to_string_lossy().contains('#'));
    all.filter(|path| std::fs::read(path).is_ok_and(|bytes| !bytes.starts_with(b"\x89RFENC"))).count()
}

#[test]
fn a_store_is_encrypted_and_rotated_in_use_and_a_missing_key_is_named_and_loses_nothing() {
    run(async |env| {
        let folder = tempfile::tempdir()?;
        let keys = folder.path().join("keys");
        let script = format!("[ -e {0} ] && export RINGFLEET_STORE_KEYS={0}; exec \"$0\" \"$@\"", keys.display());
        let configure = |config: &mut LocalConfig| {
            small(config);
            (config.lease_ms, config.hosts) = (None, vec![host(&["sh", "-c", &script]); 3]);
        };
        let mut cluster = TestCluster::start(&env, BINARY, configure).await?;
        let mut set = counters();
        set.spec.durability = Durability::Journal;
        apply(&cluster, &set)?;
        ensure!(add_to_counters(&cluster).await? == 20);

        let first = add_key(&cluster, &keys, " --plaintext")?;
        let refusal = with_keys(&cluster, &keys, "store encrypt --timeout 100ms", 3)?;
        ensure!(refusal.contains("has no key file") && refusal.contains("nothing was changed"), "{refusal}");
        stop_nodes(&mut cluster).await?;
        start_nodes(&mut cluster).await?;
        ensure!(add_to_counters(&cluster).await? == 40 && plain_objects(&cluster) > 0);
        with_keys(&cluster, &keys, "store encrypt", 0)?;
        keep_only(&keys, &first)?;
        ensure!(add_to_counters(&cluster).await? == 60 && plain_objects(&cluster) == 0);
        let keyless = printed(&cluster, "checkpoint verify", 1)?;
        ensure!(keyless.contains(&format!("key {first} is needed")) && !keyless.contains("corrupt"), "{keyless}");

        let second = add_key(&cluster, &keys, "")?;
        let both = keep_only(&keys, &second)?;
        until_status_says(&cluster, &format!("key {first} is needed")).await?;
        std::fs::write(&keys, both)?;
        let table = with_keys(&cluster, &keys, "store encrypt", 0)?;
        ensure!(table.lines().any(|line| line.starts_with(&first) && line.contains("can be removed")), "{table}");
        ensure!(add_to_counters(&cluster).await? == 80);
        ensure!(cluster.metric("ringfleet_node_store_encrypted").await? == 2);

        let both = keep_only(&keys, &first)?;
        let nodes = cluster.names(Kind::Node);
        for node in &nodes {
            cluster.local.kill(node).await?;
        }
        let refusal = start_nodes(&mut cluster).await.err().context("the nodes have started")?.to_string();
        ensure!(refusal.contains(&format!("key {second} is needed")), "{refusal}");
        for node in &nodes {
            cluster.local.kill(node).await?;
        }
        std::fs::write(&keys, both)?;
        keep_only(&keys, &second)?;
        start_nodes(&mut cluster).await?;
        ensure!(add_to_counters(&cluster).await? == 100);
        with_keys(&cluster, &keys, "checkpoint verify", 0)?;
        cluster.stop().await
    });
}
