"""Splits features into parts that fit a state and a message, and keeps those that are deployed already.

The entry's code holds the plan as JSON, so a plan and the actors that follow it are replaced in one step.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from dataclasses import asdict, dataclass, field, replace
from typing import Any

from .._errors import InvalidError, RefusedError
from .columns import MESSAGE_BYTES_MAX, Schema, bytes_of, identifiers
from .feature import Feature, Input
from .pages import Pages
from .signatures import digest
from .slots import HEAD_BYTES, STATE_BYTES_MAX, slot_key, slots_of

_FORMAT = 1
# Of the library's own fields in the messages to and from a part.
_PART_HEAD_BYTES = 24


@dataclass
class Part:
    """An actor type with some features of one stream and key.

    `inputs` and `values` are the fields of the messages to and from it, each as a signature and a type. The signature
    of a feature that has been removed is empty, since its inputs may have stopped. A part `is_pending` while it lacks
    events that the others have, and `is_empty` until it has been given a history.
    """

    number: int
    tag: str
    stream: str
    by: list[str]
    on: list[str]
    inputs: list[list[str]]
    values: list[list[str]]
    is_pending: bool = False
    is_empty: bool = True


@dataclass
class Scoring:
    """A model as the actors use it. A feature with an empty list of `categories` is passed by value.

    The `signatures` are those of its features, as they were defined when it was deployed.
    """

    table: str
    features: list[str]
    categories: dict[str, list[str]]
    scores: list[str]
    signatures: list[str] = field(default_factory=list)


@dataclass
class Loaded:
    """Where a stream's history has ended: its latest time, each lane's rows of that time, and where live events begin.

    The `checksums` of its columns tell another history from it. `times` is the sum of its times, as a `Clock` has it.
    """

    latest_ms: int = 0
    ties: list[int] = field(default_factory=list)
    until_ms: int = 0
    rows: int = 0
    checksums: dict[str, int] = field(default_factory=dict)
    first_ms: int = 0
    times: int = 0


@dataclass
class Plan:
    """`streams` has every stream that was ever deployed, since its position numbers its fields in the entry's state.

    `features` maps each name to its signature, which is empty for a derived one. Each `wave` of new parts begins at its
    own point of the streams, and the features that are `waiting` are missing until it is filled. `reply` is the layout
    of the answers that the entry asks for. With several `lanes`, a stream's column in `lane_columns` chooses an event's.
    """

    name: str
    answered: str
    streams: dict[str, Schema]
    features: dict[str, str]
    parts: list[Part] = field(default_factory=list)
    parts_made: int = 0
    wave: int = 0
    waiting: list[str] = field(default_factory=list)
    loaded: dict[str, Loaded] = field(default_factory=dict)
    scoring: Scoring | None = None
    lanes: int = 1
    lane_columns: dict[str, str] = field(default_factory=dict)
    logs: bool = False
    publishes: bool = True
    reply: Pages = field(default_factory=list)
    settings: dict[str, Any] = field(default_factory=dict)

    def to_json(self) -> str:
        return json.dumps({"format": _FORMAT, **asdict(self)}, separators=(",", ":"))

    @staticmethod
    def from_json(text: str) -> Plan:
        given = json.loads(text)
        if given.pop("format") != _FORMAT:
            raise RefusedError(f"`{given['name']}` was deployed by a later version of the package; upgrade it")
        plan = Plan(**given)
        plan.streams = {name: Schema(**it) for name, it in given["streams"].items()}
        plan.loaded = {name: Loaded(**it) for name, it in given["loaded"].items()}
        plan.parts = [Part(**it) for it in given["parts"]]
        plan.scoring = given["scoring"] and Scoring(**given["scoring"])
        return plan

    @property
    def answer_set(self) -> str:
        return f"{self.name}.answer"

    @property
    def derived(self) -> list[str]:
        return [name for name, signature in self.features.items() if not signature]

    def only_counts(self, part: Part) -> bool:
        """Whether the part gets the rows that it counts apart from those that it answers, and so confirms them."""
        return part.stream != self.answered or part.is_pending or part.by != part.on

    def set_of(self, part: Part) -> str:
        return f"{self.name}.part{part.number}"

    def number_of(self, stream: str) -> int:
        return list(self.streams).index(stream)

    def places(self) -> dict[str, tuple[Part, int]]:
        """The part of each feature that is not derived, and its position among the part's values."""
        found = {value[0]: (part, at) for part in self.parts for at, value in enumerate(part.values) if value[0]}
        return {name: found[signature] for name, signature in self.features.items() if signature}

    def outputs(self) -> dict[str, str]:
        """The field of each feature and score in an answer."""
        names = [*self.features, *(self.scoring.scores if self.scoring else ())]
        return identifiers(names, self.streams[self.answered].fields.values())


