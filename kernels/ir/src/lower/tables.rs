//! Shared tables: `ctx.table(..)` is no value, but only names the table whose rows and length are read.

use super::{Bound, Lowering, Result};
use crate::ctx::{self, Invocation};
use crate::program::{LocalId, Op, Operand, Place, Value};
use crate::raw::{Expr, ExprKind};
use crate::ty::{Int, Ty};

impl Lowering<'_, '_> {
    /// The tag of the table that a constant, `ctx.table(..)` or a name for that stands for.
    pub(super) fn table(&mut self, expr: &Expr) -> Result<Operand> {
        let table = match &expr.kind {
            ExprKind::Const(at) => match self.externals.consts.get(*at as usize) {
                Some((_, tag)) => Some(self.constant(&Ty::Int(Int::U32), tag.clone())?),
                None => None,
            },
            ExprKind::Ctx { args, .. } if args.len() == 1 => Some(self.table(&args[0])?),
            ExprKind::Deref(inner) | ExprKind::Ref { value: inner, .. } => Some(self.table(inner)?),
            ExprKind::Local(local) => match self.bound[*local as usize] {
                Bound::Table(tag) => Some(tag),
                _ => None,
            },
            _ => None,
        };
        table.map_or_else(|| self.wrong("a table cannot be chosen at run time: read a row in each branch"), Ok)
    }

    /// `rows[index]`
    pub(super) fn row(&mut self, rows: &Expr, index: &Expr, row: &Ty) -> Result<Place> {
        let mut index = self.operand(index)?;
        index = self.op(&Ty::Int(Int::U64), Op::Cast, vec![index])?;
        let args = vec![self.table(rows)?, index];
        Ok(Place { root: self.read_table(ctx::TABLE_ROW, args, row)?, steps: Vec::new() })
    }

    /// `rows.len()` and `rows.is_empty()`
    pub(super) fn rows_method(&mut self, rows: &Expr, name: &str) -> Result<Value> {
        let args = vec![self.table(rows)?];
        let len = Operand::Local(self.read_table(ctx::TABLE_LEN, args, &Ty::Int(Int::U64))?);
        Ok(match name {
            "len" => Value::Op(Op::Cast, vec![len]),
            _ => Value::Op(Op::Eq, vec![len, self.int(Int::U64, 0)?]),
        })
    }

    fn read_table(&mut self, name: &str, args: Vec<Operand>, ty: &Ty) -> Result<LocalId> {
        let Some((_, call)) = ctx::find(name) else { return self.wrong("an unknown call of the `Ctx`") };
        let to = self.local(ty, "")?;
        self.emit(Invocation { call, args, message: None, results: vec![Some(to)] }.encode());
        Ok(to)
    }
}
