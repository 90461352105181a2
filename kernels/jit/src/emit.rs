//! One function of a program as Cranelift IR: its frame, its faults and its control flow.
//!
//! A number of at most 64 bits is a value, unless its address is taken. Everything else is in memory, in the interpreter's layout.

mod calls;
mod memory;
mod numbers;
mod wide;

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::offset_of;

use cranelift_codegen::ir::types::{F32, F64, I32, I64};
use cranelift_codegen::ir::{self, AbiParam, Block, InstBuilder, Signature, Value};
use cranelift_frontend::{FunctionBuilder, FunctionBuilderContext, Variable};
use cranelift_jit::JITModule;
use cranelift_module::{FuncId, Module};
use ringfleet_actor::TableDescriptor;
use ringfleet_ir::backend::{self, Storage};
use ringfleet_ir::fault;
use ringfleet_ir::package::Package;
use ringfleet_ir::program::{Arg, BlockId, Function, LocalKind, Operand, Program, StmtKind, TypeId};
use ringfleet_ir::scalar::Scalar;
use ringfleet_ir::ty::Float;

use self::memory::{Address, Held};
use crate::runtime::Env;

/// What the functions of one program share.
pub(crate) struct Unit<'a> {
    package: &'a Package,
    tables: &'a [TableDescriptor],
    is_metered: bool,
    /// Of each function.
    pub ids: Vec<FuncId>,
    /// The address of each constant that is in memory.
    constants: BTreeMap<u32, usize>,
    /// What the code has the address of.
    pub data: Vec<Box<dyn Any + Send + Sync>>,
}

impl<'a> Unit<'a> {
    pub(crate) fn new(package: &'a Package, tables: &'a [TableDescriptor]) -> Self {
        let is_metered = backend::is_metered(&package.program);
        Self { package, tables, is_metered, ids: Vec::new(), constants: BTreeMap::new(), data: Vec::new() }
    }

    /// Keeps values for as long as the code, and returns their address.
    fn keep<T: Send + Sync + 'static>(&mut self, values: Vec<T>) -> usize {
        let address = values.as_ptr().expose_provenance();
        self.data.push(Box::new(values));
        address
    }
}

/// The type of the register that holds a value of this type, if one does.
fn register(program: &Program, ty: TypeId) -> Option<ir::Type> {
    match backend::scalar(program, ty)? {
        Scalar::Float(Float::F32) => Some(F32),
        Scalar::Float(Float::F64) => Some(F64),
        _ => ir::Type::int_with_byte_size(program.bytes(ty) as u16).filter(|ty| ty.bits() <= 64),
    }
}

/// The `Env`, the parameters, and the address of the result if there is one.
pub(crate) fn signature(program: &Program, function: &Function, module: &JITModule) -> Signature {
    let params = function.locals[..function.params as usize].iter();
    let params = params.map(|it| register(program, it.ty).filter(|_| it.kind == LocalKind::Value).unwrap_or(I64));
    let mut signature = module.make_signature();
    signature.params = [I64].into_iter().chain(params).chain(function.gives.map(|_| I64)).map(AbiParam::new).collect();
    signature.returns.push(AbiParam::new(I32));
    signature
}

/// Where a local is.
#[derive(Clone, Copy)]
enum Home {
    Register(Variable),
    Memory(Address),
    /// At the address in this variable.
    Behind(Variable),
    Constant(u32),
}

struct Emit<'a, 'b> {
    unit: &'b mut Unit<'a>,
    module: &'b mut JITModule,
    program: &'a Program,
    function: &'a Function,
    b: FunctionBuilder<'b>,
    env: Address,
    result: Option<Address>,
    homes: Vec<Home>,
    /// For the operands and results of calls.
    scratch: Address,
    /// That of the current statement.
    line: u32,
    /// By line: a block that takes the code of a fault, records the site and returns.
    faults: BTreeMap<u32, Block>,
    /// By block: where `Continue` and where `Break` or `Leave` go.
    exits: BTreeMap<BlockId, (Block, Block)>,
    /// By the number of arguments.
    signatures: BTreeMap<usize, ir::SigRef>,
    callees: BTreeMap<u32, ir::FuncRef>,
}

