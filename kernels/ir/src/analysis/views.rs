//! Locals that need no storage, because the value that they copy cannot change while they are in use.

use super::{Outline, Position};
use crate::ctx::{Invocation, Kind};
use crate::cuda::is_number;
use crate::program::{LocalId, LocalKind, Operand, Place, Program, Step, Type, TypeId, Value};

/// A struct or tuple up to this size is cheaper to copy, in registers.
const COPY_BYTES_MAX: usize = 32;

/// What stands for a local.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum View {
    /// A whole constant: a position in [`Program::consts`].
    Constant(u32),
    /// A pointer to what it is assigned from.
    Pointer,
    /// A parameter that is never changed, passed by reference.
    Borrowed,
}

/// The storage that a view refers to.
#[derive(Clone)]
enum Origin {
    Constant,
    Table,
    Place(Place),
}

/// The views of one function, by local.
pub(crate) struct Views(Vec<Option<(View, Origin)>>);

impl Views {
    pub(crate) fn of(program: &Program, outline: &Outline<'_>) -> Self {
        let function = outline.function;
        let mut views = Self(vec![None; function.locals.len()]);
        for (root, param) in (0..function.params).zip(&function.locals) {
            let is_unchanged = param.kind == LocalKind::Value && outline.writes[root as usize].is_empty();
            if is_unchanged && is_costly(program, param.ty) {
                views.0[root as usize] = Some((View::Borrowed, Origin::Place(Place { root, steps: Vec::new() })));
            }
        }
        for position in 0..outline.nodes.len() {
            if let Some(row) = Invocation::decode(&outline.nodes[position].stmt.kind)
                && let (Kind::Row, &[Some(local)]) = (row.call.gives, &row.results[..])
                && !is_number(&program.types[function.locals[local as usize].ty as usize])
                && outline.definitions::<1>(local).is_some()
            {
                views.0[local as usize] = Some((View::Pointer, Origin::Table));
            }
            let Some((local, value)) = outline.assignment(position) else { continue };
            let ty = function.locals[local as usize].ty;
            if is_number(&program.types[ty as usize]) || outline.definitions::<1>(local).is_none() {
                continue;
            }
            views.0[local as usize] = views.source(value).filter(|(_, origin)| match origin {
                Origin::Constant | Origin::Table => true,
                Origin::Place(place) => is_costly(program, ty) && is_stable(outline, place, local, position),
            });
        }
        views
    }

    pub(crate) fn get(&self, local: LocalId) -> Option<View> {
        self.0[local as usize].as_ref().map(|(view, _)| *view)
    }

    /// Whether the local is a constant, a row of a table, or a part of one.
    pub(super) fn is_constant(&self, local: LocalId) -> bool {
        matches!(self.0[local as usize], Some((_, Origin::Constant | Origin::Table)))
    }

    /// Whether the local is a row of a table, or a part of one.
    pub(crate) fn is_in_table(&self, local: LocalId) -> bool {
        matches!(self.0[local as usize], Some((_, Origin::Table)))
    }

    /// The local that holds or refers to this one's value; `None` for a constant or a row of a table.
    pub(super) fn storage(&self, local: LocalId) -> Option<LocalId> {
        match &self.0[local as usize] {
            Some((_, Origin::Constant | Origin::Table)) => None,
            Some((_, Origin::Place(place))) => Some(place.root),
            None => Some(local),
        }
    }

    /// The view that could replace a copy of this value.
    fn source(&self, value: &Value) -> Option<(View, Origin)> {
        let (root, steps) = match value {
            Value::Use(Operand::Const(at)) => return Some((View::Constant(*at), Origin::Constant)),
            Value::Use(Operand::Local(local)) => (*local, &[][..]),
            Value::Load(place) => (place.root, place.steps.as_slice()),
            _ => return None,
        };
        Some(match &self.0[root as usize] {
            Some((view @ View::Constant(_), _)) if steps.is_empty() => (*view, Origin::Constant),
            Some((_, Origin::Constant)) => (View::Pointer, Origin::Constant),
            Some((_, Origin::Table)) => (View::Pointer, Origin::Table),
            Some((_, Origin::Place(outer))) => {
                (View::Pointer, Origin::Place(Place { root: outer.root, steps: [&outer.steps, steps].concat() }))
            }
            None => (View::Pointer, Origin::Place(Place { root, steps: steps.to_vec() })),
        })
    }
}

/// Whether a copy would be large, or would go to the stack as soon as it is indexed.
pub(super) fn is_costly(program: &Program, ty: TypeId) -> bool {
    matches!(program.types[ty as usize], Type::Array { .. } | Type::Bounded { .. })
        || program.bytes(ty) > COPY_BYTES_MAX
}

/// Whether `place` keeps its value from the assignment of `local` to its last use.
///
/// Rust's borrow rules exclude a change through another parameter.
fn is_stable(outline: &Outline<'_>, place: &Place, local: LocalId, assigned: Position) -> bool {
    // A use inside a loop lasts to the end of the loop, so whole statements of the assignment's block count.
    let last = outline.last_mentions[local as usize];
    let siblings = &outline.blocks[outline.nodes[assigned].block as usize];
    let end = outline.nodes[siblings[siblings.partition_point(|sibling| *sibling <= last) - 1]].end;
    let writes = &outline.writes[place.root as usize];
    let later = &writes[writes.partition_point(|(position, _)| *position <= assigned)..];
    let mut meanwhile = later.iter().take_while(|(position, _)| *position < end);
    last < end && meanwhile.all(|(_, steps)| are_disjoint(&place.steps, steps))
}

fn are_disjoint(a: &[Step], b: &[Step]) -> bool {
    a.iter().zip(b).any(|pair| matches!(pair, (Step::Field(a), Step::Field(b)) if a != b))
}
