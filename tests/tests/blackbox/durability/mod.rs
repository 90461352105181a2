//! Durable sets with real processes (C5).

mod backlog;
mod bulk;
mod commands;
mod counts;
mod deployments;
mod encryption;
mod event_time;
mod full_shards;
mod kills;
mod long_runs;
mod methods;
mod minio;
mod producers;
mod provenance;
mod refused_input;
mod room;
mod s3_settings;
mod shutdown;
mod skip;
mod soak;
mod store_faults;
mod topics;
mod traps;
mod upkeep;
pub mod watermarks;

use std::net::Ipv4Addr;
use std::process::{Command, Output};

use anyhow::{Result, ensure};
use ringfleet::local::{Host, Kind, LocalConfig};
use ringfleet_actors::counter::{Add, Count, Counter, Read};
use ringfleet_proto::control::{ActorSet, Durability, Manifest};
use ringfleet_tests::cluster::{PATIENCE, TestCluster};

use crate::support::BINARY;

/// Short, because every kill waits for it. A node that misses it on a busy machine causes one more recovery.
const LEASE_MS: u32 = 1500;
/// Checkpoints are taken only when the test asks for them.
const HOUR_MS: u32 = 3_600_000;

fn small(config: &mut LocalConfig) {
    (config.coordinators, config.nodes, config.workers, config.lease_ms) = (1, 2, 1, Some(LEASE_MS));
}

/// A process on the loopback interface that is started through `wrap`.
fn host(wrap: &[&str]) -> Host {
    let ip = Ipv4Addr::LOCALHOST.into();
    Host { ip, proxy_ip: ip, wrap: wrap.iter().map(|&word| word.to_owned()).collect() }
}

/// Runs a command as the operator.
fn ctl(cluster: &TestCluster, arguments: &str) -> Result<Output> {
    let config = cluster.write_contexts(cluster.local.folder())?;
    let mut command = Command::new(BINARY);
    command.args(["--config", &config, "--context", "operator", "--deadline", "60s"]).args(arguments.split(' '));
    Ok(command.output()?)
}

/// Runs a command that must end with `code`. Returns stdout and stderr.
fn printed(cluster: &TestCluster, arguments: &str, code: i32) -> Result<String> {
    let output = ctl(cluster, arguments)?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(output.status.code() == Some(code), "{arguments}: {}: {text}", output.status);
    Ok(text)
}

fn apply(cluster: &TestCluster, set: &Manifest) -> Result<String> {
    let file = cluster.local.folder().join("set.json");
    std::fs::write(&file, serde_json::to_vec(set)?)?;
    printed(cluster, &format!("apply -f {}", file.display()), 0)
}

/// A `snapshot` set of counters.
fn counters() -> Manifest {
    let mut set = ActorSet::new("counter", "counter").with_policy(Default::default());
    (set.spec.shards, set.spec.durability, set.spec.recovery.interval_ms) = (4, Durability::Snapshot, Some(HOUR_MS));
    set
}

/// Adds 1 to each of 20 counters, and returns their sum.
async fn add_to_counters(cluster: &TestCluster) -> Result<i64> {
    let (session, mut sum) = (cluster.session().await?, 0);
    for key in 0..20 {
        session.tell_to(Counter::at(key), &Add { amount: 1 }).await?;
        sum += session.ask_of::<_, _, Count>(Counter::at(key), &Read {}, PATIENCE).await?.total;
    }
    Ok(sum)
}

async fn start_nodes(cluster: &mut TestCluster) -> Result<()> {
    cluster.local.start_all()?;
    Ok(cluster.local.wait_ready(cluster.env.now() + PATIENCE).await?)
}

/// SIGTERM to all nodes at once.
async fn stop_nodes(cluster: &mut TestCluster) -> Result<()> {
    for name in cluster.names(Kind::Node) {
        cluster.local.signal(&name, ringfleet::local::Signal::TERM)?;
    }
    for name in cluster.names(Kind::Node) {
        cluster.local.stop(&name, PATIENCE).await?;
    }
    Ok(())
}
