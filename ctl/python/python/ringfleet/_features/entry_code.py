"""Writes the entry. Any of its actors checks an event and passes it to that of its lane, which sends it on to all parts.

So all parts get a lane's events in one order. A user's function that fails does so before any part has heard of the event,
and a handler sends all its messages or none.
"""

from __future__ import annotations

import builtins
import re
from collections.abc import Mapping

from .._actors.decorators import SENDS_MAX
from .._errors import InvalidError
from .._layouts.key_types import text_hash
from . import pages
from .code import Module, method, when
from .columns import MESSAGE_BYTES_MAX, NANOS, Schema, bytes_of, capacity, identifiers
from .feature import Input
from .functions import Filter
from .part_code import row_name
from .plan import Loaded, Part, Plan

MODE = "_ringfleet_mode"
_PLAN_PAGE_BYTES = 480
TIMES_MODULUS = 2**48
_CLOCK = ["first_ms", "latest_ms", "ties", "events", "times", "cut_ms", "cut_ties", "cut_events", "cut_times"]
_CLOCK += ["settled", "mark", "lost", "overdue", "unconfirmed"]
# Of the library's own fields in the messages that carry an event.
_EVENT_HEAD_BYTES = 40
_OWN_NAMES = re.compile(
    r"rf|steps|nan|sqrt|date|datetime|Accepted|Clock|Confirmed|Declare|Entry|Finish|Gather|Opened|Page|PlanPage|PlanText|Status"
    r"|(Answer|Answered|Late|Log|Part|Raised|Relayed|Row)_?[0-9a-f]\w*"
)


def message_names(plan: Plan) -> dict[str, str]:
    """That of each stream."""
    taken = [it for it in identifiers(plan.streams).values() if hasattr(builtins, it) or _OWN_NAMES.fullmatch(it)]
    return {name: f"x_{it}_" if it in taken else it for name, it in identifiers(plan.streams).items()}


def write_messages(module: Module, plan: Plan) -> None:
    for stream, schema in plan.streams.items():
        if (size := bytes_of(schema.columns.values())) > MESSAGE_BYTES_MAX - _EVENT_HEAD_BYTES:
            raise InvalidError(
                f"an event of {stream!r} has {size} bytes, and a deployment takes {MESSAGE_BYTES_MAX - _EVENT_HEAD_BYTES};"
                " declare shorter texts, as in rf.Bounded[str, 12], or split its columns among several streams"
            )
        time, *others = (module.field(schema.fields[name], kind) for name, kind in schema.columns.items())
        module.add("message", message_names(plan)[stream], [time, f"{MODE}: _Byte = 0", *others])
    event = f"event: {message_names(plan)[plan.answered]}"
    module.add("message", "Opened", ["asker: rf.ReplyTo", "arrived_ms: int", "parts: int", "reply: int", event])
    module.add("message", "Confirmed", ["stream: int", "event: int"])


def _unix_ms(schema: Schema) -> str:
    time = f"e.{schema.fields[schema.time]}"
    if schema.unit is None:
        return f"steps.unix_ms({time})"
    return f"round({time} * 1e6) // 1000" if schema.unit == "s" else f"{time} // {10**6 // NANOS[schema.unit]}"


def _key(kinds: Mapping[str, str]) -> tuple[str, str]:
    """The condition that an event has a key, and its hash, from the source and the type of each column."""
    values = {source: capacity(kind) for source, kind in kinds.items()}
    exists = " and ".join(f"{it} is not None" + f" and {it} != ''" * bool(is_text) for it, is_text in values.items())
    if len(values) > 1:
        return exists, f"rf.key_hash(({', '.join(values)}))"
    return exists, f"{'steps.text_key' if any(values.values()) else 'rf.key_hash'}({', '.join(values)})"


def choose_lane(plan: Plan, stream: str, target: str, values: Mapping[str, str]) -> list[str]:
    """The source that sets a variable to the lane of an event with these values."""
    if (column := plan.lane_columns.get(stream)) is None:
        return [f"{target} = 0"]
    exists, key = _key({values[column]: plan.streams[stream].columns[column]})
    return [f"{target} = steps.lane_of({key}, {plan.lanes}) if {exists} else 0"]


