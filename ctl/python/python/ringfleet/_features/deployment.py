"""Brings a cluster to a definition, in steps between which it serves. A call that was cut off can be repeated."""

from __future__ import annotations

import re
import time
import warnings
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from .._compiler.package import build
from .._errors import CompileError, InvalidError, RefusedError
from .answer_code import write_model
from .code import Module, method
from .definition import Definition, Model
from .filling import History, fill, report_unused
from .plan import Part, Plan, Scoring
from .recognition import note_identities, recognised
from .status import clocks_of, deployed_plan, has_events, lost_rows, set_types

if TYPE_CHECKING:
    from .._client.blocking import Connection

_LANES_MAX = 256
_SETTINGS = ("shards", "workers", "placement", "recovery", "expire_after")
_SHARDS = 16
# An event that some part has not answered stays this long for `unanswered`.
_UNANSWERED_FOR = "7d"
_SETTLE_S, _POLL_S = 10.0, 0.02
# The library's own messages are all that a change can leave unread, and an event's columns are never removed.
_CONSENT: dict[str, Any] = {"allow_drop": True, "drop_messages": True, "allow_misread": True, "exact": True}


def topics(name: str) -> list[str]:
    return [f"{name}.{it}" for it in ("skipped", "answer.skipped", "answers", "log", "raised", "late")]


def _keep_topics(cluster: Connection, plan: Plan) -> None:
    are_kept = (True, True, plan.publishes, plan.logs, plan.derived, any(it.is_pending for it in plan.parts))
    kept = [name for name, is_kept in zip(topics(plan.name), are_kept, strict=True) if is_kept]
    cluster._native.keep_topics(plan.answer_set, kept).wait()


def unfinished(cluster: Connection, plan: Plan) -> Any:
    """The gathering actors of the events so far that have no answer, once their number has stopped falling."""
    import numpy
    from pyarrow import compute

    cluster.flush()
    if plan.lanes > 1:
        # Events may be on their way to the lanes of other shards.
        cluster._native.checkpoint(plan.name).wait()
    last = numpy.array([it["tickets"] for it in clocks_of(cluster, plan, plan.answered)])
    fewest, deadline = None, 0.0
    while True:
        actors = cluster.export(plan.answer_set).to_arrow()
        tickets, lanes = divmod(actors["key"].to_numpy().astype("int64"), plan.lanes)
        actors = actors.filter(compute.and_not(tickets <= last[lanes], actors["is_done"]))
        if fewest is None or len(actors) < fewest:
            fewest, deadline = len(actors), time.monotonic() + _SETTLE_S
        # Those that have waited for longer will not finish either.
        newest_s = (compute.max(actors["opened.arrived_ms"]).as_py() or 0) / 1000
        is_stale = len(actors) and all(actors["is_open"].to_pylist()) and newest_s < time.time() - 6 * _SETTLE_S
        if not len(actors) or is_stale or time.monotonic() > deadline:
            return actors
        time.sleep(_POLL_S)


def _remove_unused(cluster: Connection, name: str, plan: Plan | None) -> None:
    """The parts and models that the plan does not have. Without one, everything."""
    used = {name, plan.answer_set, *map(plan.set_of, plan.parts)} if plan else set()
    sets = [
        it
        for it, kind in set_types(cluster).items()
        if it == kind and re.fullmatch(rf"{name}(\.part\d+|\.answer)?", it)
    ]
    # Senders go before their receivers.
    for it in sorted(set(sets) - used, key=lambda it: (it != name, it.endswith(".answer"))):
        cluster._native.undeploy(it).wait()
    cluster._native.undeploy(f"{name}.model").wait()
    for table in cluster.tables():
        if table.name.startswith(f"{name}.model-") and table.version and not table.sets:
            # A checkpoint may still need it. Then a later deployment removes it.
            with suppress(RefusedError):
                cluster.delete_table(table.name)


def delete(cluster: Connection, name: str) -> None:
    _existing(cluster, name)
    _remove_unused(cluster, name, None)
    cluster._native.delete_topics(topics(name)).wait()


def _existing(cluster: Connection, name: str) -> Plan | None:
    sets = set_types(cluster)
    for it, kind in sets.items():
        if it == f"{name}.model" or (it != kind and re.fullmatch(rf"{name}\.(part\d+|answer)", it)):
            raise RefusedError(f"the set `{it}` belongs to something else; give the features another name")
    if name not in sets:
        return None
    try:
        return deployed_plan(cluster, name)
    except InvalidError:
        raise RefusedError(f"the set `{name}` belongs to something else; give the features another name") from None


