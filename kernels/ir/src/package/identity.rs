//! Tells whether two packages have the same code, whatever their lines, the names of their variables, and their other handlers.
//!
//! Checkpoints hold these numbers. A change to what is hashed makes every applied [`UPGRADE`](super::UPGRADE) look edited.

use std::collections::BTreeSet;

use ringfleet_abi::hash::{fnv1a64, fnv1a64_from};
use serde::Serialize;

use super::conversion::{fields, spell_fields};
use super::{Package, UPGRADE};
use crate::program::{
    Arg, BoundedOp, Function, LocalKind, Operand, Place, Program, Step, StmtKind, Target, Type, TypeId, Value,
};

/// What identifies a handler of [`UPGRADE`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpgradeIdentity {
    /// A hash of its name and its code, with all that it calls.
    pub id: u64,
    /// The fields of its message, and those of the state that it reads.
    pub reads: Vec<String>,
    /// The fields of the state that it may write.
    pub writes: Vec<String>,
}

impl Package {
    /// A hash of the state's layout.
    #[must_use]
    pub fn layout_id(&self) -> u64 {
        fnv1a64(spell_fields(&self.program, self.program.state).as_bytes())
    }

    /// A hash of the state's layout and initial value, and of all handlers but that of [`UPGRADE`].
    #[must_use]
    pub fn code_id(&self) -> u64 {
        let (program, mut walk) = (&self.program, Walk::new(&self.program, &[]));
        walk.add(&(self.layout_id(), &program.initial));
        let handlers = program.handlers.iter().map(|it| (&program.messages[it.message as usize], it.function));
        let mut handlers = Vec::from_iter(handlers.filter(|(message, _)| message.name != UPGRADE));
        handlers.sort_by_key(|(message, _)| message.kind);
        for (message, function) in handlers {
            walk.add(&(&message.name, spell_fields(program, message.ty)));
            walk.callee(function);
        }
        walk.finish().hash
    }

    /// That of its handler of [`UPGRADE`]. Fields count under the names that they had before `renames`.
    #[must_use]
    pub fn upgrade_identity(&self, renames: &[(String, String)]) -> Option<UpgradeIdentity> {
        let (program, mut walk) = (&self.program, Walk::new(&self.program, renames));
        let handler = program.handlers.iter().find(|it| program.messages[it.message as usize].name == UPGRADE)?;
        walk.add(&program.functions[handler.function as usize].name);
        walk.callee(handler.function);
        for (name, ..) in fields(program, program.messages[handler.message as usize].ty) {
            walk.reads.insert(walk.former(name));
        }
        let Walk { hash, reads, writes, .. } = walk.finish();
        let owned = |names: BTreeSet<&str>| Vec::from_iter(names.into_iter().map(str::to_owned));
        Some(UpgradeIdentity { id: hash, reads: owned(reads), writes: owned(writes) })
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Access {
    Read,
    Write,
    Both,
}

/// Hashes functions. Each position in a table of the program is replaced by what it stands for.
struct Walk<'a> {
    program: &'a Program,
    renames: &'a [(String, String)],
    hash: u64,
    /// The functions to hash, in the order of their first calls.
    functions: Vec<u32>,
    reads: BTreeSet<&'a str>,
    writes: BTreeSet<&'a str>,
}

impl<'a> Walk<'a> {
    fn new(program: &'a Program, renames: &'a [(String, String)]) -> Self {
        let (reads, writes) = Default::default();
        Self { program, renames, hash: fnv1a64(&[]), functions: Vec::new(), reads, writes }
    }

    fn add(&mut self, value: &impl Serialize) {
        // It is made of numbers, texts and lists: there is nothing that cannot be written.
        self.hash = fnv1a64_from(self.hash, &postcard::to_vec(value).unwrap_or_default());
    }