pub(crate) fn function<'a>(
    unit: &mut Unit<'a>,
    module: &mut JITModule,
    function: &'a Function,
    target: &mut ir::Function,
    context: &mut FunctionBuilderContext,
) {
    let mut b = FunctionBuilder::new(target, context);
    let entry = b.create_block();
    b.append_block_params_for_function_params(entry);
    b.switch_to_block(entry);
    let params = b.block_params(entry).to_vec();
    let mut emit = Emit {
        program: &unit.package.program,
        env: Address::at(params[0]),
        result: function.gives.and(params.last().copied()).map(Address::at),
        scratch: Address::new_slot(&mut b, 80),
        line: function.line,
        homes: Vec::new(),
        faults: BTreeMap::new(),
        exits: BTreeMap::new(),
        signatures: BTreeMap::new(),
        callees: BTreeMap::new(),
        unit,
        module,
        function,
        b,
    };
    emit.place_locals(&params[1..]);
    emit.block(0);
    emit.succeed();
    emit.finish();
}

impl Emit<'_, '_> {
    fn place_locals(&mut self, params: &[Value]) {
        let (program, function) = (self.program, self.function);
        let calls = function.blocks.iter().flatten().filter_map(|stmt| match &stmt.kind {
            StmtKind::Call { args, .. } => Some(args),
            _ => None,
        });
        let lent: BTreeSet<_> =
            calls.flatten().filter_map(|arg| if let Arg::Ref(place) = arg { Some(place.root) } else { None }).collect();
        for ((id, local), storage) in (0..).zip(&function.locals).zip(backend::storage(program, function)) {
            let register = register(program, local.ty);
            let home = match (storage, register) {
                (Storage::Constant(at), _) => Home::Constant(at),
                (Storage::Elsewhere, _) => Home::Behind(self.b.declare_var(I64)),
                _ if local.kind != LocalKind::Value => Home::Behind(self.b.declare_var(I64)),
                (_, Some(ty)) if !lent.contains(&id) => Home::Register(self.b.declare_var(ty)),
                _ => Home::Memory(Address::new_slot(&mut self.b, program.bytes(local.ty))),
            };
            self.homes.push(home);
            if id < function.params {
                let param = params[id as usize];
                let is_value = register.is_some() && local.kind == LocalKind::Value;
                self.set_local(id, if is_value { Held::Value(param) } else { Held::At(Address::at(param)) });
            }
        }
    }

    fn finish(mut self) {
        for (line, block) in std::mem::take(&mut self.faults) {
            self.b.switch_to_block(block);
            let site = backend::site(self.program, self.function, line);
            let (code, site) = (self.b.block_params(block)[0], self.int(I32, site.into()));
            self.store(self.env.plus(offset_of!(Env, site)), site);
            self.b.ins().return_(&[code]);
        }
        self.b.seal_all_blocks();
        self.b.finalize(self.module.target_config());
    }

    /// The lower bits of a number.
    fn int(&mut self, ty: ir::Type, bits: u64) -> Value {
        self.b.ins().iconst(ty, (bits & u64::MAX >> (64 - ty.bits())) as i64)
    }

    fn succeed(&mut self) {
        let none = self.int(I32, 0);
        self.b.ins().return_(&[none]);
    }

    /// Goes on in a new block.
    fn begin_next(&mut self) {
        let next = self.b.create_block();
        self.b.switch_to_block(next);
    }

    fn jump(&mut self, to: Block) {
        self.b.ins().jump(to, &[]);
    }

    /// Faults at the current statement if `condition` is not 0.
    fn fault_with(&mut self, condition: Value, code: Value) {
        let failed = *self.faults.entry(self.line).or_insert_with(|| {
            let block = self.b.create_block();
            self.b.append_block_param(block, I32);
            self.b.set_cold_block(block);
            block
        });
        let next = self.b.create_block();
        self.b.ins().brif(condition, failed, &[code.into()], next, &[]);
        self.b.seal_block(next);
        self.b.switch_to_block(next);
    }

