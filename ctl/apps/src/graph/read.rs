//! A graph from a file with the columns `vertex` and `to`.

use std::collections::HashMap;
use std::path::Path;

use ringfleet_actors::graph::VERTICES_MAX;
use ringfleet_actors::graph::list::{Graph, ListProblem, NAME_BYTES_MAX};
use ringfleet_config::error::CtlResult;
use ringfleet_records::read::{Column, Input, Options, Place};

use crate::driver::input::Table;

/// The line of one vertex.
const ROW_BYTES_MAX: usize = 1 << 30;
/// The graph is held in memory, so a larger one is refused.
const EDGES_MAX: usize = 1 << 29;

/// Reads a file, or the built-in WordNet 3.0, whose licence is at its top.
pub(crate) fn graph(path: Option<&Path>, is_undirected: bool) -> CtlResult<Graph> {
    let columns = ["vertex", "to"].map(Column::required);
    // Editors trim the tab after a vertex that has no edges.
    let options = Options { short_rows: true, verbatim: true, row_bytes_max: ROW_BYTES_MAX, ..Options::default() };
    let mut table = match path {
        Some(path) => Table::open(path, &columns, &options)?,
        None => Table::new(Input::from_reader(ringfleet_demo_data::WORDNET), "the built-in graph", &columns, &options)?,
    };
    let (mut graph, mut places, mut edges) = (Graph::default(), Vec::new(), 0);
    while table.advance()? {
        let (name, to) = vertex(&table)?;
        edges += to.len();
        if edges > EDGES_MAX {
            return Err(table.row_error(format_args!("more than {EDGES_MAX} edges")));
        }
        if places.len() == VERTICES_MAX {
            return Err(table.row_error(ListProblem::TooManyVertices));
        }
        graph.names.push(name);
        graph.to.push(to);
        places.push(table.reader.place());
    }
    let vertices = places.len();
    if vertices == 0 {
        return Err(table.error(ListProblem::Empty));
    }
    check_numbering(&graph.names, &places).map_err(|cause| table.error(cause))?;
    for (place, to) in places.iter().zip(&graph.to) {
        if let Some(&to) = to.iter().find(|to| **to as usize >= vertices) {
            return Err(table.error(format_args!("{place}: {}", ListProblem::NoSuchVertex { to, vertices })));
        }
    }
    if path.is_some() {
        let direction =
            if is_undirected { "undirected, by --undirected" } else { "from each vertex to the rows in `to`" };
        table.reading.note("direction", direction);
        table.report();
    }
    Ok(graph)
}

fn vertex(table: &Table) -> CtlResult<(String, Vec<u32>)> {
    let name = table.reader.text(0).map_err(|error| table.error(error))?;
    if name.is_empty() || name.len() > NAME_BYTES_MAX {
        return Err(table.row_error(ListProblem::Name));
    }
    let to = table.reader.integer_text(1).map_err(|error| table.error(error))?;
    // JSON and Parquet have the successors as a list.
    let to =
        to.strip_prefix('[').and_then(|list| list.strip_suffix(']')).map_or(to.to_string(), |it| it.replace(',', " "));
    let number = |text: &str| {
        text.parse().map_err(|_| table.row_error(ListProblem::NotANumber { text: text.chars().take(24).collect() }))
    };
    // `a 1 2` has spaces where the tab should be.
    let ends_in_number = name.rsplit_once(' ').is_some_and(|(_, last)| last.parse::<u32>().is_ok());
    if ends_in_number && table.reader.is_null(1) {
        return Err(table.row_error(ListProblem::NotAVertex));
    }
    Ok((name.into_owned(), to.split_whitespace().map(number).collect::<CtlResult<_>>()?))
}

/// Edges name vertices by their row. If all names are numbers that contradict the rows, the file means something else.
fn check_numbering(names: &[String], places: &[Place]) -> Result<(), String> {
    let Ok(numbers) = names.iter().map(|name| name.parse()).collect::<Result<Vec<usize>, _>>() else { return Ok(()) };
    let mut first = HashMap::new();
    for (number, place) in numbers.iter().zip(places) {
        if let Some(before) = first.insert(number, place) {
            return Err(format!(
                "{place}: vertex {number} is also on {before}, as in a file with one edge per line; \
                 list each vertex once, with its successors separated by spaces, or pass it with --edges"
            ));
        }
    }
    match numbers.iter().enumerate().find(|(row, number)| *row != **number && **number < numbers.len()) {
        Some((row, number)) => Err(format!(
            "{}: the vertex named {number} is vertex {row}, because edges count rows from 0; sort the rows and start at 0",
            places[row]
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::input::with_file;

    fn read(text: &str) -> Result<Graph, String> {
        with_file(text, |path| graph(Some(path), false))
    }

    #[test]
    fn a_saved_graph_gives_the_clean_edges_or_names_its_fault() {
        let clean = Graph::parse(b"vertex\tto\na\t1 2\nb\t\nc\t0\n").expect("a graph");
        for text in [
            "# trimmed\nvertex\tto\na\t1 2\nb\nc\t0",
            "\"to\",\"vertex\"\r\n\"1 2\",\"a\"\r\n\"\",\"b\"\r\n\"0.0\",\"c\"\r\n",
            "{\"vertex\":\"a\",\"to\":[1,2]}\n{\"vertex\":\"b\",\"to\":[]}\n{\"vertex\":\"c\",\"to\":[0]}\n",
        ] {
            assert_eq!(read(text).as_ref(), Ok(&clean), "{text}");
        }
        let error = |text: &str| read(text).expect_err("a bad graph");
        assert!(error("vertex\tto\n0\t1\n0\t2\n1\t2\n2\t0\n").starts_with("line 3: vertex 0 is also on line 2"));
        assert!(error("vertex\tto\n1\t0\n0\t0\n").starts_with("line 2: the vertex named 1 is vertex 0"));
        assert_eq!(error("vertex\tto\na 0\n"), "line 2: expected a name, a tab, and numbers of vertices");
    }
}
