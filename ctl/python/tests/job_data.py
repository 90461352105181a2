"""Inputs for two public feature jobs, and their features by pandas or DuckDB. Nothing here uses Ringfleet."""

import duckdb
import numpy as np
import pandas as pd

DAY_S = 86_400
START = np.datetime64("2018-01-01", "ms")


def moments(seconds):
    return START + np.asarray(seconds).astype("timedelta64[s]")


def payments(customers=5000, days=183, seed=0, step_s=1):
    """Card payments in order of time, with the proportions of the Fraud Detection Handbook, whose size is the default.

    Times are multiples of `step_s`. A long step gives many ties, and many events on the edges of windows.
    """
    rng, terminals = np.random.default_rng(seed), 2 * customers
    customer = np.repeat(np.arange(customers), rng.poisson(rng.uniform(0, 4, customers) * days))
    count = len(customer)
    day = rng.integers(0, days, count)
    second = (day * DAY_S + rng.normal(DAY_S / 2, 20_000, count).astype(int) % DAY_S) // step_s * step_s
    # Terminals stand on a circle, and a customer uses the 78 nearest to home.
    terminal = (rng.integers(0, terminals, customers)[customer] + rng.integers(0, 78, count)) % terminals
    amount = np.abs(rng.uniform(5, 100, customers)[customer] * rng.normal(1, 0.5, count))

    def is_in_spell(owner, owners, share, length):
        first = np.where(rng.random(owners) < share, rng.integers(0, days, owners), days)[owner]
        return (first <= day) & (day < first + length)

    is_stolen = is_in_spell(customer, customers, 0.0006 * days, 14) & (rng.random(count) < 1 / 3)
    is_fraud = is_stolen | is_in_spell(terminal, terminals, 0.0002 * days, 28) | (amount > 220)
    columns = {"at": moments(second), "customer": customer, "terminal": terminal}
    columns |= {"amount": np.where(is_stolen, 5 * amount, amount).round(2), "fraud": is_fraud.astype(int)}
    frame = pd.DataFrame(columns).sort_values("at", kind="stable", ignore_index=True)
    return frame.assign(id=frame.index)


def handbook_by_pandas(payments):
    """The rows are in order of time. A payment sees itself, and the earlier rows of its own time."""
    found = {"amount": payments.amount, "is_weekend": payments["at"].dt.day_of_week >= 5}
    found["is_night"] = payments["at"].dt.hour <= 6

    def totals(key, column, all_days):
        rows = payments[[key, "at", column]].sort_values(key, kind="stable")
        groups = rows.set_index("at").groupby(key)[column]
        for days in all_days:
            window = groups.rolling(f"{days}D")
            yield days, [pd.Series(it.to_numpy(), rows.index) for it in (window.count(), window.sum())]

    for days, (count, amount) in totals("customer", "amount", (1, 7, 30)):
        found |= {f"customer_count_{days}d": count, f"customer_mean_{days}d": amount / count}
    (_, unlabelled), *longer = totals("terminal", "fraud", (7, 8, 14, 37))
    for days, (count, frauds) in longer:
        count, frauds = count - unlabelled[0], frauds - unlabelled[1]
        found |= {f"terminal_count_{days - 7}d": count, f"terminal_risk_{days - 7}d": (frauds / count).fillna(0)}
    return pd.DataFrame(found, index=payments.index)


def handbook_sql(source):
    """The same for DuckDB. `place` orders by second and then by row, so that a RANGE frame leaves later ties out."""
    tick, columns = 2**31, []

    def frame(key, days, lag_days):
        start = (days + lag_days) * DAY_S * tick - tick // 2
        end = f"{lag_days * DAY_S * tick - tick // 2} preceding" if lag_days else "current row"
        return f"over (partition by {key} order by place range between {start} preceding and {end})"

    for days in (1, 7, 30):
        own, labelled = frame("customer", days, 0), frame("terminal", days, 7)
        columns += [f"count(*) {own} customer_count_{days}d", f"avg(amount) {own} customer_mean_{days}d"]
        columns += [f"count(*) {labelled} terminal_count_{days}d"]
        columns += [f"coalesce(avg(fraud) {labelled}, 0) terminal_risk_{days}d"]
    return f"""select id, fraud, amount, isodow("at") >= 6 is_weekend, hour("at") <= 6 is_night, {", ".join(columns)}
               from (select *, epoch_ms("at"::timestamp) // 1000 * {tick} + id place from {source})"""


def shop(users=300, days=120, seed=0, step_s=3600):
    """The four tables of Chronon's quickstart, each in order of time. A user's row changes at some midnights."""
    rng = np.random.default_rng(seed)
    pace = rng.uniform(0, 3, users)

    def events(share):
        user = np.repeat(np.arange(users), rng.poisson(share * pace * days))
        second = rng.integers(0, days * DAY_S, len(user)) // step_s * step_s
        return pd.DataFrame({"ts": moments(second), "user_id": user}).sort_values(
            "ts", kind="stable", ignore_index=True
        )

    purchases, returns, checkouts, rows = events(1), events(0.15), events(0.5), events(0.02)
    purchases["purchase_price"] = rng.lognormal(4, 1, len(purchases)).round(2)
    returns["refund_amt"] = rng.lognormal(4, 1, len(returns)).round(2)
    rows["ts"] = rows.ts.dt.floor("D")
    rows["account_created_ds"] = (
        (START - (rows.user_id.to_numpy() + 1).astype("timedelta64[D]")).astype("datetime64[D]").astype(str)
    )
    rows["email_verified"] = rng.random(len(rows)) < 0.7
    return {"purchases": purchases, "returns": returns, "users": rows, "checkouts": checkouts}


def shop_by_duckdb(tables, sees_ties=True):
    """Windows end before the checkout's time. The latest rows include those of that time if it `sees_ties`."""
    database, before = duckdb.connect(), "<=" if sees_ties else "<"
    for name, frame in tables.items():
        database.register(name, frame.assign(ts=frame.ts.astype("datetime64[us]"), place=range(len(frame))))

    def joined(name, columns):
        rows = f"checkouts c left join {name} e on e.user_id = c.user_id and e.ts {before} c.ts"
        return database.sql(f"select {', '.join(columns)} from {rows} group by c.place order by c.place").df()

    found = []
    for name, column, last in (("purchases", "purchase_price", 10), ("returns", "refund_amt", 2)):
        columns = [f"list({column} order by e.place desc)[{nth}] {name}_last_{nth}" for nth in range(1, last + 1)]
        for days in (3, 14, 30):
            within = f"({column}) filter (e.ts >= c.ts - interval {days} day and e.ts < c.ts)"
            columns += [f"coalesce(sum{within}, 0) {name}_sum_{days}d", f"count{within} {name}_count_{days}d"]
            columns += [f"avg{within} {name}_mean_{days}d"]
        found.append(joined(name, columns))
    found.append(joined("users", [f"arg_max({it}, e.place) {it}" for it in ("account_created_ds", "email_verified")]))
    return pd.concat(found, axis=1)


def assert_same(found, expected):
    """Every column that is expected agrees on every row: a number within 1e-9, and anything else exactly."""
    assert len(found) == len(expected) > 0
    for name, column in expected.items():
        if pd.api.types.is_numeric_dtype(column):
            ours, theirs = (it.astype("Float64").to_numpy(float, na_value=np.nan) for it in (found[name], column))
            np.testing.assert_allclose(ours, theirs, rtol=0, atol=1e-9, err_msg=name)
        else:
            assert found[name].fillna("").tolist() == column.fillna("").tolist(), name
