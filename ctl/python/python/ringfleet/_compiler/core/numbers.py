"""Python's arithmetic on ints, floats and bools, and on values that may be an int or a float."""

from __future__ import annotations

import math
import operator
from collections.abc import Callable
from typing import TYPE_CHECKING

from ..._layouts.types import BOOL, F64, I64, I128, Layout, library
from .. import prelude
from . import comparisons, constants, integers
from .ir import LibraryFunction, Local, LocalId, arith
from .optionals import unwrap
from .values import (
    NONE,
    Bool,
    EnumMember,
    Float,
    Int,
    IntOrFloat,
    Value,
    floating,
    integer,
    kind_name,
    machine_type,
    numpy_type,
)

if TYPE_CHECKING:
    from .flow import Flow

SYMBOLS = {
    "Add": "+",
    "Sub": "-",
    "Mult": "*",
    "Div": "/",
    "FloorDiv": "//",
    "Mod": "%",
    "Pow": "**",
    "LShift": "<<",
    "RShift": ">>",
    "BitAnd": "&",
    "BitOr": "|",
    "BitXor": "^",
    "MatMult": "@",
}
_FOLDS = {"Add": operator.add, "Sub": operator.sub, "Mult": operator.mul, "Div": operator.truediv}


def is_number(value: Value) -> bool:
    return (
        isinstance(value, Int | Float | Bool | IntOrFloat)
        or isinstance(value, EnumMember)
        and issubclass(value.ty.cls, int | float)
    )


def number(flow: Flow, value: Value) -> Int | Float | IntOrFloat:
    """Returns the value as a number: a bool or a numeric enum member is converted, and anything else is refused."""
    value = unwrap(flow, value)
    if isinstance(value, EnumMember) and is_number(value):
        value = constants.member_value(flow, value)
    if isinstance(value, Bool):
        return integers.from_bool(flow, value)
    if not isinstance(value, Int | Float | IntOrFloat):
        flow.refuse(f"a number is needed here, not {kind_name(value)}; use an int or a float, also for a constant")
    return value


def for_each_type(flow: Flow, value: Value, then: Callable[[Int | Float], Value]) -> Value:
    """Compiles `then` for the number as an int and as a float, where it may be either, and joins the results."""
    it = number(flow, value)
    return (
        flow.branch(it.is_float, lambda: then(it.as_float), lambda: then(it.as_int))
        if isinstance(it, IntOrFloat)
        else then(it)
    )


def as_index(flow: Flow, value: Value) -> Int:
    """Returns an integer argument, for which CPython does not accept None."""
    return as_int(flow, unwrap(flow, value, TypeError))


def as_int(flow: Flow, value: Value) -> Int:
    """Returns the value where Python takes only an integer. A float is refused, and a possible float faults."""
    it = number(flow, value)
    if isinstance(it, IntOrFloat):
        flow.fault_if(it.is_float, "out_of_bounds")
        return it.as_int
    if isinstance(it, Float):
        flow.refuse("an integer is needed here, not float; write `int(...)`, `round(...)` or `//`")
    return it


def as_float(flow: Flow, value: Value) -> Float:
    def convert(it: Int | Float) -> Float:
        if isinstance(it, Float):
            return it
        if it.known is None:
            return Float(flow.op("Cast", F64, integers.operand(flow, it, machine_type(it.lo, it.hi))))
        return floating(float(it.known)) if it.known.bit_length() < 1024 else flow.fault("overflow")

    converted = for_each_type(flow, value, convert)
    assert isinstance(converted, Float)
    return converted


def exact_float(flow: Flow, value: Value) -> Float:
    """Returns the number as a float, with a fault for an int that no float equals."""

    def convert(it: Int | Float) -> Float:
        near = as_float(flow, it)
        if isinstance(it, Int) and it.known is not None and near.known != it.known:
            flow.fault("overflow")
        if isinstance(it, Int) and it.known is None and max(-it.lo, it.hi) > prelude.EXACT:
            is_large = comparisons.ordered(flow, "Ge", absolute(flow, near), floating(float(prelude.EXACT)))
            flow.branch(is_large, lambda: check(it, near), lambda: NONE)
        return near

    def check(it: Int, near: Float) -> Value:
        differs = flow.op("Ne", BOOL, integers.operand(flow, it, I128), flow.op("Cast", I128, near.op))
        flow.fault_if(Bool(differs), "overflow")
        return NONE

    converted = for_each_type(flow, value, convert)
    assert isinstance(converted, Float)
    return converted


