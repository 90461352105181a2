"""Reads tables and files as Arrow batches of a bounded size, and keeps batches for another pass."""

from __future__ import annotations

import io
import itertools
import json
import os
import tempfile
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path
from typing import Any

from .._client.reading import paths_of
from .._client.types import Table
from .._convert import arrow_stream, column_names, is_a
from .._errors import InvalidError

BATCH_ROWS = 1 << 16
_TEXT_BLOCK_BYTES, _HEAD_BLOCK_BYTES = 4 << 20, 64 << 10
_FORMATS = {
    ".parquet": "parquet",
    ".pq": "parquet",
    ".csv": "csv",
    ".tsv": "tsv",
    ".jsonl": "jsonl",
    ".ndjson": "jsonl",
}


def _files(path: Path) -> Iterator[tuple[Path, dict[str, object]]]:
    """Each file, with the columns that folders such as `day=1` give it."""
    from pyarrow import dataset

    if not path.is_dir():
        yield path, {}
        return
    if (path / "_delta_log").exists() or (path / ".hoodie").exists():
        raise InvalidError(f"{path} also holds deleted rows; read it with its own library, and pass the table")
    files = [it for it in path.rglob("*") if it.is_file()]
    files = [it for it in files if not any(name[0] in "._" for name in it.relative_to(path).parts)]
    if not files:
        raise InvalidError(f"{path} has no files")
    # `part.2` comes before `part.10`.
    names = [str(it) for it in sorted(files, key=lambda it: [(len(name), name) for name in it.parts])]
    parts = dataset.HivePartitioning.discover()
    found = dataset.dataset(
        names,
        format="parquet" if _format(files[0]) == "parquet" else "csv",
        partitioning=parts,
        partition_base_dir=str(path),
    )
    for fragment in found.get_fragments():
        yield Path(fragment.path), dataset.get_partition_keys(fragment.partition_expression)


def _format(file: Path) -> str:
    with open(file, "rb") as opened:
        is_parquet = opened.read(4) == b"PAR1"
    found = "parquet" if is_parquet else next((_FORMATS[it] for it in file.suffixes[::-1] if it in _FORMATS), None)
    if found is None:
        raise InvalidError(f"{file} is no Parquet file, and its name ends in neither .csv, .tsv nor .jsonl")
    return found


def _object(line: str) -> dict[str, Any]:
    """A malformed line has only nulls, so it is a bad row."""
    try:
        return found if isinstance(found := json.loads(line), dict) else {}
    except (ValueError, RecursionError):
        return {}


def _with_null_rows(batches: Iterable[Any], places: list[int]) -> Iterator[Any]:
    """Puts rows of nulls back at these places, which a reader notes before it gives the rows after them."""
    import numpy
    import pyarrow

    start, batch = 0, None
    for batch in batches:
        own: list[int] = []
        while places and places[0] < start + len(batch) + len(own):
            own.append(places.pop(0) - start)
        is_there = numpy.ones(len(batch) + len(own), bool)
        is_there[own], start = False, start + len(is_there)
        yield batch.take(pyarrow.array(is_there.cumsum() - 1, mask=~is_there)) if own else batch
    if places and batch is not None:
        yield batch.take(pyarrow.nulls(len(places), pyarrow.int64()))


def _of_json_lines(file: Path, wanted: Collection[str], is_whole: bool) -> Iterator[Any]:
    """Arrow's own reader would turn some texts into times, and refuse a column with one value of another type."""
    import pyarrow

    names = None
    with io.TextIOWrapper(pyarrow.input_stream(file), "utf-8-sig") as lines:
        while rows := [_object(it) for it in itertools.islice((it for it in lines if it.strip()), BATCH_ROWS)]:
            names = names or [it for it in dict.fromkeys(itertools.chain(*rows)) if is_whole or it in wanted]
            columns = {}
            for name in names:
                values = [row.get(name) for row in rows]
                if name in wanted:
                    texts = [it if isinstance(it, str | None) else json.dumps(it) for it in values]
                    columns[name] = pyarrow.array(texts, pyarrow.string())
                else:
                    columns[name] = pyarrow.array(values)
            yield batch_of(columns)


