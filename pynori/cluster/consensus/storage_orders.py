"""Queues the Raft core's requests to store and to apply entries, while the store is busy with a write.

Such a request is called an *order*, and has the form of a message. The driver takes the queued orders for each round.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable

from pynori.cluster.raft.types import Entry, HardState, Message


class StorageOrders:
    """Orders that nobody has carried out yet, in the order in which the core gave them."""

    __slots__ = ("_appends", "_applies")

    def __init__(self) -> None:
        self._appends: deque[Message] = deque()
        self._applies: deque[Message] = deque()

    @property
    def has_any(self) -> bool:
        return bool(self._appends or self._applies)

    @property
    def has_snapshot(self) -> bool:
        """Whether an order to install a snapshot is queued."""
        return any(order.snapshot is not None for order in self._appends)

    def append(self, order: Message) -> None:
        """Queue an order to store entries, term and vote, or a snapshot."""
        self._appends.append(order)

    def append_next(self, order: Message) -> None:
        """Queue the rest of an order that was carried out in part, ahead of all others."""
        self._appends.appendleft(order)

    def apply(self, order: Message) -> None:
        """Queue an order to apply entries."""
        self._applies.append(order)

    def take_appends(self) -> list[Message]:
        """Remove and return the storage orders for one transaction. An order with a snapshot gets one of its own."""
        taken: list[Message] = []
        while self._appends and not (taken and self._appends[0].snapshot is not None):
            taken.append(self._appends.popleft())
            if taken[-1].snapshot is not None:
                break
        return taken

    def take_applies(self) -> list[Message]:
        """Remove and return all orders to apply entries."""
        taken = list(self._applies)
        self._applies.clear()
        return taken


def stored_by(appends: Iterable[Message]) -> tuple[list[Entry], HardState | None]:
    """Combine storage orders into the entries to write, and the last hard state, which is None if unchanged."""
    entries: list[Entry] = []
    hard_state = None
    for order in appends:
        if order.entries:
            # A later order may replace what an earlier one of the same round wanted stored.
            first = order.entries[0].index
            entries = [entry for entry in entries if entry.index < first]
            entries += order.entries
        if order.term or order.vote or order.commit:
            hard_state = HardState(order.term, order.vote, order.commit)
    return entries, hard_state
