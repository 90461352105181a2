//! `for i in par(from..to)`, and its forms with several ranges.

use ringfleet_ir::parallel::DIMENSIONS_MAX;
use syn::{Expr as Syntax, ExprCall, ExprForLoop, ExprRange, Pat, RangeLimits, Result};

use super::{Lowering, is_range, label, refuse};
use crate::ir::{ExprKind, Parallel};
use crate::races::{self, Outer};

/// The call of `par`, if the loop is parallel. A user's function of that name takes no ranges.
pub(super) fn ranges_of(looping: &ExprForLoop) -> Option<&ExprCall> {
    let Syntax::Call(call) = &*looping.expr else { return None };
    let is_par = matches!(&*call.func, Syntax::Path(function) if function.path.is_ident("par"));
    (is_par && call.args.iter().any(is_range)).then_some(call)
}

impl Lowering<'_> {
    pub(super) fn parallel(&mut self, looping: &ExprForLoop, call: &ExprCall) -> Result<ExprKind> {
        if call.args.len() > DIMENSIONS_MAX {
            return refuse(call, format!("`par` takes at most {DIMENSIONS_MAX} ranges: make the others serial loops"));
        }
        let mut ranges = Vec::new();
        for range in &call.args {
            let Syntax::Range(ExprRange { start: Some(from), end: Some(to), limits: RangeLimits::HalfOpen(_), .. }) =
                range
            else {
                return refuse(range, "a range of `par` has two bounds and excludes its end: write `from..to`");
            };
            ranges.push([self.number(from)?, self.number(to)?]);
        }
        let pats: Vec<&Pat> = match &*looping.pat {
            Pat::Tuple(tuple) => tuple.elems.iter().collect(),
            one => vec![one],
        };
        let variable = |pat: &&Pat| match pat {
            Pat::Ident(name) if name.mutability.is_none() => Some(Some(name.ident.clone())),
            Pat::Wild(_) => Some(None),
            _ => None,
        };
        let variables: Option<Vec<_>> = pats.iter().map(variable).collect();
        let Some(variables) = variables.filter(|variables| variables.len() == ranges.len()) else {
            return refuse(&looping.pat, "write one name for each range, without `mut`: `i`, `(y, x)` or `(z, y, x)`");
        };
        self.bind(&looping.pat)?;
        let (helpers, free) = (self.calls.len(), self.width.free_calls.len());
        let body = self.block(&looping.body)?;
        self.width.is_wide = true;
        self.width.helpers_in_loops.extend_from_slice(&self.calls[helpers..]);
        self.width.free_calls_in_loops.extend_from_slice(&self.width.free_calls[free..]);
        let label = label(&looping.label);
        let mut parallel = Parallel { label, variables, ranges, body, reductions: Vec::new(), continues: false };
        let outer = Outer { ctx: self.ctx.as_ref(), mutable: &self.scope.mutable, helpers: self.known.helpers };
        races::check(&mut parallel, &outer)?;
        Ok(ExprKind::Parallel(Box::new(parallel)))
    }
}
