"""Serialises a program: interns its types and constants, numbers its locals and blocks, and links the library.

The library is compiled Rust (`src/library.rs`). It has each kind of summary once, as a template whose settings are
marker numbers. Linking instantiates a template by replacing the markers with a summary's own settings.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from functools import cache
from typing import Any

from ..._actors.decorators import Model, SharedTable, Topic, kind_of, tag
from ..._actors.rolling import RESULTS
from ..._layouts.sources import Source
from ..._layouts.types import (
    U8,
    U32,
    EnumType,
    FloatType,
    IntType,
    Layout,
    ListType,
    RecordType,
    SummaryType,
    TextType,
    library,
    record_type,
)
from .ir import Block, Const, LibraryFunction, Local, LocalId, MessageId, ResourceTag, Stmt, const


def _template(ty: SummaryType) -> str:
    """Returns the name of the template of this summary's kind, such as `top_37_1592590337_1592590338`."""
    name: str = library()["summaries"][ty.name.partition("_")[0]]["template"]
    return name


def _struct(program: Any, ty: int) -> Any:
    """Returns the name and the fields of a struct, or an empty dict for any other type."""
    described = program["types"][ty]
    return described.get("Struct", {}) if isinstance(described, dict) else {}


def _first_field(program: Any, ty: int) -> str | None:
    """Returns the name of a struct's first field, which for a summary is the summary's name, or None."""
    fields = _struct(program, ty).get("fields")
    return fields[0]["name"] if fields else None


@cache
def summary_function(ty: SummaryType, method: str) -> int:
    """Returns the index in the library of the template's function for this method."""
    program = library()["program"]
    named = (at for at, it in enumerate(program["functions"]) if it["name"].endswith(f"summary_{method}"))
    return next(
        at for at in named if _first_field(program, program["functions"][at]["locals"][0]["ty"]) == _template(ty)
    )


def _with_settings(constant: Any, ty: SummaryType) -> Any:
    """Returns the summary's own setting if the constant is one of the template's markers, or else the constant."""
    numbers = ([list(int(it).to_bytes(8, "little")) for it in name.split("_")[1:]] for name in (_template(ty), ty.name))
    pairs = zip(*numbers, strict=True)
    return next((constant | {"bytes": own} for marker, own in pairs if marker == constant["bytes"]), constant)


def _statements(block: Block) -> Iterator[Stmt]:
    for item in block.items:
        if isinstance(item, Block):
            yield from _statements(item)
        else:
            yield item


