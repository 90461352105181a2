//! A book from a file of positions, and its underlyings from a file of prices.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::path::Path;

use ringfleet_app_actors::montecarlo::book::{
    Book, FIXINGS_MAX, POSITIONS_MAX, Position, SPREAD_MAX, TRADING_DAYS, Terms, Underlying, calibrate,
};
use ringfleet_app_actors::montecarlo::samples::FACTORS_MAX;
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_records::names::{self, alike};
use ringfleet_records::read::{Column, Input, Options, Place};

use super::history::History;
use crate::driver::dialect::{Dialect, Field, advised, warn_of_twins};
use crate::driver::input::Table;
use crate::driver::output::date;
use crate::driver::source::Source;

/// An older price that stands for today's is called stale.
const SPOT_AGE_DAYS_MAX: i32 = 7;
pub(super) const PRICES: RangeInclusive<f64> = 1e-12..=1e12;
const VOLATILITIES: RangeInclusive<f64> = 1e-4..=3.0;
const RATES: RangeInclusive<f64> = -0.9..=0.9;
/// The strike as a share of the spot.
const MONEYNESS: RangeInclusive<f64> = 1e-4..=1e4;

/// The first three are required.
const FIELDS: [Field; 12] = [
    ("underlying", &["ticker", "symbol"]),
    ("type", &["option type"]),
    ("quantity", &["qty"]),
    ("name", &[]),
    ("spot", &["spot price", "underlying price"]),
    ("volatility", &["vol", "implied volatility", "implied vol", "sigma"]),
    ("strike", &["strike price"]),
    ("years", &["years to maturity", "years to expiry"]),
    ("rate", &["interest rate", "risk-free rate"]),
    ("dividend", &["dividend yield", "div yield", "foreign rate"]),
    ("fixings", &[]),
    ("side", &["direction", "long/short", "buy/sell"]),
];
/// The fields that hold numbers.
const NUMBERS: [usize; 7] = [2, 4, 5, 6, 7, 8, 9];
/// Columns that books have and the model lacks, with what it assumes instead.
const UNMODELLED: [(&[&str], &str); 4] = [
    (&["multiplier", "contract size", "lot size"], "`quantity` counts units of the underlying"),
    (&["position", "action"], "only a negative `quantity`, or a `side`, makes a position short"),
    (&["style", "exercise", "exercise style", "barrier"], "options are European and have no barrier"),
    (&["currency", "ccy"], "all amounts are in one currency"),
];

/// A position as its row gives it. The volatility of its terms is not set yet.
struct Row {
    place: Place,
    position: Position,
    spot: Option<f64>,
    volatility: Option<f64>,
}

/// The file of `--history`.
#[derive(Clone, Copy)]
pub(super) struct Prices<'a> {
    pub path: &'a Path,
    pub per_year: Option<u16>,
    /// Days from 1970.
    pub today: i32,
}

/// Reads a book, or the built-in one, and says where its correlations come from.
pub(super) fn book(path: Option<&Path>, prices: Option<Prices<'_>>, dialect: &Dialect) -> CtlResult<(Book, String)> {
    let built_in = |bytes: &'static [u8], name, columns: &[Column]| {
        Table::new(Input::from_reader(bytes), name, columns, &Options::default())
    };
    // Each `--column` is for one of the two files.
    let (mut own, mut other) = (dialect.clone(), dialect.clone());
    let is_own = |flag: &String| prices.is_none() || FIELDS.iter().any(|it| flag.split('=').next() == Some(it.0));
    (own.columns, other.columns) = dialect.columns.iter().cloned().partition(is_own);
    let mut table = match path {
        Some(path) => own.table(&Source::open(path)?, &FIELDS, 3, &NUMBERS, None)?,
        None => built_in(include_bytes!("book.csv"), "the built-in book", &Dialect::default().wanted(&FIELDS, 3)?)?,
    };
    let (mut rows, mut names, mut units) = (Vec::new(), Vec::new(), Units::default());
    while table.advance()? {
        if rows.len() == POSITIONS_MAX {
            return Err(table.row_error(format_args!("more than {POSITIONS_MAX} positions")));
        }
        rows.push(row(&table, &mut names, &mut units)?);
    }
    if rows.is_empty() {
        return Err(table.error("no positions in it"));
    }
    let mut fields: Vec<Field> = vec![("date", &["time", "timestamp", "datetime"])];
    fields.extend(names.iter().map(|name| (name.as_str(), &[][..])));
    let mut listed = match (path, prices) {
        (None, Some(_)) => return Err(CtlError::usage("reading the command line", "--history needs --input")),
        (Some(_), None) => None,
        (Some(_), Some(Prices { path, .. })) => {
            Some(other.table(&Source::open(path)?, &fields, fields.len(), &Vec::from_iter(1..fields.len()), Some(0))?)
        }
        (None, None) => {
            let columns = Dialect::default().wanted(&fields, fields.len())?;
            Some(built_in(ringfleet_demo_data::EURO_RATES, "the built-in rates", &columns)?)
        }
    };
    let per_year = prices.and_then(|prices| prices.per_year);
    let mut history = listed.as_mut().map(|table| History::read(table, &names, per_year)).transpose()?;
    if path.is_none() {
        // The book is in euros, and the rates are per euro.
        history.iter_mut().flat_map(|it| &mut it.series).flatten().for_each(|rate| *rate = rate.recip());
    }
    let source = match &history {
        Some(it) => format!("correlations of {} {} up to {}", it.series[0].len(), it.unit, date(it.last_day)),
        None => "independent underlyings; --history gives them correlations".to_owned(),
    };
    describe(&rows, &names, &units, history.as_ref().zip(prices), &mut table);
    let book = complete(rows, names, history.as_ref()).map_err(|cause| table.error(cause))?;
    if path.is_some() {
        [table].into_iter().chain(listed).for_each(Table::report);
    }
    Ok((book, source))
}

