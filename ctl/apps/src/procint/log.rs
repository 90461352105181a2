//! An event log, and how it is read.

use std::path::Path;

use ringfleet_app_actors::procint::ACTIVITIES;
use ringfleet_app_actors::procint::case::CaseEvent;
use ringfleet_commands::files::count;
use ringfleet_commands::out::thousands;
use ringfleet_config::error::CtlResult;
use ringfleet_records::excerpt;
use ringfleet_records::names::{self, alike};
use ringfleet_records::read::Sniffed;

use super::xes;
use crate::driver::dialect::{self, Dialect, Field, Names, advised, milliseconds, warn_of_twins};
use crate::driver::input::Table;
use crate::driver::output::iso_time;
use crate::driver::reading::Reading;
use crate::driver::source::Source;

/// The log is sorted in memory, so a longer one is refused.
pub(super) const EVENTS_MAX: usize = 1 << 22;

/// The first three are required. pm4py and ProM keep the keys of XES as the names of columns.
const FIELDS: [Field; 4] = [
    ("case", &["case:concept:name", "case id"]),
    ("activity", &["concept:name", "activity name"]),
    ("time", &["time:timestamp", "timestamp", "complete timestamp"]),
    ("lifecycle", &["lifecycle:transition"]),
];
/// Those of the standard lifecycle of XES.
const TRANSITIONS: &str =
    "complete start schedule assign reassign suspend resume withdraw autoskip manualskip ate_abort pi_abort unknown";
pub(super) const LIFECYCLE: &str = "a transition other than `complete` joins the activity, as in `Review+start`";

/// The activity of an event with this transition of its lifecycle.
pub(super) fn classified(name: &str, transition: &str) -> String {
    match (name.trim(), transition.trim()) {
        (name, transition) if transition.is_empty() || transition.eq_ignore_ascii_case("complete") => name.to_owned(),
        (name, transition) => format!("{name}+{transition}"),
    }
}

#[derive(Debug, PartialEq)]
pub(super) struct Log {
    /// The first is empty, and stands for [`OUTSIDE`](ringfleet_app_actors::procint::OUTSIDE).
    pub activities: Names,
    /// The name of each key.
    pub cases: Vec<String>,
    /// With the keys of their cases.
    pub events: Vec<(u64, CaseEvent)>,
    /// The nanoseconds that each event has beyond its millisecond, until they are sorted.
    rests: Vec<u32>,
}

impl Log {
    pub(super) fn new() -> Self {
        let mut activities = Names::default();
        activities.number("");
        Self { activities, cases: Vec::new(), events: Vec::new(), rests: Vec::new() }
    }

    /// Reads XES or rows, sorts the events, and says how.
    pub(super) fn read(path: &Path, dialect: &Dialect) -> CtlResult<Self> {
        let source = Source::open(path)?;
        let sniffed = source.input()?.sniff(&dialect.options).map_err(|error| source.error(advised(&error)))?;
        let Sniffed::Xml(text, encoding) = sniffed else {
            let mut table = dialect.table(&source, &FIELDS, 3, &[], Some(2))?;
            let mut log = Self::of_rows(&mut table, dialect)?;
            log.complete(&mut table.reading).map_err(|cause| source.error(cause))?;
            warn_of_twins(&log.cases, "cases", &mut table.reading);
            table.report();
            return Ok(log);
        };
        let uses_lifecycle = dialect.chosen("lifecycle") != Some("");
        if dialect.columns.iter().any(|flag| flag != "lifecycle=") {
            return Err(source.error("--column does not apply to XES, except for --column lifecycle="));
        }
        let mut reading = Reading::new(&source.name);
        if let Some(encoding) = encoding {
            reading.note("encoding", format_args!("{encoding}, as it declares"));
        }
        let read = xes::read(text, dialect.time_format.as_deref(), uses_lifecycle, &mut reading);
        let mut log = read.map_err(|cause| source.error(cause))?;
        log.complete(&mut reading).map_err(|cause| source.error(cause))?;
        reading.print(format_args!(
            "{} in {} of XES",
            count(log.events.len() as u64, "event"),
            count(log.cases.len() as u64, "trace")
        ));
        Ok(log)
    }

