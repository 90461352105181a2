"""Lengths, elements, iteration, and new lists."""

from __future__ import annotations

import enum
import math
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from ..._layouts.types import BOOL, CAPACITY_MAX, U64, USIZE, ListType
from . import aliases, comparisons, constants, integers, numbers, packing, places
from .frames import Consumer
from .integers import ONE, ZERO
from .ir import Local, LocalId, arith, const
from .optionals import unwrap
from .values import (
    FALSE,
    NONE,
    Bool,
    EnumMember,
    Float,
    Int,
    Items,
    Lazy,
    Maybe,
    Ref,
    Static,
    Value,
    integer,
    kind_name,
    numpy_type,
    with_numpy,
)

if TYPE_CHECKING:
    from .flow import Flow, Label

# The most iterations that all loops of one invocation may take together.
FUEL = 1 << 16
# A loop over a longer tuple is not unrolled, provided that the tuple fits an array.
_UNROLLED_MAX = 8


def stored_length(flow: Flow, place: object, capacity: int) -> Int:
    result = Local(USIZE)
    flow.emit({"Bounded": {"op": "Len", "on": place, "args": [], "to": LocalId(result)}})
    return Int(result, 0, capacity)


def as_sequence(flow: Flow, value: Value) -> Value:
    """Returns what a loop over the value walks through, such as the members of an enum or the characters of a string."""
    if isinstance(value, Static) and isinstance(value.obj, enum.EnumMeta):
        return constants.lift(flow, tuple(value.obj))
    return flow.type_of(value).as_sequence(flow, value) or value


def length(flow: Flow, value: Value) -> Int:
    value = unwrap(flow, value, TypeError)
    if own := flow.type_of(value).length(flow, value):
        return own
    match value:
        case Items():
            return integer(len(value.parts))
        case Ref(ty=ListType() as ty):
            aliases.check_read(flow, value)
            return integer(ty.capacity) if ty.is_fixed else stored_length(flow, places.place(flow, value), ty.capacity)
        case Lazy(kind="range" | "reversed"):
            return numbers.as_int(flow, value.parts[1])
        case Lazy(kind="enumerate" | "iter"):
            return length(flow, value.parts[0])
        case Lazy(kind="zip") if value.parts:
            shortest = length(flow, value.parts[0])
            for part in value.parts[1:]:
                shortest = integers.min_max(flow, "Min", shortest, length(flow, part))
            return shortest
    flow.refuse(
        f"a list, tuple, range or table is needed here, not {kind_name(value)}; write one of those, such as `list(...)`"
    )


def check_index(flow: Flow, at: Int, size: Int) -> None:
    """Raises IndexError unless the normalised index is below `size`."""
    flow.fault_if(integers.compare(flow, "Lt", at, ZERO), "out_of_bounds", IndexError)
    flow.fault_if(integers.compare(flow, "Ge", at, size), "out_of_bounds", IndexError)


def new_range(flow: Flow, start: Int, stop: Int, step: Int) -> Lazy:
    """Returns a lazy range, whose parts are its start, its length, its step and its stop."""

    def steps(low: Int, high: Int, size: Int) -> Int:
        span = integers.binary(flow, "Sub", integers.min_max(flow, "Max", high, low), low)
        span = integers.narrowed(span, 0, max(0, high.hi - low.lo))
        if size.known == 1:
            return span
        whole_steps = integers.binary(
            flow, "FloorDiv", integers.binary(flow, "Sub", span, ONE), integers.narrowed(size, 1, size.hi)
        )
        return integers.binary(flow, "Add", whole_steps, ONE)

    flow.fault_if(integers.compare(flow, "Eq", step, ZERO), "out_of_bounds", ValueError)
    many = flow.branch(
        integers.compare(flow, "Gt", step, ZERO),
        lambda: steps(start, stop, step),
        lambda: steps(stop, start, integers.binary(flow, "Sub", ZERO, step)),
    )
    return Lazy("range", (start, many, step, stop))


