"""The primitives of containers: search, insertion and removal in their vectors, and iteration.

A search is linear. A dict appends each new entry, and a set keeps its members sorted.
"""

from __future__ import annotations

from collections import Counter, OrderedDict
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Any, NoReturn, cast

from ...._layouts.composites import DictType, KeyedType, OptionalType, SetType
from ...._layouts.types import (
    BOOL,
    U64,
    USIZE,
    Composite,
    DequeType,
    EnumType,
    FloatType,
    IntType,
    Layout,
    ListType,
    RecordType,
    TextType,
    within,
)
from ...core import aliases, comparisons, integers, numbers, packing, places, sequences, shared_lists
from ...core.flow import Flow, Key, Label
from ...core.integers import ONE, ZERO
from ...core.ir import Const, Local, LocalId, Operand, const
from ...core.values import (
    FALSE,
    NONE,
    TRUE,
    Bool,
    Int,
    Items,
    Lazy,
    Maybe,
    Ref,
    Root,
    Static,
    Text,
    Value,
    as_bool,
    integer,
    kind_name,
    map_refs,
    refs,
)
from .. import lists

VIEWS = ("dict_keys", "dict_values", "dict_items")
ORDER = "a set's order in CPython cannot be reproduced; write `sorted(...)` around the set"
# The name of the pseudo-variable that says that a container was resized during a loop over it.
_RESIZED = "resized"
# The name of the one that says that the loop is at its last item. Only a loop that catches `RuntimeError` has it.
_AT_LAST = "at last"


def _type(ref: Ref) -> KeyedType:
    assert isinstance(ref.ty, KeyedType)
    return ref.ty


def _dict_type(ref: Ref) -> DictType:
    assert isinstance(ref.ty, DictType)
    return ref.ty


def vector(ref: Ref) -> Ref:
    """Returns the vector of a dict or set. A deque is its own."""
    return replace(ref, steps=(*ref.steps, ref.ty.name), ty=ref.ty.vector) if isinstance(ref.ty, KeyedType) else ref


def length(flow: Flow, ref: Ref) -> Int:
    return sequences.length(flow, vector(ref))


def _entry(ref: Ref, at: Int) -> Ref:
    ty = _dict_type(ref)
    return replace(ref, steps=(*ref.steps, ty.name, integers.narrowed(at, 0, ty.capacity - 1)), ty=ty.entry)


def key_at(flow: Flow, ref: Ref, at: Int) -> Value:
    if isinstance(ref.ty, SetType):
        return places.read(flow, vector(ref), at)
    return places.read(flow, _entry(ref, at), "key")


def value_at(flow: Flow, ref: Ref, at: Int) -> Value:
    return places.read(flow, _entry(ref, at), "value")


def element(flow: Flow, value: Ref | Lazy, at: Int) -> Value:
    """Returns what iteration yields at this position of a dict or a view. A set is refused, except through a view."""
    if isinstance(value, Ref):
        return flow.refuse(ORDER) if isinstance(value.ty, SetType) else key_at(flow, value, at)
    ref = cast(Ref, value.parts[0])
    if value.kind == "dict_items":
        return Items((key_at(flow, ref, at), value_at(flow, ref, at)))
    return key_at(flow, ref, at) if value.kind == "dict_keys" else value_at(flow, ref, at)


def _check_key(flow: Flow, key: Value) -> None:
    if isinstance(key, Maybe):
        _check_key(flow, key.value)
    elif isinstance(key, Items) and key.kind == "tuple":
        for part in key.parts:
            _check_key(flow, part)
    elif isinstance(key, Ref | Items | Lazy | Static) and key != NONE:
        flow.refuse(f"{kind_name(key)} cannot be a key or a set's member; use a number, a string or a tuple")


def _first(flow: Flow, ref: Ref, holds: Callable[[Int], Bool], otherwise: Callable[[], Value]) -> Int:
    """Returns the first position for which `holds` is true, or else the value of `otherwise`."""

    def search(found: Label) -> Value:
        sequences.counted_loop(
            flow,
            lambda: length(flow, ref),
            _type(ref).capacity,
            lambda at: flow.branch(holds(at), lambda: flow.leave(found, at), lambda: NONE),
        )
        return otherwise()

    return numbers.as_int(flow, flow.labelled(search))


def position(flow: Flow, ref: Ref, key: Value) -> Int:
    """Returns the position of a key, or -1. The key need not fit the container's type."""
    _check_key(flow, key)
    return _first(flow, ref, lambda at: comparisons.equal(flow, key_at(flow, ref, at), key), lambda: integer(-1))


def is_absent(flow: Flow, at: Int) -> Bool:
    return integers.compare(flow, "Lt", at, ZERO)


