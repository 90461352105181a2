"""Dicts, sets, deques, tuples and optional values give CPython's results, in handlers, unit tests and clusters."""

import copy
import os
import pickle
import random
import re
from collections import Counter, OrderedDict, defaultdict, deque
from datetime import date, datetime, timedelta, timezone

import pytest
import ringfleet as rf
from operations import SEED, message, run, small, source
from oracle import Twins, load
from ringfleet._actors.decorators import kind_of, text_hash
from ringfleet._layouts.types import encode, record_type

DICT = [
    *["self.d[k] = j", "self.d[j] = k", "self.e[k] = j"] * 2,
    "self.d[k] = self.d.get(k, 0) + j",
    "if k in self.d: self.d[k] += j",
    "self.n = self.d.setdefault(k, j)",
    "self.n = self.d.pop(k, -7)",
    "if k in self.d.keys(): self.n = self.d.pop(k)",
    "try: del self.d[k]\nexcept KeyError: self.n = -1",
    "try: self.n = self.d[k]\nexcept LookupError: self.n = -2",
    "try: self.out = list(self.d.popitem())\nexcept KeyError: self.out = []",
    "self.ok = self.d.get(k) is None or x in self.d or word in self.d",
    "self.ok = j in self.d.values() or (k, j) in self.d.items()",
    "self.n = len(self.d) + 10 * bool(self.d) + 100 * sum(self.d.values())",
    "self.out = list(self.d) + [v for _, v in reversed(self.d.items())]",
    "self.out = [at * key for at, key in enumerate(self.d)]",
    "for key in self.d: self.d[key] = self.d[key] // 2",
    "for key, v in list(self.d.items()):\n    if v < j: del self.d[key]",
    "for key in self.d:\n    if key == k:\n        del self.d[key]\n        break",
    "if len(self.d) > 3: del self.d[next(iter(self.d))]",
    "self.n = next((key for key, v in self.d.items() if v > j), -9)",
    "self.n = max(self.d, key=self.d.get, default=-9)",
    "self.out = sorted(self.d, key=lambda key: -self.d[key])",
    "self.out = [key for key, _ in sorted(self.d.items(), key=itemgetter(1), reverse=True)]",
    "self.ok = self.d == self.e or self.d == {} or self.d == {1: 2}",
    "self.e = self.d.copy()",
    "self.e = copy.deepcopy(self.d)",
    "self.d.update(self.e)",
    "self.d.update((key, j) for key in items)",
    "self.d |= {k: j, 1: 5}",
    "self.d |= LIMITS",
    "self.out = list(self.e | self.d)",
    "self.out = sorted(self.d.keys() & self.e.keys())",
    "self.e = {}",
    "self.e = dict(LIMITS)",
]
REBINDING = [
    "self.d = {key: v + 1 for key, v in self.d.items() if v != j}",
    "self.d = dict(sorted(self.d.items())[:3])",
    "self.d = dict.fromkeys(items, j)",
    "self.d = dict(zip(items, range(4)))",
    "before = self.d\nself.d = {k: 1}\nself.n = len(before)",
    "if j == 4: self.d.clear()",
]


def test_a_dict_keeps_cpythons_order():
    fields = "d: B[dict[int, int], 7] = {3: 1}\ne: B[dict[rf.i8, int], 8]"
    assert not run(fields, DICT + REBINDING, module="LIMITS = {2: 20, 0: 5}\n")


def test_an_ordered_dict_moves_its_entries():
    statements = [
        "self.d[k] = j",
        "self.e[k] = j % 2",
        "if k in self.d: self.d.move_to_end(k, last=j > 0)",
        "if len(self.d) > 2: self.out = list(self.d.popitem(last=j > 0))",
        "self.e = OrderedDict(reversed(self.d.items())) if j else OrderedDict(reversed(self.d.items()))",
        "self.ok = self.d == self.e",
        "self.ok = self.d == dict(self.e)",
    ]
    assert not run("d: B[OrderedDict[int, int], 6]\ne: B[dict[int, int], 6] = OrderedDict()", statements)


