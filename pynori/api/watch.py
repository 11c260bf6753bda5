"""`Watch`, the change feed of a database or a collection.

A watch keeps no connection and no state on the server, only a *position* in the database's changes. It repeatedly asks
the backend for the changes after that position, and each request waits a while if there are none. So it survives any
interruption, and a program can store the position and resume later. An embedded database keeps the deletions that an
open watch has yet to read.

A change waits in the watch until the program asks for it, and its document may expire meanwhile. So a put whose
`@expires` may have passed is *due*, and is delivered only if a read in the same call still finds the document with that
time. Otherwise the document has a later change, or has expired in a read-only folder.

The work is split into `ask`, which blocks, and `take`, which does not, so that the asyncio form can run only `ask` in a
thread.
"""

from __future__ import annotations

import math
import threading
from collections import deque
from collections.abc import Buffer, Iterator
from datetime import UTC, timedelta
from functools import cached_property
from typing import Literal, TypeVar

from pynori import limits
from pynori.api.closing import Closing
from pynori.api.connected import Connected
from pynori.api.document import own_metadata
from pynori.api.models import Model
from pynori.api.results import received
from pynori.documents.wire import ChangedDocument, ChangePage
from pynori.errors import DatabaseClosed, DocumentConflict, DocumentLocked, NodesNotReachable
from pynori.runtime.time.clock import SystemClock
from pynori.runtime.time.timestamps import parse_timestamp

T = TypeVar("T")
_CLOCK = SystemClock()
_now_ms = _CLOCK.monotonic_ms


class Change[T]:
    """One entry of a change feed.

    Attributes:
        kind: `"put"`, `"delete"` or `"conflict"`.
        id: The document id.
        collection: The collection name.
        change_vector: The version that the change created.
        position: A string that resumes the feed after this change: `watch(since=change.position)`.
    """

    def __init__(self, changed: ChangedDocument, model: Model[T]) -> None:
        self.kind: Literal["put", "delete", "conflict"] = changed.kind
        self.id = changed.id
        self.collection = changed.collection
        self.change_vector = changed.change_vector
        self.position = changed.position
        self._text = changed.document
        self._model = model

    @cached_property
    def value(self) -> T | None:
        """The document after a put, otherwise `None`."""
        stored = received(self._text)
        return None if stored is None else self._model.read(stored)

    def __repr__(self) -> str:
        return f"Change({self.kind} {self.id!r})"


class Watch(Closing, Iterator[Change[T]]):
    """A change feed: an iterator that blocks until the next `Change`. It ends when its database is closed.

    Attributes:
        position: A string that resumes the feed after the last change returned.
    """

    def __init__(
        self, database: Connected, collection: str | None, model: Model[T], since: str | None, timeout: float | None
    ) -> None:
        self._database = database
        self._collection = collection
        self._model = model
        self._quiet_ms = math.inf if timeout is None else timeout * 1_000
        self._closed = threading.Event()
        self._asking = threading.Lock()
        self._clock_lead = timedelta(0)  # The database's clock is at most so far ahead of the program's.
        # A due change that the present call has checked, and whether it is still to be delivered.
        self._verdict: tuple[ChangedDocument, bool] | None = None
        page = self._read_page(since, 0)
        self._hold = database.backend.hold_deletions(page.position)
        self._waiting = deque(page.changes)
        self._asked_position = page.position  # The position after the changes in `_waiting`.
        self.position = page.position if since is None else since  # The position after the changes that were returned.

    def __repr__(self) -> str:
        return f"Watch({self._collection or 'all collections'}, position={self.position!r})"

    def close(self) -> None:
        """End the iteration. Any thread may call this."""
        self._closed.set()
        self._hold = None

    def __next__(self) -> Change[T]:
        deadline_ms = self.begin_call()
        while (change := self.take()) is None:
            if not self.ask(deadline_ms):
                raise StopIteration
        return change

    def begin_call(self) -> float:
        """Begin to wait for the next change, and return the time at which that wait ends."""
        self._verdict = None
        return _now_ms() + self._quiet_ms

    def take(self) -> Change[T] | None:
        """Return the next change that has already been received, or None if `ask` has work. This never blocks."""
        while self._waiting and not self._closed.is_set():
            changed = self._waiting[0]
            checked, is_current = self._verdict or (None, False)
            if checked is not changed and self._is_due(changed):
                return None
            self._waiting.popleft()
            self.position = changed.position
            if checked is not changed or is_current:
                return Change(changed, self._model)
        return None

    def _first_waiting(self) -> ChangedDocument | None:
        try:
            return self._waiting[0]
        except IndexError:  # A test of the length would race with `take` if this call has been cancelled.
            return None

    def _is_due(self, changed: ChangedDocument) -> bool:
        """Return whether the document of a change may have expired. The database judges a time in an unusual form."""
        if (expires := _expiry_of(changed.document)) is None:
            return False
        try:
            time = parse_timestamp(str(expires))
        except ValueError:
            return True
        return time.replace(tzinfo=time.tzinfo or UTC) <= _CLOCK.now() + self._clock_lead

    def _is_current(self, changed: ChangedDocument) -> bool:
        """Return whether the document of a change is still stored with the same expiry time."""
        try:
            stored = self._database.backend.read_latest(changed.id)
        except DocumentConflict:
            return False
        return stored is not None and _expiry_of(stored.json) == _expiry_of(changed.document)

    def _read_page(self, position: str | None, wait_ms: int) -> ChangePage:
        sent_at = _CLOCK.now()
        page = self._database.backend.changes_after(position, self._collection, wait_ms)
        if page.time is not None:
            self._clock_lead = page.time - sent_at
        return page

    def ask(self, deadline_ms: float) -> bool:
        """Check a due change, or ask for more changes and wait a short while if there are none.

        Return False if the watch has ended. If no node can be reached, NodesNotReachable is raised only once the
        deadline has passed.
        """
        with self._asking:
            if self._closed.is_set():
                return False
            wait_ms = int(max(0, min(limits.WATCH_WAIT_MS, deadline_ms - _now_ms())))
            try:
                if (changed := self._first_waiting()) is not None:
                    self._verdict = changed, not self._is_due(changed) or self._is_current(changed)
                    return True
                page = self._read_page(self._asked_position, wait_ms)
                self._hold = self._database.backend.hold_deletions(page.position, self._hold)
            except DatabaseClosed:
                return False
            except NodesNotReachable, DocumentLocked:
                if not wait_ms:
                    raise
                return not self._closed.wait(min(wait_ms, limits.NODE_PROBE_MS) / 1_000)
            if self._closed.is_set():
                self._hold = None
            self._asked_position = page.position
            if not page.changes:
                self.position = page.position
            self._waiting.extend(page.changes)
            return bool(page.changes or page.has_more or wait_ms)


def _expiry_of(text: Buffer) -> object:
    """Return the `@expires` of a document, or None."""
    json = bytes(text)
    return own_metadata(json).get("@expires") if b'"@expires"' in json else None
