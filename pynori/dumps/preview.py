"""Summarizes a dump without importing it: its collections with their first documents, its indexes, and item counts."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import IO

import msgspec

from pynori import limits
from pynori.documents.shortening import shortened
from pynori.dumps import legacy
from pynori.dumps.elements import decoded, metadata_of
from pynori.dumps.reader import SECTIONS, DumpReader, open_dump
from pynori.errors import InvalidArgument

ITEMS_MAX = 100_000  # The preview stops after this many elements, which take about a second.
NAMES_MAX = 200  # of collections, and of indexes


class Collection(msgspec.Struct, rename="pascal"):
    count: int = 0
    documents: list[msgspec.Raw] = []


class Preview(msgspec.Struct, rename="pascal"):
    collections: dict[str, Collection] = {}
    indexes: list[str] = []
    counts: dict[str, int] = {}  # by the type of the options
    is_whole_file: bool = False
    error: str | None = None  # the damage at which the import will end


class _Index(msgspec.Struct, rename="pascal"):
    index_definition: dict[str, object] = {}


def preview(file: IO[bytes], check: Callable[[], None]) -> Preview:
    """Read the beginning of a dump, and return its summary. This blocks, and calls `check` now and then.

    Raises InvalidArgument if the file is not a dump. Damage after the first element is reported in `Preview.error`
    instead.
    """
    found = Preview()
    try:
        with open_dump(file, None, check) as reader:
            found.is_whole_file = _read(reader, found)
    except InvalidArgument as error:
        if not found.counts:
            raise
        found.error = error.message
    return found


def _read(reader: DumpReader, found: Preview) -> bool:
    """Add up to ITEMS_MAX elements to the preview, and return whether that was the whole file."""
    left = ITEMS_MAX
    for section in reader.sections():
        for text in reader.elements():
            if not left:
                return False
            left -= 1
            kind = SECTIONS.get(section, "Unknown") if reader.content is None else "Attachments"
            found.counts[kind] = found.counts.get(kind, 0) + 1
            with suppress(InvalidArgument):  # an import leaves that element out
                if kind == "Documents":
                    _add_document(found, legacy.document_of(text)[0] if reader.is_legacy else text)
                elif kind == "Indexes" and len(found.indexes) < NAMES_MAX:
                    name = decoded(text, _Index).index_definition.get("Name")
                    found.indexes += [name[: limits.ID_SIZE_BYTES_MAX]] if isinstance(name, str) else []
    return True


def _add_document(found: Preview, json: bytes | None) -> None:
    if json is None:
        return
    name = metadata_of(json).collection_name[: limits.ID_SIZE_BYTES_MAX]
    if name in found.collections or len(found.collections) < NAMES_MAX:
        collection = found.collections.setdefault(name, Collection())
        collection.count += 1
        if len(collection.documents) < limits.IMPORT_PREVIEW_ROWS:
            with suppress(msgspec.DecodeError, UnicodeDecodeError):
                collection.documents.append(shortened(json))
