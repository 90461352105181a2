"""Asks a deployment's entry for its plan, and for how far its streams have come."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

from .plan import Plan

if TYPE_CHECKING:
    from .._blocking import Connection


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


def has_events(cluster: Connection, plan: Plan, stream: str) -> bool:
    return any(it["ties"] for it in clocks_of(cluster, plan, stream))
