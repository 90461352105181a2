"""The layouts of dicts, sets, deques, tuples, times and optional values.

All but deques are stored as structs. The names of their fields are a stored format (`docs/internals/packages.md`), by
which `ctl/records` recognises them.
"""

from __future__ import annotations

import inspect
import types
import typing
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from datetime import date, datetime, timedelta, timezone
from functools import cached_property
from typing import Annotated, Any, TypeAlias

from . import checks
from .fields import Capacity
from .types import (
    BOOL,
    CAPACITY_MAX,
    F32,
    I64,
    INTS,
    Composite,
    DequeType,
    EnumType,
    FieldError,
    Layout,
    ListType,
    RecordType,
    describe,
    encode,
    within,
)

DICTS = (dict, Counter, defaultdict, OrderedDict)
EPOCH = datetime(1970, 1, 1)
MICROSECOND, SECOND = timedelta(microseconds=1), timedelta(seconds=1)
UNSTEADY = "a defaultdict's factory must make a new object with the same value each time"
# Makes a value that a field is declared with, from which a deque takes its `maxlen` and a defaultdict its factory.
Example: TypeAlias = Callable[[], object]


class Optional:
    """Gives the struct of an optional value its name."""


@dataclass(frozen=True, eq=False)
class OptionalType(Composite):
    """A value or None. Without a value, all bytes are zero."""

    @property
    def inner(self) -> Layout:
        return self.fields["some"]

    def annotation(self) -> str:
        return f"{describe(self.inner)} | None"

    def split(self, value: Any) -> dict[str, Any]:
        return {"is_some": False} if value is None else {"some": value, "is_some": True}

    def joined(self, parts: Mapping[str, Any]) -> Any:
        return parts["some"] if parts["is_some"] else None

    def zero(self) -> Any:
        return None

    def mapped(self, value: Any, convert: Callable[[Layout, Any], Any]) -> Any:
        return None if value is None else convert(self.inner, value)


@dataclass(frozen=True, eq=False)
class TupleType(Composite):
    """A tuple, or an entry of a dict."""

    def annotation(self) -> str:
        return f"tuple[{', '.join(map(describe, self.fields.values()))}]"

    def split(self, value: Any) -> dict[str, Any]:
        return dict(zip(self.fields, value, strict=True))

    def joined(self, parts: Mapping[str, Any]) -> Any:
        return tuple(parts[name] for name in self.fields)

    def zero(self) -> Any:
        return tuple(checks.checked(ty, checks.zero(ty), "") for ty in self.fields.values())

    def mapped(self, value: Any, convert: Callable[[Layout, Any], Any]) -> Any:
        return tuple(map(convert, self.fields.values(), value))


