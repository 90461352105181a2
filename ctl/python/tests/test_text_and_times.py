"""The methods of strings, and dates and durations, give CPython's results."""

import math
import random

import pytest
import ringfleet as rf
from operations import SEED, message, run, source
from oracle import Twins, load


def texts(rng):
    def some(letters, most):
        return "".join(rng.choices(letters, k=rng.randint(0, most)))

    letters = rng.choice(["ab, ", "aB1 \t\x1c", "aZ[`{@/9:", "ab", "12_ -+", "AB", "0123456789"])
    text = some(letters, rng.choice([1, 3, 6, 12, 32]))
    return {"k": rng.randint(-8, 8), "j": rng.randint(-8, 14), "text": text, "part": some(letters, 2)}


CASES = ["lower", "upper", "casefold", "swapcase", "capitalize", "title", "strip", "lstrip", "rstrip"]
TESTS = ["isalnum", "isalpha", "isascii", "isdecimal", "isdigit", "islower", "isnumeric", "isspace", "isupper"]
TEXT = {
    "slices": [
        "self.name = text[k]",
        "try: self.name = text[j] + 'abc'[k]\nexcept IndexError: self.name = '?'",
        *(f"self.name = text[{it}]" for it in ("k:j", "k:", ":j", ":3", "-2:", "::-1", "k:j:2", "j:k:-3", "1:0")),
        "self.name = 'constant'[k:j] + 'constant'[2:4] + 'Const'.lower()",
        "self.n = sum(ord(it) * at for at, it in enumerate(reversed(text)))",
        "self.n = len(set(text)) + ord(part)",
        "self.name, word = part",
    ],
    "case": [*(f"self.name = text.{it}()" for it in CASES), *(f"self.ok = text.{it}()" for it in TESTS)],
    "search": [
        *(
            f"self.n = text.{it}({more})"
            for it in ("find", "rfind", "count")
            for more in ("part", "part, k", "part, k, j")
        ),
        "self.n = text.find('a', None, j)",
        "try: self.n = text.index(part) + 100 * text.rindex(part, k)\nexcept ValueError: self.n = -5",
        *(f"self.name = text.{it}(part)" for it in ("strip", "lstrip", "rstrip", "removeprefix", "removesuffix")),
        "self.name = text.replace(part, 'xy')",
        "self.name = text.replace('a', part, k)",
        "try: self.n = int(text[:18])\nexcept ValueError: self.n = -5",
    ],
    "split": [
        *(
            f"self.words = text.{it}({more})"
            for it in ("split", "rsplit")
            for more in ("", "part", "None, k", "part, k")
        ),
        "self.name = text.split(',', maxsplit=1)[-1]",
        "self.name, word = text.split(' ')",
        "self.words = list(text.partition(part))",
        "self.words = list(text.rpartition(part))",
        "self.name = part.join(it.upper() for it in text.split(maxsplit=3))",
        "self.name = '-'.join([text, part]) + ''.join(it for it in part if it != 'a')",
        "self.ok = part in 'a b'.split()",
    ],
}


@pytest.mark.parametrize("group", TEXT)
def test_ascii_text_gives_cpythons_result(group):
    run("", TEXT[group], draw=texts, rounds=150)


def test_any_text_is_padded():
    def draw(rng):
        return texts(rng) | {"text": rng.choice(["", "-1", "+é", "abc"]), "x": rng.choice([-1.5, 0.25, math.inf])}

    statements = [
        *(f"self.name = text.{it}(j) + text.{it}(k, word or '€')" for it in ("ljust", "rjust", "center")),
        "self.name = text.zfill(j) + str(k).zfill(3)",
        "self.name = f'{text:>8}|{word:5}|{word:é^5s}|{text:0<3}|{text:s}' + '{:^4}'.format(word)",
        "self.name = f'{k:4}|{k:<4d}|{k:0>3}|{k > 0:3}|{x:8.2f}|{x:07.1f}|{x:*^9.0%}'",
    ]
    run("", statements, draw=draw)


def test_a_nested_function_evaluates_its_defaults_once():
    statements = [
        "def f(a, b=k, c=2): return a * 100 + b * 10 + c\nk += 1\nself.out = [f(k), f(1, j), f(1, c=j)]",
        "def f(k=k): return k\nfor k in items: self.n += f() + k",
        "self.out = [1]\ndef f(to=self.out): to.append(j)\nf()\nf()",
        "def f(s=Stats()):\n    s.n += j\n    return s.n\nself.n = f() + f()",
        "f = lambda a, by=j: a * by\nj = 9\nself.n = f(k) + max([k, 1], key=lambda a, s=k: a * s)",
    ]
    assert not run("", statements)


