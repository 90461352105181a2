"""The errors that a handler raises, and the `try` statements around the code that is being compiled."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from ..._layouts.sources import Source
from .ir import Fault
from .values import Int

if TYPE_CHECKING:
    from .flow import Label


@dataclass(frozen=True)
class Raised:
    """An error of the class `error`. If nothing catches it, it is this fault, or else `user:0`, at this site."""

    error: type[BaseException]
    fault: Fault | None
    site: tuple[Source, int]


@dataclass
class Catcher:
    """An enclosing `try`. An error of these classes jumps to `label`, with its number in `raised` as the result.

    `depth` counts the frames around it.
    """

    classes: tuple[type[BaseException], ...]
    label: Label
    depth: int
    raised: dict[Raised, int] = field(default_factory=dict)


@dataclass(frozen=True, eq=False)
class Caught:
    """The exception of an `except` clause: one of `candidates`, as `number` says at run time."""

    number: Int
    candidates: dict[Raised, int]
