//! Gives a durable set its history, exactly once, and notes where that ends for a source that takes over.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ringfleet_client::event_time::{Coverage, Rule, WARM_PRODUCER, Watermarker, Writer};
use ringfleet_client::rows::{FailedActors, FirstDead, Unsent, total};
use ringfleet_client::{FailedTell, Producer, ProducerError, ProducerInfo, Record};
use ringfleet_config::dead_rows::Candidates;
use ringfleet_config::keys::mention_failed;
use ringfleet_records::{Rows, TimeField, excerpt};

use super::identity::{self, Identity, Likeness};
use super::times::{self, Times};
use super::{Counts, History, Options, Prepared, ends, invalid, prepare};
use crate::connection::{Cluster, key_form};
use crate::ended::{Ended, ended};
use crate::error::{Error, Kind, Result};
use crate::pending::env;
use crate::reading::{CHUNK_ROWS, Input};

/// `warm` gives up after this many consecutive rewinds without progress.
const FRUITLESS_REWINDS_MAX: u32 = 10;

fn refused(error: ProducerError) -> Error {
    Kind::Refused.because(format!("{error}; repeat the call to continue"))
}

struct Warming<'a> {
    cluster: &'a Cluster,
    producer: Producer,
    history: &'a History,
    /// The producer's partition is a checksum of the history, so that a resumed call detects another history.
    partition: u32,
    watermarker: Watermarker,
    /// The producer's note, by which a source without event time knows that it would repeat the history.
    note: [u32; 3],
    /// The rest of the note, if the history has an end.
    coverage: Option<Coverage>,
    rule: Rule,
    counts: &'a Counts,
}

/// What a history with an end has, given the message of each input.
fn coverage(history: &History, messages: &[String], until_ms: u64) -> Result<Coverage> {
    let ids = Vec::from_iter(messages.iter().map(|name| Coverage::id_of(name)));
    let (mut coverage, mut cursor) = (Coverage::new(until_ms), history.sorted.cursor()?);
    while let Some(event) = cursor.peek() {
        coverage.push(ids[event.input()], event.time_ms());
        cursor.advance()?;
    }
    Ok(coverage)
}

/// Warns of a history that seems to end before `until`.
fn early_end(history: &History, messages: &[String], coverage: &Coverage) -> Option<String> {
    let of_message = |name: &String| {
        let seconds = coverage.shortfall_ms(Coverage::id_of(name))? / 1000;
        Some(format!("the history of {name} ends {seconds} s before `until`"))
    };
    let empty = (history.sorted.rows == 0).then(|| "the history has no event before `until`".to_owned());
    let cause = empty.or_else(|| messages.iter().find_map(of_message))?;
    Some(format!("{cause}; a source takes the rows in between for late, and the set never gets them"))
}

/// `until` in whole milliseconds, which is as fine as a source can take over.
fn end_of(text: &str, inputs: &[Prepared]) -> Result<(u64, Times)> {
    let refuse = |cause: &str| invalid(format!("`until`: `{}` {cause}", excerpt(text)));
    let read = |field| TimeField::parse(field, text).map_err(|cause| refuse(&cause));
    let field = inputs.first().map(|it| it.time.without_column());
    let stamp = read(field)?;
    for input in inputs {
        if read(Some(input.time))? != stamp {
            return Err(refuse("is a number, but the messages' times have different units"));
        }
    }
    let until = stamp.split().filter(|(until_ms, _)| *until_ms < 1 << 62);
    let (until_ms, _) = until.ok_or_else(|| refuse("is not a time from 1970 on"))?;
    let mut times = Times::new("`until`".to_owned(), field);
    times.add(until_ms, stamp.form);
    Ok((until_ms, times))
}

