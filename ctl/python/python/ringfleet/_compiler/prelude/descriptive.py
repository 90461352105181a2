"""`statistics` and `math.fsum`, in the Python subset of handlers, as in `prelude`.

CPython computes with fractions, and rounds once. Here an exact number is an *expansion*: a list of floats that do not
overlap, from the smallest to the largest, whose sum it is (Shewchuk, 1997). `are_ints` says that the floats stand for ints.
"""

import math
import sys
from collections import Counter
from statistics import StatisticsError
from typing import Any

from ..._layouts.fields import Bounded
from . import EXACT, Unsupported, instruction

ROUNDS_ROOTS_ONCE = sys.version_info >= (3, 11)
# Between these magnitudes, no product below loses a bit: of a number that is squared, and of a result.
SQUARED_LEAST, SQUARED_MOST = 1e-100, 1e100
RESULT_LEAST, RESULT_MOST = 1e-280, 1e280
# `x + abs(x) * STEP` rounds to the next float.
STEP = 2.0**-53 + 2.0**-105


def expansion() -> Any:
    parts: Bounded[list[float], 48] = []
    return parts


def add(parts: Any, x: float) -> None:
    kept = 0
    for at in range(len(parts)):
        y = parts[at]
        high = x + y
        taken = high - x
        if low := (x - (high - taken)) + (y - taken):
            parts[kept], kept = low, kept + 1
        x = high
    while len(parts) > kept:
        parts.pop()
    if x:
        parts.append(x)


def add_product(parts: Any, a: float, b: float) -> None:
    for is_high in range(2):
        add(parts, a * b if is_high else instruction("Fma", a, b, -(a * b)))


def excess(parts: Any, divisor: float, x: float, nudge: float, is_root: bool) -> Any:
    """Returns a float with the sign of `parts / divisor`, or of its root, minus `x + nudge`."""
    rest = expansion()
    for part in parts:
        rest.append(part)
    terms = [x * x, instruction("Fma", x, x, -(x * x)), 2 * x * nudge, nudge * nudge] if is_root else [x, nudge]
    for term in terms:
        add_product(rest, -divisor, term)
    return rest[-1] if rest else 0.0


def rounded(parts: Any, divisor: float, is_root: bool) -> Any:
    """Returns the float nearest to `parts / divisor`, or to its root. A guess moves until both midpoints enclose that."""
    x = 0.0
    for part in parts:
        x += part
    x = instruction("Sqrt", x / divisor) if is_root else x / divisor
    if not parts or len(parts) == 1 and not is_root and math.isfinite(x):
        return x
    if not RESULT_LEAST < abs(x) < RESULT_MOST:
        raise Unsupported
    for is_up in range(2):
        sign = 1.0 if is_up else -1.0
        while True:
            half = ((x + sign * abs(x) * STEP) - x) * 0.5
            beyond = sign * excess(parts, divisor, x, half, is_root)
            if beyond == 0:
                return x + half
            if beyond < 0:
                break
            x += 2 * half
    return x


def quotient(parts: Any, divisor: float, are_ints: bool) -> Any:
    """Of ints, a whole result is an int."""
    x = rounded(parts, divisor, False)
    if not are_ints:
        return x
    if abs(x) >= EXACT:
        raise Unsupported
    return int(x) if x.is_integer() and not excess(parts, divisor, x, 0.0, False) else x


def finite_sum(values: Any) -> Any:
    """Returns the exact sum of the finite values, and the ordinary sum of the others."""
    parts, others = expansion(), 0.0
    for x in values:
        if math.isfinite(x):
            add(parts, x)
            if parts and not math.isfinite(parts[-1]):
                raise Unsupported
        else:
            others += x
    return parts, others


def fsum(values: Any, _are_ints: bool) -> Any:
    parts, others = finite_sum(values)
    if math.isnan(others) and math.inf in values and -math.inf in values:
        raise ValueError
    return others or rounded(parts, 1.0, False)


def fmean(values: Any, are_ints: bool) -> Any:
    if not values:
        raise StatisticsError
    return fsum(values, are_ints) / len(values)


def mean(values: Any, are_ints: bool) -> Any:
    if not values:
        raise StatisticsError
    parts, others = finite_sum(values)
    return others if not are_ints and others else quotient(parts, float(len(values)), are_ints)


def spread(values: Any, lost: int) -> Any:
    """Returns the variance with `lost` fewer degrees of freedom, as an expansion and a divisor."""
    if len(values) <= lost:
        raise StatisticsError
    total, squares, result = expansion(), expansion(), expansion()
    for x in values:
        if x and not SQUARED_LEAST < abs(x) < SQUARED_MOST:
            raise Unsupported
        add(total, x)
        add_product(squares, x, x)
    for part in squares:
        add_product(result, part, float(len(values)))
    for a in total:
        for b in total:
            add_product(result, a, -b)
    return result, float(len(values) * (len(values) - lost))


def variance(values: Any, are_ints: bool, lost: int = 1) -> Any:
    parts, divisor = spread(values, lost)
    return quotient(parts, divisor, are_ints)


def pvariance(values: Any, are_ints: bool) -> Any:
    return variance(values, are_ints, 0)


def stdev(values: Any, _are_ints: bool, lost: int = 1) -> Any:
    parts, divisor = spread(values, lost)
    result = rounded(parts, divisor, ROUNDS_ROOTS_ONCE)
    return result if ROUNDS_ROOTS_ONCE else instruction("Sqrt", result)


def pstdev(values: Any, are_ints: bool) -> Any:
    return stdev(values, are_ints, 0)


def in_order(data: Any) -> Any:
    values = sorted(data)
    if not values:
        raise StatisticsError
    return values


def median(data: Any) -> Any:
    values = in_order(data)
    middle = len(values) // 2
    return values[middle] if len(values) % 2 else (values[middle - 1] + values[middle]) / 2


def median_low(data: Any) -> Any:
    values = in_order(data)
    return values[(len(values) - 1) // 2]


def median_high(data: Any) -> Any:
    values = in_order(data)
    return values[len(values) // 2]


def mode(data: Any) -> Any:
    counts = Counter(it for it in data)
    if not counts:
        raise StatisticsError
    return max(counts, key=counts.get)  # type: ignore[arg-type]


EXACT_STATISTICS = (fmean, mean, pstdev, pvariance, stdev, variance)
ORDER_STATISTICS = (median, median_high, median_low, mode)
