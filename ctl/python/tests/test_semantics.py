"""A handler gives CPython's result, or faults, or is refused."""

import collections
import itertools
import math
import os
import random
import struct

import generated
import pytest
import ringfleet as rf
from generated import FLOATS, INTS, UNSIGNED
from oracle import Twins, ulps
from ringfleet._actors.decorators import kind_of

SEED = int(os.environ.get("RINGFLEET_SEED", "0"))
PROGRAMS = int(os.environ.get("RINGFLEET_PROGRAMS", "3000"))
OPERANDS = {
    "int": INTS,
    "rf.u64": UNSIGNED,
    "float": FLOATS,
    "rf.i8": [-128, -3, -1, 0, 1, 2, 64, 127],
    "bool": [False, True],
}


def test_generated_programs_agree_with_cpython():
    outcomes = collections.Counter()
    for seed in range(SEED * PROGRAMS, (SEED + 1) * PROGRAMS):
        try:
            twins = Twins(generated.program(seed))
        except rf.CompileError as error:
            # Only sharing may be refused.
            assert "deepcopy" in str(error), f"seed {seed}: {error}"
            outcomes["refused"] += 1
            continue
        rng = random.Random(seed)
        for _ in range(8):
            key = rng.choice(UNSIGNED) if rng.random() < 0.2 else 7
            outcomes[twins.send("Input", *generated.message(rng), key=key) or "ended"] += 1
    print(f"RINGFLEET_SEED={SEED}: {dict(outcomes)}")
    assert outcomes["refused"] < 0.15 * PROGRAMS
    assert outcomes["ended"] > 0.7 * 8 * PROGRAMS


def calculator(expression, *types):
    """The result keeps its type: a float goes to `x`, and an integer to `low` and `is_negative`."""
    fields = "".join(f"    {name}: {ty}\n" for name, ty in zip("ab", types, strict=False))
    return Twins(f"""
@rf.message
class Input:
{fields}
@rf.actor("calculator")
class Actor:
    x: float
    low: rf.u64
    is_negative: bool
    def on_input(self, m: Input):
        result = {expression.replace("A", "m.a").replace("B", "m.b")}
        self.x, self.is_negative = float(result), result < 0
        if -2**63 <= result < 2**64:
            self.low = int(result % 2**32) + (result == result + 1)
""")


BINARY = [
    "A + B",
    "A - B",
    "A * B",
    "A / B",
    "A // B",
    "A % B",
    "A ** B",
    "min(A, B)",
    "max(A, B)",
    "A and B",
    "A or B",
]
BINARY += ["A < B", "A <= B", "A == B", "A > B", "divmod(A, B)[1]", "math.fmod(A, B)"]
OF_INTEGERS = ["A << B", "A >> B", "A & B", "A | B", "A ^ B", "round(A, B % 25 - 21)"]
UNARY = [
    "-A",
    "+A",
    "abs(A)",
    "not A",
    "round(A)",
    "int(A)",
    "float(A)",
    "math.floor(A)",
    "math.ceil(A)",
    "math.sqrt(A)",
]
UNARY += ["A ** 2", "A ** 3", "A ** -1", "2 ** A", "A // 8", "A % 8", "A // -3", "A % -1", "A // -1", "1 / A", "A / 10"]
UNARY += ["A < 2**53 + 1", "A == 2**63", "A > 1e19", "A >= 9007199254740992.0", "A < 10**30", "A * 0", "0 - A", "1 * A"]


@pytest.mark.parametrize("expression", BINARY + OF_INTEGERS)
def test_binary_operators_on_extreme_operands(expression):
    for types in itertools.product([it for it in OPERANDS if it != "float" or expression in BINARY], repeat=2):
        twins = calculator(expression, *types)
        faults = [twins.send("Input", *operands) for operands in itertools.product(*(OPERANDS[it] for it in types))]
        assert None in faults


@pytest.mark.parametrize("expression", UNARY)
def test_unary_operators_on_extreme_operands(expression):
    for ty, operands in OPERANDS.items():
        twins = calculator(expression, ty)
        assert None in [twins.send("Input", it) for it in operands]


@pytest.mark.parametrize(
    "expression", ["A % 10", "A // 3", "A >> 1", "A ^ B", "A - B", "A / 3", "(A * B + 1) % 2**64", "max(A, B)"]
)
def test_keys_and_random_numbers_do_not_overflow_at_63_bits(expression):
    twins = calculator(expression, "rf.u64", "rf.u64")
    assert [twins.send("Input", a, b) for a, b in [(2**64 - 2, 2**63), (2**63, 2**63 + 5), (2**63 + 1, 1)]] == [
        None
    ] * 3


def test_rounding_to_digits_and_dividing_large_integers_are_exact():
    rng, rounding, dividing = (
        random.Random(SEED),
        calculator("round(A, B)", "float", "int"),
        calculator("A / B", "int", "rf.u64"),
    )
    for _ in range(5000):
        digits = rng.randint(-22, 22)
        tie = (rng.randrange(10 ** rng.randint(1, 17)) + 0.5) / 10.0**digits
        for x in (
            tie,
            math.nextafter(tie, 0),
            -math.nextafter(tie, math.inf),
            rng.random() * 10 ** rng.randint(-25, 40),
        ):
            assert rounding.send("Input", x, digits) is None
        assert dividing.send("Input", rng.getrandbits(64) - 2**63, rng.getrandbits(rng.randint(1, 64)) or 1) is None


@pytest.mark.parametrize("function", ["exp", "log", "log2", "log10", "log1p", "sin", "cos", "pow"])
def test_transcendental_functions_raise_alike_and_differ_in_their_last_bits(function):
    second = [-1.7] * (function == "pow")
    twins, rng = calculator(f"math.{function}(A{', -1.7' * len(second)})", "float"), random.Random(SEED)
    for x in [*FLOATS, 1000.0, 8.0, *(rng.uniform(-1, 1) * 10 ** rng.randint(-9, 3) for _ in range(2000))]:
        state, fault = twins.machine.handle(twins.state, 0, kind_of(twins.names["Input"]), struct.pack("<d", x))
        try:
            expected = getattr(math, function)(x, *second)
        except (ValueError, OverflowError):
            assert fault, x
            continue
        found = struct.unpack_from("<d", state)[0]
        assert not fault and (
            math.isnan(found)
            if math.isnan(expected)
            else ulps(found, expected) <= 4 * (expected % 1 != 0 or expected > 1e9)
        ), x


def test_insert_faults_at_an_index_that_cpython_cannot_hold():
    lines = ["@rf.message", "class Input:", "    u: rf.u64", '@rf.actor("a")', "class Actor:"]
    lines += [
        "    items: rf.Bounded[list[int], 4]",
        "    def on_input(self, m: Input):",
        "        self.items.insert(m.u, 1)",
    ]
    twins = Twins("\n".join(lines) + "\n")
    assert [twins.send("Input", at) for at in (2**63 - 1, 2**63)] == [None, "overflow"]
