"""Tells and asks through core NATS.

Clients and workers write and read the wire protocol as arrays of fixed-size frames. That costs less than a client
library's work per message, so the server sets the rate. Each row reports the server's share of the CPU time.
"""

import json
import os
import socket
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager
from pathlib import Path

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
    cpu_ticks,
)

PING = b"PING\r\n"
# The key of the message that ends a worker.
STOP = -1


def frame_type(header: bytes) -> np.dtype[np.void]:
    """A protocol line and a payload of two integers."""
    return np.dtype([("header", f"S{len(header)}"), ("key", "<i8"), ("value", "<i8"), ("end", "S2")])


class Connection:
    """Publishes to one subject and subscribes to another. With `publishes_asks` or `receives_asks`, requests name their reply subject."""

    def __init__(self, port: int, to: str, own: str, publishes_asks: bool = False, receives_asks: bool = False) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), TIMEOUT_SECONDS)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket.sendall(f'CONNECT {{"verbose":false,"pedantic":false}}\r\nSUB {own} 1\r\n'.encode() + PING)
        self.unread = b""
        while b"PONG\r\n" not in self.unread:
            self.read()
        self.unread = self.unread.partition(b"PONG\r\n")[2]
        header = (f"PUB {to} {own} 16\r\n" if publishes_asks else f"PUB {to} 16\r\n").encode()
        self.outgoing = np.zeros(BATCH * max(BATCHES_IN_FLIGHT.values()), frame_type(header))
        self.outgoing["header"], self.outgoing["end"] = header, b"\r\n"
        self.header = (f"MSG {own} 1 {to} 16\r\n" if receives_asks else f"MSG {own} 1 16\r\n").encode()
        self.incoming = frame_type(self.header)

    def read(self) -> None:
        data = self.socket.recv(1 << 20)
        if not data:
            raise PeerError(f"the server closed the connection after {self.unread[-100:]!r}")
        self.unread += data

    def publish(self, keys: Integers | list[int], values: Integers | list[int]) -> None:
        frames = self.outgoing[: len(keys)]
        frames["key"], frames["value"] = keys, values
        self.socket.sendall(frames.view(np.uint8).data)

    def receive(self) -> tuple[Integers, Integers]:
        """The keys and values of at least one message."""
        while True:
            while len(self.unread) < self.incoming.itemsize:
                self.read()
            frames = np.frombuffer(self.unread, self.incoming, len(self.unread) // self.incoming.itemsize)
            # Any other line shifts every frame behind it, so the last one shows it.
            if frames[-1]["header"] == self.header:
                self.unread = self.unread[frames.nbytes :]
                return frames["key"].astype(np.int64), frames["value"].astype(np.int64)
            # No payload spells PING: its integers are small.
            if PING not in self.unread:
                raise PeerError(f"unexpected data from the server: {self.unread[-100:]!r}")
            self.unread = self.unread.replace(PING, b"", 1)
            self.socket.sendall(b"PONG\r\n")


def work(port: int, pair: int, kind: Kind) -> tuple[Integers, float]:
    """Adds up messages. Replies to each ask, and acknowledges tells by their count. Returns the totals and its CPU time."""
    connection = Connection(port, f"c{pair}", f"w{pair}", receives_asks=kind == "asks")
    totals = np.zeros(ACTORS, np.int64)
    connection.publish([0], [0])
    started = time.process_time()
    while True:
        keys, values = connection.receive()
        if keys[-1] == STOP:
            return totals, time.process_time() - started
        np.add.at(totals, keys, values)
        if kind == "asks":
            connection.publish(keys, values)
        else:
            connection.publish([0], [len(keys)])


def send(connection: Connection, stream: Stream, kind: Kind, seconds: float) -> Span:
    """Sends with a bounded number of messages in flight, and waits for the last of them."""
    first, handled, start = stream.sent, stream.sent, time.monotonic()
    window = BATCH * BATCHES_IN_FLIGHT[kind]

    def collect() -> int:
        _, values = connection.receive()
        if kind == "tells":
            return int(values.sum())
        asked = stream.values.take(np.arange(len(values)) + handled % stream.LENGTH, mode="wrap")
        if not np.array_equal(values, asked):
            raise PeerError("a reply does not match its ask")
        return len(values)

    for keys, values in stream.batches(BATCH, seconds):
        connection.publish(keys, values)
        while stream.sent - handled + BATCH > window:
            handled += collect()
    while handled < stream.sent:
        handled += collect()
    return Span(stream.sent - first, start, time.monotonic())


def drive(port: int, pair: int, kind: Kind, seconds: float) -> tuple[Span, float]:
    """Runs one client and its worker. Returns the checked span and the CPU time of both, warm-up included."""
    stream = Stream(pair)
    connection = Connection(port, f"w{pair}", f"c{pair}", publishes_asks=kind == "asks")
    with ProcessPoolExecutor(1) as pool:
        worker = pool.submit(work, port, pair, kind)
        # The worker's first message says that it has subscribed.
        connection.receive()
        started = time.process_time()
        try:
            send(connection, stream, kind, WARM_UP_SECONDS)
            span = send(connection, stream, kind, seconds)
        finally:
            connection.publish([STOP], [0])
        client_cpu = time.process_time() - started
        totals, worker_cpu = worker.result()
    stream.check(totals)
    return span, client_cpu + worker_cpu


@contextmanager
def server(program: str, folder: Path) -> Iterator[tuple[int, Path]]:
    """A server with default settings on a free loopback port. Yields the port and its folder under /proc."""
    log = folder / "nats.log"
    process = subprocess.Popen([program, "--addr", "127.0.0.1", "--port", "-1", "--ports_file_dir", folder, "--log", log])
    try:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not (ports := "".join(path.read_text() for path in folder.glob("*.ports"))):
            if process.poll() is not None or time.monotonic() > deadline:
                raise PeerError(f"{program} did not start: {log.read_text() if log.exists() else 'it wrote no log'}")
            time.sleep(0.05)
        yield int(json.loads(ports)["nats"][0].rpartition(":")[2]), Path(f"/proc/{process.pid}")
    finally:
        process.kill()
        process.wait()


def measure(program: str, folder: Path, clients: int, seconds: float) -> Iterator[Rate]:
    version = subprocess.run([program, "--version"], capture_output=True, text=True, check=True).stdout
    system = f"NATS {version.split()[-1].removeprefix('v')}"
    with server(program, folder) as (port, process):
        for kind in KINDS:
            before = cpu_ticks(process)
            with ProcessPoolExecutor(clients) as pool:
                futures = [pool.submit(drive, port, pair, kind, seconds) for pair in range(clients)]
                results = [future.result() for future in futures]
            server_cpu = (cpu_ticks(process) - before) / os.sysconf("SC_CLK_TCK")
            share = server_cpu / (server_cpu + sum(cpu for _, cpu in results))
            versus = "tells" if kind == "tells" else "batched-asks"
            yield combine(system, versus, [span for span, _ in results], f"the server used {share:.0%} of the CPU time")