class _Stream:
    """Writes the two handlers of a stream."""

    def __init__(self, module: Module, plan: Plan, stream: str, inputs: Mapping[str, Input]) -> None:
        self.module, self.plan, self.schema, self.inputs = module, plan, plan.streams[stream], inputs
        self.number, self.is_answered = plan.number_of(stream), stream == plan.answered
        self.values = {name: f"e.{field}" for name, field in self.schema.fields.items()}
        self.counting = [it for it in plan.parts if it.stream == stream]
        self.loaded = plan.loaded.get(stream, Loaded())

    def _fill(self, part: Part, *, only_computed: bool = False) -> list[str]:
        given = ((at, self.inputs.get(signature)) for at, (signature, _) in enumerate(part.inputs))
        wanted = [(at, it) for at, it in given if it and not (only_computed and it.is_plain)]
        return [line for at, it in wanted for line in self.module.assign(f"row{part.number}.x{at}", it, self.values)]

    def check(self, check: Filter | None, max_ahead_ms: int | None) -> list[str]:
        checks = []
        if max_ahead_ms is not None:
            checks += when(f"at_ms > ctx.now_ms() + {max_ahead_ms}", ["ctx.fail(steps.TOO_FAR_AHEAD)"])
        if self.loaded.until_ms:
            # A source that expects no reply may repeat the history.
            checks += when(
                f"e.{MODE} != steps.TELL and at_ms < {self.loaded.until_ms}", ["ctx.fail(steps.BEFORE_UNTIL)"]
            )
        if check:
            holds = self.module.holds(check, self.values, self.schema.columns)
            checks += when(f"not {holds}", ["ctx.fail(steps.FAILS_CHECK)"])
        for part in self.counting:
            if computed := self._fill(part, only_computed=True):
                checks += [f"row{part.number} = {row_name(part)}(at_ms, 0)", *computed]
        lines = [f"at_ms = {_unix_ms(self.schema)}", *when("at_ms < 0", ["ctx.fail(steps.TOO_EARLY)"])]
        lines += [*when(f"e.{MODE} != steps.GET", checks), "asker = rf.ReplyTo()"]
        lines += when(
            f"e.{MODE} != steps.TELL", ["asker = ctx.defer_reply()" if self.is_answered else "ctx.reply(Accepted())"]
        )
        lines += choose_lane(self.plan, self.schema.name, "lane", self.values)
        lines += [f"ctx.tell({self.plan.name!a}, rf.key_hash(lane), Relayed{self.number}(asker, at_ms, e))"]
        lines += when(f"ctx.key() >= {self.plan.lanes}", ["ctx.stop()"])
        return method(
            f"on_event{self.number}(self, e: {message_names(self.plan)[self.schema.name]}, ctx: rf.Ctx)", lines
        )

    def _tell(
        self, part: Part, columns: list[str], condition: str, mode: str, middle: list[str], ticket: str = "ticket"
    ) -> list[str]:
        (exists, key), row = _key({self.values[it]: self.schema.columns[it] for it in columns}), f"row{part.number}"
        lines = [f"{row} = {row_name(part)}(m.at_ms, {mode}, {ticket})", *middle]
        return when(f"{condition} and {exists}", [*lines, f"ctx.tell({self.plan.set_of(part)!a}, {key}, {row})"])

    def relay(self) -> list[str]:
        clock, sends = f"self.clock{self.number}", []
        for part in self.plan.parts:
            counts, is_read = part in self.counting, self.is_answered and not part.is_pending
            if counts and not self.plan.only_counts(part):
                mode = "steps.READ | (steps.COUNT if is_counted else 0)"
                middle = [*when("is_counted", self._fill(part)), "parts += 1"]
                sends.append(self._tell(part, part.by, "is_answered", mode, middle))
                continue
            if counts:
                middle = [*self._fill(part), f"{clock}.unconfirmed += 1"]
                ticket = f"{clock}.events * {self.plan.lanes} + ctx.key()"
                sends.append(self._tell(part, part.by, "is_counted", "steps.COUNT", middle, ticket))
            if is_read:
                sends.append(self._tell(part, part.on, "is_answered", "steps.READ", ["parts += 1"]))
        if len(sends) >= SENDS_MAX:
            raise InvalidError(
                f"an event of {self.schema.name!r} needs {len(sends)} messages to its keys, and a deployment has room for "
                f"{SENDS_MAX - 1}; lower the windows' `capacity`, so that several share a state"
            )
        lines = ["e = m.event", "self.begin_wave()", *["self.tickets += 1"] * self.is_answered]
        lines += [f"ticket = self.tickets * {self.plan.lanes} + ctx.key()"]
        lines += [f"is_counted = e.{MODE} != steps.GET and m.at_ms >= {self.loaded.until_ms}"]
        lines += when("is_counted", [f"{clock}.note(m.at_ms)"])
        if any(it.is_pending for it in self.counting):
            late, event = f"Late{self.number}", message_names(self.plan)[self.schema.name]
            self.module.add("message", late, ["wave: int", "at_ms: int", f"event: {event}"])
            self.module.statement(f"_{late.upper()} = rf.Topic({self.plan.name + '.late'!a}, {late})")
            lines += when(
                f"is_counted and m.at_ms <= max({clock}.cut_ms, {self.loaded.latest_ms})",
                [f"ctx.publish(_{late.upper()}, {late}({self.plan.wave}, m.at_ms, e))"],
            )
        if self.is_answered:
            lines += [f"is_answered, parts = is_counted or e.{MODE} != steps.TELL, 0"]
            opened = f"Opened(m.asker, ctx.now_ms(), parts, {pages.number_of(self.plan.reply)}, e)"
            sends.append(when("is_answered", [f"ctx.tell({self.plan.answer_set!a}, ticket, {opened})"]))
        lines += [line for send in sends for line in send]
        return method(f"on_relayed{self.number}(self, m: Relayed{self.number}, ctx: rf.Ctx)", lines)


