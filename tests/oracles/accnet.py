"""Checks `ringfleet demo --app accnet` against hledger, NetworkX and SciPy.

    python tests/oracles/accnet.py target/debug/ringfleet [FLAGS OF THE DEMO]

It needs the program `hledger`. If RINGFLEET_SAMPLES names a folder with `hackclub-journal.csv.gz`, those books are
checked too.
"""

import csv
import gzip
import importlib
import io
import os
import subprocess
import sys
import tempfile
from collections import Counter, defaultdict
from dataclasses import dataclass
from datetime import date, timedelta
from decimal import Decimal
from itertools import accumulate, pairwise
from pathlib import Path
from typing import Any

import numpy as np

# Imported by name, so that the linters need not install them.
nx, stats = importlib.import_module("networkx"), importlib.import_module("scipy.stats")

Finding = tuple[str, int, list[str]]
"""The test, the cents and the sorted names of the entries."""


@dataclass
class Entry:
    name: str
    day: date
    postings: list[tuple[str, int]]

    def total(self, sign: int) -> int:
        return sum(sign * cents for _, cents in self.postings if sign * cents > 0)

    def spans(self, sign: int) -> list[tuple[str, int, int]]:
        """One side's postings, the largest first, laid end to end."""
        side = sorted((it for it in self.postings if sign * it[1] > 0), key=lambda it: -abs(it[1]))
        ends = pairwise(accumulate((abs(cents) for _, cents in side), initial=0))
        return [(account, *span) for (account, _), span in zip(side, ends, strict=True)]

    def journal(self) -> str:
        postings = "".join(f"  {account}  {Decimal(cents).scaleb(-2):f}\n" for account, cents in self.postings)
        return f"{self.day} ({self.name})\n{postings}\n"


def cents_of(amount: str) -> int:
    return int(Decimal(amount) * 100)


def rows_of(text: str) -> list[dict[str, str]]:
    return list(csv.DictReader(io.StringIO(text)))


def hledger(journal: str, *arguments: str) -> str:
    command = ["hledger", "-f", "journal:-", *arguments, "-O", "csv"]
    return subprocess.run(command, input=journal, capture_output=True, text=True, check=True).stdout


def check_balances(accounts: list[dict[str, str]], entries: list[Entry]) -> list[Finding]:
    """hledger books what an entry leaves over to a posting without an amount."""
    journal = "".join(entry.journal()[:-1] + "  Difference\n\n" for entry in entries)
    for column, sign, query in [("balance", 1, []), ("debits", 1, ["amt:>0"]), ("credits", -1, ["amt:<0"])]:
        rows = rows_of(hledger(journal, "balance", "--flat", "--no-total", "not:^Difference$", *query))
        ours = {row["account"]: sign * cents_of(row[column]) for row in accounts if cents_of(row[column])}
        assert ours == {row["account"]: cents_of(row["balance"]) for row in rows}, column
    print(f"the debits, credits and balances of {len(accounts)} accounts agree")
    rows = [row for row in rows_of(hledger(journal, "register", "^Difference$")) if cents_of(row["amount"])]
    return [("unbalanced", -cents_of(row["amount"]), [row["code"]]) for row in rows]


def check_digits(accounts: list[dict[str, str]], entries: list[Entry]) -> list[Finding]:
    shares, findings = np.log10(1 + 1 / np.arange(1, 10)), []
    for row in accounts:
        own = [(it.name, abs(cents)) for it in entries for name, cents in it.postings if name == row["account"]]
        own = [it for it in own if it[1]]
        counts = np.bincount([int(str(cents)[0]) for _, cents in own], minlength=10)[1:]
        assert [int(row[f"digit_{digit}"]) for digit in range(1, 10)] == counts.tolist()
        if not own:
            continue
        test, deviation = stats.chisquare(counts, shares * len(own)), np.abs(counts / len(own) - shares).mean()
        np.testing.assert_allclose([float(row["chi_square"]), float(row["deviation"])], [test.statistic, deviation])
        if len(own) >= 100 and test.pvalue < 0.001 and deviation > 0.015:
            digit = 1 + np.argmax((counts / len(own) - shares) / np.sqrt(shares * (1 - shares)))
            own = [it for it in own if str(it[1])[0] == str(digit)]
            findings.append(("benford", sum(cents for _, cents in own), sorted({name for name, _ in own})))
    return findings