def element(flow: Flow, value: Value, at: Int) -> Value:
    """Returns the element at a normalised index. For a range or an iterator, the caller guarantees the bounds."""
    value = unwrap(flow, value)
    if own := flow.type_of(value).element(flow, value, at):
        return own
    match value:
        case Ref():
            return places.read(flow, value, at)
        case Lazy(kind="iter"):
            return element(flow, value.parts[0], at)
        case Items():
            return _item_at(flow, value, at)
        case Lazy(kind="range"):
            start, _, step, stop = (numbers.as_int(flow, part) for part in value.parts)
            number = integers.binary(flow, "Add", start, integers.binary(flow, "Mult", at, step))
            return integers.narrowed(number, min(start.lo, stop.lo + 1), max(start.hi, stop.hi - 1))
        case Lazy(kind="reversed"):
            last = integers.binary(flow, "Sub", length(flow, value), ONE)
            at = integers.narrowed(integers.binary(flow, "Sub", last, at), 0, last.hi)
            # If the list has shrunk meanwhile, CPython ends the loop without an error.
            with flow.uncaught():
                return element(flow, value.parts[0], at)
        case Lazy(kind="enumerate"):
            return Items((numbers.binary(flow, "Add", value.parts[1], at), element(flow, value.parts[0], at)))
    assert isinstance(value, Lazy)
    return Items(tuple(element(flow, part, at) for part in value.parts))


def _fits_array(items: Items) -> bool:
    """Returns whether the items are scalars of one type, which can be stored as a lookup table."""
    return (
        bool(items.parts)
        and isinstance(items.parts[0], Int | Float | Bool | EnumMember)
        and bool(places.element_type(items.parts))
    )


def _item_at(flow: Flow, items: Items, at: Int) -> Value:
    """Indexes a tuple or list display: through an array if the items fit one, or else by comparing the index."""
    if at.known is None and _fits_array(items) and (ty := places.element_type(items.parts)):
        array = ListType(ty, len(items.parts), is_fixed=True)
        found = places.read(flow, places.new_list(flow, replace(items, kind="list"), array), at)
        ints = [part for part in items.parts if isinstance(part, Int)]
        if isinstance(found, Int):
            found = integers.narrowed(found, min(it.lo for it in ints), max(it.hi for it in ints))
        return with_numpy(found, next(filter(None, map(numpy_type, items.parts)), None))
    cases = [(integer(index), items.parts[index]) for index in range(max(at.lo, 0), min(at.hi + 1, len(items.parts)))]
    return lookup(flow, at, cases, lambda: flow.fault("out_of_bounds", IndexError))


def lookup(flow: Flow, key: Value, cases: Sequence[tuple[Value, Value]], otherwise: Callable[[], Value]) -> Value:
    """Compiles a switch: returns the value of the first case that equals the key, or else that of `otherwise`."""

    def chain(found: Label) -> Value:
        for case, value in cases:
            flow.branch(comparisons.equal(flow, key, case), lambda value=value: flow.leave(found, value), lambda: NONE)  # type: ignore[misc]
        return otherwise()

    return flow.labelled(chain)


def normalized_index(flow: Flow, value: Value, index: Value, size: Int | None = None) -> Int:
    """Returns the index with the sequence's length, or `size`, added if it is negative, without a branch."""
    at = replace(numbers.as_index(flow, index), numpy=None)
    integers.check_size(flow, at)
    if at.lo >= 0:
        return at
    is_negative = integers.from_bool(flow, integers.compare(flow, "Lt", at, ZERO))
    shift = integers.binary(flow, "Mult", is_negative, size or length(flow, value))
    return integers.binary(flow, "Add", at, shift)


def counted_loop(flow: Flow, end: Callable[[], Int], most: int, body: Callable[[Int], object]) -> None:
    """Compiles a loop whose index runs from 0 to `end()`, which is evaluated before each iteration.

    `most` bounds the trip count. The loop has the form whose bounds `kernels/ir/src/analysis/ranges.rs` recognises.
    """
    counter = flow.assign(Local(USIZE), {"Use": const(USIZE, 0)})

    def head() -> Bool:
        limit = end()
        return Bool(flow.op("Lt", BOOL, counter, integers.operand(flow, limit, USIZE))) if limit.hi else FALSE

    def step() -> None:
        at = integers.narrowed(Int(flow.assign(Local(USIZE), {"Use": counter}), 0, U64.hi), 0, min(most, FUEL) - 1)
        flow.assign(counter, {"Op": [arith("Add", is_checked=False), [counter, const(USIZE, 1)]]})
        body(at)

    flow.trip_counts.append(most)
    try:
        flow.loop(head, step)
    finally:
        flow.trip_counts.pop()


