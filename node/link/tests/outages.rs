//! Links through DNS outages, restarts and certificate changes.

use std::{
    io,
    net::{SocketAddr, TcpListener},
    sync::{Arc, Mutex},
    time::Duration,
};

use ringfleet_env::{BoxFuture, Env, EnvParts, Net, OsDisk, UdpBinding};
use ringfleet_link::{
    Alpn, CloseReason, ConnectError, Connection, Endpoint, Expect, Identity, LinkConfig, Role, RoleSet, Validity, file,
};

use crate::common::{LONG, Pair, ca, day, endpoint, run};

const NAME: &str = "server.test:7400";

/// A resolver that gives one answer, or fails, after a delay.
#[derive(Debug)]
struct FakeDns {
    env: Env,
    answer: Mutex<(Option<SocketAddr>, Duration)>,
}

impl FakeDns {
    fn client_of(pair: &Pair) -> (Arc<Self>, Endpoint) {
        let dns = Arc::new(Self { env: pair.env.clone(), answer: Mutex::default() });
        let env = Env::new(EnvParts { net: dns.clone(), ..pair.env.parts().clone() });
        (dns, endpoint(&env, pair.identity(Role::Client, "app")))
    }

    fn answer(&self, server: Option<&Endpoint>, delay: Duration) {
        *self.answer.lock().unwrap() = (server.map(|server| server.local_addr().unwrap()), delay);
    }
}

impl Net for FakeDns {
    fn bind_udp(&self, addr: SocketAddr) -> io::Result<UdpBinding> {
        self.env.bind_udp(addr)
    }

    fn listen_tcp(&self, addr: SocketAddr) -> io::Result<TcpListener> {
        self.env.listen_tcp(addr)
    }

    fn resolve(&self, _: String) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
        let (env, (addr, delay)) = (self.env.clone(), *self.answer.lock().unwrap());
        Box::pin(async move {
            env.sleep(delay).await;
            addr.map(|addr| vec![addr]).ok_or_else(|| io::Error::other("SERVFAIL"))
        })
    }
}

async fn dial(client: &Endpoint, limit: Duration) -> Result<Connection, ConnectError> {
    client.connect_to(NAME, Alpn::Data, Expect::role(Role::Node), limit).await
}

/// `run` bounds the wait.
async fn until(env: &Env, mut done: impl AsyncFnMut() -> bool) {
    while !done().await {
        env.sleep(Duration::from_millis(50)).await;
    }
}

#[test]
fn a_known_name_is_dialled_while_dns_fails_or_hangs() {
    run(async |env| {
        let pair = Pair::new(&env);
        let (dns, client) = FakeDns::client_of(&pair);
        assert!(dial(&client, LONG).await.unwrap_err().to_string().contains("SERVFAIL"));
        assert!(client.dial_errors()[0].contains("SERVFAIL"));
        dns.answer(Some(&pair.server), Duration::ZERO);
        dial(&client, LONG).await.unwrap();
        assert!(client.dial_errors().is_empty());
        dns.answer(None, Duration::ZERO);
        dial(&client, LONG).await.unwrap();
        until(&env, async || client.monitor().health().unwrap().dns_failures >= 2).await;
        dns.answer(None, 10 * LONG);
        dial(&client, LONG).await.unwrap();
    });
}

#[test]
fn a_lookup_that_outlasts_its_dial_serves_a_later_one() {
    run(async |env| {
        let pair = Pair::new(&env);
        let (dns, client) = FakeDns::client_of(&pair);
        dns.answer(Some(&pair.server), Duration::from_secs(1));
        until(&env, async || dial(&client, Duration::from_millis(500)).await.is_ok()).await;
    });
}

#[test]
fn a_name_that_has_moved_is_reached_by_the_first_dial() {
    run(async |env| {
        let old = Pair::new(&env);
        let (dns, client) = FakeDns::client_of(&old);
        dns.answer(Some(&old.server), Duration::ZERO);
        dial(&client, LONG).await.unwrap();
        let identity = old.identity(Role::Node, "server");
        drop(old.listener);
        let new = Pair::with_server(&env, old.ca, identity);
        dns.answer(Some(&new.server), Duration::ZERO);
        assert_eq!(dial(&client, LONG).await.unwrap().remote_addr(), new.server.local_addr().unwrap());
    });
}

