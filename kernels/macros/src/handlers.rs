//! `#[handlers]`: signatures and kinds, the functions, `handle` and the descriptor.

use proc_macro2::{Ident, Span, TokenStream};
use quote::{ToTokens, quote, quote_spanned};
use ringfleet_abi::hash::fnv1a16;
use syn::spanned::Spanned;
use syn::visit::Visit;
use syn::{Attribute, Error, FnArg, ImplItem, ImplItemFn, ItemImpl, Pat, Result, ReturnType, Type};

use crate::fields::push;
use crate::ir::{Function, Param, Program, Receiver, Role, WidthNeeds};
use crate::lower::{Known, Lowering, Scope};
use crate::native::Native;
use crate::paths::actor_crate;
use crate::structs::type_name;
use crate::tree::{self, Tree};
use crate::types::{self, Place};
use crate::{alarms, calls, math, text, vectors};

/// `#[handlers]`
pub fn handlers(attr: TokenStream, item: TokenStream) -> Result<TokenStream> {
    if !attr.is_empty() {
        return Err(Error::new_spanned(attr, "`#[handlers]` takes no arguments"));
    }
    let text_hash = text::hash(item.clone());
    let item: ItemImpl = match syn::parse2(item.clone()) {
        Ok(item) => item,
        Err(_) => {
            let first: TokenStream = item.into_iter().take(2).collect();
            return Err(Error::new_spanned(first, "`#[handlers]` applies to an `impl` block of an actor"));
        }
    };
    let actor = actor_ident(&item)?;
    let program = read(&item, &actor, true)?;
    check_kinds(&program)?;
    calls::check(&program.functions)?;
    let krate = actor_crate();
    let tree = tree::tree(&krate, &program)?;
    let text_hash = if tree.math { text_hash ^ math::hash()? } else { text_hash };
    Ok(emit(&krate, &actor, &program, &tree, text_hash))
}

fn actor_ident(item: &ItemImpl) -> Result<Ident> {
    if let Some((path, _)) = &item.trait_ {
        return Err(Error::new_spanned(
            path,
            "handlers must be in an inherent `impl` of the actor, not a trait `impl`",
        ));
    }
    if !item.generics.params.is_empty() {
        return Err(Error::new_spanned(&item.generics, "an actor type cannot be generic"));
    }
    match &*item.self_ty {
        Type::Path(path) => match path.path.get_ident() {
            Some(ident) => Ok(ident.clone()),
            None => Err(Error::new_spanned(path, "write the name of the actor's struct, in its own module")),
        },
        other => Err(Error::new_spanned(other, "write the name of the actor's struct")),
    }
}

/// Reads the functions of a block; that of an actor has handlers.
pub fn read(item: &ItemImpl, actor: &Ident, is_actor: bool) -> Result<Program> {
    let item = alarms::bounded(item);
    let mut errors = None;
    let mut functions = Vec::new();
    let mut consts = Vec::new();
    for item in &item.items {
        match item {
            ImplItem::Fn(function) => functions.push(function),
            ImplItem::Const(constant) if types::is_str(&constant.ty) => consts.push(constant.clone()),
            ImplItem::Const(constant) => match types::check(&constant.ty, Place::Value) {
                Ok(()) => consts.push(constant.clone()),
                Err(error) => push(&mut errors, error),
            },
            other => push(
                &mut errors,
                Error::new_spanned(other, "an `impl` with handlers can contain only functions and constants"),
            ),
        }
    }
    let (handlers, helpers): (Vec<&ImplItemFn>, Vec<&ImplItemFn>) =
        functions.iter().copied().partition(|function| is_handler(function));
    let handler_names: Vec<Ident> = handlers.iter().map(|function| function.sig.ident.clone()).collect();
    let helper_names: Vec<(Ident, Receiver)> =
        helpers.iter().map(|function| (function.sig.ident.clone(), receiver(function))).collect();
    if is_actor && handler_names.is_empty() {
        push(
            &mut errors,
            Error::new_spanned(
                actor,
                format!("`{actor}` has no handlers: add `fn on_..(&mut self, m: &Message, ctx: &mut Ctx)`"),
            ),
        );
    }
    let handled: Vec<String> = handlers.iter().filter_map(|function| named_message(function)).collect();
    let known = Known { actor, helpers: &helper_names, handlers: &handler_names, handled: &handled, is_free: false };
    let mut read = Vec::new();
    for function in functions {
        match function_of(function, &known) {
            Ok(function) => read.push(function),
            Err(error) => push(&mut errors, error),
        }
    }
    match errors {
        Some(errors) => Err(errors),
        None => Ok(Program { consts, functions: read }),
    }
}

