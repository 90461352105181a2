//! From the text of one function to the checked form.
//!
//! Everything that is not listed here is refused, at its place in the user's text and with what to write instead. All errors of a
//! function are reported together where that makes sense: statement by statement.

use proc_macro2::{Ident, Span};
use quote::{ToTokens, quote_spanned};
use syn::spanned::Spanned;
use syn::{Error, Expr as Syntax, Lit, Pat, Path, Result, UnOp};

use crate::calls::recursion;
use crate::fields::push;
use crate::ir::{Arm, AssignOp, Block, CheckedOp, Expr, ExprKind, Let, Over, Receiver, Stmt, WidthNeeds};
use crate::math;
use crate::methods::{self, Method};
use crate::patterns;
use crate::types::{self, Place};

mod bounded;
mod ctx;
mod parallel;
mod stencil;
mod sugar;
mod summary;

/// The error for a literal that handlers do not have.
pub const OTHER_LITERALS: &str = "this kind of literal is not supported in a handler: use a number, `b'x'` or a string";

/// The functions that may be called by name.
pub struct Known<'a> {
    /// The actor type's name.
    pub actor: &'a Ident,
    /// Helpers and their receivers.
    pub helpers: &'a [(Ident, Receiver)],
    /// Handlers: they may not be called.
    pub handlers: &'a [Ident],
    /// The names of the messages that they handle.
    pub handled: &'a [String],
    /// What is read is a free function, and `actor` its name.
    pub is_free: bool,
}

/// Reads one function.
pub struct Lowering<'a> {
    pub known: &'a Known<'a>,
    /// The parameter of type `&mut Ctx`.
    pub ctx: Option<Ident>,
    pub scope: Scope,
    pub calls: Vec<Ident>,
    pub sends: Vec<Path>,
    pub width: WidthNeeds,
}

/// What the text says about the names that are in scope.
#[derive(Clone)]
pub struct Scope {
    /// Names with the message they hold: the handler's parameter, and locals made by a struct literal.
    pub messages: Vec<(Ident, Path)>,
    /// Names that a `let` has bound to a reference.
    pub references: Vec<Ident>,
    /// Parameters and locals that are `&mut` references.
    pub mutable: Vec<Ident>,
}

/// What is written instead of `helper(&self)`, and of `free(&self)`.
const HELPER: &str = "make the helper a method: `self.helper(..)`";
const FREE: &str = "a free function has no `self`: pass the fields as parameters";

const NO_OPTION: &str =
    "a handler cannot construct an `Option`, only unpack one that a method returns; use a sentinel value or a `bool`";

/// Functions and modules have lower-case names, types and their variants have not.
fn is_type(name: &Ident) -> bool {
    name.to_string().starts_with(char::is_uppercase)
}

/// An error that underlines all of `tokens`.
fn refuse<T>(tokens: impl ToTokens, text: impl std::fmt::Display) -> Result<T> {
    Err(Error::new_spanned(tokens, text))
}

fn expr(kind: ExprKind, span: Span) -> Result<Expr> {
    Ok(Expr { kind, span })
}

