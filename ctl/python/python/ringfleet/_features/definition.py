"""What a `Features` has been told, and all that follows from it without rows or a cluster."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from .._errors import InvalidError
from .._tables.inputs import Inputs, positions_of
from .._tables.models import ModelOptions, content, import_options
from .._tables.shared import as_file, default_note
from . import answer_code, entry_code, pages, part_code
from .code import Module
from .columns import capacity, checked_name
from .feature import Feature, Input
from .plan import Part, Plan, Scoring, check_size, inputs_of, planned
from .signatures import digest
from .streams import FeatureStream, check_key


@dataclass(frozen=True)
class Model:
    scoring: Scoring
    file: bytes
    options: str
    note: str


@dataclass
class Definition:
    name: str
    max_ahead_ms: int | None
    streams: dict[str, FeatureStream] = field(default_factory=dict)
    answered: str | None = None
    features: dict[str, Feature] = field(default_factory=dict)
    model: Model | None = None

    @property
    def asking(self) -> FeatureStream:
        """The answered stream."""
        name = self.answered or next((name for name, it in self.streams.items() if not it._key), None)
        if name is None:
            raise InvalidError(
                "there is no stream whose events get features; declare one with `stream`, if need be with only the time and the keys"
            )
        return self.streams[name]

    def kinds_before(self, name: str | None) -> dict[str, str]:
        """The type of each column and feature that a derived feature can read."""
        names = list(self.features)
        earlier = names if name is None else names[: names.index(name)]
        return self.asking._schema.columns | {it: self.features[it]._type for it in earlier}

    def reads(self, name: str) -> list[str]:
        function = self.features[name]._function
        return [] if function is None else function.reads(self.kinds_before(name))

    def signature(self, name: str) -> str:
        """That of a column or feature, with all that it is derived from."""
        if (feature := self.features.get(name)) is None:
            return self.asking._schema.columns.get(name, "")
        if feature._function is None:
            return feature._signature
        return digest(feature._function.signature, [(it, self.signature(it)) for it in self.reads(name)])

    def scoring(self) -> Scoring | None:
        if self.model is None:
            return None
        return replace(self.model.scoring, signatures=[self.signature(it) for it in self.model.scoring.features])

    def depending_on(self, names: Iterable[str]) -> list[str]:
        """These features, and those that are derived from them."""
        found = set(names)
        for name in self.features:
            found |= {name} if found.intersection(self.reads(name)) else set()
        return [it for it in self.features if it in found]

    def inputs(self, stream: str | None = None) -> dict[str, Input]:
        return inputs_of(it for it in self.features.values() if stream in (None, it.stream))

    def _check(self) -> None:
        if not self.features:
            raise InvalidError(
                "there is no feature; add one, as in `features[name] = stream.groupby(key).rolling('1d').count()`"
            )
        asking = self.asking._schema
        scores = self.model.scoring.scores if self.model else []
        for name in (*self.features, *scores):
            if name in asking.columns or (name in self.features and name in scores):
                raise InvalidError(
                    f"{name!r} names two things among the columns of {asking.name!r}, the features and the score; rename one"
                )
        for name, it in self.features.items():
            self.reads(name)
            if it.stream is not None:
                check_size(name, it)
                if missing := [column for column in it.on if column not in asking.columns]:
                    raise InvalidError(
                        f"{name!r} is looked up by {missing[0]!r}, which the answered stream {asking.name!r} lacks; "
                        "add it to its schema, or name its column with groupby(..., on=column)"
                    )
                if check_key(asking, it.on) != check_key(self.streams[it.stream]._schema, it.by):
                    raise InvalidError(
                        f"the key {it.by} of {it.stream!r} and {it.on} of {asking.name!r} differ in their types"
                    )
        for name in self.model.scoring.features if self.model else ():
            if name not in self.kinds_before(None):
                raise InvalidError(f"the model reads {name!r}, which is no feature any more; set another model")

    def plan(self, old: Plan | None = None) -> Plan:
        self._check()
        streams = {name: it._schema for name, it in self.streams.items()}
        plan = planned(self.name, self.asking.name, streams, self.features, old)
        plan.scoring = self.scoring()
        return plan

    def _outputs(self, plan: Plan) -> dict[str, str]:
        kinds = self.kinds_before(None)
        return {field: kinds.get(name, "float") for name, field in plan.outputs().items()}

    def reply(self, plan: Plan) -> pages.Pages:
        return pages.reply_of(self._outputs(plan))

    def publishes(self, plan: Plan) -> bool:
        """Whether an event fits one message with its answer."""
        schema = plan.streams[plan.answered]
        event = {schema.fields[it]: schema.columns[it] for it in schema.used}
        return len(pages.paged(event | self._outputs(plan))) == 1

    def module(
        self, plan: Plan, new: Sequence[Part], retiring: Sequence[Part] = (), former: pages.Pages | None = None
    ) -> Module:
        """The classes `Entry` and `Gather`, and `Part1` and so on for the new parts. They also know a `former` reply."""
        reply = self.reply(plan)
        plan.reply, plan.publishes = plan.reply or reply, self.publishes(plan)
        replies = [reply, former] if former and former != reply else [reply]
        module = Module()
        entry_code.write_messages(module, plan)
        for it in replies:
            pages.write(module, "Answer", it)
        for part in (*plan.parts, *retiring):
            part_code.write_messages(module, part, is_live=True)
        for part in new:
            part_code.write_actor(module, plan, part, self.features, is_live=True)
        answer_code.write_actor(module, plan, self.features, list(retiring), replies)
        checks = {name: it._check for name, it in self.streams.items()}
        entry_code.write_actor(module, plan, checks, self.inputs(), self.max_ahead_ms, replies)
        return module

    def offline(self, plan: Plan, *, has_details: bool = False) -> dict[str, Any]:
        """The variables of a module with the parts, which reply to whoever asks."""
        module = Module()
        for part in plan.parts:
            part_code.write_messages(module, part, is_live=False, has_details=has_details)
            part_code.write_actor(module, plan, part, self.features, is_live=False, has_details=has_details)
        return module.run()

    def by_stream(self, history: object) -> dict[str, Any]:
        if not isinstance(history, Mapping):
            if len(self.streams) > 1:
                raise InvalidError(f"the history maps each of {list(self.streams)} to its rows")
            return dict.fromkeys(self.streams, history)
        named = {stream_name(stream): rows for stream, rows in history.items()}
        for name in named.keys() - self.streams.keys():
            raise InvalidError(f"the history has rows for {name!r}, and the streams are {list(self.streams)}")
        return named

    def set_model(self, model: object, features: Sequence[str] | None, name: str, options: ModelOptions) -> None:
        file, kinds = content(as_file(model)), self.kinds_before(None)
        inputs = Inputs(file, features, options.get("categories"), None)
        if not inputs.columns:
            raise InvalidError(f"the model has {len(inputs.features)} features without names; name them in `features`")
        names, known = [], list(kinds)
        for column in inputs.columns:
            if len(found := positions_of(known, column)) != 1:
                raise InvalidError(
                    f"the model reads {column!r}, which names {len(found) or 'no'} features or columns of {self.asking.name!r}"
                )
            names.append(known[found[0]])
        imported, categories = import_options(model, file, {**options, "features": names}), {}
        # A sample may have told categories that the file lacks.
        told = dict(json.loads(imported)["categories"])
        for column, it in zip(names, inputs.features, strict=True):
            if seen := it.categories or told.get(column):
                categories[column] = seen if capacity(kinds[column]) else []
            elif capacity(kinds[column]):
                raise InvalidError(
                    f"{column!r} is text, but the model's file has no categories for it; "
                    "train on a categorical column, and pass a `sample` of the training data or `categories`"
                )
        version = hashlib.sha256(file + imported.encode() + ascii(categories).encode()).hexdigest()[:8]
        name = checked_name("the score", name)
        scores = [name] if inputs.outputs == 1 else [f"{name}_{at}" for at in range(inputs.outputs)]
        self.model = Model(
            Scoring(f"{self.name}.model-{version}", names, categories, scores), file, imported, default_note(model)
        )


def stream_name(stream: object) -> str:
    return stream.name if isinstance(stream, FeatureStream) else checked_name("a stream", stream)
