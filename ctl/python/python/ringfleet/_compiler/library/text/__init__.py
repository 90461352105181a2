"""Strings: their rows in the table. `core` knows only how a `Text` is stored and joined."""

from __future__ import annotations

import ast

from ...._layouts.types import CAPACITY_MAX, TextType
from ...core import integers, numbers, places
from ...core.flow import Flow
from ...core.integers import ZERO
from ...core.table import LibraryType, among, inlined_call
from ...core.values import Lazy, Text, Value
from . import formats, prelude_strings, strings

_METHODS = {
    **strings.METHODS,
    "format": lambda flow, *arguments, **keywords: formats.filled(flow, *arguments, **keywords),
}


def _binary(flow: Flow, name: str, a: Value, b: Value) -> Value | None:
    if name == "Mod" and isinstance(a, Text):
        return formats.interpolated(flow, a, b)
    if name == "Add" and isinstance(a, Text) and isinstance(b, Text):
        return Text(places.concatenated_text(flow, TextType(min(a.capacity + b.capacity, CAPACITY_MAX)), a, b))
    return None


TEXT = LibraryType(
    holds=lambda it: isinstance(it, Text),
    methods=lambda _: _METHODS,
    builtins={len: strings.length, int: inlined_call(prelude_strings.parsed_int), float: strings.to_float},
    operators_with_none=("Mod",),
    truth=lambda flow, text: integers.compare(flow, "Gt", strings.text_bytes(flow, text), ZERO),
    contains=strings.contains,
    subscript=strings.subscript,
    as_sequence=strings.characters,
    function=among({**strings.FUNCTIONS, str: formats.to_text}),
    binary=_binary,
    equal=lambda flow, a, b: strings.compare(flow, "Eq", a, b),
    ordered=strings.compare,
    on_exit=formats.on_exit,
    syntax={ast.JoinedStr: formats.joined},
    iterating_methods=("join",),
)
CHARACTERS = LibraryType(
    holds=lambda it: isinstance(it, Lazy) and it.kind == "characters",
    length=lambda flow, characters: numbers.as_int(flow, characters.parts[1]),
    element=strings.character,
)