impl Lowering<'_> {
    /// Forgets afterwards what `read` has bound.
    fn scoped<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let outer = self.scope.clone();
        let result = read(self);
        self.scope = outer;
        result
    }

    pub fn block(&mut self, block: &syn::Block) -> Result<Block> {
        self.scoped(|lowering| lowering.stmts(block))
    }

    fn stmts(&mut self, block: &syn::Block) -> Result<Block> {
        let mut stmts = Vec::new();
        let mut errors = None;
        for stmt in &block.stmts {
            match self.stmt(stmt) {
                Ok(stmt) => stmts.push(stmt),
                Err(error) => push(&mut errors, error),
            }
        }
        match errors {
            Some(errors) => Err(errors),
            None => Ok(Block { stmts }),
        }
    }

    fn stmt(&mut self, stmt: &syn::Stmt) -> Result<Stmt> {
        match stmt {
            syn::Stmt::Local(local) => self.local(local),
            syn::Stmt::Expr(syntax, semi) => Ok(Stmt::Expr { expr: self.boxed(syntax)?, semi: semi.is_some() }),
            syn::Stmt::Macro(stmt) => {
                Ok(Stmt::Expr { expr: Box::new(self.macro_call(&stmt.mac)?), semi: stmt.semi_token.is_some() })
            }
            syn::Stmt::Item(item) => refuse(item, "items cannot be declared inside a handler: move it out"),
        }
    }

    fn local(&mut self, local: &syn::Local) -> Result<Stmt> {
        let (pat, ty) = match &local.pat {
            Pat::Type(typed) => (&*typed.pat, Some(&*typed.ty)),
            pat => (pat, None),
        };
        if let Some(ty) = ty {
            types::check(ty, Place::Value)?;
        }
        let (init, otherwise) = match &local.init {
            None => (None, None),
            Some(init) => {
                let otherwise = match &init.diverge {
                    None => None,
                    Some((_, syntax)) => match &**syntax {
                        Syntax::Block(block) => Some(self.block(&block.block)?),
                        other => return refuse(other, "`else` has a block"),
                    },
                };
                let value = match &*init.expr {
                    Syntax::Reference(reference) => self.reference(reference)?,
                    other => self.expr(other)?,
                };
                (Some(value), otherwise)
            }
        };
        let is_mutable = match init.as_ref().map(|init| &init.kind) {
            Some(ExprKind::Ref { mutable, .. }) => *mutable,
            Some(ExprKind::Path(path)) => self.scope.mutable.iter().any(|name| path.is_ident(name)),
            _ => false,
        };
        self.bind(pat)?;
        if let (Pat::Ident(name), true) = (pat, is_mutable) {
            self.scope.mutable.push(name.ident.clone());
        }
        match (pat, init.as_ref().map(|init| &init.kind)) {
            (Pat::Ident(name), Some(ExprKind::Struct { path, .. })) => {
                self.scope.messages.push((name.ident.clone(), path.clone()));
            }
            (Pat::Ident(name), Some(ExprKind::Ref { .. })) => self.scope.references.push(name.ident.clone()),
            _ => {}
        }
        Ok(Stmt::Let(Box::new(Let { pat: pat.clone(), ty: ty.cloned(), init, otherwise })))
    }

    /// Checks a pattern; the names in it hide what they meant before.
    fn bind(&mut self, pat: &Pat) -> Result<()> {
        let mut names = Vec::new();
        patterns::check(pat, &mut names)?;
        for name in names {
            if self.ctx.as_ref() == Some(&name) {
                return refuse(&name, format!("`{name}` is the `Ctx` of this function: use another name"));
            }
            self.scope.messages.retain(|(known, _)| *known != name);
            self.scope.references.retain(|known| *known != name);
            self.scope.mutable.retain(|known| *known != name);
        }
        Ok(())
    }

    fn boxed(&mut self, syntax: &Syntax) -> Result<Box<Expr>> {
        Ok(Box::new(self.expr(syntax)?))
    }

    fn reference(&mut self, reference: &syn::ExprReference) -> Result<Expr> {
        let value = self.boxed(&reference.expr)?;
        expr(ExprKind::Ref { mutable: reference.mutability.is_some(), value }, reference.span())
    }

    /// An operand of arithmetic. As in Rust, a reference to a number stands for the number.
    fn number(&mut self, syntax: &Syntax) -> Result<Expr> {
        let value = self.expr(syntax)?;
        match &value.kind {
            ExprKind::Path(path) if self.scope.references.iter().any(|name| path.is_ident(name)) => {
                let span = value.span;
                expr(ExprKind::Deref(Box::new(value)), span)
            }
            _ => Ok(value),
        }
    }

    fn all<'s>(&mut self, list: impl IntoIterator<Item = &'s Syntax>) -> Result<Vec<Expr>> {
        list.into_iter().map(|syntax| self.expr(syntax)).collect()
    }

    pub fn expr(&mut self, syntax: &Syntax) -> Result<Expr> {
        if let Some(plain) = sugar::expand(syntax)? {
            return self.expr(&plain);
        }
        let span = syntax.span();
        let kind = match syntax {
            Syntax::Paren(paren) => return self.expr(&paren.expr),
            Syntax::Group(group) => return self.expr(&group.expr),
            Syntax::Lit(lit) => literal(&lit.lit, false)?,
            Syntax::Path(path) => self.path(path)?,
            Syntax::Field(field) => ExprKind::Field { base: self.base(&field.base)?, member: field.member.clone() },
            Syntax::Index(index) => ExprKind::Index {
                base: self.base(sugar::without_as_bytes(&index.expr))?,
                index: self.index(&index.index)?,
            },
            Syntax::Unary(unary) => self.unary(unary)?,
            Syntax::Binary(binary) => self.binary(binary)?,
            Syntax::Assign(assign) => {
                let value = self.boxed(&assign.right)?;
                ExprKind::Assign { place: self.place(&assign.left)?, value }
            }
            Syntax::Cast(cast) => {
                if !types::is_scalar(&cast.ty) {
                    return refuse(&cast.ty, "`as` can only cast to a number or `bool`");
                }
                ExprKind::Cast { value: self.boxed(&cast.expr)?, ty: (*cast.ty).clone() }
            }
            Syntax::MethodCall(call) => self.method(call)?,
            Syntax::Call(call) => self.call(call)?,
            Syntax::Struct(literal) => self.struct_literal(literal)?,
            Syntax::Tuple(tuple) => ExprKind::Tuple(self.all(&tuple.elems)?),
            Syntax::Array(array) => ExprKind::Array(self.all(&array.elems)?),
            Syntax::Repeat(repeat) => {
                ExprKind::Repeat { element: self.boxed(&repeat.expr)?, len: self.constant(&repeat.len)? }
            }
            Syntax::Block(block) => {
                if let Some(label) = &block.label {
                    return refuse(label, "labelled blocks are not supported: use a loop or a helper with `return`");
                }
                ExprKind::Block(self.block(&block.block)?)
            }
            Syntax::If(branch) => self.branch(branch)?,
            Syntax::Match(matching) => self.matching(matching)?,
            Syntax::While(looping) => self.scoped(|lowering| {
                let cond = lowering.condition(&looping.cond)?;
                Ok(ExprKind::While { label: label(&looping.label), cond, body: lowering.block(&looping.body)? })
            })?,
            Syntax::Loop(looping) => ExprKind::Loop { label: label(&looping.label), body: self.block(&looping.body)? },
            Syntax::ForLoop(looping) => self.scoped(|lowering| lowering.for_loop(looping))?,
            Syntax::Break(leave) => {
                let value = leave.expr.as_ref().map(|value| self.boxed(value)).transpose()?;
                ExprKind::Break { label: leave.label.clone(), value }
            }
            Syntax::Continue(next) => ExprKind::Continue { label: next.label.clone() },
            Syntax::Return(leave) => ExprKind::Return(leave.expr.as_ref().map(|value| self.boxed(value)).transpose()?),
            Syntax::Reference(reference) => {
                return refuse(reference.and_token, "a reference can only be an argument or the value of a `let`");
            }
            Syntax::Macro(call) => return self.macro_call(&call.mac),
            other => return refuse(other, not_in_the_subset(other)),
        };
        expr(kind, span)
    }

    fn macro_call(&mut self, mac: &syn::Macro) -> Result<Expr> {
        let name = mac.path.segments.last().map(|last| last.ident.to_string()).unwrap_or_default();
        if mac.path.segments.len() == 2 && mac.path.segments[0].ident == "stencil" {
            return self.expr(&stencil::expand(&name, mac)?);
        }
        let instead = match name.as_str() {
            "assert" | "assert_eq" | "assert_ne" | "debug_assert" | "panic" | "unreachable" | "todo"
            | "unimplemented" => "write an `if` and `ctx.fail(code)`",
            "println" | "print" | "eprintln" | "dbg" | "format" | "write" => "publish a message",
            "vec" => "use an array or a `BoundedVec`",
            "matches" => return self.expr(&sugar::matches(mac)?),
            _ => "write out its expansion",
        };
        refuse(&mac.path, format!("macros are not supported in a handler: instead of `{name}!`, {instead}"))
    }

    /// What `.field` or `[index]` is applied to: `self` may stand there alone.
    fn base(&mut self, syntax: &Syntax) -> Result<Box<Expr>> {
        match syntax {
            Syntax::Path(path) if path.path.is_ident("self") => {
                Ok(Box::new(expr(ExprKind::Path(path.path.clone()), path.span())?))
            }
            other => self.boxed(other),
        }
    }

    fn index(&mut self, syntax: &Syntax) -> Result<Box<Expr>> {
        if let Syntax::Range(range) = syntax {
            return refuse(range, "slices are not supported: use one index at a time");
        }
        self.boxed(syntax)
    }

    fn place(&mut self, syntax: &Syntax) -> Result<Box<Expr>> {
        match syntax {
            Syntax::Path(_) | Syntax::Field(_) | Syntax::Index(_) => self.boxed(syntax),
            Syntax::Unary(unary) if matches!(unary.op, UnOp::Deref(_)) => self.boxed(syntax),
            Syntax::Paren(paren) => self.place(&paren.expr),
            Syntax::Tuple(tuple) => refuse(tuple, "assign to one place at a time"),
            Syntax::Infer(infer) => refuse(infer, "write `let _ = ..`"),
            other => refuse(other, "only locals, fields and elements of arrays can be assigned to"),
        }
    }

    fn path(&mut self, path: &syn::ExprPath) -> Result<ExprKind> {
        if path.qself.is_some() {
            return refuse(path, "write the type itself");
        }
        if let Some(ident) = path.path.get_ident() {
            if ident == "self" {
                return refuse(path, "`self` can only be used to access a field or call a helper");
            }
            if self.ctx.as_ref() == Some(ident) {
                return refuse(
                    path,
                    format!("`{ident}` can only be used to call its methods, or be passed to a helper"),
                );
            }
            let name = ident.to_string();
            if name == "None" {
                return refuse(path, NO_OPTION);
            }
            return Ok(ExprKind::Path(path.path.clone()));
        }
        match path.path.segments.last() {
            // A constant or a variant; rustc resolves it.
            Some(last) if last.ident.to_string().starts_with(|c: char| c.is_ascii_uppercase()) => {
                Ok(ExprKind::Path(path.path.clone()))
            }
            _ => refuse(
                path,
                "a path must be a constant or a variant, such as `u32::MAX`, `Self::LIMIT` or `Mode::Open`",
            ),
        }
    }

    fn constant(&mut self, syntax: &Syntax) -> Result<Box<Expr>> {
        match syntax {
            Syntax::Lit(_) | Syntax::Path(_) => self.boxed(syntax),
            other => refuse(other, "an array length must be a literal or a constant"),
        }
    }

    fn unary(&mut self, unary: &syn::ExprUnary) -> Result<ExprKind> {
        match (&unary.op, &*unary.expr) {
            (UnOp::Neg(_), Syntax::Lit(lit)) => literal(&lit.lit, true),
            (UnOp::Neg(_), value) => Ok(ExprKind::Neg(self.boxed(value)?)),
            (UnOp::Not(_), value) => Ok(ExprKind::Not(self.boxed(value)?)),
            (UnOp::Deref(_), value) => match value {
                Syntax::Path(path) if path.path.is_ident("self") => {
                    refuse(unary, "`self` can only be used to access a field or call a helper")
                }
                Syntax::Path(_) => Ok(ExprKind::Deref(self.boxed(value)?)),
                other => refuse(other, "`*` applies only to the name of a reference"),
            },
            _ => refuse(unary, "this operator is not supported in a handler"),
        }
    }

    fn binary(&mut self, binary: &syn::ExprBinary) -> Result<ExprKind> {
        let bits =
            matches!(binary.op, syn::BinOp::BitAndAssign(_) | syn::BinOp::BitOrAssign(_) | syn::BinOp::BitXorAssign(_));
        if bits || assign_op(&binary.op).is_some() {
            let op = assign_op(&binary.op).map_or(AssignOp::Bits(binary.op), AssignOp::Checked);
            let value = Box::new(self.number(&binary.right)?);
            return Ok(ExprKind::AssignOp { op, place: self.place(&binary.left)?, value });
        }
        if let Some(op) = checked_op(&binary.op) {
            return Ok(ExprKind::Checked {
                op,
                operands: vec![self.number(&binary.left)?, self.number(&binary.right)?],
            });
        }
        let (left, right) = (Box::new(self.compared(&binary.left)?), Box::new(self.compared(&binary.right)?));
        Ok(ExprKind::Binary { op: binary.op, left, right })
    }

    fn condition(&mut self, syntax: &Syntax) -> Result<Box<Expr>> {
        let Syntax::Let(cond) = syntax else { return self.boxed(syntax) };
        let value = Box::new(self.compared(&cond.expr)?);
        self.bind(&cond.pat)?;
        Ok(Box::new(expr(ExprKind::LetCond { pat: (*cond.pat).clone(), value }, cond.span())?))
    }

    fn branch(&mut self, branch: &syn::ExprIf) -> Result<ExprKind> {
        let (cond, then) =
            self.scoped(|lowering| Ok((lowering.condition(&branch.cond)?, lowering.block(&branch.then_branch)?)))?;
        let otherwise = match &branch.else_branch {
            Some((_, syntax)) => Some(self.boxed(syntax)?),
            None => None,
        };
        Ok(ExprKind::If { cond, then, otherwise })
    }

    fn matching(&mut self, matching: &syn::ExprMatch) -> Result<ExprKind> {
        let value = Box::new(self.compared(&matching.expr)?);
        let read = |lowering: &mut Self, arm: &syn::Arm| {
            let (pat, guard) = match &arm.pat {
                syn::Pat::Guard(guarded) => (&*guarded.pat, Some(&guarded.guard)),
                pat => (pat, None),
            };
            lowering.bind(pat)?;
            let guard = guard.map(|guard| lowering.expr(guard)).transpose()?;
            Ok(Arm { pat: pat.clone(), guard, body: lowering.expr(&arm.body)? })
        };
        let arms =
            matching.arms.iter().map(|arm| self.scoped(|lowering| read(lowering, arm))).collect::<Result<_>>()?;
        Ok(ExprKind::Match { value, arms })
    }

    fn for_loop(&mut self, looping: &syn::ExprForLoop) -> Result<ExprKind> {
        if let Some(ranges) = parallel::ranges_of(looping) {
            return self.parallel(looping, ranges);
        }
        let mut over = &*looping.expr;
        while let Syntax::Paren(paren) = over {
            over = &paren.expr;
        }
        let over = match over {
            Syntax::Range(range) => {
                let (Some(from), Some(to)) = (&range.start, &range.end) else {
                    return refuse(range, "a `for` range needs both bounds: write `from..to`");
                };
                let inclusive = matches!(range.limits, syn::RangeLimits::Closed(_));
                Over::Range { from: self.boxed(from)?, to: self.boxed(to)?, inclusive }
            }
            other => Over::Array(self.boxed(other)?),
        };
        self.bind(&looping.pat)?;
        Ok(ExprKind::For {
            label: label(&looping.label),
            pat: (*looping.pat).clone(),
            over,
            body: self.block(&looping.body)?,
        })
    }

    fn struct_literal(&mut self, literal: &syn::ExprStruct) -> Result<ExprKind> {
        let fields = literal
            .fields
            .iter()
            .map(|field| Ok((field.member.clone(), self.expr(&field.expr)?)))
            .collect::<Result<_>>()?;
        let path = literal.path.clone();
        let base = match literal.rest.as_deref() {
            None => None,
            Some(Syntax::Call(call)) if bounded::is_bare_default(call) => {
                let default = quote_spanned!(call.span()=> <#path as ::core::default::Default>::default());
                Some(Box::new(expr(ExprKind::Constant(default), call.span())?))
            }
            Some(base) => Some(self.boxed(base)?),
        };
        Ok(ExprKind::Struct { path, fields, base })
    }

    fn call(&mut self, call: &syn::ExprCall) -> Result<ExprKind> {
        let Syntax::Path(function) = &*call.func else {
            return refuse(&call.func, "function values are not supported: call a helper by its name");
        };
        let path = &function.path;
        let segments: Vec<&Ident> = path.segments.iter().map(|segment| &segment.ident).collect();
        let Some((name, owner)) = segments.split_last() else {
            return refuse(call, "call a helper by its name");
        };
        if self.known.is_free && owner.is_empty() && **name == *self.known.actor {
            return refuse(function, recursion(&name.to_string(), &name.to_string()));
        }
        let own = matches!(owner, [owner] if **owner == "Self" || *owner == self.known.actor) && !self.known.is_free;
        if own && let Some((_, receiver)) = self.known.helpers.iter().find(|(helper, _)| helper == *name) {
            if *receiver != Receiver::None {
                return refuse(function, format!("write `self.{name}(..)`"));
            }
            self.calls.push((*name).clone());
            return Ok(ExprKind::Helper { on: None, name: (*name).clone(), args: self.arguments(&call.args, HELPER)? });
        }
        // Another function of a module of that name is one for devices, or not there.
        let is_single = matches!(owner, [.., math, width] if **math == "math" && **width == "f32");
        if (is_single || owner.last().is_some_and(|owner| **owner == "math"))
            && let Some((_, args)) = math::FUNCTIONS.iter().find(|(known, _)| **name == known)
        {
            return self.math(call, path, name, *args, is_single);
        }
        if let Some(owner) = owner.last()
            && is_type(owner)
            && (**name == "at" || **name == "in_set")
        {
            return self.actor_reference(call, path, name);
        }
        if owner.last().is_some_and(|owner| is_type(owner)) && (**name == "from_f32" || **name == "from_bits") {
            return self.narrow(call, path, name);
        }
        if let [owner] = owner
            && types::is_scalar_name(owner)
            && (**name == "from" || **name == "from_bits")
        {
            let args = self.all(&call.args)?;
            return Ok(ExprKind::Convert { function: path.clone(), args });
        }
        if let [owner] = owner
            && types::is_scalar_name(owner)
        {
            let instead = match methods::lookup(&name.to_string()) {
                Method::Refused(advice) => format!("`{name}` does not run on a device: {advice}"),
                _ => format!("write it as a method: `a.{name}(..)`"),
            };
            return refuse(function, instead);
        }
        if let Some(kind) = bounded::constructor(call, path)? {
            return Ok(kind);
        }
        if **name == "Some" {
            return refuse(call, NO_OPTION);
        }
        if let Some(arguments) = path.segments.iter().find(|segment| !segment.arguments.is_empty()) {
            return refuse(&arguments.arguments, "generic calls are not supported in a handler");
        }
        let first = segments[0];
        if ["std", "core", "alloc"].iter().any(|library| first == library) {
            return refuse(
                function,
                format!(
                    "`{name}` of the standard library does not run on a device: use a method of a number, such as `a.max(b)`, \
                     or a function with `#[device_fn]`; your own module `{first}` is `self::{first}`"
                ),
            );
        }
        if let Some(advice) = owner.last().and_then(|owner| allocates(&owner.to_string())) {
            return refuse(function, advice);
        }
        if **name == "default" {
            return refuse(function, "name the type, as in `Point::default()`");
        }
        // `#[reduction]` and `#[summary]` give their structs such functions.
        let is_generated =
            **name == "__merge" || **name == "__use_all" || crate::summary::changes(name).is_some() && !own;
        if segments.iter().any(|segment| is_type(segment)) && !is_generated {
            let instead = match self.known.is_free {
                true => format!("write a free `fn {name}(..)` with `#[device_fn]`"),
                false => format!(
                    "write `fn {name}(..)` here and call `Self::{name}(..)`, or a free function with `#[device_fn]`"
                ),
            };
            return refuse(function, format!("`{name}` belongs to a type, and does not run on a device: {instead}"));
        }
        self.width.free_calls.push(path.clone());
        // rustc says of a function without `#[device_fn]` that it is to be written above it.
        Ok(ExprKind::Free { path: path.clone(), args: self.arguments(&call.args, FREE)? })
    }

    fn math(
        &mut self,
        call: &syn::ExprCall,
        path: &Path,
        name: &Ident,
        args: usize,
        is_single: bool,
    ) -> Result<ExprKind> {
        if call.args.len() != args {
            let (module, ty) = if is_single { ("math::f32", "f32") } else { ("math", "f64") };
            return refuse(call, format!("`{module}::{name}` takes {args} of `{ty}`"));
        }
        let mut module = path.clone();
        module.segments.pop();
        module.segments.pop_punct();
        let name = if is_single { Ident::new(&format!("{name}_f32"), name.span()) } else { name.clone() };
        Ok(ExprKind::Math { module, name, args: self.all(&call.args)? })
    }

    /// A constructor of a narrow float. rustc checks that the type is one, so it may be an alias.
    fn narrow(&mut self, call: &syn::ExprCall, path: &Path, name: &Ident) -> Result<ExprKind> {
        if call.args.len() != 1 {
            return refuse(call, format!("`{name}` takes 1 argument"));
        }
        let mut ty = path.clone();
        ty.segments.pop();
        ty.segments.pop_punct();
        Ok(ExprKind::Narrow { ty, name: name.clone(), value: self.boxed(&call.args[0])? })
    }

    fn actor_reference(&mut self, call: &syn::ExprCall, path: &Path, name: &Ident) -> Result<ExprKind> {
        let mut args = Vec::new();
        for (at, syntax) in call.args.iter().enumerate() {
            match syntax {
                Syntax::Lit(lit) if name == "in_set" && at == 0 => match &lit.lit {
                    Lit::Str(_) => {
                        args.push(expr(ExprKind::Lit { negative: false, lit: lit.lit.clone() }, lit.span())?);
                    }
                    other => return refuse(other, "the set name must be a string literal"),
                },
                other if name == "in_set" && at == 0 => {
                    return refuse(other, "the set name must be a string literal");
                }
                other => args.push(self.expr(other)?),
            }
        }
        Ok(ExprKind::Actor { function: path.clone(), args })
    }

    /// Arguments of a function: references and the `Ctx` may stand here, `self` may not: what is written instead.
    fn arguments<'s>(&mut self, args: impl IntoIterator<Item = &'s Syntax>, instead: &str) -> Result<Vec<Expr>> {
        args.into_iter()
            .map(|syntax| match syntax {
                Syntax::Reference(reference) => match &*reference.expr {
                    Syntax::Path(path) if path.path.is_ident("self") => refuse(reference, instead),
                    _ => self.reference(reference),
                },
                Syntax::Path(path) if self.ctx.is_some() && path.path.get_ident() == self.ctx.as_ref() => {
                    expr(ExprKind::Path(path.path.clone()), path.span())
                }
                other => self.expr(other),
            })
            .collect()
    }

    fn method(&mut self, call: &syn::ExprMethodCall) -> Result<ExprKind> {
        let name = &call.method;
        if let Some(turbofish) = &call.turbofish {
            return refuse(turbofish, "generic calls are not supported in a handler");
        }
        if let Syntax::Path(receiver) = &*call.receiver
            && let Some(ident) = receiver.path.get_ident()
        {
            if ident == "self" {
                return self.own_method(call, receiver.path.clone());
            }
            if self.ctx.as_ref() == Some(ident) {
                let ident = ident.clone();
                return self.ctx_call(ident, call);
            }
        }
        if let Some(text) = bounded::literal_into(call) {
            return Ok(text);
        }
        if let Some(summary) = self.summary_call(call)? {
            return Ok(summary);
        }
        let wants = |args: usize| {
            if call.args.len() == args {
                return Ok(());
            }
            refuse(name, format!("`{name}` takes {args} arguments"))
        };
        let method = methods::lookup(&name.to_string());
        if let (Method::Refused(advice), true) = (&method, is_range(&call.receiver)) {
            return refuse(name, format!("`{name}` does not run on a device: {advice}"));
        }
        // In a chain of methods the first that is refused says what to write instead of the chain.
        let receiver = if name == "len" { sugar::without_as_bytes(&call.receiver) } else { &call.receiver };
        let receiver = Box::new(self.number(receiver)?);
        match method {
            Method::Bounded(method) => {
                wants(method.params.len())?;
                Ok(ExprKind::Bounded {
                    receiver,
                    method,
                    name: name.clone(),
                    args: self.bounded_arguments(&method, call)?,
                })
            }
            Method::Plain { args } => {
                wants(args)?;
                Ok(ExprKind::Method { receiver, name: name.clone(), args: self.all(&call.args)? })
            }
            Method::Checked { op, args } => {
                wants(args)?;
                let mut operands = vec![*receiver];
                operands.extend(self.all(&call.args)?);
                Ok(ExprKind::Checked { op, operands })
            }
            Method::Refused(advice) => refuse(name, format!("`{name}` does not run on a device: {advice}")),
        }
    }

    fn own_method(&mut self, call: &syn::ExprMethodCall, on: Path) -> Result<ExprKind> {
        let name = &call.method;
        if self.known.handlers.iter().any(|handler| handler == name) {
            return refuse(name, format!("`{name}` is a handler: put what both need into a helper"));
        }
        match self.known.helpers.iter().find(|(helper, _)| helper == name) {
            Some((_, Receiver::None)) => refuse(name, format!("write `Self::{name}(..)`")),
            Some(_) => {
                self.calls.push(name.clone());
                Ok(ExprKind::Helper { on: Some(on), name: name.clone(), args: self.arguments(&call.args, HELPER)? })
            }
            None => refuse(
                name,
                format!(
                    "`{name}` is not a helper of this impl: only those run on a device; write `fn {name}(&self, ..)` here"
                ),
            ),
        }
    }
}

