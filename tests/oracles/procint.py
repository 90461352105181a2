"""Checks `ringfleet demo --app procint` against pm4py.

    python tests/oracles/procint.py target/debug/ringfleet [FLAGS OF THE DEMO]

If RINGFLEET_SAMPLES names a folder with `incidents.csv.gz`, that log is checked too.
"""

import importlib
import os
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

import numpy as np

os.environ["PM4PY_SHOW_PROGRESS_BAR"] = "False"
# Imported by name, so that the linters need not install them.
pd, pm4py = importlib.import_module("pandas"), importlib.import_module("pm4py")

CASE, ACTIVITY, TIME = "case:concept:name", "concept:name", "time:timestamp"
HOUR_MS = 3_600_000


def table(folder: Path, name: str) -> Any:
    """A result file, without the apostrophes that guard text such as `-100`."""
    texts = dict.fromkeys(["case", "activity", "activities", "from", "to"], str)
    rows = pd.read_csv(folder / f"{name}.csv", dtype=texts, keep_default_na=False, na_values={"hours": [""]})
    return rows.replace(r"^'(?=[-=])", "", regex=True)


def demo(folder: Path, *flags: str | Path) -> None:
    command = [sys.argv[1], "demo", "--app", "procint", "--nodes", "2", "--coordinators", "1", *sys.argv[2:]]
    subprocess.run([*command, "--out", folder, *flags], check=True)


def check_graph(folder: Path, log: Any) -> None:
    steps = table(folder, "steps").set_index(["from", "to"])
    activities = table(folder, "activities").set_index("activity")
    counts, starts, ends = pm4py.discover_dfg(log)
    assert steps["count"].to_dict() == counts
    rework = pm4py.get_rework_cases_per_activity(log)
    for column, theirs in [("first", starts), ("latest", ends), ("repeating_cases", rework)]:
        assert {name: count for name, count in activities[column].items() if count} == theirs, column
    for step, seconds in pm4py.discover_performance_dfg(log)[0].items():
        for name in ("mean", "min", "max"):
            np.testing.assert_allclose(steps.loc[step, f"{name}_ms"], 1000 * seconds[name], rtol=1e-9)

    variants = table(folder, "variants").set_index("variant")
    theirs = {" > ".join(variant): count for variant, count in pm4py.get_variants(log).items()}
    assert dict(zip(variants["activities"], variants["cases"], strict=True)) == theirs
    ours = table(folder, "cases").set_index("case")["variant"].map(variants["activities"])
    assert ours.to_dict() == log.groupby(CASE)[ACTIVITY].agg(" > ".join).to_dict()
    print(f"{len(counts)} steps with {sum(counts.values())} passes, {len(theirs)} variants and the rework agree")


def check_times(folder: Path, log: Any, unchecked: int) -> None:
    """Percentiles and alerts, by pandas. The index of `log` is each event's place in the stream."""
    cases, millisecond = log.groupby(CASE), pd.Timedelta(milliseconds=1)
    log = log.assign(
        before=cases[ACTIVITY].shift(fill_value=""),
        event=cases.cumcount() + 1,
        waited=cases[TIME].diff() / millisecond,
        rested=(cases[TIME].shift(-1).fillna(log[TIME].max()) - log[TIME]) / millisecond,
        next_place=log.index.to_series().groupby(log[CASE]).shift(-1).fillna(len(log)),
    )
    steps = table(folder, "steps").set_index(["from", "to"])
    for step, waits in log.dropna(subset="waited").groupby(["before", ACTIVITY])["waited"]:
        exact = np.percentile(waits, [50, 99], method="inverted_cdf")
        np.testing.assert_allclose(steps.loc[step, ["median_ms", "p99_ms"]].astype(float), exact, rtol=1 / 16)

    limits = table(folder, "model").set_index(["from", "to"])["hours"].fillna(np.inf) * HOUR_MS
    rests, checked = limits.groupby("from").max(), log.index >= unchecked
    limit = limits.reindex(pd.MultiIndex.from_frame(log[["before", ACTIVITY]])).to_numpy()
    theirs = {
        "unexpected": checked & np.isnan(limit),
        "late": checked & (log["waited"] > limit) & (log["waited"] <= log["before"].map(rests)),
        "overdue": (log["next_place"] >= unchecked) & (log["rested"] > log[ACTIVITY].map(rests)),
    }
    alerts = table(folder, "alerts")
    for kind, found in theirs.items():
        ours = alerts.loc[alerts["alert"] == kind, ["case", "event"]].to_numpy().tolist()
        assert ours and sorted(ours) == sorted(log.loc[found, [CASE, "event"]].to_numpy().tolist()), kind
        print(f"{len(ours)} {kind} alerts agree")


