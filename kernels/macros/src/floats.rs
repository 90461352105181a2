//! The conversions of narrow floats, read as functions of the handler language.

use proc_macro2::Span;
use ringfleet_ir::floats::CODEC_TEXT;
use syn::{Error, Ident, ImplItem, Item, Result, Visibility};

use crate::handlers;
use crate::ir::Program;

/// The conversions and their helpers.
pub fn program() -> Result<Program> {
    let Some(Item::Impl(mut item)) = syn::parse_file(CODEC_TEXT)?.items.pop() else {
        return Err(Error::new(Span::call_site(), "the conversions of narrow floats are not in an `impl`"));
    };
    // These qualifiers are for the host, which compiles the same text.
    for item in &mut item.items {
        if let ImplItem::Fn(function) = item {
            (function.vis, function.sig.constness) = (Visibility::Inherited, None);
        }
    }
    handlers::read(&item, &Ident::new("Codec", Span::call_site()), false)
}
