//! Stand-ins for items that a macro has rejected.
//!
//! Without them, every use of the item would be another error. Where possible the item is repaired and expanded again. A type or value
//! that cannot be repaired gets the `compile_error!` in its place, and rustc reports nothing that depends on that.

use proc_macro2::TokenStream;
use quote::{ToTokens, quote};
use syn::{Attribute, Error, Fields, ImplItem, Item, ItemFn, ItemImpl, Result, parse_quote};

use crate::paths::actor_crate;
use crate::structs::Limits;
use crate::{device_fn, fields};

/// The first error as one macro call, and the others as items.
fn split(error: Error) -> (TokenStream, TokenStream) {
    let mut errors = error.into_iter().map(Error::into_compile_error);
    (errors.next().unwrap_or_default(), errors.collect())
}

fn remove(attrs: &mut Vec<Attribute>, name: &str) {
    attrs.retain(|attr| !attr.path().is_ident(name));
}

/// For a struct or enum. `attr` is a valid argument of the macro `expand`.
pub fn data(
    item: TokenStream,
    error: Error,
    attr: TokenStream,
    expand: fn(TokenStream, TokenStream, Limits) -> Result<TokenStream>,
) -> TokenStream {
    // rustc prints identical errors once.
    let (first, others) = split(error);
    let repaired = match syn::parse2(item.clone()) {
        Ok(Item::Struct(mut item)) => {
            remove(&mut item.attrs, "repr");
            remove(&mut item.attrs, "combine");
            for field in &mut item.fields {
                remove(&mut field.attrs, "combine");
                remove(&mut field.attrs, "cfg");
                if fields::is_refused(field) {
                    field.ty = parse_quote!([u8; #first]);
                }
            }
            item.into_token_stream()
        }
        Ok(Item::Enum(mut item)) => {
            remove(&mut item.attrs, "repr");
            item.attrs.push(parse_quote!(#[repr(u32)]));
            for variant in &mut item.variants {
                remove(&mut variant.attrs, "cfg");
                (variant.fields, variant.discriminant) = (Fields::Unit, None);
            }
            item.into_token_stream()
        }
        _ => item.clone(),
    };
    let stand_in = expand(attr, repaired, Limits::Ignored).unwrap_or(item);
    quote!(#first #others #stand_in)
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
        impl #krate::AnyBehaviour for #actor {
            const TYPE_DESCRIPTOR: &'static #krate::TypeDescriptor = #first;
        }
        #others
        impl<M: #krate::AnyMessage> #krate::Accepts<M> for #actor where for<'a> #actor: #krate::AnyActor {}
        #[allow(dead_code)]
        impl #actor { #(#consts)* }
    }
}

/// For a free function.
pub fn function(item: TokenStream, error: Error) -> TokenStream {
    let error = error.into_compile_error();
    let Ok(ItemFn { vis, sig, .. }) = syn::parse2(item.clone()) else { return quote!(#error #item) };
    let (name, inputs, output) = (&sig.ident, &sig.inputs, &sig.output);
    let repaired = quote!(#[allow(unused, missing_docs)] #vis fn #name(#inputs) #output { loop {} });
    let stand_in = device_fn::device_fn(TokenStream::new(), repaired).ok().filter(|_| sig.generics.params.is_empty());
    quote!(#error #stand_in)
}
