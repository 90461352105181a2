"""Alias analysis: refuses programs that could tell CPython's shared objects from the copies of compiled code.

CPython stores references, and compiled code stores values. A variable that names a record or list refers to its memory,
but gets a copy when that memory is about to be overwritten, and storing an object copies it too. Each such copy carries
an `Alias`. The copy may not be mutated, and may not be read once the original may have been mutated.

The state outlives a handler, so there the analysis goes by type: a class is refused if it both mutates objects of a
type in place and stores an object of that type twice.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING, cast

from ..._layouts.types import Layout, ListType, RecordType, describe, within
from . import places, shared_lists
from .frames import refusal
from .values import TRUE, Alias, Int, Path, Ref, Root, RootKind, Value, kind_name, map_refs, refs

if TYPE_CHECKING:
    from .flow import ClassFacts, Flow


def _has_prefix(path: Path, start: Path) -> bool:
    return path[: len(start)] == start


def _overlap(a: Path, b: Path) -> bool:
    return _has_prefix(a, b) or _has_prefix(b, a)


def _type_at(ty: Layout, path: Path) -> Layout:
    for step in path:
        ty = ty.element if isinstance(ty, ListType) else cast(RecordType, ty).fields[str(step)]
    return ty


def _update_refs(flow: Flow, change: Callable[[Ref], Value]) -> None:
    """Applies `change` to every reference in every variable."""
    for key, value in flow.variables.items():
        if (changed := map_refs(value, change)) != value:
            flow.variables[key] = changed


def aliases_within(ref: Ref) -> frozenset[Alias]:
    """Returns the aliases that concern the referenced object, with paths relative to that object."""
    return frozenset(replace(it, path=it.path[len(ref.path) :]) for it in ref.aliases if _overlap(it.path, ref.path))


def aliases_of_copy(ref: Ref) -> frozenset[Alias]:
    """Returns the aliases of a new copy of the object: those that it had, and the original."""
    return aliases_within(ref) | {Alias((), ref.ty, ref.root.kind, source=ref.path)}


def check_read(flow: Flow, ref: Ref, *more: str | None) -> None:
    """Refuses to read the object, or its part `more`, if an alias of it may have been mutated."""
    shared_lists.check_read(flow, ref, *more)
    if any(it.is_stale and _overlap(it.path, ref.path + more) for it in ref.aliases):
        flow.refuse(
            f"this {kind_name(ref)} may be the same object as one that has been changed since; "
            "read it before that change, or take a `copy.deepcopy(...)` of it first"
        )


def _may_be_in_local(flow: Flow, ref: Ref) -> bool:
    """Returns whether a live local list or record may hold a copy of this object."""
    roots = {it.root for value in (ref, *flow.variables.values()) for it in refs(value) if it.root.kind == "local"}
    return any(ref.ty in within(root.local.ty) and (root.is_popped or root.local.ty != ref.ty) for root in roots)


def before_mutation(flow: Flow, ref: Ref) -> None:
    """Call this before a field or an element of the object is set.

    It refuses the mutation if CPython would show it through an alias, and marks the copies that it outdates as stale.
    """
    if ref.root.kind in ("message", "constant"):
        what = "a message" if ref.root.kind == "message" else "a constant or a table's row"
        flow.refuse(f"{what} cannot be changed; change a `copy.deepcopy(...)` of it, or use `dataclasses.replace`")
    is_inner = bool(ref.steps) or ref.root.is_popped
    may_be_shared = is_inner and flow.type_key(ref.ty) in flow.variables
    if any(_has_prefix(ref.path, it.path) for it in ref.aliases) or may_be_shared and _may_be_in_local(flow, ref):
        flow.refuse(
            f"this {kind_name(ref)} may also be stored elsewhere, where CPython would change it too; "
            "change it through the field that holds it, or store a `copy.deepcopy(...)` of it"
        )
    shared_lists.on_mutation(flow, ref)
    flow.effects += 1
    if is_inner:
        flow.facts.changed.setdefault(ref.ty, flow.positions())

    def stale(other: Ref) -> Ref:
        hit = {it for it in other.aliases if (may_be_shared or it.other == ref.root.kind) and ref.ty in within(it.ty)}
        return replace(other, aliases=other.aliases | {replace(it, is_stale=True) for it in hit}) if hit else other

    _update_refs(flow, stale)


def before_overwrite(flow: Flow, root: Root, steps: tuple[str | Int, ...], *, is_popped: bool = False) -> None:
    """Call this before another object is stored at this place.

    In CPython, variables that refer into the place keep the old object, so each of them gets a copy now. `is_popped`
    says that the old object is also returned to the program.
    """

    def may_alias(a: str | Int, b: str | Int) -> bool:
        return a.lo <= b.hi and b.lo <= a.hi if isinstance(a, Int) and isinstance(b, Int) else a == b

    def detach(ref: Ref) -> Ref:
        if ref.root is not root or len(ref.steps) < len(steps) or not all(map(may_alias, ref.steps, steps)):
            return ref
        taken = {Alias((), ref.ty, "local")} if is_popped else set()
        taken.add(Alias((), ref.ty, ref.root.kind))
        return Ref(Root(places.copy_of(flow, ref), "local"), (), ref.ty, aliases_within(ref) | taken)

    _update_refs(flow, detach)


def record_sharing(flow: Flow, ty: Layout, into: RootKind) -> None:
    """Records that an object of this type is stored a second time, in memory of the kind `into`.

    For the state, the fact holds for the whole class. Otherwise it is kept as a pseudo-variable, so that it holds only
    on the paths from here.
    """
    for part in within(ty):
        if into == "state":
            flow.facts.shared.setdefault(part, flow.positions())
        elif isinstance(part, ListType | RecordType):
            flow.variables[flow.type_key(part)] = TRUE


def before_store(flow: Flow, ref: Ref, into: RootKind) -> None:
    """Call this before the object is stored in memory of the kind `into`, which makes that memory an alias."""
    if ref.root.kind in ("state", "constant") or any(_has_prefix(ref.path, it.path) for it in ref.aliases):
        record_sharing(flow, ref.ty, into)
    # An alias of a part concerns only that part.
    for it in ref.aliases:
        if _has_prefix(it.path, ref.path) and it.path != ref.path:
            record_sharing(flow, _type_at(ref.ty, it.path[len(ref.path) :]), into)
    # The object may be, or contain, one that was shared earlier on this path.
    for part in list(within(ref.ty))[not ref.steps and not ref.root.is_popped :]:
        if ref.root.kind == "local" and flow.type_key(part) in flow.variables:
            record_sharing(flow, part, into)
    may_be_copy = any(it.other == "local" and _overlap(it.path, ref.path) for it in ref.aliases)

    def mark(other: Ref) -> Ref:
        # Copies of the stored object now alias the destination as well.
        more = {replace(it, other=into) for it in other.aliases if it.other == ref.root.kind != "state"}
        if other.root is ref.root and ref.root.kind in ("local", "message"):
            more.add(Alias(ref.path, ref.ty, into))
        elif may_be_copy and other.root.kind == "local" and not other.steps and other.ty in within(ref.ty):
            # The stored object may be a copy of `other`.
            more.add(Alias((), other.ty, into))
        return replace(other, aliases=other.aliases | more) if more else other

    _update_refs(flow, mark)


def before_conversion(flow: Flow, ref: Ref, ty: ListType, into: RootKind) -> None:
    """Call this after `before_store` if the object gets the type `ty` there, by which its mutations will be known."""
    before_store(flow, replace(ref, ty=ty), into)

    def mark(other: Ref) -> Ref:
        more = {replace(it, ty=ty) for it in other.aliases if it.ty == ref.ty and it.other == into}
        return replace(other, aliases=other.aliases | more) if more else other

    _update_refs(flow, mark)


def before_list_copy(flow: Flow, ref: Ref, into: RootKind) -> None:
    """Call this before a list is assigned to a record's field.

    `shared_lists.py` follows the list itself. The records in it become aliases, and so do inner lists that a local list
    has taken from elsewhere.
    """
    ty: Layout = ref.ty
    steps = ref.steps
    while isinstance(ty, ListType):
        steps, ty = (*steps, Int(None, 0, ty.capacity - 1)), ty.element
        if isinstance(ty, ListType) and ref.root.kind == "local" and flow.type_key(ty) in flow.variables:
            record_sharing(flow, ty, into)
    if isinstance(ty, RecordType):
        before_store(flow, replace(ref, steps=steps, ty=ty), into)


def check_class(facts: ClassFacts) -> None:
    """Refuses the class if its handlers both mutate objects of a type in place and store one twice in the state."""
    for ty, stored in facts.shared.items():
        if changed := facts.changed.get(ty):
            raise refusal(
                f"this puts one {describe(ty)} in two places, and line {changed[-1].node.lineno} changes such an object "
                "in place, which CPython would show in both; store a `copy.deepcopy(...)` of it",
                stored,
            )
