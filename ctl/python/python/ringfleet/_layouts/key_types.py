"""The key types that actors declare, and the rule by which a handler names an actor.

A handler knows at most what the receiver's class declares, so its rule is a part of the clients' rule, which is native code.
`_compiler/keys.py` compiles the same rule.
"""

from __future__ import annotations

import enum
import operator
import re
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import date, datetime
from typing import Any, Literal, TypeAlias
from uuid import UUID

from .._errors import InvalidError

TEXT_BYTES_MAX = 256
_COLUMNS_MAX = 8
_NAMES: dict[object, str] = {str: "text", int: "integer", UUID: "uuid", date: "date", bool: "bool"}
INTEGER_KINDS = ("number", "integer")
_SINGLE = ("number", "text", "integer", "uuid")
_HASH = re.compile("0x[0-9a-f]{16}")
_UUID = re.compile("[0-9a-fA-F]{32}|[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}")

GivenKeyType: TypeAlias = type | Literal["number", "text", "integer", "uuid"] | Mapping[str, type | str]
HandlerKey: TypeAlias = int | str | tuple[int | str | date, ...]


@dataclass(frozen=True)
class KeyType:
    """`spec.key_type`, or the kind "columns" with `spec.key_columns`. `DeclaredKeys` in the native code takes its attributes."""

    kind: str
    columns: tuple[tuple[str, str], ...] = ()

    def __str__(self) -> str:
        return f"({', '.join(f'{name}: {part}' for name, part in self.columns)})" if self.columns else self.kind

    def spec(self) -> dict[str, object]:
        """Both fields of a manifest's `spec`."""
        columns = [{"name": name, "type": part} for name, part in self.columns]
        return {"key_type": "number" if columns else self.kind, "key_columns": columns}

    @staticmethod
    def of_spec(spec: Mapping[str, Any]) -> KeyType:
        columns = tuple((it["name"], it["type"]) for it in spec.get("key_columns", ()))
        return KeyType("columns", columns) if columns else KeyType(spec.get("key_type", "number"))


NUMBERS = KeyType("number")


def key_type(given: object) -> KeyType:
    def named(it: object, allowed: tuple[str, ...], advice: str) -> str:
        name = _NAMES.get(it) if isinstance(it, type) else it
        if not isinstance(name, str) or name not in allowed:
            raise InvalidError(f"{advice}, not {it!r}")
        return name

    if not isinstance(given, Mapping):
        return KeyType(
            named(given, _SINGLE, '`key_type` is str, int, UUID or columns such as {"site": str, "user": int}')
        )
    if not 2 <= len(given) <= _COLUMNS_MAX:
        raise InvalidError(f"`key_type` has 2 to {_COLUMNS_MAX} columns; for one, pass its type")
    advice, parts = "a column of a key is str, int, UUID, date or bool", tuple(_NAMES.values())
    return KeyType("columns", tuple((str(name), named(it, parts, advice)) for name, it in given.items()))


def chosen(declared: KeyType | None, given: object) -> KeyType | None:
    """The key type of a set, from its class and the argument of a call. Senders are compiled for the class's."""
    if given is None:
        return declared
    if declared not in (None, asked := key_type(given)):
        raise InvalidError(f"the class declares the key type {declared}, and `key_type` is {asked}; leave it out")
    return asked


def text_hash(text: str) -> int:
    """64-bit FNV-1a."""
    hashed = 0xCBF2_9CE4_8422_2325
    for byte in text.encode():
        hashed = (hashed ^ byte) * 0x0100_0000_01B3 % (1 << 64)
    return hashed


# The Python types that a handler may pass for each type of key or column, where None is an unknown one.
ACCEPTED: dict[str | None, tuple[str, ...]] = {
    None: ("str", "int", "date", "bool"),
    "text": ("str", "int", "date"),
    "integer": ("int",),
    "uuid": ("str",),
    "date": ("date",),
    "bool": ("bool",),
}