/// What the numbers of a book have been written with.
#[derive(Default)]
struct Units {
    in_percent: BTreeSet<&'static str>,
    currency: String,
}

impl Units {
    /// A number of the current row. A percent sign may follow a share, or be in its column's name.
    fn number(&mut self, table: &Table, column: usize) -> CtlResult<Option<f64>> {
        let Some((value, unit)) = table.quantity(column)? else { return Ok(None) };
        let field = FIELDS[column].0;
        let is_percent = unit == "%" || table.source(column).is_some_and(|name| name.contains('%'));
        let is_share = matches!(field, "volatility" | "rate" | "dividend");
        let is_price = matches!(field, "spot" | "strike");
        if is_percent && !is_share || !is_price && !matches!(unit.as_str(), "" | "%") {
            let unit = if is_percent { "%" } else { &unit };
            return Err(table.row_error(format_args!("`{field}` cannot be in `{unit}`")));
        }
        if is_percent {
            self.in_percent.insert(field);
            // In decimal, so that 5.1% is the same float as 0.051.
            return Ok(format!("{value}e-2").parse().ok());
        }
        if self.currency.is_empty() {
            self.currency = unit;
        } else if !unit.is_empty() && unit != self.currency {
            return Err(table.row_error(format_args!("`{unit}` is a second currency, after `{}`", self.currency)));
        }
        Ok(Some(value))
    }
}

