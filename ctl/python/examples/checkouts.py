"""The features of Chronon's quickstart: at each checkout, the user's purchases, returns and row of the user table."""

import ringfleet as rf

features = rf.Features("shop")
checkouts = features.stream("checkouts", time="ts", schema={"user_id": int})
purchases = features.stream("purchases", time="ts", schema={"user_id": int, "purchase_price": float})
returns = features.stream("returns", time="ts", schema={"user_id": int, "refund_amt": float})
profile = {"account_created_ds": rf.Bounded[str, 10], "email_verified": bool}
users = features.table("users", key="user_id", time="ts", schema={"user_id": int, **profile})

for stream, column, last in ((purchases, "purchase_price", 10), (returns, "refund_amt", 2)):
    user = stream.groupby("user_id")
    for days in (3, 14, 30):
        window = user.rolling(f"{days}d", closed="left")
        features[f"{stream.name}_sum_{days}d"] = window.sum(column)
        features[f"{stream.name}_count_{days}d"] = window.count(column)
        features[f"{stream.name}_mean_{days}d"] = window.mean(column)
    for nth in range(1, last + 1):
        features[f"{stream.name}_last_{nth}"] = user.latest(column, nth=nth)
for column in profile:
    features[column] = users.latest(column)
