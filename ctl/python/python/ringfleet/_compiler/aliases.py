"""Refuses what would tell CPython's shared objects from the copies that compiled code makes.

A variable that names a record or list refers to its memory. It gets a copy when that memory is about to take another object, and a store
copies too. Such a copy has a `Share`: it may not be changed, and may not be read once its twin may have been. Memory outlasts a handler,
so a class is refused if it both changes objects of a type in place and stores one in two places.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING

from .._layouts import Layout, ListType, RecordType, describe, within
from . import places
from .frames import refusal
from .values import TRUE, Alias, Int, Path, Ref, Root, RootKind, Value, kind_name, map_refs, refs

if TYPE_CHECKING:
    from .flow import ClassFacts, Flow


def _has_prefix(path: Path, start: Path) -> bool:
    return path[: len(start)] == start


def _overlap(a: Path, b: Path) -> bool:
    return _has_prefix(a, b) or _has_prefix(b, a)


def _update_refs(flow: Flow, change: Callable[[Ref], Value]) -> None:
    for key, value in flow.variables.items():
        if (changed := map_refs(value, change)) != value:
            flow.variables[key] = changed


def aliases_within(ref: Ref) -> frozenset[Alias]:
    """Those of the object, as if it were a root."""
    return frozenset(replace(it, path=it.path[len(ref.path) :]) for it in ref.aliases if _overlap(it.path, ref.path))


def aliases_of_copy(ref: Ref) -> frozenset[Alias]:
    return aliases_within(ref) | {Alias((), ref.ty, ref.root.kind)}


def check_read(flow: Flow, ref: Ref, *more: str | None) -> None:
    if any(it.is_stale and _overlap(it.path, ref.path + more) for it in ref.aliases):
        flow.refuse(
            f"this {kind_name(ref)} may be the same object as one that has been changed since; "
            "read it before that change, or take a `copy.deepcopy(...)` of it first"
        )


def _may_be_in_local(flow: Flow, ref: Ref) -> bool:
    """Whether a list or record that is in use, and not in the state, may have a copy of this object."""
    roots = {it.root for value in (ref, *flow.variables.values()) for it in refs(value) if it.root.kind == "local"}
    return any(ref.ty in within(root.local.ty) and (root.is_popped or root.local.ty != ref.ty) for root in roots)


def before_mutation(flow: Flow, ref: Ref) -> None:
    """A field or an element of this object is about to be set."""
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
    flow.effects += 1
    if is_inner:
        flow.facts.changed.setdefault(ref.ty, flow.positions())

    def stale(other: Ref) -> Ref:
        hit = {it for it in other.aliases if (may_be_shared or it.other == ref.root.kind) and ref.ty in within(it.ty)}
        return replace(other, aliases=other.aliases | {replace(it, is_stale=True) for it in hit}) if hit else other

    _update_refs(flow, stale)


def before_overwrite(flow: Flow, root: Root, steps: tuple[str | Int, ...], *, is_popped: bool = False) -> None:
    """Another object is about to take this place. With `is_taken`, a variable gets the old one."""

    def may_alias(a: str | Int, b: str | Int) -> bool:
        return a.lo <= b.hi and b.lo <= a.hi if isinstance(a, Int) and isinstance(b, Int) else a == b

    def detach(ref: Ref) -> Ref:
        if ref.root is not root or len(ref.steps) < len(steps) or not all(map(may_alias, ref.steps, steps)):
            return ref
        taken = {Alias((), ref.ty, "local")} if is_popped else set()
        return Ref(Root(places.copy_of(flow, ref), "local"), (), ref.ty, aliases_of_copy(ref) | taken)

    _update_refs(flow, detach)


def record_sharing(flow: Flow, ty: Layout, into: RootKind) -> None:
    """An object gets a second place. Outside the state, that is noted by its type among the variables, for the paths from here."""
    for part in within(ty):
        if into == "state":
            flow.facts.shared.setdefault(part, flow.positions())
        elif isinstance(part, ListType | RecordType):
            flow.variables[flow.type_key(part)] = TRUE


def before_store(flow: Flow, ref: Ref, into: RootKind) -> None:
    """This object is about to be stored in memory of that kind."""
    if ref.root.kind in ("state", "constant") or any(_overlap(it.path, ref.path) for it in ref.aliases):
        record_sharing(flow, ref.ty, into)
    # The object may be, or hold, one that was shared on its way here.
    for part in list(within(ref.ty))[not ref.steps and not ref.root.is_popped :]:
        if ref.root.kind == "local" and flow.type_key(part) in flow.variables:
            record_sharing(flow, part, into)
    may_be_copy = any(it.other == "local" and _overlap(it.path, ref.path) for it in ref.aliases)

    def mark(other: Ref) -> Ref:
        # Copies of this object now have a twin there as well.
        more = {replace(it, other=into) for it in other.aliases if it.other == ref.root.kind != "state"}
        if other.root is ref.root and ref.root.kind in ("local", "message"):
            more.add(Alias(ref.path, ref.ty, into))
        elif may_be_copy and other.root.kind == "local" and not other.steps and other.ty in within(ref.ty):
            # This may be its original.
            more.add(Alias((), other.ty, into))
        return replace(other, aliases=other.aliases | more) if more else other

    _update_refs(flow, mark)


def before_list_copy(flow: Flow, ref: Ref, into: RootKind) -> None:
    """A record's field is about to take this list. CPython copies it too, and its inner lists, but not its records."""
    ty: Layout = ref.ty
    steps = ref.steps
    while isinstance(ty, ListType):
        steps, ty = (*steps, Int(None, 0, ty.capacity - 1)), ty.element
    if isinstance(ty, RecordType):
        before_store(flow, replace(ref, steps=steps, ty=ty), into)


def check_class(facts: ClassFacts) -> None:
    for ty, stored in facts.shared.items():
        if changed := facts.changed.get(ty):
            raise refusal(
                f"this puts one {describe(ty)} in two places, and line {changed[-1].node.lineno} changes such an object "
                "in place, which CPython would show in both; store a `copy.deepcopy(...)` of it",
                stored,
            )
