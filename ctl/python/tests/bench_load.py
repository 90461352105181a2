"""Measures `load` of CSV against DuckDB on as many cores: bench_load.py RINGFLEET_BINARY [narrow] [wide] [--json].

Use a release build on an idle machine. DuckDB reads the file and sums each column. `load` also delivers each row to an actor that
does so, on a node that shares the cores. BENCH_ROWS sets the size.
"""

import json
import os
import resource
import statistics
import sys
import tempfile
import time

import duckdb
import ringfleet as rf
from bench_actors import RUNS, Figure, cluster, main

ROWS, KEYS = int(os.environ.get("BENCH_ROWS", "10000000")), 100_000


@rf.message
class Narrow:
    cents: int


@rf.message
class Wide:
    cents: int
    at_ms: int
    shop: int
    terminal: int
    category: int
    country: int
    km: float
    latitude: float
    longitude: float
    risk: float


@rf.actor("totals")
class Totals:
    total: float

    def on_narrow(self, m: Narrow, ctx: rf.Ctx) -> None:
        self.total += m.cents

    def on_wide(self, m: Wide, ctx: rf.Ctx) -> None:
        self.total += m.cents + m.at_ms % 1000 + m.shop + m.terminal + m.category + m.country
        self.total += m.km + m.latitude + m.longitude + m.risk


def cpu_seconds(who):
    usage = resource.getrusage(who)
    return usage.ru_utime + usage.ru_stime


def compare(message, columns):
    """`columns` has the SQL of each one's values."""
    database = duckdb.connect(config={"threads": len(os.sched_getaffinity(0))})
    values = ", ".join(f"{sql} as {name}" for name, sql in columns.items())
    sums = " + ".join(f"sum({name} % 1000)" if name == "at_ms" else f"sum({name})" for name in columns)
    runs = []
    with tempfile.TemporaryDirectory() as folder, cluster() as local:
        path, connection = f"{folder}/rows.csv", local.connect()
        database.execute(f"copy (select hash(i) % {KEYS} as key, {values} from range({ROWS}) t(i)) to '{path}'")
        connection.deploy(Totals)
        for _ in range(RUNS):
            started, before = time.perf_counter(), cpu_seconds(resource.RUSAGE_SELF)
            expected, _ = database.execute(f"select {sums}, max(key) from read_csv('{path}')").fetchone()
            theirs = time.perf_counter() - started, cpu_seconds(resource.RUSAGE_SELF) - before
            before = cpu_seconds(resource.RUSAGE_CHILDREN)
            said = json.loads(local.run("-o", "json", "load", "totals", message, path, "--key=key"))
            runs.append((said["seconds"], cpu_seconds(resource.RUSAGE_CHILDREN) - before, *theirs))
        total = connection.export(Totals).to_pandas().total.sum()
    if abs(total / (RUNS * expected) - 1) > 1e-10:
        sys.exit(f"the actors' total is {total}, and DuckDB's {RUNS * expected}")
    ours, our_cpu, theirs, their_cpu = (ROWS / statistics.median(seconds) for seconds in zip(*runs, strict=True))
    yield Figure(f"`load`, CSV of {len(columns) + 1} columns", ours, "rows/s", "DuckDB", theirs)
    yield Figure(f"The command alone, {len(columns) + 1} columns", our_cpu, "rows per CPU second", "DuckDB", their_cpu)


def narrow():
    return compare("Narrow", {"cents": "hash(i, 1) % 100000"})


def wide():
    integers = {"cents": 100_000, "shop": 1_000_000, "terminal": 100_000_000, "category": 64, "country": 256}
    floats = {"km": 100, "latitude": 10_000, "longitude": 10_000, "risk": 1_000_000}
    columns = {name: f"hash(i, '{name}') % {count}" for name, count in integers.items()}
    columns |= {name: f"hash(i, '{name}') % 900000 / {scale}" for name, scale in floats.items()}
    return compare("Wide", columns | {"at_ms": "1767225600000 + 7 * i"})


if __name__ == "__main__":
    main(narrow, wide)
