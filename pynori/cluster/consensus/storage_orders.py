"""What the Raft core wants stored and applied, collected while the store writes. An order is a message of the core."""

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
        """Whether a whole state is to take the place of ours."""
        return any(order.snapshot is not None for order in self._appends)

    def append(self, order: Message) -> None:
        """The core wants entries, term and vote, or a snapshot stored."""
        self._appends.append(order)

    def append_next(self, order: Message) -> None:
        """The rest of an order that was carried out in part: it comes before all others."""
        self._appends.appendleft(order)

    def apply(self, order: Message) -> None:
        """The core wants entries applied."""
        self._applies.append(order)

    def take_appends(self) -> list[Message]:
        """Orders to store that go into one transaction; one with a snapshot goes alone."""
        taken: list[Message] = []
        while self._appends and not (taken and self._appends[0].snapshot is not None):
            taken.append(self._appends.popleft())
            if taken[-1].snapshot is not None:
                break
        return taken

    def take_applies(self) -> list[Message]:
        """All orders to apply."""
        taken = list(self._applies)
        self._applies.clear()
        return taken


def stored_by(appends: Iterable[Message]) -> tuple[list[Entry], HardState | None]:
    """What stands in the log after some orders to store; and term, vote and commit, None: as they were."""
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
