//! The lease on a set's watermark of a *feed*: a load or table with event time and without a producer.
//!
//! It is the entry [`FEED_NAME`] of the set's first shard, which a volatile set has too, and which a guest may hold. Its holder raises a
//! counter of heartbeats, which is odd while the feed runs. So a rival compares no clocks: it watches the counter.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use ringfleet_env::TaskHandle;
use ringfleet_proto::producer::{Entry, FEED_NAME, Holder};
use ringfleet_proto::wire::producers::Verb;
use tokio::sync::Notify;

use super::ProducerError;
use super::names::ask_all;
use super::ownership::not_owner;
use crate::client::Client;
use crate::event_time::END_MS;
use crate::session::Session;

/// The entry's partitions: the heartbeats, and the highest watermark of the feeds since the last one that ended event time.
const BEATS: u32 = 0;
const WATERMARK: u32 = 1;

const BEAT_EVERY: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// A holder without a heartbeat for this long counts as dead.
const LAPSES_AFTER: Duration = Duration::from_secs(5);

fn position(entry: &Entry, partition: u32) -> u64 {
    entry.positions.get(&partition).copied().unwrap_or(0)
}

fn is_running(entry: &Entry) -> bool {
    position(entry, BEATS) % 2 == 1
}

fn fed_by_another(set: &str) -> ProducerError {
    not_owner(format!(
        "the watermark of set {set} belongs to a load or table that is running, and a second source would close its windows; send the \
         rows without event time, or wait for its end"
    ))
}

async fn ask_first(session: &Session, verb: Verb, entry: Entry) -> Result<Vec<Entry>, ProducerError> {
    Ok(session.shared.round(verb, entry, vec![0]).await?.into_iter().flat_map(|answer| answer.entries).collect())
}

/// Returns the entry once no feed runs, and fails if one shows that it is alive.
async fn await_vacancy(session: &Session, set: &str) -> Result<Entry, ProducerError> {
    // Time in which the shard does not answer is no evidence, since the holder cannot beat either.
    let (env, mut first, mut watched) = (&session.shared.env, None, Duration::ZERO);
    loop {
        let entries = ask_first(session, Verb::Watermarks, Entry::default()).await?;
        let entry = entries.into_iter().find(|it| it.name == FEED_NAME).unwrap_or_default();
        let beat = (entry.era, position(&entry, BEATS));
        if is_running(&entry) && beat != *first.get_or_insert(beat) {
            return Err(fed_by_another(set));
        }
        if !is_running(&entry) || watched >= LAPSES_AFTER {
            return Ok(entry);
        }
        env.sleep(LOOK_EVERY).await;
        watched += LOOK_EVERY;
    }
}

/// Beside nodes of an earlier release there is no lease.
fn unless_unsupported<T: Default>(result: Result<T, ProducerError>) -> Result<T, ProducerError> {
    match result {
        Err(ProducerError::Unsupported { .. }) => Ok(T::default()),
        other => other,
    }
}

/// The entry, and the session that holds it.
struct Held {
    session: Session,
    entry: Entry,
}

impl Held {
    async fn beat(&mut self, beats: u64, watermark_ms: u64) -> Result<(), ProducerError> {
        let beats = position(&self.entry, BEATS).wrapping_add(beats);
        let open_ms = position(&self.entry, WATERMARK).max(if watermark_ms == END_MS { 0 } else { watermark_ms });
        self.entry.positions = [(BEATS, beats), (WATERMARK, open_ms)].into();
        ask_first(&self.session, Verb::Advance, self.entry.clone()).await.map(drop)
    }

    /// After the last watermark, a new era voids the positions.
    async fn release(mut self, watermark_ms: u64) -> Result<(), ProducerError> {
        if watermark_ms != END_MS {
            return self.beat(1, watermark_ms).await;
        }
        let next = Entry { era: self.entry.era.saturating_add(1), ..self.entry };
        ask_first(&self.session, Verb::Claim, next).await.map(drop)
    }
}

/// What a [`Lease`] shares with the task that renews it.
#[derive(Debug, Default)]
struct Tenure {
    watermark_ms: AtomicU64,
    is_lost: AtomicBool,
    release: Notify,
}

/// If it is dropped without a [release](Lease::release), it lapses.
#[derive(Debug)]
pub(super) struct Lease {
    tenure: Arc<Tenure>,
    task: TaskHandle,
}

impl Lease {
    /// Returns it with the watermark at which earlier feeds have left event time open, or 0.
    pub(super) async fn take(
        client: &Client,
        set: &str,
        limit: Duration,
    ) -> Result<(Option<Self>, u64), ProducerError> {
        let Some(held) = client.hold(set, limit).await? else { return Ok((None, 0)) };
        let (tenure, open_ms) = (Arc::<Tenure>::default(), position(&held.entry, WATERMARK));
        let renewing = renew(client.clone(), (set.to_owned(), limit), held, tenure.clone());
        Ok((Some(Self { tenure, task: client.env().spawn("watermark lease", renewing).abort_on_drop() }), open_ms))
    }

