"""Gives parts their history: all of it to a stream's first ones, and to later ones what they have missed.

Each lane notes each stream's *cut* when a wave of parts begins: its latest time, and how many events had that time. The
parts count live from there, so the history gives them the rows before that time, and so many of that time.
"""

from __future__ import annotations

import time
import warnings
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, TypeAlias

from .. import _history
from .._errors import InvalidError
from .._progress import metered
from .._reading import Reading
from .._rows import account
from .batches import batch_of, columns_of, is_in_memory, reader_of
from .checksums import Checksums
from .cleaning import OnSkip, Source
from .computing import Step
from .definition import Definition, stream_name
from .entry_code import choose_lane
from .part_code import row_name
from .plan import Loaded, Part, Plan
from .prepared import NANOS, OWN, Prepared, compare_times, key_form, key_names, keyed_rows
from .status import clocks_of
from .steps import COUNT, PAST

if TYPE_CHECKING:
    from .._blocking import Connection

_MEMORY_MIB = 32
_LANE = f"{OWN}lane"
# The latest time of some rows, and how many have it.
_End: TypeAlias = tuple[int, int]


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
            ends[name], ahead_ms = int(read.nanos[0]) // 10**6, definition.max_ahead_ms
            if ahead_ms is not None and ends[name] > time.time_ns() // 10**6 + ahead_ms:
                raise InvalidError(
                    f"`until` is {_shown(ends[name])}, further ahead than `max_ahead`; no event of {name!r} would count before then"
                )
        return History(rows, ends, on_skip, accept_gap)

    def check(self, parts: list[Part]) -> None:
        for part in parts:
            if part.stream not in self.rows and not self.accept_gap:
                raise InvalidError(
                    f"the history has no rows for {part.stream!r}; pass an empty table if there are none"
                )


def _times_and_lanes(batch: Any) -> tuple[Any, Any]:
    import numpy

    lanes = batch[_LANE].to_numpy() if _LANE in batch.schema.names else numpy.zeros(len(batch), "int64")
    return batch[NANOS].cast("int64").to_numpy() // 10**6, lanes


def _before(prepared: Prepared, ends: list[_End]) -> Iterator[Any]:
    """Each lane's rows before its end, and the first so many of that time."""
    import numpy

    ends_ms, ties = numpy.array(ends).T
    for batch in prepared.rows:
        times, lanes = _times_and_lanes(batch)
        is_kept, tied = times < ends_ms[lanes], numpy.flatnonzero(times == ends_ms[lanes])
        for lane in numpy.unique(lanes[tied]):
            own = tied[lanes[tied] == lane][: ties[lane]]
            is_kept[own], ties[lane] = True, ties[lane] - len(own)
        yield batch if is_kept.all() else batch.filter(is_kept)


def _ends(batches: Iterable[Any], count: int) -> list[_End]:
    """Those of so many lanes."""
    import numpy

    latest, ties = numpy.zeros((2, count), "int64")
    for times, lanes in map(_times_and_lanes, batches):
        before = latest.copy()
        numpy.maximum.at(latest, lanes, times)
        ties = ties * (latest == before) + numpy.bincount(lanes[times == latest[lanes]], minlength=count)
    return list(zip(latest.tolist(), ties.tolist(), strict=True))


def _cut(clock: Mapping[str, int], loaded: Loaded, lane: int) -> _End:
    ends = [(clock["cut_ms"], clock["cut_ties"]), (loaded.latest_ms, loaded.ties[lane] if loaded.ties else 0)]
    return max(ends)[0], sum(ties for end_ms, ties in ends if end_ms == max(ends)[0])


