"""The fast path of a patch by query: runs one script on many independent documents, in a thread.

The documents are handled in *parts*. A part becomes one batch, in which each put expects the change vector that was
read, and each document that the script loaded has a check. A part gets no batch if the script fails, writes other data,
or loads one of the patched documents. The caller then passes its documents to `prepare.py`, where each patch sees the
changes of the earlier ones.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from pynori_core.base import EngineError
from pynori_core.bulk import put_changed
from pynori_core.documents import Batch, CommandResult, DocumentSnapshot, StoredDocument, guid

from pynori.documents.patch import (
    DOCUMENT_DOES_NOT_EXIST,
    NOT_MODIFIED,
    PATCHED,
    PatchResult,
    PatchScript,
    is_outside,
    patch_realm,
)
from pynori.documents.script_reads import ScriptReads, read_checks
from pynori.documents.view import PreparedView, key
from pynori.errors import JavaScriptError, WrongShard
from pynori.js.bridge import NewIds, call_all, document_input
from pynori.js.many import PlainCalls
from pynori.limits import PREPARE_GROUP_SIZE_BYTES_MAX, SCRIPT_MANY_PAUSE_BATCHES, SCRIPT_SHORT_CALLS_MAX

if TYPE_CHECKING:
    from pynori.documents.database import Database


@dataclass(slots=True)
class PatchedPart:
    """Some documents as they were read, and the batch that patches them. Without a batch, use `prepare.py`."""

    ids: Sequence[str]
    documents: Sequence[StoredDocument | None] = ()
    batch: Batch | None = None

    def results(self, written: Sequence[CommandResult]) -> list[PatchResult]:
        """Return the id, status and change vector of each document, given the results of the written batch."""
        vectors = {result.id: result.change_vector for result in written if result.kind == "PUT"}
        return [
            PatchResult(id, DOCUMENT_DOES_NOT_EXIST) if read is None
            else PatchResult(read.id, PATCHED, vectors[read.id]) if read.id in vectors
            else PatchResult(read.id, NOT_MODIFIED, read.change_vector)
            for id, read in zip(self.ids, self.documents, strict=True)
        ]  # fmt: skip


class MassPatch:
    """Prepares the patches of one script for one database, a part at a time."""

    def __init__(self, database: Database, script: PatchScript, collection: str | None = None) -> None:
        self._collection = collection  # as that of a `PatchCommand`
        self._database = database
        self._script = script
        self._program = script.program(patch_realm(database.id))
        self._plain = PlainCalls(database.scripts, self._program, script.arguments)
        self._pause = 0  # how many more parts get no batch, because the last attempt at one failed

    @property
    def is_independent(self) -> bool:
        """Whether a part may be prepared while the one before is still being written."""
        return (self._plain.is_simple or self._plain.is_proven) and not self._script.paths

    def prepare(self, ids: Sequence[str]) -> PatchedPart:
        """Prepare the patches of as many of the first ids as fit into PREPARE_GROUP_SIZE_BYTES_MAX. Blocks."""
        try:
            snapshot = self._database.snapshot()
        except EngineError:
            return PatchedPart(ids)
        view = PreparedView()
        with view.reading(snapshot):
            return self._prepare(view, ids)

    def _prepare(self, view: PreparedView, ids: Sequence[str]) -> PatchedPart:
        try:
            documents = self._read(view.snapshot, ids)
        except EngineError:
            return PatchedPart(ids)
        if self._pause:
            self._pause -= 1
            return PatchedPart(ids[: len(documents)])
        existing = tuple(filter(None, documents))
        texts: list[bytes] = []
        try:
            batch = self._batch(view, existing, texts)
        except WrongShard:  # only `prepare.py` reads the documents of other shards
            batch = None
        if batch is None:
            self._pause = SCRIPT_MANY_PAUSE_BATCHES
        elif len(texts) < len(existing):  # The batch is full, so the part ends before the first document it lacks.
            del documents[documents.index(existing[len(texts)]) :]
        return PatchedPart(ids[: len(documents)], documents, batch)

    def _read(self, snapshot: DocumentSnapshot, ids: Sequence[str]) -> list[StoredDocument | None]:
        documents = []
        size_bytes = 0
        for id in ids:
            document = snapshot.get(id, conflict_raises=True)
            if document is not None and is_outside(self._collection, document.collection):
                document = None
            documents.append(document)
            size_bytes += 0 if document is None else len(document.json)
            if size_bytes > PREPARE_GROUP_SIZE_BYTES_MAX:
                break
        return documents

    def _batch(self, view: PreparedView, documents: tuple[StoredDocument, ...], texts: list[bytes]) -> Batch | None:
        """Return the batch that patches the first documents, or None if they have to go one by one.

        texts: an empty list, which receives the new JSON of each document that the batch covers.
        """
        # An empty text means that the document still needs the script engine.
        if self._script.paths:
            texts += [b""] * len(documents)
        else:
            texts += self._plain.run([document.json for document in documents])
        if not self._complete(documents, texts, view):
            return None
        if view.rested_on and any(key(document.id) in view.rested_on for document in documents):
            return None  # The script has loaded one of the patched documents.
        batch = Batch()
        try:
            for read_check in read_checks(self._database, view):
                read_check.add(batch)
            for check in view.take_checks():
                batch.check(check.id, check.change_vector)
        except EngineError:
            return None
        return batch if put_changed(batch, documents, tuple(texts)) else None

    def _complete(self, documents: Sequence[StoredDocument], texts: list[bytes], view: PreparedView) -> bool:
        """Run the script engine on the documents whose texts are still empty. Return False if a call fails or writes.

        The calls go in growing groups, so that a failing script ends soon. When the texts have grown too large, those
        from the next empty one on are dropped.
        """
        database, script = self._database, self._script
        new_ids = NewIds(1, database.node_tag, guid(), database.id_separator)
        pending = [position for position, text in enumerate(texts) if not text]
        group_length = 1
        while pending:
            if pending[0] and sum(map(len, texts)) > PREPARE_GROUP_SIZE_BYTES_MAX:
                del texts[pending[0] :]
                break
            group, pending = pending[:group_length], pending[group_length:]
            inputs = [
                document_input(
                    documents[position].json, documents[position].id, script.arguments, (), script.paths, new_ids
                )
                for position in group
            ]
            load = ScriptReads(view).load
            outcomes = call_all(database.scripts, self._program, inputs, load, database.value_of)
            for position, outcome in zip(group, outcomes, strict=True):
                if isinstance(outcome, JavaScriptError) or outcome.writes:
                    return False
                texts[position] = bytes(outcome.document)
            fitting = 1 + PREPARE_GROUP_SIZE_BYTES_MAX // max(len(texts[position]) for position in group)
            group_length = min(4 * group_length, 2 * SCRIPT_SHORT_CALLS_MAX, fitting)
        return True
