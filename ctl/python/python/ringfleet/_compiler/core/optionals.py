"""Values that may be None."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING

from .values import NONE, Maybe, Value

if TYPE_CHECKING:
    from .flow import Flow


def unwrap(flow: Flow, value: Value, raises: type[Exception] | None = None) -> Value:
    """Returns the value inside an optional, with a fault where it is None. CPython `raises` this error there."""
    if isinstance(value, Maybe):
        flow.fault_if(value.is_absent, "out_of_bounds", raises)
        return value.value
    if raises and value == NONE and flow.catches(raises):
        flow.fault("out_of_bounds", raises)
    return value


def with_each_none(flow: Flow, values: Sequence[Value], then: Callable[..., Value]) -> Value:
    """Compiles `then(*values)` for None and for the present value of each optional among them, and joins the results."""
    for at, it in enumerate(values):
        if isinstance(it, Maybe):
            absent, present = (
                partial(with_each_none, flow, [*values[:at], held, *values[at + 1 :]], then)
                for held in (NONE, it.value)
            )
            return flow.branch(it.is_absent, absent, present)
    return then(*values)
