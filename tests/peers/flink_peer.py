"""NEXMark q3, q4, q5, q7 and q8 as one Flink SQL streaming job. Python only submits it; all work is in the JVM."""

import importlib
import importlib.metadata
import json
import os
import time
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from unittest.mock import patch

from workload import PeerError, cpu_ticks

QUERIES = ("q3", "q4", "q5", "q7", "q8")
JOB_TIMEOUT_MS = 30 * 60 * 1000
# The columns of the file that `ringfleet bench nexmark --save` writes.
COLUMNS = """
    kind TINYINT, time_ms BIGINT, id BIGINT, person BIGINT, price BIGINT, category INT, expires_ms BIGINT,
    name STRING, city STRING, state STRING, channel STRING, url STRING
"""
SETTINGS = {
    "execution.runtime-mode": "streaming",
    "restart-strategy.type": "none",
    "state.backend.type": "hashmap",
    "pipeline.object-reuse": "true",
    "table.exec.mini-batch.enabled": "true",
    "table.exec.mini-batch.allow-latency": "2s",
    "table.exec.mini-batch.size": "50000",
    "table.local-time-zone": "UTC",
    "taskmanager.memory.managed.size": "1g",
    "jobmanager.bind-host": "127.0.0.1",
    "taskmanager.bind-host": "127.0.0.1",
    "taskmanager.host": "127.0.0.1",
    "rest.address": "127.0.0.1",
    "rest.bind-address": "127.0.0.1",
}
# A fixed set of compiler threads, so that their time can be read and left out.
JVM_OPTIONS = "-Xms6g -Xmx6g -XX:+UseParallelGC -XX:-UseDynamicNumberOfCompilerThreads"


@dataclass(frozen=True)
class Cost:
    """What processing all events took."""

    seconds: float
    cpu_seconds: float


@dataclass(frozen=True)
class Outcome:
    """The job with the queries, and one that only reads the file."""

    version: str
    queries: Cost
    reading: Cost


class Flink:
    """A JVM that runs jobs on a cluster inside itself, and ends with this process."""

    def __init__(self, folder: Path, parallelism: int) -> None:
        self.folder, self.jobs = folder, 0
        table = importlib.import_module("pyflink.table")
        environment = {
            "JVM_ARGS": f"{JVM_OPTIONS} -Djava.io.tmpdir={folder}",
            "FLINK_LOG_DIR": str(folder),
            # Otherwise PyFlink starts a server for Python functions, which listens on every interface.
            "_python_worker_execution_mode": "process",
        }
        with patch.dict(os.environ, environment):
            jvm = importlib.import_module("pyflink.java_gateway").get_gateway().jvm
            self.tables: Any = table.TableEnvironment.create(table.EnvironmentSettings.in_streaming_mode())
        self.process = Path(f"/proc/{jvm.java.lang.management.ManagementFactory.getRuntimeMXBean().getPid()}")
        for key, value in {**SETTINGS, "parallelism.default": str(parallelism)}.items():
            self.tables.get_config().set(key, value)

    def define_nexmark(self, events: Path, lateness_s: int = 0) -> None:
        watermark = f"ts - INTERVAL '{lateness_s}' SECOND" if lateness_s else "ts"
        self.tables.execute_sql(f"""
            CREATE TEMPORARY TABLE events (
                {COLUMNS}, ts AS TO_TIMESTAMP_LTZ(time_ms, 3), WATERMARK FOR ts AS {watermark}
            ) WITH ('connector' = 'filesystem', 'path' = {literal(events)}, 'format' = 'csv', 'csv.null-literal' = '')
        """)
        self.tables.execute_sql(f"CREATE TEMPORARY TABLE nowhere ({COLUMNS}) WITH ('connector' = 'blackhole')")
        for statement in Path(__file__).with_name("flink.sql").read_text().split(";")[:-1]:
            self.tables.execute_sql(statement)

    def cpu_seconds(self) -> float:
        """The JVM's CPU time without that of its JIT compilers."""
        ticks = cpu_ticks(self.process)
        for thread in self.process.glob("task/*"):
            try:
                if "CompilerThre" in (thread / "comm").read_text():
                    ticks -= cpu_ticks(thread)
            except (FileNotFoundError, ProcessLookupError):
                continue
        return ticks / os.sysconf("SC_CLK_TCK")

    def run(self, insert: str) -> Cost:
        """The clock starts when the job has been planned and its cluster has accepted it."""
        job = self.tables.execute_sql(insert)
        start, cpu = time.monotonic(), self.cpu_seconds()
        job.wait(JOB_TIMEOUT_MS)
        return Cost(time.monotonic() - start, self.cpu_seconds() - cpu)

    def read(self) -> Cost:
        columns = ", ".join(column.split()[0] for column in COLUMNS.split(","))
        return self.run(f"INSERT INTO nowhere SELECT {columns} FROM events")

    def answer(self) -> tuple[Cost, Counter[str]]:
        """Runs the queries. Their rows are the query's name and the values, joined by `|`."""
        self.jobs += 1
        sink = f"rows{self.jobs}"
        # A changelog format, because q4 updates its rows.
        self.tables.execute_sql(f"""
            CREATE TEMPORARY TABLE {sink} (line STRING)
            WITH ('connector' = 'filesystem', 'path' = {literal(self.folder / sink)}, 'format' = 'debezium-json')
        """)
        cost = self.run(f"INSERT INTO {sink} " + " UNION ALL ".join(map(self.as_lines, QUERIES)))
        rows: Counter[str] = Counter()
        for part in (self.folder / sink).glob("part-*"):
            for change in map(json.loads, part.read_text(encoding="utf-8").splitlines()):
                for side, sign in (("before", -1), ("after", 1)):
                    if change[side]:
                        rows[change[side]["line"]] += sign
        return cost, rows

    def as_lines(self, query: str) -> str:
        columns = self.tables.from_path(query).get_resolved_schema().get_column_names()
        values = ", ".join(f"CAST(`{column}` AS STRING)" for column in columns)
        return f"SELECT CONCAT_WS('|', '{query}', {values}) FROM {query}"


def literal(path: Path) -> str:
    return "'" + str(path).replace("'", "''") + "'"


def check(rows: Counter[str], expected: Counter[str]) -> None:
    for row in sorted(rows.keys() | expected.keys()):
        if rows[row] != expected[row]:
            raise PeerError(f"Flink has the row {row} {rows[row]} times, and Ringfleet {expected[row]} times")


def measure(folder: Path, events: Path, expected: Counter[str], parallelism: int) -> Outcome:
    """Runs each job twice in one JVM, so that one run is warm, and reports the cheaper run."""
    flink = Flink(folder, parallelism)
    flink.define_nexmark(events)
    costs = []
    for _ in range(2):
        cost, rows = flink.answer()
        check(rows, expected)
        costs.append(cost)
    queries, reading = (min(runs, key=lambda run: run.cpu_seconds) for runs in (costs, [flink.read(), flink.read()]))
    return Outcome(importlib.metadata.version("apache-flink"), queries, reading)
