"""The docstrings from which the API reference is generated: their examples run, and no public name lacks anything.

They have Google's sections. A method's example may be that of its class, and "See the example of [`x`][ringfleet.x]"
names another one. The asyncio client refers to the blocking one.
"""

import ast
import builtins
import doctest
import inspect
import itertools
import os
import pkgutil
import re
import runpy
import textwrap
import types
import warnings
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import ringfleet as rf
from ringfleet._client import deploy, reading
from ringfleet._layouts import fields
from ringfleet._tables import models

ROOT = Path(__file__).parents[3]
# The names that a release would freeze, without special methods.
ENTRIES = runpy.run_path(str(ROOT / "tests/api/python_api.py"))["entries"]
PUBLIC = {path: entry for path, entry in ENTRIES(rf) if "__" not in path}
KEYWORDS = (reading.ReadOptions, deploy.SetSettings, models.ModelOptions)


def resolve(path: str) -> Any:
    """None for an attribute of instances."""
    try:
        return pkgutil.resolve_name(path)
    except AttributeError:
        return None


def own_doc(value: object) -> str:
    """Without an inherited docstring, and without the signature that `dataclass` makes up."""
    doc = inspect.cleandoc(value.__doc__ or "")
    return "" if inspect.isclass(value) and doc.startswith(f"{value.__name__}(") else doc


def described(doc: str, *sections: str) -> list[str]:
    bodies = re.findall(rf"^(?:{'|'.join(sections)}):\n((?:    .*\n?)+)", doc, re.MULTILINE)
    return re.findall(r"^    \**(\w+): \S", "".join(bodies), re.MULTILINE)


def described_attributes(owner: Any) -> set[str]:
    """Those in a section of the docstring, and those whose assignment a string follows."""
    found = set(described(own_doc(owner), "Args", "Attributes"))
    for node in ast.walk(ast.parse(textwrap.dedent(inspect.getsource(owner)))):
        body = node.body if isinstance(node, ast.Module | ast.ClassDef | ast.FunctionDef) else []
        for statement, following in itertools.pairwise(body):
            if isinstance(following, ast.Expr) and isinstance(following.value, ast.Constant):
                found.update(re.findall(r"^(?:self\.)?(\w+)(?::| =)", ast.unparse(statement)))
    return found


def example_code(value: object, depth: int = 1) -> str:
    doc = own_doc(value)
    own = "".join(it.source for it in doctest.DocTestParser().get_examples(doc))
    named = re.findall(r"See the example of\s+\[[^]]+\]\[([\w.]+)\]", doc) if depth else []
    return own + "".join(example_code(resolve(path), 0) for path in named)


def callable_faults(function: Any, doc: str) -> Iterator[str]:
    signature = inspect.signature(function)
    parameters = [name for name in signature.parameters if name != "self"]
    if (given := described(doc, "Args")) != parameters:
        yield f"describes the parameters {given}, and has {parameters}"
    has_result = signature.return_annotation not in ("None", "NoReturn", None)
    if has_result and not re.search(r"\AReturns |^(Returns|Yields):$", doc, re.MULTILINE):
        yield "does not describe its result"


def faults(owner: Any, name: str, entry: dict[str, Any]) -> Iterator[str]:
    """What the documentation of one member of a module or class lacks."""
    value = getattr(owner, name, None)
    if entry["kind"] == "attribute" and not isinstance(value, property):
        # The only variables of modules are the annotations of fields.
        homes = [fields] if inspect.ismodule(owner) else [it for it in owner.__mro__ if "ringfleet" in it.__module__]
        if not any(name in described_attributes(it) for it in homes):
            yield "is not described"
        if inspect.ismodule(owner) and not re.search(rf"\.{name}\b", example_code(fields)):
            yield "has no example"
        return
    if not (doc := own_doc(value)):
        yield "has no docstring"
        return
    code = example_code(value)
    if inspect.ismodule(value) or inspect.isclass(value):
        # Programs only receive the classes that list attributes and no parameters.
        is_result = value is rf.Table or (described(doc, "Attributes") and not described(doc, "Args"))
        if "positional" in entry and not is_result:
            yield from callable_faults(value.__init__, doc)
    else:
        if not isinstance(value, property):
            yield from callable_faults(value, doc)
        # An inherited method may have its example in any public class that shares it.
        sharers = [it for it in (owner, *vars(rf).values()) if inspect.isclass(it) and getattr(it, name, None) is value]
        code += "".join(map(example_code, sharers))
        code = code if re.search(rf"\.{name}\b", code) else ""
    if not code:
        yield "has no example"
    for error in described(doc, "Raises"):
        if not hasattr(rf, error) and not hasattr(builtins, error):
            yield f"raises the unknown {error}"


