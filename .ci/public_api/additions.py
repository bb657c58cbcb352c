"""Finds the public items that the next release would freeze."""

from collections.abc import Iterator

from .interface import Export, Interface, Item, tagged


def additions(released: Interface, current: Interface) -> list[str]:
    """Returns the new paths and methods that are not hidden and not `#[non_exhaustive]`."""
    known = {path for export in released.exports for path, _ in with_members(export)}
    added: dict[Item | str, str] = {}
    for export in sorted(current.exports, key=lambda export: export.path.count("::")):
        if export.is_hidden:
            continue
        for path, item in with_members(export):
            if path not in known and not (item and (item.is_hidden or can_grow(item))):
                added.setdefault(item or path, path)
    return sorted(added.values())


def with_members(export: Export) -> Iterator[tuple[str, Item | None]]:
    """Yields the path and the item of an export, and those of its methods and associated items."""
    item = export.item
    yield export.path, item
    if item:
        for block in [item] if item.kind == "trait" else item.inherent_impls():
            for member in block.children(block.inner["items"]):
                yield f"{export.path}::{member.name}", member


def can_grow(item: Item) -> bool:
    """Whether a later release can add fields or variants to a type."""
    if item.kind == "struct":
        kind, inner = tagged(item.inner["kind"])
        if kind == "plain" and inner["has_stripped_fields"]:
            return True
    return item.is_non_exhaustive
