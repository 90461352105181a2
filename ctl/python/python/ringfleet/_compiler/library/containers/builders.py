"""Makes, copies and stores dicts, sets and deques. `container_methods` has what is done with them.

A new container takes its types and capacity from what is put into it. An empty one is a `Fresh` constant, until an
annotation or the place where it is stored gives it a type.
"""

from __future__ import annotations

import ast
import functools
import operator
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from typing import Any, TypeAlias, TypeGuard, cast

from ...._layouts.checks import checked, zero
from ...._layouts.composites import (
    DATETIME,
    DICTS,
    TIMEDELTA,
    UNSTEADY,
    DictType,
    KeyedType,
    SetType,
    class_of,
    dict_type,
    set_type,
)
from ...._layouts.containers import fits, maker
from ...._layouts.types import (
    BOOL,
    CAPACITY_MAX,
    I64,
    USIZE,
    DequeType,
    FieldError,
    FloatType,
    IntType,
    Layout,
    ListType,
    describe,
    encode,
    within,
)
from ...core import aliases, constants, defaults, integers, numbers, packing, places, sequences, subscripts
from ...core.flow import Flow
from ...core.frames import Consumer
from ...core.integers import ONE
from ...core.ir import Const, Local, Operand, zeroes
from ...core.optionals import unwrap
from ...core.table import among
from ...core.values import (
    NONE,
    Float,
    Fresh,
    Int,
    Items,
    Lazy,
    Maybe,
    Ref,
    Root,
    RootKind,
    Static,
    Value,
    boolean,
    kind_name,
    refs,
    text,
)
from ...syntax import expressions, generators, statements
from . import keyed, prelude_containers

Container: TypeAlias = KeyedType | DequeType
_CLASSES = (*DICTS, set, frozenset, deque)
_NOTHING = Items(())


def kind(value: Value) -> type | None:
    """Returns the class of a container in memory or of a constant one, or None for any other value."""
    if isinstance(value, Ref):
        return value.ty.cls if isinstance(value.ty, KeyedType) else deque if is_deque(value) else None
    return class_of(value.obj) if isinstance(value, Static) and isinstance(value.obj, _CLASSES) else None


def is_deque(value: Value) -> bool:
    return isinstance(value, Ref) and isinstance(value.ty, DequeType)


def is_dict(value: Value) -> TypeGuard[Ref]:
    """Returns whether the value is a dict in memory."""
    return isinstance(value, Ref) and isinstance(value.ty, DictType)


def _is_set(value: Value) -> bool:
    return isinstance(value, Ref) and isinstance(value.ty, SetType)


def capacity_advice(container: Any) -> str:
    """Returns the annotated assignment that makes a container like this one, which can be changed."""
    cls = class_of(container)
    if cls is deque and container.maxlen is not None:
        return f"give the variable its type, as in `items: deque[float] = deque(maxlen={container.maxlen})`"
    types_ = "int" if cls in (set, frozenset, deque, Counter) else "int, int"
    annotation = f"rf.Bounded[{'set' if cls is frozenset else cls.__name__}[{types_}], 8]"
    return f"give the variable its types and a capacity, as in `found: {annotation} = ...`"


def held(flow: Flow, value: Fresh) -> Value:
    """Returns a new constant container as a variable without an annotation holds it."""
    if flow.frame.is_prelude:
        return value
    if not value.obj:
        flow.refuse(f"an empty {kind_name(value)} has no type; {capacity_advice(value.obj)}")
    return Static(value.obj)


def is_new(flow: Flow, value: Value) -> bool:
    """Returns whether the value is a container to which nothing else refers."""
    if not isinstance(value, Ref):
        return isinstance(value, Fresh)
    is_named = any(it.root is value.root for other in flow.variables.values() for it in refs(other))
    is_whole = value.root.kind == "local" and not (value.steps or value.aliases or value.root.is_popped)
    return bool(kind(value)) and is_whole and not is_named


def example(value: Value) -> Any:
    """Returns a Python container with the class, `maxlen` and factory of the value."""
    return value.obj if isinstance(value, Static) else zero(cast(Ref, value).ty)


