"""Lists what programs can rely on in the libraries, one fact a line: `PATH PROPERTY [VALUE]`.

A compatible change only adds lines. So a type that can't grow has a line with all its members.
"""

from collections.abc import Iterator

from signatures import Json, Signatures, variant

# Stable Rust can't name these traits, and they differ between compilers.
UNSTABLE_TRAITS = {"Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"}


class Library:
    """One crate. `workspace` has all crates by name, to follow re-exports."""

    def __init__(self, document: Json, workspace: dict[str, "Library"]) -> None:
        self.document = document
        self.workspace = workspace
        self.types = Signatures(document["paths"])
        own = [(key, it) for key, it in document["paths"].items() if it["crate_id"] == 0]
        self.defined = {(it["kind"], *it["path"]): key for key, it in own}

    def items(self, keys: Json) -> list[Json]:
        return [self.document["index"][str(key)] for key in keys if str(key) in self.document["index"]]

    def facts(self) -> Iterator[str]:
        [root] = self.items([self.document["root"]])
        return self.importable(root["name"], root)

    def exports(self, module: Json) -> dict[tuple[str, str], tuple["Library", Json]]:
        """The items of a module by name and kind. A named item hides one from a glob."""
        named: dict[tuple[str, str], tuple[Library, Json]] = {}
        globbed: dict[tuple[str, str], tuple[Library, Json]] = {}
        for item in self.items(module["items"]):
            kind, it = variant(item["inner"])
            if kind != "use":
                named[item["name"], kind] = (self, item)
                continue
            library, target = self.resolve(it["id"]) or (self, item)
            if it["is_glob"]:
                globbed |= library.exports(target["inner"]["module"])
            else:
                named[it["name"], variant(target["inner"])[0]] = (library, target)
        return globbed | named

    def resolve(self, key: int) -> tuple["Library", Json] | None:
        """The item that a re-export names, unless it is outside the workspace."""
        for item in self.items([key]):
            if item["crate_id"] == 0:
                return self, item
        summary = self.document["paths"][str(key)]
        library = self.workspace.get(summary["path"][0])
        return library.resolve(library.defined[summary["kind"], *summary["path"]]) if library else None

    def importable(self, path: str, item: Json) -> Iterator[str]:
        yield f"{path} importable"
        yield from self.item(path, item)

    def members(self, path: str, items: list[Json]) -> Iterator[str]:
        for item in items:
            yield from self.item(f"{path}::{item['name']}", item)

    def item(self, path: str, item: Json) -> Iterator[str]:
        kind, it = variant(item["inner"])
        generics = self.types.generics(it["generics"]) if "generics" in it else ""
        may_grow = "non_exhaustive" in item["attrs"]
        match kind:
            case "module":
                for (name, _), (library, child) in self.exports(it).items():
                    yield from library.importable(f"{path}::{name}", child)
            case "struct" | "variant":
                yield f"{path} is {kind}{generics}"
                yield from self.fields(path, it["kind"], may_grow)
                if it.get("discriminant"):
                    yield f"{path} equals {it['discriminant']['value']}"
            case "enum":
                yield f"{path} is enum{generics}"
                variants = self.items(it["variants"])
                yield from self.members(path, variants)
                if not may_grow and not it["has_stripped_variants"]:
                    # casts and a derived `Ord` depend on the order
                    yield f"{path} variants [{', '.join(one['name'] for one in variants)}]"
            case "trait":
                yield f"{path} is trait{generics}: [{self.types.join(it['bounds'])}]"
                yield from self.trait(path, it)
            case "function":
                prefix = "async " * it["header"]["is_async"] + "unsafe " * it["header"]["is_unsafe"]
                yield f"{path} is {prefix}fn{generics}{self.types.function(it['sig'])}"
                if it["header"]["is_const"]:
                    yield f"{path} const"
            case "constant" | "static" | "type_alias" | "assoc_const" | "assoc_type":
                yield f"{path} is {kind}{generics}: {self.types.text(it['type'])}"
        if kind in ("struct", "enum"):
            yield from self.implementations(path, it["impls"])

    def fields(self, path: str, shape: Json, may_grow: bool) -> Iterator[str]:
        _, it = variant(shape)
        has_names = isinstance(it, dict)
        keys = it["fields"] if has_names else it or []
        fields = self.items(keys)
        for field in fields:
            yield f"{path}.{field['name']} is {self.types.text(field['inner']['struct_field'])}"
        has_private = it["has_stripped_fields"] if has_names else None in keys
        if not may_grow and not has_private:
            names = "none" if it is None else f"[{', '.join(sorted(field['name'] for field in fields))}]"
            yield f"{path} fields {names}"

    def trait(self, path: str, trait: Json) -> Iterator[str]:
        items = self.items(trait["items"])
        yield from self.members(path, items)
        required = []
        for item in items:
            kind, it = variant(item["inner"])
            if not it[{"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[kind]]:
                required.append(item["name"])
        yield f"{path} requires [{', '.join(sorted(required))}]"
        if trait["is_dyn_compatible"]:
            yield f"{path} dyn-compatible"
        yield from self.implementations(path, trait["implementations"])

    def implementations(self, path: str, keys: Json) -> Iterator[str]:
        for block in (item["inner"]["impl"] for item in self.items(keys)):
            items = self.items(block["items"])
            if not block["trait"]:
                yield from self.members(path, items)
            elif not block["blanket_impl"] and not block["is_negative"]:
                trait = self.types.path(block["trait"])
                if trait not in UNSTABLE_TRAITS:
                    generics = self.types.generics(block["generics"])
                    yield f"{path} impl:{trait.replace(' ', '')} for{generics} {self.types.text(block['for'])}"
                    yield from self.members(path, [item for item in items if "assoc_type" in item["inner"]])


def of_workspace(documents: dict[str, Json]) -> set[str]:
    workspace: dict[str, Library] = {}
    workspace.update({name: Library(document, workspace) for name, document in documents.items()})
    return {fact for library in workspace.values() for fact in library.facts()}
