"""Windows and sketches in Python actors."""

import math
import os
import random
import sys

import numpy as np
import pandas as pd
import pytest
import ringfleet as rf
from oracle import Twins, load

ACTOR = """
@rf.message
class Event:
    at_ms: int
    item: int
    value: float

@rf.actor("summaries")
class Actor:
    hour: rf.Sliding = rf.Sliding("40ms", 4, lateness="20ms")
    day: rf.Tumbling = rf.Tumbling("50ms")
    fading: rf.Decay = rf.Decay("30ms")
    last: rf.Last = rf.Last(3)
    items: rf.Distinct = rf.Distinct(16)
    spread: rf.Quantiles = rf.Quantiles(100, low=-50, error=0.2)
    top: rf.Top = rf.Top(3)
    by_item: rf.Map = rf.Map(4)
    alarm: rf.Alarm = rf.Alarm()
    numbers: rf.Fixed[list[float], 14]
    wholes: rf.Fixed[list[int], 17]

    def on_event(self, m: Event, ctx: rf.Ctx):
        t, hour = m.at_ms, self.hour
        self.fading.add(t, m.value)
        self.items.add(m.item)
        self.top.add(m.item % 7, weight=2)
        self.alarm.set_earliest(t + 20)
        if m.item % 11 == 0:
            self.by_item.discard(self.by_item.key(0))
        if m.item % 97 == 0:
            self.items.reset()
        self.wholes = [
            hour.add(t, m.value), self.day.add(t), self.last.add(t, m.value), self.spread.add(m.value), self.by_item.add(m.item % 6),
            hour.count(t), hour.covers(t), self.day.count(t), self.last.time_ms(1), self.top.key(), self.top.weight(1), self.top.error(2),
            self.top.estimate(3), self.by_item.has(2), self.alarm.time_ms(), self.alarm.fires(t), self.by_item.put(9, m.value),
        ]
        self.numbers = [
            hour.sum(t), hour.mean(t), hour.variance(t), hour.minimum(t), hour.maximum(t), self.fading.sum(t + 5), self.fading.weight(t),
            self.fading.mean(), self.last.value(2), self.last.mean(), self.items.estimate(), self.spread.quantile(0.3),
            self.by_item.lookup(1, -1), self.by_item.value(3),
        ]
"""


def events(count):
    rng = random.Random(int(os.environ.get("RINGFLEET_SEED") or 0))
    odd = [math.nan, math.inf, -0.0, 1e300]
    values = (rng.choice(odd) if rng.random() < 0.02 else rng.uniform(-60, 120) for _ in range(count))
    return [(at + rng.randrange(90), rng.randrange(1000), value) for at, value in enumerate(values)]


def test_compiled_code_leaves_the_bytes_that_cpython_does():
    twins = Twins(ACTOR)
    assert not any(twins.send("Event", *event) for event in events(1500))
    assert twins.send("Event", -1, 0, 0.0) == "overflow"


def check_on(cluster):
    names, rows = (
        load(ACTOR),
        pd.DataFrame(events(2000), columns=["at_ms", "item", "value"]).assign(key=np.arange(2000) % 50),
    )
    cls, runtime = names["Actor"], rf.testing.Runtime(names["Actor"])
    cluster.deploy(cls, shards=2)
    cluster.tell_table(cls, "Event", rows)
    for row in rows.itertuples():
        runtime.tell(cls, row.key, names["Event"](row.at_ms, row.item, row.value))
    exported = cluster.export(cls).to_pandas().set_index("key")
    assert len(exported) == 50
    for key, found in exported.iterrows():
        actor = runtime.state(cls, key)
        assert list(map(float.hex, found.numbers)) == list(map(float.hex, actor.numbers))
        assert list(found.wholes) == actor.wholes
        assert found["hour.sum"] == actor.hour.sum(actor.hour.end_ms() - 1)
        assert found["top.entries"][0] == {"key": actor.top.key(), "weight": actor.top.weight()}
    cluster.tell(cls, 99, names["Event"](45, 1, 2.5))
    state = cluster.state(cls, 99)
    assert (state["hour.end_ms"], state["hour.count"], state["alarm.time_ms"]) == (50, 1, 65)
    assert math.isnan(state["hour.variance"]) and state["last.entries"] == [{"time_ms": 45, "value": 2.5}]


