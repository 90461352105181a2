//! Waiting for migrations, with progress on stderr.

use std::time::Duration;

use clap::Args;
use ringfleet_env::Instant;

use crate::app::Cluster;
use crate::error::{CtlError, CtlResult};
use crate::out;

/// Bounds of the time between two polls, which grows with the time waited.
const POLL: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(250));
/// The least time between two progress lines.
const PROGRESS_EVERY: Duration = Duration::from_secs(1);

/// Whether to wait, and how long.
#[derive(Debug, Args)]
pub struct WaitArgs {
    /// Return once the coordinators have accepted the request.
    #[arg(long)]
    pub no_wait: bool,
    /// How long to wait for shards to move; --deadline applies to each request.
    #[arg(long, value_name = "TIME", value_parser = crate::args::duration, default_value = "30m")]
    pub timeout: Duration,
}

/// Paces a polling loop.
#[derive(Debug)]
pub struct Waiter {
    /// The cluster, with a new deadline after every pause.
    pub cluster: Cluster,
    per_request: Duration,
    timeout: Duration,
    started: Instant,
    shown: (Instant, String),
    /// The command that shows further progress.
    follow: &'static str,
}

impl Waiter {
    /// Each request gets the time that `cluster` has left now.
    pub fn new(cluster: &Cluster, timeout: Duration) -> Self {
        let (started, per_request) = (cluster.env.now(), cluster.time_left());
        let cluster = Cluster { client: cluster.client.clone(), env: cluster.env.clone(), deadline: cluster.deadline };
        Self {
            cluster,
            per_request,
            timeout,
            started,
            shown: (started, String::new()),
            follow: "ringfleet get migrations",
        }
    }

    pub(crate) fn followed_by(self, follow: &'static str) -> Self {
        Self { follow, ..self }
    }

    /// Shows `progress` if it is due, and sleeps until the next poll.
    pub async fn pause(&mut self, attempt: &str, progress: String) -> CtlResult {
        let now = self.cluster.env.now();
        if now - self.started >= self.timeout {
            let cause = format!("timed out ({progress}); the cluster continues, see `{}`", self.follow);
            return Err(CtlError::unreachable(attempt, cause));
        }
        if now - self.shown.0 >= PROGRESS_EVERY && progress != self.shown.1 {
            out::say(format_args!("{attempt}: {progress}"));
            self.shown = (now, progress);
        }
        self.cluster.env.sleep(((now - self.started) / 20).clamp(POLL.0, POLL.1)).await;
        self.cluster.deadline = self.cluster.env.now() + self.per_request;
        Ok(())
    }
}

/// `1 shard`, `2 shards`.
pub fn shards(count: u32) -> String {
    format!("{count} {}", if count == 1 { "shard" } else { "shards" })
}
