"""What a value means to a field, whichever way it arrives. `test_values.py` sends each case by every path."""

import enum
import math
from collections import Counter, deque
from dataclasses import field
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal

import ringfleet as rf

ABSENT = "the row has no such column"
NAN, Word = math.nan, rf.Bounded[str, 8]
NAIVE = datetime(2026, 3, 14, 9, 15, 0, 500)
EAST = NAIVE.replace(tzinfo=timezone(timedelta(hours=5, minutes=30)))


class Refused(str):
    """Words of the error."""


class Side(enum.IntEnum):
    BUY = 1
    SELL = 2


class Trend(enum.IntEnum):
    DOWN = -1
    FLAT = 0
    UP = 1


class Mode(enum.IntEnum):
    OFF = 0
    ON = 10


class Way(enum.Enum):
    CASH = "c"
    NONE = "7"


@rf.record
class Place:
    lat: float
    side: Side


@rf.record
class Point:
    x: int
    y: int = 9


@rf.record
class Spot:
    x: rf.f32
    y: rf.f32 = 9.0


@rf.record
class Trip:
    at_ms: rf.u32
    side: Side = Side.SELL
    tip: rf.u8 | None = 2
    to: Spot = field(default_factory=lambda: Spot(1.0, 2.0))


# The names that the declarations use.
NAMES = {it.__name__: it for it in (Side, Trend, Mode, Way, Place, Point, Counter, deque, date, datetime, timedelta)}
NAMES |= {"Word": Word, "Spot": Spot, "Trip": Trip}

# For each declaration of a field: what is given, and what `state` then shows.
CASES = {
    "Side": [
        (1, "BUY"),
        (Side.SELL, "SELL"),
        ("1", "BUY"),
        (2.0, "SELL"),
        ("sell", "SELL"),
        (0, Refused("one of BUY = 1, SELL = 2")),
        (None, Refused("one of BUY")),
    ],
    "Trend": [(-1, "DOWN"), (0, "FLAT"), (Trend.UP, "UP"), ("-1", "DOWN"), (2, Refused("one of DOWN = -1"))],
    "Mode": [(10, "ON"), (1, Refused("one of OFF, ON"))],
    "Way | None": [
        ("c", "CASH"),
        (Way.CASH, "CASH"),
        (7, "NONE"),
        ("None", "NONE"),
        (None, None),
        (0, Refused("CASH = c")),
    ],
    "rf.Bounded[list[Side], 3]": [([2, 1], ["SELL", "BUY"])],
    "float": [
        (None, NAN),
        (NAN, NAN),
        ("NA", NAN),
        (True, 1.0),
        (Decimal("19.99"), 19.99),
        (math.inf, math.inf),
        ("1,5", Refused("an unambiguous number")),
        (ABSENT, Refused("`value`")),
    ],
    "float = 1.5": [(ABSENT, 1.5), (None, 1.5), (0, 0.0)],
    "int": [
        (True, 1),
        (227.0, 227),
        (2**63 - 1, 2**63 - 1),
        (None, Refused("is not i64")),
        (NAN, Refused("is not i64")),
    ],
    "int = 7": [(ABSENT, 7), (None, 7), (NAN, 7), (2.5, Refused("is not i64"))],
    "Word = 'web'": [(ABSENT, "web"), (None, "web"), ("", ""), ("NA", "NA")],
    "float | None": [(None, None), (ABSENT, None), ("NA", None), (0.0, 0.0)],
    "int | None = 5": [(ABSENT, 5), (None, None), (NAN, None), (0, 0), (2**53 + 1, 2**53 + 1)],
    "bool | None": [(None, None), (False, False)],
    "Word | None": [(None, None), (NAN, None), ("", ""), ("None", "None"), ("=1+1", "=1+1")],
    "datetime | None": [
        (NAIVE, NAIVE),
        (EAST, EAST),
        ("2026-03-14T09:15:00.0005Z", NAIVE.replace(tzinfo=timezone.utc)),
        (date(1, 1, 1), datetime(1, 1, 1)),
        (None, None),
        ("NaT", None),
        (1_773_479_700, Refused("is not a time")),
    ],
    "date": [
        (date(2024, 2, 29), date(2024, 2, 29)),
        (datetime(1969, 1, 2), date(1969, 1, 2)),
        (NAIVE, Refused("a date")),
    ],
    "timedelta": [
        (timedelta(days=2, microseconds=1), timedelta(days=2, microseconds=1)),
        ("-1 days +23:59:30", timedelta(seconds=-30)),
        ("P1DT2H", timedelta(hours=26)),
        (NAIVE, Refused("a duration")),
    ],
    "tuple[int, float | None]": [((1, 2.5), (1, 2.5)), ((1, None), (1, None)), ((1,), Refused("is not [i64, f64"))],
    "rf.Bounded[set[Word], 2]": [(["b", "a", "b"], {"a", "b"}), (["a", "b", "c"], Refused("at most 2"))],
    "rf.Bounded[Counter[Side], 2]": [
        ({"SELL": 3}, {"SELL": 3}),
        ([(2, 5), (1, 6)], {"SELL": 5, "BUY": 6}),
        ([(1, 5), (1, 6)], Refused("a key twice")),
    ],
    "deque[float] = deque(maxlen=2)": [([None, 1.5], [NAN, 1.5]), (ABSENT, [])],
    "rf.Bounded[list[datetime | None], 2]": [([None, EAST], [None, EAST]), ([NAIVE], [NAIVE])],
    "rf.Fixed[list[int | None], 2]": [([3, None], [3, None]), ([2**53 + 1, 0], [2**53 + 1, 0])],
    "Place | None": [({"lat": None, "side": 2}, {"lat": NAN, "side": "SELL"}), (None, None)],
    "Point | None = None": [
        ({"x": 2**53 + 1, "y": 0}, {"x": 2**53 + 1, "y": 0}),
        (ABSENT, None),
        ({"x": None, "y": 4}, Refused("null is not i64")),
        ({"x": 3, "y": None}, {"x": 3, "y": 9}),
        ({"x": 3}, {"x": 3, "y": 9}),
        ({"y": 3}, Refused("`x`")),
    ],
    "Spot | None": [({"x": None, "y": None}, {"x": NAN, "y": 9.0}), ({"x": 1.0}, {"x": 1.0, "y": 9.0})],
    "rf.Bounded[list[Spot], 2]": [([{"x": 1, "y": None}, {"x": 2, "y": 0}], [{"x": 1.0, "y": 9.0}, {"x": 2.0, "y": 0.0}])],
    "rf.Bounded[dict[Side, Spot], 1]": [({"2": {"x": 1.0, "y": None}}, {"SELL": {"x": 1.0, "y": 9.0}})],
    "tuple[Trip]": [
        (({"at_ms": "1970-01-01T00:00:02Z"},), ({"at_ms": 2000, "side": "SELL", "tip": 2, "to": {"x": 1.0, "y": 2.0}},)),
        (
            ({"at_ms": 5, "side": 1, "tip": None, "to": {"x": 3.0}},),
            ({"at_ms": 5, "side": "BUY", "tip": None, "to": {"x": 3.0, "y": 9.0}},),
        ),
    ],
    "tuple[int, int | None] = (1, 2)": [
        ((5, None), (5, None)),
        (ABSENT, (1, 2)),
        (None, (1, 2)),
        ((None, 3), Refused("null is not i64")),
    ],
}
