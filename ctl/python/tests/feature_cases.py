"""A definition with every kind of feature, rows for it, and its features by plain loops over those rows."""

import math
import random
import statistics
from datetime import datetime, timedelta

import numpy as np
import pandas as pd
import ringfleet as rf

START = datetime(2024, 3, 1)
HOUR = timedelta(hours=1)
PAYMENT = {"card": int, "to card": int, "shop": str, "site": rf.Bounded[str, 4], "amount": float}


def shop(name: str) -> rf.Features:
    f = rf.Features(name)
    paid = f.stream("payments", time="at", schema=PAYMENT)
    frauds = f.stream("fraud labels", time="at_ms", schema={"store": str, "is_fraud": bool})
    holders = f.table(
        "holders", key="card", time="at", schema={"card": int, "home": str, "op": str}, deleted={"op": "d"}
    )
    card = paid.groupby("card")
    f["count"] = card.rolling("6h", capacity=60).count("amount")
    f["mean"] = card.rolling("6h", capacity=60).mean("amount")
    f["std before"] = card.rolling("12h", closed="left", capacity=60).std("amount")
    f["large"] = card.rolling("6h", capacity=60, where=lambda row: row.amount > 50).count()
    f["shops"] = card.rolling("6h", capacity=60).nunique("shop")
    f["pause"] = card.time_since_last()
    f["second shop"] = card.latest("shop", nth=2, where={"site": ["eu", None]})
    f["site max"] = paid.groupby(["site", "card"]).rolling("3h").max(lambda amount: 2 * amount, default=-1)
    f["receiver spent"] = paid.groupby("card", on="to card").rolling("6h").sum("amount")
    f["risk"] = frauds.groupby("store", on="shop").rolling("6h", lag="2h").mean("is_fraud", default=0)
    f["home"] = holders.latest("home")
    f["is abroad"] = lambda row: row.home != row.site
    f["ratio"] = lambda row: row.amount / row["receiver spent"] if row["receiver spent"] else None
    f["hour"] = lambda at: at.hour
    return f


