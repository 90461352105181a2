//! Live migration between real processes (C8).

use std::cell::Cell;
use std::path::Path;
use std::process::Command;

use anyhow::ensure;
use ringfleet::local::Kind;
use ringfleet_actors::counter::{Add, Count, Counter, Read};
use ringfleet_proto::control::Keys;
use ringfleet_tests::cluster::{PATIENCE, TestCluster};
use ringfleet_tests::moves::move_under_load;

use crate::support::{BINARY, Streams, run};

const DEVICES: [&str; 3] = ["cpu:2", "process:cpu:1+process:cpu:1", "cpu:1"];

#[test]
fn shards_move_between_workers_devices_and_nodes_under_load() {
    run(async |env| move_under_load(&env, BINARY, &DEVICES, 32).await);
}

#[test]
#[ignore = "full tier: migration"]
fn full_migration_a_thousand_moves_lose_nothing() {
    run(async |env| move_under_load(&env, BINARY, &DEVICES, 1000).await);
}

#[test]
fn a_rolling_restart_fails_no_ask_and_the_last_node_gets_shards_back() {
    run(async |env| {
        let mut cluster =
            TestCluster::start(&env, BINARY, |config| (config.coordinators, config.workers) = (1, 1)).await?;
        cluster.apply("counter", Keys::Dense { count: 48 }, 12).await?;
        let (session, done) = (cluster.session().await?, Cell::new(false));
        let asking = async |keys: std::ops::Range<u64>| {
            for adds in 1.. {
                let last = done.get();
                for key in keys.clone() {
                    session.tell_to(Counter::at(key), &Add { amount: 1 }).await?;
                    let count: Count = session.ask_of(Counter::at(key), &Read {}, PATIENCE).await?;
                    ensure!(count.adds == adds, "counter {key} has {count:?} after {adds} adds");
                }
                if last {
                    break;
                }
            }
            Ok(())
        };
        let restarting = async {
            for name in cluster.names(Kind::Node) {
                cluster.local.stop(&name, PATIENCE).await?;
                cluster.local.start_and_wait(&name, env.now() + PATIENCE).await?;
            }
            cluster.until("the automatic rebalance", async || Ok(cluster.node("n3").await?.shards == 4)).await?;
            done.set(true);
            Ok(())
        };
        tokio::try_join!(asking(0..16), asking(16..32), asking(32..48), restarting)?;
        cluster.stop().await
    });
}

#[test]
#[ignore = "full tier: migration"]
fn full_migration_a_new_leader_finishes_a_drain() {
    use ringfleet_proto::control::{AdminVerb, CordonMode};
    run(async |env| {
        let mut cluster = TestCluster::start(&env, BINARY, |config| config.lease_ms = Some(10_000)).await?;
        let mut streams = Streams::prepare(&cluster, 64).await?;
        streams.send(50).await?;
        let leader = cluster.leader().await?;
        // A paused source cannot finish before the leader is dead.
        cluster.local.signal("n1", ringfleet::local::Signal::STOP)?;
        cluster
            .client
            .call(AdminVerb::Cordon { node: "n1".into(), device: None, mode: Some(CordonMode::Drain) }, PATIENCE)
            .await?;
        let operator = ringfleet::app::Cluster {
            client: cluster.client.clone(),
            env: env.clone(),
            deadline: env.now() + PATIENCE,
        };
        cluster
            .until("migrations", async || Ok(!ringfleet::cmd::get::directory(&operator).await?.migrations.is_empty()))
            .await?;
        cluster.local.kill(&leader).await?;
        cluster.local.signal("n1", ringfleet::local::Signal::CONT)?;
        let drained = async || {
            streams.send(5).await?;
            Ok(cluster.node("n1").await?.shards == 0)
        };
        cluster.until("the drain", drained).await?;
        streams.check(&cluster).await?;
        cluster.stop().await
    });
}

/// A `dev` cluster in a home folder, stopped on drop.
struct Dev<'a>(&'a Path);

impl Dev<'_> {
    /// The exit code and all output, with runs of white space as one blank.
    fn run(&self, line: &str) -> (Option<i32>, String) {
        let mut command = Command::new(BINARY);
        command.args(line.split(' ')).args(["--deadline", "60s"]).current_dir(self.0).env_clear().env("HOME", self.0);
        let output = command.output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.code(), text.split_whitespace().collect::<Vec<_>>().join(" "))
    }
}

