"""Values become fields alike on every path, and come back from every export."""

import contextlib
import enum
import itertools
import json
import subprocess
import urllib.error
import urllib.request
from collections import deque
from dataclasses import dataclass, field
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal

import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import ringfleet as rf
from broker import BINARY, JARS, apache_kafka, free_port, running, until
from oracle import load
from ringfleet._compiler.package import build
from value_cases import ABSENT, CASES, EAST, NAIVE, NAMES, Refused, Side, Way

pytestmark = pytest.mark.filterwarnings("ignore:.*gets its default")
in_pipeline = pytest.mark.skipif(not JARS, reason="`.ci/run --full pipeline` runs it")
NUMBERS, AT_MS = itertools.count(), 1_773_479_700_000


@dataclass
class Case:
    key: int
    place: int
    declared: str
    given: object
    expected: object

    @property
    def message(self):
        return f"Put{self.place}"

    def row(self, spell=lambda it: it):
        return {"at_ms": AT_MS} | ({} if self.given is ABSENT else {"value": spell(self.given)})

    def table(self):
        return pa.Table.from_pylist([{"key": self.key} | self.row(typed)])


ALL = [(place, declared, *case) for place, (declared, cases) in enumerate(CASES.items()) for case in cases]
ALL = [Case(key, *case) for key, case in enumerate(ALL, 1)]
GOOD = [it for it in ALL if not isinstance(it.expected, Refused)]


def source():
    """A type with a message and a field for each declaration. `Whole` and `Seen` have all the fields."""
    fields = "".join(f"    f{at}: {it}\n" for at, it in enumerate(CASES))
    names = [f"f{at}" for at in range(len(CASES))]
    puts = (f"@rf.message\nclass Put{at}:\n    at_ms: int\n    value: {it}\n" for at, it in enumerate(CASES))
    handlers = (f"    def on_put{at}(self, m: Put{at}):\n        self.f{at} = m.value\n" for at in range(len(CASES)))
    # A field without a default may not follow one with a default.
    ordered = "".join(sorted(fields.splitlines(keepends=True), key=lambda line: "=" in line))
    return f"""
{"".join(puts)}
@rf.message
class Whole:
{ordered}
@rf.message
class Read:
    at_ms: int

@rf.actor("values")
class Values:
{ordered}
{"".join(handlers)}
    def on_whole(self, m: Whole):
        {"; ".join(f"self.{it} = m.{it}" for it in names)}

    def on_read(self, m: Read, ctx: rf.Ctx):
        ctx.reply(Whole({", ".join(f"{it}=self.{it}" for it in names)}))
"""


def typed(value):
    """As a format with types has it."""
    return value.value if isinstance(value, enum.Enum) else value


def untyped(value):
    """As JSON has it."""
    if isinstance(value, timedelta):
        return f"PT{value.total_seconds():f}S"
    return value.isoformat() if isinstance(value, date) else str(value) if isinstance(value, Decimal) else typed(value)


def as_json(row):
    return json.dumps(row, default=untyped)


def as_csv(value):
    if value is None or value != value:  # noqa: PLR0124
        return ""
    text = as_json(value) if isinstance(value, list | tuple | dict) else str(untyped(value))
    return '"' + text.replace('"', '""') + '"' if "," in text or '"' in text or not text else text


def same(found, expected):
    """`repr` tells NaN, types, offsets and the order of a dict."""
    return found == expected if isinstance(expected, set) else repr(found) == repr(expected)


def ctl(*arguments):
    done = subprocess.run([BINARY, "--deadline=1m", *map(str, arguments)], capture_output=True, text=True, check=False)
    if done.returncode:
        raise rf.InvalidError(done.stderr)
    return done.stdout


@pytest.fixture(scope="module")
def names():
    return load(source(), **NAMES)


@pytest.fixture(scope="module")
def operator(names):
    with rf.connect("dev", timeout=60) as connection:
        connection.deploy(names["Values"], shards=1)
        yield connection