def _empty(flow: Flow, ty: Container) -> Ref:
    return Ref(Root(flow.assign(Local(ty), {"Use": zeroes(ty)}), "local"), (), ty)


def converted(flow: Flow, value: Value, ty: Layout, into: RootKind) -> Operand | None:
    """Returns a container as an operand of this type. It must behave alike, as in CPython it would stay what it is."""
    if not isinstance(ty, Container):
        return None
    if not kind(value) or not fits(ty, example(value)):
        advice = f"make it with `{maker(ty)}`"
        if isinstance(ty, DequeType) and kind(value) is deque and (maxlen := example(value).maxlen):
            advice += f", or write rf.Fixed[deque[{describe(ty.element)}], {maxlen}] as the type"
        flow.refuse(f"this {kind_name(value)} cannot be stored as {describe(ty)}; {advice}")
    if isinstance(value, Static):
        if not isinstance(value, Fresh):
            aliases.record_sharing(flow, ty, into)
        return _constant(flow, value.obj, ty)
    assert isinstance(value, Ref)
    aliases.before_store(flow, value, into)
    if value.ty == ty:
        return places.operand_of(flow, value)
    aliases.before_store(flow, replace(value, ty=ty), into)
    return _copied(flow, value, ty).root.local


def _constant(flow: Flow, container: Any, ty: Container) -> Const:
    try:
        stored = checked(ty, container, "the container")
    except (TypeError, OverflowError, ValueError) as error:
        flow.refuse(f"{error}; change the constant, or the annotation")
    before, after = (sorted(map(repr, it.items() if isinstance(it, dict) else it)) for it in (container, stored))
    if ty.is_plain and before != after:
        flow.refuse(f"{describe(ty)} would change the type of a number in this constant; write each as its type")
    return Const(ty, encode(ty, stored))


def _copied(flow: Flow, source: Ref, ty: Container) -> Ref:
    """Emits a loop that copies a container into a new one. Its keys stay distinct and in order, so none is searched."""
    result = _empty(flow, ty)
    old, new = keyed.vector(source), keyed.vector(result)

    def copy(at: Int) -> None:
        item = places.read(flow, old, at)
        stored = places.converted(flow, item, cast(ListType, new.ty).element, is_plain=ty.is_plain)
        places.list_op(flow, new, "Insert", integers.operand(flow, at, USIZE), stored)

    size = sequences.length(flow, old)
    sequences.counted_loop(flow, lambda: size, size.hi, copy)
    return result


def copy_of(flow: Flow, value: Value, /, *, is_deep: bool = False) -> Value:
    """Compiles `value.copy()`, or `copy.deepcopy` of a constant."""
    if isinstance(value, Ref):
        # Objects inside stay what they are, so only the container itself becomes an ordinary one.
        ty = cast(Container, places.variable_type(value.ty))
        return _copied(flow, value, ty if _is_flat(value.ty) else replace(cast(Container, value.ty), is_plain=True))
    constant = cast(Static, value).obj
    inner = constant.values() if isinstance(constant, dict) else constant
    return Fresh(constant) if is_deep or all(type(it).__hash__ for it in inner) else value


def _is_flat(ty: Layout) -> bool:
    """Returns whether a container holds only immutable values."""
    element = ty.vector.element if isinstance(ty, KeyedType) else cast(DequeType, ty).element
    return not any(packing.is_mutable(it) for it in within(element))


def in_memory(flow: Flow, value: Value) -> Ref:
    """Returns a container as a reference. A constant one gets memory that cannot be changed."""
    if isinstance(value, Ref):
        return value
    container, cls = cast(Static, value).obj, cast(type, kind(value))
    items = [constants.lift(flow, it) for it in (container.items() if isinstance(container, dict) else container)]
    placeholder = [Items((ONE, ONE)) if cls in DICTS else ONE]
    ty = _inferred(flow, cls, items or placeholder, max(1, len(items)), container)
    constant = _constant(flow, container, ty)
    return Ref(Root(flow.assign(Local(ty), {"Use": constant}), "constant"), (), ty)


