//! Membership against coordinators that behave badly on purpose.

use std::{
    io,
    net::{SocketAddr, TcpListener},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use crate::common::{Answer, Cluster, Coordinator, LONG, run, run_in_virtual_time};
use ringfleet_abi::{DeviceIndex, SessionId};
use ringfleet_actor::TypeRegistry;
use ringfleet_env::{BoxFuture, Env, EnvParts, Net, UdpBinding};
use ringfleet_link::Role;
use ringfleet_node::{
    Started,
    coordinators::Coordinators,
    membership::{DeviceChange, Membership, MembershipEnd, Request},
};
use ringfleet_proto::control::{
    self, ClockReading, CoordinatorView, Failure, Joined, LeaderHint, NodeAnswer, NodeRequest, NodeView, RefusalCode,
    Released, RenewGranted, SessionIdentity, ViewChange,
};
use tokio::sync::oneshot;

const LEASE_MS: u32 = 3_000;
const READING: ClockReading = ClockReading { coordinator: 5, wall_ms: 1_000_000, held_us: 0, base_ms: None };

fn granted() -> Answer {
    Some(Ok(NodeAnswer::Granted(RenewGranted {
        lease_ms: LEASE_MS,
        index: 1,
        clock: READING,
        expiring: Vec::new(),
        credentials: None,
        announces_sets: true,
    })))
}

fn view(index: u64) -> NodeView {
    NodeView {
        index,
        coordinators: Vec::new(),
        members: Vec::new(),
        sets: Vec::new(),
        shards: Vec::new(),
        migrations: Vec::new(),
        groups: Vec::new(),
    }
}

/// A coordinator that leads: grants leases and has one view.
fn leads(request: &NodeRequest, index: u64) -> Answer {
    match request {
        NodeRequest::Renew { .. } => granted(),
        NodeRequest::WatchView { have_index, .. } if *have_index < index => Some(Ok(NodeAnswer::View(view(index)))),
        _ => None,
    }
}

fn follows(leader: Option<&str>) -> Answer {
    let leader = leader.map(|addr| LeaderHint { name: "leader".to_owned(), addr: addr.to_owned() });
    Some(Err(Failure::NotLeader { leader }))
}

fn join(env: &Env, cluster: &Cluster, coordinators: &[&Coordinator]) -> Membership {
    let addrs: Vec<String> = coordinators.iter().map(|coordinator| coordinator.addr.clone()).collect();
    let coordinators = Coordinators::new(env, cluster.endpoint(Role::Node, "n1"), &addrs);
    Membership::start(env, coordinators, Joined { node: 1, incarnation: 7, lease_ms: LEASE_MS, index: 1 })
}

async fn leased(env: &Env, member: &mut Membership) -> ringfleet_node::membership::LeaseGrant {
    let lease = env.timeout(LONG, member.lease.changed()).await.expect("a lease in time");
    lease.expect("the membership lives");
    *member.lease.borrow_and_update()
}

#[test]
fn a_lease_counts_from_when_the_renewal_was_sent_and_not_from_its_answer() {
    run_in_virtual_time(async |env| {
        let cluster = Cluster::new(&env);
        let (release, held) = tokio::sync::watch::channel(false);
        let coordinator = Coordinator::start(&cluster, "c1", move |request| {
            let mut held = held.clone();
            async move {
                if matches!(request, NodeRequest::Renew { .. }) {
                    held.wait_for(|go| *go).await.expect("the test lives");
                }
                leads(&request, 1)
            }
        });
        let mut member = join(&env, &cluster, &[&coordinator]);
        let renewed = |(at, request): &(_, NodeRequest)| matches!(request, NodeRequest::Renew { .. }).then_some(*at);
        let deadline = env.now() + LONG;
        while !coordinator.seen().iter().any(|seen| renewed(seen).is_some()) {
            assert!(env.now() < deadline, "no renewal");
            env.sleep(Duration::from_millis(1)).await;
        }
        release.send_replace(true);
        let lease = leased(&env, &mut member).await;
        let received = coordinator.seen().iter().find_map(renewed).expect("a renewal");
        assert!(
            lease.end <= received + Duration::from_millis(u64::from(LEASE_MS)),
            "C2: the lease ends after the leader's"
        );
    });
}

#[test]
fn a_renewal_tried_again_is_made_anew() {
    run_in_virtual_time(async |env| {
        let cluster = Cluster::new(&env);
        let mute = Coordinator::start(&cluster, "c1", |_| async { None });
        let leader = Coordinator::start(&cluster, "c2", |request| async move { leads(&request, 1) });
        let mut member = join(&env, &cluster, &[&mute, &leader]);
        let lease = leased(&env, &mut member).await;
        let renewed = |coordinator: &Coordinator| {
            let seen = coordinator.seen();
            seen.iter().find_map(|(at, request)| matches!(request, NodeRequest::Renew { .. }).then_some(*at))
        };
        let (first, second) = (renewed(&mute).expect("tried first"), renewed(&leader).expect("tried next"));
        let length = Duration::from_millis(u64::from(LEASE_MS));
        assert!(lease.end > first + length, "the lease counts from the first try");
        assert!(lease.end <= second + length, "C2");
        // The clock too is measured from the try that was answered: a wait of 750 ms is no offset.
        let clock = env.timeout(LONG, member.clock.wait_for(|clock| clock.error_ms > 0)).await.expect("in time");
        let clock = *clock.expect("the membership lives");
        let since = env.now().saturating_since(second).as_millis() as i64;
        let ahead = env.wall_ms().cast_signed() - READING.wall_ms.cast_signed();
        let slack = since + i64::from(clock.error_ms) + 2;
        assert!((clock.offset_ms - ahead).abs() <= slack, "C6: {clock:?}, {ahead} ms by the clock of the test");
    });
}

#[test]
fn the_named_leader_is_asked_though_it_is_not_in_the_list() {
    run_in_virtual_time(async |env| {
        let cluster = Cluster::new(&env);
        let leader = Coordinator::start(&cluster, "c2", |request| async move { leads(&request, 1) });
        let addr = leader.addr.clone();
        let follower = Coordinator::start(&cluster, "c1", move |_| {
            let addr = addr.clone();
            async move { follows(Some(&addr)) }
        });
        let mut member = join(&env, &cluster, &[&follower]);
        leased(&env, &mut member).await;
    });
}

#[test]
fn coordinators_that_a_view_names_are_asked_when_all_others_are_gone() {
    run_in_virtual_time(async |env| {
        let cluster = Cluster::new(&env);
        let fresh = Coordinator::start(&cluster, "c4", |request| async move { leads(&request, 2) });
        let replaced = Arc::new(AtomicBool::new(false));
        let (gone, addr) = (replaced.clone(), fresh.addr.clone());
        let old = Coordinator::start(&cluster, "c1", move |request| {
            let gone = gone.load(Ordering::Acquire);
            let named = NodeView {
                coordinators: vec![CoordinatorView { name: "c4".to_owned(), addr: addr.clone() }],
                ..view(1)
            };
            async move {
                match request {
                    _ if gone => None,
                    NodeRequest::WatchView { have_index: 0, .. } => Some(Ok(NodeAnswer::View(named))),
                    request => leads(&request, 1),
                }
            }
        });
        let mut member = join(&env, &cluster, &[&old]);
        leased(&env, &mut member).await;
        let has =
            |index: u64| move |view: &Option<Arc<NodeView>>| view.as_ref().is_some_and(|view| view.index == index);
        env.timeout(LONG, member.view.wait_for(has(1))).await.expect("in time").expect("a view");
        replaced.store(true, Ordering::Release);
        env.timeout(LONG, member.view.wait_for(has(2))).await.expect("in time").expect("from the new one");
        member.lease.borrow_and_update();
        leased(&env, &mut member).await;
    });
}

#[test]
fn changes_lead_from_view_to_view_and_one_that_does_not_fit_to_the_whole_one() {
    run_in_virtual_time(async |env| {
        let cluster = Cluster::new(&env);
        let coordinator = Coordinator::start(&cluster, "c1", |request| async move {
            let NodeRequest::WatchView { have_index, .. } = request else { return leads(&request, 0) };
            let named = vec![CoordinatorView { name: "c1".to_owned(), addr: String::new() }];
            let second = NodeView { coordinators: named.clone(), ..view(2) };
            let change = |from_index, index, digest| {
                let coordinators = Some(named);
                Some(Ok(NodeAnswer::ViewChanged(ViewChange {
                    from_index,
                    index,
                    digest,
                    coordinators,
                    ..Default::default()
                })))
            };
            match have_index {
                0 => Some(Ok(NodeAnswer::View(view(1)))),
                1 => change(1, 2, second.digest()),
                // Of another past: what it leads to is not what the coordinator has.
                2 => change(2, 3, 0),
                _ => None,
            }
        });
        let mut member = join(&env, &cluster, &[&coordinator]);
        let changed = |view: &Option<Arc<NodeView>>| view.as_ref().is_some_and(|view| view.index == 2);
        let view = env.timeout(LONG, member.view.wait_for(changed)).await.expect("in time").expect("a view").clone();
        assert_eq!(view.expect("a view").coordinators.len(), 1);
        let first = |view: &Option<Arc<NodeView>>| view.as_ref().is_some_and(|view| view.index == 1);
        env.timeout(LONG, member.view.wait_for(first)).await.expect("in time").expect("the whole view again");
    });
}

#[test]
fn a_leader_without_a_quorum_is_left() {
    run_in_virtual_time(async |env| {
        let cluster = Cluster::new(&env);
        let lonely = Coordinator::start(&cluster, "c1", |_| async {
            Some(Err(Failure::Unavailable { message: "no quorum".to_owned() }))
        });
        let leader = Coordinator::start(&cluster, "c2", |request| async move { leads(&request, 1) });
        let mut member = join(&env, &cluster, &[&lonely, &leader]);
        leased(&env, &mut member).await;
    });
}

/// Sockets behind a name service that takes its time.
#[derive(Debug)]
struct SlowNames {
    env: Env,
    takes: Duration,
}

impl Net for SlowNames {
    fn bind_udp(&self, addr: SocketAddr) -> io::Result<UdpBinding> {
        self.env.bind_udp(addr)
    }

    fn listen_tcp(&self, addr: SocketAddr) -> io::Result<TcpListener> {
        self.env.listen_tcp(addr)
    }

    fn resolve(&self, host_port: String) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
        let (env, takes) = (self.env.clone(), self.takes);
        Box::pin(async move {
            env.sleep(takes).await;
            env.resolve(&host_port).await
        })
    }
}

