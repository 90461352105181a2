"""The Rust that compiles only while an item stays as it was released."""

from collections import defaultdict
from collections.abc import Callable

from rustdoc import Api, Item, Json, Key
from syntax import Generics, Unwritable, Writer, angled, condition, identifier

# Traits that are unstable, or that programs do not use as bounds.
IGNORED_TRAITS = {"Drop", "Freeze", "RefUnwindSafe", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin", "UnwindSafe"}
# Programs spawn the futures of these crates, so those are checked to be `Send`.
SPAWNED = ("ringfleet_client", "ringfleet_config", "ringfleet_env", "ringfleet_sdk", "ringfleet_web")
# The functions there whose futures were not `Send` when they were released.
NOT_SEND: set[str] = set()


class Checks:
    """The checks of one item. Each is a list of lines, in a scope of its own."""

    def __init__(self, api: Api, key: Key) -> None:
        self.api = api
        self.key = key
        self.item = api.items[key]
        self.path = str(api.names[key][0])
        self.blocks: list[list[str]] = []
        # Our items in this one's fields, and those in its signatures.
        self.contained: set[Key] = set()
        self.mentioned: set[Key] = set()
        # What could not be checked in full, with the reason.
        self.gaps: list[str] = []
        match self.item.kind:
            case "struct":
                self._add(self.path, self._struct, is_shape=True)
                self._impls(self.item.inner["impls"])
            case "enum":
                self._add(self.path, self._enum, is_shape=True)
                self._discriminants()
                self._impls(self.item.inner["impls"])
            case "trait" if api.names[key][0].is_released:
                self._trait()
            case "type_alias":
                self._add(self.path, self._alias, is_shape=True)
            case "function" | "constant" | "static":
                self._member(self.item, lambda writer: (Generics(), writer.name(key)))
            case "union":
                raise SystemExit(f"{self.path} is a union, for which there is no check yet")

    def _writer(self) -> Writer:
        writer = Writer(self.api, self.item.crate)
        writer.features |= self.api.names[self.key][0].features
        return writer

    def _add(self, what: str, write: Callable[[Writer], list[str]], is_shape: bool = False) -> bool:
        writer = self._writer()
        try:
            lines = write(writer)
        except Unwritable as cause:
            self.gaps.append(f"{what}: cannot name {cause}")
            return False
        finally:
            (self.contained if is_shape else self.mentioned).update(writer.named)
        self._scope(lines, writer.features)
        return True

    def _scope(self, lines: list[str], features: set[str] | frozenset[str]) -> None:
        if lines:
            lines[0] = f"{condition(features)}const _: () = {{ {lines[0]}"
            lines[-1] += " };"
            self.blocks.append(lines)

    def _declaration(self, writer: Writer) -> Generics:
        generics = writer.generics(self.item.inner["generics"])
        writer.this = self.path + generics.applied
        return generics

    @staticmethod
    def _field_type(writer: Writer, field: Item, owner: Item) -> str:
        """A field's type. Where the field has a condition of its own, its type adds none to the whole check."""
        outer = set(writer.features)
        text = writer.inferred(field.inner)
        writer.features = outer | (writer.features - owner.features)
        return text

    def _struct(self, writer: Writer) -> list[str]:
        generics, kind = self._declaration(writer), self.item.inner["kind"]
        head = f"fn f{generics.declared}"
        if kind == "unit":
            return [f"{head}() -> {writer.this}{generics.where} {{ {self.path} }}"] if self.item.is_exhaustive else []
        numbers = kind["tuple"] if "tuple" in kind else kind["plain"]["fields"]
        has_private = None in numbers if "tuple" in kind else kind["plain"]["has_stripped_fields"]
        fields = [(field, self._field_type(writer, field, field)) for field in self.item.crate.items(numbers)]
        if has_private or not self.item.is_exhaustive:
            visible = [(field, type_) for field, type_ in fields if not field.is_hidden]
            reads = [f"    {condition(one.features)}let _: {type_} = v.{identifier(one.name)};" for one, type_ in visible]
            return [f"{head}(v: {writer.this}){generics.where} {{", *reads, "}"] if reads else []
        head += f"() -> {writer.this}{generics.where} {{ {self.path}"
        if "tuple" in kind:
            return [f"{head}({', '.join(f'any::<{type_}>()' for _, type_ in fields)}) }}"]
        values = [f"    {condition(one.features)}{identifier(one.name)}: any::<{type_}>()," for one, type_ in fields]
        return [f"{head} {{", *values, "} }"]

    def _enum(self, writer: Writer) -> list[str]:
        generics = self._declaration(writer)
        variants = self.item.crate.items(self.item.inner["variants"])
        arms = [f"    {condition(variant.features)}{self._arm(writer, variant)}," for variant in variants]
        if not self.item.is_exhaustive:
            arms.append("    _ => any(),")
        head = f"fn f{generics.declared}(v: {writer.this}) -> {writer.this}{generics.where}"
        return [f"{head} {{ use {self.path} as Enum; match v {{", *arms, "} }"]

    def _arm(self, writer: Writer, variant: Item) -> str:
        """Matches a variant, and builds it again."""
        name, kind = f"Enum::{variant.name}", variant.inner["kind"]
        numbers = [] if kind == "plain" else kind["tuple"] if "tuple" in kind else kind["struct"]["fields"]
        fields = {identifier(one.name): self._field_type(writer, one, variant) for one in variant.crate.items(numbers)}
        if not variant.is_exhaustive:
            bound = "".join(f"{field}: ref f{at}, " for at, field in enumerate(fields))
            reads = "".join(f"let _: {type_} = *f{at}; " for at, type_ in enumerate(fields.values()))
            return f"{name} {{ {bound}.. }} => {{ {reads}any() }}"
        if kind == "plain":
            return f"{name} => {name}"
        if "tuple" in kind:
            return f"{name}(..) => {name}({', '.join(f'any::<{type_}>()' for type_ in fields.values())})"
        return f"{name} {{ .. }} => {name} {{ {', '.join(f'{one}: any::<{type_}>()' for one, type_ in fields.items())} }}"

    def _discriminants(self) -> None:
        variants = self.item.crate.items(self.item.inner["variants"])
        if all(variant.inner["kind"] == "plain" for variant in variants):
            for variant in variants:
                if code := variant.inner["discriminant"]:
                    check = f"assert!({self.path}::{variant.name} as i128 == {code['value']});"
                    self._scope([check], self._writer().features | variant.features)

    def _alias(self, writer: Writer) -> list[str]:
        generics = self._declaration(writer)
        target = writer.inferred(self.item.inner["type"])
        # An alias of an associated type leaves out the bound that a function needs.
        if projection := self.item.inner["type"].get("qualified_path"):
            generics.predicates.append(f"{writer.type(projection['self_type'])}: {writer.path(projection['trait'])}")
        return [f"fn f{generics.declared}(v: *mut {writer.this}){generics.where} {{ let _: *mut {target} = v; }}"]

    def _member(self, item: Item, locate: Callable[[Writer], tuple[Generics, str]]) -> None:
        """Checks a function or a constant. `locate` gives the generics around it, and its path."""

        def use(writer: Writer) -> list[str]:
            writer.features |= item.features
            outer, path = locate(writer)
            if item.kind == "function":
                return self._call(writer, item, outer, path)
            type_, borrow = writer.inferred(item.inner["type"]), "&" * (item.kind == "static")
            return [f"fn f{outer.declared}(){outer.where} {{ let _: {borrow}{type_} = {borrow}{path}; }}"]

        def name(writer: Writer) -> list[str]:
            writer.features |= item.features
            outer, path = locate(writer)
            return [f"fn f{outer.declared}(){outer.where} {{ let _ = {path}; }}"]

        what = self.path if item is self.item else f"{self.path}::{item.name}"
        if not self._add(what, use) and item.kind == "function":
            # The types that the signature names count even so.
            writer = self._writer()
            signature = item.inner["sig"]
            for type_ in filter(None, [*(type_ for _, type_ in signature["inputs"]), signature["output"]]):
                writer.inferred(type_)
            self.mentioned |= writer.named
            if all("lifetime" in parameter["kind"] for parameter in item.inner["generics"]["params"]):
                self._add(what, name)

    def _call(self, writer: Writer, function: Item, outer: Generics, path: str) -> list[str]:
        """A function with the released signature that calls the current one."""
        header, signature = function.inner["header"], function.inner["sig"]
        own = writer.generics(function.inner["generics"])
        generics, inputs, borrowed = outer + own, [], None
        for name, type_ in signature["inputs"]:
            # A free function has no `self` for the result to borrow from, so that lifetime needs a name.
            with writer.eliding("'this" if name == "self" else None):
                inputs.append(writer.type(type_))
            if name == "self" and "'this" in inputs[0]:
                borrowed = "'this"
                generics.lifetimes.append(borrowed)
        with writer.eliding(borrowed):
            output = f" -> {writer.type(signature['output'])}" if signature["output"] else ""
        call = f"{path}{own.turbofish}({', '.join(f'a{at}' for at in range(len(inputs)))})"
        if header["is_unsafe"]:
            call = f"unsafe {{ {call} }}"
        if header["is_async"]:
            if self.item.kind != "trait" and self.key[1][0] in SPAWNED and function.name not in NOT_SEND:
                call = f"send({call})"
                generics.predicates += [f"{one}: Send + Sync" for one in generics.types]
                inputs = [f"{one} + Send + Sync" if one.startswith("impl ") else one for one in inputs]
            call += ".await"
        qualifiers = "const " * header["is_const"] + "async " * header["is_async"]
        parameters = ", ".join(f"a{at}: {type_}" for at, type_ in enumerate(inputs))
        return [f"{qualifiers}fn f{generics.declared}({parameters}){output}{generics.where} {{ {call} }}"]

    @staticmethod
    def _impl_header(writer: Writer, impl: Item) -> Generics:
        writer.features |= impl.features
        writer.constants |= {one["name"] for one in impl.inner["generics"]["params"] if "const" in one["kind"]}
        with writer.eliding("'any"):
            writer.this = writer.type(impl.inner["for"])
        generics = writer.generics(impl.inner["generics"])
        generics.lifetimes += ["'any"] * ("'any" in writer.this)
        # The header of an impl implies these, and a function does not.
        borrowed = [lifetime for lifetime in generics.lifetimes if lifetime in writer.this]
        generics.predicates += [f"{type_}: {lifetime}" for type_ in generics.types for lifetime in borrowed]
        return generics

    def _impls(self, numbers: list[int | None]) -> None:
        impls = [impl for impl in self.item.crate.items(numbers) if not impl.is_hidden]
        self._trait_impls([impl for impl in impls if impl.inner["trait"] and not impl.inner["blanket_impl"]])
        for impl in impls:
            for member in [] if impl.inner["trait"] else impl.crate.items(impl.inner["items"]):

                def locate(writer: Writer, impl: Item = impl, member: Item = member) -> tuple[Generics, str]:
                    return self._impl_header(writer, impl), f"<{writer.this}>::{identifier(member.name)}"

                if not member.is_hidden:
                    self._member(member, locate)

    def _is_relied_on(self, impl: Item) -> bool:
        trait = impl.crate.key(impl.inner["trait"]["id"])
        if trait is None or impl.inner["is_negative"] or trait[1][-1] in IGNORED_TRAITS:
            return False
        if impl.inner["generics"]["where_predicates"] and not impl.inner["generics"]["params"]:
            # The macros write such impls for every type. Whether one applies depends on the type's padding.
            return False
        if trait[1][0].startswith("ringfleet"):
            return any(name.is_released for name in self.api.names.get(trait, []))
        return trait[1][0] not in ("rkyv", "bytecheck")

    def _trait_impls(self, impls: list[Item]) -> None:
        """Requires the impls as bounds; those with the same header share a line."""
        groups: dict[tuple[frozenset[str], str, str], set[str]] = defaultdict(set)
        for impl in filter(self._is_relied_on, impls):
            writer = self._writer()
            try:
                generics = self._impl_header(writer, impl)
                if impl.inner["is_synthetic"]:
                    # rustdoc leaves the type's own bounds out of the impl of an auto trait.
                    generics.predicates += writer.generics(self.item.inner["generics"]).predicates
                types = [one for one in impl.crate.items(impl.inner["items"]) if one.kind == "assoc_type"]
                with writer.eliding("'other"):
                    bound = writer.path(impl.inner["trait"], self._bindings(writer, impl.inner["trait"], types))
            except Unwritable as cause:
                self.gaps.append(f"{self.path}: impl {impl.inner['trait']['path']}: cannot name {cause}")
                continue
            self.mentioned |= writer.named
            if "'other" in bound:
                generics.lifetimes.append("'other")
                generics.predicates += [f"{type_}: 'other" for type_ in generics.types]
            if generics.lifetimes == ["'de"] and "'de" not in writer.this + generics.where:
                generics.lifetimes, bound = [], f"for<'de> {bound}"
            needs = generics.with_type("This", "?Sized + {bounds}")
            call = f"has::{angled([*generics.arguments, writer.this])}()"
            lines = f"fn has{needs.declared}(){needs.where} {{}}", f"fn f{generics.declared}(){generics.where} {{ {call} }}"
            groups[frozenset(writer.features), *lines].add(bound)
        for (features, has, user), bounds in sorted(groups.items(), key=lambda group: group[0][1:]):
            self._scope([f"{has.replace('{bounds}', ' + '.join(sorted(bounds)))} {user}"], features)

    def _bindings(self, writer: Writer, trait: Json, types: list[Item]) -> tuple[str, ...]:
        """The associated types of an impl, except the hidden ones and those that only derive macros use."""
        key = writer.crate.key(trait["id"])
        hidden = {"Bits"}
        if key and (ours := self.api.items.get(key)):
            hidden |= {one.name for one in ours.crate.items(ours.inner["items"]) if one.is_hidden}
        bindings = []
        for one in types:
            try:
                bindings += [f"{one.name} = {writer.type(one.inner['type'])}"] if one.name not in hidden else []
            except Unwritable as cause:
                self.gaps.append(f"{self.path}: {trait['path']}::{one.name}: cannot name {cause}")
        return tuple(bindings)

    def _trait(self) -> None:
        trait = self.item.inner
        members = self.item.crate.items(trait["items"])

        def bounded(writer: Writer) -> tuple[Generics, str]:
            writer.this = "This"
            generics = writer.generics(trait["generics"])
            bound = self.path + generics.applied
            return generics.with_type("This", bound), bound

        def supertraits(writer: Writer) -> list[str]:
            generics, _ = bounded(writer)
            needs = writer.generics(trait["generics"]).with_type("This", writer.bounds(trait["bounds"]))
            has = f"fn has{needs.declared}(){needs.where} {{}}"
            return [f"{has} fn f{generics.declared}(){generics.where} {{ has{generics.turbofish}() }}"]

        def dynamic(writer: Writer) -> list[str]:
            generics = writer.generics(trait["generics"])
            return [f"fn f{generics.declared}(_: &dyn {self.path}{generics.applied}){generics.where} {{}}"]

        if trait["bounds"]:
            self._add(self.path, supertraits)
        if trait["is_dyn_compatible"] and all(member.kind != "assoc_type" for member in members):
            self._add(self.path, dynamic)
        impls = self.item.crate.items(trait["implementations"])
        # An impl for a type of the same crate is checked with that type.
        self._trait_impls([impl for impl in impls if not self._is_for_local(impl) and not impl.inner["blanket_impl"]])
        if all("generic" not in impl.inner["for"] for impl in impls):
            self._add(f"impl {self.path}", lambda writer: self._implementation(writer, members))
        for member in members:

            def locate(writer: Writer, member: Item = member) -> tuple[Generics, str]:
                generics, bound = bounded(writer)
                return generics, f"<This as {bound}>::{identifier(member.name)}"

            if member.kind != "assoc_type" and not member.is_hidden:
                self._member(member, locate)

    @staticmethod
    def _is_for_local(impl: Item) -> bool:
        path = impl.inner["for"].get("resolved_path")
        return path is not None and impl.crate.paths.get(str(path["id"]), {}).get("crate_id", 0) == 0

    def _implementation(self, writer: Writer, members: list[Item]) -> list[str]:
        """Implements the required items for a type that has the released supertraits and no others."""
        trait = self.item.inner
        generics = writer.generics(trait["generics"])
        probe, lines = Generics().with_type("Any"), []
        for member in members:
            inner, name = member.inner, identifier(member.name)
            if member.kind == "assoc_type":
                probe = probe.with_type(f"Any{name}", writer.bounds(inner["bounds"]))
                lines.append(f"    type {name} = Any{name};")
            elif member.kind == "assoc_const" and inner["value"] is None:
                lines.append(f"    const {name}: {writer.type(inner['type'])} = any();")
            elif member.kind == "function" and not inner["has_body"]:
                own, signature = writer.generics(inner["generics"]), inner["sig"]
                inputs = [f"{'self' if one == 'self' else '_'}: {writer.type(type_)}" for one, type_ in signature["inputs"]]
                output = f" -> {writer.type(signature['output'])}" if signature["output"] else ""
                qualifiers = "async " * inner["header"]["is_async"] + "unsafe " * inner["header"]["is_unsafe"]
                body = "async { any() }" if output.startswith(" -> impl std::future::Future") else "any()"
                lines.append(f"    {qualifiers}fn {name}{own.declared}({', '.join(inputs)}){output}{own.where} {{ {body} }}")
        both = generics + probe
        both.predicates += [f"Self: {writer.bounds(trait['bounds'])}"] if trait["bounds"] else []
        struct = f"struct Probe{probe.declared}({', '.join(probe.arguments)});"
        impl = f"{'unsafe ' * trait['is_unsafe']}impl{both.declared} {self.path}{generics.applied} for Probe{probe.applied}"
        return [f"{struct} {impl}{both.where} {{", *lines, "}"]
