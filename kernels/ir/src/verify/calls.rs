//! What a function needs together with all that it calls.

use super::{EXPANDED_MAX, NESTED_MAX, Result, STACK_BYTES_MAX};
use crate::Error;
use crate::analysis::{Outline, View, Views};
use crate::cuda::compound_constants;
use crate::program::{Function, LocalKind, Program, StmtKind};
use crate::tables::TABLES_MAX;

/// What a function needs with all that it calls.
#[derive(Clone, Copy, Default)]
struct Needs {
    /// Bytes of locals and of constants that are no numbers.
    stack: usize,
    /// Statements.
    stmts: usize,
    /// Blocks and functions that are open at a time.
    nested: usize,
}

#[derive(Clone, Copy)]
enum Seen {
    No,
    Open,
    Done(Needs),
}

struct Walk<'a> {
    program: &'a Program,
    seen: Vec<Seen>,
}

/// Calls have no cycle; what a function needs with all that it calls is bounded, in whatever order functions stand.
pub(super) fn check(program: &Program) -> Result<()> {
    let mut walk = Walk { program, seen: vec![Seen::No; program.functions.len()] };
    for at in 0..program.functions.len() {
        walk.visit(at as u32, 0)?;
    }
    if program.table_tags().len() > TABLES_MAX {
        return Err(Error::new(0, format!("an actor type reads at most {TABLES_MAX} tables")));
    }
    Ok(())
}

impl Walk<'_> {
    fn visit(&mut self, at: u32, open: usize) -> Result<Needs> {
        let function = &self.program.functions[at as usize];
        let wrong = |text: String| Err(Error::new(function.line, text));
        match self.seen[at as usize] {
            Seen::Done(needs) => return Ok(needs),
            Seen::Open => return wrong(format!("`{}` calls itself", function.name)),
            // This walk is as deep. What lies below a function that was seen before is counted below.
            Seen::No if open > NESTED_MAX => return wrong("calls are nested too deeply".into()),
            Seen::No => self.seen[at as usize] = Seen::Open,
        }
        let mut needs = self.own(function);
        let mut deepest = 0;
        let depths = depths(function);
        needs.nested = 1 + depths.iter().max().unwrap_or(&0);
        for (block, depth) in function.blocks.iter().zip(&depths) {
            for stmt in block {
                if let StmtKind::Call { function, .. } = stmt.kind {
                    let inner = self.visit(function, open + 1)?;
                    deepest = deepest.max(inner.stack);
                    needs.stmts = needs.stmts.saturating_add(inner.stmts);
                    needs.nested = needs.nested.max(1 + depth + inner.nested);
                }
            }
        }
        needs.stack += deepest;
        if needs.nested > NESTED_MAX {
            return wrong("calls are nested too deeply".into());
        }
        // A wide type has as much again in scratch memory.
        let stack_max = if self.program.team().is_some() { 2 * STACK_BYTES_MAX } else { STACK_BYTES_MAX };
        if needs.stack > stack_max || needs.stmts > EXPANDED_MAX {
            let Needs { stack, stmts, .. } = needs;
            let name = &function.name;
            return wrong(format!(
                "`{name}` needs {stack} bytes for locals and constants and {stmts} statements: too much"
            ));
        }
        self.seen[at as usize] = Seen::Done(needs);
        Ok(needs)
    }

    /// What a function needs without those that it calls.
    fn own(&self, function: &Function) -> Needs {
        let program = self.program;
        let views = Views::of(program, &Outline::of(program, function));
        // A local that only names a constant or a table's row takes no memory of its own.
        let locals = (0..)
            .zip(&function.locals)
            .filter(|(at, _)| !matches!(views.get(*at), Some(View::Constant(_))) && !views.is_in_table(*at));
        // In a wide type neither does any other reference, which may be as large as the state.
        let is_wide = program.team().is_some();
        let locals =
            locals.filter(|(at, local)| !is_wide || (local.kind == LocalKind::Value && views.get(*at).is_none()));
        let constants = compound_constants(program, function).into_iter().map(|at| program.consts[at as usize].ty);
        let stack = locals.map(|(_, local)| local.ty).chain(constants).map(|ty| program.bytes(ty)).sum();
        Needs { stack, stmts: function.blocks.iter().map(Vec::len).sum(), nested: 0 }
    }
}

/// How many blocks are around each block. Those that belong to a statement stand behind the block of that statement.
fn depths(function: &Function) -> Vec<usize> {
    let mut depths = vec![0; function.blocks.len()];
    for at in 0..function.blocks.len() {
        for stmt in &function.blocks[at] {
            let inner = match stmt.kind {
                StmtKind::If { then, otherwise, .. } => [Some(then), otherwise],
                StmtKind::Loop { head, body, .. } => [Some(head), Some(body)],
                StmtKind::Block(block) => [Some(block), None],
                _ => continue,
            };
            for block in inner.into_iter().flatten() {
                depths[block as usize] = depths[at] + 1;
            }
        }
    }
    depths
}

#[cfg(test)]
mod tests {
    use ringfleet_abi::{Draws, Envelope, Flags};

