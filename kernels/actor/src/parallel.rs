//! Parallel loops on a CPU, for generated code. `ringfleet_ir::parallel` defines their order and limits.
//!
//! Everything here is inlined into the handler, so that LLVM sees counted loops, drops their checks and vectorises them.

use ringfleet_ir::parallel::{self, CHUNKS_MAX, LANES, Reduce};

use crate::fault::Fault;
use crate::ops::{Fuel, Number};

/// One run of a parallel loop. Unused dimensions come first, as `0..1`.
#[derive(Debug)]
pub struct Loop<'a> {
    fuel: &'a Fuel,
    ranges: [(usize, usize); 3],
    count: u32,
    /// The fuel of each iteration.
    share: u32,
    /// What the serial loops of all iterations have burnt.
    burnt: u32,
}

impl<'a> Loop<'a> {
    /// The loop over these ranges.
    ///
    /// # Errors
    /// [`Fault::OutOfFuel`] if it has too many iterations.
    #[inline(always)]
    pub fn new(fuel: &'a Fuel, ranges: [(usize, usize); 3]) -> Result<Self, Fault> {
        let len = |at: usize| ranges[at].1.saturating_sub(ranges[at].0) as u64;
        let count = parallel::count([len(0), len(1), len(2)]).ok_or(Fault::OutOfFuel)?;
        Ok(Self { fuel, ranges, count, share: parallel::share(count), burnt: 0 })
    }

    /// Runs every iteration.
    ///
    /// # Errors
    /// The fault of the first iteration that has one.
    #[inline(always)]
    pub fn run(&mut self, mut body: impl FnMut([usize; 3], &Fuel) -> Result<(), Fault>) -> Result<(), Fault> {
        let [planes, rows, (from, to)] = self.ranges;
        if self.count == 0 {
            return Ok(());
        }
        for z in planes.0..planes.1 {
            for y in rows.0..rows.1 {
                for x in from..to {
                    let fuel = Fuel::with(self.share);
                    self.account(body([z, y, x], &fuel), &fuel)?;
                }
            }
        }
        Ok(())
    }

    /// Like [`Loop::run`]. The body also gets the number of its accumulator, and all accumulators.
    ///
    /// # Errors
    /// As there.
    #[inline(always)]
    pub fn reduce<R: Reductions>(
        &mut self,
        mut sums: R,
        mut body: impl FnMut([usize; 3], usize, &mut R, &Fuel) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let [planes, rows, (from, to)] = self.ranges;
        if self.count == 0 {
            return Ok(());
        }
        let (length, mut in_chunk) = (parallel::chunk_length(self.count) as usize, 0_usize);
        for z in planes.0..planes.1 {
            for y in rows.0..rows.1 {
                let mut next = from;
                while next < to {
                    // Up to the end of the row or the last accumulator.
                    let first = in_chunk % LANES;
                    let run = Ord::min(LANES.wrapping_sub(first), to.wrapping_sub(next));
                    for step in 0..run {
                        let fuel = Fuel::with(self.share);
                        let outcome = body([z, y, next.wrapping_add(step)], first.wrapping_add(step), &mut sums, &fuel);
                        self.account(outcome, &fuel)?;
                    }
                    (next, in_chunk) = (next.wrapping_add(run), in_chunk.wrapping_add(run));
                    if in_chunk == length {
                        sums.end_chunk();
                        in_chunk = 0;
                    }
                }
            }
        }
        if in_chunk != 0 {
            sums.end_chunk();
        }
        Ok(())
    }

    #[inline(always)]
    fn account(&mut self, outcome: Result<(), Fault>, own: &Fuel) -> Result<(), Fault> {
        if outcome.is_err() {
            self.fuel.fail_as(own);
        }
        self.burnt = self.burnt.wrapping_add(self.share.wrapping_sub(own.left()));
        outcome
    }

    /// Charges the loop to its invocation.
    ///
    /// # Errors
    /// [`Fault::OutOfFuel`].
    #[inline(always)]
    pub fn finish(self) -> Result<(), Fault> {
        self.fuel.burn_parallel(self.count + self.burnt)
    }
}

/// What a parallel loop can reduce.
#[diagnostic::on_unimplemented(message = "a parallel loop reduces numbers and `bool`, not `{Self}`")]
pub trait Reducible: Copy {
    /// The value that changes no other. Operators that the type lacks are refused in the loop's body.
    fn identity(op: Reduce) -> Self;
    /// `self op other`, and whether that overflows.
    fn join(self, op: Reduce, other: Self) -> (Self, bool);
}

