"""Writes the actor that gathers one event's features from the parts, derives the others, scores, and answers."""

from __future__ import annotations

from collections.abc import Mapping

from .._errors import InvalidError
from . import pages
from .code import Module, method, when
from .columns import NUMBERS, capacity
from .entry_code import MODE
from .feature import Feature
from .part_code import DETAILS, values_name
from .plan import Part, Plan, Scoring
from .signatures import digest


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


def _publish(module: Module, topic: str, stem: str, values: Mapping[tuple[str, str], str]) -> list[str]:
    layout, lines = pages.paged(dict(values.keys())), []
    for number, (name, page) in enumerate(
        zip(pages.write(module, stem, layout), pages.made(stem, layout, values), strict=True)
    ):
        module.statement(f"_{stem.upper()}{number} = rf.Topic({topic!a}, {name})")
        lines.append(f"ctx.publish(_{stem.upper()}{number}, {page})")
    return lines


def write_actor(
    module: Module, plan: Plan, features: Mapping[str, Feature], retiring: list[Part], replies: list[pages.Pages]
) -> str:
    """It takes the messages of the `retiring` parts too, and can give each of the `replies`. Returns the name of the class."""
    schema, places, parts = plan.streams[plan.answered], plan.places(), plan.parts + retiring
    kinds = {name: schema.columns[name] for name in schema.used}
    values = {name: f"self.opened.event.{schema.fields[name]}" for name in kinds}
    state = ["opened: Opened", "is_open: bool", "is_done: bool", "missing: int"]
    state += [f"part{it.number}: {values_name(it)} = {values_name(it)}()" for it in parts]
    finish, raised = [], {}
    for name, feature in features.items():
        if feature._function is None:
            values[name] = f"self.part{places[name][0].number}.v{places[name][1]}"
        else:
            # It keeps its name through deployments, since pages may be fetched after one.
            own = f"derived_{digest(name)}"
            state += [f"{own}: float = nan  # {name!a}", f"{own}_raised: _Byte"]
            raised[f"_{own}", "byte"] = f"self.{own}_raised"
            finish += [] if name in plan.waiting else module.derive(f"self.{own}", feature._function, values, kinds)
            values[name] = f"self.{own}"
        kinds[name] = feature._type
    if plan.scoring:
        finish += _score(module, plan.scoring, values, kinds)
        for at, name in enumerate(plan.scoring.scores):
            state.append(f"score{at}: float")
            values[name], kinds[name] = f"self.score{at}", "float"
    fields = {name: schema.fields[name] for name in schema.used} | plan.outputs()
    mode, served = f"self.opened.event.{MODE}", {(field, kinds[name]): values[name] for name, field in fields.items()}
    logs, turn = [], when("not self.is_done", ["ctx.fail(1)"])
    if plan.logs:
        details = {("_arrived_ms", "ticks"): "self.opened.arrived_ms"}
        for it in plan.parts:
            details |= {(f"_part{it.number}_{name}", "ticks"): f"self.part{it.number}.{name}" for name in DETAILS}
        logs = _publish(module, f"{plan.name}.log", "Log", served | details)
        finish += when(f"{mode} != steps.GET", logs)
    if raised:
        event = {(schema.fields[name], kinds[name]): values[name] for name in schema.used}
        errors = _publish(module, f"{plan.name}.raised", "Raised", event | raised)
        finish += when(f"{mode} != steps.GET and ({' or '.join(raised.values())})", errors)
        logs = logs + errors
    if plan.publishes:
        finish += when(f"{mode} == steps.TELL", _publish(module, f"{plan.name}.answers", "Answered", served))
    for reply in replies:
        turning = {("_ticket", "ticks"): "ctx.key()", ("_pages", "ticks"): str(len(reply))}
        first, *later = pages.made("Answer", reply, served | turning)
        is_wanted = f"self.opened.reply == {pages.number_of(reply)}"
        answer = [f"ctx.reply_to(self.opened.asker, {first})", *["self.is_done = True"] * bool(later)]
        finish += when(f"{mode} != steps.TELL and {is_wanted}", answer)
        for at, page in enumerate(later, 1):
            turn += when(
                f"m.page == {at} and {is_wanted}", [f"ctx.reply({page})", *["ctx.stop()"] * (at == len(later))]
            )
    # An actor stays until its last page has been fetched.
    finish += when("not self.is_done", ["ctx.stop()"])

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
    lines += method("on_page(self, m: Page, ctx: rf.Ctx)", turn)
    return module.add(f"actor({plan.answer_set!a}, max_sends={1 + len(logs)})", "Gather", state + lines)