    use super::*;
    use crate::cuda::device_code;
    use crate::interp::Machine;
    use crate::program::{BlockId, Const, Local, LocalKind, Operand, Place, Stmt, Type, Value};
    use crate::verify::tests::{U64, program, structure};
    use crate::verify::{DEPTH_MAX, verify};

    fn stmt(kind: StmtKind) -> Stmt {
        Stmt { line: 1, kind }
    }

    fn call(function: u32) -> Stmt {
        stmt(StmtKind::Call { function, args: Vec::new(), to: None })
    }

    fn helper(blocks: Vec<Vec<Stmt>>) -> Function {
        let name = "helper".into();
        Function { name, file: String::new(), line: 1, locals: Vec::new(), params: 0, gives: None, blocks }
    }

    /// So many blocks in each other, and in the last of them these.
    fn nested(depth: usize, inmost: Vec<Stmt>) -> Vec<Vec<Stmt>> {
        let mut blocks: Vec<Vec<Stmt>> = (0..depth).map(|at| vec![stmt(StmtKind::Block(at as BlockId + 1))]).collect();
        blocks.push(inmost);
        blocks
    }

    /// A handler that calls these, which have the numbers from 1.
    fn calling(called: &[u32], helpers: Vec<Function>) -> Program {
        let mut program = program(&[structure(&[U64])]);
        program.functions[0].blocks[0] = called.iter().map(|at| call(*at)).collect();
        program.functions.extend(helpers);
        program
    }

    fn refused(program: &Program) -> String {
        verify(program).expect_err("refused").text
    }

    #[test]
    fn how_deep_calls_are_nested_does_not_depend_on_the_order_of_functions() {
        // Each calls the one behind it, or the one before it.
        let down =
            |many: u32| (1..=many).map(move |at| helper(vec![if at < many { vec![call(at + 1)] } else { vec![] }]));
        let up = |many: u32| (1..=many).map(move |at| helper(vec![if at > 1 { vec![call(at - 1)] } else { vec![] }]));
        let most = NESTED_MAX as u32 - 1;
        assert_eq!(verify(&calling(&[1], down(most).collect())), Ok(()));
        assert_eq!(verify(&calling(&[most], up(most).collect())), Ok(()));
        assert_eq!(refused(&calling(&[1], down(most + 1).collect())), "calls are nested too deeply");
        assert_eq!(refused(&calling(&[most + 1], up(most + 1).collect())), "calls are nested too deeply");
        // The lower half is seen first, by a call of its own.
        assert_eq!(refused(&calling(&[most / 2, 1], down(most + 1).collect())), "calls are nested too deeply");
        assert_eq!(refused(&calling(&[], up(100_000).collect())), "calls are nested too deeply");
    }

    #[test]
    fn blocks_count_with_calls_and_the_deepest_program_runs_and_is_translated() {
        // The handler, two functions, and the blocks of both.
        let rest = NESTED_MAX - 3 - DEPTH_MAX;
        let of = |rest| {
            let outer = helper(nested(DEPTH_MAX, vec![call(2)]));
            calling(&[1], vec![outer, helper(nested(rest, Vec::new()))])
        };
        assert_eq!(refused(&of(rest + 1)), "calls are nested too deeply");
        let deepest = of(rest);
        device_code(&deepest).expect("device code");
        let run = move || {
            let machine = Machine::new(&deepest, 1).expect("it is verified");
            let (from, to) = (Envelope::default().from(), Envelope::default().to());
            let incoming = Envelope::new(from, to, 1, Flags::default(), &[0; 8]).expect("eight bytes");
            machine.handle(&mut [], &incoming, 1, &mut Draws::new(0))
        };
        // What a thread has by default.
        let thread = std::thread::Builder::new().stack_size(2 << 20).spawn(run).expect("a thread");
        assert_eq!(thread.join().expect("it has stack enough").map(|effects| effects.burnt), Ok(0));
    }

    #[test]
    fn a_constant_counts_once_and_a_variable_that_holds_several_counts_too() {
        let with = |bytes: Vec<u8>, uses: u32| {
            let len = bytes.len() as u32 / 8;
            let mut program = program(&[structure(&[U64]), Type::Array { element: U64, len }]);
            let (message, array) = (4, 5);
            program.messages[0].ty = message;
            program.functions[0].locals[1].ty = message;
            program.functions[0].locals.push(Local { ty: array, kind: LocalKind::Value, name: "table".into() });
            for at in 0..uses {
                let mut bytes = bytes.clone();
                bytes[0] = at as u8;
                program.consts.push(Const { ty: array, bytes });
                let to = Place { root: 2, steps: Vec::new() };
                let value = Value::Use(Operand::Const(at));
                program.functions[0].blocks[0].push(stmt(StmtKind::Set { to, value }));
            }
            program
        };
        let table = |bytes: usize| (0..bytes).map(|at| at as u8).collect::<Vec<u8>>();
        assert_eq!(verify(&with(table(60 << 10), 1)), Ok(()));
        assert_eq!(verify(&with(table(20 << 10), 2)), Ok(()));
        let error = refused(&with(table(24 << 10), 2));
        assert!(error.contains("bytes for locals and constants"), "{error}");
    }
}
