"""Counts the instructions that a message takes, with callgrind, over its sender and its receiver. See README.md."""

import argparse
import ctypes
import dataclasses
import errno
import os
import platform
import re
import signal
import struct
import subprocess
import sys
import tempfile
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

# The metric that counts each row's messages, and whether the benchmark's own process sends them.
ROWS = {
    "tells": ("ringfleet_agent_client_in_total", True),
    "batched-asks": ("ringfleet_agent_client_in_total", True),
    "link": ("ringfleet_agent_node_in_total", False),
    "journal": ("ringfleet_agent_client_in_total", True),
    "producer": ("ringfleet_agent_client_in_total", True),
}
DEFAULT_ROWS = ["tells", "batched-asks", "link"]
# All that the agent's loop does. Release 3a53b0fc has only the second function, which lacks the snapshots for metrics.
LOOP = ["<?ringfleet_node::agent::Agent>?::work", "<?ringfleet_node::agent::Agent>?::turn"]
ACTORS = 100_000
WARM_MESSAGES = 200_000
# Callgrind stalls a process when it begins to count, which detaches channels from their trunks. They stay out for up to 3.2 s.
SETTLE_SECONDS = 4
DETACHED = "ringfleet_agent_trunk_detached_total"
RATIO_MAX = 1.5
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


@dataclasses.dataclass
class Cost:
    """Instructions: all, and those of the agents' loops."""

    total: float
    loop: float


@dataclasses.dataclass
class Node:
    pid: int
    http: str

    def metric(self, name: str) -> float:
        with DIRECT.open(f"http://{self.http}/metrics", timeout=60) as page:
            lines = page.read().decode().splitlines()
        return sum(float(line.split()[-1]) for line in lines if re.match(rf"{name}\b", line))


def hide_auxiliary_vector() -> None:
    """Makes prctl(PR_GET_AUXV) fail in this process and its children, as before Linux 6.4. It would name a vDSO that Valgrind has unmapped."""
    load, skip_unless, answer = 0x20, 0x15, 0x06
    prctl, get_auxv = {"x86_64": 157, "aarch64": 167}[platform.machine()], 0x41555856
    fail, allow = 0x0005_0000 | errno.EINVAL, 0x7FFF_0000
    steps = [(load, 0, 0), (skip_unless, 3, prctl), (load, 0, 16), (skip_unless, 1, get_auxv), (answer, 0, fail), (answer, 0, allow)]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", what, 0, skip, value) for what, skip, value in steps))
    libc, no_new_privileges, set_seccomp, as_filter = ctypes.CDLL(None, use_errno=True), 38, 22, 2
    program = struct.pack("HP", len(steps), ctypes.addressof(code))
    if libc.prctl(no_new_privileges, 1, 0, 0, 0) or libc.prctl(set_seccomp, as_filter, program, 0, 0):
        raise OSError(ctypes.get_errno(), "installing a seccomp filter")


def nodes_of(parent: int) -> list[Node]:
    """The node processes that a benchmark has started."""
    nodes = []
    for stat in Path("/proc").glob("[0-9]*/stat"):
        try:
            is_child = int(stat.read_text().rsplit(")", 1)[1].split()[1]) == parent
            words = (stat.parent / "cmdline").read_text().split("\0")
        except OSError:
            continue
        if is_child and "node" in words:
            nodes.append(Node(int(stat.parent.name), words[words.index("--http") + 1]))
    return nodes


def command(pid: int, *words: str) -> None:
    subprocess.run(["vgdb", f"--pid={pid}", *words], check=True, capture_output=True, timeout=60)


def inclusive(profile: str, function: str) -> int:
    """The instructions of all calls of the function that matches a pattern."""
    calls = re.findall(rf"^cfn={function}\ncalls=.*\n\S+ (\d+)", profile, re.MULTILINE)
    return sum(map(int, calls))


def dump(pid: int, folder: Path) -> Cost:
    """The instructions of a process since its counts were zeroed."""
    before = set(folder.glob(f"{pid}.*"))
    command(pid, "dump")
    (new,) = set(folder.glob(f"{pid}.*")) - before
    profile = new.read_text(errors="replace")
    (total,) = re.findall(r"^totals: (\d+)", profile, re.MULTILINE)
    return Cost(int(total), max(inclusive(profile, function) for function in LOOP))


