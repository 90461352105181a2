"""More functions of `math`, written in the Python subset of handlers. Like those of `prelude`, they are inlined.

They use only the IR's correctly rounded operations and the library's `exp`, `log`, `sin` and `cos`, so every device
gives the same bits. A name that ends in `low` is the rounding error of its partner.
"""

import math
from typing import Any

from . import instruction, library, polynomial

_LN_2 = 0.6931471805599453
_ATAN_HALF, _ATAN_HALF_LOW = 0.4636476090008061, 2.2698777452961687e-17
_PI_LOW = 1.2246467991473532e-16
# 2 / sqrt(pi) - 1
_ERF_SLOPE = 0.1283791670955126
# Scaling by these is exact, and keeps squares and residuals in range.
_UP, _DOWN = 2.0**600, 2.0**-600

# Taylor series, each without its leading terms.
_ATAN = tuple((-1) ** n / (2 * n + 1) for n in range(1, 17))
_EXPM1 = tuple(1 / math.factorial(n) for n in range(2, 20))
_SINH = tuple(1 / math.factorial(2 * n + 1) for n in range(1, 10))
_ERF = tuple((-1) ** n / (math.factorial(n) * (2 * n + 1)) * (1 + _ERF_SLOPE) for n in range(1, 19))
# The Chebyshev interpolant of `exp(x * x) * erfc(x) * (1 + 2 * x)` for x from 0.5 to 28, in powers of (x - 4) / (x + 4).
_ERFC = (
    1.2329951186255526,
    -0.13962111684056253,
    0.015379652102619027,
    0.0680970542546948,
    -0.10103906603625375,
    0.09373283499828751,
    -0.06633036581360713,
    0.03716751553818893,
    -0.01619773403826592,
    0.0050319699756138135,
    -0.0007577734486762808,
    -0.00019925671345040716,
    0.00015062249512264785,
    -2.4398983809134553e-05,
    -1.12247322473501e-05,
    5.7086428044048145e-06,
    2.9955790685567077e-07,
    -8.22559563206072e-07,
    6.702452833728971e-08,
    1.0568025135820959e-07,
    -1.2224048303152388e-08,
    -1.0476718674668371e-08,
)


def _fma(a: float, b: float, c: float) -> Any:
    return instruction("Fma", a, b, c)


def _quotient(a: float, b: float) -> Any:
    """`a / b`, without the check for zero."""
    return instruction("Div", a, b)


def _finite(result: float, x: float) -> float:
    if math.isinf(result) and math.isfinite(x):
        raise OverflowError
    return result


def radians(x: float, /) -> float:
    return x * (math.pi / 180.0)


def degrees(x: float, /) -> float:
    return x * (180.0 / math.pi)


def tan(x: float, /) -> Any:
    return _quotient(math.sin(x), library("cos", x))


def _angle(y: float, x: float, nudge: float) -> Any:
    """Returns the angle of a point with `y >= 0`, plus `nudge`. The point is not 0, and has a finite coordinate."""
    is_steep = y > abs(x)
    small, large = (abs(x), y) if is_steep else (y, abs(x))
    scale = _DOWN if large > 1e200 else _UP if large < 1e-50 else 1.0
    small, large = (small * scale, large * scale) if large < math.inf else (0.0, 1.0)
    # atan(t) = atan(c) + atan((t - c) / (1 + t * c)), where c is 0, 1/2 or 1, so that the numerator is exact.
    if small < 0.3 * large:
        centre, base, low = 0.0, 0.0, 0.0
    elif small < 0.72 * large:
        centre, base, low = 0.5, _ATAN_HALF, _ATAN_HALF_LOW
    else:
        centre, base, low = 1.0, math.pi / 4, _PI_LOW / 4
    above, below = small - centre * large, large + centre * small
    ratio = _quotient(above, below)
    below_low = centre * small - (below - large)
    low += _quotient(_fma(-ratio, below, above) - ratio * below_low, below) * _fma(-ratio, ratio, 1.0)
    square = ratio * ratio
    angle = base + ratio
    low = _fma(ratio * square, polynomial(square, _ATAN), low + (ratio - (angle - base)))
    # The angle so far is that to the nearest axis.
    half_turns = 0.5 if is_steep else 1.0 if x < 0.0 else 0.0
    sign = -1.0 if is_steep != (x < 0.0) else 1.0
    axis = half_turns * math.pi
    result = axis + sign * angle
    return result + (sign * angle - (result - axis) + (sign * low + half_turns * _PI_LOW + nudge))


def atan(x: float, /) -> Any:
    return x if math.isnan(x) else math.copysign(_angle(abs(x), 1.0, 0.0), x)


def atan2(y: float, x: float, /) -> Any:
    if math.isnan(x) or math.isnan(y):
        return math.nan
    size = abs(y)
    if size == 0.0:
        x = math.copysign(1.0, x)
    elif math.isinf(x) and math.isinf(y):
        size, x = 1.0, math.copysign(1.0, x)
    return math.copysign(_angle(size, x, 0.0), y)


def _other_leg(x: float) -> Any:
    """Returns `sqrt(1 - x * x)` and its rounding error."""
    if abs(x) > 1.0:
        raise ValueError
    square = x * x
    rest = 1.0 - square
    low = (1.0 - rest) - square - _fma(x, x, -square)
    root = instruction("Sqrt", rest + low)
    return root, _quotient(_fma(-root, root, rest) + low, 2.0 * root) if root > 0.0 else 0.0


