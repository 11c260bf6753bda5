"""Exports a database as a dump: puts the sections in order, compresses them, and encrypts them if a key is given.

`export_items.py` produces the sections that come from a snapshot, and this module adds those of the `Catalog`. The file
is yielded in pieces, so that it can be streamed.
"""

from __future__ import annotations

import gzip
import io
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack
from dataclasses import replace
from typing import Any

from msgspec.json import encode
from pynori_core.documents import DocumentSnapshot

from pynori import limits
from pynori.documents.catalog import FIELD as CATALOG
from pynori.documents.catalog import Catalog as Entries
from pynori.documents.collection_names import MIGRATIONS
from pynori.documents.database import Database
from pynori.documents.export.migrations import migrations_in, with_recorded
from pynori.dumps.catalog import Catalog, with_chosen_rules
from pynori.dumps.export_items import ItemExport, element
from pynori.dumps.indexes import automatic_element, without_analyzers
from pynori.dumps.options import DumpOptions
from pynori.dumps.reader import OWN_BUILD_VERSION, SECTIONS
from pynori.dumps.result import DumpResult, kind_of
from pynori.errors import InvalidArgument
from pynori.indexes.auto import AutoIndexDefinition
from pynori.runtime.files.zstd import zstd
from pynori.security.sealed import SealedWriter
from pynori.subscriptions.definitions import shown

_DELETIONS_LEFT_OUT = {
    "Tombstones": "attachments, revisions, counters and time series",
    "CompareExchangeTombstones": "compare-exchange values",
}
_ZSTD: dict[int, int] = {zstd.CompressionParameter.compression_level: 1, zstd.CompressionParameter.checksum_flag: 1}


def export_pieces(
    database: Database, snapshot: DocumentSnapshot, catalog: Catalog, options: DumpOptions, result: DumpResult
) -> Iterator[bytes]:
    """Yield the bytes of the dump's file. Each step blocks for a short while, and may yield b"".

    Raises PynoriError or EngineError.
    """
    items = ItemExport(database, snapshot, options, result).sections()
    yield from file_pieces(items, migrations_in(snapshot), catalog, options, result)


def file_pieces(
    items: Mapping[str, Iterator[bytes]], recorded: Entries, catalog: Catalog, options: DumpOptions, result: DumpResult
) -> Iterator[bytes]:
    """Return the bytes of a file like `export_pieces`, from what `ItemExport.sections` and `migrations_in` return."""
    catalog = _with_migrations(catalog, recorded, options)
    file = io.BytesIO()
    with ExitStack() as layers:
        below: Any = file if options.key is None else layers.enter_context(SealedWriter(file, options.key))
        packer = gzip.GzipFile("", "wb", 1, below, 0) if options.is_gzip else zstd.ZstdFile(below, "w", options=_ZSTD)
        layers.enter_context(packer)
        for text in gathered(_text(items, catalog, options, result)):
            packer.write(text)
            yield file.getvalue()
            file.truncate(file.seek(0))
    result.end()
    yield file.getvalue()


def _with_migrations(catalog: Catalog, recorded: Entries, options: DumpOptions) -> Catalog:
    """Return a catalog whose record names the migrations of the exported documents, unless the dump has their records.

    Documents need those names, so they get a record even if the options ask for none.
    """
    if "Documents" not in options.types:
        return catalog
    entries = Entries.of(catalog.entries)
    if not options.has_collection(MIGRATIONS):
        entries = with_recorded(entries, recorded)
    if not (past := entries.only_migrations(options.has_collection)).collections:
        return catalog
    record = catalog.record or {}
    exported = Entries.of(record.get(CATALOG)).without_migrations().merged(past)
    return replace(catalog, record={**record, CATALOG: exported.to_json()})


def gathered(pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Join small pieces into larger ones, each bounded in its size and in the number of pieces that it joins."""
    held, size_bytes = [], 0
    for piece in pieces:
        held.append(piece)
        size_bytes += len(piece)
        if size_bytes >= limits.DUMP_PIECE_SIZE_BYTES or len(held) >= limits.DUMP_STEP_ITEMS:
            yield b"".join(held)
            held, size_bytes = [], 0
    yield b"".join(held)


def _text(
    items: Mapping[str, Iterator[bytes]], catalog: Catalog, options: DumpOptions, result: DumpResult
) -> Iterator[bytes]:
    """Yield the uncompressed JSON of the dump."""

    def pairs(kind: str, values: Iterable[tuple[str, str]]) -> Iterator[bytes]:
        for key, value in values:
            result.count(kind, 1, len(value))
            yield element({"Key": key, "Value": value})

    yield b'{"BuildVersion":%d' % OWN_BUILD_VERSION
    for kind, what in _DELETIONS_LEFT_OUT.items():
        if kind in options.types:
            result.leave_out(kind, f"any deletions of {what}", "an export contains only the tombstones of documents")
    sections = {
        "Docs": items["Docs"],
        "RevisionDocuments": items["RevisionDocuments"],
        "Tombstones": items["Tombstones"],
        "Conflicts": items["Conflicts"],
        "Indexes": _indexes(catalog, options, result),
        "Identities": pairs("Identities", ((name, str(last)) for name, last in catalog.identities.items())),
        "CompareExchange": pairs("CompareExchange", ((key, json.decode()) for key, json in catalog.values)),
        "CounterGroups": items["CounterGroups"],
        "Subscriptions": _subscriptions(catalog, result),
        "TimeSeries": items["TimeSeries"],
    }
    for name, pieces in sections.items():
        # The record comes after the documents, or its settings would make RavenDB create revisions of them. It comes
        # before the conflicts, or RavenDB would resolve those.
        if name == "Conflicts" and catalog.record is not None:
            result.begin("DatabaseRecord")
            result.count("DatabaseRecord")
            yield b',"DatabaseRecord":' + encode(with_chosen_rules(catalog.record, options))
        if SECTIONS[name] in options.types:
            result.begin(kind_of(SECTIONS[name]))
            yield b',"%b":[' % name.encode()
            for piece in pieces:
                yield piece[1:]  # the first element has no comma before it
                if piece:
                    break
            yield from pieces
            yield b"]"
    yield b"}"


def _subscriptions(catalog: Catalog, result: DumpResult) -> Iterator[bytes]:
    for entry in catalog.subscriptions:
        result.count("Subscriptions")
        yield element(shown(entry))


def _indexes(catalog: Catalog, options: DumpOptions, result: DumpResult) -> Iterator[bytes]:
    result.count("Indexes", len(catalog.indexes) + len(catalog.automatic_indexes))
    for stored in catalog.indexes.values():
        definition = without_analyzers(stored) if options.remove_analyzers else stored
        yield element({"Type": stored["Type"], "IndexDefinition": definition})
    for name, stored in catalog.automatic_indexes.items():
        try:
            yield element(automatic_element(AutoIndexDefinition.from_json(stored)))
        except InvalidArgument as error:
            result.leave_out("Indexes", f"index '{name}'", error)
