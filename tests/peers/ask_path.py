"""Divides the time of a lone ask into steps, from a trace of wake-ups and system calls. See README.md."""

import argparse
import dataclasses
import itertools
import re
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

TRACED = "sched:sched_waking,sched:sched_switch,syscalls:sys_enter_sendmsg,syscalls:sys_enter_recvmmsg"
LINE = re.compile(r"\s*(?P<thread>.*?)\s+(?P<seconds>\d+\.\d+):\s+\w+:(?P<name>\w+): (?P<fields>.*)")
RATE = 1_000
ROWS = ["quic-paced", "latency"]


@dataclasses.dataclass
class Event:
    thread: str
    us: float
    name: str
    fields: str

    def wakes(self, thread: str) -> bool:
        return self.name == "sched_waking" and self.fields.startswith(f"comm={thread} ")

    def runs(self, thread: str) -> bool:
        return self.name == "sched_switch" and f"next_comm={thread} " in self.fields


# Each step, and the event that ends it. The generator's threads are `pacer` and `bench`.
STEPS: dict[str, Callable[[Event], bool]] = {
    "The generator's timer wakes the caller": lambda event: event.runs("bench"),
    "The ask reaches the client's runtime": lambda event: event.runs("ringfleet"),
    "The session packs and encrypts it": lambda event: event.name == "sys_enter_sendmsg",
    "The packet reaches the node's runtime": lambda event: event.name == "sys_enter_recvmmsg",
    "The agent admits it, runs the handler and encrypts the reply": lambda event: event.name == "sys_enter_sendmsg",
    "The reply reaches the client's runtime": lambda event: event.name == "sys_enter_recvmmsg",
    "The session decrypts it and ends the ask": lambda event: event.wakes("bench"),
    "The caller runs again": lambda event: event.runs("bench"),
}


def trace(binary: str, folder: Path) -> tuple[dict[str, list[Event]], str]:
    """A second of each row's events, and the benchmark's own report."""
    bench = [binary, "bench", "cluster", "--rows", "latency", "--devices", "cpu:1", "--rate", str(RATE), "--duration", "4s"]
    with subprocess.Popen(bench, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        for line in process.stderr or ():
            if (found := re.match(r"measuring (\S+)", line)) and found[1] in ROWS:
                time.sleep(1.5)
                subprocess.run(["perf", "record", "-qa", "-o", folder / found[1], "-e", TRACED, "--", "sleep", "1"], check=True)
        report = process.communicate()[0]
    if process.returncode != 0:
        raise SystemExit("bench cluster failed")
    return {row: list(read(folder / row)) for row in ROWS}, report


def read(path: Path) -> Iterator[Event]:
    script = subprocess.run(["perf", "script", "--ns", "-i", path, "-F", "comm,time,event,trace"], check=True, capture_output=True, text=True)
    for found in filter(None, map(LINE.match, script.stdout.splitlines())):
        yield Event(found["thread"], float(found["seconds"]) * 1e6, found["name"], found["fields"])


def asks(events: list[Event]) -> Iterator[list[tuple[float, int]]]:
    """For each ask that has ended before the next was due: the time of each step, and the threads that were woken in it."""
    starts = [at for at, event in enumerate(events) if event.wakes("pacer")]
    for start, end in itertools.pairwise(starts):
        steps: list[tuple[float, int]] = []
        ends, began, woken = list(STEPS.values()), events[start].us, 0
        for event in events[start + 1 : end]:
            woken += event.name == "sched_waking" and event.fields.startswith(("comm=ringfleet", "comm=bench"))
            if ends[len(steps)](event):
                steps.append((event.us - began, woken))
                began, woken = event.us, 0
                if len(steps) == len(ends):
                    yield steps
                    break


def medians(row: str, events: list[Event]) -> dict[str, tuple[float, float]]:
    """The median time and wake-ups of each step, and of the whole ask."""
    found = list(asks(events))
    if len(found) < RATE / 2:
        raise SystemExit(f"only {len(found)} asks of {row} could be followed; use an idle machine")
    steps = dict(zip(STEPS, zip(*found, strict=True), strict=True))
    steps["The whole ask"] = tuple((sum(us for us, _ in ask), sum(woken for _, woken in ask)) for ask in found)
    return {name: (statistics.median(us for us, _ in step), statistics.median(woken for _, woken in step)) for name, step in steps.items()}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="a release build of ringfleet")
    with tempfile.TemporaryDirectory() as folder:
        traces, report = trace(parser.parse_args().binary, Path(folder))
    print(report)
    for row, events in traces.items():
        print(row)
        for name, (us, woken) in medians(row, events).items():
            print(f"  {name:62}{us:5.0f} us, {woken:.0f} woken")


if __name__ == "__main__":
    main()
