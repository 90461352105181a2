"""The classes of the module `datetime`, as integers. `prelude_times.py` has the calendar and the arithmetic."""

from __future__ import annotations

import functools
import re
from collections.abc import Callable
from datetime import date, datetime, timedelta, timezone
from datetime import time as time_of_day
from typing import Any, NoReturn, cast

from ...._layouts.composites import SECOND, TIMES, TimeType
from ...._layouts.containers import checked
from ...._layouts.types import Layout
from ...core import comparisons, constants, integers, numbers, places
from ...core.flow import Flow
from ...core.optionals import unwrap
from ...core.values import (
    FALSE,
    NONE,
    Bool,
    Compound,
    Float,
    Int,
    IntOrFloat,
    Items,
    Maybe,
    Ref,
    Text,
    Value,
    as_bool,
    boolean,
    integer,
    kind_name,
    plain,
    text,
)
from ..text import formats, strings
from . import prelude_times as inlined

_LOCAL = "the local time zone of a node is unknown"
_NOW = "write `datetime.fromtimestamp(ctx.now_ms() / 1000, timezone.utc)`, or send the time in the message"
_FIELDS = ("year", "month", "day", "hour", "minute", "second", "microsecond")


_DATE_CODES = {"%Y": ("year", 4), "%y": ("year", 2), "%m": ("month", 2), "%d": ("day", 2)}
_CLOCK_CODES = {"%H": ("hour", 2), "%M": ("minute", 2), "%S": ("second", 2), "%f": ("microsecond", 6)}


class Time(Compound):
    """A datetime, date, time, timedelta or timezone, as the integers that `prelude_times.py` describes."""

    @property
    def layout(self) -> Layout | None:
        return TIMES.get(self.kind)


class IsoDate(Items):
    """The named tuple that `isocalendar` returns."""

    FIELDS = ("year", "week", "weekday")


def lift(flow: Flow, it: object) -> Time | None:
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


def loaded(flow: Flow, ref: Ref) -> Value | None:
    """Returns the time in this memory. It faults for numbers that are no time, which another sender may write."""
    if not isinstance(ty := ref.ty, TimeType):
        return None
    parts = [places.read(flow, ref, name) for name in ty.fields]
    if ty.cls is timedelta:
        return Time("timedelta", tuple(parts))
    with flow.uncaught():
        return flow.inline(inlined.stored_datetime if ty.cls is datetime else inlined.new_date, parts)


def _inlined(function: Callable[..., Any]) -> Callable[..., Value]:
    def call(flow: Flow, *arguments: Value, **keywords: Value) -> Value:
        named = {name: plain(it) for name, it in keywords.items()}
        return flow.inline(function, [plain(it) for it in arguments], named)

    return call


def _nth(function: Callable[..., Any], at: int) -> Callable[..., Value]:
    return lambda flow, time: cast(Items, flow.inline(function, [time])).parts[at]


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
    old = cast(Items, flow.inline(inlined.calendar, [time])).parts
    names = [name for name in _ATTRIBUTES[time.kind] if name not in (*_FIELDS[:3], *changes)]
    kept = dict(zip(_FIELDS, old, strict=False)) | {name: attribute(flow, time, name) for name in names}
    return flow.inline(inlined.date if time.kind == "date" else inlined.datetime, [], kept | changes)


def _strftime(flow: Flow, time: Time, template: Value, /) -> Value:
    known = strings.as_text(flow, template).known
    pieces = re.split("(%.?)", known or "")
    codes = {**_DATE_CODES, **(_CLOCK_CODES if time.kind == "datetime" else {})}
    if known is None or not known.isprintable() or not {*pieces[1::2]} <= {*codes, "%%"}:
        flow.refuse(f"a time's format is a constant with numbers only; write one of {', '.join(codes)}")

    def field(code: str) -> Value:
        if code == "%%":
            return text("%")
        name, width = codes[code]
        number = numbers.as_int(flow, attribute(flow, time, name))
        if code == "%Y":
            # Whether a shorter year gets zeroes depends on the platform.
            flow.fault_if(integers.compare(flow, "Lt", number, integer(1000)), "out_of_bounds")
        return formats.formatted(flow, integers.binary(flow, "Mod", number, integer(10**width)), f"0{width}d")

    return formats.concatenated(flow, [field(it) if at % 2 else text(it) for at, it in enumerate(pieces)])


