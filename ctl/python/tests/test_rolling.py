"""Exact windows and lean buckets: against pandas, and with the same bits wherever they run."""

import math
import os
from datetime import timedelta

import numpy as np
import pandas as pd
import pytest
import ringfleet as rf
from oracle import Twins, load
from ringfleet._actors.decorators import kind_of
from ringfleet._layouts.types import record_type, size

SEED = int(os.environ.get("RINGFLEET_SEED") or 0)
IN_PANDAS = {"count": "count", "sum": "sum", "mean": "mean", "variance": "var", "minimum": "min", "maximum": "max"}

ACTOR = """
from datetime import timedelta

@rf.message
class Event:
    at_ms: int
    item: rf.u64
    value: float

@rf.message
class Read:
    at_ms: int

@rf.actor("spans")
class Actor:
    values: rf.Rolling = rf.Rolling("400ms", 12, buckets=3)
    items: rf.Rolling = rf.Rolling("400ms", 8, buckets=2)
    lean: rf.Buckets = rf.Buckets("400ms", "50ms", keep=("variance", "minimum", "maximum"))
    counts: rf.Buckets = rf.Buckets("300ms", "100ms", keep="count")
    latest: rf.Stats
    numbers: rf.Fixed[list[float], 10]
    wholes: rf.Fixed[list[int], 12]

    def on_event(self, m: Event):
        t, span, values = m.at_ms, m.item % 300, self.values
        if m.item % 197 == 0:
            values.reset()
            self.lean.reset()
        added = values.add(t, m.value), self.items.add_item(t, m.item), self.lean.add(t, m.value), self.counts.add(t)
        self.latest = values.stats(t, "300ms")
        totals, stats = values.totals(t, span, 20, closed="both"), self.lean.stats(t, span, lag="100ms")
        self.wholes = [
            sum(added), values.count(t, span, closed="neither"), values.covers(t, timedelta(milliseconds=90)), totals.count,
            totals.covered, values.distinct(t, span), self.items.distinct(t, "400ms", closed="left"), stats.count, stats.covered,
            self.counts.count(t, "200ms", closed="left"), values.end_ms(), self.lean.end_ms(),
        ]
        self.numbers = [
            totals.sum, totals.mean, values.variance(t, span), values.minimum(t, 50, span), values.maximum(t, span),
            self.items.sum(t, span), stats.variance, stats.minimum, self.lean.maximum(t, span), self.lean.mean(t, "400ms"),
        ]

    def on_read(self, m: Read, ctx: rf.Ctx):
        ctx.reply(Event(self.values.count(m.at_ms, "60ms", closed="left"), 0, self.values.sum(m.at_ms, "60ms", "30ms")))
"""


def history(count, seed=0):
    """A series by time, with ties, gaps, repeated values and values that are not finite."""
    rng = np.random.default_rng([SEED, seed])
    times = np.cumsum(rng.choice([0, 1, 2, 5, 70], count, p=[0.3, 0.3, 0.2, 0.18, 0.02]))
    values = np.where(rng.random(count) < 0.1, rng.choice([np.nan, -0.0, 0.0], count), rng.integers(-20, 20, count) / 7)
    return times.tolist(), pd.Series(values, pd.to_datetime(times, unit="ms"))


@pytest.mark.parametrize("closed", ["right", "left", "both", "neither"])
@pytest.mark.parametrize("span", ["1ms", "7ms", "60ms"])
def test_each_row_has_what_pandas_rolling_gives(span, closed):
    (times, series), window, rows = history(300), rf.Rolling("60ms"), []
    for at_ms, value in zip(times, series, strict=True):
        assert window.add(at_ms, value)
        rows.append(
            vars(window.stats(at_ms, span, closed=closed)) | {"distinct": window.distinct(at_ms, span, 0, closed)}
        )
    found, theirs = pd.DataFrame(rows), series.rolling(span, closed=closed, min_periods=0)
    assert found.covered.all()
    for name, method in IN_PANDAS.items():
        np.testing.assert_allclose(found[name], getattr(theirs, method)(), rtol=1e-9, atol=1e-9, err_msg=name)
    assert list(found.distinct) == [it.nunique() for it in theirs]


def test_a_lagged_window_is_the_difference_of_two_in_pandas_whatever_the_order_of_arrival():
    (times, series), rng = history(200, seed=1), np.random.default_rng(SEED)
    far, near = (series.rolling(span, min_periods=0).agg(["count", "sum"]) for span in ("37ms", "7ms"))
    results = []
    for order in (range(200), range(199, -1, -1), rng.permutation(200)):
        window = rf.Rolling("37ms")
        for at in order:
            window.add(times[at], series.iloc[at])
        results.append(repr([window.stats(at_ms, "30ms", lag="7ms") for at_ms in times]))
        found = pd.DataFrame(vars(window.totals(at_ms, "30ms", lag="7ms")) for at_ms in times)
        np.testing.assert_allclose(found[["count", "sum"]], far - near, atol=1e-9)
    assert len(set(results)) == 1


