//! Calls of the methods of a `#[summary]` in the state.

use proc_macro2::{Ident, TokenStream};
use quote::quote;
use syn::spanned::Spanned;
use syn::{Expr as Syntax, ExprMethodCall, Result};

use super::{Lowering, expr};
use crate::ir::ExprKind;
use crate::paths::actor_crate;
use crate::summary::changes;

/// For a part of the state: an expression of its type that is never evaluated. Its method says which text is called.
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
    /// `None` if it is another call.
    pub(super) fn summary_call(&mut self, call: &ExprMethodCall) -> Result<Option<ExprKind>> {
        let Some(mutable) = changes(&call.method) else { return Ok(None) };
        let Some(typed) = typed(&call.receiver, self.known.actor) else { return Ok(None) };
        let value = self.boxed(&call.receiver)?;
        let mut args = vec![expr(ExprKind::Ref { mutable, value }, call.receiver.span())?];
        args.extend(self.all(&call.args)?);
        Ok(Some(ExprKind::Summary { typed: Box::new(typed), name: call.method.clone(), args }))
    }
}
