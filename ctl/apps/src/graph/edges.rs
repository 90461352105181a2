//! A graph from a list of edges: a table with named columns, plain lines of `from to [weight]`, or a Matrix Market file.

use std::collections::HashMap;
use std::fmt::Display;
use std::io::{Cursor, Read};
use std::path::Path;
use std::sync::Arc;

use ringfleet_app_actors::graph::csr::{Csr, EDGES_MAX, Edge};
use ringfleet_commands::out;
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_records::ErrorKind;
use ringfleet_records::names::alike;
use ringfleet_records::read::{Column, Input, Options, Place, Reader, TextLines};

use crate::driver::input::Table;

/// The names that a header may give to an edge's ends.
const ENDS: [[&str; 2]; 3] = [["from", "to"], ["source", "target"], ["src", "dst"]];
/// The most rows of a Matrix Market file, each of which is a vertex even without edges.
const MATRIX_ROWS_MAX: u64 = 1 << 26;

/// A graph whose vertices are numbered in the order of their names.
#[derive(Debug, PartialEq)]
pub(super) struct Named {
    pub names: Vec<String>,
    pub graph: Csr,
}

/// Edges between vertices that are numbered as they appear.
#[derive(Default)]
struct Builder {
    numbers: HashMap<String, u32>,
    edges: Vec<Edge>,
}

/// The number that a name spells. Data frames save integers as `7.0`.
fn integer(name: &str) -> Option<u64> {
    name.strip_suffix(".0").unwrap_or(name).parse().ok()
}

impl Builder {
    fn vertex(&mut self, name: &str) -> u32 {
        self.numbers.get(name).copied().unwrap_or_else(|| {
            let number = self.numbers.len() as u32;
            self.numbers.insert(name.to_owned(), number);
            number
        })
    }

    fn add(&mut self, from: &str, to: &str, weight: f64) -> Result<(), String> {
        if from.is_empty() || to.is_empty() {
            return Err("an edge needs both of its vertices".to_owned());
        }
        if !(weight as f32).is_finite() {
            return Err(format!("the weight {weight:e} does not fit an f32"));
        }
        if self.edges.len() == EDGES_MAX {
            return Err(format!("more than {EDGES_MAX} edges"));
        }
        let edge = (self.vertex(from), self.vertex(to), weight as f32);
        self.edges.push(edge);
        Ok(())
    }

    /// If all names are integers, they are ordered and compared as such.
    fn finish(self) -> Named {
        let are_integers = self.numbers.keys().all(|name| integer(name).is_some());
        let key = |(name, number): (String, u32)| match integer(&name).filter(|_| are_integers) {
            Some(value) => (value, value.to_string(), number),
            None => (0, name, number),
        };
        let mut sorted: Vec<_> = self.numbers.into_iter().map(key).collect();
        sorted.sort_unstable();
        let (mut names, mut places) = (Vec::new(), vec![0; sorted.len()]);
        for (_, name, number) in sorted {
            if names.last() != Some(&name) {
                names.push(name);
            }
            places[number as usize] = names.len() as u32 - 1;
        }
        let edges = self.edges.iter().map(|&(from, to, weight)| (places[from as usize], places[to as usize], weight));
        Named { graph: Csr::new(names.len() as u32, edges), names }
    }
}

/// Reads a file, or stdin for `-`.
pub(super) fn read(path: &Path, decimal_mark: Option<char>) -> CtlResult<Named> {
    let name = path.display().to_string();
    // The form is found by trying, and a pipe can be read only once.
    let mut bytes = Vec::new();
    let read = match path == Path::new("-") {
        true => std::io::stdin().read_to_end(&mut bytes),
        false => std::fs::File::open(path).and_then(|mut file| file.read_to_end(&mut bytes)),
    };
    read.map_err(|error| CtlError::usage(format!("reading {name}"), error))?;
    parse(&bytes.into(), &name, decimal_mark)
}

