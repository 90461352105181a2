"""The calendar and the arithmetic of times, in the Python subset of handlers, as in `prelude`.

A datetime's parts are its microseconds from 1970 in UTC, its offset in seconds, and whether it is naive. A date has its
days from 1970, a time its microseconds from midnight, a timedelta its microseconds, and a timezone its offset.
"""

import sys
from typing import Any

from ...prelude import Unsupported, byte_at, byte_count, catches, instruction, is_float
from . import prelude_iso

SECOND = 1_000_000
DAY_SECONDS = 86_400
DAY = DAY_SECONDS * SECOND
# The days from 1970 to the first and the last day of the calendar, and the same in microseconds.
FIRST_DAY, LAST_DAY = -719_162, 2_932_896
FIRST, LAST = FIRST_DAY * DAY, (LAST_DAY + 1) * DAY - 1
# The days in 400 years, and from 1 March of the year 0 to the calendar's first day.
ERA, MARCH = 146_097, 306
READS_Z = sys.version_info >= (3, 11)
PLUS, MINUS, POINT, COLON, LETTER_T, LETTER_Z, SPACE, DIGIT_ZERO = b"+-.:TZ 0"


# How much of `HH:MM:SS.ffffff` each `timespec` keeps.
CLOCK_SIZES = {"hours": 2, "minutes": 5, "seconds": 8, "milliseconds": 12, "microseconds": 15}


def make(kind: str, *numbers: Any) -> Any:
    """Returns the time with these parts."""


def parts(time: Any, kind: str) -> Any:
    """Returns the parts of a time, or its only part. Refuses a value of another kind."""


def aware(time: Any) -> Any:
    """Returns the instant of a datetime, and faults if that is naive."""


def is_date(time: Any) -> Any:
    """Returns whether a time is a date, and not a datetime."""


def is_time_of_day(time: Any) -> Any:
    """Returns whether a time is a `datetime.time`."""


def whole(number: Any) -> Any:
    """Returns an integer, and refuses a float."""


def narrowed(number: int, lo: int, hi: int) -> Any:
    """Returns an integer that is known to lie within these constants."""


def in_calendar(number: int, lo: int, hi: int) -> Any:
    if not lo <= number <= hi:
        raise OverflowError
    return narrowed(number, lo, hi)


def argument(number: Any, lo: int, hi: int) -> Any:
    if not -(2**31) <= whole(number) < 2**31:
        raise OverflowError
    if not lo <= number <= hi:
        raise ValueError
    return narrowed(number, lo, hi)


def new_date(days: int) -> Any:
    return make("date", in_calendar(days, FIRST_DAY, LAST_DAY))


def new_datetime(utc: int, offset: int, is_naive: bool) -> Any:
    in_calendar(utc + offset * SECOND, FIRST, LAST)
    return make("datetime", narrowed(utc, FIRST - DAY, LAST + DAY), offset, is_naive)


def stored_datetime(utc: int, offset: int, is_naive: bool) -> Any:
    return new_datetime(utc, in_calendar(offset * (not is_naive), 1 - DAY_SECONDS, DAY_SECONDS - 1), is_naive)


def wall_clock(time: Any) -> Any:
    """The microseconds from the calendar's start to a datetime, at its own offset, or from midnight to a time."""
    if is_time_of_day(time):
        return parts(time, "time")
    utc, offset, _ = parts(time, "datetime")
    return narrowed(utc + offset * SECOND, FIRST, LAST) - FIRST


def day_number(time: Any) -> Any:
    """The days from the calendar's start, which is a Monday."""
    if is_date(time):
        return narrowed(parts(time, "date"), FIRST_DAY, LAST_DAY) - FIRST_DAY
    return wall_clock(time) // DAY


def calendar(time: Any) -> Any:
    return year_month_day(day_number(time))


