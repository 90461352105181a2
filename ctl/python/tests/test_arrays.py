"""NumPy's arrays, in fields and variables, give NumPy's bits, or are refused."""

import math
import random
import textwrap

import numpy as np
import pytest
import ringfleet as rf
from oracle import Twins, load
from ringfleet._actors.decorators import kind_of
from ringfleet._layouts.checks import from_fields, to_fields
from ringfleet._layouts.types import encode, record_type

pytestmark = pytest.mark.filterwarnings("ignore::RuntimeWarning")

ACTOR = """
from collections import deque
import numpy as np
import numpy.typing as npt

WEIGHTS, STEP = np.array([0.5, -0.25, 2.0]), np.array([[1.0, 0.5], [0.0, 1.0]])
Three = rf.Fixed[np.ndarray, 3]

@rf.record
class Layer:
    w: np.ndarray = np.ones(3)

@rf.message
class Input:
    i: int
    x: float
    v: Three
    items: rf.Bounded[list[float], 4]

@rf.actor("arrays")
class Actor:
    n: int
    x: float
    a: Three
    b: Three
    some: rf.Bounded[np.ndarray, 40]
    counts: rf.Fixed[npt.NDArray[np.int64], 3]
    layer: Layer
    last: Three | None = None
    square: np.ndarray = np.eye(2)
    rows: rf.Bounded[np.ndarray, 8] = np.empty((0, 3))
    window: deque[Three] = deque(maxlen=2)

    def on_input(self, m: Input):
"""
# Sums of their products are exact, so they do not depend on the order of a dot product.
MESSAGES = [
    (1, 0.5, [1.0, 2.0, 4.0], [3.0]),
    (0, 0.0, [0.0, -1.5, 0.25], []),
    (-3, -2.75, [3.0, 3.0, -8.0], [2.0, 0.5, 0.75]),
    (2, 96.0, [0.5, 0.125, 7.0], [0.5, 0.5]),
    (5, 0.25, [-1.0, 6.0, 2.0], [16.0, 1.0, -16.0, 1.0]),
]


def source(body):
    return ACTOR + textwrap.indent(body, " " * 8) + "\n"


def faults(body):
    twins = Twins(source(body))
    return [twins.send("Input", *it) for it in MESSAGES]