    fn fault_if(&mut self, condition: Value, code: u32) {
        let code = self.int(I32, code.into());
        self.fault_with(condition, code);
    }

    /// Leaves the function with a fault that has been raised. No code is needed after it, but the builder wants a block.
    fn never_returns(&mut self) {
        let code = self.int(I32, fault::OUT_OF_BOUNDS.into());
        self.fault_with(code, code);
        self.succeed();
        self.begin_next();
    }

    fn block(&mut self, id: BlockId) {
        let function = self.function;
        for stmt in &function.blocks[id as usize] {
            self.line = stmt.line;
            match backend::ctx_call(self.program, &stmt.kind) {
                Some(call) => self.ctx_call(&call),
                None => self.stmt(&stmt.kind),
            }
        }
    }

    fn stmt(&mut self, stmt: &StmtKind) {
        match *stmt {
            StmtKind::Set { ref to, ref value } => self.set(to, value),
            StmtKind::Check(ref place) if place.steps.is_empty() => {}
            StmtKind::Check(ref place) => _ = self.address_of(place),
            StmtKind::Call { function, ref args, to } => self.call(function, args, to),
            StmtKind::Bounded { op, ref on, ref args, to } => self.bounded(op, on, args, to),
            StmtKind::If { cond, then, otherwise } => {
                let ([yes, no, end], cond) = ([(); 3].map(|()| self.b.create_block()), self.value_of(cond));
                self.b.ins().brif(cond, yes, &[], no, &[]);
                for (target, block) in [(yes, Some(then)), (no, otherwise)] {
                    let last = block.and_then(|block| self.function.blocks[block as usize].last());
                    if last.is_some_and(|it| matches!(it.kind, StmtKind::Unreachable | StmtKind::Fail(_))) {
                        self.b.set_cold_block(target);
                    }
                    self.b.seal_block(target);
                    self.b.switch_to_block(target);
                    block.into_iter().for_each(|block| self.block(block));
                    self.jump(end);
                }
                self.b.seal_block(end);
                self.b.switch_to_block(end);
            }
            StmtKind::Loop { head, cond, body } => self.repeat(head, cond, body),
            StmtKind::Block(block) => {
                let end = self.b.create_block();
                self.exits.insert(block, (end, end));
                self.block(block);
                self.jump(end);
                self.b.seal_block(end);
                self.b.switch_to_block(end);
            }
            StmtKind::Continue(block) | StmtKind::Break(block) | StmtKind::Leave(block) => {
                let (again, end) = self.exits[&block];
                self.jump(if matches!(stmt, StmtKind::Continue(_)) { again } else { end });
                self.begin_next();
            }
            StmtKind::Return(value) => {
                if let Some((value, to)) = value.zip(self.result) {
                    let held = self.operand(value);
                    self.write(to, held, self.type_of(value));
                }
                self.succeed();
                self.begin_next();
            }
            // The others are calls of `Ctx`.
            _ => self.never_returns(),
        }
    }

    fn repeat(&mut self, head: BlockId, cond: Option<Operand>, body: BlockId) {
        let ([start, end], line) = ([(); 2].map(|()| self.b.create_block()), self.line);
        self.jump(start);
        self.b.switch_to_block(start);
        self.block(head);
        if let Some(cond) = cond {
            let (cond, next) = (self.value_of(cond), self.b.create_block());
            self.b.ins().brif(cond, next, &[], end, &[]);
            self.b.seal_block(next);
            self.b.switch_to_block(next);
        }
        self.line = line;
        if self.unit.is_metered {
            let at = self.env.plus(offset_of!(Env, fuel));
            let (fuel, one) = (self.load(I32, at), self.int(I32, 1));
            let (left, is_out) = self.b.ins().usub_overflow(fuel, one);
            self.fault_if(is_out, fault::OUT_OF_FUEL);
            self.store(at, left);
        }
        self.exits.insert(body, (start, end));
        self.block(body);
        self.jump(start);
        self.b.seal_block(start);
        self.b.seal_block(end);
        self.b.switch_to_block(end);
    }
}
