"""Reports how a database's disk space is used: by trees, collections, free pages and journals."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from pynori_core.documents import DocumentStore, item_kinds
from pynori_core.tools import space

from pynori.documents.kinds import Kind
from pynori.runtime.files import filesystem
from pynori.runtime.files.folders import JOURNAL_FILE

if TYPE_CHECKING:
    from pynori_core.tools import CollectionSpace, TreeSpace


@dataclass(frozen=True, slots=True)
class SpaceReport:
    """The disk and memory use of one database, in bytes."""

    files: dict[str, int]  # every file of the folder, by name, with its length
    trees: list[TreeSpace]
    collections: list[CollectionSpace]  # the live rows of each collection; empty unless they were asked for
    file_bytes: int  # the size of the data file: trees, structure and free space
    structure_bytes: int  # headers, catalog and bitmaps
    free_bytes: int
    version_bytes: int  # page images in memory

    @property
    def journal_bytes(self) -> int:
        return sum(size for name, size in self.files.items() if JOURNAL_FILE.fullmatch(name))

    @classmethod
    def of(cls, store: DocumentStore, directory: Path | None, *, collections: bool = False) -> SpaceReport:
        """The report of this moment; with `collections` every row is read."""
        usage = space(store, collections)
        files = {} if directory is None else {entry.name: entry.stat().st_size for entry in _files(directory)}
        return cls(
            files, usage["trees"], usage["collections"], usage["file_bytes"], usage["structure_bytes"],
            usage["free_bytes"], usage["version_bytes"],
        )  # fmt: skip

    def lines(self) -> list[str]:
        """The report as lines for people."""
        lines = [f"{'data file':<34}{self.file_bytes:>16,}"]
        for tree in self.trees:
            size = tree["branch_bytes"] + tree["leaf_bytes"] + tree["run_bytes"]
            lines.append(f"  tree {tree['name']:<27}{size:>16,}  {tree['entries']} entries")
        lines.append(f"  {'headers, catalog, bitmaps':<32}{self.structure_bytes:>16,}")
        lines.append(f"  {'free':<32}{self.free_bytes:>16,}")
        lines += [f"{name:<34}{size:>16,}" for name, size in sorted(self.files.items()) if name != "data.pynori"]
        lines.append(f"{'all files':<34}{sum(self.files.values()):>16,}")
        lines.append(f"{'page images in memory':<34}{self.version_bytes:>16,}")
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
            lines.append(line)
        return lines


def _files(directory: Path) -> list[Path]:
    """List the files of a database's folder, including the journals in their subfolder."""
    return [
        *(path for path in directory.iterdir() if not filesystem.is_dir(path)),
        *filesystem.glob(directory, "journals/journal.*"),
    ]
