//! The proof that the iterations of a parallel loop are independent.
//!
//! Two uses of an outer place, one of them a write, must be disjoint or belong to the same iteration. Places are compared by their text.
//! That is enough, because rustc refuses a loop in which two names reach the same memory and one of them writes it.

use proc_macro2::{Ident, Span};
use quote::ToTokens;
use ringfleet_ir::parallel::{REDUCTIONS_MAX, Reduce};
use syn::{BinOp, Error, Lifetime, Lit, Pat, Result};

use crate::fields::push;
use crate::ir::{AssignOp, Block, CheckedOp, Expr, ExprKind, Let, Over, Parallel, Receiver, Stmt};
use crate::patterns;

/// The calls of `Ctx` that do not depend on the order of iterations.
const CTX_CALLS: [&str; 3] = ["table", "table_version", "fail"];

/// The error for a parallel loop that runs inside another.
pub const NESTED: &str =
    "parallel loops cannot be nested: give one `par` several ranges, or make the inner loop serial";

/// What is known of the names around a loop.
pub struct Outer<'a> {
    pub ctx: Option<&'a Ident>,
    /// Names of `&mut` references.
    pub mutable: &'a [Ident],
    pub helpers: &'a [(Ident, Receiver)],
}

/// Checks a loop, and fills in its reductions and whether it has a `continue`.
pub fn check(looping: &mut Parallel, outer: &Outer<'_>) -> Result<()> {
    let variables = looping.variables.iter().enumerate();
    let mut body = Body {
        outer,
        names: variables.filter_map(|(at, name)| Some((name.clone()?, Term::Selects(at, format!("#{at}"))))).collect(),
        loops: vec![looping.label.clone()],
        uses: Vec::new(),
        reductions: Vec::new(),
        continues: false,
        errors: None,
    };
    body.block(&looping.body);
    body.compare_uses(looping.variables.len());
    let Body { reductions, continues, errors, .. } = body;
    (looping.reductions, looping.continues) = (reductions, continues);
    errors.map_or(Ok(()), Err)
}

/// How a value depends on the iteration. Equal texts are equal values within one iteration.
#[derive(Clone, PartialEq)]
enum Term {
    /// Not at all.
    Fixed(String),
    /// It is different for each value of the loop variable at this position, and depends on no other.
    Selects(usize, String),
    Unknown,
}

enum Step {
    Field(String),
    Index(Term),
}

/// A use of a place that was declared outside the loop.
struct Use {
    root: Ident,
    steps: Vec<Step>,
    is_write: bool,
    span: Span,
}

impl Use {
    /// Whether two different iterations may reach the same memory, one through each use.
    fn meets(&self, other: &Use, dimensions: usize) -> bool {
        let mut selected = vec![false; dimensions];
        for pair in self.steps.iter().zip(&other.steps) {
            match pair {
                (Step::Field(a), Step::Field(b)) if a == b => {}
                (Step::Index(a @ Term::Selects(at, _)), Step::Index(b)) if a == b => selected[*at] = true,
                (Step::Index(Term::Fixed(a)), Step::Index(Term::Fixed(b))) => {
                    if matches!((a.parse::<u64>(), b.parse::<u64>()), (Ok(a), Ok(b)) if a != b) {
                        return false;
                    }
                }
                (Step::Index(_), Step::Index(_)) => {}
                _ => return false,
            }
        }
        self.root == other.root && selected.contains(&false)
    }

    /// The place up to its first index.
    fn name(&self) -> String {
        let fields = self.steps.iter().map_while(|step| if let Step::Field(name) = step { Some(name) } else { None });
        fields.fold(self.root.to_string(), |text, name| format!("{text}.{name}"))
    }
}

struct Body<'a> {
    outer: &'a Outer<'a>,
    /// The names that belong to one iteration.
    names: Vec<(Ident, Term)>,
    /// The labels of the parallel loop, and of the serial loops that are open in it.
    loops: Vec<Option<Lifetime>>,
    uses: Vec<Use>,
    reductions: Vec<(Ident, Reduce)>,
    continues: bool,
    errors: Option<Error>,
}