def year_month_day(number: int) -> Any:
    """Years are counted from March here, so that a leap day is the last of its year."""
    era, day = divmod(number + MARCH, ERA)
    year = narrowed(day - day // 1460 + day // 36_524 - day // (ERA - 1), 0, 400 * 365 - 1) // 365
    day = narrowed(day - (365 * year + year // 4 - year // 100), 0, 365)
    month = (5 * day + 2) // 153
    day = narrowed(day - (153 * month + 2) // 5, 0, 30)
    return narrowed(400 * era + year + (month >= 10), 1, 9999), (month + 2) % 12 + 1, day + 1


def days_from_1970(year: Any, month: Any, day: Any) -> Any:
    year, month = argument(year, 1, 9999), argument(month, 1, 12)
    is_leap = year % 4 == 0 and (year % 100 != 0 or year % 400 == 0)
    if argument(day, 1, 31) > (28 + is_leap if month == 2 else 30 + (month + month // 8) % 2):
        raise ValueError
    year -= month <= 2
    days = 365 * year + year // 4 - year // 100 + year // 400 + (153 * ((month + 9) % 12) + 2) // 5 + day - 1
    return narrowed(days - MARCH + FIRST_DAY, FIRST_DAY, LAST_DAY)


def date(year: Any, month: Any, day: Any) -> Any:
    return make("date", days_from_1970(year, month, day))


def datetime(
    year: Any,
    month: Any,
    day: Any,
    hour: Any = 0,
    minute: Any = 0,
    second: Any = 0,
    microsecond: Any = 0,
    tzinfo: Any = None,
) -> Any:
    days = days_from_1970(year, month, day)
    seconds = argument(hour, 0, 23) * 3600 + argument(minute, 0, 59) * 60 + argument(second, 0, 59)
    offset = 0 if tzinfo is None else parts(tzinfo, "timezone")
    utc = days * DAY + (seconds - offset) * SECOND + argument(microsecond, 0, SECOND - 1)
    return make("datetime", utc, offset, tzinfo is None)


def time(hour: Any = 0, minute: Any = 0, second: Any = 0, microsecond: Any = 0) -> Any:
    return time_of(datetime(1970, 1, 1, hour, minute, second, microsecond))


def timezone(offset: Any) -> Any:
    micros = parts(offset, "timedelta")
    if not -DAY < micros < DAY:
        raise ValueError
    if micros % SECOND:
        raise Unsupported
    return make("timezone", narrowed(micros, 1 - DAY, DAY - 1) // SECOND)


def timedelta(
    days: Any = 0,
    seconds: Any = 0,
    microseconds: Any = 0,
    milliseconds: Any = 0,
    minutes: Any = 0,
    hours: Any = 0,
    weeks: Any = 0,
) -> Any:
    """As in CPython, the fractions of a microsecond are added up in this order, and rounded once, to even."""
    total, rest = 0, 0.0
    for amount, unit in (
        (microseconds, 1),
        (milliseconds, 1000),
        (seconds, SECOND),
        (minutes, 60 * SECOND),
        (hours, 3600 * SECOND),
        (days, DAY),
        (weeks, 7 * DAY),
    ):
        total += int(amount + 0) * unit
        if is_float(amount):
            fraction = (float(amount) - int(amount)) * unit
            total, rest = total + int(fraction), rest + (fraction - int(fraction))
    if rest:
        nearest = instruction("Round", rest)
        if abs(nearest - rest) == 0.5:
            nearest = 2 * instruction("Round", (rest + total % 2) * 0.5) - total % 2
        total += int(nearest)
    return make("timedelta", total)


def from_seconds(seconds: Any) -> Any:
    # Far beyond the calendar the C library fails first, with an error that depends on the platform.
    if catches(ValueError) and not FIRST // SECOND - 1 < seconds < LAST // SECOND + 2 and -(2**55) < seconds < 2**55:
        raise ValueError
    micros = int(seconds + 0) * SECOND
    if is_float(seconds):
        micros += round((float(seconds) - int(seconds)) * SECOND)
    if not FIRST + DAY <= micros <= LAST - DAY:
        raise Unsupported
    return narrowed(micros, FIRST + DAY, LAST - DAY)


def fromtimestamp(seconds: Any, zone: Any) -> Any:
    return make("datetime", from_seconds(seconds), parts(zone, "timezone"), False)


def utcfromtimestamp(seconds: Any, /) -> Any:
    return make("datetime", from_seconds(seconds), 0, True)


def fromordinal(ordinal: Any, /) -> Any:
    return make("date", argument(ordinal, 1, LAST_DAY - FIRST_DAY + 1) - 1 + FIRST_DAY)


def digits(text: str, start: int, count: int) -> Any:
    number = 0
    for at in range(count):
        digit = byte_at(text, start + at) - DIGIT_ZERO
        expect(0 <= digit <= 9)
        number = number * 10 + digit
    return number


def expect(holds: bool) -> None:
    """Faults for another form of ISO 8601, which CPython reads or rejects by its version."""
    if not holds:
        raise Unsupported


def date_fields(text: str) -> Any:
    expect(byte_count(text) >= 10 and byte_at(text, 4) == MINUS and byte_at(text, 7) == MINUS)
    return digits(text, 0, 4), digits(text, 5, 2), digits(text, 8, 2)


def parsed_date(text: str) -> Any:
    if catches(ValueError):
        prelude_iso.check(text, False, days_from_1970)
    expect(byte_count(text) == 10)
    year, month, day = date_fields(text)
    return date(year, month, day)


def parsed(text: str) -> Any:
    """Reads `YYYY-MM-DD[THH:MM[:SS[.fff[fff]]][Z|+HH:MM]]`."""
    if catches(ValueError):
        prelude_iso.check(text, True, days_from_1970)
    year, month, day = date_fields(text)
    size, zone = byte_count(text), None
    if READS_Z and size > 16 and byte_at(text, size - 1) == LETTER_Z:
        size, zone = size - 1, make("timezone", 0)
    elif size > 21 and byte_at(text, size - 6) in (PLUS, MINUS):
        size -= 6
        hours, minutes = digits(text, size + 1, 2), digits(text, size + 4, 2)
        expect(byte_at(text, size + 3) == COLON and hours < 24 and minutes < 60)
        offset = narrowed(hours * 3600 + minutes * 60, 0, DAY_SECONDS - 1)
        zone = make("timezone", offset if byte_at(text, size) == PLUS else -offset)
    expect(size in (10, 16, 19, 23, 26))
    expect(size < 16 or byte_at(text, 10) in (LETTER_T, SPACE) and byte_at(text, 13) == COLON)
    expect((size < 19 or byte_at(text, 16) == COLON) and (size < 23 or byte_at(text, 19) == POINT))
    hour, minute = (digits(text, 11, 2), digits(text, 14, 2)) if size >= 16 else (0, 0)
    expect(hour < 24)
    micros = (digits(text, 20, 3) * 1000 if size >= 23 else 0) + (digits(text, 23, 3) if size == 26 else 0)
    return datetime(year, month, day, hour, minute, digits(text, 17, 2) if size >= 19 else 0, micros, zone)


def hour(time: Any) -> Any:
    return wall_clock(time) // (3600 * SECOND) % 24


def minute(time: Any) -> Any:
    return wall_clock(time) // (60 * SECOND) % 60


def second(time: Any) -> Any:
    return wall_clock(time) // SECOND % 60


def microsecond(time: Any) -> Any:
    return wall_clock(time) % SECOND


def toordinal(time: Any, /) -> Any:
    return day_number(time) + 1


def weekday(time: Any, /) -> Any:
    return day_number(time) % 7


def isoweekday(time: Any, /) -> Any:
    return weekday(time) + 1


def isocalendar(time: Any, /) -> Any:
    """A week belongs to the year of its Thursday."""
    thursday = day_number(time) // 7 * 7 + 3
    year = year_month_day(thursday)[0]
    return year, (thursday + FIRST_DAY - days_from_1970(year, 1, 1)) // 7 + 1, isoweekday(time)


def date_of(time: Any, /) -> Any:
    return make("date", day_number(time) + FIRST_DAY)


def time_of(time: Any, /) -> Any:
    return make("time", wall_clock(time) % DAY)


def timestamp(time: Any, /) -> Any:
    return aware(time) / SECOND


def astimezone(time: Any, /, tz: Any = None) -> Any:
    utc = aware(time)
    # CPython goes through UTC, unless the zone is the same object.
    expect(FIRST <= utc <= LAST)
    return new_datetime(utc, parts(tz, "timezone"), False)


def utcoffset(time: Any, /) -> Any:
    _, offset, is_naive = parts(time, "datetime")
    return None if is_naive else make("timedelta", offset * SECOND)


def normalized(span: Any) -> Any:
    """The days, seconds and microseconds of a timedelta, of which only the days are ever negative."""
    days, rest = divmod(parts(span, "timedelta"), DAY)
    return days, rest // SECOND, rest % SECOND


def total_seconds(span: Any, /) -> Any:
    return parts(span, "timedelta") / SECOND


def check_alike(a: Any, b: Any) -> None:
    if parts(a, "datetime")[2] != parts(b, "datetime")[2]:
        raise TypeError


def later(time: Any, span: Any) -> Any:
    utc, offset, is_naive = parts(time, "datetime")
    return new_datetime(utc + parts(span, "timedelta"), offset, is_naive)


def earlier(time: Any, span: Any) -> Any:
    utc, offset, is_naive = parts(time, "datetime")
    return new_datetime(utc - parts(span, "timedelta"), offset, is_naive)


def between(a: Any, b: Any) -> Any:
    check_alike(a, b)
    return make("timedelta", parts(a, "datetime")[0] - parts(b, "datetime")[0])


def later_date(day: Any, span: Any) -> Any:
    return new_date(parts(day, "date") + parts(span, "timedelta") // DAY)


def earlier_date(day: Any, span: Any) -> Any:
    return new_date(parts(day, "date") - parts(span, "timedelta") // DAY)


def days_between(a: Any, b: Any) -> Any:
    return make("timedelta", (parts(a, "date") - parts(b, "date")) * DAY)


def divided(span: Any, by: Any) -> Any:
    """`span / by`, rounded to the even microsecond."""
    quotient, rest = divmod(parts(span, "timedelta"), whole(by))
    below, above = abs(rest), abs(by - rest)
    return make("timedelta", quotient + (below > above or below == above and quotient % 2 == 1))


def date_isoformat(day: Any, /) -> Any:
    return f"{day.year:04}-{day.month:02}-{day.day:02}"


def isoformat(time: Any, /, sep: str = "T", timespec: str = "auto") -> Any:
    if len(sep) != 1:
        raise TypeError
    if timespec == "auto":
        size = 15 if time.microsecond else 8
    elif timespec in CLOCK_SIZES:
        size = CLOCK_SIZES[timespec]
    else:
        raise ValueError
    clock = f"{time.hour:02}:{time.minute:02}:{time.second:02}.{time.microsecond:06}"[:size]
    _, offset, is_naive = parts(time, "datetime")
    minutes, seconds = divmod(abs(offset), 60)
    zone = f"{'-' if offset < 0 else '+'}{minutes // 60:02}:{minutes % 60:02}:{seconds:02}"
    return date_isoformat(time) + sep + clock + zone[: 0 if is_naive else 9 if seconds else 6]


def time_text(time: Any) -> Any:
    return date_isoformat(time) if is_date(time) else isoformat(time, " ")
