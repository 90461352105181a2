"""`print` and `logging`, which compile to nothing. Their arguments still have their side effects and errors."""

from __future__ import annotations

import ast
import json
import logging
import math
import pprint
import time
import traceback
import warnings
from collections.abc import Callable
from contextlib import suppress
from datetime import date, datetime
from types import ModuleType
from typing import Any

from ..._layouts.types import BOOL
from ..core import constants, numbers
from ..core.flow import ClassFacts, Flow
from ..core.values import NONE, Bool, Float, Int, IntOrFloat, Items, Maybe, Static, Text, Value, refs, text
from . import expressions, generators

_LEVELS = ("debug", "info", "warning", "warn", "error", "exception", "critical", "fatal", "log")
_WRITERS = (
    print,
    pprint.pprint,
    pprint.pp,
    traceback.print_exc,
    *(getattr(logging, name) for name in _LEVELS if hasattr(logging, name)),
)
_FORMATTERS = (str, repr, ascii, format, type, vars, dict, hex, bin, json.dumps, pprint.pformat)
_CLOCKS = (date.today, datetime.now, datetime.today, datetime.utcnow, time.monotonic, time.perf_counter, time.time)
# What `discard` returns for a text that it has not made, for another immutable value, and for one of unknown type.
_TEXT, _PLAIN, _UNKNOWN = text(" "), Static(object()), Static(object())
_SAMPLES: dict[type, object] = {Bool: True, Int: 1, Float: 1.0, Text: " "}


def call(flow: Flow, subject: Value, name: str | None, node: ast.Call) -> Value | None:
    """Compiles the call of `subject`, or of its method `name`, if that prints or logs. Returns None for any other."""
    if not isinstance(subject, Static):
        return None
    it = subject.obj
    if it is logging.getLogger and not name:
        discard_arguments(flow, node)
        return Static(logging.root)
    if not name and isinstance(getattr(it, "__self__", None), logging.Logger | logging.LoggerAdapter):
        it, name = it.__self__, it.__name__
    is_logger = isinstance(it, logging.Logger | logging.LoggerAdapter)
    if not (is_logger and name in _LEVELS if name else any(it is writer for writer in _WRITERS)):
        return None
    flow.facts.silenced.setdefault(flow.site(), None)
    discard_arguments(flow, node)
    return NONE


def discard_arguments(flow: Flow, node: ast.Call) -> list[Value]:
    return [discard(flow, it) for it in (*node.args, *(keyword.value for keyword in node.keywords))]


def may_be_mutable(discarded: Value) -> bool:
    if isinstance(discarded, Items):
        return any(map(may_be_mutable, discarded.parts))
    return discarded == _UNKNOWN or any(refs(discarded))


def _constant(flow: Flow, node: ast.expr) -> object:
    """Returns the object that a literal or a dotted name of the module stands for, or None."""
    if isinstance(node, ast.Attribute):
        owner = _constant(flow, node.value)
        return getattr(owner, node.attr, None) if isinstance(owner, ModuleType | type) else None
    if isinstance(node, ast.Name) and not flow.frame.owner(node.id):
        with suppress(LookupError):
            return flow.frame.outer_value(node.id)
    return node.value if isinstance(node, ast.Constant) else None


def _is_formatter(flow: Flow, node: ast.expr) -> bool:
    """Returns whether the expression names a function or method that only makes text or reads the clock."""
    if isinstance(node, ast.Attribute) and (
        isinstance(node.value, ast.Constant | ast.JoinedStr)
        or isinstance(_constant(flow, node.value), str)
        or isinstance(node.value, ast.Call)
        and _is_among(_constant(flow, node.value.func), _CLOCKS)
    ):
        return True
    return _is_among(_constant(flow, node), _FORMATTERS + _CLOCKS)


def _is_among(it: object, functions: tuple[object, ...]) -> bool:
    return any(type(it) is type(other) and it == other for other in functions)


def _is_text(flow: Flow, node: ast.expr) -> bool:
    """Returns whether the expression builds text in a way that handlers need not support."""
    match node:
        case ast.Constant(value=str()) | ast.JoinedStr():
            return True
        case ast.BinOp(op=ast.Mod()) if isinstance(_constant(flow, node.left), str):
            return True
        case ast.BinOp(op=ast.Add() | ast.Mod() | ast.Mult()):
            return _is_text(flow, node.right) or _is_text(flow, node.left)
    return isinstance(node, ast.Call) and _is_formatter(flow, node.func)