def _inferred(flow: Flow, cls: type, items: Sequence[Value], capacity: int, like: Any) -> Container:
    """Returns the type of a container of these items, with the `maxlen` or factory of the container `like`."""

    def common(values: Sequence[Value]) -> Layout:
        if (ty := packing.common_type(values)) is None:
            flow.refuse(
                f"a {cls.__name__} cannot hold {kind_name(values[-1])} here; give what it holds one type, such as "
                "float or a record, or annotate an empty one and fill it in a loop"
            )
        return ty

    maxlen = getattr(like, "maxlen", None)
    if maxlen is None and capacity > CAPACITY_MAX:
        flow.refuse(f"this {cls.__name__} has no known bound; loop over a list, or over a range with a constant end")
    if cls is deque:
        return DequeType(common(items), maxlen or capacity, False, is_plain=True, has_maxlen=maxlen is not None)
    try:
        if cls not in DICTS:
            return set_type(common(items), capacity, is_plain=True)
        keys, values = zip(*(cast(Items, it).parts for it in items), strict=True)
        factory = getattr(like, "default_factory", None)
        return dict_type(cls, common(keys), common(values), capacity, factory, is_plain=True)
    except FieldError as error:
        flow.refuse(error.cause)


@contextmanager
def _unobserved(flow: Flow) -> Iterator[None]:
    """Leaves changes out of the count of effects, for a container that the program does not have yet."""
    before = flow.effects
    yield
    flow.effects = before


def gathered(flow: Flow, like: Any, sources: Sequence[Value], *, counts: bool = False) -> Value:
    """Returns a new container, like the empty one `like`, of the items of these iterables.

    The items of a dict are pairs, unless it `counts` them.
    """
    cls, keys = class_of(like), [flow.pin(it) for it in sources]

    def produce(key: Any, add: Consumer) -> None:
        def each(item: Value) -> None:
            if cls in DICTS:
                item = Items((item, ONE) if counts else tuple(statements.unpacked(flow, item, 2)))
            add(item)

        sequences.iterate(flow, flow.usable(flow.variables[key]), each)

    def add(item: Value) -> None:
        with _unobserved(flow):
            if cls is deque:
                keyed.push(flow, result, item)
            elif cls not in DICTS:
                keyed.add(flow, result, item)
            elif counts:
                at, count = keyed.find_for_reading(flow, result, key := cast(Items, item).parts[0])
                keyed.put(flow, result, key, numbers.binary(flow, "Add", count, ONE), at)
            else:
                keyed.put(flow, result, *cast(Items, item).parts, may_move=False)  # type: ignore[arg-type]

    surveys = [sequences.survey(flow, functools.partial(produce, key)) for key in keys]
    found = [item for items, _ in surveys for item in items]
    if found:
        ty = _inferred(flow, cls, found, max(1, sum(most for _, most in surveys)), like)
        result = _empty(flow, ty)
    for key in keys:
        produce(key, add)
        flow.unpin(key)
    if not found:
        return Fresh(like)
    return replace(result, ty=replace(ty, is_inferred=getattr(like, "maxlen", None) is None))


def entries(flow: Flow, value: Value, /) -> Value:
    """Returns the pairs of a dict, and any other value unchanged."""
    if kind(value := unwrap(flow, value, TypeError)) not in DICTS:
        return value
    if isinstance(value, Static):
        return constants.lift(flow, tuple(value.obj.items()))
    return Lazy("dict_items", (value,))


def members(flow: Flow, value: Value, /) -> Value:
    """Returns an iterable for a caller whose result does not depend on the order, so that it may come from a set."""
    value = unwrap(flow, value, TypeError)
    if isinstance(value, Static) and kind(value) in (set, frozenset):
        return constants.lift(flow, tuple(sorted(value.obj, key=repr)))
    if _is_set(value):
        return Lazy("dict_keys", (value,))
    if not is_over_set(value):
        return value
    assert isinstance(value, Lazy)
    # All items are computed, so that one that raises faults in whatever order CPython would come to it.
    before, items = flow.effects, replace(value, parts=(members(flow, value.parts[0]),))
    with flow.uncaught():
        found = sequences.collect(
            flow, lambda add: sequences.iterate(flow, items, lambda it: add(packing.keeping_none(it)))
        )
    if flow.effects != before or any(isinstance(it, ast.NamedExpr) for it in ast.walk(value.code.node)):
        flow.refuse(keyed.ORDER)
    return found


