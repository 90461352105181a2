//! Sends the reader's batches through the producer.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ringfleet_client::rows::Unsent;
use ringfleet_client::{KeyError, Producer, Record, Session};
use ringfleet_env::Instant;

use super::dead_letters::{DeadLetters, Letter, how_to_pass};
use super::history::History;
use super::position;
use super::reader::{Batch, Batches, Stop};
use crate::failure::{Failure, Outcome};
use crate::run::Context;

/// How often the durable positions are looked at. Keys are named again after it, well within the client's 10 s.
pub(super) const LOOK: Duration = Duration::from_millis(250);
/// A cluster that acknowledges nothing for this long shows as backpressure, even if the window has room.
const STALL_AFTER: Duration = Duration::from_secs(2);
/// Rows that are named and sent at a time. A record of Arrow may have many more.
const CHUNK_ROWS: usize = 4096;
const ABSENT: &str = "absent columns";

pub(super) struct Feed<'a> {
    pub context: &'a Context<'a>,
    producer: &'a mut Producer,
    history: &'a mut History,
    /// The message of each target.
    kinds: Vec<u16>,
    dead_letters: Option<Arc<DeadLetters>>,
    /// For each partition, the offset below which nothing will be read again.
    durable: &'a RefCell<BTreeMap<u32, i64>>,
    looked: Instant,
    /// The count of acknowledgements, and when it last rose or none was due.
    acked: (u64, Instant),
    refused: u64,
    /// The columns that some record has lacked.
    absent: BTreeSet<String>,
}

impl<'a> Feed<'a> {
    pub(super) fn new(
        context: &'a Context<'a>,
        (producer, history): (&'a mut Producer, &'a mut History),
        kinds: Vec<u16>,
        dead_letters: Option<DeadLetters>,
        durable: &'a RefCell<BTreeMap<u32, i64>>,
    ) -> Self {
        let (dead_letters, now) = (dead_letters.map(Arc::new), context.env.now());
        let (acked, absent) = ((0, now), BTreeSet::new());
        // A deployment may have changed the fields.
        context.monitor.set_doubt(ABSENT, None);
        Self { context, producer, history, kinds, dead_letters, durable, looked: now, acked, refused: 0, absent }
    }

    /// Returns `Ok` only when the process stops.
    pub(super) async fn run(mut self, mut batches: Batches) -> Result<(), Stop> {
        let context = self.context;
        let ended = loop {
            let received = tokio::select! {
                biased;
                () = context.stopped() => break Ok(()),
                received = context.env.timeout(LOOK, batches.recv()) => received,
            };
            match received {
                Ok(Some(Ok(mut batch))) => {
                    self.begin(&mut batch).await?;
                    self.send_rows(&batch, 0..batch.rows.len()).await?;
                    self.end(&batch)?;
                }
                Ok(Some(Err(failure))) => break Err(failure),
                Ok(None) => break Err(Failure::exit("no thread reads Kafka").into()),
                Err(_) => {}
            }
            self.look()?;
        };
        self.finish().await;
        ended
    }

    /// What was sent need not be read again. If this fails, it is.
    pub(super) async fn finish(self) {
        let _ = self.context.env.timeout(self.context.options.timeout, self.producer.flush()).await;
        self.context.monitor.set_rows(self.producer.rows());
    }

    /// Stores what must precede the rows of a batch.
    pub(super) async fn begin(&mut self, batch: &mut Batch) -> Outcome {
        let monitor = self.context.monitor;
        if let Some(warning) = batch.warnings.of_keys.take() {
            monitor.warn_of_keys(|| warning.to_owned());
        }
        if !batch.warnings.absent.is_empty() {
            self.absent.extend(std::mem::take(&mut batch.warnings.absent));
            let columns = Vec::from_iter(self.absent.iter().map(|column| format!("`{column}`"))).join(", ");
            monitor
                .set_doubt(ABSENT, Some(format!("a record lacks a column, so its field gets the default: {columns}")));
        }
        self.history.raise(self.context, batch).await?;
        self.bury(std::mem::take(&mut batch.letters)).await?;
        for (partition, position, why) in std::mem::take(&mut batch.unsent) {
            self.producer.count_unreadable(partition, position, why);
        }
        Ok(())
    }

    /// Counts rows that are not sent. Those with a destination are there already.
    pub(super) fn count_unsent(&mut self, origins: &[(u32, u64)], why: Unsent) {
        for &(partition, position) in origins {
            self.producer.count_unsent(partition, position..position + 1, why);
        }
    }

    pub(super) async fn send_rows(&mut self, batch: &Batch, range: Range<usize>) -> Outcome {
        let texts = Vec::from_iter(range.clone().map_while(|at| batch.rows.text(at)));
        let origins = &batch.origins[range.clone()];
        let mut first = 0;
        while first < range.len() {
            let mut end = range.len().min(first + CHUNK_ROWS);
            // The rows before a refused key go first, so that the position never passes an unsent row.
            match self.name(texts.get(first..end).unwrap_or_default()).await? {
                Some((0, error)) => {
                    let (partition, position) = origins[first];
                    self.bury(vec![Letter { partition, offset: position::offset(position), error, record: None }])
                        .await?;
                    self.count_unsent(&origins[first..=first], Unsent::Diverted("bad_key"));
                    first += 1;
                    continue;
                }
                Some((named, _)) => end = first + named,
                None => {}
            }
            first += self.send(batch, range.start + first..range.start + end).await?;
            self.look()?;
        }
        Ok(())
    }

