//! Places, operands and assignments.

use cranelift_codegen::ir::condcodes::IntCC;
use cranelift_codegen::ir::types::{I8, I16, I32, I64};
use cranelift_codegen::ir::{self, InstBuilder, MemFlagsData, StackSlot, StackSlotData, StackSlotKind, Value};
use cranelift_frontend::FunctionBuilder;
use ringfleet_ir::program::{self, LocalId, LocalKind, Operand, Place, Step, Type, TypeId};
use ringfleet_ir::{backend, fault};

use super::{Emit, Home, register};
use crate::runtime;

/// A longer copy is a call.
const INLINE_BYTES_MAX: usize = 64;

#[derive(Clone, Copy)]
enum Base {
    Pointer(Value),
    Slot(StackSlot),
}

#[derive(Clone, Copy)]
pub(super) struct Address(Base, i32);

impl Address {
    pub(super) fn at(pointer: Value) -> Self {
        Self(Base::Pointer(pointer), 0)
    }

    pub(super) fn new_slot(b: &mut FunctionBuilder<'_>, bytes: usize) -> Self {
        let data = StackSlotData::new(StackSlotKind::ExplicitSlot, bytes.max(1) as u32, 3);
        Self(Base::Slot(b.create_sized_stack_slot(data)), 0)
    }

    pub(super) fn plus(self, bytes: usize) -> Self {
        Self(self.0, self.1 + bytes as i32)
    }
}

/// A value of the program.
#[derive(Clone, Copy)]
pub(super) enum Held {
    Value(Value),
    At(Address),
}

/// Values have no alignment.
const FLAGS: MemFlagsData = MemFlagsData::new().with_notrap();

impl Emit<'_, '_> {
    fn base(&mut self, base: Base) -> Value {
        match base {
            Base::Pointer(pointer) => pointer,
            Base::Slot(slot) => self.b.ins().stack_addr(I64, slot, 0),
        }
    }

    pub(super) fn pointer(&mut self, Address(base, offset): Address) -> Value {
        let (base, offset) = (self.base(base), self.int(I64, offset as u64));
        self.b.ins().iadd(base, offset)
    }

    pub(super) fn load(&mut self, ty: ir::Type, Address(base, offset): Address) -> Value {
        let base = self.base(base);
        self.b.ins().load(ty, FLAGS, base, offset)
    }

    pub(super) fn store(&mut self, Address(base, offset): Address, value: Value) {
        let base = self.base(base);
        self.b.ins().store(FLAGS, value, base, offset);
    }

    pub(super) fn read(&mut self, at: Address, ty: TypeId) -> Held {
        register(self.program, ty).map_or(Held::At(at), |register| Held::Value(self.load(register, at)))
    }

    /// Both may overlap.
    pub(super) fn write(&mut self, to: Address, held: Held, ty: TypeId) {
        let (from, bytes) = match held {
            Held::Value(value) => return self.store(to, value),
            Held::At(from) => (from, self.program.bytes(ty)),
        };
        if bytes > INLINE_BYTES_MAX {
            let args = [self.pointer(to), self.pointer(from), self.int(I64, bytes as u64)];
            self.call_runtime(runtime::copy as *const (), &args);
            return;
        }
        let (mut pieces, mut at) = (Vec::new(), 0);
        for piece in [I64, I32, I16, I8] {
            while at + piece.bytes() as usize <= bytes {
                pieces.push((at, self.load(piece, from.plus(at))));
                at += piece.bytes() as usize;
            }
        }
        pieces.into_iter().for_each(|(at, value)| self.store(to.plus(at), value));
    }

    pub(super) fn type_of(&self, operand: Operand) -> TypeId {
        match operand {
            Operand::Local(local) => self.function.locals[local as usize].ty,
            Operand::Const(at) => self.program.consts[at as usize].ty,
        }
    }

    /// The bits of a constant that is a number.
    pub(super) fn constant_bits(&self, at: u32) -> u64 {
        self.program.consts[at as usize].bytes.iter().rev().fold(0, |bits, byte| bits << 8 | u64::from(*byte))
    }

    fn constant_address(&mut self, at: u32) -> Address {
        let address = match self.unit.constants.get(&at) {
            Some(address) => *address,
            None => self.unit.keep(self.program.consts[at as usize].bytes.clone()),
        };
        self.unit.constants.insert(at, address);
        Address::at(self.int(I64, address as u64))
    }

    /// Where an operand is. One in a register is put into the scratch memory.
    pub(super) fn operand_address(&mut self, operand: Operand) -> Address {
        match self.operand(operand) {
            Held::At(address) => address,
            Held::Value(value) => {
                self.store(self.scratch, value);
                self.scratch
            }
        }
    }

    pub(super) fn operand(&mut self, operand: Operand) -> Held {
        match (operand, register(self.program, self.type_of(operand))) {
            (Operand::Local(root), _) => self.load_place(&Place { root, steps: Vec::new() }),
            (Operand::Const(at), None) => Held::At(self.constant_address(at)),
            (Operand::Const(at), Some(ty)) => {
                let bits = self.int(ty.as_int(), self.constant_bits(at));
                Held::Value(self.cast_bits(ty, bits))
            }
        }
    }

    pub(super) fn cast_bits(&mut self, ty: ir::Type, value: Value) -> Value {
        if self.b.func.dfg.value_type(value) == ty {
            value
        } else {
            self.b.ins().bitcast(ty, MemFlagsData::new(), value)
        }
    }

