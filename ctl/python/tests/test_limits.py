"""Each construct nests up to a limit, and source past a limit is refused after little work.

Work is counted in calls of Python functions, so that a slow machine passes too. A core makes some millions in a second.
"""

import sys
import textwrap

import pytest
import ringfleet as rf
from oracle import Twins, load

CALLS_MAX = 15_000_000
ACTOR = """
@rf.message
class Input:
    i: int
    x: float
    items: rf.Bounded[list[int], 1]
@rf.actor("nested")
class Actor:
    n: int
    x: float
    def on_input(self, m: Input):
"""


def source(body, after=""):
    return ACTOR + textwrap.indent(body, " " * 8) + "\n" + after


def wrapped(template, innermost):
    """Returns a function from a depth to a handler that nests an expression, whose inner part is `$`."""

    def make(depth):
        text = innermost
        for at in range(depth):
            text = template.replace("#", str(at)).replace("$", text)
        return source(f"self.x = {text}")

    return make


def blocks(*lines):
    """The same for a statement, whose inner part is the line `$`."""

    def make(depth):
        text = "total += m.i"
        for at in range(depth):
            parts = (textwrap.indent(text, it[:-1]) if it.endswith("$") else it.replace("#", str(at)) for it in lines)
            text = "\n".join(parts)
        return source(f"total = 0\n{text}\nself.n = total")

    return make


def chain(first, link, last):
    return lambda length: source(first + "".join(link.replace("#", str(at)) for at in range(1, length)) + last)


def functions(body):
    def make(depth):
        helpers = (f"def f{at}(v):\n    return {body.replace('$', f'f{at + 1}(v)')}\n" for at in range(depth))
        return source("self.n = f0(m.i)", "".join(helpers) + f"def f{depth}(v):\n    return v\n")

    return make


# Each construct, and a depth that compiles. CPython itself stops at 200 brackets, 100 indentations and 20 loops.
NESTS = {
    "masks": (wrapped("($ * 31 + #) & 0xFFFF".join("()"), "m.i"), 90),
    "remainders": (wrapped("($ * 31 + #) % 1024".join("()"), "m.i"), 90),
    "remainders of floats": (wrapped("($ * 3 + #) % 8".join("()"), "m.x"), 90),
    "divisors": (wrapped("((m.i + #) % ($ + 9))", "m.i"), 60),
    "calls": (wrapped("abs(max($, -#))", "m.i"), 90),
    "conditional expressions": (wrapped("($ if m.i > -# else #)", "m.i"), 120),
    "and, or": (wrapped("(m.i + # and ($ or #))", "m.i"), 60),
    "generators": (wrapped("sum($ for v# in m.items)", "m.i"), 15),
    "comprehensions": (wrapped("sum([$ for v# in m.items])", "m.i"), 12),
    "iterators": (lambda depth: source(f"self.x = sum({'map(abs, ' * depth}m.items{')' * depth})"), 30),
    "arrays": (
        lambda depth: source(f"self.x = {'(' * depth}np.ones(3){' * m.x + 1)' * depth}[0]", "import numpy as np"),
        60,
    ),
    "if with and": (blocks("if m.i > -# and m.x:", " $"), 85),
    "if": (blocks("if m.i > -#:", " $"), 85),
    "for": (blocks("for v# in m.items:", " $"), 19),
    "while": (blocks("k# = 0", "while k# < 1:", " k# += 1", " $"), 19),
    "try": (blocks("try:", " total += 6 // (m.i - #)", " $", "except ZeroDivisionError:", " total += 1"), 17),
    "try with finally": (blocks("try:", " total += 1", " $", "finally:", " total += #"), 19),
    "finally": (blocks("try:", " total += 6 // (m.i + #)", "finally:", " $"), 6),
    "match": (blocks("match m.i:", " case 7000#: pass", " case _:", "  $"), 40),
    "functions": (functions("$ + 1"), 31),
    "functions that call twice": (functions("$ + $"), 10),
    "elif": (chain("if m.i == 0: self.n = 7", "\nelif m.i == #: self.n = # * 2", "\nelse: self.n = -1"), 900),
    "elif in a loop": (
        chain("v = 0\nfor k in m.items:\n if k < 0: break", "\n elif m.i == #: v += #", "\nself.n = v"),
        127,
    ),
    "else": (chain("self.n = 7 if m.i == 0", " else -# if m.i == #", " else 0"), 600),
    "or": (chain("self.n = m.i == 0", " or m.i == -#", " or m.i"), 1000),
    "and": (chain("if m.i != 0", " and m.i != -#", ": self.n = 1"), 1000),
    "case": (chain("match m.i:", "\n case #: self.n = -#", ""), 1000),
    "sum": (chain("self.n = m.i", " + m.i", ""), 250),
}


