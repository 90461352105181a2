//! Cuts a graph into ranges that fit an actor, and lays out their rows and parcels in one table.

use std::fmt;
use std::ops::Range;

use super::PIECE_EDGES;
use super::csr::Csr;
use super::range::{Assign, GHOSTS, PAGE_VERTICES, PARCEL_WORDS, PIECES, PageAsked, Program, VERTICES, View};

/// The most edges of a range in each direction. A long row has more than half of [`PIECE_EDGES`] in each piece, on average.
pub const RANGE_EDGES_MAX: usize = PIECES * PIECE_EDGES / 2;

/// Why a graph cannot be laid out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TooLarge {
    /// This vertex alone has more edges or neighbours than a range can.
    Hub(u32),
    /// The table would have more than 2^32 words.
    Table,
}

impl fmt::Display for TooLarge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Hub(_) => {
                write!(f, "a vertex may have {GHOSTS} neighbours and {RANGE_EDGES_MAX} edges in each direction")
            }
            Self::Table => f.write_str("its table would have more than 2^32 words"),
        }
    }
}

/// A graph as the actors need it.
#[derive(Debug)]
pub struct Layout {
    /// The rows of [`super::range::WORDS`].
    pub words: Vec<u32>,
    /// The first message of each range.
    pub ranges: Vec<Assign>,
}

impl Layout {
    /// Lays out a graph and its transpose, in at least `ranges_min` ranges if it has that many vertices.
    ///
    /// # Errors
    /// The graph exceeds a limit.
    pub fn new(graph: &Csr, transposed: &Csr, ranges_min: u32, program: Program) -> Result<Self, TooLarge> {
        let directions = [transposed, graph];
        let cuts = cut(directions, (graph.vertices() / ranges_min).clamp(1, VERTICES as u32))?;
        let assign = |range: &Range<u32>| Assign {
            program,
            ranges: cuts.len() as u32,
            all_vertices: graph.vertices(),
            first: range.start,
            vertices: range.len() as u32,
            degrees: range.start,
            views: [View::default(); 2],
        };
        let words = (0..graph.vertices()).map(|vertex| graph.row(vertex).len() as u32).collect();
        let mut layout = Self { words, ranges: cuts.iter().map(assign).collect() };
        for (direction, rows) in directions.into_iter().enumerate() {
            layout.add_direction(direction, rows, &cuts);
        }
        u32::try_from(layout.words.len()).map_err(|_| TooLarge::Table)?;
        Ok(layout)
    }

    /// The questions whose answers hold all results in order, each with its range and the number of vertices that count.
    pub fn pages(&self) -> impl Iterator<Item = (u64, PageAsked, usize)> {
        (0..).zip(&self.ranges).flat_map(|(key, range)| {
            let page = move |first| (key, PageAsked { first }, PAGE_VERTICES.min((range.vertices - first) as usize));
            (0..range.vertices).step_by(PAGE_VERTICES).map(page)
        })
    }

    /// Returns where the words begin. [`Layout::new`] checks at its end that this has not wrapped.
    fn append(&mut self, words: impl IntoIterator<Item = u32>) -> u32 {
        let start = self.words.len() as u32;
        self.words.extend(words);
        start
    }

