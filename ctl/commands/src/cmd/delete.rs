//! `ringfleet delete SET`

use std::time::Duration;

use clap::Args;
use ringfleet_proto::control::connectors::ConnectorReport;
use ringfleet_proto::control::{AdminAnswer, AdminVerb};
use serde::Serialize;

use crate::app::{App, Cluster, call_error, unexpected};
use crate::error::{CtlError, CtlResult};
use crate::{dependents, out};

/// Between two looks at whether a set is gone.
const POLL: Duration = Duration::from_millis(50);

/// Arguments of `delete`.
#[derive(Debug, Args)]
pub struct DeleteArgs {
    /// Name of the set.
    pub set: String,
    /// Return once the deletion is committed, without waiting for the shards to be released.
    #[arg(long)]
    pub no_wait: bool,
    /// Skip a durable set's final checkpoint, and lose what it has published since the last one.
    #[arg(long)]
    pub force: bool,
}

#[derive(Debug, Serialize)]
struct Deleted {
    name: String,
    gone: bool,
}

/// Deletes the set with all its actors.
pub async fn run(app: &App, args: &DeleteArgs) -> CtlResult {
    let cluster = app.cluster()?;
    let loses_set =
        |it: &ConnectorReport| (it.is_source && it.end == args.set).then(|| format!("loses its set {}", it.end));
    dependents::warn_of_connectors(&cluster, loses_set).await;
    delete_with(&cluster, &args.set, !args.no_wait, args.force).await?;
    let deleted = Deleted { name: args.set.clone(), gone: !args.no_wait };
    out::print(app.global.output, &deleted, |d| format!("{} {}\n", d.name, if d.gone { "deleted" } else { "deleting" }))
}

/// Deletes a set and, if `wait`, waits until it is gone. A durable set takes a final checkpoint first.
pub async fn delete(cluster: &Cluster, set: &str, wait: bool) -> CtlResult {
    delete_with(cluster, set, wait, false).await
}

async fn delete_with(cluster: &Cluster, set: &str, wait: bool, force: bool) -> CtlResult {
    let attempt = format!("deleting {set}");
    let answer = if force {
        cluster.client.force_delete(set, cluster.time_left()).await.map_err(|error| call_error(&attempt, &error))?
    } else {
        cluster.call(&attempt, AdminVerb::Delete { set: set.to_owned() }).await?
    };
    let AdminAnswer::Set { set: id, .. } = answer else { return Err(unexpected(&attempt, &answer)) };
    if !wait {
        return Ok(());
    }
    while let Some(info) = cluster.set(&attempt, set).await?.filter(|info| info.set == id) {
        // The last look needs time for its answer.
        if cluster.time_left() <= 4 * POLL {
            let why = info.placement_problem.map_or_else(
                || "its shards are still being released; it will be gone later".to_owned(),
                |problem| format!("{problem}; wait for that, or skip it with --force"),
            );
            return Err(CtlError::unreachable(attempt, why));
        }
        cluster.env.sleep(POLL).await;
    }
    Ok(())
}
