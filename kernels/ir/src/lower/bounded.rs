//! Methods of strings and vectors, reduced to [`BoundedOp`]s and indexing.

use super::{Lowering, Result};
use crate::bounded::{self, Kind};
use crate::program::{Arith, BoundedOp, LocalId, Mode, Op, Operand, Place, Step, StmtKind, Value};
use crate::raw::Expr;
use crate::ty::{Int, Ty};

const USIZE: Ty = Ty::Int(Int::Usize);

fn element_at(on: &Place, index: Operand) -> Place {
    let mut place = on.clone();
    place.steps.push(Step::Index(index));
    place
}

impl Lowering<'_, '_> {
    /// Arguments are evaluated before the receiver, like the value of an assignment before its place.
    pub(super) fn bounded(&mut self, receiver: &Expr, name: &str, args: &[Expr], to: Option<LocalId>) -> Result<()> {
        let ty = self.ty(receiver).target().clone();
        let (Ty::Vector(_, capacity) | Ty::Text(capacity), Some(element)) = (&ty, ty.element()) else {
            return self.wrong(format!("`{ty}` has no method `{name}`"));
        };
        let Ty::Capacity(capacity) = **capacity else {
            return self.wrong("the capacity of a string or vector is not known: write its type");
        };
        let params = bounded::method(name).map_or(&[][..], |method| method.params);
        let mut x = self.operands(&args.iter().collect::<Vec<_>>())?;
        for ((operand, arg), param) in x.iter_mut().zip(args).zip(params) {
            if !Self::is_simple(receiver) {
                *operand = self.kept(*operand, &self.ty(arg).target().clone())?;
            }
            if *param == Kind::Element {
                *operand = self.stored(*operand, &element)?;
            }
        }
        let on = self.place(receiver, true)?;
        // Even where the length is not needed, this checks the receiver's indices.
        let len = self.query(BoundedOp::Len, &on, Vec::new(), &USIZE)?;
        let (zero, capacity) = (self.int(Int::Usize, 0)?, self.int(Int::Usize, capacity.into())?);
        let result = match name {
            "len" => Some(len),
            "capacity" => Some(capacity),
            "is_empty" => Some(self.op(&Ty::Bool, Op::Eq, vec![len, zero])?),
            "is_full" => Some(self.op(&Ty::Bool, Op::Eq, vec![len, capacity])?),
            "contains" => Some(self.query(BoundedOp::Contains, &on, x, &Ty::Bool)?),
            "starts_with" => Some(self.query(BoundedOp::StartsWith, &on, x, &Ty::Bool)?),
            "ends_with" => Some(self.query(BoundedOp::EndsWith, &on, x, &Ty::Bool)?),
            "get" => Some(self.get(&on, &element, x[0], len)?),
            "first" => Some(self.get(&on, &element, zero, len)?),
            "last" | "pop" => {
                let last = self.last_index(len)?;
                let value = self.get(&on, &element, last, len)?;
                if name == "pop" {
                    self.edit(BoundedOp::Truncate, &on, vec![last]);
                }
                Some(value)
            }
            "try_push" => {
                let cond = self.op(&Ty::Bool, Op::Lt, vec![len, capacity])?;
                let (then, _) = self.inside(|lowering| {
                    lowering.edit(BoundedOp::Insert, &on, vec![len, x[0]]);
                    Ok(())
                })?;
                self.emit(StmtKind::If { cond, then, otherwise: None });
                Some(cond)
            }
            "remove" => {
                let value = self.temp(&element, Value::Load(element_at(&on, x[0])))?;
                self.edit(BoundedOp::Remove, &on, x);
                Some(value)
            }
            "swap_remove" => {
                let value = self.temp(&element, Value::Load(element_at(&on, x[0])))?;
                let last = self.last_index(len)?;
                let moved = self.temp(&element, Value::Load(element_at(&on, last)))?;
                self.emit(StmtKind::Set { to: element_at(&on, x[0]), value: Value::Use(moved) });
                self.edit(BoundedOp::Truncate, &on, vec![last]);
                Some(value)
            }
            _ => {
                let (op, args) = match name {
                    "push" => (BoundedOp::Insert, vec![len, x[0]]),
                    "insert" => (BoundedOp::Insert, x),
                    "push_str" => (BoundedOp::Append, x),
                    "truncate" => (BoundedOp::Truncate, x),
                    "clear" => (BoundedOp::Truncate, vec![zero]),
                    _ => return self.wrong(format!("`{ty}` has no method `{name}`")),
                };
                self.edit(op, &on, args);
                None
            }
        };
        if let (Some(to), Some(result)) = (to, result) {
            self.set(to, Value::Use(result));
        }
        Ok(())
    }

