//! `#[combine(..)]` on the fields of a message.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{Attribute, Error, Field, Ident, ItemStruct, Result, Type};

use crate::fields::scalar_bytes;
use crate::structs::type_name;
use crate::text;

/// A field that merges.
pub struct Merged {
    field: Ident,
    ty: Type,
    /// The variant of `Merge`.
    merge: TokenStream,
}

fn is_combine(attr: &Attribute) -> bool {
    attr.path().is_ident("combine")
}

fn misplaced<'a>(mut attrs: impl Iterator<Item = &'a Attribute>) -> Result<()> {
    match attrs.find(|attr| is_combine(attr)) {
        Some(attr) => Err(Error::new_spanned(attr, "`#[combine]` applies to a field of a `#[message]`")),
        None => Ok(()),
    }
}

/// For a struct that is not a message.
pub fn refuse(item: &ItemStruct) -> Result<()> {
    misplaced(item.attrs.iter().chain(item.fields.iter().flat_map(|field| &field.attrs)))
}

/// Removes the declarations from a message and returns them.
pub fn take(item: &mut ItemStruct) -> Result<Vec<Merged>> {
    misplaced(item.attrs.iter())?;
    let mut merged = Vec::new();
    for field in &mut item.fields {
        merged.extend(declared(field)?);
        field.attrs.retain(|attr| !is_combine(attr));
    }
    Ok(merged)
}

fn declared(field: &Field) -> Result<Option<Merged>> {
    let mut attrs = field.attrs.iter().filter(|attr| is_combine(attr));
    let (Some(attr), Some(name)) = (attrs.next(), &field.ident) else { return Ok(None) };
    if let Some(second) = attrs.next() {
        return Err(Error::new_spanned(second, format!("field `{name}` has more than one `#[combine]`")));
    }
    let merge = match attr.parse_args::<Ident>().map(|word| word.to_string()).as_deref() {
        Ok("sum") => quote!(Sum),
        Ok("min") => quote!(Min),
        Ok("max") => quote!(Max),
        _ => {
            return Err(Error::new_spanned(attr, "expected `#[combine(sum)]`, `#[combine(min)]` or `#[combine(max)]`"));
        }
    };
    let mut element = &field.ty;
    while let Type::Array(array) = element {
        element = &array.elem;
    }
    // Any other name may be an alias, which the generated assertion checks.
    let advice = match type_name(element).as_str() {
        "u32" | "i32" | "u64" | "i64" => None,
        "f32" | "f64" => Some("floating-point merges depend on their order; use fixed point in a `u64` or `i64`"),
        other => (other == "bool" || scalar_bytes(other).is_some()).then_some(INTEGERS),
    };
    match advice {
        Some(advice) => Err(Error::new_spanned(&field.ty, wrong_type(name, &field.ty, advice))),
        None => Ok(Some(Merged { field: name.clone(), ty: field.ty.clone(), merge })),
    }
}

const INTEGERS: &str = "use `u32`, `i32`, `u64`, `i64` or an array of one of these";

fn wrong_type(field: &Ident, ty: &Type, advice: &str) -> String {
    format!("field `{field}` has type `{}`, which `#[combine]` cannot merge: {advice}", text::show(ty))
}

/// The item `COMBINER` of `AnyMessage`, and the assertions that it relies on. Both are empty if no field merges.
pub fn expand(krate: &TokenStream, ident: &Ident, merged: &[Merged]) -> (TokenStream, TokenStream) {
    if merged.is_empty() {
        return Default::default();
    }
    let fields = merged.iter().map(|Merged { field, ty, merge }| {
        quote!((#krate::__private::Merge::#merge, ::core::mem::offset_of!(#ident, #field), <#ty as #krate::Plain>::TYPE))
    });
    let types = merged.iter().map(|Merged { field, ty, .. }| {
        let text = wrong_type(field, ty, INTEGERS);
        quote_spanned!(ty.span()=> ::core::assert!(#krate::__private::can_merge(&<#ty as #krate::Plain>::TYPE), "{}", #text);)
    });
    let text = format!("`{ident}` is too long: a message with `#[combine]` has at most 32 bytes");
    let size = quote_spanned!(ident.span()=> ::core::assert!(<#ident as #krate::AnyMessage>::SLOTS == 1, #text););
    (
        quote!(const COMBINER: #krate::Combiner = #krate::__private::combiner(&[#(#fields),*]);),
        quote!(const _: () = { #(#types)* #size };),
    )
}
