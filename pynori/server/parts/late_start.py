"""Knows whether an instance still lacks the documents of cluster-wide transactions that it could not apply itself.

The cluster's state drops a transaction when all instances have applied it. An instance that is added after that has
*joined late*, and gets those documents only by replication. Until then it must not check a cluster-wide write. Being a
Member proves nothing here, because an operator can promote an empty instance.

The wait ends when an instance that is not waiting itself has sent everything. It also ends when all the others wait
too, since no copy of those documents is left then. That conclusion holds only within one topology, because an instance
that has left may have filled another one first. So a hello has the stamp of its sender's topology, and promises that
the sender takes nothing more from instances outside it.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Set
from typing import Any, Final

from pynori.documents.database import Batch, Database
from pynori.documents.wire import counts_of
from pynori.runtime.scheduling.tasks import Tasks

POSITION: Final = "joined late"  # a position of the database, with one of the next three values
NEVER_WAITED: Final = 0
WAITING: Final = 1
FINISHED: Final = 2
HELLO_FIELD: Final = "late"
STAMP_FIELD: Final = "stamp"


class LateStart:
    """The wait of one instance. Belongs to its event loop."""

    def __init__(self, database: Database, tasks: Tasks, tell_again: Callable[[], None], has_missed: bool) -> None:
        """Set `has_missed` if the instance is empty, and the cluster has dropped transactions that it has not applied.

        `tell_again` ends the links to the other instances, so that new hellos are sent.
        """
        self._tell_again = tell_again
        self._database = database
        self._tasks = tasks
        self._siblings: Set[str] | None = None  # None until the topology is known
        self._stamp = 0
        # By the tag of a waiting instance that has sent everything: the highest stamp at which it has done so.
        self._fed_at: dict[str, float] = {}
        position = database.position(POSITION)
        self.is_waiting = position == WAITING
        if has_missed and position == NEVER_WAITED:
            self._set_waiting(True)
        self.has_waited = self.is_waiting  # at any time since the instance was opened

    def hello_fields(self) -> dict[str, Any]:
        """Return what a hello of this instance says about its wait."""
        return {HELLO_FIELD: self.is_waiting, STAMP_FIELD: self._stamp}

    def follow(self, siblings: Set[str], stamp: int) -> None:
        """Wait for the other instances of the topology with this stamp. No link from a former one may still be open."""
        has_changed = self._siblings is not None and stamp != self._stamp
        self._siblings = siblings
        self._stamp = stamp
        if self.is_waiting and has_changed:
            self._tell_again()
        self._end_if_fed_by_all()

    def note_batch(self, hello: Mapping[str, Any], node: str) -> None:
        """End the wait if it is over, after a batch from the instance on `node`, whose link began with `hello`."""
        if not self.is_waiting:
            return
        sender_etag = hello.get("etag")
        received_etag = counts_of(self._database.change_vector).get(str(hello.get("source")), 0)
        if not isinstance(sender_etag, int) or received_etag < sender_etag:
            return
        if not hello.get(HELLO_FIELD) and not hello.get("recovering"):
            self._end()
            return
        stamp = hello.get(STAMP_FIELD)
        if not isinstance(stamp, int):
            self._fed_at[node] = math.inf  # A node of 0.3.0 sends no new hello when it has recovered.
        elif hello.get(HELLO_FIELD):
            self._fed_at[node] = max(stamp, self._fed_at.get(node, 0))
        self._end_if_fed_by_all()

    def _end_if_fed_by_all(self) -> None:
        if not self.is_waiting or self._siblings is None:
            return
        if all(self._fed_at.get(tag, -1) >= self._stamp for tag in self._siblings):
            self._end()

    def _end(self) -> None:
        self._set_waiting(False)
        self._tell_again()

    def _set_waiting(self, is_waiting: bool) -> None:
        self.is_waiting = is_waiting
        self._tasks.start(f"late start of {self._database.name}", self._store(is_waiting))

    async def _store(self, is_waiting: bool) -> None:
        batch = Batch()
        batch.set_position(POSITION, WAITING if is_waiting else FINISHED)
        await self._database.submit_here(batch, is_accepted=True)
