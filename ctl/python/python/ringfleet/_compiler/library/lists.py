"""The methods and operators of lists and tuples."""

from __future__ import annotations

from typing import Any

from ..._layouts.types import CAPACITY_MAX, I64, U64, USIZE, ListType, describe
from .. import prelude
from ..core import aliases, integers, numbers, places, sequences, subscripts
from ..core.flow import Flow
from ..core.integers import ZERO
from ..core.ir import Block, Local, LocalId, Stmt, const
from ..core.table import Implementation, LibraryType, call_listed, inlined_call
from ..core.values import FALSE, NONE, Int, Items, Lazy, Ref, Value, integer, kind_name, map_refs, refs

_LAST = integer(-1)


def _before_resize(flow: Flow, value: Value) -> Ref:
    ref = subscripts.mutable_list(flow, value, resizes=True)
    aliases.before_mutation(flow, ref)
    return ref


def before_growth(flow: Flow, value: Value) -> Ref:
    ref = _before_resize(flow, value)
    if isinstance(ref.ty, ListType) and ref.ty.is_inferred:
        example = f"items: rf.Bounded[list[{describe(ref.ty.element)}], {places.with_room(ref.ty.capacity)}] = ..."
        flow.refuse(f"this list has no room to grow; give it a capacity, as in `{example}`")
    return ref


def _before_shift(flow: Flow, ref: Ref, first: Int, *, is_popped: bool = False) -> None:
    """Tells alias analysis that the elements from the index `first` on are about to move or be removed."""
    aliases.before_overwrite(flow, ref.root, (*ref.steps, Int(None, first.lo, U64.hi)), is_popped=is_popped)


def _append(flow: Flow, items: Value, item: Value, /) -> Value:
    sequences.append(flow, before_growth(flow, items), item)
    return NONE


def _insert(flow: Flow, items: Value, index: Value, item: Value, /) -> Value:
    ref = before_growth(flow, items)
    assert isinstance(ref.ty, ListType)
    stored = places.to_store(flow, item, ref, ref.ty.element)
    # CPython raises for an index beyond `i64` here, although it clamps the bounds of a slice.
    integers.checked_operand(flow, numbers.as_index(flow, index), I64)
    at = integers.clamped(flow, sequences.normalized_index(flow, ref, index), ZERO, sequences.length(flow, ref))
    _before_shift(flow, ref, at)
    places.list_op(flow, ref, "Insert", integers.operand(flow, at, USIZE), stored)
    return NONE


def _pop(flow: Flow, items: Value, index: Value = _LAST, /) -> Value:
    ref = _before_resize(flow, items)
    if flow.catches(IndexError):
        # CPython raises another error for an index beyond `i64`.
        integers.checked_operand(flow, numbers.as_index(flow, index), I64)
    at = places.checked_index(flow, ref, sequences.normalized_index(flow, ref, index))
    taken = map_refs(places.read(flow, ref, at), lambda it: places.popped(flow, it))
    _before_shift(flow, ref, at, is_popped=True)
    places.list_op(flow, ref, "Remove", integers.operand(flow, at, USIZE))
    return taken


def _clear(flow: Flow, items: Value, /) -> Value:
    ref = _before_resize(flow, items)
    _before_shift(flow, ref, ZERO)
    places.list_op(flow, ref, "Truncate", const(USIZE, 0))
    return NONE


def swap(flow: Flow, items: Value, a: Int, b: Int) -> Value:
    ref = subscripts.mutable_list(flow, items)
    assert isinstance(ref.ty, ListType)
    aliases.before_mutation(flow, ref)
    _before_shift(flow, ref, ZERO)
    first, second = (flow.assign(Local(ref.ty.element), {"Load": places.place(flow, ref, at)}) for at in (a, b))
    for at, value in ((a, second), (b, first)):
        flow.emit({"Set": {"to": places.place(flow, ref, at), "value": {"Use": value}}})
    return NONE


