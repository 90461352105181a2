"""Compiles `try`, `raise` and `assert`.

The IR has no exceptions. The compiler knows the class of each error where it arises, so an error that an enclosing
`try` catches becomes a jump, and any other a fault. A fault where CPython would not raise, such as an integer beyond 64
bits or a full list, has no class and is never caught.
"""

from __future__ import annotations

import ast
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FunctionType
from typing import NoReturn

from .. import prelude
from ..core import comparisons, integers, numbers
from ..core.flow import Flow, Label
from ..core.frames import Catcher, Caught, Raised
from ..core.values import FALSE, NONE, UNBOUND, Items, Static, Value, integer, kind_name
from . import expressions, output, statements

_JUMPS = ("on_return", "on_break", "on_continue")


def _classes(flow: Flow, node: ast.expr | None) -> tuple[type[BaseException], ...]:
    """Returns the classes that an `except` clause names."""
    if node is None:
        return (BaseException,)
    with flow.at(node):
        value = expressions.evaluate(flow, node)
        parts = value.parts if isinstance(value, Items) and value.kind == "tuple" else (value,)
        return tuple(_exception_class(flow, it) for it in parts)


def _exception_class(flow: Flow, value: Value) -> type[BaseException]:
    if not (isinstance(value, Static) and isinstance(value.obj, type) and issubclass(value.obj, BaseException)):
        flow.refuse(f"{kind_name(value)} is no class of exceptions; name one, such as `ValueError`")
    return value.obj


def try_(flow: Flow, stmt: ast.Try) -> None:
    if stmt.finalbody:
        flow.labelled(lambda end: _with_finally(flow, stmt, end))
    else:
        _with_clauses(flow, stmt)


def _catching(
    flow: Flow, classes: tuple[type[BaseException], ...], body: Callable[[], Value], after: Callable[[], NoReturn]
) -> Caught:
    """Compiles `body`, and then `after` outside the `try`. The path goes on only where `body` raises one of `classes`."""
    raised: dict[Raised, int] = {}

    def guarded(label: Label) -> NoReturn:
        flow.catchers.append(Catcher(classes, label, len(flow.frames), raised))
        try:
            body()
        finally:
            flow.catchers.pop()
        after()

    return Caught(numbers.as_int(flow, flow.labelled(guarded)), raised)


def _with_clauses(flow: Flow, stmt: ast.Try) -> Value:
    clauses = [(clause, _classes(flow, clause.type)) for clause in stmt.handlers]

    def whole(end: Label) -> NoReturn:
        caught = _catching(
            flow,
            tuple(it for _, classes in clauses for it in classes),
            lambda: statements.block(flow, stmt.body),
            lambda: flow.leave(end, statements.block(flow, stmt.orelse)),
        )
        left = dict(caught.candidates)
        for clause, classes in clauses:
            own = {it: left.pop(it) for it in list(left) if issubclass(it.error, classes)}

            def handle(clause: ast.ExceptHandler = clause, own: dict[Raised, int] = own) -> NoReturn:
                flow.leave(end, _clause(flow, clause, Caught(caught.number, own)))

            if not left:
                handle()
            is_own = FALSE
            for number in own.values():
                is_own = comparisons.logical_or(flow, is_own, comparisons.equal(flow, caught.number, integer(number)))
            flow.branch(is_own, handle, lambda: NONE)
        raise AssertionError("every error that was caught has a clause")

    return flow.labelled(whole) if clauses else statements.block(flow, stmt.body)


@contextmanager
def _handling(flow: Flow, caught: Caught) -> Iterator[None]:
    flow.handling.append(caught)
    try:
        yield
    finally:
        flow.handling.pop()


def _clause(flow: Flow, clause: ast.ExceptHandler, caught: Caught) -> Value:
    if clause.name:
        flow.variables[flow.frame.serial, clause.name] = Static(caught)
    with _handling(flow, caught):
        statements.block(flow, clause.body)
    if clause.name:
        flow.variables[flow.frame.serial, clause.name] = UNBOUND
    return NONE


