"""Runs `ringfleet bench app montecarlo`, then the fused kernels of montecarlo.cu, and prints the ratios.

    python tests/peers/montecarlo.py target/release/ringfleet

Further arguments go to the benchmark. The exit code is 1 if either side's result is wrong.
"""

import json
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

# The mean payoffs as a share of the spot, not discounted, by QuantLib; and the weighted chance of a loss, by quadrature.
MEANS = {"European": 0.1098640, "Asian": 0.0636325, "risk": 0.010411}
TOLERANCE = 2e-3


def kernel_rates(folder: Path) -> dict[str, dict[str, float]]:
    """Paths per second of each row, without and with fused multiply-adds."""
    nvcc = shutil.which("nvcc") or shutil.which("nvcc", path="/usr/local/cuda/bin")
    if nvcc is None or shutil.which("nvidia-smi") is None:
        print("not run: the fused kernel, which needs nvcc and a GPU")
        return {}
    source, program = Path(__file__).with_name("montecarlo.cu"), folder / "montecarlo"
    rates: dict[str, dict[str, float]] = {}
    for peer, fmad in [("one kernel", "false"), ("one kernel with FMA", "true")]:
        subprocess.run([nvcc, "-O3", "-arch=native", f"--fmad={fmad}", "-o", program, source], check=True)
        for row, rate, mean in map(str.split, subprocess.check_output([program], text=True).splitlines()):
            if not abs(float(mean) / MEANS[row] - 1) < TOLERANCE:
                sys.exit(f"error: the kernel's mean for {row} is {mean}, not {MEANS[row]}")
            rates.setdefault(peer, {})[row] = float(rate)
    return rates


def main(folder: Path) -> None:
    report = json.loads(subprocess.check_output([sys.argv[1], "bench", "app", "montecarlo", "-o", "json", *sys.argv[2:]]))
    ours = {row["row"]: row["per_second"] for row in report["rows"]}
    for row, rate in ours.items():
        print(f"{row} on {report['devices']}: {rate:,.0f} paths/s", flush=True)
    for peer, rates in kernel_rates(folder).items():
        for row, rate in rates.items():
            print(f"{ours[row] / rate:8.2f}x  {row} / {peer}: {rate:,.0f} paths/s")


if __name__ == "__main__":
    if len(sys.argv) < 2 or sys.argv[1].startswith("-"):
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory() as temporary:
        main(Path(temporary))
