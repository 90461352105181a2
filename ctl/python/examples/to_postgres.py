"""Copies a durable topic into a table of PostgreSQL, exactly once: to_postgres.py TOPIC CONNINFO TABLE.

The table needs the columns `offset` and `key`, and one for each field. Where a field has one of those names, the other
column has `_` in front. Whatever stops this, run it again.

| Field | Column |
|---|---|
| `datetime` | `timestamptz` for its instant, where a naive one counts as UTC, or `timestamp` for its own clock |
| `timedelta` | `interval` |
| A list, set or deque | An array, or `jsonb` |
| A dict, a tuple, an optional record | `jsonb`, in the form that a webhook gets, but with durations in seconds |
| Any other record | One for each member, such as "place.lat" |

A column such as "paid.offset_s" gets the offset of the field `paid` in seconds, or NULL if that is naive.
"""

import json
import math
import sys
from collections.abc import Iterator
from datetime import date, timedelta, timezone
from typing import Any

import psycopg
import pyarrow as pa
import ringfleet as rf
from psycopg import sql

PROGRESS = "CREATE TABLE IF NOT EXISTS progress (name text PRIMARY KEY, id numeric, timeline numeric, next bigint)"
MOVE = "UPDATE progress SET timeline = %s, next = %s WHERE name = %s AND timeline = %s AND next = %s"
JSON_TYPES = {psycopg.postgres.types[name].oid for name in ("json", "jsonb")}


def columns_of(database: psycopg.Connection, table: str) -> dict[str, bool]:
    """The name of each column, and whether it holds JSON."""
    cursor = database.execute(sql.SQL("SELECT * FROM {} LIMIT 0").format(sql.Identifier(table)))
    return {column.name: column.type_code in JSON_TYPES for column in cursor.description or ()}


def resume(reader: rf.TopicReader, database: psycopg.Connection, table: str) -> None:
    with database.transaction():
        database.execute(PROGRESS)
        new = [table, reader.id, reader.timeline, reader.offset]
        database.execute("INSERT INTO progress VALUES (%s, %s, %s, %s) ON CONFLICT DO NOTHING", new)
        (stored,) = database.execute("SELECT id, timeline, next FROM progress WHERE name = %s FOR UPDATE", [table])
        offset = reader.resume_at(*map(int, stored))
        if offset is None:
            sys.exit(f"{table} has the messages of another topic")
        if offset < stored[2]:
            # A restore has taken these messages back.
            column = max((it for it in columns_of(database, table) if it.lstrip("_") == "offset"), key=len)
            delete = sql.SQL("DELETE FROM {} WHERE {} >= %s").format(sql.Identifier(table), sql.Identifier(column))
            database.execute(delete, [offset])
        database.execute(MOVE, [reader.timeline, offset, table, *stored[1:]])
    reader.seek(offset)


def restored(value: Any, kind: pa.DataType, offsets: Iterator[int | None]) -> Any:
    """A value of Arrow, with each of its times at the next of these offsets."""
    if value is None:
        return None
    if pa.types.is_timestamp(kind):
        offset = next(offsets)
        return value.replace(tzinfo=None) if offset is None else value.astimezone(timezone(timedelta(seconds=offset)))
    if pa.types.is_map(kind):
        return [
            {"key": restored(key, kind.key_type, offsets), "value": restored(item, kind.item_type, offsets)}
            for key, item in value
        ]
    if pa.types.is_list(kind):
        return [restored(item, kind.value_type, offsets) for item in value]
    if pa.types.is_struct(kind):
        members = {it.name: restored(value[it.name], it.type, offsets) for it in kind}
        return list(members.values()) if "tuple_0" in members else members
    return value


def for_json(value: Any) -> Any:
    if isinstance(value, list):
        return [for_json(item) for item in value]
    if isinstance(value, dict):
        return {name: for_json(item) for name, item in value.items()}
    if isinstance(value, float) and not math.isfinite(value):
        return "NaN" if math.isnan(value) else str(value)
    if isinstance(value, timedelta):
        return value.total_seconds()
    return value.isoformat() if isinstance(value, date) else value


def values_of(rows: pa.Table, name: str, is_json: bool) -> list[Any]:
    values, kind = rows[name].to_pylist(), rows[name].type
    has_times = f"{name}.offset_s" in rows.column_names
    if has_times or pa.types.is_nested(kind):
        offsets = rows[f"{name}.offset_s"].to_pylist() if has_times else [None] * len(values)
        lists = (it if isinstance(it, list) else [it] for it in offsets)
        values = [restored(value, kind, iter(own)) for value, own in zip(values, lists, strict=True)]
    return [None if it is None else json.dumps(for_json(it)) for it in values] if is_json else values


def insert(database: psycopg.Connection, table: str, batch: rf.Batch) -> None:
    rows, known = batch.to_arrow(), columns_of(database, table)
    # The second and third columns are the timestamp and the set, whatever the fields are called.
    names = [rows.column_names[0], *rows.column_names[3:]]
    for name in set(names) - set(known):
        is_offset = name.endswith(".offset_s") and name.removesuffix(".offset_s") in names
        if not (is_offset or (name == "unnamed_key" and rows[name].null_count == len(rows))):
            sys.exit(f"{table} needs the column `{name}` for the message {batch.message}")
        names.remove(name)
    columns = sql.SQL(", ").join(map(sql.Identifier, names))
    statement = sql.SQL("COPY {} ({}) FROM STDIN").format(sql.Identifier(table), columns)
    with database.cursor().copy(statement) as copy:
        for row in zip(*(values_of(rows, name, known[name]) for name in names), strict=True):
            copy.write_row(row)


def main(topic: str, conninfo: str, table: str) -> None:
    with rf.connect(timeout=60) as cluster, psycopg.connect(conninfo, autocommit=True) as database:
        database.execute("SET TIME ZONE 'UTC'")
        reader = cluster.read_topic(topic)
        resume(reader, database, table)
        stored = reader.timeline, reader.offset
        while True:
            if batches := reader.read_batches(timeout=5):
                # The rows and their offset are stored together, and only if no other process has moved it.
                with database.transaction():
                    if database.execute(MOVE, [reader.timeline, reader.offset, table, *stored]).rowcount != 1:
                        sys.exit(f"another process writes {table}")
                    for batch in batches:
                        insert(database, table, batch)
                stored = reader.timeline, reader.offset


if __name__ == "__main__":
    main(*sys.argv[1:])
