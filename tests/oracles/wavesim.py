"""Checks `ringfleet demo --app wavesim` against NumPy and SciPy in double precision, and against exact solutions.

    python tests/oracles/wavesim.py target/debug/ringfleet [FLAGS OF THE DEMO]
"""

import importlib
import json
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

# Imported by name, so that the linters need not install them.
ndimage, images = importlib.import_module("scipy.ndimage"), importlib.import_module("PIL.Image")

Grid = NDArray[np.float64]
# Relative to the largest value. Single precision rounds at every step.
TOLERANCE = 1e-4
GRAVITY, DEGREE_M = 9.81, 111_195.0


def demo(folder: Path, scene: dict[str, Any]) -> tuple[Grid, Grid, Grid]:
    """The last field, the time after each step, and the gauges' readings at those."""
    # JSON is YAML.
    (folder / "scene.yaml").write_text(json.dumps(scene | {"pictures": 1}))
    command = [sys.argv[1], "demo", "--app", "wavesim", "--nodes", "2", "--coordinators", "1", *sys.argv[2:]]
    subprocess.run([*command, "--input", str(folder / "scene.yaml"), "--out", str(folder)], check=True)
    readings = np.loadtxt(folder / "gauges.csv", delimiter=",", skiprows=1)
    return np.load(folder / "field.npy"), readings[:, 0], readings[:, 1:]


def compare(what: str, ours: Grid, theirs: Grid, tolerance: float = TOLERANCE) -> None:
    assert ours.shape == theirs.shape, (what, ours.shape, theirs.shape)
    error = np.abs(ours - theirs).max() / np.abs(theirs).max()
    print(f"{what}: within {error:.1e}")
    assert error < tolerance


def ricker(frequency: float, seconds: Any) -> Any:
    square = (np.pi * (frequency * seconds - 1.5)) ** 2
    return (1 - 2 * square) * np.exp(-square)


def simulate(
    initial: Grid, times: Grid, acceleration: Callable[[Grid, float], Grid], absorb: int, courant: float, gauges: Any
) -> tuple[Grid, Grid]:
    """Leapfrog steps inside a sponge."""
    damping = np.ones(initial.shape)
    for index, length in zip(np.indices(initial.shape), initial.shape, strict=True):
        depth = np.maximum(absorb - np.minimum(index, length - 1 - index), 0)
        damping *= np.exp(-6 * courant * depth**2 / absorb**3)
    before, now, readings = initial, initial, []
    for time in times - times[0]:
        before, now = now, damping * (2 * now + times[0] ** 2 * acceleration(now, time) - damping * before)
        readings.append([now[tuple(cell)] for cell in gauges])
    return now, np.array(readings)


def sound(folder: Path, speeds: Grid, source: list[int], gauges: list[list[int]], duration: float) -> tuple[Grid, Grid]:
    spacing, frequency, absorb = 10.0, 10.0, 14
    np.save(folder / "speeds.npy", np.asfortranarray(speeds))
    scene = {"medium": "speeds.npy", "spacing": spacing, "duration": duration, "absorb": absorb}
    scene["sources"] = [{"at": [spacing * at for at in source], "frequency": frequency}]
    scene["gauges"] = [{"name": str(cell), "at": [spacing * at for at in cell]} for cell in gauges]
    field, times, readings = demo(folder, scene)

    def acceleration(now: Grid, time: float) -> Grid:
        weights = np.array([-1, 16, -30, 16, -1]) / 12 / spacing**2
        force = np.sum([ndimage.correlate1d(now, weights, axis, mode="constant") for axis in range(now.ndim)], axis=0)
        force[tuple(source)] += ricker(frequency, time) / spacing**now.ndim
        return np.asarray(speeds**2 * force)

    theirs = simulate(np.zeros(speeds.shape), times, acceleration, absorb, speeds.max() * times[0] / spacing, gauges)
    compare(f"sound in {speeds.ndim} dimensions, field", field, theirs[0])
    compare(f"sound in {speeds.ndim} dimensions, gauges", readings, theirs[1])
    return times, readings