ACCEPTED = [
    # Operators
    "self.a += 0.1 * m.v - WEIGHTS / 3\nself.b = -self.a * [1, 2, m.i] + abs(m.v) ** 2 // 3 % 5\nself.layer.w *= m.x",
    "self.a = m.x / m.v\nself.b = np.where(m.v > 0, np.sqrt(m.v), np.log(m.v * 0)) + np.exp(m.v * 0)",
    "self.counts += (m.v > 0) & ~(m.v == m.x) | (m.x != WEIGHTS)\nself.counts = self.counts * m.i // 2 + np.arange(3)",
    "v = self.a\nv += m.v\nv[0] = m.i\nself.b = v.copy()\nv = v + 1\nv[1] = 9\nself.x = v[1] + self.a[1]",
    "v = np.zeros(3)\nfor k in m.items:\n    v = v * 0.9 + k\nself.a = v",
    "self.last = m.v.copy() if self.last is None else 0.9 * self.last + m.v\nself.last += 1",
    "self.a = np.clip(m.v, 0.1, m.x) + np.maximum(m.v, 1) + np.sign(m.v) + np.square(m.v).clip(None, 5)",
    "self.a = np.round(m.v / 7, 2) + np.floor(m.v) + np.ceil(m.v) + np.divide(m.i, WEIGHTS) + np.isnan(m.v)",
    "try:\n    self.some = np.array(m.items) + m.v\nexcept ValueError:\n    self.n += 1",
    "try:\n    self.a[:] = m.items\n    self.b += m.items\nexcept ValueError:\n    self.n += 1",
    # Indices
    "try:\n    self.a[m.i] += m.x\n    self.square[m.i, -1] -= 1\nexcept IndexError:\n    self.n += 1",
    "self.a[:-1] = self.a[1:]\nself.a[-1] = m.x\nself.b[m.i :] += 1\nself.b[::-1] = self.b\nself.b[::2] *= 2",
    "self.a += m.v\nself.a[self.a < 0] = 0.5\nself.some = m.v[m.v > m.x]\nself.b = m.v[[2, 0, -1]]",
    "self.some = np.append(self.some, m.v)[-7:]\nself.some = self.some[1:]\nself.some[0] += sum(WEIGHTS[: m.i])",
    "row = self.square[0]\nself.square[0] = m.v[:2]\nself.square[:, 1] += m.x\nrow[0] += 1\nself.x = row[1]",
    # Shapes
    "self.some = np.concatenate((np.diff(m.v), [m.i], m.items, np.cumsum(m.v), np.sort(m.v), np.roll(m.v, m.i)))",
    "try:\n    self.some = np.insert(self.some, m.i - 1, m.x)\n    self.some = np.delete(self.some, 2)\nexcept IndexError:\n    self.n += 1",
    "self.rows = np.insert(self.rows, 0, m.v, 0)\nself.a = self.rows.mean(axis=0)\nself.some = self.rows.max(axis=1)",
    "self.rows = np.append(self.rows, [m.v], axis=0)\nself.some = self.rows.flatten() + self.rows[0:1].sum()\nself.n = self.rows.size + self.rows.shape[0]",
    "self.window.append(m.v.copy())\nself.a = np.mean(self.window, axis=0)\nself.x = np.array(self.window)[:, 1].sum()",
    "self.a = np.full(3, m.x) + np.ones_like(m.v) + np.zeros(3, dtype=int)\nself.counts = (m.v * 1.5).astype(int)\nself.b.fill(m.i)",
    "self.a += m.v\nself.a.sort()\nself.n = np.searchsorted(self.a, m.x) + 4 * np.searchsorted(self.a, 0.5, side='right')",
    "self.n = isinstance(m.v, np.ndarray) + 2 * isinstance(m.v, list) + 4 * np.isscalar(m.x) + 8 * (0.25 in m.v)\nself.x = round(m.v.tolist()[0], 1)",
    "v = copy.deepcopy(self.layer)\nv.w[0] = m.x\nself.a = copy.copy(v.w)\nself.b = np.asarray(m.v, dtype=np.float64).ravel() + self.layer.w",
    # Products
    "self.x = np.dot(WEIGHTS, m.v) + m.v @ [1, 2, m.i] + np.linalg.norm(m.v)\nself.n = self.counts.dot(np.arange(3))",
    "self.square = STEP @ self.square @ STEP.T + np.outer(m.v[:2], m.v[1:])\nself.a[:2] = self.square @ m.v[1:] + m.v[:2] @ STEP",
    "h = m.v[:2].reshape(-1, 1)\nself.x = (h.T @ STEP @ h).item()\nself.square = np.eye(2) - h @ h.T",
    # Reductions
    "low, high = np.percentile(m.v, [25, 75])\nself.x = high - low + np.ones(2, 'float64').sum()",
    "self.x = m.v.min() + np.max(m.v) * np.ptp(m.v)\nself.n = m.v.argmax() + 3 * np.argmin(m.v) + 9 * np.sum([m.i, 2]) + (m.v > 0).sum()",
    "self.n = np.all(m.v) + 2 * (m.v > 5).any() + 4 * np.count_nonzero(m.v)\nself.x = np.nanmean(m.x / m.v)",
    "try:\n    self.x = np.max(m.items)\n    self.x += np.average(m.v, weights=[1, m.i, 2])\nexcept (ValueError, ZeroDivisionError):\n    self.n += 1",
]


@pytest.mark.parametrize("body", ACCEPTED)
def test_arrays_give_numpys_result(body):
    assert not any(faults(body))


def test_order_statistics_and_strided_sums_have_numpys_bits():
    twins = Twins(
        "import numpy as np\n@rf.message\nclass Input:\n    v: float\n    q: float\n@rf.actor('f')\nclass Actor:\n"
        "    a: rf.Bounded[np.ndarray, 40]\n    out: tuple[float, float, float, float]\n"
        "    def on_input(self, m: Input):\n        self.a = a = np.append(self.a, m.v)[-40:]\n"
        "        self.out = np.median(a), np.percentile(a, m.q), a[::-1].sum(), np.round(m.v, 3)\n"
    )
    rng = random.Random(0)
    values = [*(rng.gauss(0, 1e3) for _ in range(100)), math.nan]
    assert not any(twins.send("Input", it, rng.choice([0, 50, 95, 100, rng.uniform(0, 100)])) for it in values)


def test_a_dot_product_adds_in_the_order_of_its_indices():
    twins = Twins(source("self.x = m.v @ np.ones(3)"))
    ty, message = record_type(twins.names["Input"]), twins.names["Input"](0, 0.0, [1e16, 1.0, -1e16], [])
    state, fault = twins.machine.handle(twins.state, 7, kind_of(ty.cls), encode(ty, message))
    assert (state, fault) == (twins.state, None)