class Program:
    """The tables of a program. `sources` are the files of its statements, beginning with that of the actor class."""

    def __init__(self, sources: list[Source]) -> None:
        self.files = [sources[0].name, *sorted({source.name for source in sources} - {sources[0].name})]
        self.types: list[object] = []
        self.consts: list[object] = []
        self.messages: list[dict[str, object]] = []
        self.classes: dict[type, int] = {}
        self.named: list[Topic[Any] | SharedTable[Any] | Model] = []
        # The IR names files only in function headers, so each further file gets an empty function.
        self.functions: list[object] = [self._header("inlined", file, 0) | {"blocks": [[]]} for file in self.files[1:]]
        self._positions: dict[object, int] = {}
        self._locals: dict[Local, int] = {}
        self._blocks: dict[Block, int] = {}
        self._bodies: list[list[object]] = []

    def _intern(self, table: list[object], entry: object) -> int:
        """Returns the index of the entry in the table, and appends the entry if it is new."""
        key = (id(table), json.dumps(entry))
        if key not in self._positions:
            self._positions[key] = len(table)
            table.append(entry)
        return self._positions[key]

    def type_id(self, ty: Layout) -> int:
        if ty not in self._positions:
            self._positions[ty] = self._intern(self.types, self._type(ty))
        return self._positions[ty]

    def _type(self, ty: Layout) -> object:
        match ty:
            case IntType():
                return {"Int": ty.name}
            case FloatType():
                return {"Float": f"F{ty.bits}"}
            case EnumType():
                variants = [
                    {"name": it.name, "value": ty.numbers[it]} for it in sorted(ty.cls, key=ty.numbers.__getitem__)
                ]
                return {"Enum": {"name": ty.cls.__name__, "number": ty.number.name, "variants": variants}}
            case TextType():
                return {"Bounded": {"element": self.type_id(U8), "capacity": ty.capacity, "is_text": True}}
            case ListType(is_fixed=True):
                return {"Array": {"element": self.type_id(ty.element), "len": ty.capacity}}
            case ListType():
                return {"Bounded": {"element": self.type_id(ty.element), "capacity": ty.capacity, "is_text": False}}
            case RecordType():
                fields = [{"name": name, "ty": self.type_id(slot)} for name, slot in ty.slots]
                return {"Struct": {"name": ty.cls.__name__, "fields": fields}}
        return "Bool"

    def message_id(self, cls: type) -> int:
        if cls not in self.classes:
            entry = {"name": cls.__name__, "kind": kind_of(cls), "ty": self.type_id(record_type(cls))}
            if entry not in self.messages:
                self.messages.append(entry)
            self.classes[cls] = self.messages.index(entry)
        return self.classes[cls]

    def site(self, source: Source, line: int) -> int:
        """Returns a source position as the IR encodes it: the file's index above 24 bits of the line."""
        return self.files.index(source.name) << 24 | line

    @staticmethod
    def _header(name: str, file: str, line: int) -> dict[str, object]:
        return {"name": name, "file": file, "line": line, "locals": [], "params": 0, "gives": None}

    def add_handler(self, name: str, site: tuple[Source, int], state: Local, message: Local, body: Block) -> int:
        """Serialises a handler, and returns the index of its function."""
        self._locals, self._blocks, self._bodies = {state: 0, message: 1}, {}, []
        self._json(body)
        kinds = {state: ("RefMut", "self"), message: ("Ref", "m")}
        described = ((self.type_id(local.ty), *kinds.get(local, ("Value", ""))) for local in self._locals)
        locals_ = [{"ty": ty, "kind": kind, "name": text} for ty, kind, text in described]
        self.functions.append(
            self._header(name, "", self.site(*site)) | {"locals": locals_, "params": 2, "blocks": self._bodies}
        )
        return len(self.functions) - 1

    def add_defaults(self, cls: type, value: bytes, declared: bytes) -> None:
        """Adds a message's defaults. `declared` is 2 at each byte of a field with one, and else 0."""
        self._add_note(f"{cls.__name__}::defaults", Const(record_type(cls), value), declared)

    def add_member_default(self, cls: type, path: str, ty: Layout, value: bytes) -> None:
        """Adds the default of a member, which no one value of its message can hold."""
        self._add_note(f"{cls.__name__}::member", Const(ty, value), path.encode())

    def add_row_default(self, table: str, path: str, ty: Layout, value: bytes) -> None:
        """Adds the default of a table's column, or of a member inside one."""
        self._add_note("table::default", Const(ty, value), f"{table}:{path}".encode())

    def add_values(self, ty: EnumType, values: list[str]) -> None:
        """Adds the values that an enum's members declare."""
        texts = b"".join(it.encode(errors="replace") + b"\xff" for it in values)
        self._add_note(f"{ty.cls.__name__}::values", Const(ty, bytes(ty.number.bits // 8)), texts)

    def _add_note(self, name: str, subject: Const, data: bytes) -> None:
        """Adds a function that nothing calls, in which nodes find two constants."""
        constants = [subject, Const(ListType(U8, len(data), is_fixed=True), data)]
        sets = ({"to": {"root": at, "steps": []}, "value": {"Use": self._json(it)}} for at, it in enumerate(constants))
        body = [{"line": 0, "kind": {"Set": it}} for it in sets]
        locals_ = [{"ty": self.type_id(it.ty), "kind": "Value", "name": ""} for it in constants]
        self.functions.append(self._header(name, "", 0) | {"locals": locals_, "blocks": [body]})

    def _json(self, it: object) -> object:
        """Returns a part of a statement with each object of `ir.py` replaced by its index."""
        match it:
            case dict():
                return {key: self._json(value) for key, value in it.items()}
            case list():
                return [self._json(value) for value in it]
            case Local():
                return {"Local": self._json(LocalId(it))}
            case LocalId():
                return self._locals.setdefault(it.local, len(self._locals))
            case Const():
                return {"Const": self._intern(self.consts, {"ty": self.type_id(it.ty), "bytes": list(it.data)})}
            case MessageId():
                return self.message_id(it.cls)
            case ResourceTag():
                self.named.append(it.obj)
                return self._json(const(U32, tag(it.obj.name)))
            case LibraryFunction(summary=SummaryType() as summary):
                return self._link(summary_function(summary, it.name), summary)
            case LibraryFunction():
                functions = library()["program"]["functions"]
                return self._link(next(at for at, function in enumerate(functions) if function["name"] == it.name))
            case Block():
                if it not in self._blocks:
                    self._blocks[it], body = len(self._bodies), list[object]()
                    self._bodies.append(body)
                    body.extend(
                        {"line": self.site(*stmt.site), "kind": self._json(stmt.kind)} for stmt in _statements(it)
                    )
                return self._blocks[it]
        return it

    def _link(self, position: int, summary: SummaryType | None = None) -> int:
        """Copies a function of the library into the program, once, and returns its index there."""
        if (summary, position) not in self._positions:
            function = self._relocated(library()["program"]["functions"][position], "", summary)
            self._positions[summary, position] = len(self.functions)
            self.functions.append(function)
        return self._positions[summary, position]

    def _relocated(self, it: Any, key: str, summary: SummaryType | None) -> Any:
        """Returns a part of the library with its type, constant and function indices translated to this program's.

        `key` is the JSON key under which the part stands, and tells which table an integer indexes.
        """
        program = library()["program"]
        if isinstance(it, dict):
            return {name: self._relocated(value, name, summary) for name, value in it.items()}
        if isinstance(it, list):
            return it if key == "bytes" else [self._relocated(value, key, summary) for value in it]
        if not isinstance(it, int):
            return it
        if key in ("ty", "gives", "element", "Tuple", "Option"):
            if summary and _first_field(program, it) == _template(summary):
                return self.type_id(summary)
            if result := RESULTS.get(_struct(program, it).get("name")):
                return self.type_id(record_type(result))
            return self._intern(self.types, self._relocated(program["types"][it], "", summary))
        if key == "Const":
            constant = self._relocated(program["consts"][it], "", summary)
            return self._intern(self.consts, _with_settings(constant, summary) if summary else constant)
        return self._link(it, summary) if key == "function" else it
