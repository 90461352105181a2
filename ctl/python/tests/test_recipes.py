"""From Delta Lake through a set to PostgreSQL, with the manual's two recipes, while each process is killed."""

import contextlib
import json
import os
import pwd
import shutil
import subprocess
import sys
import tempfile
from collections import Counter
from pathlib import Path

import psycopg
import pyarrow as pa
import pytest
from bank import local_cluster, open_bank, totals, until
from deltalake import DeltaTable, write_deltalake

EXAMPLES = Path(__file__).parent.parent / "examples"
ROWS = 2000


class Supervisor:
    """Starts its processes again whenever they end, as systemd would."""

    def __init__(self, logs):
        self.logs, self.commands, self.running = logs, {}, {}

    def add(self, name, command, **options):
        self.commands[name] = command, options

    def revive(self):
        for name, (command, options) in self.commands.items():
            if name not in self.running or self.running[name].poll() is not None:
                with open(self.logs / f"{name}.log", "a") as log:
                    self.running[name] = subprocess.Popen(command, stdout=log, stderr=log, **options)

    def kill(self, name):
        self.running[name].kill()
        self.running[name].wait()


def postgres_for(user):
    """The folder of the programs."""
    found = shutil.which("initdb")
    assert found, "this test needs PostgreSQL's initdb on the PATH"
    programs = Path(found).resolve().parent
    assert not user or all(it.stat().st_mode & 0o001 for it in programs.parents), f"`nobody` cannot reach {programs}"
    return programs


@contextlib.contextmanager
def supervised(logs):
    """A supervisor with PostgreSQL, which listens only on a socket in its own folder and refuses to run as root."""
    supervisor, user = Supervisor(logs), {}
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as name:
        if os.geteuid() == 0:
            nobody = pwd.getpwnam("nobody")
            user = {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}
            os.chown(name, nobody.pw_uid, nobody.pw_gid)
        programs, data = postgres_for(user), f"{name}/data"
        create = [programs / "initdb", "--auth=trust", "--username=test", "--no-locale", "-EUTF8", "--no-sync", data]
        subprocess.run(create, cwd=name, check=True, **user)
        serve = [programs / "postgres", "-D", data, "-k", name, "-p", "5432", "-c", "listen_addresses="]
        supervisor.add("postgres", serve, cwd=name, **user)
        try:
            yield supervisor, f"host={name} port=5432 user=test dbname=postgres"
        finally:
            for process in supervisor.running:
                supervisor.kill(process)


class Pipeline:
    """A Delta table, the set, the table `paid`, and both recipes between them."""

    def __init__(self, local, supervisor, conninfo):
        self.local, self.supervisor, self.conninfo = local, supervisor, conninfo
        self.lake, self.written = str(supervisor.logs / "payments"), 0
        create = 'CREATE TABLE paid ("offset" bigint, key text, id bigint, count bigint)'
        until("PostgreSQL", lambda: self.query(create))
        self.append()
        env = os.environ | {"RINGFLEET_CONFIG": str(local.config), "RINGFLEET_CONTEXT": "dev-client"}
        supervisor.add("source", [sys.executable, EXAMPLES / "from_delta.py", self.lake, "purse", "Pay"], env=env)
        supervisor.add("sink", [sys.executable, EXAMPLES / "to_postgres.py", "purse.paid", conninfo, "paid"], env=env)

    def append(self):
        """Writes several files, whose order Delta does not fix."""
        ids = range(self.written, self.written + ROWS)
        keys, days = [f"u{id % 97}" for id in ids], [id % 3 for id in ids]
        rows = pa.table({"key": keys, "id": ids, "cents": [3] * ROWS, "day": days})
        feed = None if self.written else {"delta.enableChangeDataFeed": "true"}
        write_deltalake(self.lake, rows, mode="append", partition_by=["day"], configuration=feed)
        self.written += ROWS

    def query(self, text):
        """None while PostgreSQL is down."""
        self.supervisor.revive()
        with contextlib.suppress(psycopg.OperationalError), psycopg.connect(self.conninfo, autocommit=True) as database:
            cursor = database.execute(text)
            return cursor.fetchall() if cursor.description else True

    def wait_for(self, count):
        until(f"{count} rows", lambda: self.query(f"SELECT 1 FROM paid HAVING count(*) >= {count}"))

    def check(self):
        self.append()
        until("the last row", lambda: self.query(f"SELECT 1 FROM progress WHERE next >= {self.written}"))
        rows, counts = self.query('SELECT "offset", key, id, count FROM paid ORDER BY "offset"'), Counter()
        assert [row[0] for row in rows] == sorted(row[2] for row in rows) == list(range(self.written))
        for _, key, id, count in rows:
            counts[key] += 1
            assert (key, count) == (f"u{id % 97}", counts[key])
        with self.local.connect() as cluster:
            assert totals(cluster) == (self.written, 3 * self.written)


