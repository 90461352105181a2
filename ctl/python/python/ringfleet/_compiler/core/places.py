"""Loads, stores and conversions for the memory of records and lists. A *place* is the IR's lvalue."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from ..._layouts import composites
from ..._layouts.composites import OptionalType
from ..._layouts.types import (
    BOOL,
    CAPACITY_MAX,
    F32,
    F64,
    I64,
    I128,
    U64,
    USIZE,
    Composite,
    EnumType,
    FloatType,
    IntType,
    Layout,
    ListType,
    RecordType,
    TextType,
    describe,
    size,
    within,
)
from . import aliases, comparisons, integers, numbers, packing, sequences, shared_lists
from .ir import Block, Const, Local, LocalId, Operand, const, place_of, zeroes
from .optionals import unwrap
from .values import (
    Bool,
    EnumMember,
    Float,
    Fresh,
    Int,
    IntOrFloat,
    Items,
    Ref,
    Root,
    RootKind,
    Static,
    Text,
    Value,
    floating,
    integer,
    kind_name,
    limits,
    numpy_type,
    with_numpy,
)

if TYPE_CHECKING:
    from .flow import Flow

# What the IR allows for all variables and constants of a handler.
_STACK_BYTES_MAX = 64 << 10


def place(flow: Flow, ref: Ref, *more: str | Int) -> dict[str, object]:
    """Returns the IR place of the referenced object, or of its part `more`."""
    ty, steps = ref.root.local.ty, list[object]()
    for step in (*ref.steps, *more):
        if isinstance(step, str):
            assert isinstance(ty, RecordType)
            steps.append({"Field": ty.positions[step]})
            ty = ty.fields[step]
        else:
            assert isinstance(ty, ListType)
            steps.append({"Index": integers.operand(flow, step, USIZE)})
            ty = ty.element
    return {"root": LocalId(ref.root.local), "steps": steps}


def copy_of(flow: Flow, ref: Ref) -> Local:
    return flow.assign(Local(ref.ty), {"Load": place(flow, ref)})


def operand_of(flow: Flow, ref: Ref) -> Local:
    """Returns a local with the whole object. The local may be the object itself, so use it in the next statement."""
    aliases.check_read(flow, ref)
    return ref.root.local if ref.root.kind in ("local", "constant") and not ref.steps else copy_of(flow, ref)


def value_of(flow: Flow, op: Local, kind: RootKind = "local") -> Value:
    """Returns the abstract value of a local, with all the range of its type. A float is widened to 64 bits."""
    match ty := op.ty:
        case IntType():
            lo, hi = limits(is_wide=True) if ty == I128 else (ty.lo, ty.hi)
            return Int(op, lo, hi, hi > I64.hi)
        case FloatType():
            return Float(op if ty == F64 else flow.op("Cast", F64, op))
        case EnumType():
            return EnumMember(op)
        case TextType():
            return Text(op)
        case ListType() | RecordType():
            return packing.loaded(flow, Ref(Root(op, kind), (), ty))
    return Bool(op)


def _part_type(ref: Ref, step: str | Int) -> Layout:
    return ref.ty.element if isinstance(ref.ty, ListType) else ref.ty.fields[str(step)]


def read(flow: Flow, ref: Ref, step: str | Int) -> Value:
    """Loads a field or an element, or returns a reference if that is a record or list.

    The index is already normalised, so a negative one is out of bounds.
    """
    ty = _part_type(ref, step)
    if not isinstance(ty, ListType | RecordType):
        aliases.check_read(flow, ref, step if isinstance(step, str) else None)
        _raise_index_error(flow, ref, step)
        value = value_of(flow, flow.assign(Local(ty), {"Load": place(flow, ref, step)}))
        if isinstance(ref.ty, ListType) and ref.ty.holds_numpy:
            return with_numpy(value, ty)
        is_plain = isinstance(ref.ty, ListType) and ref.ty.is_plain or packing.may_be_plain(ref)
        return with_numpy(value, flow.numpy_elements.get(ty)) if is_plain else value
    if isinstance(step, Int) and isinstance(ref.ty, ListType):
        step = checked_index(flow, ref, step)
    return packing.loaded(flow, Ref(ref.root, (*ref.steps, step), ty, ref.aliases))


def _raise_index_error(flow: Flow, ref: Ref, step: str | Int) -> None:
    """Spells out the bounds check of an element if a `try` catches its error."""
    if isinstance(step, Int) and flow.catches(IndexError):
        sequences.check_index(flow, step, sequences.length(flow, ref))


def checked_index(flow: Flow, ref: Ref, index: Int) -> Int:
    """Emits a bounds check unless the interval proves it needless. Returns the index, narrowed to the capacity."""
    assert isinstance(ref.ty, ListType)
    _raise_index_error(flow, ref, index)
    last = ref.ty.capacity - 1
    if index.hi < 0 or index.lo > last:
        flow.fault("out_of_bounds")
    if not ref.ty.is_fixed or index.lo < 0 or index.hi > last:
        flow.emit({"Check": place(flow, ref, index)})
    return integers.narrowed(index, 0, last)


def write(flow: Flow, ref: Ref, step: str | Int, value: Value) -> None:
    """Stores a value in a field or an element, converted to its type."""
    ty = _part_type(ref, step)
    _raise_index_error(flow, ref, step)
    own = (*ref.steps, step, *["some"] * isinstance(ty, OptionalType))
    if isinstance(value, Ref) and value.root is ref.root and value.steps == own and ref.root.kind == "state":
        # The object is stored where it is.
        return
    value = flow.type_of(value).before_store(flow, value, ref, step) or value
    aliases.before_mutation(flow, ref)
    is_larger = isinstance(value, Text) and isinstance(ty, TextType) and value.capacity > ty.capacity
    is_larger |= isinstance(value, Int) and ty == I64 and value.lo >= 0 and value.hi > I64.hi
    if is_larger and isinstance(ref.ty, ListType) and ref.ty.is_inferred:
        flow.refuse(f"this may not fit {describe(ty)}; annotate the list, as in `items: rf.Fixed[list[TYPE], 8] = ...`")
    if isinstance(value, Ref) and value.root.initializer and not value.steps and value.ty == ty:
        # Copy elision: nothing else can read the new record, so it is built at its destination.
        block, stored = value.root.initializer
        block.items.clear()
        if any(isinstance(it, RecordType) for it in list(within(ty))[1:]):
            aliases.before_store(flow, value, ref.root.kind)
    else:
        stored = {"Use": to_store(flow, value, ref, ty)}
    if isinstance(ty, ListType | RecordType):
        shared_lists.on_store(flow, ref, step, value, ty)
        aliases.before_overwrite(flow, ref.root, (*ref.steps, step))
    flow.emit({"Set": {"to": place(flow, ref, step), "value": stored}})


def to_field(flow: Flow, value: Value, ty: Layout, into: RootKind) -> Operand:
    """Converts a value for a record's field. A list is copied, and `shared_lists.py` checks that this cannot show."""
    if packing.converts(flow, value, ty):
        return packing.converted(flow, value, ty, into, is_plain=False)
    value = unwrap(flow, value)
    if not isinstance(ty, ListType) or kind_name(value) != "list":
        return converted(flow, value, ty, into)
    if isinstance(value, Items):
        return _list_of(flow, value.parts, ty, into)
    assert isinstance(value, Ref)
    aliases.before_list_copy(flow, value, into)
    aliases.check_read(flow, value)
    return copy_of(flow, value) if value.ty == ty else converted_list(flow, value, ty)


