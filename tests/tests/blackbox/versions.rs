//! Versions of the data protocol: what an operator sets is what links speak.

use anyhow::{Result, ensure};
use ringfleet_proto::control::Keys;
use ringfleet_tests::actors::{PING, PLAYERS, PONG, Player, Serve};
use ringfleet_tests::cluster::TestCluster;

use crate::support::{BINARY, run};

#[test]
fn links_speak_the_newest_version_that_the_operator_lets_them() {
    run(async |env| -> Result<()> {
        for newest in ["1", "4"] {
            let cluster = TestCluster::start(&env, BINARY, |config| {
                config.node_args = vec!["--protocol-newest".to_owned(), newest.to_owned()];
            })
            .await?;
            let players = Keys::Dense { count: PLAYERS };
            cluster.apply_set(PONG, "test.player", players, 8, &["n1"]).await?;
            cluster.apply_set(PING, "test.player", players, 8, &["n2"]).await?;
            let session = cluster.session().await?;
            for key in 0..PLAYERS {
                let serve = Serve { seed: key + 1, flights: 4, balls: 2 };
                session.tell_to(Player::in_set(PING, key), &serve).await?;
            }
            session.flush().await?;
            let sum = cluster.conserved().await?;
            ensure!(sum.lost == 0, "{sum:?}");
            ensure!(cluster.metric("ringfleet_agent_node_in_total").await? > 0, "nothing went across nodes");
            let pages = cluster.pages().await?;
            let links: Vec<_> = pages.iter().flat_map(|page| page.named("ringfleet_link_versions")).collect();
            for peer in ["node", "client"] {
                let mut of_peer = links.iter().filter(|link| link.label("peer") == Some(peer));
                ensure!(of_peer.any(|link| link.value > 0.0), "no link of a {peer}");
            }
            ensure!(links.iter().all(|link| link.label("version") == Some(newest)), "others than {newest}: {links:?}");
            ensure!(cluster.metric("ringfleet_links_incompatible_total").await? == 0, "a link was refused");
            cluster.stop().await?;
        }
        Ok(())
    });
}
