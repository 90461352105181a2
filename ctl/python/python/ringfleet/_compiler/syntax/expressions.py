"""Compiles expressions to abstract values."""

from __future__ import annotations

import ast
import enum
import inspect
from collections.abc import Callable, Sequence
from functools import partial
from types import FunctionType, ModuleType
from typing import TYPE_CHECKING, Any

from ..._layouts.types import CAPACITY_MAX, U64, FieldError, RecordType, TextType, declaration, enum_type
from ..core import comparisons, integers, numbers, places, sequences
from ..core.ir import Local, const
from ..core.values import (
    CTX,
    FALSE,
    NONE,
    TRUE,
    UNBOUND,
    Bool,
    EnumMember,
    Int,
    IsoDate,
    Items,
    Lazy,
    Maybe,
    Ref,
    Root,
    Static,
    Text,
    Time,
    Value,
    as_bool,
    boolean,
    floating,
    integer,
    kind_name,
    numpy_type,
    refs,
    text,
)
from ..library.arrays import array_functions, ndarrays, numpy_values
from ..library.containers import builders, container_methods, keyed
from ..library.text import formats, strings
from ..library.times import datetimes
from . import calls, chains, objects, statements

if TYPE_CHECKING:
    from ..core.flow import Flow, Key, Label

_TUPLE_DEPTH_MAX = 6
_UNSUPPORTED: dict[type, str] = {
    ast.GeneratorExp: "a generator can only be passed to sum, min, max, any, all, list or sorted; write a list comprehension",
    ast.Yield: "`yield` has no value here; write it as a statement of its own",
    ast.Await: "a handler cannot wait; send a message, and handle the answer in another handler",
}


def lift(flow: Flow, it: object) -> Value:
    """Returns the abstract value of a Python object that is known at compile time."""
    if isinstance(it, enum.Enum):
        if special := calls.special_method(type(it)):
            flow.refuse(f"compiled code does not call `{special.__qualname__}`; make it a method with a plain name")
        try:
            return EnumMember(const(enum_type(type(it)), it))
        except FieldError as error:
            flow.refuse(error.cause)
    if type(it) is bool:
        return boolean(it)
    if type(it) is int:
        return integer(it, is_literal=True)
    if type(it) is float:
        return floating(it)
    if type(it) is str:
        if it.encode(errors="ignore").decode() != it:
            flow.refuse("this string has no UTF-8; remove its surrogates")
        return text(it)
    if type(it) is range:
        return sequences.new_range(flow, integer(it.start), integer(it.stop), integer(it.step))
    if type(it) is tuple or isinstance(it, list):
        return _lift_sequence(flow, it)
    if declaration(type(it)):
        ty = calls.class_layout(flow, type(it))
        return Ref(Root(flow.assign(Local(ty), {"Use": const(ty, it)}), "constant"), (), ty)
    return datetimes.lift(it) or numpy_values.lift(flow, it) or Static(it)


