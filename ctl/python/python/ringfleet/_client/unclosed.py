"""Delivers the queued messages of a connection that nobody closes."""

from __future__ import annotations

import os
import warnings
import weakref
from collections.abc import Callable

from .. import _native
from .._errors import Error


def flush_when_dropped(owner: object, native: _native.Connection) -> Callable[[], object]:
    """Flushes when `owner` is collected or the interpreter exits. Returns the function that cancels this."""
    return weakref.finalize(owner, _flush, native, os.getpid()).detach


def _flush(native: _native.Connection, process: int) -> None:
    # A forked child has a copy of the connection, but its parent sends the messages.
    if os.getpid() != process:
        return
    try:
        # It does not close, because a subscription or an export may outlive its connection.
        native.flush().wait()
    except Error as error:
        warnings.warn(
            f"a ringfleet connection was not closed, and lost messages: {error}", RuntimeWarning, stacklevel=1
        )
