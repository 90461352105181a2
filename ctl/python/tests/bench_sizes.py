"""Measures events of 80 bytes against those of 24: bench_sizes.py RINGFLEET_BINARY [volatile] [journal] [--json].

Use release builds of the binary and the wheel, on an idle machine. RINGFLEET_BENCH_EVENTS changes the events of a round.
"""

import os
import statistics
import sys
import time

import numpy as np
import pandas as pd
import ringfleet as rf
from bench_actors import RUNS, Figure, cluster, main

EVENTS, KEYS, SHARDS = int(os.environ.get("RINGFLEET_BENCH_EVENTS", "2000000")), 100_000, 256


@rf.message
class Short:
    a: int
    b: int
    c: int


@rf.message
class Long:
    a: int
    b: int
    c: int
    d: int
    e: int
    f: int
    g: int
    h: int
    i: int
    j: int


@rf.actor("sizes")
class Sums:
    total: int

    def on_short(self, m: Short, ctx: rf.Ctx):
        self.total += m.c

    def on_long(self, m: Long, ctx: rf.Ctx):
        self.total += m.j


def compare(durability):
    rng, seconds = np.random.default_rng(1), {Short: [], Long: []}
    frames = {
        message: pd.DataFrame({name: rng.integers(0, KEYS, EVENTS) for name in ("key", *fields)})
        for message, fields in ((Short, "abc"), (Long, "abcdefghij"))
    }
    with cluster() as local:
        connection = local.connect()
        connection.deploy(Sums, shards=SHARDS, durability=durability)
        # The first round creates the actors, and is not counted.
        for _ in range(1 + RUNS):
            for message, frame in frames.items():
                began = time.perf_counter()
                connection.tell_table(Sums, message.__name__, frame)
                seconds[message].append(time.perf_counter() - began)
        total = connection.export(Sums).to_pandas().total.sum()
    if total != (1 + RUNS) * (frames[Short].c.sum() + frames[Long].j.sum()):
        sys.exit("the sums differ")
    long, short = (EVENTS / statistics.median(seconds[message][1:]) for message in (Long, Short))
    return [Figure(f"80-byte events from a DataFrame, {durability}", long, "events/s", "24 bytes", short)]


def volatile():
    return compare("volatile")


def journal():
    return compare("journal")


if __name__ == "__main__":
    main(volatile, journal)
