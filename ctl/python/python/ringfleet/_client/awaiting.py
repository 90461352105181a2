"""Awaits a native operation."""

from __future__ import annotations

from typing import TypeVar

from .. import _native

_T = TypeVar("_T")


async def awaited(pending: _native.Pending[_T]) -> _T:
    result, awaitable = pending.start()
    return result if awaitable is None else await awaitable
