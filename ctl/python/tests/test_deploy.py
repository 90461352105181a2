"""Python actors on a cluster."""

import asyncio
import json
import os
import random
import subprocess
import sys
import time
from pathlib import Path

import generated
import pandas as pd
import pytest
import ringfleet as rf
import zoo
from conftest import ctl
from oracle import Twins, load
from ringfleet._layouts.types import encode, record_type
from zoo import BANDS, MEALS, MODEL, Animal, Band, Feed, Leave, Look, Scatter, Seen, Shout, Wait

CARD = """
@rf.message
class Pay:
    cents: int

@rf.message
class Total:
    cents: int

@rf.actor("card")
class Card:
    cents: int = 0

    def on_pay(self, m: Pay, ctx: rf.Ctx) -> None:
        self.cents += m.cents
        ctx.reply(Total(cents=self.cents))
"""
PROGRAM = """
with rf.LocalCluster(devices="cpu", binary=os.environ["RINGFLEET_BINARY"]) as local:
    cluster = local.connect()
    cluster.deploy(Card)
    print(cluster.ask("card", 7, "Pay", {"cents": 250})["cents"])
"""


@pytest.fixture
def operator():
    with rf.connect("dev", timeout=60) as connection:
        yield connection


def card(*edits):
    text = CARD
    for old, new in edits:
        text = text.replace(old, new)
    return load(text)["Card"]


def test_edits_keep_the_state_or_say_how_to_go_on(operator):
    def pay(cents=1, **more):
        return operator.ask("card", 7, "Pay", {"cents": cents, **more})["cents"]

    assert operator.deploy(card(), durability="journal", shards=4) == 1
    assert pay(250) == 250
    assert operator.deploy(card(("+= m.cents", "+= 2 * m.cents"))) == 2
    assert pay() == 252
    renamed = card(("self.cents", "self.spent"), ("cents: int = 0", "limit: float = 1.5\n    spent: int = 0"))
    with pytest.raises(rf.RefusedError, match=r'`cents` would be lost; keep them with rename=\{"old": "new"\}'):
        operator.deploy(renamed)
    operator.deploy(renamed, rename={"cents": "spent"})
    assert (pay(), operator.state("card", 7).to(renamed)) == (253, renamed(limit=1.5, spent=253))
    changed = card(("class Pay:\n", "class Pay:\n    tip: int\n"))
    with pytest.raises(rf.RefusedError, match="reset=True"):
        operator.deploy(changed)
    with pytest.raises(rf.InvalidError, match="unknown field `durable`"):
        operator.deploy(changed, reset=True, durable=True)
    assert pay() == 254
    operator.deploy(changed, reset=True)
    assert pay(5, tip=1) == 5
    shown = subprocess.check_output([os.environ["RINGFLEET_BINARY"], "-o", "json", "describe", "set", "card"])
    assert json.loads(shown)["info"]["document"]["spec"]["durability"] == "journal"
    with pytest.raises(rf.RefusedError, match="has the type `counter`"):
        operator.deploy(changed, set="counter")


def test_the_cluster_and_the_test_runtime_give_the_same(operator):
    from sklearn.tree import DecisionTreeRegressor

    asyncio.run(deploy_with_asyncio(Animal))
    runtime, key = rf.testing.Runtime(Animal), 2**64 - 2
    frame = pd.DataFrame({"grams": [0, 110, 110], "key": [4, 0, 4]})
    operator.put_model = lambda model, _: operator.put_table(
        model.name, DecisionTreeRegressor().fit(frame, [4, 110, 114])
    )
    operator.put_table(BANDS.name, pd.DataFrame({"below": [50, 500], "name": ["small", "large"]}))
    runtime.put_table(BANDS, [Band(50, "small"), Band(500, "large")])
    answers = []
    with operator.subscribe(MEALS) as meals:
        for it in (operator, runtime):
            it.tell(Animal, key + 1, Scatter(5))
            while it.ask(Animal, key, Wait(1)) != Feed(10):
                pass
            first = it.ask(Animal, key, Look(3))
            it.tell(Animal, key, Shout())
            while it.ask(Animal, key, Wait(1)) != Feed(110):
                pass
            it.put_model(MODEL, sum)
            answers.append((first, it.ask(Animal, key, Look(), reply=Seen)))
            it.tell(Animal, key, Leave())
        # The five that were scattered have merged.
        assert meals.get(60).to(Feed) == Feed(10, 4)
    assert answers[0][1].score == 114
    assert answers[0] == answers[1] and operator.state(Animal, key) is None


async def deploy_with_asyncio(cls):
    async with await rf.aio.connect("dev", timeout=60) as cluster:
        await cluster.deploy(cls, shards=1)
        assert await cluster.ask(cls, 1, Wait(0)) == Feed(0)


