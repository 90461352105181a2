//! Narrow floats: a code into its struct, and out of it.

use super::{Lowering, Result};
use crate::floats::Format;
use crate::program::{Op, Operand, Place, Step, Value};
use crate::raw::Expr;
use crate::ty::{Int, Ty};

impl Lowering<'_, '_> {
    fn format(&self, ty: &Ty) -> Result<(&'static Format, Int)> {
        self.externals.narrow_float(ty).map_or_else(|| self.wrong(format!("`{ty}` is not a narrow float")), Ok)
    }

    /// The value of type `ty` that has this code.
    pub(super) fn narrow_from_bits(&mut self, ty: &Ty, code: &Expr) -> Result<Value> {
        let (format, int) = self.format(ty)?;
        let mut bits = self.operand(code)?;
        if *self.ty(code).target() != Ty::Int(int) {
            bits = self.op(&Ty::Int(int), Op::Cast, vec![bits])?;
        }
        let mask = self.int(int, format.mask().into())?;
        Ok(Value::Aggregate(vec![self.op(&Ty::Int(int), Op::And, vec![bits, mask])?]))
    }

    /// The code of a value.
    pub(super) fn narrow_to_bits(&mut self, ty: &Ty, value: Operand) -> Result<Value> {
        Ok(Value::Load(Place { root: self.root(value, ty)?, steps: vec![Step::Field(0)] }))
    }

    /// The code of a value below the word of its format, as a `u32`.
    pub(super) fn word_and_bits(&mut self, ty: &Ty, value: Operand) -> Result<Value> {
        let (format, int) = self.format(ty)?;
        let bits = self.narrow_to_bits(ty, value)?;
        let bits = self.temp(&Ty::Int(int), bits)?;
        let wide = self.op(&Ty::Int(Int::U32), Op::Cast, vec![bits])?;
        Ok(Value::Op(Op::Or, vec![self.int(Int::U32, format.word.into())?, wide]))
    }
}
