"""Abstract values: what the compiler knows of a Python object.

Numbers and strings are immutable, so they are plain operands. Records and lists are mutable, so a `Ref` names their
memory.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from typing import Any, ClassVar, Literal, TypeAlias, TypeGuard

from ..._layouts.types import (
    BOOL,
    F32,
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
    """An integer in the interval from `lo` to `hi`, inclusive. A constant needs no operand.

    An integer `is_wide` if it derives from a `u64`; it then overflows at 2**64 instead of 2**63. It `is_literal` if the
    source wrote it as a constant expression, which may have any size. `numpy` is its type if it may be NumPy's.
    """

    op: Operand | None
    lo: int
    hi: int
    is_wide: bool = False
    is_literal: bool = field(default=False, compare=False)
    numpy: Layout | None = None

    @property
    def known(self) -> int | None:
        return self.lo if self.lo == self.hi else None


@dataclass(frozen=True)
class Scalar:
    """An immutable value other than an integer. `known` is its Python value if it is a constant, or else None."""

    op: Operand
    numpy: Layout | None = None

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
    """A member of an enum."""

    @property
    def ty(self) -> EnumType:
        assert isinstance(self.op.ty, EnumType)
        return self.op.ty


@dataclass(frozen=True)
class IntOrFloat:
    """A tagged union: an int on some paths and a float on others, like `max(x, 0)`."""

    is_float: Bool
    as_int: Int
    as_float: Float


@dataclass(frozen=True)
class Maybe:
    """An optional value. Where `is_absent` holds, it is None or, with `is_unbound`, an unassigned variable.

    A new list holds the None of a value that `keeps_none`, such as a field's, and faults for that of any other.
    """

    is_absent: Bool
    value: Value
    is_unbound: bool
    keeps_none: bool = field(default=False, compare=False)


@dataclass(frozen=True)
class Items:
    """A sequence whose elements the compiler tracks one by one, instead of in memory.

    The kind "list" is a list display that is not stored yet, and "frozen" is a list that must not be mutated.
    """

    parts: tuple[Value, ...]
    kind: Literal["tuple", "list", "frozen"] = "tuple"
    # The names of the parts, in a subclass for a named tuple.
    FIELDS: ClassVar[tuple[str, ...]] = ()


@dataclass(frozen=True)
class Lazy:
    """An iterator, a slice, a lambda or a nested function, which is expanded where it is used.

    The language's kinds are "range", "enumerate", "zip", "reversed", "iter", "generator", "slice", "lambda", "function"
    and "method", and the library's types add their own. For a function, `code` holds the syntax and the defining frame.
    For a generator, it is an object with the method `iterate`, and for a method, the name.
    """

    kind: str
    parts: tuple[Value, ...]
    code: Any = None


@dataclass(frozen=True)
class Compound:
    """An immutable value of a library's type, such as a date, as the numbers that it consists of."""

    kind: str
    parts: tuple[Value, ...]

    @property
    def layout(self) -> Layout | None:
        """The struct that stores the parts, or None if the value cannot be stored."""
        return None


RootKind: TypeAlias = Literal["state", "local", "message", "constant"]


@dataclass(eq=False)
class Root:
    """A local that holds a record or list, into which references point.

    While a new record is still a temporary, `initializer` holds the block that builds it and the value that the block
    stores. `places.write` uses them to build the record at its destination (copy elision).
    """

    local: Local
    kind: RootKind
    initializer: tuple[Block, object] | None = None
    # Whether the object was popped from a list, which may still hold the same object at another index.
    is_popped: bool = False
    # The syntax that made a new list, which tells it from others of its type.
    origin: object = None


# An access path from a root: field names, with None for any element of a list.
Path: TypeAlias = tuple[str | None, ...]


@dataclass(frozen=True)
class Alias:
    """A may-alias fact: in CPython, the object at `path` may also be stored in memory of the kind `other`.

    The alias `is_stale` once that other memory may have been mutated, so that the two copies may differ. `source` is
    the object's path there, if it is known. An array `is_view` of the other one if it is a slice of that.
    """

    path: Path
    ty: Layout
    other: RootKind
    is_stale: bool = False
    source: Path | None = None
    is_view: bool = False


