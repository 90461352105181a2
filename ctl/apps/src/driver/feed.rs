//! What the applications on a file of records share: their manifests, the pace of their stream, and reading all states.

use std::ops::Range;
use std::time::Duration;

use ringfleet_actor::{Accepts, AnyActor, AnyMessage, TypeDescriptor};
use ringfleet_config::error::{CtlError, CtlResult, chain};
use ringfleet_env::Instant;

use super::Stage;
use super::stream::{BATCH, STALL_PATIENCE, tell_batch};

/// A short input is cut into this many batches, so that the faults meet some of them.
const BATCHES_MIN: usize = 64;
/// Watermarks in a stream.
const WATERMARKS: usize = 16;
/// How long a whole stream would take at the pace that it keeps while faults are injected.
const FAULT_SPAN: Duration = Duration::from_secs(40);

/// For each type, the manifest of a set with its name and with hashed keys.
pub(crate) fn hashed_sets(types: &[&TypeDescriptor]) -> String {
    let set = |name| {
        format!(
            "apiVersion: ringfleet.io/v1alpha1\nkind: ActorSet\nmetadata:\n  name: {name}\nspec:\n  type: {name}\n  \
             keys: hashed\n  shards: 12\n  restart: stop\n"
        )
    };
    Vec::from_iter(types.iter().map(|it| set(it.name))).join("---\n")
}

/// A stream of so many records.
pub(crate) struct Feed<'a> {
    stage: Stage<'a>,
    total: usize,
    started: Instant,
}

impl<'a> Feed<'a> {
    pub(crate) fn new(stage: &Stage<'a>, total: usize) -> Self {
        Self { stage: *stage, total, started: stage.env.now() }
    }

    /// Cuts a part of the stream into batches, and says of each whether a watermark follows. One follows the stream's last batch.
    pub(crate) fn batches(&self, part: Range<usize>) -> impl Iterator<Item = (Range<usize>, bool)> + use<> {
        let (total, end, size) = (self.total, part.end, (self.total / BATCHES_MIN).clamp(1, BATCH));
        part.step_by(size).map(move |first| {
            let batch = first..end.min(first + size);
            let has_watermark = batch.start * WATERMARKS / total != batch.end * WATERMARKS / total;
            (batch, has_watermark)
        })
    }

    /// Tells actors in the set that is named like their type.
    pub(crate) async fn tell<A: Accepts<M>, M: AnyMessage>(&self, batch: &[(u64, M)]) -> CtlResult {
        let (Stage { env, session, .. }, attempt) = (self.stage, format!("telling {}", A::TYPE_NAME));
        let set = session.set(A::TYPE_NAME).await.map_err(|error| CtlError::failed(&attempt, chain(&error)))?;
        tell_batch(env, session, &attempt, set, batch).await
    }

    pub(crate) async fn broadcast<A: Accepts<M>, M: AnyMessage>(&self, message: &M) -> CtlResult {
        let (Stage { env, session, .. }, attempt) = (self.stage, format!("broadcasting to {}", A::TYPE_NAME));
        let told = env.timeout(STALL_PATIENCE, session.broadcast_to::<A, M>(A::TYPE_NAME, message)).await;
        let told =
            told.map_err(|elapsed| CtlError::unreachable(&attempt, format!("no room for messages: {elapsed}")))?;
        told.map_err(|error| CtlError::failed(&attempt, chain(&error)))
    }

    /// Notes that a batch has been told, and keeps the pace.
    pub(crate) async fn told(&self, batch: &Range<usize>) {
        let Stage { env, progress, half_way, span_min, .. } = self.stage;
        let share = |records: usize| records as f64 / self.total as f64;
        progress.told(batch.end as u64);
        if batch.end * 8 >= self.total {
            half_way.reach();
        }
        half_way.linger(env, FAULT_SPAN.mul_f64(share(batch.len()))).await;
        env.sleep_until(self.started + span_min.unwrap_or_default().mul_f64(share(batch.end))).await;
    }

    /// Waits until the faults are over.
    pub(crate) async fn half_way(&self) {
        self.stage.half_way.reach();
        self.stage.half_way.wait_done().await;
    }
}

/// The keys and states of the set that is named like its type, in the order of the keys.
///
/// # Errors
/// The export failed, or an actor has.
pub(crate) async fn states<A: AnyActor>(stage: &Stage<'_>) -> CtlResult<Vec<(u64, A)>> {
    let failed = |cause: String| CtlError::failed(format!("exporting {}", A::TYPE_NAME), cause);
    let set = stage.session.set(A::TYPE_NAME).await.map_err(|error| failed(chain(&error)))?;
    let mut export = stage.session.export(set, STALL_PATIENCE).map_err(|error| failed(chain(&error)))?;
    let mut states = Vec::new();
    while let Some(batch) = export.next().await.map_err(|error| failed(chain(&error)))? {
        for row in batch.iter() {
            if let Some(failure) = row.failure {
                return Err(failed(format!("actor {:#x} has failed: {failure:?}", row.key)));
            }
            let state = row.state.get(..size_of::<A>()).and_then(A::from_bytes);
            states.push((row.key, state.ok_or_else(|| failed(format!("actor {:#x} has another layout", row.key)))?));
        }
    }
    states.sort_unstable_by_key(|(key, _)| *key);
    Ok(states)
}

/// The first item in which two lists differ.
pub(crate) fn difference<T: PartialEq + std::fmt::Debug>(
    what: &str,
    ours: impl IntoIterator<Item = T>,
    reference: impl IntoIterator<Item = T>,
) -> Option<String> {
    let (mut ours, mut reference) = (ours.into_iter(), reference.into_iter());
    let pairs = std::iter::from_fn(|| Some((ours.next(), reference.next())));
    let mut pairs = pairs.take_while(|(a, b)| a.is_some() || b.is_some()).enumerate();
    pairs.find(|(_, (a, b))| a != b).map(|(at, (a, b))| format!("{what} {at} is {a:?} instead of {b:?}"))
}