def _uses(it: object, place: dict[str, Any]) -> bool:
    """Returns whether a part of the IR has a place that may overlap this one."""
    match it:
        case {"root": LocalId() as root, "steps": list(steps)}:
            pairs = zip(steps, place["steps"], strict=False)
            return root == place["root"] and all(a.get("Field") == b.get("Field") for a, b in pairs)
        case Block(items=parts) | list(parts):
            return any(_uses(part, place) for part in parts)
        case Stmt() | dict():
            return _uses(it.kind if isinstance(it, Stmt) else list(it.values()), place)
    return isinstance(it, Local) and LocalId(it) == place["root"]


def _extend(flow: Flow, items: Ref, more: Value, /) -> Value:
    """CPython appends each item of a generator at once, which the generator or an `except` clause can observe."""
    is_observed = False
    if isinstance(more, Lazy) and more.kind == "generator":
        found: list[dict[str, Any]] = []
        flow.dry_run(lambda: found.append(places.place(flow, items)))
        code = flow.dry_run(lambda: sequences.iterate(flow, more, lambda _: None))
        is_observed = bool(flow.catchers) or _uses(code, found[0])
    return flow.inline(prelude.extend_stepwise if is_observed else prelude.extend, [items, more])


def sort(flow: Flow, items: Value, /, *, key: Value = NONE, reverse: Value = FALSE) -> Value:
    """CPython computes all keys before it moves an item. A failed comparison leaves an order that only it knows."""
    if flow.catchers and key != NONE:
        flow.inline(prelude.compute_keys, [items, key])
    with flow.uncaught():
        return flow.inline(prelude.sort, [items], {"key": key, "reverse": reverse})


_SEQUENCE = {"index": inlined_call(prelude.index), "count": inlined_call(prelude.count)}
METHODS: dict[str, Implementation] = {
    "append": _append,
    "clear": _clear,
    "copy": lambda flow, items, /: sequences.to_list(flow, items),
    "extend": _extend,
    "insert": _insert,
    "pop": _pop,
    "remove": inlined_call(prelude.remove),
    "reverse": inlined_call(prelude.reverse),
    "sort": sort,
    **_SEQUENCE,
}


def _call(flow: Flow, subject: Value, name: str, arguments: list[Value], keywords: dict[str, Value]) -> Value:
    if name in ("extend", "remove", "reverse", "sort") and kind_name(subject) == "list":
        subscripts.mutable_list(flow, subject, resizes=name in ("extend", "remove"))
    return call_listed(flow, subject, name, arguments, keywords)


def _binary(flow: Flow, name: str, a: Value, b: Value) -> Value | None:
    match name, a, b:
        case "Add", Items(), Items() if kind_name(a) == kind_name(b):
            return Items(a.parts + b.parts, "tuple" if a.kind == "tuple" else "list")
        case "Add", _, _ if kind_name(a) == kind_name(b) == "list":
            return sequences.concatenated(flow, a, b)
        case ("Mult", Items() as items, Int(known=int(count))) | ("Mult", Int(known=int(count)), Items() as items) if (
            count <= CAPACITY_MAX
        ):
            flow.spend(len(items.parts) * max(count, 0) // 4)
            # The result holds each inner list or record several times, so no copy of a record may be elided.
            for ref in refs(items):
                ref.root.initializer = None
            return Items(tuple(map(places.frozen, items.parts)) * count, "tuple" if items.kind == "tuple" else "list")
    return None


def _binary_advice(name: str, a: Value, b: Value) -> str | None:
    has_list = "list" in (kind_name(a), kind_name(b))
    return "add two lists, or repeat one a constant number of times" if has_list else None


def _in_place(flow: Flow, name: str, items: Value, more: Value) -> bool:
    if kind_name(items) != "list":
        return False
    # With an array, NumPy's own operator would take over.
    if name != "Add" or flow.type_of(more).is_elementwise:
        flow.refuse("a list supports only `+=`, and not with an array; write a loop")
    flow.inline(prelude.extend, [subscripts.mutable_list(flow, items, resizes=True), more])
    return True


LISTS = LibraryType(
    holds=lambda it: kind_name(it) in ("list", "tuple"),
    methods=lambda it: METHODS if kind_name(it) == "list" else _SEQUENCE,
    call_method=_call,
    in_place=_in_place,
    binary=_binary,
    binary_advice=_binary_advice,
    iterating_methods=("extend", "sort"),
)
