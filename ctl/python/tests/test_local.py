"""A cluster that Python starts, and the built-in scorer."""

import os
import re
import subprocess
import sys
import time
import warnings
from collections.abc import Iterator
from pathlib import Path

import lightgbm
import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest
import ringfleet
import xgboost

BINARY = os.environ["RINGFLEET_BINARY"]
PACKAGE = Path(__file__).parents[1]
FEATURES = ["month", "sched_dep_minute", "dep_delay_minutes", "distance_miles"]


def processes_in(folder: Path) -> list[str]:
    found = subprocess.run(["ps", "-eww", "-o", "args="], capture_output=True, text=True, check=True)
    return [line for line in found.stdout.splitlines() if str(folder) in line]


def test_a_cluster_stops_although_the_path_lacks_the_system_tools(monkeypatch, tmp_path):
    with monkeypatch.context() as patch:
        patch.setenv("PATH", str(tmp_path))
        with ringfleet.LocalCluster(binary=BINARY, devices="cpu") as local:
            folder = local.config.parent
    assert processes_in(folder) == []
    assert not folder.exists()


@pytest.fixture(scope="module")
def local() -> Iterator[ringfleet.LocalCluster]:
    with ringfleet.LocalCluster(devices="cpu", binary=BINARY) as started:
        started.apply("scorer", {"type": "scorer", "shards": 4})
        yield started


@pytest.fixture(scope="module")
def flights() -> pd.DataFrame:
    """More rows than one batch, some with missing values."""
    frame = pd.read_csv(PACKAGE.parents[1] / "kernels/actors/data/nyc-flights-2013.csv.gz").sample(
        66_000, random_state=1
    )
    assert frame["dep_delay_minutes"].isna().any()
    return frame.assign(late=frame["arr_delay_minutes"] > 15)


def small_model(flights: pd.DataFrame, trees: int = 5) -> xgboost.XGBClassifier:
    return xgboost.XGBClassifier(n_estimators=trees, max_depth=4).fit(flights[FEATURES], flights["late"])


def test_scores_are_those_of_xgboost_in_the_order_of_the_rows(
    local: ringfleet.LocalCluster, flights: pd.DataFrame
) -> None:
    model = small_model(flights)
    scorer, expected = ringfleet.Scorer(local.connect(), model), model.predict_proba(flights[FEATURES])[:, 1]
    np.testing.assert_allclose(scorer.score(flights), expected, rtol=1e-5)
    few = flights.head(500)
    for frame in (pl.from_pandas(few), pa.table(few), few.convert_dtypes(), few[FEATURES[::-1]], few.head(0)):
        np.testing.assert_allclose(scorer.score(frame), expected[: len(frame)], rtol=1e-5)


def test_a_model_without_names_takes_the_features_given(local: ringfleet.LocalCluster, flights: pd.DataFrame) -> None:
    rows, cluster = flights[FEATURES].to_numpy()[:2000], local.connect()
    model = lightgbm.train({"num_iterations": 5, "verbose": -1}, lightgbm.Dataset(rows, flights["late"][:2000]))
    with pytest.raises(ringfleet.InvalidError, match="name as many columns"):
        ringfleet.Scorer(cluster, model).score(flights)
    scores = ringfleet.Scorer(cluster, model, features=FEATURES).score(flights.head(2000))
    np.testing.assert_allclose(scores, model.predict(rows), rtol=1e-5)


def test_what_would_give_wrong_scores_is_refused(local: ringfleet.LocalCluster, flights: pd.DataFrame) -> None:
    cluster, few = local.connect(), flights.head(500)
    with pytest.raises(ringfleet.InvalidError, match="the model's order"):
        ringfleet.Scorer(cluster, small_model(few), features=FEATURES[::-1])
    with pytest.raises(ringfleet.InvalidError, match="65 features"):
        ringfleet.Scorer(cluster, xgboost.XGBRegressor(n_estimators=1).fit(np.eye(65), np.arange(65)))
    scorer = ringfleet.Scorer(cluster, small_model(few))
    for frame in (few.drop(columns="month"), few.astype({"month": "category"}), few.astype({"month": str})):
        with pytest.raises(ringfleet.InvalidError, match="`month`"):
            scorer.score(frame)
    ringfleet.Scorer(cluster, small_model(few, trees=2))
    with pytest.raises(ringfleet.RefusedError, match="has been replaced"):
        scorer.score(few)


