"""Tells and asks between Ray actors: a call per message, and the batches that Ray's documentation recommends."""

import importlib
import os
import time
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from unittest.mock import patch

import numpy as np
from workload import (
    ACTORS,
    BATCH,
    BATCHES_IN_FLIGHT,
    KINDS,
    TIMEOUT_SECONDS,
    WARM_UP_SECONDS,
    Integers,
    Kind,
    PeerError,
    Rate,
    Span,
    Stream,
    combine,
)

# The worker's method, the messages of one call, and how the row is labelled.
STYLES = [
    ("one", 1, "a call per message"),
    ("each", BATCH, "batches, a handler per message"),
    ("array", BATCH, "batches, one NumPy operation"),
]
# Calls in flight when each carries one message.
SINGLE_CALLS_IN_FLIGHT = 1024


class Worker:
    """Holds the state of many logical actors, since each Ray actor is a process. An ask returns its value."""

    def __init__(self) -> None:
        self.listed = [0] * ACTORS
        self.packed = np.zeros(ACTORS, np.int64)

    def one(self, key: int, value: int, is_ask: bool) -> int | None:
        self.listed[key] += value
        return value if is_ask else None

    def each(self, keys: Integers, values: Integers, is_ask: bool) -> Integers | None:
        totals = self.listed
        for key, value in zip(keys.data, values.data, strict=True):
            totals[key] += value
        return values if is_ask else None

    def array(self, keys: Integers, values: Integers, is_ask: bool) -> Integers | None:
        # NumPy's fast path needs the canonical dtype object, which unpickled arrays lack.
        np.add.at(self.packed, keys.view(np.int64), values.view(np.int64))
        return values if is_ask else None

    def take_totals(self) -> Integers:
        totals: Integers = self.packed + np.array(self.listed)
        self.listed, self.packed = [0] * ACTORS, np.zeros(ACTORS, np.int64)
        return totals


class Client:
    """Sends to one worker."""

    def __init__(self, number: int, worker: Any) -> None:
        self.ray = importlib.import_module("ray")
        self.worker = worker
        self.stream = Stream(number)

    def send(self, method: str, size: int, kind: Kind, seconds: float) -> Span:
        """Sends with a bounded number of calls in flight, and fetches their results half a window at a time."""
        call, is_ask = getattr(self.worker, method), kind == "asks"
        window = SINGLE_CALLS_IN_FLIGHT if size == 1 else BATCHES_IN_FLIGHT[kind]
        pending: deque[tuple[object, Integers]] = deque()

        def collect(count: int) -> None:
            calls = [pending.popleft() for _ in range(count)]
            replies = self.ray.get([reference for reference, _ in calls], timeout=TIMEOUT_SECONDS)
            if is_ask and calls and not np.array_equal(np.ravel(replies), np.ravel([values for _, values in calls])):
                raise PeerError("a reply does not match its ask")

        first, start = self.stream.sent, time.monotonic()
        for keys, values in self.stream.batches(size, seconds):
            arguments = (keys.item(), values.item()) if size == 1 else (keys, values)
            pending.append((call.remote(*arguments, is_ask), values))
            if len(pending) == window:
                collect(window // 2)
        collect(len(pending))
        return Span(self.stream.sent - first, start, time.monotonic())

    def check_and_reset(self) -> None:
        self.stream.check(self.ray.get(self.worker.take_totals.remote(), timeout=TIMEOUT_SECONDS))
        self.stream.sent = 0


@contextmanager
def local_ray(folder: Path) -> Iterator[Any]:
    """A new single-node cluster that listens on loopback and contacts no other host."""
    # Without this file in the home folder, Ray queries cloud metadata services even when usage statistics are off.
    (folder / "ray_bootstrap_config.yaml").write_text("{}\n")
    environment = {
        "HOME": str(folder),
        "PYTHONPATH": str(Path(__file__).resolve().parent),
        "RAY_USAGE_STATS_ENABLED": "0",
        # Despite its name, this selects the loopback address on Linux too. It is read on import.
        "RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0",
        # By default actors run at a lower priority than other processes.
        "RAY_worker_niceness": "0",
        # No timeline of every call for the dashboard.
        "RAY_task_events_report_interval_ms": "0",
    }
    with patch.dict(os.environ, environment):
        ray = importlib.import_module("ray")
        try:
            ray.init(
                address="local",
                num_gpus=0,
                include_dashboard=False,
                object_store_memory=1 << 30,
                logging_level="error",
                _temp_dir=str(folder),
            )
            yield ray
        except ray.exceptions.RayError as error:
            raise PeerError(str(error)) from error
        finally:
            ray.shutdown()


def measure(folder: Path, clients: int, seconds: float) -> Iterator[Rate]:
    with local_ray(folder) as ray:
        worker, client = (ray.remote(num_cpus=0)(actor) for actor in (Worker, Client))
        senders = [client.remote(number, worker.remote()) for number in range(clients)]

        def on_all(method: str, *arguments: object) -> list[Any]:
            calls = [getattr(sender, method).remote(*arguments) for sender in senders]
            return list(ray.get(calls, timeout=seconds + 2 * TIMEOUT_SECONDS))

        for kind in KINDS:
            for method, size, label in STYLES:
                on_all("send", method, size, kind, WARM_UP_SECONDS)
                spans = on_all("send", method, size, kind, seconds)
                on_all("check_and_reset")
                versus = "batched-asks" if kind == "asks" and size > 1 else kind
                yield combine(f"Ray {ray.__version__}, {label}", versus, spans)