@pytest.fixture(autouse=True)
def deep_recursion():
    """The oracle walks the syntax tree too."""
    before = sys.getrecursionlimit()
    sys.setrecursionlimit(10_000)
    yield
    sys.setrecursionlimit(before)


@pytest.fixture
def bounded():
    """Returns `rf.build` for the class in a source, which fails if it takes too many calls."""

    def build(text):
        cls, calls = load(text)["Actor"], 0

        def count(*_):
            nonlocal calls
            calls += 1
            assert calls < CALLS_MAX, "the compiler takes too long"

        before = sys.gettrace()
        sys.settrace(count)
        try:
            return rf.build(cls)
        finally:
            sys.settrace(before)

    return build


@pytest.mark.parametrize("name", NESTS)
def test_a_construct_nests_deeply_and_gives_cpythons_result(name, bounded):
    make, depth = NESTS[name]
    bounded(make(depth))
    twins = Twins(make(depth))
    assert not any(twins.send("Input", it, 0.5, [1]) for it in (1, 2, 5, 100, 899, 5000))


PAST_A_LIMIT = {
    "statements": lambda: source("self.n += 1\n" * 50_000),
    "short statements": lambda: source("self.n += 1;" * 20_000),
    "variables": lambda: source(
        "".join(f"v{at}=m.i\n" for at in range(15_000)) + "".join(f"v{at};" for at in range(15_000))
    ),
    "a list": lambda: source("self.n = MANY[m.i]", "MANY = list(range(3_000_000))"),
    "a shorter list": lambda: source("self.n = MANY[m.i]", "MANY = list(range(100_000))"),
    "a dict": lambda: source("self.n = MANY[m.i]", "MANY = dict.fromkeys(range(1_000_000), 1)"),
    "a set": lambda: source("self.n = m.i in MANY", "MANY = set(range(1_000_000))"),
    "an array": lambda: source("self.x = MANY[m.i]", "import numpy\nMANY = numpy.zeros(3_000_000)"),
    "a repetition": lambda: source("self.n = len([0] * 60_000 * 60_000)"),
    "a capacity": lambda: source("v: rf.Bounded[list[rf.Fixed[list[int], 60_000]], 60_000] = []"),
    "a power": lambda: source("self.n = ((9**1000) ** 1000) ** 1000 % 7"),
    "comprehensions": lambda: NESTS["comprehensions"][0](60),
    "conditional expressions": lambda: NESTS["conditional expressions"][0](150),
    "functions": lambda: NESTS["functions"][0](40),
    "a recursion that calls twice": lambda: source(
        "self.n = f(m.i)", "def f(n):\n    return f(n - 1) + f(n - 2) if n else 1"
    ),
    "arrays": lambda: source("self.x = np.ones((3000, 3000)).sum()", "import numpy as np"),
    "an unpacking": lambda: source("self.n = max(*range(3_000_000))"),
    "functions that call twice": lambda: NESTS["functions that call twice"][0](30),
}


@pytest.mark.parametrize("name", PAST_A_LIMIT)
def test_source_past_a_limit_is_refused_after_little_work(name, bounded):
    if name == "comprehensions" and sys.version_info >= (3, 12):
        pytest.skip("CPython inlines comprehensions, and itself refuses so many nested blocks")
    with pytest.raises(rf.CompileError, match="; (write|put|use|return|call|make) "):
        bounded(PAST_A_LIMIT[name]())
