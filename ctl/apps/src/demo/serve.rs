//! `--serve`: the application runs slowly and without faults, behind a console that opens with its page.

use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use clap::Args;
use ring::rand::{SystemRandom, generate};
use ringfleet_commands::app::{App, Cluster};
use ringfleet_commands::args::duration;
use ringfleet_commands::cmd::{console, tell};
use ringfleet_commands::out;
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_gateway::console::Page;
use ringfleet_gateway::{Gateway, Options};
use ringfleet_link::Role;
use ringfleet_local::cluster::LocalCluster;
use tempfile::NamedTempFile;

use super::{CALL_PATIENCE, DemoArgs, NAME, START_PATIENCE};
use crate::driver::half_way::HalfWay;
use crate::driver::progress::Progress;
use crate::driver::{Served, Stage};

/// The flags of the applications that have a page.
#[derive(Clone, Debug, Default, Args)]
pub(super) struct ServeArgs {
    /// Show wavesim, txmon, procint or accnet in a browser, on this loopback port, until interrupted. Nothing is killed or checked.
    #[arg(long, value_name = "PORT", num_args = 0..=1, default_missing_value = "7481", conflicts_with_all = ["chaos", "out", "teach", "save_features"])]
    pub serve: Option<u16>,
    /// How long the input is spread out with --serve [default: 10m for txmon, else 1m].
    #[arg(long, value_name = "TIME", value_parser = duration, requires = "serve")]
    pub span: Option<Duration>,
}

/// Serves until it is dropped, or the application fails.
pub(super) async fn run<A: Served>(
    app: &App,
    args: &DemoArgs,
    (port, span): (u16, Option<Duration>),
    (application, page): (A, Page),
    cluster: &mut LocalCluster,
) -> CtlResult {
    out::say(format_args!("starting {} coordinators and {} nodes", args.coordinators, args.nodes));
    cluster.start_all()?;
    cluster.wait_ready(app.env.now() + START_PATIENCE).await?;
    let as_operator = || Cluster::of(&app.env, &cluster.context(Role::Operator), CALL_PATIENCE);
    let mut operator = as_operator()?;
    super::apply_sets(app, args, &application, &mut operator).await?;

    let (token, tokens) = operator_token().map_err(|error| CtlError::failed("making the page's token", error))?;
    let (console, surveying) = console::open(as_operator()?, Some(page));
    let options = Options {
        listen: SocketAddr::from((Ipv4Addr::LOCALHOST, port)),
        tokens: Some(tokens.path().to_owned()),
        cluster: NAME.to_owned(),
        console: Some(console),
        ..Options::default()
    };
    let gateway = Gateway::start(&app.env, operator.client.clone(), options).await?;

    let client = Cluster::of(&app.env, &cluster.context(Role::Client), CALL_PATIENCE)?;
    let session = tell::open_session(&client).await?;
    let (progress, half_way) = (Progress::hidden(), HalfWay::default());
    half_way.done();
    let stage = Stage {
        env: &app.env,
        session: &session,
        operator: &operator.client,
        progress: &progress,
        half_way: &half_way,
        span_min: Some(span.unwrap_or(A::SPAN)),
    };
    application.prepare(&stage).await?;
    // A fragment is not sent to the server, so the token stays out of logs.
    out::write_text(&format!("open {}/console/#token={token}\n", gateway.url()))?;
    out::say("Ctrl-C stops the cluster");
    let feeding = async {
        Box::pin(application.feed(&stage)).await?;
        std::future::pending().await
    };
    tokio::select! {
        failed = feeding => failed,
        () = gateway.serve(Box::pin(std::future::pending())) => Ok(()),
        never = surveying => match never {},
    }
}

/// A random token, and a file that only this user can read, which gives it the role `operator`.
fn operator_token() -> std::io::Result<(String, NamedTempFile)> {
    let random = generate::<[u8; 16]>(&SystemRandom::new()).map_err(|_| std::io::Error::other("no random numbers"))?;
    let token = format!("{:032x}", u128::from_be_bytes(random.expose()));
    let mut file = NamedTempFile::new()?;
    writeln!(file, "tokens: [{{name: demo, role: operator, token: \"{token}\"}}]")?;
    Ok((token, file))
}
