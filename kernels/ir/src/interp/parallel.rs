//! Runs a parallel loop, one iteration after the other.

use super::{Flow, Frame, Run};
use crate::fault;
use crate::parallel::{self, CHUNKS_MAX, DIMENSIONS_MAX, Header, LANES, Reduce};
use crate::program::{BlockId, LocalId, Operand};
use crate::scalar::{self, Outcome, Scalar};
use crate::verify::scalar_of;

/// One reduced variable.
struct Reduced {
    variable: LocalId,
    op: Reduce,
    ty: Scalar,
    before: u128,
    /// The accumulators of every chunk.
    chunks: Vec<[u128; LANES]>,
}

impl Reduced {
    fn join(&self, low: u128, high: u128) -> Result<u128, u32> {
        match scalar::apply(self.op.op(), self.ty, self.ty, self.ty, &[low, high])? {
            Outcome::Bits(bits) => Ok(bits),
            Outcome::Maybe(_) => Err(fault::OVERFLOW),
        }
    }

    /// Joins at most `width` values pairwise.
    fn tree(&self, mut values: Vec<u128>, width: usize) -> Result<u128, u32> {
        for half in (0..width.ilog2()).rev().map(|power| 1 << power) {
            for high in half..values.len() {
                values[high - half] = self.join(values[high - half], values[high])?;
            }
            values.truncate(half);
        }
        Ok(values.first().copied().unwrap_or_else(|| self.op.identity(self.ty)))
    }

    fn total(&self) -> Result<u128, u32> {
        let results = self.chunks.iter().map(|lanes| self.tree(lanes.to_vec(), LANES)).collect::<Result<_, _>>()?;
        self.join(self.before, self.tree(results, CHUNKS_MAX)?)
    }
}

impl Run<'_> {
    pub(super) fn parallel(&mut self, frame: &Frame<'_>, block: BlockId, header: &Header) -> Result<Flow, u32> {
        let (mut starts, mut lens) = ([0; DIMENSIONS_MAX], [1; DIMENSIONS_MAX]);
        for (at, range) in header.ranges.iter().enumerate() {
            starts[at] = self.bits(frame, range.from) as u64;
            lens[at] = (self.bits(frame, range.to) as u64).saturating_sub(starts[at]);
        }
        let count = parallel::count(lens).ok_or(fault::OUT_OF_FUEL)?;
        let (share, length) = (parallel::share(count), parallel::chunk_length(count).max(1));
        let reduced = |&(variable, op): &(LocalId, Reduce)| {
            // Verified: it is a number.
            let ty = scalar_of(self.program(), frame.function.locals[variable as usize].ty).unwrap_or(Scalar::Bool);
            let chunks = vec![[op.identity(ty); LANES]; count.div_ceil(length) as usize];
            Reduced { variable, op, ty, before: self.bits(frame, Operand::Local(variable)), chunks }
        };
        let mut reductions: Vec<Reduced> = header.reductions.iter().map(reduced).collect();
        let (serial_fuel, mut burnt) = (self.fuel, count);
        for iteration in 0..count {
            let mut rest = u64::from(iteration);
            for (at, range) in header.ranges.iter().enumerate().rev() {
                self.store(frame, Some(range.variable), (starts[at] + rest % lens[at]).into());
                rest /= lens[at];
            }
            let (chunk, lane) = ((iteration / length) as usize, iteration as usize % LANES);
            reductions.iter().for_each(|it| self.store(frame, Some(it.variable), it.chunks[chunk][lane]));
            self.fuel = share;
            self.stmts(frame, &frame.function.blocks[block as usize][header.stmts()..])?;
            burnt += share - self.fuel;
            reductions.iter_mut().for_each(|it| it.chunks[chunk][lane] = self.bits(frame, Operand::Local(it.variable)));
        }
        self.fuel = serial_fuel;
        self.parallel_fuel = self.parallel_fuel.checked_sub(burnt).ok_or(fault::OUT_OF_FUEL)?;
        for reduced in reductions {
            self.store(frame, Some(reduced.variable), reduced.total()?);
        }
        Ok(Flow::Next)
    }
}