#[test]
fn resolving_and_dialling_share_one_limit() {
    const LIMIT: Duration = Duration::from_millis(700);
    const RESOLVING: Duration = Duration::from_millis(500);
    run_in_virtual_time(async |env| {
        let net = Arc::new(SlowNames { env: env.clone(), takes: RESOLVING });
        let slow = Env::new(EnvParts { net, ..env.parts().clone() });
        let cluster = Cluster::new(&slow);
        // Nobody answers there.
        let coordinators = Coordinators::new(&slow, cluster.endpoint(Role::Node, "n1"), &["127.0.0.1:1".to_owned()]);
        let began = env.now();
        coordinators.call(&NodeRequest::ReadClock, LIMIT).await.expect_err("nobody is there");
        assert_eq!(env.now() - began, LIMIT);
    });
}

#[test]
fn view_and_lease_follow_when_the_leader_falls_silent() {
    run_in_virtual_time(async |env| {
        let cluster = Cluster::new(&env);
        let killed = Arc::new(AtomicBool::new(false));
        let dead = killed.clone();
        let first = Coordinator::start(&cluster, "c1", move |request| {
            let dead = dead.load(Ordering::Acquire);
            async move { if dead { None } else { leads(&request, 1) } }
        });
        // The one asked next still believes in the dead leader for a while: its hint is not followed blindly.
        let old = first.addr.clone();
        let second = Coordinator::start(&cluster, "c2", move |_| {
            let old = old.clone();
            async move { follows(Some(&old)) }
        });
        let third = Coordinator::start(&cluster, "c3", |request| async move { leads(&request, 2) });
        let mut member = join(&env, &cluster, &[&first, &second, &third]);
        leased(&env, &mut member).await;
        let has =
            |index: u64| move |view: &Option<Arc<NodeView>>| view.as_ref().is_some_and(|view| view.index == index);
        env.timeout(LONG, member.view.wait_for(has(1))).await.expect("in time").expect("a view");
        killed.store(true, Ordering::Release);
        let killed_at = env.now();
        env.timeout(LONG, member.view.wait_for(has(2))).await.expect("in time").expect("a view");
        let took = env.now().saturating_since(killed_at);
        // 1.25 s by the constants. A long poll that waits for the dead leader to the end takes 12 s.
        assert!(took < Duration::from_secs(2), "{took:?} without views");
        member.lease.borrow_and_update();
        leased(&env, &mut member).await;
    });
}

