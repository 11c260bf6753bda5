"""Writes the results of a map-reduce index as documents into its *output collection*.

Each result is one document, `<collection>/<id of the group>`, which is deleted with its group. The documents are
written before the index commits, so a crash between the two repeats a write but loses none. A rebuilt index first
removes the documents of its predecessor, and never those of users. Each instance of an eventually consistent database
writes its own output documents, which are not replicated. In a strong database, one member writes them for all.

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
from typing import TYPE_CHECKING, Any

import msgspec
from pynori_core.base import EngineError
from pynori_core.writer import without_metadata

from pynori.errors import DocumentConflict
from pynori.indexes.reference_pattern import ReferencePattern
from pynori.letters import to_lower
from pynori.limits import INDEX_WRITE_BACK_BATCH
from pynori.text.filters import lower

if TYPE_CHECKING:
    from pynori_core.documents import Batch, StoredDocument

    from pynori.documents.database import Database
    from pynori.documents.output_routes import OutputRoute

REFUSALS = (EngineError, ValueError)  # What a batch raises when it rejects a single id or document.
ID_IS_TAKEN = "another document has this id"
_BATCH_SIZE_BYTES = 8 << 20  # of JSON, which leaves room for its binary form and the reference documents


class OutputPermit:
    """The right of one index to write its output documents."""

    def __init__(self) -> None:
        self.is_revoked = False
        self.follows_unflagged = False  # the index before it wrote its results without the flag FromIndex
        self.route: OutputRoute | None = None  # that has carried all its results; None for the database's first
        self._writing = threading.Lock()

    def route_of(self, database: Database) -> OutputRoute:
        return self.route or database.output_routes.first

    def write(self, database: Database, batch: Batch) -> None:
        """Commit a batch, or drop it if the permit is revoked. Blocks."""
        with self._writing:
            if not self.is_revoked:
                self.route_of(database).write(batch)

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
        if self._permit.route_of(self._database).is_closed:
            return []
        left_out: list[tuple[str, str]] = []
        for part in _in_batches(queued):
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
                left_out += self._change_references(batch, self._reference_changes(written.items(), self._pattern))
            self._permit.write(self._database, batch)
        return left_out

    def _change_references(self, batch: Batch, changes: Mapping[str, Mapping[str, bool]]) -> list[tuple[str, str]]:
        left_out = []
        for id, listing in changes.items():
            obstacle = self._why_invalid_id(id) or self._change_reference(batch, id, listing)
            if obstacle and any(listing.values()):
                left_out.append((id, f"the reference document was not written: {obstacle}"))
        return left_out

    def last_etag(self) -> int:
        """Return the etag of the last change of the output collection."""
        return self._database.collection_etags().get(lower(self._collection), 0)

    def replace_all(self, results: Iterable[tuple[str, bytes]]) -> list[tuple[str, str]]:
        """Write only what it takes for these results, by group id, to be all that are stored. Return as `write`."""
        self._waiting = []
        left_out = []
        surplus_ids = {lower(id) for id, _ in self._stored_results()}
        for group_id, json in results:
            id = f"{self._collection}/{group_id}"
            is_stored = lower(id) in surplus_ids and self._has_content(id, json)
            surplus_ids.discard(lower(id))
            if not is_stored:
                self.put(group_id, json)
            if len(self._waiting) == INDEX_WRITE_BACK_BATCH:
                left_out += self.write()
        for id in surplus_ids:
            self.put(id.rpartition("/")[2], None)
        left_out += self.write()
        left_out += self._repair_references()
        return list(dict.fromkeys(left_out))

    def _has_content(self, id: str, json: bytes) -> bool:
        stored = self._read(id)
        try:
            return stored is not None and without_metadata(stored.json) == without_metadata(json)
        except REFUSALS:
            return False

    def _repair_references(self) -> list[tuple[str, str]]:
        """Make the reference documents list the stored results. An earlier index may have had another pattern."""
        changes = {lower(id): (id, dict.fromkeys(result_ids, False)) for id, result_ids in self._stored_references()}
        if self._pattern is not None:
            for document in filter(self._is_result, self._documents_of(self._collection)):
                if (id := self._pattern.id_of(document)) is not None:
                    _, listing = changes.setdefault(lower(id), (id, {}))
                    listing[document["@metadata"]["@id"]] = True
        left_out = []
        for part in _in_parts(list(changes.values())):
            batch = self._batch()
            left_out += self._change_references(batch, dict(part))
            self._permit.write(self._database, batch)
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
        if stored is not None and to_lower(stored.collection) != to_lower(self._reference_collection):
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
        if self._permit.route_of(self._database).is_closed:
            return
        for results_part in _in_parts(self._stored_results()):
            batch = self._batch()
            for id, change_vector in results_part:
                batch.delete(id, change_vector)
            self._permit.write(self._database, batch)
        for references_part in _in_parts(self._stored_references()):
            batch = self._batch()
            for id, result_ids in references_part:
                self._change_reference(batch, id, dict.fromkeys(result_ids, False))
            self._permit.write(self._database, batch)

    def _is_result(self, document: Mapping[str, Any]) -> bool:
        metadata = document["@metadata"]
        may_be_own = self._permit.follows_unflagged or _is_from_index(metadata)
        return may_be_own and is_result_id(metadata["@id"], self._collection)

    def _stored_results(self) -> list[tuple[str, str]]:
        """Return the id and the change vector of each result in the collection."""
        results = filter(self._is_result, self._documents_of(self._collection))
        return [(result["@metadata"]["@id"], result["@metadata"]["@change-vector"]) for result in results]

    def _stored_references(self) -> list[tuple[str, list[str]]]:
        """Return the id of each reference document, with the results of this collection that it lists."""
        return [
            (document["@metadata"]["@id"], result_ids)
            for document in self._documents_of(self._reference_collection)
            if (result_ids := [id for id in _listed_in(document) or () if is_result_id(id, self._collection)])
        ]

    def _documents_of(self, collection: str) -> Iterator[dict[str, Any]]:
        with closing(self._database.stream(collection=collection)) as documents:
            yield from map(msgspec.json.decode, documents)


def result_id(group_id: str, number: int) -> str:
    """Return the id of one of a group's results: the group's id, padded to 32 hexadecimal digits, plus `number`."""
    return f"{(int(group_id.ljust(32, '0'), 16) + number) % (1 << 128):032x}" if number else group_id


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


def _in_parts[T](items: list[T]) -> Iterator[list[T]]:
    for start in range(0, len(items), INDEX_WRITE_BACK_BATCH):
        yield items[start : start + INDEX_WRITE_BACK_BATCH]


def _in_batches(results: list[tuple[str, bytes | None]]) -> Iterator[list[tuple[str, bytes | None]]]:
    part: list[tuple[str, bytes | None]] = []
    size_bytes = 0
    for id, json in results:
        result_size_bytes = len(json or b"")
        if part and (len(part) == INDEX_WRITE_BACK_BATCH or size_bytes + result_size_bytes > _BATCH_SIZE_BYTES):
            yield part
            part = []
            size_bytes = 0
        part.append((id, json))
        size_bytes += result_size_bytes
    if part:
        yield part


def in_collection(json: bytes, collection: str) -> bytes:
    """Return the JSON of an object with metadata added that puts it into a collection."""
    body = json.rstrip()[:-1]
    metadata = b'"@metadata":{"@collection":%b}}' % msgspec.json.encode(collection)
    return body + (b"," if len(body) > 1 else b"") + metadata
