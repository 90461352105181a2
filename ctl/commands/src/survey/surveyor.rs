//! Answers the console's questions about the cluster. All browsers share each reading, and none is taken while nobody asks.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use ringfleet_env::Instant;
use ringfleet_gateway::console::{Question, Subject};
use ringfleet_proto::control::tenants::TENANTS_MAX;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::failures::Failures;
use super::report::Report;
use super::sample::Sample;
use super::shard_map::ShardMap;
use crate::app::Cluster;
use crate::error::{CtlError, CtlResult};
use crate::out::Format;
use crate::safe_mode::SafeGpu;

/// How long a reading is reused. Browsers ask every 2 s, and one alone should get a new reading each time.
const OVERVIEW_AGE_MAX: Duration = Duration::from_millis(1900);
const DEAD_LETTERS_AGE_MAX: Duration = Duration::from_secs(5);
/// A rate over a longer time would not be shown as current.
const RATE_SPAN_MAX: Duration = Duration::from_secs(30);
/// A coordinator that takes longer counts as lost. An election fits in.
const READ_TIMEOUT: Duration = Duration::from_secs(4);
/// Finished migrations, and checkpoints of each group, beyond these are left out.
const HISTORY_MAX: usize = 50;

type Answer = Result<Arc<Value>, String>;

/// An answer, and when it was complete.
type Kept = Option<(Instant, Answer)>;

/// Reads the dead letters in this format.
pub(crate) trait DeadLetters: AsyncFn(&Cluster, Format) -> CtlResult<String> {}

impl<F: AsyncFn(&Cluster, Format) -> CtlResult<String>> DeadLetters for F {}

struct Surveyor {
    cluster: Cluster,
    previous: Option<(Instant, Sample)>,
    overview: Kept,
    /// The map that the overview names.
    shards: Arc<Value>,
    dead_letters: Kept,
    tables: Kept,
    types: Kept,
    connectors: Kept,
    failures: Failures,
}

/// Runs until it is dropped. Each tenant has its own readings, which the cluster has cut to that tenant (C11).
pub(crate) async fn answer(
    cluster: Cluster,
    mut questions: mpsc::Receiver<Question>,
    dead_letters: impl DeadLetters,
) -> Infallible {
    let mut surveyors = BTreeMap::new();
    while let Some(Question { subject, tenant, answer }) = questions.recv().await {
        if answer.is_closed() {
            continue;
        }
        if surveyors.len() > TENANTS_MAX {
            surveyors.clear();
        }
        let surveyor = surveyors.entry(tenant).or_insert_with_key(|tenant| {
            let (client, env) = (cluster.client.for_tenant(tenant), cluster.env.clone());
            Surveyor::new(Cluster { client, env, deadline: cluster.deadline })
        });
        let reading = match subject {
            Subject::Overview => surveyor.overview().await,
            Subject::Shards => surveyor.overview().await.map(|_| surveyor.shards.clone()),
            Subject::DeadLetters => surveyor.dead_letters(&dead_letters).await,
            Subject::Failures => surveyor.failures().await,
            Subject::Tables => surveyor.tables().await,
            Subject::Types => surveyor.types().await,
            Subject::Connectors => surveyor.connectors().await,
        };
        // The request may have ended meanwhile.
        let _ = answer.send(reading);
    }
    std::future::pending().await
}

impl Surveyor {
    fn new(cluster: Cluster) -> Self {
        Self {
            cluster,
            previous: None,
            overview: None,
            shards: Arc::default(),
            dead_letters: None,
            tables: None,
            types: None,
            connectors: None,
            failures: Failures::default(),
        }
    }

    fn recent(&self, kept: &Kept, age_max: Duration) -> Option<Answer> {
        kept.as_ref().filter(|(at, _)| self.cluster.env.now() - *at < age_max).map(|(_, answer)| answer.clone())
    }

    async fn overview(&mut self) -> Answer {
        if let Some(answer) = self.recent(&self.overview, OVERVIEW_AGE_MAX) {
            return answer;
        }
        let answer = self.read_overview().await.map(Arc::new).map_err(|error| error.text);
        self.overview.insert((self.cluster.env.now(), answer)).1.clone()
    }

