"""Prints the types in rustdoc's JSON much as Rust writes them. Types are named without their module, so they may move."""

from collections.abc import Iterable
from typing import Any

Json = Any


def variant(value: Json) -> tuple[str, Json]:
    """The name and the content of a serialized Rust enum."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


def angled(parts: Iterable[str]) -> str:
    text = ", ".join(parts)
    return text and f"<{text}>"


class Signatures:
    """Prints the types of one crate."""

    def __init__(self, paths: Json) -> None:
        self.paths = paths

    def path(self, path: Json) -> str:
        known = self.paths.get(str(path["id"]))
        name = known["path"][-1] if known else path["path"].split("::")[-1]
        return f"{name}{self.text(path['args'])}"

    def join(self, values: Json, separator: str = ", ") -> str:
        return separator.join(map(self.text, values))

    def call(self, inputs: Json, output: Json) -> str:
        return f"({self.join(inputs)})" + (f" -> {self.text(output)}" if output else "")

    def function(self, signature: Json) -> str:
        return self.call([kind for _, kind in signature["inputs"]], signature["output"])

    def generics(self, generics: Json) -> str:
        """The parameters, followed by the `where` clause."""
        parts = []
        for parameter in generics["params"]:
            _, it = variant(parameter["kind"])
            if not it.get("is_synthetic"):
                bounds = self.join(it.get("bounds", []), " + ") or " + ".join(it.get("outlives", []))
                parts.append(parameter["name"] + (bounds and f": {bounds}"))
        return angled([*parts, *map(self.text, generics["where_predicates"])])

    def text(self, value: Json) -> str:
        """A type, a bound, a predicate or generic arguments."""
        if value is None:
            return ""
        kind, it = variant(value)
        match kind:
            case "primitive" | "generic" | "lifetime" | "outlives" | "param":
                return str(it)
            case "type" | "equality":
                return self.text(it)
            case "const" | "constant":
                return str(it["expr"])
            case "resolved_path":
                return self.path(it)
            case "tuple":
                return f"({self.join(it)})"
            case "slice":
                return f"[{self.text(it)}]"
            case "array":
                return f"[{self.text(it['type'])}; {it['len']}]"
            case "borrowed_ref":
                words = [it["lifetime"], "mut" * it["is_mutable"], self.text(it["type"])]
                return "&" + " ".join(filter(None, words))
            case "function_pointer":
                return "fn" + self.function(it["sig"])
            case "dyn_trait":
                traits = [self.path(one["trait"]) for one in it["traits"]]
                return "dyn " + " + ".join(filter(None, [*traits, it["lifetime"]]))
            case "impl_trait" | "constraint":
                return "impl " + self.join(it, " + ")
            case "qualified_path":
                return f"{self.text(it['self_type'])}::{it['name']}"
            case "trait_bound":
                return ("?" if it["modifier"] == "maybe" else "") + self.path(it["trait"])
            case "use":
                return f"use<{self.join(it)}>"
            case "angle_bracketed":
                bindings = [f"{one['name']} = {self.text(one['binding'])}" for one in it["constraints"]]
                return angled([*map(self.text, it["args"]), *bindings])
            case "parenthesized":
                return self.call(it["inputs"], it["output"])
            case "bound_predicate":
                return f"{self.text(it['type'])}: {self.join(it['bounds'], ' + ')}"
            case "lifetime_predicate":
                return f"{it['lifetime']}: {' + '.join(it['outlives'])}"
        raise ValueError(f"rustdoc's JSON has a `{kind}`: add a case for it to {__file__}")
