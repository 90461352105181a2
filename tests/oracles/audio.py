"""Checks `ringfleet demo --app audio` against SciPy's short-time Fourier transform, in double precision.

    python tests/oracles/audio.py target/debug/ringfleet [FLAGS OF THE DEMO]

It adds the WAV files of the folder in RINGFLEET_SAMPLES, if that is set.
"""

import importlib
import os
import subprocess
import sys
import tempfile
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

# Imported by name, because SciPy has no type stubs.
signal, wavfile = importlib.import_module("scipy.signal"), importlib.import_module("scipy.io.wavfile")

Samples = NDArray[np.float64]
Spectra = NDArray[np.complex128]
FRAME, HOP, TINY = 1024, 512, 1e-12
# Relative to the input's peak. Single precision has 6e-8.
TOLERANCE = 2e-6


def denoising_gains(spectra: Spectra, rate: int) -> Samples:
    """A decision-directed Wiener filter, with the noise from the minimum of the smoothed power."""
    powers = (np.abs(spectra) ** 2).sum(axis=0).T + TINY
    window, gains = max(2 * rate // HOP, 8), []
    smoothed = lowest = candidate = clean = np.zeros(powers.shape[1])
    for frame, power in enumerate(powers):
        keep = min(0.6, frame / (frame + 1))
        smoothed = keep * smoothed + (1 - keep) * power
        if frame < 4:
            lowest = candidate = smoothed
        elif frame % window == 0:
            lowest, candidate = np.minimum(candidate, smoothed), smoothed
        else:
            lowest, candidate = np.minimum(lowest, smoothed), np.minimum(candidate, smoothed)
        noise = 3 * lowest
        prior = 0.85 * clean + 0.15 * np.maximum(power - noise, 0)
        gains.append(np.maximum(prior / (prior + noise), 0.1))
        clean = gains[-1] ** 2 * power
    return np.array(gains).T


def direct_gains(spectra: Spectra) -> Samples:
    """From the eigenvalues of the channels' covariance."""
    products = np.einsum("ibf,jbf->bfij", spectra, spectra.conj()) + TINY * np.array([[1, 1 + 1j], [1 - 1j, 1]])
    values = np.linalg.eigvalsh(signal.lfilter([1], [1, -0.9], products, axis=1))
    return np.asarray(np.minimum(((values[..., 1] - values[..., 0]) / values.sum(axis=-1)) ** 2, 1))


def expected(samples: Samples, rate: int, effect: str) -> Samples:
    transform = signal.ShortTimeFFT(np.sin(np.pi * np.arange(FRAME) / FRAME), HOP, rate)
    spectra = transform.stft(samples.T)
    if effect != "none":
        spectra *= denoising_gains(spectra, rate) if effect == "denoise" else direct_gains(spectra)
    return np.asarray(transform.istft(spectra, k1=len(samples)).T)


def read(path: Path) -> tuple[int, Samples]:
    rate, samples = wavfile.read(path)
    if samples.dtype == np.uint8:
        samples = (samples - 128.0) / 128
    elif samples.dtype.kind == "i":
        samples = samples / (np.iinfo(samples.dtype).max + 1)
    return rate, samples.astype(np.float64).reshape(len(samples), -1)


def write_inputs(folder: Path, effect: str) -> None:
    """A chirp that comes and goes in noise, in each kind of WAV file."""
    random, time = np.random.default_rng(1), np.arange(13_001) / 8000
    tone = 0.4 * signal.chirp(time, 200, time[-1], 3000) * (np.sin(9 * time) < 0)
    stereo = np.outer(tone, [1, 0.5]) + random.normal(0, 0.03, (len(time), 2))
    folder.mkdir()
    wavfile.write(folder / "float.wav", 8000, stereo.astype(np.float32))
    wavfile.write(folder / "int32.wav", 44100, (stereo[:4096] * 2**31).astype(np.int32))
    if effect != "separate":
        wavfile.write(folder / "int16.wav", 16000, (stereo[:5000, 0] * 2**15).astype(np.int16))
        wavfile.write(folder / "uint8.wav", 8000, (stereo[:1500, 1] * 128 + 128).astype(np.uint8))
    for path in Path(os.environ.get("RINGFLEET_SAMPLES", folder / "none")).glob("*.wav"):
        if effect != "separate" or read(path)[1].shape[1] == 2:
            (folder / path.name).symlink_to(path.resolve())


def check(ringfleet: str, flags: list[str], folder: Path, effect: str) -> None:
    inputs, outputs = folder / effect, folder / f"{effect}-out"
    write_inputs(inputs, effect)
    command = [ringfleet, "demo", "--app", "audio", "--effect", effect, "--nodes", "2", "--coordinators", "1"]
    subprocess.run([*command, "--input", str(inputs), "--out", str(outputs), *flags], check=True)
    for path in sorted(inputs.iterdir()):
        rate, samples = read(path)
        wanted = expected(samples, rate, effect)
        parts = {
            "none": {"copy": samples},
            "denoise": {"denoised": wanted},
            "separate": {"direct": wanted, "ambient": samples - wanted},
        }
        for part, theirs in parts[effect].items():
            our_rate, ours = read(outputs / f"{path.stem}-{part}.wav")
            assert (our_rate, ours.shape) == (rate, samples.shape), (path, our_rate, ours.shape)
            error = np.abs(ours - theirs).max() / np.abs(samples).max()
            print(f"{path.stem}-{part}: within {error:.1e} of SciPy")
            assert error < TOLERANCE
        assert effect == "none" or np.abs(wanted - samples).max() > 1000 * TOLERANCE, "the effect does nothing"


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        for name in ("none", "denoise", "separate"):
            check(sys.argv[1], sys.argv[2:], Path(temporary), name)
