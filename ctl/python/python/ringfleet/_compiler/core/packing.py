"""Converts optional values, tuples and times between their abstract values and their structs in memory."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from ..._layouts.composites import (
    DATETIME,
    TIMES,
    KeyedType,
    OptionalType,
    TimeType,
    TupleType,
    optional_type,
    tuple_type,
)
from ..._layouts.types import ArrayType, Composite, DequeType, Layout, ListType, RecordType, describe, within
from .. import prelude
from ..library.arrays import ndarrays
from ..library.containers import builders
from ..library.times import datetimes
from ..syntax import calls, expressions
from . import comparisons, places
from .ir import Local, Operand, zeroes
from .values import NONE, TRUE, Bool, Items, Maybe, Ref, RootKind, Time, Value, as_bool, kind_name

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
        case TimeType():
            return datetimes.loaded(flow, ty, [places.read(flow, ref, name) for name in ty.fields])
    return ref


def may_be_plain(ref: Ref) -> bool:
    """Returns whether a reference may be into a variable's tuple or container, where CPython converts nothing."""
    return ref.root.kind == "local" and any(isinstance(it, Composite) for it in within(ref.root.local.ty))


def is_mutable(ty: Layout) -> bool:
    return isinstance(ty, ListType | RecordType) and not isinstance(ty, OptionalType | TupleType | TimeType)


def converts(value: Value, ty: Layout) -> bool:
    """Returns whether storing the value as this type is the job of `converted` here."""
    inner = value.value if isinstance(value, Maybe) else value
    is_special = builders.is_deque(inner) or ndarrays.is_array(inner) or value == NONE
    return is_special or isinstance(ty, Composite | DequeType | ArrayType)


def converted(flow: Flow, value: Value, ty: Layout, into: RootKind, *, is_plain: bool) -> Operand:
    if isinstance(ty, OptionalType):
        return _optional(flow, value, ty, into, is_plain)
    if value == NONE:
        flow.refuse(f"None cannot be stored as {describe(ty)}; write `{describe(ty)} | None` as the type")
    value = expressions.unwrap(flow, value)
    if isinstance(ty, ArrayType) or ndarrays.is_array(value):
        return ndarrays.converted(flow, value, ty, into)
    if isinstance(ty, KeyedType | DequeType):
        return builders.converted(flow, value, ty, into)
    is_tuple = isinstance(ty, TupleType) and kind_name(value) == "tuple"
    is_time = isinstance(value, Time) and TIMES.get(value.kind) == ty
    if not (isinstance(value, Items | Time) and isinstance(ty, Composite) and (is_tuple or is_time)):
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
    if values and all(isinstance(it, Time) and it.kind == kind_name(values[0]) for it in values):
        return TIMES.get(kind_name(values[0]))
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


def compares_by_parts(ty: Layout) -> bool:
    """Returns whether equal values of this type may differ in memory, as dicts in two orders do."""
    return any(isinstance(it, KeyedType | OptionalType) or it == DATETIME for it in within(ty))


def equal_by_parts(flow: Flow, a: Ref, b: Ref) -> Bool:
    """Compares two records or lists of one type as CPython does."""
    if isinstance(a.ty, ListType):
        return as_bool(calls.inline(flow, prelude.lists_equal, [a, b]))
    fields = [Items(tuple(places.read(flow, it, name) for name in a.ty.fields)) for it in (a, b)]
    return comparisons.equal(flow, *fields)
