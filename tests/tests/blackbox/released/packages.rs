//! Package format 1. Postcard stores fields and variants by position, so the order of their declarations is the format.

use std::fs;

use ringfleet_actor::loaded::{Loaded, interpret};
use ringfleet_ir::ctx::CALLS;
use ringfleet_ir::package::{Holds, Package, Table};
use ringfleet_ir::program::{
    Arg, BoundedOp, Const, CtxValue, Field, Function, Handler, Local, LocalKind, Message, Mode, Op, Operand, Place,
    Program, Step, Stmt, StmtKind, Target, Type, Value, Variant,
};
use ringfleet_ir::ty::{Float, Int};

use super::pinned::Pinned;
use super::{FIXTURES, unpack};

const LOCAL: Operand = Operand::Local(1);
const CONST: Operand = Operand::Const(2);

fn place() -> Place {
    Place { root: 3, steps: vec![Step::Field(4), Step::Index(LOCAL)] }
}

fn types() -> Vec<Type> {
    use Int::{I8, I16, I32, I64, I128, Isize, U8, U16, U32, U64, U128, Usize};
    let mut types = vec![
        Type::Bool,
        Type::Float(Float::F32),
        Type::Float(Float::F64),
        Type::Array { element: 1, len: 2 },
        Type::Struct { name: "struct".into(), fields: vec![Field { name: "field".into(), ty: 1 }] },
        Type::Tuple(vec![1, 2]),
        Type::Option(1),
        Type::Enum { name: "enum".into(), number: U16, variants: vec![Variant { name: "variant".into(), value: 7 }] },
        Type::Bounded { element: 2, capacity: 3, is_text: true },
    ];
    types.extend([U8, U16, U32, U64, U128, Usize, I8, I16, I32, I64, I128, Isize].map(Type::Int));
    types
}

#[rustfmt::skip]
fn operations() -> Vec<Op> {
    use ringfleet_ir::program::Arith::*;
    use ringfleet_ir::program::Op::*;
    let mut operations = vec![
        Clamp, And, Or, Xor, Not, Eq, Ne, Lt, Le, Gt, Ge, Cast, Min, Max, AbsDiff, UnsignedAbs, RotateLeft, RotateRight, Signum,
        IsPositive, IsNegative, IsPowerOfTwo, LeadingZeros, TrailingZeros, LeadingOnes, TrailingOnes, CountOnes, CountZeros,
        SwapBytes, ReverseBits, Sqrt, Floor, Ceil, Round, Trunc, Copysign, IsNan, IsFinite, IsInfinite, Canon, ToBits, FromBits,
    ];
    operations.extend([Add, Sub, Mul, Div, Rem, DivEuclid, RemEuclid, Shl, Shr, Neg, Abs, Pow].map(|it| Op::Arith(it, Mode::Checked)));
    operations.extend([Mode::Wrapping, Mode::Saturating, Mode::Optional].map(|mode| Op::Arith(Add, mode)));
    operations
}

fn values() -> Vec<Value> {
    use CtxValue::{Key, Now, Random, SenderKey, SenderSet};
    let mut values = vec![
        Value::Use(LOCAL),
        Value::Load(place()),
        Value::Aggregate(vec![LOCAL, CONST]),
        Value::Array(vec![LOCAL, CONST]),
        Value::Repeat(LOCAL),
        Value::IsSome(LOCAL),
        Value::Inner(LOCAL),
        Value::RandomBelow(LOCAL),
        Value::Some(LOCAL),
    ];
    values.extend([Key, Now, SenderSet, SenderKey, Random].map(Value::Ctx));
    values.extend(operations().into_iter().map(|op| Value::Op(op, vec![CONST])));
    values
}

