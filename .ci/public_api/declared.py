"""Compares the public items of the working tree with the list that declares them."""

from collections.abc import Iterator
from pathlib import Path

from .checks import fields
from .interface import Interface, Item

FILE = Path(".ci/public-api.txt")


def read(workspace: Path) -> set[str]:
    return set((workspace / FILE).read_text().split())


def write(paths: set[str]) -> None:
    FILE.write_text("".join(f"{path}\n" for path in sorted(paths)))


def public_paths(interface: Interface) -> set[str]:
    """Returns each public path. The members of an item stand only under its main path."""
    paths = set()
    for export in interface.exports:
        paths.add(export.path)
        if export.item and interface.main_paths[export.item] == export.path:
            paths |= {f"{export.path}::{member.name}" for member in members(export.item) if not member.is_hidden}
    return paths


def members(item: Item) -> Iterator[Item]:
    """Yields the fields, variants, methods and associated items."""
    if item.kind == "struct":
        yield from fields(item)
    if item.kind == "enum":
        yield from item.children(item.inner["variants"])
    for block in [item] if item.kind == "trait" else item.inherent_impls():
        yield from block.children(block.inner["items"])


def differences(declared: set[str], found: set[str]) -> list[str]:
    removed = [f"removed: {path}" for path in sorted(declared - found)]
    return removed + [f"not declared: {path}" for path in sorted(found - declared)]
