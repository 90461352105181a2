"""The methods and operators of dicts, sets and deques."""

from __future__ import annotations

from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable
from typing import Any, NoReturn, cast

from ...._layouts.composites import DICTS, DictType, KeyedType
from ...._layouts.types import I64, ListType
from ... import prelude
from ...core import aliases, comparisons, constants, integers, numbers, operators, packing, places, sequences
from ...core.flow import Flow
from ...core.integers import ONE, ZERO
from ...core.ir import Local
from ...core.optionals import unwrap, with_each_none
from ...core.table import Implementation, call_listed, inlined_call, invoke
from ...core.values import (
    FALSE,
    NONE,
    TRUE,
    Bool,
    Fresh,
    Items,
    Lazy,
    Ref,
    Static,
    Value,
    as_bool,
    integer,
    is_slice,
    kind_name,
)
from ...syntax import calls
from .. import lists
from . import builders, keyed
from . import prelude_containers as inlined

# The methods whose arguments may be iterators.
ITERATING = {
    "difference",
    "difference_update",
    "extendleft",
    "intersection",
    "intersection_update",
    "isdisjoint",
    "issubset",
    "issuperset",
    "subtract",
    "symmetric_difference",
    "symmetric_difference_update",
    "union",
    "update",
}


def _default(flow: Flow, ref: Ref, default: Value) -> Value:
    """Gives a default that is an empty list or container the type of the dict's values."""
    ty = cast(DictType, ref.ty).value
    if isinstance(ty, ListType | KeyedType) and (default == Items((), "list") or isinstance(default, Fresh)):
        return places.value_of(flow, flow.assign(Local(ty), {"Use": places.converted(flow, default, ty)}))
    return default


def _get(flow: Flow, ref: Ref, key: Value, default: Value = NONE, /) -> Value:
    at = keyed.position(flow, ref, key)
    return packing.keeping_none(
        flow.branch(
            keyed.is_absent(flow, at), lambda: _default(flow, ref, default), lambda: keyed.value_at(flow, ref, at)
        )
    )


def _pop(flow: Flow, ref: Ref, key: Value, default: Value | None = None, /) -> Value:
    at = keyed.position(flow, ref, key)
    if default is None:
        return keyed.take(flow, ref, keyed.present(flow, ref, at))
    return packing.keeping_none(
        flow.branch(keyed.is_absent(flow, at), lambda: _default(flow, ref, default), lambda: keyed.take(flow, ref, at))
    )


def _popitem(flow: Flow, ref: Ref, /, last: Value = TRUE) -> Value:
    end = keyed.present(flow, ref, integers.binary(flow, "Sub", keyed.length(flow, ref), ONE))
    at = numbers.as_int(flow, flow.branch(comparisons.truth(flow, last), lambda: end, lambda: ZERO))
    return Items((keyed.key_at(flow, ref, at), keyed.take(flow, ref, at)))


def _setdefault(flow: Flow, ref: Ref, key: Value, default: Value = NONE, /) -> Value:
    aliases.before_mutation(flow, ref)
    at = keyed.ensured(flow, ref, keyed.position(flow, ref, key), key, lambda: keyed.stored_value(flow, ref, default))
    return keyed.value_at(flow, ref, at)


def _discard(flow: Flow, ref: Ref, key: Value, /) -> Value:
    at = keyed.position(flow, ref, key)
    return flow.branch(keyed.is_absent(flow, at), lambda: NONE, lambda: keyed.remove_at(flow, ref, at))


def _remove(flow: Flow, ref: Ref, key: Value, /) -> Value:
    return keyed.remove_at(flow, ref, keyed.present(flow, ref, keyed.position(flow, ref, key)))


def _update(flow: Flow, ref: Ref, other: Value = Items(()), /, **more: Value) -> Value:  # noqa: B008
    pairs = Items(tuple(Items((constants.lift(flow, name), value)) for name, value in more.items()))
    return _each(inlined.update)(flow, ref, other, pairs)


