//! `status`, `top`, `profile` and `get --watch` against real processes.

use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use ringfleet::local::Kind;
use ringfleet_proto::control::Keys;
use ringfleet_tests::actors::RELAY;
use ringfleet_tests::cluster::{PATIENCE, TestCluster};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, BufReader};

use super::operations::{command, ctl, smallest};
use super::support::{BINARY, Streams, run};

#[test]
fn status_names_a_dead_coordinator_and_a_missing_node() {
    run(async |env| -> Result<()> {
        let mut cluster = TestCluster::start(&env, BINARY, |config| config.nodes = 1).await?;
        let reports = async |cluster: &TestCluster, code: i32, health: &str| {
            let look = async || {
                Ok(ctl(cluster, "status --check").await.is_ok_and(|(c, said)| c == code && said.contains(health)))
            };
            cluster.until(health, look).await
        };
        reports(&cluster, 0, " healthy\n").await?;
        let leader = cluster.leader().await?;
        let dead = cluster.names(Kind::Coordinator).into_iter().find(|name| *name != leader).context("a follower")?;
        cluster.local.kill(&dead).await?;
        reports(&cluster, 1, &format!("unhealthy: coordinator {dead} does not answer")).await?;
        cluster.local.stop("n1", PATIENCE).await?;
        reports(&cluster, 1, "unhealthy: no node is alive").await?;
        let (code, said) = ctl(&cluster, "status -o json").await?;
        let status: Value = serde_json::from_str(&said)?;
        ensure!(code == 0 && status["healthy"] == false && status["nodes_alive"] == 0, "{said}");
        cluster.stop().await
    });
}

#[test]
fn top_attributes_a_hot_actor_to_its_set_and_device() {
    run(async |env| -> Result<()> {
        let cluster = TestCluster::start(&env, BINARY, smallest).await?;
        let streams = Streams::prepare(&cluster, 1).await?;
        let load = async { while streams.at(RELAY, 0).await.is_ok() {} };
        let (_, said) = tokio::select! {
            said = ctl(&cluster, "top -o json --interval 2s") => said?,
            () = load => anyhow::bail!("an ask failed"),
        };
        let top: Value = serde_json::from_str(&said)?;
        let (device, sets) = (&top["devices"][0], top["sets"].as_array().context("sets")?);
        ensure!(device["name"] == "n1/0" && device["shards"] == 48 && device["skew"] == 2.0, "{said}");
        ensure!(device["queue_delay_p99_seconds"].as_f64() > Some(0.0) && sets.len() == 2, "{said}");
        for set in sets {
            for figure in ["actors", "messages_per_second", "client_messages_per_second", "ask_p99_seconds"] {
                ensure!((set[figure].as_f64() > Some(0.0)) == (set["name"] == RELAY), "{figure}: {said}");
            }
        }
        cluster.stop().await
    });
}

#[test]
fn profile_names_the_handler_under_load_and_a_node_that_is_not_there() {
    run(async |env| -> Result<()> {
        let cluster = TestCluster::start(&env, BINARY, smallest).await?;
        let streams = Streams::prepare(&cluster, 1).await?;
        let load = async { while streams.at(RELAY, 0).await.is_ok() {} };
        let (code, said) = tokio::select! {
            said = ctl(&cluster, "profile -o json --duration 1s --node n1") => said?,
            () = load => anyhow::bail!("an ask failed"),
        };
        let profile: Value = serde_json::from_str(&said)?;
        ensure!(code == 0 && profile["devices"][0]["node"] == "n1" && profile["totals"][0]["kind"] == "cpu", "{said}");
        let rows = profile["totals"][0]["workers"].as_array().context("rows")?;
        let types: Vec<_> = rows.iter().filter_map(|row| row["actor_type"].as_str()).collect();
        let shares: f64 = rows.iter().filter_map(|row| row["share"].as_f64()).sum();
        ensure!(types == ["test.stage"] && rows.iter().any(|row| row["phase"] == "send"), "{said}");
        ensure!((shares - 1.0).abs() < 1e-6, "{said}");
        for (flags, error) in [("--node n9", "no live node `n9`"), ("--duration 10ms", "must be at least 1s")] {
            let (code, said) = ctl(&cluster, &format!("profile {flags}")).await?;
            ensure!(code != 0 && said.contains(error), "{said}");
        }
        cluster.stop().await
    });
}

#[test]
fn watch_prints_a_json_line_per_change_and_ends_with_its_reader() {
    run(async |env| -> Result<()> {
        let cluster = TestCluster::start(&env, BINARY, smallest).await?;
        let mut watch = tokio::process::Command::from(command(&cluster, "get sets --watch -o json")?);
        let mut watch = watch.stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
        let mut lines = BufReader::new(watch.stdout.take().context("stdout")?).lines();
        let mut next = async || -> Result<Value> {
            Ok(serde_json::from_str(&env.timeout(PATIENCE, lines.next_line()).await??.context("a line")?)?)
        };
        ensure!(next().await?.as_array().is_some_and(Vec::is_empty));
        cluster.apply_set(RELAY, "test.stage", Keys::Hashed, 2, &[]).await?;
        let sets = next().await?;
        let hash = sets[0]["code_hash"].as_u64().context("a set")?;
        ensure!(sets[0]["code_hash_hex"] == format!("{hash:#018x}"), "{sets}");
        drop(lines);
        ensure!(env.timeout(PATIENCE, watch.wait()).await??.success());
        cluster.stop().await
    });
}
