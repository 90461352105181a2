//! Checks calls of `Ctx` and operations on vectors and strings.

use ringfleet_abi::limits::{MESSAGE_BYTES_MAX, PAYLOAD_BYTES_MAX};

use super::{Check, Result, Set};
use crate::ctx::{Invocation, Kind};
use crate::program::{BoundedOp, LocalId, LocalKind, Operand, Place, Type};
use crate::scalar::Scalar;
use crate::ty::{Float, Int};

impl Check<'_> {
    pub(super) fn invocation(&self, invocation: &Invocation, mut set: Set) -> Result<Set> {
        let Invocation { call, args, message, results } = invocation;
        if call.params.first() == Some(&Kind::Table) {
            return self.table_call(invocation, set);
        }
        if call.gives == Kind::Scratch {
            let is_value =
                |to: LocalId| self.function.locals.get(to as usize).is_some_and(|to| to.kind == LocalKind::Value);
            match results[..] {
                [Some(to)] if is_value(to) && message.is_none() && args.len() == call.params.len() => {
                    set.iter_mut().for_each(|set| set[to as usize] = true);
                }
                _ => return self.wrong("a call of the `Ctx` with other arguments"),
            }
            return Ok(set);
        }
        let (params, gives): (Vec<Int>, _) =
            (call.params.iter().flat_map(|param| param.words()).collect(), call.gives.words());
        if (args.len(), results.len(), message.is_some()) != (params.len(), gives.len(), call.sends()) {
            return self.wrong("a call of the `Ctx` with other arguments");
        }
        for (arg, int) in args.iter().zip(params) {
            self.scalar_is(*arg, Scalar::Int(int), &set)?;
        }
        if let Some((message, body)) = message {
            let body = self.operand(*body, &set)?;
            if self.program.messages.get(*message as usize).map(|message| message.ty) != Some(body) {
                return self.wrong("a message of another type");
            }
            if self.program.bytes(body) > MESSAGE_BYTES_MAX
                && (call.name == "publish" || call.name.contains("broadcast"))
            {
                return self.wrong("a bulk message is published or broadcast");
            }
            if call.params.contains(&Kind::Timer) && self.program.bytes(body) > PAYLOAD_BYTES_MAX {
                return self.wrong("the message of a timer has at most 32 bytes");
            }
        }
        for (to, int) in results.iter().zip(gives) {
            if let Some(to) = to {
                self.result(*to, Scalar::Int(int), &mut set)?;
            }
        }
        Ok(set.filter(|_| call.gives != Kind::Never))
    }

    /// The types of rows and features are not checked against a table: a device binds only data of the layout that the type declares.
    fn table_call(&self, invocation: &Invocation, mut set: Set) -> Result<Set> {
        let Invocation { call, args, message, results } = invocation;
        let (Some(_), &[Some(to)], None, true) =
            (self.program.table_tag(invocation), &results[..], message, args.len() == call.params.len())
        else {
            return self.wrong("a table is read with other arguments");
        };
        self.scalar_is(args[0], Scalar::Int(Int::U32), &set)?;
        let types = &self.program.types;
        match call.gives {
            Kind::Int(int) => self.result(to, Scalar::Int(int), &mut set)?,
            Kind::Score | Kind::Scores => {
                let is_float = |element: u32| types[element as usize] == Type::Float(Float::F32);
                let are_floats =
                    |ty: u32| matches!(types[ty as usize], Type::Array { element, .. } if is_float(element));
                if !are_floats(self.operand(args[1], &set)?) {
                    return self.wrong("the features of a model are an array of `f32`");
                }
                if call.gives == Kind::Score {
                    self.result(to, Scalar::Float(Float::F32), &mut set)?;
                } else if self
                    .function
                    .locals
                    .get(to as usize)
                    .is_some_and(|to| to.kind == LocalKind::Value && are_floats(to.ty))
                {
                    set.iter_mut().for_each(|set| set[to as usize] = true);
                } else {
                    return self.wrong("the scores of a model are an array of `f32`");
                }
            }
            Kind::Row if self.function.locals.get(to as usize).is_some_and(|to| to.kind == LocalKind::Value) => {
                self.scalar_is(args[1], Scalar::Int(Int::U64), &set)?;
                set.iter_mut().for_each(|set| set[to as usize] = true);
            }
            _ => return self.wrong("a table is read into something else than a value"),
        }
        Ok(set)
    }

    pub(super) fn bounded(
        &self,
        op: BoundedOp,
        on: &Place,
        args: &[Operand],
        to: Option<LocalId>,
        set: &mut Set,
    ) -> Result<()> {
        let types = &self.program.types;
        let Type::Bounded { element, is_text, .. } = types[self.place(on, set)? as usize] else {
            return self.wrong("an operation on something other than a vector or string");
        };
        let args = args.iter().map(|arg| self.operand(*arg, set)).collect::<Result<Vec<_>>>()?;
        let index = |ty: &u32| types[*ty as usize] == Type::Int(Int::Usize);
        let text = |ty: &u32| is_text && matches!(types[*ty as usize], Type::Bounded { is_text: true, .. });
        let gives = match (op, &args[..]) {
            (BoundedOp::Len, []) => Some(Scalar::Int(Int::Usize)),
            (BoundedOp::Contains, [part]) if !is_text && *part == element => Some(Scalar::Bool),
            (BoundedOp::Contains | BoundedOp::StartsWith | BoundedOp::EndsWith, [other]) if text(other) => {
                Some(Scalar::Bool)
            }
            (BoundedOp::Compare, [other]) if text(other) => Some(Scalar::Int(Int::I8)),
            (BoundedOp::Insert, [at, value]) if !is_text && index(at) && *value == element => None,
            (BoundedOp::Remove, [at]) if !is_text && index(at) => None,
            (BoundedOp::Truncate, [len]) if index(len) => None,
            (BoundedOp::Append, [other]) if text(other) => None,
            _ => return self.wrong(format!("`{op:?}` with other arguments")),
        };
        match (to, gives) {
            (Some(to), Some(gives)) => self.result(to, gives, set),
            (None, None) => self.is_writable(on),
            _ => self.wrong("a value that goes nowhere, or comes from nowhere"),
        }
    }

    fn result(&self, to: LocalId, gives: Scalar, set: &mut Set) -> Result<()> {
        let local = self.function.locals.get(to as usize).filter(|local| local.kind == LocalKind::Value);
        if local.and_then(|local| self.scalar(local.ty)) != Some(gives) {
            return self.wrong("a result of another type");
        }
        if let Some(set) = set {
            set[to as usize] = true;
        }
        Ok(())
    }
}
