//! Counts what becomes of the rows of a load or a table (C7). A producer has its own count, which outlasts its sessions.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use ringfleet_abi::operation::Failure;
use ringfleet_abi::{DeadReason, Hlc, SetId};
use ringfleet_actor::Fault;
pub use ringfleet_proto::control::rows::{Causes, LOST, RowCounts, Unsent, add_cause, listed, total};

use crate::client::Client;
use crate::error::FailedTell;
use crate::event_time::Fate;
use crate::rights;
use crate::session::{Nack, Session};

/// Devices report their dead letters to their node every 50 ms, and so after the acknowledgements.
const FAULTS_HEARD_AFTER: Duration = Duration::from_millis(250);

/// A session's tells that became dead letters, by set, kind of message and reason.
#[derive(Debug, Default)]
pub(crate) struct DeadTells(BTreeMap<(SetId, u16, Option<DeadReason>), u64>);

impl DeadTells {
    /// Of those that a broken connection has hidden, the node tells only the number and the latest.
    pub(crate) fn note(&mut self, set: SetId, kind: u16, latest: DeadReason, count: u64) {
        for (reason, count) in [(Some(latest), count.min(1)), (None, count.saturating_sub(1))] {
            let known = self.0.entry((set, kind, reason)).or_default();
            *known = known.saturating_add(count);
        }
    }

    /// Those of a set whose kind is that of rows.
    pub(crate) fn causes(&self, set: SetId, is_row: impl Fn(u16) -> bool) -> Causes {
        let mut causes = Causes::new();
        for ((_, _, reason), count) in self.0.iter().filter(|((of, kind, _), _)| *of == set && is_row(*kind)) {
            add_cause(&mut causes, reason.map_or("dead_letter", DeadReason::name), *count);
        }
        causes
    }
}

/// The NACK of a tell, and the position of its record if a producer has sent it to a node that numbers NACKs.
type Heard = OnceLock<(Nack, Option<u64>)>;

/// The [`FirstDead`] of a session: their sets, and the first refused and the first skipped tell of each.
#[derive(Debug, Default)]
pub(crate) struct DeadWatches(Vec<(SetId, Weak<[Heard; 2]>)>);

impl DeadWatches {
    pub(crate) fn note(&self, nack: Nack, position: Option<u64>, is_skipped: bool) {
        for first in self.0.iter().filter(|(set, _)| *set == nack.0.from().set).filter_map(|(_, it)| it.upgrade()) {
            first[usize::from(is_skipped)].get_or_init(|| (nack, position));
        }
    }
}

/// Keeps the first of a session's tells to one set that become dead letters from now on. A flush takes none away.
#[derive(Debug)]
pub struct FirstDead(Arc<[Heard; 2]>);

impl FirstDead {
    /// Begins to watch.
    #[must_use]
    pub fn new(session: &Session, set: SetId) -> Self {
        let (first, mut state) = (Arc::default(), session.shared.lock());
        state.dead_watches.0.retain(|(_, it)| it.strong_count() > 0);
        state.dead_watches.0.push((set, Arc::downgrade(&first)));
        Self(first)
    }

    /// The first that the set has skipped, or the first other one. A producer's comes with its position, if that is known.
    #[must_use]
    pub fn get(&self, session: &Session, is_skipped: bool) -> Option<(FailedTell, Option<u64>)> {
        let (nack, position) = *self.0[usize::from(is_skipped)].get()?;
        Some((session.failed_tell(nack)?, position))
    }
}

impl Fate {
    /// Why a row of this fate is not sent, if it is not. `has_destination`: the user keeps late and wild rows somewhere.
    #[must_use]
    pub fn unsent(self, has_destination: bool) -> Option<Unsent> {
        let cause = match self {
            Self::OnTime => return None,
            Self::Known => return Some(Unsent::Earlier),
            Self::Late => "late",
            Self::Wild => "wild",
        };
        Some(if has_destination { Unsent::Diverted(cause) } else { Unsent::Dropped(cause) })
    }
}

/// The rows of one message type that a session sends to one set from now on.
#[derive(Debug)]
pub struct Tally {
    set: SetId,
    kind: u16,
    dead_before: Causes,
    lost_before: u64,
    state_losses_before: Option<u64>,
    unsent: RowCounts,
}

impl Tally {
    /// Begins to count.
    #[must_use]
    pub fn new(session: &Session, set: SetId, kind: u16) -> Self {
        let state = session.shared.lock();
        let (dead_before, lost_before) = (state.dead.causes(set, |of| of == kind), state.counters.lost);
        let state_losses_before = state.state_losses.get(&set).copied();
        Self { set, kind, dead_before, lost_before, state_losses_before, unsent: RowCounts::default() }
    }

    /// Counts rows that are not sent.
    pub fn pass(&mut self, why: Unsent, count: u64) {
        self.unsent.add_unsent(why, count);
    }

