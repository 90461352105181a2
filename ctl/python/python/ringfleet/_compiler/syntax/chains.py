"""Flat forms of long `elif` chains, conditional expressions, `and` and `or`.

Each link of a chain normally nests one block deeper, and the IR allows 128. In the flat form, the links follow each
other in one block, which the chosen arm leaves.
"""

from __future__ import annotations

import ast
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, TypeVar

from ..core import comparisons
from ..core.flow import Flow, Label
from ..core.values import NONE, Bool, Maybe, Value, as_bool, boolean
from . import expressions, statements

_NESTING_MAX = 128
_Link = TypeVar("_Link", ast.If, ast.IfExp)


def is_flat(flow: Flow, length: int) -> bool:
    return length > (1 if flow.facts.is_flat else _NESTING_MAX)


def links(first: _Link) -> list[_Link]:
    """Returns an `if` with its `elif`s, or a conditional expression with those in its `else`."""
    found = [first]
    while True:
        rest: Any = found[-1].orelse
        rest = rest[0] if isinstance(rest, list) and len(rest) == 1 else rest
        if not isinstance(rest, type(first)):
            return found
        found.append(rest)


def _first_true(flow: Flow, chain: Sequence[_Link], arm: Callable[[Flow, Any], Value]) -> Value:
    def take(end: Label, body: object) -> Value:
        return flow.leave(end, arm(flow, body))

    def tests(end: Label) -> Value:
        for link in chain:
            with flow.at(link):
                holds = expressions.condition(flow, link.test)
                flow.branch(holds, partial(take, end, link.body), lambda: NONE)
        return arm(flow, chain[-1].orelse)

    return flow.labelled(tests)


def if_statement(flow: Flow, chain: list[ast.If]) -> None:
    _first_true(flow, chain, statements.block)


def conditional(flow: Flow, chain: list[ast.IfExp]) -> Value:
    return _first_true(flow, chain, expressions.evaluate)


def short_circuit(flow: Flow, node: ast.BoolOp, operand: Callable[[Flow, ast.expr], Value]) -> Value:
    """Compiles `and` or `or` of the values that `operand` gives."""
    is_and = isinstance(node.op, ast.And)

    def tests(end: Label) -> Value:
        for it in node.values[:-1]:
            value = operand(flow, it)
            holds = comparisons.truth(flow, value)
            kept = value.value if isinstance(value, Maybe) and not is_and else value
            kept = boolean(not is_and) if kept == holds else kept
            flow.branch(flow.negation(holds) if is_and else holds, partial(flow.leave, end, kept), lambda: NONE)
        return operand(flow, node.values[-1])

    return flow.labelled(tests)


def condition(flow: Flow, node: ast.BoolOp) -> Bool:
    return as_bool(short_circuit(flow, node, expressions.condition))
