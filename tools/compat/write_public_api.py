"""Prints Rust source that uses the whole public API of the client crates, for `tools/tests/public_api/`.

    RUSTC_BOOTSTRAP=1 RUSTDOCFLAGS='-Z unstable-options --output-format json' \\
        cargo doc --lib --no-deps --all-features -p skein-ids -p skein-model -p skein-protocol -p skein-client
    python3 tools/compat/write_public_api.py target/doc --except tools/tests/public_api/client_*.rs > new.rs

Lines that the files after `--except` have pinned are left out. Name the result `client_MAJOR_MINOR.rs`, and include it
in `client.rs`, which defines the macros.
"""

import argparse
import re
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from rustdoc import Crate, Export, Json, Syntax, angled, exports, named_parameters, tagged

CRATES = ["skein_ids", "skein_model", "skein_protocol", "skein_client"]
# Traits that stable Rust cannot name, or that only reflect private fields.
UNPINNED_TRAITS = set("Drop Freeze RefUnwindSafe StructuralPartialEq TrivialClone UnsafeUnpin UnwindSafe".split())
NO_GENERICS: Json = {"params": [], "where_predicates": []}
# Matches a type that has no public path, and therefore cannot appear in a signature.
INFERRED = re.compile(r"(?<![\w'])_(?!\w)")
# Matches a file that a build script wrote. Its types grow with the protocol.
GENERATED = re.compile(r"/build/[^/]+/out/")


def pin_item(syntax: Syntax, path: str, item: Json) -> Iterator[str]:
    match tagged(item["inner"]):
        case "function", function:
            yield pin_function(syntax, path, function, NO_GENERICS)
        case (("constant" | "static"), constant):
            yield f"constant!({path}: {syntax.type(constant['type'])});"
        case "type_alias", alias:
            yield f"same_type!({instance(path, alias)}, {syntax.type(alias['type'])});"
        case "trait", trait:
            yield from pin_trait(syntax, path, trait)
        case (("struct" | "enum"), definition):
            yield from pin_fields(syntax, path, definition)
            blocks = [it["inner"]["impl"] for it in syntax.crate.items(definition["impls"])]
            yield from pin_implementations(syntax, [it for it in blocks if it["trait"]])
            if "non_exhaustive" not in item["attrs"] and not GENERATED.search(item["span"]["filename"]):
                yield from pin_exhaustive(syntax, path, definition)
            for block in blocks:
                if not block["trait"]:
                    yield from pin_members(syntax, block)


def instance(path: str, definition: Json) -> str:
    """Writes a type or trait with its own generic parameters as arguments."""
    return path + angled([it["name"] for it in definition["generics"]["params"]])


def pin_fields(syntax: Syntax, path: str, definition: Json) -> Iterator[str]:
    syntax = replace(syntax, self_type=instance(path, definition))
    parameters = syntax.parameters(definition["generics"])
    owner = f"[{parameters}] " * bool(parameters) + syntax.self_type
    if fields := typed_fields(syntax, definition.get("kind", "unit")):
        yield f"typed_fields!({owner} {{ {fields} }});"
    for variant in syntax.crate.items(definition.get("variants", [])):
        inner = variant["inner"]["variant"]
        if fields := typed_fields(syntax, inner["kind"]):
            yield f"variant!({path}::{variant['name']} {{ {fields} }});"
        elif inner["discriminant"]:
            yield f"const _: () = assert!({path}::{variant['name']} as i64 == {inner['discriminant']['value']});"
        else:
            yield f"constant!({path}::{variant['name']}: {path});"


def typed_fields(syntax: Syntax, shape: Json | str) -> str:
    if isinstance(shape, str):
        return ""
    kind, inner = tagged(shape)
    fields = syntax.crate.items(inner if kind == "tuple" else inner["fields"])
    return ", ".join(f"{escaped(it['name'])}: {syntax.type(it['inner']['struct_field'])}" for it in fields)


def pin_exhaustive(syntax: Syntax, path: str, definition: Json) -> Iterator[str]:
    """Writes a match or a literal that a new variant or field breaks, if a program can write one."""
    owner, generics = instance(path, definition), definition["generics"]
    head, where = f"fn f{syntax.parameters(generics)}", syntax.where(generics)
    if "variants" in definition:
        patterns = [variant_pattern(syntax.crate, it) for it in syntax.crate.items(definition["variants"])]
        body = f"use {path} as Enum; match it {{ {' | '.join(patterns)} => {{}} }}"
        yield f"const _: () = {{ {head}(it: {owner}){where} {{ {body} }} }};"
    elif not has_hidden_fields(definition["kind"]):
        literal = path + all_fields(syntax.crate, definition["kind"], "any()")
        yield f"const _: () = {{ {head}() -> {owner}{where} {{ {literal} }} }};"


def variant_pattern(crate: Crate, variant: Json) -> str:
    shape = variant["inner"]["variant"]["kind"]
    is_open = "non_exhaustive" in variant["attrs"] or has_hidden_fields(shape)
    return f"Enum::{variant['name']}" + (" { .. }" if is_open else all_fields(crate, shape, "_"))


def has_hidden_fields(shape: Json | str) -> bool:
    if isinstance(shape, str):
        return False
    kind, inner = tagged(shape)
    return None in inner if kind == "tuple" else bool(inner["has_stripped_fields"])


