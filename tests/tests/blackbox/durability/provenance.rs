//! `ringfleet explain`: an alert of `txmon`, and a chain through several sets, before and after every process has been killed.

use std::fs;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use ringfleet::local::{Kind, LocalConfig};
use ringfleet_tests::cluster::{TestCluster, with_apps};
use serde_json::{Value, json};

use super::traps::objects;
use super::{add_to_counters, ctl, host, printed, small, start_nodes};
use crate::full_oracles::oracle_of;
use crate::support::{BINARY, run};

const DATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../kernels/actors/data");
pub(super) const HEAD: &str = "---\napiVersion: ringfleet.io/v1alpha1";

pub(super) fn json_of(cluster: &TestCluster, arguments: &str) -> Result<Value> {
    let output = ctl(cluster, &format!("-o json {arguments}"))?;
    ensure!(output.status.success(), "{arguments}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// Each set has its name as its type, and this in its `spec`.
pub(super) fn declare(cluster: &TestCluster, sets: &[(&str, &str)], more: &str) -> Result<()> {
    let set = |(name, spec): &(&str, &str)| {
        format!("{HEAD}\nkind: ActorSet\nmetadata: {{name: {name}}}\nspec: {{type: {name}, shards: 2, {spec}}}\n")
    };
    let file = cluster.local.folder().join("sets.yaml");
    fs::write(&file, sets.iter().map(set).collect::<String>() + more)?;
    printed(cluster, &format!("apply -f {}", file.display()), 0).map(drop)
}

/// Account 7 pays a large sum, under version 1 of the rules and version 2 of the model. Returns the payment's trace.
pub(super) fn raise_an_alert(cluster: &TestCluster) -> Result<Value> {
    let spec = "durability: journal, recovery: {interval_ms: 3600000}";
    let sets = [("txmon.v2.account", &format!("{spec}, provenance: 7d")[..]), ("txmon.v2.case", spec)];
    declare(cluster, &sets, &format!("{HEAD}\nkind: Topic\nmetadata: {{name: txmon.v2.alerts}}\nspec: {{}}\n"))?;
    for (table, file) in [("rules", "rules.csv"), ("model", "model-1.json"), ("model", "model-2.json")] {
        printed(cluster, &format!("table put txmon.{table} {DATA}/txmon-{file}"), 0)?;
    }
    let posting = |seq, cents| json!({ "time_ms": seq * 86_400_000_u64, "to": 8, "cents": cents, "seq": seq, "kind": 1, "country": 0 });
    printed(cluster, &format!("tell txmon.v2.account 7 Posting {}", posting(1, 100)), 0)?;
    let trace =
        json_of(cluster, &format!("trace send txmon.v2.account 7 Posting {} --wait 1m", posting(2, 2_000_000)))?;
    printed(cluster, &format!("tell txmon.v2.account 7 Posting {}", posting(3, 100)), 0)?;
    Ok(trace["id"].clone())
}

/// A watermark closes a lot, whose category then publishes. Returns the explanation of that.
async fn sell(cluster: &TestCluster, lot: u64) -> Result<Value> {
    let auction = json!({
        "id": lot, "item_name": "", "description": "", "initial_bid": 1, "reserve": 1, "time_ms": 1, "expires_ms": 5, "seller": 1, "category": lot
    });
    let bid = json!({ "auction": lot, "bidder": 1, "price": 30, "channel": "", "url": "", "time_ms": 2 });
    for (message, fields) in [("Auction", auction), ("Bid", bid), ("Watermark", json!({ "time_ms": 9 }))] {
        printed(cluster, &format!("tell nexmark.lot {lot} {message} {fields}"), 0)?;
    }
    let explain = format!("explain nexmark.category {lot}");
    cluster.until("the average", async || Ok(ctl(cluster, &explain)?.status.success())).await?;
    json_of(cluster, &explain)
}

async fn a_chain_is_followed_through_the_sets_that_keep_provenance(cluster: &TestCluster) -> Result<()> {
    let (n1, n2) = ("placement: {nodes: [n1]}", "placement: {nodes: [n2]}");
    declare(
        cluster,
        &[("nexmark.lot", n1), ("nexmark.window", ""), ("nexmark.category", &format!("{n2}, provenance: 1h"))],
        "",
    )?;
    let why = sell(cluster, 1).await?;
    ensure!(
        why["input"].is_null() && why["gaps"][0].to_string().contains("nexmark.lot/1 sent Sold, and its set keeps no"),
        "{why}"
    );

    declare(cluster, &[("nexmark.lot", &format!("{n1}, provenance: 1h"))], "")?;
    let why = sell(cluster, 2).await?;
    let steps =
        [0, 1].map(|at| json!([why["steps"][at]["set"], why["steps"][at]["message"], why["steps"][at]["node"]]));
    ensure!(steps == [json!(["nexmark.lot", "Watermark", "n1"]), json!(["nexmark.category", "Sold", "n2"])], "{why}");
    ensure!(why["input"]["fields"]["time_ms"] == 9 && why["published"]["fields"]["price"] == 30, "{why}");

    declare(cluster, &[("nexmark.category", &format!("{n2}, provenance: 1s"))], "")?;
    let has_expired =
        async || Ok(String::from_utf8(ctl(cluster, "explain nexmark.category 2")?.stderr)?.contains("kept for 1s"));
    cluster.until("the end of the retention", has_expired).await
}

#[test]
fn an_alert_is_explained_by_its_input_code_and_tables_also_after_every_process_was_killed() {
    run(async |env| {
        let folder = tempfile::tempdir()?;
        let keys = folder.path().join("keys");
        ensure!(Command::new(BINARY).args(["store", "add-key"]).arg(&keys).output()?.status.success());
        let configure = |config: &mut LocalConfig| {
            small(config);
            config.hosts = vec![host(&["env", &format!("RINGFLEET_STORE_KEYS={}", keys.display())]); 3];
        };
        let mut cluster = TestCluster::start(&env, BINARY, configure).await?;
        let trace = raise_an_alert(&cluster)?;
        // Nothing but the checkpoint makes the nodes write their provenance.
        printed(&cluster, "checkpoint create", 0)?;
        let alert = json_of(&cluster, "subscribe txmon.v2.alerts --from earliest --count 1")?;
        for name in [Kind::Node, Kind::Coordinator].map(|kind| cluster.names(kind)).concat() {
            cluster.local.kill(&name).await?;
        }
        let is_encrypted = |path: &_| fs::read(path).is_ok_and(|bytes| bytes.starts_with(b"\x89RFENC"));
        let stored = objects(&cluster, "provenance");
        ensure!(!stored.is_empty() && stored.iter().all(is_encrypted), "{stored:?}");
        start_nodes(&mut cluster).await?;
        printed(&cluster, "table rollback txmon.model", 0)?;

        let explain = format!("explain txmon.v2.account 7 {}", alert["hlc"]);
        let why = json_of(&cluster, &explain)?;
        let (published, input, step) = (&why["published"], &why["input"], &why["steps"][0]);
        ensure!(published["fields"] == alert["fields"] && published["fields"]["rule"] == "Amount", "{why}");
        ensure!(input["trace"] == trace && input["fields"]["cents"] == 2_000_000, "{why}");
        ensure!(step["tables"] == json!({ "txmon.rules": 1, "txmon.model": 2 }), "{why}");
        let code = ringfleet_actor::types![ringfleet_actors::txmon::v2::account::Account][0].code_hash();
        ensure!(step["code_hash"] == code && why["gaps"] == json!([]) && why["retention_ms"] == 604_800_000, "{why}");
        let text =
            printed(&cluster, &format!("explain txmon.v2.account 7 {}", alert["time"].as_str().context("a time")?), 0)?;
        ensure!(text.contains("tables    txmon.model version 2, txmon.rules version 1"), "{text}");
        ensure!(printed(&cluster, "explain txmon.v2.account 8", 3)?.contains("no record of it"));
        ensure!(printed(&cluster, "explain txmon.v2.case 7", 3)?.contains("keeps no provenance"));

        a_chain_is_followed_through_the_sets_that_keep_provenance(&cluster).await
    });
}

#[test]
#[ignore = "full tier: durability"]
fn full_durability_unstored_provenance_keeps_its_shard_from_leaving_and_delays_no_other_group() {
    run(async |env| {
        let cluster = TestCluster::start(&env, BINARY, with_apps(&["nexmark"], small)).await?;
        let spec = |group| format!("durability: snapshot, recovery: {{group: {group}, interval_ms: 3600000}}");
        let (kept, other) = (spec("kept") + ", provenance: 1h", spec("other"));
        declare(&cluster, &[("counter", &kept), ("nexmark.window", &other)], "")?;
        printed(&cluster, "drain node n2", 0)?;
        printed(&cluster, "uncordon n2", 0)?;
        printed(&cluster, "rebalance nexmark.window", 0)?;
        let obstacle = cluster.local.folder().join("store/provenance");
        fs::write(&obstacle, "")?;
        add_to_counters(&cluster).await?;

        printed(&cluster, "checkpoint create other", 0)?;
        printed(&cluster, "move shard counter/0 --to n2 --no-wait", 0)?;
        let has_stalled = async || Ok(cluster.last_logs().contains("or its provenance"));
        cluster.until("the migration to stall", has_stalled).await?;

        fs::remove_file(obstacle)?;
        ensure!(printed(&cluster, "move shard counter/0 --to n2", 0)?.contains("moved from n1"));
        ensure!(!objects(&cluster, "provenance").is_empty() && add_to_counters(&cluster).await? == 40);
        cluster.stop().await
    });
}

#[test]
#[ignore = "full tier: oracles"]
fn full_oracles_the_prov_package_reads_an_explanation() {
    run(async |env| {
        let cluster = TestCluster::start(&env, BINARY, with_apps(&["txmon"], crate::operations::smallest)).await?;
        raise_an_alert(&cluster)?;
        let file = cluster.local.folder().join("alert.ttl");
        printed(&cluster, &format!("explain txmon.v2.account 7 --prov {}", file.display()), 0)?;
        oracle_of("provenance.py", &file);
        cluster.stop().await
    });
}
