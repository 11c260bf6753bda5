"""The snapshots of the documents that waiting queries want an index to be brought up to."""

from __future__ import annotations

from collections import deque
from concurrent.futures import Future, InvalidStateError
from typing import TYPE_CHECKING

from pynori.runtime.threadsafe.locking import Locked

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot

    from pynori.indexes.moment import Moment


class Target:
    """A snapshot that one query waits for. It belongs to the indexer until `finish`, also if the query has gone."""

    def __init__(self, documents: DocumentSnapshot) -> None:
        self.documents = documents
        self.last_etag: int = documents.counts()[2]
        self.reached: Future[Moment | None] = Future()

    def finish(self, moment: Moment | None) -> None:
        """Give the query a moment of these documents, or None if there will be none."""
        if moment is None:
            self.documents.close()
        try:
            self.reached.set_result(moment)
        except InvalidStateError:  # the query has given up
            if moment is not None:
                moment.close()


class Targets(Locked):
    """A queue of targets, oldest first. Any thread may add one, also during a batch."""

    def __init__(self) -> None:
        super().__init__()
        self._queue: deque[Target] = deque()
        self._is_closed = False

    def __len__(self) -> int:
        with self._lock:
            return len(self._queue)

    def add(self, target: Target) -> None:
        with self._lock:
            if not self._is_closed:
                self._queue.append(target)
                return
        target.finish(None)

    def first(self) -> Target:
        with self._lock:
            return self._queue[0]

    def finish_first(self, moment: Moment | None) -> None:
        with self._lock:
            target = self._queue.popleft()
        target.finish(moment)

    def close(self) -> None:
        """Finish all targets without a moment, also those that are added later."""
        with self._lock:
            self._is_closed = True
        while len(self):
            self.finish_first(None)
