"""Puts documents into the index again when something that they load has changed.

One change may concern more documents than fit a batch. The rest stays due in memory, and the progress passes the change
only when none is left. So after a restart all of them are put again.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING

from pynori import limits
from pynori.indexes.feeding import Feeder, FeedResult, collections_to_read
from pynori.indexes.progress import IndexProgress
from pynori.indexes.references import References
from pynori.text.filters import lower

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot
    from pynori_core.index import IndexWriter

IDS_STEP = 64  # changed documents whose referring ones are looked up together


class Refeeding:
    """Of one batch. room: how many documents it may put next, given how many it has put; 0: the batch is full."""

    def __init__(
        self, feeder: Feeder, writer: IndexWriter, documents: DocumentSnapshot, references: References,
        room: Callable[[int], int],
    ) -> None:  # fmt: skip
        self._feeder = feeder
        self._writer = writer
        self._documents = documents
        self._references = references
        self._room = room
        self.result = FeedResult(0)

    def by_documents(self, progress: IndexProgress, changed: dict[str, int], last_etag: int) -> None:
        """Put the documents again whose loaded documents have changed since the last time.

        changed: etag of the last change of each collection, by lower-case name.
        """
        loaded, reached, due = self._feeder.loaded_collections, progress.references, self._references.due
        names = set(changed) if None in loaded else {each for each in loaded if each is not None}
        for name in sorted(names):
            since = reached.get(name, 0)
            if name not in due and since < changed.get(name, 0):
                due[name] = self._referring(name, since, last_etag)
            if name in due:
                since = self._put_due(name, since)
            reached[name] = since if name in due or since < changed.get(name, 0) else last_etag
        self.result.more = any(reached[name] < last_etag for name in names)

    def by_values(self, value_of: Callable[[str], bytes | None], changes: int, seen: int) -> int:
        """Put the documents again that have read another compare-exchange value than there is now.

        changes: the number of the last change of values. seen: up to which the index has looked; returns the new one.
        """
        references = self._references
        if None not in references.due:
            after, begun_at = references.values_compared or (None, changes)
            ids, after = references.with_other_values(value_of, after, limits.INDEX_REFED_DOCUMENTS_MAX)
            references.values_compared = None if after is None else (after, begun_at)
            references.due[None] = deque(ids), begun_at if after is None else seen
        seen = self._put_due(None, seen)
        self.result.more = seen != changes
        return seen

    def _referring(self, name: str, since: int, last_etag: int) -> tuple[deque[str], int]:
        """The documents that the next changes of a collection concern, and the etag of the last of these changes."""
        items, until = _changed_items(self._documents, name, since)
        ids: dict[str, None] = {}
        for start in range(0, len(items), IDS_STEP):
            step = items[start : start + IDS_STEP]
            ids |= dict.fromkeys(self._references.referring([id for id, _ in step]))
            if len(ids) >= limits.INDEX_REFED_DOCUMENTS_MAX:
                return deque(ids), step[-1][1]
        return deque(ids), last_etag if until is None else until

    def _put_due(self, name: str | None, since: int) -> int:
        """Returns what is reached when all were put, else `since`."""
        ids, reached = self._references.due[name]
        while ids:
            count = min(len(ids), self._room(self.result.documents))
            if count <= 0:
                return since
            step = [ids.popleft() for _ in range(count)]
            for collection in collections_to_read(self._feeder, self._documents):
                self.result.extend(self._feeder.feed_ids(self._writer, self._documents, collection, step))
        del self._references.due[name]
        return reached


def _changed_items(
    documents: DocumentSnapshot, collection: str, since: int
) -> tuple[list[tuple[str, int]], int | None]:
    """(id, etag) of what was written, deleted or left a collection after an etag; where to go on, None at the end."""
    count = min(limits.INDEX_BATCH_DOCUMENTS_MAX, limits.INDEX_REFED_DOCUMENTS_MAX)
    departed = [(id, etag) for etag, id, _ in documents.departed_since(collection, since, count=count)]
    until = departed[-1][1] if len(departed) == count else None
    found: list[tuple[str, int]] = []
    with documents.items_since(since) as items:
        for item in items:
            if len(found) == count or (until is not None and item.etag > until):
                until = found[-1][1] if len(found) == count else until
                break
            if lower(item.collection) == collection:
                found.append((item.id, item.etag))
    changed = sorted((*found, *departed), key=_etag_of)
    return [each for each in changed if until is None or each[1] <= until], until


def _etag_of(changed: tuple[str, int]) -> int:
    return changed[1]
