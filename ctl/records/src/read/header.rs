//! Finds the header of delimited text, and with it the delimiter.

use ::csv::ReaderBuilder;

use super::lines::Lines;
use super::{Column, Place};
use crate::error::{Error, ErrorKind};
use crate::names;

const DELIMITERS: [u8; 4] = *b",;\t|";
/// Lines that may precede the header, not counting blank lines and `#` comments.
const TITLE_LINES_MAX: usize = 100;

pub(super) struct Header {
    pub delimiter: u8,
    pub names: Vec<String>,
    /// The number of columns up to the last one with a name.
    pub named: usize,
    pub positions: Vec<Option<usize>>,
}

pub(super) fn builder(delimiter: u8) -> ReaderBuilder {
    let mut builder = ReaderBuilder::new();
    builder.delimiter(delimiter).has_headers(false).flexible(true);
    builder
}

/// A line, split at the delimiter that gives most of the wanted columns.
struct Candidate {
    delimiter: u8,
    names: Vec<String>,
    found: usize,
}

impl Candidate {
    fn of(line: &[u8], wanted: &[Column]) -> Self {
        let split = |delimiter| {
            let record = builder(delimiter).from_reader(line).into_byte_records().next().and_then(Result::ok);
            let name = |cell| String::from_utf8_lossy(cell).trim().trim_matches('"').to_owned();
            let names: Vec<String> = record.iter().flatten().map(name).collect();
            let found = wanted.iter().filter(|it| !names::matches(&names, it, wanted).is_empty()).count();
            Self { delimiter, names, found }
        };
        let others = DELIMITERS[1..].iter().copied().filter(|it| line.contains(it)).map(split);
        others.fold(split(DELIMITERS[0]), |best, it| if it.score() > best.score() { it } else { best })
    }

    fn score(&self) -> (usize, usize) {
        (self.found, self.names.len())
    }

    /// Whether one of the next `lines_max` lines is a better header. A title may name all the columns that have no default.
    fn is_outdone(&self, lines: &mut Lines, lines_max: usize, wanted: &[Column]) -> bool {
        if self.found == wanted.iter().filter(|column| column.is_read()).count() {
            return false;
        }
        let ahead = lines.peek();
        let following = ahead.split(|byte| matches!(byte, b'\r' | b'\n')).filter(|it| !it.trim_ascii().is_empty());
        following.take(lines_max).enumerate().any(|(distance, line)| {
            let later = Self::of(line, wanted);
            // Further down, a line with the same columns is the header of a concatenated file.
            (later.found > self.found || later.found == self.found && distance == 0)
                && is_plausible(&names::bind(&later.names, wanted))
        })
    }
}

/// Whether a line has the columns that a header needs.
fn is_plausible(bound: &Result<Vec<Option<usize>>, Error>) -> bool {
    bound.as_ref().err().is_none_or(|error| error.kind() == ErrorKind::Misspelt)
}

impl Header {
    /// Reads up to and including the header.
    pub fn find(lines: &mut Lines, wanted: &[Column], warnings: &mut Vec<String>) -> Result<Self, Error> {
        // What to report if no line matches: the one with most of the columns, else the widest.
        let mut closest: Option<((usize, usize), Error)> = None;
        // The first line that was passed over for a better one, and the titles up to it.
        let mut outdone: Option<(Place, usize)> = None;
        let (mut line, mut titles) = (Vec::new(), 0);
        while titles <= TITLE_LINES_MAX {
            if !lines.read(&mut line).map_err(|error| error.at(Place::Line(lines.number)))? {
                break;
            }
            let place = Place::Line(lines.number);
            if line.contains(&0) {
                let text = "it has NUL bytes: this is not text, or UTF-16 without a byte-order mark";
                return Err(Error::new(ErrorKind::Encoding, text).at(place));
            }
            let is_comment = line.starts_with(b"#");
            titles += usize::from(!is_comment);
            let candidate = Candidate::of(&line, wanted);
            let bound = names::bind(&candidate.names, wanted);
            let is_plausible = is_plausible(&bound);
            if is_plausible && candidate.is_outdone(lines, TITLE_LINES_MAX + 1 - titles, wanted) {
                outdone.get_or_insert((place, titles));
                continue;
            }
            match bound {
                Ok(positions) => {
                    if let Some((first, _)) = outdone.filter(|(_, before)| titles > before + 1) {
                        let skipped = "and the lines between them are skipped as titles";
                        warnings.push(format!("{place} is the header; {first}, which names fewer columns, {skipped}"));
                    }
                    let Candidate { delimiter, names, .. } = candidate;
                    let absent = names::absent(&names, wanted, &positions);
                    warnings.extend(absent.map(|warning| format!("{place}: {warning}")));
                    let named = names.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1);
                    return Ok(Self { delimiter, names, named, positions });
                }
                Err(error) if is_plausible => return Err(error.at(place)),
                Err(error) => {
                    let score = (candidate.found, if is_comment { 0 } else { candidate.names.len() });
                    if closest.as_ref().is_none_or(|(best, _)| score > *best) {
                        closest = Some((score, error.at(place)));
                    }
                }
            }
        }
        Err(closest.map_or_else(|| Error::new(ErrorKind::Format, "it is empty"), |(_, error)| error))
    }
}
