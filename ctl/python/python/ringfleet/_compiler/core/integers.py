"""Python's operators on integers, with interval arithmetic.

Each result's interval follows from those of the operands. The interval decides the machine type, and which overflow
checks can be left out. An operator's `name` is that of its class in `ast`.
"""

from __future__ import annotations

import operator
from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from ..._layouts.types import BOOL, I64, U32, U64, IntType, Layout
from .ir import Operand, arith, const
from .values import Bool, Int, boolean, integer, limits, machine_type

if TYPE_CHECKING:
    from .flow import Flow

COMPARISONS: dict[str, Callable[[Any, Any], bool]] = {
    name: getattr(operator, name.lower()) for name in ("Eq", "Ne", "Lt", "Le", "Gt", "Ge")
}
_FOLDS: dict[str, Callable[[int, int], int]] = {
    "Add": operator.add,
    "Sub": operator.sub,
    "Mult": operator.mul,
    "FloorDiv": operator.floordiv,
    "Mod": operator.mod,
    "BitAnd": operator.and_,
    "BitOr": operator.or_,
    "BitXor": operator.xor,
    "LShift": operator.lshift,
    "RShift": operator.rshift,
    "Pow": operator.pow,
}
ZERO, ONE = integer(0), integer(1)


def operand(flow: Flow, value: Int, ty: Layout) -> Operand:
    """Returns the integer as an operand of type `ty`, truncated if it does not fit."""
    assert isinstance(ty, IntType)
    if value.op is None:
        return const(ty, (value.lo - ty.lo) % (1 << ty.bits) + ty.lo)
    return value.op if value.op.ty == ty else flow.op("Cast", ty, value.op)


def narrowed(value: Int, lo: int, hi: int) -> Int:
    """Returns the integer with its interval cut to these bounds. The caller guarantees them; no check is emitted."""
    lo, hi = max(lo, value.lo), min(hi, value.hi)
    return Int(value.op if lo < hi else None, min(lo, hi), hi, value.is_wide)


def range_checked(flow: Flow, value: Int, lo: int, hi: int) -> Int:
    """Emits an overflow fault for values outside these bounds, and returns the narrowed integer."""
    flow.fault_if(compare(flow, "Lt", value, integer(lo)), "overflow")
    flow.fault_if(compare(flow, "Gt", value, integer(hi)), "overflow")
    return narrowed(value, lo, hi)


def checked_operand(flow: Flow, value: Int, ty: IntType) -> Operand:
    """Returns the integer as an operand of type `ty`, with an overflow fault where it does not fit."""
    return operand(flow, range_checked(flow, value, ty.lo, ty.hi), ty)


def checked_result(flow: Flow, op: Operand, lo: int, hi: int, is_wide: bool) -> Int:
    """Returns the integer in `op`, an exact result from `lo` to `hi`, with a fault where it exceeds `limits`."""
    assert isinstance(op.ty, IntType)
    least, most = limits(is_wide)
    if lo > most or hi < least:
        flow.fault("overflow")
    return range_checked(flow, narrowed(Int(op, lo, hi, is_wide), op.ty.lo, op.ty.hi), least, most)


def compare(flow: Flow, name: str, a: Int, b: Int) -> Bool:
    """Compares two integers. The result is a constant if their intervals decide it."""
    ends = {COMPARISONS[name](x, y) for x, y in ((a.lo, b.hi), (a.hi, b.lo))}
    is_open = name in ("Eq", "Ne") and a.lo <= b.hi and b.lo <= a.hi and (a.known is None or b.known is None)
    if len(ends) == 1 and not is_open:
        return boolean(ends.pop())
    ty = _shared_type(a, b)
    return Bool(flow.op(name, BOOL, operand(flow, a, ty), operand(flow, b, ty)))


def _shared_type(a: Int, b: Int) -> IntType:
    """Returns a type that holds both integers: that of an operand if it can, which then needs no cast."""
    lo, hi = min(a.lo, b.lo), max(a.hi, b.hi)
    own = (it.op.ty for it in (a, b) if it.op and isinstance(it.op.ty, IntType) and it.op.ty.bits <= 64)
    return next((ty for ty in own if ty.holds(lo, hi)), None) or machine_type(lo, hi)


def from_bool(flow: Flow, value: Bool) -> Int:
    return Int(flow.op("Cast", I64, value.op), 0, 1) if value.known is None else integer(int(value.known))


def min_max(flow: Flow, name: str, a: Int, b: Int) -> Int:
    """Returns the lesser integer if `name` is "Min", or the greater if it is "Max"."""
    pick = min if name == "Min" else max
    if a.hi <= b.lo or b.hi <= a.lo:
        return pick(a, b, key=lambda it: it.lo + it.hi)
    ty = _shared_type(a, b)
    op = flow.op(name, ty, operand(flow, a, ty), operand(flow, b, ty))
    return checked_result(flow, op, pick(a.lo, b.lo), pick(a.hi, b.hi), a.is_wide or b.is_wide)


