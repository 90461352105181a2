//! `ringfleet rebalance [SET] [--dry-run]`

use std::time::Duration;

use clap::Args;
use ringfleet_proto::control::{AdminAnswer, AdminVerb, SetInfo};
use serde_json::json;

use super::wait::{WaitArgs, Waiter, shards};
use crate::app::{App, Cluster, unexpected};
use crate::error::{CtlError, CtlResult};
use crate::out::{self, Table};
use crate::query;

/// Arguments of `rebalance`.
#[derive(Debug, Args)]
pub struct RebalanceArgs {
    /// The set [default: all].
    pub set: Option<String>,
    /// List the moves and make none.
    #[arg(long)]
    pub dry_run: bool,
    /// Waiting.
    #[command(flatten)]
    pub wait: WaitArgs,
}

/// Runs the command.
pub async fn run(app: &App, args: &RebalanceArgs) -> CtlResult {
    let attempt = "rebalancing";
    let cluster = app.cluster()?;
    let (moves, total) =
        match cluster.call(attempt, AdminVerb::Rebalance { set: args.set.clone(), dry_run: args.dry_run }).await? {
            AdminAnswer::Plan { moves, total } => (moves, total),
            other => return Err(unexpected(attempt, &other)),
        };
    let waits = !args.dry_run && !args.wait.no_wait;
    if waits {
        wait_moved(&cluster, attempt, args.set.as_deref(), args.wait.timeout).await?;
    }
    let value = json!({ "moves": moves, "total": total, "dry_run": args.dry_run, "finished": waits });
    out::print(app.global.output, &value, |_| {
        if total == 0 {
            return "nothing to move\n".to_owned();
        }
        if !args.dry_run {
            return format!("{} {}\n", shards(total), if waits { "moved" } else { "will move" });
        }
        let mut table = Table::new(&["SHARD", "FROM", "TO"]);
        for shard in &moves {
            table.row([format!("{}/{}", shard.set, shard.index), shard.from.to_string(), shard.to.to_string()]);
        }
        format!("{}{} would move\n", table.render(), shards(total))
    })
}

/// Waits until no shard of the set, or of any set, is moving or queued to. Fails if some should move and cannot.
pub async fn wait_moved(cluster: &Cluster, attempt: &str, set: Option<&str>, timeout: Duration) -> CtlResult {
    let sets = wait_still(cluster, attempt, set, timeout).await?;
    let problem = sets.into_iter().filter(|info| info.pending == 0).find_map(|info| info.placement_problem);
    problem.map_or(Ok(()), |problem| Err(CtlError::failed(attempt, problem)))
}

/// The same, but returns the sets with whatever problems they have then.
pub(crate) async fn wait_still(
    cluster: &Cluster,
    attempt: &str,
    set: Option<&str>,
    timeout: Duration,
) -> CtlResult<Vec<SetInfo>> {
    let mut waiter = Waiter::new(cluster, timeout);
    loop {
        let mut sets = query::sets(&waiter.cluster).await?;
        sets.retain(|info| set.is_none_or(|name| name == info.document.metadata.name));
        let moving = sets.iter().map(|info| info.moving).sum();
        if moving == 0 {
            return Ok(sets);
        }
        waiter.pause(attempt, format!("{} left to move", shards(moving))).await?;
    }
}
