"""Gives the columns of a user's rows their declared types, and finds the rows that cannot have them."""

from __future__ import annotations

import re
import warnings
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from typing import Any, TypeAlias

from .._client.reading import Input
from .._convert import is_a
from .._errors import InvalidError
from .batches import batches_of
from .columns import NANOS, Schema, capacity

OnSkip: TypeAlias = Callable[[dict[str, Any]], object] | None
_MISSING = ("", "na", "n/a", "nan", "nat", "null", "none")
_BOOLS = dict.fromkeys(("true", "t", "yes", "y", "1", "1.0"), True) | dict.fromkeys(
    ("false", "f", "no", "n", "0", "0.0"), False
)
_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
_NANOS_MAX = 2**63 - 1
# A few rows say nothing about their source.
_JUDGED_ROWS_MIN = 20


class Skips:
    """Reports the bad rows of one input."""

    def __init__(self, stream: str, on_skip: OnSkip) -> None:
        self._stream, self._on_skip, self._count, self._first = stream, on_skip, 0, ""

    def add(self, first_row: int, causes: dict[int, str]) -> None:
        for at, cause in sorted(causes.items()):
            self._count, self._first = self._count + 1, self._first or f"row {first_row + at}: {cause}"
            if self._on_skip:
                self._on_skip({"stream": self._stream, "row": first_row + at, "cause": cause})

    def end(self, rows: int) -> None:
        if self._count and not self._on_skip:
            said = f"{self._count:,} of {rows:,} rows of {self._stream!r} are bad"
            if 2 * self._count > rows >= _JUDGED_ROWS_MIN:
                raise InvalidError(f"{said}; pass `on_skip` to go on without them. The first is {self._first}")
            warnings.warn(f"{said} and were skipped; pass `on_skip` for all. The first is {self._first}", stacklevel=5)


def _whole(value: Any) -> int:
    number = Decimal(value.strip() if isinstance(value, str) else value)
    if number != number.to_integral_value() or not -(2**63) <= number < 2**63:
        raise ValueError
    return int(number)


def as_text(value: Any) -> str:
    if isinstance(value, float):
        # pandas makes floats of the integers beside a null. Larger ones have lost digits.
        return str(_whole(value if abs(value) < 2**53 else "NaN"))
    return value.decode() if isinstance(value, bytes) else str(value)


def _datetime(text: str) -> datetime:
    # Before Python 3.11, `fromisoformat` takes neither `Z` nor every number of digits.
    text = re.sub(r"\.(\d+)", lambda it: f".{it[1][:6]:0<6}", text.strip().replace("Z", "+00:00"))
    if not re.match(r"\d{4}-\d\d-\d\d($|[T ]\d\d:)", text):
        raise ValueError
    return datetime.fromisoformat(text)


