//! A book from a file of positions, and its underlyings from a file of daily prices.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::Path;

use ringfleet_app_actors::montecarlo::book::{
    Book, FIXINGS_MAX, POSITIONS_MAX, Position, SPREAD_MAX, Terms, Underlying, calibrate,
};
use ringfleet_app_actors::montecarlo::samples::FACTORS_MAX;
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_records::names::alike;
use ringfleet_records::read::{Column, Input, Options, Place};

use crate::driver::input::Table;

/// The days of a history that count: the latest ones on which every underlying has a price.
const DAYS: RangeInclusive<usize> = 21..=501;
const PRICES: RangeInclusive<f64> = 1e-12..=1e12;
const VOLATILITIES: RangeInclusive<f64> = 1e-4..=3.0;
const RATES: RangeInclusive<f64> = -0.9..=0.9;
/// The strike as a share of the spot.
const MONEYNESS: RangeInclusive<f64> = 1e-4..=1e4;

/// The first three are required.
const COLUMNS: [&str; 11] =
    ["underlying", "type", "quantity", "name", "spot", "volatility", "strike", "years", "rate", "dividend", "fixings"];

/// A position as its row gives it. The volatility of its terms is not set yet.
struct Row {
    place: Place,
    position: Position,
    spot: Option<f64>,
    volatility: Option<f64>,
}

/// The latest prices of each underlying, oldest first.
struct History {
    series: Vec<Vec<f64>>,
    last_date: String,
}

/// Reads a book, or the built-in one, and says where its correlations come from.
pub(super) fn book(path: Option<&Path>, history: Option<&Path>, options: &Options) -> CtlResult<(Book, String)> {
    let column = |(at, name): (usize, &&str)| if at < 3 { Column::required(name) } else { Column::optional(name) };
    let columns: Vec<Column> = COLUMNS.iter().enumerate().map(column).collect();
    let built_in = |bytes: &'static [u8], name, columns: &[Column]| {
        Table::new(Input::from_reader(bytes), name, columns, &Options::default())
    };
    let mut table = match path {
        Some(path) => Table::open(path, &columns, options)?,
        None => built_in(include_bytes!("book.csv"), "the built-in book", &columns)?,
    };
    let (mut rows, mut names) = (Vec::new(), Vec::new());
    while table.advance()? {
        if rows.len() == POSITIONS_MAX {
            return Err(table.row_error(format_args!("more than {POSITIONS_MAX} positions")));
        }
        rows.push(row(&table, &mut names)?);
    }
    if rows.is_empty() {
        return Err(table.error("no positions in it"));
    }
    let columns: Vec<Column> = names.iter().map(String::as_str).chain(["date"]).map(Column::required).collect();
    let history = match (path, history) {
        (None, Some(_)) => return Err(CtlError::usage("reading the command line", "--history needs --input")),
        (Some(_), None) => None,
        (Some(_), Some(path)) => Some(prices(Table::open(path, &columns, options)?, &names)?),
        (None, None) => {
            let mut rates = prices(built_in(ringfleet_demo_data::EURO_RATES, "the built-in rates", &columns)?, &names)?;
            // The book is in euros, and the rates are per euro.
            rates.series.iter_mut().flatten().for_each(|rate| *rate = rate.recip());
            Some(rates)
        }
    };
    let source = match &history {
        Some(History { series, last_date }) => format!("correlations of {} days up to {last_date}", series[0].len()),
        None => "independent underlyings; --history gives them correlations".to_owned(),
    };
    Ok((complete(rows, names, history.as_ref()).map_err(|cause| table.error(cause))?, source))
}