def inputs_of(features: Iterable[Feature]) -> dict[str, Input]:
    return {it.signature: it for feature in features for it in feature._inputs}


def _fits(features: list[Feature]) -> bool:
    messages = ([it.type for it in inputs_of(features).values()], [it._type for it in features])
    if any(_PART_HEAD_BYTES + bytes_of(it) > MESSAGE_BYTES_MAX for it in messages):
        return False
    return HEAD_BYTES + sum(slot.bytes for slot in slots_of(features)) <= STATE_BYTES_MAX


def check_size(name: str, feature: Feature) -> None:
    if not _fits([feature]):
        advice = "widen its `step`" if feature.step_ms else "lower its `nth`, or declare a shorter text"
        raise InvalidError(
            f"{name!r} takes {slots_of([feature])[0].bytes:,} bytes, and a state has {STATE_BYTES_MAX:,}; {advice}"
        )


def _packed(features: Iterable[Feature]) -> list[list[Feature]]:
    groups: list[list[Feature]] = []
    # The largest first, so that small ones fill the gaps.
    for it in sorted(features, key=lambda it: (-slots_of([it])[0].bytes, it._signature)):
        same = [group for group in groups if (group[0].stream, group[0].by, group[0].on) == (it.stream, it.by, it.on)]
        same.sort(key=lambda group: slot_key(it) not in map(slot_key, group))
        if group := next((group for group in same if _fits([*group, it])), None):
            group.append(it)
        else:
            groups.append([it])
    return groups


def planned(
    name: str, answered: str, streams: dict[str, Schema], features: dict[str, Feature], old: Plan | None
) -> Plan:
    """The parts whose number is above `old.parts_made` are new."""
    signatures = {name: "" if it.kind == "derived" else it._signature for name, it in features.items()}
    wanted = {it._signature: it for it in features.values() if it.kind != "derived"}
    plan = Plan(name, answered, streams, signatures)
    if old:
        if old.answered != answered:
            raise InvalidError(f"{old.answered!r} is deployed as the answered stream; to change that, pass reset=True")
        later = {name: it.after(old.streams[name]) if name in old.streams else it for name, it in streams.items()}
        plan = replace(old, streams=old.streams | later, features=signatures, parts=[], loaded=dict(old.loaded))
        has_news = not wanted.keys() <= {value[0] for part in old.parts for value in part.values}
        # The entry knows only where the latest wave began, so parts that still wait begin again with the next.
        for part in (it for it in old.parts if not (it.is_pending and has_news)):
            values = [[it if wanted.pop(it, None) else "", kind] for it, kind in part.values]
            plan.parts += [replace(part, values=values)] if any(it for it, _ in values) else []
        plan.wave += has_news
    for group in _packed(wanted.values()):
        first, plan.parts_made = group[0], plan.parts_made + 1
        inputs = [[signature, it.type] for signature, it in inputs_of(group).items()]
        values = [[it._signature, it._type] for it in group]
        place = (str(first.stream), list(first.by), list(first.on))
        plan.parts.append(Part(plan.parts_made, digest(inputs, values)[:4], *place, inputs, values))
    return plan