impl Drop for Dev<'_> {
    fn drop(&mut self) {
        self.run("dev down");
    }
}

#[test]
fn every_command_keeps_the_state_or_says_why_it_cannot() {
    let home = tempfile::tempdir().unwrap();
    let manifest = "{apiVersion: ringfleet.io/v1alpha1, kind: ActorSet, metadata: {name: c}, \
        spec: {type: counter, shards: 4, keys: {dense: {count: 4}}, placement: {rebalance: manual}}}";
    std::fs::write(home.path().join("c.yaml"), manifest).unwrap();
    let dev = Dev(home.path());
    for (line, code, text) in [
        ("dev up --coordinators 1 --nodes 1 --devices cpu", 0, "n1 node ready"),
        ("apply -f c.yaml", 0, "c created"),
        ("get manifest c", 0, "rebalance: manual"),
        (r#"tell c 3 Add {"amount":4711}"#, 0, ""),
        ("drain node n1", 3, "no target for 4 shards of set `c`: no other device is running (add a node)"),
        ("dev restart-node n1", 3, "--force"),
        ("dev add-node --devices cpu", 0, "n2 node ready"),
        ("cordon n2", 0, "n2 cordoned"),
        ("move shard c/3 --to n2", 3, "run `ringfleet uncordon n2`"),
        ("uncordon node n2", 0, "n2 uncordoned"),
        ("move shard c/x --to n2", 2, "such as counter/3"),
        ("move shard c/3 --to n2/1", 3, "has no device 1"),
        ("move shard c/3 --to n2/0/1", 0, "c/3 moved from n1/0/1 to n2/0/1"),
        ("describe migration 1", 0, "cause: move phase: completed actors: 1"),
        ("describe migration 9", 3, "there is no migration 9"),
        ("rebalance --dry-run", 0, "c/2 n1/0/0 n2/0/0 1 shard would move"),
        ("rebalance", 0, "1 shard moved"),
        ("rebalance c", 0, "nothing to move"),
        ("drain device n2/0", 0, "n2/0 drained"),
        ("get nodes", 0, "n2 alive, device 0 cordoned"),
        ("get migrations", 0, "drain completed"),
        ("uncordon n2", 0, "n2 uncordoned"),
        ("scale c --workers 1 --discard-state", 0, "c changed"),
        ("describe set c", 0, "workers: 1 (1 used)"),
        ("dev restart-node n1", 0, "n1 restarted"),
        ("dev remove-node n2", 0, "n2 removed"),
        ("dev remove-node n1", 3, "the last node"),
        ("ask c 3 Read", 0, "4711"),
    ] {
        let (found, output) = dev.run(line);
        assert!(found == Some(code) && output.contains(text), "`{line}` ended with {found:?}: {output}");
    }
}

#[test]
#[ignore = "full tier: migration"]
fn full_migration_the_benchmark_checks_its_counts() {
    let output = Command::new(BINARY)
        .args("bench migrate --actors 100 --moves 2 --drain-mib 1 -o json".split(' '))
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let outcome: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(
        outcome["drain"]["bytes"].as_u64() > Some(900_000) && outcome["moves"]["pause_ms"].as_f64() > Some(0.0),
        "{outcome}"
    );
}

#[test]
fn the_planner_and_the_gpu_agree_on_the_size_of_a_shard() {
    use ringfleet_abi::KeySpace;
    use ringfleet_coordinator_core::placement::gpu_shard_bytes;
    use ringfleet_kernels::device_type::{DeviceType, RECORD_UNIT_BYTES};
    for (state_bytes, draws) in (0..=256).flat_map(|words| [(16 * words, false), (16 * words, true)]) {
        let record = DeviceType {
            name: String::new(),
            state_bytes,
            layout_hash: 0,
            kinds: Vec::new(),
            max_sends: 1,
            draws,
            text: String::new(),
        }
        .record(false);
        let units = |keys| gpu_shard_bytes(keys, 4, state_bytes, draws, 1000) / u64::from(RECORD_UNIT_BYTES);
        assert_eq!(units(KeySpace::Hashed), record.units_of_table(2048));
        assert_eq!(units(KeySpace::Dense { count: 400 }), u64::from(record.units) * 101);
    }
}
