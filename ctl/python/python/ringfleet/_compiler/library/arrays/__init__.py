"""NumPy's arrays and scalars: their rows in the table. An array in memory has a list's length and elements."""

from __future__ import annotations

import copy
import sys
from dataclasses import replace
from typing import NoReturn

from ...._layouts.types import ArrayType, within
from ...core import operators
from ...core.flow import Flow
from ...core.table import LibraryType
from ...core.values import Lazy, Value, kind_name, numpy_type, refs
from .. import number_methods
from . import array_functions, ndarrays, numpy_values


def _copy(flow: Flow, array: Value) -> Value:
    return ndarrays.copied(flow, ndarrays.grid(flow, array))


def _binary(flow: Flow, name: str, a: Value, b: Value) -> Value | None:
    return ndarrays.binary(flow, name, a, b) if ndarrays.is_array(a) or ndarrays.is_array(b) else None


def _binary_advice(name: str, a: Value, b: Value) -> str | None:
    is_meant = name == "MatMult" or "ndarray" in (kind_name(a), kind_name(b))
    return "use arrays of numbers, as in `np.array(items)`" if is_meant else None


def _in_place(flow: Flow, name: str, array: Value, right: Value) -> bool:
    return ndarrays.assign(flow, array, ndarrays.WHOLE, operators.binary(flow, name, array, right))


def _refuse_truth(flow: Flow, array: Value) -> NoReturn:
    flow.refuse("an array is neither true nor false; write `.any()`, `.all()`, `len(...)` or `is None`")


def _refuse_equal(flow: Flow, a: Value, b: Value) -> None:
    if any(isinstance(part, ArrayType) for it in (*refs(a), *refs(b)) for part in within(it.ty)):
        flow.refuse(
            "this holds an array, which is compared number by number; write `(a == b).all()` for the array itself"
        )


ARRAYS = LibraryType(
    holds=ndarrays.is_array,
    is_elementwise=True,
    may_be_kept=True,
    attribute=array_functions.attribute,
    methods=lambda _: array_functions.METHODS,
    builtins={copy.copy: _copy, copy.deepcopy: _copy},
    unary=ndarrays.unary,
    in_place=_in_place,
    truth=_refuse_truth,
    subscript=ndarrays.subscript,
    mutable=ndarrays.mutable,
    assign_item=ndarrays.assign,
    update_item=ndarrays.update_item,
    length=lambda flow, array: numpy_values.length(array) if isinstance(array, Lazy) else None,
    element=lambda flow, array, at: numpy_values.element(flow, array, at) if isinstance(array, Lazy) else None,
    before_store=ndarrays.without_own_view,
    classes=lambda _: [sys.modules["numpy"].ndarray],
    lift=numpy_values.lift,
    function=array_functions.find,
    binary=_binary,
    binary_advice=_binary_advice,
    compare=ndarrays.compare,
    equal=_refuse_equal,
    converts=lambda value, ty: ndarrays.is_array(value) or isinstance(ty, ArrayType),
    converted=ndarrays.converted,
)
SCALARS = replace(number_methods.NUMBERS, holds=numpy_type, unary=numpy_values.unary, classes=numpy_values.classes)
