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
from .values import TRUE, Int, Path, Ref, Root, RootKind, Share, Value, kind_name, mapped, refs

if TYPE_CHECKING:
    from .flow import Findings, Flow


def _starts(path: Path, start: Path) -> bool:
    return path[: len(start)] == start


def _overlap(a: Path, b: Path) -> bool:
    return _starts(a, b) or _starts(b, a)


def _update(flow: Flow, change: Callable[[Ref], Value]) -> None:
    for key, value in flow.variables.items():
        if (changed := mapped(value, change)) != value:
            flow.variables[key] = changed


def shares_within(ref: Ref) -> frozenset[Share]:
    """Those of the object, as if it were a root."""
    return frozenset(replace(it, path=it.path[len(ref.path) :]) for it in ref.shares if _overlap(it.path, ref.path))


def shares_of_copy(ref: Ref) -> frozenset[Share]:
    return shares_within(ref) | {Share((), ref.ty, ref.root.kind)}


def check_read(flow: Flow, ref: Ref, *more: str | None) -> None:
    if any(it.is_stale and _overlap(it.path, ref.path + more) for it in ref.shares):
        flow.refuse(
            f"this {kind_name(ref)} may be the same object as one that has been changed since; "
            "read it before that change, or take a `copy.deepcopy(...)` of it first"
        )


def _is_held(flow: Flow, ref: Ref) -> bool:
    """Whether a list or record that is in use, and not in the state, may have a copy of this object."""
    roots = {it.root for value in (ref, *flow.variables.values()) for it in refs(value) if it.root.kind == "local"}
    return any(ref.ty in within(root.local.ty) and (root.is_taken or root.local.ty != ref.ty) for root in roots)


def will_change(flow: Flow, ref: Ref) -> None:
    """A field or an element of this object is about to be set."""
    if ref.root.kind in ("message", "constant"):
        what = "a message" if ref.root.kind == "message" else "a constant or a table's row"
        flow.refuse(f"{what} cannot be changed; change a `copy.deepcopy(...)` of it, or use `dataclasses.replace`")
    is_inner = bool(ref.steps) or ref.root.is_taken
    is_lent = is_inner and flow.type_key(ref.ty) in flow.variables
    if any(_starts(ref.path, it.path) for it in ref.shares) or is_lent and _is_held(flow, ref):
        flow.refuse(
            f"this {kind_name(ref)} may also be stored elsewhere, where CPython would change it too; "
            "change it through the field that holds it, or store a `copy.deepcopy(...)` of it"
        )
    flow.effects += 1
    if is_inner:
        flow.findings.changed.setdefault(ref.ty, flow.positions())

    def stale(other: Ref) -> Ref:
        hit = {it for it in other.shares if (is_lent or it.other == ref.root.kind) and ref.ty in within(it.ty)}
        return replace(other, shares=other.shares | {replace(it, is_stale=True) for it in hit}) if hit else other

    _update(flow, stale)


def will_replace(flow: Flow, root: Root, steps: tuple[str | Int, ...], *, is_taken: bool = False) -> None:
    """Another object is about to take this place. With `is_taken`, a variable gets the old one."""

    def may_meet(a: str | Int, b: str | Int) -> bool:
        return a.lo <= b.hi and b.lo <= a.hi if isinstance(a, Int) and isinstance(b, Int) else a == b

    def detach(ref: Ref) -> Ref:
        if ref.root is not root or len(ref.steps) < len(steps) or not all(map(may_meet, ref.steps, steps)):
            return ref
        taken = {Share((), ref.ty, "local")} if is_taken else set()
        return Ref(Root(places.copy_of(flow, ref), "local"), (), ref.ty, shares_of_copy(ref) | taken)

    _update(flow, detach)


def share(flow: Flow, ty: Layout, into: RootKind) -> None:
    """An object gets a second place. Outside the state, that is noted by its type among the variables, for the paths from here."""
    for part in within(ty):
        if into == "state":
            flow.findings.shared.setdefault(part, flow.positions())
        elif isinstance(part, ListType | RecordType):
            flow.variables[flow.type_key(part)] = TRUE


def will_store(flow: Flow, ref: Ref, into: RootKind) -> None:
    """This object is about to be stored in memory of that kind."""
    if ref.root.kind in ("state", "constant") or any(_overlap(it.path, ref.path) for it in ref.shares):
        share(flow, ref.ty, into)
    # The object may be, or hold, one that was shared on its way here.
    for part in list(within(ref.ty))[not ref.steps and not ref.root.is_taken :]:
        if ref.root.kind == "local" and flow.type_key(part) in flow.variables:
            share(flow, part, into)
    may_be_copy = any(it.other == "local" and _overlap(it.path, ref.path) for it in ref.shares)

    def mark(other: Ref) -> Ref:
        # Copies of this object now have a twin there as well.
        more = {replace(it, other=into) for it in other.shares if it.other == ref.root.kind != "state"}
        if other.root is ref.root and ref.root.kind in ("local", "message"):
            more.add(Share(ref.path, ref.ty, into))
        elif may_be_copy and other.root.kind == "local" and not other.steps and other.ty in within(ref.ty):
            # This may be its original.
            more.add(Share((), other.ty, into))
        return replace(other, shares=other.shares | more) if more else other

    _update(flow, mark)


def will_copy_list(flow: Flow, ref: Ref, into: RootKind) -> None:
    """A record's field is about to take this list. CPython copies it too, and its inner lists, but not its records."""
    ty: Layout = ref.ty
    steps = ref.steps
    while isinstance(ty, ListType):
        steps, ty = (*steps, Int(None, 0, ty.capacity - 1)), ty.element
    if isinstance(ty, RecordType):
        will_store(flow, replace(ref, steps=steps, ty=ty), into)


def check_class(findings: Findings) -> None:
    for ty, stored in findings.shared.items():
        if changed := findings.changed.get(ty):
            raise refusal(
                f"this puts one {describe(ty)} in two places, and line {changed[-1].node.lineno} changes such an object "
                "in place, which CPython would show in both; store a `copy.deepcopy(...)` of it",
                stored,
            )
