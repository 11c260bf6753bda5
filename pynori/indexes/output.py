"""Writes the results of a map-reduce index as documents into its *output collection*.

Each result is one document, `<collection>/<id of the group>`, which is deleted with its group. The documents are
written before the index commits, so a crash between the two repeats a write but loses none. A rebuilt index first
removes the documents of its predecessor, and never those of users. Each instance of a database writes its own output
documents. They are not replicated.

Indexes with the same name write the same ids, so only the newest may write. An older one permanently loses its
`OutputPermit` before the next one starts, even if it still serves queries.

An index with a pattern (`reference_pattern.py`) also writes *reference documents*, which let users find results by a
predictable id. The pattern computes an id from each result's fields, and the document with that id lists those results
in `ReduceOutputs`. It is written together with them, and deleted with the last one.
"""

from __future__ import annotations

import asyncio
import re
import threading
from collections.abc import Iterable, Iterator, Mapping
from contextlib import closing
from typing import TYPE_CHECKING, Any, TypeVar

import msgspec
from pynori_core.base import EngineError

from pynori.errors import DocumentConflict
from pynori.indexes.reference_pattern import ReferencePattern
from pynori.limits import INDEX_WRITE_BACK_BATCH
from pynori.text.filters import lower

if TYPE_CHECKING:
    from pynori_core.documents import Batch, CommandResult, StoredDocument

    from pynori.documents.database import Database

T = TypeVar("T")
REFUSALS = (EngineError, ValueError)  # What a batch raises when it rejects a single id or document.
ID_IS_TAKEN = "another document has this id"


