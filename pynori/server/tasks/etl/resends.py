"""Passes the documents that a verification wants repaired to the run of a script, which writes them between batches.

An *entry* is a document together with the script's output for it. A document is left out if it has changed since its
entry was made. Otherwise its earlier changes are already in the target and later ones will follow, so a repair never
overwrites a newer version.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import closing
from typing import NamedTuple

from pynori.documents.database import Database
from pynori.errors import Unavailable
from pynori.etl.script import Entry, Failed
from pynori.etl.source import etag_of


class Resend(NamedTuple):
    """A request to write some entries again. `refused` receives those that the target refuses."""

    entries: list[Entry]
    etags: dict[str, int]  # of their ids, when the entries were made
    surrendered: frozenset[str]  # see `Target.surrendered`
    refused: asyncio.Future[list[Failed]]


class Resends:
    """Holds the pending request for a repair, one at a time. Belongs to the event loop."""

    def __init__(self) -> None:
        self.next: asyncio.Future[Resend] = asyncio.get_running_loop().create_future()

    async def ask(self, entries: list[Entry], etags: dict[str, int], surrendered: frozenset[str]) -> list[Failed]:
        """Submit a repair, wait for it, and return the entries that the target has refused. Raises Unavailable."""
        if self.next.done():
            raise Unavailable("the task is still busy with an earlier repair")
        request = Resend(entries, etags, surrendered, asyncio.get_running_loop().create_future())
        self.next.set_result(request)
        return await request.refused

    async def serve(
        self, database: Database, write: Callable[[list[Entry], frozenset[str]], Awaitable[list[Failed]]]
    ) -> None:
        """Carry out the request, if there is one. Raises: what `write` raises."""
        if not self.next.done():
            return
        request = self.next.result()
        if not request.refused.done():
            with closing(database.snapshot()) as snapshot:
                unchanged = {id for id, etag in request.etags.items() if etag_of(snapshot, id) == etag}
            refused = await write([entry for entry in request.entries if entry[0].id in unchanged], request.surrendered)
            if not request.refused.done():
                request.refused.set_result(refused)
        self.next = asyncio.get_running_loop().create_future()

    def close(self) -> None:
        if self.next.done() and not (refused := self.next.result().refused).done():
            refused.set_exception(Unavailable("the task was interrupted while it wrote the repair"))
