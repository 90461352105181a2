//! A healthy cluster drops nothing, and an exhausted one says so (C9).

use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Error, Result, ensure};
use ringfleet::cmd::bench_bank::Bank;
use ringfleet::local::Signal;
use ringfleet_abi::DeadReason;
use ringfleet_actors::counter::{Add, Counter};
use ringfleet_actors::stress::{Burst, FanIn, ForkTree, Reached, ReachedAsked};
use ringfleet_env::Env;
use ringfleet_proto::control::Keys;
use ringfleet_tests::cluster::{PATIENCE, STEADY_LEASE_MS, TestCluster};

use crate::support::{BINARY, Streams, run};

/// The lease of the full tier's test of a paused node.
const LEASE: Duration = Duration::from_secs(6);
const ONE: &[&str] = &["cpu:2"];
const THREE: &[&str] = &["cpu:2", "process:cpu:2", "cpu:1"];

/// A node for each of `devices`.
async fn start(env: &Env, devices: &[&str], args: &[&str]) -> Result<TestCluster> {
    start_with_lease(env, devices, args, STEADY_LEASE_MS).await
}

async fn start_with_lease(env: &Env, devices: &[&str], args: &[&str], lease_ms: u32) -> Result<TestCluster> {
    TestCluster::start(env, BINARY, |config| {
        (config.coordinators, config.nodes) = (1, devices.len() as u16);
        config.lease_ms = Some(lease_ms);
        config.devices = devices.iter().map(|device| (*device).to_owned()).collect();
        config.node_args = args.iter().map(|arg| (*arg).to_owned()).collect();
    })
    .await
}

