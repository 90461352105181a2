//! A node that was declared lost goes on as another incarnation, and nothing that it held or counted goes missing.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use ringfleet::local::Signal;
use ringfleet_proto::control::NodeState;
use ringfleet_tests::cluster::{PATIENCE, TestCluster, short_lease};

use super::support::{BINARY, Streams, run};

/// Pauses n3 beyond its lease, while its record points the leader at a process that is running: this one.
async fn a_starved_node_stays(cluster: &mut TestCluster) -> Result<()> {
    let path = cluster.local.folder().join("n3/process");
    let record = std::fs::read_to_string(&path)?;
    let boot = record.lines().next().context("the number of the join")?;
    std::fs::write(&path, format!("{boot}\n{}", std::fs::read_to_string("/proc/self/stat")?))?;
    let incarnation = cluster.node("n3").await?.incarnation;
    cluster.local.signal("n3", Signal::STOP)?;
    cluster.until("the lease of n3 to end", async || Ok(cluster.node("n3").await?.lease_left_ms == 0)).await?;
    // Several ticks of the leader.
    cluster.env.sleep(Duration::from_millis(500)).await;
    cluster.local.signal("n3", Signal::CONT)?;
    cluster.until("n3 to have a lease", async || Ok(cluster.node("n3").await?.lease_left_ms > 0)).await?;
    ensure!(cluster.node("n3").await?.incarnation == incarnation, "a running node of a local cluster was lost");
    Ok(std::fs::write(&path, record)?)
}

#[test]
fn a_node_that_is_paused_beyond_its_lease_joins_anew_and_its_messages_are_accounted_for() {
    run(async |env| -> Result<()> {
        let mut cluster = TestCluster::start(&env, BINARY, short_lease).await?;
        let mut streams = Streams::prepare(&cluster, 64).await?;
        streams.send(50).await?;
        streams.session.flush().await?;
        let before = cluster.conserved().await?;
        a_starved_node_stays(&mut cluster).await?;
        // Under load, so that it holds something when it stops: from clients, from nodes, and for nodes.
        streams.send(200).await?;
        cluster.local.signal("n2", Signal::STOP).map_err(anyhow::Error::msg)?;
        let is_lost = async || {
            // Streams to the paused node fill the client's window, so this may wait until they are reported lost.
            let _ = env.timeout(Duration::from_millis(100), streams.send(1)).await;
            Ok(cluster.node("n2").await?.state == NodeState::Lost)
        };
        cluster.until("the paused node to be declared lost", is_lost).await?;
        cluster.local.signal("n2", Signal::CONT).map_err(anyhow::Error::msg)?;
        cluster
            .until("the paused node to join anew", async || {
                Ok(cluster.metric("ringfleet_node_fenced_total").await? == 1)
            })
            .await?;
        let _ = env.timeout(PATIENCE, streams.session.flush()).await?;
        let sum = cluster.conserved().await?;
        println!("before {before:?}, after {sum:?}");
        ensure!(sum.sent > before.sent && sum.handled > before.handled, "counters went back: {before:?} {sum:?}");
        let fenced = cluster.lost("sender_fenced").await?;
        println!("{fenced} messages were lost with the fenced incarnation");
        cluster.stop().await
    });
}