def to_store(flow: Flow, value: Value, into: Ref, ty: Layout) -> Operand:
    """Converts a value for a field or an element of `into`, whose type is `ty`."""
    if isinstance(into.ty, RecordType):
        return to_field(flow, value, ty, into.root.kind)
    shared_lists.on_store(flow, into, None, value, ty)
    return converted(flow, value, ty, into.root.kind, is_plain=isinstance(into.ty, ListType) and into.ty.is_plain)


def converted(flow: Flow, value: Value, ty: Layout, into: RootKind = "local", *, is_plain: bool = False) -> Operand:
    """Returns the value as an operand of type `ty`, with a fault where it does not fit.

    Refuses a value that cannot be converted. With `is_plain`, the destination is an element of an ordinary Python list,
    where CPython would not turn an int into a float.
    """
    if packing.converts(flow, value, ty):
        return packing.converted(flow, value, ty, into, is_plain=is_plain)
    value = unwrap(flow, value)
    if is_plain and (marked := numpy_type(value)):
        flow.numpy_elements[ty] = min(marked, flow.numpy_elements.get(ty, marked), key=size)
    if isinstance(ty, IntType) and numbers.is_number(value) and not isinstance(value, Float):
        flow.has_bool_as_int |= is_plain and isinstance(value, Bool | EnumMember)
        return integers.checked_operand(flow, numbers.as_int(flow, value), ty)
    if isinstance(ty, FloatType) and (isinstance(value, Float) or numbers.is_number(value) and not is_plain):
        return _stored_float(flow, (numbers.exact_float if ty == F64 else numbers.as_float)(flow, value), ty)
    match value, ty:
        case (Bool() | EnumMember() | Text(), _) if value.op.ty == ty:
            return value.op
        case Text(), TextType():
            if value.known is not None and len(value.known.encode()) <= ty.capacity:
                return const(ty, value.known)
            return concatenated_text(flow, ty, value)
        case Ref(), _ if value.ty == ty:
            aliases.before_store(flow, value, into)
            return operand_of(flow, value)
        case Items(), ListType():
            if value.kind == "frozen":
                aliases.record_sharing(flow, ty, into)
            return _list_of(flow, value.parts, ty, into)
        case Ref(ty=ListType()), ListType():
            aliases.before_store(flow, value, into)
            if value.root.kind in ("state", "constant"):
                aliases.record_sharing(flow, ty, into)
            return converted_list(flow, value, ty)
    advice = {
        IntType: "; write `int(...)`, `round(...)` or `//`",
        FloatType: "; write `float(...)`",
        type(BOOL): "; write `bool(...)`",
    }
    hint = numbers.is_number(value) and advice.get(type(ty)) or "; store a value of that type, or change the annotation"
    flow.refuse(f"{kind_name(value)} cannot be stored as {describe(ty)}{hint}")