@pytest.fixture
def empty_set(operator):
    def new():
        name = f"values{next(NUMBERS)}"
        manifest = {"apiVersion": "ringfleet.io/v1alpha1", "kind": "ActorSet", "metadata": {"name": name}}
        manifest["spec"] = {"type": "values", "shards": 1, "durability": "journal"}
        subprocess.run([BINARY, "--deadline=1m", "apply", "-f", "-"], input=json.dumps(manifest).encode(), check=True)
        return name

    return new


@contextlib.contextmanager
def gateway_with(*flags):
    """Its addresses for HTTP and, in a build that has it, for gRPC."""
    command = [BINARY, "gateway", *flags, "--deadline=1m", "--listen=127.0.0.1:0", "--http=127.0.0.1:0"]
    with subprocess.Popen(command + ["--grpc=127.0.0.1:0"] * bool(JARS), stdout=subprocess.PIPE, text=True) as process:
        try:
            yield [process.stdout.readline().split()[-1] for _ in range(2 + bool(JARS))][::2]
        finally:
            process.kill()


@pytest.fixture(scope="module")
def gateway():
    with gateway_with("--context=dev-client") as addresses:
        yield addresses


def http(url, body=None, **headers):
    request = urllib.request.Request(url, body and body.encode(), {"Content-Type": "application/json"} | headers)
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
            return json.load(response)
    except urllib.error.HTTPError as error:
        with error:
            raise rf.InvalidError(error.read().decode()) from None


def check(send, shown):
    """`send` raises for a case that it refuses, and `shown` gives a case's field."""
    wrong, refusals = [], {}
    for case in ALL:
        try:
            send(case)
        except rf.InvalidError as error:
            refusals[case.key] = str(error)
    for case in ALL:
        found = refusals[case.key] if case.key in refusals else shown(case)
        is_refused = isinstance(case.expected, Refused)
        if not (case.key in refusals and case.expected in found if is_refused else same(found, case.expected)):
            wrong.append(f"{case.declared} makes {found!r} of {case.given!r}, and not {case.expected!r}")
    assert not wrong, "\n".join(wrong)


def field_in(operator, name):
    def shown(case):
        operator.flush()
        state = operator.state(name, case.key)
        return state[f"f{case.place}"] if state else "nothing"

    return shown


def frame(case):
    return pd.DataFrame([{"key": case.key} | case.row()])


def polars_frame(case):
    # Polars has no fixed offsets.
    return pl.from_arrow(case.table()) if "05:30" not in as_json(case.row()) else case.table()


TABLES = {
    "arrow": Case.table,
    "pandas": frame,
    "objects": lambda case: frame(case).astype(object),
    "nullable": lambda case: frame(case).convert_dtypes(),
    "polars": polars_frame,
}
FILES = {
    "csv": lambda case, path: path.write_text(
        ",".join(["key", *case.row()]) + "\n" + ",".join(map(as_csv, [case.key, *case.row().values()])) + "\n"
    ),
    "jsonl": lambda case, path: path.write_text(as_json({"key": case.key} | case.row()) + "\n"),
    "parquet": lambda case, path: pq.write_table(case.table(), path),
}


def saved(case, folder, kind):
    path = folder / f"{case.key}.{kind}"
    FILES[kind](case, path)
    return path


def test_tell(operator, empty_set):
    name = empty_set()
    check(lambda case: operator.tell(name, case.key, case.message, case.row()), field_in(operator, name))


@pytest.mark.parametrize("kind", TABLES)
def test_tell_table(operator, empty_set, kind):
    name = empty_set()
    check(lambda case: operator.tell_table(name, case.message, TABLES[kind](case)), field_in(operator, name))


@pytest.mark.parametrize("kind", FILES)
def test_load(operator, empty_set, tmp_path, kind):
    name = empty_set()
    check(lambda case: ctl("load", name, case.message, saved(case, tmp_path, kind)), field_in(operator, name))


