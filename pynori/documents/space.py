"""Reports how a database's disk space is used: by trees, collections, free pages and journals."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from pynori_core.documents import DocumentStore, item_kinds
from pynori_core.tools import space

from pynori.documents.kinds import Kind

if TYPE_CHECKING:
    from pynori_core.tools import CollectionSpace, TreeSpace


@dataclass(frozen=True, slots=True)
class SpaceReport:
    """Sizes in bytes."""

    files: dict[str, int]  # every file of the folder, by name, as long as it is
    trees: list[TreeSpace]
    collections: list[CollectionSpace]  # live rows; only when they were asked for
    file_bytes: int  # data file: trees, structure and free space
    structure_bytes: int
    free_bytes: int
    version_bytes: int  # page images in memory

    @property
    def journal_bytes(self) -> int:
        return sum(size for name, size in self.files.items() if name.startswith("journal."))

    @classmethod
    def of(cls, store: DocumentStore, directory: Path | None, *, collections: bool = False) -> SpaceReport:
        """The report of this moment; with `collections` every row is read."""
        found = space(store, collections)
        files = {} if directory is None else {entry.name: entry.stat().st_size for entry in _files(directory)}
        return cls(
            files, found["trees"], found["collections"], found["file_bytes"], found["structure_bytes"],
            found["free_bytes"], found["version_bytes"],
        )  # fmt: skip

    def lines(self) -> list[str]:
        """The report as lines for people."""
        made = [f"{'data file':<34}{self.file_bytes:>16,}"]
        for tree in self.trees:
            size = tree["branch_bytes"] + tree["leaf_bytes"] + tree["run_bytes"]
            made.append(f"  tree {tree['name']:<27}{size:>16,}  {tree['entries']} entries")
        made.append(f"  {'headers, catalog, bitmaps':<32}{self.structure_bytes:>16,}")
        made.append(f"  {'free':<32}{self.free_bytes:>16,}")
        made += [f"{name:<34}{size:>16,}" for name, size in sorted(self.files.items()) if name != "data.pynori"]
        made.append(f"{'all files':<34}{sum(self.files.values()):>16,}")
        made.append(f"{'page images in memory':<34}{self.version_bytes:>16,}")
        for collection in self.collections:
            line = (
                f"collection {collection['name'] or '(none)'}: {collection['documents']} documents of "
                f"{collection['document_bytes']:,} bytes, {collection['tombstones']} tombstones of "
                f"{collection['tombstone_bytes']:,}"
            )
            if collection["versions"]:
                line += f", {collection['versions']} versions in conflict of {collection['version_bytes']:,}"
            counts: Mapping[str, object] = collection
            for name in (item_kinds()[kind]["name"].decode() for kind in Kind):
                if counts[f"{name}s"]:
                    line += f", {counts[f'{name}s']} {name}s of {counts[f'{name}_bytes']:,}"
            made.append(line)
        return made


def _files(directory: Path) -> list[Path]:
    """With the journals, wherever they are."""
    return [*(each for each in directory.iterdir() if not each.is_dir()), *directory.glob("journals/journal.*")]
