//! `ringfleet move shard SET/N --to NODE[/DEVICE[/WORKER]]`

use std::time::Duration;

use clap::Subcommand;
use ringfleet_proto::control::{AdminVerb, Destination, MigrationInfo, MigrationPhase};

use super::show::{millis, one, phase};
use super::wait::{WaitArgs, Waiter};
use crate::app::{App, Cluster};
use crate::error::{CtlError, CtlResult};
use crate::out::{self, thousands};

/// What can be moved.
#[derive(Debug, Subcommand)]
pub enum MoveVerb {
    /// Migrate one shard with its actors, timers and unread messages.
    Shard {
        /// The shard, as `get shards` lists it.
        #[arg(value_name = "SET/N", value_parser = shard)]
        shard: (String, u16),
        /// The target. What is left out is chosen by the coordinator.
        #[arg(long, value_name = "NODE[/DEVICE[/WORKER]]", value_parser = target)]
        to: Destination,
        /// Waiting.
        #[command(flatten)]
        wait: WaitArgs,
    },
}

/// Parses `SET/N`.
pub fn shard(text: &str) -> Result<(String, u16), &'static str> {
    let parsed = text.rsplit_once('/').and_then(|(set, index)| Some((set.to_owned(), index.parse().ok()?)));
    parsed.ok_or("expected a set and a shard index, such as counter/3")
}

/// Parses the value of `--to`.
pub fn target(text: &str) -> Result<Destination, String> {
    super::destination(text, 0..=2, "a node with optional device and worker indices, such as n2 or n2/0")
}

/// Runs the command.
pub async fn run(app: &App, verb: &MoveVerb) -> CtlResult {
    let MoveVerb::Shard { shard: (set, index), to, wait } = verb;
    let info = move_shard(&app.cluster()?, set, *index, to.clone(), (!wait.no_wait).then_some(wait.timeout)).await?;
    out::print(app.global.output, &info, |MigrationInfo { id, shard, stats, .. }| {
        if wait.no_wait {
            return format!("{set}/{index} is moving from {} to {} (migration {id})\n", shard.from, shard.to);
        }
        let (actors, pause) = (thousands(stats.actors), millis(stats.pause_us));
        format!(
            "{set}/{index} moved from {} to {} (migration {id}: {actors} actors, paused {pause})\n",
            shard.from, shard.to
        )
    })
}

/// Starts a migration and, with a `timeout`, waits until it has succeeded.
pub async fn move_shard(
    cluster: &Cluster,
    set: &str,
    index: u16,
    to: Destination,
    timeout: Option<Duration>,
) -> CtlResult<MigrationInfo> {
    let attempt = format!("moving {set}/{index} to {to}");
    let waiter = timeout.map(|timeout| Waiter::new(cluster, timeout));
    let mut info = one(cluster, &attempt, AdminVerb::MoveShard { set: set.to_owned(), index, to }).await?;
    let Some(mut waiter) = waiter else { return Ok(info) };
    while !info.finished {
        waiter.pause(&attempt, phase(&info).to_owned()).await?;
        info = one(&waiter.cluster, &attempt, AdminVerb::Migrations { id: Some(info.id) }).await?;
    }
    match (&info.error, info.phase) {
        (None, _) => Ok(info),
        (Some(error), MigrationPhase::Committed) => {
            Err(CtlError::failed(attempt, format!("migration {} committed, but {error}", info.id)))
        }
        (Some(error), _) => Err(CtlError::failed(attempt, format!("migration {} was aborted: {error}", info.id))),
    }
}
