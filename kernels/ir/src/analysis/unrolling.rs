//! Which loops to unroll. An array stays in registers only if all its indices are constants after unrolling.

use std::collections::BTreeSet;

use super::{Analysis, Facts, inner_blocks, places};
use crate::program::{BlockId, Operand, Place, Program, Step, StmtKind, Type, Value};

/// The largest variable that is worth keeping in registers, of which a thread has about 100.
const VARIABLE_BYTES_MAX: usize = 256;
/// The most statements that a loop may unroll to. A layer of 16 by 64 weights has about 13,000.
const STATEMENTS_MAX: u64 = 1 << 14;

pub(super) fn choose_loops(program: &Program, analysis: &mut Analysis<'_>) {
    // Statements after inlining and unrolling.
    let mut function_sizes = vec![0_u64; analysis.functions.len()];
    for &at in &analysis.order {
        let facts = &mut analysis.functions[at as usize];
        let wanted = indexing_loops(program, facts);
        let mut block_sizes = vec![0_u64; facts.outline.blocks.len()];
        for node in facts.outline.nodes.iter().rev() {
            let inner = inner_blocks(&node.stmt.kind).into_iter().map(|block| block_sizes[block as usize]);
            let mut size = inner.fold(1, u64::saturating_add);
            match node.stmt.kind {
                StmtKind::Call { function, .. } => size = function_sizes[function as usize],
                StmtKind::Loop { body, .. } if wanted.contains(&body) => {
                    let trips = facts.ranges.loops[body as usize].map_or(u64::MAX, |counted| counted.trips);
                    if size.saturating_mul(trips) <= STATEMENTS_MAX {
                        facts.unrolled[body as usize] = true;
                        size *= trips;
                    }
                }
                _ => {}
            }
            block_sizes[node.block as usize] = block_sizes[node.block as usize].saturating_add(size);
        }
        function_sizes[at as usize] = block_sizes[0];
    }
}

/// The loops with constant bounds whose counters index a small variable.
fn indexing_loops(program: &Program, facts: &Facts<'_>) -> BTreeSet<BlockId> {
    let outline = &facts.outline;
    // For each local that depends on nothing but such counters, their loops.
    let mut loops: Vec<Option<BTreeSet<BlockId>>> = vec![None; outline.function.locals.len()];
    for (body, counted) in (0..).zip(&facts.ranges.loops) {
        if let Some(counted) = counted.filter(|counted| counted.is_constant) {
            loops[counted.counter as usize] = Some(BTreeSet::from([body]));
        }
    }
    let mut wanted = BTreeSet::new();
    for (position, node) in outline.nodes.iter().enumerate() {
        let loops_of = |operands: &[Operand]| {
            operands.iter().try_fold(BTreeSet::new(), |all, operand| match operand {
                Operand::Const(_) => Some(all),
                Operand::Local(local) => Some(&all | loops[*local as usize].as_ref()?),
            })
        };
        for place in places(&node.stmt.kind).into_iter().filter(|place| may_be_in_registers(program, facts, place)) {
            let indices =
                place.steps.iter().filter_map(|step| if let Step::Index(at) = step { Some(*at) } else { None });
            wanted.extend(loops_of(&indices.collect::<Vec<_>>()).unwrap_or_default());
        }
        if let Some((local, value)) = outline.assignment(position)
            && outline.definitions::<1>(local).is_some()
        {
            loops[local as usize] = match value {
                Value::Use(operand) => loops_of(&[*operand]),
                Value::Op(_, operands) => loops_of(operands),
                _ => None,
            };
        }
    }
    wanted
}

fn may_be_in_registers(program: &Program, facts: &Facts<'_>, place: &Place) -> bool {
    let ty = facts.outline.function.locals[place.root as usize].ty;
    !facts.views.is_constant(place.root)
        && program.bytes(ty) <= VARIABLE_BYTES_MAX
        && !matches!(program.types[ty as usize], Type::Bounded { .. })
}
