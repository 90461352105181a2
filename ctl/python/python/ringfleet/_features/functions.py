"""A user's functions and filters: what they read, and whether they are those that were deployed."""

from __future__ import annotations

import ast
import enum
import hashlib
import inspect
import math
import numbers
import sys
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property
from types import CellType, CodeType, FunctionType, MethodType, ModuleType
from typing import Any, TypeAlias

from .._errors import InvalidError
from .._layouts import sources
from .columns import NUMBERS, Schema, capacity

Where: TypeAlias = Callable[..., object] | Mapping[str, object]


def digest(*parts: object) -> str:
    return hashlib.sha256(repr(parts).encode(errors="backslashreplace")).hexdigest()[:12]


def _global_names(code: CodeType) -> Iterator[str]:
    yield from code.co_names
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _global_names(constant)


def _cells(function: FunctionType) -> dict[str, object]:
    """Those that have a value."""
    cells = zip(function.__code__.co_freevars, function.__closure__ or (), strict=True)
    return {name: cell.cell_contents for name, cell in cells if cell != CellType()}


def _as_it_is_now(function: FunctionType) -> FunctionType:
    """A copy that keeps the present values of its variables, so that each turn of a loop makes another function."""
    code, values = function.__code__, _cells(function)
    cells = zip(code.co_freevars, function.__closure__ or (), strict=True)
    closure = tuple(CellType(values[name]) if name in values else cell for name, cell in cells)
    names = {"__name__", "__builtins__", *_global_names(code)}
    module = {name: it for name, it in function.__globals__.items() if name in names}
    copy = FunctionType(code, module, function.__name__, function.__defaults__, closure)
    copy.__kwdefaults__ = function.__kwdefaults__
    return copy


def _is_library(module: str | None) -> bool:
    """What these hold depends on their version, and is known by its name."""
    top = (module or "").partition(".")[0]
    return top in ("numpy", "ringfleet") or (top in sys.stdlib_module_names and top != "__main__")


def _named(node: ast.expr, names: Mapping[str, object]) -> object:
    """The value of a name, or of a path through modules."""
    if isinstance(node, ast.Attribute):
        return getattr(owner, node.attr, None) if isinstance(owner := _named(node.value, names), ModuleType) else None
    return names.get(node.id) if isinstance(node, ast.Name) else None


class _Contents:
    """All that the result of a function depends on, as text, and the names and texts that occur in it."""

    def __init__(self) -> None:
        self.words: set[str] = set()
        self.has_index = self.makes_text = False
        self._seen: dict[int, object] = {}

    def of(self, value: Any) -> object:
        if isinstance(value, str):
            self.words.add(value)
        if isinstance(value, str | bytes | numbers.Number | enum.Enum | None):
            return repr(value)
        if isinstance(value, FunctionType | type) and _is_library(value.__module__):
            return value.__qualname__
        if isinstance(value, set | frozenset):
            return sorted(repr(self.of(it)) for it in value)
        if isinstance(value, Mapping | list | tuple):
            return [self.of(it) for it in (value.items() if isinstance(value, Mapping) else value)]
        if id(value) in self._seen:
            return list(self._seen).index(id(value))
        self._seen[id(value)] = value
        if isinstance(value, ModuleType):
            return value.__name__
        if isinstance(value, FunctionType):
            return self._of_function(value)
        if isinstance(value, MethodType):
            return self.of((value.__func__, value.__self__))
        if isinstance(value, staticmethod | classmethod | property):
            return self.of(value.fget if isinstance(value, property) else value.__func__)
        if isinstance(value, enum.EnumMeta):
            return self.of(dict(value.__members__))
        if isinstance(value, type):
            members = (
                it for base in value.__mro__[::-1] if not _is_library(base.__module__) for it in vars(base).items()
            )
            own = {name: it for name, it in members if not name.startswith("__") or isinstance(it, FunctionType)}
            return value.__name__, self.of({name: it for name, it in own.items() if name != "_abc_impl"})
        if hasattr(value, "tolist"):
            return self.of(value.tolist())
        return self.of((type(value), vars(value))) if getattr(value, "__dict__", None) else repr(value)

    def _of_function(self, function: FunctionType) -> object:
        try:
            node = sources.find(function.__code__)[1]
        except LookupError:
            return function.__qualname__
        body, used = node.body[ast.get_docstring(node) is not None :], _cells(function)
        names = function.__globals__ | used
        for it in (it for statement in body for it in ast.walk(statement)):
            if isinstance(it, ast.Attribute):
                self.words.add(it.attr)
                if isinstance(owner := _named(it.value, names), ModuleType) and not _is_library(owner.__name__):
                    used[ast.unparse(it)] = getattr(owner, it.attr, None)
            elif isinstance(it, ast.Constant) and isinstance(it.value, str):
                self.words.add(it.value)
            elif isinstance(it, ast.Name) and it.id in function.__globals__:
                used.setdefault(it.id, function.__globals__[it.id])
            self.has_index |= isinstance(it, ast.Subscript) and not isinstance(it.slice, ast.Constant)
            self.makes_text |= isinstance(it, ast.JoinedStr | ast.Add | ast.Mod)
        defaults = (function.__defaults__, function.__kwdefaults__)
        parameters = [it.arg for it in node.args.posonlyargs + node.args.args]
        return parameters, [ast.unparse(it) for it in body], self.of((defaults, sorted(used.items())))


