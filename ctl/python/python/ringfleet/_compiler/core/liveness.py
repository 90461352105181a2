"""Live-variable analysis: a backward dataflow pass over a function's syntax tree."""

from __future__ import annotations

import ast
from collections.abc import Iterator


def assigned(node: ast.AST) -> Iterator[str]:
    """Yields the names that a piece of syntax binds in its own scope."""
    root, left = node, [node]
    while left:
        match node := left.pop():
            case ast.FunctionDef() if node is not root:
                yield node.name
                continue
            case ast.Name(ctx=ast.Store()):
                yield node.id
            case ast.arg():
                yield node.arg
            case ast.alias():
                yield node.asname or node.name.partition(".")[0]
            case ast.MatchAs(name=str(name)) | ast.ExceptHandler(name=str(name)):
                yield name
        target = node.target if isinstance(node, ast.comprehension) else None
        left += [it for it in ast.iter_child_nodes(node) if not isinstance(it, ast.Lambda) and it is not target][::-1]


def _read(*nodes: ast.AST | None) -> set[str]:
    names = (it for node in nodes if node for it in ast.walk(node) if isinstance(it, ast.Name))
    return {name.id for name in names if isinstance(name.ctx, ast.Load)}


def _stored(*targets: ast.expr) -> set[str]:
    names = (it for target in targets for it in ast.walk(target) if isinstance(it, ast.Name))
    return {name.id for name in names if isinstance(name.ctx, ast.Store)}


class Liveness:
    """`names` has a function's local variables, and `after` has those that are live after each statement."""

    def __init__(self, function: ast.FunctionDef) -> None:
        self.names = set(assigned(function))
        self.after: dict[ast.stmt, set[str]] = {}
        # What is live at the head of each loop so far. It only grows, so an inner loop need not start anew.
        self._heads: dict[ast.stmt, set[str]] = {}
        # What stays live throughout the current statement: the first parameter if `super()` may read it, and what nested
        # functions and the clauses of each enclosing `try` read.
        self._kept = set(list(assigned(function.args))[:1] if "super" in _read(function) else ())
        nested = (it for it in ast.walk(function) if isinstance(it, ast.FunctionDef) and it is not function)
        self._kept.update(*(_read(it) - set(assigned(it)) for it in nested))
        # A lambda that is an argument is called within its statement, and any other may be called later.
        calls = [it for it in ast.walk(function) if isinstance(it, ast.Call)]
        passed = {it for call in calls for it in (*call.args, *(keyword.value for keyword in call.keywords))}
        self._kept.update(*(_read(it) for it in ast.walk(function) if isinstance(it, ast.Lambda) and it not in passed))
        self._block(function.body, set(), (set(), set()))

    def _block(self, body: list[ast.stmt], live: set[str], jumps: tuple[set[str], set[str]]) -> set[str]:
        """Returns the variables that are live before `body`, given those that are live after it.

        `jumps` has the variables that are live at the targets of `break` and of `continue`.
        """
        for stmt in reversed(body):
            live = jumps[isinstance(stmt, ast.Continue)] if isinstance(stmt, ast.Break | ast.Continue) else live
            self.after[stmt] = live | self._kept if self._kept else live
            live = self._before(stmt, live, jumps) | self._kept
        return live

    def _try(self, stmt: ast.Try, live: set[str], jumps: tuple[set[str], set[str]]) -> set[str]:
        outer = self._kept
        if stmt.finalbody:
            self._kept = self._block(stmt.finalbody, live.union(outer, *jumps), jumps)
            live, jumps = self._kept, (self._kept, self._kept)
        clauses = [_read(it.type) | self._block(it.body, live, jumps) for it in stmt.handlers]
        live = self._block(stmt.orelse, live, jumps)
        self._kept = self._kept.union(*clauses)
        live = self._block(stmt.body, live, jumps)
        self._kept = outer
        return live

    def _before(self, stmt: ast.stmt, live: set[str], jumps: tuple[set[str], set[str]]) -> set[str]:
        """Returns the variables that are live before one statement. A loop is iterated to its fixed point."""
        match stmt:
            case ast.Assign():
                return live - _stored(*stmt.targets) | _read(stmt)
            case ast.AnnAssign(value=ast.expr()):
                return live - _stored(stmt.target) | _read(stmt)
            case ast.AugAssign():
                return live | _stored(stmt.target) | _read(stmt)
            case ast.Return() | ast.Raise():
                return _read(stmt)
            case ast.If():
                return _read(stmt.test) | self._block(stmt.body, live, jumps) | self._block(stmt.orelse, live, jumps)
            case ast.Try():
                return self._try(stmt, live, jumps)
            case ast.Match():
                cases = (_read(it.pattern, it.guard) | self._block(it.body, live, jumps) for it in stmt.cases)
                return live.union(_read(stmt.subject), *cases)
            case ast.For() | ast.While():
                is_for = isinstance(stmt, ast.For)
                each: ast.expr = stmt.target if isinstance(stmt, ast.For) else stmt.test
                head = self._block(stmt.orelse, live, jumps) | _read(each) | self._heads.get(stmt, set())
                # A generator or lambda in the iterable reads its variables in each iteration.
                parts = ast.walk(stmt.iter) if isinstance(stmt, ast.For) else ()
                lazy = _read(*(it for it in parts if isinstance(it, ast.GeneratorExp | ast.Lambda)))
                head |= self._kept | lazy
                while (
                    not (body := self._block(stmt.body, head, (live, head)) - (_stored(each) if is_for else set()))
                    <= head
                ):
                    head = head | body
                self._heads[stmt] = head
                return head | _read(stmt.iter if isinstance(stmt, ast.For) else None)
        return live | _read(stmt)
