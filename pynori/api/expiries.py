"""Makes the expiry of a document a write before a transaction relies on it.

Time changes no version, so no guard notices it. One transaction could find a lease and renew it, while another finds it
expired and takes its place. So before its commit, an attempt has the database delete the documents that it has found
expired. That outdates every attempt which has read them, including itself.

A steady stream of expiries could thus starve a long transaction. So after a few attempts, its time stands still, also
for the transactions nested in it.
"""

from __future__ import annotations

from contextlib import suppress
from datetime import datetime

from pynori.api.backend import Backend, Transaction
from pynori.documents.guards import EXPIRED_IDS_MAX, Guards
from pynori.errors import Forbidden, GuardsNotSupported
from pynori.runtime.threadsafe.locking import Locked


class Expiries(Locked):
    """The documents that one attempt has found expired. Several threads may note them."""

    def __init__(self, now: datetime | None) -> None:
        super().__init__()
        self.now = now  # the time that stands still, or None
        self._ids: set[str] = set()

    def note(self, id: str) -> None:
        with self._lock:
            self._ids.add(id)

    def take_ids(self) -> list[str]:
        with self._lock:
            ids = sorted(self._ids)
            self._ids.clear()
        return ids


def delete_if_expired(backend: Backend, ids: list[str]) -> None:
    """Have the database delete those of some documents that have expired by its own clock."""
    with suppress(Forbidden, GuardsNotSupported):  # A client that may only read cannot act on what it has found.
        for start in range(0, len(ids), EXPIRED_IDS_MAX):
            backend.write(Transaction([], guards=Guards(expired_ids=ids[start : start + EXPIRED_IDS_MAX])))
