"""Asks a deployment's entry for its plan, and for how far its streams have come."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

from .._errors import RefusedError
from .plan import Plan

if TYPE_CHECKING:
    from .._blocking import Connection


def set_types(cluster: Connection) -> dict[str, str]:
    manifests = json.loads(cluster._native.deployed("").wait())["manifests"]
    return {it["metadata"]["name"]: it["spec"]["type"] for it in manifests}


def deployed_plan(cluster: Connection, name: str) -> Plan:
    """Raises InvalidError if there is no such set, or it is no entry."""
    while True:
        first = cluster.ask(name, 0, "PlanPage", {"page": 0})
        pages = [first, *(cluster.ask(name, 0, "PlanPage", {"page": it}) for it in range(1, first["pages"]))]
        # Otherwise a deployment has come in between.
        if all(it["hash"] == first["hash"] for it in pages):
            return Plan.from_json("".join(it["text"] for it in pages))


def clock_of(cluster: Connection, plan: Plan, stream: str) -> dict[str, Any]:
    """It follows the events that the entry has got."""
    if stream not in plan.streams:
        raise RefusedError(f"{stream!r} is not deployed")
    return cluster.ask(plan.name, 0, "Status", {"stream": plan.number_of(stream)}).fields


def has_events(cluster: Connection, plan: Plan, stream: str) -> bool:
    return stream in plan.streams and clock_of(cluster, plan, stream)["ties"] > 0
