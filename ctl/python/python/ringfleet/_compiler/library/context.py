"""Compiles the methods of `Ctx`: sends, timers, random numbers, shared tables and models."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from ..._actors.decorators import Model, ReplyTo, SharedTable, Topic, actor_declaration, is_message, tag
from ..._layouts.composites import KeyedType
from ..._layouts.types import (
    F32,
    I64,
    U16,
    U32,
    U64,
    FieldError,
    Layout,
    ListType,
    RecordType,
    declaration,
    layout_of,
    library,
    size,
    within,
)
from ..core import comparisons, integers, numbers, places, sequences, user_classes
from ..core.flow import Flow
from ..core.ir import Local, LocalId, MessageId, Operand, PathEnded, ResourceTag, const
from ..core.optionals import unwrap
from ..core.table import LibraryType, invoke
from ..core.values import CTX, NONE, Int, Items, Ref, Static, TableRows, Text, Value, integer, kind_name
from ..syntax import expressions
from . import keys

_TIMER_BYTES_MAX = 32


def _emit_call(
    flow: Flow, name: str, words: list[Operand | ResourceTag], message: object = None, *gives: Layout
) -> list[Local]:
    """Emits a call of `Ctx` by its name in the IR, and returns a local for each result type in `gives`."""
    results = [Local(ty) for ty in gives]
    flow.effects += message is not None or name.startswith("random")
    position = library()["calls"].index(name)
    flow.emit(
        {"Ctx": {"call": position, "args": words, "message": message, "results": [LocalId(it) for it in results]}}
    )
    return results


def _int_result(flow: Flow, name: str, ty: Layout, *words: Operand | ResourceTag) -> Int:
    """Emits a call of `Ctx` that has one integer result, and returns that."""
    return numbers.as_int(flow, places.value_of(flow, _emit_call(flow, name, list(words), None, ty)[0]))


def _message(flow: Flow, value: Value) -> tuple[RecordType, Operand]:
    value = unwrap(flow, value)
    if not isinstance(value, Ref) or not isinstance(value.ty, RecordType) or not is_message(value.ty.cls):
        advice = (
            f"write `{value.obj.__name__}(...)`"
            if isinstance(value, Static) and is_message(value.obj)
            else "use a class with @rf.message"
        )
        flow.refuse(f"{kind_name(value)} cannot be sent; {advice}")
    return value.ty, places.operand_of(flow, value)


def _send(flow: Flow, name: str, words: list[Operand | ResourceTag], value: Value) -> Value:
    ty, body = _message(flow, value)
    if name == "after" and size(ty) > _TIMER_BYTES_MAX:
        flow.refuse(
            f"a timer's message has at most {_TIMER_BYTES_MAX} bytes, not {size(ty)}; keep the rest in the state"
        )
    _emit_call(flow, name, words, [MessageId(ty.cls), body])
    return NONE


def _set_name(flow: Flow, value: Value) -> str:
    """Returns the name of the destination set, which is given as an actor class or a constant name."""
    if isinstance(value, Text) and value.known is not None:
        return str(value.known)
    declared = declaration(value.obj) if isinstance(value, Static) else None
    if declared is None or declared.kind != "actor":
        flow.refuse("a set is a class with @rf.actor, or a constant name; for several sets, write a call for each")
    return declared.name


def _set_tag(flow: Flow, value: Value) -> Operand:
    return const(U32, tag(_set_name(flow, value)))


def _constant(flow: Flow, value: Value, *classes: type[Any]) -> Any:
    """Returns the topic, table or model in the value. It must be a constant of one of these classes."""
    if not isinstance(value, Static) or not isinstance(value.obj, classes):
        flow.refuse(
            f"{kind_name(value)} is no {classes[0].__name__}; pass a constant of the module, made by `rf.{classes[0].__name__}(...)`"
        )
    return value.obj


def _tell(flow: Flow, target: Value, key: Value, message: Value, /) -> Value:
    name, declared = _set_name(flow, target), keys.declared_by(target)
    pinned = flow.pin(message)
    hashed, assumed = keys.hashed(flow, key, declared)
    if assumed and not declared:
        # The actor's own class is the first.
        actor_declaration(next(iter(flow.facts.classes))).assumed_keys |= {(name, assumed)}
    return _send(flow, "tell", [_set_tag(flow, target), places.converted(flow, hashed, U64)], flow.unpin(pinned))


def _publish(flow: Flow, topic: Value, message: Value, /) -> Value:
    known = _constant(flow, topic, Topic)
    if kind_name(message := unwrap(flow, message)) != known.message.__name__:
        flow.refuse(
            f"topic `{known.name}` carries {known.message.__name__}, not {kind_name(message)}; publish that, or declare another topic"
        )
    return _send(flow, "publish", [ResourceTag(known)], message)


def _defer_reply(flow: Flow) -> Value:
    key, sender_set = _emit_call(flow, "defer_reply", [], None, U64, U16)
    return places.new_record(flow, user_classes.class_layout(flow, ReplyTo), {"key": key, "set": sender_set})


def _reply_to(flow: Flow, address: Value, message: Value, /) -> Value:
    if kind_name(address := unwrap(flow, address)) != "ReplyTo":
        flow.refuse(f"{kind_name(address)} is no address; pass what `ctx.defer_reply()` has returned")
    words = [
        places.converted(flow, expressions.attribute(flow, address, name), ty)
        for name, ty in (("key", U64), ("set", U16))
    ]
    return _send(flow, "reply_to", [*words], message)


def _random_below(flow: Flow, bound: Value, /) -> Value:
    limit = numbers.as_int(flow, bound)
    drawn = integers.narrowed(
        _int_result(flow, "random_below", U64, integers.checked_operand(flow, limit, U64)), 0, max(0, limit.hi - 1)
    )
    return replace(drawn, is_wide=limit.is_wide)


def _fail(flow: Flow, code: Value, /) -> Value:
    flow.emit({"Fail": places.converted(flow, code, U16)})
    raise PathEnded


def _stop(flow: Flow) -> Value:
    flow.emit("Stop")
    return NONE


def row_type(table: SharedTable[Any]) -> Layout:
    ty = layout_of(table.row, {}, {})
    if any(isinstance(it, KeyedType) for it in within(ty)):
        raise FieldError("a row cannot hold a dict or set; use a bounded list, or a row for each entry")
    return ty


def _row_count(flow: Flow, rows: TableRows) -> Int:
    return replace(
        integers.narrowed(_int_result(flow, "table.len", U64, ResourceTag(rows.table)), 0, I64.hi >> 1), is_wide=False
    )


def _row(flow: Flow, rows: TableRows, at: Int) -> Value:
    if flow.catches(IndexError):
        sequences.check_index(flow, at, _row_count(flow, rows))
    words: list[Operand | ResourceTag] = [ResourceTag(rows.table), integers.operand(flow, at, U64)]
    return places.value_of(flow, _emit_call(flow, "table.row", words, None, row_type(rows.table))[0], "constant")


def _table(flow: Flow, table: Value, /) -> Value:
    known = _constant(flow, table, SharedTable)
    try:
        row_type(known)
    except FieldError as error:
        flow.refuse(f"the rows of table `{known.name}`: {error}")
    return TableRows(known)


def _scores(flow: Flow, model: Value, features: Value, *, are_all: bool) -> Value:
    known = _constant(flow, model, Model)
    if known.outputs > 1 and not are_all:
        flow.refuse(f"model `{known.name}` has {known.outputs} outputs; write `ctx.scores`")
    length = sequences.length(flow, features)
    if not length.lo <= known.width <= length.hi:
        flow.refuse(f"model `{known.name}` takes {known.width} features, not {length.hi}; pass one value for each")
    flow.fault_if(integers.compare(flow, "Ne", length, integer(known.width)), "out_of_bounds")
    each = (numbers.as_float(flow, sequences.element(flow, features, integer(at))) for at in range(known.width))
    array = flow.assign(
        Local(ListType(F32, known.width, is_fixed=True)), {"Array": [flow.op("Cast", F32, it.op) for it in each]}
    )
    gives = ListType(F32, known.outputs, is_fixed=True) if are_all else F32
    return places.value_of(
        flow,
        _emit_call(flow, "scores" if are_all else "score", [ResourceTag(known), array], None, gives)[0],
        "constant",
    )


_CALLS: dict[str, Callable[..., Value]] = {
    "after": lambda flow, ms, message, /: _send(flow, "after", [places.converted(flow, ms, U32)], message),
    "broadcast": lambda flow, target, message, /: _send(flow, "broadcast", [_set_tag(flow, target)], message),
    "defer_reply": _defer_reply,
    "fail": _fail,
    "key": lambda flow: _int_result(flow, "key", U64),
    "now": lambda flow: _int_result(flow, "now", U64),
    "now_ms": lambda flow: replace(
        integers.binary(flow, "RShift", _int_result(flow, "now", U64), integer(16)), is_wide=False
    ),
    "publish": _publish,
    "random": lambda flow: _int_result(flow, "random", U64),
    "random_below": _random_below,
    "reply": lambda flow, message, /: _send(flow, "reply", [], message),
    "reply_to": _reply_to,
    "score": lambda flow, model, features, /: _scores(flow, model, features, are_all=False),
    "scores": lambda flow, model, features, /: _scores(flow, model, features, are_all=True),
    "sender": lambda flow: Items(
        tuple(places.value_of(flow, it) for it in _emit_call(flow, "sender", [], None, U16, U64))
    ),
    "stop": _stop,
    "table": _table,
    "table_version": lambda flow, it, /: _int_result(
        flow, "table_version", U32, ResourceTag(_constant(flow, it, SharedTable, Model))
    ),
    "tell": _tell,
}


def _call(flow: Flow, ctx: Value, name: str, arguments: list[Value], keywords: dict[str, Value]) -> Value:
    if name not in _CALLS:
        flow.refuse(f"Ctx has no method `{name}`; it has {', '.join(_CALLS)}")
    return invoke(flow, _CALLS[name], f"ctx.{name}", arguments, keywords)


CONTEXT = LibraryType(holds=lambda it: it == CTX, call_method=_call)
TABLES = LibraryType(
    holds=lambda it: isinstance(it, TableRows), truth=comparisons.has_elements, length=_row_count, element=_row
)
