//! One reading of the coordinator's state and of every node's metrics.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use ringfleet_client::CallError;
use ringfleet_env::Instant;
use ringfleet_proto::control::{AdminAnswer, AdminVerb, Directory, MemberView, MigrationInfo, NodeInfo, RefusalCode};

use crate::app::{Cluster, call_error, unexpected};
use crate::error::CtlResult;
use crate::health::ClusterState;
use crate::hot_keys::{HotKey, HotKeys};
use crate::metrics::Metrics;
use crate::query;

/// A node that takes longer is shown without rates.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(2);
/// Concurrent scrapes, well below the usual limit on open files.
const SCRAPES_MAX: usize = 256;
const HOTTEST_KEY: &str = "ringfleet_set_hottest_key_messages_per_second";

pub(crate) struct Scrape {
    pub at: Instant,
    pub metrics: Metrics,
}

pub(crate) struct Sample {
    pub state: ClusterState,
    pub directory: Arc<Directory>,
    pub migrations: Vec<MigrationInfo>,
    /// By incarnation, so that counters are never compared across a restart.
    pub scrapes: BTreeMap<u64, CtlResult<Scrape>>,
    pub hot_keys: Vec<HotKey>,
}

impl Sample {
    /// The directory of `previous` is reused unless the placement has changed.
    pub(crate) async fn take(cluster: &mut Cluster, timeout: Duration, previous: Option<&Self>) -> CtlResult<Self> {
        cluster.deadline = cluster.env.now() + timeout;
        let state = ClusterState::read(cluster).await?;
        let directory = match previous {
            Some(previous) if previous.directory.index == state.status.index => previous.directory.clone(),
            _ => Arc::new(query::directory(cluster).await?),
        };
        let migrations = migrations(cluster).await?;
        let pages = state.live_nodes().map(|node| scrape(cluster, node));
        let pages: Vec<_> = stream::iter(pages).buffer_unordered(SCRAPES_MAX).collect().await;
        // Only now, or the time that one large page takes to parse would count against the timeouts of the others.
        let parse = |(at, text): (_, String)| Scrape { at, metrics: Metrics::parse(&text) };
        let scrapes: BTreeMap<_, _> =
            pages.into_iter().map(|(incarnation, page)| (incarnation, page.map(parse))).collect();
        let has_hot_keys = |member: &MemberView| {
            let scrape = scrapes.get(&member.incarnation).and_then(|scrape| scrape.as_ref().ok());
            scrape.is_some_and(|scrape| scrape.metrics.named(HOTTEST_KEY).any(|sample| sample.value > 0.0))
        };
        let known = previous.map_or(&[][..], |previous| &previous.hot_keys);
        let hot_keys = HotKeys::read(cluster, &directory, None, has_hot_keys, known).await.keys;
        Ok(Self { state, directory, migrations, scrapes, hot_keys })
    }

    pub(crate) fn scrape(&self, incarnation: u64) -> Option<&Scrape> {
        self.scrapes.get(&incarnation)?.as_ref().ok()
    }
}

/// Running migrations first, then the most recent.
async fn migrations(cluster: &Cluster) -> CtlResult<Vec<MigrationInfo>> {
    let attempt = "listing migrations";
    match cluster.client.call(AdminVerb::Migrations { id: None }, cluster.time_left()).await {
        Ok(AdminAnswer::Migrations(mut all)) => {
            all.sort_by_key(|migration| (migration.finished, std::cmp::Reverse(migration.id)));
            Ok(all)
        }
        Ok(other) => Err(unexpected(attempt, &other)),
        Err(CallError::Refused(refusal)) if refusal.code == RefusalCode::UpgradeRequired => Ok(Vec::new()),
        Err(error) => Err(call_error(attempt, &error)),
    }
}

async fn scrape(cluster: &Cluster, node: &NodeInfo) -> (u64, CtlResult<(Instant, String)>) {
    let page = query::page(cluster, node.into(), "/metrics?detail=device", SCRAPE_TIMEOUT).await;
    (node.incarnation, page.map(|text| (cluster.env.now(), text)))
}
