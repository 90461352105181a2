"""Runs `ringfleet bench app wavesim` and a tiled CUDA stencil on the same grids, and prints the ratios.

    python tests/peers/wavesim.py target/release/ringfleet [SIDE...]

The sides are 1024 and 16384 by default, and multiples of 64. The exit code is 1 if either result is wrong.
"""

import json
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import numpy as np

# As in wavesim.cu.
STEPS, CORNER = 100, 256


def check(path: Path, side: int) -> None:
    """Compares the corner that the peer has written with NumPy. Cells that cannot reach it are left out."""
    rows, columns = np.indices((min(side, CORNER + 2 * STEPS),) * 2)
    before = now = (7 * rows + 3 * columns) % 11 - 5.0
    for _ in range(STEPS):
        padded = np.pad(now, 2)
        near, far = (sum(np.roll(padded, by, axis) for by in (k, -k) for axis in (0, 1)) for k in (1, 2))
        force = 0.016 * (16 * near - far - 60 * padded)[2:-2, 2:-2]
        before, now = now, 0.999**2 * (2 * now + force - 0.999**2 * before)
    error = np.abs(np.fromfile(path, dtype="<f4") - now[:CORNER, :CORNER].ravel()).max()
    if not error < 1e-2:
        sys.exit(f"error: the peer's field differs from NumPy's by {error}")


def peer_rate(folder: Path, side: int) -> float | None:
    nvcc = shutil.which("nvcc") or shutil.which("nvcc", path="/usr/local/cuda/bin")
    if nvcc is None or shutil.which("nvidia-smi") is None:
        print("not run: the CUDA stencil, which needs nvcc and a GPU")
        return None
    if not (folder / "peer").exists():
        source = Path(__file__).with_name("wavesim.cu")
        subprocess.run([nvcc, "-O3", "-arch=native", "-o", str(folder / "peer"), str(source)], check=True)
    rate = float(subprocess.check_output([str(folder / "peer"), str(side), str(folder / "corner")]))
    check(folder / "corner", side)
    return rate


def main(ringfleet: str, sides: list[int]) -> None:
    with tempfile.TemporaryDirectory() as folder:
        for side in sides:
            command = [ringfleet, "bench", "app", "wavesim", "--side", str(side), "-o", "json"]
            report = json.loads(subprocess.check_output(command))
            ours = report["rows"][0]["per_second"]
            print(f"{side:,} x {side:,} on {report['devices']}: {ours / 1e9:.2f} G cells/s", flush=True)
            if theirs := peer_rate(Path(folder), side):
                print(f"{ours / theirs:8.2f}x  the CUDA graph's {theirs / 1e9:.2f} G cells/s")


if __name__ == "__main__":
    if len(sys.argv) < 2 or sys.argv[1].startswith("-"):
        sys.exit(__doc__)
    main(sys.argv[1], [int(side) for side in sys.argv[2:]] or [1024, 16384])