def count(bench: int, row: str, options: argparse.Namespace, folder: Path) -> Cost:
    """Waits until the row is under way, and returns its instructions per message."""
    (name, has_client), nodes = ROWS[row], nodes_of(bench)

    def messages(metric: str = name) -> float:
        return sum(node.metric(metric) for node in nodes)

    def wait_for(total: float) -> float:
        deadline = time.monotonic() + 600
        while messages() < total:
            if time.monotonic() > deadline:
                raise SystemExit(f"{row} has not begun within ten minutes")
            time.sleep(0.2)
        return time.monotonic()

    # Every actor is asked once before the load begins, and channels join their trunks during the first messages.
    asked = messages() + ACTORS * has_client
    started = wait_for(asked + 1)
    wait_for(asked + WARM_MESSAGES)
    pids, end = [node.pid for node in nodes] + [bench] * has_client, started + options.seconds + options.warm_up
    for pid in pids:
        command(pid, "instrumentation", "on")
    before, detached = -1.0, messages(DETACHED)
    while before != detached and time.monotonic() + options.seconds + 2 * SETTLE_SECONDS < end:
        time.sleep(SETTLE_SECONDS)
        before, detached = detached, messages(DETACHED)

    def of_process(pid: int) -> Cost:
        first = messages()
        command(pid, "zero")
        time.sleep(options.seconds)
        last = messages()
        if time.monotonic() + 1 > end:
            raise SystemExit(f"{row} may have ended while it was counted; raise --warm-up")
        cost = dump(pid, folder)
        command(pid, "instrumentation", "off")
        if pid != bench and not cost.loop:
            raise SystemExit("the profile lacks the agent's loop; use a binary that is not stripped")
        return Cost(cost.total / (last - first), cost.loop / (last - first))

    with ThreadPoolExecutor() as pool:
        costs = list(pool.map(of_process, pids))
    if before != messages(DETACHED):
        print(f"{row} was not steady: channels have left their trunks", file=sys.stderr)
    return Cost(sum(cost.total for cost in costs), sum(cost.loop for cost in costs))


def measure(options: argparse.Namespace, shards: int, folder: Path) -> dict[str, Cost]:
    """One run of `bench cluster`, which checks the counts of its rows."""
    callgrind = ["valgrind", "--quiet", "--tool=callgrind", "--fair-sched=yes", "--instr-atstart=no", f"--callgrind-out-file={folder}/%p"]
    children = ["--compress-strings=no", "--trace-children=yes", "--trace-children-skip-by-arg=coordinator"]
    bench = [options.binary, "bench", "cluster", "--rows", ",".join(options.rows), "--shards", str(shards), "--actors", str(ACTORS)]
    flags = ["--no-baselines", "--duration", f"{options.seconds + options.warm_up}s", "--timeout", "10m"]
    figures = {}
    command = callgrind + children + bench + flags
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True, start_new_session=True) as process:
        try:
            for line in process.stderr or ():
                print(line, end="", file=sys.stderr)
                found = re.match(r"measuring (\S+) on ", line)
                if found and found[1] in options.rows:
                    figures[found[1]] = count(process.pid, found[1], options, folder)
                    print(f"{found[1]} at {shards} shards: {figures[found[1]]}", file=sys.stderr)
        except BaseException:
            os.killpg(process.pid, signal.SIGTERM)
            raise
    if process.returncode != 0:
        raise SystemExit(f"bench cluster failed at {shards} shards")
    return figures


def arguments(words: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="a release build of ringfleet")
    parser.add_argument("--rows", nargs="+", choices=ROWS, default=DEFAULT_ROWS)
    parser.add_argument("--shards", nargs="+", type=int, default=[8, 4096], help="each is compared with the first")
    parser.add_argument("--seconds", type=int, default=10, help="how long each row is counted")
    parser.add_argument("--warm-up", type=int, default=30, help="seconds that each row runs longer than that")
    parser.add_argument("--keep", type=Path, help="a folder that keeps callgrind's profiles")
    return parser.parse_args(words)


def by_shards(options: argparse.Namespace) -> dict[int, dict[str, Cost]]:
    hide_auxiliary_vector()
    if options.keep:
        options.keep.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as temporary:
        return {shards: measure(options, shards, options.keep or Path(temporary)) for shards in options.shards}


def main() -> None:
    options = arguments(sys.argv[1:])
    runs = by_shards(options)
    print("row shards instructions_per_message ratio loop")
    ratios = []
    for row in options.rows:
        for shards, figures in runs.items():
            ratios.append(figures[row].total / runs[options.shards[0]][row].total)
            print(f"{row} {shards} {figures[row].total:.0f} {ratios[-1]:.2f} {figures[row].loop:.1f}")
    if max(ratios) > RATIO_MAX:
        raise SystemExit(f"a message takes more than {RATIO_MAX} times as many instructions as with {options.shards[0]} shards")


if __name__ == "__main__":
    main()
