"""Shared tables: what `put_table` takes, and what the calls return."""

from __future__ import annotations

import io
import json
import os
import warnings
import zipfile
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Literal, TypeAlias

from .._convert import is_a
from .._errors import InvalidError
from . import sklearn_json

Activation: TypeAlias = Literal["identity", "relu", "sigmoid", "tanh", "exp", "softmax"]


@dataclass(frozen=True, slots=True)
class TableVersion:
    """One version of a shared table.

    Attributes:
        version: The version's number, counted from 1.
        digest: The SHA-256 of its bytes.
        bytes: Its size in bytes.
        note: The note that was given when it was uploaded.
        time_ms: When it was uploaded, in milliseconds since 1970.

    See the example of [`SharedTable`][ringfleet.SharedTable].
    """

    version: int
    digest: str
    bytes: int
    note: str
    time_ms: int


@dataclass(frozen=True, slots=True)
class TableSwitch:
    """A shared table's switch to another version, while that switch is in progress.

    Attributes:
        version: The version to which the table is switching.
        phase: How far the switch has come.
        waiting_for: What the switch is waiting for.

    See the example of [`SharedTable`][ringfleet.SharedTable].
    """

    version: int
    phase: str | None
    waiting_for: list[str]


@dataclass(frozen=True, slots=True)
class TableInfo:
    """The description of a shared table or model.

    `fields`, `row_bytes` and `features` are all None if no actor type on a running node declares the table.

    Attributes:
        name: The table's name.
        version: The version that handlers see, or 0 if none has been uploaded.
        fields: The type of each field of a row.
        row_bytes: The size of a row in bytes.
        features: The number of a model's features.
        versions: The retained versions, oldest first.
        pinned: The retained versions that checkpoints still need.
        sets: The sets that read the table.
        switch: The switch to another version that is in progress, if any.
        problems: Which nodes cannot load the current version, and why.

    See the example of [`SharedTable`][ringfleet.SharedTable].
    """

    name: str
    version: int
    fields: dict[str, str] | None
    row_bytes: int | None
    features: int | None
    versions: list[TableVersion]
    pinned: list[int]
    sets: list[str]
    switch: TableSwitch | None
    problems: list[str]


def table_info(text: str) -> TableInfo:
    info = json.loads(text)
    info["fields"] = None if info["fields"] is None else dict(info["fields"])
    info["versions"] = [TableVersion(**version) for version in info["versions"]]
    info["switch"] = info["switch"] and TableSwitch(**info["switch"])
    return TableInfo(**info)


def table_version(text: str, cautions: list[str] | None = None) -> TableVersion:
    for caution in cautions or []:
        warnings.warn(caution, stacklevel=3)
    return TableVersion(**json.loads(text))


def default_note(data: object) -> str:
    if isinstance(data, str | os.PathLike):
        return os.path.basename(os.fsdecode(data))
    return f"{type(data).__module__.partition('.')[0]}.{type(data).__name__}".removeprefix("builtins.")


def as_file(data: Any) -> str | bytes | None:
    """A path, or the content of a file that holds the data. None for what should come as an Arrow stream."""
    if isinstance(data, str | os.PathLike):
        return os.fsdecode(data)
    if isinstance(data, bytes | bytearray):
        return bytes(data)
    if is_a(data, "xgboost", "XGBModel"):
        return _xgboost_wrapper(data)
    if is_a(data, "xgboost", "Booster"):
        sklearn_json.check_methods(data, "xgboost")
        return bytes(data.save_raw("ubj"))
    if is_a(data, "lightgbm", "LGBMModel") or is_a(data, "lightgbm", "Booster"):
        return _lightgbm(data)
    if is_a(data, "sklearn.base", "BaseEstimator"):
        return sklearn_json.as_json(data)
    if is_a(data, "onnx", "ModelProto"):
        return bytes(data.SerializeToString())
    is_column = (
        is_a(data, "pandas", "Series") or is_a(data, "polars", "Series") or is_a(data, "pyarrow", "ChunkedArray")
    )
    is_lazy = is_a(data, "polars", "LazyFrame") or is_a(data, "pyarrow.dataset", "Dataset")
    if is_lazy or (hasattr(data, "__arrow_c_stream__") and not is_column):
        return None
    file = io.BytesIO()
    if isinstance(data, Mapping) and data:
        with zipfile.ZipFile(file, "w") as archive:
            for name, array in data.items():
                with archive.open(f"{name}.npy", "w", force_zip64=True) as entry:
                    _write_array(entry, array, f"array `{name}`")
    elif isinstance(data, list | tuple) or hasattr(data, "__array__"):
        _write_array(file, data, "the array")
    else:
        expected = (
            "a path, an array, a dict of arrays, a DataFrame, or a model of XGBoost, LightGBM, scikit-learn or ONNX"
        )
        raise InvalidError(f"expected {expected}, not {default_note(data)}")
    return file.getvalue()


def _lightgbm(model: Any) -> bytes:
    sklearn_json.check_methods(model, "lightgbm")
    # A wrapper passes its parameters on to `predict`, and the file lacks those.
    parameters = model.get_params() if is_a(model, "lightgbm", "LGBMModel") else {}
    if str(parameters.get("pred_early_stop")).lower() in ("true", "+"):
        raise InvalidError("LightGBM's `pred_early_stop` is not supported, because it skips trees for some rows")
    return str(getattr(model, "booster_", model).model_to_string()).encode()


def _xgboost_wrapper(model: Any) -> bytes:
    sklearn_json.check_methods(model, "xgboost")
    booster = model.get_booster().copy()
    parameters = {"missing": "nan" if model.missing is None else str(float(model.missing))}
    if hasattr(model, "predict_proba") and model.objective == "binary:logitraw":
        # The reader needs the wrapper's kind, because only a classifier turns a raw logit into a probability.
        parameters["_estimator_type"] = "classifier"
    # As in the wrapper's own file, the attribute `scikit_learn` says that predictions end at the best round.
    booster.set_attr(scikit_learn=json.dumps(parameters))
    return bytes(booster.save_raw("ubj"))


def _write_array(file: Any, value: Any, label: str) -> None:
    import numpy

    if is_a(value, "torch", "Tensor"):
        value = value.detach().cpu()
        value = value.float() if value.is_floating_point() and value.element_size() < 4 else value
    if is_a(value, "numpy.ma", "MaskedArray") and value.mask.any():
        raise InvalidError(f"{label} has masked values; call `filled` first")
    try:
        array = numpy.asarray(value)
        # The format has no names for these types, and float32 holds their values.
        if array.dtype.type.__module__ == "ml_dtypes":
            array = array.astype(numpy.float32)
        if array.dtype.kind in "OT" and all(isinstance(item, str) for item in array.flat):
            array = numpy.array(array.tolist(), str)
        numpy.save(file, array, allow_pickle=False)
    except (TypeError, ValueError) as error:
        raise InvalidError(f"{label}: {error}") from error
