//! The first `apply` after the leader is killed: it is quick, and a session that was open before can use its set at once.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use ringfleet_actor::prelude::*;
use ringfleet_env::Env;
use ringfleet_sim::actors::{Read, Seen, Sink};
use ringfleet_sim::cluster::Cluster;
use ringfleet_sim::rng::{Purpose, Rng};
use ringfleet_sim::scenario::{Scenario, by_name};
use ringfleet_sim::set_calls::SetCall;
use ringfleet_sim::world::{End, World, client};
use ringfleet_sim::{Depth, actors};

const LIMIT: Duration = Duration::from_secs(30);
const SEEDS: u64 = 20;

/// How long the `apply` took from the kill, and the first answer of its set.
type Outcome = (Duration, Result<Seen, String>);

async fn apply_after_kill(cluster: &Cluster, env: Env, seed: u64) -> Outcome {
    let (mut rng, connect) = (Rng::new(seed, Purpose::Faults), || cluster.client(client(1), &env).expect("a client"));
    while cluster.leader().is_none_or(|it| it.group.published().state().alive().count() < cluster.nodes().count()) {
        env.sleep(Duration::from_millis(50)).await;
    }
    // A new set waits only for the nodes that have shards.
    let application = connect();
    application.call(SetCall::Create.verb("first", Sink::TYPE_NAME), LIMIT).await.expect("the first set");
    let session = application.session(LIMIT).await.expect("a session");
    // The kill falls early in the long poll of the session, and anywhere between two renewals of each node.
    env.sleep(Duration::from_millis(rng.between(100, 700))).await;
    let (leader, ..) = cluster.services().into_iter().find(|it| it.2.group.standing().leads).expect("a leader");
    cluster.world.end(leader, End::Killed, &mut rng);
    let killed = env.now();
    // As the CLI does, this client starts without a connection.
    connect().call(SetCall::Create.verb("second", Sink::TYPE_NAME), LIMIT).await.expect("the second set");
    let took = env.now() - killed;
    let answer = session.ask_of(ActorRef::<Sink>::in_set("second", 1), &Read { number: 1, session: 0 }, LIMIT).await;
    (took, answer.map_err(|error| error.to_string()))
}

fn run(seed: u64) -> Outcome {
    let scenario = Scenario { nodes: 2, lease_ms: 3000, ..*by_name("peace").expect("the scenario exists") };
    actors::begin();
    let world = World::new(seed, Depth::T1);
    let cluster = Cluster::new(world.clone(), Box::leak(Box::new(scenario)), seed, None);
    cluster.servers().into_iter().for_each(|host| cluster.start_if_down(host));
    let outcome = Arc::new(Mutex::new(None));
    let reported = outcome.clone();
    world.start(client(1), move |env| async move {
        let outcome = apply_after_kill(&cluster, env, seed).await;
        *reported.lock().expect("a lock") = Some(outcome);
    });
    world.core.run(4 * LIMIT.as_nanos() as u64, || outcome.lock().expect("a lock").is_some());
    let panic = world.core.first_panic();
    world.clear();
    outcome.lock().expect("a lock").take().unwrap_or_else(|| panic!("seed {seed} has not ended: {panic:?}"))
}

#[test]
fn a_set_that_is_applied_after_the_leader_is_killed_is_soon_there_and_usable_at_once() {
    let outcomes = Vec::from_iter((1..=SEEDS).map(run));
    println!("{outcomes:?}");
    assert!(outcomes.iter().all(|(_, answer)| *answer == Ok(Seen { handled: 0 })), "the set is not usable");
    assert!(outcomes.iter().all(|(took, _)| *took < Duration::from_millis(700)), "C10: the apply is slow");
}
