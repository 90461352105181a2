//! Calls of `Ctx`, by the table in [`crate::ctx`].

use ringfleet_abi::hash::fnv1a16;

use super::{Lowering, Result};
use crate::ctx::{CALLS, Invocation, Kind};
use crate::infer;
use crate::program::{LocalId, Message, Operand, Place, Step, Type, Value};
use crate::raw::{Expr, ExprKind};
use crate::tables;
use crate::ty::{Int, Ty};

impl Lowering<'_, '_> {
    pub(super) fn ctx(&mut self, call: u32, args: &[Expr], named: Option<u32>, to: Option<LocalId>) -> Result<()> {
        let Some(call) = CALLS.get(call as usize) else { return self.wrong("an unknown call of the `Ctx`") };
        let to = match (to, call.gives) {
            (_, Kind::Rows) => {
                return self.wrong("a table can only be indexed, measured, iterated over or named by `let`");
            }
            (_, Kind::Unit | Kind::Never) => None,
            (None, Kind::Scratch) => return Ok(()),
            (Some(to), _) => Some(to),
            (None, Kind::Scores) => match tables::features_and_scores(&self.ty(&args[0])) {
                Some((_, scores)) => Some(self.local(&scores, "")?),
                None => return self.wrong("`ctx.scores` takes a `MultiModel`"),
            },
            (None, gives) => Some(self.local(&gives.ty(), "")?),
        };
        let mut invocation = Invocation { call, args: Vec::new(), message: None, results: Vec::new() };
        for (at, (arg, param)) in args.iter().zip(call.params).enumerate() {
            if param.is_message() {
                let body = self.operand(arg)?;
                invocation.message = Some((self.message(arg, named)?, body));
                continue;
            }
            if matches!(param, Kind::Table | Kind::Features) {
                invocation.args.push(if *param == Kind::Table { self.table(arg)? } else { self.operand(arg)? });
                continue;
            }
            let may_change = !args[at + 1..].iter().all(Self::is_simple);
            for (word, int) in self.words(arg, *param)?.into_iter().zip(param.words()) {
                invocation.args.push(if may_change { self.kept(word, &Ty::Int(int))? } else { word });
            }
        }
        match (to, call.gives) {
            (None, _) => self.emit(invocation.encode()),
            (Some(to), Kind::Int(_) | Kind::Score | Kind::Scores | Kind::Scratch) => {
                self.emit(Invocation { results: vec![Some(to)], ..invocation }.encode())
            }
            (Some(to), Kind::Address) => self.address(&invocation, to)?,
            (Some(to), gives) => self.structure_of_words(invocation, gives, to)?,
        }
        Ok(())
    }

    /// The integers that an argument consists of.
    fn words(&mut self, arg: &Expr, param: Kind) -> Result<Vec<Operand>> {
        if let ExprKind::Actor { tag, key } = &arg.kind {
            return Ok(vec![self.external(*tag)?, self.operand(key)?]);
        }
        let (operand, ty) = (self.operand(arg)?, param.ty());
        if matches!(ty, Ty::Int(_)) {
            return Ok(vec![operand]);
        }
        let root = self.root(operand, &ty)?;
        let load = |at| Value::Load(Place { root, steps: vec![Step::Field(at)] });
        (0..).zip(param.words()).map(|(at, int)| self.temp(&Ty::Int(int), load(at))).collect()
    }

    /// An `ActorId` has a nested struct, so its two words are read one at a time.
    fn address(&mut self, invocation: &Invocation, to: LocalId) -> Result<()> {
        let set = self.local(&Ty::Int(Int::U16), "")?;
        self.emit(Invocation { results: vec![Some(set), None], ..invocation.clone() }.encode());
        let set = self.temp(&infer::set_id(), Value::Aggregate(vec![Operand::Local(set)]))?;
        let key = self.local(&Ty::Int(Int::U64), "")?;
        self.emit(Invocation { results: vec![None, Some(key)], ..invocation.clone() }.encode());
        self.set(to, Value::Aggregate(vec![set, Operand::Local(key)]));
        Ok(())
    }

    fn structure_of_words(&mut self, invocation: Invocation, gives: Kind, to: LocalId) -> Result<()> {
        let words = gives.words().into_iter().map(|int| self.local(&Ty::Int(int), "")).collect::<Result<Vec<_>>>()?;
        self.emit(Invocation { results: words.iter().copied().map(Some).collect(), ..invocation }.encode());
        let mut parts: Vec<Operand> = words.into_iter().map(Operand::Local).collect();
        for (_, padding) in self.fields(&gives.ty())?.into_iter().skip(parts.len()) {
            parts.push(self.zero(&padding)?);
        }
        self.set(to, Value::Aggregate(parts));
        Ok(())
    }

    /// The position of a sent message among the program's. rustc has checked that its type is a message.
    fn message(&mut self, body: &Expr, named: Option<u32>) -> Result<u32> {
        let ty = self.types.id(self.ty(body).target())?;
        let fits = |at: &u32| self.messages.get(*at as usize).is_some_and(|message| message.ty == ty);
        if let Some(at) = named.into_iter().chain(0..self.messages.len() as u32).find(fits) {
            return Ok(at);
        }
        let Type::Struct { name, .. } = &self.types.types[ty as usize] else {
            return self.wrong("a message is a struct");
        };
        self.messages.push(Message { name: name.clone(), kind: fnv1a16(name.as_bytes()), ty });
        Ok(self.messages.len() as u32 - 1)
    }
}
