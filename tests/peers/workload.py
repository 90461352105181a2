"""The tells and asks that the network peers are given, and how their results are checked."""

import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

import numpy as np
from numpy.typing import NDArray

Integers = NDArray[np.int64]
Kind = Literal["tells", "asks"]
KINDS: tuple[Kind, ...] = ("tells", "asks")

# These three are the defaults of `ringfleet bench cluster`.
ACTORS = 100_000
BATCH = 4096
BATCHES_IN_FLIGHT: dict[Kind, int] = {"tells": 64, "asks": 8}

WARM_UP_SECONDS = 1.0
TIMEOUT_SECONDS = 60.0


class PeerError(Exception):
    """A system could not be run, or its results are wrong."""


@dataclass(frozen=True)
class Rate:
    """One checked measurement. `versus` names the row of `ringfleet bench cluster` that does the same work."""

    system: str
    versus: str
    count: int
    seconds: float
    note: str = ""

    @property
    def per_second(self) -> float:
        return self.count / self.seconds


class Stream:
    """One client's messages: uniform random keys, each with a number to add. They repeat, so that making them costs no time."""

    LENGTH = 256 * BATCH

    def __init__(self, client: int) -> None:
        random = np.random.default_rng(client)
        self.keys: Integers = random.integers(ACTORS, size=self.LENGTH)
        self.values: Integers = random.integers(1, 1 << 20, size=self.LENGTH)
        self.sent = 0

    def batches(self, size: int, seconds: float) -> Iterator[tuple[Integers, Integers]]:
        """Keys and values for so long. `size` is a power of two, and the same in every call."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            at = self.sent % self.LENGTH
            self.sent += size
            yield self.keys[at : at + size], self.values[at : at + size]

    def check(self, totals: Integers) -> None:
        """Requires that each actor's total is the sum of what it was sent."""
        rounds, rest = divmod(self.sent, self.LENGTH)
        expected = np.zeros(ACTORS, np.int64)
        np.add.at(expected, self.keys, self.values * rounds)
        np.add.at(expected, self.keys[:rest], self.values[:rest])
        wrong = np.flatnonzero(totals != expected)
        if wrong.size:
            key = wrong[0]
            raise PeerError(f"{wrong.size} totals are wrong: actor {key} has {totals[key]}, expected {expected[key]}")


@dataclass(frozen=True)
class Span:
    """What one client sent, from its first message to its last acknowledgement, by the machine's monotonic clock."""

    count: int
    start: float
    end: float


def combine(system: str, versus: str, spans: list[Span], note: str = "") -> Rate:
    """The rate of clients that ran at the same time."""
    seconds = max(span.end for span in spans) - min(span.start for span in spans)
    return Rate(system, versus, sum(span.count for span in spans), seconds, note)


def cpu_ticks(process: Path) -> int:
    """User and system time of a process or thread, given its folder under /proc."""
    fields = (process / "stat").read_text().rpartition(")")[2].split()
    return int(fields[11]) + int(fields[12])