def _of_csv(file: Path, delimiter: str, wanted: Collection[str], is_whole: bool) -> Iterator[Any]:
    """The wanted columns come as text, so that "007" stays a text, and a bad value spoils only its row."""
    import pyarrow
    from pyarrow import csv

    def opened(types: dict[str, Any], names: list[str], ragged: list[int] | None = None, block: int = 0) -> Any:
        def note(row: Any) -> str:
            # The header is the row 1.
            (ragged if ragged is not None else []).append(row.number - 2)
            return "skip"

        reading = csv.ReadOptions(block_size=block or _TEXT_BLOCK_BYTES, use_threads=False)
        values = csv.ConvertOptions(
            column_types=types, include_columns=names, null_values=[""], strings_can_be_null=True
        )
        parsing = csv.ParseOptions(delimiter=delimiter, newlines_in_values=True, invalid_row_handler=note)
        return csv.open_csv(file, reading, parsing, values)

    types = dict.fromkeys(wanted, pyarrow.string())
    try:
        # Arrow parses a whole block for the schema, and a short one is enough for the names.
        guessed = opened(types, [], block=0 if is_whole else _HEAD_BLOCK_BYTES).schema
    except pyarrow.ArrowInvalid:
        guessed = opened(types, []).schema
    others = [it for it in guessed if it.name not in wanted] if is_whole else []
    # Arrow guesses from the first block, and fails at a later value of another type.
    ladders = {it.name: [it.type, pyarrow.float64(), pyarrow.string()] for it in others}
    for batch in opened(dict.fromkeys(ladders, pyarrow.string()), list(ladders)) if others else ():
        for name, ladder in ladders.items():
            while not _can_be(batch[name], ladder[0]):
                is_number = pyarrow.types.is_integer(ladder[0]) or pyarrow.types.is_null(ladder[0])
                del ladder[: 1 if is_number else -1]
    types |= {name: it[0] for name, it in ladders.items()}
    ragged: list[int] = []
    reader = opened(types, [] if is_whole else [it for it in guessed.names if it in wanted], ragged)
    yield from _with_null_rows(itertools.chain([pyarrow.RecordBatch.from_pylist([], reader.schema)], reader), ragged)


def _can_be(texts: Any, kind: Any) -> bool:
    import pyarrow

    try:
        return bool(texts.null_count == len(texts) or texts.cast(kind) is not None)
    except (pyarrow.ArrowInvalid, pyarrow.ArrowNotImplementedError):
        return False


def _of_file(file: Path, wanted: Collection[str], is_whole: bool) -> Iterator[Any]:
    import pyarrow
    from pyarrow import parquet

    if (form := _format(file)) == "parquet":
        opened = parquet.ParquetFile(file, buffer_size=1 << 20, pre_buffer=False)
        names = [it for it in opened.schema_arrow.names if is_whole or it in wanted]
        yield pyarrow.RecordBatch.from_pylist([], opened.schema_arrow).select(names)
        yield from opened.iter_batches(BATCH_ROWS, columns=names, use_threads=False)
    elif form == "jsonl":
        yield from _of_json_lines(file, wanted, is_whole)
    else:
        yield from _of_csv(file, "\t" if form == "tsv" else ",", wanted, is_whole)


def _check_zones(file: Path, batch: Any, wanted: Collection[str], zones: dict[str, str]) -> None:
    """A column has one zone, so functions would see a later file's times in the zone of the first."""
    import pyarrow

    for field in batch.schema:
        if field.name in wanted and pyarrow.types.is_timestamp(field.type):
            zone = "UTC" if field.type.tz in ("Etc/UTC", "+00:00", "utc", "Z") else field.type.tz or "no zone"
            if zones.setdefault(field.name, zone) != zone:
                raise InvalidError(
                    f"{file}: column {field.name!r} has times in {zone}, but an earlier file in {zones[field.name]}; "
                    "convert them to one zone, or store them as ISO text, which keeps each offset"
                )


def _of_files(paths: list[str], wanted: Collection[str], is_whole: bool) -> Iterator[Any]:
    import pyarrow

    zones: dict[str, str] = {}
    for path in paths:
        try:
            for file, constants in _files(Path(path)):
                for batch in _of_file(file, wanted, is_whole):
                    _check_zones(file, batch, wanted, zones)
                    more = {name: it for name, it in constants.items() if name not in batch.schema.names}
                    arrays = [*batch.columns, *(pyarrow.repeat(it, len(batch)) for it in more.values())]
                    yield pyarrow.RecordBatch.from_arrays(arrays, [*batch.schema.names, *more])
        except InvalidError:
            raise
        except (OSError, ValueError, pyarrow.ArrowException) as error:
            raise InvalidError(f"{path}: {error}") from None


def _of_table(table: Any, wanted: Collection[str], is_whole: bool) -> Iterator[Any]:
    import pyarrow

    names, used = column_names(table), None
    if names is not None:
        # The index of pandas, whose levels come last, is kept as an index.
        own = len(table.columns) if is_a(table, "pandas", "DataFrame") else len(names)
        used = [at for at, name in enumerate(names) if name in wanted or (is_whole and at < own)]
        used = used or list(range(own))[:1]
    reader = pyarrow.RecordBatchReader._import_from_c_capsule(arrow_stream(table, used))
    yield pyarrow.RecordBatch.from_pylist([], reader.schema)
    yield from reader