def is_over_set(value: Value) -> bool:
    return isinstance(value, Lazy) and value.kind == "generator" and _is_set(value.parts[0])


def in_any_order(flow: Flow, function: object, arguments: list[Value], keywords: dict[str, Value]) -> list[Value]:
    """Returns the arguments of a builtin, with a set made iterable if the builtin's result cannot show its order."""
    is_reduction = any(function is it for it in (sorted, min, max, sum, any, all))
    if not is_reduction or not arguments or not (_is_set(arguments[0]) or is_over_set(arguments[0])):
        return arguments
    items = members(flow, arguments[0])
    ty = cast(SetType, cast(Ref, arguments[0]).ty).key if _is_set(arguments[0]) else None
    ty = ty or (cast(ListType, items.ty).element if isinstance(items, Ref) else I64)
    if function is sum:
        starts = [*arguments[1:], *keywords.values()]
        shows_order = not (isinstance(ty, IntType) or ty in (BOOL, TIMEDELTA)) or any(
            not isinstance(it, Int) and kind_name(it) != "timedelta" for it in starts
        )
    else:
        # Equal values that can be told apart, such as 0.0 and -0.0, would stay in the set's order.
        has_ties = is_over_set(arguments[0]) and any(isinstance(it, FloatType) or it == DATETIME for it in within(ty))
        shows_order = function not in (any, all) and (has_ties or keywords.get("key", NONE) != NONE)
    if shows_order:
        flow.refuse(keyed.ORDER)
    return [items, *arguments[1:]]


def display(flow: Flow, node: ast.Dict | ast.Set | ast.DictComp | ast.SetComp) -> Value:
    """Compiles a display or comprehension in braces."""
    if isinstance(node, ast.Set):
        return gathered(flow, set(), [Items(tuple(expressions.evaluate_all(flow, node.elts)))])
    if isinstance(node, ast.Dict):
        if None in node.keys:
            flow.refuse("`**` cannot unpack a dict; write `a | b`")
        parts = expressions.evaluate_all(flow, [it for pair in zip(node.keys, node.values, strict=True) for it in pair])
        return gathered(flow, {}, [Items(tuple(map(Items, zip(parts[::2], parts[1::2], strict=True))))])
    item = (
        node.elt
        if isinstance(node, ast.SetComp)
        else ast.copy_location(ast.List([node.key, node.value], ast.Load()), node)
    )
    items = generators.generator(flow, ast.copy_location(ast.GeneratorExp(item, node.generators), node))
    return _set(flow, items) if isinstance(node, ast.SetComp) else gathered(flow, {}, [items])


def _set(flow: Flow, items: Value = _NOTHING, /) -> Value:
    return gathered(flow, set(), [members(flow, items)])


def _dict(like: Any, flow: Flow, items: Value = _NOTHING, /, **more: Value) -> Value:
    named = Items(tuple(Items((text(name), value)) for name, value in more.items()))
    return gathered(flow, like, [entries(flow, items), named])


def _counter(flow: Flow, items: Value = _NOTHING, /, **more: Value) -> Value:
    items = _NOTHING if items == NONE else items
    has_counts = kind(items.value if isinstance(items, Maybe) else items) in DICTS
    if isinstance(items, Maybe):
        items = flow.inline(prelude_containers.if_present, [items, boolean(has_counts)])
    if more and items != _NOTHING:
        flow.refuse("a Counter takes items or keywords, not both; call `update` with the others")
    if more or has_counts:
        return _dict(Counter(), flow, items, **more)
    return gathered(flow, Counter(), [items], counts=True)