/// Reads the current row. A new underlying is added to `names`.
fn row(table: &Table, names: &mut Vec<String>) -> CtlResult<Row> {
    let at = |name: &str| COLUMNS.iter().position(|column| *column == name).unwrap_or_default();
    let text = |name| table.reader.text(at(name)).map(|it| it.trim().to_owned()).map_err(|error| table.error(error));
    let optional = |name: &str, range: RangeInclusive<f64>| match table.number(at(name))? {
        Some(value) if !range.contains(&value) => {
            let hint = if [VOLATILITIES, RATES].contains(&range) { "; write 5 % as 0.05" } else { "" };
            let (low, high) = range.into_inner();
            Err(table.row_error(format_args!("`{name}` is {value:?}, and must be from {low:?} to {high:?}{hint}")))
        }
        value => Ok(value),
    };
    let required = |name: &str, range| {
        optional(name, range)?.ok_or_else(|| table.row_error(format_args!("this position needs a `{name}`")))
    };

    let (underlying, kind) = (text("underlying")?, text("type")?);
    if underlying.is_empty() {
        return Err(table.row_error("this position needs an `underlying`"));
    }
    let kinds = ["call", "put", "asian-call", "asian-put", "spot"];
    let Some(kind) = kinds.into_iter().find(|known| alike(known, &kind)) else {
        return Err(table.row_error(format_args!("`{kind}` is no type; the types are {}", kinds.join(", "))));
    };
    let fixings = optional("fixings", 0.0..=f64::from(FIXINGS_MAX))?.unwrap_or(0.0);
    if kind.starts_with("asian") && (fixings < 1.0 || fixings.fract() != 0.0) {
        return Err(table.row_error("an Asian option needs a whole number of `fixings`"));
    }
    if !kind.starts_with("asian") && fixings > 1.0 {
        return Err(table.row_error("only `asian-call` and `asian-put` have `fixings`"));
    }
    let option = match kind {
        "spot" => None,
        _ => Some(Terms {
            is_call: kind.ends_with("call"),
            strike: required("strike", PRICES)?,
            years: required("years", 1e-4..=50.0)?,
            fixings: fixings.max(1.0) as u32,
            volatility: 0.0,
            rate: required("rate", RATES)?,
            dividend: optional("dividend", RATES)?.unwrap_or(0.0),
        }),
    };
    let name = Some(text("name")?).filter(|name| !name.is_empty()).unwrap_or_else(|| format!("{underlying} {kind}"));
    let index = names.iter().position(|known| known.eq_ignore_ascii_case(&underlying)).unwrap_or(names.len());
    if index == FACTORS_MAX {
        return Err(table.row_error(format_args!("more than {FACTORS_MAX} underlyings")));
    }
    names.extend((index == names.len()).then_some(underlying));
    Ok(Row {
        place: table.reader.place(),
        position: Position { name, underlying: index, quantity: required("quantity", -1e15..=1e15)?, option },
        spot: optional("spot", PRICES)?,
        volatility: optional("volatility", VOLATILITIES)?,
    })
}

/// Takes what rows leave open from other rows of their underlying, or from its history.
fn complete(rows: Vec<Row>, names: Vec<String>, history: Option<&History>) -> Result<Book, String> {
    let independent = (0..names.len()).map(|a| (0..names.len()).map(|b| f64::from(a == b)).collect()).collect();
    let (volatilities, correlations) = history.map_or((Vec::new(), independent), |it| calibrate(&it.series));
    let mut book = Book { correlations, ..Book::default() };
    for (at, name) in names.into_iter().enumerate() {
        let own = || rows.iter().filter(|row| row.position.underlying == at);
        let lacks = |what| format!("`{name}` needs a `{what}` in one of its rows, or prices from --history");
        let last = history.and_then(|it| it.series[at].last().copied());
        let spot = own().find_map(|row| row.spot).or(last).ok_or_else(|| lacks("spot"))?;
        if let Some(other) = own().find(|row| row.spot.is_some_and(|other| other != spot)) {
            return Err(format!("{}: an earlier row gives `{name}` another `spot`, {spot}", other.place));
        }
        let volatility = volatilities.get(at).copied().or_else(|| own().find_map(|row| row.volatility));
        let volatility = volatility.ok_or_else(|| lacks("volatility"))?;
        book.underlyings.push(Underlying { name, spot, volatility });
    }
    for Row { place, mut position, volatility, .. } in rows {
        let underlying = &book.underlyings[position.underlying];
        if let Some(terms) = &mut position.option {
            terms.volatility = volatility.unwrap_or(underlying.volatility);
            check(terms, underlying).map_err(|cause| format!("{place}: {cause}"))?;
        }
        book.positions.push(position);
    }
    Ok(book)
}

/// The limits of an option that involve several of its values.
fn check(terms: &Terms, Underlying { name, spot, .. }: &Underlying) -> Result<(), String> {
    let Terms { volatility, years, strike, .. } = *terms;
    if !VOLATILITIES.contains(&volatility) {
        Err(format!("the history gives `{name}` a volatility of {volatility}; give this option its own"))
    } else if volatility * years.sqrt() > SPREAD_MAX {
        Err(format!("`volatility` times the root of `years` exceeds {SPREAD_MAX}, beyond which errors are unreliable"))
    } else if (terms.rate - terms.dividend).abs() * years > 10.0 {
        Err("`rate` less `dividend`, times `years`, is beyond 10".to_owned())
    } else if !MONEYNESS.contains(&(strike / spot)) {
        Err(format!("the `strike` {strike} is too far from the spot {spot}"))
    } else {
        Ok(())
    }
}