def test_the_gateway(operator, empty_set, gateway):
    name = empty_set()

    def send(case):
        if case.key % 2:
            http(f"{gateway[0]}/v1/sets/{name}/actors/{case.key}/tell/{case.message}", as_json(case.row()))
        else:
            http(f"{gateway[0]}/v1/sets/{name}/tell/{case.message}", as_json([{"key": case.key, "fields": case.row()}]))

    check(send, field_in(operator, name))


def check_history(operator, name, run, folder):
    """`run` takes each bad case as a frame, and then all good ones together as files, since a set has one history."""
    history = {}

    def send(case):
        if case in GOOD:
            history.setdefault(case.message, []).append(saved(case, folder, "parquet"))
        else:
            run({case.message: frame(case)})

    def shown(case):
        if history:
            run(history)
            history.clear()
        return field_in(operator, name)(case)

    check(send, shown)


def test_warm(operator, empty_set, tmp_path):
    name = empty_set()
    check_history(operator, name, lambda history: operator.warm(name, history, time="at_ms"), tmp_path)


@pytest.fixture
def filled(operator, empty_set):
    """A set with an actor for each good case."""
    name = empty_set()
    for case in GOOD:
        operator.tell(name, case.key, case.message, case.row())
    operator.flush()
    return name


def test_backfill(operator, empty_set, names, tmp_path):
    """Its result is a table, which a set turns into Python's values."""
    name, package = empty_set(), tmp_path / "values.rfp"
    package.write_bytes(build(names["Values"]))
    labels = pd.DataFrame({"key": [case.key for case in GOOD], "at_ms": AT_MS + 1})

    def run(history):
        result = rf.backfill(package, history, "Read", labels, time="at_ms").to_arrow()
        operator.tell_table(name, "Whole", result.append_column("key", [labels.key]))

    check_history(operator, name, run, tmp_path)


@in_pipeline
def test_pipeline_grpc(operator, empty_set, gateway):
    import grpc

    def text_field(number, text):
        assert len(text.encode()) < 128
        return bytes([number << 3 | 2, len(text.encode())]) + text.encode()

    name = empty_set()
    with grpc.insecure_channel(gateway[1].split("://")[1], [("grpc.enable_http_proxy", 0)]) as channel:

        def send(case):
            request = b"".join(
                map(text_field, itertools.count(1), (name, str(case.key), case.message, as_json(case.row())))
            )
            try:
                channel.unary_unary("/ringfleet.v1.Gateway/Tell")(request, timeout=60)
            except grpc.RpcError as error:
                raise rf.InvalidError(error.details()) from None

        check(send, field_in(operator, name))


@in_pipeline
def test_pipeline_flight(operator, empty_set, gateway):
    from pyarrow import flight

    name = empty_set()
    with flight.connect(gateway[1]) as client:

        def send(case):
            try:
                writer, results = client.do_put(
                    flight.FlightDescriptor.for_path(name, case.message), case.table().schema
                )
                with writer:
                    writer.write_table(case.table())
                    writer.done_writing()
                    results.read()
            except pa.ArrowException as error:
                raise rf.InvalidError(str(error)) from None

        check(send, field_in(operator, name))


@pytest.fixture(scope="module")
def brokers(tmp_path_factory):
    with apache_kafka(tmp_path_factory.mktemp("kafka")) as address:
        yield address


def arrow_record(case):
    with pa.ipc.new_stream(sink := pa.BufferOutputStream(), case.table().schema) as writer:
        writer.write_table(case.table())
    return sink.getvalue().to_pybytes()


