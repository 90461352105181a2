//! Links of several connections, endpoints of several sockets, and large datagrams.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use ringfleet_env::{Env, TaskHandle};
use ringfleet_link::{
    Alpn, BindError, ClusterCa, Connection, Endpoint, Expect, LinkConfig, MTU_BYTES_JUMBO, Role, RoleSet,
    StripeCounters, StripedLanes, StripedReceiver, StripedSender, Striper, Striping, code,
};
use tokio::sync::mpsc;

use crate::common::{LONG, ca, day, run};

const HELLO: &[u8] = b"hello";

/// A connection that has joined a link, and its first frame.
type Joined = (Connection, Vec<u8>);

/// A listener that treats connections as a node does.
struct Server {
    env: Env,
    ca: ClusterCa,
    addr: SocketAddr,
    links: mpsc::UnboundedReceiver<(Connection, StripedLanes)>,
    joined: Arc<Mutex<Vec<Joined>>>,
    counters: Arc<StripeCounters>,
    _task: TaskHandle,
}

fn bind(env: &Env, ca: &ClusterCa, name: &str, config: LinkConfig, sockets: [usize; 2]) -> Endpoint {
    let identity = ca.issue(Role::Node, name, day(env)).unwrap();
    Endpoint::bind_many(env, "127.0.0.1:0".parse().unwrap(), identity, config, sockets[0], sockets[1]).unwrap()
}

impl Server {
    fn start(env: &Env, connections: u8, config: LinkConfig) -> Self {
        let (ca, counters, joined) = (ca(env), Arc::<StripeCounters>::default(), Arc::<Mutex<Vec<_>>>::default());
        let endpoint = bind(env, &ca, "server", config, [connections.into(); 2]);
        let (addr, mut listener) =
            (endpoint.local_addr().unwrap(), endpoint.listen(&[(Alpn::Data, RoleSet::ALL)]).unwrap());
        let striper = Striper::new(endpoint, Striping::new(connections), counters.clone());
        let ((accepted, links), log) = (mpsc::unbounded_channel(), joined.clone());
        let serve = async move {
            while let Some(connection) = listener.accept().await {
                let mut lanes = connection.accept_lanes(LONG).await.unwrap();
                let first = lanes.answers_in.recv().await.unwrap().unwrap();
                if !Striper::is_join(&first) {
                    let lanes = striper.accepted(&connection, lanes);
                    accepted.send((connection, lanes)).unwrap();
                } else if let Err(why) = striper.join(&connection, lanes, &first).await {
                    connection.close(code::REFUSED, &why);
                } else {
                    log.lock().unwrap().push((connection, first.to_vec()));
                }
            }
        };
        Self { env: env.clone(), ca, addr, links, joined, counters, _task: env.spawn("server", serve).abort_on_drop() }
    }

    /// The dialler's connection, and both ends of the link.
    async fn link(&mut self, connections: u8, config: LinkConfig) -> (Connection, StripedLanes, StripedLanes) {
        let endpoint = bind(&self.env, &self.ca, "dialler", config, [1, connections.into()]);
        let connection = endpoint.connect(self.addr, Alpn::Data, Expect::role(Role::Node), LONG).await.unwrap();
        let mut lanes = connection.open_lanes(LONG).await.unwrap();
        lanes.answers_out.send(HELLO).await.unwrap();
        let near = Striper::new(endpoint, Striping::new(connections), Arc::default()).dialled(&connection, lanes);
        (connection, near, self.links.recv().await.unwrap().1)
    }

    /// A link that has been busy enough to get this many stripes.
    async fn wide_link(&mut self, connections: u8, stripes: u64) -> (Connection, StripedLanes, StripedLanes) {
        let (connection, mut near, mut far) = self.link(connections, LinkConfig::LOOPBACK).await;
        // From the listener: the dialler has to notice either direction.
        carry(&mut far.answers_out, &mut near.answers_in, 100).await;
        self.until(|| self.counters.open() == stripes).await;
        (connection, near, far)
    }

    async fn until(&self, holds: impl Fn() -> bool) {
        while !holds() {
            self.env.sleep(Duration::from_millis(2)).await;
        }
    }

