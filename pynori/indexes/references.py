"""Records what each document's map has loaded, so that the document can be reindexed when that changes.

The references are kept in a small index of their own, beside the main one. Each referring document has an entry whose
terms are the ids that it loaded, so looking up an id finds the documents that depend on it. The references are
committed before the main index. After a crash between the two commits, the referring documents are indexed again and
record the same references.

For a compare-exchange value, the term is a hash of the value as it was read, followed by its key. Comparing these terms
with the current values finds every change, including those made while the index was closed.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from types import MappingProxyType
from typing import TYPE_CHECKING, Final

from pynori_core.base import xxh3_64_of

from pynori.letters import to_lower
from pynori.text.filters import lower

if TYPE_CHECKING:
    from pynori_core.index import IndexStore

FIELD: Final = "loaded"
VALUES: Final = "values"
TERM_SIZE_MAX: Final = 512  # bytes; the index cuts a longer one
ABSENT: Final = b"null"  # the JSON of a value that is not there
HASH_SIZE: Final = 16  # characters before the key
READ_STEP: Final = 1_024  # entries
NO_VALUES: Final[Mapping[str, bytes]] = MappingProxyType({})


class References:
    """The references of one index. Used by one thread at a time."""

    def __init__(self, store: IndexStore) -> None:
        self._store = store
        self._noted: dict[str, tuple[list[str], list[str]]] = {}  # ids and terms of values, by document
        # For each collection that maps load from: the ids still to be reindexed, and the etag reached once they are.
        # The key None is for compare-exchange values, with the number of a change in place of the etag.
        self.due: dict[str | None, tuple[deque[str], int]] = {}
        # While all values are being compared: the last term checked, and the number of the change that started it.
        self.values_compared: tuple[str, int] | None = None

    def note(self, document_id: str, loaded: Iterable[str], values: Mapping[str, bytes] = NO_VALUES) -> None:
        """Record the ids that a document has loaded, replacing its earlier references at the next `commit`.

        `values` has the JSON of the compare-exchange values that it read, by key.
        """
        ids = [lower(id) for id in dict.fromkeys(loaded)]
        self._noted[document_id] = ids, [value_term(key, value) for key, value in values.items()]

    def commit(self) -> None:
        """Make durable what was noted."""
        if not self._noted:
            return
        with self._store.write() as writer:
            field = writer.field(FIELD, exact=True)
            values = writer.field(VALUES, exact=True)
            for document_id, (loaded, terms) in self._noted.items():
                if loaded or terms:
                    writer.put(document_id, [{field: loaded, values: terms}])
                else:
                    writer.delete(document_id)
        self._noted = {}

    def drop(self) -> None:
        """Discard uncommitted references and pending work after a failed batch.

        The stored progress finds them again.
        """
        self.due.clear()
        self.values_compared = None
        self._noted = {}

    def referring(self, loaded: Sequence[str]) -> list[str]:
        """Return the ids of the documents that have loaded any of these ids, without duplicates."""
        with self._store.read() as snapshot:
            field = snapshot.field(FIELD)
            if field is None:
                return []
            return snapshot.documents(snapshot.in_(field.number, [lower(id) for id in loaded]))

    def all(self) -> Iterator[tuple[str, list[str]]]:
        """Yield each document with the ids that it loads, as of the last commit. Any thread may call it."""
        with self._store.read() as snapshot:
            field = snapshot.field(FIELD)
            if field is None:
                return
            entries = snapshot.all()
            for start in range(0, len(entries), READ_STEP):
                step = entries[start : start + READ_STEP]
                for id, loaded in zip(snapshot.documents(step), snapshot.values(step, field.number), strict=True):
                    yield id, [str(term) for term in loaded]

    def with_other_values(
        self, value_of: Callable[[str], bytes | None], after: str | None, count_enough: int
    ) -> tuple[list[str], str | None]:
        """Return the documents that read a compare-exchange value which has since changed, checking terms after
        `after`.

        The search stops at `count_enough` documents. Also return the term at which it stopped, or None if it is
        complete.
        """
        ids: list[str] = []
        with self._store.read() as snapshot:
            field = snapshot.field(VALUES)
            while field is not None and (terms := snapshot.terms(field.number, after=after or "")):
                for term, _ in terms:
                    after = str(term)
                    if _has_changed(after, value_of):
                        ids += snapshot.documents(snapshot.equal(field.number, after))
                    if len(ids) >= count_enough:
                        return ids, after
        return ids, None

    def checkpoint(self) -> None:
        self._store.checkpoint()

    def close(self) -> None:
        self._store.close()


def value_term(key: str, value: bytes) -> str:
    """Return the term for a compare-exchange value: a hash of its JSON, then its key, truncated if too long."""
    term = f"{xxh3_64_of(value):0{HASH_SIZE}x}{to_lower(key)}"
    return term.encode()[:TERM_SIZE_MAX].decode(errors="ignore")


def _has_changed(term: str, value_of: Callable[[str], bytes | None]) -> bool:
    """Return whether the value of a term has changed. A key that may be truncated always counts as changed."""
    key = term[HASH_SIZE:]
    return len(term.encode()) > TERM_SIZE_MAX - 4 or term != value_term(key, value_of(key) or ABSENT)