fn statements() -> Vec<StmtKind> {
    use BoundedOp::{Append, Compare, Contains, EndsWith, Insert, Len, Remove, StartsWith, Truncate};
    let mut statements = vec![
        StmtKind::Check(place()),
        StmtKind::Call { function: 1, args: vec![Arg::Value(LOCAL), Arg::Ref(place())], to: Some(2) },
        StmtKind::If { cond: LOCAL, then: 2, otherwise: Some(3) },
        StmtKind::Loop { head: 2, cond: Some(LOCAL), body: 3 },
        StmtKind::Break(1),
        StmtKind::Continue(1),
        StmtKind::Block(1),
        StmtKind::Leave(1),
        StmtKind::Return(Some(LOCAL)),
        StmtKind::Fail(LOCAL),
        StmtKind::Unreachable,
        StmtKind::Stop,
        StmtKind::Ctx { call: 10, args: vec![LOCAL], message: Some((3, CONST)), results: vec![Some(4), None] },
    ];
    let targets = [Target::Actor { tag: CONST, key: LOCAL }, Target::Sender, Target::Later { delay_ms: LOCAL }];
    statements.extend(targets.map(|to| StmtKind::Send { to, message: 5, body: CONST }));
    let on_vectors = [Len, Contains, StartsWith, EndsWith, Compare, Insert, Remove, Truncate, Append];
    statements.extend(on_vectors.map(|op| StmtKind::Bounded { op, on: place(), args: vec![CONST], to: Some(6) }));
    statements.extend(values().into_iter().map(|value| StmtKind::Set { to: Place { root: 7, steps: vec![] }, value }));
    statements
}

/// A package with every field and every variant. It is no valid program.
fn specimen() -> Package {
    let kinds = [LocalKind::Value, LocalKind::Ref, LocalKind::RefMut];
    let function = Function {
        name: "function".into(),
        file: "helpers.rs".into(),
        line: 11,
        locals: kinds.map(|kind| Local { ty: 9, kind, name: "local".into() }).into(),
        params: 2,
        gives: Some(3),
        blocks: vec![statements().into_iter().map(|kind| Stmt { line: 20, kind }).collect()],
    };
    let program = Program {
        format: ringfleet_ir::program::FORMAT,
        name: "specimen".into(),
        file: "specimen.rs".into(),
        types: types(),
        consts: vec![Const { ty: 1, bytes: vec![2, 3] }],
        state: 4,
        initial: vec![5, 6],
        max_sends: 7,
        messages: vec![Message { name: "Message".into(), kind: 300, ty: 4 }],
        functions: vec![function],
        handlers: vec![Handler { message: 8, function: 9 }],
    };
    let named = vec![("amount".into(), None), ("country".into(), Some(vec!["FR".into()]))];
    let tables = [("rows", Holds::Rows(4)), ("model", Holds::Model { features: 2, outputs: 3, named })];
    Package {
        program,
        combiners: vec![(300, 1)],
        topics: vec![("topic".into(), 300)],
        tables: tables.map(|(name, holds)| Table { name: name.into(), holds }).into(),
        sources: vec![("specimen.rs".into(), "source".into())],
    }
}

#[test]
fn every_part_of_a_package_has_its_released_bytes_and_every_call_its_position() {
    let mut pinned = Pinned::default();
    pinned.bytes("specimen", specimen().to_bytes());
    for (position, call) in CALLS.iter().enumerate() {
        pinned.text(format!("call-{position:02}"), format_args!("{} {}", call.name, call.params.len()));
    }
    let advice = "Variants and calls are added at the end; any other change needs a new format beside format 1";
    pinned.assert_as_in("3a53b0fc/package.txt", advice);
}

/// A stricter check would keep a node from loading what a cluster has stored. The histories in checkpoints hold the hashes.
#[test]
fn released_packages_are_still_accepted_and_keep_their_hashes() {
    let folder = tempfile::tempdir().unwrap();
    unpack("3a53b0fc/packages.tar.gz", folder.path()).unwrap();
    let mut files = Vec::from_iter(fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().path()));
    files.extend([1, 2].map(|version| format!("{FIXTURES}/0e6b4bd0/card-{version}.rfpk").into()));
    let mut pinned = Pinned::default();
    for file in files {
        let bytes = fs::read(&file).unwrap();
        let loaded = Loaded::new(&bytes, interpret).unwrap_or_else(|cause| panic!("{}: {cause}", file.display()));
        let package = loaded.package();
        assert!(package.to_bytes() == bytes, "{} is written differently", file.display());
        let hashes = (package.layout_id(), package.code_id(), package.upgrade_identity(&[]).map(|it| it.id));
        pinned.text(file.file_name().unwrap().to_str().unwrap(), format_args!("{hashes:?}"));
    }
    pinned.assert_as_in("0e6b4bd0/hashes.txt", "Add a hash beside the released ones instead");
}
