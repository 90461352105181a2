"""Asks a deployment's entry for its plan, and for how far its streams have come."""

from __future__ import annotations

import json
import time
from typing import TYPE_CHECKING, Any

from .plan import Plan

if TYPE_CHECKING:
    from .._client.blocking import Connection

# A row counts as lost once its lane has got no confirmation for so many polls. One that still comes corrects that.
_SILENT_POLLS, _POLL_S = 250, 0.02


def set_types(cluster: Connection) -> dict[str, str]:
    manifests = json.loads(cluster._native.deployed("").wait())["manifests"]
    return {it["metadata"]["name"]: it["spec"]["type"] for it in manifests}


def plan_hash(cluster: Connection, name: str) -> int:
    return int(cluster.ask(name, 0, "PlanPage", {"page": 0})["hash"])


def deployed_plan(cluster: Connection, name: str) -> Plan:
    """Raises InvalidError if there is no such set, or it is no entry."""
    while True:
        first = cluster.ask(name, 0, "PlanPage", {"page": 0})
        pages = [first, *(cluster.ask(name, 0, "PlanPage", {"page": it}) for it in range(1, first["pages"]))]
        # Otherwise a deployment has come in between.
        if all(it["hash"] == first["hash"] for it in pages):
            return Plan.from_json("".join(it["text"] for it in pages))


def clocks_of(cluster: Connection, plan: Plan, stream: str) -> list[dict[str, Any]]:
    """That of each lane. It follows the events that the lane has got."""
    asked = {"stream": plan.number_of(stream)}
    return [cluster.ask(plan.name, lane, "Status", asked).fields for lane in range(plan.lanes)]


def lost_rows(cluster: Connection, plan: Plan, stream: str) -> int:
    """Waits for the parts that only count the stream's rows so far. Returns how many they have ever failed to."""
    lost = 0
    for lane, clock in enumerate(clocks_of(cluster, plan, stream)):
        end, polls = clock["events"], 0
        while clock["settled"] < end:
            time.sleep(_POLL_S if polls else 0)
            asked = {"stream": plan.number_of(stream), "given_up": clock["mark"] if polls > _SILENT_POLLS else -1}
            before, clock = clock, cluster.ask(plan.name, lane, "Status", asked).fields
            polls = polls + 1 if all(clock[it] == before[it] for it in ("mark", "overdue")) else 1
        lost += clock["lost"]
    return lost


def has_events(cluster: Connection, plan: Plan, stream: str) -> bool:
    return any(it["ties"] for it in clocks_of(cluster, plan, stream))
