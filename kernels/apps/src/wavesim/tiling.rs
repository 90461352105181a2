//! Which actor has which cells, and the messages that give it its part of a model.

use ringfleet_actor::BoundedVec;

use super::model::{Cell, HALO, Model};
use super::protocol::{CELLS, CUBE, Cells, CellsAsked, Emitter, GAUGES, Load, SOURCES, Setup, TILE};

/// A model, cut into tiles or cubes whose keys are in C order.
#[derive(Clone, Copy, Debug)]
pub struct Tiling<'a> {
    model: &'a Model,
    /// The cells of one actor, along each axis.
    shape: Cell,
    /// The actors along each axis.
    counts: Cell,
}

impl<'a> Tiling<'a> {
    /// Cubes for a volume, and otherwise tiles.
    #[must_use]
    pub fn of(model: &'a Model) -> Self {
        let shape = if model.is_volume() { [CUBE; 3] } else { [1, TILE, TILE] };
        Self { model, shape, counts: [0, 1, 2].map(|axis| model.size[axis].div_ceil(shape[axis])) }
    }

    /// How many actors there are.
    #[must_use]
    pub fn actors(&self) -> u64 {
        self.counts.iter().product::<usize>() as u64
    }

    /// The actor that has this cell.
    #[must_use]
    pub fn key_of(&self, cell: Cell) -> u64 {
        (0..3).fold(0, |key, axis| key * self.counts[axis] + cell[axis] / self.shape[axis]) as u64
    }

    /// Why an actor cannot take all of its sources or gauges, if so.
    #[must_use]
    pub fn crowding(&self) -> Option<String> {
        let check = |what: &str, mut keys: Vec<u64>, most: usize| {
            keys.sort_unstable();
            let crowd = keys.chunk_by(u64::eq).find(|crowd| crowd.len() > most)?.len();
            let part = if self.model.is_volume() { format!("cube of {CUBE}") } else { format!("tile of {TILE}") };
            Some(format!("{crowd} {what} are in one {part} cells a side, and the limit is {most}"))
        };
        let Model { sources, gauges, .. } = self.model;
        check("sources", sources.iter().map(|source| self.key_of(source.cell)).collect(), SOURCES)
            .or_else(|| check("gauges", gauges.iter().map(|cell| self.key_of(*cell)).collect(), GAUGES))
    }

    /// The positions in the model's list of an actor's gauges, in the order of its readings.
    #[must_use]
    pub fn gauges(&self, key: u64) -> Vec<usize> {
        (0..self.model.gauges.len()).filter(|at| self.key_of(self.model.gauges[*at]) == key).collect()
    }

    /// An actor's first cell.
    fn origin(&self, key: u64) -> Cell {
        let (key, [_, rows, columns]) = (key as usize, self.counts);
        [key / columns / rows * self.shape[0], key / columns % rows * self.shape[1], key % columns * self.shape[2]]
    }

    /// The rows within the grid among an actor's cells `first..first + count`: where each begins in these and in the grid, and its length.
    fn rows(&self, key: u64, first: usize, count: usize) -> impl Iterator<Item = (usize, usize, usize)> {
        let (model, [z, y, x], [_, rows, columns]) = (self.model, self.origin(key), self.shape);
        (0..count).step_by(columns).filter_map(move |at| {
            let row = (first + at) / columns;
            let cell = [z + row / rows, y + row % rows, x];
            let is_inside = cell[0] < model.size[0] && cell[1] < model.size[1];
            is_inside.then(|| (at, model.index(cell), columns.min(model.size[2] - x)))
        })
    }