def _check_ties(prepared: Prepared, cuts: list[_End]) -> None:
    """Only their order tells which rows of a cut's time came before it."""
    import numpy

    last_ms, is_sorted = 0, True
    for times, _ in map(_times_and_lanes, prepared.rows):
        is_sorted &= bool((numpy.diff(times, prepend=last_ms) >= 0).all())
        last_ms = times[-1] if len(times) else last_ms
    whole = [(end_ms, 2**62 if ties else 0) for end_ms, ties in cuts]
    if not is_sorted and sum(map(len, _before(prepared, whole))) > sum(map(len, _before(prepared, cuts))):
        warnings.warn(
            f"the new features began amid the events of {prepared.name!r} at {_shown(max(cuts)[0])}, and its history is not "
            "sorted; unless it has those in the order in which they were sent, some are absent and others count twice",
            stacklevel=6,
        )


def _shown(time_ms: int) -> str:
    import numpy

    return f"{numpy.datetime64(time_ms, 'ms')} UTC"


def _prepared(
    definition: Definition, plan: Plan, name: str, parts: list[Part], history: History, checksums: Checksums
) -> Prepared:
    stream, ahead_ms = definition.streams[name], definition.max_ahead_ms
    source, keys = Source(history.rows[name], stream._schema), [it for part in parts for it in part.by]
    room = float("inf") if is_in_memory(source.data) else _MEMORY_MIB << 20
    lane = []
    if column := plan.lane_columns.get(name):
        lane = [Step(_LANE, "int", [column], lambda _, target, values: choose_lane(plan, name, target, values))]
    prepared = Prepared(source, definition.inputs(name).values(), stream._check, keys, room, more=lane)
    for rows in prepared.read(
        history.on_skip, before_nanos=None if ahead_ms is None else time.time_ns() + ahead_ms * 10**6
    ):
        checksums.add(rows)
    return prepared


def _checksums(definition: Definition, plan: Plan, name: str, history: History) -> Checksums:
    """Those of the rows that a first history gives, or has given."""
    loaded = plan.loaded.get(name, Loaded())
    before_ms = loaded.latest_ms + 1 if loaded.rows else history.until.get(name, 2**62)
    return Checksums(definition.streams[name]._schema, before_ms)


def _is_corrected(loaded: Loaded, checksums: Checksums) -> bool:
    """With more rows, some may be late events that were sent live."""
    return checksums.rows == loaded.rows and any(
        checksums.sums.get(name, it) != it for name, it in loaded.checksums.items()
    )


def _warn_ignored(plan: Plan, history: History, different: list[str]) -> None:
    advice = "to start anew from it, deploy with reset=True"
    for name in different:
        warnings.warn(f"the features that have a history of {name!r} ignore this other one; {advice}", stacklevel=5)
    for name, until_ms in history.until.items():
        if until_ms != plan.loaded.get(name, Loaded()).until_ms:
            warnings.warn(f"`until` of {name!r} is ignored, since its first history has ended; {advice}", stacklevel=5)


def report_unused(cluster: Connection, definition: Definition, plan: Plan, history: History) -> None:
    """Warns unless a history that no part takes is the first one again, or that with the live events since."""
    different, quiet = [], replace(history, on_skip=lambda _: None)
    for name in (it for it in history.rows if any(part.stream == it for part in plan.parts)):
        loaded, checksums = plan.loaded.get(name, Loaded()), _checksums(definition, plan, name, history)
        rows = _prepared(definition, plan, name, [], quiet, checksums)
        count = sum(map(len, _before(rows, [(history.until.get(name, 2**62), 0)] * plan.lanes)))
        counted = loaded.rows + sum(it["events"] for it in clocks_of(cluster, plan, name))
        if checksums.rows < loaded.rows or count > counted or _is_corrected(loaded, checksums):
            different.append(name)
    _warn_ignored(plan, history, different)


def _warm(cluster: Connection, plan: Plan, part: Part, prepared: Prepared, ends: list[_End]) -> None:
    from pyarrow import compute

    def with_order(batch: Any) -> Any:
        # `warm` refuses times that are near the future or follow a long gap, which the entry's own guard may allow. So
        # it sorts by the unused ticket, which has the time at a thousandth of its scale.
        order = compute.divide(batch["at_ms"].cast("int64"), 1000).cast(batch["at_ms"].type)
        return batch_of(columns_of(batch) | {"ticket": order})

    rows = map(with_order, keyed_rows(_before(prepared, ends), part, part.by, COUNT | PAST))
    reading = Reading(row_name(part), reader_of(rows), key_names(part), {"units": {"ticket": "ms"}})
    settings = _history.settings(key_form(prepared, part.by), "ticket", None, _MEMORY_MIB)
    with metered(None) as meter:
        ended = cluster._native.warm(plan.set_of(part), [(reading, reading.source(None))], settings, meter).wait()
    account((*ended[:5], []))


