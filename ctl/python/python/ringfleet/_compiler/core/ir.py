"""The intermediate representation (IR) under construction.

Statements are the JSON form of `kernels/ir/src/program.rs`, but hold Python objects where a program holds table
indices. `program.py` replaces those objects with indices.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, Literal, TypeAlias

from ..._actors.decorators import Model, SharedTable, Topic
from ..._layouts.sources import Source
from ..._layouts.types import Layout, SummaryType, encode, size

Fault: TypeAlias = Literal["overflow", "divide_by_zero", "out_of_bounds"]


class PathEnded(Exception):
    """Raised after a jump or a fault, so that the unreachable rest of the path is not compiled."""


@dataclass(eq=False)
class Local:
    """A variable of the IR. Locals are compared by identity."""

    ty: Layout


@dataclass(frozen=True)
class Const:
    """A constant operand: its encoded bytes, and its Python value if the compiler knows it."""

    ty: Layout
    data: bytes
    value: Any = field(default=None, compare=False)


Operand: TypeAlias = Local | Const


def const(ty: Layout, value: object) -> Const:
    return Const(ty, encode(ty, value), value)


def zeroes(ty: Layout) -> Const:
    return Const(ty, bytes(size(ty)))


@dataclass(frozen=True)
class LocalId:
    """The bare index of a local, for positions where the IR takes no constant."""

    local: Local


@dataclass(frozen=True)
class MessageId:
    """The index of a message class in the program's table of messages."""

    cls: type


@dataclass(frozen=True)
class ResourceTag:
    """The tag of a topic, shared table or model. Using the tag also makes the package declare the resource."""

    obj: Topic[Any] | SharedTable[Any] | Model


@dataclass(frozen=True)
class LibraryFunction:
    """The index of a function of `src/library.rs`, or of a method of `summary`, after linking."""

    name: str
    summary: SummaryType | None = None


@dataclass(frozen=True)
class Stmt:
    """A statement, and the file and line that a fault in it reports."""

    site: tuple[Source, int]
    kind: object


@dataclass(eq=False)
class Block:
    """A list of statements. A nested block is spliced in, so it can reserve a position for later statements."""

    items: list[Stmt | Block] = field(default_factory=list)


def place_of(local: Local) -> dict[str, object]:
    """Returns the IR place of a whole local, without a field or an index."""
    return {"root": LocalId(local), "steps": []}


def arith(name: str, *, is_checked: bool = True) -> dict[str, object]:
    """Returns an arithmetic operator that faults on overflow or, unless `is_checked`, wraps."""
    return {"Arith": [name, "Checked" if is_checked else "Wrapping"]}
