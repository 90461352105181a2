"""The measurements behind each table of docs/performance.md. A failed check or a missing peer raises an error."""

import argparse
import importlib
import json
import os
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from statistics import median
from typing import Any

import compare
import features
import flink_peer
import graph
import numpy as np
import score
from compare import bench
from figure_tables import Figure
from workload import PeerError

MIB = 1 << 20
PYTHON_TESTS = Path(__file__).resolve().parents[2] / "ctl/python/tests"
Figures = Iterator[Figure]


def by(field: str, rows: list[dict[str, Any]]) -> dict[Any, dict[str, Any]]:
    return {row[field]: row for row in rows}


def json_lines(*command: str | Path) -> list[Any]:
    """What a program prints with `--json`. Other lines are those of a peer."""
    lines = subprocess.check_output([*command, "--json"], text=True).splitlines()
    return [json.loads(line) for line in lines if line.startswith(('{"', '[{"', '[["'))]


def from_python(args: argparse.Namespace, script: str, *parts: str) -> Figures:
    (rows,) = json_lines(sys.executable, PYTHON_TESTS / script, args.ringfleet, *parts)
    return (Figure(*row) for row in rows)


def applications(args: argparse.Namespace) -> Figures:
    """One worker, against one thread of the program that would do the job otherwise."""
    with tempfile.TemporaryDirectory() as folder:
        saved = Path(folder)
        trees = by("row", bench(args, "score", "--devices", "cpu:1", "--rows", "scorer,trees", "--save", saved)["rows"])["trees"]
        if not (xgboost := score.xgboost_rates(saved)):
            raise PeerError("XGBoost is not installed")
        yield Figure("Scoring, from client to alert", trees["per_second"], "events/s", "XGBoost", xgboost["xgboost, one thread"])

        report = bench(args, "nexmark", "--events", args.events, "--workers", 1, "--save", saved)
        expected = Counter((saved / "rows.txt").read_text(encoding="utf-8").splitlines())
        with compare.running("Flink") as scratch:
            flink = flink_peer.measure(scratch, saved / "events.csv", expected, 1)
        theirs = args.events / (flink.queries.cpu_seconds - flink.reading.cpu_seconds)
        yield Figure("NEXMark, five queries", args.events / report["cpu_seconds"], "events per CPU second", "Flink SQL", theirs)

        rows = bench(args, "app", "graph", "--devices", "cpu:1", "--save", saved)["rows"]
        rounds = rows[0]["count"] // ((saved / "columns.u32").stat().st_size // 4)
        scipy = graph.rates(saved, rounds, np, importlib.import_module("scipy.sparse"), lambda: None)
        for row in rows:
            yield Figure(row["row"], row["per_second"], "edges/s", "SciPy", scipy[row["row"]])


def events(args: argparse.Namespace) -> Figures:
    report = bench(args, "features", "--devices", "cpu:2", "--trees", features.TREES)
    (row,) = report["rows"]
    yield Figure("`bench features`, from producer to reader", row["per_second"], "events/s")
    yield Figure("The same by CPU time", row["per_cpu_second"], "events per CPU second", "Bytewax with XGBoost", features.rate(args, report))
    yield from from_python(args, "bench_sizes.py")


def simulations(args: argparse.Namespace) -> Figures:
    for words in [["wavesim"], ["wavesim", "--volume"], ["audio"], ["montecarlo"]]:
        for row in bench(args, "app", *words, "--devices", "cpu:1")["rows"]:
            yield Figure(f"`{words[0]}`, {row['row']}", row["per_second"], f"{row['unit']}/s", "serial loop", row["serial_per_second"])


def scoring(args: argparse.Namespace) -> Figures:
    rows = by("row", bench(args, "score", "--devices", "cpu:1", "--rows", "latency,pause")["rows"])
    latency, calm = rows["latency"], rows["pause-none"]["max_us"] / 1000
    if not latency["is_rate_reached"]:
        raise PeerError(f"scoring did not reach {latency['offered_per_second']:,} events/s")
    for name, field in [("median", "p50_us"), ("p99", "p99_us")]:
        yield Figure(f"Event to alert at {latency['offered_per_second']:,} events/s, {name}", latency[field] / 1000, "ms")
    for name, row in [("is uploaded", "pause-put"), ("is switched", "pause-switch")]:
        yield Figure(f"Longest gap between answers while a 100 MB table {name}", rows[row]["max_us"] / 1000, "ms", "no new table", calm)


def peers(args: argparse.Namespace) -> Figures:
    rates = compare.message_rates(args)
    for row, name in [("tells", "Tells"), ("asks", "Single asks"), ("batched-asks", "Batched asks")]:
        ours, *others = (rate for rate in rates if rate.versus == row)
        for other in others:
            yield Figure(f"{name}: {other.system}", ours.per_second, "messages/s", other.system.split()[0], other.per_second)