def test_errors_of_the_command_name_their_cause(local: ringfleet.LocalCluster) -> None:
    with pytest.raises(ringfleet.InvalidError, match="shardz"):
        local.apply("other", {"type": "scorer", "shardz": 4})
    with pytest.raises(ringfleet.InvalidError, match="--nodes"):
        ringfleet.LocalCluster(nodes=0, binary=BINARY)
    with pytest.raises(ringfleet.ConfigError, match="/no/such/file"):
        ringfleet.LocalCluster(binary="/no/such/file")


def gpu_warnings(binary: str | Path, devices: str = "auto") -> list[str]:
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        ringfleet.LocalCluster(devices=devices, binary=binary).close()
    assert all(it.category is RuntimeWarning and it.filename == __file__ for it in caught)
    return [str(it.message) for it in caught]


def test_an_unused_gpu_is_warned_of_once_with_its_remedy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def saying(*lines: str) -> Path:
        """A command that starts nothing, and says what `dev up` would on such a machine."""
        (tmp_path / "said").write_text("\n".join(["devices: n1 on cpu:2", *lines, ""]))
        (tmp_path / "ringfleet").write_text(f"#!/bin/sh\ncat {tmp_path}/said >&2\n")
        (tmp_path / "ringfleet").chmod(0o755)
        return tmp_path / "ringfleet"

    compiler = "no GPU is used: nvrtc: the library `libnvrtc.so` was not found; run `pip install 'ringfleet[cuda12]'`"
    display = "gpu:1 is not used: use a GPU without a display, or force it with `--devices gpu:1`"
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "")
    assert gpu_warnings(saying(compiler, display)) == []
    monkeypatch.delenv("CUDA_VISIBLE_DEVICES")
    [warning] = gpu_warnings(saying(compiler, display))
    assert compiler in warning and 'force it with `devices="gpu:1"`' in warning
    assert gpu_warnings(saying(compiler, display)) == []
    assert gpu_warnings(saying("no GPU is used: this machine has no NVIDIA driver")) == []


def test_cpus_that_were_chosen_or_are_all_there_is_cause_no_warning() -> None:
    assert gpu_warnings(BINARY, devices="cpu") == []
    vendors = {file.read_text().strip() for file in Path("/sys/bus/pci/devices").glob("*/vendor")}
    if "0x10de" not in vendors and not Path("/dev/dxg").exists():
        assert gpu_warnings(BINARY) == []


def test_a_cluster_ends_with_its_block() -> None:
    with pytest.raises(KeyError), ringfleet.LocalCluster(devices="cpu", binary=BINARY) as started:
        with started.connect():
            assert len(processes_in(started.config.parent / "dev")) == 2
        raise KeyError
    assert not started.config.parent.exists() and not processes_in(started.config.parent)
    with pytest.raises(ringfleet.RefusedError, match="closed"):
        started.connect()


def test_a_cluster_ends_with_an_interpreter_that_is_killed() -> None:
    start = f"import os, ringfleet; it = ringfleet.LocalCluster(devices='cpu', binary={BINARY!r})"
    script = f"{start}; print(it.config.parent, flush=True); os.kill(os.getpid(), 9)"
    killed = subprocess.run([sys.executable, "-c", script], stdout=subprocess.PIPE, text=True, check=False)
    assert killed.returncode == -9
    folder, deadline = Path(killed.stdout.strip()), time.monotonic() + 120
    while folder.exists() or processes_in(folder):
        assert time.monotonic() < deadline
        time.sleep(0.1)


def test_the_notebook_runs(tmp_path: Path) -> None:
    (tmp_path / "ringfleet").symlink_to(BINARY)
    environment = {**os.environ, "PATH": f"{tmp_path}:{os.environ['PATH']}"}
    printed = subprocess.check_output([sys.executable, PACKAGE / "examples/scoring.py"], env=environment, text=True)
    assert re.fullmatch(r"143 rows scored, 9\d% classified correctly\n", printed)


def test_a_scorer_says_how_to_create_its_set(local):
    from sklearn.tree import DecisionTreeRegressor

    rows = [[0.0], [1.0]]
    scorer = ringfleet.Scorer(local.connect(), DecisionTreeRegressor().fit(rows, [0, 1]), set="absent")
    with pytest.raises(ringfleet.Error, match=r'no set.*apply\("absent", \{"type": "scorer"'):
        scorer.score(rows)