def test_a_counter_counts_and_combines():
    statements = [
        *["self.c[k] += 1", "self.e[k] += j", "self.c[k] -= j", "self.w[word] += 1"] * 2,
        "self.n = self.c[k] + len(self.c) + self.c.total()",
        "del self.c[k]",
        "self.c.update(items)",
        "self.c.update(self.e)",
        "self.c.subtract(it for it in items if it)",
        "self.c.subtract({k: j})",
        "self.out = [key * 100 + n for key, n in self.c.most_common()]",
        "self.out = [key for key, _ in self.c.most_common(j)]",
        "if self.w: self.name, self.n = self.w.most_common(1)[0]",
        "self.out = list(Counter(items).values())",
        "self.n = Counter(items)[k] + Counter('abca')[word]",
        "self.e = Counter()",
        "self.ok = self.c == self.e or self.e == Counter()",
        *(f"self.out = [key * 1000 + n for key, n in (self.c {op} self.e).items()]" for op in "+-|&"),
        *(f"self.c {op}= self.e" for op in "+-|&"),
        *(f"self.out = [key * 1000 + n for key, n in ({op}self.e).items()]" for op in "+-"),
        "self.c = +self.c",
        "self.out = [self.c <= self.e, self.c < self.c + self.e, self.c >= +self.c, self.c > self.e]",
        "self.c = Counter({key: n % 3 for key, n in self.c.items()})",
    ]
    assert not run("c: B[Counter[int], 6]\ne: B[Counter[int], 6] = Counter()\nw: B[Counter[Word], 6]", statements)


def test_a_defaultdict_makes_its_values():
    fields = """
        sums: B[defaultdict[Word, float], 6] = defaultdict(float)
        ones: B[dict[int, int], 6] = dataclasses.field(default_factory=lambda: defaultdict(lambda: 1))
        lists: B[defaultdict[int, B[list[int], 3]], 6] = defaultdict(list)
        recent: B[defaultdict[int, deque[float]], 6] = defaultdict(lambda: deque(maxlen=2))
        stats: B[defaultdict[int, Stats], 6]
        nested: B[defaultdict[int, B[Counter[Word], 6]], 6] = defaultdict(Counter)
        sets: B[defaultdict[Word, B[set[int], 6]], 6] = defaultdict(set)
    """
    statements = [
        "self.sums[word] += x",
        "self.x = self.sums[word] + self.sums.get('ab', 0.5)",
        "self.words = sorted(self.sums, key=lambda key: self.sums[key])",
        "self.n = self.ones[k]",
        "self.ones = defaultdict(lambda: 1, {k: j})",
        "if len(self.lists[k]) < 3: self.lists[k].append(j)",
        "if not self.lists[k]: self.lists[k] += [j, k]",
        "self.out = list(self.lists.pop(k, []))",
        "self.n = len(self.lists.get(k, []))",
        "window = self.recent[k]\nwindow.append(x)\nself.x = sum(window) / len(window)",
        "s = self.stats[k]\ns.n += 1\ns.top = max(s.top, x)",
        "for s in self.stats.values(): s.n //= 2",
        "self.nested[k][word] += 1",
        "self.sets[word].add(k)\nself.n = len(self.sets[word])",
        "if j == 4: self.sets = defaultdict(set)",
    ]
    assert not run(fields, statements)


def test_records_in_a_dict_are_changed_in_place():
    statements = [
        "s = self.d.get(k)\nif s is None:\n    s = self.d[k] = Stats()\ns.n += j",
        "if k not in self.d:\n    s = Stats(n=j)\n    self.d[k] = s\n    s.top = x",
        "self.d.setdefault(k, Stats(5)).n += 1",
        "if k in self.d:\n    old = self.d[k]\n    self.d[k] = Stats(j)\n    self.n = old.n",
        "if k in self.d:\n    gone = self.d.pop(k)\n    gone.n += 1\n    self.n = gone.n",
        "self.out = [key for key, _ in sorted(self.d.items(), key=lambda it: it[1].n)]",
        "self.q.setdefault(k, deque(maxlen=2)).append(j)",
        "self.ok = self.a == self.b",
        "self.a.d[k % 2] = 1",
        "self.b.d[k % 2] = 1",
        "self.a = Box()",
    ]
    fields = "d: B[dict[int, Stats], 6]\nq: B[dict[int, rf.Fixed[deque[int], 2]], 6]\na: Box\nb: Box"
    assert not run(fields, statements, module="@rf.record\nclass Box:\n    d: B[dict[int, int], 2] = {}\n")


