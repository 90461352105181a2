//! Checks the form of wide programs.
//!
//! An iteration changes outer variables only through an index or a reduction. That its indices differ from those of other iterations
//! is proved by the macros, not here.

use super::{Check, Result, Set, signature_fits};
use crate::Error;
use crate::analysis::Outline;
use crate::ctx::{Invocation, Kind};
use crate::parallel::{BLOCK, DIMENSIONS_MAX, Header, RANGE, REDUCE, REDUCTIONS_MAX, WARP};
use crate::program::{BlockId, LocalKind, Operand, Program, Step, StmtKind};

impl Check<'_> {
    pub(super) fn parallel(&mut self, block: BlockId, header: &Header, set: Set, depth: usize) -> Result<Set> {
        if header.ranges.len() > DIMENSIONS_MAX || header.reductions.len() > REDUCTIONS_MAX {
            return self.wrong("a parallel loop with too many ranges or reductions");
        }
        for range in &header.ranges {
            self.operand(range.from, &set).and(self.operand(range.to, &set))?;
        }
        for (at, (variable, op)) in header.reductions.iter().enumerate() {
            let ty = self.scalar(self.operand(Operand::Local(*variable), &set)?);
            let is_repeated = header.reductions[..at].iter().any(|(other, _)| other == variable);
            if is_repeated || !ty.is_some_and(|ty| signature_fits(op.op(), &[ty, ty], ty)) {
                return self.wrong("a reduction of another type, or two of one variable");
            }
        }
        // No jump leaves the loop, and it may have no iteration.
        let outer = std::mem::replace(&mut self.open, vec![super::Open { block, is_loop: false, left: None }]);
        self.block(block, set.clone(), depth + 1)?;
        self.open = outer;
        Ok(set)
    }
}

/// Checks what is left once every function is well formed and calls have no cycle.
pub(super) fn check(program: &Program) -> Result<()> {
    let is_wide = program.team().is_some();
    let mut known = vec![None; program.functions.len()];
    for function in &program.functions {
        let is_for_wide = |call: Invocation| [WARP, BLOCK, RANGE, REDUCE, "scratch"].contains(&call.call.name);
        let mut stmts = function.blocks.iter().flatten();
        let Some(first) = stmts.find(|stmt| Invocation::decode(&stmt.kind).is_some_and(is_for_wide)) else { continue };
        if !is_wide {
            return Err(Error::new(first.line, "a parallel loop or scratch memory in a type of width `lane`"));
        }
        let outline = Outline::of(program, function);
        let mut headers_end = 0;
        for (position, node) in outline.nodes.iter().enumerate() {
            let wrong = |text: &str| Err(Error::new(node.stmt.line, text));
            let name = Invocation::decode(&node.stmt.kind).map(|it| it.call.name);
            if position >= headers_end && matches!(name, Some(RANGE | REDUCE)) {
                return wrong("a range or reduction outside the header of a parallel loop");
            }
            let Some((_, header)) = Header::of_stmt(program, function, &node.stmt.kind) else { continue };
            headers_end = position + 1 + header.stmts();
            let body = outline.body(position, &header);
            let stmts = || outline.nodes[body.clone()].iter().map(|node| &node.stmt.kind);
            if stmts().any(|stmt| matches!(stmt, StmtKind::Return(_)) || !is_unordered(program, stmt, &mut known)) {
                return wrong("the body of a parallel loop returns, uses the `Ctx`, or has another such loop");
            }
            let captured = outline.captured(position, &header);
            let is_variable = |local| header.ranges.iter().any(|range| range.variable == local);
            for (local, steps) in stmts().flat_map(|stmt| crate::analysis::writes(program, stmt)) {
                let has_index = steps.iter().any(|step| matches!(step, Step::Index(_)));
                if is_variable(local) || (captured.contains(&local) && !has_index) {
                    return wrong("the iterations of a parallel loop write the same variable");
                }
            }
            if header.ranges.iter().any(|range| function.locals[range.variable as usize].kind != LocalKind::Value) {
                return wrong("a variable of a parallel loop is a reference");
            }
        }
    }
    Ok(())
}

/// Whether a statement, with all that it calls, may run in the body of a parallel loop. `known` has the answer for each function.
fn is_unordered(program: &Program, stmt: &StmtKind, known: &mut [Option<bool>]) -> bool {
    if let StmtKind::Call { function, .. } = *stmt {
        let mut stmts = program.functions[function as usize].blocks.iter().flatten();
        let answer = known[function as usize].unwrap_or_else(|| stmts.all(|it| is_unordered(program, &it.kind, known)));
        return *known[function as usize].insert(answer);
    }
    Invocation::decode(stmt).is_none_or(|Invocation { call, .. }| {
        call.gives == Kind::Never
            || (call.params.first() == Some(&Kind::Table) && !call.params.contains(&Kind::Features))
    })
}