fn is_range(syntax: &Syntax) -> bool {
    match syntax {
        Syntax::Paren(paren) => is_range(&paren.expr),
        other => matches!(other, Syntax::Range(_)),
    }
}

/// What is said of functions of these types, if they allocate.
fn allocates(ty: &str) -> Option<&'static str> {
    match ty {
        "Vec" | "VecDeque" | "HashMap" | "HashSet" | "BTreeMap" | "BTreeSet" | "Box" | "Rc" | "Arc" => {
            Some("handlers cannot allocate: use a `BoundedVec`")
        }
        "String" => Some("handlers cannot allocate: use a `BoundedString`"),
        _ => None,
    }
}

fn label(label: &Option<syn::Label>) -> Option<syn::Lifetime> {
    label.as_ref().map(|label| label.name.clone())
}

fn literal(lit: &Lit, negative: bool) -> Result<ExprKind> {
    match lit {
        Lit::Int(_) | Lit::Float(_) | Lit::Bool(_) | Lit::Byte(_) => Ok(ExprKind::Lit { negative, lit: lit.clone() }),
        Lit::Str(text) => refuse(
            text,
            "a string literal can only be compared or passed to a string method; to store it, add `.into()`",
        ),
        other => refuse(other, OTHER_LITERALS),
    }
}

