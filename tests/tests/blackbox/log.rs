//! What is logged concerns nobody but its readers.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use ringfleet::local::{Host, Kind};
use ringfleet_tests::cluster::TestCluster;

use super::support::{BINARY, Streams, run};

/// A process once panicked in the first task that logged: the log could not be written, and saying so could not, either.
#[test]
fn processes_whose_log_is_on_a_full_disk_work() {
    run(async |env| -> Result<()> {
        let cluster = TestCluster::start(&env, BINARY, |config| {
            (config.coordinators, config.nodes) = (1, 2);
            let here = IpAddr::V4(Ipv4Addr::LOCALHOST);
            let wrap = ["sh", "-c", "exec \"$@\" >/dev/full 2>&1", "sh"].map(str::to_owned).to_vec();
            config.hosts = vec![Host { ip: here, proxy_ip: here, wrap }; 3];
        })
        .await?;
        let mut streams = Streams::prepare(&cluster, 16).await?;
        streams.send(20).await?;
        streams.check(&cluster).await?;
        let sum = cluster.conserved().await?;
        ensure!(sum.dead_lettered == 0 && sum.lost == 0, "{sum:?}");
        cluster.stop().await
    });
}

/// Leaders once logged every message that a dead coordinator did not answer: 680 MB a day.
#[test]
fn a_coordinator_that_is_down_costs_the_others_a_few_lines() {
    const DOWN: Duration = Duration::from_secs(5);
    const LINES_MAX: usize = 10;
    run(async |env| -> Result<()> {
        let mut cluster =
            TestCluster::start(&env, BINARY, |config| (config.coordinators, config.nodes) = (3, 1)).await?;
        let leader = cluster.leader().await?;
        let dead = cluster.names(Kind::Coordinator).into_iter().find(|name| *name != leader).context("a follower")?;
        let process = cluster.local.processes().iter().find(|process| process.name == leader).context("the leader")?;
        let log = process.log.clone();
        let lines = || std::fs::read_to_string(&log).map(|text| text.lines().map(str::to_owned).collect::<Vec<_>>());
        let before = lines()?.len();
        cluster.local.kill(&dead).await.map_err(anyhow::Error::msg)?;
        let is_named =
            async || Ok(lines()?[before..].iter().any(|line| line.contains("coordinator") && line.contains(&dead)));
        cluster.until("a line about the dead coordinator", is_named).await?;
        // What is measured is what is said in this time.
        env.sleep(DOWN).await;
        let said = lines()?.split_off(before);
        ensure!(said.len() <= LINES_MAX, "{} lines in {DOWN:?}, the first: {:#?}", said.len(), &said[..LINES_MAX]);
        cluster.stop().await
    });
}
