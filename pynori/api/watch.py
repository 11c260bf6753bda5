"""`Watch`, the change feed of a database or a collection.

A watch keeps no connection and no state on the server, only a *position* in the database's changes. It repeatedly asks
the backend for the changes after that position, and each request waits a while if there are none. So it survives any
interruption, and a program can store the position and resume later. An embedded database keeps the deletions that an
open watch has yet to read.

The work is split into `ask`, which blocks, and `take`, which does not, so that the asyncio form can run only `ask` in a
thread.
"""

from __future__ import annotations

import math
import threading
from collections import deque
from collections.abc import Iterator
from functools import cached_property
from typing import Literal, TypeVar

from pynori import limits
from pynori.api.closing import Closing
from pynori.api.connected import Connected
from pynori.api.models import Model
from pynori.api.results import received
from pynori.documents.wire import ChangedDocument
from pynori.errors import DatabaseClosed, DocumentLocked, NodesNotReachable
from pynori.runtime.time.clock import SystemClock

T = TypeVar("T")
_now_ms = SystemClock().monotonic_ms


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
        page = database.backend.changes_after(since, collection, 0)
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
        deadline_ms = self.deadline_ms()
        while (change := self.take()) is None:
            if not self.ask(deadline_ms):
                raise StopIteration
        return change

    def deadline_ms(self) -> float:
        """Return the time at which a wait for the next change ends, if it begins now."""
        return _now_ms() + self._quiet_ms

    def take(self) -> Change[T] | None:
        """Return the next change that has already been received, or None. This never blocks."""
        if not self._waiting or self._closed.is_set():
            return None
        changed = self._waiting.popleft()
        self.position = changed.position
        return Change(changed, self._model)

    def ask(self, deadline_ms: float) -> bool:
        """Ask the backend for more changes, waiting a short while if there are none. Return False if the watch has
        ended.

        If no node can be reached, NodesNotReachable is raised only once the deadline has passed.
        """
        with self._asking:
            if self._closed.is_set() or self._waiting:
                return not self._closed.is_set()
            wait_ms = int(max(0, min(limits.WATCH_WAIT_MS, deadline_ms - _now_ms())))
            try:
                page = self._database.backend.changes_after(self._asked_position, self._collection, wait_ms)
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
