"""Compares `tell_table` with the Rust client's `tell_many`, and `ask_table` with it: bench.py RINGFLEET_BINARY [--json].

Use release builds of the binary and the wheel. The cluster, set and messages are those of `ringfleet bench files`.
BENCH_ROWS sets the size.
"""

import json
import os
import statistics
import subprocess
import sys
import tempfile
import time

import pyarrow as pa
import ringfleet
from bench_actors import Figure, main

MANIFEST = "{apiVersion: ringfleet.io/v1alpha1, kind: ActorSet, metadata: {name: c}, spec: {type: counter, shards: 64}}"
PASSES = 5


def ctl(*arguments: str, stdin: str = "") -> str:
    return subprocess.run([sys.argv[1], *arguments], input=stdin, stdout=subprocess.PIPE, text=True, check=True).stdout


def python_rates(rows: int) -> tuple[float, float]:
    """Those of `tell_table` and `ask_table`, each the median of passes that alternate."""
    table = pa.table({"key": pa.array(range(rows), pa.uint64()), "amount": pa.repeat(3, rows)})
    told, asked = [], []
    with ringfleet.connect("dev-client", timeout=600) as cluster:
        # This activates the actors. Each total is then different, so a reply in the wrong row shows.
        cluster.tell_table("c", "Add", pa.table({"key": table["key"], "amount": table["key"]}))
        for done in range(1, PASSES + 1):
            started = time.perf_counter()
            counts = cluster.tell_table("c", "Add", table)
            told.append(time.perf_counter() - started)
            started = time.perf_counter()
            replies = cluster.ask_table("c", "Read", table)
            asked.append(time.perf_counter() - started)
            expected = {"total": range(3 * done, 3 * done + rows), "adds": pa.repeat(pa.scalar(done + 1, "uint64"), rows)}
            if counts.handled != rows or replies.failures or replies.to_arrow().columns != pa.table(expected).columns:
                sys.exit("a message was lost or doubled")
    return rows / statistics.median(told), rows / statistics.median(asked)


def tables() -> list[Figure]:
    rows = int(os.environ.get("BENCH_ROWS", "4000000"))
    with tempfile.TemporaryDirectory() as home:
        os.environ["RINGFLEET_CONFIG"] = f"{home}/config.yaml"
        os.environ.pop("RINGFLEET_CONTEXT", None)
        rust = json.loads(ctl("bench", "files", f"--rows={rows}", "-o", "json"))[0]["rows_per_second"]
        ctl("dev", "up", f"--dir={home}/dev", "--coordinators=1", "--nodes=1", "--workers=2", "--devices=cpu")
        try:
            ctl("apply", "-f", "-", stdin=MANIFEST)
            python, asks = python_rates(rows)
        finally:
            ctl("dev", "down", f"--dir={home}/dev")
    return [
        Figure("`tell_table` in Python", python, "rows/s", "client tells", rust),
        Figure("`ask_table`", asks, "rows/s", "`tell_table`", python),
    ]


if __name__ == "__main__":
    main(tables)