impl Body<'_> {
    fn refuse(&mut self, span: Span, text: impl std::fmt::Display) {
        push(&mut self.errors, Error::new(span, text));
    }

    fn compare_uses(&mut self, dimensions: usize) {
        let uses = std::mem::take(&mut self.uses);
        let mut reported = Vec::new();
        for one in &uses {
            let name = one.name();
            let is_shared = |write: &Use| write.meets(write, dimensions);
            let text = if self.reductions.iter().any(|(reduced, _)| *reduced == one.root) {
                format!(
                    "`{name}` is reduced by this parallel loop, and has no value until it ends: use it after the loop"
                )
            } else if one.is_write && is_shared(one) {
                unowned(one)
            } else if let Some(write) =
                uses.iter().find(|it| it.is_write && !is_shared(it) && it.meets(one, dimensions))
            {
                match write.name() {
                    written if name == "self" => format!(
                        "this helper could read `{written}` while other iterations write it: pass it only the fields that it needs"
                    ),
                    written => format!(
                        "another iteration may write this part of `{written}`: use the same indices as the write, or write into a \
                         second array"
                    ),
                }
            } else {
                continue;
            };
            if !reported.contains(&text) {
                self.refuse(one.span, &text);
                reported.push(text);
            }
        }
    }

    fn inner(&self, name: &Ident) -> Option<&Term> {
        self.names.iter().rev().find(|(known, _)| known == name).map(|(_, term)| term)
    }

    /// The name, if the expression is one that was declared outside the loop.
    fn outer_name<'e>(&self, expr: &'e Expr) -> Option<&'e Ident> {
        let ExprKind::Path(path) = &expr.kind else { return None };
        path.get_ident().filter(|name| self.inner(name).is_none())
    }

    fn term(&self, expr: &Expr) -> Term {
        let fixed = |operator: String, operands: Vec<&Expr>| {
            let texts =
                operands.into_iter().map(|it| if let Term::Fixed(text) = self.term(it) { Some(text) } else { None });
            texts.collect::<Option<Vec<_>>>().map_or(Term::Unknown, |all| Term::Fixed(format!("{operator}{all:?}")))
        };
        match &expr.kind {
            ExprKind::Lit { negative: false, lit: Lit::Int(int) } => Term::Fixed(int.base10_digits().to_owned()),
            ExprKind::Path(path) => match path.get_ident().and_then(|name| self.inner(name)) {
                Some(term) => term.clone(),
                None => Term::Fixed(path.to_token_stream().to_string()),
            },
            // These fault rather than wrap, so they keep different values different.
            ExprKind::Checked { op: op @ (CheckedOp::Add | CheckedOp::Sub), operands } => {
                match (self.term(&operands[0]), self.term(&operands[1])) {
                    (Term::Fixed(a), Term::Fixed(b)) => Term::Fixed(format!("({a} {op:?} {b})")),
                    (Term::Selects(at, a), Term::Fixed(b)) | (Term::Fixed(a), Term::Selects(at, b)) => {
                        Term::Selects(at, format!("({a} {op:?} {b})"))
                    }
                    _ => Term::Unknown,
                }
            }
            ExprKind::Checked { op, .. } => fixed(format!("{op:?}"), expr.operands()),
            ExprKind::Binary { op, .. } => fixed(op.to_token_stream().to_string(), expr.operands()),
            ExprKind::Cast { ty, .. } => fixed(format!("as {}", ty.to_token_stream()), expr.operands()),
            ExprKind::Field { member, .. } => fixed(format!(".{}", member.to_token_stream()), expr.operands()),
            ExprKind::Method { name, .. } => fixed(format!("{name}()"), expr.operands()),
            ExprKind::Index { .. } => fixed("index".to_owned(), expr.operands()),
            ExprKind::Deref(_) => fixed("deref".to_owned(), expr.operands()),
            _ => Term::Unknown,
        }
    }

    fn bind(&mut self, pat: &Pat) {
        let mut names = Vec::new();
        // Lowering has accepted the pattern.
        let _ = patterns::check(pat, &mut names);
        self.names.extend(names.into_iter().map(|name| (name, Term::Unknown)));
    }

    fn scoped(&mut self, read: impl FnOnce(&mut Self)) {
        let (names, loops) = (self.names.len(), self.loops.len());
        read(self);
        self.names.truncate(names);
        self.loops.truncate(loops);
    }

    fn block(&mut self, block: &Block) {
        self.scoped(|body| {
            for stmt in &block.stmts {
                match stmt {
                    Stmt::Let(local) => body.local(local),
                    Stmt::Expr { expr, .. } => body.expr(expr),
                }
            }
        });
    }

    fn local(&mut self, Let { pat, init, otherwise, .. }: &Let) {
        init.iter().for_each(|init| self.argument(init));
        otherwise.iter().for_each(|block| self.block(block));
        match (pat, init) {
            (Pat::Ident(name), Some(init)) if name.mutability.is_none() => {
                self.names.push((name.ident.clone(), self.term(init)));
            }
            _ => self.bind(pat),
        }
    }

    /// Notes the use of a place. `steps` lead from `expr` to the part that is used, last first.
    fn place(&mut self, expr: &Expr, mut steps: Vec<Step>, is_write: bool, span: Span) {
        match &expr.kind {
            ExprKind::Field { base, member } => {
                steps.push(Step::Field(member.to_token_stream().to_string()));
                self.place(base, steps, is_write, span);
            }
            ExprKind::Index { base, index } => {
                self.expr(index);
                steps.push(Step::Index(self.term(index)));
                self.place(base, steps, is_write, span);
            }
            ExprKind::Deref(reference) => self.place(reference, steps, is_write, span),
            ExprKind::Path(_) => {
                steps.reverse();
                let root = self.outer_name(expr).cloned();
                self.uses.extend(root.map(|root| Use { root, steps, is_write, span }));
            }
            _ => self.expr(expr),
        }
    }

    fn used(&mut self, place: &Expr, is_write: bool) {
        self.place(place, Vec::new(), is_write, place.span);
    }

    /// A value that may be a reference by name.
    fn argument(&mut self, expr: &Expr) {
        match self.outer_name(expr) {
            Some(name) if Some(name) == self.outer.ctx => self.refuse(
                expr.span,
                format!(
                    "a parallel loop cannot pass `{name}` on: pass the values or table rows that the function needs"
                ),
            ),
            Some(name) if self.outer.mutable.contains(name) => self.used(expr, true),
            _ => self.expr(expr),
        }
    }

    /// Takes an assignment if it updates a reduction.
    fn reduces(&mut self, expr: &Expr) -> Option<()> {
        let (place, op, operand) = match &expr.kind {
            ExprKind::AssignOp { op, place, value } => match op {
                AssignOp::Checked(CheckedOp::Add) => (place, Reduce::Add, &**value),
                AssignOp::Bits(BinOp::BitAndAssign(_)) => (place, Reduce::And, &**value),
                AssignOp::Bits(BinOp::BitOrAssign(_)) => (place, Reduce::Or, &**value),
                AssignOp::Bits(_) => (place, Reduce::Xor, &**value),
                AssignOp::Checked(_) => return None,
            },
            ExprKind::Assign { place, value } => {
                let ExprKind::Method { receiver, name, args } = &value.kind else { return None };
                let methods = [("min", Reduce::Min), ("max", Reduce::Max), ("wrapping_add", Reduce::WrappingAdd)];
                let (_, op) = methods.into_iter().find(|(known, _)| name == known)?;
                (self.outer_name(receiver) == self.outer_name(place)).then_some((place, op, args.first()?))?
            }
            _ => return None,
        };
        let name = self.outer_name(place)?;
        match self.reductions.iter().find(|(known, _)| known == name) {
            Some((_, known)) if *known == op => {}
            Some(_) => self.refuse(expr.span, format!("`{name}` is reduced in two ways: use one variable for each")),
            None if self.reductions.len() == REDUCTIONS_MAX => {
                self.refuse(
                    expr.span,
                    format!("a parallel loop has at most {REDUCTIONS_MAX} reductions: split the loop"),
                );
            }
            None => self.reductions.push((name.clone(), op)),
        }
        self.expr(operand);
        Some(())
    }

    fn expr(&mut self, expr: &Expr) {
        if self.reduces(expr).is_some() {
            return;
        }
        match &expr.kind {
            ExprKind::Path(_) | ExprKind::Field { .. } | ExprKind::Index { .. } | ExprKind::Deref(_) => {
                self.used(expr, false);
            }
            ExprKind::Ref { mutable, value } => self.used(value, *mutable),
            ExprKind::Assign { place, value } | ExprKind::AssignOp { place, value, .. } => {
                self.used(place, true);
                self.expr(value);
            }
            // A length is apart from all elements.
            ExprKind::Method { receiver, name, .. } if name == "len" => {
                self.place(receiver, vec![Step::Field("len()".to_owned())], false, expr.span);
            }
            ExprKind::Bounded { receiver, method, args, .. } => {
                self.used(receiver, method.mutates);
                args.iter().for_each(|arg| self.expr(arg));
            }
            ExprKind::Helper { on, name, args } => {
                if let Some(root) = on.as_ref().and_then(|on| on.get_ident()) {
                    let is_write = self.outer.helpers.contains(&(name.clone(), Receiver::Mut));
                    self.uses.push(Use { root: root.clone(), steps: Vec::new(), is_write, span: expr.span });
                }
                args.iter().for_each(|arg| self.argument(arg));
            }
            ExprKind::Free { args, .. } | ExprKind::Summary { args, .. } => {
                args.iter().for_each(|arg| self.argument(arg))
            }
            ExprKind::Ctx { name, .. } if !CTX_CALLS.iter().any(|allowed| name == allowed) => self.refuse(
                expr.span,
                format!("a parallel loop cannot call `ctx.{name}`: call it before or after the loop"),
            ),
            _ => self.control(expr),
        }
    }

    fn control(&mut self, expr: &Expr) {
        match &expr.kind {
            ExprKind::Block(block) => self.block(block),
            ExprKind::If { cond, then, otherwise } => {
                self.scoped(|body| {
                    body.expr(cond);
                    body.block(then);
                });
                otherwise.iter().for_each(|otherwise| self.expr(otherwise));
            }
            ExprKind::LetCond { pat, value } => {
                self.expr(value);
                self.bind(pat);
            }
            ExprKind::Match { value, arms } => {
                self.expr(value);
                for arm in arms {
                    self.scoped(|body| {
                        body.bind(&arm.pat);
                        arm.guard.iter().chain([&arm.body]).for_each(|part| body.expr(part));
                    });
                }
            }
            ExprKind::While { label, cond, body } => self.serial(label, body, |inner| inner.expr(cond)),
            ExprKind::Loop { label, body } => self.serial(label, body, |_| ()),
            ExprKind::For { label, pat, over, body } => {
                match over {
                    Over::Range { from, to, .. } => [from, to].into_iter().for_each(|end| self.expr(end)),
                    Over::Array(array) => self.expr(array),
                }
                self.serial(label, body, |inner| inner.bind(pat));
            }
            ExprKind::Parallel(_) => self.refuse(expr.span, NESTED),
            ExprKind::Break { label, value } if self.depth_of(label).is_some_and(|depth| depth > 0) => {
                value.iter().for_each(|value| self.expr(value));
            }
            ExprKind::Continue { label } if self.depth_of(label).is_some() => {
                self.continues |= self.depth_of(label) == Some(0);
            }
            ExprKind::Break { .. } | ExprKind::Continue { .. } | ExprKind::Return(_) => self.refuse(
                expr.span,
                "an iteration cannot end a parallel loop: use `continue`, or reduce a flag with `|=` and test it afterwards",
            ),
            _ => expr.operands().into_iter().for_each(|operand| self.expr(operand)),
        }
    }

    fn serial(&mut self, label: &Option<Lifetime>, block: &Block, head: impl FnOnce(&mut Self)) {
        self.scoped(|body| {
            body.loops.push(label.clone());
            head(body);
            body.block(block);
        });
    }

    /// Which loop a jump names: 0 for the parallel loop, `None` for one around it.
    fn depth_of(&self, label: &Option<Lifetime>) -> Option<usize> {
        self.loops.iter().rposition(|known| label.is_none() || known == label)
    }
}

/// The error for a write that several iterations may make to one place.
fn unowned(write: &Use) -> String {
    let name = write.name();
    let advice = if write.steps.iter().any(|step| matches!(step, Step::Index(_))) {
        "index it with every loop variable, as `[i]` or `[offset + i]`"
    } else if name == "self" {
        "pass the helper the element that it changes, as in `Self::helper(&mut self.cells[i])`"
    } else {
        "write one element per iteration, or reduce a local variable with `+=`, `x = x.min(..)`, `x = x.max(..)` or `|=`"
    };
    format!("several iterations of this parallel loop may write the same part of `{name}`: {advice}")
}

#[cfg(test)]
mod tests;
