"""A handler gives a key the hash that a client gives it, compiled and in CPython. No cluster is needed."""

import random
from datetime import date
from uuid import UUID

import pytest
import ringfleet as rf
from oracle import Twins, load
from ringfleet import _native
from ringfleet._layouts import key_types

ID = "123e4567-e89b-12d3-a456-426614174000"
SOURCE = """
import datetime, uuid
class Side(enum.IntEnum):
    SELL = -1
    BUY = 1
class Site(str, enum.Enum):
    EU = "e,u"
    US = "us"
@rf.actor("texts", key_type=str)
class Texts: ...
@rf.actor("ids", key_type=uuid.UUID)
class Ids: ...
@rf.actor("rows", key_type={"a": str, "n": int, "day": datetime.date, "flag": bool})
class Rows: ...
@rf.actor("devices", key_type={"id": uuid.UUID, "n": int})
class Devices: ...
@rf.message
class Name:
    a: rf.Bounded[str, 260]
    b: rf.Bounded[str, 40]
    n: int
    wide: rf.u64
    day: datetime.date
    flag: bool
    side: Side
    site: Site
@rf.actor("hasher")
class Actor:
    hashed: rf.u64
    def on_name(self, m: Name):
        self.hashed = rf.key_hash(KEY)
"""
TEXTS = ["a", "7", "007", ",", "\\", "a,b", "\\,", "Zoë", " ", "", "0x00000000000000ab", "0x00000000000000AB"]
IDS = [ID, ID.upper(), ID.replace("-", ""), ID.replace("a", "g"), ID.replace("7-", "-7"), ID.replace("1", "\x11")]
LONG = ["a" * 254, "a" * 256, "a" * 257, "," * 127, "," * 128]
INTEGERS = [0, 1, 9, 10, 99, 100, -1, -9, -10, 10**18, 2**63 - 1, -(2**63)]
# The arguments of `key_hash`, and the key type of a set in which a client must agree.
KEYS = {
    "m.a": "text",
    "m.b": "text",
    "m.a, Texts": "text",
    "m.site": "text",
    "m.n": "integer",
    "m.side": "number",
    "(m.n,)": "number",
    "m.b, Ids": "Ids",
    "(m.a, m.b)": "text",
    "(m.a, m.n)": "number",
    "(m.site, m.side, m.wide, m.day)": "number",
    "('é,', -7)": "text",
    "(m.a, m.n, m.day, m.flag), Rows": "Rows",
    "(m.b, m.n), Devices": "Devices",
}


def cases(names, arguments):
    """Yields messages, each with the key that these arguments make of it."""
    draw = random.Random(arguments)
    for _ in range(150):
        fields = (
            draw.choice(TEXTS + LONG),
            draw.choice(IDS if "Ids" in arguments or "Devices" in arguments else TEXTS),
            draw.choice(INTEGERS),
            draw.choice([0, 7, 10**19, 2**64 - 1]),
            draw.choice([date(1, 1, 1), date(1969, 12, 31), date(2024, 2, 29)]),
            draw.random() < 0.5,
            draw.choice(list(names["Side"])),
            draw.choice(list(names["Site"])),
        )
        yield fields, eval(f"[{arguments}]", {**names, "m": names["Name"](*fields)})


@pytest.mark.parametrize("arguments", KEYS)
def test_compiled_code_hashes_a_key_as_cpython_does_or_faults_where_that_raises(arguments):
    twins = Twins(SOURCE.replace("KEY", arguments))
    faults = []
    for fields, given in cases(twins.watched, arguments):
        faults.append(twins.send("Name", *fields))
        if not faults[-1]:
            assert twins.state == rf.key_hash(*given).to_bytes(8, "little"), given
    assert None in faults and set(faults) <= {None, "out_of_bounds"}


@pytest.mark.parametrize(("arguments", "key_type"), KEYS.items())
def test_a_client_gives_a_key_the_hash_that_a_handler_does(arguments, key_type):
    names = load(SOURCE.replace("KEY", arguments))
    keys = names[key_type].__ringfleet__.key_type if key_type in names else key_types.KeyType(key_type)
    form = "auto" if key_type in ("number", "integer") and "m.a" not in arguments else "text"

    def outcome(call, *given):
        try:
            return call(*given)
        except ValueError:
            return None

    for _, given in cases(names, arguments):
        # A set with numbers as keys takes a longer text, so a handler does too unless it knows better.
        if arguments != "m.a" or len(given[0]) <= 256:
            assert outcome(rf.key_hash, *given) == outcome(_native.read_key, given[0], form, keys), given


def test_the_parts_of_a_key_never_run_into_each_other():
    keys = [("a,b", "c"), ("a", "b,c"), ("a", "b", "c"), ("a\\", "b,c"), ("a\\,b", "c"), (1, 23), (12, 3), (3, 12)]
    assert len({rf.key_hash(key) for key in keys}) == len(keys)
    assert rf.key_hash(UUID(ID)) == rf.key_hash(ID)
    for key in (None, 1.0, b"a", (), ("a", None), ("a", 1.0), ("a", ("b", "c")), ["a", "b"]):
        with pytest.raises(TypeError):
            rf.key_hash(key)


RELAY = """
@rf.message
class Note:
    user: rf.Bounded[str, 8]
@rf.actor("user", key_type=KEY_TYPE)
class User:
    notes: int
    def on_note(self, m: Note):
        self.notes += 1
@rf.actor("relay")
class Relay:
    def on_note(self, m: Note, ctx: rf.Ctx):
        ctx.tell(User, m.user, m)
"""


def test_the_test_runtime_says_when_a_handler_and_a_client_would_reach_different_actors():
    names = load(RELAY, KEY_TYPE=None)
    runtime = rf.testing.Runtime(names["User"], names["Relay"])
    runtime.tell("relay", 1, names["Note"]("ann"))
    assert runtime.state("user", "ann").notes == 1
    with pytest.raises(rf.InvalidError, match="a client reaches another actor with the key '7'.*declare `key_type`"):
        runtime.tell("relay", 1, names["Note"]("7"))

    names = load(RELAY, KEY_TYPE=str)
    runtime = rf.testing.Runtime(names["User"], names["Relay"])
    runtime.tell("relay", 1, names["Note"]("7"))
    assert runtime.state("user", 7).notes == runtime.state("user", "7").notes == 1


@pytest.mark.parametrize("key_type", [float, "date", {"a": str}, {"a": str, "b": float}, ["a", "b"]])
def test_a_key_type_that_does_not_exist_is_refused(key_type):
    with pytest.raises(rf.InvalidError, match="key"):
        rf.actor("wrong", key_type=key_type)
