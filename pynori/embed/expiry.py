"""Settles the expiry of an embedded database (`documents/expiry.py`) in the thread of the call that needs it.

A reader deletes in its own memory, by *private commits*, and leaves the files as they are. The etags of those commits
are not the folder's, so nothing that outlasts the reader may name them.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from contextlib import closing
from datetime import timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Final

from pynori_core.base import EngineError
from pynori_core.documents import Batch, DocumentStore, StoredDocument

from pynori.api.inline import require_thread
from pynori.documents.expiry import Deleter, Expiry, Spares, spares_none
from pynori.embed.folder_files import NODE_TAG
from pynori.embed.steps import result_of
from pynori.errors import PynoriError
from pynori.runtime.scheduling import green
from pynori.runtime.time.clock import MachineClock, SystemClock
from pynori.runtime.time.clock_watch import ClockWatch

if TYPE_CHECKING:
    from pynori.security.keys import Key

_PROGRAM_CLOCK: Final = SystemClock()
_MACHINE_CLOCK: Final = MachineClock()


class EmbeddedExpiry:
    """Any thread may call it. `execute` writes a batch at once, whoever has precedence."""

    _lock: green.PatchableLock[threading.RLock] = green.PatchableLock()

    def __init__(self, store: DocumentStore, name: str, execute: Callable[[Batch], object], is_read_only: bool) -> None:
        self.documents = Expiry(store, name)  # The parts replace it with theirs, which follows the configuration.
        self.etag_at_open = store.last_etag
        self.is_suspended = False  # The files are read as they are.
        self._store = store
        self._execute = execute
        self._is_read_only = is_read_only
        self._lock = threading.RLock()  # guards the watch, and lets one thread delete for all
        self._watch = ClockWatch(_MACHINE_CLOCK)

    def is_due(self) -> bool:
        return self.documents.is_due(_PROGRAM_CLOCK)

    def settle(self, spares: Spares = spares_none) -> None:
        """Delete the documents that have expired. Raises the engine's errors too."""
        if not self.documents.is_due(_PROGRAM_CLOCK) or self.is_suspended:
            return
        require_thread()
        with self._lock:
            self._store.allow_private_commits(self._is_read_only)
            try:
                self._delete_due(spares)
            finally:
                self._store.allow_private_commits(False)

    def _delete_due(self, spares: Spares) -> None:
        """A time that a test has set ahead deletes only what was written since the opening, and so no real data."""
        deleter = Deleter(self._delete, self._write)
        program_time = _PROGRAM_CLOCK.now()
        is_set_ahead = program_time > _MACHINE_CLOCK.now() + timedelta(milliseconds=1)
        result_of(self.documents.settle(min(program_time, self._watch.trusted_now()), deleter, spares))
        if is_set_ahead:
            spared_etag = 0 if self._is_read_only else self.etag_at_open
            result_of(
                self.documents.settle(program_time, deleter, lambda head: head.etag <= spared_etag or spares(head))
            )

    async def _delete(self, batch: Batch, documents: list[StoredDocument]) -> None:
        self._execute(batch)

    async def _write(self, batch: Batch) -> None:
        self._execute(batch)


def has_expiration(directory: Path, key: Key | None) -> bool:
    """Return whether the configuration of a folder enables expiration. Raises Corrupt or StorageFailed."""
    from pynori.documents.time_rules import EXPIRATION  # Both are slow to import.
    from pynori.embed.configuration import read_configuration

    return EXPIRATION.is_enabled_in(read_configuration(directory, key))


def may_expire(directory: Path, key: Key | None) -> bool:
    """Return whether opening a folder for writing may delete documents. This changes no file."""
    try:
        with closing(DocumentStore.open(str(directory), NODE_TAG, key=key, read_only=True)) as store:
            expiry = Expiry(store, directory.name)
            expiry.is_configured = has_expiration(directory, key)
            return expiry.is_possible()
    except EngineError, PynoriError:  # It is in use, or the caller's own opening reports the error.
        return False
