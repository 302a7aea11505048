"""Prints Rust source that names every public item of the library crates, for `tools/tests/public_api/`.

    RUSTC_BOOTSTRAP=1 RUSTDOCFLAGS='-Z unstable-options --output-format json' cargo doc --workspace --lib --no-deps
    python3 tools/compat/write_public_api.py target/doc > tools/tests/public_api/RELEASE.rs

With `--except FILE...`, lines that earlier releases have pinned are left out.
"""

import argparse
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

Json = dict[str, Any]

CRATES = ["logstore", "sequencer", "fanout", "gateway"]


class Crate:
    """Walks the rustdoc JSON of one crate."""

    def __init__(self, docs: Json) -> None:
        self.index: dict[str, Json] = docs["index"]
        self.root = self.index[str(docs["root"])]

    def items(self, ids: list[int | None]) -> list[Json]:
        return [self.index[str(id)] for id in ids if str(id) in self.index]

    def module(self, module: Json, path: str) -> Iterator[str]:
        for item in self.items(module["inner"]["module"]["items"]):
            export = item["inner"].get("use")
            if export is None:
                yield from self.item(item, f"{path}::{item['name']}")
            elif export["is_glob"]:
                yield from self.module(self.index[str(export["id"])], path)
            elif targets := self.items([export["id"]]):
                yield from self.item(targets[0], f"{path}::{export['name']}")
            else:
                yield f"use {path}::{export['name']} as _;"

    def item(self, item: Json, path: str) -> Iterator[str]:
        [(kind, inner)] = item["inner"].items()
        yield f"use {path} as _;"
        if kind == "module":
            yield from self.module(item, path)
        if kind == "enum" and inner["variants"]:
            yield f"use {path}::{{{', '.join(it['name'] + ' as _' for it in self.items(inner['variants']))}}};"
        if kind in ("struct", "enum") and not is_generic(inner):
            yield from self.members(inner, path)

    def members(self, inner: Json, path: str) -> Iterator[str]:
        """Fields, methods and constants. A generic function cannot be named without arguments for its parameters."""
        shape = inner.get("kind")
        fields = self.items(shape["plain"]["fields"]) if isinstance(shape, dict) and "plain" in shape else []
        if fields:
            yield f"fields!({path}: {' '.join(escaped(it['name']) for it in fields)});"
        blocks = [it["inner"]["impl"] for it in self.items(inner["impls"])]
        members = [member for block in blocks if block["trait"] is None for member in self.items(block["items"])]
        if names := [it["name"] for it in members if not is_generic(it["inner"].get("function", {}))]:
            yield f"members!({path}: {' '.join(names)});"


def escaped(name: str) -> str:
    return "r#type" if name == "type" else name


def is_generic(inner: Json) -> bool:
    return any("lifetime" not in it["kind"] for it in inner.get("generics", {}).get("params", []))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("docs", type=Path)
    parser.add_argument("--except", dest="earlier", type=Path, nargs="*", default=[])
    args = parser.parse_args()
    pinned = {line for path in args.earlier for line in path.read_text().splitlines()}
    crates = {name: Crate(json.loads((args.docs / f"{name}.json").read_text())) for name in CRATES}
    lines = {line for name, crate in crates.items() for line in crate.module(crate.root, name)}
    print("\n".join(sorted(lines - pinned)))


if __name__ == "__main__":
    main()
