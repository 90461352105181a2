"""Runs an actor over past events: in this process for training data, or into a set."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any, TypeAlias

from . import _native
from ._compiler.package import build
from ._convert import arrow_stream, column_names
from ._errors import InvalidError
from ._event_time import EventTime, Timing
from ._models import import_options
from ._objects import message_name
from ._progress import metered
from ._tables import as_file
from ._types import ArrowStream, KeyForm, Table

Data: TypeAlias = ArrowStream | str | os.PathLike[str]
# Its keys are message classes or their names.
History: TypeAlias = Mapping[Any, Data]
_INPUTS_MAX = 255


@dataclass(frozen=True)
class Options:
    key: str
    key_form: str
    time: str
    lateness_ms: int
    every_ms: int | None
    until_ms: int | None
    memory_bytes: int


def options(key: str, form: KeyForm, time: str | EventTime, until: datetime | int | None, memory_mib: float) -> Options:
    if isinstance(until, datetime):
        aware = until if until.tzinfo else until.replace(tzinfo=timezone.utc)
        until = (aware - datetime(1970, 1, 1, tzinfo=timezone.utc)) // timedelta(milliseconds=1)
    if not 0 <= (until or 0) < 2**62 or not memory_mib >= 0.1:
        raise InvalidError("`until` is a time from 1970 on, and `memory_mib` is at least 0.1")
    timing = Timing(time)
    return Options(key, form, timing.field, timing.lateness_ms, timing.every_ms, until, int(memory_mib * 2**20))


def named_inputs(history: History) -> list[tuple[str, Data, list[str] | None]]:
    """Each message's name and data, with the columns that can be chosen from."""
    if not isinstance(history, Mapping) or len(history) > _INPUTS_MAX:
        raise InvalidError(
            "the history maps each message to its rows, as in {Pay: payments, Refund: 'refunds.parquet'}"
        )
    return [
        (message_name(message), data, None if isinstance(data, str | os.PathLike) else column_names(data))
        for message, data in history.items()
    ]


def source(data: Data, used: list[int] | None) -> object:
    return os.fspath(data) if isinstance(data, str | os.PathLike) else arrow_stream(data, used)


def inputs(history: History, used_columns: Callable[[str, list[str]], list[int]]) -> list[tuple[str, object]]:
    named = named_inputs(history)
    return [(name, source(data, None if names is None else used_columns(name, names))) for name, data, names in named]


def _table(data: object) -> tuple[object, str] | None:
    if data is None:
        return None
    file, names = as_file(data), None
    if file is None and (names := column_names(data)) is not None:
        return arrow_stream(data, list(range(len(names)))), import_options(data, file, {})
    return arrow_stream(data, None) if file is None else file, import_options(data, file, {})


def backfill(
    actor: type | str | os.PathLike[str],
    history: History,
    read: str | type,
    labels: Data,
    *,
    time: str | EventTime,
    key: str = "key",
    key_form: KeyForm = "auto",
    tables: Mapping[str, object] | None = None,
    memory_mib: float = 32,
    progress: bool | None = None,
) -> Table:
    """Runs an actor class, or a package's file, over its history, and returns a row of features for each label, in their order.

    Each label becomes the message `read`, which the actor of its `key` answers after the events before the label's `time`.
    Rows are tables, or paths of files or folders, in any order. Beyond `memory_mib` they are sorted on disk. No cluster is needed.
    """
    package = build(actor) if isinstance(actor, type) else Path(actor).read_bytes()

    def used_columns(message: str, names: list[str]) -> list[int]:
        return _native.package_columns(package, message, names, key)

    events, (asks,) = inputs(history, used_columns), inputs({read: labels}, used_columns)
    given = [(name, _table(data)) for name, data in (tables or {}).items()]
    with metered(progress) as meter:
        settings = options(key, key_form, time, None, memory_mib)
        return Table(_native.backfill(package, events, asks, given, settings, meter).wait())