def check_replay(folder: Path, log: Any) -> None:
    """A case fits the Petri net if it has ended and has no unexpected step."""
    net, start, end = pm4py.read_pnml(str(folder / "model.pnml"))
    traces = pm4py.convert_to_event_log(log)
    replayed = pm4py.conformance_diagnostics_token_based_replay(traces, net, start, end)
    theirs = {it.attributes[ACTIVITY] for it, fit in zip(traces, replayed, strict=True) if fit["trace_is_fit"]}
    # The replay skips activities that the net lacks. Its option to count them also fails the traces after the first.
    theirs -= set(log.loc[~log[ACTIVITY].isin([transition.label for transition in net.transitions]), CASE])
    cases, alerts = table(folder, "cases"), table(folder, "alerts")
    deviating = set(alerts.loc[alerts["alert"] == "unexpected", "case"])
    assert set(cases.loc[~cases["is_open"], "case"]) - deviating == theirs
    assert 0 < len(theirs) < len(cases)
    print(f"the same {len(theirs)} of {len(cases)} cases fit the model")


def check(folder: Path, events: Any, first: list[str | Path], second: list[str | Path]) -> None:
    """Learns a model from one file, and then checks the whole of another, with the same events, against it."""
    # pm4py wants the rows of a case together.
    log = events.sort_values(TIME, kind="stable", ignore_index=True).sort_values(CASE, kind="stable")
    demo(folder / "learnt", *first)
    check_graph(folder / "learnt", log.reset_index(drop=True))
    check_times(folder / "learnt", log, (len(log) + 1) // 2)
    demo(folder / "given", *second, "--model", folder / "learnt/model.csv")
    check_times(folder / "given", log, 0)
    check_replay(folder / "given", log.reset_index(drop=True))


def generated(folder: Path) -> None:
    """A random walk with loops and equal times, as pm4py writes it to XES and pandas to CSV."""
    random = np.random.default_rng(5)
    names = ["Open", 'R&D <"a">', "Prüfung, 2nd", "=1+1", "Close"]
    chances = np.array([[2, 60, 37, 1, 0], [1, 20, 40, 30, 9], [0, 30, 10, 20, 40], [1, 1, 30, 8, 60]])
    rows = []
    for case in range(1500):
        at, minute = int(random.random() < 0.01), 60 * case
        while minute < 90_000:
            rows.append((f"c{case:04}", names[at], pd.Timestamp("2026-01-01T00:00Z") + pd.Timedelta(minutes=minute)))
            if at == 4 or random.random() < 0.01:
                break
            at = random.choice(5, p=chances[at] / 100)
            minute += int(random.pareto(2) * 30 * (1 + at))
    events = pd.DataFrame(rows, columns=[CASE, ACTIVITY, TIME])
    pm4py.write_xes(events.copy(), str(folder / "log.xes.gz"), show_progress_bar=False)
    events.to_csv(folder / "log.csv", index=False)
    columns = [f"--column={field}={name}" for field, name in [("case", CASE), ("activity", ACTIVITY), ("time", TIME)]]
    check(folder, events, ["--input", folder / "log.xes.gz"], ["--input", folder / "log.csv", *columns])


def incidents(folder: Path, path: Path) -> None:
    rows = pd.read_csv(path, dtype=str)
    times = pd.to_datetime(rows["time"], utc=True)
    events = pd.DataFrame({CASE: rows["case"], ACTIVITY: rows["activity"], TIME: times})
    check(folder, events, ["--input", path], ["--input", path])


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory() as temporary:
        # The built-in log, which the demo checks itself.
        demo(Path(temporary))
        generated(Path(temporary))
        if samples := os.environ.get("RINGFLEET_SAMPLES"):
            incidents(Path(temporary), Path(samples) / "incidents.csv.gz")
        else:
            print("not run: the incident log, which needs RINGFLEET_SAMPLES")
