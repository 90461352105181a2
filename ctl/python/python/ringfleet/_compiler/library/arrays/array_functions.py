"""The functions of NumPy, and the methods and attributes of its arrays. `prelude_numpy.py` has their arithmetic."""

from __future__ import annotations

import functools
import math
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from ...._layouts.types import BOOL, F64, I64, Layout, ListType
from ...core import comparisons, constants, integers, numbers, sequences
from ...core.flow import Flow
from ...core.integers import ONE, ZERO
from ...core.optionals import unwrap, with_each_none
from ...core.table import inlined_call
from ...core.values import NONE, Int, Items, Maybe, Static, Text, Value, boolean, integer, kind_name, plain
from ...syntax import calls
from . import ndarrays, numpy_values
from . import prelude_numpy as inlined
from .ndarrays import Grid

_DTYPES: dict[str, Layout] = {"float64": F64, "int64": I64, "bool": BOOL}


def _dtype(flow: Flow, dtype: Value) -> Layout | None:
    if dtype == NONE:
        return None
    if named := dtype.known if isinstance(dtype, Text) else dtype.obj if isinstance(dtype, Static) else None:
        with suppress(TypeError, KeyError):
            return _DTYPES[sys.modules["numpy"].dtype(named).name]
    flow.refuse("a handler has no such dtype; write `float`, `int` or `bool`")


def _axes(flow: Flow, value: Value, number: Layout | None = None, *, ranks: tuple[int, ...] = (1, 2)) -> Grid:
    """Returns the grid of an operand that must have one of these numbers of axes."""
    found = ndarrays.grid(flow, value, number, is_cast=not flow.frame.is_prelude)
    if len(found.shape) not in ranks:
        flow.refuse(
            f"this takes an array of {ranks[0]} axis, not of {len(found.shape)}; write `[x]`, `x[0]` or `.ravel()`"
        )
    return found


def _array(flow: Flow, value: Value, /, dtype: Value = NONE) -> Value:
    return ndarrays.copied(flow, _axes(flow, value, _dtype(flow, dtype)))


def _asarray(flow: Flow, value: Value, /, dtype: Value = NONE) -> Value:
    value = unwrap(flow, value)
    is_same = ndarrays.is_array(value) and _dtype(flow, dtype) in (None, ndarrays.grid(flow, value).number)
    return value if is_same else _array(flow, value, dtype)


def _shape(flow: Flow, shape: Value) -> list[Int]:
    sizes = [numbers.as_int(flow, it) for it in (shape.parts if isinstance(shape, Items) and shape.parts else [shape])]
    for it in sizes:
        flow.fault_if(integers.compare(flow, "Lt", it, ZERO), "out_of_bounds", ValueError)
    return [integers.narrowed(it, 0, it.hi) for it in sizes]


def _full(flow: Flow, shape: Value, fill_value: Value, dtype: Value = NONE) -> Value:
    return ndarrays.built(
        flow, _shape(flow, shape), _constant(_axes(flow, fill_value, _dtype(flow, dtype), ranks=(0,)))
    )


def _constant(number: Grid) -> Callable[..., Value]:
    return lambda *_: number.at()


def _filled(number: float, flow: Flow, shape: Value, dtype: Value = NONE) -> Value:
    return _full(flow, shape, constants.lift(flow, number), dtype)


def _full_like(flow: Flow, a: Value, fill_value: Value, dtype: Value = NONE) -> Value:
    like = _axes(flow, a)
    return ndarrays.built(
        flow, like.shape, _constant(_axes(flow, fill_value, _dtype(flow, dtype) or like.number, ranks=(0,)))
    )


def _arange(flow: Flow, /, *bounds: Value, dtype: Value = NONE) -> Value:
    return ndarrays.copied(
        flow, ndarrays.grid(flow, calls.apply(flow, Static(range), list(bounds), {}), _dtype(flow, dtype) or I64)
    )


