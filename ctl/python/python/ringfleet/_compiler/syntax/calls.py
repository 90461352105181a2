"""Compiles calls.

Every function is inlined, so its parameters take the types of its arguments, and refer to the caller's objects.
"""

from __future__ import annotations

import ast
import dataclasses
import enum
import inspect
from collections.abc import Callable
from functools import lru_cache
from types import FunctionType, MethodType, ModuleType
from typing import Any

from ..._layouts import hints, sources
from ..._layouts.checks import checked, default_of
from ..._layouts.types import RecordType, declaration, encode
from ..core import constants, defaults, places, sequences, shared_lists, user_classes
from ..core.flow import Flow, Label
from ..core.frames import Consumer, Frame, Position, refusal
from ..core.ir import Const
from ..core.liveness import Liveness, assigned
from ..core.optionals import unwrap
from ..core.table import call_listed
from ..core.values import EnumMember, Items, Lazy, Ref, Static, Value, is_plain_enum, kind_name
from . import alarms, expressions, generators, objects, output, statements

_DEPTH_MAX = 32
# A recursion is inlined down to this depth of calls, and faults beyond it.
_RECURSION_MAX = 24
# A package holds the source of its functions, and has at most this size.
_SOURCE_BYTES_MAX = 512 << 10
_NO_KEYWORDS = Static({})
_liveness = lru_cache(maxsize=1024)(Liveness)


def call(flow: Flow, node: ast.Call) -> Value:
    if isinstance(node.func, ast.Attribute) and objects.is_super(flow, node.func.value):
        return objects.call_inherited(flow, node)
    name = flow.frame.mangled(node.func.attr) if isinstance(node.func, ast.Attribute) else None
    subject = expressions.evaluate(flow, node.func.value if isinstance(node.func, ast.Attribute) else node.func)
    subject = expressions.attribute_owner(flow, subject, name) if name else unwrap(flow, subject, TypeError)
    is_namespace = isinstance(subject, Static) and isinstance(subject.obj, ModuleType | type)
    if name and (is_namespace or objects.is_data(subject, name)):
        subject, name = expressions.attribute(flow, subject, name), None
    if silent := output.call(flow, subject, name, node):
        return silent
    if name:
        iterates = any(name in row.iterating_methods for row in flow.library.types)
    else:
        iterates = isinstance(subject, Static) and flow.library.takes_iterators(flow, subject.obj)
    key = flow.pin(subject)
    arguments, keywords = evaluate_arguments(
        flow, node, expressions.iterable if iterates or flow.frame.is_prelude else expressions.evaluate
    )
    subject = flow.unpin(key)
    return _method(flow, subject, name, arguments, keywords) if name else apply(flow, subject, arguments, keywords)


def evaluate_arguments(
    flow: Flow, node: ast.Call, each: Callable[[Flow, ast.expr], Value]
) -> tuple[list[Value], dict[str, Value]]:
    if any(keyword.arg is None for keyword in node.keywords):
        flow.refuse("`**` cannot unpack arguments; write them one by one")
    values = expressions.evaluate_all(flow, [*node.args, *(keyword.value for keyword in node.keywords)], each)
    count = len(values) - len(node.keywords)
    return values[:count], {str(it.arg): value for it, value in zip(node.keywords, values[count:], strict=True)}


def _method(flow: Flow, subject: Value, name: str, arguments: list[Value], keywords: dict[str, Value]) -> Value:
    if not (cls := user_classes.class_of(subject)):
        own = flow.type_of(subject).call_method(flow, subject, name, arguments, keywords)
        return own or call_listed(flow, subject, name, arguments, keywords)
    found = inspect.getattr_static(cls, name, None)
    if isinstance(found, FunctionType) and not isinstance(subject, Static):
        return inline(flow, found, [subject, *arguments], keywords)
    if isinstance(subject, EnumMember) and found is not None and not is_plain_enum(subject) and name not in vars(cls):
        return call_listed(flow, constants.member_value(flow, subject), name, arguments, keywords)
    return objects.call_method(flow, found, subject, cls, arguments, keywords) or flow.refuse(
        f"{cls.__name__} has no method `{name}`; define it in the class, with `def`"
    )