@dataclass(frozen=True, eq=False)
class TimeType(Composite):
    """A datetime, date or timedelta. A naive datetime is stored as if it were in UTC."""

    def annotation(self) -> str:
        return self.cls.__name__

    def split(self, value: Any) -> dict[str, Any]:
        if self.cls is not datetime:
            number = value // MICROSECOND if self.cls is timedelta else (value - EPOCH.date()).days
            return dict.fromkeys(self.fields, number)
        offset = value.utcoffset() or timedelta()
        utc_us = (value.replace(tzinfo=None) - EPOCH - offset) // MICROSECOND
        return {"utc_us": utc_us, "offset_s": offset // SECOND, "is_naive": value.tzinfo is None}

    def joined(self, parts: Mapping[str, Any]) -> Any:
        if self.cls is timedelta:
            return parts["timedelta_us"] * MICROSECOND
        if self.cls is date:
            return EPOCH.date() + timedelta(parts["date_days"])
        offset = timedelta() if parts["is_naive"] else parts["offset_s"] * SECOND
        local = EPOCH + (parts["utc_us"] * MICROSECOND + offset)
        return local if parts["is_naive"] else local.replace(tzinfo=timezone(offset))

    def zero(self) -> Any:
        return self.joined(dict.fromkeys(self.fields, 0))


DATETIME = TimeType(datetime, {"utc_us": I64, "offset_s": INTS["I32"], "is_naive": BOOL}, {})
DATE = TimeType(date, {"date_days": INTS["I32"]}, {})
TIMEDELTA = TimeType(timedelta, {"timedelta_us": I64}, {})
TIMES = {it.cls.__name__: it for it in (DATETIME, DATE, TIMEDELTA)}


@dataclass(frozen=True, eq=False)
class KeyedType(Composite):
    """A dict or set: a struct around one vector, so that a list, which may have duplicates, never converts to it.

    `is_plain` and `is_inferred` are as in `ListType`.
    """

    is_mutable = True
    is_plain: bool = False
    is_inferred: bool = False

    @property
    def name(self) -> str:
        return next(iter(self.fields))

    @property
    def vector(self) -> ListType:
        return typing.cast(ListType, self.fields[self.name])

    @property
    def capacity(self) -> int:
        return self.vector.capacity

    @property
    def key(self) -> Layout:
        return self.vector.element


@dataclass(frozen=True, eq=False)
class SetType(KeyedType):
    """A set. Its members are written in the order of `rank`, so equal sets have equal bytes."""

    def annotation(self) -> str:
        return f"rf.Bounded[set[{describe(self.key)}], {self.capacity}]"

    def split(self, value: Any) -> dict[str, Any]:
        return {"set_members": sorted(value, key=lambda it: tuple(rank(self.key, it)))}

    def joined(self, parts: Mapping[str, Any]) -> Any:
        return set(parts["set_members"])

    def zero(self) -> Any:
        return set()

    def mapped(self, value: Any, convert: Callable[[Layout, Any], Any]) -> Any:
        return {convert(self.key, member) for member in value}


@dataclass(frozen=True, eq=False)
class DictType(KeyedType):
    """A dict, Counter, defaultdict or OrderedDict, with its entries in order. Only a defaultdict has a `factory`."""

    factory: Callable[[], Any] | None = None

    @property
    def entry(self) -> TupleType:
        return typing.cast(TupleType, self.vector.element)

    @property
    def key(self) -> Layout:
        return self.entry.fields["key"]

    @property
    def value(self) -> Layout:
        return self.entry.fields["value"]

    @cached_property
    def missing(self) -> bytes | None:
        """The value that a defaultdict gives a new key."""
        return self.factory and made_by(self.factory, self.value)

    def identity(self) -> object:
        return super().identity(), self.missing

    def annotation(self) -> str:
        value = "" if self.cls is Counter else f", {describe(self.value)}"
        return f"rf.Bounded[{self.cls.__name__}[{describe(self.key)}{value}], {self.capacity}]"

    def split(self, value: Any) -> dict[str, Any]:
        return {"dict_entries": list(value.items())}

    def joined(self, parts: Mapping[str, Any]) -> Any:
        entries = dict(parts["dict_entries"])
        return defaultdict(self.factory, entries) if self.cls is defaultdict else self.cls(entries)

    def zero(self) -> Any:
        return self.joined({"dict_entries": ()})

    def mapped(self, value: Any, convert: Callable[[Layout, Any], Any]) -> Any:
        entries = ((convert(self.key, key), convert(self.value, it)) for key, it in value.items())
        return self.joined({"dict_entries": entries})


def optional_type(inner: Layout) -> OptionalType:
    return inner if isinstance(inner, OptionalType) else OptionalType(Optional, {"some": inner, "is_some": BOOL}, {})


def tuple_type(parts: list[Layout]) -> TupleType:
    return TupleType(tuple, {f"tuple_{at}": ty for at, ty in enumerate(parts)}, {})


def set_type(key: Layout, capacity: int, *, is_plain: bool = False) -> SetType:
    return SetType(set, {"set_members": ListType(_key_type(key), capacity, is_fixed=False)}, {}, is_plain)


def dict_type(
    cls: type, key: Layout, value: Layout, capacity: int, factory: Example | None = None, *, is_plain: bool = False
) -> DictType:
    entry = TupleType(tuple, {"key": _key_type(key), "value": value}, {})
    if factory:
        made_by(factory, value, is_plain=is_plain)
    return DictType(cls, {"dict_entries": ListType(entry, capacity, is_fixed=False)}, {}, is_plain, factory=factory)


def _key_type(ty: Layout) -> Layout:
    for part in within(ty):
        if part == F32:
            raise FieldError("rf.f32 would round a key; write float")
        if isinstance(part, ListType | RecordType) and not isinstance(part, OptionalType | TupleType | TimeType):
            raise FieldError(f"{describe(part)} cannot be a key or a set's member; use a tuple")
    return ty


def made_by(factory: Example, ty: Layout, *, is_plain: bool = False) -> bytes:
    """The bytes of what a defaultdict's factory makes, which must be a new object with the same value each time."""
    try:
        first, second = factory(), factory()
        held = [checks.checked(ty, it, "the defaultdict") for it in (first, second)]
    except (TypeError, OverflowError) as error:
        raise FieldError(f"a defaultdict's factory does not fit: {error}; let it make a value of that type") from None
    is_shared = first is second and isinstance(ty, ListType | KeyedType) or checks.repeats_a_record(first, second)
    if is_shared or inspect.isbuiltin(factory) or encode(ty, held[0]) != encode(ty, held[1]):
        raise FieldError(f"{UNSTEADY}; use a dict and `setdefault`")
    if is_plain and repr(held[0]) != repr(first):
        raise FieldError(f"a defaultdict's factory makes {first!r}; let it make {held[0]!r}")
    return encode(ty, held[0])


def rank(ty: Layout, key: Any) -> Iterator[Any]:
    """Yields the numbers and strings by which keys of this type are ordered in a set."""
    if isinstance(ty, OptionalType):
        yield key is not None
        yield from () if key is None else rank(ty.inner, key)
    elif isinstance(ty, Composite):
        for name, part in ty.split(key).items():
            yield from rank(ty.fields[name], part)
    else:
        yield ty.numbers[key] if isinstance(ty, EnumType) else key


def plain(ty: Composite, of: Callable[[Layout], Layout]) -> Layout:
    """The type for a variable, in which CPython converts nothing. `of` gives that of each part."""
    match ty:
        case OptionalType():
            return optional_type(of(ty.inner))
        case TupleType():
            return replace(ty, fields={name: of(part) for name, part in ty.fields.items()})
        case SetType():
            return set_type(of(ty.key), ty.capacity, is_plain=True)
        case DictType():
            return dict_type(ty.cls, of(ty.key), of(ty.value), ty.capacity, ty.factory, is_plain=True)
    return ty


def layout(
    base: Any, mark: Capacity | None, of: Callable[[object, Example | None], Layout], example: Example | None
) -> Layout | None:
    """The layout of the annotation `base` with the capacity `mark`, or None if it is none of this module's.

    `of` gives the layout of an inner annotation.
    """
    origin, arguments = typing.get_origin(base) or base, typing.get_args(base)
    if origin in (typing.Union, types.UnionType):
        others = [it for it in arguments if it is not type(None)]
        if len(others) != 1:
            raise FieldError("a field has one type, or one type and None; use a field for each type")
        return optional_type(of(Annotated[others[0], mark] if mark else others[0], example))
    if origin is deque:
        return _deque(arguments, mark, of, example and example())
    if origin is set or origin in DICTS:
        wanted = 1 if origin in (set, Counter) else 2
        if len(arguments) != wanted or mark is None or mark.is_fixed:
            types_ = ", ".join(["int"] * wanted)
            raise FieldError(f"it needs its types and a capacity; write rf.Bounded[{origin.__name__}[{types_}], 8]")
        key, capacity = of(arguments[0], None), typing.cast(int, mark.count)
        if origin is set:
            return set_type(key, capacity)
        return _dict(origin, key, (*arguments, int)[1], capacity, of, example and example())
    if mark:
        return None
    if origin is tuple:
        if not arguments or ... in arguments:
            raise FieldError("a tuple needs a type for each part, as in tuple[int, float]; or use a bounded list")
        return tuple_type([of(it, None) for it in arguments])
    return next((ty for ty in TIMES.values() if base is ty.cls), None)


def _deque(
    arguments: tuple[Any, ...], mark: Capacity | None, of: Callable[[object, Example | None], Layout], default: object
) -> Layout:
    maxlen, capacity = default.maxlen if isinstance(default, deque) else None, mark and typing.cast(int, mark.count)
    if len(arguments) != 1 or maxlen is None and capacity is None:
        raise FieldError(
            "a deque needs its type and a bound; write `name: deque[float] = deque(maxlen=8)`, or "
            "rf.Fixed[deque[float], 8] for that maxlen, or rf.Bounded[deque[float], 8] for none"
        )
    if maxlen is not None and not 1 <= maxlen <= (capacity or CAPACITY_MAX):
        raise FieldError(f"`maxlen` is from 1 to {capacity or CAPACITY_MAX}, not {maxlen}; write one in that range")
    is_fixed = bool(mark and mark.is_fixed)
    length = typing.cast(int, capacity if is_fixed or maxlen is None else maxlen)
    return DequeType(of(arguments[0], None), length, is_fixed=False, has_maxlen=is_fixed or maxlen is not None)


def _dict(
    cls: type,
    key: Layout,
    value: object,
    capacity: int,
    of: Callable[[object, Example | None], Layout],
    default: object,
) -> Layout:
    if cls is dict and isinstance(default, dict):
        cls = class_of(default)
    factory = default.default_factory if isinstance(default, defaultdict) else None
    ty = of(value, factory)
    if cls is defaultdict and factory is None:
        return dict_type(cls, key, ty, capacity, lambda: checks.checked(ty, checks.zero(ty), ""))
    return dict_type(cls, key, ty, capacity, factory if cls is defaultdict else None)


def class_of(container: object) -> type:
    """The standard class of a container, which in a field is of a subclass."""
    known = (*DICTS, set, frozenset, deque)
    return next((cls for cls in type(container).__mro__ if cls in known), type(container))
