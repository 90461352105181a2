//! Devices in processes of their own: killed under a running cluster, suspect, cleared.

use std::collections::BTreeSet;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use ringfleet::http;
use ringfleet::local::Signal;
use ringfleet_abi::KeySpace;
use ringfleet_actors::counter::{Add, Count, Counter, Read};
use ringfleet_client::Session;
use ringfleet_env::TaskEnd;
use ringfleet_link::Role;
use ringfleet_proto::control::{ActorSet, Keys, PlacementPolicy, RebalanceMode};
use ringfleet_tests::cluster::{PATIENCE, TestCluster, short_lease};
use tokio::sync::oneshot;

use crate::support::{BINARY, Streams, run};

/// Counters that are asked.
const COUNTERS: u64 = 50;

/// The device process of a node that has one.
fn device_of(cluster: &TestCluster, node: &str) -> Result<i32> {
    cluster.device_processes(node)?.first().copied().with_context(|| format!("node {node} has no device process"))
}

fn kill(pid: i32) -> Result<()> {
    send(pid, Signal::KILL)
}

fn send(pid: i32, signal: Signal) -> Result<()> {
    let pid = rustix::process::Pid::from_raw(pid).context("a process")?;
    Ok(rustix::process::kill_process(pid, signal)?)
}

/// Every counter answers: every shard is resident somewhere.
async fn all_answer(cluster: &TestCluster, session: &Session) -> Result<()> {
    for key in 0..COUNTERS {
        cluster
            .until("every counter's answer", async || {
                let asked: Result<Count, _> = session.ask_of(Counter::at(key), &Read {}, Duration::from_secs(5)).await;
                Ok(asked.is_ok())
            })
            .await?;
    }
    Ok(())
}

async fn ready(cluster: &TestCluster, node: &str) -> Result<String> {
    let addr = cluster.local.process(node).map_err(anyhow::Error::msg)?.http.to_string();
    http::get(&cluster.env, &addr, "/readyz", PATIENCE).await.map_err(anyhow::Error::msg)
}

#[test]
fn actors_in_device_processes_keep_order_and_lose_nothing() {
    run(async |env| -> Result<()> {
        let devices = vec!["process:cpu:2".to_owned(), "process:cpu:1+process:cpu:1".to_owned(), "cpu:2".to_owned()];
        let cluster = TestCluster::start(&env, BINARY, |config| config.devices = devices).await?;
        let mut streams = Streams::prepare(&cluster, 32).await?;
        streams.send(500).await?;
        streams.check(&cluster).await?;
        let sum = cluster.conserved().await?;
        ensure!(sum.dead_lettered == 0 && sum.lost == 0, "{sum:?}");
        cluster.stop().await
    });
}

/// Regression: nobody noticed a device process that hung, and when its node was stopped it ended as failed, without a word to the
/// coordinators.
#[test]
#[ignore = "full tier: faults"]
fn full_faults_a_device_process_that_hangs_is_replaced_and_does_not_keep_its_node_from_leaving() {
    run(async |env| -> Result<()> {
        let mut cluster = TestCluster::start(&env, BINARY, |config| {
            short_lease(config);
            (config.coordinators, config.nodes) = (1, 1);
            config.devices = vec!["process:cpu:1".to_owned()];
        })
        .await?;
        cluster.apply("counter", Keys::Dense { count: COUNTERS }, 12).await?;
        let session = cluster.session().await?;
        all_answer(&cluster, &session).await?;
        let hung = device_of(&cluster, "n1")?;
        send(hung, Signal::STOP)?;
        let is_replaced = async || Ok(device_of(&cluster, "n1").is_ok_and(|device| device != hung));
        cluster.until("another device process", is_replaced).await?;
        all_answer(&cluster, &session).await?;
        ensure!(cluster.metric("ringfleet_device_lost_total").await? == 1, "it counts as lost");

        send(device_of(&cluster, "n1")?, Signal::STOP)?;
        cluster.local.stop_all(Duration::from_secs(15)).await.map_err(anyhow::Error::msg)?;
        Ok(())
    });
}