def _defaultdict(flow: Flow, factory: Value, items: Value = _NOTHING, /, **more: Value) -> Value:
    make = _factory(flow, factory)
    try:
        is_constant = defaults.makes_a_constant(make)
    except TypeError as error:
        flow.refuse(f"the factory fails: {error}; write a lambda without parameters")
    if not is_constant:
        flow.refuse(f"{UNSTEADY}; use a dict and `setdefault`")
    return _dict(defaultdict(make), flow, items, **more)


def _factory(flow: Flow, value: Value) -> Callable[[], Any]:
    """Returns a defaultdict's factory as a Python function, which the compiler calls to learn its value."""
    if isinstance(value, Static) and callable(value.obj):
        return cast(Callable[[], Any], value.obj)
    if isinstance(value, Lazy) and value.kind == "lambda":
        node, frame = value.code
        used = {it.id for it in ast.walk(node) if isinstance(it, ast.Name)}
        if not any(frame.owner(name) for name in used):
            with suppress(LookupError):
                names = {name: frame.outer_value(name) for name in used}
                return cast(Callable[[], Any], eval(compile(ast.Expression(node), frame.source.file, "eval"), names))
    flow.refuse("a defaultdict's factory is a class, or a lambda that uses only constants; use a dict and `setdefault`")


def _deque(flow: Flow, iterable: Value = _NOTHING, maxlen: Value = NONE) -> Value:
    bound = None if maxlen == NONE else numbers.as_int(flow, maxlen).known
    if maxlen != NONE and not 1 <= (bound or 0) <= CAPACITY_MAX:
        flow.refuse(f"`maxlen` is a constant from 1 to {CAPACITY_MAX}; for another bound, call `popleft` in a loop")
    return gathered(flow, deque(maxlen=bound), [iterable])


def _fromkeys(cls: type, flow: Flow, keys: Value, value: Value = NONE, /) -> Value:
    return flow.inline(prelude_containers.fromkeys, [Fresh(cls()), keys, value])


def _merged(flow: Flow, like: Value, *sources: Value) -> Value:
    empty = example(like).copy()
    empty.clear()
    return gathered(flow, empty, sources)


def _itemgetter(flow: Flow, *indices: Value) -> Value:
    known = [getattr(it, "known", None) for it in indices]
    if not known or None in known or any(isinstance(it, Float) for it in indices):
        flow.refuse("`itemgetter` takes constants; write a lambda")
    return Static(operator.itemgetter(*known))


def _get_items(getter: Any, flow: Flow, value: Value, /) -> Value:
    found = [subscripts.subscript(flow, value, constants.lift(flow, it)) for it in getter.__reduce__()[1]]
    return found[0] if len(found) == 1 else Items(tuple(found))


def _next(flow: Flow, items: Value, default: Value | None = None, /) -> Value:
    if not isinstance(items, Lazy) or items.kind in ("range", "lambda", "function", "method", *keyed.VIEWS):
        flow.refuse("`next` takes a new iterator; write `next(iter(items))`, or a generator in its parentheses")
    items = items.parts[0] if items.kind == "iter" else items
    if default is None:
        return flow.inline(prelude_containers.first, [items])
    return flow.inline(prelude_containers.first_or, [items, default])


_FUNCTIONS: dict[Any, Callable[..., Value]] = {
    dict: functools.partial(_dict, {}),
    OrderedDict: functools.partial(_dict, OrderedDict()),
    Counter: _counter,
    defaultdict: _defaultdict,
    deque: _deque,
    set: _set,
    dict.fromkeys: functools.partial(_fromkeys, dict),
    OrderedDict.fromkeys: functools.partial(_fromkeys, OrderedDict),
    operator.itemgetter: _itemgetter,
    iter: lambda flow, items, /: Lazy("iter", (items,)),
    next: _next,
    prelude_containers.entries: entries,
    prelude_containers.members: members,
    prelude_containers.merged: _merged,
    prelude_containers.snapshot: lambda flow, it: it if kind_name(it) == "generator" else sequences.to_list(flow, it),
}


def find(it: object) -> Callable[..., Value] | None:
    """Returns the function that compiles a call of this class or function, or None. Each takes iterators."""
    if type(it) is operator.itemgetter:
        return functools.partial(_get_items, it)
    return among(_FUNCTIONS)(it)
