"""Compiles the key of `ctx.tell` and `rf.key_hash`, by the rule of `key_types.hash_of`."""

from __future__ import annotations

from dataclasses import replace
from typing import Any, cast

from ..._layouts.key_types import ACCEPTED, INTEGER_KINDS, TEXT_BYTES_MAX, KeyType, hash_of, text_hash
from ..._layouts.types import I64, U32, U64, declaration
from ..core import constants, integers, numbers
from ..core.flow import Flow
from ..core.optionals import unwrap
from ..core.values import (
    NONE,
    Bool,
    EnumMember,
    Int,
    IntOrFloat,
    Items,
    Static,
    Text,
    Value,
    boolean,
    integer,
    kind_name,
    text,
)
from ..prelude import hashes as inlined
from .text import formats, strings

# What to write for a key or a column of each type.
_ADVICE = {
    None: "pass a str, an int or a tuple of them, as in `(m.site, int(m.price), m.at.date())`",
    "number": "pass an int, as in `int(m.user)`",
    "integer": "pass an int, as in `int(m.user)`",
    "text": "pass a str, as in `f'{m.user:d}'`, or a hash in an `rf.u64`",
    "uuid": "pass a str",
    "date": "pass a date, as in `m.at.date()`",
    "bool": "pass a bool, as in `bool(m.flag)`",
    "columns": "pass a tuple with a value for each column, or a hash in an `rf.u64`",
}


def declared_by(target: Value) -> KeyType | None:
    """Returns the key type that an actor class declares."""
    declared = declaration(target.obj) if isinstance(target, Static) else None
    return declared.key_type if declared else None


def _simple(flow: Flow, value: Value) -> Value:
    value = unwrap(flow, value)
    if isinstance(value, EnumMember) and issubclass(value.ty.cls, int | str):
        return constants.member_value(flow, value)
    return numbers.as_int(flow, value) if isinstance(value, IntOrFloat) else value


def _extended(flow: Flow, function: Any, so_far: Items, *arguments: Value) -> Items:
    return cast(Items, flow.inline(function, [*so_far.parts, *arguments]))


def _start() -> Items:
    return Items((integer(text_hash("")), integer(0)))


def _with_int(flow: Flow, so_far: Items, number: Int) -> Items:
    integers.check_size(flow, number)
    return _extended(flow, inlined.with_int, so_far, replace(number, is_wide=True, numpy=None))


def _with_part(flow: Flow, so_far: Items, value: Value, part: str | None) -> tuple[Items, int]:
    """Returns the hash and size with one more part, and the most bytes that the part may have."""
    if kind_name(value) not in ACCEPTED[part]:
        flow.refuse(f"{kind_name(value)} cannot be this part of the key; {_ADVICE[part]}")
    if isinstance(value, Int):
        if part == "integer":
            integers.checked_operand(flow, value, I64)
        elif value.known is None:
            # It may stand for `True`, whose text is not "1".
            flow.bare_int = flow.bare_int or flow.positions()
        return _with_int(flow, so_far, value), inlined.DIGITS_MAX
    if isinstance(value, Bool):
        value = flow.branch(value, lambda: text("true"), lambda: text("false"))
    spelled = strings.as_text(flow, formats.to_text(flow, value))
    if part == "uuid":
        return _extended(flow, inlined.with_uuid, so_far, spelled), inlined.UUID_DIGITS + 4
    return _extended(flow, inlined.with_text, so_far, spelled, boolean(True)), 2 * spelled.capacity


def _within_limit(flow: Flow, whole: Items, most: int) -> Value:
    if most > TEXT_BYTES_MAX:
        flow.inline(inlined.check_size, [whole.parts[1], integer(TEXT_BYTES_MAX)])
    return whole.parts[0]


def _of_parts(flow: Flow, values: tuple[Value, ...], declared: KeyType | None) -> Value:
    parts: list[str | None] = [None] * len(values)
    if declared and declared.columns:
        parts = [part for _, part in declared.columns]
    if not values or len(values) != len(parts) or declared and declared.kind in ("integer", "uuid"):
        flow.refuse(f"this key cannot have {len(values)} parts; {_ADVICE[declared.kind if declared else None]}")
    so_far, most = _start(), len(values) - 1
    for at, (value, part) in enumerate(zip(values, parts, strict=True)):
        so_far = _extended(flow, inlined.with_comma, so_far) if at else so_far
        so_far, size = _with_part(flow, so_far, _simple(flow, value), part)
        most += size
    return _within_limit(flow, so_far, most)


def _of_text(flow: Flow, key: Text, declared: KeyType | None) -> Value:
    def named() -> Value:
        if declared and declared.kind == "uuid":
            return _extended(flow, inlined.with_uuid, _start(), key).parts[0]
        return _within_limit(
            flow, _extended(flow, inlined.with_text, _start(), key, boolean(False)), key.capacity if declared else 0
        )

    if key.known is not None:
        try:
            return integer(hash_of(key.known, declared))
        except ValueError:
            flow.fault("out_of_bounds", ValueError)
    if key.capacity < inlined.HASH_BYTES:
        return named()
    is_hash = cast(Bool, flow.inline(inlined.spells_hash, [key]))
    return flow.branch(is_hash, lambda: flow.inline(inlined.spelled_hash, [key]), named)


def _of_int(flow: Flow, key: Int) -> Value:
    if key.lo >= 0:
        return key
    is_negative = integers.compare(flow, "Lt", key, integer(0))
    return flow.branch(
        is_negative,
        lambda: _with_int(flow, _start(), key).parts[0],
        lambda: integers.narrowed(key, 0, max(0, key.hi)),
    )


def hashed(flow: Flow, key: Value, declared: KeyType | None) -> tuple[Value, str | None]:
    """Returns the key's hash, and "text" or "integer" if only a set with such keys gives it that hash."""
    key, kind = _simple(flow, key), declared.kind if declared else None
    if isinstance(key, Items) and key.kind == "tuple":
        return (
            hashed(flow, key.parts[0], declared)
            if len(key.parts) == 1
            else (_of_parts(flow, key.parts, declared), None)
        )
    if isinstance(key, Text) and kind in (None, "text", "uuid"):
        return _of_text(flow, key, declared), "text"
    if isinstance(key, Int | Bool):
        number = numbers.as_int(flow, key)
        # A hash is an `rf.u64`, or a constant from `rf.key_hash`.
        if number.is_wide or number.lo > U32.hi:
            return number, None
        if kind in (None, *INTEGER_KINDS):
            return _of_int(flow, number), "integer"
    flow.refuse(f"{kind_name(key)} is no key{f' of the type {declared}' if declared else ''}; {_ADVICE[kind]}")


def key_hash(flow: Flow, key: Value, actor: Value) -> Value:
    """Compiles `rf.key_hash`."""
    if actor != NONE and not (isinstance(actor, Static) and getattr(declaration(actor.obj), "kind", None) == "actor"):
        flow.refuse(f"{kind_name(actor)} is no actor class; pass a class with @rf.actor")
    declared, key = declared_by(actor), _simple(flow, key)
    if declared and declared.kind not in INTEGER_KINDS and isinstance(key, Int | Bool):
        flow.refuse(f"an int is no key of the type {declared}; pass a str, or a tuple with a value for each column")
    number = numbers.as_int(flow, hashed(flow, key, declared)[0])
    return replace(integers.range_checked(flow, number, 0, U64.hi), is_wide=True)
