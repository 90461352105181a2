"""Functions with `yield`. A generator is inlined where it is iterated, and the loop's body at each `yield`."""

from __future__ import annotations

import ast
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, cast

from ..core import sequences
from ..core.values import NONE, Items, Lazy, Value
from . import expressions

if TYPE_CHECKING:
    from ..core.flow import Flow

Consumer = Callable[[Value], object]


@dataclass(frozen=True, eq=False)
class Suspended:
    """A generator that has not started. `start` inlines its function with these arguments and a consumer."""

    start: Callable[[tuple[Value, ...], Consumer], object]
    yields: int


def _yields(node: ast.AST) -> Iterator[ast.AST]:
    return (it for it in ast.walk(node) if isinstance(it, ast.Yield | ast.YieldFrom))


def suspended(
    flow: Flow,
    node: ast.FunctionDef,
    arguments: tuple[Value, ...],
    start: Callable[[tuple[Value, ...], Consumer], object],
) -> Lazy:
    # CPython would run the clauses when it closes a generator that is left early.
    if any(any(_yields(it)) for it in ast.walk(node) if isinstance(it, ast.Try)):
        flow.refuse(f"`{node.name}` has `yield` inside `try`; compute the value in the `try`, and yield it afterwards")
    return Lazy("generator", (Items(arguments),), Suspended(start, len(list(_yields(node)))))


def iterate(flow: Flow, generator: Lazy, body: Consumer) -> None:
    """Compiles `body` for each value that the generator yields, in the frames of the caller."""
    frames = list(flow.frames)

    def consume(item: Value) -> None:
        own, flow.frames = flow.frames, list(frames)
        try:
            body(item)
        finally:
            flow.frames = own

    # A list of the items needs room for those of each `yield`.
    flow.trip_counts.append(generator.code.yields)
    try:
        generator.code.start(cast(Items, generator.parts[0]).parts, consume)
    finally:
        flow.trip_counts.pop()


def yield_(flow: Flow, node: ast.Yield | ast.YieldFrom) -> None:
    consume = flow.frame.consumer
    assert consume
    if isinstance(node, ast.YieldFrom):
        sequences.iterate(flow, expressions.iterable(flow, node.value), consume)
    else:
        consume(expressions.evaluate(flow, node.value) if node.value else NONE)