def test_a_cluster_has_the_same_bits_and_shows_the_results():
    with rf.connect(timeout=60) as cluster:
        check_on(cluster)
        edited = load(ACTOR.replace('"40ms", 4', '"80ms", 4').replace('"20ms"', '"40ms"'))["Actor"]
        with pytest.raises(rf.RefusedError, match="hour.* would be lost"):
            cluster.deploy(edited)
        cluster.deploy(edited, allow_drop=True)
        state = cluster.state(edited, 99)
        assert (state["hour.count"], state["day.count"]) == (0, 1)


@pytest.mark.skipif("RINGFLEET_REQUIRE_GPU" not in os.environ, reason="needs a GPU, or tests/device/emulated.sh")
def test_the_same_bits_on_a_gpu():
    with rf.LocalCluster(workers=1, devices="gpu:0", binary=os.environ["RINGFLEET_BINARY"]) as local:
        check_on(local.connect(timeout=600))


@pytest.mark.parametrize(
    ("field", "statement", "advice"),
    [
        ("it: rf.Sliding", "pass", r"write `name: rf.Sliding = rf.Sliding\(...\)`"),
        ("it: rf.Last = rf.Last(2)", "self.it.append(1)", "it has add, count"),
        ("it: rf.Top = rf.Top(2)", "self.it.add(1.5)", "float cannot be stored"),
        ("it: rf.Top = rf.Top(2)", "self.it.add()", "missing a required argument"),
    ],
)
def test_a_mistake_is_refused_with_advice(field, statement, advice):
    source = f"@rf.actor('a')\nclass A:\n    {field}\n    def on_mark(self, m: rf.Watermark):\n        {statement}\n"
    with pytest.raises(rf.CompileError, match=advice):
        rf.build(load(source)["A"])


def rms(errors):
    return math.sqrt(np.mean(np.square(errors)))


@pytest.mark.skipif(sys.version_info >= (3, 14), reason="`.ci/run --full python` runs it on the oldest Python")
def test_errors_are_like_those_of_apache_datasketches():
    import datasketches

    rng, errors = np.random.default_rng(1), []
    for _ in range(60):
        ours, theirs, union = rf.Distinct(256), datasketches.hll_sketch(8), datasketches.hll_union(8)
        halves = [datasketches.hll_sketch(8) for _ in range(2)]
        for at, item in enumerate(rng.integers(0, 2**62, 3000).tolist()):
            ours.add(item), theirs.update(item), halves[at % 2].update(item)
        union.update(halves[0]), union.update(halves[1])
        errors.append([it / 3000 - 1 for it in (ours.estimate(), theirs.get_estimate(), union.get_estimate())])
    own, in_order, merged = map(rms, np.transpose(errors))
    print(f"distinct: {own:.3f}, DataSketches {in_order:.3f} in order and {merged:.3f} merged")
    assert own < 1.25 * merged

    values, ours, theirs = rng.lognormal(4, 1, 20_000), rf.Quantiles(10_000), datasketches.kll_floats_sketch(64)
    for value in values.tolist():
        ours.add(value), theirs.update(value)
    shares = np.linspace(0.01, 0.99, 99)
    exact = np.quantile(values, shares, method="inverted_cdf")
    own, kll = (rms(np.array(list(map(it, shares))) / exact - 1) for it in (ours.quantile, theirs.get_quantile))
    print(f"quantiles: {own:.3f}, KLL {kll:.3f} in {len(theirs.serialize())} bytes")
    assert own < 0.02 and own < 1.25 * kll

    keys, ours, theirs = rng.zipf(1.3, 20_000) % 10_000, rf.Top(48), datasketches.frequent_strings_sketch(6)
    for key in keys.tolist():
        ours.add(key), theirs.update(str(key))
    counts = pd.Series(keys).value_counts().head(10).items()
    errors = [(ours.estimate(key) - count, theirs.get_estimate(str(key)) - count) for key, count in counts]
    own, frequent = map(rms, np.transpose(errors))
    print(f"top ten: {own:.1f}, DataSketches {frequent:.1f}")
    assert own <= 1.25 * frequent + 1