def _lift_sequence(flow: Flow, it: tuple[object, ...] | list[object]) -> Value:
    if known := flow.facts.constants.get(id(it)):
        return known[1]
    flow.spend(len(it) // 4)
    items = Items(tuple(lift(flow, part) for part in it), "tuple" if isinstance(it, tuple) else "frozen")
    if isinstance(it, list):
        flow.facts.constant_lists[id(items)] = items
    # A record is loaded anew at each use.
    if not any(refs(items)):
        flow.facts.constants[id(it)] = it, items
    return items


def dict_entries(flow: Flow, table: dict[Any, Any]) -> list[tuple[Value, Value]]:
    if type(table) is not dict:
        flow.refuse(f"{type(table).__name__} is not supported; use a plain dict")
    flow.spend(len(table) // 2)
    return [(lift(flow, key), lift(flow, value)) for key, value in table.items()]


def as_sequence(flow: Flow, value: Value) -> Value:
    """Returns a constant dict, set or enum class as a tuple, a string as its characters, and all else unchanged."""
    if isinstance(value, Text):
        return strings.characters(flow, value)
    is_collection = isinstance(value, Static) and (builders.kind(value) or isinstance(value.obj, enum.EnumMeta))
    return lift(flow, tuple(value.obj)) if is_collection and isinstance(value, Static) else value


def unwrap(flow: Flow, value: Value, raises: type[Exception] | None = None) -> Value:
    """Returns the value inside an optional, with a fault where it is None. CPython `raises` this error there."""
    if isinstance(value, Maybe):
        flow.fault_if(value.is_absent, "out_of_bounds", raises)
        return value.value
    if raises and value == NONE and flow.catches(raises):
        flow.fault("out_of_bounds", raises)
    return value


def with_each_none(flow: Flow, values: Sequence[Value], then: Callable[..., Value]) -> Value:
    """Compiles `then(*values)` for None and for the present value of each optional among them, and joins the results."""
    for at, it in enumerate(values):
        if isinstance(it, Maybe):
            absent, present = (
                partial(with_each_none, flow, [*values[:at], held, *values[at + 1 :]], then)
                for held in (NONE, it.value)
            )
            return flow.branch(it.is_absent, absent, present)
    return then(*values)


def attribute_owner(flow: Flow, value: Value, name: str) -> Value:
    """Unwraps a value whose attribute is read. None has a few of its own, such as `__str__`."""
    return unwrap(flow, value, None if hasattr(None, name) else AttributeError)


def map_member(flow: Flow, member: EnumMember, of: Callable[[Any], object]) -> Value:
    """Compiles the function `of` for an enum member, by evaluating it for every member at compile time.

    The result is a constant, a cast of the member's number, or a chain of comparisons.
    """
    members = list(member.ty.cls) if member.known is None else [member.known]
    results = [lift(flow, of(it)) for it in members]
    if all(result == results[0] for result in results):
        return results[0]
    if all(result == integer(member.ty.numbers[it]) for it, result in zip(members, results, strict=True)):
        return Int(flow.op("Cast", member.ty.number, member.op), 0, max(member.ty.numbers.values()))
    cases = [(lift(flow, it), result) for it, result in zip(members, results, strict=True)]
    return sequences.lookup(flow, member, cases[:-1], lambda: results[-1])


def member_value(flow: Flow, member: EnumMember) -> Value:
    return map_member(flow, member, lambda it: it.value)


def evaluate(flow: Flow, node: ast.expr) -> Value:
    """Compiles an expression whose value may be kept. Iterators are refused, because they have no memory."""
    with flow.at(node):
        value = _evaluate(flow, node)
        if (
            isinstance(value, Lazy)
            and value.kind not in ("range", "ndarray", "function", "lambda", "slice", *keyed.VIEWS)
            and not flow.frame.is_prelude
        ):
            flow.refuse(f"the result of `{value.kind}` can only be iterated; write it in the `for` statement")
        return value


def iterable(flow: Flow, node: ast.expr) -> Value:
    """Compiles an expression that is iterated once or is a key function, so it may be an iterator or a method."""
    with flow.at(node):
        if isinstance(node, ast.GeneratorExp):
            return sequences.generator(flow, node)
        return _evaluate(flow, node)


def evaluate_all(
    flow: Flow, nodes: Sequence[ast.expr | None], each: Callable[[Flow, ast.expr], Value] = evaluate
) -> list[Value]:
    """Compiles expressions from left to right. Each value is pinned while the later ones are compiled."""
    keys: list[Key] = []
    for node in nodes:
        if isinstance(node, ast.Starred):
            with flow.at(node):
                keys += map(flow.pin, sequences.spread(flow, iterable(flow, node.value)))
        else:
            keys.append(flow.pin(NONE if node is None else each(flow, node)))
    return [flow.unpin(key) for key in keys]


def condition(flow: Flow, node: ast.expr) -> Bool:
    """Compiles only the truth of an expression, so that the operands of `and` and `or` may differ in type."""
    with flow.at(node):
        match node:
            case ast.BoolOp() if chains.is_flat(flow, len(node.values)):
                return chains.condition(flow, node)
            case ast.BoolOp(values=[first, *rest]):
                head = condition(flow, first)
                if not rest:
                    return head
                tail = ast.copy_location(ast.BoolOp(node.op, rest), node)
                if isinstance(node.op, ast.And):
                    return as_bool(flow.branch(head, lambda: condition(flow, tail), lambda: FALSE))
                return as_bool(flow.branch(head, lambda: TRUE, lambda: condition(flow, tail)))
        return comparisons.truth(flow, evaluate(flow, node))


def choose(flow: Flow, test: ast.expr, then: Callable[[], Value], otherwise: Callable[[], Value]) -> Value:
    """Compiles an if-else. The operands of `and` and `or` jump to their arm, so no bool is made and tested again."""
    inner = test.operand if isinstance(test, ast.UnaryOp) else test
    if not isinstance(inner, ast.BoolOp) or flow.facts.is_flat:
        return flow.branch(condition(flow, test), then, otherwise)

    def arms(end: Label) -> Value:
        def first(other: Label) -> Value:
            _jump_if(flow, test, False, other)
            flow.leave(end, then())

        flow.labelled(first)
        return otherwise()

    return flow.labelled(arms)


def _jump_if(flow: Flow, node: ast.expr, truth: bool, label: Label) -> Value:
    """Jumps to the label if the expression has this truth."""
    match node:
        case ast.UnaryOp(op=ast.Not()):
            return _jump_if(flow, node.operand, not truth, label)
        case ast.BoolOp(values=[*others, last]):
            decisive = isinstance(node.op, ast.Or)

            def operands(decided: Label) -> Value:
                for it in others:
                    _jump_if(flow, it, decisive, decided)
                return _jump_if(flow, last, truth, label)

            return operands(label) if decisive == truth else flow.labelled(operands)
    arms: list[Callable[[], Value]] = [lambda: NONE, lambda: flow.leave(label)]
    return flow.branch(condition(flow, node), arms[truth], arms[not truth])


def _evaluate(flow: Flow, node: ast.expr) -> Value:
    match node:
        case ast.Constant():
            return lift(flow, node.value)
        case ast.Name():
            return _variable(flow, node.id)
        case ast.Attribute() if objects.is_super(flow, node.value):
            subject, cls, found = objects.inherited(flow, node)
            return class_attribute(flow, subject, cls, node.attr, found)
        case ast.Attribute():
            return attribute(flow, evaluate(flow, node.value), flow.frame.mangled(node.attr))
        case ast.Slice():
            return Lazy("slice", tuple(evaluate_all(flow, [node.lower, node.upper, node.step])))
        case ast.Lambda():
            return Lazy("lambda", calls.default_values(flow, node.args), (node, flow.frame))
        case ast.Subscript():
            return sequences.subscript(flow, *evaluate_all(flow, [node.value, node.slice]))
        case ast.Tuple():
            parts = Items(tuple(evaluate_all(flow, node.elts)))
            if _depth(parts) > _TUPLE_DEPTH_MAX:
                flow.refuse(
                    f"tuples are nested more than {_TUPLE_DEPTH_MAX} deep; use records, or a list with a capacity"
                )
            return places.frozen(parts)
        case ast.List():
            return Items(tuple(evaluate_all(flow, node.elts)), "list")
        case ast.Dict() | ast.Set() | ast.DictComp() | ast.SetComp():
            return builders.display(flow, node)
        case ast.JoinedStr():
            return formats.joined(flow, node)
        case ast.ListComp():
            return sequences.to_list(flow, sequences.generator(flow, node))
        case ast.BinOp():
            return _arithmetic(flow, node)
        case ast.UnaryOp():
            return _unary(flow, node)
        case ast.BoolOp() if chains.is_flat(flow, len(node.values)):
            return chains.short_circuit(flow, node, evaluate)
        case ast.BoolOp():
            return _short_circuit(flow, isinstance(node.op, ast.And), node.values)
        case ast.Compare():
            return _comparison_chain(
                flow, evaluate(flow, node.left), list(zip(node.ops, node.comparators, strict=True))
            )
        case ast.IfExp() if chains.is_flat(flow, len(chain := chains.links(node))):
            return chains.conditional(flow, chain)
        case ast.IfExp():
            return choose(flow, node.test, lambda: evaluate(flow, node.body), lambda: evaluate(flow, node.orelse))
        case ast.NamedExpr():
            statements.assign(flow, node.target, evaluate(flow, node.value))
            return _variable(flow, node.target.id)
        case ast.Call():
            return calls.call(flow, node)
    flow.refuse(
        _UNSUPPORTED.get(type(node), "this expression is not supported in a handler; use numbers, strings and tuples")
    )


def _depth(value: Value) -> int:
    return 1 + max(map(_depth, value.parts), default=0) if isinstance(value, Items) else 0


def _variable(flow: Flow, name: str) -> Value:
    if frame := flow.frame.owner(name):
        value = flow.usable(flow.variables.get((frame.serial, name), UNBOUND), f"`{name}`")
        if isinstance(value, Maybe) and value.is_unbound:
            flow.variables[frame.serial, name] = value = unwrap(flow, value, UnboundLocalError)
        return value
    try:
        return lift(flow, flow.frame.outer_value(name))
    except LookupError:
        flow.refuse(f"name `{name}` is not defined; define or import it in the module, or write `self.{name}`")


def is_data_attribute(it: object, name: str) -> bool:
    """Returns whether a constant, such as a frozen dataclass, stores this attribute rather than computing it."""
    return (
        name in getattr(it, "__dict__", ())
        or name in getattr(it, "_fields", ())
        or name in getattr(it, "__slots__", ())
    )


def attribute(flow: Flow, value: Value, name: str) -> Value:
    """Compiles `value.name`: a field, a property, or a constant of a class or module."""
    match value := attribute_owner(flow, value, name):
        case Ref(ty=RecordType() as ty) if type(ty) is RecordType and name in ty.fields:
            return places.read(flow, value, name)
        case Ref() | Static() if builders.kind(value):
            return container_methods.attribute(flow, value, name)
        case IsoDate() if name in IsoDate.FIELDS:
            return value.parts[IsoDate.FIELDS.index(name)]
        case Time():
            return datetimes.attribute(flow, value, name)
        case Ref(ty=RecordType() as ty):
            owner: Any = ty.cls
        case EnumMember() if name in ("name", "value"):
            return map_member(flow, value, lambda it: getattr(it, name))
        case EnumMember():
            owner = value.ty.cls
        case Static(obj=ModuleType() | type()) if hasattr(value.obj, name):
            return lift(flow, getattr(value.obj, name))
        case Static() if value != CTX and is_data_attribute(value.obj, name):
            return lift(flow, getattr(value.obj, name))
        case Static() if objects.class_of(value):
            owner = type(value.obj)
        case _ if ndarrays.is_array(value) and name in ("shape", "size", "ndim", "T"):
            return array_functions.attribute(flow, value, name)
        case _:
            advice = f"write `ctx.{name}()`" if value == CTX else "read a record's field, or a constant of the module"
            flow.refuse(f"{kind_name(value)} has no attribute `{name}` that a handler can read; {advice}")
    return class_attribute(flow, value, owner, name, inspect.getattr_static(owner, name, UNBOUND))


def class_attribute(flow: Flow, value: Value, owner: type, name: str, found: object) -> Value:
    """Compiles a read of `found`, which the value's class has under this name: a property or a constant."""
    if isinstance(found, property) and isinstance(found.fget, FunctionType):
        return calls.inline(flow, found.fget, [value])
    if found is UNBOUND or hasattr(found, "__get__"):
        advice = "declare it in the class, with its type" if found is UNBOUND else "call it"
        flow.refuse(f"`{name}` is not a field of {owner.__name__}; {advice}")
    return lift(flow, found)


def binary(flow: Flow, name: str, a: Value, b: Value) -> Value:
    if name == "BitOr" and (classes := objects.union(a, b)):
        return classes
    # NumPy applies the operator to each number, so an empty array accepts None.
    raises = None if ndarrays.is_array(a) or ndarrays.is_array(b) else TypeError
    a = unwrap(flow, a, raises)
    if name == "Mod" and isinstance(a, Text):
        return formats.interpolated(flow, a, b)
    b = unwrap(flow, b, raises)
    if numbers.is_number(a) and numbers.is_number(b) and name != "MatMult":
        return numbers.binary(flow, name, a, b)
    if ndarrays.is_array(a) or ndarrays.is_array(b):
        return ndarrays.binary(flow, name, a, b)
    match name, a, b:
        case "Add", Text(), Text():
            return Text(places.concatenated_text(flow, TextType(min(a.capacity + b.capacity, CAPACITY_MAX)), a, b))
        case "Add", Items(), Items() if kind_name(a) == kind_name(b):
            return Items(a.parts + b.parts, "tuple" if a.kind == "tuple" else "list")
        case "Add", _, _ if kind_name(a) == kind_name(b) == "list":
            return sequences.concatenated(flow, a, b)
        case ("Mult", Items() as items, Int(known=int(count))) | ("Mult", Int(known=int(count)), Items() as items) if (
            count <= CAPACITY_MAX
        ):
            flow.spend(len(items.parts) * max(count, 0) // 4)
            # The result holds each inner list or record several times, so no copy of a record may be elided.
            for ref in refs(items):
                ref.root.initializer = None
            return Items(tuple(map(places.frozen, items.parts)) * count, "tuple" if items.kind == "tuple" else "list")
    if result := datetimes.binary(flow, name, a, b) or container_methods.binary(flow, name, a, b):
        return result
    kinds = kind_name(a), kind_name(b)
    advice = (
        "use arrays of numbers, as in `np.array(items)`"
        if "ndarray" in kinds or name == "MatMult"
        else "give both one class, or write a loop"
        if builders.kind(a) or builders.kind(b)
        else "add two lists, or repeat one a constant number of times"
        if "list" in kinds
        else "add a `timedelta(...)` to a time, or subtract two times of one class"
        if isinstance(a, Time) or isinstance(b, Time)
        else "compute with numbers, and make text with an f-string"
    )
    flow.refuse(f"`{numbers.SYMBOLS[name]}` is not supported for {kinds[0]} and {kinds[1]}; {advice}")


def _unary(flow: Flow, node: ast.UnaryOp) -> Value:
    if isinstance(node.op, ast.Not):
        return flow.negation(condition(flow, node.operand))
    value = unwrap(flow, evaluate(flow, node.operand), TypeError)
    if result := container_methods.unary(flow, type(node.op).__name__, value):
        return result
    if isinstance(value, Time) and not isinstance(node.op, ast.Invert):
        return datetimes.unary(flow, value, lambda it: _arithmetic_unary(flow, node, it))

    def of(number: Value) -> Value:
        return numpy_values.unary(flow, number, lambda it: _arithmetic_unary(flow, node, numbers.number(flow, it)))

    if not ndarrays.is_array(value):
        return of(value)
    is_not = isinstance(node.op, ast.Invert)
    return ndarrays.mapped(
        flow, [ndarrays.grid(flow, value)], lambda it: flow.negation(it) if is_not and isinstance(it, Bool) else of(it)
    )


def _arithmetic_unary(flow: Flow, node: ast.UnaryOp, value: Value) -> Value:
    if isinstance(node.op, ast.Invert):
        return integers.binary(flow, "Sub", integer(-1, is_literal=True), numbers.as_int(flow, value))
    return (
        numbers.for_each_type(flow, value, lambda it: numbers.negative(flow, it))
        if isinstance(node.op, ast.USub)
        else value
    )


def _short_circuit(flow: Flow, is_and: bool, nodes: list[ast.expr]) -> Value:
    first = evaluate(flow, nodes[0])
    if len(nodes) == 1:
        return first
    is_true = comparisons.truth(flow, first)
    if is_and:
        return flow.branch(is_true, lambda: _short_circuit(flow, is_and, nodes[1:]), lambda: first)
    kept = first.value if isinstance(first, Maybe) else first
    return flow.branch(is_true, lambda: kept, lambda: _short_circuit(flow, is_and, nodes[1:]))


def _comparison_chain(flow: Flow, left: Value, links: list[tuple[ast.cmpop, ast.expr]]) -> Value:
    """Compiles a chain such as `a < b <= c`, which evaluates each operand once and short-circuits."""
    (op, node), key = links[0], flow.pin(left)
    if isinstance(op, ast.In | ast.NotIn) and isinstance(node, ast.Set) and len(links) == 1:
        node = ast.copy_location(ast.Tuple(node.elts, ast.Load()), node)
    right = evaluate(flow, node)
    left, name = flow.unpin(key), type(op).__name__
    if name not in ("Is", "IsNot", "In", "NotIn") and (ndarrays.is_array(left) or ndarrays.is_array(right)):
        result = ndarrays.compare(flow, name, left, right)
        return comparisons.truth(flow, result) if links[1:] else result
    holds = comparisons.compare(flow, name, left, right)
    return flow.branch(holds, lambda: _comparison_chain(flow, right, links[1:]), lambda: FALSE) if links[1:] else holds


def _arithmetic(flow: Flow, node: ast.BinOp) -> Value:
    """Compiles a binary operator, as a mask if it is one.

    After a failed attempt at that, the operands are compiled again. Failures are remembered, or each level of nesting
    would double the time.
    """
    outer, may_be_mask = flow.unmasked, isinstance(node.op, ast.BitAnd | ast.Mod)
    try:
        if may_be_mask and node not in (outer or ()):
            flow.unmasked = failed = set() if outer is None else outer
            if masked := _masked_arithmetic(flow, node):
                return masked
            failed.add(node)
        return binary(flow, type(node.op).__name__, *evaluate_all(flow, [node.left, node.right]))
    finally:
        flow.unmasked = outer


def _masked_arithmetic(flow: Flow, node: ast.BinOp) -> Value | None:
    """Compiles an expression such as `(h * 31 + x) & MASK` or `... % 2**k` in wrapping arithmetic.

    Only the lower 64 bits of the masked operand matter, so it cannot overflow. Returns None for any other expression.
    """
    if (
        isinstance(node.op, ast.BitAnd)
        and isinstance(node.left, ast.Constant | ast.Name)
        and isinstance(node.right, ast.BinOp)
    ):
        node = ast.BinOp(node.right, node.op, node.left)
    if not isinstance(node.left, ast.BinOp | ast.UnaryOp):
        return None
    simple = ast.Constant | ast.Name | ast.Attribute | ast.BinOp | ast.operator | ast.Load
    if not all(isinstance(it, simple) for it in ast.walk(node.right)):
        return None
    if any(isinstance(it, ast.NamedExpr) for it in ast.walk(node.left)):
        return None
    found: list[Value] = []
    flow.dry_run(lambda: found.append(evaluate(flow, node.right)))
    if not found or not isinstance(found[0], Int) or found[0].known is None or found[0].numpy:
        return None
    mask = found[0].known - isinstance(node.op, ast.Mod)
    if not 0 <= mask <= U64.hi or isinstance(node.op, ast.Mod) and (mask + 1).bit_count() != 1:
        return None
    bits = flow.attempt(lambda: it if isinstance(it := _lower_bits(flow, node.left), Int) and not it.numpy else None)
    if not isinstance(bits, Int):
        return None
    # The mask may be a property with side effects, so it is evaluated for real too.
    evaluate(flow, node.right)
    return integers.binary(flow, "BitAnd", bits, integer(mask))


def _lower_bits(flow: Flow, node: ast.expr) -> Value:
    """Compiles an expression modulo 2**64. Returns `NONE` if an operand of its arithmetic is not an integer."""
    if isinstance(node, ast.UnaryOp) and isinstance(node.op, ast.Invert):
        return _lower_bits(flow, ast.BinOp(ast.copy_location(ast.Constant(-1), node), ast.Sub(), node.operand))
    if not isinstance(node, ast.BinOp):
        return evaluate(flow, node)
    name = type(node.op).__name__
    by = evaluate(flow, node.right) if name == "LShift" and isinstance(node.right, ast.Constant | ast.Name) else NONE
    is_shift = isinstance(by, Int) and 0 <= by.lo and by.hi < 64
    if name not in ("Add", "Sub", "Mult", "BitAnd", "BitOr", "BitXor") and not is_shift:
        return evaluate(flow, node)
    a, b = _lower_bits(flow, node.left), _lower_bits(flow, node.right)
    if numpy_type(a) or numpy_type(b):
        return NONE
    if not isinstance(a, Bool) or not isinstance(b, Bool):
        a, b = (numbers.number(flow, it) if numbers.is_number(it) else it for it in (a, b))
    return integers.wrapping_binary(flow, name, a, b) if isinstance(a, Int) and isinstance(b, Int) else NONE
