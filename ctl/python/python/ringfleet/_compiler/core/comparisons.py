"""Comparisons, `is`, `in` and truth testing."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING

from ..._layouts.types import BOOL, I128, ListType, RecordType
from .. import prelude
from . import constants, integers, numbers, packing, places, sequences, user_classes
from .optionals import unwrap
from .values import (
    FALSE,
    NONE,
    TRUE,
    Bool,
    EnumMember,
    Float,
    Int,
    Items,
    Lazy,
    Maybe,
    Ref,
    Static,
    TableRows,
    Value,
    as_bool,
    boolean,
    is_plain_enum,
    kind_name,
    numpy_type,
    plain,
    with_numpy,
)

if TYPE_CHECKING:
    from .flow import Flow

# Every integer up to this magnitude is exactly a float.
_EXACT_INT_MAX = 1 << 53
_MIRRORED = {"Lt": "Gt", "Le": "Ge", "Gt": "Lt", "Ge": "Le"}


def logical_and(flow: Flow, a: Bool, b: Bool) -> Bool:
    """Returns `a and b` without a branch."""
    if a.known is not None or b.known is not None:
        return FALSE if FALSE in (a, b) else b if a.known else a
    return Bool(flow.op("And", BOOL, a.op, b.op))


def logical_or(flow: Flow, a: Bool, b: Bool) -> Bool:
    """Returns `a or b` without a branch."""
    if a.known is not None or b.known is not None:
        return TRUE if TRUE in (a, b) else a if b == FALSE else b
    return Bool(flow.op("Or", BOOL, a.op, b.op))


def _branch_on_none(flow: Flow, value: Maybe, then: Callable[[Value], Value]) -> Bool:
    """Compiles the test `then` for None and for the present value, and joins the results."""
    return as_bool(flow.branch(value.is_absent, lambda: then(NONE), lambda: then(value.value)))


def truth(flow: Flow, value: Value) -> Bool:
    """Compiles `bool(value)`."""
    if isinstance(value, Bool):
        return Bool(value.op) if value.numpy else value
    if own := flow.type_of(value).truth(flow, value):
        return own
    match value:
        case Maybe():
            return _branch_on_none(flow, value, lambda it: truth(flow, it))
        case EnumMember():
            return as_bool(constants.map_member(flow, value, bool))
        case Items() | Ref(ty=ListType()) | Lazy(kind="range"):
            return has_elements(flow, value)
        case Ref():
            size = user_classes.length(flow, value)
            return truth(flow, size) if size else TRUE
        case Static(obj=None):
            return FALSE
    return _compare_numbers(flow, "Ne", plain(numbers.number(flow, value)), integers.ZERO)


def has_elements(flow: Flow, value: Value) -> Bool:
    return integers.compare(flow, "Gt", sequences.length(flow, value), integers.ZERO)


def _compare_numbers(flow: Flow, name: str, a: Value, b: Value) -> Bool:
    def of(x: Int | Float, y: Int | Float) -> Value:
        flow.library.before_numpy_comparison(flow, x, y)
        return _compare_exactly(flow, name, replace(x, numpy=None), replace(y, numpy=None))

    return as_bool(numbers.for_each_type(flow, a, lambda x: numbers.for_each_type(flow, b, lambda y: of(x, y))))


def _compare_exactly(flow: Flow, name: str, a: Int | Float, b: Int | Float) -> Value:
    """Compares two numbers. As in CPython, an int and a float compare exactly, without rounding the int."""
    if a.known is not None and b.known is not None:
        return boolean(integers.COMPARISONS[name](a.known, b.known))
    if isinstance(a, Float):
        return (
            Bool(flow.op(name, BOOL, a.op, b.op))
            if isinstance(b, Float)
            else _compare_exactly(flow, _MIRRORED.get(name, name), b, a)
        )
    if isinstance(b, Int):
        return integers.compare(flow, name, a, b)
    near = numbers.as_float(flow, a)
    if a.known is not None and near.known != a.known:
        # No float equals the constant `a`. Every float but the nearest compares with `a` as it does with the nearest.
        tie = boolean(integers.COMPARISONS[name](a.known, near.known))
        return flow.branch(equal(flow, near, b), lambda: tie, lambda: _compare_exactly(flow, name, near, b))
    if (
        a.known is not None
        or -_EXACT_INT_MAX <= a.lo
        and a.hi <= _EXACT_INT_MAX
        or b.known is not None
        and abs(b.known) < _EXACT_INT_MAX
    ):
        return _compare_exactly(flow, name, near, b)
    # Rounding is monotonic, so only a tie needs a comparison of integers.
    return flow.branch(
        Bool(flow.op("Eq", BOOL, near.op, b.op)),
        lambda: Bool(flow.op(name, BOOL, integers.operand(flow, a, I128), flow.op("Cast", I128, b.op))),
        lambda: _compare_exactly(flow, name, near, b),
    )


def _enum_as_value(flow: Flow, value: Value) -> Value:
    """Returns the number or string of a member of an enum such as `IntEnum`, and any other value unchanged."""
    return constants.member_value(flow, value) if isinstance(value, EnumMember) and not is_plain_enum(value) else value


def _is_list(value: Value) -> bool:
    return kind_name(value) == "list"


def _is_null_float(flow: Flow, a: Value, b: Value) -> Bool | None:
    """Compares a float with None under the option `nan_is_none`. Otherwise returns None."""
    value, other = (b, a) if a == NONE else (a, b)
    if other != NONE or not isinstance(value.value if isinstance(value, Maybe) else value, Float):
        return None
    if not flow.facts.options.nan_is_none or not flow.frames or flow.frame.is_prelude:
        return None
    if isinstance(value, Maybe):
        return _branch_on_none(flow, value, lambda it: identical(flow, it, NONE))
    return _compare_numbers(flow, "Ne", value, value)


def equal(flow: Flow, a: Value, b: Value) -> Bool:
    if is_null := _is_null_float(flow, a, b):
        return is_null
    if isinstance(a, Maybe):
        return _branch_on_none(flow, a, lambda it: equal(flow, it, b))
    if isinstance(b, Maybe):
        return _branch_on_none(flow, b, lambda it: equal(flow, a, it))
    if isinstance(a, EnumMember) and isinstance(b, EnumMember) and a.ty == b.ty:
        return boolean(a.known is b.known) if None not in (a.known, b.known) else Bool(flow.op("Eq", BOOL, a.op, b.op))
    a, b = _enum_as_value(flow, a), _enum_as_value(flow, b)
    if numbers.is_number(a) and numbers.is_number(b):
        return _compare_numbers(flow, "Eq", a, b)
    if own := flow.library.first(lambda row: row.equal(flow, a, b)):
        return own
    match a, b:
        case Ref(), Ref() if a.ty == b.ty and packing.compares_by_parts(flow, a.ty):
            return packing.equal_by_parts(flow, a, b)
        case Ref(), Ref() if a.ty == b.ty:
            return Bool(flow.op("Eq", BOOL, places.operand_of(flow, a), places.operand_of(flow, b)))
        case Items(), Items() if _is_list(a) == _is_list(b):
            result = boolean(len(a.parts) == len(b.parts))
            for x, y in zip(a.parts, b.parts, strict=False):
                result = logical_and(flow, result, equal(flow, x, y))
            return result
    if _is_list(a) and _is_list(b):
        return as_bool(flow.inline(prelude.lists_equal, [a, b]))
    for it in (a, b):
        if isinstance(it, Static | Lazy | TableRows) and it != NONE:
            flow.refuse(
                f"{kind_name(it)} cannot be compared; compare numbers, strings, enums, records, tuples or lists"
            )
    return boolean(a == b == NONE)


def ordered(flow: Flow, name: str, a: Value, b: Value) -> Bool:
    """Compiles `<`, `<=`, `>` or `>=`, which `name` gives as Lt, Le, Gt or Ge. Tuples compare lexicographically."""
    a, b = (_enum_as_value(flow, unwrap(flow, it, TypeError)) for it in (a, b))
    if numbers.is_number(a) and numbers.is_number(b):
        return _compare_numbers(flow, name, a, b)
    if own := flow.library.first(lambda row: row.ordered(flow, name, a, b)):
        return own
    if not (isinstance(a, Items) and isinstance(b, Items) and _is_list(a) == _is_list(b)):
        is_record = isinstance(a, Ref) and isinstance(a.ty, RecordType)
        advice = "compare tuples of their fields" if is_record else "compare two numbers, two strings or two tuples"
        flow.refuse(f"{kind_name(a)} and {kind_name(b)} have no order here; {advice}")
    if not a.parts or not b.parts:
        return boolean(integers.COMPARISONS[name](len(a.parts), len(b.parts)))
    x, y, rests = a.parts[0], b.parts[0], [replace(it, parts=it.parts[1:]) for it in (a, b)]
    return as_bool(
        flow.branch(equal(flow, x, y), lambda: ordered(flow, name, *rests), lambda: ordered(flow, name, x, y))
    )


def identical(flow: Flow, a: Value, b: Value) -> Bool:
    """Compiles `a is b`. Copies have no identity, so only None, bools and enum members are accepted."""
    if is_null := _is_null_float(flow, a, b):
        return is_null
    if isinstance(b, Maybe) or a == NONE:
        a, b = b, a
    if b == NONE:
        return a.is_absent if isinstance(a, Maybe) else boolean(a == NONE)
    if isinstance(a, Maybe) and not isinstance(b, Maybe):
        return _branch_on_none(flow, a, lambda it: identical(flow, it, b))
    if isinstance(a, Bool | EnumMember) and isinstance(b, Bool | EnumMember) and not (a.numpy or b.numpy):
        return equal(flow, a, b) if a.op.ty == b.op.ty else FALSE
    flow.refuse(
        "`is` compares only with None, or two bools or enum members; write `==` to compare values,"
        " or keep a flag that says which object was chosen"
    )


def contains(flow: Flow, item: Value, container: Value) -> Bool:
    container = unwrap(flow, container, TypeError)
    if own := flow.type_of(container).contains(flow, item, container):
        return own
    if isinstance(container, Lazy) and container.kind == "range" and numbers.is_number(item):
        return as_bool(flow.inline(prelude.in_range, [item, *container.parts]))
    if not isinstance(container, Items):
        return as_bool(flow.inline(prelude.contains, [container, item]))
    result = FALSE
    for part in container.parts:
        result = logical_or(flow, result, equal(flow, item, part))
    return result


def compare(flow: Flow, name: str, a: Value, b: Value) -> Bool:
    """Compiles a comparison operator. `name` is that of the operator's class in `ast`."""
    if name not in ("Is", "IsNot", "In", "NotIn") and (numpy_type(a) or numpy_type(b)):
        return as_bool(with_numpy(_compare(flow, name, a, b), BOOL))
    return _compare(flow, name, a, b)


def _compare(flow: Flow, name: str, a: Value, b: Value) -> Bool:
    positive = {"NotEq": "Eq", "IsNot": "Is", "NotIn": "In"}
    if name == "NotEq" and isinstance(a, Int | Float) and isinstance(b, Int | Float):
        return _compare_numbers(flow, "Ne", a, b)
    if name in positive:
        return flow.negation(_compare(flow, positive[name], a, b))
    if test := {"Eq": equal, "Is": identical, "In": contains}.get(name):
        return test(flow, a, b)
    return ordered(flow, {"LtE": "Le", "GtE": "Ge"}.get(name, name), a, b)
