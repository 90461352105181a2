"""Reads rustdoc's JSON for several crates, and finds every path by which an item can be named."""

import json
import re
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = Any
# An item's identity across crates: its kind, and the path of its definition.
Key = tuple[str, tuple[str, ...]]

FORMAT_VERSION = 61
RELEASED = ("ringfleet", "ringfleet_actor", "ringfleet_client", "ringfleet_env", "ringfleet_sdk", "ringfleet_web")
# Its macros are only named, so its JSON is not needed.
MACROS = "ringfleet_macros"
# The feature of tests/api that turns on each feature of our crates. `node` and `tokio` are always on.
FEATURES = {name: name for name in ("actix", "demo", "grpc", "kafka", "otlp", "parquet", "s3", "top", "webhook")}
FEATURES["arrow"] = "parquet"


class Crate:
    """One JSON file."""

    def __init__(self, file: Path) -> None:
        data = json.loads(file.read_text())
        if data["format_version"] != FORMAT_VERSION:
            raise SystemExit(f"{file} has format {data['format_version']}; this program reads {FORMAT_VERSION}")
        self.index: dict[str, Json] = data["index"]
        self.paths: dict[str, Json] = data["paths"]
        self.root = self.item(data["root"])

    def item(self, number: int) -> "Item":
        return Item(self, number)

    def items(self, numbers: list[int | None]) -> list["Item"]:
        """The items that are in the file; private ones are not."""
        return [self.item(number) for number in numbers if number is not None and str(number) in self.index]

    def key(self, number: int) -> Key | None:
        summary = self.paths.get(str(number))
        return (summary["kind"], tuple(summary["path"])) if summary else None

    def constant(self, name: str) -> str | None:
        """The value of the constant with this name, if the name is not ambiguous."""
        named = (item["inner"] for item in self.index.values() if item["name"] == name)
        values = {inner["constant"]["const"]["value"] for inner in named if "constant" in inner}
        return values.pop() if len(values) == 1 else None


class Item:
    """An entry of a crate's index."""

    def __init__(self, crate: Crate, number: int) -> None:
        data = crate.index[str(number)]
        self.crate = crate
        self.key = crate.key(number)
        self.name: str = data["name"] or ""
        self.kind: str = next(iter(data["inner"]))
        self.inner: Json = data["inner"][self.kind]
        self.is_exhaustive = "non_exhaustive" not in data["attrs"]
        attributes = [one["other"] for one in data["attrs"] if isinstance(one, dict) and "other" in one]
        self.is_hidden = "#[doc(hidden)]" in attributes
        conditions = "".join(one for one in attributes if "CfgTrace(" in one)
        features = re.findall(r'name: "feature", value: Some\("([\w-]+)"\)', conditions)
        self.features = frozenset(FEATURES[name] for name in features if name in FEATURES)
        self.needs_node = "node" in features
        if self.features and re.search(r"\b(Not|Any)\(", conditions):
            raise SystemExit(f"{self.name} has a condition that is not a conjunction of features: {conditions}")


@dataclass(frozen=True)
class Name:
    """A path by which a user can name an item."""

    path: tuple[str, ...]
    features: frozenset[str] = frozenset()
    is_hidden: bool = False

    @property
    def is_released(self) -> bool:
        return self.path[0] in RELEASED and not self.is_hidden

    def below(self, name: str, *items: Item) -> "Name":
        features = self.features.union(*(item.features for item in items))
        return Name((*self.path, name), features, self.is_hidden or any(item.is_hidden for item in items))

    def __str__(self) -> str:
        return "::".join(self.path)


class Api:
    """Our crates, with re-exports followed from one into another."""

    def __init__(self, folder: Path) -> None:
        crates = {file.stem: Crate(file) for file in sorted(folder.glob("ringfleet*.json"))}
        self.crates = set(crates)
        self.items: dict[Key, Item] = {}
        for crate in crates.values():
            for number, data in crate.index.items():
                if data["crate_id"] == 0 and (key := crate.key(int(number))):
                    self.items[key] = crate.item(int(number))
        self.names: dict[Key, list[Name]] = defaultdict(list)
        for name, crate in crates.items():
            self._walk(crate.root, Name((name,)), ())
        for names in self.names.values():
            names.sort(key=lambda name: (name.is_hidden, not name.is_released, len(name.path), name.path))

    def is_ours(self, key: Key) -> bool:
        crate = key[1][0]
        if crate.startswith("ringfleet") and crate not in self.crates:
            raise SystemExit(f"the API names {'::'.join(key[1])}, but {crate}.json is missing")
        return crate in self.crates

    def _walk(self, module: Item, name: Name, parents: tuple[Key, ...]) -> None:
        for key, child in self._children(module, name):
            self.names[key].append(child)
            if key[0] == "module" and key in self.items and key not in parents:
                self._walk(self.items[key], child, (*parents, key))

    def _children(self, module: Item, name: Name) -> Iterator[tuple[Key, Name]]:
        for child in module.crate.items(module.inner["variants" if module.kind == "enum" else "items"]):
            if child.kind != "use":
                if child.key and not (child.kind == "module" and child.inner["is_stripped"]):
                    yield child.key, name.below(child.name, child)
                continue
            key = module.crate.key(child.inner["id"])
            if key is None:
                if name.is_released:
                    raise SystemExit(f"{name} re-exports {child.inner['source']}, which rustdoc did not resolve")
                continue
            target = [self.items[key]] if key in self.items else []
            below = name.below(child.inner["name"], child, *target)
            if below.is_released and key[1][0] != MACROS and self.is_ours(key) and not target:
                raise SystemExit(f"{below} is missing from the JSON of {key[1][0]}")
            if not child.inner["is_glob"]:
                yield key, below
            elif target:
                yield from self._children(target[0], Name(name.path, below.features, name.is_hidden or child.is_hidden))
