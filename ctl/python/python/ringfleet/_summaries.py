"""Windows, sketches and alarms, as fields of an actor. Their code is that of `kernels/ir/src/summaries`, here and in handlers."""

from __future__ import annotations

import functools
import inspect
import operator
import struct
from collections.abc import Callable
from datetime import timedelta
from typing import Any, TypeAlias, TypeVar, cast

from . import _native
from ._errors import InvalidError
from ._layouts import U64, SummaryType, size, summary_type

Duration: TypeAlias = str | timedelta
_F = TypeVar("_F", bound=Callable[..., Any])


def duration_text(duration: Duration) -> str:
    if isinstance(duration, timedelta) and not duration % timedelta(milliseconds=1):
        return f"{duration // timedelta(milliseconds=1)}ms"
    return str(duration)


def _bits(value: Any, annotation: str) -> int:
    if annotation == "float":
        bits: int = struct.unpack("<Q", struct.pack("<d", value))[0]
        return bits
    if not 0 <= operator.index(value) <= U64.hi:
        raise OverflowError(f"{value} does not fit rf.u64")
    return operator.index(value)


def _method(stub: _F) -> _F:
    """Gives a method the body that its name has in the summary's kind."""
    signature = inspect.signature(stub)

    @functools.wraps(stub)
    def call(self: Summary, *arguments: Any, **keywords: Any) -> Any:
        bound = signature.bind(self, *arguments, **keywords)
        bound.apply_defaults()
        words = [_bits(it, signature.parameters[name].annotation) for name, it in list(bound.arguments.items())[1:]]
        self._state, bits = _native.summary_call(self._type.name, self._state, stub.__name__, words)
        number = struct.unpack("<d", struct.pack("<Q", bits))[0]
        return {"float": number, "int": bits, "bool": bool(bits), "None": None}[signature.return_annotation]

    return cast(_F, call)


# The stubs have no bodies.
# mypy: disable-error-code="empty-body"
class Summary:
    """Declare one with its settings as the default of a field: `spent: rf.Sliding = rf.Sliding("1h")`."""

    _type: SummaryType
    _state: bytes

    def __init__(self, **options: object) -> None:
        try:
            name = _native.summary_name([(name, str(value)) for name, value in options.items()])
        except ValueError as error:
            raise InvalidError(f"{type(self).__name__}: {error}") from None
        cls: type = type(self)
        self._type = summary_type(cls, name)
        self._state = bytes(size(self._type))

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Summary) and (self._type, self._state) == (other._type, other._state)

    def __deepcopy__(self, _: object) -> Summary:
        copy = object.__new__(type(self))
        vars(copy).update(vars(self))
        return copy

    def __repr__(self) -> str:
        return f"<ringfleet.{type(self).__name__} {self._type.name}>"

    @_method
    def reset(self) -> None:
        """Forgets everything."""


class _Window(Summary):
    @_method
    def add(self, at_ms: int, value: float = 1.0) -> bool:
        """Counts an event in its bucket. Returns False if it is too old for that. A value that is not finite is skipped."""

    @_method
    def count(self, at_ms: int) -> int:
        """The events in the window that ends with the bucket of this time."""

    @_method
    def sum(self, at_ms: int) -> float:
        """The sum of their values."""

    @_method
    def mean(self, at_ms: int) -> float:
        """Their mean, or NaN."""

    @_method
    def variance(self, at_ms: int) -> float:
        """Their sample variance, or NaN if there are fewer than two."""

    @_method
    def minimum(self, at_ms: int) -> float:
        """The least, or NaN."""

    @_method
    def maximum(self, at_ms: int) -> float:
        """The greatest, or NaN."""

    @_method
    def covers(self, at_ms: int) -> bool:
        """Whether it still has every bucket of the window at this time."""

    @_method
    def end_ms(self) -> int:
        """The end of the bucket of the latest event."""


class Sliding(_Window):
    """Statistics of the last `length` of event time, in steps of a bucket. It keeps older buckets for `lateness`."""

    def __init__(self, length: Duration, buckets: int = 12, *, lateness: Duration = "0s") -> None:
        super().__init__(sliding=duration_text(length), buckets=buckets, lateness=duration_text(lateness))


class Tumbling(_Window):
    """Statistics of periods of this `length`, counted from 1970. It keeps the last period, and older ones for `lateness`."""

    def __init__(self, length: Duration, *, lateness: Duration = "0s") -> None:
        super().__init__(tumbling=duration_text(length), lateness=duration_text(lateness))