def plane(folder: Path) -> None:
    rows, columns = np.indices((150, 270))
    speeds = np.where(rows + columns / 5 > 140, 2500.0, 1500.0) + columns.astype(np.float64)
    sound(folder, speeds, [100, 120], [[127, 128], [128, 127], [60, 200]], 0.6)


def volume(folder: Path) -> None:
    times, readings = sound(folder, np.full((50, 52, 66), 1500.0), [25, 26, 26], [[33, 32, 26], [25, 26, 38]], 0.28)
    exact = np.array([ricker(10, times - metres / 1500) / (4 * np.pi * metres) for metres in (100, 120)]).T
    compare("a point source against its Green's function", readings, exact, 0.03)


def sea(folder: Path) -> None:
    """An ocean of even depth on a sphere, with an island behind the gauges."""
    heights, spacing, gauges = np.full((140, 200), -4000, dtype=np.int16), 0.25, [[105, 70], [60, 135]]
    heights[20:45, 30:60], heights[45:50, 30:60] = 100, -500
    np.save(folder / "sea.npy", heights)
    scene = {"equation": "shallow-water", "medium": "sea.npy", "degrees": True, "origin": [30, 160], "spacing": spacing}
    scene |= {"duration": 8000, "absorb": 10, "bumps": [{"at": [45, 177.5], "radius": 1, "height": 2}]}
    scene["gauges"] = [{"name": "north", "at": [56.25, 177.5]}, {"name": "east", "at": [45, -166.25]}]
    field, times, readings = demo(folder, scene)

    depths, (rows, columns) = np.maximum(-heights, 0.0), np.indices(heights.shape)
    latitudes = np.radians(30 + spacing * rows)
    squares = ((rows - 60) ** 2 + ((columns - 70) * np.cos(np.radians(45))) ** 2) * spacing**2

    def acceleration(now: Grid, _: float) -> Grid:
        between = np.cos((latitudes[1:] + latitudes[:-1]) / 2)
        north = np.minimum(depths[1:], depths[:-1]) * np.diff(now, axis=0) * between
        east = np.minimum(depths[:, 1:], depths[:, :-1]) * np.diff(now, axis=1) / np.cos(latitudes[:, 1:])
        divergence = np.diff(north, axis=0, prepend=0, append=0) + np.diff(east, axis=1, prepend=0, append=0)
        return np.asarray(GRAVITY * divergence / np.cos(latitudes) / (spacing * DEGREE_M) ** 2)

    speed = np.sqrt(GRAVITY * 4000)
    courant = speed * times[0] / (spacing * DEGREE_M)
    theirs = simulate(2 * np.exp(-squares) * (depths > 0), times, acceleration, 10, courant, gauges)
    compare("shallow water, field", field, theirs[0])
    compare("shallow water, gauges", readings, theirs[1])
    # The crest of a Gaussian's wave is about 0.4 radii ahead of the distance that its speed gives.
    arcs = np.array([11.25, np.degrees(np.arccos(0.5 + 0.5 * np.cos(np.radians(16.25))))])
    compare("travel times along great circles", times[readings.argmax(axis=0)], (arcs - 0.4) * DEGREE_M / speed, 0.02)

    # North is up, and each cell has 3 x 3 pixels.
    pixels = np.asarray(images.open(folder / "wave-0001.png"), dtype=int)[::-3, ::3]
    assert (pixels[depths == 0] == pixels[20, 30]).all() and (pixels[depths > 0] != pixels[20, 30]).any(axis=1).all()
    strong = (np.abs(field) > field.max() / 4) & pixels.any(axis=2)
    assert strong.any() and (np.sign(pixels[..., 0] - pixels[..., 2]) == np.sign(field))[strong].all()


if __name__ == "__main__":
    for check in (plane, volume, sea):
        with tempfile.TemporaryDirectory() as temporary:
            check(Path(temporary))
