"""Follows the item stream of a database while somebody watches its documents.

The writer knows nothing of watchers. After a commit, this reads the heads of the new items on the event loop. The
stream holds live rows only: of several versions that were written between two reads, watchers hear of the last one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import closing

from pynori import limits
from pynori.documents.database import Database, StreamItem
from pynori.documents.kinds import Kind
from pynori.errors import PynoriError, with_our_errors
from pynori.server.parts.changes.extensions import WATCHED_KINDS

HOLDER = "changes"  # of tombstones


class DocumentChanges:
    """Reports what is committed from now on, until `stop`. Raises: DatabaseClosed."""

    def __init__(
        self, database: Database, report: Callable[[list[StreamItem]], None], fail: Callable[[str], None]
    ) -> None:
        """fail: gets the reason when items cannot be read."""
        self._database = database
        self._report = report
        self._fail = fail
        self._next_step: asyncio.Handle | None = None
        self.reads_items = False  # False: a report is empty, and says only that something has changed
        self.reads_extensions = False  # also what documents carry
        self._advance(database.last_etag)
        database.listen(self._committed)

    def stop(self) -> None:
        self._database.unlisten(self._committed)
        self._database.tombstones.release(HOLDER)
        if self._next_step is not None:
            self._next_step.cancel()

    def _committed(self) -> None:
        if self._next_step is None:
            self._step()

    def _step(self) -> None:
        self._next_step = None
        try:
            last_etag = self._database.last_etag
            if last_etag == self._etag:
                return
            items = self._read() if self.reads_items else []
        except PynoriError as error:
            self._fail(str(error))
            return
        self._advance(items[-1].etag if items else last_etag)
        if len(items) == limits.CHANGES_ITEMS_STEP:
            self._next_step = asyncio.get_running_loop().call_soon(self._step)
        self._report(items)

    @with_our_errors
    def _read(self) -> list[StreamItem]:
        """The next heads. Rows that clients can watch come with their bodies."""
        if not self.reads_extensions:
            return self._database.heads_since(self._etag, limits.CHANGES_ITEMS_STEP)
        with closing(self._database.snapshot()) as snapshot:
            return [
                snapshot.extensions_since(Kind[head.kind], head.etag - 1, 1)[0] if head.kind in WATCHED_KINDS else head
                for head in snapshot.heads_since(self._etag, limits.CHANGES_ITEMS_STEP, extensions=True)
            ]

    def _advance(self, etag: int) -> None:
        self._etag = etag
        self._database.tombstones.hold(HOLDER, etag)
