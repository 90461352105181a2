"""Drives either form of `txmon` through the built-in ledger, as `ringfleet demo --app txmon` does."""

import asyncio
import collections
import io
import subprocess
from pathlib import Path

import pandas as pd
import ringfleet as rf

ROOT = Path(__file__).parents[3]
EXAMPLE = ROOT / "ctl/python/examples/txmon.py"
MODEL = ROOT / "kernels/actors/data/txmon-model-1.json"
KINDS = {"purchase": 1, "transfer": 2, "salary": 3, "deposit": 4}
DAY_MS = 86_400_000
TRACE_DAYS = 3
ASKS_AT_A_TIME = 512


def postings(binary):
    """With the key of the account that each is told to."""
    text = subprocess.run([binary, "demo", "--app", "txmon", "--dry-run"], capture_output=True, check=True).stdout
    rows = pd.read_csv(io.BytesIO(text), dtype={"payer": "Int64", "country": "Int64"})
    is_deposit = rows.kind == "deposit"
    return pd.DataFrame(
        {
            "key": rows.payer.fillna(rows.payee).astype("int64"),
            "time_ms": rows.time_ms,
            "to": rows.payee.mask(is_deposit, 0),
            "cents": rows.cents,
            "seq": rows.index + 1,
            "kind": rows.kind.map(KINDS),
            "country": rows.country.fillna(0).astype("int64"),
        }
    )


async def ask(cluster, *arguments):
    """These asks change nothing, so one whose outcome a crash has hidden is repeated."""
    try:
        return await cluster.ask(*arguments)
    except rf.UnknownOutcomeError:
        return await cluster.ask(*arguments)


async def ask_all(cluster, set, message, asks):
    replies = []
    for at in range(0, len(asks), ASKS_AT_A_TIME):
        replies += await asyncio.gather(
            *(ask(cluster, set, key, message, fields) for key, fields in asks[at : at + ASKS_AT_A_TIME])
        )
    return zip(asks, replies, strict=True)


async def close_day(cluster, set, transfers, day):
    """Follows the chains of three days ago, asks for today's fan-ins, and tells the accounts what was found."""
    days, found = transfers.time_ms // DAY_MS, []
    chains = [
        (
            t.to,
            {
                "first_ms": t.time_ms,
                "origin": t.key,
                "first_cents": t.cents,
                "first_seq": t.seq,
                "cents": t.cents,
                "seq": t.seq,
                "hops": 1,
            },
        )
        for t in transfers[days == day - TRACE_DAYS].itertuples()
    ]
    while chains:
        answered, chains = await ask_all(cluster, set, "Chain", chains), []
        for (_, chain), reply in answered:
            if reply.message == "RuleAlert":
                found.append((chain["origin"], reply.fields))
                continue
            for to, cents, seq in list(zip(reply["to"], reply["cents"], reply["seq"], strict=True))[: reply["count"]]:
                chains.append((to, chain | {"cents": cents, "seq": seq, "hops": chain["hops"] + 1}))
    inflows = [
        (to, {"day": day, "transfers": count}) for to, count in collections.Counter(transfers.to[days == day]).items()
    ]
    while inflows:
        answered = list(await ask_all(cluster, set, "InflowAsked", inflows))
        found += [(key, reply.fields) for (key, _), reply in answered if reply.message == "RuleAlert"]
        inflows = [ask for ask, reply in answered if reply.message == "ReceiptsPending"]
    for key, alert in found:
        await cluster.tell(set, key, "RuleAlert", alert)


async def stream(cluster, set, ledger, events):
    """`events` has a coroutine function for some days, which runs before that day is closed."""
    days, transfers = ledger.time_ms // DAY_MS, ledger[ledger.kind == KINDS["transfer"]]
    for number, day in enumerate(range(days.min(), days.max() + TRACE_DAYS + 1)):
        await cluster.tell_table(set, "Posting", ledger[days == day])
        if number in events:
            await events[number]()
        await close_day(cluster, set, transfers, day)
    await cluster.flush()


async def alerts(cluster, accounts, cases):
    """All that are on file, each with its account."""
    counts = (await cluster.export(accounts)).to_pandas().set_index("key").alerts
    places = [(at // 16 << 32 | key, {"at": at % 16}) for key, count in counts.items() for at in range(count)]
    return sorted(
        (page & 0xFFFF_FFFF, *reply.fields.values())
        for (page, _), reply in await ask_all(cluster, cases, "AlertAsked", places)
    )
