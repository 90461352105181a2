//! Strings, vectors and default values: how they are made, and where string literals may appear.

use quote::{ToTokens, quote_spanned};
use ringfleet_ir::bounded::{Kind, Method};
use syn::spanned::Spanned;
use syn::{Expr as Syntax, ExprCall, ExprLit, ExprMethodCall, Lit, Path, Result};

use super::{Lowering, expr, is_type, refuse};
use crate::ir::{Expr, ExprKind};
use crate::paths::actor_crate;

impl Lowering<'_> {
    /// An operand that is only compared, so it may be a `&str`. Devices have no such type, and treat it as a string of its own capacity.
    pub(super) fn compared(&mut self, syntax: &Syntax) -> Result<Expr> {
        match syntax {
            Syntax::Paren(paren) => self.compared(&paren.expr),
            Syntax::Lit(ExprLit { lit: lit @ Lit::Str(_), .. }) => {
                expr(ExprKind::Lit { negative: false, lit: lit.clone() }, lit.span())
            }
            Syntax::MethodCall(call) if call.method == "as_str" && call.args.is_empty() => {
                expr(ExprKind::AsStr(self.boxed(&call.receiver)?), call.span())
            }
            other => self.expr(other),
        }
    }

    pub(super) fn bounded_arguments(&mut self, method: &Method, call: &ExprMethodCall) -> Result<Vec<Expr>> {
        let argument = |(arg, param): (&Syntax, &Kind)| match (arg, param) {
            (Syntax::Reference(reference), Kind::Part) => self.reference(reference),
            (_, Kind::Part) => self.compared(arg),
            _ => self.expr(arg),
        };
        call.args.iter().zip(method.params).map(argument).collect()
    }
}

/// `"text".into()`. A text that does not fit is a compile error.
pub(super) fn literal_into(call: &ExprMethodCall) -> Option<ExprKind> {
    let Syntax::Lit(ExprLit { lit: Lit::Str(text), .. }) = &*call.receiver else { return None };
    let krate = actor_crate();
    let native = quote_spanned!(text.span()=> (const { #krate::BoundedString::literal(#text) }));
    (call.method == "into" && call.args.is_empty()).then(|| ExprKind::NewText(text.value(), native))
}

/// Whether it is `Default::default()`.
pub(super) fn is_bare_default(call: &ExprCall) -> bool {
    let Syntax::Path(function) = &*call.func else { return false };
    let mut names = function.path.segments.iter().rev().map(|segment| &segment.ident);
    names.next().is_some_and(|name| name == "default") && names.next().is_some_and(|name| name == "Default")
}

/// `BoundedVec::new()`, `BoundedString::new()`, `BoundedString::literal("text")` and `Type::default()`.
pub(super) fn constructor(call: &ExprCall, path: &Path) -> Result<Option<ExprKind>> {
    let mut segments = path.segments.iter().rev();
    let (Some(function), Some(owner)) = (segments.next(), segments.next()) else { return Ok(None) };
    let (ty, name) = (owner.ident.to_string(), function.ident.to_string());
    let args: Vec<&Syntax> = call.args.iter().collect();
    let native = call.to_token_stream();
    let kind = match (ty.as_str(), name.as_str(), &args[..]) {
        ("BoundedVec", "new" | "default", []) => ExprKind::NewVector(native.clone()),
        ("BoundedString", "new" | "default", []) => ExprKind::NewText(String::new(), native.clone()),
        ("BoundedString", "literal", [Syntax::Lit(ExprLit { lit: Lit::Str(text), .. })]) => {
            let native = quote_spanned!(call.span()=> (const { #native }));
            let is_inferred = owner.arguments.is_empty();
            return Ok(Some(if is_inferred {
                ExprKind::NewText(text.value(), native)
            } else {
                ExprKind::Constant(native)
            }));
        }
        ("BoundedVec", ..) => {
            return refuse(path, "in a handler, start from `BoundedVec::new()` and `push` the elements");
        }
        ("BoundedString", ..) => {
            return refuse(
                path,
                "in a handler, write `\"text\".into()`, or start from `BoundedString::new()` and `push_str`",
            );
        }
        (_, "default", []) if is_type(&owner.ident) && ty != "Default" && super::allocates(&ty).is_none() => {
            return Ok(Some(ExprKind::Constant(native)));
        }
        _ => return Ok(None),
    };
    // With its parameters written, the type needs no inference.
    Ok(Some(if owner.arguments.is_empty() { kind } else { ExprKind::Constant(native) }))
}
