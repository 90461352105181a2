//! `#[reduction]` on a struct: the message, its merge function, and the state that members hold.

use proc_macro2::TokenStream;
use quote::{format_ident, quote, quote_spanned};
use syn::parse::Parser;
use syn::spanned::Spanned;
use syn::{Attribute, Error, Field, Ident, ItemStruct, Path, Result, Type};

use crate::fields::push;
use crate::paths::actor_crate;

const OPERATORS: &str = "`#[reduce(sum)]`, `min`, `max`, `and`, `or` or `xor`";

/// `#[reduction]`. A struct with a wrong operator is still declared, so that one mistake gives one error.
pub fn value(attr: TokenStream, item: TokenStream) -> TokenStream {
    let Ok(mut item) = syn::parse2::<ItemStruct>(item.clone()) else {
        let first: TokenStream = item.clone().into_iter().take(2).collect();
        let error = Error::new_spanned(first, "`#[reduction]` applies to a struct").into_compile_error();
        return quote!(#error #item);
    };
    let (merge, error) = match merge(attr, &item) {
        Ok(merge) => (merge, None),
        Err(error) => (TokenStream::new(), Some(error.into_compile_error())),
    };
    for field in &mut item.fields {
        field.attrs.retain(|attr| !is_reduce(attr));
    }
    let (krate, ident, vis) = (actor_crate(), &item.ident, &item.vis);
    let state = format_ident!("{ident}Reduction");
    let too_long = format!("`{ident}` is too long: the value of a reduction has at most 480 bytes");
    let size = quote_spanned! { ident.span() =>
        const _: () = ::core::assert!(::core::mem::size_of::<#ident>() <= #krate::reduction::VALUE_BYTES_MAX, #too_long);
    };
    quote! {
        #error
        #[#krate::message]
        #item
        #size
        impl #ident {
            #[doc(hidden)]
            #[allow(unused_variables)]
            #[#krate::device_fn]
            #vis fn __merge(__left: &mut #ident, __right: &#ident) { #merge }
        }
        #[doc(hidden)]
        #[#krate::plain]
        #vis struct #state {
            pub progress: #krate::reduction::Progress,
            pub values: [#ident; #krate::reduction::VALUES],
        }
        impl ::core::default::Default for #state {
            fn default() -> Self {
                #krate::__private::bytemuck::Zeroable::zeroed()
            }
        }
        impl ::core::fmt::Debug for #state {
            fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                ::core::fmt::Debug::fmt(&self.progress, f)
            }
        }
        impl #krate::reduction::Reducible for #ident {
            type State = #state;
            fn merge(&mut self, right: &Self) -> ::core::result::Result<(), #krate::Fault> {
                Self::__merge(self, right).run()
            }
        }
    }
}

fn is_reduce(attr: &Attribute) -> bool {
    attr.path().is_ident("reduce")
}

/// The statements that merge `__right` into `__left`.
fn merge(attr: TokenStream, item: &ItemStruct) -> Result<TokenStream> {
    let mut function: Option<Path> = None;
    let parser = syn::meta::parser(|meta| {
        if !meta.path.is_ident("merge") {
            return Err(meta.error("unknown argument of `#[reduction]`: expected `merge = function`"));
        }
        function = Some(meta.value()?.parse()?);
        Ok(())
    });
    parser.parse2(attr)?;
    if let Some(function) = function {
        return match item.fields.iter().flat_map(|field| &field.attrs).find(|attr| is_reduce(attr)) {
            Some(attr) => {
                Err(Error::new_spanned(attr, "remove `#[reduce]`: the function of `merge` merges all fields"))
            }
            None => Ok(quote!(#function(__left, __right);)),
        };
    }
    let (mut statements, mut errors) = (TokenStream::new(), None);
    for field in &item.fields {
        match merge_field(field) {
            Ok(statement) => statements.extend(statement),
            Err(error) => push(&mut errors, error),
        }
    }
    errors.map_or(Ok(statements), Err)
}

fn merge_field(field: &Field) -> Result<TokenStream> {
    // `#[message]` refuses fields without names.
    let Some(name) = &field.ident else { return Ok(TokenStream::new()) };
    let mut attrs = field.attrs.iter().filter(|attr| is_reduce(attr));
    let Some(attr) = attrs.next() else {
        return Err(Error::new(name.span(), format!("field `{name}` needs an operator: write {OPERATORS}")));
    };
    if let Some(second) = attrs.next() {
        return Err(Error::new_spanned(second, format!("field `{name}` has more than one `#[reduce]`")));
    }
    let (mut place, mut loops, mut ty) = (quote!(#name), Vec::new(), &field.ty);
    while let Type::Array(array) = ty {
        let (index, len) = (format_ident!("__index{}", loops.len()), &array.len);
        place.extend(quote!([#index]));
        loops.push(quote!(for #index in 0..(#len)));
        ty = &array.elem;
    }
    let (left, right, span) = (quote!(__left.#place), quote!(__right.#place), attr.span());
    let statement = match attr.parse_args::<Ident>().map(|word| word.to_string()).as_deref() {
        Ok("sum") => quote_spanned!(span=> #left += #right;),
        Ok("min") => quote_spanned!(span=> #left = #left.min(#right);),
        Ok("max") => quote_spanned!(span=> #left = #left.max(#right);),
        Ok("and") => quote_spanned!(span=> #left &= #right;),
        Ok("or") => quote_spanned!(span=> #left |= #right;),
        Ok("xor") => quote_spanned!(span=> #left ^= #right;),
        _ => return Err(Error::new_spanned(attr, format!("expected {OPERATORS}"))),
    };
    Ok(loops.iter().rfold(statement, |body, head| quote!(#head { #body })))
}
