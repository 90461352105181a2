"""`super()`, `isinstance`, special methods, setters, and the methods and properties of constant objects."""

from __future__ import annotations

import ast
import datetime
import enum
import inspect
import sys
from collections.abc import Iterator
from types import FunctionType, ModuleType, UnionType
from typing import TYPE_CHECKING, Any

from ..._layouts.types import F32, Composite, RecordType, SummaryType
from ..core import integers, numbers
from ..core.values import (
    CTX,
    NONE,
    UNBOUND,
    EnumMember,
    Float,
    Int,
    IntOrFloat,
    Items,
    Maybe,
    Ref,
    Static,
    Time,
    Value,
    boolean,
    kind_name,
    numpy_type,
)
from ..library.arrays import ndarrays
from ..library.containers import builders
from . import calls, expressions

if TYPE_CHECKING:
    from ..core.flow import Flow

_BUILTINS = {it.__name__: it for it in (bool, int, float, str, list, tuple, range, slice)}


def is_library(it: object) -> bool:
    """Returns whether a function or class belongs to a library whose code is outside the subset."""
    package = str(getattr(it, "__module__", "")).partition(".")[0]
    return package in ("numpy", "pandas") or package in sys.stdlib_module_names and package != "__main__"


def class_of(value: Value) -> type | None:
    """Returns the class of a record, of an enum's member, or of a constant object of the user's own class."""
    if isinstance(value, EnumMember) or isinstance(value, Ref) and isinstance(value.ty, RecordType):
        return None if isinstance(value.ty, SummaryType | Composite) else getattr(value.ty, "cls", None)
    if not isinstance(value, Static) or value in (CTX, NONE) or isinstance(value.obj, type | ModuleType):
        return None
    cls = type(value.obj)
    return None if is_library(cls) or cls.__module__.partition(".")[0] == "ringfleet" else cls


def call_method(
    flow: Flow, found: object, subject: Value, cls: type, arguments: list[Value], keywords: dict[str, Value]
) -> Value | None:
    """Compiles a call of `found`, an attribute of the subject's class `cls`. Returns None if that is no method."""
    if isinstance(found, FunctionType):
        return calls.apply(flow, Static(found), [subject, *arguments], keywords)
    if isinstance(found, staticmethod | classmethod):
        return calls.apply(flow, Static(found.__get__(None, cls)), arguments, keywords)
    return None


def call_special(flow: Flow, subject: Value, name: str, *arguments: Value) -> Value | None:
    """Compiles a call of a special method that the user has written. Returns None if the subject has none."""
    found = inspect.getattr_static(class_of(subject), name, None)
    is_own = isinstance(found, FunctionType) and not is_library(found)
    return calls.inline(flow, found, [subject, *arguments]) if is_own else None


def formats_as_str(subject: Value) -> bool:
    return inspect.getattr_static(class_of(subject), "__format__") is object.__format__


def length(flow: Flow, subject: Value) -> Int | None:
    """Compiles `len` by the subject's `__len__`. Returns None if it has none."""
    if (result := call_special(flow, subject, "__len__")) is None:
        return None
    size = numbers.as_int(flow, result)
    flow.fault_if(integers.compare(flow, "Lt", size, integers.ZERO), "out_of_bounds", ValueError)
    size = integers.range_checked(flow, size, 0, sys.maxsize)
    return Int(size.op, size.lo, size.hi)


def setter(owner: Ref, name: object) -> FunctionType | None:
    """Returns the function that sets a record's property of this name, or None."""
    found = inspect.getattr_static(class_of(owner), name, None) if isinstance(name, str) else None
    return found.fset if isinstance(found, property) and isinstance(found.fset, FunctionType) else None


def union(a: Value, b: Value) -> Value | None:
    """Returns the value of `a | b` for two classes, or else None."""
    if not (isinstance(a, Static) and isinstance(b, Static)) or a == b == NONE:
        return None
    are_classes = all(it.obj is None or isinstance(it.obj, type | UnionType) for it in (a, b))
    return Static(a.obj | b.obj) if are_classes else None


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


def _possible_classes(value: Value, named: tuple[type, ...]) -> list[type]:
    """Returns the classes that the value may have in CPython, or none if they are unknown."""
    if exact := class_of(value) or builders.kind(value) or (type(None) if value == NONE else None):
        return [type(value.obj) if isinstance(value, Static) else exact]
    if ndarrays.is_array(value):
        return [sys.modules["numpy"].ndarray]
    if isinstance(value, Time):
        return [getattr(datetime, value.kind)]
    if isinstance(value, Static) or not (cls := _BUILTINS.get(kind_name(value))):
        return []
    # An int may stand for a bool or a member of an enum.
    found: list[type] = [cls, *(it for it in named if cls is int and issubclass(it, int))]
    if ty := numpy_type(value):
        floats = ["float64", "float32", "float16"] if ty == F32 else ["float64"]
        names = floats if isinstance(value, Float) else ["int64", "uint64", "bool_"]
        found += [getattr(sys.modules["numpy"], name) for name in names]
    return found


def is_instance(flow: Flow, value: Value, classes: Value) -> Value:
    if isinstance(value, Maybe):
        return flow.branch(
            value.is_absent, lambda: is_instance(flow, NONE, classes), lambda: is_instance(flow, value.value, classes)
        )
    if isinstance(value, IntOrFloat):
        return numbers.for_each_type(flow, value, lambda it: is_instance(flow, it, classes))
    named = tuple(_named_classes(flow, classes))
    answers = {issubclass(it, named) for it in _possible_classes(value, named)}
    if len(answers) != 1:
        flow.refuse(
            f"the exact class of this {kind_name(value)} is unknown; test for `int`, or convert it with `float(...)`"
        )
    return boolean(answers.pop())


def is_data(value: Value, name: str) -> bool:
    """Returns whether `value.name(...)` calls what an attribute holds, and not a method."""
    if not (cls := class_of(value)) or isinstance(value, EnumMember):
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
    cls = subject.obj if isinstance(subject, Static) and isinstance(subject.obj, type) else class_of(subject)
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