def _nanos(text: str) -> int:
    time = _datetime(text)
    return _whole((time.replace(tzinfo=time.tzinfo or timezone.utc) - _EPOCH) // timedelta(microseconds=1) * 1000)


def _each(array: Any, parse: Callable[[Any], object], kind: Any, bad: dict[int, str], what: str) -> Any:
    """The slow way, for a batch that Arrow cannot convert as a whole."""
    import pyarrow

    values = array.to_pylist()
    for at, value in enumerate(values):
        try:
            is_missing = value is None or (parse is not as_text and str(value).strip().lower() in _MISSING)
            values[at] = None if is_missing else parse(value)
        except (ArithmeticError, KeyError, TypeError, ValueError):
            values[at] = None
            bad.setdefault(at, f"{what}, not {str(value)[:80]!r}")
    return pyarrow.array(values, kind)


def _is_text(array: Any) -> bool:
    return str(array.type) in ("string", "large_string", "string_view")


def _times(array: Any, name: str, bad: dict[int, str]) -> Any:
    """As timestamps, or as ISO 8601, which keeps each time's offset."""
    import pyarrow
    from pyarrow import types

    if types.is_timestamp(array.type):
        return array
    if types.is_date(array.type):
        return array.cast(pyarrow.timestamp("ms"))
    if array.null_count == len(array) and not _is_text(array):
        return pyarrow.nulls(len(array), pyarrow.timestamp("ms"))
    if not _is_text(array):
        raise InvalidError(
            f'the column {name!r} holds {array.type}, and no times; for numbers declare a unit, as in unit="s"'
        )
    array = array.cast(pyarrow.string())
    for zone in (None, "UTC"):
        with suppress(pyarrow.ArrowInvalid):
            array.cast(pyarrow.timestamp("ns", zone))
            return array
    return _each(array, lambda it: _datetime(it).isoformat(), pyarrow.string(), bad, f"{name!r} is a time in ISO 8601")


def _typed(array: Any, kind: str, name: str, bad: dict[int, str]) -> Any:
    import numpy
    import pyarrow
    from pyarrow import compute, types

    if kind == "datetime":
        return _times(array, name, bad)
    if types.is_floating(array.type) and kind != "float":
        array = compute.if_else(compute.is_nan(array), None, array)
    targets: dict[str, tuple[Any, Callable[[Any], object], str]] = {
        "float": (pyarrow.float64(), float, "a number"),
        "int": (pyarrow.int64(), _whole, "an integer of 64 bits"),
        "bool": (pyarrow.bool_(), lambda it: _BOOLS[str(it).strip().lower()], "a bool"),
        "date": (pyarrow.date32(), lambda it: date.fromisoformat(str(it)[:10]), "a date"),
    }
    target, parse, what = targets.get(kind, (pyarrow.string(), as_text, "a text"))
    if types.is_nested(array.type) or (types.is_temporal(array.type) and kind in ("float", "int", "bool")):
        raise InvalidError(f"the column {name!r} holds {array.type}, and is declared as {what}")
    # Arrow would take every other number for true, spell a float as one, and take a UUID's bytes for text.
    is_misread = kind == "bool" and not types.is_boolean(array.type)
    is_misread |= parse is as_text and (types.is_floating(array.type) or hasattr(array, "storage"))
    converted = None
    with suppress(pyarrow.ArrowInvalid, pyarrow.ArrowNotImplementedError):
        converted = None if is_misread else array.cast(target, safe=kind != "float")
    array = _each(array, parse, target, bad, f"{name!r} is {what}") if converted is None else converted
    if most := capacity(kind):
        for at in numpy.flatnonzero(compute.binary_length(array).fill_null(0).to_numpy() > most).tolist():
            bad.setdefault(at, f"{name!r} has over {most} bytes; declare it as rf.Bounded[str, N]")
    return array


def _unix_nanos(array: Any, name: str, unit: str | None, bad: dict[int, str]) -> tuple[Any, bool | None]:
    """A NumPy array, which is negative for a bad row, and whether the times have a zone, unless they are numbers."""
    import numpy
    import pyarrow
    from pyarrow import compute, types

    has_zone, is_number = (
        None,
        types.is_integer(array.type) or types.is_floating(array.type) or types.is_decimal(array.type),
    )
    if unit and _is_text(array):
        is_number = not compute.any(compute.match_substring_regex(array, r"^\s*\d{4}-\d\d-")).as_py()
    if unit and is_number:
        fractions: dict[int, str] = {}
        whole = None if unit == "s" and types.is_floating(array.type) else _typed(array, "int", name, fractions)
        if whole is None or (fractions and unit == "s"):
            seconds = _typed(array, "float", name, bad).fill_null(-1).to_numpy()
            # As the entry rounds them.
            ticks, nanos = numpy.rint(numpy.where(abs(seconds) < 1e12, seconds, -1) * 1e6).astype("int64"), 1000
        else:
            bad |= fractions
            ticks, nanos = whole.fill_null(-1).to_numpy(), NANOS[unit]
    elif _is_text(times := _times(array, name, bad)):
        has_zone = bool(compute.any(compute.match_substring_regex(times, r":.*[Z+-]")).as_py())
        try:
            whole = times.cast(pyarrow.timestamp("ns", "UTC" if has_zone else None)).cast(pyarrow.int64())
        except pyarrow.ArrowInvalid:
            whole = _each(times, _nanos, pyarrow.int64(), bad, f"{name!r} is a time before 2262")
        ticks, nanos = whole.fill_null(-1).to_numpy(), 1
    else:
        has_zone = None if types.is_date(array.type) else times.type.tz is not None
        ticks, nanos = times.cast(pyarrow.int64()).fill_null(-1).to_numpy(), NANOS[times.type.unit]
    is_bad = (ticks < 0) | (ticks > _NANOS_MAX // nanos)
    for at in numpy.flatnonzero(is_bad).tolist():
        cause = "no time from 1970 to 2262" + (f" in {unit}" if is_number else "")
        bad.setdefault(at, f"{name!r} is {cause if array[at].is_valid else 'null'}")
    return ticks * nanos, has_zone


@dataclass
class Rows:
    """One batch. `columns` and `nanos` have only the rows that are not `bad`; `whole` is the batch as it came."""

    first_row: int
    whole: Any
    columns: dict[str, Any]
    nanos: Any
    has_zone: bool | None
    bad: dict[int, str]

    @property
    def is_good(self) -> Any:
        import numpy

        mask = numpy.ones(len(self.whole), bool)
        mask[list(self.bad)] = False
        return mask

    def drop(self, causes: dict[int, str]) -> None:
        """`causes` are by the position among the good rows."""
        import numpy

        if causes:
            kept, places = numpy.ones(len(self.nanos), bool), numpy.flatnonzero(self.is_good)
            kept[list(causes)] = False
            self.columns, self.nanos = {name: it.filter(kept) for name, it in self.columns.items()}, self.nanos[kept]
            self.bad |= {int(places[at]): cause for at, cause in causes.items()}


class Source:
    """A user's rows for a stream: a table, paths or an `Input`."""

    def __init__(self, data: object, schema: Schema, time: str | None = None) -> None:
        given = data if isinstance(data, Input) else Input(data)  # type: ignore[arg-type]
        if given.key is not None or given.options.keys() - {"columns", "units"}:
            raise InvalidError("an `Input` for features takes only `time`, `columns` and `units`")
        self.data, self.schema, self.names = given.data, schema, dict(given.options.get("columns", {}))
        for name in self.names:
            schema.type_of(name)
        self.names[schema.time] = time or given.time or self.names.get(schema.time, schema.time)
        units = dict(given.options.get("units", {}))
        self._unit = units.pop(self.names[schema.time], None) or units.pop(schema.time, None)
        if units or self._unit not in (None, *NANOS):
            raise InvalidError(f'`units` gives the time {schema.time!r} one of "s", "ms", "us" and "ns"')
        if (suffix := self.names[schema.time].rpartition("_")[2]) in NANOS and self.names[schema.time] != schema.time:
            self._unit = self._unit or suffix

    @property
    def index(self) -> Any:
        return self.data.index if is_a(self.data, "pandas", "DataFrame") else None  # type: ignore[union-attr]

    def _column(self, batch: Any, name: str) -> Any:
        import pyarrow

        places = batch.schema.get_all_field_indices(theirs := self.names.get(name, name))
        if not batch.num_columns:
            return pyarrow.nulls(0)
        if len(places) != 1:
            raise InvalidError(
                f"the rows for {self.schema.name!r} have {len(places) or 'no'} columns named {theirs!r}; "
                f"name another with rf.Input(rows, columns={{{name!r}: column}})"
            )
        array = batch.column(places[0])
        return array.dictionary_decode() if pyarrow.types.is_dictionary(array.type) else array

    def _time(self, given: Any, nanos: Any, bad: dict[int, str]) -> Any:
        """The column of the time, as the stream declares it."""
        import pyarrow

        if unit := self.schema.unit:
            return pyarrow.array(nanos // 1000 / 1e6 if unit == "s" else nanos // NANOS[unit])
        return pyarrow.array(nanos, pyarrow.timestamp("ns")) if self._unit else _times(given, self.schema.time, bad)

    def read(self, required: Sequence[str], optional: Sequence[str] = (), *, is_whole: bool = False) -> Iterator[Rows]:
        """The rows have the columns of these names, and the `optional` ones that the source has."""
        time, first_row = self.schema.time, 0
        wanted = [self.names.get(it, it) for it in (time, *required, *optional)]
        for batch in batches_of(self.data, wanted, is_whole=is_whole):
            present = [it for it in optional if self.names.get(it, it) in batch.schema.names]
            names = list(dict.fromkeys([*required, *present]))
            bad: dict[int, str] = {}
            given = self._column(batch, time)
            nanos, has_zone = _unix_nanos(given, time, self._unit or self.schema.unit, bad)
            columns = {
                it: _typed(self._column(batch, it), self.schema.columns[it], it, bad) for it in names if it != time
            }
            columns |= {time: self._time(given, nanos, bad)} if time in names else {}
            rows = Rows(first_row, batch, columns, nanos, has_zone, {})
            rows.drop(bad)
            yield rows
            first_row += len(batch)
