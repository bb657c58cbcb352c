"""Reads rustdoc's JSON of several crates, and finds the public paths of their items."""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = Any

# Functions, constants and macros can share a name with a type or a module.
NAMESPACES = {"function": "value", "constant": "value", "static": "value", "macro": "macro"}


def tagged(value: Json) -> tuple[str, Json]:
    """Returns the variant name and the content of a serialized Rust enum."""
    if isinstance(value, str):
        return value, None
    ((name, content),) = value.items()
    return name, content


class Crate:
    """The rustdoc JSON of one crate."""

    def __init__(self, file: Path) -> None:
        document = json.loads(file.read_text())
        self.name = file.stem
        self.root: int = document["root"]
        self.index: dict[int, Json] = {int(key): item for key, item in document["index"].items()}
        self.paths: dict[int, Json] = {int(key): entry for key, entry in document["paths"].items()}
        self.definitions = {
            (*entry["path"], entry["kind"]): key for key, entry in self.paths.items() if entry["crate_id"] == 0
        }

    def deprecated_aliases(self) -> set[str]:
        uses = (item for item in self.index.values() if "use" in item["inner"] and item["deprecation"])
        return {item["inner"]["use"]["name"] for item in uses}


@dataclass(frozen=True)
class Item:
    """An item, in the crate that defines it."""

    crate: Crate
    id: int

    @property
    def json(self) -> Json:
        return self.crate.index[self.id]

    @property
    def name(self) -> str:
        return str(self.json["name"])

    @property
    def kind(self) -> str:
        return tagged(self.json["inner"])[0]

    @property
    def inner(self) -> Json:
        return tagged(self.json["inner"])[1]

    @property
    def is_hidden(self) -> bool:
        """A deprecated item does not count, because an earlier release has offered it."""
        return any("doc(hidden)" in str(attribute) for attribute in self.json["attrs"]) and not self.json["deprecation"]

    @property
    def is_non_exhaustive(self) -> bool:
        return "non_exhaustive" in self.json["attrs"]

    def children(self, ids: list[int]) -> list["Item"]:
        return [Item(self.crate, child) for child in ids if child in self.crate.index]

    def inherent_impls(self) -> list["Item"]:
        if self.kind not in ("struct", "enum"):
            return []
        return [block for block in self.children(self.inner["impls"]) if block.inner["trait"] is None]


@dataclass(frozen=True)
class Export:
    """A public path. `item` is `None` for a re-export from outside the workspace."""

    path: str
    item: Item | None
    is_hidden: bool

    @property
    def crate_name(self) -> str:
        return self.path.split("::")[0]


class Interface:
    """The stable paths of all crates whose JSON files are in a folder.

    A hidden path, or one in an internal crate or a module named `internal`, is not stable. An item that is defined
    there still belongs to the interface if a stable path re-exports it.
    """

    def __init__(self, folder: Path, internal_crates: set[str]) -> None:
        self.crates = {file.stem: Crate(file) for file in sorted(folder.glob("*.json"))}
        self.internal_crates = internal_crates
        exports = [
            export
            for crate in self.crates.values()
            for export in self._walk(Export(crate.name, Item(crate, crate.root), is_hidden=False), ())
        ]
        # A deprecated alias is hidden too, but an earlier release has offered it.
        aliases = {name for crate in self.crates.values() for name in crate.deprecated_aliases()}
        offered = [export for export in exports if not export.is_hidden or export.path.split("::")[-1] in aliases]
        self.hidden_paths = {export.path for export in exports} - {export.path for export in offered}
        self.exports = [export for export in offered if not self.is_internal(export.path)]
        # The main path of an item is its shortest stable one, in its own crate if there is one.
        # An internal item has a main path too, because a stable signature may name it.
        self.main_paths: dict[Item, str] = {}
        for export in sorted(self.exports, key=_preference) + sorted(exports, key=_preference):
            if export.item:
                self.main_paths.setdefault(export.item, export.path)

    def is_internal(self, path: str) -> bool:
        path = path.split("<")[0]
        crate_name, *rest = path.split("::")
        return crate_name in self.internal_crates or "internal" in rest or path in self.hidden_paths

    def resolve(self, crate: Crate, item_id: int | None) -> Item | None:
        """Finds the definition of an item that `crate` mentions, if it is in the workspace."""
        if item_id is None:
            return None
        if item_id in crate.index and crate.index[item_id]["crate_id"] == 0:
            return Item(crate, item_id)
        entry = crate.paths.get(item_id)
        owner = entry and self.crates.get(entry["path"][0])
        if not entry or not owner:
            return None
        found = owner.definitions.get((*entry["path"], entry["kind"]))
        if found is None or found not in owner.index:
            return None
        return Item(owner, found)

    def _walk(self, export: Export, parents: tuple[Item, ...]) -> Iterator[Export]:
        yield export
        module = export.item
        if module is None or module.kind != "module" or module in parents:
            return
        for member in self._members(module).values():
            child = Export(f"{export.path}::{member.path}", member.item, export.is_hidden or member.is_hidden)
            yield from self._walk(child, (*parents, module))

    def _members(self, module: Item) -> dict[tuple[str, str], Export]:
        """Returns the names in a module, by name and namespace. An explicit name shadows one from a glob."""
        explicit: dict[tuple[str, str], Export] = {}
        from_globs: dict[tuple[str, str], Export] = {}
        for child in module.children(module.inner["items"]):
            if child.kind == "impl" or (child.kind == "module" and child.inner["is_stripped"]):
                continue
            target = self.resolve(module.crate, child.inner["id"]) if child.kind == "use" else child
            if child.kind == "use" and child.inner["is_glob"]:
                if target is None or target.kind != "module":
                    raise SystemExit(f"cannot follow `pub use {child.inner['source']}::*` in {module.crate.name}")
                for key, member in self._members(target).items():
                    from_globs[key] = Export(member.path, member.item, member.is_hidden or child.is_hidden)
                continue
            name = child.inner["name"] if child.kind == "use" else child.name
            namespace = NAMESPACES.get(target.kind, "type") if target else "type"
            is_hidden = child.is_hidden or bool(target and target.is_hidden)
            explicit[name, namespace] = Export(name, target, is_hidden)
        return from_globs | explicit


def _preference(export: Export) -> tuple[bool, int, str]:
    is_foreign = export.item is None or export.item.crate.name != export.crate_name
    return is_foreign, export.path.count("::"), export.path
