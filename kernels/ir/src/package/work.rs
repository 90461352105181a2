//! A bound on the work of one message. Fuel alone bounds only the number of iterations.
//!
//! A step is a statement, or 16 bytes that it may copy or compare. A handler takes at most the steps of its longest path outside loops,
//! and those of its dearest iteration for each unit of fuel that it can burn.

use crate::analysis::{Analysis, Facts, operands};
use crate::program::{BlockId, BoundedOp, Operand, Place, Program, StmtKind, Type};
use crate::{Error, FUEL_PER_MESSAGE};

/// A fraction of a second on a CPU.
const STEPS_MAX: u64 = 1 << 28;

#[derive(Clone, Copy, Default)]
struct Work {
    /// With the head of each loop once, and no body.
    straight: u64,
    /// The steps of the dearest iteration, and the line of its loop.
    iteration: (u64, u32),
}

impl Work {
    fn then(self, next: Self) -> Self {
        Self { straight: self.straight.saturating_add(next.straight), iteration: self.iteration.max(next.iteration) }
    }

    fn or(self, other: Self) -> Self {
        Self { straight: self.straight.max(other.straight), iteration: self.iteration.max(other.iteration) }
    }
}

struct Walk<'a> {
    program: &'a Program,
    facts: &'a Facts<'a>,
    /// By function.
    callees: &'a [Work],
}

pub(super) fn check(program: &Program) -> Result<(), Error> {
    let analysis = Analysis::of(program);
    let iterations = analysis.fuel_most.min(FUEL_PER_MESSAGE.into());
    let mut known = vec![Work::default(); program.functions.len()];
    for &at in &analysis.order {
        let work = Walk { program, facts: &analysis.functions[at as usize], callees: &known }.block(0);
        let (each, line) = work.iteration;
        let steps = work.straight.saturating_add(each.saturating_mul(iterations));
        if steps > STEPS_MAX {
            let text = format!(
                "a message could take {steps} steps, with {iterations} iterations of {each}; the limit is {STEPS_MAX} \
                 (give every loop a constant bound, or do less in this one)"
            );
            return Err(Error::new(line, text));
        }
        known[at as usize] = work;
    }
    Ok(())
}

impl Walk<'_> {
    fn block(&self, block: BlockId) -> Work {
        let stmts = self.facts.outline.function.blocks[block as usize].iter();
        stmts.fold(Work::default(), |before, stmt| {
            let inner = match stmt.kind {
                StmtKind::If { then, otherwise, .. } => {
                    self.block(then).or(otherwise.map(|it| self.block(it)).unwrap_or_default())
                }
                StmtKind::Loop { head, body, .. } => {
                    let head = self.block(head);
                    let once = head.then(self.block(body));
                    Work { iteration: once.iteration.max((once.straight.saturating_add(1), stmt.line)), ..head }
                }
                StmtKind::Block(block) => self.block(block),
                StmtKind::Call { function, .. } => self.callees[function as usize],
                _ => Work::default(),
            };
            before.then(inner).then(Work { straight: 1 + self.bytes(&stmt.kind) as u64 / 16, iteration: (0, 0) })
        })
    }

    /// The bytes that a statement may touch.
    fn bytes(&self, stmt: &StmtKind) -> usize {
        let (program, function) = (self.program, self.facts.outline.function);
        let of_place = |place: &Place| program.bytes(program.place_type(function, place));
        let of_operand = |operand: Operand| match operand {
            Operand::Local(local) => program.bytes(function.locals[local as usize].ty),
            Operand::Const(at) => program.bytes(program.consts[at as usize].ty),
        };
        match stmt {
            StmtKind::Set { to, .. } if to.steps.is_empty() && self.facts.views.get(to.root).is_some() => 0,
            StmtKind::Set { to, value: crate::program::Value::Load(_) } => of_place(to),
            StmtKind::Set { to, .. } => of_place(to).max(operands(stmt).into_iter().map(of_operand).max().unwrap_or(0)),
            StmtKind::Bounded { op: BoundedOp::Len, .. } | StmtKind::Check(_) => 0,
            StmtKind::Bounded { op, on, args, .. } => {
                let ty = &program.types[program.place_type(function, on) as usize];
                let is_search = *op == BoundedOp::Contains && matches!(ty, Type::Bounded { is_text: true, .. });
                of_place(on) * if is_search { of_operand(args[0]) } else { 1 }
            }
            StmtKind::Ctx { results, .. } => {
                let copied = results.iter().flatten().filter(|local| self.facts.views.get(**local).is_none());
                let copied = copied.map(|local| Operand::Local(*local));
                copied.chain(operands(stmt)).map(of_operand).sum()
            }
            _ => operands(stmt).into_iter().map(of_operand).sum(),
        }
    }
}