fn describe(rows: &[Row], names: &[String], units: &Units, history: Option<(&History, Prices<'_>)>, table: &mut Table) {
    warn_of_twins(names, "underlyings", &mut table.reading);
    for name in table.unused() {
        if let Some((_, assumed)) = UNMODELLED.iter().find(|(known, _)| known.iter().any(|it| alike(it, &name))) {
            table.reading.warn(format_args!("the column `{name}` is not read: {assumed}"));
        }
    }
    if rows.iter().any(|row| row.position.option.is_some()) {
        let percent = Vec::from_iter(units.in_percent.iter().copied());
        let but = if percent.is_empty() { String::new() } else { format!(", or percent in {}", names::list(&percent)) };
        table.reading.note("units", format_args!("volatilities and continuous rates are fractions a year{but}"));
    }
    let Some((history, prices)) = history else { return };
    table.reading.note("risk", "its volatilities and correlations come from the history");
    let has_spot = |at: usize| rows.iter().any(|row| row.position.underlying == at && row.spot.is_some());
    let unpriced = Vec::from_iter((0..names.len()).filter(|at| !has_spot(*at)).map(|at| &names[at]));
    let (list, day, age) = (names::list(&unpriced), date(history.last_day), prices.today - history.last_day);
    if !unpriced.is_empty() && age > SPOT_AGE_DAYS_MAX {
        table
            .reading
            .warn(format_args!("the spot of {list} is the price of {day}, {age} days ago; add a column `spot`"));
    } else if !unpriced.is_empty() {
        table.reading.note("spot", format_args!("of {list}: the price of {day}"));
    }
}

/// Reads the current row. A new underlying is added to `names`.
fn row(table: &Table, names: &mut Vec<String>, units: &mut Units) -> CtlResult<Row> {
    let at = |name: &str| FIELDS.iter().position(|field| field.0 == name).unwrap_or_default();
    let text =
        |name| table.reader.text(at(name)).map(|it| it.trim().to_owned()).map_err(|it| table.error(advised(&it)));
    let mut values = [None; FIELDS.len()];
    for column in NUMBERS.into_iter().chain([at("fixings")]) {
        // A row of the underlying itself may have anything in the columns of options.
        if matches!(FIELDS[column].0, "quantity" | "spot" | "volatility") || !alike(&text("type")?, "spot") {
            values[column] = units.number(table, column)?;
        }
    }
    let optional = |name: &str, range: RangeInclusive<f64>| match values[at(name)] {
        Some(value) if !range.contains(&value) => {
            let hint = if [VOLATILITIES, RATES].contains(&range) { "; write 5 % as 0.05 or 5%" } else { "" };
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
    let (quantity, side) = (required("quantity", -1e15..=1e15)?, text("side")?);
    let quantity = match side.to_lowercase().as_str() {
        "" => quantity,
        "long" | "buy" | "l" | "b" if quantity >= 0.0 => quantity,
        "short" | "sell" | "s" => -quantity.abs(),
        _ => {
            let advice = "expected long or short; if the column means something else, pass --column side=";
            return Err(table.row_error(format_args!("`{side}` is no side of a quantity of {quantity}; {advice}")));
        }
    };
    Ok(Row {
        place: table.reader.place(),
        position: Position { name, underlying: index, quantity, option },
        spot: optional("spot", PRICES)?,
        volatility: optional("volatility", VOLATILITIES)?,
    })
}

/// Takes what rows leave open from other rows of their underlying, or from its history.
fn complete(rows: Vec<Row>, names: Vec<String>, history: Option<&History>) -> Result<Book, String> {
    let independent = (0..names.len()).map(|a| (0..names.len()).map(|b| f64::from(a == b)).collect()).collect();
    let (volatilities, correlations) = history.map_or((Vec::new(), independent), |it| calibrate(&it.series));
    // `calibrate` takes the prices for daily ones.
    let scale = history.map_or(1.0, |it| (it.per_year / TRADING_DAYS).sqrt());
    let mut book = Book { correlations, ..Book::default() };
    for (at, name) in names.into_iter().enumerate() {
        let own = || rows.iter().filter(|row| row.position.underlying == at);
        let lacks = |what| format!("`{name}` needs a `{what}` in one of its rows, or prices from --history");
        let last = history.and_then(|it| it.series[at].last().copied());
        let spot = own().find_map(|row| row.spot).or(last).ok_or_else(|| lacks("spot"))?;
        if let Some(other) = own().find(|row| row.spot.is_some_and(|other| other != spot)) {
            return Err(format!("{}: an earlier row gives `{name}` another `spot`, {spot}", other.place));
        }
        let volatility =
            volatilities.get(at).map(|daily| daily * scale).or_else(|| own().find_map(|row| row.volatility));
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::input::with_file;
    use crate::driver::reading::assert_said;

    const HEADER: &str = "underlying,type,quantity,spot,volatility,strike,years,rate,fixings\n";

    fn read(text: &str, decimal_mark: Option<char>) -> Result<Book, String> {
        let dialect = Dialect { options: Options { decimal_mark, ..Options::default() }, ..Dialect::default() };
        with_file(text, |path| Ok(book(Some(path), None, &dialect)?.0))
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
        assert_eq!(read(&german, None), clean);
        let percent =
            HEADER.replace("rate", "Interest Rate (%)") + "X,asian-put,-2,$100,20%,$95.50,1,5,12\nX,spot,1,,,-,,,\n";
        assert_eq!(read(&percent, None), clean);
        assert_said(&["rate=`Interest Rate (%)`", "or percent in `rate`, `volatility`"], 0);
    }

    #[test]
    fn a_wrong_position_is_named_with_its_line() {
        for (row, cause) in [
            ("X,swap,1,100,0.2,,,,", "line 2: `swap` is no type"),
            ("X,call,1,100,20,100,1,0.05,", "line 2: `volatility` is 20.0, and must be from 0.0001 to 3.0; write 5 %"),
            ("X,call,1,100,0.2,95%,1,5%,", "line 2: `strike` cannot be in `%`"),
            ("X,call,1,100,0.2,100,1,5bp,", "line 2, column `rate`: `5bp` is not a number"),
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
    fn a_column_that_is_almost_known_is_read_or_named() {
        let dividend = |column: &str| {
            let book = read(&format!("{column},{HEADER}0.04,X,call,1,100,0.2,100,1,0.05,\n"), None).expect("a book");
            book.positions[0].option.expect("an option").dividend
        };
        assert_eq!(dividend("Dividend Yield"), 0.04);
        assert_said(&["dividend=`Dividend Yield`"], 0);
        for column in ["Divident", "div", "Annual dividend"] {
            assert_eq!(dividend(column), 0.0);
            assert_said(&[&format!("there is no `dividend`; if it is meant, pass --column 'dividend={column}'")], 1);
        }
        let sided = |side: &str, quantity: i32| {
            let book = read(&format!("Side,{HEADER}{side},X,spot,{quantity},9,0.2,,,,\n"), None);
            book.ok().map(|book| book.positions[0].quantity)
        };
        let quantities = [sided("Sell", 2), sided("short", -2), sided("Buy", 2), sided("Buy", -2)];
        assert_eq!(quantities, [Some(-2.0), Some(-2.0), Some(2.0), None]);
        assert_eq!(dividend("Multiplier"), 0.0);
        assert_said(&["`Multiplier` is not read: `quantity` counts units"], 1);
        assert!(read(&format!("{HEADER}X,spot,1,9,0.2,,,,\nＸ.,spot,1,9,0.2,,,,\n"), None).is_ok());
        assert_said(&["`X` and `Ｘ.` are read as different underlyings"], 1);
    }

    /// The volatility of prices on these days of 2024, which move up and down in turn by 20 % a year.
    fn volatility(days: &[i32], format: &str, per_year: Option<u16>) -> Result<f64, String> {
        let (mut text, mut price, first) = ("Date,X\n".to_owned(), 100.0_f64, 19_723);
        for (at, pair) in days.windows(2).enumerate() {
            let years = if pair[1] - pair[0] <= 3 { 1.0 / TRADING_DAYS } else { f64::from(pair[1] - pair[0]) / 365.25 };
            price *= (if at.is_multiple_of(2) { 0.2 } else { -0.2 } * years.sqrt()).exp();
            text += &format!("{},{price}\n", date(first + pair[1]).strftime(format));
        }
        let history = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&history, text).expect("written");
        let prices = Prices { path: history.path(), per_year, today: first + 400 };
        let shares = "underlying,type,quantity\nX,spot,100\n";
        with_file(shares, |path| Ok(book(Some(path), Some(prices), &Dialect::default())?.0.underlyings[0].volatility))
    }

    #[test]
    fn the_dates_of_a_history_give_its_period() {
        let every =
            |step: usize, days: std::ops::Range<i32>| Vec::from_iter(days.step_by(step).filter(|it| it % 7 < 5));
        let mixed = [every(7, 0..280), every(1, 280..400)].concat();
        for (days, format, said, warnings) in [
            (every(1, 0..400), "%F", "days from 2024-01-02 to 2025-02-03, at 252 a year", 0),
            (every(7, 0..400), "%m/%d/%Y", "weeks from 2024-01-08 to 2025-02-03, at 52 a year", 0),
            (Vec::from_iter((-3000..400).step_by(30)), "%d/%m/%Y", "at 12 a year", 1),
            (every(7, 0..300), "%d-%b-%y", "the price of 2024-10-21, 106 days ago", 1),
            (mixed, "%F", "39 returns over another span, first from 2024-01-08 to 2024-01-15", 1),
        ] {
            let volatility = volatility(&days, format, None).expect(said);
            assert!((volatility / 0.2 - 1.0).abs() < 0.02, "{said}: {volatility}");
            assert_said(&[said], warnings);
        }
        let odd = Vec::from_iter((0..400).step_by(10));
        assert!(volatility(&odd, "%F", None).is_err_and(|error| error.ends_with("pass --periods-per-year")));
        assert!(volatility(&odd, "%F", Some(36)).is_ok_and(|volatility| (volatility - 0.2).abs() < 0.004));
    }

    #[test]
    fn the_built_in_book_is_calibrated_on_the_latest_rates() {
        let (book, source) = book(None, None, &Dialect::default()).expect("a book");
        assert_eq!(source, "correlations of 501 days up to 2026-11-23");
        assert_eq!(book.underlyings[0].spot, 1.0 / 1.0939);
        // By NumPy.
        assert!((book.underlyings[0].volatility - 0.068_769_150_222).abs() < 1e-9);
        assert!((book.correlations[0][1] - 0.224_096_860_359).abs() < 1e-9);
    }
}
