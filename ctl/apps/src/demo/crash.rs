//! While the application runs, a node is killed. Its sets go back to their checkpoint and replay the journal.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfleet_abi::{LostReason, ShardId};
use ringfleet_commands::app::Cluster;
use ringfleet_commands::cmd::migrate::wait::shards;
use ringfleet_commands::metrics::SETTLED_AFTER;
use ringfleet_commands::out::thousands;
use ringfleet_commands::{groups, query};
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_local::cluster::LocalCluster;
use ringfleet_proto::control::durability::GroupInfo;

use crate::demo::accounting::Rollback;
use crate::demo::quiet::{conservation, metrics};
use crate::demo::reshape::{STEP_TIMEOUT, renewed};
use crate::driver::progress::Progress;

/// Between two looks at the recovery.
const POLL: Duration = Duration::from_millis(50);
/// The reasons under which nodes count what a rollback discards.
const DISCARD_REASONS: [LostReason; 2] = [LostReason::ShardRestarted, LostReason::NodeLost];

/// The cluster after the recovery, which later checks start from.
#[derive(Default)]
pub(crate) struct Recovered {
    /// The epoch in which each shard was loaded.
    pub epochs: BTreeMap<ShardId, u64>,
    /// `None` if no node was killed.
    pub rollback: Option<Rollback>,
}

/// Kills the node with the most shards, starts it again, and waits until the application's sets have recovered.
pub(crate) async fn run(operator: &Cluster, local: &mut LocalCluster, progress: &Progress) -> CtlResult<Recovered> {
    let (operator, attempt) = (renewed(operator), "recovering from the loss of a node");
    let (env, nodes) = (&operator.env, query::nodes(&operator).await?);
    let victim = nodes.iter().max_by_key(|node| node.shards).ok_or_else(|| CtlError::failed(attempt, "no node"))?;
    let pages: Vec<_> = nodes.iter().map(|node| node.http_addr.clone()).collect();
    let before = conservation(env, &pages).await?;
    progress.say(&format!("killing node {} with its {} (SIGKILL)", victim.name, shards(victim.shards)));
    local.kill(&victim.name).await?;
    let killed_at = env.now();
    local.start_and_wait(&victim.name, env.now() + STEP_TIMEOUT).await?;
    let finished = |group: &GroupInfo| group.recovery.clone().filter(|recovery| recovery.finished_ms.is_some());
    let recovery = loop {
        let all = groups::list(&operator).await?;
        if let Some(recovery) = all.first().and_then(finished) {
            break recovery;
        }
        if operator.time_left() < STEP_TIMEOUT / 10 {
            let problems: Vec<_> = all.iter().flat_map(|group| groups::problems(group, env.wall_ms())).collect();
            return Err(CtlError::unreachable(attempt, format!("timed out: {}", problems.join("; "))));
        }
        env.sleep(POLL).await;
    };
    progress.say(&format!(
        "recovered {:.1} s after the kill from checkpoint {}, and replayed {} messages",
        (env.now() - killed_at).as_secs_f64(),
        recovery.checkpoint.map_or(0, |checkpoint| checkpoint.id),
        thousands(recovery.replayed)
    ));
    let loaded = query::directory(&operator).await?.shards;
    let epochs = loaded.iter().map(|shard| (shard.shard_id(), shard.epoch - u64::from(shard.moves))).collect();
    env.sleep(SETTLED_AFTER).await;
    let mut discarded = 0;
    for page in &pages {
        for sample in metrics(env, page).await?.named("ringfleet_messages_lost_total") {
            if DISCARD_REASONS.iter().any(|reason| sample.label("reason") == Some(reason.name())) {
                discarded += sample.value as i128;
            }
        }
    }
    let (node, dropped_before) = (victim.name.clone(), before.lost + before.dead_lettered);
    Ok(Recovered { epochs, rollback: Some(Rollback { node, dropped_before, discarded, replayed: recovery.replayed }) })
}
