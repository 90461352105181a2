"""Runs `ringfleet bench app audio`, then batched cuFFT through `torch.stft` and back, and prints the ratios.

    python tests/peers/audio.py target/release/ringfleet [STREAMS]

Neither side applies an effect. The exit code is 1 if either result is wrong.
"""

import importlib
import importlib.util
import json
import subprocess
import sys
import time

FRAME, HOP = 1024, 512
# The samples of each call: one of our blocks, and a batch that no live stream could wait for.
LENGTHS = (2048, 32768)
CALLS = 10


def torch_rates(streams: int) -> dict[int, float]:
    """Stereo frames per second, with the samples in GPU memory and no state."""
    # Imported by name, so that the other peers and the linters need not install it.
    torch = importlib.import_module("torch") if importlib.util.find_spec("torch") else None
    if torch is None or not torch.cuda.is_available():
        print("not run: cuFFT, which needs PyTorch and a GPU")
        return {}
    window, rates = torch.hann_window(FRAME, device="cuda").sqrt(), {}
    for length in LENGTHS:
        samples, times = torch.rand(2 * streams, length, device="cuda") - 0.5, []
        # The fastest counts, so the first ones make the plans.
        for _ in range(5):
            torch.cuda.synchronize()
            began = time.perf_counter()
            for _ in range(CALLS):
                spectra = torch.stft(samples, FRAME, HOP, window=window, pad_mode="constant", return_complex=True)
                back = torch.istft(spectra, FRAME, HOP, window=window, length=length)
            torch.cuda.synchronize()
            times.append(time.perf_counter() - began)
        if not (back - samples).abs().max() < 1e-5:
            sys.exit("error: PyTorch's round trip has changed the samples")
        rates[length] = CALLS * streams * spectra.shape[-1] / min(times)
    return rates


def main(ringfleet: str, streams: int) -> None:
    command = [ringfleet, "bench", "app", "audio", "--effect", "none", "--streams", str(streams), "-o", "json"]
    report = json.loads(subprocess.check_output(command))
    for row in report["rows"]:
        print(f"{row['row']} on {report['devices']}: {row['per_second']:,.0f} frames/s", flush=True)
    inside = report["rows"][-1]["per_second"]
    for length, rate in torch_rates(streams).items():
        print(f"{inside / rate:8.2f}x  inside / PyTorch's {rate:,.0f} frames/s, with {length:,} samples a call")


if __name__ == "__main__":
    if len(sys.argv) < 2 or sys.argv[1].startswith("-"):
        sys.exit(__doc__)
    main(sys.argv[1], int(sys.argv[2]) if len(sys.argv) > 2 else 4096)
