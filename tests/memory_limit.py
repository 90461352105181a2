"""Fills three nodes with the features of the tutorial, each under a real limit of 1 GiB, as in the chart. None may be killed.

Usage: tests/memory_limit.py BINARY [FIRST_PORT]. It needs root, for cgroups that it creates and removes, and the Python package.
"""

import contextlib
import json
import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import ringfleet as rf

ROOT = Path(__file__).resolve().parent.parent
LIMIT_BYTES = 1 << 30
PATIENCE_S = 300
NODES = (1, 2, 3)
# The exit code of cards.py once the cluster refuses.
REFUSED = 3


@rf.message
class Split:
    depth: int


@rf.actor("flood")
class Flood:
    """Doubles its messages until the queues are full."""

    handled: int = 0

    def on_split(self, m: Split, ctx: rf.Ctx) -> None:
        self.handled += 1
        if m.depth > 0:
            ctx.tell(Flood, (2 * ctx.key()) % 64, Split(m.depth - 1))
            ctx.tell(Flood, (2 * ctx.key() + 1) % 64, Split(m.depth - 1))


class Cgroup:
    """A new group with the limit. In version 2 a group with processes cannot have such children, so it is made at the top."""

    def __init__(self, name: str) -> None:
        own = re.search(r"^\d+:memory:/(.*)$", Path("/proc/self/cgroup").read_text(), re.MULTILINE)
        self.is_v1 = own is not None
        self.path = Path("/sys/fs/cgroup", f"memory/{own[1]}" if own else "", f"ringfleet-{os.getpid()}-{name}")
        self.path.mkdir()

    def limit(self) -> None:
        (self.path / ("memory.limit_in_bytes" if self.is_v1 else "memory.max")).write_text(str(LIMIT_BYTES))
        if (swap := self.path / ("memory.swappiness" if self.is_v1 else "memory.swap.max")).exists():
            swap.write_text("0")

    def kills(self) -> int:
        events = (self.path / ("memory.oom_control" if self.is_v1 else "memory.events")).read_text()
        return int(dict(line.split() for line in events.splitlines())["oom_kill"])


class Cluster:
    """Process 0 is the coordinator. Its files are in the working directory."""

    def __init__(self, binary: str, port: int, cleanup: contextlib.ExitStack) -> None:
        self.binary, self.port = binary, port
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.cgroups: dict[int, Cgroup] = {}
        for node in NODES:
            self.cgroups[node] = Cgroup(f"n{node}")
            cleanup.callback(self.cgroups[node].path.rmdir)
            self.cgroups[node].limit()
        cleanup.callback(lambda: self.kill(*self.processes))
        self.run("ca", "create", "test")
        for role, name in [("coordinator", "c1"), ("operator", "me"), *(("node", f"n{it}") for it in NODES)]:
            self.run("ca", "issue", role, name)
        Path("store").mkdir()
        config = {
            "currentContext": "test",
            "contexts": [{"name": "test", "cluster": "test", "credentials": "me"}],
            "clusters": [{"name": "test", "coordinators": [self.address(0)], "ca": "ca/ca.crt"}],
            "credentials": [{"name": "me", "certificate": "me/tls.crt", "key": "me/tls.key"}],
        }
        Path("config.yaml").write_text(json.dumps(config))
        os.environ["RINGFLEET_CONFIG"] = str(Path("config.yaml").resolve())

    def address(self, process: int) -> str:
        return f"127.0.0.1:{self.port + process}"

    def run(self, *arguments: str) -> None:
        done = subprocess.run([self.binary, *arguments], check=False, capture_output=True, text=True)
        self.check_alive()
        assert done.returncode == 0, f"{arguments}: {done.stderr}"

    def start(self, process: int, *flags: str) -> None:
        command = [self.binary, "coordinator", "--identity=c1", "--data=c1/data", f"--peers=c1={self.address(0)}"]
        if process:
            command = ["sh", "-c", 'echo $$ >"$0/cgroup.procs" && exec "$@"', str(self.cgroups[process].path), self.binary]
            command += ["node", f"--identity=n{process}", f"--state=n{process}/state", "--devices=cpu:2"]
            command += [f"--coordinators={self.address(0)}", f"--store={Path('store').resolve()}"]
        with Path(f"{process}.log").open("a") as log:
            addresses = [f"--listen={self.address(process)}", f"--http={self.address(process)}"]
            self.processes[process] = subprocess.Popen([*command, *addresses, *flags], stderr=log)

    def kill(self, *processes: int) -> None:
        for process in map(self.processes.pop, processes):
            process.kill()
            process.wait()

    def status(self) -> str:
        self.check_alive()
        return subprocess.run([self.binary, "status"], check=False, capture_output=True, text=True).stdout

    def check_alive(self) -> None:
        for node, cgroup in self.cgroups.items():
            assert cgroup.kills() == 0, f"node {node} was killed for memory"

    def until(self, is_so: Callable[[str], object]) -> str:
        """Returns the first status for which `is_so` holds."""
        deadline = time.monotonic() + PATIENCE_S
        while not is_so(status := self.status()):
            assert time.monotonic() < deadline, f"timed out: {status}"
            time.sleep(0.5)
        return status

    def step(self, text: str) -> None:
        """Prints what has been shown, and the most memory that each node has held."""
        self.check_alive()
        statuses = (Path(f"/proc/{it.pid}/status").read_text() for node, it in self.processes.items() if node)
        peaks = [int(status.partition("VmHWM:")[2].split()[0]) >> 10 for status in statuses]
        print(f"ok: {text}; peaks in MiB: {peaks}", flush=True)