    /// An operand that fits a register, or the lower half of a wider integer.
    pub(super) fn value_of(&mut self, operand: Operand) -> Value {
        match self.operand(operand) {
            Held::Value(value) => value,
            Held::At(address) => self.load(I64, address),
        }
    }

    fn load_place(&mut self, place: &Place) -> Held {
        if let Home::Register(variable) = self.homes[place.root as usize] {
            return Held::Value(self.b.use_var(variable));
        }
        let (address, ty) = self.address_of(place);
        self.read(address, ty)
    }

    /// The length of a vector or string.
    pub(super) fn length(&mut self, at: Address, capacity: u32) -> Value {
        let (stored, capacity) = (self.load(I16, at), self.int(I64, capacity.into()));
        let stored = self.b.ins().uextend(I64, stored);
        self.b.ins().umin(stored, capacity)
    }

    /// Checks the indices of a place that is in memory.
    pub(super) fn address_of(&mut self, place: &Place) -> (Address, TypeId) {
        let (program, mut ty) = (self.program, self.function.locals[place.root as usize].ty);
        let mut at = match self.homes[place.root as usize] {
            Home::Memory(address) => address,
            Home::Behind(variable) => Address::at(self.b.use_var(variable)),
            Home::Constant(at) => self.constant_address(at),
            Home::Register(_) => unreachable!("a number has no parts, and one that is lent is in memory"),
        };
        for step in &place.steps {
            let (index, element, len) = match (*step, &program.types[ty as usize]) {
                (Step::Index(index), &Type::Array { element, len }) => (index, element, self.int(I64, len.into())),
                (Step::Index(index), &Type::Bounded { element, capacity, .. }) => {
                    let len = self.length(at, capacity);
                    at = at.plus(backend::head_bytes(program, ty));
                    (index, element, len)
                }
                (Step::Field(field), _) => {
                    let (offset, part) = program.part(ty, field).expect("the verifier has found the field");
                    (at, ty) = (at.plus(offset), part);
                    continue;
                }
                _ => unreachable!("the verifier has found elements"),
            };
            let (index, stride) = (self.value_of(index), self.int(I64, program.bytes(element) as u64));
            let is_beyond = self.b.ins().icmp(IntCC::UnsignedGreaterThanOrEqual, index, len);
            self.fault_if(is_beyond, fault::OUT_OF_BOUNDS);
            let (base, offset) = (self.base(at.0), self.b.ins().imul(index, stride));
            (at, ty) = (Address(Base::Pointer(self.b.ins().iadd(base, offset)), at.1), element);
        }
        (at, ty)
    }

    /// Gives a local its value, or a reference its target.
    pub(super) fn set_local(&mut self, local: LocalId, held: Held) {
        let ty = self.function.locals[local as usize].ty;
        match (self.homes[local as usize], held) {
            (Home::Register(variable), Held::Value(value)) => self.b.def_var(variable, value),
            (Home::Register(_), Held::At(address)) => {
                let held = self.read(address, ty);
                self.set_local(local, held);
            }
            (Home::Memory(address), _) => self.write(address, held, ty),
            (Home::Behind(variable), Held::At(address)) => {
                let pointer = self.pointer(address);
                self.b.def_var(variable, pointer);
            }
            (Home::Behind(_), Held::Value(_)) => unreachable!("only a value with parts stays elsewhere"),
            (Home::Constant(_), _) => {}
        }
    }

    pub(super) fn set(&mut self, to: &Place, value: &program::Value) {
        let (program, ty) = (self.program, backend::place_type(self.program, self.function, to));
        let held = match value {
            program::Value::Use(operand) => self.operand(*operand),
            program::Value::Load(place) => self.load_place(place),
            program::Value::Op(op, operands) => self.operate(*op, operands, ty),
            program::Value::IsSome(option) | program::Value::Inner(option) => {
                let at = self.operand_address(*option).plus(matches!(value, program::Value::Inner(_)).into());
                self.read(at, ty)
            }
            // No part can lie in the whole that it is put into, so these are built in place.
            program::Value::Aggregate(parts) | program::Value::Array(parts) => {
                let (at, _) = self.address_of(to);
                return self.write_parts(at, parts);
            }
            program::Value::Some(inner) => {
                let ((at, _), tag) = (self.address_of(to), self.int(I8, 1));
                self.store(at, tag);
                return self.write_parts(at.plus(1), &[*inner]);
            }
            program::Value::Repeat(element) => {
                let ((at, _), stride) = (self.address_of(to), program.bytes(self.type_of(*element)));
                let len = program.bytes(ty).checked_div(stride).unwrap_or(0);
                if len <= 8 {
                    return self.write_parts(at, &vec![*element; len]);
                }
                let element = self.operand_address(*element);
                let args =
                    [self.pointer(at), self.pointer(element), self.int(I64, stride as u64), self.int(I64, len as u64)];
                self.call_runtime(runtime::repeat as *const (), &args);
                return;
            }
            program::Value::Ctx(_) | program::Value::RandomBelow(_) => unreachable!("these are calls of `Ctx`"),
        };
        if to.steps.is_empty() && self.function.locals[to.root as usize].kind == LocalKind::Value {
            return self.set_local(to.root, held);
        }
        let (at, _) = self.address_of(to);
        self.write(at, held, ty);
    }

    fn write_parts(&mut self, mut at: Address, parts: &[Operand]) {
        for part in parts {
            let (held, ty) = (self.operand(*part), self.type_of(*part));
            self.write(at, held, ty);
            at = at.plus(self.program.bytes(ty));
        }
    }
}
