//! Parallel loops, in the form that [`crate::parallel`] describes.

use super::{Bound, Looping, Lowering, Result};
use crate::ctx::{self, Invocation};
use crate::parallel::{RANGE, REDUCE};
use crate::program::{LocalId, Operand, StmtKind};
use crate::raw::Parallel;
use crate::ty::{Int, Ty};

impl Lowering<'_, '_> {
    /// Emits a call of the `Ctx` that is not in the text.
    pub(super) fn mark(&mut self, name: &str, args: Vec<Operand>, to: Option<LocalId>) -> Result<()> {
        let Some((_, call)) = ctx::find(name) else { return self.wrong("an unknown call of the `Ctx`") };
        self.emit(Invocation { call, args, message: None, results: to.into_iter().map(Some).collect() }.encode());
        Ok(())
    }

    pub(super) fn parallel(&mut self, looping: &Parallel) -> Result<()> {
        let line = self.line;
        let ends = self.operands(&looping.ranges.iter().flatten().collect::<Vec<_>>())?;
        let (block, _) = self.inside(|lowering| {
            for (variable, ends) in looping.variables.iter().zip(ends.chunks(2)) {
                let variable = match variable {
                    Some(variable) => lowering.variable(*variable)?,
                    None => lowering.local(&Ty::Int(Int::Usize), "")?,
                };
                lowering.mark(RANGE, ends.to_vec(), Some(variable))?;
            }
            for (variable, op) in &looping.reductions {
                let (op, variable) = (lowering.int(Int::U8, *op as u128)?, lowering.variable(*variable)?);
                lowering.mark(REDUCE, vec![op], Some(variable))?;
            }
            lowering
                .loops
                .insert(looping.id, Looping { body: lowering.current, to: None, left: false, is_parallel: true });
            lowering.block(&looping.body, None)
        })?;
        self.line = line;
        self.emit(StmtKind::Block(block));
        Ok(())
    }

    fn variable(&self, local: u32) -> Result<LocalId> {
        match self.bound[local as usize] {
            Bound::Local(id) => Ok(id),
            _ => self.wrong("a variable of a parallel loop is a number"),
        }
    }
}