#[test]
fn a_slow_leader_is_left_only_for_one_that_a_quorum_confirms() {
    for is_confirmed in [false, true] {
        run_in_virtual_time(async |env| {
            let (cluster, clock) = (Cluster::new(&env), env.clone());
            let slow = Coordinator::start(&cluster, "c1", move |request| {
                let clock = clock.clone();
                async move {
                    clock.sleep(Duration::from_millis(400)).await;
                    leads(&request, 1)
                }
            });
            let other = Coordinator::start(&cluster, "c2", move |request| async move {
                match request {
                    _ if !is_confirmed => Some(Err(Failure::Unavailable { message: "no quorum".to_owned() })),
                    NodeRequest::LookupSession { .. } => {
                        Some(Err(Failure::refused(RefusalCode::UnknownSession, "none")))
                    }
                    request => leads(&request, 1),
                }
            });
            leased(&env, &mut join(&env, &cluster, &[&slow, &other])).await;
            let has_renewed = other.seen().iter().any(|(_, request)| matches!(request, NodeRequest::Renew { .. }));
            assert_eq!((has_renewed, slow.dials(), other.dials()), (is_confirmed, 1, 1));
        });
    }
}

/// Found in the profile of `sim --scenario cluster --depth t2`: up to four of five handshakes were of nodes that looked for a leader.
#[test]
fn nodes_without_a_leader_do_not_dial_for_every_question() {
    run_in_virtual_time(async |env| {
        let cluster = Cluster::new(&env);
        let all = ["c1", "c2", "c3"].map(|name| Coordinator::start(&cluster, name, |_| async { follows(None) }));
        let _member = join(&env, &cluster, &all.each_ref());
        let deadline = env.now() + LONG;
        while all.iter().any(|coordinator| coordinator.seen().len() < 20) {
            assert!(env.now() < deadline, "not all are asked again and again");
            env.sleep(Duration::from_millis(1)).await;
        }
        // One each, and another for every time that this machine stood still.
        let dials = all.each_ref().map(Coordinator::dials);
        assert!(dials.iter().all(|dials| *dials < 5), "{dials:?}");
    });
}

