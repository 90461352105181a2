"""Compiles f-strings, `%`, `format` and `str`. `prelude_formats.py` makes the digits."""

from __future__ import annotations

import ast
import re
import string
from collections.abc import Sequence
from dataclasses import replace
from itertools import count
from typing import cast

from ...._layouts.types import CAPACITY_MAX, TextType
from ...core import constants, integers, numbers, places, user_classes
from ...core.flow import Flow
from ...core.frames import refusal
from ...core.optionals import unwrap, with_each_none
from ...core.values import (
    NONE,
    Bool,
    EnumMember,
    Int,
    IntOrFloat,
    Items,
    Maybe,
    Ref,
    Static,
    Text,
    Value,
    integer,
    kind_name,
    numpy_type,
    plain,
    text,
)
from ...syntax import calls, expressions
from . import prelude_formats as inlined
from . import prelude_strings, strings

_INTEGER = re.compile("(0[1-9]|01[0-9])?d?")
_FIXED = re.compile(r"\.([0-9]|1[0-5])([f%])")
_PADDED = re.compile(
    r"(?:(?P<fill>.)?(?P<align>[<>^])|(?P<zero>0))?(?P<width>[1-9][0-9]{0,2})(?P<rest>[sd]?|\.[0-9]+[f%])"
)
_PERCENT_FIELD = re.compile(r"(%[^a-zA-Z%]*[a-zA-Z%]?)")


def joined(flow: Flow, node: ast.JoinedStr) -> Value:
    return concatenated(flow, expressions.evaluate_all(flow, node.values, _part))


def concatenated(flow: Flow, pieces: Sequence[Value]) -> Value:
    parts = [cast(Text, it) for it in pieces]
    if all(it.known is not None for it in parts):
        return text("".join(it.known for it in parts))
    return Text(places.concatenated_text(flow, TextType(min(sum(it.capacity for it in parts), CAPACITY_MAX)), *parts))


def _part(flow: Flow, node: ast.expr) -> Value:
    if not isinstance(node, ast.FormattedValue):
        return expressions.evaluate(flow, node)
    value, spec = expressions.evaluate_all(flow, [node.value, node.format_spec])
    known = "" if spec == NONE else cast(Text, spec).known
    if known is None or node.conversion != -1:
        flow.refuse("a field has a constant format and no conversion; write `{name}`, `{n:02d}` or `{x:.2f}`")
    return formatted(flow, value, known)


def interpolated(flow: Flow, template: Text, value: Value) -> Value:
    """Compiles `template % value`."""
    if isinstance(value, Maybe) and isinstance(value.value, Items):
        if len(value.value.parts) == 1 or template.known is None:
            return with_each_none(flow, [value], lambda it: interpolated(flow, template, it))
        value = unwrap(flow, value, TypeError)
    values = value.parts if isinstance(value, Items) and value.kind == "tuple" else (value,)
    if template.known is None and values and all(kind_name(it) in ("str", "str or None", "None") for it in values):
        return flow.inline(inlined.interpolated, [template, Items(tuple(to_text(flow, it) for it in values))])
    pieces, left = _PERCENT_FIELD.split(template.known or ""), iter(values)
    fields = [it for it in pieces[1::2] if it != "%%"]
    if (
        template.known is None
        or len(fields) != len(values)
        or not all(re.fullmatch(r"%(s|(0\d+)?d|(\.\d+)?f)", it) for it in fields)
    ):
        flow.refuse(
            "`%` takes a constant with one `%s`, `%d`, `%02d` or `%.2f` for each value; make the text with an f-string"
        )

    def field(spec: str) -> Value:
        if spec in ("%%", "%s"):
            return text("%") if spec == "%%" else to_text(flow, next(left))
        number = numbers.number(flow, unwrap(flow, next(left), TypeError))
        converted = calls.apply(flow, Static(int if spec.endswith("d") else float), [number], {})
        return formatted(flow, converted, ".6f" if spec == "%f" else spec[1:])

    return concatenated(flow, [field(it) if at % 2 else text(it) for at, it in enumerate(pieces)])


