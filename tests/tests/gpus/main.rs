//! A node whose GPUs send to each other, as a user runs it. In CI they are emulated; `tests/device/run.sh` uses real ones.

#![allow(clippy::expect_used, reason = "a test fails by panicking")]

mod apps;
#[path = "../../../node/gpu/tests/common/emulated.rs"]
mod emulated;
#[path = "../blackbox/durability/full_shards.rs"]
mod full_shards;
mod moves;
mod packages;
mod pipeline;
mod recovery;
mod reductions;
mod safe_mode;
#[path = "../blackbox/support.rs"]
mod support;

use std::process::Command;
use std::sync::LazyLock;

use anyhow::{Context as _, Result, ensure};
use ringfleet_abi::KeySpace;
use ringfleet_proto::control::Keys;
use ringfleet_tests::actors::{RELAY, SINK, StreamReport};
use ringfleet_tests::cluster::TestCluster;
use rustix::process::{Pid, Signal, kill_process};
use support::{Streams, run};

/// The binary under test. `tests/device/run.sh` names it where the tests run on another machine than they were built on.
fn binary() -> &'static str {
    static PATH: LazyLock<Option<String>> = LazyLock::new(|| std::env::var("RINGFLEET_UNDER_TEST").ok());
    PATH.as_deref().unwrap_or(support::BINARY)
}

const STREAMS: u64 = 24;
/// Shards of relays and of sinks: not as many, so that streams go within each GPU and between them.
const SETS: [(&str, u16); 2] = [(RELAY, 24), (SINK, 8)];

fn kill(cluster: &TestCluster, gpu: u16) -> Result<()> {
    let is_it = |pid: &i32| {
        std::fs::read_to_string(format!("/proc/{pid}/cmdline"))
            .is_ok_and(|line| line.contains(&format!("--gpu\0{gpu}\0")))
    };
    let children = cluster.device_processes("n1")?;
    let pid = children.iter().copied().find(is_it).and_then(Pid::from_raw);
    let pid = pid.with_context(|| format!("none of n1's processes {children:?} has GPU {gpu}"))?;
    Ok(kill_process(pid, Signal::KILL)?)
}

/// Device and epoch of relay and sink of each stream.
async fn homes(cluster: &TestCluster) -> Result<Vec<[(u16, u64); 2]>> {
    let shards = [cluster.shards(RELAY).await?, cluster.shards(SINK).await?];
    let home = |key, hop: usize| {
        shards[hop]
            [usize::from(KeySpace::Dense { count: STREAMS }.shard_of(SETS[hop].1, key).expect("a key of the set").0)]
    };
    Ok((0..STREAMS).map(|key| [home(key, 0), home(key, 1)]).collect())
}

/// Kills a GPU while streams flow, until its shards have begun anew. Streams that do not touch it miss nothing; no stream is out of order.
async fn lose(cluster: &TestCluster, streams: &mut Streams, gpu: u16) -> Result<()> {
    let (before, sent) = (homes(cluster).await?, streams.sent);
    let mut seen: Vec<StreamReport> = Vec::new();
    for key in 0..STREAMS {
        seen.push(streams.at(SINK, key).await?);
    }
    streams.send(20).await?;
    kill(cluster, gpu)?;
    let placed_anew = async || {
        streams.send(2).await?;
        let now = homes(cluster).await?;
        Ok(before.iter().flatten().zip(now.iter().flatten()).all(|(before, now)| (before.0 == gpu) == (before != now)))
    };
    cluster.until("its shards, and no others, to begin anew", placed_anew).await?;
    // What it had is reported lost.
    let _ = streams.session.flush().await;
    streams.send(5).await?;
    streams.session.flush().await?;
    println!("without gpu {gpu}: {:?}", cluster.conserved().await?);
    for (key, (home, seen)) in (0..).zip(before.iter().zip(seen)) {
        let now = streams.at(SINK, key).await?;
        ensure!(now.repeats == 0 && now.last == streams.sent, "C3: stream {key} over {home:?}: {now:?}");
        let is_whole = now.handled == seen.handled + streams.sent - sent;
        ensure!(is_whole || home.iter().any(|(device, _)| *device == gpu), "stream {key} of the other GPU: {now:?}");
    }
    Ok(())
}

#[test]
#[ignore = "needs two GPUs"]
fn a_killed_gpu_costs_its_peer_nothing_and_comes_back() {
    run(async |env| -> Result<()> {
        let cluster = TestCluster::start(&env, binary(), |config| {
            (config.coordinators, config.nodes) = (1, 1);
            config.devices = vec!["gpu:0,1".to_owned()];
        })
        .await?;
        for (set, shards) in SETS {
            cluster.apply_set(set, "test.stage", Keys::Dense { count: STREAMS }, shards, &[]).await?;
        }
        let (incarnation, first) = (cluster.node("n1").await?.incarnation, homes(&cluster).await?);
        for way in [[0, 0], [0, 1], [1, 0], [1, 1]] {
            ensure!(first.iter().any(|home| home.map(|(device, _)| device) == way), "no stream goes {way:?}");
        }
        let mut streams = Streams { session: cluster.session().await?, count: STREAMS, sent: 0 };
        streams.send(10).await?;
        streams.check(&cluster).await?;
        let both_up = async || {
            Ok(cluster.metric("ringfleet_device_up").await? == 2 && cluster.node("n1").await?.devices_lost.is_empty())
        };
        for gpu in [1, 0] {
            lose(&cluster, &mut streams, gpu).await?;
            cluster.until("it is back", both_up).await?;
        }

        // One that is suspect stays away, and the other one has everything.
        let state = cluster.local.folder().join("n1/state");
        std::fs::create_dir_all(&state)?;
        std::fs::write(state.join("suspect-gpu-1"), "signal: 9\n")?;
        lose(&cluster, &mut streams, 1).await?;
        cluster.until("the coordinators know it", async || Ok(cluster.node("n1").await?.devices_lost == [1])).await?;
        let cleared = Command::new(binary()).args(["device", "clear", "gpu-1", "--state"]).arg(&state).output()?;
        ensure!(cleared.status.success(), "{cleared:?}");
        cluster.until("it is back", both_up).await?;

        ensure!(cluster.metric("ringfleet_device_lost_total").await? == 3);
        ensure!(cluster.node("n1").await?.incarnation == incarnation, "the node gave its incarnation up");
        cluster.stop().await
    });
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_a_node_holds_on_two_emulated_gpus() {
    emulated::run(2, module_path!(), &["a_killed_gpu_costs_its_peer_nothing_and_comes_back"]);
}