def concatenated_text(flow: Flow, ty: TextType, *parts: Text) -> Local:
    result = flow.assign(Local(ty), {"Use": zeroes(ty)})
    for part in parts:
        flow.emit({"Bounded": {"op": "Append", "on": place_of(result), "args": [part.op], "to": None}})
    return result


def _stored_float(flow: Flow, value: Float, ty: FloatType) -> Operand:
    """Returns a float for storage: NaN is canonical, and a finite value that overflows `f32` faults."""
    if ty == F64:
        return value.op if isinstance(value.op, Const) else flow.op("Canon", ty, value.op)
    single = flow.op("Cast", F32, value.op)
    # `too_large` is the least double that rounds to infinity as an `f32`.
    magnitude, too_large = numbers.absolute(flow, value), floating(2.0**128 - 2.0**103)
    is_large, is_finite = (
        comparisons.ordered(flow, "Ge", magnitude, too_large),
        comparisons.ordered(flow, "Lt", magnitude, floating(math.inf)),
    )
    flow.fault_if(comparisons.logical_and(flow, is_large, is_finite), "overflow")
    return flow.op("Canon", ty, single)


def converted_all(
    flow: Flow, values: Sequence[Value], types: Sequence[Layout], into: RootKind, is_plain: bool
) -> list[Operand]:
    # The values are pinned, so that alias analysis sees an object that occurs twice among them.
    keys = [flow.pin(value) for value in values]
    return [converted(flow, flow.unpin(key), ty, into, is_plain=is_plain) for key, ty in zip(keys, types, strict=True)]


