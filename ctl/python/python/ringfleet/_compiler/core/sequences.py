"""Lengths, indices, slices, iteration and comprehensions."""

from __future__ import annotations

import ast
import math
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import TYPE_CHECKING

from ..._layouts.composites import DictType, KeyedType
from ..._layouts.types import BOOL, CAPACITY_MAX, U8, U64, USIZE, ListType
from ..library import context
from ..library.arrays import ndarrays, numpy_values
from ..library.containers import keyed
from ..library.text import strings
from ..syntax import expressions, generators, objects, statements
from . import aliases, comparisons, integers, numbers, packing, places
from .frames import Frame
from .integers import ONE, ZERO
from .ir import Local, LocalId, arith, const, place_of
from .liveness import assigned
from .values import (
    FALSE,
    NONE,
    TRUE,
    Bool,
    EnumMember,
    Float,
    Int,
    Items,
    Lazy,
    Maybe,
    Ref,
    Static,
    TableRows,
    Text,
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


def _stored_length(flow: Flow, place: object, capacity: int) -> Int:
    result = Local(USIZE)
    flow.emit({"Bounded": {"op": "Len", "on": place, "args": [], "to": LocalId(result)}})
    return Int(result, 0, capacity)


def text_bytes(flow: Flow, text: Text) -> Int:
    return (
        _stored_length(flow, place_of(text.op), text.capacity)
        if isinstance(text.op, Local)
        else integer(len(text.known.encode()))
    )


def text_byte(flow: Flow, text: Text, at: Int) -> Int:
    local = text.op if isinstance(text.op, Local) else flow.assign(Local(text.op.ty), {"Use": text.op})
    place = {"root": LocalId(local), "steps": [{"Index": integers.operand(flow, at, USIZE)}]}
    return Int(flow.assign(Local(U8), {"Load": place}), 0, U8.hi)


def length(flow: Flow, value: Value) -> Int:
    match value := expressions.unwrap(flow, value, TypeError):
        case Items():
            return integer(len(value.parts))
        case Ref(ty=ListType() as ty):
            aliases.check_read(flow, value)
            return integer(ty.capacity) if ty.is_fixed else _stored_length(flow, places.place(flow, value), ty.capacity)
        case TableRows():
            return context.row_count(flow, value)
        case Ref(ty=KeyedType()):
            return keyed.length(flow, value)
        case Lazy(kind="range" | "reversed" | "characters"):
            return numbers.as_int(flow, value.parts[1])
        case Lazy(kind="ndarray"):
            return numpy_values.length(value)
        case Lazy(kind="enumerate" | "iter" | "dict_keys" | "dict_values" | "dict_items"):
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
    match value := expressions.unwrap(flow, value):
        case Ref(ty=KeyedType()) | Lazy(kind="dict_keys" | "dict_values" | "dict_items"):
            return keyed.element(flow, value, at)
        case Ref():
            return places.read(flow, value, at)
        case Lazy(kind="characters"):
            return strings.character(flow, value, at)
        case Lazy(kind="iter"):
            return element(flow, value.parts[0], at)
        case TableRows():
            if flow.catches(IndexError):
                check_index(flow, at, length(flow, value))
            return context.row(flow, value, at)
        case Lazy(kind="ndarray"):
            return numpy_values.element(flow, value, at)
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


def subscript(flow: Flow, value: Value, index: Value) -> Value:
    value = expressions.unwrap(flow, value, TypeError)
    if item := objects.call_special(flow, value, "__getitem__", index):
        return item
    bounds = index if isinstance(index, Lazy) and index.kind == "slice" else None
    if ndarrays.is_array(value):
        constant = bounds and isinstance(value, Lazy) and numpy_values.sliced(flow, value, bounds)
        return constant or ndarrays.subscript(flow, value, index)
    if bounds:
        return _sliced(flow, value, bounds)
    match value:
        case Static(obj=dict() as table):
            entries = expressions.dict_entries(flow, table)
            return lookup(flow, index, entries, lambda: flow.fault("out_of_bounds", KeyError))
        case Items() | Ref(ty=ListType()) | TableRows():
            return element(flow, value, normalized_index(flow, value, index))
        case Ref(ty=DictType()):
            return keyed.find_for_reading(flow, value, index)[1]
        case Text():
            return strings.subscript(flow, value, index)
    flow.refuse(f"{kind_name(value)} cannot be indexed; use a list, a tuple or a dict")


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
            return default if it == NONE else integers.clamped(flow, normalized_index(flow, NONE, it, size), low, high)

        return numbers.as_int(flow, expressions.with_each_none(flow, [bound], of))

    first, end = map(position, bounds.parts[:2], (low, high) if step.lo > 0 else (high, low))
    return new_range(flow, first, end, step)


def _sliced(flow: Flow, value: Value, bounds: Lazy) -> Value:
    if isinstance(value, Items) and not any(isinstance(it, Maybe) for it in bounds.parts):
        ends = [None if it == NONE else numbers.as_int(flow, it).known for it in bounds.parts[:2]]
        if ends.count(None) == bounds.parts[:2].count(NONE):
            parts = value.parts[ends[0] : ends[1] : _step(flow, bounds)]
            return Items(parts, "tuple" if value.kind == "tuple" else "list")
    characters = strings.characters(flow, value) if isinstance(value, Text) else None
    if kind_name(value := characters or value) not in ("list", "characters"):
        flow.refuse(
            f"{kind_name(value)} cannot be sliced" + " by variables" * isinstance(value, Items) + "; use a list"
        )
    indices = slice_indices(flow, length(flow, value), bounds)
    if characters:
        return strings.picked(flow, characters, indices)
    return collect(
        flow, lambda add: iterate(flow, indices, lambda at: add(element(flow, value, numbers.as_int(flow, at))))
    )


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


def iterate(flow: Flow, value: Value, body: Callable[[Value], object]) -> None:
    """Compiles `body` for each element of the value, as a loop or unrolled."""
    value = expressions.as_sequence(flow, expressions.unwrap(flow, value, TypeError))
    if isinstance(value, Lazy) and isinstance(value.code, generators.Suspended):
        return generators.iterate(flow, value, body)
    if isinstance(value, Lazy) and value.kind == "generator":
        return generate(flow, value, body, expressions.evaluate)
    size, key = length(flow, value), flow.pin(value)
    if size.known is not None and _unrolls(value):
        flow.trip_counts.append(size.known)
        try:
            for at in range(size.known):
                body(element(flow, flow.usable(flow.variables[key]), integer(at)))
        finally:
            flow.trip_counts.pop()
    else:

        def step(at: Int) -> None:
            keyed.note_step(flow, key, at, size)
            body(element(flow, flow.usable(flow.variables[key]), at))

        # The length is read in each iteration, because the body may resize the list.
        keyed.watch(flow, key)
        counted_loop(flow, lambda: length(flow, keyed.watched(flow, key, size)), size.hi, step)
        keyed.unwatch(flow, key)
    flow.unpin(key)


def spread(flow: Flow, value: Value) -> list[Value]:
    """Returns each element of a sequence of a constant length, for `*value`."""
    value = expressions.as_sequence(flow, expressions.unwrap(flow, value, TypeError))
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


@contextmanager
def scope(flow: Flow, parent: Frame, node: ast.expr, names: set[str]) -> Iterator[Frame]:
    """Yields the frame of a comprehension or lambda, and removes the frame's variables afterwards."""
    frame = Frame(next(flow.serials), parent.function, parent.source, node, names, parent.is_prelude, parent)
    yield frame
    flow.end_scope(frame.serial)


def generator(flow: Flow, node: ast.GeneratorExp | ast.ListComp) -> Lazy:
    """Returns a lazy generator. As in CPython, its outermost iterable is evaluated at once."""
    return Lazy("generator", (expressions.iterable(flow, node.generators[0].iter),), (node, flow.frame))


def generate(
    flow: Flow, lazy: Lazy, body: Callable[[Value], object], element: Callable[[Flow, ast.expr], Value]
) -> None:
    """Compiles a generator's clauses as nested loops, with `body` inlined where the generator yields an `element`."""
    node, parent = lazy.code
    names = {name for clause in node.generators for name in assigned(clause.target)}

    def clauses(frame: Frame, at: int) -> Value:
        if at == len(node.generators):
            with flow.inside(frame):
                item = element(flow, node.elt)
            body(item)
            return NONE
        clause = node.generators[at]

        def each(item: Value) -> None:
            with flow.inside(frame):
                statements.assign(flow, clause.target, item)
                passes = (
                    expressions.condition(flow, ast.copy_location(ast.BoolOp(ast.And(), clause.ifs), node))
                    if clause.ifs
                    else TRUE
                )
            flow.branch(passes, lambda: clauses(frame, at + 1), lambda: NONE)
            for name in assigned(clause.target):
                flow.variables.pop((frame.serial, name), None)

        with flow.inside(frame):
            items = expressions.iterable(flow, clause.iter) if at else lazy.parts[0]
        iterate(flow, items, each)
        return NONE

    with scope(flow, parent, node, names) as inner:
        clauses(inner, 0)


def collect(
    flow: Flow, produce: Callable[[Callable[[Value], object]], object], least: int = 1, room: int | None = None
) -> Value:
    """Returns a new list of the items that `produce` passes to its callback.

    A dry run finds the element type, and the capacity from the trip counts of the loops around the callback. Where
    those have no bound, the capacity is `room`, which the author has written.
    """
    found: list[Value] = []
    depth, capacity = len(flow.trip_counts), least

    def note(item: Value) -> None:
        nonlocal capacity
        found.append(item if isinstance(item, Maybe) and item.keeps_none else expressions.unwrap(flow, item))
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
    end = _stored_length(flow, places.place(flow, ref), ref.ty.capacity)
    places.list_op(flow, ref, "Insert", integers.operand(flow, end, USIZE), stored)


def concatenated(flow: Flow, a: Value, b: Value) -> Value:
    def both(add: Callable[[Value], object]) -> None:
        iterate(flow, a, add)
        iterate(flow, b, add)

    return collect(flow, both, max(length(flow, a).hi + length(flow, b).hi, 1))


def to_list(flow: Flow, value: Value, room: int | None = None) -> Value:
    """Compiles `list(value)`."""
    if isinstance(value, Items):
        return Items(tuple(map(places.frozen, value.parts)), "list")
    return collect(flow, lambda add: iterate(flow, value, add), room=room)
