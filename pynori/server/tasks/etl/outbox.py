"""Deletes the documents that a script has delivered to a queue with `DeleteProcessedDocuments`.

The deletion replaces the document in the item stream, so a slower reader would never see its content. A deletion
therefore waits until every other script and every subscription that reads the collection has passed that version. The
waiting documents are known only in memory. If the node forgets them, they stay in the database, so nothing is lost.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from typing import Final, NamedTuple

from pynori_core.documents import key_of

from pynori.errors import ConcurrencyError, DocumentConflict, PynoriError
from pynori.etl.source import Change, Extension, Position
from pynori.runtime.reporting.problems import Problem, Severity
from pynori.server.tasks.etl.pipeline import Pipeline
from pynori.server.tasks.subscriptions import ClusterSubscriptions
from pynori.subscriptions.criteria import criteria_of
from pynori.subscriptions.definitions import Position as SubscriptionPosition

DELETIONS_AT_ONCE: Final = 32
LONG_WAIT_MS: Final = 60_000  # after which `/health` names the script that deletions wait for
WAITING_DOCUMENTS_MAX: Final = 1_000_000  # of one collection; further documents are left in the database


class _Delivered(NamedTuple):
    id: str
    etag: int
    change_vector: str
    delivered_ms: float


class _OtherReader(NamedTuple):
    """The stored progress of another script, or of a subscription."""

    title: str
    position: Position
    failed_keys: set[bytes]


class Outbox:
    """Holds the delivered documents of one script until they can be deleted.

    It belongs to the event loop. Its coroutines raise PynoriError.
    """

    def __init__(self, pipeline: Pipeline) -> None:
        self._pipeline = pipeline
        self._database = pipeline.site.database
        self._waiting: dict[str, dict[str, _Delivered]] = {}  # by collection and id, in the order of delivery
        self._deleting = asyncio.Lock()
        self._background: asyncio.Task[None] | None = None
        self._is_check_due = False
        self._awaited: tuple[str, _Delivered] | None = None  # the title of a script, and what it has not sent

    @property
    def waiting_count(self) -> int:
        return sum(map(len, self._waiting.values()))

    async def add(self, documents: Iterable[Change]) -> None:
        """Delete documents that the broker has confirmed, now or as soon as the other scripts have sent them."""
        now_ms = self._pipeline.site.clock.monotonic_ms()
        for document in documents:
            assert not isinstance(document, Extension)
            waiting = self._waiting.setdefault(document.collection, {})
            waiting.pop(document.id, None)
            if len(waiting) < WAITING_DOCUMENTS_MAX:
                waiting[document.id] = _Delivered(document.id, document.etag, document.change_vector, now_ms)
        await self._delete_sent()

    def check_again(self) -> None:
        """Delete in the background what has become deletable, since other scripts may have advanced or gone."""
        self._is_check_due = True
        if self.waiting_count and (self._background is None or self._background.done()):
            self._background = asyncio.create_task(self._delete_while_due())

    def problems(self) -> list[Problem]:
        pipeline = self._pipeline
        if self._awaited is None:
            return []
        awaited_title, document = self._awaited
        if pipeline.site.clock.monotonic_ms() - document.delivered_ms < LONG_WAIT_MS:
            return []
        text = f"{pipeline.title} keeps {self.waiting_count} delivered documents until {awaited_title} has sent them"
        advice = "Let it catch up, or remove it."
        return [Problem(f"etl-outbox/{pipeline.first_id}/{pipeline.name}", text, advice, severity=Severity.HINT)]

    def close(self) -> None:
        if self._background is not None:
            self._background.cancel()

    async def _delete_while_due(self) -> None:
        with suppress(PynoriError):  # the next check tries again
            while self._is_check_due:
                self._is_check_due = False
                await self._delete_sent()

    async def _delete_sent(self) -> None:
        """Delete the waiting documents that all other scripts have sent."""
        async with self._deleting:
            self._awaited = None
            for collection, waiting in list(self._waiting.items()):
                sent = self._sent_by_all(waiting.values(), self._other_readers(collection))
                for start in range(0, len(sent), DELETIONS_AT_ONCE):
                    part = sent[start : start + DELETIONS_AT_ONCE]
                    await asyncio.gather(*(self._delete(waiting, document) for document in part))

    def _other_readers(self, collection: str) -> list[_OtherReader]:
        """Return the stored progress of each other script and each subscription that reads a collection."""
        readers = []
        for pipeline in self._pipeline.site.pipelines.values():
            if pipeline.key != self._pipeline.key and pipeline.reads(collection):
                progress = pipeline.stored()
                failed_keys = {key_of(failure.document_id) for failure in progress.failures}
                readers.append(
                    _OtherReader(pipeline.title, Position.of(progress.position, self._database), failed_keys)
                )
        for entry in ClusterSubscriptions(self._pipeline.site.state, self._database.name).all():
            criteria = criteria_of(entry["Query"])
            reads_collection = not criteria.collection or key_of(criteria.collection) == key_of(collection)
            if reads_collection and not criteria.query.source.revisions:  # revisions outlive their document
                position = Position(*SubscriptionPosition.of(entry, self._database))
                readers.append(_OtherReader(f"the subscription '{entry['SubscriptionName']}'", position, set()))
        return readers

    def _sent_by_all(self, documents: Iterable[_Delivered], readers: list[_OtherReader]) -> list[_Delivered]:
        """Return the documents before the first that some reader has not reached, without those that have failed."""
        sent: list[_Delivered] = []
        for document in documents:
            for reader in readers:
                if not reader.position.has_passed(document.etag, document.change_vector):
                    self._awaited = reader.title, document
                    return sent
            if not any(key_of(document.id) in reader.failed_keys for reader in readers):
                sent.append(document)
        return sent

    async def _delete(self, waiting: dict[str, _Delivered], document: _Delivered) -> None:
        """Delete the delivered version of a document, and remove it from `waiting`."""
        # If the document has changed or is in conflict, a later batch has it again. Or another script was first.
        with suppress(ConcurrencyError, DocumentConflict):
            await self._database.delete(document.id, document.change_vector)
        if waiting.get(document.id) is document:
            del waiting[document.id]