@in_pipeline
@pytest.mark.parametrize("form", ["json", "arrow"])
def test_pipeline_kafka(operator, empty_set, brokers, tmp_path, form):
    """Each message has a source, which reads one partition."""
    import confluent_kafka as kafka
    from confluent_kafka.admin import AdminClient, NewTopic

    name, settings = empty_set(), {"bootstrap.servers": brokers}
    admin, producer, dead = AdminClient(settings), kafka.Producer(settings), f"{name}.dead"
    producer.list_topics(timeout=120)
    for created in admin.create_topics([NewTopic(name, len(CASES)), NewTopic(dead, 1)]).values():
        created.result(60)
    for case in ALL:
        producer.produce(name, as_json(case.row()) if form == "json" else arrow_record(case), str(case.key), case.place)
    assert producer.flush(60) == 0

    def connector(place):
        source = {"kafka": {"brokers": brokers, "protocol": "plaintext", "topic": name}, "partitions": [place]}
        source |= {"set": name, "message": f"Put{place}", "format": form, "dead_letter_topic": dead}
        head = {"apiVersion": "ringfleet.io/v1alpha1", "kind": "Connector", "metadata": {"name": f"{name}-{place}"}}
        return json.dumps(head | {"spec": {"source": source}})

    file, address, errors = tmp_path / "sources.yaml", f"127.0.0.1:{free_port()}", {}
    file.write_text("\n---\n".join(map(connector, range(len(CASES)))))
    with (
        running([BINARY, "connector", "run", "-f", str(file), "--http", address], tmp_path / "sources.log"),
        contextlib.closing(kafka.Consumer(settings | {"group.id": name})) as consumer,
    ):
        consumer.assign([kafka.TopicPartition(dead, 0, 0)])

        def rows_read():
            for letter in consumer.consume(100, 0.1):
                errors[int(letter.key())] = dict(letter.headers())["ringfleet.error"].decode()
            return len(errors) + sum(it["delivered"] for it in http(f"http://{address}/status"))

        # The sources start one after another, so the deadline is for progress.
        for rows in range(len(ALL)):
            until(lambda rows=rows: rows_read() > rows)

    def outcome(case):
        if case.key in errors:
            raise rf.InvalidError(errors[case.key])

    check(outcome, field_in(operator, name))


def states(operator, name):
    return [operator.state(name, case.key).fields for case in GOOD]


@pytest.mark.parametrize(
    "kind", ["csv", "jsonl", "parquet", "to_arrow", "to_pandas", "to_polars", "gateway", "objects"]
)
def test_what_is_exported_loads_back(operator, filled, empty_set, names, gateway, tmp_path, kind):
    name = empty_set()
    if kind in FILES:
        ctl("export", filled, tmp_path / f"all.{kind}")
        ctl("load", name, "Whole", tmp_path / f"all.{kind}")
    elif kind.startswith("to_"):
        operator.tell_table(name, "Whole", getattr(operator.export(filled), kind)())
    for case in GOOD if kind == "gateway" else ():
        fields = http(f"{gateway[0]}/v1/sets/{filled}/actors/{case.key}")["fields"]
        http(f"{gateway[0]}/v1/sets/{name}/actors/{case.key}/tell/Whole", json.dumps(fields))
    for case in GOOD if kind == "objects" else ():
        operator.tell(name, case.key, operator.ask(filled, case.key, names["Read"](0), reply=names["Whole"]))
    operator.flush()
    for case, loaded, exported in zip(GOOD, states(operator, name), states(operator, filled), strict=True):
        assert [it for it in exported.items() if not same(loaded[it[0]], it[1])] == [], (case, loaded)


VISITS = """
@rf.message
class Visit:
    at: datetime
    tip: float | None = None
    shop: Word | None = None
    way: Way | None = None
    stay: timedelta | None = None
    score: float = 0.5

@rf.actor("NAME")
class Guest:
    last: datetime | None = None
    hour: int = 0
    tip: TIP = 0.0
    shop: Word | None = None
    way: Way | None = None
    stay: timedelta | None = None
    score: float = 0.0
    tips: deque[TIP] = deque(maxlen=2)
    shops: rf.Bounded[Counter[Word], 4] = Counter()

    def on_visit(self, m: Visit):
        self.last, self.hour, self.shop, self.way, self.stay = m.at, m.at.hour, m.shop, m.way, m.stay
        self.tip, self.score = VALUE, m.score
        self.tips.append(VALUE)
        self.shops[m.shop or "none"] += 1
"""