    fn add_direction(&mut self, direction: usize, rows: &Csr, cuts: &[Range<u32>]) {
        let mut places = vec![0_u32; rows.vertices() as usize];
        let mut parcels = vec![Vec::new(); cuts.len()];
        for (key, range) in cuts.iter().enumerate() {
            let neighbours = range.clone().flat_map(|vertex| rows.row(vertex)).copied();
            let mut ghosts: Vec<u32> = neighbours.filter(|vertex| !range.contains(vertex)).collect();
            ghosts.sort_unstable();
            ghosts.dedup();
            range.clone().zip(0..).for_each(|(vertex, place)| places[vertex as usize] = place);
            ghosts.iter().zip((VERTICES + PIECES) as u32..).for_each(|(ghost, place)| places[*ghost as usize] = place);

            let mut view = self.add_rows(rows, range, &places, direction == 1);
            let mut rest = &ghosts[..];
            while let Some(&first) = rest.first() {
                let owner = cuts.partition_point(|cut| cut.end <= first);
                let count = rest.partition_point(|ghost| *ghost < cuts[owner].end).min(PARCEL_WORDS);
                let picks = self.append(rest[..count].iter().map(|ghost| ghost - cuts[owner].start));
                parcels[owner].push([key as u32, places[first as usize], picks, count as u32]);
                view.receives += 1;
                rest = &rest[count..];
            }
            self.ranges[key].views[direction] = view;
        }
        for (key, mut parcels) in parcels.into_iter().enumerate() {
            // Each range begins with its successor, so that they do not all send to the same one at once.
            let lower = parcels.partition_point(|parcel| (parcel[0] as usize) < key);
            parcels.rotate_left(lower);
            let start = self.append(parcels.iter().flatten().copied());
            let view = &mut self.ranges[key].views[direction];
            (view.parcels, view.sends) = (start, parcels.len() as u32);
        }
    }

    fn add_rows(&mut self, rows: &Csr, range: &Range<u32>, places: &[u32], has_weights: bool) -> View {
        let (mut columns, mut weights, mut offsets, mut owners) = (Vec::new(), Vec::new(), vec![0], Vec::new());
        let entry = |edge: usize| (places[rows.columns[edge] as usize], rows.weights[edge]);
        let mut add_row = |entries: &mut dyn Iterator<Item = (u32, f32)>| {
            for (column, weight) in entries {
                columns.push(column);
                weights.push(weight.to_bits());
            }
            offsets.push(columns.len() as u32);
        };
        for (vertex, owner) in range.clone().zip(0..).filter(|(vertex, _)| rows.row(*vertex).len() > PIECE_EDGES) {
            let span = rows.span(vertex);
            for first in span.clone().step_by(PIECE_EDGES) {
                add_row(&mut (first..span.end.min(first + PIECE_EDGES)).map(entry));
                owners.push(owner);
            }
        }
        let mut pieces = VERTICES as u32..;
        for vertex in range.clone() {
            match rows.row(vertex).len().div_ceil(PIECE_EDGES) {
                0 | 1 => add_row(&mut rows.span(vertex).map(entry)),
                count => add_row(&mut pieces.by_ref().take(count).map(|piece| (piece, 1.0))),
            }
        }
        let (entries, pieces) = (columns.len() as u32, owners.len() as u32);
        let start = self.append(columns);
        self.append(weights.into_iter().filter(|_| has_weights));
        let offsets = self.append(offsets.into_iter().map(|offset| start.wrapping_add(offset)));
        View { offsets, pieces, owners: self.append(owners), weights: entries, ..View::default() }
    }
}

/// Makes each range as long as the limits allow.
fn cut(directions: [&Csr; 2], vertices_max: u32) -> Result<Vec<Range<u32>>, TooLarge> {
    let vertices = directions[0].vertices();
    // The first vertex of the last range that had each vertex as a neighbour.
    let mut seen = [(); 2].map(|()| vec![u32::MAX; vertices as usize]);
    let (mut cuts, mut first) = (Vec::new(), 0);
    while first < vertices {
        let (mut edges, mut neighbours, mut end) = ([0; 2], [0; 2], first);
        while end < vertices && end - first < vertices_max {
            for (direction, rows) in directions.iter().enumerate() {
                edges[direction] += rows.row(end).len();
                let is_new = |to: &&u32| std::mem::replace(&mut seen[direction][**to as usize], first) != first;
                neighbours[direction] += rows.row(end).iter().filter(is_new).count();
            }
            if edges[0].max(edges[1]) > RANGE_EDGES_MAX || neighbours[0].max(neighbours[1]) > GHOSTS {
                break;
            }
            end += 1;
        }
        if end == first {
            return Err(TooLarge::Hub(first));
        }
        cuts.push(first..end);
        first = end;
    }
    Ok(cuts)
}