/// The call's number is that of the events before `until`.
pub async fn warm(
    cluster: &Cluster,
    name: &str,
    inputs: Vec<Input>,
    options: Options,
    counts: Arc<Counts>,
) -> Result<Ended> {
    let set = cluster.set(name, cluster.timeout).await?;
    let (keys, client) = (set.keys(key_form(&options.key_form)?), cluster.client()?);
    let inputs = prepare(&set.ty, inputs, &options, &keys)?;
    let (until_ms, end) = options.until.as_deref().map(|text| end_of(text, &inputs)).transpose()?.unzip();
    let writer = Writer::Producer(WARM_PRODUCER.to_owned());
    let watermarker = Watermarker::open(client, (&set.view, &set.ty), writer, cluster.timeout).await?;
    let producer = client.producer(name, WARM_PRODUCER, cluster.timeout).await;
    let producer = producer.map_err(|error| Kind::Refused.because(error))?;
    let (rule, reading) = (Rule::new(options.lateness_ms, options.every_ms), counts.clone());
    let known = producer.partitions().first().copied();
    let messages = Vec::from_iter(inputs.iter().map(|it| it.input.reading.message.clone()));
    let note = ProducerInfo::note_of_messages(messages.iter().map(String::as_str));
    let read = move || {
        let order = identity::order_of(known);
        let history = History::read(inputs, (order, until_ms), &options, &reading)?;
        let mut warnings = times::compare(&Vec::from_iter(history.times().chain(&end)))?;
        warnings.extend_from_slice(&history.warnings);
        if known.is_none() {
            ends::check(&history.sorted, until_ms, env().wall_ms())?;
        }
        let coverage = until_ms.map(|until_ms| coverage(&history, &messages, until_ms)).transpose()?;
        warnings.extend(coverage.as_ref().and_then(|coverage| early_end(&history, &messages, coverage)));
        Result::Ok((Identity::of(&history, order)?, history, coverage, warnings))
    };
    let (identity, history, coverage, warnings) = env().run_blocking(read).await?;
    let partition = known.unwrap_or_else(|| identity.partition(until_ms.unwrap_or(0)));
    // The same events may get an end later, but never another one.
    let has_other_end = watermarker.history_end_ms().zip(until_ms).is_some_and(|(stored, given)| stored != given);
    let likeness = identity.likeness(partition, 0).max(identity.likeness(partition, until_ms.unwrap_or(0)));
    if has_other_end || likeness == Likeness::Other {
        let cause = format!("set {name} was warmed with another history; start it anew with `deploy(..., reset=True)`");
        return Err(Kind::Refused.because(cause));
    }
    if likeness == Likeness::Reordered && producer.resume_position(partition).unwrap_or(0) < history.sorted.rows {
        return Err(Kind::Refused.because(format!(
            "an interrupted call has given set {name} a part of this history, with events of one key and time in another order; \
             repeat it in that order, or start anew with `deploy(..., reset=True)`"
        )));
    }
    let actors = match watermarker.kind() {
        Some(_) => FailedActors::count((client, &cluster.session), producer.set(), cluster.timeout).await,
        None => None,
    };
    let mut warming =
        Warming { cluster, producer, history: &history, partition, watermarker, note, coverage, rule, counts: &counts };
    let (mut fruitless, mut has_sent, mut first, mut first_skipped) = (0, false, None, None);
    let mut result = loop {
        let (from, id) = (warming.producer.resume_position(partition), warming.producer.set());
        let dead = FirstDead::new(warming.producer.session(), id);
        let sent = warming.send(until_ms).await;
        has_sent |= warming.producer.counters().sent > 0;
        first = first.or(dead.get(warming.producer.session(), false));
        first_skipped = first_skipped.or(dead.get(warming.producer.session(), true));
        let is_rolled_back = matches!(warming.producer.check(), Err(ProducerError::Rewind { .. }));
        if sent.is_ok() || !is_rolled_back || fruitless == FRUITLESS_REWINDS_MAX {
            break sent;
        }
        if let Err(error) = warming.producer.rewind(cluster.timeout).await {
            break Err(refused(error));
        }
        if warming.producer.set() != id {
            break Err(Kind::Refused.because("the set was deleted, and another one has its name now"));
        }
        fruitless = if warming.producer.resume_position(partition) > from { 0 } else { fruitless + 1 };
    };
    let mut rows = warming.producer.rows();
    rows.add_unsent(Unsent::Diverted("after_until"), history.after_until);
    let (failed, mut noted) = (total(&rows.dropped), Ok(0));
    if result.is_ok() || failed > 0 {
        noted = warming.producer.note_dead_letters(result.is_ok(), cluster.timeout).await;
    }
    if result.is_ok() {
        result = match (first, noted) {
            (Some(first), _) => {
                let first = warming.mention(first).await?;
                Err(Kind::Actor.because(format!("{failed} of the events failed; {first}")))
            }
            (None, Ok(0) | Err(ProducerError::Limit { .. })) => Ok(()),
            (None, Ok(earlier)) => Err(Kind::Actor.because(format!(
                "{earlier} of the events failed in an earlier call, and are not sent again; see `ringfleet get deadletters {name}`"
            ))),
            (None, Err(error)) => Err(refused(error)),
        };
    }
    let first_skipped = if let Some(first) = first_skipped { Some(warming.mention(first).await?) } else { None };
    Ok(ended((history.sorted.rows, has_sent), &rows, result, actors, (warnings, first_skipped)).await)
}