    /// Why a connection of this name with this first frame is refused.
    async fn refusal(&self, name: &str, first: &[u8]) -> String {
        let endpoint = bind(&self.env, &self.ca, name, LinkConfig::LOOPBACK, [1, 1]);
        let connection = endpoint.connect(self.addr, Alpn::Data, Expect::role(Role::Node), LONG).await.unwrap();
        let mut lanes = connection.open_lanes(LONG).await.unwrap();
        lanes.answers_out.send(first).await.unwrap();
        assert!(!matches!(lanes.answers_in.recv().await, Ok(Some(_))), "C11: it has joined");
        connection.closed().await.to_string()
    }
}

/// Frames of very different sizes, so that later ones arrive first.
fn frame(number: u32) -> Vec<u8> {
    number.to_le_bytes().repeat([30_000, 2, 2_100, 5_000, 10, 3, 2_048][number as usize % 7])
}

async fn carry(from: &mut StripedSender, to: &mut StripedReceiver, frames: u32) {
    let send = async {
        for number in 0..frames {
            from.queue(&frame(number)).unwrap();
            if number % 50 == 0 {
                from.flush().await.unwrap();
            }
        }
        from.flush().await.unwrap();
    };
    let receive = async {
        for number in 0..frames {
            assert!(to.recv().await.unwrap().unwrap() == frame(number), "C3: frame {number}");
        }
    };
    tokio::join!(send, receive);
}

#[test]
fn a_busy_link_gets_the_connections_that_both_ends_allow_and_keeps_the_order_of_each_lane() {
    run(async |env| {
        let mut server = Server::start(&env, 4, LinkConfig::LOOPBACK);
        let (_connection, mut near, mut far) = server.wide_link(8, 3).await;
        tokio::join!(
            carry(&mut near.data_out, &mut far.data_in, 300),
            carry(&mut near.answers_out, &mut far.answers_in, 300),
            carry(&mut far.data_out, &mut near.data_in, 300),
            carry(&mut far.answers_out, &mut near.answers_in, 300),
        );
        assert!(server.counters.frames() >= 24, "{} frames took a stripe", server.counters.frames());
        let ports = |joined: &[Joined]| joined.iter().map(|(one, _)| one.remote_addr().port()).collect();
        let ports: std::collections::BTreeSet<u16> = ports(&server.joined.lock().unwrap());
        assert_eq!((server.counters.open(), ports.len()), (3, 3), "each has a socket of its own");
        drop(near);
        server.until(|| server.counters.open() == 0).await;
    });
}

#[test]
fn a_lane_that_is_not_read_stops_its_sender_and_not_the_other_lane() {
    run(async |env| {
        let mut server = Server::start(&env, 2, LinkConfig::LOOPBACK);
        let (_connection, mut near, mut far) = server.wide_link(2, 1).await;
        let mut sent = 0;
        loop {
            near.data_out.queue(&frame(sent)).unwrap();
            sent += 1;
            assert!(sent < 1000, "C9: 20 MB wait for a receiver that does not read");
            if env.timeout(Duration::from_millis(100), near.data_out.flush()).await.is_err() {
                break;
            }
        }
        carry(&mut near.answers_out, &mut far.answers_in, 100).await;
        let receive = async {
            for number in 0..sent {
                assert!(far.data_in.recv().await.unwrap().unwrap() == frame(number), "C3: frame {number}");
            }
        };
        tokio::join!(near.data_out.flush(), receive).0.unwrap();
    });
}

#[test]
fn a_stripe_that_breaks_ends_its_link_at_both_ends_without_a_gap() {
    run(async |env| {
        let mut server = Server::start(&env, 3, LinkConfig::LOOPBACK);
        let (connection, mut near, mut far) = server.wide_link(3, 2).await;
        let send = async {
            for number in 0.. {
                near.data_out.queue(&frame(number)).unwrap();
                if near.data_out.flush().await.is_err() {
                    break;
                }
            }
        };
        let receive = async {
            let mut number = 0;
            while let Ok(Some(received)) = far.data_in.recv().await {
                assert!(received == frame(number), "C3: frame {number}");
                number += 1;
                if number == 50 {
                    server.joined.lock().unwrap()[1].0.close(code::USER_MIN, "cut");
                }
            }
            assert!(number >= 50);
        };
        tokio::join!(send, receive);
        connection.closed().await;
        assert!(near.answers_in.recv().await.is_err() && far.answers_in.recv().await.is_err());
        server.until(|| server.counters.open() == 0).await;
    });
}

