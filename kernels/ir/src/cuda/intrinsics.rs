//! Calls of `Ctx` and operations on vectors and strings, as CUDA C++.

use super::{Emit, local_name};
use crate::ctx::{Invocation, Kind};
use crate::program::{BoundedOp, Function, LocalId, Operand, Place, Type};
use crate::show::snake_case;

impl Emit<'_> {
    pub(super) fn invocation(&self, function: &Function, invocation: &Invocation) -> String {
        let Invocation { call, args, message, results } = invocation;
        let mut text = call.device.to_owned();
        if let Some(tag) = self.program.table_tag(invocation) {
            let table = format!("rf_ctx.tables[{}]", self.tables.partition_point(|other| *other < tag));
            if let (Kind::Row, &[Some(to)]) = (call.gives, &results[..]) {
                return self.row(function, &table, args[1], to);
            }
            text = text.replace("$table", &table);
        }
        for (at, arg) in args.iter().enumerate() {
            text = text.replace(&format!("${at}"), &self.operand(function, *arg));
        }
        for (at, to) in results.iter().enumerate() {
            text = text.replace(&format!("$r{at}"), &to.map_or("rf_unused".to_owned(), |to| local_name(function, to)));
        }
        if let Some((message, body)) = message {
            let kind = self.program.messages[*message as usize].kind;
            text = text.replace("$message", &format!("(u16){kind:#06x}, {}", self.operand(function, *body)));
        }
        if results.contains(&None) {
            text = format!("{{ [[maybe_unused]] u64 rf_unused; {text} }}");
        }
        let fault = self.fault("rf_ctx.fault");
        match (call.gives, call.faults) {
            (Kind::Never, _) => format!("{text} {fault}"),
            (_, true) => format!("{text} if (rf_ctx.fault != FAULT_NONE) {fault}"),
            (_, false) => text,
        }
    }

    fn row(&self, function: &Function, table: &str, index: Operand, to: LocalId) -> String {
        let (ty, index) = (self.ty(function.locals[to as usize].ty), self.operand(function, index));
        let address = if self.facts().views.is_in_table(to) { "&" } else { "" };
        format!(
            "if ({index} >= {table}.rows) {} {} = {address}rf_rows<{ty}>({table})[{index}];",
            self.fault("FAULT_OUT_OF_BOUNDS"),
            local_name(function, to)
        )
    }

    pub(super) fn bounded(
        &self,
        function: &Function,
        op: BoundedOp,
        on: &Place,
        args: &[Operand],
        to: Option<LocalId>,
    ) -> String {
        let ty = self.program.place_type(function, on);
        let (checks, on) = (self.checks(function, on), self.place(function, on));
        let args: Vec<String> = args.iter().map(|arg| self.operand(function, *arg)).collect();
        let call = format!("{on}.{}({})", snake_case(&format!("{op:?}")), args.join(", "));
        let text = match (op, to.map(|to| local_name(function, to)), &self.program.types[ty as usize]) {
            (BoundedOp::Contains, Some(to), Type::Bounded { element, is_text: false, .. }) => {
                let same = self.same(*element, &format!("{on}.at[rf_at]"), &args[0]);
                format!(
                    "{{ u32 rf_at = 0; while (rf_at < {on}.len() && !({same})) rf_at++; {to} = rf_at < {on}.len(); }}"
                )
            }
            (_, Some(to), _) => format!("{to} = {call};"),
            (BoundedOp::Truncate, ..) => format!("{call};"),
            _ => format!("if (!{call}) {}", self.fault("FAULT_OUT_OF_BOUNDS")),
        };
        checks + &text
    }
}