@pytest.mark.parametrize("expression", ["text[0]", "text[1:]", "text.lower()", "text.strip()", "text.split()[0]"])
def test_other_text_faults_and_no_try_catches_that(expression):
    twins = Twins(source("", [f"try: self.name = {expression}\nexcept Exception: pass"]))
    assert twins.send("Input", 0, 0, 0, 0.0, "", [], "Ab", "") is None
    with pytest.raises(AssertionError, match="out_of_bounds"):
        twins.send("Input", 0, 0, 0, 0.0, "", [], "Éb", "")


def test_a_cluster_writes_text_as_cpython_does():
    statements = [
        "self.name = text[k:j] + text[::-2].title()",
        "self.words = text.split(',', k) + text.rsplit(maxsplit=1)",
        "self.name = '-'.join(text.replace(part, 'xy')[:9].partition('y'))",
        "self.seen ^= {part[:1].upper()}",
    ]
    names, rng = load(source("seen: B[set[Word], 40]", statements).replace("33]", "36]")), random.Random(SEED)
    actor, runtime = names["Actor"], rf.testing.Runtime(names["Actor"])
    with rf.connect("dev", timeout=60) as cluster:
        cluster.deploy(actor, shards=1)
        for _ in range(100):
            sent = names["Input"](*message(rng, statements, texts))
            runtime.tell(actor, 7, sent)
            cluster.tell(actor, 7, sent)
            cluster.flush()
            assert cluster.state(actor, 7).to(actor) == runtime.state(actor, 7), sent


def test_the_least_and_the_greatest_int_are_read():
    twins = Twins(source("", ["self.n = int(text)"]))
    faults = [twins.send("Input", 0, 0, 0, 0.0, "", [], str(it), "") for it in (-(2**63), 2**63 - 1, 2**63)]
    assert faults == [None, None, "overflow"]


def moments(rng):
    """`k` is seconds from 1970, `j` a small number, `x` seconds with ties at half a microsecond, and `text` a time."""
    edge = rng.choice([0, 951_782_400, 1_709_164_800, 1_735_516_800, 4_107_542_400, -2_203_891_200])
    k = rng.choice([edge + rng.randint(-3, 3) * 86_400 + rng.randint(-1, 1), rng.randint(-62 * 10**9, 253 * 10**9)])
    x = rng.choice([rng.randint(-9, 9) / 2e6, rng.uniform(-3, 3), rng.uniform(-2e4, 2e4), rng.randint(-99, 99) / 128])
    day = f"{rng.randint(1, 9999):04}-{rng.randint(1, 13):02}-{rng.randint(1, 31):02}"
    clock = f"{rng.choice('T ')}{rng.randint(0, 23):02}:{rng.randint(0, 60):02}:07.{rng.randrange(10**6):06}"
    time = clock[: rng.choice([6, 9, 13, 16])] + rng.choice(["", "+05:30", "-00:01"])
    items = [rng.choice([0, 1, 1900, 2000, 2023, 2024, 9999]), rng.randint(0, 13), rng.choice([0, 1, 28, 29, 30, 31])]
    return {"k": k, "j": rng.randint(-25, 25), "x": x, "items": items, "text": day + rng.choice(["", time, time])}


