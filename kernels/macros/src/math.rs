//! `math::exp` and its siblings: one text in the language of handlers, which native code calls and programs contain.

use proc_macro2::{Span, TokenStream};
use quote::quote;
use syn::{Ident, ItemImpl, Result};

use crate::ir::Program;
use crate::native::Native;
use crate::paths::actor_crate;
use crate::vectors::Plan;
use crate::{calls, handlers, text};

/// What handlers may call, with the number of arguments.
pub const FUNCTIONS: [(&str, usize); 5] = [("exp", 1), ("ln", 1), ("sin", 1), ("cos", 1), ("pow", 2)];

const TEXT: &str = include_str!("math/functions.rs");
/// The functions of `math::f32`, named `exp_f32` and so on.
const SINGLES: &str = include_str!("math/singles.rs");

/// The functions and their helpers.
pub fn program() -> Result<Program> {
    let mut item: ItemImpl = syn::parse_str(TEXT)?;
    item.items.extend(syn::parse_str::<ItemImpl>(SINGLES)?.items);
    let program = handlers::read(&item, &Ident::new("Math", Span::call_site()), false)?;
    calls::check(&program.functions)?;
    Ok(program)
}

/// The hash of the text: who uses it is other code when it changes. Changes to [`SINGLES`] reach a code hash through the program.
pub fn hash() -> Result<u64> {
    Ok(text::hash(syn::parse_str::<TokenStream>(TEXT)?))
}

/// The functions in `f32` arithmetic are short, and a loop that calls one is vectorised only if it is inlined.
fn inlining(name: &Ident) -> TokenStream {
    if name == "exp_f32" || name == "ln_f32" { quote!(#[inline(always)]) } else { quote!(#[inline]) }
}

/// The native functions, for the crate of actors.
pub fn native() -> Result<TokenStream> {
    let native = Native::new(actor_crate(), Plan::new());
    let program = program()?;
    let functions = program.functions.iter().map(|function| native.function_with(function, inlining(&function.name)));
    Ok(quote! {
        struct Math;
        #[allow(
            unused_parens, unused_braces, unreachable_code, clippy::all, clippy::pedantic, clippy::arithmetic_side_effects
        )]
        impl Math { #(#functions)* }
    })
}
