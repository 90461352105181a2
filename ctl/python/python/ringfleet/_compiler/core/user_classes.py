"""What the compiler knows of the user's own classes, and calls of their special methods."""

from __future__ import annotations

import inspect
import sys
from types import FunctionType, ModuleType, UnionType
from typing import TYPE_CHECKING

from ..._layouts.types import Composite, RecordType, SummaryType, record_type
from . import integers, numbers
from .values import CTX, NONE, EnumMember, Int, Ref, Static, Value

if TYPE_CHECKING:
    from .flow import Flow


# Special methods that a class may define, because handlers call them as CPython does, or cannot observe them.
_HARMLESS = {
    "__call__",
    "__getitem__",
    "__len__",
    "__repr__",
    "__str__",
    "__hash__",
    "__format__",
    "__annotate__",
    "__annotate_func__",
}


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


def call_special(flow: Flow, subject: Value, name: str, *arguments: Value) -> Value | None:
    """Compiles a call of a special method that the user has written. Returns None if the subject has none."""
    found = inspect.getattr_static(class_of(subject), name, None)
    is_own = isinstance(found, FunctionType) and not is_library(found)
    return flow.inline(found, [subject, *arguments]) if is_own else None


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


def special_method(cls: type) -> FunctionType | None:
    """Returns a user's special method, such as `__eq__`, that CPython would call and compiled code would not."""
    for name, it in (member for base in cls.__mro__ for member in vars(base).items()):
        if (
            not isinstance(it, FunctionType)
            or not name.startswith("__")
            or not name.endswith("__")
            or name in _HARMLESS
        ):
            continue
        package = str(it.__globals__.get("__name__")).partition(".")[0]
        # The methods that `dataclass` generates have no file.
        if it.__code__.co_filename != "<string>" and package not in (
            "ringfleet",
            "dataclasses",
            "typing",
            "abc",
            "enum",
        ):
            return it
    return None


def class_layout(flow: Flow, cls: type) -> RecordType:
    """Returns the type of a record class, and notes the class for the checks in `package.py`."""
    flow.facts.classes[cls] = None
    return record_type(cls)


def union(a: Value, b: Value) -> Value | None:
    """Returns the value of `a | b` for two classes, or else None."""
    if not (isinstance(a, Static) and isinstance(b, Static)) or a == b == NONE:
        return None
    are_classes = all(it.obj is None or isinstance(it.obj, type | UnionType) for it in (a, b))
    return Static(a.obj | b.obj) if are_classes else None
