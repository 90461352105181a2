//! `ringfleet coordinator`

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;
use ringfleet_commands::cmd::coordinator as private;
use serde::Deserialize;

use crate::app::App;
use crate::convert::{Convert, convert_args};
use crate::error::CtlResult;

/// Arguments of `coordinator`. Each may also stand in the file, under its name with underscores; flags win.
#[derive(Debug, Default, Args, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct CoordinatorArgs {
    /// Read these settings from a YAML file; flags override it.
    #[arg(long, short, value_name = "FILE")]
    #[serde(skip)]
    pub file: Option<PathBuf>,
    /// Folder for the Raft log and snapshots. Never share or copy it.
    #[arg(long, value_name = "FOLDER")]
    pub data: Option<PathBuf>,
    /// UDP address for nodes, clients and other coordinators.
    #[arg(long, value_name = "IP:PORT")]
    pub listen: Option<SocketAddr>,
    /// TCP address for /livez, /readyz and /metrics [default: disabled].
    #[arg(long, value_name = "IP:PORT")]
    pub http: Option<SocketAddr>,
    /// All coordinators including this one, as comma-separated `NAME=HOST:PORT`.
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    pub peers: Vec<String>,
    /// Folder with tls.crt, tls.key and ca.crt. The certificate names the coordinator.
    #[arg(long, value_name = "FOLDER")]
    pub identity: Option<PathBuf>,
    /// Certificate chain, instead of tls.crt in --identity.
    #[arg(long, value_name = "FILE")]
    pub certificate: Option<PathBuf>,
    /// Private key, instead of tls.key in --identity.
    #[arg(long, value_name = "FILE")]
    pub key: Option<PathBuf>,
    /// CA certificate, instead of ca.crt in --identity.
    #[arg(long, value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// Duration of node leases; used only when the cluster is first created [default: 3000].
    #[arg(long, value_name = "MS")]
    pub lease_ms: Option<u32>,
    /// Raft heartbeat timeout, 50 to 2000; must exceed the round trip between coordinators. Failover takes about 3 times as long [default: 200].
    #[arg(long, value_name = "MS")]
    pub heartbeat_ms: Option<u64>,
    /// End when this process ends.
    #[arg(long, value_name = "PID", hide = true)]
    #[serde(skip)]
    pub parent: Option<i32>,
}

convert_args! {
    CoordinatorArgs, "", {
        file, data, listen, http, peers, identity, certificate, key, ca, lease_ms, heartbeat_ms, parent,
    }
}

/// Runs until SIGTERM or SIGINT.
pub async fn run(app: &App, args: CoordinatorArgs) -> CtlResult {
    private::run(app, args.convert()).await
}