#[test]
fn a_call_does_not_stay_with_a_coordinator_that_was_set_aside() {
    run_in_virtual_time(async |env| {
        let cluster = Cluster::new(&env);
        // It leaves the first call without an answer, and tells the second that it does not lead.
        let asked = Arc::new(AtomicBool::new(false));
        let first = Coordinator::start(&cluster, "c1", move |_| {
            let again = asked.swap(true, Ordering::AcqRel);
            async move { if again { follows(None) } else { None } }
        });
        // Neither call ends before both are here.
        let both = Arc::new(tokio::sync::Barrier::new(2));
        let second = Coordinator::start(&cluster, "c2", move |_| {
            let both = both.clone();
            async move {
                both.wait().await;
                Some(Ok(NodeAnswer::Clock(READING)))
            }
        });
        let addrs = [first.addr.clone(), second.addr.clone()];
        let coordinators = Coordinators::new(&env, cluster.endpoint(Role::Node, "n1"), &addrs);
        let call = || coordinators.long_poll(&NodeRequest::ReadClock, LONG);
        let answers = tokio::join!(call(), call());
        assert!(matches!(answers, (Ok(_), Ok(_))), "{answers:?}");
    });
}

#[test]
fn a_dial_that_the_deadline_cuts_short_does_not_hide_a_certificate_error() {
    run_in_virtual_time(async |env| {
        let coordinator = Coordinator::start(&Cluster::new(&env), "c1", |_| async { None });
        let stranger = Cluster::new(&env).endpoint(Role::Node, "n1");
        let coordinators = Coordinators::new(&env, stranger, std::slice::from_ref(&coordinator.addr));
        let failure = async |limit| coordinators.call(&NodeRequest::ReadClock, limit).await.unwrap_err().to_string();
        let refused = async { while !failure(Duration::from_millis(300)).await.contains("certificate") {} };
        env.timeout(LONG, refused).await.expect("the certificate is refused");
        for limit_us in [100, 200, 400, 800] {
            let failure = failure(Duration::from_micros(limit_us)).await;
            assert!(failure.contains("certificate"), "{failure}");
        }
    });
}