SETTING = [
    "self.t = datetime.fromtimestamp(k, timezone.utc)",
    "self.t = datetime.fromtimestamp(k + x, tz=timezone(timedelta(hours=j, minutes=30)))",
    "self.u = datetime.fromtimestamp(x, INDIA)",
    "self.d = self.t.date()",
    "self.span = timedelta(seconds=x)",
    "self.span = timedelta(j, hours=j, microseconds=k)",
]
TIMES = {
    "calendar": [
        "t = self.t\nself.out = [t.year, t.month, t.day, t.hour, t.minute, t.second, t.microsecond]",
        "d = self.d\nself.out = [d.year, d.month, d.day, d.weekday(), d.isoweekday(), d.toordinal()]",
        "self.out = list(self.t.isocalendar()) + [self.t.weekday()]",
        "try: self.d = date(items[0], items[1], items[2])\nexcept ValueError: self.n += 1",
        "self.u = datetime(items[0], items[1], items[2], j % 25, 59, microsecond=5, tzinfo=INDIA if j % 2 else None)",
        "self.u = self.t.replace(hour=0, minute=0, second=0, microsecond=0)",
        "self.u = self.t.replace(day=items[2], tzinfo=None)",
        "self.d = self.d.replace(year=items[0])",
        "self.d = date.fromordinal(k // 86400 + 719163)",
        "self.u = datetime.utcfromtimestamp(k)",
        "self.u = datetime.fromisoformat(text)",
        "self.d = date.fromisoformat(text[:10])",
        "self.u = self.t.astimezone(INDIA)",
        "self.x = self.t.timestamp()",
        "self.gap = self.u.utcoffset()\nself.ok = self.u.tzinfo is None or self.u.tzinfo == INDIA",
    ],
    "arithmetic": [
        "self.span = timedelta(days=x, seconds=x, microseconds=x, milliseconds=x, minutes=j, weeks=x / 8)",
        "self.span = timedelta(microseconds=j / 2, milliseconds=max(x, 0))",
        "self.out = [self.span.days, self.span.seconds, self.span.microseconds, bool(self.span)]",
        "self.x = self.span.total_seconds() + self.span / HOUR + self.span // HOUR",
        *(f"self.gap = {it}" for it in ("self.span / j", "self.span // j", "j * self.span", "self.span % HOUR")),
        *(f"self.gap = {it}" for it in ("-self.span + abs(self.span) - HOUR", "max(self.span, HOUR)")),
        "self.gap = sum((HOUR * it for it in items), timedelta())",
        "self.u = self.span + self.t - HOUR",
        "try: self.u = self.t + timedelta(j * 100_000)\nexcept OverflowError: self.n += 1",
        "self.u = self.u.replace(tzinfo=None if j > 15 else timezone.utc)",
        "try: self.gap = self.t - self.u\nexcept TypeError: self.gap = None",
        "self.d = self.d + self.span if j > 0 else self.d - self.span",
        "self.gap = self.d - START.date()",
        "self.out = [self.t < self.u, self.t >= START, self.span > HOUR, self.d <= START.date()]",
        "self.ok = self.t == self.u or self.t.astimezone(INDIA) != self.t or self.d == self.t",
        "self.times.append(self.t)\nself.u = min(self.times)",
        "self.times = deque(sorted(it for it in self.times if self.t - it < timedelta(days=400)), maxlen=3)",
        "last = START\nfor it in self.times:\n    if it > last: last = it\nself.u = last",
    ],
}
FIELDS = "t: datetime\nu: datetime = START\nd: date\nspan: timedelta\ngap: timedelta | None\ntimes: deque[datetime] = deque(maxlen=3)"
CONSTANTS = """
    INDIA, HOUR = timezone(timedelta(hours=5, minutes=30)), timedelta(hours=1)
    START = datetime(2024, 2, 29, 23, tzinfo=timezone(-HOUR))
"""


@pytest.mark.filterwarnings("ignore:datetime.datetime.utcfromtimestamp")
@pytest.mark.parametrize("group", TIMES)
def test_times_give_cpythons_result(group):
    run(FIELDS, SETTING + TIMES[group], module=CONSTANTS, draw=moments, rounds=150)


def test_a_naive_time_is_not_the_aware_one_with_its_digits():
    compare = "utc = START.astimezone(timezone.utc)\nself.ok = utc == utc.replace(tzinfo=None if j else timezone.utc)"
    twins = Twins(source(FIELDS, [compare], CONSTANTS))
    for j in (0, 1):
        assert twins.send("Input", 0, j, j, 0.0, "", [], "", "") is None
        assert twins.actor.ok == (not j)


def test_a_time_that_cannot_be_made_faults():
    twins = Twins(source(FIELDS, ["self.t = datetime.fromtimestamp(x, INDIA)", "self.span = timedelta(x)"], CONSTANTS))
    for x in (math.nan, math.inf, 1e12, -1e300):
        assert all(twins.send("Input", op, 0, 0, x, "", [], "", "") for op in (0, 1))


def test_the_instant_of_a_naive_time_faults_as_it_depends_on_the_node():
    twins = Twins(source(FIELDS, ["self.u = datetime(2024, 1, 1)", "self.x = self.u.timestamp()"], CONSTANTS))
    assert twins.send("Input", 0, 0, 0, 0.0, "", [], "", "") is None
    with pytest.raises(AssertionError, match="out_of_bounds"):
        twins.send("Input", 1, 0, 0, 0.0, "", [], "", "")
