"""Unary, binary and augmented operators, for operands of any type."""

from __future__ import annotations

from typing import TYPE_CHECKING

from . import numbers, user_classes
from .optionals import unwrap
from .values import Maybe, Ref, Value, kind_name

if TYPE_CHECKING:
    from .flow import Flow


def unary(flow: Flow, name: str, value: Value) -> Value:
    value = unwrap(flow, value, TypeError)
    return flow.type_of(value).unary(flow, name, value) or numbers.unary(flow, name, value)


def binary(flow: Flow, name: str, a: Value, b: Value) -> Value:
    if name == "BitOr" and (classes := user_classes.union(a, b)):
        return classes
    # An empty array applies the operator to nothing, so it accepts None.
    raises = None if flow.type_of(a).is_elementwise or flow.type_of(b).is_elementwise else TypeError
    a = unwrap(flow, a, raises)
    if name not in flow.type_of(a).operators_with_none:
        b = unwrap(flow, b, raises)
    if numbers.is_number(a) and numbers.is_number(b) and name != "MatMult":
        return numbers.binary(flow, name, a, b)
    if result := flow.library.first(lambda row: row.binary(flow, name, a, b)):
        return result
    advice = flow.library.first(lambda row: row.binary_advice(name, a, b))
    advice = advice or "compute with numbers, and make text with an f-string"
    flow.refuse(f"`{numbers.SYMBOLS[name]}` is not supported for {kind_name(a)} and {kind_name(b)}; {advice}")


def augmented(flow: Flow, name: str, old: Value, right: Value) -> Value | None:
    """Applies the operator of an augmented assignment. Returns the new value, or None if `old` has changed in place."""
    if isinstance(old, Maybe) and isinstance(old.value, Ref):
        old = unwrap(flow, old, TypeError)
    return None if flow.type_of(old).in_place(flow, name, old, right) else binary(flow, name, old, right)
