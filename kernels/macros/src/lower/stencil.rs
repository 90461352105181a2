//! The macros of `stencil`, written out in the handler language. They are macros because functions for devices cannot be generic.

use proc_macro2::{Ident, Span, TokenStream};
use quote::{ToTokens, quote_spanned};
use ringfleet_ir::parallel::DIMENSIONS_MAX;
use syn::punctuated::Punctuated;
use syn::spanned::Spanned;
use syn::{Expr, Macro, Result, Token};

use super::refuse;
use super::sugar::hidden;

/// The expansion of `stencil::name!(..)`.
pub(super) fn expand(name: &str, mac: &Macro) -> Result<Expr> {
    let args: Vec<Expr> = mac.parse_body_with(Punctuated::<Expr, Token![,]>::parse_terminated)?.into_iter().collect();
    let (span, rank) = (mac.path.span(), if name.ends_with('3') { 3 } else { 2 });
    syn::parse2(match (name, &args[..]) {
        ("star", [grid, Expr::Array(at), weights]) if (1..=DIMENSIONS_MAX).contains(&at.elems.len()) => {
            star(&borrowed(grid, false)?, &at.elems.iter().collect::<Vec<_>>(), &borrowed(weights, false)?, span)
        }
        ("face2" | "face3", [face, grid, side]) => {
            copy(rank, Towards::Face, &borrowed(grid, false)?, &borrowed(face, true)?, side, span)
        }
        ("halo2" | "halo3", [grid, face, side]) => {
            copy(rank, Towards::Halo, &borrowed(grid, true)?, &borrowed(face, false)?, side, span)
        }
        _ => {
            return refuse(
                &mac.path,
                "`stencil` has `star!(&grid, [y, x], &weights)`, `face2!(&mut face, &grid, side)`, \
                 `halo2!(&mut grid, &face, side)`, `face3!` and `halo3!`",
            );
        }
    })
}

fn borrowed(argument: &Expr, is_mutable: bool) -> Result<TokenStream> {
    let mutable = is_mutable.then(|| Token![mut](argument.span()));
    match argument {
        Expr::Reference(_) => Ok(argument.to_token_stream()),
        Expr::Path(name) => Ok(quote_spanned!(name.span()=> &#mutable *#name)),
        other => refuse(other, format!("write `{}` before it", if is_mutable { "&mut" } else { "&" })),
    }
}

fn numbered(name: &str, count: usize, span: Span) -> Vec<Ident> {
    (0..count).map(|at| hidden(&format!("{name}{at}"), span)).collect()
}

fn star(source: &TokenStream, indices: &[&Expr], coefficients: &TokenStream, span: Span) -> TokenStream {
    let [grid, weights, sum, k] = ["__grid", "__weights", "__sum", "__k"].map(|name| hidden(name, span));
    let at = numbered("__at", indices.len(), span);
    let neighbours = (0..at.len()).map(|axis| {
        let (before, own, after) = (&at[..axis], &at[axis], &at[axis + 1..]);
        quote_spanned!(span=> (#grid #([#before])* [#own - #k] #([#after])* + #grid #([#before])* [#own + #k] #([#after])*))
    });
    quote_spanned!(span=> {
        #(let #at: usize = #indices;)*
        let #grid = #source;
        let #weights = #coefficients;
        let mut #sum = #weights[0] * #grid #([#at])*;
        for #k in 1..#weights.len() {
            #sum += #weights[#k] * (#(#neighbours)+*);
        }
        #sum
    })
}

#[derive(Clone, Copy)]
enum Towards {
    Face,
    Halo,
}

/// One parallel loop for each axis, of which `side` selects one.
fn copy(
    rank: usize,
    towards: Towards,
    cells: &TokenStream,
    layers: &TokenStream,
    side: &Expr,
    span: Span,
) -> TokenStream {
    let [grid, face, which, depth, k, first] =
        ["__grid", "__face", "__side", "__depth", "__k", "__first"].map(|name| hidden(name, span));
    let (extents, at) = (numbered("__extent", rank, span), numbered("__at", rank, span));
    let lens = (0..rank).map(|axis| {
        let inner = (0..axis).map(|_| quote_spanned!(span=> [0]));
        quote_spanned!(span=> #grid #(#inner)*.len())
    });
    // The first layer of each side. Indexing this list faults on a side that does not exist.
    let firsts = extents.iter().map(|extent| match towards {
        Towards::Face => quote_spanned!(span=> #depth, #extent),
        Towards::Halo => quote_spanned!(span=> 0, #depth + #extent),
    });
    let loops = (0..rank).map(|axis| {
        let others = || (0..rank).filter(|other| *other != axis);
        let across: Vec<&Ident> = others().map(|other| &at[other]).collect();
        let ends = others().map(|other| &extents[other]);
        let indices = at.iter().enumerate().map(|(other, at)| match other == axis {
            true => quote_spanned!(span=> #first + #k),
            false => quote_spanned!(span=> #depth + #at),
        });
        let (cell, layer) =
            (quote_spanned!(span=> #grid #([#indices])*), quote_spanned!(span=> #face[#k] #([#across])*));
        let (to, from) = if matches!(towards, Towards::Face) { (layer, cell) } else { (cell, layer) };
        quote_spanned!(span=> if #which / 2 == #axis {
            for (#k #(, #across)*) in par(0..#depth #(, 0..#ends)*) { #to = #from; }
        })
    });
    quote_spanned!(span=> {
        let #which: usize = #side;
        let #grid = #cells;
        let #face = #layers;
        let #depth = #face.len();
        #(let #extents = #lens - 2 * #depth;)*
        let #first = [#(#firsts),*][#which];
        #(#loops)*
    })
}