def _write_clock(module: Module) -> None:
    fields = [f"{name}: int" for name in (*_CLOCK, "tickets")]
    note = when("self.ties == 0 or at_ms < self.first_ms", ["self.first_ms = at_ms"])
    note += when("at_ms > self.latest_ms", ["self.latest_ms, self.ties = at_ms, 0"])
    note += [*when("at_ms == self.latest_ms", ["self.ties += 1"]), "self.events += 1"]
    note += [f"self.times = (self.times + at_ms % {TIMES_MODULUS}) % {TIMES_MODULUS}"]
    confirm = when("event <= self.settled", ["self.lost -= 1"])
    confirm += when("self.settled < event <= self.mark", ["self.overdue -= 1"])
    confirm += when("event > self.mark", ["self.unconfirmed -= 1"])
    settle = when("given_up == self.mark", ["self.lost, self.overdue = self.lost + self.overdue, 0"])
    marks = ["self.settled, self.mark = self.mark, self.events", "self.overdue, self.unconfirmed = self.unconfirmed, 0"]
    settle += when("self.overdue == 0", [*marks, *when("self.overdue == 0", ["self.settled = self.mark"])])
    comments = [
        "# A stream's latest time, its number of events and the sum of their times, now and at the cut where the latest",
        "# wave of parts began. A row that its part has not confirmed is `lost` up to the event `settled`, `overdue` up",
        "# to the event `mark`, and `unconfirmed` after it.",
    ]
    methods = method("note(self, at_ms)", note) + method("confirm(self, event)", confirm)
    module.add("message", "Clock", comments + fields + methods + method("settle(self, given_up)", settle))


def write_actor(
    module: Module,
    plan: Plan,
    checks: Mapping[str, Filter | None],
    inputs: Mapping[str, Input],
    max_ahead_ms: int | None,
    replies: list[pages.Pages],
) -> str:
    """`checks` has every stream that is still defined. Returns the name of the class."""
    text, numbers = plan.to_json(), range(len(plan.streams))
    texts = [f"    {text[at : at + _PLAN_PAGE_BYTES]!a}," for at in range(0, len(text), _PLAN_PAGE_BYTES)]
    module.statement("\n".join(["_PLAN = (", *texts, ")"]))
    _write_clock(module)
    module.add("message", "Accepted", [])
    module.add("message", "PlanPage", ["page: int"])
    module.add("message", "PlanText", [f"text: rf.Bounded[str, {_PLAN_PAGE_BYTES}]", "pages: int", "hash: rf.u64"])
    relayed = ["asker: rf.ReplyTo = rf.ReplyTo()", "is_relayed: bool = False"]
    module.add("message", "Status", ["stream: int", "given_up: int = -1", *relayed])
    clocks = [f"self.clock{it}" for it in numbers]
    copied = {"cut_ms": "latest_ms", "cut_ties": "ties", "cut_events": "events", "cut_times": "times"}
    cuts = [f"{it}.{cut} = {it}.{now}" for it in clocks for cut, now in copied.items()]
    lines = ["tickets: int", "wave: int", *(f"clock{it}: Clock" for it in numbers)]
    lines += method("begin_wave(self)", when(f"self.wave != {plan.wave}", [f"self.wave = {plan.wave}", *cuts]))
    for stream, check in checks.items():
        writer, event = _Stream(module, plan, stream, inputs), message_names(plan)[stream]
        module.add("message", f"Relayed{writer.number}", ["asker: rf.ReplyTo", "at_ms: int", f"event: {event}"])
        lines += writer.check(check, max_ahead_ms) + writer.relay()
    # A status takes the way of the events, so that it follows those before it.
    again = f"ctx.tell({plan.name!a}, ctx.key(), Status(m.stream, m.given_up, ctx.defer_reply(), True))"
    status, confirmed = [*when("not m.is_relayed", [again, "return"]), "self.begin_wave()"], []
    for it in numbers:
        fields = ", ".join(f"self.clock{it}.{name}" for name in _CLOCK)
        reply = f"ctx.reply_to(m.asker, Clock({fields}, self.tickets))"
        status += when(f"m.stream == {it}", [f"self.clock{it}.settle(m.given_up)", reply])
        confirmed += when(f"m.stream == {it}", [f"self.clock{it}.confirm(m.event)"])
    lines += method("on_confirmed(self, m: Confirmed, ctx: rf.Ctx)", confirmed)
    lines += method("on_status(self, m: Status, ctx: rf.Ctx)", status)
    page = f"ctx.reply(PlanText(_PLAN[m.page % len(_PLAN)], len(_PLAN), {text_hash(text)}))"
    lines += method("on_plan_page(self, m: PlanPage, ctx: rf.Ctx)", [page])
    module.add("message", "Declare", [])
    declared = [f"ctx.reply({pages.made('Answer', it, {})[0]})" for it in replies]
    lines += method(
        "on_declare(self, m: Declare, ctx: rf.Ctx)", ["# It tells clients the fields of an answer.", *declared]
    )
    return module.add(f"actor({plan.name!a}, max_sends={min(2 + 2 * len(plan.parts), SENDS_MAX)})", "Entry", lines)
