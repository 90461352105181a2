//! The data plane under load: links of several connections, batched asks, and leases (C2, C3, C4).

use std::time::Duration;

use anyhow::{Context as _, Error, Result, ensure};
use ringfleet::local::{Kind, LocalConfig};
use ringfleet::proxy::UdpProxy;
use ringfleet_actor::Message;
use ringfleet_actors::echo::{Ping, Pong};
use ringfleet_client::{Client, ClientConfig, Session, Striping, Tell};
use ringfleet_env::Env;
use ringfleet_link::{Identity, LinkConfig};
use ringfleet_proto::control::Keys;
use ringfleet_tests::actors::{RELAY, SINK};
use ringfleet_tests::cluster::{PATIENCE, TestCluster};

use crate::support::{BINARY, Streams, run};

const STRIPES: &str = "ringfleet_link_stripes";
const STRIPED_FRAMES: &str = "ringfleet_link_striped_frames_total";
const ECHOES: u64 = 500;

/// Two nodes whose links may have three connections. The pump of the first drives a device process, as it does a GPU.
fn two_nodes(config: &mut LocalConfig) {
    (config.coordinators, config.nodes) = (1, 2);
    config.devices = vec!["process:cpu:2".to_owned(), "cpu:1".to_owned()];
    config.node_args = vec!["--link-connections".to_owned(), "3".to_owned()];
}

/// A session whose links may have so many connections, whatever the cores of this machine.
async fn session(cluster: &TestCluster, link: LinkConfig, connections: u8) -> Result<Session> {
    let coordinators = cluster.local.processes().iter().filter(|process| process.kind == Kind::Coordinator);
    let coordinators = coordinators.map(|process| process.advertise.to_string()).collect();
    let identity = Identity::load(&*cluster.env.disk(), &cluster.local.folder().join("operator"))?;
    let config = ClientConfig { link: Some(link), ..ClientConfig::new(coordinators, identity) };
    Ok(Client::with_striping(&cluster.env, config, Striping::new(connections))?.session(PATIENCE).await?)
}

/// Streams from a client through the first node to the second.
async fn streams(cluster: &TestCluster, link: LinkConfig, connections: u8) -> Result<Streams> {
    cluster.apply_set(RELAY, "test.stage", Keys::Hashed, 8, &["n1"]).await?;
    cluster.apply_set(SINK, "test.stage", Keys::Hashed, 8, &["n2"]).await?;
    Ok(Streams { session: session(cluster, link, connections).await?, count: 32, sent: 0 })
}

/// Sends until each node has received so many frames over stripes.
async fn send_until_striped(cluster: &TestCluster, streams: &mut Streams, frames: i128) -> Result<()> {
    let striped = async || {
        streams.send(500).await?;
        Ok(cluster.pages().await?.iter().all(|page| page.sum(STRIPED_FRAMES) >= frames))
    };
    cluster.until("frames over the stripes of both links", striped).await
}

/// Asks each echo actor `each` times in one batch. C3 and C4: its count rises by one with every ask.
async fn ask_echoes(session: &Session, each: u64, before: u64) -> Result<()> {
    let set = session.set("echo").await?;
    let pings: Vec<Ping> = (0..each * ECHOES).map(|value| Ping { value }).collect();
    let ask = |ping| Tell { set, key: 0, kind: Ping::KIND, payload: bytemuck::bytes_of::<Ping>(ping) };
    let asks: Vec<_> = pings.iter().map(|ping| Tell { key: ping.value % ECHOES, ..ask(ping) }).collect();
    let replies = session.ask_many(&asks, PATIENCE).await;
    ensure!(replies.len() == asks.len(), "{} replies", replies.len());
    for (reply, value) in replies.iter().zip(0..) {
        let pong = reply.map_err(Clone::clone)?.message::<Pong>();
        ensure!(pong == Some(Pong { value, pings: before + value / ECHOES + 1 }), "ask {value}: {pong:?}");
    }
    Ok(())
}

async fn stop_without_loss(cluster: TestCluster) -> Result<()> {
    let sum = cluster.conserved().await?;
    ensure!(sum.dead_lettered == 0 && sum.lost == 0, "{:?}", cluster.unhandled().await?);
    cluster.stop().await
}

#[test]
fn tells_and_batched_asks_keep_their_order_over_links_of_several_connections() {
    run(async |env| {
        let cluster = TestCluster::start(&env, BINARY, two_nodes).await?;
        let mut streams = streams(&cluster, LinkConfig::LOOPBACK, 4).await?;
        ensure!(cluster.metric(STRIPES).await? == 0, "a quiet link has one connection");
        send_until_striped(&cluster, &mut streams, 40).await?;
        // Both ends of the link between the nodes, and the first node's end of the client's.
        cluster.until("two stripes per link", async || Ok(cluster.metric(STRIPES).await? == 6)).await?;
        streams.check(&cluster).await?;
        cluster.apply("echo", Keys::Dense { count: ECHOES }, 16).await?;
        ask_echoes(&streams.session, 200, 0).await?;
        ensure!(streams.session.counters().reconnects == 0, "{:?}", streams.session.counters());
        stop_without_loss(cluster).await
    });
}