def formatted(flow: Flow, time: Time, spec: str | None) -> Value | None:
    if time.kind not in ("date", "datetime"):
        return None
    return _strftime(flow, time, text(spec)) if spec else flow.inline(inlined.time_text, [time])


_DATE: dict[str, Callable[..., Value]] = {
    **{name: _inlined(getattr(inlined, name)) for name in ("isoweekday", "toordinal", "weekday")},
    "isocalendar": lambda flow, time, /: IsoDate(cast(Items, flow.inline(inlined.isocalendar, [time])).parts),
    "replace": _replace,
    "strftime": _strftime,
}
METHODS: dict[str, dict[str, Callable[..., Value]]] = {
    "date": {**_DATE, "isoformat": _inlined(inlined.date_isoformat)},
    "datetime": {
        **_DATE,
        **{name: _inlined(getattr(inlined, name)) for name in ("astimezone", "timestamp", "utcoffset")},
        "date": _inlined(inlined.date_of),
        "isoformat": _inlined(inlined.isoformat),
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
    """With the option `naive_is_utc`, a naive datetime is in UTC. Otherwise it is no instant, and stays as it is."""
    if time.kind == "datetime" and flow.facts.options.naive_is_utc:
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
        return flow.inline(function, [a, b])
    kept = {"timedelta": ("Add", "Sub", "Mod"), "int": ("Mult", "FloorDiv")}.get(other, ())
    if a.kind != "timedelta" or name not in kept and (other != "timedelta" or name not in ("Div", "FloorDiv")):
        return None
    result = numbers.binary(flow, name, a.parts[0], b.parts[0] if isinstance(b, Time) else numbers.as_int(flow, b))
    return _make(flow, constants.lift(flow, "timedelta"), result) if name in kept else result


def unary(flow: Flow, name: str, time: Time) -> Value | None:
    if name == "Invert":
        return None
    if time.kind != "timedelta":
        flow.refuse(f"a number or a timedelta is needed here, not {time.kind}; subtract two times")
    return _make(flow, constants.lift(flow, "timedelta"), numbers.unary(flow, name, time.parts[0]))


def truth(flow: Flow, time: Time) -> Bool:
    return comparisons.truth(flow, time.parts[0]) if time.kind == "timedelta" else boolean(True)


def equal(flow: Flow, a: Value, b: Value) -> Bool | None:
    """Two datetimes are equal if both are naive or both aware, and their instants are the same."""
    if not isinstance(a, Time) or not isinstance(b, Time):
        return None
    a, b = _as_instant(flow, a), _as_instant(flow, b)
    return comparisons.equal(flow, Items(a.parts[::2]), Items(b.parts[::2])) if a.kind == b.kind else FALSE


def ordered(flow: Flow, name: str, a: Value, b: Value) -> Bool | None:
    if not isinstance(a, Time) or not isinstance(b, Time):
        return None
    if a.kind != b.kind or a.kind == "timezone":
        advice = "write `.date()` after the datetime" if "date" in (a.kind, b.kind) else "compare times of one class"
        flow.refuse(f"{a.kind} and {b.kind} have no order; {advice}")
    if a.kind == "datetime":
        flow.inline(inlined.check_alike, [_as_instant(flow, a), _as_instant(flow, b)])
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
    time = unwrap(flow, time)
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


FUNCTIONS: dict[Any, Callable[..., Value]] = {
    date: _inlined(inlined.date),
    date.fromisoformat: lambda flow, it, /: flow.inline(inlined.parsed_date, [strings.as_text(flow, it)]),
    date.fromordinal: _inlined(inlined.fromordinal),
    date.fromtimestamp: functools.partial(
        _refused, f"{_LOCAL}; write `datetime.fromtimestamp(seconds, timezone.utc).date()`"
    ),
    datetime: _inlined(inlined.datetime),
    datetime.fromisoformat: lambda flow, it, /: flow.inline(inlined.parsed, [strings.as_text(flow, it)]),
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