def _concatenate(flow: Flow, parts: Value, /) -> Value:
    grids = [_axes(flow, it) for it in parts.parts] if isinstance(parts, Items) else []
    if len({tuple(size.lo for size in it.shape[1:]) for it in grids}) != 1:
        flow.refuse("this takes arrays with rows of one length; write them out, as in `np.concatenate((a, b))`")
    number = ndarrays.common_number(flow, [it.number for it in grids])

    def joined(a: Grid, b: Grid) -> Grid:
        def read(part: Grid, at: Int, rest: tuple[Int, ...]) -> Value:
            return ndarrays.as_number(
                flow, part.at(integers.narrowed(at, 0, max(0, part.shape[0].hi - 1)), *rest), number
            )

        def at(first: Int, *rest: Int) -> Value:
            return flow.branch(
                integers.compare(flow, "Lt", first, a.shape[0]),
                lambda: read(a, first, rest),
                lambda: read(b, integers.binary(flow, "Sub", first, a.shape[0]), rest),
            )

        return Grid((integers.binary(flow, "Add", a.shape[0], b.shape[0]), *a.shape[1:]), number, at)

    return ndarrays.copied(flow, functools.reduce(joined, grids))


def _where(flow: Flow, condition: Value, x: Value, y: Value, /) -> Value:
    grids = [ndarrays.grid(flow, it) for it in (condition, x, y)]
    if not any(it.shape for it in grids):
        flow.refuse("`np.where` of single numbers makes an array without axes; write `x if condition else y`")
    number = ndarrays.common_number(flow, [it.number for it in grids[1:]])

    def pick(holds: Value, a: Value, b: Value) -> Value:
        return flow.branch(
            comparisons.truth(flow, holds),
            lambda: ndarrays.as_number(flow, a, number),
            lambda: ndarrays.as_number(flow, b, number),
        )

    return ndarrays.mapped(flow, grids, pick)


def _flatten(flow: Flow, a: Value, /) -> Value:
    return ndarrays.copied(flow, ndarrays.flattened(flow, ndarrays.grid(flow, a)))


def _ravel(flow: Flow, a: Value, /) -> Value:
    return (
        ndarrays.view(flow, a, ndarrays.flattened(flow, ndarrays.grid(flow, a)))
        if ndarrays.is_array(a)
        else _flatten(flow, a)
    )


def _reshape(flow: Flow, a: Value, /, *shape: Value) -> Value:
    flat = ndarrays.flattened(flow, _axes(flow, a))
    given = shape[0].parts if len(shape) == 1 and isinstance(shape[0], Items) else shape
    sizes = [numbers.as_int(flow, it).known or 0 for it in given]
    if not sizes or sizes.count(-1) > 1 or any(it < 1 and it != -1 for it in sizes):
        flow.refuse("`reshape` takes constants; write them, as in `a.reshape(-1, 1)`")
    rest = integers.binary(flow, "FloorDiv", flat.shape[0], integer(abs(math.prod(sizes))))
    new = tuple(rest if it == -1 else integer(it) for it in sizes)
    total = functools.reduce(lambda x, y: integers.binary(flow, "Mult", x, y), new)
    flow.fault_if(integers.compare(flow, "Ne", total, flat.shape[0]), "out_of_bounds", ValueError)

    def at(row: Int, *column: Int) -> Value:
        return flat.at(
            integers.binary(flow, "Add", integers.binary(flow, "Mult", row, new[1]), column[0]) if column else row
        )

    return ndarrays.view(flow, a, Grid(new, flat.number, at))


def _transposed(flow: Flow, a: Value, /) -> Value:
    source = _axes(flow, a)
    return ndarrays.view(flow, a, Grid(source.shape[::-1], source.number, lambda *at: source.at(*at[::-1])))


