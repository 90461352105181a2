//! Runs an actor type over a history, and asks it for each label's features at the label's time.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use pyo3::prelude::*;
use ringfleet_abi::limits::MESSAGE_BYTES_MAX;
use ringfleet_actor::loaded::{ActorType, Loaded, interpret};
use ringfleet_client::event_time::{Rule, watermark_kind};
use ringfleet_proto::control::TypeReport;
use ringfleet_records::arrow::{BatchBuilder, BatchEncoder};
use ringfleet_records::{KeyForm, Keys, Layout};

use super::replay::{self, Failure, Replay};
use super::{Counts, History, Input, Meter, Options, handled, input, invalid};
use crate::arrow::Batches;
use crate::connection::key_form;
use crate::error::{Error, Kind, Result};
use crate::pending::{Output, Pending, env};
use crate::tables;

/// Rows between two looks at the meter, and in one batch of the result.
const BATCH_ROWS: usize = 1 << 16;

/// The name of a table, and its content with the options of its import.
type Table = (String, Option<(tables::Source, ringfleet_tables::ImportOptions)>);

/// The same from Python, with the options as JSON.
type GivenTable<'py> = (String, Option<(Bound<'py, PyAny>, String)>);

/// The positions among `names` of the columns that a message of this package may use.
#[pyfunction]
pub fn package_columns(package: &[u8], message: &str, names: Vec<String>, key: &str) -> PyResult<Vec<usize>> {
    let ty = ringfleet_describe::report_of(&ActorType::Loaded(Loaded::new(package, interpret).map_err(invalid)?));
    let keys = Keys::new(KeyForm::Auto, &ty.name);
    Ok(BatchEncoder::used_columns(&handled(&ty, message)?.1, &names, key, &keys).map_err(invalid)?)
}