def is_in_memory(data: object) -> bool:
    return any(is_a(data, *it) for it in (("pandas", "DataFrame"), ("polars", "DataFrame"), ("pyarrow", "Table")))


def has_texts_only(data: object) -> bool:
    """Whether these are files whose wanted columns come as text."""
    paths = paths_of(data)
    return paths is not None and _format(next(_files(Path(paths[0])))[0]) != "parquet"


def batches_of(data: object, wanted: Collection[str], *, is_whole: bool = False) -> Iterator[Any]:
    """At least one batch, with those of the wanted columns that there are, or with all."""
    paths, last, has_rows = paths_of(data), None, False
    for last in _of_table(data, wanted, is_whole) if paths is None else _of_files(paths, wanted, is_whole):
        has_rows |= len(last) > 0
        yield from (last.slice(start, BATCH_ROWS) for start in range(0, len(last), BATCH_ROWS))
    if not has_rows:
        if last is None:
            raise InvalidError(f"{data} has no rows, so its columns are unknown")
        yield last


class Spool:
    """Batches of one schema. They go to a temporary file once they exceed `memory_bytes`."""

    def __init__(self, memory_bytes: float) -> None:
        self.schema: Any = None
        self._room, self._rows = memory_bytes, 0
        self._held: list[Any] = []
        self._file: Any = None
        self._writer: Any = None

    def add(self, batch: Any) -> None:
        import pyarrow

        self.schema = batch.schema if self.schema is None else self.schema
        if batch.schema != self.schema:
            try:
                table = pyarrow.table(batch).select(self.schema.names)
                batch = pyarrow.RecordBatch.from_arrays(
                    [it.combine_chunks() for it in table.cast(self.schema)], schema=self.schema
                )
            except (KeyError, pyarrow.ArrowException) as error:
                raise InvalidError(f"the files differ in their columns: {error}") from None
        self._held.append(batch)
        self._room, self._rows = self._room - batch.nbytes, self._rows + len(batch)
        if self._room < 0:
            if self._file is None:
                self._file = tempfile.TemporaryFile()  # noqa: SIM115
                self._writer = pyarrow.ipc.new_stream(pyarrow.OSFile(self._path(), "wb"), self.schema)
            while self._held:
                self._writer.write_batch(self._held.pop(0))

    def _path(self) -> str:
        """The file has no name, so that it goes with the process. Each reader needs its own position in it."""
        return f"/proc/{os.getpid()}/fd/{self._file.fileno()}"

    def __iter__(self) -> Iterator[Any]:
        import pyarrow

        if self._file is None:
            yield from self._held
        else:
            with pyarrow.OSFile(self._path()) as file:
                yield from pyarrow.ipc.open_stream(file)

    def __len__(self) -> int:
        return self._rows

    def columns(self) -> list[str]:
        return list(self.schema.names)

    def stream(self) -> object:
        """A file is mapped, so a reader that keeps all batches needs no copy of it."""
        import pyarrow

        if self._file is None:
            return reader_of(self).__arrow_c_stream__()
        return pyarrow.ipc.open_stream(pyarrow.memory_map(self._path())).__arrow_c_stream__()


def reader_of(batches: Iterable[Any]) -> Any:
    """There is at least one batch."""
    import pyarrow

    rest = iter(batches)
    first = next(rest)
    return pyarrow.RecordBatchReader.from_batches(first.schema, itertools.chain([first], rest))


def as_table(rows: Any, index: Any = None) -> Table:
    """From a PyArrow table."""
    import pyarrow

    spool = Spool(float("inf"))
    for batch in rows.to_batches() or [pyarrow.RecordBatch.from_pylist([], rows.schema)]:
        spool.add(batch)
    return Table(spool, index)


def batch_of(columns: dict[str, Any]) -> Any:
    import pyarrow

    arrays = [it.combine_chunks() if isinstance(it, pyarrow.ChunkedArray) else it for it in columns.values()]
    return pyarrow.RecordBatch.from_arrays(arrays, list(columns))


def columns_of(batch: Any) -> dict[str, Any]:
    return dict(zip(batch.schema.names, batch.columns, strict=True))


def picked(columns: dict[str, Any], name: str, new_name: str) -> dict[str, Any]:
    """A column under another name, with the offsets that belong to it if it has times."""
    found = {new_name: columns[name]}
    return found | ({f"{new_name}.offset_s": columns[f"{name}.offset_s"]} if f"{name}.offset_s" in columns else {})


def spread(columns: dict[str, Any], is_there: Any) -> dict[str, Any]:
    """Columns that have a row for each True in a NumPy mask, with nulls for each False."""
    import pyarrow

    if is_there.all():
        return columns
    places = pyarrow.array(is_there.cumsum() - 1, mask=~is_there)
    return {name: it.take(places) for name, it in columns.items()}