def _reduction(function: Callable[..., Any], number: Layout | None = None) -> Callable[..., Value]:
    """Returns a function that reduces an array, or each of its rows or columns. `function` gets Python's own numbers."""

    def reduce(flow: Flow, a: Value, /, *more: Value, axis: Value = NONE, **keywords: Value) -> Value:
        if len(more) == 1 and isinstance(more[0], Items):
            # Several quantiles.
            return _array(flow, Items(tuple(reduce(flow, a, it, axis=axis, **keywords) for it in more[0].parts)))
        source = ndarrays.grid(flow, a, number)
        along = None if axis == NONE or isinstance(axis, Maybe) else numbers.as_int(flow, axis).known
        if axis != NONE and along not in range(-len(source.shape), len(source.shape)):
            flow.refuse("`axis` is a constant, and one of the array's; write `axis=0`, or leave it out")

        def of(line: Grid) -> Value:
            arguments = [ndarrays.copied(flow, line, ListType), *map(plain, more)]
            result = flow.inline(function, arguments, {key: plain(it) for key, it in keywords.items()})
            return ndarrays.built(flow, (), lambda: result)

        if along is None or len(source.shape) == 1:
            return of(ndarrays.flattened(flow, source))
        order = 1 if along in (1, -1) else -1
        kept, reduced = source.shape[::order]
        return ndarrays.built(
            flow, [kept], lambda at: of(Grid((reduced,), source.number, lambda it: source.at(*(at, it)[::order])))
        )

    return reduce


def _elementwise(name: str, flow: Flow, /, *arguments: Value) -> Value:
    if name == "clip" and any(isinstance(it, Maybe) for it in arguments[1:]):
        return with_each_none(flow, arguments[1:], functools.partial(_elementwise, name, flow, arguments[0]))
    if name == "float64" and [kind_name(it) for it in arguments] in (["int or None"], ["float or None"]):
        return ndarrays.grid(flow, arguments[0], F64, is_cast=True).at()
    if not any(ndarrays.is_array(it) or kind_name(it) in ("list", "tuple", "deque") for it in arguments):
        return numpy_values.of_numbers(flow, name, list(arguments))
    given = [it for it in arguments if it != NONE]

    def of(*found: Value) -> Value:
        left = iter(found)
        return numpy_values.of_numbers(
            flow, name, [it if it == NONE else next(left) for it in arguments], are_elements=True
        )

    return ndarrays.mapped(flow, [ndarrays.grid(flow, it) for it in given], of)


def _table(flow: Flow, shape: Value, cell: Value) -> Value:
    return ndarrays.built(flow, _shape(flow, shape), lambda *at: calls.apply(flow, cell, list(at), {}))


def _rows(flow: Flow, a: Value, axis: Value) -> Value:
    if axis not in (NONE, ZERO):
        flow.refuse("this works only on rows; write `axis=0`, or leave it out")
    return _flatten(flow, a) if axis == NONE else _asarray(flow, a)


def _tolist(flow: Flow, a: Value, /) -> Value:
    _axes(flow, a, ranks=(1,))
    return sequences.collect(flow, lambda add: sequences.iterate(flow, a, lambda it: add(plain(it))))


def _set_all(flow: Flow, a: Value, value: Value, /) -> Value:
    ndarrays.assign(flow, a, ndarrays.WHOLE, value)
    return NONE


def _isscalar(flow: Flow, value: Value, /) -> Value:
    if isinstance(value, Maybe):
        return with_each_none(flow, [value], lambda it: boolean(False) if it == NONE else _isscalar(flow, it))
    return boolean(
        not ndarrays.is_array(value) and kind_name(value) != "list" and not _axes(flow, value, ranks=(0,)).shape
    )


