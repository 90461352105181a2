"""The methods of ints and floats."""

from __future__ import annotations

from ..._layouts.types import U32, U64
from .. import prelude
from ..core import integers
from ..core.flow import Flow
from ..core.table import Implementation, LibraryType, inlined_call
from ..core.values import Float, Int, Value, integer, kind_name


def _bits(flow: Flow, op: str, value: Int) -> Int:
    """Applies a bit-counting operation to the integer's magnitude."""
    size = integers.absolute(flow, Int(value.op, value.lo, value.hi, is_wide=True))
    return Int(flow.op(op, U32, integers.operand(flow, size, U64)), 0, 64)


def _bit_length(flow: Flow, value: Int, /) -> Value:
    return integers.binary(flow, "Sub", integer(64), _bits(flow, "LeadingZeros", value))


_METHODS: dict[str, dict[str, Implementation]] = {
    "int": {"bit_count": lambda flow, value, /: _bits(flow, "CountOnes", value), "bit_length": _bit_length},
    "float": {"is_integer": inlined_call(prelude.is_integer)},
}
NUMBERS = LibraryType(holds=lambda it: isinstance(it, Int | Float), methods=lambda it: _METHODS.get(kind_name(it)))