def test_a_set_has_its_algebra():
    statements = [
        *["self.s.add(k)", "self.t.add(k)", "self.t.add(j % 3)", "self.s.discard(k)"] * 2,
        "try: self.s.remove(k)\nexcept KeyError: self.n = -1",
        "self.ok = k in self.s or x in self.t or word in self.s",
        "self.n = len(self.s) + sum(self.s) + max(self.s, default=0) + 10 * sum(1 for it in self.s if it > j)",
        "self.ok = any(it > j for it in self.s) and not all(it for it in self.t)",
        "self.out = sorted(self.s, reverse=True)",
        *(f"self.out = sorted(self.s {op} self.t)" for op in "|&-^"),
        *(f"self.s {op}= self.t" for op in "|&-^"),
        *(f"self.ok = self.s {op} self.t" for op in ("==", "<", "<=", ">", ">=")),
        "self.out = sorted(self.s.union(items, [k]).difference(KNOWN).intersection(range(4)))",
        "self.out = sorted(self.s.symmetric_difference(items) | (KNOWN - self.t))",
        "self.out = [self.s.isdisjoint(items), self.s.issubset(items), self.s.issuperset(it for it in items)]",
        "self.s.update(items)",
        "self.s.difference_update(items)",
        "self.s.intersection_update(items)",
        "self.s.symmetric_difference_update(items)",
        "if j == 4: self.t -= self.t",
        "self.t = {it // 2 for it in self.s}",
        "self.t = set(items)",
        "self.t = {k, 1}",
        "self.t = self.s.copy()",
        "self.t = set()",
    ]
    assert not run("s: B[set[int], 6] = {4, 1}\nt: B[set[rf.i16], 7]", statements, module="KNOWN = frozenset({1, 2})\n")


def test_keys_are_of_many_types():
    fields = """
        pairs: B[set[tuple[Word, bool]], 12]
        colors: B[set[Color], 3]
        floats: B[dict[float, int], 12]
        maybe: B[set[tuple[int | None, int]], 16]
        days: B[Counter[date], 6]
        texts: B[set[Word], 6]
    """
    statements = [
        "self.pairs.add((word, k > 0))",
        "self.pairs.discard((word, j > 0))",
        "self.words = [it for it, _ in sorted(self.pairs)]",
        "self.colors ^= {Color.BLUE if k > 2 else Color.RED if k else Color.GREEN}",
        "self.floats[-x] = j",
        "self.n = self.floats.get(k, 9)",
        "self.maybe ^= {(None if k < 1 else k, j % 2)}",
        "self.days[date(2024, 2, 28) + timedelta(k)] += 1",
        "self.texts ^= {word}",
        "self.ok = word + 'long text' in self.texts or word in self.texts",
    ]
    assert not run(fields, statements)


