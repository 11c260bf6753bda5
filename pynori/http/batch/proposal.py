"""Builds a cluster-wide transaction, command by command, before it is proposed to the cluster.

A document that is written cluster-wide has an *atomic guard*: a compare-exchange value whose index changes with each
such write. That index is also part of the document's change vector. The proposal states the index that the client has
seen, and the cluster refuses the transaction if the guard has a different one.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from pynori.cluster.model.compare_exchange import GUARD_INDEX as GUARD_INDEX
from pynori.cluster.model.compare_exchange import GUARD_PREFIX, guard_index
from pynori.documents.database import Database
from pynori.errors import BadRequest, InvalidArgument
from pynori.runtime.system.rand import Rand, guid


class Proposal:
    """The documents and compare-exchange values that one transaction changes atomically.

    `transactions_id` is the id under which the database's cluster-wide transactions appear in change vectors.
    `restored_guard` returns the index of the guard that a restore has created for an id, or 0. An id that ends with
    `separator` is incomplete, like one that ends with a slash.
    """

    def __init__(
        self,
        database: Database,
        transactions_id: str,
        rand: Rand,
        restored_guard: Callable[[str], int] = lambda id: 0,
        separator: str = "/",
    ) -> None:
        self._restored_guard = restored_guard
        self.documents: list[dict[str, Any]] = []
        self.unguarded: dict[str, str] = {}  # the change vectors of those that the client has read without a guard
        self._guarded: dict[str, str] = {}  # and of those that it has read with one
        self.values: list[dict[str, Any]] = []
        self._transactions_id = transactions_id
        self._rand = rand
        self._separator = separator
        # This batch is never written. Adding each command to it catches invalid ones before the cluster agrees.
        self.trial = database.batch()
        self.compare_versions: Callable[[], bool] | None = None  # see `expect_versions`

    def put(self, id: str, document: bytes, seen: Sequence[str | None]) -> None:
        """Add the write of a document. An empty id gets a GUID. `seen` has the change vectors that the client sent."""
        check_id(id)
        if id.endswith(self._separator) and not any(seen):  # with a change vector, it names a stored document
            raise incomplete_id(id, self._separator)
        id = id or guid(self._rand)
        self.trial.put(id, document)
        self.documents.append({"id": id, "document": document.decode(), "guard": self._guard_index(id, seen)})

    def delete(self, id: str, seen: Sequence[str | None]) -> None:
        """Add the deletion of a document. If the client sent no change vector, any version is deleted."""
        check_id(id)
        self.trial.delete(id)
        guard = None if all(vector is None for vector in seen) else self._guard_index(id, seen)
        self.documents.append({"id": id, "document": None, "guard": guard})

    def put_value(self, key: str, index: int, text: bytes, expires: int) -> None:
        """Write a compare-exchange value if it still has this index."""
        check_key(key)
        self.values.append({"key": key, "index": index, "value": text.decode(), "expires": expires})

    def delete_value(self, key: str, index: int) -> None:
        """Remove a compare-exchange value if it still has this index."""
        check_key(key)
        self.values.append({"key": key, "index": index, "value": None})

    def _guard_index(self, id: str, seen: Iterable[str | None]) -> int:
        """Return the index of the document's guard according to the client's change vectors, or 0 if it saw none."""
        vector = ", ".join(filter(None, seen))
        if not vector:
            return 0
        index = guard_index(vector, self._transactions_id) or self._restored_guard(id)
        loaded = self._guarded if index else self.unguarded
        loaded[id] = vector
        return index

    def expect_versions(self, compare: Callable[[], bool]) -> None:
        """Have `compare` decide instead of the guards, which are then only written.

        It is called while the documents are held, and raises an error if one is not the version that was loaded. It
        returns whether it is sure that no put changes the collection of a document.
        """
        self.compare_versions = compare
        self.unguarded = {}
        self._guarded = {}
        for write in self.documents:
            write["guard"] = None

    def drop_missing_guards(self, violations: Sequence[Mapping[str, Any]]) -> bool:
        """Treat the documents whose guards do not exist as unguarded, and return whether no other violation remains.

        A change vector can name a guard that is gone, because an ordinary write inherits the entries of a tombstone.
        """
        missing = {each["Id"] for each in violations if self._is_of_missing_guard(each)}
        if not missing or not all(map(self._is_of_missing_guard, violations)):
            return False
        for id in missing:
            self.unguarded[id] = self._guarded.pop(id)
        for write in self.documents:
            if write["id"] in missing and write["guard"]:
                write["guard"] = 0
        return True

    def _is_of_missing_guard(self, violation: Mapping[str, Any]) -> bool:
        return violation["Type"] == "Document" and not violation["Actual"] and violation["Id"] in self._guarded


def check_id(id: str) -> None:
    if id.endswith(("/", "|")):
        raise incomplete_id(id, "/")


def incomplete_id(id: str, separator: str) -> BadRequest:
    return BadRequest(f"Document id {id} cannot end with '|' or '{separator}' as part of cluster transaction")


def check_key(key: str) -> None:
    if key.lower().startswith(GUARD_PREFIX):
        raise InvalidArgument(f"You cannot manipulate the atomic guard '{key}' via the cluster-wide session")
