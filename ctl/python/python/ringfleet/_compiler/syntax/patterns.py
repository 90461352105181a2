"""Compiles the `match` statement to a sequence of tests, each of which jumps to the next case if it fails."""

from __future__ import annotations

import ast

from ..._layouts.types import RecordType, declaration
from ..core import comparisons, constants, integers, sequences
from ..core.flow import Flow, Label
from ..core.liveness import assigned
from ..core.values import FALSE, NONE, Bool, Items, Maybe, Ref, Static, Value, integer, kind_name
from . import expressions, statements


def match(flow: Flow, stmt: ast.Match, end: Label) -> Value:
    key = flow.pin(statements.materialized(flow, expressions.evaluate(flow, stmt.subject)))
    for case in stmt.cases:

        def attempt(failed: Label, case: ast.match_case = case) -> Value:
            # Names are bound only when the whole pattern has matched.
            for name, value in _bindings(flow, case.pattern, flow.usable(flow.variables[key]), failed):
                statements.assign(flow, ast.copy_location(ast.Name(name, ast.Store()), case.pattern), value)
            if case.guard:
                _require(flow, expressions.condition(flow, case.guard), failed)
            flow.leave(end, statements.block(flow, case.body))

        flow.labelled(attempt)
    return NONE


def _require(flow: Flow, condition: Bool, failed: Label) -> None:
    """Jumps to `failed` unless the condition holds."""
    flow.branch(condition, lambda: NONE, lambda: flow.leave(failed))


def _bindings(flow: Flow, pattern: ast.pattern, value: Value, failed: Label) -> list[tuple[str, Value]]:
    """Compiles a pattern's tests, which jump to `failed`. Returns the names that it captures, with their values."""
    with flow.at(pattern):
        match pattern:
            case ast.MatchValue():
                _require(flow, comparisons.equal(flow, value, expressions.evaluate(flow, pattern.value)), failed)
                return []
            case ast.MatchSingleton():
                _require(flow, comparisons.identical(flow, value, constants.lift(flow, pattern.value)), failed)
                return []
            case ast.MatchAs():
                inner = _bindings(flow, pattern.pattern, value, failed) if pattern.pattern else []
                return inner + ([(pattern.name, value)] if pattern.name else [])
            case ast.MatchOr():
                if any(assigned(pattern)):
                    flow.refuse("alternatives cannot bind names; write a case for each")
                flow.labelled(lambda matched: _alternatives(flow, pattern, value, matched, failed))
                return []
            case ast.MatchSequence() | ast.MatchClass():
                if isinstance(value, Maybe):
                    _require(flow, flow.negation(value.is_absent), failed)
                    value = value.value
                parts = _parts(flow, pattern, value, failed)
                return [binding for part, item in parts for binding in _bindings(flow, part, item, failed)]
        flow.refuse("this pattern is not supported; match values, tuples, lists without `*`, or records")


def _alternatives(flow: Flow, pattern: ast.MatchOr, value: Value, matched: Label, failed: Label) -> Value:
    for alternative in pattern.patterns:

        def attempt(mismatch: Label, alternative: ast.pattern = alternative) -> Value:
            _bindings(flow, alternative, value, mismatch)
            flow.leave(matched)

        flow.labelled(attempt)
    flow.leave(failed)


def _parts(
    flow: Flow, pattern: ast.MatchSequence | ast.MatchClass, value: Value, failed: Label
) -> list[tuple[ast.pattern, Value]]:
    """Tests the length or the class of the value, and returns each subpattern with the part that it must match."""
    if isinstance(pattern, ast.MatchSequence):
        if (
            any(isinstance(it, ast.MatchStar) for it in pattern.patterns)
            or not isinstance(value, Items)
            and kind_name(value) != "list"
        ):
            flow.refuse("this pattern needs a tuple or list, and cannot have `*`; test the length with `if`")
        _require(
            flow, integers.compare(flow, "Eq", sequences.length(flow, value), integer(len(pattern.patterns))), failed
        )
        return [(part, sequences.element(flow, value, integer(at))) for at, part in enumerate(pattern.patterns)]
    cls = expressions.evaluate(flow, pattern.cls)
    if not isinstance(cls, Static) or not declaration(cls.obj) or len(pattern.patterns) > len(cls.obj.__match_args__):
        flow.refuse("a class pattern needs a record, and at most its fields; capture with a name, and test with `if`")
    if not (isinstance(value, Ref) and isinstance(value.ty, RecordType) and issubclass(value.ty.cls, cls.obj)):
        _require(flow, FALSE, failed)
    names = [*cls.obj.__match_args__[: len(pattern.patterns)], *pattern.kwd_attrs]
    parts = [*pattern.patterns, *pattern.kwd_patterns]
    return [(part, expressions.attribute(flow, value, name)) for part, name in zip(parts, names, strict=True)]
