"""The steps from a stream to a feature, named as in pandas: `stream.groupby(key).rolling(window).mean(column)`."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Literal, TypeAlias, final

from .._actors.summaries import Duration
from .._client.event_time import milliseconds
from .._errors import InvalidError
from .._layouts.key_types import TEXT_BYTES_MAX
from .columns import NUMBERS, Schema, capacity
from .feature import Feature, Input
from .functions import Filter, Function, Where, constant, filter_of
from .slots import CAPACITY_MAX

Value: TypeAlias = str | Callable[..., object]
_KEY_COLUMNS_MAX = 8
_INTEGER_BYTES_MAX = 20


def _names(given: str | Sequence[str]) -> tuple[str, ...]:
    if isinstance(given, str):
        return (given,)
    if not isinstance(given, list | tuple) or not 1 <= len(set(given)) == len(given) <= _KEY_COLUMNS_MAX:
        rule = f"a key is a column, or a list of up to {_KEY_COLUMNS_MAX} different ones, not {given!r}"
        raise InvalidError(rule + ("; for a feature over all rows, add a constant column" if given == [] else ""))
    return tuple(given)


def check_key(schema: Schema, columns: tuple[str, ...]) -> list[bool]:
    """Returns whether each column is text."""
    kinds = [schema.type_of(it) for it in columns]
    for column, kind in zip(columns, kinds, strict=True):
        if kind != "int" and not capacity(kind):
            raise InvalidError(f"the key {column!r} of {schema.name!r} is a {kind}; declare it as int or str")
    if sum((capacity(it) or _INTEGER_BYTES_MAX) + 1 for it in kinds) > TEXT_BYTES_MAX + 1:
        raise InvalidError(f"the key {columns} may exceed {TEXT_BYTES_MAX} bytes; declare shorter texts")
    return [kind != "int" for kind in kinds]


def _count(name: str, value: object, most: int, advice: str = "") -> int:
    if isinstance(value, bool) or not hasattr(value, "__index__") or not 1 <= value.__index__() <= most:
        raise InvalidError(f"`{name}` is from 1 to {most}, not {value!r}{advice}")
    return int(value.__index__())


def _length_ms(name: str, duration: Duration) -> int:
    if not (length_ms := milliseconds(duration)):
        raise InvalidError(f"`{name}` is at least a millisecond")
    return length_ms


def _refuse_lag(lag: object) -> None:
    if lag is not None:
        raise InvalidError(
            "only `rolling` takes a `lag`, since a deployment keeps just the last few rows of a key. Use a statistic of "
            "`rolling(window, lag=...)`, or add the lag to the rows' times, and hold each row back from `deploy` and "
            "`send` until its new time has come"
        )


@final
class FeatureStream:
    """Events or the changes of a table, from [`Features.stream`][ringfleet.Features.stream] or `Features.table`.

    Attributes:
        name: Its name.
        time: The column of its times.
        unit: What those count, if they are numbers.
        columns: The names of its columns.

    See the example of [`FeatureGroup`][ringfleet.FeatureGroup].
    """

    def __init__(
        self, schema: Schema, check: Where | None, key: str | Sequence[str] | None = None, deleted: Where | None = None
    ) -> None:
        self.name, self.time, self.unit, self.columns = schema.name, schema.time, schema.unit, list(schema.columns)
        self._schema, self._check, self._deleted = schema, filter_of(check, schema), filter_of(deleted, schema)
        self._key = () if key is None else self.groupby(key).by

    def __repr__(self) -> str:
        return f"<ringfleet.FeatureStream {self.name!r}>"

    def groupby(self, by: str | Sequence[str], *, on: str | Sequence[str] | None = None) -> FeatureGroup:
        """Returns the rows by key. A row whose key is null or empty counts under none, and gets missing features.

        Args:
            by: A column of type `int` or `str`, or a list of several.
            on: The columns of the answered stream by which the features are looked up; by default those of `by`. An event
                counts before it looks up others, so if both keys are equal, `latest` sees the event itself.

        Raises:
            InvalidError: There is no such column, or it cannot be a key.

        See the example of [`FeatureGroup`][ringfleet.FeatureGroup].
        """
        check_key(self._schema, _names(by))
        return FeatureGroup(self, _names(by), _names(by if on is None else on))

    def latest(
        self, column: Value, *, max_age: Duration | None = None, default: object = None, lag: None = None
    ) -> Feature:
        """Returns a column of a table's latest row. It is short for `groupby(key).latest(...)`.

        A deployment keeps the 4 rows of a key with the latest times. An event older than all of them gets the default.

        Args:
            column: The column, or a function of the row that gives a number.
            max_age: An older row counts as absent.
            default: The value instead of a null, and of a row that is absent or deleted.
            lag: Refused, as by [`FeatureGroup.latest`][ringfleet.FeatureGroup.latest].

        Raises:
            InvalidError: This is no table, or it has no such column.

        See the example of [`Features.table`][ringfleet.Features.table].
        """
        if not self._key:
            raise InvalidError(f"{self.name!r} is no table; write `groupby(key).latest(column)`")
        return self.groupby(self._key).latest(column, max_age=max_age, default=default, lag=lag)

    def _input(self, column: Value | None, kind: str, where: Filter | None) -> Input:
        given = column if column is None or isinstance(column, str) else Function(column)
        found = Input(self._schema, kind, given, where, self._deleted)
        found.reads()
        return found


@final
class FeatureGroup:
    """The rows of a stream by key, from [`FeatureStream.groupby`][ringfleet.FeatureStream.groupby].

    A filter, `where`, is a dict such as `{"status": "declined", "country": ["DE", "FR"]}`, or a function of the row.
    In every function a null float is NaN, for which `is None` holds too.

    Attributes:
        by: The columns of the key.
        on: The columns by which the answered stream looks it up.

    Examples:
        >>> features = rf.Features("cards")
        >>> paid = features.stream("paid", time="at_ms", schema={"key": int, "cents": float})
        >>> card = paid.groupby("key")
        >>> features["large"] = card.rolling("1h", where=lambda row: row.cents > 100).count()
        >>> features["previous"] = card.latest("cents", default=0)
        >>> features["pause"] = card.time_since_last()
        >>> features.training_set({paid: payments}).to_pandas()[features.names]
           large  previous  pause
        0    1.0       0.0    NaN
        1    0.0       0.0    NaN
        2    1.0     250.0    2.0
    """

    def __init__(self, stream: FeatureStream, by: tuple[str, ...], on: tuple[str, ...]) -> None:
        self.by, self.on, self._stream = by, on, stream

    def rolling(
        self,
        window: Duration,
        *,
        lag: Duration = "0s",
        closed: Literal["right", "left", "both", "neither"] = "right",
        where: Where | None = None,
        capacity: int = 200,
        step: Duration | None = None,
    ) -> FeatureWindow:
        """Returns a window of time that ends at each event, and includes it.

        Args:
            window: Its length, such as "7d", "90min" or a `timedelta`, in whole milliseconds.
            lag: How long before the event it ends, for rows that become known late.
            closed: Which of its ends count, as in pandas. "left" leaves out the event and all of its millisecond,
                except that buckets end with the whole bucket of the millisecond before.
            where: Only these rows count.
            capacity: It is a [`Rolling`][ringfleet.Rolling], which is exact while a key has at most so many rows from
                the window's start to the event, and approximate beyond. Each takes 16 bytes; at most 240.
            step: Keep [`Buckets`][ringfleet.Buckets] of this width instead, for keys with many rows. The window then
                begins at the edge of a bucket, and with a `lag` also ends at one.

        Raises:
            InvalidError: An argument is outside these rules.
        """
        if closed not in ("right", "left", "both", "neither"):
            raise InvalidError(f'`closed` is "right", "left", "both" or "neither", not {closed!r}')
        most = _count("capacity", capacity, CAPACITY_MAX, '; for more rows, keep buckets, as with step="1h"')
        sizes = (most, None) if step is None else (None, _length_ms("step", step))
        edges = (_length_ms("window", window), milliseconds(lag), closed)
        shape = Feature("count", self._stream.name, self.by, self.on, None, *edges, *sizes)
        return FeatureWindow(self._stream, shape, filter_of(where, self._stream._schema))

    def latest(
        self,
        column: Value,
        *,
        nth: int = 1,
        where: Where | None = None,
        max_age: Duration | None = None,
        default: object = None,
        lag: None = None,
    ) -> Feature:
        """Returns a column of the latest row, even if it is null there. An event does not see itself.

        A deployment keeps the `nth` + 3 rows of a key with the latest times, even if those are still to come. So an
        event that arrives behind more than 3 later rows gets the default, unlike in a training set.

        Args:
            column: A column of any type, or a function of the row that gives a number.
            nth: 2 is the row before the latest, and so on.
            where: Of a stream, only these rows count. Of a table, every change applies, and a deletion or a row that
                fails the filter counts as absent. For the last row that passed, declare the changes as a stream.
            max_age: An older row counts as absent.
            default: The value instead of a null, and of a row that is absent or deleted.
            lag: Refused. Add it to the rows' times, and give a deployment each row only once its new time has come.

        Raises:
            InvalidError: There is no such column, or `default` does not fit it.
        """
        _refuse_lag(lag)
        stream, name = self._stream, column if isinstance(column, str) else None
        kind = "float" if name is None else stream._schema.type_of(name)
        kind = {"time": "datetime", "seconds": "float", "ticks": "int"}.get(kind, kind)
        constant(default, kind, "`default`")
        return Feature(
            "latest",
            stream.name,
            self.by,
            self.on,
            name,
            window_ms=None if max_age is None else _length_ms("max_age", max_age),
            nth=_count("nth", nth, 200),
            default=default,
            _inputs=self._remembered(column, kind, where),
            _type=kind,
        )

    def time_since_last(self, *, where: Where | None = None, default: float | None = None, lag: None = None) -> Feature:
        """Returns the seconds since the latest row. An event does not see itself, and rows are kept as for `latest`.

        Args:
            where: As for `latest`.
            default: The value if there is none, or if it is deleted.
            lag: Refused, as by `latest`.
        """
        _refuse_lag(lag)
        constant(default, "float", "`default`")
        inputs = self._remembered(None, "float", where)
        return Feature("time_since_last", self._stream.name, self.by, self.on, default=default, _inputs=inputs)

    def _remembered(self, column: Value | None, kind: str, where: Where | None) -> tuple[Input, ...]:
        """The value, and a flag if only some rows are remembered. Each row of a table replaces the one before."""
        stream, passes = self._stream, filter_of(where, self._stream._schema)
        if stream._key or passes is None:
            return (stream._input(column, kind, passes),)
        return stream._input(column, kind, None), Input(stream._schema, "flag", where=passes)


@final
class FeatureWindow:
    """A window for each key, from [`FeatureGroup.rolling`][ringfleet.FeatureGroup.rolling].

    Each statistic is a float. It takes a column of numbers or a function of the row, and skips nulls, NaN and
    infinities. Statistics of one key, column and filter share their memory. A wrong column raises `InvalidError`.

    Attributes:
        window_ms: Its length.

    Examples:
        >>> features = rf.Features("cards")
        >>> paid = features.stream("paid", time="at_ms", schema={"key": int, "cents": float})
        >>> hour = paid.groupby("key").rolling("1h")
        >>> features["count"], features["kinds"] = hour.count(), hour.nunique("cents")
        >>> features["sum"], features["mean"] = hour.sum("cents"), hour.mean(lambda cents: cents / 100)
        >>> features["var"], features["std"] = hour.var("cents"), hour.std("cents", default=0)
        >>> features["min"], features["max"] = hour.min("cents"), hour.max("cents")
        >>> features.training_set({paid: payments}).to_pandas()[features.names].round(1)
           count  kinds    sum  mean      var    std    min    max
        0    1.0    1.0  250.0   2.5      NaN    0.0  250.0  250.0
        1    1.0    1.0   90.0   0.9      NaN    0.0   90.0   90.0
        2    2.0    2.0  300.0   1.5  20000.0  141.4   50.0  250.0
    """

    def __init__(self, stream: FeatureStream, shape: Feature, where: Filter | None) -> None:
        self.window_ms, self._stream, self._shape, self._where = shape.window_ms, stream, shape, where

    def _feature(self, kind: str, column: Value | None, default: float | None = None) -> Feature:
        name = column if isinstance(column, str) else None
        held = "float" if name is None else self._stream._schema.type_of(name)
        if column is None and kind != "count":
            raise InvalidError(f"`{kind}` needs a column")
        if kind == "nunique" and self._shape.step_ms:
            raise InvalidError("buckets have no distinct count; leave out `step`")
        is_item = kind == "nunique" and (held == "int" or capacity(held) > 0)
        if held not in NUMBERS and not is_item and kind != "count":
            raise InvalidError(f"the column {name!r} holds no numbers, so it has no `{kind}`")
        constant(default, "float", "`default`")
        value = self._stream._input(column, "item" if is_item else "float", self._where)
        return replace(self._shape, kind=kind, column=name, default=default, _inputs=(value,))

    def count(self, column: Value | None = None) -> Feature:
        """Returns the number of values, or of rows.

        Args:
            column: By default every row counts, which takes the memory of another column.
        """
        return self._feature("count", column)

    def nunique(self, column: Value) -> Feature:
        """Returns the number of different values.

        Args:
            column: Numbers or text.
        """
        return self._feature("nunique", column)

    def sum(self, column: Value, *, default: float | None = 0.0) -> Feature:
        """Returns the sum.

        Args:
            column: The values.
            default: That of an empty window. None is missing, as in SQL.
        """
        return self._feature("sum", column, default)

    def mean(self, column: Value, *, default: float | None = None) -> Feature:
        """Returns the mean.

        Args:
            column: The values.
            default: That of an empty window.
        """
        return self._feature("mean", column, default)

    def var(self, column: Value, *, default: float | None = None) -> Feature:
        """Returns the sample variance.

        Args:
            column: The values.
            default: That of fewer than two.
        """
        return self._feature("var", column, default)

    def std(self, column: Value, *, default: float | None = None) -> Feature:
        """Returns the sample standard deviation.

        Args:
            column: The values.
            default: That of fewer than two.
        """
        return self._feature("std", column, default)

    def min(self, column: Value, *, default: float | None = None) -> Feature:
        """Returns the least value.

        Args:
            column: The values.
            default: That of an empty window.
        """
        return self._feature("min", column, default)

    def max(self, column: Value, *, default: float | None = None) -> Feature:
        """Returns the greatest value.

        Args:
            column: The values.
            default: That of an empty window.
        """
        return self._feature("max", column, default)
