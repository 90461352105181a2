//! Constants with parts, as static device data.

use std::collections::BTreeSet;

use super::{Emit, is_number};
use crate::analysis::operands;
use crate::program::{Function, Operand, Program, Type, TypeId};
use crate::ty::Float;

/// Elements on one line of an initialiser.
const LINE_ELEMENTS: usize = 8;

/// The constants with parts that a function uses.
pub(crate) fn compound_constants(program: &Program, function: &Function) -> BTreeSet<u32> {
    let used = function.blocks.iter().flatten().flat_map(|stmt| operands(&stmt.kind));
    let constants = used.filter_map(|operand| if let Operand::Const(at) = operand { Some(at) } else { None });
    constants.filter(|at| !is_number(&program.types[program.consts[*at as usize].ty as usize])).collect()
}

impl Emit<'_> {
    /// Defines the constants that handlers reach, each once.
    pub(super) fn static_constants(&mut self) {
        let program = self.program;
        let functions = self.analysis.order.iter().map(|at| &program.functions[*at as usize]);
        let used: BTreeSet<u32> = functions.flat_map(|function| compound_constants(program, function)).collect();
        for at in used {
            let constant = &program.consts[at as usize];
            if let Some(initialiser) = self.initialiser(constant.ty, &constant.bytes) {
                self.line(&format!("RF_CONST {} rf_const_{at} = {initialiser};", self.ty(constant.ty)));
                self.statics.insert(at);
            }
        }
    }

    /// Builds the constants of a function that cannot be static.
    pub(super) fn local_constants(&mut self, function: &Function) {
        let program = self.program;
        for at in &compound_constants(program, function) - &self.statics {
            let constant = &program.consts[at as usize];
            self.line(&format!("    {} rf_const_{at};", self.ty(constant.ty)));
            self.init(&format!("rf_const_{at}"), constant.ty, &constant.bytes, 1);
        }
    }

    /// A constant expression with exactly these bits, if there is one.
    fn initialiser(&self, ty: TypeId, bytes: &[u8]) -> Option<String> {
        let program = self.program;
        let elements = |element: TypeId, bytes: &[u8]| {
            let all = bytes.chunks(program.bytes(element).max(1)).map(|one| self.initialiser(element, one));
            let all = all.collect::<Option<Vec<_>>>()?;
            let per_line = if is_number(&program.types[element as usize]) { LINE_ELEMENTS } else { 1 };
            Some(all.chunks(per_line).map(|line| line.join(", ")).collect::<Vec<_>>().join(",\n    "))
        };
        Some(match &program.types[ty as usize] {
            Type::Float(float) => float_literal(*float, bytes)?,
            number if is_number(number) => self.scalar(ty, bytes),
            _ if bytes.iter().all(|byte| *byte == 0) => "{}".to_owned(),
            Type::Array { element, .. } => format!("{{{{{}}}}}", elements(*element, bytes)?),
            Type::Bounded { element, .. } => {
                let used = elements(*element, program.bounded(ty)?.used(bytes))?;
                format!("{{{{{}, {}}}, {{{used}}}}}", bytes[0], bytes[1])
            }
            Type::Option(inner) => format!("{{{}, {}}}", bytes[0] != 0, self.initialiser(*inner, &bytes[1..])?),
            _ => {
                let mut rest = bytes;
                let parts = program.parts(ty)?.into_iter().map(|part| {
                    let own;
                    (own, rest) = rest.split_at(program.bytes(part));
                    self.initialiser(part, own)
                });
                format!("{{{}}}", parts.collect::<Option<Vec<_>>>()?.join(", "))
            }
        })
    }
}

/// A hexadecimal literal, which no compiler rounds. `None` for a signalling NaN, which NVRTC makes quiet in an initialiser.
fn float_literal(float: Float, bytes: &[u8]) -> Option<String> {
    let (name, suffix, bits_suffix, fraction_bits) = match float {
        Float::F32 => ("float", "f", "u", 23_u32),
        Float::F64 => ("double", "", "ull", 52),
    };
    let bits = bytes.iter().rev().fold(0_u64, |bits, byte| bits << 8 | u64::from(*byte));
    let exponent_max = (1 << (float.bits() - 1 - fraction_bits)) - 1;
    let (exponent, fraction) = (bits >> fraction_bits & exponent_max, bits & ((1 << fraction_bits) - 1));
    let sign = if bits >> (float.bits() - 1) == 0 { "" } else { "-" };
    if (1..exponent_max).contains(&exponent) {
        let digits = fraction_bits.div_ceil(4);
        let (fraction, power) = (fraction << (4 * digits - fraction_bits), exponent as i64 - (exponent_max / 2) as i64);
        return Some(format!("{sign}0x1.{fraction:0width$x}p{power}{suffix}", width = digits as usize));
    }
    match (exponent, fraction) {
        (0, 0) => Some(format!("{sign}0.0{suffix}")),
        (1.., 1..) if fraction >> (fraction_bits - 1) == 0 => None,
        _ => Some(format!("__builtin_bit_cast({name}, {bits:#x}{bits_suffix})")),
    }
}