    fn of_rows(table: &mut Table, dialect: &Dialect) -> CtlResult<Self> {
        let mut strange = None;
        let (mut log, mut cases, has_times) = (Self::new(), Names::default(), dialect.chosen("time") != Some(""));
        while table.advance()? {
            let case = cases.number(&dialect::name(table, 0, "case")?);
            let activity = dialect::name(table, 1, "activity")?;
            let nanos = if has_times { table.time(2)?.nanos } else { 0 };
            let transition = table.reader.integer_text(3).map_err(|error| table.error(advised(&error)))?;
            if !transition.is_empty() && !TRANSITIONS.split(' ').any(|known| known.eq_ignore_ascii_case(&transition)) {
                strange.get_or_insert_with(|| (table.reader.place(), excerpt(&transition)));
            }
            log.push(case.into(), &classified(&activity, &transition), nanos)
                .map_err(|cause| table.row_error(cause))?;
        }
        if let Some((place, text)) = strange {
            let advice = "if the column means something else, pass --column lifecycle=";
            table.reading.warn(format_args!("{place}: `{text}` is no standard transition; {advice}"));
        }
        if table.source(3).is_some() {
            table.reading.note("lifecycle", LIFECYCLE);
        } else if dialect.chosen("lifecycle").is_none() {
            let hints = ["transition", "event type", "status", "state"];
            let unused =
                Vec::from_iter(table.unused().into_iter().filter(|name| hints.iter().any(|it| alike(it, name))));
            if !unused.is_empty() {
                let advice = "has `start` and `complete`, name it with --column lifecycle=COLUMN";
                table.reading.warn(format_args!("every row counts as completed; if {} {advice}", names::list(&unused)));
            }
        }
        if !has_times {
            table.reading.note("order", "that of the file, by --column time=; all waits are 0");
        }
        log.cases = cases.list;
        Ok(log)
    }

    fn complete(&mut self, reading: &mut Reading) -> Result<(), &'static str> {
        if let unordered @ 1.. = self.sort() {
            let what = "events that are earlier than the one before them in their case are sorted by time";
            reading.warn(format_args!("{what}; there are {}", thousands(unordered)));
        }
        let (first, last) = self.events.first().zip(self.events.last()).ok_or("no events in it")?;
        if first.1.time_ms != 0 || last.1.time_ms != 0 {
            let (first, last) = (iso_time(first.1.time_ms), iso_time(last.1.time_ms));
            reading.note("period", format_args!("{first} to {last}; a time without an offset is UTC"));
        }
        warn_of_twins(&self.activities.list, "activities", reading);
        Ok(())
    }

    /// The number of an activity, which may be new.
    pub(super) fn activity(&mut self, name: &str) -> Result<u16, String> {
        let number = self.activities.number(name) as usize;
        if number < ACTIVITIES { Ok(number as u16) } else { Err(format!("more than {} activities", ACTIVITIES - 1)) }
    }

    /// Adds an event. `activity` is not empty.
    pub(super) fn push(&mut self, case: u64, activity: &str, nanos: i128) -> Result<(), String> {
        if self.events.len() == EVENTS_MAX {
            return Err(format!("more than {} events", thousands(EVENTS_MAX as u64)));
        }
        let event = CaseEvent { time_ms: milliseconds(nanos)?, activity: self.activity(activity)? };
        self.events.push((case, event));
        self.rests.push(nanos.rem_euclid(1_000_000) as u32);
        Ok(())
    }

    /// Sorts by time, once; events of the same time keep their order. Returns how many were earlier than their predecessor in their case.
    pub(super) fn sort(&mut self) -> u64 {
        let timed =
            self.events.drain(..).zip(self.rests.drain(..)).map(|(event, rest)| ((event.1.time_ms, rest), event));
        let (mut timed, mut latest) = (Vec::from_iter(timed), vec![(i64::MIN, 0); self.cases.len()]);
        let mut is_earlier = |case: u64, time| time < std::mem::replace(&mut latest[case as usize], time);
        let unordered = timed.iter().filter(|(time, (case, _))| is_earlier(*case, *time)).count();
        timed.sort_by_key(|(time, _)| *time);
        self.events.extend(timed.into_iter().map(|(_, event)| event));
        unordered as u64
    }

    pub(super) fn name(&self, activity: u16) -> &str {
        &self.activities.list[usize::from(activity)]
    }
}
