"""Notes what documents have loaded, so that an index can put them again when that changes.

References have an environment of their own beside the index. Each referring document has an entry with the ids that it
loads, so that the postings lead from a loaded id to those who load it. They are committed before the index. After a
crash between the two, the referring documents are fed again and note the same.

Of a compare-exchange value the term holds its key and a hash of what it was. Whoever compares that with the values of
now finds all that has changed, also while nobody looked.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from types import MappingProxyType
from typing import TYPE_CHECKING, Final

from pynori_core.base import xxh3_64_of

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
        # Documents that are yet to be put again, and the etag that is reached then, by the collection that they load
        # from. Under None: the same for compare-exchange values, with the number of a change.
        self.due: dict[str | None, tuple[deque[str], int]] = {}
        # Of a comparison of all values that is under way: its last term, and the number of the change that began it.
        self.values_compared: tuple[str, int] | None = None

    def note(self, document_id: str, loaded: Iterable[str], values: Mapping[str, bytes] = NO_VALUES) -> None:
        """Note what a document loads now. Without anything it refers to nothing any more.

        values: the JSON of the compare-exchange values that it reads, by key.
        """
        ids = [lower(each) for each in dict.fromkeys(loaded)]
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
        """Forget what was noted since the last commit, and what is due: the index's progress leads to it again."""
        self.due.clear()
        self.values_compared = None
        self._noted = {}

    def referring(self, loaded: Sequence[str]) -> list[str]:
        """Documents that load one of these, each once."""
        with self._store.read() as snapshot:
            field = snapshot.field(FIELD)
            if field is None:
                return []
            return snapshot.documents(snapshot.in_(field.number, [lower(each) for each in loaded]))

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
        """Documents for whom a compare-exchange value is not what it was when they read it, from behind a term on.

        Also returns the term at which it had enough of them; None: it has compared all.
        """
        ids: list[str] = []
        with self._store.read() as snapshot:
            field = snapshot.field(VALUES)
            while field is not None and (terms := snapshot.terms(field.number, after=after or "")):
                for term, _ in terms:
                    after = str(term)
                    if _has_moved(after, value_of):
                        ids += snapshot.documents(snapshot.equal(field.number, after))
                    if len(ids) >= count_enough:
                        return ids, after
        return ids, None

    def checkpoint(self) -> None:
        self._store.checkpoint()

    def close(self) -> None:
        self._store.close()


def value_term(key: str, value: bytes) -> str:
    """What stands for a compare-exchange value: a hash of its JSON, and its key, which may be cut."""
    term = f"{xxh3_64_of(value):0{HASH_SIZE}x}{key.lower()}"
    return term.encode()[:TERM_SIZE_MAX].decode(errors="ignore")


def _has_moved(term: str, value_of: Callable[[str], bytes | None]) -> bool:
    """Whether a value is another one now. Of a key that was cut nobody knows: it counts as moved."""
    key = term[HASH_SIZE:]
    return len(term.encode()) > TERM_SIZE_MAX - 4 or term != value_term(key, value_of(key) or ABSENT)
