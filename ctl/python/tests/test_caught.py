"""`try` catches what CPython raises, wherever the compiler can know that it would."""

import random
from datetime import date, datetime
from typing import NamedTuple

import pytest
import ringfleet as rf
from operations import SEED, run, source
from oracle import Twins
from ringfleet._compiler.library.times import prelude_iso


def caught(statement, error):
    return f"try:\n    {statement}\n    self.ok = True\nexcept {error}: self.ok = False"


def send(twins, op, text):
    return twins.send("Input", op, 0, 0, 0.0, "", [], text, "")


NO_TIMES = [
    *("", "n/a", "03/02/2024", "é", "2024", "2024-1-5", "2024-02-30", "2024/03/02", "1700000000", "2024-W54-1"),
    *(f"2024-03-02{it}" for it in ("T", " 9:30", "T25:00", "T24:01", "T10:0", "T10:00 AM", " 10:00:00 UTC")),
    *(f"2024-03-02T10:00{it}" for it in ("+25:00", "+1", "Zx", ":61", ":00.", ":00.12x")),
]


def test_text_that_no_cpython_reads_as_a_time_is_a_value_error():
    statements = [caught(f"self.n = {it}.fromisoformat(text).day", "ValueError") for it in ("datetime", "date")]
    twins = Twins(source("", statements))
    for text in (*NO_TIMES, "2024-03-02", "2024-03-02T10:00", "2024-03-02 10:00:07.123456-05:30"):
        assert not send(twins, 0, text) and not send(twins, 1, text)
    for text in ("20240302", "2024-W09-6", "2024-03-02T24:00", "2024-03-02é10", "2024-03-02T10:00:00 +0100"):
        with pytest.raises(AssertionError, match="out_of_bounds"):
            send(twins, 0, text)


def test_no_text_that_this_cpython_reads_as_a_time_is_rejected(monkeypatch):
    monkeypatch.setattr(prelude_iso, "byte_count", len)
    monkeypatch.setattr(prelude_iso, "byte_at", bytes.__getitem__)
    rng, read = random.Random(SEED), 0
    for _ in range(20_000):
        text = rng.choice(["2024-03-02", "20240302", "2024-W09-6", "2024W09"])
        text += rng.choice(["", "T10", " 10:20", "T102030", "T10:20:30.1234567"]) + rng.choice(["", "Z", "+01:30"])
        for at in rng.choices(range(len(text) + 1), k=rng.randint(0, 2)):
            text = text[:at] + rng.choice(["", *"059:.,-+ZW xé€\0"]) + text[at + rng.randint(0, 1) :]
        for cls in (date, datetime):
            try:
                cls.fromisoformat(text)
            except ValueError:
                continue
            prelude_iso.check(text.encode(), cls is datetime, date)
            read += 1
    assert read > 500


def test_a_number_is_read_from_any_text_or_is_a_value_error():
    statements = [caught(it, "ValueError") for it in ("self.n = int(text)", "self.x = float(text)")]
    twins = Twins(source("", [*statements, caught("self.n = ord(text)", "TypeError")]))
    texts = ("é", "€", "😀", "12€", "²", "−1", "١٢", "\xa0-１_２\u3000", "1\xa02", "𝟗.٥e1", "\x1c١", "-7", "1.5e-3", "")
    for text in (*texts, "9" * 25 + "x", "1e" + "9" * 25 + "x"):
        assert not any(send(twins, op, text) for op in range(3))


def test_a_container_that_is_resized_in_a_loop_is_a_runtime_error():
    loops = [
        "for key in self.d: self.d[key + j] = 1",
        "for at, (key, n) in enumerate(self.d.items()):\n        if key == k: del self.d[key]",
        "for key in reversed(self.d):\n        if key == k: self.d.clear()",
        "self.n = sum(self.e[key + j] for key in self.e)",
        "for it in self.q:\n        if it == k: self.q.append(j)",
        "for it in self.q:\n        if it == k: self.q.rotate(j)",
        "for it in self.q: self.q.remove(it)",
        "for key in list(self.o)[:1]: self.o[9] = 1\n    for key in self.o:\n        if key == k != 9: del self.o[key]",
    ]
    fill = ["self.d = {k: 1, j: 2}", "self.e.clear()\nself.e[k] = j", "self.q.append(k)", "self.q.append(j)"]
    fields = """
        d: B[dict[int, int], 60]
        e: B[defaultdict[int, int], 60]
        o: B[OrderedDict[int, int], 8]
        q: deque[int] = deque(maxlen=2)
    """
    fill.append("self.o[k] = 1\nif 9 in self.o: self.o.move_to_end(9)")
    assert not run(fields, [*fill, *(caught(it, "RuntimeError") for it in loops)])


@pytest.mark.parametrize(
    "loop",
    [
        "self.o[1] = 1\n    for key in self.o: del self.o[key]",
        "self.q.append(1)\n    for it in reversed(self.q): self.q.pop()",
    ],
)
def test_a_change_that_cpython_overlooks_stays_a_fault(loop):
    twins = Twins(source("o: B[OrderedDict[int, int], 2]\nq: B[deque[int], 2]", [caught(loop, "RuntimeError")]))
    with pytest.raises(AssertionError, match="out_of_bounds.*CPython at None"):
        send(twins, 0, "")


def test_the_other_errors_that_can_be_known_are_caught():
    statements = [
        caught("self.q.insert(j, k)", "IndexError"),
        "if self.q: self.q.pop()",
        caught("self.n = datetime.fromtimestamp(k * 1.7e12 + j, timezone.utc).year", "ValueError"),
        caught("self.n = pow(2 * k, j, 4)", "ValueError"),
        caught("self.name = ('%s%' if k else '%s') % word", "ValueError"),
        caught("self.name = (word if k else 'a').partition('' if k else 'a')[0]", "ValueError"),
        caught("self.n = max([k, j, 2], key=lambda it: it or None)", "TypeError"),
        *(
            caught(it, "TypeError")
            for it in (
                "self.n = [1, 2, 3, 4, 5][k or None] + ord('abcde'[j or None])",
                "self.n = 'abc'.count('a' if k else None)",
                "self.n = int(('a' if k else None) in ('abc' if j else None))",
                "self.n, other = (k, j) if k else None",
                "self.out = [1, 2]\n    (self.out if k else None)[0] = j\n    del (self.out if j else None)[0]",
            )
        ),
    ]
    assert not run("q: deque[int] = deque(maxlen=2)", statements)


def test_a_named_tuple_is_no_message():
    with pytest.raises(rf.InvalidError, match="remove the base `NamedTuple`"):

        @rf.message
        class Pay(NamedTuple):
            cents: int