def cluster(args: argparse.Namespace) -> Figures:
    rows = by("row", bench(args, "cluster")["rows"])
    for row, name, unit, baseline in [
        ("tells", "Client tells", "messages/s", "bare QUIC"),
        ("columns", "`tell_columns`", "messages/s", "bare QUIC"),
        ("link", "Node to node", "messages/s", "bare QUIC"),
        ("asks", "Single asks", "messages/s", "tells"),
        ("batched-asks", "`ask_many`", "messages/s", "tells"),
        ("bank-zipf", "Bank with Zipf 1.1 keys", "messages/s", "uniform keys"),
        ("sums-zipf", "Sums with Zipf 1.1 keys", "messages/s", "uniform keys"),
        ("sums-combined", "The same with a combiner", "messages/s", "uniform keys"),
        ("pagerank", "PageRank, an actor per vertex", "edges/s", "serial loop"),
        ("pagerank-combined", "PageRank with a combiner", "edges/s", "serial loop"),
    ]:
        yield Figure(name, rows[row]["per_second"], unit, baseline, rows[rows[row]["baseline"]]["per_second"])
    long, short = (rows[row]["bytes_per_second"] / MIB for row in ("long", "short"))
    yield Figure("Payload of 256-byte messages", long, "MiB/s", "32-byte messages", short)
    for name, field in [("median", "p50_us"), ("p99", "p99_us")]:
        yield Figure(f"Time of an ask at 10,000/s, {name}", rows["latency"][field], "µs", "paced QUIC", rows["quic-paced"][field])


def shards(args: argparse.Namespace) -> Figures:
    names = {"link": "Node to node", "tells": "Client tells", "batched-asks": "`ask_many`"}
    timed = {count: by("row", bench(args, "cluster", "--rows", ",".join(names), "--shards", count, "--duration", "3s")["rows"]) for count in (8, 4096)}
    for row, name in names.items():
        many, few = (timed[count][row]["node_cpu_seconds_per_million"] * 1000 for count in (4096, 8))
        yield Figure(f"{name}: CPU time of the nodes", many, "ns", "8 shards", few)


def durability(args: argparse.Namespace) -> Figures:
    volatile, *durable = bench(args, "durability", "--duration", "20s")
    for run in durable:
        kind = f"`{run['durability']}`"
        for name, field, unit, scale in [
            ("actor to actor", "actor_messages_per_second", "messages/s", 1),
            ("client tells", "tells_per_second", "messages/s", 1),
            ("peak memory of an agent", "peak_bytes", "MiB", MIB),
        ]:
            yield Figure(f"{kind}: {name}", run[field] / scale, unit, "volatile", volatile[field] / scale)
        yield Figure(f"{kind}: pause for a checkpoint", run["pause_ms_median"], "ms")
        yield Figure(f"{kind}: SIGKILL of a node to the first answer", run["recovery_seconds"], "s")


def migration(args: argparse.Namespace) -> Figures:
    report = bench(args, "migrate", "--moves", 10)
    moves, drain = report["moves"], report["drain"]
    steps = sum(moves[f"{step}_ms"] for step in ("capture", "transfer", "commit", "restore"))
    yield Figure("Pause of a shard of 10,000 actors", moves["pause_ms"], "ms", "capture, transfer, commit and restore", steps)
    yield Figure("Another set during moves", moves["others_during_per_second"], "messages/s", "between moves", moves["others_between_per_second"])
    yield Figure("Drain of 1 GiB", drain["bytes"] / drain["seconds"] / MIB, "MiB/s", "bare QUIC", report["quic_bytes_per_second"] / MIB)
    yield Figure("Peak memory of the source", drain["source_peak_bytes"] / MIB, "MiB", "before the drain", drain["source_before_bytes"] / MIB)


def against_its_baseline(row: dict[str, Any], name: str, baseline: str) -> Figure:
    return Figure(name, row["rows_per_second"], "rows/s", baseline, row["rows_per_second"] / row["times_baseline"])


def files(args: argparse.Namespace) -> Figures:
    rows = by("operation", bench(args, "files"))
    for verb, baseline in [("load", "client tells"), ("export", "asking each key")]:
        for extension, name in [("csv", "CSV"), ("jsonl", "JSON Lines"), ("parquet", "Parquet")]:
            yield against_its_baseline(rows[f"{verb} {extension}"], f"`{verb}`, {name}", baseline)
        peaks = (rows[f"{verb} parquet"][field] / MIB for field in ("peak_bytes", "peak_bytes_at_a_tenth"))
        yield Figure(f"Peak memory of `{verb}`, Parquet", next(peaks), "MiB", "a tenth of the rows", next(peaks))
    yield from from_python(args, "bench_load.py")


