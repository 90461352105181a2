//! Bounds `while alarm.fires(watermark) { .. }` at the last watermark, which lies after every time that the loop could set.
//!
//! A loop that always sets its alarm to a later time runs once there. Any other may be a series that ends by itself, and gets
//! [`ROUNDS_MAX`] rounds. The Python compiler has the same rule, in `_compiler/syntax/alarms.py`.

use proc_macro2::Ident;
use syn::spanned::Spanned;
use syn::visit::Visit;
use syn::visit_mut::{self, VisitMut};
use syn::{BinOp, Block, Expr, ExprMethodCall, ImplItem, ItemImpl, Pat, Stmt, parse_quote_spanned};

/// A watermark from here on is the last one, even if the handler has subtracted a delay.
const LAST_FROM_MS: u64 = 1 << 62;
const ROUNDS_MAX: u32 = 256;
/// How deep the search for a `set` follows helpers. Cycles among them are reported later.
const DEPTH_MAX: usize = 8;

/// The block with its loops over alarms bounded.
pub fn bounded(item: &ItemImpl) -> ItemImpl {
    let mut copy = item.clone();
    Loops(item).visit_item_impl_mut(&mut copy);
    copy
}

struct Loops<'a>(&'a ItemImpl);

impl VisitMut for Loops<'_> {
    fn visit_expr_mut(&mut self, expr: &mut Expr) {
        visit_mut::visit_expr_mut(self, expr);
        let Expr::While(looping) = &*expr else { return };
        let Expr::MethodCall(fires) = &*looping.cond else { return };
        let Some(watermark) = fires.args.first().filter(|it| fires.method == "fires" && is_pure(it)) else { return };
        let rounds = if self.repeats(&looping.body, &fires.receiver, false, 0) { 1 } else { ROUNDS_MAX };
        let (label, body) = (&looping.label, &looping.body.stmts);
        *expr = parse_quote_spanned! { looping.while_token.span() => {
            let mut alarm_rounds: u32 = 0;
            #label while (alarm_rounds < #rounds || (#watermark) < #LAST_FROM_MS) && #fires {
                alarm_rounds += 1;
                #(#body)*
            }
        }};
    }
}

impl Loops<'_> {
    /// Whether every path through the block sets the alarm to a sum. `is_given_sum` says that its function's caller has passed one.
    fn repeats(&self, block: &Block, alarm: &Expr, is_given_sum: bool, depth: usize) -> bool {
        let mut exits = Exits { alarm, has_any: false };
        exits.visit_block(block);
        let sums = Vec::from_iter(block.stmts.iter().filter_map(assigned_sum));
        let is_later = |time: &Expr| is_given_sum || is_sum(time) || sums.iter().any(|it| it.names(time));
        let sets = |stmt: &Stmt| match stmt {
            Stmt::Expr(Expr::MethodCall(call), _) if *call.receiver == *alarm => {
                call.method.to_string().starts_with("set") && call.args.iter().any(is_later)
            }
            Stmt::Expr(Expr::MethodCall(call), _) => self.helper(call).is_some_and(|body| {
                depth < DEPTH_MAX && self.repeats(body, alarm, call.args.iter().any(is_later), depth + 1)
            }),
            Stmt::Expr(Expr::If(branch), _) => {
                let Some((_, Expr::Block(other))) = branch.else_branch.as_ref().map(|(word, it)| (word, &**it)) else {
                    return false;
                };
                [&branch.then_branch, &other.block].iter().all(|it| self.repeats(it, alarm, is_given_sum, depth))
            }
            _ => false,
        };
        !exits.has_any && block.stmts.iter().any(sets)
    }

    /// The body of the method that `self.method(..)` calls.
    fn helper(&self, call: &ExprMethodCall) -> Option<&Block> {
        let is_own = matches!(&*call.receiver, Expr::Path(path) if path.path.is_ident("self"));
        self.0.items.iter().find_map(|item| match item {
            ImplItem::Fn(function) if is_own && function.sig.ident == call.method => Some(&function.block),
            _ => None,
        })
    }
}

/// Finds what may end a series: a jump, or a `reset` of its alarm.
struct Exits<'a> {
    alarm: &'a Expr,
    has_any: bool,
}

