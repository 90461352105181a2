#!/usr/bin/env python3
"""Runs Ringfleet, NATS, Ray and Flink one after another on this machine, and prints checked rates and ratios."""

import argparse
import importlib.util
import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import flink_peer
import nats_peer
import ray_peer
from workload import ACTORS, BATCH, PeerError, Rate

PEERS = ("nats", "ray", "flink")
ROWS = ("tells", "asks", "batched-asks")


def positive(text: str) -> int:
    if not text.isdecimal() or int(text) == 0:
        raise argparse.ArgumentTypeError(f"{text!r} is not a positive integer")
    return int(text)


def arguments(words: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--ringfleet", default="target/release/ringfleet", help="a release build")
    parser.add_argument("--nats-server", default="nats-server", help="the NATS server")
    parser.add_argument("--peers", nargs="+", choices=PEERS, default=PEERS, help="whom to compare with")
    parser.add_argument("--clients", type=positive, default=1, help="clients that send tells and asks")
    parser.add_argument("--workers", type=positive, default=1, help="Ringfleet's CPU workers, and Flink's parallelism")
    parser.add_argument("--seconds", type=positive, default=3, help="duration of each row of tells or asks")
    parser.add_argument("--events", type=positive, default=2_000_000, help="NEXMark events")
    args = parser.parse_args(words)
    packages = f"run pip install -r {Path(__file__).with_name('requirements.txt')}"
    for is_needed, found, advice in [
        (True, shutil.which(args.ringfleet), f"{args.ringfleet} was not found: run cargo build --release, or pass --ringfleet"),
        ("nats" in args.peers, shutil.which(args.nats_server), f"{args.nats_server} was not found: install it, or pass --nats-server"),
        ("ray" in args.peers, importlib.util.find_spec("ray"), f"Ray is not installed: {packages}"),
        ("flink" in args.peers, importlib.util.find_spec("pyflink"), f"Flink is not installed: {packages}"),
        ("flink" in args.peers, shutil.which("java") or os.getenv("JAVA_HOME"), "java was not found: install Java 17"),
    ]:
        if is_needed and not found:
            parser.error(advice)
    return args


@contextmanager
def running(name: str) -> Iterator[Path]:
    """Announces a system, gives it a temporary folder, and names it in its errors."""
    print(f"running {name}", file=sys.stderr)
    with tempfile.TemporaryDirectory(prefix="peer-", ignore_cleanup_errors=True) as folder:
        try:
            yield Path(folder)
        except (PeerError, OSError) as error:
            sys.exit(f"error: {name}: {error}")


def bench(args: argparse.Namespace, *words: object) -> Any:
    """The report of a `ringfleet bench` command, which fails if one of its checks does."""
    command = [args.ringfleet, "bench", *map(str, words), "-o", "json"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise PeerError(f"`{' '.join(command)}` failed:\n{done.stderr}")
    return json.loads(done.stdout)


def print_table(title: str, rows: list[list[str]]) -> None:
    """The first and last columns are text, and the others figures."""
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    print(f"\n{title}")
    for first, *figures, last in rows:
        cells = [figure.rjust(width) for figure, width in zip(figures, widths[1:], strict=False)]
        print("  ".join([first.ljust(widths[0]), *cells, last]).rstrip(), flush=True)


def message_rates(args: argparse.Namespace) -> list[Rate]:
    """Ringfleet's rates, followed by those of the peers."""
    with running("ringfleet bench cluster"):
        flags = ["--clients", args.clients, "--devices", f"cpu:{args.workers}", "--duration", f"{args.seconds}s"]
        report = bench(args, "cluster", "--rows", ",".join(ROWS), "--actors", ACTORS, "--batch", BATCH, *flags)
    system = f"Ringfleet {report['version']}"
    rates = [Rate(system, row["row"], row["count"], row["seconds"]) for row in report["rows"] if row["row"] in ROWS]
    if "nats" in args.peers:
        with running("NATS") as folder:
            rates += nats_peer.measure(args.nats_server, folder, args.clients, args.seconds)
    if "ray" in args.peers:
        with running("Ray") as folder:
            rates += ray_peer.measure(folder, args.clients, args.seconds)
    return rates


def compare_messages(args: argparse.Namespace) -> None:
    rates = message_rates(args)
    for name in ROWS:
        ours, *peers = (rate for rate in rates if rate.versus == name)
        if not peers:
            continue
        rows = [["SYSTEM", "MESSAGES", "PER SECOND", "RINGFLEET / THIS", ""]]
        for rate in (ours, *peers):
            ratio = ours.per_second / rate.per_second
            rows.append([rate.system, f"{rate.count:,}", f"{rate.per_second:,.0f}", f"{ratio:.2f}", rate.note])
        print_table(name, rows)
        best = max(peers, key=lambda rate: rate.per_second)
        print(f"Ringfleet / best peer: {ours.per_second / best.per_second:.2f} ({best.system})")


def compare_nexmark(args: argparse.Namespace) -> None:
    with running("ringfleet bench nexmark") as saved:
        report = bench(args, "nexmark", "--events", args.events, "--workers", args.workers, "--save", saved)
        expected = Counter((saved / "rows.txt").read_text(encoding="utf-8").splitlines())
        with running("Flink") as folder:
            flink = flink_peer.measure(folder, saved / "events.csv", expected, args.workers)
    ours = flink_peer.Cost(report["seconds"], report["cpu_seconds"])
    net_cpu_seconds = flink.queries.cpu_seconds - flink.reading.cpu_seconds
    if min(ours.cpu_seconds, net_cpu_seconds) <= 0:
        sys.exit(f"error: the results are equal, but {args.events:,} events are too few to measure: raise --events")

    def row(system: str, seconds: float | None, cpu_seconds: float) -> list[str]:
        rate = "-" if seconds is None else f"{args.events / seconds:,.0f}"
        per_core, ratio = args.events / cpu_seconds, cpu_seconds / ours.cpu_seconds
        return [system, rate, f"{cpu_seconds:.2f}", f"{per_core:,.0f}", f"{ratio:.2f}", ""]

    print_table(
        f"NEXMark {', '.join(flink_peer.QUERIES)} together: {args.events:,} events, {expected.total():,} equal rows",
        [
            ["SYSTEM", "EVENTS/S", "CPU S", "EVENTS/CPU S", "RINGFLEET / THIS, PER CORE", ""],
            row(f"Ringfleet {report['version']}", ours.seconds, ours.cpu_seconds),
            row(f"Flink {flink.version}", flink.queries.seconds, flink.queries.cpu_seconds),
            row(f"Flink {flink.version}, without reading its input", None, net_cpu_seconds),
        ],
    )


def main() -> None:
    args = arguments(sys.argv[1:])
    print(f"cores: {len(os.sched_getaffinity(0))}, clients: {args.clients}, workers: {args.workers}, no durability")
    if {"nats", "ray"} & set(args.peers):
        compare_messages(args)
    # Last, because its JVM stays until this process ends.
    if "flink" in args.peers:
        compare_nexmark(args)


if __name__ == "__main__":
    main()
