"""Lets a query find an actor whose key an export shows as a hash.

The cluster has only the hash of a negative key in a set of numbers, and of any key that only handlers have named. A
query that looks for such an actor has the key itself: as a constant, as a parameter, or in a table that it joins.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sized
from typing import Any

from .._layouts.key_types import text_hash

_NEGATIVE, _TEXT = re.compile(r"-\s*(\d{1,19})\b"), re.compile("'((?:[^']|'')*)'")
_UNNAMED = "unnamed_key"
# One hash in 16 million is below this, where nearly all keys lie that are their own hash.
_HASHES_FROM = 1 << 40
_SIGNED = ("TINYINT", "SMALLINT", "INTEGER", "BIGINT")


class KeyFinder:
    """The values that one query may compare with a key. `tables` are registered in the database."""

    def __init__(self, database: Any, text: str, parameters: Iterable[object], tables: Mapping[str, object]) -> None:
        self._database, self._text = database, text
        # A table without a length may be a stream, which only the query may read.
        self._tables = [name for name, table in tables.items() if isinstance(table, Sized)]
        self._given: list[Any] = [-int(digits) for digits in _NEGATIVE.findall(text)]
        self._given += [quoted.replace("''", "'") for quoted in _TEXT.findall(text)]
        for parameter in parameters:
            self._given += parameter if isinstance(parameter, list | tuple) else [parameter]

    def _values(self, own: str, are_texts: bool) -> Iterator[Any]:
        """The texts or the negative integers, except those in the table `own`."""
        if are_texts:
            yield from (it for it in self._given if isinstance(it, str))
        else:
            yield from (int(it) for it in self._given if hasattr(it, "__index__") and -(2**63) <= it < 0)
        for name in (name for name in self._tables if name != own):
            table = self._database.table(_quoted(name))
            for column, kind in zip(table.columns, map(str, table.types), strict=True):
                if column.lower() in self._text.lower() and kind in (("VARCHAR",) if are_texts else _SIGNED):
                    found = table.filter(_quoted(column) + (" is not null" if are_texts else " < 0"))
                    yield from (value for (value,) in found.project(_quoted(column)).distinct().fetchall())

    def named(self, name: str, export: Any) -> Any:
        """The export of the set of this name, with those values in place of their hashes. None if it has none."""
        import pyarrow as pa
        import pyarrow.compute as pc

        keys, column = export.column(0), export.column_names[0]
        # Keys of several columns are left as they are.
        if column.lstrip("_") != "key" or column not in self._text.lower() or _UNNAMED in export.column_names[2:]:
            return None
        are_texts, is_signed = pa.types.is_string(keys.type), pa.types.is_signed_integer(keys.type)
        if are_texts:
            has_hashes = pc.any(pc.starts_with(keys, "0x")).as_py()
        else:
            has_hashes = keys.null_count or (pc.max(keys).as_py() or 0) >= _HASHES_FROM
        values = {text_hash(str(it)): it for it in self._values(name, are_texts)} if has_hashes else {}
        shown = keys.to_pylist() if values else []
        if are_texts:
            by_spelling = {f"{hashed:#018x}": value for hashed, value in values.items()}
            found = [by_spelling.get(key, key) for key in shown]
        elif is_signed and values:
            hashes = (key if it is None else int(it, 16) for key, it in zip(shown, export[1].to_pylist(), strict=True))
            found = [values.get(hashed, key) for hashed, key in zip(hashes, shown, strict=True)]
            export = export.set_column(1, export.field(1), pc.if_else([it is None for it in found], export[1], None))
        else:
            found = [values.get(key, key) for key in shown]
        if found == shown:
            return None
        if are_texts or is_signed:
            return export.set_column(0, export.field(0), pa.array(found, keys.type))
        wide = self._database.from_arrow(export.set_column(0, column, pa.array(found, pa.decimal128(20))))
        return wide.project(f"* replace ({column}::hugeint as {column})")


def _quoted(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'
