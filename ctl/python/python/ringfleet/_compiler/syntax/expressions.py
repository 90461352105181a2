"""Compiles expressions to abstract values."""

from __future__ import annotations

import ast
import inspect
from collections.abc import Callable, Sequence
from types import FunctionType, ModuleType
from typing import Any

from ..._layouts.types import U64, RecordType
from ..core import comparisons, constants, integers, numbers, operators, places, sequences, subscripts, user_classes
from ..core.flow import Flow, Key, Label
from ..core.optionals import unwrap
from ..core.values import (
    CTX,
    FALSE,
    NONE,
    TRUE,
    UNBOUND,
    Bool,
    EnumMember,
    Int,
    Items,
    Lazy,
    Maybe,
    Ref,
    Static,
    Value,
    as_bool,
    integer,
    kind_name,
    numpy_type,
)
from . import calls, chains, generators, objects, statements

_TUPLE_DEPTH_MAX = 6
_UNSUPPORTED: dict[type, str] = {
    ast.GeneratorExp: "a generator can only be passed to sum, min, max, any, all, list or sorted; write a list comprehension",
    ast.Yield: "`yield` has no value here; write it as a statement of its own",
    ast.Await: "a handler cannot wait; send a message, and handle the answer in another handler",
}


def attribute_owner(flow: Flow, value: Value, name: str) -> Value:
    """Unwraps a value whose attribute is read. None has a few of its own, such as `__str__`."""
    return unwrap(flow, value, None if hasattr(None, name) else AttributeError)


def evaluate(flow: Flow, node: ast.expr) -> Value:
    """Compiles an expression whose value may be kept. Iterators are refused, because they have no memory."""
    with flow.at(node):
        value = _evaluate(flow, node)
        is_iterator = isinstance(value, Lazy) and value.kind not in ("range", "function", "lambda", "slice")
        if is_iterator and not flow.frame.is_prelude and not flow.type_of(value).may_be_kept:
            flow.refuse(f"the result of `{kind_name(value)}` can only be iterated; write it in the `for` statement")
        return value


def iterable(flow: Flow, node: ast.expr) -> Value:
    """Compiles an expression that is iterated once or is a key function, so it may be an iterator or a method."""
    with flow.at(node):
        if isinstance(node, ast.GeneratorExp):
            return generators.generator(flow, node)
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
            return constants.lift(flow, node.value)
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
            return subscripts.subscript(flow, *evaluate_all(flow, [node.value, node.slice]))
        case ast.Tuple():
            parts = Items(tuple(evaluate_all(flow, node.elts)))
            if _depth(parts) > _TUPLE_DEPTH_MAX:
                flow.refuse(
                    f"tuples are nested more than {_TUPLE_DEPTH_MAX} deep; use records, or a list with a capacity"
                )
            return places.frozen(parts)
        case ast.List():
            return Items(tuple(evaluate_all(flow, node.elts)), "list")
        case ast.ListComp():
            return sequences.to_list(flow, generators.generator(flow, node))
        case ast.BinOp():
            return _arithmetic(flow, node)
        case ast.UnaryOp(op=ast.Not()):
            return flow.negation(condition(flow, node.operand))
        case ast.UnaryOp():
            return operators.unary(flow, type(node.op).__name__, evaluate(flow, node.operand))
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
    if compile_ := flow.library.first(lambda row: row.syntax.get(type(node))):
        return compile_(flow, node)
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
        return constants.lift(flow, flow.frame.outer_value(name))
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
    value = attribute_owner(flow, value, name)
    if own := flow.type_of(value).attribute(flow, value, name):
        return own
    match value:
        case Ref(ty=RecordType() as ty) if type(ty) is RecordType and name in ty.fields:
            return places.read(flow, value, name)
        case Items() if name in value.FIELDS:
            return value.parts[value.FIELDS.index(name)]
        case Ref(ty=RecordType() as ty):
            owner: Any = ty.cls
        case EnumMember() if name in ("name", "value"):
            return constants.map_member(flow, value, lambda it: getattr(it, name))
        case EnumMember():
            owner = value.ty.cls
        case Static(obj=ModuleType() | type()) if hasattr(value.obj, name):
            return constants.lift(flow, getattr(value.obj, name))
        case Static() if value != CTX and is_data_attribute(value.obj, name):
            return constants.lift(flow, getattr(value.obj, name))
        case Static() if user_classes.class_of(value):
            owner = type(value.obj)
        case _:
            advice = f"write `ctx.{name}()`" if value == CTX else "read a record's field, or a constant of the module"
            flow.refuse(f"{kind_name(value)} has no attribute `{name}` that a handler can read; {advice}")
    return class_attribute(flow, value, owner, name, inspect.getattr_static(owner, name, UNBOUND))


def class_attribute(flow: Flow, value: Value, owner: type, name: str, found: object) -> Value:
    """Compiles a read of `found`, which the value's class has under this name: a property or a constant."""
    if isinstance(found, property) and isinstance(found.fget, FunctionType):
        return flow.inline(found.fget, [value])
    if found is UNBOUND or hasattr(found, "__get__"):
        advice = "declare it in the class, with its type" if found is UNBOUND else "call it"
        flow.refuse(f"`{name}` is not a field of {owner.__name__}; {advice}")
    return constants.lift(flow, found)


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
    if result := flow.library.first(lambda row: row.compare(flow, name, left, right)):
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
        return operators.binary(flow, type(node.op).__name__, *evaluate_all(flow, [node.left, node.right]))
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
