"""Actors as ordinary Python: the test runtime, and types."""

import copy
import subprocess
import sys
from pathlib import Path

import pytest
import ringfleet as rf
from zoo import BANDS, MEALS, MODEL, Animal, Band, Feed, Leave, Look, Mood, Scatter, Seen, Shout, Wait

HERE = Path(__file__).parent


def test_messages_timers_topics_tables_and_models():
    runtime = rf.testing.Runtime(Animal, now_ms=1000)
    runtime.tell(Animal, 8, Scatter(4))
    assert runtime.published(MEALS) == [Feed(at, at) for at in range(4)]
    assert (runtime.state(Animal, 7).grams, runtime.state(Animal, 7).mood, runtime.state(Animal, 9)) == (
        6,
        Mood.CROSS,
        None,
    )
    assert runtime.ask(Animal, 7, Wait(5000)) == Feed(6) and runtime.now_ms == 6000
    with pytest.raises(rf.ActorError, match="has not replied"):
        runtime.ask(Animal, 7, Wait(60_000))
    runtime.tell(Animal, 8, Shout())
    runtime.put_table(BANDS, [Band(50, "small"), Band(500, "large")])
    runtime.put_model(MODEL, sum)
    seen = runtime.ask(Animal, 7, Look(), reply=Seen)
    assert (seen.grams, seen.bands, seen.score) == (106, [Band(500, "large")], 113.0)
    runtime.tell(Animal, 7, Leave())
    runtime.advance(60_000)
    assert runtime.state(Animal, 7) is None and [it.reason for it in runtime.dead_letters] == ["actor_gone"]
    assert runtime.ask(Animal, "a", Look()).key == 0xAF63_DC4C_8601_EC8C


def test_what_a_handler_raises_comes_out_with_its_line_and_sends_nothing():
    runtime = rf.testing.Runtime(Animal)
    with pytest.raises(ZeroDivisionError) as raised:
        runtime.ask(Animal, 7, Look(divisor=0))
    assert raised.traceback[-1].name == "share"
    with pytest.raises(rf.ActorError, match="too_many_sends"):
        runtime.tell(Animal, 8, Scatter(17))
    assert runtime.published(MEALS) == []


def test_fields_check_what_is_stored():
    seen = Seen(2**64 - 1, 0, Mood.CALM, [], [1, 2], 3)
    assert isinstance(seen.score, float)
    for it in (seen, copy.deepcopy(seen)):
        for error, change in [
            (OverflowError, "it.key += 1"),
            (OverflowError, "it.dice[0] = -1"),
            (OverflowError, "it.dice.pop()"),
            (OverflowError, "it.bands += [Band(1, '')] * 3"),
            (OverflowError, "Band(1, 'é' * 5)"),
            (TypeError, "it.grams = 0.5"),
            (TypeError, "it.mood = 1"),
            (AttributeError, "it.other = 1"),
        ]:
            with pytest.raises(error):
                exec(change, {"it": it, "Band": Band})  # noqa: S102
        assert it == Seen(2**64 - 1, 0, Mood.CALM, [], [1, 2], 3.0)


def test_mypy_checks_handlers(tmp_path):
    def errors(*files):
        command = [
            sys.executable,
            "-m",
            "mypy",
            "--strict",
            "--no-error-summary",
            f"--cache-dir={tmp_path / 'cache'}",
            *files,
        ]
        return subprocess.run(command, capture_output=True, text=True, cwd=tmp_path, check=False).stdout

    wrong = tmp_path / "wrong.py"
    text = (
        (HERE / "zoo.py")
        .read_text()
        .replace("+= m.grams", "+= m.gram")
        .replace("publish(MEALS, m)", "publish(MEALS, Wake())")
    )
    wrong.write_text(text.replace("Feed(100)", "Feed('100')"))
    found = errors(wrong, HERE / "zoo.py", HERE.parent / "examples/txmon.py").splitlines()
    assert [line.split(":")[0] for line in found if " error: " in line] == ["wrong.py"] * 3, found