@pytest.mark.parametrize("declared", ["deque[int] = deque([7], maxlen=4)", "B[deque[int], 40]"])
def test_a_deque_works_at_both_ends(declared):
    statements = [
        *["self.q.append(k)", "self.q.appendleft(j)"] * 2,
        "try: self.n = self.q.pop()\nexcept IndexError: self.n = -1",
        "if self.q: self.n = self.q.popleft()",
        "while len(self.q) > 8 or self.q and self.q[0] < j: self.q.popleft()",
        "self.q.extend(items)",
        "self.q.extendleft(it + 1 for it in items)",
        "self.q += items",
        "self.q.rotate(j * 3)",
        "self.q.rotate()",
        "self.q.reverse()",
        "if len(self.q) < 4: self.q.insert(j, k)",
        "if k in self.q: self.q.remove(k)",
        "if k in self.q: self.n = self.q.index(k) + 10 * self.q.count(k)",
        "if -len(self.q) <= j < len(self.q): self.q[j] += self.q[-1] % 2",
        "if -len(self.q) <= j < len(self.q): del self.q[j]",
        "self.ok = len(self.q) == self.q.maxlen",
        "self.ok = self.q == deque(items) or self.q == items",
        "self.out = list(self.q)[-3:] + sorted(self.q)[:2] + list(deque(self.q, maxlen=2))",
        "other = self.q.copy()\nif other: other.pop()\nself.n = sum(other) - sum(reversed(self.q))",
        "if j == 4: self.q.clear()",
        "self.q = deque((it for it in self.q if it != k), self.q.maxlen)",
        "self.events.append((k, x, word))\nat, self.x, self.name = self.events[0]",
        "self.x = sum(v for at, v, _ in self.events if at > j)",
    ]
    faults = run(f"q: {declared}\nevents: deque[tuple[int, float, Word]] = deque(maxlen=3)", statements)
    assert not faults


def test_variables_hold_containers():
    statements = [
        "seen: B[set[int], 4] = set()\nfor it in items:\n    if it in seen: self.n += 1\n    seen.add(it)",
        "d: B[dict[int, float], 5] = {k: 0.5}\nfor it in items: d[it] = d.get(it, 0) + x\nself.x = max(d.values())",
        "c: B[Counter[int], 4] = Counter()\nfor it in items: c[it % 2] += it\nself.out = list(c.values())",
        (
            "g: B[defaultdict[int, B[list[int], 4]], 2] = defaultdict(list)\n"
            "for it in items: g[it % 2].append(it)\nself.out = [sum(it) for it in g.values()]"
        ),
        "q: deque[int] = deque(maxlen=2)\nfor it in items: q.append(it)\nself.out = list(q)",
        "q = deque(items, maxlen=3)\nq.appendleft(k)\nself.out = list(q)",
        "d = {'a': 0, 'b': 0}\nif word in d: d[word] += k\nself.n = d['a'] - d['b']",
        "d = dict(a=k, ab=j)\nself.n = d.get(word, 9) + len(set(items))",
        "d = {it: it * x for it in items}\nself.x = sum(d.values())",
        "self.n = total(self.kept) + total({k: j})\nself.kept[k] = j",
        "pairs = sorted((it % 2, it) for it in items)\nself.out = [it for _, it in pairs]",
    ]
    assert not run("kept: B[dict[int, int], 6]", statements, module="def total(d):\n    return sum(d.values())\n")


def test_optional_values_are_stored():
    fields = """
        last: float | None
        low: "int | None" = 3
        label: B[str | None, 4] = None
        color: Color | None = None
        stats: Stats | None = None
        some: B[list[int], 4] | None = None
        gaps: deque[float | None] = deque(maxlen=3)
        pair: tuple[int, Word | None] | None = None
        a: Reading
        b: Reading
    """
    statements = [
        "self.last = x if self.last is None else (self.last + x) / 2",
        "self.last = None if k < 1 else k",
        "self.x = self.last or -1.0",
        "try: self.last += 1\nexcept TypeError: self.last = 0.0",
        "self.ok = self.last == x or self.low == self.last",
        "self.low = k if self.low is None else min(self.low, k)",
        "self.low = {1: 5, 2: j}.get(k)",
        "self.label = word or None",
        "if self.label: self.name = self.label + '!'",
        "self.color = Color.BLUE if self.color is None else None",
        "match self.color:\n    case None: self.n = 0\n    case Color.BLUE: self.n = 1",
        "if self.stats is None: self.stats = Stats()\nself.stats.n += k",
        "old = self.stats\nself.stats = None\nself.n = old.n if old else -1",
        "self.some = list(items) if k else None",
        "if self.some is not None and len(self.some) < 3:\n    self.some += [k]\n    self.some.append(j)",
        "self.gaps.append(self.last)",
        "self.x = sum(it for it in list(self.gaps)[1:] if it is not None) + self.gaps.count(None)",
        "self.pair = (k, self.label) if j else None",
        "if self.pair: self.n, self.label = self.pair",
        "self.a = Reading(None if k else 1.0)",
        "self.b.value = self.a.value if j else None\nself.ok = self.a == self.b",
    ]
    assert not run(fields, statements, module="@rf.record\nclass Reading:\n    value: float | None = None\n")