class Function:
    """A function of a row, or of the columns that its parameters name."""

    def __init__(self, function: object) -> None:
        if not isinstance(function, FunctionType):
            raise InvalidError(f"expected a function from `def` or `lambda`, not {function!r}")
        try:
            sources.find(function.__code__)
        except LookupError as error:
            raise InvalidError(str(error)) from None
        self.function, self._contents = _as_it_is_now(function), _Contents()
        self.signature = digest(self._contents.of(self.function))
        given = inspect.signature(self.function).parameters.values()
        self.parameters = [it.name for it in given if it.default is it.empty and it.kind <= it.POSITIONAL_OR_KEYWORD]

    def __repr__(self) -> str:
        return f"<function {self.function.__name__}>"

    def check_unchanged(self) -> None:
        """Only its own variables are copied, and not what they hold."""
        if digest(_Contents().of(self.function)) != self.signature:
            code = self.function.__code__
            raise InvalidError(
                f"something that `{code.co_name}` in line {code.co_firstlineno} uses has changed since it was added, such "
                "as a list or the variable of a function that it calls; pass the value as an argument, or add it again"
            )

    def takes_row(self, names: Collection[str]) -> bool:
        return len(self.parameters) == 1 and self.parameters[0] not in names

    def reads(self, names: Collection[str]) -> list[str]:
        """Those among the names that it may read."""
        if self.takes_row(names):
            makes_names = self._contents.has_index and self._contents.makes_text
            return [it for it in names if makes_names or it in self._contents.words]
        for name in self.parameters:
            if name not in names:
                raise InvalidError(
                    f"the parameter `{name}` of `{self.function.__name__}` is no column and no earlier feature; "
                    "name those, or take the whole row"
                )
        return self.parameters


def constant(value: Any, kind: str, what: str) -> str:
    """The source of a value for a column of this type."""
    value = value.value if isinstance(value, enum.Enum) else value.item() if hasattr(value, "item") else value
    if value is None or (isinstance(value, float) and math.isnan(value)):
        return "_NAN" if kind == "float" else "None"
    if isinstance(value, str) and len(value.encode(errors="replace")) <= capacity(kind) and capacity(kind):
        return ascii(str.__str__(value))
    if isinstance(value, int | float) and kind == "float":
        return repr(float(value)) if math.isfinite(value) else f"float('{float(value)}')"
    if isinstance(value, int | float) and kind in NUMBERS and value % 1 == 0:
        if kind == "int" and abs(value) < 2**63:
            return str(int(value))
        if value in (0, 1):
            return str(bool(value))
    raise InvalidError(f"{what}: {value!r} is no value of the type {'str' if capacity(kind) else kind}, or too long")


@dataclass(frozen=True)
class Matches:
    """A filter: each column has one of its values, which are given as source."""

    values: dict[str, list[str]]

    @cached_property
    def signature(self) -> str:
        return digest(sorted(self.values.items()))

    def reads(self, _: Collection[str]) -> list[str]:
        return list(self.values)


Filter: TypeAlias = Function | Matches


def filter_of(where: Where | None, schema: Schema) -> Filter | None:
    if where is None:
        return None
    if not isinstance(where, Mapping):
        if not callable(where):
            raise InvalidError(f'a filter is a function, or a dict such as {{"status": "declined"}}, not {where!r}')
        function = Function(where)
        function.reads(schema.columns)
        return function
    values = {}
    for column, given in where.items():
        several = given if isinstance(given, Collection) and not isinstance(given, str) else [given]
        values[column] = sorted({constant(it, schema.type_of(column), f"the filter on {column!r}") for it in several})
    return Matches(values)
