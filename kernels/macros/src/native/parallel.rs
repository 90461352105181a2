//! Parallel loops for CPUs: the body is a closure, which the loops of `ringfleet_actor`'s `parallel` module inline.

use proc_macro2::{Ident, Span, TokenStream};
use quote::{ToTokens, quote_spanned};
use ringfleet_ir::parallel::DIMENSIONS_MAX;

use super::{Native, Within, label_of};
use crate::ir::Parallel;

impl Native {
    pub(super) fn parallel(&self, looping: &Parallel, span: Span) -> TokenStream {
        let (krate, fuel) = (self.krate_at(span), &self.fuel);
        let unused = looping.ranges.len()..DIMENSIONS_MAX;
        let ranges = looping.ranges.iter().map(|[from, to]| {
            let (from, to) = (self.value(from), self.value(to));
            quote_spanned!(span=> (#from, #to))
        });
        let ranges = unused.clone().map(|_| quote_spanned!(span=> (0, 1))).chain(ranges);
        let names = unused.map(|_| None).chain(looping.variables.iter().map(Option::as_ref));
        let names = names.map(|name| name.map_or_else(|| quote_spanned!(span=> _), ToTokens::to_token_stream));
        // Each iteration has its own fuel.
        let within = Within { is_repeated: true, counted: None, ..self.within.borrow().clone() };
        let mut body = self.inside(within, || self.block(&looping.body));
        if looping.continues {
            let label = label_of(&looping.label);
            body = quote_spanned!(span=> #label for _ in 0..1 #body);
        }
        let start = self.tried(quote_spanned!(span=> #krate::__private::Loop::new(#fuel, [#(#ranges),*])), span);
        let finish = self.tried(quote_spanned!(span=> __loop.finish()), span);
        let gives = quote_spanned!(span=> ::core::result::Result<(), #krate::Fault>);
        let done = quote_spanned!(span=> ::core::result::Result::Ok(()));
        if looping.reductions.is_empty() {
            return quote_spanned!(span=> {
                let mut __loop = #start;
                __loop.run(#[inline(always)] |[#(#names),*], #fuel| -> #gives { #body; #done })?;
                #finish;
            });
        }
        // In the body, each reduced variable is shadowed by its accumulator.
        let variables: Vec<&Ident> = looping.reductions.iter().map(|(name, _)| name).collect();
        let sums: Vec<Ident> = (0..variables.len()).map(|at| Ident::new(&format!("__sum{at}"), span)).collect();
        let ops = looping.reductions.iter().map(|(_, op)| *op as u8);
        let list = |item: &dyn Fn(&Ident) -> TokenStream| {
            sums.iter().map(item).rfold(quote_spanned!(span=> ()), |rest, one| quote_spanned!(span=> (#one, #rest)))
        };
        let (lent, bound) = (list(&|sum| quote_spanned!(span=> &mut #sum)), list(&|sum| sum.to_token_stream()));
        let totals = sums.iter().map(|sum| self.tried(quote_spanned!(span=> #sum.total()), span));
        quote_spanned!(span=> {
            let mut __loop = #start;
            #(let mut #sums = #krate::__private::Reduced::<_, #ops>::new(#variables);)*
            __loop.reduce(#lent, #[inline(always)] |[#(#names),*], __lane, #bound, #fuel| -> #gives {
                #(let mut #variables = #sums.lanes[__lane];)*
                #body;
                #(#sums.lanes[__lane] = #variables;)*
                #done
            })?;
            #finish;
            #(#variables = #totals;)*
        })
    }
}