def filled(flow: Flow, template: Text, /, *values: Value, **named: Value) -> Value:
    """Compiles `template.format(...)`."""
    given, positions = {str(at): it for at, it in enumerate(values)} | named, count()
    try:
        fields = list(string.Formatter().parse(template.known))
        # CPython checks the numbering of the fields.
        "".join(f"{{{name}}}" for _, name, _, _ in fields if name is not None).format(*values, **named)
        found = [None if name is None else given[name or str(next(positions))] for _, name, _, _ in fields]
    except (TypeError, ValueError, LookupError, AttributeError):
        found = []
    if not found or any(conversion or "{" in (spec or "") for _, _, spec, conversion in fields):
        flow.refuse("`format` takes a constant whose fields name its arguments, without conversions; write an f-string")
    pieces = (
        (text(it[0]), formatted(flow, value, it[2]) if value else text(""))
        for it, value in zip(fields, found, strict=True)
    )
    return concatenated(flow, [it for pair in pieces for it in pair])


def to_text(flow: Flow, value: Value, /) -> Value:
    """Compiles `str(value)`."""
    return formatted(flow, value, None)


def formatted(flow: Flow, value: Value, spec: str | None) -> Value:
    """Compiles `format(value, spec)` or, without `spec`, `str(value)`. The two differ for some enums."""

    def of(it: object) -> str:
        try:
            return str(it) if spec is None else format(it, spec)
        except (TypeError, ValueError, OverflowError) as error:
            flow.fault("out_of_bounds", type(error))

    if isinstance(value, Maybe):
        return flow.branch(value.is_absent, lambda: text(of(None)), lambda: formatted(flow, value.value, spec))
    if isinstance(value, IntOrFloat):
        return numbers.for_each_type(flow, value, lambda it: formatted(flow, it, spec))
    if isinstance(value, EnumMember):
        return constants.map_member(flow, value, of)
    if isinstance(value, Bool):
        return flow.branch(value, lambda: text(of(True)), lambda: text(of(False)))
    if (
        isinstance(value, Ref)
        and not spec
        and (spec is None or user_classes.formats_as_str(value))
        and (own := user_classes.call_special(flow, value, "__str__"))
    ):
        return strings.as_text(flow, own)
    if own := flow.type_of(value).formatted(flow, value, spec):
        return own
    known = None if numpy_type(value) else getattr(value, "known", None)
    if known is not None or value == NONE:
        return constants.lift(flow, of(known))
    if isinstance(value, Text) and spec in (None, "", "s"):
        return value
    if isinstance(value, Int) and (found := _INTEGER.fullmatch(spec or "")):
        if not spec and not flow.frame.is_prelude:
            flow.bare_int = flow.bare_int or flow.positions()
        integers.check_size(flow, value)
        width, most = int(found[1] or 1), len(str(max(-value.lo, value.hi)))
        number = replace(value, is_wide=True, numpy=None)
        return flow.inline(inlined.signed, [number, integer(width), integer(max(width, most))])
    if numbers.is_number(value) and (found := _FIXED.fullmatch(spec or "")):
        function = inlined.percent if found[2] == "%" else inlined.fixed
        return flow.inline(function, [plain(numbers.as_float(flow, value)), integer(int(found[1]))])
    is_text = isinstance(value, Text)
    if (
        (found := _PADDED.fullmatch(spec or ""))
        and int(found["width"]) <= prelude_strings.WIDTH_MAX
        and (numbers.is_number(value) or is_text and not found["zero"])
    ):
        bare = [formatted(flow, value, found["rest"] or ("s" if is_text else "d")), integer(int(found["width"]))]
        if found["zero"]:
            return flow.inline(prelude_strings.zfill, bare)
        align = found["align"] or ("<" if is_text else ">")
        return flow.inline(prelude_strings.padded, [*bare, text(found["fill"] or " "), text(align)])
    flow.refuse(
        f"{kind_name(value)} cannot be formatted in this way; write `{{name}}` or `{{name:>8}}` for a string, `{{n}}` or "
        "`{n:02d}` for an int, `{x:.2f}` or `{x:.1%}` for a float, or `{t}` for a date or datetime"
    )


def on_exit(flow: Flow) -> None:
    """Refuses an int without a format in a handler where an int may stand for `True`, whose text is not "1"."""
    if flow.bare_int and flow.has_bool_as_int:
        raise refusal("this int may be a bool or an enum's member; give it a format, as in `f'{n:d}'`", flow.bare_int)
