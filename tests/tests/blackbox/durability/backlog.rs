//! Moves, stops and deletions on a worker that has far more work than any test waits for.

use anyhow::{Result, ensure};
use ringfleet::local::LocalConfig;
use ringfleet_actors::wide::{Stir, Stirred, StirredAsked, Swarm};
use ringfleet_client::Session;
use ringfleet_proto::control::{ActorSet, Durability, Keys};
use ringfleet_tests::cluster::{PATIENCE, STEADY_LEASE_MS, TestCluster};

use super::{HOUR_MS, add_to_counters, apply, counters, printed, small, start_nodes, stop_nodes};
use crate::support::{BINARY, run};

/// Never ends. No single handler is long, because it is not interrupted, and a busy machine stretches it.
const ENDLESS: Stir = Stir { steps: 300, ttl: u32::MAX };
const LIGHT: Stir = Stir { steps: 1, ttl: 0 };

fn steady(nodes: u16) -> impl FnOnce(&mut LocalConfig) {
    move |config| {
        small(config);
        (config.nodes, config.lease_ms) = (nodes, Some(STEADY_LEASE_MS));
    }
}

/// Applies a swarm of one actor, and returns the node that has it.
fn apply_swarm(cluster: &TestCluster, durability: Durability) -> Result<&'static str> {
    let mut set = ActorSet::new("swarm", "swarm").with_policy(Default::default());
    (set.spec.keys, set.spec.shards, set.spec.durability) = (Keys::Dense { count: 1 }, 1, durability);
    set.spec.recovery.interval_ms = (durability != Durability::Volatile).then_some(HOUR_MS);
    apply(cluster, &set)?;
    home(cluster)
}

fn home(cluster: &TestCluster) -> Result<&'static str> {
    Ok(if printed(cluster, "get shards swarm", 0)?.contains("n1") { "n1" } else { "n2" })
}

fn other(node: &str) -> &'static str {
    if node == "n1" { "n2" } else { "n1" }
}

/// Tells the swarm so often, and waits until its worker is at it.
async fn stir(cluster: &TestCluster, session: &Session, stir: &Stir, times: u32) -> Result<()> {
    let handled = async || cluster.metric("ringfleet_messages_handled_total").await;
    let before = handled().await?;
    for _ in 0..times {
        session.tell_to(Swarm::at(0), stir).await?;
    }
    cluster.until("the backlog", async || Ok(handled().await? > before)).await
}

async fn times_stirred(session: &Session) -> Result<u32> {
    Ok(session.ask_of::<_, _, Stirred>(Swarm::at(0), &StirredAsked {}, 5 * PATIENCE).await?.times)
}

#[test]
fn a_final_checkpoint_does_not_wait_behind_the_backlog_of_another_set() {
    stop_behind(&ENDLESS);
}

/// One of these handlers takes seconds in a debug build.
#[test]
#[ignore = "full tier: durability"]
fn full_durability_a_final_checkpoint_waits_for_few_slow_handlers() {
    stop_behind(&Stir { steps: 8_000, ttl: 1_000 });
}

fn stop_behind(backlog: &Stir) {
    run(async |env| {
        let mut cluster = TestCluster::start(&env, BINARY, steady(1)).await?;
        apply(&cluster, &counters())?;
        apply_swarm(&cluster, Durability::Volatile)?;
        ensure!(add_to_counters(&cluster).await? == 20);
        let session = cluster.session().await?;
        stir(&cluster, &session, backlog, 2_000).await?;
        stop_nodes(&mut cluster).await?;
        start_nodes(&mut cluster).await?;
        ensure!(add_to_counters(&cluster).await? == 40, "C5: an orderly stop lost state\n{}", cluster.last_logs());
        cluster.stop().await
    });
}

#[test]
#[ignore = "full tier: durability"]
fn full_durability_an_endless_backlog_is_moved_drained_checkpointed_and_deleted() {
    for durability in [Durability::Volatile, Durability::Snapshot, Durability::Journal] {
        run(async |env| {
            let mut cluster = TestCluster::start(&env, BINARY, steady(2)).await?;
            apply(&cluster, &counters())?;
            let (first, session) = (apply_swarm(&cluster, durability)?, cluster.session().await?);
            ensure!(add_to_counters(&cluster).await? == 20);
            // These stay in the worker's rings, and the later ones in its ingress.
            stir(&cluster, &session, &ENDLESS, 100).await?;
            stir(&cluster, &session, &ENDLESS, 2_000).await?;
            let steps = async {
                printed(&cluster, &format!("move shard swarm/0 --to {} --timeout 60s", other(first)), 0)?;
                printed(&cluster, "checkpoint create", 0)?;
                printed(&cluster, &format!("drain node {} --timeout 60s", other(first)), 0)?;
                ensure!(home(&cluster)? == first && cluster.unhandled().await?.is_empty());
                printed(&cluster, "delete swarm", 0).map(drop)
            };
            cluster.explain(steps.await).await?;
            stop_nodes(&mut cluster).await?;
            start_nodes(&mut cluster).await?;
            ensure!(add_to_counters(&cluster).await? == 40, "{durability:?}\n{}", cluster.last_logs());
            cluster.stop().await
        });
    }
}

#[test]
#[ignore = "full tier: durability"]
fn full_durability_a_moved_backlog_is_handled_once() {
    for durability in [Durability::Volatile, Durability::Journal] {
        run(async |env| {
            let mut cluster = TestCluster::start(&env, BINARY, steady(2)).await?;
            let (first, session) = (apply_swarm(&cluster, durability)?, cluster.session().await?);
            stir(&cluster, &session, &Stir { steps: 20, ttl: 3 }, 200).await?;
            stir(&cluster, &session, &LIGHT, 500).await?;
            printed(&cluster, &format!("move shard swarm/0 --to {} --timeout 60s", other(first)), 0)?;
            cluster.local.stop(other(first), PATIENCE).await?;
            cluster.until("the backlog's end", async || Ok(times_stirred(&session).await? >= 1_300)).await?;
            session.flush().await?;
            ensure!(times_stirred(&session).await? == 1_300, "{durability:?}\n{}", cluster.last_logs());
            cluster.stop().await
        });
    }
}
