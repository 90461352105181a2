"""The abstract values of objects that are known at compile time, and functions of an enum's members."""

from __future__ import annotations

import enum
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from ..._layouts.types import FieldError, declaration, enum_type
from . import sequences, user_classes
from .ir import Local, const
from .values import EnumMember, Int, Items, Ref, Root, Static, Value, boolean, floating, integer, refs, text

if TYPE_CHECKING:
    from .flow import Flow


def lift(flow: Flow, it: object) -> Value:
    """Returns the abstract value of a Python object that is known at compile time."""
    if isinstance(it, enum.Enum):
        if special := user_classes.special_method(type(it)):
            flow.refuse(f"compiled code does not call `{special.__qualname__}`; make it a method with a plain name")
        try:
            return EnumMember(const(enum_type(type(it)), it))
        except FieldError as error:
            flow.refuse(error.cause)
    if type(it) is bool:
        return boolean(it)
    if type(it) is int:
        return integer(it, is_literal=True)
    if type(it) is float:
        return floating(it)
    if type(it) is str:
        if it.encode(errors="ignore").decode() != it:
            flow.refuse("this string has no UTF-8; remove its surrogates")
        return text(it)
    if type(it) is range:
        return sequences.new_range(flow, integer(it.start), integer(it.stop), integer(it.step))
    if type(it) is tuple or isinstance(it, list):
        return _lift_sequence(flow, it)
    if declaration(type(it)):
        ty = user_classes.class_layout(flow, type(it))
        return Ref(Root(flow.assign(Local(ty), {"Use": const(ty, it)}), "constant"), (), ty)
    return flow.library.first(lambda row: row.lift(flow, it)) or Static(it)


def _lift_sequence(flow: Flow, it: tuple[object, ...] | list[object]) -> Value:
    if known := flow.facts.constants.get(id(it)):
        return known[1]
    flow.spend(len(it) // 4)
    items = Items(tuple(lift(flow, part) for part in it), "tuple" if isinstance(it, tuple) else "frozen")
    if isinstance(it, list):
        flow.facts.constant_lists[id(items)] = items
    # A record is loaded anew at each use.
    if not any(refs(items)):
        flow.facts.constants[id(it)] = it, items
    return items


def map_member(flow: Flow, member: EnumMember, of: Callable[[Any], object]) -> Value:
    """Compiles the function `of` for an enum member, by evaluating it for every member at compile time.

    The result is a constant, a cast of the member's number, or a chain of comparisons.
    """
    members = list(member.ty.cls) if member.known is None else [member.known]
    results = [lift(flow, of(it)) for it in members]
    if all(result == results[0] for result in results):
        return results[0]
    if all(result == integer(member.ty.numbers[it]) for it, result in zip(members, results, strict=True)):
        return Int(flow.op("Cast", member.ty.number, member.op), 0, max(member.ty.numbers.values()))
    cases = [(lift(flow, it), result) for it, result in zip(members, results, strict=True)]
    return sequences.lookup(flow, member, cases[:-1], lambda: results[-1])


def member_value(flow: Flow, member: EnumMember) -> Value:
    return map_member(flow, member, lambda it: it.value)
