//! Calls: of the program's functions, of `Ctx`, and on vectors and strings.

use std::mem::offset_of;

use cranelift_codegen::ir::types::{I8, I32, I64};
use cranelift_codegen::ir::{AbiParam, InstBuilder, Value};
use cranelift_module::Module;
use ringfleet_actor::loaded::{Sending, combiner_of};
use ringfleet_ir::backend::{self, CtxCall};
use ringfleet_ir::ctx::Kind;
use ringfleet_ir::program::{Arg, BoundedOp, LocalId, Operand, Place, Type};

use super::Emit;
use super::memory::{Address, Held};
use crate::equality::Equality;
use crate::runtime::{self, Env};

impl Emit<'_, '_> {
    /// Calls a function of [`runtime`].
    pub(super) fn call_runtime(&mut self, function: *const (), args: &[Value]) -> Value {
        let signature = *self.signatures.entry(args.len()).or_insert_with(|| {
            let mut signature = self.module.make_signature();
            (signature.params, signature.returns) = (vec![AbiParam::new(I64); args.len()], vec![AbiParam::new(I64)]);
            self.b.import_signature(signature)
        });
        let callee = self.int(I64, function.expose_provenance() as u64);
        let call = self.b.ins().call_indirect(signature, callee, args);
        self.b.inst_results(call)[0]
    }

    /// The same for one that may fault.
    pub(super) fn try_runtime(&mut self, function: *const (), args: &[Value]) {
        let code = self.call_runtime(function, args);
        let code = self.b.ins().ireduce(I32, code);
        self.fault_with(code, code);
    }