#[pyfunction]
pub fn backfill(
    package: Vec<u8>,
    history: Vec<(String, Bound<'_, PyAny>)>,
    labels: (String, Bound<'_, PyAny>),
    tables: Vec<GivenTable<'_>>,
    options: Options,
    meter: &Meter,
) -> PyResult<Pending> {
    let (history, labels) = (history.into_iter().map(input).collect::<PyResult<_>>()?, input(labels)?);
    let table = |(name, given): GivenTable<'_>| {
        let content = |(source, options): (_, String)| {
            PyResult::Ok((tables::Source::new(&source)?, tables::options(None, None, &options)?))
        };
        Ok((name, given.map(content).transpose()?))
    };
    let (tables, counts) = (tables.into_iter().map(table).collect::<PyResult<_>>()?, meter.0.clone());
    let work = move || run(&package, (history, labels), tables, &options, &counts);
    Ok(Pending::new(async move { env().run_blocking(work).await.map(Output::of) }))
}

/// Refuses handlers whose results a replay would not repeat.
fn check(loaded: &Arc<Loaded>, kinds: &[u16], given: &[Table]) -> Result<()> {
    let (calls, ty) = (replay::calls(&loaded.package().program, kinds), ActorType::Loaded(loaded.clone()));
    for (handler, call) in calls {
        if let Some(cause) = replay::depends_on_arrival(call) {
            return Err(invalid(format!(
                "the results would depend on arrival: with `ctx.{call}`, `{handler}` {cause}"
            )));
        }
        let is_read = call == "table";
        if let Some(table) = ty.tables().iter().find(|table| is_read && given.iter().all(|it| it.0 != table.name())) {
            let name = table.name();
            return Err(invalid(format!(
                "`{handler}` reads tables, and today's rows would leak into the past; pass the version that held then as \
                 tables={{{name:?}: data}}, or None for an empty one"
            )));
        }
    }
    Ok(())
}

fn run(
    package: &[u8],
    (events, labels): (Vec<Input>, Input),
    tables: Vec<Table>,
    options: &Options,
    counts: &Counts,
) -> Result<Batches> {
    let loaded = Loaded::new(package, ringfleet_jit::compile).map_err(invalid)?;
    let whole = ActorType::Loaded(loaded.clone());
    let ty = ringfleet_describe::report_of(&whole);
    let watermark = watermark_kind(&ty).map_err(invalid)?;
    let kinds = events.iter().chain([&labels]).map(|(message, _)| Ok(handled(&ty, message)?.0));
    check(&loaded, &kinds.chain(watermark.map(Ok)).collect::<Result<Vec<_>>>()?, &tables)?;
    let mut data = Vec::new();
    for (name, content) in tables {
        let table = whole.tables().into_iter().find(|table| table.name() == name);
        let table = table.ok_or_else(|| invalid(format!("{} reads no table `{name}`", ty.name)))?;
        data.extend(content.map(|(source, options)| source.into_data(&table, &options)).transpose()?);
    }
    let keys = Keys::new(key_form(&options.key_form)?, &ty.name).with_option("key_form=");
    let events = History::read(&ty, events, (options, &keys), counts)?;
    let labels = History::read(&ty, vec![labels], (options, &keys), counts)?;
    let marks = watermark.map(|kind| (kind, Rule::new(options.lateness_ms, options.every_ms)));
    answer(&ty, Replay::new(loaded, data), (&events, &labels), marks, counts)?.into_batches(&ty)
}

/// The reply to each label, in the order of their rows.
#[derive(Default)]
struct Replies {
    kind: Option<u16>,
    bytes: usize,
    all: Vec<u8>,
    rows: usize,
}

fn failed(ty: &TypeReport, (key, time_ms): (u64, u64), (fault, site): Failure) -> Error {
    let at = ty.fault_location(site).map(|line| format!(" at {line}")).unwrap_or_default();
    Kind::Actor
        .because(format!("the actor with key {key} has failed ({fault}){at}, with a message of the time {time_ms}"))
}

fn answer(
    ty: &TypeReport,
    mut replay: Replay,
    (events, labels): (&History, &History),
    marks: Option<(u16, Rule)>,
    counts: &Counts,
) -> Result<Replies> {
    let (mut next_event, mut next_label) = (events.sorted.cursor()?, labels.sorted.cursor()?);
    let mut replies = Replies { rows: labels.sorted.rows as usize, ..Replies::default() };
    let (mut horizon, mut buffer) = (marks.map_or(u64::MAX, |(_, rule)| rule.horizon(0)), [0; MESSAGE_BYTES_MAX]);
    for step in 0.. {
        if step % BATCH_ROWS == 0 {
            counts.handled.store(step as u64, Ordering::Relaxed);
            counts.check()?;
        }
        let Some(label) = next_label.peek() else { break };
        // A label does not see the events of its own time.
        if let Some(event) = next_event.peek().filter(|event| event.time_ms() < label.time_ms()) {
            let ((kind, bytes), time_ms) = (events.messages[event.input()], event.time_ms());
            if let Some((kind, rule)) = marks.filter(|_| time_ms >= horizon) {
                let mark = rule.watermark_of(time_ms);
                horizon = rule.horizon(mark);
                replay.broadcast(kind, &mark.to_le_bytes()).map_err(|(key, it)| failed(ty, (key, mark), it))?;
            }
            replay
                .tell(event.key(), kind, event.payload(bytes))
                .map_err(|it| failed(ty, (event.key(), time_ms), it))?;
            next_event.advance()?;
            continue;
        }
        let ((kind, bytes), row) = (labels.messages[0], label.row() as usize);
        let asked = replay.ask(label.key(), kind, label.payload(bytes));
        let mut slots = asked.map_err(|it| failed(ty, (label.key(), label.time_ms()), it))?.peekable();
        let kind = slots.peek().map(|first| first.kind);
        let reply =
            ringfleet_abi::slots::join(slots, &mut buffer).filter(|_| replies.kind.is_none() || replies.kind == kind);
        let reply = reply.ok_or_else(|| {
            Kind::Actor.because(format!("label {} got no reply, or another message than the labels before it", row + 1))
        })?;
        if replies.kind.is_none() {
            (replies.kind, replies.bytes, replies.all) = (kind, reply.len(), vec![0; reply.len() * replies.rows]);
        }
        replies.all[row * reply.len()..][..reply.len()].copy_from_slice(reply);
        next_label.advance()?;
    }
    counts.handled.store(counts.read.load(Ordering::Relaxed), Ordering::Relaxed);
    Ok(replies)
}

impl Replies {
    fn into_batches(mut self, ty: &TypeReport) -> Result<Batches> {
        let message = ty.replies.iter().chain(&ty.handles).find(|message| Some(message.kind) == self.kind);
        let layout = Layout::of_message(ty, message.ok_or_else(|| invalid("there are no labels"))?);
        let (mut builder, mut batches) = (BatchBuilder::new(&layout, false), Vec::new());
        let without_key = Vec::from_iter(1..builder.schema().fields().len());
        // From the end, so that the replies are freed as the batches are built.
        for first in (0..self.rows).step_by(BATCH_ROWS).rev() {
            for row in first..self.rows.min(first + BATCH_ROWS) {
                builder.push(0, None, &self.all[row * self.bytes..][..self.bytes]).map_err(invalid)?;
            }
            batches.push(builder.finish().project(&without_key).map_err(invalid)?);
            self.all.truncate(first * self.bytes);
            self.all.shrink_to_fit();
        }
        batches.reverse();
        Ok(Batches { schema: batches[0].schema(), batches })
    }
}
