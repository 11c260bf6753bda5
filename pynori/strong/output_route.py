"""Lets the indexes of one member write the output documents of a strong database, as ordinary commits.

**Invariant:** no commit of an earlier route follows the first one of a later route. That commit names the record which
has chosen its author. Other members build on it only when they follow that record, and have thus closed their routes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial

from pynori_core.documents import Batch

from pynori.documents.output_routes import OutputRoute
from pynori.errors import DatabaseClosed, Overloaded, Unavailable, UnknownOutcome
from pynori.strong.member import Member


class AgreedRoute(OutputRoute):
    """After any failed write, it closes and calls `on_failure` on the event loop. The indexes go on without it."""

    def __init__(self, member: Member, record_index: int, on_failure: Callable[[], None]) -> None:
        super().__init__(self._commit)
        self._member = member
        self._record_index = record_index
        self._on_failure = on_failure
        self._loop = asyncio.get_running_loop()

    def take_over(self) -> None:
        self._run_on_loop(partial(self._member.publish_record, self._record_index))

    def _commit(self, batch: Batch) -> None:
        if len(batch):
            self._run_on_loop(partial(self._member.write_unless, batch, lambda: self.is_closed))

    def _run_on_loop(self, write: Callable[[], Awaitable[None]]) -> None:
        asyncio.run_coroutine_threadsafe(self._attempt(write), self._loop).result()

    async def _attempt(self, write: Callable[[], Awaitable[None]]) -> None:
        if self.is_closed:
            return
        try:
            await write()
        except DatabaseClosed, Overloaded, Unavailable, UnknownOutcome:
            self._fail()
        except BaseException:  # The index reports it. Earlier parts of its batch may be stored.
            self._fail()
            raise

    def _fail(self) -> None:
        if not self.is_closed:
            self.close()
            self._on_failure()
