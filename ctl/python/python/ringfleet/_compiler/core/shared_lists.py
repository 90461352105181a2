"""Alias analysis for a list that is assigned to a field: CPython shares the list, and compiled code copies it.

`aliases.py` goes by type, which is too coarse here, because `self.before = self.now; self.now = []` is common and
right. So this module follows *sites*, the places where lists live, along each path of a handler. Two sites may hold the
same list until one is overwritten or no variable reaches it. A mutation through one makes the other stale, and a stale
list may be neither read nor left in the state. What the state shares at the end of a handler holds at the start of
every handler.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING

from ..._layouts.types import Composite, Layout, ListType, RecordType
from .frames import refusal
from .values import Int, Items, Path, Ref, RootKind, Unusable, Value, kind_name, refs

if TYPE_CHECKING:
    from .flow import Flow

_ADVICE = "assign a copy, as in `list(...)`"
# A fact holds where its pseudo-variable exists. This value joins without a phi.
_HOLDS = Unusable("is a fact about lists")


@dataclass(frozen=True)
class Site:
    """Where a list lives.

    In the state or the message, `key` is the list's path. A local list has its type and, if known, its origin. A list in
    a local record has the record's type and the field's name.
    """

    kind: RootKind
    key: tuple[object, ...] = ()

    def covers(self, other: Site) -> bool:
        """Returns whether a list at `other` may be this one, or a part of it."""
        shared = min(len(self.key), len(other.key)) if self.kind == "local" else len(self.key)
        return self.kind == other.kind and self.key[:shared] == other.key[:shared]


# Two sites that may hold the same list, or one that is stale.
Fact = frozenset[Site] | Site

_CONSTANT = Site("constant")
# A list without memory of its own, such as `[]`, in a variable.
_DISPLAY = Site("local", ("display",))


def _facts(flow: Flow) -> list[Fact]:
    return [fact for fact, key in flow.list_facts.items() if key in flow.variables]


def _add(flow: Flow, fact: Fact) -> None:
    flow.variables[flow.list_facts.setdefault(fact, (-3, str(len(flow.list_facts))))] = _HOLDS


def _sites_of(fact: Fact) -> frozenset[Site]:
    return frozenset([fact]) if isinstance(fact, Site) else fact


def _remove(flow: Flow, sites: set[Site]) -> None:
    for fact in _facts(flow):
        if sites & _sites_of(fact):
            del flow.variables[flow.list_facts[fact]]


def _partners(flow: Flow, site: Site) -> set[Site]:
    """Returns the other sites that may hold the list at this one. A pair of one site stands for two of its elements."""
    pairs = (fact for fact in _facts(flow) if not isinstance(fact, Site))
    return {other for pair in pairs for it in pair if it.covers(site) for other in pair - {it} or pair}


def _list_fields(ty: Layout, path: Path = ()) -> Iterator[tuple[Path, Site]]:
    """Yields the path of each list field within the type, and the site that it has in a local."""
    if isinstance(ty, ListType):
        yield from _list_fields(ty.element, (*path, None))
    elif type(ty) is RecordType or isinstance(ty, Composite):
        for name, part in ty.fields.items():
            if isinstance(part, ListType):
                yield (*path, name), Site("local", (ty, name))
            yield from _list_fields(part, (*path, name))


def _site(ref: Ref, *more: str) -> Site:
    """Returns the site of the referenced list or field. An inner list belongs to the list around it."""
    path = ref.path + more
    while path and path[-1] is None:
        path = path[:-1]
    if ref.root.kind != "local":
        return _CONSTANT if ref.root.kind == "constant" else Site(ref.root.kind, path)
    if not path:
        return Site("local", (ref.root.local.ty, ref.root.origin) if ref.root.origin else (ref.root.local.ty,))
    return next(site for at, site in _list_fields(ref.root.local.ty) if at == path)


def _local_sites(value: Value) -> Iterator[Site]:
    """Yields the local sites that can be reached from the value."""
    if isinstance(value, Items) and value.kind == "frozen":
        yield _DISPLAY
    for root in {it.root for it in refs(value) if it.root.kind == "local"}:
        if isinstance(root.local.ty, ListType):
            yield _site(Ref(root, (), root.local.ty))
        yield from (site for _, site in _list_fields(root.local.ty))


def forget_unreachable(flow: Flow, *temporaries: Value) -> None:
    """Drops the facts about local sites that neither a variable nor one of these values reaches."""
    if named := {it for fact in _facts(flow) for it in _sites_of(fact) if it.kind == "local"}:
        alive = {it for value in (*temporaries, *flow.variables.values()) for it in _local_sites(value)}
        _remove(flow, {it for it in named if not any(map(it.covers, alive))})


def _holders(flow: Flow, value: Value) -> set[Site]:
    """Returns every site that may hold this list."""
    if isinstance(value, Ref):
        sites = {_site(value)}
        for it in value.aliases:
            if it.source is not None and not it.path and it.other != "local":
                sites.add(_CONSTANT if it.other == "constant" else Site(it.other, it.source + value.path))
    elif isinstance(value, Items) and value.kind == "frozen":
        sites = {_CONSTANT if id(value) in flow.facts.constant_lists else _DISPLAY}
    else:
        return set()
    return sites.union(*(_partners(flow, it) for it in sites - {_CONSTANT}))


def _share(flow: Flow, site: Site, holders: set[Site]) -> None:
    for it in holders:
        if it != site or site.kind == "local" or None in site.key:
            _add(flow, frozenset((site, it)))


def on_new_record(flow: Flow, ty: RecordType, given: dict[str, Value]) -> None:
    """Call this before a record is built from these fields."""
    forget_unreachable(flow, *given.values())
    for name, value in given.items():
        if isinstance(ty.fields[name], ListType):
            _share(flow, Site("local", (ty, name)), _holders(flow, value))


def on_store(flow: Flow, into: Ref, step: str | Int | None, value: Value, ty: Layout) -> None:
    """Call this before the value, of type `ty`, is stored in a field or an element of `into`."""
    if not isinstance(ty, ListType | RecordType):
        return
    forget_unreachable(flow, into, value)
    path = (*into.path, step if isinstance(step, str) else None)
    is_field = isinstance(step, str) and isinstance(ty, ListType) and kind_name(value) == "list"
    holders = _holders(flow, value) if is_field else set()
    if into.root.kind == "state":
        if None not in path:
            here = Site("state", path)
            old = {it for fact in _facts(flow) for it in _sites_of(fact) if here.covers(it)}
            holders -= old
            _remove(flow, old)
        # The lists of a local record move into the state with it.
        for at, site in _list_fields(ty):
            if any(site in _local_sites(it) for it in refs(value)):
                _share(flow, Site("state", path + at), _partners(flow, site))
    if isinstance(step, str) and holders:
        _share(flow, _site(into, step), holders)


def on_mutation(flow: Flow, ref: Ref) -> None:
    """Call this before a list's length or one of its elements changes."""
    if not flow.list_facts or not isinstance(ref.ty, ListType):
        return
    forget_unreachable(flow, ref)
    for it in _partners(flow, _site(ref)):
        if it in (_CONSTANT, _DISPLAY):
            what = "a constant" if it == _CONSTANT else "a variable's"
            flow.refuse(f"this list may also be {what}, which CPython would change too; {_ADVICE}")
        _add(flow, it)
        flow.stale_since[it] = flow.positions()


def check_read(flow: Flow, ref: Ref, *more: str | None) -> None:
    for stale in (it for it in _facts(flow) if isinstance(it, Site) and it.kind == ref.root.kind):
        here = Site(ref.root.kind, ref.path + more)
        if (
            any(map(stale.covers, _local_sites(ref)))
            if stale.kind == "local"
            else stale.covers(here) or here.covers(stale)
        ):
            flow.refuse(
                f"this list may be the same as one that line {flow.stale_since[stale][-1].node.lineno} has changed, "
                f"which CPython would show here; {_ADVICE}"
            )


def on_entry(flow: Flow) -> None:
    for pair in flow.facts.shared_lists:
        _add(flow, pair)


def on_exit(flow: Flow) -> None:
    """Refuses a stale list in the state, and notes what the state shares for the other handlers."""
    for fact in _facts(flow):
        if isinstance(fact, Site) and fact.kind == "state":
            name = ".".join(it for it in fact.key if isinstance(it, str))
            cause = f"this list may also be in `self.{name}`, where CPython would change it too; {_ADVICE}"
            raise refusal(cause, flow.stale_since[fact])
        if not isinstance(fact, Site) and all(it.kind in ("state", "constant") for it in fact):
            flow.facts.shared_lists.add(fact)