def _with_finally(flow: Flow, stmt: ast.Try, end: Label) -> NoReturn:
    """Compiles the `finally` block once for each way out of the statement that is used."""
    frame = flow.frame
    outer = {name: label for name in _JUMPS if (label := getattr(frame, name))}

    def protected(detours: dict[str, Label]) -> Value:
        vars(frame).update(detours)
        try:
            return _with_clauses(flow, stmt)
        finally:
            vars(frame).update(outer)

    def innermost(detours: dict[str, Label]) -> NoReturn:
        caught = _catching(
            flow,
            (BaseException,),
            lambda: protected(detours),
            lambda: flow.leave(end, statements.block(flow, stmt.finalbody)),
        )
        with _handling(flow, caught):
            statements.block(flow, stmt.finalbody)
        _raise_again(flow, caught)

    def detour(names: list[str], detours: dict[str, Label]) -> NoReturn:
        if not names:
            innermost(detours)
        result = flow.labelled(lambda label: detour(names[1:], detours | {names[0]: label}))
        key = flow.pin(statements.materialized(flow, result))
        statements.block(flow, stmt.finalbody)
        flow.leave(outer[names[0]], flow.unpin(key))

    detour(list(outer), {})


def _raise_again(flow: Flow, caught: Caught) -> NoReturn:
    *others, last = caught.candidates
    for it in others:
        is_this = integers.compare(flow, "Eq", caught.number, integer(caught.candidates[it]))
        flow.branch(is_this, lambda it=it: flow.throw(it), lambda: NONE)  # type: ignore[misc]
    flow.throw(last)


def raise_(flow: Flow, stmt: ast.Raise) -> NoReturn:
    if flow.frame.is_prelude and isinstance(stmt.exc, ast.Name):
        error = _exception_class(flow, expressions.evaluate(flow, stmt.exc))
        is_overflow, is_division = issubclass(error, OverflowError), issubclass(error, ZeroDivisionError)
        flow.fault(
            "overflow" if is_overflow else "divide_by_zero" if is_division else "out_of_bounds",
            None if issubclass(error, prelude.Unsupported) else error,
        )
    if stmt.exc is None and flow.handling:
        _raise_again(flow, flow.handling[-1])
    if isinstance(stmt.exc, ast.Name) and flow.frame.owner(stmt.exc.id):
        held = expressions.evaluate(flow, stmt.exc)
        if isinstance(held, Static) and isinstance(held.obj, Caught):
            _raise_again(flow, held.obj)

    def make() -> type[BaseException]:
        error = _made(flow, stmt.exc) if stmt.exc else RuntimeError
        if isinstance(stmt.cause, ast.Call):
            _made(flow, stmt.cause)
        elif stmt.cause:
            output.discard(flow, stmt.cause)
        return error

    _throw(flow, make)


def _throw(flow: Flow, make: Callable[[], type[BaseException]]) -> NoReturn:
    """Raises the error that `make` compiles, whose arguments may raise first.

    Without a `try` the actor fails either way, so there they need not be in the subset.
    """

    def fail() -> NoReturn:
        flow.throw(Raised(make(), None, flow.site()))

    if flow.catchers:
        fail()
    flow.unless_refused(fail)
    flow.throw(Raised(RuntimeError, None, flow.site()))


def _made(flow: Flow, node: ast.expr) -> type[BaseException]:
    """Compiles the effects of an exception's arguments, and returns its class."""
    call = node if isinstance(node, ast.Call) else None
    value = expressions.evaluate(flow, call.func if call else node)
    is_instance = isinstance(value, Static) and isinstance(value.obj, BaseException)
    error = _exception_class(flow, Static(type(value.obj)) if isinstance(value, Static) and is_instance else value)
    arguments = output.discard_arguments(flow, call) if call else []
    if any(map(output.may_be_mutable, arguments)) and isinstance(error.__init__, FunctionType):
        flow.refuse(f"`{error.__name__}.__init__` is not run, but could change this object; pass numbers and strings")
    return error


def assert_(flow: Flow, stmt: ast.Assert) -> None:
    def make() -> type[BaseException]:
        if stmt.msg:
            output.discard(flow, stmt.msg)
        return AssertionError

    flow.branch(expressions.condition(flow, stmt.test), lambda: NONE, lambda: _throw(flow, make))
