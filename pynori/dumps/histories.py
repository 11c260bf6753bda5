"""Refuses an import that would mix histories of migrations (`documents/export/arrivals.py`), before it writes.

An import of JSON lines sends its arrivals with its rules. Those of a dump are collected here.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, suppress
from functools import partial
from typing import Any

from pynori import limits
from pynori.documents.catalog import FIELD as CATALOG
from pynori.documents.catalog import Catalog
from pynori.documents.collection_names import MIGRATIONS, record_id
from pynori.documents.export.arrivals import Arrival
from pynori.documents.export.lookups import snapshot_with
from pynori.documents.export.migrations import RecordedMigrations, migrations_of, with_recorded
from pynori.dumps.catalog import CatalogTarget
from pynori.dumps.elements import decoded, metadata_of
from pynori.dumps.reader import DumpReader
from pynori.dumps.selection import Selection
from pynori.dumps.writes import Writes
from pynori.errors import Conflict, InvalidArgument, with_our_errors
from pynori.importer.contents import collection_of, is_same_document
from pynori.letters import to_lower
from pynori.parts.catalog import catalog_of
from pynori.text.filters import lower

_RECORD_MARK = MIGRATIONS.encode()  # Only a document that contains it has to be decoded.


async def refuse_other_histories(target: CatalogTarget, arrivals: Mapping[str, Arrival]) -> None:
    """Raise Conflict unless each arrival may join its collection, which is given in lower case."""
    records, histories = await _read_histories(target)
    for collection, arrival in arrivals.items():
        own = histories.entry(collection).migrations
        names = arrival.against_documents(own)
        if names and await target.has_more_than(collection, arrival.known_count):
            raise Conflict(arrival.describe_obstacle(collection, names[0], own, ""))
        if names := arrival.against_records(records.entry(collection).migrations):
            id = await target.scan(MIGRATIONS, partial(_find_spelling, record_id(collection, names[0])))
            raise Conflict(arrival.describe_obstacle(collection, names[0], own, id))


def _find_spelling(id: str, documents: Iterator[tuple[str, bytes]]) -> str:
    """Return an id as it is stored, since `db.delete` is case-sensitive."""
    return next((stored_id for stored_id, _ in documents if lower(stored_id) == lower(id)), id)


async def _read_histories(target: CatalogTarget) -> tuple[Catalog, Catalog]:
    """Return the migrations that the target has records of, and those together with the names in its catalog."""
    records = await target.scan(MIGRATIONS, migrations_of)
    return records, with_recorded(catalog_of(await target.stored_record()).only_migrations(), records)


class DumpHistory:
    """What a dump says of migrations. `note` must get all its elements before `check` is called."""

    def __init__(self, writes: Writes, target: CatalogTarget) -> None:
        self._writes = writes
        self._options = writes.options
        self._target = target
        self._records = RecordedMigrations()
        self._named = Catalog()

    def note(self, section: str, text: bytes) -> None:
        if section == "Docs" and _RECORD_MARK in text:
            with suppress(InvalidArgument):  # The import leaves it out.
                self._records.add(metadata_of(text).id, text)
        elif section == "DatabaseRecord":
            with suppress(InvalidArgument):
                named = Catalog.of(decoded(text, dict[str, Any]).get(CATALOG)).only_migrations()
                self._named = self._named.merged(named)

    def check(self, is_own_dump: bool, read_again: Callable[[], AbstractContextManager[DumpReader]]) -> None:
        """Raise Conflict if the dump may not join the database. It is read again only if the histories differ."""
        records = self._records.to_catalog()
        brought = with_recorded(self._named, records)
        if "Documents" not in self._options.types or not (is_own_dump or brought.collections):
            return
        _, own = self._writes.on_loop(partial(_read_histories, self._target))
        doubtful = {
            collection
            for collection in (*brought.collections, *own.collections)
            if Arrival(brought.entry(collection).migrations, writes=True).against_documents(
                own.entry(collection).migrations
            )
        }
        if not doubtful:
            return
        written: set[str] = set()
        known_counts = Counter[str]()
        with read_again() as reader:
            for collection, id, json in self._documents(reader, doubtful):
                stored = self._read_stored(id)
                known_counts[collection] += stored is not None and to_lower(collection_of(stored)) == collection
                if stored is None or not is_same_document(stored, json):
                    written.add(collection)
        imported_records = records if self._options.has_collection(MIGRATIONS) else Catalog()
        arrivals = {
            collection: Arrival(
                brought.entry(collection).migrations,
                imported_records.entry(collection).migrations.names,
                collection in written,
                known_counts[collection],
            )
            for collection in sorted(doubtful)
        }
        self._writes.on_loop(partial(refuse_other_histories, self._target, arrivals))

    def _documents(self, reader: DumpReader, collections: set[str]) -> Iterator[tuple[str, str, bytes]]:
        """Yield the collection, the id and the JSON of each document that the import would put into these."""
        selection = Selection(self._writes.database, self._options, self._writes.result.clock)
        for section in reader.sections():
            for text in reader.elements():
                if section != "Docs" or reader.content is not None:
                    continue
                try:
                    metadata = metadata_of(text)
                except InvalidArgument:  # The import leaves it out.
                    continue
                if not (self._options.has_collection(metadata.collection_name) and selection.takes(metadata)):
                    continue
                [(_, json)] = selection.transformed([(metadata, text)])
                if json is not None and (collection := to_lower(collection_of(json))) in collections:
                    yield collection, metadata.id, json

    @with_our_errors
    def _read_stored(self, id: str) -> bytes | None:
        if not id or len(id.encode()) > limits.ID_SIZE_BYTES_MAX:
            return None
        with snapshot_with(self._writes.database, id) as snapshot:
            stored = snapshot.get(id)
            return None if stored is None else stored.json
