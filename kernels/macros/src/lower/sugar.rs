//! Iterators, closures and `matches!`, rewritten as the index loops and `match` that backends have.

use proc_macro2::{Ident, Span, TokenStream};
use quote::{ToTokens, quote_spanned};
use syn::parse::ParseStream;
use syn::spanned::Spanned;
use syn::visit::Visit;
use syn::{Expr, ExprClosure, ExprForLoop, ExprMethodCall, ExprReturn, Pat, Result, Token};

use super::refuse;

/// How a loop binds each element.
#[derive(Clone, Copy, PartialEq, Eq)]
enum By {
    Value,
    Reference,
    MutableReference,
}

/// The same expression in the core language, if it is not in it already.
pub(super) fn expand(syntax: &Expr) -> Result<Option<Expr>> {
    let tokens = match syntax {
        Expr::ForLoop(looping) => for_loop(looping)?,
        Expr::MethodCall(call) => match call.args.first() {
            Some(Expr::Closure(closure)) if call.args.len() == 1 => with_closure(call, closure)?,
            _ => None,
        },
        _ => None,
    };
    tokens.map(syn::parse2).transpose()
}

/// `matches!(value, pattern if guard)`
pub(super) fn matches(mac: &syn::Macro) -> Result<Expr> {
    let arm = mac.parse_body_with(|input: ParseStream<'_>| {
        let (value, _): (Expr, Token![,]) = (input.parse()?, input.parse()?);
        let pat = Pat::parse_multi_with_leading_vert(input)?;
        let guard = input.parse::<Option<Token![if]>>()?.map(|_| input.parse::<Expr>()).transpose()?.into_iter();
        input.parse::<Option<Token![,]>>()?;
        Ok(quote_spanned!(mac.path.span()=> match (#value) { #pat #(if #guard)* => true, _ => false }))
    })?;
    syn::parse2(arm)
}

/// The receiver, if this is a call of the method `name` without arguments.
fn receiver<'a>(syntax: &'a Expr, name: &str) -> Option<&'a Expr> {
    match syntax {
        Expr::Paren(paren) => receiver(&paren.expr, name),
        Expr::MethodCall(call) if call.method == name && call.args.is_empty() => Some(&call.receiver),
        _ => None,
    }
}

/// A string is indexed by bytes.
pub(super) fn without_as_bytes(syntax: &Expr) -> &Expr {
    receiver(syntax, "as_bytes").unwrap_or(syntax)
}

/// What an iterator walks over, and how.
fn iterator(syntax: &Expr) -> Option<(&Expr, By)> {
    if let Some(inner) = receiver(syntax, "copied").or_else(|| receiver(syntax, "cloned")) {
        return Some((iterator(inner)?.0, By::Value));
    }
    let methods = [
        ("iter", By::Reference),
        ("iter_mut", By::MutableReference),
        ("bytes", By::Value),
        ("as_bytes", By::Reference),
    ];
    methods.into_iter().find_map(|(name, by)| Some((without_as_bytes(receiver(syntax, name)?), by)))
}

/// The pieces of a loop over the indices of a list.
struct Walk {
    /// Borrows the list, unless it is a name already.
    borrow: TokenStream,
    list: TokenStream,
    at: Ident,
    span: Span,
}