def truncated(flow: Flow, value: Float) -> Int:
    """Compiles `int(value)`, which faults for NaN and beyond the range of `i64`."""
    for op, error in (("IsNan", ValueError), ("IsInfinite", OverflowError)):
        if flow.catches(error):
            flow.fault_if(Bool(flow.op(op, BOOL, value.op)), "overflow", error)
    fits = (
        comparisons.ordered(flow, name, value, floating(end)) for name, end in (("Ge", -(2.0**63)), ("Lt", 2.0**63))
    )
    flow.fault_if(flow.negation(comparisons.logical_and(flow, *fits)), "overflow")
    return Int(flow.op("Cast", I64, value.op), I64.lo, I64.hi) if value.known is None else integer(int(value.known))


def absolute(flow: Flow, value: Int | Float) -> Int | Float:
    if isinstance(value, Int):
        return integers.absolute(flow, value)
    return Float(flow.op(arith("Abs"), F64, value.op)) if value.known is None else floating(math.fabs(value.known))


def negative(flow: Flow, value: Int | Float) -> Value:
    if isinstance(value, Int):
        return integers.binary(flow, "Sub", integer(0, is_literal=True), value)
    return Float(flow.op(arith("Neg"), F64, value.op)) if value.known is None else floating(-value.known)


def unary(flow: Flow, name: str, value: Value) -> Value:
    """Compiles `-`, `+`, `~` or `abs` for one of Python's own numbers."""
    value = number(flow, value)
    if name == "Invert":
        return integers.binary(flow, "Sub", integer(-1, is_literal=True), as_int(flow, value))
    operation = absolute if name == "Abs" else negative
    return value if name == "UAdd" else for_each_type(flow, value, lambda it: operation(flow, it))


def binary(flow: Flow, name: str, a: Value, b: Value) -> Value:
    if numpy_type(a) or numpy_type(b):
        return flow.library.numpy_binary(flow, name, a, b)
    if isinstance(a, Bool) and isinstance(b, Bool) and name.startswith("Bit"):
        return Bool(flow.op(name[3:], BOOL, a.op, b.op))
    if name.startswith("Bit") or name.endswith("Shift"):
        return integers.binary(flow, name, as_int(flow, a), as_int(flow, b))
    if isinstance(a, Float) or isinstance(b, Float):
        return _float_binary(flow, name, as_float(flow, a), as_float(flow, b))
    return for_each_type(flow, a, lambda x: for_each_type(flow, b, lambda y: _binary(flow, name, x, y)))


def _binary(flow: Flow, name: str, a: Int | Float, b: Int | Float) -> Value:
    if isinstance(a, Float) or isinstance(b, Float):
        return _float_binary(flow, name, as_float(flow, a), as_float(flow, b))
    if name == "Div":
        if a.known is not None and b.known and abs(a.known // b.known).bit_length() < 1024:
            return floating(a.known / b.known)
        return flow.inline(prelude.divide_ints, [a, b])
    if name != "Pow":
        return integers.binary(flow, name, a, b)
    return flow.branch(
        integers.compare(flow, "Lt", b, integers.ZERO),
        lambda: _float_binary(flow, name, as_float(flow, a), as_float(flow, b)),
        lambda: integers.binary(flow, name, a, b),
    )


def _float_binary(flow: Flow, name: str, a: Float, b: Float) -> Value:
    if name == "Pow":
        return flow.inline(prelude.power, [a, b])
    if name in ("Div", "FloorDiv", "Mod"):
        flow.fault_if(comparisons.equal(flow, b, floating(0.0)), "divide_by_zero", ZeroDivisionError)
    if name not in _FOLDS:
        return call_library(flow, "modulo" if name == "Mod" else "floor_divide", [a, b])
    if a.known is not None and b.known is not None:
        return floating(_FOLDS[name](a.known, b.known))
    return Float(flow.op(arith(name[:3]), F64, a.op, b.op))


def call_library(flow: Flow, name: str, arguments: list[Value]) -> Value:
    """Calls a numeric function of `src/library.rs`, with the arguments converted to its parameters' types."""
    program = library()["program"]
    function = next(it for it in program["functions"] if it["name"] == name)
    by_name: dict[str, Layout] = {"F64": F64, "I64": I64, "I128": I128}
    ids = [*(local["ty"] for local in function["locals"][: len(arguments)]), function["gives"]]
    *types, gives = (by_name[next(iter(program["types"][at].values()))] for at in ids)
    pairs = list(zip(arguments, types, strict=True))
    for it in (it for it, ty in pairs if ty != F64):
        integers.check_size(flow, as_int(flow, it))
    operands = [
        as_float(flow, it).op if ty == F64 else integers.operand(flow, as_int(flow, it), ty) for it, ty in pairs
    ]
    result = Local(gives)
    flow.emit(
        {"Call": {"function": LibraryFunction(name), "args": [{"Value": it} for it in operands], "to": LocalId(result)}}
    )
    return (
        Float(result)
        if gives == F64
        else integers.checked_result(flow, result, I128.lo, I128.hi, as_int(flow, arguments[0]).is_wide)
    )
