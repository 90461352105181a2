"""A development cluster in a temporary folder, with the sets `counter` and `notebook`."""

import itertools
import os
import subprocess
from collections.abc import Callable, Iterator

import pytest
import ringfleet

MANIFEST = """
apiVersion: ringfleet.io/v1alpha1
kind: ActorSet
metadata: {name: %s}
spec: {type: %s, shards: 4, key_type: %s}
"""
NUMBERS = itertools.count()


def ctl(*arguments: str, stdin: str = "") -> None:
    subprocess.run([os.environ["RINGFLEET_BINARY"], "--deadline=1m", *arguments], input=stdin.encode(), check=True)


@pytest.fixture(scope="module", autouse=True)
def dev_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """One for each file, because the files together upload more types than a cluster takes."""
    home = tmp_path_factory.mktemp("cluster")
    os.environ["RINGFLEET_CONFIG"] = str(home / "config.yaml")
    os.environ.pop("RINGFLEET_CONTEXT", None)
    place = f"--dir={home / 'dev'}"
    ctl("dev", "up", place, "--coordinators=1", "--nodes=2", "--workers=1", "--devices=cpu", "--lease-ms=30000")
    try:
        ctl("apply", "-f", "-", stdin=MANIFEST % ("counter", "counter", "number"))
        ctl("apply", "-f", "-", stdin=MANIFEST % ("notebook", "test.notebook", "number"))
        yield
    finally:
        ctl("dev", "down", place)


@pytest.fixture
def new_set() -> Callable[..., str]:
    """Deploys an empty set of an actor type and returns its name."""

    def deploy(actor_type: str, key_type: str = "number") -> str:
        name = f"set-{next(NUMBERS)}"
        ctl("apply", "-f", "-", stdin=MANIFEST % (name, actor_type, key_type))
        return name

    return deploy


@pytest.fixture
def cluster() -> Iterator[ringfleet.Connection]:
    with ringfleet.connect("dev-client", timeout=60) as connection:
        yield connection
