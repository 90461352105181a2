//! Calls of the methods of a `#[summary]` in the state.

use proc_macro2::{Ident, TokenStream};
use quote::quote;
use syn::spanned::Spanned;
use syn::{Expr as Syntax, ExprMethodCall, Result};

use super::{Lowering, expr};
use crate::ir::ExprKind;
use crate::paths::actor_crate;
use crate::summary::changes;

/// Returns an expression, never evaluated, with the type of this part of the state, so that rustc resolves the summary's method.
/// `None` if the place is not reached through `self`.
fn typed(place: &Syntax, actor: &Ident) -> Option<TokenStream> {
    match place {
        Syntax::Path(path) if path.path.is_ident("self") => {
            let krate = actor_crate();
            Some(quote!(#krate::__private::never::<&mut #actor>()))
        }
        Syntax::Field(field) => typed(&field.base, actor).zip(Some(&field.member)).map(|(base, it)| quote!(#base.#it)),
        Syntax::Index(index) => typed(&index.expr, actor).map(|base| quote!(#base[0])),
        _ => None,
    }
}

impl Lowering<'_> {
    /// Lowers a call of a summary's method. `None` for any other call.
    pub(super) fn summary_call(&mut self, call: &ExprMethodCall) -> Result<Option<ExprKind>> {
        let Some(mutable) = changes(&call.method) else { return Ok(None) };
        let Some(typed) = typed(&call.receiver, self.known.actor) else { return Ok(None) };
        let value = self.boxed(&call.receiver)?;
        let mut args = vec![expr(ExprKind::Ref { mutable, value }, call.receiver.span())?];
        args.extend(self.all(&call.args)?);
        Ok(Some(ExprKind::Summary { typed: Box::new(typed), name: call.method.clone(), args }))
    }
}