def discard(flow: Flow, node: ast.expr) -> Value:
    """Compiles an expression only for its side effects and errors. The result tells its type, if that is known."""
    with flow.at(node):
        match node:
            case ast.Constant():
                return _TEXT if isinstance(node.value, str) else constants.lift(flow, node.value)
            case ast.Attribute() if node.attr.startswith("__") and node.attr.endswith("__"):
                return _UNKNOWN if may_be_mutable(discard(flow, node.value)) else _PLAIN
            case ast.IfExp():
                flow.branch(
                    expressions.condition(flow, node.test),
                    lambda: _nothing(flow, node.body),
                    lambda: _nothing(flow, node.orelse),
                )
                return _UNKNOWN
            case ast.Call() if _is_text(flow, node):
                _discard_call(flow, node)
                return _TEXT if _is_among(_constant(flow, node.func), (str, repr)) else _PLAIN
            case ast.Starred():
                _consume(flow, node.value)
                return _UNKNOWN
            case ast.ListComp():
                _consume(flow, node)
                return _UNKNOWN
        is_display = isinstance(node, ast.Tuple | ast.List | ast.Set | ast.Dict)
        if not (is_display or isinstance(node, ast.FormattedValue) or _is_text(flow, node)):
            return expressions.evaluate(flow, node)
        parts = [it for it in ast.iter_child_nodes(node) if isinstance(it, ast.expr)]
        parts.sort(key=lambda it: (it.lineno, it.col_offset) if isinstance(node, ast.Dict) else ())
        values = [discard(flow, it) for it in parts]
        if is_display:
            return Items(tuple(values))
        _check_operands(flow, node, values)
        return _TEXT if not isinstance(node, ast.BinOp) or any(isinstance(it, Text) for it in values) else _PLAIN


def _discard_call(flow: Flow, node: ast.Call) -> None:
    method, template = None, None
    if isinstance(node.func, ast.Attribute):
        method, template = node.func.attr, _constant(flow, node.func.value)
        discard(flow, node.func.value)
    if method == "join":
        for it in node.args:
            _consume(flow, it)
        return
    values, names = discard_arguments(flow, node), [it.arg for it in node.keywords]
    if None in names or any(isinstance(it, ast.Starred) for it in node.args):
        return
    if method == "format" and isinstance(template, str):
        count = len(node.args)
        _check(
            flow,
            values,
            lambda *it: template.format(*it[:count], **dict(zip(map(str, names), it[count:], strict=True))),
        )
    elif _constant(flow, node.func) is format and isinstance(spec := _constant(flow, node.args[-1]), str):
        _check(flow, values[:-1], lambda it: format(it, spec))


def _check_operands(flow: Flow, node: ast.expr, values: list[Value]) -> None:
    """Raises where CPython could not make the text, as for `f"{x:.2f}"` or `"at " + name` with None."""
    match node:
        case ast.FormattedValue(conversion=-1, format_spec=ast.JoinedStr(values=[ast.Constant(value=str(spec))])):
            _check(flow, values[:1], lambda it: format(it, spec))
        case ast.BinOp(op=ast.Add()) if _TEXT in values:
            for value in values:
                _check(flow, [value], lambda it: "" + it)
        case ast.BinOp(op=ast.Mod()) if isinstance(template := _constant(flow, node.left), str) and "*" not in template:
            if not isinstance(node.right, ast.Tuple):
                _check(flow, values[1:], lambda it: template % it)
            elif isinstance(values[1], Items) and not any(isinstance(it, ast.Starred) for it in node.right.elts):
                _check(flow, list(values[1].parts), lambda *parts: template % parts)


class _Fitting:
    """An argument that fits every format."""

    def __format__(self, _: str) -> str:
        return ""

    def __index__(self) -> int:
        return 1

    def __getitem__(self, _: object) -> _Fitting:
        return self

    __getattr__ = __getitem__


def _check(flow: Flow, values: list[Value], make: Callable[..., object]) -> None:
    """Raises where `make` would, which is tried with a sample of each type that a value may have."""

    def error_for(at: int, sample: object) -> type[Exception] | None:
        samples: list[Any] = [sample if other == at else _Fitting() for other in range(len(values))]
        try:
            make(*samples)
        except (TypeError, ValueError, OverflowError, AttributeError) as error:
            return type(error)
        except LookupError:
            pass
        return None

    def check(at: int, value: Value) -> Value:
        if isinstance(value, Maybe):
            return flow.branch(value.is_absent, lambda: check(at, NONE), lambda: check(at, value.value))
        if isinstance(value, IntOrFloat):
            return numbers.for_each_type(flow, value, lambda it: check(at, it))
        if (value == NONE or type(value) in _SAMPLES) and (error := error_for(at, _SAMPLES.get(type(value)))):
            flow.fault("out_of_bounds", error)
        for op, sample in (("IsNan", math.nan), ("IsInfinite", math.inf)):
            if isinstance(value, Float) and (error := error_for(at, sample)):
                flow.fault_if(Bool(flow.op(op, BOOL, value.op)), "overflow", error)
        return NONE

    for at, value in enumerate(values):
        check(at, value)


def _nothing(flow: Flow, node: ast.expr) -> Value:
    discard(flow, node)
    return NONE


def _consume(flow: Flow, node: ast.expr) -> None:
    """Discards an expression that is iterated, and each of its elements."""
    if not isinstance(node, ast.GeneratorExp | ast.ListComp):
        discard(flow, node)
        return
    generators.generate(flow, generators.generator(flow, node), lambda _: None, _nothing)


def warn(facts: ClassFacts) -> None:
    """Gives one warning for all the calls of a class that were left out."""
    if facts.silenced:
        (source, line), *others = facts.silenced
        more = f" and on {len(others)} more line{'s' * (len(others) > 1)}" if others else ""
        warnings.warn_explicit(
            f"`print` and `logging` do nothing in a compiled handler, here{more}; "
            "publish to a topic, or follow the actor with `ringfleet watch`",
            UserWarning,
            source.file,
            line,
        )
