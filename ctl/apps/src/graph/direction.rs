//! Whether the edges of a list lead one way or both: what its first comments declare, and the reverse edges.

use ringfleet_app_actors::graph::csr::{EDGES_MAX, Edge};
use ringfleet_records::read::TextLines;

use crate::driver::reading::Reading;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Direction {
    #[default]
    Directed,
    /// The file may list each edge once, or from both ends.
    Undirected,
    /// Each entry of a matrix stands for its mirror image too.
    Symmetric,
    /// The same, with the opposite weight.
    Skew,
}

/// What the comments above the first edge say.
#[derive(Debug, Default)]
pub(super) struct Preamble {
    /// With the line that says so.
    pub direction: Option<(Direction, String)>,
    /// Whether that line speaks of both directions.
    pub is_doubtful: bool,
    /// Whether it has the banner of Matrix Market.
    pub is_matrix: bool,
    /// SNAP's `Edges: 3`.
    pub edges: Option<u64>,
}

impl Preamble {
    pub(super) fn read(mut lines: TextLines) -> Result<Self, String> {
        let mut preamble = Self::default();
        // The reader of the edges reports a line that is not text.
        while let Ok(Some((place, line))) = lines.advance() {
            let line = line.trim().to_lowercase();
            if !line.starts_with(['#', '%']) {
                break;
            }
            let words = Vec::from_iter(line.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty()));
            let direction = match words[..] {
                ["matrixmarket", "matrix", ref form @ ..] | ["matrix", "market", "matrix", ref form @ ..] => {
                    (preamble.is_matrix, preamble.direction) = (true, None);
                    Some(of_matrix(form).map_err(|cause| format!("{place}: {cause}"))?)
                }
                // KONECT.
                ["sym", _] => Some(Direction::Undirected),
                ["asym", _] => Some(Direction::Directed),
                ["bip", _] => {
                    return Err(format!(
                        "{place}: a bipartite graph numbers both sides from 1; give them distinct names"
                    ));
                }
                _ => of_prose(&words),
            };
            if preamble.direction.is_none() {
                preamble.direction = direction.map(|direction| (direction, place.to_string()));
                preamble.is_doubtful = words.contains(&"directed") && words.contains(&"undirected");
            }
            if let ["nodes", _, "edges", edges] = words[..] {
                preamble.edges = edges.parse().ok();
            }
        }
        Ok(preamble)
    }
}

fn of_matrix(form: &[&str]) -> Result<Direction, &'static str> {
    let refusal = "only a coordinate matrix of real numbers can be read";
    let ["coordinate", "real" | "double" | "integer" | "pattern", symmetry @ ..] = form else { return Err(refusal) };
    match symmetry {
        ["general"] => Ok(Direction::Directed),
        ["symmetric" | "hermitian"] => Ok(Direction::Symmetric),
        ["skew", "symmetric"] => Ok(Direction::Skew),
        _ => Err("the banner must end in `general`, `symmetric` or `skew-symmetric`"),
    }
}

/// Such as `Undirected graph`, `not directed` or `directed: false`.
fn of_prose(words: &[&str]) -> Option<Direction> {
    let at = words.iter().position(|word| matches!(*word, "directed" | "undirected"))?;
    let is_denied =
        matches!(words[..at], [.., "not" | "non" | "un"]) || matches!(words[at + 1..], ["false" | "no" | "0", ..]);
    Some(if (words[at] == "undirected") != is_denied { Direction::Undirected } else { Direction::Directed })
}

/// Adds the reverse of each edge that leads both ways. A loop stays one edge.
pub(super) fn mirrored(listed: &[(Edge, Direction)], reading: &mut Reading) -> Result<Vec<Edge>, String> {
    let undirected = listed.iter().filter(|((from, to, _), it)| *it == Direction::Undirected && from != to);
    let sorted = |is_rising: bool| {
        let own = undirected.clone().filter(|((from, to, _), _)| (from < to) == is_rising);
        let mut own = Vec::from_iter(own.map(|&((a, b, weight), _)| (a.min(b), a.max(b), weight.to_bits())));
        own.sort_unstable();
        own
    };
    let (rising, falling) = (sorted(true), sorted(false));
    let is_complete = !rising.is_empty() && rising == falling;
    let has_reverse =
        |edge: &&(u32, u32, u32)| falling.binary_search_by_key(&(edge.0, edge.1), |it| (it.0, it.1)).is_ok();
    if is_complete {
        reading.note("edges", "each is listed from both ends, so none is added");
    } else if let twice @ 1.. = rising.iter().filter(has_reverse).count() {
        reading.warn(format_args!("{twice} of the undirected edges are listed from both ends, and count twice"));
    }
    let mut edges = Vec::with_capacity(listed.len());
    for &((from, to, weight), direction) in listed {
        edges.push((from, to, weight));
        match direction {
            _ if from == to => {}
            Direction::Directed => {}
            Direction::Undirected if is_complete => {}
            Direction::Undirected | Direction::Symmetric => edges.push((to, from, weight)),
            Direction::Skew => edges.push((to, from, -weight)),
        }
    }
    if edges.len() > EDGES_MAX { Err(format!("more than {EDGES_MAX} edges")) } else { Ok(edges) }
}
