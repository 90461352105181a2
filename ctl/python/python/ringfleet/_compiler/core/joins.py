"""Joins and phi functions: the value of a variable where control-flow paths meet.

The IR has no phi instruction, so a phi is a new local to which each incoming path copies its value. That takes three
steps. `join` returns a *template*: a value that covers all paths, with a `_Phi` wherever they differ. `instantiate`
gives each `_Phi` a real local, and `phi_copies` returns the copies for one path.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import replace
from typing import TYPE_CHECKING

from ..._layouts.types import BOOL, F64, I128, ListType, RecordType, TextType, size
from . import aliases, integers, numbers, places
from .ir import Local, Operand, zeroes
from .values import (
    DEAD,
    FALSE,
    NONE,
    TRUE,
    UNBOUND,
    Alias,
    Bool,
    Compound,
    EnumMember,
    Float,
    Int,
    IntOrFloat,
    Items,
    Lazy,
    Maybe,
    Ref,
    Root,
    Scalar,
    Text,
    Unusable,
    Value,
    is_plain_enum,
    kind_name,
    limits,
    machine_type,
    numpy_type,
    refs,
    with_numpy,
)

if TYPE_CHECKING:
    from .flow import Flow, Variables


class _Phi(Local):
    """The placeholder for a phi's local.

    Placeholders of one type are equal, so that a loop can detect its fixed point.
    """

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _Phi) and self.ty == other.ty

    def __hash__(self) -> int:
        return hash(self.ty)


# The placeholders for the memory that receives a copy of a record or list, and for the tag of an optional or a union.
_PHI_ROOT = Root(Local(BOOL), "local")
_PHI_FLAG = Bool(_Phi(BOOL))


def movable_roots(paths: Iterable[Variables]) -> set[Root]:
    """Returns the local roots to which each path has at most one reference.

    Copying such a root into a phi is a move: no other variable can observe it, so it creates no alias.
    """
    counts = [Counter(ref.root for value in variables.values() for ref in refs(value)) for variables in paths]
    roots = {root for count in counts for root in count if root.kind == "local" and not root.is_popped}
    return {root for root in roots if all(count[root] <= 1 for count in counts)} | {_PHI_ROOT}


def join(a: Value, b: Value, movable: set[Root], *, widen: bool = False) -> Value:
    """Returns the template of a value that is `a` on one path and `b` on another (their least upper bound).

    Values of incompatible types give `Unusable` rather than an error, because the variable may never be read. With
    `widen`, each bound of an interval that has grown beyond that of `a` jumps to 0 or to its limit. Without widening, a
    loop that counts would need a pass for each iteration.
    """
    if a == b:
        return a
    if DEAD in (a, b):
        return DEAD
    for side in (a, b):
        if isinstance(side, Unusable) and side != UNBOUND:
            return side
    for absent in (UNBOUND, NONE):
        is_unbound = absent == UNBOUND
        if any(it == absent or isinstance(it, Maybe) and it.is_unbound == is_unbound for it in (a, b)):
            a, b = (it.value if isinstance(it, Maybe) and it.is_unbound == is_unbound else it for it in (a, b))
            inner = (
                _one_sided(b if a == absent else a, movable) if absent in (a, b) else join(a, b, movable, widen=widen)
            )
            return inner if isinstance(inner, Unusable) else Maybe(_PHI_FLAG, inner, is_unbound)
    joined = _join_defined(a, b, movable, widen) or _join_lists(a, b, movable, widen)
    if joined and (types := [ty for it in (a, b) if (ty := numpy_type(it))]):
        joined = with_numpy(joined, min(types, key=lambda ty: (ty == BOOL, size(ty))))
    if not joined and kind_name(a) == kind_name(b) == "list":
        return Unusable(
            "is a list of another length or type on each path; give it one type: on each path, write "
            "`items: rf.Bounded[list[TYPE], N] = list(...)` with the same TYPE and N, and use `items`"
        )
    if not joined and kind_name(a) == kind_name(b):
        return Unusable(f"is a {kind_name(a)} of another length or type on each path; give it one type")
    return joined or Unusable(f"is {kind_name(a)} on one path and {kind_name(b)} on another; give it one type")


def _one_sided(value: Value, movable: set[Root]) -> Value:
    """Returns the template of a value that only one path has.

    Its locals still become phis, because the IR requires a local to be assigned on every path to a use.
    """
    match value:
        case Int() if value.op is not None:
            return replace(value, op=_Phi(machine_type(value.lo, value.hi)))
        case Scalar() if isinstance(value.op, Local):
            return replace(value, op=_Phi(value.op.ty))
        case IntOrFloat():
            return IntOrFloat(_PHI_FLAG, _int(_one_sided(value.as_int, movable)), replace(value.as_float, op=_Phi(F64)))
        case Maybe():
            return Maybe(_PHI_FLAG, _one_sided(value.value, movable), value.is_unbound)
        case Items() | Lazy() | Compound():
            return replace(value, parts=tuple(_one_sided(part, movable) for part in value.parts))
        case Ref() if value.root.kind in ("state", "message"):
            return replace(
                value, steps=tuple(it if isinstance(it, str) else _int(_one_sided(it, movable)) for it in value.steps)
            )
        case Ref():
            return Ref(_PHI_ROOT, (), value.ty, _aliases_of_copy(value, movable))
    return value


def _int(value: Value) -> Int:
    assert isinstance(value, Int)
    return value


def _int_part(value: Value) -> Int | None:
    """Returns the value as an integer if it can be one, as a bool or a member of an `IntEnum` can, or else None."""
    match value:
        case IntOrFloat():
            return value.as_int
        case Bool():
            return Int(value.op, 0, 1)
        case EnumMember() if issubclass(value.ty.cls, int) and not is_plain_enum(value):
            values = [member.value for member in value.ty.cls]
            return Int(value.op, min(values), max(values))
    return value if isinstance(value, Int) else None


def _join_ints(a: Int, b: Int, widen: bool) -> Int:
    """Returns the hull of two intervals. Widening stops at 0 first, so that an index stays known to be non-negative."""
    lo, hi, is_wide = min(a.lo, b.lo), max(a.hi, b.hi), a.is_wide or b.is_wide
    if widen:
        lo = lo if lo == a.lo else 0 if lo >= 0 else limits(is_wide)[0]
        hi = hi if hi == a.hi else limits(is_wide)[1]
    return Int(None if lo == hi else _Phi(machine_type(lo, hi)), lo, hi, is_wide)


def _join_defined(a: Value, b: Value, movable: set[Root], widen: bool) -> Value | None:
    """Joins two values that are neither None nor unbound. Returns None if their types are incompatible."""
    match a, b:
        case Text(), Text():
            return Text(_Phi(TextType(max(a.capacity, b.capacity))))
        case Scalar(), Scalar() if a.op.ty == b.op.ty:
            return replace(a, op=_Phi(a.op.ty))
        case Ref(), Ref():
            return _join_refs(a, b, movable, widen)
        case (Ref(ty=ListType(is_fixed=False)) as ref, Items((), "list")) | (
            Items((), "list"),
            Ref(ty=ListType(is_fixed=False)) as ref,
        ) if type(ref.ty) is ListType:
            # In `items or []`, the new list is all zeroes.
            return Ref(_PHI_ROOT, (), ref.ty, _aliases_of_copy(ref, movable))
        case (Items() | Compound() | Lazy(code=None), Items() | Compound() | Lazy(code=None)) if (
            a.kind == b.kind and len(a.parts) == len(b.parts)
        ):
            parts = tuple(join(x, y, movable, widen=widen) for x, y in zip(a.parts, b.parts, strict=True))
            whole = replace(a, parts=parts) if type(a) is type(b) else Items(parts)
            return next((part for part in parts if isinstance(part, Unusable)), whole)
    ints = [part for it in (a, b) if (part := _int_part(it))]
    if not ints or not all(_int_part(it) or isinstance(it, Float) for it in (a, b)):
        return None
    joined = _join_ints(ints[0], ints[-1], widen)
    if joined.op is not None and not I128.holds(joined.lo, joined.hi):
        return Unusable("may be an integer of more than 64 bits; write it as a float")
    return (
        IntOrFloat(_PHI_FLAG, joined, Float(_Phi(F64)))
        if any(isinstance(it, Float | IntOrFloat) for it in (a, b))
        else joined
    )


def _join_refs(a: Ref, b: Ref, movable: set[Root], widen: bool) -> Ref | None:
    """Joins two references.

    One access path stays a reference, with phis for its indices; different paths need a copy.
    """
    if a.ty != b.ty or getattr(a.ty, "is_plain", False) != getattr(b.ty, "is_plain", False):
        return None
    if (a.root, a.path) != (b.root, b.path):
        return Ref(_PHI_ROOT, (), a.ty, _aliases_of_copy(a, movable) | _aliases_of_copy(b, movable))
    pairs = zip(a.steps, b.steps, strict=True)
    steps = tuple(x if x == y or isinstance(x, str) else _join_ints(x, _int(y), widen) for x, y in pairs)  # type: ignore[arg-type]
    return Ref(a.root, steps, a.ty, a.aliases | b.aliases)


def _list_type(value: Value) -> ListType | None:
    """Returns the type that a variable would give a list or a display with elements, or else None."""
    if isinstance(value, Items) and value.kind == "list" and (element := places.element_type(value.parts)):
        return ListType(element, len(value.parts), is_fixed=False, is_plain=True, is_inferred=True)
    if isinstance(value, Ref) and type(value.ty) is ListType:
        return replace(value.ty, element=places.variable_type(value.ty.element))
    return None


def _join_lists(a: Value, b: Value, movable: set[Root], widen: bool) -> Ref | None:
    """Joins two lists of immutable elements as a copy with the larger capacity. In a loop, that may not grow."""
    types = [_list_type(it) for it in (a, b) if it != Items((), "list")]
    known = [it for it in types if it and not isinstance(it.element, ListType | RecordType)]
    if not known or len(known) < len(types):
        return None
    elements, capacity = {it.element for it in known}, max(it.capacity for it in known)
    if len(elements) > 1 and not all(isinstance(it, TextType) for it in elements):
        return None
    if widen and capacity > known[0].capacity:
        return None
    element = max(elements, key=lambda it: getattr(it, "capacity", 0))
    is_inferred = any(it.is_inferred or it.is_fixed for it in known)
    ty = ListType(element, capacity, is_fixed=False, is_plain=True, is_inferred=is_inferred)
    shared = (alias for it in (a, b) if isinstance(it, Ref) for alias in _aliases_of_copy(it, movable))
    return Ref(_PHI_ROOT, (), ty, frozenset(shared))


def is_reusable(template: Value) -> bool:
    """Returns whether a template refers to no local memory, so that a later pass over its loop can start from it."""
    return all(ref.root is _PHI_ROOT or ref.root.kind in ("state", "message") for ref in refs(template))


def _aliases_of_copy(ref: Ref, movable: set[Root]) -> frozenset[Alias]:
    return ref.aliases if ref.root in movable and not ref.steps else aliases.aliases_of_copy(ref)


def instantiate(template: Value) -> Value:
    """Returns the template with a new local in place of each placeholder."""
    match template:
        case Int(op=_Phi() as op) | Scalar(op=_Phi() as op):
            return replace(template, op=Local(op.ty))
        case IntOrFloat() if template.is_float == _PHI_FLAG:
            as_float = replace(template.as_float, op=Local(F64))
            return IntOrFloat(Bool(Local(BOOL)), _int(instantiate(template.as_int)), as_float)
        case Maybe():
            return Maybe(Bool(Local(BOOL)), instantiate(template.value), template.is_unbound)
        case Items() | Lazy() | Compound():
            return replace(template, parts=tuple(map(instantiate, template.parts)))
        case Ref() if template.root is _PHI_ROOT:
            return replace(template, root=Root(Local(template.ty), "local"))
        case Ref():
            return replace(
                template, steps=tuple(it if isinstance(it, str) else _int(instantiate(it)) for it in template.steps)
            )
    return template


def phi_copies(flow: Flow, template: Value, target: Value, value: Value | None) -> list[tuple[Local, Operand]]:
    """Returns the copies, as (destination, source), that give `target` the value of one incoming path.

    `target` is the instance of `template`. `value` is None for a part that the path lacks, whose locals get zeroes.
    Conversions, such as to a wider integer, are emitted at once.
    """
    match template, target:
        case Int(op=_Phi()), Int(op=Local() as local):
            flow.has_bool_as_int |= isinstance(value, Bool | EnumMember)
            return [
                (
                    local,
                    zeroes(local.ty)
                    if value is None
                    else integers.operand(flow, numbers.as_int(flow, value), local.ty),
                )
            ]
        case Scalar(op=_Phi()), Scalar(op=Local() as local):
            if isinstance(value, Text):
                return [(local, places.converted(flow, value, local.ty))]
            return [(local, value.op if isinstance(value, Scalar) else zeroes(local.ty))]
        case IntOrFloat(), IntOrFloat():
            parts: tuple[Value | None, ...] = (FALSE, value, None)
            if isinstance(value, IntOrFloat | Float):
                parts = (
                    (value.is_float, value.as_int, value.as_float)
                    if isinstance(value, IntOrFloat)
                    else (TRUE, None, value)
                )
            templates, targets = ((it.is_float, it.as_int, it.as_float) for it in (template, target))
            return _all_phi_copies(flow, templates, targets, parts)
        case Maybe(), Maybe():
            if isinstance(value, Maybe) and value.is_unbound == target.is_unbound:
                parts = (value.is_absent, value.value)
            else:
                parts = (TRUE, None) if value in (None, UNBOUND if target.is_unbound else NONE) else (FALSE, value)
            return _all_phi_copies(flow, (_PHI_FLAG, template.value), (target.is_absent, target.value), parts)
        case Items() | Lazy() | Compound(), Items() | Lazy() | Compound():
            parts = value.parts if isinstance(value, Items | Lazy | Compound) else (None,) * len(target.parts)
            return _all_phi_copies(flow, template.parts, target.parts, parts)
        case Ref(), Ref() if template.root is _PHI_ROOT:
            return [(target.root.local, _copy(flow, value, target.ty))]
        case Ref(), Ref():
            steps = value.steps if isinstance(value, Ref) else (None,) * len(target.steps)
            triples = zip(template.steps, target.steps, steps, strict=True)
            indices = [
                (x, y, z) for x, y, z in triples if isinstance(x, Int) and isinstance(y, Int) and not isinstance(z, str)
            ]
            return [copy for index in indices for copy in phi_copies(flow, *index)]
    return []


def _copy(flow: Flow, value: Value | None, ty: ListType | RecordType) -> Operand:
    if isinstance(value, Ref) and isinstance(ty, ListType) and value.ty != ty:
        aliases.check_read(flow, value)
        # The variables are being joined, so the loop that copies must not see them.
        variables, flow.variables = flow.variables, {}
        try:
            return places.converted_list(flow, value, ty)
        finally:
            flow.variables = variables
    if isinstance(value, Ref):
        return places.copy_of(flow, value)
    return places.converted(flow, value, ty) if isinstance(value, Items) and value.parts else zeroes(ty)


def _all_phi_copies(
    flow: Flow, templates: tuple[Value, ...], targets: tuple[Value, ...], parts: tuple[Value | None, ...]
) -> list[tuple[Local, Operand]]:
    return [copy for triple in zip(templates, targets, parts, strict=True) for copy in phi_copies(flow, *triple)]
