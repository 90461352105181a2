"""`examples/transfers.py` through kills."""

import asyncio
import os
import random
import sqlite3
import time
from pathlib import Path

import ringfleet as rf
from oracle import load

NAMES = load((Path(__file__).parents[1] / "examples/transfers.py").read_text())
ACCOUNTS, TRANSFERS = 20, 3000
LEDGER = """
select key, 1000 + (select total(cents) from t where payee = key) - (select total(cents) from t where payer = key), 0, 0
from (select distinct payer key from t union select payee from t) order by key
"""


async def transfer(cluster, number, terms):
    """The key makes a repeat harmless."""
    while True:
        try:
            return await cluster.ask(NAMES["Transfer"], number, terms)
        except (rf.UnknownOutcomeError, rf.RefusedError):
            await asyncio.sleep(0.05)


async def run(local, rng):
    async with await rf.aio.connect("dev", config=local.config, timeout=120) as cluster:
        for name in ("Account", "Transfer"):
            await cluster.deploy(NAMES[name], durability="journal", shards=8)
        for first, victim in zip(range(0, TRANSFERS, 1000), ["n2", None, "n3"], strict=True):
            numbers = iter(range(first, first + 1000))

            async def work(first=first, victim=victim, numbers=numbers):
                for number in numbers:
                    if victim and number == first + 500:
                        local.kill(victim)
                    terms = NAMES["Start"](rng.randrange(ACCOUNTS), rng.randrange(ACCOUNTS), rng.randrange(600))
                    await transfer(cluster, number, terms)

            await asyncio.gather(*(work() for _ in range(24)))


def test_money_is_conserved_and_no_account_is_overdrawn():
    with rf.LocalCluster(
        nodes=3, workers=1, devices="cpu", binary=os.environ["RINGFLEET_BINARY"], lease_ms=5000
    ) as local:
        asyncio.run(run(local, random.Random(int(os.environ.get("RINGFLEET_SEED") or 0))))
        cluster, deadline = local.connect(), time.monotonic() + 60
        select = 'select key, cents, reserved, len("holds.entries") from "transfers.account" order by key'
        while cluster.sql(select).to_pandas().iloc[:, 3].any():
            assert time.monotonic() < deadline
        accounts, transfers = cluster.sql(select).to_pandas(), cluster.export(NAMES["Transfer"]).to_pandas()
    outcomes = transfers.phase.value_counts()
    assert set(outcomes.index) == {"CONFIRMED", "CANCELLED"} and outcomes.sum() == TRANSFERS and outcomes.min() > 300
    assert accounts.cents.sum() == ACCOUNTS * 1000 and accounts.cents.min() >= 0
    ledger = sqlite3.connect(":memory:")
    ledger.execute("create table t(payer, payee, cents)")
    confirmed = transfers[transfers.phase == "CONFIRMED"][["terms.payer", "terms.payee", "terms.cents"]]
    ledger.executemany("insert into t values (?, ?, ?)", confirmed.values.tolist())
    assert list(map(tuple, accounts.values.tolist())) == ledger.execute(LEDGER).fetchall()
