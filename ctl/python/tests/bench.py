"""Compares `tell_table` with the Rust client's `tell_many`: bench.py RINGFLEET_BINARY [ROWS].

Use release builds of the binary and the wheel. The cluster, set and messages are those of `ringfleet bench files`.
"""

import json
import os
import subprocess
import sys
import tempfile
import time

import pyarrow as pa
import ringfleet

MANIFEST = "{apiVersion: ringfleet.io/v1alpha1, kind: ActorSet, metadata: {name: c}, spec: {type: counter, shards: 64}}"


def ctl(*arguments: str, stdin: str = "") -> str:
    return subprocess.run([sys.argv[1], *arguments], input=stdin, stdout=subprocess.PIPE, text=True, check=True).stdout


def python_rate(rows: int) -> float:
    table = pa.table({"key": pa.array(range(rows), pa.uint64()), "amount": pa.repeat(3, rows)})
    with ringfleet.connect("dev-client", timeout=600) as cluster:
        # The first pass activates the actors.
        cluster.tell_table("c", "Add", table)
        started = time.perf_counter()
        cluster.tell_table("c", "Add", table)
        seconds = time.perf_counter() - started
        if pa.table(cluster.export("c"))["total"].to_pylist() != [6] * rows:
            sys.exit("a message was lost or doubled")
    return rows / seconds


def main() -> None:
    rows = int(sys.argv[2]) if len(sys.argv) > 2 else 4_000_000
    with tempfile.TemporaryDirectory() as home:
        os.environ["RINGFLEET_CONFIG"] = f"{home}/config.yaml"
        os.environ.pop("RINGFLEET_CONTEXT", None)
        rust = json.loads(ctl("bench", "files", f"--rows={rows}", "-o", "json"))[0]["rows_per_second"]
        ctl("dev", "up", f"--dir={home}/dev", "--coordinators=1", "--nodes=1", "--workers=2", "--devices=cpu")
        try:
            ctl("apply", "-f", "-", stdin=MANIFEST)
            python = python_rate(rows)
        finally:
            ctl("dev", "down", f"--dir={home}/dev")
    print(f"Rust {rust:,.0f} rows/s, Python {python:,.0f} rows/s, ratio {python / rust:.2f}")


if __name__ == "__main__":
    main()
