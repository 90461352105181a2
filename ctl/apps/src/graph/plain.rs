//! Edges from lines of `from to [weight]`, as in the files of SNAP, KONECT, NetworkX and Matrix Market.

use ringfleet_commands::files::count;
use ringfleet_records::excerpt;
use ringfleet_records::names::{self, alike};
use ringfleet_records::read::{Place, TextLines};

use super::edges::{Builder, ENDS, integer};
use crate::driver::dialect::advised;
use crate::driver::reading::Reading;

/// The most rows of a Matrix Market file, each of which is a vertex even without edges.
const MATRIX_ROWS_MAX: u64 = 1 << 26;
/// Unix seconds from 1973 on.
const LIKE_TIME_MIN: f32 = 1e8;

/// Where the weight is.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Weight<'a> {
    /// In the third field, or under the name `weight`.
    Usual,
    /// Under this name, or in the field with this number. Empty: nowhere.
    Chosen(&'a str),
}

/// What is known of a file without named columns.
pub(super) struct Plain<'a> {
    is_matrix: bool,
    decimal_mark: Option<char>,
    weight: Weight<'a>,
    /// The names in a header that spaces separate.
    header: Vec<String>,
    /// The rows and entries of a matrix, once its size line is read.
    size: Option<(u64, u64)>,
    /// The first edge's line, and its fields.
    first: Option<(Place, Vec<String>)>,
    /// How many edges have had a weight.
    weighted: usize,
    /// Whether lines end in the attributes of NetworkX.
    pub has_attributes: bool,
}

/// The fields of a line. Commas do not separate if spaces give two names and a number, because they can be decimal marks.
fn fields(line: &str) -> Vec<&str> {
    let is_spaced = match Vec::from_iter(line.split_whitespace())[..] {
        [a, b, weight, ..] => !a.contains(',') && !b.contains(',') && weight.replace(',', ".").parse::<f64>().is_ok(),
        _ => false,
    };
    let delimiter = ['\t', ';', '|', ','].into_iter().find(|it| line.contains(*it) && (*it != ',' || !is_spaced));
    let mut fields: Vec<&str> = match delimiter {
        Some(delimiter) => line.split(delimiter).map(|field| field.trim().trim_matches('"')).collect(),
        None => line.split_whitespace().map(|field| field.trim_matches('"')).collect(),
    };
    // Numbers may be separated by spaces and by tabs in one line.
    if fields.iter().any(|it| it.contains(' ')) && line.split_whitespace().all(|it| it.parse::<f64>().is_ok()) {
        fields = line.split_whitespace().collect();
    }
    while fields.last().is_some_and(|last| last.is_empty()) {
        fields.pop();
    }
    fields
}

/// Splits off the Python dictionary that NetworkX writes after an edge.
fn split_attributes(line: &str) -> (&str, Option<&str>) {
    let start = ["{}", "{'", "{\""].iter().filter_map(|start| line.find(start)).min().filter(|_| line.ends_with('}'));
    start.map_or((line, None), |start| (line[..start].trim_end(), Some(&line[start..])))
}

/// The value of a key of that dictionary, without a wrapper such as `np.float64()`.
fn attribute<'a>(attributes: &'a str, key: &str) -> Option<&'a str> {
    let (_, rest) = ['\'', '"'].iter().find_map(|quote| attributes.split_once(&format!("{quote}{key}{quote}:")))?;
    let value = rest.split([',', '}']).next()?.trim();
    let inside = value.strip_suffix(')').and_then(|value| value.split_once('(')).map_or(value, |(_, inside)| inside);
    Some(inside.trim_matches(['\'', '"']))
}

impl<'a> Plain<'a> {
    pub(super) fn new(is_matrix: bool, decimal_mark: Option<char>, weight: Weight<'a>) -> Self {
        let header = Vec::new();
        Self { is_matrix, decimal_mark, weight, header, size: None, first: None, weighted: 0, has_attributes: false }
    }

