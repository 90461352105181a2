"""Checks `ringfleet demo --app montecarlo` against QuantLib, and its risk against plain sampling in NumPy.

    python tests/oracles/montecarlo.py target/debug/ringfleet [FLAGS OF THE DEMO]
"""

import csv
import importlib
import subprocess
import sys
import tempfile
from dataclasses import asdict, dataclass, replace
from pathlib import Path

import numpy as np

# Imported by name, so that the linters need not install it.
ql = importlib.import_module("QuantLib")

# How many standard errors an estimate may be off.
ERRORS = 4.0
HORIZON, CONFIDENCE = 5, 0.995
TODAY = ql.Date(1, 1, 2026)


@dataclass(frozen=True)
class Position:
    underlying: str
    type: str
    quantity: float
    spot: float
    volatility: float
    strike: float = 1.0
    years: float = 1.0
    rate: float = 0.05
    dividend: float = 0.0
    fixings: int = 1


BOOK = [
    Position("A", "call", -300, 100, 0.2, strike=100),
    Position("A", "put", -300, 100, 0.25, strike=90, years=0.2, dividend=0.03),
    Position("A", "call", 50, 100, 0.2, strike=260),
    Position("B", "put", 900, 40, 0.4, strike=15, years=0.4, rate=-0.01),
    Position("B", "asian-call", 500, 40, 0.3, strike=41, fixings=5, dividend=0.02),
    Position("C", "asian-put", -70, 700, 0.15, strike=600, years=2.0, fixings=10),
    Position("C", "spot", 10, 700, 0.15),
]


def price(position: Position) -> float:
    # Dates are whole days, so the option always runs for 360 of them, and the rates are scaled to its maturity.
    count, years = ql.Actual360(), position.years
    rate, dividend = (
        ql.YieldTermStructureHandle(ql.FlatForward(TODAY, level * years, count))
        for level in (position.rate, position.dividend)
    )
    volatility = ql.BlackConstantVol(TODAY, ql.NullCalendar(), position.volatility * years**0.5, count)
    spot = ql.QuoteHandle(ql.SimpleQuote(position.spot))
    process = ql.BlackScholesMertonProcess(spot, dividend, rate, ql.BlackVolTermStructureHandle(volatility))
    payoff = ql.PlainVanillaPayoff(ql.Option.Call if position.type.endswith("call") else ql.Option.Put, position.strike)
    exercise = ql.EuropeanExercise(TODAY + 360)
    if position.fixings == 1:
        option = ql.VanillaOption(payoff, exercise)
        option.setPricingEngine(ql.AnalyticEuropeanEngine(process))
    else:
        dates = [TODAY + 360 * (at + 1) // position.fixings for at in range(position.fixings)]
        option = ql.DiscreteAveragingAsianOption(ql.Average.Arithmetic, 0.0, 0, dates, payoff, exercise)
        option.setPricingEngine(ql.ChoiAsianEngine(process, 15, 2**14))
    return float(option.NPV())


def measures(position: Position) -> dict[str, float]:
    """The price, and the Greeks by central differences."""

    def moved(field: str, step: float) -> tuple[float, float]:
        low, high = (replace(position, **{field: getattr(position, field) + by}) for by in (-step, step))
        return price(low), price(high)

    def slope(field: str, step: float) -> float:
        low, high = moved(field, step)
        return (high - low) / (2 * step)

    value, step = price(position), position.spot * 1e-3
    return {
        "price": value,
        "delta": slope("spot", step),
        "gamma": (sum(moved("spot", step)) - 2 * value) / step**2,
        "vega": slope("volatility", 1e-4),
        "rho": slope("rate", 1e-4),
        "theta": -slope("years", 1e-4),
    }


def compare(what: str, ours: float, error: float, theirs: float, share_max: float) -> None:
    print(f"{what}: {ours:.6g} is {(ours - theirs) / error:+.1f} errors of {error:.1e} from {theirs:.6g}")
    assert abs(ours - theirs) < ERRORS * error
    assert error < share_max * abs(theirs), "too uncertain to show anything"


def rows(path: Path) -> list[dict[str, str]]:
    with path.open() as file:
        return list(csv.DictReader(file))


def main(folder: Path) -> None:
    ql.Settings.instance().evaluationDate = TODAY
    random = np.random.default_rng(5)
    returns = random.normal(size=(200, 3)) @ np.array([[12, 9, -3], [0, 15, 4], [0, 0, 8]]) / 1000
    days = [f"{np.datetime64('2025-01-01') + day},{c},{a},{b}" for day, (a, b, c) in enumerate(np.exp(returns.cumsum(0)))]
    (folder / "history.csv").write_text("\n".join(["Date,C,A,B", *reversed(days)]))
    with (folder / "book.csv").open("w") as file:
        writer = csv.DictWriter(file, list(asdict(BOOK[0])))
        writer.writeheader()
        writer.writerows(map(asdict, BOOK))
    command = [sys.argv[1], "demo", "--app", "montecarlo", "--nodes", "2", "--coordinators", "1", *sys.argv[2:]]
    command += ["--input", str(folder / "book.csv"), "--history", str(folder / "history.csv"), "--out", str(folder)]
    subprocess.run([*command, "--horizon", str(HORIZON), "--confidence", str(CONFIDENCE)], check=True)

    moves = random.multivariate_normal(np.zeros(3), np.cov(returns[1:].T) * HORIZON, 4_000_000)
    losses = np.zeros(len(moves))
    for position, row in zip(BOOK, rows(folder / "positions.csv"), strict=True):
        for name, theirs in (measures(position) if position.type != "spot" else {}).items():
            share_max = 0.01 if name == "price" else 0.05
            compare(f"{row['name']} {name}", float(row[name]), float(row[f"{name}_error"]), theirs, share_max)
        move = position.spot * moves[:, "ABC".index(position.underlying)]
        delta, gamma, theta = (float(row[name]) for name in ("delta", "gamma", "theta"))
        losses -= position.quantity * (delta * move + gamma * move**2 / 2 + theta * HORIZON / 252)

    # The spread among parts gives the error of NumPy's own estimate.
    parts = losses.reshape(40, -1)
    quantile = float(np.quantile(losses, CONFIDENCE))
    estimates = {
        "value_at_risk": np.quantile(parts, CONFIDENCE, axis=1),
        "expected_shortfall": quantile + np.maximum(parts - quantile, 0).mean(axis=1) / (1 - CONFIDENCE),
    }
    risk = {row["measure"]: row for row in rows(folder / "risk.csv")}
    for name, values in estimates.items():
        error = float(np.hypot(float(risk[name]["error"]), values.std(ddof=1) / len(values) ** 0.5))
        compare(name, float(risk[name]["value"]), error, float(values.mean()), 0.003)


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory() as temporary:
        main(Path(temporary))