@dataclass(frozen=True)
class Ref:
    """A reference to a record or list: a root, and the fields and indices that lead from there."""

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


class Fresh(Static):
    """A new container with constant contents, such as `{}`. It has no type yet, and nothing else refers to it."""


@dataclass(frozen=True)
class TableRows:
    """The rows of a shared table, as `ctx.table` returns them."""

    table: Any


@dataclass(frozen=True)
class Unusable:
    """A poison value: a variable may hold it, but any use is refused with `cause`."""

    cause: str


Value: TypeAlias = Int | Scalar | IntOrFloat | Maybe | Items | Lazy | Compound | Ref | Static | TableRows | Unusable

NONE = Static(None)
CTX = Static(object())
UNBOUND = Unusable("is not assigned yet; assign it first")
DEAD = Unusable("is no longer needed")
TRUE, FALSE = Bool(const(BOOL, True)), Bool(const(BOOL, False))


def is_slice(value: Value) -> TypeGuard[Lazy]:
    return isinstance(value, Lazy) and value.kind == "slice"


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


def numpy_type(value: Value) -> Layout | None:
    """Returns the type of a number that may be NumPy's, or else None."""
    if isinstance(value, IntOrFloat):
        return value.as_int.numpy or value.as_float.numpy
    return value.numpy if isinstance(value, Int | Scalar) else None


def with_numpy(value: Value, ty: Layout | None) -> Value:
    """Returns a number marked as NumPy's or, without a type, as Python's. Any other value is returned unchanged."""
    match value:
        case Int() | Bool() if value.numpy != ty:
            return replace(value, numpy=ty)
        case Float() if value.numpy != ty:
            return replace(value, numpy=ty and (F32 if ty == F32 else F64))
        case IntOrFloat() if numpy_type(value) != ty:
            as_int: Any = with_numpy(value.as_int, ty)
            as_float: Any = with_numpy(value.as_float, ty)
            return IntOrFloat(value.is_float, as_int, as_float)
        case Maybe():
            return replace(value, value=with_numpy(value.value, ty))
    return value


def plain(value: Value) -> Value:
    """Returns the number as Python's own, as `float` and the functions of `math` take it."""
    return with_numpy(value, None)


def limits(is_wide: bool) -> tuple[int, int]:
    """Returns the bounds beyond which an integer overflows."""
    return I64.lo, U64.hi if is_wide else I64.hi


def machine_type(lo: int, hi: int) -> IntType:
    """Returns the first of `i64`, `u64` and `i128` that holds the interval, which is the cheapest."""
    return next((ty for ty in (I64, U64) if ty.holds(lo, hi)), I128)


def map_refs(value: Value, change: Callable[[Ref], Value]) -> Value:
    """Returns the value with `change` applied to each reference in it."""
    match value:
        case Ref():
            return change(value)
        case Items() | Lazy():
            return replace(value, parts=tuple(map_refs(part, change) for part in value.parts))
        case Maybe():
            return replace(value, value=map_refs(value.value, change))
    return value


def refs(value: Value) -> Iterator[Ref]:
    """Yields each reference in the value."""
    match value:
        case Ref():
            yield value
        case Items() | Lazy():
            for part in value.parts:
                yield from refs(part)
        case Maybe():
            yield from refs(value.value)


def kind_name(value: Value) -> str:
    """Returns the name of the value's Python type, for error messages and for dispatch."""
    match value:
        case EnumMember():
            return describe(value.ty)
        case Ref(ty=ListType() as ty):
            return ty.class_name
        case Ref(ty=RecordType() as ty):
            return ty.cls.__name__
        case Items():
            return "tuple" if value.kind == "tuple" else "list"
        case Lazy() | Compound():
            return value.kind
        case Maybe():
            return f"{kind_name(value.value)} or None"
        case Static():
            return "None" if value == NONE else "Ctx" if value == CTX else type(value.obj).__name__
    return {IntOrFloat: "int or float", Text: "str", TableRows: "table"}.get(type(value), type(value).__name__.lower())


def is_plain_enum(member: EnumMember) -> bool:
    """Returns False for enums such as `IntEnum`, whose members are also numbers or strings."""
    cls: type[enum.Enum] = member.ty.cls
    return not issubclass(cls, int | float | str)