    pub(super) fn read(&mut self, mut lines: TextLines, to: &mut Builder, reading: &mut Reading) -> Result<(), String> {
        let (mut comments, mut doubtful) = (0, None);
        while let Some((place, line)) = lines.advance().map_err(|error| advised(&error))? {
            let (line, at) = (line.trim(), |cause: String| format!("{place}: {cause}"));
            let (ends, attributes) = split_attributes(line);
            let fields = fields(ends);
            if line.starts_with(['#', '%']) {
                comments += 1;
                let is_like_edge = self.first.as_ref().is_some_and(|(_, first)| first.len() == fields.len());
                if is_like_edge && line[1..].starts_with(char::is_alphanumeric) {
                    doubtful.get_or_insert(place);
                }
                continue;
            }
            if fields.is_empty() {
                continue;
            }
            if self.is_matrix && self.size.is_none() {
                self.read_size(&fields, to).map_err(at)?;
                continue;
            }
            if self.first.is_none() && !self.is_matrix && attributes.is_none() {
                if self.is_header(&fields).map_err(at)? {
                    continue;
                }
                if self.header.is_empty() && fields.iter().take(2).any(|name| integer(name).is_none()) {
                    let advice = "a header must be `from,to` or `source,target`, or be named with --column";
                    reading.warn(at(format!("`{}` is read as an edge; {advice}", excerpt(line))));
                }
            }
            self.add(place, &fields, attributes, to).map_err(at)?;
        }
        self.check(to, reading)?;
        self.describe(to, reading)?;
        if comments > 0 {
            reading.note("skipped", count(comments, "comment line"));
        }
        if let Some(place) = doubtful {
            reading.warn(format_args!("{place} is a comment, but looks like an edge; quote a name that begins so"));
        }
        Ok(())
    }

    fn is_header(&mut self, fields: &[&str]) -> Result<bool, String> {
        match *fields {
            [from, to, ..] if alike(from, "vertex") && alike(to, "to") => {
                Err("this is a list of vertices: pass it with --input and --ranges".to_owned())
            }
            [from, to, ..] if ENDS.iter().any(|ends| alike(from, ends[0]) && alike(to, ends[1])) => {
                self.header = fields.iter().map(|name| (*name).to_owned()).collect();
                Ok(true)
            }
            [from, to, ..] if ENDS.as_flattened().iter().any(|end| alike(from, end) || alike(to, end)) => {
                Err("a header needs both ends of an edge, such as `from` and `to`; name others with --column"
                    .to_owned())
            }
            ["p", "sp" | "edge" | "col" | "max" | "min", _, _] => Err("DIMACS files cannot be read".to_owned()),
            _ => Ok(false),
        }
    }

    fn read_size(&mut self, fields: &[&str], to: &mut Builder) -> Result<(), String> {
        let size = match Vec::from_iter(fields.iter().map(|field| integer(field)))[..] {
            [Some(rows), Some(columns), Some(entries)] if rows == columns && rows <= MATRIX_ROWS_MAX => (rows, entries),
            _ => return Err(format!("expected the size of a square matrix of at most {MATRIX_ROWS_MAX} rows")),
        };
        for vertex in 1..=size.0 {
            to.vertex(&vertex.to_string());
        }
        self.size = Some(size);
        Ok(())
    }