def entry_findings(entries: list[Entry]) -> list[Finding]:
    findings = [("weekend", it.total(1), [it.name]) for it in entries if it.day.weekday() >= 5]
    findings += [("round", it.total(1), [it.name]) for it in entries if it.total(1) and it.total(1) % 100_000 == 0]
    alike = defaultdict(list)
    for entry in entries:
        alike[entry.total(1), entry.day, tuple(sorted(entry.postings))].append(entry.name)
    return findings + [("duplicate", key[0], sorted(names)) for key, names in alike.items() if key[0] and names[1:]]


def network_of(entries: list[Entry]) -> Any:
    """A flow is the overlap of a credit and a debit. Its key is its place in time."""
    network = nx.MultiDiGraph()
    overlaps = (
        (credited, debited, min(b, d) - max(a, c), entry)
        for entry in entries
        for credited, a, b in entry.spans(-1)
        for debited, c, d in entry.spans(1)
    )
    for key, (credited, debited, cents, entry) in enumerate(overlaps):
        if cents > 0:
            network.add_edge(credited, debited, key, cents=cents, entry=entry)
    return network


def check_network(rows: list[dict[str, str]], network: Any, entries: list[Entry]) -> list[Finding]:
    postings = Counter(account for entry in entries for account, _ in entry.postings)
    theirs, findings = {}, []
    for pair in set(network.edges()):
        flows = network.get_edge_data(*pair).values()
        cents, names = sum(flow["cents"] for flow in flows), {flow["entry"].name for flow in flows}
        theirs[pair] = (len(flows), cents)
        if len(names) == 1 and pair[0] != pair[1] and min(postings[account] for account in pair) >= 20:
            findings.append(("rare_pair", cents, list(names)))
    assert {(it["credited"], it["debited"]): (int(it["flows"]), cents_of(it["amount"])) for it in rows} == theirs
    print(f"{len(theirs)} pairs agree")
    return findings


def cycles(network: Any) -> list[Finding]:
    """Of all simple paths that a flow closes, with its amount, in order and within 30 days, the latest."""
    amounts, findings = defaultdict(list), []
    for flow in network.edges(keys=True, data=True):
        amounts[flow[3]["cents"]].append(flow)
    for cents, flows in amounts.items():
        for credited, debited, key, last in flows:
            since = last["entry"].day - timedelta(days=30)
            earlier = nx.MultiDiGraph([it for it in flows if it[2] < key and it[3]["entry"].day >= since])
            if credited == debited or credited not in earlier or debited not in earlier:
                continue
            paths = nx.all_simple_edge_paths(earlier, debited, credited)
            ordered = [path for path in paths if all(a[2] < b[2] for a, b in pairwise(path))]
            if path := max(ordered, key=lambda path: [edge[2] for edge in path], default=None):
                names = {network.edges[edge]["entry"].name for edge in path} | {last["entry"].name}
                findings.append(("cycle", cents, sorted(names)))
    return findings


def demo(folder: Path, *flags: str | Path) -> None:
    command = [sys.argv[1], "demo", "--app", "accnet", "--nodes", "2", "--coordinators", "1", *sys.argv[2:]]
    subprocess.run([*command, "--out", folder, *flags], check=True)


