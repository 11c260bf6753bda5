"""The backend of a folder that is opened with `read_only=True`.

While the folder has a holder, a reader joins it. Otherwise it opens the files itself, under a shared lock of the engine
that admits other readers and no writer. So it always sees the latest commit.

A reader serves nobody and does not keep the folder's lock. A writer thus gets that lock, and then waits for the files.
The reader notices this, closes them as soon as it has no open snapshot, and joins the writer at its next call.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from contextlib import suppress
from typing import TypeVar

from pynori import limits
from pynori.api.backend import Transaction
from pynori.api.options import Options
from pynori.api.read_only import ReadOnlyBackend
from pynori.api.snapshot import SnapshotSource
from pynori.embed.channel import Channel
from pynori.embed.held import Held
from pynori.embed.joined import Effect, Joined, find_holder
from pynori.embed.store import MEMBER_REFUSAL
from pynori.errors import DatabaseClosed, DatabaseInUse, PynoriError
from pynori.runtime.files.bound_folder import BoundFolder
from pynori.runtime.net.local_sockets import FileLock
from pynori.runtime.scheduling import threads

T = TypeVar("T")
_WRITER_POLL_MS = 50  # between two looks for a writer that waits


class Reader(ReadOnlyBackend, Joined):
    def __init__(self, folder: BoundFolder, options: Options, channel: Channel | None, id: str) -> None:
        super().__init__(folder, options, channel, id)
        self._yielding = threading.RLock()  # No snapshot begins while the files are being given up.

    @classmethod
    def open(cls, folder: BoundFolder, options: Options) -> Reader:
        way, id = _read_or_connect(folder, options)
        reader = cls(folder, options, way if isinstance(way, Channel) else None, id)
        if isinstance(way, Held):
            reader._adopt(way)
        return reader

    def _connect(self, folder: BoundFolder) -> tuple[Held | Channel, str]:
        return _read_or_connect(folder, self._options)

    def _require_known_writes(self, way: Held | Channel, known_etag: int) -> None:
        """Accept an older copy of the database too, because a reader has no writes to lose."""

    def _adopt(self, held: Held) -> None:
        super()._adopt(held)
        if self._options.join:
            threads.start("reader", self._look_for_writers, held)

    def _look_for_writers(self, held: Held) -> None:
        while not held.closed.wait(_WRITER_POLL_MS / 1_000):
            with suppress(OSError, PynoriError):  # The next look tries again.
                self._yield_to_writer()

    def _yield_to_writer(self) -> None:
        """Close the files if a writer waits for them, and no snapshot needs them."""
        with self._yielding, self._connecting:
            held = self._held
            if held is None or self._is_closed or held.has_snapshots or not _has_writer(self._folder):
                return
            self._held = None
            self.is_local = False
        held.close()

    def _run(
        self, here: Callable[[Held], T], there: Callable[[Channel], T], more_ms: int = 0, effect: Effect = "read"
    ) -> T:
        """Make a call, and repeat it if the files were given up while it used them."""
        used: list[Held] = []

        def on_files(held: Held) -> T:
            used.append(held)
            return here(held)

        for _ in range(limits.JOIN_TRIES_MAX):
            try:
                return super()._run(on_files, there, more_ms, effect)
            except PynoriError:
                if not used or used.pop() is self._held:
                    raise
        raise DatabaseInUse(f"writers took {self.location} over during each attempt to read it")

    def _snapshot_here(self, held: Held) -> SnapshotSource:
        with self._yielding:
            if self._options.join:
                self._yield_to_writer()  # Otherwise a series of scans would keep a writer out.
            if held is not self._held:
                raise DatabaseClosed("a writer has taken the files over")
            return held.snapshot()

    def confirm_reads(self, transaction: Transaction) -> None:
        if transaction.guards is None:
            self.require_versions(transaction)
        else:
            self._call(type(None), "confirm_reads", transaction.checks, transaction.guards, more_ms=self.timeout_ms)


def _has_writer(folder: BoundFolder) -> bool:
    """Return whether a process holds the folder, or is about to."""
    if (lock := FileLock.take(folder.path, is_shared=True)) is not None:
        lock.close()
    return lock is None


def _read_or_connect(folder: BoundFolder, options: Options) -> tuple[Held | Channel, str]:
    if not options.join:
        held = Held.open(folder, options, create=False)
        return held, held.id
    return find_holder(folder, options, lambda lock: Held.open(folder, options, create=False))


class MemberReader(Reader):
    """The backend of a member of a strong database, which is read-only whatever the program has asked for."""

    refusal = MEMBER_REFUSAL