    fn former(&self, name: &'a str) -> &'a str {
        self.renames.iter().find(|(_, new)| new == name).map_or(name, |(old, _)| old)
    }

    fn callee(&mut self, function: u32) {
        if !self.functions.contains(&function) {
            self.functions.push(function);
        }
        self.add(&self.functions.iter().position(|it| *it == function));
    }

    fn finish(mut self) -> Self {
        let (program, mut next) = (self.program, 0);
        while let Some(&at) = self.functions.get(next) {
            let function = &program.functions[at as usize];
            self.add(&(function.params, function.locals.len(), function.blocks.len()));
            for local in &function.locals {
                self.add(&local.kind);
                self.ty(local.ty, local.kind == LocalKind::Value);
            }
            for block in &function.blocks {
                self.add(&block.len());
                block.iter().for_each(|stmt| self.stmt(function, stmt.kind.clone()));
            }
            next += 1;
        }
        self
    }

    /// The fields of a struct matter only to code that holds it whole. Other code names those that it uses.
    fn ty(&mut self, ty: TypeId, is_whole: bool) {
        let program = self.program;
        match &program.types[ty as usize] {
            Type::Struct { .. } => {
                self.add(&"struct");
                if is_whole {
                    self.add(&Vec::from_iter(fields(program, ty).into_iter().map(|(name, ..)| name)));
                }
            }
            Type::Enum { .. } => self.add(&"enum"),
            Type::Tuple(parts) => self.add(&("tuple", parts.len())),
            Type::Option(_) => self.add(&"option"),
            Type::Array { len, .. } => self.add(&("array", len)),
            Type::Bounded { is_text, .. } => self.add(&("bounded", is_text)),
            scalar @ (Type::Bool | Type::Int(_) | Type::Float(_)) => self.add(scalar),
        }
    }

    fn operand(&mut self, operand: &mut Operand) {
        let (program, Operand::Const(at)) = (self.program, operand) else { return };
        let constant = &program.consts[std::mem::take(at) as usize];
        self.ty(constant.ty, true);
        match &program.types[constant.ty as usize] {
            Type::Enum { variants, .. } => {
                let variant = variants.iter().find(|it| it.value.to_le_bytes().starts_with(&constant.bytes));
                self.add(&variant.map(|it| &it.name));
            }
            _ => self.add(&constant.bytes),
        }
    }

    fn operands(&mut self, operands: &mut [Operand]) {
        operands.iter_mut().for_each(|it| self.operand(it));
    }

    fn note(&mut self, field: &'a str, access: Access) {
        self.reads.extend((access != Access::Write).then_some(field));
        self.writes.extend((access != Access::Read).then_some(field));
    }

    fn place(&mut self, function: &Function, place: &mut Place, access: Access) {
        let program = self.program;
        let mut ty = function.locals[place.root as usize].ty;
        // A method that is given the state by reference notes its own accesses.
        if ty == program.state && place.steps.is_empty() && access != Access::Both {
            fields(program, ty).into_iter().for_each(|(name, ..)| self.note(self.former(name), access));
        }
        for (depth, step) in place.steps.iter_mut().enumerate() {
            let outer = std::mem::replace(&mut ty, 0);
            ty = program.step_type(outer, *step);
            match (step, &program.types[outer as usize]) {
                (Step::Index(index), _) => self.operand(index),
                (Step::Field(at), Type::Struct { fields, .. }) => {
                    let name = fields[std::mem::take(at) as usize].name.as_str();
                    let name = if depth == 0 { self.former(name) } else { name };
                    self.add(&name);
                    if outer == program.state {
                        self.note(name, access);
                    }
                }
                (Step::Field(_), _) => {}
            }
        }
    }

    fn message(&mut self, at: &mut u32) {
        let program = self.program;
        let message = &program.messages[std::mem::take(at) as usize];
        self.add(&(&message.name, spell_fields(program, message.ty)));
    }

    fn value(&mut self, function: &Function, value: &mut Value) {
        match value {
            Value::Load(place) => self.place(function, place, Access::Read),
            Value::Op(_, all) | Value::Aggregate(all) | Value::Array(all) => self.operands(all),
            Value::Use(one)
            | Value::Repeat(one)
            | Value::IsSome(one)
            | Value::Inner(one)
            | Value::RandomBelow(one)
            | Value::Some(one) => self.operand(one),
            Value::Ctx(_) => {}
        }
    }

    fn stmt(&mut self, function: &Function, mut kind: StmtKind) {
        let program = self.program;
        match &mut kind {
            StmtKind::Set { to, value } => {
                self.place(function, to, Access::Write);
                self.value(function, value);
            }
            StmtKind::Check(place) => self.place(function, place, Access::Read),
            StmtKind::Call { function: callee, args, .. } => {
                for (arg, param) in args.iter_mut().zip(&program.functions[*callee as usize].locals) {
                    match arg {
                        Arg::Value(operand) => self.operand(operand),
                        Arg::Ref(place) if param.kind == LocalKind::RefMut || place.steps.is_empty() => {
                            self.place(function, place, Access::Both);
                        }
                        Arg::Ref(place) => self.place(function, place, Access::Read),
                    }
                }
                self.callee(std::mem::take(callee));
            }
            StmtKind::If { cond, .. } | StmtKind::Fail(cond) => self.operand(cond),
            StmtKind::Loop { cond: operand, .. } | StmtKind::Return(operand) => self.operands(operand.as_mut_slice()),
            StmtKind::Send { to, message, body } => {
                match to {
                    Target::Actor { tag, key } => [tag, key].into_iter().for_each(|it| self.operand(it)),
                    Target::Later { delay_ms } => self.operand(delay_ms),
                    Target::Sender => {}
                }
                self.message(message);
                self.operand(body);
            }
            StmtKind::Ctx { args, message, .. } => {
                self.operands(args);
                if let Some((message, body)) = message {
                    self.message(message);
                    self.operand(body);
                }
            }
            StmtKind::Bounded { op, on, args, .. } => {
                let changes = [BoundedOp::Insert, BoundedOp::Remove, BoundedOp::Truncate, BoundedOp::Append];
                self.place(function, on, if changes.contains(op) { Access::Both } else { Access::Read });
                self.operands(args);
            }
            StmtKind::Break(_)
            | StmtKind::Continue(_)
            | StmtKind::Block(_)
            | StmtKind::Leave(_)
            | StmtKind::Unreachable
            | StmtKind::Stop => {}
        }
        self.add(&kind);
    }
}
