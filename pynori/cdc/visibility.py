"""Tells whether a query of the source sees the transactions that the stream has delivered.

PostgreSQL streams a commit once it is on disk, but shows it to queries only later: usually microseconds later, and with
a synchronous standby when that has confirmed it. A row that is read in between would undo the change for good.
"""

from __future__ import annotations

from collections import deque

from pynori import limits
from pynori.sql.postgresql import Interrupt, Session

_IDS = 2**32  # the stream has transaction ids of 32 bits, which wrap around
_PAUSES_SECONDS = (0.001, 0.004, 0.02, 0.1, 0.4)


class Visibility:
    def __init__(self, session: Session, interrupt: Interrupt) -> None:
        self._session, self._interrupt = session, interrupt
        self._delivered: deque[int] = deque(maxlen=limits.CDC_BATCH_ROWS_MAX)  # since the last look
        self._hidden: set[int] = set()  # at the last look; each occupies a connection of the source

    def note(self, transaction_id: int) -> None:
        if len(self._delivered) == self._delivered.maxlen:
            self._look()
        self._delivered.append(transaction_id)

    def is_complete(self) -> bool:
        """It waits only briefly, and once for a transaction: the standby that a commit waits for may be this task."""
        earlier = self._hidden
        self._look()
        is_patient = earlier.isdisjoint(self._hidden)
        for seconds in _PAUSES_SECONDS:
            if is_patient and self._hidden:
                self._interrupt.sleep(seconds)
                self._look()
        return not self._hidden

    def _look(self) -> None:
        if ids := self._hidden.union(self._delivered):
            _, end, listed = self._session.value("SELECT pg_current_snapshot()").split(":")
            running, first_later = {int(each) % _IDS for each in listed.split(",") if each}, int(end)
            self._hidden = {id for id in ids if id in running or (id - first_later) % _IDS < _IDS // 2}
            self._delivered.clear()
