//! The fields of messages and states: which types they may have, and where they lie.
//!
//! The layout is `repr(C)`. Where all types are known to the macro it computes the size and reports at the field that exceeds the limit.
//! Otherwise a generated assertion checks it.

use ringfleet_abi::limits::{MESSAGE_BYTES_MAX, STATE_BYTES_MAX};
use syn::{Error, Expr, ExprLit, GenericArgument, Ident, Lit, PathArguments, Result, Type};

use crate::text;

/// Size and alignment.
#[derive(Clone, Copy)]
struct Layout {
    bytes: usize,
    align: usize,
}

const BYTE: Layout = Layout { bytes: 1, align: 1 };

/// What the fields belong to, for error messages.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Owner {
    Message,
    Plain,
    State,
}

impl Owner {
    pub fn noun(self) -> &'static str {
        match self {
            Owner::Message => "a message",
            Owner::Plain => "plain data",
            Owner::State => "the state of an actor",
        }
    }
}

/// The named fields of a struct, checked as far as the macro can see.
pub struct Fields {
    pub fields: Vec<(Ident, Type)>,
    /// Whether the macro knows the whole layout; if not, the generated asserts are the only check.
    pub known: bool,
}

/// Checks the types and, if they are all known, the layout.
pub fn check(owner: Owner, item: &syn::ItemStruct, bytes_max: usize) -> Result<Fields> {
    let named = match &item.fields {
        syn::Fields::Named(named) => named.named.iter().collect::<Vec<_>>(),
        syn::Fields::Unit => Vec::new(),
        syn::Fields::Unnamed(unnamed) => {
            return Err(Error::new_spanned(
                unnamed,
                format!("{} needs named fields: write `struct {} {{ name: type, .. }}`", owner.noun(), item.ident),
            ));
        }
    };
    let mut fields = Vec::new();
    let mut layouts = Vec::new();
    let mut errors: Option<Error> = None;
    for field in named {
        let Some(ident) = field.ident.clone() else { continue };
        if let Some(attr) = field.attrs.iter().find(|attr| attr.path().is_ident("cfg")) {
            push(
                &mut errors,
                Error::new_spanned(attr, "`#[cfg]` is not allowed on a field: every build must have the same layout"),
            );
        }
        match layout_of(owner, &ident, &field.ty) {
            Ok(layout) => layouts.push(layout),
            Err(error) => push(&mut errors, error),
        }
        fields.push((ident, field.ty.clone()));
    }
    if let Some(errors) = errors {
        return Err(errors);
    }
    let known = layouts.iter().all(Option::is_some);
    if known {
        let layouts: Vec<Layout> = layouts.into_iter().flatten().collect();
        check_size(owner, &fields, &layouts, bytes_max)?;
    }
    Ok(Fields { fields, known })
}

/// Whether [`check`] rejects the type of this field.
pub fn is_refused(field: &syn::Field) -> bool {
    field.ident.as_ref().is_some_and(|ident| layout_of(Owner::Plain, ident, &field.ty).is_err())
}

/// Adds an error to those found before.
pub fn push(errors: &mut Option<Error>, error: Error) {
    match errors {
        Some(errors) => errors.combine(error),
        None => *errors = Some(error),
    }
}

fn check_size(owner: Owner, fields: &[(Ident, Type)], layouts: &[Layout], bytes_max: usize) -> Result<()> {
    let mut end = 0_usize;
    for ((ident, _), layout) in fields.iter().zip(layouts) {
        end = end.checked_next_multiple_of(layout.align).unwrap_or(end).saturating_add(layout.bytes);
        // The limits are multiples of every alignment, so trailing padding cannot exceed them.
        if end > bytes_max {
            return Err(Error::new(ident.span(), too_long(owner, ident, end, bytes_max)));
        }
    }
    Ok(())
}

fn too_long(owner: Owner, ident: &Ident, end: usize, bytes_max: usize) -> String {
    let advice = match owner {
        Owner::Message if bytes_max == MESSAGE_BYTES_MAX => {
            "use smaller types, split it into several messages, or write `#[message(bulk)]` if it is for wide actors"
        }
        Owner::State if bytes_max == STATE_BYTES_MAX => {
            "use smaller types, spread the state over several actors, or write `width = warp` or `width = block`"
        }
        Owner::Message | Owner::Plain => "use smaller types or split it into several messages",
        Owner::State => "use smaller types or spread the state over several actors",
    };
    format!("field `{ident}` ends at byte {end}, but {} has at most {bytes_max} bytes: {advice}", owner.noun())
}

