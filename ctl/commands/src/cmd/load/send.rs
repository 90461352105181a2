//! Sends the batches, and says what became of the rows if it has to stop.

use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use ringfleet_abi::SetId;
use ringfleet_client::rows::{LOST, RowCounts, Tally, Unsent};
use ringfleet_client::{KeyError, Session, Tell};
use ringfleet_config::dead_rows::DeadRows;
use ringfleet_config::keys;
use ringfleet_env::{Env, Instant};
use tokio::sync::mpsc;

use super::paced::{Act, Paced, Timing};
use super::parse::Batch;
use crate::actor_types::key_error;
use crate::app::executed;
use crate::error::{CtlError, CtlResult, Exit, chain};
use crate::files::{Meter, count};
use crate::out::{self, thousands};
use crate::settings::asked_to_stop;

/// The timeout of a wait that lasts for as long as acknowledgements arrive.
const UNLIMITED: Duration = Duration::from_secs(365 * 24 * 3600);
/// Keys that were named this long ago are named again before their rows are sent. The client allows 10 s.
const NAMES_AGE_MAX: Duration = Duration::from_secs(1);

/// Precedes the description of the first row that the set has skipped.
pub(super) const SKIPPED: &str = "warning: rows were skipped; first";

/// A batch whose keys the cluster knows.
struct Named {
    batch: Batch,
    /// How many rows may be sent.
    rows: usize,
    /// Why the next one may not.
    refusal: Option<KeyError>,
    at: Instant,
}

pub(super) struct Sender<'a> {
    pub env: &'a Env,
    pub session: &'a Session,
    pub set: SetId,
    pub kind: u16,
    /// How long the cluster may acknowledge nothing.
    pub timeout: Duration,
}