    pub(super) fn query(&mut self, op: BoundedOp, on: &Place, args: Vec<Operand>, gives: &Ty) -> Result<Operand> {
        let to = self.local(gives, "")?;
        self.emit(StmtKind::Bounded { op, on: on.clone(), args, to: Some(to) });
        Ok(Operand::Local(to))
    }

    fn edit(&mut self, op: BoundedOp, on: &Place, args: Vec<Operand>) {
        self.emit(StmtKind::Bounded { op, on: on.clone(), args, to: None });
    }

    /// For an empty vector this wraps to an index that no vector has.
    fn last_index(&mut self, len: Operand) -> Result<Operand> {
        let one = self.int(Int::Usize, 1)?;
        self.op(&USIZE, Op::Arith(Arith::Sub, Mode::Wrapping), vec![len, one])
    }

    fn get(&mut self, on: &Place, element: &Ty, index: Operand, len: Operand) -> Result<Operand> {
        let optional = Ty::Option(Box::new(element.clone()));
        let (to, none) = (self.local(&optional, "")?, self.zero(&optional)?);
        self.set(to, Value::Use(none));
        let cond = self.op(&Ty::Bool, Op::Lt, vec![index, len])?;
        let (then, _) = self.inside(|lowering| {
            let value = lowering.temp(element, Value::Load(element_at(on, index)))?;
            lowering.set(to, Value::Some(value));
            Ok(())
        })?;
        self.emit(StmtKind::If { cond, then, otherwise: None });
        Ok(Operand::Local(to))
    }

    /// A comparison. Strings may differ in capacity.
    pub(super) fn comparison(&mut self, op: Op, ty: &Ty, left: Operand, right: Operand) -> Result<Value> {
        if !matches!(ty, Ty::Text(_)) {
            return Ok(Value::Op(op, vec![left, right]));
        }
        let left = Place { root: self.root(left, ty)?, steps: Vec::new() };
        let order = self.query(BoundedOp::Compare, &left, vec![right], &Ty::Int(Int::I8))?;
        Ok(Value::Op(op, vec![order, self.int(Int::I8, 0)?]))
    }

    /// A constant string of type `ty`.
    pub(super) fn text(&mut self, text: &str, ty: &Ty) -> Result<Operand> {
        let mut bytes = self.zeroes(ty)?;
        let (Some(room), Ok(len)) = (bytes.get_mut(2..2 + text.len()), u16::try_from(text.len())) else {
            return self.wrong(format!("{text:?} does not fit `{ty}`"));
        };
        room.copy_from_slice(text.as_bytes());
        bytes[..2].copy_from_slice(&len.to_le_bytes());
        self.constant(ty, bytes)
    }

    /// The constant of type `ty` whose bytes are all zero.
    pub(super) fn zero(&mut self, ty: &Ty) -> Result<Operand> {
        let bytes = self.zeroes(ty)?;
        self.constant(ty, bytes)
    }

    fn zeroes(&mut self, ty: &Ty) -> Result<Vec<u8>> {
        let id = self.types.id(ty).map_err(|error| crate::Error::new(self.line, error.text))?;
        Ok(vec![0; crate::program::bytes_of(&self.types.types, id)])
    }
}