/// Reads a table with a column for each name, and then the date. The rows may have any order.
fn prices(mut table: Table, names: &[String]) -> CtlResult<History> {
    let mut days = BTreeMap::new();
    while table.advance()? {
        let text = table.reader.text(names.len()).map_err(|error| table.error(error))?;
        let date = text.trim().replace('/', "-");
        let fits = |(byte, form): (u8, u8)| if form == b'0' { byte.is_ascii_digit() } else { byte == form };
        let Some(date) = date.get(..10).filter(|date| date.bytes().zip(*b"0000-00-00").all(fits)) else {
            return Err(table.row_error(format_args!("`{text}` is not a date such as 2026-03-14")));
        };
        let mut prices = Vec::new();
        for (column, name) in names.iter().enumerate() {
            match table.number(column)? {
                Some(price) if !PRICES.contains(&price) => {
                    return Err(table.row_error(format_args!("{price} is not a possible price of `{name}`")));
                }
                price => prices.extend(price),
            }
        }
        if let Some((earlier, _)) = days.insert(date.to_owned(), (table.reader.place(), prices)) {
            return Err(table.row_error(format_args!("{date} is also on {earlier}")));
        }
    }
    let whole = days.iter().filter(|(_, (_, prices))| prices.len() == names.len());
    let latest: Vec<_> = whole.rev().take(*DAYS.end()).collect();
    if !DAYS.contains(&latest.len()) {
        let (found, needed) = (latest.len(), DAYS.start());
        return Err(table.error(format_args!("{found} days have a price of every underlying, and {needed} are needed")));
    }
    let series = (0..names.len()).map(|at| latest.iter().rev().map(|(_, (_, prices))| prices[at]).collect()).collect();
    Ok(History { series, last_date: latest[0].0.clone() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::input::with_file;

    const HEADER: &str = "underlying,type,quantity,spot,volatility,strike,years,rate,fixings\n";

    fn read(text: &str, decimal_mark: Option<char>) -> Result<Book, String> {
        with_file(text, |path| Ok(book(Some(path), None, &Options { decimal_mark, ..Options::default() })?.0))
    }

    #[test]
    fn a_saved_book_gives_the_same_positions() {
        let clean = read(&format!("{HEADER}X,asian-put,-2,100,0.2,95.5,1,0.05,12\nX,spot,1,,,,,,\n"), None);
        let terms =
            Terms { is_call: false, strike: 95.5, years: 1.0, fixings: 12, volatility: 0.2, rate: 0.05, dividend: 0.0 };
        let positions = &clean.as_ref().expect("a book").positions;
        assert_eq!((positions[0].quantity, positions[0].option, positions[1].underlying), (-2.0, Some(terms), 0));
        let german = format!("{}X;Asian Put;-2;100;0,2;95,5;1;0,05;12\r\nX;spot;1;;;;;;", HEADER.replace(',', ";"));
        assert_eq!(read(&german, Some(',')), clean);
        assert!(read(&german, None).is_err_and(|error| error.ends_with("pass --decimal-mark")));
    }

    #[test]
    fn a_wrong_position_is_named_with_its_line() {
        for (row, cause) in [
            ("X,swap,1,100,0.2,,,,", "line 2: `swap` is no type"),
            ("X,call,1,100,20,100,1,0.05,", "line 2: `volatility` is 20.0, and must be from 0.0001 to 3.0; write 5 %"),
            ("X,call,1,100,0.2,100,1,5%,", "line 2, column `rate`: `5%` is not a number"),
            ("X,call,1,100,0.2,,1,0.05,", "line 2: this position needs a `strike`"),
            ("X,asian-call,1,100,0.2,100,1,0.05,", "line 2: an Asian option needs"),
            ("X,call,1,100,2,100,9,0.05,", "line 2: `volatility` times the root"),
            ("X,spot,1,,0.2,,,,", "`X` needs a `spot`"),
            ("X,spot,1,100,0.2,,,,\nx,spot,1,99,,,,,", "line 3: an earlier row gives `X` another `spot`"),
            ("", "no positions in it"),
        ] {
            let error = read(&format!("{HEADER}{row}\n"), None).expect_err(row);
            assert!(error.starts_with(cause), "{error}");
        }
    }

    #[test]
    fn the_built_in_book_is_calibrated_on_the_latest_rates() {
        let (book, source) = book(None, None, &Options::default()).expect("a book");
        assert_eq!(source, "correlations of 501 days up to 2026-11-23");
        assert_eq!(book.underlyings[0].spot, 1.0 / 1.0939);
        // By NumPy.
        assert!((book.underlyings[0].volatility - 0.068_769_150_222).abs() < 1e-9);
        assert!((book.correlations[0][1] - 0.224_096_860_359).abs() < 1e-9);
    }
}
