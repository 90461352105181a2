"""The methods of lists, strings, numbers and constant dicts."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from ..._layouts.types import I64, U32, U64, USIZE, ListType, describe
from .. import prelude
from ..core import aliases, comparisons, integers, numbers, places, sequences
from ..core.integers import ZERO
from ..core.ir import Block, Local, LocalId, Stmt, const
from ..core.values import (
    FALSE,
    NONE,
    Bool,
    Int,
    Items,
    Lazy,
    Ref,
    Static,
    Text,
    Time,
    Value,
    integer,
    kind_name,
    map_refs,
)
from ..syntax import calls, expressions
from .arrays import array_functions, ndarrays
from .containers import container_methods
from .text import formats, strings
from .times import datetimes

if TYPE_CHECKING:
    from ..core.flow import Flow

_LAST = integer(-1)


def mutable_list(flow: Flow, value: Value, *, resizes: bool = False) -> Ref:
    """Returns the value as a reference to a list that may be mutated or, with `resizes`, resized. Refuses any other."""
    value = expressions.unwrap(flow, value)
    container_methods.refuse_constant(flow, value)
    advice = "give the variable a capacity, as in `items: rf.Bounded[list[int], 8] = []`"
    if isinstance(value, Items) and value.kind != "tuple":
        flow.refuse(f"this list is a constant, or has no single type; to change a new list, {advice}")
    if not isinstance(value, Ref) or not isinstance(value.ty, ListType):
        flow.refuse(f"{kind_name(value)} cannot be changed; use a list in a field")
    if resizes and value.ty.is_fixed:
        flow.refuse(f"this list has a fixed length; {advice if value.ty.is_plain else 'declare it with rf.Bounded'}")
    return value


def _before_resize(flow: Flow, value: Value) -> Ref:
    ref = mutable_list(flow, value, resizes=True)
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
    ref = mutable_list(flow, items)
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
    return calls.inline(flow, prelude.extend_stepwise if is_observed else prelude.extend, [items, more])


def sort(flow: Flow, items: Value, /, *, key: Value = NONE, reverse: Value = FALSE) -> Value:
    """CPython computes all keys before it moves an item. A failed comparison leaves an order that only it knows."""
    if flow.catchers and key != NONE:
        calls.inline(flow, prelude.compute_keys, [items, key])
    with flow.uncaught():
        return calls.inline(flow, prelude.sort, [items], {"key": key, "reverse": reverse})


def _affix(op: str) -> Callable[..., Value]:
    """Returns the implementation of `startswith` or `endswith`."""

    def test(flow: Flow, text: Text, affix: Value, /) -> Value:
        found = FALSE
        for part in affix.parts if isinstance(affix, Items) and affix.kind == "tuple" else [affix]:
            if not isinstance(part, Text):
                flow.refuse(f"a string is needed here, not {kind_name(part)}; pass a string, or a tuple of strings")
            found = comparisons.logical_or(flow, found, Bool(comparisons.text_query(flow, op, text, part)))
        return found

    return test


def _bits(flow: Flow, op: str, value: Int) -> Int:
    """Applies a bit-counting operation to the integer's magnitude."""
    size = integers.absolute(flow, Int(value.op, value.lo, value.hi, is_wide=True))
    return Int(flow.op(op, U32, integers.operand(flow, size, U64)), 0, 64)


def _get(flow: Flow, table: Static, key: Value, default: Value = NONE, /) -> Value:
    return sequences.lookup(flow, key, expressions.dict_entries(flow, table.obj), lambda: default)


def _inlined(function: Callable[..., Any]) -> Callable[..., Value]:
    return lambda flow, *arguments, **keywords: calls.inline(flow, function, list(arguments), keywords)


_SEQUENCE = {"index": _inlined(prelude.index), "count": _inlined(prelude.count)}
_METHODS: dict[str, dict[str, Callable[..., Value]]] = {
    "list": {
        "append": _append,
        "clear": _clear,
        "copy": lambda flow, items, /: sequences.to_list(flow, items),
        "extend": _extend,
        "insert": _insert,
        "pop": _pop,
        "remove": _inlined(prelude.remove),
        "reverse": _inlined(prelude.reverse),
        "sort": sort,
        **_SEQUENCE,
    },
    "tuple": _SEQUENCE,
    "str": {
        "startswith": _affix("StartsWith"),
        "endswith": _affix("EndsWith"),
        "format": lambda flow, *arguments, **keywords: formats.filled(flow, *arguments, **keywords),
    },
    "int": {
        "bit_count": lambda flow, value, /: _bits(flow, "CountOnes", value),
        "bit_length": lambda flow, value, /: integers.binary(
            flow, "Sub", integer(64), _bits(flow, "LeadingZeros", value)
        ),
    },
    "float": {"is_integer": _inlined(prelude.is_integer)},
    "dict": {
        "get": _get,
        "items": lambda flow, table, /: expressions.lift(flow, tuple(table.obj.items())),
        "keys": lambda flow, table, /: expressions.lift(flow, tuple(table.obj)),
        "values": lambda flow, table, /: expressions.lift(flow, tuple(table.obj.values())),
    },
}


def of_lists(name: str) -> Callable[..., Value]:
    return _METHODS["list"][name]


def call(flow: Flow, subject: Value, name: str, arguments: list[Value], keywords: dict[str, Value]) -> Value:
    kind = kind_name(subject := expressions.unwrap(flow, subject))
    if container_methods.has_methods(subject, name):
        return container_methods.call(flow, subject, name, arguments, keywords)
    known = datetimes.METHODS.get(kind, {}) if isinstance(subject, Time) else _METHODS.get(kind, {})
    known = known | strings.METHODS if isinstance(subject, Text) else known
    known = array_functions.METHODS if ndarrays.is_array(subject) else known
    if name not in known:
        advice = (
            f"it can call {', '.join(sorted(known))}" if known else "write a loop, or compute a constant in the module"
        )
        flow.refuse(f"a handler cannot call `{name}` on {kind}; {advice}")
    if name in ("extend", "remove", "reverse", "sort") and kind == "list":
        mutable_list(flow, subject, resizes=name in ("extend", "remove"))
    return calls.invoke(flow, known[name], name, [subject, *arguments], keywords)