fn parse(bytes: &Arc<[u8]>, name: &str, decimal_mark: Option<char>) -> CtlResult<Named> {
    let wrong =
        |cause: &dyn Display| CtlError::usage(format!("reading {name}"), out::escape_controls(&cause.to_string()));
    let input = || Input::from_reader(Cursor::new(bytes.clone()));
    let options = Options { decimal_mark, ..Options::default() };
    let columns = ENDS.map(|[from, to]| [Column::required(from), Column::required(to), Column::optional("weight")]);
    let lines = TextLines::open(input(), &options).map_err(|error| wrong(&error))?;
    let has = |columns: &&[Column; 3]| match Reader::open(input(), *columns, &options) {
        // JSON Lines name their columns in each row.
        Ok(mut reader) if lines.is_none() => reader.advance().is_ok() && reader.text(0).is_ok(),
        opened => opened.err().is_none_or(|error| error.kind() != ErrorKind::MissingColumn),
    };

    let mut builder = Builder::default();
    let warn = |warning: String| out::say(out::escape_controls(&format!("warning: {name}: {warning}")));
    match (columns.iter().find(has), lines) {
        (None, Some(lines)) => {
            plain(lines, decimal_mark, &mut builder).map_err(|cause| wrong(&cause))?.into_iter().for_each(warn);
        }
        (found, _) => rows(Table::new(input(), name, found.unwrap_or(&columns[0]), &options)?, &mut builder)?,
    }
    if builder.edges.is_empty() {
        return Err(wrong(&"no edges in it"));
    }
    let named = builder.finish();
    let texts = || named.names.iter().filter(|name| integer(name).is_none());
    if let Some(text) = texts().next().filter(|_| 2 * texts().count() < named.names.len()) {
        warn(format!("most vertices are numbers, but `{text}` is not; all are read as names"));
    }
    Ok(named)
}

fn rows(mut table: Table, builder: &mut Builder) -> CtlResult {
    while table.advance()? {
        let text = |column| table.reader.text(column).map_err(|error| table.error(error));
        let weight = match table.number(2)? {
            None if !table.reader.is_null(2) => return Err(table.row_error("the `weight` is missing")),
            weight => weight.unwrap_or(1.0),
        };
        builder.add(text(0)?.trim(), text(1)?.trim(), weight).map_err(|cause| table.row_error(cause))?;
    }
    Ok(())
}

/// The fields of a line. Commas separate only if nothing else does, because they can be decimal marks.
fn fields(line: &str) -> Vec<&str> {
    let has_spaced_commas = line.contains(", ") || line.contains(" ,");
    let delimiter = ['\t', ';', '|'].into_iter().find(|delimiter| line.contains(*delimiter));
    let delimiter = delimiter.or((has_spaced_commas || line.split_whitespace().count() != 3).then_some(','));
    let mut fields: Vec<&str> = match delimiter.filter(|delimiter| line.contains(*delimiter)) {
        Some(delimiter) => line.split(delimiter).map(|field| field.trim().trim_matches('"')).collect(),
        None => line.split_whitespace().map(|field| field.trim_matches('"')).collect(),
    };
    // NetworkX writes `{}` for an edge without data.
    while fields.last().is_some_and(|last| last.is_empty() || *last == "{}") {
        fields.pop();
    }
    fields
}

/// What is known of a file without named columns.
#[derive(Default)]
struct Form {
    /// Whether each entry stands for two edges, if the file has the banner of Matrix Market.
    is_symmetric: Option<bool>,
    /// Its rows and entries, once its size line is read.
    size: Option<(u64, u64)>,
    entries: u64,
    /// The first edge's line, and its number of fields.
    first: Option<(Place, usize)>,
}

