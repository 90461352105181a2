"""What the generated actors call. It is compiled into their handlers, so it keeps to their subset of Python."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime, timedelta
from math import nan
from typing import Any

from .._actors.decorators import key_hash

# What a part does with a row. One from the PAST is of a history, and precedes the live rows of its time.
COUNT, READ, PAST = 1, 2, 4
# What the sender of an event wants: an answer, none, or an answer alone without counting it.
ASK, TELL, GET = 0, 1, 2
# The codes with which the entry fails for a bad event.
TOO_EARLY, TOO_FAR_AHEAD, FAILS_CHECK, BEFORE_UNTIL = 1, 2, 3, 4
CAUSES = {
    TOO_EARLY: "its time is before 1970",
    TOO_FAR_AHEAD: "its time is further ahead than `max_ahead`",
    FAILS_CHECK: "it fails the stream's `check`",
    BEFORE_UNTIL: "its time is before the history's `until`, which only reset=True changes",
}
# What a derived function may raise. The code of each is its position from 1.
ERRORS = ("ZeroDivisionError", "OverflowError", "ValueError", "LookupError", "TypeError", "AttributeError", "Exception")

_EPOCH = datetime(1970, 1, 1)
_MILLISECOND = timedelta(milliseconds=1)


def unix_ms(time: datetime) -> int:
    """A time without a zone counts as UTC."""
    return (time.replace(tzinfo=None) - _EPOCH - (time.utcoffset() or timedelta(0))) // _MILLISECOND


def number(value: Any) -> float:
    return nan if value is None else float(value)


def text_key(text: str) -> int:
    # A handler would take such a text for the hash that it spells.
    return key_hash("=" + text) if text.startswith("0x") and len(text) == 18 else key_hash(text)


def lane_of(hashed: int, lanes: int) -> int:
    return (((hashed * 0x9E37_79B9_7F4A_7C15) & 0xFFFF_FFFF_FFFF_FFFF) >> 32) % lanes


def text_item(text: str | None) -> int | None:
    # The prefix keeps a text that is empty or spells a hash apart.
    return None if text is None else key_hash("=" + text)


def integer_item(value: int | None) -> int | None:
    return None if value is None else value & 0xFFFF_FFFF_FFFF_FFFF


def position(categories: Sequence[str], text: str | None) -> float:
    """That of a category, or NaN for one that the model has not seen."""
    for at in range(len(categories)):
        if categories[at] == text:
            return float(at)
    return nan


def remember(rows: list[Any], depth: int, at_ms: int, mode: int, value: Any) -> None:
    """Keeps the latest values in order, each with twice its time, plus 1 if it is a live one."""
    order, at = 2 * at_ms + (0 if mode & PAST else 1), len(rows)
    while at > 0 and rows[at - 1][0] > order:
        at -= 1
    if len(rows) == depth:
        if at == 0:
            return
        del rows[0]
        at -= 1
    rows.insert(at, (order, value))


def known_at(rows: list[Any], at_ms: int) -> int:
    """How many of the remembered values are not from a later time."""
    count = len(rows)
    while count > 0 and rows[count - 1][0] // 2 > at_ms:
        count -= 1
    return count
