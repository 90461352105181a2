"""Indices, slices and methods of strings. They count bytes, so they fault on text that is not ASCII."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Any, cast

from ...._actors.decorators import key_hash
from ...._layouts.key_types import text_hash
from ...._layouts.types import BOOL, U8, USIZE, ListType, TextType
from ...core import integers, numbers, places, sequences
from ...core.integers import ONE, ZERO
from ...core.ir import Local, LocalId, const, place_of, zeroes
from ...core.values import FALSE, NONE, TRUE, Bool, EnumMember, Int, Items, Lazy, Maybe, Text, Value, integer, kind_name
from ...syntax import calls, expressions
from .. import keys
from ..containers import builders
from . import prelude_strings as inlined

if TYPE_CHECKING:
    from ...core.flow import Flow

# The longest result of `replace` and `join`.
_BYTES_MAX = 4096
# `split` has room for the parts that fit so many bytes, and for this many in any case.
_SPLIT_BYTES, _PARTS_LEAST = 8192, 16


def as_text(flow: Flow, value: Value) -> Text:
    value = expressions.unwrap(flow, value)
    if isinstance(value, EnumMember) and issubclass(value.ty.cls, str):
        value = expressions.member_value(flow, value)
    if not isinstance(value, Text):
        flow.refuse(f"a string is needed here, not {kind_name(value)}; pass a string, such as an f-string")
    return value


def hashed(flow: Flow, value: Value) -> Value:
    """Returns the 64-bit FNV-1a hash of a text, and any other value unchanged."""
    inner = value.value if isinstance(value, Maybe) else value
    if not isinstance(inner, Text) and not (isinstance(inner, EnumMember) and issubclass(inner.ty.cls, str)):
        return value
    text = as_text(flow, value)
    return calls.inline(flow, inlined.fnv1a, [text]) if text.known is None else integer(text_hash(text.known))


def characters(flow: Flow, text: Text) -> Lazy:
    """Returns a string as a sequence, whose parts are the text and its length."""
    if text.known is not None and text.known.isascii():
        return Lazy("characters", (text, integer(len(text.known))))
    return Lazy("characters", (text, calls.inline(flow, inlined.ascii_length, [text])))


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
        return expressions.lift(flow, text.known[at.known])
    return _built(flow, ONE, lambda _: sequences.text_byte(flow, text, at))


def subscript(flow: Flow, text: Text, index: Value) -> Value:
    at = numbers.as_index(flow, index)
    return calls.inline(flow, inlined.character_at, [characters(flow, text), at])


def picked(flow: Flow, sequence: Lazy, indices: Lazy) -> Value:
    """Returns the text of the characters at a range of indices."""
    text = cast(Text, sequence.parts[0])
    start, count, step, _ = (numbers.as_int(flow, it) for it in indices.parts)
    if None not in (text.known, start.known, count.known):
        return expressions.lift(flow, "".join(text.known[start.lo + at * step.lo] for at in range(count.lo)))
    return _built(
        flow,
        integers.narrowed(count, 0, text.capacity),
        lambda at: sequences.text_byte(flow, text, numbers.as_int(flow, sequences.element(flow, indices, at))),
    )


def _substring(flow: Flow, text: Text, start: Int, end: Int) -> Value:
    start, end = (integers.narrowed(it, 0, text.capacity) for it in (start, end))
    count = integers.narrowed(integers.binary(flow, "Sub", end, start), 0, text.capacity)
    return _built(flow, count, lambda at: sequences.text_byte(flow, text, integers.binary(flow, "Add", start, at)))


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
    def produce(add: Callable[[Value], object]) -> None:
        sequences.iterate(flow, items, lambda it: add(as_text(flow, it)))

    found, most = builders.survey(flow, produce)
    widest = max((cast(Text, it).capacity for it in found), default=0)
    result = _buffer(flow, integer(most * (widest + sequences.text_bytes(flow, separator).hi)))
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
            value = expressions.unwrap(flow, value, TypeError)
        elif isinstance(value, Maybe):
            return replace(value, value=typed(flow, value.value, annotation))
        return as_text(flow, value) if annotation in (str, str | None) else numbers.as_int(flow, value)

    def method(flow: Flow, *arguments: Value, **keywords: Value) -> Value:
        known = [getattr(it, "known", None) for it in arguments]
        if not keywords and None not in known:
            with suppress(TypeError, ValueError, OverflowError):
                result = expressions.lift(flow, getattr(str, name)(*known))
                return Items(result.parts, "list") if kind_name(result) == "list" else result  # type: ignore[union-attr]
        given = [typed(flow, *it) for it in zip(arguments, wanted, strict=False)] + list(arguments[len(wanted) :])
        named = {key: typed(flow, it, function.__annotations__.get(key)) for key, it in keywords.items()}

        def call(*values: Value) -> Value:
            by_name = dict(zip(named, values[len(given) :], strict=True))
            return calls.inline(flow, function, list(values[: len(given)]), by_name)

        return expressions.with_each_none(flow, [*given, *named.values()], call)

    return method


_NAMES = """capitalize casefold center count find index isalnum isalpha isascii isdecimal isdigit islower isnumeric
isspace isupper ljust lower lstrip partition removeprefix removesuffix replace rfind rindex rjust rpartition rsplit rstrip
split strip swapcase title upper zfill"""
METHODS = {**{name: _method(name, getattr(inlined, name)) for name in _NAMES.split()}, "join": _join}

_FUNCTIONS: dict[int, Callable[..., Value]] = {
    id(ord): lambda flow, text, /: calls.inline(
        flow, inlined.code, [as_text(flow, expressions.unwrap(flow, text, TypeError))]
    ),
    id(key_hash): lambda flow, key, actor=NONE, /: keys.key_hash(flow, key, actor),
    id(inlined.buffer): _buffer,
    id(inlined.element): lambda flow, sequence, at: character(flow, sequence, at),
    id(inlined.mapped): _mapped,
    id(inlined.parts_list): _parts_list,
    id(inlined.push): _push,
    id(inlined.substring): _substring,
}


def find(it: object) -> Callable[..., Value] | None:
    """Returns the function that compiles a call of this builtin or intrinsic, or None."""
    return _FUNCTIONS.get(id(it))


def to_int(flow: Flow, text: Text) -> Value:
    return calls.inline(flow, inlined.parsed_int, [text])