def apply(flow: Flow, callee: Value, arguments: list[Value], keywords: dict[str, Value]) -> Value:
    """Compiles a call of a lambda, a builtin, a record's or an enum's class, or a user's function."""
    if isinstance(callee, Lazy) and callee.kind == "lambda":
        return _lambda(flow, callee, arguments, keywords)
    if isinstance(callee, Lazy) and callee.kind == "function":
        return _nested(flow, callee, arguments, keywords)
    if isinstance(callee, Lazy) and callee.kind == "method":
        return _method(flow, callee.parts[0], callee.code, arguments, keywords)
    if (cls := user_classes.class_of(callee)) and any("__call__" in vars(base) for base in cls.__mro__):
        return _method(flow, callee, "__call__", arguments, keywords)
    if not isinstance(callee, Static):
        flow.refuse(f"{kind_name(callee)} cannot be called; call a function, or a record that defines `__call__`")
    it = callee.obj
    if result := flow.library.call(flow, it, arguments, keywords):
        return result
    if declaration(it):
        return _construct(flow, user_classes.class_layout(flow, it), arguments, keywords)
    if (
        isinstance(it, type)
        and issubclass(it, enum.Enum)
        and len(arguments) == 1
        and it._missing_.__func__ is enum.Enum._missing_.__func__  # type: ignore[attr-defined]
    ):
        cases = [(constants.lift(flow, member.value), constants.lift(flow, member)) for member in it]
        if isinstance(arguments[0], EnumMember) and arguments[0].ty.cls is it:
            return arguments[0]
        return sequences.lookup(flow, arguments[0], cases, lambda: flow.fault("out_of_bounds", ValueError))
    function = it.__func__ if isinstance(it, MethodType) else it
    if not isinstance(function, FunctionType) or user_classes.is_library(function):
        flow.refuse(flow.library.refusal_cause(it))
    bound = [] if function is it else [constants.lift(flow, it.__self__)]
    return inline(flow, function, [*bound, *arguments], keywords)


def _bind(flow: Flow, function: Any, arguments: list[Value], keywords: dict[str, Value]) -> inspect.BoundArguments:
    signature = hints.signature(function, follow_wrapped=False)
    takes_any = any(it.kind in (it.VAR_POSITIONAL, it.VAR_KEYWORD) for it in signature.parameters.values())
    if takes_any and hasattr(function, "__wrapped__"):
        flow.refuse(f"`{function.__name__}` passes on `*` or `**` arguments; remove its decorator")
    return _bound(flow, function.__name__, signature, arguments, keywords)


def _bound(
    flow: Flow, name: str, signature: inspect.Signature, arguments: list[Value], keywords: dict[str, Value]
) -> inspect.BoundArguments:
    try:
        bound = signature.bind(*arguments, **keywords)
    except TypeError as error:
        flow.refuse(f"{name}(): {error}; it takes ({', '.join(signature.parameters)})")
    for it in signature.parameters.values():
        if it.kind is it.VAR_POSITIONAL:
            bound.arguments[it.name] = places.frozen(Items(bound.arguments.get(it.name, ())))
        elif it.kind is it.VAR_KEYWORD:
            if bound.arguments.get(it.name):
                flow.refuse(f"`**{it.name}` of `{name}` must stay empty; name its parameters")
            bound.arguments[it.name] = _NO_KEYWORDS
    return bound


def inline(flow: Flow, function: Any, arguments: list[Value], keywords: dict[str, Value]) -> Value:
    """Compiles a function's body in place of its call, and returns the join of the values that it returns."""
    is_prelude = str(function.__globals__.get("__package__")).startswith("ringfleet._compiler.")
    is_active = any(frame.function.__code__ is function.__code__ for frame in flow.frames)
    _check_depth(flow, is_active and not is_prelude)
    try:
        source, node = sources.find(function.__code__)
    except LookupError as error:
        flow.refuse(str(error))
    if not is_prelude:
        flow.facts.lines.setdefault(source, set()).add((sources.first_line(node), node.end_lineno or node.lineno))
        _check_size(flow, source, node)
        subject = arguments[0] if arguments else None
        node = alarms.bounded(node, getattr(subject.ty, "cls", None) if isinstance(subject, Ref) else None)
    bound = _bind(flow, function, arguments, keywords)
    if not inspect.isgeneratorfunction(function):
        return _body(flow, function, source, node, bound, is_prelude, None)

    def start(values: tuple[Value, ...], consumer: Consumer) -> None:
        bound.arguments.update(zip(list(bound.arguments), values, strict=True))
        _body(flow, function, source, node, bound, is_prelude, None, consumer)

    return generators.suspended(flow, node, tuple(bound.arguments.values()), start)


def _nested(flow: Flow, callee: Lazy, arguments: list[Value], keywords: dict[str, Value]) -> Value:
    """Inlines a function that another defines, and whose variables it reads as they are now."""
    node, parent = callee.code
    _check_depth(flow, any(frame.liveness is _liveness(node) for frame in flow.frames))
    bound = _bind_nested(flow, node.name, callee, arguments, keywords)
    return _body(flow, parent.function, parent.source, node, bound, False, parent)


def default_values(flow: Flow, takes: ast.arguments) -> tuple[Value, ...]:
    """Compiles the defaults of a nested function or a lambda, which CPython evaluates once, where that is defined."""
    return tuple(statements.materialized(flow, it) for it in expressions.evaluate_all(flow, takes.defaults))