#[test]
fn a_connection_of_a_link_that_goes_silent_costs_no_message() {
    run(async |env| {
        let mut proxies = Vec::new();
        let change = |config: &mut LocalConfig| {
            two_nodes(config);
            config.proxied = true;
        };
        let cluster = TestCluster::start_with(&env, BINARY, change, |local| {
            for node in local.processes().iter().filter(|process| process.kind == Kind::Node) {
                proxies.push(UdpProxy::start(&env, node.advertise, node.listen)?);
            }
            Ok(())
        })
        .await?;
        // The proxy loses fewer small datagrams.
        let (idle_timeout, keep_alive) = (Duration::from_secs(1), Duration::from_millis(200));
        let link = LinkConfig { idle_timeout, keep_alive, ..LinkConfig::DEFAULTS };
        // The second node may dial through the first one's proxy too. Its stripes come first, so that later sources are the client's.
        let mut streams = streams(&cluster, link.clone(), 1).await?;
        let widened = async || {
            streams.send(500).await?;
            Ok(cluster.metric(STRIPES).await? == 4)
        };
        cluster.until("two stripes between the nodes", widened).await?;
        streams.check(&cluster).await?;
        streams.session = session(&cluster, link, 4).await?;
        streams.at(RELAY, 0).await?;
        let first = proxies[0].sources();
        send_until_striped(&cluster, &mut streams, 1).await?;
        // A stripe that fails before it has joined leaves its link up.
        cluster.until("the client's stripes", async || Ok(cluster.metric(STRIPES).await? >= 6)).await?;
        let stripes: Vec<_> = proxies[0].sources().into_iter().filter(|source| !first.contains(source)).collect();
        let reconnects = streams.session.counters().reconnects;
        ensure!(proxies[0].cut(*stripes.first().context("the client has no stripe")?, PATIENCE));
        let reconnected = async || {
            streams.send(500).await?;
            Ok(streams.session.counters().reconnects > reconnects)
        };
        cluster.until("the link to break", reconnected).await?;
        streams.check(&cluster).await?;
        stop_without_loss(cluster).await
    });
}

/// The least that was left of any lease, until `end`.
async fn watch_leases(env: &Env, cluster: &TestCluster, end: ringfleet_env::Instant) -> Result<f64> {
    let mut least = f64::MAX;
    while env.now() < end {
        for page in cluster.pages().await? {
            let left = page.named("ringfleet_node_lease_remaining_seconds").next().context("no lease metric")?;
            least = least.min(left.value);
        }
        env.sleep(Duration::from_millis(50)).await;
    }
    Ok(least)
}

#[test]
#[ignore = "full tier: load"]
fn full_load_leases_are_renewed_in_time_while_every_link_is_saturated() {
    const LEASE: Duration = Duration::from_secs(3);
    run(async |env| {
        let change = |config: &mut LocalConfig| {
            two_nodes(config);
            config.lease_ms = Some(LEASE.as_millis() as u32);
        };
        let cluster = TestCluster::start(&env, BINARY, change).await?;
        let mut streams = streams(&cluster, LinkConfig::LOOPBACK, 4).await?;
        cluster.apply("echo", Keys::Dense { count: ECHOES }, 16).await?;
        let (asker, end) = (session(&cluster, LinkConfig::LOOPBACK, 4).await?, env.now() + 6 * LEASE);
        let (mut full_windows, mut asked) = (0, 0);
        let tell = async {
            while env.now() < end {
                streams.send(100).await?;
                full_windows += u64::from(streams.session.counters().outstanding() > 60_000);
                tokio::task::yield_now().await;
            }
            Ok::<_, Error>(())
        };
        let ask = async {
            while env.now() < end {
                ask_echoes(&asker, 100, asked).await?;
                asked += 100;
            }
            Ok::<_, Error>(())
        };
        let (least, (), ()) = tokio::try_join!(watch_leases(&env, &cluster, end), tell, ask)?;
        println!(
            "{} tells and {} asks; at least {least:.2} s of a lease were left",
            streams.sent * streams.count,
            asked * ECHOES
        );
        ensure!(full_windows > 10 && cluster.metric(STRIPED_FRAMES).await? > 0, "the links were not saturated");
        ensure!(least > LEASE.as_secs_f64() / 3.0, "C2: a renewal was missed, and {least} s were left");
        ensure!(cluster.metric("ringfleet_node_fenced_total").await? == 0, "C2: a node was fenced");
        streams.check(&cluster).await?;
        stop_without_loss(cluster).await
    });
}
