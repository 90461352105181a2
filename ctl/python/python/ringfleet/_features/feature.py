"""One feature, and the inputs that an event gives it."""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import cached_property

from .columns import Schema
from .functions import Filter, Function, constant
from .signatures import digest, stable_digest


@dataclass(frozen=True, eq=False)
class Input:
    """What a part gets of each row. Its `type` is that of its field, which is empty unless the row passes `where`.

    With `deleted`, it is empty for the rows that pass that. Without a column it is 1.
    """

    schema: Schema
    type: str
    column: str | Function | None = None
    where: Filter | None = None
    deleted: Filter | None = None

    @cached_property
    def signature(self) -> str:
        return digest(*self._described("signature"))

    @cached_property
    def identity(self) -> str:
        return stable_digest(*self._described("identity"))

    def _described(self, hash_name: str) -> tuple[object, ...]:
        parts = (self.column, self.where, self.deleted)
        return self.schema.name, self.type, [getattr(it, hash_name, it) for it in parts]

    @property
    def is_plain(self) -> bool:
        """Whether it is a column as it is, or as a float."""
        is_computed = isinstance(self.column, Function) or self.type in ("item", "flag")
        return not (is_computed or self.where or self.deleted)

    def reads(self) -> list[str]:
        names = [self.column] if isinstance(self.column, str) else []
        users = (it for it in (self.column, self.where, self.deleted) if it is not None and not isinstance(it, str))
        return list(dict.fromkeys(names + [name for it in users for name in it.reads(self.schema.columns)]))


@dataclass(frozen=True, eq=False)
class Feature:
    """What a feature is computed from. Give it a name with `features[name] = feature`.

    Attributes:
        kind: The method that has made it, such as "mean" or "latest", or "derived" for a function.
        stream: The name of the stream or table whose rows it counts.
        by: The columns of those rows that are its key.
        on: The columns of the answered stream by which it is looked up.
        column: The column that it summarises, or None for a function or for whole rows.
        window_ms: The length of its window, or the `max_age` of a latest value.
        lag_ms: How long before the event that window ends.
        closed: Which ends of the window count.
        capacity: Up to how many events of a key it is exact.
        step_ms: The width of its buckets, if it has those instead.
        nth: Which of the latest values it is.
        default: What it is instead of missing.

    Examples:
        >>> features = rf.Features("cards")
        >>> paid = features.stream("paid", time="at_ms", schema={"key": int, "cents": float})
        >>> features["weekly"] = paid.groupby("key").rolling("7d").sum("cents")
        >>> features["weekly"].kind, features["weekly"].window_ms
        ('sum', 604800000)
    """

    kind: str
    stream: str | None = None
    by: tuple[str, ...] = ()
    on: tuple[str, ...] = ()
    column: str | None = None
    window_ms: int | None = None
    lag_ms: int = 0
    closed: str = "right"
    capacity: int | None = None
    step_ms: int | None = None
    nth: int = 1
    default: object = None
    # The value, and for a latest value the filter.
    _inputs: tuple[Input, ...] = field(default=(), repr=False)
    _function: Function | None = field(default=None, repr=False)
    _type: str = field(default="float", repr=False)

    @property
    def _is_window(self) -> bool:
        return self.kind not in ("latest", "time_since_last", "derived")

    @cached_property
    def _signature(self) -> str:
        """Features with the same one have the same values."""
        return digest(*self._described(), [it.signature for it in self._inputs])

    @cached_property
    def _identity(self) -> str:
        """As `_signature`, but the same with every version of Python."""
        return stable_digest(*self._described(), [it.identity for it in self._inputs])

    def _described(self) -> tuple[object, ...]:
        window = (self.window_ms, self.lag_ms, self.closed, self.capacity, self.step_ms, self.nth)
        return self.kind, self.stream, self.by, self.on, window, constant(self.default, self._type, "`default`")
