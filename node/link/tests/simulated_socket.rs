//! The real protocol over a socket in memory, such as a simulator supplies.

use std::{net::SocketAddr, time::Duration};

use crate::common::{LONG, ca, day};
use bytes::Bytes;
use ringfleet_link::{Alpn, Endpoint, Expect, LinkConfig, Role, RoleSet};
use ringfleet_virtual_time::Runtime;

#[test]
fn frames_and_calls_survive_a_lossy_simulated_network() {
    let runtime = Runtime::with_loss(10);
    let env = runtime.env().clone();
    runtime.block_on(async {
        let authority = ca(&env);
        let [here, there] = ["127.0.0.1:7400", "127.0.0.1:7401"].map(|addr| addr.parse::<SocketAddr>().unwrap());
        let bind = |addr, name| {
            let identity = authority.issue(Role::Node, name, day(&env)).unwrap();
            Endpoint::bind(&env, addr, identity, LinkConfig::DEFAULTS).unwrap()
        };
        let (client, server) = (bind(here, "n1"), bind(there, "n2"));
        let mut listener = server.listen(&[(Alpn::Data, RoleSet::ALL)]).unwrap();
        let near = client.connect(there, Alpn::Data, Expect::named(Role::Node, "n2"), LONG).await.unwrap();
        let far = listener.accept().await.unwrap();
        assert_eq!(far.remote_addr(), here);
        env.spawn("server", async move {
            far.serve_calls(|request| async move { request }).await;
        })
        .detach();
        for number in 0..50_u8 {
            let request = Bytes::from(vec![number; 20_000]);
            assert_eq!(near.call(request.clone(), LONG).await.unwrap(), request);
        }
        assert!(near.stats().lost_packets > 0);
        near.close(0, "done");
        env.timeout(Duration::from_secs(5), client.wait_idle()).await.unwrap();
    });
}
