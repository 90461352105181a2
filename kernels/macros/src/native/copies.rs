//! Functions with a portable copy and one for AVX2, and the calls that choose between them.
//!
//! The text is emitted once, as a function that is generic over the instruction set. The function of the user's name takes the caller's
//! choice as a second hidden parameter, and has `ringfleet_actor`'s `isa` module inline the text into a function for that set. So generated
//! code has no `unsafe`.

use proc_macro2::{Ident, Span, TokenStream};
use quote::{format_ident, quote, quote_spanned};

use super::{Kind, Native, Within, allowance, gives, params, receiver};
use crate::ir::{Function, Param};
use crate::tree::is_constant;
use crate::vectors::{Copies, Counted};

/// The places for references in `ringfleet_actor`'s `Arguments`.
const REFERENCES_MAX: usize = 6;

fn is_reference(param: &Param) -> bool {
    matches!(param.ty, syn::Type::Reference(_))
}

/// The expression or pattern of such `Arguments`, from names and whether each is a reference.
fn arguments(names: impl Iterator<Item = (TokenStream, bool)>) -> TokenStream {
    let (mut references, mut rest) = (Vec::new(), Vec::new());
    for (name, is_reference) in names {
        if is_reference && references.len() < REFERENCES_MAX { references.push(name) } else { rest.push(name) }
    }
    references.resize(REFERENCES_MAX, quote!(()));
    quote!((#(#references,)* (#(#rest,)*)))
}

impl Native {
    /// Makes the body of a free function choose its copy itself, so that its references stay parameters. It has a parallel loop, so no
    /// caller needs it inlined.
    pub(super) fn choosing(&self, function: &Function, body: &TokenStream) -> TokenStream {
        let krate = &self.krate;
        let references =
            function.params.iter().filter(|param| is_reference(param)).filter_map(|param| match &param.pat {
                syn::Pat::Ident(name) if name.mutability.is_none() && !is_constant(&name.ident) => {
                    Some((quote!(#name), true))
                }
                _ => None,
            });
        let (arguments, gives) = (arguments(references), gives(function));
        quote! {
            #krate::__private::Detect.either(
                #arguments,
                #[inline(always)]
                move |#arguments| -> ::core::result::Result<#gives, #krate::Fault> { #body },
            )
        }
    }

    pub(super) fn two_copies(&self, function: &Function, copies: &Copies) -> TokenStream {
        let Self { krate, fuel, isa, .. } = self;
        let Function { name, attrs, self_token, .. } = function;
        let (text, set) = (format_ident!("__text_of_{name}"), Ident::new("__Isa", Span::mixed_site()));
        // Checks of fuel keep loops from being unrolled and vectorised. If the fuel may run out, the portable copy finds out where.
        let most = copies.loops.as_deref().map(|loops| self.iterations(loops));
        let fits = most.as_ref().map(|most| quote!((#most <= #krate::FUEL_PER_MESSAGE as usize / 2)));
        let may_use_avx2 = most.as_ref().map_or_else(|| quote!(true), |most| quote!(!#fits || #fuel.has(#most)));
        let is_counted = Ident::new("__is_counted", Span::mixed_site());
        let counting = fits.as_ref().map(|fits| quote!(let #is_counted = #set::IS_AVX2 && #fits;));
        let counted = fits.map(|_| quote!(#is_counted));
        let within = Within { function: Kind::TwoCopies, is_repeated: copies.is_repeated, counted };
        let body = self.inside(within, || self.function_body(function));

        let names: Vec<Ident> =
            (0..function.params.len()).map(|at| Ident::new(&format!("__argument{at}"), Span::mixed_site())).collect();
        let (types, own) = (function.params.iter().map(|param| &param.ty), Ident::new("__own", Span::mixed_site()));
        let own = Vec::from_iter(self_token.map(|_| own));
        let pack = |own: Option<TokenStream>| {
            let params = names.iter().zip(&function.params).map(|(name, param)| (quote!(#name), is_reference(param)));
            arguments(own.map(|own| (own, true)).into_iter().chain(params).chain([(quote!(#fuel), false)]))
        };
        let (passed, taken) = (pack(self_token.map(|it| quote!(#it))), pack(own.first().map(|it| quote!(#it))));
        let copy = quote! {
            #[inline(always)]
            |#taken, #isa| {
                #krate::Fuel::lend(#fuel, #[inline(always)] move |#fuel| Self::#text(#(#own,)* #(#names,)* #fuel, #isa))
            }
        };
        let (outer, inner) = (receiver(function, None), receiver(function, function.self_mut));
        let (params, gives, allow) = (params(function), gives(function), allowance(function));
        let hidden = quote!(#fuel: &#krate::Fuel, #isa: #set);
        let result = quote!(::core::result::Result<#gives, #krate::Fault>);
        // A lint may arise at either function, so an `expect` would fail at the other.
        let lints = attrs.iter().filter_map(|attr| {
            let list =
                attr.meta.require_list().ok().filter(|it| it.path.is_ident("allow") || it.path.is_ident("expect"))?;
            let lints = &list.tokens;
            Some(quote!(#[allow(#lints)]))
        });
        let lints: TokenStream = lints.collect();
        let warnings = attrs.iter().filter(|attr| attr.path().is_ident("warn"));
        quote! {
            #lints
            #[inline(always)]
            fn #name<#set: #krate::__private::Isa>(#outer #(#names: #types,)* #hidden) -> #result {
                #isa.run(#may_use_avx2, #passed, #copy, #copy)
            }
            #lints
            #(#warnings)*
            #allow
            #[allow(non_snake_case)]
            #[inline(always)]
            fn #text<#set: #krate::__private::Isa>(#inner #(#params,)* #hidden) -> #result {
                let _ = (#fuel, #isa);
                #counting
                let __value: #gives = #body;
                ::core::result::Result::Ok(__value)
            }
        }
    }

    /// The most iterations of these loops. It is a constant to the optimiser.
    fn iterations(&self, loops: &[Counted]) -> TokenStream {
        let krate = &self.krate;
        let each = loops.iter().map(|Counted { from, to, inclusive, inner }| {
            let (range, inner) =
                (if *inclusive { quote!(#from..=#to) } else { quote!(#from..#to) }, self.iterations(inner));
            quote!(.saturating_add(#krate::__private::iterations(#range, #inner)))
        });
        quote!(0_usize #(#each)*)
    }

    /// The instruction set of the current function, if its callees should have the same.
    fn inherited(&self) -> Option<&Ident> {
        matches!(*self.within.borrow(), Within { function: Kind::TwoCopies, is_repeated: true, .. })
            .then_some(&self.isa)
    }

    /// What follows the fuel in a call of a function of the actor.
    pub fn isa_argument(&self, name: &Ident) -> Option<TokenStream> {
        let (krate, copies) = (&self.krate, self.plan.get(name)?);
        Some(match self.inherited().filter(|_| copies.is_repeated) {
            Some(isa) => quote!(, #isa),
            None if copies.gains => quote!(, #krate::__private::Detect),
            None => quote!(, #krate::__private::Portable),
        })
    }

    /// The value of a call of a free function.
    pub(super) fn run(&self, called: TokenStream, span: Span) -> TokenStream {
        let Self { krate, fuel, .. } = self;
        match (self.within.borrow().function, self.inherited()) {
            (Kind::Free { is_numeric }, _) => {
                quote_spanned!(span=> #krate::__private::run_inline::<#is_numeric, _, _, _>(#called, #fuel)?)
            }
            (_, Some(isa)) => quote_spanned!(span=> #krate::__private::run_in(#isa, #called, #fuel)?),
            (_, None) => quote_spanned!(span=> #krate::__private::run(#called, #fuel)?),
        }
    }
}