def check(folder: Path, entries: list[Entry], path: Path, *flags: str) -> Counter[str]:
    demo(folder, "--input", path, *flags)
    names = ("accounts", "network", "findings", "evidence")
    accounts, pairs, findings, evidence = (rows_of((folder / f"{name}.csv").read_text()) for name in names)

    entries = sorted(entries, key=lambda entry: entry.day)
    network = network_of(entries)
    theirs = check_balances(accounts, entries) + check_digits(accounts, entries) + entry_findings(entries)
    theirs += check_network(pairs, network, entries) + cycles(network)

    lines = (gzip.decompress(path.read_bytes()) if path.suffix == ".gz" else path.read_bytes()).decode().splitlines()
    traced = defaultdict(set)
    for row in evidence:
        traced[row["finding"]].add(row["entry"])
        assert {row["entry"], row["date"], row["account"]} <= set(cells_of(lines[int(row["line"]) - 1])), row
    ours = [(row["test"], cents_of(row["amount"]), sorted(traced[row["finding"]])) for row in findings]
    assert sorted(ours) == sorted(theirs), [it for it in ours + theirs if (it in ours) != (it in theirs)]
    counts = Counter(test for test, *_ in ours)
    print(f"the findings and their entries agree: {dict(counts)}")
    return counts


def cells_of(line: str) -> list[str]:
    return next(csv.reader([line]))


def generated(folder: Path) -> None:
    """Split entries, amounts that recur, twins, mistakes and sums beyond a double, as `hledger print` writes them."""
    random = np.random.default_rng(11)
    accounts = [f"Assets:Bank {at}" for at in range(6)] + [f"Expenses:Kind {at}" for at in range(24)]
    chances = np.array([10] * 6 + [1] * 24) / 84
    entries = [Entry("huge", date(2025, 1, 1), [(accounts[0], 2**53 + 1), (accounts[1], -(2**53) - 1)])]
    for number in range(2000):
        sizes = 10 ** random.uniform(2, 7, random.integers(1, 4))
        debits = [int(it) for it in ([random.choice([77_700, 100_000])] if random.random() < 0.25 else sizes)]
        credits = [sum(debits)] if random.random() < 0.8 else [sum(debits) // 3, sum(debits) - sum(debits) // 3]
        postings = [(str(random.choice(accounts, p=chances)), cents) for cents in debits + [-it for it in credits]]
        entries.append(Entry(f"e{number}", date(2025, 1, 1) + timedelta(int(random.integers(730))), postings))
        if number % 150 == 0:
            entries += [Entry(f"e{number}-{copy}", entries[-1].day, postings[::-1]) for copy in range(1 + number % 4)]
    header, *rows = csv.reader(io.StringIO(hledger("".join(entry.journal() for entry in entries), "print")))
    # hledger prints no unbalanced entry, so some lose their last posting here.
    for entry in entries[7::400]:
        entry.postings.pop()
        del rows[max(at for at, row in enumerate(rows) if row[header.index("code")] == entry.name)]
    with (folder / "print.csv").open("w", newline="") as file:
        csv.writer(file).writerows([header, *rows])
    counts = check(folder, entries, folder / "print.csv", "--column", "entry=code")
    assert len(counts) == 7, "the ledger should fail every test"


def hack_club(folder: Path, path: Path) -> None:
    entries: dict[str, Entry] = {}
    for row in rows_of(gzip.decompress(path.read_bytes()).decode()):
        entry = entries.setdefault(row["entry"], Entry(row["entry"], date.fromisoformat(row["date"]), []))
        entry.postings.append((row["account"], int(row["cents"])))
    check(folder, list(entries.values()), path)


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory() as temporary:
        # The built-in ledger, which the demo checks itself.
        demo(Path(temporary))
        generated(Path(temporary))
        if samples := os.environ.get("RINGFLEET_SAMPLES"):
            hack_club(Path(temporary), Path(samples) / "hackclub-journal.csv.gz")
        else:
            print("not run: Hack Club's books, which need RINGFLEET_SAMPLES")