/// The layout of a field's type: `Ok(None)` if it is a struct that the macro cannot see into.
fn layout_of(owner: Owner, field: &Ident, ty: &Type) -> Result<Option<Layout>> {
    let refuse = |instead: &str| {
        Err(Error::new_spanned(
            ty,
            format!("field `{field}` has type `{}`, which {} cannot hold: {instead}", text::show(ty), owner.noun()),
        ))
    };
    match ty {
        Type::Paren(inner) => layout_of(owner, field, &inner.elem),
        Type::Group(inner) => layout_of(owner, field, &inner.elem),
        Type::Array(array) => {
            let element = layout_of(owner, field, &array.elem)?;
            let known = element.zip(literal(&array.len));
            Ok(known.map(|(element, len)| Layout { bytes: element.bytes.saturating_mul(len), align: element.align }))
        }
        Type::Path(path) if path.qself.is_none() => {
            let Some(last) = path.path.segments.last() else { return Ok(None) };
            let name = last.ident.to_string();
            if let Some(bytes) = scalar_bytes(&name) {
                return Ok(Some(Layout { bytes, align: bytes }));
            }
            let arguments: Vec<&GenericArgument> = match &last.arguments {
                PathArguments::AngleBracketed(list) => list.args.iter().collect(),
                _ => Vec::new(),
            };
            let capacity = match arguments.last() {
                Some(GenericArgument::Const(capacity)) => literal(capacity),
                _ => None,
            };
            let bounded = |element: Option<Layout>| match element.zip(capacity) {
                Some((_, 0)) => refuse("its capacity must be at least 1"),
                known => Ok(known.map(|(Layout { bytes, align }, capacity)| Layout {
                    bytes: bytes.saturating_mul(capacity).saturating_add(align.max(2)),
                    align,
                })),
            };
            match (name.as_str(), &arguments[..]) {
                ("bool", _) => return Ok(Some(BYTE)),
                ("Reduction", [_]) => return Ok(None),
                ("BoundedString", _) => return bounded(Some(BYTE)),
                ("BoundedVec", [GenericArgument::Type(element), _]) => {
                    return bounded(layout_of(owner, field, element)?);
                }
                _ => {}
            }
            match instead_of(&name) {
                Some(instead) => refuse(instead),
                None if !last.arguments.is_empty() => {
                    refuse("generic types are not plain data; write a struct with `#[plain]`")
                }
                None => Ok(None),
            }
        }
        Type::Reference(_) | Type::Ptr(_) => refuse("a pointer is not valid on another device; store the value itself"),
        Type::Tuple(_) => refuse("the layout of a tuple is not fixed; write a struct with `#[plain]`"),
        Type::Slice(_) => refuse("it has no fixed size; use an array or `BoundedVec<T, N>`"),
        _ => refuse("use a number, `bool`, `BoundedString`, `BoundedVec`, array or `#[plain]` type"),
    }
}

fn literal(expr: &Expr) -> Option<usize> {
    match expr {
        Expr::Lit(ExprLit { lit: Lit::Int(int), .. }) => int.base10_parse().ok(),
        _ => None,
    }
}

/// Bytes (and alignment) of a number by its name.
pub fn scalar_bytes(name: &str) -> Option<usize> {
    Some(match name {
        "u8" | "i8" => 1,
        "u16" | "i16" => 2,
        "u32" | "i32" | "f32" => 4,
        "u64" | "i64" | "f64" => 8,
        "u128" | "i128" => 16,
        _ => return None,
    })
}

/// What to write instead of a well-known type that is not plain.
fn instead_of(name: &str) -> Option<&'static str> {
    Some(match name {
        "char" => "not every number is a `char`; use `u32`",
        "usize" => "its size differs between machines; use `u64`",
        "isize" => "its size differs between machines; use `i64`",
        "String" | "str" => "it has no fixed size; use `BoundedString<N>`, which holds up to N bytes",
        "Vec" | "VecDeque" | "HashMap" | "BTreeMap" | "HashSet" | "BTreeSet" => {
            "it has no fixed size; use `BoundedVec<T, N>`, which holds up to N elements"
        }
        "Box" | "Rc" | "Arc" | "Cow" => "a pointer is not valid on another device; store the value itself",
        "Option" => "use a sentinel value, or add a `bool` field",
        "Cell" | "RefCell" | "Mutex" | "RwLock" => "an actor handles one message at a time; hold the value itself",
        "Duration" | "Instant" | "SystemTime" => "use `u64` milliseconds",
        _ => return None,
    })
}
