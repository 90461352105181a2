//! The cheap operations on 128-bit integers, in which Python's handlers mix signed and unsigned values.

use cranelift_codegen::ir::types::{I64, I128};
use cranelift_codegen::ir::{InstBuilder, Value};
use ringfleet_ir::backend;
use ringfleet_ir::program::{Arith, Mode, Op, Operand, TypeId};
use ringfleet_ir::scalar::Scalar;

use super::memory::Held;
use super::numbers::{RESULT_OFFSET, comparison, is_signed};
use super::{Emit, register};

impl Emit<'_, '_> {
    fn widened(&mut self, operand: Operand) -> Value {
        let is_signed = backend::scalar(self.program, self.type_of(operand)).is_some_and(is_signed);
        match self.operand(operand) {
            Held::Value(value) => self.resize(value, I128, is_signed),
            Held::At(at) => {
                let (low, high) = (self.load(I64, at), self.load(I64, at.plus(8)));
                self.b.ins().iconcat(low, high)
            }
        }
    }

    /// `None` for any other operation.
    pub(super) fn of_wide(&mut self, op: Op, x: &[Operand], types: (Scalar, Scalar), to: TypeId) -> Option<Held> {
        let (Scalar::Int(from), Scalar::Int(_) | Scalar::Bool) = types else { return None };
        let is_binary = matches!(op, Op::Arith(Arith::Add | Arith::Sub, Mode::Wrapping) | Op::And | Op::Or | Op::Xor);
        let condition = comparison(op, from.signed()).map(|it| it.0);
        if op != Op::Cast && (from.bits() < 128 || !is_binary && condition.is_none()) {
            return None;
        }
        let (a, b) = (self.widened(x[0]), self.widened(x[x.len() - 1]));
        let value = match (op, condition) {
            (_, Some(condition)) => return Some(Held::Value(self.b.ins().icmp(condition, a, b))),
            (Op::Arith(Arith::Add, _), _) => self.b.ins().iadd(a, b),
            (Op::Arith(..), _) => self.b.ins().isub(a, b),
            (Op::And, _) => self.b.ins().band(a, b),
            (Op::Or, _) => self.b.ins().bor(a, b),
            (Op::Xor, _) => self.b.ins().bxor(a, b),
            _ => a,
        };
        if let Some(register) = register(self.program, to) {
            return Some(Held::Value(self.resize(value, register, false)));
        }
        let ((low, high), at) = (self.b.ins().isplit(value), self.scratch.plus(RESULT_OFFSET));
        self.store(at, low);
        self.store(at.plus(8), high);
        Some(Held::At(at))
    }
}
