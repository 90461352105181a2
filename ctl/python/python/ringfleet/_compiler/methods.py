"""The methods of lists, strings, numbers and constant dicts."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from .._layouts import I64, U32, U64, USIZE, ListType
from . import aliases, calls, comparisons, expressions, integers, numbers, places, prelude, sequences
from .integers import ZERO
from .ir import Local, const
from .values import FALSE, NONE, Bool, Int, Items, Ref, Static, Text, Value, integer, kind_name

if TYPE_CHECKING:
    from .flow import Flow

_LAST = integer(-1)


def changeable(flow: Flow, value: Value, *, resizes: bool = False) -> Ref:
    value = expressions.present(flow, value)
    advice = "give the variable a capacity, as in `items: rf.Bounded[list[int], 8] = []`"
    if isinstance(value, Items) and value.kind != "tuple":
        flow.refuse(f"this list is a constant, or has no single type; to change a new list, {advice}")
    if not isinstance(value, Ref) or not isinstance(value.ty, ListType):
        flow.refuse(f"{kind_name(value)} cannot be changed; use a list in a field")
    if resizes and value.ty.is_fixed:
        flow.refuse(f"this list has a fixed length; {advice if value.ty.is_plain else 'declare it with rf.Bounded'}")
    return value


def _resized(flow: Flow, value: Value) -> Ref:
    ref = changeable(flow, value, resizes=True)
    aliases.will_change(flow, ref)
    return ref


def _grown(flow: Flow, value: Value) -> Ref:
    ref = _resized(flow, value)
    if isinstance(ref.ty, ListType) and ref.ty.is_inferred:
        flow.refuse("this list has no room to grow; give it a capacity, as in `items: rf.Bounded[list[int], 8] = ...`")
    return ref


def _will_move(flow: Flow, ref: Ref, first: Int, *, is_taken: bool = False) -> None:
    """The elements from `first` on are about to move or go."""
    aliases.will_replace(flow, ref.root, (*ref.steps, Int(None, first.lo, U64.hi)), is_taken=is_taken)


def _append(flow: Flow, items: Value, item: Value, /) -> Value:
    sequences.append(flow, _grown(flow, items), item)
    return NONE


def _insert(flow: Flow, items: Value, index: Value, item: Value, /) -> Value:
    ref = _grown(flow, items)
    assert isinstance(ref.ty, ListType)
    stored = places.to_store(flow, item, ref, ref.ty.element)
    # Unlike a slice's bound, CPython does not clamp an index beyond 63 bits.
    integers.fitted(flow, numbers.as_int(flow, index), I64)
    at = integers.clamped(flow, sequences.from_start(flow, ref, index), ZERO, sequences.length(flow, ref))
    _will_move(flow, ref, at)
    places.edit(flow, ref, "Insert", integers.operand(flow, at, USIZE), stored)
    return NONE


def _pop(flow: Flow, items: Value, index: Value = _LAST, /) -> Value:
    ref = _resized(flow, items)
    at = places.checked_index(flow, ref, sequences.from_start(flow, ref, index))
    taken = places.read(flow, ref, at)
    if isinstance(taken, Ref):
        taken = places.taken_out(flow, taken)
    _will_move(flow, ref, at, is_taken=True)
    places.edit(flow, ref, "Remove", integers.operand(flow, at, USIZE))
    return taken


def _clear(flow: Flow, items: Value, /) -> Value:
    ref = _resized(flow, items)
    _will_move(flow, ref, ZERO)
    places.edit(flow, ref, "Truncate", const(USIZE, 0))
    return NONE


def swap(flow: Flow, items: Value, a: Int, b: Int) -> Value:
    ref = changeable(flow, items)
    assert isinstance(ref.ty, ListType)
    aliases.will_change(flow, ref)
    _will_move(flow, ref, ZERO)
    first, second = (flow.put(Local(ref.ty.element), {"Load": places.place(flow, ref, at)}) for at in (a, b))
    for at, value in ((a, second), (b, first)):
        flow.emit({"Set": {"to": places.place(flow, ref, at), "value": {"Use": value}}})
    return NONE


def _affix(op: str) -> Callable[..., Value]:
    def test(flow: Flow, text: Text, affix: Value, /) -> Value:
        found = FALSE
        for part in affix.parts if isinstance(affix, Items) and affix.kind == "tuple" else [affix]:
            if not isinstance(part, Text):
                flow.refuse(f"a string is needed here, not {kind_name(part)}")
            found = comparisons.either(flow, found, Bool(comparisons.text_query(flow, op, text, part)))
        return found

    return test


def _bits(flow: Flow, op: str, value: Int) -> Int:
    size = integers.absolute(flow, Int(value.op, value.lo, value.hi, is_wide=True))
    return Int(flow.op(op, U32, integers.operand(flow, size, U64)), 0, 64)


def _get(flow: Flow, table: Static, key: Value, default: Value = NONE, /) -> Value:
    return sequences.lookup(flow, key, expressions.entries(flow, table.it), lambda: default)


def _inlined(function: Callable[..., Any]) -> Callable[..., Value]:
    return lambda flow, *arguments, **keywords: calls.inline(flow, function, list(arguments), keywords)


_SEQUENCE = {"index": _inlined(prelude.index), "count": _inlined(prelude.count)}
_METHODS: dict[str, dict[str, Callable[..., Value]]] = {
    "list": {
        "append": _append,
        "clear": _clear,
        "copy": lambda flow, items, /: sequences.listed(flow, items),
        "extend": _inlined(prelude.extend),
        "insert": _insert,
        "pop": _pop,
        "remove": _inlined(prelude.remove),
        "reverse": _inlined(prelude.reverse),
        "sort": _inlined(prelude.sort),
        **_SEQUENCE,
    },
    "tuple": _SEQUENCE,
    "str": {"startswith": _affix("StartsWith"), "endswith": _affix("EndsWith")},
    "int": {
        "bit_count": lambda flow, value, /: _bits(flow, "CountOnes", value),
        "bit_length": lambda flow, value, /: integers.binary(
            flow, "Sub", integer(64), _bits(flow, "LeadingZeros", value)
        ),
    },
    "float": {"is_integer": _inlined(prelude.is_integer)},
    "dict": {
        "get": _get,
        "items": lambda flow, table, /: expressions.lift(flow, tuple(table.it.items())),
        "keys": lambda flow, table, /: expressions.lift(flow, tuple(table.it)),
        "values": lambda flow, table, /: expressions.lift(flow, tuple(table.it.values())),
    },
}


def call(flow: Flow, subject: Value, name: str, arguments: list[Value], keywords: dict[str, Value]) -> Value:
    kind = kind_name(subject := expressions.present(flow, subject))
    known = _METHODS.get(kind, {})
    if name not in known:
        listed = f"; it can call {', '.join(sorted(known))}" if known else ""
        flow.refuse(f"a handler cannot call `{name}` on {kind}{listed}")
    if name in ("extend", "remove", "reverse", "sort"):
        changeable(flow, subject, resizes=name in ("extend", "remove"))
    return calls.invoke(flow, known[name], name, [subject, *arguments], keywords)
