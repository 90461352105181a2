//! Wide types and their parallel loops: limits, the order of reductions, and how programs hold them.
//!
//! The statements of a program are a released format, so all of this is spelled with calls of [`crate::ctx`]. Each handler of a wide
//! type begins with `wide.warp` or `wide.block`. A parallel loop is a `Block` that begins with one `par.range` per dimension and one
//! `par.reduce` per reduced variable; the rest is the body, in which that variable is the iteration's accumulator.
//!
//! Device twin of the order: `kernels/device/wide_api.cuh`.

use serde::{Deserialize, Serialize};

use crate::FUEL_PER_MESSAGE;
use crate::ctx::Invocation;
use crate::program::{Arith, BlockId, Function, LocalId, Mode, Op, Operand, Program, StmtKind};
use crate::scalar::{Scalar, canonical_nan};

/// Ranges of one loop.
pub const DIMENSIONS_MAX: usize = 3;
/// Iterations of one loop. More is the fault `out_of_fuel`.
pub const ITERATIONS_MAX: u32 = 1 << 20;
/// Parallel iterations of one invocation, with the serial ones inside them. The loop that exceeds this faults when it ends (C9).
pub const FUEL: u32 = 1 << 25;
/// Reduced variables of one loop.
pub const REDUCTIONS_MAX: usize = 16;
/// Accumulators of a chunk.
pub const LANES: usize = 32;
/// Chunks of a loop.
pub const CHUNKS_MAX: usize = 128;

/// The names of the calls.
pub(crate) const WARP: &str = "wide.warp";
pub(crate) const BLOCK: &str = "wide.block";
pub(crate) const RANGE: &str = "par.range";
pub(crate) const REDUCE: &str = "par.reduce";

/// The threads that run the loops of a wide type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Team {
    /// A warp.
    Warp,
    /// A thread block.
    Block,
}

/// The iterations of a loop whose ranges have these lengths, unless they are too many.
#[must_use]
#[inline(always)]
pub fn count(lens: [u64; DIMENSIONS_MAX]) -> Option<u32> {
    let count = lens[0].saturating_mul(lens[1]).saturating_mul(lens[2]);
    if count <= ITERATIONS_MAX as u64 { Some(count as u32) } else { None }
}

/// The fuel of each iteration. It does not depend on what others burn, so iterations may run in any order.
#[must_use]
#[inline(always)]
pub fn share(count: u32) -> u32 {
    // The lower bound changes nothing, but lets LLVM drop the checks of short inner loops.
    (FUEL / count.max(FUEL / FUEL_PER_MESSAGE)).max(FUEL / ITERATIONS_MAX)
}

/// The iterations of each chunk but the last.
#[must_use]
#[inline(always)]
pub fn chunk_length(count: u32) -> u32 {
    count.div_ceil((LANES * CHUNKS_MAX) as u32) * LANES as u32
}

/// The operator of a reduction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "Rust's own names")]
pub enum Reduce {
    Add,
    WrappingAdd,
    Min,
    Max,
    And,
    Or,
    Xor,
}

impl Reduce {
    /// All of them, by their numbers.
    pub const ALL: [Reduce; 7] =
        [Reduce::Add, Reduce::WrappingAdd, Reduce::Min, Reduce::Max, Reduce::And, Reduce::Or, Reduce::Xor];

    pub(crate) fn op(self) -> Op {
        match self {
            Reduce::Add => Op::Arith(Arith::Add, Mode::Checked),
            Reduce::WrappingAdd => Op::Arith(Arith::Add, Mode::Wrapping),
            Reduce::Min => Op::Min,
            Reduce::Max => Op::Max,
            Reduce::And => Op::And,
            Reduce::Or => Op::Or,
            Reduce::Xor => Op::Xor,
        }
    }

    /// The bits of the value that changes no other.
    pub(crate) fn identity(self, ty: Scalar) -> u128 {
        match ty {
            Scalar::Bool => (self == Reduce::And).into(),
            Scalar::Float(float) if self == Reduce::Add => 1 << (float.bits() - 1),
            Scalar::Float(float) => canonical_nan(float),
            Scalar::Int(int) => {
                let ones = u128::MAX >> (128 - int.bits());
                let largest = ones >> u32::from(int.signed());
                match self {
                    Reduce::And => ones,
                    Reduce::Min => largest,
                    Reduce::Max => ones ^ largest,
                    _ => 0,
                }
            }
        }
    }
}

/// One range of a loop.
#[derive(Clone, Copy)]
pub(crate) struct Dimension {
    pub variable: LocalId,
    pub from: Operand,
    pub to: Operand,
}

/// The statements that make a block a parallel loop.
pub(crate) struct Header {
    pub ranges: Vec<Dimension>,
    pub reductions: Vec<(LocalId, Reduce)>,
}

impl Header {
    /// The header of a block, if it is a parallel loop. The program need not be verified.
    pub fn of(program: &Program, function: &Function, block: BlockId) -> Option<Self> {
        let mut header = Self { ranges: Vec::new(), reductions: Vec::new() };
        for call in function.blocks.get(block as usize)?.iter().map_while(|stmt| Invocation::decode(&stmt.kind)) {
            match (call.call.name, &call.args[..], &call.results[..]) {
                (RANGE, &[from, to], &[Some(variable)]) if header.reductions.is_empty() => {
                    header.ranges.push(Dimension { variable, from, to });
                }
                (REDUCE, &[Operand::Const(op)], &[Some(variable)]) => {
                    let op = *program.consts.get(op as usize)?.bytes.first()?;
                    header.reductions.push((variable, *Reduce::ALL.get(usize::from(op))?));
                }
                _ => break,
            }
        }
        (!header.ranges.is_empty()).then_some(header)
    }

    /// The same for the statement that holds the block.
    pub fn of_stmt(program: &Program, function: &Function, stmt: &StmtKind) -> Option<(BlockId, Self)> {
        let StmtKind::Block(block) = *stmt else { return None };
        Some((block, Self::of(program, function, block)?))
    }

    /// How many statements come before the body.
    pub fn stmts(&self) -> usize {
        self.ranges.len() + self.reductions.len()
    }
}

impl Program {
    /// The threads that run its parallel loops; `None` for a type of width `lane`.
    #[must_use]
    pub fn team(&self) -> Option<Team> {
        let handler = self.functions.get(self.handlers.first()?.function as usize)?;
        match Invocation::decode(&handler.blocks.first()?.first()?.kind)?.call.name {
            WARP => Some(Team::Warp),
            BLOCK => Some(Team::Block),
            _ => None,
        }
    }
}
