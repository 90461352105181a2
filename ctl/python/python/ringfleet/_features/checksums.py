"""Recognises a history again, in any order and format."""

from __future__ import annotations

import zlib
from typing import Any

from .cleaning import Rows
from .columns import Schema, capacity


def _mixed(words: Any) -> Any:
    words = (words ^ words >> 32) * 0x9E37_79B9_7F4A_7C15
    return words ^ words >> 29


def _words(array: Any, kind: str) -> Any:
    import numpy

    if kind == "float":
        values = array.to_numpy(zero_copy_only=False)
        return numpy.where(numpy.isnan(values), numpy.nan, values).view("uint64")
    if capacity(kind):
        texts = array.fill_null("\0").dictionary_encode()
        hashes = numpy.array([zlib.crc32(it.encode()) for it in texts.dictionary.to_pylist()], "uint64")
        return hashes[texts.indices.to_numpy()]
    return array.cast("int64").fill_null(-(2**63)).to_numpy().view("uint64")


class Checksums:
    """The number of `rows` before a time, and the `sums` of their times, numbers and texts by column."""

    def __init__(self, schema: Schema, before_ms: int) -> None:
        self._schema, self._before_ms, self.rows = schema, before_ms, 0
        self.sums: dict[str, int] = {}

    def add(self, rows: Rows) -> None:
        times_ms = rows.nanos // 10**6
        is_kept = times_ms < self._before_ms
        times = _mixed(times_ms[is_kept].astype("uint64"))
        words = {self._schema.time: times}
        for name, kind in self._schema.columns.items():
            if name in rows.columns and (kind in ("float", "int", "bool") or capacity(kind)):
                words[name] = _mixed(times + _words(rows.columns[name], kind)[is_kept])
        self.rows += len(times)
        self.sums |= {name: (self.sums.get(name, 0) + int(it.sum())) % 2**48 for name, it in words.items()}
