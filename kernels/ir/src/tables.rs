//! Shared tables in programs.
//!
//! A tree names a table by a constant whose type, [`constant_type`], carries the type of a row. A program has only the table's tag: five
//! calls of `Ctx` take it as their first argument, and return the version, the length, a row or a model's scores. A row is a value, which
//! the CUDA backend leaves in the table's memory.

use std::collections::BTreeSet;

use ringfleet_abi::model;

use crate::ctx::{Invocation, Kind};
use crate::fault;
use crate::program::{Operand, Program};
use crate::ty::{Float, Int, Ty};

/// The most tables that one actor type reads.
pub const TABLES_MAX: usize = 16;

/// The length of the array type that stands for all rows of a table. No real array has it.
const ROWS: u32 = u32::MAX;

/// The type of the constant that names a table. Its bytes are the tag. The row of a model is its feature vector.
#[must_use]
pub fn constant_type(row: Ty) -> Ty {
    Ty::Tuple(vec![Ty::Int(Int::U32), Ty::Array(Box::new(row), ROWS)])
}

/// The type of the rows of the table that a constant of this type names.
pub(crate) fn rows_of(constant: &Ty) -> Option<&Ty> {
    match constant {
        Ty::Tuple(parts) => parts.get(1).filter(|rows| is_rows(rows)),
        _ => None,
    }
}

/// The features and the scores of a model with several outputs, whose row has a feature vector for each output.
pub(crate) fn features_and_scores(constant: &Ty) -> Option<(Ty, Ty)> {
    let Ty::Array(features, outputs) = rows_of(constant)?.element()? else { return None };
    Some((*features, Ty::Array(Box::new(Ty::Float(Float::F32)), outputs)))
}

/// Whether this is the type of `ctx.table(..)`, or a reference to it.
pub(crate) fn is_rows(ty: &Ty) -> bool {
    matches!(ty.target(), Ty::Array(_, ROWS))
}

/// One version of a table, as the interpreter reads it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Bound<'a> {
    /// The hash of the table's name.
    pub tag: u32,
    /// The version's number.
    pub version: u32,
    /// The number of rows.
    pub rows: u64,
    /// The rows. Those of a model are its words.
    pub bytes: &'a [u8],
}

impl<'a> Bound<'a> {
    /// The table with this tag, or an empty one.
    pub(crate) fn find(tables: &[Self], tag: u64) -> Self {
        tables.iter().find(|table| u64::from(table.tag) == tag).copied().unwrap_or_default()
    }

    pub(crate) fn row(&self, index: u64, row_bytes: usize) -> Result<&'a [u8], u32> {
        self.bytes.chunks_exact(row_bytes.max(1)).nth(index as usize).ok_or(fault::OUT_OF_BOUNDS)
    }

    /// The bits of the score. `steps` counts those of one invocation.
    pub(crate) fn score(&self, features: &[u8], steps: &mut u32) -> Result<u32, u32> {
        Ok(self.scores(features, 1, steps)?[0].to_bits())
    }

    /// So many outputs of the model.
    pub(crate) fn scores(&self, features: &[u8], outputs: usize, steps: &mut u32) -> Result<Vec<f32>, u32> {
        let words: Vec<u32> = self.bytes.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect();
        let features: Vec<f32> = features.as_chunks().0.iter().copied().map(f32::from_le_bytes).collect();
        if model::check(&words, features.len()).is_err() || model::outputs(&words) > outputs {
            return Err(fault::OUT_OF_BOUNDS);
        }
        *steps += model::steps(&words).unwrap_or(0);
        if *steps > model::STEPS_MAX {
            return Err(fault::OUT_OF_FUEL);
        }
        let mut scores = vec![0.0; outputs];
        model::scores(&words, &features, &mut scores);
        Ok(scores)
    }
}

impl Program {
    /// The tags of the tables that it reads, in ascending order. A table's position is its slot on a device.
    #[doc(hidden)]
    #[must_use]
    pub fn table_tags(&self) -> Vec<u32> {
        self.invocations().filter_map(|call| self.table_tag(&call)).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// The table that a call reads, if it reads one and names it by a constant.
    pub(crate) fn table_tag(&self, invocation: &Invocation) -> Option<u32> {
        let (Some(Kind::Table), Some(Operand::Const(at))) = (invocation.call.params.first(), invocation.args.first())
        else {
            return None;
        };
        Some(u32::from_le_bytes(self.consts.get(*at as usize)?.bytes[..].try_into().ok()?))
    }
}
