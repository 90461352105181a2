//! `ringfleet get failed [SET]` and `ringfleet restart actor|failed`

use clap::Subcommand;
use futures_util::future::join_all;
use ringfleet_client::{AskError, RefusedReason, rights};
use ringfleet_config::keys;
use ringfleet_records::Key;
use serde::Serialize;
use serde_json::json;

use crate::actor_types as types;
use crate::app::{App, Cluster, executed};
use crate::cmd::inspect::{ActorArgs, FailureRow, OpenSet, stream_error, time};
use crate::cmd::tell::{ask_error, open_session};
use crate::error::{CtlError, CtlResult, Exit, chain};
use crate::out::{self, Format, Table, thousands};

/// What can be restarted.
#[derive(Debug, Subcommand)]
pub enum RestartVerb {
    /// Reset one failed actor to its initial state.
    Actor(ActorArgs),
    /// Reset every failed actor of a set to its initial state.
    Failed {
        /// Name of the set.
        set: String,
    },
}

#[derive(Debug, Serialize)]
struct Row {
    set: String,
    #[serde(flatten)]
    key: Key,
    time: String,
    #[serde(flatten)]
    failure: FailureRow,
}

/// The first `limit` failed actors of one set or of all.
pub(crate) async fn render(cluster: &Cluster, format: Format, only: Option<&str>, limit: usize) -> CtlResult<String> {
    let attempt = "listing failed actors";
    let timeout = cluster.time_left();
    let session = open_session(cluster).await.map_err(|error| error.during(attempt))?;
    let all = || {
        session.directory().sets.iter().map(|set| set.name.clone()).filter(|name| !rights::is_granted(name)).collect()
    };
    let (mut sets, mut rows, mut total) = (Vec::new(), Vec::<Row>::new(), 0_u64);
    for name in only.map_or_else(all, |name| vec![name.to_owned()]) {
        sets.push(OpenSet::find(session.clone(), cluster, attempt, &name).await?.own(attempt, "reads")?);
    }
    for OpenSet { set, ty, .. } in sets {
        let mut failed =
            session.failed_actors(set.set_id(), timeout).map_err(|error| CtlError::refused(attempt, chain(&error)))?;
        while let Some(batch) = failed.next().await.map_err(|error| stream_error(attempt, &error))? {
            total += batch.len() as u64;
            let listed: Vec<u64> = batch.iter().take(limit - rows.len()).map(|actor| actor.key).collect();
            let keys = keys::shown(&session, set.set_id(), &listed, timeout).await;
            let keys = keys.map_err(|error| types::key_error(attempt, &error))?;
            rows.extend(batch.iter().zip(keys).map(|(actor, key)| Row {
                set: set.name.clone(),
                key,
                time: time(actor.timestamp),
                failure: FailureRow::of(&ty, actor.failure.unwrap_or_default()),
            }));
        }
    }
    if total > rows.len() as u64 {
        out::say(format_args!("showing {} of {} failed actors; --limit shows more", rows.len(), thousands(total)));
    }
    rows.sort_by(|one, next| (&one.set, &one.key).cmp(&(&next.set, &next.key)));
    out::render(format, &rows, |rows| {
        let mut table = Table::new(&["SET", "KEY", "TIME", "FAULT", "LOCATION"]);
        for Row { set, key, time, failure: FailureRow { fault, location } } in rows {
            let location = location.clone().unwrap_or_else(|| "-".to_owned());
            table.row([set.clone(), key.to_string(), time.clone(), fault.clone(), location]);
        }
        table.render()
    })
}

/// Restarts.
pub async fn restart(app: &App, verb: &RestartVerb) -> CtlResult {
    match verb {
        RestartVerb::Actor(args) => restart_one(app, args).await,
        RestartVerb::Failed { set } => restart_all(app, set).await,
    }
}

/// The set is the tenant's own, so it is the role that is not allowed to.
fn restart_error(attempt: &str, error: &AskError) -> CtlError {
    match error {
        AskError::Refused(RefusedReason::NotAllowed) => {
            CtlError::refused(attempt, "not executed: only the operator role may restart actors")
        }
        _ => ask_error(attempt, error),
    }
}

async fn restart_one(app: &App, args: &ActorArgs) -> CtlResult {
    let attempt = format!("restarting {} {}", args.set, args.key);
    let cluster = app.cluster()?;
    let open = OpenSet::open(&cluster, &attempt, &args.set).await?.own(&attempt, "restarts")?;
    let (key, OpenSet { session, set, .. }) = (open.key(&cluster, &attempt, args).await?, open);
    super::audit::announce(&cluster, &attempt, "restart_actor", format!("{} {key}", set.name)).await?;
    let restarted = session.restart(set.set_id(), key.hash, cluster.time_left()).await;
    if !restarted.map_err(|error| restart_error(&attempt, &error))? {
        return Err(CtlError::refused(attempt, "the actor has not failed"));
    }
    let value = json!({ "set": set.name, "key": key.to_json(), "key_hex": key.hex(), "restarted": 1 });
    out::print(app.global.output, &value, |_| format!("{} {} restarted\n", args.set, args.key))
}

async fn restart_all(app: &App, name: &str) -> CtlResult {
    let attempt = format!("restarting the failed actors of {name}");
    let (cluster, timeout) = (app.cluster()?, app.global.deadline);
    let OpenSet { session, set, .. } = OpenSet::open(&cluster, &attempt, name).await?.own(&attempt, "restarts")?;
    super::audit::announce(&cluster, &attempt, "restart_failed", name.to_owned()).await?;
    let mut failed =
        session.failed_actors(set.set_id(), timeout).map_err(|error| CtlError::refused(&attempt, chain(&error)))?;
    let mut restarted = 0;
    let ended = loop {
        let batch = match failed.next().await {
            Ok(Some(batch)) => batch,
            end => break end.map(drop).map_err(|error| stream_error(&attempt, &error)),
        };
        let done = join_all(batch.iter().map(|actor| session.restart(set.set_id(), actor.key, timeout))).await;
        restarted += done.iter().filter(|done| matches!(done, Ok(true))).count() as u64;
        let errors = done.iter().filter_map(|done| Some(restart_error(&attempt, done.as_ref().err()?)));
        if let Some(error) = errors.max_by_key(|error| error.exit != Exit::Refused) {
            break Err(error);
        }
    };
    match ended {
        Err(error) if restarted > 0 => {
            return Err(executed(error, &format!("{} were restarted", thousands(restarted))));
        }
        ended => ended?,
    }
    let value = json!({ "set": name, "restarted": restarted });
    out::print(app.global.output, &value, |_| format!("{name}: {} restarted\n", thousands(restarted)))
}