macro_rules! integers {
    ($($ty:ty),*) => { $(
        impl Reducible for $ty {
            #[inline(always)]
            fn identity(op: Reduce) -> Self {
                match op {
                    Reduce::Min => Self::MAX,
                    Reduce::Max => Self::MIN,
                    Reduce::And => !0,
                    _ => 0,
                }
            }
            #[inline(always)]
            fn join(self, op: Reduce, other: Self) -> (Self, bool) {
                match op {
                    Reduce::Add => self.overflowing_add(other),
                    Reduce::WrappingAdd => (self.wrapping_add(other), false),
                    Reduce::Min => (Ord::min(self, other), false),
                    Reduce::Max => (Ord::max(self, other), false),
                    Reduce::And => (self & other, false),
                    Reduce::Or => (self | other, false),
                    Reduce::Xor => (self ^ other, false),
                }
            }
        }
    )* };
}

macro_rules! floats {
    ($($ty:ty),*) => { $(
        impl Reducible for $ty {
            #[inline(always)]
            fn identity(op: Reduce) -> Self {
                if matches!(op, Reduce::Add) { -0.0 } else { Self::NAN }
            }
            #[inline(always)]
            fn join(self, op: Reduce, other: Self) -> (Self, bool) {
                match op {
                    Reduce::Min => (Number::min(self, other), false),
                    Reduce::Max => (Number::max(self, other), false),
                    _ => (self + other, false),
                }
            }
        }
    )* };
}

integers!(u8, u16, u32, u64, u128, usize, i8, i16, i32, i64, i128, isize);
floats!(f32, f64);

impl Reducible for bool {
    #[inline(always)]
    fn identity(op: Reduce) -> Self {
        matches!(op, Reduce::And)
    }
    #[inline(always)]
    fn join(self, op: Reduce, other: Self) -> (Self, bool) {
        (u8::from(self).join(op, other.into()).0 != 0, false)
    }
}

/// One reduced variable. `OP` is a position in [`Reduce::ALL`].
#[derive(Debug)]
pub struct Reduced<T, const OP: u8> {
    /// The accumulators of the current chunk.
    pub lanes: [T; LANES],
    chunks: [T; CHUNKS_MAX],
    ended: usize,
    before: T,
    overflowed: bool,
}

impl<T: Reducible, const OP: u8> Reduced<T, OP> {
    const REDUCE: Reduce = Reduce::ALL[OP as usize];

    /// The reduction of a variable that has this value before the loop.
    #[inline(always)]
    pub fn new(before: T) -> Self {
        let identity = T::identity(Self::REDUCE);
        Self { lanes: [identity; LANES], chunks: [identity; CHUNKS_MAX], ended: 0, before, overflowed: false }
    }

    /// Joins the upper half of `values` into the lower half.
    #[inline(always)]
    fn halve(values: &mut [T]) -> bool {
        let (low, high) = values.split_at_mut(values.len() / 2);
        let mut overflowed = false;
        for (low, high) in low.iter_mut().zip(high) {
            let (joined, overflows) = low.join(Self::REDUCE, *high);
            (*low, overflowed) = (joined, overflowed | overflows);
        }
        overflowed
    }

    /// The variable's value after the loop.
    ///
    /// # Errors
    /// [`Fault::Overflow`].
    #[inline(always)]
    pub fn total(&mut self) -> Result<T, Fault> {
        // Chunks that do not exist hold the identity.
        let mut len = self.ended.next_power_of_two();
        while len > 1 {
            self.overflowed |= Self::halve(&mut self.chunks[..len]);
            len /= 2;
        }
        let (total, overflows) = self.before.join(Self::REDUCE, self.chunks[0]);
        if self.overflowed || overflows { Err(Fault::Overflow) } else { Ok(total) }
    }
}

/// The reduced variables of a loop, as nested pairs.
pub trait Reductions {
    /// Joins the accumulators into the chunk's result, and resets them.
    fn end_chunk(&mut self);
}

impl Reductions for () {
    #[inline(always)]
    fn end_chunk(&mut self) {}
}

impl<T: Reducible, const OP: u8, Rest: Reductions> Reductions for (&mut Reduced<T, OP>, Rest) {
    #[inline(always)]
    fn end_chunk(&mut self) {
        let (own, rest) = self;
        for len in [LANES, LANES / 2, LANES / 4, LANES / 8, LANES / 16] {
            own.overflowed |= Reduced::<T, OP>::halve(&mut own.lanes[..len]);
        }
        own.chunks[own.ended] = own.lanes[0];
        own.ended += 1;
        own.lanes = [T::identity(Reduced::<T, OP>::REDUCE); LANES];
        rest.end_chunk();
    }
}
