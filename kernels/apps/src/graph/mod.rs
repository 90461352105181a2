//! Graph algorithms with an actor per range of vertices, on compressed sparse rows (CSR) in a shared table.
//!
//! | Module | Job |
//! |---|---|
//! | [`csr`] | The graph on the host |
//! | [`layout`] | Cuts it into ranges, and builds their table |
//! | [`range`] | `graph.range`: PageRank, the matrix-vector product, breadth-first search and strongly connected components |
//! | [`forest`] | `graph.forest`: union-find over a stream of edges |
//! | [`serial`] | The same results from textbook algorithms |
//!
//! No result depends on how the graph is cut, or on where the ranges run.

pub mod csr;
pub mod forest;
pub mod layout;
pub mod range;
pub mod serial;
#[cfg(test)]
mod tests;

use ringfleet_actor::{TypeDescriptor, types};

/// The part of its rank that a vertex hands on.
pub const DAMPING: f32 = 0.85;
/// The ranks of vertices without edges are summed in fixed point, in which this is 1.
pub const RANK_UNIT: f64 = (1_u64 << 60) as f64;
/// A row is summed in pieces of so many edges, and then those are. That shares a hub among threads, and keeps `f32` sums accurate.
pub const PIECE_EDGES: usize = 256;
/// The depth of a vertex that the search has not reached.
pub const UNREACHED: u32 = u32::MAX;

/// The actor types of this application.
#[must_use]
pub fn types() -> Vec<&'static TypeDescriptor> {
    types![range::Range, forest::Forest]
}
