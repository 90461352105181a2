"""The table through which `core` and `syntax` reach the types of `library`, which they may not import.

To compile `when.hour`, the syntax walker gets the row for times from `flow.type_of(when)`, and calls its `attribute`.
So a new type needs a row in `library/__init__.py`, and no change to the walker.
"""

from __future__ import annotations

import ast
import inspect
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from types import BuiltinFunctionType, FunctionType
from typing import TYPE_CHECKING, Any, TypeAlias, TypeVar

from ..._layouts.types import Layout
from .frames import Consumer
from .ir import Operand
from .values import Bool, Float, Int, Ref, RootKind, Value, kind_name

if TYPE_CHECKING:
    from .flow import Flow, Key


# Compiles a call of a function or method. Its parameters after the `Flow` are those of that function.
Implementation: TypeAlias = Callable[..., Value]
_T = TypeVar("_T")


def _nothing(*_: object) -> None:
    return None


@dataclass(frozen=True)
class LibraryType:
    """A row of the table: how to compile what a handler does with the values of one type.

    A function that returns None leaves the case to the caller, which treats the value as a plain list or number, or
    refuses it. An operator's name is that of its class in `ast`.
    """

    holds: Consumer = _nothing
    # Whether operators apply to each element.
    is_elementwise: bool = False
    # Whether a variable may hold the type's `Lazy` values. Other iterators are used where they are made.
    may_be_kept: bool = False

    # The functions from here to `classes` get a value that the type holds.
    attribute: Callable[[Flow, Any, str], Value | None] = _nothing
    methods: Callable[[Any], Mapping[str, Implementation] | None] = _nothing
    # Compiles a method's call, for a type that needs more than a look-up in `methods`.
    call_method: Callable[[Flow, Any, str, list[Value], dict[str, Value]], Value | None] = _nothing
    # The type's own versions of `len`, `int`, `float`, `copy.copy` and `copy.deepcopy`.
    builtins: Mapping[object, Callable[[Flow, Any], Value | None]] = field(default_factory=dict)
    # "Abs" names the operator of `abs`.
    unary: Callable[[Flow, str, Any], Value | None] = _nothing
    # Compiles an operator such as `+=` that changes its left operand, and returns whether it has.
    in_place: Callable[[Flow, str, Any, Value], bool | None] = _nothing
    # The operators whose right operand may be None.
    operators_with_none: Collection[str] = ()
    truth: Callable[[Flow, Any], Bool | None] = _nothing
    contains: Callable[[Flow, Value, Any], Bool | None] = _nothing
    # Compiles `format(value, spec)`, or `str(value)` if the spec is None.
    formatted: Callable[[Flow, Any, str | None], Value | None] = _nothing
    subscript: Callable[[Flow, Any, Value], Value | None] = _nothing
    # Returns the object whose item is about to be assigned.
    mutable: Callable[[Flow, Any], Ref | None] = _nothing
    refuse_constant: Callable[[Flow, Any], None] = _nothing
    # These three compile `a[i] = x`, `a[i] += x` and `del a[i]`, and return whether they have.
    assign_item: Callable[[Flow, Any, Value, Value], bool | None] = _nothing
    update_item: Callable[[Flow, Any, Value, str, Callable[[], Value]], bool | None] = _nothing
    delete_item: Callable[[Flow, Any, Value], bool | None] = _nothing
    # A loop over a value reads the `length` and each `element` of what `as_sequence` has made of it.
    as_sequence: Callable[[Flow, Any], Value | None] = _nothing
    length: Callable[[Flow, Any], Int | None] = _nothing
    element: Callable[[Flow, Any, Int], Value | None] = _nothing
    # Returns a `Fresh` constant as a variable without an annotation holds it.
    held: Callable[[Flow, Any], Value | None] = _nothing
    # For a new object, which takes its type from an annotation: the factory of a Python object like it.
    example: Callable[[Flow, Any], Callable[[], object] | None] = _nothing
    # Returns the value as it is about to be stored in this field or element.
    before_store: Callable[[Flow, Any, Ref, str | Int], Value | None] = _nothing
    # The classes that the value may have in CPython, for `isinstance`.
    classes: Callable[[Any], list[type] | None] = _nothing

    # The functions from here on are tried for every type in turn, so each checks its arguments itself.
    lift: Callable[[Flow, object], Value | None] = _nothing
    function: Callable[[object], Implementation | None] = _nothing
    # Returns the arguments of a builtin, such as `sorted`, as that can take them.
    builtin_arguments: Callable[[Flow, object, list[Value], dict[str, Value]], list[Value] | None] = _nothing
    binary: Callable[[Flow, str, Value, Value], Value | None] = _nothing
    # What to write instead of a binary operator that no type supports.
    binary_advice: Callable[[str, Value, Value], str | None] = _nothing
    # Compiles a comparison that gives no bool, because it applies to each element.
    compare: Callable[[Flow, str, Value, Value], Value | None] = _nothing
    equal: Callable[[Flow, Value, Value], Bool | None] = _nothing
    ordered: Callable[[Flow, str, Value, Value], Bool | None] = _nothing
    # Whether equal values of this layout may differ in memory, as dicts in two orders do.
    has_several_forms: Callable[[Layout], bool | None] = _nothing
    # Compiles a loop over a pinned value of this length, if it needs checks between its steps. Returns whether it has.
    loop: Callable[[Flow, Key, Int, Callable[[Int], None]], bool | None] = _nothing
    # Whether storing this value in this layout needs more than the rules for lists, and the conversion for that.
    converts: Callable[[Value, Layout], bool | None] = _nothing
    converted: Callable[[Flow, Value, Layout, RootKind], Operand | None] = _nothing
    # Returns the immutable value that is stored in this memory.
    loaded: Callable[[Flow, Ref], Value | None] = _nothing
    # Checks of the message at the start of a handler, and of the handler at its end.
    on_entry: Callable[[Flow, Ref], None] = _nothing
    on_exit: Callable[[Flow], None] = _nothing

    # The expressions that make the type's values, such as f-strings.
    syntax: Mapping[type[ast.expr], Callable[[Flow, Any], Value]] = field(default_factory=dict)
    # The methods whose arguments may be iterators or key functions, and whether that holds for each `function`.
    iterating_methods: Collection[str] = ()
    functions_iterate: bool = False


