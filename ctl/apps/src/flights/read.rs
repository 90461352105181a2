//! Flight events from a file, one at a time.

use std::borrow::Cow;
use std::path::Path;

use ringfleet_actors::flights::csv::{Event, HEADER};
use ringfleet_commands::files::count;
use ringfleet_config::error::CtlResult;
use ringfleet_records::Error;
use ringfleet_records::read::{Column, Input, Options, Reader};

use crate::driver::input::Table;
use crate::driver::output::{Csv, Written};
use crate::driver::source::Source;

/// The rows of the built-in file.
const BUILT_IN_EVENTS: u64 = 336_776;

/// Where the events come from.
pub struct Events {
    table: Table,
    lines: u64,
}

impl Events {
    /// Opens a file, or the built-in public-domain data of the US Bureau of Transportation Statistics.
    pub fn open(path: Option<&Path>) -> CtlResult<Self> {
        let columns: Vec<Column> = HEADER.split(',').map(Column::required).collect();
        let start = |input, name: &str| Table::new(input, name, &columns, &Options::default());
        let Some(path) = path else {
            let table = start(Input::from_reader(ringfleet_demo_data::FLIGHTS), "built-in events")?;
            return Ok(Self { table, lines: BUILT_IN_EVENTS });
        };
        // It is read twice, because half-way is a place in the stream.
        let source = Source::open(path)?;
        let open = || start(source.input()?, &source.name);
        let lines = Self { table: open()?, lines: 0 }.check()?;
        Ok(Self { table: open()?.without_warnings(), lines })
    }

    /// Counts the rows. A few malformed ones are skipped later, but if most are, the file is not what it should be.
    fn check(mut self) -> CtlResult<u64> {
        let (mut malformed, mut first) = (0, None);
        while let Some(parsed) = self.next(|_| ())? {
            self.lines += 1;
            if let Err(cause) = parsed {
                malformed += 1;
                self.table.skip("with a fault");
                first.get_or_insert(cause);
            }
        }
        match first {
            Some(first) if malformed * 2 > self.lines => {
                Err(self.table.error(format_args!("{malformed} of {} malformed; {first}", count(self.lines, "row"))))
            }
            _ if self.lines == 0 => Err(self.table.error("no events in it")),
            _ => {
                self.table.report();
                Ok(self.lines)
            }
        }
    }

    /// How many rows there are, malformed ones included.
    pub fn lines(&self) -> u64 {
        self.lines
    }

    /// Writes the rows that are events.
    pub(super) fn write(&mut self, csv: &mut Csv<'_>) -> Written {
        csv.cells(HEADER.split(',')).end()?;
        while let Some(parsed) = self.next(|_| ()).map_err(|error| error.text)? {
            if parsed.is_ok() {
                csv.cells(values(&self.table.reader)?).end()?;
            }
        }
        Ok(())
    }

    /// Passes the next event to `take`, or says where and why the row is malformed. `None` at the end.
    pub(super) fn next(&mut self, take: impl FnOnce(&Event<'_>)) -> CtlResult<Option<Result<(), String>>> {
        match self.table.try_advance() {
            Ok(true) => {}
            Ok(false) => return Ok(None),
            Err(error) if error.is_of_row() => return Ok(Some(Err(error.to_string()))),
            Err(error) => return Err(self.table.error(error)),
        }
        let reader = &self.table.reader;
        Ok(Some(values(reader).map_err(|error| error.to_string()).and_then(|values| {
            let event = Event::from_columns(values.each_ref().map(|value| &**value));
            event.map(|event| take(&event)).map_err(|cause| format!("{}: {cause}", reader.place()))
        })))
    }
}

/// The current row in the spelling of the built-in file.
fn values(reader: &Reader) -> Result<[Cow<'_, str>; 12], Error> {
    /// The carrier, the tail number and the two airports.
    const CODES: [usize; 4] = [3, 5, 6, 7];
    let mut values = [const { Cow::Borrowed("") }; 12];
    for (column, value) in values.iter_mut().enumerate() {
        *value = if CODES.contains(&column) { reader.text(column)? } else { reader.integer_text(column)? };
        if CODES.contains(&column) && value.bytes().any(|byte| byte.is_ascii_lowercase()) {
            value.to_mut().make_ascii_uppercase();
        }
    }
    Ok(values)
}

#[cfg(test)]
mod tests {
    use ringfleet_actors::flights::csv;

    use super::*;
    use crate::driver::input::with_file;

    const ROW: &str = "1,1,315,UA,1545,N14228,EWR,IAH,2,11,227,1400";

    /// For each row, whether it is the event of [`ROW`].
    fn read(rows: &str) -> Result<Vec<bool>, String> {
        let clean = csv::parse(2, ROW.as_bytes()).expect("an event");
        with_file(format!("\u{feff}{HEADER}\n{rows}\n"), |path| {
            let (mut events, mut same) = (Events::open(Some(path))?, Vec::new());
            while events.next(|event| same.push(*event == clean))?.is_some() {}
            Ok(same)
        })
    }

    #[test]
    fn saved_rows_give_the_clean_event_and_a_file_of_malformed_ones_is_refused() {
        let saved = "1,1,315,\"UA\",1545,n14228,\"EWR\",IAH,2.0,11.0,227.0,1400";
        assert_eq!(read(&format!("{ROW}\n{saved}\n1,2")), Ok(vec![true, true]));
        let refused = "1 of 1 row malformed; line 2: month is `13`, expected 1 to 12";
        assert_eq!(read(&ROW.replacen('1', "13", 1)), Err(refused.to_owned()));
    }
}
