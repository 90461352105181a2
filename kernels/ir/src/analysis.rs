//! Facts about a verified program that let the CUDA backend leave out copies and checks.
//!
//! A program's bytes are part of its code hash, so nothing here rewrites it.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::ctx::Invocation;
use crate::program::{
    Arg, BlockId, Function, LocalId, LocalKind, Operand, Place, Program, Step, Stmt, StmtKind, Value,
};

mod captures;
mod fuel;
mod ranges;
mod unrolling;
mod views;

pub(crate) use fuel::Payment;
pub(crate) use views::{View, Views};

use ranges::Ranges;

/// The place of a statement in its function's text. Nested statements follow the one that holds them.
pub(crate) type Position = usize;

/// All that is known of a program's functions, in the order of [`Program::functions`].
pub(crate) struct Analysis<'a> {
    pub functions: Vec<Facts<'a>>,
    /// The functions that handlers reach, each after all that it calls.
    pub order: Vec<u32>,
    /// The most fuel that one handler can burn outside parallel loops; `u64::MAX` if there is no bound.
    pub fuel_most: u64,
}

/// What is known of one function. Loops are named by their bodies.
pub(crate) struct Facts<'a> {
    pub outline: Outline<'a>,
    pub views: Views,
    pub ranges: Ranges,
    /// How each loop pays for its fuel.
    pub payments: Vec<Payment>,
    /// Whether each loop should be unrolled.
    pub unrolled: Vec<bool>,
    /// Whether the body of each parallel loop burns fuel.
    pub burning: Vec<bool>,
    /// The locals whose memory other threads reach.
    pub shared: BTreeSet<LocalId>,
}

impl<'a> Analysis<'a> {
    pub(crate) fn of(program: &'a Program) -> Self {
        let facts = |function: &'a Function| {
            let outline = Outline::of(program, function);
            Facts {
                views: Views::of(program, &outline),
                ranges: Ranges::of(program, &outline),
                payments: vec![Payment::Covered; function.blocks.len()],
                unrolled: vec![false; function.blocks.len()],
                burning: vec![false; function.blocks.len()],
                shared: BTreeSet::new(),
                outline,
            }
        };
        let mut analysis =
            Self { functions: program.functions.iter().map(facts).collect(), order: order(program), fuel_most: 0 };
        fuel::choose_payments(program, &mut analysis);
        if program.team().is_some() {
            captures::find_shared(program, &mut analysis);
        }
        unrolling::choose_loops(program, &mut analysis);
        analysis
    }

    /// Whether any handler can run out of fuel.
    pub(crate) fn is_metered(&self) -> bool {
        self.functions.iter().flat_map(|facts| &facts.payments).any(|payment| *payment != Payment::Covered)
    }
}

fn order(program: &Program) -> Vec<u32> {
    fn visit(program: &Program, at: u32, seen: &mut [bool], order: &mut Vec<u32>) {
        if std::mem::replace(&mut seen[at as usize], true) {
            return;
        }
        for stmt in program.functions[at as usize].blocks.iter().flatten() {
            if let StmtKind::Call { function, .. } = stmt.kind {
                visit(program, function, seen, order);
            }
        }
        order.push(at);
    }
    let (mut order, mut seen) = (Vec::new(), vec![false; program.functions.len()]);
    for handler in &program.handlers {
        visit(program, handler.function, &mut seen, &mut order);
    }
    order
}

/// A function's statements in the order of its text, and where each local is written and mentioned.
pub(crate) struct Outline<'a> {
    pub function: &'a Function,
    /// By position.
    pub nodes: Vec<Node<'a>>,
    /// The positions of each block's own statements.
    pub blocks: Vec<Vec<Position>>,
    /// For each local, the statements that may change it, with the path to the part that changes.
    writes: Vec<Vec<(Position, &'a [Step])>>,
    /// For each local, the last statement that names it.
    last_mentions: Vec<Position>,
}

pub(crate) struct Node<'a> {
    pub stmt: &'a Stmt,
    block: BlockId,
    /// The position after the statements nested in it.
    end: Position,
    /// The locals that it may change.
    written: Vec<LocalId>,
}

impl<'a> Outline<'a> {
    pub(crate) fn of(program: &Program, function: &'a Function) -> Self {
        let mut outline = Self {
            function,
            nodes: Vec::new(),
            blocks: vec![Vec::new(); function.blocks.len()],
            writes: vec![Vec::new(); function.locals.len()],
            last_mentions: vec![0; function.locals.len()],
        };
        outline.add(program, 0);
        outline
    }

