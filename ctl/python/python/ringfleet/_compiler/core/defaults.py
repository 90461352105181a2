"""Checks that a default is a constant. A package holds one value of it, where CPython runs a factory for each object."""

from __future__ import annotations

import dataclasses
import functools
import random
import sys
import threading
from collections import deque
from collections.abc import Callable
from typing import Any

from ..._layouts.arrays import is_array
from ..._layouts.checks import checked, default_of
from ..._layouts.types import Layout, RecordType, encode, within

# A factory with two equally likely results passes once in 2**31 times.
_TRIALS = 32
_CLOCKS = ("now", "today", "utcnow")


def _has_own_factory(it: dataclasses.Field[Any]) -> bool:
    """Returns whether the user wrote the field's factory. The decorators make those of other fields."""
    factory = it.default_factory
    function = factory.func if isinstance(factory, functools.partial) else factory
    return factory is not dataclasses.MISSING and not str(getattr(function, "__module__", "")).startswith("ringfleet.")


def _is_outside_input(function: Any) -> bool:
    """Returns whether a built-in function reads a clock or the system's entropy."""
    name, module = getattr(function, "__name__", ""), getattr(function, "__module__", None)
    if module == "time":
        return name.removesuffix("_ns") in ("time", "monotonic", "perf_counter", "process_time", "clock_gettime")
    is_date = getattr(getattr(function, "__self__", None), "__module__", None) == "datetime"
    return name in _CLOCKS and is_date or name == "urandom"


def _reads_outside_input(make: Callable[[], object]) -> bool:
    """Runs `make` under a profiler, because a coarse clock gives the same value many times.

    It runs in a thread of its own, so that the caller's profiler stays in place.
    """
    called: list[object] = []

    def run() -> None:
        sys.setprofile(lambda _, event, function: called.append(function) if event == "c_call" else None)
        try:
            make()
        finally:
            sys.setprofile(None)

    thread = threading.Thread(target=run)
    thread.start()
    thread.join()
    return any(map(_is_outside_input, called))


def _runs_user_code(it: dataclasses.Field[Any], ty: Layout) -> bool:
    records = (part.cls for part in within(ty) if type(part) is RecordType)
    return any(map(_has_own_factory, [it, *(field for cls in records for field in dataclasses.fields(cls))]))


def is_constant(it: dataclasses.Field[Any], ty: Layout) -> bool:
    """Returns whether a field's default is always the same. Raises what its factory or its check raises."""
    if not _runs_user_code(it, ty):
        return True
    before = random.getstate()
    values = {encode(ty, checked(ty, default_of(it), it.name)) for _ in range(_TRIALS)}
    is_drawn = random.getstate() != before
    return len(values) == 1 and not is_drawn and not _reads_outside_input(lambda: default_of(it))


def makes_a_constant(factory: Callable[[], object]) -> bool:
    """Returns whether a defaultdict's factory always gives the same value."""
    before = random.getstate()
    values = {repr(factory()) for _ in range(_TRIALS)}
    return len(values) == 1 and random.getstate() == before and not _reads_outside_input(factory)


def shares_a_list(it: dataclasses.Field[Any]) -> bool:
    """Returns whether the user's factory gives one list, container or array twice, in one default or in two."""
    if not _has_own_factory(it):
        return False
    seen, left = dict[int, object](), [default_of(it), default_of(it)]
    while left:
        if is_array(value := left.pop()):
            # A view shares the numbers of its base.
            value = value if value.base is None else value.base
        if is_array(value) or isinstance(value, list | dict | set | deque):
            if id(value) in seen:
                return True
            seen[id(value)] = value
            left += () if is_array(value) else value.values() if isinstance(value, dict) else value
    return False
