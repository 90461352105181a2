"""A row of reply for each row of a table."""

import asyncio
import json
import os
import signal

import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest
import ringfleet as rf
from bank import GROWN, account, local_cluster

MOST = 2**63 - 1
pytestmark = pytest.mark.filterwarnings("error::UserWarning", "ignore:.*so every row gets its default")


@pytest.fixture(scope="module")
def local():
    with local_cluster() as local:
        yield local


@pytest.fixture
def bank(local, request):
    """A connection, and a new set of a type of its own."""
    name = f"bank{abs(hash(request.node.name))}"
    with local.connect() as cluster:
        settings = getattr(request, "param", {})
        cluster.deploy(account(('"purse"', f'"{name}"')), shards=4, **settings)
        yield cluster, name


@pytest.mark.parametrize("bank", [{}, {"durability": "journal", "key_type": "text"}], indirect=True)
def test_replies_have_the_order_and_index_of_the_rows_and_each_key_takes_its_rows_in_order(bank):
    (cluster, name), rng, count = bank, np.random.default_rng(0), 150_000
    frame = pd.DataFrame({"user": rng.integers(0, 500, count), "n": range(count)}, index=rng.permutation(count) // 2)
    frame["user"] = "u" + frame["user"].astype(str)
    replies = cluster.ask_table(name, "Pay", frame, key="user", columns={"id": "n"}, defaults={"cents": 1})
    expected = pd.DataFrame({"id": frame["n"], "count": frame.groupby("user").cumcount() + 1})
    pd.testing.assert_frame_equal(replies.to_pandas(), expected)
    assert replies.failures == {}


def test_a_row_without_a_reply_has_nulls_and_the_error_of_a_single_ask(bank):
    cluster, name = bank
    frame = pd.DataFrame({"key": [1, 1, 2, 1], "id": MOST, "cents": [MOST, 1, 5, 1]}, index=list("abcd"))
    with pytest.warns(UserWarning, match=r"2 of 4 rows got no reply; `failures\[1\]` is: "):
        replies = cluster.ask_table(name, "Pay", frame)
    assert replies.to_pandas()["id"].to_dict() == {"a": MOST, "b": None, "c": MOST, "d": None}
    assert replies.to_polars()["count"].to_list() == [1, None, 1, None]
    assert {row: type(error) for row, error in replies.failures.items()} == {1: rf.ActorError, 3: rf.ActorError}
    assert "overflow" in str(replies.failures[1]) and "<cell" in str(replies.failures[1])
    assert str(replies.failures[3]).startswith("not executed")


def test_a_bad_row_is_found_before_any_is_sent(bank):
    cluster, name = bank
    table = pa.table({"key": [1] * 9000, "id": range(9000), "cents": [1] * 8999 + [None]})
    with pytest.raises(rf.InvalidError, match="row 9000, column `cents`.*no row was sent"):
        cluster.ask_table(name, "Pay", table)
    with pytest.raises(rf.InvalidError, match="no reply `Lost`; it has "):
        cluster.ask_table(name, "Pay", table[:1], reply="Lost")
    assert cluster.state(name, 1) is None


def test_keys_with_one_hash_fail_only_their_own_rows(cluster, new_set):
    table = pa.table({"key": ["GReLUrM4wMqfg9yzV3KQ", "8yn0iYCKYHlIj4-BwPqk", "other"]})
    with pytest.warns(UserWarning, match="1 of 3 rows"):
        replies = cluster.ask_table(new_set("counter", "text"), "Read", table)
    assert replies.to_arrow()["adds"].to_pylist() == [0, None, 0]
    assert isinstance(replies.failures[1], rf.InvalidError)


def test_several_kinds_of_reply_each_have_their_columns(bank):
    cluster, name = bank
    table = pl.DataFrame({"key": 1, "id": range(5000), "cents": [1] * 4999 + [-3]})
    rows = cluster.ask_table(name, "Pay", table).to_arrow().to_pylist()
    assert rows[0] == {"message": "Paid", "Paid.id": 0, "Paid.count": 1, "Refused.cents": None}
    assert rows[-1] == {"message": "Refused", "Paid.id": None, "Paid.count": None, "Refused.cents": -3}
    empty = cluster.ask_table(name, "Pay", table[:0], reply=["Paid", "Refused"]).to_arrow()
    assert (len(empty), empty.column_names) == (0, list(rows[0]))


def test_a_reply_without_fields_gives_the_column_message(local):
    edits = ("class Refused:\n    cents: int", "class Refused:\n    pass"), ("Refused(cents=m.cents)", "Refused()")
    with local.connect() as cluster:
        cluster.deploy(account(('"purse"', '"bare"'), *edits), shards=1)
        replies = cluster.ask_table("bare", "Pay", pa.table({"key": [1, 2], "id": [1, 2], "cents": [-1, -1]}))
    assert replies.to_arrow().to_pydict() == {"message": ["Refused", "Refused"]}


def test_asyncio_gets_the_fields_of_a_new_version(local, bank, tmp_path):
    cluster, name = bank
    (tmp_path / "rows.csv").write_text("key,id,cents\n1,10,5\n")

    async def ask():
        async with await rf.aio.connect("dev", config=local.config, timeout=60) as other:
            return (await other.ask_table(name, "Pay", tmp_path / "rows.csv")).to_arrow().to_pylist()

    assert asyncio.run(ask()) == [{"id": 10, "count": 1}]
    cluster.deploy(account(('"purse"', f'"{name}"'), GROWN))
    assert asyncio.run(ask()) == [{"id": 10, "count": 2, "fee": 7}]
    assert cluster.ask_table(name, "Pay", tmp_path / "rows.csv").to_arrow()["fee"].to_pylist() == [7]


def test_the_rows_after_a_part_that_times_out_are_not_sent(local, bank):
    (cluster, name), count = bank, 10_000
    table = pa.table({"key": range(count), "id": range(count), "cents": [1] * count})
    cluster.ask_table(name, "Pay", table)
    processes = json.loads(local.run("-o", "json", "dev", "status", f"--dir={local.config.parent / 'dev'}"))
    node = next(it["pid"] for it in processes if it["name"] == "n1")
    os.kill(node, signal.SIGSTOP)
    try:
        with pytest.warns(UserWarning, match="10000 of 10000 rows"):
            failures = cluster.ask_table(name, "Pay", table, reply="Paid", timeout=0.5).failures
    finally:
        os.kill(node, signal.SIGCONT)
    refused = [row for row, error in failures.items() if isinstance(error, rf.RefusedError)]
    assert set(range(4096, count)) <= set(refused) and isinstance(failures[0], rf.UnknownOutcomeError)
    assert set(cluster.ask_table(name, "Pay", table).to_pandas()["count"][refused]) == {2}
