"""`examples/gpu-report.ipynb` and `examples/first_answer.py`, on CPU workers."""

import json
import os
import re
import subprocess
import sys
import textwrap
from importlib import metadata
from pathlib import Path

import nbclient
import nbformat
import pytest

ROOT = Path(__file__).parents[3]
NOTEBOOK = ROOT / "ctl/python/examples/gpu-report.ipynb"
FIRST_ANSWER = ROOT / "ctl/python/examples/first_answer.py"


def cells(notebook):
    return {cell.id: cell for cell in notebook.cells}


def with_driver(version, folder, monkeypatch):
    """Puts an `nvidia-smi` first on the PATH, which fails if there is no version."""
    (folder / "nvidia-smi").write_text(f"#!/bin/sh\necho {version}\n" if version else "#!/bin/sh\nexit 9\n")
    (folder / "nvidia-smi").chmod(0o755)
    monkeypatch.setenv("PATH", f"{folder}:{os.environ['PATH']}")


def test_the_notebook_installs_the_wheel_deploys_the_actor_and_writes_a_report(tmp_path, monkeypatch):
    (tmp_path / "ringfleet").symlink_to(os.environ["RINGFLEET_BINARY"])
    with_driver(None, tmp_path, monkeypatch)
    wheel = json.loads(metadata.distribution("ringfleet").read_text("direct_url.json"))["url"].removeprefix("file://")
    notebook = nbformat.read(NOTEBOOK, 4)
    # The binary under test lacks the actors of `bench score`.
    cells(notebook)["settings"].source += f"\nWHEEL = {wheel!r}\nOPTIONS += ['--quick', '--only=self-test,device']"
    nbclient.NotebookClient(notebook, timeout=1200, resources={"metadata": {"path": tmp_path}}).execute()
    assert cells(notebook)["deploy"].outputs[0].text.startswith("250 ")
    report = json.loads((tmp_path / "ringfleet-report.json").read_text())
    assert report["verdict"] == "passed" and report["rates"]


@pytest.mark.parametrize(
    ("driver", "wheel", "requirement"),
    [
        ("535.104.05", "/content/r.whl", "/content/r.whl[cuda12]"),
        ("580.82.07", "https://example.org/r.whl", "ringfleet[cuda13] @ https://example.org/r.whl"),
        (None, "r.whl", "r.whl"),
    ],
)
def test_the_notebook_chooses_the_extra_by_the_driver(driver, wheel, requirement, tmp_path, monkeypatch):
    with_driver(driver, tmp_path, monkeypatch)
    names = {"WHEEL": wheel}
    exec(cells(nbformat.read(NOTEBOOK, 4))["choose"].source, names)  # noqa: S102
    assert names["requirement"] == requirement


def test_the_notebook_and_the_script_have_the_actor_of_the_readme():
    actor = re.search(r'@rf\.actor\("card"\).*?\n(?=\nwith )', (ROOT / "README.md").read_text(), re.DOTALL)[0]
    assert actor in cells(nbformat.read(NOTEBOOK, 4))["deploy"].source
    assert textwrap.indent(actor, "    ") in FIRST_ANSWER.read_text()


def test_the_script_times_an_actor_and_an_edit_of_it():
    command = [sys.executable, FIRST_ANSWER, os.environ["RINGFLEET_BINARY"], "--devices=cpu"]
    printed = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout
    assert re.findall(r"first answer of (.*): [\d.]+ s", printed) == ["the actor", "an edit"]
