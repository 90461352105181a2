"""Trains the two models of `ringfleet demo --app txmon`, and writes them beside this file.

    pip install xgboost-cpu==3.2.0 && python kernels/actors/data/txmon_models.py target/release/ringfleet

The transactions and their labels are generated. The seeds differ from the demo's, so the demo scores payments that the models have not seen.
"""

import csv
import importlib
import math
import subprocess
import sys
import tempfile
from pathlib import Path

# The file, the seeds of its ledgers, its trees and their depth.
MODELS = [("txmon-model-1.json", [1], 8, 2), ("txmon-model-2.json", [1, 2, 3, 4], 24, 4)]


def payments(ringfleet: str, seed: int) -> list[list[str]]:
    """Rows of a number, the features and a label."""
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "features.csv")
        subprocess.run([ringfleet, "demo", "--app", "txmon", "--seed", str(seed), "--save-features", path], check=True)
        return list(csv.reader(path.read_text().splitlines()))[1:]


def main(ringfleet: str) -> None:
    # Imported by name, so that the linters need not install it.
    xgboost = importlib.import_module("xgboost")
    for name, seeds, trees, depth in MODELS:
        rows = [row for seed in seeds for row in payments(ringfleet, seed)]
        features = [[float(cell) if cell else math.nan for cell in row[1:-1]] for row in rows]
        data = xgboost.DMatrix(features, label=[row[-1] == "model" for row in rows])
        settings = {"objective": "binary:logistic", "max_depth": depth, "eta": 0.7, "max_delta_step": 2, "nthread": 1}
        xgboost.train(settings, data, trees).save_model(Path(__file__).with_name(name))


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(sys.argv[1])