#[test]
fn a_fenced_incarnation_is_told_and_asks_no_more() {
    run_in_virtual_time(async |env| {
        let cluster = Cluster::new(&env);
        let coordinator = Coordinator::start(&cluster, "c1", |request| async move {
            match request {
                NodeRequest::Renew { .. } => Some(Err(Failure::refused(RefusalCode::Fenced, "lost"))),
                _ => None,
            }
        });
        let mut member = join(&env, &cluster, &[&coordinator]);
        env.timeout(LONG, member.end.changed()).await.expect("in time").expect("the membership lives");
        assert_eq!(*member.end.borrow(), Some(MembershipEnd::Fenced));
        assert_eq!(member.lease.borrow().end, ringfleet_env::Instant::ZERO);
    });
}

#[test]
fn a_report_that_nobody_hears_does_not_hold_up_a_client_at_the_door() {
    run_in_virtual_time(async |env| {
        let cluster = Cluster::new(&env);
        let coordinator = Coordinator::start(&cluster, "c1", |request| async move {
            match request {
                NodeRequest::ReportReleased { .. } => Some(Err(Failure::Unknown { message: "lost".to_owned() })),
                NodeRequest::LookupSession { session, .. } => {
                    let (role, name) = (control::Role::Client, "app".to_owned());
                    Some(Ok(NodeAnswer::Session(SessionIdentity { session, role, name })))
                }
                request => leads(&request, 1),
            }
        });
        let member = join(&env, &cluster, &[&coordinator]);
        let released = Request::Released(vec![Released { set: 1, index: 0, epoch: 1 }]);
        member.requests.send(released).await.expect("the membership lives");
        let (answer, answered) = oneshot::channel();
        member.requests.send(Request::Session { session: SessionId(3), answer }).await.expect("the membership lives");
        let identity = env.timeout(LONG, answered).await.expect("in time").expect("answered").expect("found");
        assert_eq!((identity.session, identity.name.as_str()), (3, "app"));
    });
}

