//! What a wide type adds to its device code (`kernels/device/wide_api.cuh`): outlined parallel loops and scratch memory.
//!
//! A thread cannot reach the stack of another, so variables that other threads need by address are placed in scratch memory. Calls have
//! no cycle, which gives each a fixed offset.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use ringfleet_abi::limits::MESSAGE_BYTES_MAX;
use ringfleet_abi::slots::slots_for;

use super::{Emit, Jumps, local_name};
use crate::analysis::{Position, View};
use crate::parallel::{self, Header, ITERATIONS_MAX, Reduce, Team};
use crate::program::{
    Arg, BlockId, Function, LocalId, LocalKind, Message, Op, Operand, Program, StmtKind, Type, TypeId, Value,
};
use crate::scalar::{self, Outcome, Scalar};
use crate::ty::Int;
use crate::verify::scalar_of;
use crate::{Error, FUEL_PER_MESSAGE};

/// `WIDE_ENV_BYTES` and `WIDE_SUMS_BYTES`.
const ENV_BYTES_MAX: usize = 256;
const SUMS_BYTES_MAX: usize = 192;
const SCRATCH_BYTES_MAX: usize = 64 << 10;

/// What the body of a loop has in place of the context.
const LANE: &str = "struct rf_lane {
    u32 &site;
    u32 fault;
    const TableEntry *tables;
    RF_FN u32 fail(u16 code) const { return FAULT_USER | (u32)code << 16; }
};";

/// What has been laid out so far.
#[derive(Default)]
pub(super) struct Wide {
    /// Offsets in scratch memory, by function and local.
    offsets: BTreeMap<(u32, LocalId), usize>,
    /// The statement that runs each loop, by function and position.
    launches: BTreeMap<(u32, Position), String>,
}

/// A member of a loop's `Env`.
struct Captured {
    ty: String,
    name: String,
    /// Its value where the loop starts.
    value: String,
    layout: (usize, usize),
}

/// Size and alignment of a type in C++.
fn layout(program: &Program, ty: TypeId) -> (usize, usize) {
    match &program.types[ty as usize] {
        Type::Array { element, len } => {
            let (bytes, align) = layout(program, *element);
            (bytes * (*len as usize).max(1), align)
        }
        Type::Bounded { element, .. } => (program.bytes(ty), layout(program, *element).1),
        Type::Option(inner) => struct_layout([(1, 1), layout(program, *inner)]),
        _ => match program.parts(ty) {
            Some(parts) => struct_layout(parts.into_iter().map(|part| layout(program, part)).collect::<Vec<_>>()),
            None => (program.bytes(ty), program.bytes(ty)),
        },
    }
}

fn struct_layout(members: impl IntoIterator<Item = (usize, usize)>) -> (usize, usize) {
    let place = |(end, most): (usize, usize), (bytes, align)| (end.next_multiple_of(align) + bytes, most.max(align));
    let (end, align) = members.into_iter().fold((0, 1), place);
    (end.max(1).next_multiple_of(align), align)
}