fn is_handler(function: &ImplItemFn) -> bool {
    function.sig.ident.to_string().starts_with("on_")
}

fn receiver(function: &ImplItemFn) -> Receiver {
    match function.sig.receiver().map(|receiver| &receiver.kind) {
        None => Receiver::None,
        Some(syn::ReceiverKind::Reference(_, _, Some(_))) => Receiver::Mut,
        Some(syn::ReceiverKind::Reference(_, _, None)) => Receiver::Shared,
        Some(_) => Receiver::Value,
    }
}

/// Reads a function of an actor, or a free one.
pub fn function_of(function: &ImplItemFn, known: &Known<'_>) -> Result<Function> {
    let sig = &function.sig;
    check_qualifiers(function, known.is_free)?;
    check_attributes(function, known.is_free)?;
    let mut params = Vec::new();
    for input in &sig.inputs {
        if let FnArg::Typed(param) = input {
            if !matches!(&*param.pat, Pat::Ident(ident) if ident.by_ref.is_none() && ident.subpat.is_none())
                && !matches!(&*param.pat, Pat::Wild(_))
            {
                return Err(Error::new_spanned(&param.pat, "a parameter must be an identifier, not a pattern"));
            }
            types::check(&param.ty, Place::Param)?;
            params.push(Param { pat: (*param.pat).clone(), ty: (*param.ty).clone() });
        }
    }
    let gives = match &sig.output {
        ReturnType::Default => None,
        ReturnType::Type(_, ty) => Some((**ty).clone()),
    };
    let role = match is_handler(function) && !known.is_free {
        true => Role::Handler(Box::new(handled(function, &params)?)),
        false => Role::Helper,
    };
    if let Some(gives) = &gives {
        types::check(gives, Place::Value)?;
    }
    let ctx = params.iter().find(|param| types::is_ctx(&param.ty)).and_then(|param| name_of(&param.pat));
    let mut messages = Vec::new();
    if let Role::Handler(message) = &role
        && let Type::Path(message) = &**message
        && let Some(name) = params.first().and_then(|param| name_of(&param.pat))
    {
        messages.push((name, message.path.clone()));
    }
    let is_mutable = |param: &&Param| matches!(&param.ty, Type::Reference(reference) if reference.mutability.is_some());
    let mutable = params.iter().filter(is_mutable).filter_map(|param| name_of(&param.pat)).collect();
    let mut lowering = Lowering {
        known,
        ctx,
        scope: Scope { messages, references: Vec::new(), mutable },
        calls: Vec::new(),
        sends: Vec::new(),
        width: WidthNeeds::default(),
    };
    let body = lowering.block(&function.block)?;
    let Lowering { calls, sends, width, .. } = lowering;
    Ok(Function {
        name: sig.ident.clone(),
        attrs: function.attrs.clone(),
        role,
        receiver: receiver(function),
        self_token: sig.receiver().map(|receiver| receiver.self_token),
        self_mut: sig.receiver().and_then(|receiver| receiver.mutability),
        params,
        gives,
        body,
        calls,
        sends,
        width,
    })
}

fn name_of(pat: &Pat) -> Option<Ident> {
    match pat {
        Pat::Ident(ident) => Some(ident.ident.clone()),
        _ => None,
    }
}

