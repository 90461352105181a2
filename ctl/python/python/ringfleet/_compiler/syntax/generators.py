"""Comprehensions, and functions with `yield`. Each is inlined where it is iterated, with the loop's body inside it."""

from __future__ import annotations

import ast
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import cast

from ..core import sequences
from ..core.flow import Flow
from ..core.frames import Consumer, Frame
from ..core.liveness import assigned
from ..core.values import NONE, TRUE, Items, Lazy, Value
from . import expressions, statements


@dataclass(frozen=True, eq=False)
class Suspended:
    """A generator that has not started. `start` inlines its function with these arguments and a consumer."""

    start: Callable[[tuple[Value, ...], Consumer], object]
    yields: int

    def iterate(self, flow: Flow, generator: Lazy, body: Consumer) -> None:
        """Compiles `body` for each value that the generator yields, in the frames of the caller."""
        frames = list(flow.frames)

        def consume(item: Value) -> None:
            own, flow.frames = flow.frames, list(frames)
            try:
                body(item)
            finally:
                flow.frames = own

        # A list of the items needs room for those of each `yield`.
        flow.trip_counts.append(self.yields)
        try:
            self.start(cast(Items, generator.parts[0]).parts, consume)
        finally:
            flow.trip_counts.pop()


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


def yield_(flow: Flow, node: ast.Yield | ast.YieldFrom) -> None:
    consume = flow.frame.consumer
    assert consume
    if isinstance(node, ast.YieldFrom):
        sequences.iterate(flow, expressions.iterable(flow, node.value), consume)
    else:
        consume(expressions.evaluate(flow, node.value) if node.value else NONE)


@dataclass(frozen=True)
class Comprehension:
    """The code of a generator expression, with the frame that it stands in."""

    node: ast.GeneratorExp | ast.ListComp
    parent: Frame

    def iterate(self, flow: Flow, lazy: Lazy, body: Consumer) -> None:
        generate(flow, lazy, body, expressions.evaluate)


@contextmanager
def scope(flow: Flow, parent: Frame, node: ast.expr, names: set[str]) -> Iterator[Frame]:
    """Yields the frame of a comprehension or lambda, and removes the frame's variables afterwards."""
    frame = Frame(next(flow.serials), parent.function, parent.source, node, names, parent.is_prelude, parent)
    yield frame
    flow.end_scope(frame.serial)


def generator(flow: Flow, node: ast.GeneratorExp | ast.ListComp) -> Lazy:
    """Returns a lazy generator. As in CPython, its outermost iterable is evaluated at once."""
    return Lazy("generator", (expressions.iterable(flow, node.generators[0].iter),), Comprehension(node, flow.frame))


def generate(flow: Flow, lazy: Lazy, body: Consumer, element: Callable[[Flow, ast.expr], Value]) -> None:
    """Compiles a generator's clauses as nested loops, with `body` inlined where the generator yields an `element`."""
    node, parent = lazy.code.node, lazy.code.parent
    names = {name for clause in node.generators for name in assigned(clause.target)}

    def clauses(frame: Frame, at: int) -> Value:
        if at == len(node.generators):
            with flow.inside(frame):
                item = element(flow, node.elt)
            body(item)
            return NONE
        clause = node.generators[at]

        def each(item: Value) -> None:
            with flow.inside(frame):
                statements.assign(flow, clause.target, item)
                passes = (
                    expressions.condition(flow, ast.copy_location(ast.BoolOp(ast.And(), clause.ifs), node))
                    if clause.ifs
                    else TRUE
                )
            flow.branch(passes, lambda: clauses(frame, at + 1), lambda: NONE)
            for name in assigned(clause.target):
                flow.variables.pop((frame.serial, name), None)

        with flow.inside(frame):
            items = expressions.iterable(flow, clause.iter) if at else lazy.parts[0]
        sequences.iterate(flow, items, each)
        return NONE

    with scope(flow, parent, node, names) as inner:
        clauses(inner, 0)
