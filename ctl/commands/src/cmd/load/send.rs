//! Sends the batches, and says what became of the rows if it has to stop.

use std::cell::Cell;
use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use ringfleet_abi::SetId;
use ringfleet_client::{Counters, FailedTell, KeyError, Session, Tell};
use ringfleet_config::keys;
use ringfleet_env::{Env, Instant};
use tokio::sync::mpsc;

use super::paced::{Act, Paced};
use super::parse::Batch;
use crate::actor_types::key_error;
use crate::error::{CtlError, CtlResult, Exit, chain};
use crate::files::{Meter, count};
use crate::out::thousands;
use crate::settings::asked_to_stop;

/// The timeout of a wait that lasts for as long as acknowledgements arrive.
const UNLIMITED: Duration = Duration::from_secs(365 * 24 * 3600);
/// Keys that were named this long ago are named again before their rows are sent. The client allows 10 s.
const NAMES_AGE_MAX: Duration = Duration::from_secs(1);

/// A batch whose keys the cluster knows.
struct Named {
    batch: Batch,
    /// How many rows may be sent.
    rows: usize,
    /// Why the next one may not.
    refusal: Option<KeyError>,
    at: Instant,
}

/// How many more messages than rows there were: a watermark has one for each shard, and a late row none.
#[derive(Default)]
pub(super) struct Surplus(Cell<i64>);

impl Surplus {
    pub(super) fn add(&self, messages: u64) {
        self.0.set(self.0.get() + messages as i64);
    }

    pub(super) fn pass_over(&self, rows: usize) {
        self.0.set(self.0.get() - rows as i64);
    }

    pub(super) fn in_rows(&self, mut counters: Counters) -> Counters {
        counters.sent = counters.sent.saturating_add_signed(-self.0.get());
        counters.acked = counters.acked.saturating_add_signed(-self.0.get());
        counters
    }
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
    /// Returns the number of rows, all of which were handled. `skipped` rows precede the batches in the file.
    /// `watermark` is the kind of the actors' message for those.
    pub(super) async fn send(
        &self,
        batches: Paced<'_>,
        watermark: Option<u16>,
        skipped: u64,
        meter: &mut Meter,
    ) -> CtlResult<u64> {
        let interrupted = || Err(CtlError::new(Exit::Failed, "interrupted"));
        let mut first_failed = None;
        let surplus = Surplus::default();
        let tell = async |batch: &Batch, rows: usize| {
            let tell = |(key, payload)| Tell { set: self.set, key, kind: self.kind, payload };
            let mut passed = 0;
            for act in batch.acts_within(rows) {
                match (act, watermark) {
                    (Act::Rows(range), _) => {
                        surplus.pass_over(range.start - std::mem::replace(&mut passed, range.end));
                        let tells = Vec::from_iter(range.map(|at| tell(batch.rows.row(at))));
                        self.while_acknowledged(self.session.tell_many(&tells)).await?;
                    }
                    (Act::Watermark(time_ms), Some(kind)) => {
                        let (before, time) = (self.session.counters().sent, time_ms.to_le_bytes());
                        self.while_acknowledged(self.session.broadcast(self.set, kind, &time)).await?;
                        surplus.add(self.session.counters().sent - before);
                    }
                    (Act::Watermark(_), None) => {}
                }
            }
            surplus.pass_over(rows - passed);
            Ok(())
        };
        let mut ended = tokio::select! {
            ended = self.tell_all(batches, meter, &mut first_failed, tell) => ended,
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
        let counters = surplus.in_rows(self.session.counters());
        let failed = match first_failed.or_else(|| self.session.poll_failed()) {
            Some(failed) => Some(keys::mention_actor(self.session, &failed.actor, format!("first: {failed}")).await),
            None => None,
        };
        match ended {
            Ok(()) if counters.refused == 0 => Ok(counters.sent),
            Ok(()) => {
                let (sent, refused) = (count(counters.sent, "row"), thousands(counters.refused));
                let failed = failed.unwrap_or_default();
                let text = format!("sent all {sent}, but {refused} became dead letters; {failed}");
                Err(CtlError::new(Exit::Failed, text))
            }
            Err(error) => {
                // Exit codes 2 and 3 promise that nothing was sent.
                let exit = if matches!(error.exit, Exit::Usage | Exit::Refused) && counters.sent > 0 {
                    Exit::Failed
                } else {
                    error.exit
                };
                let failed = failed.map(|failed| format!("; {failed}")).unwrap_or_default();
                Err(CtlError::new(exit, format!("{}; {}{failed}", error.text, account(&counters, skipped))))
            }
        }
    }

    /// The keys of later batches are named while the rows of earlier ones are sent. `tell` sends so many rows of a batch.
    pub(super) async fn tell_all(
        &self,
        mut batches: Paced<'_>,
        meter: &mut Meter,
        failed: &mut Option<FailedTell>,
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
            ended = self.tell_named(named, meter, failed, tell) => ended,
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
        failed: &mut Option<FailedTell>,
        mut tell: impl AsyncFnMut(&Batch, usize) -> CtlResult,
    ) -> CtlResult {
        let mut sent = 0;
        while let Some(mut named) = queue.recv().await.transpose()? {
            // A refusal stands, because no later batch follows it.
            if named.at + NAMES_AGE_MAX < self.env.now() {
                let again = self.name(named.batch).await?;
                named = if again.rows < named.rows { again } else { Named { batch: again.batch, ..named } };
            }
            let Named { batch, rows, refusal, .. } = named;
            tell(&batch, rows).await?;
            if let Some(error) = refusal {
                return Err(key_error("naming a key", &error));
            }
            let counters = self.session.counters();
            if counters.lost > 0 {
                return self.while_acknowledged(self.session.flush()).await;
            }
            if counters.refused > 0 && failed.is_none() {
                *failed = self.session.poll_failed();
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

/// What became of the rows that were sent.
fn account(counters: &Counters, skipped: u64) -> String {
    let Counters { sent, acked, lost, refused, .. } = *counters;
    let dead = if refused == 0 { String::new() } else { format!(" ({} as dead letters)", thousands(refused)) };
    if sent == 0 {
        "nothing was sent".to_owned()
    } else if acked == sent {
        format!("already loaded: {}{dead}; continue with --skip {}", count(sent, "row"), skipped + sent)
    } else {
        let (acked, unknown) = (thousands(acked), thousands(counters.outstanding() + lost));
        format!(
            "already sent: {}, of which {acked} were handled{dead} and {unknown} may or may not be",
            count(sent, "row")
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_to_continue_is_named_only_if_every_sent_row_was_handled() {
        let counters = |sent, acked, lost| Counters { sent, acked, lost, ..Counters::default() };
        assert_eq!(account(&counters(0, 0, 0), 5), "nothing was sent");
        assert_eq!(account(&counters(1000, 1000, 0), 5), "already loaded: 1,000 rows; continue with --skip 1005");
        let unknown = "already sent: 10 rows, of which 6 were handled and 4 may or may not be";
        assert_eq!(account(&counters(10, 6, 1), 0), unknown);
    }
}