def fill(
    cluster: Connection, definition: Definition, plan: Plan, parts: list[Part], history: History, *, is_served: bool
) -> dict[str, int] | str:
    """Notes in the plan that the parts are filled, and returns the number of rows before each cut.

    If the history does not fit, it sends nothing and returns why.
    """
    history.check(parts)
    if is_served and not parts:
        report_unused(cluster, definition, plan, history)
        return {}
    prepared, ends, counts, different = {}, {}, {}, []
    for name in dict.fromkeys(it.stream for it in parts if it.stream in history.rows):
        own = [it for it in parts if it.stream == name]
        checksums = _checksums(definition, plan, name, history)
        rows = prepared[name] = _prepared(definition, plan, name, own, history, checksums)
        clocks = clocks_of(cluster, plan, name) if is_served else [defaultdict[str, int](int)] * plan.lanes
        cuts = ends[name] = [_cut(it, plan.loaded.get(name, Loaded()), lane) for lane, it in enumerate(clocks)]
        if any(ties for _, ties in cuts) and any(it.is_pending for it in own):
            missed = [cut for cut, end in zip(cuts, _ends(rows.rows, plan.lanes), strict=True) if cut[1] and end < cut]
            if missed and not history.accept_gap:
                return (
                    f"the new features count the events of {name!r} from {_shown(max(missed)[0])} on, and its history lacks "
                    "some before that; call `warm` when it has them all, or with accept_gap=True"
                )
            _check_ties(rows, cuts)
            different += [name] if _is_corrected(plan.loaded.get(name, Loaded()), checksums) else []
            counts[name] = sum(map(len, _before(rows, cuts)))
            continue
        ends[name] = _ends(_before(rows, [(history.until.get(name, 2**62), 0)] * plan.lanes), plan.lanes)
        (latest_ms, is_filled), firsts = max(ends[name]), [it["first_ms"] for it in clocks if it["ties"]]
        if is_filled and firsts and latest_ms >= min(firsts):
            return (
                f"events of {name!r} have been sent from {_shown(min(firsts))} on, which its history might repeat; "
                "end that with `until`, or deploy with reset=True"
            )
        ties = [count if end_ms == latest_ms else 0 for end_ms, count in ends[name]]
        until_ms = history.until.get(name, plan.loaded.get(name, Loaded()).until_ms)
        plan.loaded[name] = Loaded(latest_ms, ties, until_ms, sum(map(len, _before(rows, ends[name]))), checksums.sums)
    compare_times({repr(name): it for name, it in prepared.items()})
    for part in parts:
        if part.stream in prepared:
            _warm(cluster, plan, part, prepared[part.stream], ends[part.stream])
    for part in (it for it in plan.parts if any(it.stream == filled.stream for filled in parts)):
        part.is_pending = part.is_empty = False
    taken = {name: it for name, it in history.until.items() if name in plan.loaded}
    _warn_ignored(plan, replace(history, until=taken), different)
    return counts


def compare_counts(cluster: Connection, plan: Plan, counts: Mapping[str, int]) -> None:
    """Warns if a history has not given new parts as many events as they have missed."""
    for name, count in counts.items():
        missed = plan.loaded.get(name, Loaded()).rows + sum(it["missed"] for it in clocks_of(cluster, plan, name))
        if count != missed:
            warnings.warn(
                f"the new features have got {count:,} events of {name!r} from the history, where the others have counted "
                f"{missed:,}; unless it was meant to begin at another time, late events are absent or count twice",
                stacklevel=5,
            )