def guests(name, tip="float | None", value="m.tip"):
    return load(VISITS.replace("NAME", name).replace("TIP", tip).replace("VALUE", value), **NAMES)


def test_the_missing_values_of_pandas_are_none_however_the_frame_is_saved(operator, tmp_path):
    operator.deploy(guests("guests")["Guest"], shards=1)
    visits = pd.DataFrame({"at": pd.to_datetime(["2026-01-14 09:15", "2026-07-14 09:15"]).tz_localize("Europe/Berlin")})
    visits = visits.assign(tip=[2.5, np.nan], shop=pd.Categorical(["zoo", None]), way=[Way.CASH.value, pd.NA])
    visits = visits.assign(stay=pd.to_timedelta(["90s", None]), score=[1.0, np.nan])
    forms = [
        lambda it: it,
        lambda it: it.convert_dtypes(),
        lambda it: it.convert_dtypes(dtype_backend="pyarrow"),
        lambda it: it.astype(object),
        lambda it: it.assign(way=pd.Categorical([Way.CASH, None])),
        pl.from_pandas,
        lambda it: it.to_parquet(tmp_path / "visits.parquet") or tmp_path / "visits.parquet",
        lambda it: it.to_csv(tmp_path / "visits.csv") or tmp_path / "visits.csv",
        lambda it: it.to_dict("records"),
    ]
    for at, form in enumerate(forms):
        rows = form(visits.assign(key=[2 * at, 2 * at + 1]))
        for row in rows if isinstance(rows, list) else ():
            # Outside a frame, NaN is a value of a float.
            nulls = {} if row["tip"] == row["tip"] else {"tip": None, "score": pd.NA}
            operator.tell("guests", row.pop("key"), "Visit", row | nulls)
        operator.flush() if isinstance(rows, list) else operator.tell_table("guests", "Visit", rows)
        found = [operator.state("guests", key) for key in (2 * at, 2 * at + 1)]
        assert [[it[name] for name in ("hour", "tip", "shop", "way", "stay", "score")] for it in found] == [
            [9, 2.5, "zoo", "CASH", timedelta(seconds=90), 1.0],
            [9, None, None, None, None, 0.5],
        ], at
        assert [it["last"].isoformat() for it in found] == ["2026-01-14T09:15:00+01:00", "2026-07-14T09:15:00+02:00"]


def test_exports_and_sql_show_nulls_and_real_times(operator):
    names = guests("shown")
    operator.deploy(names["Guest"], shards=1)
    operator.tell("shown", 1, names["Visit"](EAST, None, "zoo", Way.CASH, timedelta(seconds=90), np.nan))
    operator.flush()
    [row] = operator.export("shown").to_arrow().to_pylist()
    assert np.isnan(row.pop("score")) and row == {
        "key": 1,
        "last": EAST,
        "hour": 9,
        "tip": None,
        "shop": "zoo",
        "way": "CASH",
        "stay": timedelta(seconds=90),
        "tips": [None],
        "shops": [("zoo", 1)],
        "last.offset_s": 19_800,
    }
    query = "select epoch_us(last) as us, shops['zoo'] as zoo from shown where tip is null and stay > interval 1 minute"
    micros = (EAST - datetime(1970, 1, 1, tzinfo=timezone.utc)) // timedelta(microseconds=1)
    assert operator.sql(query).to_arrow().to_pylist() == [{"us": micros, "zoo": 1}]
    assert ctl("export", "shown").splitlines() == [
        "key,last,hour,tip,shop,way,stay,score,tips,shops",
        '1,2026-03-14T09:15:00.000500+05:30,9,,zoo,CASH,PT1M30S,NaN,[null],"[{""key"":""zoo"",""value"":1}]"',
    ]