impl Sender<'_> {
    /// Returns what has become of the rows, and how the load ends. `skipped` rows precede the batches in the file.
    pub(super) async fn send(
        &self,
        batches: Paced<'_>,
        timing: Option<&Timing>,
        skipped: u64,
        meter: &mut Meter,
    ) -> (RowCounts, CtlResult) {
        let interrupted = || Err(CtlError::new(Exit::Failed, "interrupted"));
        let mut dead = DeadRows::new(self.session, self.set, self.kind);
        // A watermark is one message for each shard.
        let (mut tally, mut watermarks) = (Tally::new(self.session, self.set, self.kind), 0);
        let tell = async |batch: &Batch, rows: usize| {
            let tell = |(key, payload)| Tell { set: self.set, key, kind: self.kind, payload };
            for act in batch.acts_within(rows) {
                match (act, timing) {
                    (Act::Rows(range), _) => {
                        let tells = Vec::from_iter(range.map(|at| tell(batch.rows.row(at))));
                        self.while_acknowledged(self.session.tell_many(&tells)).await?;
                    }
                    (Act::Unsent(range, why), _) => tally.pass(why, range.len() as u64),
                    (Act::Watermark(time_ms), Some(timing)) => {
                        let Some(kind) = timing.kind_for(self.session, time_ms).await? else { continue };
                        let (before, time) = (self.session.counters().sent, time_ms.to_le_bytes());
                        self.while_acknowledged(self.session.broadcast(self.set, kind, &time)).await?;
                        watermarks += self.session.counters().sent - before;
                    }
                    (Act::Watermark(_), None) => {}
                }
            }
            Ok(())
        };
        let mut ended = tokio::select! {
            ended = self.tell_all(batches, meter, &mut dead, tell) => ended,
            () = asked_to_stop() => interrupted(),
        };
        // Also after a bad row or an interrupt: the user must learn where to continue.
        if !ended.as_ref().is_err_and(|error| error.exit == Exit::Unreachable) {
            let flushed = tokio::select! {
                flushed = self.while_acknowledged(self.session.flush()) => flushed,
                () = asked_to_stop() => interrupted(),
            };
            ended = ended.and(flushed);
        }
        let counters = self.session.counters();
        tally.pass(Unsent::Earlier, skipped);
        let counts = tally.rows(self.session, counters.sent - watermarks, false);
        let failed = dead.refused("first").await;
        dead.skipped(SKIPPED).await.into_iter().for_each(out::say);
        if let Some(loss) = tally.state_loss(self.session).filter(|_| counts.handled > 0) {
            let (exit, cause) = match ended {
                Ok(()) => (Exit::Failed, String::new()),
                Err(error) => {
                    let error = executed(error, &format!("already sent: {}", count(counts.new_rows(), "row")));
                    (error.exit, error.text + "; ")
                }
            };
            return (counts, Err(CtlError::new(exit, cause + loss)));
        }
        let ended = match ended {
            Ok(()) if counters.refused == 0 => Ok(()),
            Ok(()) => {
                let (sent, refused) = (count(counters.sent - watermarks, "row"), thousands(counters.refused));
                let failed = failed.unwrap_or_default();
                let text = format!("sent all {sent}, but {refused} became dead letters; {failed}");
                Err(CtlError::new(Exit::Failed, text))
            }
            Err(error) if counters.sent == 0 && counts.new_rows() == 0 => {
                Err(CtlError::new(error.exit, format!("{}; nothing was sent", error.text)))
            }
            Err(error) => {
                // Exit codes 2 and 3 promise that nothing was sent.
                let exit = if error.exit == Exit::Unreachable { error.exit } else { Exit::Failed };
                let failed = failed.map(|failed| format!("; {failed}")).unwrap_or_default();
                Err(CtlError::new(exit, format!("{}; {}{failed}", error.text, account(&counts))))
            }
        };
        (counts, ended)
    }

    /// The keys of later batches are named while the rows of earlier ones are sent. `tell` sends so many rows of a batch.
    pub(super) async fn tell_all(
        &self,
        mut batches: Paced<'_>,
        meter: &mut Meter,
        dead: &mut DeadRows,
        tell: impl AsyncFnMut(&Batch, usize) -> CtlResult,
    ) -> CtlResult {
        let (queue, named) = mpsc::channel(1);
        let naming = async move {
            while let Some(batch) = batches.next().await.transpose() {
                let named = async { self.name(batch?).await }.await;
                let is_last = !named.as_ref().is_ok_and(|named| named.refusal.is_none());
                if queue.send(named).await.is_err() || is_last {
                    break;
                }
            }
            drop(queue);
            std::future::pending().await
        };
        tokio::select! {
            ended = self.tell_named(named, meter, dead, tell) => ended,
            never = naming => never,
        }
    }

    async fn name(&self, batch: Batch) -> CtlResult<Named> {
        let naming =
            async { Ok::<_, Infallible>(keys::name_rows(self.session, self.set, &batch.rows, UNLIMITED).await) };
        let (rows, refusal) = self.while_acknowledged(naming).await?;
        Ok(Named { batch, rows, refusal, at: self.env.now() })
    }

    async fn tell_named(
        &self,
        mut queue: mpsc::Receiver<CtlResult<Named>>,
        meter: &mut Meter,
        dead: &mut DeadRows,
        mut tell: impl AsyncFnMut(&Batch, usize) -> CtlResult,
    ) -> CtlResult {
        let mut sent = 0;
        while let Some(mut named) = queue.recv().await.transpose()? {
            // A refusal stands, because no later batch follows it.
            if named.at + NAMES_AGE_MAX < self.env.now() {
                let again = self.name(named.batch).await?;
                named = if again.rows < named.rows { again } else { Named { batch: again.batch, ..named } };
            }
            let Named { mut batch, rows, refusal, .. } = named;
            dead.note(&batch.rows, batch.first_row, std::mem::take(&mut batch.places));
            tell(&batch, rows).await?;
            if let Some(error) = refusal {
                return Err(key_error("naming a key", &error));
            }
            if self.session.counters().lost > 0 {
                return self.while_acknowledged(self.session.flush()).await;
            }
            sent += rows as u64;
            meter.update(sent, batch.fraction);
        }
        Ok(())
    }

    /// Waits for as long as acknowledgements keep arriving.
    pub(super) async fn while_acknowledged<T, E: std::error::Error>(
        &self,
        wait: impl Future<Output = Result<T, E>>,
    ) -> CtlResult<T> {
        let mut wait = pin!(wait);
        loop {
            let acked = self.session.counters().acked;
            match self.env.timeout(self.timeout, &mut wait).await {
                Ok(done) => return done.map_err(|error| CtlError::new(Exit::Failed, chain(&error))),
                Err(_) if self.session.counters().acked > acked => {}
                Err(_) => {
                    let waited = humantime::format_duration(self.timeout);
                    return Err(CtlError::new(Exit::Unreachable, format!("no acknowledgement for {waited}")));
                }
            }
        }
    }
}

/// Where a load that has stopped can continue, if that is known.
fn account(counts: &RowCounts) -> String {
    let unknown = counts.pending + counts.dropped.get(LOST).copied().unwrap_or(0);
    if unknown == 0 {
        return format!("already loaded: {}; continue with --skip {}", count(counts.handled, "row"), counts.read);
    }
    let (read, handled, unknown) = (count(counts.new_rows(), "row"), thousands(counts.handled), thousands(unknown));
    format!("already sent: {read}, of which {handled} were handled and {unknown} may or may not be")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_to_continue_is_named_only_if_the_outcome_of_every_sent_row_is_known() {
        let counts = |sent, lost, unanswered| {
            let mut counts = RowCounts::default();
            counts.add_unsent(Unsent::Earlier, 5);
            counts.add_sent(sent, &[(LOST.to_owned(), lost)].into(), unanswered);
            counts
        };
        assert_eq!(account(&counts(1000, 0, 0)), "already loaded: 1,000 rows; continue with --skip 1005");
        let unknown = "already sent: 10 rows, of which 6 were handled and 4 may or may not be";
        assert_eq!(account(&counts(10, 1, 3)), unknown);
    }
}
