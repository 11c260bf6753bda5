"""The snapshots of the documents that waiting queries want an index to be brought up to."""

from __future__ import annotations

from collections.abc import Sequence
from concurrent.futures import Future, InvalidStateError
from typing import TYPE_CHECKING, NamedTuple

from pynori.runtime.threadsafe.locking import Locked

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot

    from pynori.indexes.moment import Moment


class Target(NamedTuple):
    """The snapshot that one query waits for. It closes at the latest when nothing refers to it."""

    documents: DocumentSnapshot
    last_etag: int
    is_exact: bool  # a later snapshot will not do
    reached: Future[Moment | None]


class Round(NamedTuple):
    """Queries that all get the snapshot of the latest of them, so that they need only one batch."""

    goal: Target
    waiting: list[Future[Moment | None]]

    @classmethod
    def of_first(cls, targets: Sequence[Target], etags_max: int) -> Round:
        """Return the round of the first target, with the following ones that are at most `etags_max` ahead of it."""
        first = goal = targets[0]
        waiting = [first.reached]
        for target in () if first.is_exact else targets[1:]:
            if target.is_exact or target.last_etag > first.last_etag + etags_max:
                break
            goal = target
            waiting.append(target.reached)
        return cls(goal, waiting)


def hand_over(reached: Future[Moment | None], moment: Moment | None) -> None:
    """Give a query its moment, or None if there will be none."""
    try:
        reached.set_result(moment)
    except InvalidStateError:  # the query has given up
        if moment is not None:
            moment.close()


def give_up(reached: Future[Moment | None]) -> None:
    """End a wait, or close the moment that has come for it already."""
    if not reached.cancel() and (moment := reached.result()) is not None:
        moment.close()


class Targets(Locked):
    """The targets of one index, oldest first. Each leaves when its future is done. Any thread may use this."""

    def __init__(self) -> None:
        super().__init__()
        self._by_future: dict[Future[Moment | None], Target] = {}
        self._is_closed = False

    def __len__(self) -> int:
        with self._lock:
            return len(self._by_future)

    def add(self, documents: DocumentSnapshot, is_exact: bool) -> Future[Moment | None]:
        target = Target(documents, documents.counts()[2], is_exact, Future())
        target.reached.add_done_callback(self._remove)
        with self._lock:
            self._by_future[target.reached] = target
            is_closed = self._is_closed
        if is_closed:
            hand_over(target.reached, None)
        return target.reached

    def _remove(self, reached: Future[Moment | None]) -> None:
        with self._lock:
            del self._by_future[reached]

    def all(self) -> list[Target]:
        with self._lock:
            targets = list(self._by_future.values())
        return [target for target in targets if not target.reached.done()]  # its callback may not have run yet

    def close(self) -> None:
        """End all waits without a moment, also those that begin later."""
        with self._lock:
            self._is_closed = True
        for target in self.all():
            hand_over(target.reached, None)