def _list_of(flow: Flow, parts: Sequence[Value], ty: ListType, into: RootKind) -> Operand:
    if len(parts) > ty.capacity or ty.is_fixed and len(parts) < ty.capacity:
        flow.refuse(f"{describe(ty)} cannot have {len(parts)} elements; change its length, or that of the list")
    flow.spend(len(parts) // 4)
    if ty.is_fixed and all(part == parts[0] and isinstance(part, Int | Float | Bool | EnumMember) for part in parts):
        return flow.assign(Local(ty), {"Repeat": converted(flow, parts[0], ty.element, is_plain=ty.is_plain)})
    operands = converted_all(flow, parts, [ty.element] * len(parts), into, ty.is_plain)
    if ty.is_fixed:
        known = [it.data for it in operands if isinstance(it, Const)]
        return Const(ty, b"".join(known)) if len(known) == len(parts) else flow.assign(Local(ty), {"Array": operands})
    result = flow.assign(Local(ty), {"Use": zeroes(ty)})
    for at, operand in enumerate(operands):
        flow.emit(
            {"Bounded": {"op": "Insert", "on": place_of(result), "args": [const(USIZE, at), operand], "to": None}}
        )
    return result


def converted_list(flow: Flow, source: Ref, ty: ListType) -> Local:
    """Emits a loop that copies a list into a new one of another type, and returns the new list's local."""
    result = Ref(Root(flow.assign(Local(ty), {"Use": zeroes(ty)}), "local"), (), ty)
    length = sequences.length(flow, source)
    if ty.is_fixed:
        flow.fault_if(integers.compare(flow, "Ne", length, integer(ty.capacity)), "out_of_bounds")

    def copy(at: Int) -> None:
        item = read(flow, source, at)
        # The caller has accounted for the sharing of the elements.
        operand = (
            operand_of(flow, item)
            if isinstance(item, Ref) and item.ty == ty.element
            else to_store(flow, item, result, ty.element)
        )
        if ty.is_fixed:
            flow.emit({"Set": {"to": place(flow, result, at), "value": {"Use": operand}}})
        else:
            list_op(flow, result, "Insert", integers.operand(flow, at, USIZE), operand)

    sequences.counted_loop(flow, lambda: length, length.hi, copy)
    return result.root.local


def list_op(flow: Flow, ref: Ref, op: str, *arguments: Operand) -> None:
    """Emits an operation on a bounded list, such as `Insert` or `Remove`."""
    flow.emit({"Bounded": {"op": op, "on": place(flow, ref), "args": list(arguments), "to": None}})


def new_record(flow: Flow, ty: RecordType, fields: dict[str, Operand]) -> Ref:
    """Builds a record. Its statement gets a block of its own, which `write` may empty to elide the copy."""
    stored = {"Aggregate": [fields[name] if name else zeroes(slot) for name, slot in ty.slots]}
    local = flow.assign(Local(ty), stored)
    block = Block([flow.block.items.pop()])
    flow.block.items.append(block)
    return Ref(Root(local, "local", (block, stored)), (), ty)


def new_list(flow: Flow, value: Value, ty: ListType | RecordType) -> Ref:
    if size(ty) > _STACK_BYTES_MAX:
        flow.refuse(
            f"this list has {size(ty)} bytes, and the limit is {_STACK_BYTES_MAX}; "
            "use a shorter one, or put constants into an `rf.SharedTable`"
        )
    shared_lists.forget_unreachable(flow, value)
    local = flow.assign(Local(ty), {"Use": converted(flow, value, ty)})
    return Ref(Root(local, "local", origin=tuple(frame.node for frame in flow.frames)), (), ty)


def element_type(values: Sequence[Value]) -> Layout | None:
    """Returns an element type that holds all these values without changing their Python types, or None."""
    first = values[0] if values else None
    if isinstance(first, IntOrFloat) or any(type(value) is not type(first) for value in values):
        return None
    match first:
        case Int():
            return I128 if any(isinstance(it, Int) and it.is_wide for it in values) else I64
        case Text():
            return TextType(max(it.capacity for it in values if isinstance(it, Text)))
        case Bool() | Float() | EnumMember():
            return (
                first.op.ty if all(isinstance(it, type(first)) and it.op.ty == first.op.ty for it in values) else None
            )
        case Ref():
            return first.ty if all(isinstance(it, Ref) and it.ty == first.ty for it in values) else None
        case Items(kind="list"):
            rows = [
                it.parts
                for it in values
                if isinstance(it, Items) and it.kind == "list" and len(it.parts) == len(first.parts)
            ]
            inner = element_type([part for row in rows for part in row]) if len(rows) == len(values) else None
            return inner and ListType(inner, len(first.parts), is_fixed=True, is_plain=True)
    return None


def variable_type(ty: Layout) -> Layout:
    """Returns the type that an annotation gives a variable. Unlike a field, a variable does not narrow numbers."""
    if isinstance(ty, ListType) and not ty.holds_numpy:
        return replace(ty, element=variable_type(ty.element), is_plain=True)
    if isinstance(ty, Composite):
        return composites.plain(ty, variable_type)
    return F64 if ty == F32 else I128 if ty == U64 else I64 if isinstance(ty, IntType) else ty


def with_room(capacity: int) -> int:
    """Returns the capacity to suggest for a full container that must grow."""
    return min(max(8, 2 * capacity), CAPACITY_MAX)


def frozen(value: Value) -> Value:
    """Marks the list displays in a value as immutable, because they get no memory that a mutation could change."""
    if isinstance(value, Items):
        return type(value)(tuple(map(frozen, value.parts)), "tuple" if value.kind == "tuple" else "frozen")
    return Static(value.obj) if isinstance(value, Fresh) else value


def popped(flow: Flow, ref: Ref) -> Ref:
    """Returns a copy of an element that is about to be removed from its list."""
    aliases.check_read(flow, ref)
    return Ref(Root(copy_of(flow, ref), "local", is_popped=True), (), ref.ty, aliases.aliases_within(ref))