impl Visit<'_> for Exits<'_> {
    fn visit_expr(&mut self, expr: &Expr) {
        self.has_any |= match expr {
            Expr::Break(_) | Expr::Continue(_) | Expr::Return(_) => true,
            Expr::MethodCall(call) => call.method == "reset" && *call.receiver == *self.alarm,
            _ => false,
        };
        syn::visit::visit_expr(self, expr);
    }
}

/// Whether the expression may be evaluated once more.
fn is_pure(expr: &Expr) -> bool {
    match expr {
        Expr::Path(_) | Expr::Lit(_) => true,
        Expr::Field(it) => is_pure(&it.base),
        Expr::Paren(it) => is_pure(&it.expr),
        Expr::Cast(it) => is_pure(&it.expr),
        Expr::Binary(it) => is_pure(&it.left) && is_pure(&it.right),
        Expr::MethodCall(it) => it.method == "saturating_sub" && is_pure(&it.receiver) && it.args.iter().all(is_pure),
        _ => false,
    }
}

/// Whether the expression adds to a time. Another one may give a time that means "never".
fn is_sum(expr: &Expr) -> bool {
    match expr {
        Expr::Paren(it) => is_sum(&it.expr),
        Expr::Binary(it) => matches!(it.op, BinOp::Add(_)) || is_sum(&it.left) || is_sum(&it.right),
        Expr::MethodCall(it) => it.method == "saturating_add" || it.method == "wrapping_add",
        _ => false,
    }
}

/// What a statement stores a sum in.
enum Target<'a> {
    Place(&'a Expr),
    Local(&'a Ident),
}

impl Target<'_> {
    fn names(&self, expr: &Expr) -> bool {
        match self {
            Self::Place(place) => **place == *expr,
            Self::Local(name) => matches!(expr, Expr::Path(path) if path.path.is_ident(*name)),
        }
    }
}

fn assigned_sum(stmt: &Stmt) -> Option<Target<'_>> {
    match stmt {
        Stmt::Expr(Expr::Binary(it), _) if matches!(it.op, BinOp::AddAssign(_)) => Some(Target::Place(&it.left)),
        Stmt::Expr(Expr::Assign(it), _) if is_sum(&it.right) => Some(Target::Place(&it.left)),
        Stmt::Local(local) if local.init.as_ref().is_some_and(|init| is_sum(&init.expr)) => {
            let pat = if let Pat::Type(typed) = &local.pat { &*typed.pat } else { &local.pat };
            if let Pat::Ident(name) = pat { Some(Target::Local(&name.ident)) } else { None }
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use quote::ToTokens;

    use super::*;

    /// The rounds that a loop with this body gets at the last watermark.
    fn rounds(body: &str) -> u32 {
        let text = format!(
            "impl A {{
                fn on_mark(&mut self, m: &Watermark, ctx: &mut Ctx) {{ while self.a.fires(m.time_ms) {{ {body} }} }}
                fn arm(&mut self, at: u64) {{ self.a.set(at); }}
                fn roll(&mut self) {{ self.end += 5; self.arm(self.end); }}
            }}"
        );
        let item = syn::parse_str(&text).expect("an impl");
        crate::handlers::read(&item, &syn::parse_quote!(A), true).expect("the subset");
        let text = bounded(&item).to_token_stream().to_string();
        let (_, after) = text.split_once("alarm_rounds < ").expect("a bound");
        after.split_once("u32").expect("a literal").0.parse().expect("a number")
    }

    #[test]
    fn only_a_loop_that_always_sets_its_alarm_later_runs_once_at_the_end() {
        for body in [
            "self.a.set(self.end + 5);",
            "self.end += 5; self.a.set_earliest(self.end)",
            "let next = (self.end / 5 + 1) * 5; self.a.set(next);",
            "self.roll();",
            "if self.end > 0 { self.arm(self.end + 1); } else { self.roll(); }",
        ] {
            assert_eq!(rounds(body), 1, "{body}");
        }
        for body in [
            "if self.end < 50 { self.roll(); }",
            "if self.end > 50 { break; } self.roll();",
            "self.roll(); if self.end > 50 { self.a.reset(); }",
            "self.a.set(self.earliest);",
            "self.b.set(self.end + 5);",
        ] {
            assert_eq!(rounds(body), ROUNDS_MAX, "{body}");
        }
    }
}
