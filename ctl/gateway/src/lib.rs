//! The server behind `ringfleet gateway`: JSON over HTTP to a cluster's actors, and topics as server-sent events.
//! Internal to Ringfleet: its API may change in any release.
//!
//! It learns sets and message layouts from the cluster, so it needs none of the actor types linked in.

mod actors;
mod batch;
mod browser;
mod connections;
mod credentials;
mod error;
mod health;
mod metrics;
mod openapi;
mod readiness;
mod request;
mod routes;
mod server;
mod sessions;
mod tickets;
mod topics;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

pub use server::Gateway;

/// Where the gateway listens, whom it admits, and its limits.
#[derive(Clone, Debug)]
pub struct Options {
    /// An address other than loopback needs `tls`, and `tokens` or `client_ca`.
    pub listen: SocketAddr,
    /// Where to serve probes and metrics, without TLS or credentials.
    pub health: Option<SocketAddr>,
    /// The server's certificate chain and private key, as PEM files.
    pub tls: Option<(PathBuf, PathBuf)>,
    /// A YAML file of bearer tokens and their roles.
    pub tokens: Option<PathBuf>,
    /// Admits client certificates that this CA issued for `cluster`.
    pub client_ca: Option<PathBuf>,
    /// The name of the cluster.
    pub cluster: String,
    /// The web origins whose pages may call the gateway.
    pub allowed_origins: Vec<String>,
    /// The timeout of a request that names none.
    pub timeout: Duration,
    /// The largest request body.
    pub body_bytes_max: usize,
    /// Requests in progress. One more gets 429.
    pub requests_max: usize,
    /// Open event streams. One more gets 429.
    pub subscriptions_max: usize,
    /// Open connections. One more closes the connection that has been idle longest.
    pub connections_max: usize,
    /// How long a connection may take to send the headers of its next request.
    pub idle_timeout: Duration,
}

impl Options {
    fn needs_credentials(&self) -> bool {
        self.tokens.is_some() || self.client_ca.is_some()
    }
}