def iterate(flow: Flow, value: Value, body: Consumer) -> None:
    """Compiles `body` for each element of the value, as a loop or unrolled."""
    value = as_sequence(flow, unwrap(flow, value, TypeError))
    if isinstance(value, Lazy) and value.kind == "generator":
        value.code.iterate(flow, value, body)
        return
    size, key = length(flow, value), flow.pin(value)

    def step(at: Int) -> None:
        body(element(flow, flow.usable(flow.variables[key]), at))

    if size.known is not None and _unrolls(value):
        flow.trip_counts.append(size.known)
        try:
            for at in range(size.known):
                step(integer(at))
        finally:
            flow.trip_counts.pop()
    elif not flow.library.first(lambda row: row.loop(flow, key, size, step)):
        # The length is read in each iteration, because the body may resize the list.
        counted_loop(flow, lambda: length(flow, flow.usable(flow.variables[key])), size.hi, step)
    flow.unpin(key)


def spread(flow: Flow, value: Value) -> list[Value]:
    """Returns each element of a sequence of a constant length, for `*value`."""
    value = as_sequence(flow, unwrap(flow, value, TypeError))
    size = None if kind_name(value) == "generator" else length(flow, value).known
    if size is None:
        flow.refuse(
            f"this {kind_name(value)} has no constant length; write the elements one by one, or use a list and `+`"
        )
    flow.spend(size)
    return [places.frozen(element(flow, value, integer(at))) for at in range(size)]


def _unrolls(value: Value) -> bool:
    """Returns whether a loop over the value is unrolled, which lets its elements differ in type."""
    if isinstance(value, Lazy):
        return any(map(_unrolls, value.parts))
    return isinstance(value, Items) and (len(value.parts) <= _UNROLLED_MAX or not _fits_array(value))


def survey(flow: Flow, produce: Callable[[Consumer], object]) -> tuple[list[Value], int]:
    """Returns the items that `produce` passes to its callback in a dry run, and how many there may be at run time."""
    found: list[Value] = []
    depth, most = len(flow.trip_counts), 0

    def note(item: Value) -> None:
        nonlocal most
        found.append(item)
        most = max(most, math.prod(flow.trip_counts[depth:]))

    flow.dry_run(lambda: produce(note))
    return found, most


def collect(flow: Flow, produce: Callable[[Consumer], object], least: int = 1, room: int | None = None) -> Value:
    """Returns a new list of the items that `produce` passes to its callback.

    A dry run finds the element type, and the capacity from the trip counts of the loops around the callback. Where
    those have no bound, the capacity is `room`, which the author has written.
    """
    found: list[Value] = []
    depth, capacity = len(flow.trip_counts), least

    def note(item: Value) -> None:
        nonlocal capacity
        found.append(item if isinstance(item, Maybe) and item.keeps_none else unwrap(flow, item))
        capacity = max(capacity, math.prod(flow.trip_counts[depth:]))

    # Within a dry run, only the list's type matters. A second pass would double the time for each level of nesting.
    if flow.is_dry:
        produce(note)
    else:
        flow.dry_run(lambda: produce(note))
    if not found:
        produce(note)
        return Items((), "list")
    element_type = packing.common_type(found)
    if element_type is None:
        flow.refuse(
            f"a list cannot hold {kind_name(found[-1])} here; give its elements one type, such as float or a record"
        )
    if (capacity := room if room and capacity > CAPACITY_MAX else capacity) > CAPACITY_MAX:
        flow.refuse(
            "this list has no known bound; loop over a list, or over a range with a constant end, or give the variable "
            "a capacity, as in `items: rf.Bounded[list[int], 8] = [...]`"
        )
    ty = ListType(element_type, capacity, is_fixed=False, is_plain=True, is_inferred=True)
    result = places.new_list(flow, Items((), "list"), ty)
    if not flow.is_dry:
        produce(lambda item: append(flow, result, item))
    return result


def append(flow: Flow, ref: Ref, item: Value) -> None:
    assert isinstance(ref.ty, ListType)
    stored = places.to_store(flow, item, ref, ref.ty.element)
    end = stored_length(flow, places.place(flow, ref), ref.ty.capacity)
    places.list_op(flow, ref, "Insert", integers.operand(flow, end, USIZE), stored)


def concatenated(flow: Flow, a: Value, b: Value) -> Value:
    def both(add: Consumer) -> None:
        iterate(flow, a, add)
        iterate(flow, b, add)

    return collect(flow, both, max(length(flow, a).hi + length(flow, b).hi, 1))


def to_list(flow: Flow, value: Value, room: int | None = None) -> Value:
    """Compiles `list(value)`."""
    if isinstance(value, Items):
        return Items(tuple(map(places.frozen, value.parts)), "list")
    return collect(flow, lambda add: iterate(flow, value, add), room=room)
