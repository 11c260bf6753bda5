"""Remembers the first candidates of a claim, so that the following claims need no query.

A *window* has ids in the order of the claim. Any other match is sorted after the last of them, or has changed since the
window's etag. The writer tests those changes (`ext/pynori_core/writer/claims.pyx`), so a window may be of any age. It
survives the usual work on a queue: new jobs at its end, and changes of claimed ones.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing
from itertools import pairwise
from typing import Final, NamedTuple, Protocol

import msgspec
from pynori_core.base import EngineError
from pynori_core.conditions import passes
from pynori_core.documents import DocumentSnapshot, StoredDocument
from pynori_core.encoding import Document

from pynori.documents.edits import ClaimKey, Edit, EditDeclined, FilterPlan, Tree
from pynori.errors import with_our_errors
from pynori.limits import KIB, MIB
from pynori.runtime.threadsafe.cache import LruCache

WINDOWS_SIZE_BYTES: Final = MIB  # of one database
_ID_OVERHEAD_BYTES: Final = 64
_DOCUMENT_SIZE_BYTES_MAX: Final = 64 * KIB  # A larger one is not read, since this may run on an event loop.
_KEY_SIZE_BYTES_MAX: Final = 512
_NEVER: Final = ("or",)


class _Test(msgspec.Struct, rename="pascal"):
    """The part of a `Plan` that says which documents match."""

    where: msgspec.Raw
    type: msgspec.Raw = msgspec.Raw(b"null")


class Window(NamedTuple):
    etag: int
    ids: list[str]  # never changed
    beyond: bytes  # the JSON of a condition that holds only for documents which are sorted after the last id
    is_new: bool = False  # The ids were the first candidates at one moment of the present call.

    def add_to(self, plan: bytes) -> bytes:
        """Return the JSON of a plan with this window, as the writer reads it."""
        window = {"Etag": self.etag, "IsNew": self.is_new, "Beyond": msgspec.Raw(self.beyond)}
        return b'%b,"Window":%b}' % (plan.rstrip()[:-1], msgspec.json.encode(window))


class WindowHost(Protocol):
    """A database. Its windows are immutable, so any thread may use them."""

    claim_windows: LruCache[bytes, Window]

    def snapshot(self) -> DocumentSnapshot: ...


_decode_test = msgspec.json.Decoder(_Test).decode
_decode_members = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


class ClaimQueue:
    """One claim's view of the window that it shares with all claims of the same matches in the same order."""

    def __init__(self, database: WindowHost, edit: Edit) -> None:
        self._database = database
        self._keys = edit.keys
        try:
            self._test = _decode_test(edit.plan)
        except (msgspec.ValidationError, RecursionError) as error:
            raise EditDeclined(f"the plan has no condition: {error}") from None
        self._name = msgspec.json.encode([edit.collection, edit.query, edit.doubts, edit.keys, self._test])

    def kept_window(self) -> Window | None:
        return self._database.claim_windows.get(self._name)

    def forget_window(self) -> None:
        self._database.claim_windows.pop(self._name)

    def keep_rest(self, window: Window, position: int, claimed_etag: int) -> None:
        """Keep what remains of a window after the claim of one of its documents, which may still match."""
        ids = window.ids[position:]
        if len(ids) < 2:
            self.forget_window()
            return
        # Unless the window is new, the writer has tested all changes before the claim's own.
        etag = window.etag if window.is_new else max(window.etag, claimed_etag - 1)
        size_bytes = len(self._name) + len(window.beyond) + sum(map(len, ids)) + _ID_OVERHEAD_BYTES * len(ids)
        self._database.claim_windows.put(self._name, Window(etag, ids, window.beyond), size_bytes)

    @with_our_errors
    def last_etag(self) -> int:
        with closing(self._database.snapshot()) as snapshot:
            return snapshot.counts()[2]

    @with_our_errors
    def beyond(self, ids: list[str], etag: int) -> bytes:
        """Return `Window.beyond` for the first candidates, which queries have found since `etag` was the last one."""
        beyond: Tree = _NEVER
        if len(ids) > 1:
            with closing(self._database.snapshot()) as snapshot:
                last = _small_document(snapshot, ids[-1])
            if last is not None and last.etag <= etag:
                beyond = self._follows(last, may_tie=False)
        return msgspec.json.encode(beyond)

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
        condition: Tree = ("and",) if may_tie and self._keys else _NEVER
        for key in reversed(self._keys):
            value = _value_of(key, stored)
            if value is None or len(value) > _KEY_SIZE_BYTES_MAX:
                condition = _NEVER
                continue
            sign = "<" if key.is_descending else ">"
            field = ("field", key.names, key.reading)
            operand = ("stored", value)
            condition = ("or", (sign, field, operand), ("and", (sign + "=", field, operand), condition))
        return condition


def _small_document(snapshot: DocumentSnapshot, id: str) -> StoredDocument | None:
    head = snapshot.head(id)
    return None if head is None or head.size_bytes > _DOCUMENT_SIZE_BYTES_MAX else snapshot.get(id)


def _value_of(key: ClaimKey, stored: StoredDocument) -> msgspec.Raw | None:
    """Return the JSON of a key, or None if it is not stored. The object then has a value that is not known here."""
    value = msgspec.Raw(stored.json)
    for name in key.names:
        members = _decode_members(value) if bytes(value).startswith(b"{") else {}
        if name not in members:
            return None
        value = members[name]
    return value


def _parse(plan: FilterPlan) -> Document:
    try:
        return Document.from_json(msgspec.json.encode(plan))
    except (EngineError, RecursionError) as error:
        raise EditDeclined(f"the claim has an invalid condition: {error}") from None
