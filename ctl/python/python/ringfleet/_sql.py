"""SQL over exported state, by DuckDB."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Any, TypeAlias

from ._errors import InvalidError
from ._types import Table

Parameters: TypeAlias = Sequence[object] | Mapping[str, object] | None


class _Result:
    """A PyArrow table, with the methods that `Table` needs."""

    def __init__(self, table: Any) -> None:
        self._table = table

    def __len__(self) -> int:
        return len(self._table)

    def columns(self) -> list[str]:
        return list(self._table.column_names)

    def stream(self) -> object:
        return self._table.__arrow_c_stream__()


class Query:
    """One query in a database of its own. `sets` are the names in it that are not among the caller's tables."""

    def __init__(self, text: str, tables: Mapping[str, object] | None) -> None:
        try:
            import duckdb
            import pyarrow
        except ImportError as error:
            raise ImportError(f"`sql` needs {error.name}; run: pip install 'ringfleet[sql]'") from None
        self._text, self._duckdb, self._arrow = text, duckdb, pyarrow
        # Otherwise a name could stand for a variable of this package.
        self._database = duckdb.connect(config={"python_enable_replacements": False})
        for name, table in (tables or {}).items():
            self._database.register(name, table)
        self.sets = sorted(self._table_names() - set(tables or ()))

    def _table_names(self) -> set[str]:
        """From the syntax alone, because the columns are not known yet."""
        tree = json.loads(self._database.execute("select json_serialize_sql(?)", [self._text]).fetchall()[0][0])
        if tree["error"]:
            raise InvalidError(f"`sql` takes one SELECT: {tree['error_message']}")
        names, defined, left = set(), set(), [tree]
        while left:
            if isinstance(node := left.pop(), list):
                left += node
            elif isinstance(node, dict):
                left += node.values()
                defined |= {entry["key"] for entry in node.get("cte_map", {}).get("map", ())}
                if node.get("type") == "BASE_TABLE":
                    if node["schema_name"]:
                        raise InvalidError('a name with a dot needs quotes, as in: from "txmon.account"')
                    names.add(node["table_name"])
        return names - defined

    def run(self, exports: Mapping[str, Table], parameters: Parameters) -> Table:
        try:
            for name, table in exports.items():
                self._database.register(name, table.to_arrow())
            result = self._database.sql(self._text, params=parameters)
            return Table(_Result(self._arrow.table(result)))
        except self._duckdb.Error as error:
            raise InvalidError(str(error)) from None
        finally:
            self._database.close()