#[test]
fn a_quarantined_node_says_its_clock_and_goes_on_when_it_is_let_go() {
    run_in_virtual_time(async |env| {
        let cluster = Cluster::new(&env);
        let let_go = Arc::new(AtomicBool::new(false));
        let open = let_go.clone();
        let coordinator = Coordinator::start(&cluster, "c1", move |request| {
            let open = open.load(Ordering::Acquire);
            async move {
                match request {
                    NodeRequest::Renew { .. } if !open => {
                        Some(Ok(NodeAnswer::Quarantined { offset_ms: 312, clock: READING }))
                    }
                    request => leads(&request, 1),
                }
            }
        });
        let mut member = join(&env, &cluster, &[&coordinator]);
        let quarantined = member.clock.wait_for(|clock| clock.quarantine_ms == Some(312));
        env.timeout(LONG, quarantined).await.expect("in time").expect("the membership lives");
        assert_eq!(member.lease.borrow().end, ringfleet_env::Instant::ZERO, "no lease");
        let samples = || {
            let seen = coordinator.seen();
            let sample = |(_, request): &(_, NodeRequest)| match request {
                NodeRequest::Renew { clock, .. } => *clock,
                _ => None,
            };
            seen.iter().filter_map(sample).collect::<Vec<_>>()
        };
        let deadline = env.now() + LONG;
        while samples().len() < 3 {
            assert!(env.now() < deadline, "it does not say its clock");
            env.sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(
            samples().iter().map(|sample| (sample.coordinator, sample.number)).take(3).collect::<Vec<_>>(),
            [(5, 1), (5, 2), (5, 3)]
        );
        let_go.store(true, Ordering::Release);
        leased(&env, &mut member).await;
        let free = member.clock.wait_for(|clock| clock.quarantine_ms.is_none());
        env.timeout(LONG, free).await.expect("in time").expect("the membership lives");
    });
}

#[test]
fn a_device_s_loss_is_reported_until_it_is_heard_and_before_its_return() {
    run_in_virtual_time(async |env| {
        let cluster = Cluster::new(&env);
        let tries = Arc::new(std::sync::atomic::AtomicU32::new(0));
        let counter = tries.clone();
        let coordinator = Coordinator::start(&cluster, "c1", move |request| {
            let counter = counter.clone();
            async move {
                match request {
                    NodeRequest::ReportDevice { up, .. } => Some(if counter.fetch_add(1, Ordering::AcqRel) < 2 {
                        assert!(!up, "the loss goes first");
                        Err(Failure::Unknown { message: "lost".to_owned() })
                    } else {
                        Ok(NodeAnswer::Done { index: 9 })
                    }),
                    request => leads(&request, 1),
                }
            }
        });
        let member = join(&env, &cluster, &[&coordinator]);
        for (generation, up) in [(1, false), (2, true)] {
            let change = DeviceChange { device: DeviceIndex(1), generation, up };
            member.requests.send(Request::Device(change)).await.expect("the membership lives");
        }
        let reports = || {
            let seen = coordinator.seen();
            let report = |(_, request): &(_, NodeRequest)| match request {
                NodeRequest::ReportDevice { incarnation: 7, device: 1, generation, up, .. } => Some((*generation, *up)),
                _ => None,
            };
            seen.iter().filter_map(report).collect::<Vec<_>>()
        };
        let deadline = env.now() + LONG;
        while reports().len() < 4 {
            assert!(env.now() < deadline, "not reported: {:?}", reports());
            env.sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(reports(), [(1, false), (1, false), (1, false), (2, true)]);
    });
}

#[test]
fn a_node_whose_clock_is_off_at_its_first_join_joins_when_it_is_right() {
    run(2, async |env| {
        let (cluster, joins) = (Cluster::new(&env), Arc::new(AtomicU32::new(0)));
        let coordinator = Coordinator::start(&cluster, "c1", move |request| {
            let joins = joins.clone();
            async move {
                match request {
                    NodeRequest::ReadClock => Some(Ok(NodeAnswer::Clock(READING))),
                    NodeRequest::Join { .. } => Some(match joins.fetch_add(1, Ordering::Relaxed) {
                        0..4 => {
                            Err(Failure::refused(RefusalCode::ClockOff, "the clock of node `n1` is off".to_owned()))
                        }
                        // One more try, long after its first one.
                        4 => Ok(NodeAnswer::Clock(READING)),
                        _ => Ok(NodeAnswer::Joined(Joined { node: 1, incarnation: 7, lease_ms: LEASE_MS, index: 1 })),
                    }),
                    request => leads(&request, 1),
                }
            }
        });
        let folder = tempfile::tempdir().expect("a folder");
        let mut config = cluster.node("n1", &coordinator, folder.path());
        config.join_deadline = Duration::from_secs(3);
        let (show, shown) = oneshot::channel();
        let types = TypeRegistry::new([]).expect("no types");
        let started = move |started: Started| drop(show.send(started.shared));
        let agent = ringfleet_node::run(env.clone(), config, types, started, std::future::pending());
        let watch = async {
            let shared = shown.await.expect("it starts");
            while shared.not_ready().as_deref() != Some("kept out: the clock of node `n1` is off") {
                env.sleep(Duration::from_millis(2)).await;
            }
            while shared.not_ready().is_some() {
                env.sleep(Duration::from_millis(2)).await;
            }
        };
        tokio::select! {
            ended = agent => panic!("it ends: {ended:?}"),
            joined = env.timeout(LONG, watch) => joined.expect("in time"),
        }
    });
}