def _counting(sign: int) -> Callable[..., Value]:
    def count(flow: Flow, ref: Ref, other: Value, /) -> Value:
        def of(it: Value) -> Value:
            function = inlined.add_counts if builders.kind(it) in DICTS else inlined.count
            return NONE if it == NONE else flow.inline(function, [ref, it, constants.lift(flow, sign)])

        return with_each_none(flow, [other], of)

    return count


def _each(function: Callable[..., Any], *, needs_sets: bool = False, chains: bool = False) -> Callable[..., Value]:
    """Returns a method that inlines `function` for each argument: with the subject, or if it `chains`, the last result."""

    def method(flow: Flow, subject: Value, /, *others: Value) -> Value:
        if not chains and any(map(builders.is_over_set, others)):
            # The generator could read what the method has changed so far.
            flow.refuse(keyed.ORDER)
        keys = [flow.pin(it) for it in (subject, *others)]
        for key in keys[1:]:
            other = _as_set(flow, flow.unpin(key)) if needs_sets else flow.unpin(key)
            result = flow.inline(function, [flow.usable(flow.variables[keys[0]]), other])
            if chains:
                flow.variables[keys[0]] = result
        subject = flow.unpin(keys[0])
        return NONE if not chains else subject if others else builders.copy_of(flow, subject)

    return method


def _with_set(function: Callable[..., Any]) -> Callable[..., Value]:
    return lambda flow, subject, other, /: flow.inline(function, [subject, _as_set(flow, other)])


def _is_setlike(value: Value) -> bool:
    return builders.kind(value) in (set, frozenset) or isinstance(value, Lazy) and value.kind == "dict_keys"


def _as_set(flow: Flow, value: Value) -> Value:
    value = unwrap(flow, value)
    return value if _is_setlike(value) else calls.apply(flow, Static(set), [value], {})


def _insert(flow: Flow, ref: Ref, at: Value, item: Value, /) -> Value:
    # CPython checks the index first.
    integers.checked_operand(flow, numbers.as_int(flow, at), I64)
    flow.fault_if(keyed.is_at_maxlen(flow, ref), "out_of_bounds", IndexError)
    return _as_list(flow, "insert", ref, at, item)


def _as_list(flow: Flow, name: str, ref: Ref, *arguments: Value) -> Value:
    """Applies a method of lists that resizes or reorders to a deque."""
    result = lists.METHODS[name](flow, ref, *arguments)
    keyed.note_resize(flow, ref)
    return result


def _no_order(flow: Flow, ref: Ref, /) -> NoReturn:
    flow.refuse("a set's order in CPython cannot be reproduced; take `min(...)` of the set, and `remove` that")


