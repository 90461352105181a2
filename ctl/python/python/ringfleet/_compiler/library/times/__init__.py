"""Datetimes, dates, times of day, durations and fixed zones: their row in the table."""

from __future__ import annotations

import datetime

from ...._layouts.composites import DATETIME
from ...core.table import LibraryType, among
from ...core.values import Value
from . import datetimes
from .datetimes import Time


def _binary_advice(name: str, a: Value, b: Value) -> str | None:
    has_time = isinstance(a, Time) or isinstance(b, Time)
    return "add a `timedelta(...)` to a time, or subtract two times of one class" if has_time else None


TIMES = LibraryType(
    holds=lambda it: isinstance(it, Time),
    attribute=datetimes.attribute,
    methods=lambda time: datetimes.METHODS.get(time.kind),
    unary=datetimes.unary,
    truth=datetimes.truth,
    formatted=datetimes.formatted,
    classes=lambda time: [getattr(datetime, time.kind)],
    lift=datetimes.lift,
    function=among(datetimes.FUNCTIONS),
    binary=datetimes.binary,
    binary_advice=_binary_advice,
    equal=datetimes.equal,
    ordered=datetimes.ordered,
    has_several_forms=lambda ty: ty == DATETIME,
    loaded=datetimes.loaded,
)
