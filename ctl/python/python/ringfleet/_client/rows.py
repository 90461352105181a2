"""What has become of the rows of `tell_table` and `warm`."""

from __future__ import annotations

import json
import warnings
from typing import TypeAlias, TypeVar

from .. import _errors, _native
from .._row_counts import RowCounts
from .event_time import Timing
from .types import Table

# The call's number, its counts as JSON and in words, whether it has dropped most rows, the class and text of its error,
# and its warnings.
Ended: TypeAlias = tuple[int, str, str, bool, tuple[str, str] | None, list[str]]
_T = TypeVar("_T")


def warned(result: tuple[_T, list[str]]) -> _T:
    """Issues the warnings that come with the result of a call."""
    for text in result[1]:
        warnings.warn(text, stacklevel=3)
    return result[0]


def account(ended: Ended, timing: Timing | None = None, late: _native.Batches | None = None) -> RowCounts:
    """Passes late rows to `on_late`, and then raises the call's error, warns of dropped rows, or returns the counts."""
    number, counts, summary, has_dropped_most, failure, doubts = ended
    for doubt in doubts:
        warnings.warn(doubt, stacklevel=3)
    rows, terms = RowCounts(number), json.loads(counts)
    first_skipped = terms.pop("first_skipped", None)
    vars(rows).update(terms, summary=summary)
    if timing and timing.on_late and late:
        timing.on_late(Table(late))
    error: _errors.Error
    # Without a failure, these are the rows that the set has skipped.
    skipped = rows.dropped.get("handler_failed", 0)
    untimely, see = sum(rows.dropped.values()) - skipped, "the set's topic `.skipped` has the rows that faulted"
    see += f"; {first_skipped}" if first_skipped else ""
    if failure:
        name, text = failure
        error = getattr(_errors, name)(f"{text} ({summary})" if rows.read else text)
    elif has_dropped_most:
        advice = "sort them by time, raise `lateness`, or keep them with EventTime(on_late=...)"
        error = _errors.DroppedError(f"most rows were dropped: {summary}; {see if skipped > untimely else advice}")
    else:
        if skipped:
            warnings.warn(f"{skipped} of the rows were skipped; {see}", stacklevel=3)
        if untimely:
            warnings.warn(f"{untimely} rows were late and were not sent; EventTime(on_late=...) gets them", stacklevel=3)
        return rows
    error.rows = rows
    raise error
