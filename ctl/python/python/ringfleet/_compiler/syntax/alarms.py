"""Bounds `while alarm.fires(watermark):` at the last watermark, which lies after every time that the loop could set.

A loop that always sets its alarm to a later time runs once there. Any other may be a series that ends by itself, and
gets `_ROUNDS_MAX` rounds. The Rust macros have the same rule, in `alarms.rs`.
"""

from __future__ import annotations

import ast
import copy
import inspect
from contextlib import suppress
from functools import lru_cache
from types import FunctionType

from ..._layouts import sources

# A watermark from here on is the last one, even if the handler has subtracted a delay.
_LAST_FROM_MS = 2**62
_ROUNDS_MAX = 256
# How deep the search for a `set` follows methods. Cycles among them are reported later.
_DEPTH_MAX = 8
_PURE = (ast.Name, ast.Attribute, ast.Constant, ast.BinOp, ast.operator, ast.expr_context)


@lru_cache(maxsize=1024)
def bounded(function: ast.FunctionDef, owner: type | None) -> ast.FunctionDef:
    """Returns the function with its loops over alarms bounded. `owner` is the class of its first argument."""
    if not any(_fires(node) for node in ast.walk(function)):
        return function
    return _Loops(owner).bound(copy.deepcopy(function))


def _fires(node: ast.AST) -> tuple[ast.expr, ast.expr] | None:
    """Returns the alarm and the watermark, if the node is a loop over an alarm."""
    match node:
        case ast.While(test=ast.Call(func=ast.Attribute(attr="fires", value=alarm), args=args, keywords=keywords)):
            given = [*args, *(it.value for it in keywords)]
            if len(given) == 1 and all(isinstance(it, _PURE) for it in ast.walk(given[0])):
                return alarm, given[0]
    return None


def _is_sum(node: ast.expr) -> bool:
    """Returns whether the expression adds to a time. Another one may give a time that means "never"."""
    return isinstance(node, ast.BinOp) and (isinstance(node.op, ast.Add) or _is_sum(node.left) or _is_sum(node.right))


def _assigned_sums(body: list[ast.stmt]) -> set[str]:
    """Returns the text of each place in which a statement stores a sum."""
    places: list[ast.expr] = []
    for stmt in body:
        match stmt:
            case ast.AugAssign(op=ast.Add()):
                places.append(stmt.target)
            case ast.Assign() if _is_sum(stmt.value):
                places.extend(stmt.targets)
            case ast.AnnAssign(value=ast.expr() as value) if _is_sum(value):
                places.append(stmt.target)
    return {ast.unparse(it) for it in places}


def _may_end(node: ast.AST, alarm: str) -> bool:
    is_reset = isinstance(node, ast.Call) and ast.unparse(node.func) == f"{alarm}.reset"
    return is_reset or isinstance(node, ast.Break | ast.Continue | ast.Return)


class _Loops(ast.NodeTransformer):
    def __init__(self, owner: type | None) -> None:
        self.owner = owner

    def bound(self, function: ast.FunctionDef) -> ast.FunctionDef:
        self.generic_visit(function)
        return function

    def visit_While(self, node: ast.While) -> list[ast.stmt]:
        self.generic_visit(node)
        if not (found := _fires(node)):
            return [node]
        alarm, watermark = map(ast.unparse, found)
        most, rounds = 1 if self._repeats(node.body, alarm, False, 0) else _ROUNDS_MAX, f"_rounds_{node.lineno}"
        text = f"{rounds} = 0\nwhile {rounds} < {most} or {watermark} < {_LAST_FROM_MS}:\n    {rounds} += 1"
        start, loop = ast.parse(text).body
        assert isinstance(loop, ast.While)
        node.test = ast.BoolOp(ast.And(), [loop.test, test := node.test])
        for new in (node.test, *ast.walk(start), *ast.walk(loop)):
            ast.copy_location(new, test)
        node.body[:0] = loop.body
        return [start, node]

    def _repeats(self, body: list[ast.stmt], alarm: str, is_given_sum: bool, depth: int) -> bool:
        """Returns whether every path through the statements sets the alarm to a sum.

        `is_given_sum` says that the caller of their function has passed one.
        """
        sums = _assigned_sums(body)

        def sets(stmt: ast.stmt) -> bool:
            match stmt:
                case ast.Expr(value=ast.Call(func=ast.Attribute(value=subject, attr=name)) as call):
                    given = [*call.args, *(it.value for it in call.keywords)]
                    is_later = any(is_given_sum or _is_sum(it) or ast.unparse(it) in sums for it in given)
                    if ast.unparse(subject) == alarm:
                        return name.startswith("set") and is_later
                    is_own = ast.unparse(subject) == "self" and depth < _DEPTH_MAX
                    return is_own and self._repeats(self._method(name), alarm, is_later, depth + 1)
                case ast.If():
                    return all(self._repeats(it, alarm, is_given_sum, depth) for it in (stmt.body, stmt.orelse))
            return False

        return any(map(sets, body)) and not any(_may_end(it, alarm) for stmt in body for it in ast.walk(stmt))

    def _method(self, name: str) -> list[ast.stmt]:
        """Returns the statements of a method of the owner, or none if it has no such method."""
        found = inspect.getattr_static(self.owner, name, None)
        with suppress(LookupError):
            if isinstance(found, FunctionType):
                return sources.find(found.__code__)[1].body
        return []