fn check_qualifiers(function: &ImplItemFn, is_free: bool) -> Result<()> {
    let sig = &function.sig;
    let refuse = |span, text: &str| Err(Error::new(span, text));
    if let Some(token) = &sig.asyncness {
        let text = match is_free {
            true => "a `#[device_fn]` cannot be `async`",
            false => "handlers cannot be `async` or await: send a message, or use `ctx.after`",
        };
        return refuse(token.span(), text);
    }
    let (one, many) =
        if is_free { ("a function for devices", "functions for devices") } else { ("a handler", "helpers") };
    if let syn::Safety::Unsafe(token) = &sig.safety {
        return refuse(token.span(), &format!("`unsafe` is not allowed in {one}"));
    }
    if let Some(token) = &sig.constness {
        return refuse(token.span(), &format!("remove `const`: {many} run on a device"));
    }
    if let Some(abi) = &sig.abi {
        return refuse(abi.span(), &format!("remove `extern`: {many} run on a device"));
    }
    if !sig.generics.params.is_empty() || sig.generics.where_clause.is_some() {
        let whose = if is_free { "functions for devices" } else { "functions of an actor" };
        return refuse(sig.generics.span(), &format!("{whose} cannot be generic: use concrete types"));
    }
    if !is_free && !matches!(function.vis, syn::Visibility::Inherited) {
        return refuse(function.vis.span(), "an actor's functions are reached only through messages: remove `pub`");
    }
    Ok(())
}

/// Documentation and lints may stand at a function; whatever would change what runs may not, for it would not be in the text.
fn check_attributes(function: &ImplItemFn, is_free: bool) -> Result<()> {
    const HARMLESS: [&str; 5] = ["doc", "allow", "expect", "warn", "inline"];
    let harmless = |attr: &Attribute| HARMLESS.iter().any(|name| attr.path().is_ident(name));
    if let Some(attr) = function.attrs.iter().find(|attr| !harmless(attr)) {
        let which = if is_free { "for devices" } else { "of an actor" };
        return Err(Error::new_spanned(attr, format!("a function {which} can have only doc and lint attributes")));
    }
    let mut inside = Attributes { first: None };
    inside.visit_block(&function.block);
    match inside.first {
        Some(attr) => Err(Error::new_spanned(attr, "attributes are not supported inside a function: remove it")),
        None => Ok(()),
    }
}

/// Finds the first attribute of a block.
struct Attributes<'a> {
    first: Option<&'a Attribute>,
}

impl<'a> Visit<'a> for Attributes<'a> {
    fn visit_attribute(&mut self, attr: &'a Attribute) {
        self.first.get_or_insert(attr);
    }
}

/// The message of a handler.
fn handled(function: &ImplItemFn, params: &[Param]) -> Result<Type> {
    let sig = &function.sig;
    let name = &sig.ident;
    let shape = format!("a handler is `fn {name}(&mut self, m: &Message, ctx: &mut Ctx)`");
    if let ReturnType::Type(_, ty) = &sig.output {
        return Err(Error::new_spanned(
            ty,
            format!("{shape}: it has no return value; reply with `ctx.reply(&Report {{ .. }})`"),
        ));
    }
    if receiver(function) != Receiver::Mut {
        let span = sig.receiver().map_or_else(|| name.span(), Spanned::span);
        return Err(Error::new(span, shape));
    }
    let [message, ctx] = params else { return Err(Error::new_spanned(name, shape)) };
    if !types::is_ctx(&ctx.ty) {
        return Err(Error::new_spanned(&ctx.ty, shape));
    }
    match &message.ty {
        Type::Reference(reference) if reference.mutability.is_none() && matches!(&*reference.elem, Type::Path(_)) => {
            Ok((*reference.elem).clone())
        }
        other => Err(Error::new_spanned(other, shape)),
    }
}

/// The name of the message in a handler's signature, right or wrong.
fn named_message(function: &ImplItemFn) -> Option<String> {
    match function.sig.inputs.iter().nth(1)? {
        FnArg::Typed(param) => match &*param.ty {
            Type::Reference(reference) => Some(type_name(&reference.elem)),
            _ => None,
        },
        FnArg::Receiver(_) => None,
    }
}