impl Emit<'_> {
    /// The declarations in front of everything else.
    pub(super) fn wide_prelude(&mut self, team: Team) -> Result<(), Error> {
        let program = self.program;
        let bytes = |message: &Message| program.bytes(message.ty);
        let short = program.messages.iter().map(bytes).filter(|bytes| *bytes <= MESSAGE_BYTES_MAX);
        let handled = program.handlers.iter().map(|handler| bytes(&program.messages[handler.message as usize])).max();
        let sent = program.sent_messages().into_iter().map(bytes).max();
        let [bulk_in, bulk_out] =
            [handled, sent].map(|most| most.filter(|most| *most > MESSAGE_BYTES_MAX).unwrap_or(0));
        let width = if team == Team::Warp { "WIDTH_WARP" } else { "WIDTH_BLOCK" };
        let scratch_bytes = self.place_shared()?;
        for constant in [
            format!("WIDTH = {width}"),
            format!("MESSAGE_SLOTS = {}", slots_for(short.max().unwrap_or(0))),
            format!("BULK_IN_BYTES = {bulk_in}"),
            format!("BULK_OUT_BYTES = {bulk_out}"),
            format!("SCRATCH_BYTES = {scratch_bytes}"),
        ] {
            self.line(&format!("static constexpr u32 {constant};"));
        }
        self.line("typedef WideCtx<MAX_SENDS, MESSAGE_SLOTS> rf_context;");
        self.line(LANE);
        Ok(())
    }

    /// Puts each function's shared variables behind those of all that it calls, and returns the bytes needed.
    fn place_shared(&mut self) -> Result<usize, Error> {
        let (program, analysis) = (self.program, self.analysis);
        let mut ends = vec![0; program.functions.len()];
        for &at in &analysis.order {
            let (function, facts) = (&program.functions[at as usize], &analysis.functions[at as usize]);
            let mut end = 0;
            for stmt in function.blocks.iter().flatten() {
                let StmtKind::Call { function: callee, args, .. } = &stmt.kind else { continue };
                end = end.max(ends[*callee as usize]);
                // Such an argument would be copied to the stack.
                let callee = &analysis.functions[*callee as usize];
                let is_lent = |local| args.iter().any(|arg| matches!(arg, Arg::Ref(place) if place.root == local));
                let is_both = |param: &LocalId| matches!(args.get(*param as usize), Some(Arg::Value(Operand::Local(it))) if is_lent(*it));
                if callee.shared.iter().any(|param| callee.is_lent(*param) && is_both(param)) {
                    let text = "a variable is passed to a parallel loop by value and by reference: pass a copy of it";
                    return Err(Error::new(stmt.line, text));
                }
            }
            for &local in facts.shared.iter().filter(|local| !facts.is_lent(**local)) {
                self.wide.offsets.insert((at, local), end);
                end += layout(program, function.locals[local as usize].ty).0.next_multiple_of(16);
            }
            if end > SCRATCH_BYTES_MAX {
                let name = &function.name;
                let text = format!(
                    "`{name}` needs {end} bytes of scratch memory, of at most {SCRATCH_BYTES_MAX}: use the state"
                );
                return Err(Error::new(function.line, text));
            }
            ends[at as usize] = end;
        }
        Ok(ends.into_iter().max().unwrap_or(0))
    }

    /// The declaration of a local of the current function, if it is in scratch memory.
    pub(super) fn in_scratch(&self, function: &Function, local: LocalId) -> Option<String> {
        let offset = self.wide.offsets.get(&(self.function, local))?;
        let (ty, name) = (self.ty(function.locals[local as usize].ty), local_name(function, local));
        Some(format!("    {ty} &{name} = *reinterpret_cast<{ty} *>(rf_ctx.wide.scratch + {offset});"))
    }

    /// The statement that runs the parallel loop at the current position, if there is one.
    pub(super) fn launch(&self) -> Option<String> {
        self.wide.launches.get(&(self.function, self.position)).cloned()
    }

    pub(super) fn loop_list(&mut self) {
        let names: Vec<String> = (0..self.wide.launches.len()).map(|id| format!("rf_loop_{id}")).collect();
        self.line(&format!("typedef LoopList<{}> Loops;", names.join(", ")));
    }

    /// Defines the parallel loops of the current function.
    pub(super) fn outline_loops(&mut self, function: &Function) -> Result<(), Error> {
        let mut known = None;
        for (position, node) in self.facts().outline.nodes.iter().enumerate() {
            let Some((block, header)) = Header::of_stmt(self.program, function, &node.stmt.kind) else { continue };
            let known = known.get_or_insert_with(|| self.known_sizes(function));
            self.outline_loop(function, position, block, &header, known)?;
        }
        Ok(())
    }

    /// The `usize` variables that always have one value. The C++ compiler cannot see that through an `Env`.
    fn known_sizes(&self, function: &Function) -> BTreeMap<LocalId, u128> {
        const USIZE: Scalar = Scalar::Int(Int::Usize);
        let (outline, mut known) = (&self.facts().outline, BTreeMap::new());
        for (local, value) in (0..outline.nodes.len()).filter_map(|position| outline.assignment(position)) {
            let ty = scalar_of(self.program, function.locals[local as usize].ty);
            if ty != Some(USIZE) || outline.definitions::<1>(local).is_none() {
                continue;
            }
            let bits = match value {
                Value::Use(operand) => self.size(*operand, &known),
                Value::Op(op @ Op::Arith(..), operands) => {
                    let operands: Option<Vec<u128>> = operands.iter().map(|it| self.size(*it, &known)).collect();
                    match operands.map(|operands| scalar::apply(*op, USIZE, USIZE, USIZE, &operands)) {
                        Some(Ok(Outcome::Bits(bits))) => Some(bits),
                        _ => None,
                    }
                }
                _ => None,
            };
            known.extend(bits.map(|bits| (local, bits)));
        }
        known
    }

    fn size(&self, operand: Operand, known: &BTreeMap<LocalId, u128>) -> Option<u128> {
        match operand {
            Operand::Local(local) => known.get(&local).copied(),
            Operand::Const(at) => {
                let constant = &self.program.consts[at as usize];
                let is_size = self.program.types[constant.ty as usize] == Type::Int(Int::Usize);
                Some(u64::from_le_bytes(*constant.bytes.first_chunk().filter(|_| is_size)?).into())
            }
        }
    }

    fn outline_loop(
        &mut self,
        function: &Function,
        position: Position,
        block: BlockId,
        header: &Header,
        known: &BTreeMap<LocalId, u128>,
    ) -> Result<(), Error> {
        let (id, line) = (self.wide.launches.len(), self.facts().outline.nodes[position].stmt.line);
        let is_metered = self.facts().burning[block as usize];
        let mut env = Vec::new();
        let declarations = self.declarations(function, position, header, known, &mut env);
        let (lens, indices) = self.indices(function, header, known, &mut env);
        let mut word = |ty: &str, name: &str, value: String, bytes| {
            env.push(Captured { ty: ty.to_owned(), name: name.to_owned(), value, layout: (bytes, bytes) });
            format!("rf_env.{name}")
        };
        let tables = match self.tables.is_empty() {
            true => "nullptr".to_owned(),
            false => word("const TableEntry *", "tables", "rf_ctx.tables".to_owned(), 8),
        };
        let fewest = parallel::FUEL / FUEL_PER_MESSAGE;
        let share =
            word("u32", "share", format!("{}u / (rf_count < {fewest} ? {fewest} : (u32)rf_count)", parallel::FUEL), 4);
        env.sort_by_key(|member| std::cmp::Reverse(member.layout.1));
        let bytes = struct_layout(env.iter().map(|member| member.layout)).0;
        if bytes > ENV_BYTES_MAX {
            let text = format!(
                "a parallel loop reads {bytes} bytes of variables, of at most {ENV_BYTES_MAX}: put them in an array"
            );
            return Err(Error::new(line, text));
        }

        self.line(&format!("struct rf_loop_{id} {{\nstatic constexpr u32 ID = {id};"));
        let members: String = env.iter().map(|member| format!(" {} {};", member.ty, member.name)).collect();
        self.line(&format!("struct Env {{{members} }};"));
        self.sums(function, line, header, is_metered)?;
        self.line(
            "RF_FN static u32 body(const Env &rf_env, u32 rf_index, Sums &rf_sums, rf_lane &rf_ctx, u32 &rf_fuel) {",
        );
        self.line(&format!("    [[maybe_unused]] u32 rf_budget = 0;\n{declarations}{indices}"));
        let mut jumps = Jumps::default();
        self.depth = 1;
        self.stmts(function, &self.facts().outline.blocks[block as usize][header.stmts()..], &mut jumps)?;
        self.label(&format!("rf_end_{block}"), &jumps);
        self.piece(self.user, "return FAULT_NONE;");
        self.close();
        let burn = if is_metered { format!("\n        sums.burnt += {share} - fuel;") } else { String::new() };
        self.line(&format!(
            "RF_FN static u32 stride(const Env &env, u32 &i, u32 end, Sums &sums, u32 &site) {{
    const Env rf_env = env;
    rf_lane lane{{site, FAULT_NONE, {tables}}};
    for (; i < end; i += 32) {{
        u32 fuel = {share};
        if (const u32 fault = body(rf_env, i, sums, lane, fuel)) return fault;{burn}
    }}
    return FAULT_NONE;
}}
}};"
        ));

        self.site = self.program.site(function, line);
        let out_of_fuel = self.fault("FAULT_OUT_OF_FUEL");
        let mut text = format!("{{ {lens}if (rf_count > {ITERATIONS_MAX}) {out_of_fuel} rf_loop_{id}::Env rf_env; ");
        for Captured { name, value, .. } in &env {
            let _ = write!(text, "rf_env.{name} = {value}; ");
        }
        let spent = if is_metered { "(u32)rf_count + rf_sums.burnt" } else { "(u32)rf_count" };
        let _ = write!(
            text,
            "rf_loop_{id}::Sums rf_sums; \
             if (const u32 rf = rf_par<rf_loop_{id}>(rf_ctx.wide, rf_env, (u32)rf_count, rf_sums, rf_ctx.site)) return rf; \
             if ({spent} > rf_budget) {out_of_fuel} rf_budget -= {spent}; "
        );
        if self.may_overflow(function, header) {
            let _ = write!(text, "if (rf_sums.overflowed) {} ", self.fault("FAULT_OVERFLOW"));
        }
        for &(variable, op) in &header.reductions {
            let (name, ty) = (local_name(function, variable), function.locals[variable as usize].ty);
            text += &self.op(&name, ty, op.op(), &[name.clone(), format!("rf_sums.{name}")]);
        }
        self.wide.launches.insert((self.function, position), text + " }");
        Ok(())
    }

    /// Declares all that the body names but the loop's variables, and adds what comes from outside to `env`.
    fn declarations(
        &self,
        function: &Function,
        position: Position,
        header: &Header,
        known: &BTreeMap<LocalId, u128>,
        env: &mut Vec<Captured>,
    ) -> String {
        let (facts, mut text) = (self.facts(), String::new());
        let captured = facts.outline.captured(position, header);
        for local in facts.outline.named(facts.outline.body(position, header)) {
            let (declared, view) = (&function.locals[local as usize], facts.views.get(local));
            let (ty, name) = (self.ty(declared.ty), local_name(function, local));
            let mut capture =
                |ty: String, value: String, layout| env.push(Captured { ty, name: name.clone(), value, layout });
            let declaration = match view {
                Some(View::Constant(_)) => continue,
                _ if header.ranges.iter().any(|range| range.variable == local) => continue,
                _ if header.reductions.iter().any(|(reduced, _)| *reduced == local) => {
                    format!("{ty} &{name} = rf_sums.{name}")
                }
                Some(View::Pointer) if !captured.contains(&local) => format!("const {ty} *{name}"),
                _ if !captured.contains(&local) => format!("{ty} {name}"),
                _ if known.contains_key(&local) => format!("const {ty} {name} = {}ull", known[&local]),
                _ if facts.is_copied(self.program, position, local) => {
                    capture(ty.clone(), name.clone(), layout(self.program, declared.ty));
                    format!("const {ty} {name} = rf_env.{name}")
                }
                Some(View::Pointer) => {
                    capture(format!("const {ty} *"), name.clone(), (8, 8));
                    format!("const {ty} *{name} = rf_env.{name}")
                }
                _ => {
                    let ty = if view.is_some() || declared.kind == LocalKind::Ref { format!("const {ty}") } else { ty };
                    capture(format!("{ty} *"), format!("&{name}"), (8, 8));
                    format!("{ty} &{name} = *rf_env.{name}")
                }
            };
            let _ = writeln!(text, "    [[maybe_unused]] {declaration};");
        }
        text
    }

    /// The statements that compute `rf_count` before the loop, and those that compute the loop's variables from `rf_index`.
    fn indices(
        &self,
        function: &Function,
        header: &Header,
        known: &BTreeMap<LocalId, u128>,
        env: &mut Vec<Captured>,
    ) -> (String, String) {
        let (mut lens, mut indices) = ("u64 rf_count = 1; ".to_owned(), String::new());
        for (at, range) in header.ranges.iter().enumerate().rev() {
            let (from, to) = (self.operand(function, range.from), self.operand(function, range.to));
            // Capped, so that the product cannot wrap.
            let most = ITERATIONS_MAX + 1;
            let _ = write!(
                lens,
                "const u32 rf_len{at} = {to} <= {from} ? 0 : {to} - {from} < {most} ? (u32)({to} - {from}) : {most}; rf_count *= rf_len{at}; "
            );
            let mut capture = |ty: &str, name: String, value: String, bytes| {
                env.push(Captured { ty: ty.to_owned(), name: name.clone(), value, layout: (bytes, bytes) });
                format!("rf_env.{name}")
            };
            let (first, end) = (self.size(range.from, known), self.size(range.to, known));
            let from =
                first.map_or_else(|| capture("u64", format!("from{at}"), from, 8), |first| format!("{first}ull"));
            let name = local_name(function, range.variable);
            let len = match first.zip(end) {
                Some((first, end)) => format!("{}u", end.saturating_sub(first).clamp(1, most.into())),
                None if at == 0 => {
                    let _ = write!(indices, "    [[maybe_unused]] const rf_u64 {name} = {from} + rf_index;");
                    continue;
                }
                None => capture("u32", format!("len{at}"), format!("rf_len{at}"), 4),
            };
            let _ = writeln!(
                indices,
                "    [[maybe_unused]] const rf_u64 {name} = {from} + rf_index % {len};\n    rf_index /= {len};"
            );
        }
        (lens, indices)
    }

    fn may_overflow(&self, function: &Function, header: &Header) -> bool {
        let is_integer =
            |local: LocalId| matches!(self.program.types[function.locals[local as usize].ty as usize], Type::Int(_));
        header.reductions.iter().any(|(variable, op)| *op == Reduce::Add && is_integer(*variable))
    }

    /// Defines `Sums`, `clear` and `join`.
    fn sums(&mut self, function: &Function, line: u32, header: &Header, is_metered: bool) -> Result<(), Error> {
        let (program, may_overflow) = (self.program, self.may_overflow(function, header));
        let (mut members, mut clear, mut join) = (Vec::new(), String::new(), String::new());
        for (name, is_needed, op) in [("burnt", is_metered, "+="), ("overflowed", may_overflow, "|=")] {
            if is_needed {
                members.push((4, format!(" u32 {name};")));
                let _ = write!(clear, " sums.{name} = 0;");
                let _ = write!(join, " low.{name} {op} high.{name};");
            }
        }
        for &(variable, op) in &header.reductions {
            let (name, ty) = (local_name(function, variable), function.locals[variable as usize].ty);
            let (bytes, scalar) = (program.bytes(ty), scalar_of(program, ty).unwrap_or(Scalar::Bool));
            members.push((bytes, format!(" {} {name};", self.ty(ty))));
            let _ = write!(clear, " sums.{name} = {};", self.scalar(ty, &op.identity(scalar).to_le_bytes()[..bytes]));
            let (low, high) = (format!("low.{name}"), format!("high.{name}"));
            join += &match (op, scalar) {
                (Reduce::Add, Scalar::Int(_)) => format!(" low.overflowed |= rf_add({low}, {high}, {low});"),
                (Reduce::Add, _) => format!(" rf_add({low}, {high}, {low});"),
                _ => format!(" {}", self.op(&low, ty, op.op(), &[low.clone(), high])),
            };
        }
        if members.is_empty() {
            self.line("typedef NoSums Sums;");
            return Ok(());
        }
        members.sort_by_key(|(bytes, _)| std::cmp::Reverse(*bytes));
        if struct_layout(members.iter().map(|(bytes, _)| (*bytes, *bytes))).0 > SUMS_BYTES_MAX {
            return Err(Error::new(line, "the reductions of a parallel loop have at most 184 bytes: split the loop"));
        }
        let members: String = members.into_iter().map(|(_, member)| member).collect();
        self.line(&format!("struct Sums {{{members} }};\nRF_FN static void clear(Sums &sums) {{{clear} }}"));
        self.line(&format!("RF_FN static void join(Sums &low, const Sums &high) {{{join} }}"));
        Ok(())
    }
}
