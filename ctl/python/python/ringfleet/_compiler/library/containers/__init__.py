"""Dicts, sets and deques, and the views of dicts: their rows in the table. A deque is indexed as a list is."""

from __future__ import annotations

import ast
import copy
from functools import partial
from typing import cast

from ...._layouts.composites import KeyedType
from ...._layouts.types import DequeType
from ...core import comparisons, constants, sequences
from ...core.flow import Flow
from ...core.table import LibraryType
from ...core.values import Bool, Lazy, Ref, Static, Value, boolean
from . import builders, container_methods, keyed


def _is_keyed(value: Value) -> bool:
    return isinstance(value, Ref) and isinstance(value.ty, KeyedType)


def _deepcopy(flow: Flow, value: Value) -> Value | None:
    return builders.copy_of(flow, value, is_deep=True) if isinstance(value, Static) else None


def _truth(flow: Flow, value: Value) -> Bool:
    return boolean(bool(value.obj)) if isinstance(value, Static) else comparisons.has_elements(flow, value)


def _binary_advice(name: str, a: Value, b: Value) -> str | None:
    return "give both one class, or write a loop" if builders.kind(a) or builders.kind(b) else None


CONTAINERS = LibraryType(
    holds=builders.kind,
    attribute=container_methods.attribute,
    methods=container_methods.methods,
    call_method=container_methods.call,
    builtins={copy.copy: builders.copy_of, copy.deepcopy: _deepcopy},
    unary=container_methods.unary,
    in_place=container_methods.in_place,
    truth=_truth,
    contains=container_methods.contains,
    subscript=container_methods.subscript,
    mutable=lambda flow, it: it if builders.is_dict(it) else None,
    refuse_constant=container_methods.refuse_constant,
    assign_item=container_methods.assign_item,
    update_item=container_methods.update_item,
    delete_item=container_methods.delete_item,
    as_sequence=lambda flow, it: constants.lift(flow, tuple(it.obj)) if isinstance(it, Static) else None,
    length=lambda flow, it: keyed.length(flow, it) if _is_keyed(it) else None,
    element=lambda flow, it, at: keyed.element(flow, it, at) if _is_keyed(it) else None,
    held=builders.held,
    example=lambda flow, it: partial(builders.example, it) if builders.is_new(flow, it) else None,
    classes=lambda it: [type(it.obj) if isinstance(it, Static) else cast(type, builders.kind(it))],
    function=builders.find,
    builtin_arguments=builders.in_any_order,
    binary=container_methods.binary,
    binary_advice=_binary_advice,
    equal=container_methods.equal,
    ordered=container_methods.ordered,
    has_several_forms=lambda ty: isinstance(ty, KeyedType),
    loop=keyed.loop,
    converts=lambda value, ty: builders.is_deque(value) or isinstance(ty, DequeType),
    converted=builders.converted,
    on_entry=keyed.check_message,
    syntax=dict.fromkeys((ast.Dict, ast.Set, ast.DictComp, ast.SetComp), builders.display),
    iterating_methods=container_methods.ITERATING,
    functions_iterate=True,
)
VIEWS = LibraryType(
    holds=lambda it: isinstance(it, Lazy) and it.kind in keyed.VIEWS,
    may_be_kept=True,
    truth=comparisons.has_elements,
    contains=container_methods.contains,
    length=lambda flow, view: sequences.length(flow, view.parts[0]),
    element=keyed.element,
)