#[test]
fn devices_that_are_killed_under_load_each_count_as_lost_and_the_sum_is_exact_afterwards() {
    run(async |env| -> Result<()> {
        let cluster = TestCluster::start(&env, BINARY, |config| {
            (config.coordinators, config.nodes) = (1, 2);
            config.devices = vec!["process:cpu:1+process:cpu:1".to_owned(), "process:cpu:1".to_owned()];
        })
        .await?;
        cluster.apply("counter", Keys::Dense { count: COUNTERS }, 12).await?;
        let session = cluster.session().await?;
        all_answer(&cluster, &session).await?;

        let (telling, stop) = (session.clone(), Arc::new(AtomicBool::new(false)));
        let stopped = stop.clone();
        let teller = env.spawn("teller", async move {
            for number in 0.. {
                let told = telling.tell_to(Counter::at(number % COUNTERS), &Add { amount: 1 }).await;
                assert!(told.is_ok(), "{told:?}");
                if stopped.load(Ordering::Relaxed) {
                    break;
                }
            }
        });
        cluster.until("a load", async || Ok(session.counters().acked > 10_000)).await?;
        let devices = cluster.device_processes("n1")?;
        ensure!(devices.len() == 2, "{devices:?}");
        devices.into_iter().try_for_each(kill)?;
        cluster
            .until("both losses are counted", async || Ok(cluster.metric("ringfleet_device_lost_total").await? == 2))
            .await?;
        cluster.until("the node is ready again", async || Ok(ready(&cluster, "n1").await.is_ok())).await?;
        stop.store(true, Ordering::Relaxed);
        ensure!(teller.await == TaskEnd::Completed);
        all_answer(&cluster, &session).await?;
        // What the killed devices had is reported lost: that is what happened.
        let _ = session.flush().await;
        let sum = cluster.conserved().await?;
        ensure!(sum.handled > 10_000, "{sum:?}");
        cluster.stop().await
    });
}