def test_every_public_name_has_its_docstring_parameters_result_and_example() -> None:
    found = []
    for path, entry in PUBLIC.items():
        if not path.startswith("ringfleet.aio."):
            owner, _, name = path.rpartition(".")
            found += [f"{path} {fault}" for fault in faults(resolve(owner), name, entry)]
    assert len(PUBLIC) > 300 and not found, "\n".join(found)
    for options in KEYWORDS:
        assert described(own_doc(options), "Attributes") == list(options.__annotations__)


def test_every_exported_name_is_on_a_page() -> None:
    pages = "".join(page.read_text() for page in (ROOT / "docs/reference/python").glob("*.md"))
    assert set(rf.__all__) - set(re.findall(r"^::: ringfleet\.(\w+)$", pages, re.MULTILINE)) == {"__version__"}


def test_contrast_each_lack_is_found() -> None:
    whole = "Returns its double.\n\nArgs:\n    x: A number.\n\nExamples:\n    >>> it.double(1)\n    2"

    def lacks(doc: str | None) -> list[str]:
        def double(x: int) -> int:
            return 2 * x

        double.__doc__ = doc
        return list(faults(types.SimpleNamespace(double=double), "double", {"kind": "function"}))

    assert lacks(whole) == []
    assert lacks(None) == ["has no docstring"]
    assert lacks(whole.replace("x:", "y:")) == ["describes the parameters ['y'], and has ['x']"]
    assert lacks(whole.replace("Returns", "Computes")) == ["does not describe its result"]
    assert lacks(whole.replace("it.double", "it.triple")) == ["has no example"]
    assert lacks(f"{whole}\n\nRaises:\n    OddError: Never.") == ["raises the unknown OddError"]
    assert list(faults(rf.Reply, "other", {"kind": "attribute"})) == ["is not described"]


def test_the_asyncio_client_refers_to_blocking_calls_with_the_same_parameters() -> None:
    for path, entry in PUBLIC.items():
        if path.startswith("ringfleet.aio."):
            twin = path.replace(".aio.", ".")
            assert PUBLIC[twin] | {"kind": ""} == entry | {"kind": ""}, path
            if entry["kind"] != "attribute" and resolve(path) is not resolve(twin):
                assert f"][{twin}]" in own_doc(resolve(path)), path


def examples() -> dict[str, str]:
    values = {path: resolve(path) for path in PUBLIC} | {"ringfleet._layouts.fields": fields}
    documented = (inspect.ismodule, inspect.isclass, inspect.isfunction)
    docs = {own_doc(it): path for path, it in values.items() if any(is_a(it) for is_a in documented)}
    return {path: doc for doc, path in docs.items() if ">>>" in doc}


def run(path: str, doc: str, names: dict[str, Any]) -> dict[str, Any]:
    """Returns the variables after the example. Its actor classes must compile too, and it may warn only if it says so."""
    test, report = doctest.DocTestParser().get_doctest(doc, names, path, None, 0), []
    with warnings.catch_warnings():
        warnings.simplefilter("ignore" if "\nWarns:" in doc else "error", UserWarning)
        result = doctest.DocTestRunner(verbose=False, optionflags=doctest.ELLIPSIS).run(
            test, out=report.append, clear_globs=False
        )
    assert result.attempted and not result.failed, "".join(report)
    if path != "ringfleet.CompileError":
        for name in re.findall(r"@rf\.actor.*\n.* class (\w+)", doc):
            rf.build(test.globs[name])
    return test.globs


@pytest.fixture(scope="module")
def dev_cluster() -> None:
    """Replaces that of the other tests, since the package's example starts the cluster."""


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Any]]:
    """The variables of the package's example, with its cluster."""
    folder = tmp_path_factory.mktemp("bin")
    (folder / "ringfleet").symlink_to(os.environ["RINGFLEET_BINARY"])
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", str(folder), prepend=os.pathsep)
        names = run("ringfleet", own_doc(rf), {"__name__": __name__})
        with names["local"]:
            yield names


@pytest.mark.parametrize(("path", "doc"), examples().items(), ids=list(examples()))
def test_the_example_runs(path: str, doc: str, shared: dict[str, Any]) -> None:
    if len(shared["cluster"].export("card")):
        shared["cluster"].deploy(shared["Card"], reset=True)
    run(path, doc, shared)
