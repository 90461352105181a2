"""The classes of the module `datetime`, as integers. `prelude_times.py` has the calendar and the arithmetic."""

from __future__ import annotations

import functools
from collections.abc import Callable
from datetime import date, datetime, timedelta, timezone
from datetime import time as time_of_day
from types import BuiltinFunctionType, FunctionType
from typing import TYPE_CHECKING, Any, NoReturn, cast

from ...._layouts.composites import SECOND, TIMES, TimeType
from ...._layouts.containers import checked
from ...core import comparisons, integers, numbers
from ...core.values import (
    FALSE,
    NONE,
    Bool,
    Float,
    Int,
    IntOrFloat,
    IsoDate,
    Items,
    Maybe,
    Text,
    Time,
    Value,
    as_bool,
    boolean,
    integer,
    kind_name,
)
from ...syntax import calls, expressions
from ..arrays import numpy_values
from ..text import formats, prelude_formats, strings
from . import prelude_times as inlined

if TYPE_CHECKING:
    from ...core.flow import Flow

_LOCAL = "the local time zone of a node is unknown"
_NOW = "write `datetime.fromtimestamp(ctx.now_ms() / 1000, timezone.utc)`, or send the time in the message"
_FIELDS = ("year", "month", "day", "hour", "minute", "second", "microsecond")


