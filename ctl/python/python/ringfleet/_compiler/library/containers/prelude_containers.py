"""The methods and operators of containers that are written in the Python subset of handlers, as in `prelude`."""

import math
from datetime import datetime
from typing import Any

from ...prelude import Unsupported, index, sort, swap


def entries(table: Any) -> Any:
    """Returns the pairs of a dict, and any other iterable unchanged."""


def members(items: Any) -> Any:
    """Returns the iterable, which may be a set, for a loop whose result does not depend on the order."""


def merged(like: Any, *sources: Any) -> Any:
    """Returns a new container of the kind of `like`, with the items of these iterables."""


def snapshot(items: Any) -> Any:
    """Returns a copy, for a loop that may change the items. A generator is returned as it is."""


def first(items: Any) -> Any:
    for item in items:
        return item
    raise StopIteration


def first_or(items: Any, default: Any) -> Any:
    for item in items:
        return item
    return default


def fromkeys(like: Any, keys: Any, value: Any) -> Any:
    return merged(like, ((key, value) for key in keys))


def update(table: Any, other: Any) -> None:
    for key, value in entries(other):
        table[key] = value


def dict_union(a: Any, b: Any) -> Any:
    return merged(a, entries(a), entries(b))


def dicts_equal(a: Any, b: Any) -> bool:
    return len(a) == len(b) and all(key in b and b.get(key) == value for key, value in entries(a))


def ordered_dicts_equal(a: Any, b: Any) -> bool:
    return len(a) == len(b) and all(x == y for x, y in zip(entries(a), entries(b)))


def count(counter: Any, items: Any, sign: int) -> None:
    for item in items:
        counter[item] += sign


def add_counts(counter: Any, other: Any, sign: int) -> None:
    for key, number in entries(other):
        counter[key] += sign * number


def total(counter: Any, /) -> Any:
    return sum(counter.values())


def if_present(items: Any, is_dict: bool) -> Any:
    """Yields the items or the entries of an optional container."""
    if items is not None:
        yield from items.items() if is_dict else items


def most_common(counter: Any, /, n: Any = None) -> Any:
    result = list(counter.items())
    sort(result, key=lambda item: item[1], reverse=True)
    if n is not None:
        for _ in range(len(result)):
            if len(result) > n:
                result.pop()
    return result


def counters_equal(a: Any, b: Any) -> bool:
    return all(b.get(key, 0) == n for key, n in entries(a)) and all(a.get(key, 0) == n for key, n in entries(b))


def counter_sum(a: Any, b: Any) -> Any:
    return merged(
        a,
        ((key, n + b.get(key, 0)) for key, n in entries(a) if n + b.get(key, 0) > 0),
        ((key, n) for key, n in entries(b) if key not in a and n > 0),
    )


def counter_difference(a: Any, b: Any) -> Any:
    return merged(
        a,
        ((key, n - b.get(key, 0)) for key, n in entries(a) if n > b.get(key, 0)),
        ((key, 0 - n) for key, n in entries(b) if key not in a and n < 0),
    )


def counter_union(a: Any, b: Any) -> Any:
    return merged(
        a,
        ((key, max(n, b.get(key, 0))) for key, n in entries(a) if n > 0 or b.get(key, 0) > 0),
        ((key, n) for key, n in entries(b) if key not in a and n > 0),
    )


def counter_intersection(a: Any, b: Any) -> Any:
    return merged(a, ((key, min(n, b.get(key, 0))) for key, n in entries(a) if n > 0 and b.get(key, 0) > 0))


def counter_signed(a: Any, sign: int) -> Any:
    return merged(a, ((key, sign * n) for key, n in entries(a) if sign * n > 0))


def is_included(a: Any, b: Any) -> bool:
    return all(n <= b.get(key, 0) for key, n in entries(a)) and all(a.get(key, 0) <= n for key, n in entries(b))


def is_properly_included(a: Any, b: Any) -> bool:
    return is_included(a, b) and not counters_equal(a, b)


def keep_positive(counter: Any) -> None:
    for key in [key for key, n in counter.items() if not n > 0]:
        del counter[key]


def counter_sum_update(counter: Any, other: Any) -> None:
    add_counts(counter, other, 1)
    keep_positive(counter)


def counter_difference_update(counter: Any, other: Any) -> None:
    add_counts(counter, other, -1)
    keep_positive(counter)


def counter_union_update(counter: Any, other: Any) -> None:
    for key, n in entries(other):
        if n > counter.get(key, 0):
            counter[key] = n
    keep_positive(counter)


def counter_intersection_update(counter: Any, other: Any) -> None:
    for key, n in counter.items():
        if other.get(key, 0) < n:
            counter[key] = other.get(key, 0)
    keep_positive(counter)


def is_subset(a: Any, b: Any) -> bool:
    return all(member in b for member in members(a))


def is_superset(a: Any, b: Any) -> bool:
    return is_subset(b, a)


def is_proper_subset(a: Any, b: Any) -> bool:
    return len(a) < len(b) and is_subset(a, b)


def is_disjoint(a: Any, b: Any) -> bool:
    return not any(member in b for member in members(a))


def sets_equal(a: Any, b: Any) -> bool:
    return len(a) == len(b) and is_subset(a, b)


def union(a: Any, b: Any) -> Any:
    return merged(set(), members(a), members(b))


def are_alike(a: Any, b: Any) -> bool:
    """Whether two equal members cannot be told apart by the sign of a zero or by an offset."""
    if isinstance(a, tuple):
        return all(are_alike(x, y) for x, y in zip(a, b))
    if isinstance(a, datetime):
        return bool(a.utcoffset() == b.utcoffset())
    return not isinstance(a, float) or math.copysign(1, a) == math.copysign(1, b)


def shares(other: Any, member: Any) -> bool:
    """`member in other`. Which of two equal members an intersection keeps is a detail of CPython."""
    if not isinstance(member, (float, tuple, datetime)):
        return member in other
    for it in members(other):
        if it == member:
            if not are_alike(member, it):
                raise Unsupported
            return True
    return False


def intersection(a: Any, b: Any) -> Any:
    return {member for member in members(a) if shares(b, member)}


def difference(a: Any, b: Any) -> Any:
    return {member for member in members(a) if member not in b}


def symmetric_difference(a: Any, b: Any) -> Any:
    return merged(set(), (it for it in members(a) if it not in b), (it for it in members(b) if it not in a))


def union_update(subject: Any, other: Any) -> None:
    for member in members(other):
        subject.add(member)


def intersection_update(subject: Any, other: Any) -> None:
    for member in [it for it in members(subject) if not shares(other, it)]:
        subject.discard(member)


def difference_update(subject: Any, other: Any) -> None:
    for member in snapshot(members(other)):
        subject.discard(member)


def symmetric_difference_update(subject: Any, other: Any) -> None:
    new = [it for it in members(other) if it not in subject]
    difference_update(subject, other)
    union_update(subject, new)


def concatenated(a: Any, b: Any) -> Any:
    return merged(a, a, b)


def extendleft(items: Any, more: Any, /) -> None:
    for item in snapshot(more):
        items.appendleft(item)


def remove(items: Any, wanted: Any, /) -> None:
    del items[index(items, wanted)]


def reverse_part(items: Any, start: int, end: int) -> None:
    for at in range(min(end - start, len(items)) // 2):
        swap(items, start + at, end - 1 - at)


def rotate(items: Any, steps: int) -> None:
    if len(items) > 1:
        cut = steps % len(items)
        reverse_part(items, 0, len(items))
        reverse_part(items, 0, cut)
        reverse_part(items, cut, len(items))
