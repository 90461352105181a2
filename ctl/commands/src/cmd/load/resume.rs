//! `load --producer NAME`: each row takes effect once, however often the load is stopped and repeated.
//!
//! A row's position is its number, and the partition is a checksum of the first row. The producer's note has a checksum of all rows that
//! were read, and is written before they are sent. So whatever stops the load, the next one can tell if a row that was taken has changed.

use std::time::Duration;

use ringfleet_abi::SetId;
use ringfleet_client::rows::{RowCounts, Unsent, total};
use ringfleet_client::{Note, Producer, ProducerError, Record};
use ringfleet_config::dead_rows::DeadRows;
use ringfleet_env::Env;
use tokio::sync::mpsc;

use super::LoadArgs;
use super::merge::Groups;
use super::order::FileIds;
use super::paced::{Act, Paced, Timing};
use super::parse::{Batch, Batches, Item, can_read_again};
use super::send::{SKIPPED, Sender};
use super::taken::{History, Prefix, Taken};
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
    pub timing: Option<&'a Timing>,
}

/// The checksums of one session.
#[derive(Default)]
struct Checksums {
    note: Option<Note>,
    history: History,
    groups: Groups,
    files: FileIds,
}

impl Checksums {
    fn noted(&self) -> Option<Prefix> {
        self.note.as_ref()?.read().map(Prefix)
    }

    /// Passes the batches on once the note covers them. Those that are parsed meanwhile share the next write.
    async fn note_ahead(&mut self, sender: &Sender<'_>, mut parsed: Batches, noted: mpsc::Sender<Item>) {
        let mut items = Vec::new();
        while parsed.0.recv_many(&mut items, noted.max_capacity()).await > 0 {
            for batch in items.iter().flatten().flatten() {
                self.history.push(batch);
                self.groups.clone_from(&batch.groups);
                self.files.clone_from(&batch.files);
            }
            let (known, read) = (self.noted().map_or(0, Prefix::rows), self.history.prefix(self.history.rows()));
            if let Some((note, read)) = self.note.as_mut().zip(read.filter(|read| read.rows() > known))
                && let words = self.groups.0.clone().into_iter().chain(self.files.words(note.room())).collect()
                && let Err(error) = sender.while_acknowledged(note.write_with(read.0, words)).await
            {
                let _ = noted.send(Err(error)).await;
                return;
            }
            for item in items.drain(..) {
                // It fails only if the sender has stopped.
                let _ = noted.send(item).await;
            }
        }
    }
}

