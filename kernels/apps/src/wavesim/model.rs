//! A problem in the units of the grid: one cell and one time step.

/// Cells that a stencil reaches in each direction.
pub const HALO: usize = 2;
/// Smaller values become zero. The tail of a wave front would otherwise fill the grid with subnormals, which are slow on CPUs.
pub const SMALLEST: f32 = 1e-20;

/// Plane, row and column. A grid of two dimensions has one plane.
pub type Cell = [usize; 3];

/// A point that emits a Ricker wavelet, whose peak comes after one and a half periods.
#[derive(Clone, Copy, Debug)]
pub struct Source {
    /// Where it is.
    pub cell: Cell,
    /// The peak frequency, in cycles per step.
    pub frequency: f64,
    /// What the peak adds to the cell in one step.
    pub strength: f64,
}

/// The grid and all that is on it.
///
/// A step computes `next = g * (2 * now + force - g * before)`, where `g` is the product of the cell's `damping` along each axis.
/// The field is zero outside the grid.
#[derive(Clone, Debug, Default)]
pub struct Model {
    /// Planes, rows and columns.
    pub size: Cell,
    /// For each cell, in C order. Sound: `(speed * time step / spacing)^2 / 12`. Shallow water: the depth, or 0 on land.
    pub medium: Vec<f32>,
    /// Empty for sound. Shallow water: for each row, the weights of the fluxes along it, to the row before and to the row after.
    pub metric: Vec<[f32; 3]>,
    /// For each axis and position: 1, or less in an absorbing edge.
    pub damping: [Vec<f32>; 3],
    /// The field at steps -1 and 0. Empty if it is zero.
    pub initial: Vec<f32>,
    /// The sources.
    pub sources: Vec<Source>,
    /// The cells whose value is recorded after every step.
    pub gauges: Vec<Cell>,
}

impl Model {
    /// How many cells it has.
    #[must_use]
    pub fn cells(&self) -> usize {
        self.size.iter().product()
    }

    /// Whether it has three dimensions.
    #[must_use]
    pub fn is_volume(&self) -> bool {
        self.size[0] > 1
    }

    /// Whether it is shallow water instead of sound.
    #[must_use]
    pub fn is_water(&self) -> bool {
        !self.metric.is_empty()
    }

    /// A cell's position in C order.
    #[must_use]
    pub fn index(&self, [z, y, x]: Cell) -> usize {
        (z * self.size[1] + y) * self.size[2] + x
    }

    /// The cell at a position in C order.
    #[must_use]
    pub fn cell(&self, index: usize) -> Cell {
        [index / self.size[2] / self.size[1], index / self.size[2] % self.size[1], index % self.size[2]]
    }

    /// Makes every edge absorb over `width` cells, or reflect if that is 0. `courant` is the fastest wave's cells per step.
    pub fn absorb(&mut self, width: usize, courant: f64) {
        // The rate grows with the square of the depth. A wave that goes in and comes back keeps e^(-2 * 6 / 3) of its amplitude.
        let factor = |length: usize, at: usize| match width.saturating_sub(at.min(length - 1 - at)) {
            depth if depth == 0 || length == 1 => 1.0,
            depth => (-6.0 * courant * (depth * depth) as f64 / (width * width * width) as f64).exp() as f32,
        };
        self.damping = self.size.map(|length| (0..length).map(|at| factor(length, at)).collect());
    }
}