/// The messages of all handlers, with the names of the handlers.
fn handled_messages(program: &Program) -> Vec<(&Ident, &Type)> {
    let handled = program.functions.iter().filter_map(|function| match &function.role {
        Role::Handler(message) => Some((&function.name, &**message)),
        Role::Helper => None,
    });
    handled.collect()
}

/// Two messages of one actor differ in kind. By name here, where the error can stand at the handler; by value in the generated asserts.
fn check_kinds(program: &Program) -> Result<()> {
    let handled = handled_messages(program);
    for (at, (name, message)) in handled.iter().enumerate() {
        let text = type_name(message);
        for (other, earlier) in &handled[..at] {
            let earlier = type_name(earlier);
            if earlier == text {
                return Err(Error::new_spanned(
                    name,
                    format!("`{other}` and `{name}` both handle `{text}`: a message can have only one handler"),
                ));
            }
            if fnv1a16(earlier.as_bytes()) == fnv1a16(text.as_bytes()) {
                return Err(Error::new_spanned(
                    message,
                    format!(
                        "the messages `{earlier}` and `{text}` have the same kind, which is a hash of the name: rename one of them"
                    ),
                ));
            }
        }
    }
    Ok(())
}

fn emit(krate: &TokenStream, actor: &Ident, program: &Program, tree: &Tree, text_hash: u64) -> TokenStream {
    let native = Native::new(krate.clone(), vectors::plan(&program.functions));
    let fuel = native.fuel();
    let functions = program.functions.iter().map(|function| native.function(function));
    let consts = &program.consts;
    let handled = handled_messages(program);
    let messages: Vec<&Type> = handled.iter().map(|(_, message)| *message).collect();
    // One set of names for the arms, which have the spans of the user's types, and for the function around them.
    let [state, incoming, ctx, body, outcome] =
        ["__state", "__incoming", "__ctx", "__body", "__outcome"].map(|name| Ident::new(name, Span::mixed_site()));
    let probe = quote!(#krate::__private::Probe);
    let arms = handled.iter().map(|(name, message)| {
        let (krate, isa) = (native.krate_at(message.span()), native.isa_argument(name));
        quote! {
            #probe::<#message>::KIND => #probe::<#message>::with_message(
                #[inline(always)]
                |#incoming, #ctx| #krate::__private::message_of::<#message>(#incoming, #ctx),
                #incoming,
                #ctx,
                #[inline(always)]
                |#body, #ctx| #probe::<#actor>::with_state(#state, |#state| #state.#name(#body, #ctx, &#fuel #isa)),
            ),
        }
    });
    let sends = sends(program);
    let asserts = kind_asserts(krate, &handled);
    let Tree { bytes, list, externals, calls, nesting_asserts, .. } = tree;
    let bytes = proc_macro2::Literal::byte_string(bytes);
    let width_asserts = width_asserts(krate, actor, program);
    quote! {
        #[allow(
            unused_parens, unused_braces, unreachable_code, unused_must_use, clippy::all, clippy::pedantic,
            clippy::arithmetic_side_effects
        )]
        // Programs have no literals that do not fit their types.
        #[forbid(overflowing_literals)]
        impl #actor {
            #(#consts)*
            #(#functions)*
        }
        // With `for<'a>`, a bound that fails is no error here. It is reported once, elsewhere.
        #(impl #krate::Accepts<#messages> for #actor
            where for<'a> #actor: #krate::AnyActor, for<'a> #messages: #krate::AnyMessage {})*
        impl #krate::AnyBehaviour for #actor {
            const TYPE_DESCRIPTOR: &'static #krate::TypeDescriptor = {
                #[allow(unused_imports)]
                use #krate::__private::Fallback as _;
                #asserts
                // The user's constants and functions are named in here, too.
                const __ACTOR: #krate::TypeDescriptor = #probe::<#actor>::ACTOR;
                const __KINDS: &[#krate::KindDescriptor] = &[#(#probe::<#messages>::MESSAGE),*];
                const __SENDS: &[#krate::KindDescriptor] = &[#(#probe::<#sends>::MESSAGE),*];
                const __CALLS: &[&#krate::FunctionCode] = &[#(#calls),*];
                #width_asserts
                #nesting_asserts
                fn __handle(
                    #state: &mut [u8],
                    #incoming: &#krate::Envelope,
                    #ctx: &mut #krate::Ctx<'_>,
                ) -> ::core::result::Result<(), #krate::Fault> {
                    #ctx.allow_sends(const { __ACTOR.max_sends });
                    if const { #krate::__private::is_wide(&__ACTOR) } {
                        #ctx.allow_bulk();
                    }
                    let #fuel = #krate::Fuel::new();
                    let #outcome = match #incoming.kind {
                        #(#arms)*
                        _ => return ::core::result::Result::Err(#krate::Fault::BadMessage),
                    };
                    if #outcome.is_err() {
                        #krate::__private::report_site(#ctx, &#fuel, ::core::file!(), __CALLS);
                    }
                    #outcome
                }
                &#krate::TypeDescriptor {
                    text_hash: #krate::__private::text_hash(
                        __ACTOR.text_hash,
                        #krate::__private::hash_with(#text_hash, __CALLS),
                        __KINDS,
                        __SENDS,
                    ),
                    kinds: __KINDS,
                    sends: __SENDS,
                    handle: __handle,
                    code: #krate::Code {
                        file: ::core::file!(),
                        tree: #bytes,
                        state: __ACTOR.code.state,
                        // A closure: constants are named by `Self` too.
                        externals: |#list: &mut #krate::__private::Externals| {
                            #externals
                            #krate::__private::Probe::<#actor>::push_state_combiners(#list);
                        },
                        calls: __CALLS,
                    },
                    ..__ACTOR
                }
            };
        }
    }
}

