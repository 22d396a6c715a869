"""Reads rustdoc's JSON output and finds every path by which a program can name an item."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = Any

TYPE_KINDS = {"module", "struct", "enum", "union", "trait", "trait_alias", "type_alias"}


@dataclass(frozen=True)
class Item:
    """An entry in the index of one crate."""

    crate: Crate
    id: int

    @property
    def raw(self) -> Json:
        return self.crate.index[str(self.id)]

    @property
    def name(self) -> str:
        return str(self.raw["name"])

    @property
    def kind(self) -> str:
        return str(next(iter(self.raw["inner"])))

    @property
    def inner(self) -> Json:
        return self.raw["inner"][self.kind]

    @property
    def is_non_exhaustive(self) -> bool:
        return bool({"non_exhaustive", "#[non_exhaustive]"} & set(map(str, self.raw["attrs"])))

    def children(self, ids: Iterable[int | None]) -> list[Item]:
        """The items with these ids. rustdoc lists a private field of a tuple as null."""
        return [Item(self.crate, id) for id in ids if id is not None and self.crate.has(id)]


class Crate:
    """The JSON file of one crate."""

    def __init__(self, file: Path) -> None:
        document = json.loads(file.read_text())
        self.index: Json = document["index"]
        self.paths: Json = document["paths"]
        self.root = Item(self, document["root"])

    def has(self, id: int) -> bool:
        return str(id) in self.index

    def mentions_private_type(self, json: Json) -> bool:
        """Whether `json` names a type without `pub`, which rustdoc neither describes nor lists."""
        if isinstance(json, list):
            return any(map(self.mentions_private_type, json))
        if not isinstance(json, dict):
            return False
        path = json.get("resolved_path")
        if path and not self.has(path["id"]) and str(path["id"]) not in self.paths:
            return True
        return self.mentions_private_type(list(json.values()))

    def definition(self, id: int | None, written: str) -> str:
        """The path of an item's definition; `written` if rustdoc does not give it."""
        summary = self.paths.get(str(id))
        return "::".join(summary["path"]) if summary else written


class Workspace:
    """Several crates that may use and re-export each other's items."""

    def __init__(self, files: Iterable[Path]) -> None:
        crates = [Crate(file) for file in files]
        self._defined = {
            (summary["kind"], "::".join(summary["path"])): Item(crate, int(id))
            for crate in crates
            for id, summary in crate.paths.items()
            if summary["crate_id"] == 0 and id in crate.index
        }
        # A function and a module may share a path, so the key includes the namespace.
        self.public: dict[tuple[str, str], Item] = {}
        # Re-exports of other people's crates, with the path of the definition.
        self.foreign: dict[str, str] = {}
        for crate in crates:
            self._walk(crate.root.name, crate.root, ())

    def resolve(self, crate: Crate, id: int | None) -> Item | None:
        """The item that `crate` refers to, if the workspace defines it."""
        if id is not None and crate.has(id) and crate.index[str(id)]["crate_id"] == 0:
            return Item(crate, id)
        summary = crate.paths.get(str(id))
        return summary and self._defined.get((summary["kind"], "::".join(summary["path"])))

    def _walk(self, path: str, item: Item, parents: tuple[Item, ...]) -> None:
        self.public.setdefault((path, namespace(item)), item)
        if item.kind == "module" and item not in parents:
            for name, child in self._exports(path, item, ()):
                self._walk(f"{path}::{name}", child, (*parents, item))

    def _exports(
        self, path: str, scope: Item, globbed: tuple[Item, ...]
    ) -> Iterator[tuple[str, Item]]:
        """The names in a module or enum. Globs come last, because other names shadow them."""
        children = scope.children(scope.inner["items" if scope.kind == "module" else "variants"])
        for child in sorted(children, key=lambda it: it.kind == "use" and it.inner["is_glob"]):
            if child.raw["visibility"] != "public" and child.kind != "variant":
                continue
            if child.kind != "use":
                yield child.name, child
                continue
            target = self.resolve(child.crate, child.inner["id"])
            if target is None:
                source = child.crate.definition(child.inner["id"], child.inner["source"])
                self.foreign[f"{path}::{child.inner['name']}"] = source
            elif not child.inner["is_glob"]:
                yield child.inner["name"], target
            elif target not in globbed:
                yield from self._exports(path, target, (*globbed, target))


def namespace(item: Item) -> str:
    """Rust keeps types, macros and values in separate namespaces."""
    if item.kind in TYPE_KINDS:
        return "type"
    return "macro" if "macro" in item.kind else "value"
