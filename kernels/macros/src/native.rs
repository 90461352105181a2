//! The backend for CPU devices: from the checked form to Rust functions that return a `Fault` and cannot panic.
//!
//! Each function takes the fuel of the handling as one more parameter and gives `Result<_, Fault>`. Operations that may fail
//! become calls of `ringfleet_actor::ops` that record their line if they fail, followed by `?`. Sub-expressions keep the order in which Rust evaluates them; the
//! value of an assignment comes before its place, as in Rust.

use std::cell::{Cell, RefCell};

use proc_macro2::{Ident, Span, TokenStream, TokenTree};
use quote::{ToTokens, quote, quote_spanned};

use ringfleet_ir::{bounded, ctx};

use crate::ir::{AssignOp, Block, CheckedOp, Expr, ExprKind, Function, Let, Over, Param, Receiver, Role, Stmt};
use crate::tree::{is_constant, line};
use crate::vectors::{Facts, Plan};

mod copies;
mod parallel;

/// Emits functions of one actor.
pub struct Native {
    krate: TokenStream,
    /// The hidden parameter.
    fuel: Ident,
    /// Whether a parameter of the current function is named like a constant.
    shadows_constants: Cell<bool>,
    plan: Plan,
    /// The hidden parameter of a function with two copies.
    isa: Ident,
    within: RefCell<Within>,
}

/// Where the expression that is being emitted stands.
#[derive(Clone, Default)]
struct Within {
    function: Kind,
    /// In a loop, or in a function that a loop calls.
    is_repeated: bool,
    /// The condition under which the fuel of all loops has been checked on entry.
    counted: Option<TokenStream>,
}

#[derive(Clone, Copy, Default)]
enum Kind {
    #[default]
    OneCopy,
    TwoCopies,
    Free {
        is_numeric: bool,
    },
}

#[derive(Clone, Copy)]
enum Access {
    Shared,
    Mut,
}

impl Native {
    pub fn new(krate: TokenStream, plan: Plan) -> Self {
        let [fuel, isa] = ["__fuel", "__isa"].map(|name| Ident::new(name, Span::mixed_site()));
        Self { krate, fuel, shadows_constants: Cell::new(false), plan, isa, within: RefCell::default() }
    }

    pub fn krate(&self) -> &TokenStream {
        &self.krate
    }

    /// The path of the library as if it stood in the user's text: rustc reports what is wrong with a call at the path of its function.
    pub fn krate_at(&self, span: Span) -> TokenStream {
        let at_span = |mut token: TokenTree| {
            token.set_span(span);
            token
        };
        self.krate.clone().into_iter().map(at_span).collect()
    }

    pub fn fuel(&self) -> &Ident {
        &self.fuel
    }

    pub fn function(&self, function: &Function) -> TokenStream {
        match self.plan.get(&function.name) {
            Some(copies) => self.two_copies(function, copies),
            None => self.function_with(function, quote!(#[inline])),
        }
    }

    /// A function with one copy, and this attribute for inlining.
    pub fn function_with(&self, function: &Function, inline: TokenStream) -> TokenStream {
        let Self { krate, fuel, .. } = self;
        let Function { name, attrs, .. } = function;
        let (receiver, allow) = (receiver(function, function.self_mut), allowance(function));
        let (params, gives) = (params(function), gives(function));
        let body = self.function_body(function);
        quote! {
            #(#attrs)*
            #allow
            #inline
            fn #name(#receiver #(#params,)* #fuel: &#krate::Fuel) -> ::core::result::Result<#gives, #krate::Fault> {
                let _ = #fuel;
                let __value: #gives = #body;
                ::core::result::Result::Ok(__value)
            }
        }
    }

    /// The body of a free function: gives the call, with the text that `code` says.
    pub fn free(&self, function: &Function, code: &Ident) -> TokenStream {
        let Self { krate, fuel, .. } = self;
        let gives = gives(function);
        let facts = Facts::of(function);
        let within = Within { function: Kind::Free { is_numeric: facts.is_numeric() }, ..Within::default() };
        let body = self.inside(within, || self.function_body(function));
        let body = quote! {
            let _ = #fuel;
            let __value: #gives = #body;
            ::core::result::Result::Ok(__value)
        };
        let body = if facts.has_parallel_loop { self.choosing(function, &body) } else { body };
        quote! {
            #krate::__private::call(
                #code,
                #[inline(always)]
                move |#fuel: &#krate::Fuel| -> ::core::result::Result<#gives, #krate::Fault> { #body },
            )
        }
    }

