//! A graph from a list of edges: a table with named columns, plain lines of `from to [weight]`, or a Matrix Market file.

use std::collections::HashMap;
use std::path::Path;

use ringfleet_app_actors::graph::csr::{Csr, EDGES_MAX, Edge};
use ringfleet_commands::files::count;
use ringfleet_config::error::CtlResult;
use ringfleet_records::names::alike;
use ringfleet_records::read::{Reader, TextLines};
use ringfleet_records::{ErrorKind, excerpt};

use super::direction::{Direction, Preamble, mirrored};
use super::plain::{Plain, Weight};
use crate::driver::dialect::{Dialect, Field, advised, warn_of_twins};
use crate::driver::input::Table;
use crate::driver::reading::Reading;
use crate::driver::source::Source;

/// The names that a header may give to an edge's ends.
pub(super) const ENDS: [[&str; 2]; 3] = [["from", "to"], ["source", "target"], ["src", "dst"]];
/// The first two are required. Gephi's `Type` is `Directed` or `Undirected`, and Cytoscape's `directed` is true or false.
const FIELDS: [Field; 4] =
    [("from", &["source", "src"]), ("to", &["target", "dst"]), ("weight", &[]), ("type", &["directed", "direction"])];

/// A graph whose vertices are numbered in the order of their names.
#[derive(Debug, PartialEq)]
pub(super) struct Named {
    pub names: Vec<String>,
    pub graph: Csr,
}

/// Edges between vertices that are numbered as they appear.
#[derive(Default)]
pub(super) struct Builder {
    pub numbers: HashMap<String, u32>,
    /// Each with the direction that its own row declares.
    pub edges: Vec<(Edge, Option<Direction>)>,
}

/// The number that a name spells. Data frames save integers as `7.0`.
pub(super) fn integer(name: &str) -> Option<u64> {
    name.strip_suffix(".0").unwrap_or(name).parse().ok()
}

impl Builder {
    pub(super) fn vertex(&mut self, name: &str) -> u32 {
        self.numbers.get(name).copied().unwrap_or_else(|| {
            let number = self.numbers.len() as u32;
            self.numbers.insert(name.to_owned(), number);
            number
        })
    }

    pub(super) fn add(
        &mut self,
        from: &str,
        to: &str,
        weight: f64,
        direction: Option<Direction>,
    ) -> Result<(), String> {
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
        self.edges.push((edge, direction));
        Ok(())
    }

    /// If all names are integers, they are ordered and compared as such.
    fn finish(
        self,
        direction: impl Fn(Option<Direction>) -> Direction,
        reading: &mut Reading,
    ) -> Result<Named, String> {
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
        let place = |vertex: u32| places[vertex as usize];
        let listed =
            self.edges.into_iter().map(|((from, to, weight), own)| ((place(from), place(to), weight), direction(own)));
        let edges = mirrored(&Vec::from_iter(listed), reading)?;
        Ok(Named { graph: Csr::new(names.len() as u32, edges.iter().copied()), names })
    }
}

/// Reads a file, or stdin for `-`, and says how. `is_undirected` overrides what it declares.
pub(super) fn read(path: &Path, dialect: &Dialect, is_undirected: Option<bool>) -> CtlResult<Named> {
    let source = Source::open(path)?;
    let lines = || TextLines::open(source.input()?, &dialect.options).map_err(|error| source.error(advised(&error)));
    let preamble = lines()?.map(Preamble::read).transpose().map_err(|cause| source.error(cause))?.unwrap_or_default();
    // Without the weight, which the user may name by its number.
    let ends = &dialect.wanted(&FIELDS, 2)?[..2];
    let lacks_ends =
        Reader::open(source.input()?, ends, &dialect.options).is_err_and(|it| it.kind() == ErrorKind::MissingColumn);
    let is_plain = preamble.is_matrix || lacks_ends && ["from", "to"].iter().all(|end| dialect.chosen(end).is_none());

    let mut builder = Builder::default();
    let Some(lines) = lines()?.filter(|_| is_plain) else {
        let mut table = dialect.table(&source, &FIELDS, 2, &[2], None)?;
        rows(&mut table, &mut builder)?;
        let named = complete(builder, preamble, is_undirected, &mut table.reading).map_err(|it| source.error(it))?;
        table.report();
        return Ok(named);
    };
    let weight = dialect.chosen("weight").map_or(Weight::Usual, Weight::Chosen);
    let (mut plain, mut reading) =
        (Plain::new(preamble.is_matrix, dialect.options.decimal_mark, weight), Reading::new(&source.name));
    plain.read(lines, &mut builder, &mut reading).map_err(|cause| source.error(cause))?;
    if plain.has_attributes && is_undirected.is_none() && preamble.direction.is_none() {
        reading.warn("NetworkX does not write whether a graph is directed; pass --directed or --undirected");
    }
    let what =
        count(builder.edges.len() as u64, "line") + if preamble.is_matrix { " of Matrix Market" } else { " of edges" };
    let named = complete(builder, preamble, is_undirected, &mut reading).map_err(|cause| source.error(cause))?;
    reading.print(what);
    Ok(named)
}

