//! Reductions and barriers among an actor's handlers. The protocol is that of `ringfleet_actor::reduction`.
//!
//! This step runs before `#[handlers]` reads the text, and writes in the handler language. For each `#[completes(field)]` it adds messages and
//! their handlers, and turns the calls on `self.field` into calls of helpers. Any other `impl` passes through untouched.

mod value;

use proc_macro2::{Ident, Span, TokenStream};
use quote::{ToTokens, format_ident, quote};
use syn::ext::IdentExt;
use syn::visit_mut::{self, VisitMut};
use syn::{Error, Expr, ExprMethodCall, FnArg, ImplItem, ImplItemFn, ItemImpl, Member, Result, ReturnType, Type};

use crate::fields::push;
use crate::paths::actor_crate;
use crate::structs::type_name;
use crate::types;

pub use value::value;

/// Each call on a field, and its parameters.
const CALLS: [(&str, &[&str]); 7] = [
    ("contribute", &["members", "&value", "ctx"]),
    ("arrive", &["members", "ctx"]),
    ("round", &[]),
    ("is_waiting", &[]),
    ("sent", &["count"]),
    ("received", &["round", "ctx"]),
    ("restart", &["round", "ctx"]),
];

/// A field of the state that has a completion.
struct Collective {
    field: Ident,
    completion: Ident,
    /// `None` for a barrier.
    value: Option<Type>,
    /// The names of the calls that the text makes.
    used: Vec<&'static str>,
}

