"""Text and UUID keys come back."""

from collections.abc import Callable
from uuid import UUID

import pyarrow
import pytest
import ringfleet

# Two texts with one hash.
TWINS = ["8yn0iYCKYHlIj4-BwPqk", "GReLUrM4wMqfg9yzV3KQ"]


def totals(cluster: ringfleet.Connection, name: str) -> dict[str, int]:
    return {row["key"]: row["total"] for row in cluster.export(name).to_arrow().to_pylist()}


def test_text_keys_come_back_from_every_call(cluster: ringfleet.Connection, new_set: Callable[..., str]) -> None:
    name = new_set("counter", "text")
    cluster.tell(name, "007", "Add", {"amount": 1})
    cluster.tell(name, 7, "Add", {"amount": 2})
    cluster.tell(name, 7, "Add", {"amount": 3}, key_form="u64")
    cluster.ask(name, "Zoë", "Read")
    with pytest.raises(ringfleet.InvalidError, match="same 64-bit hash.*the 2 rows before it were sent"):
        cluster.tell_table(name, "Add", pyarrow.table({"key": ["7", *TWINS, "last"], "amount": [10, 20, 30, 40]}))
    expected = {"007": 1, "7": 12, "0x0000000000000007": 3, "Zoë": 0, TWINS[0]: 20}
    assert totals(cluster, name) == expected
    for key, total in expected.items():
        state = cluster.state(name, key)
        assert state is not None and (state.key, state["total"]) == (key, total)
    with pytest.raises(ringfleet.InvalidError, match="same 64-bit hash"):
        cluster.state(name, TWINS[1])

    copy = new_set("counter", "text")
    cluster.tell_table(copy, "Add", cluster.export(name).to_arrow().rename_columns(["key", "amount", "adds"]))
    assert totals(cluster, copy) == expected


def test_a_publisher_is_known_by_its_uuid(cluster: ringfleet.Connection, new_set: Callable[..., str]) -> None:
    name, key = new_set("test.notebook", "uuid"), UUID(int=0xABC << 100)
    memo = {"id": 1, "text": "", "urgent": False, "weight": 0.0, "wide": 0, "tags": []}
    with cluster.subscribe("test.notebook") as events:
        cluster.tell(name, key, "Memo", memo)
        cluster.tell(name, key.hex.upper(), "Memo", memo)
        for event in [events.get(60), events.get(60)]:
            assert isinstance(event, ringfleet.Published) and event.key == str(key)
    with pytest.raises(ringfleet.InvalidError, match="is not a UUID"):
        cluster.tell(name, "alice", "Memo", memo)