#[test]
fn a_restarted_process_resets_the_connections_of_its_predecessor() {
    run(async |env| {
        let ca = ca(&env);
        let config = LinkConfig { idle_timeout: 3 * LONG, ..LinkConfig::LOOPBACK };
        let addr = std::net::UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let identity = ca.issue(Role::Node, "server", day(&env)).unwrap();
        let (server_env, server_config) = (env.clone(), config.clone());
        let bind = move || Endpoint::bind(&server_env, addr, identity.clone(), server_config.clone());
        let (bind_first, (crash, crashed)) = (bind.clone(), tokio::sync::oneshot::channel::<()>());
        // The connection outlives its runtime, so it cannot send a close frame.
        let first = std::thread::spawn(move || {
            run(async |_| {
                let mut listener = bind_first().unwrap().listen(&[(Alpn::Data, RoleSet::ALL)]).unwrap();
                (listener.accept().await, crashed.await)
            })
        });
        let identity = ca.issue(Role::Client, "app", day(&env)).unwrap();
        let client = Endpoint::bind(&env, SocketAddr::new(addr.ip(), 0), identity, config).unwrap();
        let connection = client.connect(addr, Alpn::Data, Expect::role(Role::Node), LONG).await.unwrap();
        drop(crash);
        drop(first.join().unwrap());
        let _second = bind().unwrap();
        connection.call(vec![0; 100], LONG).await.unwrap_err();
        assert_eq!(connection.close_reason(), Some(CloseReason::PeerRestarted));
    });
}

#[test]
fn the_ca_is_replaced_through_a_bundle_while_connections_stay_open() {
    run(async |env| {
        let (old_ca, new_ca, folder) = (ca(&env), ca(&env), tempfile::tempdir().unwrap());
        let bundle = format!("{}\u{feff}{}", old_ca.certificate_pem().trim_end(), new_ca.certificate_pem());
        let with_bundle = |identity: Identity, name: &str| {
            let folder = folder.path().join(name);
            identity.save(&OsDisk, &folder).unwrap();
            std::fs::write(folder.join(file::CA_CERTIFICATE), bundle.replace('\n', "\r\n")).unwrap();
            Identity::load(&OsDisk, &folder).unwrap()
        };
        let old_client = with_bundle(old_ca.issue(Role::Client, "old", day(&env)).unwrap(), "old");
        let new_client = with_bundle(new_ca.issue(Role::Client, "new", day(&env)).unwrap(), "new");
        old_ca.issue(Role::Node, "server", day(&env)).unwrap().save(&OsDisk, folder.path()).unwrap();
        let mut pair = Pair::with_server(&env, old_ca, Identity::load(&OsDisk, folder.path()).unwrap());
        let (_endpoint, near, _far) = pair.connect().await;
        let admits =
            async |client: &Identity| pair.dial(client.clone(), Alpn::Data, Expect::role(Role::Node)).await.1.is_ok();
        assert!(!admits(&new_client).await);

        std::fs::write(folder.path().join(file::CA_CERTIFICATE), &bundle).unwrap();
        until(&env, async || admits(&new_client).await).await;
        assert!(admits(&old_client).await);

        let renewed = new_ca.issue(Role::Node, "server", day(&env)).unwrap();
        renewed.save(&OsDisk, folder.path()).unwrap();
        until(&env, async || pair.server.identity().chain() == renewed.chain()).await;
        assert!(admits(&new_client).await && !admits(&old_client).await);
        assert!(near.close_reason().is_none());
    });
}

#[test]
fn unusable_files_leave_the_current_certificate_in_use() {
    run(async |env| {
        let check = async |cause: &str| {
            let (own_ca, folder) = (ca(&env), tempfile::tempdir().unwrap());
            let issue = |name, validity| own_ca.issue(Role::Node, name, validity).unwrap().save(&OsDisk, folder.path());
            let write = |name, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
            issue("server", day(&env)).unwrap();
            let identity = Identity::load(&OsDisk, folder.path()).unwrap();
            match cause {
                "expired" => issue("server", Validity { not_before_ms: 0, not_after_ms: 1000 }).unwrap(),
                "node/other" => issue("other", day(&env)).unwrap(),
                "not signed" => write(file::CA_CERTIFICATE, ca(&env).certificate_pem()),
                truncated => write(truncated, ""),
            }
            let mut pair = Pair::with_server(&env, own_ca, identity);
            let error = || pair.server.monitor().health().unwrap().reload_error;
            until(&env, async || error().is_some()).await;
            assert!(error().unwrap().contains(cause), "{cause}: {:?}", error());
            pair.connect().await;
        };
        tokio::join!(check("expired"), check("node/other"), check("not signed"), check(file::KEY));
    });
}