@pytest.mark.parametrize(
    ("fields", "statement"),
    [
        ("d: B[dict[int, int], 3]", "self.d[k] = 1"),
        ("d: B[defaultdict[int, int], 3]", "self.n = self.d[k]"),
        ("d: B[Counter[int], 3]", "self.d.update(items)"),
        ("s: B[set[int], 3]", "self.s.add(k)"),
        ("q: B[deque[int], 3]", "self.q.appendleft(k)"),
        ("q: deque[int] = deque(maxlen=3)", "self.q.insert(0, k)"),
        ("q: B[deque[int], 3] = deque([1])", "self.q.pop()"),
        ("d: B[dict[B[str, 1], int], 6]", "self.d[word] = 1"),
        ("d: B[dict[float, int], 9]", "self.d[x if k else math.nan] = 1"),
        ("d: B[dict[int, int], 6] = {0: 1, 1: 1}", "self.n = self.d[k]"),
        ("d: B[dict[int, int], 6] = {0: 1, 1: 1}", "for key in self.d: self.d[k] = key"),
        ("d: B[dict[int, int], 6] = {0: 1, 1: 1}", "for key, v in self.d.items(): self.d.pop(k, 0)"),
        ("q: deque[int] = deque([1, 2], maxlen=2)", "for it in self.q: it == k and self.q.append(j) is None"),
        ("d: B[defaultdict[int, B[deque[int], 40]], 6]", "self.d[0].append(1)\nfor it in self.d[0]: self.d[k].clear()"),
        ("v: int | None = 1", "self.n, self.v = self.v + 1, k or None"),
    ],
)
def test_a_full_container_and_each_error_of_cpython_fault_at_their_line(fields, statement):
    assert {fault for fault, _ in run(fields, [statement])} == {"out_of_bounds"}


SHARING = [
    "self.e = self.d\nself.d[k] = 1",
    "d = {k: j}\nself.d = d\nself.d[k] = 7\nself.n = d[k]",
    "d: B[dict[int, int], 4] = {}\nself.d = d\nd[k] = 1",
    "self.d = LIMITS\nself.d[k] = 1",
    "self.d, self.e = [{}] * 2\nself.d[k] = 1",
    "s = Stats()\nself.r[k] = s\nself.r[j] = s\ns.n += 1",
    "s = Stats()\nfor it in items: self.r[it] = s\nself.r[k].n += 1",
    "self.r = dict.fromkeys(items, Stats())\nself.r[k].n += 1",
    "other = self.r.copy()\nother[k].n += 1",
    "old = self.r[k]\ndel self.r[j]\nold.n += 1",
    "self.l[k] = self.out\nself.l[k].append(1)",
    "self.out = self.l[k]\nself.l[k].append(1)",
    "self.o = self.r[k]\nself.o.n += 1",
]


@pytest.mark.parametrize("statement", SHARING)
def test_a_change_of_what_cpython_shares_is_refused(statement):
    fields = """
        d: B[dict[int, int], 6]
        e: B[dict[int, int], 8]
        r: B[dict[int, Stats], 6]
        l: B[dict[int, B[list[int], 40]], 2]
        o: Stats | None
    """
    with pytest.raises(rf.CompileError, match="copy"):
        rf.build(load(source(fields, [statement], "LIMITS = {1: 2}\n"))["Actor"])


