"""Measures the CPU figures of docs/performance.md on one commit, then rewrites the page's tables and plots.

Each run is saved in figures.json when it ends, so an interrupted script goes on where it stopped. A section that is measured again
loses its runs of another commit or machine.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
from concurrent.futures import ProcessPoolExecutor
from dataclasses import astuple
from pathlib import Path
from statistics import mode
from typing import Any

import compare
from figure_sections import SECTIONS
from figure_tables import Figure, filled, marked, table
from workload import PeerError

ROOT = Path(__file__).resolve().parents[2]
TARGET = ROOT / os.getenv("CARGO_TARGET_DIR", "target")
RESULTS = Path(__file__).with_suffix(".json")
PAGE = ROOT / "docs/performance.md"
METHOD = "commit {commit}, on {cores} cores ({processor}); runs of each row: {runs}"
# A workload has one rate on the page, in the table `jobs` or `cluster`. These rows, by section and prefix, repeat one and show only their ratios.
RATIO_ONLY = {
    "scale": ("The Handbook's",),
    "peers": ("",),
    "durability": ("`snapshot`: client tells", "`journal`: client tells"),
    "tenants": ("Client tells", "Actor to actor", "Tells beside"),
    "tracing": ("",),
}
# Baselines that repeat such a workload, with their units. They show only their names.
REPEATED_BASELINES = {
    ("`capacity=200`", "events per CPU second"),
    ("client tells", "rows/s"),
    ("`tell_columns`", "rows/s"),
    ("no tenants", "messages/s"),
    ("alone", "messages/s"),
    ("untraced", "messages/s"),
}


def git(*words: str) -> str:
    return subprocess.check_output(["git", *words], cwd=ROOT, text=True).strip()


def install(wheel: Path | None) -> str:
    """Puts a release's wheel on the Python path of child processes, and returns its `ringfleet`. Without `wheel`, builds one from this commit."""
    if changed := git("status", "--porcelain", "--", "*.rs", "*.cu", "*.cuh", "*.toml", "*.lock", "ctl/python/python"):
        sys.exit(f"error: figures are those of a commit, but these files differ from it:\n{changed}")
    folder, release = TARGET / "figures/installed", TARGET / "figures/release"
    shutil.rmtree(folder, ignore_errors=True)
    os.environ["PATH"] = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    if wheel is None:
        shutil.rmtree(release, ignore_errors=True)
        subprocess.run([ROOT / "deploy/release/build.sh", release], check=True)
        (wheel,) = release.glob("*.whl")
    pip = [sys.executable, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-deps"]
    subprocess.run([*pip, "--target", folder, wheel], check=True)
    os.environ["PYTHONPATH"] = str(folder)
    return str(folder / "bin/ringfleet")


def build_drivers() -> dict[str, str]:
    """The benchmarks that are test programs, by name. They share the build of the tests, and optimise the bare Kafka consumer."""
    targets = ["--workspace", "--features", "ringfleet-tests/pipeline,ringfleet-api-tests/actix", "--test", "bench-kafka", "--bench", "packages"]
    options = [f"--config=profile.dev.package.{name}.opt-level=3" for name in ("rdkafka", "ringfleet-tests")]
    command = ["cargo", "build", *targets, *options, "--message-format=json-render-diagnostics"]
    messages = map(json.loads, subprocess.check_output(command, cwd=ROOT).splitlines())
    return {message["target"]["name"]: message["executable"] for message in messages if message.get("executable")}


def origin() -> dict[str, Any]:
    names = [line.partition(":")[2].strip() for line in Path("/proc/cpuinfo").read_text().splitlines() if line.startswith("model name")]
    return {"commit": git("rev-parse", "--short", "HEAD"), "processor": next(iter(names), os.uname().machine), "cores": len(os.sched_getaffinity(0))}


def measure(section: str, args: argparse.Namespace) -> list[Figure]:
    return list(SECTIONS[section](args))


def write_page(results: dict[str, Any]) -> None:
    """A table whose origin differs from that of the most tables says so in its header."""
    page, blocks, shown = PAGE.read_text(encoding="utf-8"), {}, set(REPEATED_BASELINES)
    methods = {name: METHOD.format(**saved["origin"], runs=len(saved["runs"])) for name, saved in results.items()}
    usual = mode(methods.values())
    for name in sorted(results, key=[*marked(page), *results].index):
        block = table([[Figure(*row) for row in run] for run in results[name]["runs"]], shown, RATIO_ONLY.get(name, ()))
        blocks[name] = block if methods[name] == usual else f"| At {methods[name]} {block[2:]}"
    blocks["origin"] = f"Unless a table says otherwise, it has the wheel of {usual}.\n"
    PAGE.write_text(filled(page, blocks), encoding="utf-8")
    subprocess.run([sys.executable, ROOT / "docs/plots/draw.py"], check=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--runs", type=compare.positive, default=3, help="runs of each section (default: 3)")
    parser.add_argument("--only", nargs="+", choices=SECTIONS, default=list(SECTIONS), help="measure only these sections now")
    parser.add_argument("--wheel", type=Path, help="the release's wheel of the checked-out commit, if it is built already")
    options = parser.parse_args()
    ringfleet, drivers = install(options.wheel), build_drivers()
    os.environ["RINGFLEET_UNDER_TEST"] = os.environ["RINGFLEET_TEST_BINARY"] = ringfleet
    args = compare.arguments(["--ringfleet", ringfleet, "--events", "1000000"])
    args.bench_kafka, args.bench_packages = drivers["bench-kafka"], drivers["packages"]
    results = json.loads(RESULTS.read_text(encoding="utf-8")) if RESULTS.exists() else {}
    saved: dict[str, list[Any]] = {name: results[name]["runs"] if results.get(name, {}).get("origin") == origin() else [] for name in options.only}
    # Round by round, so that a slow phase of the machine does not get all runs of one section.
    for name in [name for run in range(options.runs) for name in options.only if len(saved[name]) <= run]:
        print(f"{name}, run {len(saved[name]) + 1}", file=sys.stderr)
        try:
            # A process for each run, because Flink's JVM stays until its caller ends.
            with ProcessPoolExecutor(1) as pool:
                figures = pool.submit(measure, name, args).result()
        except (PeerError, subprocess.CalledProcessError) as error:
            sys.exit(f"error: {name}: {error}")
        print(table([figures]), flush=True)
        saved[name].append([astuple(figure) for figure in figures])
        results[name] = {"origin": origin(), "runs": saved[name]}
        RESULTS.write_text(json.dumps(results, ensure_ascii=False).replace("], [", "],\n[") + "\n", encoding="utf-8")
    write_page(results)


if __name__ == "__main__":
    main()
