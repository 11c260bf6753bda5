"""Makes the expiry of a document a deletion before a write or a transaction relies on it.

**Invariant:** a call that writes or commits treats a document as expired only once the database has deleted it.

Time changes no version, so no check would notice an expiry: one call could renew a lease while another skips or
replaces it. The client's clock therefore only says for which documents to ask. The database decides by its own, and a
document that it keeps counts as present. A plain read asks nothing, and hides what is due.

A transaction asks at the end of an attempt. The deletions outdate every attempt that has read those documents,
including itself. A steady stream of expiries could thus starve it, so after a few attempts its time stands still.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime

from pynori.api.backend import Backend, Command, Transaction
from pynori.api.records import Stored
from pynori.documents.wire import ExpiryResult
from pynori.errors import ConcurrencyError, TimeoutExpired
from pynori.limits import EXPIRED_IDS_MAX
from pynori.runtime.threadsafe.locking import Locked


class Expiries(Locked):
    """The documents that one attempt of a transaction has taken for expired. Several threads may note them."""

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


def expire(backend: Backend, ids: Sequence[str]) -> ExpiryResult:
    """Have the database delete those of some documents that have expired by its own clock."""
    parts = (list(ids[start : start + EXPIRED_IDS_MAX]) for start in range(0, len(ids), EXPIRED_IDS_MAX))
    return ExpiryResult.of_all([_expire_part(backend, part) for part in parts])


def _expire_part(backend: Backend, ids: list[str]) -> ExpiryResult:
    return ExpiryResult(*backend.operations.expire(ids))


def delete_expired(backend: Backend, versions: Sequence[Stored]) -> list[Stored]:
    """Delete documents that are due and in the way of a write, and return those that the database keeps.

    The client deletes them itself if the database does not decide. If one has changed then, it deletes none.
    """
    ids = [stored.id for stored in versions]
    result = expire(backend, ids)
    if result.now is None:
        kept_ids = set() if is_expiration_enabled(backend) else set(ids)
        _delete(backend, [stored for stored in versions if stored.id not in kept_ids])
    else:
        kept_ids = set(result.kept)
    return [stored for stored in versions if stored.id in kept_ids]


def _delete(backend: Backend, versions: Sequence[Stored]) -> None:
    if not versions:
        return
    with suppress(ConcurrencyError, TimeoutExpired):  # The write that follows waits for the replicas itself.
        backend.write(Transaction([Command(stored.id, None, stored.change_vector) for stored in versions]))


def is_expiration_enabled(backend: Backend) -> bool:
    configuration = backend.operations.configuration("Expiration")
    return configuration is not None and not configuration.get("Disabled")
