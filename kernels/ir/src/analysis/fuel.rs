//! Which loops have to check their fuel, and how often. A handler runs out at the same line, with the same state, as on a CPU.

use super::{Analysis, Facts, Position, inner_blocks};
use crate::FUEL_PER_MESSAGE;
use crate::ctx::Invocation;
use crate::parallel::{self, Header};
use crate::program::{BlockId, LocalKind, Program, StmtKind};

const FUEL: u64 = FUEL_PER_MESSAGE as u64;

/// How a loop pays for its iterations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Payment {
    /// No check: the fuel lasts in the worst case.
    Covered,
    /// One check when it ends or faults. It is bounded and changes only locals, so nobody sees an iteration too many.
    Afterwards,
    /// A check before each iteration.
    EachIteration,
}

/// What the callers of a function need to know.
#[derive(Clone, Copy, Default)]
struct Summary {
    /// The most fuel that a call burns.
    cost: u64,
    /// It has no loop and does not use the context.
    is_plain: bool,
}

pub(super) fn choose_payments(program: &Program, analysis: &mut Analysis<'_>) {
    let mut summaries = vec![Summary::default(); analysis.functions.len()];
    let mut costs = vec![Vec::new(); analysis.functions.len()];
    for &at in &analysis.order {
        let facts = &analysis.functions[at as usize];
        let own = Costs::of(program, facts, &summaries);
        let is_plain = facts.outline.nodes.iter().all(|node| is_plain(&node.stmt.kind, &summaries));
        summaries[at as usize] = Summary { cost: own.block(facts, 0), is_plain };
        costs[at as usize] = own.0;
    }
    analysis.fuel_most = summaries.iter().map(|summary| summary.cost).max().unwrap_or(0);
    // The most fuel that is gone when each function is called. Callers come first.
    let mut burnt_before = vec![0; analysis.functions.len()];
    for &at in analysis.order.iter().rev() {
        let (facts, costs) = (&mut analysis.functions[at as usize], Costs(std::mem::take(&mut costs[at as usize])));
        let mut blocks = vec![(0, burnt_before[at as usize])];
        while let Some((block, mut burnt)) = blocks.pop() {
            for &position in &facts.outline.blocks[block as usize] {
                let after: u64 = costs.0[position].saturating_add(burnt);
                match facts.outline.nodes[position].stmt.kind {
                    StmtKind::Call { function, .. } => {
                        burnt_before[function as usize] = burnt_before[function as usize].max(burnt);
                    }
                    StmtKind::Loop { head, body, .. } => {
                        if after > FUEL {
                            facts.payments[body as usize] = payment(facts, &summaries, position, head, body);
                        }
                        // Their last run ends no later than the loop does.
                        blocks.extend([head, body].map(|inner| (inner, before(after, costs.block(facts, inner)))));
                    }
                    // Each iteration starts with its own share, of which this is the least.
                    StmtKind::Block(body) if let Some(header) = Header::of(program, facts.outline.function, body) => {
                        let ends = header.ranges.iter().map(|range| facts.ranges.max(range.to, position));
                        let most = ends.fold(1, |count: u128, end| count.saturating_mul(end.unwrap_or(u128::MAX)));
                        let share = parallel::share(most.min(parallel::ITERATIONS_MAX.into()) as u32);
                        facts.burning[body as usize] = costs.block(facts, body) > 0;
                        blocks.push((body, FUEL - u64::from(share)));
                    }
                    ref other => blocks.extend(inner_blocks(other).into_iter().map(|inner| (inner, burnt))),
                }
                burnt = after;
            }
        }
    }
}

/// `total - part`, where `u64::MAX` is unbounded.
fn before(total: u64, part: u64) -> u64 {
    if total == u64::MAX { total } else { total.saturating_sub(part) }
}

/// The most fuel that each statement of a function burns, by position.
struct Costs(Vec<u64>);

impl Costs {
    fn of(program: &Program, facts: &Facts<'_>, summaries: &[Summary]) -> Self {
        let mut costs = Self(vec![0; facts.outline.nodes.len()]);
        for (position, node) in facts.outline.nodes.iter().enumerate().rev() {
            costs.0[position] = match node.stmt.kind {
                StmtKind::Call { function, .. } => summaries[function as usize].cost,
                StmtKind::Loop { head, body, .. } => facts.ranges.loops[body as usize].map_or(u64::MAX, |counted| {
                    let (head, body) = (costs.block(facts, head), costs.block(facts, body));
                    head.saturating_add(body).saturating_add(1).saturating_mul(counted.trips).saturating_add(head)
                }),
                StmtKind::Block(body) if Header::of(program, facts.outline.function, body).is_some() => 0,
                ref other => inner_blocks(other).into_iter().map(|inner| costs.block(facts, inner)).max().unwrap_or(0),
            };
        }
        costs
    }

    fn block(&self, facts: &Facts<'_>, block: BlockId) -> u64 {
        facts.outline.blocks[block as usize].iter().fold(0, |sum, position| sum.saturating_add(self.0[*position]))
    }
}

fn is_plain(stmt: &StmtKind, summaries: &[Summary]) -> bool {
    match stmt {
        StmtKind::Loop { .. } => false,
        StmtKind::Call { function, .. } => summaries[*function as usize].is_plain,
        other => Invocation::decode(other).is_none(),
    }
}

/// The payment of a loop that may run out of fuel.
fn payment(facts: &Facts<'_>, summaries: &[Summary], position: Position, head: BlockId, body: BlockId) -> Payment {
    let outline = &facts.outline;
    let is_unseen = outline.nodes[outline.inside(position)].iter().all(|node| {
        let stays_inside = match node.stmt.kind {
            // The blocks around a loop have lower numbers than its own.
            StmtKind::Break(block) | StmtKind::Continue(block) | StmtKind::Leave(block) => block >= head.min(body),
            StmtKind::Return(_) => false,
            _ => true,
        };
        stays_inside
            && is_plain(&node.stmt.kind, summaries)
            && node.written.iter().all(|local| outline.function.locals[*local as usize].kind == LocalKind::Value)
    });
    let is_short = facts.ranges.loops[body as usize].is_some_and(|counted| counted.trips <= FUEL);
    if is_unseen && is_short { Payment::Afterwards } else { Payment::EachIteration }
}
