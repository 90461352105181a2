//! A directed graph with weights, as compressed sparse rows.

/// The most vertices. The top bit of a vertex's number marks it as finished.
pub const VERTICES_MAX: usize = 1 << 31;
/// The most edges, so that 32 bits index the table.
pub const EDGES_MAX: usize = 1 << 29;

/// An edge: from, to and weight.
pub type Edge = (u32, u32, f32);

/// Row `v` lists the edges that leave vertex `v`. An edge may occur several times, and may be a loop.
#[derive(Clone, Debug, PartialEq)]
pub struct Csr {
    /// Where each row begins, and where the last one ends.
    pub offsets: Vec<u32>,
    /// Where each edge leads.
    pub columns: Vec<u32>,
    /// Its weight.
    pub weights: Vec<f32>,
}

impl Csr {
    /// The graph with these edges, in their order within each row.
    ///
    /// # Panics
    /// If an edge leaves a vertex that is not below `vertices`.
    #[must_use]
    pub fn new(vertices: u32, edges: impl Iterator<Item = Edge> + Clone) -> Self {
        let mut offsets = vec![0_u32; vertices as usize + 1];
        edges.clone().for_each(|(from, ..)| offsets[from as usize + 1] += 1);
        (0..vertices as usize).for_each(|vertex| offsets[vertex + 1] += offsets[vertex]);
        let (count, mut next) = (offsets[vertices as usize] as usize, offsets.clone());
        let (mut columns, mut weights) = (vec![0; count], vec![0.0; count]);
        for (from, to, weight) in edges {
            let at = &mut next[from as usize];
            (columns[*at as usize], weights[*at as usize]) = (to, weight);
            *at += 1;
        }
        Self { offsets, columns, weights }
    }

    /// A Kronecker graph with the parameters of Graph 500 and `degree << scale` edges. Low numbers are hubs.
    #[must_use]
    pub fn kronecker(scale: u32, degree: u32, seed: u64) -> Self {
        let edge = |number: u64| {
            let mut state = (seed ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            let mut draw = || {
                state = (state ^ (state >> 29)).wrapping_mul(0xbf58_476d_1ce4_e5b9).wrapping_add(0x94d0_49bb_1331_11eb);
                (((state >> 32) * 100) >> 32) as u32
            };
            let (from, to) = (0..scale).fold((0, 0), |(from, to), _| {
                let percent = draw();
                (2 * from + u32::from(percent >= 76), 2 * to + u32::from(matches!(percent, 57..76 | 95..)))
            });
            (from, to, (draw() + 1) as f32 / 100.0)
        };
        let edges: Vec<Edge> = (0..u64::from(degree) << scale).map(edge).collect();
        Self::new(1 << scale, edges.iter().copied())
    }

    /// The number of vertices.
    #[must_use]
    pub fn vertices(&self) -> u32 {
        self.offsets.len() as u32 - 1
    }

    /// The positions of a vertex's edges.
    #[must_use]
    #[inline]
    pub fn span(&self, vertex: u32) -> std::ops::Range<usize> {
        self.offsets[vertex as usize] as usize..self.offsets[vertex as usize + 1] as usize
    }

    /// Where a vertex's edges lead.
    #[must_use]
    #[inline]
    pub fn row(&self, vertex: u32) -> &[u32] {
        &self.columns[self.span(vertex)]
    }

    /// All edges, row by row.
    pub fn edges(&self) -> impl Iterator<Item = Edge> + Clone {
        let row = move |from| self.span(from).map(move |at| (from, self.columns[at], self.weights[at]));
        (0..self.vertices()).flat_map(row)
    }

    /// The graph with every edge reversed.
    #[must_use]
    pub fn transposed(&self) -> Self {
        Self::new(self.vertices(), self.edges().map(|(from, to, weight)| (to, from, weight)))
    }
}
