"""Shared tables and models, read back through an actor."""

import asyncio
import hashlib
import math
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import lightgbm
import ml_dtypes
import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest
import ringfleet
import xgboost
from conftest import ctl
from ringfleet import Connection, InvalidError

ROOT = Path(__file__).parents[3]
ZONES: dict[str, Any] = {"id": [7, 8], "scale": [1.5, -2], "name": ["Zürich", "Bern"], "grid": [[1, 2, 3], [4, 5, 6]]}
FEATURES = ["month", "day", "sched_dep_minute", "dep_delay_minutes", "air_time_minutes", "distance_miles", "carrier"]


@pytest.fixture
def operator() -> Iterator[Connection]:
    with ringfleet.connect("dev", timeout=60) as connection:
        yield connection


@pytest.fixture
def scorer(new_set: Callable[[str], str]) -> Iterator[str]:
    name = new_set("test.scorer")
    yield name
    ctl("delete", name)


def test_rows_come_from_arrays_frames_and_files(operator: Connection, scorer: str, tmp_path: Path) -> None:
    records = np.zeros(2, [("id", "u2"), ("scale", "f8"), ("name", "U9"), ("grid", "i4", 3)])
    for name, column in ZONES.items():
        records[name] = column
    pd.DataFrame(ZONES).to_parquet(tmp_path / "zones.parquet")
    forms = [
        ZONES,
        ZONES | {"scale": np.array(ZONES["scale"], ml_dtypes.bfloat16), "name": pd.Series(ZONES["name"])},
        records,
        pd.DataFrame(ZONES).assign(other=[object(), None]),
        pl.DataFrame(ZONES),
        pa.table(ZONES).to_reader(),
        tmp_path / "zones.parquet",
    ]
    versions = [operator.put_table("test.zones", form) for form in forms]
    assert len({version.digest for version in versions}) == 1 and versions[0].note == "dict"
    reply = operator.ask(scorer, 1, "FindZone", {"row": 1})
    assert reply.fields == {"version": versions[-1].version} | {name: column[1] for name, column in ZONES.items()}


def test_versions_are_listed_rolled_back_and_deleted(operator: Connection, cluster: Connection) -> None:
    numbers = np.arange(5, dtype="<u8")
    first = operator.put_table("test.numbers", numbers, note="five")
    assert (first.digest, first.bytes, first.note) == (hashlib.sha256(numbers.tobytes()).hexdigest(), 40, "five")
    second = operator.put_table("test.numbers", pd.Series([1, 2]))
    table = cluster.table("test.numbers")
    assert (table.version, table.fields, table.versions[-2:]) == (second.version, {"value": "u64"}, [first, second])
    assert {table.name: table.features for table in cluster.tables()}["test.risk"] == 7
    with pytest.raises(ringfleet.RefusedError):
        cluster.put_table("test.numbers", numbers)
    assert operator.rollback_table("test.numbers") == first
    operator.delete_table("test.numbers")
    assert operator.table("test.numbers").versions == []


def test_bad_data_is_named_and_changes_nothing(operator: Connection) -> None:
    before = operator.tables()
    for name, data, words in [
        ("test.numbers", [1, -1], r"has -1 at \[1\], which u64 cannot hold"),
        ("test.numbers", np.ma.array([1, 2], mask=[False, True]), "masked values"),
        ("test.numbers", [1, None], "the array"),
        ("test.numbers", 7, "expected a path"),
        ("test.numbers", "no-such-file", "no-such-file: No such file"),
        ("test.zones", pd.DataFrame(ZONES).drop(columns="id"), "no column `id`"),
        ("test.risk", pd.DataFrame(ZONES), "takes no rows"),
        ("test.nothing", [1], "test.nothing"),
    ]:
        with pytest.raises(InvalidError, match=words):
            operator.put_table(name, data)
    assert operator.tables() == before


def test_handlers_score_as_the_libraries_predict(operator: Connection, scorer: str) -> None:
    flights = pd.read_csv(ROOT / "kernels/actors/data/nyc-flights-2013.csv.gz").sample(3000, random_state=1)
    x, late = flights[FEATURES].astype({"carrier": "category"}), ~(flights.arr_delay_minutes <= 0)
    held = x[:40].assign(dep_delay_minutes=lambda rows: rows.dep_delay_minutes.mask(rows.day > 20))
    check = [(x[2000:], late[2000:])]
    xgb = xgboost.XGBClassifier(enable_categorical=True, early_stopping_rounds=3, n_jobs=1)
    xgb.fit(x[:2000], late[:2000], eval_set=check, verbose=False)
    lgb = lightgbm.LGBMClassifier(verbose=-1, n_jobs=1, early_stopping_rounds=3)
    lgb.fit(x[:2000], late[:2000], eval_set=check)
    rows = held.assign(carrier=held.carrier.cat.codes).to_numpy(np.float32)
    models: list[tuple[object, Any]] = [
        (xgb, xgb.predict_proba(held)[:, 1]),
        (xgb.get_booster(), xgb.get_booster().inplace_predict(held)),
        (lgb, lgb.predict_proba(held)[:, 1]),
        (lgb.booster_, lgb.booster_.predict(held)),
    ]
    for model, expected in models:
        operator.put_table("test.risk", model)
        scores = [operator.ask(scorer, 1, "Assess", {"features": row})["score"] for row in rows]
        assert scores == pytest.approx(list(expected), abs=1e-6)


def test_asyncio_puts_a_dense_network_from_its_weights(scorer: str) -> None:
    weights = {"0.weight": np.ones((2, 7)), "0.bias": [-6.0, -9.0], "2.weight": [[0.5, 3.0]]}

    async def main() -> None:
        async with await ringfleet.aio.connect("dev", timeout=60) as operator:
            version = await operator.put_table("test.risk", weights, activation="relu", output_activation="exp")
            reply = await operator.ask(scorer, 1, "Assess", {"features": [1] * 7})
            assert (reply["version"], reply["score"]) == (version.version, pytest.approx(math.exp(0.5)))
            with pytest.warns(UserWarning, match="no field takes `spare`"):
                first = await operator.put_table("test.zones", ZONES | {"spare": [1]})
            await operator.put_table("test.zones", pl.DataFrame(ZONES)[:1])
            assert await operator.rollback_table("test.zones", first.version) == first
            assert await operator.table("test.zones") in await operator.tables()
            with pytest.raises(ringfleet.RefusedError, match=scorer):
                await operator.delete_table("test.zones")

    asyncio.run(main())
