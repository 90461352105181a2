"""Measures Python actors: bench_actors.py RINGFLEET_BINARY [txmon] [fraud] [edit] [--json].

Use release builds of the binary and the wheel, on an idle machine: CPU time is that of all its processes. `fraud` needs bytewax and ray.
"""

import collections
import contextlib
import dataclasses
import itertools
import json
import os
import statistics
import sys
import time
from pathlib import Path

import ledger
import numpy as np
import pandas as pd
import ringfleet as rf
from oracle import load

sys.path.append(str(Path(__file__).parents[3] / "tests/peers"))
from figure_tables import Figure, table

RUNS = 3
EVENTS, CARDS, BATCH = 1_000_000, 25_000, 50_000
WINDOW_MS, LIMIT_CENTS, KEPT = 3_600_000, 150_000, 8


def busy_seconds():
    with open("/proc/stat") as file:
        user, nice, system, _, _, irq, softirq = map(int, file.readline().split()[1:8])
    return (user + nice + system + irq + softirq) / os.sysconf("SC_CLK_TCK")


def timed(work):
    """The result, and CPU seconds."""
    before = busy_seconds()
    return work(), busy_seconds() - before


def cluster():
    return rf.LocalCluster(workers=1, devices="cpu", binary=sys.argv[1])


def rates(what, count, ours, others):
    for name, seconds in others.items():
        yield Figure(
            what, count / statistics.median(ours), "events per CPU second", name, count / statistics.median(seconds)
        )


def main(*parts):
    """Runs the parts that the command line names, or all, and prints their figures."""
    names = [it for it in sys.argv[2:] if it != "--json"]
    if unknown := set(names) - {part.__name__ for part in parts}:
        sys.exit(f"there is no part named {', '.join(sorted(unknown))}")
    figures = [it for part in parts if part.__name__ in names or not names for it in part()]
    print(json.dumps([dataclasses.astuple(it) for it in figures]) if "--json" in sys.argv else table([figures]))


def post(postings, is_python, has_model):
    names = load(ledger.EXAMPLE.read_text())
    accounts, cases = (f"txmon.{'py' if is_python else 'v2'}.{it}" for it in ("account", "case"))
    with cluster() as local:
        connection = local.connect()
        for name, cls in ((cases, names["Case"]), (accounts, names["Account"])):
            connection.deploy(cls, shards=8) if is_python else local.apply(name, {"type": name, "shards": 8})
        connection.put_table("txmon.rules", pd.DataFrame([dataclasses.asdict(names["Rules"]())]))
        if has_model:
            connection.put_table("txmon.model", ledger.MODEL)
        _, seconds = timed(lambda: connection.tell_table(accounts, "Posting", postings))
        states = connection.export(accounts).to_pandas()[["key", "paid", "alerts", "spent_cents"]]
        return sorted(states.query("paid > 0 or alerts > 0").itertuples(index=False, name=None)), seconds


def txmon():
    """The built-in ledger, 30 times over, one month after another."""
    once = ledger.postings(sys.argv[1])
    span = (once.time_ms.max() - once.time_ms.min()) // ledger.DAY_MS * ledger.DAY_MS + ledger.DAY_MS
    postings = pd.concat(
        [once.assign(time_ms=once.time_ms + at * span, seq=once.seq + at * len(once)) for at in range(30)],
        ignore_index=True,
    )
    for has_model in (True, False):
        runs = [post(postings, is_python, has_model) for _ in range(RUNS) for is_python in (True, False)]
        if any(states != runs[0][0] for states, _ in runs):
            sys.exit("the accounts differ")
        seconds = [it for _, it in runs]
        yield from rates(
            f"`txmon.v2` in Python, {'with' if has_model else 'without'} its model",
            len(postings),
            seconds[::2],
            {"linked Rust": seconds[1::2]},
        )


@rf.message
class Pay:
    at_ms: int
    cents: int


@rf.message
class Alert:
    at_ms: int
    cents: int


ALERTS = rf.Topic("fraud", Alert)


@rf.actor("card")
class Card:
    """Alerts when the last payments of an hour are above a limit, and then not for an hour."""

    muted_ms: int
    count: int
    recent: rf.Fixed[list[Pay], KEPT]

    def on_pay(self, m: Pay, ctx: rf.Ctx) -> None:
        self.recent[self.count % KEPT] = m
        self.count += 1
        cents = sum(it.cents for it in self.recent if m.at_ms - it.at_ms < WINDOW_MS)
        if cents > LIMIT_CENTS and m.at_ms >= self.muted_ms:
            self.muted_ms = m.at_ms + WINDOW_MS
            ctx.publish(ALERTS, Alert(m.at_ms, cents))


def rule(state, at_ms, cents):
    """The same for the peers, as one would write it for CPython. Returns the sum if it is an alert."""
    recent = state[1]
    recent.append((at_ms, cents))
    total = 0
    for then, amount in recent:
        if at_ms - then < WINDOW_MS:
            total += amount
    if total > LIMIT_CENTS and at_ms >= state[0]:
        state[0] = at_ms + WINDOW_MS
        return total
    return 0


