"""Writes the actor that gathers one event's features from the parts, derives the others, scores, and answers."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from .._errors import InvalidError
from .code import Module, method, when
from .columns import MESSAGE_BYTES_MAX, NUMBERS, bytes_of, capacity
from .entry_code import MODE
from .feature import Feature
from .functions import digest
from .part_code import values_name
from .plan import Part, Plan, Scoring

_PAGE_HEAD_BYTES = 16


class _Field(NamedTuple):
    name: str
    type: str
    source: str


def _pages(fields: list[_Field], head_bytes: int) -> list[list[_Field]]:
    pages: list[list[_Field]] = [[]]
    for it in fields:
        if head_bytes + bytes_of(other.type for other in [*pages[-1], it]) > MESSAGE_BYTES_MAX:
            pages.append([])
        pages[-1].append(it)
    return pages


def _messages(module: Module, stem: str, pages: list[list[_Field]]) -> list[str]:
    """Declares the pages, and returns the source that makes each. Other fields make other names."""
    stem += "_" + digest([it[:2] for page in pages for it in page])[:6]
    made = []
    for number, page in enumerate(pages):
        fields = [module.field(it.name, it.type, is_required=True) for it in page]
        name = module.add("message", stem if len(pages) == 1 else f"{stem}_{number}", fields)
        made.append(f"{name}({', '.join(it.source for it in page)})")
    return made


def write_model(module: Module, scoring: Scoring) -> None:
    arguments = f"{scoring.features!a}, outputs={len(scoring.scores)}, categories={scoring.categories!a}"
    module.constant(f"_MODEL = rf.Model({scoring.table!a}, {arguments})")


def _score(module: Module, scoring: Scoring, values: Mapping[str, str], kinds: Mapping[str, str]) -> list[str]:
    write_model(module, scoring)
    numbers = []
    for name in scoring.features:
        if capacity(kinds[name]):
            numbers.append(f"steps.position({tuple(scoring.categories[name])!a}, {values[name]})")
        elif kinds[name] in (*NUMBERS, "seconds", "ticks"):
            numbers.append(values[name] if kinds[name] == "float" else f"steps.number({values[name]})")
        else:
            raise InvalidError(f"the model reads {name!r}, which is a time; derive a number from it")
    lines = [f"scores = ctx.scores(_MODEL, [{', '.join(numbers)}])"]
    return lines + [f"self.score{at} = scores[{at}]" for at in range(len(scoring.scores))]


def write_actor(module: Module, plan: Plan, features: Mapping[str, Feature], retiring: list[Part]) -> str:
    """It takes the messages of the `retiring` parts too. Notes in the plan what fits, and returns the name of the class."""
    schema, places, parts = plan.streams[plan.answered], plan.places(), plan.parts + retiring
    kinds = {name: schema.columns[name] for name in schema.used}
    values = {name: f"self.opened.event.{schema.fields[name]}" for name in kinds}
    event = [_Field(schema.fields[name], kind, values[name]) for name, kind in kinds.items()]
    state = ["opened: Opened", "is_open: bool", "is_done: bool", "missing: int"]
    state += [f"part{it.number}: {values_name(it)} = {values_name(it)}()" for it in parts]
    finish = []
    for name, feature in features.items():
        if feature._function is None:
            values[name] = f"self.part{places[name][0].number}.v{places[name][1]}"
        else:
            own = f"derived{len(state)}"
            state.append(f"{own}: float = nan  # {name!a}")
            finish += [] if name in plan.waiting else module.derive(f"self.{own}", feature._function, values, kinds)
            values[name] = f"self.{own}"
        kinds[name] = feature._type
    if plan.scoring:
        finish += _score(module, plan.scoring, values, kinds)
        for at, name in enumerate(plan.scoring.scores):
            state.append(f"score{at}: float")
            values[name], kinds[name] = f"self.score{at}", "float"
    outputs = [_Field(field, kinds[name], values[name]) for name, field in plan.outputs().items()]
    plan.replies_whole, plan.publishes = len(_pages(outputs, 0)) == 1, len(_pages(event + outputs, 0)) == 1
    mode, pages = f"self.opened.event.{MODE}", _pages(outputs, 0 if plan.replies_whole else _PAGE_HEAD_BYTES)
    if not plan.replies_whole:
        pages[0] += [_Field("_ticket", "ticks", "ctx.key()"), _Field("_pages", "ticks", str(len(pages)))]
    first, *later = _messages(module, "Answer", pages)
    if plan.logs:
        details = [_Field("_arrived_ms", "ticks", "self.opened.arrived_ms")]
        for it in plan.parts:
            own = (("rows", "ticks"), ("newest_ms", "ticks"), ("inexact", "ticks"))
            details += [_Field(f"_part{it.number}_{name}", kind, f"self.part{it.number}.{name}") for name, kind in own]
        for number, page in enumerate(_messages(module, "Log", _pages(event + outputs + details, 0))):
            module.statement(f"_LOG{number} = rf.Topic({plan.name + '.log'!a}, {page.partition('(')[0]})")
            finish += when(f"{mode} != steps.GET", [f"ctx.publish(_LOG{number}, {page})"])
    if plan.publishes:
        (answered,) = _messages(module, "Answered", [event + outputs])
        module.statement(f"_ANSWERS = rf.Topic({plan.name + '.answers'!a}, {answered.partition('(')[0]})")
        finish += when(f"{mode} == steps.TELL", [f"ctx.publish(_ANSWERS, {answered})"])
    finish += when(f"{mode} != steps.TELL", [f"ctx.reply_to(self.opened.asker, {first})", "self.is_done = True"])
    finish += when("not self.is_done" if later else "", ["ctx.stop()"])

    module.add("message", "Finish", [])
    is_whole = "self.is_open and self.missing == 0"
    # A message of its own keeps the long last step out of every other handler.
    lines = method("go_on(self, ctx)", when(is_whole, [f"ctx.tell({plan.answer_set!a}, ctx.key(), Finish())"]))
    opened = ["self.opened = m", "self.is_open = True", "self.missing += m.parts", "self.go_on(ctx)"]
    lines += method("on_opened(self, m: Opened, ctx: rf.Ctx)", opened)
    for it in parts:
        taken = [f"self.part{it.number} = m", "self.missing -= 1", "self.go_on(ctx)"]
        lines += method(f"on_part{it.number}(self, m: {values_name(it)}, ctx: rf.Ctx)", taken)
    lines += method("on_finish(self, m: Finish, ctx: rf.Ctx)", finish)
    module.add("message", "Page", ["page: int"])
    turn = when("not self.is_done", ["ctx.fail(1)"])
    turn += [line for at, page in enumerate(later, 1) for line in when(f"m.page == {at}", [f"ctx.reply({page})"])]
    lines += method("on_page(self, m: Page, ctx: rf.Ctx)", turn + when(f"m.page >= {len(later)}", ["ctx.stop()"]))
    sends = 2 + sum("ctx.publish(_LOG" in it for it in finish)
    return module.add(f"actor({plan.answer_set!a}, max_sends={sends})", "Gather", state + lines)