def _simple(value: Any) -> tuple[str, Any]:
    """The name of the value's type, and a value of exactly that type."""
    if isinstance(value, enum.Enum) and isinstance(value, int | str):
        value = value.value
    if isinstance(value, bool) or getattr(getattr(value, "dtype", None), "kind", None) == "b":
        return "bool", bool(value)
    if isinstance(value, str | UUID):
        return "str", str(value)
    if isinstance(value, date) and not isinstance(value, datetime):
        return "date", value
    return ("int", operator.index(value)) if hasattr(value, "__index__") else (type(value).__name__, value)


def _part(value: object, part: str | None) -> str:
    kind, simple = _simple(value)
    if kind == "bool" and part == "integer":
        kind, simple = "int", int(simple)
    if kind not in ACCEPTED[part]:
        raise TypeError(f"this part of a key is {' or '.join(ACCEPTED[part])}, not {kind}")
    if kind == "int" and not -(2**63) <= simple < (2**63 if part == "integer" else 2**64):
        raise OverflowError(f"{simple} does not fit a key")
    if simple == "" or part == "uuid" and not _UUID.fullmatch(simple):
        raise ValueError(f"{simple!r} is not {'a UUID' if part == 'uuid' else 'a key or a part of one'}")
    return str(UUID(simple)) if part == "uuid" else str(simple).lower() if kind == "bool" else str(simple)


def _hashed(text: str) -> int:
    if len(text.encode()) > TEXT_BYTES_MAX:
        raise ValueError(f"the key has {len(text.encode())} bytes; the limit is {TEXT_BYTES_MAX}")
    return text_hash(text)


def own_form(key: Any, declared: KeyType) -> Any:
    """A client's key as a topic shows it. Raises `ValueError` or `TypeError` for one that is only a hash."""

    def part(value: object, kind: str) -> object:
        text = str(_simple(value)[1])
        if kind in ("uuid", "date"):
            return str(UUID(text)) if kind == "uuid" else date.fromisoformat(text)
        return text if kind == "text" else text.lower() in ("true", "1") if kind == "bool" else int(text)

    if isinstance(key, str) and _HASH.fullmatch(key):
        raise ValueError(f"{key} is a hash")
    if not declared.columns:
        return part(key[0] if isinstance(key, tuple) else key, declared.kind)
    if isinstance(key, str):
        key = [re.sub(r"\\(.)", r"\1", it) for it in re.findall(r"(?:\\.|[^,\\])+", key)]
    values = [key[name] for name, _ in declared.columns] if isinstance(key, Mapping) else key
    return tuple(part(value, kind) for value, (_, kind) in zip(values, declared.columns, strict=True))


def is_integer(key: object) -> bool:
    return _simple(key)[0] in ("int", "bool")


def hash_of(key: object, declared: KeyType | None) -> int:
    """What the actor with this key gets from `ctx.key()`. An integer that is not negative is that already."""
    kind = declared and declared.kind
    if isinstance(key, tuple) and len(key) != 1:
        parts = [part for _, part in declared.columns] if declared and declared.columns else [None] * len(key)
        if not key or len(key) != len(parts) or kind in ("integer", "uuid"):
            raise TypeError(f"a key of the type {declared} does not have {len(key)} parts")
        return _hashed(",".join(re.sub(r"[,\\]", r"\\\g<0>", _part(*it)) for it in zip(key, parts, strict=True)))
    name, simple = _simple(key[0] if isinstance(key, tuple) else key)
    if name in ("int", "bool") and 0 <= simple < 2**64:
        return int(simple)
    if name == "int" and kind not in ("uuid", "columns"):
        return text_hash(_part(simple, "integer"))
    if name != "str" or kind not in (None, "text", "uuid"):
        raise TypeError(f"{name} is no key of the type {declared}" if declared else f"{name} is no key")
    if _HASH.fullmatch(simple):
        return int(simple, 16)
    return _hashed(_part(simple, kind)) if kind else text_hash(_part(simple, None))
