"""What the compiler knows of a Python value. Numbers and strings never change; a `Ref` names memory that may."""

from __future__ import annotations

import enum
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from typing import Any, Literal, TypeAlias

from .._layouts import (
    BOOL,
    F64,
    I64,
    I128,
    U64,
    EnumType,
    IntType,
    Layout,
    ListType,
    RecordType,
    TextType,
    describe,
)
from .ir import Block, Const, Local, Operand, const


@dataclass(frozen=True)
class Int:
    """It lies from `lo` to `hi`. It `is_wide` if a `u64` has gone into it; it then overflows at 2**64, not 2**63.

    A constant has no operand. One that `is_literal` was written as a constant expression, and may have any size.
    """

    op: Operand | None
    lo: int
    hi: int
    is_wide: bool = False
    is_literal: bool = field(default=False, compare=False)

    @property
    def known(self) -> int | None:
        return self.lo if self.lo == self.hi else None


@dataclass(frozen=True)
class Scalar:
    op: Operand

    @property
    def known(self) -> Any:
        return self.op.value if isinstance(self.op, Const) else None


class Bool(Scalar):
    pass


class Float(Scalar):
    pass


class Text(Scalar):
    @property
    def capacity(self) -> int:
        assert isinstance(self.op.ty, TextType)
        return self.op.ty.capacity


class EnumMember(Scalar):
    """Of an enum."""

    @property
    def ty(self) -> EnumType:
        assert isinstance(self.op.ty, EnumType)
        return self.op.ty


@dataclass(frozen=True)
class IntOrFloat:
    """An int on some paths and a float on others, like `max(x, 0)`."""

    is_float: Bool
    as_int: Int
    as_float: Float


@dataclass(frozen=True)
class Maybe:
    """On some paths it is None, or with `is_unbound` a variable that was not assigned."""

    is_absent: Bool
    value: Value
    is_unbound: bool


@dataclass(frozen=True)
class Items:
    """A tuple, a list display that is not in memory yet, or a list that may not be changed."""

    parts: tuple[Value, ...]
    kind: Literal["tuple", "list", "frozen"] = "tuple"


@dataclass(frozen=True)
class Lazy:
    """What can only be iterated. `code` is the syntax of a generator or lambda, and its frame."""

    kind: Literal["range", "enumerate", "zip", "reversed", "generator", "lambda"]
    parts: tuple[Value, ...]
    code: Any = None


RootKind: TypeAlias = Literal["state", "local", "message", "constant"]


@dataclass(eq=False)
class Root:
    """Memory. While a new record has no name, `made` has the statement that builds it, and its value."""

    local: Local
    kind: RootKind
    initializer: tuple[Block, object] | None = None
    # Whether it has come out of a list, where it may have stood twice.
    is_popped: bool = False


# The names of fields, with None for any element.
Path: TypeAlias = tuple[str | None, ...]


@dataclass(frozen=True)
class Alias:
    """In CPython, the object at `path` of the root may also be in memory of the kind `other`."""

    path: Path
    ty: Layout
    other: RootKind
    is_stale: bool = False


@dataclass(frozen=True)
class Ref:
    """A record or list."""

    root: Root
    steps: tuple[str | Int, ...]
    ty: RecordType | ListType
    aliases: frozenset[Alias] = frozenset()

    @property
    def path(self) -> Path:
        return tuple(step if isinstance(step, str) else None for step in self.steps)


@dataclass(frozen=True, eq=False)
class Static:
    """An object that exists only while compiling, such as None, a class or a topic."""

    obj: Any

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Static) and self.obj is other.obj

    def __hash__(self) -> int:
        return id(self.obj)


@dataclass(frozen=True)
class TableRows:
    """Of a shared table."""

    table: Any


@dataclass(frozen=True)
class Unusable:
    """Using it is refused."""

    cause: str


Value: TypeAlias = Int | Scalar | IntOrFloat | Maybe | Items | Lazy | Ref | Static | TableRows | Unusable

NONE = Static(None)
CTX = Static(object())
UNBOUND = Unusable("is not assigned yet")
DEAD = Unusable("is no longer needed")
TRUE, FALSE = Bool(const(BOOL, True)), Bool(const(BOOL, False))


def as_bool(value: Value) -> Bool:
    assert isinstance(value, Bool)
    return value


def boolean(value: bool) -> Bool:
    return TRUE if value else FALSE


def integer(value: int, *, is_literal: bool = False) -> Int:
    return Int(None, value, value, value > I64.hi, is_literal)


def floating(value: float) -> Float:
    return Float(const(F64, value))


def text(value: str) -> Text:
    return Text(const(TextType(max(1, len(value.encode()))), value))


def limits(is_wide: bool) -> tuple[int, int]:
    return I64.lo, U64.hi if is_wide else I64.hi


def machine_type(lo: int, hi: int) -> IntType:
    """The cheapest type for these numbers."""
    return next((ty for ty in (I64, U64) if ty.holds(lo, hi)), I128)


def map_refs(value: Value, change: Callable[[Ref], Value]) -> Value:
    """With each record and list in it changed."""
    match value:
        case Ref():
            return change(value)
        case Items() | Lazy():
            return replace(value, parts=tuple(map_refs(part, change) for part in value.parts))
        case Maybe():
            return replace(value, value=map_refs(value.value, change))
    return value


def refs(value: Value) -> Iterator[Ref]:
    match value:
        case Ref():
            yield value
        case Items() | Lazy():
            for part in value.parts:
                yield from refs(part)
        case Maybe():
            yield from refs(value.value)


def kind_name(value: Value) -> str:
    """For messages."""
    match value:
        case EnumMember():
            return describe(value.ty)
        case Ref():
            return "list" if isinstance(value.ty, ListType) else describe(value.ty)
        case Items():
            return "tuple" if value.kind == "tuple" else "list"
        case Lazy():
            return value.kind
        case Maybe():
            return f"{kind_name(value.value)} or None"
        case Static():
            return "None" if value == NONE else "Ctx" if value == CTX else type(value.obj).__name__
    return {IntOrFloat: "int or float", Text: "str", TableRows: "table"}.get(type(value), type(value).__name__.lower())


def is_plain_enum(member: EnumMember) -> bool:
    """Whether its members are not also numbers or strings."""
    cls: type[enum.Enum] = member.ty.cls
    return not issubclass(cls, int | float | str)
