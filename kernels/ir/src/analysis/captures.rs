//! What the body of a parallel loop takes from its function, and which variables other threads must therefore reach.

use std::collections::BTreeSet;
use std::ops::Range;

use ringfleet_abi::limits::MESSAGE_BYTES_MAX;

use super::{Analysis, Facts, Node, Outline, Position, View, mentions, places, views};
use crate::ctx::{Invocation, Kind};
use crate::parallel::Header;
use crate::program::{Arg, LocalId, LocalKind, Operand, Program, Step, StmtKind};

/// Every local that a statement names.
fn locals<'a>(node: &'a Node<'_>) -> impl Iterator<Item = LocalId> + 'a {
    let steps = places(&node.stmt.kind).into_iter().flat_map(|place| &place.steps);
    let indices = steps.filter_map(|step| if let Step::Index(Operand::Local(at)) = step { Some(*at) } else { None });
    mentions(&node.stmt.kind).chain(indices).chain(node.written.iter().copied())
}

impl Outline<'_> {
    /// The statements in the body of the parallel loop at a position.
    pub(crate) fn body(&self, position: Position, header: &Header) -> Range<Position> {
        position + 1 + header.stmts()..self.nodes[position].end
    }

    /// The locals that these statements name.
    pub(crate) fn named(&self, positions: Range<Position>) -> BTreeSet<LocalId> {
        self.nodes[positions].iter().flat_map(locals).collect()
    }

    /// The locals from outside that the body of a loop names, but for its variables and reductions.
    pub(crate) fn captured(&self, position: Position, header: &Header) -> BTreeSet<LocalId> {
        let body = self.body(position, header);
        let outside = &self.named(0..position) | &self.named(body.end..self.nodes.len());
        let mut captured = self.named(body);
        captured.retain(|local| *local < self.function.params || outside.contains(local));
        let own = header.ranges.iter().map(|range| range.variable).chain(header.reductions.iter().map(|it| it.0));
        &captured - &own.collect()
    }
}

impl Facts<'_> {
    /// Whether the loop at a position takes a copy of a captured local. Otherwise it takes its address.
    pub(crate) fn is_copied(&self, program: &Program, position: Position, local: LocalId) -> bool {
        let (outline, declared) = (&self.outline, &self.outline.function.locals[local as usize]);
        declared.kind == LocalKind::Value
            && self.views.get(local).is_none()
            && !views::is_costly(program, declared.ty)
            && !outline.writes[local as usize].iter().any(|(at, _)| outline.inside(position).contains(at))
    }

    /// Whether a local is a parameter that refers to its caller's memory.
    pub(crate) fn is_lent(&self, local: LocalId) -> bool {
        self.outline.function.locals[local as usize].kind != LocalKind::Value
            || self.views.get(local) == Some(View::Borrowed)
    }
}

/// Fills in [`Facts::shared`].
pub(super) fn find_shared(program: &Program, analysis: &mut Analysis<'_>) {
    for &at in &analysis.order {
        let facts = &analysis.functions[at as usize];
        let outline = &facts.outline;
        let mut reached = Vec::new();
        let local = |operand: Operand| if let Operand::Local(local) = operand { Some(local) } else { None };
        for (position, node) in outline.nodes.iter().enumerate() {
            if let Some((_, header)) = Header::of_stmt(program, outline.function, &node.stmt.kind) {
                let captured = outline.captured(position, &header).into_iter();
                reached.extend(captured.filter(|local| !facts.is_copied(program, position, *local)));
            }
            if let StmtKind::Call { function, args, .. } = &node.stmt.kind {
                let callee = &analysis.functions[*function as usize];
                let lent = (0..).zip(args).filter(|(param, _)| callee.is_lent(*param) && callee.shared.contains(param));
                reached.extend(lent.filter_map(|(_, arg)| match arg {
                    Arg::Value(value) => local(*value),
                    Arg::Ref(place) => Some(place.root),
                }));
            }
            // Many threads zero scratch memory and copy a bulk message.
            if let Some(Invocation { call, message, results, .. }) = Invocation::decode(&node.stmt.kind) {
                reached.extend(results.into_iter().flatten().filter(|_| call.gives == Kind::Scratch));
                let bulk =
                    message.filter(|(at, _)| program.bytes(program.messages[*at as usize].ty) > MESSAGE_BYTES_MAX);
                reached.extend(bulk.and_then(|(_, body)| local(body)));
            }
        }
        let shared = reached.into_iter().filter_map(|local| facts.views.storage(local)).collect();
        analysis.functions[at as usize].shared = shared;
    }
}
