"""Reads, assigns and deletes `value[index]`, where the index may be a slice."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from ..._layouts.types import ListType
from ..prelude import algorithms
from . import integers, numbers, places, sequences, user_classes
from .integers import ONE, ZERO
from .optionals import unwrap, with_each_none
from .table import call_listed
from .values import NONE, Int, Items, Lazy, Maybe, Ref, TableRows, Value, boolean, integer, is_slice, kind_name

if TYPE_CHECKING:
    from .flow import Flow


def subscript(flow: Flow, value: Value, index: Value) -> Value:
    value = unwrap(flow, value, TypeError)
    if item := user_classes.call_special(flow, value, "__getitem__", index):
        return item
    if item := flow.type_of(value).subscript(flow, value, index):
        return item
    if is_slice(index):
        return _sliced(flow, value, index)
    if isinstance(value, Items | TableRows) or isinstance(value, Ref) and isinstance(value.ty, ListType):
        return sequences.element(flow, value, sequences.normalized_index(flow, value, index))
    flow.refuse(f"{kind_name(value)} cannot be indexed; use a list, a tuple or a dict")


def assign(flow: Flow, owner: Ref, index: Value, value: Value) -> None:
    if flow.type_of(owner).assign_item(flow, owner, index, value):
        return
    if is_slice(index):
        _assign_slice(flow, owner, index, value)
    else:
        places.write(flow, owner, sequences.normalized_index(flow, owner, index), value)


def delete(flow: Flow, owner: Value, index: Value) -> None:
    owner = unwrap(flow, owner, TypeError)
    if is_slice(index):
        _delete_slice(flow, owner, index)
    elif not flow.type_of(owner).delete_item(flow, owner, index):
        call_listed(flow, owner, "pop", [index], {})


def _step(flow: Flow, bounds: Lazy) -> int:
    step = ONE if bounds.parts[2] == NONE else bounds.parts[2]
    if isinstance(step, Maybe) or not (known := numbers.as_int(flow, step).known):
        flow.refuse("the step of a slice must be a constant other than 0; loop over a `range` instead")
    return known


def slice_indices(flow: Flow, size: Int, bounds: Lazy) -> Lazy:
    """Returns the range of the indices that a slice selects of a sequence of this size."""
    step = integer(_step(flow, bounds))
    low, high = (ZERO, size) if step.lo > 0 else (integer(-1), integers.binary(flow, "Sub", size, ONE))

    def position(bound: Value, default: Int) -> Int:
        def of(it: Value) -> Int:
            return (
                default
                if it == NONE
                else integers.clamped(flow, sequences.normalized_index(flow, NONE, it, size), low, high)
            )

        return numbers.as_int(flow, with_each_none(flow, [bound], of))

    first, end = map(position, bounds.parts[:2], (low, high) if step.lo > 0 else (high, low))
    return sequences.new_range(flow, first, end, step)


def _sliced(flow: Flow, value: Value, bounds: Lazy) -> Value:
    if isinstance(value, Items) and not any(isinstance(it, Maybe) for it in bounds.parts):
        ends = [None if it == NONE else numbers.as_int(flow, it).known for it in bounds.parts[:2]]
        if ends.count(None) == bounds.parts[:2].count(NONE):
            parts = value.parts[ends[0] : ends[1] : _step(flow, bounds)]
            return Items(parts, "tuple" if value.kind == "tuple" else "list")
    if kind_name(value) != "list":
        flow.refuse(
            f"{kind_name(value)} cannot be sliced" + " by variables" * isinstance(value, Items) + "; use a list"
        )
    indices = slice_indices(flow, sequences.length(flow, value), bounds)
    return sequences.collect(
        flow,
        lambda add: sequences.iterate(
            flow, indices, lambda at: add(sequences.element(flow, value, numbers.as_int(flow, at)))
        ),
    )


def _delete_slice(flow: Flow, items: Value, bounds: Lazy) -> None:
    ref = _sliceable(flow, mutable_list(flow, items, resizes=True))
    indices = slice_indices(flow, sequences.length(flow, ref), bounds)
    flow.inline(algorithms.delete_slice, [ref, indices, boolean(cast(Int, indices.parts[2]).lo > 0)])


def _assign_slice(flow: Flow, items: Ref, bounds: Lazy, value: Value) -> None:
    key = flow.pin(sequences.to_list(flow, unwrap(flow, value, TypeError)))
    indices = slice_indices(flow, sequences.length(flow, _sliceable(flow, items)), bounds)
    start, _, step, _ = indices.parts
    if step == integers.ONE and not cast(ListType, items.ty).is_fixed:
        flow.inline(algorithms.replace_slice, [items, indices, start, flow.unpin(key)])
    else:
        flow.inline(algorithms.overwrite_slice, [items, indices, boolean(step != integers.ONE), flow.unpin(key)])


def _sliceable(flow: Flow, items: Ref) -> Ref:
    if kind_name(items) != "list":
        flow.refuse(f"a slice of this {kind_name(items)} cannot be changed so; use a list")
    return items


def mutable_list(flow: Flow, value: Value, *, resizes: bool = False) -> Ref:
    """Returns the value as a reference to a list that may be mutated or, with `resizes`, resized. Refuses any other."""
    value = unwrap(flow, value)
    flow.type_of(value).refuse_constant(flow, value)
    advice = "give the variable a capacity, as in `items: rf.Bounded[list[int], 8] = []`"
    if isinstance(value, Items) and value.kind != "tuple":
        flow.refuse(f"this list is a constant, or has no single type; to change a new list, {advice}")
    if not isinstance(value, Ref) or not isinstance(value.ty, ListType):
        flow.refuse(f"{kind_name(value)} cannot be changed; use a list in a field")
    if resizes and value.ty.is_fixed:
        flow.refuse(f"this list has a fixed length; {advice if value.ty.is_plain else 'declare it with rf.Bounded'}")
    return value
