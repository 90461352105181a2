"""Converts optional values, tuples and compounds between their abstract values and their structs in memory."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, TypeGuard, cast

from ..._layouts.composites import OptionalType, TupleType, optional_type, tuple_type
from ..._layouts.types import Composite, Layout, ListType, RecordType, describe, within
from .. import prelude
from . import comparisons, places
from .ir import Local, Operand, zeroes
from .optionals import unwrap
from .values import NONE, TRUE, Bool, Compound, Items, Maybe, Ref, RootKind, Value, as_bool, kind_name

if TYPE_CHECKING:
    from .flow import Flow


def loaded(flow: Flow, ref: Ref) -> Value:
    """Returns the value in this memory. A mutable object, also one inside a tuple or optional, stays a reference."""
    match ty := ref.ty:
        case OptionalType():
            is_absent = flow.negation(as_bool(places.read(flow, ref, "is_some")))
            return Maybe(is_absent, places.read(flow, ref, "some"), is_unbound=False, keeps_none=True)
        case TupleType():
            return Items(tuple(places.read(flow, ref, name) for name in ty.fields))
        case Composite():
            return flow.library.first(lambda row: row.loaded(flow, ref)) or ref
    return ref


def may_be_plain(ref: Ref) -> bool:
    """Returns whether a reference may be into a variable's tuple or container, where CPython converts nothing."""
    return ref.root.kind == "local" and any(isinstance(it, Composite) for it in within(ref.root.local.ty))


def is_mutable(ty: Layout) -> bool:
    return ty.is_mutable if isinstance(ty, Composite) else isinstance(ty, ListType | RecordType)


def is_collection(ty: Layout) -> TypeGuard[ListType | RecordType]:
    """Returns whether this is the type of a list or a container, and not that of a record or an immutable value."""
    return isinstance(ty, ListType | Composite) and is_mutable(ty)


def converts(flow: Flow, value: Value, ty: Layout) -> bool:
    """Returns whether storing the value as this type is the job of `converted` here."""
    inner = value.value if isinstance(value, Maybe) else value
    return value == NONE or isinstance(ty, Composite) or any(row.converts(inner, ty) for row in flow.library.types)


def converted(flow: Flow, value: Value, ty: Layout, into: RootKind, *, is_plain: bool) -> Operand:
    if isinstance(ty, OptionalType):
        return _optional(flow, value, ty, into, is_plain)
    if value == NONE:
        flow.refuse(f"None cannot be stored as {describe(ty)}; write `{describe(ty)} | None` as the type")
    value = unwrap(flow, value)
    if own := flow.library.first(lambda row: row.converted(flow, value, ty, into)):
        return own
    is_tuple = isinstance(ty, TupleType) and kind_name(value) == "tuple"
    is_compound = isinstance(value, Compound) and value.layout == ty
    if not (isinstance(value, Items | Compound) and isinstance(ty, Composite) and (is_tuple or is_compound)):
        advice = (
            "write `list(...)`" if isinstance(ty, ListType) else "store a value of that type, or change the annotation"
        )
        flow.refuse(f"{kind_name(value)} cannot be stored as {describe(ty)}; {advice}")
    if len(value.parts) != len(ty.fields):
        flow.refuse(f"{describe(ty)} cannot have {len(value.parts)} elements; give it {len(ty.fields)}")
    return aggregate(flow, ty, places.converted_all(flow, value.parts, list(ty.fields.values()), into, is_plain))


def aggregate(flow: Flow, ty: RecordType, operands: Sequence[Operand]) -> Local:
    """Builds a struct from an operand for each field."""
    fields = dict(zip(ty.fields, operands, strict=True))
    return flow.assign(Local(ty), {"Aggregate": [fields[name] if name else zeroes(slot) for name, slot in ty.slots]})


def _optional(flow: Flow, value: Value, ty: OptionalType, into: RootKind, is_plain: bool) -> Operand:
    def some(it: Value) -> Operand:
        return aggregate(flow, ty, [places.converted(flow, it, ty.inner, into, is_plain=is_plain), TRUE.op])

    if not isinstance(value, Maybe):
        return zeroes(ty) if value == NONE else some(value)
    result, inner = flow.assign(Local(ty), {"Use": zeroes(ty)}), value.value

    def fill() -> Value:
        flow.assign(result, {"Use": some(inner)})
        return NONE

    flow.branch(value.is_absent, lambda: NONE, fill)
    return result


def common_type(values: Sequence[Value]) -> Layout | None:
    """Returns a type that holds all these values without changing their Python types, or None."""
    if any(it == NONE or isinstance(it, Maybe) for it in values):
        inner = common_type([it.value if isinstance(it, Maybe) else it for it in values if it != NONE])
        return inner and optional_type(inner)
    if values and all(isinstance(it, Compound) and it.kind == kind_name(values[0]) for it in values):
        return cast(Compound, values[0]).layout
    rows = [it.parts for it in values if isinstance(it, Items) and it.kind == "tuple"]
    if not rows or len(rows) < len(values):
        return places.element_type(values)
    if not rows[0] or any(len(row) != len(rows[0]) for row in rows):
        return None
    columns = [ty for column in zip(*rows, strict=True) if (ty := common_type(column))]
    return tuple_type(columns) if len(columns) == len(rows[0]) else None


def keeping_none(value: Value) -> Value:
    """Marks an optional so that a new list holds its None."""
    return replace(value, keeps_none=True) if isinstance(value, Maybe) else value


def compares_by_parts(flow: Flow, ty: Layout) -> bool:
    """Returns whether equal values of this type may differ in memory, as dicts in two orders do."""
    return any(
        isinstance(it, OptionalType) or row.has_several_forms(it) for it in within(ty) for row in flow.library.types
    )


def equal_by_parts(flow: Flow, a: Ref, b: Ref) -> Bool:
    """Compares two records or lists of one type as CPython does."""
    if isinstance(a.ty, ListType):
        return as_bool(flow.inline(prelude.lists_equal, [a, b]))
    fields = [Items(tuple(places.read(flow, it, name) for name in a.ty.fields)) for it in (a, b)]
    return comparisons.equal(flow, *fields)