@pytest.mark.parametrize(
    "body",
    [
        "v = self.a[1:]\nv[0] = 1.0",
        "v = self.a[1:]\nself.a[1] = 1.0\nself.x = v[0]",
        "v = self.square.T\nself.square[0, 1] = 1.0\nself.x = v[1, 0]",
        "v = self.a.ravel()\nv += 1",
        "v = np.zeros(3)\nw = v[1:]\nself.some = v\nself.some[1] = 5.0\nself.x = w[0]",
        "v = np.zeros(3)\nself.a = v\nv[0] = 1.0",
        "v = self.a[::-1]\nself.a = v\nself.a[0] = 1.0\nself.x = v[0]",
        "self.b = self.a\nself.a += 1",
        "self.some = self.a\nself.some[0] = 1.0",
        "self.b = np.asarray(self.a)\nself.a[0] = 1.0",
        "self.a = self.b = m.v + 1\nself.a[0] = 1.0",
        "self.window.append(self.a)\nself.a += 1",
        "self.a = self.rows[0]\nself.rows[0, 0] = 1.0",
        "self.a = WEIGHTS\nself.a += 1",
        "self.some = self.a[1:]",
        "m.v[0] = 1.0",
        "self.x = np.ptp(m.v > 0)",
        "self.a = np.zeros(3, 'int' if m.i else 'float')",
        "self.counts += m.v",
        "self.a = np.arange(3)",
        "self.a = [1.0, 2.0, 3.0]",
        "v = [1.0]\nv += m.v",
        "self.n = self.layer == Layer()",
        "self.n = 0 < m.v < 1",
        "self.a = np.array([max(m.x, 0), 1, 2])",
        "self.a = np.zeros(3, np.float32) + 1",
    ],
)
def test_what_could_differ_from_numpy_is_refused(body):
    with pytest.raises(rf.CompileError):
        rf.build(load(source(body))["Actor"])


@pytest.mark.parametrize(
    ("body", "fault"),
    [
        ("self.counts = (self.counts + 2**62) * 4", "overflow"),
        ("self.counts //= 0", "divide_by_zero"),
        ("self.x = np.sum([k for k in range(3) if k > m.i + 9])", "out_of_bounds"),
    ],
)
def test_where_numpy_wraps_or_changes_the_dtype_is_a_fault(body, fault):
    with pytest.raises(AssertionError, match=rf"\('{fault}', \d+\), CPython at None"):
        Twins(source(f"try:\n    {body}\nexcept Exception:\n    pass")).send("Input", *MESSAGES[0])


def test_an_array_that_outgrows_its_field_is_a_fault():
    assert faults("self.some = np.append(self.some, np.ones(15))") == [None, None, "out_of_bounds", None, None]


def test_a_field_checks_its_array_and_clients_get_lists():
    names = load(source("pass"))
    first, second = names["Actor"](), names["Actor"]()
    first.square[0, 0] = 5
    assert second.square[0, 0] == 1 and second.counts.dtype == np.int64 and second.rows.shape == (0, 3)
    for name, value, error in [
        ("a", np.zeros(4), OverflowError),
        ("counts", [0.5] * 3, TypeError),
        ("a", 1, TypeError),
    ]:
        with pytest.raises(error, match=f"Actor.{name}"):
            setattr(first, name, value)
    ty = record_type(names["Input"])
    fields = to_fields(ty, names["Input"](*MESSAGES[0]))
    assert fields["v"] == [1.0, 2.0, 4.0] and type(fields["v"][0]) is float
    assert type(from_fields(ty, fields).v) is np.ndarray


FILTER = """
import statistics
import numpy as np

@rf.message
class Sample:
    x: rf.Fixed[np.ndarray, 2]

@rf.actor("array-filter")
class Filter:
    moments: np.ndarray = np.eye(2)
    recent: rf.Bounded[np.ndarray, 3]
    mean: float
    code: int = 3

    def on_sample(self, m: Sample, ctx: rf.Ctx):
        self.moments += np.outer(m.x, m.x)
        self.recent = np.append(self.recent, m.x)[-3:]
        if len(self.recent) > 2 and (m.x > 0).any() or not self.mean:
            self.mean = statistics.mean(self.recent)
        self.code = pow(self.code, 65537, 2**61 - 1)
        ctx.reply(Sample(self.moments @ m.x))
"""


def test_arrays_reach_a_cluster_and_come_back():
    names = load(FILTER)
    runtime = rf.testing.Runtime(names["Filter"])
    with rf.connect("dev", timeout=60) as cluster:
        cluster.deploy(names["Filter"], shards=1)
        for sent in map(names["Sample"], ([1.0, 0.5], np.array([-2.0, 0.25]), [-1, -3])):
            reply = cluster.ask("array-filter", 7, sent, reply=names["Sample"])
            assert reply.x.tolist() == runtime.ask("array-filter", 7, sent).x.tolist()
        state = cluster.state("array-filter", 7)
        assert repr(state.to(names["Filter"])) == repr(runtime.state("array-filter", 7))
        assert state["recent"] == [0.25, -1.0, -3.0]