/// The output of a command that must succeed.
fn ctl(cluster: &TestCluster, command: &str) -> Result<String> {
    let config = cluster.write_contexts(cluster.local.folder())?;
    let output = Command::new(BINARY)
        .args(["--config", &config, "--context", "operator", "--deadline", "60s"])
        .args(command.split(' '))
        .output()?;
    ensure!(output.status.success(), "{command}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

async fn stop_without_loss(cluster: TestCluster) -> Result<()> {
    let sum = cluster.conserved().await?;
    ensure!(sum.dead_lettered == 0 && sum.lost == 0, "{:?}", cluster.unhandled().await?);
    ensure!(cluster.metric("ringfleet_queue_memory_peak_bytes").await? > 0, "no queue overflowed");
    cluster
        .until("queue memory to be free", async || Ok(cluster.metric("ringfleet_queue_memory_bytes").await? == 0))
        .await?;
    cluster.stop().await
}

async fn bursts(env: Env, devices: &[&str], bank: &str, tree: u64, fan: u64) -> Result<()> {
    let cluster = start(&env, devices, &[]).await?;
    for keys in ["", " --zipf"] {
        print!("{}", ctl(&cluster, &format!("bench bank {bank}{keys}"))?);
    }
    cluster.apply("stress.forktree", Keys::Dense { count: tree }, 48).await?;
    cluster.apply("stress.fanin", Keys::Dense { count: fan }, 48).await?;
    let session = cluster.session().await?;
    session.tell_to(ForkTree::at(0), &Burst { actors: tree }).await?;
    session.tell_to(FanIn::at(0), &Burst { actors: fan }).await?;
    let reached = async || {
        let forked: Reached = session.ask_of(ForkTree::at(0), &ReachedAsked {}, PATIENCE).await?;
        let heard: Reached = session.ask_of(FanIn::at(0), &ReachedAsked {}, PATIENCE).await?;
        Ok((forked.actors, heard.actors) == (tree, fan))
    };
    cluster.until("the roots to count every actor", reached).await?;
    stop_without_loss(cluster).await
}

#[test]
fn bank_fork_tree_and_fan_in_lose_nothing() {
    for devices in [ONE, THREE] {
        run(|env| bursts(env, devices, "--accounts 10000 --duration 100ms --in-flight 1000,100000", 200_000, 100_000));
    }
}

#[test]
#[ignore = "full tier: load"]
fn full_load_bank_fork_tree_and_fan_in_lose_nothing() {
    let bank = "--accounts 1000000 --duration 1s --in-flight 1024,32768,1048576,4194304";
    for devices in [ONE, THREE] {
        run(|env| bursts(env, devices, bank, 10_000_000, 1_000_000));
    }
}

/// The client never stops sending, so without backpressure it would exhaust the budget.
async fn paused_node(env: Env, in_flight: u32, budget_mib: &str, pause: Duration, lease_ms: u32) -> Result<()> {
    let mut cluster = start_with_lease(&env, THREE, &["--queue-memory-mib", budget_mib], lease_ms).await?;
    cluster.apply("bank", Keys::Dense { count: 10_000 }, 24).await?;
    cluster.apply_set(ringfleet_tests::actors::RELAY, "test.stage", Keys::Hashed, 8, &["n1", "n2"]).await?;
    cluster.apply_set(ringfleet_tests::actors::SINK, "test.stage", Keys::Hashed, 8, &["n3"]).await?;
    let mut streams = Streams { session: cluster.session().await?, count: 64, sent: 0 };
    let bank = Bank::new(&env, cluster.session().await?, 10_000, PATIENCE);
    bank.start(in_flight, false, pause + LEASE / 3).await.map_err(Error::msg)?;
    if 2 * pause > Duration::from_millis(lease_ms.into()) {
        // Begins right after a renewal, so that the lease outlasts the pause.
        let lease_end = async || Ok::<_, Error>(cluster.pages().await?[2].sum("ringfleet_node_lease_end_ns"));
        let before = lease_end().await?;
        cluster.until("a renewal", async || Ok(lease_end().await? != before)).await?;
    }
    cluster.local.signal("n3", Signal::STOP).map_err(Error::msg)?;
    let until = env.now() + pause;
    let load = async {
        while env.now() < until {
            streams.send(16).await?;
            tokio::task::yield_now().await;
        }
        Ok::<_, Error>(())
    };
    let resume = async {
        env.sleep_until(until).await;
        cluster.local.signal("n3", Signal::CONT).map_err(Error::msg)
    };
    tokio::try_join!(load, resume)?;
    bank.check(in_flight, &bank.finish(in_flight).await.map_err(Error::msg)?).map_err(Error::msg)?;
    streams.check(&cluster).await?;
    ensure!(streams.session.counters().busy_retries > 0, "the client never had to wait");
    stop_without_loss(cluster).await
}

#[test]
fn a_paused_node_slows_its_senders_and_costs_no_message() {
    run(|env| paused_node(env, 20_000, "16", LEASE / 3, STEADY_LEASE_MS));
}

#[test]
#[ignore = "full tier: load"]
fn full_load_a_node_paused_for_two_thirds_of_its_lease_costs_no_message() {
    run(|env| paused_node(env, 1_000_000, "256", LEASE * 2 / 3, LEASE.as_millis() as u32));
}

/// The most memory that a node's processes have had.
fn peak_rss_mib(cluster: &TestCluster, node: &str) -> Result<u64> {
    let agent = cluster.local.process(node).map_err(Error::msg)?.pid;
    let mut kib = 0;
    for pid in cluster.device_processes(node)?.into_iter().chain(agent) {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next());
        kib += peak.context("no VmHWM")?.parse::<u64>()?;
    }
    Ok(kib >> 10)
}

async fn multiplier(env: Env, devices: &[&str]) -> Result<()> {
    let cluster = start(&env, devices, &["--queue-memory-mib", "16"]).await?;
    cluster.apply("stress.multiplier", Keys::Dense { count: 1000 }, 10).await?;
    let idle_mib = peak_rss_mib(&cluster, "n1")?;
    ctl(&cluster, r#"tell stress.multiplier 0 Burst {"actors":1000}"#)?;
    cluster
        .until("192 MiB to be shed", async || Ok(cluster.metric("ringfleet_set_shed_total").await? > 3 << 20))
        .await?;
    print!("{}", ctl(&cluster, "bench bank --accounts 100 --duration 200ms")?);
    let grown_mib = peak_rss_mib(&cluster, "n1")? - idle_mib;
    println!("a node with a budget of 16 MiB grew by {grown_mib} MiB");
    ensure!(grown_mib < 128);
    let letters = ctl(&cluster, "get deadletters")?;
    ensure!(letters.contains("stress.multiplier  overloaded") && !letters.contains("bank"), "{letters}");
    cluster
        .until("status to name the set", async || Ok(ctl(&cluster, "status")?.contains("stress.multiplier")))
        .await?;
    let logs: String = cluster
        .local
        .processes()
        .iter()
        .map(|process| std::fs::read_to_string(&process.log))
        .collect::<Result<_, _>>()?;
    ensure!(logs.lines().any(|line| line.contains("stress.multiplier") && line.contains("16777216")), "{logs}");
    ctl(&cluster, "delete stress.multiplier")?;
    cluster.conserved().await?;
    cluster.stop().await
}

#[test]
fn an_endless_multiplier_is_shed_loudly_in_bounded_memory_while_other_sets_go_on() {
    run(|env| multiplier(env, &["process:cpu:2"]));
}

#[test]
#[ignore = "full tier: load"]
fn full_load_an_endless_multiplier_across_nodes_spares_other_sets() {
    run(|env| multiplier(env, THREE));
}

#[test]
fn tells_to_a_failed_actor_show_in_the_session_and_in_the_dead_letters() {
    run(async |env| -> Result<()> {
        let cluster = start(&env, ONE, &["--dead-letter-payloads"]).await?;
        cluster.apply("counter", Keys::Dense { count: 10 }, 2).await?;
        let session = cluster.session().await?;
        for amount in [i64::MAX, 1, 2, 3] {
            session.tell_to(Counter::at(7), &Add { amount }).await?;
        }
        session.flush().await?;
        let failed: Vec<_> =
            std::iter::from_fn(|| session.poll_failed()).map(|tell| (tell.actor.key, tell.reason)).collect();
        ensure!(
            failed == [(7, DeadReason::HandlerFailed), (7, DeadReason::ActorFailed), (7, DeadReason::ActorFailed)],
            "{failed:?}"
        );
        ensure!(session.counters().refused == 3);
        let listed = async || {
            let text = ctl(&cluster, "get deadletters counter")?.split_whitespace().collect::<Vec<_>>().join(" ");
            Ok(["counter actor_failed 2", r#"n1 7 Add {"amount":3}"#, "counter handler_failed 1"]
                .iter()
                .all(|part| text.contains(part)))
        };
        cluster.until("the dead letters to be listed", listed).await?;
        cluster.stop().await
    });
}

#[test]
fn the_bank_notices_a_node_that_lost_its_state() {
    run(async |env| -> Result<()> {
        let mut cluster = start(&env, &["cpu:1", "cpu:1"], &["--drain-timeout", "0s"]).await?;
        cluster.apply("bank", Keys::Dense { count: 100 }, 4).await?;
        let bank =
            async |cluster: &TestCluster| Ok::<_, Error>(Bank::new(&env, cluster.session().await?, 100, PATIENCE));
        bank(&cluster).await?.start(10, false, Duration::ZERO).await.map_err(Error::msg)?;
        cluster.local.stop("n2", PATIENCE).await.map_err(Error::msg)?;
        let bank = bank(&cluster).await?;
        let checked = bank.check(10, &bank.finish(10).await.map_err(Error::msg)?);
        ensure!(checked == Err("50 of 100 accounts kept their state".to_owned()), "{checked:?}");
        cluster.stop().await
    });
}
