"""Knows whether an instance still lacks the documents of cluster-wide transactions that it could not apply itself.

The cluster's state drops a transaction when all instances have applied it. An instance that is added after that has
*joined late*, and gets those documents only by replication. Until then it must not check a cluster-wide write. Being a
Member proves nothing here, because an operator can promote an empty instance.

The wait ends when an instance that is not waiting itself has sent everything. It also ends when all the others wait
too, since no copy of those documents is left then.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Set
from typing import Any, Final

from pynori.documents.database import Batch, Database
from pynori.documents.wire import counts_of
from pynori.runtime.scheduling.tasks import Tasks

POSITION: Final = "joined late"  # a position of the database: 1 while it waits
HELLO_FIELD: Final = "late"


class LateStart:
    """The wait of one instance. Belongs to its event loop."""

    def __init__(
        self, database: Database, tasks: Tasks, tell_again: Callable[[], None], ask_again: Callable[[], None]
    ) -> None:
        """`tell_again` and `ask_again` end the links to and from the other instances, so that new hellos are sent."""
        self._tell_again = tell_again
        self._ask_again = ask_again
        self._database = database
        self._tasks = tasks
        self._holders: Set[str] | None = None  # None until the topology is known
        self._fed_by: set[str] = set()  # the tags of the instances that have sent everything since this one opened
        self.is_waiting = bool(database.position(POSITION))

    def begin(self) -> None:
        """Start to wait, because this instance is empty and has missed transactions."""
        self._set_waiting(True)

    def follow(self, holders: Set[str]) -> None:
        """Wait for these instances from now on: the other Members and Rehabs, by their tags.

        One that has left may have filled another one first, so all must then say again whether they wait.
        """
        has_lost_one = self._holders is not None and not self._holders <= holders
        self._holders = holders
        if self.is_waiting and has_lost_one:
            self._fed_by.clear()
            self._ask_again()
        self._end_if_fed_by_all()

    def note_batch(self, hello: Mapping[str, Any], node: str) -> None:
        """End the wait if it is over, after a batch from the instance on `node`, whose link began with `hello`."""
        if not self.is_waiting:
            return
        sender_etag = hello.get("etag")
        received_etag = counts_of(self._database.change_vector).get(str(hello.get("source")), 0)
        if not isinstance(sender_etag, int) or received_etag < sender_etag:
            return
        self._fed_by.add(node)
        if hello.get(HELLO_FIELD) or hello.get("recovering"):
            self._end_if_fed_by_all()
        else:
            self._end()

    def _end_if_fed_by_all(self) -> None:
        if self.is_waiting and self._holders is not None and self._holders <= self._fed_by:
            self._end()

    def _end(self) -> None:
        self._set_waiting(False)
        self._tell_again()

    def _set_waiting(self, is_waiting: bool) -> None:
        self.is_waiting = is_waiting
        self._tasks.start(f"late start of {self._database.name}", self._store(is_waiting))

    async def _store(self, is_waiting: bool) -> None:
        batch = Batch()
        batch.set_position(POSITION, int(is_waiting))
        await self._database.submit_here(batch, is_accepted=True)