def lift(it: object) -> Time | None:
    """Returns the value of a constant time or fixed zone, or None for any other object."""
    if type(it) is timezone and not (offset := it.utcoffset(None)) % SECOND:
        return Time("timezone", (integer(offset // SECOND),))
    if type(it) is time_of_day and it.tzinfo is None:
        since_midnight = datetime.combine(date.min, it) - datetime.combine(date.min, time_of_day.min)
        return Time("time", (integer(since_midnight // timedelta.resolution),))
    if type(it) not in (datetime, date, timedelta):
        return None
    ty = TIMES[type(it).__name__]
    try:
        parts = ty.split(checked(ty, it, "")).values()
    except (TypeError, OverflowError):
        return None
    return Time(ty.cls.__name__, tuple(boolean(part) if type(part) is bool else integer(part) for part in parts))


def loaded(flow: Flow, ty: TimeType, parts: list[Value]) -> Value:
    """Returns the time with these stored fields. It faults for numbers that are no time, which another sender may write."""
    if ty.cls is timedelta:
        return Time("timedelta", tuple(parts))
    with flow.uncaught():
        return calls.inline(flow, inlined.stored_datetime if ty.cls is datetime else inlined.new_date, parts)


def _inlined(function: Callable[..., Any]) -> Callable[..., Value]:
    def call(flow: Flow, *arguments: Value, **keywords: Value) -> Value:
        named = {name: numpy_values.plain(it) for name, it in keywords.items()}
        return calls.inline(flow, function, [numpy_values.plain(it) for it in arguments], named)

    return call


def _nth(function: Callable[..., Any], at: int) -> Callable[..., Value]:
    return lambda flow, time: cast(Items, calls.inline(flow, function, [time])).parts[at]


def _tzinfo(flow: Flow, time: Time) -> Value:
    is_naive, zone = as_bool(time.parts[2]), Time("timezone", time.parts[1:2])
    return Maybe(is_naive, zone, is_unbound=False) if is_naive.known is None else NONE if is_naive.known else zone


_CALENDAR = {name: _nth(inlined.calendar, at) for at, name in enumerate(_FIELDS[:3])}
_CLOCK = {name: _inlined(getattr(inlined, name)) for name in _FIELDS[3:]}
_ATTRIBUTES: dict[str, dict[str, Callable[..., Value]]] = {
    "date": _CALENDAR,
    "datetime": {**_CALENDAR, **_CLOCK, "tzinfo": _tzinfo},
    "time": _CLOCK,
    "timedelta": {name: _nth(inlined.normalized, at) for at, name in enumerate(("days", "seconds", "microseconds"))},
}


def attribute(flow: Flow, time: Time, name: str) -> Value:
    known = _ATTRIBUTES.get(time.kind, {})
    if name not in known:
        listed = f"; it has {', '.join(known)}" if known else "; write `t.utcoffset()` for a datetime `t`"
        flow.refuse(f"{time.kind} has no attribute `{name}` that a handler can read{listed}")
    return known[name](flow, time)


def _replace(flow: Flow, time: Time, /, **changes: Value) -> Value:
    old = cast(Items, calls.inline(flow, inlined.calendar, [time])).parts
    names = [name for name in _ATTRIBUTES[time.kind] if name not in (*_FIELDS[:3], *changes)]
    kept = dict(zip(_FIELDS, old, strict=False)) | {name: attribute(flow, time, name) for name in names}
    return calls.inline(flow, inlined.date if time.kind == "date" else inlined.datetime, [], kept | changes)


_DATE: dict[str, Callable[..., Value]] = {
    **{name: _inlined(getattr(inlined, name)) for name in ("isoweekday", "toordinal", "weekday")},
    "isocalendar": lambda flow, time, /: IsoDate(cast(Items, calls.inline(flow, inlined.isocalendar, [time])).parts),
    "replace": _replace,
    "strftime": lambda flow, time, template, /: formats.strftime(flow, time, template),
}
METHODS: dict[str, dict[str, Callable[..., Value]]] = {
    "date": {**_DATE, "isoformat": _inlined(prelude_formats.date_isoformat)},
    "datetime": {
        **_DATE,
        **{name: _inlined(getattr(inlined, name)) for name in ("astimezone", "timestamp", "utcoffset")},
        "date": _inlined(inlined.date_of),
        "isoformat": _inlined(prelude_formats.isoformat),
        "time": _inlined(inlined.time_of),
    },
    "timedelta": {"total_seconds": _inlined(inlined.total_seconds)},
}

_OPERATORS: dict[tuple[str, str, str], Callable[..., Any]] = {
    ("Add", "datetime", "timedelta"): inlined.later,
    ("Sub", "datetime", "timedelta"): inlined.earlier,
    ("Sub", "datetime", "datetime"): inlined.between,
    ("Add", "date", "timedelta"): inlined.later_date,
    ("Sub", "date", "timedelta"): inlined.earlier_date,
    ("Sub", "date", "date"): inlined.days_between,
    ("Div", "timedelta", "int"): inlined.divided,
}


def _as_instant(flow: Flow, time: Time) -> Time:
    """In the actors of `Features`, a naive datetime is in UTC. Elsewhere it is no instant, and stays as it is."""
    if time.kind == "datetime" and flow.frames and flow.frames[0].function.__globals__.get("_NAIVE_IS_UTC"):
        return Time(time.kind, (*time.parts[:2], FALSE))
    return time


def binary(flow: Flow, name: str, a: Value, b: Value) -> Value | None:
    """Compiles an operator of times. Returns None if there is none for these operands."""
    if name in ("Add", "Mult") and isinstance(b, Time) and (kind_name(a) == "timedelta" or numbers.is_number(a)):
        a, b = b, a
    if not isinstance(a, Time) or not (isinstance(b, Time) or numbers.is_number(b)):
        return None
    if a.kind == "timedelta" and name in ("Mult", "Div") and isinstance(b, Float | IntOrFloat):
        symbol = numbers.SYMBOLS[name]
        flow.refuse(f"a timedelta is scaled only by an int; write `timedelta(seconds=span.total_seconds() {symbol} x)`")
    other = b.kind if isinstance(b, Time) else "int"
    if isinstance(b, Time) and b.kind == "datetime":
        a, b = _as_instant(flow, a), _as_instant(flow, b)
    if function := _OPERATORS.get((name, a.kind, other)):
        return calls.inline(flow, function, [a, b])
    kept = {"timedelta": ("Add", "Sub", "Mod"), "int": ("Mult", "FloorDiv")}.get(other, ())
    if a.kind != "timedelta" or name not in kept and (other != "timedelta" or name not in ("Div", "FloorDiv")):
        return None
    result = numbers.binary(flow, name, a.parts[0], b.parts[0] if isinstance(b, Time) else numbers.as_int(flow, b))
    return _make(flow, expressions.lift(flow, "timedelta"), result) if name in kept else result


def unary(flow: Flow, time: Time, of: Callable[[Int], Value]) -> Value:
    """Applies an operation on integers, such as negation, to a timedelta."""
    if time.kind != "timedelta":
        flow.refuse(f"a number or a timedelta is needed here, not {time.kind}; subtract two times")
    return _make(flow, expressions.lift(flow, "timedelta"), of(cast(Int, time.parts[0])))


def truth(flow: Flow, time: Time) -> Bool:
    return comparisons.truth(flow, time.parts[0]) if time.kind == "timedelta" else boolean(True)


def equal(flow: Flow, a: Time, b: Time) -> Bool:
    """Two datetimes are equal if both are naive or both aware, and their instants are the same."""
    a, b = _as_instant(flow, a), _as_instant(flow, b)
    return comparisons.equal(flow, Items(a.parts[::2]), Items(b.parts[::2])) if a.kind == b.kind else FALSE


def ordered(flow: Flow, name: str, a: Time, b: Time) -> Bool:
    if a.kind != b.kind or a.kind == "timezone":
        advice = "write `.date()` after the datetime" if "date" in (a.kind, b.kind) else "compare times of one class"
        flow.refuse(f"{a.kind} and {b.kind} have no order; {advice}")
    if a.kind == "datetime":
        calls.inline(flow, inlined.check_alike, [_as_instant(flow, a), _as_instant(flow, b)])
    return comparisons.ordered(flow, name, a.parts[0], b.parts[0])


def _make(flow: Flow, kind: Value, *parts: Value) -> Time:
    def part(it: Value) -> Value:
        if isinstance(it, Bool):
            return it
        number = numbers.as_int(flow, it)
        integers.check_size(flow, number)
        for name, limit in (("Lt", -(2**63)), ("Ge", 2**63)):
            flow.fault_if(integers.compare(flow, name, number, integer(limit)), "overflow")
        number = integers.narrowed(number, -(2**63), 2**63 - 1)
        return Int(number.op, number.lo, number.hi)

    return Time(cast(Text, kind).known, tuple(map(part, parts)))


def _parts(flow: Flow, time: Value, kind: Text) -> Value:
    time = expressions.unwrap(flow, time)
    if not isinstance(time, Time) or time.kind != kind.known:
        advice = (
            "`timezone.utc` or `timezone(timedelta(hours=2))`" if kind.known == "timezone" else f"`{kind.known}(...)`"
        )
        flow.refuse(f"a {kind.known} is needed here, not {kind_name(time)}; write {advice}")
    return Items(time.parts) if len(time.parts) > 1 else time.parts[0]


def _aware(flow: Flow, time: Time) -> Value:
    time = _as_instant(flow, time)
    if as_bool(time.parts[2]).known:
        flow.refuse(f"this datetime is naive, and {_LOCAL}; write `.replace(tzinfo=timezone.utc)` first")
    flow.fault_if(as_bool(time.parts[2]), "out_of_bounds")
    return time.parts[0]


def _fromtimestamp(flow: Flow, timestamp: Value, tz: Value = NONE) -> Value:
    if tz == NONE:
        flow.refuse(f"{_LOCAL}; write `datetime.fromtimestamp(seconds, timezone.utc)`")
    return _inlined(inlined.fromtimestamp)(flow, timestamp, tz)


def _refused(cause: str, flow: Flow, *_: Value, **__: Value) -> NoReturn:
    flow.refuse(cause)


def _narrowed(flow: Flow, number: Value, lo: Int, hi: Int) -> Value:
    found = integers.narrowed(numbers.as_int(flow, number), lo.lo, hi.hi)
    return Int(found.op, found.lo, found.hi)


_FUNCTIONS: dict[Any, Callable[..., Value]] = {
    date: _inlined(inlined.date),
    date.fromisoformat: lambda flow, it, /: calls.inline(flow, inlined.parsed_date, [strings.as_text(flow, it)]),
    date.fromordinal: _inlined(inlined.fromordinal),
    date.fromtimestamp: functools.partial(
        _refused, f"{_LOCAL}; write `datetime.fromtimestamp(seconds, timezone.utc).date()`"
    ),
    datetime: _inlined(inlined.datetime),
    datetime.fromisoformat: lambda flow, it, /: calls.inline(flow, inlined.parsed, [strings.as_text(flow, it)]),
    datetime.fromtimestamp: _fromtimestamp,
    datetime.strptime: functools.partial(
        _refused, "`strptime` is not supported; write `datetime.fromisoformat(text)`, or send a datetime"
    ),
    datetime.utcfromtimestamp: _inlined(inlined.utcfromtimestamp),
    time_of_day: _inlined(inlined.time),
    timedelta: _inlined(inlined.timedelta),
    timezone: _inlined(inlined.timezone),
    **{
        it: functools.partial(_refused, f"a handler cannot read the clock of its node; {_NOW}")
        for it in (date.today, datetime.now, datetime.today, datetime.utcnow)
    },
    inlined.aware: _aware,
    inlined.is_date: lambda flow, time: boolean(kind_name(time) == "date"),
    inlined.is_time_of_day: lambda flow, time: boolean(kind_name(time) == "time"),
    inlined.make: _make,
    inlined.narrowed: _narrowed,
    inlined.parts: _parts,
    inlined.whole: lambda flow, number: numbers.as_index(flow, number),
}


def find(it: object) -> Callable[..., Value] | None:
    """Returns the function that compiles a call of this class, class method or intrinsic, or None."""
    return _FUNCTIONS.get(it) if isinstance(it, type | FunctionType | BuiltinFunctionType) else None
