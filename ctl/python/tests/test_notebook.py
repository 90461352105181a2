"""`examples/flights.ipynb`, whose cells assert what they show."""

import os
from pathlib import Path

import nbclient
import nbformat

NOTEBOOK = Path(__file__).parents[1] / "examples/flights.ipynb"


def test_the_flights_notebook_runs(tmp_path, monkeypatch):
    (tmp_path / "ringfleet").symlink_to(os.environ["RINGFLEET_BINARY"])
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    notebook = nbformat.read(NOTEBOOK, 4)
    nbclient.NotebookClient(notebook, timeout=1200, resources={"metadata": {"path": NOTEBOOK.parent}}).execute()
    assert any("image/png" in output.get("data", {}) for cell in notebook.cells for output in cell.get("outputs", ()))
