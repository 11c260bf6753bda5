"""Writes the results of a reduce as documents of a collection of their own, in step with the index.

Each group is one document, `<collection>/<id of the group>`, which is deleted with the group. The documents are written
before the index commits. So a crash between the two repeats a write, and loses none. An index that is built anew first
removes the documents of the earlier one. Each instance of a database writes its own; they are not replicated.

Indexes of one name write the same ids, so only the newest may write. An earlier one loses its `OutputPermit` for good
before the next one starts, also while it still serves queries.

With a pattern (reference_pattern.py) there are reference documents, too. Results whose fields give the same id are
listed in the document of that id, in `ReduceOutputs`. It is written together with them, and deleted with the last one.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterable
from contextlib import closing
from typing import TYPE_CHECKING

import msgspec

from pynori.errors import DocumentConflict
from pynori.indexes.reference_pattern import ReferencePattern
from pynori.limits import INDEX_WRITE_BACK_BATCH

if TYPE_CHECKING:
    from pynori_core.documents import Batch, StoredDocument

    from pynori.documents.database import Database


class OutputPermit:
    """The right of one index to write its output documents."""

    def __init__(self) -> None:
        self.is_revoked = False
        self._writing = threading.Lock()

    def write(self, database: Database, batch: Batch) -> None:
        """Commit a batch, or drop it if the permit is revoked. Blocks."""
        with self._writing:
            if not self.is_revoked:
                database.execute(batch)

    async def revoke(self) -> None:
        """When this returns, the index has made its last write."""
        self.is_revoked = True
        if self._writing.locked():
            await asyncio.to_thread(self._wait_for_write)

    def _wait_for_write(self) -> None:
        with self._writing:
            pass


class OutputWriter:
    """Writes the results of one index. Used by the thread of its batch."""

    def __init__(
        self,
        database: Database,
        collection: str,
        pattern: ReferencePattern | None = None,
        referring: str | None = None,
        permit: OutputPermit | None = None,
    ) -> None:
        """pattern: gives the ids of reference documents. referring: their collection, when it has a name of its own."""
        self._database = database
        self._permit = permit or OutputPermit()
        self._collection = collection
        self._pattern = pattern
        self._referring = referring or f"{collection}/References"
        self._waiting: list[tuple[str, bytes | None]] = []

    def put(self, group_id: str, json: bytes | None) -> None:
        """The result of a group; None: the group is gone."""
        self._waiting.append((f"{self._collection}/{group_id}", json))

    def write(self) -> None:
        """Write what waits, in batches. It is durable when this returns."""
        waiting, self._waiting = self._waiting, []
        for start in range(0, len(waiting), INDEX_WRITE_BACK_BATCH):
            part = waiting[start : start + INDEX_WRITE_BACK_BATCH]
            batch = self._batch()
            for id, json in part:
                if json is None:
                    batch.delete(id)
                else:
                    batch.put(id, in_collection(json, self._collection))
            if self._pattern is not None:
                self._refer(batch, part, self._pattern)
            self._permit.write(self._database, batch)

    def _batch(self) -> Batch:
        batch = self._database.batch()
        batch.from_index = True
        return batch

    def _refer(self, batch: Batch, part: Iterable[tuple[str, bytes | None]], pattern: ReferencePattern) -> None:
        """Update the reference documents of these results, in the same transaction."""
        changed: dict[str, dict[str, bool]] = {}  # by id of the listing: of a result, whether it belongs there
        for id, json in part:
            before = self._read(id)
            old = None if before is None else pattern.id_of(msgspec.json.decode(before.json))
            new = None if json is None else pattern.id_of(msgspec.json.decode(json))
            if old is not None and old != new:
                changed.setdefault(old, {})[id] = False
            if new is not None:
                changed.setdefault(new, {})[id] = True
        for reference, results in changed.items():
            found = self._read(reference)
            listed = [] if found is None else list(msgspec.json.decode(found.json).get("ReduceOutputs") or [])
            kept = [each for each in listed if results.get(each, True)]
            kept += [each for each, belongs in results.items() if belongs and each not in listed]
            if not kept and found is not None:
                batch.delete(reference)
            elif kept != listed:
                batch.put(reference, in_collection(msgspec.json.encode({"ReduceOutputs": kept}), self._referring))

    def _read(self, id: str) -> StoredDocument | None:
        """The document of an id; None when it is missing, or in conflict, which the next write ends."""
        try:
            return self._database.get(id)
        except DocumentConflict:
            return None

    def remove_left(self) -> None:
        """Delete the documents that an earlier index has written into the collection, and their reference documents."""
        with closing(self._database.stream(prefix=f"{self._collection}/")) as found:
            ids = [id for id in map(id_in, found) if id is not None]
        with closing(self._database.stream(collection=self._referring)) as found:
            ids += [id for id in map(id_in, found) if id is not None]
        for start in range(0, len(ids), INDEX_WRITE_BACK_BATCH):
            batch = self._batch()
            for id in ids[start : start + INDEX_WRITE_BACK_BATCH]:
                batch.delete(id)
            self._permit.write(self._database, batch)


def in_collection(json: bytes, collection: str) -> bytes:
    """An object's JSON as a document of a collection."""
    body = json.rstrip()[:-1]
    metadata = b'"@metadata":{"@collection":%b}}' % msgspec.json.encode(collection)
    return body + (b"," if len(body) > 1 else b"") + metadata


def id_in(json: bytes) -> str | None:
    """The id in the metadata of a document."""
    found = msgspec.json.decode(json).get("@metadata", {}).get("@id")
    return found if isinstance(found, str) else None
