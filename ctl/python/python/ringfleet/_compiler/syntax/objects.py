"""`super()`, `isinstance`, setters, and the methods and properties of constant objects."""

from __future__ import annotations

import ast
import enum
import inspect
from collections.abc import Iterator
from types import FunctionType, UnionType
from typing import Any

from ..._layouts.types import RecordType
from ..core import numbers, user_classes
from ..core.flow import Flow
from ..core.values import NONE, UNBOUND, EnumMember, IntOrFloat, Items, Maybe, Ref, Static, Value, boolean, kind_name
from . import calls, expressions

_BUILTINS = {it.__name__: it for it in (bool, int, float, str, list, tuple, range, slice)}


def call_method(
    flow: Flow, found: object, subject: Value, cls: type, arguments: list[Value], keywords: dict[str, Value]
) -> Value | None:
    """Compiles a call of `found`, an attribute of the subject's class `cls`. Returns None if that is no method."""
    if isinstance(found, FunctionType):
        return calls.apply(flow, Static(found), [subject, *arguments], keywords)
    if isinstance(found, staticmethod | classmethod):
        return calls.apply(flow, Static(found.__get__(None, cls)), arguments, keywords)
    return None


def setter(owner: Ref, name: object) -> FunctionType | None:
    """Returns the function that sets a record's property of this name, or None."""
    found = inspect.getattr_static(user_classes.class_of(owner), name, None) if isinstance(name, str) else None
    return found.fset if isinstance(found, property) and isinstance(found.fset, FunctionType) else None


def _named_classes(flow: Flow, classes: Value) -> Iterator[type]:
    if isinstance(classes, Items) and classes.kind == "tuple":
        for part in classes.parts:
            yield from _named_classes(flow, part)
        return
    it = classes.obj if isinstance(classes, Static) else None
    for cls in it.__args__ if isinstance(it, UnionType) else [it]:
        # A protocol asks the object itself.
        if not isinstance(cls, type) or hasattr(cls, "__origin__") or getattr(cls, "_is_protocol", False):
            flow.refuse("`isinstance` takes classes; write one, such as `float`, or a tuple of them")
        yield cls


def _possible_classes(flow: Flow, value: Value, named: tuple[type, ...]) -> list[type]:
    """Returns the classes that the value may have in CPython, or none if they are unknown."""
    if exact := user_classes.class_of(value) or (type(None) if value == NONE else None):
        return [exact]
    found = flow.type_of(value).classes(value) or []
    if isinstance(value, Static) or not (cls := _BUILTINS.get(kind_name(value))):
        return found
    # An int may stand for a bool or a member of an enum.
    return [cls, *(it for it in named if cls is int and issubclass(it, int)), *found]


def is_instance(flow: Flow, value: Value, classes: Value) -> Value:
    if isinstance(value, Maybe):
        return flow.branch(
            value.is_absent, lambda: is_instance(flow, NONE, classes), lambda: is_instance(flow, value.value, classes)
        )
    if isinstance(value, IntOrFloat):
        return numbers.for_each_type(flow, value, lambda it: is_instance(flow, it, classes))
    named = tuple(_named_classes(flow, classes))
    answers = {issubclass(it, named) for it in _possible_classes(flow, value, named)}
    if len(answers) != 1:
        flow.refuse(
            f"the exact class of this {kind_name(value)} is unknown; test for `int`, or convert it with `float(...)`"
        )
    return boolean(answers.pop())


def is_data(value: Value, name: str) -> bool:
    """Returns whether `value.name(...)` calls what an attribute holds, and not a method."""
    if not (cls := user_classes.class_of(value)) or isinstance(value, EnumMember):
        return False
    if isinstance(value, Ref) and isinstance(value.ty, RecordType) and name in value.ty.fields:
        return True
    if isinstance(value, Static) and expressions.is_data_attribute(value.obj, name):
        return True
    found = inspect.getattr_static(cls, name, UNBOUND)
    return isinstance(found, property) or found is not UNBOUND and not hasattr(found, "__get__")


def is_super(flow: Flow, node: ast.expr) -> bool:
    if not isinstance(node, ast.Call) or not isinstance(node.func, ast.Name) or flow.frame.owner(node.func.id):
        return False
    try:
        return flow.frame.outer_value(node.func.id) is super
    except LookupError:
        return False


def inherited(flow: Flow, node: ast.Attribute) -> tuple[Value, type, Any]:
    """Resolves `super().name`. Returns the object, its class, and the attribute as the next class defines it."""
    assert isinstance(node.value, ast.Call)
    code = flow.frame.function.__code__
    if node.value.args or "__class__" not in code.co_freevars or not code.co_argcount:
        given = expressions.evaluate_all(flow, node.value.args)
    else:
        first = ast.copy_location(ast.Name(code.co_varnames[0], ast.Load()), node)
        given = [Static(flow.frame.outer_value("__class__")), expressions.evaluate(flow, first)]
    start, subject = given if len(given) == 2 else (NONE, NONE)
    cls = (
        subject.obj if isinstance(subject, Static) and isinstance(subject.obj, type) else user_classes.class_of(subject)
    )
    if cls is None or not isinstance(start, Static) or start.obj not in cls.__mro__:
        flow.refuse("`super()` needs a method of the object's class; name the class, as in `Base.method(self)`")
    name, bases = flow.frame.mangled(node.attr), cls.__mro__[cls.__mro__.index(start.obj) + 1 :]
    owner = next((base for base in bases if name in vars(base)), None)
    if owner is None or owner in (object, enum.Enum):
        flow.refuse(f"no base class of {kind_name(subject)} defines `{name}`; define it there, or remove the call")
    return subject, cls, vars(owner)[name]


def call_inherited(flow: Flow, node: ast.Call) -> Value:
    """Compiles `super().name(...)`."""
    assert isinstance(node.func, ast.Attribute)
    subject, cls, found = inherited(flow, node.func)
    key = flow.pin(subject)
    arguments, keywords = calls.evaluate_arguments(flow, node, expressions.evaluate)
    subject = flow.unpin(key)
    return call_method(flow, found, subject, cls, arguments, keywords) or calls.apply(
        flow, expressions.class_attribute(flow, subject, cls, node.func.attr, found), arguments, keywords
    )
