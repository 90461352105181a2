//! Durable sets with real processes (C5).

mod commands;
mod kills;
mod minio;
mod s3_settings;
mod store_faults;

use std::net::Ipv4Addr;
use std::process::{Command, Output};

use anyhow::{Result, ensure};
use ringfleet::local::{Host, Kind, LocalConfig};
use ringfleet_tests::cluster::{PATIENCE, TestCluster};

use crate::support::BINARY;

/// Short, because every kill waits for it. A node that misses it on a busy machine causes one more recovery.
const LEASE_MS: u32 = 1500;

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
