"""Makes the expiry of a document a write before a transaction relies on it.

Time changes no version, so no guard notices it. One transaction could find a lease and renew it, while another finds it
expired and takes its place. So before its commit, an attempt has the database delete the documents that it has found
expired. That outdates every attempt which has read them, including itself.

All attempts of one call, and the transactions nested in it, judge expiry by the time at which the call began. A steady
stream of expiries thus cannot starve it, and no attempt finds a document both ways.
"""

from __future__ import annotations

from contextlib import suppress
from datetime import datetime

from pynori.api.backend import Backend, Transaction
from pynori.documents.guards import EXPIRED_IDS_MAX, Guards
from pynori.errors import Forbidden, GuardsNotSupported
from pynori.runtime.threadsafe.locking import Locked


class Expiries(Locked):
    """The documents that one attempt has found expired at the time `now`. Several threads may note them."""

    def __init__(self, now: datetime) -> None:
        super().__init__()
        self.now = now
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