#[test]
#[ignore = "full tier: load"]
fn full_load_a_device_that_is_killed_under_load_costs_the_others_of_its_node_nothing_and_comes_back() {
    const SHARDS: u16 = 12;
    run(async |env| -> Result<()> {
        let cluster = TestCluster::start(&env, BINARY, |config| {
            (config.coordinators, config.nodes) = (1, 1);
            config.devices = vec!["process:cpu:1+process:cpu:1".to_owned()];
        })
        .await?;
        // A migration raises the epoch too, so without rebalancing a new epoch means a loss.
        let (mut set, mut policy) = (ActorSet::new("counter", "counter"), PlacementPolicy::default());
        (set.spec.keys, set.spec.shards) = (Keys::Dense { count: COUNTERS }, SHARDS);
        policy.rebalance = RebalanceMode::Manual;
        let operator = ringfleet::app::Cluster::of(&env, &cluster.local.context(Role::Operator), PATIENCE);
        let operator = operator.map_err(anyhow::Error::msg)?;
        let applied = ringfleet::cmd::apply::apply_with_policy(&operator, set, policy, "the test", true).await;
        applied.map_err(anyhow::Error::msg)?;
        let (before, incarnation) = (cluster.shards("counter").await?, cluster.node("n1").await?.incarnation);
        ensure!([0, 1].iter().all(|device| before.iter().any(|(of, _)| of == device)), "{before:?}");

        let session = cluster.session().await?;
        let (telling, stop) = (session.clone(), Arc::new(AtomicBool::new(false)));
        let (stopped, (rounds, told)) = (stop.clone(), oneshot::channel());
        let teller = env.spawn("teller", async move {
            for round in 1.. {
                for key in 0..COUNTERS {
                    let told = telling.tell_to(Counter::at(key), &Add { amount: 1 }).await;
                    assert!(told.is_ok(), "{told:?}");
                }
                if stopped.load(Ordering::Relaxed) {
                    return rounds.send(round).expect("somebody waits");
                }
            }
        });
        cluster.until("a load", async || Ok(session.counters().acked > 10_000)).await?;
        let killed_at = env.now();
        kill(device_of(&cluster, "n1")?)?;
        cluster
            .until("the loss is counted", async || Ok(cluster.metric("ringfleet_device_lost_total").await? == 1))
            .await?;
        let up = async || Ok(cluster.metric("ringfleet_device_up").await? == 2);
        cluster.until("the device is back", up).await?;
        println!("back {:?} after it was killed", env.now() - killed_at);
        all_answer(&cluster, &session).await?;
        println!("all shards answer {:?} after it was killed", env.now() - killed_at);
        stop.store(true, Ordering::Relaxed);
        ensure!(teller.await == TaskEnd::Completed);
        let rounds: u64 = told.await?;
        // What the killed device had is reported lost.
        let _ = session.flush().await;

        let (after, info) = (cluster.shards("counter").await?, cluster.node("n1").await?);
        ensure!(info.incarnation == incarnation, "the node gave its incarnation up");
        ensure!(info.devices_lost.is_empty(), "{info:?}");
        let lost: BTreeSet<u16> = before
            .iter()
            .zip(&after)
            .filter(|(before, after)| before.1 != after.1)
            .map(|(before, _)| before.0)
            .collect();
        ensure!(lost.len() == 1, "shards of the devices {lost:?} began anew: {before:?} {after:?}");
        let keys = KeySpace::Dense { count: COUNTERS };
        for key in 0..COUNTERS {
            let at = keys.shard_of(SHARDS, key).context("a key of the set")?;
            let count: Count = session.ask_of(Counter::at(key), &Read {}, PATIENCE).await?;
            if !lost.contains(&before[usize::from(at.0)].0) {
                ensure!(count.adds == rounds, "counter {key} of the other device: {count:?} of {rounds}");
            }
        }
        let sum = cluster.conserved().await?;
        ensure!(sum.handled > 10_000, "{sum:?}");
        // It is a device like any other again.
        cluster.apply_set("again", "counter", Keys::Dense { count: COUNTERS }, SHARDS, &[]).await?;
        cluster.stop().await
    });
}

#[test]
fn a_device_that_was_suspect_when_its_node_joined_comes_back_beside_the_running_node_once_it_is_cleared() {
    run(async |env| -> Result<()> {
        let mut cluster = TestCluster::start(&env, BINARY, |config| {
            short_lease(config);
            (config.coordinators, config.nodes) = (1, 1);
            config.devices = vec!["process:cpu:1+process:cpu:1".to_owned()];
        })
        .await?;
        cluster.apply("counter", Keys::Dense { count: COUNTERS }, 12).await?;
        let session = cluster.session().await?;
        all_answer(&cluster, &session).await?;

        // Its agent starts anew and finds the mark.
        cluster.local.kill("n1").await.map_err(anyhow::Error::msg)?;
        let state = cluster.local.folder().join("n1/state");
        std::fs::write(state.join("suspect-cpu-0"), "signal: 9\n")?;
        let before = cluster.node("n1").await?.incarnation;
        cluster.local.start("n1").map_err(anyhow::Error::msg)?;
        cluster
            .until("the node to be there without its device", async || {
                let info = cluster.node("n1").await?;
                Ok(info.incarnation != before && info.devices_lost == [0])
            })
            .await?;
        let joined = cluster.node("n1").await?.incarnation;
        all_answer(&cluster, &session).await?;
        ensure!(
            cluster.shards("counter").await?.iter().all(|(device, _)| *device == 1),
            "{:?}",
            cluster.shards("counter").await?
        );
        ensure!(cluster.metric("ringfleet_device_left_out").await? == 0);

        let cleared = Command::new(BINARY).args(["device", "clear", "cpu-0", "--state"]).arg(&state).output()?;
        ensure!(cleared.status.success(), "{cleared:?}");
        cluster
            .until("the cleared device is used", async || Ok(cluster.metric("ringfleet_device_up").await? == 2))
            .await?;
        cluster
            .until("the coordinators know it", async || Ok(cluster.node("n1").await?.devices_lost.is_empty()))
            .await?;
        ensure!(cluster.node("n1").await?.incarnation == joined, "the node gave its incarnation up");
        cluster.apply_set("again", "counter", Keys::Dense { count: COUNTERS }, 12, &[]).await?;
        all_answer(&cluster, &session).await?;
        cluster.stop().await
    });
}

