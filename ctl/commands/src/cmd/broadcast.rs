//! `ringfleet broadcast SET MESSAGE [JSON]`

use clap::Args;
use ringfleet_abi::DeadReason;
use ringfleet_records::Layout;
use serde_json::json;

use crate::actor_types as types;
use crate::app::{App, executed};
use crate::cmd::inspect::OpenSet;
use crate::error::{CtlError, CtlResult, chain};
use crate::{document, out};

/// The arguments of `broadcast`.
#[derive(Debug, Args)]
pub struct BroadcastArgs {
    /// Name of the set.
    pub set: String,
    /// Name of the message type.
    pub message: String,
    /// The message's fields as a JSON object, or `-` for stdin.
    #[arg(default_value = "{}")]
    pub json: String,
}

/// Broadcasts, and waits until every shard has handled it.
pub async fn run(app: &App, args: &BroadcastArgs) -> CtlResult {
    let attempt = format!("broadcasting to {}", args.set);
    let fields = if args.json == "-" { document::read_text("-")?.1 } else { args.json.clone() };
    let cluster = app.cluster()?;
    let OpenSet { session, set, ty } = OpenSet::open(&cluster, &attempt, &args.set).await?;
    let handled = types::handled(&ty, &args.message).map_err(|error| error.during(&attempt))?;
    let payload = Layout::of_message(&ty, handled).with_removed_fields(&ty, &handled.name).encode_text(&fields);
    let payload = payload.map_err(|error| CtlError::usage(format!("building the message {}", handled.name), error))?;
    let sent = session.broadcast(set.set_id(), handled.kind, &payload).await;
    sent.map_err(|error| CtlError::refused(&attempt, chain(&error)))?;
    let flushed = app.env.timeout(cluster.time_left(), session.flush()).await;
    let counters = session.counters();
    let unfinished = || format!("timed out with {} of {} shards done", counters.acked, counters.sent);
    flushed
        .map_err(|_| CtlError::unreachable(&attempt, unfinished()))?
        .map_err(|error| CtlError::failed(&attempt, chain(&error)))?;
    if let Some(failed) = session.poll_failed() {
        let is_nowhere = counters.refused >= counters.sent && failed.reason == DeadReason::BadMessage;
        let error = CtlError::refused(attempt, failed);
        return Err(if is_nowhere { error } else { executed(error, "other actors may have handled it") });
    }
    let value = json!({ "set": args.set, "message": args.message, "shards": counters.sent });
    out::print(app.global.output, &value, |_| {
        format!("{} handled {} in {} shards\n", args.set, args.message, counters.sent)
    })
}
