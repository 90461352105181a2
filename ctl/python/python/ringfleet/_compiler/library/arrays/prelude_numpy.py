"""NumPy's functions on numbers and arrays, in the Python subset of handlers, as in `prelude`."""

import math
from typing import Any

from ...prelude import Unsupported, instruction, is_float, library

# NumPy adds up to `BLOCK` floats in `LANES` partial sums. It halves a longer list, which 4,096 allow `DEPTH` times.
BLOCK, LANES, DEPTH = 128, 8, 6


def asarray(a: Any) -> Any:
    """Returns the array itself, or a new one of a sequence."""


def concatenate(parts: Any) -> Any:
    """Returns the rows of these arrays as one."""


def holds_floats(values: Any) -> Any:
    """Returns whether a list or an array is of floats."""


def rows(a: Any, axis: Any) -> Any:
    """Returns the array for the axis 0, and its numbers in one axis for None."""


def table(shape: Any, cell: Any) -> Any:
    """Returns a new array of what `cell` gives for each index."""


def vector(a: Any) -> Any:
    """Returns a new array of a sequence, which must have one axis."""


def zeros_like(a: Any, shape: Any) -> Any:
    """Returns zeroes of the array's dtype, in another shape."""


def zero(*arrays: Any) -> Any:
    """Returns 0 in the dtype of these arrays' products."""


def maximum(a: Any, b: Any, /) -> Any:
    """Gives a float if either is one, and NaN if either is."""
    if is_float(a) or is_float(b):
        return float(a) if a > b or math.isnan(a) else float(b)
    return max(a, b)


def minimum(a: Any, b: Any, /) -> Any:
    if is_float(a) or is_float(b):
        return float(a) if a < b or math.isnan(a) else float(b)
    return min(a, b)


def clip(x: Any, low: Any, high: Any, /) -> Any:
    x = x if low is None else maximum(low, x)
    return x if high is None else minimum(high, x)


def square(x: Any, /) -> Any:
    return x * x


def sign(x: Any, /) -> Any:
    result = (x > 0) - (x < 0)
    return result if not is_float(x) else x if math.isnan(x) else float(result)


def floor(x: float, /) -> Any:
    return instruction("Floor", x)


def ceil(x: float, /) -> Any:
    return instruction("Ceil", x)


def rounded(x: Any, decimals: int = 0, /) -> Any:
    """NumPy scales, rounds and scales back, which need not give the float nearest to the decimal."""
    if not 0 <= decimals <= 18 or abs(x) > 1e280 and math.isfinite(x):
        raise Unsupported
    return library("nearest", x * 10**decimals) / 10**decimals if is_float(x) else x


def isreal(_: Any, /) -> bool:
    return True


def sqrt(x: float, /) -> Any:
    return instruction("Sqrt", x)


def exp(x: float, /) -> Any:
    return library("exp", x)


def log(x: float, /) -> Any:
    return library("log", x) if x > 0 else -math.inf if x == 0 else math.nan


def power(a: Any, b: Any, /) -> Any:
    # NumPy raises for a negative power of an int, and may take `sqrt`, which differs for -0.0 and -inf.
    if b < 0 and not is_float(a) and not is_float(b) or b == 0.5 and math.copysign(1, a) < 0:
        raise Unsupported
    return a**b


def block_sum(values: Any, start: int, size: int) -> float:
    lanes, whole = [0.0] * LANES, size - size % LANES
    for at in range(whole):
        lanes[at % LANES] += values[start + at]
    result = ((lanes[0] + lanes[1]) + (lanes[2] + lanes[3])) + ((lanes[4] + lanes[5]) + (lanes[6] + lanes[7]))
    for at in range(whole, size):
        result += values[start + at]
    return result


def pairwise_sum(values: Any) -> float:
    """The recursion is a stack: each level has the size of its right half until that begins, and then its left sum."""
    if len(values) <= BLOCK:
        return block_sum(values, 0, len(values))
    rights, lefts = [0] * DEPTH, [0.0] * DEPTH
    start, size, depth = 0, len(values), 0
    while True:
        while size > BLOCK:
            half = size // (2 * LANES) * LANES
            rights[depth], size, depth = size - half, half, depth + 1
        result = block_sum(values, start, size)
        while depth and not rights[depth - 1]:
            depth -= 1
            result += lefts[depth]
        if not depth:
            return result
        start, size, rights[depth - 1], lefts[depth - 1] = start + size, rights[depth - 1], 0, result


def mean(values: Any, /) -> Any:
    return instruction("Div", pairwise_sum(values), len(values))


def var(values: Any, /, *, ddof: int = 0) -> Any:
    center = mean(values)
    return instruction("Div", pairwise_sum([(x - center) * (x - center) for x in values]), max(len(values) - ddof, 0))


def std(values: Any, /, *, ddof: int = 0) -> Any:
    return instruction("Sqrt", var(values, ddof=ddof))


def total(values: Any, /) -> Any:
    return pairwise_sum(values) if holds_floats(values) else sum(values)


def nanmean(values: Any, /) -> Any:
    known = pairwise_sum([0.0 if math.isnan(x) else x for x in values])
    return instruction("Div", known, sum(not math.isnan(x) for x in values))


def norm(values: Any, /) -> Any:
    squares = 0.0
    for x in values:
        squares += x * x
    return instruction("Sqrt", squares)