_NO_TYPE = LibraryType()


@dataclass(frozen=True)
class Library:
    """The table of types, and what the library does for calls of functions and for numbers that may be NumPy's."""

    types: Sequence[LibraryType]
    # Compiles a call of a Python object. Returns None if the library does not imitate that object.
    call: Callable[[Flow, object, list[Value], dict[str, Value]], Value | None]
    takes_iterators: Callable[[Flow, object], bool]
    refusal_cause: Callable[[object], str]
    numpy_binary: Callable[[Flow, str, Value, Value], Value]
    before_numpy_comparison: Callable[[Flow, Int | Float, Int | Float], None]

    def type_of(self, value: Value) -> LibraryType:
        """Returns the row that holds the value, or an empty row."""
        return next((it for it in self.types if it.holds(value)), _NO_TYPE)

    def first(self, ask: Callable[[LibraryType], _T | None]) -> _T | None:
        """Asks each row in turn, and returns the first answer that is neither None nor False."""
        for row in self.types:
            if answer := ask(row):
                return answer
        return None


def among(functions: Mapping[Any, Implementation]) -> Callable[[object], Implementation | None]:
    """Returns a row's `function` for these classes and functions. Other objects may not be hashable."""
    return lambda it: functions.get(it) if isinstance(it, type | FunctionType | BuiltinFunctionType) else None


def inlined_call(function: Callable[..., Any]) -> Implementation:
    """Returns an implementation that inlines this function of a prelude."""
    return lambda flow, /, *arguments, **keywords: flow.inline(function, list(arguments), keywords)


def call_listed(flow: Flow, subject: Value, name: str, arguments: list[Value], keywords: dict[str, Value]) -> Value:
    """Compiles a call of one of the `methods` of the subject's type, and refuses any other."""
    known = flow.type_of(subject).methods(subject) or {}
    if name not in known:
        listed = ", ".join(sorted(known))
        advice = f"it can call {listed}" if known else "write a loop, or compute a constant in the module"
        flow.refuse(f"a handler cannot call `{name}` on {kind_name(subject)}; {advice}")
    return invoke(flow, known[name], name, [subject, *arguments], keywords)


def invoke(
    flow: Flow, compile_: Implementation, name: str, arguments: list[Value], keywords: dict[str, Value]
) -> Value:
    """Calls the implementation of the builtin `name`, and refuses arguments that do not fit."""
    try:
        inspect.signature(compile_).bind(flow, *arguments, **keywords)
    except TypeError as error:
        takes = ", ".join(list(inspect.signature(compile_).parameters)[1:])
        flow.refuse(f"{name}() in a handler: {error}; it takes ({takes})")
    return compile_(flow, *arguments, **keywords)
