//! `#[summary]`: a window or sketch with its settings, written out from the text of its kind in `ringfleet-ir`.
//!
//! Each method becomes a `#[device_fn]` whose first parameter is the struct, and a method of the struct that calls it.

use proc_macro2::{Ident, Span, TokenStream};
use quote::{ToTokens, format_ident, quote};
use ringfleet_ir::summaries::{Definition, Kind, Spec};
use syn::parse::Parser;
use syn::visit_mut::{self, VisitMut};
use syn::{Error, Expr, FnArg, ImplItem, ImplItemFn, Item, ItemStruct, Lit, Member, Result, Visibility, parse_quote};

use crate::paths::actor_crate;

/// The public methods of all kinds. Macros see no types, so no method of a number, string or vector may have one of these names.
const MUTATING: [&str; 9] =
    ["add", "add_item", "discard", "fires", "put", "reset", "set", "set_earliest", "set_latest"];
const READING: [&str; 21] = [
    "count", "covers", "distinct", "end_ms", "error", "estimate", "has", "is_set", "key", "lookup", "maximum", "mean",
    "minimum", "quantile", "stats", "sum", "time_ms", "totals", "value", "variance", "weight",
];

/// Whether the summary method of this name mutates its summary. `None` if no summary has such a method.
pub fn changes(name: &Ident) -> Option<bool> {
    let is_among = |names: &[&str]| names.iter().any(|known| name == known);
    is_among(&MUTATING).then_some(true).or(is_among(&READING).then_some(false))
}

