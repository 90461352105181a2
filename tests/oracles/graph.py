"""Checks `ringfleet demo --app graph --edges` against SciPy.

    python tests/oracles/graph.py target/debug/ringfleet [FLAGS OF THE DEMO]

If RINGFLEET_SAMPLES names a folder with `openflights-routes.tsv.gz`, that graph is checked too.
"""

import csv
import gzip
import importlib
import os
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

import numpy as np

# Imported by name, so that the linters need not install them.
sparse, csgraph = importlib.import_module("scipy.sparse"), importlib.import_module("scipy.sparse.csgraph")

ROUNDS, DAMPING = 20, 0.85
# Relative to each value. Single precision rounds every sum.
TOLERANCE = 2e-5


def lowest(labels: Any) -> Any:
    """Names each component by its lowest vertex."""
    return np.unique(labels, return_index=True)[1][labels]


def check(folder: Path, names: list[str], edges: Any, weights: Any, source: int) -> None:
    """`names` are in the order in which Ringfleet sorts them."""
    lines = (f"{names[a]} {names[b]} {weight}\n" for (a, b), weight in zip(edges, weights, strict=True))
    (folder / "edges.txt").write_text("# from, to and weight of each edge\n" + "".join(lines))
    command = [sys.argv[1], "demo", "--app", "graph", "--nodes", "2", "--coordinators", "1", *sys.argv[2:]]
    command += ["--edges", str(folder / "edges.txt"), "--source", names[source], "--out", str(folder)]
    subprocess.run(command, check=True)
    with (folder / "vertices.csv").open() as file:
        rows = list(csv.DictReader(file))
    assert [row["vertex"] for row in rows] == names

    size = len(names)
    counts, weighted = (sparse.csr_array((it, edges.T), (size, size)) for it in (np.ones(len(edges)), weights))
    degrees, ranks = counts.sum(axis=1), np.full(size, 1 / size)
    for _ in range(ROUNDS):
        handed = counts.T @ (ranks / np.maximum(degrees, 1)) + ranks[degrees == 0].sum() / size
        ranks = (1 - DAMPING) / size + DAMPING * handed
    for name, theirs in [("rank", ranks), ("product", weighted @ ranks)]:
        np.testing.assert_allclose([float(row[name]) for row in rows], theirs, rtol=TOLERANCE, err_msg=name)
    depths = csgraph.shortest_path(counts, unweighted=True, indices=source)
    np.testing.assert_array_equal([float(row["depth"] or "inf") for row in rows], depths)
    for kind in ("strong", "weak"):
        count, labels = csgraph.connected_components(counts, connection=kind)
        assert [row[f"{kind}_component"] for row in rows] == [names[at] for at in lowest(labels)], kind
        print(f"{count} {kind} components agree")


def generated(folder: Path) -> None:
    """Hubs, repeated edges, loops, and many small cycles."""
    random = np.random.default_rng(3)
    skewed = (6000 * random.random((9000, 2)) ** 4).astype(int)
    starts = random.integers(0, 12_000, 14_000)
    near = np.stack([starts, np.abs(starts + random.integers(-3, 4, len(starts)))], axis=1)
    numbers, edges = np.unique(np.concatenate([skewed, near]) * 7919 % 12_007, return_inverse=True)
    check(folder, [str(number) for number in numbers], edges.reshape(-1, 2), random.random(23_000) + 0.1, 0)


def routes(folder: Path, path: Path) -> None:
    with gzip.open(path, "rt") as file:
        rows = [line.rstrip("\n").split("\t") for line in file if not line.startswith("#")][1:]
    names = [name for name, _ in rows]
    edges = np.array([(at, int(to)) for at, (_, successors) in enumerate(rows) for to in successors.split()])
    check(folder, names, edges, np.ones(len(edges)), names.index("JFK"))


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory() as temporary:
        generated(Path(temporary))
        if samples := os.environ.get("RINGFLEET_SAMPLES"):
            routes(Path(temporary), Path(samples) / "openflights-routes.tsv.gz")
        else:
            print("not run: the airline routes, which need RINGFLEET_SAMPLES")