def _put_model(cluster: Connection, name: str, model: Model) -> None:
    """A table must be declared before it is put, and put before it is scored with. So a type without a set declares it."""
    if any(it.name == model.scoring.table and it.version for it in cluster.tables()):
        return
    module, zeros = Module(), [0.0] * len(model.scoring.features)
    write_model(module, model.scoring)
    module.add("message", "Declare", [])
    module.add(
        f"actor({name + '.model'!a})",
        "Declaring",
        method("on_declare(self, m: Declare, ctx: rf.Ctx)", [f"ctx.scores(_MODEL, {zeros})"]),
    )
    cluster._native.undeploy(f"{name}.model").wait()
    cluster._native.deploy(f"{name}.model", build(module.run()["Declaring"]), "", "{}", None).wait()
    cautions = cluster._native.put_table(model.scoring.table, model.file, model.note, None, None, model.options).wait()[
        1
    ]
    for caution in cautions:
        warnings.warn(caution, stacklevel=5)


def _note_waiting(definition: Definition, plan: Plan, serving: Scoring | None) -> None:
    """A model that reads a feature which is not filled waits, and the one that is `serving` goes on."""
    plan.waiting = definition.depending_on(name for name, (part, _) in plan.places().items() if part.is_pending)
    plan.scoring = definition.scoring()
    if plan.scoring and set(plan.scoring.features) & set(plan.waiting):
        read = zip(serving.features, serving.signatures, strict=True) if serving else ()
        for name in (name for name, it in read if name in plan.waiting or definition.signature(name) != it):
            raise RefusedError(
                f"the model that is serving reads {name!r}, and must go on until the new one's features are filled; "
                "keep that feature as it is for now, and give a changed one another name, or deploy with reset=True, which discards the live state"
            )
        plan.scoring = serving
    note_identities(definition, plan)


def _classes(definition: Definition, plan: Plan, new: Sequence[Part], retiring: Sequence[Part]) -> dict[str, Any]:
    """The entry still asks for the reply that clients know."""
    return definition.module(plan, new, retiring, plan.reply).run()


def _check_compiles(classes: Mapping[str, Any], new: Sequence[Part]) -> None:
    """So that an error leaves the cluster as it was."""
    for name in ("Entry", "Gather", *(f"Part{it.number}" for it in new)):
        try:
            build(classes[name])
        except CompileError as error:
            if name == "Gather" and str(error).startswith("the state has"):
                raise InvalidError(
                    "one event's features take over 4,096 bytes; split them among several `Features`"
                ) from None
            raise


def _settings(plan: Plan, *names: str) -> dict[str, Any]:
    return {name: it for name, it in plan.settings.items() if name in names} | {"durability": "journal"}


def _deploy_gather(cluster: Connection, plan: Plan, classes: Mapping[str, Any]) -> None:
    settings = _settings(plan, "shards", "workers", "placement", "recovery")
    cluster.deploy(classes["Gather"], on_failure="skip", expire_after=_UNANSWERED_FOR, **_CONSENT, **settings)


def _deploy_entry(cluster: Connection, plan: Plan, classes: Mapping[str, Any]) -> None:
    # Lanes fall on shards by their hash, so more shards keep them apart.
    settings = _settings(plan, "placement", "recovery")
    settings["shards"] = 1 if plan.lanes == 1 else 4 * plan.lanes
    cluster.deploy(classes["Entry"], on_failure="skip", **_CONSENT, **settings)


def _switch_reply(cluster: Connection, definition: Definition, plan: Plan) -> None:
    """By now the entry has declared the new reply, so a client that asks from here on can read it."""
    former, plan.reply = plan.reply, definition.reply(plan)
    if former != plan.reply:
        _deploy_entry(cluster, plan, definition.module(plan, [], [], former).run())


def _unfilled(cluster: Connection, plan: Plan, history: History) -> list[Part]:
    """The parts that take a history. Beside pending ones, those that have long served without any go on so."""
    if not any(it.is_pending for it in plan.parts):
        return [it for it in plan.parts if it.is_empty]
    empty = {it.stream for it in plan.parts if it.is_empty and it.stream in history.rows}
    unused = {it for it in empty if not has_events(cluster, plan, it)}
    return [it for it in plan.parts if it.is_pending or it.stream in unused and it.is_empty]


def warm(cluster: Connection, definition: Definition, history: History) -> str | None:
    """If the history does not fit, it changes nothing and returns why."""
    old = recognised(definition, deployed_plan(cluster, definition.name))
    plan = definition.plan(old)
    if (plan.features, plan.parts) != (old.features, old.parts):
        raise RefusedError("other features are deployed than these; deploy them first")
    if cause := fill(cluster, definition, plan, _unfilled(cluster, plan, history), history, is_served=True):
        return cause
    _note_waiting(definition, plan, old.scoring)
    classes = _classes(definition, plan, [], [])
    if definition.model:
        _put_model(cluster, plan.name, definition.model)
    # The model comes last, when every event has its features.
    _deploy_entry(cluster, plan, classes)
    unfinished(cluster, plan)
    _deploy_gather(cluster, plan, classes)
    _switch_reply(cluster, definition, plan)
    _remove_unused(cluster, plan.name, plan)
    cluster._native.delete_topics([f"{plan.name}.late"]).wait()
    return None


