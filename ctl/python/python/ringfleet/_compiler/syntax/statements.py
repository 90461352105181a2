"""Compiles statements, and assignment to variables, fields and elements."""

from __future__ import annotations

import ast
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from typing import cast

from ..._layouts.types import Composite, FieldError, Layout, ListType, RecordType, layout_of
from ..core import constants, integers, operators, packing, places, sequences, subscripts
from ..core.flow import Flow, Label
from ..core.optionals import unwrap
from ..core.values import DEAD, NONE, Fresh, Int, Items, Lazy, Ref, Static, Value, integer, kind_name, refs
from . import calls, chains, choices, exceptions, expressions, generators, objects, patterns

_GLOBAL = "an actor keeps nothing outside its state; declare a field"
_UNSUPPORTED: dict[type, str] = {
    ast.With: "`with` is not supported in a handler; write `try`, or the statements without it",
    ast.Global: _GLOBAL,
    ast.Nonlocal: _GLOBAL,
    ast.ClassDef: "a handler cannot define a class; define it in the module",
}
_OTHER = "this statement is not supported in a handler; write assignments, `if`, loops, `match`, or `try` with `except`"


def block(flow: Flow, body: list[ast.stmt]) -> Value:
    for at, stmt in enumerate(body):
        with flow.at(stmt):
            if choices.split(flow, body, at):
                break
            _statement(flow, stmt)
        kill_dead_variables(flow, stmt)
    return NONE


