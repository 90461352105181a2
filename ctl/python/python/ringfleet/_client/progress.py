"""A progress bar for a native call that reads rows and then handles them."""

from __future__ import annotations

import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager

from .. import _native

_EVERY_S = 0.25
_WIDTH = 30


def _line(read: int, handled: int) -> str:
    if not handled:
        return f"reading: {read:,} rows"
    filled = _WIDTH * handled // read
    return f"[{'#' * filled:<{_WIDTH}}] {100 * handled // read:3}% of {read:,} rows"


@contextmanager
def metered(is_shown: bool | None) -> Iterator[_native.Meter]:
    """By default it shows in a terminal and in a notebook."""
    meter, has_ended = _native.Meter(), threading.Event()

    def draw(end: str) -> None:
        print("\r" + _line(*meter.counts()), end=end, file=sys.stderr, flush=True)

    def follow() -> None:
        while not has_ended.wait(_EVERY_S):
            draw("")

    if is_shown is None:
        is_shown = sys.stderr.isatty() or "ipykernel" in sys.modules
    thread = threading.Thread(target=follow if is_shown else None, daemon=True)
    thread.start()
    try:
        yield meter
    finally:
        meter.cancel()
        has_ended.set()
        thread.join()
        if is_shown:
            draw("\n")