/// Parses the attribute's options. Also returns whether they are `template = "KIND"`, which the library of Python's compiler uses.
fn read_spec(attr: TokenStream) -> Result<(Spec, bool)> {
    let mut options = Vec::new();
    let parser = syn::meta::parser(|meta| {
        let name = meta.path.to_token_stream().to_string();
        let value = match meta.value().ok().map(syn::parse::ParseBuffer::parse).transpose()? {
            None => String::new(),
            Some(Lit::Str(text)) => text.value(),
            Some(Lit::Int(number)) => number.base10_digits().to_owned(),
            Some(Lit::Float(number)) => number.base10_digits().to_owned(),
            Some(other) => return Err(Error::new_spanned(other, "write a number, or a duration such as \"1h\"")),
        };
        options.push((name, value));
        Ok(())
    });
    parser.parse2(attr.clone())?;
    let options = Vec::from_iter(options.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    if let Some(kind) = Kind::ALL.into_iter().find(|kind| options == [("template", kind.definition().name)]) {
        return Ok((Spec::template(kind), true));
    }
    Spec::of_options(&options).map(|spec| (spec, false)).map_err(|cause| Error::new_spanned(attr, cause))
}

fn methods(definition: &Definition) -> Result<Vec<ImplItemFn>> {
    let Some(Item::Impl(item)) = syn::parse_file(definition.text)?.items.pop() else {
        return Err(Error::new(Span::call_site(), "the text of a summary does not end with its `impl`"));
    };
    let function = |item| if let ImplItem::Fn(function) = item { Some(function) } else { None };
    Ok(item.items.into_iter().filter_map(function).collect())
}

/// Rewrites a method for a free function: `self` becomes the parameter `it`, and the size and settings become constants.
/// The structs of results get their full paths, since a user's own types may have their names.
struct IntoFreeFunction<'a> {
    settings: [&'static str; 2],
    inner: &'a Ident,
}

impl VisitMut for IntoFreeFunction<'_> {
    fn visit_path_mut(&mut self, path: &mut syn::Path) {
        if path.is_ident("Totals") || path.is_ident("Stats") {
            let krate = actor_crate();
            *path = parse_quote!(#krate::windows::#path);
        }
    }

    fn visit_expr_mut(&mut self, expr: &mut Expr) {
        visit_mut::visit_expr_mut(self, expr);
        let is_own = |base: &Expr| matches!(base, Expr::Path(path) if path.path.is_ident("self"));
        *expr = match &*expr {
            Expr::MethodCall(call) if is_own(&call.receiver) => {
                let (function, args) = (function_name(&call.method), &call.args);
                parse_quote!(#function(it, #args))
            }
            Expr::Field(field) if is_own(&field.base) => match (&field.member, self.inner) {
                (Member::Named(name), _) if name == "size" => parse_quote!(SIZE),
                (Member::Named(name), _) if name == self.settings[0] => parse_quote!(FIRST_SETTING),
                (Member::Named(name), _) if name == self.settings[1] => parse_quote!(SECOND_SETTING),
                (member, inner) => parse_quote!(it.#inner.#member),
            },
            _ => return,
        };
    }
}

/// The name of a method's free function. The prefix keeps a variable with the method's name from shadowing the function.
fn function_name(method: &Ident) -> Ident {
    format_ident!("summary_{method}")
}

/// `#[summary(..)]`
pub fn summary(attr: TokenStream, item: TokenStream) -> Result<TokenStream> {
    let shape = "write `#[summary(..)] struct Name;`, without fields";
    let ItemStruct { attrs, vis, ident, fields, .. } =
        syn::parse2(item.clone()).map_err(|_| Error::new_spanned(item, shape))?;
    if !fields.is_empty() {
        return Err(Error::new_spanned(fields, shape));
    }
    let (krate, (spec, is_template)) = (actor_crate(), read_spec(attr)?);
    let (definition, Spec { size, settings: [first, second], .. }) = (spec.kind.definition(), spec);
    let (inner, state) = (format_ident!("{spec}"), format_ident!("{ident}State"));
    let fields = definition.fields.iter().map(|field| {
        let (name, ty) = (format_ident!("{}", field.name), format_ident!("{}", field.ty));
        if field.is_array { quote!(#name: [#ty; #size]) } else { quote!(#name: #ty) }
    });
    let (mut functions, mut public, mut uses) = (Vec::new(), Vec::new(), Vec::new());
    for mut item in methods(&definition)? {
        IntoFreeFunction { settings: definition.settings, inner: &inner }.visit_impl_item_fn_mut(&mut item);
        let ImplItemFn { attrs, vis, sig, block, .. } = item;
        let (method, function, output) = (&sig.ident, function_name(&sig.ident), &sig.output);
        let mutability = sig.receiver().and_then(reference_mutability);
        let params = sig.inputs.iter().filter_map(|it| if let FnArg::Typed(param) = it { Some(param) } else { None });
        let params = Vec::from_iter(params);
        functions.push(quote! {
            #[#krate::device_fn]
            fn #function(it: &#mutability #ident, #(#params),*) #output #block
        });
        if vis == Visibility::Inherited || !is_template && !spec.keeps(&method.to_string()) {
            continue;
        }
        let (names, types) = (params.iter().map(|it| &it.pat), params.iter().map(|it| &it.ty));
        let gives = if let syn::ReturnType::Type(_, ty) = output { quote!(#ty) } else { quote!(()) };
        public.push(quote! {
            #(#attrs)*
            #[inline]
            pub fn #method(&#mutability self, #(#params),*) -> #krate::Call<
                #gives,
                impl #krate::__private::Device,
                impl ::core::ops::FnOnce(&#krate::Fuel) -> ::core::result::Result<#gives, #krate::Fault>,
            > {
                #function(self, #(#names),*)
            }
        });
        uses.push(quote!(#function(it, #(0_u8 as #types),*);));
    }
    // A program keeps only the functions that are called, so a template gets one that calls every method.
    let use_all = is_template.then(|| {
        functions.push(quote!(#[#krate::device_fn] fn use_all(it: &mut #ident) { #(#uses)* }));
        quote! {
            pub fn __use_all(&mut self) -> #krate::Call<
                (),
                impl #krate::__private::Device,
                impl ::core::ops::FnOnce(&#krate::Fuel) -> ::core::result::Result<(), #krate::Fault>,
            > {
                use_all(self)
            }
        }
    });
    Ok(quote! {
        #[#krate::plain]
        #[derive(Debug)]
        #[doc(hidden)]
        struct #state { #(#fields),* }

        #[#krate::plain]
        #[derive(Debug)]
        #(#attrs)*
        #vis struct #ident { #inner: #state }

        impl ::core::default::Default for #ident {
            fn default() -> Self {
                #krate::__private::bytemuck::Zeroable::zeroed()
            }
        }

        #[allow(dead_code, clippy::all, clippy::pedantic)]
        const _: () = {
            const SIZE: usize = #size;
            const FIRST_SETTING: u64 = #first;
            const SECOND_SETTING: u64 = #second;
            #(#functions)*
            impl #ident { #(#public)* #use_all }
        };
    })
}

/// The `mut` of `&mut self`.
fn reference_mutability(receiver: &syn::Receiver) -> Option<syn::Token![mut]> {
    if let syn::ReceiverKind::Reference(_, _, mutability) = receiver.kind { mutability } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::methods::{Method, lookup};

    #[test]
    fn every_public_method_is_listed_and_has_no_other_meaning() {
        let all = Kind::ALL.into_iter().flat_map(|kind| methods(&kind.definition()).unwrap());
        for ImplItemFn { sig, .. } in all.filter(|it| it.vis != Visibility::Inherited) {
            assert_eq!(
                changes(&sig.ident),
                sig.receiver().map(|it| reference_mutability(it).is_some()),
                "{}",
                sig.ident
            );
            assert!(matches!(lookup(&sig.ident.to_string()), Method::Refused(_)), "{}", sig.ident);
        }
    }
}
