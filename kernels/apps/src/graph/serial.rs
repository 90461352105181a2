//! The same results on one thread: plain loops over the rows, a queue for the search, and Kosaraju's algorithm for the components.

use std::collections::VecDeque;

use super::csr::Csr;
use super::range::{Program, Vertex};
use super::{DAMPING, PIECE_EDGES, RANK_UNIT, UNREACHED};

/// What the ranges compute.
#[must_use]
pub fn results(graph: &Csr, transposed: &Csr, program: Program) -> Vec<Vertex> {
    let ranks = ranks(graph, transposed, program.rank_rounds);
    let products = if program.products > 0 { product(graph, &ranks) } else { vec![0.0; ranks.len()] };
    let (depths, components) = match program.source {
        UNREACHED => (vec![UNREACHED; ranks.len()], (0..graph.vertices()).collect()),
        source => (depths(graph, source), strong_components(graph, transposed)),
    };
    let vertex =
        |at: usize| Vertex { rank: ranks[at], product: products[at], depth: depths[at], component: components[at] };
    (0..ranks.len()).map(vertex).collect()
}

/// The sum over a row, in pieces.
#[inline]
fn row_sum(columns: &[u32], weights: &[f32], term: impl Fn(usize, f32) -> f32) -> f32 {
    let piece = |(columns, weights): (&[u32], &[f32])| {
        columns.iter().zip(weights).fold(0.0, |sum, (column, weight)| sum + term(*column as usize, *weight))
    };
    if columns.len() <= PIECE_EDGES {
        return piece((columns, weights));
    }
    columns.chunks(PIECE_EDGES).zip(weights.chunks(PIECE_EDGES)).map(piece).fold(0.0, |sum, piece| sum + piece)
}

/// PageRank after so many rounds. It ignores weights, and a vertex without successors hands its rank to all.
#[must_use]
pub fn ranks(graph: &Csr, transposed: &Csr, rounds: u32) -> Vec<f32> {
    let (vertices, damping) = (graph.vertices(), f64::from(DAMPING));
    let mut ranks = vec![(1.0 / f64::from(vertices)) as f32; vertices as usize];
    let mut shares = ranks.clone();
    for _ in 0..rounds {
        let mut dangling = 0;
        for ((share, rank), ends) in shares.iter_mut().zip(&ranks).zip(graph.offsets.windows(2)) {
            match ends[1] - ends[0] {
                0 => dangling += (f64::from(*rank) * RANK_UNIT) as i64,
                degree => *share = rank / degree as f32,
            }
        }
        let base = ((1.0 - damping + damping * (dangling as f64 / RANK_UNIT)) / f64::from(vertices)) as f32;
        for (vertex, rank) in (0..).zip(&mut ranks) {
            let weights = &transposed.weights[transposed.span(vertex)];
            *rank = base + DAMPING * row_sum(transposed.row(vertex), weights, |from, _| shares[from]);
        }
    }
    ranks
}

/// The weighted adjacency matrix times a vector.
#[must_use]
pub fn product(graph: &Csr, vector: &[f32]) -> Vec<f32> {
    let row = |vertex| row_sum(graph.row(vertex), &graph.weights[graph.span(vertex)], |to, weight| weight * vector[to]);
    (0..graph.vertices()).map(row).collect()
}

fn depths(graph: &Csr, source: u32) -> Vec<u32> {
    let mut depths = vec![UNREACHED; graph.vertices() as usize];
    let mut queue = VecDeque::from([source]);
    depths[source as usize] = 0;
    while let Some(vertex) = queue.pop_front() {
        for &to in graph.row(vertex) {
            if depths[to as usize] == UNREACHED {
                depths[to as usize] = depths[vertex as usize] + 1;
                queue.push_back(to);
            }
        }
    }
    depths
}

/// The unmarked vertices that a depth-first search from `start` marks, in the order in which it leaves them.
fn search(directions: &[&Csr], start: u32, marked: &mut [bool]) -> Vec<u32> {
    let neighbours = |vertex: u32| directions.iter().flat_map(move |rows| rows.row(vertex));
    let (mut left, mut stack) = (Vec::new(), Vec::new());
    if !std::mem::replace(&mut marked[start as usize], true) {
        stack.push((start, neighbours(start)));
    }
    while let Some((vertex, rest)) = stack.last_mut() {
        match rest.find(|to| !std::mem::replace(&mut marked[**to as usize], true)) {
            Some(&to) => stack.push((to, neighbours(to))),
            None => {
                left.push(*vertex);
                stack.pop();
            }
        }
    }
    left
}

/// Searches from each start in turn, and names what each search finds by its lowest vertex.
fn label(directions: &[&Csr], starts: &[u32]) -> Vec<u32> {
    let (mut labels, mut marked) = (vec![0; starts.len()], vec![false; starts.len()]);
    for &start in starts {
        let members = search(directions, start, &mut marked);
        let lowest = members.iter().copied().min().unwrap_or(start);
        members.iter().for_each(|member| labels[*member as usize] = lowest);
    }
    labels
}

fn strong_components(graph: &Csr, transposed: &Csr) -> Vec<u32> {
    let mut marked = vec![false; graph.vertices() as usize];
    let mut order: Vec<u32> = (0..graph.vertices()).flat_map(|start| search(&[graph], start, &mut marked)).collect();
    order.reverse();
    label(&[transposed], &order)
}

/// The lowest vertex of each vertex's component, with edges taken in both directions: what the forest computes.
#[must_use]
pub fn weak_components(graph: &Csr, transposed: &Csr) -> Vec<u32> {
    label(&[graph, transposed], &Vec::from_iter(0..graph.vertices()))
}
