"""SQL over exported state, by DuckDB."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, TypeAlias

from .._errors import InvalidError
from .sql_keys import KeyFinder
from .types import Table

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


def _free_names(node: object, defined: frozenset[str]) -> Iterator[str]:
    """The tables below a node of the syntax tree, in lower case, except those that a WITH defines where they are named."""
    if isinstance(node, list):
        for item in node:
            yield from _free_names(item, defined)
    elif isinstance(node, dict):
        if node.get("type") == "RECURSIVE_CTE_NODE":
            defined |= {node["cte_name"].lower()}
        for entry in node.get("cte_map", {}).get("map", ()):
            yield from _free_names(entry["value"], defined)
            defined |= {entry["key"].lower()}
        if node.get("type") == "BASE_TABLE":
            if node["schema_name"]:
                raise InvalidError('a name with a dot needs quotes, as in: from "txmon.account"')
            yield from {node["table_name"].lower()} - defined
        yield from _free_names([child for name, child in node.items() if name != "cte_map"], defined)


def _without_nan(table: Any) -> Any:
    """DuckDB takes NaN for the greatest number, but in a state it stands for one that is missing or undefined."""
    import pyarrow
    import pyarrow.compute

    for at, column in enumerate(table.columns):
        if pyarrow.types.is_floating(column.type):
            defined = pyarrow.compute.if_else(pyarrow.compute.is_nan(column), None, column)
            table = table.set_column(at, table.field(at).with_nullable(True), defined)
    return table


def _with_integers(table: Any, types: Sequence[object]) -> Any:
    """A sum of integers has 128 bits, which Arrow holds as a decimal. It stays one only if it needs over 64."""
    import pyarrow

    for at in (at for at, kind in enumerate(types) if str(kind) in ("HUGEINT", "UHUGEINT")):
        for narrow in (pyarrow.int64(), pyarrow.uint64()):
            with contextlib.suppress(pyarrow.ArrowInvalid):
                table = table.set_column(at, table.field(at).name, table.column(at).cast(narrow))
                break
    return table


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
        self._tables = dict(tables or {})
        for name, table in self._tables.items():
            self._database.register(name, table)
        self.sets = sorted(self._table_names() - {name.lower() for name in tables or ()})

    def _table_names(self) -> set[str]:
        """From the syntax alone, because the columns are not known yet."""
        tree = json.loads(self._database.execute("select json_serialize_sql(?)", [self._text]).fetchall()[0][0])
        if tree["error"]:
            raise InvalidError(f"`sql` takes one SELECT: {tree['error_message']}")
        return set(_free_names(tree, frozenset()))

    def run(self, exports: Mapping[str, Table], parameters: Parameters) -> Table:
        try:
            sets = {name: _without_nan(table.to_arrow()) for name, table in exports.items()}
            for name, table in sets.items():
                self._database.register(name, table)
            values = parameters.values() if isinstance(parameters, Mapping) else parameters or ()
            finder = KeyFinder(self._database, self._text, values, self._tables | sets)
            for name, table in {name: finder.named(name, table) for name, table in sets.items()}.items():
                if table is not None:
                    self._database.register(name, table)
            result = self._database.sql(self._text, params=parameters)
            return Table(_Result(_with_integers(self._arrow.table(result), result.types)))
        except self._duckdb.Error as error:
            raise InvalidError(str(error)) from None
        finally:
            self._database.close()
