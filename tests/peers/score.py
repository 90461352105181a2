"""Runs `ringfleet bench score`, then XGBoost's predictor and a plain CUDA kernel, and prints the ratios.

    python tests/peers/score.py target/release/ringfleet --devices gpu:0 --against cpu:12 --against cpu:1

Further arguments go to the benchmark. A peer that this machine lacks is reported as not run. The exit code is 1 if a row has failed,
or if XGBoost's scores differ from Ringfleet's.
"""

import importlib
import importlib.util
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

import numpy as np

FEATURES = 16
# The scores differ only by the rounding of sums and of exp.
TOLERANCE = 1e-5
# The least time of XGBoost's calls, of which the fastest counts.
SECONDS = 1.0


def xgboost_rates(saved: Path) -> dict[str, float]:
    """Rows per second on one thread and on all, with the rows in memory and no state."""
    # Imported by name, so that the other peers and the linters need not install it.
    if importlib.util.find_spec("xgboost") is None:
        print("not run: XGBoost; pip install xgboost-cpu")
        return {}
    xgboost = importlib.import_module("xgboost")
    rows = np.fromfile(saved / "rows.f32", dtype="<f4").reshape(-1, FEATURES)
    ours = np.fromfile(saved / "scores.f32", dtype="<f4")
    booster = xgboost.Booster(model_file=saved / "model.json")
    rates = {}
    for name, threads in [("xgboost, one thread", 1), ("xgboost, all cores", len(os.sched_getaffinity(0)))]:
        booster.set_param({"nthread": threads})
        times: list[float] = []
        while len(times) < 2 or sum(times) < SECONDS:
            began = time.perf_counter()
            theirs = booster.inplace_predict(rows)
            times.append(time.perf_counter() - began)
        difference = float(np.abs(theirs - ours).max())
        if not difference <= TOLERANCE:
            sys.exit(f"error: XGBoost's scores differ from Ringfleet's by {difference}")
        rates[name] = len(rows) / min(times)
        print(f"XGBoost {xgboost.__version__}, nthread={threads}: {len(rows):,} scores within {difference:.1e} of ours")
    return rates


def kernel_rates(folder: Path) -> dict[str, float]:
    """Events per second of score.cu, without and with fused multiply-adds."""
    nvcc = shutil.which("nvcc") or shutil.which("nvcc", path="/usr/local/cuda/bin")
    if nvcc is None or shutil.which("nvidia-smi") is None:
        print("not run: the plain kernel, which needs nvcc and a GPU")
        return {}
    source = Path(__file__).with_name("score.cu")
    programs = {"plain kernel": "false", "plain kernel, fused": "true"}
    builds = [
        subprocess.Popen([nvcc, "-O3", "-arch=native", f"--fmad={fused}", "-o", folder / fused, source])
        for fused in programs.values()
    ]
    if max(abs(build.wait()) for build in builds) != 0:
        sys.exit("error: nvcc has failed")
    return {name: float(subprocess.check_output([folder / fused])) for name, fused in programs.items()}


def label(row: dict[str, Any]) -> str:
    return " on ".join(filter(None, [row["row"], row["devices"]]))


def print_ratios(rows: list[dict[str, Any]], peers: dict[str, float]) -> None:
    """Each of our rates against the peers that do the same work."""
    for row in rows:
        if row["row"] in ("dense-inside", "weights-inside"):
            others = ["plain kernel", "plain kernel, fused"]
        elif row["row"] == "scorer" or (row["row"], row["devices"]) == ("trees", "cpu:1"):
            others = ["xgboost, one thread"]
        else:
            others = ["xgboost, all cores"] if row["row"] == "trees" else []
        for other in others:
            if row["per_second"] and other in peers:
                print(f"{row['per_second'] / peers[other]:8.2f}x  {label(row)} / {other}")
        if row["row"] == "trees" and row["against_ratio"]:
            first = next(first for first in rows if first["row"] == "trees")
            print(f"{row['against_ratio']:8.2f}x  {label(first)} / {label(row)}")


def main(ringfleet: str, arguments: list[str]) -> int:
    with tempfile.TemporaryDirectory() as folder:
        command = [ringfleet, "bench", "score", "--save", folder, "-o", "json", *arguments]
        bench = subprocess.run(command, stdout=subprocess.PIPE, check=False)
        if not bench.stdout:
            return bench.returncode
        report = json.loads(bench.stdout)
        print(f"{report['cores']} cores, {report['clients']} clients, {report['accounts']:,} accounts; {report['model']}")
        for row in report["rows"]:
            times = "".join(f", {at} {row[at + '_us']:,.0f} us" for at in ("p50", "p99", "max") if row[at + "_us"])
            missed = f", NOT the {row['offered_per_second']:,}/s offered" if row["is_rate_reached"] is False else ""
            print(f"{label(row):32}{row['per_second'] or 0:>16,.0f}/s{times}{missed}: {row['check']}", flush=True)
        peers = xgboost_rates(Path(folder)) | kernel_rates(Path(folder))
    for name, rate in peers.items():
        print(f"{name:32}{rate:>16,.0f}/s")
    print_ratios(report["rows"], peers)
    return bench.returncode


if __name__ == "__main__":
    if len(sys.argv) < 2 or sys.argv[1].startswith("-"):
        sys.exit(__doc__)
    sys.exit(main(sys.argv[1], sys.argv[2:]))
