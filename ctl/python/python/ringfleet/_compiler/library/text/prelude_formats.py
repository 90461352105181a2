"""The text of numbers, in the Python subset of handlers, as in `prelude`."""

import math
from typing import Any

from ...prelude import Unsupported, byte_count
from .prelude_strings import buffer, push

# The digits of the largest `i64`.
DIGITS_MAX = 19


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
