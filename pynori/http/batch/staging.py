"""Keeps the body of a batch that has arrived before the request to write it, and parses it meanwhile.

A client *stages* its next batch while the present one is being committed. Staging writes nothing and promises nothing:
a body that is not claimed soon is dropped. The later request is handled as if it had brought the body itself.

Everything here belongs to the event loop.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress

from pynori_core.base import EngineError

from pynori.http.batch.fast_path import PlainBatch, plain_batch
from pynori.http.core.request import Request
from pynori.runtime.scheduling.memory_budget import Claim

_BATCHES_MAX = 16  # for one database; the budget for bodies alone would admit any number of small ones
_KEPT_S = 30.0  # far longer than a commit takes


class StagedBatch:
    """A body with its part of the budget for bodies. Whoever takes it must close it."""

    def __init__(self, request: Request, claim: Claim) -> None:
        opened = request.open_database()
        self.id = request.server.rand.random_bytes(16).hex()
        self.body = request.body
        self._database = opened.database
        self._separator = request.id_separator(opened.database)
        self._turns = request.server.turns
        self._claim = claim
        self._waiting = opened.staged_batches
        self._waiting[self.id] = self
        self._parsing = asyncio.create_task(self._parse())
        self._expiry = asyncio.get_running_loop().call_later(_KEPT_S, self.close)

    async def _parse(self) -> PlainBatch | None:
        async with self._turns.turn(self._database.id), self._database.parsing:
            with suppress(EngineError):  # It occurs again for the request that writes the batch.
                return await asyncio.to_thread(plain_batch, self.body, self._separator)
        return None

    async def take(self, separator: str) -> PlainBatch | None:
        """Keep the batch from expiring and from other requests, and return what `plain_batch` makes of it, if known."""
        self._withdraw()
        return await self._parsing if separator == self._separator else None

    def _withdraw(self) -> None:
        self._waiting.pop(self.id, None)
        self._expiry.cancel()

    def close(self) -> None:
        self._withdraw()
        self._parsing.cancel()
        self._claim.release()


def stage_body(request: Request) -> str:
    """Stage the body of a request and return its id, or "" if there is no room for it."""
    claim = Claim(request.listener.bodies, request.database_name)
    size_bytes = 2 * len(request.body)  # with its parsed form
    if len(request.open_database().staged_batches) >= _BATCHES_MAX or not claim.fits(size_bytes):
        return ""
    claim.ask(size_bytes, lambda: None)
    return StagedBatch(request, claim).id
