"""Checks whether queries of the source can already see the transactions that the stream has delivered.

PostgreSQL streams a commit as soon as it is on disk, but makes it visible to queries only later. The delay is usually
microseconds, but with a synchronous standby it lasts until the standby has confirmed the commit. A query in that
interval returns the old row, and writing that to a document would undo the streamed change for good.
"""

from __future__ import annotations

from collections import deque

from pynori import limits
from pynori.sql.postgresql import Interrupt, Session

_IDS = 2**32  # the stream has transaction ids of 32 bits, which wrap around
_PAUSES_SECONDS = (0.001, 0.004, 0.02, 0.1, 0.4)


class Visibility:
    """Tracks the ids of streamed transactions until a snapshot of the source includes them."""

    def __init__(self, session: Session, interrupt: Interrupt) -> None:
        self._session = session
        self._interrupt = interrupt
        self._delivered: deque[int] = deque(maxlen=limits.CDC_BATCH_ROWS_MAX)  # Streamed since the last check.
        # The transactions that were still invisible at the last check. Each occupies a connection of the source,
        # which bounds their number.
        self._hidden: set[int] = set()

    def note(self, transaction_id: int) -> None:
        """Record that the stream has begun to deliver a transaction."""
        if len(self._delivered) == self._delivered.maxlen:
            self._update_hidden()
        self._delivered.append(transaction_id)

    def is_complete(self) -> bool:
        """Return whether queries see all delivered transactions, after waiting up to about half a second for that.

        It does not wait for the same transaction twice, because the standby that a commit is waiting for may be this
        task itself.
        """
        hidden_before = self._hidden
        self._update_hidden()
        may_wait = hidden_before.isdisjoint(self._hidden)
        for seconds in _PAUSES_SECONDS:
            if may_wait and self._hidden:
                self._interrupt.sleep(seconds)
                self._update_hidden()
        return not self._hidden

    def _update_hidden(self) -> None:
        """Take a snapshot of the source, and keep in `_hidden` the transactions that it does not include."""
        if ids := self._hidden.union(self._delivered):
            # A snapshot is printed as `xmin:xmax:running ids`. It sees neither the running ones nor those from xmax on.
            _, end, listed = self._session.value("SELECT pg_current_snapshot()").split(":")
            running = {int(digits) % _IDS for digits in listed.split(",") if digits}
            first_later = int(end)
            self._hidden = {id for id in ids if id in running or (id - first_later) % _IDS < _IDS // 2}
            self._delivered.clear()