/// Reads lines of `from to [weight]`. Returns a warning if it has had to guess whether the first is a header.
fn plain(mut lines: TextLines, decimal_mark: Option<char>, builder: &mut Builder) -> Result<Option<String>, String> {
    let (mut form, mut warning) = (Form::default(), None);
    while let Some((place, line)) = lines.advance().map_err(|error| error.to_string())? {
        let (line, at) = (line.trim(), |cause: String| format!("{place}: {cause}"));
        if let Some(banner) = line.strip_prefix("%%MatrixMarket") {
            form.is_symmetric = Some(is_symmetric(banner).map_err(at)?);
        }
        let fields = fields(line);
        if line.starts_with(['#', '%']) || fields.is_empty() {
            continue;
        }
        let is_first = form.first.is_none() && form.is_symmetric.is_none();
        if let (true, [from, to, ..]) = (is_first, &fields[..]) {
            if alike(from, "vertex") && alike(to, "to") {
                return Err(at("this is a list of vertices: pass it with --input and --ranges".to_owned()));
            }
            if ENDS.iter().any(|ends| alike(from, ends[0]) && alike(to, ends[1])) {
                continue;
            }
            if ENDS.as_flattened().iter().any(|end| alike(from, end) || alike(to, end)) {
                return Err(at("a header needs both ends of an edge, such as `from` and `to`".to_owned()));
            }
            if integer(from).and(integer(to)).is_none() {
                warning =
                    Some(at(format!("`{line}` is read as an edge; a header must be `from,to` or `source,target`")));
            }
        }
        form.add(place, &fields, decimal_mark, builder).map_err(at)?;
    }
    // Two names above nothing but numbers are a header.
    let mut texts = builder.numbers.iter().filter(|(name, _)| integer(name).is_none());
    let has_two = builder.numbers.len() > 2 && texts.by_ref().take(2).filter(|(_, number)| **number < 2).count() == 2;
    let is_alone = || builder.edges.iter().skip(1).all(|(from, to, _)| *from.min(to) >= 2);
    if let Some((place, _)) = form.first.filter(|_| has_two && texts.next().is_none() && is_alone()) {
        return Err(format!("{place} looks like a header: name the columns `from` and `to`, or begin it with `#`"));
    }
    match form.size {
        Some((_, entries)) if entries != form.entries => {
            Err(format!("it has {} entries, and its size line says {entries}", form.entries))
        }
        _ => Ok(warning),
    }
}

fn is_symmetric(banner: &str) -> Result<bool, String> {
    match banner.to_lowercase().split_whitespace().collect::<Vec<_>>()[..] {
        ["matrix", "coordinate", "real" | "integer" | "pattern", kind @ ("general" | "symmetric")] => {
            Ok(kind != "general")
        }
        _ => Err("only a general or symmetric coordinate matrix of real numbers can be read".to_owned()),
    }
}

