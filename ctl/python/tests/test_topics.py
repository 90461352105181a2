"""Durable topics."""

import asyncio

import pytest
import ringfleet
from conftest import ctl

MANIFESTS = """
apiVersion: ringfleet.io/v1alpha1
kind: Topic
metadata: {name: nexmark.q4}
spec: {group: sales, retention: {age: %s}}
---
apiVersion: ringfleet.io/v1alpha1
kind: ActorSet
metadata: {name: sales}
spec:
  type: nexmark.category
  shards: 4
  key_type: text
  durability: journal
  recovery: {group: sales, interval_ms: 100}
"""


def test_a_subscriber_resumes_is_fenced_and_is_told_what_has_expired(cluster: ringfleet.Connection) -> None:
    ctl("apply", "-f", "-", stdin=MANIFESTS % "1d")
    for price in (10, 20, 30):
        cluster.tell("sales", "Zoë", "Sold", {"price": price})
    old, records = cluster.read_topic("nexmark.q4", name="report"), []
    while old.offset < 3:
        records += old.read(timeout=30)
    seen = [(record.offset, record.set, record.key, record.message, record["price"]) for record in records]
    assert seen == [(at, "sales", "Zoë", "Average", price) for at, price in enumerate((10, 15, 20))]
    assert (old.start, old.end, old.read(timeout=0)) == (0, 3, [])
    assert [record.id for record in records] == [f"{old.id:x}-{old.timeline:x}-{at}" for at in range(3)]
    old.commit(2)

    async def resume() -> list[ringfleet.Record]:
        async with await ringfleet.aio.connect("dev-client", timeout=60) as other:
            reader = await other.read_topic("nexmark.q4", name="report", start="latest")
            rest = await reader.read(timeout=30)
            await reader.commit()
            return rest

    assert asyncio.run(resume()) == records[2:]
    with pytest.raises(ringfleet.FencedError):
        old.commit()
    assert cluster.read_topic("nexmark.q4", name="report").offset == 3

    ctl("apply", "-f", "-", stdin=MANIFESTS % "1s")
    reader = cluster.read_topic("nexmark.q4", start=3)
    while reader.start < 3:
        reader.read(timeout=0.1)
    reader.seek(1)
    with pytest.raises(ringfleet.ExpiredError, match="starts at 3"):
        reader.read()
    for topic, start in (("nexmark.q5", 0), ("nexmark.q4", -1)):
        with pytest.raises(ringfleet.InvalidError):
            cluster.read_topic(topic, start=start)
