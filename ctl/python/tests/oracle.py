"""Runs one actor class compiled, in CPython, and there again without its decorators.

All three must give the same state. A fault is allowed where the decorated class raises, or a value overflows.
"""

import ast
import itertools
import linecache
import operator
import struct
import traceback
from fractions import Fraction

import ringfleet as rf
from plain import Plain
from ringfleet import _native
from ringfleet._actors.decorators import kind_of
from ringfleet._actors.handlers import handlers
from ringfleet._layouts.types import encode, record_type

HEADER = "import copy, dataclasses, enum, math\nimport ringfleet as rf\n"
NUMBERS = itertools.count()
OPERATORS = {
    "Add": operator.add,
    "Sub": operator.sub,
    "Mult": operator.mul,
    "Div": operator.truediv,
    "FloorDiv": operator.floordiv,
    "Mod": operator.mod,
    "Pow": operator.pow,
    "LShift": operator.lshift,
    "RShift": operator.rshift,
    "BitAnd": operator.and_,
    "BitOr": operator.or_,
    "BitXor": operator.xor,
    "MatMult": operator.matmul,
}


def load(source, transform=lambda tree: tree, **names):
    """The variables of a module with this text, as a notebook cell makes one."""
    file, text = f"<cell {next(NUMBERS)}>", HEADER + source
    linecache.cache[file] = (len(text), None, text.splitlines(keepends=True), file)
    names["__name__"] = "__main__"
    exec(compile(ast.fix_missing_locations(transform(ast.parse(text))), file, "exec"), names)  # noqa: S102
    return names


class Watched(ast.NodeTransformer):
    """Passes every result that is computed to `watch`."""

    def visit_BinOp(self, node):
        self.generic_visit(node)
        operands = [ast.Constant(type(node.op).__name__), node.left, node.right]
        return ast.copy_location(ast.Call(ast.Name("operate", ast.Load()), operands, []), node)

    def watched(self, node):
        return ast.copy_location(ast.Call(ast.Name("watch", ast.Load()), [self.generic_visit(node)], []), node)

    visit_Call = visit_UnaryOp = watched

    def visit_AugAssign(self, node):
        read = ast.parse(ast.unparse(node.target), mode="eval").body
        self.generic_visit(node)
        # A call in the target must not run twice. Its field raises by itself.
        if any(isinstance(it, ast.Call) for it in ast.walk(read)):
            return node
        return [node, ast.copy_location(ast.Expr(ast.Call(ast.Name("watch", ast.Load()), [read], [])), node)]


class Ctx:
    def __init__(self, key):
        self.key = lambda: key


class Twins:
    """An actor of the class `Actor` in this source, in both forms."""

    def __init__(self, source):
        self.source, self.names = source, load(source)
        self.package = rf.build(self.names["Actor"])
        self.machine = _native.Interpreter(self.package)
        self.may_overflow = self.is_inexact = False
        self.watched = load(source, Watched().visit, operate=self.operate, watch=self.watch)
        self.plain = Plain(load(source))
        self.restart()

    def restart(self):
        self.actor = self.watched["Actor"]()
        self.state = self.expected()
        self.plain.restart()

    def expected(self):
        return encode(record_type(type(self.actor)), self.actor)

    def watch(self, value):
        for it in value if isinstance(value, tuple) else [value]:
            self.may_overflow |= isinstance(it, int) and not -(2**63) <= it < 2**63
        return value

    def operate(self, name, a, b):
        is_huge = name in ("Pow", "LShift") and isinstance(a, int) and isinstance(b, int) and b > 200
        if is_huge and abs(a) > (name == "Pow"):
            self.may_overflow = True
            raise OverflowError
        result = OPERATORS[name](a, b)
        if isinstance(result, complex):
            raise ValueError("complex")  # noqa: TRY004
        if name == "Pow" and isinstance(result, float):
            self.is_inexact |= not is_rounded_power(float(a), float(b), result)
        return self.watch(result)

    def send(self, name, *fields, key=7):
        """Returns the fault, if there is one. The actor then starts anew."""
        cls = self.watched[name]
        payload, line = encode(record_type(cls), cls(*fields)), None
        self.may_overflow = self.is_inexact = False
        handler = handlers(type(self.actor))[name]
        try:
            handler.function(*(self.actor, cls(*fields), Ctx(key))[: 2 + handler.takes_ctx])
        except Exception as error:  # noqa: BLE001
            line = [it for it in traceback.extract_tb(error.__traceback__) if it.filename.startswith("<cell")][
                -1
            ].lineno
        self.state, fault = self.machine.handle(self.state, key, kind_of(cls), payload)
        case = f"{name}{fields} with key {key}: {fault}, CPython at {line}: {self.actor}\n{numbered(self.source)}"
        if not self.is_inexact and not (fault and fault[0] != "user:0" and self.may_overflow):
            assert (fault and fault[1]) == line, case
            assert fault or self.state == self.expected(), (
                f"{self.state.hex(' ', -8)}\n{self.expected().hex(' ', -8)}\n{case}"
            )
        if not (fault or line or self.is_inexact):
            assert self.plain.send(cls(*fields), Ctx(key)) == self.state, f"undecorated: {self.plain.actor}\n{case}"
        if fault or line or self.is_inexact:
            self.restart()
        return fault and fault[0]


def is_rounded_power(base, exponent, result):
    """Whether both sides are expected to give the same bits."""
    if not (abs(base) < float("inf") and base and exponent.is_integer() and abs(exponent) < 1024):
        return base in (0, 1) or exponent == 0 or not abs(base) < float("inf") or not abs(exponent) < float("inf")
    return 1e-280 < abs(result) < 1e280 and float(Fraction(base) ** int(exponent)) == result


def numbered(source):
    return "\n".join(f"{at:3} {line}" for at, line in enumerate(source.splitlines(), HEADER.count("\n") + 1))


def ulps(a, b):
    first, second = (struct.unpack("<q", struct.pack("<d", it))[0] for it in (a, b))
    return abs(first - second)
