"""Reads a duration as Python, NumPy and pandas spell it."""

from __future__ import annotations

import re
from datetime import timedelta
from fractions import Fraction
from typing import Any

from ._convert import is_a
from ._errors import InvalidError

_UNITS = {
    "W w week weeks": 7 * 86_400 * 10**9,
    "D d day days": 86_400 * 10**9,
    "h H hr hour hours": 3600 * 10**9,
    "m T min minute minutes": 60 * 10**9,
    "s S sec second seconds": 10**9,
    "ms L milli millis millisecond milliseconds": 10**6,
    "us µs U micro micros microsecond microseconds": 10**3,
    "ns N nano nanos nanosecond nanoseconds": 1,
}
_NANOS = {name: nanos for names, nanos in _UNITS.items() for name in names.split()}
_CALENDAR = re.compile(r"[MQYA][SE]?|y|mo|(month|quarter|year)s?")
_TERM = re.compile(r"([0-9]{1,30}(?:\.[0-9]{0,30})?|\.[0-9]{1,30})\s*([A-Za-zµ]+)\s*")


def _nanos(duration: Any) -> Fraction:
    """Raises ValueError with the cause."""
    if isinstance(duration, timedelta):
        return Fraction(duration // timedelta(microseconds=1) * 1000 + getattr(duration, "nanoseconds", 0))
    # NumPy writes its own as "3 days".
    text = str(duration).strip()
    terms = _TERM.findall(text)
    if not terms or _TERM.sub("", text.removeprefix("-")):
        raise ValueError("it needs a number and a unit, as in 500ms, 30s, 5min, 1h or 7d")
    for unit in (unit for _, unit in terms if unit not in _NANOS):
        if _CALENDAR.fullmatch(unit):
            raise ValueError("months and years vary in length, so write days, as in 30d")
        raise ValueError(f"the unit `{unit}` is unknown; write ms, s, min, h, d or W")
    total = sum((Fraction(number) * _NANOS[unit] for number, unit in terms), Fraction())
    return -total if text.startswith("-") else total


def is_duration(value: object) -> bool:
    return isinstance(value, str | timedelta) or is_a(value, "numpy", "timedelta64")


def duration_text(duration: object) -> str:
    """As the native code reads it, which also limits its length."""
    if isinstance(duration, str) and re.fullmatch(r"[0-9]+(ms|[smhd])", duration):
        return duration
    try:
        if (nanos := _nanos(duration)) < 0:
            raise ValueError("it is negative")
        if nanos % 10**6:
            raise ValueError("it must be a whole number of milliseconds")
    except ValueError as error:
        raise InvalidError(f"`{duration}` is no duration: {error}") from None
    return f"{nanos // 10**6}ms"
