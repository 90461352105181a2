"""`bisect`, `heapq`, `itertools`, `operator` and `statistics`, and the builtins that are written with them."""

from __future__ import annotations

import bisect
import functools
import heapq
import itertools
import math
import operator
import statistics
from collections.abc import Callable
from dataclasses import replace
from typing import Any, cast

from ..._layouts.types import F64, I64, I128
from ..core import integers, numbers, operators, sequences
from ..core.flow import Flow
from ..core.ir import arith
from ..core.optionals import unwrap
from ..core.table import LibraryType, among, inlined_call
from ..core.values import NONE, Bool, Float, Int, Items, Value, boolean, kind_name, numpy_type, plain, with_numpy
from ..prelude import algorithms as inlined
from ..prelude import descriptive


def _exact(function: Callable[..., Any], *, keeps_type: bool = True) -> Callable[..., Value]:
    """Returns a statistic that gets its data as floats. If it `keeps_type`, the type of its result is that of the data."""

    def statistic(flow: Flow, data: Value, /) -> Value:
        found: list[Value] = []

        def note(item: Value) -> Value:
            found.append(number := numbers.number(flow, item))
            return plain((numbers.exact_float if keeps_type else numbers.as_float)(flow, number))

        floats = sequences.collect(flow, lambda add: sequences.iterate(flow, data, lambda it: add(note(it))))
        are_ints = all(isinstance(it, Int) and not it.numpy for it in found)
        # Among the numbers of a display, one float makes the result a float.
        holds = any if isinstance(data, Items) else all
        are_floats = holds(isinstance(it, Float) for it in found) and all(numpy_type(it) in (None, F64) for it in found)
        if keeps_type and not are_ints and not are_floats:
            flow.refuse(
                "the result would have the type of these numbers, which is unknown; write `float(...)` around each"
            )
        result = flow.inline(function, [floats, boolean(are_ints)])
        return with_numpy(result, F64) if keeps_type and any(map(numpy_type, found)) else result

    return statistic


def _hash(flow: Flow, value: Value, /) -> Value:
    if not isinstance(value := unwrap(flow, value), Int | Bool):
        flow.refuse(
            f"a handler hashes only ints, not {kind_name(value)}; write your own, as in `(h * 31 + ord(c)) & MASK`"
        )
    number = replace(numbers.as_int(flow, value), is_wide=True, numpy=None)
    return replace(numbers.as_int(flow, flow.inline(inlined.hashed, [number])), is_wide=False)


def power(flow: Flow, base: Value, exp: Value, mod: Value = NONE) -> Value:
    if mod == NONE:
        return operators.binary(flow, "Pow", base, exp)
    operands: list[Value] = [numbers.as_index(flow, it) for it in (base, exp, mod)]
    if any(map(numpy_type, operands)):
        flow.refuse("NumPy's integers take no modulus; write `int(...)` around them")
    integers.checked_operand(flow, cast(Int, operands[2]), I64)
    return flow.inline(inlined.power_modulo, operands)


def _product_modulo(flow: Flow, a: Int, b: Int, modulus: Int) -> Value:
    x, y, m = (integers.operand(flow, it, I128) for it in (a, b, modulus))
    rest = flow.op(arith("Rem"), I128, flow.op(arith("Mul", is_checked=False), I128, x, y), m)
    return integers.narrowed(Int(flow.op("Cast", I64, rest), 0, I64.hi), 0, max(0, modulus.hi - 1))


def _tuple(flow: Flow, items: Value = Items(()), /) -> Value:  # noqa: B008
    return Items(tuple(sequences.spread(flow, items)))


_MODULES = (
    (bisect, inlined.BISECT),
    (heapq, inlined.HEAPQ),
    (itertools, inlined.ITERTOOLS),
    (statistics, descriptive.ORDER_STATISTICS),
)
_OPERATORS = {operator.add: "Add", operator.sub: "Sub", operator.mul: "Mult", operator.truediv: "Div"}
_FUNCTIONS: dict[Any, Callable[..., Value]] = {
    **{getattr(module, it.__name__): inlined_call(it) for module, functions in _MODULES for it in functions},
    **{
        getattr(statistics, it.__name__): _exact(it, keeps_type=it is not descriptive.fmean)
        for it in descriptive.EXACT_STATISTICS
    },
    **{
        it: functools.partial(lambda op, flow, a, b, /: operators.binary(flow, op, a, b), op)
        for it, op in _OPERATORS.items()
    },
    filter: inlined_call(inlined.filtered),
    functools.reduce: inlined_call(inlined.reduce),
    hash: _hash,
    inlined.product_modulo: _product_modulo,
    itertools.chain.from_iterable: inlined_call(inlined.from_iterable),
    map: inlined_call(inlined.mapped),
    math.fsum: _exact(descriptive.fsum, keeps_type=False),
    tuple: _tuple,
}


MODULES = LibraryType(function=among(_FUNCTIONS), functions_iterate=True)


def names(module: str) -> list[str]:
    """Returns what a handler can call of a module."""
    return [it.__name__ for it in _FUNCTIONS if str(it.__module__).lstrip("_") == module]