impl Form {
    fn add(
        &mut self,
        place: Place,
        fields: &[&str],
        decimal_mark: Option<char>,
        to: &mut Builder,
    ) -> Result<(), String> {
        if self.is_symmetric.is_some() && self.size.is_none() {
            let size = match fields.iter().map(|field| integer(field)).collect::<Vec<_>>()[..] {
                [Some(rows), Some(columns), Some(entries)] if rows == columns && rows <= MATRIX_ROWS_MAX => {
                    (rows, entries)
                }
                _ => return Err(format!("expected the size of a square matrix of at most {MATRIX_ROWS_MAX} rows")),
            };
            for vertex in 1..=size.0 {
                to.vertex(&vertex.to_string());
            }
            self.size = Some(size);
            return Ok(());
        }
        let (first, width) = *self.first.get_or_insert((place, fields.len()));
        let (a, b, weight) = match *fields {
            _ if fields.len() != width => return Err(format!("{} fields, but {first} has {width}", fields.len())),
            [a, b] => (a, b, 1.0),
            [a, b, weight] => {
                let parsed = weight.replace(decimal_mark.unwrap_or('.'), ".").parse();
                let hint = if weight.contains(',') { "; pass --decimal-mark" } else { "" };
                (a, b, parsed.map_err(|_| format!("the weight `{weight}` is not a number{hint}"))?)
            }
            _ => return Err(format!("expected two vertices and perhaps a weight, found {width} fields")),
        };
        if let Some((rows, _)) = self.size
            && [a, b].iter().any(|name| integer(name).is_none_or(|number| !(1..=rows).contains(&number)))
        {
            return Err(format!("the rows and columns are numbered from 1 to {rows}"));
        }
        self.entries += 1;
        to.add(a, b, weight)?;
        if self.is_symmetric == Some(true) && a != b { to.add(b, a, weight) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::input::with_file;

    fn named(text: &str) -> Result<Named, String> {
        with_file(text, |path| read(path, None))
    }

    fn expected(names: &[&str], edges: &[Edge]) -> Result<Named, String> {
        let graph = Csr::new(names.len() as u32, edges.iter().copied());
        Ok(Named { names: names.iter().map(ToString::to_string).collect(), graph })
    }

    #[test]
    fn every_form_of_a_list_gives_the_same_graph() {
        for text in [
            "10 9\n9 2\n",
            "# FromNodeId\tToNodeId\r\n10\t9\r\n\r\n9\t2",
            "10 9 {}\n09 2.0 {}\n",
            "from to\n10 9\n9 2\n",
            "\u{feff}10, 9, 1\n9, 2, 1e0\n",
            "Target;Source;label\n9;10;x\n2;9;y\n",
            "{\"src\":10,\"dst\":9}\n{\"src\":9,\"dst\":2}\n",
        ] {
            assert_eq!(named(text), expected(&["2", "9", "10"], &[(2, 1, 1.0), (1, 0, 1.0)]), "{text}");
        }
        for text in ["from,to,weight\nNew York,NA,0.5\n", "New York\tNA\t0.5\n", "\"New York\",\"NA\",0.5\n"] {
            assert_eq!(named(text), expected(&["NA", "New York"], &[(1, 0, 0.5)]), "{text}");
        }
        let matrix = "%%MatrixMarket matrix coordinate real symmetric\n% note\n3 3 2\n1 1 4\n2 1 -1\n";
        assert_eq!(named(matrix), expected(&["1", "2", "3"], &[(0, 0, 4.0), (1, 0, -1.0), (0, 1, -1.0)]));
    }

    #[test]
    fn a_wrong_list_is_named_with_its_line() {
        for (text, cause) in [
            ("1 2\n3\n", "line 2: 1 fields, but line 1 has 2"),
            ("1 2 3 4\n", "line 1: expected two vertices and perhaps a weight"),
            ("1 2 heavy\n", "line 1: the weight `heavy` is not a number"),
            ("1 2 1e40\n", "line 1: the weight 1e40 does not fit"),
            ("u,v\n1,2\n", "line 1 looks like a header"),
            ("from,weight\na,2\n", "line 1: a header needs both ends"),
            ("from,to\n1,\n", "line 2: an edge needs both"),
            ("from,to,weight\n1,2,\n", "line 2: the `weight` is missing"),
            ("vertex\tto\na\t0\n", "line 1: this is a list of vertices"),
            ("%%MatrixMarket matrix coordinate pattern general\n2 2 2\n1 2\n", "it has 1 entries"),
            ("from,to\n", "no edges in it"),
        ] {
            let error = named(text).expect_err(text);
            assert!(error.starts_with(cause), "{error}");
        }
    }

    #[test]
    fn fuzz_edges() {
        let seeds = [
            "# x\n1 2 0.5\n2 3 1\n",
            "from;to\na;b\n",
            "%%MatrixMarket matrix coordinate real symmetric\n3 3 1\n2 1 4\n",
        ];
        ringfleet_seed::fuzz!(inputs: 200, max_len: 9, |plan| {
            let Some((seed, edits)) = plan.split_first() else { return };
            let mut bytes = seeds[usize::from(*seed) % seeds.len()].as_bytes().to_vec();
            for &[at, byte] in edits.as_chunks().0 {
                bytes.insert(usize::from(at) % bytes.len(), byte % 130);
            }
            match parse(&bytes.into(), "edges", None) {
                Ok(Named { names, graph }) => assert!(graph.columns.iter().all(|to| (*to as usize) < names.len())),
                Err(error) => assert_eq!(error.text.lines().count(), 1, "{}", error.text),
            }
        });
    }
}