class OutputPermit:
    """The right of one index to write its output documents."""

    def __init__(self) -> None:
        self.is_revoked = False
        self.follows_unflagged = False  # the index before it wrote its results without the flag FromIndex
        self._writing = threading.Lock()

    def write(self, database: Database, batch: Batch) -> list[CommandResult]:
        """Commit a batch, or drop it if the permit is revoked. Blocks."""
        with self._writing:
            return [] if self.is_revoked else database.execute(batch)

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
        """`pattern` computes the ids of reference documents, and `referring` overrides their collection's name."""
        self._database = database
        self._permit = permit or OutputPermit()
        self._collection = collection
        self._pattern = pattern
        self._reference_collection = referring or f"{collection}/References"
        self._waiting: list[tuple[str, bytes | None]] = []

    def put(self, group_id: str, json: bytes | None) -> None:
        """Queue the result of a group for `write`. None deletes its document."""
        self._waiting.append((f"{self._collection}/{group_id}", json))

    def write(self) -> list[tuple[str, str]]:
        """Write the queued results in batches. They are durable when this returns.

        Return (id, reason) for each document that could not be written. Such a document does not hold up the others.
        """
        queued, self._waiting = self._waiting, []
        left_out: list[tuple[str, str]] = []
        for part in _in_parts(queued):
            batch = self._batch()
            written: dict[str, bytes | None] = dict(part)
            for id, json in part:
                try:
                    if json is not None:
                        batch.put(id, in_collection(json, self._collection))
                except REFUSALS as error:
                    written[id] = None
                    left_out.append((id, f"the result was not written: {error}"))
                if written[id] is None:
                    batch.delete(id)
            if self._pattern is not None:
                for id, changes in self._reference_changes(written.items(), self._pattern).items():
                    obstacle = self._why_invalid_id(id) or self._change_reference(batch, id, changes)
                    if obstacle and any(changes.values()):
                        left_out.append((id, f"the reference document was not written: {obstacle}"))
            for result in self._permit.write(self._database, batch):
                if result.kind == "PUT" and not result.etag:  # A strong database keeps the documents of users.
                    left_out.append((result.id, f"the result was not written: {ID_IS_TAKEN}"))
        return left_out

    def _why_invalid_id(self, text: str) -> str | None:
        """Why a text that the pattern has made from users' values cannot be an id; None if it can."""
        if text.endswith("/"):
            return "an id must not end in /"
        try:
            self._batch().delete(text)
        except REFUSALS as error:
            return str(error)
        return None

    def _batch(self) -> Batch:
        batch = self._database.batch()
        batch.from_index = True
        return batch

    def _reference_changes(
        self, part: Iterable[tuple[str, bytes | None]], pattern: ReferencePattern
    ) -> dict[str, dict[str, bool]]:
        """Return the changes that these results cause, as {reference document's id: {result's id: is listed}}."""
        changes: dict[str, dict[str, bool]] = {}
        spellings: dict[str, str] = {}  # by lower-case id, since ids that differ in case name one document
        for id, json in part:
            before = self._read(id)
            old = None if before is None else pattern.id_of(msgspec.json.decode(before.json))
            new = None if json is None else pattern.id_of(msgspec.json.decode(json))
            for reference, belongs in ((old, False), (new, True)):
                if reference is not None:
                    spelling = spellings.setdefault(lower(reference), reference)
                    changes.setdefault(spelling, {})[id] = belongs
        return changes

    def _change_reference(self, batch: Batch, id: str, changes: Mapping[str, bool]) -> str | None:
        """Add results to a reference document or remove them. Return None, or the reason why that is impossible."""
        try:
            stored = self._database.get(id)
        except DocumentConflict:
            return ID_IS_TAKEN
        listed = [] if stored is None else _listed_in(msgspec.json.decode(stored.json))
        if listed is None:
            return ID_IS_TAKEN
        expected_change_vector: str | None = "" if stored is None else stored.change_vector
        if stored is not None and stored.collection.lower() != self._reference_collection.lower():
            batch.delete(id, expected_change_vector)  # it was left by an index with another collection
            listed, expected_change_vector = [], None
        updated = [result for result in listed if changes.get(result, True)]
        updated += [result for result, belongs in changes.items() if belongs and result not in listed]
        if listed and not updated:
            batch.delete(id, expected_change_vector)
        elif updated != listed:
            batch.put(
                id,
                in_collection(msgspec.json.encode({"ReduceOutputs": updated}), self._reference_collection),
                expected_change_vector,
            )
        return None

    def _read(self, id: str) -> StoredDocument | None:
        """Return a document, or None if it is missing or in conflict. The next write resolves such a conflict."""
        try:
            return self._database.get(id)
        except DocumentConflict:
            return None

    def remove_left(self) -> None:
        """Delete the results that an earlier index has written into the collection, and the references to them."""
        takes_unflagged = self._permit.follows_unflagged
        results = [
            (metadata["@id"], metadata["@change-vector"])
            for metadata in (document["@metadata"] for document in self._documents_of(self._collection))
            if (takes_unflagged or _is_from_index(metadata)) and is_result_id(metadata["@id"], self._collection)
        ]
        for results_part in _in_parts(results):
            batch = self._batch()
            for id, change_vector in results_part:
                batch.delete(id, change_vector)
            self._permit.write(self._database, batch)
        references = [
            (document["@metadata"]["@id"], result_ids)
            for document in self._documents_of(self._reference_collection)
            if (result_ids := [id for id in _listed_in(document) or () if is_result_id(id, self._collection)])
        ]
        for references_part in _in_parts(references):
            batch = self._batch()
            for id, result_ids in references_part:
                self._change_reference(batch, id, dict.fromkeys(result_ids, False))
            self._permit.write(self._database, batch)

    def _documents_of(self, collection: str) -> Iterator[dict[str, Any]]:
        with closing(self._database.stream(collection=collection)) as documents:
            yield from map(msgspec.json.decode, documents)


def is_result_id(id: str, collection: str) -> bool:
    return re.fullmatch(re.escape(collection) + "/[0-9a-f]{32}", id, re.IGNORECASE) is not None


def _is_from_index(metadata: Mapping[str, Any]) -> bool:
    return "FromIndex" in metadata.get("@flags", "")


def _listed_in(document: Mapping[str, Any]) -> list[str] | None:
    """The results that a reference document lists; None for any other document.

    The content decides, since a reference document lacks the flag after a patch or an import.
    """
    listed = document.get("ReduceOutputs")
    if not listed or not isinstance(listed, list):
        return None
    return listed if all(isinstance(id, str) and is_result_id(id, id.rpartition("/")[0]) for id in listed) else None


def _in_parts(items: list[T]) -> Iterator[list[T]]:
    for start in range(0, len(items), INDEX_WRITE_BACK_BATCH):
        yield items[start : start + INDEX_WRITE_BACK_BATCH]


def in_collection(json: bytes, collection: str) -> bytes:
    """Return the JSON of an object with metadata added that puts it into a collection."""
    body = json.rstrip()[:-1]
    metadata = b'"@metadata":{"@collection":%b}}' % msgspec.json.encode(collection)
    return body + (b"," if len(body) > 1 else b"") + metadata