def asin(x: float, /) -> Any:
    leg, low = _other_leg(x)
    return x if math.isnan(x) else math.copysign(_angle(abs(x), leg, -abs(x) * low), x)


def acos(x: float, /) -> Any:
    leg, low = _other_leg(x)
    return x if math.isnan(x) else _angle(leg, x, x * low)


def _expm1(x: float) -> Any:
    return _fma(x * x, polynomial(x, _EXPM1), x) if abs(x) < 1.0 else library("exp", x) - 1.0


def expm1(x: float, /) -> Any:
    return math.copysign(_finite(_expm1(x), x), x)


def _half_exp(x: float, sign: float) -> Any:
    """Returns `(exp(x) + sign * exp(-x)) / 2` for `x >= 0`, also where `exp(x)` alone would overflow."""
    power = library("exp", 0.5 * x if x > 709.0 else x)
    return _finite(0.5 * power * power if x > 709.0 else 0.5 * (power + _quotient(sign, power)), x)


def sinh(x: float, /) -> Any:
    size = abs(x)
    square = size * size
    return math.copysign(
        _fma(size * square, polynomial(square, _SINH), size) if size < 1.0 else _half_exp(size, -1.0), x
    )


def cosh(x: float, /) -> Any:
    return _half_exp(abs(x), 1.0)


def tanh(x: float, /) -> Any:
    less = _expm1(2.0 * abs(x))
    return math.copysign(_quotient(less, less + 2.0) if less < 2.0 else 1.0 - _quotient(2.0, less + 2.0), x)


def _log_of_sum(x: float, large: float) -> Any:
    """Returns `log(2 * large)` if `large` is so large that 1 does not count, and else `log(1 + x)` for `x >= 0`."""
    if large > 1e9:
        return library("log", large) + _LN_2
    total = 1.0 + x
    return library("log", total) + _quotient(x - (total - 1.0), total)


def asinh(x: float, /) -> Any:
    size = abs(x)
    more = _quotient(size * size, 1.0 + instruction("Sqrt", _fma(size, size, 1.0)))
    return math.copysign(_log_of_sum(size + more, size), x)


def acosh(x: float, /) -> Any:
    if x < 1.0:
        raise ValueError
    less = x - 1.0
    return _log_of_sum(less + instruction("Sqrt", _fma(less, less, 2.0 * less)), x)


def atanh(x: float, /) -> Any:
    size = abs(x)
    if size >= 1.0:
        raise ValueError
    return math.copysign(0.5 * _log_of_sum(_fma(2.0 * size, _quotient(size, 1.0 - size), 2.0 * size), 0.0), x)


def _erf_series(x: float) -> Any:
    square = x * x
    return _fma(x, _fma(square, polynomial(square, _ERF), _ERF_SLOPE), x)


def _erfc_tail(x: float) -> Any:
    """Returns `erfc(x)` for `x >= 0.5`."""
    if x > 28.0:
        return 0.0
    square = x * x
    factor = _quotient(polynomial(_quotient(x - 4.0, x + 4.0), _ERFC), _fma(2.0, x, 1.0))
    return library("exp", -square) * _fma(-factor, _fma(x, x, -square), factor)


def erf(x: float, /) -> Any:
    return _erf_series(x) if abs(x) < 1.0 else math.copysign(1.0 - _erfc_tail(abs(x)), x)


def erfc(x: float, /) -> Any:
    if abs(x) < 0.5:
        return 1.0 - _erf_series(x)
    tail = _erfc_tail(abs(x))
    return 2.0 - tail if x < 0.0 else tail


def hypot(coordinates: Any) -> Any:
    """Sums the squares in twice the precision, and corrects the root by one step of Newton's method."""
    largest = 0.0
    for it in coordinates:
        largest = max(largest, math.fabs(it))
    scale = _DOWN if largest > 1e100 else _UP if largest < 1e-100 else 1.0
    total = low = 0.0
    for it in coordinates:
        x = float(it) * scale
        square = x * x
        more = total + square
        part = more - total
        low += _fma(x, x, -square) + ((total - (more - part)) + (square - part))
        total = more
    if math.isinf(largest):
        return largest
    root = instruction("Sqrt", total)
    return _quotient(root + _quotient(_fma(-root, root, total) + low, 2.0 * root), scale) if root > 0.0 else root


def isclose(a: float, b: float, *, rel_tol: float = 1e-9, abs_tol: float = 0.0) -> bool:
    if rel_tol < 0.0 or abs_tol < 0.0:
        raise ValueError
    if a == b or math.isinf(a) or math.isinf(b):
        return a == b
    gap = abs(a - b)
    return gap <= abs(rel_tol * a) or gap <= abs(rel_tol * b) or gap <= abs_tol


def gcd(integers: Any) -> Any:
    result = 0
    for it in integers:
        other = abs(it)
        while other:
            result, other = other, result % other
    return result


def isqrt(n: int, /) -> Any:
    if n < 0:
        raise ValueError
    # The rounded root is never too small, and at most 1 too large.
    root = int(instruction("Sqrt", n))
    return root - 1 if root and root > n // root else root


def prod(items: Any, /, *, start: Any = 1) -> Any:
    for item in items:
        start = start * item
    return start


# These take floats only, so their arguments are converted first.
OF_FLOATS = (
    acos,
    acosh,
    asin,
    asinh,
    atan,
    atan2,
    atanh,
    cosh,
    degrees,
    erf,
    erfc,
    expm1,
    isclose,
    radians,
    sinh,
    tan,
    tanh,
)