    pub(super) async fn send_watermark(&mut self, kind: Option<u16>, time_ms: u64) -> Outcome {
        let Context { env, monitor, .. } = self.context;
        loop {
            let sending = env.timeout(LOOK, self.producer.send_watermark(kind, time_ms));
            if let Ok(sent) = monitor.blocked_on("the cluster", sending).await {
                return Ok(sent?);
            }
            self.look()?;
        }
    }

    pub(super) fn session(&self) -> &Session {
        self.producer.session()
    }

    /// Broadcasts a watermark that the shards have stored already. It is no record, so it goes through a session of its own.
    pub(super) async fn repeat_watermark(&mut self, kind: u16, time_ms: u64) -> Outcome {
        let Context { env, monitor, options, .. } = self.context;
        monitor.blocked_on("the cluster", self.producer.flush()).await?;
        let attempt = "giving a new handler the watermark";
        let session = options.client.session(options.timeout).await.map_err(|it| Failure::transient(attempt, it))?;
        let sent = session.broadcast(self.producer.set(), kind, &time_ms.to_le_bytes()).await;
        sent.map_err(|error| Failure::transient(attempt, error))?;
        // No later watermark may overtake it. If it is lost, the next one stands in for it.
        let _ = env.timeout(options.timeout, session.flush()).await;
        Ok(())
    }

    /// Moves the positions behind a batch whose rows have been dealt with.
    pub(super) fn end(&mut self, batch: &Batch) -> Outcome {
        for (&partition, &next) in &batch.next {
            self.producer.advance(partition, position::of(next, 0))?;
        }
        self.context.monitor.skipped.add(batch.skipped);
        self.context.monitor.routed.iter().zip(&batch.routed).for_each(|((_, count), more)| count.add(*more));
        Ok(())
    }

    /// Makes the cluster keep the texts of keys. Returns the number of one that it refuses for good, and why.
    async fn name(&self, texts: &[&str]) -> Outcome<Option<(usize, String)>> {
        if texts.is_empty() {
            return Ok(None);
        }
        let naming = self.producer.name_keys(texts, self.context.options.timeout);
        match self.context.monitor.blocked_on("the cluster", naming).await {
            Ok(_) => Ok(None),
            Err(error @ (KeyError::Invalid { .. } | KeyError::Collision { .. })) => {
                Ok(Some((error.position().unwrap_or(0), error.to_string())))
            }
            Err(error) => Err(Failure::transient("naming keys", error)),
        }
    }

    /// Returns how many records the window took, in whole runs of one partition, before the time for a look came.
    async fn send(&mut self, batch: &Batch, rows: Range<usize>) -> Outcome<usize> {
        let (Context { env, monitor, .. }, mut sent) = (self.context, 0);
        let deadline = env.now() + LOOK;
        for run in batch.origins[rows.clone()].chunk_by(|a, b| a.0 == b.0) {
            let (first, kinds) = (rows.start + sent, &self.kinds);
            let record = |row: usize| {
                let (key, payload) = batch.rows.row(first + row);
                Record::new(run[row].1, key, kinds[batch.target(first + row)], payload)
            };
            let sending = env.timeout_at(deadline, self.producer.send_rows(run[0].0, run.len(), record));
            let Ok(taken) = monitor.blocked_on("the cluster", sending).await else { break };
            taken?;
            sent += run.len();
        }
        Ok(sent)
    }

    async fn bury(&self, letters: Vec<Letter>) -> Outcome {
        let Some(Letter { partition, offset, error, .. }) = letters.first() else { return Ok(()) };
        let Some(dead_letters) = self.dead_letters.clone() else {
            let cause = format!("{error} ({})", how_to_pass(*partition, *offset));
            return Err(Failure::fatal(format_args!("sending offset {offset} of partition {partition}"), cause));
        };
        let Context { env, monitor, name, .. } = self.context;
        let (before, count) = (monitor.dead_letters.value(), letters.len() as u64);
        // A stream of bad records must not flood the log.
        if before.checked_ilog2() != (before + count).checked_ilog2() {
            tracing::warn!(connector = name, partition, offset, error, "a record goes to the dead-letter topic");
        }
        monitor.blocked_on("the dead-letter topic", env.run_blocking(move || dead_letters.write(&letters))).await?;
        monitor.dead_letters.add(count);
        Ok(())
    }

    /// Publishes the producer's progress, and fails if it has to rewind.
    pub(super) fn look(&mut self) -> Outcome {
        let now = self.context.env.now();
        if now - self.looked < LOOK {
            return Ok(());
        }
        self.looked = now;
        self.context.monitor.set_rows(self.producer.rows());
        self.producer.check()?;
        for (&partition, offset) in self.durable.borrow_mut().iter_mut() {
            *offset = self.producer.durable_position(partition).map_or(0, position::offset).max(*offset);
        }
        self.context.monitor.set_watermark(self.producer.durable_watermark());
        let counters = self.producer.counters();
        if counters.acked != self.acked.0 || counters.outstanding() == 0 {
            self.acked = (counters.acked, now);
        }
        let stall =
            (now - self.acked.1 > STALL_AFTER).then(|| match self.context.options.client.connection_errors().first() {
                Some(cause) => format!("waiting for the cluster; {cause}"),
                None => "waiting for the cluster".to_owned(),
            });
        self.context.monitor.set_stall(stall);
        if self.refused.checked_ilog2() != counters.refused.checked_ilog2()
            && let Some(failed) = self.producer.poll_failed()
        {
            tracing::warn!(connector = self.context.name, count = counters.refused, %failed, "actors did not handle messages");
        }
        self.refused = counters.refused;
        Ok(())
    }
}