class Decay(Summary):
    """A sum in which each value's weight halves every `half_life`."""

    def __init__(self, half_life: Duration) -> None:
        super().__init__(decay=duration_text(half_life))

    @_method
    def add(self, at_ms: int, value: float = 1.0) -> None:
        """Counts an event with the weight of its time. A value that is not finite is skipped."""

    @_method
    def sum(self, at_ms: int) -> float:
        """The weighted sum at this time, or at that of the latest event if that is later."""

    @_method
    def weight(self, at_ms: int) -> float:
        """The sum of the weights then: a count that fades."""

    @_method
    def mean(self) -> float:
        """The weighted mean, or NaN."""

    @_method
    def end_ms(self) -> int:
        """The time of the latest event."""


class Last(Summary):
    """The `size` latest values by event time."""

    def __init__(self, size: int) -> None:
        super().__init__(last=size)

    @_method
    def add(self, at_ms: int, value: float) -> bool:
        """Puts an event in its place. Returns False if it is older than all of a full list."""

    @_method
    def count(self) -> int:
        """How many it has."""

    @_method
    def value(self, age: int = 0) -> float:
        """The value with so many later ones, or NaN."""

    @_method
    def time_ms(self, age: int = 0) -> int:
        """Its time, or 0."""

    @_method
    def sum(self) -> float:
        """The sum of the values."""

    @_method
    def mean(self) -> float:
        """Their mean, or NaN."""


class Distinct(Summary):
    """The number of distinct items, with a standard error of `1.04 / sqrt(registers)`."""

    def __init__(self, registers: int = 256) -> None:
        super().__init__(distinct=registers)

    @_method
    def add(self, item: int) -> None:
        """Notes an item."""

    @_method
    def estimate(self) -> float:
        """About how many distinct items it has seen."""


class Quantiles(Summary):
    """The distribution of values from `low` to `high`. A quantile `x` is off by at most `error * (1 + abs(x))`."""

    def __init__(self, high: float, *, low: float = 0.0, error: float = 0.05) -> None:
        super().__init__(quantiles=high, low=low, error=error)

    @_method
    def add(self, value: float) -> bool:
        """Counts a value. Returns False if it is beyond the range. One that is not finite is skipped."""

    @_method
    def count(self) -> int:
        """How many values it has counted."""

    @_method
    def quantile(self, q: float) -> float:
        """About the least value that a share `q` of all do not exceed, or NaN."""


class Top(Summary):
    """The `size` heaviest keys. It has every key with more than `1 / size` of all weight."""

    def __init__(self, size: int) -> None:
        super().__init__(top=size)

    @_method
    def add(self, key: int, weight: int = 1) -> None:
        """Adds to the weight of a key."""

    @_method
    def count(self) -> int:
        """How many keys it has."""

    @_method
    def key(self, rank: int = 0) -> int:
        """The key with so many heavier ones, or 0."""

    @_method
    def weight(self, rank: int = 0) -> int:
        """At least its weight, or 0."""

    @_method
    def error(self, rank: int = 0) -> int:
        """The most by which that is too high."""

    @_method
    def estimate(self, key: int) -> int:
        """The weight of this key, or 0 if it is not among them."""


class Map(Summary):
    """A number for each of at most `size` keys."""

    def __init__(self, size: int) -> None:
        super().__init__(map=size)

    @_method
    def put(self, key: int, value: float) -> bool:
        """Sets the value of a key. Returns False, and changes nothing, if the key is new and the map is full."""

    @_method
    def add(self, key: int, amount: float = 1.0) -> bool:
        """Adds to the value of a key, which starts at 0. Returns as `put`."""

    @_method
    def lookup(self, key: int, absent: float = 0.0) -> float:
        """The value of a key, or `absent`."""

    @_method
    def has(self, key: int) -> bool:
        """Whether it has the key."""

    @_method
    def discard(self, key: int) -> bool:
        """Removes a key. Returns whether it was there."""

    @_method
    def count(self) -> int:
        """How many keys it has."""

    @_method
    def key(self, at: int) -> int:
        """The key with so many lower ones, or 0."""

    @_method
    def value(self, at: int) -> float:
        """Its value, or NaN."""


class Alarm(Summary):
    """A timer in event time. The handler of `rf.Watermark` asks whether it fires."""

    def __init__(self) -> None:
        super().__init__(alarm="")

    @_method
    def set(self, at_ms: int) -> None:
        """Sets it, in place of any other time."""

    @_method
    def set_earliest(self, at_ms: int) -> None:
        """Sets it, unless it is set to an earlier time."""

    @_method
    def set_latest(self, at_ms: int) -> None:
        """Sets it, unless it is set to a later time."""

    @_method
    def is_set(self) -> bool:
        """Whether it is set."""

    @_method
    def time_ms(self) -> int:
        """The time that it is set to, or 0."""

    @_method
    def fires(self, watermark_ms: int) -> bool:
        """Whether this watermark has reached its time. If so, it is no longer set."""
