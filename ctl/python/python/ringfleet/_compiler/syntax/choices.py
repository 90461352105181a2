"""Statements that make a variable refer to one of two objects, which the code after them may change.

A join would give the variable a copy, which cannot be changed. So the rest of the block is compiled once for each object.
"""

from __future__ import annotations

import ast
from collections.abc import Callable

from ..._layouts.containers import fits
from ..._layouts.types import ListType, RecordType
from ..core import packing, places
from ..core.flow import Flow
from ..core.values import UNBOUND, Fresh, Items, Maybe, Ref, Value
from . import expressions, statements

# Each doubles the code after it.
_SPLITS_MAX = 2


def _variable(flow: Flow, name: str) -> Value:
    frame = flow.frame.owner(name)
    return flow.variables.get((frame.serial, name), UNBOUND) if frame else UNBOUND


def _is_mutable_field(flow: Flow, node: ast.expr) -> bool:
    match node:
        case ast.Attribute(value=ast.Name(id=name)):
            owner = _variable(flow, name)
            fields = owner.ty.fields if isinstance(owner, Ref) and isinstance(owner.ty, RecordType) else {}
            return node.attr in fields and packing.is_mutable(fields[node.attr])
    return False


def _first_value(flow: Flow, node: ast.expr, like: Ref) -> Value:
    """Gives an empty list or container the type of the one that it stands in for."""
    value = expressions.evaluate(flow, node)
    ty = places.variable_type(like.ty)
    is_list = value == Items((), "list") and type(ty) is ListType and not ty.is_fixed
    is_container = isinstance(value, Fresh) and not value.obj and fits(ty, value.obj)
    is_empty = is_list or is_container
    return places.new_list(flow, value, ty) if is_empty and packing.is_collection(ty) else value


def _choice(flow: Flow, stmt: ast.stmt) -> tuple[ast.expr, ast.expr, list[Callable[[], Value]]] | None:
    """Returns the test, the variable and its two values, for `book = self.bids if is_buy else self.asks`, for the same
    as an `if`, and for `if items is None: items = []`."""
    match stmt:
        case ast.Assign(targets=[ast.Name() as target], value=ast.IfExp(test=test, body=a, orelse=b)):
            pass
        case ast.If(
            test=test,
            body=[ast.Assign(targets=[ast.Name() as target], value=a)],
            orelse=[ast.Assign(targets=[ast.Name() as other], value=b)],
        ) if target.id == other.id:
            pass
        case ast.If(
            test=ast.Compare(left=ast.Name(id=name), ops=[ast.Is()], comparators=[ast.Constant(value=None)]) as test,
            body=[ast.Assign(targets=[ast.Name() as target], value=a)],
            orelse=[],
        ) if name == target.id:
            match _variable(flow, name):
                case Maybe(value=Ref() as held, is_unbound=False):
                    return test, target, [lambda: _first_value(flow, a, held), lambda: held]
            return None
        case _:
            return None
    if not (_is_mutable_field(flow, a) and _is_mutable_field(flow, b)):
        return None
    return test, target, [lambda: expressions.evaluate(flow, a), lambda: expressions.evaluate(flow, b)]


def split(flow: Flow, body: list[ast.stmt], at: int) -> bool:
    """Compiles a block from this statement on, if it is such a choice. Returns whether it is."""
    if flow.splits == _SPLITS_MAX or not (choice := _choice(flow, body[at])):
        return False
    test, target, (then, otherwise) = choice

    def arm(value: Value) -> Value:
        statements.assign(flow, target, value)
        statements.kill_dead_variables(flow, body[at])
        return statements.block(flow, body[at + 1 :])

    flow.splits += 1
    try:
        expressions.choose(flow, test, lambda: arm(then()), lambda: arm(otherwise()))
    finally:
        flow.splits -= 1
    return True
