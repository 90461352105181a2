"""Follows a Delta Lake table into a durable set, exactly once: from_delta.py TABLE SET MESSAGE [ORDER_COLUMN...].

It first sends the rows that the table has, and then those of each later version, which may only add rows. The table
needs the column `key`, and one for each field. Whatever stops this, run it again with the same arguments.

Delta keeps no order within a version. Name the columns by which an actor must get its rows, such as a time.

Each version is sorted in memory, and so is the whole table at the first start. Set `delta.enableChangeDataFeed`:
without it, or with column mapping, the whole table is read again for each version.
"""

import sys
import time
import warnings
from collections.abc import Sequence

import pyarrow as pa
import pyarrow.compute as pc
import ringfleet as rf
from deltalake import DeltaTable, QueryBuilder

# A row's position is its version times this, plus its number in the version.
VERSION = 2**32
# The producer's partitions: the later versions, and the rows that the table had at the first start.
CHANGES, SNAPSHOT = 0, 1


def query(text: str, **tables: DeltaTable) -> pa.Table:
    builder = QueryBuilder()
    for name, table in tables.items():
        builder = builder.register(name, table)
    return pa.table(builder.execute(text).read_all())


def ordered(rows: pa.Table, order: Sequence[str]) -> pa.Table:
    """A position must always have the same row, and Delta reads files in any order. So all columns break ties."""
    plain = {pa.string_view(): pa.large_string(), pa.binary_view(): pa.large_binary()}
    rows = rows.cast(pa.schema(it.with_type(plain.get(it.type, it.type)) for it in rows.schema))
    if not order and len(rows["key"].unique()) < len(rows):
        warnings.warn("a version has several rows for one key; name a column to order them by", stacklevel=1)
    columns = [rows[name] for name in [*order, *rows.column_names]]
    sortable = [
        pa.array(map(repr, it.to_pylist()), pa.string()) if pa.types.is_nested(it.type) else it for it in columns
    ]
    keys = pa.table(sortable, [str(at) for at in range(len(sortable))])
    return rows.take(pc.sort_indices(keys, [(name, "ascending") for name in keys.column_names]))


def difference(old: DeltaTable, new: DeltaTable) -> pa.Table | None:
    """The rows that a version adds. None if it takes any away."""
    if old.schema() != new.schema() and set(old.file_uris()) == set(new.file_uris()):
        return query("SELECT * FROM new LIMIT 0", new=new)
    names = ", ".join('"{}"'.format(it.name.replace('"', '""')) for it in new.schema().fields)
    both = "SELECT *, 1 AS _sign FROM new UNION ALL BY NAME SELECT *, -1 AS _sign FROM old"
    text = f"SELECT {names}, sum(_sign) AS _copies FROM ({both}) GROUP BY {names} HAVING sum(_sign) <> 0"
    rows = query(text, old=old, new=new)
    copies = rows["_copies"].to_pylist()
    if any(count < 0 for count in copies):
        return None
    rows = rows.drop_columns("_copies")
    return pa.concat_tables([rows[:0], *(rows[at : at + 1] for at, count in enumerate(copies) for _ in range(count))])


def inserted(path: str, version: int) -> pa.Table:
    table = DeltaTable(path, version=version)
    settings = table.metadata().configuration
    is_mapped = settings.get("delta.columnMapping.mode", "none") != "none"
    if settings.get("delta.enableChangeDataFeed") == "true" and not is_mapped:
        rows = pa.table(table.load_cdf(starting_version=version, ending_version=version).read_all())
        rows = rows if set(rows["_change_type"].to_pylist()) <= {"insert"} else None
    else:
        rows = difference(DeltaTable(path, version=version - 1), table)
    if rows is None:
        sys.exit(f"version {version} updates or deletes rows")
    return rows


def send_snapshot(producer: rf.Producer, path: str, message: str, order: Sequence[str]) -> int:
    """Returns the version that follows. Its positions are those of that version, so that none is 0."""
    following = producer.resume_position(SNAPSHOT) // VERSION or DeltaTable(path).version() + 1
    rows = ordered(query("SELECT * FROM rows", rows=DeltaTable(path, version=following - 1)), order)
    # Every shard stores the version before any row, so that a later start takes the same one.
    producer.advance(following * VERSION, partition=SNAPSHOT)
    producer.flush()
    producer.send_table(message, rows, positions=following * VERSION, partition=SNAPSHOT)
    producer.flush()
    producer.advance(following * VERSION, partition=CHANGES)
    return following


def follow(producer: rf.Producer, path: str, message: str, order: Sequence[str]) -> None:
    table, version = DeltaTable(path), producer.resume_position(CHANGES) // VERSION
    # A producer that has only changes has begun at version 0.
    if version == 0 and producer.partitions != [CHANGES]:
        version = send_snapshot(producer, path, message, order)
    while True:
        table.update_incremental()
        if version > table.version():
            producer.flush()
            time.sleep(0.2)
            continue
        rows = ordered(inserted(path, version), order)
        producer.send_table(message, rows, positions=version * VERSION, partition=CHANGES)
        version += 1
        producer.advance(version * VERSION, partition=CHANGES)


def main(path: str, set: str, message: str, *order: str) -> None:
    # A table that is created again has another ID, and so new positions.
    name = f"delta/{DeltaTable(path).metadata().id}"
    with rf.connect(timeout=60) as cluster, cluster.producer(set, name) as producer:
        while True:
            try:
                follow(producer, path, message, order)
            except rf.RewindError:
                producer.rewind()


if __name__ == "__main__":
    main(*sys.argv[1:])