    async fn read_overview(&mut self) -> CtlResult<Value> {
        let now = self.cluster.env.now();
        let before = self.previous.take().filter(|(at, _)| now - *at < RATE_SPAN_MAX).map(|(_, sample)| sample);
        let sample = Sample::take(&mut self.cluster, READ_TIMEOUT, before.as_ref()).await?;
        if !before.as_ref().is_some_and(|before| Arc::ptr_eq(&before.directory, &sample.directory)) {
            let map = ShardMap::of(&sample.directory);
            let version = map.version();
            if self.shards["version"] != version {
                let mut shards = json!(map);
                shards["version"] = version.into();
                self.shards = Arc::new(shards);
            }
        }
        let mut report = Report::new(before.as_ref(), &sample);
        let running = report.migrations.iter().filter(|migration| !migration.finished).count();
        report.migrations.truncate(running + HISTORY_MAX);
        let mut overview = json!(report);
        overview["unix_ms"] = self.cluster.env.wall_ms().into();
        overview["shards_version"] = self.shards["version"].clone();
        describe(&sample, &mut overview);
        self.previous = Some((now, sample));
        Ok(overview)
    }

    async fn failures(&mut self) -> Answer {
        self.overview().await?;
        let (_, sample) = self.previous.as_ref().ok_or("the cluster has not been read yet")?;
        Ok(Arc::new(self.failures.read(&mut self.cluster, sample).await))
    }

    async fn tables(&mut self) -> Answer {
        if let Some(answer) = self.recent(&self.tables, OVERVIEW_AGE_MAX) {
            return answer;
        }
        self.cluster.deadline = self.cluster.env.now() + READ_TIMEOUT;
        let answer = crate::cmd::table::for_console(&self.cluster).await.map(Arc::new).map_err(|error| error.text);
        self.tables.insert((self.cluster.env.now(), answer)).1.clone()
    }

    async fn types(&mut self) -> Answer {
        if let Some(answer) = self.recent(&self.types, OVERVIEW_AGE_MAX) {
            return answer;
        }
        self.cluster.deadline = self.cluster.env.now() + READ_TIMEOUT;
        let types = crate::cmd::uploads::all(&self.cluster).await;
        let answer = types.map(|types| Arc::new(json!(types))).map_err(|error| error.text);
        self.types.insert((self.cluster.env.now(), answer)).1.clone()
    }

    async fn connectors(&mut self) -> Answer {
        if let Some(answer) = self.recent(&self.connectors, OVERVIEW_AGE_MAX) {
            return answer;
        }
        self.cluster.deadline = self.cluster.env.now() + READ_TIMEOUT;
        let reports = crate::cmd::connector::reports(&self.cluster).await;
        let answer = reports.map(|reports| Arc::new(serde_json::json!(reports))).map_err(|error| error.text);
        self.connectors.insert((self.cluster.env.now(), answer)).1.clone()
    }

    async fn dead_letters(&mut self, read: &impl DeadLetters) -> Answer {
        if let Some(answer) = self.recent(&self.dead_letters, DEAD_LETTERS_AGE_MAX) {
            return answer;
        }
        self.cluster.deadline = self.cluster.env.now() + READ_TIMEOUT;
        let rows = read(&self.cluster, Format::Json).await.and_then(|text| {
            serde_json::from_str(&text).map_err(|error| CtlError::failed("listing dead letters", error))
        });
        let answer = rows.map(Arc::new).map_err(|error| error.text);
        self.dead_letters.insert((self.cluster.env.now(), answer)).1.clone()
    }
}

/// Adds what `top` does not show.
fn describe(sample: &Sample, overview: &mut Value) {
    let state = &sample.state;
    let members = state.nodes.iter().map(|node| {
        let metrics = sample.scrape(node.incarnation).map(|scrape| &scrape.metrics);
        let devices = node.devices.iter().map(|device| {
            let is_lost = node.devices_lost.contains(&device.index);
            json!({
                "index": device.index, "kind": device.kind, "workers": device.workers, "lost": is_lost,
                "safe_mode": SafeGpu::of_device(metrics, &device.gpus),
            })
        });
        json!({ "name": node.name, "state": node.state, "address": node.data_addr, "devices": Vec::from_iter(devices) })
    });
    let sets = sample.directory.sets.iter();
    let sets = sets.map(|set| json!({ "name": set.name, "type": set.actor_type, "durability": set.durability }));
    let groups = state.groups.iter().map(|group| {
        let checkpoints = Vec::from_iter(group.checkpoints.iter().rev().take(HISTORY_MAX));
        json!({
            "name": group.name, "sets": group.sets, "interval_ms": group.interval_ms, "serving": group.serving,
            "checkpoints": checkpoints, "recovery": group.recovery, "problems": group.problems,
        })
    });
    overview["members"] = members.collect();
    overview["specs"] = sets.collect();
    overview["groups"] = groups.collect();
    overview["coordinators"] = json!(state.coordinators);
}
