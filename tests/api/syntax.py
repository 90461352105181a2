"""Writes the types, bounds and generics of rustdoc's JSON as Rust, with paths that a user can write."""

import re
from collections.abc import Iterator
from contextlib import contextmanager

from rustdoc import Api, Crate, Json, Key, Name

# Third-party crates that the test depends on, by the crate that defines their items.
THIRD_PARTY = {
    "actix_web": "actix_web",
    "axum": "axum",
    "bytemuck": "bytemuck",
    "clap_builder": "clap",
    "clap_complete": "clap_complete",
    "serde": "serde",
    "serde_core": "serde",
    "serde_json": "serde_json",
    "tower_layer": "tower",
    "tower_service": "tower_service",
}
# The feature of the test that an optional one of them needs.
OPTIONAL = {"actix_web": "actix"}
# rustdoc gives the path of a definition, which is often private. An item whose path starts with a key is public in its value.
MODULES = {
    "axum_core::extract": "axum::extract",
    "axum_core::response": "axum::response",
    "core::sync::atomic": "std::sync::atomic",
    "futures_core::future": "futures_util::future",
    "std::sync::mpsc": "std::sync::mpsc",
    "std::os::fd": "std::os::fd",
    "std::os::unix::net": "std::os::unix::net",
    "std::os::unix::process": "std::os::unix::process",
    "serde_core::de::DeserializeOwned": "serde::de",
    "rustix::signal::Signal": "rustix::process",
    "tokio::io": "tokio::io",
    "tokio::net": "tokio::net",
    "tokio::sync::mpsc": "tokio::sync::mpsc",
    "tokio::sync::oneshot": "tokio::sync::oneshot",
    "tokio::sync::watch": "tokio::sync::watch",
    "tokio::time": "tokio::time",
    "tower::retry": "tower::retry",
}
KEYWORDS = {"as", "fn", "in", "loop", "match", "mod", "move", "ref", "type", "use", "where"}


class Unwritable(Exception):
    """A user cannot write this type, or the test does not depend on its crate."""


def identifier(name: str) -> str:
    return f"r#{name}" if name in KEYWORDS else name


def condition(features: frozenset[str] | set[str]) -> str:
    return "".join(f'#[cfg(feature = "{feature}")] ' for feature in sorted(features))


def foreign_path(path: tuple[str, ...]) -> str:
    for length in range(len(path), 0, -1):
        if module := MODULES.get("::".join(path[:length])):
            return f"{module}::{path[-1]}"
    if path[0] in ("std", "core", "alloc"):
        return f"std::{path[1]}::{path[-1]}"
    if path[0] in THIRD_PARTY:
        return f"{THIRD_PARTY[path[0]]}::{path[-1]}"
    raise Unwritable("::".join(path))


def angled(parts: list[str]) -> str:
    return f"<{', '.join(parts)}>" if parts else ""


class Generics:
    """The parameters and predicates of a declaration."""

    def __init__(self) -> None:
        self.lifetimes: list[str] = []
        self.parameters: list[str] = []
        self.arguments: list[str] = []
        self.predicates: list[str] = []

    def __add__(self, other: "Generics") -> "Generics":
        both = Generics()
        both.lifetimes = self.lifetimes + other.lifetimes
        both.parameters = self.parameters + other.parameters
        both.arguments = self.arguments + other.arguments
        both.predicates = self.predicates + other.predicates
        return both

    def with_type(self, name: str, bounds: str = "") -> "Generics":
        more = Generics()
        more.parameters, more.arguments = [name], [name]
        more.predicates = [f"{name}: {bounds}"] if bounds else []
        return self + more

    @property
    def types(self) -> list[str]:
        return [parameter for parameter in self.parameters if not parameter.startswith("const ")]

    @property
    def declared(self) -> str:
        return angled(self.lifetimes + self.parameters)

    @property
    def applied(self) -> str:
        return angled(self.lifetimes + self.arguments)

    @property
    def turbofish(self) -> str:
        return f"::{angled(self.arguments)}" if self.arguments else ""

    @property
    def where(self) -> str:
        return f" where {', '.join(self.predicates)}" if self.predicates else ""