_REDUCTIONS = {
    **{
        name: _reduction(getattr(inlined, name), F64)
        for name in ("mean", "median", "nanmean", "percentile", "quantile", "std", "var")
    },
    **{name: _reduction(getattr(inlined, name)) for name in "amax amin argmax argmin count_nonzero ptp".split()},  # noqa: SIM905
    "all": _reduction(inlined.every, BOOL),
    "any": _reduction(inlined.some, BOOL),
    "max": _reduction(inlined.amax),
    "min": _reduction(inlined.amin),
    "sum": _reduction(inlined.total),
}
_FUNCTIONS: dict[str, Callable[..., Value]] = {
    **_REDUCTIONS,
    **{it.__name__: inlined_call(it) for it in inlined.OF_ARRAYS},
    **{
        name: functools.partial(lambda op, flow, a, b, /: ndarrays.binary(flow, op, a, b), op)
        for name, op in (("add", "Add"), ("divide", "Div"), ("multiply", "Mult"), ("subtract", "Sub"))
    },
    "arange": _arange,
    "array": _array,
    "asarray": _asarray,
    "concatenate": _concatenate,
    "copy": lambda flow, a, /: _array(flow, a),
    "dot": inlined_call(inlined.matmul),
    "full": _full,
    "full_like": _full_like,
    "identity": inlined_call(inlined.eye),
    "isscalar": _isscalar,
    "norm": _reduction(inlined.norm, F64),
    "ones": functools.partial(_filled, 1.0),
    "ones_like": lambda flow, a, /, dtype=NONE: _full_like(flow, a, ONE, dtype),
    "ravel": _ravel,
    "transpose": _transposed,
    "where": _where,
    "zeros": functools.partial(_filled, 0.0),
    "zeros_like": lambda flow, a, /, dtype=NONE: _full_like(flow, a, ZERO, dtype),
}
METHODS: dict[str, Callable[..., Value]] = {
    **{name: _FUNCTIONS[name] for name in "all any argmax argmin copy cumsum dot max mean min".split()},  # noqa: SIM905
    **{name: _FUNCTIONS[name] for name in ("ravel", "std", "sum", "transpose", "var")},
    **{name: functools.partial(_elementwise, name) for name in ("clip", "round")},
    "astype": lambda flow, a, dtype, /: _array(flow, a, dtype),
    "fill": _set_all,
    "flatten": _flatten,
    "item": inlined_call(inlined.item),
    "reshape": _reshape,
    "sort": lambda flow, a, /: _set_all(flow, a, flow.inline(inlined.sort, [a])),
    "tolist": _tolist,
}
_INTRINSICS: dict[int, Callable[..., Value]] = {
    id(inlined.asarray): _asarray,
    id(inlined.concatenate): _concatenate,
    id(inlined.holds_floats): lambda flow, a: boolean(a.ty.element == F64),
    id(inlined.rows): _rows,
    id(inlined.table): _table,
    id(inlined.vector): lambda flow, a: ndarrays.copied(flow, _axes(flow, a, ranks=(1,))),
    id(inlined.zeros_like): lambda flow, a, shape: ndarrays.built(
        flow, _shape(flow, shape), _constant(ndarrays.grid(flow, ZERO, ndarrays.grid(flow, a).number))
    ),
    id(inlined.zero): lambda flow, *operands: ndarrays.as_number(
        flow, ZERO, ndarrays.common_number(flow, [I64, *(ndarrays.grid(flow, it).number for it in operands)])
    ),
}


def find(it: object) -> Callable[..., Value] | None:
    """Returns the function that compiles a call of this function of NumPy, or of this intrinsic, or None."""
    name, numpy = getattr(it, "__name__", None), sys.modules.get("numpy")
    if numpy and isinstance(name, str) and getattr(numpy.linalg if name == "norm" else numpy, name, None) is it:
        return functools.partial(_elementwise, name) if name in numpy_values.FUNCTIONS else _FUNCTIONS.get(name)
    return _INTRINSICS.get(id(it))


def attribute(flow: Flow, array: Value, name: str) -> Value | None:
    if name not in ("shape", "size", "ndim", "T"):
        return None
    if name == "T":
        return _transposed(flow, array)
    shape = ndarrays.shape_of(flow, array)
    size = functools.reduce(lambda a, b: integers.binary(flow, "Mult", a, b), shape)
    return Items(shape) if name == "shape" else size if name == "size" else integer(len(shape))