def _note_lanes(definition: Definition, plan: Plan, old: Plan | None, lanes: int | None) -> None:
    """A stream's lane follows the key of its first feature, and for the answered one that of the very first."""
    if lanes is not None:
        if isinstance(lanes, bool) or not isinstance(lanes, int) or not 1 <= lanes <= _LANES_MAX:
            raise InvalidError(f"`lanes` is from 1 to {_LANES_MAX}, not {lanes!r}")
        if old and old.lanes != lanes:
            raise InvalidError(f"the features are deployed with lanes={old.lanes}; to change that, pass reset=True")
        plan.lanes = lanes
    if plan.lanes == 1:
        return
    # A stream that has had events without a column stays in the lane 0, where its cuts are.
    plan.lane_columns = dict(plan.lane_columns)
    for it in (it for it in definition.features.values() if it.stream):
        for stream, column in ((plan.answered, it.on[0]), (str(it.stream), it.by[0])):
            if not old or stream not in old.streams:
                plan.lane_columns.setdefault(stream, column)
    for stream, column in plan.lane_columns.items():
        if stream in definition.streams and column in plan.streams[stream].unused:
            raise InvalidError(f"{column!r} chooses the lane of {stream!r}; keep it in the schema, or pass reset=True")


def _check_paths(definition: Definition, old: Plan) -> None:
    """Refuses answers that would outgrow a path which may be in use."""
    plan = definition.plan(old)
    lost = ["HTTP"] if len(old.reply) == 1 < len(definition.reply(plan)) else []
    lost += ["Kafka", "`answers`"] if old.publishes and not definition.publishes(plan) else []
    if lost:
        raise RefusedError(
            f"the answers would exceed one message of 512 bytes, and stop reaching {' and '.join(lost)}; "
            "pass allow_wide=True if only `ask`, `ask_table` and the `log` need them"
        )


def _planned(
    cluster: Connection,
    definition: Definition,
    old: Plan | None,
    options: tuple[bool | None, int | None],
    settings: Mapping[str, Any],
) -> tuple[Plan, list[Part]]:
    """With the new parts."""
    plan, (log, lanes) = definition.plan(old), options
    _note_lanes(definition, plan, old, lanes)
    plan.logs, plan.settings = plan.logs if log is None else log, {"shards": _SHARDS, **plan.settings, **settings}
    new = [it for it in plan.parts if not old or it.number > old.parts_made]
    is_running = old and (old.loaded or any(has_events(cluster, old, it) for it in old.streams))
    for part in new:
        part.is_pending = bool(is_running)
    _note_waiting(definition, plan, old.scoring if old else None)
    return plan, new


def deploy(
    cluster: Connection,
    definition: Definition,
    history: History | None,
    log: bool | None,
    lanes: int | None,
    reset: bool,
    allow_wide: bool,
    settings: Mapping[str, Any],
) -> None:
    for name in settings.keys() - _SETTINGS:
        raise TypeError(f"unexpected keyword argument '{name}'")
    old = _existing(cluster, definition.name)
    old = recognised(definition, old) if old and not reset else None
    if old and not allow_wide:
        _check_paths(definition, old)
    plan, new = _planned(cluster, definition, old, (log, lanes), settings)
    retiring = [it for it in (old.parts if old else ()) if all(it.number != kept.number for kept in plan.parts)]
    classes = _classes(definition, plan, new, retiring)
    _check_compiles(classes, new)
    if history:
        history.check(new)
    if reset:
        delete(cluster, plan.name)
    # What an interrupted call has left.
    _remove_unused(cluster, plan.name, old)
    if definition.model and plan.scoring == definition.scoring():
        _put_model(cluster, plan.name, definition.model)
    _deploy_gather(cluster, plan, classes)
    _keep_topics(cluster, plan)
    for part in new:
        cluster.deploy(classes[f"Part{part.number}"], **_settings(plan, *_SETTINGS))
    if history and not old:
        fill(cluster, definition, plan, new, history, is_served=False)
        classes = _classes(definition, plan, [], [])
    _deploy_entry(cluster, plan, classes)
    unwaited = [it for it in new if old and not it.is_pending]
    if any(clock["cut_ties"] for it in {it.stream for it in unwaited} for clock in clocks_of(cluster, plan, it)):
        # The very first events have come during this call, before the new parts.
        for part in unwaited:
            part.is_pending = True
        _note_waiting(definition, plan, None)
        classes = _classes(definition, plan, [], retiring)
        _keep_topics(cluster, plan)
        _deploy_gather(cluster, plan, classes)
        _deploy_entry(cluster, plan, classes)
    _switch_reply(cluster, definition, plan)
    if retiring:
        unfinished(cluster, plan)
    for stream in {it.stream for it in retiring}:
        # A row that is on its way to a deleted set would count as lost.
        lost_rows(cluster, plan, stream)
    _remove_unused(cluster, plan.name, plan)
    if history and any(it.is_empty for it in plan.parts):
        if cause := warm(cluster, definition, history):
            warnings.warn(f"the features are deployed without the history: {cause}", stacklevel=3)
    elif history and old:
        report_unused(cluster, definition, plan, history)
    elif plan.waiting:
        warnings.warn(f"{plan.waiting} are missing until `warm` has given them their history", stacklevel=3)