SHARED_FIELDS = """
    d: B[dict[int, Stats], 6] = {0: Stats(), 1: Stats()}
    e: B[dict[int, Stats], 7] = {0: Stats(), 1: Stats()}
    l: B[defaultdict[int, B[list[int], 40]], 2] = defaultdict(list)
    q: deque[Stats] = deque([Stats()], maxlen=2)
    o: Stats | None = Stats()
    t: tuple[int, Stats]
    some: B[list[int], 40] | None = []
"""
# Each of these words stands for one of its choices.
CHOICES = {
    "RECORD": ["r", "r", "Stats(k)", "DICT[KEY]", "self.q[-1]", "self.o", "self.t[1]", "DICT.setdefault(KEY, Stats())"],
    "DICT": ["self.d", "self.d", "self.e", "d"],
    "LIST": ["v", "self.l[KEY]", "self.some", "self.out", "self.l.get(KEY, [])"],
    "KEY": ["k % 2", "j % 2", "0"],
}
SHARING_STEPS = [
    *["RECORD.n += 1", "self.n = self.n % 999 * 3 + RECORD.n", "r = RECORD", "LIST.append(k)", "self.x += len(LIST)"]
    * 3,
    *(f"{it} = RECORD" for it in ("DICT[KEY]", "r = DICT[KEY]", "self.o", "self.q[0]")),
    *(f"{it} = LIST" for it in ("v", "self.l[KEY]", "self.some", "self.out")),
    *(f"{it} = {of}" for it in ("d", "self.d", "self.e") for of in ("DICT", "DICT.copy()", "{0: Stats(), 1: RECORD}")),
    "self.t = (k, RECORD)",
    "self.q.append(RECORD)",
    "self.q.rotate()",
    "r = self.d.pop(0); self.d[0] = Stats()",
    "self.l[KEY] = []",
    "self.some = []",
    "self.d.update(DICT)",
]


def sharing_program(rng):
    def step():
        text = rng.choice(["", "", "", "if j > 0: ", "for _ in items: "]) + rng.choice(SHARING_STEPS)
        while re.search("|".join(CHOICES), text):
            text = re.sub("|".join(CHOICES), lambda it: rng.choice(CHOICES[it[0]]), text)
        return text

    start = "r, d, v = Stats(), self.e, self.l[1]\n"
    return [start + "\n".join(step() for _ in range(rng.randint(1, 4))) for _ in range(2)]


def test_seeded_programs_that_share_objects_agree_with_cpython_or_are_refused():
    accepted, programs = 0, int(os.environ.get("RINGFLEET_PROGRAMS", "3000")) // 20
    for seed in range(SEED * programs, (SEED + 1) * programs):
        rng = random.Random(seed)
        statements = sharing_program(rng)
        try:
            twins = Twins(source(SHARED_FIELDS, statements))
        except rf.CompileError:
            continue
        accepted += 1
        for _ in range(8):
            twins.send("Input", *message(rng, statements, small))
    assert accepted > programs // 4


@pytest.mark.parametrize(
    "statement",
    [
        "for it in self.s: self.n = it",
        "self.out = list(self.s)",
        "self.out = [it for it in self.s]",
        "self.n = next(iter(self.s))",
        "self.n = self.s.pop()",
        "self.n = max(self.s, key=abs)",
        "self.x = sum(it / 3 for it in self.s)",
        "self.x = sum(self.s, 0.1)",
        "self.n = sum(self.out.pop() * it for it in self.s)",
        "self.ok = any((last := it) > k for it in self.s)",
        "self.out = list(dict.fromkeys(self.s))",
        "self.out = list(Counter(self.s))",
        "self.n, j = self.s",
        "self.out.extend(self.s)",
        "self.s.update(it + 1 for it in self.s)",
    ],
)
def test_what_would_show_the_order_of_a_set_is_refused(statement):
    with pytest.raises(rf.CompileError, match="a set's order"):
        rf.build(load(source("s: B[set[int], 6]", [statement]))["Actor"])