/// `#[handlers]`, with the reductions written out.
pub fn handlers(attr: TokenStream, item: TokenStream) -> Result<TokenStream> {
    let Ok(mut parsed) = syn::parse2::<ItemImpl>(item.clone()) else { return crate::handlers::handlers(attr, item) };
    let mut calls = Calls { collectives: take_completions(&mut parsed)?, errors: None };
    calls.visit_item_impl_mut(&mut parsed);
    if let Some(errors) = calls.errors {
        return Err(errors);
    }
    if calls.collectives.is_empty() {
        return crate::handlers::handlers(attr, item);
    }
    let (actor, mut output) = (type_name(&parsed.self_ty), TokenStream::new());
    for collective in &calls.collectives {
        let (messages, functions) = collective.expand(&actor);
        output.extend(messages);
        parsed.items.extend(syn::parse2::<ItemImpl>(quote!(impl Generated { #functions }))?.items);
    }
    output.extend(crate::handlers::handlers(attr, parsed.into_token_stream())?);
    Ok(output)
}

/// Removes each `#[completes(field)]`, and returns what it declares.
fn take_completions(item: &mut ItemImpl) -> Result<Vec<Collective>> {
    let mut collectives: Vec<Collective> = Vec::new();
    for item in &mut item.items {
        let ImplItem::Fn(function) = item else { continue };
        while let Some(at) = function.attrs.iter().position(|attr| attr.path().is_ident("completes")) {
            let attr = function.attrs.remove(at);
            let shape = "write `#[completes(field)]`, with a `Reduction` or `Barrier` field of the actor";
            let field: Ident = attr.parse_args().map_err(|_| Error::new_spanned(&attr, shape))?;
            if let Some(other) = collectives.iter().find(|other| other.field == field) {
                let text = format!("`{}` already completes `{field}`: a field has one completion", other.completion);
                return Err(Error::new_spanned(attr, text));
            }
            let (completion, value) = (function.sig.ident.clone(), completed_value(function)?);
            collectives.push(Collective { field, completion, value, used: Vec::new() });
        }
    }
    Ok(collectives)
}

/// The type of a completion's result, if it has one.
fn completed_value(function: &ImplItemFn) -> Result<Option<Type>> {
    let (sig, name) = (&function.sig, &function.sig.ident);
    if name.to_string().starts_with("on_") {
        return Err(Error::new(name.span(), "`on_` marks the handler of a message: give the completion another name"));
    }
    let params = sig.inputs.iter().filter_map(|input| match input {
        FnArg::Typed(param) => Some(&*param.ty),
        FnArg::Receiver(_) => None,
    });
    let is_method = sig.receiver().is_some() && sig.output == ReturnType::Default;
    match params.collect::<Vec<_>>()[..] {
        [ctx] if is_method && types::is_ctx(ctx) => Ok(None),
        [Type::Reference(value), ctx] if is_method && types::is_ctx(ctx) && value.mutability.is_none() => {
            Ok(Some((*value.elem).clone()))
        }
        _ => Err(Error::new(
            name.span(),
            format!("a completion is `fn {name}(&mut self, result: &T, ctx: &mut Ctx)`; a barrier's has no `result`"),
        )),
    }
}

/// Rewrites `self.field.call(..)`.
struct Calls {
    collectives: Vec<Collective>,
    errors: Option<Error>,
}

impl VisitMut for Calls {
    fn visit_expr_mut(&mut self, expr: &mut Expr) {
        visit_mut::visit_expr_mut(self, expr);
        let Expr::MethodCall(call) = expr else { return };
        let Expr::Field(receiver) = &*call.receiver else { return };
        let (Expr::Path(own), Member::Named(field)) = (&*receiver.base, &receiver.member) else { return };
        if !own.path.is_ident("self") {
            return;
        }
        let rewritten = match self.collectives.iter_mut().find(|collective| collective.field == *field) {
            Some(collective) => collective.rewrite(call, &receiver.base),
            None if call.method == "contribute" || call.method == "arrive" => Err(Error::new(
                field.span(),
                format!(
                    "`{field}` has no completion: put `#[completes({field})]` on the function that gets its result"
                ),
            )),
            None => return,
        };
        match rewritten {
            Ok(rewritten) => *expr = rewritten,
            Err(error) => push(&mut self.errors, error),
        }
    }
}

impl Collective {
    fn function(&self, prefix: &str, name: &str, span: Span) -> Ident {
        Ident::new(&format!("{prefix}_{}_{name}", self.field.unraw()), span)
    }

    fn rewrite(&mut self, call: &ExprMethodCall, own: &Expr) -> Result<Expr> {
        let (method, field) = (&call.method, &self.field);
        let (what, absent) = if self.value.is_some() { ("reduction", "arrive") } else { ("barrier", "contribute") };
        let calls = || CALLS.iter().filter(|(name, _)| *name != absent);
        let Some((name, params)) = calls().find(|(name, _)| method == name) else {
            let names = calls().map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
            return Err(Error::new(method.span(), format!("the {what} `{field}` has no `{method}`; it has {names}")));
        };
        if call.args.len() != params.len() {
            return Err(Error::new(method.span(), format!("write `self.{field}.{name}({})`", params.join(", "))));
        }
        // The helper takes a copy, so that the value may be a part of the state.
        let args = call.args.iter().zip(*params).map(|(arg, param)| match (arg, *param) {
            (Expr::Reference(reference), "&value") => reference.expr.to_token_stream(),
            (_, "&value") => quote!(*#arg),
            _ => arg.to_token_stream(),
        });
        let helper = self.function("reduction", name, method.span());
        let rewritten = match *name {
            "round" => quote!(#own.#field.progress.round),
            "is_waiting" => quote!((#own.#field.progress.waiting != 0)),
            _ => quote!(#own.#helper(#(#args),*)),
        };
        self.used.push(name);
        syn::parse2(rewritten)
    }

    /// The messages, and the handlers and helpers.
    fn expand(&self, actor: &str) -> (TokenStream, TokenStream) {
        let Self { field, completion, .. } = self;
        let (krate, span) = (actor_crate(), Span::call_site());
        let (library, progress) = (quote!(#krate::reduction), quote!(&mut self.#field.progress));
        let words = field.unraw().to_string();
        let words = words.split('_').flat_map(|word| word.split_at_checked(1));
        let stem: String = words.map(|(first, rest)| first.to_uppercase() + rest).collect();
        let [part, result, receipt] = ["Part", "Result", "Receipt"].map(|name| format_ident!("{actor}{stem}{name}"));
        let [on_part, on_result, on_receipt] =
            ["part", "result", "receipt"].map(|name| self.function("on_reduction", name, span));
        let enter = if self.value.is_some() { "contribute" } else { "arrive" };
        let [enter, forward, sent, received, restart] =
            [enter, "forward", "sent", "received", "restart"].map(|name| self.function("reduction", name, span));

        let with_value = |text: TokenStream| self.value.as_ref().map(|_| text);
        let ty = &self.value;
        let declared = with_value(quote!(value: #ty,));
        let merged = with_value(quote!(value: self.#field.values[0],));
        let keep_own = with_value(quote!(self.#field.values[0] = value;));
        let keep_part = with_value(quote!(self.#field.values[m.head.slot as usize] = m.value;));
        let given = with_value(quote!(&m.value,));
        let merge = with_value(quote! {
            for slot in 1..closed.values as usize {
                let right = self.#field.values[slot];
                #ty::__merge(&mut self.#field.values[0], &right);
            }
        });
        let mut messages = quote! {
            #[#krate::message]
            struct #part { head: #library::Head, #declared }
            #[#krate::message]
            struct #result { round: u64, members: u32, #declared }
        };
        let mut functions = quote! {
            #[allow(dead_code)]
            fn #enter(&mut self, members: u32, #declared ctx: &mut #krate::Ctx) {
                let head = #library::enter(#progress, members, ctx);
                if #library::admit(#progress, &head, ctx) {
                    #keep_own
                    self.#forward(ctx);
                }
            }
            fn #on_part(&mut self, m: &#part, ctx: &mut #krate::Ctx) {
                if #library::admit(#progress, &m.head, ctx) {
                    #keep_part
                    self.#forward(ctx);
                }
            }
            fn #forward(&mut self, ctx: &mut #krate::Ctx) {
                let closed = #library::close(#progress, ctx);
                if closed.values == 0 {
                    return;
                }
                #merge
                if ctx.key() == 0 {
                    ctx.__broadcast_members(&#result { round: closed.head.round, members: closed.head.members, #merged });
                } else {
                    ctx.__tell_member(closed.parent as u64, &#part { head: closed.head, #merged });
                }
            }
            fn #on_result(&mut self, m: &#result, ctx: &mut #krate::Ctx) {
                if #library::release(#progress, m.round, m.members, ctx) {
                    self.#completion(#given ctx);
                }
            }
        };
        if self.used.contains(&"sent") {
            functions.extend(quote! {
                fn #sent(&mut self, count: u32) {
                    #library::count_sent(#progress, count);
                }
            });
        }
        if self.used.contains(&"received") {
            messages.extend(quote! {
                #[#krate::message]
                struct #receipt { round: u64 }
            });
            functions.extend(quote! {
                fn #received(&mut self, round: u64, ctx: &mut #krate::Ctx) {
                    if #library::count_received(#progress, round, ctx) {
                        ctx.__tell_member(0, &#receipt { round });
                    }
                }
                fn #on_receipt(&mut self, m: &#receipt, ctx: &mut #krate::Ctx) {
                    #library::count_late(#progress, m.round);
                    self.#forward(ctx);
                }
            });
        }
        if self.used.contains(&"restart") {
            functions.extend(quote! {
                fn #restart(&mut self, round: u64, ctx: &mut #krate::Ctx) {
                    #library::restart(#progress, round, ctx);
                }
            });
        }
        (messages, functions)
    }
}
