//! Random migrations under `bank` transfers and sequence-stamped streams (C3, C7, C8).

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use ringfleet::app::Cluster;
use ringfleet::cmd::{bench_bank::Bank, get, migrate::move_shard::move_shard};
use ringfleet_abi::hash::mix64;
use ringfleet_env::Env;
use ringfleet_proto::control::{ActorSet, Destination, Keys, PlacementPolicy, RebalanceMode};

use crate::actors::{RELAY, SINK};
use crate::cluster::{PATIENCE, TestCluster};
use crate::streams::Streams;

const ACCOUNTS: u32 = 2000;
const TRANSFERS_IN_FLIGHT: u32 = 64;
/// The bank is audited after each round of this length.
const BANK_ROUND: Duration = Duration::from_secs(3);
/// Shards that move at once. Two of the bank do, and a relay and a sink, so they send to each other.
const MOVERS: [(&str, std::ops::Range<u64>); 4] = [("bank", 0..4), ("bank", 4..8), (RELAY, 0..8), (SINK, 0..8)];

/// Starts a node for each entry of `devices`, makes `moves` migrations under load, and checks that nothing was lost, repeated or reordered.
pub async fn move_under_load(env: &Env, binary: &str, devices: &[&str], moves: u64) -> Result<()> {
    let cluster = TestCluster::start(env, binary, |config| {
        (config.coordinators, config.nodes) = (1, devices.len() as u16);
        config.devices = devices.iter().map(|&list| list.to_owned()).collect();
    })
    .await?;
    cluster.explain(load_and_move(env, &cluster, moves).await).await?;
    cluster.stop().await
}

async fn load_and_move(env: &Env, cluster: &TestCluster, moves: u64) -> Result<()> {
    let operator = || Cluster { client: cluster.client.clone(), env: env.clone(), deadline: env.now() + PATIENCE };
    for (name, ty, keys) in [
        ("bank", "bank", Keys::Dense { count: ACCOUNTS.into() }),
        (RELAY, "test.stage", Keys::Hashed),
        (SINK, "test.stage", Keys::Hashed),
    ] {
        let (mut set, mut policy) = (ActorSet::new(name, ty), PlacementPolicy::default());
        (set.spec.keys, set.spec.shards, policy.rebalance) = (keys, 8, RebalanceMode::Manual);
        ringfleet::cmd::apply::apply_with_policy(&operator(), set, policy, "the test", true).await?;
    }
    let mut streams = Streams { session: cluster.session().await?, count: 64, sent: 0 };
    let bank = Bank::new(env, cluster.session().await?, ACCOUNTS, PATIENCE);
    let (started, mut transfers) = (Cell::new(0), 0);
    while started.get() < moves {
        bank.start(TRANSFERS_IN_FLIGHT, false, BANK_ROUND).await?;
        let round_end = env.now() + BANK_ROUND;
        let [a, b, c, d] = MOVERS.map(async |(set, shards)| {
            while started.get() < moves && env.now() < round_end {
                let random = mix64(started.replace(started.get() + 1) + 1);
                move_at_random(&operator(), set, (shards.start + random % (shards.end - shards.start)) as u16, random)
                    .await?;
            }
            anyhow::Ok(())
        });
        let streaming = async {
            while env.now() < round_end {
                streams.send(2).await?;
                env.sleep(Duration::from_millis(2)).await;
            }
            Ok(())
        };
        tokio::try_join!(a, b, c, d, streaming)?;
        let totals = bank.finish(TRANSFERS_IN_FLIGHT).await?;
        bank.check(TRANSFERS_IN_FLIGHT, &totals).map_err(anyhow::Error::msg)?;
        transfers += totals.transfers;
        println!("{} of {moves} moves", started.get());
    }
    streams.check(cluster).await?;
    let committed: u64 = get::directory(&operator()).await?.shards.iter().map(|shard| u64::from(shard.moves)).sum();
    let sum = cluster.conserved().await?;
    ensure!(committed == moves && sum.lost == 0 && sum.dead_lettered == 0, "{committed} of {moves} moves; {sum:?}");
    println!("{moves} moves under {transfers} transfers and {} stamped messages", streams.sent * streams.count);
    Ok(())
}

/// Moves a shard to another worker: of a random node, so that a GPU's many workers do not draw all moves.
async fn move_at_random(operator: &Cluster, set: &str, index: u16, mut random: u64) -> Result<()> {
    let directory = get::directory(operator).await?;
    let mut rows = directory.shards.iter().map(|shard| get::ShardRow::of(shard, &directory));
    let now = rows.find(|row| row.set == set && row.index == index).context("the shard")?;
    let mut below = |count: usize| {
        random = mix64(random);
        (random % count as u64) as usize
    };
    loop {
        let member = &directory.members[below(directory.members.len())];
        let device = below(member.devices.len());
        let worker = below(member.devices[device].workers.into());
        let to = Destination { node: member.name.clone(), device: Some(device as u16), worker: Some(worker as u16) };
        if (Some(&to.node), to.device, to.worker) != (now.node.as_ref(), now.device, now.worker) {
            move_shard(operator, set, index, to, Some(PATIENCE)).await?;
            return Ok(());
        }
    }
}