#[test]
fn only_the_peer_of_a_link_joins_it_and_only_with_a_free_number() {
    run(async |env| {
        let mut server = Server::start(&env, 3, LinkConfig::LOOPBACK);
        let (_connection, mut near, mut far) = server.wide_link(2, 1).await;
        let first = server.joined.lock().unwrap()[0].1.clone();
        let with = |at: usize, byte: u8| [&first[..at], &[byte][..], &first[at + 1..]].concat();
        let number_at = first.len() - 17;
        for (name, frame, why) in [
            ("other", with(number_at, 2), "has no link with this ticket"),
            ("dialler", with(number_at + 1, !first[number_at + 1]), "has no link with this ticket"),
            ("dialler", first.clone(), "already has connection 1"),
            ("dialler", with(number_at, 0), "has no number 0"),
            ("dialler", with(number_at, 3), "has no number 3"),
            ("dialler", first[..number_at].to_vec(), "malformed"),
            ("dialler", [&first[..], &[0][..]].concat(), "malformed"),
        ] {
            let refusal = server.refusal(name, &frame).await;
            assert!(refusal.contains(why), "{why}: {refusal}");
        }
        carry(&mut near.data_out, &mut far.data_in, 50).await;
        near.data_out.queue(&[2]).unwrap();
        near.data_out.flush().await.unwrap();
        assert!(far.data_in.recv().await.unwrap_err().to_string().contains("the link has no connection 2"));
    });
}

#[test]
fn a_link_keeps_one_connection_if_either_end_wants_no_more() {
    run(async |env| {
        for (listener, dialler) in [(1, 4), (4, 1)] {
            let mut server = Server::start(&env, listener, LinkConfig::LOOPBACK);
            let (_connection, mut near, mut far) = server.link(dialler, LinkConfig::LOOPBACK).await;
            carry(&mut near.data_out, &mut far.data_in, 200).await;
            assert_eq!((server.counters.open(), server.counters.frames()), (0, 0));
        }
    });
}

#[test]
fn a_port_that_sockets_share_serves_every_peer_and_is_taken_for_other_endpoints() {
    run(async |env| {
        let mut server = Server::start(&env, 8, LinkConfig::LOOPBACK);
        let port = format!(":{:04X} ", server.addr.port());
        // A read of the table can skip or repeat a line while other tests open sockets.
        let tables: String = (0..5).map(|_| std::fs::read_to_string("/proc/net/udp").unwrap()).collect();
        let lines = tables.lines().filter(|line| line.contains(&port));
        let inodes: std::collections::BTreeSet<_> = lines.map(|line| line.split_whitespace().nth(9)).collect();
        assert_eq!(inodes.len(), 8);
        for _ in 0..12 {
            let (_connection, mut near, mut far) = server.link(1, LinkConfig::LOOPBACK).await;
            carry(&mut near.data_out, &mut far.data_in, 2).await;
        }
        let identity = server.ca.issue(Role::Node, "second", day(&env)).unwrap();
        let second = Endpoint::bind_many(&env, server.addr, identity, LinkConfig::LOOPBACK, 8, 8);
        assert!(matches!(second, Err(BindError::PortTaken { .. })), "{second:?}");
    });
}

#[test]
fn datagrams_grow_to_what_both_ends_allow_and_still_leave_in_batches() {
    run(async |env| {
        let jumbo = LinkConfig::for_data([10, 0, 0, 1].into());
        for (theirs, sizes) in
            [(jumbo.clone(), MTU_BYTES_JUMBO - 50..=MTU_BYTES_JUMBO), (LinkConfig::DEFAULTS, 1400..=1472)]
        {
            let mut server = Server::start(&env, 1, theirs);
            let (connection, mut near, mut far) = server.link(1, jumbo.clone()).await;
            server.until(|| sizes.contains(&connection.stats().mtu_bytes)).await;
            let before = connection.stats();
            carry(&mut near.data_out, &mut far.data_in, 100).await;
            let after = connection.stats();
            assert!(sizes.contains(&after.mtu_bytes), "{after:?}");
            let (packets, calls) = (after.sent_packets - before.sent_packets, after.send_calls - before.send_calls);
            assert!(packets > 2 * calls && after.lost_packets < packets / 4, "{before:?} {after:?}");
        }
    });
}