impl Warming<'_> {
    /// Describes a dead letter with its row. An older node does not tell which event it is, and then all of its key are named.
    async fn mention(&self, (tell, position): (FailedTell, Option<u64>)) -> Result<String> {
        let (history, said) = (self.history, mention_failed(self.producer.session(), "the first", &tell).await);
        let (mut cursor, mut found, mut at) = (history.sorted.cursor()?, Candidates::default(), 0);
        while let Some(event) = cursor.peek() {
            if (event.key(), history.messages[event.input()].0) == (tell.actor.key, tell.kind) {
                found.add(position == Some(at), || history.origins[event.input()].place(event.row()));
            }
            at += 1;
            cursor.advance()?;
        }
        Ok(said + &found.words(0))
    }

    async fn send(&mut self, until_ms: Option<u64>) -> Result<()> {
        self.watermarker.claim(&mut self.producer).await?;
        match self.producer.note(self.cluster.timeout).await {
            Ok(mut note) if note.read().is_none() || (self.coverage.is_some() && note.by_partition().is_empty()) => {
                let words = self.coverage.clone().map(|it| it.into_words(note.room())).unwrap_or_default();
                note.write_with(self.note, (0..).zip(words).collect()).await.map_err(refused)?;
            }
            Ok(_) | Err(ProducerError::Limit { .. }) => {}
            Err(error) => return Err(refused(error)),
        }
        let (history, mut horizon) = (self.history, self.rule.horizon(0));
        let (mut cursor, mut position) = (history.sorted.cursor()?, 0);
        let (mut rows, mut kinds) = (Rows::new(), Vec::new());
        while let Some(event) = cursor.peek() {
            if event.time_ms() >= horizon || rows.len() == CHUNK_ROWS {
                position = self.send_rows(position, &mut rows, &mut kinds).await?;
            }
            if event.time_ms() >= horizon {
                let watermark_ms = self.rule.watermark_of(event.time_ms());
                horizon = self.rule.horizon(watermark_ms);
                self.send_watermark(watermark_ms).await?;
            }
            let (kind, bytes) = history.messages[event.input()];
            rows.push(event.key(), event.payload(bytes));
            kinds.push(kind);
            cursor.advance()?;
        }
        self.send_rows(position, &mut rows, &mut kinds).await?;
        let Some(until_ms) = until_ms else { return self.producer.flush().await.map_err(refused) };
        self.send_watermark(until_ms).await?;
        self.producer.end_history(until_ms).await.map_err(refused)
    }

    async fn send_watermark(&mut self, time_ms: u64) -> Result<()> {
        let kind = self.watermarker.kind_for(self.producer.session(), time_ms).await.map_err(refused)?;
        self.producer.send_watermark(kind, time_ms).await.map_err(refused)
    }

    /// Takes the rows, and returns the position after them.
    async fn send_rows(&mut self, first: u64, rows: &mut Rows, kinds: &mut Vec<u16>) -> Result<u64> {
        let texts = Vec::from_iter(rows.iter().map_while(|(key, _)| self.history.spellings.get(&key)));
        if self.history.has_texts && !texts.is_empty() {
            self.producer.name_keys(&texts, self.cluster.timeout).await?;
        }
        let record = |row| {
            let (key, payload) = rows.row(row);
            Record::new(first + row as u64, key, kinds[row], payload)
        };
        self.producer.send_rows(self.partition, rows.len(), record).await.map_err(refused)?;
        kinds.clear();
        let next = first + rows.len() as u64;
        rows.clear();
        self.counts.handled.store(next, Ordering::Relaxed);
        tokio::task::yield_now().await;
        Ok(next)
    }
}
