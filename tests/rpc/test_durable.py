"""Subscriptions to a durable topic."""

import itertools
import json

from support import PATIENCE, ctl, memo, pb, refused

TOPIC = """
apiVersion: ringfleet.io/v1alpha1
kind: Topic
metadata: {name: test.notebook}
"""


def take(events, count):
    taken = list(itertools.islice(events, count))
    return [(event.published.offset, json.loads(event.published.fields)["id"]) for event in taken], taken[-1]


def test_a_reader_starts_at_an_offset_and_resumes_on_another_gateway(start, new_set):
    gateway, name = (
        start(),
        new_set("test.notebook", "key_type: text, durability: journal, recovery: {interval_ms: 200}"),
    )
    with refused("NOT_FOUND", "no durable topic"):
        gateway.subscribe(offset=0)
    ctl("apply", "-f", "-", stdin=TOPIC)
    gateway.publish(name, range(100), key="zoë")
    read, last = take(gateway.subscribe(edge=pb.EDGE_EARLIEST), 60)
    assert read == [(number, number) for number in range(60)]
    assert (last.published.set, last.published.key.text, json.loads(last.published.fields)) == (name, "zoë", memo(59))
    assert take(gateway.subscribe(offset=98), 2)[0] == [(98, 98), (99, 99)]

    gateway.close()
    gateway = start()
    resumed, latest = gateway.subscribe(resume_token=last.resume_token), gateway.subscribe(edge=pb.EDGE_LATEST)
    quiet = gateway.stub.Subscribe(pb.SubscribeRequest(topic="test.notebook", edge=pb.EDGE_LATEST), timeout=PATIENCE)
    before = next(quiet).resume_token
    gateway.publish(name, range(100, 110), key="zoë")
    assert take(resumed, 50)[0] == [(number, number) for number in range(60, 110)]
    assert take(latest, 1)[0] == take(gateway.subscribe(resume_token=before), 1)[0] == [(100, 100)]
    with refused("OUT_OF_RANGE", "beyond the end", "offset_out_of_range"):
        gateway.subscribe(offset=111)
    for token in ["", "1.2", before + ".0"]:
        with refused("INVALID_ARGUMENT", "resume token"):
            gateway.subscribe(resume_token=token)

    ctl("topic", "delete", "test.notebook")
    with refused("NOT_FOUND", "no durable topic"):
        next(resumed)
    ctl("apply", "-f", "-", stdin=TOPIC)
    gateway.publish(name, range(100))
    assert take(gateway.subscribe(offset=0), 100)[0][-1] == (99, 99)
    assert take(gateway.subscribe(offset=59), 1)[1].published.id not in ("", last.published.id)
    with refused("OUT_OF_RANGE", "another history"):
        gateway.subscribe(resume_token=last.resume_token)
