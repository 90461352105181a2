"""`bisect`, `heapq`, `itertools` and their relatives among the builtins, in the Python subset, as in `prelude`."""

import math
from typing import Any

from . import Unsupported, swap

HASH_MODULUS = 2**61 - 1


def product_modulo(a: int, b: int, modulus: int) -> Any:
    """Returns `a * b % modulus` for numbers that are not negative, without overflow."""


def bisection(items: Any, low: int, high: Any, is_before: Any) -> int:
    if low < 0:
        raise ValueError
    high = len(items) if high is None or high == -1 else high + 0
    while low < high:
        middle = (low + high) // 2
        low, high = (middle + 1, high) if is_before(items[middle]) else (low, middle)
    return low


def bisect_left(a: Any, x: Any, lo: int = 0, hi: Any = None, *, key: Any = None) -> int:
    return bisection(a, lo, hi, lambda it: (it if key is None else key(it)) < x)


def bisect_right(a: Any, x: Any, lo: int = 0, hi: Any = None, *, key: Any = None) -> int:
    return bisection(a, lo, hi, lambda it: not x < (it if key is None else key(it)))


def insort_left(a: Any, x: Any, lo: int = 0, hi: Any = None, *, key: Any = None) -> None:
    a.insert(bisect_left(a, x if key is None else key(x), lo, hi, key=key), x)


def insort_right(a: Any, x: Any, lo: int = 0, hi: Any = None, *, key: Any = None) -> None:
    a.insert(bisect_right(a, x if key is None else key(x), lo, hi, key=key), x)


def check_heap(heap: Any) -> None:
    if not isinstance(heap, list):
        raise TypeError


def rise(heap: Any, top: int, at: int) -> None:
    while at > top and heap[at] < heap[(at - 1) >> 1]:
        swap(heap, at, (at - 1) >> 1)
        at = (at - 1) >> 1


def sink(heap: Any, top: int) -> None:
    """As in CPython, the item goes down to a leaf and then rises, which decides the order of equal items."""
    at = top
    while (child := 2 * at + 1) < len(heap):
        if child + 1 < len(heap) and not heap[child] < heap[child + 1]:
            child += 1
        swap(heap, at, child)
        at = child
    rise(heap, top, at)


def heappush(heap: Any, item: Any, /) -> None:
    check_heap(heap)
    heap.append(item)
    rise(heap, 0, len(heap) - 1)


def heappop(heap: Any, /) -> Any:
    check_heap(heap)
    if not heap:
        raise IndexError
    swap(heap, 0, len(heap) - 1)
    least = heap.pop()
    sink(heap, 0)
    return least


def heapreplace(heap: Any, item: Any, /) -> Any:
    check_heap(heap)
    least = heap[0]
    heap[0] = item
    sink(heap, 0)
    return least


def heappushpop(heap: Any, item: Any, /) -> Any:
    check_heap(heap)
    return heapreplace(heap, item) if heap and heap[0] < item else item