def kill_dead_variables(flow: Flow, stmt: ast.stmt) -> None:
    """Marks the variables that are not live after this statement as dead, so that they need no phi."""
    frame = flow.frame
    assert frame.liveness
    flow.spend(len(frame.names) // 400)
    for name in frame.names - frame.liveness.after[stmt]:
        if (frame.serial, name) in flow.variables:
            flow.variables[frame.serial, name] = DEAD


def _statement(flow: Flow, stmt: ast.stmt) -> None:
    frame = flow.frame
    match stmt:
        case ast.Pass() | ast.Expr(value=ast.Constant()) | ast.AnnAssign(value=None):
            pass
        case ast.Expr(value=ast.Yield() | ast.YieldFrom() as node):
            generators.yield_(flow, node)
        case ast.Expr():
            expressions.evaluate(flow, stmt.value)
        case ast.Assign(targets=[ast.Tuple() as names], value=ast.Tuple() as parts):
            # In `a, b = x, y` no tuple outlives the statement, so the lists among its parts need not be frozen.
            assign(flow, names, Items(tuple(expressions.evaluate_all(flow, parts.elts))))
        case ast.Assign():
            value = expressions.evaluate(flow, stmt.value)
            key = flow.pin(materialized(flow, value) if len(stmt.targets) > 1 else value)
            for target in stmt.targets:
                assign(flow, target, flow.usable(flow.variables[key]))
            flow.unpin(key)
        case ast.AnnAssign(value=ast.expr() as node):
            assign(flow, stmt.target, _annotated(flow, stmt.annotation, node))
        case ast.AugAssign():
            _augmented_assign(flow, stmt)
        case ast.If() if chains.is_flat(flow, len(chain := chains.links(stmt))):
            chains.if_statement(flow, chain)
        case ast.If():
            expressions.choose(flow, stmt.test, lambda: block(flow, stmt.body), lambda: block(flow, stmt.orelse))
        case ast.For() | ast.While():
            flow.labelled(lambda end: _loop(flow, stmt, end))
        case ast.Break() | ast.Continue():
            kill_dead_variables(flow, stmt)
            label = frame.on_break if isinstance(stmt, ast.Break) else frame.on_continue
            assert label
            flow.leave(label)
        case ast.Return():
            assert frame.on_return
            value = expressions.evaluate(flow, stmt.value) if stmt.value else NONE
            flow.leave(frame.on_return, NONE if len(flow.frames) == 1 else value)
        case ast.FunctionDef():
            _define(flow, stmt)
        case ast.Import() | ast.ImportFrom():
            _import(flow, stmt)
        case ast.Match():
            flow.labelled(lambda end: patterns.match(flow, stmt, end))
        case ast.Try():
            exceptions.try_(flow, stmt)
        case ast.Assert():
            exceptions.assert_(flow, stmt)
        case ast.Raise():
            exceptions.raise_(flow, stmt)
        case ast.Delete(targets=[ast.Subscript() as target]):
            subscripts.delete(flow, *expressions.evaluate_all(flow, [target.value, target.slice]))
        case ast.Delete():
            flow.refuse("`del` removes only an element or a slice; use `pop` or `clear`")
        case _:
            flow.refuse(_UNSUPPORTED.get(type(stmt), _OTHER))


def _import(flow: Flow, stmt: ast.Import | ast.ImportFrom) -> None:
    """Runs the statement now, and binds its names to constants."""
    found: dict[str, object] = {}
    try:
        exec(compile(ast.Module([stmt], []), flow.frame.source.file, "exec"), flow.frame.function.__globals__, found)  # noqa: S102
    except ImportError as error:
        flow.refuse(f"{error}; install it where you deploy, or remove the import")
    for name, it in found.items():
        flow.variables[flow.frame.serial, name] = constants.lift(flow, it)


def _define(flow: Flow, stmt: ast.FunctionDef) -> None:
    takes = stmt.args
    is_plain = not (takes.posonlyargs or takes.vararg or takes.kwonlyargs or takes.kwarg)
    if not is_plain or stmt.decorator_list or any(isinstance(it, ast.Yield | ast.YieldFrom) for it in ast.walk(stmt)):
        flow.refuse("a nested function has plain parameters, and no decorator or `yield`; make it a method")
    flow.variables[flow.frame.serial, stmt.name] = Lazy(
        "function", calls.default_values(flow, takes), (stmt, flow.frame)
    )


def _loop(flow: Flow, stmt: ast.For | ast.While, end: Label) -> Value:
    """Compiles a `for` or `while` with its `else`. `end` is the target of `break`."""
    frame = flow.frame

    def body(again: Label) -> Value:
        outer = frame.on_break, frame.on_continue
        frame.on_break, frame.on_continue = end, again
        try:
            return block(flow, stmt.body)
        finally:
            frame.on_break, frame.on_continue = outer

    if isinstance(stmt, ast.While):
        flow.trip_counts.append(sequences.FUEL)
        try:
            flow.loop(lambda: expressions.condition(flow, stmt.test), lambda: flow.labelled(body))
        finally:
            flow.trip_counts.pop()
    else:
        target = stmt.target

        def each(item: Value) -> None:
            assign(flow, target, item)
            flow.labelled(body)

        sequences.iterate(flow, expressions.iterable(flow, stmt.iter), each)
    return block(flow, stmt.orelse)


def materialized(flow: Flow, value: Value) -> Value:
    """Returns a temporary as a variable holds it.

    A list display gets memory, a new record's copy can no longer be elided, and a literal must fit 64 bits.
    """
    if isinstance(value, Fresh):
        return flow.type_of(value).held(flow, value) or value
    if isinstance(value, Items) and value.kind == "list":
        element = places.element_type(value.parts)
        value = (
            places.new_list(flow, value, ListType(element, len(value.parts), True, True, True))
            if element
            else places.frozen(value)
        )
    for ref in refs(value):
        ref.root.initializer = None
    if isinstance(value, Int) and not flow.frame.is_prelude:
        integers.check_size(flow, value)
        return replace(value, is_literal=False)
    return value


def _is_new_list(flow: Flow, node: ast.expr) -> bool:
    """Returns whether the expression, if it gives a list, gives one to which nothing else refers."""
    match node:
        case ast.Call(func=ast.Name() as name):
            return expressions.evaluate(flow, name) in (Static(list), Static(sorted))
        case ast.Subscript():
            return isinstance(node.slice, ast.Slice)
    return isinstance(node, ast.List | ast.ListComp | ast.BinOp)


def _annotated(flow: Flow, annotation: ast.expr, node: ast.expr) -> Value:
    """Compiles the value of an annotated assignment.

    The annotation gives a new list or container its type and capacity. It has no other effect, because CPython ignores it.
    """
    if isinstance(node, ast.ListComp):
        room = None
        with suppress(FieldError):
            room = getattr(_written_type(flow, annotation, None), "capacity", None)
        with flow.at(node):
            value = sequences.to_list(flow, generators.generator(flow, node), room)
    else:
        value = expressions.evaluate(flow, node)
    example = flow.type_of(value).example(flow, value)
    if not example and (kind_name(value) != "list" or not _is_new_list(flow, node)):
        return value
    try:
        ty = places.variable_type(_written_type(flow, annotation, example))
    except FieldError as error:
        is_empty = value == Items((), "list") or isinstance(value, Fresh) and not value.obj
        return flow.refuse(error.cause) if is_empty else value
    return places.new_list(flow, value, ty) if packing.is_collection(ty) else value


def _written_type(flow: Flow, annotation: ast.expr, example: Callable[[], object] | None) -> Layout:
    names = {}
    for name in (it.id for it in ast.walk(annotation) if isinstance(it, ast.Name)):
        with suppress(LookupError):
            names[name] = flow.frame.outer_value(name)
    return layout_of(ast.unparse(annotation), flow.frame.function.__globals__, flow.facts.names | names, example)


def assign(flow: Flow, target: ast.expr, value: Value) -> None:
    with flow.at(target):
        if isinstance(target, ast.Name):
            frame = flow.frame.owner(target.id)
            if frame is None:
                flow.refuse("a lambda cannot assign; define a function with `def`")
            held = materialized(flow, value)
            flow.variables[frame.serial, target.id] = held
        elif isinstance(target, ast.Tuple | ast.List):
            keys = [flow.pin(part) for part in unpacked(flow, value, len(target.elts))]
            for part, key in zip(target.elts, keys, strict=True):
                assign(flow, part, flow.unpin(key))
        else:
            key = flow.pin(value)
            owner, step = _assignment_target(flow, target)
            _store(flow, owner, step, flow.unpin(key))


def _store(flow: Flow, owner: Ref, step: str | Value, value: Value) -> None:
    if not isinstance(step, str):
        subscripts.assign(flow, owner, step, value)
    elif setter := objects.setter(owner, step):
        flow.inline(setter, [owner, value])
    else:
        places.write(flow, owner, step, value)


def unpacked(flow: Flow, value: Value, count: int) -> list[Value]:
    value = unwrap(flow, value, TypeError)
    value = sequences.as_sequence(flow, value) if kind_name(value) == "str" else value
    length = sequences.length(flow, value)
    if not length.lo <= count <= length.hi:
        flow.refuse(f"this {kind_name(value)} cannot be unpacked into {count} targets; write one for each element")
    flow.fault_if(integers.compare(flow, "Ne", length, integer(count)), "out_of_bounds", ValueError)
    return [sequences.element(flow, value, integer(at)) for at in range(count)]


def _assignment_target(flow: Flow, target: ast.expr) -> tuple[Ref, str | Value]:
    """Returns the object that an assignment mutates, and the field's name or the element's index."""
    if isinstance(target, ast.Attribute):
        owner = unwrap(flow, expressions.evaluate(flow, target.value), AttributeError)
        if not isinstance(owner, Ref) or not isinstance(owner.ty, RecordType) or isinstance(owner.ty, Composite):
            flow.refuse(f"an attribute of {kind_name(owner)} cannot be set; keep the value in a field of the actor")
        if (name := flow.frame.mangled(target.attr)) not in owner.ty.fields and not objects.setter(owner, name):
            flow.refuse(f"`{target.attr}` is not a field of {kind_name(owner)}; declare it in the class, with its type")
        return owner, name
    if not isinstance(target, ast.Subscript):
        flow.refuse(
            "only a name, a field, an element or a slice can be assigned; write a slice for the rest, as in `items[1:]`"
        )
    items, index = expressions.evaluate_all(flow, [target.value, target.slice])
    items = unwrap(flow, items, TypeError)
    return flow.type_of(items).mutable(flow, items) or subscripts.mutable_list(flow, items), index


def _augmented_assign(flow: Flow, stmt: ast.AugAssign) -> None:
    target, name = stmt.target, type(stmt.op).__name__

    def right() -> Value:
        return expressions.evaluate(flow, stmt.value)

    if isinstance(target, ast.Name):
        key = flow.pin(expressions.evaluate(flow, ast.copy_location(ast.Name(target.id, ast.Load()), target)))
        operand = right()
        if new := operators.augmented(flow, name, flow.unpin(key), operand):
            assign(flow, target, new)
        return
    owner, step = _assignment_target(flow, target)
    if not isinstance(step, str) and flow.type_of(owner).update_item(flow, owner, step, name, right):
        return
    owner_key = flow.pin(owner)
    if isinstance(step, str):
        key = flow.pin(expressions.attribute(flow, owner, step))
    else:
        key = flow.pin(places.read(flow, owner, sequences.normalized_index(flow, owner, step)))
    operand = right()
    old, owner = flow.unpin(key), cast(Ref, flow.unpin(owner_key))
    if new := operators.augmented(flow, name, old, operand):
        # The right side may have changed the length from which a negative index counts.
        _store(flow, owner, step, new)
    elif objects.setter(owner, step):
        flow.refuse("an operator cannot change a property in place; call a method, such as `extend` or `update`")