def how_to_start(pid):
    """The command line of a process, and its environment, which names a node's store."""
    command, variables = (Path(f"/proc/{pid}/{name}").read_text().split("\0")[:-1] for name in ("cmdline", "environ"))
    return command, dict(it.split("=", 1) for it in variables)


@pytest.mark.parametrize("durability", ["journal", "snapshot"])
def test_each_row_arrives_once_while_every_process_is_killed(tmp_path, durability):
    with local_cluster(nodes=2, lease_ms=10_000) as local, supervised(tmp_path) as (supervisor, conninfo):
        open_bank(local, durability, key_type="text").close()
        pipeline = Pipeline(local, supervisor, conninfo)
        status = json.loads(local.run("-o", "json", "dev", "status", f"--dir={local.config.parent / 'dev'}"))
        own = {it["name"]: how_to_start(it["pid"]) for it in status}
        everyone = [*supervisor.commands, *own]
        for victims in [*([name] for name in everyone), everyone]:
            before = pipeline.written
            for _ in range(3):
                pipeline.append()
            # Rows are then at every stage.
            pipeline.wait_for(before + 1)
            pipeline.append()
            for name in victims:
                if name in supervisor.running:
                    supervisor.kill(name)
                else:
                    local.kill(name)
                    supervisor.add(name, own[name][0], env=own[name][1])
            supervisor.revive()
            DeltaTable(pipeline.lake).optimize.compact()
        pipeline.check()


def test_each_row_is_there_once_after_a_restore_of_an_older_checkpoint(tmp_path):
    with local_cluster() as local, supervised(tmp_path) as (supervisor, conninfo):
        open_bank(local, key_type="text", recovery={"interval_ms": 1000, "keep": 1000}).close()
        pipeline, store = Pipeline(local, supervisor, conninfo), f"--store=file://{local.config.parent}/dev/store"
        pipeline.wait_for(ROWS)
        older = json.loads(local.run("-o", "json", "checkpoint", "list", store))[-1]["checkpoint"]
        pipeline.append()
        pipeline.wait_for(2 * ROWS)
        local.run("delete", "purse")
        local.run("topic", "delete", "purse.paid")
        local.run("checkpoint", "restore", older, store, "--no-journal")
        pipeline.check()


@pytest.mark.parametrize("setting", ["delta.enableChangeDataFeed=true", "delta.columnMapping.mode=name", None])
def test_a_table_that_has_lived_is_followed_from_its_present_rows_in_the_given_order(tmp_path, setting):
    lake, name, value = str(tmp_path / "lake"), *(setting or "=").split("=")

    def append(ids, **options):
        # By all columns, which `cents` leads, a key's rows would be in another order.
        rows = {"cents": [id % 3 for id in ids], "key": ["ann"] * len(ids), "id": ids}
        more = {"blob": [b"\xff"] * len(ids), "tags": [[id] for id in ids]}
        write_deltalake(lake, pa.table(rows | more), mode="append", **options)

    no_log = {"delta.logRetentionDuration": "interval 0 seconds"}
    append([2, 1, 0], configuration=no_log | ({name: value} if "Mapping" in name else {}))
    append([5, 4, 3])
    table = DeltaTable(lake)
    table.delete("id = 4")
    if "Feed" in name:
        table.optimize.compact()
        table.alter.set_table_properties({name: value})
    table.vacuum(retention_hours=0, enforce_retention_duration=False, dry_run=False)
    table.create_checkpoint()
    table.cleanup_metadata()
    assert not (tmp_path / "lake/_delta_log" / f"{0:020}.json").exists()

    with local_cluster() as local, open_bank(local, key_type="text") as cluster:
        env = os.environ | {"RINGFLEET_CONFIG": str(local.config), "RINGFLEET_CONTEXT": "dev-client"}
        supervisor, reader, ids = Supervisor(tmp_path), cluster.read_topic("purse.paid"), []
        supervisor.add("source", [sys.executable, EXAMPLES / "from_delta.py", lake, "purse", "Pay", "id"], env=env)

        def has_sent(count):
            supervisor.revive()
            assert not (tmp_path / "source.log").read_text()
            ids.extend(id for batch in reader.read_batches(timeout=1) for id in batch.to_arrow()["id"].to_pylist())
            return len(ids) >= count

        try:
            until("the snapshot", lambda: has_sent(5))
            supervisor.kill("source")
            append([8, 7, 6, 0, 0])
            until("the next version", lambda: has_sent(10))
            assert ids == [0, 1, 2, 3, 5, 0, 0, 6, 7, 8]
            DeltaTable(lake).delete("id = 7")
            assert supervisor.running["source"].wait(60) == 1
            assert "updates or deletes rows" in (tmp_path / "source.log").read_text()
        finally:
            supervisor.kill("source")