/// The proof that a type of width `lane` uses nothing that needs a wide one.
fn width_asserts(krate: &TokenStream, actor: &Ident, program: &Program) -> TokenStream {
    let needs_width = program.functions.iter().any(|function| function.width.is_wide);
    let advice = "add `width = warp` or `width = block` to its `#[actor]`";
    let loops = format!("`{actor}` has a parallel loop or scratch memory: {advice}");
    let bulk = format!("`{actor}` handles or sends a message of more than 512 bytes: {advice}");
    quote_spanned! { Span::call_site().located_at(actor.span()) =>
        const _: () = if !#krate::__private::is_wide(&__ACTOR) {
            ::core::assert!(!(#needs_width | #krate::__private::any_is_wide(__CALLS)), #loops);
            ::core::assert!(!(#krate::__private::any_is_bulk(__KINDS) | #krate::__private::any_is_bulk(__SENDS)), #bulk);
        };
    }
}

/// The messages that the functions make, each once.
fn sends(program: &Program) -> Vec<syn::Path> {
    let mut seen = Vec::new();
    let mut sends = Vec::new();
    for path in program.functions.iter().flat_map(|function| &function.sends) {
        let text = path.to_token_stream().to_string();
        if !seen.contains(&text) {
            seen.push(text);
            sends.push(path.clone());
        }
    }
    sends
}

/// The proof that no two kinds are equal, whatever names the types were imported under.
fn kind_asserts(krate: &TokenStream, handled: &[(&Ident, &Type)]) -> TokenStream {
    let mut asserts = TokenStream::new();
    for (at, (_, message)) in handled.iter().enumerate() {
        for (_, earlier) in &handled[..at] {
            let text = format!(
                "the messages `{}` and `{}` have the same kind, which is a hash of the name: rename one of them",
                type_name(earlier),
                type_name(message)
            );
            asserts.extend(quote_spanned! { message.span() =>
                const _: () = ::core::assert!(
                    #krate::__private::Probe::<#message>::KIND != #krate::__private::Probe::<#earlier>::KIND
                        || #krate::__private::Probe::<#message>::KIND == 0,
                    #text
                );
            });
        }
    }
    asserts
}
