"""Statements while they are built. They are the JSON of `kernels/ir/src/program.rs`, with objects in place of positions."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, Literal, TypeAlias

from .._actors import Model, SharedTable, Topic
from .._layouts import Layout, SummaryType, encode, size
from .._sources import Source

Fault: TypeAlias = Literal["overflow", "divide_by_zero", "out_of_bounds"]


class PathEnded(Exception):
    """The path that is being compiled has ended."""


@dataclass(eq=False)
class Local:
    ty: Layout


@dataclass(frozen=True)
class Const:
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
    """A local where a program has its bare number."""

    local: Local


@dataclass(frozen=True)
class MessageId:
    """The position of a message."""

    cls: type


@dataclass(frozen=True)
class ResourceTag:
    """The tag of a topic, table or model, which the package must declare."""

    obj: Topic[Any] | SharedTable[Any] | Model


@dataclass(frozen=True)
class LibraryFunction:
    """The position of a function of `src/library.rs`, or of a method of this summary."""

    name: str
    summary: SummaryType | None = None


@dataclass(frozen=True)
class Stmt:
    site: tuple[Source, int]
    kind: object


@dataclass(eq=False)
class Block:
    """A block among the items is spliced in, so statements can be added there later."""

    items: list[Stmt | Block] = field(default_factory=list)


def place_of(local: Local) -> dict[str, object]:
    return {"root": LocalId(local), "steps": []}


def arith(name: str, *, is_checked: bool = True) -> dict[str, object]:
    return {"Arith": [name, "Checked" if is_checked else "Wrapping"]}
