"""A fault names its key, and its row or else the rows with that key, on every path that sends a table."""

import itertools
import re
import subprocess

import pandas as pd
import pytest
import ringfleet as rf
from broker import BINARY


@rf.message
class Pay:
    at_ms: int
    cents: int
    note: rf.Bounded[str, 40]


@rf.actor("faults.card")
class Card:
    total: int

    def on_pay(self, m: Pay) -> None:
        self.total += 1000 // m.cents


NUMBERS, START_MS = itertools.count(), 1_767_225_600_000
BAD_LINE = Card.on_pay.__code__.co_firstlineno + 1
FAULT = rf"`bob`.*divide_by_zero.* at \S*test_fault_rows.py:{BAD_LINE}"
# Row 4 faults. A message takes several slots, so a sequence number is no row number.
PAYMENTS = pd.DataFrame({"key": ["ann", "bob", "cy", "bob", "ann", "bob"], "cents": [1, 1, 1, 0, 1, 1], "note": "a"})
PAYMENTS["at_ms"] = START_MS + PAYMENTS.index
pytestmark = pytest.mark.parametrize("policy", ["stop", "skip"])


@pytest.fixture(scope="module")
def operator():
    with rf.connect("dev", timeout=60) as connection:
        yield connection


@pytest.fixture
def new_cards(operator, policy):
    def new():
        name = f"faults.{next(NUMBERS)}"
        operator.deploy(Card, set=name, shards=2, key_type="text", durability="journal", on_failure=policy)
        return name

    return new


def reports(policy, rows):
    words = f"the first: .*{FAULT}; {re.escape(rows)}( \\(|$)"
    return pytest.raises(rf.ActorError, match=words) if policy == "stop" else pytest.warns(UserWarning, match=words)


def test_tell_table_names_the_rows_of_the_key(operator, new_cards, policy):
    with reports(policy, "its key is in row 2, row 4, row 6"):
        operator.tell_table(new_cards(), Pay, PAYMENTS)
    many = pd.DataFrame({"key": [f"user{it}" for it in range(9000)], "at_ms": START_MS, "cents": 1, "note": "a"})
    with reports(policy, "its key is in row 9001"):
        operator.tell_table(new_cards(), Pay, pd.concat([many, PAYMENTS[3:4]], ignore_index=True))


def test_warm_names_the_row_as_it_was_given(operator, new_cards, policy):
    with reports(policy, "it is row 3 of Pay"):
        operator.warm(new_cards(), {Pay: PAYMENTS[::-1]}, time="at_ms")


@pytest.mark.parametrize(
    ("arguments", "rows"),
    [
        ("all.csv --skip 2", "its key is in row 4, row 6"),
        ("all.csv --producer p", "it is row 4"),
        ("odd.csv even.csv", "its key is in row 1 in even.csv, row 2 in even.csv, row 3 in even.csv"),
        ("odd.csv even.csv --producer p --time at_ms", "it is row 2 in even.csv"),
    ],
)
def test_load_names_the_row_in_its_file(new_cards, policy, tmp_path, arguments, rows):
    for name, frame in [("all", PAYMENTS), ("odd", PAYMENTS[::2]), ("even", PAYMENTS[1::2])]:
        frame.to_csv(tmp_path / f"{name}.csv", index=False)
    command = [BINARY, "--deadline=1m", "load", new_cards(), "Pay", *arguments.split()]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == (policy == "stop"), done.stderr
    assert re.search(f"first: .*{FAULT}; {re.escape(rows)}$", done.stderr, re.MULTILINE), done.stderr
