"""Comparisons, indices, slices and methods of strings. Positions count bytes, so they fault unless text is ASCII."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from typing import Any, cast

from ...._layouts.key_types import text_hash
from ...._layouts.types import BOOL, I8, U8, USIZE, ListType, TextType
from ... import prelude
from ...core import comparisons, constants, integers, numbers, places, sequences, subscripts
from ...core.flow import Flow
from ...core.frames import Consumer
from ...core.integers import ONE, ZERO
from ...core.ir import Local, LocalId, const, place_of, zeroes
from ...core.optionals import unwrap, with_each_none
from ...core.values import (
    FALSE,
    NONE,
    TRUE,
    Bool,
    EnumMember,
    Int,
    Items,
    Lazy,
    Maybe,
    Text,
    Value,
    boolean,
    floating,
    integer,
    is_slice,
    kind_name,
)
from ...syntax import calls
from . import prelude_strings as inlined

# The longest result of `replace` and `join`.
_BYTES_MAX = 4096
# `split` has room for the parts that fit so many bytes, and for this many in any case.
_SPLIT_BYTES, _PARTS_LEAST = 8192, 16


def as_text(flow: Flow, value: Value) -> Text:
    value = unwrap(flow, value)
    if isinstance(value, EnumMember) and issubclass(value.ty.cls, str):
        value = constants.member_value(flow, value)
    if not isinstance(value, Text):
        flow.refuse(f"a string is needed here, not {kind_name(value)}; pass a string, such as an f-string")
    return value


def text_bytes(flow: Flow, text: Text) -> Int:
    return (
        sequences.stored_length(flow, place_of(text.op), text.capacity)
        if isinstance(text.op, Local)
        else integer(len(text.known.encode()))
    )


def text_byte(flow: Flow, text: Text, at: Int) -> Int:
    local = text.op if isinstance(text.op, Local) else flow.assign(Local(text.op.ty), {"Use": text.op})
    place = {"root": LocalId(local), "steps": [{"Index": integers.operand(flow, at, USIZE)}]}
    return Int(flow.assign(Local(U8), {"Load": place}), 0, U8.hi)


def _query(flow: Flow, op: str, a: Text, b: Text) -> Local:
    """Emits `Compare`, `Contains`, `StartsWith` or `EndsWith` on two strings, and returns the result's local."""
    result = Local(I8 if op == "Compare" else BOOL)
    on = a.op if isinstance(a.op, Local) else flow.assign(Local(a.op.ty), {"Use": a.op})
    flow.emit({"Bounded": {"op": op, "on": place_of(on), "args": [b.op], "to": LocalId(result)}})
    return result


def compare(flow: Flow, name: str, a: Value, b: Value) -> Bool | None:
    """Compares two strings. Returns None for any other operands."""
    if not isinstance(a, Text) or not isinstance(b, Text):
        return None
    if a.known is not None and b.known is not None:
        return boolean(integers.COMPARISONS[name](a.known, b.known))
    return integers.compare(flow, name, Int(_query(flow, "Compare", a, b), -1, 1), ZERO)


def contains(flow: Flow, item: Value, text: Text) -> Bool:
    if not isinstance(part := unwrap(flow, item, TypeError), Text):
        flow.refuse(f"a string can contain only a string, not {kind_name(part)}; write a string before `in`")
    return Bool(_query(flow, "Contains", text, part))


def _affix(op: str) -> Callable[..., Value]:
    """Returns the implementation of `startswith` or `endswith`."""

    def test(flow: Flow, text: Text, affix: Value, /) -> Value:
        found = FALSE
        for part in affix.parts if isinstance(affix, Items) and affix.kind == "tuple" else [affix]:
            if not isinstance(part, Text):
                flow.refuse(f"a string is needed here, not {kind_name(part)}; pass a string, or a tuple of strings")
            found = comparisons.logical_or(flow, found, Bool(_query(flow, op, text, part)))
        return found

    return test