def test_a_fault_names_the_line_in_whichever_file(operator):
    source = "from zoo import share\n" + CARD.replace('"card"', '"faulty"').replace(
        "+= m.cents", "+= share(2**62, m.cents)"
    )
    cls = load(source)["Card"]
    operator.deploy(cls)
    line = zoo.share.__code__.co_firstlineno + 1
    with pytest.raises(rf.ActorError, match=rf"divide_by_zero\) at \S*zoo.py:{line}"):
        operator.ask(cls, 1, "Pay", {"cents": 0})
    operator.ask(cls, 2, "Pay", {"cents": 1})
    with pytest.raises(rf.ActorError, match=r"overflow\) at <cell \d+>:18"):
        operator.ask(cls, 2, "Pay", {"cents": 1})
    with pytest.raises(rf.ActorError):
        operator.ask(cls, 1, "Pay", {"cents": 1})
    command, deadline = [os.environ["RINGFLEET_BINARY"], "get", "deadletters", "faulty"], time.monotonic() + 60
    while f"zoo.py:{line})" not in (letters := subprocess.check_output(command, text=True)):
        assert time.monotonic() < deadline, letters
        time.sleep(0.1)


def test_python_and_rust_actors_message_each_other(operator):
    names = load("""
@rf.message
class Add:
    amount: int

@rf.message
class Read:
    pass

@rf.message
class Count:
    total: int
    adds: rf.u64

@rf.actor("relay")
class Relay:
    waiting: rf.ReplyTo

    def on_add(self, m: Add, ctx: rf.Ctx):
        self.waiting = ctx.defer_reply()
        ctx.tell("counter", 9_000_001, m)
        ctx.tell("counter", 9_000_001, Read())

    def on_count(self, m: Count, ctx: rf.Ctx):
        ctx.reply_to(self.waiting, m)
""")
    operator.deploy(names["Relay"])
    assert [operator.ask("relay", 1, names["Add"](21)).total for _ in range(2)] == [21, 42]


def test_machine_code_of_generated_programs_agrees_with_the_interpreter(operator):
    handled = 0
    for seed in range(60):
        try:
            twins = Twins(generated.program(seed))
        except rf.CompileError:
            continue
        cls, rng = twins.names["Actor"], random.Random(seed)
        operator.deploy(cls, shards=1)
        for key in range(8 * seed, 8 * seed + 8):
            twins.restart()
            fields = generated.message(rng)
            fault = twins.send("Input", *fields, key=key)
            operator.tell(cls, key, twins.names["Input"](*fields))
            state = operator.state(cls, key)
            assert (state.failure or "").startswith(fault or "") and bool(fault) == bool(state.failure), seed
            assert fault or twins.is_inexact or encode(record_type(cls), state.to(cls)) == twins.state, seed
            handled += not fault
        try:
            operator.flush()
        except rf.ActorError:
            continue
    assert handled > 300


def test_the_program_runs_as_a_script_and_builds_a_file(tmp_path, operator):
    def python(*arguments):
        return subprocess.run([sys.executable, *arguments], cwd=tmp_path, capture_output=True, text=True, check=False)

    text = "import os\nimport ringfleet as rf\n" + CARD
    (tmp_path / "script.py").write_text(text + PROGRAM)
    assert python("script.py").stdout == "250\n"
    (tmp_path / "cards.py").write_text(text.replace('"card"', '"built"'))
    assert python("-m", "ringfleet", "build", "cards.py", "-o", "out").stdout == "out/built.rfpk\n"
    ctl("actor", "put", str(tmp_path / "out/built.rfpk"))
    (tmp_path / "cards.py").write_text(text.replace("+= m.cents", "+= m.cent"))
    refused = python("-m", "ringfleet", "build", "cards.py")
    assert refused.returncode == 1 and 'File "cards.py", line 17, in on_pay' in refused.stderr


def test_the_program_runs_in_a_notebook_and_again_after_an_edit(tmp_path):
    nbclient, nbformat = pytest.importorskip("nbclient"), pytest.importorskip("nbformat")
    cells = [
        "import os\nimport ringfleet as rf\n" + CARD + PROGRAM,
        "def twice(cents):\n    return 500 // cents",
        CARD.replace("+= m.cents", "+= twice(m.cents)") + PROGRAM,
        PROGRAM.replace("250", "0"),
    ]
    notebook = nbformat.v4.new_notebook(cells=[nbformat.v4.new_code_cell(cell) for cell in cells])
    nbclient.NotebookClient(notebook, allow_errors=True, resources={"metadata": {"path": tmp_path}}).execute()
    first, _, edited, failed = (cell.outputs for cell in notebook.cells)
    assert (first[0].get("text"), edited[0].get("text")) == ("250\n", "2\n"), (first, edited)
    assert "(divide_by_zero) at Cell In[2]:2" in failed[0].evalue


def test_the_tutorial_does_what_it_says(tmp_path):
    root = Path(__file__).parents[3]
    script = subprocess.check_output(
        [sys.executable, root / "tests/tutorial.py", root / "docs/python-tutorial.md"], text=True
    )
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/ringfleet").symlink_to(os.environ["RINGFLEET_BINARY"])
    path = os.pathsep.join([str(tmp_path / "bin"), os.path.dirname(sys.executable), os.environ["PATH"]])
    homes = {name: str(tmp_path / name) for name in ("XDG_DATA_HOME", "XDG_STATE_HOME", "RINGFLEET_CONFIG")}
    environment = os.environ | homes | {"PATH": path}
    try:
        subprocess.run(["bash", "-c", script], cwd=tmp_path, env=environment, check=True)
    finally:
        subprocess.run(["ringfleet", "dev", "down"], env=environment, capture_output=True, check=False)
