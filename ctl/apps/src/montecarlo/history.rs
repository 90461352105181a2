//! The prices of the underlyings, and how far apart they are.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use ringfleet_app_actors::montecarlo::book::TRADING_DAYS;
use ringfleet_commands::files::count;
use ringfleet_config::error::CtlResult;
use ringfleet_records::read::Moment;

use super::read::PRICES;
use crate::driver::dialect::milliseconds;
use crate::driver::input::Table;
use crate::driver::output::{DAY_MS, date};

/// The dates of a history that count: the latest ones on which every underlying has a price.
const DATES: RangeInclusive<usize> = 21..=501;
const YEAR_DAYS: f64 = 365.25;
/// A last price that has not changed so many times is called stale.
const UNCHANGED_MAX: usize = 5;
/// A daily price that moves by this factor may have been split.
const JUMP: f64 = 1.45;

/// How far apart prices are.
struct Period {
    unit: &'static str,
    per_year: f64,
    /// The median of the calendar days between two prices.
    typical: RangeInclusive<i32>,
    /// The days that still count as one period, because of weekends and holidays.
    regular: RangeInclusive<i32>,
}

const PERIODS: [Period; 6] = [
    Period { unit: "days", per_year: TRADING_DAYS, typical: 1..=1, regular: 1..=5 },
    Period { unit: "weeks", per_year: 52.0, typical: 6..=8, regular: 4..=10 },
    Period { unit: "fortnights", per_year: 26.0, typical: 13..=16, regular: 11..=18 },
    Period { unit: "months", per_year: 12.0, typical: 28..=32, regular: 25..=35 },
    Period { unit: "quarters", per_year: 4.0, typical: 88..=94, regular: 84..=98 },
    Period { unit: "years", per_year: 1.0, typical: 362..=368, regular: 358..=372 },
];

/// The latest prices of each underlying, oldest first and one period apart.
pub(super) struct History {
    pub series: Vec<Vec<f64>>,
    pub per_year: f64,
    /// What a period is, in the plural.
    pub unit: &'static str,
    /// From 1970.
    pub last_day: i32,
}

impl History {
    /// Reads a table with the date, and then a column for each name. The rows may have any order.
    pub(super) fn read(table: &mut Table, names: &[String], per_year: Option<u16>) -> CtlResult<Self> {
        let mut rows = BTreeMap::new();
        while table.advance()? {
            let day = day(table)?;
            let prices = (1..).zip(names).map(|(column, name)| match table.quantity(column)? {
                Some((price, unit)) if !PRICES.contains(&price) || unit == "%" => {
                    Err(table.row_error(format_args!("{price}{unit} is not a possible price of `{name}`")))
                }
                price => Ok(price.map(|(price, _)| price)),
            });
            let prices = prices.collect::<CtlResult<Vec<_>>>()?;
            if prices.contains(&None) {
                table.skip("without a price of every underlying");
            }
            if let Some((earlier, _)) = rows.insert(day, (table.reader.place(), prices)) {
                return Err(table.row_error(format_args!("{} is also on {earlier}", date(day))));
            }
        }
        let whole = rows.iter().filter(|(_, (_, prices))| !prices.contains(&None));
        let mut days = Vec::from_iter(whole.map(|(day, _)| *day));
        if days.len() < *DATES.start() {
            let (found, needed) = (days.len(), DATES.start());
            return Err(
                table.error(format_args!("{found} days have a price of every underlying, and {needed} are needed"))
            );
        }
        if let older @ 1.. = days.drain(..days.len().saturating_sub(*DATES.end())).count() {
            table
                .reading
                .note("skipped", format_args!("{} before the latest {}", count(older as u64, "row"), DATES.end()));
        }
        let series = (0..names.len()).map(|at| days.iter().filter_map(|day| rows[day].1[at]).collect()).collect();
        let mut history = Self { series, per_year: 0.0, unit: "periods", last_day: days[days.len() - 1] };
        for (at, name) in names.iter().enumerate() {
            let last =
                |at: usize| rows.iter().rfind(|(_, (_, prices))| prices[at].is_some()).map_or(0, |(day, _)| *day);
            if let Some(end) = (0..names.len()).map(last).max().filter(|end| *end > last(at)) {
                let (own, end) = (date(last(at)), date(end));
                table
                    .reading
                    .warn(format_args!("`{name}` ends on {own}, so the others' prices up to {end} are not used"));
            }
            history.check(at, name, &days, table);
        }
        match per_year {
            Some(per_year) => history.per_year = per_year.into(),
            None => history.find_period(&days, table)?,
        }
        let (first, last, Self { per_year, unit, .. }) = (date(days[0]), date(history.last_day), &history);
        table
            .reading
            .note("period", format_args!("{} {unit} from {first} to {last}, at {per_year} a year", days.len()));
        Ok(history)
    }

