//! `ringfleet connector`: runs connectors, and shows what they are doing.

use std::net::SocketAddr;

use clap::{Args, Subcommand};
use ringfleet_connect::{Connector, Options, State, Status};
use serde_json::json;

use crate::app::App;
use crate::error::{CtlError, CtlResult};
use crate::out::{self, Table, thousands};
use crate::settings::asked_to_stop;
use crate::{document, http, node_store};

/// The subcommands of `connector`.
#[derive(Debug, Subcommand)]
pub enum ConnectorVerb {
    /// Run the connectors of manifests in the foreground.
    Run(RunArgs),
    /// Check manifests, without contacting anything.
    Check(FileArgs),
    /// Show the state and lag of the connectors of a process.
    Status(StatusArgs),
}

/// Which connectors.
#[derive(Debug, Args)]
pub struct FileArgs {
    /// YAML file of Connector manifests, or `-` for stdin. Can be repeated.
    #[arg(short, long, required = true, value_name = "FILE")]
    file: Vec<String>,
}

/// Arguments of `connector run`.
#[derive(Debug, Args)]
pub struct RunArgs {
    #[command(flatten)]
    files: FileArgs,
    /// Serve /status, /metrics, /livez and /readyz on this address, without TLS or credentials.
    #[arg(long, value_name = "IP:PORT")]
    http: Option<SocketAddr>,
    /// The store of Parquet sinks that name none: a folder or s3://BUCKET/PREFIX.
    #[arg(long, value_name = "STORE", env = node_store::VARIABLE)]
    store: Option<String>,
}

/// Arguments of `connector status`.
#[derive(Debug, Args)]
pub struct StatusArgs {
    /// The --http address of `connector run`.
    #[arg(value_name = "HOST:PORT")]
    address: String,
    /// Exit with 1 if a connector is starting or retrying.
    #[arg(long)]
    check: bool,
}

impl ConnectorVerb {
    /// Whether it runs until it is stopped.
    #[must_use]
    pub const fn stays(&self) -> bool {
        matches!(self, Self::Run(_))
    }
}

/// Runs a subcommand.
pub async fn run(app: &App, verb: &ConnectorVerb) -> CtlResult {
    match verb {
        ConnectorVerb::Run(args) => serve(app, args).await,
        ConnectorVerb::Check(files) => {
            let connectors = read(files)?;
            let rows = Vec::from_iter(connectors.iter().map(|it| json!({ "name": it.name(), "route": it.route() })));
            out::print(app.global.output, &rows, |_| {
                connectors.iter().map(|it| format!("{} is valid: {}\n", it.name(), it.route())).collect()
            })
        }
        ConnectorVerb::Status(args) => status(app, args).await,
    }
}

fn read(files: &FileArgs) -> CtlResult<Vec<Connector>> {
    let mut connectors: Vec<Connector> = Vec::new();
    for file in &files.file {
        let (name, text) = document::read_text(file)?;
        for connector in Connector::parse_all(&name, &text)? {
            if connectors.iter().any(|other| other.name() == connector.name()) {
                let cause = format!("two connectors are named {}", connector.name());
                return Err(CtlError::usage(format!("reading {name}"), cause));
            }
            connectors.push(connector);
        }
    }
    Ok(connectors)
}

async fn serve(app: &App, args: &RunArgs) -> CtlResult {
    let connectors = read(&args.files)?;
    let (cluster, client) = (app.context()?.cluster.name, app.cluster()?.client);
    let options = Options { client, cluster, store: args.store.clone(), timeout: app.global.deadline };
    let mut listener = None;
    if let Some(address) = args.http {
        let unusable = |error| CtlError::failed(format!("listening on {address}"), error);
        let address = listener.insert(app.env.listen_tcp(address).map_err(unusable)?).local_addr().map_err(unusable)?;
        let url = format!("http://{address}");
        out::print(app.global.output, &json!({ "http_url": url }), |_| format!("status and metrics on {url}\n"))?;
    }
    ringfleet_connect::run(&connectors, &options, listener, Box::pin(asked_to_stop())).await
}

async fn status(app: &App, args: &StatusArgs) -> CtlResult {
    let address = args.address.trim_start_matches("http://").trim_end_matches('/');
    let page = http::get(&app.env, address, "/status", app.global.deadline).await?;
    let unexpected = |_| CtlError::failed(format!("reading the status at {address}"), "it is not that of a connector");
    let statuses: Vec<Status> = serde_json::from_str(&page).map_err(unexpected)?;
    out::print(app.global.output, &statuses, |statuses| {
        let mut table = Table::new(&["NAME", "ROUTE", "STATE", "LAG", "DELIVERED", "DEAD LETTERS", "REASON"]);
        for it in statuses {
            table.row([
                it.name.clone(),
                it.route.clone(),
                it.state.name().to_owned(),
                it.lag.map_or_else(|| "-".to_owned(), thousands),
                thousands(it.delivered),
                thousands(it.dead_letters),
                it.reason.clone().unwrap_or_default(),
            ]);
        }
        table.render()
    })?;
    match statuses.iter().find(|it| args.check && matches!(it.state, State::Starting | State::Retrying)) {
        Some(it) => {
            Err(CtlError::failed(format!("checking connector {}", it.name), format!("it is {}", it.state.name())))
        }
        None => Ok(()),
    }
}
