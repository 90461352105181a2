//! Operations. The common ones are instructions, and the others call the interpreter's arithmetic.

use cranelift_codegen::ir::condcodes::{FloatCC, IntCC};
use cranelift_codegen::ir::types::{F32, F64, I8, I32, I64};
use cranelift_codegen::ir::{self, InstBuilder, Value};
use ringfleet_ir::program::{Arith, Mode, Op, Operand, Type, TypeId};
use ringfleet_ir::scalar::{Scalar, canonical_nan};
use ringfleet_ir::ty::Float;
use ringfleet_ir::{backend, fault};

use super::memory::Held;
use super::{Emit, register};
use crate::equality::Equality;
use crate::runtime;

/// In the scratch memory, after three operands.
pub(super) const RESULT_OFFSET: usize = 48;

pub(super) fn is_signed(scalar: Scalar) -> bool {
    matches!(scalar, Scalar::Int(int) if int.signed())
}

pub(super) fn comparison(op: Op, is_signed: bool) -> Option<(IntCC, FloatCC)> {
    let (int, float) = match op {
        Op::Eq => (IntCC::Equal, FloatCC::Equal),
        Op::Ne => (IntCC::NotEqual, FloatCC::NotEqual),
        Op::Lt => (IntCC::SignedLessThan, FloatCC::LessThan),
        Op::Le => (IntCC::SignedLessThanOrEqual, FloatCC::LessThanOrEqual),
        Op::Gt => (IntCC::SignedGreaterThan, FloatCC::GreaterThan),
        Op::Ge => (IntCC::SignedGreaterThanOrEqual, FloatCC::GreaterThanOrEqual),
        _ => return None,
    };
    Some((if is_signed { int } else { int.unsigned() }, float))
}

/// Whether the processor rounds and fuses. Otherwise Cranelift would call the C library.
fn has_rounding() -> bool {
    #[cfg(target_arch = "x86_64")]
    return is_x86_feature_detected!("sse4.1") && is_x86_feature_detected!("fma") && is_x86_feature_detected!("avx");
    #[cfg(not(target_arch = "x86_64"))]
    cfg!(target_arch = "aarch64")
}

impl Emit<'_, '_> {
    fn kind(&self, value: Value) -> ir::Type {
        self.b.func.dfg.value_type(value)
    }

    pub(super) fn resize(&mut self, value: Value, to: ir::Type, is_signed: bool) -> Value {
        match self.kind(value).bits().cmp(&to.bits()) {
            std::cmp::Ordering::Equal => value,
            std::cmp::Ordering::Greater => self.b.ins().ireduce(to, value),
            _ if is_signed => self.b.ins().sextend(to, value),
            _ => self.b.ins().uextend(to, value),
        }
    }

    fn compare(&mut self, condition: IntCC, value: Value, bits: u64) -> Value {
        let other = self.int(self.kind(value), bits);
        self.b.ins().icmp(condition, value, other)
    }

