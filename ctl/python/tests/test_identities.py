"""A function has one identity with every version of Python. Plans store identities, so these values must never change."""

import pytest
from oracle import load
from ringfleet._features.functions import Function

# Each case ends with the function `f`. The word EDIT marks a number whose change makes another function.
CASES = {
    "plain lambda": ("f = lambda row: row.amount > EDIT", "97c1e8e07980"),
    "unpacking": (
        "def f(row):\n    a, b = row.amount, EDIT\n    for i, j in [(a, b)]:\n        return i > j",
        "c425dd0f670f",
    ),
    "f-string": ("""f = lambda row: f"{row['card']:>{EDIT}}" 'a' f"b{row.shop!s:}{{" == u'é🫨'""", "ffc3870c484d"),
    "nested functions": (
        "def f(row):\n    def g(): return EDIT\n    return (lambda: g())() > row.amount",
        "a27bdcfb2983",
    ),
    "dataclass": (
        (
            "@dataclasses.dataclass(frozen=True, order=True)\nclass Limit:\n    low: float\n    high: float = 9\n"
            "    def holds(self, x): return self.low < x\nLIMIT = Limit(EDIT)\nf = lambda row: LIMIT.holds(row.amount)"
        ),
        "8beffc6b6d81",
    ),
    "default of a slot": (
        "@dataclasses.dataclass(slots=True)\nclass Limit:\n    low: float = EDIT\nf = lambda row: Limit().low",
        "c0d19b222c1b",
    ),
    "object with slots": (
        "class Limit:\n    __slots__ = ('low',)\nLIMIT = Limit()\nLIMIT.low = EDIT\nf = lambda row: LIMIT.low",
        "bbe68a3e0df5",
    ),
    "record": (
        "@rf.record\nclass Pair:\n    a: float\n    b: float = EDIT\nf = lambda row: Pair(row.amount).b",
        "f57b19e313f2",
    ),
    "named tuple": (
        "import typing\nclass Pair(typing.NamedTuple):\n    a: int\n    b: int = EDIT\nf = lambda row: Pair(1).b",
        "5b740f320633",
    ),
    "flags": (
        "class F(enum.IntFlag):\n    A = 1\n    B = 2\nX = F(EDIT + 1)\nf = lambda row: row.bits & X",
        "77dbaf6e6a35",
    ),
    "set of objects": (
        (
            "@dataclasses.dataclass(frozen=True)\nclass Shop:\n    name: str\n"
            "SHOPS = {Shop(it + 'EDIT') for it in 'abcdefgh'}\nf = lambda row: len(SHOPS)"
        ),
        "18d9ca4b303e",
    ),
    "numpy": (
        (
            "import numpy as np\nfrom numpy import log, mean\nLOW, W = np.float64(EDIT), np.ones(2)\n"
            "f = lambda row: log(row.amount) > LOW * mean(W)"
        ),
        "469dac66bccf",
    ),
    "bound method": ("RATE = {'a': EDIT}.get\nf = lambda row: RATE(row.shop)", "e313d8c9b77a"),
    "annotation and logger": (
        (
            "import logging, typing\nLOG, Maybe = logging.getLogger('a'), typing.Optional[int]\n"
            "def f(row):\n    x: Maybe = EDIT\n    LOG.info(x)\n    return x"
        ),
        "30a5b86e4205",
    ),
}


@pytest.fixture(scope="module")
def dev_cluster():
    """Replaces that of the other tests."""


def identity(source, number):
    return Function(load(source.replace("EDIT", str(number)) + "\n")["f"]).identity


@pytest.mark.parametrize("name", CASES)
def test_an_identity_is_the_stored_one_and_changes_with_the_function(name):
    source, stored = CASES[name]
    assert identity(source, 1) == identity("# Moved down.\n" + source, 1) == stored != identity(source, 2)