PROFILE = """
from collections import Counter, defaultdict, deque
from datetime import date, datetime, timedelta
B, Shop = rf.Bounded, rf.Bounded[str, 8]

class Kind(enum.Enum):
    CARD = "card"
    CASH = "cash"

@rf.message
class Visit:
    shop: Shop
    at: datetime
    cents: float | None = None
    kind: Kind | None = None
    tags: B[set[Shop], 3] = set()

@rf.message
class Seen:
    shops: B[Counter[Shop], 8]
    gap: timedelta | None
    recent: rf.Fixed[deque[tuple[date, float | None]], 2]

@rf.message
class Hello:
    pass

@rf.actor("profile")
class Profile:
    shops: B[Counter[Shop], SIZE]
    spent: B[defaultdict[Shop, float], SIZE] = defaultdict(float)
    tags: B[set[Shop], SIZE]
    kinds: deque[Kind | None] = deque(maxlen=SIZE)
    recent: deque[tuple[date, float | None]] = deque(maxlen=2)
    last: datetime | None = None
    distinct: int
    greeted: int

    def on_visit(self, m: Visit, ctx: rf.Ctx):
        shop = m.shop.strip().lower()
        self.shops[shop] += 1
        self.spent[shop] += m.cents or 0.0
        self.tags |= m.tags
        self.kinds.append(m.kind)
        self.recent.append((m.at.date(), m.cents))
        ctx.reply(Seen(self.shops, None if self.last is None else m.at - self.last, self.recent))
        ctx.tell(Profile, shop, Hello())
        self.last = m.at

    def on_hello(self, m: Hello):
        self.greeted += 1
"""
NOON = datetime(2024, 2, 29, 12, tzinfo=timezone(timedelta(hours=-5)))


def visits(names):
    visit, kind = names["Visit"], names["Kind"]
    return [
        visit(" Bakery", NOON, 2.5, kind.CASH, {"food", "b"}),
        visit("zoo", NOON + timedelta(hours=13)),
        visit("BAKERY", NOON + timedelta(days=1, microseconds=1), 1.0, tags={"b"}),
        visit("alps", NOON + timedelta(days=2), 4.0, kind.CARD, {"snow"}),
    ]


def test_fields_and_messages_reach_a_cluster_and_come_back_in_their_own_form():
    small, large = (load(PROFILE, SIZE=it) for it in (2, 4))
    runtime = rf.testing.Runtime(large["Profile"])
    expected = [runtime.ask("profile", 7, it) for it in visits(large)]
    with rf.connect("dev", timeout=60) as cluster:
        cluster.deploy(small["Profile"], shards=1)
        for sent, seen in zip(visits(large)[:2], expected, strict=False):
            assert cluster.ask("profile", 7, sent, reply=large["Seen"]) == seen
        cluster.deploy(large["Profile"])
        for sent, seen in zip(visits(large)[2:], expected[2:], strict=True):
            assert repr(cluster.ask("profile", 7, sent, reply=large["Seen"])) == repr(seen)
        state = cluster.state("profile", 7)
        assert state.to(large["Profile"]) == runtime.state("profile", 7)
        assert list(state["shops"].items()) == [("bakery", 2), ("zoo", 1), ("alps", 1)]
        assert state["tags"] == {"b", "food", "snow"}
        assert state["kinds"] == ["CASH", None, None, "CARD"]
        assert state["recent"] == [(date(2024, 3, 1), 1.0), (date(2024, 3, 2), 4.0)]
        assert state["last"].isoformat() == "2024-03-02T12:00:00-05:00"
        with pytest.raises(KeyError):
            state["shop"]
        # The greeting went to the actor that a client knows by the same text.
        assert cluster.ask("profile", "zoo", visits(large)[0], reply=large["Seen"]).gap is None
        assert cluster.state("profile", "zoo")["greeted"] == runtime.state("profile", "zoo").greeted == 1
        with pytest.raises(rf.RefusedError, match="would be lost"):
            cluster.deploy(small["Profile"])
        as_list = PROFILE.replace("tags: B[set[Shop], SIZE]", "tags: B[list[Shop], SIZE]").replace("|= m.tags", "= []")
        with pytest.raises(rf.RefusedError, match="`tags` would be lost"):
            cluster.deploy(load(as_list, SIZE=4)["Profile"])


