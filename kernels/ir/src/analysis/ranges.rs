//! Upper bounds of integers that are never negative, and of the iterations of loops.

use std::ops::Range;

use super::{Outline, Position};
use crate::parallel::Header;
use crate::program::{Arith, BlockId, BoundedOp, LocalId, Mode, Op, Operand, Program, StmtKind, Type, TypeId, Value};
use crate::ty::Int;

/// A loop that counts upwards by one.
#[derive(Clone, Copy)]
pub(super) struct Counted {
    pub counter: LocalId,
    /// The most iterations.
    pub trips: u64,
    /// Whether both ends are constants.
    pub is_constant: bool,
}

/// The bounds of one function.
pub(crate) struct Ranges {
    /// The value of each constant that is an integer and not negative.
    consts: Vec<Option<u128>>,
    /// The largest value of each local's type, if that is unsigned.
    types: Vec<Option<u128>>,
    /// A tighter bound of each local, and where it holds.
    known: Vec<Option<(u128, Range<Position>)>>,
    /// By the loop's body.
    pub(super) loops: Vec<Option<Counted>>,
}

impl Ranges {
    pub(super) fn of(program: &Program, outline: &Outline<'_>) -> Self {
        let function = outline.function;
        let unsigned = |ty: TypeId| int(program, ty).filter(|int| !int.signed()).map(largest);
        let consts = program.consts.iter().map(|constant| {
            let int = int(program, constant.ty)?;
            let value = constant.bytes.iter().rev().fold(0, |value, byte| value << 8 | u128::from(*byte));
            (value <= largest(int)).then_some(value)
        });
        let mut ranges = Self {
            consts: consts.collect(),
            types: function.locals.iter().map(|local| unsigned(local.ty)).collect(),
            known: vec![None; function.locals.len()],
            loops: vec![None; function.blocks.len()],
        };
        for position in 0..outline.nodes.len() {
            ranges.learn(program, outline, position);
        }
        ranges
    }

    /// The operand lies between 0 and this when the statement at `position` reads it.
    pub(crate) fn max(&self, operand: Operand, position: Position) -> Option<u128> {
        match operand {
            Operand::Const(at) => self.consts[at as usize],
            Operand::Local(local) => match &self.known[local as usize] {
                Some((max, valid)) if valid.contains(&position) => Some(*max),
                _ => self.types[local as usize],
            },
        }
    }

    fn constant(&self, operand: Operand) -> Option<u128> {
        if let Operand::Const(at) = operand { self.consts[at as usize] } else { None }
    }

    fn learn(&mut self, program: &Program, outline: &Outline<'_>, position: Position) {
        let function = outline.function;
        let (local, max) = match &outline.nodes[position].stmt.kind {
            StmtKind::Set { to, value } if to.steps.is_empty() => {
                (to.root, self.value(value, self.types[to.root as usize].is_some(), position))
            }
            StmtKind::Bounded { op: BoundedOp::Len, on, to: Some(to), .. } => {
                (*to, program.bounded(program.place_type(function, on)).map(|layout| layout.capacity as u128))
            }
            StmtKind::Loop { cond: Some(Operand::Local(cond)), head, body } => {
                self.loops[*body as usize] = self.count(outline, position, *cond, *head, *body);
                return;
            }
            StmtKind::Block(block) => {
                for range in Header::of(program, function, *block).map_or_else(Vec::new, |header| header.ranges) {
                    let last = self.max(range.to, position).map(|end| end.saturating_sub(1));
                    self.known[range.variable as usize] = last.map(|last| (last, outline.inside(position)));
                }
                return;
            }
            _ => return,
        };
        // A bound beyond the type says nothing: the value may have wrapped.
        if let (Some(max), Some(int)) = (max, int(program, function.locals[local as usize].ty))
            && max <= largest(int)
            && outline.definitions::<1>(local).is_some()
        {
            self.known[local as usize] = Some((max, 0..Position::MAX));
        }
    }

