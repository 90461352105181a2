"""The state of one handler's compilation: its statements so far, its variables, and its branches and loops."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import NoReturn, TypeAlias

from .._errors import CompileError
from .._layouts import BOOL, U8, Layout
from .._sources import Source
from . import joins
from .frames import Frame, Node, Position, refusal
from .ir import Block, Fault, Local, Operand, PathEnded, Stmt, arith, const, place_of
from .values import NONE, UNBOUND, Bool, Unusable, Value, boolean

# A frame's serial number and a name. Values that the compiler holds have a number of their own.
Key: TypeAlias = tuple[int, str]
Variables: TypeAlias = dict[Key, Value]

_RESULT: Key = (-1, "")
_PASSES_MAX = 64


@dataclass(eq=False)
class Label:
    """The end of a block, to which paths can jump. Variables with later serial numbers end there."""

    serial: int
    block: Block = field(default_factory=Block)


@dataclass(frozen=True)
class _Edge:
    """A path to a label. `copies` is its last block before the jump."""

    label: Label
    origin: Block
    copies: Block
    variables: Variables


@dataclass
class ClassFacts:
    """What all handlers of a class have in common. `lines` has the ranges of source that they use."""

    # The variables around the class.
    names: dict[str, object]
    lines: dict[Source, set[tuple[int, int]]] = field(default_factory=dict)
    classes: dict[type, None] = field(default_factory=dict)
    # The types of objects that are changed in place, and of those that are stored a second time.
    changed: dict[Layout, list[Position]] = field(default_factory=dict)
    shared: dict[Layout, list[Position]] = field(default_factory=dict)


class Flow:
    def __init__(self, facts: ClassFacts, site: tuple[Source, int]) -> None:
        self.facts, self._site = facts, site
        self.block = Block()
        self.variables: Variables = {}
        self.frames: list[Frame] = []
        # The most iterations of each loop that is open.
        self.trip_counts: list[int] = []
        self.serials = itertools.count()
        self._edges: list[_Edge] = []
        # Counts the changes, sends and draws that were compiled.
        self.effects = 0
        self._type_keys: dict[Layout, Key] = {}
        self._loops = 0
        self._refusals: list[CompileError] = []

    @property
    def frame(self) -> Frame:
        return self.frames[-1]

    def positions(self) -> list[Position]:
        """The user's calls that lead here."""
        frames = [frame for frame in self.frames if not frame.is_prelude]
        shown = (
            frame for frame, inner in zip(frames, [*frames[1:], None], strict=False) if not (inner and inner.parent)
        )
        return [Position(frame.source, frame.node, frame.function.__name__) for frame in shown]

    def refuse(self, cause: str) -> NoReturn:
        error = refusal(cause, self.positions())
        if not self._loops:
            raise error
        # It holds only if the last pass over the loop repeats it. A variable may be None or unassigned in the first.
        self._refusals.append(error)
        raise PathEnded

    @contextmanager
    def at(self, node: Node) -> Iterator[None]:
        frame, before = self.frame, self.frame.node
        frame.node = node
        try:
            yield
        finally:
            frame.node = before

    @contextmanager
    def inside(self, frame: Frame) -> Iterator[None]:
        self.frames.append(frame)
        try:
            yield
        finally:
            self.frames.pop()

    def end_scope(self, serial: int) -> None:
        self.variables = {key: value for key, value in self.variables.items() if key[0] != serial}

    def type_key(self, ty: Layout) -> Key:
        return self._type_keys.setdefault(ty, (-2, str(len(self._type_keys))))

    def pin(self, value: Value) -> Key:
        """Keeps a value among the variables, where it follows what happens to its memory, until `take`."""
        key = (next(self.serials), "")
        self.variables[key] = value
        return key

    def unpin(self, key: Key) -> Value:
        return self.usable(self.variables.pop(key))

    def usable(self, value: Value, name: str = "this value") -> Value:
        if isinstance(value, Unusable):
            self.refuse(f"{name} {value.cause}")
        return value

    def emit(self, kind: object) -> None:
        frame = next((frame for frame in reversed(self.frames) if not frame.is_prelude), None)
        self.block.items.append(Stmt((frame.source, frame.node.lineno) if frame else self._site, kind))

    def assign(self, local: Local, value: object) -> Local:
        self.emit({"Set": {"to": place_of(local), "value": value}})
        return local

    def op(self, op: object, ty: Layout, *operands: Operand) -> Local:
        return self.assign(Local(ty), {"Op": [op, list(operands)]})

    def negation(self, value: Bool) -> Bool:
        return Bool(self.op("Not", BOOL, value.op)) if value.known is None else boolean(not value.known)

    def fault(self, fault: Fault) -> NoReturn:
        if fault != "out_of_bounds":
            self.op(
                arith("Sub" if fault == "overflow" else "Div"), U8, *(const(U8, it) for it in (0, fault == "overflow"))
            )
        self.emit("Unreachable")
        raise PathEnded

    def fault_if(self, condition: Bool, fault: Fault) -> None:
        self.branch(condition, lambda: self.fault(fault), lambda: NONE)

    @contextmanager
    def _into(self, block: Block) -> Iterator[None]:
        before, self.block = self.block, block
        try:
            yield
        finally:
            self.block = before

    def _add_edge(self, label: Label, value: Value) -> None:
        variables = {key: it for key, it in self.variables.items() if key[0] < label.serial}
        self._edges.append(_Edge(label, self.block, Block(), {**variables, _RESULT: value}))
        self.block.items.append(self._edges[-1].copies)

    def leave(self, label: Label, value: Value = NONE) -> NoReturn:
        self._add_edge(label, value)
        self.emit({"Leave": label.block})
        raise PathEnded

    def _merge(self, label: Label) -> Value:
        edges = [edge for edge in self._edges if edge.label is label]
        self._edges = [edge for edge in self._edges if edge.label is not label]
        if not edges:
            raise PathEnded
        merged, templates = dict(edges[0].variables), Variables()
        keys = {key: None for edge in edges for key in edge.variables}
        differing = [key for key in keys if any(it.variables.get(key) is not merged.get(key) for it in edges)]
        movable = joins.movable_roots(edge.variables for edge in edges) if differing else set()
        for key in differing:
            templates[key] = edges[0].variables.get(key, UNBOUND)
            for edge in edges[1:]:
                templates[key] = joins.join(templates[key], edge.variables.get(key, UNBOUND), movable)
            merged[key] = joins.instantiate(templates[key])
        for edge in edges:
            with self._into(edge.copies):
                for local, operand in self._phi_copies(templates, merged, edge.variables):
                    self.assign(local, {"Use": operand})
        self.variables = merged
        return self.usable(merged.pop(_RESULT))

    def _phi_copies(self, templates: Variables, targets: Variables, values: Variables) -> list[tuple[Local, Operand]]:
        each = (joins.phi_copies(self, it, targets[key], values.get(key, UNBOUND)) for key, it in templates.items())
        return [(local, operand) for copies in each for local, operand in copies if local is not operand]

    def branch(self, condition: Bool, then: Callable[[], Value], otherwise: Callable[[], Value]) -> Value:
        if condition.known is not None:
            return then() if condition.known else otherwise()
        label, before, blocks = Label(next(self.serials)), self.variables, (Block(), Block())
        self.emit({"If": {"cond": condition.op, "then": blocks[0], "otherwise": blocks[1]}})
        for block, arm in zip(blocks, (then, otherwise), strict=True):
            self.variables = dict(before)
            with self._into(block), suppress(PathEnded):
                self._add_edge(label, arm())
        return self._merge(label)

    def labelled(self, body: Callable[[Label], Value]) -> Value:
        """Compiles a block that `leave` can end. Its value is that of `body`, or what `leave` was given."""
        label, jumps = Label(next(self.serials)), 0
        with self._into(label.block), suppress(PathEnded):
            self._add_edge(label, body(label))
            jumps = -1
        edges = [edge for edge in self._edges if edge.label is label]
        jumps += len(edges)
        if jumps == len(edges) == 1 and edges[0].origin is label.block:
            label.block.items.pop()
        elif jumps:
            self.emit({"Block": label.block})
            return self._merge(label)
        self.block.items.append(label.block)
        return self._merge(label)

    def dry_run(self, body: Callable[[], object]) -> None:
        """Compiles something only to learn from it."""
        variables, edges = dict(self.variables), list(self._edges)
        with self._into(Block()), suppress(PathEnded):
            body()
        self.variables, self._edges = variables, edges

    def loop(self, head: Callable[[], Bool], body: Callable[[], object]) -> None:
        """Compiles both again until the variables at the end of the body fit those at the head."""
        self._loops += 1
        try:
            self._compile_to_fixed_point(head, body)
        finally:
            self._loops -= 1
            if self._refusals and not self._loops:
                raise self._refusals[0] from None

    def _compile_to_fixed_point(self, head: Callable[[], Bool], body: Callable[[], object]) -> None:
        entry, edges, templates = self.variables, list(self._edges), Variables()
        refusals = list(self._refusals)
        for passes in itertools.count():
            if passes == _PASSES_MAX:
                cause = "a string or tuple grows with each iteration; collect it in a field or list with a capacity"
                self._refusals = [refusal(cause, self.positions())]
                raise self._refusals[0]
            self._edges, self._refusals = list(edges), list(refusals)
            start = entry | {key: joins.instantiate(it) for key, it in templates.items()}
            self.variables, before, head_block, body_block = dict(start), Block(), Block(), Block()
            with self._into(before):
                for local, operand in self._phi_copies(templates, start, entry):
                    self.assign(local, {"Use": operand})
            condition = end = None
            with self._into(head_block), suppress(PathEnded):
                condition = head()
            if condition is None or condition.known is False:
                self.block.items += [before, head_block]
                if condition is None:
                    raise PathEnded
                return
            after, serial = dict(self.variables), next(self.serials)
            with self._into(body_block), suppress(PathEnded):
                body()
                end = {key: it for key, it in self.variables.items() if key[0] < serial}
            if end is None or not self._widen(templates, entry, start, end):
                break
        assert condition is not None
        with self._into(body_block):
            # All are read before any is written.
            copies = self._phi_copies(templates, start, end) if end is not None else []
            for local, read in [(local, self.assign(Local(local.ty), {"Use": operand})) for local, operand in copies]:
                self.assign(local, {"Use": read})
        self.block.items.append(before)
        self.emit({"Loop": {"head": head_block, "cond": None if condition.known else condition.op, "body": body_block}})
        self.variables = after
        if condition.known:
            raise PathEnded

    @staticmethod
    def _widen(templates: Variables, entry: Variables, start: Variables, end: Variables) -> bool:
        """Returns whether a template has changed."""
        movable, before = joins.movable_roots([entry, end]), dict(templates)
        for key, value in end.items():
            if value != start.get(key):
                templates[key] = joins.join(templates.get(key, entry.get(key, UNBOUND)), value, movable, widen=True)
        return templates != before
