"""Reads rustdoc's JSON output, and writes its types as Rust source that compiles outside their crate."""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = dict[str, Any]

PRELUDE = set(
    "AsRef Box Clone Copy Default Eq Fn FnMut FnOnce From FromIterator Into IntoIterator Iterator Option Ord PartialEq "
    "PartialOrd Result Send Sized String Sync TryFrom Unpin Vec".split()
)
PUBLIC_CRATE_NAMES = {"alloc": "std", "core": "std", "serde_core": "serde"}


class Crate:
    """The rustdoc JSON of one crate."""

    def __init__(self, file: Path) -> None:
        docs = json.loads(file.read_text())
        self.index: dict[str, Json] = docs["index"]
        self.root = self.index[str(docs["root"])]
        # Where each item is defined. The path may lead through private modules.
        self.definitions = {int(id): "::".join(it["path"]) for id, it in docs["paths"].items()}

    def items(self, ids: list[int | None]) -> list[Json]:
        return [self.index[str(id)] for id in ids if str(id) in self.index]


@dataclass
class Export:
    """A public path. `item` is missing if another crate defines it."""

    path: str
    definition: str
    crate: Crate
    item: Json | None


def exports(crates: dict[str, Crate], crate: Crate, module: Json, prefix: str) -> Iterator[Export]:
    for entry in crate.items(module["inner"]["module"]["items"]):
        target = entry["inner"].get("use", entry)
        item = crate.index.get(str(target["id"]))
        if target.get("is_glob"):
            source = crate if item else crates[target["source"]]
            yield from exports(crates, source, item or source.root, prefix)
            continue
        path = f"{prefix}::{target['name']}"
        yield Export(path, crate.definitions.get(target["id"], path), crate, item)
        if item and "module" in item["inner"]:
            yield from exports(crates, crate, item, path)


def tagged(value: Json) -> tuple[str, Any]:
    [(kind, inner)] = value.items()
    return kind, inner


def angled(parts: list[str]) -> str:
    return f"<{', '.join(parts)}>" if parts else ""


@dataclass
class Syntax:
    """Writes the types of one crate. A type without a public path becomes `_`."""

    crate: Crate
    public_paths: dict[str, str]
    self_type: str = "Self"
    # `impl Trait` is not allowed as the type of a variable.
    infers_opaque_types: bool = False

    def type(self, type: Json | None) -> str:
        match tagged(type or {"tuple": []}):
            case "resolved_path", path:
                return self.path(path)
            case "generic", "Self":
                return self.self_type
            case (("generic" | "primitive"), name):
                return str(name)
            case "tuple", parts:
                return f"({', '.join(map(self.type, parts))}{',' * (len(parts) == 1)})"
            case "slice", element:
                return f"[{self.type(element)}]"
            case "array", array:
                return f"[{self.type(array['type'])}; {array['len']}]"
            case "borrowed_ref", reference:
                target = self.type(reference["type"])
                lifetime = f"{reference['lifetime']} " if reference["lifetime"] else ""
                return f"&{lifetime}{'mut ' * reference['is_mutable']}{f'({target})' if ' + ' in target else target}"
            case "impl_trait", bounds:
                return "_" if self.infers_opaque_types else f"impl {self.bounds(bounds)}"
            case "dyn_trait", dynamic:
                traits = [self.path(it["trait"]) for it in dynamic["traits"]]
                return "dyn " + " + ".join(filter(None, [*traits, dynamic["lifetime"]]))
            case "qualified_path", path if not path["trait"]["path"]:
                return f"{self.type(path['self_type'])}::{path['name']}"
            case "qualified_path", path:
                return f"<{self.type(path['self_type'])} as {self.path(path['trait'])}>::{path['name']}"
        raise ValueError(f"unsupported type: {type}")

    def path(self, path: Json) -> str:
        name = self.public_path(self.crate.definitions.get(path["id"], "skein::private"))
        return name if name == "_" else name + self.arguments(path["args"])

    def public_path(self, definition: str) -> str:
        crate, *modules, name = definition.split("::")
        if crate.startswith("skein"):
            return self.public_paths.get(definition, "_")
        if crate in ("alloc", "core") and name in PRELUDE and modules != ["fmt"]:
            return name
        crate = PUBLIC_CRATE_NAMES.get(crate, crate)
        # The other dependencies export their items from the crate root.
        has_public_module = crate in ("std", "tokio") or definition.startswith("prost::encoding::")
        return "::".join([crate, *(modules[:1] if has_public_module else []), name])

    def arguments(self, arguments: Json | None) -> str:
        if not arguments:
            return ""
        kind, inner = tagged(arguments)
        if kind == "parenthesized":
            return f"({', '.join(map(self.type, inner['inputs']))}){self.returns(inner['output'])}"
        types = [it.get("lifetime") or self.type(it["type"]) for it in inner["args"]]
        bindings = [f"{it['name']} = {self.type(it['binding']['equality']['type'])}" for it in inner["constraints"]]
        return angled(types + bindings)

    def returns(self, type: Json | None) -> str:
        return f" -> {self.type(type)}" if type else ""

    def bounds(self, bounds: list[Json]) -> str:
        return " + ".join(self.bound(it) for it in bounds if "use" not in it)

    def bound(self, bound: Json) -> str:
        kind, inner = tagged(bound)
        return str(inner) if kind == "outlives" else "?" * (inner["modifier"] == "maybe") + self.path(inner["trait"])

    def parameters(self, *generics: Json) -> str:
        """Declares generic parameters, with their bounds."""
        declarations = []
        for it in sorted(named_parameters(*generics), key=lambda it: "lifetime" not in it["kind"]):
            kind, inner = tagged(it["kind"])
            if kind == "const":
                declarations.append(f"const {it['name']}: {self.type(inner['type'])}")
            else:
                declarations.append(f"{it['name']}: {self.bounds(inner.get('bounds', []))}".removesuffix(": "))
        return angled(declarations)

    def where(self, *generics: Json) -> str:
        predicates = [it["bound_predicate"] for one in generics for it in one["where_predicates"]]
        clauses = [f"{self.type(it['type'])}: {self.bounds(it['bounds'])}" for it in predicates]
        return f" where {', '.join(clauses)}" if clauses else ""


def named_parameters(*generics: Json) -> list[Json]:
    """Leaves out the parameters that stand for an `impl Trait` argument."""
    return [it for one in generics for it in one["params"] if not it["kind"].get("type", {}).get("is_synthetic")]