_DICT: dict[str, Callable[..., Value]] = {
    "clear": lambda flow, ref, /: keyed.clear(flow, ref),
    "get": _get,
    "items": lambda flow, ref, /: Lazy("dict_items", (ref,)),
    "keys": lambda flow, ref, /: Lazy("dict_keys", (ref,)),
    "pop": _pop,
    "popitem": lambda flow, ref, /: _popitem(flow, ref),
    "setdefault": _setdefault,
    "update": _update,
    "values": lambda flow, ref, /: Lazy("dict_values", (ref,)),
}
# These work on a constant set as it is.
_SET_QUERIES: dict[str, Callable[..., Value]] = {
    "difference": _each(inlined.difference, needs_sets=True, chains=True),
    "intersection": _each(inlined.intersection, needs_sets=True, chains=True),
    "isdisjoint": _with_set(inlined.is_disjoint),
    "issubset": _with_set(inlined.is_subset),
    "issuperset": _with_set(inlined.is_superset),
    "symmetric_difference": _with_set(inlined.symmetric_difference),
    "union": _each(inlined.union, chains=True),
}
_METHODS: dict[type, dict[str, Callable[..., Value]]] = {
    dict: _DICT,
    defaultdict: _DICT,
    OrderedDict: {
        **_DICT,
        "move_to_end": lambda flow, ref, /, key, last=TRUE: keyed.move_to_end(flow, ref, key, last),
        "popitem": _popitem,
    },
    Counter: {
        **_DICT,
        "most_common": inlined_call(inlined.most_common),
        "subtract": _counting(-1),
        "total": inlined_call(inlined.total),
        "update": _counting(1),
    },
    frozenset: _SET_QUERIES,
    set: {
        **_SET_QUERIES,
        "add": lambda flow, ref, member, /: keyed.add(flow, ref, member),
        "clear": _DICT["clear"],
        "difference_update": _each(inlined.difference_update),
        "discard": _discard,
        "intersection_update": _each(inlined.intersection_update, needs_sets=True),
        "pop": _no_order,
        "remove": _remove,
        "symmetric_difference_update": _with_set(inlined.symmetric_difference_update),
        "update": _each(inlined.union_update),
    },
    deque: {
        "append": lambda flow, ref, item, /: keyed.push(flow, ref, item),
        "appendleft": lambda flow, ref, item, /: keyed.push(flow, ref, item, is_left=True),
        "clear": lambda flow, ref, /: _as_list(flow, "clear", ref),
        "count": inlined_call(prelude.count),
        "extend": lambda flow, ref, more, /: lists.METHODS["extend"](flow, ref, more),
        "extendleft": inlined_call(inlined.extendleft),
        "index": inlined_call(prelude.index),
        "insert": _insert,
        "pop": lambda flow, ref, /: _as_list(flow, "pop", ref),
        "popleft": lambda flow, ref, /: _as_list(flow, "pop", ref, ZERO),
        "remove": inlined_call(inlined.remove),
        "reverse": lambda flow, ref, /: _as_list(flow, "reverse", ref),
        "rotate": lambda flow, ref, steps=ONE, /: _rotate(flow, ref, steps),
    },
}


def _rotate(flow: Flow, ref: Ref, steps: Value) -> Value:
    flow.inline(inlined.rotate, [ref, numbers.as_index(flow, steps)])
    keyed.note_resize(flow, ref, integers.compare(flow, "Gt", sequences.length(flow, ref), ONE))
    return NONE


