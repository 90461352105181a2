"""Compiles the methods of windows and sketches to calls of the library's templates, which `program.py` instantiates."""

from __future__ import annotations

import inspect
from datetime import timedelta

from ..._actors import rolling
from ..._errors import InvalidError
from ..._layouts.types import BOOL, F64, U64, Layout, SummaryType, library, record_type
from ..core import aliases, constants, integers, numbers, places
from ..core.flow import Flow
from ..core.ir import LibraryFunction, Local, LocalId, Operand
from ..core.optionals import unwrap
from ..core.program import summary_function
from ..core.table import LibraryType
from ..core.values import NONE, Int, Ref, Text, Value, integer
from .text import strings
from .times.datetimes import Time

_TYPES: dict[str, Layout] = {"int": U64, "float": F64, "bool": BOOL}


def _argument(flow: Flow, value: Value, annotation: str) -> Operand:
    if annotation == "int | str":
        return places.converted(flow, strings.hashed(flow, value), U64)
    ty = _TYPES[annotation]
    # Unlike a field, a summary rounds a large int in CPython too.
    value = unwrap(flow, value)
    return places.converted(
        flow, numbers.as_float(flow, value) if ty == F64 and numbers.is_number(value) else value, ty
    )


def _milliseconds(flow: Flow, duration: Value) -> Int:
    match duration:
        case Text() if duration.known is not None:
            return integer(rolling.milliseconds(duration.known))
        case Time("timedelta", (Int(known=int() as microseconds),)):
            return integer(rolling.milliseconds(timedelta(microseconds=microseconds)))
        case Text() | Time():
            flow.refuse("a span or lag that varies is a number of milliseconds; pass an int, or a constant duration")
    return integers.range_checked(flow, numbers.as_index(flow, duration), 0, U64.hi)


def _window(flow: Flow, ty: SummaryType, name: str, at: Value, span: Value, lag: Value, closed: Value) -> list[Value]:
    """Returns the time, the span and the lag of a native method, as `_actors/rolling.py` computes them for CPython."""
    if not isinstance(closed, Text) or closed.known is None:
        flow.refuse('`closed` is a constant text, such as "left"; write it out')
    at_ms = integers.range_checked(flow, numbers.as_index(flow, at), 0, U64.hi)
    try:
        length_ms, (earlier, longer) = rolling.reach_ms(ty, name), rolling.edges(closed.known)
        span_ms, lag_ms = _milliseconds(flow, span), _milliseconds(flow, lag)
    except InvalidError as error:
        flow.refuse(str(error))
    if span_ms.lo + lag_ms.lo > length_ms:
        flow.refuse(
            f"this span and lag reach back {span_ms.lo + lag_ms.lo} ms, and the window's length is {length_ms} ms; "
            "give it a greater length"
        )

    def at_least_0(operator: str, a: Int, b: Int) -> Int:
        return integers.min_max(flow, "Max", integers.binary(flow, operator, a, b), integer(0))

    if longer:
        span_ms = at_least_0("Add", span_ms, integer(longer))
    if earlier:
        lag_ms = at_least_0("Add", lag_ms, integers.from_bool(flow, integers.compare(flow, "Eq", at_ms, integer(0))))
        at_ms = at_least_0("Sub", at_ms, integer(earlier))
    return [at_ms, span_ms, lag_ms]


def _call(flow: Flow, subject: Ref, name: str, arguments: list[Value], keywords: dict[str, Value]) -> Value:
    ty = subject.ty
    assert isinstance(ty, SummaryType)
    if name.startswith("_") or not hasattr(ty.cls, name):
        known = ", ".join(it for it in dir(ty.cls) if not it.startswith("_"))
        flow.refuse(f"{ty.cls.__name__} has no method `{name}`; it has {known}")
    signature = inspect.signature(getattr(ty.cls, name))
    try:
        given = signature.bind(subject, *arguments, **keywords).arguments
    except TypeError as error:
        flow.refuse(f"{name}(): {error}; it takes ({', '.join(list(signature.parameters)[1:])})")
    parameters = list(signature.parameters.values())[1:]
    values = [given.get(it.name) or constants.lift(flow, it.default) for it in parameters]
    if "span" in signature.parameters:
        operands = [_argument(flow, it, "int") for it in _window(flow, ty, name, *values)]
    else:
        operands = [_argument(flow, value, it.annotation) for value, it in zip(values, parameters, strict=True)]
    aliases.check_read(flow, subject)
    if library()["program"]["functions"][summary_function(ty, name)]["locals"][0]["kind"] == "RefMut":
        aliases.before_mutation(flow, subject)
    struct = rolling.RESULTS.get(signature.return_annotation)
    gives = record_type(struct) if struct else _TYPES.get(signature.return_annotation)
    result, place = gives and Local(gives), places.place(flow, subject)
    args = [{"Ref": place}, *({"Value": it} for it in operands)]
    flow.emit({"Check": place})
    flow.emit({"Call": {"function": LibraryFunction(name, ty), "args": args, "to": result and LocalId(result)}})
    return places.value_of(flow, result) if result else NONE


SUMMARIES = LibraryType(holds=lambda it: isinstance(it, Ref) and isinstance(it.ty, SummaryType), call_method=_call)