    pub(super) fn operate(&mut self, op: Op, operands: &[Operand], to: TypeId) -> Held {
        let (program, first) = (self.program, self.type_of(operands[0]));
        let Some(ty) = backend::scalar(program, first) else {
            let how = self.describe(Equality::of(program, first));
            let bytes = self.int(I64, program.bytes(first) as u64);
            let args = [how, self.pointer_to(operands[0]), self.pointer_to(operands[1]), bytes];
            let are_equal = self.call_runtime(runtime::are_equal as *const (), &args);
            return Held::Value(self.compare(IntCC::Equal, are_equal, (op == Op::Eq).into()));
        };
        let inner = if let Type::Option(inner) = program.types[to as usize] { inner } else { to };
        let result = backend::scalar(program, inner).expect("the verifier has found a number");
        let fits = |ty| register(program, ty).is_some();
        if let Some(register) = register(program, inner).filter(|_| operands.iter().all(|it| fits(self.type_of(*it)))) {
            let x = Vec::from_iter(operands.iter().map(|operand| self.value_of(*operand)));
            let held = match (op, ty) {
                (Op::Cast, _) => self.cast(x[0], (ty, result), register).map(Held::Value),
                (Op::FromBits, _) => Some(Held::Value(self.cast_bits(register, x[0]))),
                (_, Scalar::Float(float)) => self.of_floats(op, &x, float).map(Held::Value),
                (Op::Arith(arith, mode), _) => self.arithmetic(arith, mode, &x, is_signed(ty)),
                _ => self.of_integers(op, &x, ty).map(Held::Value),
            };
            if let Some(held) = held {
                return held;
            }
        }
        if let Some(held) = self.of_wide(op, operands, (ty, result), to) {
            return held;
        }
        let zero = self.int(I64, 0);
        for (at, operand) in operands.iter().enumerate() {
            let (to, held) = (self.scratch.plus(16 * at), self.operand(*operand));
            self.store(to, zero);
            self.store(to.plus(8), zero);
            self.write(to, held, self.type_of(*operand));
        }
        let by = operands.get(1).and_then(|operand| backend::scalar(program, self.type_of(*operand))).unwrap_or(ty);
        let (operands, result_bytes) = (operands.len(), program.bytes(inner));
        let it = self.describe(runtime::Operation { op, types: [ty, by, result], operands, result_bytes });
        let result = self.scratch.plus(RESULT_OFFSET);
        let args = [it, self.pointer(self.scratch), self.pointer(result)];
        self.try_runtime(runtime::operate as *const (), &args);
        self.read(result, to)
    }

    fn cast(&mut self, a: Value, (from, to): (Scalar, Scalar), register: ir::Type) -> Option<Value> {
        Some(match (from, to) {
            _ if from == to => a,
            (Scalar::Float(_), Scalar::Float(Float::F64)) => self.b.ins().fpromote(F64, a),
            (Scalar::Float(_), Scalar::Float(Float::F32)) => self.b.ins().fdemote(F32, a),
            (Scalar::Float(_), _) if register.bits() < 32 => return None,
            (Scalar::Float(_), _) if is_signed(to) => self.b.ins().fcvt_to_sint_sat(register, a),
            (Scalar::Float(_), _) => self.b.ins().fcvt_to_uint_sat(register, a),
            (_, Scalar::Float(_)) if self.kind(a) == I64 && !is_signed(from) => {
                self.b.ins().fcvt_from_uint(register, a)
            }
            (_, Scalar::Float(_)) => {
                let wide = self.resize(a, I64, is_signed(from));
                self.b.ins().fcvt_from_sint(register, wide)
            }
            _ => self.resize(a, register, is_signed(from)),
        })
    }

