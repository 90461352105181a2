//! `load --producer NAME`: each row takes effect once, however often the load is stopped and repeated.
//!
//! A row's position is its number. The partition is a checksum of the first row, so other input under a used name is refused, not skipped.

use std::time::Duration;

use ringfleet_abi::hash::fnv1a32;
use ringfleet_client::{Producer, ProducerError, Record};
use ringfleet_config::keys;
use ringfleet_env::Env;

use super::LoadArgs;
use super::parse::{Batch, Batches};
use super::send::Sender;
use crate::cmd::producer::explain;
use crate::error::{CtlError, CtlResult, Exit};
use crate::files::{Meter, count};
use crate::out;
use crate::settings::asked_to_stop;

/// Rewinds in a row to the same position. The load gives up at the bound.
const FRUITLESS_REWINDS_MAX: u32 = 10;

pub(super) struct Resumable<'a> {
    pub env: &'a Env,
    pub args: &'a LoadArgs,
    pub name: &'a str,
    pub producer: Producer,
    pub kind: u16,
    /// How long the cluster may acknowledge nothing.
    pub timeout: Duration,
}

impl Resumable<'_> {
    /// Returns how many rows it has loaded, and how many were loaded before. `start` reads the first row, and then from the given one on.
    pub(super) async fn load(
        mut self,
        start: impl Fn(u64) -> CtlResult<Batches>,
        meter: &mut Meter,
    ) -> CtlResult<(u64, u64)> {
        let before = self.resume_row();
        let (mut has_sent, mut fruitless, mut dead, mut first_dead) = (false, 0, 0, None);
        let ended = loop {
            let from = self.resume_row();
            let ended = self.send(start(from)?, meter, &mut first_dead).await;
            has_sent |= self.producer.counters().sent > 0;
            dead += self.producer.counters().refused;
            let can_reread = self.args.file.iter().all(|path| path.is_file() || path.is_dir());
            let Err(rewind @ ProducerError::Rewind { .. }) = self.producer.check() else { break ended };
            if ended.is_ok() || !can_reread || fruitless == FRUITLESS_REWINDS_MAX {
                break ended;
            }
            out::say(format_args!("warning: {rewind}"));
            let set = self.producer.set();
            if let Err(error) = self.producer.rewind(self.timeout).await {
                break Err(explain("rewinding", &error));
            }
            // The rows and keys are read for the old set's types.
            if self.producer.set() != set {
                break Err(CtlError::refused("rewinding", "the set was deleted, and another one has its name now"));
            }
            fruitless = if self.resume_row() > from { 0 } else { fruitless + 1 };
        };
        let loaded = self.partition().and_then(|partition| self.producer.durable_position(partition)).unwrap_or(0);
        let dead = first_dead.map(|first| format!("{} became dead letters; {first}", count(dead, "row")));
        match (ended, dead) {
            (Ok(()), None) => Ok((loaded.saturating_sub(before), before)),
            (Ok(()), Some(dead)) => Err(CtlError::new(Exit::Failed, format!("sent every row, but {dead}"))),
            (Err(error), _) if !has_sent => Err(CtlError::new(error.exit, format!("{}; nothing was sent", error.text))),
            (Err(error), dead) => {
                // Exit codes 2 and 3 promise that nothing was sent.
                let exit = if error.exit == Exit::Unreachable { error.exit } else { Exit::Failed };
                let (loaded, dead) = (count(loaded, "row"), dead.map(|dead| format!("; {dead}")).unwrap_or_default());
                let text =
                    format!("{}; already loaded: at least {loaded}; repeat the command to continue{dead}", error.text);
                Err(CtlError::new(exit, text))
            }
        }
    }

    fn partition(&self) -> Option<u32> {
        self.producer.partitions().first().copied()
    }

    fn resume_row(&self) -> u64 {
        self.partition().and_then(|partition| self.producer.resume_position(partition)).unwrap_or(0)
    }

    /// Sends the batches in the producer's present session, and waits until they are durable.
    async fn send(&mut self, batches: Batches, meter: &mut Meter, first_dead: &mut Option<String>) -> CtlResult {
        let session = &self.producer.session().clone();
        let (env, set, kind, timeout) = (self.env, self.producer.set(), self.kind, self.timeout);
        let sender = Sender { env, session, set, kind, timeout };
        let (interrupted, mut failed) = (|| Err(CtlError::new(Exit::Failed, "interrupted")), None);
        let tell = async |batch: &Batch, rows: usize| {
            let partition = self.partition_of(batch)?;
            let record = |(row, (key, payload))| Record::new(row, key, kind, payload);
            let records: Vec<_> = (batch.first_row..).zip(batch.rows.iter().take(rows)).map(record).collect();
            sender.while_acknowledged(self.producer.send(partition, &records)).await
        };
        let mut ended = tokio::select! {
            ended = sender.tell_all(batches, meter, &mut failed, tell) => ended,
            () = asked_to_stop() => interrupted(),
        };
        if !ended.as_ref().is_err_and(|error| error.exit == Exit::Unreachable) {
            let flushed = tokio::select! {
                flushed = sender.while_acknowledged(self.producer.flush()) => flushed,
                () = asked_to_stop() => interrupted(),
            };
            ended = ended.and(flushed);
        }
        if let Some(failed) = failed.or_else(|| session.poll_failed()).filter(|_| first_dead.is_none()) {
            *first_dead = Some(keys::mention_actor(session, &failed.actor, format!("first: {failed}")).await);
        }
        ended
    }

    fn partition_of(&self, batch: &Batch) -> CtlResult<u32> {
        let Some((key, payload)) = batch.rows.iter().next().filter(|_| batch.first_row == 0) else {
            return Ok(self.partition().unwrap_or_default());
        };
        let partition = fnv1a32(&[&self.kind.to_le_bytes()[..], &key.to_le_bytes(), payload].concat());
        if self.producer.partitions().iter().any(|known| *known != partition) {
            let (set, name) = (&self.args.set, self.name);
            let cause = format!(
                "it was used for input with another first row; choose another name, or run `ringfleet producer forget {set} {name}`"
            );
            return Err(CtlError::refused(format!("--producer {name}"), cause));
        }
        Ok(partition)
    }
}
