"""Remembers the first candidates of a claim, so that the following claims need no query.

**Invariant:** at the etag of a *window*, its ids are in the order of the claim, and no other match precedes its last
document, the *boundary*. A claim first tests the documents that have changed since that etag. One that does not match,
or that follows the boundary, leaves the window. Any other ends it. A window thus has the first match that a query would
find, and it survives the usual work on a queue: new jobs at its end, and changes of claimed ones.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing
from itertools import pairwise
from typing import Final, NamedTuple, Protocol

import msgspec
from pynori_core.base import EngineError
from pynori_core.conditions import passes
from pynori_core.documents import DocumentSnapshot, StoredDocument, key_of
from pynori_core.encoding import Document

from pynori.documents.edits import ClaimKey, Edit, EditDeclined, FilterPlan, Tree
from pynori.errors import with_our_errors
from pynori.limits import KIB, MIB
from pynori.runtime.threadsafe.cache import LruCache

WINDOWS_SIZE_BYTES: Final = MIB  # of one database
_ID_OVERHEAD_BYTES: Final = 128
# These bound the work of one claim, which may run on an event loop.
_CHANGES_MAX: Final = 64
_DOCUMENT_SIZE_BYTES_MAX: Final = 64 * KIB
_NEVER: Final = ("or",)
_NULL: Final = msgspec.Raw(b"null")


class _Test(msgspec.Struct, rename="pascal"):
    """The part of a `Plan` that says which documents match."""

    where: msgspec.Raw
    type: msgspec.Raw = _NULL


class Window(NamedTuple):
    etag: int
    ids: dict[bytes, str]  # by their keys, in order; never changed
    belongs: Document  # the filter for the documents that may belong into it


_decode_test = msgspec.json.Decoder(_Test).decode
_decode_members = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


class WindowHost(Protocol):
    """A database. Its windows are immutable, so any thread may use them."""

    claim_windows: LruCache[bytes, Window]

    def snapshot(self) -> DocumentSnapshot: ...


class ClaimQueue:
    """One claim's view of the window that it shares with all claims of the same matches in the same order."""

    def __init__(self, database: WindowHost, edit: Edit) -> None:
        self._database = database
        self._edit = edit
        try:
            self._test = _decode_test(edit.plan)
        except (msgspec.ValidationError, RecursionError) as error:
            raise EditDeclined(f"the plan has no condition: {error}") from None
        self._key = msgspec.json.encode([edit.collection, edit.query, edit.doubts, edit.keys, self._test])

    @with_our_errors
    def current_ids(self) -> Sequence[str]:
        """Bring the window up to date, and return its ids. Without a window, there are none."""
        if (window := self._database.claim_windows.get(self._key)) is None:
            return ()
        with closing(self._database.snapshot()) as snapshot:
            ids = self._remaining_ids(window, snapshot)
            self._keep(Window(snapshot.counts()[2], ids, window.belongs))
        return list(ids.values())

    def _remaining_ids(self, window: Window, snapshot: DocumentSnapshot) -> dict[bytes, str]:
        collection = self._edit.collection
        scan = snapshot.of_collection_since(collection, window.etag, count=_CHANGES_MAX + 1)
        changed_ids = {head.id for head in iter(scan.next_head, None)}
        if len(changed_ids) > _CHANGES_MAX:
            return {}
        for id in changed_ids:
            stored = _small_document(snapshot, id)
            if stored is None or passes(window.belongs, id, stored.body):
                return {}
        # The writer would skip a deleted document anyway, so it does no harm to miss one.
        deleted_ids = [id for _, id, _ in snapshot.departed_since(collection, window.etag, count=_CHANGES_MAX)]
        remaining = window.ids.copy()
        for id in changed_ids.union(deleted_ids):
            remaining.pop(key_of(id), None)
        return remaining

    def _keep(self, window: Window) -> None:
        if window.ids:
            self._database.claim_windows.put(
                self._key, window, 2 * len(self._key) + _ID_OVERHEAD_BYTES * len(window.ids)
            )
        else:
            self._database.claim_windows.pop(self._key)

    @with_our_errors
    def last_etag(self) -> int:
        with closing(self._database.snapshot()) as snapshot:
            return snapshot.counts()[2]

    @with_our_errors
    def open_window(self, ids: Sequence[str], etag: int) -> None:
        """Remember the first candidates, which queries have found since `etag` was the last one."""
        with closing(self._database.snapshot()) as snapshot:
            boundary = _small_document(snapshot, ids[-1])
        if boundary is not None and boundary.etag <= etag:
            belongs = _parse(self._matches_unless(self._follows(boundary, may_tie=False)))
            self._keep(Window(etag, {key_of(id): id for id in ids}, belongs))

    @with_our_errors
    def confirm_order(self, ids: Sequence[str]) -> tuple[list[str], FilterPlan]:
        """Return those of some candidates that may match, and a filter for the matches that may precede their last.

        Raises EditDeclined unless they are in Python's order.
        """
        with closing(self._database.snapshot()) as snapshot:
            versions = [_small_document(snapshot, id) for id in ids]
        may_match = _parse(self._matches_unless(_NEVER))
        matches = [stored for stored in versions if stored is not None and passes(may_match, stored.id, stored.body)]
        for earlier, later in pairwise(matches):
            if passes(_parse(self._matches_unless(self._follows(earlier, may_tie=True))), later.id, later.body):
                raise EditDeclined("the index sorts the candidates differently")
        follows_last = self._follows(matches[-1], may_tie=True) if matches else _NEVER
        return [stored.id for stored in matches], self._matches_unless(follows_last)

    def _matches_unless(self, condition: Tree) -> FilterPlan:
        return FilterPlan(("and", ("not", condition), self._test.where), self._test.type)

    def _follows(self, stored: StoredDocument, may_tie: bool) -> Tree:
        """Return a condition that holds only for documents which are sorted after a given one."""
        condition: Tree = ("and",) if may_tie and self._edit.keys else _NEVER
        for key in reversed(self._edit.keys):
            sign = "<" if key.is_descending else ">"
            field = ("field", key.names, key.reading)
            value = ("stored", _value_of(key, stored))
            condition = ("or", (sign, field, value), ("and", (sign + "=", field, value), condition))
        return condition


def _small_document(snapshot: DocumentSnapshot, id: str) -> StoredDocument | None:
    head = snapshot.head(id)
    return None if head is None or head.size_bytes > _DOCUMENT_SIZE_BYTES_MAX else snapshot.get(id)


def _value_of(key: ClaimKey, stored: StoredDocument) -> msgspec.Raw:
    value = msgspec.Raw(stored.json)
    for name in key.names:
        value = _decode_members(value).get(name, _NULL) if bytes(value).startswith(b"{") else _NULL
    return value


def _parse(plan: FilterPlan) -> Document:
    try:
        return Document.from_json(msgspec.json.encode(plan))
    except (EngineError, RecursionError) as error:
        raise EditDeclined(f"the claim has an invalid condition: {error}") from None