fn checked_op(op: &syn::BinOp) -> Option<CheckedOp> {
    Some(match op {
        syn::BinOp::Add(_) => CheckedOp::Add,
        syn::BinOp::Sub(_) => CheckedOp::Sub,
        syn::BinOp::Mul(_) => CheckedOp::Mul,
        syn::BinOp::Div(_) => CheckedOp::Div,
        syn::BinOp::Rem(_) => CheckedOp::Rem,
        syn::BinOp::Shl(_) => CheckedOp::Shl,
        syn::BinOp::Shr(_) => CheckedOp::Shr,
        _ => return None,
    })
}

fn assign_op(op: &syn::BinOp) -> Option<CheckedOp> {
    Some(match op {
        syn::BinOp::AddAssign(_) => CheckedOp::Add,
        syn::BinOp::SubAssign(_) => CheckedOp::Sub,
        syn::BinOp::MulAssign(_) => CheckedOp::Mul,
        syn::BinOp::DivAssign(_) => CheckedOp::Div,
        syn::BinOp::RemAssign(_) => CheckedOp::Rem,
        syn::BinOp::ShlAssign(_) => CheckedOp::Shl,
        syn::BinOp::ShrAssign(_) => CheckedOp::Shr,
        _ => return None,
    })
}

fn not_in_the_subset(syntax: &Syntax) -> &'static str {
    match syntax {
        Syntax::Closure(_) => {
            "only `retain`, `any`, `all` and `position` take a closure in a handler: write a helper function"
        }
        Syntax::Async(_) | Syntax::Await(_) => {
            "handlers cannot be `async` or await: send a message, or use `ctx.after`"
        }
        Syntax::Unsafe(_) => "`unsafe` is not allowed in a handler",
        Syntax::Try(_) => "`?` is not supported in a handler: write a `match` and `ctx.fail(code)`",
        Syntax::Range(_) => "a range can only be used in a `for` loop or a pattern",
        Syntax::Let(_) => "let chains are not supported: nest a second `if`",
        Syntax::Const(_) => "declare the constant outside the handler",
        Syntax::RawAddr(_) => "raw pointers are not supported in a handler: use the value itself",
        _ => "this expression is not supported in a handler",
    }
}
