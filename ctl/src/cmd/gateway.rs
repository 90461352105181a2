//! `ringfleet gateway`

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Args, value_parser};
use ringfleet_commands::cmd::gateway as private;

use crate::app::App;
use crate::convert::{Convert, convert_args};
use crate::error::CtlResult;

/// Arguments of `gateway`.
#[derive(Debug, Args)]
pub struct GatewayArgs {
    /// Address to listen on. Any but loopback needs TLS, and --tokens, --oidc or --client-certificates.
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:7480")]
    pub listen: SocketAddr,
    /// The server's certificate chain (PEM).
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    pub tls_cert: Option<PathBuf>,
    /// The server's private key (PEM).
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub tls_key: Option<PathBuf>,
    /// YAML file of bearer tokens and their roles.
    #[arg(long, value_name = "FILE")]
    pub tokens: Option<PathBuf>,
    /// Accept certificates from the cluster's CA, with the role that they name.
    #[arg(long)]
    pub client_certificates: bool,
    /// Let pages of this web origin call the gateway, such as `https://app.example.com`. May be repeated.
    #[arg(long, value_name = "ORIGIN")]
    pub allow_origin: Vec<String>,
    /// Largest request body.
    #[arg(long, value_name = "KIB", default_value_t = 1024, value_parser = value_parser!(u32).range(1..=65_536))]
    pub max_body_kib: u32,
    /// Requests in progress; further ones get 429.
    #[arg(long, value_name = "N", default_value_t = 256, value_parser = value_parser!(u16).range(1..))]
    pub max_requests: u16,
    /// Open event streams; further ones get 429.
    #[arg(long, value_name = "N", default_value_t = 64)]
    pub max_subscriptions: u16,
}

convert_args! {
    GatewayArgs, "", {
        listen, tls_cert, tls_key, tokens, client_certificates, allow_origin, max_body_kib, max_requests,
        max_subscriptions,
    }
}

/// Prints the URL, and serves until SIGTERM or SIGINT.
pub async fn run(app: &App, args: GatewayArgs) -> CtlResult {
    private::run(app, args.convert()).await
}