def new_state():
    return [0, collections.deque(maxlen=KEPT)]


def rows(frame):
    return zip(frame.key.tolist(), frame.at_ms.tolist(), frame.cents.tolist(), strict=True)


def batches(frame):
    return (frame.iloc[at : at + BATCH] for at in range(0, len(frame), BATCH))


def with_ringfleet(frame, expected):
    with cluster() as local:
        connection = local.connect()
        connection.deploy(Card, shards=8)
        with connection.subscribe(ALERTS) as alerts:

            def work():
                connection.tell_table(Card, Pay, frame)
                return [(it.key, it["at_ms"], it["cents"]) for it in itertools.islice(alerts, expected)]

            found = timed(work)
            if alerts.get(0.2):
                sys.exit("there are too many alerts")
            return found


def with_bytewax(frame):
    from bytewax import operators
    from bytewax.dataflow import Dataflow
    from bytewax.testing import TestingSink, TestingSource, run_main

    def step(state, event):
        state = state or new_state()
        total = rule(state, *event)
        return state, [(event[0], total)] if total else ()

    flow, found = Dataflow("fraud"), []
    source = operators.input("in", flow, TestingSource(batches(frame)))
    keyed = operators.flat_map(
        "rows", source, lambda batch: [(str(key), (at, cents)) for key, at, cents in rows(batch)]
    )
    operators.output("out", operators.stateful_flat_map("rule", keyed, step), TestingSink(found))
    _, seconds = timed(lambda: run_main(flow))
    return [(int(key), *alert) for key, alert in found], seconds


class RayWorker:
    def __init__(self):
        self.states = collections.defaultdict(new_state)

    def handle(self, keys, times, amounts):
        events, states = zip(keys.tolist(), times.tolist(), amounts.tolist(), strict=True), self.states
        return [(key, at, total) for key, at, cents in events if (total := rule(states[key], at, cents))]


@contextlib.contextmanager
def ray_running():
    import ray

    os.environ["RAY_USAGE_STATS_ENABLED"] = "0"
    ray.init(num_cpus=1, include_dashboard=False, log_to_driver=False, _node_ip_address="127.0.0.1")
    try:
        yield ray
    finally:
        ray.shutdown()


def with_ray(frame):
    with ray_running() as ray:
        worker = ray.remote(RayWorker).remote()

        def work(events):
            calls = [worker.handle.remote(it.key.values, it.at_ms.values, it.cents.values) for it in batches(events)]
            return [alert for found in ray.get(calls) for alert in found]

        work(frame.iloc[:1].assign(key=CARDS, cents=0))
        return timed(lambda: work(frame))


def fraud():
    rng = np.random.default_rng(1)
    times = 1_767_225_600_000 + np.sort(rng.integers(0, 2 * 86_400_000, EVENTS))
    frame = pd.DataFrame(
        {"key": rng.integers(0, CARDS, EVENTS), "at_ms": times, "cents": rng.lognormal(8, 1.3, EVENTS).astype(np.int64)}
    )
    seconds = collections.defaultdict(list)
    for _ in range(RUNS):
        found = {"Bytewax": with_bytewax(frame), "Ray with batches": with_ray(frame)}
        found["Ringfleet"] = with_ringfleet(frame, len(found["Ray with batches"][0]))
        for name, (alerts, took) in found.items():
            if sorted(alerts) != sorted(found["Ray with batches"][0]):
                sys.exit(f"the alerts of {name} differ")
            seconds[name].append(took)
    yield from rates("A fraud rule, from a DataFrame to alerts", EVENTS, seconds.pop("Ringfleet"), seconds)


def edit():
    source = "@rf.message\nclass Get:\n    n: int\n@rf.actor('edited')\nclass Actor:\n    def on_get(self, m: Get, ctx):\n        ctx.reply(Get({}))\n"
    example, times = ledger.EXAMPLE.read_text(), collections.defaultdict(list)
    with cluster() as local:
        connection = local.connect()
        for number in range(11):
            for name, text, cls in (
                ("a small actor", source.format(number), "Actor"),
                ("`txmon.v2`", example.replace("fail(1)", f"fail({number})"), "Account"),
            ):
                began = time.perf_counter()
                actor = load(text)[cls]
                connection.deploy(actor, durability="journal")
                reply = connection.ask(actor, 1, *(("Get", {"n": 0}) if cls == "Actor" else ("AccountAsked",)))
                times[name].append(time.perf_counter() - began)
                if reply.fields.get("n", number) != number:
                    sys.exit("the old code has answered")
    for name, seconds in times.items():
        yield Figure(f"An edit in Python to its first answer, {name}", statistics.median(seconds[1:]), "s")


if __name__ == "__main__":
    main(txmon, fraud, edit)
