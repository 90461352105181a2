//! The sizes of an uploaded program. They bound the time of the verifier and of every compiler, so they are checked first.

use super::refuse;
use crate::Error;
use crate::program::{Program, Type};

/// The largest package, with its source.
pub const BYTES_MAX: usize = 512 << 10;
/// The statements of all functions together.
pub const STATEMENTS_MAX: usize = 1 << 15;
const FUNCTIONS_MAX: usize = 1024;
const LOCALS_MAX: usize = 1 << 14;
const TYPES_MAX: usize = 2048;
const MESSAGES_MAX: usize = 256;
/// The types within one type, counted wherever they stand.
const PARTS_MAX: usize = 1024;
/// Also of an array whose elements have no bytes.
const ELEMENTS_MAX: usize = 1 << 16;

fn at_most(count: usize, limit: usize, what: &str) -> Result<(), Error> {
    if count > limit { refuse(format!("it has {count} {what}; the limit is {limit}")) } else { Ok(()) }
}

pub(super) fn check_size(bytes: usize) -> Result<(), Error> {
    at_most(bytes, BYTES_MAX, "bytes")
}

/// The program need not be verified.
pub(super) fn check(program: &Program) -> Result<(), Error> {
    at_most(program.functions.len(), FUNCTIONS_MAX, "functions")?;
    at_most(program.types.len(), TYPES_MAX, "types")?;
    at_most(program.messages.len().max(program.handlers.len()), MESSAGES_MAX, "messages")?;
    let blocks = program.functions.iter().flat_map(|function| &function.blocks);
    at_most(blocks.map(Vec::len).sum(), STATEMENTS_MAX, "statements")?;
    for function in &program.functions {
        at_most(function.locals.len(), LOCALS_MAX, "variables in one function")?;
    }
    // Of each type: its parts, and its values if all arrays were spelt out.
    let mut counts: Vec<(usize, usize)> = Vec::new();
    for ty in &program.types {
        let (inner, times) = match ty {
            Type::Array { element, len } | Type::Bounded { element, capacity: len, .. } => (vec![*element], *len),
            Type::Option(inner) => (vec![*inner], 1),
            Type::Tuple(parts) => (parts.clone(), 1),
            Type::Struct { fields, .. } => (fields.iter().map(|field| field.ty).collect(), 1),
            Type::Bool | Type::Int(_) | Type::Float(_) | Type::Enum { .. } => (Vec::new(), 1),
        };
        // The verifier refuses a reference to a later type.
        let inner = inner.iter().filter_map(|part| counts.get(*part as usize));
        let (parts, values) = inner.fold((1, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1));
        let values = values.max(1).saturating_mul(times.max(1) as usize);
        at_most(parts, PARTS_MAX, "fields in one type")?;
        at_most(values, ELEMENTS_MAX, "elements in one type")?;
        counts.push((parts, values));
    }
    Ok(())
}
