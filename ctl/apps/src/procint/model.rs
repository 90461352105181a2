//! The steps that cases may take, and how long each may last.

use std::collections::BTreeMap;
use std::path::Path;

use ringfleet_app_actors::procint::case::{FORBIDDEN, Onward, UNLIMITED};
use ringfleet_app_actors::procint::{ACTIVITIES, OUTSIDE};
use ringfleet_config::error::CtlResult;
use ringfleet_records::names;
use ringfleet_records::read::{Column, Input, Options};

use super::log::Log;
use super::results::{Graph, activities};
use crate::driver::dialect::advised;
use crate::driver::input::Table;

pub(super) const HOUR_MS: u64 = 3_600_000;
const HOURS_MAX: f64 = 1e8;
/// A learnt model has the steps that at least this share of an activity's events is followed by.
const COMMON_PERCENT: u64 = 2;

/// The limit of each step in milliseconds, or [`UNLIMITED`]. A step to [`OUTSIDE`] lets a case end.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Model(pub BTreeMap<(u16, u16), u64>);

fn columns() -> [Column; 3] {
    [Column::required("from"), Column::required("to"), Column::optional("hours")]
}

impl Model {
    /// Activities that only the model has are added to the log's.
    pub(super) fn open(path: &Path, options: &Options, log: &mut Log) -> CtlResult<Self> {
        let known = log.activities.list.len();
        let mut table = Table::open(path, &columns(), options)?;
        let model = Self::read(&mut table, log)?;
        if let unused @ [_, ..] = &log.activities.list[known..] {
            table.reading.warn(format_args!("no event has the activity {}", names::list(unused)));
        }
        table.report();
        Ok(model)
    }

    /// The model of the built-in log.
    pub(super) fn built_in(log: &mut Log) -> CtlResult<Self> {
        let input = Input::from_reader(&include_bytes!("model.csv")[..]);
        Self::read(&mut Table::new(input, "the built-in model", &columns(), &Options::default())?, log)
    }

    fn read(table: &mut Table, log: &mut Log) -> CtlResult<Self> {
        let mut model = Self::default();
        while table.advance()? {
            let mut activity = |column| {
                let name = table.reader.text(column).map_err(|error| table.error(advised(&error)))?;
                log.activity(name.trim()).map_err(|cause| table.row_error(cause))
            };
            let (from, to) = (activity(0)?, activity(1)?);
            let limit_ms = match table.number(2)? {
                None if from == OUTSIDE && to == OUTSIDE => continue,
                None => UNLIMITED,
                Some(_) if from == OUTSIDE || to == OUTSIDE => {
                    return Err(table.row_error("only a step with both `from` and `to` has `hours`"));
                }
                Some(hours) if hours > 0.0 && hours <= HOURS_MAX => (hours * HOUR_MS as f64).round().max(1.0) as u64,
                Some(hours) => {
                    let cause = format!("`hours` is {hours}, and must be above 0 and at most {HOURS_MAX}, or empty");
                    return Err(table.row_error(cause));
                }
            };
            if model.0.insert((from, to), limit_ms).is_some() {
                return Err(table.row_error("an earlier row has the same step"));
            }
        }
        if !model.0.keys().any(|(from, _)| *from == OUTSIDE) {
            return Err(table.error("no case can start; add a row with an empty `from`"));
        }
        Ok(model)
    }

    /// The common steps, each with its 99th percentile in whole hours. Cases may end where most of them have stayed.
    pub(super) fn learn(graph: &Graph) -> Self {
        let (activities, mut model) = (activities(graph), Self::default());
        for (&(from, to), step) in graph {
            let is_common = |events: u32| u64::from(step.count) * 100 >= u64::from(events) * COMMON_PERCENT;
            if from == OUTSIDE {
                let cases = graph.range(..(OUTSIDE + 1, 0)).map(|(_, step)| step.count).sum();
                model.0.extend(is_common(cases).then_some(((from, to), UNLIMITED)));
            } else if is_common(activities[&from].events) {
                model.0.insert((from, to), step.p99_ms.max(1).next_multiple_of(HOUR_MS));
            }
        }
        let ends = activities.iter().filter(|(_, activity)| activity.last * 2 > activity.events);
        model.0.extend(ends.map(|(end, _)| ((*end, OUTSIDE), UNLIMITED)));
        model
    }

    pub(super) fn may_end(&self, activity: u16) -> bool {
        self.0.contains_key(&(activity, OUTSIDE))
    }

    /// The table for the actors. A case may rest as long as its slowest step allows, and for ever where the model has no step.
    pub(super) fn rows(&self, activities: usize) -> Vec<Onward> {
        let mut rows = vec![Onward { rest_ms: UNLIMITED, step_ms: [FORBIDDEN; ACTIVITIES] }; activities];
        for (&(from, to), &limit_ms) in &self.0 {
            rows[usize::from(from)].step_ms[usize::from(to)] = limit_ms;
        }
        for row in &mut rows {
            row.rest_ms = row.step_ms.into_iter().filter(|limit_ms| *limit_ms != FORBIDDEN).max().unwrap_or(UNLIMITED);
        }
        rows
    }
}