def test_the_stored_layouts_stay_as_documented():
    names = load(PROFILE, SIZE=2)
    visit, seen = record_type(names["Visit"]), record_type(names["Seen"])
    assert list(visit.fields["at"].fields) == ["utc_us", "offset_s", "is_naive"]
    assert list(visit.fields["cents"].fields) == ["some", "is_some"]
    assert list(visit.fields["tags"].fields) == ["set_members"]
    assert list(seen.fields["shops"].fields["dict_entries"].element.fields) == ["key", "value"]
    assert list(seen.fields["gap"].inner.fields) == ["timedelta_us"]
    pair = seen.fields["recent"].element
    assert (list(pair.fields), list(pair.fields["tuple_0"].fields)) == (["tuple_0", "tuple_1"], ["date_days"])
    early = datetime(1970, 1, 1, 1, 0, 0, 5, timezone(timedelta(hours=1)))
    assert encode(visit.fields["at"], early).hex(" ", 4) == "05000000 00000000 100e0000 00000000"
    assert encode(visit.fields["cents"], 1.0).hex(" ", 4) == "00000000 0000f03f 01000000 00000000"
    assert encode(visit.fields["cents"], None) == bytes(16)
    assert encode(visit.fields["tags"], {"b", "a"}) == b"\2\0" + b"\1\0a" + bytes(7) + b"\1\0b" + bytes(17)


def test_a_message_that_no_python_object_gives_faults():
    twins = Twins(
        PROFILE.replace("SIZE", "4").replace("class Profile", "class Actor").replace("tell(Profile", "tell(Actor")
    )
    cls = twins.names["Visit"]
    ty, good = record_type(cls), encode(record_type(cls), cls("a", NOON, tags={"x", "y"}))
    at = ty.offset("at")
    payloads = [good, good.replace(b"y", b"x"), good[:at] + (2**62).to_bytes(8, "little") + good[at + 8 :]]
    faults = [twins.machine.handle(twins.state, 7, kind_of(cls), it)[1] for it in payloads]
    assert [it and it[0] for it in faults] == [None, "out_of_bounds", "overflow"]


def test_a_field_checks_its_container_in_cpython_and_copies_are_ordinary():
    names = load(PROFILE, SIZE=2)
    first, second = names["Profile"](), names["Profile"]()
    first.shops.update(["a", "b", "a"])
    first.spent["a"] += 1
    assert (second.shops, second.spent) == (Counter(), {})
    with pytest.raises(OverflowError, match=r"Profile.shops: rf.Bounded\[Counter.*cannot have 3 elements"):
        first.shops["c"] += 1
    with pytest.raises(TypeError, match="Profile.tags holds"):
        first.tags.add(5)
    with pytest.raises(TypeError, match=r"make the value with `deque\(maxlen=2\)`"):
        first.recent = deque()
    with pytest.raises(TypeError, match=r"make the value with `defaultdict\(float\)`"):
        first.spent = OrderedDict()
    for make in (copy.copy, copy.deepcopy, lambda it: it.copy(), lambda it: pickle.loads(pickle.dumps(it))):
        copies = [make(it) for it in (first.shops, first.spent, first.tags, first.recent)]
        assert [type(it) for it in copies] == [Counter, defaultdict, set, deque]
    assert copy.deepcopy(first) == first and "Counter({'a': 2, 'b': 1})" in repr(first)


def test_text_is_an_item_of_a_sketch():
    fields = "shops: rf.Distinct = rf.Distinct(16)\ntop: rf.Top = rf.Top(3)\nsums: rf.Map = rf.Map(6)\nkey: rf.u64"
    statements = [
        "self.shops.add(word)\nself.x = self.shops.estimate()",
        "self.top.add(word, 2)\nself.key = self.top.key()",
        "self.top.add('ab')\nself.n = self.top.estimate(word)",
        "self.sums.add(word, x)\nself.x = self.sums.lookup('é')",
    ]
    assert not run(fields, statements)
    top = rf.Top(2)
    top.add("alice")
    assert top.key() == text_hash("alice") == 5803779529149266183