def test_a_field_that_becomes_optional_keeps_its_value(operator):
    before, after = guests("widened", "rf.f32", "m.tip or 0.0"), guests("widened")
    operator.deploy(before["Guest"], shards=1)
    operator.tell("widened", 1, before["Visit"](NAIVE, 2.5))
    operator.flush()
    operator.deploy(after["Guest"])
    assert operator.state("widened", 1)["tip"] == 2.5
    operator.tell("widened", 1, after["Visit"](NAIVE))
    operator.flush()
    guest = operator.state("widened", 1).to(after["Guest"])
    assert (guest.tip, guest.tips) == (None, deque([2.5, None]))
    with pytest.raises(rf.RefusedError, match="`tip`.* would be lost"):
        operator.deploy(before["Guest"])


PAIRS = """
@rf.message
class Move:
    ends: rf.Fixed[list[Spot], 2]
    fee: float = 0.5

@rf.actor("pairs")
class Mover:
    moves: int

    def on_move(self, m: Move, ctx: rf.Ctx):
        ctx.reply(m)
"""


def test_the_records_of_an_array_have_their_defaults_and_one_warning_names_all_absent_columns(operator):
    operator.deploy(load(PAIRS, **NAMES)["Mover"], shards=1)
    expected = {"ends.0.x": 1.0, "ends.0.y": 9.0, "ends.1.x": 2.0, "ends.1.y": 9.0, "fee": 0.5}
    assert operator.ask("pairs", 1, "Move", {"ends": [{"x": 1, "y": None}, {"x": 2}]}).fields == expected
    with pytest.warns(UserWarning) as warned:
        operator.tell_table("pairs", "Move", pa.table({"key": [1], "ends.0.x": [1], "ends.1.x": [2]}))
    assert [str(it.message).partition(", so")[0] for it in warned] == ["no column `ends.0.y`, `ends.1.y`, `fee`"]


ROUTES = """
@rf.record
class Route:
    side: Side
    fee: float | None

ROUTES = rf.SharedTable("routes", Route)

@rf.message
class Find:
    at_ms: int

@rf.message
class Found:
    route: Route

@rf.actor("router")
class Router:
    asked: int

    def on_find(self, m: Find, ctx: rf.Ctx):
        ctx.reply(Found(ctx.table(ROUTES)[0]))
"""


def test_the_rows_of_a_shared_table_convert_alike(operator):
    router, routes = load(ROUTES, Side=Side)["Router"], pd.DataFrame({"side": [1, 2], "fee": [None, 0.5]})
    expected, labels = {"route.side": "BUY", "route.fee": None}, pd.DataFrame({"key": [1], "at_ms": [AT_MS + 1]})
    found = rf.backfill(router, {"Find": labels}, "Find", labels, time="at_ms", tables={"routes": routes})
    assert found.to_arrow().to_pylist() == [expected]
    operator.deploy(router, shards=1)
    operator.put_table("routes", routes)
    assert operator.ask("router", 1, "Find", {"at_ms": 0}).fields == expected
    arrays = np.array([(2, (1.5, True))], [("side", "i8"), ("fee", [("some", "f8"), ("is_some", "?")])])
    operator.put_table("routes", arrays)
    assert operator.ask("router", 1, "Find", {"at_ms": 0}).fields == {"route.side": "SELL", "route.fee": 1.5}


TARIFFS = """
@rf.record
class Tariff:
    zone: int
    rate: float
    at: Spot
    ends: rf.Fixed[list[Spot], 2]
    stop: Spot | None
    home: Spot = field(default_factory=lambda: Spot(3.0, 4.0))
    fee: float = FEE
    tip: float | None = 1.5
    side: Side = Side.SELL

TARIFFS = rf.SharedTable("tariffs", Tariff)

@rf.message
class Find:
    at_ms: int

@rf.message
class Found:
    row: Tariff

@rf.actor("NAME")
class Meter:
    asked: int

    def on_find(self, m: Find, ctx: rf.Ctx):
        ctx.reply(Found(ctx.table(TARIFFS)[0]))
"""


def meter(name, fee):
    return load(TARIFFS.replace("NAME", name).replace("FEE", fee), **NAMES, field=field)["Meter"]