def every(values: Any, /) -> bool:
    return all(values)


def some(values: Any, /) -> bool:
    return any(values)


def count_nonzero(values: Any, /) -> int:
    return sum(x != 0 for x in values)


def extreme_at(values: Any, is_max: bool) -> int:
    """The first NaN is both the least and the greatest."""
    if not values:
        raise ValueError
    best = 0
    for at, x in enumerate(values):
        if x != x:  # noqa: PLR0124
            return at
        if x > values[best] if is_max else x < values[best]:
            best = at
    return best


def argmax(values: Any, /) -> int:
    return extreme_at(values, True)


def argmin(values: Any, /) -> int:
    return extreme_at(values, False)


def amax(values: Any, /) -> Any:
    return values[argmax(values)]


def amin(values: Any, /) -> Any:
    return values[argmin(values)]


def ptp(values: Any, /) -> Any:
    a = vector(values)
    return a.max() - a.min()


def median(values: Any, /) -> Any:
    if not values or any(math.isnan(x) for x in values):
        return math.nan
    ordered, middle = sorted(values), len(values) // 2
    return 0.0 + ordered[middle] if len(values) % 2 else (0.0 + ordered[middle - 1] + ordered[middle]) / 2


def quantile(values: Any, /, q: float) -> Any:
    """Interpolates from the nearer neighbour."""
    if not 0 <= q <= 1:
        raise ValueError
    if not values or any(math.isinf(x) for x in values):
        raise Unsupported
    if any(math.isnan(x) for x in values):
        return math.nan
    ordered, place = sorted(values), (len(values) - 1) * float(q)
    below, above, share = ordered[int(place)], ordered[min(int(place) + 1, len(values) - 1)], place - int(place)
    return below + (above - below) * share if share < 0.5 else above - (above - below) * (1 - share)


def percentile(values: Any, /, q: float) -> Any:
    return quantile(values, q / 100)


def average(a: Any, /, *, weights: Any = None) -> Any:
    if weights is None:
        return asarray(a).mean()
    a, weights = vector(a), vector(weights).astype(float)
    if len(a) != len(weights):
        raise TypeError
    if (scale := weights.sum()) == 0:
        raise ZeroDivisionError
    return (a * weights).sum() / scale


def inner(result: Any, size: int, term: Any) -> Any:
    for at in range(size):
        result += term(at)
    return result


def matmul(a: Any, b: Any, /) -> Any:
    a, b = asarray(a), asarray(b)
    if a.shape[-1] != len(b):
        raise ValueError
    start, size = zero(a, b), len(b)
    if a.ndim == b.ndim == 1:
        return inner(start, size, lambda k: a[k] * b[k])
    if a.ndim == 1:
        return table(b.shape[1], lambda j: inner(start, size, lambda k: a[k] * b[k, j]))
    if b.ndim == 1:
        return table(len(a), lambda i: inner(start, size, lambda k: a[i, k] * b[k]))
    return table((len(a), b.shape[1]), lambda i, j: inner(start, size, lambda k: a[i, k] * b[k, j]))


def outer(a: Any, b: Any, /) -> Any:
    return rows(a, None).reshape(-1, 1) * rows(b, None)


def eye(size: int, /) -> Any:
    return table((size, size), lambda i, j: float(i == j))


def append(a: Any, values: Any, /, axis: Any = None) -> Any:
    return concatenate((rows(a, axis), rows(values, axis)))


def insert(a: Any, place: int, value: Any, /, axis: Any = None) -> Any:
    a = rows(a, axis)
    if not -len(a) <= place <= len(a):
        raise IndexError
    place = place + len(a) if place < 0 else place
    blank = zeros_like(a, (1, *a.shape[1:]))
    result = concatenate((a, blank))
    result[place + 1 :] = a[place:]
    result[place] = value
    return result


def delete(a: Any, place: int, /, axis: Any = None) -> Any:
    a = rows(a, axis)
    if not -len(a) <= place < len(a):
        raise IndexError
    place = place + len(a) if place < 0 else place
    result = a[:-1].copy()
    result[place:] = a[place + 1 :]
    return result


def roll(a: Any, /, shift: int) -> Any:
    a = vector(a)
    return table(len(a), lambda at: a[(at - shift) % len(a)])


def diff(a: Any, /) -> Any:
    a = vector(a)
    return a[1:] - a[:-1]


def cumsum(a: Any, /) -> Any:
    result = rows(a, None) * 1
    for at in range(1, len(result)):
        result[at] += result[at - 1]
    return result


def sort(a: Any, /) -> Any:
    a = vector(a)
    ordered = sorted(a.tolist())
    return table(len(a), lambda at: ordered[at])


def searchsorted(a: Any, x: Any, /, side: str = "left") -> Any:
    """Where the array is not sorted, the result depends on NumPy's version."""
    a = vector(a)
    if math.isnan(x) or not (a[:-1] <= a[1:]).all() or (a != a).any() or side not in ("left", "right"):  # noqa: PLR0124
        raise Unsupported
    return (a < x if side == "left" else a <= x).sum()


def item(a: Any, /) -> Any:
    if a.size != 1:
        raise ValueError
    return a.flatten().tolist()[0]


OF_ARRAYS = (append, average, cumsum, delete, diff, eye, insert, matmul, outer, roll, searchsorted, sort)