def test_the_variance_survives_a_large_mean_and_a_huge_value_that_has_left():
    window = rf.Rolling("1s")
    for at_ms, value in enumerate([1e300, -1e18, 2.0**52 + 1, 2.0**52 + 2, 2.0**52 + 4, 0.1, 0.1, 0.1, math.inf]):
        window.add(at_ms, value)
    assert window.variance(4, 3) == pytest.approx(7 / 3, rel=1e-12)
    assert window.variance(8, 4) == 0 and window.sum(6, 2) == 0.2 and window.count(8, 4) == 3
    assert window.variance(1, 2) == math.inf


def test_an_event_in_the_far_future_costs_one_place_and_no_result():
    window = rf.Rolling("1s", capacity=3)
    for at_ms in (100, 2**63, 200):
        window.add(at_ms, 5)
    assert window.totals(200, "1s") == rf.Totals(2, 10, 5, True)


def test_buckets_equal_pandas_on_their_edges_and_hide_what_a_lag_hides():
    (times, series), keep = history(400, seed=2), list(IN_PANDAS)
    lean, rows, edges = rf.Buckets("60ms", "10ms", keep=keep), [], range(10, times[-1], 10)
    for end_ms in edges:
        for at in range(*np.searchsorted(times, [end_ms - 10, end_ms])):
            assert lean.add(times[at], series.iloc[at])
        rows.append(vars(lean.stats(end_ms, "40ms", closed="left")))
        assert lean.count(end_ms - 5, "10ms", lag="20ms") == lean.count(end_ms, "10ms", lag="30ms", closed="left")
    marks = pd.Series(np.nan, pd.to_datetime(edges, unit="ms"))
    both = pd.concat({"mark": marks, "event": series}).swaplevel().sort_index(level=0, sort_remaining=False)
    theirs, is_mark = (
        both.droplevel(1).rolling("40ms", closed="left", min_periods=0),
        both.index.isin(["mark"], level=1),
    )
    for name, method in IN_PANDAS.items():
        np.testing.assert_allclose(
            pd.DataFrame(rows)[name], getattr(theirs, method)()[is_mark], 1e-9, 1e-9, err_msg=name
        )


def events(count):
    rng = np.random.default_rng(SEED)
    values = np.where(
        rng.random(count) < 0.02, rng.choice([np.nan, np.inf, -0.0, 1e300], count), rng.normal(0, 50, count)
    )
    times = np.maximum(0, np.cumsum(rng.choice([0, 1, 40], count, p=[0.3, 0.5, 0.2])) - rng.integers(0, 90, count))
    items = rng.integers(0, 600, count, dtype=np.uint64) + np.uint64(2**63) * (rng.random(count) < 0.5)
    return pd.DataFrame({"at_ms": times, "item": items, "value": values, "key": np.arange(count) % 3})


def test_compiled_code_leaves_the_bytes_that_cpython_does():
    twins = Twins(ACTOR)
    assert not any(twins.send("Event", *event[:3]) for event in events(600).itertuples(index=False))
    assert twins.send("Event", -1, 0, 0.0) == "overflow"


def test_a_full_window_has_the_fuel_for_many_features():
    source = """
@rf.actor("full")
class Actor:
    window: rf.Rolling = rf.Rolling("1d", 244, buckets=1)
    total: float

    def on_mark(self, m: rf.Watermark):
        self.window.add(m.time_ms, m.time_ms / 3)
        for hours in range(40 if m.time_ms == 299 else 0):
            self.total += self.window.variance(299, 1000 + hours) + self.window.distinct(299, 1000 + hours)
"""
    cls = load(source)["Actor"]
    machine, state = rf._native.Interpreter(rf.build(cls)), bytes(size(record_type(cls)))
    for at_ms in range(300):
        state, fault = machine.handle(state, 7, kind_of(rf.Watermark), at_ms.to_bytes(8, "little"))
        assert fault is None
    assert any(state[-8:])