    /// An actor's first message.
    ///
    /// # Panics
    /// If there is [`Tiling::crowding`].
    #[must_use]
    pub fn setup(&self, key: u64) -> Setup {
        let (model, origin) = (self.model, self.origin(key));
        let local = |cell: Cell| [0, 1, 2].map(|axis| (cell[axis] - origin[axis] + HALO) as u32);
        let sources = model.sources.iter().filter(|source| self.key_of(source.cell) == key);
        let sources =
            sources.map(|it| Emitter { frequency: it.frequency, strength: it.strength, cell: local(it.cell) });
        let gauges = self.gauges(key).into_iter().map(|at| local(model.gauges[at]));
        let mut setup = Setup {
            neighbours: [0; 6],
            medium: model.medium[model.index(origin)],
            is_water: model.is_water(),
            damping: [0, 1, 2].map(|axis| window(&model.damping[axis], origin[axis])),
            sources: BoundedVec::try_from(Vec::from_iter(sources).as_slice()).expect("no crowding"),
            gauges: BoundedVec::try_from(Vec::from_iter(gauges).as_slice()).expect("no crowding"),
            metric: window(&model.metric, origin[1]),
            rim: [[[0.0; TILE]; HALO]; 4],
        };
        // A tile's first axis is the grid's second.
        let sides = (usize::from(!model.is_volume())..3).flat_map(|axis| [(axis, false), (axis, true)]);
        for (side, (axis, is_high)) in sides.enumerate() {
            let beyond = if is_high { Some(origin[axis] + self.shape[axis]) } else { origin[axis].checked_sub(1) };
            let Some(beyond) = beyond.filter(|at| *at < model.size[axis]) else { continue };
            let mut cell = origin;
            cell[axis] = beyond;
            setup.neighbours[side] = self.key_of(cell) as u32 + 1;
            if model.is_water() {
                // Only the adjacent layer is read, so both get its depths.
                let (along, mut depths) = (3 - axis, [0.0; TILE]);
                for (depth, at) in depths.iter_mut().zip(origin[along]..model.size[along]) {
                    cell[along] = at;
                    *depth = model.medium[model.index(cell)];
                }
                setup.rim[side] = [depths; HALO];
            }
        }
        setup
    }

    /// What follows an actor's setup: the parts whose medium is not uniform, and those whose field is not zero.
    #[must_use]
    pub fn loads(&self, key: u64) -> Vec<Load> {
        let (model, mut loads) = (self.model, Vec::new());
        let layer_cells = if model.is_volume() { CUBE * CUBE } else { TILE };
        let uniform = model.medium[model.index(self.origin(key))];
        for (is_medium, grid, preset) in [(true, &model.medium, uniform), (false, &model.initial, 0.0)] {
            for first in (0..self.shape.iter().product()).step_by(CELLS).filter(|_| !grid.is_empty()) {
                let mut values = [0.0; CELLS];
                for (at, index, length) in self.rows(key, first, CELLS) {
                    values[at..at + length].copy_from_slice(&grid[index..index + length]);
                }
                if values.iter().any(|value| value.to_bits() != f32::to_bits(preset)) {
                    loads.push(Load { is_medium, layer: (first / layer_cells) as u32, values });
                }
            }
        }
        loads
    }

    /// The questions for one plane of the field, or for all of it, each with its actor.
    #[must_use]
    pub fn questions(&self, plane: Option<usize>) -> Vec<(u64, CellsAsked)> {
        let ([planes, rows, columns], mut questions) = (self.shape, Vec::new());
        for key in 0..self.actors() {
            let (first, end) = match plane.map(|plane| plane.checked_sub(self.origin(key)[0])) {
                None => (0, planes * rows * columns),
                Some(Some(own)) if own < planes => (own * rows * columns, (own + 1) * rows * columns),
                Some(_) => continue,
            };
            let ask = |first: usize| CellsAsked { first: first as u32, count: CELLS.min(end - first) as u32 };
            questions.extend((first..end).step_by(CELLS).map(|first| (key, ask(first))));
        }
        questions
    }

    /// Puts an answer into the field, or into the plane that was asked for.
    pub fn paste(&self, (key, asked): (u64, CellsAsked), cells: &Cells, into: &mut [f32]) {
        for (at, index, length) in self.rows(key, asked.first as usize, asked.count as usize) {
            let index = index % into.len();
            into[index..index + length].copy_from_slice(&cells.values[at..at + length]);
        }
    }
}

/// A tile's length of values from `first` on, and zeroes after their end.
fn window<T: Copy + Default>(values: &[T], first: usize) -> [T; TILE] {
    std::array::from_fn(|at| values.get(first + at).copied().unwrap_or_default())
}
