"""Writes a part: the actor that keeps some features for one key. Training and serving differ only in where it replies."""

from __future__ import annotations

from collections.abc import Mapping

from .code import Module, method, when
from .feature import Feature
from .functions import constant
from .plan import Part, Plan
from .slots import Slot, slots_of

# The fields of a part's reply that say how its values have come about.
DETAILS = ("rows", "newest_ms", "inexact")
_STATISTICS = {"count": "count", "sum": "sum", "mean": "mean", "var": "variance", "min": "minimum", "max": "maximum"}


def row_name(part: Part) -> str:
    return f"Part{part.number}Row_{part.tag}"


def values_name(part: Part) -> str:
    return f"Part{part.number}Values_{part.tag}"


def write_messages(module: Module, part: Part, *, is_live: bool, has_details: bool = True) -> None:
    inputs = [module.field(f"x{at}", kind) for at, (_, kind) in enumerate(part.inputs)]
    ticket = ["ticket: int = 0"] if is_live else []
    module.add("message", row_name(part), ["at_ms: int", "mode: rf.u8", *ticket, *inputs])
    values = [module.field(f"v{at}", kind) for at, (_, kind) in enumerate(part.values)]
    details = ["rows: int = -1", "newest_ms: int = 0"] if has_details else []
    module.add("message", values_name(part), [*details, "inexact: rf.u64 = 0", *values])


def _declaration(module: Module, slot: Slot) -> str:
    length = f'"{slot.length_ms}ms"'
    if slot.first.capacity:
        return f"rf.Rolling = rf.Rolling({length}, capacity={slot.first.capacity}, buckets={slot.coarse_buckets})"
    if slot.first.step_ms:
        return f'rf.Buckets = rf.Buckets({length}, step="{slot.first.step_ms}ms", keep={slot.kept})'
    return f"rf.Bounded[list[tuple[int, {module.annotation(slot.inputs[0].type)}]], {slot.depth}]"


def _add(own: str, slot: Slot, fields: list[str]) -> list[str]:
    if not slot.first._is_window:
        remember = f"steps.remember({own}, {slot.depth}, m.at_ms, m.mode, {fields[0]})"
        return when("".join(fields[1:]), [remember])
    if slot.inputs[0].type == "item":
        return when(f"{fields[0]} is not None", [f"{own}.add_item(m.at_ms, {fields[0]})"])
    return [f"{own}.add(m.at_ms, {fields[0]})"]


def _with_default(feature: Feature, target: str) -> list[str]:
    if feature.default is None:
        return []
    is_missing = f"{target} != {target}" if feature._type == "float" else f"{target} is None"
    return when(is_missing, [f"{target} = {constant(feature.default, feature._type, '`default`')}"])


def _read_latest(own: str, slot: Slot, positions: Mapping[Feature, int]) -> list[str]:
    lines = [f"known = steps.known_at({own}, m.at_ms)"]
    for feature in slot.features:
        target, row = f"out.v{positions[feature]}", f"{own}[known - {feature.nth}]"
        age_ms = f"m.at_ms - {row}[0] // 2"
        # A row without a column is 1, or NaN if it counts as absent.
        value = f"{row}[1]" if feature.kind == "latest" else f"({age_ms}) / 1000 * {row}[1]"
        is_fresh = f"{age_ms} <= {feature.window_ms}" if feature.window_ms else ""
        lines += when(f"known >= {feature.nth}", when(is_fresh, [f"{target} = {value}"]))
        lines += when(
            f"known < {feature.nth} and len({own}) == {slot.depth}", [f"out.inexact |= {1 << positions[feature]}"]
        )
        lines += _with_default(feature, target)
    return lines


def _read_window(own: str, slot: Slot, positions: Mapping[Feature, int]) -> list[str]:
    """Each span is read once for all its statistics."""
    spans: dict[str, list[Feature]] = {}
    for it in slot.features:
        closed = "" if it.closed == "right" else f", closed={it.closed!a}"
        spans.setdefault(f"m.at_ms, {it.window_ms}, {it.lag_ms}{closed}", []).append(it)
    lines: list[str] = []
    for span, features in spans.items():
        kinds = {it.kind for it in features} - {"nunique"}
        reader = "" if kinds <= {"count"} else "totals" if kinds <= {"count", "sum", "mean"} else "stats"
        lines += [f"{reader} = {own}.{reader}({span})"] if reader else []
        for it in features:
            if it.kind == "nunique" or not reader:
                value = f"{own}.{'count' if it.kind == 'count' else 'distinct'}({span})"
            else:
                value = f"sqrt({reader}.variance)" if it.kind == "std" else f"{reader}.{_STATISTICS[it.kind]}"
            value = f"{value} if {reader}.count > 0 else nan" if it.kind == "sum" else value
            target = f"out.v{positions[it]}"
            lines += [f"{target} = float({value})", *_with_default(it, target)]
        is_covered = f"{reader}.covered" if reader else f"{own}.covers({span})"
        lines += when(f"not {is_covered}", [f"out.inexact |= {sum(1 << positions[it] for it in features)}"])
    return lines


def write_actor(
    module: Module, plan: Plan, part: Part, features: Mapping[str, Feature], *, is_live: bool, has_details: bool = True
) -> str:
    """`features` are by name. Returns the name of the class."""
    places = {name: at for name, (owner, at) in plan.places().items() if owner is part}
    positions = {features[name]: at for at, name in {at: name for name, at in places.items()}.items()}
    fields = {signature: f"m.x{at}" for at, (signature, _) in enumerate(part.inputs)}
    state = [f"# The rows of {part.stream!a} by {part.by!a}.", *(f"# v{at}: {name!a}" for name, at in places.items())]
    state += ["rows: int", "newest_ms: int"]
    before, adds, after = [], ["self.rows += 1", "self.newest_ms = max(self.newest_ms, m.at_ms)"], []
    for number, slot in enumerate(slots_of(positions)):
        own = f"self.slot{number}"
        state.append(f"slot{number}: {_declaration(module, slot)}")
        adds += _add(own, slot, [fields[it.signature] for it in slot.inputs])
        if slot.first._is_window:
            after += _read_window(own, slot, positions)
        else:
            before += _read_latest(own, slot, positions)
    send = f"ctx.tell({plan.answer_set!a}, m.ticket, out)" if is_live else "ctx.reply(out)"
    after += ["out.rows, out.newest_ms = self.rows, self.newest_ms"] if has_details else []
    body = [f"out = {values_name(part)}()", *when("m.mode & steps.READ", before), *when("m.mode & steps.COUNT", adds)]
    if not is_live and part.stream == plan.answered and part.by != part.on:
        # An event counts under one key and reads another, and a replay needs a reply to both messages.
        body += [*when("m.mode & steps.READ", after), send]
    else:
        body += when("m.mode & steps.READ", [*after, send])
    if is_live:
        # A full set refuses a row without telling its sender, so the entry counts the rows that have come.
        confirmed = f"Confirmed({plan.number_of(part.stream)}, m.ticket // {plan.lanes})"
        lane = f"rf.key_hash(m.ticket % {plan.lanes})"
        body += when("m.mode == steps.COUNT", [f"ctx.tell({plan.name!a}, {lane}, {confirmed})"])
    body += when("self.rows == 0", ["ctx.stop()"])
    handler = method(f"on_row(self, m: {row_name(part)}, ctx: rf.Ctx)", body)
    return module.add(f"actor({plan.set_of(part)!a}, max_sends=1)", f"Part{part.number}", state + handler)