def rows(count: int = 300, seed: int = 0) -> dict[str, pd.DataFrame]:
    """Unsorted, with many ties, some duplicates, and nulls in all but the times."""
    pick = random.Random(seed).choice
    times, cards = [START + it * HOUR / 2 for it in range(count // 4)], [-1, 0, 1, 2, 3, 2**62, None]
    shops = ["007", "7", "a,b", "NULL", "0x0123456789abcdef", "é", None]
    paid = [
        (
            pick(times),
            pick(cards),
            pick(cards),
            pick(shops),
            pick(["eu", "us", "", None]),
            pick([None, 0, *range(5, 99, 7)]),
        )
        for _ in range(count)
    ]
    frauds = [
        (int(pd.Timestamp(pick(times)).timestamp() * 1000), pick(shops), pick([True, False, None]))
        for _ in range(count // 2)
    ]
    holders = [(pick(times), pick(cards), pick(["eu", "us", None]), pick("cud")) for _ in range(count // 5)]

    def frame(values: list[tuple], types: dict[str, str]) -> pd.DataFrame:
        return pd.DataFrame(values, columns=list(types), dtype=object).astype(types)

    time, text = "datetime64[us]", "object"
    return {
        "payments": frame(
            paid + paid[:5],
            {"at": time, "card": "Int64", "to card": "Int64", "shop": text, "site": text, "amount": "float"},
        ),
        "fraud labels": frame(frauds, {"at_ms": "int64", "store": text, "is_fraud": "boolean"}),
        "holders": frame(holders, {"at": time, "card": "Int64", "home": text, "op": text}),
    }


def records(frame: pd.DataFrame) -> list[dict]:
    return [
        {name: None if pd.isna(it) else it for name, it in row.items()}
        for row in frame.astype(object).to_dict("records")
    ]


def _one(e: dict, before: list[dict], itself: list[dict], frauds: list[dict], holders: list[dict]) -> dict:
    t, seen = e["at"], before + itself

    def amounts(rows: list[dict], hours: int) -> list[float]:
        return [it["amount"] for it in rows if it["at"] > t - hours * HOUR and it["amount"] is not None]

    found = {}
    if e["card"] is not None:
        own, earlier = ([it for it in rows if it["card"] == e["card"]] for rows in (seen, before))
        left = [it["amount"] for it in own if t - 12 * HOUR <= it["at"] < t and it["amount"] is not None]
        shops = [it["shop"] for it in earlier if it["site"] in ("eu", None)]
        holder = [it for it in holders if it["card"] == e["card"]][-1:]
        found |= {
            "count": len(amounts(own, 6)),
            "mean": statistics.fmean(amounts(own, 6) or [math.nan]),
            "std before": statistics.stdev(left) if len(left) > 1 else None,
            "large": sum(it > 50 for it in amounts(own, 6)),
            "shops": len({it["shop"] for it in own if it["at"] > t - 6 * HOUR} - {None}),
            "pause": (t - earlier[-1]["at"]).total_seconds() if earlier else None,
            "second shop": shops[-2] if len(shops) > 1 else None,
            "home": holder[0]["home"] if holder and holder[0]["op"] != "d" else None,
        }
        if e["site"]:
            found["site max"] = max(
                (2 * it for it in amounts([it for it in own if it["site"] == e["site"]], 3)), default=-1
            )
    if e["to card"] is not None:
        found["receiver spent"] = sum(amounts([it for it in seen if it["card"] == e["to card"]], 6))
    if e["shop"]:
        known = [it for it in frauds if it["store"] == e["shop"] and t - 8 * HOUR < it["at"] <= t - 2 * HOUR]
        found["risk"] = statistics.fmean([it["is_fraud"] for it in known if it["is_fraud"] is not None] or [0])
    ratio = e["amount"] / found["receiver spent"] if e["amount"] is not None and found.get("receiver spent") else None
    return found | {"is abroad": float(found.get("home") != e["site"]), "ratio": ratio, "hour": t.hour}


def expected(
    history: dict[str, pd.DataFrame], labels: pd.DataFrame | None = None, *, sees_ties: bool = True
) -> pd.DataFrame:
    frauds = history["fraud labels"].assign(at=lambda it: pd.to_datetime(it["at_ms"], unit="ms"))
    paid, *others = (it.sort_values("at", kind="stable") for it in (history["payments"], frauds, history["holders"]))
    asking, events, others = paid if labels is None else labels, records(paid), [records(it) for it in others]

    def known(rows: list[dict], t: datetime) -> list[dict]:
        return [it for it in rows if it["at"] < t or (sees_ties and it["at"] == t)]

    found = []
    for at, e in enumerate(records(asking)):
        own = (events[:at], [e]) if labels is None else (known(events, e["at"]), [])
        found.append(_one(e, *own, *(known(it, e["at"]) for it in others)))
    result = pd.DataFrame(found, asking.index, columns=shop("any").names)
    return result if labels is not None else result.loc[history["payments"].index]


def assert_same(got: pd.DataFrame, wanted: pd.DataFrame) -> None:
    assert list(got.index) == list(wanted.index)
    for name in wanted:
        a, b = ([None if pd.isna(it) else it for it in frame[name]] for frame in (got, wanted))
        if any(isinstance(it, str) for it in a + b):
            assert a == b, name
        else:
            np.testing.assert_allclose(np.array(a, float), np.array(b, float), rtol=1e-12, atol=1e-12, err_msg=name)


def wide(name: str) -> rf.Features:
    """200 features, of which ten are derived."""
    f = rf.Features(name)
    paid = f.stream("payments", time="at", schema=PAYMENT)
    for key in ("card", "shop"):
        for hours in range(1, 20):
            window = paid.groupby(key).rolling(f"{hours}h")
            for statistic in ("count", "sum", "mean", "min", "max"):
                f[f"{key}_{statistic}_{hours}"] = getattr(window, statistic)("amount")
    for hours in range(1, 11):
        card, store = f"card_count_{hours}", f"shop_count_{hours}"
        f[f"share_{hours}"] = lambda row: row[card] / row[store] if row[store] else None  # noqa: B023
    return f
