"""Follows the objects that one call of a migration's function has given to `step.put`.

**Invariant:** a later change to such an object is stored in the one document that it can be meant for, or is refused.
A change to a working copy is meant for its own document, and one between two puts of an object for the second.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, Final

from pynori.api.document import METADATA, Document
from pynori.api.migrations.freezing import Freezer, children_of, containers_in
from pynori.api.values import decode_with_texts
from pynori.documents.collection_names import FORMER_COLLECTIONS
from pynori.errors import InvalidArgument

EXTENSIONS: Final = ("@attachments", "@counters", "@timeseries")
_NOT_COPIED: Final = (*EXTENSIONS, "@flags", FORMER_COLLECTIONS)  # These describe one stored document.


class Put:
    """An object, and the document that was made from it. `encode` returns the present JSON of the object."""

    def __init__(self, value: object, encode: Callable[[], bytes]) -> None:
        self.value = value
        self.encode = encode
        self.body = encode()
        self.document = Document()
        self.is_ambiguous = False  # The object stands for several documents, or the document has a second object.
        self._parts = [(part, children_of(part)) for part in containers_in(value).values()]

    def fill(self, document: Document) -> None:
        """Give a document the fields and the metadata of the body."""
        fields = decode_with_texts(self.body)
        document.metadata |= {name: item for name, item in fields.pop(METADATA).items() if name not in _NOT_COPIED}
        document.clear()
        document.update(fields)
        self.document = document

    def find_changed_parts(self) -> set[int]:
        """Return the `id()` of each container that has other children than at the put."""
        return {id(part) for part, old in self._parts if list(map(id, old)) != list(map(id, children_of(part)))}


class Puts:
    """The latest put of each object. `is_current` tells whether an object is the working copy of an id."""

    def __init__(self, is_current: Callable[[object], bool]) -> None:
        self._is_current = is_current
        self._by_value: dict[int, Put] = {}  # by `id()`, as is the next
        self._by_document: dict[int, Put] = {}

    def add(self, put: Put) -> None:
        put.is_ambiguous = self._is_current(put.value)
        if (earlier := self._by_value.get(id(put.value))) is not None:
            del self._by_document[id(earlier.document)]
            put.is_ambiguous |= earlier.is_ambiguous or self._is_current(earlier.document)
        self._by_value[id(put.value)] = put
        self._by_document[id(put.document)] = put

    def hand_out(self, document: Document, documents: Iterable[object]) -> None:
        """Bring one of the call's documents up to date for `step.get`, whose result stands for it from now on."""
        if (put := self._by_document.get(id(document))) is not None:
            self._apply_changes([put], documents)
            put.is_ambiguous = True

    def finish(self, documents: Iterable[object], freezer: Freezer) -> None:
        """Bring the call's documents up to date, and make the objects read-only. Raises InvalidArgument."""
        puts = [put for put in self._by_value.values() if self._is_current(put.document)]
        self._apply_changes(puts, documents)
        for put in puts:
            if not self._is_current(put.value):
                freezer.watch(put.value)
        self._by_value.clear()
        self._by_document.clear()

    def _apply_changes(self, puts: list[Put], documents: Iterable[object]) -> None:
        changed = [put for put in puts if not self._is_current(put.value) and put.encode() != put.body]
        if not changed:
            return
        shared = _find_shared([*documents, *(put.value for put in self._by_value.values())])
        for put in changed:
            if put.is_ambiguous or shared & put.find_changed_parts():
                raise InvalidArgument(
                    f"the object that was put as '{put.document.id}' has changed since, and it is unclear whether that "
                    "document should change too. Put a copy.deepcopy() of it, or change the result of step.get()."
                )
            put.body = put.encode()
            put.fill(put.document)


def _find_shared(values: list[Any]) -> set[int]:
    """Return the `id()` of each container that is in more than one of the values."""
    seen: set[int] = set()
    shared: set[int] = set()
    for value in values:
        ids = set(containers_in(value))
        shared |= seen & ids
        seen |= ids
    return shared