def all_fields(crate: Crate, shape: Json | str, value: str) -> str:
    """Writes what follows the name in a pattern or a literal, with `value` for each field."""
    if isinstance(shape, str):
        return ""
    kind, inner = tagged(shape)
    if kind == "tuple":
        return f"({', '.join(value for _ in inner)})"
    fields = [f"{escaped(it['name'])}: {value}" for it in crate.items(inner["fields"])]
    return f" {{ {', '.join(fields)} }}"


def pin_implementations(syntax: Syntax, blocks: list[Json]) -> Iterator[str]:
    traits: dict[tuple[str, str], list[str]] = {}
    for block in blocks:
        if block["blanket_impl"] or block["is_negative"] or block["trait"]["path"] in UNPINNED_TRAITS:
            continue
        owner = syntax.type(block["for"])
        trait = replace(syntax, self_type=owner).path(block["trait"])
        if (named := re.sub("&(?!')", "&'any ", trait)) != trait:
            trait = f"for<'any> {named}"
        if not INFERRED.search(f"{owner} {trait}"):
            generics = syntax.parameters(block["generics"]), syntax.where(block["generics"])
            traits.setdefault(("[{}] [{}] ".format(*generics) * any(generics), owner), []).append(trait)
    for (prefix, owner), names in traits.items():
        yield f"implements!({prefix}{owner}: {' + '.join(sorted(names))});"


def pin_members(syntax: Syntax, block: Json) -> Iterator[str]:
    syntax = replace(syntax, self_type=syntax.type(block["for"]))
    for member in syntax.crate.items(block["items"]):
        path = f"<{syntax.self_type}>::{escaped(member['name'])}"
        match tagged(member["inner"]):
            case "function", function:
                yield pin_function(syntax, path, function, block["generics"])
            case "assoc_const", constant:
                yield f"constant!({path}: {syntax.type(constant['type'])});"


def pin_function(syntax: Syntax, path: str, function: Json, outer: Json) -> str:
    """Writes a caller that passes the released argument types, and expects the released result."""
    generics, header, output = (outer, function["generics"]), function["header"], function["sig"]["output"]
    inputs = {f"a{number}": syntax.type(type) for number, (_, type) in enumerate(function["sig"]["inputs"])}
    arguments = ", ".join(f"{name}: {type}" for name, type in inputs.items())
    if INFERRED.search(arguments):
        return f"constant!({path}: _);"
    explicit = angled([it["name"] for it in named_parameters(function["generics"]) if "lifetime" not in it["kind"]])
    call = f"{path}{'::' * bool(explicit)}{explicit}({', '.join(inputs)})"
    if header["is_async"]:
        # Whether a generic future is `Send` depends on the caller's types.
        is_generic = any("type" in it["kind"] for one in generics for it in one["params"])
        call = f"{call}.await" if is_generic else f"sendable({call}).await"
    if output and "impl_trait" in output:
        result = f"&dyn {syntax.bound(output['impl_trait'][0])} = &{call}"
    else:
        result = f"{replace(syntax, infers_opaque_types=True).type(output)} = {call}"
    qualifier = "async " * header["is_async"] + "const " * header["is_const"]
    signature = f"{qualifier}fn f{syntax.parameters(*generics)}({arguments}){syntax.where(*generics)}"
    return f"const _: () = {{ {signature} {{ let r: {result}; forget(r) }} }};"


def pin_trait(syntax: Syntax, path: str, trait: Json) -> Iterator[str]:
    """Implements a trait with only its required methods, and with all of them."""
    members = syntax.crate.items(trait["items"])
    required = [it for it in members if not it["inner"].get("function", {}).get("has_body")]
    head = f"impl{syntax.parameters(trait['generics'])} {instance(path, trait)} for Own"
    for methods in (required, members):
        body = " ".join(member_definition(syntax, it) for it in methods)
        yield f"const _: () = {{ #[derive(Debug)] struct Own; {head} {{ {body} }} }};"


def member_definition(syntax: Syntax, member: Json) -> str:
    name, function = member["name"], member["inner"].get("function")
    if not function:
        return f"type {name} = ();"
    generics, signature = function["generics"], function["sig"]
    inputs = ", ".join(f"{it if it == 'self' else '_'}: {syntax.type(type)}" for it, type in signature["inputs"])
    tail = syntax.returns(signature["output"]) + syntax.where(generics)
    return f"fn {name}{syntax.parameters(generics)}({inputs}){tail} {{ unreachable!() }}"


def escaped(name: str) -> str:
    return "r#type" if name == "type" else name


def pin_exports(public: list[Export]) -> Iterator[str]:
    """Pins each item in full under its first public path, and its other paths as names of the same item."""
    first = {it.definition: it for it in reversed(public) if it.item}
    paths = {definition: it.path for definition, it in first.items()}
    for export in public:
        yield f"use {export.path} as _;"
        original = first.get(export.definition)
        if not original or not original.item:
            continue
        kind, inner = tagged(original.item["inner"])
        if export is original or kind == "function":
            yield from pin_item(Syntax(original.crate, paths), export.path, export.item or original.item)
        elif kind in ("struct", "enum") and not inner["generics"]["params"]:
            yield f"same_type!({export.path}, {original.path});"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("docs", type=Path)
    parser.add_argument("--except", dest="earlier", type=Path, nargs="*", default=[])
    args = parser.parse_args()
    pinned = {line for path in args.earlier for line in path.read_text().splitlines()}
    crates = {name: Crate(args.docs / f"{name}.json") for name in CRATES}
    public = [it for name, crate in crates.items() for it in exports(crates, crate, crate.root, name)]
    print("\n".join(sorted(set(pin_exports(public)) - pinned)))


if __name__ == "__main__":
    main()