def heapify(heap: Any, /) -> None:
    check_heap(heap)
    for top in reversed(range(len(heap) // 2)):
        sink(heap, top)


def nsmallest(n: int, iterable: Any, key: Any = None) -> Any:
    return sorted(islice(iterable, None if n > 0 else 0), key=key)[: max(n, 0)]


def nlargest(n: int, iterable: Any, key: Any = None) -> Any:
    return sorted(islice(iterable, None if n > 0 else 0), key=key, reverse=True)[: max(n, 0)]


def chain(*iterables: Any) -> Any:
    for items in iterables:
        yield from items


def from_iterable(iterables: Any, /) -> Any:
    for items in iterables:
        yield from items


def islice(items: Any, first: Any, /, *rest: Any) -> Any:
    start, stop = (first or 0, rest[0]) if rest else (0, first)
    step = 1 if len(rest) < 2 or rest[1] is None else rest[1]
    if start < 0 or stop is not None and stop < 0 or step < 1:
        raise ValueError
    return sliced(items, start | 0, stop, step | 0)


def sliced(items: Any, start: int, stop: Any, step: int) -> Any:
    """Takes no item beyond the last that it needs, because making one may have effects."""
    if stop == 0 and start == 0:
        return
    at = 0
    for item in items:
        if at >= start and (stop is None or at < stop) and (step == 1 or (at - start) % step == 0):
            yield item
        at += 1  # noqa: SIM113 (`enumerate` of a generator is written here too)
        if stop is not None and at >= start and at >= stop:
            return


def pairwise(items: Any, /) -> Any:
    last: Any
    has_last = False
    for item in items:
        if has_last:
            yield last, item  # noqa: F821
        last, has_last = item, True


def accumulate(iterable: Any, func: Any = None, *, initial: Any = None) -> Any:
    if has_total := initial is not None:
        total = initial
        yield total
    for item in iterable:
        total = item if not has_total else total + item if func is None else func(total, item)
        has_total = True
        yield total


def takewhile(predicate: Any, items: Any, /) -> Any:
    for item in items:
        if not predicate(item):
            return
        yield item


def dropwhile(predicate: Any, items: Any, /) -> Any:
    has_begun = False
    for item in items:
        if has_begun or not predicate(item):
            has_begun = True
            yield item


def repeat(item: Any, /, times: int) -> Any:
    for _ in range(times):
        yield item


def product(a: Any, b: Any, /) -> Any:
    firsts, seconds = list(a), list(b)
    for first in firsts:
        for second in seconds:
            yield first, second


def combinations(iterable: Any, r: int) -> Any:
    if r < 0:
        raise ValueError
    return extensions((), list(iterable), 0, r)


def extensions(chosen: Any, pool: Any, start: int, size: int) -> Any:
    if len(chosen) == size:
        yield chosen
        return
    for at, item in enumerate(pool):
        if at >= start:
            yield from extensions((*chosen, item), pool, at + 1, size)


def mapped(function: Any, items: Any, /, *others: Any) -> Any:
    for item in zip(items, *others) if others else items:
        yield function(*item) if others else function(item)


def filtered(predicate: Any, items: Any, /) -> Any:
    for item in items:
        if item if predicate is None else predicate(item):
            yield item


def numbered(items: Any, at: int) -> Any:
    for item in items:
        yield at, item
        at += 1


def reduce(function: Any, items: Any, /, *initial: Any) -> Any:
    if has_result := len(initial) > 0:
        (result,) = initial
    for item in items:
        result, has_result = function(result, item) if has_result else item, True
    if not has_result:
        raise TypeError
    return result


def hashed(number: int) -> Any:
    size = abs(number) % HASH_MODULUS
    return size if number >= 0 else -2 if size == 1 else -size


def power_modulo(base: int, exponent: int, modulus: int) -> Any:
    if modulus == 0 or exponent < 0 and math.gcd(base, modulus) != 1:
        raise ValueError
    if modulus < 0 or exponent < 0:
        raise Unsupported
    result, base = 1 % modulus, base % modulus
    while exponent:
        if exponent & 1:
            result = product_modulo(result, base, modulus)
        base, exponent = product_modulo(base, base, modulus), exponent >> 1
    return result


def delete_slice(items: Any, indices: Any, is_rising: bool) -> None:
    for at in reversed(indices) if is_rising else indices:
        items.pop(at)


def replace_slice(items: Any, indices: Any, start: int, new: Any) -> None:
    delete_slice(items, indices, True)
    for at, item in enumerate(new):
        items.insert(start + at, item)


def overwrite_slice(items: Any, indices: Any, is_extended: bool, new: Any) -> None:
    if len(new) != len(indices):
        if is_extended:
            raise ValueError
        raise Unsupported
    for at, item in zip(indices, new):
        items[at] = item


BISECT = (bisect_left, bisect_right, insort_left, insort_right)
HEAPQ = (heapify, heappop, heappush, heappushpop, heapreplace, nlargest, nsmallest)
ITERTOOLS = (accumulate, chain, combinations, dropwhile, islice, pairwise, product, repeat, takewhile)
