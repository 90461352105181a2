"""Two public jobs, offline and live, against pandas and DuckDB. The third is the notebook of `test_notebook.py`."""

import ast
import runpy
import subprocess
import sys
from pathlib import Path

import duckdb
import job_data
import pandas as pd
import pytest
import ringfleet as rf
from job_data import assert_same

EXAMPLES = Path(__file__).parents[1] / "examples"
WEEK = pd.Timedelta(days=7)


def example(name):
    return runpy.run_path(str(EXAMPLES / f"{name}.py"))["features"]


@pytest.fixture
def cluster():
    with rf.connect("dev", timeout=120) as connection:
        yield connection


def serve(features, live, tables, delays=None):
    """Sends one row at a time, in order of time, and at one time the answered stream last. Returns the answers."""
    rows, answers = [], []
    for name, frame in tables.items():
        stream = features.streams[name]
        arrivals = frame[stream.time] + (delays or {}).get(name, pd.Timedelta(0))
        events = frame[list(dict.fromkeys([stream.time, *stream.columns]))].to_dict("records")
        rows += [(at, stream is features.answered, stream, it) for at, it in zip(arrivals, events, strict=True)]
    for _, is_answered, stream, event in sorted(rows, key=lambda row: row[:2]):
        if is_answered:
            answers.append(live.ask(event))
        else:
            live.send(stream, event)
    return pd.DataFrame(answers)


def test_the_handbook_takes_at_most_25_lines_from_its_imports_to_a_training_set():
    source = (EXAMPLES / "handbook.py").read_text()
    lines = source.splitlines()[ast.parse(source).body[0].end_lineno :]
    assert len(lines) <= 25 and max(map(len, lines)) <= 120 and ";" not in "".join(lines)


def test_the_two_oracles_of_the_handbook_agree_also_on_ties_and_edges():
    rows = job_data.payments(50, 60, step_s=6 * 3600)
    assert rows.duplicated(["customer", "at"]).mean() > 0.1
    by_duckdb = duckdb.sql(f"{job_data.handbook_sql('rows')} order by id").df()
    assert_same(by_duckdb, job_data.handbook_by_pandas(rows))


@pytest.mark.parametrize("wrong", [1 + 2e-9, float("nan")])
def test_contrast_one_wrong_value_is_found(wrong):
    with pytest.raises(AssertionError):
        assert_same(pd.DataFrame({"x": [0.5, wrong]}), pd.DataFrame({"x": [0.5, 1.0]}))


@pytest.mark.parametrize(("step_s", "suffix"), [(1, "parquet"), (6 * 3600, "csv")])
def test_the_training_set_of_the_handbook_equals_that_of_pandas(tmp_path, step_s, suffix):
    rows, source, output = job_data.payments(200, step_s=step_s), tmp_path / f"in.{suffix}", tmp_path / "out.parquet"
    getattr(rows, f"to_{suffix}")(source, index=False)
    subprocess.run([sys.executable, "-W", "error::UserWarning", EXAMPLES / "handbook.py", source, output], check=True)
    expected = job_data.handbook_by_pandas(rows).assign(id=rows.id, fraud=rows.fraud)
    assert expected.customer_count_30d.max() > 130 and (expected.terminal_risk_1d > 0).any()
    assert_same(pd.read_parquet(output), expected)


def test_the_handbook_is_served_as_pandas_computes_it_with_labels_a_week_late(cluster):
    features, rows = example("handbook"), job_data.payments(25, 50, seed=1, step_s=3600)
    rows["fraud"] |= rows.id % 7 == 0
    start = rows["at"].min() + pd.Timedelta(days=37)
    is_new, is_unlabelled = rows["at"] >= start, rows["at"] >= start - WEEK
    live = features.deploy(cluster, {"payments": rows[~is_new], "labels": rows[~is_unlabelled]}, log=True, shards=2)
    served = serve(features, live, {"payments": rows[is_new], "labels": rows[is_unlabelled]}, {"labels": WEEK})
    assert_same(served, job_data.handbook_by_pandas(rows)[is_new][features.names])
    skew = features.skew(live.log(), {"payments": rows, "labels": rows})
    assert not len(skew.differences) and set(skew.summary.to_pandas().compared) == {is_new.sum()}


def test_the_training_set_of_chronons_quickstart_equals_that_of_duckdb():
    features, tables = example("checkouts"), job_data.shop(users=100)
    expected = job_data.shop_by_duckdb(tables)
    assert sorted(expected.columns) == sorted(features.names)
    assert_same(features.training_set(tables).to_pandas(), expected)

    strictly_before = job_data.shop_by_duckdb(tables, sees_ties=False)
    assert not strictly_before.equals(expected)
    labels = tables.pop("checkouts").sample(frac=1, random_state=0)
    found = features.training_set(tables, labels, allow_exact_matches=False).to_pandas()
    assert_same(found.sort_index(), strictly_before)


def test_chronons_quickstart_is_served_as_duckdb_computes_it(cluster):
    features, tables = example("checkouts"), job_data.shop(users=8, days=45, seed=1, step_s=6 * 3600)
    assert_same(serve(features, features.deploy(cluster, shards=2), tables), job_data.shop_by_duckdb(tables))