def pipelines(args: argparse.Namespace) -> Figures:
    flight = by("operation", bench(args, "flight")["rows"])
    yield against_its_baseline(flight["Flight DoPut"], "Flight `DoPut`", "`tell_columns`")
    yield against_its_baseline(flight["Flight DoGet"], "Flight `DoGet`", "the client's `export`")
    for row in bench(args, "topics", "--duration", "5s"):
        name = f"A durable topic that gets one message in {row['one_in']}"
        yield Figure(name, row["durable"]["tells_per_second"], "tells/s", "live topic", row["baseline_tells_per_second"])
    yield from from_python(args, "bench.py")


def kafka(args: argparse.Namespace) -> Figures:
    ((_, text, small, avro),) = json_lines(args.bench_kafka)
    for name, row in (("JSON", text), ("Avro", avro)):
        yield Figure(f"Kafka source, 10 M {name} records", row["per_second"], "records/s", "bare consumer", row["bare_per_second"])
    yield Figure("Its peak memory, Avro", avro["peak_kib"] / 1024, "MiB", "a tenth of the records", small["peak_kib"] / 1024)
    (sums,) = json_lines(args.bench_kafka, "--flink")
    for name, field, unit in [
        ("Kafka to actors to Kafka, exactly once", "per_cpu_second", "records per CPU second"),
        ("The same by the clock", "per_second", "records/s"),
    ]:
        yield Figure(name, sums["ringfleet"][field], unit, "Flink", sums["flink"][field])
    (times,) = json_lines(args.bench_kafka, "--latency")
    for name, field in [("median", "p50_us"), ("p99", "p99_us")]:
        row = f"The same at least once and 10,000 records/s, {name}"
        yield Figure(row, times["ringfleet"][field], "µs", "bare consumer and producer", times["bare"][field])


def uploaded(args: argparse.Namespace) -> Figures:
    lines = json_lines(args.bench_packages, "--bench", "speed", "switch")
    # The row `txmon` is left out: it depends on its client, which is a test build here.
    ours, linked = (median(line[field] for line in lines if line["row"] == "bank") for field in ("uploaded", "linked"))
    yield Figure("`bank`, uploaded", ours, "transfers per CPU second", "linked", linked)
    rows = by("row", lines)
    yield Figure("`actor put` to the first new answer, three nodes", rows["put to first new answer"]["median_ms"], "ms")
    for name in ("median", "worst"):
        gap, quiet = (rows[row][f"{name}_ms"] for row in ("longest gap", "without a switch"))
        yield Figure(f"Longest gap between answers in a switch, {name} of 20", gap, "ms", "no switch", quiet)
    yield from from_python(args, "bench_actors.py")


def windows(args: argparse.Namespace) -> Figures:
    return from_python(args, "bench_features.py", "live", "backfill", "sql")


def jobs(args: argparse.Namespace) -> Figures:
    yield from from_python(args, "bench_jobs.py", "training")
    yield from from_python(args, "bench_scale.py", "clock")
    yield from from_python(args, "bench_jobs.py", "growth", "live", "http")


def scale(args: argparse.Namespace) -> Figures:
    return from_python(args, "bench_scale.py", "capacity", "threads", "busy", "distinct", "zipf")


def tenants(args: argparse.Namespace) -> Figures:
    rows = by("name", bench(args, "tenants", "--rounds", 3, "--duration", "2s"))
    for row, name, unit, baseline in [
        ("checks: tells/s of a client", "Client tells in a tenant", "messages/s", "no tenants"),
        ("checks: tells/s of handlers", "Actor to actor in a tenant", "messages/s", "no tenants"),
        ("neighbour: tells/s", "Tells beside a tenant that offers ten times its limit", "messages/s", "alone"),
        ("neighbour: p99 of an ask, us", "Time of an ask beside it, p99", "µs", "alone"),
    ]:
        yield Figure(name, rows[row]["measured"], unit, baseline, rows[row]["baseline"])


def tracing(args: argparse.Namespace) -> Figures:
    """Three rounds, because the baseline has a cluster of its own, and so may meet another phase of the machine."""

    def rates() -> dict[Any, dict[str, Any]]:
        return by("row", bench(args, "cluster", "--rows", "tells,batched-asks,bank", "--duration", "2s")["rows"])

    untraced, traced = [], []
    for _ in range(3):
        untraced.append(rates())
        os.environ["RINGFLEET_TRACE_ONE_IN"] = "10000"
        traced.append(rates())
        del os.environ["RINGFLEET_TRACE_ONE_IN"]
    for row, name in [("tells", "Client tells"), ("batched-asks", "`ask_many`"), ("bank", "Actor to actor")]:
        ours, baseline = (median(run[row]["per_second"] for run in runs) for runs in (traced, untraced))
        yield Figure(name, ours, "messages/s", "untraced", baseline)


SECTIONS: dict[str, Callable[[argparse.Namespace], Figures]] = {
    section.__name__: section
    for section in (
        *(events, applications, simulations, scoring, peers, cluster, shards, durability),
        *(migration, files, pipelines, kafka, uploaded, windows, jobs, scale, tenants, tracing),
    )
}