    fn value(&self, value: &Value, is_unsigned: bool, position: Position) -> Option<u128> {
        let (op, operands) = match value {
            Value::Use(operand) => return self.max(*operand, position),
            Value::Op(op, operands) => (op, operands),
            _ => return None,
        };
        let max = |at: usize| self.max(*operands.get(at)?, position);
        let second = || self.constant(*operands.get(1)?);
        match op {
            Op::Cast => max(0),
            Op::Arith(Arith::Sub, Mode::Checked) if is_unsigned => max(0),
            Op::Min => Some(max(0)?.min(max(1)?)),
            Op::And => max(0).into_iter().chain(max(1)).min(),
            Op::Arith(Arith::Add, _) => max(0)?.checked_add(max(1)?),
            Op::Arith(Arith::Mul, _) => max(0)?.checked_mul(max(1)?),
            Op::Arith(Arith::Div, Mode::Checked) => max(0)?.checked_div(second()?),
            Op::Arith(Arith::Rem, Mode::Checked) => Some(max(0)?.min(max(1)?.checked_sub(1)?)),
            Op::Arith(Arith::Shr, Mode::Checked) => max(0)?.checked_shr(second()?.try_into().ok()?),
            _ => None,
        }
    }

    /// Recognises `for` over a range or array, and a `while counter < end` that adds one in every iteration.
    fn count(
        &mut self,
        outline: &Outline<'_>,
        position: Position,
        cond: LocalId,
        head: BlockId,
        body: BlockId,
    ) -> Option<Counted> {
        let (counter, end, is_inclusive) = match outline.definitions(cond) {
            Some([test]) if outline.nodes[test].block == head => {
                let (counter, end) = comparison(outline, test, Op::Lt)?;
                (counter, end, false)
            }
            _ => {
                let (counter, end) = inclusive_range(outline, position, cond, body)?;
                (counter, end, true)
            }
        };
        let [init, advance] = outline.definitions(counter)?;
        let first = *outline.blocks[body as usize].first()?;
        let (_, Value::Use(start)) = outline.assignment(init)? else { return None };
        let (_, Value::Op(Op::Arith(Arith::Add, _), terms)) = outline.assignment(advance)? else { return None };
        let skips = |at: Position| outline.nodes[at].stmt.kind == StmtKind::Continue(body);
        let counts = init < position
            && outline.nodes[init].block == outline.nodes[position].block
            && outline.nodes[advance].block == body
            && terms[0] == Operand::Local(counter)
            && self.constant(terms[1]) == Some(1)
            && self.max(*start, init).is_some()
            && !(first..advance).any(skips);
        if !counts {
            return None;
        }
        let limit = self.max(end, position)?.checked_add(is_inclusive.into())?;
        self.known[counter as usize] = Some((limit.saturating_sub(1), first..advance));
        let trips = limit.saturating_sub(self.constant(*start).unwrap_or(0)).try_into().unwrap_or(u64::MAX);
        Some(Counted { counter, trips, is_constant: self.constant(*start).and(self.constant(end)).is_some() })
    }
}

/// The operands of an assignment of `local OP other`.
fn comparison(outline: &Outline<'_>, position: Position, op: Op) -> Option<(LocalId, Operand)> {
    match outline.assignment(position)? {
        (_, Value::Op(found, operands)) if *found == op => match operands[..] {
            [Operand::Local(local), other] => Some((local, other)),
            _ => None,
        },
        _ => None,
    }
}

/// The counter and end of `more = counter <= end; while more { value = counter; more = value < end; counter += 1; .. }`.
fn inclusive_range(
    outline: &Outline<'_>,
    position: Position,
    more: LocalId,
    body: BlockId,
) -> Option<(LocalId, Operand)> {
    let [before, within] = outline.definitions(more)?;
    let &[copy, test, advance, ..] = outline.blocks[body as usize].as_slice() else { return None };
    let (counter, end) = comparison(outline, before, Op::Le)?;
    let (value, copied) = outline.assignment(copy)?;
    let matches = outline.nodes[before].block == outline.nodes[position].block
        && before + 1 == position
        && within == test
        && *copied == Value::Use(Operand::Local(counter))
        && comparison(outline, test, Op::Lt)? == (value, end)
        && outline.assignment(advance)?.0 == counter;
    matches.then_some((counter, end))
}

fn int(program: &Program, ty: TypeId) -> Option<Int> {
    if let Type::Int(int) = program.types[ty as usize] { Some(int) } else { None }
}

fn largest(int: Int) -> u128 {
    u128::MAX >> (128 - int.bits() + u32::from(int.signed()))
}
