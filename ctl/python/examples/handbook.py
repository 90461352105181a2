"""The features of the Fraud Detection Handbook's baseline model: `python handbook.py PAYMENTS OUTPUT.parquet`.

A payment has the columns at, customer, terminal, amount and fraud. The last is known only a week later, so it is a
stream of its own, whose windows lag by that week.
"""

import sys

import ringfleet as rf

features = rf.Features("fraud")
payments = features.stream("payments", time="at", schema={"customer": int, "terminal": int, "amount": float})
labels = features.stream("labels", time="at", schema={"terminal": int, "fraud": float})
for days in (1, 7, 30):
    customer = payments.groupby("customer").rolling(f"{days}d")
    terminal = labels.groupby("terminal").rolling(f"{days}d", lag="7d")
    features[f"customer_count_{days}d"] = customer.count("amount")
    features[f"customer_mean_{days}d"] = customer.mean("amount")
    features[f"terminal_count_{days}d"] = terminal.count("fraud")
    features[f"terminal_risk_{days}d"] = terminal.mean("fraud", default=0)
features["is_weekend"] = lambda at: at.weekday() >= 5
features["is_night"] = lambda at: at.hour <= 6

if __name__ == "__main__":
    features.training_set({payments: sys.argv[1], labels: sys.argv[1]}, to=sys.argv[2])