impl Resumable<'_> {
    /// Returns what has become of the rows, and how the load ends. `start` reads the rows that are still needed.
    pub(super) async fn load(
        mut self,
        start: impl Fn(Taken) -> CtlResult<Batches>,
        meter: &mut Meter,
    ) -> (RowCounts, CtlResult) {
        let (first_set, mut checksums) = (self.producer.set(), Checksums::default());
        let (mut has_sent, mut fruitless, mut firsts) = (false, 0, (None, None));
        let mut ended = loop {
            let from = self.resume_row();
            checksums = match self.open_note().await {
                Ok(note) => Checksums { note, ..Checksums::default() },
                Err(error) => break Err(error),
            };
            let ended = match start(self.taken(&checksums)) {
                Ok(batches) => self.send(batches, &mut checksums, meter, &mut firsts).await,
                Err(error) => break Err(error),
            };
            has_sent |= self.producer.counters().sent > 0;
            let stopped = self.producer.check().and(checksums.note.as_ref().map_or(Ok(()), Note::check));
            let Err(rewind @ ProducerError::Rewind { .. }) = stopped else { break ended };
            if ended.is_ok() || !can_read_again(&self.args.file) || fruitless == FRUITLESS_REWINDS_MAX {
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
        let (first_dead, first_skipped) = firsts;
        first_skipped.into_iter().for_each(out::say);
        let (counts, dead) = (self.producer.rows(), total(&self.producer.dead_letters()));
        if !ended.as_ref().is_err_and(|error| error.exit == Exit::Unreachable)
            && self.durable_rows() < checksums.history.rows()
        {
            let (env, timeout) = (self.env, self.timeout);
            // If this fails, the note still covers every row that was taken.
            tokio::select! {
                _ = env.timeout(timeout, self.note_only_taken(first_set, &checksums.history)) => {}
                () = asked_to_stop() => {}
            }
        }
        let loaded = self.durable_rows();
        let mut earlier_dead = 0;
        let must_note = checksums.note.as_ref().is_some_and(|note| dead > 0 || note.has_dead_letters());
        if must_note && (ended.is_ok() || has_sent) && !ended.as_ref().is_err_and(|it| it.exit == Exit::Unreachable) {
            match self.producer.note_dead_letters(ended.is_ok(), self.timeout).await {
                Ok(earlier) => earlier_dead = earlier,
                Err(error) if dead == 0 => ended = ended.and(Err(explain("reading its dead letters", &error))),
                Err(error) => out::say(format_args!("warning: a repeat will not know of the dead letters: {error}")),
            }
        }
        let earlier_dead = (earlier_dead > 0).then(|| {
            let (rows, set) = (count(earlier_dead, "row"), &self.args.set);
            format!("{rows} of an earlier load became dead letters, which no repeat sends again; see `ringfleet get deadletters {set}`")
        });
        let dead = first_dead.map(|first| format!("{} became dead letters; {first}", count(dead, "row")));
        let dead = dead.into_iter().chain(earlier_dead).reduce(|own, earlier| format!("{own}; {earlier}"));
        let ended = match (ended, dead) {
            (Ok(()), None) => Ok(()),
            (Ok(()), Some(dead)) => Err(CtlError::new(Exit::Failed, format!("sent every row, but {dead}"))),
            (Err(error), _) if !has_sent && counts.new_rows() == 0 => {
                Err(CtlError::new(error.exit, format!("{}; nothing was sent", error.text)))
            }
            (Err(error), dead) => {
                // Exit codes 2 and 3 promise that nothing was sent.
                let exit = if error.exit == Exit::Unreachable { error.exit } else { Exit::Failed };
                let (loaded, dead) = (count(loaded, "row"), dead.map(|dead| format!("; {dead}")).unwrap_or_default());
                let text =
                    format!("{}; already loaded: at least {loaded}; repeat the command to continue{dead}", error.text);
                Err(CtlError::new(exit, text))
            }
        };
        (counts, ended)
    }

    async fn open_note(&self) -> CtlResult<Option<Note>> {
        match self.producer.note(self.timeout).await {
            Ok(note) => Ok(Some(note)),
            // An older release may have filled the set with loads, which must be able to go on.
            Err(error @ ProducerError::Limit { .. }) if self.partition().is_some() => {
                out::say(format_args!("warning: changed rows cannot be detected: {error}"));
                Ok(None)
            }
            Err(error) => Err(explain("reading its checksum", &error)),
        }
    }

    /// Takes the rows that were read ahead out of the note, so that they may still be changed.
    async fn note_only_taken(&mut self, set: SetId, history: &History) -> Result<(), ProducerError> {
        self.producer.rewind(self.timeout).await?;
        if let Some(taken) = history.prefix(self.end_row()).filter(|_| self.producer.set() == set) {
            let mut note = self.producer.note(self.timeout).await?;
            note.write_with(taken.0, note.by_partition().clone()).await?;
        }
        self.producer.flush().await
    }

    fn taken(&self, checksums: &Checksums) -> Taken {
        let (set, name, partitions) = (self.args.set.clone(), self.name.to_owned(), self.producer.partitions());
        let (resume, end, noted) = (self.resume_row(), self.end_row(), checksums.noted());
        let mut words = checksums.note.as_ref().map(|note| note.by_partition().clone()).unwrap_or_default();
        let (files, groups) = (FileIds::split_off(&mut words), Groups(words));
        let has_ended = self.timing.is_some() && self.producer.has_ended_event_time();
        Taken { set, name, kind: self.kind, partitions, resume, end, noted, groups, files, has_ended }
    }

    fn partition(&self) -> Option<u32> {
        self.producer.partitions().first().copied()
    }

    fn resume_row(&self) -> u64 {
        self.partition().and_then(|partition| self.producer.resume_position(partition)).unwrap_or(0)
    }

    fn end_row(&self) -> u64 {
        self.partition().map_or(0, |partition| self.producer.end_position(partition))
    }

    fn durable_rows(&self) -> u64 {
        self.partition().and_then(|partition| self.producer.durable_position(partition)).unwrap_or(0)
    }

    /// Sends the batches in the producer's present session, and waits until they are durable.
    async fn send(
        &mut self,
        parsed: Batches,
        checksums: &mut Checksums,
        meter: &mut Meter,
        (first_dead, first_skipped): &mut (Option<String>, Option<String>),
    ) -> CtlResult {
        let session = &self.producer.session().clone();
        let (env, set, kind, timeout) = (self.env, self.producer.set(), self.kind, self.timeout);
        let sender = Sender { env, session, set, kind, timeout };
        let (interrupted, mut dead) =
            (|| Err(CtlError::new(Exit::Failed, "interrupted")), DeadRows::new(session, set, kind));
        let (queue, noted) = mpsc::channel(parsed.0.max_capacity());
        let noting = async {
            checksums.note_ahead(&sender, parsed, queue).await;
            std::future::pending().await
        };
        let batches = Paced::new(env, Batches(noted), self.timing, Some(self.producer.resumed()));
        // The end of the dropped rows that no other row has followed yet.
        let mut dropped_to = None;
        let tell = async |batch: &Batch, rows: usize| {
            if let Some(timing) = self.timing {
                timing.claim(&mut self.producer).await?;
            }
            self.producer.count_unsent(batch.partition, 0..batch.first_row, Unsent::Earlier);
            for act in batch.acts_within(rows) {
                match act {
                    Act::Rows(range) => {
                        let record = |row| {
                            let (key, bytes) = batch.rows.row(range.start + row);
                            Record::new(batch.first_row + (range.start + row) as u64, key, kind, bytes)
                        };
                        sender
                            .while_acknowledged(self.producer.send_rows(batch.partition, range.len(), record))
                            .await?;
                    }
                    Act::Unsent(range, why) => {
                        let [start, end] = [range.start, range.end].map(|at| batch.first_row + at as u64);
                        self.producer.count_unsent(batch.partition, start..end, why);
                        if matches!(why, Unsent::Dropped(_)) {
                            dropped_to = Some((batch.partition, end));
                        } else {
                            sender.while_acknowledged(async { self.producer.advance(batch.partition, end) }).await?;
                        }
                    }
                    Act::Watermark(time_ms) => {
                        let Some(timing) = self.timing else { continue };
                        let kind = timing.kind_for(session, time_ms).await?;
                        sender.while_acknowledged(self.producer.send_watermark(kind, time_ms)).await?;
                    }
                }
            }
            Ok(())
        };
        let mut ended = tokio::select! {
            ended = sender.tell_all(batches, meter, &mut dead, tell) => ended,
            () = asked_to_stop() => interrupted(),
            never = noting => never,
        };
        // A load that fails for its drops stays before the last of them, so that a repeat does not take them for loaded.
        if let Some((partition, end)) = dropped_to.filter(|_| !self.producer.rows().has_dropped_most()) {
            ended = ended.and(sender.while_acknowledged(async { self.producer.advance(partition, end) }).await);
        }
        if !ended.as_ref().is_err_and(|error| error.exit == Exit::Unreachable) {
            let flushed = tokio::select! {
                flushed = sender.while_acknowledged(self.producer.flush()) => flushed,
                () = asked_to_stop() => interrupted(),
            };
            ended = ended.and(flushed);
        }
        if let Err(full @ ProducerError::Full { .. }) = self.producer.check() {
            // It came first, and may have caused the other error by ending the session.
            ended = Err(CtlError::new(Exit::Failed, full.to_string()));
        }
        *first_dead = first_dead.take().or(dead.refused("first").await);
        *first_skipped = first_skipped.take().or(dead.skipped(SKIPPED).await);
        ended
    }
}