def contains(flow: Flow, ref: Ref, key: Value) -> Bool:
    ty = _type(ref).key
    fits = isinstance(key, Int) and isinstance(ty, IntType) and ty.holds(key.lo, key.hi)
    fits |= isinstance(key, Text) and isinstance(ty, TextType) and key.capacity <= ty.capacity
    if not fits or not isinstance(ref.ty, SetType):
        return flow.negation(is_absent(flow, position(flow, ref, key)))
    # The IR's own search takes no fuel.
    aliases.check_read(flow, ref)
    wanted, found = places.converted(flow, key, ty), Local(BOOL)
    on = places.place(flow, vector(ref))
    flow.emit({"Bounded": {"op": "Contains", "on": on, "args": [wanted], "to": LocalId(found)}})
    return Bool(found)


def present(flow: Flow, ref: Ref, at: Int) -> Int:
    """Returns the position, with a fault where it is -1."""
    flow.fault_if(is_absent(flow, at), "out_of_bounds", KeyError)
    return integers.narrowed(at, 0, _type(ref).capacity - 1)


def _stored_key(flow: Flow, ref: Ref, key: Value) -> Local:
    """Converts a new key. It faults for NaN and for an int that a float would round, which no search would find."""
    ty = _type(ref)
    if ty.is_inferred:
        roomy = f"{ty.annotation().rpartition(', ')[0]}, {places.with_room(ty.capacity)}]"
        example = f"{'seen' if isinstance(ty, SetType) else 'table'}: {roomy} = ..."
        flow.refuse(f"this {kind_name(ref)} has no room to grow; give it a capacity, as in `{example}`")
    stored = flow.assign(Local(ty.key), {"Use": places.converted(flow, key, ty.key, is_plain=ty.is_plain)})
    if any(isinstance(it, FloatType) for it in within(ty.key)):
        flow.fault_if(flow.negation(comparisons.equal(flow, places.value_of(flow, stored), key)), "out_of_bounds")
    return stored


def _insert_at(flow: Flow, ref: Ref, at: Int, stored: Operand) -> None:
    places.list_op(flow, vector(ref), "Insert", integers.operand(flow, at, USIZE), stored)
    note_resize(flow, ref)


def append(flow: Flow, ref: Ref, key: Value, stored: Operand) -> Int:
    """Adds an entry for a key that the dict lacks, and returns its position."""
    entry, end = (
        packing.aggregate(flow, _dict_type(ref).entry, [_stored_key(flow, ref, key), stored]),
        length(flow, ref),
    )
    _insert_at(flow, ref, end, entry)
    return integers.narrowed(end, 0, _type(ref).capacity - 1)


def stored_value(flow: Flow, ref: Ref, value: Value) -> Operand:
    ty = _dict_type(ref)
    stored = places.converted(flow, value, ty.value, ref.root.kind, is_plain=ty.is_plain)
    shared_lists.on_store(flow, _entry(ref, ZERO), "value", value, ty.value)
    return stored


def find_for_reading(flow: Flow, ref: Ref, key: Value) -> tuple[Int, Value]:
    """Compiles `d[key]`. Returns the position, which is -1 for a key that a Counter lacks, and the value."""
    ty, at = _dict_type(ref), position(flow, ref, key)
    if ty.cls is Counter:
        return at, flow.branch(is_absent(flow, at), lambda: ZERO, lambda: value_at(flow, ref, at))
    if ty.missing is None:
        at = present(flow, ref, at)
    else:
        aliases.before_mutation(flow, ref)
        flow.default_insertions += 1
        at = ensured(flow, ref, at, key, lambda: Const(ty.value, cast(bytes, ty.missing)))
    return at, value_at(flow, ref, at)


def ensured(flow: Flow, ref: Ref, at: Int, key: Value, default: Callable[[], Operand]) -> Int:
    """Returns the position `at` of a key, which is appended with the default where that is -1."""
    found = flow.branch(is_absent(flow, at), lambda: append(flow, ref, key, default()), lambda: at)
    return integers.narrowed(numbers.as_int(flow, found), 0, _type(ref).capacity - 1)


def put(flow: Flow, ref: Ref, key: Value, value: Value, at: Int | None = None, *, may_move: bool = True) -> None:
    """Compiles `d[key] = value`. `at` is the key's position if that is known already."""
    at = position(flow, ref, key) if at is None else at
    aliases.before_mutation(flow, ref)
    is_moved = may_move and _is_new_record(flow, value)
    stored = stored_value(flow, ref, value)
    entry = _entry(ref, at)
    aliases.before_overwrite(flow, ref.root, (*entry.steps, "value"))

    def overwrite() -> Value:
        flow.emit({"Set": {"to": places.place(flow, entry, "value"), "value": {"Use": stored}}})
        return entry.steps[-1]  # type: ignore[return-value]

    found = flow.branch(is_absent(flow, at), lambda: append(flow, ref, key, stored), overwrite)
    if is_moved:
        _move(flow, cast(Ref, value).root, cast(Ref, value_at(flow, ref, numbers.as_int(flow, found))))


