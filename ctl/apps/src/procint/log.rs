//! An event log, and how it is read.

use std::path::Path;

use ringfleet_app_actors::procint::ACTIVITIES;
use ringfleet_app_actors::procint::case::CaseEvent;
use ringfleet_commands::out::{self, escape_controls, thousands};
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_records::read::{Input, Sniffed};

use super::xes;
use crate::driver::dialect::{self, Dialect, Names, advised, milliseconds};

/// The log is sorted in memory, so a longer one is refused.
const EVENTS_MAX: usize = 1 << 22;

#[derive(Debug, PartialEq)]
pub(super) struct Log {
    /// The first is empty, and stands for [`OUTSIDE`](ringfleet_app_actors::procint::OUTSIDE).
    pub activities: Names,
    /// The name of each key.
    pub cases: Vec<String>,
    /// With the keys of their cases.
    pub events: Vec<(u64, CaseEvent)>,
}

impl Log {
    pub(super) fn new() -> Self {
        let mut activities = Names::default();
        activities.number("");
        Self { activities, cases: Vec::new(), events: Vec::new() }
    }

    /// Reads XES or rows, and sorts the events.
    pub(super) fn read(path: &Path, dialect: &Dialect) -> CtlResult<Self> {
        let name = path.display().to_string();
        let refused = |cause: &str| CtlError::usage(format!("reading {name}"), escape_controls(cause));
        let sniffed = Input::open(path).and_then(|input| input.sniff(&dialect.options));
        let mut log = match sniffed.map_err(|error| refused(&advised(&error)))? {
            Sniffed::Xml(_) if !dialect.columns.is_empty() => return Err(refused("--column does not apply to XES")),
            Sniffed::Xml(text) => xes::read(text, dialect.time_format.as_deref()).map_err(|cause| refused(&cause))?,
            Sniffed::Other(input) => Self::of_rows(input, &name, dialect)?,
        };
        if log.events.is_empty() {
            return Err(refused("no events in it"));
        }
        if let unordered @ 1.. = log.sort() {
            let what = "events that are earlier than the one before them in their case are sorted by time";
            out::say(escape_controls(&format!("warning: {name}: {what}; there are {}", thousands(unordered))));
        }
        Ok(log)
    }

    fn of_rows(input: Input, name: &str, dialect: &Dialect) -> CtlResult<Self> {
        let mut table = dialect.table(input, name, &["case", "activity", "time"], 3)?;
        let (mut log, mut cases) = (Self::new(), Names::default());
        while table.advance()? {
            let case = cases.number(&dialect::name(&table, 0, "case")?);
            let (activity, time) = (dialect::name(&table, 1, "activity")?, dialect.time(&table, 2, "time")?);
            log.push(case.into(), activity.trim(), time.nanos).map_err(|cause| table.row_error(cause))?;
        }
        log.cases = cases.list;
        Ok(log)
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
        Ok(())
    }

    /// Sorts by time; events of the same time keep their order. Returns how many were earlier than their predecessor in their case.
    pub(super) fn sort(&mut self) -> u64 {
        let mut latest = vec![i64::MIN; self.cases.len()];
        let mut is_earlier = |case: u64, time_ms: i64| time_ms < std::mem::replace(&mut latest[case as usize], time_ms);
        let unordered = self.events.iter().filter(|(case, event)| is_earlier(*case, event.time_ms)).count();
        self.events.sort_by_key(|(_, event)| event.time_ms);
        unordered as u64
    }

    pub(super) fn name(&self, activity: u16) -> &str {
        &self.activities.list[usize::from(activity)]
    }
}
