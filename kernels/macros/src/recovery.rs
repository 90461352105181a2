//! Stand-ins for items that a macro has rejected.
//!
//! Without them, every use of the item would be another error. Each stand-in has the `compile_error!` in place of a type or value, and
//! rustc reports nothing that depends on that.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{Error, ImplItem, Item, ItemFn, ItemImpl};

use crate::paths::actor_crate;

/// The first error as one macro call, and the others as items.
fn split(error: Error) -> (TokenStream, TokenStream) {
    let mut errors = error.into_iter().map(Error::into_compile_error);
    (errors.next().unwrap_or_default(), errors.collect())
}

/// For a struct or enum.
pub fn data(item: TokenStream, error: Error) -> TokenStream {
    let (vis, name) = match syn::parse2(item.clone()) {
        Ok(Item::Struct(item)) => (item.vis, item.ident),
        Ok(Item::Enum(item)) => (item.vis, item.ident),
        _ => return error.into_compile_error().into_iter().chain(item).collect(),
    };
    let (first, others) = split(error);
    quote!(#[allow(missing_docs)] #vis type #name = #first; #others)
}

/// For the `impl` of an actor.
pub fn handlers(item: TokenStream, error: Error) -> TokenStream {
    let item = match syn::parse2::<ItemImpl>(item) {
        Ok(item) if item.generics.params.is_empty() => item,
        _ => return error.into_compile_error(),
    };
    let (krate, actor, (first, others)) = (actor_crate(), &item.self_ty, split(error));
    let consts = item.items.iter().filter(|own| item.trait_.is_none() && matches!(own, ImplItem::Const(_)));
    quote! {
        impl #krate::Behaviour for #actor {
            const DESCRIPTOR: &'static #krate::TypeDescriptor = #first;
        }
        #others
        impl<M: #krate::Message> #krate::Handles<M> for #actor where for<'a> #actor: #krate::Actor {}
        #[allow(dead_code)]
        impl #actor { #(#consts)* }
    }
}

/// For a free function.
pub fn function(item: TokenStream, error: Error) -> TokenStream {
    let ItemFn { vis, sig, .. } = match syn::parse2::<ItemFn>(item.clone()) {
        Ok(function) if function.sig.receiver().is_none() => function,
        _ => return error.into_compile_error().into_iter().chain(item).collect(),
    };
    let (name, generics, inputs, (first, others)) = (&sig.ident, &sig.generics, &sig.inputs, split(error));
    quote!(#[allow(unused, missing_docs)] #vis fn #name #generics(#inputs) -> #first { loop {} } #others)
}