    fn function_body(&self, function: &Function) -> TokenStream {
        let shadows = |param: &Param| matches!(&param.pat, syn::Pat::Ident(name) if is_constant(&name.ident));
        self.shadows_constants.set(function.params.iter().any(shadows));
        self.block(&function.body)
    }

    fn inside(&self, within: Within, emit: impl FnOnce() -> TokenStream) -> TokenStream {
        let outer = self.within.replace(within);
        let tokens = emit();
        self.within.replace(outer);
        tokens
    }

    fn block(&self, block: &Block) -> TokenStream {
        let stmts = block.stmts.iter().map(|stmt| self.stmt(stmt));
        quote!({ #(#stmts)* })
    }

    /// The value of an operation that may fail.
    fn tried(&self, result: TokenStream, span: Span) -> TokenStream {
        let (fuel, line) = (&self.fuel, line(span));
        quote_spanned!(span=> #fuel.at(#result, #line)?)
    }

    /// The body of a loop: every iteration burns fuel first.
    fn body(&self, block: &Block, span: Span) -> TokenStream {
        let fuel = &self.fuel;
        let within = Within { is_repeated: true, ..self.within.borrow().clone() };
        let burn = match &within.counted {
            Some(is_counted) => self.tried(quote!(#fuel.burn_counted(#is_counted)), span),
            None => self.tried(quote!(#fuel.burn()), span),
        };
        let stmts = self.inside(within, || block.stmts.iter().map(|stmt| self.stmt(stmt)).collect());
        quote!({ #burn; #stmts })
    }

    fn stmt(&self, stmt: &Stmt) -> TokenStream {
        match stmt {
            Stmt::Let(stmt) => {
                let Let { pat, ty, init, otherwise } = &**stmt;
                let ty = ty.as_ref().map(|ty| quote!(: #ty));
                let init = init.as_ref().map(|init| {
                    let value = self.value(init);
                    // Rust allows no block directly before the `else`.
                    if otherwise.is_some() { quote!(= (#value)) } else { quote!(= #value) }
                });
                let otherwise = otherwise.as_ref().map(|block| {
                    let block = self.block(block);
                    quote!(else #block)
                });
                quote!(let #pat #ty #init #otherwise;)
            }
            Stmt::Expr { expr, semi } => {
                let value = self.value(expr);
                if *semi { quote!(#value;) } else { value }
            }
        }
    }

    fn values(&self, exprs: &[Expr]) -> Vec<TokenStream> {
        exprs.iter().map(|expr| self.value(expr)).collect()
    }

    /// An expression. What is not a single token tree stands in parentheses, so that the result can stand anywhere.
    fn value(&self, expr: &Expr) -> TokenStream {
        let span = Span::mixed_site().located_at(expr.span);
        match &expr.kind {
            ExprKind::Lit { negative: false, lit } => quote_spanned!(span=> #lit),
            ExprKind::Lit { negative: true, lit } => quote_spanned!(span=> (-#lit)),
            ExprKind::Path(path) => quote_spanned!(span=> #path),
            ExprKind::Field { .. } | ExprKind::Deref(_) => self.place(expr, Access::Shared),
            ExprKind::Index { base, index } => self.element(base, index, span),
            ExprKind::Not(value) => {
                let value = self.value(value);
                quote_spanned!(span=> (!#value))
            }
            ExprKind::Neg(value) => {
                let (krate, value) = (self.krate_at(span), self.value(value));
                self.tried(quote_spanned!(span=> #krate::ops::neg(#value)), span)
            }
            ExprKind::Checked { op, operands } => self.checked(*op, &self.values(operands), span),
            ExprKind::Binary { op, left, right } => {
                let comparison = comparison(op).filter(|_| !is_number(left) && !is_number(right));
                let (krate, left, right) = (self.krate_at(span), self.value(left), self.value(right));
                match comparison {
                    Some(name) => {
                        let name = Ident::new(name, span);
                        quote_spanned!(span=> #krate::ops::#name(#left, #right))
                    }
                    None => quote_spanned!(span=> (#left #op #right)),
                }
            }
            ExprKind::Assign { place, value } => {
                let value = if is_local(place) { self.value(value) } else { self.stored(value) };
                let place = self.place(place, Access::Mut);
                quote_spanned!(span=> #place = #value)
            }
            ExprKind::AssignOp { op, place, value } => self.assign_op(*op, place, value, span),
            ExprKind::Cast { value, ty } => {
                let value = self.value(value);
                quote_spanned!(span=> (#value as #ty))
            }
            ExprKind::Narrow { ty, name, value } => {
                let (krate, value) = (self.krate_at(span), self.value(value));
                quote_spanned!(span=> <#ty as #krate::floats::Narrow>::#name(#value))
            }
            ExprKind::Method { receiver, name, .. } if name == "to_f32" => {
                let (krate, receiver) = (self.krate_at(span), self.value(receiver));
                quote_spanned!(span=> #krate::floats::Narrow::to_f32(#receiver))
            }
            // Where devices differ, or Rust leaves the result open.
            ExprKind::Method { receiver, name, .. } if name == "to_bits" => {
                let (krate, receiver) = (self.krate_at(span), self.value(receiver));
                quote_spanned!(span=> #krate::floats::ToBits::to_bits(#receiver))
            }
            ExprKind::Method { receiver, name, args } if ["min", "max", "copysign"].iter().any(|open| name == open) => {
                let (krate, receiver, args) = (self.krate_at(span), self.value(receiver), self.values(args));
                let name = Ident::new(&name.to_string(), span);
                quote_spanned!(span=> #krate::ops::#name(#receiver #(, #args)*))
            }
            ExprKind::Method { receiver, name, args } => {
                let (receiver, args) = (self.value(receiver), self.values(args));
                quote_spanned!(span=> #receiver.#name(#(#args),*))
            }
            ExprKind::Convert { function, args } => {
                let (krate, args) = (self.krate_at(span), self.values(args));
                match (function.segments.first(), function.segments.last()) {
                    (Some(to), Some(name)) if name.ident == "from" => {
                        quote_spanned!(span=> #krate::ops::from::<#to, _>(#(#args),*))
                    }
                    _ => quote_spanned!(span=> #function(#(#args),*)),
                }
            }
            ExprKind::Actor { function, args } => {
                let (function, args) = (actor_function(&self.krate_at(span), function), self.values(args));
                quote_spanned!(span=> #function(#(#args),*))
            }
            ExprKind::Helper { on, name, args } => {
                let (args, fuel, isa) = (self.values(args), &self.fuel, self.isa_argument(name));
                let receiver =
                    on.as_ref().map_or_else(|| quote_spanned!(span=> Self::), |on| quote_spanned!(span=> #on.));
                quote_spanned!(span=> #receiver #name(#(#args,)* #fuel #isa)?)
            }
            ExprKind::Free { path, args } => self.run(free_call(&self.krate, path, &self.values(args), span), span),
            ExprKind::Summary { name, args, .. } => {
                let (krate, rest) = (&self.krate, self.values(&args[1..]));
                // Without `&mut`, so that the arguments may read the state.
                let ExprKind::Ref { mutable, value } = &args[0].kind else { unreachable!("it is a reference") };
                let receiver = self.place(value, if *mutable { Access::Mut } else { Access::Shared });
                self.run(quote_spanned!(span=> #krate::__private::called(#receiver.#name(#(#rest),*))), span)
            }
            ExprKind::Math { module, name, args } => {
                let (krate, args, fuel) = (&self.krate, self.values(args), &self.fuel);
                let name = Ident::new(&name.to_string(), span);
                // rustc knows which `math` is meant: only that of the library has this constant.
                quote_spanned!(span=> {
                    const _: () = #module::THE_MATH_OF_RINGFLEET;
                    #krate::math::checked::#name(#(#args,)* #fuel)?
                })
            }
            ExprKind::Ctx { ctx, call: (_, call), name, args, .. } => self.ctx_call(ctx, call, name, args, span),
            ExprKind::Constant(value)
            | ExprKind::Set(value)
            | ExprKind::NewText(_, value)
            | ExprKind::NewVector(value) => value.clone(),
            ExprKind::Topic(path) | ExprKind::Table(path) => quote_spanned!(span=> #path),
            ExprKind::AsStr(text) => {
                let text = self.bounded_receiver(text, span);
                quote_spanned!(span=> #text.as_str())
            }
            ExprKind::Bounded { receiver, method, name, args } => self.bounded(receiver, method, name, args, span),
            ExprKind::Struct { path, fields, base } => {
                let base = base.iter().map(|base| self.place(base, Access::Shared));
                let fields = fields.iter().map(|(member, value)| {
                    let value = self.stored(value);
                    quote_spanned!(span=> #member: #value)
                });
                quote_spanned!(span=> (#path { #(#fields,)* #(..#base)* }))
            }
            ExprKind::Tuple(values) => {
                let values = values.iter().map(|value| self.stored(value));
                quote_spanned!(span=> (#(#values,)*))
            }
            ExprKind::Array(values) => {
                let values = values.iter().map(|value| self.stored(value));
                quote_spanned!(span=> [#(#values),*])
            }
            ExprKind::Repeat { element, len } => {
                let (element, len) = (self.stored(element), self.value(len));
                quote_spanned!(span=> [#element; #len])
            }
            ExprKind::Ref { mutable: false, value } => {
                let place = self.place(value, Access::Shared);
                quote_spanned!(span=> &#place)
            }
            ExprKind::Ref { mutable: true, value } => {
                let place = self.place(value, Access::Mut);
                quote_spanned!(span=> &mut #place)
            }
            _ => self.control(expr),
        }
    }

    fn ctx_call(&self, ctx: &Ident, call: &ctx::Call, name: &Ident, args: &[Expr], span: Span) -> TokenStream {
        let krate = self.krate_at(span);
        let args = args.iter().zip(call.params).map(|(arg, param)| match (self.value(arg), param) {
            (message, ctx::Kind::Timer) => quote_spanned!(span=> #krate::__private::timer::<Self, _>(#message)),
            (value, _) => value,
        });
        let result = quote_spanned!(span=> #ctx.#name(#(#args),*));
        let (fuel, line) = (&self.fuel, line(span));
        match (call.gives, call.faults) {
            (ctx::Kind::Never, _) => {
                quote_spanned!(span=> return #fuel.at(::core::result::Result::Err(#result), #line))
            }
            (_, true) => self.tried(result, span),
            (_, false) => result,
        }
    }

    fn bounded_receiver(&self, receiver: &Expr, span: Span) -> TokenStream {
        let (krate, place) = (self.krate_at(span), self.place(receiver, Access::Shared));
        quote_spanned!(span=> #krate::__private::Bounded::value(&#place))
    }

    /// A method of a string or vector. The arguments are evaluated before the receiver is borrowed, so they may read it.
    fn bounded(
        &self,
        receiver: &Expr,
        method: &bounded::Method,
        name: &Ident,
        args: &[Expr],
        span: Span,
    ) -> TokenStream {
        let names: Vec<Ident> = (0..args.len()).map(|at| Ident::new(&format!("__argument{at}"), span)).collect();
        let args = args.iter().zip(method.params).map(|(arg, param)| match param {
            bounded::Kind::Element => self.stored(arg),
            _ => self.value(arg),
        });
        let receiver =
            if method.mutates { self.place(receiver, Access::Mut) } else { self.bounded_receiver(receiver, span) };
        // The methods of `str` and slices return references or compare with `PartialEq`, and devices do neither.
        let native = match method.name {
            "get" => "copy_of",
            "first" => "copy_of_first",
            "last" => "copy_of_last",
            "contains" => "has_part",
            "starts_with" => "has_prefix",
            "ends_with" => "has_suffix",
            other => other,
        };
        let native = Ident::new(native, name.span());
        let call = quote_spanned!(span=> #receiver.#native(#(#names),*));
        let call = if method.faults { self.tried(call, span) } else { call };
        quote_spanned!(span=> (match (#(#args,)*) { (#(#names,)*) => #call }))
    }

    fn control(&self, expr: &Expr) -> TokenStream {
        let span = Span::mixed_site().located_at(expr.span);
        match &expr.kind {
            ExprKind::Block(block) => self.block(block),
            ExprKind::If { cond, then, otherwise } => {
                let (cond, then) = (self.value(cond), self.block(then));
                let otherwise = otherwise.as_ref().map(|otherwise| {
                    let otherwise = self.value(otherwise);
                    quote_spanned!(span=> else #otherwise)
                });
                quote_spanned!(span=> if #cond #then #otherwise)
            }
            ExprKind::LetCond { pat, value } => {
                let value = self.value(value);
                quote_spanned!(span=> let #pat = #value)
            }
            ExprKind::Match { value, arms } => {
                let value = self.value(value);
                let arms = arms.iter().map(|arm| {
                    let (pat, body) = (&arm.pat, self.value(&arm.body));
                    let guard = arm.guard.as_ref().map(|guard| {
                        let guard = self.value(guard);
                        quote_spanned!(span=> if #guard)
                    });
                    quote_spanned!(span=> #pat #guard => { #body })
                });
                quote_spanned!(span=> match #value { #(#arms)* })
            }
            ExprKind::While { label, cond, body } => {
                let (label, cond, body) = (label_of(label), self.value(cond), self.body(body, span));
                quote_spanned!(span=> #label while #cond #body)
            }
            ExprKind::Loop { label, body } => {
                let (label, body) = (label_of(label), self.body(body, span));
                quote_spanned!(span=> #label loop #body)
            }
            ExprKind::For { label, pat, over, body } => {
                let (label, body) = (label_of(label), self.body(body, span));
                let over = match over {
                    Over::Range { from, to, inclusive } => {
                        let (from, to) = (self.value(from), self.value(to));
                        if *inclusive { quote_spanned!(span=> #from..=#to) } else { quote_spanned!(span=> #from..#to) }
                    }
                    Over::Array(array) => self.array(array),
                };
                quote_spanned!(span=> #label for #pat in #over #body)
            }
            ExprKind::Parallel(looping) => self.parallel(looping, span),
            ExprKind::Break { label, value } => {
                let value = value.as_ref().map(|value| self.value(value));
                quote_spanned!(span=> break #label #value)
            }
            ExprKind::Continue { label } => quote_spanned!(span=> continue #label),
            ExprKind::Return(value) => {
                let value = value.as_ref().map_or_else(|| quote_spanned!(span=> ()), |value| self.value(value));
                quote_spanned!(span=> return ::core::result::Result::Ok(#value))
            }
            // `value` has taken all others.
            _ => TokenStream::new(),
        }
    }

    /// An expression as a place: what it names, not a copy of it.
    fn place(&self, expr: &Expr, access: Access) -> TokenStream {
        let span = Span::mixed_site().located_at(expr.span);
        let krate = self.krate_at(span);
        match &expr.kind {
            ExprKind::Field { base, member } => {
                let base = self.place(base, access);
                quote_spanned!(span=> #base.#member)
            }
            ExprKind::Deref(reference) => {
                let reference = self.value(reference);
                quote_spanned!(span=> (*#reference))
            }
            ExprKind::Index { base, index } => {
                let (base, index) = (self.place(base, access), self.value(index));
                // The index is computed before the array is borrowed: it may read the array.
                // Methods, for what is a reference already is not borrowed anew.
                let element = match access {
                    Access::Shared => quote_spanned!(span=> #krate::ops::element(#base.as_slice(), __index)),
                    Access::Mut => quote_spanned!(span=> #krate::ops::at_mut(#base.as_mut_slice(), __index)),
                };
                let element = self.tried(element, span);
                quote_spanned!(span=> (*{ let __index: usize = #index; #element }))
            }
            _ => self.value(expr),
        }
    }

    /// A copy of an element.
    fn element(&self, base: &Expr, index: &Expr, span: Span) -> TokenStream {
        let (krate, base, index) = (self.krate_at(span), self.place(base, Access::Shared), self.value(index));
        let element = self.tried(quote_spanned!(span=> #krate::ops::element(#base.as_slice(), __index)), span);
        quote_spanned!(span=> ({ let __index: usize = #index; let __element = *#element; __element }))
    }

    /// What a `for` walks over, by value.
    fn array(&self, array: &Expr) -> TokenStream {
        let span = Span::mixed_site().located_at(array.span);
        let krate = self.krate_at(span);
        if is_in_constant(array) && !self.shadows_constants.get() {
            let place = self.place(array, Access::Shared);
            return quote_spanned!(span=> #krate::__private::constant_elements(&#place));
        }
        let array = self.value(array);
        quote_spanned!(span=> #krate::__private::elements(#array))
    }

    fn checked(&self, op: CheckedOp, operands: &[TokenStream], span: Span) -> TokenStream {
        let krate = self.krate_at(span);
        let name = Ident::new(function_of(op), span);
        self.tried(quote_spanned!(span=> #krate::ops::#name(#(#operands),*)), span)
    }

    /// A value on its way into a field, an element or a part of a tuple.
    fn stored(&self, value: &Expr) -> TokenStream {
        let span = Span::mixed_site().located_at(value.span);
        let krate = self.krate_at(span);
        let value = self.value(value);
        quote_spanned!(span=> #krate::ops::stored(#value))
    }

    fn assign_op(&self, op: AssignOp, place: &Expr, value: &Expr, span: Span) -> TokenStream {
        let krate = self.krate_at(span);
        let local = is_local(place);
        let (place, value) = (self.place(place, Access::Mut), self.value(value));
        let update = match op {
            AssignOp::Checked(op) => {
                let result = self.checked(op, &[quote_spanned!(span=> *__place), quote_spanned!(span=> __value)], span);
                if local {
                    quote_spanned!(span=> *__place = #result;)
                } else {
                    quote_spanned!(span=> *__place = #krate::ops::stored(#result);)
                }
            }
            AssignOp::Bits(op) => quote_spanned!(span=> *__place #op __value;),
        };
        quote_spanned!(span=> { let __value = #value; let __place = &mut #place; #update })
    }
}

/// The parameter `self`, with its comma.
fn receiver(function: &Function, self_mut: Option<syn::Token![mut]>) -> Option<TokenStream> {
    let self_token = &function.self_token;
    match function.receiver {
        Receiver::None => None,
        Receiver::Shared => Some(quote!(&#self_token,)),
        Receiver::Mut => Some(quote!(&mut #self_token,)),
        Receiver::Value => Some(quote!(#self_mut #self_token,)),
    }
}

/// A handler's signature is not the user's choice: what it does not use is no mistake.
fn allowance(function: &Function) -> Option<TokenStream> {
    matches!(function.role, Role::Handler(_)).then(|| quote!(#[allow(unused_variables)]))
}

/// The parameters of a function but `self`.
pub fn params(function: &Function) -> impl Iterator<Item = TokenStream> {
    function.params.iter().map(|param| {
        let (pat, ty) = (&param.pat, &param.ty);
        quote!(#pat: #ty)
    })
}

/// What a function gives.
pub fn gives(function: &Function) -> TokenStream {
    function.gives.as_ref().map_or_else(|| quote!(()), ToTokens::to_token_stream)
}

/// The call of a free function, or what rustc says of one that is not for devices. All calls with one place in the text look alike, so that it
/// says it once.
pub fn free_call(krate: &TokenStream, path: &impl quote::ToTokens, args: &[TokenStream], span: Span) -> TokenStream {
    let span = Span::mixed_site().located_at(span);
    let call = quote_spanned!(span=> #path(#(#args),*));
    quote_spanned!(span=> #krate::__private::called(#call))
}

/// `Type::at` or `Type::in_set` of actors: a type that is none may have functions of these names, too.
pub fn actor_function(krate: &TokenStream, function: &syn::Path) -> TokenStream {
    let mut ty = function.clone();
    let name = ty.segments.pop();
    ty.segments.pop_punct();
    match ty.segments.last() {
        Some(last) if last.ident == "ActorRef" => {
            let actor = &last.arguments;
            quote!(#krate::ActorRef #actor::#name)
        }
        _ => quote!(#krate::ActorRef::<#ty>::#name),
    }
}

/// Whether a place is a local itself: it is no store, and a NaN in it is not seen before it is stored.
fn is_local(place: &Expr) -> bool {
    matches!(place.kind, ExprKind::Path(_))
}

/// Whether an expression names a constant or a part of one.
fn is_in_constant(expr: &Expr) -> bool {
    match &expr.kind {
        ExprKind::Path(path) => path.segments.last().is_some_and(|last| is_constant(&last.ident)),
        ExprKind::Field { base, .. } | ExprKind::Index { base, .. } => is_in_constant(base),
        _ => false,
    }
}

/// Whether an expression is a number, a `bool` or a `&str` whatever its names mean. What is compared with it is one, too, and needs no function: there are
/// many comparisons, and each function costs time to compile.
fn is_number(expr: &Expr) -> bool {
    matches!(
        expr.kind,
        ExprKind::Lit { .. }
            | ExprKind::Cast { .. }
            | ExprKind::Checked { .. }
            | ExprKind::Neg(_)
            | ExprKind::AsStr(_)
            | ExprKind::Binary { .. }
    )
}

/// The function of a comparison, which takes what devices can compare.
fn comparison(op: &syn::BinOp) -> Option<&'static str> {
    Some(match op {
        syn::BinOp::Eq(_) => "eq",
        syn::BinOp::Ne(_) => "ne",
        syn::BinOp::Lt(_) => "lt",
        syn::BinOp::Le(_) => "le",
        syn::BinOp::Gt(_) => "gt",
        syn::BinOp::Ge(_) => "ge",
        _ => return None,
    })
}

fn label_of(label: &Option<syn::Lifetime>) -> Option<TokenStream> {
    label.as_ref().map(|label| quote!(#label:))
}

fn function_of(op: CheckedOp) -> &'static str {
    match op {
        CheckedOp::Add => "add",
        CheckedOp::Sub => "sub",
        CheckedOp::Mul => "mul",
        CheckedOp::Div => "div",
        CheckedOp::Rem => "rem",
        CheckedOp::Shl => "shl",
        CheckedOp::Shr => "shr",
        CheckedOp::DivEuclid => "div_euclid",
        CheckedOp::RemEuclid => "rem_euclid",
        CheckedOp::Abs => "abs",
        CheckedOp::Pow => "pow",
        CheckedOp::Clamp => "clamp",
    }
}