    fn weight_name(&self) -> &'a str {
        if let Weight::Chosen(name) = self.weight { name } else { "weight" }
    }

    /// The field of the weight, counted from 0.
    fn weight_field(&self) -> Option<usize> {
        match (self.weight, self.weight_name().parse::<usize>()) {
            (Weight::Usual, _) if self.header.is_empty() => Some(2),
            (_, Ok(number)) => number.checked_sub(1),
            _ => self.header.iter().position(|name| alike(name, self.weight_name())),
        }
    }

    fn add(&mut self, place: Place, fields: &[&str], attributes: Option<&str>, to: &mut Builder) -> Result<(), String> {
        let (first, own) =
            self.first.get_or_insert_with(|| (place, fields.iter().map(|it| (*it).to_owned()).collect()));
        if fields.len() != own.len() {
            return Err(format!("{} fields, but {first} has {}", fields.len(), own.len()));
        }
        let [a, b, ..] = *fields else {
            return Err("expected two vertices and perhaps a weight, found 1 field".into());
        };
        self.has_attributes |= attributes.is_some();
        let text = match attributes {
            Some(attributes) => attribute(attributes, self.weight_name()),
            None => self.weight_field().and_then(|at| fields.get(at).copied()),
        };
        self.weighted += usize::from(text.is_some());
        let weight = text.map_or(Ok(1.0), |text| {
            let hint = if text.contains(',') { "pass --decimal-mark" } else { "if it is none, pass --column weight=" };
            let parsed = text.replace(self.decimal_mark.unwrap_or('.'), ".").parse();
            parsed.map_err(|_| format!("the weight `{}` is not a number; {hint}", excerpt(text)))
        })?;
        if let Some((rows, _)) = self.size
            && [a, b].iter().any(|name| integer(name).is_none_or(|number| !(1..=rows).contains(&number)))
        {
            return Err(format!("the rows and columns are numbered from 1 to {rows}"));
        }
        to.add(a, b, weight, None)
    }

    /// Refuses a wrong number of entries, and a first line that is probably no edge.
    fn check(&self, built: &Builder, reading: &mut Reading) -> Result<(), String> {
        let found = built.edges.len() as u64;
        if let Some((_, entries)) = self.size.filter(|(_, entries)| *entries != found) {
            return Err(format!("it has {found} entries, and its size line says {entries}"));
        }
        let Some((place, first)) = self.first.as_ref().filter(|_| self.size.is_none() && self.header.is_empty()) else {
            return Ok(());
        };
        // Two names above nothing but numbers are a header.
        let texts = Vec::from_iter(built.numbers.iter().filter(|(name, _)| integer(name).is_none()).take(3));
        let has_two = built.numbers.len() > 2 && texts.len() == 2 && texts.iter().all(|(_, number)| **number < 2);
        if has_two && built.edges.iter().skip(1).all(|((from, to, _), _)| *from.min(to) >= 2) {
            return Err(format!("{place} looks like a header: name the columns with --column, or begin it with `#`"));
        }
        let is_size = |rows: u64, entries: u64| {
            entries > 1 && entries == found - 1 && built.numbers.keys().all(|it| integer(it) <= Some(rows.max(entries)))
        };
        match Vec::from_iter(first.iter().map(|field| integer(field)))[..] {
            [Some(rows), Some(columns), Some(entries)] if rows == columns && is_size(rows, entries) => Err(format!(
                "{place} looks like the size of a matrix: add its `%%MatrixMarket` banner, or a header `from to weight`"
            )),
            [Some(rows), Some(entries)] if is_size(rows, entries) && built.numbers.len() as u64 <= rows + 2 => {
                reading.warn(format_args!("{place} is read as an edge, but may count the vertices and edges"));
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn describe(&self, built: &Builder, reading: &mut Reading) -> Result<(), String> {
        let width = self.first.as_ref().map_or(0, |(_, fields)| fields.len());
        let (field, name) = (self.weight_field().filter(|at| *at < width), self.weight_name());
        let weight = match field {
            _ if self.weighted == 0 && self.weight != Weight::Usual && !name.is_empty() => {
                return Err(format!("no edge has a field or attribute `{name}`"));
            }
            _ if self.weighted == 0 => "every edge weighs 1".to_owned(),
            Some(at) if !self.has_attributes => format!("weight=field {}", at + 1),
            _ => format!("weight=attribute `{name}` of {} edges, and 1 for others", self.weighted),
        };
        reading.note("columns", format_args!("from=field 1, to=field 2, {weight}"));
        let label = |at: usize| self.header.get(at).cloned().unwrap_or_else(|| format!("field {}", at + 1));
        let unused = Vec::from_iter((2..width).filter(|at| Some(*at) != field).map(label));
        if self.weight == Weight::Usual && !unused.is_empty() {
            let advice = "each line is one edge, and --column weight=N takes its weight from field N";
            reading.warn(format_args!("{} not read; {advice}", names::list(&unused)));
        } else if !unused.is_empty() {
            reading.note("unused", names::list(&unused));
        }
        let is_time = |weight: f32| weight >= LIKE_TIME_MIN;
        if self.weight == Weight::Usual && self.weighted > 0 && built.edges.iter().all(|(edge, _)| is_time(edge.2)) {
            reading.warn("the weights look like Unix times; if they are none, pass --column weight=");
        }
        Ok(())
    }
}
