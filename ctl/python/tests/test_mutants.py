"""The deliberate bugs of `mutants.py` still fit the source. The full tier's part `mutants` plants them."""

from pathlib import Path

import pytest
from mutants import MUTANTS

PACKAGE = Path(__file__).parents[1] / "python/ringfleet"


@pytest.fixture(scope="module")
def dev_cluster():
    """Replaces that of the other tests."""


@pytest.mark.parametrize("name", MUTANTS)
def test_a_bug_replaces_exactly_one_place(name):
    assert (PACKAGE / MUTANTS[name].file).read_text().count(MUTANTS[name].right) == 1
