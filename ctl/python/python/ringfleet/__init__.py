"""Client for Ringfleet clusters. `ringfleet.aio` has the same calls for asyncio.

with ringfleet.connect() as cluster:
    cluster.tell("counter", 7, "Add", {"amount": 5})
    print(cluster.ask("counter", 7, "Read")["total"])
"""

from . import aio
from ._blocking import Connection, Subscription, TopicReader, connect
from ._errors import (
    ActorError,
    BusyError,
    ConfigError,
    Error,
    ExpiredError,
    FencedError,
    InvalidError,
    RefusedError,
    StreamError,
    UnknownOutcomeError,
)
from ._local import LocalCluster
from ._native import __version__
from ._scorer import Scorer
from ._tables import TableInfo, TableSwitch, TableVersion
from ._types import ArrowStream, Gap, Published, Record, Reply, State, Table

__all__ = [
    "ActorError",
    "ArrowStream",
    "BusyError",
    "ConfigError",
    "Connection",
    "Error",
    "ExpiredError",
    "FencedError",
    "Gap",
    "InvalidError",
    "LocalCluster",
    "Published",
    "Record",
    "RefusedError",
    "Reply",
    "Scorer",
    "State",
    "StreamError",
    "Subscription",
    "Table",
    "TableInfo",
    "TableSwitch",
    "TableVersion",
    "TopicReader",
    "UnknownOutcomeError",
    "__version__",
    "aio",
    "connect",
]