def test_a_backfill_has_the_results_of_pandas():
    names, (times, series) = load(ACTOR), history(300, seed=3)
    rows = pd.DataFrame({"at_ms": np.multiply(times, 20), "item": 1, "value": series.to_numpy(), "key": 7})
    rows = rows.drop_duplicates("at_ms")
    found = rf.backfill(
        names["Actor"], {names["Event"]: rows}, names["Read"], rows[["key", "at_ms"]], key="key", time="at_ms"
    )
    series = rows.value.set_axis(pd.to_datetime(rows.at_ms, unit="ms"))
    far, near = (series.rolling(span, min_periods=0).sum() for span in ("90ms", "30ms"))
    found = found.to_pandas()
    assert list(found.at_ms) == list(series.rolling("60ms", closed="left", min_periods=0).count())
    np.testing.assert_allclose(found.value, far - near, atol=1e-9)


def check_on(cluster):
    names, rows = load(ACTOR), events(900)
    cls, runtime = names["Actor"], rf.testing.Runtime(names["Actor"])
    cluster.deploy(cls, shards=2)
    rows["key"] += 3 * (np.arange(900) // 60)
    cluster.tell_table(cls, "Event", rows)
    for row in rows.itertuples():
        runtime.tell(cls, row.key, names["Event"](row.at_ms, row.item, row.value))
    exported = cluster.export(cls).to_pandas().set_index("key")
    assert len(exported) == 45 and exported["values.covered"].nunique() == 2
    assert [it for it in exported if it.startswith("counts.")] == ["counts.end_ms", "counts.count"]
    for key, found in exported.iterrows():
        actor = runtime.state(cls, key)
        assert list(map(float.hex, found.numbers)) == list(map(float.hex, actor.numbers))
        assert list(found.wholes) == actor.wholes
        for field, end_ms in (("values", actor.values.end_ms()), ("lean", actor.lean.end_ms() - 1)):
            stats = getattr(actor, field).stats(end_ms, "400ms")
            np.testing.assert_equal(
                [found[f"{field}.{it}"] for it in IN_PANDAS], [getattr(stats, it) for it in IN_PANDAS]
            )
        assert found["items.distinct"] == actor.items.distinct(actor.items.end_ms(), "400ms")
    return exported


def test_a_cluster_has_the_same_bits_and_keeps_a_window_while_its_settings_stay():
    with rf.connect(timeout=60) as cluster:
        before = check_on(cluster)
        moved = ACTOR.replace("    values: rf.R", "    first: int\n    values: rf.R").replace('"300ms")', '"200ms")')
        cluster.deploy(load(moved)["Actor"])
        after = cluster.export("spans").to_pandas().set_index("key").loc[before.index]
        pd.testing.assert_frame_equal(after[before.columns], before)
        with pytest.raises(rf.RefusedError, match="values.* would be lost"):
            cluster.deploy(load(moved.replace('"400ms", 12', '"400ms", 13'))["Actor"])


@pytest.mark.skipif("RINGFLEET_REQUIRE_GPU" not in os.environ, reason="needs a GPU, or tests/device/emulated.sh")
def test_the_same_bits_on_a_gpu():
    with rf.LocalCluster(workers=1, devices="gpu:0", binary=os.environ["RINGFLEET_BINARY"]) as local:
        check_on(local.connect(timeout=600))


@pytest.mark.parametrize(
    ("call", "advice", "is_also_raised"),
    [
        ("variance(0, '1h')", 'add "variance" to `keep`', True),
        ("sum(0, '1 fortnight')", "no duration", True),
        ("sum(0, timedelta(microseconds=5))", "no duration", True),
        ("sum(0, '1h', closed='open')", "`closed` is one of", True),
        ("sum(0, '1d', lag='1ms')", "reach back 86400001 ms", False),
        ("sum(0, timedelta(seconds=m.time_ms))", "a number of milliseconds", False),
        ("sum(0, 1.5)", "an integer is needed", False),
        ("sum(0)", "missing a required argument", False),
        ("distinct(0, '1h')", "no method `distinct`", False),
    ],
)
def test_a_mistake_is_refused_with_advice(call, advice, is_also_raised):
    source = "@rf.actor('a')\nclass A:\n    it: rf.Buckets = rf.Buckets('1d', '1h')\n    def on_mark(self, m: rf.Watermark):\n"
    cls = load(f"from datetime import timedelta\n{source}        self.it.{call}\n")["A"]
    with pytest.raises(rf.CompileError, match=advice):
        rf.build(cls)
    if is_also_raised:
        with pytest.raises(rf.InvalidError, match=advice):
            cls().on_mark(rf.Watermark(0))


def test_settings_that_exceed_a_state_say_what_fits():
    with pytest.raises(rf.InvalidError, match="hold 213 events"):
        rf.Rolling(timedelta(days=1), 500)
    with pytest.raises(rf.InvalidError, match="longer `step`"):
        rf.Buckets("30d", "1h")