def cards(*arguments: object) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, str(ROOT / "deploy/tests/cards.py"), *map(str, arguments)]
    done = subprocess.run(command, check=False, stdout=subprocess.PIPE, text=True)
    assert done.returncode in (0, REFUSED), f"cards.py {arguments} has failed"
    return done


def deploy(**settings: Any) -> None:
    """The definition of docs/features-tutorial.md, and a set that can fill the queues."""
    features = rf.Features("fraud")
    card = features.stream("payments", time="at", schema={"card": str, "amount": float}).groupby("card")
    features["recent"] = card.rolling("1h").count("amount")
    features["usual"] = card.rolling("30d", closed="left").mean("amount")
    with rf.connect(timeout=PATIENCE_S) as connection:
        features.deploy(connection, **settings)
        connection.deploy(Flood, shards=6)


def fill(cluster: Cluster) -> int:
    """Returns how many cards are stored."""
    count, has_warned = 0, False
    while (done := cards("grow", count, 10_000)).returncode != REFUSED:
        count, has_warned = int(done.stdout), has_warned or "for actors; add a node" in cluster.status()
    assert has_warned, "no warning came before the refusal"
    cluster.until(lambda status: "shard_full" in status)
    return count


def missing_mib(status: str) -> float:
    found = re.search(r"a recovery lacks about ([\d.]+) MiB", status)
    return float(found[1]) if found else 0


def check(cluster: Cluster) -> None:
    for process in (0, *NODES):
        cluster.start(process)
    cluster.until(lambda status: re.search(r"\b3 alive", status))
    deploy()
    count = fill(cluster)
    cluster.run("--deadline=2m", "checkpoint", "create")
    cards("check", count)
    cluster.step(f"after a warning, new cards are refused at {count:,}, and the old ones are served")

    with rf.connect() as connection:
        connection.tell(Flood, 1, Split(40))
    cluster.until(lambda status: re.search(r"queue memory \(.*\) ran out", status))
    # Busy workers may not halt in time for a shadow, so some of these checkpoints drain instead.
    for _ in range(3):
        cluster.run("--deadline=2m", "checkpoint", "create")
    cluster.run("--deadline=2m", "delete", "flood")
    cards("check", count)
    cluster.step("the full nodes take checkpoints while their queues are full")

    cluster.kill(*NODES)
    cluster.start(1)
    alone = missing_mib(cluster.until(missing_mib))
    cluster.start(2)
    status = cluster.until(lambda status: 0 < missing_mib(status) < alone)
    assert not re.search("broken channel|dropped|shard_full", status), status
    cluster.step(f"the recovery lacks {alone:.0f} MiB with one node, and {missing_mib(status):.0f} MiB with two")
    cluster.start(3)
    cluster.until(lambda status: "recovering" not in status and "3 alive" in status)
    cluster.run("--deadline=2m", "checkpoint", "create")
    cards("check", count)
    cluster.step("the recovery ends by itself once the last node has joined")