def _constant_entries(flow: Flow, table: Static) -> list[tuple[Value, Value]]:
    if type(table.obj) is not dict:
        flow.refuse(f"{type(table.obj).__name__} is not supported; use a plain dict")
    flow.spend(len(table.obj) // 2)
    return [(constants.lift(flow, key), constants.lift(flow, value)) for key, value in table.obj.items()]


def _constant_get(flow: Flow, table: Static, key: Value, default: Value = NONE, /) -> Value:
    return sequences.lookup(flow, key, _constant_entries(flow, table), lambda: default)


# A constant dict is read by comparisons, without memory.
_CONSTANT_DICT: dict[str, Implementation] = {
    "get": _constant_get,
    "items": lambda flow, table, /: constants.lift(flow, tuple(table.obj.items())),
    "keys": lambda flow, table, /: constants.lift(flow, tuple(table.obj)),
    "values": lambda flow, table, /: constants.lift(flow, tuple(table.obj.values())),
}


def methods(subject: Value) -> dict[str, Implementation]:
    return {**_METHODS[cast(type, builders.kind(subject))], "copy": lambda flow, it, /: builders.copy_of(flow, it)}


def call(flow: Flow, subject: Value, name: str, arguments: list[Value], keywords: dict[str, Value]) -> Value:
    if isinstance(subject, Static) and type(subject.obj) is dict and name in _CONSTANT_DICT:
        return invoke(flow, _CONSTANT_DICT[name], name, [subject, *arguments], keywords)
    if name in methods(subject) and name not in (*_SET_QUERIES, "copy"):
        subject = builders.in_memory(flow, subject)
    return call_listed(flow, subject, name, arguments, keywords)


def subscript(flow: Flow, subject: Value, index: Value) -> Value | None:
    if is_slice(index):
        return None
    if isinstance(subject, Static) and isinstance(subject.obj, dict):
        entries = _constant_entries(flow, subject)
        return sequences.lookup(flow, index, entries, lambda: flow.fault("out_of_bounds", KeyError))
    return keyed.find_for_reading(flow, subject, index)[1] if builders.is_dict(subject) else None


def assign_item(flow: Flow, subject: Value, key: Value, value: Value) -> bool:
    if builders.is_dict(subject):
        keyed.put(flow, subject, key, value)
    return builders.is_dict(subject)


def attribute(flow: Flow, subject: Value, name: str) -> Value:
    """Compiles an attribute of a container. A method, as in `max(d, key=d.get)`, can only be a key function."""
    if builders.kind(subject) is deque and name == "maxlen":
        return constants.lift(flow, builders.example(subject).maxlen)
    if name not in _METHODS[cast(type, builders.kind(subject))]:
        flow.refuse(f"{kind_name(subject)} has no attribute `{name}` that a handler can read; call one of its methods")
    return Lazy("method", (subject,), name)


def refuse_constant(flow: Flow, value: Value) -> None:
    """Refuses to assign to an element of a constant container, with the way to make one that can be changed."""
    if isinstance(value, Static) and builders.kind(value):
        flow.refuse(f"this {kind_name(value)} is a constant; to change a copy, {builders.capacity_advice(value.obj)}")


def delete_item(flow: Flow, subject: Value, index: Value) -> bool:
    refuse_constant(flow, subject)
    if builders.is_dict(subject):
        (_discard if builders.kind(subject) is Counter else _remove)(flow, subject, index)
    elif builders.is_deque(subject):
        _as_list(flow, "pop", cast(Ref, subject), index)
    else:
        flow.refuse("a set has no indices; write `remove` or `discard`")
    return True


_SET_OPERATORS = {
    "BitOr": (inlined.union, inlined.union_update),
    "BitAnd": (inlined.intersection, inlined.intersection_update),
    "Sub": (inlined.difference, inlined.difference_update),
    "BitXor": (inlined.symmetric_difference, inlined.symmetric_difference_update),
}
_COUNTER_OPERATORS = {
    "Add": (inlined.counter_sum, inlined.counter_sum_update),
    "Sub": (inlined.counter_difference, inlined.counter_difference_update),
    "BitOr": (inlined.counter_union, inlined.counter_union_update),
    "BitAnd": (inlined.counter_intersection, inlined.counter_intersection_update),
}


def _operator(name: str, a: Value, b: Value) -> tuple[Callable[..., Any], Callable[..., Any]] | None:
    """Returns the functions of the prelude for a binary operator and for its augmented assignment, or None."""
    kinds = builders.kind(a), builders.kind(b)
    if _is_setlike(a) and _is_setlike(b):
        return _SET_OPERATORS.get(name)
    if Counter in kinds:
        return _COUNTER_OPERATORS.get(name) if kinds[0] is kinds[1] else None
    if kinds[0] in DICTS and kinds[1] in (dict, kinds[0]) and name == "BitOr":
        return inlined.dict_union, inlined.update
    return (inlined.concatenated, prelude.extend) if kinds == (deque, deque) and name == "Add" else None


def binary(flow: Flow, name: str, a: Value, b: Value) -> Value | None:
    """Compiles an operator of containers. Returns None if there is none for these operands."""
    functions = _operator(name, a, b)
    return functions and flow.inline(functions[0], [a, b])


def unary(flow: Flow, name: str, value: Value) -> Value | None:
    """Compiles `+counter` and `-counter`. Returns None for any other operator or operand."""
    if builders.kind(value) is not Counter or name not in ("UAdd", "USub"):
        return None
    return flow.inline(inlined.counter_signed, [value, integer(1 if name == "UAdd" else -1)])


def in_place(flow: Flow, name: str, subject: Value, other: Value) -> bool:
    """Compiles an augmented assignment that changes a container. A frozenset gets a new value instead."""
    if builders.kind(subject) is frozenset:
        return False
    refuse_constant(flow, subject)
    other = unwrap(flow, other)
    functions = _operator(name, subject, subject if builders.is_deque(subject) else other)
    if functions is None:
        flow.refuse(
            f"`{numbers.SYMBOLS[name]}=` is not supported for {kind_name(subject)} and {kind_name(other)}; write a loop"
        )
    flow.inline(functions[1], [subject, other])
    return True


def update_item(flow: Flow, ref: Ref, key: Value, name: str, right: Callable[[], Value]) -> bool:
    """Compiles a statement such as `d[key] += value`, with one search unless the right side has effects."""
    if not builders.is_dict(ref):
        return False
    at, old = keyed.find_for_reading(flow, ref, key)
    pinned, effects = flow.pin(Items((ref, old))), flow.effects
    operand = right()
    owner, old = cast(Items, flow.unpin(pinned)).parts
    known = at if flow.effects == effects else None
    new = operators.augmented(flow, name, old, operand)
    if new is not None:
        keyed.put(flow, cast(Ref, owner), key, new, known)
    elif known is None:
        # CPython stores the changed object again, which matters only if the right side has removed its key.
        keyed.present(flow, cast(Ref, owner), keyed.position(flow, cast(Ref, owner), key))
    return True


def contains(flow: Flow, item: Value, container: Value) -> Bool | None:
    """Compiles `in` for a dict, its keys or a set. Returns None for any other container."""
    if isinstance(container, Static) and isinstance(constant := container.obj, dict | set | frozenset):
        flow.spend(len(constant))
        members = tuple(constant if isinstance(constant, dict) else sorted(constant, key=repr))
        return comparisons.contains(flow, item, constants.lift(flow, members))
    if isinstance(container, Lazy) and container.kind == "dict_keys":
        container = container.parts[0]
    is_keyed = isinstance(container, Ref) and isinstance(container.ty, KeyedType)
    return keyed.contains(flow, cast(Ref, container), item) if is_keyed else None


def equal(flow: Flow, a: Value, b: Value) -> Bool | None:
    """Compiles `==` if an operand is a container in memory, or a view of keys. Otherwise returns None."""
    if not any(not isinstance(it, Static) and (builders.kind(it) or _is_setlike(it)) for it in (a, b)):
        return None
    kinds = builders.kind(a), builders.kind(b)
    if _is_setlike(a) and _is_setlike(b):
        function: Callable[..., Any] = inlined.sets_equal
    elif kinds[0] in DICTS and kinds[1] in DICTS:
        special = {Counter: inlined.counters_equal, OrderedDict: inlined.ordered_dicts_equal}
        function = special.get(kinds[0], inlined.dicts_equal) if kinds[0] is kinds[1] else inlined.dicts_equal
    elif kinds == (deque, deque):
        function = prelude.lists_equal
    elif any(isinstance(it, Lazy) and not _is_setlike(it) for it in (a, b)):
        flow.refuse(f"{kind_name(a)} and {kind_name(b)} cannot be compared; make both sets or lists")
    else:
        return FALSE
    return as_bool(flow.inline(function, [a, b]))


def ordered(flow: Flow, name: str, a: Value, b: Value) -> Bool | None:
    """Compiles the tests for subsets and supersets. Returns None for operands that are not sets or Counters."""
    if builders.kind(a) is builders.kind(b) is Counter:
        function = inlined.is_included if name.endswith("e") else inlined.is_properly_included
    elif _is_setlike(a) and _is_setlike(b):
        function = inlined.is_subset if name.endswith("e") else inlined.is_proper_subset
    else:
        return None
    return as_bool(flow.inline(function, [a, b] if name.startswith("L") else [b, a]))
