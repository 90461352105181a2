//! Compiles the program of an uploaded actor type to machine code. Internal to Ringfleet. See `docs/internals/packages.md`.
//!
//! | module | job |
//! |---|---|
//! | `emit` | a function as Cranelift IR |
//! | `inline` | which calls are inlined |
//! | `runtime` | what generated code calls |
//! | `equality` | compares values with parts |
//!
//! A function returns 0 or the code of a fault, whose site it leaves in the `Env`. Nothing traps or unwinds.

#![allow(unsafe_code, reason = "runs generated code")]

mod emit;
mod equality;
mod inline;
mod runtime;

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;

use cranelift_codegen::ir::Function;
use cranelift_frontend::FunctionBuilderContext;
use cranelift_jit::{JITBuilder, JITModule};
use cranelift_module::{Module as _, default_libcall_names};
use ringfleet_actor::loaded::Handlers;
use ringfleet_actor::{Ctx, Fault, TableDescriptor};
use ringfleet_ir::FUEL_PER_MESSAGE;
use ringfleet_ir::package::Package;

use self::emit::Unit;
use self::inline::Leaves;
use self::runtime::Env;

type Entry = unsafe extern "C" fn(env: *mut Env<'_, '_>, state: *mut u8, message: *const u8) -> u32;

/// The memory of compiled functions. The lock only makes it `Sync`.
struct Memory(Mutex<Option<JITModule>>);

impl Drop for Memory {
    fn drop(&mut self) {
        if let Some(module) = self.0.get_mut().ok().and_then(Option::take) {
            // SAFETY: its functions are reached only through a borrow of the `Compiled` that owns this.
            unsafe { module.free_memory() }
        }
    }
}

struct Compiled {
    /// Each handler, with the bytes of its message.
    entries: Vec<(Entry, usize)>,
    state_bytes: usize,
    /// The code has their addresses.
    _data: Vec<Box<dyn Any + Send + Sync>>,
    _memory: Memory,
}

/// A [`Compile`](ringfleet_actor::loaded::Compile) for this processor.
///
/// # Errors
/// The program is not valid or is wide, or Cranelift has failed.
pub fn compile(package: &Package, tables: &[TableDescriptor]) -> Result<Box<dyn Handlers>, String> {
    ringfleet_ir::verify::verify(&package.program).map_err(|error| error.to_string())?;
    if package.program.team().is_some() {
        return Err("a wide type cannot be compiled".to_owned());
    }
    match catch_unwind(AssertUnwindSafe(|| build(package, tables))) {
        Ok(Ok(compiled)) => Ok(Box::new(compiled)),
        Ok(Err(error)) => Err(format!("Cranelift has failed: {error}")),
        Err(_) => Err("Cranelift has panicked (see the node's log)".to_owned()),
    }
}

fn build(package: &Package, tables: &[TableDescriptor]) -> Result<Compiled, Box<dyn std::error::Error>> {
    let program = &package.program;
    let flags = [("opt_level", "speed"), ("enable_probestack", "true"), ("probestack_strategy", "inline")];
    let module = JITModule::new(JITBuilder::with_flags(&flags, default_libcall_names())?);
    let mut memory = Memory(Mutex::new(Some(module)));
    let module = memory.0.get_mut().ok().and_then(Option::as_mut).ok_or("no module")?;
    let mut unit = Unit::new(package, tables);
    for function in &program.functions {
        unit.ids.push(module.declare_anonymous_function(&emit::signature(program, function, module))?);
    }
    let (mut context, mut scratch) = (module.make_context(), FunctionBuilderContext::new());
    let mut bodies = vec![Function::new(); program.functions.len()];
    for (function, body) in program.functions.iter().zip(&mut bodies) {
        body.signature = emit::signature(program, function, module);
        emit::function(&mut unit, module, function, body, &mut scratch);
    }
    let mut leaves = Leaves::of(&bodies);
    for (id, body) in unit.ids.iter().zip(&bodies) {
        context.func = body.clone();
        context.inline(&mut leaves)?;
        module.define_function(*id, &mut context).map_err(|error| format!("{error:?}"))?;
        module.clear_context(&mut context);
    }
    module.finalize_definitions()?;
    let entries = program.handlers.iter().map(|handler| {
        let code = module.get_finalized_function(unit.ids[handler.function as usize]);
        // SAFETY: a verified handler takes two references and gives nothing, which `emit::signature` makes an `Entry`.
        let entry = unsafe { std::mem::transmute::<*const u8, Entry>(code) };
        (entry, program.bytes(program.messages[handler.message as usize].ty))
    });
    Ok(Compiled { entries: entries.collect(), state_bytes: program.initial.len(), _data: unit.data, _memory: memory })
}

impl Handlers for Compiled {
    fn run(&self, handler: usize, state: &mut [u8], message: &[u8], ctx: &mut Ctx<'_>) -> Result<(), (Fault, u32)> {
        let (entry, message_bytes) = self.entries[handler];
        assert!(state.len() == self.state_bytes && message.len() == message_bytes, "the slices fit their types");
        let mut env = Env { fuel: FUEL_PER_MESSAGE, site: 0, words: [0; 2], key: ctx.key(), ctx };
        // SAFETY: the code of a verified program stays within these values whatever their bytes are: it checks every index, and
        // clamps every length to its capacity. It does not write the message.
        match unsafe { entry(&raw mut env, state.as_mut_ptr(), message.as_ptr()) } {
            0 => Ok(()),
            code => Err((Fault::from_code(code).unwrap_or(Fault::OutOfBounds), env.site)),
        }
    }
}