    fn of_floats(&mut self, op: Op, x: &[Value], float: Float) -> Option<Value> {
        let (a, b, ty) = (x[0], x[x.len().min(2) - 1], self.kind(x[0]));
        Some(match op {
            Op::Arith(Arith::Add, _) => self.b.ins().fadd(a, b),
            Op::Arith(Arith::Sub, _) => self.b.ins().fsub(a, b),
            Op::Arith(Arith::Mul, _) if x.len() == 2 => self.b.ins().fmul(a, b),
            Op::Arith(Arith::Mul, _) if has_rounding() => self.b.ins().fma(a, b, x[2]),
            Op::Arith(Arith::Div, _) => self.b.ins().fdiv(a, b),
            Op::Arith(Arith::Neg, _) => self.b.ins().fneg(a),
            Op::Arith(Arith::Abs, _) => self.b.ins().fabs(a),
            Op::Sqrt => self.b.ins().sqrt(a),
            Op::Floor if has_rounding() => self.b.ins().floor(a),
            Op::Ceil if has_rounding() => self.b.ins().ceil(a),
            Op::Trunc if has_rounding() => self.b.ins().trunc(a),
            Op::Copysign => self.b.ins().fcopysign(a, b),
            Op::IsNan => self.b.ins().fcmp(FloatCC::Unordered, a, a),
            Op::IsFinite | Op::IsInfinite => {
                let infinity = if ty == F32 { f32::INFINITY.to_bits().into() } else { f64::INFINITY.to_bits() };
                let infinity = self.int(ty.as_int(), infinity);
                let (size, infinity) = (self.b.ins().fabs(a), self.cast_bits(ty, infinity));
                self.b.ins().fcmp(if op == Op::IsFinite { FloatCC::LessThan } else { FloatCC::Equal }, size, infinity)
            }
            // On the bits, so that nothing is rewritten into a processor's minimum, which treats zeroes and NaNs in its own way.
            Op::Min | Op::Max => {
                let is_better =
                    self.b.ins().fcmp(if op == Op::Min { FloatCC::LessThan } else { FloatCC::GreaterThan }, b, a);
                let is_nan = self.b.ins().fcmp(FloatCC::Unordered, a, a);
                let (takes_second, [a, b]) =
                    (self.b.ins().bor(is_better, is_nan), [a, b].map(|it| self.cast_bits(ty.as_int(), it)));
                let bits = self.b.ins().select(takes_second, b, a);
                self.cast_bits(ty, bits)
            }
            Op::Canon | Op::ToBits => {
                let (is_nan, bits) = (self.b.ins().fcmp(FloatCC::Unordered, a, a), self.cast_bits(ty.as_int(), a));
                let nan = self.int(ty.as_int(), canonical_nan(float) as u64);
                let bits = self.b.ins().select(is_nan, nan, bits);
                if op == Op::Canon { self.cast_bits(ty, bits) } else { bits }
            }
            _ => self.b.ins().fcmp(comparison(op, true)?.1, a, b),
        })
    }

    fn of_integers(&mut self, op: Op, x: &[Value], ty: Scalar) -> Option<Value> {
        let (a, b, is_signed) = (x[0], x[x.len().min(2) - 1], is_signed(ty));
        let is_word = self.kind(a).bits() >= 32;
        Some(match op {
            Op::And => self.b.ins().band(a, b),
            Op::Or => self.b.ins().bor(a, b),
            Op::Xor => self.b.ins().bxor(a, b),
            Op::Not if ty == Scalar::Bool => self.compare(IntCC::Equal, a, 0),
            Op::Not => self.b.ins().bnot(a),
            Op::Min if is_signed => self.b.ins().smin(a, b),
            Op::Min => self.b.ins().umin(a, b),
            Op::Max if is_signed => self.b.ins().smax(a, b),
            Op::Max => self.b.ins().umax(a, b),
            Op::RotateLeft => self.b.ins().rotl(a, b),
            Op::RotateRight => self.b.ins().rotr(a, b),
            Op::UnsignedAbs => self.b.ins().iabs(a),
            Op::AbsDiff => {
                let is_less = self.b.ins().icmp(comparison(Op::Lt, is_signed)?.0, a, b);
                let (up, down) = (self.b.ins().isub(b, a), self.b.ins().isub(a, b));
                self.b.ins().select(is_less, up, down)
            }
            Op::LeadingZeros | Op::TrailingZeros | Op::CountOnes if is_word => {
                let count = match op {
                    Op::LeadingZeros => self.b.ins().clz(a),
                    Op::TrailingZeros => self.b.ins().ctz(a),
                    _ => self.b.ins().popcnt(a),
                };
                self.resize(count, I32, false)
            }
            _ => self.b.ins().icmp(comparison(op, is_signed)?.0, a, b),
        })
    }