def hashed(flow: Flow, value: Value) -> Value:
    """Returns the 64-bit FNV-1a hash of a text, and any other value unchanged."""
    inner = value.value if isinstance(value, Maybe) else value
    if not isinstance(inner, Text) and not (isinstance(inner, EnumMember) and issubclass(inner.ty.cls, str)):
        return value
    text = as_text(flow, value)
    return flow.inline(inlined.fnv1a, [text]) if text.known is None else integer(text_hash(text.known))


def characters(flow: Flow, text: Text) -> Lazy:
    """Returns a string as a sequence, whose parts are the text and its length."""
    if text.known is not None and text.known.isascii():
        return Lazy("characters", (text, integer(len(text.known))))
    return Lazy("characters", (text, flow.inline(inlined.ascii_length, [text])))


def _built(flow: Flow, count: Int, byte: Callable[[Int], Value]) -> Text:
    """Returns a new text of `count` bytes, each of which `byte` gives by its position."""
    ty = TextType(max(1, count.hi))
    result = flow.assign(Local(ty), {"Use": const(ty, " " * ty.capacity)})

    def store(at: Int) -> None:
        value = integers.operand(flow, numbers.as_int(flow, byte(at)), U8)
        place = {"root": LocalId(result), "steps": [{"Index": integers.operand(flow, at, USIZE)}]}
        flow.emit({"Set": {"to": place, "value": {"Use": value}}})

    if count.known == 1:
        store(ZERO)
    else:
        sequences.counted_loop(flow, lambda: count, count.hi, store)
        length = integers.operand(flow, count, USIZE)
        flow.emit({"Bounded": {"op": "Truncate", "on": place_of(result), "args": [length], "to": None}})
    return Text(result)


def character(flow: Flow, sequence: Lazy, at: Int) -> Value:
    text = cast(Text, sequence.parts[0])
    if text.known is not None and at.known is not None and 0 <= at.known < len(text.known):
        return constants.lift(flow, text.known[at.known])
    return _built(flow, ONE, lambda _: text_byte(flow, text, at))


def subscript(flow: Flow, text: Text, index: Value) -> Value:
    if is_slice(index):
        sequence = characters(flow, text)
        return _picked(flow, text, subscripts.slice_indices(flow, sequences.length(flow, sequence), index))
    at = numbers.as_index(flow, index)
    return flow.inline(inlined.character_at, [characters(flow, text), at])


def _picked(flow: Flow, text: Text, indices: Lazy) -> Value:
    """Returns the text of the characters at a range of indices."""
    start, count, step, _ = (numbers.as_int(flow, it) for it in indices.parts)
    if None not in (text.known, start.known, count.known):
        return constants.lift(flow, "".join(text.known[start.lo + at * step.lo] for at in range(count.lo)))
    return _built(
        flow,
        integers.narrowed(count, 0, text.capacity),
        lambda at: text_byte(flow, text, numbers.as_int(flow, sequences.element(flow, indices, at))),
    )


def _substring(flow: Flow, text: Text, start: Int, end: Int) -> Value:
    start, end = (integers.narrowed(it, 0, text.capacity) for it in (start, end))
    count = integers.narrowed(integers.binary(flow, "Sub", end, start), 0, text.capacity)
    return _built(flow, count, lambda at: text_byte(flow, text, integers.binary(flow, "Add", start, at)))


def _mapped(flow: Flow, text: Text, function: Value) -> Value:
    size = numbers.as_int(flow, characters(flow, text).parts[1])
    return _built(flow, size, lambda at: calls.apply(flow, function, [text, at], {}))


def _buffer(flow: Flow, size: Int) -> Text:
    ty = TextType(min(max(1, size.hi), _BYTES_MAX))
    return Text(flow.assign(Local(ty), {"Use": zeroes(ty)}))


def _push(flow: Flow, buffer: Text, text: Text) -> Value:
    flow.emit({"Bounded": {"op": "Append", "on": place_of(cast(Local, buffer.op)), "args": [text.op], "to": None}})
    return NONE


