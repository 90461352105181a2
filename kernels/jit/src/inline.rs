//! Which calls are replaced by their callees.

use std::borrow::Cow;

use cranelift_codegen::inline::{Inline, InlineCommand};
use cranelift_codegen::ir::{ExternalName, FuncRef, Function, Inst, Opcode, Value};

const CALLEE_INSTRUCTIONS_MAX: usize = 128;
/// Bounds what inlining adds to the time of compiling a package.
const ADDED_INSTRUCTIONS_MAX: usize = 32_768;

/// Inlines short functions that call no other.
pub(crate) struct Leaves<'a> {
    /// In the order of their declaration.
    functions: &'a [Function],
    added: usize,
}

impl<'a> Leaves<'a> {
    pub(crate) fn of(functions: &'a [Function]) -> Self {
        Self { functions, added: 0 }
    }
}

impl Inline for Leaves<'_> {
    fn inline(&mut self, caller: &Function, _: Inst, _: Opcode, callee: FuncRef, _: &[Value]) -> InlineCommand<'_> {
        let ExternalName::User(name) = caller.dfg.ext_funcs[callee].name else { return InlineCommand::KeepCall };
        let callee = &self.functions[caller.params.user_named_funcs()[name].index as usize];
        let size = callee.dfg.num_insts();
        // Each copy would add its stack slots to the caller's frame.
        let frame: u32 = callee.sized_stack_slots.values().map(|slot| slot.size).sum();
        let is_short = size <= CALLEE_INSTRUCTIONS_MAX && frame <= 128 && callee.dfg.ext_funcs.is_empty();
        if !is_short || self.added + size > ADDED_INSTRUCTIONS_MAX {
            return InlineCommand::KeepCall;
        }
        self.added += size;
        InlineCommand::Inline { callee: Cow::Borrowed(callee), visit_callee: false }
    }
}