def _bind_nested(
    flow: Flow, name: str, callee: Lazy, arguments: list[Value], keywords: dict[str, Value]
) -> inspect.BoundArguments:
    """Binds the plain parameters of a nested function or a lambda, whose parts are its defaults."""
    takes = callee.code[0].args.args
    values = [inspect.Parameter.empty] * (len(takes) - len(callee.parts)) + [*callee.parts]
    parameters = [
        inspect.Parameter(it.arg, inspect.Parameter.POSITIONAL_OR_KEYWORD, default=value)
        for it, value in zip(takes, values, strict=True)
    ]
    bound = _bound(flow, name, inspect.Signature(parameters), arguments, keywords)
    bound.apply_defaults()
    return bound


def _check_depth(flow: Flow, is_recursive: bool) -> None:
    if is_recursive and sum(not frame.is_prelude for frame in flow.frames) >= _RECURSION_MAX:
        flow.fault("out_of_bounds")
    if len(flow.frames) > _DEPTH_MAX:
        flow.refuse(f"calls are nested more than {_DEPTH_MAX} deep; call the functions one after another")


def _body(
    flow: Flow,
    function: FunctionType,
    source: sources.Source,
    node: ast.FunctionDef,
    bound: inspect.BoundArguments,
    is_prelude: bool,
    parent: Frame | None,
    consumer: Consumer | None = None,
) -> Value:
    liveness = _liveness(node)

    def body(end: Label) -> Value:
        frame = Frame(next(flow.serials), function, source, node, liveness.names, is_prelude, parent, liveness, end)
        frame.consumer = consumer
        with flow.inside(frame):
            for name, parameter in bound.signature.parameters.items():
                value = bound.arguments[name] if name in bound.arguments else constants.lift(flow, parameter.default)
                flow.variables[frame.serial, name] = value
            for name in bound.signature.parameters:
                held = statements.materialized(flow, flow.variables[frame.serial, name])
                flow.variables[frame.serial, name] = held
            return statements.block(flow, node.body)

    return flow.labelled(body)


def _check_size(flow: Flow, source: sources.Source, node: ast.FunctionDef) -> None:
    """Refuses a function that no package could hold, before any time is spent on it."""
    lines = source.lines[node.lineno - 1 : node.end_lineno]
    if (size := sum(map(len, lines))) > _SOURCE_BYTES_MAX:
        cause = f"`{node.name}` has {size} bytes of source, and a package at most {_SOURCE_BYTES_MAX}; write a loop"
        raise refusal(cause, [*flow.positions(), Position(source, node, node.name)])
    flow.spend(5 + size // 4096)
    # Liveness takes time for each variable in each statement.
    if size > _SOURCE_BYTES_MAX // 16:
        flow.spend(len(set(assigned(node))) * sum(isinstance(it, ast.stmt) for it in ast.walk(node)) // 400)


def _lambda(flow: Flow, callee: Lazy, arguments: list[Value], keywords: dict[str, Value]) -> Value:
    node, parent = callee.code
    names = list(assigned(node.args))
    if len(node.args.args) != len(names):
        flow.refuse("a lambda has plain parameters; write `lambda item: ...`")
    _check_depth(flow, False)
    given = _bind_nested(flow, "lambda", callee, arguments, keywords).arguments
    with generators.scope(flow, parent, node, set(names)) as frame, flow.inside(frame):
        flow.variables.update({(frame.serial, name): statements.materialized(flow, it) for name, it in given.items()})
        return expressions.evaluate(flow, node.body)


def _construct(flow: Flow, ty: RecordType, arguments: list[Value], keywords: dict[str, Value]) -> Ref:
    given = _bind(flow, ty.cls, arguments, keywords).arguments
    return build_record(flow, ty, given)


def build_record(flow: Flow, ty: RecordType, given: dict[str, Value]) -> Ref:
    """Builds a record from the given fields and the defaults of the others, which must be constant."""
    shared_lists.on_new_record(flow, ty, given)
    # The values are pinned, so that alias analysis sees an object that occurs twice among them.
    keys = {name: flow.pin(value) for name, value in given.items()}
    fields = {name: places.to_field(flow, flow.unpin(key), ty.fields[name], "local") for name, key in keys.items()}
    for it in dataclasses.fields(ty.cls):
        if it.name not in fields:
            field_type, label = ty.fields[it.name], f"{ty.cls.__name__}.{it.name}"
            try:
                data = encode(field_type, checked(field_type, default_of(it), label))
                is_constant = defaults.is_constant(it, field_type)
            except (TypeError, OverflowError) as error:
                flow.refuse(f"the default of {error}; pass a value")
            if not is_constant:
                flow.refuse(f"the default of {label} is not always the same; pass a value")
            fields[it.name] = Const(field_type, data)
    return places.new_record(flow, ty, fields)
