"""The package that the self-test's path `python` uploads."""

import subprocess
import sys
from pathlib import Path

FOLDER = Path(__file__).parents[3] / "node/selftest/src/card"
PACKAGE = "selftest.card.rfpk"


def test_the_source_of_the_self_tests_actor_gives_the_package_beside_it(tmp_path):
    subprocess.run([sys.executable, "-m", "ringfleet", "build", "card.py", "-o", tmp_path], cwd=FOLDER, check=True)
    is_same = (tmp_path / PACKAGE).read_bytes() == (FOLDER / PACKAGE).read_bytes()
    assert is_same, f"run `python -m ringfleet build card.py` in {FOLDER}"
