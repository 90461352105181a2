"""The text of numbers and times, in the Python subset of handlers, as in `prelude.py`."""

import math
from typing import Any

from ...prelude import Unsupported, byte_count
from ..times.prelude_times import is_date, parts
from .prelude_strings import buffer, push

# The digits of the largest `i64`.
DIGITS_MAX = 19
# How much of `HH:MM:SS.ffffff` each `timespec` keeps.
CLOCK_SIZES = {"hours": 2, "minutes": 5, "seconds": 8, "milliseconds": 12, "microseconds": 15}


def digits(number: int, least: int, most: int) -> Any:
    """The digits of a number that is not negative, with leading zeroes up to `least`."""
    result = buffer(most)
    for at in range(most):
        if at >= least and number == 0:
            break
        push(result, "0123456789"[number % 10])
        number //= 10
    return result[::-1]


def signed(number: int, width: int, most: int) -> Any:
    return ("-" if number < 0 else "") + digits(abs(number), width - (number < 0), most)


def fixed(x: float, places: int) -> Any:
    """The fraction is exact, and with up to 15 places so is the integer that its rounded value scales to."""
    if not math.isfinite(x):
        return "nan" if math.isnan(x) else "inf" if x > 0 else "-inf"
    sign, size, scale = "-" if math.copysign(1, x) < 0 else "", abs(x), 10**places
    if places == 0:
        return sign + digits(round(size), 1, DIGITS_MAX)
    whole = int(size)
    carry, rest = divmod(round(round(size - whole, places) * scale), scale)
    return sign + digits(whole + carry, 1, DIGITS_MAX) + "." + digits(rest, places, places)


def percent(x: float, places: int) -> Any:
    return fixed(x * 100, places) + "%"


def interpolated(template: str, texts: Any) -> Any:
    """`template % texts` for a template that is not a constant, whose fields must be `%s`."""
    result, used, is_field = buffer(byte_count(template) + byte_count("".join(texts))), 0, False
    for character in template:
        if not is_field or character == "%":
            push(result, "" if character == "%" and not is_field else character)
        elif character != "s":
            raise Unsupported
        elif used == len(texts):
            raise TypeError
        else:
            push(result, texts[used])
            used += 1
        is_field = character == "%" and not is_field
    if is_field:
        raise ValueError
    if used < len(texts):
        raise TypeError
    return result


def date_isoformat(day: Any, /) -> Any:
    return f"{day.year:04}-{day.month:02}-{day.day:02}"


def isoformat(time: Any, /, sep: str = "T", timespec: str = "auto") -> Any:
    if len(sep) != 1:
        raise TypeError
    if timespec == "auto":
        size = 15 if time.microsecond else 8
    elif timespec in CLOCK_SIZES:
        size = CLOCK_SIZES[timespec]
    else:
        raise ValueError
    clock = f"{time.hour:02}:{time.minute:02}:{time.second:02}.{time.microsecond:06}"[:size]
    _, offset, is_naive = parts(time, "datetime")
    minutes, seconds = divmod(abs(offset), 60)
    zone = f"{'-' if offset < 0 else '+'}{minutes // 60:02}:{minutes % 60:02}:{seconds:02}"
    return date_isoformat(time) + sep + clock + zone[: 0 if is_naive else 9 if seconds else 6]


def time_text(time: Any) -> Any:
    return date_isoformat(time) if is_date(time) else isoformat(time, " ")