impl Walk {
    fn new(list: &Expr, by: By, span: Span) -> Self {
        let at = hidden("__at", span);
        if matches!(list, Expr::Path(_)) {
            return Self { borrow: TokenStream::new(), list: list.to_token_stream(), at, span };
        }
        let (name, mutable) = (hidden("__list", span), (by == By::MutableReference).then(|| Token![mut](span)));
        Self { borrow: quote_spanned!(span=> let #name = &#mutable #list;), list: name.into_token_stream(), at, span }
    }

    /// Binds a pattern to the current element.
    fn bind(&self, pat: &Pat, by: By) -> TokenStream {
        let Self { list, at, span, .. } = self;
        match (pat, by) {
            (Pat::Type(typed), _) => self.bind(&typed.pat, by),
            (Pat::Reference(inner), By::Reference) => self.bind(&inner.pat, By::Value),
            (_, By::Value) => quote_spanned!(*span=> let #pat = #list[#at];),
            (_, By::Reference) => quote_spanned!(*span=> let #pat = &#list[#at];),
            (_, By::MutableReference) => quote_spanned!(*span=> let #pat = &mut #list[#at];),
        }
    }
}

pub(super) fn hidden(name: &str, span: Span) -> Ident {
    Ident::new(name, Span::mixed_site().located_at(span))
}

fn for_loop(looping: &ExprForLoop) -> Result<Option<TokenStream>> {
    let enumerated = receiver(&looping.expr, "enumerate");
    let (list, by) = match enumerated.unwrap_or(&looping.expr) {
        Expr::Reference(list) => (&*list.expr, list.mutability.map_or(By::Reference, |_| By::MutableReference)),
        other => match iterator(other) {
            Some(found) => found,
            None => return Ok(None),
        },
    };
    let (label, span, body) = (&looping.label, looping.span(), &looping.body);
    let walk = Walk::new(list, by, span);
    let Walk { borrow, list, at, .. } = &walk;
    let bindings = match (enumerated, &*looping.pat) {
        (None, pat) => walk.bind(pat, by),
        (Some(_), Pat::Tuple(pair)) if pair.elems.len() == 2 => {
            let (index, element) = (&pair.elems[0], walk.bind(&pair.elems[1], by));
            quote_spanned!(span=> #element let #index = #at;)
        }
        (Some(_), other) => return refuse(other, "with `enumerate`, write the pattern as `(index, element)`"),
    };
    Ok(Some(quote_spanned!(span=> { #borrow #label for #at in 0..#list.len() { #bindings #body } })))
}

/// `list.retain(|x| ..)`, and `any`, `all` and `position` of an iterator.
fn with_closure(call: &ExprMethodCall, closure: &ExprClosure) -> Result<Option<TokenStream>> {
    let (name, span) = (call.method.to_string(), call.span());
    let (walk, by) = match (name.as_str(), iterator(&call.receiver)) {
        ("retain", _) => (Walk::new(&call.receiver, By::MutableReference, span), By::Reference),
        ("any" | "all" | "position", Some((list, by))) => (Walk::new(list, by, span), by),
        _ => return Ok(None),
    };
    let (Some(pat), 1) = (closure.inputs.first(), closure.inputs.len()) else {
        return refuse(closure, format!("the closure of `{name}` takes one element"));
    };
    let mut returns = Returns(None);
    returns.visit_expr(&closure.body);
    if let Some(first) = returns.0 {
        return refuse(first, "`return` is not supported in a closure: use `if` and `else`");
    }
    let (binding, body, count) = (walk.bind(pat, by), &closure.body, hidden("__count", span));
    let Walk { borrow, list, at, .. } = &walk;
    let test = quote_spanned!(span=> ({ #binding #body }));
    // A search stops with `count` one past the index that it found.
    let found = quote_spanned!(span=> { #count = #at + 1; break; });
    let (step, result) = match name.as_str() {
        "retain" => (
            quote_spanned!(span=> if #test { #list[#count] = #list[#at]; #count += 1; }),
            quote_spanned!(span=> #list.truncate(#count)),
        ),
        "any" => (quote_spanned!(span=> if #test #found), quote_spanned!(span=> #count != 0)),
        "all" => (quote_spanned!(span=> if !#test #found), quote_spanned!(span=> #count == 0)),
        _ => (quote_spanned!(span=> if #test #found), quote_spanned!(span=> #count.checked_sub(1))),
    };
    Ok(Some(quote_spanned!(span=> { #borrow let mut #count = 0_usize; for #at in 0..#list.len() { #step } #result })))
}

/// Finds the first `return`.
struct Returns<'a>(Option<&'a ExprReturn>);

impl<'a> Visit<'a> for Returns<'a> {
    fn visit_expr_return(&mut self, found: &'a ExprReturn) {
        self.0.get_or_insert(found);
    }
}
