#!/usr/bin/env python3
"""Freezes what a release has added to the public API, as Rust that only has to compile. See docs/internals/formats.md."""

import argparse
import sys
from collections import defaultdict
from pathlib import Path

import snapshots
from checks import Checks
from rustdoc import Api, Key
from syntax import condition


def frozen_items(api: Api) -> dict[Key, Checks]:
    """What the released crates export, the internal types in its signatures, and the types in their fields."""
    exported = {key for key, names in api.names.items() if names[0].is_released and key in api.items}
    found: dict[Key, Checks] = {}
    pending = set(exported)
    while pending:
        key = pending.pop()
        found[key] = checks = Checks(api, key)
        reached = checks.contained | (checks.mentioned if key in exported else set())
        pending |= reached - found.keys()
    return found


def imports(api: Api, items: dict[Key, Checks]) -> snapshots.Groups:
    """Names every released path, and every documented path of the internal types.

    The group `sdk` has what `ringfleet-sdk` offers without its feature `node`, which tests/api cannot turn off.
    """
    groups: dict[str, set[tuple[str, str, str]]] = defaultdict(set)
    for key, names in api.names.items():
        is_internal = key in items and not names[0].is_released
        needs_node = key in api.items and api.items[key].needs_node
        for name in names:
            if name.is_released or (is_internal and not name.is_hidden):
                group = "sdk" if name.path[0] == "ringfleet_sdk" and not (needs_node or name.features) else "paths"
                groups[group].add(("::".join(name.path[:-1]), condition(name.features), name.path[-1]))
    return {
        group: [f"{cfg}use {module}::{{{name} as _}};" for module, cfg, name in sorted(paths)]
        for group, paths in groups.items()
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("release", help="the release's commit or version")
    parser.add_argument("json", type=Path, help="the folder with rustdoc's JSON of that release")
    parser.add_argument("out", type=Path, help="the folder to create for the Rust module, beside those of earlier releases")
    arguments = parser.parse_args()
    if arguments.out.exists():
        sys.exit(f"{arguments.out} exists; a release is frozen only once")
    if not (arguments.json / "ringfleet.json").is_file():
        sys.exit(f"{arguments.json} has no ringfleet.json")

    api = Api(arguments.json)
    items = frozen_items(api)
    groups: snapshots.Groups = defaultdict(list, imports(api, items))
    for key, checks in sorted(items.items(), key=lambda entry: (entry[1].path, entry[0])):
        is_released = api.names[key][0].is_released
        group = checks.path.split("::")[0].removeprefix("ringfleet_") if is_released else "internal"
        if checks.path.startswith("ringfleet::actors::"):
            group = "samples"
        groups[group] += ["\n".join(block) for block in checks.blocks]
        groups[group] += [f"// Not checked in full: {gap}" for gap in sorted(set(checks.gaps))]

    added = snapshots.added(groups, sorted(arguments.out.parent.glob("release_*")))
    snapshots.write(arguments.out, arguments.release, added)
    total, new = (sum(map(len, one.values())) for one in (groups, added))
    gaps = sum(len(set(checks.gaps)) for checks in items.values())
    print(f"{len(items)} items, {total} checks and paths, {new} of them new, {gaps} not checked in full")


if __name__ == "__main__":
    main()