def _parts_list(flow: Flow, text: Text, maxsplit: Int) -> Value:
    most = min(text.capacity, maxsplit.hi if maxsplit.lo >= 0 else text.capacity) + 1
    room = max(_PARTS_LEAST, _SPLIT_BYTES // (text.capacity + 2))
    ty = ListType(TextType(text.capacity), min(most, room), is_fixed=False, is_plain=True)
    return places.value_of(flow, flow.assign(Local(ty), {"Use": zeroes(ty)}))


def _join(flow: Flow, separator: Text, items: Value, /) -> Value:
    def produce(add: Consumer) -> None:
        sequences.iterate(flow, items, lambda it: add(as_text(flow, it)))

    found, most = sequences.survey(flow, produce)
    widest = max((cast(Text, it).capacity for it in found), default=0)
    result = _buffer(flow, integer(most * (widest + text_bytes(flow, separator).hi)))
    is_later = flow.assign(Local(BOOL), {"Use": FALSE.op})

    def add(item: Value) -> None:
        flow.branch(Bool(is_later), lambda: _push(flow, result, separator), lambda: NONE)
        flow.assign(is_later, {"Use": TRUE.op})
        _push(flow, result, cast(Text, item))

    produce(add)
    return result


def _method(name: str, function: Callable[..., Any]) -> Callable[..., Value]:
    """Returns a method that inlines `function`, or that CPython evaluates if all is constant."""
    wanted = [it.annotation for it in inspect.signature(function).parameters.values()]

    def typed(flow: Flow, value: Value, annotation: object) -> Value:
        if value == NONE and annotation not in (str, int):
            return value
        if annotation in (str, int):
            value = unwrap(flow, value, TypeError)
        elif isinstance(value, Maybe):
            return replace(value, value=typed(flow, value.value, annotation))
        return as_text(flow, value) if annotation in (str, str | None) else numbers.as_int(flow, value)

    def method(flow: Flow, *arguments: Value, **keywords: Value) -> Value:
        known = [getattr(it, "known", None) for it in arguments]
        if not keywords and None not in known:
            with suppress(TypeError, ValueError, OverflowError):
                result = constants.lift(flow, getattr(str, name)(*known))
                return Items(result.parts, "list") if kind_name(result) == "list" else result  # type: ignore[union-attr]
        given = [typed(flow, *it) for it in zip(arguments, wanted, strict=False)] + list(arguments[len(wanted) :])
        named = {key: typed(flow, it, function.__annotations__.get(key)) for key, it in keywords.items()}

        def call(*values: Value) -> Value:
            by_name = dict(zip(named, values[len(given) :], strict=True))
            return flow.inline(function, list(values[: len(given)]), by_name)

        return with_each_none(flow, [*given, *named.values()], call)

    return method


_NAMES = """capitalize casefold center count find index isalnum isalpha isascii isdecimal isdigit islower isnumeric
isspace isupper ljust lower lstrip partition removeprefix removesuffix replace rfind rindex rjust rpartition rsplit rstrip
split strip swapcase title upper zfill"""
METHODS = {
    **{name: _method(name, getattr(inlined, name)) for name in _NAMES.split()},
    "endswith": _affix("EndsWith"),
    "join": _join,
    "startswith": _affix("StartsWith"),
}

FUNCTIONS: dict[Any, Callable[..., Value]] = {
    ord: lambda flow, text, /: flow.inline(inlined.code, [as_text(flow, unwrap(flow, text, TypeError))]),
    prelude.byte_at: text_byte,
    prelude.byte_count: text_bytes,
    inlined.buffer: _buffer,
    inlined.element: character,
    inlined.mapped: _mapped,
    inlined.parts_list: _parts_list,
    inlined.push: _push,
    inlined.substring: _substring,
}


def length(flow: Flow, text: Text) -> Value:
    return flow.inline(prelude.characters, [text]) if text.known is None else integer(len(text.known))


def to_float(flow: Flow, text: Text) -> Value:
    with suppress(TypeError, ValueError):
        return floating(float(text.known))
    return flow.inline(inlined.parsed_float, [text])