    /// Notes a watermark that is about to be sent. Fails if another feed has taken over, as it may from a process that was suspended.
    pub(super) fn note(&self, set: &str, watermark_ms: u64) -> Result<(), ProducerError> {
        if self.tenure.is_lost.load(Ordering::Relaxed) {
            return Err(fed_by_another(set));
        }
        self.tenure.watermark_ms.fetch_max(watermark_ms, Ordering::Relaxed);
        Ok(())
    }

    pub(super) async fn release(self, client: &Client) {
        self.tenure.release.notify_one();
        let _ = client.env().timeout(LAPSES_AFTER, self.task).await;
    }
}

async fn renew(client: Client, (set, limit): (String, Duration), mut held: Held, tenure: Arc<Tenure>) {
    let watermark_ms = || tenure.watermark_ms.load(Ordering::Relaxed);
    while client.env().timeout(BEAT_EVERY, tenure.release.notified()).await.is_err() {
        // It is fenced also if the shard has lost its state, and the entry with that.
        if held.beat(2, watermark_ms()).await.is_err() {
            match client.hold(&set, limit).await {
                Ok(Some(again)) => held = again,
                Err(ProducerError::NotOwner { .. }) => return tenure.is_lost.store(true, Ordering::Relaxed),
                Ok(None) | Err(_) => {}
            }
        }
    }
    if let Err(error) = held.release(watermark_ms()).await {
        tracing::debug!(set, %error, "the lease on a watermark is left to lapse");
    }
}

impl Client {
    /// `None` if the set cannot keep the entry.
    async fn hold(&self, set: &str, limit: Duration) -> Result<Option<Held>, ProducerError> {
        let attempt = || async move {
            let (session, _) = self.producer_session(set, FEED_NAME, limit).await?;
            let vacant = await_vacancy(&session, set).await?;
            let holder = Holder { token: session.id().0, session: session.id().0 };
            // As a forgotten name it is in no list, and gives its place to a producer that needs it.
            let claim = Entry { name: FEED_NAME.to_owned(), holder, is_forgotten: true, ..vacant };
            let claiming = async {
                let Some(entry) = ask_first(&session, Verb::Claim, claim).await?.pop() else { return Ok(None) };
                let mut held = Held { session: session.clone(), entry };
                held.beat(if is_running(&held.entry) { 2 } else { 1 }, 0).await?;
                Ok(Some(held))
            };
            match claiming.await {
                Err(ProducerError::Fenced { .. }) => Err(ProducerError::Rewind { reason: "a rival was faster".into() }),
                claimed => claimed,
            }
        };
        unless_unsupported(self.until_done(set, limit.saturating_add(LAPSES_AFTER), attempt).await)
    }

    /// Fails while a feed runs. Returns the watermark at which feeds have left event time open, or 0.
    pub(super) async fn check_unfed(&self, set: &str, limit: Duration) -> Result<u64, ProducerError> {
        let attempt = || async move {
            let (session, _) = self.producer_session(set, FEED_NAME, limit).await?;
            Ok(position(&await_vacancy(&session, set).await?, WATERMARK))
        };
        unless_unsupported(self.until_done(set, limit.saturating_add(LAPSES_AFTER), attempt).await)
    }

    /// What a guest may know of the set's producers: their reserved partitions on the first shard, without names.
    pub(super) async fn unnamed_producers(&self, set: &str, limit: Duration) -> Result<Vec<Entry>, ProducerError> {
        let attempt = || async move {
            let (session, _) = self.producer_session(set, FEED_NAME, limit).await?;
            let mut entries = ask_first(&session, Verb::Watermarks, Entry::default()).await?;
            entries.retain(|it| it.name != FEED_NAME);
            Ok(entries)
        };
        self.until_done(set, limit, attempt).await
    }

    /// Whether every node with a shard of the set speaks data protocol 8, which came with feeds and imports.
    #[doc(hidden)]
    pub async fn takes_imports(&self, set: &str, limit: Duration) -> Result<bool, ProducerError> {
        match self.watermark_faults(set, limit).await {
            Err(ProducerError::Unsupported { .. }) => Ok(false),
            answered => answered.map(|_| true),
        }
    }

    /// For each shard, when its node last heard that a handler of the set had faulted on a watermark, or 0.
    pub(crate) async fn watermark_faults(&self, set: &str, limit: Duration) -> Result<Vec<u64>, ProducerError> {
        let attempt = || async move {
            let (session, _) = self.producer_session(set, FEED_NAME, limit).await?;
            Ok(ask_all(&session, Verb::Watermarks, &Entry::default()).await?.iter().map(|it| it.cut).collect())
        };
        self.until_done(set, limit, attempt).await
    }
}