def check_upgrade(cluster: Cluster) -> None:
    """A fixed limit counts no copies, like version 0.2.0. What a node stores under it must open and move without it."""
    cluster.start(0)
    cluster.start(1, "--actor-memory-mib=380")
    cluster.until(lambda status: re.search(r"\b1 alive", status))
    deploy()
    count = int(cards("grow", 0, 1_000_000).stdout)
    cluster.run("--deadline=2m", "checkpoint", "create")
    cluster.kill(1)
    cluster.start(1)
    cluster.until(missing_mib)
    cluster.until(lambda status: "recovering" not in status and "1 alive" in status)
    cluster.run("--deadline=2m", "checkpoint", "create")
    cards("check", count)
    assert cards("grow", 1_000_000, 10_000).returncode == REFUSED, "the node took new cards"
    cluster.step(f"the only node recovers {count:,} cards, which take over two thirds of its memory")

    cluster.start(2)
    # The drain is refused until the new node has loaded the actor types.
    drain = [cluster.binary, "--deadline=2m", "drain", "node", "n1"]
    cluster.until(lambda status: "2 alive" in status and subprocess.run(drain, check=False).returncode == 0)
    cluster.run("--deadline=2m", "checkpoint", "create")
    cards("check", count)
    cluster.step("all of them migrate to one other node")


def check_long_journal(cluster: Cluster) -> None:
    """Half of the cards are only in the journal, so the node learns during the replay that they do not fit."""
    cluster.start(0)
    cluster.start(1, "--actor-memory-mib=700")
    cluster.until(lambda status: re.search(r"\b1 alive", status))
    deploy(recovery={"interval_ms": 3_600_000})
    assert cards("grow", 0, 70_000).returncode == 0
    cluster.run("--deadline=2m", "checkpoint", "create")
    assert cards("grow", 70_000, 60_000).returncode == 0
    cluster.kill(1)
    cluster.start(1)
    # The second time, the node has tried as the last resort.
    cluster.until(lambda status: missing_mib(status) and Path("1.log").read_text().count("declining them") >= 2)
    cluster.start(2)
    cluster.until(lambda status: "recovering" not in status and "2 alive" in status)
    cluster.run("--deadline=2m", "checkpoint", "create")
    cards("check", 130_000)
    cluster.step("after a replay that has filled a node, a checkpoint still has room for its copies")


@contextlib.contextmanager
def scratch_folder() -> Iterator[None]:
    """Works in a new folder, and shows the ends of its logs after a failure."""
    with tempfile.TemporaryDirectory() as folder:
        os.chdir(folder)
        try:
            yield
        except BaseException:
            for log in sorted(Path().glob("*.log")):
                print(f"--- {log}", *log.read_text().splitlines()[-25:], sep="\n", file=sys.stderr)
            raise


if __name__ == "__main__":
    path, first_port = str(Path(sys.argv[1]).resolve()), int(sys.argv[2]) if sys.argv[2:] else 21700
    for scenario in (check_long_journal, check_upgrade, check):
        with scratch_folder(), contextlib.ExitStack() as stack:
            scenario(Cluster(path, first_port, stack))