    /// Says so if the set has lost state meanwhile. No flush reports that for rows that were acknowledged before.
    #[must_use]
    pub fn state_loss(&self, session: &Session) -> Option<&'static str> {
        (session.shared.lock().state_losses.get(&self.set).copied() != self.state_losses_before).then_some(
            "the set has lost state meanwhile, so rows that were handled may be undone; a `journal` set or a producer prevents that",
        )
    }

    /// The counts after `sent` rows were queued. Unless a flush has ended since, every outstanding message may be one of them.
    #[must_use]
    pub fn rows(&self, session: &Session, sent: u64, is_flushed: bool) -> RowCounts {
        let (state, mut dropped, mut counts) = (session.shared.lock(), Causes::new(), self.unsent.clone());
        for (cause, count) in state.dead.causes(self.set, |kind| kind == self.kind) {
            add_cause(&mut dropped, &cause, count - self.dead_before.get(&cause).copied().unwrap_or(0));
        }
        add_cause(&mut dropped, LOST, state.counters.lost - self.lost_before);
        counts.add_sent(sent, &dropped, if is_flushed { 0 } else { state.counters.outstanding() });
        counts
    }
}

/// Notices actors that fail on a watermark. A device reports no failure of a broadcast to its sender, so this counts a set's failed actors.
///
/// That misses those that are restarted, and a guest cannot count. Then it asks the nodes whether they have heard of such a fault.
#[derive(Debug)]
pub struct FailedActors {
    client: Client,
    session: Session,
    set: SetId,
    name: String,
    timeout: Duration,
    failed_before: Option<u64>,
    faults_before: Option<Vec<u64>>,
}

impl FailedActors {
    /// Notes those that have failed already. `None` if the set is gone.
    pub async fn count((client, session): (&Client, &Session), set: SetId, timeout: Duration) -> Option<Self> {
        let view = session.directory().sets.iter().find(|view| view.set == set.0)?.clone();
        let (client, session, name) = (client.clone(), session.clone(), view.name);
        let mut watch = Self { client, session, set, name, timeout, failed_before: None, faults_before: None };
        if !rights::is_granted(&watch.name) {
            watch.failed_before = watch.scan().await.map(|(count, _)| count);
        }
        if watch.failed_before.is_none() || view.failures.restarts > 0 {
            watch.faults_before = watch.client.watermark_faults(&watch.name, timeout).await.ok();
        }
        Some(watch)
    }

    /// Describes those that have failed since, if any have.
    pub async fn since(&self) -> Option<String> {
        if let Some(stopped) = self.stopped().await {
            return Some(stopped);
        }
        let (before, name) = (self.faults_before.as_ref()?, &self.name);
        self.client.env().sleep(FAULTS_HEARD_AFTER).await;
        let now = self.client.watermark_faults(name, self.timeout).await;
        let now =
            now.inspect_err(|error| tracing::warn!(%error, "cannot tell whether actors failed on a watermark")).ok()?;
        let has_faulted = now.iter().any(|at_ms| *at_ms > 0 && !before.contains(at_ms));
        if has_faulted && self.session.shared.skips(self.set) {
            tracing::warn!(
                set = name,
                "actors skipped a watermark, so their alarms have not fired; see the set's topic of skipped messages"
            );
            return None;
        }
        has_faulted.then(|| {
            format!("actors failed on a watermark, and may have been restarted empty; see `ringfleet get deadletters {name}`")
        })
    }

    async fn stopped(&self) -> Option<String> {
        let before = self.failed_before?;
        let Some((now, latest)) = self.scan().await else {
            tracing::warn!(set = self.name, "cannot count the actors that failed on a watermark");
            return None;
        };
        let (count, (_, failure)) = (now.checked_sub(before).filter(|count| *count > 0)?, latest?);
        let fault = Fault::from_code(failure.fault).map_or_else(|| failure.fault.to_string(), |it| it.to_string());
        let place = self.session.locate_site(self.set, failure.site, self.timeout).await;
        let (place, name) = (place.map(|line| format!(" at {line}")).unwrap_or_default(), &self.name);
        Some(format!(
            "{count} of the actors failed while they got watermarks, the latest with {fault}{place}; see `ringfleet get failed {name}`"
        ))
    }

    /// Their number, and the latest failure.
    async fn scan(&self) -> Option<(u64, Option<(Hlc, Failure)>)> {
        let (mut failed, mut count) = (self.session.failed_actors(self.set, self.timeout).ok()?, 0);
        let mut latest = None;
        while let Some(batch) = failed.next().await.ok()? {
            count += batch.len() as u64;
            let failures = batch.iter().filter_map(|actor| Some((actor.timestamp, actor.failure?)));
            latest = failures.chain(latest).max_by_key(|(time, _)| *time);
        }
        Some((count, latest))
    }
}
