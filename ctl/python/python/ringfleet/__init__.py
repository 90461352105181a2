"""Actors in Python, and the client for Ringfleet clusters. `ringfleet.aio` has the same calls for asyncio.

with ringfleet.connect() as cluster:
    cluster.tell("counter", 7, "Add", {"amount": 5})
    print(cluster.ask("counter", 7, "Read")["total"])
"""

from . import aio, testing
from ._actors import Model, ReplyTo, SharedTable, Topic, actor, message, record
from ._blocking import Connection, Subscription, TopicReader, connect
from ._compiler.package import build
from ._ctx import Ctx
from ._errors import (
    ActorError,
    BusyError,
    CompileError,
    ConfigError,
    Error,
    ExpiredError,
    FencedError,
    InvalidError,
    RefusedError,
    StreamError,
    UnknownOutcomeError,
)
from ._fields import Bounded, Fixed, Max, Min, Sum, f32, f64, i8, i16, i32, i64, u8, u16, u32, u64
from ._local import LocalCluster
from ._native import __version__
from ._scorer import Scorer
from ._tables import TableInfo, TableSwitch, TableVersion
from ._types import ArrowStream, Gap, Published, Record, Reply, State, Table

__all__ = [
    "ActorError",
    "ArrowStream",
    "Bounded",
    "BusyError",
    "CompileError",
    "ConfigError",
    "Connection",
    "Ctx",
    "Error",
    "ExpiredError",
    "FencedError",
    "Fixed",
    "Gap",
    "InvalidError",
    "LocalCluster",
    "Max",
    "Min",
    "Model",
    "Published",
    "Record",
    "RefusedError",
    "Reply",
    "ReplyTo",
    "Scorer",
    "SharedTable",
    "State",
    "StreamError",
    "Subscription",
    "Sum",
    "Table",
    "TableInfo",
    "TableSwitch",
    "TableVersion",
    "Topic",
    "TopicReader",
    "UnknownOutcomeError",
    "__version__",
    "actor",
    "aio",
    "build",
    "connect",
    "f32",
    "f64",
    "i8",
    "i16",
    "i32",
    "i64",
    "message",
    "record",
    "testing",
    "u8",
    "u16",
    "u32",
    "u64",
]