    fn arithmetic(&mut self, arith: Arith, mode: Mode, x: &[Value], is_signed: bool) -> Option<Held> {
        let (a, b, ty) = (x[0], x[x.len() - 1], self.kind(x[0]));
        let least = 1 << (ty.bits() - 1);
        let (wrapped, overflows) = match (arith, is_signed) {
            (Arith::Add, _) if mode == Mode::Wrapping => return Some(Held::Value(self.b.ins().iadd(a, b))),
            (Arith::Sub, _) if mode == Mode::Wrapping => return Some(Held::Value(self.b.ins().isub(a, b))),
            (Arith::Mul, _) if mode == Mode::Wrapping => return Some(Held::Value(self.b.ins().imul(a, b))),
            (Arith::Add, true) => self.b.ins().sadd_overflow(a, b),
            (Arith::Add, false) => self.b.ins().uadd_overflow(a, b),
            (Arith::Sub, true) => self.b.ins().ssub_overflow(a, b),
            (Arith::Sub, false) => self.b.ins().usub_overflow(a, b),
            (Arith::Mul, true) => self.b.ins().smul_overflow(a, b),
            (Arith::Mul, false) => self.b.ins().umul_overflow(a, b),
            (Arith::Neg, true) => (self.b.ins().ineg(a), self.compare(IntCC::Equal, a, least)),
            (Arith::Abs, true) => (self.b.ins().iabs(a), self.compare(IntCC::Equal, a, least)),
            (Arith::Shl | Arith::Shr, _) => {
                // A negative distance is a large one here.
                let is_far = self.compare(IntCC::UnsignedGreaterThanOrEqual, b, ty.bits().into());
                match (arith, is_signed) {
                    (Arith::Shl, _) => (self.b.ins().ishl(a, b), is_far),
                    (_, true) => (self.b.ins().sshr(a, b), is_far),
                    _ => (self.b.ins().ushr(a, b), is_far),
                }
            }
            _ if arith.divides() && mode == Mode::Checked => {
                return self.divide(arith, a, b, is_signed).map(Held::Value);
            }
            _ => return None,
        };
        Some(Held::Value(match mode {
            Mode::Wrapping => wrapped,
            Mode::Checked => {
                self.fault_if(overflows, fault::OVERFLOW);
                wrapped
            }
            Mode::Saturating => {
                let bound = match (arith, is_signed) {
                    (_, false) => self.int(ty, if arith == Arith::Sub { 0 } else { u64::MAX }),
                    (Arith::Neg | Arith::Abs, _) => self.int(ty, least - 1),
                    _ => {
                        // A sum or difference that overflows has the sign of its first operand.
                        let signs = if arith == Arith::Mul { self.b.ins().bxor(a, b) } else { a };
                        let (is_negative, [least, most]) = (
                            self.compare(IntCC::SignedLessThan, signs, 0),
                            [least, least - 1].map(|it| self.int(ty, it)),
                        );
                        self.b.ins().select(is_negative, least, most)
                    }
                };
                self.b.ins().select(overflows, bound, wrapped)
            }
            Mode::Optional => {
                let (zero, one, at) = (self.int(ty, 0), self.int(I8, 1), self.scratch.plus(RESULT_OFFSET));
                let (is_some, inner) =
                    (self.b.ins().bxor(overflows, one), self.b.ins().select(overflows, zero, wrapped));
                self.store(at, is_some);
                self.store(at.plus(1), inner);
                return Some(Held::At(at));
            }
        }))
    }

    /// The checks come first, because the instructions would trap.
    fn divide(&mut self, arith: Arith, a: Value, b: Value, is_signed: bool) -> Option<Value> {
        if is_signed && matches!(arith, Arith::DivEuclid | Arith::RemEuclid) {
            return None;
        }
        let is_zero = self.compare(IntCC::Equal, b, 0);
        self.fault_if(is_zero, fault::DIVIDE_BY_ZERO);
        if is_signed {
            let is_least = self.compare(IntCC::Equal, a, 1 << (self.kind(a).bits() - 1));
            let is_minus_one = self.compare(IntCC::Equal, b, u64::MAX);
            let overflows = self.b.ins().band(is_least, is_minus_one);
            self.fault_if(overflows, fault::OVERFLOW);
        }
        Some(match (matches!(arith, Arith::Div | Arith::DivEuclid), is_signed) {
            (true, true) => self.b.ins().sdiv(a, b),
            (true, false) => self.b.ins().udiv(a, b),
            (false, true) => self.b.ins().srem(a, b),
            (false, false) => self.b.ins().urem(a, b),
        })
    }
}
