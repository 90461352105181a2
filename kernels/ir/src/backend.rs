//! What a compiler outside this crate needs to know of a verified program.

use crate::analysis::{Analysis, Outline, View, Views};
use crate::ctx::{Call, Invocation};
use crate::program::{Function, LocalId, Operand, Place, Program, StmtKind, TypeId};
use crate::scalar::Scalar;

/// Where the value of a local is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Storage {
    /// In memory of its own, unless it is a reference.
    Own,
    /// In this constant.
    Constant(u32),
    /// Where it is assigned or passed from, which does not change while it is used.
    Elsewhere,
}

/// A call of `Ctx`, whatever its statement.
#[derive(Clone, Debug)]
pub struct CtxCall {
    /// Which.
    pub call: &'static Call,
    /// The words of its arguments, and then a model's features.
    pub args: Vec<Operand>,
    /// A position among the program's messages, and the body.
    pub message: Option<(u32, Operand)>,
    /// Where each word of the result goes, if anywhere.
    pub results: Vec<Option<LocalId>>,
    /// The tag of the table that it reads.
    pub table: Option<u32>,
}

/// The storage of each local. The verifier's bound on the stack counts only [`Storage::Own`].
#[must_use]
pub fn storage(program: &Program, function: &Function) -> Vec<Storage> {
    let views = Views::of(program, &Outline::of(program, function));
    let of = |local| match views.get(local) {
        None => Storage::Own,
        Some(View::Constant(at)) => Storage::Constant(at),
        Some(View::Pointer | View::Borrowed) => Storage::Elsewhere,
    };
    (0..function.locals.len() as LocalId).map(of).collect()
}

/// The call of `Ctx` that a statement is.
#[must_use]
pub fn ctx_call(program: &Program, stmt: &StmtKind) -> Option<CtxCall> {
    let invocation = Invocation::decode(stmt)?;
    let table = program.table_tag(&invocation);
    let Invocation { call, args, message, results } = invocation;
    Some(CtxCall { call, args, message, results, table })
}

/// The type of a place.
#[must_use]
pub fn place_type(program: &Program, function: &Function, place: &Place) -> TypeId {
    program.place_type(function, place)
}

/// The type of a number, or that of an enum's number.
#[must_use]
pub fn scalar(program: &Program, ty: TypeId) -> Option<Scalar> {
    crate::verify::scalar_of(program, ty)
}

/// The bytes before the first element of a vector or string.
#[must_use]
pub fn head_bytes(program: &Program, ty: TypeId) -> usize {
    program.bounded(ty).map_or(0, |layout| layout.head)
}

/// The fault site of a line of a function.
#[must_use]
pub fn site(program: &Program, function: &Function, line: u32) -> u32 {
    program.site(function, line)
}

/// Whether a handler may run out of fuel. If none can, loops need not count it.
#[must_use]
pub fn is_metered(program: &Program) -> bool {
    Analysis::of(program).is_metered()
}
