"""Raises `ValueError` for the text that `fromisoformat` rejects in every supported CPython, as in `prelude`.

These checks pass whatever the most lenient version takes: 3.11 overlooks stray characters before a zone or after a NUL,
and 3.14 reads 24:00. `prelude_times.py` reads the forms on which the versions agree.
"""

from typing import Any

from ...prelude import byte_at, byte_count

PLUS, MINUS, POINT, COMMA, COLON, LETTER_W, LETTER_Z, DIGIT_ZERO = b"+-.,:WZ0"


def peek(text: str, at: int) -> Any:
    return byte_at(text, at) if at < byte_count(text) else 0


def require(holds: bool) -> None:
    if not holds:
        raise ValueError


def number_at(text: str, start: int, count: int) -> Any:
    number = 0
    for at in range(count):
        digit = peek(text, start + at) - DIGIT_ZERO
        require(0 <= digit <= 9)
        number = number * 10 + digit
    return number


def clock(text: str, start: int, end: int) -> Any:
    """Returns the digits `HHMMSS` of a time or an offset as a number, and whether the text ends after its fraction."""
    number, unit, at, has_colons = 0, 10_000, start, peek(text, start + 2) == COLON
    while unit:
        number, mark = number + number_at(text, at, 2) * unit, peek(text, at + 2)
        if at + 3 >= end:
            return number, mark == 0
        if mark in (POINT, COMMA):
            at += 3
            break
        require(mark == COLON or not has_colons)
        at, unit = at + 2 + has_colons, unit // 100
    least = min(end, at + 6)
    while 0 <= peek(text, at) - DIGIT_ZERO <= 9:
        at += 1
    require(at >= least)
    return number, peek(text, at) == 0


def checked_hour(text: str, start: int) -> Any:
    """Checks the time and the zone from `start` on."""
    size, zone = byte_count(text), start
    while zone < size and byte_at(text, zone) not in (PLUS, MINUS, LETTER_Z):
        zone += 1
    time, is_last = clock(text, start, zone)
    require(time <= 240_000 and time // 100 % 100 < 60 and time % 100 < 60)
    if peek(text, zone) == LETTER_Z:
        is_last = peek(text, zone + 1) == 0
    elif zone < size:
        offset, is_last = clock(text, zone + 1, size)
        require(offset // 10_000 * 3600 + offset // 100 % 100 * 60 + offset % 100 < 86_400)
    require(is_last)
    return time // 10_000


def check(text: str, has_time: bool, check_day: Any) -> None:
    """`check_day` raises for a year, month and day that the calendar lacks."""
    require(has_time or byte_count(text) in (7, 8, 10))
    year, dashes = number_at(text, 0, 4), int(peek(text, 4) == MINUS)
    if peek(text, 4 + dashes) == LETTER_W:
        require(1 <= number_at(text, 5 + dashes, 2) <= 53)
        return
    require(not dashes or peek(text, 7) == MINUS)
    month, day, end = number_at(text, 4 + dashes, 2), number_at(text, 6 + 2 * dashes, 2), 8 + 2 * dashes
    if has_time and end < byte_count(text):
        # Any one character stands between the date and the time.
        lead = byte_at(text, end)
        if checked_hour(text, end + 1 + (lead >= 0x80) + (lead >= 0xE0) + (lead >= 0xF0)) == 24:
            return
    check_day(year, month, day)