    fn add(&mut self, program: &Program, block: BlockId) {
        let function = self.function;
        for stmt in &function.blocks[block as usize] {
            let position = self.nodes.len();
            let writes = writes(program, &stmt.kind);
            for (local, steps) in &writes {
                self.writes[*local as usize].push((position, steps));
            }
            let written: Vec<LocalId> = writes.iter().map(|(local, _)| *local).collect();
            self.nodes.push(Node { stmt, block, end: position, written });
            self.blocks[block as usize].push(position);
            for local in mentions(&stmt.kind) {
                self.last_mentions[local as usize] = position;
            }
            for inner in inner_blocks(&stmt.kind) {
                self.add(program, inner);
            }
            self.nodes[position].end = self.nodes.len();
        }
    }

    /// The positions of the statements nested in one.
    fn inside(&self, position: Position) -> Range<Position> {
        position + 1..self.nodes[position].end
    }

    /// The local that a statement assigns as a whole, and the value.
    pub(crate) fn assignment(&self, position: Position) -> Option<(LocalId, &'a Value)> {
        match &self.nodes[position].stmt.kind {
            StmtKind::Set { to, value } if to.steps.is_empty() => Some((to.root, value)),
            _ => None,
        }
    }

    /// The statements that change a variable. `None` if there are not exactly `N`, or if it is a parameter.
    pub(crate) fn definitions<const N: usize>(&self, local: LocalId) -> Option<[Position; N]> {
        let writes: &[_; N] = self.writes[local as usize].as_slice().try_into().ok()?;
        (local >= self.function.params).then(|| writes.map(|(position, _)| position))
    }
}

fn inner_blocks(stmt: &StmtKind) -> Vec<BlockId> {
    match *stmt {
        StmtKind::If { then, otherwise, .. } => std::iter::once(then).chain(otherwise).collect(),
        StmtKind::Loop { head, body, .. } => vec![head, body],
        StmtKind::Block(block) => vec![block],
        _ => Vec::new(),
    }
}

/// What a statement may change, without the statements nested in it.
pub(crate) fn writes<'a>(program: &Program, stmt: &'a StmtKind) -> Vec<(LocalId, &'a [Step])> {
    let part = |place: &'a Place| (place.root, place.steps.as_slice());
    let whole = |local: &LocalId| (*local, &[][..]);
    match stmt {
        StmtKind::Set { to, .. } => vec![part(to)],
        StmtKind::Call { function, args, to } => {
            let params = args.iter().zip(&program.functions[*function as usize].locals);
            let lent = params.filter_map(|(arg, param)| match arg {
                Arg::Ref(place) if param.kind == LocalKind::RefMut => Some(part(place)),
                _ => None,
            });
            lent.chain(to.iter().map(whole)).collect()
        }
        StmtKind::Ctx { results, .. } => results.iter().flatten().map(whole).collect(),
        // Queries have a result, and edits have none.
        StmtKind::Bounded { on, to, .. } => vec![to.as_ref().map_or_else(|| part(on), whole)],
        _ => Vec::new(),
    }
}

/// The places that a statement reads, writes or borrows.
fn places(stmt: &StmtKind) -> Vec<&Place> {
    match stmt {
        StmtKind::Set { to, value: Value::Load(from) } => vec![to, from],
        StmtKind::Set { to: place, .. } | StmtKind::Check(place) | StmtKind::Bounded { on: place, .. } => vec![place],
        StmtKind::Call { args, .. } => {
            args.iter().filter_map(|arg| if let Arg::Ref(place) = arg { Some(place) } else { None }).collect()
        }
        _ => Vec::new(),
    }
}

/// The operands of a statement, without the indices of its places.
pub(crate) fn operands(stmt: &StmtKind) -> Vec<Operand> {
    if let Some(invocation) = Invocation::decode(stmt) {
        return invocation.args.into_iter().chain(invocation.message.map(|(_, body)| body)).collect();
    }
    match stmt {
        StmtKind::Set { value, .. } => match value {
            Value::Use(one) | Value::Repeat(one) | Value::IsSome(one) | Value::Inner(one) | Value::Some(one) => {
                vec![*one]
            }
            Value::Op(_, all) | Value::Aggregate(all) | Value::Array(all) => all.clone(),
            Value::Load(_) | Value::Ctx(_) | Value::RandomBelow(_) => Vec::new(),
        },
        StmtKind::Call { args, .. } => {
            args.iter().filter_map(|arg| if let Arg::Value(value) = arg { Some(*value) } else { None }).collect()
        }
        StmtKind::Bounded { args, .. } => args.clone(),
        StmtKind::If { cond, .. } => vec![*cond],
        StmtKind::Loop { cond: operand, .. } | StmtKind::Return(operand) => operand.iter().copied().collect(),
        _ => Vec::new(),
    }
}

/// The locals that a statement has as operands or as roots of places.
fn mentions(stmt: &StmtKind) -> impl Iterator<Item = LocalId> {
    let locals = operands(stmt).into_iter().filter_map(|operand| match operand {
        Operand::Local(local) => Some(local),
        Operand::Const(_) => None,
    });
    locals.chain(places(stmt).into_iter().map(|place| place.root))
}
