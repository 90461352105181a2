"""Runs `ringfleet bench app graph`, then the same rounds with SciPy and with cuSPARSE through CuPy, and prints the ratios.

    python tests/peers/graph.py target/release/ringfleet --scale 24 --degree 6

Further arguments go to the benchmark. The exit code is 1 if a peer's results differ from Ringfleet's.
"""

import importlib
import importlib.util
import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np

DAMPING = 0.85
# Relative to the largest value. The peers add a hub's edges in another order.
TOLERANCE = 2e-3


def rates(saved: Path, rounds: int, arrays: Any, sparse: Any, wait: Callable[[], None]) -> dict[str, float]:
    """Edges per second, with the graph in the peer's memory."""

    def load(name: str) -> Any:
        return arrays.asarray(np.fromfile(saved / name, dtype="<f4" if name.endswith("f32") else "<i4"))

    offsets, columns, weights = load("offsets.u32"), load("columns.u32"), load("weights.f32")
    size, degrees = len(offsets) - 1, arrays.diff(offsets).astype("f4")
    matrix = sparse.csr_matrix((weights, columns, offsets), shape=(size, size))
    incoming = sparse.csr_matrix((arrays.ones_like(weights), columns.copy(), offsets.copy()), shape=(size, size)).T.tocsr()
    dangling, shares, ours = (degrees == 0).astype("f4"), DAMPING / arrays.maximum(degrees, 1), load("ranks.f32")

    def rank() -> Any:
        ranks = arrays.full(size, 1 / size, "f4")
        for _ in range(rounds):
            ranks = incoming @ (ranks * shares) + (1 - DAMPING + DAMPING * (ranks * dangling).sum()) / size
        return ranks

    def multiply() -> Any:
        for _ in range(rounds - 1):
            matrix @ ours
        return matrix @ ours

    found = {}
    for name, run, expected in [("PageRank", rank, ours), ("SpMV", multiply, load("products.f32"))]:
        # The first run prepares the peer's kernels.
        if not abs(run() - expected).max() <= TOLERANCE * expected.max():
            sys.exit(f"error: {name} by {sparse.__name__} differs from Ringfleet's")
        wait()
        began = time.perf_counter()
        run()
        wait()
        found[name] = rounds * len(columns) / (time.perf_counter() - began)
    return found


def main(saved: Path) -> None:
    command = [sys.argv[1], "bench", "app", "graph", "--save", str(saved), "-o", "json", *sys.argv[2:]]
    report = json.loads(subprocess.check_output(command))
    ours = {row["row"]: row["per_second"] for row in report["rows"]}
    for name, rate in ours.items():
        print(f"{name} on {report['devices']}: {rate:,.0f} edges/s", flush=True)
    rounds = report["rows"][0]["count"] // ((saved / "columns.u32").stat().st_size // 4)
    for peer, package, module in [("SciPy", "scipy", "scipy.sparse"), ("cuSPARSE", "cupy", "cupyx.scipy.sparse")]:
        # Imported by name, so that the other peers and the linters need not install them.
        if importlib.util.find_spec(package) is None:
            print(f"not run: {peer}, which needs {package}")
            continue
        arrays = importlib.import_module("cupy" if package == "cupy" else "numpy")
        wait = arrays.cuda.runtime.deviceSynchronize if package == "cupy" else lambda: None
        for name, rate in rates(saved, rounds, arrays, importlib.import_module(module), wait).items():
            print(f"{ours[name] / rate:8.2f}x  {name} / {peer}'s {rate:,.0f} edges/s")


if __name__ == "__main__":
    if len(sys.argv) < 2 or sys.argv[1].startswith("-"):
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory() as temporary:
        main(Path(temporary))