fn rows(table: &mut Table, builder: &mut Builder) -> CtlResult {
    while table.advance()? {
        let text = |column| table.reader.text(column).map_err(|error| table.error(advised(&error)));
        let weight = match table.number(2)? {
            None if !table.reader.is_null(2) => return Err(table.row_error("the `weight` is missing")),
            weight => weight.unwrap_or(1.0),
        };
        let is_flag = || table.source(3).is_some_and(|name| alike(name, "directed"));
        // The column may as well hold the kind of a relation.
        let direction = match text(3).unwrap_or_default().trim().to_lowercase().as_str() {
            "directed" => Some(Direction::Directed),
            "undirected" | "mutual" => Some(Direction::Undirected),
            "true" | "yes" | "1" if is_flag() => Some(Direction::Directed),
            "false" | "no" | "0" if is_flag() => Some(Direction::Undirected),
            _ => None,
        };
        builder.add(text(0)?.trim(), text(1)?.trim(), weight, direction).map_err(|cause| table.row_error(cause))?;
    }
    if table.source(2).is_none() {
        table.reading.note("weights", "every edge weighs 1");
    }
    Ok(())
}

/// Decides the directions, and says by what.
fn complete(
    builder: Builder,
    preamble: Preamble,
    is_undirected: Option<bool>,
    reading: &mut Reading,
) -> Result<Named, String> {
    let listed = builder.edges.len() as u64;
    if listed == 0 {
        return Err("no edges in it".to_owned());
    }
    let declared = preamble.direction.as_ref().map(|(direction, _)| *direction).unwrap_or_default();
    let direction = |own: Option<Direction>| match is_undirected {
        Some(false) => Direction::Directed,
        Some(true) if declared == Direction::Directed => Direction::Undirected,
        Some(true) => declared,
        None => own.unwrap_or(declared),
    };
    let cause = match (is_undirected, &preamble.direction) {
        (Some(true), _) => "by --undirected".to_owned(),
        (Some(false), _) => "by --directed".to_owned(),
        _ if builder.edges.iter().any(|(_, own)| own.is_some()) => "as the rows say".to_owned(),
        (_, Some((_, place))) => format!("as {place} says"),
        _ => "because the file does not say; --undirected changes that".to_owned(),
    };
    let kind = match builder.edges.iter().filter(|(_, own)| direction(*own) != Direction::Directed).count() as u64 {
        0 => "directed".to_owned(),
        _ if direction(None) == Direction::Skew => "both ways, with opposite weights".to_owned(),
        both if both == listed => "undirected".to_owned(),
        both => format!("{both} of {listed} edges undirected"),
    };
    reading.note("direction", format_args!("{kind}, {cause}"));
    if preamble.is_doubtful && is_undirected.is_none() {
        reading.warn("a comment calls the graph both directed and undirected; pass --directed or --undirected");
    }
    let unmarked = builder.edges.iter().filter(|(_, own)| own.is_none()).count() as u64;
    if is_undirected.is_none() && (1..listed).contains(&unmarked) {
        let taken = if declared == Direction::Directed { "directed" } else { "undirected" };
        reading.warn(format_args!("the `type` of {} is no direction, and is taken as {taken}", count(unmarked, "row")));
    }
    if let Some(announced) = preamble.edges.filter(|edges| *edges != listed && edges.saturating_mul(2) != listed) {
        reading.warn(format_args!("a comment announces {announced} edges, and it has {listed}"));
    }
    let named = builder.finish(direction, reading)?;
    let texts = || named.names.iter().filter(|name| integer(name).is_none());
    if let Some(text) = texts().next().filter(|_| 2 * texts().count() < named.names.len()) {
        reading.warn(format_args!("most vertices are numbers, but `{}` is not; all are read as names", excerpt(text)));
    }
    if texts().next().is_some() {
        warn_of_twins(&named.names, "vertices", reading);
    }
    Ok(named)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::input::with_file;
    use crate::driver::reading::assert_said;

    fn named(text: &str) -> Result<Named, String> {
        with_file(text, |path| read(path, &Dialect::default(), None))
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
    fn a_declared_direction_is_followed_unless_a_flag_says_otherwise() {
        let (names, one_way) = (["1", "2", "3"], [(0, 1, 2.0), (1, 2, 1.0)]);
        let both_ways = expected(&names, &[(0, 1, 2.0), (1, 0, 2.0), (1, 2, 1.0), (2, 1, 1.0)]);
        let forced =
            |text: &str, is_undirected| with_file(text, |path| read(path, &Dialect::default(), Some(is_undirected)));
        for (text, said) in [
            ("# Undirected graph: a.txt\n# Nodes: 3 Edges: 2\n1\t2\t2\n2\t3\t1\n", "as line 1 says"),
            ("% sym positive\n1 2 2\n2 3 1\n", "as line 1 says"),
            ("# roads\n# directed: false\nfrom,to,weight\n1,2,2\n2,3,1\n", "as line 2 says"),
            ("Source,Target,Type,Weight\n1,2,Undirected,2\n2,3,Undirected,1\n", "as the rows say"),
            ("source,target,directed,weight\n1,2,FALSE,2\n2,3,FALSE,1\n", "as the rows say"),
            ("%MatrixMarket matrix coordinate real symmetric\n3 3 2\n1 2 2\n2 3 1\n", "as line 1 says"),
        ] {
            assert_eq!(named(text), both_ways, "{text}");
            assert_said(&[&format!("direction  undirected, {said}")], 0);
            assert_eq!(forced(text, false), expected(&names, &one_way), "{text}");
        }
        for (text, said) in [
            ("1 2 {'a': 'x, y', 'weight': np.float64(2.0)}\n2 3 {}\n", "pass --directed or --undirected"),
            ("# from directed to undirected\n1 2 2\n2 3 1\n", "both directed and undirected"),
            ("1 2 2 1700000000\n2 3 1 1700000001\n", "`field 4` not read"),
            ("from to year weight\n1 2 1999 2\n2 3 2000 1\n", "`year` not read"),
            ("# Directed graph\n# Nodes: 3 Edges: 9\n1 2 2\n2 3 1\n", "announces 9 edges, and it has 2"),
        ] {
            assert_eq!(named(text), expected(&names, &one_way), "{text}");
            assert_said(&["direction  directed", said], 1);
            assert_eq!(forced(text, true), both_ways, "{text}");
        }
        assert_eq!(named("# undirected\n1 2 2\n2 1 2\n2 3 1\n3 2 1\n"), both_ways);
        let mixed = named("source,target,type\n1,2,Undirected\n2,3,Directed\n");
        assert_eq!(mixed, expected(&names, &[(0, 1, 1.0), (1, 0, 1.0), (1, 2, 1.0)]));
        assert_eq!(named("source,target,type\n1,2,Undirected\n2,3,Undirectd\n"), mixed);
        assert_said(&["the `type` of 1 row is no direction"], 1);
        let skew = named("%%MatrixMarket matrix coordinate integer skew-symmetric\n%\n3 3 1\n2 1 -2\n");
        assert_eq!(skew, expected(&names, &[(1, 0, -2.0), (0, 1, 2.0)]));
    }

    #[test]
    fn a_named_column_gives_the_weight() {
        for (text, columns) in [
            ("a,b,weight,cost\n1,2,7,0.5\n", &["from=a", "to=b", "weight=cost"][..]),
            ("1 2 7 0.5\n", &["weight=4"]),
            ("1 2 {'weight': 7, 'cost': 0.5}\n", &["weight=cost"]),
        ] {
            let dialect = Dialect { columns: columns.iter().map(ToString::to_string).collect(), ..Dialect::default() };
            assert_eq!(
                with_file(text, |path| read(path, &dialect, None)),
                expected(&["1", "2"], &[(0, 1, 0.5)]),
                "{text}"
            );
        }
        assert_eq!(named("from,to,edge_weight\n1,2,0.5\n"), expected(&["1", "2"], &[(0, 1, 1.0)]));
        assert_said(&["pass --column 'weight=edge_weight'"], 1);
    }

    #[test]
    fn a_wrong_list_is_named_with_its_line() {
        for (text, cause) in [
            ("1 2\n3\n", "line 2: 1 fields, but line 1 has 2"),
            ("1\n", "line 1: expected two vertices and perhaps a weight"),
            ("3 3 2\n2 1 1\n3 2 1\n", "line 1 looks like the size of a matrix"),
            ("p sp 2 1\na 1 2 5\n", "line 1: DIMACS files"),
            ("% bip unweighted\n1 1\n", "line 1: a bipartite graph"),
            ("%%MatrixMarket matrix coordinate complex general\n1 1 1\n1 1 2 3\n", "line 1: only a coordinate matrix"),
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
            "# undirected\n1 2 {'weight': 2}\n",
            "%%MatrixMarket matrix coordinate real symmetric\n3 3 1\n2 1 4\n",
        ];
        ringfleet_seed::fuzz!(inputs: 200, max_len: 9, |plan| {
            let Some((seed, edits)) = plan.split_first() else { return };
            let mut bytes = seeds[usize::from(*seed) % seeds.len()].as_bytes().to_vec();
            for &[at, byte] in edits.as_chunks().0 {
                bytes.insert(usize::from(at) % bytes.len(), byte % 130);
            }
            match with_file(bytes, |path| read(path, &Dialect::default(), None)) {
                Ok(Named { names, graph }) => assert!(graph.columns.iter().all(|to| (*to as usize) < names.len())),
                Err(error) => assert_eq!(error.lines().count(), 1, "{error}"),
            }
        });
    }
}
