//! `ringfleet checkpoint create [GROUP]`

use std::time::Duration;

use clap::Args;
use ringfleet_proto::control::{AdminAnswer, AdminVerb};

use super::list::{self, Row};
use crate::app::{App, Cluster, unexpected};
use crate::cmd::migrate::wait::Waiter;
use crate::error::{CtlError, CtlResult};
use crate::{groups, out};

/// Arguments of `checkpoint create`.
#[derive(Debug, Args)]
pub struct CreateArgs {
    /// The recovery group [default: all].
    group: Option<String>,
    #[command(flatten)]
    wait: WaitArgs,
}

#[derive(Debug, Args)]
pub(super) struct WaitArgs {
    /// Return once the coordinators have accepted the request.
    #[arg(long)]
    no_wait: bool,
    /// How long to wait for the checkpoint; --deadline applies to each request.
    #[arg(long, value_name = "TIME", value_parser = crate::args::duration, default_value = "10m")]
    timeout: Duration,
}

pub(super) async fn run(app: &App, args: &CreateArgs) -> CtlResult {
    let mut cluster = app.cluster()?;
    let names = match &args.group {
        Some(name) => vec![name.clone()],
        None => groups::list(&cluster).await?.into_iter().map(|group| group.name).collect(),
    };
    if names.is_empty() {
        return Err(CtlError::refused("taking a checkpoint", "no set is durable; see spec.durability in the manifest"));
    }
    let mut rows = Vec::new();
    for group in names {
        cluster.deadline = app.env.now() + app.global.deadline;
        let (attempt, verb) = (format!("checkpointing group {group}"), AdminVerb::Checkpoint { group: group.clone() });
        rows.extend(request(&cluster, &attempt, verb, &group, &args.wait).await?);
    }
    if args.wait.no_wait { Ok(()) } else { list::print(app, &rows) }
}

/// Sends a request that ends with a checkpoint of `group`, and returns that unless told not to wait.
pub(super) async fn request(
    cluster: &Cluster,
    attempt: &str,
    verb: AdminVerb,
    group: &str,
    wait: &WaitArgs,
) -> CtlResult<Option<Row>> {
    let index = match cluster.call(attempt, verb).await? {
        AdminAnswer::Requested { index } => index,
        other => return Err(unexpected(attempt, &other)),
    };
    if wait.no_wait {
        out::say(format_args!("{attempt}: accepted; `ringfleet checkpoint list` shows the result"));
        return Ok(None);
    }
    let mut waiter = Waiter::new(cluster, wait.timeout).followed_by("ringfleet status");
    loop {
        let found = groups::list(&waiter.cluster).await?.into_iter().find(|info| info.name == group);
        let info = found.ok_or_else(|| CtlError::failed(attempt, "the group has been deleted meanwhile"))?;
        if let Some(done) = info.checkpoints.iter().rfind(|done| done.checkpoint.id >= index) {
            return Ok(Some(Row::of_group(&info, done)));
        }
        let is_recovering = info.recovery.is_some_and(|recovery| recovery.finished_ms.is_none());
        let step = if is_recovering { "loading the state" } else { "writing the checkpoint" };
        waiter.pause(attempt, info.problems.into_iter().next().unwrap_or_else(|| step.to_owned())).await?;
    }
}
