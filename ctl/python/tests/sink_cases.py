"""Each kind of field, and what a reader of each sink must find of it. `test_sink_values.py` publishes them."""

import math
from collections import Counter, deque
from dataclasses import dataclass
from datetime import date, datetime, timedelta, timezone

import ringfleet as rf
from value_cases import EAST, NAIVE, NAMES, Side

SAME = "as it was published"
NAIVE_TEXT, EAST_TEXT = "2026-03-14T09:15:00.000500", "2026-03-14T09:15:00.000500+05:30"
NAIVE_UTC, EAST_UTC = NAIVE.replace(tzinfo=timezone.utc), EAST.astimezone(timezone.utc)
STAY = timedelta(days=-1, seconds=90, microseconds=1)


@rf.record
class Stop:
    at: datetime
    fee: rf.f32 | None


@dataclass
class Value:
    published: object
    json: object = SAME
    # In Parquet and Avro, unless `avro` differs.
    typed: object = SAME
    avro: object = SAME
    # In PostgreSQL, unless it is `typed` there, or `json` in a column of JSON.
    stored: object = SAME
    # Of the times in it.
    offsets: object = None

    def __post_init__(self):
        self.json = self.published if self.json is SAME else self.json
        self.typed = self.published if self.typed is SAME else self.typed
        self.avro = self.typed if self.avro is SAME else self.avro


@dataclass
class Field:
    declared: str
    column: str
    values: list

    def value(self, row):
        return self.values[row % len(self.values)]


def plain(*values):
    return [Value(it) for it in values]


def entries(*pairs):
    return [{"key": key, "value": value} for key, value in pairs]


TIMES = [Value(NAIVE, NAIVE_TEXT, NAIVE_UTC), Value(EAST, EAST_TEXT, EAST_UTC, offsets=19_800)]
STOP_JSON, STOP_TYPED = {"at": EAST_TEXT, "fee": None}, {"at": EAST_UTC, "fee": None}
FIELDS = {
    "count": Field("int", "bigint", plain(-(2**63), 2**63 - 1, 0)),
    "small": Field("rf.u8 | None", "smallint", plain(255, None, 0)),
    "wide": Field("rf.u64", "numeric", plain(2**64 - 1, 0)),
    "score": Field("float", "float8", [Value(0.1), Value(math.nan, "NaN"), Value(-math.inf, "-inf")]),
    "tip": Field("float | None", "float8", plain(None, 0.0, 2.5)),
    "ratio": Field("rf.f32", "real", plain(0.25, -8.0)),
    "flag": Field("bool | None", "boolean", plain(True, None, False)),
    "note": Field("Word | None", "text", plain("", None, '\\N\t"é,')),
    "side": Field("Side | None", "text", [Value(Side.SELL, "SELL", "SELL"), Value(None)]),
    # A recipe has columns of these names too.
    "timestamp": Field("datetime", "timestamptz", TIMES),
    "offset": Field("int", "bigint", plain(-5)),
    "seen": Field(
        "datetime | None",
        "timestamp",
        [
            Value(None),
            Value(NAIVE, NAIVE_TEXT, NAIVE_UTC, stored=NAIVE),
            Value(EAST, EAST_TEXT, EAST_UTC, stored=NAIVE, offsets=19_800),
        ],
    ),
    "day": Field("date | None", "date", [Value(date(1969, 7, 20), "1969-07-20"), Value(None)]),
    "stay": Field(
        "timedelta | None",
        "interval",
        [
            Value(timedelta(seconds=90), "PT1M30S", avro="PT1M30S"),
            Value(STAY, "-PT23H58M29.999999S", avro="-PT23H58M29.999999S"),
            Value(None),
        ],
    ),
    "gaps": Field("rf.Bounded[list[int | None], 2]", "bigint[]", plain([None, 7], [])),
    "ends": Field("rf.Fixed[list[rf.f32], 2]", "real[]", plain([0.5, 1.0])),
    "recent": Field(
        "rf.Bounded[deque[datetime], 2]",
        "timestamptz[]",
        [Value(deque([EAST, NAIVE]), [EAST_TEXT, NAIVE_TEXT], [EAST_UTC, NAIVE_UTC], offsets=[19_800, None])],
    ),
    "tags": Field("rf.Bounded[set[Word], 2]", "text[]", [Value({'a",{'}, ['a",{'], ['a",{']), Value(set(), [], [])]),
    "pair": Field(
        "tuple[rf.i32, Word | None]", "jsonb", [Value((1, None), [1, None], {"tuple_0": 1, "tuple_1": None})]
    ),
    "sides": Field(
        "rf.Bounded[Counter[Side], 2]",
        "jsonb",
        [Value(Counter({Side.SELL: 3}), entries(("SELL", 3)), [("SELL", 3)], entries(("SELL", 3)))],
    ),
    "stop": Field(
        "Stop | None",
        "jsonb",
        [Value(None, offsets=[]), Value(Stop(EAST, None), STOP_JSON, STOP_TYPED, offsets=[19_800])],
    ),
}
ROWS = range(max(len(it.values) for it in FIELDS.values()))
SCOPE = NAMES | {"Stop": Stop}
SOURCE = """
@rf.message
class Every:
FIELDS
EVERY = rf.Topic("every", Every)

@rf.actor("every")
class Echo:
    def on_every(self, m: Every, ctx: rf.Ctx):
        ctx.publish(EVERY, m)
""".replace("FIELDS", "".join(f"    {name}: {it.declared}\n" for name, it in FIELDS.items()))


def has_times(name):
    return any(it.offsets for it in FIELDS[name].values)


def expected(form, offsets=None):
    """The rows in one of the forms of a `Value`. `offsets` ends the names of the further columns."""
    rows = [{name: getattr(field.value(row), form) for name, field in FIELDS.items()} for row in ROWS]
    for at, row in enumerate(rows if offsets else ()):
        row |= {name + offsets: FIELDS[name].value(at).offsets for name in FIELDS if has_times(name)}
    return rows