def _is_new_record(flow: Flow, value: Value) -> bool:
    """Returns whether the value is a record in a variable, of which there is no copy."""
    if not isinstance(value, Ref) or type(value.ty) is not RecordType or value.steps or value.root.is_popped:
        return False
    named = [it for held in (value, *flow.variables.values()) for it in refs(held) if it.root is value.root]
    return value.root.kind == "local" and not any(it.aliases for it in named)


def _move(flow: Flow, old: Root, new: Ref) -> None:
    """Makes the variables that name a record refer to where it is stored now, so that they may go on changing it."""

    def moved(ref: Ref) -> Ref:
        return replace(new, steps=(*new.steps, *ref.steps), ty=ref.ty) if ref.root is old else ref

    for key, value in flow.variables.items():
        if any(it.root is old for it in refs(value)):
            flow.variables[key] = map_refs(value, moved)


def add(flow: Flow, ref: Ref, member: Value) -> Value:
    aliases.before_mutation(flow, ref)
    ty = _type(ref).key

    def insert() -> Value:
        stored = _stored_key(flow, ref, member)
        new = _ranks(flow, Ref(Root(stored, "local"), (), cast(Any, ty)), (), ty)
        at = _first(
            flow,
            ref,
            lambda at: comparisons.ordered(flow, "Lt", new, _ranks(flow, vector(ref), (at,), ty)),
            lambda: length(flow, ref),
        )
        _insert_at(flow, ref, at, stored)
        return NONE

    return flow.branch(contains(flow, ref, member), lambda: NONE, insert)


def _ranks(flow: Flow, ref: Ref, steps: tuple[str | Int, ...], ty: Layout) -> Items:
    """Returns the tuple by which a stored member is ordered, as `composites.rank` does."""
    if isinstance(ty, Composite):
        names = reversed(ty.fields) if isinstance(ty, OptionalType) else ty.fields
        return Items(tuple(it for name in names for it in _ranks(flow, ref, (*steps, name), ty.fields[name]).parts))
    part = flow.assign(Local(ty), {"Load": places.place(flow, ref, *steps)})
    return Items((places.value_of(flow, flow.op("Cast", ty.number, part) if isinstance(ty, EnumType) else part),))


def _before_shift(flow: Flow, ref: Ref, first: Int, *, is_popped: bool = False) -> None:
    steps = (*vector(ref).steps, Int(None, max(first.lo, 0), U64.hi))
    aliases.before_overwrite(flow, ref.root, steps, is_popped=is_popped)


def remove_at(flow: Flow, ref: Ref, at: Int, *, is_popped: bool = False) -> Value:
    aliases.before_mutation(flow, ref)
    _before_shift(flow, ref, at, is_popped=is_popped)
    places.list_op(flow, vector(ref), "Remove", integers.operand(flow, at, USIZE))
    note_resize(flow, ref)
    return NONE


def take(flow: Flow, ref: Ref, at: Int) -> Value:
    """Removes an entry, and returns its value."""
    taken = map_refs(value_at(flow, ref, at), lambda it: places.popped(flow, it))
    remove_at(flow, ref, at, is_popped=True)
    return taken


def move_to_end(flow: Flow, ref: Ref, key: Value, last: Value = TRUE) -> Value:
    at = present(flow, ref, position(flow, ref, key))
    entry = places.copy_of(flow, _entry(ref, at))
    remove_at(flow, ref, at)
    end = flow.branch(comparisons.truth(flow, last), lambda: length(flow, ref), lambda: ZERO)
    _insert_at(flow, ref, numbers.as_int(flow, end), entry)
    return NONE


def clear(flow: Flow, ref: Ref, /) -> Value:
    aliases.before_mutation(flow, ref)
    _before_shift(flow, ref, ZERO)
    places.list_op(flow, vector(ref), "Truncate", const(USIZE, 0))
    note_resize(flow, ref)
    return NONE


def push(flow: Flow, ref: Ref, item: Value, /, *, is_left: bool = False) -> Value:
    """Compiles a deque's `append` or `appendleft`. One that has reached its `maxlen` loses the other end."""
    ty = cast(DequeType, lists.before_growth(flow, ref).ty)
    stored = places.to_store(flow, item, ref, ty.element)
    if is_left or ty.has_maxlen:
        aliases.before_overwrite(flow, ref.root, (*ref.steps, Int(None, 0, U64.hi)))

    def drop() -> Value:
        places.list_op(flow, ref, "Remove", const(USIZE, ty.capacity - 1 if is_left else 0))
        return NONE

    flow.branch(is_at_maxlen(flow, ref), drop, lambda: NONE)
    at = ZERO if is_left else sequences.length(flow, ref)
    places.list_op(flow, ref, "Insert", integers.operand(flow, at, USIZE), stored)
    note_resize(flow, ref)
    return NONE


