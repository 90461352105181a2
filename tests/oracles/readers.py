"""Checks how the applications read files, against the libraries that write and read such files.

    python tests/oracles/readers.py target/debug/ringfleet

Each file is generated, and compared through `demo --dry-run`, so no cluster starts. It needs the program `hledger`.
"""

import csv
import importlib
import io
import itertools
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator
from decimal import Decimal
from pathlib import Path
from typing import Any

import numpy as np

# Imported by name, so that the linters need not install them.
nx, pd, pm4py, soundfile = map(importlib.import_module, ["networkx", "pandas", "pm4py", "soundfile"])
scipy_io, sparse, wavfile = map(importlib.import_module, ["scipy.io", "scipy.sparse", "scipy.io.wavfile"])

CASE, ACTIVITY, TIME, LIFECYCLE = "case:concept:name", "concept:name", "time:timestamp", "lifecycle:transition"
Check = Callable[[Path, np.random.Generator], Iterator[None]]
"""Yields once for each file that it has compared."""


def rows_of(text: str) -> list[dict[str, str]]:
    return list(csv.DictReader(io.StringIO(text)))


def read(app: str, *flags: str | Path) -> list[dict[str, str]]:
    command = [sys.argv[1], "demo", "--dry-run", "--app", app, *map(str, flags)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0 and done.stderr.startswith("read "), (command, done.stderr)
    return rows_of(done.stdout)


def sounds(folder: Path, random: np.random.Generator) -> Iterator[None]:
    """Every container and coding of libsndfile that is not compressed, and every type of SciPy."""
    path = folder / "a.wav"

    def compare(what: object) -> None:
        theirs = soundfile.read(path, dtype="float32", always_2d=True)[0]
        ours = np.array([[row["left"], row["right"]] for row in read("audio", "--input", path)], dtype=np.float32)
        np.testing.assert_array_equal(ours[:, : theirs.shape[1]], theirs, err_msg=str(what))

    containers = [("WAV", "LITTLE"), ("WAV", "BIG"), ("WAVEX", "FILE"), ("RF64", "FILE")]
    codings = ["PCM_U8", "PCM_16", "PCM_24", "PCM_32", "FLOAT", "DOUBLE", "ULAW", "ALAW"]
    for (container, endian), coding, channels in itertools.product(containers, codings, [1, 2]):
        # The cube reaches the small codes of G.711 too.
        soundfile.write(path, random.uniform(-1, 1, (2001, channels)) ** 3, 8000, coding, endian, container)
        compare((container, endian, coding, channels))
        yield
    for dtype, scale in [("i2", 2**15), ("i4", 2**31), ("f4", 1), ("f8", 1)]:
        wavfile.write(path, 44100, (random.uniform(-1, 1, (99, 2)) * scale).astype(dtype))
        compare(dtype)
        yield
    for bits, valid in [(16, 12), (24, 20), (32, 20), (32, 24)]:
        words = random.integers(-(2 ** (valid - 1)), 2 ** (valid - 1), 99, dtype=np.int32) << (32 - valid)
        soundfile.write(path, words, 48000, f"PCM_{bits}", format="WAVEX")
        content = bytearray(path.read_bytes())
        content[content.index(b"fmt ") + 26] = valid
        path.write_bytes(content)
        compare((bits, valid))
        yield


def graphs(folder: Path, random: np.random.Generator) -> Iterator[None]:
    path = folder / "edges.txt"

    def compare(theirs: Any, *flags: str, is_weighted: bool = True) -> None:
        ours = Counter((row["from"], row["to"], float(row["weight"])) for row in read("graph", "--edges", path, *flags))
        edges = theirs.to_directed().edges(data="weight", default=1)
        assert ours == Counter((str(a), str(b), weight if is_weighted else 1) for a, b, weight in edges), path.read_text()

    for kind, delimiter in itertools.product([nx.Graph, nx.DiGraph], [" ", ",", "\t"]):
        graph, word = kind(), "directed" if kind is nx.DiGraph else "undirected"
        for a, b, weight in random.integers(1, 25, (60, 3)).tolist():
            graph.add_edge(a, b, weight=weight / 4, label="x y")
        nx.write_edgelist(graph, path, delimiter=delimiter)
        compare(graph, f"--{word}")
        yield
        nx.write_weighted_edgelist(graph, path, delimiter=delimiter)
        compare(graph, f"--{word}")
        yield
        path.write_text(f"# {word.title()} graph\n" + "\n".join(nx.generate_edgelist(graph, delimiter, data=False)))
        compare(graph, is_weighted=False)
        yield
        nx.to_pandas_edgelist(graph).assign(Type=word.title()).to_csv(path, sep=delimiter.replace(" ", ";"))
        compare(graph)
        yield
    for (symmetry, sign), field in itertools.product(
        [("general", 0), ("symmetric", 1), ("skew-symmetric", -1)], ["real", "integer", "pattern"]
    ):
        matrix = random.integers(-9, 9, (12, 12)) * (random.random((12, 12)) < 0.2)
        with path.open("wb") as file:
            scipy_io.mmwrite(file, sparse.coo_array(matrix + sign * matrix.T), field=field, symmetry=symmetry)
        with path.open("rb") as content:
            graph = nx.from_scipy_sparse_array(scipy_io.mmread(content), create_using=nx.DiGraph)
        compare(nx.relabel_nodes(graph, lambda vertex: vertex + 1))
        yield


def logs(folder: Path, random: np.random.Generator) -> Iterator[None]:
    """The variants of pm4py, with the classifier of name and lifecycle."""
    size = 200
    log = pd.DataFrame({CASE: [f"c{case}" for case in np.sort(random.integers(0, 30, size))]})
    log[ACTIVITY] = random.choice(["Open", "Prüfen", "R&D"], size)
    log[LIFECYCLE] = random.choice(["start", "complete"], size)
    log[TIME] = pd.Timestamp("2026-03-01T00:00Z") + pd.to_timedelta(np.arange(size) * 9001, unit="s")
    names = (log[ACTIVITY] + "+" + log[LIFECYCLE]).str.removesuffix("+complete")
    theirs = pm4py.get_variants(log.assign(**{ACTIVITY: names}))

    def compare(path: Path, *flags: str, has_times: bool = True) -> None:
        ours = pd.DataFrame(read("procint", "--input", path, *flags))
        assert Counter(ours.groupby("case")["activity"].agg(tuple)) == theirs, path
        assert not has_times or pd.to_datetime(ours["time"]).tolist() == log[TIME].tolist(), path

    for encoding in ["utf-8", "ISO-8859-1", "windows-1252"]:
        pm4py.write_xes(log, str(folder / "log.xes"), encoding=encoding)
        compare(folder / "log.xes")
        yield
    lines = (folder / "log.xes").read_bytes().splitlines()
    (folder / "log.xes").write_bytes(b"\n".join(line for line in lines if b"<date" not in line))
    compare(folder / "log.xes", has_times=False)
    yield
    for form in [None, "%m/%d/%Y %I:%M:%S %p", "%d/%m/%Y %H:%M:%S", "%d.%m.%Y %H:%M:%S.%f"]:
        log.to_csv(folder / "log.csv", date_format=form)
        compare(folder / "log.csv")
        yield
    log.to_json(folder / "log.jsonl", orient="records", lines=True, date_format="iso")
    compare(folder / "log.jsonl")
    yield


def ledgers(folder: Path, random: np.random.Generator) -> Iterator[None]:
    """hledger's exports in several styles, and the same postings as other programs lay them out."""
    path, sums = folder / "ledger.csv", [Decimal(int(cents)) / 100 for cents in random.integers(-(10**5), 10**6, 40)]
    accounts = [random.choice(list("ABCDE"), 2, replace=False) for _ in sums]

    def hledger(style: Callable[[Decimal], str], *arguments: str) -> str:
        journal = "".join(
            f"2026-03-{1 + at % 28:02}\n  {a}  {style(amount)}\n  {b}  {style(-amount)}\n  (Budget)  {style(amount)}\n"
            for at, (amount, (a, b)) in enumerate(zip(sums, accounts, strict=True))
        )
        command = ["hledger", "-f", "journal:-", *arguments, "-O", "csv"]
        return subprocess.run(command, input=journal, capture_output=True, text=True, check=True).stdout

    balances = rows_of(hledger(str, "balance", "--real", "--flat", "--no-total"))

    def compare() -> None:
        ours = dict.fromkeys("ABCDE", Decimal())
        for row in read("accnet", "--input", path):
            ours[row["account"]] += Decimal(row["amount"])
        assert ours == {row["account"]: Decimal(row["balance"]) for row in balances}, path.read_text()

    styles: list[Callable[[Decimal], str]] = [str, "${:,.2f}".format, lambda it: f"{it:.2f} EUR".replace(".", ",")]
    for style, report in itertools.product(styles, ["print", "register"]):
        path.write_text(hledger(style, report))
        compare()
        yield
    rows = pd.read_csv(io.StringIO(hledger(str, "print", "--real")))
    base, amount = rows[["date", "account"]].assign(entry=rows["txnidx"]), rows["amount"]
    # The first posting of an entry is its debit, also if it is reversed.
    is_debit = rows.index % 2 == 0
    debit, credit = amount.where(is_debit), -amount.where(~is_debit)
    for columns in [
        {"debit": debit, "credit": credit},
        {"debit": debit, "credit": -credit},
        {"debit": debit, "credit": credit, "amount": amount.abs()},
        {"amount": debit.fillna(credit), "D/C": np.where(is_debit, "D", "C")},
        {"amount": amount, "Dr/Cr": np.where(is_debit, "Dr", "Cr")},
        {"amount": amount + 0.1 + 0.2 - 0.3},
    ]:
        for delimiter, mark in [",.", ";,", "\t."]:
            base.assign(**columns).to_csv(path, sep=delimiter, decimal=mark, index=False)
            compare()
            yield


def histories(folder: Path, random: np.random.Generator) -> Iterator[None]:
    """The yearly volatility, as pandas computes it from prices of each frequency."""
    (folder / "book.csv").write_text("underlying,type,quantity\nACME,spot,100\n")
    days = pd.bdate_range("2018-01-01", "2025-12-31", name="Date")
    daily = pd.Series(100 * np.exp(random.normal(0, 0.01, len(days)).cumsum()), days, name="ACME")
    periods = [("B", 252), ("W-FRI", 52), ("2W", 26), ("BME", 12), ("QE", 4)]
    for (rule, per_year), form in itertools.product(periods, ["%Y-%m-%d", "%m/%d/%Y", "%d.%m.%Y", "%b %d, %Y"]):
        prices = daily.resample(rule).last()
        prices[::-1].to_csv(folder / "history.csv", date_format=form)
        (ours,) = read("montecarlo", "--input", folder / "book.csv", "--history", folder / "history.csv")
        theirs = [prices.iloc[-1], np.log(prices.iloc[-501:]).diff().std() * per_year**0.5]
        np.testing.assert_allclose([float(ours["spot"]), float(ours["risk_volatility"])], theirs, rtol=1e-9)
        yield


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    checks: list[Check] = [sounds, graphs, logs, ledgers, histories]
    with tempfile.TemporaryDirectory() as temporary:
        for check in checks:
            files = sum(1 for _ in check(Path(temporary), np.random.default_rng(7)))
            print(f"{check.__name__}: {files} files agree")