def clamped(flow: Flow, value: Int, lo: Int, hi: Int) -> Int:
    return replace(min_max(flow, "Min", min_max(flow, "Max", value, lo), hi), is_wide=False)


def binary(flow: Flow, name: str, a: Int, b: Int) -> Int:
    """Compiles a binary operator, and folds constants. The caller has dealt with a negative exponent."""
    if name in ("LShift", "RShift"):
        flow.fault_if(compare(flow, "Lt", b, ZERO), "out_of_bounds", ValueError)
    if name in ("LShift", "RShift", "Pow"):
        b = replace(narrowed(b, 0, b.hi), is_literal=b.is_literal)
    if name in ("FloorDiv", "Mod") and (b.known == 0 or flow.catches(ZeroDivisionError)):
        flow.fault_if(compare(flow, "Eq", b, ZERO), "divide_by_zero", ZeroDivisionError)
    is_wide = a.is_wide or b.is_wide or name == "LShift" and a.lo >= 0
    if a.known is not None and b.known is not None and (name not in ("LShift", "Pow") or b.known <= 1024):
        flow.spend(a.known.bit_length() * (b.known if name == "Pow" else 1) // 16 if abs(a.known) > U64.hi else 0)
        folded = _FOLDS[name](a.known, b.known)
        if a.is_literal and b.is_literal:
            return integer(folded, is_literal=True)
        return range_checked(flow, Int(None, folded, folded, is_wide), *limits(is_wide))
    # Strength reduction: Python's modulo by a power of two is a mask, also for negative numbers.
    if name == "Mod" and b.known is not None and 0 < b.known <= 1 << 64 and b.known.bit_count() == 1:
        name, b = "BitAnd", integer(b.known - 1)
    for it in (a, b):
        check_size(flow, it)
    if name in ("Add", "Sub", "Mult"):
        return _add_sub_mul(flow, name, a, b, is_wide)
    if name in ("FloorDiv", "Mod"):
        return _divided(flow, name, a, b, is_wide)
    if name == "Pow":
        return _power(flow, a, b, is_wide)
    return _shifted(flow, name, a, b, is_wide) if name.endswith("Shift") else _bitwise(flow, name, a, b, is_wide)


def check_size(flow: Flow, value: Int) -> None:
    """Refuses a literal that fits neither `i64` nor `u64`."""
    if value.lo < I64.lo or value.hi > U64.hi:
        flow.refuse("this integer has more than 64 bits; write it as a float")


def _type_for(lo: int, hi: int, is_wide: bool, *operands: Int) -> IntType:
    """Returns a machine type that holds the operands, and every result that does not overflow."""
    least, most = limits(is_wide)
    return machine_type(
        min(max(lo, least), *(it.lo for it in operands)), max(min(hi, most), *(it.hi for it in operands))
    )


def _add_sub_mul(flow: Flow, name: str, a: Int, b: Int, is_wide: bool) -> Int:
    # Adding 0 or multiplying by 1 needs no instruction.
    if b.known == (name == "Mult") or name != "Sub" and a.known == (name == "Mult"):
        return replace(b if a.known is not None else a, is_wide=is_wide)
    ends = [_FOLDS[name](x, y) for x in (a.lo, a.hi) for y in (b.lo, b.hi)]
    lo, hi = min(ends), max(ends)
    ty = _type_for(lo, hi, is_wide, a, b)
    op = arith(name[:3], is_checked=not ty.holds(lo, hi))
    return checked_result(flow, flow.op(op, ty, operand(flow, a, ty), operand(flow, b, ty)), lo, hi, is_wide)


def _divided(flow: Flow, name: str, a: Int, b: Int, is_wide: bool) -> Int:
    """Compiles `//` or `%`. Python's division is floored, so a signed one corrects the machine's truncated result."""
    if name == "Mod":
        lo, hi = min(0, b.lo + 1), max(0, b.hi - 1)
        hi = min(hi, a.hi) if a.lo >= 0 else hi
    else:
        divisors = [it for it in (b.lo, -1, 1, b.hi) if it and b.lo <= it <= b.hi]
        ends = [x // y for x in (a.lo, a.hi) for y in divisors]
        lo, hi = min(ends), max(ends)
    is_unsigned = a.lo >= 0 and b.lo >= 0
    ty = U64 if is_unsigned else _type_for(lo, hi, is_wide, a, b)
    x, y = operand(flow, a, ty), operand(flow, b, ty)

    def wrapping(op: str, *operands: Operand) -> Operand:
        return flow.op(arith(op, is_checked=False), ty, *operands)

    def flag(op: str, left: Operand, right: int) -> Operand:
        return flow.op("Cast", ty, flow.op(op, BOOL, left, const(ty, right)))

    if is_unsigned:
        return checked_result(flow, flow.op(arith("Rem" if name == "Mod" else "Div"), ty, x, y), lo, hi, is_wide)
    if name == "Mod" and a.lo == ty.lo and b.lo <= -1 <= b.hi:
        # The least integer modulo -1 is 0, as it is modulo 1, but the instruction would overflow.
        y = wrapping("Add", y, wrapping("Mul", flag("Eq", y, -1), const(ty, 2)))
    quotient = flow.op(arith("Div"), ty, x, y)
    rest = wrapping("Sub", x, wrapping("Mul", quotient, y))
    # The truncated quotient is 1 too high if the remainder is not 0, and its sign differs from the divisor's.
    if b.lo >= 0:
        is_above = flag("Lt", rest, 0)
    else:
        is_above = flow.op("And", ty, flag("Ne", rest, 0), flag("Lt", flow.op("Xor", ty, rest, y), 0))
    exact = (
        wrapping("Add", rest, wrapping("Mul", is_above, y)) if name == "Mod" else wrapping("Sub", quotient, is_above)
    )
    return checked_result(flow, exact, lo, hi, is_wide)


def _bitwise(flow: Flow, name: str, a: Int, b: Int, is_wide: bool) -> Int:
    span = 1 << max((end if end >= 0 else ~end).bit_length() for it in (a, b) for end in (it.lo, it.hi))
    lo, hi = 0 if a.lo >= 0 and b.lo >= 0 else -span, span - 1
    ty = machine_type(min(a.lo, b.lo), max(a.hi, b.hi))
    if name == "BitAnd" and (masks := [it.hi for it in (a, b) if it.lo >= 0]):
        lo, hi, ty = 0, min(masks), machine_type(0, min(masks))
    return checked_result(flow, flow.op(name[3:], ty, operand(flow, a, ty), operand(flow, b, ty)), lo, hi, is_wide)


def _shifted(flow: Flow, name: str, a: Int, b: Int, is_wide: bool) -> Int:
    by = min_max(flow, "Min", b, integer(64))
    ends = [_FOLDS[name](x, y) for x in (a.lo, a.hi) for y in (by.lo, by.hi)]
    lo, hi = min(ends), max(ends)
    ty = _type_for(lo, hi, is_wide, a)
    x = operand(flow, a, ty)
    # A shift by 64 takes two steps, because an instruction shifts by less than the width.
    first = min_max(flow, "Min", by, integer(63))
    steps = [operand(flow, it, U32) for it in (first, from_bool(flow, compare(flow, "Eq", by, integer(64)))) if it.hi]

    def shift(op: str, value: Operand) -> Operand:
        for step in steps:
            value = flow.op(arith(op, is_checked=False), ty, value, step)
        return value

    shifted = shift("Shl" if name == "LShift" else "Shr", x)
    # A left shift has overflowed if shifting back does not give the operand.
    if not ty.holds(lo, hi):
        flow.fault_if(Bool(flow.op("Ne", BOOL, shift("Shr", shifted), x)), "overflow")
    return checked_result(flow, shifted, lo, hi, is_wide)


def _power(flow: Flow, a: Int, b: Int, is_wide: bool) -> Int:
    if b.known in (0, 1, 2):
        return narrowed(binary(flow, "Mult", a, a), 0, U64.hi) if b.known == 2 else a if b.known else ONE
    if b.hi > 129:
        # Such an exponent overflows for every base but 0, 1 and -1, and for those only its parity matters.
        b = min_max(flow, "Min", b, binary(flow, "Add", integer(128), binary(flow, "BitAnd", b, ONE)))
    most = max(1, -a.lo, a.hi) ** b.hi
    lo = 0 if a.lo >= 0 else -most
    ty = _type_for(lo, most, is_wide, a)
    return checked_result(
        flow, flow.op(arith("Pow"), ty, operand(flow, a, ty), operand(flow, b, U32)), lo, most, is_wide
    )


def absolute(flow: Flow, a: Int) -> Int:
    if a.known is not None and a.is_literal:
        return integer(abs(a.known), is_literal=True)
    if a.lo >= 0:
        return a
    most = max(-a.lo, a.hi)
    ty = _type_for(0, most, a.is_wide, a)
    return checked_result(flow, flow.op(arith("Abs"), ty, operand(flow, a, ty)), max(0, -a.hi), most, a.is_wide)


def wrapping_binary(flow: Flow, name: str, a: Int, b: Int) -> Int:
    """Computes an operator modulo 2**64, without overflow checks, for a result that will be masked."""
    is_wide = a.is_wide or b.is_wide or name == "LShift"
    if a.known is not None and b.known is not None:
        folded = _FOLDS[name](a.known, b.known) & U64.hi
        return Int(None, folded, folded, is_wide)
    op = {"Add": "Add", "Sub": "Sub", "Mult": "Mul", "LShift": "Shl"}.get(name)
    operands = operand(flow, a, U64), operand(flow, b, U32 if name == "LShift" else U64)
    return Int(flow.op(arith(op, is_checked=False) if op else name[3:], U64, *operands), 0, U64.hi, is_wide)
