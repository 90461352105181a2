"""`python -m ringfleet build FILE` writes the packages of a module's actor classes, for `ringfleet actor put`."""

from __future__ import annotations

import argparse
import importlib
import importlib.util
import sys
from pathlib import Path
from types import ModuleType

from ._actors.decorators import actor_declaration
from ._compiler.package import build
from ._errors import Error, InvalidError
from ._layouts.types import declaration


def _load(name: str) -> ModuleType:
    if not name.endswith(".py"):
        return importlib.import_module(name)
    path = Path(name).resolve()
    spec = importlib.util.spec_from_file_location(path.stem, path)
    if not path.is_file() or spec is None or spec.loader is None:
        raise InvalidError(f"there is no file {name}")
    sys.path.insert(0, str(path.parent))
    module = sys.modules[path.stem] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def _classes(target: str) -> list[type]:
    name, _, wanted = target.partition(":")
    module = _load(name)
    actors = {key: it for key, it in vars(module).items() if (declared := declaration(it)) and declared.kind == "actor"}
    found = [it for key, it in actors.items() if (key == wanted if wanted else it.__module__ == module.__name__)]
    if not found:
        raise InvalidError(f"{name} has no class {wanted + ' ' if wanted else ''}with @rf.actor")
    return found


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m ringfleet")
    command = parser.add_subparsers(dest="command", required=True).add_parser(
        "build", help="write NAME.rfpk for each actor class"
    )
    command.add_argument(
        "targets", nargs="+", metavar="FILE[:CLASS]", help="a file, or the name of a module; it is imported"
    )
    command.add_argument("-o", "--out", type=Path, default=Path(), metavar="DIR", help="the folder to write to")
    arguments = parser.parse_args()
    try:
        packages = {actor_declaration(cls).name: build(cls) for target in arguments.targets for cls in _classes(target)}
        arguments.out.mkdir(parents=True, exist_ok=True)
        for name, package in packages.items():
            (path := arguments.out / f"{name}.rfpk").write_bytes(package)
            print(path)
    except (Error, OSError, ModuleNotFoundError) as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
