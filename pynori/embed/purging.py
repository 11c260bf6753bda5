"""Purges the tombstones of an embedded database that nobody needs.

As on a server, each reader holds what it has yet to read (`documents/tombstones.py`). An embedded database loads its
indexes and subscriptions only on demand, so a purge loads them first. Watches and backups run in other threads, and
have a `DeletionHold` instead.

A program may also have stored a position, of which the database knows nothing. For those, automatic purging keeps the
newest EMBEDDED_TOMBSTONES_KEPT. It is driven by the number of tombstones, since many programs end before any timer.
"""

from __future__ import annotations

import threading
from collections.abc import Iterable
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

from pynori_core.base import EngineError
from pynori_core.documents import Batch, DocumentSnapshot, DocumentStore

from pynori import limits
from pynori.documents.horizons import LAST_PURGED, positions_under
from pynori.embed.folder_files import INDEXES, data_directory_of
from pynori.errors import PynoriError, with_our_errors
from pynori.runtime.files import filesystem
from pynori.runtime.files.bound_folder import BoundFolder
from pynori.runtime.scheduling import threads
from pynori.runtime.threadsafe.weak_set import SharedWeakSet

if TYPE_CHECKING:
    from pynori.embed.parts import EmbeddedParts
    from pynori.embed.queries import EmbeddedQueries

ROUND_TOMBSTONES = 8_192  # A purge begins whenever the number of tombstones has passed a multiple of this.
_SERVER_POSITIONS = ("replication/", "cluster transactions", "shard/", "strong")  # Only a server stores these.


class Purged(Protocol):
    """The members of the backend `Held` that a purge uses."""

    store: DocumentStore
    folder: BoundFolder | None

    def parts(self) -> EmbeddedParts: ...
    def loaded_queries(self) -> EmbeddedQueries: ...
    def snapshot(self) -> DocumentSnapshot: ...


def belongs_to_server(store: DocumentStore, paths: Iterable[Path]) -> bool:
    """Return whether replicas or ETL tasks, which only a server knows, may need the tombstones of a store."""
    if any(map(data_directory_of, paths)):
        return True
    with DocumentSnapshot(store) as snapshot:
        return any(value for prefix in _SERVER_POSITIONS for _, value in positions_under(snapshot, prefix))


class DeletionHold:
    """Keeps the tombstones after an etag for as long as it is referenced."""

    def __init__(self, etag: int) -> None:
        self.etag = etag


class Purger:
    """Any thread may call it."""

    def __init__(self, held: Purged) -> None:
        self._held = held
        self._holds: SharedWeakSet[DeletionHold] = SharedWeakSet()
        self._lock = threading.RLock()  # Guards the fields below. It is reentrant because a signal handler may write.
        self._count_at_open = held.store.counts()[1]
        self._rounds = self._count_at_open // ROUND_TOMBSTONES  # at the last look
        self._thread: threading.Thread | None = None
        self._is_due = False
        self._is_stopping = False

    def hold(self, etag: int) -> DeletionHold:
        hold = DeletionHold(etag)
        self._holds.add(hold)
        return hold

    def note_commit(self) -> None:
        """Start a purge in the background if enough tombstones have been added."""
        try:
            count = self._held.store.counts()[1]
        except EngineError:  # The database has been closed since the commit.
            return
        rounds = count // ROUND_TOMBSTONES
        with self._lock:
            self._is_due |= rounds > self._rounds and count > limits.EMBEDDED_TOMBSTONES_KEPT
            self._rounds = rounds
            if self._is_due and self._thread is None and not self._is_stopping:
                with suppress(RuntimeError):  # Without a thread, the next commit tries again.
                    self._thread = threads.start("purge", self._run)

    def stop(self) -> None:
        """Wait for a purge that has begun, and start no more."""
        with self._lock:
            self._is_stopping = True
            thread = self._thread
        if thread is not None:
            thread.join()

    def _run(self) -> None:
        try:
            while self._begin_round():
                with suppress(PynoriError, OSError):  # On a full disk, for example, the next round tries again.
                    self.purge(limits.EMBEDDED_TOMBSTONES_KEPT)
                self.note_commit()
        except BaseException:
            with self._lock:
                self._thread = None
            raise

    def _begin_round(self) -> bool:
        """Return whether a purge is due. If none is, the thread must end."""
        with self._lock:
            is_due = self._is_due
            self._is_due = False
            if not is_due:
                self._thread = None
            return is_due

    @with_our_errors
    def purge(self, kept_count: int) -> None:
        """Purge what no reader holds, except for the newest `kept_count` tombstones."""
        folder = self._held.folder
        if not belongs_to_server(self._held.store, () if folder is None else (folder.location, folder.given)):
            self.purge_through(self.find_horizon(kept_count))

    def find_horizon(self, kept_count: int) -> int:
        """Load all readers, and return the last etag that neither they nor the newest `kept_count` tombstones need."""
        parts = self._held.parts()
        folder = self._held.folder
        if folder is not None and any(filesystem.glob(folder.path / INDEXES, "*")):
            self._held.loaded_queries()
        parts.on_loop(parts.renew_holds)
        return min(self._last_etag_to_purge(kept_count), parts.on_loop(partial(self._held_etag, parts)))

    def purge_through(self, etag: int) -> None:
        """Purge the tombstones up to an etag, unless a loaded reader holds them."""
        parts = self._held.parts()
        while parts.on_loop(partial(self._purge_step, parts, etag)):
            # A program that closes purges more than it has added, and leaves the rest of an old backlog to the next.
            if self._is_stopping and self._held.store.counts()[1] <= self._count_at_open - ROUND_TOMBSTONES:
                return

    def _last_etag_to_purge(self, kept_count: int) -> int:
        """Return an etag after which `kept_count` tombstones follow, or a lower one if a reader holds that."""
        etag = self._held.store.position(LAST_PURGED)
        parts = self._held.parts()
        held_etag = parts.on_loop(partial(self._held_etag, parts))
        with closing(DocumentSnapshot(self._held.store)) as snapshot:
            _, count, last_etag = snapshot.counts()
            if not kept_count:
                return last_etag
            while count > kept_count and etag < held_etag:
                heads = snapshot.heads_since(etag, limits.TOMBSTONES_PER_PURGE)
                etags = [head.etag for head in heads if head.kind == "TOMBSTONE"][: count - kept_count]
                if not heads:
                    break
                count -= len(etags)
                etag = etags[-1] if count == kept_count else heads[-1].etag
        return etag

    async def _held_etag(self, parts: EmbeddedParts) -> int:
        return min([parts.database.tombstones.etag_max, *(hold.etag for hold in self._holds.members())])

    async def _purge_step(self, parts: EmbeddedParts, etag: int) -> bool:
        """Purge one batch, and return whether there may be more."""
        batch = Batch()
        batch.purge_tombstones(min(etag, await self._held_etag(parts)), limits.TOMBSTONES_PER_PURGE)
        return (await parts.database.submit(batch))[0].purged == limits.TOMBSTONES_PER_PURGE