def is_at_maxlen(flow: Flow, ref: Ref) -> Bool:
    ty = cast(DequeType, ref.ty)
    return integers.compare(flow, "Eq", sequences.length(flow, ref), integer(ty.capacity)) if ty.has_maxlen else FALSE


def check_message(flow: Flow, ref: Ref) -> None:
    """Emits a fault for a message with a key twice in a dict or set, which a sender in another language could make."""
    if not any(isinstance(it, KeyedType) for it in within(ref.ty)):
        return
    if isinstance(ref.ty, KeyedType):

        def check(at: Int) -> None:
            first = position(flow, ref, key_at(flow, ref, at))
            flow.fault_if(integers.compare(flow, "Ne", first, at), "out_of_bounds")

        sequences.counted_loop(flow, lambda: length(flow, ref), ref.ty.capacity, check)

    def descend(step: str | Int, ty: Layout) -> None:
        if isinstance(ty, ListType | RecordType):
            check_message(flow, replace(ref, steps=(*ref.steps, step), ty=ty))

    if isinstance(ty := ref.ty, ListType):
        sequences.counted_loop(flow, lambda: length(flow, ref), ty.capacity, lambda at: descend(at, ty.element))
    else:
        for name, part in ty.fields.items():
            descend(name, part)


def _iterated(value: Value) -> Iterator[Ref]:
    """Yields the dicts, sets and deques that a loop over the value walks through."""
    if isinstance(value, Lazy):
        for part in value.parts:
            yield from _iterated(part)
    elif isinstance(value, Ref) and isinstance(value.ty, KeyedType | DequeType):
        yield value


def loop(flow: Flow, pinned: Key, size: Int, body: Callable[[Int], None]) -> bool:
    """Compiles a loop over a pinned value with a container in it. CPython raises if that is resized between two steps."""
    if not any(_iterated(flow.variables[pinned])):
        return False
    resized, at_last = (pinned[0], _RESIZED), (pinned[0], _AT_LAST)
    flow.variables[resized] = FALSE
    if flow.catches(RuntimeError):
        flow.variables[at_last] = FALSE

    def end() -> Int:
        flow.branch(as_bool(flow.variables[resized]), lambda: _fail_resized(flow, pinned, size), lambda: NONE)
        return sequences.length(flow, flow.usable(flow.variables[pinned]))

    def step(at: Int) -> None:
        if at_last in flow.variables:
            is_last = integers.compare(flow, "Eq", integers.binary(flow, "Add", at, ONE), size)
            flow.variables[at_last] = is_last
        body(at)

    sequences.counted_loop(flow, end, size.hi, step)
    flow.variables.pop(resized, None)
    flow.variables.pop(at_last, None)
    return True


def _fail_resized(flow: Flow, pinned: Key, size: Int) -> NoReturn:
    """Raises `RuntimeError` where CPython is sure to. It may miss a dict's new keys, or end a `zip` first."""
    if (is_last := flow.variables.get((pinned[0], _AT_LAST))) is None:
        flow.fault("out_of_bounds")
    value, is_reversed = flow.usable(flow.variables[pinned]), False
    while isinstance(value, Lazy) and value.kind in ("enumerate", "reversed", *VIEWS):
        is_reversed |= value.kind == "reversed"
        value = value.parts[0]
    if isinstance(value, Ref):
        is_deque = isinstance(value.ty, DequeType)
        raises = TRUE if is_deque else integers.compare(flow, "Ne", length(flow, value), size)
        # These iterators look for their end first.
        if is_reversed if is_deque else _type(value).cls is OrderedDict:
            raises = comparisons.logical_and(flow, raises, flow.negation(as_bool(is_last)))
        flow.fault_if(raises, "out_of_bounds", RuntimeError)
    flow.fault("out_of_bounds")


def note_resize(flow: Flow, ref: Ref, holds: Bool = TRUE) -> None:
    """Tells each enclosing loop over this container that it was resized, if that `holds`."""
    for key in [key for key in flow.variables if key[1] == _RESIZED and (key[0], "") in flow.variables]:
        for other in _iterated(flow.variables[key[0], ""]):
            if (other.root, other.path) == (ref.root, ref.path):
                indices = (Items(tuple(at for at in it.steps if isinstance(at, Int))) for it in (other, ref))
                is_same = comparisons.logical_and(flow, holds, comparisons.equal(flow, *indices))
                flow.variables[key] = comparisons.logical_or(flow, as_bool(flow.variables[key]), is_same)