def test_the_rows_of_a_shared_table_get_their_defaults_on_every_path(operator, tmp_path):
    actor, labels = meter("meter", "0.5"), pd.DataFrame({"key": [1], "at_ms": [AT_MS + 1]})
    operator.deploy(actor, shards=1)
    absent = {"zone": 0, "rate": None, "at": {"x": 1.0}, "ends": [{"x": 5.0}, {"x": 6.0}], "stop": {"x": 2.0}}
    nulls = absent | {"ends": [{"x": 5.0, "y": None}, {"x": 6.0, "y": None}], "stop": {"x": 2.0, "y": None}}
    nulls |= {"at": {"x": 1.0, "y": None}, "home": {"x": None, "y": None}, "fee": None, "tip": None, "side": None}
    expected = {"at.x": 1.0, "at.y": 9.0, "ends.0.x": 5.0, "ends.0.y": 9.0, "ends.1.x": 6.0, "ends.1.y": 9.0}
    expected |= {"stop": {"x": 2.0, "y": 9.0}, "home.x": 3.0, "home.y": 4.0, "fee": 0.5, "side": "SELL"}

    def shown():
        return operator.ask("meter", 1, "Find", {"at_ms": 0}).fields

    def by_file(row):
        (tmp_path / "rows.jsonl").write_text(json.dumps(row))
        return ctl("table", "put", "tariffs", tmp_path / "rows.jsonl") and shown()

    def by_frame(row):
        return operator.put_table("tariffs", pa.Table.from_pylist([row])) and shown()

    def by_gateway(row):
        token, tokens = "t" * 24, tmp_path / "tokens.yaml"
        tokens.write_text(json.dumps({"tokens": [{"name": "test", "role": "operator", "token": token}]}))
        with gateway_with("--context=dev", f"--tokens={tokens}") as gateway:
            http(f"{gateway[0]}/v1/tables/tariffs", json.dumps({"rows": [row]}), Authorization=f"Bearer {token}")
        return shown()

    def by_backfill(row):
        tables = {"tariffs": pa.Table.from_pylist([row])}
        return (
            rf.backfill(actor, {"Find": labels}, "Find", labels, time="at_ms", tables=tables).to_arrow().to_pylist()[0]
        )

    cases = itertools.product([by_file, by_frame, by_gateway, by_backfill], [(absent, 1.5), (nulls, None)])
    for zone, (put, (row, tip)) in enumerate(cases):
        found = {name.removeprefix("row."): it for name, it in put(row | {"zone": zone}).items()}
        assert np.isnan(found.pop("rate")) and found == expected | {"zone": zone, "tip": tip}, put

    for put in (by_frame, by_backfill):
        with pytest.warns(UserWarning, match="no column .*`fee`.* gets its default"):
            put(absent)

    operator.deploy(meter("meter", "0.75"))
    assert by_frame(nulls)["row.fee"] == 0.75
    operator.deploy(meter("rival", "0.25"), shards=1)
    with pytest.raises(rf.InvalidError, match="fee.*different defaults"):
        by_frame(nulls)
    assert by_frame(nulls | {"fee": 2.0})["row.fee"] == 2.0


def test_a_datetime_is_the_time_of_a_backfill():
    text = VISITS.replace(
        "@rf.actor", "@rf.message\nclass Read:\n    at: datetime\n\n@rf.message\nclass Tip:\n    tip: TIP\n\n@rf.actor"
    )
    text += "\n    def on_read(self, m: Read, ctx: rf.Ctx):\n        ctx.reply(Tip(self.tip))\n"
    names = load(text.replace("NAME", "past").replace("TIP", "float | None").replace("VALUE", "m.tip"), **NAMES)
    times = [NAIVE + timedelta(microseconds=it) for it in (30, 10, 20, 40)]
    visits = pd.DataFrame({"key": 1, "at": times[:2], "tip": [None, 1.5]})
    tips = rf.backfill(names["Guest"], {"Visit": visits}, "Read", pd.DataFrame({"key": 1, "at": times[2:]}), time="at")
    assert tips.to_arrow().to_pydict() == {"tip": [1.5, None]}