    /// The address of a description for a function of [`runtime`].
    pub(super) fn describe<T: Send + Sync + 'static>(&mut self, description: T) -> Value {
        let address = self.unit.keep(vec![description]);
        self.int(I64, address as u64)
    }

    pub(super) fn pointer_to(&mut self, operand: Operand) -> Value {
        let address = self.operand_address(operand);
        self.pointer(address)
    }

    /// Where a call is to write the value of a local, and whether that must be moved there afterwards.
    fn result_place(&mut self, to: LocalId) -> (Address, bool) {
        match self.homes[to as usize] {
            super::Home::Memory(address) => (address, false),
            _ => (self.scratch, true),
        }
    }

    pub(super) fn call(&mut self, function: u32, args: &[Arg], to: Option<LocalId>) {
        let mut values = vec![self.pointer(self.env)];
        for arg in args {
            let held = match arg {
                Arg::Value(operand) => self.argument(*operand, args),
                Arg::Ref(place) => Held::At(self.address_of(place).0),
            };
            values.push(match held {
                Held::Value(value) => value,
                Held::At(address) => self.pointer(address),
            });
        }
        let result = to.map(|to| (to, self.result_place(to)));
        values.extend(result.map(|(_, (address, _))| self.pointer(address)));
        let callee = *self.callees.entry(function).or_insert_with(|| {
            let callee = self.module.declare_func_in_func(self.unit.ids[function as usize], self.b.func);
            // Functions may be further apart than a relative call reaches.
            self.b.func.dfg.ext_funcs[callee].colocated = false;
            callee
        });
        let call = self.b.ins().call(callee, &values);
        // The callee has recorded the site.
        let (code, [failed, next]) = (self.b.inst_results(call)[0], [(); 2].map(|()| self.b.create_block()));
        self.b.ins().brif(code, failed, &[], next, &[]);
        self.b.set_cold_block(failed);
        self.b.seal_block(failed);
        self.b.switch_to_block(failed);
        self.b.ins().return_(&[code]);
        self.b.seal_block(next);
        self.b.switch_to_block(next);
        if let Some((to, (address, true))) = result {
            self.set_local(to, Held::At(address));
        }
    }

    /// A callee may read a value where it is. So one that it can also change through a reference is copied.
    fn argument(&mut self, operand: Operand, args: &[Arg]) -> Held {
        let is_lent = args.iter().any(|arg| matches!(arg, Arg::Ref(place) if Operand::Local(place.root) == operand));
        let (held, ty) = (self.operand(operand), self.type_of(operand));
        if !is_lent || matches!(held, Held::Value(_)) {
            return held;
        }
        let copy = Address::new_slot(&mut self.b, self.program.bytes(ty));
        self.write(copy, held, ty);
        Held::At(copy)
    }

    /// An unsigned argument as a word; 0 if there is none.
    fn word(&mut self, operand: Option<&Operand>) -> Value {
        let Some(operand) = operand else { return self.int(I64, 0) };
        let value = self.value_of(*operand);
        self.resize(value, I64, false)
    }

    fn result_word(&self, at: usize) -> Address {
        self.env.plus(offset_of!(Env, words) + 8 * at)
    }

    pub(super) fn ctx_call(&mut self, it: &CtxCall) {
        let (env, name) = (self.pointer(self.env), it.call.name);
        if let Some(tag) = it.table {
            return self.table_call(it, tag, env);
        }
        if let Some((how, (message, body))) = Sending::named(name).zip(it.message) {
            let message = &self.program.messages[message as usize];
            let (combiner, bytes) = (combiner_of(self.unit.package, message.kind), self.program.bytes(message.ty));
            let send = runtime::Send { how, kind: message.kind, combiner, bytes };
            let (function, send) = (send.function(), self.describe(send));
            let args = [env, send, self.word(it.args.first()), self.word(it.args.get(1)), self.pointer_to(body)];
            return self.try_runtime(function, &args);
        }
        if name == "key" {
            let key = Held::At(self.env.plus(offset_of!(Env, key)));
            return it.results.iter().flatten().for_each(|to| self.set_local(*to, key));
        }
        let ask = runtime::ask(name).expect("the other calls are those of wide types");
        let args = [env, self.word(it.args.first())];
        self.try_runtime(ask as *const (), &args);
        if it.call.gives == Kind::Never {
            return self.never_returns();
        }
        for (at, to) in it.results.iter().enumerate() {
            to.iter().for_each(|to| self.set_local(*to, Held::At(self.result_word(at))));
        }
    }

    fn table_call(&mut self, it: &CtxCall, tag: u32, env: Value) {
        let to = it.results[0].expect("the verifier has found a result");
        let descriptor = self.unit.tables.iter().find(|table| table.tag() == tag).copied();
        let result_bytes = self.program.bytes(self.function.locals[to as usize].ty);
        match it.call.gives {
            Kind::Row => {
                let table = self.describe(runtime::Table { descriptor, bytes: result_bytes, outputs: 0 });
                let args = [env, table, self.word(it.args.get(1))];
                self.try_runtime(runtime::row as *const (), &args);
                let row = self.load(I64, self.result_word(0));
                self.set_local(to, Held::At(Address::at(row)));
            }
            Kind::Score | Kind::Scores => {
                let bytes = self.program.bytes(self.type_of(it.args[1]));
                let table = self.describe(runtime::Table { descriptor, bytes, outputs: result_bytes / 4 });
                let (result, must_move) = self.result_place(to);
                let args = [env, table, self.pointer_to(it.args[1]), self.pointer(result)];
                self.try_runtime(runtime::score as *const (), &args);
                if must_move {
                    self.set_local(to, Held::At(result));
                }
            }
            _ => {
                let table = self.describe(runtime::Table { descriptor, bytes: 0, outputs: 0 });
                self.call_runtime(runtime::describe as *const (), &[env, table]);
                self.set_local(to, Held::At(self.result_word((it.call.name != "table_version").into())));
            }
        }
    }

    pub(super) fn bounded(&mut self, op: BoundedOp, on: &Place, args: &[Operand], to: Option<LocalId>) {
        let (program, (at, ty)) = (self.program, self.address_of(on));
        let Type::Bounded { element, capacity, is_text } = program.types[ty as usize] else {
            unreachable!("the verifier has found a vector or string")
        };
        let Some(&last) = args.last() else {
            let len = self.length(at, capacity);
            return to.into_iter().for_each(|to| self.set_local(to, Held::Value(len)));
        };
        let text = match program.types[self.type_of(last) as usize] {
            Type::Bounded { capacity, .. } if is_text => Some(capacity as usize),
            _ => None,
        };
        let (head, stride, elements) =
            (backend::head_bytes(program, ty), program.bytes(element), Equality::of(program, element));
        let it = self.describe(runtime::Bounded { op, capacity: capacity as usize, head, stride, text, elements });
        let (on, argument) = (self.pointer(at), self.pointer_to(last));
        if let Some(to) = to {
            let answer = self.call_runtime(runtime::query as *const (), &[it, on, argument]);
            let answer = self.b.ins().ireduce(I8, answer);
            return self.set_local(to, Held::Value(answer));
        }
        let index = self.word(args.first().filter(|_| op != BoundedOp::Append));
        self.try_runtime(runtime::edit as *const (), &[it, on, index, argument]);
    }
}
