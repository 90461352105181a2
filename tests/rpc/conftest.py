"""A development cluster in a temporary folder."""

import contextlib
import itertools
import json
import os
import signal

import pytest
from support import Gateway, ctl

MANIFEST = """
apiVersion: ringfleet.io/v1alpha1
kind: ActorSet
metadata: {name: %s}
spec: {type: %s, shards: 4, %s}
"""
NUMBERS = itertools.count()


@pytest.fixture(scope="session", autouse=True)
def cluster(tmp_path_factory):
    """The cluster's folder."""
    home = tmp_path_factory.mktemp("cluster")
    os.environ["RINGFLEET_CONFIG"] = str(home / "config.yaml")
    os.environ.pop("RINGFLEET_CONTEXT", None)
    place = f"--dir={home / 'dev'}"
    ctl("dev", "up", place, "--coordinators=1", "--nodes=2", "--workers=1", "--devices=cpu", "--lease-ms=30000")
    try:
        ctl("apply", "-f", "-", stdin=MANIFEST % ("counter", "counter", ""))
        yield home / "dev"
    finally:
        ctl("dev", "down", place)


@pytest.fixture
def new_set():
    """Deploys an empty set of an actor type and returns its name."""

    def deploy(actor_type="counter", spec=""):
        name = f"set-{next(NUMBERS)}"
        ctl("apply", "-f", "-", stdin=MANIFEST % (name, actor_type, spec))
        return name

    return deploy


@pytest.fixture
def start():
    """Starts a gateway with further flags."""
    gateways = []

    def start_one(*flags):
        gateways.append(Gateway(*flags))
        return gateways[-1]

    yield start_one
    for gateway in gateways:
        gateway.close()


@pytest.fixture
def gateway(start):
    return start()


@pytest.fixture
def stopped_nodes(cluster):
    """A context in which the nodes do not run."""

    @contextlib.contextmanager
    def stopped():
        processes = json.loads(ctl("dev", "status", f"--dir={cluster}", "-o=json"))
        nodes = [process["pid"] for process in processes if process["kind"] == "node"]
        assert nodes
        try:
            for pid in nodes:
                os.kill(pid, signal.SIGSTOP)
            yield
        finally:
            for pid in nodes:
                os.kill(pid, signal.SIGCONT)

    return stopped
