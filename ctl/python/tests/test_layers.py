"""The package's parts, and the compiler's layers, import each other in one direction. This needs no build."""

import ast
from pathlib import Path

import pytest

PACKAGE = Path(__file__).parents[1] / "python/ringfleet"
# A module may import from its own row and from earlier ones.
ORDER = [
    ["_native", "_errors", "_row_counts", "_convert", "_durations"],
    ["_layouts"],
    ["_actors"],
    ["_compiler.prelude"],
    ["_compiler.core"],
    ["_compiler.syntax"],
    ["_compiler.library"],
    ["_compiler.package", "_compiler.__init__"],
    ["_tables"],
    ["_client"],
    ["_features"],
    ["aio", "testing", "__init__", "__main__"],
]
LIBRARY_LAYOUTS = {"ArrayType", "DequeType", "DictType", "KeyedType", "SetType", "TimeType"}


@pytest.fixture(scope="module")
def dev_cluster():
    """Replaces that of the other tests."""


def rank(module):
    """None for a module that is in no row."""
    rows = (at for at, row in enumerate(ORDER) if any(f"{module}.".startswith(f"{part}.") for part in row))
    return next(rows, None)


def imported(module, source):
    """Yields the full name of all that the module takes from the package, also in a function or only for typing."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import | ast.ImportFrom):
            level = getattr(node, "level", 0)
            start = ["ringfleet", *module.split(".")[:-level]] if level else []
            for it in node.names:
                top, *rest = ".".join(filter(None, [*start, getattr(node, "module", None), it.name])).split(".")
                if top == "ringfleet":
                    yield ".".join(rest)


def faults(module, source):
    if rank(module) is None:
        return [f"{module} is in no part"]
    names = list(imported(module, source))
    found = [f"{module} imports {it}" for it in names if rank(it) is None or rank(it) > rank(module)]
    if module.startswith(("_compiler.core.", "_compiler.syntax.")):
        found += [f"{module} knows {it}" for it in names if it.rpartition(".")[2] in LIBRARY_LAYOUTS]
    return found


def test_no_import_runs_against_the_order():
    modules = {".".join(it.relative_to(PACKAGE).with_suffix("").parts): it for it in PACKAGE.rglob("*.py")}
    assert len(modules) > 100
    assert [it for module, path in modules.items() for it in faults(module, path.read_text())] == []


@pytest.mark.parametrize(
    ("module", "source", "is_refused"),
    [
        ("_compiler.syntax.calls", "from ..core import places", False),
        ("_compiler.syntax.calls", "from ..library.arrays import ndarrays", True),
        ("_compiler.core.flow", "if TYPE_CHECKING:\n    from .. import syntax", True),
        ("_compiler.core.flow", "def late():\n    import ringfleet._compiler.library.text", True),
        ("_compiler.core.places", "from ..._layouts.types import ArrayType", True),
        ("_compiler.library.arrays.__init__", "from ...._layouts.types import ArrayType", False),
        ("_compiler.prelude.hashes", "from ringfleet._compiler.core import ir", True),
        ("_compiler.stray", "", True),
        ("_layouts.types", "from .._client import blocking", True),
        ("_actors.ctx", "import ringfleet", True),
    ],
)
def test_contrast_each_way_of_importing_upwards_is_flagged(module, source, is_refused):
    assert bool(faults(module, source)) == is_refused
