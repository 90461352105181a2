"""Gives parts their history: all of it to a stream's first ones, and to later ones what they have missed.

The entry notes each stream's *cut* when a wave of parts begins: its latest time, and how many events had that time. The
parts count live from there, so the history gives them the rows before that time, and so many of that time.
"""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from .. import _history
from .._errors import InvalidError
from .._progress import metered
from .._reading import Reading
from .._rows import account
from .batches import Spool, batch_of, columns_of, is_in_memory, reader_of
from .cleaning import OnSkip, Source
from .definition import Definition, stream_name
from .part_code import row_name
from .plan import Loaded, Part, Plan
from .prepared import NANOS, Prepared, compare_times, key_form, key_names, keyed_rows
from .status import clock_of
from .steps import COUNT, PAST

if TYPE_CHECKING:
    from .._blocking import Connection

_MEMORY_MIB = 32


@dataclass(frozen=True)
class History:
    """`until` has the end of some streams' histories, in milliseconds."""

    rows: dict[str, Any]
    until: dict[str, int]
    on_skip: OnSkip
    accept_gap: bool = False

    @staticmethod
    def of(
        definition: Definition, history: object, until: object, on_skip: OnSkip, accept_gap: bool = False
    ) -> History:
        import pyarrow

        ends, rows = {}, definition.by_stream(history)
        given = until if isinstance(until, Mapping) else dict.fromkeys(rows if until is not None else (), until)
        for stream, end in given.items():
            if (name := stream_name(stream)) not in rows:
                raise InvalidError(f"`until` names {name!r}, for which the history has no rows")
            schema = definition.streams[name]._schema
            read = next(Source(pyarrow.table({schema.time: [_history.time_text(end)]}), schema).read([]))
            if read.bad:
                raise InvalidError(f"`until`: {read.bad[0]}")
            ends[name] = int(read.nanos[0]) // 10**6
        return History(rows, ends, on_skip, accept_gap)

    def check(self, parts: list[Part]) -> None:
        for part in parts:
            if part.stream not in self.rows and not self.accept_gap:
                raise InvalidError(
                    f"the history has no rows for {part.stream!r}; pass an empty table if there are none"
                )


def _times_ms(batch: Any) -> Any:
    return batch[NANOS].cast("int64").to_numpy() // 10**6


def _before(prepared: Prepared, end_ms: int, ties: int) -> Iterator[Any]:
    """The rows before a time, and the first so many of that time."""
    import numpy

    for batch in prepared.rows:
        times = _times_ms(batch)
        is_kept, tied = times < end_ms, numpy.flatnonzero(times == end_ms)[:ties]
        is_kept[tied], ties = True, ties - len(tied)
        yield batch if is_kept.all() else batch.filter(is_kept)


def _end(batches: Spool | Iterator[Any]) -> tuple[int, int]:
    """The latest time, and its number of rows."""
    latest_ms = ties = 0
    for times in (_times_ms(it) for it in batches if len(it)):
        if times.max() > latest_ms:
            latest_ms, ties = int(times.max()), 0
        ties += int((times == latest_ms).sum())
    return latest_ms, ties


def _cut(clock: Mapping[str, int], loaded: Loaded) -> tuple[int, int]:
    ends = [(clock["cut_ms"], clock["cut_ties"]), (loaded.latest_ms, loaded.ties)]
    return max(ends)[0], sum(ties for end_ms, ties in ends if end_ms == max(ends)[0])


def _shown(time_ms: int) -> str:
    import numpy

    return f"{numpy.datetime64(time_ms, 'ms')} UTC"


def _prepared(definition: Definition, name: str, parts: list[Part], history: History) -> Prepared:
    stream, ahead_ms = definition.streams[name], definition.max_ahead_ms
    source, keys = Source(history.rows[name], stream._schema), [it for part in parts for it in part.by]
    room = float("inf") if is_in_memory(source.data) else _MEMORY_MIB << 20
    prepared = Prepared(source, definition.inputs(name).values(), stream._check, keys, room)
    for _ in prepared.read(
        history.on_skip, before_nanos=None if ahead_ms is None else time.time_ns() + ahead_ms * 10**6
    ):
        pass
    return prepared


def _warm(cluster: Connection, plan: Plan, part: Part, prepared: Prepared, end: tuple[int, int]) -> None:
    from pyarrow import compute

    def with_order(batch: Any) -> Any:
        # `warm` refuses times that are near the future or follow a long gap, which the entry's own guard may allow. So
        # it sorts by the unused ticket, which has the time at a thousandth of its scale.
        order = compute.divide(batch["at_ms"].cast("int64"), 1000).cast(batch["at_ms"].type)
        return batch_of(columns_of(batch) | {"ticket": order})

    rows = map(with_order, keyed_rows(_before(prepared, *end), part, part.by, COUNT | PAST))
    reading = Reading(row_name(part), reader_of(rows), key_names(part), {"units": {"ticket": "ms"}})
    settings = _history.settings(key_form(prepared, part.by), "ticket", None, _MEMORY_MIB)
    with metered(None) as meter:
        ended = cluster._native.warm(plan.set_of(part), [(reading, reading.source(None))], settings, meter).wait()
    account((*ended[:5], []))


def fill(
    cluster: Connection, definition: Definition, plan: Plan, parts: list[Part], history: History, *, is_served: bool
) -> str | None:
    """Notes in the plan that the parts are filled. If the history does not fit, it sends nothing and returns why."""
    history.check(parts)
    prepared, ends = {}, {}
    for name in dict.fromkeys(it.stream for it in parts if it.stream in history.rows):
        own = [it for it in parts if it.stream == name]
        rows = prepared[name] = _prepared(definition, name, own, history)
        clock = clock_of(cluster, plan, name) if is_served else defaultdict(int)
        ends[name] = _cut(clock, plan.loaded.get(name, Loaded()))
        if ends[name][1] and any(it.is_pending for it in own):
            if _end(rows.rows) < ends[name] and not history.accept_gap:
                return (
                    f"the new features count the events of {name!r} from {_shown(ends[name][0])} on, and its history lacks "
                    "some before that; call `warm` when it has them all, or with accept_gap=True"
                )
            continue
        ends[name] = _end(_before(rows, history.until.get(name, 2**62), 0))
        if clock["ties"] and ends[name][1] and ends[name][0] >= clock["first_ms"]:
            return (
                f"events of {name!r} have been sent from {_shown(clock['first_ms'])} on, which its history might repeat; "
                "end that with `until`, or deploy with reset=True"
            )
        plan.loaded[name] = Loaded(*ends[name], history.until.get(name, 0))
    compare_times({repr(name): it for name, it in prepared.items()})
    for part in parts:
        if part.stream in prepared:
            _warm(cluster, plan, part, prepared[part.stream], ends[part.stream])
    for part in (it for it in plan.parts if any(it.stream == filled.stream for filled in parts)):
        part.is_pending = part.is_empty = False
    return None
