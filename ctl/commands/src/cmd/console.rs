//! `ringfleet console`: a gateway that also serves the web console.

use std::convert::Infallible;

use clap::Args;
use ringfleet_gateway::console::{Console, Page};
use tokio::sync::mpsc;

use super::gateway::{self, GatewayArgs};
use super::get_deadletters;
use crate::app::{App, Cluster};
use crate::error::CtlResult;
use crate::survey::surveyor;

/// Further requests wait for room, until their timeout.
const QUESTIONS_MAX: usize = 64;

/// Arguments of `console`.
#[derive(Debug, Args)]
#[command(mut_arg("listen", |listen| listen.default_value("127.0.0.1:7481")))]
pub struct ConsoleArgs {
    #[command(flatten)]
    gateway: GatewayArgs,
}

/// Prints the URL, and serves until SIGTERM or SIGINT.
pub async fn run(app: &App, args: ConsoleArgs) -> CtlResult {
    let (console, surveying) = open(app.cluster()?, None);
    tokio::select! {
        done = gateway::serve(app, args.gateway, Some(console)) => done,
        never = surveying => match never {},
    }
}

/// The console for a gateway's options, and the work to poll for as long as that gateway serves.
pub fn open(cluster: Cluster, page: Option<Page>) -> (Console, impl Future<Output = Infallible>) {
    let (questions, asked) = mpsc::channel(QUESTIONS_MAX);
    let dead_letters = async |cluster: &Cluster, format| get_deadletters::render(cluster, format, None).await;
    (Console { questions, page }, Box::pin(surveyor::answer(cluster, asked, dead_letters)))
}
