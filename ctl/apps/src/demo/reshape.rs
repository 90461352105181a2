//! While the application runs, one node is drained and another is added. A single node moves shards between its workers instead.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfleet_abi::ShardId;
use ringfleet_commands::app::Cluster;
use ringfleet_commands::cmd::migrate::drain::drain;
use ringfleet_commands::cmd::migrate::move_shard::move_shard;
use ringfleet_commands::cmd::migrate::rebalance::wait_moved;
use ringfleet_commands::cmd::migrate::wait::shards;
use ringfleet_commands::query;
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_local::cluster::LocalCluster;
use ringfleet_proto::control::{AdminVerb, Destination, ShardView};

use crate::driver::checks::Checks;
use crate::driver::progress::Progress;

/// How long each step may take.
pub(crate) const STEP_TIMEOUT: Duration = Duration::from_secs(120);
/// Shards of each set that a single node moves.
const LOCAL_MOVES: u16 = 4;

/// The same cluster, with the time of one step.
pub(crate) fn renewed(operator: &Cluster) -> Cluster {
    Cluster { client: operator.client.clone(), env: operator.env.clone(), deadline: operator.env.now() + STEP_TIMEOUT }
}

/// Migrates shards; `spare` is a node that has not been started. Returns whether there was anywhere to move them.
pub(crate) async fn run(
    operator: &Cluster,
    local: &mut LocalCluster,
    spare: Option<&str>,
    progress: &Progress,
) -> CtlResult<bool> {
    let Some(spare) = spare else { return between_workers(&renewed(operator), progress).await };
    let fullest = query::nodes(&renewed(operator)).await?.into_iter().max_by_key(|node| node.shards);
    let node = fullest.ok_or_else(|| CtlError::failed("choosing a node to drain", "there is none"))?.name;
    let started = operator.env.now();
    let moved =
        drain(&renewed(operator), &Destination { node: node.clone(), device: None, worker: None }, STEP_TIMEOUT)
            .await?;
    progress.say(&format!(
        "drained {node}: {} moved in {:.2} s",
        shards(moved),
        (operator.env.now() - started).as_secs_f64()
    ));

    local.start_and_wait(spare, operator.env.now() + STEP_TIMEOUT).await?;
    let (operator, attempt) = (renewed(operator), "rebalancing");
    operator.call(attempt, AdminVerb::Rebalance { set: None, dry_run: false }).await?;
    wait_moved(&operator, attempt, None, STEP_TIMEOUT).await?;
    let taken = query::nodes(&operator).await?.iter().find(|node| node.name == spare).map_or(0, |node| node.shards);
    progress.say(&format!("added {spare}: {} moved to it", shards(taken)));
    Ok(true)
}

async fn between_workers(operator: &Cluster, progress: &Progress) -> CtlResult<bool> {
    let directory = query::directory(operator).await?;
    let mut moved = 0;
    for shard in directory.shards.iter().filter(|shard| shard.index < LOCAL_MOVES) {
        // A worker that the set uses already is within its worker limit.
        let mut others =
            directory.shards.iter().rev().filter(|other| other.set == shard.set && other.owner() != shard.owner());
        let Some(query::ShardRow { set, node: Some(node), device, worker, .. }) =
            others.next().map(|other| query::ShardRow::of(other, &directory))
        else {
            continue;
        };
        move_shard(operator, &set, shard.index, Destination { node, device, worker }, Some(STEP_TIMEOUT)).await?;
        moved += 1;
    }
    progress.say(&format!("{} moved between the workers of the only node", shards(moved)));
    Ok(moved > 0)
}

/// Checks that shards were migrated and that none was started again, other than by the recovery, which loaded them in `epochs`.
pub(crate) async fn check(operator: &Cluster, epochs: &BTreeMap<ShardId, u64>, checks: &mut Checks) -> CtlResult {
    let all = query::directory(&renewed(operator)).await?.shards;
    let moves: u32 = all.iter().map(|shard| shard.moves).sum();
    let started = |shard: &ShardView| epochs.get(&shard.shard_id()).copied().unwrap_or(1);
    let reset = all.iter().filter(|shard| shard.epoch != u64::from(shard.moves) + started(shard)).count();
    let what = "shards migrated with their state before the application ended";
    checks.check(what, moves > 0 && reset == 0, || format!("{moves} migrations, {reset} shards reset"));
    Ok(())
}