class Writer:
    """Writes one check, and notes which of our items and features it needs."""

    def __init__(self, api: Api, crate: Crate, this: str = "Self") -> None:
        self.api = api
        self.crate = crate
        self.this = this
        self.named: set[Key] = set()
        self.features: set[str] = set()
        self.constants: set[str] = set()
        self.elided: str | None = None
        self.infers = False

    @contextmanager
    def eliding(self, lifetime: str | None) -> Iterator[None]:
        """Writes elided lifetimes as `lifetime`."""
        outer, self.elided = self.elided, lifetime
        try:
            yield
        finally:
            self.elided = outer

    def name(self, key: Key | None) -> str:
        if key is None:
            raise Unwritable("a private item")
        if not self.api.is_ours(key):
            if feature := OPTIONAL.get(key[1][0]):
                self.features.add(feature)
            return foreign_path(key[1])
        names: list[Name] = self.api.names.get(key, [])
        if not names:
            raise Unwritable("::".join(key[1]))
        self.named.add(key)
        self.features |= names[0].features
        return str(names[0])

    def path(self, path: Json, more: tuple[str, ...] = ()) -> str:
        return self.name(self.crate.key(path["id"])) + self.arguments(path["args"], more)

    def lifetime(self, name: str | None) -> str:
        return (self.elided or "'_") if name in (None, "'_") else str(name)

    def constant(self, text: str) -> str:
        if text in self.constants or re.fullmatch(r"\d[\d_]*|true|false", text):
            return text
        if value := self.crate.constant(text.split("::")[-1]):
            return value
        if self.infers:
            return "_"
        raise Unwritable(f"the constant {text}")

    def arguments(self, arguments: Json, more: tuple[str, ...] = ()) -> str:
        if arguments and "parenthesized" in arguments:
            return self.call(arguments["parenthesized"]["inputs"], arguments["parenthesized"]["output"])
        parts = []
        given = arguments["angle_bracketed"] if arguments else {"args": [], "constraints": []}
        for argument in given["args"]:
            if "lifetime" in argument:
                parts.append(self.lifetime(argument["lifetime"]))
            elif "const" in argument:
                parts.append(self.constant(argument["const"]["expr"]))
            else:
                parts.append(self.type(argument["type"]))
        for constraint in given["constraints"]:
            binding = constraint["binding"]
            if "equality" in binding:
                parts.append(f"{constraint['name']} = {self.type(binding['equality']['type'])}")
            else:
                parts.append(f"{constraint['name']}: {self.bounds(binding['constraint'])}")
        return angled([*parts, *more])

    def call(self, inputs: list[Json], output: Json) -> str:
        # A function type has its own scope of elision.
        with self.eliding(None):
            return f"({', '.join(map(self.type, inputs))})" + (f" -> {self.type(output)}" if output else "")

    @staticmethod
    def binder(parameters: list[Json]) -> str:
        names = [parameter["name"] for parameter in parameters if parameter["name"] != "'_"]
        return f"for{angled(names)} " if names else ""

    def bounds(self, bounds: list[Json]) -> str:
        parts = []
        for bound in bounds:
            if trait := bound.get("trait_bound"):
                maybe = "?" if trait["modifier"] == "maybe" else ""
                parts.append(self.binder(trait["generic_params"]) + maybe + self.path(trait["trait"]))
            elif "outlives" in bound:
                parts.append(self.lifetime(bound["outlives"]))
            else:
                captured = [self.lifetime(one["lifetime"]) if "lifetime" in one else one["param"] for one in bound["use"]]
                parts.append(f"use<{', '.join(captured)}>")
        return " + ".join(parts)

    def inferred(self, type_: Json) -> str:
        """A type inside a function, where `_` can stand for each part that cannot be written."""
        self.infers = True
        try:
            return self.type(type_)
        finally:
            self.infers = False

    def type(self, type_: Json) -> str:
        try:
            return self._type(*next(iter(type_.items())))
        except Unwritable:
            if self.infers:
                return "_"
            raise

    def _pointee(self, type_: Json) -> str:
        text = self.type(type_)
        return f"({text})" if text.startswith(("dyn ", "impl ")) and " + " in text else text

    def _type(self, kind: str, inner: Json) -> str:
        match kind:
            case "resolved_path":
                return self.path(inner)
            case "generic":
                return self.this if inner == "Self" else str(inner)
            case "primitive":
                return "!" if inner == "never" else str(inner)
            case "tuple":
                return f"({', '.join(map(self.type, inner))}{',' if len(inner) == 1 else ''})"
            case "slice":
                return f"[{self.type(inner)}]"
            case "array":
                return f"[{self.type(inner['type'])}; {self.constant(inner['len'])}]"
            case "borrowed_ref":
                lifetime = f"{self.lifetime(inner['lifetime'])} ".removeprefix("'_ ")
                return f"&{lifetime}{'mut ' if inner['is_mutable'] else ''}{self._pointee(inner['type'])}"
            case "raw_pointer":
                return f"*{'mut' if inner['is_mutable'] else 'const'} {self._pointee(inner['type'])}"
            case "impl_trait":
                return f"impl {self.bounds(inner)}"
            case "dyn_trait":
                parts = [self.binder(one["generic_params"]) + self.path(one["trait"]) for one in inner["traits"]]
                return "dyn " + " + ".join(parts + ([self.lifetime(inner["lifetime"])] if inner["lifetime"] else []))
            case "function_pointer" if inner["header"]["abi"] == "Rust":
                call = self.call([type_ for _, type_ in inner["sig"]["inputs"]], inner["sig"]["output"])
                return f"{self.binder(inner['generic_params'])}{'unsafe ' * inner['header']['is_unsafe']}fn{call}"
            case "qualified_path":
                owner, tail = self.type(inner["self_type"]), inner["name"] + self.arguments(inner["args"])
                trait = inner["trait"]
                if trait and (trait["path"] or not owner.isidentifier()):
                    return f"<{owner} as {self.path(trait)}>::{tail}"
                return f"{owner}::{tail}"
        raise Unwritable(f"a type of the kind {kind}")

    def generics(self, generics: Json) -> Generics:
        out = Generics()
        self.constants |= {parameter["name"] for parameter in generics["params"] if "const" in parameter["kind"]}
        for parameter in generics["params"]:
            name, kind = parameter["name"], parameter["kind"]
            if "lifetime" in kind:
                out.lifetimes += [name] if name != "'_" else []
                out.predicates += [f"{name}: {longer}" for longer in kind["lifetime"]["outlives"]]
            elif "const" in kind:
                out.parameters.append(f"const {name}: {self.type(kind['const']['type'])}")
                out.arguments.append(name)
            elif not kind["type"]["is_synthetic"]:
                out = out.with_type(name, self.bounds(kind["type"]["bounds"]))
        for predicate in generics["where_predicates"]:
            if bound := predicate.get("bound_predicate"):
                subject = self.binder(bound["generic_params"]) + self.type(bound["type"])
                out.predicates.append(f"{subject}: {self.bounds(bound['bounds'])}")
            elif outlives := predicate.get("lifetime_predicate"):
                out.predicates.append(f"{outlives['lifetime']}: {' + '.join(outlives['outlives'])}")
            else:
                raise Unwritable("an equality predicate")
        return out
