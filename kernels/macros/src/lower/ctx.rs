//! Calls of `Ctx`, by the table in `ringfleet_ir::ctx`.

use proc_macro2::Ident;
use quote::{ToTokens, quote_spanned};
use ringfleet_ir::ctx::{self, Kind};
use syn::spanned::Spanned;
use syn::{Expr as Syntax, ExprLit, Lit, Path, Result};

use super::{Lowering, expr, is_type, refuse};
use crate::ir::{Expr, ExprKind};
use crate::paths::actor_crate;
use crate::tree::is_constant;

impl Lowering<'_> {
    pub(super) fn ctx_call(&mut self, ctx: Ident, syntax: &syn::ExprMethodCall) -> Result<ExprKind> {
        let name = syntax.method.clone();
        let Some((at, call)) = ctx::find(&name.to_string()) else {
            let all: Vec<&str> = ctx::CALLS.iter().filter(|call| call.is_method()).map(|call| call.name).collect();
            return refuse(&name, format!("`Ctx` has no method `{name}`; it has {}", all.join(", ")));
        };
        if self.known.is_free && call.sends() {
            return refuse(&name, "a `#[device_fn]` cannot send: return the message, and send it from the handler");
        }
        if syntax.args.len() != call.params.len() {
            return refuse(&name, format!("`ctx.{name}` takes {} arguments", call.params.len()));
        }
        let (mut args, mut message) = (Vec::new(), None);
        for (arg, param) in syntax.args.iter().zip(call.params) {
            args.push(match param {
                Kind::Topic => topic(arg)?,
                Kind::Set => set(arg)?,
                Kind::Table => table(arg)?,
                Kind::Features => self.by_reference(&name, arg, "features")?,
                Kind::Message | Kind::Timer => {
                    let value = self.by_reference(&name, arg, "message")?;
                    message = self.message_type(&value);
                    value
                }
                _ => self.expr(arg)?,
            });
            if let (Kind::Timer, Some(last)) = (param, message.as_ref().and_then(|path| path.segments.last()))
                && !self.known.handled.contains(&last.ident.to_string())
            {
                let (actor, message) = (self.known.actor, &last.ident);
                return refuse(
                    arg,
                    format!("a timer sends to the actor itself, and `{actor}` has no handler for `{message}`"),
                );
            }
        }
        self.sends.extend(message.clone());
        self.width.is_wide |= call.gives == Kind::Scratch;
        Ok(ExprKind::Ctx { ctx, call: (at, call), name, args, message })
    }

    fn by_reference(&mut self, call: &Ident, syntax: &Syntax, what: &str) -> Result<Expr> {
        match syntax {
            Syntax::Reference(reference) if reference.mutability.is_none() => self.reference(reference),
            // A name may be a reference already.
            Syntax::Path(_) => self.expr(syntax),
            _ => refuse(syntax, format!("`ctx.{call}` takes the {what} by reference: put `&` before it")),
        }
    }

    /// The type of a message, where the text names it. Otherwise the program infers it.
    fn message_type(&self, message: &Expr) -> Option<Path> {
        match &message.kind {
            ExprKind::Ref { value, .. } => self.message_type(value),
            ExprKind::Struct { path, .. } => Some(path.clone()),
            ExprKind::Path(path) => {
                let name = path.get_ident()?;
                let known = self.scope.messages.iter().rev().find(|(known, _)| known == name);
                let is_unit_struct = is_type(name) && (!is_constant(name) || name.to_string().len() == 1);
                known.map(|(_, message)| message.clone()).or_else(|| is_unit_struct.then(|| path.clone()))
            }
            _ => None,
        }
    }
}

fn constant(syntax: &Syntax) -> Option<&Path> {
    match syntax {
        Syntax::Path(path) if path.path.segments.last().is_some_and(|last| is_type(&last.ident)) => Some(&path.path),
        _ => None,
    }
}

/// A topic is a constant, so that the type's report can list it.
fn topic(syntax: &Syntax) -> Result<Expr> {
    match constant(syntax) {
        Some(path) => expr(ExprKind::Topic(path.clone()), syntax.span()),
        None => {
            refuse(syntax, "a topic must be a constant: declare `const NAME: Topic<Message> = Topic::new(\"name\");`")
        }
    }
}

/// A table is a constant, so that a node knows what to load before a handler runs.
fn table(syntax: &Syntax) -> Result<Expr> {
    match constant(syntax) {
        Some(path) => expr(ExprKind::Table(path.clone()), syntax.span()),
        None => refuse(syntax, "a table must be a constant: declare `const NAME: Table<Row> = Table::new(\"name\");`"),
    }
}

fn set(syntax: &Syntax) -> Result<Expr> {
    let span = syntax.span();
    if let Some(path) = constant(syntax) {
        return expr(ExprKind::Set(path.to_token_stream()), span);
    }
    if let Syntax::Call(call) = syntax
        && let Syntax::Path(function) = &*call.func
        && call.args.iter().all(|arg| matches!(arg, Syntax::Lit(ExprLit { lit: Lit::Str(_), .. })))
    {
        let (mut actor, args, krate) = (function.path.clone(), &call.args, actor_crate());
        let name = actor.segments.pop().map(|last| last.ident);
        actor.segments.pop_punct();
        if let Some(name) = name.filter(|name| !actor.segments.is_empty() && (name == "all" || name == "all_in")) {
            return expr(ExprKind::Set(quote_spanned!(span=> <#actor as #krate::AnyActor>::#name(#args))), span);
        }
    }
    refuse(syntax, "the target of a broadcast is `Type::all()` or `Type::all_in(\"set-name\")`")
}
