//! `ringfleet scale SET --workers N`

use clap::Args;
use ringfleet_client::CallError;
use ringfleet_proto::control::{AdminAnswer, AdminVerb, RefusalCode};

use crate::app::{App, call_error, unexpected};
use crate::cmd::apply::{Applied, change_word, wait_placed};
use crate::error::CtlResult;
use crate::out;

/// Arguments of `scale`.
#[derive(Debug, Args)]
pub struct ScaleArgs {
    /// Name of the set.
    pub set: String,
    /// Maximum number of workers that the set may use.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub workers: u32,
    /// If a node is too old to migrate, let the shards that move start empty.
    #[arg(long)]
    pub discard_state: bool,
    /// Return once the change is committed, without waiting for the shards to be ready.
    #[arg(long)]
    pub no_wait: bool,
}

/// Changes the bound.
pub async fn run(app: &App, args: &ScaleArgs) -> CtlResult {
    let attempt = format!("scaling {} to {} workers", args.set, args.workers);
    let cluster = app.cluster()?;
    let scale = |discard_state| {
        let verb = AdminVerb::Scale { set: args.set.clone(), workers: args.workers, discard_state };
        cluster.client.call(verb, cluster.time_left())
    };
    let answer = match scale(false).await {
        Err(CallError::Refused(refusal)) if refusal.code == RefusalCode::StateWouldBeLost && args.discard_state => {
            scale(true).await
        }
        answer => answer,
    };
    let (set, change) = match answer.map_err(|error| call_error(&attempt, &error))? {
        AdminAnswer::Set { set, change, .. } => (set, change),
        other => return Err(unexpected(&attempt, &other)),
    };
    if !args.no_wait {
        wait_placed(&cluster, &args.set, change).await.map_err(|error| error.during(&attempt))?;
    }
    let applied = Applied { name: args.set.clone(), set, change, in_effect: !args.no_wait };
    out::print(app.global.output, &applied, |a| format!("{} {}\n", a.name, change_word(a.change)))
}
