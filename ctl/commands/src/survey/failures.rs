//! The failed actors of each set, for the console.
//!
//! No metric counts them, and finding them scans a set. So a set is scanned again only when the cluster's counters of failures or its
//! placement have changed, or after a minute, and never for more than a tenth of the time.

use std::collections::BTreeMap;
use std::time::Duration;

use ringfleet_client::Session;
use ringfleet_config::keys;
use ringfleet_env::Instant;
use ringfleet_proto::control::SetView;
use ringfleet_records::Key;
use serde::Serialize;
use serde_json::{Value, json};

use super::sample::Sample;
use crate::actor_types::key_error;
use crate::app::Cluster;
use crate::cmd::inspect::{FailureRow, OpenSet, stream_error};
use crate::cmd::tell::open_session;
use crate::error::{CtlError, CtlResult, chain};

const ATTEMPT: &str = "listing failed actors";
const AGE_MAX: Duration = Duration::from_secs(60);
/// A set rests for so many times as long as its scan took.
const REST_FACTOR: u32 = 10;
/// No further scan begins after this, because the console's other questions wait meanwhile.
const TURN: Duration = Duration::from_millis(500);
const SCAN_MAX: Duration = Duration::from_secs(4);
/// The others of a set are only counted.
const LISTED_MAX: usize = 20;

/// Changes whenever the failed actors may have: the placement's index, and the counters of failures and restarts.
type Signature = (u64, i128, i128);

#[derive(Serialize)]
struct FailedActor {
    #[serde(flatten)]
    key: Key,
    unix_ms: u64,
    #[serde(flatten)]
    failure: FailureRow,
}

#[derive(Default, Serialize)]
struct Found {
    set: String,
    count: u64,
    actors: Vec<FailedActor>,
    /// Why the scan did not finish; `count` is then a lower bound.
    error: Option<String>,
}

struct Scan {
    found: Found,
    signature: Signature,
    ended: Instant,
    took: Duration,
}

impl Scan {
    fn is_due(&self, signature: Signature, now: Instant) -> bool {
        let age = now - self.ended;
        age >= self.took * REST_FACTOR && (signature != self.signature || age >= AGE_MAX || self.found.error.is_some())
    }
}

/// The last scan of each set.
#[derive(Default)]
pub(super) struct Failures {
    session: Option<Session>,
    by_set: BTreeMap<u16, Scan>,
}

impl Failures {
    /// Scans the sets that are due, oldest first, and returns those with a failed actor or an unfinished scan.
    pub(super) async fn read(&mut self, cluster: &mut Cluster, sample: &Sample) -> Value {
        let total = |name| sample.scrapes.values().flatten().map(|scrape| scrape.metrics.sum(name)).sum();
        let (failures, restarts) = (total("ringfleet_worker_failures_total"), total("ringfleet_worker_restarts_total"));
        let (signature, began) = ((sample.directory.index, failures, restarts), cluster.env.now());
        // A set of another tenant has a slash in its name, and may not be read.
        let own = Vec::from_iter(sample.directory.sets.iter().filter(|set| !set.name.contains('/')));
        self.by_set.retain(|id, _| own.iter().any(|set| set.set == *id));
        let is_due = |set: &&SetView| self.by_set.get(&set.set).is_none_or(|scan| scan.is_due(signature, began));
        let mut due = Vec::from_iter(own.into_iter().filter(is_due));
        due.sort_by_key(|set| self.by_set.get(&set.set).map(|scan| scan.ended));
        for set in due {
            let (env, mut found) = (cluster.env.clone(), Found { set: set.name.clone(), ..Found::default() });
            let start = env.now();
            if start - began > TURN {
                break;
            }
            cluster.deadline = start + SCAN_MAX;
            found.error = match env.timeout(SCAN_MAX, self.scan(cluster, &mut found)).await {
                Ok(Ok(())) => None,
                Ok(Err(error)) => {
                    self.session = None;
                    Some(error.text)
                }
                Err(_) => Some(format!("the scan took more than {} s", SCAN_MAX.as_secs())),
            };
            self.by_set.insert(set.set, Scan { found, signature, ended: env.now(), took: env.now() - start });
        }
        let found = self.by_set.values().map(|scan| &scan.found);
        json!(Vec::from_iter(found.filter(|found| found.count > 0 || found.error.is_some())))
    }

    async fn scan(&mut self, cluster: &Cluster, found: &mut Found) -> CtlResult {
        let session = match &self.session {
            Some(session) => session.clone(),
            None => self.session.insert(open_session(cluster).await?).clone(),
        };
        let OpenSet { session, set, ty } = OpenSet::find(session, cluster, ATTEMPT, &found.set).await?;
        let failed = session.failed_actors(set.set_id(), SCAN_MAX);
        let mut failed = failed.map_err(|error| CtlError::refused(ATTEMPT, chain(&error)))?;
        while let Some(batch) = failed.next().await.map_err(|error| stream_error(ATTEMPT, &error))? {
            found.count += batch.len() as u64;
            let listed = Vec::from_iter(batch.iter().take(LISTED_MAX - found.actors.len()).map(|actor| actor.key));
            let keys = keys::shown(&session, set.set_id(), &listed, SCAN_MAX).await;
            let keys = keys.map_err(|error| key_error(ATTEMPT, &error))?;
            found.actors.extend(batch.iter().zip(keys).map(|(actor, key)| FailedActor {
                key,
                unix_ms: actor.timestamp.wall_ms(),
                failure: FailureRow::of(&ty, actor.failure.unwrap_or_default()),
            }));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_is_scanned_after_a_change_or_a_minute_and_rests_ten_times_as_long_as_it_took() {
        let at = |seconds: u64| Instant::from_ns(seconds * 1_000_000_000);
        let (same, changed) = ((1, 0, 0), (1, 1, 0));
        let scan = Scan { found: Found::default(), signature: same, ended: at(0), took: Duration::from_secs(1) };
        let due = [(changed, 9), (changed, 10), (same, 59), (same, 60)].map(|(now, age)| scan.is_due(now, at(age)));
        assert_eq!(due, [false, true, false, true]);
    }
}