    /// Warns of prices that are probably not what the market did.
    fn check(&self, at: usize, name: &str, days: &[i32], table: &mut Table) {
        let prices = &self.series[at];
        if let unchanged @ UNCHANGED_MAX.. = prices.windows(2).rev().take_while(|pair| pair[0] == pair[1]).count() {
            let since = date(days[days.len() - 1 - unchanged]);
            table.reading.warn(format_args!("the price of `{name}` has not changed since {since}, and may be stale"));
        }
        let is_jump = |(pair, days): &(&[f64], &[i32])| {
            PERIODS[0].regular.contains(&(days[1] - days[0])) && (pair[0] / pair[1]).max(pair[1] / pair[0]) > JUMP
        };
        if let Some((pair, days)) = prices.windows(2).zip(days.windows(2)).find(is_jump) {
            let (from, to, day) = (pair[0], pair[1], date(days[1]));
            table
                .reading
                .warn(format_args!("`{name}` jumps from {from} to {to} on {day}; are the prices adjusted for splits?"));
        }
    }

    /// Takes the period from the dates, and scales the returns over other spans to it.
    fn find_period(&mut self, days: &[i32], table: &mut Table) -> CtlResult {
        let gaps = Vec::from_iter(days.windows(2).map(|pair| pair[1] - pair[0]));
        let mut sorted = gaps.clone();
        sorted.sort_unstable();
        let median = sorted[(sorted.len() - 1) / 2];
        let Some(period) = PERIODS.iter().find(|period| period.typical.contains(&median)) else {
            let cause = format!("the prices are typically {median} days apart, which is no known period");
            return Err(table.error(format_args!("{cause}; pass --periods-per-year")));
        };
        (self.per_year, self.unit) = (period.per_year, period.unit);
        // 1970 began on a Thursday.
        let weekends = days.iter().filter(|day| matches!(day.rem_euclid(7), 2 | 3)).count();
        if median == 1 && 4 * weekends > days.len() {
            let advice = "if the market trades on every day, pass --periods-per-year 365";
            table.reading.warn(format_args!("it has prices on weekends, and each counts as a trading day; {advice}"));
        }
        let is_irregular = |at: &usize| !period.regular.contains(&gaps[*at]);
        let irregular = Vec::from_iter((0..gaps.len()).filter(is_irregular));
        let Some(&first) = irregular.first() else { return Ok(()) };
        let (returns, from, to) = (count(irregular.len() as u64, "return"), date(days[first]), date(days[first + 1]));
        table
            .reading
            .warn(format_args!("{returns} over another span, first from {from} to {to}, scaled to one period"));
        for prices in &mut self.series {
            // Backwards, so that the last price stays.
            for &at in irregular.iter().rev() {
                let (ratio, periods) = (prices[at + 1] / prices[at], f64::from(gaps[at]) * period.per_year / YEAR_DAYS);
                let factor = ratio / ringfleet_actor::math::exp(ringfleet_actor::math::ln(ratio) / periods.sqrt());
                prices[..=at].iter_mut().for_each(|price| *price *= factor);
            }
        }
        Ok(())
    }
}

/// The current row's date. Whatever follows an ISO date, such as a time in a named zone, is ignored.
fn day(table: &Table) -> CtlResult<i32> {
    let start = || Moment::parse(table.reader.text(0).ok()?.get(..10)?, None).filter(|_| table.time_format.is_none());
    let moment = table.time(0).or_else(|error| start().ok_or(error))?;
    Ok(milliseconds(moment.local_nanos()).map_err(|cause| table.row_error(cause))?.div_euclid(DAY_MS) as i32)
}
