"""Scores DataFrames with the built-in actor type `scorer`. Its model has a fixed width, so a narrower one is padded."""

from __future__ import annotations

import json
import re
import secrets
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, final

from ._convert import column_names, is_a
from ._errors import InvalidError, RefusedError
from ._tables import as_file, default_note, xgboost_wrapper

if TYPE_CHECKING:
    from ._blocking import Connection

_MODEL = "scorer.model"
# Each row of a batch has an actor, so this bounds the memory of the set.
_BATCH_ROWS = 65_536


def _padded(model: Any, width: int) -> tuple[bytes, int, list[str]]:
    """The model's file with unused features up to `width`, its own number of features, and their names if it has any."""
    if is_a(model, "xgboost", "XGBModel") or is_a(model, "xgboost", "Booster"):
        is_booster = is_a(model, "xgboost", "Booster")
        document = json.loads(model.save_raw("json") if is_booster else xgboost_wrapper(model, "json"))
        learner = document["learner"]
        count, names = int(learner["learner_model_param"]["num_feature"]), learner.get("feature_names", [])
        learner["learner_model_param"]["num_feature"] = str(width)
        learner["feature_names"] = []
        return json.dumps(document).encode(), count, names
    if is_a(model, "lightgbm", "LGBMModel") or is_a(model, "lightgbm", "Booster"):
        names, text = getattr(model, "booster_", model).feature_name(), as_file(model)
        assert isinstance(text, bytes)
        text = re.sub(rb"(?m)^max_feature_idx=.*$", b"max_feature_idx=%d" % (width - 1), text, count=1)
        is_unnamed = names == [f"Column_{at}" for at in range(len(names))]
        return re.sub(rb"(?m)^feature_names=.*\n", b"", text, count=1), len(names), [] if is_unnamed else names
    raise InvalidError(f"expected a model of XGBoost or LightGBM, not {default_note(model)}")


def _numbers(frame: Any, name: str) -> Any:
    """A column as an array of `float32`, with NaN for a null."""
    import pyarrow

    try:
        column = frame[name]
        column = pyarrow.array(column) if is_a(column, "pandas", "Series") else pyarrow.chunked_array(column)
    except (TypeError, ValueError) as error:
        raise InvalidError(f"column `{name}`: {error}") from error
    types = pyarrow.types
    if not any(is_it(column.type) for is_it in (types.is_integer, types.is_floating, types.is_boolean, types.is_null)):
        raise InvalidError(f"column `{name}` holds {column.type}; pass numbers, and a category as its code in training")
    return column.cast(pyarrow.float32(), safe=False).to_numpy(zero_copy_only=False)


@final
class Scorer:
    """Puts a model of XGBoost or LightGBM into the cluster, for a set of the type `scorer`. Needs NumPy and PyArrow.

    `features` names the columns in the model's order; by default the model has their names.
    """

    def __init__(
        self, cluster: Connection, model: object, *, features: Sequence[str] | None = None, set: str = "scorer"
    ) -> None:
        self._cluster, self._set = cluster, set
        self._width = cluster.table(_MODEL).features or 0
        file, count, names = _padded(model, self._width)
        if count > self._width:
            raise InvalidError(f"the model has {count} features, but the cluster's `scorer` takes {self._width}")
        self.features = list(names if features is None else features)
        if len(self.features) != count:
            raise InvalidError(f"the model has {count} features; name as many columns in `features`")
        if self.features != names and sorted(self.features) == sorted(names):
            raise InvalidError(f"`features` must be in the model's order: {', '.join(names)}")
        self.version = cluster.put_table(_MODEL, file, note=default_note(model)).version

    def score(self, frame: Any) -> Any:
        """Returns a NumPy array with the score of each row of a pandas or Polars DataFrame, or of a PyArrow table."""
        import numpy

        columns = column_names(frame) or []
        for name in self.features:
            if columns.count(name) != 1:
                raise InvalidError(f"the table has {columns.count(name) or 'no'} columns named `{name}`")
        values = [_numbers(frame, name) for name in self.features]
        scores = numpy.empty(len(values[0]), numpy.float32)
        for start in range(0, len(scores), _BATCH_ROWS):
            rows = slice(start, start + _BATCH_ROWS)
            scores[rows] = self._score_batch([column[rows] for column in values])
        return scores

    def _score_batch(self, columns: list[Any]) -> Any:
        import numpy
        import pyarrow

        count, tag = len(columns[0]), secrets.randbits(63)
        rows = numpy.zeros((count, self._width), numpy.float32)
        rows[:, : len(columns)] = numpy.column_stack(columns)
        features = pyarrow.FixedSizeListArray.from_arrays(rows.ravel(), self._width)
        table = pyarrow.table({"key": numpy.arange(count), "features": features, "tag": numpy.full(count, tag)})
        self._cluster.tell_table(self._set, "Score", table)
        states = self._cluster.export(self._set).to_arrow()
        keys, tags, versions, scores = (states[name].to_numpy() for name in ("key", "tag", "version", "score"))
        ours = tags == numpy.uint64(tag)
        if ours.sum() != count:
            raise RefusedError(f"another caller has used the set `{self._set}` meanwhile; give each its own set")
        if (versions[ours] != self.version).any():
            raise RefusedError(f"version {self.version} of {_MODEL} has been replaced; a cluster has one at a time")
        return scores[ours][numpy.argsort(keys[ours])]