#[test]
fn a_killed_device_comes_back_and_one_that_dies_twice_waits_until_it_is_cleared() {
    run(async |env| -> Result<()> {
        let cluster = TestCluster::start(&env, BINARY, |config| {
            (config.coordinators, config.nodes) = (1, 2);
            config.devices = vec!["process:cpu:2".to_owned(); 2];
        })
        .await?;
        cluster.apply("counter", Keys::Dense { count: COUNTERS }, 12).await?;
        let session = cluster.session().await?;
        for key in 0..COUNTERS {
            let _: Count = session.ask_of(Counter::at(key), &Read {}, PATIENCE).await?;
        }

        let killed_at = env.now();
        kill(device_of(&cluster, "n1")?)?;
        cluster
            .until("the loss is counted", async || Ok(cluster.metric("ringfleet_device_lost_total").await? == 1))
            .await?;
        cluster.until("the node is ready again", async || Ok(ready(&cluster, "n1").await.is_ok())).await?;
        let took = env.now() - killed_at;
        println!("ready {took:?} after its device was killed");
        all_answer(&cluster, &session).await?;

        // Twice within a minute: its node waits without a device, the shards live on the other.
        kill(device_of(&cluster, "n1")?)?;
        cluster
            .until("the suspicion is shown", async || Ok(cluster.metric("ringfleet_device_suspect").await? == 1))
            .await?;
        let refused = ready(&cluster, "n1").await.expect_err("not ready").to_string();
        ensure!(refused.contains("suspect devices: cpu-0"), "{refused}");
        all_answer(&cluster, &session).await?;

        let state = cluster.local.folder().join("n1/state");
        let ctl = |args: &[&str]| Command::new(BINARY).args(args).arg("--state").arg(&state).output();
        let suspects = String::from_utf8(ctl(&["device", "suspects", "-o", "json"])?.stdout)?;
        ensure!(suspects.contains("cpu-0") && suspects.contains("signal: 9"), "{suspects}");
        ensure!(ctl(&["device", "clear", "cpu-0"])?.status.success());
        ensure!(!ctl(&["device", "clear", "cpu-0"])?.status.success(), "it was cleared already");
        cluster.until("the cleared device is used", async || Ok(ready(&cluster, "n1").await.is_ok())).await?;
        ensure!(cluster.metric("ringfleet_device_suspect").await? == 0);
        all_answer(&cluster, &session).await?;
        cluster.stop().await
    });
}

/// Regression: an old agent started the new program, refused it, and took its healthy device for a suspect one.
#[test]
fn a_device_that_is_lost_after_the_binary_was_replaced_comes_back() {
    run(async |env| -> Result<()> {
        let folder = tempfile::tempdir()?;
        let binary = folder.path().join("ringfleet");
        std::fs::copy(BINARY, &binary)?;
        let cluster = TestCluster::start(&env, BINARY, |config| {
            (config.coordinators, config.nodes) = (1, 1);
            config.devices = vec!["process:cpu:1".to_owned()];
            config.executable = Some(binary.clone());
        })
        .await?;
        let new = folder.path().join("new");
        std::fs::copy("/bin/false", &new)?;
        std::fs::rename(&new, &binary)?;

        kill(device_of(&cluster, "n1")?)?;
        cluster
            .until("the loss is counted", async || Ok(cluster.metric("ringfleet_device_lost_total").await? == 1))
            .await?;
        cluster.until("the device is back", async || Ok(cluster.metric("ringfleet_device_up").await? == 1)).await?;
        ensure!(!cluster.local.folder().join("n1/state/suspect-cpu-0").exists(), "it is suspect");
        cluster.stop().await
    });
}
